/* consumer.c: fetches one page of the feed after the other (consumer.h). */
#include "bench/sustained/consumer.h"

#include <stdlib.h>
#include <time.h>

#include <kho/feed.h>
#include <uv.h>

/* A round delivers what was acknowledged before it began. The first round that ends after the
 * workers may have begun before their last put, so only the second one is certain to have it. */
enum { LAST_ROUNDS = 2 };

struct consumer {
    struct run *run;
    struct tally *tally;
    uint32_t *known; /* each record's revision at the start, or the latest one from the feed */
    unsigned last_rounds;

    uint64_t began_ns; /* of the page in flight */
    bool page_ended;
    int page_status;
};

static void judge_change(struct consumer *consumer, const struct kho_result *change)
{
    const struct records *records = consumer->run->records;
    enum verdict verdict = VERDICT_WRONG;

    uint32_t number;
    if (records_number(records, change, &number))
        verdict = records_judge(records, number, change, &consumer->known[number]);
    consumer->tally->verdicts[verdict]++;
}

static void note_lag(struct tally *tally, const struct kho_feed_cursor *cursor)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    uint64_t now_ms = (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;

    uint64_t delivered_ms = kho_feed_cursor_time_ms(cursor);
    if (delivered_ms != 0 && delivered_ms + tally->lag_ms_max < now_ms)
        tally->lag_ms_max = now_ms - delivered_ms;
}

static void on_page(struct kho *client, int status, const struct kho_result *results, size_t count,
                    const struct kho_feed_cursor *cursor, int caught_up, void *arg)
{
    struct consumer *consumer = arg;
    (void)client;

    consumer->page_ended = true;
    consumer->page_status = status;
    run_count_call(&consumer->tally->calls[CALL_PAGE], consumer->began_ns, count, status);
    if (status != 0)
        return;

    for (size_t i = 0; i < count; i++)
        judge_change(consumer, &results[i]);
    note_lag(consumer->tally, cursor);

    if (consumer->run->stage == STAGE_STARTING)
        consumer->run->stage = STAGE_RUNNING;
    if (caught_up && consumer->run->stage == STAGE_STOPPED)
        consumer->last_rounds++;
}

static void read_page(struct consumer *consumer, struct kho *client, struct kho_feed *feed)
{
    consumer->began_ns = uv_hrtime();
    consumer->page_ended = false;
    run_require(kho_feed_next(client, feed, 0, on_page, consumer, NULL), "ask for a page");
    while (!consumer->page_ended)
        uv_run(uv_default_loop(), UV_RUN_ONCE);

    if (consumer->page_status != 0)
        uv_sleep(RUN_RETRY_MS);
}

void consumer_follow(struct run *run, unsigned index)
{
    const struct records *records = run->records;
    struct consumer consumer = {.run = run, .tally = &run->tallies[index]};
    consumer.known = run_allocate(records->count, sizeof(uint32_t));
    for (uint32_t number = 0; number < records->count; number++)
        consumer.known[number] = records->revisions[number].acknowledged;

    struct kho *client = run_connect(consumer.tally);
    struct kho_feed_cursor now;
    struct kho_feed *feed;
    run_require(kho_feed_cursor_init(KHO_FEED_FROM_NOW, 0, 1, &now), "make a cursor");
    run_require(kho_feed_open(client, RUN_COLLECTION, &now, NULL, &feed), "open the feed");

    while (consumer.last_rounds < LAST_ROUNDS)
        read_page(&consumer, client, feed);
    for (uint32_t number = 0; number < records->count; number++)
        consumer.tally->missed += consumer.known[number] < records->revisions[number].acknowledged;

    kho_feed_close(client, feed);
    run_disconnect(client);
    free(consumer.known);
}
