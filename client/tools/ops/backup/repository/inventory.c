/* inventory.c: see inventory.h.
 *
 * A service has written the directory, so a policy's rules of access count only once trust.h has
 * accepted it.
 *
 * Failure: an old point that is damaged must not block a recovery. But to go on without the latest
 * policy or without a part of a ledger would bring back withdrawn grants and erased records. The
 * admin must choose that, by moving the file away. */
#include "client/tools/ops/backup/repository/inventory.h"

#include <pthread.h>

#include <internal/base/base.h>
#include <internal/base/family.h>
#include <internal/base/hash.h>

#include "client/tools/ops/backup/repository/point_check.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/policy/entries.h"
#include "client/tools/ops/policy/policy.h"

#define LEDGER_PREFIX "kho.erased."
enum { CURSOR_JITTER_MS = 1000 }; /* how far a cursor may be behind the start of its point */

static int advise_removal(struct ops_error *error)
{
    if (error->status != KHO_EWRONGKEY)
        ops_detail(error, "to restore without what this file holds, move it out of the directory");
    return error->status;
}

/* --- The points ------------------------------------------------------------------------------- */

/* Returns the index of the source with this map, which it adds if necessary. */
static size_t source_of(struct inventory *inventory, const struct point_buffer *map)
{
    for (size_t i = inventory->source_count; i-- > 0;)
        if (inventory->sources[i].len == map->len &&
            memcmp(inventory->sources[i].bytes, map->bytes, map->len) == 0)
            return i;
    *ARRAY_PUSH(inventory->sources, inventory->source_count) =
        (struct policy_source){.bytes = ops_copy(map->bytes, map->len), .len = map->len};
    return inventory->source_count - 1;
}

/* Returns true if a point within a chain has the policy of the previous one. The map changes every
 * hour (R16), so keeping and verifying all maps would cost memory and time for nothing. */
static bool repeats_policy(const struct inventory *inventory, const struct catalog_file *file)
{
    const struct catalog_entry *entry = file->entry;
    const struct inventory_point *point = inventory_point(inventory, entry);
    const struct point_buffer *map = &file->reader.map;
    if (entry->full || point == inventory->points || point[-1].header.id != point->header.parent ||
        entry == catalog_find(&inventory->catalog, entry->collection, 0) || entry[1].full)
        return false;
    if (point[-1].map_hash == point->map_hash)
        return true;

    const struct policy_source *source = &inventory->sources[point[-1].source];
    struct kho_policy policy = {0};
    bool same = policy_from_map(source->bytes, source->len, &policy) == 0 &&
                policy_is_of_map(map->bytes, map->len, &policy);
    policy_fini(&policy);
    return same;
}

static void add_point(struct inventory *inventory, size_t index, const struct catalog_file *file)
{
    struct inventory_point *point = &inventory->points[index];
    const struct point_buffer *map = &file->reader.map;
    point->header = file->reader.point;
    point->map_hash = XXH3_64bits(map->bytes, map->len);
    point->source = repeats_policy(inventory, file) ? point[-1].source : source_of(inventory, map);
}

/* Opens a point. If the disk fails, the point stays unreadable for this inventory, because the
 * decisions that were made without it would be wrong if a later attempt succeeded. */
static int open_or_exclude(struct catalog_file *file, struct catalog_entry *entry,
                           struct ops_error *error)
{
    int rc = catalog_file_open(file, entry, error);
    if (status_is_errno(rc))
        entry->failure = rc;
    return rc;
}

/* Moves the points that had not ended before a time to inventory->later. Only its encryption proves
 * a point's time, and a thief of an admin's key can sign the policy in a backdated one. */
