/* repair_fill.c: owns the filling of replicas that lack most of what they are to have: who joined,
 * replaced another, or came back with an empty folder.
 *
 * Partition by partition, their records would be looked for one after the other on all nodes that
 * have them. Here a shard that has them sends what it finds on its disk, in that order and still
 * compressed (PULL), and it goes on to the shard that lacks it (WRITE_BLOCKS). One *stream* goes
 * from a shard to another; a shard sends one at a time. Each partition has one source: of its whole
 * replicas the one that can give most partitions, since a source reads all that it has, and sends
 * blocks as they are where everything in them is wanted.
 *
 * Whatever doesn't come so (large records, what moved on the disk meanwhile, a node that refuses)
 * differs afterwards, and the next pass copies it like everything else: so no proof rests on this,
 * and a failure costs time only. What the target has got meanwhile it doesn't store again.
 *
 * It pays where a shard has to send a good part of what it reads (FILL_SHARE). Partitions with the
 * fewest copies come first: they are filled alone, if that pays; of as many copies or fewer, those
 * that differ in little come before, the others after (repair_next). */
#include "client/repair/repair_backfill.h"

#include "client/repair/repair_clear.h"

#define FILL_STREAMS    128u  /* from shard to shard, */
#define FILL_ACTIVE     16u   /* of which so many at once */
#define FILL_SHARE      8u    /* of what a source has, one in so many bytes at least is wanted */
#define FILL_NODES      64u   /* in larger clusters no node has so much of what another lacks */
#define FILL_LACKS      16u   /* it has at most one record in so many: those are sent in vain */
#define FILL_RECORD_MAX 4096u /* on average: larger ones are copied by themselves as fast */
#define FILL_NOT        255u  /* copies of a partition that nobody lacks */
#define FILL_PAGE       (4u << 20) /* bytes of the log that a source looks at in one go */
#define FILL_AHEAD      (2u << 20) /* bytes on their way to a target while more are asked for */
/* With a pace: less at once, which holds up nobody for long; and what was only looked at counts a
 * quarter. */
#define FILL_PACED_PAGE  (64u << 10)
#define FILL_PACED_FRAME (32u << 10)
#define FILL_LOOKED      4u

struct fill_write {
    struct queue link; /* in the stream's `writes` */
    struct fill_stream *stream;
    struct request request;
    uint32_t raw; /* bytes that it unpacks to */
    uint8_t body[];
};

struct fill_stream {
    struct repair *repair;
    uint32_t source, source_shard;
    uint32_t target, target_shard;
    uint64_t bytes;           /* that are wanted */
    uint8_t *ask;             /* WIRE_PULL_ASK, then a byte a partition */
    struct wire_pull_head at; /* where the last page ended */
    struct request pull;
    bool pulls;          /* a page is on its way */
    bool begun, over;    /* over: nothing more is asked for */
    struct queue writes; /* struct fill_write */
    uint64_t writing;    /* bytes of those */
};

struct repair_fill {
    struct fill_stream streams[FILL_STREAMS];
    uint32_t count;
    uint32_t partitions;
    uint32_t gives[FILL_NODES]; /* by node: partitions to be filled that it can be the source of */
};

/* --- Life ------------------------------------------------------------------------------------- */

static void stream_stop(struct client *client, struct fill_stream *stream)
{
    request_drop(client, &stream->pull);
    QUEUE_FOREACH_SAFE (link, &stream->writes) {
        struct fill_write *write = KHO_CONTAINER_OF(link, struct fill_write, link);
        request_drop(client, &write->request);
        client_release(client, write);
    }
    queue_init(&stream->writes);
    client_release(client, stream->ask);
    stream->ask = NULL;
}

void repair_fill_stop(struct client *client, struct repair *repair)
{
    struct repair_fill *fill = repair->fill;
    if (fill == NULL)
        return;
    repair->fill = NULL;
    for (uint32_t i = 0; i < fill->count; i++)
        stream_stop(client, &fill->streams[i]);
    client_release(client, fill);
    memset(repair->fills, 0, (repair->partitions + 7) / 8);
}

/* --- Planning --------------------------------------------------------------------------------- */

/* What the replicas of a partition have of the collection that has most bytes in it. */
struct fill_view {
    uint16_t nodes[COLUMNS_MAX];
    uint64_t counts[COLUMNS_MAX];
    bool whole[COLUMNS_MAX]; /* it can be a source */
    uint32_t columns, replicas, sources;
    uint32_t copies; /* replicas that have nearly all: a write on its way makes no difference */
    uint64_t most, bytes;
};

