/* fuzz_client.c: tests the client core against hostile nodes. The client makes calls of every kind,
 * and three nodes respond as the input dictates: correctly, with changed bytes and a recomputed
 * checksum, with a body from the input, with raw bytes, late, twice, or not at all. Every call must
 * complete exactly once and by its deadline, and the client must close and free all its memory.
 *
 * Input: 2 bytes that select the calls, then for each response one byte (enum response_mode) and
 * its arguments. The comments in that enum list the arguments, each with its size in bytes. */
#include "tests/fuzz/lib/fuzz.h"

#include <errno.h>
#include <lz4.h>

#include "client/admin/calls.h"
#include "tests/lib/fake_crypto.h"
#include <internal/proto/attestation.h>
#include <internal/proto/map_signature.h>
#include <internal/proto/wire_codec.h>
#include <internal/proto/wire_metrics.h>

enum { NODES = 3, PARTITIONS = 4, CONNS = 256, CALLS = 3, STEPS_MAX = 20000, BODY_MAX = 4096 };
enum { DEADLINE_MS = 400, RESPONSES_MAX = 200 };
/* If the second call is a verification, a deep verification follows it. */
enum { SECOND_VERIFY = 10 };
/* If the second byte is this, a feed of the collection "fed" follows the calls. */
enum { SECOND_FEED = 246, FED_COLLECTION = 3 };
/* If the second byte is this, the client is a service without `write`, and the replicas disagree.
 */
enum { SECOND_SERVICE = 243 };
/* A call on records with at least this salt goes to the collection "fed". */
enum { SALT_CAS = 8 };

enum response_mode {
    RESPOND_CORRECT,
    RESPOND_CHANGED, /* offset 2, value 4, width 1; changes the frame, then its checksum */
    RESPOND_TWICE_CHANGED,
    RESPOND_FROM_INPUT, /* type 1, flags 1, count 2, status 1, length 2, body */
    RESPOND_PLAIN,      /* length 1, bytes */
    RESPOND_NOTHING,
    RESPOND_AGAIN, /* sends the same response twice */
    RESPOND_LATE,
    RESPOND_BREAK,
    RESPOND_KINDS
};

struct conn {
    bool open, handshake_done;
    int node;
    uint8_t *in;
    size_t in_len;
};

struct ended {
    uint32_t calls[CALLS];
    bool closed;
    bool scanned; /* the scan has reached its end */
};

static struct client *g_client;
static struct kho_now g_now;
static struct conn g_conns[CONNS];
static int g_conn_end; /* one past the highest connection used in this run */
static struct fuzz_input *g_in;
static uint8_t *g_map;
static size_t g_map_len;
static uint64_t g_live;
static uint32_t g_responses, g_probes;
static uint8_t g_frame[KHO_FRAME_MAX];
static struct ended g_ended;
static bool g_scans, g_secured;
static struct fake_crypto g_admin, g_service;
static bool g_omits_records; /* listings omit the records, so that the client must read them */

/* --- Environment ------------------------------------------------------------------------------ */

/* Large allocations are reused between runs, because page faults would dominate the run time. */
enum { POOL_FROM = 64 << 10, POOL_MAX = 64 };
static struct {
    void *memory;
    size_t size;
    bool used;
} g_pool[POOL_MAX];

static void *allocate(size_t size, void *arg)
{
    (void)arg;
    g_live++;
    for (int i = 0; size >= POOL_FROM && i < POOL_MAX; i++) {
        if (g_pool[i].memory == NULL) {
            g_pool[i].memory = malloc(size);
            g_pool[i].size = size;
        }
        if (g_pool[i].used || g_pool[i].size != size)
            continue;
        g_pool[i].used = true;
        return g_pool[i].memory;
    }
    return malloc(size);
}
static void release(void *memory, void *arg)
{
    (void)arg;
    g_live -= memory != NULL;
    for (int i = 0; memory != NULL && i < POOL_MAX; i++)
        if (g_pool[i].memory == memory) {
            KHO_ASSERT(g_pool[i].used);
            g_pool[i].used = false;
            return;
        }
    free(memory);
}

