/* keeper.c: one exchange with etcd (keeper.h).
 *
 * Happy path: GET brings the very map that is in force here, SWAP replaces it at the revision that
 * GET told. Where another was faster, the swap isn't done; GET then brings his map, which is put in
 * force, and the owner begins again from that. Where an answer was lost, the owner begins again,
 * too: GET shows whether the swap was done. It fails as the provider does. */
#include "client/map/etcd_cas.h"

#include "client/base/context.h"
#include "client/rpc/routing.h"

enum keeper_verdict keeper_judge(enum keeper_want want, bool seize, const struct map *force,
                                 const struct map *there, uint64_t etcd_id)
{
    bool kept = map_in_etcd(force), ours = !kept || seize || force->etcd_id == etcd_id;
    if (!ours || (there != NULL && !kho_id_equal(&there->cluster, &force->cluster)))
        return KEEPER_REFUSE;
    if (there == NULL) {
        if (want == KEEPER_STAGE)
            return !kept || seize ? KEEPER_SWAP_FORCE : KEEPER_REFUSE;
        return want == KEEPER_DECIDE && seize ? KEEPER_SWAP_NEXT : KEEPER_REFUSE;
    }
    if (!kept) { /* the home decides: what is there is a marker, or a handing over we haven't heard
                    of */
        if (want != KEEPER_STAGE)
            return KEEPER_REFUSE;
        /* An older map in which etcd decides: a home handed over, and was lost with who knew. */
        return !map_in_etcd(there)           ? KEEPER_DONE
               : there->epoch > force->epoch ? KEEPER_INSTALL
               : seize                       ? KEEPER_SWAP_FORCE
                                             : KEEPER_REFUSE;
    }
    if (there->epoch > force->epoch)
        return KEEPER_INSTALL;
    if (want == KEEPER_STAGE)
        return seize ? KEEPER_DONE : KEEPER_REFUSE;
    if (there->epoch == force->epoch && there->hash == force->hash)
        return want == KEEPER_DECIDE ? KEEPER_SWAP_NEXT : KEEPER_DONE;
    if (there->epoch == force->epoch && map_in_etcd(there))
        return KEEPER_ADOPT;
    if (there->epoch < force->epoch && !map_in_etcd(there) && force->epoch == force->etcd_since)
        return KEEPER_SWAP_FORCE;
    return want == KEEPER_DECIDE && seize ? KEEPER_SWAP_NEXT : KEEPER_REFUSE;
}

void keeper_stop(struct keeper *keeper)
{
    provider_drop(keeper->op);
    keeper->op = NULL;
    keeper->running = false;
}

static void keeper_end(struct client *client, struct keeper *keeper, int status, struct kho_now now)
{
    keeper_stop(keeper);
    keeper->end(client, keeper, status, now);
}

static void keeper_swapped(struct client *client, struct provider_op *op,
                           const struct provider_report *report, struct kho_now now);
static void keeper_got(struct client *client, struct provider_op *op,
                       const struct provider_report *report, struct kho_now now);

static int keeper_get(struct client *client, struct keeper *keeper)
{
    keeper->op = provider_ask(client, PROVIDER_GET, 0, NULL, 0, keeper_got, keeper);
    return keeper->op != NULL ? 0 : -ENOMEM;
}

static void keeper_swap(struct client *client, struct keeper *keeper, uint64_t revision,
                        const uint8_t *bytes, uint32_t len, struct kho_now now)
{
    keeper->op = provider_ask(client, PROVIDER_SWAP, revision, bytes, len, keeper_swapped, keeper);
    if (keeper->op == NULL)
        keeper_end(client, keeper, -ENOMEM, now);
}

static void keeper_swapped(struct client *client, struct provider_op *op,
                           const struct provider_report *report, struct kho_now now)
{
    struct keeper *keeper = op->owner;
    keeper->op = NULL;
    if (report->status != 0)
        keeper_end(client, keeper, report->status, now);
    else if (report->swapped && keeper->last)
        keeper_end(client, keeper, 0, now);
    else if (keeper_get(client, keeper) != 0)
        keeper_end(client, keeper, -ENOMEM, now);
}

static void keeper_install(struct client *client, struct keeper *keeper,
                           const struct provider_report *report, bool adopt, struct kho_now now)
{
    int rc = adopt ? route_map_adopt(client, report->value, report->len, now)
                   : route_map_install(client, report->value, report->len, now);
    if (rc > 0)
        client->owed_epoch = client->map.epoch; /* etcd alone may have it */
    if (keeper->running)                        /* the newer map may have stopped the owner */
        keeper_end(client, keeper, rc < 0 ? rc : KHO_EEPOCHOLD, now);
}

static void keeper_act(struct client *client, struct keeper *keeper,
                       const struct provider_report *report, const struct map *there,
                       struct kho_now now)
{
    const struct map *force = &client->map;
    keeper->etcd_id = report->etcd_id;
    switch (keeper_judge(keeper->want, keeper->seize, force, there, report->etcd_id)) {
    case KEEPER_SWAP_NEXT:
        keeper->last = true;
        keeper_swap(client, keeper, report->revision, keeper->next, keeper->next_len, now);
        break;
    case KEEPER_SWAP_FORCE:
        keeper->last = keeper->want != KEEPER_DECIDE;
        keeper_swap(client, keeper, report->revision, force->bytes, force->length, now);
        break;
    case KEEPER_INSTALL:
        keeper_install(client, keeper, report, false, now);
        break;
    case KEEPER_ADOPT:
        keeper_install(client, keeper, report, true, now);
        break;
    case KEEPER_DONE:
        keeper_end(client, keeper, 0, now);
        break;
    case KEEPER_REFUSE:
        keeper_end(client, keeper, KHO_EETCDMAP, now);
        break;
    }
}

static void keeper_got(struct client *client, struct provider_op *op,
                       const struct provider_report *report, struct kho_now now)
{
    struct keeper *keeper = op->owner;
    struct map there;
    keeper->op = NULL;
    if (report->status != 0)
        keeper_end(client, keeper, report->status, now);
    else if (client->map.epoch != keeper->epoch || client->map.hash != keeper->hash)
        keeper_end(client, keeper, KHO_EEPOCHOLD, now);
    else if (report->revision == 0)
        keeper_act(client, keeper, report, NULL, now);
    else if (map_decode(report->value, report->len, &there) != 0)
        keeper_end(client, keeper, KHO_EETCDMAP, now);
    else
        keeper_act(client, keeper, report, &there, now);
}

int keeper_start(struct client *client, struct keeper *keeper)
{
    keeper_stop(keeper);
    if (!client->has_provider)
        return KHO_EETCD;
    keeper->epoch = client->map.epoch;
    keeper->hash = client->map.hash;
    int rc = keeper_get(client, keeper);
    keeper->running = rc == 0;
    return rc;
}
