package kho;

import com.sun.jna.Native;
import java.lang.ref.Cleaner;
import java.lang.ref.Reference;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.LongToIntFunction;
import kho.Libkho.CObjectInfo;
import kho.Libkho.CObjectRequest;

/**
 * Owns a struct kho_object, a buffer for its data, and a reference to its queue. It is thread-safe.
 * Small reads and writes stay in the buffer, because a virtual thread's call of libkho changes threads.
 */
final class NativeObject implements AutoCloseable {
    private static final int BUFFER_SIZE = 64 << 10;

    /** A function that gives the properties of an object. */
    interface Describer {
        int describe(long object, long[] retInfo);
    }

    private final Client client;
    private final Request subject;
    private final Cleaner.Cleanable cleanable;
    private final ObjectThreads threads;
    private final int waitMs;
    private long handle;

    private final long buffer;
    private long bufferOffset; // where in the object a reader's buffer begins
    private int buffered;
    private boolean hasUploaded; // so closing may have to delete data
    private KhoException failure; // of a write

    /** Opens a handle. {@code subject} has the collection and the actor. The name may be null. */
    NativeObject(Client client, NativeQueue queue, Request subject, String name, ObjectOptions options,
            int deadlineMs) {
        List<Long> memory = new ArrayList<>();
        try {
            // The struct is followed by the metadata's array of pointers, which alternates names
            // and values, and ends with a null pointer.
            int size = CObjectRequest.SIZE + (2 * options.metadata.size() + 1) * Long.BYTES;
            long request = copy(new byte[size], memory), pair = request + CObjectRequest.SIZE;
            CMemory.putLong(request + CObjectRequest.COLLECTION, copy(subject.collection, memory));
            CMemory.putLong(request + CObjectRequest.NAME, copy(name, memory));
            CMemory.putLong(request + CObjectRequest.ACTOR, subject.actor == null ? 0 : copy(subject.actor, memory));
            CMemory.putLong(request + CObjectRequest.METADATA, pair);
            CMemory.putLong(request + CObjectRequest.IF_ETAG, copy(options.ifEtag, memory));
            CMemory.putInt(request + CObjectRequest.IF_ABSENT, options.ifAbsent ? 1 : 0);
            CMemory.putInt(request + CObjectRequest.EXPIRES_S, options.expiresS);
            CMemory.putInt(request + CObjectRequest.DEADLINE_MS, deadlineMs);

            for (var entry : options.metadata.entrySet()) {
                CMemory.putLong(pair, copy(entry.getKey(), memory));
                CMemory.putLong(pair + Long.BYTES, copy(entry.getValue(), memory));
                pair += 2 * Long.BYTES;
            }

            handle = queue.openObject(subject, request);
        } finally {
            memory.forEach(Native::free);
        }

        // The cleaning action uses local copies, because a reference to this object would
        // keep it alive.
        long opened = handle, allocated = CMemory.allocate(BUFFER_SIZE);
        this.buffer = allocated;
        this.client = client;
        this.subject = subject;
        this.threads = queue.objectThreads;
        this.waitMs = deadlineMs == NativeQueue.DEADLINE_DEFAULT ? Backoff.DEADLINE_DEFAULT_MS : deadlineMs;
        this.cleanable = Client.CLEANER.register(this, () -> {
            Libkho.kho_object_cancel(opened); // Otherwise libkho would repeat a DiscardWarning.
            queue.closeObject(opened);
            Native.free(allocated);
        });
    }

    private static long copy(String text, List<Long> memory) {
        return text == null ? 0 : copy(CMemory.encode(text, "an argument"), memory);
    }

    private static long copy(byte[] bytes, List<Long> memory) {
        long address = CMemory.allocate(bytes.length);
        memory.add(address);
        CMemory.putBytes(address, bytes);
        return address;
    }

