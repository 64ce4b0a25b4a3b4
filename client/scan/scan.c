/* scan.c: owns CLIENT_SCAN: all records of a collection, in the order in which disks have them.
 *
 * A listing goes by the hashes of keys, so a node reads and unpacks a block for each record. A scan
 * takes from a listing only what the indexes know, and the records from one sweep over a log. It
 * goes in passes, each over partitions of one shard, the *source*:
 *   PLAN   chooses source and partitions, as many as the memory has rosters for.
 *   ENTER  lists their indexes from a majority. A version that W replicas have is entered in a
 *          roster; all else is settled and given at once, as by any listing.
 *   PULL   the source sends what lies in its log. A record is given if a roster owes that very
 *          version, and ticked off.
 *   REST   lists again where something is still owed, and gives just that: what was overwritten
 *          meanwhile, is large, or didn't come.
 * So every key is decided once, by a majority, in ENTER, and given in one of the three phases.
 * Nothing rests on the source: whatever it leaves out, sends twice or has too old costs time only.
 *
 * How it fails: pages of ENTER and REST as those of a listing, the others for want of memory or of
 * a map. A page that fails has given nothing and leaves the scan where it was. */
#include "client/scan/scan.h"

#include "client/scan/scan_internal.h"
#include "client/scan/scan_plan.h"
#include "client/scan/scan_stream.h"

#define SCAN_MEMORY_DEFAULT ((size_t)512 << 20)

/* Allowed moves, as bits of the phases that may follow. */
static const uint8_t scan_moves[] = {
    [SCAN_PLAN] = 1u << SCAN_ENTER | 1u << SCAN_DONE,
    [SCAN_ENTER] = 1u << SCAN_PULL,
    [SCAN_PULL] = 1u << SCAN_REST,
    [SCAN_REST] = 1u << SCAN_PLAN,
    [SCAN_DONE] = 0,
};

void scan_move(struct kho_scan *scan, enum scan_phase to)
{
    KHO_ASSERT((scan_moves[scan->phase] & (1u << to)) != 0);
    scan->phase = to;
    scan->part.at = (struct place){0};
}

/* --- The two listings ------------------------------------------------------------------------- */

static bool scan_lists(const struct kho_scan *scan)
{
    return scan->phase == SCAN_ENTER || scan->phase == SCAN_REST;
}

static bool scan_passes(struct client *client, struct list_part *part,
                        const struct merge_entry *entry, bool settled)
{
    struct kho_scan *scan = KHO_CONTAINER_OF(part, struct kho_scan, part);
    struct scan_partition *partition = &scan->partitions[entry->place.partition];
    struct roster *roster = &partition->roster;
    if (scan->phase == SCAN_REST)
        return !roster_owes(roster, entry->place.tag);
    if (!settled)
        return roster_owes(roster, entry->place.tag); /* a try before may have entered it */
    /* Made one by one, since all at once would hold up the caller's loop. */
    if (roster->seats == NULL && partition->records > 0 &&
        roster_init(client, roster, partition->records) != 0)
        partition->records = 0;
    return roster_enter(roster, entry->place.tag, entry->version);
}

static void scan_listed(struct list_part *part)
{
    KHO_CONTAINER_OF(part, struct kho_scan, part)->call = NULL;
}

static void scan_rest_begin(struct client *client, struct kho_scan *scan)
{
    scan_pull_stop(client, scan);
    scan_move(scan, SCAN_REST);
    for (uint32_t p = 0; p < scan->partition_count; p++) {
        const struct roster *roster = &scan->partitions[p].roster;
        if (roster->owed == 0)
            scan->part.ways[p] = LIST_WAY_NOT;
        else if (roster->owed > roster->entered / 2)
            scan->part.ways[p] = LIST_WAY_RECORDS;
    }
}

static void scan_rosters_free(struct client *client, struct kho_scan *scan)
{
    for (uint32_t p = 0; p < scan->partition_count; p++)
        roster_fini(client, &scan->partitions[p].roster);
}

