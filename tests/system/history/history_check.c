/* history_check.c: kho-history-check, which runs the simulator's linearizability checker
 * (tests/sim/check/) on the histories of real clients.
 *
 *    kho-history-check [--json] [--read-back] HISTORY…
 *
 * Each key is a separate register. For each key, the program checks that:
 *
 * - some order of the operations respects their start and end times and explains every read;
 * - no version is older than one that was acknowledged or read before;
 * - each version identifies one value;
 * - every value that was read comes from a write of the same key;
 * - every read that failed with KHO_EDAMAGED overlaps a write of the key whose outcome was unknown;
 * - with --read-back: if the key has an acknowledged write, a get succeeded after all writes of the
 *   key had completed or been left in doubt.
 *
 * An append whose end was never recorded has no key. If a listing returned its value, the key is
 * taken from there.
 *
 * The program prints how much it checked. The exit code is 0 if all keys were checked without a
 * violation, 1 for violations (the first few are printed to stderr), 2 for a usage error or an
 * invalid file, and 3 if the search exceeded its limit for some keys, which then remain
 * unchecked. */
#include "tests/system/history/history_file.h"

#include <internal/base/hash.h>
#include <kho/error.h>

#include "tests/sim/check/history.h"

enum { REPORTS_MAX = 10 };

struct op {
    struct history_line begin, end; /* end.outcome is HISTORY_BEGUN if no end was recorded */
    uint32_t key;                   /* index in `keys`, or UINT32_MAX if unknown */
};

struct file {
    const char *path;
    struct op *ops;
    size_t count;
};

struct key {
    uint8_t bytes[HISTORY_KEY_MAX];
    uint8_t len;
    size_t first, count; /* the key's range in `sorted` */
};

struct totals {
    uint64_t ops, writes, acknowledged, refused, in_doubt, reads, absent, failed_reads;
    uint64_t damaged; /* reads that failed with KHO_EDAMAGED */
    uint64_t largest; /* the highest number of operations on one key */
    uint64_t keys_checked;
    uint64_t gave_up; /* keys for which the search exceeded its limit */
    uint64_t violations;
    uint64_t read_back; /* keys with an acknowledged write that were read after their last write */
};

struct checker {
    struct file *files;
    size_t file_count;
    struct key *keys;
    size_t key_count, key_capacity;
    uint32_t *table; /* hash table: index in `keys` plus 1, or 0 if free */
    size_t table_capacity;
    struct op **sorted; /* operations, grouped by key */
    struct totals totals;
};

static bool is_write(const struct op *op)
{
    return op->begin.verb <= HISTORY_APPEND;
}

/* --- Keys ------------------------------------------------------------------------------------- */

static size_t table_slot(const struct checker *checker, const uint8_t *bytes, size_t len)
{
    size_t at = XXH3_64bits(bytes, len) & (checker->table_capacity - 1);
    while (checker->table[at] != 0) {
        const struct key *key = &checker->keys[checker->table[at] - 1];
        if (key->len == len && memcmp(key->bytes, bytes, len) == 0)
            break;
        at = (at + 1) & (checker->table_capacity - 1);
    }
    return at;
}

static uint32_t key_number(struct checker *checker, const uint8_t *bytes, size_t len)
{
    if (checker->key_count == checker->key_capacity) {
        checker->key_capacity = checker->key_capacity * 2 + 1024;
        checker->keys = realloc(checker->keys, checker->key_capacity * sizeof *checker->keys);
        free(checker->table);
        for (checker->table_capacity = 2048; checker->table_capacity < 2 * checker->key_capacity;)
            checker->table_capacity *= 2;
        checker->table = calloc(checker->table_capacity, sizeof *checker->table);
        KHO_ASSERT(checker->keys != NULL && checker->table != NULL);
        for (size_t i = 0; i < checker->key_count; i++)
            checker->table[table_slot(checker, checker->keys[i].bytes, checker->keys[i].len)] =
                (uint32_t)i + 1;
    }
    size_t at = table_slot(checker, bytes, len);
    if (checker->table[at] == 0) {
        checker->keys[checker->key_count] = (struct key){.len = (uint8_t)len};
        memcpy(checker->keys[checker->key_count].bytes, bytes, len);
        checker->table[at] = (uint32_t)++checker->key_count;
    }
    return checker->table[at] - 1;
}

static void key_text(const struct key *key, char *text)
{
    bool plain = true;
    for (size_t i = 0; i < key->len; i++)
        plain &= key->bytes[i] > ' ' && key->bytes[i] < 127;
    for (size_t i = 0; i < key->len; i++)
        text += sprintf(text, plain ? "%c" : "%02x", key->bytes[i]);
    *text = '\0';
}

