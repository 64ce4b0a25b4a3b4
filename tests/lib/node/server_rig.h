/* server_rig.h: a shard on top of the fake store, with clients that send raw frames. A test
 * delivers bytes, runs the shard's event loop, and reads the responses that the shard sent. */
#ifndef KHO_TESTS_LIB_NODE_SERVER_RIG_H
#define KHO_TESTS_LIB_NODE_SERVER_RIG_H

#include "tests/lib/fake_cipher.h"
#include "tests/lib/node/fake_store.h"
#include "tests/lib/unit.h"

#include "node/shard.h"

#include <internal/proto/wire_codec.h>

enum { SERVING_CONNS = 64, SERVING_PARTITIONS = 8, SERVING_NODES = 4, SERVING_CAS = 5 };

struct serving_conn {
    uint8_t *sent; /* The bytes that the shard has sent, in order. */
    size_t sent_len, sent_size, taken;
    bool open, closed;
    bool receiving;
    bool hold_sends;
    struct op *held; /* A delayed send that has not completed. */
};

struct serving {
    struct shard *shard;
    struct fake_cipher cipher;
    struct kho_now now;
    struct serving_conn conns[SERVING_CONNS];
    uint8_t *map_bytes;
    struct map map;
    uint64_t next_request;
    uint32_t client_flags; /* Flags for all later HELLO messages. */
    uint32_t events;
    char event[320];
};

static bool serving_has_objects; /* collection 2 of the next map holds objects */

/* Returns an encoded map, which the caller frees. The map has four nodes and R = 3, and most
 * partitions are on the first three nodes. `authority` is the index of the map authority, and
 * `self` the index of the node under test (incarnation 11). `salt` becomes the time of the last
 * change, so different salts give different maps of one epoch. Collection 1 has no separator, and
 * collection 2 has the separator '/'. Collection SERVING_CAS has none either. */
static inline uint8_t *serving_map(uint64_t epoch, uint64_t salt, uint16_t authority, uint16_t self,
                                   size_t *ret_length)
{
    struct map_node nodes[SERVING_NODES] = {0};
    struct map_collection collections[3] = {0};
    uint16_t table[SERVING_PARTITIONS * 3];
    uint32_t since[SERVING_PARTITIONS * 3];
    for (int i = 0; i < SERVING_NODES; i++) {
        snprintf(nodes[i].name, sizeof nodes[i].name, "node-%d", i);
        snprintf(nodes[i].address, sizeof nodes[i].address, "127.0.0.1");
        nodes[i].incarnation.bytes[0] = (uint8_t)(i == self ? 11 : 20 + i);
        nodes[i].port = (uint16_t)(7000 + i);
        nodes[i].shards = 1;
        nodes[i].weight = 1;
        nodes[i].state = MAP_NODE_UP;
        nodes[i].since = 1;
    }
    for (int i = 0; i < 2; i++) {
        snprintf(collections[i].name, sizeof collections[i].name, "c%d", i + 1);
        collections[i].id = (uint32_t)i + 1;
        collections[i].replicas = 3;
        collections[i].separator = i == 0 ? KHO_NO_SEPARATOR : '/';
        collections[i].objects = i == 1 && serving_has_objects;
        collections[i].since = 1;
    }
    collections[2] = (struct map_collection){.name = "five",
                                             .id = SERVING_CAS,
                                             .replicas = 3,
                                             .separator = KHO_NO_SEPARATOR,
                                             .since = 1};
    /* Partition 7 is on nodes 1, 2 and 3, so node 0 is not one of its replicas. */
    for (int i = 0; i < SERVING_PARTITIONS * 3; i++) {
        table[i] = (uint16_t)(i % 3 + (i / 3 == 7 ? 1 : 0));
        since[i] = 1;
    }
    struct map_parts parts = {.cluster = {{1, 2, 3}},
                              .epoch = epoch,
                              .seed = 99,
                              .changed_ms = salt,
                              .partitions = SERVING_PARTITIONS,
                              .replicas = 3,
                              .width = 3,
                              .authority = authority,
                              .node_count = SERVING_NODES,
                              .collection_count = 3,
                              .nodes = nodes,
                              .collections = collections,
                              .table = table,
                              .since = since};
    *ret_length = map_size(&parts);
    uint8_t *bytes = malloc(*ret_length);
    KHO_ASSERT(bytes != NULL);
    map_encode(&parts, bytes);
    return bytes;
}