static uint8_t *map_make(uint64_t epoch, size_t *ret_len)
{
    struct map_node nodes[NODES] = {0};
    struct map_collection collections[3] = {
        {.name = "people", .id = 1, .replicas = 3, .separator = KHO_NO_SEPARATOR, .since = 1},
        {.name = "events", .id = 2, .replicas = 3, .separator = '/', .since = 1},
        {.name = "fed",
         .id = FED_COLLECTION,
         .replicas = 3,
         .separator = KHO_NO_SEPARATOR,
         .since = 1}};
    uint16_t table[PARTITIONS * NODES];
    uint32_t since[PARTITIONS * NODES];
    for (int i = 0; i < NODES; i++) {
        snprintf(nodes[i].name, sizeof nodes[i].name, "%c", 'a' + i);
        snprintf(nodes[i].address, sizeof nodes[i].address, "node-%c", 'a' + i);
        nodes[i].incarnation.bytes[0] = (uint8_t)(i + 1);
        nodes[i].port = (uint16_t)(7000 + i);
        nodes[i].shards = 1;
        nodes[i].weight = 1;
        nodes[i].state = MAP_NODE_UP;
    }
    for (int i = 0; i < PARTITIONS * NODES; i++) {
        table[i] = (uint16_t)((i / NODES + i) % NODES);
        since[i] = 1;
    }
    struct map_parts parts = {.cluster = {{9}},
                              .epoch = epoch,
                              .seed = 77,
                              .partitions = PARTITIONS,
                              .replicas = 3,
                              .width = 3,
                              .node_count = NODES,
                              .collection_count = 3,
                              .nodes = nodes,
                              .collections = collections,
                              .table = table,
                              .since = since};
    parts.security.level = g_secured ? KHO_SECURITY_ENFORCED : KHO_SECURITY_OFF;
    map_parts_set_signer(&parts, &g_admin.crypto);
    uint8_t *bytes = malloc(map_size(&parts));
    KHO_ASSERT(bytes != NULL);
    map_encode(&parts, bytes);
    *ret_len = map_size(&parts);
    KHO_ASSERT(!g_secured || map_sign(&g_admin.crypto, bytes, *ret_len) == 0);
    return bytes;
}

static void conn_reset(int at)
{
    free(g_conns[at].in);
    g_conns[at] = (struct conn){0};
}

/* Delivers bytes in small parts. Each part is an exact-size copy, so that ASan sees overreads. */
static void give(int at, const uint8_t *bytes, size_t len)
{
    size_t part_len = len < 200 ? 61 : 4099;
    for (size_t from = 0; from < len && g_conns[at].open; from += part_len) {
        size_t n = kho_min(part_len, len - from);
        uint8_t *part = fuzz_copy(bytes + from, n);
        client_received(g_client, at, part, n, g_now);
        free(part);
    }
}

static void break_conn(int at)
{
    conn_reset(at);
    client_disconnected(g_client, at, -ECONNRESET, g_now);
}

/* --- Nodes ------------------------------------------------------------------------------------ */

static const uint8_t g_value[] = "a value that a node has";

/* Encodes the record that every node has for the key, whether requested by key or by
 * fingerprint. */
static size_t record_put(uint8_t *to, const struct wire_read_request *request, bool header)
{
    static const uint8_t lineage[KHO_LINEAGE_SIZE] = {1};
    struct record record = {.collection = request->collection,
                            .lineage = lineage,
                            .key_len = request->key_len > 0 ? request->key_len : 3,
                            .version = {1000 << 20, 5},
                            .raw_len = sizeof g_value,
                            .stored_len = sizeof g_value,
                            .hash = content_hash(g_value, sizeof g_value),
                            .key = request->key_len > 0 ? request->key : (const uint8_t *)"key",
                            .value = g_value};
    return header ? record_encode_header(&record, to) : record_encode(&record, to);
}

static size_t read_response(const struct wire_header *header, const uint8_t *body, size_t len,
                            uint8_t *to, uint16_t *ret_count)
{
    size_t at = 0, used = 0;
    for (uint32_t i = 0; i < header->count && used < BODY_MAX; i++) {
        struct wire_read_request request;
        int n = wire_read_request_decode(body + at, len - at, &request);
        KHO_ASSERT(n > 0);
        at += (size_t)n;
        struct wire_read_response response = {.index = i, .state = WIRE_PRESENT};
        size_t offset =
            WIRE_READ_RESPONSE + (request.mode == KHO_READ_ATTESTED ? ATTESTATION_SIZE : 0);
        size_t bytes = record_put(to + used + offset, &request, request.mode == KHO_READ_HEADER);
        response.record_len = (uint32_t)bytes;
        wire_read_response_encode(&response, to + used);
        used += offset + bytes;
        ++*ret_count;
    }
    return used;
}

