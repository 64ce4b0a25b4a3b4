/* job_record.h: checks a job record from the reserved collection, which any client can write. */
#ifndef KHO_CLIENT_CLI_HEALTH_JOB_RECORD_H
#define KHO_CLIENT_CLI_HEALTH_JOB_RECORD_H

#include <stdint.h>

#include <jansson.h>

/* Returns the snapshot's "jobs.repair" for a job record, which may be NULL. The caller owns the
 * result. It has only the documented members, and a member of the wrong type is null. It is null as
 * a whole if the record has no valid state or time. */
json_t *job_record_json(const json_t *record, uint64_t now_ms);

/* These return the members "jobs.backups" and "jobs.mirrors" in the same way. `reports` has the
 * records by the names of their collections, and may be NULL. The oldest backup and the mirror with
 * the longest lag come first. */
json_t *job_backups_json(json_t *reports, uint64_t now_ms);
json_t *job_mirrors_json(json_t *reports, uint64_t now_ms);

#endif
