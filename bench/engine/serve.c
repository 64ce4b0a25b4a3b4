/* serve.c: the 'multiget.neighbours' and 'scan' rows. They send requests to a complete shard, and
 * compare the uncompressed bytes returned with sequential disk reads.
 *
 * A multi-get requests records that were written consecutively, starting at a random one. 'scan'
 * lists the collection with its values page by page, in several partition ranges at once.
 * 'scan.log' streams the records in disk order, as a backfill does. 'scan.sweep' streams them as
 * kho_scan does, and decompresses them on the same core. */
#include <internal/base/clock.h>

#include "bench/engine/stored.h"
#include "bench/rig/memory_conn.h"
#include "bench/util/interrupt.h"
#include "bench/util/message.h"

#include <lz4.h>

enum {
    REQUESTS = 8, /* requests in flight */
    NEIGHBOURS = 256,
    PAGE_ENTRIES = 4096,
    STREAM_PAGE_BYTES = 8 << 20,
    BASELINE_BYTES = 1 << 20,
    BASELINE_DEPTH = 8
};

struct range {
    struct wire_list_request list;
    bool done;
};

struct requests {
    struct stored *stored;
    struct memory_conn client;
    struct kho_random random;
    uint64_t end_ns, now_ns;
    uint32_t in_flight;
    uint64_t records, bytes, missing;
    /* Records requested by multi-gets in this round, and the limit. */
    uint64_t requested, requested_max;
    struct range ranges[REQUESTS];
    struct wire_stream_position stream_position; /* where the stream continues in the log */
    bool for_scan;                               /* the stream is for a scan, not for a repair */
};

static bool round_is_running(const struct requests *requests)
{
    return requests->now_ns < requests->end_ns && !interrupt_requested();
}

/* --- Multi-get -------------------------------------------------------------------------------- */

static void multiget_send(struct requests *requests, uint64_t request)
{
    const struct stored *stored = requests->stored;
    uint64_t count = kho_min(NEIGHBOURS, stored->request_count);
    uint64_t first = kho_random_below(&requests->random, stored->request_count - count + 1);
    size_t len = (size_t)count * STORED_REQUEST_SIZE;
    memcpy(memory_conn_body(&requests->client, len),
           stored->read_requests + first * STORED_REQUEST_SIZE, len);
    memory_conn_send(&requests->client, WIRE_READ, request, (uint16_t)count, len);
    requests->in_flight++;
    requests->requested += count;
}

static void on_multiget_response(void *owner, const struct wire_header *header, const uint8_t *body)
{
    struct requests *requests = owner;
    for (uint16_t i = 0; i < header->count; i++) {
        struct wire_read_response response;
        wire_read_response_decode(body, &response);
        body += WIRE_READ_RESPONSE + response.record_len;
        requests->missing += response.status != 0 || response.state != WIRE_PRESENT;
        requests->records++;
        requests->bytes += response.record_len;
    }
    if ((header->flags & KHO_FRAME_MORE) != 0)
        return;
    requests->in_flight--;
    if (round_is_running(requests) && requests->requested < requests->requested_max)
        multiget_send(requests, header->request);
}

/* --- Scan ------------------------------------------------------------------------------------- */

static void list_send(struct requests *requests, uint64_t request)
{
    const struct range *range = &requests->ranges[request];
    wire_list_request_encode(&range->list, memory_conn_body(&requests->client, WIRE_LIST_REQUEST));
    memory_conn_send(&requests->client, WIRE_LIST, request, 1, WIRE_LIST_REQUEST);
    requests->in_flight++;
}

static void on_list_response(void *owner, const struct wire_header *header, const uint8_t *body)
{
    struct requests *requests = owner;
    struct range *range = &requests->ranges[header->request];
    struct wire_list_header next;
    wire_list_header_decode(body, &next);
    body += WIRE_LIST_HEADER;
    for (uint16_t i = 0; i < header->count; i++) {
        struct wire_list_entry entry;
        wire_list_entry_decode(body, &entry);
        body += WIRE_LIST_ENTRY + entry.record_len;
        requests->missing += entry.state != WIRE_PRESENT || entry.record_len == 0;
        requests->records++;
        requests->bytes += entry.record_len;
    }
    if ((header->flags & KHO_FRAME_MORE) != 0)
        return;
    requests->in_flight--;
    range->list.partition_from = next.next_partition;
    range->list.fingerprint = next.next_fingerprint;
    range->done = next.done;
    if (!range->done && round_is_running(requests))
        list_send(requests, header->request);
}

/* Prepares the listings of the partition ranges for a round. A range restarts from its beginning if
 * it has finished or if `all` is set. Any other range continues where the previous round stopped,
 * because a restart would read data that is now cached. */