/* --- Operations ------------------------------------------------------------------------------- */

static inline void serving_take_send(struct serving *s, struct op *op)
{
    struct serving_conn *c = &s->conns[op->conn];
    if (c->sent_len + op->len > c->sent_size) {
        c->sent_size = (c->sent_len + op->len) * 2;
        c->sent = realloc(c->sent, c->sent_size);
        KHO_ASSERT(c->sent != NULL);
    }
    memcpy(c->sent + c->sent_len, op->data, op->len);
    c->sent_len += op->len;
}

static inline void serving_op(struct serving *s, struct op *op)
{
    if (op->owner == OP_OWNER_AUDIT) { /* its files accept everything, and read as empty */
        op->result = op->kind == OP_WRITE ? (int32_t)op->len : 0;
        shard_completed(s->shard, op, s->now);
        return;
    }
    struct serving_conn *c = &s->conns[op->conn];
    op->result = 0;
    switch (op->kind) {
    case OP_SEND:
        KHO_ASSERT(c->open && c->held == NULL);
        if (c->hold_sends) {
            c->held = op;
            return;
        }
        serving_take_send(s, op);
        break;
    case OP_RECEIVE:
        KHO_ASSERT(c->open);
        c->receiving = op->len == 1;
        break;
    case OP_CLOSE:
        KHO_ASSERT(c->open);
        if (c->held != NULL) {
            c->held->result = -ECANCELED;
            shard_completed(s->shard, c->held, s->now);
            c->held = NULL;
        }
        c->open = false;
        c->closed = true;
        break;
    default:
        KHO_ASSERT(!"unexpected store operation");
    }
    shard_completed(s->shard, op, s->now);
}

/* Runs event-loop steps until the shard has nothing left to do at the current time. */
static inline void serving_step(struct serving *s)
{
    bool again = true;
    while (again) {
        uint64_t durable = fake->durable;
        shard_step_end(s->shard, s->now);
        /* If the fake store has just made a commit durable, run another step, as the completion of
         * a real disk write would. */
        again = fake->durable != durable;
        struct op *op;
        while ((op = shard_next_op(s->shard)) != NULL) {
            serving_op(s, op);
            again = true;
        }
        struct event event;
        while (shard_next_event(s->shard, &event)) {
            s->events++;
            memcpy(s->event, event.text, sizeof s->event);
        }
        if (shard_deadline(s->shard) <= s->now.mono_ns) {
            shard_tick(s->shard, s->now);
            again = true;
        }
        if (fake->done_count > 0)
            again = true;
    }
}

/* Advances time by `ms` and delivers a tick at each of the shard's deadlines. */
static inline void serving_sleep(struct serving *s, uint64_t ms)
{
    uint64_t end = s->now.mono_ns + ms * 1000000u;
    serving_step(s);
    while (shard_deadline(s->shard) <= end) {
        uint64_t at = kho_max(shard_deadline(s->shard), s->now.mono_ns);
        s->now.wall_ms += (at - s->now.mono_ns) / 1000000u;
        s->now.mono_ns = at;
        shard_tick(s->shard, s->now);
        serving_step(s);
    }
    s->now.mono_ns = end;
}

static inline void serving_release_send(struct serving *s, int32_t conn)
{
    struct serving_conn *c = &s->conns[conn];
    c->hold_sends = false;
    if (c->held != NULL) {
        struct op *op = c->held;
        c->held = NULL;
        serving_take_send(s, op);
        op->result = 0;
        shard_completed(s->shard, op, s->now);
    }
    serving_step(s);
}

