// The conformance driver of the Java client. It runs the commands on standard input through the
// public API. Single records use the blocking calls and batches use futures, so the suite covers both.

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import kho.BatchException;
import kho.Call;
import kho.ChangedException;
import kho.DeniedException;
import kho.Client;
import kho.CollectionSettings;
import kho.Feed;
import kho.InDoubtException;
import kho.InDoubtWrite;
import kho.Item;
import kho.KhoException;
import kho.Listing;
import kho.Page;
import kho.Receipt;
import kho.Result;
import kho.Scan;
import kho.Version;

final class Driver {
    /** What a result contains besides its key and version. */
    private enum Shows { NOTHING, LENGTH, VALUE }

    /** The protocol reports an absent key as an error, whereas the API returns an empty Optional. */
    private static final class Absent extends RuntimeException {
        private static final long serialVersionUID = 1;
    }

    private final PrintWriter out = new PrintWriter(System.out, false, UTF_8);
    private Client opened;
    private long deadlineMs;
    private String actor = "";

    public static void main(String[] args) throws IOException {
        Driver driver = new Driver();
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line; (line = in.readLine()) != null; ) {
            driver.respond(line.split(" "));
        }
        if (driver.opened != null) {
            driver.opened.close();
        }
    }

    private void respond(String[] words) {
        try {
            execute(words);
            out.println("ok");
        } catch (Absent e) {
            out.println("error ENOTFOUND 0 1 no record has this key");
        } catch (IllegalArgumentException e) {
            out.println("error EINVAL 0 2 " + e.getMessage());
        } catch (KhoException e) {
            if (e.name().equals("EDENIED") != e instanceof DeniedException) {
                throw new AssertionError("exactly a denial is a DeniedException", e);
            }
            if (e instanceof InDoubtException doubt) {
                printFailure(doubt.write().key(), e);
            } else if (e instanceof ChangedException) {
                printFailure(bytes(words[2]), e);
            }
            out.println("error " + e.name() + (e.isRetryable() ? " 1 " : " 0 ")
                    + (e.errorClass().ordinal() + 1) + " " + e.getMessage().replaceAll("\\R", " "));
        }
        out.flush();
    }

    private void execute(String[] w) {
        switch (w[0]) {
            case "open" -> open(w);
            case "close" -> opened.close();
            case "copy_object" -> copyObject(text(w[1]), text(w[2]), text(w[3]));
            case "flush" -> client().flush();
            case "deadline" -> deadlineMs = Long.parseLong(w[1]);
            case "actor" -> actor = text(w[1]);
            case "create" -> create(w);
            case "put" -> print(client().put(text(w[1]), bytes(w[2]), bytes(w[3])), Shows.NOTHING);
            case "append" -> print(client().append(text(w[1]), bytes(w[2])), Shows.NOTHING);
            case "delete" -> print(client().delete(text(w[1]), bytes(w[2])), Shows.NOTHING);
            case "get" -> print(client().get(text(w[1]), bytes(w[2])), Shows.VALUE);
            case "stat" -> print(client().stat(text(w[1]), bytes(w[2])), Shows.LENGTH);
            case "put_batch" -> print(client().putBatchAsync(text(w[1]), items(w)), Shows.NOTHING);
            case "append_batch" -> print(client().appendBatchAsync(text(w[1]), rest(w)), Shows.NOTHING);
            case "delete_batch" -> print(client().deleteBatchAsync(text(w[1]), rest(w)), Shows.NOTHING);
            case "get_batch" -> print(client().getBatchAsync(text(w[1]), rest(w)), Shows.VALUE);
            case "stat_batch" -> print(client().statBatchAsync(text(w[1]), rest(w)), Shows.LENGTH);
            case "put_if" -> print(client().put(text(w[1]), item(w, 2)), Shows.NOTHING);
            case "delete_if" -> print(client().delete(text(w[1]), item(w, 2)), Shows.NOTHING);
            case "put_if_batch" -> print(client().putBatchAsync(text(w[1]), itemsIf(w)), Shows.NOTHING);
            case "delete_if_batch" ->
                    print(client().deleteItemsAsync(text(w[1]), itemsIf(w)), Shows.NOTHING);
            case "list" -> list(
                    w.length > 4 ? group(w) : client().list(text(w[1])),
                    Integer.parseInt(w[2]), w[3].equals("values"));
            case "erase" -> print(client().erase(text(w[1]), rest(w)));
            case "erase_groups" -> print(client().eraseGroups(text(w[1]),
                    List.of(w).subList(4, w.length).stream().map(Driver::bytes).toList(),
                    Integer.parseInt(w[2]), Integer.parseInt(w[3])));
            case "advance" -> print(client().advanceReceipt(bytes(w[1])));
            case "feed" -> feed(text(w[1]), cursor(w));
            case "scan" -> {
                try (Scan scan = client().scan(text(w[1]))) {
                    scan.forEach(result -> print(result, Shows.VALUE));
                }
            }
            case "resolve" -> print(client().resolve(new InDoubtWrite(
                    InDoubtWrite.Operation.valueOf(w[1].toUpperCase(Locale.ROOT)),
                    text(w[2]), bytes(w[3]), bytes(w[4]), bytes(w[5]))), Shows.NOTHING);
            case "cancel" -> {
                if (w[2].equals("put")) {
                    print(cancel(w[1], client().putAsync(text(w[3]), bytes(w[4]), bytes(w[5]))),
                            Shows.NOTHING);
                } else {
                    print(cancel(w[1], client().getAsync(text(w[3]), bytes(w[4]))), Shows.VALUE);
                }
            }
            case "collections" -> client().collections().forEach((name, settings) -> out.println(
                    "collection " + hex(name.getBytes(UTF_8)) + " "
                            + settings.separator().orElse(-1) + " " + settings.replicas()
                            + (settings.hasExpiry() ? " 1 " : " 0 ") + settings.retention().getSeconds()
                            + " " + settings.keepDeletes().getSeconds() + " " + settings.lockedFor().getSeconds()));
            case "counters" -> client().counters().forEach((name, value) -> out.println(
                    "counter " + name + " " + Long.toUnsignedString(value)));
            default -> throw new IllegalStateException("unknown command '" + w[0] + "'");
        }
    }

    private void copyObject(String collection, String source, String target) {
        try (var reader = client().openObject(collection, source);
                var writer = client().createObject(collection, target, kho.ObjectOptions.DEFAULT)) {
            reader.transferTo(writer);
            writer.commit();
        } catch (java.io.IOException e) {
            throw (KhoException) e.getCause();
        }
    }

    private Client client() {
        Client client = actor.isEmpty() ? opened : opened.withActor(actor);
        return deadlineMs == 0 ? client : client.withDeadline(Duration.ofMillis(deadlineMs));
    }

    private void open(String[] words) {
        Map<String, String> options = new LinkedHashMap<>();
        for (int i = 2; i < words.length; i++) {
            String[] option = words[i].split("=", 2);
            options.put(option[0], option[1]);
        }
        if (opened != null) {
            opened.close();
        }
        opened = Client.open(words[1].equals("-") ? "" : words[1], options);
    }

    private void create(String[] w) {
        CollectionSettings settings = CollectionSettings.DEFAULT
                .withReplicas(Integer.parseInt(w[3]))
                .withExpiry(w[4].equals("1"))
                .withRetention(Duration.ofSeconds(Long.parseLong(w[5])))
                .withKeepDeletes(Duration.ofSeconds(Long.parseLong(w[6])))
                .withLockedFor(Duration.ofSeconds(Long.parseLong(w[7])));
        int separator = Integer.parseInt(w[2]);
        client().createCollection(
                text(w[1]), separator == -1 ? settings : settings.withSeparator(separator));
    }

    private static byte[] cursor(String[] w) {
        if (w.length == 3) {
            return bytes(w[2]);
        }
        int part = Integer.parseInt(w[3]);
        int parts = Integer.parseInt(w[4]);
        return w[2].equals("now") ? Feed.cursorFromNow(part, parts) : Feed.cursorFromStart(part, parts);
    }

    private void feed(String collection, byte[] cursor) {
        try (Feed feed = client().feed(collection, cursor)) {
            for (Feed.Page page : feed) {
                for (Result result : page.records()) {
                    print(result, result.isDeleted() ? Shows.LENGTH : Shows.VALUE);
                }
                if (page.isCaughtUp()) {
                    out.println("cursor " + hex(page.cursor()));
                    return;
                }
            }
        }
    }

    private Listing group(String[] w) {
        Listing group = client().listGroup(text(w[1]), bytes(w[4]))
                .withStart(bytes(w[6])).withEnd(bytes(w[7])).after(bytes(w[8]));
        group = w[9].equals("0") ? group : group.withLimit(Long.parseLong(w[9]));
        return w[5].equals("hash") ? group.unordered() : w[5].equals("descending") ? group.reversed() : group;
    }

    private void list(Listing all, int pageSize, boolean withValues) {
        Listing listing = all.withPageSize(pageSize);
        for (Page page : withValues ? listing.withValues() : listing) {
            page.records().forEach(result -> print(result, withValues ? Shows.VALUE : Shows.LENGTH));
        }
    }

    private static <T> T cancel(String ms, Call<T> call) {
        CompletableFuture.delayedExecutor(Long.parseLong(ms), MILLISECONDS)
                .execute(() -> call.cancel(true));
        return join(call.outcome());
    }

    private static <T> T join(CompletableFuture<T> future) {
        try {
            return future.join();
        } catch (CompletionException e) {
            throw e.getCause() instanceof KhoException cause ? cause : e;
        }
    }

    private void print(Call<List<Result>> batch, Shows shows) {
        List<Result> results;
        try {
            results = join(batch);
        } catch (BatchException e) {
            results = e.results();
        }
        results.forEach(result -> print(result, shows));
    }

    private void print(Optional<Result> result, Shows shows) {
        print(result.orElseThrow(Absent::new), shows);
    }

    private void print(Result result, Shows shows) {
        if (!result.isOk()) {
            printFailure(result.key(), result.error().orElseThrow());
            return;
        }
        out.println("record OK " + (result.isDeleted() ? "deleted " : "- ") + hex(result.key())
                + " " + (shows == Shows.VALUE ? hex(result.value()) : "-")
                + " " + (shows == Shows.NOTHING ? 0 : result.length())
                + " " + result.version() + " - " + result.expires().map(Instant::getEpochSecond).orElse(0L));
    }

    private void print(Receipt receipt) {
        out.println("receipt " + (receipt.isComplete() ? "complete " : "open ") + hex(receipt.bytes()));
    }

    private void printFailure(byte[] key, KhoException error) {
        Object version = error instanceof ChangedException changed ? changed.version() : "-";
        out.println("record " + error.name() + (error instanceof InDoubtException doubt
                ? " in_doubt " + hex(key) + " - 0 - " + hex(doubt.write().token())
                : " - " + hex(key) + " - 0 " + version + " -") + " 0");
    }

    private static List<byte[]> rest(String[] words) {
        return List.of(words).subList(2, words.length).stream().map(Driver::bytes).toList();
    }

    private static List<Item> items(String[] words) {
        List<Item> items = new ArrayList<>();
        for (int i = 2; i < words.length; i += 2) {
            items.add(Item.of(bytes(words[i]), bytes(words[i + 1])));
        }
        return items;
    }

    private static List<Item> itemsIf(String[] words) {
        List<Item> items = new ArrayList<>();
        for (int i = 2; i < words.length; i += 4) {
            items.add(item(words, i));
        }
        return items;
    }

    private static Item item(String[] words, int first) {
        Item item = Item.of(bytes(words[first]), bytes(words[first + 1]));
        String condition = words[first + 2];
        if (condition.equals("absent")) {
            item = item.ifAbsent();
        } else if (!condition.equals("-")) {
            item = item.ifVersion(Version.parse(condition));
        }
        long expires = Long.parseLong(words[first + 3]);
        return expires == 0 ? item : item.expiringAt(Instant.ofEpochSecond(expires));
    }

    private static byte[] bytes(String word) {
        return word.equals("-") ? new byte[0] : HexFormat.of().parseHex(word);
    }

    private static String text(String word) {
        return new String(bytes(word), UTF_8);
    }

    private static String hex(byte[] bytes) {
        return bytes.length == 0 ? "-" : HexFormat.of().formatHex(bytes);
    }
}
