/* backup.c: see backup.h.
 *
 * A backup takes one copy of the map, which decides what is backed up, and goes into every point.
 * It first copies the rules, which are the policy and the ledgers, and then the other collections.
 * The policy of each point is therefore also in a point of POLICY_POINTS.
 *
 * A backup point holds one or more rounds of the collection's feed. An incremental point starts at
 * the previous point's cursor, and a full one at the beginning. dump.c writes its files. Then a
 * report in kho.health tells `kho status` about it.
 *
 * A full point of an ordinary collection can take days, so it unlocks the directory, and other
 * backups extend the old chain meanwhile. At its end, it takes the lock and the next number. If it
 * has been overtaken, it reads another round, so that it is never older than its predecessor.
 *
 * A chain that is only old or long is reviewed first (review.h), in the same way without the lock.
 *
 * Failure: a point that is not complete never gets its name, so no failure can damage a chain. If
 * one collection fails, that is reported, and the others are still backed up. */
#include "client/tools/ops/backup/create/backup.h"

#include <errno.h>
#include <unistd.h>

#include <internal/api/names.h>
#include <internal/base/clock.h>
#include <internal/base/family.h>

#include "client/tools/ops/backup/create/backup_report.h"
#include "client/tools/ops/backup/create/dump.h"
#include "client/tools/ops/backup/create/handover.h"
#include "client/tools/ops/backup/create/review.h"
#include "client/tools/ops/backup/create/saved_layouts.h"
#include "client/tools/ops/backup/create/succession.h"
#include "client/tools/ops/backup/repository/alarm.h"
#include "client/tools/ops/backup/repository/point_check.h"
#include "client/tools/ops/backup/repository/review_mark.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/lanes.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/unused_copy.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/health/directory_watch.h"
#include "client/tools/ops/policy/entries.h"
#include "client/tools/ops/repair/purge_delay.h"
#include "client/tools/ops/transfer/csv_layout.h"

/* A ledger can get a point per minute, so a chain is also due after so many points. A job normally
 * reads all headers of a chain only once per CHAIN_CHECK_POINTS. */
enum { POLL_MS = 250, CHAIN_POINTS_MAX = 4096, CHAIN_CHECK_POINTS = 72 };
enum { SHORT_ROUND_MS = 60000, RULES_WAIT_MS = 15000 };
/* A cursor is valid only for the collection's --keep-deletes, which is one day by default. So a
 * collection without changes still gets an empty point this often. */
enum { IDLE_MS = 6 * 3600 * 1000 };
enum { ABANDONED_MS = 24 * 3600 * 1000 };

struct backup {
    const struct backup_options *options;
    struct remote remote;
    struct point_buffer encoded_map;
    struct kho_policy policy; /* the policy of `encoded_map`, in the same order */
    struct kho_map map;       /* a view of `encoded_map` */
    int full_lock;            /* holds CATALOG_FULL, or is negative */
    struct catalog *catalog;  /* the catalog whose lock covers the points being written */
    int failures[KHO_COLLECTION_LEDGER + 1]; /* the latest failure of each kind, or 0 */
    const char *flaw; /* "", or what this backup leaves undone for all of its collections */
    /* The selected collections that have no point yet, and when that is next to be reported. */
    const struct kho_collection_info **unsaved;
    size_t unsaved_count;
    uint64_t running_due_ms;
};

static bool proceeds(const struct backup_options *options)
{
    return options->proceed == NULL || options->proceed(options->arg);
}

/* Locks the directory within `wait_ms`, and lists it into backup->catalog. */
static int lock_catalog(struct backup *backup, enum catalog_lock lock, uint64_t wait_ms,
                        struct ops_error *error)
{
    const struct backup_options *options = backup->options;
    for (uint64_t waited_ms = 0;; waited_ms += POLL_MS) {
        catalog_fini(backup->catalog);
        int rc = catalog_init_locked(backup->catalog, options->dir, &options->keyring, lock, error);
        if (rc != -EBUSY || options->interim || waited_ms >= wait_ms)
            return rc;
        if (!proceeds(options))
            return ops_fail(error, KHO_ECANCELED, "the backup was cancelled");
        uv_sleep(POLL_MS);
    }
}

/* --- Selecting the collections ---------------------------------------------------------------- */

/* Returns the data set of the collection in use that has this name, or 0. */
static uint64_t dataset_of(const struct backup *backup, const char *name)
{
    const struct kho_collection_info *found = policy_collection(&backup->policy, name);
    return found != NULL && collection_in_use(found) ? found->dataset : 0;
}

/* Returns true if a hold or a ledger applies to the records of the data set. */
static bool applies_to(const struct kho_collection_info *protection, uint64_t dataset)
{
    return protection->kind == KHO_COLLECTION_HOLD ? family_akin(protection->dataset, dataset)
                                                   : family_reaches(protection->dataset, dataset);
}

/* Returns true if the backups of a name need a hold or a ledger, even if no collection has that
 * name any more. If it has been forgotten, its earlier points are of another family. */