static void violation(struct checker *checker, const struct key *key, const char *what)
{
    char text[HISTORY_KEY_MAX * 2 + 1] = "?";
    if (key != NULL)
        key_text(key, text);
    if (checker->totals.violations++ < REPORTS_MAX)
        fprintf(stderr, "VIOLATION: key %s: %s\n", text, what);
}

/* --- Files ------------------------------------------------------------------------------------ */

/* Reads a history file and pairs the start and end lines of each operation. Returns false if the
 * file is not a valid history. */
static bool file_open(struct file *file, const char *path)
{
    size_t count;
    struct history_line *lines = history_file_read(path, &count);
    if (lines == NULL)
        return false;
    uint64_t ops_max = 0;
    bool valid = true;
    for (size_t i = 0; i < count; i++)
        ops_max = kho_max(ops_max, lines[i].op);
    valid = ops_max <= count;
    file->path = path;
    file->count = valid ? ops_max + 1 : 0;
    file->ops = calloc(file->count + 1, sizeof *file->ops);
    KHO_ASSERT(file->ops != NULL);
    for (size_t i = 0; i < count && valid; i++) {
        const struct history_line *line = &lines[i];
        struct op *op = &file->ops[line->op];
        bool begins = line->outcome == HISTORY_BEGUN, retry = op->end.outcome == HISTORY_UNRESOLVED;
        valid =
            line->verb >= HISTORY_PUT && line->verb <= HISTORY_LIST &&
            line->outcome <= HISTORY_WRONG && line->key_len <= HISTORY_KEY_MAX &&
            (begins ? op->begin.verb == 0
                    : op->begin.verb == line->verb && (op->end.outcome == HISTORY_BEGUN || retry));
        if (begins)
            op->begin = *line;
        else
            op->end = *line;
    }
    if (!valid)
        fprintf(stderr, "%s: invalid history: a line is malformed or out of order\n", path);
    free(lines);
    return valid;
}

/* Assigns each operation its key. find_append_keys() later handles the appends that have none. */
static void find_keys(struct checker *checker)
{
    for (size_t f = 0; f < checker->file_count; f++)
        for (size_t i = 0; i < checker->files[f].count; i++) {
            struct op *op = &checker->files[f].ops[i];
            const struct history_line *line = op->end.key_len > 0 ? &op->end : &op->begin;
            op->key = UINT32_MAX;
            if (op->begin.verb != 0 && line->key_len > 0)
                op->key = key_number(checker, line->key, line->key_len);
        }
}

static int op_by_value(const void *a, const void *b)
{
    const struct op *x = *(struct op *const *)a, *y = *(struct op *const *)b;
    return x->begin.value < y->begin.value ? -1 : x->begin.value > y->begin.value;
}

/* Finds the keys of appends whose end was not recorded, by looking for their values in listings. */
static void find_append_keys(struct op **ops, size_t count)
{
    struct op **keyless = malloc((count + 1) * sizeof(struct op *));
    size_t keyless_count = 0;
    KHO_ASSERT(keyless != NULL);
    for (size_t i = 0; i < count; i++)
        if (ops[i]->key == UINT32_MAX && ops[i]->begin.verb == HISTORY_APPEND)
            keyless[keyless_count++] = ops[i];
    qsort(keyless, keyless_count, sizeof(struct op *), op_by_value);
    for (size_t i = 0; i < count && keyless_count > 0; i++) {
        if (ops[i]->begin.verb != HISTORY_LIST || ops[i]->end.value == 0)
            continue;
        struct op wanted = {.begin = {.value = ops[i]->end.value}}, *key = &wanted;
        struct op **found = bsearch(&key, keyless, keyless_count, sizeof(struct op *), op_by_value);
        if (found != NULL && (*found)->key == UINT32_MAX)
            (*found)->key = ops[i]->key;
    }
    free(keyless);
}

