package kho;

import java.io.IOException;
import java.io.InputStream;
import java.util.Objects;

/**
 * A stream with one version of an object, which stays readable for an hour after it has been
 * replaced or deleted. A failed read has a {@link KhoException} as its cause, and may be repeated.
 */
public final class ObjectReader extends InputStream {
    private final NativeObject object;
    private final ObjectInfo info;
    private final long end;
    private long position;
    private volatile boolean closed;

    ObjectReader(NativeObject object, long offset, long length) {
        this.object = object;
        try {
            // An empty read selects the version, which the stat then describes.
            object.call(handle -> Libkho.kho_object_read(handle, 0, 0, 0, 0));
            info = object.describe(Libkho::kho_object_stat);
        } catch (KhoException e) {
            object.close();
            throw e;
        }

        position = Math.min(offset, info.size());
        end = position + Math.min(length, info.size() - position);
    }

    /** Returns the properties of the version that is being read. */
    public ObjectInfo info() {
        return info;
    }

    @Override
    public int read() throws IOException {
        byte[] one = new byte[1];
        return read(one) < 0 ? -1 : Byte.toUnsignedInt(one[0]);
    }

    /** Reads {@code length} bytes, or all that remain, as a file does. A failure consumes none. */
    @Override
    public synchronized int read(byte[] bytes, int offset, int length) throws IOException {
        Objects.checkFromIndexSize(offset, length, bytes.length);
        int done = 0;
        while (done < length) {
            int count = readPiece(position + done, bytes, offset + done, length - done);
            if (count == 0) {
                break;
            }
            done += count;
        }
        position += done;
        return done == 0 && length > 0 ? -1 : done;
    }

    private int readPiece(long from, byte[] bytes, int offset, int length) throws IOException {
        try {
            return object.read(from, end, bytes, offset, length);
        } catch (KhoException e) {
            throw new IOException(e);
        }
    }

    /** Returns the number of bytes that remain, as a file does, but at most {@link Integer#MAX_VALUE}. */
    @Override
    public synchronized int available() throws IOException {
        if (closed) {
            throw new IOException("the object is closed");
        }
        return (int) Math.min(end - position, Integer.MAX_VALUE);
    }

    /** Skips bytes without any I/O, but neither backwards nor beyond the end. */
    @Override
    public synchronized long skip(long count) {
        long skipped = Math.max(0, Math.min(count, end - position));
        position += skipped;
        return skipped;
    }

    @Override
    public void close() {
        closed = true;
        object.close();
    }
}
