/* expiry.c: runs a pass that deletes expired records (expiry.h).
 *
 * The pass reads one collection at a time. It deletes the expired records of a page in one call,
 * pauses, and fetches the next page. Unless the rate is unlimited, the pause grows with the page's
 * size and duration, so the pass slows down when the nodes are busy. The collection's settings are
 * read again for each page, so that an admin can stop a mistaken retention. Legal holds are
 * skipped. No stage reads large values (key_scan.h).
 *
 * The stages of a collection depend on its schedule (expiry_schedule.h):
 *   LOAD     Read the stored schedule, unless the one in memory covers the present.
 * With a schedule that does:
 *   CHANGES  Read the headers of the records that were written since its cursor. A restored or
 *            rewritten record has a new ballot, so the feed delivers it however old it is.
 *   DUE      Read the headers of the entries that are due.
 * Without one, or if CHANGES fails or would cost more than a scan:
 *   FIRST    Read all records in the first round of a feed, for a new schedule. A scan would not
 *            do, because it can miss a write in doubt that the feed never delivers (R9.7).
 * In both cases:
 *   STORE    Store the schedule.
 * In a dry run, after an interruption, or if FIRST fails, as it does at a damaged record:
 *   ALL      Read all records, without a schedule.
 * A schedule advances only at the end of a stage that has missed nothing.
 *
 * Of objects, only the heads expire, and the sweep then deletes the chunks. The pass reads them
 * through a feed, which unlike a scan can skip the chunks. The age of a head is that of its
 * version, because the time inside it comes from the writer's clock.
 *
 * A scan cannot be continued. If a pass was interrupted in a collection, the next one therefore
 * reads that collection in parts, each through a feed, and remembers which parts are done.
 *
 * Failure: a record that cannot be read or deleted is counted, and is left for the next pass. If a
 * page fails despite its retries, the pass continues with the next stage, part or collection. Only
 * DUE and ALL report a failed page, because ALL makes up for the other stages. */
#include "client/tools/ops/repair/expiry.h"

#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/resources.h>

#include <internal/api/audit.h>
#include <internal/api/key_scan.h>
#include <kho/feed.h>

#include "client/lib/object/head.h"
#include "client/tools/object/key_pace.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"

enum {
    SCHEDULES_BYTES = 256 << 20, /* for the entries of all collections */
    SCHEDULES_PERCENT = 20,      /* their largest share of the process's memory */
    DUE_PAGE_KEYS = 1024,
    CHANGE_COST = 8,      /* reading one change costs as much as scanning this many records */
    CHANGES_FREE = 16384, /* up to this many changes are never a reason for a scan */
    RESUMED_PARTS = 64
};

static uint64_t now_ms(const struct expiry *expiry)
{
    return uv_now(&expiry->connection->loop);
}

static void note_error(struct expiry *expiry, int status)
{
    if (expiry->result.status != 0)
        return;
    expiry->result.status = status;
    memcpy(expiry->result.collection, expiry->name, sizeof expiry->name);
}

/* --- The policy ------------------------------------------------------------------------------- */

/* Returns the first collection with an id >= `id` that this pass must scan for expired records, or
 * NULL. The result is valid until the client next runs. */
static const struct kho_collection_info *find_collection(struct expiry *expiry, uint32_t id)
{
    struct kho_cluster_info info;
    int status = kho_cluster(expiry->connection->client, &info);
    if (status != 0) {
        note_error(expiry, status);
        return NULL;
    }

    for (size_t i = 0; i < info.collection_count; i++) {
        const struct kho_collection_info *one = &info.collections[i];
        const struct kho_collection_info *rules = expiry->assumed != NULL ? expiry->assumed : one;
        if (one->id >= id && rules->state == KHO_COLLECTION_LIVE && !one->fenced &&
            (rules->retention_s != 0 || rules->expiry) &&
            (expiry->only == NULL || strcmp(one->name, expiry->only) == 0))
            return one;
    }
    return NULL;
}

/* Returns the current collection. Returns NULL if it has been dropped or renamed, or if its expiry
 * has been turned off. */
static const struct kho_collection_info *current_collection(struct expiry *expiry)
{
    const struct kho_collection_info *found = find_collection(expiry, expiry->position.collection);
    bool same = found != NULL && found->id == expiry->position.collection &&
                strcmp(found->name, expiry->name) == 0;
    return same ? found : NULL;
}

/* --- The schedules ---------------------------------------------------------------------------- */

