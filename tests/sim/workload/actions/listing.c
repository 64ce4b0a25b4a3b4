/* listing.c: requests the pages of a listing one after another, and checks them against the
 * history. */
#include "tests/sim/workload/actions/listing.h"

#include "tests/sim/check/access_check.h"
#include "tests/sim/workload/actions/calls.h"

enum { PAGE_MAX = 24, SCAN_FAILURES_MAX = 3, SCAN_SMALL_MEMORY_BYTES = 333 };

static struct listed *listed_of(struct listing *listing, uint32_t key)
{
    if (key >= listing->capacity) {
        size_t capacity = key + 64;
        listing->listed = realloc(listing->listed, capacity * sizeof *listing->listed);
        KHO_ASSERT(listing->listed != NULL);
        memset(listing->listed + listing->capacity, 0,
               (capacity - listing->capacity) * sizeof *listing->listed);
        listing->capacity = capacity;
    }
    return &listing->listed[key];
}

/* Returns true if the key belongs to the listed collection and group. */
static bool listing_covers(const struct listing *listing, const struct tracked_key *tracked)
{
    size_t len = strcspn(listing->group, (const char[]){CLUSTER_SEPARATOR, '\0'});
    return tracked->in_events == listing->in_events &&
           (len == 0 || (tracked->len >= len && memcmp(tracked->bytes, listing->group, len) == 0 &&
                         (tracked->len == len || tracked->bytes[len] == CLUSTER_SEPARATOR)));
}

static void add_tracked(struct listing *listing, const struct tracked_key *tracked,
                        const struct kho_result *r, uint64_t page_ns)
{
    struct workload *w = listing->w;
    if (tracked->in_events != listing->in_events) {
        sim_fail(w->sim, "list returns key %u of another collection", tracked->history_key);
        return;
    }
    if (!listing_covers(listing, tracked))
        sim_fail(w->sim, "list returns key %u of another group", tracked->history_key);
    struct listed *listed = listed_of(listing, tracked->history_key);
    listed->return_count++;
    listed->page_ns = page_ns;
    listed->version = (struct version){.counter = r->version.counter, .writer = r->version.writer};
    if (r->value != NULL) {
        listed->value = value_check(w, tracked, r->value, r->value_len);
        expiry_check(w, tracked, listed->value, r);
    }
    w->checked.listed++;
}

static void defer(struct listing *listing, const struct kho_result *r)
{
    size_t value_len = r->value != NULL ? r->value_len : 0;
    struct deferred_record *copy = malloc(sizeof *copy + r->key_len + value_len);
    KHO_ASSERT(copy != NULL);
    *copy = (struct deferred_record){
        .next = listing->deferred, .page_ns = listing->page_ns, .result = *r};
    copy->result.key = memcpy(copy->bytes, r->key, r->key_len);
    if (r->value != NULL)
        copy->result.value = memcpy(copy->bytes + r->key_len, r->value, value_len);
    listing->deferred = copy;
}

/* Adds the deferred records whose keys have become known. The others belong to appends that are
 * still in flight or whose client has crashed, and the check does not expect them. */
static void add_deferred(struct listing *listing)
{
    for (const struct deferred_record *d = listing->deferred; d != NULL; d = d->next) {
        const struct tracked_key *tracked =
            workload_tracked_key(listing->w, d->result.key, d->result.key_len);
        if (tracked != NULL)
            add_tracked(listing, tracked, &d->result, d->page_ns);
    }
}

void listing_add(struct listing *listing, const struct kho_result *r)
{
    struct workload *w = listing->w;
    if (r->status == KHO_EDAMAGED && r->key == NULL) {
        listing->damaged++;
        return;
    }
    if (r->status != 0) {
        sim_fail(w->sim, "list returns a record with status %d", r->status);
        return;
    }
    const struct tracked_key *tracked = workload_tracked_key(w, r->key, r->key_len);
    if (tracked != NULL)
        add_tracked(listing, tracked, r, listing->page_ns);
    else
        defer(listing, r);
}

/* --- The check -------------------------------------------------------------------------------- */

/* What the history says about one key. */
struct expected {
    struct version at_start; /* the highest version acknowledged or read before the listing began */
    uint64_t value;          /* its value, or 0 for a delete */
    struct version at_page;
    /* `written` is set if a put may have taken effect after `at_start`, and `deleted` if a delete
     * may have. */
    bool written, deleted;
};

/* Accounts for an operation that succeeded before the listing began or before the key's page was
 * requested. */
