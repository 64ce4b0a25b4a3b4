/* responses.c: reassembles the frames of both directions, keeps each request until its response has
 * ended, and reports the accesses in each frame of that response.
 *
 * A request is decoded only once the node has accepted it. It may still be invalid in parts,
 * because the hostile client mutates requests. */
#include "tests/sim/privacy/responses.h"

#include <internal/proto/attestation.h>
#include <internal/proto/erasure.h>
#include <internal/proto/superseded.h>
#include <internal/proto/voucher.h>
#include <lz4.h>

#include "tests/sim/check/access_check.h"

#define BIT(n)       (1u << (n))
#define ACTION(name) BIT(AUDIT_ACTION_##name)
#define ANY_OUTCOME  (BIT(AUDIT_OK) | BIT(AUDIT_ABSENT) | BIT(AUDIT_DENIED) | BIT(AUDIT_FAILED))

/* The frame that one direction of a connection is in the middle of. */
struct stream {
    uint8_t header[KHO_FRAME_HEADER];
    uint8_t *frame; /* NULL until the header is complete, and if the frame is skipped */
    size_t have, length;
    size_t skip; /* bytes of HELLO, or of a frame that does not matter */
};

struct open_request {
    struct open_request *next;
    uint8_t *frame;
    uint64_t received_ns, wall_ms, clock_changes;
    int64_t skew_ms;
};

struct connection {
    struct audit_client client;
    uint64_t client_id;
    struct stream in, out;
    struct open_request *requests; /* the newest first */
};

struct responses {
    struct workload *w;
    access_callback callback;
    struct connection *connections[VNET_NODES_MAX][VNET_CONNS_MAX];
};

/* A frame of a response, and its request. */
struct exchange {
    struct responses *responses;
    const struct node_shard *shard;
    const struct map *map;             /* under which the request was served */
    struct access common;              /* what all its accesses share */
    bool grant_may_have_ended;         /* the map or the clock's second changed in between */
    const uint8_t *request, *response; /* the bodies */
    size_t request_len, response_len;
    uint8_t request_flags, response_flags;
    uint32_t request_count, response_count;
    const uint8_t *labels; /* follow the request's body */
    uint32_t label_count;
};

uint64_t responses_client_id(const struct audit_client *client)
{
    const uint64_t parts[] = {client->role, client->purpose_id,
                              XXH3_64bits(client->name, strlen(client->name)),
                              XXH3_64bits(client->fingerprint, sizeof client->fingerprint)};
    return XXH3_64bits(parts, sizeof parts);
}

uint64_t responses_label_id(uint32_t call, const uint8_t *actor, size_t actor_len)
{
    return call != 0 || actor_len > 0 ? XXH3_64bits_withSeed(actor, actor_len, call) : 0;
}

/* --- Accesses --------------------------------------------------------------------------------- */

/* Reports an access of the request's entry `index`. */
static void report(const struct exchange *x, uint32_t index, struct access *access)
{
    struct map_collection collection;
    if (access->kind != AUDIT_EVENT && x->label_count > 0) {
        const uint8_t *label = x->labels + (x->label_count > 1 ? 8 * (size_t)index : 0);
        const uint8_t *actor = x->labels + 8 * (size_t)x->label_count + kho_load16(label + 4);
        access->client ^= responses_label_id(kho_load32(label), actor, label[6]);
    }
    if (access->kind != AUDIT_EVENT) {
        if (!map_find_collection(x->map, access->collection, &collection) ||
            access->partition >= x->map->partitions || collection.unaudited)
            return;
    }
    access->needs_purpose &= (access->outcomes & (BIT(AUDIT_DENIED) | BIT(AUDIT_FAILED))) == 0;
    x->responses->callback(x->responses->w, x->shard, access);
}

static struct access key_access(const struct exchange *x, uint32_t collection, uint32_t partition,
                                struct key_hash hash)
{
    struct access access = x->common;
    access.kind = AUDIT_KEYS;
    access.collection = collection;
    access.partition = partition;
    access.first = access.last = (struct key_fingerprint){hash.high, (uint8_t)(hash.low >> 56)};
    return access;
}

static struct access record_access(const struct exchange *x, const struct record *r)
{
    const struct workload *w = x->responses->w;
    struct key_hash hash;
    uint32_t partition = medium_locate(w, r->collection, r->key, r->key_len, &hash);
    return key_access(x, r->collection, partition, hash);
}