/* Returns the collection's schedule, which may be zeroed. Frees those that have become useless. */
static struct expiry_schedule *schedule_find(struct expiry *expiry, uint32_t collection)
{
    struct expiry_schedules *all = &expiry->schedules;
    struct expiry_schedule *found = NULL;
    for (size_t i = 0; i < all->count; i++) {
        struct expiry_schedule *one = &all->items[i];
        const struct kho_collection_info *settings = find_collection(expiry, one->collection);
        if (settings == NULL || !expiry_schedule_matches(one, settings))
            expiry_schedule_fini(one);
        if (one->collection == collection || (one->collection == 0 && found == NULL))
            found = one;
    }
    return found != NULL ? found : ARRAY_PUSH(all->items, all->count);
}

/* Limits the current schedule to half of the memory that the others leave. If no further pass will
 * run in this process, it keeps no entries. */
static void schedule_trim(struct expiry *expiry)
{
    size_t left = expiry->repeats ? resources_memory_share(SCHEDULES_BYTES, SCHEDULES_PERCENT) : 0;
    for (size_t i = 0; i < expiry->schedules.count; i++)
        if (&expiry->schedules.items[i] != expiry->schedule)
            left -= kho_min(left, expiry->schedules.items[i].bytes);
    expiry_schedule_trim(expiry->schedule, left / 2);
}

void expiry_schedules_fini(struct expiry_schedules *schedules)
{
    while (schedules->count > 0)
        expiry_schedule_fini(&schedules->items[--schedules->count]);
    free(schedules->items);
    schedules->items = NULL;
}

/* --- One page --------------------------------------------------------------------------------- */

static void on_timer(uv_timer_t *timer);

static bool stage_reads_records(const struct expiry *expiry)
{
    return expiry->stage != EXPIRY_LOAD && expiry->stage != EXPIRY_STORE;
}

static uint64_t pause_ms(const struct expiry *expiry)
{
    if (expiry->cancelled || !stage_reads_records(expiry))
        return 0;
    return key_pace_pause_ms(expiry->bytes_per_second, expiry->page_bytes,
                             now_ms(expiry) - expiry->page_begun_ms);
}

/* Finishes a page. After an error, the rest of the stage is skipped. */
static void page_end(struct expiry *expiry, int status)
{
    expiry->call = 0;
    if (status != 0)
        expiry->stage_ended = expiry->missed = true;
    if (status != 0 && (expiry->stage == EXPIRY_DUE || expiry->stage == EXPIRY_ALL))
        note_error(expiry, status);
    uv_timer_start(&expiry->timer, on_timer, pause_ms(expiry), 0);
    expiry->report(expiry);
}

/* Returns true if a page that has ended with `status` will be fetched again. */
static bool page_retry(struct expiry *expiry, int status)
{
    if (status == 0)
        expiry->retried = 0;
    if (!kho_error_is_retryable(status) || expiry->cancelled || expiry->retried == expiry->retries)
        return false;
    expiry->call = 0;
    uv_timer_start(&expiry->timer, on_timer, expiry->retried++ * UINT64_C(1000), 0);
    return true;
}

/* Counts a record that could not be read or deleted, and makes the next pass try it again. */
static void count_failure(struct expiry *expiry, const struct kho_result *record)
{
    expiry->result.failed++;
    note_error(expiry, record->status);
    if (record->key != NULL)
        expiry_schedule_add(expiry->schedule, record, 0);
    else
        expiry->missed = true;
}

static void on_deleted(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct expiry *expiry = arg;
    (void)client;
    for (size_t i = 0; i < count; i++) {
        if (results[i].status == 0)
            expiry->result.deleted++;
        else if (results[i].status == KHO_ECHANGED)
            expiry->result.changed++;
        else
            count_failure(expiry, &results[i]);
    }
    page_end(expiry, 0);
}

/* Deletes the expired records among `results`, schedules those that expire before the schedule's
 * horizon, and then ends the page. A dry run only counts the expired ones. */
