/* exchange.c: the hostile client's connections, and one request with its response.
 *
 * While it waits, it looks at the shard's map and clock after every event. It thus knows what the
 * shard may have allowed, without trusting the response. A connection on which a response is late
 * is closed, so every byte that arrives belongs to a known request. */
#include <internal/proto/key_range.h>

#include "tests/sim/workload/actions/grants.h"
#include "tests/sim/workload/hostile/hostile_internal.h"

enum { DATA_FRAME_BYTES = 128 << 10 };
static const uint64_t WAIT_NS = 250 * SIM_MS;

/* One wait for a response. */
struct watch {
    struct hostile *h;
    struct node_shard *shard;
    struct link *link;
    struct access_rights *rights;
    uint64_t until_ns;
    uint64_t map_hash, time_s; /* at the last look */
};

static const struct map *held_map(const struct node_shard *shard)
{
    return shard->shard != NULL ? shard_map(shard->shard) : NULL;
}

const struct map *exchange_map_of(struct hostile *h, const struct node_shard *shard)
{
    return access_map_keep(h->w, held_map(shard));
}

static void watch_look(struct watch *watch)
{
    const struct map *map = held_map(watch->shard);
    const struct identity *identity = &watch->link->identity;
    uint64_t hash = map != NULL ? map->hash : 0,
             time_s = node_now(watch->shard->node).wall_ms / 1000;
    if (watch->shard->shard == NULL || (hash == watch->map_hash && time_s == watch->time_s))
        return;
    watch->map_hash = hash;
    watch->time_s = time_s;
    access_rights_add(watch->rights, map, identity->principal, identity->purpose, time_s);
}

static void wake_up(void *owner, uint64_t arg)
{
    (void)owner;
    (void)arg;
}

static void watch_begin(struct watch *watch)
{
    struct sim *sim = watch->h->w->sim;
    watch->until_ns = sim->now_ns + WAIT_NS;
    sim_at(sim, watch->until_ns, wake_up, NULL, 0);
    watch_look(watch);
}

/* Waits until `len` bytes have arrived, and returns them. Returns NULL if they do not come. */
static const uint8_t *watch_wait(struct watch *watch, size_t len)
{
    struct sim *sim = watch->h->w->sim;
    for (;;) {
        const uint8_t *bytes;
        bool closed;
        if (vnet_raw_received(watch->link->conn, &bytes, &closed) >= len)
            return bytes;
        if (closed || sim->now_ns >= watch->until_ns || !sim_step(sim))
            return NULL;
        watch_look(watch);
    }
}

/* Drops bytes that have arrived. They pass through here exactly once. */
static void link_consume(struct hostile *h, struct link *link, size_t len)
{
    const uint8_t *bytes;
    bool closed;
    (void)vnet_raw_received(link->conn, &bytes, &closed);
    secrets_search(h, bytes, len);
    h->bytes_left -= kho_min(h->bytes_left, len);
    vnet_raw_consume(link->conn, len);
}

void link_close(struct hostile *h, struct link *link)
{
    const uint8_t *bytes;
    bool closed;
    if (link->conn == NULL)
        return;
    size_t len = vnet_raw_received(link->conn, &bytes, &closed);
    if (len > 0)
        link_consume(h, link, len);
    vnet_raw_close(h->w->cluster->net, link->conn);
    link->conn = NULL;
}

static bool link_is_open(const struct link *link)
{
    const uint8_t *bytes;
    bool closed = true;
    if (link->conn != NULL)
        (void)vnet_raw_received(link->conn, &bytes, &closed);
    return !closed;
}

