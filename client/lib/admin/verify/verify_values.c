/* verify_values.c: implements CLIENT_VERIFY_VALUES, which finds different values under one version.
 *
 * An honest writer uses a version for one value only (R6), but a malicious one can send each
 * replica a different one. The digests do not show that, and the content hashes can be forged, so
 * this call compares the bytes.
 *
 * It lists one partition after the other on all replicas, in pages. The holders of a key are the
 * replicas that have its newest version. For a batch of keys, the call reads and keeps the records
 * of their first holder, the reference. It then reads the records of the other holders, and
 * compares each as it arrives. A record that has been overwritten meanwhile is skipped.
 *
 * A page is repeated after a new map, or if a node is busy. If a replica fails in any other way,
 * the others are still compared, and the partition counts as incomplete. A denial ends the call. */
#include "client/lib/admin/verify/verify_values.h"

#include "client/lib/admin/admin_call.h"
#include "client/lib/reconcile/fetch.h"
#include "client/lib/reconcile/list_merge.h"

#include <internal/proto/value_codec.h>

#define VALUES_RATE_DEFAULT (UINT64_C(64) << 20)
#define VALUES_STALL_NS     (30000 * CLIENT_MS_NS)
#define VALUES_PAUSE_NS     (200 * CLIENT_MS_NS) /* pause before a page is repeated */
#define VALUES_PROGRESS_NS  (500 * CLIENT_MS_NS)
#define VALUES_KEPT_MAX     (4u << 20) /* limit on `kept_bytes`; the last record may exceed it */
enum { VALUES_PAGE_MAX = 1024, VALUES_ATTEMPTS_MAX = 25 };

/* What the call requested last: nothing, a listing, one replica's records, or those of the rest. */
enum values_phase { VALUES_IDLE, VALUES_LISTING, VALUES_REFERENCES, VALUES_OTHERS };

/* One key of a batch, with the record that the other replicas' records are compared with. */
struct reference {
    struct merge_entry *entry; /* `entry->have_value` has the replicas still to be compared */
    uint8_t *bytes;            /* the encoded record, or NULL */
    struct record record;      /* points into `bytes` */
    bool conflicts;
};

struct values {
    struct admin_call base;
    char name[KHO_NAME_MAX + 1]; /* the collection to check; empty for all collections */
    uint64_t bytes_per_second;
    uint64_t paused_until_ns, progress_ns;
    struct kho_value_conflict conflicts[KHO_VALUE_CONFLICTS_MAX];

    /* The call's position. Collections are visited in id order, which is the same in every map. */
    uint32_t collection;
    bool named_found; /* `name` has been resolved to the id in `collection` */
    struct position from;
    bool partition_incomplete;

    /* The state of the current page of the listing. */
    enum values_phase phase;
    uint64_t map_hash; /* hash of the map under which the page was listed */
    struct kho_verify_values_result before_page;
    uint32_t attempts;
    bool repeat;
    int error; /* if not 0, the next step ends the call with this error */
    struct merge merge;

    /* The batch: those keys of the page whose records are being compared now. */
    uint32_t source; /* the replica whose records the others are compared with */
    uint32_t count, count_max;
    uint64_t kept_bytes;
    struct reference references[FETCH_MAX];
    struct fetch fetches[REPLICA_INDEXES_MAX];
};

static struct values *values_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct values, base);
}

static struct kho_verify_values_result *values_result(struct values *values)
{
    return &values->base.call.done.verify_values;
}

/* --- Comparing -------------------------------------------------------------------------------- */

/* Returns 1 if an application would see a difference between two intact records, 0 if not, or
 * -ENOMEM. Values are compared uncompressed, because a retry may compress a value differently. */
static int records_differ(struct client *client, const struct record *a, const struct record *b)
{
    if (a->flags != b->flags || a->raw_len != b->raw_len || a->expires_s != b->expires_s ||
        !kho_bytes_equal(a->key, a->key_len, b->key, b->key_len) ||
        memcmp(a->lineage, b->lineage, KHO_LINEAGE_SIZE) != 0)
        return 1;
    if (a->codec == b->codec && kho_bytes_equal(a->value, a->stored_len, b->value, b->stored_len))
        return 0;
    uint8_t *raw = client_allocate(client, 2 * (size_t)a->raw_len);
    if (raw == NULL)
        return -ENOMEM;
    bool equal = value_unpack(a, raw) == 0 && value_unpack(b, raw + a->raw_len) == 0 &&
                 kho_bytes_equal(raw, a->raw_len, raw + a->raw_len, a->raw_len);
    client_release(client, raw);
    return !equal;
}