static int set_later_aside(struct inventory *inventory, uint64_t until_ms, struct ops_error *error)
{
    struct catalog *catalog = &inventory->catalog, *later = &inventory->later;
    struct small_text time;
    size_t kept = 0;
    int rc = 0;
    for (size_t i = 0; i < catalog->count; i++) {
        struct catalog_entry entry = catalog->entries[i];
        struct catalog_file file = {.entry = NULL};

        /* Once a point is too late, so are all further points of its name, whatever times they
         * claim. */
        bool is_later = catalog_find(later, entry.collection, 0) != NULL;
        if (rc == 0 && !is_later && open_or_exclude(&file, &entry, NULL) == 0) {
            rc = catalog_check_encrypted(&entry, file.reader.point.encrypted, error);
            is_later = file.reader.point.ended_ms >= until_ms;
        }

        if (is_later)
            *ARRAY_PUSH(later->entries, later->count) = entry;
        else
            catalog->entries[kept++] = entry;
        catalog_file_close(&file);
    }

    catalog->count = kept;
    if (rc != 0)
        return advise_removal(error);
    return kept > 0 ? 0
                    : ops_fail(error, KHO_ENOCOLLECTION,
                               "%s holds no backup from before %s; see 'kho backup ls'",
                               catalog->dir, zoned_time(until_ms, &time));
}

int inventory_init(struct inventory *inventory, const char *dir, const struct keyring *keyring,
                   bool whole, const struct ops_observer *observer, struct ops_error *error)
{
    return inventory_init_until(inventory, dir, keyring, whole, 0, observer, error);
}

int inventory_init_until(struct inventory *inventory, const char *dir,
                         const struct keyring *keyring, bool whole, uint64_t until_ms,
                         const struct ops_observer *observer, struct ops_error *error)
{
    const struct catalog *catalog = &inventory->catalog;
    size_t unreadable = 0;
    *inventory = (struct inventory){.observer = observer, .later.lock = -1};
    int rc = catalog_init_pinned(&inventory->catalog, dir, keyring, error);
    if (rc == 0 && catalog->count == 0)
        rc = ops_fail(error, KHO_ENOCOLLECTION, "%s holds no backup", dir);
    if (rc == 0 && until_ms != 0)
        rc = set_later_aside(inventory, until_ms, error);

    inventory->points = abort_if_null(calloc(catalog->count + 1, sizeof *inventory->points));

    /* Without the latest policy, a restore would bring back withdrawn grants. An older point that
     * is damaged must not block a recovery. */
    for (size_t i = 0; rc == 0 && i < catalog->count; i++) {
        struct catalog_entry *entry = &catalog->entries[i];
        struct catalog_file file;
        if (open_or_exclude(&file, entry, error) == 0)
            add_point(inventory, i, &file);
        else if ((whole || strcmp(entry->collection, POLICY_POINTS) == 0) &&
                 entry == catalog_find(catalog, entry->collection, 0))
            rc = advise_removal(error);
        else
            unreadable++;
        catalog_file_close(&file);
    }

    if (rc == 0 && unreadable > 0)
        ops_warn(observer,
                 "warning: %zu point%s in %s cannot be read; 'kho backup verify' lists the points "
                 "that you can still restore with --point",
                 unreadable, plural(unreadable), dir);
    return rc;
}

void inventory_fini(struct inventory *inventory)
{
    for (size_t i = 0; i < inventory->source_count; i++)
        free((void *)inventory->sources[i].bytes);
    for (size_t i = 0; i < inventory->head_count; i++)
        policy_fini(&inventory->heads[i].policy);
    free(inventory->heads);
    free(inventory->sources);
    free(inventory->points);
    policy_fini(&inventory->newest);
    timeline_fini(&inventory->timeline);
    catalog_fini(&inventory->later);
    catalog_fini(&inventory->catalog);
}

const struct catalog_entry *inventory_latest(const struct inventory *inventory, uint64_t dataset)
{
    return inventory_latest_before(inventory, dataset, 0);
}

const struct catalog_entry *inventory_latest_before(const struct inventory *inventory,
                                                    uint64_t dataset, uint64_t before_ms)
{
    const struct point *latest = NULL;
    size_t found = 0;
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        const struct point *point = &inventory->points[i].header;
        if (!family_same_line(point->dataset, dataset) || point->kind != KHO_COLLECTION_ORDINARY ||
            (before_ms != 0 && point->ended_ms >= before_ms))
            continue;
        /* The numbers order the points of one name, even if a clock has jumped. */
        if (latest == NULL || strcmp(latest->collection, point->collection) == 0 ||
            point->started_ms > latest->started_ms) {
            latest = point;
            found = i;
        }
    }
    return latest != NULL ? &inventory->catalog.entries[found] : NULL;
}

/* --- The policies ----------------------------------------------------------------------------- */

/* Returns true if the cluster has written a point with records of the data set, or any point if
 * `dataset` is 0. */
