/* verify_deep.c: implements CLIENT_VERIFY_DEEP, which reads the records of every replica, checks
 * them and compares them.
 *
 * Each shard has a reader, which lists the collection page by page with the records included, and
 * fetches those that a listing omits with READ. A reader's next entry is its head. To check a
 * partition, the call merges the readers of its replicas like sorted files. Each reader passes its
 * partitions in order, and partitions that share no reader are checked in parallel.
 *
 * The node verifies each block that it reads, and reports a record in a corrupt block as unknown.
 * The client verifies the key and the content hash of every record. An honest writer uses a version
 * for one value only (R6), but a malicious one can send each replica a different one. The digests
 * do not show that, and the content hashes can be forged, so the client also compares the bytes.
 *
 * A page is used only when it is complete, so a failed request is simply repeated. The call refers
 * to nodes by name and to collections by id, so it continues in a new map. If a node keeps failing,
 * its remaining collections get the error, and the other nodes are still checked and compared. */
#include "client/admin/cluster/verify_deep.h"

#include "client/lib/control/admin_call.h"
#include "client/lib/reconcile/fetch.h"
#include "client/lib/reconcile/list_merge.h"

#include <internal/base/quantities.h>
#include <internal/proto/value_codec.h>

#define DEEP_RATE_DEFAULT (UINT64_C(64) << 20)
#define DEEP_STALL_NS     (30000 * MS_NS)
#define DEEP_PAUSE_NS     (200 * MS_NS) /* pause before a failed request is repeated */
#define DEEP_PROGRESS_NS  (500 * MS_NS)
enum {
    DEEP_PAGE_MIN = 16, /* minimum entries per page; a higher rate limit gives larger pages */
    DEEP_PAGE_MAX = 1024,
    DEEP_KEPT_BYTES_MAX =
        64 << 20,     /* if the pages exceed this, new ones end with their partition */
    DEEP_WINDOW = 32, /* the unfinished partitions that one step visits */
    DEEP_SHARDS_MAX = 256,
    /* A node that is slow to store a new map gets as much time as one that is slow to respond. */
    DEEP_ATTEMPTS_BEHIND = DEEP_STALL_NS / DEEP_PAUSE_NS,
    DEEP_ATTEMPTS_BUSY = 25,    /* limit on consecutive failures if the node is busy */
    DEEP_ATTEMPTS_OTHERWISE = 2 /* limit on consecutive failures of any other kind */
};

enum head_state {
    HEAD_NONE,    /* the page is used up */
    HEAD_OMITTED, /* the record must be fetched */
    HEAD_INTACT,
    HEAD_GONE,      /* the record has been removed since it was listed */
    HEAD_DAMAGED,   /* the node cannot read the record */
    HEAD_MISMATCHED /* the record does not match its key or its content hash */
};

struct reader {
    struct deep *deep;
    struct checker *checker;
    uint32_t node, shard; /* `node` is an index in the map under which the reader was last used */
    bool busy;            /* a listing or a fetch is in flight */
    uint32_t failures;
    uint64_t needed_in_step; /* the latest step in which an unfinished partition has needed it */

    uint8_t *page; /* the entries and records of a listing, as on the wire */
    size_t page_len, page_at;
    uint32_t entry_count;
    uint32_t partition_to;     /* the end of the range that was requested */
    struct position last;      /* the page's last entry, if it has one */
    struct position announced; /* where the listing in flight says that it ends */
    struct position next;      /* where the next page begins */

    enum head_state state;
    struct position head;
    struct record record; /* of an intact head; it points into `page` or `fetched` */
    uint8_t *fetched;

    struct request request;
    uint8_t body[WIRE_LIST_REQUEST];
    struct fetch fetch;
};

/* The state of one node. */
struct checker {
    struct kho_replica_check *checks;        /* its results, one per collection */
    int error;                               /* why the call has given up on the node, or 0 */
    struct reader *readers[DEEP_SHARDS_MAX]; /* NULL until the collection needs the shard */
};

