/* ledger_watch.c: see ledger_watch.h.
 *
 * Failure: the next step repeats the work after an outage. After any other error, the rotation
 * warns and goes on with the next collection. */
#include "client/tools/agent/backup/ledger_watch.h"

#include <errno.h>
#include <unistd.h>

#include <internal/base/clock.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/state_file.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/policy/document.h"

/* This state file in the backup directory has the position of a running rotation: `begun_at_ms`,
 * `id` and the 16 bytes of the cursor. In the cluster, a thief could move that past the forged
 * entries. Without the file, the next rotation starts afresh. An unreadable one restarts it. */
#define POSITION_FILE "checking-erasures"
enum { POSITION_COUNT = 4 };

/* At this rate, the rotation covers 10^10 keys within a week. */
enum { KEYS_PER_MS = 20, STEP_MAX_MS = 5 * 60 * 1000, POLL_MS = 100 };

struct step {
    struct ledger_watch *watch;
    const struct ledger_watch_request *request;
    struct forgery_search search;
    uint64_t every_ms, listed_max;
    bool rotating; /* the rotation has passed all collections before the current one */
};

static void position_load(struct forgery_position *position, const struct backup_options *options)
{
    char *path = ops_format("%s/" POSITION_FILE, options->dir);
    uint64_t *numbers;
    int rc = state_file_read(path, POSITION_COUNT, &numbers);

    if (rc >= 0) {
        position->begun_at_ms = numbers[0];
        position->id = (uint32_t)numbers[1];
        memcpy(position->cursor.bytes, numbers + 2, sizeof position->cursor.bytes);
        free(numbers);
    } else if (rc != -ENOENT) {
        *position = (struct forgery_position){.begun_at_ms = wall_clock_ms()};
        ops_warn(options->observer,
                 "cannot read %s, so the search for forged erasures starts again: %s", path,
                 kho_strerror(rc));
    }
    free(path);
}

int ledger_watch_save(const struct ledger_watch *watch, const char *dir, struct ops_error *error)
{
    /* Until the first step, the file is all that is known about the position. */
    if (watch->stepped_ms == 0)
        return 0;

    const struct forgery_position *position = &watch->position;
    uint64_t numbers[POSITION_COUNT] = {position->begun_at_ms, position->id};
    memcpy(numbers + 2, position->cursor.bytes, sizeof position->cursor.bytes);

    char *path = ops_format("%s/" POSITION_FILE, dir);
    int rc = 0;
    if (position->begun_at_ms != 0)
        rc = state_file_write(path, numbers, POSITION_COUNT);
    else if (unlink(path) != 0 && errno != ENOENT)
        rc = -errno;
    if (rc != 0)
        ops_fail(error, rc, "cannot update %s: %s", path, kho_strerror(rc));

    free(path);
    return rc;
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
            (void)job_sleep(step->request->job, POLL_MS);
    }
}

static bool is_known(const struct step *step, const struct kho_collection_info *collection)
{
    const struct backup_findings *known = &step->request->known;
    for (size_t i = 0; i < known->count; i++)
        if (known->items[i].id == collection->dataset)
            return true;
    return false;
}

/* Checks a collection's new erasures, and continues the rotation if that has reached the
 * collection. Returns 0, KHO_ERECEIPT for a forgery, or another error. */
static int step_collection(struct step *step, const struct kho_collection_info *collection,
                           struct ops_error *error)
{
    struct forgery_position *position = &step->watch->position;
    struct forgery_search *search = &step->search;

    /* recheck_known() looks at a known forgery, which would cost a listing in every step. */
    if (is_known(step, collection))
        return 0;

    int rc = step->watch->paused ? 0 : check(step, collection, false, error);

    /* The rotation is not at this collection if it has stopped at an earlier one, or has already
     * passed this one. */
    if (!step->rotating || position->id > collection->id)
        return rc;

    const struct forgery_position before = *position;
    search->suppressed = 0;

    /* A check that fails, perhaps because of a forged mark, must not hold up the rotation. After
     * damage, `unmarked` pauses the checks of later steps. */
    if (rc != 0 && rc != KHO_ERECEIPT && rc != KHO_ECANCELED) {
        ops_warn(search->observer, "forged erasures may go unnoticed: %s", error->message);
        search->unmarked |= rc == KHO_EDAMAGED;
        rc = 0;
    }

    /* What the rotation finds may be an erasure in progress, so a whole check must confirm it. */
    if (rc == 0 && search->listed < step->listed_max)
        rc = forgery_rotate(search, collection, position, step->listed_max, error);
    if (search->suppressed > 0)
        rc = check(step, collection, true, error);

    /* The next step repeats interrupted work. Any other error may recur, so the rotation skips
     * the collection. */
    if (rc == KHO_ECANCELED || copy_is_transient(rc))
        *position = before;
    else if (rc != 0)
        *position =
            (struct forgery_position){.begun_at_ms = before.begun_at_ms, .id = collection->id + 1};

    /* The next collection gets its turn only if this one is finished. */
    step->rotating = position->id > collection->id;
    return rc;
}

