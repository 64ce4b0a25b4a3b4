/* client_story.h: helpers for stories about what one service's client sends, and when. Networks and
 * disks take only microseconds, so that a story can set and check delays to the millisecond. */
#ifndef KHO_TESTS_SCENARIO_CLIENT_CLIENT_STORY_H
#define KHO_TESTS_SCENARIO_CLIENT_CLIENT_STORY_H

#include "tests/scenario/lib/story.h"

#include <errno.h>

enum { NODES = 3 };

#define FOR_NODES(node, nodes)                                                                     \
    for (unsigned node = 0; node < NODES; node++)                                                  \
        if (((nodes) >> node & 1) != 0)

static struct story *s;

/* What the first shard of each node has received from the service. */
static struct observed_traffic {
    unsigned connections, blocks;
    unsigned frames[WIRE_TYPE_END], entries[WIRE_TYPE_END];
    uint64_t write_bytes; /* of the frames that carry records */
    uint64_t block_hash;
} traffic[NODES];

/* The latest connection to each node, and the incomplete frame on it. */
static struct tap {
    int32_t conn;
    size_t len;
    uint8_t bytes[2 * KHO_FRAME_MAX];
} taps[NODES];

/* The link from the nodes in `losing_acks` is blocked once they receive a write. The link to the
 * nodes in `losing_writes` is blocked once they receive a PREPARE. */
static unsigned losing_acks, losing_writes;

static void tap_accepted(void *arg, const struct node_shard *shard, int32_t conn,
                         const struct principal *peer, const struct wire_hello_client *hello)
{
    struct tap *tap = &taps[shard->node->index];
    (void)arg;
    if (peer->role == KHO_ROLE_SERVICE && hello->shard == 0) {
        traffic[shard->node->index].connections++;
        tap->conn = conn;
        tap->len = 0;
    } else if (tap->conn == conn) {
        tap->conn = -1;
    }
}

static void tap_frame(unsigned node, const uint8_t *frame)
{
    struct observed_traffic *to = &traffic[node];
    struct wire_header header = {0};
    assert_int_equal(wire_frame_decode(frame, &header), 0);
    bool write =
        header.type == WIRE_WRITE || header.type == WIRE_WRITE_BLOCKS || header.type == WIRE_DATA;
    size_t end = header.length - wire_labels_len(&header);
    to->frames[header.type]++;
    to->entries[header.type] += header.count;
    to->write_bytes += write ? end - KHO_FRAME_HEADER : 0;
    for (size_t at = KHO_FRAME_HEADER; header.type == WIRE_WRITE_BLOCKS && at < end; to->blocks++) {
        struct wire_block_header block;
        int len = wire_block_header_decode(frame + at, end - at, &block);
        assert_true(len > 0);
        to->block_hash = XXH3_64bits_withSeed(frame + at, (size_t)len, to->block_hash);
        at += (size_t)len;
    }
    if (write && (losing_acks >> node & 1) != 0)
        vnet_block(s->cluster->net, 0, node, false, true);
    if (header.type == WIRE_PREPARE && (losing_writes >> node & 1) != 0)
        vnet_block(s->cluster->net, 0, node, true, true);
}

static void tap_received(void *arg, const struct node_shard *shard, int32_t conn,
                         const uint8_t *bytes, size_t len)
{
    struct tap *tap = &taps[shard->node->index];
    (void)arg;
    if (conn != tap->conn)
        return;
    assert_true(tap->len + len <= sizeof tap->bytes);
    memcpy(tap->bytes + tap->len, bytes, len);
    tap->len += len;
    while (tap->len >= KHO_FRAME_HEADER && tap->len >= kho_load32(tap->bytes)) {
        uint32_t length = kho_load32(tap->bytes);
        tap_frame(shard->node->index, tap->bytes);
        tap->len -= length;
        memmove(tap->bytes, tap->bytes + length, tap->len);
    }
}

static inline void forget_traffic(void)
{
    memset(traffic, 0, sizeof traffic);
}

/* Returns the number of entries that the nodes have received in requests of this type. */
static inline unsigned received(unsigned nodes, enum wire_type type)
{
    unsigned sum = 0;
    FOR_NODES (node, nodes)
        sum += traffic[node].entries[type];
    return sum;
}

/* Begins a story in which the client is connected, and all replicas have "k" with the value "v". */
static inline void begin_with(struct cluster_options options)
{
    static const struct cluster_observer observer = {.accepted = tap_accepted,
                                                     .received = tap_received};
    options.observer = &observer;
    options.net.delay_ns = 20;
    losing_acks = losing_writes = 0;
    s = story_begin(&options, 1);
    s->compress_min = CLIENT_COMPRESS_MIN;
    FOR_NODES (node, ALL_NODES)
        vdisk_faults(s->nodes[node].disk)->write_ns = vdisk_faults(s->nodes[node].disk)->read_ns =
            20;
    story_run_ms(s, 100);
    story_put(s, "k", "v");
    story_run_ms(s, 100);
    forget_traffic();
}

static inline void begin(void)
{
    begin_with(story_options());
}

/* --- Faults ----------------------------------------------------------------------------------- */

static inline void kill_nodes(unsigned nodes)
{
    FOR_NODES (node, nodes)
        node_kill(&s->nodes[node]);
    story_run_ms(s, 1);
}

static inline void start_nodes(unsigned nodes)
{
    FOR_NODES (node, nodes)
        story_start(s, node);
}

/* Makes the nodes accept connections, but not respond. */
static inline void mute(unsigned nodes)
{
    FOR_NODES (node, nodes) {
        s->nodes[node].accepts_paused = true;
        node_pause(&s->nodes[node], 3600 * SIM_S);
    }
}