struct deep {
    struct admin_call base;
    char name[KHO_NAME_MAX + 1]; /* the collection to check; empty for all collections */
    uint64_t bytes_per_second;
    uint64_t paused_until_ns, progress_ns;
    uint32_t *collection_ids;
    uint32_t collection_count;
    uint32_t collection, partition; /* what is being checked; `collection` is an index */
    size_t kept_bytes;              /* in the pages of all readers */
    uint64_t step;
    bool checked[KHO_PARTITIONS_MAX]; /* the finished partitions of the collection */
    bool out_of_memory;
    struct checker *checkers; /* NULL until the call has started */
    uint32_t checker_count;
    struct kho_replica_check *checks;
    struct kho_value_conflict conflicts[KHO_VALUE_CONFLICTS_MAX];
};

static struct deep *deep_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct deep, base);
}

static uint32_t deep_collection_id(const struct deep *deep)
{
    KHO_ASSERT(deep->collection < deep->collection_count);
    return deep->collection_ids[deep->collection];
}

/* --- A reader's page -------------------------------------------------------------------------- */

static void reader_discard_page(struct client *client, struct reader *reader)
{
    reader->deep->kept_bytes -= reader->page_len;
    client_release(client, reader->page);
    client_release(client, reader->fetched);
    reader->page = reader->fetched = NULL;
    reader->page_len = reader->page_at = reader->entry_count = 0;
    reader->state = HEAD_NONE;
}

/* Makes the next entry of the page the head, and checks its record. After the last entry, it frees
 * the page. */
static void reader_advance(struct client *client, struct reader *reader)
{
    client_release(client, reader->fetched);
    reader->fetched = NULL;
    if (reader->page_at == reader->page_len) {
        reader_discard_page(client, reader);
        return;
    }

    struct wire_list_entry entry;
    const uint8_t *bytes = reader->page + reader->page_at;
    wire_list_entry_decode(bytes, &entry);
    reader->page_at += WIRE_LIST_ENTRY + entry.record_len;
    KHO_ASSERT(reader->page_at <= reader->page_len);
    reader->head = (struct position){entry.partition, entry.fingerprint};

    if (entry.state != WIRE_PRESENT && entry.state != WIRE_TOMBSTONE)
        reader->state = HEAD_DAMAGED;
    else if (entry.record_len == 0)
        reader->state = HEAD_OMITTED;
    else if (record_decode(bytes + WIRE_LIST_ENTRY, entry.record_len, &reader->record) < 0 ||
             fetch_check(client, deep_collection_id(reader->deep), entry.partition,
                         entry.fingerprint, &reader->record) == KHO_EDAMAGED)
        reader->state = HEAD_MISMATCHED;
    else
        reader->state = HEAD_INTACT;
}

/* Validates a frame's `count` entries, and adds them to the page. Returns 0, KHO_EMALFORMED or
 * -ENOMEM. */
static int reader_append(struct client *client, struct reader *reader, uint32_t count,
                         const uint8_t *bytes, size_t len)
{
    size_t at = 0;
    for (uint32_t i = 0; i < count; i++, reader->entry_count++) {
        struct wire_list_entry entry;
        if (len - at < WIRE_LIST_ENTRY || reader->entry_count == DEEP_PAGE_MAX)
            return KHO_EMALFORMED;
        wire_list_entry_decode(bytes + at, &entry);
        at += WIRE_LIST_ENTRY;

        /* The merge needs entries that are strictly ascending, and within the requested range. */
        struct position position = {entry.partition, entry.fingerprint};
        if (entry.record_len > len - at || entry.partition >= reader->partition_to ||
            position_compare(position, reader->next) < 0 ||
            (reader->entry_count > 0 && position_compare(position, reader->last) <= 0))
            return KHO_EMALFORMED;
        reader->last = position;
        at += entry.record_len;
    }

    if (at == 0)
        return 0;
    uint8_t *page = client_grow(client, reader->page, reader->page_len, reader->page_len + at);
    if (page == NULL)
        return -ENOMEM;

    memcpy(page + reader->page_len, bytes, at);
    reader->page = page;
    reader->page_len += at;
    reader->deep->kept_bytes += at;
    return 0;
}