static bool name_needs(const struct backup *backup, const char *name,
                       const struct kho_collection_info *protection)
{
    const uint64_t present = kho_map_name(&backup->map, name).row.dataset;
    bool needs = applies_to(protection, present);
    for (size_t i = 0; !needs && i < backup->catalog->count; i++) {
        const struct catalog_entry *entry = &backup->catalog->entries[i];
        struct point point;
        if (entry->full && strcmp(entry->collection, name) == 0 &&
            catalog_header(entry, &point, NULL) == 0 && !family_akin(point.dataset, present))
            needs = applies_to(protection, point.dataset);
    }
    return needs;
}

static bool is_selected(const struct backup *backup, const struct kho_collection_info *collection)
{
    const struct backup_options *options = backup->options;
    bool ordinary = collection->kind == KHO_COLLECTION_ORDINARY;
    bool selected = options->names[0] == NULL &&
                    !(ordinary && collection_is_reserved(collection->name)) &&
                    !unused_copy_is_denied(backup->remote.connection, collection->dataset);
    for (size_t i = 0; !selected && options->names[i] != NULL; i++)
        selected = ordinary ? collection->dataset == dataset_of(backup, options->names[i])
                            : name_needs(backup, options->names[i], collection);
    return selected && collection_in_use(collection);
}

/* --- Reports ---------------------------------------------------------------------------------- */

/* Reports the point of an ordinary collection. Holds and ledgers are reported together. While a
 * full point is `outstanding`, the incremental ones must not hide its failure. */
static void report_point(struct backup *backup, const struct point *point, bool outstanding)
{
    struct run_record record = {.dataset = point->dataset};
    if (point->kind != KHO_COLLECTION_ORDINARY)
        return;

    int rc = 0;
    if (outstanding)
        rc =
            remote_resume_report(&backup->remote, HEALTH_PREFIX_BACKUP, point->collection, &record);
    record.point = point->number;
    record.started_at_ms = point->started_ms;
    record.valid_ms = backup_report_valid_ms(backup->options->every_ms);
    run_record_add_flaw(&record, backup->flaw, wall_clock_ms());

    /* After a transient failure to read the old report, a new one could erase the failure in it. */
    if (!copy_is_transient(rc))
        rc = backup_report(&backup->remote, HEALTH_PREFIX_BACKUP, point->collection, record);
    if (rc != 0)
        ops_warn(backup->options->observer,
                 "%s was backed up, but 'kho status' will not show that: %s: %s", point->collection,
                 HEALTH_COLLECTION, backup_report_strerror(rc));
    if (copy_is_transient(rc) && backup->options->unreported != NULL)
        backup->options->unreported(backup->options->arg);
}

/* Tells `kho status` once per minute that the first backups are under way. An error is ignored,
 * because the report of the point shows it too. */
static void report_running(void *arg)
{
    struct backup *backup = arg;
    if (backup->unsaved_count == 0 || clock_ms() < backup->running_due_ms)
        return;

    int rc = 0;
    for (size_t i = 0; rc == 0 && i < backup->unsaved_count; i++) {
        const char *name = backup->unsaved[i]->name;
        struct run_record record = {.dataset = backup->unsaved[i]->dataset};
        rc = remote_resume_report(&backup->remote, HEALTH_PREFIX_BACKUP, name, &record);
        record.running_at_ms = wall_clock_ms();
        if (rc == 0 && record.started_at_ms == 0 && record.failed_at_ms == 0)
            rc = backup_report(&backup->remote, HEALTH_PREFIX_BACKUP, name, record);
    }
    backup->running_due_ms = clock_ms() + HEALTH_JOB_REFRESH_MS;
}

/* Lists the collections whose first backup this is. An interim backup takes no full point. */
static void find_unsaved(struct backup *backup)
{
    for (size_t i = 0; !backup->options->interim && i < backup->policy.collection_count; i++) {
        const struct kho_collection_info *one = &backup->policy.collections[i];
        const struct catalog_entry *last = catalog_find(backup->catalog, one->name, 0);
        struct point point;
        if (one->kind == KHO_COLLECTION_ORDINARY && is_selected(backup, one) && !one->fenced &&
            (last == NULL ||
             (catalog_header(last, &point, NULL) == 0 && point.dataset != one->dataset)))
            *ARRAY_PUSH(backup->unsaved, backup->unsaved_count) = one;
    }
}

/* Adds a failure to a report, which keeps its latest point. The caller reports the failure itself
 * in any case, so errors are ignored here. */
static void report_failure(struct backup *backup, const char *prefix, const char *name, int status)
{
    struct run_record record = {.dataset = dataset_of(backup, name)};
    if (remote_resume_report(&backup->remote, prefix, name, &record) != 0)
        return;
    record.failed_at_ms = wall_clock_ms();
    snprintf(record.code, sizeof record.code, "%s", status_code_name(status));
    record.subject[0] = '\0';
    (void)backup_report(&backup->remote, prefix, name, record);
}

/* Reports the result of the backup's ledgers or holds. A failure keeps the last success, or the
 * waiver of an earlier failure would apply. */
static void report_part(struct backup *backup, const char *key, int status, uint64_t valid_ms)
{
    if (status != 0)
        report_failure(backup, key, "", status);
    else
        (void)backup_report(&backup->remote, key, "", run_record_of(0, valid_ms));
}

/* --- Damage ----------------------------------------------------------------------------------- */

bool backup_knows_damage(const struct backup_options *options, const struct catalog *catalog,
                         const struct catalog_entry *entry)
{
    return options->is_damaged != NULL && options->is_damaged(options->arg, catalog, entry);
}

