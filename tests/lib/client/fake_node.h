/* fake_node.h: three in-memory nodes for tests of the client core. They implement the wire
 * protocol, keep their records in an array, and misbehave in the ways that a test selects. They are
 * for responses that no correct node sends, and for tests that drive the client step by step. They
 * keep no promises and check no rights, so tests of the protocol belong in tests/scenario. */
#ifndef KHO_TESTS_LIB_CLIENT_FAKE_NODE_H
#define KHO_TESTS_LIB_CLIENT_FAKE_NODE_H

#include <internal/proto/superseded.h>
#include <internal/proto/value_codec.h>

#include <lz4.h>

#include "client/admin/calls.h"
#include "client/lib/base/context.h"
#include "client/lib/rpc/routing.h"
#include "tests/lib/unit.h"

#define FAKE_NODES      3
#define FAKE_SHARDS     2 /* maximum per node */
#define FAKE_PARTITIONS 8
#define FAKE_CONNS      64
#ifndef FAKE_RECORDS
#define FAKE_RECORDS 1024
#endif
#define FAKE_DELAYED 256
#define FAKE_EVENTS  32

struct fake_record {
    bool used;
    struct version version;
    uint8_t state; /* enum wire_state */
    uint32_t collection;
    uint16_t key_len;
    uint8_t key[KHO_KEY_MAX];
    uint8_t *value; /* as received, possibly compressed */
    uint32_t value_len;
    uint32_t stored_len;
    uint8_t codec;
    struct kho_id hash;
    uint8_t lineage[KHO_LINEAGE_SIZE];
};

struct fake_node {
    struct kho_id incarnation;
    uint64_t durable;
    uint64_t wall_ms;
    uint8_t *map; /* NULL if the node has no map */
    size_t map_len;
    uint64_t watermark;
    /* Faults that a test can inject. */
    uint16_t port;         /* if not 0, the node listens here, not at its port in the map */
    bool down;             /* refuses connections */
    bool mute;             /* accepts requests but never responds */
    bool lose_acks;        /* stores writes but does not acknowledge them */
    bool ignore;           /* neither stores nor acknowledges writes */
    bool unknown;          /* reports every key as unknown (R2) */
    uint32_t unknown_from; /* first partition that LIST reports as damaged */
    bool values_lost;      /* READ reports every value as damaged */
    bool corrupt;          /* READ returns values with a wrong hash */
    bool stale_below;      /* refuses new writes at or below the watermark */
    int write_status;      /* if not 0, refuses writes with this status */
    uint64_t delay_ns;     /* delay before it handles received bytes */
    void (*forge)(uint8_t *record);          /* modifies each record that LIST returns */
    bool stalls;                             /* LIST sends its entries but never finishes */
    bool lists_large_records;                /* LIST also includes large records */
    uint64_t stats[FAKE_SHARDS][STAT_COUNT]; /* statistics that each shard reports */
    /* Counters of what the node has received. */
    uint32_t writes, copies, reads, probes, prepares, lists, hellos;
    uint32_t blocks; /* compressed write blocks */
    struct fake_record records[FAKE_RECORDS];
};

struct fake_conn {
    bool open;
    int node; /* -1 if no node listens at the address */
    uint32_t shard;
    bool hello_done;
    bool stale; /* bytes that the client sends are lost */
    uint8_t *in;
    size_t in_len;
    size_t ready_len; /* bytes of `in` that the node may handle now */
    struct {
        size_t len;
        uint64_t due_ns;
    } delayed[FAKE_DELAYED]; /* bytes that become ready later, earliest first */
    uint32_t delayed_count;
    uint8_t *out;
    size_t out_len;
    /* The large value that is being received. */
    struct record large;
    uint8_t large_key[KHO_KEY_MAX + KHO_LINEAGE_SIZE];
    uint64_t large_id;
    bool large_copy;
    uint8_t *large_value;
    uint32_t large_received;
};

struct fake_done {
    struct client_done done;
    struct kho_result first; /* the first result */
    uint8_t first_value[512];
    char first_detail[512]; /* empty if the first result has no detail */
    /* The results of a status call, and the number of nodes. */
    struct kho_node_status nodes[FAKE_NODES];
    uint64_t stats[FAKE_NODES][STAT_COUNT];
    size_t node_count;
    /* If not NULL, this is called when the call completes, while its borrowed results are valid. */
    void (*listed)(struct fake_done *done);
    bool completed;
};

