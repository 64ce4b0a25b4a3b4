/* map_refresh.c: implements CLIENT_MAP_REFRESH, which fetches the latest committed map from the map
 * authority.
 *
 * Every node gets an empty PROBE, and etcd is read if it is the authority. A node with a newer map
 * refuses the PROBE and sends that map. The call then starts again, because the newer map may name
 * another authority. It ends as soon as the authority shows that it has nothing newer. The other
 * nodes are probed because the authority in the client's map may have left the cluster long ago.
 * Only they can then supply a newer map.
 *
 * If the authority does not respond, the call fails once all nodes have responded or failed. */
#include "client/lib/control/map_refresh.h"

#include <internal/base/quantities.h>

#include "client/lib/control/admin_call.h"

#define REFRESH_RETRY_NS (10 * MS_NS)

struct refresh {
    struct admin_call base;
    struct request *probes; /* one per node of the map, or NULL if none is in flight */
    uint32_t probe_count;
    uint32_t waiting;     /* requests in flight: the probes and the read from etcd */
    int authority_status; /* the status of the call if no newer map is found */
    struct etcd_cas cas;
};

static struct refresh *refresh_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct refresh, base);
}

static void refresh_stop(struct client *client, struct admin_call *base)
{
    struct refresh *refresh = refresh_of(base);
    for (uint32_t i = 0; i < refresh->probe_count; i++)
        request_drop(client, &refresh->probes[i]);
    client_release(client, refresh->probes);
    refresh->probes = NULL;
    refresh->probe_count = refresh->waiting = 0;
    etcd_cas_stop(&refresh->cas);
}

static void refresh_restart(struct client *client, struct refresh *refresh, uint64_t at_ns)
{
    refresh_stop(client, &refresh->base);
    admin_call_retry(client, &refresh->base, at_ns);
}

/* Handles the response of a node or of etcd. `confirmed` means that it comes from the map
 * authority, which has no newer map. */
static void refresh_handle_response(struct client *client, struct refresh *refresh, bool confirmed,
                                    int status, struct kho_now now)
{
    if (status == KHO_EEPOCHOLD)
        refresh_restart(client, refresh, now.mono_ns + REFRESH_RETRY_NS);
    else if (confirmed)
        admin_call_end(client, &refresh->base, 0, now);
    else if (--refresh->waiting == 0)
        admin_call_end(client, &refresh->base, refresh->authority_status, now);
}

static void refresh_probe_ended(struct client *client, struct request *request, int status,
                                struct kho_now now)
{
    struct refresh *refresh = request->owner;
    bool is_authority = !map_in_etcd(&client->map) && request->user_data == client->map.authority;
    /* These statuses mean that the authority node has an older map, has lost its data, or holds a
     * conflicting map. It then cannot have committed a map newer than the client's. The call
     * therefore succeeds, unless another node sends a newer map. */
    if (is_authority && (status == KHO_EBEHIND || status == KHO_ENOMAP ||
                         status == KHO_EINCARNATION || status == KHO_EMAP))
        refresh->authority_status = 0;
    refresh_handle_response(client, refresh, is_authority && status == 0, status, now);
}

static void refresh_etcd_read(struct client *client, struct etcd_cas *cas, int status,
                              struct kho_now now)
{
    struct refresh *refresh = cas->owner;
    refresh->authority_status = status;
    refresh_handle_response(client, refresh, status == 0, status, now);
}

static int refresh_send(struct client *client, struct refresh *refresh, struct kho_now now)
{
    uint32_t count = client->map.node_count;
    refresh->probes = client_allocate_zeroed(client, count * sizeof *refresh->probes);
    if (refresh->probes == NULL)
        return -ENOMEM;

    /* All nodes are probed, because the authority in the client's map may have left the cluster. */
    refresh->probe_count = refresh->waiting = count;
    refresh->authority_status = KHO_EAUTHORITYUNREACHABLE;
    for (uint32_t i = 0; i < count; i++) {
        refresh->probes[i] = (struct request){.type = WIRE_PROBE,
                                              .deadline_ns = CLIENT_NEVER,
                                              .end = refresh_probe_ended,
                                              .owner = refresh,
                                              .user_data = i};
        if (request_send(client, &refresh->probes[i], i, 0, now) != 0)
            return -ENOMEM;
    }

    /* etcd may have committed a map that no node has yet. */
    if (map_in_etcd(&client->map)) {
        refresh->cas =
            (struct etcd_cas){.goal = ETCD_CAS_SYNC, .end = refresh_etcd_read, .owner = refresh};
        int rc = etcd_cas_start(client, &refresh->cas);

        /* This status stands if etcd never responds. Even if the read has not started, the call
         * waits for the nodes, because one of them may have a newer map. */
        refresh->authority_status = rc != 0 ? rc : KHO_EETCDUNREACHABLE;
        refresh->waiting += rc == 0;
    }
    return 0;
}

static void refresh_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct refresh *refresh = refresh_of(base);
    int rc = refresh_send(client, refresh, now);
    if (rc != 0)
        admin_call_end(client, base, rc, now);
}

static int refresh_timeout_status(struct admin_call *base, int status)
{
    struct refresh *refresh = refresh_of(base);
    (void)status;
    return refresh->authority_status != 0 ? refresh->authority_status : KHO_EDEADLINE;
}

static void refresh_map_changed(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct refresh *refresh = refresh_of(base);
    refresh_restart(client, refresh, now.mono_ns);
}

static const struct admin_kind refresh_kind = {
    .start = refresh_start,
    .stop = refresh_stop,
    .timeout_status = refresh_timeout_status,
    .map_changed = refresh_map_changed,
};

int client_map_refresh(struct client *client, uint32_t deadline_ms, void *context,
                       struct kho_now now, kho_call_id *ret_call)
{
    struct refresh *refresh = client_allocate_zeroed(client, sizeof *refresh);
    if (refresh == NULL)
        return -ENOMEM;
    int rc = admin_call_submit(client, &refresh->base, &refresh_kind, CLIENT_MAP_REFRESH,
                               deadline_ms, context, now, ret_call);
    if (rc == 0)
        call_timer_set(client, &refresh->base.call, now.mono_ns);
    return rc;
}
