import java.util.HashMap;
import java.util.Map;

/** The options of one run, by name. */
record Options(Map<String, String> all) {
    /** Parses a line of the form "--NAME VALUE --NAME VALUE". */
    static Options parse(String line) {
        Map<String, String> all = new HashMap<>();
        String[] words = line.split(" ");
        for (int i = 0; i < words.length; i += 2) {
            all.put(words[i].substring("--".length()), words[i + 1]);
        }
        return new Options(all);
    }

    String text(String name) {
        return all.get(name);
    }

    int number(String name, int fallback) {
        return all.containsKey(name) ? Integer.parseInt(text(name)) : fallback;
    }

    boolean is(String name) {
        return "yes".equals(text(name));
    }

    /** Returns the number of requests in flight. */
    int inflight() {
        return number("inflight", 1);
    }

    /** Returns the number of records per request. */
    int batch() {
        return number("batch", 1);
    }
}