static bool link_open(struct hostile *h, struct node_shard *shard, struct link *link)
{
    struct vnet *net = h->w->cluster->net;
    struct access_rights rights = {0};
    struct watch watch = {.h = h, .shard = shard, .link = link, .rights = &rights};
    struct identity own = {&grants_spy(h->w, false)->self,
                           hostile_one_in(h, 2) ? SPY_PURPOSE : NULL};
    link_close(h, link);
    *link = (struct link){vnet_raw_connect(net, shard->node->index),
                          link == &h->disguised ? h->disguise : own};
    if (link->conn == NULL)
        return false;
    const char *purpose = link->identity.purpose != NULL ? link->identity.purpose : "";
    struct wire_hello_client hello = {WIRE_HELLO_CLIENT_OWN, .shard = shard->number,
                                      .flags = hostile_one_in(h, 2) ? KHO_CLIENT_ADMIN : 0,
                                      .purpose = purpose_id(purpose, strlen(purpose))};
    uint8_t bytes[KHO_HELLO_CLIENT_SIZE];
    wire_hello_client_encode(&hello, bytes);
    vnet_raw_set_peer(link->conn, link->identity.principal);
    vnet_raw_send(net, link->conn, bytes, sizeof bytes);
    watch_begin(&watch);
    struct wire_hello_node answer;
    const uint8_t *received = watch_wait(&watch, KHO_HELLO_NODE_SIZE);
    if (received == NULL || wire_hello_node_decode(received, &answer) != 0 || answer.status != 0) {
        h->w->checked.peers_refused += received != NULL && !rights.connect;
        link_close(h, link);
        return false;
    }
    if (!rights.connect)
        sim_fail(h->w->sim, "%s admits a client of role %s that it must refuse", shard->node->name,
                 kho_role_name(link->identity.principal->role));
    link_consume(h, link, KHO_HELLO_NODE_SIZE);
    return true;
}

static void frame_send(struct hostile *h, struct link *link, struct wire_header header,
                       const uint8_t *body, size_t len)
{
    header.length = (uint32_t)(KHO_FRAME_HEADER + len);
    uint8_t *frame = malloc(header.length);
    KHO_ASSERT(frame != NULL && header.length <= KHO_FRAME_MAX);
    if (len > 0)
        memcpy(frame + KHO_FRAME_HEADER, body, len);
    wire_frame_seal(frame, &header, false);
    vnet_raw_send(h->w->cluster->net, link->conn, frame, header.length);
    h->bytes_left -= kho_min(h->bytes_left, len);
    free(frame);
}

static void frames_send(struct hostile *h, struct link *link, const struct hostile_request *request,
                        const struct map *map)
{
    struct wire_header header = {.type = request->type,
                                 .flags = request->flags,
                                 .count = request->count,
                                 .request = ++h->requests,
                                 .epoch = map != NULL ? map->epoch : 0,
                                 .map_hash = map != NULL ? map->hash : 0,
                                 .cluster = h->w->cluster->id};
    h->w->checked.attacks++;
    frame_send(h, link, header, request->body, request->len);
    for (size_t at = 0; at < request->value_len; at += DATA_FRAME_BYTES) {
        size_t len = (size_t)kho_min(request->value_len - at, DATA_FRAME_BYTES);
        header.type = WIRE_DATA;
        header.count = 0;
        header.flags = at + len < request->value_len ? KHO_FRAME_MORE : 0;
        frame_send(h, link, header, request->value + at, len);
    }
}

static void response_add(struct hostile *h, struct response *response,
                         const struct wire_header *header, const uint8_t *body)
{
    size_t len = header->length - KHO_FRAME_HEADER;
    size_t skip = header->type == WIRE_LIST      ? WIRE_LIST_HEADER
                  : header->type == WIRE_CHANGES ? WIRE_CHANGES_HEADER
                  : header->type == WIRE_STREAM  ? WIRE_STREAM_HEADER
                                                 : 0;
    response->status = header->status;
    response->complete = (header->flags & KHO_FRAME_MORE) == 0;
    if (header->status != 0 || len <= skip)
        return;
    if (response->len + len > h->entries_capacity) {
        h->entries_capacity = 2 * (response->len + len);
        h->entries = realloc(h->entries, h->entries_capacity);
        KHO_ASSERT(h->entries != NULL);
    }
    memcpy(h->entries + response->len, body + skip, len - skip);
    response->entries = h->entries;
    response->len += len - skip;
}

