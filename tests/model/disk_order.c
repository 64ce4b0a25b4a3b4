/* disk_order.c: models R9.6 and R9.7. A first round in disk order misses no record, although writes
 * continue, compaction moves records, and the consumer stops and resumes.
 *
 * Each partition has one key and three replicas. The following is modelled:
 *
 * - puts and deletes, which reach each replica at any time or never;
 * - the survey, the passes of the scan with their four phases, and the ordinary round that follows
 *   if the feed gives up disk order;
 * - listings from any quorum, each with a fence that may be higher or lower than the previous one;
 * - a source whose log has any of a key's versions, in any order. Compaction removes them or moves
 *   them anywhere. That also covers a source that lags or fails;
 * - a consumer that stops any number of times, and resumes from the cursor that it stored last. It
 *   may omit to store a cursor, unless the fence has changed;
 * - the versions that the feed notes as delivered, which its next round skips.
 *
 * A resumed feed may always give up disk order, so the model holds for every rule that decides
 * this. It says nothing about progress. The model `ballots` checks the later rounds and R8. Here, a
 * key is listed and settled in one step, a rewrite reaches all replicas, and a key's ballots rise
 * in the order of their first arrival. Purges, changes of the map and value_len_max are left out.
 *
 * The implementation is in client/lib/feed/ (feed.c, page.c and cursor.c) and client/lib/scan/
 * (scan.c, scan_plan.c and scan_stream.c). */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { KEYS_MAX = 3, REPLICAS = 3, MAJORITY = 2, ALL_REPLICAS = (1 << REPLICAS) - 1 };
/* A key has its first version, and each write may be rewritten once. */
enum { WRITES_MAX = 2, VERSIONS_MAX = 1 + 2 * WRITES_MAX };
/* Counters and fences begin at 1. One counter is above every fence. */
enum { FENCE_MAX = 2, COUNTER_MAX = FENCE_MAX + 1 };

enum disk_order_clause {
    SURVEY_SETTLES,
    SURVEY_DELETES,
    LOWEST_FENCE,
    FENCE_FIRST,
    PENDING_CHOSEN,
    EXACT_VERSION,
    REMAINDER_LISTED,
    PASS_ENDS_FIRST,
    UNREADABLE_LEAVES,
    LEAVING_RESTARTS
};

static const struct clause disk_order_clauses[] = {
    [SURVEY_SETTLES] = {"survey-settles", "the survey settles a version that is not chosen",
                        "replicas", NULL},
    [SURVEY_DELETES] = {"survey-deletes", "the survey delivers the tombstones above the fence",
                        "passes", NULL},
    [LOWEST_FENCE] = {"lowest-fence", "the cursor keeps the lowest fence of the round", "passes",
                      NULL},
    [FENCE_FIRST] = {"fence-first", "a page that lowers the cursor's fence is empty", "passes",
                     NULL},
    [PENDING_CHOSEN] = {"pending-chosen", "only a chosen version becomes pending", "replicas",
                        NULL},
    [EXACT_VERSION] = {"exact-version", "the log supplies only the version that is pending",
                       "passes", NULL},
    [REMAINDER_LISTED] = {"remainder", "a pass lists again what it has not found in the log",
                          "passes", NULL},
    [PASS_ENDS_FIRST] = {"pass-ends-first",
                         "the cursor passes a partition after its pass has ended", "passes", NULL},
    [UNREADABLE_LEAVES] = {"unreadable-leaves",
                           "the feed gives up disk order if the scan cannot read a record",
                           "passes", NULL},
    [LEAVING_RESTARTS] =
        {"leaving-restarts",
         "giving up returns to the first key, unless the scan has kept their order", "shards",
         NULL},
};

struct disk_order_bounds {
    uint8_t keys, shards, writes;
    bool lagging;     /* a write or a listing may reach only some replicas */
    bool last_absent; /* the last key does not exist at first */
};