static void delete_expired(struct expiry *expiry, const struct kho_collection_info *settings,
                           const struct kho_result *results, size_t count)
{
    KHO_ASSERT(settings->id == expiry->position.collection && !settings->fenced);
    KHO_ASSERT(expiry->dry_run || settings->state == KHO_COLLECTION_LIVE);

    struct kho_item *items = abort_if_null(calloc(count + 1, sizeof *items));
    size_t expired = 0;
    for (size_t i = 0; i < count; i++) {
        const struct kho_result *record = &results[i];
        expiry->result.bytes += record->key_len + record->value_len;
        expiry->page_bytes += key_pace_bytes(record);
        if (record->status == KHO_ENOTFOUND || record->deleted)
            continue;
        /* Only the head of an object expires. The sweep deletes its other records. */
        if (record->status == 0 && settings->objects &&
            !object_key_is_head(record->key, record->key_len))
            continue;

        /* The delete is conditional, so that a record that has been written again meanwhile
         * survives. */
        uint64_t due_ms =
            expiry_due_ms(expiry->assumed != NULL ? expiry->assumed : settings, record);
        expiry->result.records++;
        if (record->status != 0)
            count_failure(expiry, record);
        else if (due_ms >= expiry->time_ms)
            expiry_schedule_add(expiry->schedule, record, due_ms);
        else
            items[expired++] = (struct kho_item){.key = record->key,
                                                 .key_len = record->key_len,
                                                 .condition = KHO_IF_VERSION,
                                                 .version = record->version};
    }

    expiry->result.expired += expired;
    bool deletes = expired > 0 && !expiry->dry_run;

    /* The actor marks these deletes as expiry in the audit log, which an undo relies on (R17.1). */
    kho_set_actor(expiry->connection->client, KHO_ACTOR_EXPIRY);
    int status = deletes
                     ? kho_del(expiry->connection->client, settings->name, items, expired,
                               expiry->connection->deadline_ms, on_deleted, expiry, &expiry->call)
                     : 0;
    kho_set_actor(expiry->connection->client, NULL);

    free(items);

    /* If a delete has started, its callback ends the page. */
    if (!deletes || status != 0)
        page_end(expiry, status);
}

static void on_page(struct kho *client, int status, const struct kho_result *results, size_t count,
                    int done, void *arg)
{
    struct expiry *expiry = arg;
    const struct kho_collection_info *settings = current_collection(expiry);
    (void)client;
    if (settings != NULL && page_retry(expiry, status))
        return;

    expiry->stage_records += count;
    expiry->stage_ended = done != 0 || settings == NULL;

    /* If the collection's rules have changed, the schedule's times are wrong, so it must not
     * advance. */
    expiry->missed |= settings == NULL || !expiry_schedule_matches(expiry->schedule, settings);

    /* If the changes cost more than a scan, give up on them. The next stage reads all records. */
    if (expiry->stage == EXPIRY_CHANGES && !done &&
        expiry->stage_records > CHANGES_FREE + expiry->schedule->records / CHANGE_COST)
        expiry->stage_ended = expiry->missed = true;

    if (settings != NULL && status == 0 && !expiry->cancelled)
        delete_expired(expiry, settings, results, count);
    else
        page_end(expiry, settings != NULL ? status : 0);
}

static void on_changes(struct kho *client, int status, const struct kho_result *results,
                       size_t count, const struct kho_feed_cursor *cursor, int caught_up, void *arg)
{
    struct expiry *expiry = arg;
    if (cursor != NULL)
        expiry->cursor = *cursor;
    on_page(client, status, results, count, caught_up, arg);
}

static void on_due(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    const struct expiry *expiry = arg;
    on_page(client, 0, results, count, expiry->stage_records + count == expiry->due_count, arg);
}

static int request_due(struct expiry *expiry)
{
    const struct expiry_entry *entries = expiry->schedule->entries + expiry->stage_records;
    size_t count = kho_min(expiry->due_count - expiry->stage_records, DUE_PAGE_KEYS);
    struct kho_item *items = abort_if_null(calloc(count, sizeof *items));
    for (size_t i = 0; i < count; i++)
        items[i] = (struct kho_item){.key = entries[i].key, .key_len = entries[i].key_len};
    int status = kho_stat(expiry->connection->client, expiry->name, items, count,
                          expiry->connection->deadline_ms, on_due, expiry, &expiry->call);
    free(items);
    return status;
}

static void on_schedule(struct kho *client, const struct kho_result *result, size_t count,
                        void *arg)
{
    struct expiry *expiry = arg;
    (void)client, (void)count;
    if (expiry->stage == EXPIRY_LOAD && result->status == 0)
        expiry_schedule_decode(expiry->schedule, result);
    expiry->stage_ended = true;
    page_end(expiry, 0);
}

/* Starts to load or to store the schedule. */
static int request_schedule(struct expiry *expiry)
{
    const struct connection *connection = expiry->connection;
    const struct kho_lane lane = connection->target.lane;
    if (!connection_has_collection(connection, HEALTH_COLLECTION))
        return KHO_ENOCOLLECTION;

    char *key = ops_format(HEALTH_PREFIX_EXPIRY "%s/%u:%u", expiry->name, lane.index, lane.count);
    char *value = expiry->stage == EXPIRY_STORE ? expiry_schedule_encode(expiry->schedule) : NULL;
    const struct kho_item item = reserved_item(key, value);
    int status = (value != NULL ? kho_put : kho_get)(connection->client, HEALTH_COLLECTION, &item,
                                                     1, connection->deadline_ms, on_schedule,
                                                     expiry, &expiry->call);

    free(value);
    free(key);
    return status;
}

