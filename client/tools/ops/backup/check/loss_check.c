/* loss_check.c: see loss_check.h. Each collection has a census (census.h), which advances through
 * its new points. The latest policy then shows whether the collection is gone.
 *
 * Failure: an alarm is durable before its census is stored, so a crash only repeats it. A census
 * that is lost is rebuilt from the oldest point. A damaged point is reported and skipped. A point
 * that may yet become readable holds up the check of its collection, and so all pruning. */
#include "client/tools/ops/backup/check/loss_check.h"

#include <errno.h>
#include <pthread.h>
#include <unistd.h>

#include <internal/base/clock.h>
#include <internal/base/family.h>
#include <internal/base/resources.h>

#include "client/tools/ops/backup/check/census_file.h"
#include "client/tools/ops/backup/check/comparison.h"
#include "client/tools/ops/backup/check/name_history.h"
#include "client/tools/ops/backup/repository/alarm.h"
#include "client/tools/ops/backup/repository/point_check.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/copy/remote.h"
#include "client/tools/ops/policy/entries.h"

struct check {
    const struct backup_options *options;
    unsigned lanes;
    bool has_job; /* otherwise nobody can set thresholds, and only `vanished` is raised */
    struct catalog catalog;
    struct catalog_file policy; /* the latest point of the policy */
    struct kho_map map;         /* its map, or zero */
    struct thresholds thresholds;
    struct name_history *names;
    /* The current collection, and its current point. */
    struct census_position position;
    struct census census;
    struct census_point point;
    uint32_t first_number; /* see struct catalog_entry */
    pthread_mutex_t mutex; /* guards `point` while the lanes read it */
    bool unrecorded;       /* the census has passed damage that the job does not know yet */
    /* The first point of each name that waits until the other names have been checked. */
    const struct catalog_entry **postponed;
    size_t postponed_count;
    bool may_postpone;
};

static int raise_alarm(const struct check *check, enum alarm_kind kind, uint32_t first,
                       struct ops_error *error)
{
    if (kind != ALARM_VANISHED && !check->has_job)
        return 0;

    struct alarm alarm = {.kind = kind, .first = first, .last = check->position.number};
    memcpy(alarm.collection, check->position.collection, sizeof alarm.collection);
    return alarm_raise(&check->catalog, &alarm, error);
}

/* --- One point -------------------------------------------------------------------------------- */

/* A large point has few sampled records, so the lanes rarely wait for each other. */
static void block_cb(void *arg, const struct point_block *block)
{
    struct check *check = arg;
    pthread_mutex_lock(&check->mutex);
    uint32_t shift = check->point.sample.shift; /* it can only rise */
    pthread_mutex_unlock(&check->mutex);
    for (size_t i = 0; i < block->count; i++) {
        if (!census_samples(&check->census, &check->point.settings, shift, &block->records[i]))
            continue;
        pthread_mutex_lock(&check->mutex);
        census_add(&check->census, &check->point, &block->records[i]);
        pthread_mutex_unlock(&check->mutex);
    }
}

static bool proceed_cb(void *arg)
{
    const struct check *check = arg;
    return check->options->proceed == NULL || check->options->proceed(check->options->arg);
}

/* Reads a point's position, and the settings of its collection. Returns false if it cannot. */
static bool read_position(const struct point_reader *reader, struct census_position *ret_position,
                          struct kho_collection_info *ret_settings)
{
    const struct point *point = &reader->point;
    const struct kho_collection_info *settings = NULL;
    struct kho_policy policy = {0};
    struct kho_map_collection listed;
    struct kho_map map;
    if (kho_map_decode(reader->map.bytes, reader->map.len, &map) == 0 &&
        policy_from_map(reader->map.bytes, reader->map.len, &policy) == 0)
        settings = policy_collection(&policy, point->collection);

    bool found = settings != NULL;
    if (found) {
        /* Only the map has `lossy`, and it lists the collections in the policy's order. */
        kho_map_collection(&map, (uint32_t)(settings - policy.collections), &listed);
        *ret_settings = *settings;

        /* The name belongs to the policy, which is freed below. */
        ret_settings->name = NULL;
        *ret_position = (struct census_position){.started_ms = point->started_ms,
                                                 .dataset = point->dataset,
                                                 .epoch = map.epoch,
                                                 .to = point->to,
                                                 .collection_id = point->collection_id,
                                                 .number = point->number,
                                                 .kind = point->kind,
                                                 .lossy = listed.lossy};
        memcpy(ret_position->cluster, point->cluster, sizeof point->cluster);
        memcpy(ret_position->collection, point->collection, sizeof point->collection);
    }

