/* raw_conn.c: exchanges HELLO and frames over a connection that belongs to the simulator. */
#include "tests/sim/cluster/raw_conn.h"

#include <internal/proto/map.h>

enum { WAIT_STEP_MS = 1 };
static const uint64_t wait_max = 30 * SIM_S;

/* Waits until `len` unconsumed bytes have arrived, and returns them. Returns NULL if they do not
 * come. */
static const uint8_t *wait_for(struct raw *raw, size_t len)
{
    struct sim *sim = raw->cluster->sim;
    uint64_t until = sim->now_ns + wait_max;
    for (;;) {
        const uint8_t *bytes;
        bool closed;
        size_t have = vnet_raw_received(raw->conn, &bytes, &closed);
        if (have - raw->bytes_consumed >= len)
            return bytes + raw->bytes_consumed;
        if (closed || sim->now_ns >= until || sim->failed)
            return NULL;
        sim_run(sim, sim->now_ns + WAIT_STEP_MS * SIM_MS, NULL);
    }
}

int raw_open_as(struct raw *raw, struct node *node, struct wire_hello_client hello,
                const struct principal *peer)
{
    uint8_t bytes[KHO_HELLO_CLIENT_SIZE];
    hello.protocol = KHO_PROTOCOL;
    if (hello.release == 0) {
        hello.release = release_number(KHO_VERSION);
        hello.feature_level = FEATURE_LEVEL;
    }
    *raw = (struct raw){.cluster = node->cluster};
    raw->conn = vnet_raw_connect(node->cluster->net, node->index);
    if (raw->conn == NULL)
        return KHO_EUNAVAILABLE;
    vnet_raw_set_peer(raw->conn, peer);
    wire_hello_client_encode(&hello, bytes);
    vnet_raw_send(raw->cluster->net, raw->conn, bytes, sizeof bytes);
    const uint8_t *response = wait_for(raw, KHO_HELLO_NODE_SIZE);
    if (response == NULL)
        return KHO_EUNAVAILABLE;
    raw->bytes_consumed += KHO_HELLO_NODE_SIZE;
    return wire_hello_node_decode(response, &raw->hello);
}

int raw_open_with(struct raw *raw, struct node *node, struct wire_hello_client hello)
{
    return raw_open_as(raw, node, hello, NULL);
}

int raw_open_shard(struct raw *raw, struct node *node, uint32_t shard, const struct kho_id *cluster,
                   uint64_t epoch)
{
    struct wire_hello_client hello = {.shard = shard, .epoch = epoch};
    if (cluster != NULL)
        hello.cluster = *cluster;
    return raw_open_with(raw, node, hello);
}

int raw_open(struct raw *raw, struct node *node, const struct kho_id *cluster, uint64_t epoch)
{
    return raw_open_shard(raw, node, 0, cluster, epoch);
}

void raw_close(struct raw *raw)
{
    if (raw->conn != NULL)
        vnet_raw_close(raw->cluster->net, raw->conn);
    raw->conn = NULL;
}

void raw_send(struct raw *raw, uint8_t type, uint8_t flags, uint16_t count, uint64_t epoch,
              uint64_t map_hash, const void *body, size_t len)
{
    struct wire_header header = {.length = (uint32_t)(KHO_FRAME_HEADER + len),
                                 .type = type,
                                 .flags = flags,
                                 .count = count,
                                 .request = ++raw->requests,
                                 .epoch = epoch,
                                 .map_hash = map_hash,
                                 .cluster = raw->cluster->id};
    uint8_t *frame = malloc(header.length);
    KHO_ASSERT(frame != NULL && header.length <= KHO_FRAME_MAX);
    if (len > 0)
        memcpy(frame + KHO_FRAME_HEADER, body, len);
    wire_frame_seal(frame, &header, false);
    vnet_raw_send(raw->cluster->net, raw->conn, frame, header.length);
    free(frame);
}

int raw_receive(struct raw *raw, struct wire_header *ret_header, const uint8_t **ret_body)
{
    const uint8_t *bytes = wait_for(raw, 4);
    if (bytes == NULL)
        return KHO_EUNAVAILABLE;
    int length = wire_frame_length(bytes, 4);
    if (length < 0)
        return length;
    bytes = wait_for(raw, (size_t)length);
    if (bytes == NULL)
        return KHO_EUNAVAILABLE;
    int rc = wire_frame_decode(bytes, ret_header);
    if (rc != 0)
        return rc;
    raw->bytes_consumed += (size_t)length;
    *ret_body = bytes + KHO_FRAME_HEADER;
    return 0;
}

