/* fuzz_serve.c: tests a shard against hostile bytes on accepted connections. The shard runs on the
 * fake store of the unit tests. It receives raw bytes and frames with valid checksums, split
 * anywhere, while commits, reads and sends are delayed and released. It must send only complete
 * frames that respond to requests. Every connection must close, and the shard must then hold no
 * more memory than before.
 *
 * Input: a list of steps, each one byte (enum step) and its arguments. The comments in that enum
 * list the arguments, each with its size in bytes. */
#include <setjmp.h>

#include "tests/fuzz/lib/fuzz.h"

#include <internal/proto/key_range.h>
#include <internal/proto/superseded.h>
#include <lz4.h>

#include "tests/lib/node/server_rig.h"

enum step {
    /* Delivers a frame. The arguments and their sizes in bytes are: options 1, body length 2, type
     * 1, flags 1, count 2, request id 1, and the body. The rest of the header and the checksum are
     * filled in; see frame_step(). */
    STEP_FRAME,
    STEP_PARTS, /* the same, delivered in parts */
    STEP_BYTES, /* length 1, raw bytes */
    STEP_RUN_LOOP,
    STEP_SLEEP, /* duration 2 */
    STEP_CONN,  /* selects the connection for the next steps */
    STEP_BREAK, /* the peer disconnects */
    STEP_HOLD,  /* a bit set of what to delay */
    STEP_READS, /* completes the given number of reads */
    STEP_KINDS
};
enum { CONNS = 3, STEPS_MAX = 64, FRAME_BODY_MAX = 8192, RESPONSES_MAX = 4096 };
/* Higher limits find nothing new and would take most of the run time. */
enum { PARTS_MAX = 40, WAIT_MS_MAX = 100 };

static struct serving *g_serving;
static uint64_t g_memory;
static bool g_plain; /* raw bytes were delivered, so the request ids are unknown */

static void serving_again(void)
{
    if (g_serving != NULL)
        serving_destroy(g_serving);
    g_serving = serving_ready();
    shard_disconnected(g_serving->shard, 0, g_serving->now);
    serving_step(g_serving);
    g_memory = shard_stat(g_serving->shard, STAT_memory_bytes);
}

/* Resets the fake store to its initial state. The clock is not reset. */
static void store_clear(void)
{
    for (uint32_t i = 0; i < fake->count; i++)
        free(fake->records[i].bytes);
    fake->count = 0;
    fake->hold_commits = fake->hold_reads = fake->no_capacity = fake->refuse_blocks = false;
    fake->hold_map = fake->suspect = fake->last_read_first = false;
    fake->write_status = 0;
    fake->marker = 0;
    fake->promised = 0;
    fake->mark_status = 0;
}

/* Checks that everything sent since the last check consists of complete frames. */
static void check_responses(struct serving *s, int32_t conn)
{
    struct serving_conn *c = &s->conns[conn];
    while (c->taken < c->sent_len) {
        struct wire_header header;
        size_t rest = c->sent_len - c->taken;
        int length = wire_frame_length(c->sent + c->taken, rest);
        KHO_ASSERT(length > 0 && (size_t)length <= rest);
        KHO_ASSERT(wire_frame_decode(c->sent + c->taken, &header) == 0);
        KHO_ASSERT(header.status == 0 || header.count == 0);
        KHO_ASSERT(g_plain || (header.request >= 1 && header.request <= 255));
        c->taken += (size_t)length;
    }
    c->taken = c->sent_len = 0;
}

static void run_loop(struct serving *s)
{
    serving_step(s);
    for (int32_t i = 0; i < CONNS; i++)
        if (s->conns[i].open)
            check_responses(s, i);
}

static void open_conn(struct serving *s, int32_t conn)
{
    if (s->conns[conn].open)
        return;
    serving_connect(s, conn);
}

static void deliver(struct serving *s, int32_t conn, const uint8_t *bytes, size_t len,
                    size_t part_len)
{
    for (size_t at = 0; at < len && s->conns[conn].open; at += part_len) {
        serving_deliver(s, conn, bytes + at, kho_min(part_len, len - at));
        run_loop(s);
    }
}

