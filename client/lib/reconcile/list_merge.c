/* list_merge.c: sends the LIST requests for one page, and merges the responses.
 *
 * All shards are queried for the same range. Each returns the entries that it holds in (partition,
 * fingerprint) order, up to a position `next` of its own choice. The page ends at the smallest
 * `next`, because beyond it a missing entry does not prove that the replica lacks the key. Up to
 * that position, the responses are merged like sorted files. The same rule holds for a range of a
 * group, whose responses are in key order: its page ends with the earliest of their last keys.
 *
 * A listing needs a quorum of votes in each run, and its page ends before a run without one. It
 * normally queries only as many replicas as needed, reachable ones first. It queries one more
 * whenever a replica fails, has a suspect tail (R3), or has a damage marker in the range (R2). A
 * suspect or damaged replica does not vote, but its entries are merged, because they can only raise
 * a version. Responses from all R replicas count as a quorum even if some are suspect. A repair
 * needs no votes: it queries all replicas outside `skip`, and learns which of them responded. A
 * quorum that needs the vote of an unconfirmed replica also hears the others (R16.8).
 *
 * If a response is out of order or makes no progress, that replica fails with KHO_EMALFORMED. */
#include "client/lib/reconcile/list_merge.h"

/* The shards share MERGE_ENTRIES_MAX equally, but no share is below MERGE_LIMIT_MIN. */
enum { MERGE_ENTRIES_MAX = 1 << 16, MERGE_LIMIT_MIN = 16 };

struct merge_run {
    uint32_t from, to; /* the partitions; `to` is exclusive */
    struct placements placements;
    uint8_t replicas;
    uint32_t shards[REPLICA_INDEXES_MAX]; /* per replica index, an index into `per_replica` */
    bool with_records;
    const struct merge_replica *source; /* the replica that was asked for the records, or NULL */
};

void merge_stop(struct client *client, struct merge *merge)
{
    for (uint32_t k = 0; k < merge->shard_count; k++) {
        struct merge_replica *replica = &merge->per_replica[k];
        request_drop(client, &replica->request);
        client_release(client, replica->body);
        client_release(client, replica->items);
        client_release(client, replica->records);
    }

    client_release(client, merge->per_replica);
    client_release(client, merge->runs);
    client_release(client, merge->entries);
    merge->per_replica = NULL;
    merge->runs = NULL;
    merge->entries = NULL;
    merge->last_key = NULL;

    merge->count = merge->shard_count = merge->shard_capacity = merge->run_count = 0;
    merge->record_bytes = 0;
    merge->first_end_ns = merge->awaited_since_ns = 0;
    merge->responded = merge->suspects = merge->damaged = 0;
    merge->active = merge->hedged = merge->key_unreadable = false;
}

static void merge_end(struct client *client, struct merge *merge, int status, struct kho_now now)
{
    for (uint32_t k = 0; k < merge->shard_count; k++) {
        struct merge_replica *replica = &merge->per_replica[k];
        if (replica->requested && !replica->ended) {
            request_drop(client, &replica->request);
            replica->ended = true;
            replica->status = KHO_ECANCELED;
        }
    }
    merge->active = false;
    merge->end(client, merge, status, now);
}

/* --- Runs ------------------------------------------------------------------------------------- */

/* Stores the index in `per_replica` of the node's shard for a partition, and adds the shard if it
 * is new. Returns false if memory runs out. */
static bool merge_add_shard(struct client *client, struct merge *merge, uint32_t node,
                            uint32_t partition, uint32_t *ret_index)
{
    uint32_t shard = routing_shard(client, node, partition), i = 0;
    while (i < merge->shard_count &&
           (merge->per_replica[i].node != node || merge->per_replica[i].shard != shard))
        i++;

    if (i == merge->shard_capacity) {
        struct merge_replica *grown = client_grow(client, merge->per_replica, i * sizeof *grown,
                                                  (2 * i + merge->replicas) * sizeof *grown);
        if (grown == NULL)
            return false;
        merge->per_replica = grown;
        merge->shard_capacity = 2 * i + merge->replicas;
    }

    if (i == merge->shard_count)
        merge->per_replica[merge->shard_count++] =
            (struct merge_replica){.merge = merge, .node = node, .shard = shard};
    *ret_index = i;
    return true;
}

