/* write_test.c: the results and the order of writes, and the writes that a client retains for a
 * lagging replica. */
#include "tests/scenario/client/client_story.h"

static int flush(void)
{
    struct call_result call = {0};
    return story_finish(s, &call, submit_flush(&call, s->client, 20000));
}

/* A get and a stat report the hash, length and version of a record, or the version of its delete.
 */
static void test_results(void **state)
{
    (void)state;
    begin();
    struct outcome put = expect(CLIENT_PUT, 0);
    assert_memory_equal(put.hash.bytes, content_hash("w", 1).bytes, sizeof put.hash);
    for (enum client_verb verb = CLIENT_GET; verb <= CLIENT_STAT; verb++) {
        struct outcome read = expect(verb, 0);
        assert_true(read.value_len == 1 && kho_id_equal(&read.hash, &put.hash));
        assert_int_equal(read.value[0], verb == CLIENT_GET ? 'w' : 0);
        assert_int_equal(read.version.counter, put.version.counter);
    }
    uint64_t deleted = expect(CLIENT_DEL, 0).version.counter;
    assert_true(deleted > put.version.counter);
    assert_int_equal(expect(CLIENT_GET, KHO_ENOTFOUND).version.counter, deleted);
    assert_int_equal(story_call(s, CLIENT_GET, "nobody", NULL).version.counter, 0);
    story_end(s);
}

/* Puts to one key, in one batch or in separate calls, apply in submission order with increasing
 * versions. Other keys do not wait for them. */
static void test_one_key_in_order(void **state)
{
    (void)state;
    static const char letters[] = "abcdefghijklmnopqrst";
    struct kho_item items[20];
    struct call_result batch = {0}, later;
    uint64_t latest[2] = {0};
    begin();
    for (int i = 0; i < 20; i++)
        items[i] = (struct kho_item){
            .key = i % 4 == 3 ? "b" : "a", .key_len = 1, .value = &letters[i], .value_len = 1};
    assert_int_equal(submit_records(&batch, s->client, CLIENT_PUT, "records", items, 20, 0), 0);
    story_submit(s, &later, CLIENT_PUT, "a", "last", 0);
    story_put(s, "c", "free");
    assert_false(batch.done);
    story_await(s, &batch, 0);
    for (int i = 0; i < 20; i++) {
        assert_true(batch.results[i].version.counter > latest[i % 4 == 3]);
        latest[i % 4 == 3] = batch.results[i].version.counter;
    }
    assert_true(story_outcome(s, &later).version.counter > latest[0]);
    story_expect(s, "a", "last");
    story_expect(s, "b", "t");
    call_result_fini(&batch);
    story_end(s);
}

/* A quota refuses all puts of a run at once, and leaves none in doubt. */
static void test_refused_run(void **state)
{
    (void)state;
    enum { PUTS = 600 };
    static struct kho_item items[PUTS];
    const struct kho_collection_info settings = {.name = "records", .quota_bytes = 1};
    struct call_result call = {0};
    begin();
    int submitted = submit_collection_set(&call, s->admin, &settings, KHO_SET_QUOTA, 0);
    assert_int_equal(story_finish(s, &call, submitted), 0);
    story_run_ms(s, 100);
    expect(CLIENT_GET, 0);

    for (unsigned i = 0; i < PUTS; i++)
        items[i] = (struct kho_item){.key = "k", .key_len = 1, .value = "w", .value_len = 1};
    forget_traffic();
    story_await(s, &call, submit_records(&call, s->client, CLIENT_PUT, "records", items, PUTS, 0));
    assert_int_equal(received(N0, WIRE_WRITE), PUTS);

    for (unsigned i = 0; i < PUTS; i++) {
        assert_int_equal(call.results[i].status, KHO_EQUOTA);
        assert_int_equal(call.results[i].outcome, KHO_NOT_APPLIED);
    }
    story_expect(s, "k", "v");
    call_result_fini(&call);
    story_end(s);
}

/* A write reaches a node that was down when that node returns, and a flush waits for that. A single
 * call is retained even if it exceeds retained_bytes_max. */
static void test_retained_until_return(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    struct call_result flushed = {0};
    options.retained_bytes_max = 100;
    begin_with(options);
    kill_nodes(N2);
    story_put(s, "a", text(300, false));
    assert_int_equal(submit_flush(&flushed, s->client, 0), 0);
    story_run_ms(s, 300);
    assert_false(flushed.done);
    start_nodes(N2);
    assert_int_equal(story_finish(s, &flushed, 0), 0);
    assert_int_equal(holders("a", 1), N0 | N1 | N2);
    story_end(s);
}

/* If a replica stays down until the deadline, each flush that waits for it reports the missed
 * write. A later flush does not, nor one whose only write has failed without any effect. */