static void response_receive(struct watch *watch, struct response *response)
{
    struct hostile *h = watch->h;
    while (!response->complete) {
        struct wire_header header;
        const uint8_t *frame = watch_wait(watch, KHO_FRAME_HEADER);
        int length = frame != NULL ? wire_frame_length(frame, KHO_FRAME_HEADER) : 0;
        if (length > 0)
            frame = watch_wait(watch, (size_t)length);
        if (frame == NULL)
            return;
        if (length <= 0 || wire_frame_decode(frame, &header) != 0) {
            sim_fail(h->w->sim, "%s sends an invalid frame", watch->shard->node->name);
            return;
        }
        if (header.request == h->requests)
            response_add(h, response, &header, frame + KHO_FRAME_HEADER);
        if (!watch->rights->connect)
            sim_fail(h->w->sim, "%s responds to a certificate that is revoked or has expired",
                     watch->shard->node->name);
        link_consume(h, watch->link, (size_t)length);
    }
}

/* Fails the run unless a listing of a group has only that group's keys, without values or hashes.
 */
static void group_check(struct hostile *h, const struct hostile_request *request,
                        const struct response *response)
{
    struct key_range range;
    size_t name_at = WIRE_LIST_REQUEST;
    if (key_range_decode(request->body, request->body + name_at, request->len - name_at, &range))
        name_at += key_range_size(&range);

    struct wire_list_entry entry;
    for (size_t at = 0; at < response->len; at += WIRE_LIST_ENTRY + entry.record_len) {
        struct record r = {0};
        wire_list_entry_decode(response->entries + at, &entry);
        if (entry.record_len == 0)
            continue;
        int len =
            record_decode_header(response->entries + at + WIRE_LIST_ENTRY, entry.record_len, &r);
        if (len != (int)entry.record_len || !kho_id_is_zero(&r.hash) ||
            !kho_bytes_equal(r.key, key_placement_len(CLUSTER_SEPARATOR, r.key, r.key_len),
                             request->body + name_at, request->len - name_at)) {
            sim_fail(h->w->sim, "the listing of a group has more than the keys of that group");
            return;
        }
        exchange_require(h, response,
                         (struct access_need){r.collection, KHO_RIGHT_GROUP | KHO_RIGHT_LIST},
                         "lists a group");
    }
}

bool exchange(struct hostile *h, struct node_shard *shard, const struct hostile_request *request,
              struct response *ret)
{
    struct link *link = &h->links[shard->node->index][shard->number];
    struct watch watch = {.h = h, .shard = shard, .rights = &ret->rights};
    *ret = (struct response){0};
    if (h->disguise.principal != NULL) {
        link = &h->disguised;
        link_close(h, link);
    }
    if (h->w->sim->failed || !node_serving(shard->node) ||
        (!link_is_open(link) && !link_open(h, shard, link)))
        return false;
    watch.link = link;
    ret->map = exchange_map_of(h, shard);
    frames_send(h, link, request, ret->map);
    watch_begin(&watch);
    response_receive(&watch, ret);
    sim_trace(h->w->sim, "hostile: type %u flags %u to %s.%u as %s: %s, status %d, %zu bytes",
              request->type, request->flags, shard->node->name, shard->number,
              kho_role_name(link->identity.principal->role),
              ret->complete ? "answered" : "no answer", ret->status, ret->len);
    if (request->type == WIRE_LIST && request->len >= WIRE_LIST_REQUEST &&
        request->body[13] == KHO_LIST_GROUP)
        group_check(h, request, ret);
    else
        secrets_check_records(h, request->type, (request->flags & KHO_FRAME_ATTESTED) != 0, ret);
    if (!ret->complete)
        link_close(h, link);
    return ret->complete && ret->status == 0;
}

void exchange_require(struct hostile *h, const struct response *response, struct access_need need,
                      const char *what)
{
    if (!access_rights_cover(&response->rights, need))
        sim_fail(h->w->sim,
                 "a node %s for the hostile client, which has no right to that (collection %d)",
                 what, (int)need.collection);
}