static bool has_written(const struct inventory *inventory, const uint8_t *cluster, uint64_t dataset)
{
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        const struct point *point = &inventory->points[i].header;
        if (memcmp(point->cluster, cluster, sizeof point->cluster) == 0 &&
            (dataset == 0 ||
             (family_same_line(point->dataset, dataset) && point->kind != KHO_COLLECTION_LEDGER)))
            return true;
    }
    return false;
}

/* Returns the newest usable map of the clusters that have no head yet, or NULL. */
static const struct policy_source *next_head(const struct inventory *inventory, bool unverified)
{
    const struct policy_source *newest = NULL;
    for (size_t i = 0; i < inventory->source_count; i++) {
        const struct policy_source *source = &inventory->sources[i];
        bool usable = unverified ? source->epoch != 0 : source->refusal == NULL;
        for (size_t h = 0; usable && h < inventory->head_count; h++)
            usable = memcmp(inventory->heads[h].cluster, source->cluster, 16) != 0;
        if (usable && policy_is_newer(source, newest))
            newest = source;
    }
    return newest;
}

static void add_head(struct inventory *inventory, const uint8_t *cluster, struct kho_policy policy,
                     const struct policy_source *source)
{
    struct inventory_head *head = ARRAY_PUSH(inventory->heads, inventory->head_count);
    *head = (struct inventory_head){.policy = policy, .source = source};
    memcpy(head->cluster, cluster, sizeof head->cluster);
}

static void warn_of_refused(const struct inventory *inventory, const struct policy_source *chosen)
{
    for (size_t i = 0; i < inventory->source_count; i++) {
        const struct policy_source *source = &inventory->sources[i];
        struct small_text date;
        if (source->refusal != NULL && source->signed_ms > chosen->signed_ms)
            ops_warn(inventory->observer, "warning: the newer policy of %s is ignored: %s",
                     clock_time(source->signed_ms, true, &date), source->refusal);
    }
}

/* Chooses the newest policy. Fails if that of a secured cluster meets an insecure target. */
static int choose(struct inventory *inventory, struct connection *connection, bool secured,
                  struct ops_error *error)
{
    struct kho_map map;
    size_t index;
    int rc = policy_choose(connection, inventory->sources, inventory->source_count, &index,
                           &inventory->newest, error);
    if (rc != 0)
        return rc;

    const struct policy_source *chosen = &inventory->sources[index];
    warn_of_refused(inventory, chosen);
    if (secured)
        inventory->signed_by = chosen;
    else if (kho_map_decode(chosen->bytes, chosen->len, &map) == 0 &&
             rules_counts(&map).level != KHO_SECURITY_OFF)
        return ops_fail(error, KHO_EUNSIGNED,
                        "the backup is of a secured cluster, but this cluster is insecure, so "
                        "everybody could read the records");
    return 0;
}

struct sighting inventory_sighting(const struct inventory *inventory,
                                   const struct catalog_entry *entry)
{
    const struct inventory_point *point = inventory_point(inventory, entry);
    struct sighting sighting = {.collection = point_identity(&point->header),
                                .kind = point->header.kind,
                                .state = KHO_COLLECTION_LIVE,
                                .saved = true,
                                .dataset = point->header.dataset,
                                .epoch = point->epoch,
                                .seen_ms = point->header.ended_ms,
                                .from_ms = point->header.ended_ms,
                                .until_ms = point->header.ended_ms};
    snprintf(sighting.name, sizeof sighting.name, "%s", entry->collection);
    return sighting;
}

/* Fills the timeline. It needs no verified signatures, because it decides no access, and the
 * headers of the points have none either. */
static int read_timeline(struct inventory *inventory, const struct kho_map *target,
                         struct ops_error *error)
{
    uint64_t *epochs = abort_if_null(calloc(inventory->source_count + 1, sizeof *epochs));
    int rc = 0;
    for (size_t i = 0; i < inventory->source_count; i++) {
        struct kho_map saved;
        int status = kho_map_decode(inventory->sources[i].bytes, inventory->sources[i].len, &saved);
        if (status == KHO_EFEATURE)
            rc = ops_fail(error, status, "cannot use the backup: %s", ops_strerror(status));
        if (status != 0)
            continue;
        epochs[i] = saved.epoch;
        timeline_add_map(&inventory->timeline, &saved, false);
    }
    timeline_add_map(&inventory->timeline, target, true);

