/* changes.c: owns the CHANGES requests of a feed and the merge of their responses.
 *
 * Each shard of each node is a source. One request normally covers all partitions of the range, so
 * a round with few changes costs one exchange per shard. A source keeps its response until the
 * merge has passed it, and is then asked for the next page. The merge goes partition by partition,
 * and takes the sources of that partition's replicas that cover its position. They must be a vote
 * quorum (R3) in both placements. The merge also waits briefly for the other replicas, because more
 * responses show more versions to be chosen, and allow a quorum without a node whose clock is
 * behind.
 *
 * A source that fails is asked again only if a quorum needs it. The listing fails once a partition
 * cannot get a quorum, even with the requests in flight and the retries that may succeed. */
#include "client/lib/feed/changes.h"

#include <internal/base/quantities.h>

#define CHANGES_SLOW_NS  (30000 * MS_NS) /* timeout when retrying a timed-out request */
#define CHANGES_GRACE_NS (20 * MS_NS)    /* extra wait for replicas beyond a quorum */
#define CHANGES_RETRY_NS (50 * MS_NS)

enum {
    CHANGES_BUFFERED_MAX = 1 << 17, /* total over all shards; this is 6 MiB of entries */
    CHANGES_LIMIT_MIN = 64,
    CHANGES_DENSE = 32, /* this many entries are worth a request of their own */
    /* If a quorum's fence is this far behind the requested one, a node's clock is wrong. */
    CHANGES_FENCE_SLACK_MS = 1000
};

enum source_state {
    SOURCE_IDLE,
    SOURCE_REQUESTED,
    /* The request in flight belongs to an earlier listing. It is not dropped, because requests to a
     * stalled shard would then pile up, one per round. */
    SOURCE_OUTDATED,
    SOURCE_LISTED,
    SOURCE_FAILED
};

struct changes_source {
    struct request request;
    uint8_t body[WIRE_CHANGES_REQUEST];
    uint32_t node, shard;
    bool in_lane, in_other_lanes; /* whose partitions the shard has */
    enum source_state state;
    int status;      /* why the request failed */
    uint64_t due_ns; /* when to stop waiting for it (if REQUESTED), or to retry (if FAILED) */
    uint64_t requested_ns;

    /* The response, which has every change from the requested position up to `end`. */
    struct wire_list_entry *entries; /* allocated with the first entry */
    uint32_t count, next;
    struct position from, end;
    uint64_t fence;
    bool suspect, unconfirmed;
};

/* The replicas of the partition that is being merged. */
struct replicas {
    uint32_t count;
    struct changes_source *sources[REPLICA_INDEXES_MAX];
    struct placements placements;
    replica_mask_t listed; /* undamaged replicas whose response covers the merge position */
    replica_mask_t suspects, requested, failed;
};

static struct position position_of(const struct wire_list_entry *entry)
{
    return (struct position){entry->partition, entry->fingerprint};
}

static struct position position_after(struct position position)
{
    if (++position.fingerprint.low == 0 && ++position.fingerprint.high == 0)
        position.partition++;
    return position;
}

/* --- Sources ---------------------------------------------------------------------------------- */

static struct changes_source *source_of(struct request *request)
{
    return KHO_CONTAINER_OF(request, struct changes_source, request);
}

static bool entry_valid(const struct changes *changes, const struct changes_source *source,
                        const struct wire_list_entry *entry)
{
    struct position lowest = source->count == 0
                                 ? source->from
                                 : position_after(position_of(&source->entries[source->count - 1]));
    if (position_compare(position_of(entry), lowest) < 0 ||
        entry->partition >= changes->query.partition_to)
        return false;
    return entry->state == WIRE_UNKNOWN ||
           (entry->state >= WIRE_PRESENT && entry->state <= WIRE_VALUE_UNKNOWN &&
            entry->version.counter > changes->query.after &&
            entry->version.counter <= KHO_COUNTER_MAX);
}