/* Returns true if `next` can be part of `run`. A partition that is being rebalanced never can. */
static bool merge_run_continues(const struct merge_run *run, const struct merge_run *next)
{
    uint32_t shared = 0;
    for (uint32_t k = 0; k < run->replicas; k++)
        for (uint32_t j = 0; j < next->replicas; j++)
            shared += run->shards[k] == next->shards[j];
    return shared == next->replicas && run->to == next->from &&
           run->with_records == next->with_records && !placements_joint(run->placements) &&
           !placements_joint(next->placements);
}

/* Divides the range into runs. Returns false if memory runs out. */
static bool merge_plan(struct client *client, struct merge *merge)
{
    uint32_t first = merge->from.partition;

    /* Without a span, the loop runs once, and makes the whole range one run on `nodes`. */
    uint32_t end = merge->span > 0 ? merge->partition_to : first + 1;
    uint32_t span = (uint32_t)kho_min(kho_max(merge->span, 1), end - first);
    if ((merge->runs = client_allocate(client, span * sizeof *merge->runs)) == NULL)
        return false;

    for (uint32_t p = first; p < end; p++) {
        uint8_t mode = merge->modes != NULL ? merge->modes[p] : WIRE_LISTED_RECORDS;
        if (mode == WIRE_LISTED_NOTHING)
            continue;

        struct merge_run run = {.from = p,
                                .to = merge->span > 0 ? p + 1 : merge->partition_to,
                                .placements = merge->placements,
                                .replicas = merge->replicas,
                                .with_records = merge->with_records && mode == WIRE_LISTED_RECORDS};
        uint16_t nodes[REPLICA_INDEXES_MAX];
        memcpy(nodes, merge->nodes, sizeof nodes);
        if (merge->span > 0)
            run.replicas =
                (uint8_t)placements_nodes(&client->map, p, merge->replicas, nodes, &run.placements);

        for (uint32_t k = 0; k < run.replicas; k++)
            if (!merge_add_shard(client, merge, nodes[k], p, &run.shards[k]))
                return false;

        /* Beyond the span, a partition can extend the last run, but cannot begin a new one. */
        if (p > first && merge_run_continues(&merge->runs[merge->run_count - 1], &run))
            merge->runs[merge->run_count - 1].to++;
        else if (p - first < span)
            merge->runs[merge->run_count++] = run;
        else
            break;
    }

    KHO_ASSERT(first < end && merge->run_count > 0 && merge->shard_count > 0);
    merge->partition_to = merge->runs[merge->run_count - 1].to;
    return true;
}

/* --- Merging ---------------------------------------------------------------------------------- */

static struct position merge_item_position(const struct merge_item *item)
{
    return (struct position){item->entry.partition, item->entry.fingerprint};
}

/* Returns true if the record is too large to be included in a listing. Either the node omitted it
 * (`bytes` is NULL), or the node ignored the size limit. */
static bool record_too_large_to_list(const uint8_t *bytes, uint32_t len)
{
    struct record record;
    return bytes == NULL || record_decode_header(bytes, len, &record) < 0 ||
           record.raw_len > KHO_LIST_RECORD_MAX;
}

/* Merges the item that replica `k` listed for a key into that key's entry. */
static void merge_add(const struct merge *merge, struct merge_entry *entry, uint32_t k,
                      const struct merge_item *item)
{
    const struct merge_run *run = &merge->runs[entry->run];
    const struct merge_replica *replica = &merge->per_replica[run->shards[k]];
    int order = version_compare(item->entry.version, entry->version);
    if (item->entry.state == WIRE_VALUE_UNKNOWN)
        entry->lost_value |= replica_bit(k);
    if (order < 0)
        return;

    /* A higher version starts afresh. Its value counts as lost until some replica lists it. */
    if (order > 0) {
        entry->version = item->entry.version;
        entry->state = WIRE_VALUE_UNKNOWN;
        entry->have = entry->have_value = 0;
        entry->record = NULL;
        entry->record_len = 0;
        entry->large = false;
    }

    entry->have |= replica_bit(k);
    if (item->entry.state == WIRE_VALUE_UNKNOWN)
        return;
    entry->have_value |= replica_bit(k);
    entry->state = item->entry.state;

    /* Only the run's source sends records, except in the listing of a group, where every replica
     * does. */
    if (merge->group != NULL || replica == run->source) {
        entry->record_len = item->entry.record_len;
        entry->record = entry->record_len > 0 ? replica->records + item->record_offset : NULL;
        entry->large = entry->state == WIRE_PRESENT &&
                       record_too_large_to_list(entry->record, entry->record_len);
    }
}