struct fake_cluster {
    struct client *client;
    struct kho_now now;
    struct fake_node nodes[FAKE_NODES];
    struct fake_conn conns[FAKE_CONNS];
    uint16_t shards; /* shards per node in maps created from now on */
    uint32_t dones;
    struct kho_event events[FAKE_EVENTS]; /* the first of `event_count` events */
    uint32_t event_count;
    /* The heap fails allocation number `fail_at`, unless that is 0. */
    uint64_t allocations, fail_at, live;
    bool fail_on;          /* all later allocations fail too */
    bool third_collection; /* new maps contain the collection "young" */
    bool names_swapped;    /* new maps swap the names of the first two collections */
    /* Maps that are created from now on copy `etcd_id`, `etcd_since` and `authority`, and add
     * `port_offset` to each node's port. */
    uint64_t etcd_id, etcd_since;
    uint16_t authority;
    uint16_t port_offset;
    uint32_t busy_pushes; /* number of map pushes to refuse with KHO_EBUSY */
    bool (*run_etcd_ops)(struct fake_cluster *cluster);
    void *etcd_context;
    /* If not NULL, this handles DIGEST, STREAM and AUDIT requests, such as those of a scan. */
    void (*source)(struct fake_cluster *cluster, struct fake_conn *conn,
                   const struct wire_header *header);
};

/* --- Map -------------------------------------------------------------------------------------- */

static uint8_t *fake_map(uint64_t epoch, const struct fake_cluster *cluster, size_t *ret_len)
{
    static const char *const names[FAKE_NODES] = {"a", "b", "c"};
    struct map_node nodes[FAKE_NODES] = {0};
    struct map_collection collections[3] = {
        {.name = "people", .id = 1, .replicas = 3, .separator = KHO_NO_SEPARATOR, .since = 1},
        {.name = "events", .id = 2, .replicas = 3, .separator = KHO_NO_SEPARATOR, .since = 1},
        {.name = "young", .id = 3, .replicas = 3, .separator = KHO_NO_SEPARATOR, .since = 2}};
    if (cluster->names_swapped) {
        snprintf(collections[0].name, sizeof collections[0].name, "events");
        snprintf(collections[1].name, sizeof collections[1].name, "people");
    }
    uint16_t table[FAKE_PARTITIONS * FAKE_NODES];
    uint32_t since[FAKE_PARTITIONS * FAKE_NODES];
    for (int i = 0; i < FAKE_NODES; i++) {
        snprintf(nodes[i].name, sizeof nodes[i].name, "%s", names[i]);
        snprintf(nodes[i].address, sizeof nodes[i].address, "node-%s", names[i]);
        nodes[i].incarnation = cluster->nodes[i].incarnation;
        nodes[i].port = (uint16_t)(7000 + cluster->port_offset + i);
        nodes[i].shards = cluster->shards;
        nodes[i].weight = 1;
        snprintf(nodes[i].zone, sizeof nodes[i].zone, "zone-%s", names[i]);
        nodes[i].state = MAP_NODE_UP;
    }
    for (int i = 0; i < FAKE_PARTITIONS * FAKE_NODES; i++) {
        table[i] = (uint16_t)((i / FAKE_NODES + i) % FAKE_NODES);
        since[i] = 1;
    }
    struct map_parts parts = {
        .epoch = epoch,
        .seed = 77,
        .partitions = FAKE_PARTITIONS,
        .replicas = 3,
        .width = 3,
        .authority = cluster->authority,
        .etcd_id = cluster->etcd_id,
        .etcd_since = cluster->etcd_since,
        .node_count = FAKE_NODES,
        .collection_count = cluster->third_collection ? 3 : 2,
        .nodes = nodes,
        .collections = collections,
        .table = table,
        .since = since,
    };
    memset(parts.cluster.bytes, 9, 16);
    uint8_t *bytes = (uint8_t *)malloc(map_size(&parts));
    map_encode(&parts, bytes);
    struct map map;
    assert_int_equal(map_decode(bytes, map_size(&parts), &map), 0);
    *ret_len = map_size(&parts);
    return bytes;
}

static void fake_node_map(struct fake_cluster *cluster, int node, uint64_t epoch)
{
    free(cluster->nodes[node].map);
    cluster->nodes[node].map = fake_map(epoch, cluster, &cluster->nodes[node].map_len);
}

/* --- Node ------------------------------------------------------------------------------------- */

static void fake_out(struct fake_conn *conn, const void *bytes, size_t len)
{
    conn->out = (uint8_t *)realloc(conn->out, conn->out_len + len);
    memcpy(conn->out + conn->out_len, bytes, len);
    conn->out_len += len;
}