/* Stores one frame of a response. Returns 0, KHO_EMALFORMED or -ENOMEM. */
static int source_store(struct client *client, const struct changes *changes,
                        struct changes_source *source, uint32_t count, const uint8_t *body,
                        size_t len)
{
    if (len != WIRE_CHANGES_HEADER + (size_t)count * WIRE_LIST_ENTRY ||
        count > changes->limit - source->count)
        return KHO_EMALFORMED;

    if (count > 0 && source->entries == NULL)
        source->entries = client_allocate(client, changes->limit * sizeof *source->entries);
    if (count > 0 && source->entries == NULL)
        return -ENOMEM;

    for (uint32_t i = 0; i < count; i++, source->count++) {
        struct wire_list_entry *entry = &source->entries[source->count];
        wire_list_entry_decode(body + WIRE_CHANGES_HEADER + (size_t)i * WIRE_LIST_ENTRY, entry);
        if (!entry_valid(changes, source, entry))
            return KHO_EMALFORMED;
    }

    struct wire_changes_header header;
    wire_changes_header_decode(body, &header);
    source->end = (struct position){header.list.next_partition, header.list.next_fingerprint};
    source->fence = header.fence;
    return 0;
}

static void source_frame(struct client *client, struct request *request,
                         const struct wire_header *header, const uint8_t *body, size_t len,
                         struct kho_now now)
{
    struct changes_source *source = source_of(request);
    (void)now;
    if (source->state != SOURCE_REQUESTED || source->status != 0)
        return;
    source->suspect |= (header->flags & KHO_FRAME_SUSPECT) != 0;
    source->unconfirmed |= (header->flags & KHO_FRAME_UNCONFIRMED) != 0;
    source->status = source_store(client, request->owner, source, header->count, body, len);
}

static void source_fail(struct changes_source *source, int status, struct kho_now now)
{
    source->state = SOURCE_FAILED;
    source->status = status;
    source->due_ns = now.mono_ns + CHANGES_RETRY_NS;
}

static void source_ended(struct client *client, struct request *request, int status,
                         struct kho_now now)
{
    struct changes *changes = request->owner;
    struct changes_source *source = source_of(request);
    KHO_ASSERT(source->state == SOURCE_REQUESTED || source->state == SOURCE_OUTDATED);
    status = status != 0 ? status : source->status;
    if (source->state == SOURCE_OUTDATED)
        source->state = SOURCE_IDLE;
    else if (status != 0)
        source_fail(source, status, now);
    else if (position_compare(source->end, source->from) <= 0)
        source_fail(source, KHO_EMALFORMED, now);
    else
        source->state = SOURCE_LISTED;
    changes->wake(client, changes, now);
}

/* Requests the page that begins at the listing's position. */
static void source_request(struct client *client, struct changes *changes,
                           struct changes_source *source, struct kho_now now)
{
    KHO_ASSERT(source->state != SOURCE_REQUESTED && source->state != SOURCE_OUTDATED);
    KHO_ASSERT(!changes_finished(changes));

    /* If the shard also has partitions of other lanes, a range would list their changes too. So
     * after a response with many entries, only one partition is requested. */
    bool single =
        source->in_other_lanes && source->state == SOURCE_LISTED && source->count >= CHANGES_DENSE;
    struct wire_changes_request request = {
        .range = {.collection = changes->query.collection,
                  .partition_from = changes->position.partition,
                  .partition_to =
                      single ? changes->position.partition + 1 : changes->query.partition_to,
                  .fingerprint = changes->position.fingerprint,
                  .limit = changes->limit},
        .after = changes->query.after,
        .fence = changes->query.fence,
    };
    wire_changes_request_encode(&request, source->body);

    /* A shard that has timed out may only be slow, so its retry gets more time. */
    uint64_t timeout_ns = source->status == KHO_EDEADLINE && source->state == SOURCE_FAILED
                              ? CHANGES_SLOW_NS
                              : REQUEST_TIMEOUT_NS;
    source->request = (struct request){
        .type = WIRE_CHANGES,
        .label = changes->query.label,
        .count = 1,
        .body = source->body,
        .body_len = sizeof source->body,
        .deadline_ns = now.mono_ns + timeout_ns,
        .stall_ns = timeout_ns,
        .frame = source_frame,
        .end = source_ended,
        .owner = changes,
    };

    source->state = SOURCE_REQUESTED;
    source->requested_ns = now.mono_ns;
    source->due_ns = now.mono_ns + CHANGES_GRACE_NS;

