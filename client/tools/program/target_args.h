/* target_args.h: finds the cluster, the certificate and etcd in the options of a command or a job.
 */
#ifndef KHO_CLIENT_TOOLS_PROGRAM_TARGET_ARGS_H
#define KHO_CLIENT_TOOLS_PROGRAM_TARGET_ARGS_H

#include "client/tools/ops/cluster/target.h"

struct args;

/* A command that has an option --max-rate is a bulk job: it does not time out while data is moving.
 * This is that option for the commands that have no throttle of their own. */
extern const char bulk_rate_help[];
#define BULK_RATE_OPTION {"max-rate", "SIZE", bulk_rate_help}

/* The option of the commands and jobs that work in lanes (lanes.h). */
#define LANES_OPTION                                                                               \
    {"lanes", "N", "Work in this many parallel lanes (default: by cores, memory and shards)."}

/* Fills in the target from the option "cluster", or else from the local cluster, and checks it. The
 * target borrows strings from `args`, and the caller calls target_fini() if this succeeds. Every
 * failure is an error in the options, even if its status is that of an unreadable file. */
int target_from_args(const struct args *args, struct target *ret_target, struct ops_error *error);
/* Returns true if an option, the environment, a file or the current directory names a cluster. */
bool target_is_named(const struct args *args);
/* Like target_from_args(), but with these seeds and this local directory, which may be NULL. Both
 * are borrowed. */
int target_from_args_at(const struct args *args, const char *seeds, const char *local_dir,
                        struct target *ret_target, struct ops_error *error);

/* Role masks: the roles that may read the nodes' statistics, and those that may change the map. */
#define ROLES_OBSERVING (1u << KHO_ROLE_MONITOR | 1u << KHO_ROLE_AUDITOR | 1u << KHO_ROLE_ADMIN)
#define ROLES_ADMIN     (1u << KHO_ROLE_ADMIN)
/* Fails with KHO_EDENIED if `option` names a certificate whose role is not among `roles`. The nodes
 * enforce roles, and this check only gives an early error, so unreadable files pass it. */
int role_check(const struct args *args, const char *option, unsigned roles,
               struct ops_error *error);
/* Returns true if --certs names the certificate of an auditor. */
bool certs_are_auditors(const struct args *args);

#endif