static void expect_acknowledged(struct listing *listing, struct expected *e,
                                const struct history_op *op)
{
    const struct listed *listed = listed_of(listing, op->key);
    if (op->result != HISTORY_OK)
        return;
    if (op->ended_ns < listing->begun_ns && version_compare(op->version, e->at_start) > 0) {
        e->at_start = op->version;
        e->value = op->value;
    }
    if (op->ended_ns < listed->page_ns)
        e->at_page = version_max(e->at_page, op->version);
    if (listed->return_count > 0 && listed->value != 0 &&
        history_values_differ(op->value, listed->value) &&
        version_compare(op->version, listed->version) == 0)
        sim_fail(listing->w->sim,
                 "list returns value %llu of key %u version %llu.%u, but other calls saw %llu",
                 (unsigned long long)listed->value, op->key,
                 (unsigned long long)op->version.counter, op->version.writer,
                 (unsigned long long)op->value);
}

static void expect_writes(struct expected *e, const struct history_op *op)
{
    if (op->kind != HISTORY_WRITE || op->result == HISTORY_NO_EFFECT ||
        (op->result == HISTORY_OK && version_compare(op->version, e->at_start) <= 0))
        return;
    e->deleted |= op->value == 0;
    e->written |= op->value != 0;
}

/* Fails the run if the listing returned the key wrongly. Returns true if the listing had to return
 * the key but did not. */
static bool check_key(struct listing *listing, uint32_t key, const struct expected *e)
{
    const struct listed *listed = listed_of(listing, key);
    struct sim *sim = listing->w->sim;
    bool acknowledged = !version_is_zero(e->at_start);
    if (listed->return_count > 1)
        sim_fail(sim, "list returns key %u %u times", key, listed->return_count);
    else if (listed->return_count == 1 && version_compare(listed->version, e->at_page) < 0)
        sim_fail(sim,
                 "list returns version %llu.%u of key %u, but %llu.%u was acknowledged before its "
                 "page was requested",
                 (unsigned long long)listed->version.counter, listed->version.writer, key,
                 (unsigned long long)e->at_page.counter, e->at_page.writer);
    else if (listed->return_count == 1 && (!acknowledged || e->value == 0) && !e->written)
        sim_fail(sim, "list returns key %u, which was %s", key,
                 acknowledged ? "deleted" : "never written");
    return listed->return_count == 0 && acknowledged && e->value != 0 && !e->deleted;
}

void listing_check(struct listing *listing)
{
    struct workload *w = listing->w;
    const struct history *h = &w->history;
    struct expected *expected = calloc(h->keys + 1, sizeof *expected);
    KHO_ASSERT(expected != NULL);
    add_deferred(listing);
    for (size_t i = 0; i < h->count; i++)
        expect_acknowledged(listing, &expected[h->ops[i].key], &h->ops[i]);
    for (size_t i = 0; i < h->count; i++)
        expect_writes(&expected[h->ops[i].key], &h->ops[i]);
    uint32_t missing = 0, first = 0;
    for (size_t i = 0; i < w->tracked_count && !w->sim->failed; i++) {
        uint32_t key = w->tracked_keys[i].history_key;
        if (!listing_covers(listing, &w->tracked_keys[i]) ||
            !check_key(listing, key, &expected[key]))
            continue;
        first = missing++ == 0 ? key : first;
    }
    if (missing > listing->damaged && !w->sim->failed)
        sim_fail(w->sim,
                 "list does not return key %u, which was there before it began (%u missing, %u "
                 "damaged)",
                 first, missing, listing->damaged);
    free(expected);
    w->checked.lists++;
    w->checked.groups += listing->group[0] != '\0';
}

/* --- The pages -------------------------------------------------------------------------------- */

void listing_fini(struct listing *listing)
{
    call_result_fini(&listing->result);
    free(listing->listed);
    while (listing->deferred != NULL) {
        struct deferred_record *next = listing->deferred->next;
        free(listing->deferred);
        listing->deferred = next;
    }
}

/* Returns the listing's client, or NULL if the client is down or has lost the scan in a crash. */
static struct sim_client *listing_client(const struct listing *listing)
{
    struct sim_client *sim_client = &listing->w->cluster->clients[listing->client];
    return sim_client->client != NULL &&
                   (listing->scan == NULL || sim_client->generation == listing->generation)
               ? sim_client
               : NULL;
}

static const char *listing_collection(const struct listing *listing)
{
    return listing->in_events ? "events" : "records";
}

static void listing_finish(struct listing *listing)
{
    struct workload *w = listing->w;
    uint32_t client = listing->client;
    struct sim_client *sim_client = listing_client(listing);
    if (listing->scan != NULL && sim_client != NULL && !listing->result.crashed)
        client_scan_close(sim_client->client, listing->scan, sim_client_now(sim_client));
    listing_fini(listing);
    free(listing);
    workload_call_completed(w, client);
}

static void page_request(struct listing *listing);

static void page_next(void *owner, uint64_t arg)
{
    (void)arg;
    page_request(owner);
}