    policy_fini(&policy);
    return found;
}

static bool same_collection(const struct census_position *a, const struct census_position *b)
{
    return a->collection_id == b->collection_id &&
           memcmp(a->cluster, b->cluster, sizeof a->cluster) == 0;
}

/* Continues the census that a renamed collection had under its latest other name. Returns 1, 0 if
 * there is none, or -errno. */
static int inherit_census(struct check *check, const struct census_position *next,
                          struct ops_error *error)
{
    const struct catalog *catalog = &check->catalog;
    struct census_position latest = {0}, other;

    /* The entries are sorted by name, and each other name is tried once. */
    for (size_t i = 0; i < catalog->count; i++) {
        const char *name = catalog->entries[i].collection;
        if (strcmp(name, next->collection) == 0 ||
            (i > 0 && strcmp(name, catalog->entries[i - 1].collection) == 0))
            continue;

        int rc = census_file_read(catalog, name, &other, NULL, error);
        if (rc < 0)
            return rc;

        /* Take the census that has seen the collection last before this point, by the maps'
         * epochs. */
        if (rc > 0 && same_collection(&other, next) && other.epoch < next->epoch &&
            other.epoch > latest.epoch)
            latest = other;
    }
    if (latest.number == 0)
        return 0;

    /* A successful read replaces the current sample, which must then be freed. */
    struct census_entry *entries = check->census.sample.entries;
    int rc = census_file_read(catalog, latest.collection, &check->position, &check->census, error);
    if (rc > 0)
        free(entries);
    return rc;
}

static enum census_link link_of(const struct census_position *last,
                                const struct census_position *next, const struct point *point)
{
    if (point->parent != 0)
        return CENSUS_CHANGES;
    /* Nothing is ever deleted from a hold. An accepted loss ends a chain, but excuses nothing. */
    if (point->kind == KHO_COLLECTION_HOLD || next->lossy > last->lossy)
        return CENSUS_COMPLETE;
    if (!same_collection(last, next))
        return CENSUS_SUCCESSOR;

    bool continues = !last->skipped && next->number == last->number + 1 &&
                     strcmp(last->collection, next->collection) == 0 &&
                     memcmp(&last->to, &point->from, sizeof last->to) == 0;
    return continues ? CENSUS_COMPLETE : CENSUS_GAP;
}

/* Judges check->point, and advances the position to `next`. */
static int judge_point(struct check *check, struct census_position next, struct ops_error *error)
{
    /* After a rename, the census may be one whose own turn in this check is yet to come. */
    const struct census_position *last = &check->position;
    if (last->number != 0)
        name_history_add(check->names, last);
    name_history_add(check->names, &next);
    const struct named_threshold threshold =
        name_history_threshold(check->names, &next, &check->thresholds);
    check->point.threshold_percent = threshold.percent;

    const struct census_verdict verdict = census_apply(&check->census, &check->point);
    if ((verdict.shrunk || verdict.replaced) && threshold.former_name[0] != '\0')
        ops_warn(check->options->observer,
                 "%s has the threshold of its former name '%s', which is %u%%; to raise it, "
                 "give --alarm-threshold that name too",
                 next.collection, threshold.former_name, threshold.percent);

    bool full = check->point.link != CENSUS_CHANGES;
    bool renamed = strcmp(last->collection, next.collection) != 0;

    /* The alarm must keep the points from before the loss, which began after the last steady one. A
     * full point has no deletions to date a loss, so that may be as old as the previous full
     * point. */
    uint32_t first =
        full ? (uint32_t)kho_min(last->full_number, last->steady_number) : last->steady_number;
    int rc = 0;
    if (verdict.vanished)
        rc = raise_alarm(check, ALARM_VANISHED, first, error);
    else if (verdict.shrunk || verdict.replaced)
        rc = raise_alarm(check, verdict.shrunk ? ALARM_SHRUNK : ALARM_REPLACED, first, error);

    next.full_number = full ? next.number : last->full_number;

    /* Each name numbers its own points, so a number from before a rename is of no use. */
    next.steady_number = verdict.steady || renamed ? next.number : last->steady_number;

    /* A skipped point may have had deletions, so link_of() must not assume that all deletions
     * before the next full point are known. */
    next.skipped = !full && (last->skipped || check->first_number != last->number + 1);
    check->position = next;
    return rc;
}

