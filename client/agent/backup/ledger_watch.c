/* ledger_watch.c: see ledger_watch.h.
 *
 * Failure: the next step repeats the work after an outage. After any other error, the rotation
 * warns and goes on with the next collection. */
#include "client/agent/backup/ledger_watch.h"

#include <unistd.h>

#include <internal/base/clock.h>

#include "client/ops/base/memory.h"
#include "client/ops/base/state_file.h"
#include "client/ops/cluster/collection.h"
#include "client/ops/copy/copy.h"
#include "client/ops/policy/document.h"

/* This state file in the backup directory has the position of a running rotation: `begun_at_ms`,
 * `id` and the 16 bytes of the cursor. In the cluster, a thief could move that past the forged
 * entries. Without the file, the next rotation starts afresh. Damage restarts it at once. */
#define POSITION_FILE "checking-erasures"
enum { POSITION_COUNT = 4 };

/* At this rate, the rotation covers 10^10 keys within a week. */
enum { KEYS_PER_MS = 20, STEP_MAX_MS = 5 * 60 * 1000, POLL_MS = 100 };

struct step {
    struct ledger_watch *watch;
    struct job *job;
    const struct backup_options *options;
    struct forgery_search search;
    uint64_t every_ms, listed_max;
    bool rotating; /* the rotation has passed all collections before the current one */
};

static void position_load(struct forgery_position *position, const char *path)
{
    uint64_t *numbers;
    int rc = state_file_read(path, POSITION_COUNT, &numbers);
    if (rc == KHO_ECHECKSUM)
        *position = (struct forgery_position){.begun_at_ms = wall_clock_ms()};
    if (rc < 0)
        return;
    position->begun_at_ms = numbers[0];
    position->id = (uint32_t)numbers[1];
    memcpy(position->cursor.bytes, numbers + 2, sizeof position->cursor.bytes);
    free(numbers);
}

static void position_store(const struct forgery_position *position, const char *path)
{
    uint64_t numbers[POSITION_COUNT] = {position->begun_at_ms, position->id};
    memcpy(numbers + 2, position->cursor.bytes, sizeof position->cursor.bytes);
    state_file_write(path, numbers, POSITION_COUNT);
}

/* A large group is erased in parts, of which the first writes its entry. So suppressed records
 * count only once their number stops falling. */
static int check(struct step *step, const struct kho_collection_info *collection, bool whole,
                 struct ops_error *error)
{
    struct forgery_search *search = &step->search;
    search->whole = whole;
    for (uint64_t previous = UINT64_MAX;; previous = search->suppressed) {
        search->suppressed = 0;
        int rc = forgery_check(search, collection, error);
        if (rc != 0 || search->suppressed == 0)
            return rc;
        if (search->suppressed >= previous)
            return ops_fail(error, KHO_ERECEIPT,
                            "the ledger of erasures suppresses live records of %s; " LEDGER_ADVICE,
                            collection->name);
        uint64_t due_ms = clock_ms() + step->every_ms;
        while (clock_ms() < due_ms && search->proceed(search->arg))
            (void)job_sleep(step->job, POLL_MS);
    }
}

static int step_collection(struct step *step, const struct kho_collection_info *collection,
                           struct ops_error *error)
{
    struct forgery_position *position = &step->watch->position;
    struct forgery_search *search = &step->search;
    int rc = step->watch->paused ? 0 : check(step, collection, false, error);
    if (!step->rotating || position->id > collection->id)
        return rc;
    const struct forgery_position before = *position;
    search->suppressed = 0;
    /* A check that fails, perhaps because of a forged mark, must not hold up the rotation. */
    if (rc != 0 && rc != KHO_ERECEIPT && rc != KHO_ECANCELED) {
        ops_warn(search->observer, "forged erasures may go unnoticed: %s", error->message);
        search->unmarked |= rc == KHO_EDAMAGED;
        rc = 0;
    }
    if (rc == 0 && search->listed < step->listed_max)
        rc = forgery_rotate(search, collection, position, step->listed_max, error);
    if (search->suppressed > 0)
        rc = check(step, collection, true, error);
    if (rc == KHO_ECANCELED || copy_is_transient(rc))
        *position = before;
    else if (rc != 0)
        *position =
            (struct forgery_position){.begun_at_ms = before.begun_at_ms, .id = collection->id + 1};
    step->rotating = position->id > collection->id;
    return rc;
}