static void view_fill(const struct client *client, const struct repair *repair, uint32_t partition,
                      struct fill_view *ret)
{
    *ret = (struct fill_view){0};
    for (uint32_t c = 0; c < client->map.collection_count; c++) {
        struct fill_view view = {0};
        struct map_collection collection;
        struct layouts layouts;
        map_collection(&client->map, c, &collection);
        view.replicas = collection.replicas;
        view.columns = layouts_nodes(&client->map, partition, view.replicas, view.nodes, &layouts);
        for (uint32_t k = 0; k < view.columns; k++) {
            const struct wire_digest_entry *entry =
                repair_told(repair, view.nodes[k])
                    ? survey_find(&repair->survey, view.nodes[k], collection.id, partition)
                    : NULL;
            view.counts[k] = entry != NULL ? entry->count : 0;
            if (view.counts[k] <= view.most)
                continue;
            view.most = view.counts[k];
            view.bytes = entry->bytes;
        }
        if (view.bytes > ret->bytes)
            *ret = view;
    }
    for (uint32_t k = 0; k < ret->columns; k++) {
        const struct repair_node *node = &repair->nodes[ret->nodes[k]];
        ret->whole[k] = ret->counts[k] == ret->most && !repair_bit(node->open, partition);
        ret->sources += ret->whole[k];
        ret->copies += ret->counts[k] >= ret->most - ret->most / FILL_LACKS &&
                       !repair_bit(node->open, partition);
    }
}

/* Of the whole replicas, the one that gives most. */
static uint32_t view_source(const struct repair_fill *fill, const struct fill_view *view)
{
    uint32_t source = UINT32_MAX;
    for (uint32_t k = 0; k < view->columns; k++) {
        uint32_t node = view->nodes[k];
        if (view->whole[k] && (source == UINT32_MAX || fill->gives[node] > fill->gives[source] ||
                               (fill->gives[node] == fill->gives[source] && node < source)))
            source = node;
    }
    KHO_ASSERT(source != UINT32_MAX);
    return source;
}

/* The stream between these shards, made if there is room. NULL: there is none. */
static struct fill_stream *stream_for(struct client *client, struct repair *repair, uint32_t source,
                                      uint32_t target, uint32_t partition)
{
    struct repair_fill *fill = repair->fill;
    uint32_t source_shard = route_shard(client, source, partition);
    uint32_t target_shard = route_shard(client, target, partition);
    for (uint32_t i = 0; i < fill->count; i++) {
        struct fill_stream *stream = &fill->streams[i];
        if (stream->source == source && stream->source_shard == source_shard &&
            stream->target == target && stream->target_shard == target_shard)
            return stream;
    }
    if (fill->count == FILL_STREAMS)
        return NULL;
    uint8_t *ask = client_allocate(client, WIRE_PULL_ASK + (size_t)repair->partitions);
    if (ask == NULL)
        return NULL;
    memset(ask + WIRE_PULL_ASK, KHO_PULL_NOTHING, repair->partitions);
    struct fill_stream *stream = &fill->streams[fill->count++];
    *stream = (struct fill_stream){.repair = repair,
                                   .source = source,
                                   .source_shard = source_shard,
                                   .target = target,
                                   .target_shard = target_shard,
                                   .ask = ask};
    queue_init(&stream->writes);
    return stream;
}

/* Is that column to be filled? Those of the layout to come are the first. */
static bool view_lacks(const struct repair *repair, const struct fill_view *view, uint32_t k)
{
    return repair_told(repair, view->nodes[k]) && view->counts[k] <= view->most / FILL_LACKS;
}

/* How many copies there are of a partition that some replica lacks, and who can give it; FILL_NOT:
 * none does, or it has no source, or large records. */
static uint8_t partition_copies(const struct client *client, struct repair *repair,
                                uint32_t partition)
{
    struct fill_view view;
    if (!repair_bit(repair->work, partition) || repair_bit(repair->filled, partition))
        return FILL_NOT;
    view_fill(client, repair, partition, &view);
    if (view.sources == 0 || view.most == 0 || view.bytes / view.most > FILL_RECORD_MAX)
        return FILL_NOT;
    uint32_t lacking = 0;
    for (uint32_t k = 0; k < view.replicas; k++)
        lacking += view_lacks(repair, &view, k);
    if (lacking == 0)
        return FILL_NOT;
    for (uint32_t k = 0; k < view.columns; k++)
        repair->fill->gives[view.nodes[k]] += view.whole[k];
    return (uint8_t)view.copies;
}