static size_t list_response(const uint8_t *body, uint8_t *to, uint16_t *ret_count)
{
    struct wire_list_request request;
    wire_list_request_decode(body, &request);
    struct key_hash hash = key_hash(1, "key", 3, 77);
    uint32_t partition = key_partition(1, "key", 3, 77, KHO_NO_SEPARATOR, PARTITIONS, hash);
    struct wire_list_header header = {.next_partition = request.partition_to, .done = true};
    struct wire_list_entry entry = {.partition = partition,
                                    .version = {1000 << 20, 5},
                                    .fingerprint = key_fingerprint(hash),
                                    .state = WIRE_PRESENT};
    size_t used = WIRE_LIST_HEADER;
    wire_list_header_encode(&header, to);
    if (request.collection != 1 || partition < request.partition_from ||
        partition >= request.partition_to ||
        (partition == request.partition_from &&
         key_fingerprint_compare(entry.fingerprint, request.fingerprint) < 0))
        return used;
    if (request.mode != 0 && !g_omits_records) {
        struct wire_read_request whole = {.collection = 1};
        entry.record_len = (uint32_t)record_put(to + used + WIRE_LIST_ENTRY, &whole, false);
    }
    wire_list_entry_encode(&entry, to + used);
    *ret_count = 1;
    return used + WIRE_LIST_ENTRY + entry.record_len;
}

/* Lists the key of the collection "fed", if it is in the range and above the cursor. */
static size_t changes_response(const uint8_t *body, uint8_t *to, uint16_t *ret_count)
{
    struct wire_changes_request request;
    KHO_ASSERT(wire_changes_request_decode(body, &request));
    struct key_hash hash = key_hash(FED_COLLECTION, "key", 3, 77);
    struct wire_list_entry entry = {.partition = (uint32_t)hash.low % PARTITIONS,
                                    .version = {1000 << 20, 5},
                                    .fingerprint = key_fingerprint(hash),
                                    .state = WIRE_PRESENT};
    struct wire_changes_header header = {
        .list = {.next_partition = request.range.partition_to, .done = true},
        .fence = request.fence};
    wire_changes_header_encode(&header, to);
    wire_list_entry_encode(&entry, to + WIRE_CHANGES_HEADER);
    *ret_count = entry.version.counter > request.after &&
                 entry.partition >= request.range.partition_from &&
                 entry.partition < request.range.partition_to;
    return WIRE_CHANGES_HEADER + (size_t)*ret_count * WIRE_LIST_ENTRY;
}

/* Encodes a stream response with one block that contains the record twice. */
static size_t stream_response(uint8_t *to)
{
    uint8_t raw[256];
    struct wire_block_header block = {.records = 2};
    for (uint32_t i = 0; i < block.records; i++)
        block.raw_len += (uint32_t)record_put(raw + block.raw_len,
                                              &(struct wire_read_request){.collection = 1}, false);
    block.stored_len = (uint32_t)LZ4_compress_default(
        (char *)raw, (char *)to + WIRE_STREAM_HEADER + WIRE_BLOCK_HEADER, (int)block.raw_len,
        sizeof raw);
    wire_stream_header_encode(&(struct wire_stream_header){.done = true}, to);
    wire_block_header_encode(&block, to + WIRE_STREAM_HEADER);
    return WIRE_STREAM_HEADER + WIRE_BLOCK_HEADER + block.stored_len;
}

/* To a service, every probe reports another old version, and every promise the record's. */
static size_t query_response(bool prepare, uint16_t count, uint8_t *to)
{
    size_t size = !prepare    ? WIRE_PROBE_RESPONSE
                  : g_secured ? WIRE_ATTESTED_PREPARE_RESPONSE
                              : WIRE_PREPARE_RESPONSE;
    struct wire_probe_response probe = {.state = WIRE_PRESENT, .version = {1000 << 20, 5}};
    probe.version.counter -= prepare ? 0 : ++g_probes;
    memset(to, 0, count * size);
    for (size_t i = 0; g_secured && i < count; i++)
        wire_probe_response_encode(&probe, to + i * size);
    return count * size;
}