static const struct scenario disk_order_scenarios[] = {
    {"replicas", "one key and two writes; replicas lag",
     &(const struct disk_order_bounds){.keys = 1, .shards = 1, .writes = 2, .lagging = true}},
    {"insert", "two keys, of which one is absent, and one write; replicas lag",
     &(const struct disk_order_bounds){
         .keys = 2, .shards = 1, .writes = 1, .lagging = true, .last_absent = true}},
    {"passes", "two keys in one shard and two writes; the replicas are equal",
     &(const struct disk_order_bounds){.keys = 2, .shards = 1, .writes = 2}},
    {"shards", "three keys in two shards and one write; the replicas are equal",
     &(const struct disk_order_bounds){.keys = 3, .shards = 2, .writes = 1}},
};

/* --- The state -------------------------------------------------------------------------------- */

/* The versions of a key are numbered from 1, in the order of their ballots. 0 means none. */
struct version {
    uint8_t counter;
    uint8_t origin; /* the version that first proposed this value (R8) */
    uint8_t acks;   /* how many replicas have accepted it, up to MAJORITY */
    bool deleted;
};

struct replica {
    uint8_t version, fence;
};

struct key {
    struct version versions[1 + VERSIONS_MAX];
    uint8_t version_count;
    struct replica replicas[REPLICAS];
    uint8_t required; /* the newest version that was chosen when the round began */
    uint8_t copy;     /* the origin of what the consumer has */
    /* The other members are in the feed's memory. */
    uint8_t noted;   /* the next round skips this version and older ones (delivered.h) */
    bool planned;    /* the partition belongs to this pass or an earlier one */
    bool unlisted;   /* the INDEX phase has yet to list the key */
    uint8_t pending; /* the version that the pass has yet to return */
    uint8_t log;     /* while one is pending: a bit for each version that is ahead of the stream */
};

enum stage { UNBOUND, SURVEY, SCAN, ORDINARY, ENDED };
enum phase { PLAN, INDEX, STREAM, REMAINDER };
enum { NO_VIOLATION, UNCHOSEN_DELIVERED, WENT_BACK };

struct cursor {
    uint8_t stage, position;
    uint8_t fence; /* once the round has ended, this is T of R9 */
};

struct state {
    struct key keys[KEYS_MAX];
    struct cursor cursor, stored; /* the feed's cursor, and the consumer's durable one */
    uint8_t phase;
    uint8_t key_count, writes;
    uint8_t violation;
};

static bool is_chosen(const struct key *key, uint32_t version)
{
    return key->versions[version].acks == MAJORITY;
}

static uint8_t newest_chosen(const struct key *key)
{
    uint8_t version = key->version_count;
    while (!is_chosen(key, version))
        version--;
    return version;
}

/* Adds a version that is above all others. An `origin` of 0 makes it its own origin. */
static uint8_t version_add(struct key *key, uint32_t counter, uint8_t origin, bool deleted)
{
    uint8_t version = ++key->version_count;
    KHO_ASSERT(version <= VERSIONS_MAX && counter <= COUNTER_MAX);
    key->versions[version] = (struct version){
        .counter = (uint8_t)counter, .origin = origin != 0 ? origin : version, .deleted = deleted};
    return version;
}

/* Sends a version to the replicas in `mask`. Returns true if they all accept it. */
static bool version_send(struct key *key, uint8_t version, uint32_t mask)
{
    struct version *sent = &key->versions[version];
    for (uint32_t i = 0; i < REPLICAS; i++) {
        struct replica *replica = &key->replicas[i];
        if ((mask >> i & 1) == 0)
            continue;
        if (version <= replica->version || sent->counter <= replica->fence)
            return false;
        replica->version = version;
        sent->acks += sent->acks < MAJORITY;
    }
    return true;
}

static void deliver(struct state *s, struct key *key, uint8_t version)
{
    if (!is_chosen(key, version))
        s->violation = UNCHOSEN_DELIVERED;
    else if (key->versions[version].origin < key->copy)
        s->violation = WENT_BACK;
    key->copy = key->versions[version].origin;
}

/* --- Writes ----------------------------------------------------------------------------------- */

