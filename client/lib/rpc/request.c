/* request.c: owns a session's queued requests, and its table of requests in flight.
 *
 * request_send_on() queues a request, and send.c assigns it an in-flight entry and sends it.
 * receive.c finds the entry by the id in the response, and ends the request after the last frame.
 * An id is serial * SESSION_INFLIGHT_MAX + the index of the entry.
 *
 * A dropped request keeps its entry until the response arrives, so that ids are never confused. */
#include "client/lib/rpc/request.h"

#include <internal/base/quantities.h>

#include "client/lib/rpc/activity.h"
#include "client/lib/rpc/cause.h"
#include "client/lib/rpc/deferral.h"
#include "client/lib/rpc/reachability.h"

#define REQUEST_SLACK_MAX_NS     (30000 * MS_NS)
#define REQUEST_DEFERRAL_KEPT_NS (2000 * MS_NS)

static void request_finish(struct client *client, struct request *request, int status,
                           struct kho_now now)
{
    request->session = NULL;
    request->sent = false;
    request->end(client, request, status, now);
}

/* A connection may have died while it was idle, for example in a power cut of its node. Returns
 * true if the request is then sent once more, so that a healthy node does not count as down. The
 * owners of other requests retry by themselves, or turn to another replica. */
static bool request_is_resendable(const struct request *request, const struct session *session)
{
    switch (request->type) {
    case WIRE_STATUS:
    case WIRE_DIGEST:
    case WIRE_DAMAGE_MARKERS:
    case WIRE_PRINCIPALS:
    case WIRE_AUDIT:
    case WIRE_LEASE:
    case WIRE_FLUSH:
        return true;
    case WIRE_MAP:
        return !session->endpoint->seed;
    case WIRE_PROBE:
        return request->count == 0;
    case WIRE_MAP_PUSH:
        /* The owner of a compare-and-swap must learn that its outcome is in doubt. Byte 16 is the
         * header's `commit` field. */
        return request->body_len >= WIRE_MAP_PUSH_HEADER &&
               (request->body[16] == 0 || request->body[16] == KHO_PUSH_RELAY);
    default:
        return false;
    }
}

void request_send_on(struct client *client, struct request *request, struct session *session,
                     struct kho_now now)
{
    (void)now;
    KHO_ASSERT(request->session == NULL && request->end != NULL);
    KHO_ASSERT(request->body_len + label_size(request->label) <= KHO_FRAME_MAX - KHO_FRAME_HEADER);
    request->session = session;
    request->sent = false;
    request->deferred_until_ns = 0;
    request->may_resend = request_is_resendable(request, session);

    session->pending_deadline_ns = kho_min(session->pending_deadline_ns, request->deadline_ns);
    queue_push(request->type == WIRE_WRITE_LARGE ? &session->large_writes : &session->pending,
               &request->link);
    activity_note(client, session);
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

    /* The wait for the node starts with its first outstanding request. That goes into the next send
     * buffer, whose completion restarts the timeout (session_sent()). */
    if (session->inflight_count == 0) {
        session->waiting_since_ns = now.mono_ns;
        session->first_send_serial = session->send_serial + 1;
    }
    session->inflight_count++;
    session->key_op_frame_count += is_key_op_frame;
    session->inflight_bytes += bytes;

    /* The id contains the entry's index, so a response finds it without a search. The serial number
     * tells it from earlier requests of that entry. */
    session->inflights[at] = (struct inflight){
        .request = request,
        .id = ++session->request_serial * SESSION_INFLIGHT_MAX + at,
        .sent_ns = now.mono_ns,
        .attempt = request->attempt,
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
    session->windows[TRAFFIC_WRITES].load -= inflight->dropped_load;
    *inflight = (struct inflight){0};
}

struct inflight *request_inflight_find(struct session *session, const struct wire_header *header)
{
    struct inflight *inflight = &session->inflights[header->request % SESSION_INFLIGHT_MAX];
    if (!inflight->used || inflight->id != header->request)
        return NULL;
    bool data = header->type == WIRE_DATA && inflight->type == WIRE_READ;
    return header->type == inflight->type || data ? inflight : NULL;
}

void request_end_answered(struct client *client, struct session *session, struct inflight *inflight,
                          int status, struct kho_now now)
{
    struct request *request = inflight->request;
    request_inflight_free(session, inflight);
    if (request != NULL)
        request_finish(client, request, status, now);
}

void request_defer(struct client *client, struct session *session, struct inflight *inflight,
                   struct kho_now now)
{
    struct request *request = inflight->request;
    request_inflight_free(session, inflight);
    request->session = NULL;
    request_send_on(client, request, session, now);