/* Works on each selected collection that has a ledger. The map lists them by their ids. */
static int step_all(struct step *step, bool begin)
{
    const struct backup_options *options = step->options;
    struct connection *connection = step->search.connection;
    struct kho_policy policy = policy_of_cluster(connection);
    struct ops_error error;
    int status = 0;
    for (size_t i = 0; status != KHO_ECANCELED && i < policy.collection_count; i++) {
        const struct kho_collection_info *one = &policy.collections[i];
        if (one->kind != KHO_COLLECTION_ORDINARY || one->state != KHO_COLLECTION_LIVE ||
            !collection_names_select(options->names, one->name) ||
            ledger_find(connection, one->dataset, 0) == NULL)
            continue;
        if (begin)
            step->watch->rotation_ms +=
                collection_measure(connection, one->name).records / KEYS_PER_MS + 1;
        bool warns = begin || step->rotating;
        int rc = step_collection(step, one, &error);
        step->search.unmarked |= rc == KHO_EDAMAGED;
        step->watch->unreported |= rc == KHO_ERECEIPT;
        if (rc == KHO_ERECEIPT)
            options->failed(options->arg, &error);
        if (rc == KHO_ERECEIPT || rc == KHO_ECANCELED)
            status = rc;
        else if (rc != 0 && warns)
            ops_warn(options->observer, "forged erasures may go unnoticed: %s", error.message);
    }
    policy_fini(&policy);
    return status;
}

int ledger_watch_step(struct ledger_watch *watch, struct job *job, const struct target *target,
                      const struct backup_options *options, bool begin)
{
    struct step step = {.watch = watch,
                        .job = job,
                        .options = options,
                        .search = {.observer = options->observer,
                                   .proceed = options->proceed,
                                   .arg = options->arg,
                                   .rotates = true},
                        .every_ms = kho_min(options->every_ms, STEP_MAX_MS)};
    uint64_t elapsed_ms = watch->stepped_ms != 0 ? clock_ms() - watch->stepped_ms : step.every_ms;
    begin |= watch->begin_pending;
    watch->begin_pending = begin;
    if ((!begin && elapsed_ms < step.every_ms) ||
        connection_create(target, &step.search.connection, &(struct ops_error){0}) != 0)
        return 0; /* the backups report an outage */
    char *path = ops_format("%s/" POSITION_FILE, options->dir);
    if (watch->stepped_ms == 0)
        position_load(&watch->position, path);
    watch->stepped_ms = clock_ms();
    const bool was_running = watch->position.begun_at_ms != 0;
    if (begin) {
        watch->position.begun_at_ms = was_running ? watch->position.begun_at_ms : wall_clock_ms();
        watch->rotation_ms = 0;
        watch->paused = false;
    }
    step.listed_max = kho_max(kho_min(elapsed_ms, 2 * step.every_ms), step.every_ms) * KEYS_PER_MS;
    step.rotating = begin || was_running;
    int rc = step_all(&step, begin);
    watch->begin_pending = begin && rc == KHO_ECANCELED;
    if (begin && was_running) /* the machine may be too slow for KEYS_PER_MS */
        watch->rotation_ms = kho_max(
            watch->rotation_ms, job_age_s(watch->position.begun_at_ms, wall_clock_ms()) * 1000);
    watch->paused |= rc == KHO_ERECEIPT || step.search.unmarked;
    if (step.rotating && rc != KHO_ECANCELED)
        watch->position = (struct forgery_position){0};
    if (!watch->unreported && watch->position.begun_at_ms != 0)
        position_store(&watch->position, path);
    else if (!watch->unreported)
        (void)unlink(path);
    free(path);
    connection_close(step.search.connection);
    return rc;
}