static bool has_later_chain(const struct catalog *catalog, const struct catalog_entry *entry)
{
    const struct catalog_entry *later = catalog_find(catalog, entry->collection, 0);
    while (later > entry && !later->full)
        later--;
    return later > entry;
}

/* Reports a point that cannot be read. Returns 0 if the check goes on without it, and otherwise the
 * failure's status. */
static int skip_point(struct check *check, const struct catalog_entry *entry,
                      const struct ops_error *failure)
{
    const struct backup_options *options = check->options;
    const struct catalog *catalog = &check->catalog;
    const bool final = point_check_is_final(failure->status);

    /* An error that is not the file's fault ends the check. So does one that may be temporary,
     * unless the caller can record damage. */
    if (!point_check_blames_file(failure->status) || (!final && options->damaged == NULL))
        return failure->status;

    /* A bad sector must not stop the loss check for ever, so known damage is skipped once a later
     * chain exists. */
    const bool replaced =
        backup_knows_damage(options, catalog, entry) && has_later_chain(catalog, entry);

    /* The error may be temporary, so the point is not skipped. It is reported as damaged only if a
     * second read fails too. */
    if (!final && !replaced) {
        const struct point_check again = {
            .entry = entry, .lanes = check->lanes, .proceed = proceed_cb, .arg = check};
        struct ops_error repeated;
        if (point_check_blames_file(point_check_linked(again, catalog, &repeated)))
            (void)options->damaged(options->arg, catalog, entry, failure);
        return failure->status;
    }

    /* Unless the damage is recorded, the census is not stored, so the next check finds it again. */
    if (options->damaged == NULL)
        ops_incomplete(options->observer, "warning: a point was not checked for losses: %s",
                       failure->message);
    if (options->damaged == NULL || !options->damaged(options->arg, catalog, entry, failure))
        check->unrecorded = true;
    return 0;
}

/* Sets check->point.missing, by comparing a full point with all keys of the chain before it. */
static int count_missing(struct check *check, const struct catalog_entry *entry,
                         struct ops_error *error)
{
    const struct census_position *last = &check->position;
    const struct catalog_entry *end = catalog_find(&check->catalog, last->collection, 0);
    struct comparison comparison = {.next = entry,
                                    .point = &check->point,
                                    .seed = check->census.totals.seed,
                                    .memory_max = resources_memory_share(512 << 20, 25),
                                    .lanes = check->lanes,
                                    .proceed = proceed_cb,
                                    .arg = check};

    /* The chain is that of the census, which may have another name, and may lack points. */
    for (const struct catalog_entry *one = check->catalog.entries; end != NULL && one <= end;
         one++) {
        if (strcmp(one->collection, last->collection) != 0 || one->number < last->full_number ||
            one->number > last->number)
            continue;
        comparison.first = comparison.first != NULL ? comparison.first : one;
        comparison.last = one;
    }

    return comparison.first != NULL
               ? comparison_count_missing(&comparison, &check->point.missing, error)
               : 0;
}

/* Reads a point's records, and judges them unless that fails. */
static int compare_point(struct check *check, const struct catalog_file *file,
                         const struct census_position *next, struct ops_error *error)
{
    const struct point *header = &file->reader.point;
    const struct point_check reading = {.entry = file->entry,
                                        .point = header,
                                        .lanes = check->lanes,
                                        .proceed = proceed_cb,
                                        .visit = block_cb,
                                        .arg = check};
    check->first_number = file->entry->first_number;
    check->point.sample = (struct census_sample){0};
    check->point.link = link_of(&check->position, next, header);
    /* If the nodes' clocks are ahead, that must not excuse an early expiry. */
    check->point.time_s = kho_min(header->ended_ms, wall_clock_ms()) / 1000;
    check->point.missing = 0;

    int rc = point_check_run(&reading, error);
    const bool is_sampled = check->census.sample.shift > 0 || check->point.sample.shift > 0 ||
                            check->point.sample.count > CENSUS_MAX;
    if (rc == 0 && is_sampled && check->point.link != CENSUS_CHANGES)
        rc = count_missing(check, file->entry, error);
    if (rc != KHO_ECANCELED)
        rc = rc == 0 ? judge_point(check, *next, error) : skip_point(check, file->entry, error);
    free(check->point.sample.entries);
    return rc;
}

/* Returns 1 if the census of another name has passed a later full point of the collection, 0 if
 * none has, or -errno. */