    /* The id of the collection is 0 if a point has only a policy, or cannot be read. */
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        struct inventory_point *point = &inventory->points[i];
        point->epoch = epochs[point->source];
        const struct sighting sighting =
            inventory_sighting(inventory, &inventory->catalog.entries[i]);
        if (point->header.collection_id != 0 && point->header.kind == KHO_COLLECTION_ORDINARY)
            timeline_add(&inventory->timeline, &sighting);
    }

    free(epochs);
    return rc;
}

int inventory_judge(struct inventory *inventory, struct connection *connection, bool without_rules,
                    struct ops_error *error)
{
    const struct kho_map map = policy_map(connection);
    int rc = read_timeline(inventory, &map, error);
    if (rc != 0)
        return rc;

    /* The target is the first head. choose() then marks the saved maps that it cannot accept. */
    add_head(inventory, map.cluster, policy_of_cluster(connection), NULL);
    rc = choose(inventory, connection, rules_counts(&map).level != KHO_SECURITY_OFF, error);
    /* A cluster that has written the backup has a newer policy of its own. */
    if (rc == KHO_EUNSIGNED && !without_rules && !has_written(inventory, map.cluster, 0)) {
        ops_detail(error, "restore into a secured cluster with the backup's CA, or add "
                          "--no-rules to leave out its grants, limits, auditors and revocations");
        return rc;
    }
    if (rc != 0 && rc != KHO_EUNSIGNED)
        return rc;

    /* Each other cluster gets its newest accepted map as its head. If none can be verified and the
     * caller wants no rules, any map will do, because it supplies only collections and settings. */
    bool accepts_unverified = rc != 0 && without_rules;
    for (const struct policy_source *source;
         (source = next_head(inventory, accepts_unverified)) != NULL;) {
        struct kho_policy policy;
        int decoded = policy_from_map(source->bytes, source->len, &policy);
        KHO_ASSERT(decoded == 0);

        /* Only a map that a trusted admin has signed may grant access. */
        if (without_rules || inventory->signed_by == NULL)
            policy_remove_security(&policy);
        add_head(inventory, source->cluster, policy, source);
    }
    return 0;
}

static bool has_dataset(const struct kho_policy *policy, uint64_t dataset)
{
    /* During a restore, the trash may hold what the admin has dropped to make room for it. */
    bool restoring = policy_collection(policy, RESTORE_JOURNAL) != NULL;
    for (size_t i = 0; i < policy->collection_count; i++) {
        const struct kho_collection_info *one = &policy->collections[i];
        if (family_same_line(one->dataset, dataset) &&
            (collection_in_use(one) ? one->kind == KHO_COLLECTION_ORDINARY
                                    : one->state == KHO_COLLECTION_TRASHED && !restoring))
            return true;
    }
    return false;
}

/* Returns true if any of the cluster's maps in the directory has the data set. That is the only
 * trace of a collection that was dropped before its first backup, and has left the trash. */
static bool has_listed(const struct inventory *inventory, const uint8_t *cluster, uint64_t dataset)
{
    bool found = false;
    for (size_t i = 0; !found && i < inventory->source_count; i++) {
        const struct policy_source *source = &inventory->sources[i];
        struct kho_policy policy = {0};
        found = memcmp(source->cluster, cluster, sizeof source->cluster) == 0 &&
                policy_from_map(source->bytes, source->len, &policy) == 0 &&
                has_dataset(&policy, dataset);
        policy_fini(&policy);
    }
    return found;
}

const struct inventory_head *inventory_decider(const struct inventory *inventory, uint64_t dataset)
{
    for (size_t h = 0; h < inventory->head_count; h++) {
        const struct inventory_head *head = &inventory->heads[h];
        if (has_dataset(&head->policy, dataset) || has_written(inventory, head->cluster, dataset) ||
            has_listed(inventory, head->cluster, dataset))
            return head;
    }
    return NULL;
}

/* Returns the id that a data set has after the distrusts in the policy's relatives of it. It stays
 * as it is while some collection is still in its family. */