static void test_flush_reports_missed_write(void **state)
{
    (void)state;
    struct call_result first = {0}, put;
    begin();
    kill_nodes(N1);
    story_put(s, "a", "v");
    assert_int_equal(submit_flush(&first, s->client, 20000), 0);
    story_put(s, "b", "v");
    assert_int_equal(flush(), KHO_EUNAVAILABLE);
    assert_int_equal(story_finish(s, &first, 0), KHO_EUNAVAILABLE);
    assert_int_equal(flush(), 0);
    kill_nodes(N2);
    story_submit(s, &put, CLIENT_PUT, "c", "v", 0);
    assert_int_equal(flush(), 0);
    assert_int_equal(story_outcome(s, &put).status, KHO_EUNAVAILABLE);
    story_end(s);
}

/* Beyond retained_bytes_max, the oldest writes are dropped, and a flush reports that. */
static void test_retained_values_are_bounded(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.retained_bytes_max = 1000;
    begin_with(options);
    kill_nodes(N0);
    story_fill(s, "r", 40);
    assert_in_range(story_counter(s->client, "retained_bytes"), 501, 1000);
    start_nodes(N0);
    assert_int_equal(flush(), KHO_EUNAVAILABLE);
    assert_int_equal(holders("r0", 1), N1 | N2);
    assert_int_equal(holders("r39", 1), N0 | N1 | N2);
    story_end(s);
}

/* Small writes are dropped once their bookkeeping reaches its limit, although their keys and
 * values are far below retained_bytes_max. A bulk load may retain more records. */
static void test_retained_bookkeeping_is_bounded(void **state)
{
    (void)state;
    enum { PUTS = 1500, BATCH = 256, BATCHES = 16 };
    struct cluster_options options = story_options();
    options.retained_bytes_max = 1280 << 10; /* allows 5 MiB of bookkeeping */
    begin_with(options);
    kill_nodes(N0);
    story_fill(s, "r", PUTS);
    /* Each call occupies 4 KiB. */
    assert_in_range(PUTS - story_counter(s->client, "writes_abandoned"), 1250, 1350);
    start_nodes(N0);
    assert_int_equal(flush(), KHO_EUNAVAILABLE);
    assert_int_equal(holders("r0", 1), N1 | N2);
    assert_int_equal(holders("r1499", 1), N0 | N1 | N2);

    kill_nodes(N0);
    uint64_t abandoned = story_counter(s->client, "writes_abandoned");
    uint32_t keys[BATCH];
    struct kho_item items[BATCH];
    for (uint32_t i = 0; i < BATCH; i++) {
        keys[i] = i;
        items[i] = (struct kho_item){.key = &keys[i], .key_len = sizeof keys[i]};
    }
    for (int i = 0; i < BATCHES; i++) {
        struct call_result put = {0};
        int status = submit_records(&put, s->client, CLIENT_PUT, "records", items, BATCH, 0);
        assert_int_equal(story_finish(s, &put, status), 0);
    }
    assert_int_equal(story_counter(s->client, "retained_bytes"), BATCHES * sizeof keys);
    assert_int_equal(story_counter(s->client, "writes_abandoned"), abandoned);
    story_end(s);
}

/* A closing client waits for a slow replica until the write's deadline, or for linger_ms. */
static void test_close_waits(void **state)
{
    (void)state;
    for (uint32_t linger_ms = 0; linger_ms <= 1000; linger_ms += 1000) {
        struct call_result put, late = {0};
        begin();
        s->linger_ms = linger_ms;
        story_restart_client(s);
        story_put(s, "k", "v");
        story_flush(s);
        node_pause(&s->nodes[2], 60 * SIM_S);
        s->client->client->unavailable_after_ns = 60 * SIM_S;
        story_submit(s, &put, CLIENT_PUT, "k", "w", 4000);
        close_client();
        assert_int_equal(submit_records(&late, s->client, CLIENT_GET, "records",
                                        &(struct kho_item){.key = "k", .key_len = 1}, 1, 0),
                         KHO_ECLOSED);
        assert_int_equal(submit_list(&late, s->client, "records", NULL, 9, 0, 0), KHO_ECLOSED);
        assert_int_equal(
            client_opened(s->client->client, 0, NULL, sim_client_now(s->client), &late.call),
            KHO_ECLOSED);
        assert_int_equal(story_outcome(s, &put).status, 0);
        story_run_ms(s, linger_ms > 0 ? 500 : 3500);
        assert_false(client_closed(s->client->client));
        story_run_ms(s, 1000);
        assert_true(client_closed(s->client->client));
        assert_int_equal(client_deadline(s->client->client), CLIENT_NEVER);
        story_end(s);
    }
}

