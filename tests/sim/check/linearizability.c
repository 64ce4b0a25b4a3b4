/* linearizability.c: checks that the history of a key is linearizable and its versions consistent.
 *
 * The search builds an order by placing one operation after another. An operation may come next if
 * it began before every unplaced successful operation ended. A read that may come next and matches
 * the register is placed at once: it changes nothing, so postponing it cannot help. Therefore only
 * writes cause branching. Each visited state (the placed operations and the register's value) is
 * remembered, so that a dead end is explored only once.
 *
 * A conditional write may come next only if the register meets its condition. Writes in doubt may
 * stay unplaced. If no read or condition can depend on such a write, the write is excluded from the
 * start, because any valid order remains valid without it.
 *
 * With conditions, a wrongly placed write may be noticed only much later. The search then also
 * requires that known versions rise, as kho.h promises, which keeps its dead ends short.
 *
 * Writes in doubt never end, so hundreds of them may be candidates at once, and a dead end would be
 * explored again for every subset of them. A first search therefore treats states as equal if they
 * differ only in the writes in doubt that they have placed. Any order that it finds is valid. It
 * may miss one, so only a second, complete search can report a violation. */
#include "tests/sim/check/history.h"

enum { OPS_MAX = 16384, WORDS = OPS_MAX / 64, TRIES_MAX = 2000000, HALVINGS_MAX = 4 };

struct search {
    struct history_op *ops;
    size_t count;
    uint64_t placed[WORDS]; /* a bit per operation */
    /* The placed operations that distinguish states, and a word for the register's value. */
    uint64_t state[WORDS + 1];
    bool complete; /* `state` includes the writes in doubt */
    size_t unplaced_successes;
    uint64_t *seen; /* hash set of visited states; 0 marks a free entry */
    size_t seen_count, seen_capacity;
    uint64_t tries, tries_max;
    size_t *reads; /* stack of the reads placed on the current path */
    size_t read_count;
    size_t *order; /* operations sorted by version, the order in which they are tried */
    bool has_conditions;
    size_t *rank; /* position of each operation in `order` */
};

static bool placed(const struct search *s, size_t i)
{
    return s->placed[i / 64] >> (i % 64) & 1;
}
static void set_placed(struct search *s, size_t i, bool now_placed)
{
    s->placed[i / 64] ^= 1ull << (i % 64);
    if (s->complete || s->ops[i].result == HISTORY_OK)
        s->state[i / 64] ^= 1ull << (i % 64);
    if (s->ops[i].result == HISTORY_OK)
        s->unplaced_successes += now_placed ? (size_t)-1 : 1;
}

/* Returns true if a read or a condition that names the value `wanted` can refer to the value that
 * `write` stored. A NULL write stands for the absence at the start. A version that no client saw
 * with a value can only belong to a write whose version is unknown. */
static bool value_matches(const struct history_op *write, uint64_t wanted)
{
    if (wanted == HISTORY_SOME_VALUE)
        return write != NULL && write->value != 0 && version_is_zero(write->version);
    return wanted == (write != NULL ? write->value : 0);
}

static bool condition_holds(const struct history_op *op, const struct history_op *last)
{
    if (op->condition == KHO_IF_VERSION)
        return op->if_value != 0 && value_matches(last, op->if_value);
    if (op->condition == KHO_IF_NEWER)
        return last == NULL || version_compare(last->if_version, op->if_version) < 0;
    return op->condition == KHO_ALWAYS || value_matches(last, 0);
}

