/* history_back.c: reads back every key that appears in the given histories, lists the collection,
 * and records these operations as one more history. The client knows the keys only from the files.
 *
 *    history_back --cluster HOST:PORT,… --collection NAME --out FILE --number N [--value-max BYTES]
 *                 HISTORY…
 *
 * No other client may write meanwhile. A get that fails is retried up to TRIES times. A listing is
 * not a snapshot, but without concurrent writes it must return exactly the records that get
 * returns, each once. A key that is not listed is therefore recorded as a read that found nothing.
 *
 * The program prints one JSON object. The exit code is 0 if every key was read and none was listed
 * twice. */
#include <kho/blocking.h>

#include "tests/system/history/history_call.h"

enum { TRIES = 30, RETRY_MS = 250, PAGE = 500, DEADLINE_MS = 10000 };

struct known_key {
    uint8_t key[HISTORY_KEY_MAX];
    uint8_t len;
    bool was_read;
    uint32_t listed; /* how many times the listing returned the key */
};

struct keys {
    struct known_key *keys;
    size_t count, capacity;
    uint32_t *table; /* hash table: index in `keys` plus 1, or 0 if free */
    size_t table_capacity;
};

static uint64_t key_hash(const uint8_t *key, size_t len)
{
    return history_value_hash(key, len);
}

static void table_put(struct keys *keys, size_t at)
{
    size_t i = key_hash(keys->keys[at].key, keys->keys[at].len) & (keys->table_capacity - 1);
    while (keys->table[i] != 0)
        i = (i + 1) & (keys->table_capacity - 1);
    keys->table[i] = (uint32_t)at + 1;
}

static struct known_key *keys_find(struct keys *keys, const uint8_t *key, size_t len)
{
    if (keys->table_capacity == 0)
        return NULL;
    size_t i = key_hash(key, len) & (keys->table_capacity - 1);
    for (; keys->table[i] != 0; i = (i + 1) & (keys->table_capacity - 1)) {
        struct known_key *known = &keys->keys[keys->table[i] - 1];
        if (known->len == len && memcmp(known->key, key, len) == 0)
            return known;
    }
    return NULL;
}

static void keys_add(struct keys *keys, const uint8_t *key, size_t len)
{
    if (len == 0 || keys_find(keys, key, len) != NULL)
        return;
    if (keys->count == keys->capacity) {
        keys->capacity = keys->capacity * 2 + 1024;
        keys->keys = realloc(keys->keys, keys->capacity * sizeof *keys->keys);
        free(keys->table);
        keys->table_capacity = 2048;
        while (keys->table_capacity < keys->capacity * 2)
            keys->table_capacity *= 2;
        keys->table = calloc(keys->table_capacity, sizeof *keys->table);
        KHO_ASSERT(keys->keys != NULL && keys->table != NULL);
        for (size_t i = 0; i < keys->count; i++)
            table_put(keys, i);
    }
    keys->keys[keys->count] = (struct known_key){.len = (uint8_t)len};
    memcpy(keys->keys[keys->count].key, key, len);
    table_put(keys, keys->count++);
}

/* Tries once to read each key that has not been read yet. Returns the number of keys that remain
 * unread. */
static size_t read_pass(struct caller *caller, struct keys *keys)
{
    size_t unread = 0;
    for (size_t at = 0; at < keys->count;) {
        struct call call = {.verb = HISTORY_GET};
        struct known_key *requested[CALL_ITEMS_MAX];
        for (; at < keys->count && call.count < CALL_ITEMS_MAX; at++) {
            struct known_key *known = &keys->keys[at];
            if (known->was_read)
                continue;
            struct call_item *item = &call.items[call.count];
            memcpy(item->key, known->key, known->len);
            item->key_len = known->len;
            item->status = KHO_EUNAVAILABLE; /* stays if the whole call is refused */
            requested[call.count++] = known;
        }
        if (call.count == 0)
            break;
        call_run(caller, &call);
        for (size_t i = 0; i < call.count; i++) {
            int status = call.items[i].status;
            requested[i]->was_read = status == 0 || status == KHO_ENOTFOUND;
            unread += !requested[i]->was_read;
        }
    }
    return unread;
}