/* A new write, or one that other replicas already have, arrives at the replicas in `mask`. */
static void arrival_steps(struct search *search, const struct state *s, uint32_t k, uint32_t mask)
{
    const struct disk_order_bounds *bounds = search_bounds(search);
    const struct key *key = &s->keys[k];
    for (uint8_t version = 1; version <= key->version_count; version++) {
        struct state next = *s;
        if (version_send(&next.keys[k], version, mask))
            search_step(search, &next, "another replica accepts version %d of k%u", version, k);
    }
    if (s->writes == bounds->writes)
        return;
    for (uint32_t at = key->versions[key->version_count].counter; at <= COUNTER_MAX; at++) {
        for (uint32_t deleted = 0; deleted <= 1; deleted++) {
            struct state next = *s;
            uint8_t version = version_add(&next.keys[k], at, 0, deleted);
            next.writes++;
            if (version_send(&next.keys[k], version, mask))
                search_step(search, &next, "%s version %d of k%u, a %s with the counter %u",
                            bounds->lagging ? "one replica accepts" : "all replicas accept",
                            version, k, deleted ? "delete" : "put", at);
        }
    }
}

static void write_steps(struct search *search, const struct state *s, uint32_t k)
{
    const struct disk_order_bounds *bounds = search_bounds(search);
    if (!bounds->lagging)
        arrival_steps(search, s, k, ALL_REPLICAS);
    for (uint32_t i = 0; bounds->lagging && i < REPLICAS; i++)
        arrival_steps(search, s, k, 1u << i);
}

/* --- Listings --------------------------------------------------------------------------------- */

struct listing {
    uint8_t version; /* the highest one listed */
    bool chosen;     /* a majority has listed it */
};

static bool is_quorum(struct search *search, uint32_t mask)
{
    const struct disk_order_bounds *bounds = search_bounds(search);
    return __builtin_popcount(mask) >= (bounds->lagging ? MAJORITY : REPLICAS);
}

/* Lists a key on the replicas in `quorum`, and raises their fences. A scan passes the fence 0. */
static struct listing list(struct key *key, uint32_t quorum, uint8_t fence)
{
    uint8_t holders[1 + VERSIONS_MAX] = {0}, highest = 0;
    for (uint32_t i = 0; i < REPLICAS; i++) {
        struct replica *replica = &key->replicas[i];
        if ((quorum >> i & 1) == 0)
            continue;
        replica->fence = (uint8_t)kho_max(replica->fence, fence);
        highest = (uint8_t)kho_max(highest, replica->version);
        holders[replica->version]++;
    }
    return (struct listing){highest, holders[highest] >= MAJORITY};
}

/* Returns `version` if it is chosen. Otherwise rewrites it, and returns the new one (R8.7). */
static uint8_t settle(struct key *key, uint8_t version)
{
    if (is_chosen(key, version))
        return version;
    struct version old = key->versions[version];
    uint32_t counter = key->versions[key->version_count].counter;
    for (uint32_t i = 0; i < REPLICAS; i++)
        counter = (uint32_t)kho_max(counter, key->replicas[i].fence + 1u);
    uint8_t rewritten = version_add(key, counter, old.origin, old.deleted);
    bool accepted = version_send(key, rewritten, ALL_REPLICAS);
    KHO_ASSERT(accepted);
    return rewritten;
}

/* --- The survey and the ordinary round -------------------------------------------------------- */

static void scan_close(struct state *s)
{
    s->phase = PLAN;
    for (uint32_t k = 0; k < s->key_count; k++) {
        s->keys[k].planned = s->keys[k].unlisted = false;
        s->keys[k].pending = s->keys[k].log = 0;
    }
}

static void noted_clear(struct state *s)
{
    for (uint32_t k = 0; k < s->key_count; k++)
        s->keys[k].noted = 0;
}

/* This is feed_leave_disk_order(). */
static void leave_disk_order(struct search *search, struct state *s)
{
    const struct disk_order_bounds *bounds = search_bounds(search);
    if (s->cursor.stage != SCAN ||
        (bounds->shards != 1 && search_enabled(search, LEAVING_RESTARTS)))
        s->cursor.position = 0;
    s->cursor.stage = ORDINARY;
    scan_close(s);
    noted_clear(s);
}