static void plan_partition(struct client *client, struct repair *repair, uint32_t partition)
{
    struct fill_view view;
    view_fill(client, repair, partition, &view);
    for (uint32_t k = 0; k < view.replicas; k++) {
        uint32_t target = view.nodes[k];
        if (!view_lacks(repair, &view, k))
            continue;
        struct fill_stream *stream =
            stream_for(client, repair, view_source(repair->fill, &view), target, partition);
        if (stream == NULL)
            continue;
        stream->ask[WIRE_PULL_ASK + partition] = (uint8_t)k;
        stream->bytes += view.bytes;
    }
}

/* How many streams begin at the same shard. */
static uint32_t stream_turns(const struct repair_fill *fill, const struct fill_stream *stream)
{
    uint32_t turns = 0;
    for (uint32_t i = 0; i < fill->count; i++)
        turns += fill->streams[i].source == stream->source &&
                 fill->streams[i].source_shard == stream->source_shard;
    return turns;
}

/* Does the source have so much of what the target lacks that reading all of it pays? Where it has
 * `turns` targets, it sends to one after the other. */
static bool stream_pays(struct client *client, const struct fill_stream *stream, uint32_t turns,
                        struct kho_now now)
{
    const struct survey_node *digests = &stream->repair->survey.nodes[stream->source];
    const uint32_t ends[2] = {stream->source, stream->target};
    uint64_t bytes = 0;
    for (size_t i = 0; i < digests->count; i++)
        if (route_shard(client, stream->source, digests->entries[i].partition) ==
            stream->source_shard)
            bytes += digests->entries[i].bytes;
    for (size_t i = 0; i < KHO_COUNT_OF(ends); i++) {
        const struct session *session = route_session(client, ends[i], 0, now);
        if (session == NULL || !session->hello_known ||
            (session->hello.features & KHO_FEATURE_PULL) == 0)
            return false;
    }
    return stream->bytes >= bytes / FILL_SHARE * turns;
}

static void plan_drop(struct client *client, struct repair *repair)
{
    struct repair_fill *fill = repair->fill;
    for (uint32_t i = 0; i < fill->count; i++)
        client_release(client, fill->streams[i].ask);
    fill->count = fill->partitions = 0;
    memset(repair->fills, 0, (repair->partitions + 7) / 8);
}

/* Plans for the partitions with `least` to `most` copies. False: it doesn't pay for any, or, of
 * those with one number of copies, not for half of them. */
static bool plan_copies(struct client *client, struct repair *repair, const uint8_t *copies,
                        uint32_t least, uint32_t most, struct kho_now now)
{
    struct repair_fill *fill = repair->fill;
    uint32_t wanted = 0;
    for (uint32_t p = 0; p < repair->partitions; p++) {
        if (copies[p] < least || copies[p] > most)
            continue;
        plan_partition(client, repair, p);
        wanted++;
    }
    uint32_t count = fill->count, turns[FILL_STREAMS];
    for (uint32_t i = 0; i < count; i++)
        turns[i] = stream_turns(fill, &fill->streams[i]);
    fill->count = 0;
    for (uint32_t i = 0; i < count; i++) {
        struct fill_stream *stream = &fill->streams[i];
        if (!stream_pays(client, stream, turns[i], now)) {
            client_release(client, stream->ask);
            continue;
        }
        for (uint32_t p = 0; p < repair->partitions; p++)
            if (stream->ask[WIRE_PULL_ASK + p] != KHO_PULL_NOTHING &&
                !repair_bit(repair->fills, p)) {
                repair_bit_set(repair->fills, p);
                fill->partitions++;
            }
        struct fill_stream kept = *stream;
        fill->streams[fill->count] = kept;
        queue_init(&fill->streams[fill->count++].writes);
    }
    if (least == most && 2 * fill->partitions < wanted)
        plan_drop(client, repair);
    return fill->count > 0;
}

