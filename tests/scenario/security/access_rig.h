/* access_rig.h: a secured cluster, and raw connections with which a test sends hand-made requests
 * to its first node under any certificate. */
#ifndef KHO_TESTS_SCENARIO_SECURITY_ACCESS_RIG_H
#define KHO_TESTS_SCENARIO_SECURITY_ACCESS_RIG_H

#include "node/store/format/block.h"
#include "tests/scenario/lib/story.h"
#include "tests/sim/disk/medium_scan.h"

#include <internal/proto/erasure.h>

/* The ids of "records", "events" and "ballast-0". */
enum { RECORDS = 1, EVENTS = 2, OTHER = 3 };

/* A request that is being built. */
struct message {
    uint8_t type, flags;
    uint16_t count;
    uint32_t len;
    uint8_t body[12288];
};

struct reply {
    struct wire_header header;
    const uint8_t *body; /* valid until the connection is used again */
};

static inline struct cluster_options secured(enum kho_security level)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.level = level;
    options.clients = 2;
    options.filler_collections = 1;
    return options;
}

static inline struct story *begin(enum kho_security level, uint64_t seed)
{
    struct cluster_options options = secured(level);
    options.has_features = true;
    return story_begin(&options, seed);
}

/* Flips a bit in the encrypted body of the block in which the first node stores the oldest version
 * of a key of RECORDS.
 */
static inline void corrupt_record(const struct story *s, const char *key)
{
    const struct node *node = &s->nodes[0];
    const struct medium_owner owner = {
        .cluster = s->cluster->id, .incarnation = node->incarnation, .keyring = &node->keyring};
    struct medium_scan scan;
    uint8_t byte;
    assert_true(medium_scan_disk(&scan, node->disk, &owner));
    const struct medium_record *record = medium_scan_newest(&scan, RECORDS, key, strlen(key));
    assert_non_null(record);
    while (record > scan.records &&
           !medium_scan_is_newest(&scan, (size_t)(record - scan.records) - 1))
        record--;
    const struct file_name name = {.kind = FILE_SEGMENT, .id = record->segment};
    assert_int_equal(vdisk_peek(node->disk, name, record->offset + BLOCK_HEADER, &byte, 1), 1);
    byte ^= 1;
    assert_true(vdisk_poke(node->disk, name, record->offset + BLOCK_HEADER, &byte, 1));
    medium_scan_fini(&scan);
}

static inline const struct map *first_map(const struct cluster *cluster)
{
    return shard_map(cluster->nodes[0].shards[0].shard);
}

static inline uint64_t first_stat(const struct story *s, enum wire_stat stat)
{
    return node_stat(&s->nodes[0], stat);
}

static inline uint64_t now_s(const struct story *s)
{
    return node_now(&s->nodes[0]).wall_ms / 1000;
}

static inline int wait_status(struct sim_client *client, struct call_result *result, int submitted)
{
    assert_int_equal(submitted, 0);
    assert_true(call_result_wait(result, client, 60 * SIM_S));
    int status = result->status;
    call_result_fini(result);
    return status;
}

static inline void change(struct story *s, struct kho_security_change what)
{
    assert_int_equal(story_security_change(s->client, what), 0);
}

/* Grants the service "tax" rights on RECORDS, in place of those that story_grant() gave it. */
static inline void grant_until(struct story *s, uint32_t rights, uint64_t until_s)
{
    change(s, (struct kho_security_change){.action = KHO_SECURITY_GRANT,
                                           .grant = {"tax", "test", RECORDS, rights, until_s}});
}

static inline void limit_tax(struct story *s, uint64_t operations, uint64_t bytes)
{
    change(s, (struct kho_security_change){.action = KHO_SECURITY_LIMIT,
                                           .limit = {"tax", operations, bytes}});
}

/* --- Connections ------------------------------------------------------------------------------ */

