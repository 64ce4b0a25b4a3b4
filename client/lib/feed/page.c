/* page.c: owns the reads of one page of a feed, and the memory of its results.
 *
 * Normally the listing has shown a change to be chosen. Its record is then read by fingerprint from
 * one replica, together with the other records of that shard, and is the result if it still has the
 * listed version. Any other record only supplies the key, which is then settled: read from a quorum
 * as in a get, and rewritten if necessary.
 *
 * If a replica cannot supply a record, the next one is asked. If none can, or settling fails, the
 * change fails. The page then consists of the changes before it, so no key is ever skipped. */
#include "client/lib/feed/page.h"

#include <internal/base/object_access.h>
#include <internal/base/object_summary.h>
#include <internal/base/placeholder.h>
#include <internal/base/quantities.h>
#include <internal/proto/value_codec.h>

/* A read fails if it makes no progress for half of the page's remaining time, within these bounds.
 * On a slow link, an early retry would only compete with the response that is still arriving. */
#define PAGE_STALL_MIN_NS (2000 * MS_NS)
#define PAGE_STALL_MAX_NS (30000 * MS_NS)

enum {
    PAGE_RECENT_MS = 10 * 60 * 1000, /* younger records are assumed to be stored in time order */
    PAGE_PERIOD_MS = 32,   /* one node supplies all recent records written within such a period */
    PAGE_FETCHES_MAX = 32, /* READ requests in flight */
    PAGE_SETTLE_MAX = 256, /* keys per batch of quorum reads */
    PAGE_CHUNK_BYTES = 64 << 10
};

enum entry_state {
    ENTRY_UNREAD,
    ENTRY_QUEUED, /* a replica is selected, but the read is not sent yet */
    ENTRY_FETCHING,
    ENTRY_UNSETTLED, /* only the key is known; a quorum read must follow */
    ENTRY_READ,
    ENTRY_SKIPPED, /* complete, without a result */
    ENTRY_FAILED
};

struct page_entry {
    enum entry_state state;
    int error; /* the error to report if the entry ends in ENTRY_FAILED */
    /* The shard to read from next. `tried` has the replicas that were selected so far. */
    uint32_t node, shard;
    bool holder;
    replica_mask_t tried;
};

/* --- Results ---------------------------------------------------------------------------------- */

static uint8_t *page_allocate(struct client *client, struct page *page, size_t len)
{
    uint8_t *bytes = arena_allocate(client, &page->chunks, len, PAGE_CHUNK_BYTES);
    if (bytes != NULL)
        page->bytes += len;
    return bytes;
}

static void entry_fail(struct page_entry *entry, int error)
{
    entry->state = ENTRY_FAILED;
    entry->error = error;
}

/* Stores only the record's key, for a later quorum read, because the record may be outdated. */
static void page_store_key(struct client *client, struct page *page, uint32_t index,
                           const struct record *record)
{
    uint8_t *key = page_allocate(client, page, record->key_len);
    if (key == NULL) {
        entry_fail(&page->entries[index], -ENOMEM);
        return;
    }
    page->results[index] = (struct kho_result){.key = memcpy(key, record->key, record->key_len),
                                               .key_len = record->key_len};
    page->changes[index].size = (uint32_t)kho_max(page->changes[index].size, record->raw_len);
    page->entries[index].state = ENTRY_UNSETTLED;
}

/* Returns true if a tombstone with this origin is a placeholder. Only a sweep raises its writer id.
 * Outside a collection of objects, such a tombstone may have deleted a value (KHO_IF_NEWER). */
static bool is_placeholder(const struct client *client, const struct page *page,
                           struct version origin)
{
    struct map_collection collection;
    return origin.counter == PLACEHOLDER_COUNTER &&
           (origin.writer == 0 ||
            (map_find_collection(&client->map, page->collection, &collection) &&
             collection.objects));
}

/* Stores `record`, whose version a quorum has, as the result of the change at `index`. Unless
 * `summary` is NULL, it takes the place of the value in a look-up. The change is skipped instead if
 * the consumer does not need the record. */