/* Reports that replica `k` has a record that differs from the reference. */
static void values_add_conflict(const struct client *client, struct values *values,
                                const struct record *record, uint32_t k)
{
    struct kho_verify_values_result *result = values_result(values);
    result->conflicts_found++;
    if (result->conflict_count == KHO_VALUE_CONFLICTS_MAX)
        return;
    struct kho_value_conflict *conflict = &values->conflicts[result->conflict_count++];
    struct map_collection collection;
    struct version origin = record_origin(record);
    map_collection(&client->map, (uint32_t)map_collection_by_id(&client->map, values->collection),
                   &collection);
    memcpy(conflict->collection, collection.name, sizeof conflict->collection);
    _Static_assert(sizeof conflict->key == KHO_KEY_MAX, "every key fits");
    memcpy(conflict->key, record->key, record->key_len);
    conflict->key_len = record->key_len;
    conflict->version = (struct kho_version){.counter = origin.counter, .writer = origin.writer};
    for (uint32_t i = 0; i < 2; i++) {
        struct map_node node;
        map_node(&client->map, values->merge.nodes[i == 0 ? values->source : k], &node);
        memcpy(conflict->nodes[i], node.name, sizeof conflict->nodes[i]);
    }
}

/* --- Responses -------------------------------------------------------------------------------- */

static void values_note_failure(struct values *values, int status)
{
    bool busy = status == KHO_EBEHIND || status == KHO_EBUSY || status == KHO_ENODEBUSY;
    if (status == -ENOMEM || status == KHO_EDENIED)
        values->error = status;
    else if (status == KHO_EEPOCHOLD || (busy && values->attempts < VALUES_ATTEMPTS_MAX))
        values->repeat = true;
    else if (status != 0)
        values->partition_incomplete = true;
}

static void values_listed(struct client *client, struct merge *merge, int status,
                          struct kho_now now)
{
    struct values *values = merge->owner;
    values_note_failure(values, status);
    for (uint32_t k = 0; k < merge->replicas; k++)
        values_note_failure(values, merge->per_replica[k].status);
    for (uint32_t i = 0; i < merge->count; i++)
        values->partition_incomplete |= merge->entries[i].have != merge->entries[i].have_value;
    admin_call_retry(client, &values->base, now.mono_ns);
}

/* Copies `record` into `reference`, for comparison with other replicas. Returns 0 or -ENOMEM. */
static int values_keep(struct client *client, struct values *values, struct reference *reference,
                       const struct record *record)
{
    size_t size = record_size(record);
    reference->bytes = client_allocate(client, size);
    if (reference->bytes == NULL)
        return -ENOMEM;
    record_encode(record, reference->bytes);
    int used = record_decode(reference->bytes, size, &reference->record);
    KHO_ASSERT(used > 0);
    values->kept_bytes += size;
    values_result(values)->records++;
    return 0;
}

/* Counts the bytes of a record, and delays the next request to keep to `bytes_per_second`. Time
 * that has already passed is deducted, but at most VALUES_PAUSE_NS, which limits bursts. */
static void values_charge(struct values *values, const struct record *record, struct kho_now now)
{
    uint64_t bytes = (uint64_t)record_prefix_size(record) + record->raw_len;
    uint64_t earliest = now.mono_ns - kho_min(now.mono_ns, VALUES_PAUSE_NS);
    values_result(values)->bytes += bytes;
    values->paused_until_ns = kho_max(values->paused_until_ns, earliest) +
                              bytes * 1000 * CLIENT_MS_NS / values->bytes_per_second;
}

static void values_fetched(struct client *client, struct fetch *fetch, uint32_t tag, int status,
                           uint8_t state, const struct record *record, struct kho_now now)
{
    struct values *values = fetch->owner;
    struct reference *reference = &values->references[tag];
    uint32_t k = (uint32_t)(fetch - values->fetches);
    (void)state;
    if (record != NULL)
        values_charge(values, record, now);
    if (k == values->source && values->kept_bytes >= VALUES_KEPT_MAX)
        return; /* the memory limit is reached, so a later batch reads this record again */
    reference->entry->have_value &= (replica_mask_t)~replica_bit(k);
    /* The value was requested, so only a faulty node sends the record without it. */
    if (record != NULL && record->value == NULL && record->stored_len > 0)
        status = KHO_EMALFORMED;
    values_note_failure(values, status);
    if (status != 0 || record == NULL ||
        version_compare(record->version, reference->entry->version) != 0)
        return;
    status = k == values->source ? values_keep(client, values, reference, record)
                                 : records_differ(client, &reference->record, record);
    if (status < 0)
        values_note_failure(values, status);
    if (status > 0 && !reference->conflicts)
        values_add_conflict(client, values, &reference->record, k);
    reference->conflicts |= status > 0;
}

