/* check.c: see check.h.
 *
 * The points of one collection are verified from the oldest to the newest, which finds the full
 * point that makes the earlier ones unnecessary. Those are then removed from the newest to the
 * oldest, so whatever remains after a crash is the start of a chain, and can be restored. The old
 * points of the latest chain are merged instead (merging.h), and removed at the end of the check.
 *
 * Failure: a point that cannot be read stays, because nothing shows that it is unnecessary. */
#include "client/tools/ops/backup/check/check.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include <internal/base/family.h>

#include "client/tools/ops/backup/check/census_file.h"
#include "client/tools/ops/backup/check/loss_check.h"
#include "client/tools/ops/backup/check/merging.h"
#include "client/tools/ops/backup/repository/alarm.h"
#include "client/tools/ops/backup/repository/point_check.h"
#include "client/tools/ops/backup/repository/review_mark.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/tally.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/erasure/ledger.h"
#include "client/tools/ops/policy/document.h"

enum { REMOVAL_BATCH = 256 };

struct check {
    const struct check_options *options;
    const struct backup_options *backup;
    struct catalog catalog;
    struct catalog orphans;   /* see catalog_list_orphans(); empty unless the check prunes */
    struct kho_policy policy; /* that of the latest point of the policy, or else empty */
    struct kho_policy newer;  /* that of the point of the policy that was last examined */
    struct ledger kept;       /* the entries in the points of one ledger that stay */
    bool *stays; /* NULL, or for each entry of the catalog, whether an alarm or a rename keeps it */
    bool canceled;
    bool any_failed; /* the verification of some point has failed */
    size_t keyless;  /* the points whose master key was not supplied */
    struct ops_error
        unread;     /* unless its status is 0, a failed read for which points have stayed */
    bool postponed; /* old points have stayed because of another reader */
    /* The journal has the point_file_id() of each intact file, as a line of hexadecimal digits. If
     * lines are lost or damaged, their files are read again. */
    FILE *journal;
    uint64_t *verified; /* the ids that it had at the start, sorted */
    size_t verified_count;
};

static bool proceed_cb(void *arg)
{
    struct check *check = arg;
    check->canceled |=
        check->backup->proceed != NULL && !check->backup->proceed(check->backup->arg);
    return !check->canceled;
}

/* --- Removing --------------------------------------------------------------------------------- */

/* Returns true if a read for the pruning has succeeded, and otherwise remembers its failure. */
static bool was_read(struct check *check, int status, const struct ops_error *failure)
{
    if (status < 0)
        check->unread = *failure;
    return status >= 0;
}

/* Returns true if the policy has this collection or a successor, even in the trash. */
static bool policy_knows(const struct kho_policy *policy, const struct kho_collection_info *wanted)
{
    for (size_t i = 0; i < policy->collection_count; i++) {
        const struct kho_collection_info *one = &policy->collections[i];
        if (one->id == wanted->id || strcmp(one->name, wanted->name) == 0 ||
            (one->dataset == wanted->dataset && one->kind == KHO_COLLECTION_ORDINARY &&
             wanted->kind == one->kind))
            return true;
    }
    return false;
}

/* Returns true if the latest policy has each revocation of the point's map that has not expired.
 * The last policy with a collection must stay too. Without it, a restore could not tell that this
 * cluster has dropped the collection, and would take it from an earlier cluster's policy. */
static bool rules_are_kept(struct check *check, const struct point_reader *reader)
{
    struct kho_policy policy = {0};
    bool kept = policy_from_map(reader->map.bytes, reader->map.len, &policy) == 0;
    for (size_t i = 0; kept && reader->point.collection_id == 0 && i < policy.collection_count; i++)
        kept = policy.collections[i].kind != KHO_COLLECTION_ORDINARY ||
               policy.collections[i].state == KHO_COLLECTION_FILLING ||
               policy_knows(&check->policy, &policy.collections[i]) ||
               policy_knows(&check->newer, &policy.collections[i]);
    for (size_t i = 0; kept && i < policy.revocation_count; i++)
        kept = policy.revocations[i].until_s < check->options->now_ms / 1000 ||
               policy_revocation(&check->policy, policy.revocations[i].fingerprint) != NULL;
    policy_fini(&check->newer);
    check->newer = policy;
    return kept;
}

/* Returns 1 if a point may have something that the points that stay lack, 0 if it has not, or an
 * error. `newer_cluster` is the cluster of the next point, and receives that of this one. */