/* One of the listings has come to its end. */
static void scan_list_end(struct client *client, struct kho_scan *scan)
{
    if (scan->phase == SCAN_ENTER) {
        scan_move(scan, SCAN_PULL);
        scan_pull_begin(scan);
    } else {
        scan_move(scan, SCAN_PLAN);
        scan_rosters_free(client, scan);
    }
}

/* --- The collection --------------------------------------------------------------------------- */

/* Finds the collection, at the first page that has a map. */
static int scan_find(struct client *client, struct kho_scan *scan)
{
    uint32_t count = client->map.partitions;
    if (map_collection_by_name(&client->map, scan->part.name) < 0)
        return KHO_ENOCOLLECTION;
    size_t bytes = count * (sizeof *scan->partitions + 1) + scan_ask_bytes(count);
    scan->partitions = client_allocate_zeroed(client, bytes);
    if (scan->partitions == NULL)
        return -ENOMEM;
    scan->part.ways = (uint8_t *)(scan->partitions + count);
    scan->ask = scan->part.ways + count;
    scan->partition_count = count;
    return 0;
}

/* Copies the collection's settings from the current map. The scan follows the name to another
 * collection only until its first range has been listed. */
static void scan_follow_name(const struct client *client, struct kho_scan *scan)
{
    struct map_collection collection;
    int index = map_collection_by_name(&client->map, scan->part.name);
    if (index < 0)
        return;
    map_collection(&client->map, (uint32_t)index, &collection);
    if (scan->part.bound && collection.id != scan->part.collection)
        return;
    scan->part.collection = collection.id;
    scan->separator = collection.separator;
    scan->replicas = collection.replicas;
}

/* --- Pages that are no listing's -------------------------------------------------------------- */

struct scan_page {
    struct call call;
    struct kho_scan *scan; /* until it has ended */
    struct scan_records records;
};

static struct scan_page *page_of(struct call *call)
{
    return KHO_CONTAINER_OF(call, struct scan_page, call);
}

static void page_end(struct client *client, struct scan_page *page, int status)
{
    page->call.done.records.results = page->records.results;
    page->call.done.records.count = page->records.count;
    page->call.done.records.done = status == 0 && page->scan->phase == SCAN_DONE;
    page->scan->call = NULL;
    page->scan = NULL;
    call_end(client, &page->call, status);
}

/* 1: the page is complete; 0: it waits for the source; or an error. */
static int page_fill(struct client *client, struct scan_page *page, struct kho_now now)
{
    struct kho_scan *scan = page->scan;
    int rc = scan->partition_count == 0 ? scan_find(client, scan) : 0;
    scan_follow_name(client, scan);
    if (rc == 0 && scan->phase == SCAN_PLAN && !scan_asks(scan))
        rc = scan_plan(client, scan, now);
    if (rc == 0 && scan->phase == SCAN_PULL)
        rc = scan_pull_next(client, scan, now, &page->records);
    if (rc != 0 || scan_asks(scan))
        return rc;
    if (scan->phase == SCAN_PULL)
        scan_rest_begin(client, scan);
    return 1;
}

static void page_timer(struct client *client, struct call *call, struct kho_now now)
{
    struct scan_page *page = page_of(call);
    if (!client_has_map(client)) {
        page_end(client, page, client->map_error != 0 ? client->map_error : KHO_EDEADLINE);
        return;
    }
    int rc = page_fill(client, page, now);
    /* A source that is slower than the deadline is no error: it is given up in its own time. */
    if (rc != 0 || now.mono_ns >= call->deadline_ns)
        page_end(client, page, rc < 0 ? rc : 0);
    else
        call_timer_set(client, call, call->deadline_ns);
}

static void page_cancel(struct client *client, struct call *call, struct kho_now now)
{
    (void)now;
    page_end(client, page_of(call), KHO_ECANCELED);
}

