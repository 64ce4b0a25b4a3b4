package kho;

import com.sun.jna.Library;
import com.sun.jna.Native;
import com.sun.jna.NativeLibrary;
import com.sun.jna.Platform;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/**
 * The C interface of libkho: its functions, its constants, and the offsets in its structs on 64-bit
 * Linux. include/kho/queue.h and object.h document them.
 *
 * <p>Pointers are passed as {@code long}, because JNA converts primitives without allocating.
 */
final class Libkho {
    static final int ENOTFOUND = -1001;
    static final int EDEADLINE = -1003;
    static final int EINDOUBT = -1004;
    static final int EBUSY = -1030;
    static final int ECANCELED = -1031;
    static final int ECLOSED = -1032;
    static final int EDENIED = -1039;
    static final int ECHANGED = -1071;
    static final int ENOTAPPLIED = -1077;
    static final int ETIMEDOUT = -110;

    static final int QUEUE_WAITING = 1;
    static final int IN_DOUBT = 2;
    static final int DEADLINE_MAX_MS = 86_400_000;
    static final int TOKEN_SIZE = 64;
    static final int CURSOR_SIZE = 16;
    static final int FEED_CURSOR_SIZE = 48;
    static final long UINT32_MAX = 0xffff_ffffL;

    static final int IF_VERSION = 1, IF_ABSENT = 2;
    static final int FEED_FROM_START = 0, FEED_FROM_NOW = 1;

    /** The requests in enum kho_operation, and their names in messages. */
    enum Op {
        PUT(1, "put"),
        DELETE(2, "delete"),
        APPEND(3, "append"),
        GET(4, "get"),
        STAT(5, "stat"),
        LIST(6, "list"),
        SCAN(7, "scan"),
        FLUSH(8, "flush"),
        CONNECT(9, "connect"),
        CREATE(10, "create"),
        COLLECTIONS(11, "list collections"),
        COUNTERS(12, "read counters"),
        FEED(14, "feed"),
        LIST_GROUP(15, "list"),
        ERASE(16, "erase"),
        ERASE_GROUPS(17, "erase"),
        RECEIPT_ADVANCE(18, "advance receipt");

        final int code;
        final String verb;

        Op(int code, String verb) {
            this.code = code;
            this.verb = verb;
        }
    }

    static final class CRequest {
        static final int TAG = 0, OPERATION = 8, FLAGS = 12, DEADLINE_MS = 16, REPLICAS = 20;
        static final int COLLECTION = 24, ITEMS = 32, COUNT = 40, CURSOR = 48, SCAN = 64;
        static final int SEPARATOR = 72, FEED_CURSOR = 80, EXPIRY = 88, RETENTION_S = 92;
        static final int KEEP_DELETES_S = 96, QUOTA_BYTES = 104, UNAUDITED = 112;
        static final int PART = 100, PARTS = 102, COMPRESSION = 116, ACTOR = 120;
        static final int LOCKED_FOR_S = 128, SIZE = 160;
        static final int FLAG_WITH_VALUES = 1, FLAG_BLOCK = 2, FLAG_PRIVATE = 4, FLAG_KEPT_EXPIRY = 8;
        static final int FLAG_OBJECTS = 256, FLAG_RESOLVE = 512, FLAG_ACCEPT_ABSENT = 1024, FLAG_WAIT = 2048;
        static final int FLAG_DISK_ORDER = 32, FLAG_ORDERED = 64, FLAG_REVERSE = 128;
    }

    static final class CCompletion {
        static final int TAG = 0, STATUS = 12, COUNT = 16, ARRAY = 24, DETAIL = 32, NEXT = 40;
        static final int DONE = 56, FEED_CURSOR = 72, SIZE = 96;
    }

    static final class CItem {
        static final int KEY = 0, KEY_LEN = 8, VALUE = 16, VALUE_LEN = 24, TOKEN = 32;
        static final int CONDITION = 40, EXPIRES_S = 44, COUNTER = 48, WRITER = 56, SIZE = 96;
    }