/* Lists the whole collection. Returns 0, or the error of the page that could not be read. */
static int list_all(struct caller *caller, struct keys *keys, uint64_t *ret_listed)
{
    struct kho_cursor cursor = {{0}};
    uint64_t begun = call_clock_ns();
    int tries = 0;
    for (int done = 0; !done;) {
        struct kho_completion results;
        const struct kho_request listing = {.operation = KHO_OP_LIST,
                                            .collection = caller->collection,
                                            .cursor = cursor,
                                            .count = PAGE,
                                            .flags = KHO_REQUEST_WITH_VALUES,
                                            .deadline_ms = DEADLINE_MS};
        int error = kho_blocking_call(caller->client, &listing, &results);
        if (error < 0) {
            kho_completions_release(&results, 1);
            if (++tries > TRIES)
                return error;
            call_sleep_ms(RETRY_MS);
            continue;
        }
        for (size_t i = 0; i < results.count; i++) {
            const struct kho_result *r = &results.records[i];
            if (r->status != 0 || r->key_len > HISTORY_KEY_MAX) {
                error = r->status != 0 ? KHO_EDAMAGED : KHO_EKEYSIZE;
                kho_completions_release(&results, 1);
                return error;
            }
            keys_add(keys, r->key, r->key_len); /* the key is new if its append never returned it */
            keys_find(keys, r->key, r->key_len)->listed++;
            call_record_listed(caller, begun, r->key, r->key_len, r);
            (*ret_listed)++;
        }
        cursor = results.next;
        done = results.done;
        kho_completions_release(&results, 1);
    }
    for (size_t i = 0; i < keys->count; i++)
        if (keys->keys[i].listed == 0)
            call_record_listed(caller, begun, keys->keys[i].key, keys->keys[i].len, NULL);
    return 0;
}

static int run(struct caller *caller, struct keys *keys)
{
    uint64_t listed = 0, listed_twice = 0;
    size_t unread = keys->count;
    for (int tries = 0; unread > 0 && tries < TRIES; tries++) {
        if (tries > 0)
            call_sleep_ms(RETRY_MS);
        unread = read_pass(caller, keys);
    }
    int error = unread == 0 ? list_all(caller, keys, &listed) : 0;
    if (error != 0)
        fprintf(stderr, "history_back: cannot list the collection: %s\n", kho_strerror(error));
    for (size_t i = 0; i < keys->count; i++)
        listed_twice += keys->keys[i].listed > 1;
    printf("{\"keys\": %zu, \"unread\": %zu, \"listed\": %llu, \"twice\": %llu, ", keys->count,
           unread, (unsigned long long)listed, (unsigned long long)listed_twice);
    tally_print(&caller->tally);
    printf("}\n");
    return unread == 0 && error == 0 && listed_twice == 0 && caller->tally.wrong == 0 &&
                   caller->tally.unexpected == 0
               ? 0
               : 1;
}

int main(int argc, char **argv)
{
    struct keys keys = {0};
    _Atomic uint64_t next_op = 1, next_value = 1;
    struct caller caller = {.next_op = &next_op,
                            .next_value = &next_value,
                            .deadline_ms = DEADLINE_MS,
                            .value_max = 20000};
    const char *cluster = NULL, *out = NULL;
    int i = 1;
    for (; i + 1 < argc && strncmp(argv[i], "--", 2) == 0; i += 2) {
        if (strcmp(argv[i], "--cluster") == 0)
            cluster = argv[i + 1];
        else if (strcmp(argv[i], "--collection") == 0)
            caller.collection = argv[i + 1];
        else if (strcmp(argv[i], "--out") == 0)
            out = argv[i + 1];
        else if (strcmp(argv[i], "--number") == 0)
            caller.number = (uint32_t)strtoul(argv[i + 1], NULL, 10) << 16;
        else if (strcmp(argv[i], "--value-max") == 0)
            caller.value_max = strtoul(argv[i + 1], NULL, 10);
    }
    if (cluster == NULL || caller.collection == NULL || out == NULL || i == argc) {
        fprintf(stderr,
                "usage: %s --cluster HOST:PORT,… --collection NAME --out FILE --number N "
                "[--value-max BYTES] HISTORY…\n",
                argv[0]);
        return 2;
    }
    for (; i < argc; i++) {
        size_t count;
        struct history_line *lines = history_file_read(argv[i], &count);
        if (lines == NULL)
            return 2;
        for (size_t at = 0; at < count; at++)
            keys_add(&keys, lines[at].key, kho_min(lines[at].key_len, HISTORY_KEY_MAX));
        free(lines);
    }
    caller.file = history_file_create(out);
    struct kho_options *options = kho_options_create();
    kho_options_set(options, "cluster", cluster);
    kho_options_set(options, "certs", getenv("KHO_CERTS"));
    int code = 1,
        error = caller.file < 0 ? caller.file : kho_blocking_open(options, &caller.client);
    kho_options_destroy(options);
    if (error != 0) {
        fprintf(stderr, "%s: %s\n", argv[0], kho_strerror(error));
    } else {
        code = run(&caller, &keys);
        kho_blocking_close(caller.client);
    }
    free(keys.keys);
    free(keys.table);
    return code;
}
