/* consumers.c: requests the pages of the feeds, and passes them to the feed check. */
#include "tests/sim/workload/actions/consumers.h"

#include "client/lib/feed/cursor.h"
#include <kho/feed.h>

#include "tests/sim/check/access_check.h"
#include "tests/sim/check/feed_check.h"
#include "tests/sim/workload/actions/calls.h"

enum { CATCH_UP_PAGES_MAX = 1000, CATCH_UP_DEADLINE_MS = 10000, RESTART_PPM = 30000 };
/* All clocks but one are ahead by less than this. */
enum { CLOCK_AHEAD_MS = 11000 };

struct consumer_position {
    struct kho_feed_cursor cursor;
    bool is_first; /* cursor_first() made the cursor */
};

struct consumer {
    struct call_result result;
    struct workload *w;
    struct feed_check *check;
    uint32_t part;
    struct kho_feed_options options;
    struct kho_random rng;
    uint32_t store_ppm, kill_ppm; /* chances per page */
    uint32_t pages_left;          /* in this round of faults */
    bool following;               /* a page is in flight, or the next request is scheduled */
    struct consumer_position position, stored;
    struct kho_feed *feed; /* NULL if none is open */
    struct sim_client *sim_client;
    uint64_t generation; /* of the client that owns the feed */
};

struct consumers {
    struct feed_check checks[CLUSTER_COLLECTIONS];
    struct consumer all[CLUSTER_COLLECTIONS * FEED_PARTS_MAX];
    uint32_t count;
};

/* --- Feeds and cursors ------------------------------------------------------------------------ */

static bool feed_is_open(const struct consumer *c)
{
    return c->feed != NULL && c->sim_client->generation == c->generation;
}

static void feed_open(struct consumer *c, struct sim_client *sim_client)
{
    c->sim_client = sim_client;
    c->generation = sim_client->generation;
    int rc = client_feed_open(sim_client->client, c->check->in_events ? "events" : "records",
                              &c->position.cursor, c->options, &c->feed);
    if (rc != 0)
        sim_fail(c->w->sim, "client %u cannot open a feed: %d", sim_client->index, rc);
}

static void feed_close(struct consumer *c)
{
    if (feed_is_open(c)) {
        client_feed_close(c->sim_client->client, c->feed, sim_client_now(c->sim_client));
        sim_client_step_soon(c->sim_client);
    }
    c->feed = NULL;
}

static void consumer_start(struct consumer *c, enum kho_feed_start start)
{
    feed_close(c);
    int rc = cursor_first(start, c->part, c->check->part_count, &c->position.cursor);
    KHO_ASSERT(rc == 0);
    c->position.is_first = true;
    c->stored = c->position;
    feed_check_start(c->check, c->part, start == KHO_FEED_FROM_NOW);
}

static void consumer_resume(struct consumer *c)
{
    sim_trace(c->w->sim, "feed: part %u resumes from its stored cursor", c->part);
    feed_close(c);
    c->position = c->stored;
    feed_check_resume(c->check, c->part);
    c->w->checked.resumes++;
}

bool consumers_cursor_may_expire(uint64_t cursor_ms, bool is_first, uint64_t watermark)
{
    return !is_first && watermark > 0 && cursor_ms <= watermark >> KHO_COUNTER_TIME_BITS;
}

static void cursor_refused(struct consumer *c)
{
    const struct map *map = client_map(c->sim_client->client), *newest = workload_newest_map(c->w);
    uint64_t watermark =
        kho_max(map != NULL ? map->watermark : 0, newest != NULL ? newest->watermark : 0);
    uint64_t cursor_ms = cursor_time_ms(&c->position.cursor);
    if (!consumers_cursor_may_expire(cursor_ms, c->position.is_first, watermark))
        sim_fail(c->w->sim,
                 "the feed refuses a cursor at %llu ms, but the purge watermark is at %llu ms",
                 (unsigned long long)cursor_ms,
                 (unsigned long long)(watermark >> KHO_COUNTER_TIME_BITS));
    c->w->checked.cursors_expired++;
    consumer_start(c, KHO_FEED_FROM_START);
}

/* --- Pages ------------------------------------------------------------------------------------ */