/* Checks that a page continues in key order, and moves the range behind it. */
static void order_check(struct listing *listing, const struct call_result *page)
{
    struct kho_range *range = &listing->range;
    if (page->count > listing->limit || (page->count == 0 && page->list_done == 0))
        sim_fail(listing->w->sim, "a page in key order has %zu records", page->count);
    for (size_t i = 0; i < page->count; i++) {
        const struct kho_result *r = &page->results[i];
        int order = memcmp(r->key, listing->after, kho_min(r->key_len, range->after_len));
        order = order != 0 ? order : (int)r->key_len - (int)range->after_len;
        if (range->after_len > 0 && (range->reverse ? order >= 0 : order <= 0))
            sim_fail(listing->w->sim, "list returns a key out of order");
        range->after = memcpy(listing->after, r->key, r->key_len);
        range->after_len = r->key_len;
    }
}

static void page_done(struct call_result *result, void *arg)
{
    struct listing *listing = arg;
    struct workload *w = listing->w;
    listing->failures += result->status != 0;
    access_check_status(w, listing->client, result,
                        (struct access_need){listing->in_events ? 2 : 1, KHO_RIGHT_LIST},
                        result->status);
    if (result->crashed || w->sim->failed ||
        listing->failures > (listing->scan != NULL ? SCAN_FAILURES_MAX : 0)) {
        /* An incomplete listing guarantees nothing, so its results are not checked. */
        listing_finish(listing);
        return;
    }
    for (size_t i = 0; i < result->count && !w->sim->failed; i++)
        listing_add(listing, &result->results[i]);
    if (listing->ordered)
        order_check(listing, result);
    else if (listing->scan == NULL && result->list_done == 0 &&
             memcmp(&listing->cursor, &result->next_cursor, sizeof result->next_cursor) == 0)
        sim_fail(w->sim, "a page of a listing succeeded without advancing the cursor");
    listing->cursor = result->next_cursor;
    bool last = result->list_done != 0;
    call_result_fini(result);
    if (!last) {
        sim_after(w->sim, rng_below(&w->list_rng, 20 * SIM_MS), page_next, listing, 0);
        return;
    }
    if (!w->sim->failed)
        listing_check(listing);
    listing_finish(listing);
}

static int page_submit(struct listing *listing, struct sim_client *sim_client)
{
    uint32_t deadline_ms = listing->w->plan.deadline_ms;
    if (listing->scan != NULL)
        return submit_scan(&listing->result, sim_client, listing->scan, deadline_ms);
    if (listing->group[0] != '\0')
        return submit_list_group(&listing->result, sim_client, listing_collection(listing),
                                 listing->group, listing->ordered ? &listing->range : NULL,
                                 &listing->cursor, listing->limit, listing->flags, deadline_ms);
    return submit_list(&listing->result, sim_client, listing_collection(listing), &listing->cursor,
                       listing->limit, listing->flags, deadline_ms);
}

static void page_request(struct listing *listing)
{
    struct workload *w = listing->w;
    struct sim_client *sim_client = listing_client(listing);
    listing->page_ns = listing->scan != NULL ? listing->begun_ns : w->sim->now_ns;
    listing->result = (struct call_result){.on_done = page_done, .arg = listing};
    if (w->sim->failed || sim_client == NULL || page_submit(listing, sim_client) != 0)
        listing_finish(listing);
}

void listing_start(struct workload *w, uint32_t client)
{
    struct listing *listing = calloc(1, sizeof *listing);
    KHO_ASSERT(listing != NULL);
    *listing =
        (struct listing){.w = w,
                         .client = client,
                         .in_events = rng_below(&w->list_rng, 3) == 0,
                         .begun_ns = w->sim->now_ns,
                         .limit = 1 + rng_below(&w->list_rng, PAGE_MAX),
                         .flags = rng_below(&w->list_rng, 2) == 0 ? KHO_LIST_WITH_VALUES : 0};
    struct sim_client *sim_client = &w->cluster->clients[client];
    size_t memory =
        rng_below(&w->list_rng, 2) == 0 ? 0 : rng_below(&w->list_rng, SCAN_SMALL_MEMORY_BYTES);
    listing->generation = sim_client->generation;
    if (w->cluster->options.has_separator && !listing->in_events &&
        rng_below(&w->list_rng, 2) == 0) {
        const struct tracked_key *key = &w->tracked_keys[rng_below(&w->list_rng, w->plan.keys)];
        memcpy(listing->group, key->bytes, key->len);
        listing->ordered = rng_below(&w->list_rng, 3) != 0;
        listing->range.reverse = rng_below(&w->list_rng, 2) == 0;
    } else if (rng_below(&w->list_rng, 2) == 0) {
        (void)client_scan_open(sim_client->client, listing_collection(listing), memory,
                               &listing->scan);
    }
    page_request(listing);
}
