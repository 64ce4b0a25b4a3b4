/* verify.c: implements CLIENT_VERIFY, which compares what the replicas hold.
 *
 * The call collects the digests of every node (digests.c), and compares them among the replicas of
 * each partition: an equal count and sum mean the same set of (key hash, version) pairs. Writes in
 * flight make replicas differ briefly, and such differences are reported too.
 *
 * The partitions of a node that cannot be queried count as `unreached`. If a node does not have the
 * current map yet, the call queries it again for up to client->unavailable_after_ns. The call fails
 * if it is cancelled, there is no map, memory runs out, the collection does not exist, or the
 * deadline passes.
 */
#include "client/lib/control/verify.h"

#include <internal/base/quantities.h>

#include "client/lib/base/quorum.h"
#include "client/lib/control/admin_call.h"
#include "client/lib/reconcile/digests.h"

#define VERIFY_TIMEOUT_NS (30000 * MS_NS)
/* Pause before a node with an outdated map is queried again. */
#define VERIFY_BEHIND_PAUSE_NS (50 * MS_NS)

struct verify {
    struct admin_call base;
    bool all_collections;
    char name[KHO_NAME_MAX + 1];
    uint64_t started_ns; /* when the digests were requested */
    /* When to stop waiting for nodes with an outdated map; 0 if none has been seen. */
    uint64_t behind_deadline_ns;
    struct digest_set digest_set;
    /* The names are copied, because the map may be replaced before the caller reads the result. */
    char (*collections)[KHO_NAME_MAX + 1];
    struct kho_verify_result *results;
};

static struct verify *verify_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct verify, base);
}

static void verify_stop(struct client *client, struct admin_call *base)
{
    struct verify *verify = verify_of(base);
    digest_set_stop(client, &verify->digest_set);
}

/* Gets the map indices of the collections to compare: from *ret_first up to, but excluding,
 * *ret_end. */
static void verify_collection_range(const struct client *client, const struct verify *verify,
                                    uint32_t *ret_first, uint32_t *ret_end)
{
    int index = verify->all_collections ? 0 : map_collection_by_name(&client->map, verify->name);
    KHO_ASSERT(index >= 0);
    *ret_first = (uint32_t)index;
    *ret_end = verify->all_collections ? client->map.collection_count : (uint32_t)index + 1;
}

/* --- Verify ----------------------------------------------------------------------------------- */

/* Compares the replicas of one partition of one collection, and adds the outcome to `result`. */
static void verify_partition(const struct client *client, const struct verify *verify,
                             const struct map_collection *collection, uint32_t partition,
                             struct kho_verify_result *result)
{
    static const struct wire_digest_entry empty_digest;
    const struct digest_set *digest_set = &verify->digest_set;
    const struct wire_digest_entry *previous = NULL;
    uint64_t records = 0, bytes = 0;
    bool differing = false, unreached = false, damaged = false;
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t replica_count =
        placements_nodes(&client->map, partition, collection->replicas, nodes, &placements);

    for (uint32_t k = 0; k < replica_count; k++) {
        uint32_t node = nodes[k];
        if (digest_set->nodes[node].status != 0) {
            unreached = true;
            continue;
        }

        /* A replica without records in the partition may have sent no entry. */
        const struct wire_digest_entry *entry =
            digest_set_find(digest_set, node, collection->id, partition);
        entry = entry != NULL ? entry : &empty_digest;

        /* A client that may only write objects gets counts, but sums of zero. Those would make the
         * replicas look equal, so the partition counts as unreached. */
        unreached |= entry->count > 0 && (entry->sum_low | entry->sum_high) == 0;
        damaged |= digest_set_damaged(digest_set, node, partition);
        if (previous != NULL)
            differing |= previous->count != entry->count || previous->sum_low != entry->sum_low ||
                         previous->sum_high != entry->sum_high;
        previous = entry;

        /* `copies` counts the records of all replicas. The size of the collection counts only the
         * fullest one. */
        result->copies += entry->count;
        records = kho_max(records, entry->count);
        bytes = kho_max(bytes, entry->bytes);
    }

    result->records += records;
    result->bytes += bytes;
    result->partitions += records > 0;
    result->partitions_differing += differing;
    result->partitions_unreached += unreached;
    result->partitions_damaged += damaged;

    if (records > result->most_records.amount)
        result->most_records = (struct kho_largest_partition){partition, records};
    if (bytes > result->most_bytes.amount)
        result->most_bytes = (struct kho_largest_partition){partition, bytes};
}

