/* feed_check.c: keeps the consumers' copies, and compares them with the history. */
#include "tests/sim/check/feed_check.h"

struct feed_record {
    struct version version;
    uint64_t value; /* 0 if the copy has no record */
};

struct feed_key {
    bool delivered; /* if it is false, all other members are zero */
    uint32_t part;
    size_t newest_op; /* the delivery with the highest version, in the history */
    struct feed_record copy, stored;
};

static struct feed_key *key_at(struct feed_check *check, uint32_t key)
{
    if (key >= check->key_capacity) {
        size_t capacity = key + 64;
        check->keys = realloc(check->keys, capacity * sizeof *check->keys);
        KHO_ASSERT(check->keys != NULL);
        memset(check->keys + check->key_capacity, 0,
               (capacity - check->key_capacity) * sizeof *check->keys);
        check->key_capacity = capacity;
    }
    return &check->keys[key];
}

void feed_check_init(struct feed_check *check, struct workload *w, bool in_events,
                     uint32_t part_count)
{
    KHO_ASSERT(part_count >= 1 && part_count <= FEED_PARTS_MAX);
    *check = (struct feed_check){.w = w, .in_events = in_events, .part_count = part_count};
}

void feed_check_fini(struct feed_check *check)
{
    free(check->keys);
}

/* --- Stored cursors --------------------------------------------------------------------------- */

void feed_check_start(struct feed_check *check, uint32_t part, bool from_now)
{
    check->progress[part] = (struct feed_progress){.from_ns = from_now ? UINT64_MAX : 0};
    for (size_t i = 0; i < check->key_capacity; i++)
        if (check->keys[i].part == part)
            check->keys[i].copy = (struct feed_record){0};
    feed_check_store(check, part);
}

void feed_check_store(struct feed_check *check, uint32_t part)
{
    check->stored[part] = check->progress[part];
    for (size_t i = 0; i < check->key_capacity; i++)
        if (check->keys[i].part == part)
            check->keys[i].stored = check->keys[i].copy;
}

void feed_check_resume(struct feed_check *check, uint32_t part)
{
    check->progress[part] = check->stored[part];
    for (size_t i = 0; i < check->key_capacity; i++)
        if (check->keys[i].part == part)
            check->keys[i].copy = check->keys[i].stored;
}

/* --- Deliveries ------------------------------------------------------------------------------- */

void feed_check_request(struct feed_check *check, uint32_t part)
{
    if (check->progress[part].round_ns == 0)
        check->progress[part].round_ns = check->w->sim->now_ns;
}

void feed_check_change(struct feed_check *check, uint32_t part, uint32_t key, uint64_t value,
                       struct version version)
{
    struct history *h = &check->w->history;
    struct feed_key *k = key_at(check, key);
    size_t op =
        history_observe(h, key, HISTORY_FEED, check->progress[part].round_ns, value, version);
    struct version newest = k->delivered && !h->ops[k->newest_op].exempt
                                ? h->ops[k->newest_op].version
                                : (struct version){0};
    /* A deletion has no version once its tombstone is purged. */
    bool purged = value == 0 && version_is_zero(version);
    bool backwards = version_compare(version, newest) < 0;
    if (k->delivered && k->part != part)
        sim_fail(h->sim, "the feed delivers key %u in the parts %u and %u", key, k->part, part);
    else if (backwards && !h->ops[op].exempt &&
             !workload_exempts(check->w, EXEMPT_feed_after_purge, purged))
        sim_fail(h->sim, "the feed goes backwards: key %u has version %llu.%u after %llu.%u", key,
                 (unsigned long long)version.counter, version.writer,
                 (unsigned long long)newest.counter, newest.writer);
    k->delivered = true;
    k->part = part;
    k->newest_op = backwards ? k->newest_op : op;
    k->copy = (struct feed_record){.version = version, .value = value};
    check->w->checked.changes++;
}

/* --- Rounds ----------------------------------------------------------------------------------- */

/* Returns the progress of the part that has the key. If that part is unknown, it returns what all
 * parts promise. */