/* The first page is empty. No replica has its fence yet. */
static void first_page_step(struct search *search, const struct state *s, uint8_t fence)
{
    struct state next = *s;
    next.cursor = next.stored = (struct cursor){.stage = SURVEY, .fence = fence};
    for (uint32_t k = 0; k < s->key_count; k++)
        next.keys[k].required = newest_chosen(&s->keys[k]);
    search_step(search, &next, "the consumer stores the first page's fence %d", fence);
}

/* Reads the key at the cursor, as page.c does, and moves the cursor past it. */
static void page_read(struct search *search, struct state *s, uint8_t version)
{
    struct key *key = &s->keys[s->cursor.position++];
    bool surveys = s->cursor.stage == SURVEY;
    if (surveys && !is_chosen(key, version) && !search_enabled(search, SURVEY_SETTLES))
        return;
    version = settle(key, version);
    bool above = key->versions[version].counter > s->cursor.fence;
    bool delivers_deletes = !surveys || search_enabled(search, SURVEY_DELETES);
    if (key->versions[version].deleted ? above && delivers_deletes : !surveys)
        deliver(s, key, version);
    if (above)
        key->noted = version;
}

static void page_step(struct search *search, const struct state *s, uint32_t quorum, uint8_t fence)
{
    struct state next = *s;
    uint32_t k = s->cursor.position;
    struct listing listing = list(&next.keys[k], quorum, fence);
    if (fence < s->cursor.fence || !search_enabled(search, LOWEST_FENCE))
        next.cursor.fence = fence;
    bool empty = fence < s->cursor.fence && search_enabled(search, FENCE_FIRST);
    if (!empty)
        page_read(search, &next, listing.version);
    if (s->cursor.stage == ORDINARY && next.cursor.position == s->key_count)
        next.cursor = (struct cursor){.stage = ENDED, .fence = next.cursor.fence};
    search_step(search, &next, "the %s lists version %d of k%u with the fence %d%s",
                s->cursor.stage == SURVEY ? "survey" : "ordinary round", listing.version, k, fence,
                empty ? ", and returns an empty page" : "");
}

/* This is feed_surveyed(). */
static void survey_end_steps(struct search *search, const struct state *s)
{
    struct state next = *s;
    next.cursor = (struct cursor){.stage = SCAN, .fence = s->cursor.fence};
    search_step(search, &next, "the survey ends, and the scan begins");
    next = *s;
    leave_disk_order(search, &next);
    search_step(search, &next, "the survey ends, and a scan is not worthwhile");
}

static void round_steps(struct search *search, const struct state *s)
{
    if (s->cursor.position == s->key_count) {
        survey_end_steps(search, s);
        return;
    }
    for (uint32_t quorum = 1; quorum <= ALL_REPLICAS; quorum++)
        for (uint8_t fence = 1; fence <= FENCE_MAX && is_quorum(search, quorum); fence++)
            page_step(search, s, quorum, fence);
}

/* --- The scan --------------------------------------------------------------------------------- */

/* This is plan_first_unplanned(). Returns false if the passes have covered all partitions. */
static bool cursor_seek_unplanned(struct search *search, struct state *s)
{
    const struct disk_order_bounds *bounds = search_bounds(search);
    bool covered = true;
    for (uint8_t remainder = 0; remainder < bounds->shards; remainder++) {
        for (uint8_t k = remainder; k < s->key_count; k += bounds->shards) {
            covered &= k != s->cursor.position;
            s->keys[k].planned |= covered;
            if (!s->keys[k].planned) {
                s->cursor.position = k;
                return true;
            }
        }
    }
    return false;
}

/* A pass takes the first partition that is left, and any of the others. */
static void plan_steps(struct search *search, const struct state *s)
{
    struct state sought = *s;
    if (!cursor_seek_unplanned(search, &sought)) {
        sought.cursor = (struct cursor){.stage = ENDED, .fence = s->cursor.fence};
        scan_close(&sought);
        search_step(search, &sought, "the scan ends the round");
        return;
    }
    for (uint32_t pass = 1; pass < 1u << s->key_count; pass++) {
        struct state next = sought;
        bool possible = (pass >> sought.cursor.position & 1) != 0;
        for (uint32_t k = 0; k < s->key_count; k++) {
            struct key *key = &next.keys[k];
            key->unlisted = (pass >> k & 1) != 0;
            possible &= !key->unlisted || !key->planned;
            key->planned |= key->unlisted;
        }
        next.phase = INDEX;
        if (!search_enabled(search, PASS_ENDS_FIRST))
            (void)cursor_seek_unplanned(search, &next);
        if (possible)
            search_step(search, &next, "a pass begins for the keys with the mask %u", pass);
    }
}

