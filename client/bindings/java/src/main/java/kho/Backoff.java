package kho;

import java.util.concurrent.ThreadLocalRandom;

/** The deadline of a call that retries, and its random pauses, which double up to a limit. */
final class Backoff {
    static final int DEADLINE_DEFAULT_MS = 10_000;

    private final long startNs = System.nanoTime();
    private final int deadlineMs;
    private final int pauseMaxMs;
    private int pauseMs;

    Backoff(int deadlineMs, int pauseMinMs, int pauseMaxMs) {
        this.deadlineMs = deadlineMs == NativeQueue.DEADLINE_DEFAULT ? DEADLINE_DEFAULT_MS : deadlineMs;
        this.pauseMs = pauseMinMs;
        this.pauseMaxMs = pauseMaxMs;
    }

    /** Returns the deadline of the next attempt. */
    int remainingMs() {
        return NativeQueue.remaining(deadlineMs, startNs);
    }

    /**
     * Pauses, and returns whether another attempt should follow. That is not so if the deadline is
     * too near, or if the thread is interrupted, in which case it stays interrupted.
     */
    boolean pause() {
        int ms = ThreadLocalRandom.current().nextInt(pauseMs / 2, pauseMs + 1);
        pauseMs = Math.min(2 * pauseMs, pauseMaxMs);
        if (remainingMs() <= ms) {
            return false;
        }
        try {
            Thread.sleep(ms);
            return true;
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            return false;
        }
    }
}