/* Reads the headers of the chain of `last` again after a failure, and reports the first damaged
 * point. */
static void locate_damage(const struct backup *backup, const struct catalog_entry *last)
{
    const struct backup_options *options = backup->options;
    if (options->damaged == NULL)
        return;

    const struct catalog_entry *entry = last;
    while (!entry->full && entry > backup->catalog->entries &&
           strcmp(entry[-1].collection, last->collection) == 0)
        entry--;

    for (int rc = 0; rc == 0 && entry <= last; entry++) {
        struct ops_error failure;
        struct point point;
        rc = point_check_link(backup->catalog, entry, &point, &failure);
        if (point_check_blames_file(rc))
            (void)options->damaged(options->arg, backup->catalog, entry, &failure);
    }
}

/* --- Writing a point -------------------------------------------------------------------------- */

/* Completes `dump`, and runs it. Returns like dump_run(). */
static int write_point(struct backup *backup, struct dump dump, struct ops_error *error)
{
    dump.options = backup->options;
    dump.remote = &backup->remote;
    dump.catalog = backup->catalog;
    dump.map = &backup->encoded_map;
    dump.alive = report_running;
    dump.alive_arg = backup;
    if (dump.point->collection_id != 0)
        dump.collection = policy_collection(&backup->policy, dump.point->collection);
    int rc = dump_run(&dump, error);
    if (rc == 0)
        backup->options->done(backup->options->arg, dump.point);
    return rc;
}

/* Returns the header of the full point that would follow the latest point of this name. */
static struct point point_begin(const struct backup *backup, const char *name)
{
    const struct catalog_entry *last = catalog_find(backup->catalog, name, 0);
    struct point point = {.id = remote_random_id() | 1,
                          .number = last != NULL ? last->number + 1 : 1,
                          .started_ms = wall_clock_ms(),
                          .encrypted = backup->options->keyring.count > 0};
    if (point.encrypted)
        point.key_id = key_id_short(&backup->options->keyring.keys[0].id);
    memcpy(point.cluster, backup->map.cluster, sizeof point.cluster);
    snprintf(point.collection, sizeof point.collection, "%s", name);
    return point;
}

/* --- Backing up a collection ------------------------------------------------------------------ */

/* What a collection's latest chain calls for. */
struct next {
    struct point latest; /* zero unless it can be read */
    struct point point;  /* incremental if the chain can be continued */
    bool due;            /* it is time to look for changes */
    bool renew;          /* it is time for a new chain */
    bool reviews;        /* a review may show that no new chain is needed */
};

/* Returns the age of the latest point. One from the future, or of another collection or data set,
 * is never recent enough. */
static uint64_t latest_age_ms(const struct next *next)
{
    const struct point *latest = &next->latest, *point = &next->point;
    bool counts = point_same_collection(latest, point) && latest->dataset == point->dataset &&
                  latest->started_ms <= point->started_ms;
    return counts ? point->started_ms - latest->started_ms : UINT64_MAX;
}

static bool is_due(const struct backup_options *options, const struct next *next)
{
    uint64_t age_ms = latest_age_ms(next);
    uint64_t checked_age_ms =
        options->checked_ms - kho_min(options->checked_ms, next->latest.started_ms);
    return options->every_ms == 0 || next->point.kind == KHO_COLLECTION_LEDGER ||
           age_ms / options->every_ms != checked_age_ms / options->every_ms;
}

/* Returns true if enough time or points have followed the point `number`, from `since_ms` on. */
static bool has_aged(const struct backup_options *options, const struct next *next, uint32_t number,
                     uint64_t since_ms)
{
    const uint64_t period_ms = kho_max(options->full_every_ms, options->every_ms);
    return next->point.number >= (uint64_t)number + CHAIN_POINTS_MAX ||
           (options->full_every_ms != 0 && next->point.started_ms >= since_ms + period_ms);
}

/* Returns true if the chain that begins with `full` is due for a review or a successor. A review
 * from the future does not count. */
static bool is_chain_due(const struct backup *backup, const struct next *next,
                         const struct point *full)
{
    struct review_mark mark;
    if (!has_aged(backup->options, next, full->number, full->started_ms))
        return false;
    review_mark_read(backup->catalog, full, &mark);
    return mark.passed_ms == 0 || mark.passed_ms > next->point.started_ms ||
           has_aged(backup->options, next, mark.passed_number, mark.passed_ms);
}

