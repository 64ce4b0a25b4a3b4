package kho;

/**
 * The failure of a call or of one record. The message names the call, the cause, the remedy and the
 * nodes to blame. Programs should read {@link #errorClass} or {@link #name} instead.
 *
 * <p>A write that fails with exactly this class, {@link ChangedException} or {@link
 * DeniedException} is not stored, and never will be.
 * {@link InDoubtException} and {@link BatchException} report the other cases. {@link
 * Client#resolve} differs: there, only {@code ENOTAPPLIED} means that the write is not stored.
 * An erasure may also fail after it has deleted records, and the write of an object with {@code EINDOUBT}.
 */
public sealed class KhoException extends RuntimeException
        permits ChangedException, DeniedException, InDoubtException, BatchException {
    private static final long serialVersionUID = 1;

    /** The error code. */
    private final int code;
    /** The code's name. */
    private final String name;
    /** The code's class. */
    private final ErrorClass errorClass;
    /** Whether a retry may succeed. */
    private final boolean retryable;

    KhoException(int code, String call, String detail) {
        this(code, call + " failed with " + Libkho.kho_strerror_name(code) + ": "
                + Libkho.kho_strerror(code) + (detail == null ? "" : " (" + detail + ")"));
    }

    KhoException(int code, String message) {
        super(message);
        this.code = code;
        this.name = Libkho.kho_strerror_name(code);
        this.errorClass = ErrorClass.of(code);
        this.retryable = Libkho.kho_error_is_retryable(code) != 0;
    }

    /** Returns the negative error code: one from {@code kho/error.h}, or a negated errno. */
    public int code() {
        return code;
    }

    /** Returns the code's stable name, such as {@code "ENOCOLLECTION"} or {@code "EDEADLINE"}. */
    public String name() {
        return name;
    }

    /** Returns what to do about the code. Handle an {@link InDoubtException} first. */
    public ErrorClass errorClass() {
        return errorClass;
    }

    /**
     * Returns whether the same call may succeed after a pause, without an operator's help.
     * Retry a write that is in doubt only with {@link Client#resolve}.
     */
    public boolean isRetryable() {
        return retryable;
    }
}