static void fake_respond(struct fake_cluster *cluster, struct fake_conn *conn,
                         const struct wire_header *request, uint8_t type, uint8_t flags,
                         uint16_t count, int status, const uint8_t *body, size_t len)
{
    struct fake_node *node = &cluster->nodes[conn->node];
    uint8_t *frame = (uint8_t *)malloc(KHO_FRAME_HEADER + len);
    struct wire_header header = {
        .length = (uint32_t)(KHO_FRAME_HEADER + len),
        .type = type,
        .flags = flags,
        .count = count,
        .request = request->request,
        .wall_ms = node->wall_ms,
        .durable = node->durable,
        .status = status,
    };
    if (node->stalls && type == WIRE_LIST)
        header.flags |= KHO_FRAME_MORE;
    if (node->map != NULL) {
        header.epoch = kho_load64(node->map + 24);
        header.map_hash = kho_load64(node->map + 32);
    }
    if (len > 0)
        memcpy(frame + KHO_FRAME_HEADER, body, len);
    wire_frame_seal(frame, &header, true);
    fake_out(conn, frame, header.length);
    free(frame);
}

static struct fake_record *fake_find(struct fake_node *node, uint32_t collection, const void *key,
                                     size_t key_len)
{
    for (int i = 0; i < FAKE_RECORDS; i++) {
        struct fake_record *record = &node->records[i];
        if (record->used && record->collection == collection && record->key_len == key_len &&
            memcmp(record->key, key, key_len) == 0)
            return record;
    }
    return NULL;
}

/* Finds a record by its full key hash or by its fingerprint. `hash` is treated as a fingerprint if
 * all but the top eight bits of `hash.low` are zero. */
static struct fake_record *fake_find_hash(struct fake_node *node, uint32_t collection,
                                          struct key_hash hash)
{
    bool is_fingerprint = hash.low << 8 == 0;
    for (int i = 0; i < FAKE_RECORDS; i++) {
        struct fake_record *record = &node->records[i];
        if (!record->used || record->collection != collection)
            continue;
        struct key_hash own = key_hash(collection, record->key, record->key_len, 77);
        if (own.high == hash.high &&
            (is_fingerprint ? own.low >> 56 == hash.low >> 56 : own.low == hash.low))
            return record;
    }
    return NULL;
}

static int fake_store(struct fake_node *node, const struct record *record, bool copy)
{
    struct fake_record *at = fake_find(node, record->collection, record->key, record->key_len);
    if (node->write_status != 0)
        return node->write_status;
    if (!copy && node->stale_below && at == NULL && record->version.counter <= node->watermark)
        return KHO_ESTALE;
    static uint8_t chunk[KHO_CHUNK_MAX];
    if (!value_matches(record, chunk))
        return KHO_ECHECKSUM;
    if (at != NULL && version_compare(record->version, at->version) == 0 &&
        (at->value_len != record->raw_len || !kho_id_equal(&at->hash, &record->hash)))
        return KHO_ECONFLICT;
    if (at != NULL && version_compare(record->version, at->version) <= 0)
        return 0;
    for (int i = 0; at == NULL; i++) {
        assert_true(i < FAKE_RECORDS);
        if (!node->records[i].used)
            at = &node->records[i];
    }
    free(at->value);
    memset(at, 0, sizeof *at);
    at->used = true;
    at->collection = record->collection;
    at->key_len = record->key_len;
    memcpy(at->key, record->key, record->key_len);
    at->version = record->version;
    at->state = record_is_tombstone(record) ? WIRE_TOMBSTONE : WIRE_PRESENT;
    at->value = (uint8_t *)malloc(record->stored_len + 1);
    at->value_len = record->raw_len;
    at->stored_len = record->stored_len;
    at->codec = record->codec;
    at->hash = record->hash;
    record_encode_lineage(record, at->lineage);
    if (record->stored_len > 0)
        memcpy(at->value, record->value, record->stored_len);
    node->durable++;
    return 0;
}

static struct record fake_record_of(const struct fake_record *from)
{
    return (struct record){
        .collection = from->collection,
        .key_len = from->key_len,
        .flags = from->state == WIRE_TOMBSTONE ? KHO_RECORD_TOMBSTONE : 0,
        .version = from->version,
        .codec = from->codec,
        .raw_len = from->value_len,
        .stored_len = from->stored_len,
        .hash = from->hash,
        .key = from->key,
        .lineage = from->lineage,
        .value = from->value,
    };
}

static struct wire_probe_response fake_look_up(struct fake_node *node,
                                               const struct wire_probe_request *key)
{
    struct wire_probe_response response = {.state = WIRE_ABSENT, .watermark = node->watermark};
    struct fake_record *record = fake_find_hash(node, key->collection, key->hash);
    if (record != NULL) {
        response.version = record->version;
        response.state = record->state;
    }
    if (node->values_lost && response.state == WIRE_PRESENT)
        response.state = WIRE_VALUE_UNKNOWN;
    if (node->unknown)
        response.state = WIRE_UNKNOWN;
    return response;
}