/* Encodes the body of a correct response, and returns its length. */
static size_t correct_response(struct wire_header *header, const uint8_t *body, size_t len,
                               uint8_t *to)
{
    uint16_t requested = header->count, count = 0;
    size_t used = 0;
    header->count = 0;
    switch (header->type) {
    case WIRE_MAP:
        header->count = 1;
        memcpy(to, g_map, g_map_len);
        return g_map_len;
    case WIRE_PROBE:
    case WIRE_PREPARE:
        header->count = requested;
        return query_response(header->type == WIRE_PREPARE, requested, to);
    case WIRE_READ:
        header->count = requested;
        used = read_response(header, body, len, to, &count);
        header->count = count;
        return used;
    case WIRE_LIST:
        used = list_response(body, to, &count);
        header->count = count;
        return used;
    case WIRE_CHANGES:
        return changes_response(body, to, &header->count);
    case WIRE_STREAM:
        header->count = 2;
        return stream_response(to);
    case WIRE_WRITE:
    case WIRE_WRITE_BLOCKS:
    case WIRE_MARKER_CLEAR:
    case WIRE_DISCARD:
    case WIRE_PURGE:
        header->count = requested;
        memset(to, 0, (size_t)requested * WIRE_STATUS_RESPONSE);
        return (size_t)requested * WIRE_STATUS_RESPONSE;
    case WIRE_TOMBSTONES:
        for (uint32_t i = 0; i < requested; i++) {
            struct wire_tombstones_response response = {.count = 1, .purgeable = 5};
            wire_tombstones_response_encode(&response, to + (size_t)i * WIRE_TOMBSTONES_RESPONSE);
        }
        header->count = requested;
        return (size_t)requested * WIRE_TOMBSTONES_RESPONSE;
    case WIRE_DATA:
        header->type = WIRE_WRITE_LARGE;
        header->count = 1;
        memset(to, 0, WIRE_STATUS_RESPONSE);
        return WIRE_STATUS_RESPONSE;
    case WIRE_DIGEST: {
        struct wire_digest_entry entry = {.collection = 1, .partition = 1, .count = 1, .bytes = 70};
        if (g_scans)
            entry.partition = (uint32_t)key_hash(1, "key", 3, 77).low % PARTITIONS;
        wire_digest_entry_encode(&entry, to);
        header->count = 1;
        return WIRE_DIGEST_ENTRY;
    }
    case WIRE_DAMAGE_MARKERS: {
        struct wire_marker marker = {
            .id = 3, .kind = WIRE_MARKER_CORRUPTION, .partitions = 1, .first_partition = 1};
        wire_marker_encode(&marker, to);
        header->count = 1;
        return WIRE_MARKER_ENTRY;
    }
    case WIRE_STATUS:
        header->count = STAT_COUNT;
        memset(to, 0, (size_t)STAT_COUNT * WIRE_STAT_VALUE);
        wire_metrics_encode(&(struct wire_metrics){.version = "1.2.3"},
                            to + (size_t)STAT_COUNT * WIRE_STAT_VALUE);
        return (size_t)STAT_COUNT * WIRE_STAT_VALUE + WIRE_METRICS;
    default:
        return 0;
    }
}

static void change(uint8_t *bytes, size_t len)
{
    size_t position = (size_t)fuzz_take(g_in, 2) % len;
    uint64_t number = fuzz_take(g_in, 4);
    size_t width = (size_t)fuzz_take(g_in, 1) % 4 + 1;
    for (size_t i = 0; i < width && position + i < len; i++)
        bytes[position + i] = (uint8_t)(number >> (8 * i));
}

static void frame_from_input(struct wire_header *header)
{
    size_t len;
    uint8_t type = (uint8_t)fuzz_take(g_in, 1);
    header->type = type == 0 ? header->type : type;
    header->flags = (uint8_t)fuzz_take(g_in, 1);
    header->count = (uint16_t)fuzz_take(g_in, 2);
    header->status = -(int32_t)(fuzz_take(g_in, 1) & 63);
    header->status = header->status == 0 ? 0 : -999 + header->status;
    const uint8_t *body = fuzz_take_bytes(g_in, (size_t)fuzz_take(g_in, 2) % BODY_MAX, &len);
    if (len > 0)
        memcpy(g_frame + KHO_FRAME_HEADER, body, len);
    header->length = (uint32_t)(KHO_FRAME_HEADER + len);
}

/* Sends a prepared message in the given mode. `seal` recomputes its checksum after a change. */
static void respond(int at, uint8_t *bytes, size_t len, uint8_t response_mode,
                    void (*seal)(uint8_t *, size_t))
{
    size_t plain;
    const uint8_t *text;
    switch (response_mode) {
    case RESPOND_TWICE_CHANGED:
        change(bytes, len);
        change(bytes, len);
        seal(bytes, len);
        break;
    case RESPOND_CHANGED:
        change(bytes, len);
        seal(bytes, len);
        break;
    case RESPOND_PLAIN:
        text = fuzz_take_bytes(g_in, (size_t)fuzz_take(g_in, 1), &plain);
        if (plain > 0)
            give(at, text, plain);
        return;
    case RESPOND_NOTHING:
        return;
    case RESPOND_BREAK:
        break_conn(at);
        return;
    case RESPOND_LATE:
        g_now.mono_ns += 70000000;
        g_now.wall_ms += 70;
        break;
    default:
        break;
    }
    give(at, bytes, len);
    if (response_mode == RESPOND_AGAIN)
        give(at, bytes, len);
}