/* Returns the replica's first item of the run that has not been merged yet. Returns NULL if there
 * is none before the end of the page. Items of partitions that the replica was not asked for are
 * skipped. */
static const struct merge_item *merge_peek(const struct merge *merge, const struct merge_run *run,
                                           uint32_t k)
{
    struct merge_replica *replica = &merge->per_replica[run->shards[k]];
    for (; replica->ended && replica->status == 0 && replica->next_item < replica->count;
         replica->next_item++) {
        const struct merge_item *item = &replica->items[replica->next_item];
        if (item->entry.partition >= run->to ||
            position_compare(merge_item_position(item), merge->next) >= 0)
            break;
        if (item->entry.partition >= run->from)
            return item;
    }
    return NULL;
}

/* Appends the entry of the run's next key. Returns false if there is none. */
static bool merge_next_key(struct merge *merge, const struct merge_run *run)
{
    const struct merge_item *heads[REPLICA_INDEXES_MAX];
    struct position position = merge->next;

    /* Each response is sorted, so the next key is the lowest of their first unmerged items. */
    for (uint32_t k = 0; k < run->replicas; k++) {
        heads[k] = merge_peek(merge, run, k);
        if (heads[k] != NULL && position_compare(merge_item_position(heads[k]), position) < 0)
            position = merge_item_position(heads[k]);
    }
    if (position_compare(position, merge->next) == 0)
        return false;

    struct merge_entry *entry = &merge->entries[merge->count++];
    *entry = (struct merge_entry){.position = position, .run = (uint16_t)(run - merge->runs)};
    for (uint32_t k = 0; k < run->replicas; k++) {
        if (heads[k] == NULL || position_compare(merge_item_position(heads[k]), position) != 0)
            continue;
        merge_add(merge, entry, k, heads[k]);
        merge->per_replica[run->shards[k]].next_item++;
    }

    entry->chosen = placements_have_quorum(run->placements, entry->have);
    return true;
}

/* Returns the header and the key of an item of a range, which merge_item_in_range() has checked. */
static struct record merge_item_record(const struct merge_replica *replica, uint32_t index)
{
    const struct merge_item *item = &replica->items[index];
    struct record record;
    int len = record_decode_header(replica->records + item->record_offset, item->entry.record_len,
                                   &record);
    KHO_ASSERT(len >= 0);
    return record;
}

static bool merge_is_behind_page(const struct merge *merge, struct record record)
{
    return merge->last_key != NULL && key_range_compare(merge->range, record.key, record.key_len,
                                                        merge->last_key, merge->last_key_len) > 0;
}

static int merge_item_compare(const void *a, const void *b)
{
    return position_compare(merge_item_position(a), merge_item_position(b));
}

/* Ends the page of a range where its shortest response ends, and sorts the items that remain by
 * their positions. */
static void merge_cut_range(struct merge *merge)
{
    struct merge_replica *end = merge->per_replica + merge->shard_count;
    for (const struct merge_replica *replica = merge->per_replica; replica < end; replica++) {
        if (!replica->ended || replica->status != 0 || !replica->has_more)
            continue;
        struct record last = merge_item_record(replica, replica->count - 1);
        if (!merge_is_behind_page(merge, last)) {
            merge->last_key = last.key;
            merge->last_key_len = last.key_len;
        }
    }

    for (struct merge_replica *replica = merge->per_replica; replica < end; replica++) {
        while (replica->count > 0 &&
               merge_is_behind_page(merge, merge_item_record(replica, replica->count - 1)))
            replica->count--;
        if (replica->count > 0)
            qsort(replica->items, replica->count, sizeof *replica->items, merge_item_compare);
    }
}

