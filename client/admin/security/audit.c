/* audit.c: implements CLIENT_AUDIT, which fetches blocks of one shard's audit log.
 *
 * The call finds the node by its incarnation, so that an acknowledgement never reaches another data
 * directory. It sends AUDIT, and joins the frames of the response.
 *
 * The call starts again after a new map, and while the shard is busy or behind. If the shard is
 * ahead, the call waits a limited time for the other nodes to get its map (epoch.h). It checks only
 * that the response consists of whole blocks and has a bounded size. */
#include "client/admin/security/audit.h"

#include "client/lib/control/admin_call.h"
#include "client/lib/rpc/epoch.h"

#include <internal/base/quantities.h>
#include <internal/proto/audit.h>

#define AUDIT_PAUSE_NS     (20 * MS_NS)
#define AUDIT_AHEAD_NS     (2000 * MS_NS)
#define AUDIT_RESPONSE_MAX (8u << 20)

struct audit_call {
    struct admin_call base;
    struct kho_audit_request query;
    struct request request;
    uint8_t body[WIRE_AUDIT_REQUEST];
    struct kho_audit_result result;
    bool responded;          /* a frame has arrived */
    uint64_t ahead_until_ns; /* the end of the wait for a shard that is ahead; 0 before it starts */
    uint8_t *blocks;
    size_t capacity;
};

static struct audit_call *audit_call_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct audit_call, base);
}

static int blocks_append(struct client *client, struct audit_call *call, const uint8_t *blocks,
                         size_t len)
{
    size_t total = call->result.len + len;
    if (total > AUDIT_RESPONSE_MAX)
        return KHO_EMALFORMED;
    if (total > call->capacity) {
        size_t capacity = kho_min(kho_max(total, 4 * call->capacity), AUDIT_RESPONSE_MAX);
        uint8_t *grown = client_grow(client, call->blocks, call->result.len, capacity);
        if (grown == NULL)
            return -ENOMEM;
        call->blocks = grown;
        call->capacity = capacity;
    }
    if (len > 0)
        memcpy(call->blocks + call->result.len, blocks, len);
    call->result.len = total;
    return 0;
}

/* Checks that a frame consists of exactly `count` whole blocks, and appends them to the result.
 * Returns 0 or an error. */
static int frame_add(struct client *client, struct audit_call *call, uint32_t count,
                     const uint8_t *body, size_t len)
{
    size_t at = WIRE_AUDIT_HEADER;

    if (len < at)
        return KHO_EMALFORMED;

    for (uint32_t i = 0; i < count; i++) {
        struct audit_header header;
        if (audit_header_decode(body + at, len - at, &header) != 0)
            return KHO_EMALFORMED;
        at += header.length;
    }
    if (at != len)
        return KHO_EMALFORMED;

    /* The frame begins with the sequence numbers of the shard's oldest block and of its next
     * one. */
    call->responded = true;
    call->result.oldest = kho_load64(body);
    call->result.next = kho_load64(body + 8);
    call->result.count += count;
    return blocks_append(client, call, body + WIRE_AUDIT_HEADER, len - WIRE_AUDIT_HEADER);
}

static void audit_frame(struct client *client, struct request *request,
                        const struct wire_header *header, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    struct audit_call *call = request->owner;
    int status = frame_add(client, call, header->count, body, len);
    if (status != 0)
        admin_call_end(client, &call->base, status, now);
}

static int session_find(struct client *client, const struct kho_audit_request *query,
                        struct kho_now now, struct session **ret_session)
{
    struct kho_id incarnation;
    memcpy(incarnation.bytes, query->incarnation, sizeof incarnation.bytes);
    int node = map_node_by_incarnation(&client->map, &incarnation);
    if (node < 0)
        return KHO_EINCARNATION;
    if (query->shard >= client->endpoints[node]->shards)
        return KHO_ESHARD;
    *ret_session = routing_session(client, (uint32_t)node, query->shard, now);
    return *ret_session != NULL ? 0 : -ENOMEM;
}

/* Returns true if the shard has a newer map, which may still be on its way to the other nodes. */
static bool audit_waits_for_map(struct client *client, struct audit_call *call, struct kho_now now)
{
    struct session *session;
    if (session_find(client, &call->query, now, &session) != 0 || !epoch_ahead(client, session))
        return false;
    if (call->ahead_until_ns == 0)
        call->ahead_until_ns = now.mono_ns + AUDIT_AHEAD_NS;
    return now.mono_ns < call->ahead_until_ns;
}

static void audit_ended(struct client *client, struct request *request, int status,
                        struct kho_now now)
{
    struct audit_call *call = request->owner;
    call->base.deadline_status = status == KHO_EBEHIND ? status : 0;
    if (status == KHO_EEPOCHOLD || status == KHO_EBEHIND || status == KHO_EBUSY ||
        (status == KHO_EUNAVAILABLE && audit_waits_for_map(client, call, now)))
        admin_call_retry(client, &call->base, now.mono_ns + AUDIT_PAUSE_NS);
    else
        admin_call_end(client, &call->base,
                       status == 0 && !call->responded ? KHO_EMALFORMED : status, now);
}

static void audit_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct audit_call *call = audit_call_of(base);
    struct session *session;
    int status = session_find(client, &call->query, now, &session);
    if (status != 0) {
        admin_call_end(client, &call->base, status, now);
        return;
    }

    /* A retry discards the frames of the previous attempt. */
    call->result = (struct kho_audit_result){0};
    call->responded = false;
    call->request = (struct request){.type = WIRE_AUDIT,
                                     .count = 1,
                                     .body = call->body,
                                     .body_len = WIRE_AUDIT_REQUEST,
                                     .deadline_ns = call->base.call.deadline_ns,
                                     .frame = audit_frame,
                                     .end = audit_ended,
                                     .owner = call};
    request_send_on(client, &call->request, session, now);
}

static void audit_stop(struct client *client, struct admin_call *base)
{
    request_drop(client, &audit_call_of(base)->request);
}

static void audit_finish(struct client *client, struct admin_call *base, int status,
                         struct kho_now now)
{
    struct audit_call *call = audit_call_of(base);
    (void)client, (void)now;
    call->result.blocks = call->blocks;
    base->call.done.audit = status == 0 ? call->result : (struct kho_audit_result){0};
}

static void audit_free_result(struct client *client, struct admin_call *base)
{
    client_release(client, audit_call_of(base)->blocks);
}

static const struct admin_kind audit_call_kind = {
    .start = audit_start,
    .stop = audit_stop,
    .finish = audit_finish,
    /* An auditor must reach the nodes that serve, even if a few others hold a newer map. */
    .accepts_older_map = true,
    .free_result = audit_free_result,
};

int client_audit(struct client *client, const struct kho_audit_request *request,
                 uint32_t deadline_ms, void *context, struct kho_now now, kho_call_id *ret_call)
{
    struct audit_call *call = client_allocate_zeroed(client, sizeof *call);
    if (call == NULL)
        return -ENOMEM;
    call->query = *request;
    kho_store64(call->body, request->first);
    kho_store64(call->body + 8, request->acknowledged);
    return admin_call_submit(client, &call->base, &audit_call_kind, CLIENT_AUDIT, deadline_ms,
                             context, now, ret_call);
}