static uint8_t next_response_mode(void)
{
    return g_in->len > 0 && ++g_responses < RESPONSES_MAX
               ? (uint8_t)(fuzz_take(g_in, 1) % RESPOND_KINDS)
               : RESPOND_CORRECT;
}

static void hello_seal(uint8_t *bytes, size_t len)
{
    (void)len;
    kho_store64(bytes + 120, XXH3_64bits(bytes, 120));
}
static void frame_seal(uint8_t *bytes, size_t len)
{
    kho_store64(bytes + 8, wire_checksum(bytes, len));
}

static void hello(int at, int node)
{
    uint8_t bytes[KHO_HELLO_NODE_SIZE];
    struct wire_hello_node hello = {WIRE_HELLO_NODE_OWN,
                                    .shard_count = 1,
                                    .cluster = {{9}},
                                    .incarnation = {{(uint8_t)(node + 1)}},
                                    .epoch = kho_load64(g_map + 24),
                                    .map_hash = kho_load64(g_map + 32),
                                    .durable = 10,
                                    .wall_ms = g_now.wall_ms};
    wire_hello_node_encode(&hello, bytes);
    g_conns[at].handshake_done = true;
    respond(at, bytes, sizeof bytes, next_response_mode(), hello_seal);
}

static void frame(int at, const uint8_t *bytes)
{
    struct wire_header header;
    KHO_ASSERT(wire_frame_decode(bytes, &header) == 0);
    const uint8_t *body = bytes + KHO_FRAME_HEADER;
    size_t len = header.length - KHO_FRAME_HEADER - wire_labels_len(&header);
    bool more = (header.flags & KHO_FRAME_MORE) != 0;
    if (header.type == WIRE_WRITE_LARGE || (header.type == WIRE_DATA && more))
        return;
    uint8_t response_mode = next_response_mode();
    header.epoch = kho_load64(g_map + 24);
    header.map_hash = kho_load64(g_map + 32);
    header.wall_ms = g_now.wall_ms;
    header.durable = 11;
    header.flags = 0;
    header.status = 0;
    if (response_mode == RESPOND_FROM_INPUT) {
        frame_from_input(&header);
    } else {
        size_t used = correct_response(&header, body, len, g_frame + KHO_FRAME_HEADER);
        header.length = (uint32_t)(KHO_FRAME_HEADER + used);
    }
    wire_frame_seal(g_frame, &header, true);
    respond(at, g_frame, header.length, response_mode, frame_seal);
}

static void work(int at)
{
    struct conn *c = &g_conns[at];
    while (c->open && c->in_len > 0) {
        /* Remove the message from the buffer first, because the response may break the
         * connection. */
        uint8_t *bytes = c->in;
        size_t len = c->in_len, used = KHO_HELLO_CLIENT_SIZE;
        struct wire_hello_client request;
        bool handshake_done = c->handshake_done;
        if (handshake_done) {
            int length = wire_frame_length(bytes, len);
            KHO_ASSERT(length >= 0);
            if (length == 0 || (size_t)length > len)
                return;
            used = (size_t)length;
        } else if (len < used) {
            return;
        }
        uint8_t *message = fuzz_copy(bytes, used);
        memmove(bytes, bytes + used, len - used);
        c->in_len -= used;
        if (handshake_done)
            frame(at, message);
        else if (wire_hello_client_decode(message, &request) == 0)
            hello(at, c->node);
        else
            KHO_ASSERT(!"the client sent an invalid HELLO");
        free(message);
    }
}

/* --- A run ------------------------------------------------------------------------------------ */

static void op_run(struct client_op *op)
{
    struct conn *c = &g_conns[op->conn];
    KHO_ASSERT(op->conn >= 0 && op->conn < CONNS);
    op->result = 0;
    if (op->kind == CLIENT_OP_CONNECT) {
        conn_reset(op->conn);
        g_conn_end = (int)kho_max(g_conn_end, op->conn + 1);
        c->node = op->port - 7000;
        c->open = c->node >= 0 && c->node < NODES;
        op->result = c->open ? 0 : -ECONNREFUSED;
        op->peer = (struct principal){
            .role = KHO_ROLE_NODE, .name = {(char)('a' + c->node)}, .not_after_s = FAKE_FOREVER_S};
    } else if (op->kind == CLIENT_OP_SEND && !c->open) {
        op->result = -EPIPE;
    } else if (op->kind == CLIENT_OP_SEND) {
        uint8_t *in = realloc(c->in, c->in_len + op->len);
        KHO_ASSERT(in != NULL);
        memcpy(in + c->in_len, op->data, op->len);
        c->in = in;
        c->in_len += op->len;
    } else {
        conn_reset(op->conn);
    }
    client_completed(g_client, op, g_now);
}

