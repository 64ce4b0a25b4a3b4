/* sweeper.c: see sweeper.h. Only the daemon's own thread logs. */
#include "client/tools/agent/repair/sweeper.h"

#include <stdlib.h>

#include <internal/base/clock.h>

#include "client/tools/agent/repair/sweep_schedule.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/program/job.h"
#include "client/tools/program/jobs/repair_common.h"

enum { PASSES_PER_GRACE = 6 };

static pthread_mutex_t position_lock = PTHREAD_MUTEX_INITIALIZER;

static bool proceed(const struct sweep_result *so_far, void *arg)
{
    struct sweeper *sweeper = arg;
    pthread_mutex_lock(&position_lock);
    sweeper->position = so_far->position;
    sweeper->failed = so_far->failed > 0;
    pthread_mutex_unlock(&position_lock);
    return !sweeper->cancelled;
}

static void position_note(const struct sweeper *sweeper, struct record *record)
{
    pthread_mutex_lock(&position_lock);
    record_pass_reached(&record->counts.sweep, sweeper->position.collection,
                        &sweeper->position.cursor, wall_clock_ms());
    record->counts.sweep.failed |= sweeper->failed;
    pthread_mutex_unlock(&position_lock);
}

static void *pass_run(void *arg)
{
    struct sweeper *sweeper = arg;
    (void)sweep_pass(&sweeper->sweep, sweeper->queue, &sweeper->options, &sweeper->result);
    sweeper->ended = true;
    return NULL;
}

static void pass_report(struct sweeper *sweeper, struct record *record)
{
    const struct sweep_result *r = &sweeper->result;
    struct small_text time, deleted, bytes, aborted;
    bool failed = r->status != 0 && r->status != KHO_ECANCELED;
    char *error = failed ? sweep_error_text(r, false) : NULL;
    const char *suffix = failed ? "; " : record->counts.sweep.failed ? PASS_PART_FAILED : "";

    /* A pass that has changed nothing is logged only if its status is new. */
    if (r->deleted + r->uploads_aborted > 0 || r->status != sweeper->status ||
        (!failed && record->counts.sweep.failed))
        logger_event(suffix[0] != '\0' ? LEVEL_ERROR : LEVEL_INFO, "sweep_ended", r->status,
                     sweep_result_json(r),
                     "sweep %s after %s: %s unused records (%s) deleted, %s uploads aborted%s%s",
                     r->status == KHO_ECANCELED ? "was interrupted" : "ended",
                     human_seconds((double)(clock_ms() - sweeper->begun_ms) / 1000, &time),
                     human_count(r->deleted, &deleted), human_bytes(r->deleted_bytes, &bytes),
                     human_count(r->uploads_aborted, &aborted), suffix, failed ? error : "");
    free(error);

    record_sweep_ended(record, r, wall_clock_ms());
    sweeper->status = r->status;

    /* An interrupted pass stays due. */
    if (r->status != KHO_ECANCELED)
        sweeper->next_ms = clock_ms() + sweeper->wanted.grace_ms / PASSES_PER_GRACE;
}

/* Starts a pass, if the cluster has something to sweep. Returns 0 or an error. */
static int pass_start(struct sweeper *sweeper, const struct connection *connection,
                      struct repair_record *counts)
{
    struct kho_cluster_info info;
    bool needed = false;
    int status = kho_cluster(connection->client, &info);
    for (size_t i = 0; status == 0 && i < info.collection_count; i++)
        needed |= object_collection_is_live(&info.collections[i]);
    if (!needed) {
        /* The failures of a collection that is gone must not be reported for ever. */
        counts->sweep = (struct pass_progress){0};
        counts->sweep_failures = 0;
        return 0;
    }

    sweeper->begun_ms = clock_ms();
    if (sweeper->queue == NULL &&
        (status = connection_open_queue(connection, &sweeper->queue)) != 0)
        return status;

    /* The thread gets a copy of the options, because a reload may change `wanted`. */
    sweeper->options = sweeper->wanted;
    sweeper->options.load = sweep_schedule_load;
    sweeper->options.store = sweep_schedule_store;
    sweeper->options.proceed = proceed;
    sweeper->options.arg = sweeper;

    sweeper->position = (struct sweep_position){0};
    sweeper->ended = sweeper->cancelled = sweeper->failed = false;
    status = -pthread_create(&sweeper->thread, NULL, pass_run, sweeper);
    sweeper->running = status == 0;
    return status;
}

void sweeper_poll(struct sweeper *sweeper, const struct connection *connection, bool may_start,
                  struct record *record)
{
    if (sweeper->running)
        position_note(sweeper, record);
    if (sweeper->running && sweeper->ended) {
        pthread_join(sweeper->thread, NULL);
        sweeper->running = false;
        pass_report(sweeper, record);
    }

    if (sweeper->running || !may_start || clock_ms() < sweeper->next_ms)
        return;
    int status = pass_start(sweeper, connection, &record->counts);
    if (status != 0) {
        sweeper->result = (struct sweep_result){.status = status};
        pass_report(sweeper, record);
    }
}

void sweeper_cancel(struct sweeper *sweeper)
{
    sweeper->cancelled = true;
}

void sweeper_fini(struct sweeper *sweeper, struct record *record)
{
    sweeper_cancel(sweeper);
    if (sweeper->running) {
        pthread_join(sweeper->thread, NULL);
        position_note(sweeper, record);
        record_sweep_ended(record, &sweeper->result, wall_clock_ms());
    }
    kho_queue_destroy(sweeper->queue);
    sweep_fini(&sweeper->sweep);
}
