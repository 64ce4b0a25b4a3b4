/* review.c: see review.h.
 *
 * The index entries of the collection are listed into a table, in the order of their places. Lanes
 * then read the points, from the newest, because a deletion there ends the review at once. A record
 * is current if the table has its place with its version. A chunk has the version of its head in a
 * point, but it never changes, so its place is enough.
 *
 * Any other record is a *suspect*, whose hash is compared with the result of a stat. That clears
 * the records that a repair has rewritten, and the heads that the sweep has written back.
 *
 * The sweep of an abandoned upload deletes a head that has never existed. Among objects, a deletion
 * therefore counts only through the record that it has removed, or if it may be an erasure, whose
 * name must leave the backups too.
 *
 * Failure: the mark counts a file only once its suspects are cleared. */
#include "client/tools/ops/backup/create/review.h"

#include <pthread.h>

#include <internal/api/index_list.h>
#include <internal/base/clock.h>
#include <internal/base/family.h>
#include <internal/base/hash.h>
#include <internal/base/resources.h>

#include "client/lib/object/key.h"
#include "client/tools/ops/backup/repository/point_check.h"
#include "client/tools/ops/backup/repository/review_mark.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/erasure/walk.h"

enum { PAGE_RECORDS = 4096, MARK_EVERY_MS = 60000 };
enum { CLOCK_MARGIN_MS = 3600 * 1000 }; /* how far the nodes may be behind a point's time */
/* A chain may have this many records beyond twice the number of keys. */
enum { REPETITIONS_MIN = 4096 };

struct index_entry {
    uint64_t place, version;
};

struct suspect {
    struct kho_item item; /* it owns the key */
    XXH128_canonical_t hash;
};

/* What the lanes have found since the supervisor last looked. */
struct findings {
    bool has_deletion;
    struct suspect *suspects;
    size_t suspect_count;
    uint32_t *files; /* the indexes of the files that have been read to their end */
    size_t file_count;
};

struct reviewing {
    const struct review *review;
    struct point_chain chain;
    struct review_mark mark;
    uint64_t mark_due_ms;
    int status; /* REVIEW_OUTDATED or an error ends the review */

    bool ignores_deletions;

    /* The listing of the index. */
    struct kho_cursor cursor;
    struct waited_status waited;
    bool listed_all;
    uint64_t keys;
    struct index_entry *entries; /* it has all with places from mark.from to mark.to */
    size_t entry_count;

    struct point point;    /* the point that is being read */
    pthread_mutex_t mutex; /* guards `found`, and mark.files */
    struct findings found;
};

static uint64_t version_digest(struct kho_version version)
{
    return version.counter ^ (version.writer * UINT64_C(0x9E3779B97F4A7C15));
}

static bool is_cancelled(const struct reviewing *reviewing)
{
    const struct backup_options *options = reviewing->review->options;
    return options->proceed != NULL && !options->proceed(options->arg);
}

/* --- The index -------------------------------------------------------------------------------- */

static void page_cb(struct kho *client, int status, const struct kho_result *results, size_t count,
                    const struct kho_cursor *next, int done, void *arg)
{
    struct reviewing *reviewing = arg;
    if (status == 0) {
        for (size_t i = 0; i < count; i++) {
            const uint64_t place = kho_load64(results[i].hash);
            if (place >= reviewing->mark.from)
                *ARRAY_PUSH(reviewing->entries, reviewing->entry_count) =
                    (struct index_entry){place, version_digest(results[i].version)};
        }
        reviewing->keys += count;
        reviewing->cursor = *next;
        reviewing->listed_all = done != 0;
    }
    waited_status_cb(client, status, &reviewing->waited);
}

