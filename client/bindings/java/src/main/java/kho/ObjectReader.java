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

    ObjectReader(NativeObject object, long offset, long length) {
        this.object = object;
        try {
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

    @Override
    public int read(byte[] bytes, int offset, int length) throws IOException {
        Objects.checkFromIndexSize(offset, length, bytes.length);
        int capacity = Math.min(length, NativeObject.BUFFER_SIZE);
        try {
            int count = object.call(handle -> {
                int status = Libkho.kho_object_read(handle, position, end, object.buffer, capacity);
                CMemory.view(object.buffer, capacity).get(bytes, offset, Math.max(status, 0));
                return status;
            });
            position += count;
            return count == 0 && length > 0 ? -1 : count;
        } catch (KhoException e) {
            throw new IOException(e);
        }
    }

    @Override
    public long skip(long count) {
        long skipped = Math.max(0, Math.min(count, end - position));
        position += skipped;
        return skipped;
    }

    @Override
    public void close() {
        object.close();
    }
}