static uint64_t follow_relatives(const struct kho_policy *policy, uint64_t dataset)
{
    uint64_t followed = dataset;
    for (size_t i = 0; i < policy->collection_count; i++) {
        const struct kho_collection_info *one = &policy->collections[i];
        if (one->kind == KHO_COLLECTION_ORDINARY && family_same(one->dataset, dataset))
            return dataset;
        followed = family_follow(followed, one->dataset);
    }
    return followed;
}

uint64_t inventory_current(const struct inventory *inventory, uint64_t dataset)
{
    for (size_t h = 0; h < inventory->head_count; h++) {
        const struct kho_policy *policy = &inventory->heads[h].policy;
        const struct kho_collection_info *member = policy_member(policy, dataset);
        if (member != NULL)
            return follow_relatives(policy, member->dataset);
        /* A copy that has left the trash must stay within reach of its original's erasures. */
        for (size_t i = 0; i < policy->collection_count; i++) {
            uint64_t copy = family_copy_id(policy->collections[i].dataset, dataset);
            if (family_same_line(copy, dataset))
                return follow_relatives(policy, copy);
        }

        const uint64_t followed = follow_relatives(policy, dataset);
        if (followed != dataset)
            return followed;
    }
    return dataset;
}

uint64_t inventory_last_of_line(const struct inventory *inventory, uint64_t dataset)
{
    for (size_t i = 0; i < inventory->catalog.count; i++)
        if (family_supersedes(inventory->points[i].header.dataset, dataset))
            dataset = inventory->points[i].header.dataset;
    for (size_t i = 0; i < inventory->later.count; i++) {
        struct point point;
        if (catalog_header(&inventory->later.entries[i], &point, NULL) == 0 &&
            family_supersedes(point.dataset, dataset))
            dataset = point.dataset;
    }
    for (size_t h = 0; h < inventory->head_count; h++)
        for (size_t i = 0; i < inventory->heads[h].policy.collection_count; i++)
            if (family_supersedes(inventory->heads[h].policy.collections[i].dataset, dataset))
                dataset = inventory->heads[h].policy.collections[i].dataset;
    return dataset;
}

/* --- The ledgers ------------------------------------------------------------------------------ */

/* Returns true if the points from `first` to `last` may be those of a ledger of the data set. A
 * take-over can move a ledger to another data set, so any of its points counts. */
static bool is_ledger_of(const struct inventory *inventory, const struct catalog_entry *first,
                         const struct catalog_entry *last, uint64_t dataset)
{
    bool readable = false, matches = false;
    for (const struct catalog_entry *entry = first; entry <= last; entry++) {
        const struct point *point = &inventory_point(inventory, entry)->header;
        readable |= point->id != 0;
        matches |=
            point->kind == KHO_COLLECTION_LEDGER &&
            (family_reaches(point->dataset, dataset) || family_same_line(point->dataset, dataset));
    }
    return readable ? matches
                    : strncmp(first->collection, LEDGER_PREFIX, strlen(LEDGER_PREFIX)) == 0;
}

/* Returns true if the target is the cluster in which the ledger was kept, and still has it. */
static bool target_keeps(const struct inventory *inventory, const uint8_t *cluster,
                         const char *ledger)
{
    const struct inventory_head *target = &inventory->heads[0];
    return inventory->head_count > 0 &&
           memcmp(target->cluster, cluster, sizeof target->cluster) == 0 &&
           policy_collection(&target->policy, ledger) != NULL;
}

/* Fails because entries are missing, unless the admin has accepted that. `cause` may be in `error`.
 */
static int miss_entries(const struct inventory *inventory, const char *cause,
                        struct ops_error *error)
{
    char *text = ops_format("%s", cause);
    if (inventory->accepts_lost_files) {
        ops_warn(inventory->observer, "warning: erased records may return: %s", text);
    } else {
        ops_fail(error, OPS_EUSAGE,
                 "erased records could return, because a ledger is incomplete: %s", text);
        ops_detail(error, "copy its files into the directory, or restore with --accept-lost-files "
                          "and repeat the erasures of your receipts");
    }
    free(text);
    return inventory->accepts_lost_files ? 0 : OPS_EUSAGE;
}

/* Adds the points of one ledger, the newest first. If the admin has given a key, an unencrypted
 * point could be forged, so it may only repeat what the later points have. */