static int is_necessary(struct check *check, const struct catalog_entry *entry,
                        uint8_t newer_cluster[16], struct ops_error *error)
{
    struct catalog_file file;
    const struct point *point = &file.reader.point;
    int rc = catalog_file_open(&file, entry, error);
    bool necessary = rc == 0 && !rules_are_kept(check, &file.reader);

    /* The last policy of each cluster stays. */
    necessary |= point->collection_id == 0 && memcmp(point->cluster, newer_cluster, 16) != 0;
    memcpy(newer_cluster, point->cluster, 16);

    if (rc == 0 && point->kind == KHO_COLLECTION_LEDGER)
        rc = catalog_add_to_ledger(entry, &check->kept, error);
    catalog_file_close(&file);
    return rc != 0 ? rc : necessary;
}

/* Notes or reports why old points must stay for now. */
static void note_obstacle(struct check *check, int status, const struct ops_error *failure)
{
    check->postponed |= status == -EBUSY;
    check->canceled |= status == KHO_ECANCELED;
    if (status != 0 && status != -EBUSY && status != KHO_ECANCELED)
        check->backup->failed(check->backup->arg, failure);
}

/* Sets check->stays. All points are first checked for losses, so
 * that pruning never overtakes an alarm. After a failure, every point is kept. */
static void consult_alarms(struct check *check)
{
    const struct catalog *catalog = &check->catalog;
    struct alarms alarms = {0};
    struct ops_error failure;
    int rc = loss_check_run(check->backup, check->options->lanes, &failure);
    if (rc == 0)
        rc = alarms_list(catalog->dir, &alarms, &failure);
    note_obstacle(check, rc, &failure);

    check->stays = abort_if_null(calloc(catalog->count, sizeof *check->stays));
    for (size_t i = 0; i < catalog->count; i++)
        check->stays[i] = rc != 0;
    for (size_t i = 0; i < alarms.count && proceed_cb(check); i++)
        alarm_mark_kept(&alarms.items[i], catalog, check->stays);

    /* A job reports the alarms in its metrics and in `kho status`. Without one, nothing else does.
     */
    if (alarms.count > 0) {
        ops_fail(&failure, OPS_EUNHEALTHY, "alarms keep old chains in %s; see 'kho backup status'",
                 catalog->dir);
        if (!loss_check_is_used(catalog->dir))
            check->backup->failed(check->backup->arg, &failure);
        else
            ops_warn(check->backup->observer, "warning: %s", failure.message);
    }
    free(alarms.items);
}

/* Removes points with their pieces. Returns false if that is postponed, or after reporting a
 * failure. */
static bool remove_points(struct check *check, const char *const *paths, size_t count)
{
    KHO_ASSERT(check->options->keep_s != 0);
    struct ops_error failure;
    size_t removed = 0;
    int locks[2];
    if (count == 0)
        return true;

    /* A point goes before its pieces. A crash then leaves orphans for prune_orphans(), and not a
     * point that looks damaged. */
    int rc = catalog_exclude_readers(check->catalog.dir, locks, &failure);
    if (rc == 0 && (rc = tally_unlink_all(check->catalog.dir, paths, count, &removed)) != 0)
        ops_fail(&failure, rc, "cannot remove %s: %s", paths[removed], kho_strerror(rc));
    for (size_t i = 0; i < removed; i++) {
        int status = catalog_remove_pieces(paths[i]);
        if (status != 0)
            rc = ops_fail(&failure, status, "cannot remove the pieces of %s: %s", paths[i],
                          kho_strerror(status));
        if (check->options->removed != NULL)
            check->options->removed(check->backup->arg, paths[i]);
    }

    /* The points may have erased records, which a power cut must not bring back. */
    if (rc == 0 && (rc = directory_sync(check->catalog.dir)) != 0)
        ops_fail(&failure, rc, "cannot sync %s: %s", check->catalog.dir, kho_strerror(rc));

    for (size_t i = 0; i < KHO_COUNT_OF(locks); i++)
        if (locks[i] >= 0)
            close(locks[i]);
    note_obstacle(check, rc, &failure);
    return rc == 0;
}

/* Removes the points from `first` up to `kept`, except those that are still necessary or that
 * check->stays marks. `kept` is a full point with the header `point`, or the end of the points of a
 * dropped or renamed collection. It overwrites point->cluster. */