    /* Until a frame moves `end`, the response covers nothing. source_ended() refuses it then. */
    source->from = source->end = changes->position;
    source->count = source->next = 0;
    source->status = 0;
    source->suspect = source->unconfirmed = false;

    if (request_send(client, &source->request, source->node, source->shard, now) != 0)
        source_fail(source, -ENOMEM, now);
}

/* Returns the source's first entry at or after `position` in the same partition, or NULL. An entry
 * that reports damage applies to the rest of its partition, so it is never skipped. */
static const struct wire_list_entry *source_peek(struct changes_source *source,
                                                 struct position position)
{
    /* The response must cover the position, or a missing entry would not mean "unchanged". */
    KHO_ASSERT(source->state == SOURCE_LISTED);
    KHO_ASSERT(position_compare(source->from, position) <= 0 &&
               position_compare(position, source->end) < 0);

    for (; source->next < source->count; source->next++) {
        const struct wire_list_entry *entry = &source->entries[source->next];
        if (entry->partition > position.partition)
            break;
        if (entry->partition == position.partition &&
            (entry->state == WIRE_UNKNOWN ||
             key_fingerprint_compare(entry->fingerprint, position.fingerprint) >= 0))
            return entry;
    }
    return NULL;
}

/* Returns the error of a failed source if asking again cannot help, else 0. */
static int source_final_error(struct client *client, const struct changes_source *source,
                              struct kho_now now)
{
    if (source->status == -ENOMEM || source->status == KHO_EREADONLY ||
        source->status == KHO_ENOSPACE || source->status == KHO_EDENIED)
        return source->status;
    const struct session *session = routing_session(client, source->node, source->shard, now);
    if (session == NULL)
        return -ENOMEM;
    return session_lost(client, session, now) ? KHO_EUNAVAILABLE : 0;
}

/* --- The quorum of a partition ---------------------------------------------------------------- */

/* Fills `replicas` for the partition being listed, and requests their next pages if needed. */
static void replicas_gather(struct client *client, struct changes *changes,
                            struct replicas *replicas, struct kho_now now)
{
    uint16_t nodes[REPLICA_INDEXES_MAX];
    uint32_t partition = changes->position.partition;
    replicas->count = placements_nodes(&client->map, partition, changes->query.replicas, nodes,
                                       &replicas->placements);
    if (KHO_MUTATION(feed_both_placements))
        replicas->placements.current = replicas->placements.previous;

    replicas->listed = replicas->suspects = replicas->requested = replicas->failed = 0;
    for (uint32_t k = 0; k < replicas->count; k++) {
        struct changes_source *source =
            &changes->sources[changes->first_source[nodes[k]] +
                              routing_shard(client, nodes[k], partition)];
        replicas->sources[k] = source;

        /* The merge has passed the end of this response, so it needs the next page. */
        if (source->state == SOURCE_LISTED && position_compare(source->end, changes->position) <= 0)
            source_request(client, changes, source, now);

        /* The state WIRE_UNKNOWN reports damage in the rest of the partition. Such a replica has no
         * vote there (R2). */
        if (source->state == SOURCE_FAILED) {
            replicas->failed |= replica_bit(k);
        } else if (source->state != SOURCE_LISTED) {
            replicas->requested |= replica_bit(k);
        } else {
            const struct wire_list_entry *entry = source_peek(source, changes->position);
            replicas->listed |= entry == NULL || entry->state != WIRE_UNKNOWN ? replica_bit(k) : 0;
            replicas->suspects |= source->suspect ? replica_bit(k) : 0;
        }
    }
}

static bool replicas_voted(const struct replicas *replicas, replica_mask_t responded)
{
    return placements_voted(replicas->placements, responded & (replica_mask_t)~replicas->suspects,
                            responded);
}

/* Returns the highest fence that a quorum of the listed replicas has reached. */
static uint64_t replicas_fence(const struct replicas *replicas)
{
    uint64_t best = 0;
    for (uint32_t k = 0; k < replicas->count; k++) {
        uint64_t fence = replicas->sources[k]->fence;
        if ((replicas->listed & replica_bit(k)) == 0 || fence <= best)
            continue;
        replica_mask_t fenced = 0;
        for (uint32_t j = 0; j < replicas->count; j++)
            fenced |= replicas->sources[j]->fence >= fence ? replica_bit(j) : 0;
        best = replicas_voted(replicas, fenced & replicas->listed) ? fence : best;
    }
    return best;
}