static struct feed_progress progress_of(const struct feed_check *check, const struct feed_key *k)
{
    struct feed_progress all = check->progress[k->part];
    for (uint32_t part = 0; part < check->part_count && !k->delivered; part++) {
        all.from_ns = kho_max(all.from_ns, check->progress[part].from_ns);
        all.covered_ns = kho_min(all.covered_ns, check->progress[part].covered_ns);
        all.first_ns = kho_max(all.first_ns, check->progress[part].first_ns);
    }
    return all;
}

/* Returns true if a delete that began before `first_ns` may have a version at or above that of the
 * operation, so that the first round may have omitted the key (R9.6). */
static bool may_be_omitted(const struct history *h, const struct history_op *op, uint64_t first_ns)
{
    for (const struct history_op *other = h->ops; other < h->ops + h->count; other++)
        if (other->key == op->key && other->kind == HISTORY_WRITE && other->value == 0 &&
            other->result != HISTORY_NO_EFFECT && other->begun_ns < first_ns &&
            (other->result != HISTORY_OK || version_compare(other->version, op->version) >= 0))
            return true;
    return false;
}

/* Returns true if the copy must reflect the operation, but does not. A read counts like the write
 * that it saw, but says nothing about when that write began. */
static bool is_missed(struct feed_check *check, const struct history_op *op)
{
    const struct feed_key *k = key_at(check, op->key);
    struct feed_progress progress = progress_of(check, k);
    if (op->result != HISTORY_OK || op->ended_ns >= progress.covered_ns ||
        (op->kind == HISTORY_WRITE ? op->begun_ns : 0) < progress.from_ns ||
        version_compare(k->copy.version, op->version) >= 0)
        return false;
    /* A copy without the record needs no deletion from before the feed's first round. */
    return k->copy.value != 0 || !(workload_maybe_purged(check->w, op->key, op->version) ||
                                   may_be_omitted(&check->w->history, op, progress.first_ns));
}

static void check_round(struct feed_check *check)
{
    struct workload *w = check->w;
    bool *in_collection = calloc(w->history.keys + 1, sizeof *in_collection);
    KHO_ASSERT(in_collection != NULL);
    for (size_t i = 0; i < w->tracked_count; i++)
        in_collection[w->tracked_keys[i].history_key] =
            w->tracked_keys[i].in_events == check->in_events;
    for (size_t i = 0; i < w->history.count && !w->sim->failed; i++) {
        const struct history_op *op = &w->history.ops[i];
        if (!in_collection[op->key] || !is_missed(check, op))
            continue;
        struct version has = key_at(check, op->key)->copy.version;
        sim_fail(w->sim,
                 "a round of the feed misses key %u: version %llu.%u was acknowledged or read at "
                 "%.6f, but the consumer has %llu.%u",
                 op->key, (unsigned long long)op->version.counter, op->version.writer,
                 (double)op->ended_ns / 1e9, (unsigned long long)has.counter, has.writer);
    }
    free(in_collection);
    w->checked.feed_rounds++;
}

void feed_check_page(struct feed_check *check, uint32_t part, bool caught_up)
{
    struct feed_progress *progress = &check->progress[part];
    progress->from_ns = kho_min(progress->from_ns, check->w->sim->now_ns);
    if (!caught_up)
        return;
    if (progress->first_ns == 0)
        progress->first_ns = check->w->sim->now_ns;
    progress->covered_ns = progress->round_ns;
    progress->round_ns = 0;
    check_round(check);
}

void feed_check_equal(struct feed_check *check)
{
    struct workload *w = check->w;
    for (size_t i = 0; i < w->tracked_count && !w->sim->failed; i++) {
        uint32_t key = w->tracked_keys[i].history_key;
        const struct feed_key *k = key_at(check, key);
        const struct history_op *read = history_last_get(&w->history, key);
        bool followed = progress_of(check, k).from_ns == 0 || k->copy.value != 0;
        /* The delivered record may have vanished in the window of undetected loss (ledger.h). */
        bool exempt = k->delivered && w->history.ops[k->newest_op].exempt;
        if (w->tracked_keys[i].in_events == check->in_events && followed && !exempt &&
            read != NULL && read->value != k->copy.value)
            sim_fail(w->sim, "the feed's copy of key %u has value %llu, but get returned %llu", key,
                     (unsigned long long)k->copy.value, (unsigned long long)read->value);
    }
}
