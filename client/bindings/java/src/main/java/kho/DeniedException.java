package kho;

/**
 * Reports that the client lacks a right or a role. Nothing was written. The name is {@code
 * EDENIED}, and the message names the principal, the collection and the missing right.
 */
public final class DeniedException extends KhoException {
    private static final long serialVersionUID = 1;

    DeniedException(String call, String detail) {
        super(Libkho.EDENIED, call, detail);
    }
}
