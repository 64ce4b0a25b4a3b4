// Compares objects with local files, and runs the JDK's code on them, which has none for tar. It needs the
// collection "scans" at KHO_CLUSTER. It exits with one open writer, whose warning the caller checks.

import com.sun.net.httpserver.HttpServer;
import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.io.PrintWriter;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Objects;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Logger;
import java.util.zip.GZIPInputStream;
import java.util.zip.GZIPOutputStream;
import java.util.zip.ZipEntry;
import java.util.zip.ZipInputStream;
import java.util.zip.ZipOutputStream;
import javax.crypto.Cipher;
import javax.crypto.CipherOutputStream;
import javax.crypto.spec.SecretKeySpec;
import kho.Client;
import kho.KhoException;
import kho.ObjectOptions;
import kho.ObjectReader;
import kho.ObjectWriter;

final class StreamsTest {
    private static final String NAME = "java/a";
    private static final byte[] DATA = new byte[(2 << 20) + 5];
    private static final Logger LOGGER = Logger.getLogger("kho");
    private static final List<String> WARNINGS = new CopyOnWriteArrayList<>();

    private static Client client;
    private static Path twin;
    private static ObjectWriter openAtExit;

    public static void main(String[] args) throws Exception {
        new Random(1).nextBytes(DATA);
        LOGGER.setUseParentHandlers(false);
        LOGGER.setFilter(entry -> entry.getMessage().startsWith("object_discarded") && WARNINGS.add(entry.getMessage()));
        twin = Files.createTempFile("kho-twin", null);
        twin.toFile().deleteOnExit();
        client = Client.open(System.getenv("KHO_CLUSTER"));
        aReaderAgreesWithAFile();
        aWriterAgreesWithAFile();
        archivesAreWrittenAndRead();
        httpServesAnObject();
        aFunctionThatFailsStoresNothing();
        anOpenWrapperStoresNothing();
        aForgottenWriterIsReported();
        openAtExit = begin(1);
    }

    private static void same(String what, Object got, Object expected) {
        if (!Objects.deepEquals(got, expected)) {
            throw new AssertionError(what + ": got " + got + ", but expected " + expected);
        }
    }

    /** Returns a call's result, or the class of its exception. */
    private static Object outcome(Callable<?> call) {
        try {
            return call.call();
        } catch (Exception e) {
            return e.getClass();
        }
    }

    private static ObjectReader store(ObjectWriter.Content content) throws IOException {
        client.writeObject("scans", NAME, ObjectOptions.DEFAULT, content);
        return client.openObject("scans", NAME);
    }

    private static ObjectWriter begin(int size) throws IOException {
        ObjectWriter writer = client.createObject("scans", NAME, ObjectOptions.DEFAULT);
        writer.write(DATA, 0, size);
        return writer;
    }

    private static List<Object> randomReads(long seed, InputStream in, int size) throws IOException {
        Random random = new Random(seed);
        List<Object> outcomes = new ArrayList<>();
        for (int step = 0; step < 120; step++) {
            boolean closed = step >= 90, late = step >= 70;
            if (closed) {
                in.close();
            }
            byte[] bytes = new byte[random.nextInt(random.nextBoolean() ? 3 : size / 8 + 3)];
            outcomes.add(outcome(() -> switch (random.nextInt(late ? 9 : 7)) {
                case 0 -> in.read();
                case 1 -> in.read(bytes);
                case 2 -> in.read(bytes, random.nextInt(3), bytes.length - 1);
                case 3 -> in.readNBytes(bytes, 0, bytes.length);
                case 4 -> in.available();
                // Only a file skips beyond its end, or refuses to skip once it is closed.
                case 5 -> closed ? 0 : in.skip(in instanceof ObjectReader ? bytes.length : Math.min(bytes.length, in.available()));
                case 6 -> in.markSupported();
                case 7 -> Arrays.hashCode(in.readAllBytes());
                default -> in.transferTo(OutputStream.nullOutputStream());
            }));
            outcomes.add(Arrays.hashCode(bytes));
        }
        return outcomes;
    }

    private static void aReaderAgreesWithAFile() throws IOException {
        for (int size : new int[] {0, 1, 16385, DATA.length}) {
            begin(size).commit();
            for (int[] range : new int[][] {{0, size}, {size / 3, size - size / 4}, {size / 2, size / 2}, {size, size}}) {
                int start = range[0], length = range[1] - start, seed = size + start;
                Files.write(twin, Arrays.copyOfRange(DATA, start, start + length));
                ObjectReader reader = client.openObject("scans", NAME, start, length);
                same("skipping to before the range", reader.skip(-1), 0L);
                same(Arrays.toString(range) + " of " + size, randomReads(seed, reader, length),
                        randomReads(seed, new FileInputStream(twin.toFile()), length));
                same("skipping after closing", reader.skip(0), 0L);
            }
        }
    }

    private static List<Object> randomWrites(int limit, OutputStream out) throws IOException {
        Random random = new Random(limit);
        List<Object> outcomes = new ArrayList<>();
        for (int step = 0; step < 50; step++) {
            if (step >= 40) {
                out.close();
            }
            outcomes.add(outcome(() -> {
                switch (random.nextInt(4)) {
                    case 0 -> out.write(random.nextInt());
                    case 1 -> out.flush();
                    default -> out.write(DATA, random.nextInt(9) - 1, random.nextInt(limit));
                }
                return "done";
            }));
        }
        return outcomes;
    }

