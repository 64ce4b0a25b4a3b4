/* request.c: owns a session's table of requests in flight, and updates the session from each
 * response.
 *
 * request_send() queues a request, and send.c assigns it an in-flight entry and sends it.
 * request_on_response() finds the entry by the id in the response, passes on each frame, and ends
 * the request after the last one. An id is serial * SESSION_INFLIGHT_MAX + the index of the entry.
 *
 * An unsolicited response, or one with a wrong hash, breaks the session. A dropped request keeps
 * its entry until the response arrives, so that ids are never confused. */
#include "client/lib/rpc/request.h"

#include "client/lib/rpc/cause.h"
#include "client/lib/rpc/epoch.h"

#define REQUEST_SLACK_MAX_NS (30000 * CLIENT_MS_NS)

static void request_finish(struct client *client, struct request *request, int status,
                           struct kho_now now)
{
    request->session = NULL;
    request->sent = false;
    request->end(client, request, status, now);
}

void request_send_on(struct client *client, struct request *request, struct session *session,
                     struct kho_now now)
{
    (void)client;
    (void)now;
    KHO_ASSERT(request->session == NULL && request->end != NULL);
    KHO_ASSERT(request->body_len + label_size(request->label) <= KHO_FRAME_MAX - KHO_FRAME_HEADER);
    request->session = session;
    request->sent = false;
    /* These read-only requests ask for a node's state. If an old connection turns out to be broken,
     * they are sent once more on a new one, so that a healthy node is not reported as down. */
    request->may_resend = request->type == WIRE_STATUS || request->type == WIRE_DIGEST ||
                          request->type == WIRE_DAMAGE_MARKERS ||
                          (request->type == WIRE_MAP && !session->endpoint->seed);
    session->pending_deadline_ns = kho_min(session->pending_deadline_ns, request->deadline_ns);
    queue_push(request->type == WIRE_WRITE_LARGE ? &session->large_writes : &session->pending,
               &request->link);
}

void request_ignore_end(struct client *client, struct request *request, int status,
                        struct kho_now now)
{
    (void)client, (void)request, (void)status, (void)now;
}

void request_drop(struct client *client, struct request *request)
{
    (void)client;
    struct session *session = request->session;
    if (session == NULL)
        return;
    if (request->sent)
        session->inflights[request->inflight_index].request = NULL;
    else
        queue_remove(&request->link);
    request->session = NULL;
    request->sent = false;
}

/* --- In-flight entries ------------------------------------------------------------------------ */

struct inflight *request_inflight_assign(struct session *session, struct request *request,
                                         uint32_t bytes, bool is_key_op_frame, struct kho_now now)
{
    if (session->inflight_count == SESSION_INFLIGHT_MAX)
        return NULL;
    uint32_t at = 0;
    while (session->inflights[at].used)
        at++;
    if (session->inflight_count == 0) {
        session->waiting_since_ns = now.mono_ns;
        session->first_send_serial = session->send_serial + 1;
    }
    session->inflight_count++;
    session->key_op_frame_count += is_key_op_frame;
    session->inflight_bytes += bytes;
    session->inflights[at] = (struct inflight){
        .request = request,
        .id = ++session->request_serial * SESSION_INFLIGHT_MAX + at,
        .sent_ns = now.mono_ns,
        .bytes = bytes,
        .type = request->type,
        .used = true,
        .is_key_op_frame = is_key_op_frame,
    };
    request->inflight_index = at;
    request->sent = true;
    request->session = session;
    return &session->inflights[at];
}

static void request_inflight_free(struct session *session, struct inflight *inflight)
{
    KHO_ASSERT(inflight->used && session->inflight_count > 0);
    /* If the node responds before the last DATA frame of a large write was sent, it has refused the
     * value, so stop sending the rest. */
    if (session->streaming && &session->inflights[session->stream_inflight] == inflight)
        session->streaming = false;
    KHO_ASSERT(session->inflight_bytes >= inflight->bytes);
    session->inflight_count--;
    session->key_op_frame_count -= inflight->is_key_op_frame;
    session->inflight_bytes -= inflight->bytes;
    *inflight = (struct inflight){0};
}

void request_end_sent(struct client *client, struct session *session, int status,
                      struct kho_now now)
{
    for (uint32_t i = 0; i < SESSION_INFLIGHT_MAX; i++) {
        if (!session->inflights[i].used)
            continue;
        struct request *request = session->inflights[i].request;
        bool key_ops =
            session->inflights[i].is_key_op_frame || session->inflights[i].type == WIRE_WRITE_LARGE;
        request_inflight_free(session, &session->inflights[i]);
        if (request == NULL)
            continue;
        /* A node that closes a connection because of its connection limit (an eviction) has
         * executed none of the unanswered requests, so they can be sent again. */
        bool evicted = session->error == KHO_ECONNLIMIT && !key_ops;
        /* Resend after a network error (an errno value, which has no kho name). Also resend after a
         * certificate error, because the certificate may have been replaced by now. */
        bool stale = request->may_resend &&
                     (kho_error_name(session->error) == NULL || cause_is_refusal(session->error));
        if (session->endpoint != NULL && (evicted || stale)) {
            request->sent = request->may_resend = false;
            queue_push(&session->pending, &request->link);
        } else {
            request_finish(client, request, status, now);
        }
    }
}