void repair_fill_plan(struct client *client, struct repair *repair, struct kho_now now)
{
    repair_fill_stop(client, repair);
    repair->fill_copies = COLUMNS_MAX;
    if (!repair->all || repair->node_count > FILL_NODES)
        return;
    uint8_t *copies = client_allocate(client, repair->partitions);
    repair->fill = client_allocate_zeroed(client, sizeof *repair->fill);
    if (copies != NULL && repair->fill != NULL) {
        uint32_t there = 0; /* bit n: a partition with n copies is to be filled */
        for (uint32_t p = 0; p < repair->partitions; p++) {
            copies[p] = partition_copies(client, repair, p);
            if (copies[p] == FILL_NOT)
                continue;
            there |= 1u << copies[p];
            repair->copies[p] =
                copies[p]; /* those that don't pay wait for their turn with others */
        }
        uint32_t n = 0;
        while (n <= COLUMNS_MAX &&
               ((there >> n & 1) == 0 || !plan_copies(client, repair, copies, n, n, now)))
            n++;
        repair->fill_copies = (uint32_t)kho_min(n, (uint64_t)COLUMNS_MAX);
        if (n > COLUMNS_MAX && there != 0)
            (void)plan_copies(client, repair, copies, 0, COLUMNS_MAX, now);
    }
    client_release(client, copies);
    if (repair->fill != NULL && repair->fill->count == 0)
        repair_fill_stop(client, repair); /* it goes without */
}

/* --- Streams ---------------------------------------------------------------------------------- */

static void fill_go_on(struct client *client, struct repair *repair, struct kho_now now);

static void write_frame(struct client *client, struct request *request,
                        const struct wire_head *head, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    struct fill_write *write = request->owner;
    struct kho_repair_result *result = &write->stream->repair->result;
    uint32_t taken = 0;
    (void)client;
    (void)now;
    for (uint32_t i = 0; i < head->count && len >= WIRE_STATUS_ANSWER; i++) {
        int32_t status = (int32_t)kho_load32(body);
        taken += status == 0;
        /* It refuses more than this one record: the next pass finds out and tells why. */
        if (status == KHO_ENOSPACE || status == KHO_EFULL || status == KHO_EREADONLY)
            write->stream->over = true;
        body += WIRE_STATUS_ANSWER;
        len -= WIRE_STATUS_ANSWER;
    }
    result->records_copied += taken;
    result->records_filled += taken;
    result->bytes_copied += (uint64_t)write->raw * taken / request->count;
}

static void write_ended(struct client *client, struct request *request, int status,
                        struct kho_now now)
{
    struct fill_write *write = request->owner;
    struct fill_stream *stream = write->stream;
    struct repair *repair = stream->repair;
    queue_remove(&write->link);
    stream->writing -= request->body_len;
    client_release(client, write);
    if (repair_failed(client, repair, status, now))
        return;
    stream->over |= status != 0;
    fill_go_on(client, repair, now);
}

/* Blocks as they came, on to the target. */
static int stream_write(struct client *client, struct fill_stream *stream, uint32_t records,
                        const uint8_t *blocks, uint32_t len, struct kho_now now)
{
    struct repair *repair = stream->repair;
    struct fill_write *write = client_allocate(client, sizeof *write + len);
    if (write == NULL)
        return -ENOMEM;
    *write = (struct fill_write){.stream = stream};
    memcpy(write->body, blocks, len);
    write->request = (struct request){.type = WIRE_WRITE_BLOCKS,
                                      .flags = KHO_FRAME_COPY,
                                      .count = (uint16_t)records,
                                      .body = write->body,
                                      .body_len = len,
                                      .deadline_ns = now.mono_ns + REPAIR_ASK_NS,
                                      .frame = write_frame,
                                      .end = write_ended,
                                      .owner = write};
    for (uint32_t at = 0; at < len;) {
        struct wire_block_head head;
        int used = wire_block_head_decode(blocks + at, len - at, &head);
        if (used < 0) {
            client_release(client, write);
            return KHO_EMALFORMED;
        }
        write->raw += head.raw_len;
        at += (uint32_t)used;
    }
    if (request_send(client, &write->request, stream->target, stream->target_shard, now) != 0) {
        client_release(client, write);
        return -ENOMEM;
    }
    queue_push(&stream->writes, &write->link);
    stream->writing += len;
    pace_took(&repair->pace, write->raw);
    return 0;
}

static void pull_frame(struct client *client, struct request *request, const struct wire_head *head,
                       const uint8_t *body, size_t len, struct kho_now now)
{
    struct fill_stream *stream = request->owner;
    int error = len < WIRE_PULL_HEAD ? KHO_EMALFORMED : 0;
    if (error == 0 && (head->flags & KHO_FRAME_MORE) == 0)
        wire_pull_head_decode(body, &stream->at);
    if (error == 0 && head->count > 0)
        error = stream_write(client, stream, head->count, body + WIRE_PULL_HEAD,
                             (uint32_t)len - WIRE_PULL_HEAD, now);
    if (error == -ENOMEM)
        repair_end(client, stream->repair, error);
    else if (error != 0)
        stream->over = true;
}