static int is_followed_elsewhere(const struct check *check, struct ops_error *error)
{
    const struct catalog *catalog = &check->catalog;
    const struct census_position *last = &check->position;
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_entry *entry = &catalog->entries[i];
        struct point point;
        if (!entry->full || strcmp(entry->collection, last->collection) == 0 ||
            catalog_header(entry, &point, NULL) != 0)
            continue;
        if (point.collection_id != last->collection_id || point.started_ms <= last->started_ms ||
            memcmp(point.cluster, last->cluster, sizeof point.cluster) != 0)
            continue;

        struct census_position other;
        int rc = census_file_read(catalog, entry->collection, &other, NULL, error);
        if (rc < 0 || (rc > 0 && other.number >= entry->number))
            return rc;
    }
    return 0;
}

/* Returns true if the point is of another data set than the one in the census. */
static bool is_of_other_dataset(const struct check *check, const struct catalog_entry *entry)
{
    const struct census_position *last = &check->position;
    struct point point;
    return last->number != 0 && entry->full && catalog_header(entry, &point, NULL) == 0 &&
           !family_same_line(point.dataset, last->dataset);
}

/* Begins a new census if the name's collection was only renamed. The census of its new name now
 * follows its records, so the next collection with this name need not have them. */
static int release_name(struct check *check, struct ops_error *error)
{
    int rc = is_followed_elsewhere(check, error);
    if (rc <= 0)
        return rc;

    free(check->census.sample.entries);
    check->census = (struct census){.totals.seed = remote_random_id()};
    check->position = (struct census_position){0};
    return 0;
}

/* Judges one point. A collection that takes the name of another must have the records of that one,
 * unless release_name() has ended its census, and its own. A point is ignored if it lacks the
 * required encryption, because anybody could have written it, or if its map lacks its collection.
 */
static int check_point(struct check *check, const struct catalog_entry *entry,
                       struct ops_error *error)
{
    struct catalog_file file;
    struct census_position next;
    int rc = catalog_file_open(&file, entry, error);
    if (rc != 0) {
        rc = skip_point(check, entry, error);
    } else if (catalog_check_encrypted(entry, file.reader.point.encrypted, error) == 0 &&
               read_position(&file.reader, &next, &check->point.settings)) {
        /* The point is compared with the census of its name, and then with the one that its
         * collection had under another name (rc > 0). If it has neither, it begins a census. */
        bool name_is_new = check->position.number == 0;
        bool takes_name = !same_collection(&check->position, &next);
        if (!name_is_new)
            rc = compare_point(check, &file, &next, error);
        if (rc == 0 && takes_name)
            rc = inherit_census(check, &next, error);
        if (rc > 0 || (rc == 0 && name_is_new))
            rc = compare_point(check, &file, &next, error);
    }
    catalog_file_close(&file);
    return rc;
}

/* --- One collection --------------------------------------------------------------------------- */

/* Returns true if a later policy has neither the collection nor a successor in use. The successor's
 * points show whether it has the records, so within a cluster it must have the id or the name.
 * Without a later policy, the previous verdict stands. */
static bool is_gone(const struct check *check)
{
    const struct census_position *last = &check->position;
    bool same = memcmp(check->map.cluster, last->cluster, sizeof last->cluster) == 0;

    /* Only a policy that is newer than the last point can tell. Epochs are comparable within a
     * cluster, and otherwise the times decide. */
    bool policy_is_later = same ? check->map.epoch > last->epoch
                                : check->policy.reader.point.started_ms > last->started_ms;
    if (last->number == 0 || check->map.epoch == 0 || !policy_is_later)
        return last->gone;

    for (uint32_t i = 0; i < check->map.collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(&check->map, i, &one);
        bool named = strcmp(one.name, last->collection) == 0;
        bool in_use = one.state == KHO_COLLECTION_LIVE || one.state == KHO_COLLECTION_MIRRORED;
        /* Under a reserved name, an ordinary collection would no longer be backed up. */
        if (!in_use || one.kind != last->kind || (!named && collection_is_reserved(one.name)))
            continue;
        bool related = named || family_same_line(one.dataset, last->dataset);
        if (same ? one.id == last->collection_id || (named && one.inherited) : related)
            return false;
    }
    return true;
}

/* After a rename, only the check of the later name can tell a drop from a take-over. */
static int report_gone(const struct check *check, struct ops_error *error)
{
    int rc = is_followed_elsewhere(check, error);
    if (rc != 0)
        return rc < 0 ? rc : 0;

    return raise_alarm(check, ALARM_GONE, check->position.steady_number, error);
}