/* Returns true if nodes serve this request in any epoch, so that it survives a map change. */
static bool request_epoch_exempt(const struct request *request)
{
    return request->type == WIRE_MAP || request->type == WIRE_MAP_PUSH ||
           request->type == WIRE_STATUS;
}

/* Ends all requests that are in the list now. Requests that the callbacks add stay in it. */
static void request_end_all(struct client *client, struct queue *list, int status,
                            struct kho_now now)
{
    struct queue ended, *link;
    queue_init(&ended);
    queue_append_all(&ended, list);
    while ((link = queue_pop(&ended)) != NULL)
        request_finish(client, KHO_CONTAINER_OF(link, struct request, link), status, now);
}

/* Ends the requests that wait to be sent. Large puts keep waiting for the node, as small ones do,
 * unless the session is being closed permanently. */
void request_end_pending(struct client *client, struct session *session, int status,
                         struct kho_now now)
{
    request_end_all(client, &session->pending, status, now);
    if (session->endpoint == NULL) {
        request_end_all(client, &session->large_writes, status, now);
        return;
    }
    struct queue unprocessed, *link;
    queue_init(&unprocessed);
    queue_append_all(&unprocessed, &session->large_writes);
    while ((link = queue_pop(&unprocessed)) != NULL) {
        struct request *request = KHO_CONTAINER_OF(link, struct request, link);
        if (request->carries_key_ops)
            queue_push(&session->large_writes, link);
        else
            request_finish(client, request, status, now);
    }
}

void request_epoch_changed(struct client *client, struct session *session, struct kho_now now)
{
    struct queue old, *link;
    queue_init(&old);
    QUEUE_FOREACH_SAFE (at, &session->pending) {
        if (request_epoch_exempt(KHO_CONTAINER_OF(at, struct request, link)))
            continue;
        queue_remove(at);
        queue_push(&old, at);
    }
    queue_append_all(&old, &session->large_writes);
    for (uint32_t i = 0; i < SESSION_INFLIGHT_MAX; i++) {
        struct request *request = session->inflights[i].request;
        if (request == NULL || request_epoch_exempt(request))
            continue;
        session->inflights[i].request = NULL;
        queue_push(&old, &request->link);
        request->sent = false;
    }
    session->hello_behind = false;
    session->epoch_refused_since_ns = 0;
    session->paused_until_ns = 0;
    session->unavailable = session->unavailable && session_unavailable(client, session, now);
    while ((link = queue_pop(&old)) != NULL)
        request_finish(client, KHO_CONTAINER_OF(link, struct request, link), KHO_EEPOCHOLD, now);
}

/* Returns true if the request has expired. Also lowers *earliest to the request's expiry time. */
static bool request_expired(const struct client *client, const struct request *request,
                            uint64_t slack_ns, struct kho_now now, uint64_t *earliest)
{
    bool extended =
        request->stall_ns != 0 && !request->strict && request->deadline_ns != CLIENT_NEVER;
    uint64_t at =
        bulk_request_deadline(&client->bulk, request->deadline_ns + (extended ? slack_ns : 0));
    *earliest = kho_min(*earliest, at);
    return now.mono_ns >= at;
}

/* Detaches and returns a request whose deadline has passed. If there is none, it returns NULL, and
 * *ret_earliest is the earliest deadline. */
static struct request *request_next_expired(const struct client *client, struct session *session,
                                            struct kho_now now, uint64_t *ret_earliest)
{
    struct queue *lists[2] = {&session->pending, &session->large_writes};
    uint64_t longest_ns = latency_window_percentile(&session->response_times, 100, now.mono_ns);
    uint64_t slack_ns = kho_min(2 * longest_ns, REQUEST_SLACK_MAX_NS);
    *ret_earliest = CLIENT_NEVER;
    for (int i = 0; i < 2; i++) {
        QUEUE_FOREACH (link, lists[i]) {
            struct request *request = KHO_CONTAINER_OF(link, struct request, link);
            if (request_expired(client, request, slack_ns, now, ret_earliest)) {
                queue_remove(link);
                return request;
            }
        }
    }
    for (uint32_t i = 0; i < SESSION_INFLIGHT_MAX; i++) {
        struct request *request = session->inflights[i].request;
        if (request != NULL && request_expired(client, request, slack_ns, now, ret_earliest)) {
            session->inflights[i].request = NULL;
            return request;
        }
    }
    return NULL;
}