static void change_apply(struct consumer *c, const struct kho_result *r)
{
    struct workload *w = c->w;
    struct version version = {.counter = r->version.counter, .writer = r->version.writer};
    if (r->status != 0 || r->key == NULL || (r->deleted != 0) == (r->value_len > 0)) {
        sim_fail(w->sim, "the feed delivers a malformed change with status %d", r->status);
        return;
    }
    const struct tracked_key *tracked = workload_tracked_key(w, r->key, r->key_len);
    if (tracked == NULL && c->check->in_events && r->deleted != 0)
        return; /* a rewrite has made a tombstone for an append that was not applied */
    /* The key of an append is unknown until the append ends, but its value identifies it. */
    struct tracked_key appended = {.in_events = true};
    if (tracked == NULL && r->value_len >= 8) {
        const struct history_op *write = history_write_of(&w->history, kho_load64(r->value));
        appended.history_key = write != NULL ? write->key : 0;
        tracked = write != NULL && write->key >= w->plan.keys ? &appended : NULL;
    }
    if (tracked == NULL || tracked->in_events != c->check->in_events) {
        sim_fail(w->sim, "the feed delivers a record that was never written to its collection");
        return;
    }
    uint64_t value = r->deleted != 0 ? 0 : value_check(w, tracked, r->value, r->value_len);
    expiry_check(w, tracked, value, r);
    sim_trace(w->sim, "feed: part %u gets key %u value %llu version %llu.%u", c->part,
              tracked->history_key, (unsigned long long)value, (unsigned long long)version.counter,
              version.writer);
    feed_check_change(c->check, c->part, tracked->history_key, value, version);
}

static void page_apply(struct consumer *c)
{
    const struct call_result *page = &c->result;
    access_check_status(c->w, c->sim_client->index, page,
                        (struct access_need){c->check->in_events ? 2 : 1, KHO_RIGHT_LIST},
                        page->status);
    if (page->status == KHO_ECURSOR)
        cursor_refused(c);
    if (page->status != 0)
        return;
    for (size_t i = 0; i < page->count && !c->w->sim->failed; i++)
        change_apply(c, &page->results[i]);
    uint64_t cursor_ms = cursor_time_ms(&page->feed_cursor);
    sim_trace(c->w->sim, "feed: part %u of collection %d is at %llu ms%s", c->part,
              c->check->in_events + 1, (unsigned long long)cursor_ms,
              page->list_done != 0 ? " and has caught up" : "");
    struct cursor cursor;
    if (cursor_decode(&page->feed_cursor, &cursor) != 0)
        sim_fail(c->w->sim, "the feed returns a cursor that it would refuse");
    else if (cursor.stride != 0)
        sim_trace(c->w->sim, "feed: its scan is at partition %u", cursor.position.partition);
    if (cursor_ms < cursor_time_ms(&c->position.cursor))
        sim_fail(c->w->sim, "the time of a feed's cursor has gone backwards");
    c->position = (struct consumer_position){.cursor = page->feed_cursor};
    feed_check_page(c->check, c->part, page->list_done != 0);
    if (rng_chance(&c->rng, c->store_ppm)) {
        c->stored = c->position;
        feed_check_store(c->check, c->part);
    }
}

static bool page_submit(struct consumer *c, uint32_t deadline_ms)
{
    feed_check_request(c->check, c->part);
    int rc = submit_feed(&c->result, c->sim_client, c->feed, deadline_ms);
    if (rc != 0)
        sim_fail(c->w->sim, "client %u rejects a page of a feed: %d", c->sim_client->index, rc);
    return rc == 0;
}

/* --- While faults are injected ---------------------------------------------------------------- */

static void page_request(void *owner, uint64_t arg);

/* The pauses are as long as those between calls, so that the pages spread over the whole round. */
static void page_schedule(struct consumer *c, bool soon)
{
    uint64_t pause_ns = soon ? SIM_MS : kho_min(c->w->plan.think_ns * 2, 10 * SIM_S);
    sim_after(c->w->sim, 1 + rng_below(&c->rng, pause_ns), page_request, c, 0);
}

static void page_done(struct call_result *result, void *arg)
{
    struct consumer *c = arg;
    bool within_round = result->status == 0 && result->list_done == 0;
    if (!result->crashed && !c->w->sim->failed) {
        workload_check_deadline(c->w, c->sim_client->index, result, c->w->plan.deadline_ms);
        page_apply(c);
    }
    call_result_fini(result);
    page_schedule(c, within_round && rng_below(&c->rng, 2) == 0);
}