static void fake_probe(struct fake_cluster *cluster, struct fake_conn *conn,
                       const struct wire_header *header, const uint8_t *body)
{
    struct fake_node *node = &cluster->nodes[conn->node];
    uint8_t *responses = (uint8_t *)malloc((size_t)header->count * WIRE_PROBE_RESPONSE);
    node->probes += header->count;
    for (uint32_t i = 0; i < header->count; i++) {
        struct wire_probe_request request;
        wire_probe_request_decode(body + (size_t)i * WIRE_PROBE_REQUEST, &request);
        struct wire_probe_response response = fake_look_up(node, &request);
        wire_probe_response_encode(&response, responses + (size_t)i * WIRE_PROBE_RESPONSE);
    }
    fake_respond(cluster, conn, header, header->type, 0, header->count, 0, responses,
                 (size_t)header->count * WIRE_PROBE_RESPONSE);
    free(responses);
}

/* There is only one client, so a node does not remember its promises. */
static void fake_prepare(struct fake_cluster *cluster, struct fake_conn *conn,
                         const struct wire_header *header, const uint8_t *body)
{
    struct fake_node *node = &cluster->nodes[conn->node];
    uint8_t *responses = (uint8_t *)malloc((size_t)header->count * WIRE_PREPARE_RESPONSE);
    for (uint32_t i = 0; i < header->count; i++) {
        struct wire_prepare_request request = {0};
        wire_prepare_request_decode(body + (size_t)i * WIRE_PREPARE_REQUEST, &request);
        struct wire_prepare_response response = {.probe = fake_look_up(node, &request.key)};
        node->prepares += !request.release;
        response.promise = kho_max(response.probe.version.counter, node->watermark);
        if (node->unknown || request.release)
            response.refusal = WIRE_REFUSED_UNABLE;
        else if (request.ballot.counter <= response.promise)
            response.refusal = WIRE_REFUSED_BALLOT;
        else
            response.promise = request.ballot.counter;
        wire_prepare_response_encode(&response, responses + (size_t)i * WIRE_PREPARE_RESPONSE);
    }
    fake_respond(cluster, conn, header, header->type, 0, header->count, 0, responses,
                 (size_t)header->count * WIRE_PREPARE_RESPONSE);
    free(responses);
}

static void fake_write(struct fake_cluster *cluster, struct fake_conn *conn,
                       const struct wire_header *header, const uint8_t *body, size_t len)
{
    struct fake_node *node = &cluster->nodes[conn->node];
    bool copy = (header->flags & KHO_FRAME_COPY) != 0;
    uint8_t *responses = (uint8_t *)calloc(header->count, WIRE_STATUS_RESPONSE);
    uint64_t values = 0;
    for (uint32_t i = 0; i < header->count; i++) {
        struct record record;
        if (copy) {
            body += WIRE_PURGE_GENERATION;
            len -= WIRE_PURGE_GENERATION;
            node->copies++;
        } else {
            node->writes++;
        }
        uint32_t superseded = copy ? 0 : superseded_count(body, len);
        body += (size_t)superseded * SUPERSEDED_SIZE;
        len -= (size_t)superseded * SUPERSEDED_SIZE;
        int used = record_decode(body, len, &record);
        assert_true(used > 0 && i + superseded < header->count);
        assert_true(superseded == 0 || superseded_fit(&record, superseded));
        body += used;
        len -= (size_t)used;
        values += record.raw_len;
        int status = node->ignore ? 0 : fake_store(node, &record, copy);
        for (; superseded > 0; superseded--)
            kho_store32(responses + (size_t)i++ * WIRE_STATUS_RESPONSE, (uint32_t)status);
        kho_store32(responses + (size_t)i * WIRE_STATUS_RESPONSE, (uint32_t)status);
    }
    assert_int_equal(len, 0);
    assert_true(values <= KHO_FRAME_VALUES_MAX);
    if (!node->lose_acks && !node->ignore)
        fake_respond(cluster, conn, header, header->type, 0, header->count, 0, responses,
                     (size_t)header->count * WIRE_STATUS_RESPONSE);
    free(responses);
}

