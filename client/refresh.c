/* refresh.c: owns CLIENT_MAP_REFRESH, which fetches the latest committed map from its authority.
 *
 * Every node gets an empty PROBE, and etcd is read if it commits the changes. A node with a newer
 * map refuses the PROBE and sends that map. The call then starts again, because the newer map may
 * name another authority. It ends as soon as the authority shows that it has nothing newer. The
 * other nodes matter if the authority does not respond: it may have left the cluster long ago.
 *
 * If the authority does not respond, the call ends with that error once all nodes have responded or
 * failed. */
#include "change.h"

#define REFRESH_RETRY_NS (10 * CLIENT_MS_NS)

struct refresh {
    struct call call;
    struct request *probes; /* one per node of the map; NULL: no round is in flight */
    uint32_t probe_count;
    uint32_t waiting; /* probes, and the read of etcd */
    int authority;    /* the status of the call if no newer map turns up */
    struct keeper keeper;
};

static struct refresh *refresh_of(struct call *call)
{
    return KHO_CONTAINER_OF(call, struct refresh, call);
}

static void refresh_stop(struct client *client, struct refresh *refresh)
{
    for (uint32_t i = 0; i < refresh->probe_count; i++)
        request_drop(client, &refresh->probes[i]);
    client_release(client, refresh->probes);
    refresh->probes = NULL;
    refresh->probe_count = refresh->waiting = 0;
    keeper_stop(&refresh->keeper);
}

static void refresh_end(struct client *client, struct refresh *refresh, int status)
{
    refresh_stop(client, refresh);
    call_end(client, &refresh->call, status);
}

static void refresh_restart(struct client *client, struct refresh *refresh, uint64_t at_ns)
{
    refresh_stop(client, refresh);
    call_timer_set(client, &refresh->call, kho_min(at_ns, refresh->call.deadline_ns));
}

/* Handles the response of a node or of etcd. */
static void refresh_heard(struct client *client, struct refresh *refresh, bool confirmed,
                          int status, struct kho_now now)
{
    if (status == KHO_EEPOCHOLD)
        refresh_restart(client, refresh, now.mono_ns + REFRESH_RETRY_NS);
    else if (confirmed)
        refresh_end(client, refresh, 0);
    else if (--refresh->waiting == 0)
        refresh_end(client, refresh, refresh->authority);
}

static void refresh_probed(struct client *client, struct request *request, int status,
                           struct kho_now now)
{
    struct refresh *refresh = request->owner;
    bool home = !map_in_etcd(&client->map) && request->tag == client->map.home;
    /* A home node that is behind, lost or forked cannot commit a successor of the client's map. */
    if (home && (status == KHO_EBEHIND || status == KHO_ENOMAP || status == KHO_EINCARNATION ||
                 status == KHO_EMAP))
        refresh->authority = 0;
    refresh_heard(client, refresh, home && status == 0, status, now);
}

static void refresh_etcd_read(struct client *client, struct keeper *keeper, int status,
                              struct kho_now now)
{
    struct refresh *refresh = keeper->owner;
    refresh->authority = status;
    refresh_heard(client, refresh, status == 0, status, now);
}

static int refresh_start(struct client *client, struct refresh *refresh, struct kho_now now)
{
    uint32_t count = client->map.node_count;
    refresh->probes = client_allocate_zeroed(client, count * sizeof *refresh->probes);
    if (refresh->probes == NULL)
        return -ENOMEM;
    refresh->probe_count = refresh->waiting = count;
    refresh->authority = KHO_EHOMEAWAY;
    for (uint32_t i = 0; i < count; i++) {
        refresh->probes[i] = (struct request){.type = WIRE_PROBE,
                                              .deadline_ns = CLIENT_NEVER,
                                              .end = refresh_probed,
                                              .owner = refresh,
                                              .tag = i};
        if (request_send(client, &refresh->probes[i], i, 0, now) != 0)
            return -ENOMEM;
    }
    if (map_in_etcd(&client->map)) {
        refresh->keeper =
            (struct keeper){.want = KEEPER_SETTLE, .end = refresh_etcd_read, .owner = refresh};
        int rc = keeper_start(client, &refresh->keeper);
        refresh->authority = rc != 0 ? rc : KHO_EETCDAWAY;
        refresh->waiting += rc == 0;
    }
    return 0;
}

static void refresh_timer(struct client *client, struct call *call, struct kho_now now)
{
    struct refresh *refresh = refresh_of(call);
    if (now.mono_ns >= call->deadline_ns) {
        refresh_end(client, refresh, refresh->authority != 0 ? refresh->authority : KHO_EDEADLINE);
        return;
    }
    call_timer_set(client, call, call->deadline_ns);
    int rc =
        refresh->probes == NULL && client_has_map(client) ? refresh_start(client, refresh, now) : 0;
    if (rc != 0)
        refresh_end(client, refresh, rc);
}

static void refresh_cancel(struct client *client, struct call *call, struct kho_now now)
{
    (void)now;
    refresh_end(client, refresh_of(call), KHO_ECANCELED);
}

static void refresh_map_changed(struct client *client, struct call *call, struct kho_now now)
{
    refresh_restart(client, refresh_of(call), now.mono_ns);
}

static void refresh_release(struct client *client, struct call *call)
{
    refresh_stop(client, refresh_of(call));
    client_release(client, refresh_of(call));
}

static const struct call_kind refresh_kind = {
    .timer = refresh_timer,
    .cancel = refresh_cancel,
    .map_changed = refresh_map_changed,
    .release = refresh_release,
};

int client_map_refresh(struct client *client, uint32_t deadline_ms, void *context,
                       struct kho_now now, kho_call_id *ret_call)
{
    struct refresh *refresh = client_allocate_zeroed(client, sizeof *refresh);
    if (refresh == NULL)
        return -ENOMEM;
    int rc = call_begin(client, &refresh->call, &refresh_kind, CLIENT_MAP_REFRESH, deadline_ms,
                        context, now);
    if (rc != 0) {
        client_release(client, refresh);
        return rc;
    }
    if (ret_call != NULL)
        *ret_call = refresh->call.done.call;
    call_timer_set(client, &refresh->call, now.mono_ns);
    return 0;
}