/* Records the current state. Returns true if this is its first visit. */
static bool mark_visited(struct search *s, uint64_t value)
{
    /* The value is appended to the hashed bytes and not passed as the hash's seed. For inputs this
     * short, XXH3 does little more than add the seed to the data, so different states would
     * collide. */
    size_t words = (s->count + 63) / 64;
    s->state[words] = value;
    uint64_t fingerprint = XXH3_64bits(s->state, (words + 1) * sizeof s->state[0]) | 1;
    if ((s->seen_count + 1) * 2 > s->seen_capacity) {
        size_t capacity = s->seen_capacity == 0 ? 1024 : s->seen_capacity * 2;
        uint64_t *seen = calloc(capacity, sizeof *seen);
        KHO_ASSERT(seen != NULL);
        for (size_t i = 0; i < s->seen_capacity; i++) {
            if (s->seen[i] == 0)
                continue;
            size_t at = s->seen[i] & (capacity - 1);
            while (seen[at] != 0)
                at = (at + 1) & (capacity - 1);
            seen[at] = s->seen[i];
        }
        free(s->seen);
        s->seen = seen;
        s->seen_capacity = capacity;
    }
    size_t at = fingerprint & (s->seen_capacity - 1);
    while (s->seen[at] != 0 && s->seen[at] != fingerprint)
        at = (at + 1) & (s->seen_capacity - 1);
    if (s->seen[at] == fingerprint)
        return false;
    s->seen[at] = fingerprint;
    s->seen_count++;
    return true;
}

/* Returns the index of the first unplaced operation. */
static size_t first_unplaced(const struct search *s)
{
    size_t word = 0;
    while (word < WORDS && s->placed[word] == UINT64_MAX)
        word++;
    return word == WORDS ? OPS_MAX : word * 64 + (size_t)__builtin_ctzll(~s->placed[word]);
}

/* Returns the earliest end time of an unplaced successful operation. Only an operation that began
 * by then may come next. `first` is the index of the first unplaced operation. The scan can stop
 * early, because operations are sorted by start time and none ends before it begins. */
static uint64_t earliest_unplaced_end(const struct search *s, size_t first)
{
    uint64_t at = UINT64_MAX;
    for (size_t i = first; i < s->count && s->ops[i].begun_ns <= at; i++)
        if (!placed(s, i) && s->ops[i].result == HISTORY_OK)
            at = kho_min(at, s->ops[i].ended_ns);
    return at;
}

/* Returns true if the history's conditions and versions let `write` follow `last`. */
static bool may_follow(const struct search *s, const struct history_op *write,
                       const struct history_op *last, struct version highest)
{
    return !s->has_conditions ||
           (condition_holds(write, last) &&
            (version_is_zero(write->version) || version_compare(write->version, highest) >= 0));
}

/* Among the unplaced writes that began by `until` and may follow `last`, returns the index of the
 * one that comes first in `order`, ignoring the positions below `rank`. Returns s->count if there
 * is none. */
static size_t next_write(const struct search *s, size_t first, uint64_t until, size_t rank,
                         const struct history_op *last, struct version highest)
{
    size_t next = s->count;
    for (size_t i = first; i < s->count && s->ops[i].begun_ns <= until; i++)
        if (!placed(s, i) && s->ops[i].kind == HISTORY_WRITE && s->rank[i] >= rank &&
            (next == s->count || s->rank[i] < s->rank[next]) &&
            may_follow(s, &s->ops[i], last, highest))
            next = i;
    return next;
}

/* Returns true if, in a history with conditions, `write` can follow `last` in a shortest valid
 * order. It must not pass an unplaced success with a lower version. If it is in doubt, it must
 * enable an operation that may come next. */
static bool worth_trying(const struct search *s, size_t first, uint64_t until,
                         const struct history_op *write, const struct history_op *last)
{
    bool versioned = !version_is_zero(write->version), needed = write->result == HISTORY_OK;
    for (size_t i = first; i < s->count; i++) {
        const struct history_op *op = &s->ops[i];
        if (placed(s, i) || op == write)
            continue;
        if (versioned && op->result == HISTORY_OK && !version_is_zero(op->version) &&
            version_compare(op->version, write->version) < 0)
            return false;
        needed |=
            op->begun_ns <= until &&
            (op->kind == HISTORY_READ ? value_matches(write, op->value)
                                      : condition_holds(op, write) && !condition_holds(op, last));
    }
    return needed;
}

/* Extends an order whose latest write is `last`, which is NULL at the start. `highest` is the
 * highest version of its writes. */