/* Decompresses all blocks and handles their records like an ordinary write request. */
static void fake_write_blocks(struct fake_cluster *cluster, struct fake_conn *conn,
                              const struct wire_header *header, const uint8_t *body, size_t len)
{
    uint8_t *raw = (uint8_t *)malloc(KHO_FRAME_RAW_MAX);
    uint32_t used = 0, records = 0;
    for (size_t at = 0; at < len;) {
        struct wire_block_header block = {0};
        int n = wire_block_header_decode(body + at, len - at, &block);
        assert_true(n > 0);
        assert_true(used + block.raw_len <= KHO_FRAME_RAW_MAX);
        int got =
            LZ4_decompress_safe((const char *)body + at + WIRE_BLOCK_HEADER, (char *)raw + used,
                                (int)block.stored_len, (int)block.raw_len);
        assert_int_equal(got, block.raw_len);
        struct fake_node *node = &cluster->nodes[conn->node];
        node->blocks++;
        used += block.raw_len;
        records += block.records;
        at += (size_t)n;
    }
    assert_int_equal(records, header->count);
    fake_write(cluster, conn, header, raw, used);
    free(raw);
}

static void fake_read_large(struct fake_cluster *cluster, struct fake_conn *conn,
                            const struct wire_header *header,
                            const struct wire_read_response *response, const struct record *record,
                            bool more)
{
    uint8_t begin[WIRE_READ_RESPONSE + KHO_RECORD_PREFIX_MAX];
    uint32_t at = 0;
    wire_read_response_encode(response, begin);
    size_t len = WIRE_READ_RESPONSE + record_encode_header(record, begin + WIRE_READ_RESPONSE);
    fake_respond(cluster, conn, header, WIRE_READ, KHO_FRAME_LARGE | KHO_FRAME_MORE, 1, 0, begin,
                 len);
    while (at < record->stored_len) {
        uint32_t take = (uint32_t)kho_min(100000, record->stored_len - at);
        bool last = at + take == record->stored_len;
        uint8_t flags = last ? KHO_FRAME_LAST_DATA : KHO_FRAME_MORE;
        if (last && more)
            flags |= KHO_FRAME_MORE;
        fake_respond(cluster, conn, header, WIRE_DATA, flags, 0, 0, record->value + at, take);
        at += take;
    }
}

/* Responds to a READ request. Each key's result goes in its own frame, in reverse order, because
 * the protocol allows any order. */
static void fake_read(struct fake_cluster *cluster, struct fake_conn *conn,
                      const struct wire_header *header, const uint8_t *body, size_t len)
{
    struct fake_node *node = &cluster->nodes[conn->node];
    struct wire_read_request *requests =
        (struct wire_read_request *)calloc(header->count, sizeof(struct wire_read_request));
    node->reads += header->count;
    for (uint32_t i = 0; i < header->count; i++) {
        int used = wire_read_request_decode(body, len, &requests[i]);
        assert_true(used > 0);
        body += used;
        len -= (size_t)used;
    }
    for (uint32_t i = header->count; i-- > 0;) {
        uint8_t flags = i > 0 ? KHO_FRAME_MORE : 0;
        struct wire_read_response response = {
            .index = i, .state = WIRE_ABSENT, .watermark = node->watermark};
        struct fake_record *found =
            requests[i].key_len > 0
                ? fake_find(node, requests[i].collection, requests[i].key, requests[i].key_len)
                : fake_find_hash(node, requests[i].collection, requests[i].hash);
        if (node->unknown || (node->values_lost && found != NULL))
            response.status = node->unknown ? KHO_EUNKNOWN : KHO_EDAMAGED;
        if (response.status != 0)
            response.state = WIRE_UNKNOWN;
        if (response.status != 0 || found == NULL) {
            uint8_t bytes[WIRE_READ_RESPONSE];
            wire_read_response_encode(&response, bytes);
            fake_respond(cluster, conn, header, WIRE_READ, flags, 1, 0, bytes, sizeof bytes);
            continue;
        }
        struct record record = fake_record_of(found);
        if (node->corrupt)
            record.hash.bytes[3] ^= 1;
        response.state = found->state;
        bool value = requests[i].mode == KHO_READ_RECORD;
        response.record_len = (uint32_t)record_size(&record) - (value ? 0 : record.stored_len);
        if (value && record.stored_len > 200000) {
            fake_read_large(cluster, conn, header, &response, &record, i > 0);
            continue;
        }
        uint8_t *bytes = (uint8_t *)malloc(WIRE_READ_RESPONSE + record_size(&record));
        wire_read_response_encode(&response, bytes);
        if (value)
            record_encode(&record, bytes + WIRE_READ_RESPONSE);
        else
            record_encode_header(&record, bytes + WIRE_READ_RESPONSE);
        fake_respond(cluster, conn, header, WIRE_READ, flags, 1, 0, bytes,
                     WIRE_READ_RESPONSE + response.record_len);
        free(bytes);
    }
    free(requests);
}

/* --- LIST ------------------------------------------------------------------------------------- */

struct fake_listed {
    struct wire_list_entry entry;
    const struct fake_record *record;
};

