package kho;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.function.Supplier;
import kho.Libkho.CCollectionInfo;
import kho.Libkho.CCompletion;
import kho.Libkho.CCounter;
import kho.Libkho.CEvent;
import kho.Libkho.CRequest;
import kho.Libkho.CResult;
import kho.Libkho.Op;

/**
 * Converts a struct kho_completion into what a call returns or throws. Everything is copied, so the
 * struct may be released afterwards.
 */
record Completion(Request request, long struct) {
    private static final System.Logger LOGGER = System.getLogger("kho");

    /** Passes the event in a completion with the tag 0 to the logger. */
    static void log(long struct) {
        long event = CMemory.getLong(struct + CCompletion.ARRAY);
        Level level = switch (CMemory.getInt(event + CEvent.LEVEL)) {
            case CEvent.LEVEL_INFO -> Level.INFO;
            case CEvent.LEVEL_WARNING -> Level.WARNING;
            default -> Level.ERROR;
        };
        LOGGER.log(level, () -> CMemory.getString(event + CEvent.CODE) + ": "
                + CMemory.getString(event + CEvent.MESSAGE));
    }

    /** Returns the length of the completion's array, or throws if the request failed as a whole. */
    private int count() {
        int status = CMemory.getInt(struct + CCompletion.STATUS);
        if (status < 0) {
            throw request.error(status, stringAt(struct + CCompletion.DETAIL));
        }
        return (int) CMemory.getLong(struct + CCompletion.COUNT);
    }

    private long element(int index, int size) {
        return CMemory.getLong(struct + CCompletion.ARRAY) + (long) index * size;
    }

    private static String stringAt(long member) {
        return CMemory.getString(CMemory.getLong(member));
    }

    private static long unsignedAt(long member) {
        return Integer.toUnsignedLong(CMemory.getInt(member));
    }

    private static Version versionOf(long result) {
        return new Version(CMemory.getLong(result + CResult.COUNTER), unsignedAt(result + CResult.WRITER));
    }

    Void nothing() {
        count();
        return null;
    }

    Result written() {
        count();
        return result(0).checked();
    }

    Optional<Result> found() {
        count();
        Result result = result(0);
        return result.isAbsent() ? Optional.empty() : Optional.of(result.checked());
    }

    List<Result> results() {
        Result[] results = new Result[count()];
        for (int i = 0; i < results.length; i++) {
            results[i] = result(i);
        }
        return List.of(results);
    }

    /** Returns a batch's results, or throws if a record has failed. Absence is no failure. */
    List<Result> batch() {
        List<Result> results = results();
        if (CMemory.getInt(struct + CCompletion.STATUS) > 0
                && results.stream().anyMatch(BatchException::isFailure)) {
            throw BatchException.of(results);
        }
        return results;
    }

    Page page() {
        return new Page(
                results(),
                CMemory.getBytes(struct + CCompletion.NEXT, Libkho.CURSOR_SIZE),
                CMemory.getInt(struct + CCompletion.DONE) != 0);
    }

    Feed.Page feedPage() {
        return new Feed.Page(
                results(),
                CMemory.getBytes(
                        CMemory.getLong(struct + CCompletion.FEED_CURSOR), Libkho.FEED_CURSOR_SIZE),
                CMemory.getInt(struct + CCompletion.DONE) != 0);
    }

