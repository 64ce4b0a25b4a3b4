/* verify_deep.c: implements CLIENT_VERIFY_DEEP, which reads and checks the records of every
 * replica.
 *
 * Each node has a checker, and all checkers work in parallel. A checker lists one collection after
 * the other, shard by shard, with the records included. It fetches the records that a listing omits
 * with READ. The node verifies each block that it reads, and reports a record in a corrupt block as
 * unknown. The client verifies the key and the content hash of every record that it receives.
 *
 * A page is counted only when it is complete, so a failed request is simply repeated. Checkers
 * refer to nodes by name and to collections by id, so they continue in a new map. If a node keeps
 * failing, its remaining collections get the error, and the other checkers go on. */
#include "client/lib/admin/verify/verify_deep.h"

#include "client/lib/admin/admin_call.h"
#include "client/lib/reconcile/fetch.h"
#include "client/lib/reconcile/list_merge.h"

#define DEEP_RATE_DEFAULT (UINT64_C(64) << 20)
#define DEEP_STALL_NS     (30000 * CLIENT_MS_NS)
#define DEEP_PAUSE_NS     (200 * CLIENT_MS_NS) /* pause before a failed request is repeated */
#define DEEP_PROGRESS_NS  (500 * CLIENT_MS_NS)
enum {
    DEEP_PAGE_MIN = 16, /* minimum entries per page; a higher rate limit gives larger pages */
    DEEP_PAGE_MAX = 1024,
    DEEP_FETCH_MAX = 4,         /* records per READ; each can be as large as 16 MiB */
    DEEP_ATTEMPTS_BUSY = 25,    /* limit on consecutive failures if the node is busy or behind */
    DEEP_ATTEMPTS_OTHERWISE = 2 /* limit on consecutive failures of any other kind */
};

struct page {
    uint64_t records, bytes, damaged, mismatched;
    struct position last; /* the last entry, if `records` is not 0 */
    struct position next;
    bool complete;  /* the listing's last frame has arrived */
    bool shard_end; /* the shard has no further entries */
    /* How many records the listing sent without data, and how many of those were then fetched. */
    uint32_t omitted_count, fetched;
};

struct checker {
    struct deep *deep;
    struct kho_replica_check *checks; /* this node's results, one per collection */
    uint32_t collection;              /* index in `checks`; collection_count when all are done */
    uint32_t shard;
    struct position from;
    bool busy; /* a request or a fetch is in flight */
    uint32_t failures;
    uint64_t retry_ns;
    struct page page;
    struct page before_fetch; /* the state to return to if the fetch in flight fails */
    struct request request;
    uint8_t body[WIRE_LIST_REQUEST];
    struct fetch fetch;
    struct fetch_key omitted[DEEP_PAGE_MAX];
};

struct deep {
    struct admin_call base;
    char name[KHO_NAME_MAX + 1]; /* the collection to check; empty for all collections */
    uint64_t bytes_per_second;
    uint64_t throttled_until_ns, progress_ns;
    uint32_t *collection_ids;
    uint32_t collection_count;
    struct checker *checkers; /* NULL until the call has started */
    uint32_t checker_count;
    struct kho_replica_check *checks;
};

static struct deep *deep_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct deep, base);
}

/* --- Results of requests ---------------------------------------------------------------------- */

static void checker_next_collection(struct checker *checker, int status)
{
    checker->checks[checker->collection++].status = status;
    checker->shard = 0;
    checker->from = (struct position){0};
    checker->page = (struct page){0};
}

static void checker_failed(struct checker *checker, int status, struct kho_now now)
{
    if (status == KHO_EEPOCHOLD)
        return;
    bool busy = status == KHO_EBEHIND || status == KHO_EBUSY || status == KHO_ENODEBUSY;
    checker->retry_ns = now.mono_ns + DEEP_PAUSE_NS;
    if (++checker->failures < (busy ? DEEP_ATTEMPTS_BUSY : DEEP_ATTEMPTS_OTHERWISE))
        return;
    while (checker->collection < checker->deep->collection_count)
        checker_next_collection(checker, status);
}