/* --- A reader's requests ---------------------------------------------------------------------- */

static uint32_t reader_attempts_max(int status)
{
    if (status == KHO_EBEHIND)
        return DEEP_ATTEMPTS_BEHIND;
    bool busy = status == KHO_EBUSY || status == KHO_ENODEBUSY;
    return busy ? DEEP_ATTEMPTS_BUSY : DEEP_ATTEMPTS_OTHERWISE;
}

/* Ends the listing or the fetch in flight, and schedules the next step. */
static void reader_idle(struct client *client, struct reader *reader, int status,
                        struct kho_now now)
{
    struct deep *deep = reader->deep;
    struct checker *checker = reader->checker;
    reader->busy = false;
    if (status == 0) {
        reader->failures = 0;
    } else if (status != KHO_EEPOCHOLD) {
        deep->paused_until_ns = kho_max(deep->paused_until_ns, now.mono_ns + DEEP_PAUSE_NS);
        if (++reader->failures >= reader_attempts_max(status))
            checker->error = status;
    }
    admin_call_retry(client, &deep->base, now.mono_ns);
}

static void reader_list_ended(struct client *client, struct request *request, int status,
                              struct kho_now now)
{
    struct reader *reader = request->owner;
    if (status == 0 && (position_compare(reader->announced, reader->next) <= 0 ||
                        reader->announced.partition > reader->partition_to))
        status = KHO_EMALFORMED;
    if (status == 0) {
        reader->next = reader->announced;
        reader_advance(client, reader);
    } else {
        reader_discard_page(client, reader);
    }
    reader_idle(client, reader, status, now);
}

static void reader_list_frame(struct client *client, struct request *request,
                              const struct wire_header *header, const uint8_t *body, size_t len,
                              struct kho_now now)
{
    struct reader *reader = request->owner;
    struct wire_list_header list;
    int status = KHO_EMALFORMED;
    if (len >= WIRE_LIST_HEADER)
        status = reader_append(client, reader, header->count, body + WIRE_LIST_HEADER,
                               len - WIRE_LIST_HEADER);
    if (status != 0) {
        request_drop(client, request);
        reader_list_ended(client, request, status, now);
        return;
    }
    wire_list_header_decode(body, &list);
    reader->announced = list.done ? (struct position){.partition = reader->partition_to}
                                  : (struct position){list.next_partition, list.next_fingerprint};
}

static int reader_list(struct client *client, struct reader *reader, struct kho_now now)
{
    const struct deep *deep = reader->deep;

    /* A shard has partitions of several lanes, unless the number of lanes divides the number of
     * shards. Its reader then lists one partition at a time, and skips those of other lanes. The
     * first request must still begin at partition 0, which tells the shard to distrust its
     * cache. */
    bool shared = client->endpoints[reader->node]->shards % kho_max(client->lane.count, 1) != 0;
    if (shared && reader->next.partition < deep->partition &&
        position_compare(reader->next, (struct position){0}) > 0)
        reader->next = (struct position){.partition = deep->partition};

    /* A page that reaches into later partitions stays in memory until they are checked, so that is
     * allowed only below the memory limit. */
    reader->announced = reader->next;
    reader->partition_to = shared || deep->kept_bytes > DEEP_KEPT_BYTES_MAX
                               ? deep->partition + 1
                               : client->map.partitions;

    reader->request = (struct request){.type = WIRE_LIST,
                                       .count = 1,
                                       .body = reader->body,
                                       .body_len = sizeof reader->body,
                                       .frame = reader_list_frame,
                                       .deadline_ns = now.mono_ns + DEEP_STALL_NS,
                                       .stall_ns = DEEP_STALL_NS,
                                       .end = reader_list_ended,
                                       .owner = reader};

    /* With records of 16 KiB, one page takes about a second at the configured rate. */
    uint64_t limit = kho_max(deep->bytes_per_second >> 14, DEEP_PAGE_MIN);
    const struct wire_list_request query = {.collection = deep_collection_id(deep),
                                            .partition_from = reader->next.partition,
                                            .partition_to = reader->partition_to,
                                            .fingerprint = reader->next.fingerprint,
                                            .mode = KHO_LIST_FROM_DISK,
                                            .limit = (uint32_t)kho_min(limit, DEEP_PAGE_MAX)};
    wire_list_request_encode(&query, reader->body);
    return request_send(client, &reader->request, reader->node, reader->shard, now);
}

