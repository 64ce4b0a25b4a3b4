/* trust.c: owns the checks of a node's certificate, and the renewal of connections (trust.h).
 *
 * A refused peer gets no HELLO, so it learns nothing. If the certificate of an established session
 * is no longer accepted, the session only reconnects, because the node may have a new certificate
 * by now. The next handshake decides whether the node is unusable. */
#include "client/lib/rpc/trust.h"

#include "client/lib/rpc/cause.h"

/* The longest wait between checks for expiry or renewal, because the wall clock may be changed. */
#define TRUST_WAIT_MAX_S 3600u

/* --- Checks ----------------------------------------------------------------------------------- */

static bool peer_expired(const struct session *session, struct kho_now now)
{
    return now.wall_ms / 1000 > session->connect_op.peer.not_after_s && !KHO_MUTATION(peer_expired);
}

static int peer_check(const struct client *client, const struct session *session,
                      struct kho_now now)
{
    const struct principal *peer = &session->connect_op.peer;
    const struct endpoint *endpoint = session->endpoint;
    if (peer->role == KHO_ROLE_NONE)
        return KHO_MUTATION(peer_plaintext) ? 0 : KHO_ENOTLS;
    if (peer->role != KHO_ROLE_NODE && !KHO_MUTATION(peer_any_role))
        return KHO_ENODENAME;
    if (!endpoint->seed && strcmp(peer->name, endpoint->name) != 0 && !KHO_MUTATION(peer_any_name))
        return KHO_ENODENAME;
    if (map_is_revoked(&client->map.security, peer) && !KHO_MUTATION(peer_revoked))
        return KHO_ENODENAME;
    return peer_expired(session, now) ? KHO_ENODEEXPIRED : 0;
}

int trust_connected(const struct client *client, struct session *session, struct kho_now now)
{
    if (client->crypto == NULL)
        return 0;
    int error = peer_check(client, session, now);
    uint64_t now_s = now.wall_ms / 1000, end_s = session->connect_op.peer.not_after_s;
    session->renew_s = end_s >= now_s + 2 ? now_s + (end_s - now_s) / 2 : UINT64_MAX;
    return error;
}

void trust_map_changed(struct client *client, struct kho_now now)
{
    if (client->crypto == NULL || KHO_MUTATION(peer_checked_once))
        return;
    QUEUE_FOREACH (link, &client->sessions) {
        struct session *session = KHO_CONTAINER_OF(link, struct session, link);
        int error = session_connected(session) ? peer_check(client, session, now) : 0;
        if (error != 0)
            session_break(client, session, error, now);
    }
}

/* --- Renewal ---------------------------------------------------------------------------------- */

/* Returns true if no other session may reconnect now: this one is reconnecting, or its node has
 * refused our certificate. In the second case, the connections that still work with our old
 * certificate must not be closed. */
static bool blocks_renewals(const struct session *session)
{
    return session->renewal != SESSION_RENEWAL_NONE ||
           (!session_serving(session) && cause_is_own_certificate(session->error));
}

/* Returns the time in seconds since 1970 from which the session should be renewed. */
static uint64_t renewal_due_s(const struct client *client, const struct session *session)
{
    if (!session_serving(session) || session->endpoint->seed || KHO_MUTATION(session_not_renewed))
        return UINT64_MAX;
    return session->crypto_serial != client->crypto_serial ? 0 : session->renew_s;
}

static void renewal_advance(struct client *client, struct session *session, struct kho_now now)
{
    if (session->renewal != SESSION_RENEWAL_DRAINING || session->inflight_count > 0)
        return;
    session_break(client, session, 0, now);
    session->renewal = SESSION_RENEWAL_CONNECTING;
}

/* Lets a session that was refused with the previous certificates try again at once. */
static void retry_refused(const struct client *client, struct session *session, struct kho_now now)
{
    if (session->state == SESSION_BACKOFF && session->crypto_serial != client->crypto_serial &&
        cause_is_refusal(session->error)) {
        session->retry_ns = kho_min(session->retry_ns, now.mono_ns);
        session->error = 0;
        reachability_reset(session, now);
    }
}

void trust_step(struct client *client, struct kho_now now)
{
    uint64_t now_s = now.wall_ms / 1000, next_s = UINT64_MAX;
    struct session *due = NULL;
    bool blocked = false;
    QUEUE_FOREACH (link, &client->sessions) {
        struct session *session = KHO_CONTAINER_OF(link, struct session, link);
        if (session->endpoint == NULL)
            continue;
        if (session_connected(session) && peer_expired(session, now))
            session_break(client, session, KHO_ENODEEXPIRED, now);
        retry_refused(client, session, now);
        renewal_advance(client, session, now);
        blocked |= blocks_renewals(session);
        uint64_t renew_s = renewal_due_s(client, session);
        if (renew_s > now_s)
            next_s = kho_min(next_s, renew_s);
        else if (due == NULL)
            due = session;
        if (session_connected(session) && session->connect_op.peer.not_after_s >= now_s)
            next_s = kho_min(next_s - 1, session->connect_op.peer.not_after_s) + 1;
    }
    if (due != NULL && !blocked) {
        due->renewal = SESSION_RENEWAL_DRAINING;
        renewal_advance(client, due, now);
    }
    uint64_t wait_ms = kho_min(next_s - now_s, TRUST_WAIT_MAX_S) * 1000 - now.wall_ms % 1000;
    client->trust_due_ns =
        next_s == UINT64_MAX ? CLIENT_NEVER : now.mono_ns + wait_ms * CLIENT_MS_NS;
}