/* Merges the responses for the first `runs` runs. Returns 0 or -ENOMEM. */
static int merge_responses(struct client *client, struct merge *merge, uint32_t runs)
{
    uint32_t max_entries = 0;
    if (merge->range != NULL)
        merge_cut_range(merge);

    /* The page ends where the shortest response ends. Beyond that, a missing entry does not prove
     * that a replica lacks the key. */
    merge->next = (struct position){merge->runs[runs - 1].to, {0}};
    for (uint32_t k = 0; k < merge->shard_count; k++) {
        const struct merge_replica *replica = &merge->per_replica[k];
        if (!replica->ended || replica->status != 0)
            continue;

        /* A range with several runs can have more shards than a mask has bits. The masks cover only
         * the first shards, which are all that a repair has. */
        replica_mask_t bit = k < merge->replicas ? replica_bit(k) : 0;
        merge->responded |= bit;
        merge->suspects |= replica->suspect ? bit : 0;
        merge->damaged |= replica->damaged ? bit : 0;
        max_entries += replica->count;
        if (position_compare(replica->next, merge->next) < 0)
            merge->next = replica->next;
    }

    /* Each entry consumes at least one item, so they all fit. */
    if (max_entries > 0 &&
        (merge->entries = client_allocate(client, max_entries * sizeof *merge->entries)) == NULL)
        return -ENOMEM;

    for (uint32_t r = 0; r < runs; r++)
        while (merge_next_key(merge, &merge->runs[r]))
            ;
    return 0;
}

/* --- Votes ------------------------------------------------------------------------------------ */

/* Returns the number of requests in flight, or of those among them that ask for records. */
static uint32_t merge_count_in_flight(const struct merge *merge, bool only_with_records)
{
    uint32_t count = 0;
    for (uint32_t k = 0; k < merge->shard_count; k++) {
        const struct merge_replica *replica = &merge->per_replica[k];
        count += replica->requested && !replica->ended &&
                 (!only_with_records || (replica->sends_records && merge->group == NULL));
    }
    return count;
}

/* Returns true if the run has enough votes. If `count_in_flight` is set, it assumes that every
 * request in flight will succeed. */
static bool merge_has_quorum(const struct merge *merge, const struct merge_run *run,
                             bool count_in_flight)
{
    replica_mask_t votes = 0, reported = 0;
    for (uint32_t k = 0; k < run->replicas; k++) {
        const struct merge_replica *replica = &merge->per_replica[run->shards[k]];
        if (!(count_in_flight ? replica->requested : replica->ended) || replica->status != 0 ||
            replica->damaged)
            continue;
        reported |= replica_bit(k);
        if (!replica->suspect)
            votes |= replica_bit(k);
    }
    return placements_voted(run->placements, votes, reported);
}

/* Returns the number of runs before the first for which merge_has_quorum() is false. */
static uint32_t merge_count_voted(const struct merge *merge, bool count_in_flight)
{
    uint32_t r = 0;
    while (r < merge->run_count && merge_has_quorum(merge, &merge->runs[r], count_in_flight))
        r++;
    return r;
}

/* Returns the reason why there are too few votes. Damage takes priority over an unreachable
 * replica, because a retry with a smaller range may avoid the damage. */
static int merge_quorum_error(const struct merge *merge)
{
    int status = KHO_EUNKNOWN;
    bool damaged = false;
    for (uint32_t k = 0; k < merge->shard_count; k++) {
        const struct merge_replica *replica = &merge->per_replica[k];
        damaged |= replica->damaged;
        if (!replica->ended || replica->status == 0)
            continue;
        if (replica->status == KHO_EEPOCHOLD || replica->status == -ENOMEM)
            return replica->status;
        status = status == KHO_EDENIED ? status : replica->status;
    }

    if (merge->key_unreadable && status != KHO_EDENIED)
        return KHO_EDAMAGED;
    return damaged && status != KHO_EDENIED ? KHO_EUNKNOWN : status;
}