static uint32_t group_tag(const struct exchange *x, uint32_t collection, const uint8_t *key,
                          size_t len)
{
    const struct cluster *cluster = x->responses->w->cluster;
    if (len == 0 || !cluster_has_separator(&cluster->options, collection))
        return 0;
    const uint8_t *end = memchr(key, CLUSTER_SEPARATOR, len);
    size_t group_len = end != NULL ? (size_t)(end - key) : len;
    return (uint32_t)(key_hash(collection, key, group_len, cluster->map_seed).low >> 16);
}

static uint8_t outcomes_of_state(uint8_t state)
{
    switch (state) {
    case WIRE_PRESENT:
        return BIT(AUDIT_OK);
    case WIRE_ABSENT:
    case WIRE_TOMBSTONE:
        return BIT(AUDIT_ABSENT);
    case WIRE_VALUE_UNKNOWN:
        return BIT(AUDIT_OK) | BIT(AUDIT_FAILED);
    case WIRE_DENIED:
        return BIT(AUDIT_DENIED);
    default:
        return BIT(AUDIT_FAILED);
    }
}

/* Returns the outcomes for an entry that has failed, or 0 if it needs no entry in the log. That is
 * so unless its status tells something about the record, or the client lacked the right. A request
 * may be logged as accepted, and fail later. */
static uint8_t outcomes_of_failure(int32_t status)
{
    if (status == KHO_EDENIED)
        return BIT(AUDIT_DENIED);
    bool reveals = status == KHO_ESTALE || status == KHO_EPROMISED || status == KHO_EPURGED ||
                   status == KHO_EHELD || status == KHO_ELOCKED || status == KHO_EDAMAGED;
    return reveals ? ANY_OUTCOME & ~BIT(AUDIT_DENIED) : 0;
}

static void probes_report(const struct exchange *x)
{
    uint32_t count = x->response_count;
    const bool is_vouched =
        x->common.type == WIRE_PREPARE && (x->request_flags & KHO_FRAME_VOUCHED) != 0;
    const size_t entries_len = is_vouched ? (size_t)count * WIRE_PREPARE_RESPONSE : x->response_len;
    for (uint32_t i = 0; i < count && count == x->request_count; i++) {
        struct wire_probe_request request;
        struct wire_probe_response response;
        wire_probe_request_decode(x->request + i * (x->request_len / count), &request);
        wire_probe_response_decode(x->response + i * (entries_len / count), &response);
        struct access access = key_access(x, request.collection, request.partition, request.hash);
        access.actions = x->common.type == WIRE_PROBE ? ACTION(PROBE) : ACTION(PREPARE);
        access.outcomes = outcomes_of_state(response.state);
        /* Neither tells anything about a record: no key has the hash 0, and a node also answers
         * "unknown" for a partition that it does not store. */
        if ((request.hash.low | request.hash.high) != 0 && response.state != WIRE_UNKNOWN)
            report(x, i, &access);
    }
}

/* The key is taken from the record if there is one, because that is what was revealed. */
static void read_report(const struct exchange *x, const struct wire_read_request *request,
                        const struct wire_read_response *response, const struct record *record)
{
    const struct record named = {
        .collection = request->collection, .key = request->key, .key_len = request->key_len};
    struct access access =
        record != NULL || named.key_len > 0
            ? record_access(x, record != NULL ? record : &named)
            : key_access(x, request->collection, request->partition, request->hash);
    access.actions = ACTION(READ);
    if ((request->mode == KHO_READ_HEADER || request->mode == KHO_READ_SUMMARY) &&
        (record == NULL || response->record_len == record_prefix_size(record)))
        access.actions = ACTION(STAT);
    access.outcomes = response->status == 0 ? outcomes_of_state(response->state)
                                            : outcomes_of_failure(response->status);
    /* A read is logged when it is issued, so it may be denied later (R13). */
    access.denied_late = response->status == KHO_EDENIED && x->grant_may_have_ended;
    if (record != NULL)
        access.group = group_tag(x, request->collection, request->key, request->key_len);
    if (access.outcomes != 0)
        report(x, response->index, &access);
}

