import com.google.common.util.concurrent.Futures;
import com.google.common.util.concurrent.ListenableFuture;
import com.google.protobuf.ByteString;
import io.etcd.jetcd.api.Compare;
import io.etcd.jetcd.api.KVGrpc;
import io.etcd.jetcd.api.PutRequest;
import io.etcd.jetcd.api.RangeRequest;
import io.etcd.jetcd.api.TxnRequest;
import io.grpc.ManagedChannel;
import io.grpc.netty.NettyChannelBuilder;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/**
 * The keys of a new etcd cluster. This uses the gRPC stubs directly, because that takes less CPU
 * time than the client that jetcd builds on them. A request has one record.
 */
final class EtcdStore extends Table {
    /** A put that was forwarded to a dead leader gets no response for seconds, so a retry must not wait for one. */
    private static final int RETRY_AFTER_MS = 100;

    private final ManagedChannel channel;
    private final KVGrpc.KVFutureStub etcd;
    private final boolean retries;

    EtcdStore(Records records, Options options) {
        super(records, options);
        channel = NettyChannelBuilder.forTarget("dns:///" + options.text("at"))
                .usePlaintext().directExecutor().disableRetry().build();
        etcd = KVGrpc.newFutureStub(channel);
        retries = options.is("retry");
    }

    private static <T> CompletableFuture<T> completable(ListenableFuture<T> call) {
        CompletableFuture<Void> done = new CompletableFuture<>();
        call.addListener(() -> done.complete(null), Runnable::run);
        return done.thenApply(ended -> Futures.getUnchecked(call));
    }

    @Override
    CompletableFuture<?> put(byte[][] keys, byte[][] values) {
        KVGrpc.KVFutureStub stub = retries ? etcd.withDeadlineAfter(RETRY_AFTER_MS, TimeUnit.MILLISECONDS) : etcd;
        ByteString key = ByteString.copyFrom(keys[0]);
        PutRequest put = PutRequest.newBuilder().setKey(key).setValue(ByteString.copyFrom(values[0])).build();
        if (!conditional) {
            return completable(stub.put(put));
        }
        TxnRequest.Builder transaction = TxnRequest.newBuilder();
        transaction.addCompareBuilder().setKey(key).setTarget(Compare.CompareTarget.VERSION).setVersion(0);
        transaction.addSuccessBuilder().setRequestPut(put);
        return completable(stub.txn(transaction.build()));
    }

    @Override
    CompletableFuture<List<byte[]>> get(byte[][] keys) {
        return all(Arrays.stream(keys)
                .map(key -> completable(etcd.range(RangeRequest.newBuilder().setKey(ByteString.copyFrom(key)).build()))
                        .thenApply(found -> found.getKvsCount() == 0 ? null : found.getKvs(0).getValue().toByteArray()))
                .toList());
    }

    @Override
    long count() throws Exception {
        ByteString zero = ByteString.copyFrom(new byte[1]); // As both ends of a range, this selects all keys.
        return etcd.range(RangeRequest.newBuilder().setKey(zero).setRangeEnd(zero).setCountOnly(true).build())
                .get().getCount();
    }

    @Override
    public void delete() {
        channel.shutdownNow();
    }
}