bool merge_has_silent_replica(const struct merge *merge)
{
    for (uint32_t k = 0; k < merge->shard_count; k++) {
        const struct merge_replica *replica = &merge->per_replica[k];
        if (replica->requested && !replica->ended && replica->count == 0)
            return true;
    }
    return false;
}

bool merge_failed_temporarily(const struct merge *merge)
{
    for (uint32_t k = 0; k < merge->shard_count; k++) {
        const struct merge_replica *replica = &merge->per_replica[k];
        if (replica->ended && (replica->status == KHO_EDEADLINE || replica->status == KHO_EBUSY ||
                               replica->status == KHO_ESTOPPING))
            return true;
    }
    return false;
}

static void merge_send(struct client *client, struct merge *merge, uint32_t index,
                       struct kho_now now);

static bool merge_reachable(struct client *client, const struct merge_replica *replica,
                            struct kho_now now)
{
    struct session *session = routing_session(client, replica->node, replica->shard, now);
    uint64_t since = session != NULL ? session_not_serving_since(session) : 0;
    return since == CLIENT_NEVER || now.mono_ns < since + MERGE_SILENCE_NS;
}

/* Queries further replicas, reachable ones first, until the requests can supply enough votes in
 * every run. A repair, a hedge and a run that is being rebalanced query all replicas outside
 * `skip`. */
static void merge_query(struct client *client, struct merge *merge, struct kho_now now)
{
    for (int pass = 0; pass < 2; pass++)
        for (const struct merge_run *run = merge->runs; run < merge->runs + merge->run_count;
             run++) {
            bool all = !merge->by_quorum || merge->hedged || placements_joint(run->placements);
            for (uint32_t k = 0; k < run->replicas && (all || !merge_has_quorum(merge, run, true));
                 k++) {
                const struct merge_replica *replica = &merge->per_replica[run->shards[k]];
                if (!replica->requested && (merge->skip & replica_bit(k)) == 0 &&
                    (pass == 1 || merge_reachable(client, replica, now)))
                    merge_send(client, merge, run->shards[k], now);
            }
        }
}

/* Returns true if the run's quorum needs the vote of an unconfirmed replica, and another replica is
 * worth waiting for (R16.8). It queries that one if necessary. */
static bool merge_awaits_peer(struct client *client, struct merge *merge,
                              const struct merge_run *run, struct kho_now now)
{
    replica_mask_t confirmed = 0;
    for (uint32_t k = 0; k < run->replicas; k++) {
        const struct merge_replica *replica = &merge->per_replica[run->shards[k]];
        if (replica->ended && replica->status == 0 && !replica->damaged && !replica->suspect &&
            !replica->unconfirmed)
            confirmed |= replica_bit(k);
    }
    if (placements_have_quorum(run->placements, confirmed) || KHO_MUTATION(list_trusts_unconfirmed))
        return false;

    bool waits = false;
    if (merge->awaited_since_ns == 0)
        merge->awaited_since_ns = now.mono_ns;
    for (uint32_t k = 0; k < run->replicas; k++) {
        const struct merge_replica *replica = &merge->per_replica[run->shards[k]];
        const struct session *session = routing_session(client, replica->node, replica->shard, now);
        if (session == NULL ||
            !session_may_know_more(session, merge->awaited_since_ns, merge->call_timeout_ns, now))
            continue;
        if (!replica->requested)
            merge_send(client, merge, run->shards[k], now);
        waits |= !replica->ended;
    }
    return waits;
}

/* Runs after a replica's response has completed or failed. Ends the merge if the page is complete
 * or cannot be completed. */
static void merge_advance(struct client *client, struct merge *merge, struct kho_now now)
{
    uint32_t runs = merge->by_quorum ? merge_count_voted(merge, false) : merge->run_count;
    bool voted = merge->by_quorum && runs == merge->run_count;
    if (merge->by_quorum && !voted)
        merge_query(client, merge, now);

    bool awaits_peer = false;
    for (uint32_t r = 0; merge->by_quorum && r < runs; r++)
        awaits_peer |= merge_awaits_peer(client, merge, &merge->runs[r], now);
    if (awaits_peer)
        return;

    /* Without all votes, wait for every request. With them, wait only for the replicas that send
     * records, which would otherwise have to be read by key. A hedge ends that wait too. */
    if (!(voted && merge->hedged) && merge_count_in_flight(merge, voted) > 0)
        return;

    int status = runs > 0 ? merge_responses(client, merge, runs) : merge_quorum_error(merge);
    merge_end(client, merge, status, now);
}