static enum check_result search(struct search *s, const struct history_op *last,
                                struct version highest)
{
    size_t reads_before = s->read_count;
    enum check_result result = CHECK_VIOLATED;
    uint64_t until;
    size_t first;
    for (bool again = true; again;) {
        again = false;
        first = first_unplaced(s);
        until = earliest_unplaced_end(s, first);
        for (size_t i = first; i < s->count && s->ops[i].begun_ns <= until; i++)
            if (!placed(s, i) && s->ops[i].kind == HISTORY_READ &&
                value_matches(last, s->ops[i].value)) {
                set_placed(s, i, true);
                s->reads[s->read_count++] = i;
                again = true;
            }
    }
    if (s->unplaced_successes == 0)
        return CHECK_OK; /* the remaining operations may stay unplaced */
    if (++s->tries > s->tries_max) {
        result = CHECK_GAVE_UP;
    } else if (mark_visited(s, last != NULL ? last->value : 0)) {
        for (size_t i = next_write(s, first, until, 0, last, highest); i < s->count;
             i = next_write(s, first, until, s->rank[i] + 1, last, highest)) {
            const struct history_op *op = &s->ops[i];
            s->tries += s->has_conditions; /* judging a write takes as long as a try */
            if (s->has_conditions && !worth_trying(s, first, until, op, last))
                continue;
            set_placed(s, i, true);
            result = search(s, op, version_max(highest, op->version));
            if (result != CHECK_VIOLATED)
                return result;
            set_placed(s, i, false);
        }
    }
    while (s->read_count > reads_before)
        set_placed(s, s->reads[--s->read_count], false);
    return result;
}

static int compare_start_times(const void *a, const void *b)
{
    const struct history_op *x = a, *y = b;
    if (x->begun_ns != y->begun_ns)
        return x->begun_ns < y->begun_ns ? -1 : 1;
    if (x->ended_ns != y->ended_ns)
        return x->ended_ns < y->ended_ns ? -1 : 1;
    return x->value < y->value ? -1 : x->value > y->value;
}

/* Returns true if a read may have returned the write's value, or a condition may have needed it. */
static bool may_be_observed(const struct history_op *ops, size_t count,
                            const struct history_op *write)
{
    for (size_t i = 0; i < count; i++) {
        const struct history_op *op = &ops[i];
        if (op->kind == HISTORY_READ
                ? op->result == HISTORY_OK && value_matches(write, op->value)
                : op->result != HISTORY_NO_EFFECT && op->condition != KHO_ALWAYS &&
                      condition_holds(op, write))
            return true;
    }
    return false;
}

static bool is_delete(const struct history_op *op)
{
    return op->kind == HISTORY_WRITE && op->value == 0;
}

/* Returns the lowest version of a tombstone that was read and that no delete has, or zero. */
static struct version lowest_unexplained_tombstone(const struct search *s)
{
    struct version lowest = {0};
    for (const struct history_op *read = s->ops; read < s->ops + s->count; read++) {
        if (read->kind != HISTORY_READ || read->value != 0 || version_is_zero(read->version) ||
            (!version_is_zero(lowest) && version_compare(read->version, lowest) >= 0))
            continue;

        bool explained = false;
        for (const struct history_op *op = s->ops; op < s->ops + s->count && !explained; op++)
            explained = is_delete(op) && version_compare(op->version, read->version) == 0;
        if (!explained)
            lowest = read->version;
    }
    return lowest;
}

/* Gives the deletes in doubt the versions of the tombstones that were read. They would otherwise be
 * tried last, and the search would first try every order of the writes that overlap such a read.
 * No value tells which delete wrote which tombstone, but those in doubt differ only in their start,
 * so the earliest one can take the lowest version. */
static void guess_delete_versions(struct search *s)
{
    for (struct history_op *op = s->ops; op < s->ops + s->count; op++) {
        if (!is_delete(op) || op->result == HISTORY_OK || !version_is_zero(op->version))
            continue;
        op->version = lowest_unexplained_tombstone(s);
        if (version_is_zero(op->version))
            return;
    }
}

/* Makes the search try writes in version order. This does not affect the result, but it lets a
 * correct history pass without backtracking. A write in doubt gets the version with which its value
 * was read. */