static void page_store_record(struct client *client, struct page *page, uint32_t index,
                              const struct record *record, const uint8_t *summary)
{
    struct page_entry *entry = &page->entries[index];
    struct version origin = record_origin(record);
    bool deleted = record_is_tombstone(record);
    bool with_value = !deleted && !page->options.headers_only;
    /* The listing has skipped long values, but this one may have been written since. */
    bool too_long =
        page->options.value_len_max != 0 && record->raw_len > page->options.value_len_max;

    KHO_ASSERT(entry->state == ENTRY_UNSETTLED || page->changes[index].chosen); /* R9.3 */

    /* A quorum read may have found a newer version than the listed one. The feed remembers this one
     * as delivered. */
    page->changes[index].version = record->version;

    /* A rewrite (R8.7) and a placeholder (R14.11) give an absent key a tombstone, which changes
     * nothing. It is skipped, because the consumer may already have a purged delete with a higher
     * origin, and would see the key's version go back. */
    bool was_absent = version_is_zero(origin) || (deleted && is_placeholder(client, page, origin));
    if (was_absent || (deleted && record->version.counter <= page->omit_to) || too_long ||
        (page->surveys && !deleted)) {
        entry->state = ENTRY_SKIPPED;
        return;
    }

    /* FEED_LOOK_UP asks for the summary of an object's head, which is its metadata without data. */
    uint32_t summary_len = page->options.headers_only == FEED_LOOK_UP
                               ? object_summary_len(summary, record->raw_len)
                               : 0;
    uint8_t *bytes = page_allocate(
        client, page, (size_t)record->key_len + (with_value ? record->raw_len : summary_len));
    if (bytes == NULL || (with_value && value_unpack(record, bytes + record->key_len) != 0)) {
        entry_fail(entry, bytes == NULL ? -ENOMEM : KHO_EDAMAGED);
        return;
    }

    struct kho_result *result = &page->results[index];
    *result = (struct kho_result){
        .version = {origin.counter, origin.writer},
        .key = memcpy(bytes, record->key, record->key_len),
        .key_len = record->key_len,
        .value = with_value ? bytes + record->key_len : NULL,
        .value_len = record->raw_len,
        .expires_s = record->expires_s,
        .deleted = deleted,
    };
    if (summary_len > 0) {
        result->value = memcpy(bytes + record->key_len, summary, summary_len);
        result->value_len = summary_len;
    }
    memcpy(result->hash, record->hash.bytes, sizeof result->hash);
    entry->state = ENTRY_READ;
}

uint32_t page_complete(const struct page *page, int *ret_error)
{
    uint32_t count = 0;
    while (count < page->count && (page->entries[count].state == ENTRY_READ ||
                                   page->entries[count].state == ENTRY_SKIPPED))
        count++;
    if (count < page->count)
        *ret_error =
            page->entries[count].state == ENTRY_FAILED ? page->entries[count].error : KHO_EDEADLINE;
    return count;
}

const struct kho_result *page_results(struct page *page, uint32_t complete, size_t *ret_count)
{
    size_t count = 0;
    for (uint32_t i = 0; i < complete; i++) {
        KHO_ASSERT(page->entries[i].state == ENTRY_READ || page->entries[i].state == ENTRY_SKIPPED);
        if (page->entries[i].state == ENTRY_READ)
            page->results[count++] = page->results[i];
    }
    *ret_count = count;
    return page->results;
}

/* --- Reading by fingerprint ------------------------------------------------------------------- */

/* Returns the index in `nodes` of the replica to read from if several are equally good. The choice
 * spreads the load, but sends all reads of one disk block to one node, so only that node loads it.
 * A block holds records written at the same time, until compaction sorts them by partition. The
 * partition therefore selects the node for an old record, and the write time for a recent one. The
 * latter uses rendezvous hashing, because each partition has its own list of nodes. */
