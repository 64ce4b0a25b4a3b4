/* reachability.c: the timers of a session, and the verdict that its node is unreachable
 * (reachability.h).
 *
 * `down_since_ns` starts when the node stops responding, and is moved forward by the time that does
 * not count. A timeout or a break of an established connection only leads to a new attempt. The
 * verdict comes no earlier than reachability_grace_end(), and needs an attempt that
 * fails or stays unanswered. */
#include "client/lib/rpc/reachability.h"

#include <internal/base/quantities.h>

#include "client/lib/rpc/activity.h"
#include "client/lib/rpc/cause.h"

/* If a timer is handled at least this late, the process is assumed to have been paused. */
#define REACHABILITY_PAUSE_NS (250 * MS_NS)
/* A node that has been down for this long counts as failing. If most nodes are failing, routing.c
 * queries the seeds. That happens before the nodes are declared unreachable, so that a newer map
 * can arrive in time for the calls that wait. */
#define REACHABILITY_FAILING_NS (500 * MS_NS)
/* The cap on the wait on one connection, because it may be lost without any error. */
#define REACHABILITY_WAIT_MAX_NS (120000 * MS_NS)

/* --- Verdicts --------------------------------------------------------------------------------- */

static bool attempting(const struct session *session)
{
    return session->state == SESSION_CONNECTING || session->state == SESSION_HELLO;
}

uint64_t session_not_serving_since(const struct session *session)
{
    if (!session_serving(session))
        return session->down_since_ns;
    uint64_t since = session->inflight_count > 0 ? session->waiting_since_ns : CLIENT_NEVER;
    return session->epoch_refused_since_ns != 0 ? kho_min(since, session->epoch_refused_since_ns)
                                                : since;
}

/* Returns true if the peer was refused for a reason that only an admin can fix: its cluster id,
 * incarnation or shard count differs from the map's, it was rolled back (R2), or its release is
 * incompatible. Returns false while the client is fetching a newer map from a peer with another
 * incarnation, because that map may list the new incarnation. */
static bool wrong_node(const struct session *session)
{
    int error = session->state == SESSION_UP ? 0 : session->error;
    return error == KHO_EINCARNATION || error == KHO_EROLLEDBACK || error == KHO_ECLUSTER ||
           cause_is_release(error) || error == KHO_ESHARD;
}

int session_unavailable_error(const struct session *session)
{
    return wrong_node(session) ? session->error : KHO_EUNAVAILABLE;
}

bool session_unusable(const struct session *session)
{
    return session->unreachable || wrong_node(session);
}

static bool endpoint_failing(const struct endpoint *endpoint)
{
    for (uint32_t shard = 0; shard < endpoint->shards; shard++) {
        const struct session *session = endpoint->sessions[shard];
        if (session != NULL && (session->failing || session_unusable(session)))
            return true;
    }
    return false;
}

/* Returns true if the node may only be slow. If it has another map than ours, either it or the
 * other nodes are still storing the newer one, which our relay brings to them (map/relay.h). */
static bool worth_waiting_for(const struct client *client, const struct session *session)
{
    bool other_map = session->epoch_refused_since_ns != 0 && session->epoch != 0;
    return session->slow || (other_map && client->relay_enabled);
}

/* Returns when a node that refuses our epoch becomes unavailable, or CLIENT_NEVER. */
static uint64_t epoch_timeout_at(const struct client *client, const struct session *session)
{
    if (session->epoch_refused_since_ns == 0)
        return CLIENT_NEVER;

    uint64_t at = session->epoch_refused_since_ns + client->unavailable_after_ns;
    return worth_waiting_for(client, session) ? kho_max(at, session->needed_until_ns) : at;
}

bool session_unavailable(const struct client *client, const struct session *session,
                         struct kho_now now)
{
    return session->unreachable || (wrong_node(session) && client->seeds == NULL) ||
           now.mono_ns >= epoch_timeout_at(client, session);
}

bool session_lost(const struct client *client, const struct session *session, struct kho_now now)
{
    if (session->slow || !session_unavailable(client, session, now))
        return false;

    /* A node may be unable to store the map at all. Waiting for it without end would hide from a
     * listing that the other replicas need repair. */
    return !worth_waiting_for(client, session) ||
           now.mono_ns - session->epoch_refused_since_ns >= client->default_deadline_ms * MS_NS;
}

bool session_overloaded(const struct session *session)
{
    return !session_serving(session) &&
           (session->error == KHO_ECONNLIMIT || session->error == KHO_ENODEBUSY);
}

bool session_require(struct client *client, struct session *session, uint64_t until_ns)
{
    session->needed_until_ns = kho_max(session->needed_until_ns, until_ns);
    if (!session->unavailable || !worth_waiting_for(client, session))
        return false;

    session->unreachable = session->unavailable = false;
    activity_note_change(client, session);
    return true;
}