static void order_by_version(struct search *s)
{
    for (size_t i = 0; i < s->count; i++) {
        struct history_op *op = &s->ops[i];
        for (size_t j = 0; j < s->count && version_is_zero(op->version) && op->value != 0; j++)
            if (s->ops[j].value == op->value)
                op->version = s->ops[j].version;
        size_t at = i;
        for (; at > 0; at--) {
            const struct history_op *before = &s->ops[s->order[at - 1]];
            if (version_is_zero(op->version) ||
                (!version_is_zero(before->version) &&
                 version_compare(before->version, op->version) <= 0))
                break;
            s->order[at] = s->order[at - 1];
        }
        s->order[at] = i;
    }
    for (size_t n = 0; n < s->count; n++)
        s->rank[s->order[n]] = n;
}

static enum check_result search_ops(const struct history_op *ops, size_t count, uint64_t tries_max,
                                    bool complete)
{
    struct search s = {.tries_max = tries_max,
                       .complete = complete,
                       .ops = malloc((count + 1) * sizeof *ops),
                       .reads = malloc((count + 1) * sizeof(size_t)),
                       .order = malloc((count + 1) * sizeof(size_t)),
                       .rank = malloc((count + 1) * sizeof(size_t))};
    KHO_ASSERT(s.ops != NULL && s.reads != NULL && s.order != NULL && s.rank != NULL);
    for (size_t i = 0; i < count; i++) {
        bool in_doubt = ops[i].result == HISTORY_IN_DOUBT || ops[i].result == HISTORY_IN_FLIGHT;
        if (ops[i].result == HISTORY_NO_EFFECT || (in_doubt && ops[i].kind == HISTORY_READ) ||
            (in_doubt && !may_be_observed(ops, count, &ops[i])))
            continue;
        s.ops[s.count] = ops[i];
        s.unplaced_successes += ops[i].result == HISTORY_OK;
        s.has_conditions |= ops[i].condition != KHO_ALWAYS;
        s.count++;
    }
    enum check_result result = CHECK_GAVE_UP;
    if (s.has_conditions)
        s.tries_max /= 16; /* more writes in doubt take part, so each try takes longer */
    if (s.count <= OPS_MAX) {
        qsort(s.ops, s.count, sizeof *s.ops, compare_start_times);

        /* With conditions, the versions also restrict the order, so they must not be guessed. */
        if (!s.has_conditions)
            guess_delete_versions(&s);
        order_by_version(&s);
        result = search(&s, NULL, (struct version){0});
    }
    free(s.seen);
    free(s.reads);
    free(s.order);
    free(s.rank);
    free(s.ops);
    return result;
}

static enum check_result check_ops(const struct history_op *ops, size_t count, uint64_t tries_max)
{
    if (search_ops(ops, count, tries_max, false) == CHECK_OK)
        return CHECK_OK;
    return search_ops(ops, count, tries_max, true);
}

enum check_result check_linearizable(const struct history_op *ops, size_t count)
{
    return check_ops(ops, count, TRIES_MAX);
}

/* --- Versions --------------------------------------------------------------------------------- */

static void check_versions(struct history *h, const struct history_op *ops, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (ops[i].result != HISTORY_OK || version_is_zero(ops[i].version))
            continue;
        for (size_t j = 0; j < count; j++) {
            const struct history_op *a = &ops[i], *b = &ops[j];
            if (i == j || b->result == HISTORY_NO_EFFECT)
                continue;
            int order = version_compare(a->version, b->version);
            if (order == 0 && history_values_differ(a->value, b->value)) {
                sim_fail(h->sim, "key %u: version %llu.%u has the values %llu and %llu", a->key,
                         (unsigned long long)a->version.counter, a->version.writer,
                         (unsigned long long)a->value, (unsigned long long)b->value);
                return;
            }
            if (b->result == HISTORY_OK && !version_is_zero(b->version) &&
                a->ended_ns < b->begun_ns && order > 0) {
                sim_fail(h->sim,
                         "key %u: %s of value %llu (version %llu.%u, client %u) ended at %.6f, but "
                         "a later %s by client %u, begun at %.6f, has value %llu (version %llu.%u)",
                         a->key, a->kind == HISTORY_WRITE ? "a write" : "a read",
                         (unsigned long long)a->value, (unsigned long long)a->version.counter,
                         a->version.writer, a->client, (double)a->ended_ns / 1e9,
                         b->kind == HISTORY_WRITE ? "write" : "read", b->client,
                         (double)b->begun_ns / 1e9, (unsigned long long)b->value,
                         (unsigned long long)b->version.counter, b->version.writer);
                return;
            }
        }
    }
}

