import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import net.jpountz.lz4.LZ4Factory;
import org.apache.bookkeeper.client.BKException;
import org.apache.bookkeeper.client.BookKeeper;
import org.apache.bookkeeper.client.LedgerEntry;
import org.apache.bookkeeper.client.LedgerHandle;
import org.apache.bookkeeper.conf.ClientConfiguration;
import org.apache.bookkeeper.tls.TLSContextFactory;

/**
 * A ledger in BookKeeper that is written to three bookies, of which two must confirm an entry. If an
 * entry has several records, this class compresses them together with LZ4.
 */
final class BookKeeperStore implements Store {
    private static final int REPLICAS = 3;
    private static final int ACK_QUORUM = 2;
    /** A bookie stores an entry with its length (4), a header (32) and a CRC32C (4). */
    private static final int ENTRY_OVERHEAD_BYTES = 40;
    private static final int READ_RECORDS = 512;
    private static final LZ4Factory LZ4 = LZ4Factory.fastestInstance();

    /** All runs share the client. */
    private static BookKeeper client;

    private final Records records;
    private final LedgerHandle ledger;
    private final int batch;
    /** These buffers are reused, because only one thread appends batches. */
    private final byte[] plain;
    private final byte[] compressed;

    private static BookKeeper connect(Options options) throws Exception {
        ClientConfiguration settings = new ClientConfiguration();
        settings.setMetadataServiceUri(options.text("at"));
        settings.setZkTimeout(options.number("session-timeout-ms", 0));
        settings.setUseV2WireProtocol(true);
        settings.setNumIOThreads(1);
        settings.setNumWorkerThreads(1);
        settings.setThrottleValue(0);
        settings.setAddEntryTimeout(60);

        // With --trust, the client uses TLS, and accepts only the certificate in that file.
        if (options.text("trust") != null) {
            settings.setTLSProviderFactoryClass(TLSContextFactory.class.getName());
            settings.setTLSProvider("OpenSSL");
            settings.setTLSTrustStoreType("PEM");
            settings.setTLSTrustStore(options.text("trust"));
        }
        return new BookKeeper(settings);
    }

    BookKeeperStore(Records records, Options options) throws Exception {
        if (client == null) {
            client = connect(options);
        }
        this.records = records;
        batch = options.batch();
        plain = new byte[batch * Records.BYTES];
        compressed = new byte[LZ4.fastCompressor().maxCompressedLength(plain.length)];
        ledger = client.createLedger(
                REPLICAS, REPLICAS, ACK_QUORUM, BookKeeper.DigestType.CRC32C, new byte[0]);
    }

    private byte[] entry(long first) {
        if (batch == 1) {
            return records.fill(new byte[Records.BYTES], first);
        }
        int length = LZ4.fastCompressor().compress(records.fill(plain, first), compressed);
        return Arrays.copyOf(compressed, length);
    }

    @Override
    public void write(long first, Callback callback) {
        ledger.asyncAddEntry(entry(first), (code, handle, position, context) ->
                callback.completed(position, code == BKException.Code.OK ? null : BKException.create(code)),
                null);
    }

    @Override
    public long seal() throws Exception {
        ledger.close();
        if (ledger.getLedgerMetadata().getAllEnsembles().size() != 1) {
            throw new IllegalStateException("a bookie was replaced: " + ledger.getLedgerMetadata());
        }
        return ledger.getLastAddConfirmed() + 1;
    }

    @Override
    public Map<Long, byte[]> readFrom(long position) throws Exception {
        long last = Math.min(position + (READ_RECORDS - 1) / batch, ledger.getLastAddConfirmed());
        Map<Long, byte[]> entries = new HashMap<>();
        for (LedgerEntry entry : Collections.list(ledger.readEntries(position, last))) {
            byte[] bytes = entry.getEntry();
            entries.put(entry.getEntryId(),
                    batch == 1 ? bytes : LZ4.safeDecompressor().decompress(bytes, plain.length));
        }
        return entries;
    }

    @Override
    public long deferredBytes() {
        return ledger.getLength() + (ledger.getLastAddConfirmed() + 1) * ENTRY_OVERHEAD_BYTES;
    }

    @Override
    public void delete() throws Exception {
        client.deleteLedger(ledger.getId());
    }
}