static void prune(struct check *check, const struct catalog_entry *first,
                  const struct catalog_entry *kept, struct point *point)
{
    struct ops_error failure;
    const char *batch[REMOVAL_BATCH] = {NULL};
    size_t count = 0;
    bool chain_stays = false;
    KHO_ASSERT(check->options->keep_s != 0 && !check->options->headers_only &&
               check->stays != NULL);
    KHO_ASSERT(first < kept && strcmp(first->collection, kept[-1].collection) == 0);
    KHO_ASSERT(kept - 1 == catalog_find(&check->catalog, first->collection, 0) || kept->full);

    /* An old point of a ledger is necessary if it adds an entry to the points that stay. If the
     * full point cannot be read, nothing is removed. */
    if (point->kind == KHO_COLLECTION_LEDGER &&
        !was_read(check, catalog_add_to_ledger(kept, &check->kept, &failure), &failure))
        kept = first;

    /* The newest points go first, so whatever remains after a crash is the start of a chain. */
    for (const struct catalog_entry *entry = kept; entry-- > first && proceed_cb(check);) {
        int necessary = is_necessary(check, entry, point->cluster, &failure);

        /* Stop at a ledger's damaged point. The entries that were read from it must not make their
         * intact older copies seem unnecessary. */
        if (!was_read(check, necessary, &failure) && point->kind == KHO_COLLECTION_LEDGER)
            first = entry;

        /* A point that stays needs all earlier points of its chain. */
        chain_stays |= necessary != 0;
        chain_stays |= check->stays[entry - check->catalog.entries];
        if (!chain_stays)
            batch[count++] = entry->path;
        chain_stays &= !entry->full;

        /* Each removal locks and syncs the directory, so the points go in batches. */
        if (count < REMOVAL_BATCH && entry > first)
            continue;
        if (!remove_points(check, batch, count))
            break;
        count = 0;
    }

    ledger_fini(&check->kept);
    policy_fini(&check->newer);
}

/* Returns true if a collection has an alarm, or if that is unknown. */
static bool may_have_alarm(struct check *check, const char *collection)
{
    struct alarms alarms = {0};
    struct ops_error failure;
    bool found = !was_read(check, alarms_list(check->catalog.dir, &alarms, &failure), &failure);
    for (size_t i = 0; i < alarms.count; i++)
        found |= strcmp(alarms.items[i].collection, collection) == 0;

    free(alarms.items);
    return found;
}

/* Removes the pieces that an interrupted pruning has left before the old full point `kept`. They
 * would keep erased records for ever. */
static void prune_orphans(struct check *check, const struct catalog_entry *kept)
{
    for (size_t i = 0; i < check->orphans.count; i++) {
        const struct catalog_entry *orphan = &check->orphans.entries[i];
        if (strcmp(orphan->collection, kept->collection) != 0 || orphan->number == 0 ||
            orphan->number > kept->number)
            continue;

        /* The point may be merely misplaced, and the alarm may need it. */
        if (may_have_alarm(check, kept->collection))
            return;

        struct ops_error failure;
        int rc = file_remove(orphan->path);
        if (rc < 0) {
            ops_fail(&failure, rc, "cannot remove %s: %s", orphan->path, kho_strerror(rc));
            note_obstacle(check, rc, &failure);
        }
    }
}

/* Reads the header and the policy of a point. Returns false if it cannot. */
static bool read_policy(struct check *check, const struct catalog_entry *entry,
                        struct point *ret_point, struct kho_policy *ret_policy)
{
    struct catalog_file file;
    struct ops_error failure;
    bool read = was_read(check, catalog_file_open(&file, entry, &failure), &failure) &&
                policy_from_map(file.reader.map.bytes, file.reader.map.len, ret_policy) == 0;
    *ret_point = file.reader.point;
    catalog_file_close(&file);
    return read;
}

/* Returns true if the point is `keep_s` old. Its cursor has the nodes' time, which counts if the
 * clock of the backup's machine was slow. */
static bool is_old(const struct check *check, const struct point *point)
{
    uint64_t made_ms = kho_max(point->ended_ms, kho_feed_cursor_time_ms(&point->to));
    return made_ms + check->options->keep_s * UINT64_C(1000) <= check->options->now_ms;
}

/* Returns true if the cluster that wrote `last` no longer had its collection `keep_s` ago, and no
 * policy has had it since. A cluster that has never had a collection has not dropped it. */
