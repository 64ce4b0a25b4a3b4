/* etcd_cas.c: one compare-and-swap exchange with etcd (etcd_cas.h).
 *
 * Normally GET returns the client's current map, and SWAP replaces it at the revision that GET
 * reported. If another client was faster, the swap fails. The next GET returns that client's map,
 * which is installed, and the owner starts again from it. The owner also starts again if a response
 * was lost, and GET then shows whether the swap was applied. Errors of etcd ops are passed to the
 * owner. */
#include "client/lib/map/etcd_cas.h"

#include "client/lib/base/context.h"
#include "client/lib/rpc/routing.h"

enum etcd_cas_verdict etcd_cas_evaluate(enum etcd_cas_goal goal, bool overwrite_etcd,
                                        const struct map *current, const struct map *stored,
                                        uint64_t etcd_id)
{
    /* Only the etcd cluster that our map names is the authority, unless the admin overrides it. */
    bool in_etcd = map_in_etcd(current),
         ours = !in_etcd || overwrite_etcd || current->etcd_id == etcd_id;
    if (!ours || (stored != NULL && !kho_id_equal(&stored->cluster, &current->cluster)))
        return ETCD_CAS_REFUSE;

    /* The key is missing. That is normal before the first handover. Afterwards it means that etcd
     * has lost data. */
    if (stored == NULL) {
        if (goal == ETCD_CAS_STAGE)
            return !in_etcd || overwrite_etcd ? ETCD_CAS_SWAP_CURRENT : ETCD_CAS_REFUSE;
        return goal == ETCD_CAS_COMMIT && overwrite_etcd ? ETCD_CAS_SWAP_NEXT : ETCD_CAS_REFUSE;
    }

    /* Our map names a node as the authority. etcd then holds either a placeholder, or a map from
     * after a handover that this client has not seen. */
    if (!in_etcd) {
        if (goal != ETCD_CAS_STAGE)
            return ETCD_CAS_REFUSE;
        /* The stored map may name etcd as the authority without being newer than ours. In that case
         * a node handed over to etcd and was later lost, together with every node that knew of the
         * handover. Such a map is replaced only if `overwrite_etcd` is set. */
        return !map_in_etcd(stored)             ? ETCD_CAS_DONE
               : stored->epoch > current->epoch ? ETCD_CAS_INSTALL
               : overwrite_etcd                 ? ETCD_CAS_SWAP_CURRENT
                                                : ETCD_CAS_REFUSE;
    }

    if (stored->epoch > current->epoch)
        return ETCD_CAS_INSTALL;

    /* A handover to etcd is repeated only if the admin forces it. */
    if (goal == ETCD_CAS_STAGE)
        return overwrite_etcd ? ETCD_CAS_DONE : ETCD_CAS_REFUSE;

    /* If etcd has committed another map with our epoch, that one is valid and ours is not. */
    if (stored->epoch == current->epoch && stored->hash == current->hash)
        return goal == ETCD_CAS_COMMIT ? ETCD_CAS_SWAP_NEXT : ETCD_CAS_DONE;
    if (stored->epoch == current->epoch && map_in_etcd(stored))
        return ETCD_CAS_ADOPT;

    /* etcd still holds the placeholder, and our map is the handover map that must replace it. */
    if (stored->epoch < current->epoch && !map_in_etcd(stored) &&
        current->epoch == current->etcd_since)
        return ETCD_CAS_SWAP_CURRENT;

    /* etcd lacks a map that it has committed, as it does after a restore from a backup. */
    return goal == ETCD_CAS_COMMIT && overwrite_etcd ? ETCD_CAS_SWAP_NEXT : ETCD_CAS_REFUSE;
}

void etcd_cas_stop(struct etcd_cas *cas)
{
    etcd_op_drop(cas->op);
    cas->op = NULL;
    cas->running = false;
}

static void etcd_cas_end(struct client *client, struct etcd_cas *cas, int status,
                         struct kho_now now)
{
    etcd_cas_stop(cas);
    cas->end(client, cas, status, now);
}

static void etcd_cas_on_swap(struct client *client, struct etcd_op *op,
                             const struct etcd_op_report *report, struct kho_now now);
static void etcd_cas_on_get(struct client *client, struct etcd_op *op,
                            const struct etcd_op_report *report, struct kho_now now);

static int etcd_cas_get(struct client *client, struct etcd_cas *cas)
{
    cas->op = etcd_op_submit(client, ETCD_OP_GET, 0, NULL, 0, etcd_cas_on_get, cas);
    return cas->op != NULL ? 0 : -ENOMEM;
}

static void etcd_cas_swap(struct client *client, struct etcd_cas *cas, uint64_t revision,
                          const uint8_t *bytes, uint32_t len, struct kho_now now)
{
    if (cas->refused) {
        etcd_cas_end(client, cas, KHO_EETCDREFUSED, now);
        return;
    }

    cas->op = etcd_op_submit(client, ETCD_OP_SWAP, revision, bytes, len, etcd_cas_on_swap, cas);
    if (cas->op == NULL)
        etcd_cas_end(client, cas, -ENOMEM, now);
}

