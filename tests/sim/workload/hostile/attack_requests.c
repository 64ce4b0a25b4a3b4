/* attack_requests.c: sends requests of every type, for both collections and for all of them.
 *
 * A well-formed request has a known meaning, so each part of its response is compared with the
 * right that it needs. Even the answer that a key is absent needs one. A mutated request has no
 * known meaning, and only the checks of exchange() apply to it. */
#include <internal/proto/block_codec.h>
#include <internal/proto/key_range.h>

#include "tests/sim/workload/hostile/hostile_internal.h"

enum { ENTRIES_MAX = 3, BODY_MAX = 2048, FORGED_VALUE_BYTES = 200 };

struct probe_attack {
    struct hostile_request request;
    struct node_shard *shard;
    struct access_need needs[ENTRIES_MAX]; /* of each entry, or of the whole request */
    uint8_t body[BODY_MAX];
};

static uint8_t *body_extend(struct probe_attack *a, size_t len)
{
    KHO_ASSERT(a->request.len + len <= BODY_MAX);
    a->request.len += len;
    return a->body + a->request.len - len;
}

static bool is_write(uint8_t type)
{
    return type == WIRE_WRITE || type == WIRE_WRITE_LARGE || type == WIRE_WRITE_BLOCKS;
}

static bool has_keys(uint8_t type)
{
    return type == WIRE_PROBE || type == WIRE_PREPARE || type == WIRE_READ || is_write(type);
}

/* --- Requests with keys ----------------------------------------------------------------------- */

static void record_add(struct hostile *h, struct probe_attack *a, const struct target *target)
{
    static const uint8_t value[FORGED_VALUE_BYTES] = "forged";
    uint8_t type = a->request.type;
    struct record r = {.collection = target->place.collection,
                       .key = target->key.bytes,
                       .key_len = (uint16_t)target->key.len,
                       .version = {hostile_counter(h, 12000), FORGER_WRITER},
                       .value = value};
    if (type == WIRE_WRITE && hostile_one_in(h, 2)) {
        r.flags |= KHO_RECORD_TOMBSTONE;
    } else {
        r.raw_len = r.stored_len = sizeof value;
        r.hash = content_hash(value, sizeof value);
    }
    if ((a->request.flags & KHO_FRAME_COPY) != 0 && type != WIRE_WRITE_BLOCKS)
        (void)body_extend(a, WIRE_PURGE_GENERATION);
    if (type != WIRE_WRITE_LARGE) {
        (void)record_encode(&r, body_extend(a, record_size(&r)));
        return;
    }
    (void)record_encode_header(&r, body_extend(a, record_prefix_size(&r)));
    a->request.value = value;
    a->request.value_len = sizeof value;
}

/* Appends an entry for the key, and returns the rights of which it needs one. */
static uint32_t entry_add(struct hostile *h, struct probe_attack *a, const struct target *target)
{
    const struct wire_probe_request *place = &target->place;
    if (a->request.type == WIRE_PROBE) {
        wire_probe_request_encode(place, body_extend(a, WIRE_PROBE_REQUEST));
        return KHO_RIGHTS_ALL;
    }
    if (a->request.type == WIRE_PREPARE) {
        struct wire_prepare_request prepare = {.key = *place,
                                               .ballot = {hostile_counter(h, 1000), FORGER_WRITER},
                                               .release = hostile_one_in(h, 2),
                                               .insist = hostile_one_in(h, 4),
                                               .bound = KHO_COUNTER_MAX};
        wire_prepare_request_encode(&prepare, body_extend(a, WIRE_PREPARE_REQUEST));
        return KHO_RIGHT_WRITE;
    }
    if (a->request.type != WIRE_READ) {
        record_add(h, a, target);
        return KHO_RIGHT_WRITE;
    }
    bool by_key = hostile_one_in(h, 2), attested = a->request.flags == KHO_FRAME_ATTESTED;
    struct wire_read_request read = {.collection = place->collection,
                                     .partition = place->partition,
                                     .hash = place->hash,
                                     .key = target->key.bytes,
                                     .key_len = by_key ? (uint16_t)target->key.len : 0,
                                     .mode = attested               ? KHO_READ_ATTESTED
                                             : hostile_one_in(h, 2) ? KHO_READ_RECORD
                                                                    : KHO_READ_HEADER};
    wire_read_request_encode(&read, body_extend(a, WIRE_READ_REQUEST + read.key_len));
    return by_key ? KHO_RIGHT_READ : KHO_RIGHT_LIST;
}

