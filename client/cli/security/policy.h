/* policy.h: the commands that change the security section of the cluster map, and what they share.
 */
#ifndef KHO_CLIENT_CLI_SECURITY_POLICY_H
#define KHO_CLIENT_CLI_SECURITY_POLICY_H

#include <jansson.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/util/command.h"
#include "client/cli/util/rules.h"

extern const struct command command_cluster_sign;
extern const struct command command_cert_revoke;
extern const struct command command_grant_add;
extern const struct command command_grant_rm;
extern const struct command command_grant_ls;
extern const struct command command_limit;
extern const struct command command_auditor_add;
extern const struct command command_auditor_rm;
extern const struct command command_auditor_ls;
extern const struct command command_node_destroyed;

/* Returns a view of the client's map, which is valid until the event loop runs again. */
struct kho_map policy_map(const struct connection *connection);
/* Returns the certificate directory that the connection uses, or NULL. */
const char *policy_certs(const struct args *args, const struct connection *connection);
/* Commits a change. On success, *ret_changed says whether that took a new epoch. Returns 0, or a
 * status after printing an error that starts with "cannot ACTION". */
int policy_commit(struct connection *connection, struct kho_security_change change,
                  const char *action, bool *ret_changed);
/* Sets the command's JSON result to `members`, which it takes over, with "changed" and "epoch". */
void policy_json_result(const struct connection *connection, json_t *members, bool changed);

/* The cause and the remedy if a command needs a signed map. */
#define POLICY_NOT_SECURED                                                                         \
    "the cluster is not secured; only 'kho cluster init' with --certs creates a secured cluster"

/* Parses a list such as "read,write". Returns false after printing an error. */
bool policy_parse_rights(const char *text, uint32_t *ret_rights);
json_t *policy_grant_json(const struct kho_map *map, const struct kho_grant *grant);
json_t *policy_limit_json(const struct kho_limit *limit);

/* These list the entries of one service, or of all if `service` is NULL. The tables are omitted if
 * they are empty, and `separate` puts an empty line before them. */
void policy_print_grants(const struct kho_map *map, const char *service, bool separate);
void policy_print_limits(const struct kho_map *map, const char *service, bool separate);
json_t *policy_grants_json(const struct kho_map *map, const char *service);
json_t *policy_limits_json(const struct kho_map *map, const char *service);

void policy_print_auditors(const struct kho_map *map, bool separate);

/* These show the whole section. policy_print() prints nothing for an unsigned map. */
void policy_print(const struct kho_map *map);
json_t *policy_json(const struct kho_map *map);

#endif