/* Fills in `next` in any case. Fails if the latest chain is broken. */
static int next_init(struct next *next, const struct backup *backup,
                     const struct kho_collection_info *collection, struct ops_error *error)
{
    const struct backup_options *options = backup->options;
    const struct catalog_entry *last = catalog_find(backup->catalog, collection->name, 0),
                               *first = last;
    struct point full, *point = &next->point;
    *next =
        (struct next){.point = point_begin(backup, collection->name), .due = true, .renew = true};
    point->collection_id = collection->id;
    point->kind = collection->kind;
    point->locked = collection->locked_for_s != 0;
    point->dataset = collection->dataset;

    if (last == NULL)
        return 0;

    /* Find the chain's full point by the names of the files. If a number is missing, `first` stops
     * at an incremental point. */
    while (!first->full && first > backup->catalog->entries &&
           first[-1].number == first->first_number - 1)
        first--;

    /* Reading all headers of a long chain is slow. A job therefore does so only now and then, or to
     * describe a break that the names have revealed. */
    int rc = catalog_header(last, &next->latest, error);
    next->due = is_due(options, next);
    bool checks_chain = !first->full || options->every_ms == 0 ||
                        (next->due && last->number % CHAIN_CHECK_POINTS == 0);
    if (rc == 0 && checks_chain)
        rc = catalog_chain(backup->catalog, last, &(struct point_chain){0}, error);
    if (rc != 0 || (rc = catalog_header(first, &full, error)) != 0) {
        ops_detail(error, "%s was not backed up; %s", point->collection,
                   rc == KHO_EWRONGKEY ? "give the key of its chain, or start a new chain with "
                                         "--full, which is encrypted only if you give a key"
                                       : "repair its chain, or start a new one with --full");
        return rc;
    }

    /* A chain holds one collection, and is either encrypted throughout or not at all. */
    if (!point_same_collection(&next->latest, point) || full.encrypted != point->encrypted ||
        next->latest.encrypted != point->encrypted)
        return 0;

    point->parent = next->latest.id;
    point->from = next->latest.to;

    /* A new master key starts a chain, so that the old one can be removed with its chains. */
    bool has_new_key = full.key_id != point->key_id;
    bool must_end =
        options->full || backup_knows_damage(options, backup->catalog, last) || has_new_key;
    next->renew = must_end || is_chain_due(backup, next, &full);
    next->reviews = next->renew && !must_end && point->kind != KHO_COLLECTION_LEDGER;
    return 0;
}

/* Returns true if a ledger of the point's data set may have been saved after it. Only a later point
 * can then show a restore that the new entries have deleted nothing, and so may be forged. */
static bool ledger_is_newer(const struct backup *backup, const struct point *point)
{
    for (size_t i = 0; i < backup->policy.collection_count; i++) {
        const struct kho_collection_info *one = &backup->policy.collections[i];
        if (one->kind != KHO_COLLECTION_LEDGER || one->dataset != point->dataset)
            continue;
        const struct catalog_entry *last = catalog_find(backup->catalog, one->name, 0);
        struct point ledger;
        if (last != NULL &&
            (catalog_header(last, &ledger, NULL) != 0 || ledger.started_ms > point->started_ms))
            return true;
    }
    return false;
}

/* Returns true if the next incremental point is needed only if there are changes. */
static bool is_optional(const struct backup *backup, const struct next *next)
{
    /* A new lock needs a point, whose format stops an older release. */
    if (next->point.locked && !next->latest.locked)
        return false;
    return backup->options->every_ms != 0 && latest_age_ms(next) < IDLE_MS &&
           (next->point.kind != KHO_COLLECTION_ORDINARY || !ledger_is_newer(backup, &next->latest));
}

/* Writes and reports an incremental point. If an `optional` one has no changes, the latest point is
 * reported as current instead. */
static int write_changes(struct backup *backup, struct next *next, bool optional,
                         struct ops_error *error)
{
    struct point point = next->point;
    int rc = write_point(backup, (struct dump){.point = &point, .optional = optional}, error);
    if (rc < 0)
        return rc;
    if (rc == DUMP_UNCHANGED)
        point.number--;
    else
        next->point.from = point.to;
    next->point.number = point.number + 1;
    report_point(backup, &point, next->renew);
    return 0;
}

/* The rounds of a full point. */
struct rounds {
    struct backup *backup;
    struct point *point;
    uint64_t began_ms,
        previous_ms; /* the start of this round, and the length of the previous one */
};

/* Works like next_init() for the chain that a full point ends. That point may be the remedy for an
 * unreadable chain, so it must not fail. One failed read is no reason to give the chain up, though.
 */
static void find_old_chain(struct next *next, const struct backup *backup, const char *name)
{
    const struct kho_collection_info *collection = policy_collection(&backup->policy, name);
    struct ops_error failure;
    int rc = next_init(next, backup, collection, &failure);
    if (status_is_errno(rc))
        rc = next_init(next, backup, collection, &failure);

    if (status_is_errno(rc))
        ops_warn(backup->options->observer,
                 "warning: the old chain of %s ends without its latest changes: %s", name,
                 failure.message);
}

/* Decides how a full point goes on after a round. Returns 1 if it is complete, 0 for another round,
 * or an error. The last round holds the lock, so further rounds precede it for as long as they get
 * much shorter. */