    /* This timer causes the step in which the request is sent again. */
    request->deferred_until_ns = deferral_pause(session, now);
    session->pending_deadline_ns =
        kho_min(session->pending_deadline_ns, request->deferred_until_ns);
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
         * executed none of the unanswered requests, so they can be sent again. Frames of key ops
         * and large writes end instead, and their owners decide what to repeat. */
        bool evicted = session->error == KHO_ECONNLIMIT && !key_ops;
        /* Resend after a network error (an errno value, which has no kho name). Also resend after a
         * refusal for security reasons, because its cause, such as an expired certificate, may be
         * gone by now. */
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

    /* The queue is detached first, so that the loop does not meet the requests that it puts
     * back. */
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

    /* A sent request keeps its entry until the response arrives, but that no longer counts (R5). */
    for (uint32_t i = 0; i < SESSION_INFLIGHT_MAX; i++) {
        struct request *request = session->inflights[i].request;
        if (request == NULL || request_epoch_exempt(request))
            continue;
        session->inflights[i].request = NULL;
        queue_push(&old, &request->link);
        request->sent = false;
    }

    /* The node's refusals were about the old epoch, so it may serve the new one. */
    session->hello_behind = false;
    session->epoch_refused_since_ns = 0;
    session->paused_until_ns = 0;
    session->unavailable = session->unavailable && session_unavailable(client, session, now);
    activity_note_change(client, session);

    /* The callbacks run last, because they may send requests of the new epoch on this session. */
    while ((link = queue_pop(&old)) != NULL)
        request_finish(client, KHO_CONTAINER_OF(link, struct request, link), KHO_EEPOCHOLD, now);
}

/* Returns true if the request has expired. Also lowers *earliest to the request's expiry time,
 * and to the end of its pause. */
static bool request_expired(const struct client *client, const struct request *request,
                            uint64_t slack_ns, struct kho_now now, uint64_t *earliest)
{
    bool extended =
        request->stall_ns != 0 && !request->strict && request->deadline_ns != CLIENT_NEVER;
    uint64_t at =
        bulk_request_deadline(&client->bulk, request->deadline_ns + (extended ? slack_ns : 0));
    *earliest = kho_min(*earliest, at);
    if (now.mono_ns < request->deferred_until_ns)
        *earliest = kho_min(*earliest, request->deferred_until_ns);
    return now.mono_ns >= at;
}

/* Detaches and returns a request whose deadline has passed. If there is none, it returns NULL, and
 * *ret_earliest is the earliest deadline. */
static struct request *request_next_expired(const struct client *client, struct session *session,
                                            struct kho_now now, uint64_t *ret_earliest)
{
    struct queue *lists[2] = {&session->pending, &session->large_writes};

    /* A node that has recently been slow gets more time for requests that have a stall timeout and
     * are not strict, so that load is not mistaken for a stall. */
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
    while ((request = request_next_expired(client, session, now, &earliest)) != NULL) {
        /* If the node has not answered the repetition for long, the deferral is not the cause. */
        bool deferred = request->deferred_until_ns != 0 &&
                        now.mono_ns < request->deferred_until_ns + REQUEST_DEFERRAL_KEPT_NS;
        request_finish(client, request, deferred ? KHO_ENODEBUSY : status, now);
    }
    session->pending_deadline_ns = earliest;
}
