/* health_store.h: the reserved collection kho.health, in which kho's own programs keep small
 * records about the cluster. The first probe creates it. Its keys are:
 *
 *   probe/N      a record that probes overwrite and read back; see probe.h
 *   nodes/down   a JSON object that says since when each node is down; see downtime.h
 *   job/repair   a JSON object that the repair daemon writes. It has the members of "jobs.repair"
 *                in client/doc/status-json.md, except for "stale".
 *   backup/NAME  a JSON object on the latest backup of the collection NAME; see job_record.h
 *   mirror/NAME  a JSON object on its mirror, in both the source and the target cluster
 *
 * All records are advisory. A reader must tolerate a record that is missing or malformed. */
#ifndef KHO_CLIENT_CLI_HEALTH_HEALTH_STORE_H
#define KHO_CLIENT_CLI_HEALTH_HEALTH_STORE_H

#include <jansson.h>

#include "client/cli/cluster/connect.h"
#include "client/ops/health/job_record.h"
#include "client/ops/health/reserved.h"

/* Prints an error and returns true if the collection is reserved. A command that would change the
 * collection then exits with EXIT_USAGE. */
bool refuse_reserved_collection(const char *name);

/* Returns the time in milliseconds since 1970, for the members named *_at_ms. */
uint64_t health_now_ms(void);

/* Starts to write `value` (borrowed) under `key`, and does not wait for the outcome, so it may be
 * called from a callback. Returns 0, KHO_ENOCOLLECTION if the client's map lacks the collection, or
 * an error of kho_put(). To create the collection, call connection_create_collection(). */
int health_store_put(struct connection *connection, const char *key, const json_t *value);

#endif