static int full_round_ended(void *arg)
{
    struct rounds *rounds = arg;
    struct backup *backup = rounds->backup;
    struct point *point = rounds->point;
    struct ops_error ignored;
    struct next next;
    uint64_t round_ms = clock_ms() - rounds->began_ms;
    bool shrinks = rounds->previous_ms == 0 || round_ms < rounds->previous_ms / 2;
    rounds->began_ms += round_ms;
    rounds->previous_ms = round_ms;
    if (round_ms > SHORT_ROUND_MS && shrinks)
        return 0;

    int rc = lock_catalog(backup, CATALOG_RECORDS, UINT64_MAX, &ignored);
    if (rc != 0)
        return rc;

    /* A full point lacks the deletions from before its start (R9.6), which a restore by time needs.
     * The old chain therefore gets a last point, if it can be continued. */
    find_old_chain(&next, backup, point->collection);
    int failure = next.point.parent != 0 ? write_changes(backup, &next, true, &ignored) : 0;
    if (failure != 0) {
        /* The point may have got its name before the failure. */
        rc = lock_catalog(backup, CATALOG_RECORDS, UINT64_MAX, &ignored);
        next.point = point_begin(backup, point->collection);
    }

    /* Give up if the next attempt may still save those deletions. Without them, the loss check
     * could take the deleted records for lost. */
    if (failure == KHO_ECANCELED || copy_is_transient(failure) || status_is_errno(failure))
        return failure;

    /* If another point has taken its number, the full point needs one more round. It would
     * otherwise be older than its predecessor. */
    bool complete = rc == 0 && point->number == next.point.number;
    point->number = next.point.number;

    /* The loss check compares this cursor with the end of the old chain, to see whether any
     * deletions are unknown. */
    point->from = next.point.from;
    if (!complete)
        point->started_ms = wall_clock_ms();
    return rc != 0 ? rc : complete;
}

/* Returns 0 if the backup may write a full point now, and else -EBUSY or -errno. */
static int reserve_full(struct backup *backup, const struct point *point, struct ops_error *error)
{
    if (point->kind != KHO_COLLECTION_ORDINARY)
        return 0;
    if (backup->full_lock < 0)
        backup->full_lock = backup->options->interim
                                ? -EBUSY
                                : catalog_lock(backup->options->dir, CATALOG_FULL, error);
    return backup->full_lock < 0 ? backup->full_lock : 0;
}

/* A full point or a review can take days, and other backups must be able to extend the old chain
 * meanwhile. */
static void unlock_for_long_work(struct backup *backup, const struct point *point)
{
    if (point->kind == KHO_COLLECTION_ORDINARY) {
        close(backup->catalog->lock);
        backup->catalog->lock = -1;
    }
}

/* Returns like review_run(). After an error, the directory may be unlocked. */
static int review_chain(struct backup *backup, const struct kho_collection_info *collection,
                        const struct next *next, struct ops_error *error)
{
    const struct backup_options *options = backup->options;
    const struct review review = {.options = options,
                                  .remote = &backup->remote,
                                  .catalog = backup->catalog,
                                  .map = &backup->map,
                                  .collection = collection};
    int rc = reserve_full(backup, &next->point, error);
    if (rc != 0)
        return rc;

    unlock_for_long_work(backup, &next->point);
    const int outcome = review_run(&review, error);
    if (outcome == REVIEW_PASSED && options->reviewed != NULL)
        options->reviewed(options->arg, collection->name);
    if (outcome >= 0 && backup->catalog->lock < 0)
        rc = lock_catalog(backup, CATALOG_RECORDS, UINT64_MAX, error);
    return rc != 0 ? rc : outcome;
}

/* Writes and reports a full point. After a failure, the directory may be unlocked. */
static int write_full(struct backup *backup, struct point fresh, struct ops_error *error)
{
    /* `fresh` may have been prepared as an incremental point. */
    fresh.parent = 0;
    fresh.from = (struct kho_feed_cursor){{0}};
    struct point point = fresh;
    struct rounds rounds = {.backup = backup, .point = &point, .began_ms = clock_ms()};
    const struct dump dump = {.point = &point, .round_ended = full_round_ended, .arg = &rounds};

    unlock_for_long_work(backup, &point);
    int rc = write_point(backup, dump, error);
    if (rc == KHO_ECURSOR)
        ops_warn(backup->options->observer,
                 "%s: the unfinished full point must start again, because the deletions since its "
                 "start are no longer known; if it takes over %d days, add lanes or raise the "
                 "collection's --keep-deletes",
                 point.collection, PURGE_DELAY_DAYS);

    /* If the expired cursor came from an earlier attempt, whose id the point has adopted, start
     * again at once. That is not safe if the lock is held and the number has changed, because
     * another point may have the number of `fresh`. */
    if (rc == KHO_ECURSOR && point.id != fresh.id &&
        (backup->catalog->lock < 0 || point.number == fresh.number)) {
        point = fresh;
        rc = write_point(backup, dump, error);
    }

    if (rc == 0)
        report_point(backup, &point, false);
    return rc;
}

/* Removes an unfinished full point that nobody has continued for a day. Otherwise the next full
 * point would adopt its pieces, and so keep erased records for the time of another chain. */
static void discard_abandoned(struct backup *backup, struct point point)
{
    struct point piece;
    uint64_t written_ms = 0;

    /* Without a parent, the point is a full one, whose unfinished pieces have the number 0. */
    point.parent = 0;
    char *path = catalog_unfinished_path(backup->catalog, &point);

    /* Lanes leave gaps in the numbers, so the search goes on for LANES_MAX after each piece. */
    for (uint32_t i = 0, last = 0; i <= last; i++) {
        if (!catalog_piece_header(backup->catalog, path, i, &piece))
            continue;
        written_ms = kho_max(written_ms, piece.ended_ms);
        last = i + LANES_MAX;
    }

    /* The lock proves that no other backup is still writing this point. */
    if (written_ms != 0 && written_ms + ABANDONED_MS < point.started_ms &&
        reserve_full(backup, &point, &(struct ops_error){0}) == 0 &&
        catalog_remove_pieces(path) == 0) {
        ops_warn(
            backup->options->observer,
            "%s: an unfinished full point was removed, because nobody has continued it for a day",
            point.collection);
    }
    free(path);
}