/* Ends the request or fetch in flight, which has received `bytes`, and schedules the next step. */
static void checker_idle(struct client *client, struct checker *checker, int status, uint64_t bytes,
                         struct kho_now now)
{
    struct deep *deep = checker->deep;
    checker->busy = false;
    if (status == 0 && checker->page.complete)
        checker->failures = 0;
    if (status != 0)
        checker_failed(checker, status, now);
    /* Enforce the rate limit: delay the next request by `bytes` / `bytes_per_second`. Time that has
     * already passed is deducted, but at most DEEP_PAUSE_NS, which limits bursts. */
    uint64_t earliest = now.mono_ns - kho_min(now.mono_ns, DEEP_PAUSE_NS);
    deep->throttled_until_ns = kho_max(deep->throttled_until_ns, earliest) +
                               bytes * 1000 * CLIENT_MS_NS / deep->bytes_per_second;
    admin_call_retry(client, &deep->base, now.mono_ns);
}

static uint64_t record_bytes(const struct record *record)
{
    return (uint64_t)record_prefix_size(record) + record->raw_len;
}

/* Checks one entry of a listing. Returns its size in the frame, or KHO_EMALFORMED. */
static int checker_entry(struct client *client, struct checker *checker, const uint8_t *bytes,
                         size_t len)
{
    struct page *page = &checker->page;
    struct wire_list_entry entry;
    struct record record;
    if (len < WIRE_LIST_ENTRY || page->records == DEEP_PAGE_MAX)
        return KHO_EMALFORMED;
    wire_list_entry_decode(bytes, &entry);
    struct position position = {entry.partition, entry.fingerprint};
    if (entry.record_len > len - WIRE_LIST_ENTRY || entry.partition >= client->map.partitions ||
        position_compare(position, checker->from) < 0 ||
        (page->records > 0 && position_compare(position, page->last) <= 0))
        return KHO_EMALFORMED;
    page->last = position;
    page->records++;
    if (entry.state != WIRE_PRESENT && entry.state != WIRE_TOMBSTONE) {
        page->damaged++;
    } else if (entry.record_len == 0) {
        checker->omitted[page->omitted_count++] =
            (struct fetch_key){.partition = entry.partition, .fingerprint = entry.fingerprint};
    } else if (record_decode(bytes + WIRE_LIST_ENTRY, entry.record_len, &record) < 0) {
        page->mismatched++;
    } else {
        page->bytes += record_bytes(&record);
        page->mismatched +=
            fetch_check(client, checker->deep->collection_ids[checker->collection], entry.partition,
                        entry.fingerprint, &record) == KHO_EDAMAGED;
    }
    return (int)(WIRE_LIST_ENTRY + entry.record_len);
}

static void checker_list_ended(struct client *client, struct request *request, int status,
                               struct kho_now now)
{
    struct checker *checker = request->owner;
    struct page *page = &checker->page;
    if (status == 0) {
        page->complete = page->shard_end || (position_compare(page->next, checker->from) > 0 &&
                                             page->next.partition < client->map.partitions);
        status = page->complete ? 0 : KHO_EMALFORMED;
    }
    checker_idle(client, checker, status, page->bytes, now);
}

static void checker_list_frame(struct client *client, struct request *request,
                               const struct wire_header *header, const uint8_t *body, size_t len,
                               struct kho_now now)
{
    struct checker *checker = request->owner;
    struct wire_list_header list;
    size_t at = 0;
    int size = len >= WIRE_LIST_HEADER ? WIRE_LIST_HEADER : KHO_EMALFORMED;
    for (uint32_t i = 0; size >= 0 && i < header->count; i++) {
        at += (size_t)size;
        size = checker_entry(client, checker, body + at, len - at);
    }
    if (size < 0) {
        request_drop(client, request);
        checker_list_ended(client, request, size, now);
        return;
    }
    wire_list_header_decode(body, &list);
    checker->page.next = (struct position){list.next_partition, list.next_fingerprint};
    checker->page.shard_end = list.done;
}

/* Counts a fetched record. KHO_EDAMAGED means a hash mismatch if the node has sent the record (the
 * state is WIRE_PRESENT), and otherwise a block that the node found corrupt. */
static void checker_fetched(struct client *client, struct fetch *fetch, uint32_t tag, int status,
                            uint8_t state, const struct record *record, struct kho_now now)
{
    struct page *page = &((struct checker *)fetch->owner)->page;
    (void)client, (void)tag, (void)now;
    page->fetched++;
    page->bytes += record != NULL ? record_bytes(record) : 0;
    if (status == KHO_EDAMAGED && state == WIRE_PRESENT)
        page->mismatched++;
    else if (status != 0)
        page->damaged++;
}

