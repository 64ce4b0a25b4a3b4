package kho;

/** Reports a write whose condition is false. Nothing was written. The name is {@code ECHANGED}. */
public final class ChangedException extends KhoException {
    private static final long serialVersionUID = 1;

    /** The record's current version. */
    private final Version version;

    ChangedException(String call, Version version) {
        super(Libkho.ECHANGED, call, null);
        this.version = version;
    }

    /** Returns the record's current version, or {@link Version#ABSENT} if the key has no record. */
    public Version version() {
        return version;
    }
}