static void page_request(void *owner, uint64_t arg)
{
    struct consumer *c = owner;
    struct workload *w = c->w;
    (void)arg;
    if (w->faults_stopped || w->sim->failed || c->pages_left == 0) {
        feed_close(c);
        c->following = false;
        return;
    }
    if (c->feed != NULL && (!feed_is_open(c) || rng_chance(&c->rng, c->kill_ppm)))
        consumer_resume(c);
    /* Only a feed that starts when the collection already has records reads them with a scan. */
    if (c->options.disk_order && c->check->part_count == 1 && rng_chance(&c->rng, RESTART_PPM))
        consumer_start(c, KHO_FEED_FROM_START);
    struct sim_client *sim_client = &w->cluster->clients[rng_below(&c->rng, w->plan.clients)];
    if (c->feed == NULL && sim_client->client != NULL)
        feed_open(c, sim_client);
    if (c->feed == NULL) {
        page_schedule(c, false);
        return;
    }
    c->pages_left--;
    c->result = (struct call_result){.on_done = page_done, .arg = c};
    if (page_submit(c, w->plan.deadline_ms))
        workload_maybe_cancel(w, c->sim_client, c->result.call);
}

void consumers_start(struct workload *w)
{
    for (uint32_t i = 0; i < w->consumers->count; i++) {
        struct consumer *c = &w->consumers->all[i];
        KHO_ASSERT(!c->following);
        c->following = true;
        c->pages_left = w->plan.calls;
        page_schedule(c, false);
    }
}

/* --- After the faults ------------------------------------------------------------------------- */

static void catch_up(struct consumer *c, struct sim_client *sim_client,
                     enum consumers_cluster cluster)
{
    struct sim *sim = c->w->sim;
    uint64_t begun_ns = sim->now_ns;
    int status = 0;
    for (int pages = 0; c->check->progress[c->part].covered_ns < begun_ns && !sim->failed &&
                        (status == 0 || status == KHO_ECURSOR);
         pages++) {
        if (c->feed == NULL)
            feed_open(c, sim_client);
        c->result = (struct call_result){0};
        if (sim->failed || !page_submit(c, CATCH_UP_DEADLINE_MS))
            return;
        if (!call_result_wait(&c->result, sim_client, 60 * SIM_S) || pages == CATCH_UP_PAGES_MAX)
            sim_fail(sim, "after the faults ended, a round of the feed does not end");
        else
            page_apply(c);
        status = c->result.status;
        call_result_fini(&c->result);
    }
    if (status != 0 && cluster != CONSUMERS_UNSURVIVABLE &&
        (status != KHO_EDAMAGED || cluster == CONSUMERS_REPAIRED))
        sim_fail(sim, "%s, a page of the feed fails with %d",
                 cluster == CONSUMERS_REPAIRED ? "after repair" : "after the faults ended", status);
    feed_close(c);
}

/* Checks that no purge has come closer to the present than keep_deletes_s. A cursor expires only
 * below the watermark, so it stays valid for that long. */
static void check_deletes_are_kept(struct workload *w)
{
    const struct map *map = workload_newest_map(w);
    uint64_t keep_ms = w->cluster->options.keep_deletes_s * UINT64_C(1000);
    uint64_t now_ms = w->cluster->wall_ms + w->sim->now_ns / SIM_MS;
    uint64_t due_ms = map != NULL ? (map->watermark >> KHO_COUNTER_TIME_BITS) + keep_ms : 0;
    if (keep_ms > 0 && due_ms > now_ms + CLOCK_AHEAD_MS &&
        !workload_exempts(w, EXEMPT_purged_early,
                          due_ms <= now_ms + kho_min(w->jump_max_ms, KHO_COUNTER_AHEAD_MS)))
        sim_fail(w->sim, "the purge watermark is younger than keep_deletes_s (%u s)",
                 w->cluster->options.keep_deletes_s);
}

