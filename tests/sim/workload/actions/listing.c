/* listing.c: requests the pages of a listing one after another, and checks them against the
 * history. */
#include "tests/sim/workload/actions/listing.h"

#include "tests/sim/workload/actions/calls.h"

enum { PAGE_MAX = 24, SCAN_FAILURES_MAX = 3, SCAN_MEMORY_LITTLE = 1000 };

static struct listed *listed_of(struct listing *l, uint32_t key)
{
    if (key >= l->capacity) {
        size_t capacity = key + 64;
        l->listed = realloc(l->listed, capacity * sizeof *l->listed);
        KHO_ASSERT(l->listed != NULL);
        memset(l->listed + l->capacity, 0, (capacity - l->capacity) * sizeof *l->listed);
        l->capacity = capacity;
    }
    return &l->listed[key];
}

void listing_add(struct listing *l, const struct kho_result *r)
{
    struct workload *w = l->w;
    if (r->status == KHO_EDAMAGED && r->key == NULL) {
        l->damaged++;
        return;
    }
    const struct tracked_key *tracked = NULL;
    for (size_t i = 0; i < w->tracked_count && tracked == NULL; i++)
        if (w->tracked_keys[i].len == r->key_len &&
            memcmp(w->tracked_keys[i].bytes, r->key, r->key_len) == 0)
            tracked = &w->tracked_keys[i];
    if (r->status != 0) {
        sim_fail(w->sim, "list returns a record with status %d", r->status);
        return;
    }
    if (tracked == NULL)
        return; /* an append whose client does not know the key yet */
    if (tracked->event != l->event) {
        sim_fail(w->sim, "list returns key %u of another collection", tracked->history_key);
        return;
    }
    struct listed *listed = listed_of(l, tracked->history_key);
    listed->times++;
    listed->page_ns = l->page_ns;
    listed->version = (struct version){.counter = r->version.counter, .writer = r->version.writer};
    if (r->value != NULL)
        listed->value = value_check(w, tracked, r->value, r->value_len);
    w->checked.listed++;
}

/* --- The check -------------------------------------------------------------------------------- */

/* What the history says about one key. */
struct expected {
    struct version before; /* the highest version acknowledged or read before the listing began */
    uint64_t value;        /* its value, or 0 for a delete */
    struct version at_page;
    /* `written` is set if a put may have taken effect after `before`, and `deleted` if a delete may
     * have. */
    bool written, deleted;
};

/* Accounts for an operation that succeeded before the listing began or before the key's page was
 * requested. */
static void expect_acknowledged(struct listing *l, struct expected *e, const struct history_op *op)
{
    const struct listed *listed = listed_of(l, op->key);
    if (op->end != HISTORY_OK)
        return;
    if (op->ended_ns < l->begun_ns && version_compare(op->version, e->before) > 0) {
        e->before = op->version;
        e->value = op->value;
    }
    if (op->ended_ns < listed->page_ns)
        e->at_page = version_max(e->at_page, op->version);
    if (listed->times > 0 && listed->value != 0 && op->value != listed->value &&
        version_compare(op->version, listed->version) == 0)
        sim_fail(l->w->sim,
                 "list returns value %llu of key %u version %llu.%u, but other calls saw %llu",
                 (unsigned long long)listed->value, op->key,
                 (unsigned long long)op->version.counter, op->version.writer,
                 (unsigned long long)op->value);
}

static void expect_writes(struct expected *e, const struct history_op *op)
{
    if (op->kind != HISTORY_WRITE || op->end == HISTORY_NOT ||
        (op->end == HISTORY_OK && version_compare(op->version, e->before) <= 0))
        return;
    e->deleted |= op->value == 0;
    e->written |= op->value != 0;
}

/* Fails the run if the listing returned the key wrongly. Returns true if the listing had to return
 * the key but did not. */
static bool check_key(struct listing *l, uint32_t key, const struct expected *e)
{
    const struct listed *listed = listed_of(l, key);
    struct sim *sim = l->w->sim;
    bool acknowledged = !version_is_zero(e->before);
    if (listed->times > 1)
        sim_fail(sim, "list returns key %u %u times", key, listed->times);
    else if (listed->times == 1 && version_compare(listed->version, e->at_page) < 0)
        sim_fail(sim,
                 "list returns version %llu.%u of key %u, but %llu.%u was acknowledged before its "
                 "page was requested",
                 (unsigned long long)listed->version.counter, listed->version.writer, key,
                 (unsigned long long)e->at_page.counter, e->at_page.writer);
    else if (listed->times == 1 && (!acknowledged || e->value == 0) && !e->written)
        sim_fail(sim, "list returns key %u, which was %s", key,
                 acknowledged ? "deleted" : "never written");
    return listed->times == 0 && acknowledged && e->value != 0 && !e->deleted;
}