/* Returns true if the quorum needs the vote of an unconfirmed replica, and a request is in flight
 * that is worth waiting for (R16.8). A short deadline does not shorten the wait, because a feed
 * never returns to a change that it has passed. */
static bool replicas_await_peer(struct client *client, struct changes *changes,
                                const struct replicas *replicas, struct kho_now now)
{
    replica_mask_t confirmed = replicas->listed & (replica_mask_t)~replicas->suspects;
    for (uint32_t k = 0; k < replicas->count; k++)
        if (replicas->sources[k]->unconfirmed)
            confirmed &= (replica_mask_t)~replica_bit(k);
    if (placements_have_quorum(replicas->placements, confirmed) ||
        KHO_MUTATION(feed_trusts_unconfirmed))
        return false;

    for (uint32_t k = 0; k < replicas->count; k++) {
        const struct changes_source *source = replicas->sources[k];
        const struct session *session = routing_session(client, source->node, source->shard, now);
        if ((replicas->requested & replica_bit(k)) != 0 && session != NULL &&
            session_may_know_more(session, source->requested_ns, CLIENT_NEVER, now)) {
            changes->due_ns = kho_min(changes->due_ns, now.mono_ns + UNCONFIRMED_POLL_NS);
            return true;
        }
    }
    return false;
}

/* Returns true if the merge should wait for more replicas, although a quorum has responded. `fence`
 * is the fence that this quorum has reached. */
static bool replicas_await_others(struct changes *changes, const struct replicas *replicas,
                                  uint64_t fence, struct kho_now now)
{
    if (replicas->requested == 0)
        return false;

    /* A fence that is far behind shows a wrong clock. Another replica may form a quorum without
     * that node. */
    if (fence + version_counter_at(CHANGES_FENCE_SLACK_MS) < changes->query.fence)
        return true;

    for (uint32_t k = 0; k < replicas->count; k++) {
        const struct changes_source *source = replicas->sources[k];
        if (source->state == SOURCE_REQUESTED && source->due_ns > now.mono_ns)
            changes->due_ns = kho_min(changes->due_ns, source->due_ns);
    }
    return changes->due_ns != CLIENT_NEVER;
}

/* Handles a partition without a quorum. Returns 0 if a quorum may still form, else an error. */
static int replicas_retry(struct client *client, struct changes *changes,
                          const struct replicas *replicas, struct kho_now now)
{
    replica_mask_t possible = replicas->listed | replicas->requested;

    /* If no failed source has a final error, only damage can have prevented the quorum. */
    int cause = KHO_EUNKNOWN;
    for (uint32_t k = 0; k < replicas->count; k++) {
        struct changes_source *source = replicas->sources[k];
        if ((replicas->failed & replica_bit(k)) == 0)
            continue;

        /* A denial takes precedence as the cause, because no retry or repair can overcome it. */
        int error = source_final_error(client, source, now);
        if (error != 0) {
            cause = cause == KHO_EDENIED ? cause : error;
            continue;
        }

        possible |= replica_bit(k);
        if (source->due_ns <= now.mono_ns)
            source_request(client, changes, source, now);
        changes->due_ns = kho_min(changes->due_ns, source->due_ns);
    }

    return replicas_voted(replicas, possible) ? 0 : cause;
}

/* --- Merging ---------------------------------------------------------------------------------- */

static bool batch_full(const struct changes_batch *batch)
{
    return batch->count == batch->count_max || batch->bytes >= batch->bytes_max;
}

/* Returns true if the query skips a record of this length, as a CHANGES entry states it. */
static bool query_skips(const struct changes_query *query, uint32_t record_len)
{
    return query->options.value_len_max != 0 && record_len > KHO_RECORD_HEADER &&
           record_len - KHO_RECORD_HEADER > query->options.value_len_max;
}

/* Adds one key to the batch, unless it is an old tombstone that hides no value. `highest` is the
 * entry with that key's highest version. `heads` has each replica's next entry, or NULL; those with
 * the same key are merged into the result. */
