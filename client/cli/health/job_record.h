/* job_record.h: checks a job record from the reserved collection, which any client can write. */
#ifndef KHO_CLIENT_CLI_HEALTH_JOB_RECORD_H
#define KHO_CLIENT_CLI_HEALTH_JOB_RECORD_H

#include <stdint.h>

#include <jansson.h>

/* Returns the snapshot's "jobs.repair" for a job record, which may be NULL. The caller owns the
 * result. It has only the documented members, and a member of the wrong type is null. It is null as
 * a whole if the record has no valid state or time. */
json_t *job_record_json(const json_t *record, uint64_t now_ms);

#endif
