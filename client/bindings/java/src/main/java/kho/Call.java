package kho;

import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;

/**
 * The future of an asynchronous call. It fails with the exceptions that the blocking call throws.
 *
 * <p>Callbacks that are attached without an executor run on the client's one completion thread.
 * They may make any call on the client, but they delay all other futures while they run, and must
 * not wait for one of them. Use {@code thenApplyAsync} and its relatives for slow work.
 *
 * <p>Whatever completes this future early also cancels the call, because nobody waits for it then.
 * That includes {@code orTimeout} and {@code completeOnTimeout}. The timeout of {@code get} does
 * not, because the program may wait again.
 *
 * @param <T> the result of the call
 */
public final class Call<T> extends CompletableFuture<T> {
    private final NativeQueue queue;
    private final long tag;

    // These are guarded by `this`. The outcome's future is created on demand.
    private boolean ended;
    private T value;
    private Throwable failure;
    private CompletableFuture<T> outcome;

    Call(NativeQueue queue, long tag) {
        this.queue = queue;
        this.tag = tag;
    }

    /**
     * Cancels the call, and completes this future with a {@link CancellationException}. <b>A
     * cancelled write may still be stored</b>; {@link #outcome} tells what happened. Cancelling a
     * dependent future, such as that of {@code thenApply}, does not cancel the call.
     *
     * @param mayInterruptIfRunning has no effect
     * @return whether this future is now cancelled
     */
    @Override
    public boolean cancel(boolean mayInterruptIfRunning) {
        if (!isDone()) {
            completeExceptionally(new CancellationException(
                    "the call was cancelled, but a write may still be stored; see Call.outcome()"));
        }
        return isCancelled();
    }

    /** Completes this future with a substitute for the call's result, and cancels the call. */
    @Override
    public boolean complete(T substitute) {
        boolean completed = super.complete(substitute);
        if (completed && !hasEnded()) {
            queue.cancel(tag);
        }
        return completed;
    }

    /** Makes this future fail, and cancels the call. */
    @Override
    public boolean completeExceptionally(Throwable cause) {
        boolean completed = super.completeExceptionally(cause);
        if (completed && !hasEnded()) {
            queue.cancel(tag);
        }
        return completed;
    }

    /**
     * Returns a future with the call's actual outcome, even if this future was cancelled or timed
     * out through {@code orTimeout}. After a cancellation, it soon has the call's result, a
     * {@link KhoException} named {@code ECANCELED} if nothing was written, an {@link
     * InDoubtException} with the token, or a {@link BatchException} with one of these per record.
     */
    public synchronized CompletableFuture<T> outcome() {
        if (outcome == null) {
            outcome = new CompletableFuture<>();
            if (ended) {
                settle(outcome);
            }
        }
        return outcome;
    }

    /** Reports the actual outcome, exactly once. The failure is null after success. */
    void end(T value, Throwable failure) {
        CompletableFuture<T> awaited;
        synchronized (this) {
            this.ended = true;
            this.value = value;
            this.failure = failure;
            awaited = outcome;
        }

        // Completing a future runs the program's callbacks, so it happens outside the lock.
        if (awaited != null) {
            settle(awaited);
        }
        settle(this);
    }

    private synchronized boolean hasEnded() {
        return ended;
    }

    private void settle(CompletableFuture<T> future) {
        if (failure == null) {
            future.complete(value);
        } else {
            future.completeExceptionally(failure);
        }
    }
}