    Map<String, CollectionSettings> collections() {
        Map<String, CollectionSettings> collections = new LinkedHashMap<>();
        for (int i = 0, count = count(); i < count; i++) {
            long info = element(i, CCollectionInfo.SIZE);
            byte kind = CMemory.getBytes(info + CCollectionInfo.KIND, 1)[0];
            byte state = CMemory.getBytes(info + CCollectionInfo.STATE, 1)[0];

            // The map also has ledgers, legal holds, and collections that are not in use, such as
            // those in the trash.
            boolean usable = state == CCollectionInfo.STATE_LIVE || state == CCollectionInfo.STATE_MIRRORED;
            if (kind != CCollectionInfo.KIND_ORDINARY || !usable) {
                continue;
            }

            int separator = CMemory.getInt(info + CCollectionInfo.SEPARATOR);
            collections.put(stringAt(info + CCollectionInfo.NAME), new CollectionSettings(
                    separator < 0 ? OptionalInt.empty() : OptionalInt.of(separator),
                    CMemory.getInt(info + CCollectionInfo.REPLICAS),
                    CMemory.getInt(info + CCollectionInfo.EXPIRY) != 0,
                    Duration.ofSeconds(unsignedAt(info + CCollectionInfo.RETENTION_S)),
                    Duration.ofSeconds(unsignedAt(info + CCollectionInfo.KEEP_DELETES_S)),
                    CMemory.getLong(info + CCollectionInfo.QUOTA_BYTES),
                    CMemory.getInt(info + CCollectionInfo.UNAUDITED) == 0,
                    CollectionSettings.Compression.of(CMemory.getInt(info + CCollectionInfo.COMPRESSION)),
                    CMemory.getBytes(info + CCollectionInfo.OBJECTS, 1)[0] != 0,
                    Duration.ofSeconds(CMemory.getLong(info + CCollectionInfo.LOCKED_FOR_S))));
        }
        return Collections.unmodifiableMap(collections);
    }

    Receipt receipt() {
        int length = count();
        return new Receipt(
                CMemory.getBytes(element(0, 1), length), CMemory.getInt(struct + CCompletion.DONE) != 0);
    }

    Map<String, Long> counters() {
        Map<String, Long> counters = new LinkedHashMap<>();
        for (int i = 0, count = count(); i < count; i++) {
            long counter = element(i, CCounter.SIZE);
            counters.put(CMemory.getString(counter + CCounter.NAME),
                    CMemory.getLong(counter + CCounter.VALUE));
        }
        return Collections.unmodifiableMap(counters);
    }

    private Result result(int index) {
        long result = element(index, CResult.SIZE);
        byte[] key = CMemory.getBytes(CMemory.getLong(result + CResult.KEY),
                (int) CMemory.getLong(result + CResult.KEY_LEN));
        int status = CMemory.getInt(result + CResult.STATUS);
        if (status != 0) {
            return new Result(key, status, failure(index, result, key, status));
        }

        int length = (int) CMemory.getLong(result + CResult.VALUE_LEN);
        boolean deleted = request.op == Op.FEED && CMemory.getInt(result + CResult.DELETED) != 0;

        // An empty value and one that was not read must differ, so the request decides.
        boolean hasValue = request.op == Op.GET || request.op == Op.SCAN
                || (request.flags & CRequest.FLAG_WITH_VALUES) != 0
                || (request.op == Op.FEED && !deleted);
        return new Result(
                key,
                hasValue ? CMemory.getBytes(CMemory.getLong(result + CResult.VALUE), length) : null,
                length,
                versionOf(result),
                CMemory.getBytes(result + CResult.HASH, CResult.HASH_SIZE),
                CMemory.getInt(result + CResult.EXPIRES_S),
                deleted);
    }

    /** Defers the exception, which is expensive and seldom needed for an absent key. */
    private Supplier<KhoException> failure(int index, long result, byte[] key, int status) {
        String detail = stringAt(result + CResult.DETAIL);
        if (CMemory.getInt(result + CResult.OUTCOME) != Libkho.IN_DOUBT) {
            if (status == Libkho.ECHANGED) {
                Version current = versionOf(result);
                return () -> new ChangedException(request.toString(), current);
            }
            return () -> request.error(status, detail);
        }

        InDoubtWrite write = new InDoubtWrite(
                InDoubtWrite.Operation.valueOf(request.op.name()),
                request.collection,
                key,
                request.values == null ? new byte[0] : request.values[index],
                CMemory.getBytes(result + CResult.TOKEN, Libkho.TOKEN_SIZE));
        return () -> new InDoubtException(status, request.toString(), detail, write);
    }
}