/* --- Setup and teardown ----------------------------------------------------------------------- */

static inline void serving_hello(struct serving *s, int32_t conn, const struct kho_id *cluster,
                                 uint32_t shard, struct wire_hello_node *ret)
{
    struct wire_hello_client hello = {WIRE_HELLO_CLIENT_OWN, .shard = shard,
                                      .flags = s->client_flags};
    if (cluster != NULL)
        hello.cluster = *cluster;
    struct serving_conn *c = &s->conns[conn];
    free(c->sent);
    *c = (struct serving_conn){.open = true};
    shard_accepted(s->shard, conn, &hello, NULL, s->now);
    serving_step(s);
    assert_true(c->sent_len >= KHO_HELLO_NODE_SIZE);
    assert_int_equal(wire_hello_node_decode(c->sent, ret), 0);
    c->taken = KHO_HELLO_NODE_SIZE;
}

static inline void serving_connect(struct serving *s, int32_t conn)
{
    struct wire_hello_node hello;
    serving_hello(s, conn, NULL, 0, &hello);
    assert_int_equal(hello.status, 0);
    assert_true(s->conns[conn].receiving);
}

/* `crypto` is NULL for a node without a certificate. */
static inline struct serving *serving_create_with(uint32_t shard_count, const struct crypto *crypto)
{
    struct serving *s = calloc(1, sizeof *s);
    struct shard_options options;
    KHO_ASSERT(s != NULL);
    shard_options_init(&options);
    options.shard_count = shard_count;
    options.crypto = crypto;
    fake_cipher_init(&s->cipher, 1);
    options.cipher = &s->cipher.cipher;
    if (crypto != NULL)
        fake_keyring_add(&options.keyring, 1);
    options.memory_max = 128u << 20;
    options.connections_max = SERVING_CONNS;
    options.incarnation = fake_incarnation();
    options.boot = (struct kho_id){{77}};
    s->now = (struct kho_now){.mono_ns = 1000000000u, .wall_ms = 1700000000000u};
    assert_int_equal(shard_create(&options, &s->shard), 0);
    shard_start(s->shard, NULL, 0, s->now);
    s->next_request = 1;
    return s;
}

static inline struct serving *serving_create_shards(uint32_t shard_count)
{
    return serving_create_with(shard_count, NULL);
}

static inline struct serving *serving_create(void)
{
    return serving_create_shards(1);
}

static inline void serving_destroy(struct serving *s)
{
    shard_destroy(s->shard);
    for (int i = 0; i < SERVING_CONNS; i++)
        free(s->conns[i].sent);
    free(s->map_bytes);
    free(s);
}

/* --- Frames ----------------------------------------------------------------------------------- */

struct serving_frame {
    uint8_t bytes[KHO_FRAME_MAX];
    uint32_t len;
    uint32_t count;
};

static inline void frame_begin(struct serving_frame *f)
{
    f->len = KHO_FRAME_HEADER;
    f->count = 0;
}
static inline uint8_t *frame_add(struct serving_frame *f, uint32_t bytes)
{
    KHO_ASSERT(f->len + bytes <= KHO_FRAME_MAX);
    uint8_t *at = f->bytes + f->len;
    f->len += bytes;
    f->count++;
    return at;
}
static inline uint64_t frame_seal(struct serving *s, struct serving_frame *f, uint8_t type,
                                  uint8_t flags)
{
    struct wire_header header = {.length = f->len,
                                 .type = type,
                                 .flags = flags,
                                 .count = (uint16_t)f->count,
                                 .request = s->next_request++,
                                 .epoch = s->map.epoch,
                                 .map_hash = s->map.hash,
                                 .cluster = s->map.cluster};
    wire_frame_seal(f->bytes, &header, false);
    return header.request;
}
static inline void serving_deliver(struct serving *s, int32_t conn, const void *bytes, size_t len)
{
    /* Use a buffer of the exact size, so that the sanitizer detects a read past the end. */
    uint8_t *borrowed = malloc(len > 0 ? len : 1);
    KHO_ASSERT(borrowed != NULL);
    memcpy(borrowed, bytes, len);
    shard_received(s->shard, conn, borrowed, len, s->now);
    free(borrowed);
}
static inline uint64_t serving_send(struct serving *s, int32_t conn, struct serving_frame *f,
                                    uint8_t type, uint8_t flags)
{
    uint64_t request = frame_seal(s, f, type, flags);
    serving_deliver(s, conn, f->bytes, f->len);
    return request;
}