/* Returns the number of entries whose place is below this one. */
static size_t entries_below(const struct reviewing *reviewing, uint64_t place)
{
    size_t low = 0;
    for (size_t high = reviewing->entry_count; low < high;) {
        size_t middle = low + (high - low) / 2;
        if (reviewing->entries[middle].place < place)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Returns true if the table has the share of an interrupted review, or else if it is full. */
static bool has_share(const struct reviewing *reviewing)
{
    const size_t count = reviewing->entry_count;
    const uint64_t count_max = resources_memory_share(UINT64_MAX, 12) / sizeof(struct index_entry);
    if (count == 0 || reviewing->entries[count - 1].place == reviewing->mark.from)
        return false;
    return reviewing->mark.number != 0 ? reviewing->entries[count - 1].place > reviewing->mark.to
                                       : count >= count_max;
}

/* Fills the table with the next share of the keys, and begins that share unless the mark has. */
static int list_share(struct reviewing *reviewing)
{
    struct connection *connection = reviewing->review->remote->connection;
    struct review_mark *mark = &reviewing->mark;
    const size_t passed = entries_below(reviewing, mark->from);
    reviewing->entry_count -= passed;
    if (passed > 0)
        memmove(reviewing->entries, reviewing->entries + passed,
                reviewing->entry_count * sizeof *reviewing->entries);

    for (unsigned failures = 0; !reviewing->listed_all && !has_share(reviewing);) {
        if (is_cancelled(reviewing))
            return KHO_ECANCELED;
        uv_update_time(&connection->loop); /* other backups may have run meanwhile */
        int rc =
            kho_list(connection->client, reviewing->review->collection->name, &reviewing->cursor,
                     PAGE_RECORDS, LIST_INDEX_ONLY, 0, page_cb, reviewing, NULL);
        rc = connection_await(connection, rc, &reviewing->waited);
        if (rc != 0 && !copy_retry(rc, &failures))
            return rc;
        failures = rc == 0 ? 0 : failures;
    }

    /* The next page may have further keys with the last place. */
    if (mark->number == 0) {
        mark->to = reviewing->listed_all ? UINT64_MAX
                                         : reviewing->entries[reviewing->entry_count - 1].place - 1;
        mark->number = mark->last_number;
    }
    return 0;
}

/* --- The lanes -------------------------------------------------------------------------------- */

static bool is_suspect(const struct reviewing *reviewing, const struct kho_result *record)
{
    const struct review *review = reviewing->review;
    const uint64_t place =
        kho_map_key_place(review->map, review->collection->id, record->key, record->key_len);
    if (place < reviewing->mark.from || place > reviewing->mark.to)
        return false;

    const bool is_chunk =
        review->collection->objects && !object_key_is_head(record->key, record->key_len);
    for (size_t i = entries_below(reviewing, place);
         i < reviewing->entry_count && reviewing->entries[i].place == place; i++)
        if (is_chunk || reviewing->entries[i].version == version_digest(record->version))
            return false;
    return true;
}

static void block_cb(void *arg, const struct point_block *block)
{
    struct reviewing *reviewing = arg;
    struct findings *found = &reviewing->found;
    size_t waiting = 0;
    for (const struct kho_result *one = block->records; one < block->records + block->count;
         one++) {
        if (one->deleted ? reviewing->ignores_deletions : !is_suspect(reviewing, one))
            continue;

        struct suspect suspect = {
            .item = {.key = ops_copy(one->key, one->key_len), .key_len = one->key_len}};
        XXH128_canonicalFromHash(&suspect.hash, XXH3_128bits(one->value, one->value_len));
        pthread_mutex_lock(&reviewing->mutex);
        found->has_deletion |= one->deleted != 0;
        *ARRAY_PUSH(found->suspects, found->suspect_count) = suspect;
        waiting = found->suspect_count;
        pthread_mutex_unlock(&reviewing->mutex);
    }

    /* The lanes slow down while the suspects pile up, which bounds their memory. */
    if (waiting >= PAGE_RECORDS)
        uv_sleep((unsigned)(waiting / PAGE_RECORDS));
}

/* Returns the index of the current point's file with this point_file_id(). */
static uint32_t file_index(const struct reviewing *reviewing, uint64_t file_id)
{
    const uint64_t step = point_file_id(&(struct point){.pieces = 1});
    return (uint32_t)((file_id - reviewing->point.id) / step);
}

static bool skips_cb(void *arg, uint64_t file_id)
{
    struct reviewing *reviewing = arg;
    const uint32_t index = file_index(reviewing, file_id);
    pthread_mutex_lock(&reviewing->mutex);
    const bool is_done = (reviewing->mark.files[index / 8] >> index % 8 & 1) != 0;
    pthread_mutex_unlock(&reviewing->mutex);
    return is_done;
}

static void verified_cb(void *arg, uint64_t file_id)
{
    struct reviewing *reviewing = arg;
    pthread_mutex_lock(&reviewing->mutex);
    *ARRAY_PUSH(reviewing->found.files, reviewing->found.file_count) =
        file_index(reviewing, file_id);
    pthread_mutex_unlock(&reviewing->mutex);
}

/* --- The supervisor --------------------------------------------------------------------------- */

/* Returns 0 if the collection has the values of these suspects, REVIEW_OUTDATED, or an error. */
static int stat_suspects(const struct review *review, const struct suspect *suspects, size_t count)
{
    struct kho_item *items = abort_if_null(calloc(count, sizeof *items));
    for (size_t i = 0; i < count; i++)
        items[i] = suspects[i].item;
    const struct kho_request request = {.operation = KHO_OP_STAT,
                                        .collection = review->collection->name,
                                        .items = items,
                                        .count = count};
    struct kho_completion got = {};
    int rc = remote_call(review->remote, request, &got);

    /* The full point then reports a record that is lost. */
    rc = got.count == count ? 0 : rc;
    for (size_t i = 0; rc == 0 && i < count; i++) {
        const struct kho_result *one = &got.records[i];
        if (one->status == KHO_ENOTFOUND || one->status == KHO_EDAMAGED)
            rc = REVIEW_OUTDATED;
        else if (one->status != 0)
            rc = one->status;
        else
            rc = memcmp(one->hash, &suspects[i].hash, sizeof one->hash) == 0 ? 0 : REVIEW_OUTDATED;
    }

    kho_completions_release(&got, 1);
    free(items);
    return rc;
}

/* Judges what the lanes have found, unless the review has ended, and advances the mark. */
static void judge_findings(struct reviewing *reviewing)
{
    pthread_mutex_lock(&reviewing->mutex);
    const struct findings found = reviewing->found;
    reviewing->found = (struct findings){};
    pthread_mutex_unlock(&reviewing->mutex);

    int rc = reviewing->status == 0 && found.has_deletion ? REVIEW_OUTDATED : reviewing->status;
    for (size_t at = 0; rc == 0 && at < found.suspect_count; at += PAGE_RECORDS) {
        unsigned failures = 0;
        do
            rc = stat_suspects(reviewing->review, found.suspects + at,
                               kho_min(found.suspect_count - at, PAGE_RECORDS));
        while (rc < 0 && copy_retry(rc, &failures));
    }
    reviewing->status = rc;

    pthread_mutex_lock(&reviewing->mutex);
    for (size_t i = 0; rc == 0 && i < found.file_count; i++)
        reviewing->mark.files[found.files[i] / 8] |= (uint8_t)(1u << found.files[i] % 8);
    pthread_mutex_unlock(&reviewing->mutex);

    for (size_t i = 0; i < found.suspect_count; i++)
        free((void *)found.suspects[i].item.key);
    free(found.suspects);
    free(found.files);
}

static bool proceed_cb(void *arg)
{
    struct reviewing *reviewing = arg;
    const struct review *review = reviewing->review;
    judge_findings(reviewing);

    /* A failure here only loses progress. The last write reports it. */
    if (clock_ms() >= reviewing->mark_due_ms) {
        (void)review_mark_write(review->catalog, review->collection->name, &reviewing->mark);
        reviewing->mark_due_ms = clock_ms() + MARK_EVERY_MS;
    }
    if (reviewing->status == 0 && is_cancelled(reviewing))
        reviewing->status = KHO_ECANCELED;
    return reviewing->status == 0;
}

/* Compares the points that the mark has left with the table. */
static int compare_share(struct reviewing *reviewing, struct ops_error *error)
{
    const struct review *review = reviewing->review;
    struct review_mark *mark = &reviewing->mark;
    for (const struct catalog_entry *entry = reviewing->chain.last + 1;
         entry-- > reviewing->chain.first;) {
        if (entry->first_number > mark->number)
            continue;

        /* The point that the mark names may have been merged with others since. */
        if (entry->first_number != mark->number)
            memset(mark->files, 0, sizeof mark->files);
        mark->number = entry->first_number;

        const struct point_check check = {.entry = entry,
                                          .point = &reviewing->point,
                                          .lanes = review->remote->connection->target.lanes,
                                          .proceed = proceed_cb,
                                          .skips = skips_cb,
                                          .verified = verified_cb,
                                          .visit = block_cb,
                                          .arg = reviewing,
                                          .observer = review->options->observer};
        int rc = catalog_header(entry, &reviewing->point, error);
        if (rc == 0)
            rc = point_check_run(&check, error);
        if (!proceed_cb(reviewing))
            return reviewing->status;
        if (rc != 0)
            return point_check_blames_file(rc) ? REVIEW_OUTDATED : rc;
    }

    memset(mark->files, 0, sizeof mark->files);
    mark->number = 0;
    return 0;
}

static void entry_cb(void *ignores_deletions, const struct kho_result *entry)
{
    (void)entry;
    *(bool *)ignores_deletions = false;
}

/* Ignores the deletions of objects, unless a ledger has got an entry since the chain began. */
static int consult_ledgers(struct reviewing *reviewing, const struct point *full)
{
    const struct review *review = reviewing->review;
    const struct walk walk = {.visit = entry_cb, .arg = &reviewing->ignores_deletions};
    int rc = 0;
    reviewing->ignores_deletions = review->collection->objects;
    for (uint32_t i = 0;
         rc == 0 && reviewing->ignores_deletions && i < review->map->collection_count; i++) {
        struct kho_map_collection one;
        uint64_t since_ms = kho_min(full->started_ms, kho_feed_cursor_time_ms(&full->to));
        since_ms -= kho_min(since_ms, CLOCK_MARGIN_MS);
        kho_map_collection(review->map, i, &one);
        if (one.kind == KHO_COLLECTION_LEDGER &&
            family_reaches(one.dataset, review->collection->dataset))
            rc = walk_changes(walk, review->remote->connection, one.name, NULL, &since_ms);
    }

    /* Without an answer, a deletion counts. */
    reviewing->ignores_deletions &= rc == 0;
    return copy_is_transient(rc) ? rc : 0;
}

static int compare_shares(struct reviewing *reviewing, struct ops_error *error)
{
    struct review_mark *mark = &reviewing->mark;
    const uint64_t now_ms = wall_clock_ms();
    if (mark->begun_ms == 0 || mark->begun_ms > now_ms)
        *mark = (struct review_mark){.chain = mark->chain,
                                     .passed_ms = mark->passed_ms,
                                     .passed_number = mark->passed_number,
                                     .last_number = reviewing->chain.last->number,
                                     .begun_ms = now_ms};

    for (;; mark->from = mark->to + 1) {
        int rc = list_share(reviewing);
        if (rc == 0 && reviewing->listed_all &&
            reviewing->chain.records > 2 * reviewing->keys + REPETITIONS_MIN)
            rc = REVIEW_OUTDATED;
        if (rc == 0)
            rc = compare_share(reviewing, error);
        if (rc != 0)
            return rc;
        if (mark->to == UINT64_MAX)
            break;
    }

    *mark = (struct review_mark){
        .chain = mark->chain, .passed_ms = mark->begun_ms, .passed_number = mark->last_number};
    return REVIEW_PASSED;
}

int review_run(const struct review *review, struct ops_error *error)
{
    const struct catalog *catalog = review->catalog;
    const char *name = review->collection->name;
    struct reviewing reviewing = {.review = review,
                                  .mark_due_ms = clock_ms() + MARK_EVERY_MS,
                                  .mutex = PTHREAD_MUTEX_INITIALIZER};
    struct point full;
    int rc = catalog_chain(catalog, catalog_find(catalog, name, 0), &reviewing.chain, error);
    if (rc == 0)
        rc = catalog_header(reviewing.chain.first, &full, error);
    if (rc != 0)
        return point_check_blames_file(rc) ? REVIEW_OUTDATED : rc;

    review_mark_read(catalog, &full, &reviewing.mark);
    rc = consult_ledgers(&reviewing, &full);
    if (rc == 0)
        rc = compare_shares(&reviewing, error);
    free(reviewing.entries);

    /* A denial would last, and erased records must not stay in the backups for that long. */
    if (rc == KHO_EDENIED) {
        ops_warn(review->options->observer,
                 "warning: %s needs a full point, because it cannot be compared with its chain: %s",
                 name, remote_strerror(review->remote, rc));
        rc = REVIEW_OUTDATED;
    }

    /* After any other outcome, the mark only saves the next attempt some work. */
    int written = review_mark_write(catalog, name, &reviewing.mark);
    if (rc == REVIEW_PASSED && written != 0)
        return ops_fail(error, written, "cannot store the review of %s in %s: %s", name,
                        catalog->dir, kho_strerror(written));
    return rc >= 0 ? rc
                   : ops_fail(error, rc, "%s was not compared with its chain: %s", name,
                              remote_strerror(review->remote, rc));
}
