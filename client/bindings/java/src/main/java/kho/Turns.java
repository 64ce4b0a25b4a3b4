package kho;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;

/**
 * Lets one client's updates of a key run in their order of arrival. Otherwise the winner of a conflict
 * would also win the next ones, while the losers pause.
 */
final class Turns {
    private record Name(String collection, ByteBuffer key) {}

    private static final class Line {
        final ReentrantLock turn = new ReentrantLock(true);
        int members;
    }

    private final Map<Name, Line> lines = new HashMap<>();

    /** Runs an update in its turn, or throws a {@link KhoException} if that does not come in time. */
    Result run(String collection, byte[] key, int waitMs, Supplier<Result> update) {
        Name name = new Name(collection, ByteBuffer.wrap(key.clone()));
        Line line = join(name);
        try {
            if (!line.turn.tryLock(waitMs, MILLISECONDS)) {
                throw new KhoException(Libkho.EDEADLINE, "update", "an earlier update of the key had not ended");
            }
            try {
                return update.get();
            } finally {
                line.turn.unlock();
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new KhoException(Libkho.ECANCELED, "update", null);
        } finally {
            leave(name, line);
        }
    }

    private synchronized Line join(Name name) {
        Line line = lines.computeIfAbsent(name, absent -> new Line());
        line.members++;
        return line;
    }

    private synchronized void leave(Name name, Line line) {
        if (--line.members == 0) {
            lines.remove(name);
        }
    }
}