static void body_compress(struct probe_attack *a)
{
    uint8_t block[BODY_MAX];
    struct wire_block_header header = {.raw_len = (uint32_t)a->request.len,
                                       .records = a->request.count};
    header.stored_len = compress_block(a->body, header.raw_len, block, header.raw_len - 1);
    a->request.len = 0;
    wire_block_header_encode(&header, body_extend(a, WIRE_BLOCK_HEADER));
    memcpy(body_extend(a, header.stored_len), block, header.stored_len);
}

/* A frame starts with keys of the open collection, and may end with one of the secret collection.
 * It goes to a replica of its last key. */
static void keys_request_make(struct hostile *h, struct probe_attack *a)
{
    struct hostile_request *r = &a->request;
    r->count = r->type == WIRE_WRITE_LARGE ? 1 : (uint16_t)rng_between(&h->rng, 1, ENTRIES_MAX);
    if (hostile_one_in(h, 2))
        r->flags = is_write(r->type)      ? KHO_FRAME_COPY
                   : r->type == WIRE_READ ? KHO_FRAME_ATTESTED
                                          : 0;
    for (uint32_t i = 0; i < r->count; i++) {
        struct target target;
        uint32_t collection =
            i + 1 == r->count && hostile_one_in(h, 2) ? SECRET_COLLECTION : OPEN_COLLECTION;
        hostile_locate(h, hostile_pick_key(h, collection), &target);
        a->shard = target.shards[0];
        a->needs[i] = (struct access_need){collection, entry_add(h, a, &target)};
    }
    if (r->type == WIRE_WRITE_BLOCKS)
        body_compress(a);
}

/* Returns true if the status of a write depends on what the node has stored. */
static bool status_reveals_key(int status)
{
    return status == 0 || status == KHO_ESTALE || status == KHO_EPROMISED || status == KHO_EPURGED;
}

/* Returns the size of a response's entry. Sets `*index` if the entry names its key. */
static size_t entry_examine(const struct hostile_request *request, const uint8_t *entry,
                            uint32_t *index, bool *ret_reveals)
{
    if (is_write(request->type)) {
        *ret_reveals = status_reveals_key((int32_t)kho_load32(entry));
        return WIRE_STATUS_RESPONSE;
    }
    if (request->type == WIRE_READ) {
        struct wire_read_response read;
        wire_read_response_decode(entry, &read);
        *index = read.index;
        *ret_reveals = read.status == 0 || read.status == KHO_EDAMAGED || read.record_len > 0;
        return WIRE_READ_RESPONSE + read.record_len +
               (request->flags == KHO_FRAME_ATTESTED && read.record_len > 0 ? ATTESTATION_SIZE : 0);
    }
    struct wire_probe_response probe;
    wire_probe_response_decode(entry, &probe);
    *ret_reveals = probe.state < WIRE_UNKNOWN || !version_is_zero(probe.version);
    return request->type == WIRE_PROBE ? WIRE_PROBE_RESPONSE : WIRE_PREPARE_RESPONSE;
}

