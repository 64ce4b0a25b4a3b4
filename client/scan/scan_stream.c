/* scan_pull.c: the records that a scan owes, as they lie in the log of its source.
 *
 * Happy path: pages of the log are asked for ahead of the caller (PULL), and their frames kept as
 * they came. A frame is unpacked when the caller asks for it; each record is checked as a get's
 * would be, and is a result where it lies if a roster owes it.
 *
 * It ends with the log, when nothing is owed any more, or when it has looked at as much of the log
 * as reading each record by itself would have cost: the log may be mostly of other collections.
 * How it fails: a source that is away, refuses again and again or sends what breaks the layout is
 * given up, and what is still owed is listed. */
#include "client/scan/scan_stream.h"

#include <lz4.h>

enum {
    PULL_PAGE = 1 << 20,         /* bytes of the log that the source looks at in one go */
    PULL_AHEAD = 2 << 20,        /* more is asked for while fewer bytes of frames wait */
    PULL_FRAMES_MAX = 16 << 20,  /* more than a page can bring */
    PULL_RECORD_WORTH = 8 << 10, /* bytes of a sweep that cost as much as a read of one record */
    /* It is given up after so many refusals that pass, or after two failures. */
    PULL_TROUBLE_MAX = 64,
    PULL_GROUP = 32 /* records whose look-ups overlap */
};

struct pull_frame {
    struct queue link;
    uint32_t len;
    uint32_t raw_len, records; /* of all its blocks */
    uint8_t blocks[];
};

void scan_pull_begin(struct kho_scan *scan)
{
    uint8_t *wanted = scan->ask + WIRE_PULL_ASK;
    scan->owed = 0;
    for (uint32_t p = 0; p < scan->partition_count; p++) {
        scan->owed += scan->partitions[p].roster.owed;
        wanted[p] = scan->partitions[p].roster.owed > 0 ? 0 : KHO_PULL_NOTHING;
    }
    /* To leave records out the source packs the others anew, at twice what one costs us in vain. */
    if (scan->owed >= scan->source.records / 2)
        memset(wanted, 0, scan->partition_count);
    kho_store32(wanted + scan->partition_count, scan->part.collection);
    scan->pull.at = (struct wire_pull_place){0};
    scan->pull.budget = scan->owed * PULL_RECORD_WORTH;
    scan->pull.trouble = 0;
}

static void frame_free(struct client *client, struct scan_pull *pull, struct pull_frame *frame)
{
    queue_remove(&frame->link);
    pull->frame_bytes -= frame->len;
    client_release(client, frame);
}

void scan_pull_stop(struct client *client, struct kho_scan *scan)
{
    request_drop(client, &scan->request);
    scan->pull.budget = 0;
    QUEUE_FOREACH_SAFE (link, &scan->pull.frames)
        frame_free(client, &scan->pull, KHO_CONTAINER_OF(link, struct pull_frame, link));
}

/* --- Pages of the log ------------------------------------------------------------------------- */

/* Keeps the blocks of a frame, whose heads hold from then on. False: it can't. */
static bool frame_keep(struct client *client, struct scan_pull *pull, const uint8_t *blocks,
                       uint32_t len)
{
    uint32_t raw_len = 0, records = 0;
    for (uint32_t at = 0; at < len;) {
        struct wire_block_head head;
        int used = wire_block_head_decode(blocks + at, len - at, &head);
        if (used < 0 || head.raw_len > KHO_FRAME_RAW_MAX - raw_len)
            return false;
        raw_len += head.raw_len;
        records += head.records;
        at += (uint32_t)used;
    }
    if (len == 0)
        return true;
    if (pull->frame_bytes + len > PULL_FRAMES_MAX)
        return false;
    struct pull_frame *frame = client_allocate(client, sizeof *frame + len);
    if (frame == NULL)
        return false;
    *frame = (struct pull_frame){.len = len, .raw_len = raw_len, .records = records};
    memcpy(frame->blocks, blocks, len);
    queue_push(&pull->frames, &frame->link);
    pull->frame_bytes += len;
    return true;
}

static void pull_frame(struct client *client, struct request *request, const struct wire_head *head,
                       const uint8_t *body, size_t len, struct kho_now now)
{
    struct kho_scan *scan = request->owner;
    struct scan_pull *pull = &scan->pull;
    struct wire_pull_head page;
    scan_wake(client, scan, now);
    if (len < WIRE_PULL_HEAD ||
        !frame_keep(client, pull, body + WIRE_PULL_HEAD, (uint32_t)len - WIRE_PULL_HEAD)) {
        scan_pull_stop(client, scan);
        return;
    }
    if ((head->flags & KHO_FRAME_MORE) != 0)
        return;
    wire_pull_head_decode(body, &page);
    pull->at = page.next;
    pull->at.until = UINT64_MAX; /* what compaction moves meanwhile is met further on */
    uint64_t looked = page.done ? UINT64_MAX : kho_max(page.looked, PULL_PAGE);
    pull->budget -= kho_min(pull->budget, looked);
}

static void pull_ask(struct client *client, struct kho_scan *scan, struct kho_now now);

static void pull_ended(struct client *client, struct request *request, int status,
                       struct kho_now now)
{
    struct kho_scan *scan = request->owner;
    scan_wake(client, scan, now);
    if (status != 0) {
        bool passes = status == KHO_EBUSY || status == KHO_EEPOCHOLD;
        scan->pull.trouble += passes ? 1 : PULL_TROUBLE_MAX / 2;
        return;
    }
    scan->pull.trouble = 0;
    pull_ask(client, scan, now);
}