/* Lists a key in INDEX or REMAINDER. Even a chosen value may be returned at once, because the
 * pending set may be full or missing. A scan never returns a tombstone. */
static void scan_list_steps(struct search *search, const struct state *s, uint32_t k,
                            uint32_t quorum)
{
    struct state listed = *s;
    listed.keys[k].unlisted = false;
    listed.keys[k].pending = 0;
    struct listing listing = list(&listed.keys[k], quorum, 0);
    bool deleted = s->keys[k].versions[listing.version].deleted;

    struct state next = listed;
    if (s->phase == INDEX && !deleted &&
        (listing.chosen || !search_enabled(search, PENDING_CHOSEN))) {
        next.keys[k].pending = listing.version;
        search_step(search, &next, "version %d of k%u becomes pending", listing.version, k);
    }
    next = listed;
    uint8_t version = settle(&next.keys[k], listing.version);
    if (!deleted)
        deliver(&next, &next.keys[k], version);
    search_step(search, &next, "the scan lists and %s version %d of k%u",
                deleted ? "skips" : "returns", version, k);
    next = listed;
    if (search_enabled(search, UNREADABLE_LEAVES))
        leave_disk_order(search, &next);
    search_step(search, &next, "the scan cannot read k%u", k);
}

static void listing_steps(struct search *search, const struct state *s)
{
    for (uint32_t k = 0; k < s->key_count; k++) {
        if (s->phase == INDEX ? !s->keys[k].unlisted : s->keys[k].pending == 0)
            continue;
        for (uint32_t quorum = 1; quorum <= ALL_REPLICAS; quorum++)
            if (is_quorum(search, quorum))
                scan_list_steps(search, s, k, quorum);
        return;
    }
    struct state next = *s;
    next.phase = s->phase == INDEX ? STREAM : PLAN;
    for (uint32_t k = 0; k < s->key_count; k++)
        next.keys[k].log = (uint8_t)(s->keys[k].pending != 0 ? 1u << s->keys[k].pending : 0);
    search_step(search, &next, s->phase == INDEX ? "the stream begins" : "the pass ends");
}

/* One record of a pending key is moved by compaction, or is read from the log. */
static void log_steps(struct search *search, const struct state *s, uint32_t k, uint8_t version)
{
    struct state moved = *s;
    moved.keys[k].log ^= (uint8_t)(1u << version);
    struct state next = moved;
    bool ahead = (s->keys[k].log >> version & 1) != 0;
    search_step(search, &moved, "compaction moves version %d of k%u %s the stream", version, k,
                ahead ? "out of the reach of" : "ahead of");
    if (!ahead)
        return;
    struct key *key = &next.keys[k];
    if (!key->versions[version].deleted &&
        (version == key->pending || !search_enabled(search, EXACT_VERSION))) {
        deliver(&next, key, version);
        key->pending = key->log = 0;
    }
    search_step(search, &next, "the stream reads version %d of k%u", version, k);
}

static void stream_steps(struct search *search, const struct state *s)
{
    struct state next = *s;
    bool at_end = true;
    for (uint32_t k = 0; k < s->key_count; k++) {
        const struct key *key = &s->keys[k];
        for (uint8_t version = 1; key->pending != 0 && version <= key->version_count; version++)
            log_steps(search, s, k, version);
        at_end &= key->log == 0;
        if (!search_enabled(search, REMAINDER_LISTED))
            next.keys[k].pending = 0;
    }
    next.phase = REMAINDER;
    if (at_end)
        search_step(search, &next, "the stream reaches the end of the log");
}

/* --- The consumer ----------------------------------------------------------------------------- */