static bool is_long_gone(struct check *check, const struct point *last)
{
    const struct catalog *catalog = &check->catalog;
    for (size_t i = catalog->count; i-- > 0;) {
        struct kho_policy policy = {0};
        struct point point;
        if (strcmp(catalog->entries[i].collection, POLICY_POINTS) != 0)
            continue;
        if (!read_policy(check, &catalog->entries[i], &point, &policy))
            return false;

        /* Ids are comparable only within one cluster. The policies are read from the newest, so the
         * first one that has the collection, or is old enough, decides. */
        bool same = memcmp(point.cluster, last->cluster, sizeof point.cluster) == 0;
        bool known = policy_knows(
            &policy, &(struct kho_collection_info){.id = same ? last->collection_id : 0,
                                                   .name = last->collection,
                                                   .kind = last->kind,
                                                   .dataset = last->dataset});
        policy_fini(&policy);

        /* A policy from before the last point may simply predate the collection. */
        if (known || (same && is_old(check, &point)))
            return !known && point.started_ms > last->started_ms;
    }
    return false;
}

/* --- Merging ---------------------------------------------------------------------------------- */

/* Merges the old points of an intact chain, from `first` to before `end`, unless an alarm keeps it.
 * The chain works without that, so a failure is only a warning. */
static void merge_old_points(struct check *check, const struct catalog_entry *first,
                             const struct catalog_entry *end)
{
    for (size_t count; (count = merging_find(&first, end)) > 0; first += count) {
        if (check->stays == NULL)
            consult_alarms(check);
        if (check->stays[first - check->catalog.entries] || !proceed_cb(check))
            return;

        struct ops_error failure;
        int rc = merging_write(&check->catalog, first, count, proceed_cb, check, &failure);
        if (rc != 0 && rc != KHO_ECANCELED)
            ops_warn(check->backup->observer, "warning: old points were not merged: %s",
                     failure.message);
        if (rc != 0)
            return;
    }
}

/* Removes points that one merged point supersedes, once that has proved intact. */
static void remove_merged(struct check *check, const struct catalog *catalog,
                          const struct catalog_entry *merged, const char *const *paths,
                          size_t count)
{
    const struct point_check reading = {.entry = merged, .proceed = proceed_cb, .arg = check};
    struct ops_error failure;
    int rc = point_check_linked(reading, catalog, &failure);
    if (rc != KHO_ECANCELED)
        (void)was_read(check, rc, &failure);

    /* A damaged merged point would break a chain that is whole without it. */
    const char *merged_path = merged->path;
    if (rc == KHO_ECHECKSUM && count == merged->number - merged->first_number + 1u) {
        paths = &merged_path;
        count = 1;
    } else if (rc != 0) {
        return;
    }

    /* A backup that listed the directory meanwhile could miss both the old names and the new one.
     * If one is running, the points simply stay until the next pruning. */
    int lock = catalog_lock(catalog->dir, CATALOG_RECORDS, &failure);
    if (lock >= 0) {
        (void)remove_points(check, paths, count);
        close(lock);
    } else if (lock != -EBUSY) {
        note_obstacle(check, lock, &failure);
    }
}

/* Removes the points that this check or an interrupted one has merged. */
static void remove_superseded(struct check *check)
{
    struct catalog catalog;
    struct ops_error failure;
    int rc = catalog_init(&catalog, check->catalog.dir, check->catalog.keyring, &failure);
    note_obstacle(check, rc, &failure);

    const struct catalog_entry *old = catalog.superseded;
    for (size_t i = 0, at = 0; i < catalog.count && !check->canceled; i++) {
        const struct catalog_entry *merged = &catalog.entries[i];
        const char **paths = NULL;
        size_t count = 0;
        while (at < catalog.superseded_count && old[at].number <= merged->number &&
               strcmp(old[at].collection, merged->collection) == 0)
            *ARRAY_PUSH(paths, count) = old[at++].path;

        if (count > 0 && collection_names_select(check->backup->names, merged->collection))
            remove_merged(check, &catalog, merged, paths, count);
        free(paths);
    }
    catalog_fini(&catalog);
}

/* --- Verifying -------------------------------------------------------------------------------- */

static int id_compare(const void *left, const void *right)
{
    const uint64_t *a = left, *b = right;
    return (*a > *b) - (*a < *b);
}