static void values_fetch_ended(struct client *client, struct fetch *fetch, int status,
                               struct kho_now now)
{
    struct values *values = fetch->owner;
    replica_mask_t replica = replica_bit((uint32_t)(fetch - values->fetches));
    values_note_failure(values, status);
    for (uint32_t i = 0; status != 0 && i < values->merge.count; i++)
        values->merge.entries[i].have_value &= (replica_mask_t)~replica;
    admin_call_retry(client, &values->base, now.mono_ns);
}

/* --- Batches ---------------------------------------------------------------------------------- */

/* Requests the batch's records from replica `k`. Returns 0 or -ENOMEM. */
static int values_fetch(struct client *client, struct values *values, uint32_t k,
                        struct kho_now now)
{
    struct fetch_key keys[FETCH_MAX];
    uint32_t count = 0;
    for (uint32_t i = 0; i < values->count; i++) {
        const struct merge_entry *entry = values->references[i].entry;
        if ((entry->have_value & replica_bit(k)) != 0 &&
            (k == values->source || values->references[i].bytes != NULL))
            keys[count++] = (struct fetch_key){.partition = entry->position.partition,
                                               .fingerprint = entry->position.fingerprint,
                                               .tag = i};
    }
    struct fetch *fetch = &values->fetches[k];
    fetch->node = values->merge.nodes[k];
    fetch->collection = values->collection;
    fetch->deadline_ns = now.mono_ns + VALUES_STALL_NS;
    fetch->stall_ns = VALUES_STALL_NS;
    fetch->record = values_fetched;
    fetch->end = values_fetch_ended;
    fetch->owner = values;
    return count > 0 ? fetch_start(client, fetch, keys, count, now) : 0;
}

/* Frees the batch's stored records, and adapts the size of the next batch to their total size. */
static void values_end_batch(struct client *client, struct values *values)
{
    for (uint32_t i = 0; i < values->count; i++)
        client_release(client, values->references[i].bytes);
    if (values->kept_bytes >= VALUES_KEPT_MAX)
        values->count_max = (uint32_t)kho_max(values->count_max / 4, 1);
    else if (values->kept_bytes < VALUES_KEPT_MAX / 4 && values->count == values->count_max)
        values->count_max = (uint32_t)kho_min(2 * (uint64_t)values->count_max, FETCH_MAX);
    values->count = 0;
    values->kept_bytes = 0;
}

/* Fills the batch with keys that still have two or more replicas to compare. The first of those
 * replicas must be the same for all keys, and becomes `source`. */
static void values_choose_batch(struct values *values)
{
    for (uint32_t i = 0; i < values->merge.count && values->count < values->count_max; i++) {
        struct merge_entry *entry = &values->merge.entries[i];
        if (replica_mask_count(entry->have_value) < 2)
            continue;
        uint32_t first = (uint32_t)__builtin_ctz(entry->have_value);
        if (values->count == 0)
            values->source = first;
        if (first == values->source)
            values->references[values->count++] = (struct reference){.entry = entry};
    }
}

/* --- Pages ------------------------------------------------------------------------------------ */

static void values_stop(struct client *client, struct admin_call *base)
{
    struct values *values = values_of(base);
    for (uint32_t k = 0; k < REPLICA_INDEXES_MAX; k++)
        fetch_stop(client, &values->fetches[k]);
    values_end_batch(client, values);
    merge_stop(client, &values->merge);
    values->phase = VALUES_IDLE;
}

/* Finds the unfinished collection with the lowest id that is at least values->collection. Returns
 * false if none is left. */
static bool values_find_collection(const struct map *map, struct values *values,
                                   struct map_collection *ret_collection)
{
    bool found = false;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection c;
        map_collection(map, i, &c);
        bool wanted =
            values->name[0] == '\0' ||
            (values->named_found ? c.id == values->collection : strcmp(c.name, values->name) == 0);
        bool ahead = c.id > values->collection ||
                     (c.id == values->collection && values->from.partition < map->partitions);
        if (wanted && ahead && (!found || c.id < ret_collection->id)) {
            *ret_collection = c;
            found = true;
        }
    }
    return found;
}