static void merge_key(const struct client *client, const struct replicas *replicas,
                      const struct wire_list_entry *const *heads,
                      const struct wire_list_entry *highest, struct changes_batch *batch)
{
    struct change change = {.position = position_of(highest),
                            .version = highest->version,
                            .size = highest->record_len,
                            .deleted = highest->state == WIRE_TOMBSTONE};
    replica_mask_t have = 0;
    bool older = false;

    for (uint32_t k = 0; k < replicas->count; k++) {
        if (heads[k] == NULL ||
            key_fingerprint_compare(heads[k]->fingerprint, highest->fingerprint) != 0)
            continue;
        bool same = version_compare(heads[k]->version, highest->version) == 0;
        older |= !same;
        have |= same ? replica_bit(k) : 0;

        /* A replica that has lost the value still votes for the version (R2), but cannot supply the
         * record. */
        change.holders |= same && heads[k]->state != WIRE_VALUE_UNKNOWN ? replica_bit(k) : 0;
    }

    KHO_ASSERT(have != 0 && (have & ~replicas->listed) == 0);
    change.chosen =
        placements_have_quorum(replicas->placements, have) || KHO_MUTATION(feed_settles);

    /* Skip a tombstone that is old enough to be purged; only a feed's first round lists those.
     * Writing it to all replicas would undo its purge, and the consumer has nothing to delete. But
     * keep it if it may hide a value: if a replica has listed an older version, or if no quorum has
     * the tombstone and some replica has not responded. */
    bool all_listed = replicas->listed == placements_all(replicas->placements);
    if (change.deleted && highest->version.counter <= client->map.watermark && !older &&
        (change.chosen || all_listed))
        return;

    KHO_ASSERT(batch->count < batch->count_max);
    /* A cursor within a page relies on this order. */
    KHO_ASSERT(batch->count == 0 ||
               position_compare(batch->changes[batch->count - 1].position, change.position) < 0);
    batch->changes[batch->count++] = change;
    batch->bytes += change.size;
}

/* Orders entries by ascending fingerprint, and then by descending version. */
static bool entry_precedes(const struct wire_list_entry *entry, const struct wire_list_entry *other)
{
    int order = key_fingerprint_compare(entry->fingerprint, other->fingerprint);
    return order < 0 || (order == 0 && version_compare(entry->version, other->version) > 0);
}

/* Merges keys until the batch is full, the partition or one of the responses ends, or a response
 * reports damage. */
static void merge_run(const struct client *client, struct changes *changes,
                      const struct replicas *replicas, struct changes_batch *batch)
{
    KHO_ASSERT(replicas_voted(replicas, replicas->listed)); /* R9.3 */

    /* Stop where the shortest response ends. Beyond that, a missing entry does not mean that a key
     * is unchanged. */
    struct position end = {.partition = changes->position.partition + 1};
    for (uint32_t k = 0; k < replicas->count; k++)
        if ((replicas->listed & replica_bit(k)) != 0 &&
            position_compare(replicas->sources[k]->end, end) < 0)
            end = replicas->sources[k]->end;

    while (!batch_full(batch) && position_compare(changes->position, end) < 0) {
        const struct wire_list_entry *heads[REPLICA_INDEXES_MAX], *first = NULL;
        for (uint32_t k = 0; k < replicas->count; k++) {
            bool listed = (replicas->listed & replica_bit(k)) != 0;
            heads[k] = listed ? source_peek(replicas->sources[k], changes->position) : NULL;
            if (heads[k] == NULL)
                continue;
            if (heads[k]->state == WIRE_UNKNOWN)
                return; /* the replica found damage while it listed, so the quorum has changed */
            first = first == NULL || entry_precedes(heads[k], first) ? heads[k] : first;
        }

        if (first == NULL || position_compare(position_of(first), end) >= 0) {
            changes->position = end;
            return;
        }

        if (!query_skips(&changes->query, first->record_len)) {
            merge_key(client, replicas, heads, first, batch);
            changes->keys++;
        }

        /* A scan would read the skipped records too, so they count when the feed decides on one. */
        changes->bytes += first->record_len;
        changes->position = position_after(position_of(first));
    }
}