static void ranges_begin(struct requests *requests, bool all)
{
    uint32_t partitions_per_range = NODE_PARTITIONS / REQUESTS;
    for (uint32_t i = 0; i < REQUESTS; i++)
        if (all || requests->ranges[i].done)
            requests->ranges[i] =
                (struct range){.list = {.collection = RECORD_SET_COLLECTION,
                                        .partition_from = i * partitions_per_range,
                                        .partition_to = (i + 1) * partitions_per_range,
                                        .mode = KHO_LIST_RECORDS,
                                        .limit = PAGE_ENTRIES}};
}

/* --- Streaming the log ------------------------------------------------------------------------ */

static void stream_send(struct requests *requests, uint64_t request)
{
    struct wire_stream_request stream = {
        .from = requests->stream_position, .limit = STREAM_PAGE_BYTES, .frame = KHO_FRAME_RAW_MAX};
    size_t len = WIRE_STREAM_REQUEST + NODE_PARTITIONS + WIRE_STREAM_COLLECTION;
    uint8_t *body = memory_conn_body(&requests->client, len);
    wire_stream_request_encode(&stream, body);
    memset(body + WIRE_STREAM_REQUEST, 0, NODE_PARTITIONS); /* select all partitions */
    kho_store32(body + WIRE_STREAM_REQUEST + NODE_PARTITIONS,
                requests->for_scan ? RECORD_SET_COLLECTION : 0);
    memory_conn_send(&requests->client, WIRE_STREAM, request, 1, len);
    requests->in_flight++;
}

static bool block_decompresses(const struct wire_block_header *block, const uint8_t *stored)
{
    static char raw[KHO_BLOCK_RAW_MAX];
    return LZ4_decompress_safe((const char *)stored, raw, (int)block->stored_len, sizeof raw) ==
           (int)block->raw_len;
}

/* Blocks arrive in their stored form. For a repair, the shard has already decompressed each block
 * and looked up its records. For a scan, the receiver decompresses them. */
static void on_stream_response(void *owner, const struct wire_header *header, const uint8_t *body)
{
    struct requests *requests = owner;
    struct wire_stream_header next;
    uint32_t len = header->length - KHO_FRAME_HEADER;
    for (uint32_t at = WIRE_STREAM_HEADER; at < len;) {
        struct wire_block_header block;
        int used = wire_block_header_decode(body + at, len - at, &block);
        KHO_ASSERT(used > 0);
        if (requests->for_scan && !block_decompresses(&block, body + at + WIRE_BLOCK_HEADER))
            requests->missing += block.records;
        at += (uint32_t)used;
        requests->records += block.records;
        requests->bytes += block.raw_len;
    }
    if ((header->flags & KHO_FRAME_MORE) != 0)
        return;
    requests->in_flight--;
    wire_stream_header_decode(body, &next);
    requests->stream_position = next.done ? (struct wire_stream_position){0} : next.next;
    if (round_is_running(requests))
        stream_send(requests, header->request);
}

/* --- Rounds ----------------------------------------------------------------------------------- */

/* A type of request, with the functions that send it and handle its responses. */
struct kind {
    struct engine_row row;
    bool serial;   /* a shard accepts only one such request at a time */
    bool for_scan; /* the stream is for a scan, not for a repair */
    void (*send)(struct requests *requests, uint64_t request);
    void (*on_response)(void *owner, const struct wire_header *header, const uint8_t *body);
};

static int requests_run(struct requests *requests, const struct kind *kind)
{
    for (uint64_t i = 0; i < (kind->serial ? 1 : REQUESTS); i++)
        kind->send(requests, i);
    while (requests->in_flight > 0) {
        requests->now_ns = clock_ns();
        if (memory_conn_step(&requests->client) != 0)
            return -1;
    }
    if (requests->missing == 0)
        return interrupt_requested() ? -1 : 0;
    return fail("%s: %llu of %llu records were missing from the responses", kind->row.name,
                (unsigned long long)requests->missing, (unsigned long long)requests->records);
}

static int round_run(struct requests *requests, struct kind *kind)
{
    struct stored *stored = requests->stored;
    struct baseline_figures baseline;
    struct baseline_plan plan = {.bytes = BASELINE_BYTES,
                                 .depth = BASELINE_DEPTH,
                                 .seed = 6,
                                 .seconds = stored->engine->options->seconds};
    requests->for_scan = kind->for_scan;
    requests->client.owner = requests;
    requests->client.on_frame = kind->on_response;
    requests->records = requests->bytes = requests->requested = 0;
    requests->requested_max = stored->request_count;
    ranges_begin(requests, false);
    uint64_t cpu_ns = clock_cpu_ns(), began_ns = clock_ns();
    requests->now_ns = began_ns;
    requests->end_ns = began_ns + (uint64_t)(plan.seconds * 1e9);
    if (requests_run(requests, kind) != 0)
        return -1;
    double elapsed = (double)(clock_ns() - began_ns), cpu = (double)(clock_cpu_ns() - cpu_ns);
    if (baseline_run(stored->baseline, &plan, &baseline) != 0)
        return -1;
    row_add_with_baseline(&kind->row, (double)requests->bytes / elapsed * 1e3,
                          (double)baseline.requests * BASELINE_BYTES / baseline.seconds / 1e6);
    snprintf(kind->row.note, sizeof kind->row.note, "%.0f records/s, CPU %.0f %%",
             (double)requests->records / elapsed * 1e9, cpu / elapsed * 100);
    return 0;
}