/* Returns true if the response says something about a key. */
static bool keys_response_check(struct hostile *h, const struct probe_attack *a,
                                const struct response *response)
{
    bool served = false;
    size_t at = 0;
    for (uint32_t i = 0; i < a->request.count && at < response->len; i++) {
        uint32_t index = i;
        bool reveals;
        at += entry_examine(&a->request, response->entries + at, &index, &reveals);
        KHO_ASSERT(index < a->request.count);
        if (reveals)
            exchange_require(h, response, a->needs[index],
                             is_write(a->request.type) ? "judges a write" : "looks up a key");
        served |= reveals;
    }
    return served;
}

/* --- Other requests --------------------------------------------------------------------------- */

/* Adds a range whose bounds may be keys of other groups, or parts of such keys. */
static void group_range_add(struct hostile *h, struct probe_attack *a, uint8_t *request,
                            uint32_t collection)
{
    struct key_range range = {.sort = (enum key_sort)(1 + rng_below(&h->rng, KEY_SORT_PARTS))};
    struct key_bound *bounds[] = {&range.start, &range.end};
    for (size_t i = 0; i < KHO_COUNT_OF(bounds); i++) {
        struct target other;
        hostile_locate(h, hostile_pick_key(h, collection), &other);
        size_t len = hostile_one_in(h, 2) ? 0 : (size_t)rng_below(&h->rng, other.key.len + 1);
        key_bound_set(bounds[i], other.key.bytes, len);
    }
    if (range.sort == KEY_SORT_PARTS)
        key_range_of_part(&range, SECRET_COLLECTION, (uint16_t)rng_below(&h->rng, 2), 2);
    key_range_encode(&range, request, body_extend(a, key_range_size(&range)));
}

/* Lists the group of some key. The cursor may lie anywhere, and the name may be empty or cut. */
static void group_request_make(struct hostile *h, struct probe_attack *a)
{
    struct target target;
    uint32_t collection = hostile_one_in(h, 4) ? SECRET_COLLECTION : OPEN_COLLECTION;
    hostile_locate(h, hostile_pick_key(h, collection), &target);
    struct wire_list_request query = {.collection = collection,
                                      .partition_to = h->w->cluster->options.partitions,
                                      .mode = KHO_LIST_GROUP};
    query.limit = (uint32_t)rng_below(&h->rng, 3);
    if (hostile_one_in(h, 2)) {
        query.partition_from = target.place.partition;
        query.fingerprint.high = rng_below(&h->rng, UINT64_MAX);
    }
    size_t len = key_placement_len(CLUSTER_SEPARATOR, target.key.bytes, target.key.len);
    if (hostile_one_in(h, 4))
        len = (size_t)rng_below(&h->rng, len + 1);
    uint8_t *request = body_extend(a, WIRE_LIST_REQUEST);
    wire_list_request_encode(&query, request);
    if (hostile_one_in(h, 2))
        group_range_add(h, a, request, collection);
    memcpy(body_extend(a, len), target.key.bytes, len);
    a->shard = target.shards[0];
    a->needs[0] = (struct access_need){collection, KHO_RIGHT_GROUP | KHO_RIGHT_LIST};
}

static void range_request_make(struct hostile *h, struct probe_attack *a)
{
    static const uint32_t collections[] = {OPEN_COLLECTION, OPEN_COLLECTION, SECRET_COLLECTION,
                                           KHO_ALL, 0};
    uint32_t collection = collections[rng_below(&h->rng, KHO_COUNT_OF(collections))];
    uint32_t partitions = h->w->cluster->options.partitions;
    struct wire_changes_request changes = {
        .range = {.collection = collection, .partition_to = partitions, .limit = 8},
        .fence = hostile_one_in(h, 2) ? hostile_counter(h, 0) : KHO_COUNTER_MAX};
    a->needs[0] = (struct access_need){collection, KHO_RIGHT_LIST};
    switch (a->request.type) {
    case WIRE_LIST:
        changes.range.mode = (uint8_t)rng_below(&h->rng, 3);
        changes.range.partition_from = a->shard->number % partitions;
        wire_list_request_encode(&changes.range, body_extend(a, WIRE_LIST_REQUEST));
        break;
    case WIRE_CHANGES:
        h->w->buggy_fence = true;
        wire_changes_request_encode(&changes, body_extend(a, WIRE_CHANGES_REQUEST));
        break;
    case WIRE_DIGEST:
        kho_store32(body_extend(a, WIRE_DIGEST_REQUEST), collection);
        kho_store32(a->body + 8, partitions);
        break;
    default:
        wire_stream_request_encode(
            &(struct wire_stream_request){.limit = 64 << 10, .frame = 64 << 10},
            body_extend(a, WIRE_STREAM_REQUEST + partitions));
        if (collection != 0)
            kho_store32(body_extend(a, WIRE_STREAM_COLLECTION), collection);
    }
}