/* Connects with a certificate, or in plaintext if `as` is NULL. Returns the HELLO's status. */
static inline int greet(struct story *s, struct raw *raw, const struct fake_crypto *as,
                        struct wire_hello_client hello)
{
    s->cluster->raw_crypto = as != NULL ? &as->crypto : NULL;
    assert_int_equal(raw_open_with(raw, &s->nodes[0], hello), 0);
    s->cluster->raw_crypto = &s->cluster->admin.crypto;
    return raw->hello.status;
}

static inline void open_as(struct story *s, struct raw *raw, const struct fake_crypto *as)
{
    assert_int_equal(greet(s, raw, as, (struct wire_hello_client){0}), 0);
}

static inline bool is_closed(const struct raw *raw)
{
    const uint8_t *bytes;
    bool closed;
    vnet_raw_received(raw->conn, &bytes, &closed);
    return closed;
}

static inline bool has_reply(const struct raw *raw)
{
    const uint8_t *bytes;
    bool closed;
    return vnet_raw_received(raw->conn, &bytes, &closed) > raw->bytes_consumed;
}

/* --- Requests --------------------------------------------------------------------------------- */

/* Appends zeros to the body, and returns them. */
static inline uint8_t *add_bytes(struct message *m, size_t len)
{
    assert_true(m->len + len <= sizeof m->body);
    uint8_t *at = memset(m->body + m->len, 0, len);
    m->len += (uint32_t)len;
    return at;
}

static inline uint8_t *add_entry(struct message *m, size_t len)
{
    m->count++;
    return add_bytes(m, len);
}

static inline struct wire_probe_request locate(const struct story *s, uint32_t collection,
                                               const char *key)
{
    struct key_scheme scheme = map_key_scheme(first_map(s->cluster), collection);
    struct wire_probe_request query = {.collection = collection};
    query.partition = key_locate(&scheme, key, strlen(key), &query.hash);
    return query;
}

/* Returns a version above all earlier ones. */
static inline struct version next_version(const struct story *s)
{
    static uint32_t writer;
    return (struct version){version_counter_at(node_now(&s->nodes[0]).wall_ms), ++writer};
}

static inline void add_probe(struct message *m, const struct story *s, uint32_t collection,
                             const char *key)
{
    struct wire_probe_request query = locate(s, collection, key);
    wire_probe_request_encode(&query, add_entry(m, WIRE_PROBE_REQUEST));
}

static inline void add_read(struct message *m, const struct story *s, uint32_t collection,
                            const char *key, uint16_t mode, bool by_fingerprint)
{
    struct wire_probe_request at = locate(s, collection, key);
    struct wire_read_request query = {.collection = collection,
                                      .key_len = by_fingerprint ? 0 : (uint16_t)strlen(key),
                                      .mode = mode,
                                      .partition = at.partition,
                                      .hash = at.hash,
                                      .key = (const uint8_t *)key};
    wire_read_request_encode(&query, add_entry(m, WIRE_READ_REQUEST + query.key_len));
}

/* Returns a record, which is a tombstone if `value` is NULL. */
static inline struct record make_record(const struct story *s, uint32_t collection, const char *key,
                                        const char *value)
{
    uint32_t len = value != NULL ? (uint32_t)strlen(value) : 0;
    return (struct record){.collection = collection,
                           .key = (const uint8_t *)key,
                           .key_len = (uint16_t)strlen(key),
                           .flags = value == NULL ? KHO_RECORD_TOMBSTONE : 0,
                           .version = next_version(s),
                           .raw_len = len,
                           .stored_len = len,
                           .hash = value != NULL ? content_hash(value, len) : (struct kho_id){{0}},
                           .value = (const uint8_t *)value};
}

static inline void add_record(struct message *m, struct record record)
{
    record_encode(&record, add_entry(m, record_size(&record)));
}

/* Returns the first frame of a large write. */
static inline struct message large_head(struct record record)
{
    struct message m = {.type = WIRE_WRITE_LARGE, .flags = KHO_FRAME_MORE};
    record_encode_header(&record, add_entry(&m, record_prefix_size(&record)));
    return m;
}