static uint32_t preferred_replica(const struct change *change, const uint16_t *nodes,
                                  uint32_t count, struct kho_now now)
{
    uint64_t written_ms = change->version.counter >> KHO_COUNTER_TIME_BITS, best_hash = 0;
    uint32_t best = 0;
    KHO_ASSERT(count > 0);
    if (written_ms + PAGE_RECENT_MS < now.wall_ms)
        return change->position.partition % count;
    for (uint32_t k = 0; k < count; k++) {
        uint64_t state = (written_ms / PAGE_PERIOD_MS) << 16 | nodes[k];
        uint64_t hash = kho_splitmix(&state);
        best = hash > best_hash ? k : best;
        best_hash = kho_max(hash, best_hash);
    }
    return best;
}

/* Chooses the next replica to read a change from, or fails the change if none is left. Replicas
 * that have the listed version come first, preferably in the client's zone. The others can still
 * supply the key. */
static void entry_choose(const struct client *client, const struct page *page, uint32_t index,
                         struct kho_now now)
{
    const struct change *change = &page->changes[index];
    struct page_entry *entry = &page->entries[index];
    uint32_t partition = change->position.partition, best = 0, best_rank = 0;
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t count = placements_nodes(&client->map, partition, page->replicas, nodes, &placements);

    uint32_t first = preferred_replica(change, nodes, count, now);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t k = (first + i) % count;

        /* Having the version adds 2 and the zone only 1, so the version decides first. */
        uint32_t rank = (change->holders & replica_bit(k)) != 0 ? 3 : 1;
        rank += !client->endpoints[nodes[k]]->other_zone;
        if ((entry->tried & replica_bit(k)) == 0 && rank > best_rank) {
            best = k;
            best_rank = rank;
        }
    }
    if (best_rank == 0) {
        entry->state = ENTRY_FAILED;
        return;
    }

    entry->state = ENTRY_QUEUED;
    entry->tried |= replica_bit(best);
    entry->holder = (change->holders & replica_bit(best)) != 0;
    entry->node = nodes[best];
    entry->shard = routing_shard(client, entry->node, partition);
}

/* Returns true if the record that is read next may be the result. */
static bool entry_may_be_result(const struct page *page, uint32_t index)
{
    return page->changes[index].chosen && page->entries[index].holder;
}

/* Notes that a replica has not supplied the record. If it had listed the record and is not damaged,
 * the listing is out of date. The error then becomes -EAGAIN, which asks for a new listing. */
static void entry_missed(struct page_entry *entry, bool damaged)
{
    entry->state = ENTRY_UNREAD;
    if (entry->holder && !damaged)
        entry->error = -EAGAIN;
}

static void page_fetched(struct client *client, struct fetch *fetch, uint32_t index, int status,
                         uint8_t state, const struct record *record, struct kho_now now)
{
    struct page *page = fetch->owner;
    (void)state, (void)now;
    KHO_ASSERT(index < page->count && page->entries[index].state == ENTRY_FETCHING);
    if (record == NULL)
        entry_missed(&page->entries[index], status == KHO_EDAMAGED || status == -EIO);
    else if (entry_may_be_result(page, index) &&
             version_compare(record->version, page->changes[index].version) == 0)
        page_store_record(client, page, index, record, fetch->summary);
    else
        page_store_key(client, page, index, record);
}

static void page_fetch_ended(struct client *client, struct fetch *fetch, int status,
                             struct kho_now now)
{
    struct page *page = fetch->owner;
    for (uint32_t i = 0; i < fetch->count && status != 0; i++)
        if (!fetch->responded[i])
            entry_missed(&page->entries[fetch->keys[i].tag], false);
    page->wake(client, page, now);
}