static int verify_replicas(struct client *client, struct verify *verify)
{
    const struct map *map = &client->map;
    uint32_t first, past;
    verify_collection_range(client, verify, &first, &past);

    /* The extra element avoids an allocation of zero bytes if the map has no collections. */
    verify->results = client_allocate_zeroed(client, (past - first + 1u) * sizeof *verify->results);
    verify->collections =
        client_allocate(client, (past - first + 1u) * sizeof *verify->collections);
    if (verify->results == NULL || verify->collections == NULL)
        return -ENOMEM;

    for (uint32_t c = first; c < past; c++) {
        struct kho_verify_result *result = &verify->results[c - first];
        struct map_collection collection;
        map_collection(map, c, &collection);
        result->collection =
            memcpy(verify->collections[c - first], collection.name, sizeof *verify->collections);
        for (uint32_t partition = 0; partition < map->partitions; partition++)
            verify_partition(client, verify, &collection, partition, result);
    }

    verify->base.call.done.verify.results = verify->results;
    verify->base.call.done.verify.count = past - first;
    return 0;
}

/* --- The call --------------------------------------------------------------------------------- */

/* Returns true if a node has an outdated map and there is enough time to query it again. A new
 * attempt is assumed to take the pause plus twice as long as the last attempt. */
static bool verify_should_retry_outdated(const struct client *client, struct verify *verify,
                                         struct kho_now now)
{
    for (uint32_t i = 0; i < verify->digest_set.node_count; i++) {
        if (verify->digest_set.nodes[i].status != KHO_EBEHIND)
            continue;
        if (verify->behind_deadline_ns == 0)
            verify->behind_deadline_ns =
                kho_min(now.mono_ns + client->unavailable_after_ns, verify->digest_set.deadline_ns);
        uint64_t took = now.mono_ns - verify->started_ns;
        return now.mono_ns + VERIFY_BEHIND_PAUSE_NS + 2 * took < verify->behind_deadline_ns;
    }
    return false;
}

static void verify_restart(struct client *client, struct verify *verify, uint64_t at_ns)
{
    digest_set_stop(client, &verify->digest_set);
    admin_call_retry(client, &verify->base, at_ns);
}

static void verify_digests_ready(struct client *client, struct digest_set *digest_set, int status,
                                 struct kho_now now)
{
    struct verify *verify = digest_set->owner;
    if (status == KHO_EEPOCHOLD) { /* a newer map has arrived */
        verify_restart(client, verify, now.mono_ns);
        return;
    }
    if (status == 0 && verify_should_retry_outdated(client, verify, now)) {
        verify_restart(client, verify, now.mono_ns + VERIFY_BEHIND_PAUSE_NS);
        return;
    }
    if (status == 0)
        status = verify_replicas(client, verify);
    admin_call_end(client, &verify->base, status, now);
}

static void verify_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct verify *verify = verify_of(base);
    uint64_t deadline_ns = verify->base.call.deadline_ns;
    uint32_t collection = KHO_ALL;
    if (!verify->all_collections) {
        struct map_collection c;
        int index = map_collection_by_name(&client->map, verify->name);
        if (index < 0) {
            admin_call_end(client, &verify->base, KHO_ENOCOLLECTION, now);
            return;
        }
        map_collection(&client->map, (uint32_t)index, &c);
        collection = c.id;
    }

    verify->started_ns = now.mono_ns;
    verify->digest_set.collection = collection;
    verify->digest_set.values_only = true;
    /* The requests time out shortly before the call, so that a silent node does not prevent a
     * report about the others. */
    uint64_t left = deadline_ns > now.mono_ns ? deadline_ns - now.mono_ns : 0;
    verify->digest_set.deadline_ns = now.mono_ns + kho_min(left - left / 8, VERIFY_TIMEOUT_NS);
    verify->digest_set.end = verify_digests_ready;
    verify->digest_set.owner = verify;

    if (digest_set_start(client, &verify->digest_set, now) != 0)
        admin_call_end(client, &verify->base, -ENOMEM, now);
}

static void verify_free_result(struct client *client, struct admin_call *base)
{
    struct verify *verify = verify_of(base);
    client_release(client, verify->collections);
    client_release(client, verify->results);
}

static const struct admin_kind verify_kind = {
    .start = verify_start,
    .stop = verify_stop,
    .free_result = verify_free_result,
};

int client_verify(struct client *client, const char *collection, uint32_t deadline_ms,
                  void *context, struct kho_now now, kho_call_id *ret_call)
{
    if (collection != NULL && !key_name_valid(collection, strlen(collection)))
        return KHO_ECOLLECTIONNAME;
    struct verify *verify = client_allocate_zeroed(client, sizeof *verify);
    if (verify == NULL)
        return -ENOMEM;
    verify->all_collections = collection == NULL;
    if (collection != NULL)
        memcpy(verify->name, collection, strlen(collection) + 1);
    return admin_call_submit(client, &verify->base, &verify_kind, CLIENT_VERIFY, deadline_ms,
                             context, now, ret_call);
}