static int fake_listed_compare(const void *left, const void *right)
{
    const struct wire_list_entry *a = &((const struct fake_listed *)left)->entry;
    const struct wire_list_entry *b = &((const struct fake_listed *)right)->entry;
    if (a->partition != b->partition)
        return a->partition < b->partition ? -1 : 1;
    return key_fingerprint_compare(a->fingerprint, b->fingerprint);
}

/* Stores all records of the requested range in `ret`, sorted, and returns their number. */
static uint32_t fake_range(const struct fake_node *node, const struct wire_list_request *request,
                           struct fake_listed *ret)
{
    const struct fake_listed from = {
        {.partition = request->partition_from, .fingerprint = request->fingerprint}, NULL};
    uint32_t count = 0;
    for (int i = 0; i < FAKE_RECORDS; i++) {
        const struct fake_record *record = &node->records[i];
        if (!record->used || record->collection != request->collection)
            continue;
        struct key_hash hash = key_hash(record->collection, record->key, record->key_len, 77);
        ret[count].record = record;
        ret[count].entry = (struct wire_list_entry){
            .partition = (uint32_t)hash.low & (FAKE_PARTITIONS - 1),
            .version = record->version,
            .fingerprint = key_fingerprint(hash),
            .state = node->values_lost && record->state == WIRE_PRESENT ? WIRE_VALUE_UNKNOWN
                                                                        : record->state,
        };
        count += ret[count].entry.partition < request->partition_to &&
                 fake_listed_compare(&ret[count], &from) >= 0;
    }
    qsort(ret, count, sizeof *ret, fake_listed_compare);
    return count;
}

/* Responds to a LIST request with a single frame. If entries remain, the response says where the
 * listing resumes. */
static void fake_list(struct fake_cluster *cluster, struct fake_conn *conn,
                      const struct wire_header *header, const uint8_t *body)
{
    struct fake_node *node = &cluster->nodes[conn->node];
    struct fake_listed *range =
        (struct fake_listed *)malloc((FAKE_RECORDS + 1) * sizeof(struct fake_listed));
    uint8_t *page = (uint8_t *)malloc(KHO_FRAME_MAX);
    struct wire_list_request request;
    size_t len = WIRE_LIST_HEADER;
    uint16_t count = 0;
    wire_list_request_decode(body, &request);
    uint32_t all = fake_range(node, &request, range);
    bool unknown = node->unknown && request.partition_to > node->unknown_from;
    node->lists++;
    for (; count < all && count < request.limit && len < KHO_FRAME_MAX / 4; count++) {
        struct wire_list_entry *entry = &range[count].entry;
        struct record record = fake_record_of(range[count].record);
        if ((request.mode == KHO_LIST_RECORDS || request.mode == KHO_LIST_FROM_DISK) &&
            entry->state != WIRE_VALUE_UNKNOWN &&
            (record_size(&record) <= KHO_LIST_RECORD_MAX || node->lists_large_records))
            entry->record_len =
                (uint32_t)(request.brief ? record_prefix_size(&record) : record_size(&record));
        wire_list_entry_encode(entry, page + len);
        len += WIRE_LIST_ENTRY;
        if (entry->record_len > 0)
            record_encode(&record, page + len);
        if (entry->record_len > 0 && node->forge != NULL)
            node->forge(page + len);
        len += entry->record_len;
    }
    struct wire_list_header next = {.done = count == all};
    if (count < all) {
        next.next_partition = range[count].entry.partition;
        next.next_fingerprint = range[count].entry.fingerprint;
    }
    wire_list_header_encode(&next, page);
    fake_respond(cluster, conn, header, WIRE_LIST, unknown ? KHO_FRAME_DAMAGED : 0, count, 0, page,
                 len);
    free(page);
    free(range);
}

static void fake_large(struct fake_cluster *cluster, struct fake_conn *conn,
                       const struct wire_header *header, const uint8_t *body, size_t len)
{
    struct fake_node *node = &cluster->nodes[conn->node];
    if (header->type == WIRE_WRITE_LARGE) {
        conn->large_copy = (header->flags & KHO_FRAME_COPY) != 0;
        size_t skip = conn->large_copy ? WIRE_PURGE_GENERATION : 0;
        assert_true(record_decode_header(body + skip, len - skip, &conn->large) > 0);
        memcpy(conn->large_key, conn->large.key, conn->large.key_len + KHO_LINEAGE_SIZE);
        conn->large.lineage = conn->large_key + conn->large.key_len;
        conn->large.key = conn->large_key;
        conn->large_id = header->request;
        conn->large_received = 0;
        conn->large_value = (uint8_t *)malloc(conn->large.stored_len);
        return;
    }
    assert_int_equal(header->request, conn->large_id);
    assert_true(len <= conn->large.stored_len - conn->large_received);
    memcpy(conn->large_value + conn->large_received, body, len);
    conn->large_received += (uint32_t)len;
    bool last = (header->flags & KHO_FRAME_MORE) == 0;
    assert_int_equal(last, conn->large_received == conn->large.stored_len);
    if (!last)
        return;
    uint8_t response[WIRE_STATUS_RESPONSE] = {0};
    struct wire_header request = *header;
    conn->large.value = conn->large_value;
    node->writes++;
    kho_store32(response, (uint32_t)fake_store(node, &conn->large, conn->large_copy));
    free(conn->large_value);
    conn->large_value = NULL;
    fake_respond(cluster, conn, &request, WIRE_WRITE_LARGE, 0, 1, 0, response, sizeof response);
}