/* Asks for the next page, if one is wanted now and can be had. */
static void pull_ask(struct client *client, struct kho_scan *scan, struct kho_now now)
{
    const struct scan_pull *pull = &scan->pull;
    if (scan_asks(scan) || pull->budget == 0 || pull->trouble >= PULL_TROUBLE_MAX ||
        pull->frame_bytes >= PULL_AHEAD)
        return;
    int node = map_node_by_incarnation(&client->map, &scan->source.incarnation);
    if (node < 0 || scan->source.shard >= client->remotes[node]->shards)
        return;
    struct wire_pull_ask ask = {.from = pull->at, .limit = PULL_PAGE, .frame = KHO_FRAME_RAW_MAX};
    wire_pull_ask_encode(&ask, scan->ask);
    scan->request = (struct request){.type = WIRE_PULL,
                                     .count = 1,
                                     .body = scan->ask,
                                     .body_len = scan_ask_bytes(scan->partition_count),
                                     .deadline_ns = now.mono_ns + SCAN_ASK_NS,
                                     .stall_ns = SCAN_ASK_NS,
                                     .frame = pull_frame,
                                     .end = pull_ended,
                                     .owner = scan};
    (void)request_send(client, &scan->request, (uint32_t)node, scan->source.shard, now);
}

/* --- Records ---------------------------------------------------------------------------------- */

struct pulled {
    struct record record;
    struct roster *roster;
    struct key_tag tag;
};

static void pulled_place(const struct client *client, struct kho_scan *scan, struct pulled *pulled)
{
    const struct record *r = &pulled->record;
    uint64_t seed = client->map.seed;
    struct key_hash hash = key_hash(r->collection, r->key, r->key_len, seed);
    uint32_t partition = key_partition(r->collection, r->key, r->key_len, seed, scan->separator,
                                       scan->partition_count, hash);
    pulled->roster = &scan->partitions[partition].roster;
    pulled->tag = key_tag(hash);
    kho_prefetch_write(pulled->roster);
}

static void pulled_take(struct kho_scan *scan, const struct pulled *pulled,
                        struct scan_records *records)
{
    static const struct kho_result blank;
    const struct record *r = &pulled->record;
    if (pulled->roster->owed == 0 || r->collection != scan->part.collection ||
        r->codec != KHO_CODEC_NONE || record_is_tombstone(r) || !record_value_matches(r) ||
        !roster_tick(pulled->roster, pulled->tag, r->version))
        return;
    scan->owed--;
    struct kho_result *result = &records->results[records->count++];
    *result = blank;
    result->version = (struct kho_version){r->version.counter, r->version.writer};
    result->key = r->key;
    result->key_len = r->key_len;
    result->value = r->value;
    result->value_len = r->raw_len;
    memcpy(result->hash, r->hash.bytes, sizeof result->hash);
}

/* Takes no more records than the head says, and none of a group in which one is broken. */
static void block_take(const struct client *client, struct kho_scan *scan,
                       const struct wire_block_head *head, const uint8_t *raw,
                       struct scan_records *records)
{
    struct pulled group[PULL_GROUP];
    uint32_t at = 0;
    for (uint32_t first = 0; first < head->records; first += PULL_GROUP) {
        uint32_t count = (uint32_t)kho_min(PULL_GROUP, head->records - first);
        for (uint32_t i = 0; i < count; i++) {
            int used = record_decode(raw + at, head->raw_len - at, &group[i].record);
            if (used < 0)
                return;
            at += (uint32_t)used;
            pulled_place(client, scan, &group[i]);
        }
        /* A loop of its own: the shorter it is, the more misses are under way at once. */
        for (uint32_t i = 0; i < count; i++)
            roster_prefetch(group[i].roster, group[i].tag);
        for (uint32_t i = 0; i < count; i++)
            pulled_take(scan, &group[i], records);
    }
}

static int frame_take(struct client *client, struct kho_scan *scan, const struct pull_frame *frame,
                      struct scan_records *ret_records)
{
    struct kho_result *results =
        client_allocate(client, frame->records * sizeof *results + frame->raw_len);
    if (results == NULL)
        return -ENOMEM;
    *ret_records = (struct scan_records){.results = results};
    uint8_t *raw = (uint8_t *)(results + frame->records);
    for (uint32_t at = 0; at < frame->len;) {
        struct wire_block_head head;
        int used = wire_block_head_decode(frame->blocks + at, frame->len - at, &head);
        KHO_ASSERT(used > 0);
        if (LZ4_decompress_safe((const char *)frame->blocks + at + WIRE_BLOCK_HEAD, (char *)raw,
                                (int)head.stored_len, (int)head.raw_len) == (int)head.raw_len)
            block_take(client, scan, &head, raw, ret_records);
        raw += head.raw_len;
        at += (uint32_t)used;
    }
    return 0;
}

int scan_pull_next(struct client *client, struct kho_scan *scan, struct kho_now now,
                   struct scan_records *ret_records)
{
    if (scan->owed == 0) {
        scan_pull_stop(client, scan);
        return 0;
    }
    pull_ask(client, scan, now);
    if (queue_empty(&scan->pull.frames))
        return 0;
    struct pull_frame *frame = KHO_CONTAINER_OF(scan->pull.frames.next, struct pull_frame, link);
    int rc = frame_take(client, scan, frame, ret_records);
    if (rc != 0)
        return rc;
    frame_free(client, &scan->pull, frame);
    return 1;
}