static int request_page(struct expiry *expiry)
{
    const struct connection *connection = expiry->connection;
    if (!stage_reads_records(expiry))
        return request_schedule(expiry);
    if (expiry->stage == EXPIRY_DUE)
        return request_due(expiry);
    if (expiry->feed != NULL)
        return kho_feed_next(connection->client, expiry->feed, connection->deadline_ms, on_changes,
                             expiry, &expiry->call);
    return kho_scan_next(connection->client, expiry->scan, connection->deadline_ms, on_page, expiry,
                         &expiry->call);
}

/* --- The stages ------------------------------------------------------------------------------- */

/* Prepares the stage for its first page. */
static int stage_open(struct expiry *expiry)
{
    const struct kho_collection_info *settings = current_collection(expiry);
    KHO_ASSERT(settings != NULL);
    struct kho *client = expiry->connection->client;
    const struct kho_feed_options options = {
        .headers_only = expiry->stage == EXPIRY_CHANGES ? 1 : FEED_KEY_SCAN,
        .disk_order = 1,
        .value_len_max = settings->objects ? OBJECT_HEAD_MAX : 0};

    expiry->stage_ended = expiry->missed = false;
    expiry->stage_records = 0;
    if (expiry->stage == EXPIRY_LOAD || expiry->stage == EXPIRY_FIRST)
        expiry_schedule_reset(expiry->schedule, settings, expiry->time_ms);

    /* Only the stages that go through the collection need a scan or a feed. A scan can neither skip
     * the chunks of objects nor read a single part. */
    struct kho_feed_cursor from = expiry->schedule->cursor;
    if (expiry->stage == EXPIRY_ALL) {
        expiry_schedule_fini(expiry->schedule); /* a zeroed one takes no entries */
        if (!settings->objects && expiry->parts == 1)
            return kho_key_scan_open(client, expiry->name, 0, &expiry->scan);
        kho_feed_cursor_init(KHO_FEED_FROM_START, expiry->position.part, expiry->parts, &from);
    } else if (expiry->stage != EXPIRY_CHANGES && expiry->stage != EXPIRY_FIRST) {
        return 0;
    }
    return kho_feed_open(client, expiry->name, &from, &options, &expiry->feed);
}

/* Applies the stage that has ended to the schedule, and returns the collection's next one. */
static enum expiry_stage stage_conclude(struct expiry *expiry)
{
    struct expiry_schedule *schedule = expiry->schedule;

    /* Only an interrupted collection has several parts. It continues with ALL, because FIRST would
     * start from the beginning. */
    enum expiry_stage whole = expiry->parts == 1 ? EXPIRY_FIRST : EXPIRY_ALL;
    switch (expiry->stage) {
    case EXPIRY_LOAD:
        return expiry_schedule_covers(schedule, expiry->time_ms) ? EXPIRY_CHANGES : whole;
    case EXPIRY_CHANGES:
        if (expiry->missed || !expiry_schedule_covers(schedule, expiry->time_ms))
            return whole;
        schedule->cursor = expiry->cursor;
        expiry->due_count = expiry_schedule_select(schedule, expiry->time_ms);
        return expiry->due_count > 0 ? EXPIRY_DUE : EXPIRY_STORE;
    case EXPIRY_DUE:
        /* If a record was missed, all due entries stay, so that the next pass tries them again. */
        expiry_schedule_remove(schedule, expiry->missed ? 0 : expiry->due_count);
        return EXPIRY_STORE;
    case EXPIRY_FIRST:
        schedule->cursor = expiry->cursor;
        schedule->records = expiry->stage_records;
        schedule->complete = !expiry->missed;
        return schedule->complete ? EXPIRY_STORE : EXPIRY_ALL;
    case EXPIRY_ALL:
        if (expiry->position.part + 1u == expiry->parts)
            return EXPIRY_NONE;
        expiry->position.part++;
        return EXPIRY_ALL;
    default:
        return EXPIRY_NONE;
    }
}

/* Moves to the first collection with an id >= `id`. Returns its first stage, or EXPIRY_NONE. */
static enum expiry_stage collection_begin(struct expiry *expiry, uint32_t id)
{
    const struct kho_collection_info *settings = find_collection(expiry, id);
    if (settings == NULL)
        return EXPIRY_NONE;