/* Fills j->sorted with all operations that have a key, grouped by key. */
static void sort_ops(struct checker *checker)
{
    size_t count = 0;
    for (size_t f = 0; f < checker->file_count; f++)
        count += checker->files[f].count;
    struct op **ops = malloc((count + 1) * sizeof(struct op *));
    checker->sorted = malloc((count + 1) * sizeof(struct op *));
    KHO_ASSERT(ops != NULL && checker->sorted != NULL);
    count = 0;
    for (size_t f = 0; f < checker->file_count; f++)
        for (size_t i = 0; i < checker->files[f].count; i++)
            if (checker->files[f].ops[i].begin.verb != 0)
                ops[count++] = &checker->files[f].ops[i];
    checker->totals.ops = count;
    find_append_keys(ops, count);
    for (size_t i = 0; i < count; i++)
        if (ops[i]->key != UINT32_MAX)
            checker->keys[ops[i]->key].count++;
    for (size_t k = 1; k < checker->key_count; k++)
        checker->keys[k].first = checker->keys[k - 1].first + checker->keys[k - 1].count;
    for (size_t k = 0; k < checker->key_count; k++)
        checker->keys[k].count = 0;
    for (size_t i = 0; i < count; i++) {
        if (ops[i]->key == UINT32_MAX)
            continue;
        struct key *key = &checker->keys[ops[i]->key];
        checker->sorted[key->first + key->count++] = ops[i];
    }
    /* An acknowledged append must have a key. */
    for (size_t i = 0; i < count; i++)
        if (ops[i]->key == UINT32_MAX && ops[i]->end.outcome == HISTORY_DONE)
            violation(checker, NULL, "an operation that was acknowledged has no key");
    free(ops);
}

/* --- One key ---------------------------------------------------------------------------------- */

static void count_op(struct totals *t, const struct op *op)
{
    bool done = op->end.outcome == HISTORY_DONE, refused = op->end.outcome == HISTORY_REFUSED;
    if (is_write(op)) {
        t->writes++;
        t->acknowledged += done;
        t->refused += refused;
        t->in_doubt += !done && !refused;
    } else {
        t->reads += done;
        t->absent += done && op->end.status != 0;
        t->failed_reads += !done;
    }
}

/* Finds the write of this key whose value the read returned, and stores its value id, or 0 if the
 * read found no record. Returns false if there is no such write. */
static bool find_written_value(const struct op *read, struct op *const *ops, size_t count,
                               uint64_t *ret_value)
{
    *ret_value = 0;
    if (read->end.status != 0)
        return true;
    for (size_t i = 0; i < count; i++) {
        const struct history_line *write = &ops[i]->begin;
        if (is_write(ops[i]) && write->value != 0 && write->hash == read->end.hash &&
            (read->begin.verb == HISTORY_STAT || write->value == read->end.value)) {
            *ret_value = write->value;
            return true;
        }
    }
    return false;
}

/* Converts the key's operations for the simulator's checker. Returns false if a read returned a
 * value that no write of the key wrote. */
static bool convert_history(struct checker *checker, const struct key *key, struct history *history)
{
    struct op *const *ops = &checker->sorted[key->first];
    for (size_t i = 0; i < key->count; i++) {
        const struct op *op = ops[i];
        uint64_t value = op->begin.value;
        enum history_result end = op->end.outcome == HISTORY_DONE      ? HISTORY_OK
                                  : op->end.outcome == HISTORY_REFUSED ? HISTORY_NO_EFFECT
                                  : is_write(op)                       ? HISTORY_IN_DOUBT
                                                                       : HISTORY_NO_EFFECT;
        count_op(&checker->totals, op);
        if (op->end.outcome == HISTORY_WRONG) {
            violation(checker, key, "a read returned bytes that no client wrote");
            return false;
        }
        if (!is_write(op) && end == HISTORY_OK &&
            !find_written_value(op, ops, key->count, &value)) {
            violation(checker, key, "a value was read that no write of this key wrote");
            return false;
        }
        history->ops[history->count++] =
            (struct history_op){.client = op->begin.client,
                                .kind = is_write(op) ? HISTORY_WRITE : HISTORY_READ,
                                .result = (uint8_t)end,
                                .value = value,
                                .begun_ns = op->begin.at_ns,
                                .ended_ns = end == HISTORY_IN_DOUBT ? UINT64_MAX : op->end.at_ns,
                                .version = {op->end.counter, op->end.writer}};
    }
    return true;
}

/* Checks that a key with an acknowledged write was read after its last write. Otherwise a loss
 * would go unnoticed. */
static void check_read_back(struct checker *checker, const struct key *key)
{
    struct op *const *ops = &checker->sorted[key->first];
    uint64_t last = 0;
    bool acknowledged = false, was_read_back = false;
    for (size_t i = 0; i < key->count; i++) {
        if (!is_write(ops[i]))
            continue;
        acknowledged |= ops[i]->end.outcome == HISTORY_DONE;
        last = kho_max(last, kho_max(ops[i]->begin.at_ns, ops[i]->end.at_ns));
    }
    for (size_t i = 0; i < key->count; i++)
        was_read_back |= ops[i]->begin.verb == HISTORY_GET && ops[i]->end.outcome == HISTORY_DONE &&
                         ops[i]->begin.at_ns > last;
    checker->totals.read_back += acknowledged && was_read_back;
    if (acknowledged && !was_read_back)
        violation(checker, key,
                  "the key has an acknowledged write, but was not read back after its last write");
}