static void journal_open(struct check *check, const char *path)
{
    int fd = directory_open_file(path, O_RDWR | O_APPEND | O_CREAT);
    if (fd < 0)
        return;
    check->journal = abort_if_null(fdopen(fd, "a+"));
    for (char line[32]; fgets(line, sizeof line, check->journal) != NULL;)
        *ARRAY_PUSH(check->verified, check->verified_count) = strtoull(line, NULL, 16);
    if (check->verified_count > 0)
        qsort(check->verified, check->verified_count, sizeof *check->verified, id_compare);
}

static bool journal_has(void *arg, uint64_t id)
{
    const struct check *check = arg;
    return check->verified_count > 0 &&
           bsearch(&id, check->verified, check->verified_count, sizeof id, id_compare) != NULL;
}

static void journal_add(void *arg, uint64_t id)
{
    const struct check *check = arg;
    if (check->journal != NULL) {
        fprintf(check->journal, "%llx\n", (unsigned long long)id);
        fflush(check->journal);
    }
}

/* Verifies the files of a point that the journal lacks, and returns its header. */
static int check_point(struct check *check, const struct catalog_entry *entry,
                       struct point *ret_point, struct ops_error *error)
{
    /* The damage may be newer than the journal's entry. */
    const bool suspect = backup_knows_damage(check->backup, &check->catalog, entry);
    const struct point_check files = {.entry = entry,
                                      .point = ret_point,
                                      .lanes = check->options->lanes,
                                      .proceed = proceed_cb,
                                      .skips = suspect ? NULL : journal_has,
                                      .verified = journal_add,
                                      .arg = check,
                                      .observer = check->backup->observer};
    int rc = catalog_header(entry, ret_point, error);
    return rc != 0 || check->options->headers_only ? rc : point_check_run(&files, error);
}

/* Returns true if the collection of `last` has an intact full point under another name that is
 * `keep_s` old. The check of that name reports any damage. */
static bool has_old_point_elsewhere(struct check *check, const struct point *last)
{
    for (size_t i = check->catalog.count; i-- > 0 && proceed_cb(check);) {
        const struct catalog_entry *entry = &check->catalog.entries[i];
        struct ops_error failure;
        struct point point;
        if (!entry->full || strcmp(entry->collection, last->collection) == 0 ||
            catalog_header(entry, &point, NULL) != 0)
            continue;

        bool succeeds = point.kind == last->kind && point.started_ms > last->started_ms &&
                        (point_same_collection(&point, last) || point.dataset == last->dataset);
        if (succeeds && is_old(check, &point) && check_point(check, entry, &point, &failure) == 0)
            return true;
    }
    return false;
}

/* Returns true if the latest policy has the point's data set under another name. */
static bool is_renamed(const struct check *check, const struct point *point)
{
    const struct kho_collection_info *current = policy_current(&check->policy, point->dataset);
    return point->kind == KHO_COLLECTION_ORDINARY && current != NULL &&
           strcmp(current->name, point->collection) != 0;
}

/* Returns true if the collection of `last` was renamed, and no longer needs these points. */
static bool is_long_renamed(struct check *check, const struct point *last)
{
    /* The latest policy must be known, and must no longer have this name for the collection. */
    if (last->kind != KHO_COLLECTION_ORDINARY || check->policy.collection_count == 0 ||
        (policy_collection(&check->policy, last->collection) != NULL && !is_renamed(check, last)))
        return false;
    return has_old_point_elsewhere(check, last);
}

/* Marks the last chain of each renamed collection among the points of a name before `end`, unless
 * the collection has old enough points under its new name. The points of another collection that
 * has got the name are no substitute. */
static void keep_renamed(struct check *check, const struct catalog_entry *first,
                         const struct catalog_entry *end)
{
    for (const struct catalog_entry *entry = first; entry + 1 < end; entry++) {
        struct point point, next;
        if (!entry[1].full || catalog_header(entry, &point, NULL) != 0 ||
            !is_renamed(check, &point))
            continue;

        bool is_last = catalog_header(entry + 1, &next, NULL) != 0 ||
                       !family_same_line(next.dataset, point.dataset);
        if (is_last && !has_old_point_elsewhere(check, &point))
            check->stays[entry - check->catalog.entries] = true;
    }
}