    /** Passes the handle to a function, and returns its count. An interrupt cancels the handle. */
    synchronized int call(LongToIntFunction function) {
        checkOpen();
        int status = threads.call(() -> function.applyAsInt(handle), this::cancel, subject, waitMs);

        // The queue shuts down if the client becomes unreachable.
        Reference.reachabilityFence(client);

        if (status == Libkho.ECHANGED) {
            throw new ChangedException(subject.toString(), Version.ABSENT);
        }
        if (status < 0) {
            String detail = CMemory.getString(Libkho.kho_object_detail(handle));
            throw subject.error(status, detail.isEmpty() ? null : detail);
        }
        return status;
    }

    private void checkOpen() {
        if (handle == 0) {
            throw subject.error(Libkho.ECLOSED, "the object is closed");
        }
    }

    private void cancel() {
        Libkho.kho_object_cancel(handle);
    }

    /** Copies up to {@code length} bytes of the range from {@code from} to {@code end}. Returns 0 at its end. */
    synchronized int read(long from, long end, byte[] bytes, int offset, int length) {
        checkOpen();
        if (from < bufferOffset || from >= bufferOffset + buffered) {
            buffered = 0;
            bufferOffset = from;
            buffered = call(object -> Libkho.kho_object_read(object, from, end, buffer, BUFFER_SIZE));
        }

        int skipped = (int) (from - bufferOffset), count = Math.min(length, buffered - skipped);
        CMemory.view(buffer + skipped, count).get(bytes, offset, count);
        return count;
    }

    /** Appends bytes. After a failure, the commit fails too. */
    synchronized void write(byte[] bytes, int offset, int length) {
        for (int done = 0; done < length; ) {
            checkOpen();
            if (buffered == BUFFER_SIZE || failure != null || Thread.currentThread().isInterrupted()) {
                upload();
            }
            int count = Math.min(length - done, BUFFER_SIZE - buffered);
            CMemory.view(buffer + buffered, count).put(bytes, offset + done, count);
            buffered += count;
            done += count;
        }
    }

    private void upload() {
        hasUploaded = true;
        if (failure == null) {
            try {
                call(object -> Libkho.kho_object_write(object, buffer, buffered));
                buffered = 0;
                return;
            } catch (KhoException e) {
                failure = e; // libkho does not know of a call that has waited in vain for a thread.
            }
        }
        throw failure;
    }

    synchronized ObjectInfo commit() {
        checkOpen();
        if (buffered > 0 || failure != null) {
            upload();
        }
        return describe(Libkho::kho_object_commit);
    }

    /** Returns the properties that a function gives, or null at the end of a listing. */
    synchronized ObjectInfo describe(Describer function) {
        long[] result = new long[1];
        call(object -> function.describe(object, result));
        long info = result[0];
        if (info == 0) {
            return null;
        }

        Map<String, String> metadata = new HashMap<>();
        for (long at = CMemory.getLong(info + CObjectInfo.METADATA); CMemory.getLong(at) != 0; at += 2 * Long.BYTES) {
            metadata.put(stringAt(at), stringAt(at + Long.BYTES));
        }

        long expiresS = Integer.toUnsignedLong(CMemory.getInt(info + CObjectInfo.EXPIRES_S));
        return new ObjectInfo(stringAt(info + CObjectInfo.NAME), CMemory.getLong(info + CObjectInfo.LENGTH),
                stringAt(info + CObjectInfo.ETAG), Instant.ofEpochMilli(CMemory.getLong(info + CObjectInfo.TIME_MS)),
                expiresS == 0 ? Optional.empty() : Optional.of(Instant.ofEpochSecond(expiresS)), Map.copyOf(metadata));
    }

    private static String stringAt(long member) {
        return CMemory.getString(CMemory.getLong(member));
    }

    @Override
    public synchronized void close() {
        handle = 0;
        if (hasUploaded) {
            ObjectThreads.cleanUp(cleanable::clean);
        } else {
            cleanable.clean();
        }
    }
}
