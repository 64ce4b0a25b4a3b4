/* status_record.h: the repair daemon's job record, which `kho status` reads from the reserved
 * collection (ops/cluster/reserved.h). It decides what the record says and when it is written, and
 * does no I/O.
 *
 * The record is an ordinary write, so it must be rare. A replica that misses it needs a repair, and
 * a shard that receives it looks busy, which pauses repairs for a second. The record therefore
 * describes only repairs that found work, and its progress is written only every
 * RECORD_PROGRESS_MS. */
#ifndef KHO_CLIENT_TOOLS_AGENT_REPAIR_STATUS_RECORD_H
#define KHO_CLIENT_TOOLS_AGENT_REPAIR_STATUS_RECORD_H

#include <internal/api/admin.h>

#include "client/tools/object/sweep.h"
#include "client/tools/ops/health/job_record.h"

enum { RECORD_PROGRESS_MS = 10000 };

/* The end of a pass's log line if its status does not show a failure of its progress. */
#define PASS_PART_FAILED "; a part of this pass has failed, and the next pass tries that again"

/* The state from which the job record is built. The caller initialises it to zero. */
struct record {
    bool inherited;    /* record_inherit() has been called */
    uint64_t begun_ms; /* when the running repair first reported progress */
    bool running;
    int status;                  /* the status of the last repair, whether or not it found work */
    struct repair_record counts; /* the record's counters and times; record_get() adds the rest */
    /* The caller sets these two after it has stored the record in the cluster. Clearing `written`
     * requests another write. */
    bool written;
    uint64_t written_ms;
};

/* Takes over the results and the unfinished passes of the expiry and the sweep from the `len` bytes
 * that the previous daemon has stored. They may be missing or malformed. */
void record_inherit(struct record *record, const void *bytes, size_t len);
/* Records the position of a running pass, for the next regular write. A `collection` of 0 means
 * that it has none yet. */
void record_pass_reached(struct pass_progress *pass, uint32_t collection,
                         const struct kho_cursor *cursor, uint64_t now_at_ms);
/* Records the progress of a repair that has found work. */
void record_progress(struct record *record, const struct kho_repair_result *result,
                     uint64_t now_ms);
/* Records the end of a repair, whether or not it found work. */
void record_ended(struct record *record, int status, uint64_t now_at_ms);
/* Records the end of an expiry pass. A cancelled pass is neither a success nor a failure, and
 * remains unfinished. A resumed one is a failure if its progress says that an earlier part was. */
void record_expiry_ended(struct record *record, int status, uint64_t deleted, uint64_t now_at_ms);
/* The same for a sweep. One that fails before its first collection also remains unfinished. */
void record_sweep_ended(struct record *record, const struct sweep_result *result,
                        uint64_t now_at_ms);
/* Returns true if the record should be written now. If `writes_accepted` is false, some node
 * refuses writes, and the record is written only every HEALTH_JOB_REFRESH_MS. Otherwise each write
 * would cause a repair, and each repair would cause another write. */
bool record_due(const struct record *record, bool writes_accepted, uint64_t now_ms);
struct repair_record record_get(const struct record *record, const char *holder,
                                uint64_t now_at_ms);

#endif