/* Sends one read for entry `first` and for the later queued entries that go to the same shard. */
static void page_fetch(struct client *client, struct page *page, struct fetch *fetch,
                       uint32_t first, struct kho_now now)
{
    struct fetch_key keys[FETCH_MAX];
    uint32_t count = 0, node = page->entries[first].node, shard = page->entries[first].shard;
    for (uint32_t i = first; i < page->count && count < FETCH_MAX; i++) {
        struct page_entry *entry = &page->entries[i];
        if (entry->state != ENTRY_QUEUED || entry->node != node || entry->shard != shard)
            continue;
        entry->state = ENTRY_FETCHING;

        /* If the record cannot be the result, only its key is needed, for the quorum read. */
        keys[count++] = (struct fetch_key){.partition = page->changes[i].position.partition,
                                           .fingerprint = page->changes[i].position.fingerprint,
                                           .header_only = page->options.headers_only ||
                                                          !entry_may_be_result(page, i),
                                           .tag = i};
    }

    KHO_ASSERT(count > 0);
    fetch->node = node;
    fetch->collection = page->collection;

    /* A silent replica normally gets half of the remaining time, so that another one can still be
     * tried. */
    uint64_t left_ns = kho_max(page->deadline_ns, now.mono_ns) - now.mono_ns;
    fetch->stall_ns = kho_min(kho_max(left_ns / 2, PAGE_STALL_MIN_NS), PAGE_STALL_MAX_NS);
    fetch->deadline_ns = now.mono_ns + fetch->stall_ns;

    /* A slow node gets no extra time, which would use up the time for the next replica. */
    fetch->strict = true;
    fetch->looks_up = page->options.headers_only == FEED_LOOK_UP;
    fetch->record = page_fetched;
    fetch->end = page_fetch_ended;
    fetch->label = &page->label;
    fetch->owner = page;

    if (fetch_start(client, fetch, keys, count, now) != 0)
        for (uint32_t i = 0; i < count; i++)
            entry_fail(&page->entries[keys[i].tag], -ENOMEM);
}

/* Starts as many reads as possible. Returns true if some are in flight. */
static bool page_fetch_all(struct client *client, struct page *page, struct kho_now now)
{
    bool in_flight = false;
    for (uint32_t i = 0; i < page->count; i++)
        if (page->entries[i].state == ENTRY_UNREAD)
            entry_choose(client, page, i, now);

    for (uint32_t f = 0, next = 0; f < page->fetch_count; f++) {
        struct fetch *fetch = &page->fetches[f];
        for (; !fetch->active && next < page->count; next++)
            if (page->entries[next].state == ENTRY_QUEUED)
                page_fetch(client, page, fetch, next, now);
        in_flight |= fetch->active;
    }
    return in_flight;
}

/* --- Settling --------------------------------------------------------------------------------- */

static void page_settled(struct client *client, struct settle *settle, struct kho_now now)
{
    struct page *page = settle->owner;
    KHO_ASSERT(page->settling);
    for (uint32_t i = page->settle_first, k = 0; k < settle->count; i++) {
        if (page->entries[i].state != ENTRY_UNSETTLED)
            continue;
        const struct settle_key *key = &settle->keys[k++];
        KHO_ASSERT(i < page->count && key->key == page->results[i].key);
        if (key->status != 0)
            entry_fail(&page->entries[i], key->status);
        else
            page_store_record(client, page, i, &key->record, key->summary);
    }
    page->settling = false;
    page->wake(client, page, now);
}

/* Starts quorum reads for the next keys that need them. Does nothing if an earlier change has
 * failed, or if the page is already full because values have grown since they were listed. */
