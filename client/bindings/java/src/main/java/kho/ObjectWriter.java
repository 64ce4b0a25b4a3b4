package kho;

import java.io.IOException;
import java.io.OutputStream;
import java.util.Objects;

/**
 * A stream that becomes an object when it is committed. Nothing else exposes any data. The cause of
 * a failed write is a {@link KhoException}, which the commit then throws too.
 *
 * <p>Prefer {@link Client#writeObject}, which cannot forget the commit. If a writer with data is
 * neither committed nor aborted, the logger {@code kho} gets a warning.
 */
public final class ObjectWriter extends OutputStream {
    /** The function of {@link Client#writeObject}. */
    @FunctionalInterface
    public interface Content {
        /** Writes all data. It must close any wrapper that it puts around the stream. */
        void writeTo(OutputStream stream) throws IOException;
    }

    private final NativeObject object;
    private final String collection;
    private final OpenWrapper wrapper = new OpenWrapper();
    private DiscardWarning warning; // null until there is data
    private boolean ended;
    private boolean warnOfWrite; // from the commit until the first late write

    ObjectWriter(NativeObject object, String collection) {
        this.object = object;
        this.collection = collection;
    }

    @Override
    public void write(int value) throws IOException {
        write(new byte[] {(byte) value});
    }

    @Override
    public synchronized void write(byte[] bytes, int offset, int length) throws IOException {
        Objects.checkFromIndexSize(offset, length, bytes.length);

        // From its first byte, an object that is never committed loses data.
        if (warning == null && length > 0 && !ended) {
            warning = new DiscardWarning(this, collection);
        }

        if (warnOfWrite && length > 0) {
            warnOfWrite = false; // A PrintWriter would hide the exception.
            System.getLogger("kho").log(System.Logger.Level.WARNING, "object_discarded: an object for collection '"
                    + collection + "' was written after its commit, and lacks that data; close any wrapper first");
        }

        if (length > 0) {
            wrapper.noteWrite();
        }

        try {
            object.write(bytes, offset, length);
        } catch (KhoException e) {
            throw new IOException(e);
        }
    }

    /**
     * Returns a stream that writes to this object, and whose {@code close} neither commits nor
     * discards it. Give it to a wrapper such as {@code GZIPOutputStream}.
     */
    public OutputStream stream() {
        return new BorrowedStream();
    }

    /**
     * Creates or replaces the object atomically, and closes the stream. First close any wrapper
     * around {@link #stream}. Flushing is not enough, because many write their last bytes on closing.
     *
     * @throws KhoException after {@code EINDOUBT}, the object may have been stored. There is no
     *     token, so examine the object or write it again. After {@code ECANCELED}, nothing was
     *     stored. That is the result if a compressor or a cipher of the JDK has written to the
     *     stream and is still open. The commit cannot notice data that a buffer still holds.
     */
    public synchronized ObjectInfo commit() {
        boolean lacksEnd = !ended && wrapper.type() != null;
        end(true);
        try (object) {
            if (lacksEnd) {
                throw new KhoException(Libkho.ECANCELED, "a " + wrapper.type().getName()
                        + " around the object is still open, so nothing was stored; close it before the commit");
            }
            ObjectInfo info = object.commit();
            warnOfWrite = true;
            return info;
        }
    }

    /** Closes the stream, and discards its data unless it was committed. */
    public synchronized void abort() {
        end(true);
        object.close();
    }

    /** Has no effect after a commit or an abort. Otherwise it discards the data, and throws to say so. */
    @Override
    public synchronized void close() throws IOException {
        if (!ended) {
            end(false); // A PrintWriter would hide the exception.
            object.close();
            throw new IOException("the object was closed before commit(), and so discarded; use Client.writeObject()");
        }
    }

    private void end(boolean intended) {
        ended = true;
        if (warning != null) {
            warning.end(intended);
        }
    }

    private final class BorrowedStream extends OutputStream {
        private volatile boolean closed;

        @Override
        public void write(int value) throws IOException {
            write(new byte[] {(byte) value});
        }

        @Override
        public void write(byte[] bytes, int offset, int length) throws IOException {
            Objects.checkFromIndexSize(offset, length, bytes.length);
            if (closed && length > 0) {
                throw new IOException("the stream is closed");
            }
            ObjectWriter.this.write(bytes, offset, length);
        }

        @Override
        public void close() {
            closed = true;
            synchronized (ObjectWriter.this) {
                wrapper.noteClose();
            }
        }
    }
}