static void page_map_changed(struct client *client, struct call *call, struct kho_now now)
{
    call_timer_set(client, call, now.mono_ns);
}

static void page_release(struct client *client, struct call *call)
{
    client_release(client, page_of(call)->records.results);
    client_release(client, page_of(call));
}

static const struct call_kind page_kind = {
    .timer = page_timer,
    .cancel = page_cancel,
    .map_changed = page_map_changed,
    .older_will_do = true,
    .release = page_release,
};

static int page_begin(struct client *client, struct kho_scan *scan, uint32_t deadline_ms,
                      void *context, struct kho_now now)
{
    struct scan_page *page = client_allocate_zeroed(client, sizeof *page);
    if (page == NULL)
        return -ENOMEM;
    int rc = call_begin(client, &page->call, &page_kind, CLIENT_SCAN, deadline_ms, context, now);
    if (rc != 0) {
        client_release(client, page);
        return rc;
    }
    page->scan = scan;
    scan->call = &page->call;
    if (client_has_map(client))
        scan_wake(client, scan, now);
    return 0;
}

void scan_wake(struct client *client, struct kho_scan *scan, struct kho_now now)
{
    if (scan->call == NULL)
        return;
    KHO_ASSERT(scan->call->kind == &page_kind);
    call_timer_set(client, scan->call, now.mono_ns);
}

/* --- The door --------------------------------------------------------------------------------- */

int client_scan_open(struct client *client, const char *collection, size_t memory_max,
                     struct kho_scan **ret_scan)
{
    if (!key_name_valid(collection, strlen(collection)))
        return KHO_ECOLLECTIONNAME;
    if (client->closing)
        return KHO_ECLOSED;
    struct kho_scan *scan = client_allocate_zeroed(client, sizeof *scan);
    if (scan == NULL)
        return -ENOMEM;
    scan->phase = SCAN_PLAN;
    scan->memory_max = memory_max != 0 ? memory_max : SCAN_MEMORY_DEFAULT;
    memcpy(scan->part.name, collection, strlen(collection) + 1);
    scan->part.passes = scan_passes;
    scan->part.ended = scan_listed;
    queue_init(&scan->pull.frames);
    queue_push(&client->scans, &scan->link);
    *ret_scan = scan;
    return 0;
}

int client_scan_next(struct client *client, struct kho_scan *scan, uint32_t deadline_ms,
                     void *context, struct kho_now now, kho_call_id *ret_call)
{
    if (scan->call != NULL || call_untold(client, scan->last) != NULL)
        return -EALREADY;
    if (scan_lists(scan) && scan->part.at.partition >= scan->partition_count)
        scan_list_end(client, scan);
    int rc = scan_lists(scan)
                 ? list_part_page(client, &scan->part, deadline_ms, context, now, &scan->call)
                 : page_begin(client, scan, deadline_ms, context, now);
    if (rc == 0)
        *ret_call = scan->last = scan->call->done.call;
    return rc;
}

static void scan_free(struct client *client, struct kho_scan *scan)
{
    scan_pull_stop(client, scan);
    scan_rosters_free(client, scan);
    queue_remove(&scan->link);
    client_release(client, scan->partitions);
    client_release(client, scan);
}

void client_scan_close(struct client *client, struct kho_scan *scan, struct kho_now now)
{
    call_cancel(client, scan->last, now);
    /* The callback of a page that has just ended well would ask for the next one. */
    struct client_done *done = call_untold(client, scan->last);
    if (done != NULL) {
        done->status = KHO_ECANCELED;
        done->records.count = 0;
        done->records.done = 0;
    }
    scan_free(client, scan);
}

void scans_destroy(struct client *client)
{
    QUEUE_FOREACH_SAFE (link, &client->scans)
        scan_free(client, KHO_CONTAINER_OF(link, struct kho_scan, link));
}