/* Ends mute(), `losing_acks` and `losing_writes`. */
static inline void heal(void)
{
    losing_acks = losing_writes = 0;
    vnet_heal(s->cluster->net);
    FOR_NODES (node, ALL_NODES)
        node_pause(&s->nodes[node], 0);
}

/* Breaks the connections to the nodes, which loses the bytes in flight. */
static inline void disconnect(unsigned nodes)
{
    FOR_NODES (node, nodes)
        vnet_break_node(s->cluster->net, node);
}

static inline void delay(unsigned nodes, uint64_t ms)
{
    FOR_NODES (node, nodes)
        vnet_options(s->cluster->net)->node_delay_ns[node] = ms * SIM_MS;
}

/* Leaves the nodes' disks less than half of their reserve. They then refuse puts, and count as
 * failed (R4). */
static inline void fill_disks(unsigned nodes)
{
    FOR_NODES (node, nodes)
        vdisk_faults(s->nodes[node].disk)->space_max =
            vdisk_space_used(s->nodes[node].disk) + s->cluster->options.reserve_bytes / 4;
    story_run_ms(s, 10000);
}

/* Makes the nodes refuse even rewrites, but not deletes. For that, tombstones fill more than half
 * of their last segment. */
static inline void exhaust_disks(unsigned nodes)
{
    enum { DELETES = 1000, KEY_BYTES = 1000 };
    static uint64_t keys[DELETES][KEY_BYTES / 8];
    static struct kho_item items[DELETES];
    struct kho_random generator;
    kho_random_init(&generator, 1);
    FOR_NODES (node, nodes)
        vdisk_faults(s->nodes[node].disk)->space_max =
            vdisk_space_used(s->nodes[node].disk) + s->cluster->options.reserve_bytes * 3 / 4;
    story_run_ms(s, 2000);

    for (uint64_t bytes = 0; bytes <= s->cluster->options.segment_bytes / 2; bytes += sizeof keys) {
        struct call_result call = {0};
        for (size_t i = 0; i < DELETES; i++) {
            for (size_t k = 0; k < KHO_COUNT_OF(keys[i]); k++)
                keys[i][k] = kho_random_next(&generator);
            items[i] = (struct kho_item){.key = keys[i], .key_len = KEY_BYTES};
        }
        int submitted = submit_records(&call, s->admin, CLIENT_DEL, "events", items, DELETES, 0);
        assert_int_equal(story_finish(s, &call, submitted), 0);
    }
    story_run_ms(s, 8000);
}

/* The ways in which a replica can fail to vote for "k", or to supply its value. */
enum defect { VALUE_LOST, UNKNOWN, SUSPECT, DEFECTS };

/* Damages the nodes. VALUE_LOST must come before the first get, which would cache the value. */
static inline void damage(unsigned nodes, enum defect defect)
{
    FOR_NODES (node, nodes) {
        struct vdisk *disk = s->nodes[node].disk;
        if (defect != VALUE_LOST)
            node_kill(&s->nodes[node]);
        assert_true(defect == SUSPECT   ? damage_garbage_after_log(&s->sim, disk, 0, 6000)
                    : defect == UNKNOWN ? damage_shorten(&s->sim, &s->sim.rng, disk, true)
                                        : story_corrupt(s, disk, "v", 1));
        if (defect != VALUE_LOST)
            story_start(s, node);
    }
    story_run_ms(s, 1000);
}

/* Gives the nodes the first map under a later epoch. */
static inline void push_map(unsigned nodes, uint64_t epoch)
{
    size_t len;
    uint8_t *map = cluster_map_make(s->cluster, epoch, &len);
    FOR_NODES (node, nodes)
        assert_int_equal(raw_map_push(&s->nodes[node], map, len), 0);
    free(map);
}

/* --- Records ---------------------------------------------------------------------------------- */

/* Stores a value, or a tombstone if it is NULL, on the nodes alone. Returns the version's counter,
 * which is `ahead_ms` later than the clocks. */
static inline uint64_t plant(unsigned nodes, const char *key, const char *value, uint64_t ahead_ms)
{
    uint64_t counter = version_counter_at(node_now(&s->nodes[0]).wall_ms + ahead_ms);
    FOR_NODES (node, nodes)
        assert_int_equal(raw_write(&s->nodes[node], key, value, counter, true), 0);
    return counter;
}

/* Returns the running nodes on which the key has at least this version counter. */
static inline unsigned holders(const char *key, uint64_t counter)
{
    unsigned nodes = 0;
    FOR_NODES (node, ALL_NODES)
        if (s->nodes[node].up && story_probe(s, node, key).version.counter >= counter)
            nodes |= 1u << node;
    return nodes;
}

/* Runs a call on "k", and checks its status. A put writes "w". */
static inline struct outcome expect(enum client_verb verb, int status)
{
    struct outcome outcome = story_call(s, verb, "k", verb == CLIENT_PUT ? "w" : NULL);
    assert_int_equal(outcome.status, status);
    return outcome;
}

/* Returns a string of `len` bytes that is valid until the next call. If it is `compressible`, it
 * shrinks to about half. */
static inline const char *text(size_t len, bool compressible)
{
    static char bytes[KHO_VALUE_MAX + 8];
    for (uint64_t at = 0, noise = 1; at < len; at += 8)
        kho_store64((uint8_t *)bytes + at,
                    (compressible && at / 40 % 2 == 0 ? 0 : kho_splitmix(&noise)) |
                        UINT64_C(0x0101010101010101));
    bytes[len] = '\0';
    return bytes;
}

static inline void close_client(void)
{
    client_close(s->client->client, NULL, sim_client_now(s->client));
    sim_client_step_soon(s->client);
}

#endif
