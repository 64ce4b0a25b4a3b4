/* commands.h: the descriptors of all commands, which main.c lists and dispatches to. */
#ifndef KHO_CLIENT_CLI_COMMANDS_COMMANDS_H
#define KHO_CLIENT_CLI_COMMANDS_COMMANDS_H

#include "client/cli/util/command.h"

extern const struct command command_put;
extern const struct command command_get;
extern const struct command command_stat;
extern const struct command command_del;
extern const struct command command_append;
extern const struct command command_ls;
extern const struct command command_collection_create;
extern const struct command command_collection_set;
extern const struct command command_collection_drop;
extern const struct command command_collection_ls;
extern const struct command command_collection_rename;
extern const struct command command_status;
extern const struct command command_monitor;
extern const struct command command_verify;
extern const struct command command_repair;
extern const struct command command_expire;
extern const struct command command_debug_bundle;
extern const struct command command_cluster_init;
extern const struct command command_cluster_map;
extern const struct command command_cluster_rebalance;
extern const struct command command_cluster_set_authority;
extern const struct command command_node_readmit;
extern const struct command command_node_add;
extern const struct command command_node_ok_to_stop;
extern const struct command command_node_drain;
extern const struct command command_node_set_address;
extern const struct command command_node_remove;
extern const struct command command_node_undrain;
extern const struct command command_node_replace;
extern const struct command command_node_reweight;
extern const struct command command_node_set_zone;
extern const struct command command_local_up;
extern const struct command command_local_down;
extern const struct command command_local_status;
extern const struct command command_local_stop;
extern const struct command command_local_kill;
extern const struct command command_local_start;

#endif