void check_notify_job(const char *dir, const struct catalog_entry *entry, int status,
                      const struct ops_observer *observer)
{
    const bool is_damage = status == KHO_ECHECKSUM || status == KHO_EDAMAGED || status == -EIO ||
                           status == -EBADMSG || status == -EUCLEAN || status == -EISDIR;
    if (!is_damage || !loss_check_is_used(dir))
        return;

    /* If the job has pruned the point meanwhile, its pieces are rightly missing. */
    if (path_is_missing(entry->path))
        return;

    const struct backup_finding finding = backup_finding_of_point(entry, status);
    struct backup_findings saved = {0};
    struct ops_error failure;
    int rc = backup_findings_list(dir, &saved, &failure);

    /* With another status, the same finding would get a second file. */
    bool known = false;
    for (size_t i = 0; i < saved.count; i++)
        known |= strcmp(saved.items[i].subject, finding.subject) == 0;
    free(saved.items);

    if (rc == 0 && !known)
        rc = backup_finding_save(dir, &finding, &failure);
    if (rc != 0)
        ops_warn(observer,
                 "warning: the backup job cannot be told of the damage, so start a new chain with "
                 "'kho backup create --full': %s",
                 failure.message);
}

/* Returns true for the verification that an admin asks for, which predicts a restore. */
static bool is_admins_verification(const struct check *check)
{
    return check->options->keep_s == 0 && !check->options->headers_only &&
           check->backup->damaged == NULL;
}

/* Reports the chain that ends with `last` if a restore with the given key would refuse it. That is
 * only a warning for an earlier chain or a collection that is gone, which no backup can replace. */
static void check_encryption(struct check *check, const struct catalog_entry *last,
                             const struct point *point)
{
    const struct backup_options *backup = check->backup;
    const char *name = last->collection;
    struct ops_error failure;
    if (catalog_check_encrypted(last, point->encrypted, &failure) == 0)
        return;

    bool is_latest = last == catalog_find(&check->catalog, name, 0);
    bool is_in_use = strcmp(name, POLICY_POINTS) == 0 || check->policy.collection_count == 0 ||
                     policy_collection(&check->policy, name) != NULL;

    /* The latest chain of the policy or of a ledger replaces the earlier ones. */
    if (!is_latest && catalog_lock_of(name) == CATALOG_RULES)
        return;

    if (is_latest && is_in_use) {
        ops_detail(&failure, "for a chain that a restore with the key accepts, take a backup with "
                             "the key");
        backup->failed(backup->arg, &failure);
    } else {
        ops_warn(backup->observer,
                 "warning: the chain of %s is not encrypted, so a restore with a key refuses it",
                 last->path);
    }
}

/* Reports a point that has failed. A missing key affects many points, so only the first is named.
 */
static void report_failed_point(struct check *check, const struct ops_error *failure)
{
    if (failure->status != KHO_EWRONGKEY || check->keyless++ == 0)
        check->backup->failed(check->backup->arg, failure);
}