/* Returns true if the current connection attempt has established a TCP connection. */
static bool attempt_accepted(const struct session *session)
{
    return session->state == SESSION_HELLO ||
           (session->state == SESSION_CONNECTING && session->connect_op.accepted);
}

bool session_may_know_more(const struct session *session, uint64_t since_ns, uint64_t timeout_ns,
                           struct kho_now now)
{
    int error = session->state == SESSION_UP || attempt_accepted(session) ? 0 : session->error;
    bool absent = error == -ECONNREFUSED || error == -EHOSTUNREACH || error == -ENETUNREACH;
    if (session->unavailable || session_unusable(session) ||
        (absent && !KHO_MUTATION(stopped_replica_awaited)))
        return false;

    /* An overloaded node has closed the connection itself, so that silence says nothing. */
    if (!session_overloaded(session))
        since_ns = kho_min(since_ns, session_not_serving_since(session));
    uint64_t wait_ns = kho_min(UNCONFIRMED_WAIT_NS, timeout_ns / 2);
    return now.mono_ns < since_ns + wait_ns || KHO_MUTATION(hung_replica_awaited);
}

/* Returns true if calls may need this failing node: the session is an ad hoc connection, there is
 * no map yet, or more nodes are failing than a quorum can spare. */
static bool node_needed(const struct client *client, const struct session *session)
{
    uint32_t failing = 0;
    if (session->endpoint->adhoc || !client_has_map(client))
        return true;
    for (uint32_t i = 0; i < client->endpoint_count; i++)
        failing += endpoint_failing(client->endpoints[i]);
    return failing > map_failures_tolerated(&client->map);
}

/* --- Timers ----------------------------------------------------------------------------------- */

/* Returns how long a slow node may take although a quorum could do without it. */
static uint64_t patience_ns(const struct client *client)
{
    return client->needs_all_nodes ? client->default_deadline_ms * MS_NS : 0;
}

uint64_t reachability_grace_end(const struct client *client, const struct session *session)
{
    return session->down_since_ns +
           kho_max(client->unavailable_after_ns, session->slow ? patience_ns(client) : 0);
}

/* Returns how long a connection may be silent. The limit is higher if it was slow to set up,
 * because the node or the link is then slow, and reconnecting would cost that time again. */
static uint64_t silence_ns(const struct client *client, const struct session *session)
{
    uint64_t wanted_ns = kho_max(client->unavailable_after_ns, 2 * session->setup_ns);
    uint64_t usual_ns = kho_min(kho_max(wanted_ns, SESSION_SILENCE_MIN), SESSION_SILENCE_MAX);

    /* Closing the connection fails most requests in flight, even if the node then returns. */
    return kho_max(usual_ns, kho_min(patience_ns(client), REACHABILITY_WAIT_MAX_NS));
}

/* Returns the handshake's timeout once TCP has connected. If calls need this node, it is at least
 * the default deadline, since reconnecting would lose our place in the node's queue. */
static uint64_t handshake_ns(const struct client *client, const struct session *session)
{
    bool needed = session->awaited || client->needs_all_nodes;
    uint64_t wanted_ns = needed ? client->default_deadline_ms * MS_NS : 0;
    return kho_min(kho_max(wanted_ns, SESSION_HELLO_NS), REACHABILITY_WAIT_MAX_NS);
}

/* Returns when a connection that waits for a response has been silent for too long. */
static uint64_t silence_end_ns(const struct client *client, const struct session *session)
{
    uint64_t end_ns =
        kho_max(session->waiting_since_ns, session->last_received_ns) + silence_ns(client, session);

    /* A crowded shard would still serve the abandoned requests, and a new connection would join the
     * end of its queue. Reconnections alone could keep that queue long for ever (R18). */
    return KHO_MUTATION(queued_connection_closed) ? end_ns
                                                  : kho_max(end_ns, session->queued_until_ns);
}

/* Returns when the current state times out, or CLIENT_NEVER. */
static uint64_t timeout_at(const struct client *client, const struct session *session)
{
    if (session->state == SESSION_UP && session->inflight_count > 0)
        return bulk_request_deadline(&client->bulk, silence_end_ns(client, session));
    if (session->state == SESSION_BACKOFF && !session->parked)
        return session->retry_ns;
    if (attempt_accepted(session))
        return session->state_since_ns + handshake_ns(client, session);
    return attempting(session) ? session->state_since_ns + SESSION_CONNECT_NS : CLIENT_NEVER;
}