static int load_points(const struct inventory *inventory, const struct catalog_entry *first,
                       const struct catalog_entry *last, struct ledger *ledger,
                       struct ops_error *error)
{
    struct point_chain chain;
    for (const struct catalog_entry *entry = last + 1; entry-- > first;) {
        int rc = catalog_add_to_ledger(entry, ledger, error);
        if (rc > 0)
            rc = catalog_check_encrypted(entry, inventory_point(inventory, entry)->header.encrypted,
                                         error);
        if (rc != 0)
            return advise_removal(error);
    }
    if (catalog_chain(&inventory->catalog, last, &chain, error) == 0)
        return 0;
    if (!target_keeps(inventory, inventory_point(inventory, last)->header.cluster,
                      last->collection))
        return miss_entries(inventory, error->message, error);

    ops_warn(inventory->observer, "warning: only the cluster has the whole ledger: %s",
             error->message);
    return 0;
}

void inventory_name_ledger(const struct inventory *inventory, uint64_t dataset,
                           struct ledger *ledger)
{
    for (size_t i = inventory->catalog.count; ledger->name[0] == '\0' && i-- > 0;) {
        const struct policy_source *source = &inventory->sources[inventory->points[i].source];
        if (strcmp(inventory->points[i].header.collection, POLICY_POINTS) == 0)
            ledger_name_after(ledger, source->bytes, source->len, dataset);
    }
}

/* Returns true if the cluster had backed up a successor of the data set by this time. Only the
 * points show that, once a take-over of another name has merged the line into another one. */
static bool has_saved_successor(const struct inventory *inventory, const uint8_t *cluster,
                                uint64_t dataset, uint64_t until_ms)
{
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        const struct point *point = &inventory->points[i].header;
        if (point->kind == KHO_COLLECTION_ORDINARY && point->started_ms <= until_ms &&
            family_supersedes(point->dataset, dataset) &&
            memcmp(point->cluster, cluster, sizeof point->cluster) == 0)
            return true;
    }
    return false;
}

/* Returns true if an admin has distrusted the ledger whose latest point is `last`. The ledger of a
 * copy moves to a new data set too, but stays in the map. */
static bool is_distrusted(const struct inventory *inventory, const struct point *last)
{
    for (size_t h = 0; h < inventory->head_count; h++) {
        const struct kho_policy *policy = &inventory->heads[h].policy;
        const struct kho_collection_info *member = policy_member(policy, last->dataset);
        if (member != NULL)
            return family_supersedes(member->dataset, last->dataset) &&
                   policy_collection(policy, last->collection) == NULL;
        if (has_saved_successor(inventory, inventory->heads[h].cluster, last->dataset, UINT64_MAX))
            return true;
    }
    return false;
}

/* Returns true if the directory has a point of a ledger of the data set's line. */
static bool has_saved_ledger(const struct inventory *inventory, uint64_t dataset)
{
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        const struct point *point = &inventory->points[i].header;
        if (point->kind == KHO_COLLECTION_LEDGER && family_same_line(point->dataset, dataset))
            return true;
    }
    return false;
}

static bool has_ledger(const struct kho_policy *policy, uint64_t dataset)
{
    for (size_t i = 0; i < policy->collection_count; i++)
        if (policy->collections[i].kind == KHO_COLLECTION_LEDGER &&
            family_same_line(policy->collections[i].dataset, dataset))
            return true;
    return false;
}

/* Fails if another cluster's policy lists a ledger that applies to the data set, and of which
 * neither the directory nor the target has anything. */
static int check_unsaved_ledgers(const struct inventory *inventory, uint64_t dataset,
                                 struct ops_error *error)
{
    for (size_t h = 1; h < inventory->head_count; h++) {
        const struct kho_policy *policy = &inventory->heads[h].policy;
        for (size_t i = 0; i < policy->collection_count; i++) {
            const struct kho_collection_info *one = &policy->collections[i];
            if (one->kind != KHO_COLLECTION_LEDGER || !family_reaches(one->dataset, dataset) ||
                has_saved_ledger(inventory, one->dataset) ||
                has_ledger(&inventory->heads[0].policy, one->dataset))
                continue;

            ops_fail(error, OPS_EUSAGE, "%s has no backup of %s", inventory->catalog.dir,
                     one->name);
            return miss_entries(inventory, error->message, error);
        }
    }
    return 0;
}

