package kho;

/** A group of error codes that a caller handles in the same way. */
public enum ErrorClass {
    /** The record or the collection does not exist. Create it, or continue without it. */
    NOT_FOUND,
    /** An argument is invalid. Correct the call. */
    INVALID,
    /** The call assumed a state that does not hold. Read the state again, and make a new call. */
    CONFLICT,
    /**
     * The client is short of a resource, or a concurrent event interrupted the call. Retry soon.
     */
    TRANSIENT,
    /** Nodes are unreachable or overloaded. Retry with growing pauses. */
    UNAVAILABLE,
    /** The write may be stored. Resolve it with its token, and never repeat it as a new write. */
    IN_DOUBT,
    /**
     * Later writes hide whether the write was applied, and resolving it cannot help. If it has
     * competed with other writes and none had a condition, a newer one has won, so continue as
     * after a success. Otherwise check the record for your change. On a busy key, a change of the
     * cluster map can cause this error.
     */
    UNDECIDABLE,
    /** The program has cancelled the call or closed the client. Stop the work. */
    CANCELED,
    /**
     * A right is missing, or a certificate is refused. Ask an admin for a grant or a certificate.
     */
    DENIED,
    /**
     * A condition such as a full disk, a quota, a legal hold or a lock prevents the call. Retry
     * after it has ended.
     */
    BLOCKED,
    /**
     * An address, a key, a clock or another part of the setup is wrong. Correct what the message
     * names.
     */
    MISCONFIGURED,
    /** Data is corrupt or lost. Repair it, or use another copy. */
    DAMAGED,
    /** The failure is unexpected, and has no general remedy. Report its message. */
    OTHER;

    /** Returns the class of a code. libkho numbers the classes from 1, and may know more of them. */
    static ErrorClass of(int code) {
        ErrorClass[] known = values();
        int index = Libkho.kho_error_classify(code) - 1;
        return index >= 0 && index < known.length ? known[index] : OTHER;
    }
}
