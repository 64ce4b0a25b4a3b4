package kho;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import com.sun.jna.Native;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import kho.Libkho.CCompletion;
import kho.Libkho.CRequest;

/**
 * Owns a struct kho_queue, and the thread that completes its futures.
 *
 * <p>A blocking call waits for its own completion in libkho. It does not depend on the completion
 * thread, and therefore also works in a callback. The queue is reference-counted: the completion
 * thread holds one reference until libkho has closed, and every C call holds one while it runs.
 * Whoever drops the last reference destroys the queue.
 *
 * <p>Each call frees its native memory when it returns. Nothing is kept per thread, because a server
 * may start a virtual thread for each request.
 */
final class NativeQueue {
    /** As a deadline in milliseconds, this selects the client's default. */
    static final int DEADLINE_DEFAULT = 0;
    /** As a deadline in milliseconds, this has already passed. */
    static final int DEADLINE_PASSED = -1;

    private static final int TAKE_MAX = 256;
    /** An interrupt does not wake a thread that waits in C, so the thread checks this often. */
    private static final int INTERRUPT_CHECK_MS = 50;
    private static final long POLL_MIN_NS = 100_000;
    private static final long POLL_MAX_NS = 50_000_000;

    private record Pending<T>(Request request, Function<Completion, T> decoder, Call<T> call) {
        void complete(long struct) {
            try {
                call.end(decoder.apply(new Completion(request, struct)), null);
            } catch (RuntimeException | OutOfMemoryError e) {
                call.end(null, e);
            }
        }
    }

    final ObjectThreads objectThreads = new ObjectThreads();

    private final long queue;
    private final int waitFlag = findWaitFlag();
    private final AtomicInteger references = new AtomicInteger(1);
    private final AtomicLong lastId = new AtomicLong();
    private final Map<Long, Pending<?>> pending = new ConcurrentHashMap<>();
    private final Thread thread = new CompletionThread();

    private NativeQueue(long queue) {
        this.queue = queue;
    }

    /** Returns FLAG_WAIT, or 0 if the system's libkho has yet to be upgraded. It came with the option polling. */
    private static int findWaitFlag() {
        long options = Libkho.kho_options_create();
        try {
            int status = Libkho.kho_options_set(options, CMemory.encode("polling", "an option's name"),
                    CMemory.encode("on", "the option polling"));
            return status == 0 ? CRequest.FLAG_WAIT : 0;
        } finally {
            Libkho.kho_options_destroy(options);
        }
    }

    /** Creates a queue, which starts to connect. */
    static NativeQueue open(Map<String, String> options) {
        Libkho.load();
        long[] queue = new long[1];
        long cOptions = Libkho.kho_options_create();
        try {
            // The options remember their first error, and kho_queue_open returns it.
            options.forEach((name, value) -> Libkho.kho_options_set(cOptions,
                    CMemory.encode(name, "an option's name"),
                    CMemory.encode(value, "the option " + name)));
            if ("on".equals(options.getOrDefault("relay", System.getenv("KHO_RELAY")))) {
                Libkho.kho_options_set(cOptions, CMemory.encode("relay", "an option's name"),
                        CMemory.encode(Libkho.relayOn(), "the option relay"));
            }
            Libkho.kho_options_use_environment(cOptions);
            int status = Libkho.kho_queue_open(cOptions, queue);
            if (status < 0) {
                throw new KhoException(
                        status, "open", CMemory.getString(Libkho.kho_options_error(cOptions)));
            }
        } finally {
            Libkho.kho_options_destroy(cOptions);
        }

        try {
            NativeQueue opened = new NativeQueue(queue[0]);
            opened.thread.start();
            return opened;
        } catch (OutOfMemoryError e) {
            // The thread, which would destroy the queue at its end, has not started.
            Libkho.kho_queue_destroy(queue[0]);
            throw e;
        }
    }

    /** Returns a new tag or scan number. */
    long nextId() {
        return lastId.incrementAndGet();
    }

    /** Submits a request, and blocks only while the client has no room for it. */
    <T> Call<T> start(Request request, int deadlineMs, Function<Completion, T> decoder) {
        long tag = nextId();
        Call<T> call = new Call<>(this, tag);
        request.copyValues();

        // Register the call first, because its completion may arrive before submit()
        // returns.
        pending.put(tag, new Pending<>(request, decoder, call));

        int status = Libkho.ECLOSED;
        boolean acquired = acquire();
        try {
            if (acquired) {
                status = submit(request, tag, CRequest.FLAG_BLOCK, deadlineMs);
            }
        } finally {
            if (acquired) {
                release();
            }

            // No completion follows if submit() has failed or thrown.
            if (status < 0) {
                pending.remove(tag);
            }
        }

        if (status < 0) {
            call.end(null, request.error(status, null));
        }
        return call;
    }