static void etcd_cas_on_swap(struct client *client, struct etcd_op *op,
                             const struct etcd_op_report *report, struct kho_now now)
{
    struct etcd_cas *cas = op->owner;
    cas->op = NULL;

    /* etcd applies the write that exceeds its quota, and reports an error nevertheless. Only
     * another GET shows whether a refusal is real. */
    cas->refused = report->status == KHO_EETCDREFUSED;
    cas->in_doubt = report->status == KHO_EETCDUNREACHABLE || cas->refused;

    if (report->status != 0 && !cas->refused)
        etcd_cas_end(client, cas, report->status, now);
    else if (report->swapped && cas->final_swap)
        etcd_cas_end(client, cas, 0, now);
    else if (etcd_cas_get(client, cas) != 0)
        etcd_cas_end(client, cas, -ENOMEM, now);
}

static void etcd_cas_install(struct client *client, struct etcd_cas *cas,
                             const struct etcd_op_report *report, bool adopt, struct kho_now now)
{
    int rc = adopt ? routing_map_adopt(client, report->value, report->len, now)
                   : routing_map_install(client, report->value, report->len, now);
    if (rc > 0)
        client->undistributed_epoch = client->map.epoch; /* the nodes may not have this map yet */
    if (cas->running) /* installing the map may have run a callback that stopped the exchange */
        etcd_cas_end(client, cas, rc < 0 ? rc : KHO_EEPOCHOLD, now);
}

static void etcd_cas_act(struct client *client, struct etcd_cas *cas,
                         const struct etcd_op_report *report, const struct map *stored,
                         struct kho_now now)
{
    const struct map *current = &client->map;
    cas->etcd_id = report->etcd_id;
    switch (etcd_cas_evaluate(cas->goal, cas->overwrite_etcd, current, stored, report->etcd_id)) {
    case ETCD_CAS_SWAP_NEXT:
        cas->final_swap = true;
        etcd_cas_swap(client, cas, report->revision, cas->next, cas->next_len, now);
        break;
    case ETCD_CAS_SWAP_CURRENT:
        /* For a commit, this swap only brings etcd up to date. That of the proposal follows. */
        cas->final_swap = cas->goal != ETCD_CAS_COMMIT;
        etcd_cas_swap(client, cas, report->revision, current->bytes, current->length, now);
        break;
    case ETCD_CAS_INSTALL:
        etcd_cas_install(client, cas, report, false, now);
        break;
    case ETCD_CAS_ADOPT:
        etcd_cas_install(client, cas, report, true, now);
        break;
    case ETCD_CAS_DONE:
        etcd_cas_end(client, cas, 0, now);
        break;
    case ETCD_CAS_REFUSE:
        etcd_cas_end(client, cas, KHO_EETCDMAP, now);
        break;
    }
}

/* Verifies the map that etcd holds, and acts on it. A map that would replace ours but is not
 * properly signed counts as lost data: the exchange fails, unless `overwrite_etcd` is set. */
static void etcd_cas_on_map(struct client *client, struct etcd_cas *cas,
                            const struct etcd_op_report *report, const struct map *stored,
                            struct kho_now now)
{
    int rc = stored->epoch >= client->map.epoch ? routing_map_verify(client, stored) : 0;
    if (rc == 0)
        etcd_cas_act(client, cas, report, stored, now);
    else if (rc == KHO_EUNSIGNED && cas->overwrite_etcd &&
             kho_id_equal(&stored->cluster, &client->map.cluster))
        etcd_cas_act(client, cas, report, NULL, now);
    else
        etcd_cas_end(client, cas, rc == KHO_EUNSIGNED ? KHO_EETCDMAP : rc, now);
}

static void etcd_cas_on_get(struct client *client, struct etcd_op *op,
                            const struct etcd_op_report *report, struct kho_now now)
{
    struct etcd_cas *cas = op->owner;
    struct map stored;
    cas->op = NULL;
    cas->in_doubt &= report->status != 0;
    if (report->status != 0)
        etcd_cas_end(client, cas, report->status, now);
    else if (client->map.epoch != cas->epoch || client->map.hash != cas->hash)
        etcd_cas_end(client, cas, KHO_EEPOCHOLD, now);
    else if (report->revision == 0)
        etcd_cas_act(client, cas, report, NULL, now);
    else if (map_decode(report->value, report->len, &stored) != 0)
        etcd_cas_end(client, cas, KHO_EETCDMAP, now);
    else
        etcd_cas_on_map(client, cas, report, &stored, now);
}

int etcd_cas_start(struct client *client, struct etcd_cas *cas)
{
    etcd_cas_stop(cas);
    if (!client->has_etcd)
        return KHO_EETCD;
    cas->epoch = client->map.epoch;
    cas->hash = client->map.hash;
    cas->in_doubt = cas->refused = false;
    int rc = etcd_cas_get(client, cas);
    cas->running = rc == 0;
    return rc;
}
