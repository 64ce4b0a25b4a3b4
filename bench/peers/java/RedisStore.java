import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.Pipeline;
import redis.clients.jedis.Response;
import redis.clients.jedis.params.SetParams;

/**
 * The keys of a new Redis server. A batch is a pipeline of SETs or GETs. One WAIT follows the SETs,
 * and its response confirms that a replica has all of them.
 */
final class RedisStore extends Table {
    private static final int TIMEOUT_MS = 120_000;

    private final Connections<Jedis> connections;
    private final SetParams condition = conditional ? new SetParams().nx() : new SetParams();

    RedisStore(Records records, Options options) throws Exception {
        super(records, options);
        HostAndPort at = HostAndPort.from(options.text("at"));
        connections = new Connections<>(options.inflight(), () -> new Jedis(at.getHost(), at.getPort(), TIMEOUT_MS));
    }

    @Override
    CompletableFuture<?> put(byte[][] keys, byte[][] values) {
        return connections.submit(redis -> {
            Pipeline pipeline = redis.pipelined();
            for (int i = 0; i < keys.length; i++) {
                pipeline.set(keys[i], values[i], condition);
            }
            Response<Long> replicas = pipeline.waitReplicas(1, TIMEOUT_MS);
            pipeline.sync();
            if (replicas.get() < 1) {
                throw new IllegalStateException("no replica has confirmed a write");
            }
            return null;
        });
    }

    @Override
    CompletableFuture<List<byte[]>> get(byte[][] keys) {
        return connections.submit(redis -> {
            Pipeline pipeline = redis.pipelined();
            List<Response<byte[]>> responses = Arrays.stream(keys).map(pipeline::get).toList();
            pipeline.sync();
            return responses.stream().map(Response::get).toList();
        });
    }

    @Override
    long count() {
        return connections.submit(Jedis::dbSize).join();
    }

    @Override
    public void delete() throws Exception {
        connections.close();
    }
}
