/**
 * The Java client of kho, a replicated key-value store. Start at {@link kho.Client}.
 *
 * <p>Replication, quorums and retries are implemented in the C library libkho. This package loads
 * it at run time, from the file that the environment variable {@code KHO_LIBRARY} names. Without
 * that variable, it uses the copy in the jar if there is one, and otherwise {@code libkho.so.1}.
 */
package kho;