static void reads_report(const struct exchange *x)
{
    struct wire_read_request *requests = calloc(x->request_count + 1, sizeof *requests);
    KHO_ASSERT(requests != NULL);
    for (size_t i = 0, at = 0; i < x->request_count; i++) {
        int size = wire_read_request_decode(x->request + at, x->request_len - at, &requests[i]);
        KHO_ASSERT(size > 0);
        at += (size_t)size;
    }
    for (size_t at = 0; at + WIRE_READ_RESPONSE <= x->response_len;) {
        struct wire_read_response response;
        struct record record;
        wire_read_response_decode(x->response + at, &response);
        bool attested = (x->response_flags & KHO_FRAME_ATTESTED) != 0 && response.record_len > 0;
        at += WIRE_READ_RESPONSE + (attested ? ATTESTATION_SIZE : 0);
        bool has_record = response.record_len > 0 &&
                          record_decode_header(x->response + at, x->response_len - at, &record) > 0;
        KHO_ASSERT(response.index < x->request_count);
        read_report(x, &requests[response.index], &response, has_record ? &record : NULL);
        at += response.record_len + response.summary_len;
    }
    free(requests);
}

/* Calls `visit` for each record of the compressed blocks, with the record's index. */
typedef void (*record_visitor)(const struct exchange *x, const struct record *record,
                               uint32_t index, void *arg);

static void blocks_visit(const struct exchange *x, const uint8_t *bytes, size_t len,
                         record_visitor visit, void *arg)
{
    uint8_t raw[KHO_BLOCK_RAW_MAX];
    uint32_t index = 0;
    for (size_t at = 0; at + WIRE_BLOCK_HEADER <= len;) {
        uint32_t stored_len = kho_load32(bytes + at + 4);
        at += WIRE_BLOCK_HEADER + (size_t)stored_len;
        int raw_len = at > len ? 0
                               : LZ4_decompress_safe((const char *)bytes + at - stored_len,
                                                     (char *)raw, (int)stored_len, sizeof raw);
        struct record r;
        for (int offset = 0, size;
             offset < raw_len &&
             (size = record_decode(raw + offset, (size_t)(raw_len - offset), &r)) > 0;
             offset += size)
            visit(x, &r, index++, arg);
    }
}

static void write_report(const struct exchange *x, const struct record *record, uint32_t index,
                         void *arg)
{
    (void)arg;
    if (index >= x->response_count)
        return;
    int32_t status = (int32_t)kho_load32(x->response + (size_t)index * WIRE_STATUS_RESPONSE);
    struct access access = record_access(x, record);
    access.actions = (x->request_flags & (KHO_FRAME_COPY | KHO_FRAME_ATTESTED)) != 0 ? ACTION(COPY)
                     : record_is_tombstone(record) ? ACTION(DELETE)
                                                   : ACTION(PUT);
    access.outcomes = status == 0 ? BIT(AUDIT_OK) : outcomes_of_failure(status);
    access.version = record->version;
    access.group = status == 0 ? group_tag(x, record->collection, record->key, record->key_len) : 0;
    x->responses->w->checked.audit_refusals += status == KHO_EAUDIT;
    if (access.outcomes != 0)
        report(x, index, &access);
}

/* Returns the size of the vouchers that begin a write. */
static size_t vouchers_len(const struct exchange *x)
{
    struct vouchers vouchers;
    const int len = (x->request_flags & KHO_FRAME_VOUCHED) != 0
                        ? vouchers_decode(x->request, (uint32_t)x->request_len, &vouchers)
                        : 0;
    return len >= 0 ? (size_t)len : x->request_len;
}

static void writes_report(const struct exchange *x)
{
    size_t at = vouchers_len(x);
    for (uint32_t i = 0; i < x->request_count; i++) {
        struct record r;
        at += (x->request_flags & KHO_FRAME_COPY) != 0 ? WIRE_PURGE_GENERATION : 0;
        if ((x->request_flags & KHO_FRAME_ATTESTED) != 0 && at + 4 <= x->request_len)
            at += 4 + (size_t)kho_load32(x->request + at) * ATTESTATION_SIZE;
        if (at > x->request_len)
            return;
        uint32_t superseded =
            x->request_flags == 0 ? superseded_count(x->request + at, x->request_len - at) : 0;
        at += (size_t)superseded * SUPERSEDED_SIZE;
        if (record_decode_header(x->request + at, x->request_len - at, &r) < 0)
            return;
        at += record_size(&r);

        /* Each put that the record supersedes needs an audit entry too, with its own version. */
        x->responses->w->checked.superseded += superseded;
        for (struct record put = r; superseded > 0; superseded--) {
            put.version.counter = r.version.counter - superseded;
            write_report(x, &put, i++, NULL);
        }
        write_report(x, &r, i, NULL);
    }
}

