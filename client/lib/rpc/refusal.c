/* refusal.c: owns the times in endpoint->refusal (refusal.h). Nothing in it can fail. */
#include "client/lib/rpc/refusal.h"

#include <internal/base/quantities.h>

#include "client/lib/rpc/activity.h"
#include "client/lib/rpc/cause.h"

/* A session backs off for at least this long, so a node with one shard gets no further pause. */
#define REFUSAL_PAUSE_MIN (SESSION_BACKOFF_MAX / 2)
#define REFUSAL_PAUSE_MAX (60000 * MS_NS)
/* A growing pause is the time since the refusal began, divided by this. */
#define REFUSAL_PAUSE_DIVISOR 4u

/* Returns true if no change on the node can end the refusal. A revocation is never undone. But a
 * certificate that has expired only by the node's clock may be accepted at any moment. */
static bool needs_new_certificate(const struct client *client, const struct session *session,
                                  struct kho_now now)
{
    if (KHO_MUTATION(refusal_pause_fixed) || KHO_MUTATION(refusal_always_final))
        return KHO_MUTATION(refusal_always_final);

    bool expired = client->crypto != NULL && now.wall_ms / 1000 > client->crypto->self.not_after_s;
    return session->error == KHO_ECERTREVOKED || (session->error == KHO_ECERTEXPIRED && expired);
}

bool refusal_take_turn(const struct client *client, const struct session *session,
                       struct kho_now now)
{
    struct endpoint_refusal *refusal = &session->endpoint->refusal;
    if (session_refusal(session) == 0 || KHO_MUTATION(refusal_per_shard))
        return true;
    if (refusal->since_ns == 0)
        refusal->since_ns = now.mono_ns;

    /* The pause is chosen anew each time, so that it ends if this machine's clock is corrected. */
    uint64_t pause_ns = needs_new_certificate(client, session, now)
                            ? (now.mono_ns - refusal->since_ns) / REFUSAL_PAUSE_DIVISOR
                            : 0;
    pause_ns = kho_min(kho_max(pause_ns, REFUSAL_PAUSE_MIN), REFUSAL_PAUSE_MAX);
    if (refusal->attempt_ns != 0 && now.mono_ns - refusal->attempt_ns < pause_ns)
        return false;

    refusal->attempt_ns = now.mono_ns;
    return true;
}

void refusal_skip_pause(struct endpoint *endpoint)
{
    endpoint->refusal.attempt_ns = 0;
}

void refusal_end(struct client *client, struct endpoint *endpoint, struct kho_now now)
{
    if (endpoint->refusal.since_ns == 0)
        return;
    endpoint->refusal = (struct endpoint_refusal){0};

    for (uint32_t shard = 0; shard < endpoint->shards; shard++) {
        struct session *session = endpoint->sessions[shard];
        if (session != NULL && session->state == SESSION_BACKOFF && session_refusal(session) != 0) {
            session->retry_ns = now.mono_ns;
            activity_note(client, session);
        }
    }
}
