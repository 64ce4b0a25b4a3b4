/* policy_print.h: shared code of the commands that change the security section of the cluster map.
 */
#ifndef KHO_CLIENT_TOOLS_CLI_SECURITY_POLICY_PRINT_H
#define KHO_CLIENT_TOOLS_CLI_SECURITY_POLICY_PRINT_H

#include <jansson.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/ops/policy/policy.h"

/* The part of a command that needs the cluster. It returns an exit code. */
typedef int policy_step(const struct args *args, struct connection *connection,
                        struct kho_security_change *change);
/* Connects to the cluster, calls `step` with `change`, and returns an exit code. */
int policy_run(const struct args *args, policy_step *step, struct kho_security_change *change);
/* Takes ownership of `members`, adds "changed" and "epoch", and makes it the JSON result. */
void policy_json_result(const struct connection *connection, json_t *members, bool changed);

json_t *policy_grant_json(const struct kho_map *map, const struct kho_grant *grant);
json_t *policy_limit_json(const struct kho_limit *limit);

/* These list the entries of one service and one purpose, where NULL stands for all. The tables are
 * omitted if they are empty, and `separate` puts an empty line before them. */
void policy_print_grants(const struct kho_map *map, const char *service, const char *purpose,
                         bool separate);
void policy_print_limits(const struct kho_map *map, const char *service, bool separate);
json_t *policy_grants_json(const struct kho_map *map, const char *service, const char *purpose);
json_t *policy_limits_json(const struct kho_map *map, const char *service);

void policy_print_auditors(const struct kho_map *map, bool separate);

/* These show the map's security section. policy_print() prints nothing for an unsigned map. */
void policy_print(const struct kho_map *map);
json_t *policy_json(const struct kho_map *map);
/* Returns the names of the auditors as a list. */
json_t *policy_auditors_json(const struct kho_map *map);

#endif