/* Fails unless the collection may write the latest point of its name. That point is what a restore
 * brings back, so an outdated or unrelated collection must not. */
static int check_source(const struct backup *backup, const struct kho_collection_info *collection,
                        struct ops_error *error)
{
    if (backup->options->accept_new)
        return 0;
    if (collection->fenced)
        return ops_fail(error, OPS_EFOREIGN,
                        "%s was not backed up, because it is fenced and may be outdated; back up "
                        "the site that has taken over, or add --accept-new",
                        collection->name);

    uint32_t index = (uint32_t)(collection - backup->policy.collections);
    return succession_check_collection(backup->catalog, &backup->map, index, error);
}

/* Writes the point that a collection needs now: none, an incremental one, or a full one. */
static int back_up(struct backup *backup, const struct kho_collection_info *collection,
                   struct ops_error *error)
{
    const struct backup_options *options = backup->options;
    struct ops_error cause;
    struct next next;
    bool broken = next_init(&next, backup, collection, &cause) != 0 && !options->full;

    /* The chain may grow during its review, so it is examined again afterwards. */
    if (next.reviews && reserve_full(backup, &next.point, error) != -EBUSY) {
        int rc = check_source(backup, collection, error);
        if (rc != 0 || (rc = review_chain(backup, collection, &next, error)) < 0)
            return rc;
        broken = next_init(&next, backup, collection, &cause) != 0;
        if (next.reviews)
            next.renew = rc == REVIEW_OUTDATED;
    }

    const struct catalog_entry *last = catalog_find(backup->catalog, collection->name, 0);
    if (broken)
        locate_damage(backup, last);

    /* A broken chain is replaced only on request, or once its damage is recorded. Its cause may
     * otherwise be a key that was forgotten. */
    bool replaces = last != NULL && backup_knows_damage(options, backup->catalog, last);
    bool wants_new_chain = replaces || (!broken && next.renew);

    /* If no full point may be written now, the old chain is continued meanwhile. */
    bool full =
        options->full || (wants_new_chain && reserve_full(backup, &next.point, error) != -EBUSY);
    if (!next.due && !full) {
        if (options->renew_reports)
            report_point(backup, &next.latest, next.renew);
        return 0;
    }

    int rc = check_source(backup, collection, error);
    if (rc != 0)
        return rc;
    if (broken && !full) {
        *error = cause;
        return cause.status;
    }

    bool incremental = !full && next.point.parent != 0;
    if (incremental) {
        rc = write_changes(backup, &next, is_optional(backup, &next), error);

        /* No new chain is due, so nobody is about to continue an unfinished full point. */
        if (rc == 0 && !next.renew)
            discard_abandoned(backup, next.point);
        if (rc != KHO_ECURSOR)
            return rc;
    }

    /* A full point is wanted, or there is no chain to continue, or its cursor has expired. */
    if ((rc = reserve_full(backup, &next.point, error)) != 0)
        return rc == -EBUSY && options->every_ms != 0 ? 0 : rc; /* a job gets its turn later */
    if (incremental)
        ops_warn(options->observer,
                 "%s: the changes since point %u are no longer known, so this backup is a "
                 "full one; back up more often, or raise the collection's --keep-deletes",
                 collection->name, next.latest.number);
    return write_full(backup, next.point, error);
}

/* Backs up the selected collections of one kind. Returns 0, KHO_ECANCELED or -errno. */
static int back_up_kind(struct backup *backup, enum kho_collection_kind kind,
                        struct ops_error *error)
{
    for (size_t i = 0; i < backup->policy.collection_count; i++) {
        const struct kho_collection_info *collection = &backup->policy.collections[i];
        if (collection->kind != kind || !is_selected(backup, collection))
            continue;

        /* The previous collection's full point may have failed while the directory was unlocked. */
        int rc = backup->catalog->lock < 0
                     ? lock_catalog(backup, CATALOG_RECORDS, UINT64_MAX, error)
                     : 0;
        if (rc != 0)
            return rc;
        rc = back_up(backup, collection, error);
        if (rc == KHO_EDENIED && kind == KHO_COLLECTION_LEDGER &&
            policy_current(&backup->policy, collection->dataset) == NULL)
            ops_detail(error, "a restore could bring erased records back; for the ledger of a "
                              "dropped collection, the service needs 'write' on " HEALTH_COLLECTION
                              " with the purpose 'backup'");

        if (rc == KHO_ECANCELED)
            return rc;
        if (rc == 0)
            continue;

        backup->failures[kind] = rc;
        backup->options->failed(backup->options->arg, error);
        /* The report of a fence would outlast it, and then blame the backup job. */
        if (rc != -EBUSY && kind == KHO_COLLECTION_ORDINARY && !collection->fenced)
            report_failure(backup, HEALTH_PREFIX_BACKUP, collection->name, rc);
    }
    return 0;
}

/* --- Backing up the cluster ------------------------------------------------------------------- */

/* Returns true if the latest point of the policy is intact, and has the same cluster, policy and
 * master key as `point` would have. */