/* Keeps the head's record. KHO_EDAMAGED means a hash mismatch if the node has sent the record (the
 * state is WIRE_PRESENT), and otherwise a block that the node found corrupt. */
static void reader_fetched(struct client *client, struct fetch *fetch, uint32_t tag, int status,
                           uint8_t state, const struct record *record, struct kho_now now)
{
    struct reader *reader = fetch->owner;
    (void)tag, (void)now;
    KHO_ASSERT(reader->state == HEAD_OMITTED);
    if (status != 0) {
        reader->state =
            status == KHO_EDAMAGED && state == WIRE_PRESENT ? HEAD_MISMATCHED : HEAD_DAMAGED;
    } else if (record == NULL) {
        reader->state = HEAD_GONE;
    } else if (record->value == NULL && record->stored_len > 0) {
        reader->state = HEAD_MISMATCHED; /* only a faulty node omits a value that was requested */
    } else if ((reader->fetched = client_allocate(client, record_size(record))) == NULL) {
        reader->deep->out_of_memory = true;
    } else {
        /* `record` is only borrowed, so it is encoded into the reader's memory and decoded
         * there. */
        int used =
            record_decode(reader->fetched, record_encode(record, reader->fetched), &reader->record);
        KHO_ASSERT(used > 0);
        reader->state = HEAD_INTACT;
    }
}

static void reader_fetch_ended(struct client *client, struct fetch *fetch, int status,
                               struct kho_now now)
{
    reader_idle(client, fetch->owner, status, now);
}

static int reader_fetch(struct client *client, struct reader *reader, struct kho_now now)
{
    const struct fetch_key key = {.partition = reader->head.partition,
                                  .fingerprint = reader->head.fingerprint};
    struct fetch *fetch = &reader->fetch;
    fetch->node = reader->node;
    fetch->collection = deep_collection_id(reader->deep);
    fetch->deadline_ns = now.mono_ns + DEEP_STALL_NS;
    fetch->stall_ns = DEEP_STALL_NS;
    fetch->record = reader_fetched;
    fetch->end = reader_fetch_ended;
    fetch->owner = reader;
    return fetch_start(client, fetch, &key, 1, now);
}

/* Returns true if the reader's next record in the current partition is checked, or if it has none.
 * Otherwise it requests what is missing, unless a request is in flight or the call is paused. */
static bool reader_ready(struct client *client, struct reader *reader, struct kho_now now)
{
    struct deep *deep = reader->deep;
    if (reader->busy)
        return false;
    /* Skip the partitions that the node has gained or lost in a new map. */
    while (reader->state != HEAD_NONE && reader->head.partition < deep->partition)
        reader_advance(client, reader);
    bool lists = reader->state == HEAD_NONE && reader->next.partition <= deep->partition;
    bool fetches = reader->state == HEAD_OMITTED && reader->head.partition == deep->partition;
    if ((lists || fetches) && now.mono_ns >= deep->paused_until_ns) {
        reader->busy = (lists ? reader_list : reader_fetch)(client, reader, now) == 0;
        deep->out_of_memory |= !reader->busy;
    }
    return !lists && !fetches;
}

/* --- Checking a key --------------------------------------------------------------------------- */

/* Counts a reader's head, and delays the next request to keep to `bytes_per_second`. Time that has
 * already passed is deducted, but at most DEEP_PAUSE_NS, which limits bursts. */