/* Opens the shard and a connection to it, for one or more rounds. */
static int requests_open(struct requests *requests)
{
    struct stored *stored = requests->stored;
    ranges_begin(requests, true);
    requests->stream_position = (struct wire_stream_position){0};
    if (shard_rig_open_shard(&stored->node, stored->path, stored->memory) != 0)
        return -1;
    if (memory_conn_open(&requests->client, &stored->node) == 0)
        return 0;
    shard_rig_crash(&stored->node);
    return -1;
}

static void requests_close(struct requests *requests)
{
    memory_conn_close(&requests->client);
    shard_rig_crash(&requests->stored->node);
}

static int measure_kind(struct requests *requests, struct kind *kind)
{
    struct stored *stored = requests->stored;
    struct engine *engine = stored->engine;
    if (!engine_row_selected(engine->options, kind->row.name))
        return 0;
    if (requests_open(requests) != 0)
        return -1;
    int error = 0;
    for (uint64_t i = 0; error == 0 && i < engine->options->rounds; i++) {
        engine_progress(engine, "%s: round %llu", kind->row.name, (unsigned long long)i + 1);
        if (i > 0 && stored->fits_in_cache) {
            requests_close(requests);
            if (requests_open(requests) != 0)
                return -1;
        }
        error = round_run(requests, kind);
    }
    requests_close(requests);
    if (error == 0)
        engine_row_done(engine, &kind->row);
    return error;
}

/* Runs the node until compaction has sorted the records of all full segments by partition. */
static int recluster(struct stored *stored)
{
    struct shard_rig *node = &stored->node;
    if (shard_rig_open_unthrottled(node, stored->path, stored->memory) != 0)
        return -1;
    uint64_t began_ns = clock_ns(), bytes = shard_rig_stat(node, STAT_unclustered_bytes),
             left = bytes;
    int error = 0;
    while (error == 0 && left > 0 && !interrupt_requested()) {
        engine_progress(stored->engine, "scan.reclustered: %llu MB left to sort by partition",
                        (unsigned long long)left / 1000000);
        for (int i = 0; error == 0 && i < 1000; i++) {
            shard_rig_step_begin(node);
            error = shard_rig_step_end(node, true);
        }
        left = shard_rig_stat(node, STAT_unclustered_bytes);
    }
    double seconds = (double)(clock_ns() - began_ns) / 1e9;
    if (error == 0)
        warnx("compaction sorted %.0f MB by partition in %.1f s", (double)bytes / 1e6, seconds);
    if (error == 0 && !interrupt_requested())
        return shard_rig_close(node);
    shard_rig_crash(node);
    return -1;
}

int engine_serve(struct stored *stored)
{
    static struct requests requests;
    struct kind neighbours = {.row = {.name = "multiget.neighbours", .unit = "MB/s"},
                              .send = multiget_send,
                              .on_response = on_multiget_response};
    struct kind scan = {.row = {.name = "scan", .unit = "MB/s"},
                        .send = list_send,
                        .on_response = on_list_response};
    struct kind log = {.row = {.name = "scan.log", .unit = "MB/s"},
                       .serial = true,
                       .send = stream_send,
                       .on_response = on_stream_response};
    struct kind sweep = {.row = {.name = "scan.sweep", .unit = "MB/s"},
                         .serial = true,
                         .for_scan = true,
                         .send = stream_send,
                         .on_response = on_stream_response};
    requests = (struct requests){.stored = stored};
    kho_random_init(&requests.random, 7);
    struct kind reclustered = {.row = {.name = "scan.reclustered", .unit = "MB/s"},
                               .send = list_send,
                               .on_response = on_list_response};
    int error = measure_kind(&requests, &neighbours);
    if (error == 0)
        error = measure_kind(&requests, &scan);
    if (error == 0)
        error = measure_kind(&requests, &sweep);
    if (error == 0)
        error = measure_kind(&requests, &log);
    if (error != 0 || !engine_row_selected(stored->engine->options, reclustered.row.name))
        return error;
    return recluster(stored) == 0 ? measure_kind(&requests, &reclustered) : -1;
}