    static final class CResult {
        static final int STATUS = 0, OUTCOME = 4, COUNTER = 8, WRITER = 16, KEY = 24, KEY_LEN = 32;
        static final int VALUE = 40, VALUE_LEN = 48, HASH = 56, TOKEN = 72, DETAIL = 136;
        static final int EXPIRES_S = 144, DELETED = 148, HASH_SIZE = 16, SIZE = 176;
    }

    static final class CCollectionInfo {
        static final int NAME = 0, REPLICAS = 12, SEPARATOR = 16, RETENTION_S = 20;
        static final int KEEP_DELETES_S = 24, EXPIRY = 28, QUOTA_BYTES = 40, UNAUDITED = 48;
        static final int COMPRESSION = 32, KIND = 52, STATE = 53, OBJECTS = 54;
        static final int LOCKED_FOR_S = 64, SIZE = 96;
        static final int KIND_ORDINARY = 0, STATE_LIVE = 0, STATE_MIRRORED = 3;
    }

    static final class CObjectRequest {
        static final int COLLECTION = 0, NAME = 8, ACTOR = 16, METADATA = 24, IF_ETAG = 32;
        static final int IF_ABSENT = 40, EXPIRES_S = 44, DEADLINE_MS = 48, SIZE = 88;
    }

    static final class CObjectInfo {
        static final int NAME = 0, ETAG = 8, METADATA = 16, LENGTH = 24, TIME_MS = 32, EXPIRES_S = 40;
    }

    static final class CCounter {
        static final int NAME = 0, VALUE = 72, SIZE = 80;
    }

    static final class CEvent {
        static final int LEVEL = 8, CODE = 16, MESSAGE = 88;
        static final int LEVEL_INFO = 1, LEVEL_WARNING = 2;
    }

    /** The libraries that client/dist/build-clients puts into the jar, with libkho last. */
    private static final List<String> BUNDLED =
            List.of("libkho-uv.so", "libkho-jansson.so", "libkho-lz4.so", "libkho-xxhash.so", "libkho.so.1");

    private static final int RTLD_NOW = 2;

    private static final String BUNDLED_DIRECTORY = "/kho/" + Platform.RESOURCE_PREFIX + "/";

    private static NativeLibrary library;
    private static boolean isBundled;
    private static Path bundledRelay;

    private Libkho() {}

    /**
     * Loads libkho and links the functions below. This is not a static initialiser, because that
     * would report the cause of a failure only on the first attempt.
     */
    static synchronized void load() {
        if (library != null) {
            return;
        }
        if (!Platform.isLinux() || !Platform.is64Bit()) {
            throw new UnsatisfiedLinkError(
                    "kho's client needs a 64-bit JVM on Linux. Use a Linux container, or kho's S3 gateway");
        }

        // KHO_LIBRARY has precedence, then the jar's own copy, and then the system's library.
        String chosen = System.getenv("KHO_LIBRARY");
        boolean isChosen = chosen != null && !chosen.isEmpty();
        String file = isChosen ? chosen : "libkho.so.1";
        isBundled = !isChosen && Libkho.class.getResource(BUNDLED_DIRECTORY + file) != null;

        try {
            Native.getNativeSize(int.class); // JNA loads its own native library on its first use.
        } catch (LinkageError cause) {
            throw LoadError.ofJna(cause);
        }

        try {
            NativeLibrary found = isBundled ? loadBundled() : NativeLibrary.getInstance(file);
            Native.register(Libkho.class, found);
            library = found;
        } catch (UnsatisfiedLinkError cause) {
            if (isBundled) {
                throw LoadError.ofLibkho(file, true, cause, LoadError.UNPACKING_REMEDY
                        + ", or set KHO_LIBRARY to a libkho.so.1 that was built for this system");
            }
            throw LoadError.ofLibkho(file, false, cause, isChosen
                    ? "KHO_LIBRARY names this file, so correct or unset that variable"
                    : "Install or upgrade the Debian package libkho1, or install kho from source"
                            + " as its node/doc/install.md describes,"
                            + " or set KHO_LIBRARY to the path of libkho.so.1");
        }
    }