/* Decodes the next response. Returns false if there is none. `*ret_body` is valid until the
 * connection is used again. */
static inline bool serving_response(struct serving *s, int32_t conn, struct wire_header *ret,
                                    const uint8_t **ret_body)
{
    struct serving_conn *c = &s->conns[conn];
    size_t rest = c->sent_len - c->taken;
    if (rest == 0)
        return false;
    int len = wire_frame_length(c->sent + c->taken, rest);
    assert_true(len > 0 && (size_t)len <= rest);
    assert_int_equal(wire_frame_decode(c->sent + c->taken, ret), 0);
    *ret_body = c->sent + c->taken + KHO_FRAME_HEADER;
    c->taken += (size_t)len;
    return true;
}
/* Asserts that the next response belongs to `request`, has `status` and fits in one frame. Returns
 * its body. */
static inline const uint8_t *serving_expect(struct serving *s, int32_t conn, uint64_t request,
                                            int status, struct wire_header *ret)
{
    const uint8_t *body = NULL;
    assert_true(serving_response(s, conn, ret, &body));
    assert_int_equal(ret->request, request);
    assert_int_equal(ret->status, status);
    assert_int_equal(ret->flags & KHO_FRAME_MORE, 0);
    return body;
}
static inline void serving_expect_nothing(struct serving *s, int32_t conn)
{
    assert_int_equal(s->conns[conn].sent_len, s->conns[conn].taken);
}

/* --- Requests --------------------------------------------------------------------------------- */

static inline uint64_t serving_push_map(struct serving *s, int32_t conn, const uint8_t *bytes,
                                        size_t length, bool commit, uint64_t epoch, uint64_t hash)
{
    static struct serving_frame f;
    frame_begin(&f);
    uint8_t *at = frame_add(&f, WIRE_MAP_PUSH_HEADER + (uint32_t)length);
    memset(at, 0, WIRE_MAP_PUSH_HEADER);
    kho_store64(at, epoch);
    kho_store64(at + 8, hash);
    at[16] = commit;
    memcpy(at + WIRE_MAP_PUSH_HEADER, bytes, length);
    return serving_send(s, conn, &f, WIRE_MAP_PUSH, 0);
}

/* Installs a map with this epoch on the node, and uses it for all later requests. */
static inline void serving_use_map(struct serving *s, int32_t conn, uint64_t epoch)
{
    size_t length;
    struct wire_header header = {0};
    free(s->map_bytes);
    s->map_bytes = serving_map(epoch, 0, 0, 0, &length);
    uint64_t request = serving_push_map(s, conn, s->map_bytes, length, false, 0, 0);
    serving_step(s);
    /* Tell the shard that the node's other shards have the map too. The rig does not run them. */
    shard_map_propagated(s->shard, epoch, s->now);
    serving_step(s);
    serving_expect(s, conn, request, 0, &header);
    assert_int_equal(map_decode(s->map_bytes, length, &s->map), 0);
}

/* Returns a shard that has a map and an open connection 0. */
static inline struct serving *serving_ready(void)
{
    struct serving *s = serving_create();
    serving_connect(s, 0);
    serving_use_map(s, 0, 1);
    return s;
}