static bool has_ledger(const struct step *step, const struct kho_collection_info *collection)
{
    return collection->kind == KHO_COLLECTION_ORDINARY &&
           collection->state == KHO_COLLECTION_LIVE &&
           ledger_find(step->search.connection, collection->dataset, 0) != NULL;
}

/* Works on each selected collection that has a ledger. The policy lists them by their ids. Returns
 * false if it was cancelled. */
static bool step_all(struct step *step, const struct kho_policy *policy)
{
    const struct ledger_watch_request *request = step->request;
    const struct backup_options *options = request->options;
    for (size_t i = 0; i < policy->collection_count; i++) {
        const struct kho_collection_info *one = &policy->collections[i];
        if (!has_ledger(step, one) || !collection_names_select(options->names, one->name))
            continue;

        /* The sum estimates the rotation's duration. It is rounded up, because 0 means unknown. */
        if (request->begin)
            step->watch->rotation_ms +=
                collection_measure(step->search.connection, one->name).records / KEYS_PER_MS + 1;

        /* Between rotations, errors are not logged, because each step would repeat the warning. */
        struct ops_error error;
        const bool warns = request->begin || step->rotating;
        int rc = step_collection(step, one, &error);
        if (rc == KHO_ECANCELED)
            return false;

        /* A check that meets damage does not advance its mark, so each step would repeat its
         * work. */
        step->search.unmarked |= rc == KHO_EDAMAGED;
        if (rc == KHO_ERECEIPT) {
            struct backup_finding finding = {
                .kind = BACKUP_FORGERY, .status = rc, .id = one->dataset};
            snprintf(finding.subject, sizeof finding.subject, "%s", one->name);
            request->found(options->arg, &finding, &error);
        } else if (rc != 0 && warns) {
            ops_warn(options->observer, "forged erasures may go unnoticed: %s", error.message);
        }
    }
    return true;
}

/* Finds out if a known forgery has passed. It relies neither on a mark nor on the collection's
 * name, because a thief may have changed both. Returns false if it was cancelled. */
static bool recheck_known(struct step *step, const struct kho_policy *policy,
                          const struct backup_finding *finding)
{
    const struct ledger_watch_request *request = step->request;
    struct ops_error error;
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < policy->collection_count; i++) {
        const struct kho_collection_info *one = &policy->collections[i];
        if (one->dataset != finding->id || !has_ledger(step, one))
            continue;

        /* A whole check lists all keys, so it waits for the next regular check of the backups. */
        if (!request->begin)
            return true;
        rc = check(step, one, true, &error);
    }

    if (rc == 0)
        request->passed(request->options->arg, finding);
    else if (rc == KHO_ERECEIPT)
        request->found(request->options->arg, finding, &error);
    else if (rc != KHO_ECANCELED)
        ops_warn(step->search.observer, "cannot check the forged erasures of %s again: %s",
                 finding->subject, error.message);
    return rc != KHO_ECANCELED;
}

bool ledger_watch_step(struct ledger_watch *watch, const struct ledger_watch_request *request)
{
    const struct backup_options *options = request->options;
    struct step step = {.watch = watch,
                        .request = request,
                        .search = {.observer = options->observer,
                                   .proceed = options->proceed,
                                   .arg = options->arg,
                                   .rotates = true},
                        .every_ms = kho_min(options->every_ms, STEP_MAX_MS)};

    if (connection_create(request->target, &step.search.connection, &(struct ops_error){0}) != 0)
        return false; /* the backups report an outage */

    /* A late step makes up for at most one that was missed. */
    uint64_t elapsed_ms = watch->stepped_ms != 0 ? clock_ms() - watch->stepped_ms : 0;
    step.listed_max = kho_max(kho_min(elapsed_ms, 2 * step.every_ms), step.every_ms) * KEYS_PER_MS;
    if (watch->stepped_ms == 0)
        position_load(&watch->position, options);
    watch->stepped_ms = clock_ms();

    /* A running rotation keeps its position, or a slow one would never reach the last collection.
     * step_all() estimates its duration afresh. */
    const bool was_running = watch->position.begun_at_ms != 0;
    step.rotating = request->begin || was_running;
    if (request->begin) {
        watch->position.begun_at_ms = was_running ? watch->position.begun_at_ms : wall_clock_ms();
        watch->rotation_ms = 0;
        watch->paused = false;
    }

    struct kho_policy policy = policy_of_cluster(step.search.connection);
    bool complete = step_all(&step, &policy);
    if (request->begin && was_running) /* the machine may be too slow for KEYS_PER_MS */
        watch->rotation_ms = kho_max(
            watch->rotation_ms, job_age_s(watch->position.begun_at_ms, wall_clock_ms()) * 1000);

    /* Without a mark, each check of the new entries would repeat long work. Those checks therefore
     * pause until the next regular check of the backups. */
    watch->paused |= step.search.unmarked;

    /* If `rotating` is still set, the rotation has passed the last collection. */
    if (step.rotating && complete)
        watch->position = (struct forgery_position){0};

    /* The known forgeries come last, because step_collection() has left them out. */
    for (size_t i = 0; complete && i < request->known.count; i++)
        complete = recheck_known(&step, &policy, &request->known.items[i]);

    policy_fini(&policy);
    connection_close(step.search.connection);
    return complete;
}
