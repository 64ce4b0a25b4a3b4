/* plan_print.h: shows the plan of a policy as text and as JSON. */
#ifndef KHO_CLIENT_TOOLS_CLI_SECURITY_PLAN_PRINT_H
#define KHO_CLIENT_TOOLS_CLI_SECURITY_PLAN_PRINT_H

#include <stdio.h>

#include <jansson.h>

#include "client/tools/ops/policy/plan.h"

/* Prints one line per step, which starts with "add", "change", "remove" or "leave". */
void plan_print(FILE *out, const struct policy_plan *plan);
/* Returns the steps as an array. */
json_t *plan_json(const struct policy_plan *plan);

#endif