static void collect_results(void)
{
    struct client_done done;
    while (client_next_done(g_client, &done)) {
        if (done.verb == CLIENT_CLOSED)
            g_ended.closed = true;
        if (done.context == NULL || !done.last)
            continue;
        uint32_t *call = done.context;
        KHO_ASSERT(*call == 0);
        ++*call;
        g_ended.scanned |= done.verb == CLIENT_SCAN && done.records.done != 0;
        if (done.verb == CLIENT_GET || done.verb == CLIENT_LIST || done.verb == CLIENT_FEED ||
            done.verb == CLIENT_SCAN)
            for (size_t i = 0; i < done.records.count; i++) {
                const struct kho_result *r = &done.records.results[i];
                if (r->status == 0 && r->value != NULL) {
                    struct kho_id hash = content_hash(r->value, r->value_len);
                    KHO_ASSERT(memcmp(hash.bytes, r->hash, sizeof r->hash) == 0);
                }
            }
    }
}

/* Runs one step of the event loop. Returns true if an op was executed. */
static bool move(void)
{
    bool moved = false;
    struct client_op *op;
    for (int i = 0; i < g_conn_end; i++)
        if (g_conns[i].open)
            work(i);
    if (client_deadline(g_client) <= g_now.mono_ns)
        client_tick(g_client, g_now);
    client_step_end(g_client, g_now);
    while ((op = client_next_op(g_client)) != NULL) {
        op_run(op);
        moved = true;
    }
    collect_results();
    return moved;
}

static bool calls_ended(uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        if (g_ended.calls[i] == 0)
            return false;
    return true;
}

/* Runs until `count` calls have completed or, if `closing` is set, the client has closed. That must
 * happen by `end_ns`. */
static void run(uint32_t count, bool closing, uint64_t end_ns)
{
    uint32_t still = 0;
    for (uint32_t step = 0; step < STEPS_MAX; step++) {
        bool moved = move();
        if (closing ? client_closed(g_client) && g_ended.closed : calls_ended(count))
            return;
        if (moved)
            continue;
        uint64_t at = client_deadline(g_client);
        KHO_ASSERT(at <= end_ns);
        /* Detect a timer that keeps firing without any effect, which would make the client spin
         * forever. */
        KHO_ASSERT(++still < 50 || at > g_now.mono_ns);
        if (at > g_now.mono_ns) {
            still = 0;
            g_now.wall_ms += (at - g_now.mono_ns) / 1000000;
            g_now.mono_ns = at;
        }
    }
    KHO_ASSERT(!"the client did not finish within STEPS_MAX steps");
}

static int records_call(enum client_verb verb, uint8_t salt, uint32_t *ended)
{
    static uint8_t values[300000];
    kho_call_id call;
    uint8_t key[16] = {'k'};
    struct kho_item items[3] = {{.key = "key", .key_len = 3, .value = values, .value_len = 30},
                                {.key = "a/b", .key_len = 3, .value = values, .value_len = 9000},
                                {.key = key, .key_len = 16, .value = values, .value_len = 0}};
    if (salt % 7 == 6) {
        if (values[0] == 0) {
            struct kho_random random;
            kho_random_init(&random, 3);
            for (size_t i = 0; i < sizeof values; i += 4)
                kho_store32(values + i, (uint32_t)kho_random_next(&random) | 1);
        }
        items[0].value_len = sizeof values;
    }
    const char *collection = salt >= SALT_CAS ? "fed" : salt % 2 == 0 ? "people" : "events";
    if (salt >= SALT_CAS && verb <= CLIENT_DEL) {
        items[0].condition = salt % 4 == 0 ? KHO_IF_NEWER : KHO_IF_VERSION;
        items[0].version = (struct kho_version){1000 << 20, 5};
        items[1].condition = KHO_IF_ABSENT;
    }
    if (verb == CLIENT_APPEND)
        for (int i = 0; i < 3; i++) {
            items[i].key = i == 0 ? key : NULL;
            items[i].key_len = i == 0 ? 16 : 0;
        }
    return client_records(g_client, verb, collection, items, 1 + salt % 3, DEADLINE_MS, ended,
                          g_now, &call);
}