static bool policy_is_saved(const struct backup *backup, const struct point *point)
{
    const struct catalog_entry *last = catalog_find(backup->catalog, POLICY_POINTS, 0);
    struct catalog_file file = {.entry = NULL};
    const struct point *previous = &file.reader.point;
    const struct point_buffer *saved = &file.reader.map;
    bool readable = last != NULL && catalog_file_open(&file, last, NULL) == 0;
    if (last != NULL && !readable)
        locate_damage(backup, last);

    bool unchanged = readable && !backup_knows_damage(backup->options, backup->catalog, last) &&
                     point_same_collection(previous, point) &&
                     previous->encrypted == point->encrypted && previous->key_id == point->key_id &&
                     policy_is_of_map(saved->bytes, saved->len, &backup->policy);
    catalog_file_close(&file);
    return unchanged;
}

/* Writes a point of the policy if that or a CSV header has changed. */
static int back_up_policy(struct backup *backup, struct ops_error *error)
{
    const struct backup_options *options = backup->options;
    struct point point = point_begin(backup, POLICY_POINTS);
    const bool is_saved = policy_is_saved(backup, &point);
    const bool has_layouts = policy_collection(&backup->policy, LAYOUT_COLLECTION) != NULL;
    if (has_layouts && !csv_layout_is_readable(&backup->remote.connection->target, &backup->policy))
        backup->flaw = CSV_LAYOUT_DENIED;

    /* Each read is audited, so a job looks at the headers only as often as at the records. */
    if (is_saved && options->every_ms != 0 &&
        point.started_ms / options->every_ms == options->checked_ms / options->every_ms)
        return 0;

    /* A header that cannot be read must not stop the backup of the records. A job mentions that
     * only when the policy has changed, because it would otherwise fill its log. */
    struct saved_layouts layouts = {.count = 0};
    struct ops_error failure;
    if (has_layouts)
        (void)saved_layouts_read(&layouts, backup->catalog, point.cluster, &failure);
    const int status = saved_layouts_update(&layouts, &backup->remote, &backup->policy, &failure);
    if (status != 0 && backup->flaw[0] == '\0')
        backup->flaw = "the CSV headers could not be read";
    if (status != 0 && (!is_saved || options->every_ms == 0))
        ops_incomplete(options->observer, "warning: %s", failure.message);

    const struct dump dump = {
        .point = &point, .records = layouts.records, .record_count = layouts.count};
    int rc = is_saved && !layouts.changed ? 0 : write_point(backup, dump, error);
    saved_layouts_fini(&layouts);
    return rc;
}

static int back_up_rules(struct backup *backup, struct ops_error *error)
{
    const struct backup_options *options = backup->options;
    struct catalog catalog = {.lock = -1};
    backup->catalog = &catalog;
    int rc = lock_catalog(backup, CATALOG_RULES, RULES_WAIT_MS, error);
    if (rc == 0 && !options->accept_new)
        rc = succession_check_cluster(&catalog, &backup->map, error);
    if (rc == 0)
        rc = handover_check(&catalog, &backup->remote, &backup->policy, options->accept_new, error);
    if (rc == 0)
        rc = handover_begin(&catalog, backup->map.cluster, error);
    if (rc == 0)
        rc = back_up_policy(backup, error);
    if (rc == 0)
        rc = back_up_kind(backup, KHO_COLLECTION_LEDGER, error);
    backup->catalog = NULL;
    catalog_fini(&catalog);
    return rc;
}

static bool exists_cb(const void *backup, const char *name)
{
    return dataset_of(backup, name) != 0;
}

static int back_up_all(struct backup *backup, struct ops_error *error)
{
    const struct backup_options *options = backup->options;
    struct catalog catalog = {.lock = -1};
    backup->catalog = &catalog;
    int rc =
        lock_catalog(backup, CATALOG_RECORDS, backup->remote.connection->target.deadline_ms, error);

    /* The rules come first, so that the policy in each point also has a point of its own. */
    if (rc == 0)
        rc = back_up_rules(backup, error);

    /* Erased records in service matter more than any other flaw. */
    if (rc == 0) {
        const char *flaw = handover_check_erasures(options->dir, &options->keyring,
                                                   backup->remote.connection, options->observer);
        backup->flaw = flaw[0] != '\0' ? flaw : backup->flaw;
    }

    /* A name that does not exist is reported, but does not stop the other collections. */
    for (size_t i = 0; rc == 0 && options->names[i] != NULL; i++) {
        if (dataset_of(backup, options->names[i]) != 0)
            continue;
        ops_no_collection(error, options->names[i]);
        options->failed(options->arg, error);
    }

    /* back_up_rules() has used a catalog of its own, under another lock. */
    backup->catalog = &catalog;
    if (rc == 0) {
        catalog_remove_abandoned(&catalog, exists_cb, backup);
        find_unsaved(backup);
        rc = back_up_kind(backup, KHO_COLLECTION_HOLD, error);
    }
    if (rc == 0)
        rc = back_up_kind(backup, KHO_COLLECTION_ORDINARY, error);

    backup->catalog = NULL;
    catalog_fini(&catalog);
    return rc;
}

