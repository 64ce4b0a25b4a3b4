// Stores a record and reads it back, first with blocking calls and then with futures.

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import kho.Client;
import kho.InDoubtException;
import kho.Result;

class Example {
    public static void main(String[] args) {
        try (Client client = Client.open(args.length > 0 ? args[0] : "127.0.0.1:7701")) {
            if (!client.collections().containsKey("notes")) {
                client.createCollection("notes");
            }

            byte[] key = "greeting".getBytes(UTF_8);
            try {
                client.put("notes", key, "xin chào".getBytes(UTF_8));
            } catch (InDoubtException e) {
                // The write may or may not be stored. Resolving it returns only if it is.
                client.withDeadline(Duration.ofMinutes(1)).resolve(e.write());
            }
            Result note = client.get("notes", key).orElseThrow();
            System.out.println(new String(note.value(), UTF_8));

            client.appendAsync("notes", "tạm biệt".getBytes(UTF_8))
                    .thenCompose(appended -> client.getAsync("notes", appended.key()))
                    .thenApply(found -> new String(found.orElseThrow().value(), UTF_8))
                    .thenAccept(System.out::println)
                    .join();
        }
    }
}