static void page_settle(struct client *client, struct page *page, struct kho_now now)
{
    int error = 0;
    uint32_t first = page_complete(page, &error), count = 0;
    if (first == page->count || page->entries[first].state != ENTRY_UNSETTLED ||
        (first > 0 && page->bytes >= 2 * (uint64_t)PAGE_BYTES_MAX))
        return;

    struct settle_key *keys = page->settle.keys;
    if (keys == NULL)
        keys = client_allocate(client, kho_min(page->count, PAGE_SETTLE_MAX) * sizeof *keys);
    if (keys == NULL) {
        entry_fail(&page->entries[first], -ENOMEM);
        return;
    }

    /* The result must be at least the listed version. Otherwise the cursor would pass a change that
     * was not delivered (R9.3). */
    uint64_t bytes = 0;
    for (uint32_t i = first; i < page->count && count < PAGE_SETTLE_MAX && bytes < PAGE_BYTES_MAX;
         i++) {
        if (page->entries[i].state != ENTRY_UNSETTLED)
            continue;
        bytes += page->changes[i].size;
        keys[count++] = (struct settle_key){
            .key = page->results[i].key,
            .key_len = (uint16_t)page->results[i].key_len,
            .at_least =
                KHO_MUTATION(feed_at_least) ? (struct version){0} : page->changes[i].version,
        };
    }

    page->settle_first = first;
    page->settle = (struct settle){.collection = page->collection,
                                   .keys = keys,
                                   .count = count,
                                   .deadline_ns = page->deadline_ns,
                                   .headers_only = page->options.headers_only,
                                   .looks_up = page->options.headers_only == FEED_LOOK_UP,
                                   .end = page_settled,
                                   .label = &page->label,
                                   .owner = page};

    page->settling = settle_start(client, &page->settle, now) == 0;
    if (page->settling)
        client->observed.feed.settled += count;
    else
        entry_fail(&page->entries[first], -ENOMEM);
}

/* --- Lifecycle -------------------------------------------------------------------------------- */

int page_start(struct client *client, struct page *page, const struct changes_query *query,
               struct change *changes, uint32_t count, const struct delivered *delivered)
{
    KHO_ASSERT(count > 0 && page->entries == NULL);
    /* Only the deletes at or below the fence may be left out (R9.6). */
    KHO_ASSERT(page->omit_to <= query->fence);

    uint32_t fetch_count = (uint32_t)kho_min(count, PAGE_FETCHES_MAX);
    page->entries = client_allocate(client, count * sizeof *page->entries);
    page->results = client_allocate(client, count * sizeof *page->results);
    page->fetches = client_allocate_zeroed(client, fetch_count * sizeof *page->fetches);
    if (page->entries == NULL || page->results == NULL || page->fetches == NULL) {
        page_fini(client, page);
        return -ENOMEM;
    }

    page->collection = query->collection;
    page->replicas = query->replicas;
    page->label = *query->label;
    page->options = query->options;
    page->options.headers_only |= page->surveys;
    page->changes = changes;
    page->count = count;
    page->fetch_count = fetch_count;

    /* A change needs no read if it has been delivered, or if it would yield no result. In the
     * second case it must be chosen, because any other version has to be settled. */
    for (uint32_t i = 0; i < count; i++) {
        struct version known = delivered_find(delivered, changes[i].position);
        bool omitted =
            changes[i].chosen &&
            (changes[i].deleted ? changes[i].version.counter <= page->omit_to : page->surveys);
        bool skip = omitted || version_compare(known, changes[i].version) >= 0;

        /* KHO_EDAMAGED is the error if no replica supplies the record and no other cause is
         * seen. */
        page->entries[i] = (struct page_entry){.state = skip ? ENTRY_SKIPPED : ENTRY_UNREAD,
                                               .error = KHO_EDAMAGED};

        /* The feed remembers this version for the next round, so it must not fall. */
        changes[i].version = version_max(changes[i].version, known);
    }
    return 0;
}

bool page_run(struct client *client, struct page *page, struct kho_now now)
{
    if (page->settling || page_fetch_all(client, page, now))
        return false;
    page_settle(client, page, now);
    return !page->settling;
}

void page_stop(struct client *client, struct page *page)
{
    for (uint32_t i = 0; i < page->fetch_count; i++)
        fetch_stop(client, &page->fetches[i]);
    settle_stop(client, &page->settle);
    page->settling = false;
}

void page_fini(struct client *client, struct page *page)
{
    page_stop(client, page);
    arena_release(client, &page->chunks);
    client_release(client, page->settle.keys);
    client_release(client, page->fetches);
    client_release(client, page->results);
    client_release(client, page->entries);
    *page = (struct page){.deadline_ns = page->deadline_ns, .wake = page->wake};
}