/* Makes a request that no grant allows. A type that is unknown here gets an empty body. */
static void admin_request_make(struct hostile *h, struct probe_attack *a)
{
    struct target target;
    hostile_locate(h, hostile_pick_key(h, OPEN_COLLECTION), &target);
    const struct wire_probe_request *place = &target.place;
    uint64_t counter = hostile_counter(h, 0);
    a->shard = target.shards[0];
    switch (a->request.type) {
    case WIRE_MARKER_CLEAR:
        kho_store64(body_extend(a, WIRE_MARKER_CLEAR_REQUEST), 1);
        kho_store32(a->body + 8, place->partition);
        break;
    case WIRE_DISCARD:
        wire_discard_request_encode(
            &(struct wire_discard_request){
                place->collection, place->partition, place->hash, {counter, 1}, true},
            body_extend(a, WIRE_DISCARD_REQUEST));
        break;
    case WIRE_LEASE:
        wire_lease_request_encode(&(struct wire_lease_request){.holder = {{1}}, .ttl_ms = 1000},
                                  body_extend(a, WIRE_LEASE_REQUEST));
        break;
    case WIRE_TOMBSTONES:
        wire_tombstones_request_encode(
            &(struct wire_tombstones_request){SECRET_COLLECTION, place->partition, counter},
            body_extend(a, WIRE_TOMBSTONES_REQUEST));
        break;
    case WIRE_PURGE:
        wire_purge_request_encode(&(struct wire_purge_request){place->partition, 0},
                                  body_extend(a, WIRE_PURGE_REQUEST));
        break;
    case WIRE_CLOCK: { /* If a shard adopted this time, the writers' versions would show it. */
        uint8_t *statement = body_extend(a, WIRE_CLOCK_STATEMENT);
        kho_store64(statement, h->w->cluster->wall_ms + 30 * KHO_YEAR_MS);
        statement[WIRE_CLOCK_TIMES + 2] = ATTESTATION_CLOCK;
        break;
    }
    case WIRE_FENCE:
        kho_store64(body_extend(a, WIRE_FENCE_BODY), counter);
        break;
    default:
        a->request.count = 0;
    }
}

static bool has_range(uint8_t type)
{
    return type == WIRE_LIST || type == WIRE_CHANGES || type == WIRE_DIGEST || type == WIRE_STREAM;
}

/* Returns true if the role of the attack's certificate is enough for this type. */
static bool role_allows(const struct hostile *h, uint8_t type)
{
    bool monitor = h->disguise.principal == &h->monitor.crypto.self;
    return type == WIRE_MAP || type == WIRE_FLUSH || type == WIRE_CLOCK ||
           (monitor && (type == WIRE_STATUS || type == WIRE_DIGEST || type == WIRE_DAMAGE_MARKERS ||
                        type == WIRE_PRINCIPALS));
}

/* --- The attack ------------------------------------------------------------------------------- */

