/* etcd_cas.h: commits a map in etcd with GET and SWAP, and has the rules for evaluating the map
 * that etcd holds. One such sequence of GETs and SWAPs is called an exchange.
 *
 * The current map names the map authority (map.h). A handover moves the authority from a node to
 * etcd, or back. These rules ensure that there are never two authorities:
 *
 * - The authority node commits the handover map, which names etcd as the authority and has the
 *   epoch `etcd_since`. That map forbids the node to commit a later one. Every client whose current
 *   map is the handover map has all of its bytes, and so can store it in etcd.
 * - Before the handover, a placeholder is stored under the etcd key (ETCD_CAS_STAGE). It is a map
 *   in which etcd is not the authority. If the key is missing later, etcd has therefore lost data.
 * - The first client that finds the placeholder replaces it with the handover map, even if the
 *   admin who made that map has died. Nothing is committed in etcd before that.
 * - From then on, a map is committed when a SWAP has stored it in place of the map from which it
 *   was derived.
 * - The map that hands authority back to a node is committed in the same way. It stays under the
 *   key as the placeholder for the next handover.
 *
 * If etcd holds a newer map, the client installs it. If etcd holds an older map than the nodes,
 * etcd was restored from a backup. If the current map names another etcd id, the client is using
 * the wrong etcd. These last two cases fail with KHO_EETCDMAP, unless `overwrite_etcd` is set. An
 * admin sets it to declare that etcd's contents are permanently lost. */
#ifndef KHO_CLIENT_LIB_MAP_ETCD_CAS_H
#define KHO_CLIENT_LIB_MAP_ETCD_CAS_H

#include "client/lib/base/etcd_op.h"
#include <internal/proto/map.h>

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
    ETCD_CAS_STAGE,      /* make sure that the key exists, before etcd becomes the authority */
    ETCD_CAS_SYNC        /* make sure that etcd holds the current map */
};

struct etcd_cas {
    /* The owner zeroes the struct and sets these members. */
    enum etcd_cas_goal goal;
    bool overwrite_etcd;
    const uint8_t *next; /* for ETCD_CAS_COMMIT; borrowed until the exchange ends */
    uint32_t next_len;
    etcd_cas_fn end;
    void *owner;

    uint64_t etcd_id; /* on success, the id of the etcd cluster that responded */
    bool in_doubt;    /* the exchange has failed in a SWAP that may have been applied */

    /* Private to etcd_cas.c. */
    struct etcd_op *op;
    uint64_t epoch, hash; /* identify the map that was current when the exchange started */
    bool running;
    bool refused;    /* etcd has refused a SWAP of this exchange */
    bool final_swap; /* if the SWAP in flight succeeds, the goal is reached */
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
    /* etcd's map has our epoch but differs from ours. etcd's is the committed one, so adopt it. */
    ETCD_CAS_ADOPT,
    ETCD_CAS_DONE,
    ETCD_CAS_REFUSE
};
/* Returns the next action. `stored` is the map that etcd holds, or NULL if the key is missing. */
enum etcd_cas_verdict etcd_cas_evaluate(enum etcd_cas_goal goal, bool overwrite_etcd,
                                        const struct map *current, const struct map *stored,
                                        uint64_t etcd_id);

#endif