/* Verifies the `count` points of one collection, and then removes its old ones. */
static void check_collection(struct check *check, const struct catalog_entry *first, size_t count)
{
    const struct backup_options *backup = check->backup;
    const struct catalog_entry *kept = first;
    const struct catalog_entry *old_end = first; /* follows the old points of the current chain */
    const bool prunes = check->options->keep_s != 0;
    struct point point = {0}, previous, kept_point = {0};
    struct ops_error failure;
    bool restorable = false, any_failed = false;
    for (const struct catalog_entry *entry = first; entry < first + count; entry++) {
        previous = point;
        int rc = check_point(check, entry, &point, &failure);

        /* A single failed read is not enough to record the point as damaged. */
        if (point_check_blames_file(rc) && !point_check_is_final(rc))
            rc = check_point(check, entry, &point, &failure);
        if (!proceed_cb(check))
            return;

        /* If a point does not seem to continue its predecessor, catalog_previous() says why. That
         * is skipped after a point that has already been reported as failed. */
        bool is_incremental = rc == 0 && !entry->full;
        bool link_is_suspect =
            is_incremental && (restorable ? !point_follows(&point, &previous) : !any_failed);
        if (link_is_suspect)
            rc = catalog_previous(&check->catalog, entry, &point, &previous, &failure);

        /* Only the job sets `damaged`, so for any other caller the damage is saved as a finding,
         * which the job reads. One finding covers the rest of its chain. */
        if (backup->damaged == NULL && (restorable || entry->full || entry == first))
            check_notify_job(backup->dir, entry, rc, backup->observer);

        restorable = rc == 0 && (entry->full || restorable);
        any_failed |= rc != 0;
        check->any_failed |= rc != 0;

        bool ends_chain = entry + 1 == first + count || entry[1].full;
        if (restorable && ends_chain && is_admins_verification(check))
            check_encryption(check, entry, &point);

        if (restorable && backup->done != NULL)
            backup->done(backup->arg, &point);
        else if (backup->damaged != NULL && point_check_blames_file(rc))
            (void)backup->damaged(backup->arg, &check->catalog, entry, &failure);
        else if (rc != 0)
            report_failed_point(check, &failure);
        else if (!restorable && ends_chain)
            ops_warn(backup->observer,
                     "a chain is broken, so its points from the damage up to %s cannot be restored",
                     entry->path);

        if (restorable && entry->full && prunes && is_old(check, &point)) {
            kept = old_end = entry;
            kept_point = point;
        }
        if (entry->full && entry != kept)
            old_end = kept;
        else if (entry == old_end && kept_point.id != 0 && restorable && is_old(check, &point))
            old_end++;
    }

    /* If a collection was dropped or renamed long ago, prune() may remove all points of this name.
     * That never applies to the policy (id 0) or to a ledger, which must outlive dropped
     * collections. Otherwise, the newest full point that is old enough stays, with all later
     * points. */
    bool is_of_rules = point.collection_id == 0 || point.kind == KHO_COLLECTION_LEDGER;
    bool is_over = restorable && prunes && !is_of_rules &&
                   (is_long_gone(check, &point) || is_long_renamed(check, &point));
    if (is_over || kept != first) {
        if (check->stays == NULL)
            consult_alarms(check);
        keep_renamed(check, first, first + count);
    }

    if (is_over)
        prune(check, first, first + count, &point);
    else if (kept != first)
        prune(check, first, kept, &kept_point);

    if (kept_point.id != 0)
        prune_orphans(check, kept);
    if (restorable && !is_of_rules && !is_over)
        merge_old_points(check, kept, old_end);

    /* If even the latest point has been removed, the census has nothing left to describe. */
    if (prunes && access(first[count - 1].path, F_OK) != 0 && errno == ENOENT) {
        census_file_remove(&check->catalog, first->collection);
        review_mark_remove(&check->catalog, first->collection);
    }
}

/* Returns true if a restore of one of the named collections reads the points that end with `last`:
 * those of the policy, and those of its ledgers and holds. */
static bool is_needed_by_named(const struct check *check, const struct catalog_entry *last)
{
    struct point point, named;
    if (!collection_is_reserved(last->collection))
        return false;

    /* If a header cannot be read, nothing shows that the point belongs to another collection. */
    if (strcmp(last->collection, POLICY_POINTS) == 0 || catalog_header(last, &point, NULL) != 0)
        return true;
    for (const char *const *name = check->backup->names; *name != NULL; name++)
        if (catalog_header(catalog_find(&check->catalog, *name, 0), &named, NULL) != 0 ||
            family_same(named.dataset, point.dataset))
            return true;
    return false;
}

/* Returns true if the directory may have a point of this ledger, whose name can have changed. */
static bool has_ledger(const struct catalog *catalog, const struct kho_collection_info *ledger)
{
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_entry *entry = &catalog->entries[i];
        struct point point;
        if (catalog_lock_of(entry->collection) != CATALOG_RULES ||
            strcmp(entry->collection, POLICY_POINTS) == 0)
            continue;

        if (strcmp(entry->collection, ledger->name) == 0 ||
            catalog_header(entry, &point, NULL) != 0 ||
            family_same_line(point.dataset, ledger->dataset))
            return true;
    }
    return false;
}

/* Reports the ledgers that were saved before the point `last`, but are gone with all their points.
 * No chain is broken then, but a restore would bring erased records back. */
static void check_ledgers_exist(struct check *check, const struct catalog_entry *last)
{
    struct kho_policy policy = {0};
    struct point point;
    if (collection_is_reserved(last->collection) || !read_policy(check, last, &point, &policy))
        return;

    for (size_t i = 0; i < policy.collection_count; i++) {
        const struct kho_collection_info *one = &policy.collections[i];
        if (one->kind != KHO_COLLECTION_LEDGER || one->dataset != point.dataset ||
            has_ledger(&check->catalog, one))
            continue;

        struct ops_error failure;
        ops_fail(&failure, KHO_EDAMAGED,
                 "%s has no point of %s, so a restore of %s could bring erased records back; put "
                 "the files %s.* back, or take another backup",
                 check->catalog.dir, one->name, last->collection, one->name);
        check->backup->failed(check->backup->arg, &failure);
    }
    policy_fini(&policy);
}

