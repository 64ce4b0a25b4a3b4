/* commands.h: the descriptors of all commands, which main.c lists and dispatches to. */
#ifndef KHO_CLIENT_CLI_COMMON_COMMANDS_H
#define KHO_CLIENT_CLI_COMMON_COMMANDS_H

#include <internal/program/args.h>

/* Records */
extern const struct command command_put;
extern const struct command command_get;
extern const struct command command_stat;
extern const struct command command_del;
extern const struct command command_append;
extern const struct command command_ls;
extern const struct command command_feed;
extern const struct command command_import;
extern const struct command command_export;

/* Collections */
extern const struct command command_collection_create;
extern const struct command command_collection_set;
extern const struct command command_collection_ls;
extern const struct command command_collection_rename;
extern const struct command command_collection_drop;

/* Backup and mirror */
extern const struct command command_backup;
extern const struct command command_restore;
extern const struct command command_mirror;

/* Health and repair */
extern const struct command command_status;
extern const struct command command_monitor;
extern const struct command command_verify;
extern const struct command command_repair;
extern const struct command command_expire;
extern const struct command command_debug_bundle;

/* Cluster */
extern const struct command command_cluster_init;
extern const struct command command_cluster_map;
extern const struct command command_cluster_rebalance;
extern const struct command command_cluster_set_authority;

/* Nodes */
extern const struct command command_node_add;
extern const struct command command_node_ok_to_stop;
extern const struct command command_node_drain;
extern const struct command command_node_undrain;
extern const struct command command_node_remove;
extern const struct command command_node_replace;
extern const struct command command_node_readmit;
extern const struct command command_node_destroyed;
extern const struct command command_node_reweight;
extern const struct command command_node_set_zone;
extern const struct command command_node_set_address;

/* Certificates */
extern const struct command command_cert_ca;
extern const struct command command_cert_issue;
extern const struct command command_cert_show;
extern const struct command command_cert_revoke;

/* Access control */
extern const struct command command_cluster_sign;
extern const struct command command_grant_add;
extern const struct command command_grant_rm;
extern const struct command command_grant_ls;
extern const struct command command_auditor_add;
extern const struct command command_auditor_rm;
extern const struct command command_auditor_ls;
extern const struct command command_limit;

/* Encryption at rest */
extern const struct command command_key_add;
extern const struct command command_key_ls;
extern const struct command command_key_rm;

/* Audit log */
extern const struct command command_audit_collect;
extern const struct command command_audit_verify;
extern const struct command command_audit_who;
extern const struct command command_audit_events;

/* Erasure */
extern const struct command command_erase;
extern const struct command command_receipt_check;

/* Local test cluster */
extern const struct command command_local_up;
extern const struct command command_local_down;
extern const struct command command_local_status;
extern const struct command command_local_start;
extern const struct command command_local_stop;
extern const struct command command_local_kill;

#endif