void listing_check(struct listing *l)
{
    struct workload *w = l->w;
    const struct history *h = &w->history;
    struct expected *expected = calloc(h->keys + 1, sizeof *expected);
    KHO_ASSERT(expected != NULL);
    for (size_t i = 0; i < h->count; i++)
        expect_acknowledged(l, &expected[h->ops[i].key], &h->ops[i]);
    for (size_t i = 0; i < h->count; i++)
        expect_writes(&expected[h->ops[i].key], &h->ops[i]);
    uint32_t missing = 0, first = 0;
    for (size_t i = 0; i < w->tracked_count && !w->sim->failed; i++) {
        uint32_t key = w->tracked_keys[i].history_key;
        if (w->tracked_keys[i].event != l->event || !check_key(l, key, &expected[key]))
            continue;
        first = missing++ == 0 ? key : first;
    }
    if (missing > l->damaged && !w->sim->failed)
        sim_fail(w->sim,
                 "list does not return key %u, which was there before it began (%u missing, %u "
                 "damaged)",
                 first, missing, l->damaged);
    free(expected);
    w->checked.lists++;
}

/* --- The pages -------------------------------------------------------------------------------- */

void listing_fini(struct listing *l)
{
    call_result_fini(&l->result);
    free(l->listed);
}

/* Returns the listing's client, or NULL if the client is down or has lost the scan in a crash. */
static struct sim_client *listing_client(const struct listing *l)
{
    struct sim_client *sim_client = &l->w->cluster->clients[l->client];
    return sim_client->client != NULL &&
                   (l->scan == NULL || sim_client->generation == l->generation)
               ? sim_client
               : NULL;
}

static const char *listing_collection(const struct listing *l)
{
    return l->event ? "events" : "records";
}

static void listing_over(struct listing *l)
{
    struct workload *w = l->w;
    uint32_t client = l->client;
    struct sim_client *sim_client = listing_client(l);
    if (l->scan != NULL && sim_client != NULL && !l->result.crashed)
        client_scan_close(sim_client->client, l->scan, sim_client_now(sim_client));
    listing_fini(l);
    free(l);
    workload_call_over(w, client);
}

static void page_request(struct listing *l);

static void page_next(void *owner, uint64_t arg)
{
    (void)arg;
    page_request(owner);
}

static void page_done(struct call_result *a, void *arg)
{
    struct listing *l = arg;
    struct workload *w = l->w;
    l->failures += a->status != 0;
    if (a->crashed || w->sim->failed || l->failures > (l->scan != NULL ? SCAN_FAILURES_MAX : 0)) {
        listing_over(l); /* an incomplete listing guarantees nothing */
        return;
    }
    for (size_t i = 0; i < a->count && !w->sim->failed; i++)
        listing_add(l, &a->results[i]);
    if (l->scan == NULL && a->list_done == 0 && memcmp(&l->cursor, &a->next, sizeof a->next) == 0)
        sim_fail(w->sim, "a page of a listing succeeded without advancing the cursor");
    l->cursor = a->next;
    bool last = a->list_done != 0;
    call_result_fini(a);
    if (!last) {
        sim_after(w->sim, rng_below(&w->list_rng, 20 * SIM_MS), page_next, l, 0);
        return;
    }
    if (!w->sim->failed)
        listing_check(l);
    listing_over(l);
}

static void page_request(struct listing *l)
{
    struct workload *w = l->w;
    struct sim_client *sim_client = listing_client(l);
    l->page_ns = l->scan != NULL ? l->begun_ns : w->sim->now_ns;
    l->result = (struct call_result){.then = page_done, .arg = l};
    if (w->sim->failed || sim_client == NULL ||
        (l->scan != NULL ? submit_scan(&l->result, sim_client, l->scan, w->plan.deadline_ms)
                         : submit_list(&l->result, sim_client, listing_collection(l), &l->cursor,
                                       l->limit, l->flags, w->plan.deadline_ms)) != 0)
        listing_over(l);
}

void listing_start(struct workload *w, uint32_t client)
{
    struct listing *l = calloc(1, sizeof *l);
    KHO_ASSERT(l != NULL);
    *l = (struct listing){.w = w,
                          .client = client,
                          .event = rng_below(&w->list_rng, 3) == 0,
                          .begun_ns = w->sim->now_ns,
                          .limit = 1 + rng_below(&w->list_rng, PAGE_MAX),
                          .flags = rng_below(&w->list_rng, 2) == 0 ? KHO_LIST_WITH_VALUES : 0};
    struct sim_client *sim_client = &w->cluster->clients[client];
    size_t memory =
        rng_below(&w->list_rng, 2) == 0 ? 0 : rng_below(&w->list_rng, SCAN_MEMORY_LITTLE);
    l->generation = sim_client->generation;
    if (rng_below(&w->list_rng, 2) == 0)
        (void)client_scan_open(sim_client->client, listing_collection(l), memory, &l->scan);
    page_request(l);
}