static void frame_step(struct serving *s, int32_t conn, struct fuzz_input *in, bool in_parts)
{
    static struct serving_frame f;
    uint8_t bits = (uint8_t)fuzz_take(in, 1);
    size_t want = (size_t)fuzz_take(in, 2) % FRAME_BODY_MAX, len;
    struct wire_header header = {.type = (uint8_t)fuzz_take(in, 1),
                                 .flags = (uint8_t)fuzz_take(in, 1),
                                 .count = (uint16_t)fuzz_take(in, 2),
                                 .request = fuzz_take(in, 1),
                                 .epoch = s->map.epoch,
                                 .map_hash = s->map.hash,
                                 .cluster = s->map.cluster};
    header.request += header.request == 0;
    if ((bits & 1) != 0)
        header.epoch += fuzz_take(in, 1) - 3;
    if ((bits & 2) != 0)
        header.cluster.bytes[0] ^= 1;
    const uint8_t *body = fuzz_take_bytes(in, want, &len);
    header.length = (uint32_t)(KHO_FRAME_HEADER + len);
    if (len > 0)
        memcpy(f.bytes + KHO_FRAME_HEADER, body, len);
    /* Recompute the length and hash of a pushed map too, because a fuzzer cannot guess them. */
    if (header.type == WIRE_MAP_PUSH && len > WIRE_MAP_PUSH_HEADER + KHO_MAP_HEADER &&
        (bits & 4) == 0) {
        uint8_t *map = f.bytes + KHO_FRAME_HEADER + WIRE_MAP_PUSH_HEADER;
        size_t length = len - WIRE_MAP_PUSH_HEADER;
        kho_store32(map + 76, (uint32_t)length);
        memcpy(map + 32, map_hash(map, length).bytes, 16);
    }
    /* With the flag that no request has, the body's last byte says how much of it is labels. */
    if ((header.flags & KHO_FRAME_QUIET) != 0 && len > 0) {
        header.flags ^= KHO_FRAME_QUIET;
        header.labels = (body[len - 1] & 128) != 0 ? header.count : 1;
        header.actors_len = body[len - 1] & 127;
    }
    wire_frame_seal(f.bytes, &header, false);
    size_t part_len = kho_max(1 + (bits >> 3) * 7u, header.length / PARTS_MAX);
    deliver(s, conn, f.bytes, header.length, in_parts ? part_len : header.length);
}

static void hold_step(uint8_t bits, struct serving *s, int32_t conn)
{
    fake->hold_commits = (bits & 1) != 0;
    fake->mark_status = fake->hold_commits ? -EAGAIN : (bits & 4) != 0 ? KHO_ENOSPACE : 0;
    fake->hold_reads = (bits & 2) != 0;
    fake->no_capacity = (bits & 4) != 0;
    fake->refuse_blocks = (bits & 8) != 0;
    fake->suspect = (bits & 16) != 0;
    fake->marker = (bits & 32) != 0 ? 7 : 0;
    fake->last_read_first = (bits & 64) != 0;
    if ((bits & 128) != 0)
        s->conns[conn].hold_sends = true;
    else
        serving_release_send(s, conn);
}

static void step(struct serving *s, int32_t *conn, struct fuzz_input *in)
{
    size_t len;
    uint8_t what = (uint8_t)(fuzz_take(in, 1) % STEP_KINDS);
    open_conn(s, *conn);
    switch (what) {
    case STEP_FRAME:
    case STEP_PARTS:
        frame_step(s, *conn, in, what == STEP_PARTS);
        break;
    case STEP_BYTES: {
        const uint8_t *bytes = fuzz_take_bytes(in, (size_t)fuzz_take(in, 1), &len);
        g_plain = true;
        if (len > 0)
            deliver(s, *conn, bytes, len, len);
        break;
    }
    case STEP_SLEEP:
        /* Sleep only briefly while the store has no capacity, because the shard then polls every
         * few milliseconds, which makes the run slow. */
        serving_sleep(s, fuzz_take(in, 2) % (fake->no_capacity ? WAIT_MS_MAX : 30000));
        break;
    case STEP_CONN:
        *conn = (int32_t)(fuzz_take(in, 1) % CONNS);
        break;
    case STEP_BREAK:
        shard_disconnected(s->shard, *conn, s->now);
        break;
    case STEP_HOLD:
        hold_step((uint8_t)fuzz_take(in, 1), s, *conn);
        break;
    case STEP_READS:
        fake_reads_end((uint32_t)fuzz_take(in, 1));
        break;
    default:
        break;
    }
    run_loop(s);
}