void merge_hedge(struct client *client, struct merge *merge, struct kho_now now)
{
    if (!merge->active)
        return;
    merge->hedged = true;
    merge_advance(client, merge, now);
}

/* --- The response of one replica -------------------------------------------------------------- */

static bool merge_items_reserve(struct client *client, struct merge_replica *replica, uint32_t more)
{
    if (more <= replica->capacity - replica->count)
        return true;
    uint32_t capacity = (uint32_t)kho_max((uint64_t)replica->capacity * 2, replica->count + more);
    struct merge_item *items = client_grow(client, replica->items, replica->count * sizeof *items,
                                           capacity * sizeof *items);
    if (items == NULL)
        return false;
    replica->items = items;
    replica->capacity = capacity;
    return true;
}

/* Stores a copy of the item's encoded record, which is at `bytes`. Above the memory limit the
 * record is omitted, and must be fetched by fingerprint. Returns 0 or -ENOMEM. */
static int merge_store_record(struct client *client, struct merge_replica *replica,
                              struct merge_item *item, const uint8_t *bytes)
{
    size_t len = item->entry.record_len;
    if (replica->merge->record_bytes + len > MERGE_RECORD_BYTES_MAX) {
        item->entry.record_len = 0;
        return 0;
    }

    if (len > replica->records_size - replica->records_len) {
        size_t size = kho_max(replica->records_size * 2, replica->records_len + len);
        uint8_t *records = client_grow(client, replica->records, replica->records_len, size);
        if (records == NULL)
            return -ENOMEM;
        replica->records = records;
        replica->records_size = size;
    }

    memcpy(replica->records + replica->records_len, bytes, len);
    item->record_offset = replica->records_len;
    replica->records_len += len;
    replica->merge->record_bytes += len;
    return 0;
}

static bool merge_item_valid(const struct merge *merge, const struct merge_replica *replica,
                             const struct merge_item *item)
{
    const struct wire_list_entry *entry = &item->entry;
    struct position position = merge_item_position(item);
    if (position_compare(position, merge->from) < 0 || position.partition >= merge->partition_to ||
        entry->version.counter < 1 || entry->version.counter > KHO_COUNTER_MAX)
        return false;
    if (merge->range == NULL && replica->count > 0 &&
        position_compare(position, merge_item_position(&replica->items[replica->count - 1])) <= 0)
        return false;
    return entry->state == WIRE_PRESENT || entry->state == WIRE_TOMBSTONE ||
           entry->state == WIRE_VALUE_UNKNOWN;
}

/* Returns true if the replica's next item, whose record is at `bytes`, is a key of the range that
 * follows its previous one. The limits ensure that every key is kept. */
static bool merge_item_in_range(const struct merge *merge, const struct merge_replica *replica,
                                const uint8_t *bytes, size_t len)
{
    struct record record;
    if (replica->count == merge->limit || len > KHO_RECORD_PREFIX_MAX ||
        record_decode_header(bytes, len, &record) < 0 ||
        key_range_place(merge->range, record.key, record.key_len) != KEY_WITHIN)
        return false;
    if (replica->count == 0)
        return true;

    struct record previous = merge_item_record(replica, replica->count - 1);
    return key_range_compare(merge->range, record.key, record.key_len, previous.key,
                             previous.key_len) > 0;
}