static void deep_count(struct deep *deep, const struct reader *reader, struct kho_now now)
{
    struct kho_replica_check *check = &reader->checker->checks[deep->collection];
    struct kho_verify_deep_result *total = &deep->base.call.done.verify_deep;
    const struct record *record = &reader->record;
    uint64_t bytes =
        reader->state == HEAD_INTACT ? record_prefix_size(record) + record->raw_len : 0;
    check->records++;
    check->bytes += bytes;
    check->records_damaged += reader->state == HEAD_DAMAGED;
    check->records_mismatched += reader->state == HEAD_MISMATCHED;
    total->records++;
    total->bytes += bytes;
    uint64_t earliest = now.mono_ns - kho_min(now.mono_ns, DEEP_PAUSE_NS);
    deep->paused_until_ns =
        kho_max(deep->paused_until_ns, earliest) + bytes * 1000 * MS_NS / deep->bytes_per_second;
}

/* Returns 1 if an application would see a difference between two intact records, 0 if not, or
 * -ENOMEM. Values are compared uncompressed, because a retry may compress a value differently. */
static int records_differ(struct client *client, const struct record *a, const struct record *b)
{
    if (a->flags != b->flags || a->raw_len != b->raw_len || a->expires_s != b->expires_s ||
        !kho_bytes_equal(a->key, a->key_len, b->key, b->key_len) ||
        memcmp(a->lineage, b->lineage, KHO_LINEAGE_SIZE) != 0)
        return 1;
    if (a->codec == b->codec && kho_bytes_equal(a->value, a->stored_len, b->value, b->stored_len))
        return 0;
    uint8_t *raw = client_allocate(client, 2 * (size_t)a->raw_len);
    if (raw == NULL)
        return -ENOMEM;
    bool equal = value_unpack(a, raw) == 0 && value_unpack(b, raw + a->raw_len) == 0 &&
                 kho_bytes_equal(raw, a->raw_len, raw + a->raw_len, a->raw_len);
    client_release(client, raw);
    return !equal;
}

/* Compares two heads of one key. Returns true if they conflict. Every conflict is counted, but only
 * the first KHO_VALUE_CONFLICTS_MAX are described. */
static bool deep_compare(struct client *client, struct deep *deep, const struct reader *a,
                         const struct reader *b)
{
    struct kho_verify_deep_result *result = &deep->base.call.done.verify_deep;

    /* Different versions are left to a repair. Only two values of one version are a conflict
     * (R6). */
    if (a->state != HEAD_INTACT || b->state != HEAD_INTACT ||
        version_compare(a->record.version, b->record.version) != 0)
        return false;

    int differ = records_differ(client, &a->record, &b->record);
    deep->out_of_memory |= differ < 0;
    if (differ <= 0)
        return false;

    if (++result->conflicts_found > KHO_VALUE_CONFLICTS_MAX)
        return true;
    struct kho_value_conflict *conflict = &deep->conflicts[result->conflicts_found - 1];

    /* The report has the origin, because that is the version that applications see (R8). */
    struct version origin = record_origin(&a->record);
    _Static_assert(sizeof conflict->key == KHO_KEY_MAX, "every key fits");
    memcpy(conflict->collection, deep->checks[deep->collection].collection,
           sizeof conflict->collection);
    memcpy(conflict->key, a->record.key, a->record.key_len);
    conflict->key_len = a->record.key_len;
    conflict->version = (struct kho_version){.counter = origin.counter, .writer = origin.writer};
    memcpy(conflict->nodes[0], a->checker->checks->node, sizeof conflict->nodes[0]);
    memcpy(conflict->nodes[1], b->checker->checks->node, sizeof conflict->nodes[1]);
    return true;
}

/* Counts and compares the records of the partition's next key, and moves past them. All readers
 * must be ready. Returns false if no key is left. */