static void consumer_steps(struct search *search, const struct state *s)
{
    struct state next = *s;
    next.stored = s->cursor;
    if (s->cursor.stage == SURVEY)
        next.stored.position = 0; /* cursor_encode() omits it */
    search_step(search, &next, "the consumer stores the cursor");

    struct state resumed = *s;
    resumed.cursor = s->stored;
    scan_close(&resumed);
    noted_clear(&resumed);
    next = resumed;
    search_step(search, &next, "the consumer stops and resumes");
    if (resumed.cursor.stage != SURVEY && resumed.cursor.stage != SCAN)
        return;
    leave_disk_order(search, &resumed);
    search_step(search, &resumed, "the consumer stops, and resumes without disk order");
}

/* Returns true if the consumer has what was chosen when the round began, or something newer. The
 * round may omit a key that has been deleted. */
static bool round_has_delivered(const struct key *key)
{
    for (uint32_t version = key->required; version <= key->version_count; version++)
        if (is_chosen(key, version) && key->versions[version].deleted)
            return true;
    return key->copy >= key->versions[key->required].origin;
}

/* Returns true if the consumer's copy is current, or the next round will make it so. */
static bool copy_will_be_current(const struct key *key, uint32_t fence)
{
    uint8_t version = newest_chosen(key);
    const struct version *newest = &key->versions[version];
    if (newest->counter > fence && version > key->noted)
        return true;
    return newest->deleted ? key->copy == 0 || key->versions[key->copy].deleted
                           : key->copy == newest->origin;
}

/* --- The model -------------------------------------------------------------------------------- */

static void disk_order_begin(void *state, const void *arg)
{
    const struct disk_order_bounds *bounds = arg;
    struct state *s = state;
    *s = (struct state){.key_count = bounds->keys};
    for (uint32_t k = 0; k < s->key_count; k++) {
        bool absent = bounds->last_absent && k + 1 == s->key_count;
        (void)version_send(&s->keys[k], version_add(&s->keys[k], 1, 0, absent), ALL_REPLICAS);
    }
}

static void disk_order_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    for (uint32_t k = 0; k < s->key_count; k++)
        write_steps(search, s, k);
    if (s->cursor.stage == UNBOUND) {
        for (uint8_t fence = 1; fence <= FENCE_MAX; fence++)
            first_page_step(search, s, fence);
        return;
    }
    consumer_steps(search, s);
    if (s->cursor.stage == ENDED || s->cursor.fence != s->stored.fence)
        return;
    if (s->cursor.stage != SCAN)
        round_steps(search, s);
    else if (s->phase == PLAN)
        plan_steps(search, s);
    else if (s->phase == STREAM)
        stream_steps(search, s);
    else
        listing_steps(search, s);
}

static int replica_compare(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct replica));
}

/* Each partition has its own replicas, which are interchangeable. */
static void disk_order_sort(void *state)
{
    struct state *s = state;
    for (uint32_t k = 0; k < s->key_count; k++)
        qsort(s->keys[k].replicas, REPLICAS, sizeof(struct replica), replica_compare);
}

static const char *disk_order_violation(const void *state)
{
    const struct state *s = state;
    if (s->violation == UNCHOSEN_DELIVERED)
        return "the feed delivers a version that is not chosen";
    if (s->violation == WENT_BACK)
        return "the consumer's copy of a key goes backwards";
    for (uint32_t k = 0; s->cursor.stage == ENDED && k < s->key_count; k++) {
        if (!round_has_delivered(&s->keys[k]))
            return "the round has missed a record that was acknowledged before it began";
        if (!copy_will_be_current(&s->keys[k], s->cursor.fence))
            return "the consumer lacks a change that no later round will deliver";
    }
    return NULL;
}

const struct model model_disk_order = {
    .name = "disk-order",
    .rules = "R9",
    .scenarios = disk_order_scenarios,
    .scenario_count = KHO_COUNT_OF(disk_order_scenarios),
    .clauses = disk_order_clauses,
    .clause_count = KHO_COUNT_OF(disk_order_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = disk_order_begin,
    .expand = disk_order_expand,
    .canonicalize = disk_order_sort,
    .violation = disk_order_violation,
};
