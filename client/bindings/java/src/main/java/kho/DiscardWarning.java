package kho;

import java.lang.System.Logger.Level;
import java.lang.ref.Cleaner;

/**
 * Warns if a writer that has data is closed, becomes unreachable, or is still open when the process
 * exits. It does not name the object, because that name may identify a person.
 */
final class DiscardWarning {
    private final String message;
    private final Thread exitHook;
    private final Cleaner.Cleanable cleanable;
    private volatile boolean dismissed;

    DiscardWarning(ObjectWriter writer, String collection) {
        message = "object_discarded: an object for collection '" + collection
                + "' was written but not committed; call commit() to store it, or abort() to discard it";
        // The logging system has a hook of its own, and may already have stopped.
        exitHook = new Thread(null, () -> System.err.println("kho: " + message), "kho-exit", 0, false);
        unlessExiting(() -> Runtime.getRuntime().addShutdownHook(exitHook));
        cleanable = Client.CLEANER.register(writer, () -> {
            unlessExiting(() -> Runtime.getRuntime().removeShutdownHook(exitHook));
            if (!dismissed) {
                System.getLogger("kho").log(Level.WARNING, message);
            }
        });
    }

    /** Stops watching the writer, and warns unless the program has chosen its outcome. */
    void end(boolean intended) {
        dismissed = intended;
        cleanable.clean();
    }

    private static void unlessExiting(Runnable changeHooks) {
        try {
            changeHooks.run();
        } catch (IllegalStateException exiting) {
            // The hooks have started, and can no longer be changed.
        }
    }
}