static inline struct message list_of(const struct story *s, uint32_t collection, uint8_t mode)
{
    struct message m = {.type = WIRE_LIST};
    struct wire_list_request query = {
        .collection = collection, .partition_to = s->cluster->options.partitions, .mode = mode};
    wire_list_request_encode(&query, add_entry(&m, WIRE_LIST_REQUEST));
    return m;
}

static inline struct message group_of(const struct story *s, uint32_t collection, const char *group,
                                      uint32_t limit)
{
    struct message m = list_of(s, collection, KHO_LIST_GROUP);
    kho_store32(m.body + 24, limit);
    memcpy(add_bytes(&m, strlen(group)), group, strlen(group));
    return m;
}

static inline struct message erase_of(struct erasure_request request)
{
    struct message m = {.type = WIRE_ERASE};
    erasure_request_encode(&request, add_bytes(&m, ERASURE_REQUEST_SIZE));
    return m;
}

static inline struct message stream_of(const struct story *s, uint32_t collection,
                                       struct wire_stream_position from)
{
    struct message m = {.type = WIRE_STREAM};
    struct wire_stream_request query = {.from = from, .limit = 1 << 20, .frame = KHO_FRAME_RAW_MAX};
    wire_stream_request_encode(&query, add_entry(&m, WIRE_STREAM_REQUEST));
    add_bytes(&m, s->cluster->options.partitions);
    kho_store32(add_bytes(&m, WIRE_STREAM_COLLECTION), collection);
    return m;
}

/* Sends a request in the node's current epoch. */
static inline void post(struct raw *raw, const struct message *m)
{
    const struct map *map = first_map(raw->cluster);
    raw_send(raw, m->type, m->flags, m->count, map->epoch, map->hash, m->body, m->len);
}

/* Sends a DATA frame that continues the previous request. */
static inline void post_data(struct raw *raw, const void *bytes, size_t len, bool more)
{
    raw->requests--;
    raw_send(raw, WIRE_DATA, more ? KHO_FRAME_MORE : 0, 0, 0, 0, bytes, len);
}

static inline struct reply next_frame(struct raw *raw)
{
    struct reply reply;
    assert_int_equal(raw_receive(raw, &reply.header, &reply.body), 0);
    return reply;
}

/* Returns the last frame of the next response. */
static inline struct reply next_reply(struct raw *raw)
{
    struct reply reply = next_frame(raw);
    while ((reply.header.flags & KHO_FRAME_MORE) != 0)
        reply = next_frame(raw);
    return reply;
}

static inline struct reply ask(struct raw *raw, const struct message *m)
{
    post(raw, m);
    return next_reply(raw);
}

/* Returns the status of the whole response, or else that of an entry. A READ must have only one. */
static inline int status_of(struct reply reply, uint32_t entry)
{
    uint8_t type = reply.header.type;
    if (reply.header.status != 0 || reply.header.count == 0)
        return reply.header.status;
    if (type == WIRE_PROBE || type == WIRE_PREPARE) {
        struct wire_probe_response probe;
        size_t size = (reply.header.length - KHO_FRAME_HEADER) / reply.header.count;
        wire_probe_response_decode(reply.body + entry * size, &probe);
        return probe.state == WIRE_DENIED ? KHO_EDENIED : 0;
    }
    if (type == WIRE_READ)
        return (int32_t)kho_load32(reply.body + 4);
    if (type >= WIRE_WRITE && type <= WIRE_WRITE_BLOCKS)
        return (int32_t)kho_load32(reply.body + (size_t)entry * WIRE_STATUS_RESPONSE);
    return 0;
}

/* Reads the key "k" of a collection, and returns the status. */
static inline int read_status(struct raw *raw, const struct story *s, uint32_t collection)
{
    struct message m = {.type = WIRE_READ};
    add_read(&m, s, collection, "k", KHO_READ_RECORD, false);
    return status_of(ask(raw, &m), 0);
}

#endif