/* Releases everything that was delayed, closes all connections, and checks that nothing is left. */
static void settle(struct serving *s)
{
    fake->hold_commits = fake->no_capacity = fake->hold_reads = false;
    fake->mark_status = 0;
    if (fake->map_next != NULL)
        fake_map_end(0);
    for (int32_t i = 0; i < CONNS; i++) {
        fake_reads_end(UINT32_MAX);
        serving_release_send(s, i);
        run_loop(s);
    }
    for (int32_t i = 0; i < CONNS; i++) {
        if (s->conns[i].open)
            shard_disconnected(s->shard, i, s->now);
        fake_reads_end(UINT32_MAX);
        run_loop(s);
    }
    KHO_ASSERT(fake->pinned == 0 && fake->read_count == 0);
    for (int32_t i = 0; i < CONNS; i++)
        KHO_ASSERT(!s->conns[i].open);
    KHO_ASSERT(shard_stat(s->shard, STAT_connections) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct fuzz_input in = {bytes, len};
    int32_t conn = 0;
    if (g_serving == NULL)
        serving_again();
    struct serving *s = g_serving;
    g_plain = false;
    for (int i = 0; i < STEPS_MAX && in.len > 0; i++)
        step(s, &conn, &in);
    settle(s);
    bool map_changed = fake->map.epoch != s->map.epoch || fake->map.hash != s->map.hash;
    KHO_ASSERT(shard_stat(s->shard, STAT_memory_bytes) <= g_memory + RESPONSES_MAX * 64);
    if (map_changed)
        serving_again();
    else
        store_clear();
    return 0;
}

/* --- Seeds ------------------------------------------------------------------------------------ */

static size_t seed_frame(uint8_t *to, const struct serving_frame *f, uint8_t type, uint8_t flags)
{
    size_t len = f->len - KHO_FRAME_HEADER;
    to[0] = STEP_FRAME;
    to[1] = 0;
    kho_store16(to + 2, (uint16_t)len);
    to[4] = type;
    to[5] = flags;
    kho_store16(to + 6, (uint16_t)f->count);
    to[8] = 9;
    memcpy(to + 9, f->bytes + KHO_FRAME_HEADER, len);
    return 9 + len;
}

static size_t seed_write(uint8_t *to, uint8_t type, uint8_t flags)
{
    static struct serving_frame f;
    frame_begin(&f);
    for (int i = 0; i < 3; i++) {
        if ((flags & KHO_FRAME_COPY) != 0) {
            kho_store64(frame_add(&f, WIRE_PURGE_GENERATION), 3);
            f.count--;
        }
        frame_add_record(&f, 1 + (uint32_t)i % 2, i == 0 ? "key-1" : "a/b", 100, "value", 5);
    }
    return seed_frame(to, &f, type, flags);
}

/* A WRITE of a single put, and then of a run of three. */
static size_t seed_run(uint8_t *to)
{
    static struct serving_frame f;
    frame_begin(&f);
    frame_add_record(&f, 1, "a/b", 100, "value", 5);
    for (int i = 0; i < 2; i++)
        memset(frame_add(&f, SUPERSEDED_SIZE), 0, SUPERSEDED_SIZE);
    frame_add_record(&f, 1, "key-1", 100, "value", 5);
    return seed_frame(to, &f, WIRE_WRITE, 0);
}

static size_t seed_blocks(uint8_t *to)
{
    static struct serving_frame f;
    static uint8_t packed[4096];
    frame_begin(&f);
    for (int i = 0; i < 3; i++)
        frame_add_record(&f, 1, "key-1", 100 + (uint64_t)i, "vvvvvvvvvvvvvvvvvvvv", 20);
    uint32_t raw = f.len - KHO_FRAME_HEADER;
    int stored = LZ4_compress_default((const char *)f.bytes + KHO_FRAME_HEADER, (char *)packed,
                                      (int)raw, sizeof packed);
    struct wire_block_header header = {
        .raw_len = raw, .stored_len = (uint32_t)stored, .records = f.count};
    uint32_t count = f.count;
    frame_begin(&f);
    wire_block_header_encode(&header, frame_add(&f, WIRE_BLOCK_HEADER));
    memcpy(frame_add(&f, (uint32_t)stored), packed, (size_t)stored);
    f.count = count;
    return seed_frame(to, &f, WIRE_WRITE_BLOCKS, 0);
}

static size_t seed_large(uint8_t *to)
{
    static struct serving_frame f;
    static uint8_t value[600];
    struct record record = {.collection = 1,
                            .key_len = 5,
                            .version = {100, 7},
                            .raw_len = sizeof value,
                            .stored_len = sizeof value,
                            .hash = content_hash(value, sizeof value),
                            .key = (const uint8_t *)"key-1",
                            .value = value};
    frame_begin(&f);
    record_encode_header(&record, frame_add(&f, (uint32_t)record_prefix_size(&record)));
    size_t len = seed_frame(to, &f, WIRE_WRITE_LARGE, 0);
    for (int i = 0; i < 2; i++) {
        frame_begin(&f);
        memcpy(frame_add(&f, 300), value, 300);
        f.count = 0;
        len += seed_frame(to + len, &f, WIRE_DATA, i == 0 ? KHO_FRAME_MORE : 0);
    }
    return len;
}

static size_t seed_reads(uint8_t *to, uint8_t mode, bool by_fingerprint)
{
    static struct serving_frame f;
    size_t len = seed_write(to, WIRE_WRITE, 0);
    frame_begin(&f);
    for (int i = 0; i < 4; i++)
        frame_add_read(&f, g_serving, 1, i == 0 ? "key-1" : "key-9", mode, by_fingerprint);
    return len + seed_frame(to + len, &f, WIRE_READ, 0);
}

static size_t seed_zeros(uint8_t *to, uint8_t type, uint32_t bytes, uint32_t count)
{
    static struct serving_frame f;
    frame_begin(&f);
    memset(frame_add(&f, bytes), 0, bytes);
    f.count = count;
    size_t len = seed_write(to, WIRE_WRITE, 0);
    return len + seed_frame(to + len, &f, type, 0);
}

static size_t seed_list(uint8_t *to, uint8_t mode)
{
    static struct serving_frame f;
    struct wire_list_request list = {.collection = 1, .partition_to = 8, .mode = mode, .limit = 10};
    size_t len = seed_write(to, WIRE_WRITE, 0);
    frame_begin(&f);
    wire_list_request_encode(&list, frame_add(&f, WIRE_LIST_REQUEST));
    return len + seed_frame(to + len, &f, WIRE_LIST, 0);
}

/* Lists stored records in the mode of a deep verification. */
static size_t seed_list_from_disk(uint8_t *to)
{
    size_t len = seed_list(to, KHO_LIST_RECORDS);
    to[len++] = STEP_RUN_LOOP;
    return len + seed_list(to + len, KHO_LIST_FROM_DISK);
}

/* Lists a range of the group of a stored record. */
static size_t seed_range(uint8_t *to, enum key_sort sort)
{
    static struct serving_frame f;
    const struct wire_list_request list = {.collection = 1, .mode = KHO_LIST_GROUP, .limit = 10};
    struct key_range range = {.sort = sort, .start = {1, "a"}, .end = {1, "z"}};
    const char key[] = "key-1";
    size_t len = seed_write(to, WIRE_WRITE, 0);
    to[len++] = STEP_RUN_LOOP;
    if (sort == KEY_SORT_PARTS)
        key_range_of_part(&range, 1, 0, 1);

    uint32_t name_at = WIRE_LIST_REQUEST + key_range_size(&range);
    frame_begin(&f);
    uint8_t *body = frame_add(&f, name_at + (uint32_t)strlen(key));
    wire_list_request_encode(&list, body);
    key_range_encode(&range, body, body + WIRE_LIST_REQUEST);
    memcpy(body + name_at, key, strlen(key));
    return len + seed_frame(to + len, &f, WIRE_LIST, 0);
}

static size_t seed_map(uint8_t *to, bool commit)
{
    static struct serving_frame f;
    size_t length;
    uint8_t *map = serving_map(2, 0, 0, 0, &length);
    frame_begin(&f);
    uint8_t *at = frame_add(&f, WIRE_MAP_PUSH_HEADER + (uint32_t)length);
    memset(at, 0, WIRE_MAP_PUSH_HEADER);
    kho_store64(at, g_serving->map.epoch);
    kho_store64(at + 8, g_serving->map.hash);
    at[16] = commit;
    memcpy(at + WIRE_MAP_PUSH_HEADER, map, length);
    free(map);
    return seed_frame(to, &f, WIRE_MAP_PUSH, 0);
}

static size_t seed_delayed_reads(uint8_t *to)
{
    size_t len = 0;
    to[len++] = STEP_HOLD;
    to[len++] = 0x83;
    len += seed_reads(to + len, KHO_READ_RECORD, false);
    to[len++] = STEP_READS;
    to[len++] = 2;
    to[len++] = STEP_SLEEP;
    to[len++] = 0xFF;
    to[len++] = 0x7F;
    to[len++] = STEP_BREAK;
    return len;
}

/* Sends a PREPARE, a write with a lineage and a FENCE. `hold` is the argument of STEP_HOLD. */
static size_t seed_promises(uint8_t *to, uint8_t hold)
{
    static struct serving_frame f;
    size_t len = 0;
    to[len++] = STEP_HOLD;
    to[len++] = hold;
    frame_begin(&f);
    frame_add_prepare(&f, g_serving, SERVING_CAS, "key-1", 100);
    frame_add_prepare(&f, g_serving, 1, "key-1", 100);
    len += seed_frame(to + len, &f, WIRE_PREPARE, 0);
    frame_begin(&f);
    frame_add_record(&f, SERVING_CAS, "key-1", 100, "value", 5);
    len += seed_frame(to + len, &f, WIRE_WRITE, 0);
    frame_begin(&f);
    len += seed_frame(to + len, &f, WIRE_CLOCK, 0);
    frame_begin(&f);
    memset(frame_add(&f, WIRE_CLOCK_STATEMENT), 0, WIRE_CLOCK_STATEMENT);
    len += seed_frame(to + len, &f, WIRE_CLOCK, 0);
    frame_begin(&f);
    kho_store64(frame_add(&f, WIRE_FENCE_BODY), 200);
    return len + seed_frame(to + len, &f, WIRE_FENCE, 0);
}

/* Sends the requests of seed_promises(), and then a CHANGES. */
static size_t seed_changes(uint8_t *to, uint8_t hold)
{
    static struct serving_frame f;
    struct wire_changes_request request = {
        .range = {.collection = SERVING_CAS, .partition_to = 8, .limit = 10}, .fence = 300};
    size_t len = seed_promises(to, hold);
    frame_begin(&f);
    wire_changes_request_encode(&request, frame_add(&f, WIRE_CHANGES_REQUEST));
    return len + seed_frame(to + len, &f, WIRE_CHANGES, 0);
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    if (max < 2 * FRAME_BODY_MAX)
        return 0;
    if (g_serving == NULL)
        serving_again();
    switch (n) {
    case 0:
    case 1:
        return seed_write(to, WIRE_WRITE, n == 1 ? KHO_FRAME_COPY : 0);
    case 2:
        return seed_blocks(to);
    case 3:
        return seed_large(to);
    case 4:
    case 5:
        return seed_reads(to, n == 4 ? KHO_READ_RECORD : KHO_READ_HEADER, n == 5);
    case 6:
    case 7:
        return seed_list(to, (uint8_t)(n - 6));
    case 8:
    case 9:
        return seed_map(to, n == 9);
    case 10:
        return seed_zeros(to, WIRE_PROBE, 4 * WIRE_PROBE_REQUEST, 4);
    case 11:
        return seed_zeros(to, WIRE_DIGEST, WIRE_DIGEST_REQUEST, 1);
    case 12:
        return seed_zeros(to, WIRE_MARKER_CLEAR, 2 * WIRE_MARKER_CLEAR_REQUEST, 2);
    case 13:
        return seed_zeros(to, WIRE_DISCARD, 2 * WIRE_DISCARD_REQUEST, 2);
    case 14:
        return seed_delayed_reads(to);
    case 15:
    case 16:
    case 17:
    case 18: {
        static const uint8_t types[] = {WIRE_DAMAGE_MARKERS, WIRE_STATUS, WIRE_MAP, WIRE_FLUSH};
        return seed_zeros(to, types[n - 15], 0, 0);
    }
    case 19:
        return seed_list_from_disk(to);
    case 20:
    case 21:
        return seed_promises(to, (uint8_t)(n - 20));
    case 22:
    case 23:
        return seed_changes(to, (uint8_t)(n - 22));
    case 24:
    case 25:
        return seed_zeros(to, WIRE_STAMP, 0, n - 24);
    case 26:
        return seed_zeros(to, WIRE_FLUSH, 0, 1);
    case 27:
    case 28:
    case 29:
        return seed_range(to, (enum key_sort)(KEY_SORT_ASCENDING + n - 27));
    case 30:
        return seed_run(to);
    default:
        return 0;
    }
}
