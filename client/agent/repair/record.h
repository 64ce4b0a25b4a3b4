/* job.h: the repair daemon's job record, which `kho status` reads from the reserved collection
 * (health/health_store.h). It decides what the record says and when it is written, and does no I/O.
 *
 * The record is an ordinary write, so it must be rare. A replica that misses it needs a repair, and
 * a shard that receives it makes repairs yield for a second. The record therefore describes only
 * repairs that found work, and its progress is written only every JOB_PROGRESS_MS. */
#ifndef KHO_CLIENT_AGENT_REPAIR_RECORD_H
#define KHO_CLIENT_AGENT_REPAIR_RECORD_H

#include <stdbool.h>

#include <jansson.h>
#include <kho/admin.h>

enum { JOB_PROGRESS_MS = 10000 };

/* The caller initialises this to zero. */
struct job {
    bool running;
    int status; /* of the last repair, whether or not it found work */
    /* These describe the running repair, or else the last one that found work. */
    uint32_t partitions, partitions_done;
    uint64_t records_copied, bytes_copied;
    uint64_t finished_at_ms; /* when that last one ended, in milliseconds since 1970, or 0 */
    /* The last expiry pass that succeeded: when it ended, or 0, and how many records it deleted. */
    uint64_t expiry_at_ms, records_expired;
    uint32_t expiry_failures; /* the passes that have failed since then */
    /* The two members below are for the caller to set. It sets `written` and `written_ms` after it
     * has written the record, and clears `written` to have it written again. */
    bool written;
    uint64_t written_ms;
};

/* Records the progress of a repair that has found work. */
void job_progress(struct job *job, const struct kho_repair_result *result);
/* Records the end of any repair. */
void job_ended(struct job *job, int status, uint64_t now_at_ms);
/* Records the end of an expiry pass. One that was cancelled counts neither way. */
void job_expiry_ended(struct job *job, int status, uint64_t deleted, uint64_t now_at_ms);
/* Returns true if the record should be written now. `writes_accepted` says whether all responding
 * nodes accept writes. If they do not, the record is only refreshed, and not written after each
 * change. Otherwise each write would cause a repair, and each repair a write. */
bool job_due(const struct job *job, bool writes_accepted, uint64_t now_ms);
/* Returns the record, which the caller owns. */
json_t *job_json(const struct job *job, const char *holder, uint64_t now_at_ms);

#endif