/* Fails if a record was acknowledged or read and is later read as absent, although no delete with a
 * higher version can have come in between. This needs a separate check, because an absent record
 * has no version once its tombstone is purged. */
static void check_absence(struct history *h, const struct history_op *ops, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const struct history_op *read = &ops[i];
        if (read->kind != HISTORY_READ || read->result != HISTORY_OK || read->value != 0)
            continue;
        bool deleted = false, existed = false;
        struct version newest = {0};
        for (size_t j = 0; j < count; j++) {
            bool before = ops[j].result == HISTORY_OK && ops[j].value != 0 &&
                          ops[j].ended_ns < read->begun_ns;
            existed |= before;
            newest = before ? version_max(newest, ops[j].version) : newest;
        }
        for (size_t j = 0; j < count; j++)
            deleted |=
                ops[j].kind == HISTORY_WRITE && ops[j].value == 0 &&
                ops[j].result != HISTORY_NO_EFFECT && ops[j].begun_ns < read->ended_ns &&
                (version_is_zero(ops[j].version) || version_compare(ops[j].version, newest) > 0);
        if (existed && !deleted) {
            sim_fail(h->sim,
                     "key %u: read as absent at %.6f by client %u, though acknowledged "
                     "before and never deleted",
                     read->key, (double)read->begun_ns / 1e9, read->client);
            return;
        }
    }
}

static void trace_history(struct history *h, const struct history_op *ops, size_t count)
{
    static const char *const ends[] = {"open", "ok", "not applied", "in doubt"};
    for (size_t i = 0; i < count; i++)
        sim_trace(h->sim,
                  "history: key %u client %u %s %lld version %llu.%u, condition %d %llu.%u, %.6f "
                  "to %.6f: %s",
                  ops[i].key, ops[i].client, ops[i].kind == HISTORY_WRITE ? "write" : "read",
                  (long long)ops[i].value, (unsigned long long)ops[i].version.counter,
                  ops[i].version.writer, (int)ops[i].condition,
                  (unsigned long long)ops[i].if_version.counter, ops[i].if_version.writer,
                  (double)ops[i].begun_ns / 1e9,
                  ops[i].ended_ns == UINT64_MAX ? -1 : (double)ops[i].ended_ns / 1e9,
                  ends[ops[i].result]);
}

void check_history(struct history *h)
{
    struct history_op *ops = malloc((h->count + 1) * sizeof *ops);
    KHO_ASSERT(ops != NULL);
    for (uint32_t key = 0; key < h->keys && !h->sim->failed; key++) {
        size_t count = 0;
        for (size_t i = 0; i < h->count; i++)
            if (h->ops[i].key == key)
                ops[count++] = h->ops[i];
        conditions_resolve(ops, count);
        check_conditions(h, ops, count);
        check_absence(h, ops, count);
        check_versions(h, ops, count);
        if (h->sim->failed) {
            trace_history(h, ops, count);
            break;
        }
        /* The history is checked again after every round, and a search that gave up once gives up
         * again, at a cost of seconds. Every search that gave up therefore halves the limit on
         * tries, up to HALVINGS_MAX times. */
        uint64_t tries = TRIES_MAX >> kho_min(h->gave_up, HALVINGS_MAX);
        enum check_result result = check_ops(ops, count, tries);
        if (result == CHECK_GAVE_UP) {
            /* Too many writes were in doubt at once. Versions and absences have still been
             * checked. */
            sim_trace(h->sim, "the search for an order of key %u gave up", key);
            h->gave_up++;
        } else if (result != CHECK_OK) {
            trace_history(h, ops, count);
            sim_fail(h->sim, "key %u: its %zu operations are not linearizable", key, count);
        }
    }
    free(ops);
}