    if (settings->id != expiry->position.collection) {
        expiry->position = (struct expiry_position){.collection = settings->id};
        expiry->parts = 1;
    }

    snprintf(expiry->name, sizeof expiry->name, "%s", settings->name);
    expiry->result.collections += expiry->position.part == 0;
    expiry->schedule = schedule_find(expiry, expiry->position.collection);
    if (expiry->dry_run)
        return EXPIRY_ALL;
    return expiry_schedule_covers(expiry->schedule, expiry->time_ms) ? EXPIRY_CHANGES : EXPIRY_LOAD;
}

/* Closes the current stage, if there is one. Returns the next, or EXPIRY_NONE if the pass ends. */
static enum expiry_stage stage_close(struct expiry *expiry)
{
    kho_scan_close(expiry->connection->client, expiry->scan);
    kho_feed_close(expiry->connection->client, expiry->feed);
    expiry->scan = NULL;
    expiry->feed = NULL;
    if (expiry->cancelled)
        return EXPIRY_NONE;

    /* The pass may be new, and a collection that was renamed begins again. */
    if (expiry->stage == EXPIRY_NONE || current_collection(expiry) == NULL)
        return collection_begin(expiry, expiry->position.collection);
    enum expiry_stage next = stage_conclude(expiry);
    return next != EXPIRY_NONE ? next : collection_begin(expiry, expiry->position.collection + 1);
}

/* --- The pass --------------------------------------------------------------------------------- */

static void pass_end(struct expiry *expiry)
{
    if (expiry->cancelled)
        expiry->result.status = KHO_ECANCELED;
    else
        expiry->position = (struct expiry_position){0};
    expiry->result.seconds = (double)(now_ms(expiry) - expiry->begun_ms) / 1000;
    expiry->idle = true;
    expiry->report(expiry);
}

/* Fetches the next page, of this stage or of the next one. */
static void on_timer(uv_timer_t *timer)
{
    struct expiry *expiry = timer->data;

    /* Keep the growing schedule within its share of the memory. DUE must not do that, because it
     * relies on the order of the entries. */
    if (expiry->stage == EXPIRY_CHANGES || expiry->stage == EXPIRY_FIRST)
        schedule_trim(expiry);

    if (expiry->stage_ended || expiry->cancelled)
        expiry->stage = stage_close(expiry);
    if (expiry->stage == EXPIRY_NONE) {
        pass_end(expiry);
        return;
    }

    /* If the previous stage has ended, the new one must be opened first. The actor marks the reads
     * as expiry in the audit log. */
    expiry->page_begun_ms = now_ms(expiry);
    expiry->page_bytes = 0;
    kho_set_actor(expiry->connection->client, KHO_ACTOR_EXPIRY);
    int status = expiry->stage_ended ? stage_open(expiry) : 0;
    if (status == 0)
        status = request_page(expiry);
    kho_set_actor(expiry->connection->client, NULL);
    if (status != 0)
        page_end(expiry, status);
}

void expiry_init(struct expiry *expiry, struct connection *connection)
{
    expiry->connection = connection;
    expiry->idle = true;
    uv_timer_init(&connection->loop, &expiry->timer);
    expiry->timer.data = expiry;
}

void expiry_fini(struct expiry *expiry)
{
    expiry_cancel(expiry);
    connection_wait(expiry->connection, &expiry->idle);
    uv_close((uv_handle_t *)&expiry->timer, NULL);
    connection_sleep(expiry->connection, 0); /* the loop uses the timer until it has closed it */
}

bool expiry_has_work(struct expiry *expiry)
{
    return find_collection(expiry, 0) != NULL;
}

void expiry_start(struct expiry *expiry, uint64_t time_ms)
{
    KHO_ASSERT(expiry->idle && (expiry->assumed == NULL || expiry->dry_run));
    expiry->time_ms = time_ms;
    expiry->result = (struct expiry_result){.status = 0};
    expiry->idle = expiry->cancelled = false;
    expiry->begun_ms = now_ms(expiry);
    expiry->retried = 0;

    /* Only a collection in which a pass was interrupted is read in parts. collection_begin() resets
     * this for the others. */
    expiry->parts = RESUMED_PARTS;
    expiry->position.part %= RESUMED_PARTS;
    expiry->stage_ended = true;
    uv_timer_start(&expiry->timer, on_timer, 0, 0);
}

void expiry_cancel(struct expiry *expiry)
{
    if (expiry->idle)
        return;
    expiry->cancelled = true;
    if (expiry->call != 0)
        kho_cancel(expiry->connection->client, expiry->call);
    else
        uv_timer_start(&expiry->timer, on_timer, 0, 0);
}