static inline struct key_hash serving_hash(const struct serving *s, uint32_t collection,
                                           const char *key, uint32_t *ret_partition)
{
    const struct key_scheme scheme = map_key_scheme(&s->map, collection);
    struct key_hash hash;
    *ret_partition = key_locate(&scheme, key, strlen(key), &hash);
    return hash;
}
/* Writes the name of a key of collection 1 to `ret`. If `replica` is set, it is the n-th of the
 * keys that the node under test is a replica for. Otherwise it is the n-th of the other keys. */
static inline void serving_key(const struct serving *s, uint32_t n, bool replica, char *ret,
                               size_t size)
{
    for (uint32_t i = 0, found = 0;; i++) {
        uint32_t partition;
        snprintf(ret, size, "key-%u", i);
        serving_hash(s, 1, ret, &partition);
        if ((partition != 7) == replica && found++ == n)
            return;
    }
}
/* Returns a record that borrows `key` and `value`. In the collection SERVING_CAS, it has the origin
 * 2.3 and the parent 1.4. */
static inline struct record serving_record(uint32_t collection, const char *key, uint64_t counter,
                                           const void *value, uint32_t len)
{
    static const uint8_t lineage[KHO_LINEAGE_SIZE] = {[0] = 2, [8] = 3, [12] = 1, [20] = 4};
    return (struct record){.collection = collection,
                           .key_len = (uint16_t)strlen(key),
                           .version = {.counter = counter, .writer = 7},
                           .raw_len = len,
                           .stored_len = len,
                           .hash = content_hash(value, len),
                           .key = (const uint8_t *)key,
                           .lineage = collection == SERVING_CAS ? lineage : NULL,
                           .value = value};
}
static inline void frame_add_record(struct serving_frame *f, uint32_t collection, const char *key,
                                    uint64_t counter, const void *value, uint32_t len)
{
    struct record record = serving_record(collection, key, counter, value, len);
    record_encode(&record, frame_add(f, (uint32_t)record_size(&record)));
}
/* Adds an entry of a PREPARE, and returns its bytes. */
static inline uint8_t *frame_add_prepare(struct serving_frame *f, const struct serving *s,
                                         uint32_t collection, const char *key, uint64_t counter)
{
    struct wire_prepare_request entry = {
        .key.collection = collection, .ballot = {counter, 7}, .bound = KHO_COUNTER_MAX};
    uint8_t *at = frame_add(f, WIRE_PREPARE_REQUEST);
    entry.key.hash = serving_hash(s, collection, key, &entry.key.partition);
    wire_prepare_request_encode(&entry, at);
    return at;
}
static inline void frame_add_read(struct serving_frame *f, const struct serving *s,
                                  uint32_t collection, const char *key, uint16_t mode,
                                  bool by_fingerprint)
{
    uint32_t partition;
    struct key_hash hash = serving_hash(s, collection, key, &partition);
    struct wire_read_request entry = {.collection = collection,
                                      .key_len = by_fingerprint ? 0 : (uint16_t)strlen(key),
                                      .mode = mode,
                                      .partition = partition,
                                      .hash = hash,
                                      .key = (const uint8_t *)key};
    wire_read_request_encode(&entry, frame_add(f, WIRE_READ_REQUEST + entry.key_len));
}
/* Writes one record and asserts that it is acknowledged. */
static inline void serving_put(struct serving *s, int32_t conn, const char *key, uint64_t counter,
                               const void *value, uint32_t len)
{
    static struct serving_frame f;
    struct wire_header header;
    frame_begin(&f);
    frame_add_record(&f, 1, key, counter, value, len);
    uint64_t request = serving_send(s, conn, &f, WIRE_WRITE, 0);
    serving_step(s);
    const uint8_t *body = serving_expect(s, conn, request, 0, &header);
    assert_int_equal(header.count, 1);
    assert_int_equal((int32_t)kho_load32(body), 0);
}

/* Returns the status of record i in a WRITE response. */
static inline int32_t status_at(const uint8_t *body, uint32_t i)
{
    return (int32_t)kho_load32(body + (size_t)i * WIRE_STATUS_RESPONSE);
}

#endif