/* Adds a key to the range `*run`, which is first reported if it is in another table. */
static void run_extend(const struct exchange *x, struct access *run, struct access key,
                       uint32_t actions)
{
    if (run->kind == AUDIT_RANGE && run->collection == key.collection &&
        run->partition == key.partition) {
        if (key_fingerprint_compare(key.first, run->first) < 0)
            run->first = key.first;
        if (key_fingerprint_compare(key.first, run->last) > 0)
            run->last = key.first;
        run->actions &= actions;
        return;
    }
    if (run->kind == AUDIT_RANGE)
        report(x, 0, run);
    *run = key;
    run->kind = AUDIT_RANGE;
    run->actions = actions;
    run->outcomes = BIT(AUDIT_OK);
}

static void listing_report(const struct exchange *x, struct access *run)
{
    bool changes = x->common.type == WIRE_CHANGES;
    struct wire_list_request request;
    wire_list_request_decode(x->request, &request);
    for (size_t at = changes ? WIRE_CHANGES_HEADER : WIRE_LIST_HEADER;
         at + WIRE_LIST_ENTRY <= x->response_len;) {
        struct wire_list_entry entry;
        wire_list_entry_decode(x->response + at, &entry);
        at += WIRE_LIST_ENTRY + (changes ? 0 : entry.record_len);
        struct access key =
            key_access(x, request.collection, entry.partition, (struct key_hash){0});
        key.first = key.last = entry.fingerprint;
        struct record header;
        bool header_only = !changes && request.brief &&
                           record_decode_header(x->response + at - entry.record_len,
                                                entry.record_len, &header) == (int)entry.record_len;
        bool value = entry.record_len > 0 && request.mode != KHO_LIST_GROUP && !header_only;
        bool has_key = request.mode != KHO_LIST_GROUP || entry.record_len > 0;
        if (has_key && entry.state != WIRE_UNKNOWN)
            run_extend(x, run, key,
                       changes ? ACTION(CHANGES)
                       : value ? ACTION(EXPORT)
                               : ACTION(EXPORT) | ACTION(LIST));
    }
}

static void streamed_report(const struct exchange *x, const struct record *record, uint32_t index,
                            void *run)
{
    (void)index;
    run_extend(x, run, record_access(x, record), ACTION(EXPORT));
}

static void erased_report(const struct exchange *x)
{
    for (size_t at = ERASURE_REQUEST_SIZE; at < x->request_len; at += ERASURE_KEY_SIZE) {
        struct erasure_key key = erasure_key_decode(x->request + at);
        uint32_t collection = key.copy != 0 ? key.copy : kho_load32(x->request + 4);
        struct access access = key_access(x, collection, key.partition, key.hash);
        int self = map_node_by_incarnation(x->map, &x->shard->node->incarnation);
        access.actions = ACTION(ERASE);
        access.outcomes = BIT(AUDIT_OK) | BIT(AUDIT_ABSENT);
        if (self >= 0 && key.partition % x->shard->node->shard_count == x->shard->number &&
            map_is_replica_in_any_placement(x->map, key.partition, x->map->width, (uint32_t)self))
            report(x, (uint32_t)((at - ERASURE_REQUEST_SIZE) / ERASURE_KEY_SIZE), &access);
    }
}

/* Reports one event for a request that only an admin may send, if some entry has taken effect. */
static void event_report(const struct exchange *x)
{
    struct access access = x->common;
    access.kind = AUDIT_EVENT;
    access.actions = ACTION(ADMIN);
    access.needs_purpose = false;
    for (size_t at = 0; at < x->response_len; at += WIRE_STATUS_RESPONSE)
        if (kho_load32(x->response + at) == 0) {
            report(x, 0, &access);
            return;
        }
}