int changes_pull(struct client *client, struct changes *changes, struct changes_batch *batch,
                 struct kho_now now)
{
    KHO_ASSERT(changes_current(client, changes));
    struct replicas replicas = {0};
    changes->due_ns = CLIENT_NEVER;

    /* The lane's shards get their first request at once, so that they list in parallel. */
    for (uint32_t i = 0; i < changes->source_count && !changes_finished(changes); i++)
        if (changes->sources[i].state == SOURCE_IDLE && changes->sources[i].in_lane)
            source_request(client, changes, &changes->sources[i], now);

    while (!changes_finished(changes)) {
        if (!kho_lane_has(client->lane, changes->position.partition)) {
            changes->position = (struct position){.partition = changes->position.partition + 1};
            continue;
        }

        /* Request first, even if the batch is full, so that responses arrive while it is used. */
        replicas_gather(client, changes, &replicas, now);
        if (batch_full(batch))
            break;

        if (!replicas_voted(&replicas, replicas.listed))
            return replicas_retry(client, changes, &replicas, now);
        uint64_t fence = replicas_fence(&replicas);
        if (replicas_await_others(changes, &replicas, fence, now) ||
            replicas_await_peer(client, changes, &replicas, now))
            break;

        /* The cursor may advance only to a fence that holds for every listed partition (R9.4). */
        changes->fence = kho_min(changes->fence, fence);
        merge_run(client, changes, &replicas, batch);
    }
    return 0;
}

/* --- Lifecycle -------------------------------------------------------------------------------- */

bool changes_current(const struct client *client, const struct changes *changes)
{
    return changes->sources != NULL && changes->epoch == client->map.epoch &&
           changes->map_hash == client->map.hash;
}

void changes_fini(struct client *client, struct changes *changes)
{
    for (uint32_t i = 0; i < changes->source_count; i++) {
        request_drop(client, &changes->sources[i].request);
        client_release(client, changes->sources[i].entries);
    }
    client_release(client, changes->sources);
    changes->sources = NULL;
    changes->source_count = 0;
}

static struct changes_source source_for(const struct client *client, uint32_t node, uint32_t shard)
{
    struct changes_source source = {.node = node, .shard = shard};
    /* The lanes of a shard's partitions repeat after at most `count` of them. */
    for (uint32_t i = 0; i <= client->lane.count; i++) {
        bool own = kho_lane_has(client->lane, shard + i * client->endpoints[node]->shards);
        source.in_lane |= own;
        source.in_other_lanes |= !own;
    }
    return source;
}

static int sources_create(struct client *client, struct changes *changes)
{
    uint32_t count = 0;
    for (uint32_t node = 0; node < client->endpoint_count; node++) {
        changes->first_source[node] = count;
        count += client->endpoints[node]->shards;
    }

    changes->sources = client_allocate_zeroed(client, count * sizeof *changes->sources);
    if (changes->sources == NULL)
        return -ENOMEM;
    for (uint32_t node = 0; node < client->endpoint_count; node++)
        for (uint32_t shard = 0; shard < client->endpoints[node]->shards; shard++)
            changes->sources[changes->source_count++] = source_for(client, node, shard);

    /* The shards of this lane share the memory for entries equally. */
    uint32_t used = 0;
    for (uint32_t i = 0; i < count; i++)
        used += changes->sources[i].in_lane;
    uint64_t share = CHANGES_BUFFERED_MAX / kho_max(used, 1);
    changes->limit = (uint32_t)kho_min(kho_max(share, CHANGES_LIMIT_MIN), KHO_FRAME_ENTRIES_MAX);

    changes->epoch = client->map.epoch;
    changes->map_hash = client->map.hash;
    return 0;
}

int changes_start(struct client *client, struct changes *changes, const struct changes_query *query)
{
    if (!changes_current(client, changes)) {
        changes_fini(client, changes);
        if (sources_create(client, changes) != 0)
            return -ENOMEM;
    }

    for (uint32_t i = 0; i < changes->source_count; i++) {
        struct changes_source *source = &changes->sources[i];
        bool in_flight = source->state == SOURCE_REQUESTED || source->state == SOURCE_OUTDATED;
        source->state = in_flight ? SOURCE_OUTDATED : SOURCE_IDLE;
    }

    changes->query = *query;
    changes->position = query->from;
    changes->fence = query->fence;
    return 0;
}