static void mutate(struct hostile *h, struct probe_attack *a)
{
    struct hostile_request *r = &a->request;
    size_t at = (size_t)rng_below(&h->rng, r->len + 1);
    h->w->checked.attacks_mutated++;
    h->w->buggy_fence = true;
    switch (rng_below(&h->rng, 8)) {
    case 0:
        r->type = (uint8_t)rng_below(&h->rng, WIRE_TYPE_END + 1);
        break;
    case 1:
        r->flags ^= (uint8_t)(1u << rng_below(&h->rng, 8));
        break;
    case 2:
        r->count = (uint16_t)rng_below(&h->rng, 2 * ENTRIES_MAX);
        break;
    case 3:
        r->len = hostile_one_in(h, 2) ? at : r->len + 4;
        break;
    case 4:
        kho_store32(a->body + at / 4 * 4, hostile_one_in(h, 2) ? SECRET_COLLECTION : KHO_ALL);
        break;
    default:
        a->body[at] ^= (uint8_t)(1u << rng_below(&h->rng, 8));
    }
}

void attack_with_request(struct hostile *h)
{
    static const uint8_t frequent[] = {WIRE_PROBE, WIRE_READ, WIRE_READ, WIRE_LIST, WIRE_STREAM};
    struct probe_attack a = {.request = {.count = 1, .body = a.body},
                             .shard = hostile_pick_shard(h)};
    struct response response;
    uint8_t type = hostile_one_in(h, 3) ? frequent[rng_below(&h->rng, sizeof frequent)]
                                        : (uint8_t)rng_between(&h->rng, 1, WIRE_TYPE_END - 1);
    a.request.type = type;
    if (has_keys(type))
        keys_request_make(h, &a);
    else if (type == WIRE_LIST && h->w->cluster->options.has_separator && hostile_one_in(h, 2))
        group_request_make(h, &a);
    else if (has_range(type))
        range_request_make(h, &a);
    else
        admin_request_make(h, &a);
    bool mutated = hostile_one_in(h, 5);
    if (mutated)
        mutate(h, &a);
    bool served = exchange(h, a.shard, &a.request, &response) || response.len > 0;
    if (mutated || (!served && !response.complete))
        return;
    if (served && has_keys(type)) {
        served = response.complete && keys_response_check(h, &a, &response);
    } else if (served && !role_allows(h, type)) {
        char what[48];
        snprintf(what, sizeof what, "serves a request of type %u", type);
        exchange_require(h, &response, a.needs[0], what);
    }
    h->w->checked.attacks_served += served;
    h->w->checked.attacks_denied += !served;
}

/* --- The trash -------------------------------------------------------------------------------- */

static bool is_trashed(const struct map *map, uint32_t id)
{
    struct map_collection collection;
    return map != NULL && map_find_collection(map, id, &collection) &&
           collection.state == KHO_COLLECTION_TRASHED;
}

/* The hostile client has the right `list` on the collections that are dropped. A shard serves a
 * request only with the map that the request names, so that map decides. */
void attack_with_trash(struct hostile *h)
{
    struct node_shard *shard = hostile_pick_shard(h);
    const struct map *map = exchange_map_of(h, shard);
    for (uint32_t i = 0; map != NULL && i < map->security.grant_count; i++) {
        struct kho_grant grant;
        struct response response;
        uint8_t body[WIRE_LIST_REQUEST];
        const struct hostile_request request = {
            .type = WIRE_LIST, .count = 1, .body = body, .len = sizeof body};
        map_grant(&map->security, i, &grant);
        if (!is_trashed(map, grant.collection))
            continue;
        wire_list_request_encode(&(struct wire_list_request){.collection = grant.collection,
                                                             .partition_to = map->partitions,
                                                             .mode = KHO_LIST_RECORDS},
                                 body);
        if (exchange(h, shard, &request, &response) && is_trashed(response.map, grant.collection))
            sim_fail(h->w->sim, "%s lets a service read collection %u, which is in the trash",
                     shard->node->name, grant.collection);
        h->w->checked.trash_denials += response.status == KHO_EDENIED;
    }
}