static void exchange_report(const struct exchange *x)
{
    struct access run = {0};
    switch (x->common.type) {
    case WIRE_PROBE:
    case WIRE_PREPARE:
        probes_report(x);
        break;
    case WIRE_READ:
        reads_report(x);
        break;
    case WIRE_WRITE:
    case WIRE_WRITE_LARGE:
        writes_report(x);
        break;
    case WIRE_WRITE_BLOCKS:
        blocks_visit(x, x->request + vouchers_len(x), x->request_len - vouchers_len(x),
                     write_report, NULL);
        break;
    case WIRE_LIST:
    case WIRE_CHANGES:
        listing_report(x, &run);
        break;
    case WIRE_STREAM:
        blocks_visit(x, x->response + WIRE_STREAM_HEADER, x->response_len - WIRE_STREAM_HEADER,
                     streamed_report, &run);
        break;
    case WIRE_ERASE:
        erased_report(x);
        break;
    default:
        event_report(x);
    }
    if (run.kind == AUDIT_RANGE)
        report(x, 0, &run);
}

/* --- Frames ----------------------------------------------------------------------------------- */

static bool type_matters(uint8_t type)
{
    static const uint32_t types = BIT(WIRE_PROBE) | BIT(WIRE_PREPARE) | BIT(WIRE_READ) |
                                  BIT(WIRE_WRITE) | BIT(WIRE_WRITE_LARGE) | BIT(WIRE_WRITE_BLOCKS) |
                                  BIT(WIRE_LIST) | BIT(WIRE_CHANGES) | BIT(WIRE_STREAM) |
                                  BIT(WIRE_ERASE) | BIT(WIRE_MARKER_CLEAR) | BIT(WIRE_DISCARD) |
                                  BIT(WIRE_PURGE);
    return type < WIRE_TYPE_END && (types & BIT(type)) != 0;
}

static void stream_begin_frame(struct stream *s)
{
    s->length = kho_load32(s->header);
    if (s->length < KHO_FRAME_HEADER || s->length > KHO_FRAME_MAX) {
        s->skip = SIZE_MAX; /* the node closes the connection */
    } else if (!type_matters(s->header[4])) {
        s->skip = s->length - KHO_FRAME_HEADER;
        s->have = 0;
    } else {
        s->frame = malloc(s->length);
        KHO_ASSERT(s->frame != NULL);
        memcpy(s->frame, s->header, KHO_FRAME_HEADER);
    }
}

/* Consumes bytes until a frame is complete, and returns it for the caller to free. Returns NULL if
 * the bytes end first. */
static uint8_t *stream_next(struct stream *s, const uint8_t **bytes, size_t *len)
{
    while (*len > 0) {
        size_t wanted =
            s->skip > 0 ? s->skip : (s->frame != NULL ? s->length : KHO_FRAME_HEADER) - s->have;
        size_t part = kho_min(wanted, *len);
        *bytes += part;
        *len -= part;
        if (s->skip > 0) {
            s->skip -= part;
            continue;
        }
        memcpy((s->frame != NULL ? s->frame : s->header) + s->have, *bytes - part, part);
        s->have += part;
        if (s->frame == NULL && s->have == KHO_FRAME_HEADER)
            stream_begin_frame(s);
        if (s->frame != NULL && s->have == s->length) {
            uint8_t *frame = s->frame;
            s->frame = NULL;
            s->have = 0;
            return frame;
        }
    }
    return NULL;
}

/* A node serves a request only under the map that the request names (R5). */
static void response_examine(struct responses *responses, const struct node_shard *shard,
                             const struct connection *c, const struct open_request *request,
                             const uint8_t *frame)
{
    struct workload *w = responses->w;
    uint64_t map_hash = kho_load64(request->frame + 32);
    const struct map *map = shard_map(shard->shard);
    if (map == NULL || map->hash != map_hash)
        map = access_map_find(w, map_hash);
    if (map == NULL || map->security.level == KHO_SECURITY_OFF)
        return;
    bool steady = request->clock_changes == shard->node->clock_changes &&
                  request->skew_ms == shard->node->skew_ms;
    bool same_second = steady && request->wall_ms / 1000 == node_now(shard->node).wall_ms / 1000;
    uint32_t label_count = kho_load16(request->frame + 60);
    uint32_t body_end =
        kho_load32(request->frame) - 8 * label_count - kho_load16(request->frame + 62);
    const struct exchange x = {
        .responses = responses,
        .shard = shard,
        .map = map,
        .grant_may_have_ended = !same_second || map != shard_map(shard->shard),
        .common = {.client = c->client_id,
                   .type = frame[4],
                   .needs_purpose = c->client.role == KHO_ROLE_SERVICE && c->client.purpose_id != 0,
                   .request_ns = request->received_ns,
                   .response_ns = w->sim->now_ns,
                   .request_ms = steady ? request->wall_ms : 0,
                   .response_ms = steady ? node_now(shard->node).wall_ms : UINT64_MAX},
        .request = request->frame + KHO_FRAME_HEADER,
        .request_len = body_end - KHO_FRAME_HEADER,
        .labels = request->frame + body_end,
        .label_count = label_count,
        .request_flags = request->frame[5],
        .request_count = kho_load16(request->frame + 6),
        .response = frame + KHO_FRAME_HEADER,
        .response_len = kho_load32(frame) - KHO_FRAME_HEADER,
        .response_flags = frame[5],
        .response_count = kho_load16(frame + 6)};
    exchange_report(&x);
}