static void fake_status(struct fake_cluster *cluster, struct fake_conn *conn,
                        const struct wire_header *request)
{
    const uint64_t *stats = cluster->nodes[conn->node].stats[conn->shard];
    uint8_t response[STAT_COUNT * WIRE_STAT_VALUE];
    for (int i = 0; i < STAT_COUNT; i++)
        kho_store64(response + (size_t)i * WIRE_STAT_VALUE, stats[i]);
    fake_respond(cluster, conn, request, WIRE_STATUS, 0, STAT_COUNT, 0, response, sizeof response);
}

/* Handles a map push. The map is either already committed, or this node must commit it as the map
 * authority. */
static void fake_push(struct fake_cluster *cluster, struct fake_conn *conn,
                      const struct wire_header *request, const uint8_t *body, size_t len)
{
    struct fake_node *node = &cluster->nodes[conn->node];
    struct map now, next;
    int status = 0;
    assert_int_equal(map_decode(node->map, node->map_len, &now), 0);
    assert_int_equal(map_decode(body + WIRE_MAP_PUSH_HEADER, len - WIRE_MAP_PUSH_HEADER, &next), 0);
    bool same = now.epoch == next.epoch && now.hash == next.hash;
    /* Relays are refused, so that a node stays behind for as long as a test needs that. */
    if (body[16] == KHO_PUSH_RELAY) {
        fake_respond(cluster, conn, request, WIRE_MAP_PUSH, 0, 0, KHO_ENOTAUTHORITY, NULL, 0);
        return;
    }
    if (cluster->busy_pushes > 0) {
        cluster->busy_pushes--;
        fake_respond(cluster, conn, request, WIRE_MAP_PUSH, 0, 0, KHO_EBUSY, NULL, 0);
        return;
    }
    if (body[16] == 1 && now.authority != conn->node)
        status = KHO_ENOTAUTHORITY;
    else if (!same &&
             (next.epoch <= now.epoch || (body[16] == 1 && (kho_load64(body) != now.epoch ||
                                                            kho_load64(body + 8) != now.hash))))
        status = next.epoch == now.epoch && body[16] == 0 ? KHO_EMAP : KHO_EEPOCHOLD;
    else if (body[16] == 1 && !same && map_in_etcd(&now))
        status = KHO_EETCD;
    if (status == 0 && !same) {
        free(node->map);
        node->map_len = next.length;
        node->map = (uint8_t *)malloc(next.length);
        memcpy(node->map, next.bytes, next.length);
    }
    bool old = status == KHO_EEPOCHOLD;
    fake_respond(cluster, conn, request, WIRE_MAP_PUSH, 0, 0, status, old ? node->map : NULL,
                 old ? node->map_len : 0);
}