/* Runs the consumer until it has completed a new round, or checks that its cursor is refused. */
static void resume_after_loss(struct consumer *c, struct sim_client *sim_client, bool recorded)
{
    struct workload *w = c->w;
    if (!recorded) {
        catch_up(c, sim_client, CONSUMERS_REPAIRED);
        w->checked.cursors_kept++;
        return;
    }
    if (c->position.is_first)
        return;
    feed_open(c, sim_client);
    c->result = (struct call_result){0};
    if (w->sim->failed || !page_submit(c, CATCH_UP_DEADLINE_MS))
        return;
    if (!call_result_wait(&c->result, sim_client, 60 * SIM_S) || c->result.status != KHO_ECURSOR)
        sim_fail(w->sim, "the feed answers a cursor from before an accepted loss with %d",
                 c->result.status);
    w->checked.cursors_lost++;
    call_result_fini(&c->result);
    feed_close(c);
}

void consumers_check_after_loss(struct workload *w, struct sim_client *sim_client)
{
    for (uint32_t id = 1; id <= CLUSTER_COLLECTIONS && !w->sim->failed; id++) {
        struct feed_check *check = &w->consumers->checks[id - 1];
        const struct map *map = workload_newest_map(w);
        struct map_collection collection;
        map_collection(map, (uint32_t)map_collection_by_id(map, id), &collection);
        for (uint32_t i = 0; i < w->consumers->count && !w->sim->failed; i++)
            if (w->consumers->all[i].check == check)
                resume_after_loss(&w->consumers->all[i], sim_client, collection.loss_epoch != 0);
        if (check->part_count > 0 && collection.loss_epoch == 0)
            feed_check_equal(check);
    }
}

void consumers_catch_up(struct workload *w, struct sim_client *sim_client,
                        enum consumers_cluster cluster)
{
    for (uint32_t i = 0; i < w->consumers->count && !w->sim->failed; i++) {
        struct consumer *c = &w->consumers->all[i];
        for (int ms = 0; c->following && ms < 60000 && !w->sim->failed; ms += 10)
            cluster_run(w->cluster, 10 * SIM_MS);
        if (c->following)
            sim_fail(w->sim, "a page of the feed is in flight a minute after the faults ended");
        else
            catch_up(c, sim_client, cluster);
    }
    check_deletes_are_kept(w);
    for (uint32_t i = 0; i < CLUSTER_COLLECTIONS && cluster == CONSUMERS_REPAIRED; i++)
        if (w->consumers->checks[i].part_count > 0)
            feed_check_equal(&w->consumers->checks[i]);
}

/* --- Creating the consumers ------------------------------------------------------------------- */

/* One collection in four has no consumers, because a feed settles writes in doubt and raises
 * promises, which could hide a bug elsewhere. */
static void collection_add(struct workload *w, uint32_t index)
{
    static const uint32_t part_counts[] = {0, 0, 1, 1, 1, 1, 2, FEED_PARTS_MAX};
    struct feed_check *check = &w->consumers->checks[index];
    struct kho_random rng;
    sim_rng(w->sim, "feeds", index, &rng);
    uint32_t part_count = part_counts[rng_below(&rng, KHO_COUNT_OF(part_counts))];
    bool from_now = rng_below(&rng, 4) == 0;
    if (part_count > 0)
        feed_check_init(check, w, index == 1, part_count);
    for (uint32_t part = 0; part < part_count; part++) {
        struct consumer *c = &w->consumers->all[w->consumers->count++];
        *c = (struct consumer){.w = w,
                               .check = check,
                               .part = part,
                               .options = {.disk_order = (int)(w->sim->seed & 1)},
                               .store_ppm = (uint32_t)rng_between(&rng, 100000, 1000000),
                               .kill_ppm = (uint32_t)rng_between(&rng, 0, 300000)};
        sim_rng(w->sim, "consumer", w->consumers->count, &c->rng);
        consumer_start(c, from_now ? KHO_FEED_FROM_NOW : KHO_FEED_FROM_START);
    }
}

void consumers_create(struct workload *w)
{
    w->consumers = calloc(1, sizeof *w->consumers);
    KHO_ASSERT(w->consumers != NULL);
    for (uint32_t i = 0; i < CLUSTER_COLLECTIONS; i++)
        collection_add(w, i);
}

void consumers_destroy(struct workload *w)
{
    for (uint32_t i = 0; i < CLUSTER_COLLECTIONS; i++)
        feed_check_fini(&w->consumers->checks[i]);
    free(w->consumers);
}