/* Returns a cursor with arbitrary contents, such as a caller could pass. */
static const struct kho_cursor *cursor_take(void)
{
    static struct kho_cursor cursor;
    for (size_t i = 0; i < sizeof cursor.bytes; i++)
        cursor.bytes[i] = (uint8_t)(i < 14 ? fuzz_take(g_in, 1) : 0);
    cursor.bytes[13] = 3;
    return &cursor;
}

static int call_make(uint8_t what, uint32_t *ended)
{
    kho_call_id call;
    uint8_t salt = what / 16;
    switch (what % 16) {
    case 0:
        return records_call(CLIENT_PUT, salt, ended);
    case 1:
        return records_call(CLIENT_DEL, salt, ended);
    case 2:
        return records_call(CLIENT_APPEND, salt, ended);
    case 3:
    case 4:
        return records_call(CLIENT_GET, salt, ended);
    case 5:
        return records_call(CLIENT_STAT, salt, ended);
    case 6:
    case 7:
        return client_list(g_client, "people", salt & 2 ? cursor_take() : NULL, 10,
                           salt & 1 ? KHO_LIST_WITH_VALUES : 0, DEADLINE_MS, ended, g_now, &call);
    case 8:
        return client_status(g_client, DEADLINE_MS, ended, g_now, &call);
    case 9:
    case 10:
        return client_verify(g_client, NULL, DEADLINE_MS, ended, g_now, &call);
    case 11:
        return client_collection_create_with(
            g_client, &(struct kho_collection_info){.name = "young", .separator = -1}, DEADLINE_MS,
            ended, g_now, &call);
    case 12:
        return client_map_push(g_client, DEADLINE_MS, ended, g_now, &call);
    case 13:
        return client_readmit(g_client, "b", DEADLINE_MS, ended, g_now, &call);
    case 14:
        return client_flush(g_client, DEADLINE_MS, ended, g_now, &call);
    default:
        return client_opened(g_client, 0, ended, g_now, &call);
    }
}

/* Runs a repair or a verification for a while and then cancels it, because it has no deadline.
 */
static void run_without_deadline(enum client_verb verb)
{
    const struct kho_verify_deep_options all = {0};
    kho_call_id call = 0;
    uint32_t ended = 0;
    int rc = verb == CLIENT_REPAIR ? client_repair(g_client, NULL, &ended, g_now, &call)
                                   : client_verify_deep(g_client, &all, &ended, g_now, &call);
    if (rc != 0)
        return;
    for (int i = 0; i < 300 && ended == 0; i++)
        if (!move()) {
            uint64_t at = kho_min(client_deadline(g_client), g_now.mono_ns + 100000000);
            g_now.mono_ns = kho_max(at, g_now.mono_ns);
        }
    if (ended == 0)
        client_cancel(g_client, call, g_now);
    for (int i = 0; i < 300 && ended == 0; i++)
        move();
    KHO_ASSERT(ended == 1);
}

/* Opens a scan and requests up to 12 batches of records from it, even if some of those calls fail.
 * The scan is freed with the client. */
static void scan(void)
{
    struct kho_scan *scan;
    kho_call_id call;
    KHO_ASSERT(client_scan_open(g_client, "people", 1 << 15, &scan) == 0);
    for (int i = 0; i < 12 && !g_ended.scanned; i++) {
        g_ended.calls[0] = 0;
        KHO_ASSERT(client_scan_next(g_client, scan, DEADLINE_MS, g_ended.calls, g_now, &call) == 0);
        run(1, false, g_now.mono_ns + 60 * 1000000000ull);
    }
}