static void fake_frame(struct fake_cluster *cluster, struct fake_conn *conn, const uint8_t *frame)
{
    struct fake_node *node = &cluster->nodes[conn->node];
    struct wire_header header;
    assert_int_equal(wire_frame_decode(frame, &header), 0);
    const uint8_t *body = frame + KHO_FRAME_HEADER;
    size_t len = header.length - KHO_FRAME_HEADER - wire_labels_len(&header);
    if (header.type == WIRE_MAP) {
        fake_respond(cluster, conn, &header, WIRE_MAP, 0, node->map != NULL, 0, node->map,
                     node->map != NULL ? node->map_len : 0);
        return;
    }
    uint64_t epoch = node->map == NULL ? 0 : kho_load64(node->map + 24);
    if (header.type == WIRE_STATUS)
        fake_status(cluster, conn, &header);
    else if (header.type == WIRE_MAP_PUSH)
        fake_push(cluster, conn, &header, body, len);
    else if (header.epoch < epoch)
        fake_respond(cluster, conn, &header, header.type, 0, 0, KHO_EEPOCHOLD, node->map,
                     node->map_len);
    else if (header.epoch > epoch)
        fake_respond(cluster, conn, &header, header.type, 0, 0, KHO_EBEHIND, NULL, 0);
    else if (header.type == WIRE_PROBE)
        fake_probe(cluster, conn, &header, body);
    else if (header.type == WIRE_PREPARE)
        fake_prepare(cluster, conn, &header, body);
    else if (header.type == WIRE_WRITE)
        fake_write(cluster, conn, &header, body, len);
    else if (header.type == WIRE_WRITE_BLOCKS)
        fake_write_blocks(cluster, conn, &header, body, len);
    else if (header.type == WIRE_READ)
        fake_read(cluster, conn, &header, body, len);
    else if (header.type == WIRE_LIST)
        fake_list(cluster, conn, &header, body);
    else if (header.type == WIRE_WRITE_LARGE || header.type == WIRE_DATA)
        fake_large(cluster, conn, &header, body, len);
    else if ((header.type == WIRE_DIGEST || header.type == WIRE_STREAM ||
              header.type == WIRE_AUDIT) &&
             cluster->source != NULL)
        cluster->source(cluster, conn, &header);
    else if (header.type == WIRE_DIGEST || header.type == WIRE_CLOCK || header.type == WIRE_FLUSH ||
             header.type == WIRE_DAMAGE_MARKERS)
        fake_respond(cluster, conn, &header, header.type, 0, 0, 0, NULL, 0);
    else
        fail_msg("the client sent unexpected request type %d", header.type);
}

static void fake_hello(struct fake_cluster *cluster, struct fake_conn *conn)
{
    struct fake_node *node = &cluster->nodes[conn->node];
    struct wire_hello_client request = {0};
    uint8_t bytes[KHO_HELLO_NODE_SIZE];
    assert_int_equal(wire_hello_client_decode(conn->in, &request), 0);
    struct wire_hello_node hello = {
        WIRE_HELLO_NODE_OWN,      .shard_count = cluster->shards, .incarnation = node->incarnation,
        .durable = node->durable, .wall_ms = node->wall_ms,
    };
    if (node->map != NULL) {
        memcpy(hello.cluster.bytes, node->map + 8, 16);
        hello.epoch = kho_load64(node->map + 24);
        hello.map_hash = kho_load64(node->map + 32);
    }
    node->hellos++;
    conn->shard = request.shard;
    wire_hello_node_encode(&hello, bytes);
    fake_out(conn, bytes, sizeof bytes);
    conn->hello_done = true;
}

static void fake_arrive(struct fake_cluster *cluster, struct fake_conn *conn, size_t len)
{
    uint64_t due_ns = cluster->now.mono_ns + cluster->nodes[conn->node].delay_ns;
    assert_true(conn->delayed_count < FAKE_DELAYED);
    conn->delayed[conn->delayed_count].len = len;
    conn->delayed[conn->delayed_count++].due_ns = due_ns;
}

/* Returns the earliest time at which a node will handle delayed bytes. */
static uint64_t fake_due(const struct fake_cluster *cluster)
{
    uint64_t at = CLIENT_NEVER;
    for (int i = 0; i < FAKE_CONNS; i++) {
        const struct fake_conn *conn = &cluster->conns[i];
        if (conn->open && conn->delayed_count > 0)
            at = kho_min(at, conn->delayed[0].due_ns);
    }
    return at;
}

/* Handles the requests that are ready on a connection. */
static void fake_work(struct fake_cluster *cluster, struct fake_conn *conn)
{
    size_t at = 0;
    while (conn->delayed_count > 0 && conn->delayed[0].due_ns <= cluster->now.mono_ns) {
        conn->ready_len += conn->delayed[0].len;
        memmove(&conn->delayed[0], &conn->delayed[1],
                --conn->delayed_count * sizeof conn->delayed[0]);
    }
    if (conn->node < 0 || conn->stale || cluster->nodes[conn->node].mute)
        return;
    if (!conn->hello_done && conn->ready_len >= KHO_HELLO_CLIENT_SIZE) {
        fake_hello(cluster, conn);
        at = KHO_HELLO_CLIENT_SIZE;
    }
    while (conn->hello_done && at < conn->ready_len) {
        int length = wire_frame_length(conn->in + at, conn->ready_len - at);
        assert_true(length >= 0);
        if (length == 0 || (size_t)length > conn->ready_len - at)
            break;
        fake_frame(cluster, conn, conn->in + at);
        at += (size_t)length;
    }
    if (at > 0)
        memmove(conn->in, conn->in + at, conn->in_len - at);
    conn->in_len -= at;
    conn->ready_len -= at;
}

#endif
