package kho;

import java.io.IOException;
import java.io.OutputStream;
import java.util.Objects;

/**
 * A stream that becomes an object when it is committed. Nothing else exposes any data. The cause of
 * a failed write is a {@link KhoException}, which the commit then throws too.
 */
public final class ObjectWriter extends OutputStream {
    private final NativeObject object;
    private boolean ended;

    ObjectWriter(NativeObject object) {
        this.object = object;
    }

    @Override
    public void write(int value) throws IOException {
        write(new byte[] {(byte) value});
    }

    @Override
    public void write(byte[] bytes, int offset, int length) throws IOException {
        Objects.checkFromIndexSize(offset, length, bytes.length);
        try {
            for (int done = 0; done < length; ) {
                int from = offset + done, count = Math.min(length - done, NativeObject.BUFFER_SIZE);
                object.call(handle -> {
                    CMemory.view(object.buffer, count).put(bytes, from, count);
                    return Libkho.kho_object_write(handle, object.buffer, count);
                });
                done += count;
            }
        } catch (KhoException e) {
            throw new IOException(e);
        }
    }

    /**
     * Creates or replaces the object atomically, and closes the stream. Flush any wrapper first.
     *
     * @throws KhoException after {@code EINDOUBT}, the object may have been stored. There is no
     *     token, so examine the object or write it again.
     */
    public ObjectInfo commit() {
        ended = true;
        try (object) {
            return object.describe(Libkho::kho_object_commit);
        }
    }

    /** Has no effect after {@link #commit}. Otherwise it discards the data, and throws to say so. */
    @Override
    public void close() throws IOException {
        if (!ended) {
            ended = true;
            object.close();
            throw new IOException("the object was discarded; call commit() to store it");
        }
    }
}
