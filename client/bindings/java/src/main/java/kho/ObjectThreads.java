package kho;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.function.IntSupplier;

/**
 * Makes one client's calls on objects for its virtual threads. Those calls wait in C, where a virtual
 * thread would occupy its carrier, so a platform thread waits instead. Platform threads call directly.
 */
final class ObjectThreads {
    private static final int CALLS_MAX = 1024;
    private static final Executor POOL =
            Executors.newCachedThreadPool(Thread.ofPlatform().name("kho-object").daemon()
                    .inheritInheritableThreadLocals(false).factory());

    private final Semaphore places = new Semaphore(CALLS_MAX, true);

    /**
     * Returns the status of a call. If the caller is interrupted, {@code cancel} runs, and the call
     * reports what has happened. If {@link #CALLS_MAX} others run for all of {@code waitMs}, the call
     * is not made, and a {@link KhoException} about {@code subject} says so.
     */
    int call(IntSupplier call, Runnable cancel, Request subject, int waitMs) {
        Thread caller = Thread.currentThread();
        if (!caller.isVirtual()) {
            if (caller.isInterrupted()) {
                cancel.run();
            }
            return call.getAsInt();
        }

        try {
            if (!places.tryAcquire(waitMs, MILLISECONDS)) {
                throw subject.error(Libkho.EDEADLINE, "it waited for " + CALLS_MAX + " other calls on objects");
            }
        } catch (InterruptedException _) {
            caller.interrupt();
            cancel.run();
            return Libkho.ECANCELED;
        }

        try {
            return await(CompletableFuture.supplyAsync(call::getAsInt, POOL), cancel);
        } finally {
            places.release();
        }
    }

    /** Runs a cleanup, which must happen even if the caller is interrupted or many calls are running. */
    static void cleanUp(Runnable cleanup) {
        if (Thread.currentThread().isVirtual()) {
            CompletableFuture.runAsync(cleanup, POOL).join();
        } else {
            cleanup.run();
        }
    }

    /** The call uses the caller's memory, so the caller never leaves before it has ended. */
    private static int await(CompletableFuture<Integer> status, Runnable cancel) {
        try {
            return status.get();
        } catch (InterruptedException _) {
            cancel.run();
            Thread.currentThread().interrupt();
            return status.join();
        } catch (ExecutionException e) {
            throw new IllegalStateException(e.getCause());
        }
    }
}