int inventory_load_ledger(const struct inventory *inventory, uint64_t dataset,
                          struct ledger *ledger, struct ops_error *error)
{
    const struct catalog *catalog = &inventory->catalog;
    int rc = 0;

    /* Each round takes all points of one name. A distrusted ledger may have forged entries, so it
     * is left out (R14.15). */
    for (const struct catalog_entry *first = catalog->entries, *last;
         rc == 0 && first < catalog->entries + catalog->count; first = last + 1) {
        last = catalog_find(catalog, first->collection, 0);
        if (!is_ledger_of(inventory, first, last, dataset) ||
            is_distrusted(inventory, &inventory_point(inventory, last)->header))
            continue;
        rc = load_points(inventory, first, last, ledger, error);
    }

    return rc != 0 ? rc : check_unsaved_ledgers(inventory, dataset, error);
}

struct inventory_moment inventory_moment_of(const struct point *point)
{
    return (struct inventory_moment){point->cluster, point->started_ms,
                                     kho_feed_cursor_time_ms(&point->to) + CURSOR_JITTER_MS};
}

int inventory_load_ledger_until(const struct inventory *inventory, uint64_t dataset,
                                struct inventory_moment until, struct ledger *ledger,
                                uint64_t *saved_ms, struct ops_error *error)
{
    const struct catalog *catalog = &inventory->catalog;
    int rc = 0;
    for (const struct catalog_entry *first = catalog->entries, *last, *end;
         rc == 0 && first < catalog->entries + catalog->count; first = last + 1) {
        last = catalog_find(catalog, first->collection, 0);

        /* A ledger that had already been superseded at that moment does not count (R14.15). */
        if (!is_ledger_of(inventory, first, last, dataset) ||
            has_saved_successor(inventory, until.cluster,
                                inventory_point(inventory, last)->header.dataset, until.machine_ms))
            continue;

        for (end = first; end <= last; end++) {
            /* The backups' clock may have been wrong, but the cursors have the nodes' time. */
            const struct point *point = &inventory_point(inventory, end)->header;
            uint64_t cursor_ms = kho_feed_cursor_time_ms(&point->to);
            if (point->started_ms > until.machine_ms || cursor_ms > until.nodes_ms)
                break;

            /* The earlier of the two clocks counts, so that this never claims too much. */
            *saved_ms =
                kho_max(*saved_ms, kho_min(point->started_ms, cursor_ms + CURSOR_JITTER_MS));
        }
        if (end > first)
            rc = load_points(inventory, first, end - 1, ledger, error);
    }
    return rc;
}

/* The search of a chain for records that are live although `ledger` suppresses them. */
struct search {
    bool objects;    /* only heads count, because a chain has no deletions of chunks */
    bool lists_keys; /* the observer gets the keys that count */
    const struct ledger *ledger;
    /* If this is set, the search is instead for newer values, under the entries that it lacks. */
    const struct ledger *known;
    pthread_mutex_t mutex;    /* guards the members after it */
    struct ledger latest;     /* has the highest version of each key that has an entry */
    struct kho_result *found; /* the suppressed values, which own their keys */
    size_t found_count;
};

static bool is_wanted(const struct search *search, const struct kho_result *one)
{
    const bool is_older = ledger_suppresses(search->ledger, one->key, one->key_len, one->version);
    if (search->known == NULL)
        return is_older;
    return !is_older && ledger_is_unknown_to(search->ledger, search->known, one->key, one->key_len);
}

/* The order of the blocks does not matter, so the lanes call this concurrently. */
static void search_cb(void *arg, const struct point_block *block)
{
    struct search *search = arg;
    for (const struct kho_result *one = block->records; one < block->records + block->count;
         one++) {
        if (!ledger_has_key(search->ledger, one, search->objects))
            continue;

        /* A later deletion or write may yet clear a suppressed value, so note each key's highest
         * version too. `latest` is a ledger only because that is a table of highest versions. */
        pthread_mutex_lock(&search->mutex);
        ledger_add_object(&search->latest, one->key, one->key_len, one->version);
        if (!one->deleted && is_wanted(search, one))
            *ARRAY_PUSH(search->found, search->found_count) =
                (struct kho_result){.key = ops_copy(one->key, one->key_len),
                                    .key_len = one->key_len,
                                    .version = one->version};
        pthread_mutex_unlock(&search->mutex);
    }
}