static int merge_decode_entries(struct client *client, struct merge_replica *replica,
                                uint32_t count, const uint8_t *body, size_t len)
{
    struct merge *merge = replica->merge;
    /* Limit the memory used by a node that sends more entries than requested. */
    if (replica->count + count > merge->limit + KHO_FRAME_ENTRIES_MAX)
        return KHO_EMALFORMED;
    if (!merge_items_reserve(client, replica, count))
        return -ENOMEM;

    for (uint32_t i = 0; i < count; i++) {
        struct merge_item item = {0};
        if (len < WIRE_LIST_ENTRY)
            return KHO_EMALFORMED;
        wire_list_entry_decode(body, &item.entry);
        body += WIRE_LIST_ENTRY;
        len -= WIRE_LIST_ENTRY;

        /* The listing of a group needs every key. An entry without a record means that the replica
         * cannot read its key. */
        size_t record_len = item.entry.record_len;
        if (merge->group != NULL && record_len == 0) {
            merge->key_unreadable = true;
            return KHO_EDAMAGED;
        }

        if (record_len > len || (record_len > 0 && !replica->sends_records) ||
            !merge_item_valid(merge, replica, &item))
            return KHO_EMALFORMED;
        if (merge->range != NULL && !merge_item_in_range(merge, replica, body, record_len))
            return KHO_EMALFORMED;

        if (record_len > 0) {
            int rc = merge_store_record(client, replica, &item, body);
            if (rc != 0)
                return rc;
        }
        body += record_len;
        len -= record_len;
        replica->items[replica->count++] = item;
    }
    return len == 0 ? 0 : KHO_EMALFORMED;
}

/* Returns true if the replica's `next` position is after merge->from and after its last entry. */
static bool merge_progressed(const struct merge *merge, const struct merge_replica *replica)
{
    if (merge->range != NULL && replica->has_more && replica->count == 0)
        return false;
    if (position_compare(replica->next, merge->from) <= 0 ||
        replica->next.partition > merge->partition_to)
        return false;
    return replica->count == 0 ||
           position_compare(merge_item_position(&replica->items[replica->count - 1]),
                            replica->next) < 0;
}

static void merge_ended(struct client *client, struct request *request, int status,
                        struct kho_now now)
{
    struct merge_replica *replica = request->owner;
    if (status == 0 && !merge_progressed(replica->merge, replica))
        status = KHO_EMALFORMED;
    replica->ended = true;
    replica->status = status;
    if (replica->merge->first_end_ns == 0)
        replica->merge->first_end_ns = now.mono_ns;

    /* A newer map ends a listing's merge at once. Votes from two epochs do not form a quorum (R5),
     * and the replica indices refer to the older map. */
    if (status == KHO_EEPOCHOLD && replica->merge->by_quorum)
        merge_end(client, replica->merge, status, now);
    else
        merge_advance(client, replica->merge, now);
}

static void merge_fail(struct client *client, struct merge_replica *replica, int status,
                       struct kho_now now)
{
    request_drop(client, &replica->request);
    merge_ended(client, &replica->request, status, now);
}

static void merge_frame(struct client *client, struct request *request,
                        const struct wire_header *header, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    struct merge_replica *replica = request->owner;
    struct wire_list_header page;
    if (len < WIRE_LIST_HEADER) {
        merge_fail(client, replica, KHO_EMALFORMED, now);
        return;
    }

    /* A replica that is done has listed the whole range, so it does not shorten the page. */
    wire_list_header_decode(body, &page);
    replica->suspect |= (header->flags & KHO_FRAME_SUSPECT) != 0;
    replica->unconfirmed |= (header->flags & KHO_FRAME_UNCONFIRMED) != 0;
    replica->damaged |= (header->flags & KHO_FRAME_DAMAGED) != 0;
    replica->has_more = !page.done;
    if (page.done || replica->merge->range != NULL)
        replica->next = (struct position){replica->merge->partition_to, {0}};
    else
        replica->next = (struct position){page.next_partition, page.next_fingerprint};

    int rc = merge_decode_entries(client, replica, header->count, body + WIRE_LIST_HEADER,
                                  len - WIRE_LIST_HEADER);
    if (rc != 0)
        merge_fail(client, replica, rc, now);
}

/* Returns true if the shard holds the run, and should send its records when it is queried now. A
 * replica that is joining may lack them. */
static bool merge_takes_records(const struct merge *merge, const struct merge_run *run,
                                uint32_t index)
{
    for (uint32_t k = 0; run->with_records && run->source == NULL && k < run->replicas; k++)
        if (run->shards[k] == index)
            return merge->by_quorum ? (run->placements.previous & replica_bit(k)) != 0
                                    : k == merge->source;
    return false;
}