int raw_map_push(struct node *node, const uint8_t *map, size_t len)
{
    struct raw raw;
    struct wire_header header;
    const uint8_t *body;
    int rc = raw_open(&raw, node, NULL, 0);
    if (rc == 0)
        rc = raw.hello.status;
    if (rc == 0) {
        uint8_t *push = calloc(1, WIRE_MAP_PUSH_HEADER + len);
        KHO_ASSERT(push != NULL);
        memcpy(push + WIRE_MAP_PUSH_HEADER, map, len);
        raw_send(&raw, WIRE_MAP_PUSH, 0, 1, kho_load64(map + 24), kho_load64(map + 32), push,
                 WIRE_MAP_PUSH_HEADER + len);
        free(push);
        rc = raw_receive(&raw, &header, &body);
        if (rc == 0)
            rc = header.status;
    }
    raw_close(&raw);
    return rc;
}

int raw_request(struct node *node, uint32_t partition, uint8_t type, uint8_t flags,
                const void *body, size_t len)
{
    struct raw raw;
    struct wire_header header = {0};
    const uint8_t *response = NULL;
    int rc = raw_open_shard(&raw, node, partition % node->shard_count, NULL, 0);
    if (rc == 0)
        rc = raw.hello.status;
    if (rc == 0) {
        raw_send(&raw, type, flags, 1, raw.hello.epoch, raw.hello.map_hash, body, len);
        rc = raw_receive(&raw, &header, &response);
    }
    if (rc == 0)
        rc = header.length == KHO_FRAME_HEADER + WIRE_STATUS_RESPONSE
                 ? (int32_t)kho_load32(response)
                 : header.status;
    raw_close(&raw);
    return rc;
}

size_t raw_write_encode(const char *key, const char *value, uint64_t counter, bool copy,
                        uint8_t *to)
{
    struct record record = {.collection = 1,
                            .key = (const uint8_t *)key,
                            .key_len = (uint16_t)strlen(key),
                            .flags = value == NULL ? KHO_RECORD_TOMBSTONE : 0,
                            .version = {.counter = counter, .writer = UINT32_MAX},
                            .value = (const uint8_t *)value};
    if (value != NULL) {
        record.raw_len = record.stored_len = (uint32_t)strlen(value);
        record.hash = content_hash(value, record.raw_len);
    }
    size_t before = copy ? WIRE_PURGE_GENERATION : 0;
    KHO_ASSERT(before + record_size(&record) <= RAW_WRITE_MAX);
    kho_store64(to, 0);
    return before + record_encode(&record, to + before);
}

uint32_t raw_partition(const struct cluster *cluster, const char *key)
{
    return (uint32_t)(key_hash(1, key, strlen(key), cluster->map_seed).low &
                      (cluster->options.partitions - 1));
}

int raw_write(struct node *node, const char *key, const char *value, uint64_t counter, bool copy)
{
    uint8_t body[RAW_WRITE_MAX];
    size_t len = raw_write_encode(key, value, counter, copy, body);
    return raw_request(node, raw_partition(node->cluster, key), WIRE_WRITE,
                       copy ? KHO_FRAME_COPY : 0, body, len);
}

int raw_purge(struct node *node, const char *key, uint64_t counter)
{
    uint8_t body[WIRE_PURGE_REQUEST];
    struct wire_purge_request request = {.partition = raw_partition(node->cluster, key),
                                         .counter = counter};
    wire_purge_request_encode(&request, body);
    return raw_request(node, request.partition, WIRE_PURGE, 0, body, sizeof body);
}

uint8_t *raw_map_forge(const struct map *map, uint64_t epoch, uint64_t watermark)
{
    uint8_t *bytes = malloc(map->length);
    KHO_ASSERT(bytes != NULL);
    memcpy(bytes, map->bytes, map->length);
    kho_store64(bytes + 24, epoch);
    if (watermark > 0)
        kho_store64(bytes + 116, watermark);
    struct kho_id hash = map_hash(bytes, map->length);
    memcpy(bytes + 32, hash.bytes, 16);
    return bytes;
}
