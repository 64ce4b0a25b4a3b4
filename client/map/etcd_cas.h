/* etcd_cas.h: commits a map in etcd with GET and SWAP, and has the rules for evaluating the map
 * that etcd holds.
 *
 * The current map names the map authority (map.h). These rules ensure that there are never two
 * authorities:
 *
 * - An authority node commits the map that hands over to etcd, whose epoch is `etcd_since`. That
 *   map forbids the node to commit a later one. Every client that has it as its current map knows
 *   it completely.
 * - Before the handover, a placeholder is stored under the key (ETCD_CAS_STAGE). It is a map in
 *   which etcd is not the authority. If the key is missing later, etcd has therefore lost data.
 * - The first client to arrive replaces the placeholder with the handover map, even if the admin
 *   who made it has died. Nothing is committed in etcd before that.
 * - From then on, a map is committed when it has been swapped for the map from which it was made.
 * - The map that hands authority back to a node is committed in the same way. It stays under the
 *   key as the placeholder for the next handover.
 *
 * If etcd holds a newer map, the client installs it. If etcd holds an older map than the nodes, it
 * was restored from a backup. If the map names another etcd id, the client is using the wrong etcd.
 * Both cases fail with KHO_EETCDMAP, unless an admin declares etcd's contents permanently lost
 * (`seize`). */
#ifndef KHO_CLIENT_MAP_ETCD_CAS_H
#define KHO_CLIENT_MAP_ETCD_CAS_H

#include "client/base/etcd_op.h"
#include <proto/map.h>

struct etcd_cas;
/* Reports the end of the exchange. `status` is one of:
 * - 0: the goal was reached.
 * - KHO_EEPOCHOLD: the current map has changed, or etcd had a newer map, which is now current.
 * - KHO_EETCD: this client has no etcd configured.
 * - KHO_EETCDMAP: etcd holds an unacceptable map, as described above.
 * - The error of an etcd op. */
typedef void (*etcd_cas_fn)(struct client *client, struct etcd_cas *cas, int status,
                            struct kho_now now);

enum etcd_cas_goal {
    ETCD_CAS_COMMIT = 1, /* replace the current map with `next` */
    ETCD_CAS_STAGE,      /* make sure that the key exists, before a handover */
    ETCD_CAS_SYNC        /* make sure that etcd holds the current map */
};

struct etcd_cas {
    /* The owner zeroes the struct and sets these members. */
    enum etcd_cas_goal goal;
    bool seize;
    const uint8_t *next; /* for ETCD_CAS_COMMIT; borrowed until the exchange ends */
    uint32_t next_len;
    etcd_cas_fn end;
    void *owner;

    uint64_t etcd_id; /* on success, the id of the etcd cluster that responded */

    /* Private to etcd_cas.c. */
    struct etcd_op *op;
    uint64_t epoch, hash; /* of the map that was current at the start */
    bool running;
    bool final_swap; /* the swap in flight completes the exchange */
};

/* Starts the exchange. Returns 0, or KHO_EETCD or -ENOMEM if nothing was started. */
int etcd_cas_start(struct client *client, struct etcd_cas *cas);
/* Abandons the exchange in flight, if any. A zeroed struct is allowed. */
void etcd_cas_stop(struct etcd_cas *cas);

/* --- The rules, for etcd_cas.c and its tests -------------------------------------------------- */

enum etcd_cas_verdict {
    ETCD_CAS_SWAP_NEXT = 1, /* store `next` in etcd */
    ETCD_CAS_SWAP_CURRENT,  /* store the current map in etcd */
    ETCD_CAS_INSTALL,       /* etcd's map is newer, so install it */
    ETCD_CAS_ADOPT,         /* etcd has another map of our epoch, and that is the committed one */
    ETCD_CAS_DONE,
    ETCD_CAS_REFUSE
};
/* Returns the next action. `stored` is the map that etcd holds, or NULL if the key is missing. */
enum etcd_cas_verdict etcd_cas_evaluate(enum etcd_cas_goal goal, bool seize,
                                        const struct map *current, const struct map *stored,
                                        uint64_t etcd_id);

#endif