static void checker_fetch_ended(struct client *client, struct fetch *fetch, int status,
                                struct kho_now now)
{
    struct checker *checker = fetch->owner;
    uint64_t bytes = checker->page.bytes - checker->before_fetch.bytes;
    if (status != 0)
        checker->page = checker->before_fetch;
    /* In a new map the node may no longer hold these records, so they are listed again. */
    if (status == KHO_EEPOCHOLD)
        checker->page.complete = false;
    checker_idle(client, checker, status, bytes, now);
}

/* --- Sending requests ------------------------------------------------------------------------- */

static int checker_fetch(struct client *client, struct checker *checker, uint32_t node,
                         struct kho_now now)
{
    const struct page *page = &checker->page;
    struct fetch *fetch = &checker->fetch;
    checker->before_fetch = *page;
    fetch->node = node;
    fetch->collection = checker->deep->collection_ids[checker->collection];
    fetch->deadline_ns = now.mono_ns + DEEP_STALL_NS;
    fetch->stall_ns = DEEP_STALL_NS;
    fetch->record = checker_fetched;
    fetch->end = checker_fetch_ended;
    fetch->owner = checker;
    return fetch_start(client, fetch, checker->omitted + page->fetched,
                       kho_min(page->omitted_count - page->fetched, (uint32_t)DEEP_FETCH_MAX), now);
}

static int checker_list(struct client *client, struct checker *checker, uint32_t node,
                        struct kho_now now)
{
    const struct deep *deep = checker->deep;
    checker->page = (struct page){0};
    checker->request = (struct request){.type = WIRE_LIST,
                                        .count = 1,
                                        .body = checker->body,
                                        .body_len = sizeof checker->body,
                                        .frame = checker_list_frame,
                                        .deadline_ns = now.mono_ns + DEEP_STALL_NS,
                                        .stall_ns = DEEP_STALL_NS,
                                        .end = checker_list_ended,
                                        .owner = checker};
    /* With records of 16 KiB, one page takes about a second at the configured rate. */
    uint64_t limit = kho_max(deep->bytes_per_second >> 14, (uint64_t)DEEP_PAGE_MIN);
    const struct wire_list_request query = {.collection = deep->collection_ids[checker->collection],
                                            .partition_from = checker->from.partition,
                                            .partition_to = client->map.partitions,
                                            .fingerprint = checker->from.fingerprint,
                                            .mode = KHO_LIST_FROM_DISK,
                                            .limit =
                                                (uint32_t)kho_min(limit, (uint64_t)DEEP_PAGE_MAX)};
    wire_list_request_encode(&query, checker->body);
    return request_send(client, &checker->request, node, checker->shard, now);
}

/* Adds a page whose records have all been checked to the result, and advances the cursor. */
static void checker_count_page(struct checker *checker)
{
    struct kho_replica_check *check = &checker->checks[checker->collection];
    struct kho_verify_deep_result *total = &checker->deep->base.call.done.verify_deep;
    const struct page *page = &checker->page;
    check->records += page->records;
    check->bytes += page->bytes;
    check->records_damaged += page->damaged;
    check->records_mismatched += page->mismatched;
    total->records += page->records;
    total->bytes += page->bytes;
    checker->shard += page->shard_end;
    checker->from = page->shard_end ? (struct position){0} : page->next;
    checker->page = (struct page){0};
}

/* Moves past finished pages, and past collections that are finished or dropped. Returns the node's
 * index in the map, or -1 if the checker has no more work. */
static int checker_advance(const struct client *client, struct checker *checker)
{
    const struct deep *deep = checker->deep;
    if (checker->page.complete && checker->page.fetched == checker->page.omitted_count)
        checker_count_page(checker);
    while (checker->collection < deep->collection_count) {
        struct map_node node = {.state = MAP_NODE_OUT};
        int index = map_node_by_name(&client->map, checker->checks->node);
        if (index >= 0)
            map_node(&client->map, (uint32_t)index, &node);
        if (node.state != MAP_NODE_OUT && checker->shard < node.shards &&
            map_collection_by_id(&client->map, deep->collection_ids[checker->collection]) >= 0)
            return index;
        checker_next_collection(checker, 0);
    }
    return -1;
}

/* --- The call --------------------------------------------------------------------------------- */