/* Returns true if the census is of points that somebody has removed or replaced. */
static bool is_foreign(const struct check *check, const struct catalog_entry *last)
{
    const struct census_position *position = &check->position;
    const struct catalog_entry *own =
        catalog_find(&check->catalog, last->collection, position->number);
    struct point point;
    return position->number > last->number ||
           (own != NULL && catalog_header(own, &point, NULL) == 0 &&
            point.started_ms != position->started_ms);
}

/* A census that cannot be stored must not prevent the pruning that would make room for it. */
static void store_census(const struct check *check, const char *name)
{
    int rc = census_file_write(&check->catalog, name, &check->position, &check->census);
    if (rc != 0)
        ops_warn(check->options->observer,
                 "cannot store the census of %s in %s, so its points will be read again: %s", name,
                 check->catalog.dir, kho_strerror(rc));
}

static int check_collection(struct check *check, const struct catalog_entry *first,
                            const struct catalog_entry *last, struct ops_error *error)
{
    struct census_position *position = &check->position;
    const char *name = first->collection;

    /* Read only the position at first, because often there is nothing new to check. */
    int stored = census_file_read(&check->catalog, name, position, NULL, error);

    /* Adding the name each time rebuilds a history whose file was lost. */
    if (stored > 0)
        name_history_add(check->names, position);
    if (stored > 0 && position->number == last->number && position->gone == is_gone(check))
        return 0;

    /* A census that is missing, damaged or foreign is rebuilt from the oldest point. */
    check->census = (struct census){.totals.seed = remote_random_id()};
    if (stored > 0 && is_foreign(check, last))
        stored = 0;
    if (stored > 0)
        stored = census_file_read(&check->catalog, name, position, &check->census, error);
    if (stored < 0)
        return stored;
    if (stored == 0)
        *position = (struct census_position){0};

    const struct census_position start = *position;
    check->unrecorded = false;
    bool postponed = false;
    int rc = 0;
    for (const struct catalog_entry *entry = first; rc == 0 && entry <= last; entry++) {
        if (entry->number <= start.number)
            continue;

        /* An interim check interrupts other work, and a full point can take long to read. */
        if (entry->full && check->options->interim)
            break;

        /* If the earlier collection was renamed, its new name must inherit this census first. */
        const bool is_reused = is_of_other_dataset(check, entry);
        postponed = is_reused && check->may_postpone;
        if (postponed) {
            *ARRAY_PUSH(check->postponed, check->postponed_count) = first;
            break;
        }

        rc = is_reused ? release_name(check, error) : 0;
        if (rc == 0)
            rc = check_point(check, entry, error);
    }

    /* The alarm is durable before the census is stored, so a crash can only repeat it. */
    if (rc == 0 && !postponed && !position->gone && is_gone(check))
        rc = report_gone(check, error);
    if (rc == 0 && !postponed)
        position->gone = is_gone(check);

    /* A cancelled check keeps its progress too. An inherited census is stored only once it has
     * passed a point of this name. */
    bool advanced = position->number != start.number || position->gone != start.gone;
    bool is_of_name = strcmp(position->collection, name) == 0;
    if ((rc == 0 || rc == KHO_ECANCELED) && !check->unrecorded && is_of_name && advanced)
        store_census(check, name);
    free(check->census.sample.entries);
    return rc;
}

/* --- One ledger ------------------------------------------------------------------------------- */

/* Reads a point of a ledger, reports any damage, and advances the position. No alarm depends on
 * the point, so even one that may yet become readable is passed. */
static int read_ledger_point(struct check *check, const struct catalog_entry *entry,
                             struct ops_error *error)
{
    const struct backup_options *options = check->options;
    struct point header = {0};
    const struct point_check reading = {.entry = entry,
                                        .point = &header,
                                        .lanes = check->lanes,
                                        .proceed = proceed_cb,
                                        .arg = check};

    /* A single failed read does not show that the file is damaged. */
    int rc = 0;
    for (unsigned attempt = 0; attempt < 2; attempt++) {
        rc = catalog_header(entry, &header, error);
        if (rc == 0)
            rc = point_check_run(&reading, error);
        if (!point_check_blames_file(rc) || point_check_is_final(rc))
            break;
    }

    if (point_check_blames_file(rc))
        check->unrecorded |= !options->damaged(options->arg, &check->catalog, entry, error);
    else if (rc != 0)
        return rc;

    check->position.number = entry->number;
    check->position.started_ms = header.started_ms;
    return 0;
}