/* Requests the next page. Returns 0 if it did, 1 if none is left, KHO_ENOCOLLECTION or -ENOMEM. */
static int values_list(struct client *client, struct values *values, struct kho_now now)
{
    struct merge *merge = &values->merge;
    struct map_collection collection = {0};
    if (!values_find_collection(&client->map, values, &collection))
        return values->name[0] == '\0' || values->named_found ? 1 : KHO_ENOCOLLECTION;
    if (collection.id != values->collection) {
        values->from = (struct position){0};
        values->partition_incomplete = false;
    }
    values->collection = collection.id;
    values->named_found = true;
    values->phase = VALUES_LISTING;
    values->map_hash = client->map.hash;
    values->before_page = *values_result(values);
    merge->collection = collection.id;
    merge->from = values->from;
    merge->partition_to = values->from.partition + 1;
    merge->limit = VALUES_PAGE_MAX;
    merge->replicas =
        (uint8_t)placements_nodes(&client->map, values->from.partition, collection.replicas,
                                  merge->nodes, &merge->placements);
    merge->deadline_ns = now.mono_ns + VALUES_STALL_NS;
    merge->stall_ns = VALUES_STALL_NS;
    merge->end = values_listed;
    merge->owner = values;
    return merge_start(client, merge, now);
}

static void values_end_page(struct client *client, struct values *values)
{
    if (values->merge.next.partition > values->from.partition) {
        values_result(values)->partitions_incomplete += values->partition_incomplete;
        values->partition_incomplete = false;
    }
    values->from = values->merge.next;
    values->attempts = 0;
    values_stop(client, &values->base);
}

/* Discards the results of the current page, so that the page is listed again after a pause. */
static void values_repeat_page(struct client *client, struct values *values, struct kho_now now)
{
    *values_result(values) = values->before_page;
    values->repeat = false;
    values->attempts++;
    values->paused_until_ns = kho_max(values->paused_until_ns, now.mono_ns + VALUES_PAUSE_NS);
    values_stop(client, &values->base);
}

/* --- The call --------------------------------------------------------------------------------- */

static bool values_in_flight(const struct values *values)
{
    bool active = values->merge.active;
    for (uint32_t k = 0; k < REPLICA_INDEXES_MAX; k++)
        active |= values->fetches[k].active;
    return active;
}

/* Begins the next phase. Returns 0, 1 if no page is left, KHO_ENOCOLLECTION or -ENOMEM. */
static int values_advance(struct client *client, struct values *values, struct kho_now now)
{
    if (values->phase == VALUES_IDLE)
        return values_list(client, values, now);
    if (values->phase == VALUES_REFERENCES) {
        int status = 0;
        values->phase = VALUES_OTHERS;
        for (uint32_t k = values->source + 1; k < values->merge.replicas && status == 0; k++)
            status = values_fetch(client, values, k, now);
        return status;
    }
    values_end_batch(client, values);
    values_choose_batch(values);
    if (values->count == 0) {
        values_end_page(client, values);
        return 0;
    }
    values->phase = VALUES_REFERENCES;
    return values_fetch(client, values, values->source, now);
}

/* Advances the call. It runs at the start, and after every request, pause and new map. */
static void values_step(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct values *values = values_of(base);
    int status = values->error;
    if (values->phase != VALUES_IDLE && (values->repeat || values->map_hash != client->map.hash))
        values_repeat_page(client, values, now);
    base->call.deadline_ns = CLIENT_NEVER;
    while (status == 0 && !values_in_flight(values) && now.mono_ns >= values->paused_until_ns)
        status = values_advance(client, values, now);
    if (status != 0) {
        admin_call_end(client, base, status > 0 ? 0 : status, now);
        return;
    }
    if (now.mono_ns >= values->progress_ns) {
        values->progress_ns = now.mono_ns + VALUES_PROGRESS_NS;
        call_progress(client, &base->call);
    }
    admin_call_retry(client, base,
                     values_in_flight(values) ? CLIENT_NEVER : values->paused_until_ns);
}

static void values_finish(struct client *client, struct admin_call *base, int status,
                          struct kho_now now)
{
    (void)client, (void)status, (void)now;
    base->call.done.verify_values.conflicts = values_of(base)->conflicts;
}

static const struct admin_kind values_kind = {
    .start = values_step,
    .stop = values_stop,
    .finish = values_finish,
};

int client_verify_values(struct client *client, const struct kho_verify_deep_options *options,
                         void *context, struct kho_now now, kho_call_id *ret_call)
{
    const char *collection = options->collection;
    if (collection != NULL && !key_name_valid(collection, strlen(collection)))
        return KHO_ECOLLECTIONNAME;
    struct values *values = client_allocate_zeroed(client, sizeof *values);
    if (values == NULL)
        return -ENOMEM;
    if (collection != NULL)
        memcpy(values->name, collection, strlen(collection) + 1);
    values->bytes_per_second =
        options->bytes_per_second != 0 ? options->bytes_per_second : VALUES_RATE_DEFAULT;
    values->count_max = 16;
    return admin_call_submit(client, &values->base, &values_kind, CLIENT_VERIFY_VALUES, 0, context,
                             now, ret_call);
}
