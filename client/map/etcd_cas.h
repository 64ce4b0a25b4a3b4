/* keeper.h: has etcd decide: the exchange of GET and SWAP by which a map takes the place of the one
 * in force, and the rules by which what etcd holds is judged.
 *
 * The map in force says who decides (map.h). What makes two deciders impossible:
 *   - A home decides the map that hands over to etcd (etcd_since is its epoch), and none after it:
 *     the map in force forbids it. So that map is known, whole, to whoever finds it in force.
 *   - Before that, a value is put under the key (STAGE). It only marks that this etcd has never
 *     lost what it was given: a key that isn't there later is a loss, never a beginning.
 *   - The map that hands over then takes the place of the marker (a map in which etcd doesn't
 *     decide), by whoever comes first, also where its mover died; nothing was decided in etcd
 * before.
 *   - After that a map is decided when it was swapped for the one that it was made from.
 *   - Handing back to a home is such a map, too: one in which etcd doesn't decide any more. It
 * stays under the key, and is the marker of the next handing over. A map that etcd holds and that
 * is newer is put in force. Where etcd holds an older one than the nodes do, it was restored from a
 * copy; where the map names another etcd's id, the wrong one was asked: both are refused
 * (KHO_EETCDMAP), unless an admin says that what etcd held is lost for good
 * (`seize`). */
#ifndef KHO_CLIENT_KEEPER_H
#define KHO_CLIENT_KEEPER_H

#include "client/base/etcd_op.h"
#include <proto/map.h>

struct keeper;
/* 0: done. KHO_EEPOCHOLD: etcd's map was newer, or the map in force has changed: it is in force
 * now. KHO_EETCD: this client has no provider. KHO_EETCDMAP: see above. Or the provider's. */
typedef void (*keeper_fn)(struct client *client, struct keeper *keeper, int status,
                          struct kho_now now);

enum keeper_want {
    KEEPER_DECIDE = 1, /* `next` takes the place of the map in force */
    KEEPER_STAGE,      /* the key is there, for a handing over */
    KEEPER_SETTLE      /* etcd holds the map in force */
};

struct keeper {
    /* Filled by the owner, who zeroes it first. */
    enum keeper_want want;
    bool seize;
    const uint8_t *next; /* DECIDE; lent until the end */
    uint32_t next_len;
    keeper_fn end;
    void *owner;

    uint64_t etcd_id; /* of the etcd that answered, at the end with 0 */

    /* The keeper's own. */
    struct provider_op *op;
    uint64_t epoch, hash; /* of the map in force when it began */
    bool running;
    bool last; /* what is being swapped in is the end of it */
};

/* 0; KHO_EETCD, -ENOMEM: nothing happened. */
int keeper_start(struct client *client, struct keeper *keeper);
/* Forgets what is under way. Takes a zeroed one. */
void keeper_stop(struct keeper *keeper);

/* --- The rules, for keeper.c and its tests ---------------------------------------------------- */

enum keeper_verdict {
    KEEPER_SWAP_NEXT = 1, /* put `next` there */
    KEEPER_SWAP_FORCE,    /* put the map in force there */
    KEEPER_INSTALL,       /* what is there is newer: put it in force */
    KEEPER_ADOPT,         /* another of the same epoch: etcd's is the decided one */
    KEEPER_DONE,
    KEEPER_REFUSE
};
/* `there`: what etcd holds, NULL: nothing. */
enum keeper_verdict keeper_judge(enum keeper_want want, bool seize, const struct map *force,
                                 const struct map *there, uint64_t etcd_id);

#endif