/* Copies the newest available map, and makes the completion queue fetch it too. */
static int fetch_map(struct backup *backup, struct ops_error *error)
{
    struct kho_completion listed = {0};
    const void *bytes;
    size_t len;
    int rc = kho_map_export(remote_refresh(&backup->remote), &bytes, &len);
    if (rc == 0) {
        backup->encoded_map = (struct point_buffer){.bytes = ops_copy(bytes, len), .len = len};
        rc = kho_map_decode(backup->encoded_map.bytes, len, &backup->map);
    }

    if (rc == 0)
        rc = policy_from_map(bytes, len, &backup->policy);
    if (rc == 0)
        rc = remote_collections(&backup->remote, &listed);
    kho_completions_release(&listed, 1);
    return rc == 0 ? 0
                   : ops_fail(error, rc, "cannot list the collections: %s",
                              remote_strerror(&backup->remote, rc));
}

int backup_check_encryption(const struct target *target, const struct backup_options *options,
                            struct ops_error *error)
{
    if (options->keyring.count > 0 || options->unencrypted || target_certs(target) == NULL)
        return 0;
    return ops_fail(error, OPS_EUSAGE,
                    "the backup of a secured cluster needs a key; create one with 'kho key add "
                    "FILE' and give --key-file FILE, or allow readable files with --unencrypted");
}

/* Fails if a single backup names only collections that have never existed. A job goes on, because
 * it must still save the policy that has dropped them. */
static int check_names(const struct backup *backup, struct ops_error *error)
{
    const char *const *names = backup->options->names;
    if (names[0] == NULL || backup->options->every_ms != 0)
        return 0;

    for (size_t i = 0; names[i] != NULL; i++)
        if (kho_map_name(&backup->map, names[i]).is_known)
            return 0;
    return ops_no_collection(error, names[0]);
}

int backup_run(const struct target *target, const struct backup_options *options,
               struct ops_error *error)
{
    struct backup backup = {.options = options, .full_lock = -1, .flaw = ""};
    int rc = backup_check_encryption(target, options, error);
    if (rc == 0)
        rc = remote_init(&backup.remote, target, error);
    if (rc == 0)
        rc = fetch_map(&backup, error);
    if (rc == 0)
        rc = check_names(&backup, error);

    /* Links that cannot be removed must not stop the backups. */
    struct ops_error failure;
    if (rc == 0 && alarms_remove_links(options->dir, &failure) != 0) {
        ops_incomplete(options->observer, "warning: %s", failure.message);
        backup.flaw = "a directory alarm.*.links keeps pruned points";
    }

    /* Compare the directory with its last report before new files can make up for lost ones. The
     * second call, below, reports the new files. */
    bool watched = rc == 0;
    if (watched)
        directory_watch(backup.remote.connection, NULL, options->dir, POINT_FILES);
    if (rc == 0)
        rc = back_up_all(&backup, error);
    if (backup.full_lock >= 0)
        close(backup.full_lock);

    /* The rules have their own lock, so a long backup of records need not delay new erasures. */
    bool rules_only = rc == -EBUSY && options->interim;
    if (rules_only)
        rc = back_up_rules(&backup, error);

    /* These reports come last, because they may wait long for a node. Only the job promises to copy
     * the ledgers every minute. */
    if (rc == 0)
        report_part(&backup, HEALTH_KEY_LEDGERS, backup.failures[KHO_COLLECTION_LEDGER],
                    options->every_ms != 0 ? HEALTH_JOB_SILENT_MS : 0);
    if (rc == 0 && !rules_only)
        report_part(&backup, HEALTH_KEY_HOLDS, backup.failures[KHO_COLLECTION_HOLD], 0);

    /* A failure of the whole backup goes into the report of each selected ordinary collection. */
    bool failed = rc != 0 && rc != -EBUSY && rc != KHO_ECANCELED;
    for (size_t i = 0; failed && i < backup.policy.collection_count; i++) {
        const struct kho_collection_info *collection = &backup.policy.collections[i];
        if (collection->kind == KHO_COLLECTION_ORDINARY && is_selected(&backup, collection))
            report_failure(&backup, HEALTH_PREFIX_BACKUP, collection->name, rc);
    }

    int status = rc;
    for (size_t i = 0; status == 0 && i < KHO_COUNT_OF(backup.failures); i++)
        status = backup.failures[i];
    /* An interim backup omits work, so it cannot tell that a failure is over. It therefore leaves
     * the job's report alone if an earlier failure may still show, or if it has copied only the
     * rules. */
    bool partial = rules_only || (options->interim && options->renew_reports);
    if (options->every_ms != 0 && !partial && backup.policy.collection_count > 0 &&
        (rc == 0 || failed))
        backup_report_target(&backup.remote, HEALTH_TARGET_BACKUP, options->dir,
                             run_record_of(status, backup_report_valid_ms(options->every_ms)));

    if (watched && rc != KHO_ECANCELED && options->every_ms != 0)
        alarms_report(&backup.remote, options->dir);
    if (watched && rc != KHO_ECANCELED)
        directory_watch(backup.remote.connection, NULL, options->dir, POINT_FILES);

    policy_fini(&backup.policy);
    remote_fini(&backup.remote);
    free(backup.encoded_map.bytes);
    free(backup.unsaved);
    return rc == 0 && rules_only ? -EBUSY : rc;
}
