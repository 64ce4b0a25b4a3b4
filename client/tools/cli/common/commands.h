/* commands.h: the descriptors of all commands, which main.c lists and dispatches to. */
#ifndef KHO_CLIENT_TOOLS_CLI_COMMON_COMMANDS_H
#define KHO_CLIENT_TOOLS_CLI_COMMON_COMMANDS_H

#include <internal/program/args.h>

/* X(descriptor, heading), in the order of `kho help`. A heading starts a group. */
#define ALL_COMMANDS(X)                                                                            \
    X(command_put, "Records")                                                                      \
    X(command_get, NULL)                                                                           \
    X(command_stat, NULL)                                                                          \
    X(command_del, NULL)                                                                           \
    X(command_append, NULL)                                                                        \
    X(command_ls, NULL)                                                                            \
    X(command_feed, NULL)                                                                          \
    X(command_import, NULL)                                                                        \
    X(command_export, NULL)                                                                        \
    X(command_collection_create, "Collections")                                                    \
    X(command_collection_set, NULL)                                                                \
    X(command_collection_ls, NULL)                                                                 \
    X(command_collection_rename, NULL)                                                             \
    X(command_collection_drop, NULL)                                                               \
    X(command_collection_undrop, NULL)                                                             \
    X(command_collection_reopen, NULL)                                                             \
    X(command_trash_ls, NULL)                                                                      \
    X(command_trash_empty, NULL)                                                                   \
    X(command_trash_forget, NULL)                                                                  \
    X(command_sweep, NULL)                                                                         \
    X(command_backup_create, "Backup and mirror")                                                  \
    X(command_backup_ls, NULL)                                                                     \
    X(command_backup_verify, NULL)                                                                 \
    X(command_backup_prune, NULL)                                                                  \
    X(command_backup_status, NULL)                                                                 \
    X(command_backup_release, NULL)                                                                \
    X(command_restore, NULL)                                                                       \
    X(command_undo, NULL)                                                                          \
    X(command_mirror_sync, NULL)                                                                   \
    X(command_mirror_promote, NULL)                                                                \
    X(command_mirror_forget, NULL)                                                                 \
    X(command_cluster_fence, NULL)                                                                 \
    X(command_cluster_unfence, NULL)                                                               \
    X(command_status, "Health and repair")                                                         \
    X(command_waiver_add, NULL)                                                                    \
    X(command_waiver_rm, NULL)                                                                     \
    X(command_verify, NULL)                                                                        \
    X(command_repair, NULL)                                                                        \
    X(command_expire, NULL)                                                                        \
    X(command_debug_bundle, NULL)                                                                  \
    X(command_cluster_init, "Cluster")                                                             \
    X(command_cluster_map, NULL)                                                                   \
    X(command_cluster_rebalance, NULL)                                                             \
    X(command_cluster_set_replicas, NULL)                                                          \
    X(command_cluster_set_authority, NULL)                                                         \
    X(command_cluster_accept_loss, NULL)                                                           \
    X(command_node_add, "Nodes")                                                                   \
    X(command_node_ok_to_stop, NULL)                                                               \
    X(command_node_drain, NULL)                                                                    \
    X(command_node_undrain, NULL)                                                                  \
    X(command_node_rm, NULL)                                                                       \
    X(command_node_replace, NULL)                                                                  \
    X(command_node_readmit, NULL)                                                                  \
    X(command_node_destroyed, NULL)                                                                \
    X(command_node_set_weight, NULL)                                                               \
    X(command_node_set_zone, NULL)                                                                 \
    X(command_node_set_address, NULL)                                                              \
    X(command_ca_create, "Certificates")                                                           \
    X(command_ca_rotate, NULL)                                                                     \
    X(command_ca_retire, NULL)                                                                     \
    X(command_cert_issue, NULL)                                                                    \
    X(command_cert_show, NULL)                                                                     \
    X(command_cert_revoke, NULL)                                                                   \
    X(command_cluster_sign, "Access control")                                                      \
    X(command_grant_add, NULL)                                                                     \
    X(command_grant_rm, NULL)                                                                      \
    X(command_grant_ls, NULL)                                                                      \
    X(command_auditor_add, NULL)                                                                   \
    X(command_auditor_rm, NULL)                                                                    \
    X(command_auditor_ls, NULL)                                                                    \
    X(command_limit_set, NULL)                                                                     \
    X(command_limit_ls, NULL)                                                                      \
    X(command_policy_export, NULL)                                                                 \
    X(command_policy_apply, NULL)                                                                  \
    X(command_key_add, "Encryption at rest")                                                       \
    X(command_key_ls, NULL)                                                                        \
    X(command_key_rm, NULL)                                                                        \
    X(command_audit_collect, "Audit log")                                                          \
    X(command_audit_verify, NULL)                                                                  \
    X(command_audit_who, NULL)                                                                     \
    X(command_audit_events, NULL)                                                                  \
    X(command_erase, "Erasure and holds")                                                          \
    X(command_receipt_verify, NULL)                                                                \
    X(command_receipt_advance, NULL)                                                               \
    X(command_hold_add, NULL)                                                                      \
    X(command_hold_ls, NULL)                                                                       \
    X(command_hold_release, NULL)                                                                  \
    X(command_local_up, "Local test cluster")                                                      \
    X(command_local_down, NULL)                                                                    \
    X(command_local_status, NULL)                                                                  \
    X(command_local_start, NULL)                                                                   \
    X(command_local_stop, NULL)                                                                    \
    X(command_local_kill, NULL)

#define COMMAND_DECLARE(descriptor, heading) extern const struct command descriptor;
ALL_COMMANDS(COMMAND_DECLARE)
#undef COMMAND_DECLARE

#endif