/* Creates the checkers and the results. Returns 0, KHO_ENOCOLLECTION or -ENOMEM. */
static int deep_prepare(struct client *client, struct deep *deep)
{
    const struct map *map = &client->map;
    int first = deep->name[0] != '\0' ? map_collection_by_name(map, deep->name) : 0;
    if (first < 0)
        return KHO_ENOCOLLECTION;
    uint32_t count = deep->name[0] != '\0' ? 1 : map->collection_count;
    deep->collection_ids = client_allocate(client, (count + 1u) * sizeof *deep->collection_ids);
    deep->checks = client_allocate_zeroed(client, ((size_t)count * map->node_count + 1) *
                                                      sizeof *deep->checks);
    deep->checkers = client_allocate_zeroed(client, map->node_count * sizeof *deep->checkers);
    if (deep->collection_ids == NULL || deep->checks == NULL || deep->checkers == NULL)
        return -ENOMEM;
    deep->collection_count = count;
    deep->checker_count = map->node_count;
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct checker *checker = &deep->checkers[i];
        struct map_node node;
        map_node(map, i, &node);
        checker->deep = deep;
        checker->checks = deep->checks + (size_t)i * count;
        for (uint32_t c = 0; c < count; c++) {
            struct kho_replica_check *check = &checker->checks[c];
            struct map_collection collection;
            map_collection(map, (uint32_t)first + c, &collection);
            deep->collection_ids[c] = collection.id;
            memcpy(check->collection, collection.name, sizeof check->collection);
            memcpy(check->node, node.name, sizeof check->node);
            check->status = KHO_ECANCELED;
        }
    }
    deep->base.call.deadline_ns = CLIENT_NEVER;
    return 0;
}

/* Runs at the start, after every request and after every pause. It gives work to idle checkers. */
static void deep_step(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct deep *deep = deep_of(base);
    int rc = deep->checkers == NULL ? deep_prepare(client, deep) : 0;
    uint64_t wake_ns = CLIENT_NEVER;
    bool finished = true;
    for (uint32_t i = 0; rc == 0 && i < deep->checker_count; i++) {
        struct checker *checker = &deep->checkers[i];
        int node = checker->busy ? -1 : checker_advance(client, checker);
        uint64_t due_ns = kho_max(checker->retry_ns, deep->throttled_until_ns);
        finished &= !checker->busy && node < 0;
        if (node >= 0 && now.mono_ns < due_ns) {
            wake_ns = kho_min(wake_ns, due_ns);
        } else if (node >= 0) {
            rc = checker->page.complete ? checker_fetch(client, checker, (uint32_t)node, now)
                                        : checker_list(client, checker, (uint32_t)node, now);
            checker->busy = rc == 0;
        }
    }
    if (rc != 0 || finished) {
        admin_call_end(client, base, rc, now);
        return;
    }
    if (now.mono_ns >= deep->progress_ns) {
        deep->progress_ns = now.mono_ns + DEEP_PROGRESS_NS;
        call_progress(client, &base->call);
    }
    admin_call_retry(client, base, wake_ns);
}

static void deep_stop(struct client *client, struct admin_call *base)
{
    struct deep *deep = deep_of(base);
    for (uint32_t i = 0; i < deep->checker_count; i++) {
        request_drop(client, &deep->checkers[i].request);
        fetch_stop(client, &deep->checkers[i].fetch);
    }
}

static void deep_finish(struct client *client, struct admin_call *base, int status,
                        struct kho_now now)
{
    struct deep *deep = deep_of(base);
    (void)client, (void)status, (void)now;
    base->call.done.verify_deep.checks = deep->checks;
    base->call.done.verify_deep.check_count = (size_t)deep->checker_count * deep->collection_count;
}

static void deep_free_result(struct client *client, struct admin_call *base)
{
    struct deep *deep = deep_of(base);
    client_release(client, deep->collection_ids);
    client_release(client, deep->checkers);
    client_release(client, deep->checks);
}

static const struct admin_kind deep_kind = {
    .start = deep_step,
    .stop = deep_stop,
    .finish = deep_finish,
    .free_result = deep_free_result,
};

int client_verify_deep(struct client *client, const struct kho_verify_deep_options *options,
                       void *context, struct kho_now now, kho_call_id *ret_call)
{
    const char *collection = options->collection;
    if (collection != NULL && !key_name_valid(collection, strlen(collection)))
        return KHO_ECOLLECTIONNAME;
    struct deep *deep = client_allocate_zeroed(client, sizeof *deep);
    if (deep == NULL)
        return -ENOMEM;
    if (collection != NULL)
        memcpy(deep->name, collection, strlen(collection) + 1);
    deep->bytes_per_second =
        options->bytes_per_second != 0 ? options->bytes_per_second : DEEP_RATE_DEFAULT;
    return admin_call_submit(client, &deep->base, &deep_kind, CLIENT_VERIFY_DEEP, 0, context, now,
                             ret_call);
}