void request_expire(struct client *client, struct session *session, struct kho_now now)
{
    struct request *request;
    uint64_t earliest;
    int status = session_overloaded(session) ? session->error : KHO_EDEADLINE;
    while ((request = request_next_expired(client, session, now, &earliest)) != NULL)
        request_finish(client, request, status, now);
    session->pending_deadline_ns = earliest;
}

/* --- Responses -------------------------------------------------------------------------------- */

static struct inflight *request_inflight_find(struct session *session,
                                              const struct wire_header *header)
{
    struct inflight *inflight = &session->inflights[header->request % SESSION_INFLIGHT_MAX];
    if (!inflight->used || inflight->id != header->request)
        return NULL;
    bool data = header->type == WIRE_DATA && inflight->type == WIRE_READ;
    return header->type == inflight->type || data ? inflight : NULL;
}

/* Handles a refused request. Returns 0, or an error because of which the connection must close. */
static int request_refused(struct client *client, struct session *session,
                           const struct wire_header *header, const uint8_t *body,
                           struct kho_now now)
{
    switch (header->status) {
    case KHO_EEPOCHOLD: {
        /* A node that has a backlog of data to send omits the map from its refusal. */
        size_t len = header->length - KHO_FRAME_HEADER;
        int status = len > 0 ? epoch_on_map(client, session, body, len, now)
                             : epoch_on_node_ahead(client, session, now);
        if (status > 0)
            return 0;
        if (status < 0)
            session->error = status;
        bool ahead = epoch_ahead(client, session);
        if (ahead && session->epoch_refused_since_ns == 0)
            session->epoch_refused_since_ns = now.mono_ns;
        if (ahead && client->newer_map.bytes != NULL)
            session->paused_until_ns = now.mono_ns + SESSION_AHEAD_NS;
        else if (ahead || status < 0 || len == 0)
            session_pause_key_ops(session, now);
        return status;
    }
    case KHO_EBEHIND:
    case KHO_ENOMAP:
        if (session->epoch_refused_since_ns == 0)
            session->epoch_refused_since_ns = now.mono_ns;
        session_pause_key_ops(session, now);
        epoch_on_node_behind(client, now);
        return 0;
    case KHO_ESTOPPING:
    case KHO_EBUSY:
    case -ENOMEM:
        if (header->type != WIRE_STREAM) /* a refused stream must not delay puts and gets */
            session_pause_key_ops(session, now);
        return 0;
    case KHO_ECLUSTER:
    case KHO_EINCARNATION:
    case KHO_EMAP:
        return header->status;
    default:
        return 0;
    }
}

/* Returns true if a node of a secured cluster claims that our map is outdated, but has sent no
 * newer map. If the client believed that claim, one node could make a call restart forever. */
static bool request_refusal_unproven(const struct client *client, const struct request *request,
                                     const struct wire_header *header)
{
    if (client->map.security.level == KHO_SECURITY_OFF || request == NULL ||
        request->carries_key_ops || KHO_MUTATION(epoch_claim_believed))
        return false;
    /* A newer map from the node would already have ended every request except a MAP_PUSH. */
    return request->type != WIRE_MAP_PUSH || header->epoch > client->map.epoch;
}

static void request_response_refusal(struct client *client, struct session *session,
                                     struct inflight *inflight, const struct wire_header *header,
                                     const uint8_t *body, struct kho_now now)
{
    uint64_t id = inflight->id;
    /* Ignore an outdated refusal: the client has changed its epoch since it sent the request, which
     * has already ended, and the node's epoch is no longer a reason to refuse. */
    bool older = header->status == KHO_EEPOCHOLD && header->length == KHO_FRAME_HEADER &&
                 header->epoch <= client->map.epoch;
    bool newer = header->status == KHO_EBEHIND && header->epoch >= client->map.epoch;
    if (inflight->request == NULL && client_has_map(client) && (older || newer)) {
        request_inflight_free(session, inflight);
        return;
    }
    int broken = request_refused(client, session, header, body, now);
    /* request_refused() may have installed a new map. That ends the requests of the old epoch, so
     * inflight->request may now be NULL. It may also have closed this session, and then the entry
     * is already free. */
    if (!inflight->used || inflight->id != id)
        return;
    struct request *request = inflight->request;
    request_inflight_free(session, inflight);
    int status = header->status;
    if (broken == KHO_EMAP) /* same epoch as ours, but a different map */
        status = KHO_EMAP;
    else if (status == KHO_EEPOCHOLD && client->newer_map.bytes != NULL &&
             epoch_ahead(client, session))
        /* The node is ahead, but the client keeps its older map for now (epoch.h), so it cannot use
         * this node. */
        status = KHO_EUNAVAILABLE;
    if (status == KHO_EEPOCHOLD && request_refusal_unproven(client, request, header))
        status = KHO_EUNAVAILABLE;
    if (request != NULL)
        request_finish(client, request, status, now);
    if (broken == KHO_EUNSIGNED)
        session_distrust(client, session, now);
    else if (broken != 0)
        session_break(client, session, broken, now);
}