static bool deep_check_key(struct client *client, struct deep *deep, struct reader **readers,
                           uint32_t count, struct kho_now now)
{
    struct reader *lowest[REPLICA_INDEXES_MAX];
    uint32_t found = 0;

    /* Each reader is sorted, so the next key is the lowest of their heads. */
    for (uint32_t k = 0; k < count; k++) {
        if (readers[k]->state == HEAD_NONE || readers[k]->head.partition != deep->partition)
            continue;
        int order = found > 0 ? position_compare(readers[k]->head, lowest[0]->head) : 0;
        found = order < 0 ? 0 : found;
        if (order <= 0)
            lowest[found++] = readers[k];
    }

    /* A key is reported only once, however many of its replicas differ. */
    bool reported = false;
    for (uint32_t k = 0; k < found; k++) {
        for (uint32_t j = k + 1; j < found && !reported; j++)
            reported = deep_compare(client, deep, lowest[k], lowest[j]);
        deep_count(deep, lowest[k], now);
        reader_advance(client, lowest[k]);
    }
    return found > 0;
}

/* --- Partitions and collections --------------------------------------------------------------- */

/* Returns a node's reader for the current partition. Returns NULL if the node is out, has failed or
 * has joined since the start, or if memory runs out. */
static struct reader *deep_reader(struct client *client, struct deep *deep, uint32_t index)
{
    struct map_node node;
    struct checker *checker = NULL;

    /* A new map may have changed the nodes' indices, so the checker is found by name. */
    map_node(&client->map, index, &node);
    for (uint32_t i = 0; i < deep->checker_count && checker == NULL; i++)
        if (strcmp(deep->checkers[i].checks->node, node.name) == 0)
            checker = &deep->checkers[i];
    if (checker == NULL || checker->error != 0 || node.state == MAP_NODE_OUT)
        return NULL;

    uint32_t shard = routing_shard(client, index, deep->partition);
    KHO_ASSERT(shard < DEEP_SHARDS_MAX);
    struct reader *reader = checker->readers[shard];
    if (reader == NULL && (reader = client_allocate_zeroed(client, sizeof *reader)) == NULL) {
        deep->out_of_memory = true;
        return NULL;
    }

    reader->deep = deep;
    reader->checker = checker;
    reader->node = index;
    reader->shard = shard;
    return checker->readers[shard] = reader;
}