/* --- Writes in doubt -------------------------------------------------------------------------- */

static void expect_token_refused(enum client_verb verb, const char *collection, const char *key,
                                 const struct kho_token *token)
{
    struct call_result call = {0};
    struct kho_item item = {.key = key, .key_len = 1, .value = "w", .value_len = 1, .token = token};
    assert_int_equal(submit_records(&call, s->client, verb, collection, &item, 1, 0), KHO_ETOKEN);
}

/* A write whose acknowledgements are lost ends in doubt. Its token finds that it was applied, and
 * is invalid for another collection, operation or key, and in another format. */
static void test_lost_acknowledgements(void **state)
{
    (void)state;
    begin();
    losing_acks = N0 | N1;
    struct outcome put = expect(CLIENT_PUT, KHO_EINDOUBT);
    heal();
    story_run_ms(s, 3000);
    struct outcome retry = story_write(s, s->client, CLIENT_PUT, "k", "w", &put.token, 0);
    assert_true(retry.status == 0 && retry.version.counter == put.version.counter);
    expect_token_refused(CLIENT_PUT, "events", "k", &put.token);
    expect_token_refused(CLIENT_DEL, "records", "k", &put.token);
    expect_token_refused(CLIENT_PUT, "records", "l", &put.token);
    put.token.bytes[4]--;
    kho_store64(put.token.bytes + 56, XXH3_64bits(put.token.bytes, 56));
    expect_token_refused(CLIENT_PUT, "records", "k", &put.token);
    story_end(s);
}

/* A put that waits behind one in doubt gets a higher version, although no replica has the first and
 * the clocks jump back. */
static void test_queue_continues_after_doubt(void **state)
{
    (void)state;
    struct call_result first, second;
    begin();
    losing_writes = ALL_NODES;
    story_submit(s, &first, CLIENT_PUT, "k", "one", 500);
    story_submit(s, &second, CLIENT_PUT, "k", "two", 5000);
    struct outcome one = story_outcome(s, &first);
    FOR_NODES (node, ALL_NODES)
        s->nodes[node].skew_ms = -1000000;
    disconnect(ALL_NODES);
    heal();
    struct outcome two = story_outcome(s, &second);
    assert_int_equal(one.outcome, KHO_IN_DOUBT);
    assert_true(two.status == 0 && two.version.counter > one.version.counter);
    story_end(s);
}

/* A write that was sent before the majority went down ends in doubt, long before its deadline. */
static void test_sent_and_cut_off(void **state)
{
    (void)state;
    struct call_result call;
    begin();
    losing_writes = N0 | N1;
    story_submit(s, &call, CLIENT_PUT, "k", "w", 0);
    story_run_ms(s, 10);
    kill_nodes(N0 | N1);
    heal();
    struct outcome put = story_outcome(s, &call);
    assert_true(put.status == KHO_EINDOUBT && put.took_ms < 3000);
    story_end(s);
}

static struct outcome cancel(enum client_verb verb, uint64_t after_ms)
{
    struct call_result call;
    story_submit(s, &call, verb, "a", "v", 0);
    story_run_ms(s, after_ms);
    story_cancel(s, &call);
    story_cancel(s, &call);
    struct outcome outcome = story_outcome(s, &call);
    assert_int_equal(outcome.took_ms, after_ms);
    return outcome;
}

/* A cancelled call ends immediately. A read or an unsent write has no effect, and a sent write is
 * in doubt. Cancelling twice is harmless. */
static void test_cancel(void **state)
{
    (void)state;
    begin();
    story_restart_client(s);
    struct outcome early = cancel(CLIENT_PUT, 0);
    assert_true(early.status == KHO_ECANCELED && early.outcome == KHO_NOT_APPLIED);
    assert_int_equal(holders("a", 1), 0);
    losing_acks = ALL_NODES;
    assert_int_equal(cancel(CLIENT_PUT, 10).status, KHO_EINDOUBT);
    assert_int_equal(cancel(CLIENT_GET, 10).status, KHO_ECANCELED);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_results),
        cmocka_unit_test(test_one_key_in_order),
        cmocka_unit_test(test_refused_run),
        cmocka_unit_test(test_retained_until_return),
        cmocka_unit_test(test_flush_reports_missed_write),
        cmocka_unit_test(test_retained_values_are_bounded),
        cmocka_unit_test(test_retained_bookkeeping_is_bounded),
        cmocka_unit_test(test_close_waits),
        cmocka_unit_test(test_lost_acknowledgements),
        cmocka_unit_test(test_queue_continues_after_doubt),
        cmocka_unit_test(test_sent_and_cut_off),
        cmocka_unit_test(test_cancel),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