/* Reads the new points of a ledger, because a damaged one stops every restore of its collection.
 * The ledger's census is empty, and only records which points have been read. */
static int check_ledger(struct check *check, const struct catalog_entry *first,
                        const struct catalog_entry *last, struct ops_error *error)
{
    struct census_position *position = &check->position;
    int stored = census_file_read(&check->catalog, first->collection, position, NULL, error);
    if (stored < 0)
        return stored;
    if (stored == 0 || is_foreign(check, last))
        *position = (struct census_position){0};

    const uint32_t start = position->number;
    check->census = (struct census){0};
    check->unrecorded = false;

    int rc = 0;
    for (const struct catalog_entry *entry = first; rc == 0 && entry <= last; entry++) {
        if (entry->number <= start)
            continue;

        /* An interim check interrupts other work, and a full point can take long to read. */
        if (entry->full && check->options->interim)
            break;
        rc = read_ledger_point(check, entry, error);
    }

    /* If damage could not be recorded, the position stays, so that the next check finds it
     * again. */
    if (position->number != start && !check->unrecorded)
        store_census(check, first->collection);
    return rc;
}

/* --- The directory ---------------------------------------------------------------------------- */

/* Returns the latest failure. One collection's failure must not hide the losses of the others. */
static int check_collections(struct check *check, struct ops_error *error)
{
    const struct catalog *catalog = &check->catalog;
    int status = 0;
    check->may_postpone = true;
    for (size_t at = 0; status != KHO_ECANCELED && at < catalog->count;) {
        const struct catalog_entry *first = &catalog->entries[at];
        const struct catalog_entry *last = catalog_find(catalog, first->collection, 0);
        at += (size_t)(last - first) + 1;

        struct ops_error failure;
        int rc = 0;

        /* Collections and holds are checked for losses. The ledgers are read only to find damage,
         * which needs a callback. */
        if (catalog_lock_of(first->collection) == CATALOG_RECORDS)
            rc = check_collection(check, first, last, &failure);
        else if (strcmp(first->collection, POLICY_POINTS) != 0 && check->options->damaged != NULL)
            rc = check_ledger(check, first, last, &failure);

        if (rc != 0) {
            status = rc;
            *error = failure;
        }
    }

    check->may_postpone = false;
    for (size_t i = 0; status != KHO_ECANCELED && i < check->postponed_count; i++) {
        const struct catalog_entry *first = check->postponed[i];
        struct ops_error failure;
        int rc =
            check_collection(check, first, catalog_find(catalog, first->collection, 0), &failure);
        if (rc != 0) {
            status = rc;
            *error = failure;
        }
    }

    free(check->postponed);
    return status;
}

int loss_check_run(const struct backup_options *options, unsigned lanes, struct ops_error *error)
{
    struct check check = {.options = options, .lanes = lanes, .mutex = PTHREAD_MUTEX_INITIALIZER};
    const struct catalog *catalog = &check.catalog;
    const struct point_buffer *map = &check.policy.reader.map;

    /* The lock's file shows that a job uses the directory, so only a job creates it. */
    check.has_job = options->every_ms != 0 || loss_check_is_used(options->dir);
    int rc = check.has_job ? catalog_init_locked(&check.catalog, options->dir, &options->keyring,
                                                 CATALOG_CENSUS, error)
                           : catalog_init(&check.catalog, options->dir, &options->keyring, error);
    if (rc == 0)
        rc = thresholds_load(options->dir, &check.thresholds, error);
    if (rc == 0)
        rc = name_history_create(options->dir, options->observer, &check.names, error);

    /* The latest policy shows which collections are gone. Without it, none is newly judged so. */
    const struct catalog_entry *policy = catalog_find(catalog, POLICY_POINTS, 0);
    if (rc == 0 && policy != NULL) {
        if (catalog_file_open(&check.policy, policy, error) == 0)
            (void)kho_map_decode(map->bytes, map->len, &check.map);
        else
            rc = skip_point(&check, policy, error);
    }
    if (rc == 0)
        rc = check_collections(&check, error);

    name_history_destroy(check.names);
    thresholds_fini(&check.thresholds);
    catalog_file_close(&check.policy);
    catalog_fini(&check.catalog);
    return rc;
}

bool loss_check_is_used(const char *dir)
{
    char *path = ops_format("%s/" CENSUS_LOCK_FILE, dir);
    bool used = access(path, F_OK) == 0 || errno != ENOENT;
    free(path);
    return used;
}