/* Reports the files that a restore needs, although no chain refers to them. */
static void check_rules_exist(struct check *check)
{
    const struct catalog *catalog = &check->catalog;
    struct ops_error failure;
    if (catalog_find(catalog, POLICY_POINTS, 0) == NULL) {
        ops_fail(&failure, KHO_EDAMAGED,
                 "%s has no point of the policy, so a restore could bring withdrawn grants and "
                 "revoked keys back; put the files " POLICY_POINTS
                 ".* back, or take another backup",
                 catalog->dir);
        check->backup->failed(check->backup->arg, &failure);
    }

    for (const struct catalog_entry *entry = catalog->entries;
         entry < catalog->entries + catalog->count; entry++)
        if (entry == catalog_find(catalog, entry->collection, 0) &&
            collection_names_select(check->backup->names, entry->collection))
            check_ledgers_exist(check, entry);
}

int check_confirm_time(struct check_options *options, const struct target *target,
                       struct ops_error *error)
{
    struct connection *connection;
    int rc = connection_create(target, &connection, error);
    if (rc != 0)
        return rc;
    options->now_ms = connection_time_ms(connection);
    connection_close(connection);
    return options->now_ms != 0
               ? 0
               : ops_fail(error, KHO_EUNAVAILABLE, "too few nodes report their time");
}

int check_backups(const struct check_options *options, struct ops_error *error)
{
    const struct backup_options *backup = options->backup;
    struct check check = {.options = options, .backup = backup, .orphans.lock = -1};
    const struct catalog *catalog = &check.catalog;
    int rc = catalog_init(&check.catalog, backup->dir, &backup->keyring, error);
    if (rc == 0 && catalog->count == 0)
        rc = ops_fail(error, KHO_ENOCOLLECTION, "%s holds no backup", backup->dir);
    for (size_t i = 0; rc == 0 && backup->names[i] != NULL; i++)
        if (catalog_find(catalog, backup->names[i], 0) == NULL)
            rc = ops_fail(error, KHO_ENOCOLLECTION, "%s holds no backup of %s", backup->dir,
                          backup->names[i]);
    if (rc == 0 && options->keep_s != 0)
        rc = catalog_list_orphans(catalog, &check.orphans, error);

    /* If this fails, the policy stays empty, which keeps more points. */
    const struct catalog_entry *latest = catalog_find(catalog, POLICY_POINTS, 0);
    if (latest != NULL && (options->keep_s != 0 || is_admins_verification(&check)))
        (void)read_policy(&check, latest, &(struct point){0}, &check.policy);

    if (rc == 0 && options->journal != NULL)
        journal_open(&check, options->journal);

    /* The job notices missing files by their tally, and saves missing rules again. */
    const bool only_verifies = options->keep_s == 0 && !options->headers_only;
    if (rc == 0 && is_admins_verification(&check))
        check_rules_exist(&check);

    /* The points of a collection are adjacent, and the number 0 finds its latest one. */
    for (size_t at = 0, count; rc == 0 && at < catalog->count; at += count) {
        const struct catalog_entry *first = &catalog->entries[at];
        count = (size_t)(catalog_find(catalog, first->collection, 0) - first) + 1;
        if (collection_names_select(backup->names, first->collection) ||
            (only_verifies && is_needed_by_named(&check, first + count - 1)))
            check_collection(&check, first, count);
        rc = check.canceled ? ops_fail(error, KHO_ECANCELED, "the check was cancelled") : 0;
    }

    if (rc == 0 && options->keep_s != 0)
        remove_superseded(&check);
    if (rc == 0 && check.canceled)
        rc = ops_fail(error, KHO_ECANCELED, "the check was cancelled");

    if (check.keyless > 1)
        ops_warn(backup->observer, "in total, %zu points need a master key that was not supplied",
                 check.keyless);

    /* Report a read that failed during the pruning only if all points have passed the verification.
     * Otherwise, the same damage could be reported twice. */
    if (rc == 0 && !check.any_failed)
        note_obstacle(&check, check.unread.status, &check.unread);
    if (rc == 0 && check.postponed)
        rc = ops_fail(error, -EBUSY,
                      "old points stay in %s, because the backup job, a restore or an undo is "
                      "reading it; they can "
                      "be pruned once that has ended",
                      backup->dir);

    if (check.journal != NULL)
        fclose(check.journal);
    free(check.verified);
    free(check.stays);
    policy_fini(&check.policy);
    catalog_fini(&check.orphans);
    catalog_fini(&check.catalog);
    return rc;
}