static void request_remove(struct open_request **link)
{
    struct open_request *request = *link;
    *link = request->next;
    free(request->frame);
    free(request);
}

static void connection_destroy(struct connection *c)
{
    if (c == NULL)
        return;
    while (c->requests != NULL)
        request_remove(&c->requests);
    free(c->in.frame);
    free(c->out.frame);
    free(c);
}

void responses_accepted(struct responses *responses, const struct node_shard *shard, int32_t conn,
                        const struct principal *peer, const struct wire_hello_client *hello)
{
    struct connection **slot = &responses->connections[shard->node->index][conn];
    connection_destroy(*slot);
    struct connection *c = *slot = calloc(1, sizeof *c);
    KHO_ASSERT(c != NULL);
    c->out.skip = KHO_HELLO_NODE_SIZE;
    c->client.purpose_id = hello->purpose;
    if (peer != NULL) {
        c->client.role = peer->role;
        memcpy(c->client.name, peer->name, sizeof c->client.name);
        memcpy(c->client.fingerprint, peer->fingerprint, sizeof c->client.fingerprint);
    }
    c->client_id = responses_client_id(&c->client);
}

void responses_received(struct responses *responses, const struct node_shard *shard, int32_t conn,
                        const uint8_t *bytes, size_t len)
{
    const struct sim *sim = responses->w->sim;
    struct connection *c = responses->connections[shard->node->index][conn];
    for (uint8_t *frame; (frame = stream_next(&c->in, &bytes, &len)) != NULL;) {
        struct open_request *request = malloc(sizeof *request);
        KHO_ASSERT(request != NULL);
        *request = (struct open_request){.next = c->requests,
                                         .frame = frame,
                                         .received_ns = sim->now_ns,
                                         .wall_ms = node_now(shard->node).wall_ms,
                                         .clock_changes = shard->node->clock_changes,
                                         .skew_ms = shard->node->skew_ms};
        c->requests = request;
    }
}

void responses_sent(struct responses *responses, const struct node_shard *shard, int32_t conn,
                    const uint8_t *bytes, size_t len)
{
    struct connection *c = responses->connections[shard->node->index][conn];
    for (uint8_t *frame; (frame = stream_next(&c->out, &bytes, &len)) != NULL; free(frame)) {
        struct open_request **link = &c->requests;
        int32_t status = (int32_t)kho_load32(frame + 56);
        while (*link != NULL && memcmp((*link)->frame + 16, frame + 16, 8) != 0)
            link = &(*link)->next;
        if (*link == NULL) {
            if (status == 0)
                sim_fail(responses->w->sim, "%s.%u sends a response of type %u without a request",
                         shard->node->name, shard->number, frame[4]);
            continue;
        }
        responses->w->checked.audit_refusals += status == KHO_EAUDIT;
        if (status == 0)
            response_examine(responses, shard, c, *link, frame);
        if ((frame[5] & KHO_FRAME_MORE) == 0)
            request_remove(link);
    }
}

struct responses *responses_create(struct workload *w, access_callback callback)
{
    struct responses *responses = calloc(1, sizeof *responses);
    KHO_ASSERT(responses != NULL);
    responses->w = w;
    responses->callback = callback;
    return responses;
}

void responses_destroy(struct responses *responses)
{
    for (uint32_t n = 0; n < VNET_NODES_MAX; n++)
        for (uint32_t conn = 0; conn < VNET_CONNS_MAX; conn++)
            connection_destroy(responses->connections[n][conn]);
    free(responses);
}
