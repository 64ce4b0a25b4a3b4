/* findings.h: draws the conclusions from a snapshot's measurements: its problems, its warnings, its
 * final verdict and the next step. Nothing here does I/O. */
#ifndef KHO_CLIENT_CLI_HEALTH_FINDINGS_H
#define KHO_CLIENT_CLI_HEALTH_FINDINGS_H

#include <stdbool.h>

#include <jansson.h>

/* Returns an element of "problems", which the caller owns. `node` and `cause` may be NULL. */
json_t *findings_problem(const char *code, const char *node, const char *cause, const char *format,
                         ...) __attribute__((format(printf, 4, 5)));

/* Completes "problems", sets "warnings" and "next", and lowers "health" if the probe has failed or
 * a rebalance is blocked. It takes ownership of `map_warnings`, the result of topology_warnings().
 */
void findings_add(json_t *snapshot, json_t *map_warnings);
/* Sets "next" to the step that addresses the most urgent problem or warning, or to null. */
void findings_add_next(json_t *snapshot);
/* Returns true if no node of the snapshot is reachable. */
bool findings_no_node_responds(const json_t *snapshot);

#endif