/* Returns the time at which the node becomes unreachable if the current connection attempt gets no
 * response. Returns CLIENT_NEVER if no attempt is pending, if the node is already unreachable, or
 * if the client keeps waiting because it needs the node (`awaited`). */
static uint64_t unreachable_at(const struct client *client, const struct session *session)
{
    if (!attempting(session) || session->unreachable || session->awaited)
        return CLIENT_NEVER;
    return kho_max(session->state_since_ns + REACHABILITY_ATTEMPT_NS,
                   reachability_grace_end(client, session));
}

/* Returns when to set `failing`, or when to check again whether calls still need a slow node. */
static uint64_t failing_at(const struct session *session)
{
    if (session_serving(session) || (session->failing && !session->awaited) || session->parked ||
        session_overloaded(session))
        return CLIENT_NEVER;
    return session->down_since_ns + REACHABILITY_FAILING_NS;
}

uint64_t reachability_deadline(const struct client *client, const struct session *session)
{
    uint64_t at = kho_min(timeout_at(client, session), unreachable_at(client, session));
    bool serves_calls = !session->endpoint->seed || session->endpoint->adhoc;
    if (serves_calls && !session->unavailable)
        at = kho_min(at, epoch_timeout_at(client, session));
    return kho_min(at, failing_at(session));
}

void reachability_reset(struct session *session, struct kho_now now)
{
    session->down_since_ns = now.mono_ns;
    session->failing = session->unreachable = session->unavailable = false;
    session->slow = session->awaited = false;
}

void reachability_broke(const struct client *client, struct session *session, struct kho_now now)
{
    /* A reset also counts as slow, because a node with too many handshakes drops connections. */
    session->slow =
        attempt_accepted(session) &&
        (session->error == -ETIMEDOUT || session->error == -ECONNRESET || session->error == -EPIPE);
    session->awaited &= session->slow;

    /* An overloaded node has responded, so it is not down. A broken connection only starts the
     * downtime, which includes any silence before it. The verdict needs a further attempt. */
    if (session->error == KHO_ECONNLIMIT || session->error == KHO_ENODEBUSY) {
        reachability_reset(session, now);
    } else if (session_serving(session)) {
        bool silent = now.mono_ns >= timeout_at(client, session) && session->error == -ETIMEDOUT;
        session->down_since_ns = now.mono_ns - (silent ? silence_ns(client, session) : 0);
    } else if (!session->awaited &&
               session->state_since_ns >= reachability_grace_end(client, session)) {
        session->unreachable = true;
    }
}

/* Excludes `ns` from the time for which the node counts as down. */
static void discount_downtime(struct session *session, uint64_t ns, struct kho_now now)
{
    session->down_since_ns = kho_min(session->down_since_ns + ns, now.mono_ns);
}

void reachability_discount(const struct client *client, struct session *session, struct kho_now now)
{
    /* Resolving the name is not the node's downtime. The driver sets `attempt_ns` when it tries an
     * address, and to UINT64_MAX during the lookup, so the attempt is timed from then. */
    uint64_t attempt_ns = kho_min(session->connect_op.attempt_ns, now.mono_ns);
    if (session->state == SESSION_CONNECTING && attempt_ns > session->state_since_ns) {
        discount_downtime(session, attempt_ns - session->state_since_ns, now);
        session->state_since_ns = attempt_ns;
    }

    /* A timer that is handled far too late means that this process was paused, so restart the wait.
     * Each wait is restarted only once. Otherwise a session on an event loop that is always late
     * would never time out. */
    uint64_t due = kho_min(timeout_at(client, session), unreachable_at(client, session));
    if (session->timeout_extended || due == CLIENT_NEVER ||
        now.mono_ns < due + REACHABILITY_PAUSE_NS)
        return;

    session->timeout_extended = true;
    discount_downtime(session, now.mono_ns - session->state_since_ns, now);
    if (session->state == SESSION_UP)
        session->last_received_ns = now.mono_ns;
    else
        session->state_since_ns = now.mono_ns;
}

bool reachability_tick(const struct client *client, struct session *session, struct kho_now now)
{
    reachability_discount(client, session, now);
    session->failing |= now.mono_ns >= failing_at(session);
    session->slow |=
        attempt_accepted(session) && !wrong_node(session) && session_refusal(session) == 0;

    /* The time for which the client waits for a slow node that it needs does not count as
     * downtime. */
    session->awaited = session->slow && session->failing &&
                       (now.mono_ns < session->needed_until_ns || node_needed(client, session));
    if (session->awaited) {
        session->down_since_ns = now.mono_ns;
        session->unreachable = false;
    }

    session->unreachable |= now.mono_ns >= unreachable_at(client, session);
    return now.mono_ns >= timeout_at(client, session);
}