static bool request_response_is_last(const struct wire_header *header)
{
    if ((header->flags & KHO_FRAME_LARGE) != 0)
        return false;
    if (header->type == WIRE_DATA && (header->flags & KHO_FRAME_LAST_DATA) == 0)
        return false;
    return (header->flags & KHO_FRAME_MORE) == 0;
}

static void request_note_response(struct session *session, const struct wire_header *header,
                                  struct inflight *inflight, struct kho_now now)
{
    if (!inflight->answered) /* only the first frame of a response shows the response time */
        latency_window_add(&session->response_times, now.mono_ns - inflight->sent_ns, now.mono_ns);
    inflight->answered = true;
    session->wall_ms = header->wall_ms;
    session->wall_received_ns = now.mono_ns;
    session->quiet = (header->flags & KHO_FRAME_QUIET) != 0;
    session->durable_sequence = kho_max(session->durable_sequence, header->durable);
    if (header->epoch >= session->epoch) { /* a lower epoch is from an outdated response */
        session->epoch = header->epoch;
        session->map_hash = header->map_hash;
    }
    if (header->status == 0) {
        session->backoff_ns = SESSION_BACKOFF_MIN;
        session->connect_attempts = 0;
    }
    /* A successful response shows that the node serves our epoch, except for MAP and STATUS, which
     * nodes answer in any epoch. MAP_PUSH does count: the map that the node has accepted is at
     * least as new as ours, so the node is no longer behind. */
    if (header->status == 0 && inflight->type != WIRE_MAP && inflight->type != WIRE_STATUS) {
        session->hello_behind = false;
        session->epoch_refused_since_ns = 0;
    }
    if (header->status == 0 && inflight->type == WIRE_MAP_PUSH)
        session->paused_until_ns = 0;
}

void request_on_response(struct client *client, struct session *session, const uint8_t *frame,
                         struct kho_now now)
{
    struct wire_header header;
    int status = wire_frame_decode(frame, &header);
    if (status == 0 && header.type == WIRE_NOTICE) {
        if (header.status != 0)
            session_break(client, session,
                          cause_is_refusal(header.status) ? header.status : KHO_ECONNLIMIT, now);
        return;
    }
    session->waiting_since_ns = now.mono_ns;
    if (status == 0 &&
        (header.labels > 0 || !wire_node_numbers_valid(header.epoch, header.durable)))
        status = KHO_EMALFORMED;
    struct inflight *inflight = status == 0 ? request_inflight_find(session, &header) : NULL;
    if (inflight == NULL) {
        session_break(client, session, status != 0 ? status : KHO_EMALFORMED, now);
        return;
    }
    const uint8_t *body = frame + KHO_FRAME_HEADER;
    if (!session->endpoint->seed && !session->incarnation_mismatch) {
        request_note_response(session, &header, inflight, now);
        /* If this response has made the node available again, clear `unavailable` now, so that the
         * next request need not wait for a tick. */
        session->unavailable = session->unavailable && session_unavailable(client, session, now);
    }
    if (header.status != 0) {
        request_response_refusal(client, session, inflight, &header, body, now);
        return;
    }
    uint64_t id = inflight->id;
    uint8_t type = inflight->type;
    if (inflight->request != NULL) {
        inflight->request->may_resend = false;
        if (header.length > KHO_FRAME_HEADER)
            inflight->request->deadline_ns =
                kho_max(inflight->request->deadline_ns, now.mono_ns + inflight->request->stall_ns);
    }
    if (inflight->request != NULL && inflight->request->frame != NULL)
        inflight->request->frame(client, inflight->request, &header, body,
                                 header.length - KHO_FRAME_HEADER, now);
    /* The callback may have closed the connection, because of a new map or a malformed body. The
     * in-flight entries are then already free. */
    if (!inflight->used || inflight->id != id || session->state != SESSION_UP)
        return;
    if (request_response_is_last(&header)) {
        struct request *request = inflight->request;
        request_inflight_free(session, inflight);
        if (request != NULL)
            request_finish(client, request, 0, now);
    }
    /* A response with a higher epoch makes the client fetch the node's map. Skip that after a MAP
     * response. Otherwise a map that could not be installed would be requested again at once. */
    if (type != WIRE_MAP && session->state == SESSION_UP && session->endpoint != NULL &&
        client_has_map(client) && header.epoch > client->map.epoch)
        (void)epoch_on_node_ahead(client, session, now);
}