/* Requests a few pages of a feed, even if some of them fail. The feed is freed with the client. */
static void follow(void)
{
    struct kho_feed *feed;
    kho_call_id call;
    KHO_ASSERT(client_feed_open(g_client, "fed", NULL, (struct kho_feed_options){0}, &feed) == 0);
    for (int i = 0; i < 3; i++) {
        g_ended.calls[0] = 0;
        KHO_ASSERT(client_feed_next(g_client, feed, DEADLINE_MS, g_ended.calls, g_now, &call) == 0);
        run(1, false, g_now.mono_ns + 60 * 1000000000ull);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct fuzz_input in = {bytes, len};
    struct client_options options = {.cluster = "node-a:7000,node-b:7001,node-c:7002",
                                     .deadline_ms = DEADLINE_MS,
                                     .heap = {.allocate = allocate, .release = release}};
    uint32_t count = 0;
    g_in = &in;
    g_responses = g_probes = 0;
    g_ended = (struct ended){0};
    g_now = (struct kho_now){.mono_ns = 1000000000, .wall_ms = 1700000000000};
    uint8_t first = (uint8_t)fuzz_take(&in, 1), second = (uint8_t)fuzz_take(&in, 1);
    g_secured = second == SECOND_SERVICE;
    fake_crypto_init(&g_admin, KHO_ROLE_ADMIN, "admin", 0);
    fake_crypto_init(&g_service, KHO_ROLE_SERVICE, "service", 0);
    options.crypto = g_secured ? &g_service.crypto : NULL;
    free(g_map);
    g_map = map_make(1, &g_map_len);
    KHO_ASSERT(client_create(&options, 42, g_now, &g_client) == 0);
    g_scans = second % 16 == 7;
    g_omits_records = second == SECOND_VERIFY + 16;
    if (call_make(first, &g_ended.calls[count]) == 0)
        count++;
    if (second % 16 < 15 && call_make(second, &g_ended.calls[count]) == 0)
        count++;
    /* The calls must finish by their deadline, plus an allowance for late responses. */
    run(count, false, g_now.mono_ns + 60 * 1000000000ull);
    KHO_ASSERT(g_now.mono_ns <=
               1000000000ull + (DEADLINE_MS + RESPONSES_MAX * 70 + 1000) * 1000000ull);
    if (second % 16 == 15)
        run_without_deadline(CLIENT_REPAIR);
    if (second % 16 == SECOND_VERIFY)
        run_without_deadline(CLIENT_VERIFY_DEEP);
    if (g_scans)
        scan();
    if (second == SECOND_FEED)
        follow();
    g_in->len = 0;
    client_close(g_client, NULL, g_now);
    run(count, true, UINT64_MAX - 1);
    client_destroy(g_client);
    while (g_conn_end > 0)
        conn_reset(--g_conn_end);
    KHO_ASSERT(g_live == 0);
    return 0;
}

/* The seeds of a deep verification differ in which response is changed, and in whether the listings
 * omit the records. Those of a feed differ only in the former. */
enum { DEEP_SEEDS = 32, FEED_SEEDS = 32, DEEP_SEED_BYTES = 40 };

static size_t seed_verify_deep(unsigned n, uint8_t *to)
{
    memset(to, RESPOND_CORRECT, DEEP_SEED_BYTES);
    to[0] = 15; /* only waits for the map */
    to[1] = (uint8_t)(SECOND_VERIFY + n % 2 * 16);
    uint8_t *at = to + 8 + n / 2;
    at[0] = RESPOND_CHANGED;
    at[1] = (uint8_t)(KHO_FRAME_HEADER + 3 * n);
    at[3] = 0xFF;
    return DEEP_SEED_BYTES;
}

static size_t seed_feed(unsigned n, uint8_t *to)
{
    size_t len = seed_verify_deep(n, to);
    to[1] = SECOND_FEED;
    return len;
}

/* The seeds of the collection "fed" differ in the call, and in which response is changed. In the
 * last ones, a service also reads another collection. */
enum { CAS_SEEDS = 72 };

static size_t seed_cas(unsigned n, uint8_t *to)
{
    size_t len = seed_verify_deep(n % 24, to);
    to[0] = n < 48 ? (uint8_t)((SALT_CAS + n % 8) * 16 + n / 8) : 3;
    to[1] = n < 48 ? SALT_CAS * 16 + 3 : SECOND_SERVICE; /* a get */
    return len;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    enum { SEED = 60 };
    if (n >= 4 * 16 + DEEP_SEEDS + FEED_SEEDS + CAS_SEEDS || max < SEED)
        return 0;
    if (n >= 4 * 16 + DEEP_SEEDS + FEED_SEEDS)
        return seed_cas(n - 4 * 16 - DEEP_SEEDS - FEED_SEEDS, to);
    if (n >= 4 * 16 + DEEP_SEEDS)
        return seed_feed(n - 4 * 16 - DEEP_SEEDS, to);
    if (n >= 4 * 16)
        return seed_verify_deep(n - 4 * 16, to);
    to[0] = (uint8_t)(n * 17);
    to[1] = (uint8_t)(n % 3 == 0 ? 15 : n * 5);
    memset(to + 2, RESPOND_CORRECT, SEED - 2);
    if (n / 16 == 0)
        return 2;
    for (unsigned i = 0; i < 3; i++) {
        uint8_t *at = to + 10 + (size_t)i * 12;
        at[0] = n / 16 == 1   ? RESPOND_CHANGED
                : n / 16 == 2 ? RESPOND_FROM_INPUT
                              : (uint8_t)(RESPOND_NOTHING + i);
        at[1] = (uint8_t)(64 + n);
        at[5] = 1;
    }
    return SEED;
}