/* Checks the current partition as far as its records have arrived. Returns true at its end. */
static bool deep_check_partition(struct client *client, struct deep *deep, uint32_t replicas,
                                 struct kho_now now)
{
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct reader *readers[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t node_count =
        placements_nodes(&client->map, deep->partition, replicas, nodes, &placements);
    uint32_t count = 0;
    for (uint32_t k = 0; k < node_count; k++)
        if ((readers[count] = deep_reader(client, deep, nodes[k])) != NULL)
            count++;

    /* A reader passes its partitions in order, so it cannot serve this one before an earlier one
     * has finished. */
    bool in_turn = true; /* no earlier partition needs any of the readers */
    for (uint32_t k = 0; k < count; k++)
        in_turn &= readers[k]->needed_in_step != deep->step;

    /* A key is compared only when all readers have their heads. Each one is asked even if another
     * is not ready, so that their requests run in parallel. */
    for (bool ready = in_turn; ready && !deep->out_of_memory;) {
        for (uint32_t k = 0; k < count; k++)
            ready &= reader_ready(client, readers[k], now);
        if (ready && !deep_check_key(client, deep, readers, count, now))
            return true;
    }

    /* The partition is unfinished, so the later ones of this step must leave its readers alone. */
    for (uint32_t k = 0; k < count; k++)
        readers[k]->needed_in_step = deep->step;
    return false;
}

/* Checks the first unfinished partitions of the collection. Returns true if none is left. */
static bool deep_check_collection(struct client *client, struct deep *deep, uint32_t replicas,
                                  struct kho_now now)
{
    uint32_t unfinished = 0;
    deep->step++;
    for (uint32_t p = 0; p < client->map.partitions && unfinished < DEEP_WINDOW; p++) {
        if (deep->checked[p] || !kho_lane_has(client->lane, p))
            continue;
        deep->partition = p;
        deep->checked[p] = deep_check_partition(client, deep, replicas, now);
        unfinished += !deep->checked[p];
    }
    return unfinished == 0;
}

/* Frees all readers, and cancels their requests. */
static void deep_stop(struct client *client, struct admin_call *base)
{
    struct deep *deep = deep_of(base);
    for (uint32_t i = 0; i < deep->checker_count; i++) {
        struct reader **readers = deep->checkers[i].readers;
        for (uint32_t shard = 0; shard < DEEP_SHARDS_MAX; shard++) {
            if (readers[shard] == NULL)
                continue;
            request_drop(client, &readers[shard]->request);
            fetch_stop(client, &readers[shard]->fetch);
            reader_discard_page(client, readers[shard]);
            client_release(client, readers[shard]);
            readers[shard] = NULL;
        }
    }
    KHO_ASSERT(deep->kept_bytes == 0);
}

/* Continues the check until it must wait for records, and skips dropped collections. Returns true
 * at the end. */
static bool deep_check(struct client *client, struct deep *deep, struct kho_now now)
{
    for (; deep->collection < deep->collection_count; deep->collection++) {
        struct map_collection collection;
        if (map_find_collection(&client->map, deep_collection_id(deep), &collection) &&
            !deep_check_collection(client, deep, collection.replicas, now))
            return false;
        deep_stop(client, &deep->base);
        memset(deep->checked, 0, sizeof deep->checked);
        for (uint32_t i = 0; i < deep->checker_count; i++)
            deep->checkers[i].checks[deep->collection].status = deep->checkers[i].error;
    }
    return true;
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

    /* The extra elements avoid allocations of zero bytes if the map has no collections. */
    deep->collection_ids = client_allocate(client, (count + 1u) * sizeof *deep->collection_ids);
    deep->checks = client_allocate_zeroed(client, ((size_t)count * map->node_count + 1) *
                                                      sizeof *deep->checks);
    deep->checkers = client_allocate_zeroed(client, map->node_count * sizeof *deep->checkers);
    if (deep->collection_ids == NULL || deep->checks == NULL || deep->checkers == NULL)
        return -ENOMEM;

    /* Each check starts as cancelled, which stays its result if the call ends before it. */
    deep->collection_count = count;
    deep->checker_count = map->node_count;
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct checker *checker = &deep->checkers[i];
        struct map_node node;
        map_node(map, i, &node);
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

    /* The deadline has limited only the wait for the first map. The check itself may take any
     * time. */
    deep->base.call.deadline_ns = CLIENT_NEVER;
    return 0;
}

/* Runs at the start, after every request and after every pause. */
static void deep_step(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct deep *deep = deep_of(base);
    int rc = deep->checkers == NULL ? deep_prepare(client, deep) : 0;
    if (rc != 0 || deep_check(client, deep, now) || deep->out_of_memory) {
        admin_call_end(client, base, deep->out_of_memory ? -ENOMEM : rc, now);
        return;
    }
    if (now.mono_ns >= deep->progress_ns) {
        deep->progress_ns = now.mono_ns + DEEP_PROGRESS_NS;
        call_progress(client, &base->call);
    }
    admin_call_retry(client, base,
                     now.mono_ns < deep->paused_until_ns ? deep->paused_until_ns : CLIENT_NEVER);
}

static void deep_finish(struct client *client, struct admin_call *base, int status,
                        struct kho_now now)
{
    struct deep *deep = deep_of(base);
    struct kho_verify_deep_result *result = &base->call.done.verify_deep;
    (void)client, (void)status, (void)now;
    result->conflicts = deep->conflicts;
    result->conflict_count = kho_min(result->conflicts_found, KHO_VALUE_CONFLICTS_MAX);
    result->checks = deep->checks;
    result->check_count = (size_t)deep->checker_count * deep->collection_count;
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
