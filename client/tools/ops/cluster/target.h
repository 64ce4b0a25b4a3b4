/* target.h: says which cluster to connect to, and as whom. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_TARGET_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_TARGET_H

#include <stdbool.h>
#include <stdint.h>

#include <internal/api/lane.h>
#include <kho/kho.h>
#include <kho/observe.h>
#include <kho/queue.h>

#include "client/tools/ops/base/error.h"

enum { CONNECT_DEADLINE_MS = 10000 };

/* Every member but `seeds` and `deadline_ms` may be NULL. The strings are borrowed. */
struct target {
    const char *seeds; /* "HOST:PORT,..." */
    /* The directory of a local cluster. Only nodes of that cluster are then accepted, and it
     * supplies the defaults for `certs` and the etcd endpoints. */
    const char *local_dir;
    const char *certs, *purpose, *actor;
    const char *bulk_rate; /* the option of that name in <kho/options.h> */
    unsigned lanes;        /* how many lanes a job runs at a time (lanes.h); 0 for the default */
    struct kho_lane lane;  /* zero unless lane_target() has set it */
    struct target_etcd {
        const char *endpoints, *user, *password, *ca, *cert, *key;
    } etcd;
    uint32_t deadline_ms; /* the timeout of the connection attempt, and of each call */
    bool needs_all_nodes; /* a slow node gets `deadline_ms` too (kho_options_need_all_nodes()) */
    bool is_service;      /* the nodes treat the client as a service, and not as a tool */
    bool lingers;         /* connection_close() waits for every replica until the writes time out */
    bool is_brief;        /* the client makes only a few calls (kho_stagger_seeds()) */
    kho_event_cb on_event; /* receives the client's events, with NULL as its argument */
    char *owned_seeds, *owned_password; /* the strings that target_fini() frees */
};

/* Frees `owned_seeds` and `owned_password`. Do not call it for a copy of a target. */
void target_fini(struct target *target);
/* Returns the certificate directory that a connection uses, or NULL if it uses none. */
const char *target_certs(const struct target *target);
/* Creates the options of a client, which the caller destroys. Returns 0, or an error of
 * kho_options_set() if the certificate cannot be used. */
int target_options(const struct target *target, struct kho_options **ret_options,
                   struct ops_error *error);
/* Works like connection_open_queue(), for the cluster with this id. */
int target_open_queue(const struct target *target, const uint8_t cluster[16],
                      struct kho_queue **ret_queue);

#endif