    /** Loads the jar's libraries, and returns libkho. JNA copies each to a temporary file. */
    private static NativeLibrary loadBundled() {
        Map<String, ?> options = Map.of(Library.OPTION_OPEN_FLAGS, RTLD_NOW,
                Library.OPTION_CLASSLOADER, Libkho.class.getClassLoader());
        // JNA unloads a library that is unreachable, so the list keeps them until libkho needs them.
        List<NativeLibrary> loaded = new ArrayList<>();
        for (String name : BUNDLED) {
            loaded.add(NativeLibrary.getInstance(BUNDLED_DIRECTORY + name, options));
        }
        return loaded.get(loaded.size() - 1);
    }

    /**
     * Returns the value of the option relay that turns the host relay on. The jar's own relay must be
     * a file, so this unpacks it with its libraries, which stay until the JVM exits.
     */
    static synchronized String relayOn() {
        if (!isBundled) {
            return "on";
        }
        if (bundledRelay != null && Files.exists(bundledRelay)) {
            return bundledRelay.toString();
        }

        Path parent = Path.of(System.getProperty("jna.tmpdir", System.getProperty("java.io.tmpdir")));
        try {
            Path directory = Files.createTempDirectory(parent.toAbsolutePath(), "kho-");
            directory.toFile().deleteOnExit();
            Files.createDirectory(directory.resolve("kho")).toFile().deleteOnExit();
            for (String name : BUNDLED.subList(0, BUNDLED.size() - 1)) {
                unpack(name, directory);
            }
            bundledRelay = unpack("kho/kho-relay", directory);
            return bundledRelay.toString();
        } catch (IOException cause) {
            System.getLogger("kho").log(System.Logger.Level.WARNING, "cannot unpack the host relay into " + parent
                    + "; set jna.tmpdir to a writable directory that allows programs", cause);
            // Nobody can put a program there, so the client joins a running relay, or falls back.
            return "/dev/null/kho-relay";
        }
    }

    private static Path unpack(String name, Path directory) throws IOException {
        Path file = directory.resolve(name);
        file.toFile().deleteOnExit();
        try (InputStream content = Libkho.class.getResourceAsStream(BUNDLED_DIRECTORY + name)) {
            if (content == null) {
                throw new NoSuchFileException(name, null, "the jar lacks it");
            }
            Files.copy(content, file);
        }
        return Files.setPosixFilePermissions(file, PosixFilePermissions.fromString("r-x------"));
    }

    static native String kho_strerror(int code);

    static native String kho_strerror_name(int code);

    static native int kho_error_classify(int code);

    static native int kho_error_is_retryable(int code);

    static native int kho_feed_cursor_init(int start, int part, int parts, byte[] retCursor);

    static native long kho_options_create();

    static native void kho_options_destroy(long options);

    static native int kho_options_set(long options, byte[] name, byte[] value);

    static native int kho_options_use_environment(long options);

    static native long kho_options_error(long options);

    static native int kho_queue_open(long options, long[] retQueue);

    static native void kho_queue_shutdown(long queue);

    static native void kho_queue_destroy(long queue);

    static native int kho_queue_submit(long queue, long request);

    static native void kho_queue_cancel(long queue, long tag);

    static native void kho_queue_scan_close(long queue, long scan);

    static native int kho_queue_take(long queue, long retCompletions, int capacity, int timeoutMs);

    static native int kho_queue_wait(long queue, long tag, int timeoutMs, long retCompletion);

    static native void kho_completions_release(long completions, long count);

    static native int kho_object_open(long queue, long request, long[] retObject);

    static native void kho_object_close(long object);

    static native int kho_object_write(long object, long bytes, long length);

    static native int kho_object_commit(long object, long[] retInfo);

    static native int kho_object_read(long object, long offset, long end, long buffer, long capacity);

    static native int kho_object_stat(long object, long[] retInfo);

    static native int kho_object_delete(long object);

    static native int kho_object_list(long object, long[] retInfo);

    static native void kho_object_cancel(long object);

    static native long kho_object_detail(long object);
}