/* Queries a shard. If memory runs out, the shard's `requested` stays false. */
static void merge_send(struct client *client, struct merge *merge, uint32_t index,
                       struct kho_now now)
{
    struct merge_replica *replica = &merge->per_replica[index];

    /* The request can end with the name of a group, or with one mode per partition, which says what
     * to list there. With modes, the node also omits the records of tombstones (wire.h), so they
     * are worth sending even for one run with records. */
    uint32_t first = merge->from.partition;
    bool has_modes = merge->run_count > 1 || (merge->span > 0 && merge->runs[0].with_records);
    uint32_t range_len = merge->range != NULL ? key_range_size(merge->range) : 0;
    uint32_t suffix_len = merge->group != NULL ? range_len + merge->group_len : 0;
    suffix_len += has_modes ? merge->partition_to - first : 0;
    if (replica->body == NULL &&
        (replica->body = client_allocate_zeroed(client, WIRE_LIST_REQUEST + suffix_len)) == NULL)
        return;

    /* The first suitable shard that is queried becomes a run's source. The others list only their
     * index, so each value is sent once. */
    uint8_t *suffix = replica->body + WIRE_LIST_REQUEST;
    for (struct merge_run *run = merge->runs; run < merge->runs + merge->run_count; run++) {
        if (merge_takes_records(merge, run, index))
            run->source = replica;
        replica->sends_records |= run->source == replica || merge->group != NULL;
        if (has_modes)
            memset(suffix + (run->from - first),
                   run->source == replica ? WIRE_LISTED_RECORDS : WIRE_LISTED_INDEX,
                   run->to - run->from);
    }

    struct wire_list_request query = {
        .collection = merge->collection,
        .partition_from = first,
        .partition_to = merge->partition_to,
        .fingerprint = merge->from.fingerprint,
        .mode = merge->group != NULL     ? KHO_LIST_GROUP
                : replica->sends_records ? KHO_LIST_RECORDS
                                         : 0,
        .limit = merge->limit,
        .brief = merge->brief && replica->sends_records,
    };
    wire_list_request_encode(&query, replica->body);
    if (merge->range != NULL)
        key_range_encode(merge->range, replica->body, suffix);
    if (merge->group != NULL)
        memcpy(suffix + range_len, merge->group, merge->group_len);

    replica->request = (struct request){
        .type = WIRE_LIST,
        .label = merge->label,
        .count = 1,
        .body = replica->body,
        .body_len = WIRE_LIST_REQUEST + suffix_len,
        .deadline_ns = merge->deadline_ns,
        .stall_ns = merge->stall_ns,
        .attempt = merge->attempt,
        .frame = merge_frame,
        .end = merge_ended,
        .owner = replica,
    };

    replica->requested =
        request_send(client, &replica->request, replica->node, replica->shard, now) == 0;
}

int merge_start(struct client *client, struct merge *merge, struct kho_now now)
{
    KHO_ASSERT(!merge->active && merge->replicas <= REPLICA_INDEXES_MAX);
    KHO_ASSERT(merge->by_quorum ? merge->skip == 0 : merge->span == 0);
    KHO_ASSERT(merge->range == NULL || (merge->group != NULL && merge->limit <= MERGE_KEYS_MAX));
    merge_stop(client, merge);

    if (merge_plan(client, merge)) {
        uint64_t share = kho_max(MERGE_ENTRIES_MAX / merge->shard_count, MERGE_LIMIT_MIN);
        merge->limit = (uint32_t)kho_min(merge->limit, share);
        merge_query(client, merge, now);

        /* A request that could not be sent for lack of memory shows only here, as too few requests
         * in flight. */
        merge->active = merge->by_quorum ? merge_count_voted(merge, true) == merge->run_count
                                         : merge_count_in_flight(merge, false) ==
                                               merge->replicas - replica_mask_count(merge->skip);
    }

    if (!merge->active)
        merge_stop(client, merge);
    return merge->active ? 0 : -ENOMEM;
}