/* Checks the reads that failed with KHO_EDAMAGED. With corruption on only one disk, a value can be
 * unreadable only if it reached no other replica. Its write therefore cannot have completed before
 * the read started. */
static void check_damaged(struct checker *checker, const struct key *key)
{
    struct op *const *ops = &checker->sorted[key->first];
    for (size_t i = 0; i < key->count; i++) {
        const struct op *read = ops[i];
        bool write_overlaps = false;
        if (is_write(read) || read->end.status != KHO_EDAMAGED)
            continue;
        for (size_t k = 0; k < key->count; k++) {
            const struct history_line *end = &ops[k]->end;
            bool ended = end->outcome == HISTORY_DONE || end->outcome == HISTORY_REFUSED;
            write_overlaps |= is_write(ops[k]) && ops[k]->begin.at_ns < read->end.at_ns &&
                              !(ended && end->at_ns < read->begin.at_ns);
        }
        checker->totals.damaged++;
        if (!write_overlaps)
            violation(checker, key,
                      "a read failed with KHO_EDAMAGED, although no write of the key overlapped it "
                      "or was in doubt");
    }
}

static void check_key(struct checker *checker, const struct key *key, bool read_back)
{
    struct sim sim;
    sim_init(&sim, 0, false);
    struct history history = {.sim = &sim, .keys = 1};
    history.ops = malloc((key->count + 1) * sizeof *history.ops);
    KHO_ASSERT(history.ops != NULL);
    checker->totals.largest = kho_max(checker->totals.largest, key->count);
    bool known = convert_history(checker, key, &history);
    check_damaged(checker, key);
    if (known)
        check_history(&history);
    if (sim.failed)
        violation(checker, key, sim.failure);
    else if (read_back && known)
        check_read_back(checker, key);
    if (history.gave_up > 0) {
        char text[HISTORY_KEY_MAX * 2 + 1];
        key_text(key, text);
        fprintf(stderr, "key %s is unchecked: the search exceeded its limit (%zu operations)\n",
                text, key->count);
    }
    checker->totals.gave_up += history.gave_up > 0;
    checker->totals.keys_checked += history.gave_up == 0;
    history_fini(&history);
    sim_fini(&sim);
}

static void print_totals(const struct checker *checker, bool json)
{
    const struct totals *t = &checker->totals;
    const struct {
        const char *name;
        uint64_t count;
    } rows[] = {
        {"histories", checker->file_count},
        {"operations", t->ops},
        {"keys", checker->key_count},
        {"keys_judged", t->keys_checked},
        {"largest", t->largest},
        {"writes", t->writes},
        {"refused", t->refused},
        {"in_doubt", t->in_doubt},
        {"acknowledged", t->acknowledged},
        {"reads", t->reads},
        {"absent", t->absent},
        {"failed_reads", t->failed_reads},
        {"damaged", t->damaged},
        {"read_back", t->read_back},
        {"gave_up", t->gave_up},
        {"violations", t->violations},
    };
    for (size_t i = 0; i < KHO_COUNT_OF(rows); i++)
        printf(json ? "%s\"%s\": %llu" : "%s%s %llu", i == 0 ? (json ? "{" : "") : ", ",
               rows[i].name, (unsigned long long)rows[i].count);
    printf(json ? "}\n" : "\n");
}

int main(int argc, char **argv)
{
    struct checker checker = {0};
    bool json = false, read_back = false, valid = true;
    int i = 1;
    for (; i < argc && strncmp(argv[i], "--", 2) == 0; i++) {
        if (strcmp(argv[i], "--json") == 0)
            json = true;
        else if (strcmp(argv[i], "--read-back") == 0)
            read_back = true;
        else
            break;
    }
    if (i >= argc || argv[i][0] == '-') {
        fprintf(stderr, "usage: kho-history-check [--json] [--read-back] HISTORY…\n");
        return 2;
    }
    checker.files = calloc((size_t)(argc - i), sizeof *checker.files);
    KHO_ASSERT(checker.files != NULL);
    for (; i < argc && valid; i++)
        valid = file_open(&checker.files[checker.file_count++], argv[i]);
    if (valid) {
        find_keys(&checker);
        sort_ops(&checker);
        for (size_t k = 0; k < checker.key_count; k++)
            check_key(&checker, &checker.keys[k], read_back);
        print_totals(&checker, json);
    }
    for (size_t f = 0; f < checker.file_count; f++)
        free(checker.files[f].ops);
    free(checker.files);
    free(checker.keys);
    free(checker.table);
    free(checker.sorted);
    if (!valid)
        return 2;
    return checker.totals.violations > 0 ? 1 : checker.totals.gave_up > 0 ? 3 : 0;
}
