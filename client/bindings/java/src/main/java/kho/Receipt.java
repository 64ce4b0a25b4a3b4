package kho;

/**
 * The proof of an erasure.
 *
 * @param bytes what to store. It contains the erased keys. In a file, {@code kho receipt verify}
 *     accepts it.
 * @param isComplete whether no file of any node holds an erased value any more
 */
public record Receipt(byte[] bytes, boolean isComplete) {}