/* Counts what the search finds. */
static int search_run(struct search search, const struct inventory *inventory,
                      const struct point_chain *chain, unsigned lanes, uint64_t *ret_count,
                      struct ops_error *error)
{
    const struct point_check check = {
        .lanes = lanes, .visit = search_cb, .arg = &search, .observer = inventory->observer};
    const int rc = search.ledger->count > 0 ? point_check_chain(check, chain, error) : 0;

    /* A value counts only if it is its key's last state in the chain. `latest` suppresses exactly
     * those that have a later state. The loop also frees the keys after a failure. */
    uint64_t count = 0;
    for (size_t i = 0; i < search.found_count; i++) {
        const struct kho_result *one = &search.found[i];
        const bool is_last =
            !ledger_suppresses(&search.latest, one->key, one->key_len, one->version);
        struct key_text text;
        if (rc == 0 && is_last && search.lists_keys)
            ops_list(inventory->observer, "erased key: %s, which %s has in the backup",
                     key_escape(one->key, one->key_len, &text), chain->point.collection);
        count += is_last;

        /* A feed can repeat a record in the next point, but it counts only once. */
        const struct kho_version above = {one->version.counter, one->version.writer + 1};
        ledger_add_object(&search.latest, one->key, one->key_len, above);
        free((void *)one->key);
    }
    free(search.found);
    ledger_fini(&search.latest);

    if (rc == 0)
        *ret_count = count;
    return rc;
}

int inventory_count_suppressed(const struct inventory *inventory, const struct point_chain *chain,
                               const struct ledger *ledger, bool objects, unsigned lanes,
                               uint64_t *ret_count, struct ops_error *error)
{
    const struct search search = {
        .objects = objects, .ledger = ledger, .mutex = PTHREAD_MUTEX_INITIALIZER};
    return search_run(search, inventory, chain, lanes, ret_count, error);
}

void inventory_load_known(const struct inventory *inventory, const uint8_t cluster[16],
                          struct ledger *known)
{
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        const struct point *point = &inventory->points[i].header;
        if (point->kind == KHO_COLLECTION_LEDGER &&
            memcmp(point->cluster, cluster, sizeof point->cluster) == 0)
            (void)catalog_add_to_ledger(&inventory->catalog.entries[i], known,
                                        &(struct ops_error){0});
    }
}

int inventory_find_unproven(const struct inventory *inventory, const struct point_chain *chain,
                            const struct ledger *ledger, const struct ledger *known, bool objects,
                            unsigned lanes, uint64_t *ret_count, struct ops_error *error)
{
    const struct search search = {.objects = objects,
                                  .ledger = ledger,
                                  .known = known,
                                  .lists_keys = true,
                                  .mutex = PTHREAD_MUTEX_INITIALIZER};
    return search_run(search, inventory, chain, lanes, ret_count, error);
}

uint64_t inventory_count_at_stake(const struct inventory *inventory, uint64_t dataset, bool objects,
                                  unsigned lanes)
{
    const struct catalog_entry *last = inventory_latest(inventory, dataset);
    struct ledger ledger = {.count = 0};
    struct point_chain chain;
    struct ops_error failure = {.status = 0};
    uint64_t count = 0, saved_ms = 0;

    /* Count the suppressed values in the latest chain, unless it is of another data set of the
     * line. Only the entries that were saved before its last point count, because a later erasure
     * cannot have left its deletions there. */
    const struct search search = {.objects = objects,
                                  .ledger = &ledger,
                                  .lists_keys = true,
                                  .mutex = PTHREAD_MUTEX_INITIALIZER};
    bool complete =
        last != NULL && catalog_chain(&inventory->catalog, last, &chain, &failure) == 0 &&
        chain.point.dataset == dataset &&
        inventory_load_ledger_until(inventory, dataset, inventory_moment_of(&chain.point), &ledger,
                                    &saved_ms, &failure) == 0 &&
        search_run(search, inventory, &chain, lanes, &count, &failure) == 0;
    ledger_fini(&ledger);

    /* Damage in the latest chain must not block the restore of another. */
    if (!complete && failure.status != 0)
        ops_warn(inventory->observer, "warning: the ledger was not checked for forged entries: %s",
                 failure.message);
    return count;
}
