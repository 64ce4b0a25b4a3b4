import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;

/**
 * Runs the requests of a blocking client, with one thread per connection. A thread that completes a
 * request also starts and runs the next one, so a request costs no thread switch. A connection is
 * replaced after an error.
 */
final class Connections<C extends AutoCloseable> {
    interface Request<C, T> {
        T run(C connection) throws Exception;
    }

    private final Callable<C> connect;
    private final LinkedBlockingQueue<C> idle = new LinkedBlockingQueue<>();
    private final ExecutorService threads;

    Connections(int count, Callable<C> connect) throws Exception {
        this.connect = connect;
        threads = Executors.newFixedThreadPool(count);
        while (idle.size() < count) {
            idle.add(connect.call());
        }
    }

    <T> CompletableFuture<T> submit(Request<C, T> request) {
        CompletableFuture<T> result = new CompletableFuture<>();
        threads.execute(() -> {
            try {
                result.complete(run(request));
            } catch (Exception error) {
                result.completeExceptionally(error);
            }
        });
        return result;
    }

    private <T> T run(Request<C, T> request) throws Exception {
        C connection = idle.poll();
        connection = connection != null ? connection : connect.call();
        try {
            T result = request.run(connection);
            idle.add(connection);
            return result;
        } catch (Exception error) {
            connection.close();
            throw error;
        }
    }

    void close() throws Exception {
        threads.shutdown();
        for (C connection : idle) {
            connection.close();
        }
    }
}
