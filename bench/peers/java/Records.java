import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/**
 * The records of kho-bench, byte for byte. They are made from the file that dump_records writes,
 * which has the first records as keys followed by values. Later records repeat these, except for
 * the record's number in the key and in the value (see bench/data/value.h).
 */
final class Records {
    static final int KEY_BYTES = 16;
    static final int VALUE_BYTES = 300;
    static final int BYTES = KEY_BYTES + VALUE_BYTES;

    private static final int KEY_NUMBER_OFFSET = 4;
    private static final int VALUE_NUMBER_OFFSET = 6;
    private static final int NUMBER_DIGITS = 12;

    private final byte[] dump;

    Records(Path file) throws IOException {
        dump = Files.readAllBytes(file);
    }

    /** Writes the key and the value of a record to two places. */
    void copy(long number, byte[] key, int keyOffset, byte[] value, int valueOffset) {
        int from = (int) (number % (dump.length / BYTES)) * BYTES;
        System.arraycopy(dump, from, key, keyOffset, KEY_BYTES);
        System.arraycopy(dump, from + KEY_BYTES, value, valueOffset, VALUE_BYTES);
        for (int i = NUMBER_DIGITS - 1; i >= 0; i--, number /= 10) {
            byte digit = (byte) ('0' + number % 10);
            key[keyOffset + KEY_NUMBER_OFFSET + i] = digit;
            value[valueOffset + VALUE_NUMBER_OFFSET + i] = digit;
        }
    }

    /** Fills an entry with consecutive records, each as its key followed by its value. */
    byte[] fill(byte[] entry, long first) {
        for (int at = 0; at < entry.length; at += BYTES) {
            copy(first++, entry, at, entry, at + KEY_BYTES);
        }
        return entry;
    }
}