    /** Runs a request to its end. An interrupt cancels it, and the thread stays interrupted. */
    <T> T run(Request request, int deadlineMs, Function<Completion, T> decoder) {
        if (!acquire()) {
            throw request.error(Libkho.ECLOSED, null);
        }

        long completion = 0;
        try {
            long tag = nextId();
            long startNs = System.nanoTime();
            int flags = CRequest.FLAG_PRIVATE | (Thread.currentThread().isVirtual() ? 0 : waitFlag);
            completion = CMemory.allocate(CCompletion.SIZE);
            for (int remainingMs = deadlineMs; ; remainingMs = remaining(deadlineMs, startNs)) {
                int status = Thread.currentThread().isInterrupted()
                        ? Libkho.ECANCELED
                        : submit(request, tag, flags, remainingMs);
                if (status < 0) {
                    Libkho.kho_queue_cancel(queue, tag); // Frees the room that may be reserved.
                    throw request.error(status, null);
                }

                // If the request has waited in line, EBUSY means that it now has room, and
                // must be submitted again.
                await(request, tag, completion);
                try {
                    if (status != Libkho.QUEUE_WAITING
                            || CMemory.getInt(completion + CCompletion.STATUS) != Libkho.EBUSY) {
                        return decoder.apply(new Completion(request, completion));
                    }
                } finally {
                    Libkho.kho_completions_release(completion, 1);
                }
            }
        } finally {
            Native.free(completion);
            release();
        }
    }

    /** Returns what is left of a deadline that began at a reading of System.nanoTime. */
    static int remaining(int deadlineMs, long startNs) {
        if (deadlineMs == DEADLINE_DEFAULT) {
            return DEADLINE_DEFAULT;
        }
        long remainingMs = deadlineMs - NANOSECONDS.toMillis(System.nanoTime() - startNs);
        return remainingMs > 0 ? (int) remainingMs : DEADLINE_PASSED;
    }

    private int submit(Request request, long tag, int flags, int deadlineMs) {
        if (deadlineMs == DEADLINE_PASSED) {
            return Libkho.EDEADLINE;
        }
        long struct = CMemory.allocate(request.size());
        try {
            request.encode(struct, tag, flags, deadlineMs);
            return Libkho.kho_queue_submit(queue, struct);
        } finally {
            Native.free(struct);
        }
    }

    /**
     * Waits for a private completion. A virtual thread polls, because it would occupy its carrier in C.
     * The completion thread cannot wake it instead: a callback may need a lock that the caller holds.
     * Each pause is a quarter of the time so far, which bounds both the delay and the number of polls.
     */
    private void await(Request request, long tag, long completion) {
        Thread caller = Thread.currentThread();
        long startNs = System.nanoTime();
        int status, timeoutMs = caller.isVirtual() ? 0 : INTERRUPT_CHECK_MS;
        while ((status = Libkho.kho_queue_wait(queue, tag, timeoutMs, completion)) == Libkho.ETIMEDOUT) {
            if (caller.isInterrupted()) {
                Libkho.kho_queue_cancel(queue, tag);
                timeoutMs = INTERRUPT_CHECK_MS; // An interrupted thread cannot park, and the call ends soon.
            } else if (timeoutMs == 0) {
                LockSupport.parkNanos(Math.clamp((System.nanoTime() - startNs) / 4, POLL_MIN_NS, POLL_MAX_NS));
            }
        }
        if (status < 0) {
            throw request.error(status, null);
        }
    }

    /** Opens a struct kho_object, which holds a reference until {@link #closeObject}. */
    long openObject(Request subject, long request) {
        if (!acquire()) {
            throw subject.error(Libkho.ECLOSED, null);
        }
        long[] object = new long[1];
        int status = Libkho.kho_object_open(queue, request, object);
        if (status < 0) {
            release();
            throw subject.error(status, null);
        }
        return object[0];
    }

    void closeObject(long object) {
        Libkho.kho_object_close(object);
        release();
    }

    void cancel(long tag) {
        ifAlive(() -> Libkho.kho_queue_cancel(queue, tag));
    }

    void closeScan(long scan) {
        ifAlive(() -> Libkho.kho_queue_scan_close(queue, scan));
    }

    /** Begins to close the queue, and returns at once. */
    void shutdown() {
        ifAlive(() -> Libkho.kho_queue_shutdown(queue));
    }

    /** Shuts down and waits. A callback does not wait, because it could be waiting for itself. */
    void close() {
        shutdown();
        if (!(Thread.currentThread() instanceof CompletionThread)) {
            try {
                thread.join();
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        }
    }

    private void ifAlive(Runnable action) {
        if (acquire()) {
            action.run();
            release();
        }
    }

    private boolean acquire() {
        return references.getAndUpdate(count -> count == 0 ? 0 : count + 1) > 0;
    }

    private void release() {
        if (references.decrementAndGet() == 0) {
            Libkho.kho_queue_destroy(queue);
        }
    }

    private final class CompletionThread extends Thread {
        CompletionThread() {
            super("kho-completions");
            setDaemon(true);
        }

        @Override
        public void run() {
            long structs = CMemory.allocate(TAKE_MAX * CCompletion.SIZE);
            int count;
            while ((count = Libkho.kho_queue_take(queue, structs, TAKE_MAX, -1)) >= 0) {
                for (int i = 0; i < count; i++) {
                    deliver(structs + (long) i * CCompletion.SIZE);
                }
                Libkho.kho_completions_release(structs, count);
            }
            Native.free(structs);
            release();
        }

        /** Never throws, because all other futures depend on this thread. */
        private void deliver(long struct) {
            try {
                long tag = CMemory.getLong(struct + CCompletion.TAG);
                if (tag == 0) {
                    Completion.log(struct);
                } else {
                    pending.remove(tag).complete(struct);
                }
            } catch (RuntimeException | Error e) {
                getUncaughtExceptionHandler().uncaughtException(this, e);
            }
            Thread.interrupted(); // One callback's interrupt must not cancel the next one's calls.
        }
    }
}