static void pull_ended(struct client *client, struct request *request, int status,
                       struct kho_now now)
{
    struct fill_stream *stream = request->owner;
    struct repair *repair = stream->repair;
    stream->pulls = false;
    if (repair_failed(client, repair, status, now))
        return;
    struct wire_pull_ask ask;
    wire_pull_ask_decode(stream->ask, &ask);
    const struct wire_pull_place *from = &ask.from, *to = &stream->at.next;
    bool further =
        to->segment > from->segment || (to->segment == from->segment && to->offset > from->offset);
    /* Many others pull from it, or it has no memory: the next pass does without. */
    stream->over |= status != 0 || stream->at.done || !further;
    pace_took(&repair->pace, kho_min(stream->at.looked, UINT64_C(2) * ask.limit) / FILL_LOOKED);
    fill_go_on(client, repair, now);
}

/* Asks for the next page. */
static int stream_pull(struct client *client, struct fill_stream *stream, struct kho_now now)
{
    bool paced = stream->repair->pace.bound != 0;
    const struct wire_pull_ask ask = {.from = stream->at.next,
                                      .limit = paced ? FILL_PACED_PAGE : FILL_PAGE,
                                      .frame = paced ? FILL_PACED_FRAME : KHO_FRAME_RAW_MAX};
    wire_pull_ask_encode(&ask, stream->ask);
    stream->at.looked = 0;
    stream->begun = true;
    stream->pull = (struct request){.type = WIRE_PULL,
                                    .count = 1,
                                    .body = stream->ask,
                                    .body_len = WIRE_PULL_ASK + stream->repair->partitions,
                                    .deadline_ns = now.mono_ns + REPAIR_ASK_NS,
                                    .frame = pull_frame,
                                    .end = pull_ended,
                                    .owner = stream};
    int rc = request_send(client, &stream->pull, stream->source, stream->source_shard, now);
    stream->pulls = rc == 0;
    return rc;
}

static bool stream_ended(const struct fill_stream *stream)
{
    return stream->over && !stream->pulls && queue_empty(&stream->writes);
}

/* --- All of them ------------------------------------------------------------------------------ */

/* A shard sends to one other at a time. */
static bool stream_may_begin(const struct repair_fill *fill, const struct fill_stream *stream)
{
    uint32_t active = 0;
    for (uint32_t i = 0; i < fill->count; i++) {
        const struct fill_stream *other = &fill->streams[i];
        if (!other->begun || stream_ended(other))
            continue;
        active++;
        if (other->source == stream->source && other->source_shard == stream->source_shard)
            return false;
    }
    return active < FILL_ACTIVE;
}

/* What was to be filled was, or won't be: the next pass looks what is left. */
static void fill_end(struct client *client, struct repair *repair, struct kho_now now)
{
    for (uint32_t p = 0; p < repair->partitions; p++)
        if (repair_bit(repair->fills, p))
            repair_bit_set(repair->filled, p);
    repair->result.partitions_done += repair->fill->partitions;
    repair->interrupted = true;
    repair->fillings++;
    repair_fill_stop(client, repair);
    repair_close(client, repair, now);
}

static void fill_go_on(struct client *client, struct repair *repair, struct kho_now now)
{
    struct repair_fill *fill = repair->fill;
    bool ended = true;
    for (uint32_t i = 0; i < fill->count; i++) {
        struct fill_stream *stream = &fill->streams[i];
        ended = ended && stream_ended(stream);
        if (stream->over || stream->pulls || stream->writing > FILL_AHEAD ||
            (!stream->begun && !stream_may_begin(fill, stream)) || !pace_may(&repair->pace, now))
            continue;
        if (stream_pull(client, stream, now) != 0) {
            repair_end(client, repair, -ENOMEM);
            return;
        }
    }
    if (ended)
        fill_end(client, repair, now);
}

bool repair_fill_works(const struct repair *repair)
{
    bool works = false;
    for (uint32_t i = 0; repair->phase == REPAIR_FILL && i < repair->fill->count; i++)
        works |= repair->fill->streams[i].pulls || !queue_empty(&repair->fill->streams[i].writes);
    return works;
}

void repair_fill(struct client *client, struct repair *repair, struct kho_now now)
{
    fill_go_on(client, repair, now);
}