    private static void aWriterAgreesWithAFile() throws IOException {
        for (int limit : new int[] {1, 3, 2000, 300_000}) {
            List<Object> expected = randomWrites(limit, new FileOutputStream(twin.toFile()));
            try (var reader = store(out -> same("writes below " + limit, randomWrites(limit, out), expected))) {
                same("the data", reader.readAllBytes(), Files.readAllBytes(twin));
            }
        }
    }

    private static void archivesAreWrittenAndRead() throws IOException {
        ObjectReader reader = store(out -> {
            try (var zip = new ZipOutputStream(out)) {
                zip.putNextEntry(new ZipEntry("scan"));
                zip.write(DATA);
            }
        });
        try (var zip = new ZipInputStream(reader)) {
            same("the entry", zip.getNextEntry().getName(), "scan");
            same("zip", zip.readAllBytes(), DATA);
        }
        // After some members, GZIPInputStream asks available() whether another one follows.
        try (ObjectWriter writer = begin(0)) {
            for (int length = 0, at = 0; length <= 1000; at += length++) {
                try (var gzip = new GZIPOutputStream(writer.stream())) {
                    gzip.write(DATA, at, length);
                }
            }
            writer.commit();
        }
        try (var gzip = new GZIPInputStream(client.openObject("scans", NAME))) {
            same("joined gzip files", gzip.readAllBytes(), Arrays.copyOf(DATA, 500_500));
        }
    }

    private static void httpServesAnObject() throws IOException {
        begin(DATA.length).commit();
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", exchange -> {
            try (exchange; var reader = client.openObject("scans", NAME, 7, Long.MAX_VALUE)) {
                exchange.sendResponseHeaders(200, reader.available());
                reader.transferTo(exchange.getResponseBody());
            }
        });
        server.start();
        try (var body = URI.create("http://127.0.0.1:" + server.getAddress().getPort()).toURL().openStream()) {
            same("the response", body.readAllBytes(), Arrays.copyOfRange(DATA, 7, DATA.length));
        } finally {
            server.stop(0);
        }
    }

    private static void aFunctionThatFailsStoresNothing() throws IOException {
        var old = begin(1).commit();
        same("the exception", outcome(() -> store(out -> {
            try (var gzip = new GZIPOutputStream(out)) {
                gzip.write(DATA);
                throw new IllegalStateException();
            }
        })), IllegalStateException.class);
        same("a failed write that a wrapper hides", outcome(() -> store(out -> {
            Thread.currentThread().interrupt();
            new PrintWriter(out).append("text").close();
            Thread.interrupted();
        })), kho.KhoException.class);
        same("the object", client.statObject("scans", NAME).get(), old);
    }

    private interface Wrapping {
        OutputStream around(OutputStream stream) throws IOException;
    }

    private static void anOpenWrapperStoresNothing() throws Exception {
        Cipher cipher = Cipher.getInstance("AES");
        cipher.init(Cipher.ENCRYPT_MODE, new SecretKeySpec(DATA, 0, 16, "AES"));
        Wrapping zip = out -> {
            var archive = new ZipOutputStream(out);
            archive.putNextEntry(new ZipEntry("scan"));
            return archive;
        };
        for (Wrapping wrapping : List.of(GZIPOutputStream::new, zip, Base64.getEncoder()::wrap,
                out -> new CipherOutputStream(out, cipher))) {
            var old = client.writeObject("scans", NAME, ObjectOptions.DEFAULT, out -> {
                try (var closed = wrapping.around(out)) {
                    closed.write(DATA, 0, 100);
                }
            });
            same("an open " + wrapping.around(OutputStream.nullOutputStream()).getClass(), outcome(() -> store(out -> {
                var open = wrapping.around(out);
                open.write(DATA, 0, 100);
                open.flush();
            })), KhoException.class);
            same("the object", client.statObject("scans", NAME).get(), old);
        }

        String refusal = "";
        try (var writer = begin(0); var gzip = new GZIPOutputStream(writer.stream())) {
            gzip.write(DATA);
            writer.commit();
        } catch (KhoException e) {
            refusal = e.name() + ": " + e.getMessage();
        }
        same(refusal, refusal.matches("ECANCELED: a java.util.zip.* around the object is still open.*"), true);

        // finish() writes the end too, and a program may split a compressed stream into objects.
        try (var finished = new GZIPInputStream(store(out -> {
            var gzip = new GZIPOutputStream(out);
            gzip.write(DATA);
            gzip.finish();
        }))) {
            same("gzip", finished.readAllBytes(), DATA);
        }
        new GZIPOutputStream(new OutputStream() {
            @Override
            public void write(int value) throws IOException {
                store(out -> out.write(value)).close();
            }
        }).close();
    }

    private static void aForgottenWriterIsReported() throws Exception {
        begin(1).abort();
        new PrintWriter(begin(0)).close();
        same("warnings without a mistake", WARNINGS, List.of());
        new PrintWriter(begin(1)).close();
        same("warnings after closing", WARNINGS.size(), 1);
        begin(1);
        for (int i = 0; i < 1000 && WARNINGS.size() < 2; i++) {
            System.gc();
            Thread.sleep(50);
        }
        same("warnings after a collection", WARNINGS.size(), 2);
        ObjectWriter writer = begin(0);
        PrintWriter late = new PrintWriter(writer.stream()).append("text");
        writer.commit();
        same("a late flush fails", late.checkError(), true);
        same("warnings after a late flush", WARNINGS.size(), 3);
    }
}
