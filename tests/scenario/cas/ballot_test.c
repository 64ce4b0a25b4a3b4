/* ballot_test.c: writes that lose a ballot, meet a new epoch or end in doubt, and the reads that
 * follow them (R8). */
#include "client/lib/reconcile/settle.h"
#include "tests/scenario/cas/cas_story.h"

/* Begins a story in which all replicas have the value "old". */
static struct story *begin(void)
{
    struct story *s = cas_begin(3, 5);
    story_put(s, "k", "old");
    story_flush(s);
    return s;
}

static struct kho_result present(struct story *s, unsigned client, const char *value,
                                 const struct kho_result *in_doubt)
{
    struct kho_item item = item_of(value);
    item.token = &in_doubt->token;
    return write_item(s, client, item);
}

/* --- Reads ------------------------------------------------------------------------------------ */

/* A get that returns a version from one replica first makes it chosen. The version that
 * applications see survives the rewrite, and a condition on it holds. */
static void test_get_rewrites(void **state)
{
    (void)state;
    struct story *s = begin();
    struct kho_result lone = leave_in_doubt(s, 1, item_of("new"), N0);
    expect_version(expect_get(s, 2, N0 | N1, "new"), lone.version);
    assert_int_equal(observed(s, 2)->cas_rewrites, 1);
    expect_version(expect_get(s, 3, N1 | N2, "new"), lone.version);
    assert_true(story_probe(s, 1, "k").version.counter > lone.version.counter);
    expect_result(write_item(s, 0, item_if("next", KHO_IF_VERSION, lone.version)), 0, KHO_APPLIED);
    expect_result(present(s, 0, "new", &lone), 0, KHO_APPLIED);
    story_end(s);
}

/* A get returns the version of a majority, although one replica has a higher one. */
static void test_get_passes_minority(void **state)
{
    (void)state;
    struct story *s = begin();
    leave_in_doubt(s, 1, item_of("new"), N0);
    for (unsigned i = 0; i < 6; i++)
        expect_get(s, 0, ALL_NODES, "old");
    assert_int_equal(observed(s, 0)->cas_rewrites, 0);
    story_end(s);
}

/* A get waits for a write in flight instead of rewriting it. */
static void test_get_asks_again(void **state)
{
    struct call_result put, get = {0};
    struct kho_item key = item_of(NULL);
    (void)state;
    struct story *s = begin();
    node_kill(&s->nodes[2]);
    story_run_ms(s, 100);
    propose_to(s, 1, item_of("new"), N0, 0, &put);
    story_run_ms(s, 30);
    assert_int_equal(submit_records(&get, s->client, CLIENT_GET, "records", &key, 1, 0), 0);
    story_run_ms(s, 2);
    assert_false(get.done);
    reach(s, 1, ALL_NODES);
    expect_version(result_of(s, 0, &get).version, result_of(s, 1, &put).version);
    assert_int_equal(observed(s, 0)->cas_rewrites, 0);
    story_end(s);
}

/* Two writes in doubt succeed the same value. Once a get has returned one, the other is lost. */
static void test_one_successor(void **state)
{
    (void)state;
    struct story *s = begin();
    leave_in_doubt(s, 1, item_of("first"), N0);
    reach(s, 2, N1 | N2);
    struct kho_result second = leave_in_doubt(s, 2, item_of("second"), N2);
    expect_get(s, 3, N0 | N1, "first");
    expect_get(s, 4, N1 | N2, "first");
    expect_result(present(s, 0, "second", &second), KHO_ENOTAPPLIED, KHO_NOT_APPLIED);
    story_end(s);
}

/* A stat rewrites a large value, which it has to read first, and a tombstone. */
static void test_stat_rewrites(void **state)
{
    enum { SIZE = 300 << 10 };
    static uint8_t value[SIZE];
    struct call_result get = {0};
    struct kho_item item = {.key = "k", .key_len = 1, .value = value, .value_len = SIZE};
    (void)state;
    for (unsigned at = 0; at < SIZE; at += 64)
        story_fill_value("large", at, value + at);
    struct story *s = begin();
    struct kho_result lone = leave_in_doubt(s, 1, item, N0);
    reach(s, 2, N0 | N1);
    expect_version(story_read(s, client_of(s, 2), CLIENT_STAT, "k", 0).version, lone.version);
    story_await(s, &get, submit_records(&get, s->client, CLIENT_GET, "records", &item, 1, 0));
    expect_version(get.results[0].version, lone.version);
    assert_memory_equal(get.results[0].value, value, SIZE);
    call_result_fini(&get);
    leave_in_doubt(s, 3, item_of(NULL), N0);
    assert_int_equal(story_read(s, client_of(s, 2), CLIENT_STAT, "k", 0).status, KHO_ENOTFOUND);
    expect_get(s, 4, N1 | N2, NULL);
    story_end(s);
}

/* The version against which a condition has failed does not vanish afterwards. */
static void test_condition_fails_against_chosen(void **state)
{
    (void)state;
    struct story *s = cas_begin(3, 4);
    struct kho_result lone = leave_in_doubt(s, 1, item_if_absent("first"), N0);
    reach(s, 2, N0 | N1);
    struct kho_result late = write_item(s, 2, item_if_absent("second"));
    expect_result(late, KHO_ECHANGED, KHO_NOT_APPLIED);
    expect_version(late.version, lone.version);
    expect_get(s, 3, N1 | N2, "first");
    story_end(s);
}

/* --- Verdicts --------------------------------------------------------------------------------- */

/* A token never writes its value. A write that it reports as not applied never appears. */
static void test_token_not_applied(void **state)
{
    (void)state;
    struct story *s = begin();
    struct kho_result lone = leave_in_doubt(s, 1, item_of("new"), N0);
    reach(s, 2, N1 | N2);
    expect_result(present(s, 2, "new", &lone), KHO_ENOTAPPLIED, KHO_NOT_APPLIED);
    expect_get(s, 3, N0 | N1, "old");
    expect_result(present(s, 0, "new", &lone), KHO_ENOTAPPLIED, KHO_NOT_APPLIED);
    story_end(s);
}

/* A rewrite does not count as a later write, whether a put or a delete follows it. */
static void test_token_after_rewrite(void **state)
{
    static const char *const later[] = {"later", NULL};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(later); i++) {
        struct story *s = begin();
        struct kho_result lone = leave_in_doubt(s, 1, item_of("new"), N0);
        expect_get(s, 2, N0 | N1, "new");
        expect_result(write_item(s, 3, item_of(later[i])), 0, KHO_APPLIED);
        expect_result(present(s, 0, "new", &lone), 0, KHO_APPLIED);
        story_end(s);
    }
}

/* A token needs no condition. It finds an applied write under one later write, but not two. */
static void test_token_applied(void **state)
{
    (void)state;
    struct story *s = begin();
    struct kho_version old = expect_get(s, 0, ALL_NODES, "old");
    struct kho_result mine = leave_in_doubt(s, 1, item_if("new", KHO_IF_VERSION, old), N0 | N1);
    for (unsigned later = 0; later < 2; later++) {
        struct kho_result verdict = present(s, 0, "new", &mine);
        expect_result(verdict, 0, KHO_APPLIED);
        expect_version(verdict.version, mine.version);
        assert_int_equal(verdict.value_len, 3);
        story_flush(s);
        story_expect_verified(s);
        story_put(s, "k", "later");
    }
    struct kho_result hidden = present(s, 0, "new", &mine);
    expect_result(hidden, KHO_EUNDECIDABLE, KHO_IN_DOUBT);
    assert_memory_equal(&hidden.token, &mine.token, sizeof mine.token);
    expect_get(s, 0, ALL_NODES, "later");
    story_end(s);
}

/* The token of an aged put knows its version, which is not its ballot. */
static void test_token_of_aged(void **state)
{
    (void)state;
    struct story *s = begin();
    const struct kho_version old = expect_get(s, 0, ALL_NODES, "old");
    struct kho_item item = item_if("new", KHO_IF_VERSION, old);
    aged_item_set(&item, old);
    const struct kho_result mine = leave_in_doubt(s, 1, item, N0 | N1);
    const struct kho_result verdict = present(s, 0, "new", &mine);
    expect_result(verdict, 0, KHO_APPLIED);
    assert_int_equal(verdict.version.writer, AGED_WRITER);
    expect_version(expect_get(s, 0, ALL_NODES, "new"), verdict.version);
    story_end(s);
}

/* The token of a copy knows the version that the copy keeps. */
static void test_token_of_copy(void **state)
{
    struct kho_version first = {1000, 5}, second = {2000, 5};
    (void)state;
    struct story *s = cas_begin(3, 3);
    struct kho_result lost = leave_in_doubt(s, 1, item_if("first", KHO_IF_NEWER, first), 0);
    expect_result(present(s, 0, "first", &lost), KHO_ENOTAPPLIED, KHO_NOT_APPLIED);
    expect_result(write_item(s, 0, item_if("first", KHO_IF_NEWER, first)), 0, KHO_APPLIED);
    struct kho_result kept = leave_in_doubt(s, 2, item_if("second", KHO_IF_NEWER, second), N0 | N1);
    struct kho_result verdict = present(s, 0, "second", &kept);
    expect_result(verdict, 0, KHO_APPLIED);
    expect_version(verdict.version, second);
    story_end(s);
}

/* Below the purge watermark, an absent key looks the same as one whose tombstone was purged. */
static void test_token_below_watermark(void **state)
{
    (void)state;
    struct story *s = cas_begin(3, 2);
    struct kho_result lost = leave_in_doubt(s, 1, item_of("new"), 0);
    for (unsigned node = 0; node < 3; node++)
        s->nodes[node].skew_ms = 2 * KHO_COUNTER_AHEAD_MS;
    next_epoch(s, 0, lost.version.counter);
    expect_result(present(s, 0, "new", &lost), KHO_EUNDECIDABLE, KHO_IN_DOUBT);
    story_end(s);
}

/* After an accepted loss of data, a write may have been applied although no record shows it. */
static void test_token_before_loss(void **state)
{
    (void)state;
    struct story *s = cas_begin(3, 2);
    struct kho_result lost = leave_in_doubt(s, 1, item_of("new"), 0);
    next_epoch(s, 0, 0);
    /* Set loss_epoch in the client's own copy of the map. */
    const struct map *map = client_map(s->client->client);
    kho_store32((uint8_t *)map->collections + 88, (uint32_t)map->epoch);
    expect_result(present(s, 0, "new", &lost), KHO_EUNDECIDABLE, KHO_IN_DOUBT);
    story_end(s);
}

/* Another collection takes over the name. A get follows it, but a token does not write there. */
static void test_other_collection_takes_name(void **state)
{
    struct call_result rename = {0};
    (void)state;
    struct story *s = begin();
    struct kho_result lost = leave_in_doubt(s, 1, item_of("new"), 0);
    assert_int_equal(story_create_copy(s, "fresh", "records"), 0);
    assert_int_equal(
        story_finish(s, &rename,
                     submit_collection_rename(&rename, s->admin, "fresh", "records", true, 0)),
        0);
    expect_get(s, 0, ALL_NODES, NULL);
    expect_result(present(s, 0, "new", &lost), KHO_EUNDECIDABLE, KHO_IN_DOUBT);
    expect_get(s, 2, ALL_NODES, NULL);
    story_end(s);
}

/* A write that another one overtakes finds that out within its call, and tries again. */
static void test_verdict_in_call(void **state)
{
    struct call_result plain, conditional;
    (void)state;
    struct story *s = begin();
    reach(s, 3, N1 | N2);
    struct version ballot = propose_to(s, 1, item_of("slow"), N0, 0, &plain);
    expect_result(write_item(s, 3, item_of("fast")), 0, KHO_APPLIED);
    reach(s, 1, ALL_NODES);
    struct kho_result retried = result_of(s, 1, &plain);
    expect_result(retried, 0, KHO_APPLIED);
    assert_true(retried.version.counter > ballot.counter);
    expect_version(expect_get(s, 0, ALL_NODES, "slow"), retried.version);
    story_run_ms(s, 500);

    propose_to(s, 2, item_if("late", KHO_IF_VERSION, retried.version), N0, 0, &conditional);
    struct kho_result winner = write_item(s, 3, item_if("won", KHO_IF_VERSION, retried.version));
    reach(s, 2, ALL_NODES);
    struct kho_result loser = result_of(s, 2, &conditional);
    expect_result(loser, KHO_ECHANGED, KHO_NOT_APPLIED);
    expect_version(loser.version, winner.version);
    story_end(s);
}

/* A write that a get has completed is not told that its own success changed the record. */
static void test_own_success(void **state)
{
    struct call_result call;
    (void)state;
    struct story *s = cas_begin(3, 3);
    struct version ballot = propose_to(s, 1, item_if_absent("mine"), N0, 0, &call);
    story_run_ms(s, 30);
    expect_get(s, 2, N0 | N1, "mine");
    fence(s, 2, counter_in(s, 0));
    reach(s, 1, ALL_NODES);
    struct kho_result result = result_of(s, 1, &call);
    expect_result(result, 0, KHO_APPLIED);
    assert_int_equal(result.version.counter, ballot.counter);
    story_end(s);
}

/* --- Ballots ---------------------------------------------------------------------------------- */

/* A write that was too slow for a fence draws its next ballot ahead of the clocks. */
static void test_slow_writer(void **state)
{
    struct call_result call;
    (void)state;
    struct story *s = begin();
    propose_to(s, 1, item_of("slow"), 0, 0, &call);
    story_run_ms(s, 400);
    for (unsigned node = 0; node < 3; node++)
        fence(s, node, counter_in(s, 0));
    reach(s, 1, ALL_NODES);
    struct kho_result result = result_of(s, 1, &call);
    expect_result(result, 0, KHO_APPLIED);
    assert_true(result.version.counter > counter_in(s, 400));
    assert_int_equal(observed(s, 1)->cas_retries, 1);

    /* A restore by time learns that date from the nodes, and a later write does not change it. */
    story_run_ms(s, 5000);
    expect_result(write_item(s, 0, item_of("prompt")), 0, KHO_APPLIED);
    assert_int_equal(node_stat(&s->nodes[0], STAT_dated_ahead_until_ms),
                     result.version.counter >> KHO_COUNTER_TIME_BITS);
    story_end(s);
}

/* A ballot that only one replica can promise is released, so the next writer need not wait. */
static void test_release(void **state)
{
    (void)state;
    struct story *s = begin();
    node_kill(&s->nodes[2]);
    fence(s, 1, counter_in(s, 5000));
    expect_result(write_item(s, 1, item_of("new")), 0, KHO_APPLIED);
    assert_int_equal(observed(s, 1)->cas_retries, 1);
    story_end(s);
}

/* A key stays writable if the replicas' versions are more than a day apart. */
static void test_far_ballot(void **state)
{
    (void)state;
    struct story *s = begin();
    uint64_t far = counter_in(s, 30 * KHO_COUNTER_AHEAD_MS);
    assert_int_equal(raw_write(&s->nodes[0], "k", "far", far, true), 0);
    node_kill(&s->nodes[2]);
    story_put(s, "k", "new");
    assert_true(expect_get(s, 1, ALL_NODES, "new").counter > far);
    story_end(s);
}

/* A replica that refuses an applied write because of another promise catches up. So does one that
 * lags while the epoch changes. */
static void test_refusing_replica_catches_up(void **state)
{
    (void)state;
    struct story *s = begin();
    fence(s, 2, counter_in(s, 5000));
    for (unsigned lagging = 0; lagging < 2; lagging++) {
        reach(s, 0, lagging ? N0 | N1 : ALL_NODES);
        struct kho_result result = write_item(s, 0, item_of("new"));
        if (lagging)
            next_epoch(s, 0, 0);
        reach(s, 0, ALL_NODES);
        story_flush(s);
        assert_true(story_probe(s, 2, "k").version.counter > result.version.counter);
        expect_version(expect_get(s, 1, N1 | N2, "new"), result.version);
    }
    story_end(s);
}

/* --- Epochs ----------------------------------------------------------------------------------- */

/* A proposal that meets a new epoch is not sent again. The write takes a new ballot. */
static void test_proposal_stays_in_its_epoch(void **state)
{
    struct call_result call;
    (void)state;
    struct story *s = begin();
    struct version ballot = propose_to(s, 1, item_of("new"), 0, 0, &call);
    next_epoch(s, 1, 0);
    reach(s, 1, ALL_NODES);
    struct kho_result result = result_of(s, 1, &call);
    expect_result(result, 0, KHO_APPLIED);
    assert_true(result.version.counter > ballot.counter);
    expect_version(expect_get(s, 0, ALL_NODES, "new"), result.version);
    story_end(s);
}

/* One promise in each of two epochs is no quorum. */
static void test_promises_of_two_epochs(void **state)
{
    struct call_result call;
    (void)state;
    struct story *s = begin();
    reach(s, 1, N0);
    write_begin(s, 1, item_of("new"), 1000, &call);
    story_run_ms(s, 50);
    reach(s, 1, 0);
    next_epoch(s, 1, 0);
    reach(s, 1, N1);
    expect_result(result_of(s, 1, &call), KHO_EDEADLINE, KHO_NOT_APPLIED);
    story_end(s);
}

/* During a rebalance, a write needs promises in both placements. A get rewrites a version that is
 * chosen only in the old placement. */
static void test_rebalance(void **state)
{
    struct call_result call = {0};
    struct placements placements;
    uint16_t nodes[REPLICA_INDEXES_MAX];
    char name[16];
    (void)state;
    struct story *s = cas_begin(4, 2);
    story_put(s, "k", "old");
    story_flush(s);
    uint32_t partition = raw_partition(s->cluster, "k");
    unsigned leaving = map_replica(client_map(s->client->client), partition, 0);
    unsigned staying = map_replica(client_map(s->client->client), partition, 1);
    memcpy(name, s->nodes[leaving].name, sizeof name);
    struct kho_node_change drain = {.verb = KHO_NODE_DRAIN, .name = name};
    assert_int_equal(story_change(s, drain), 0);
    placements_nodes(client_map(s->admin->client), partition, 3, nodes, &placements);
    unsigned joining = nodes[__builtin_ctz(placements_joining(placements))];

    reach(s, 0, 1u << leaving | 1u << staying);
    write_begin(s, 0, item_of("new"), 1000, &call);
    expect_result(result_of(s, 0, &call), KHO_EDEADLINE, KHO_NOT_APPLIED);
    expect_get(s, 1, 1u << leaving | 1u << staying | 1u << joining, "old");
    assert_int_equal(observed(s, 1)->cas_rewrites, 1);
    story_end(s);
}

/* --- Settling --------------------------------------------------------------------------------- */

static void settle_ended(struct client *client, struct settle *settle, struct kho_now now)
{
    const struct record *record = &settle->keys[0].record;
    (void)client, (void)now;
    assert_int_equal(settle->keys[0].status, 0);
    assert_true(version_compare(record->version, settle->keys[0].at_least) >= 0);
    snprintf((char *)settle->owner, 16, "%.*s.", (int)record->stored_len,
             record->stored_len > 0 ? (const char *)record->value : "");
}

static void settle_begin(struct story *s, struct settle *settle, struct settle_key *key,
                         char ret_value[16])
{
    *settle = (struct settle){.collection = 1,
                              .keys = key,
                              .count = 1,
                              .deadline_ns = CLIENT_NEVER,
                              .end = settle_ended,
                              .owner = ret_value};
    ret_value[0] = '\0';
    assert_int_equal(settle_start(s->client->client, settle, sim_client_now(s->client)), 0);
    sim_client_step_soon(s->client);
}

/* A settle rewrites a record to reach `at_least`, also across epochs. A stopped one is silent. */
static void test_settle(void **state)
{
    struct settle settle;
    char value[16];
    (void)state;
    struct story *s = begin();
    struct settle_key key = {(const uint8_t *)"k", 1, .at_least = {counter_in(s, 1000), 0}};
    settle_begin(s, &settle, &key, value);
    story_run_ms(s, 1);
    settle_stop(s->client->client, &settle);
    story_run_ms(s, 200);
    assert_string_equal(value, "");
    settle_begin(s, &settle, &key, value);
    next_epoch(s, 0, 0);
    story_run_ms(s, 200);
    assert_string_equal(value, "old.");
    assert_int_equal(observed(s, 0)->cas_rewrites, 1);
    assert_int_equal(observed(s, 0)->verbs[CLIENT_STAT - CLIENT_PUT].calls, 0);
    story_end(s);
}

/* A write whose reads of its parent have all failed proposes at once, while its reservation lasts.
 */
static void test_parent_read_fails(void **state)
{
    struct call_result call;
    (void)state;
    struct story *s = begin();
    leave_in_doubt(s, 1, item_of("lone"), N0);
    expect_get(s, 0, N0 | N1, "lone");
    write_begin(s, 0, item_of("new"), 0, &call);
    const struct key_op *key_op = run_to_state(s, &s->client->client->calls, KEY_OP_READING_PARENT);
    REPLICA_FOREACH (r, key_op)
        session_break(s->client->client, r->session, -ECONNRESET, sim_client_now(s->client));
    assert_int_equal(key_op->state, KEY_OP_PROPOSING);
    sim_client_step_soon(s->client);
    expect_result(result_of(s, 0, &call), 0, KHO_APPLIED);
    story_end(s);
}

/* A reader settles a new key whose only holder has promises far ahead, once it has relayed that
 * replica's clocks. */
static void test_settle_after_relay(void **state)
{
    static struct fake_crypto reader;
    struct cluster_options options = story_options();
    struct settle settle;
    char value[16];
    (void)state;
    options.clients = 2;
    struct story *s = story_begin(&options, 7);
    fake_crypto_init(&reader, KHO_ROLE_SERVICE, "reader", 0);
    story_grant(s, "reader", 1, KHO_RIGHT_LIST);
    sim_client_restart_as(s->client, &reader.crypto);
    expect_get(s, 0, ALL_NODES, NULL);
    expect_get(s, 1, ALL_NODES, NULL);
    struct kho_result lone = leave_in_doubt(s, 1, item_of("lone"), N0);
    s->nodes[0].skew_ms = 3600 * 1000;
    fence(s, 0, counter_in(s, 0));
    story_run_ms(s, 2000);
    struct settle_key key = {(const uint8_t *)"k", 1,
                             .at_least = {lone.version.counter, lone.version.writer}};
    settle_begin(s, &settle, &key, value);
    story_run_ms(s, 2000);
    assert_string_equal(value, "lone.");
    story_end(s);
}

/* If the only replica with the highest version has lost its value, a lower record is rewritten. */
static void test_lost_value(void **state)
{
    uint8_t lost[64];
    struct settle settle;
    char value[16];
    struct kho_item item = {.key = "k", .key_len = 1, .value = lost, .value_len = sizeof lost};
    (void)state;
    story_fill_value("lost", 0, lost);
    struct story *s = begin();
    struct kho_result lone = leave_in_doubt(s, 1, item, N0);
    story_corrupt(s, s->nodes[0].disk, lost, sizeof lost);
    struct settle_key key = {(const uint8_t *)"k", 1,
                             .at_least = {lone.version.counter, lone.version.writer}};
    settle_begin(s, &settle, &key, value);
    story_run_ms(s, 500);
    assert_string_equal(value, "old.");
    story_end(s);
}

/* A rewrite and a write of one client that follow the same counter get different ballots. */
static void test_ballots_differ(void **state)
{
    struct settle settle;
    char value[16];
    (void)state;
    struct story *s = cas_begin(3, 1);
    struct kho_version future = {counter_in(s, 1000), 0};
    struct settle_key key = {(const uint8_t *)"k", 1, .at_least = {future.counter, 0}};
    settle_begin(s, &settle, &key, value);
    run_to_state(s, &s->client->client->internal_calls, KEY_OP_PREPARING);
    expect_result(write_item(s, 0, item_if("new", KHO_IF_NEWER, future)), 0, KHO_APPLIED);
    story_run_ms(s, 200);
    assert_string_not_equal(value, "");
    expect_get(s, 0, ALL_NODES, "new");
    story_end(s);
}

/* Two successive writes of one client are raised to the same counter. Their ballots must differ,
 * because a replica of an insecure cluster promises an equal ballot again. */
static void test_raised_ballots_differ(void **state)
{
    struct version ballots[2];
    (void)state;
    struct story *s = cas_begin(3, 1);
    struct kho_version future = {counter_in(s, 5000), 0};
    reach(s, 0, 0);
    for (unsigned i = 0; i < 2; i++) {
        struct call_result call;
        write_begin(s, 0, item_if("new", KHO_IF_NEWER, future), 5, &call);
        ballots[i] = proposer_of(run_to_state(s, &s->client->client->calls, KEY_OP_PREPARING))
                         ->ballot.version;
        assert_int_equal(result_of(s, 0, &call).outcome, KHO_NOT_APPLIED);
    }
    assert_int_equal(ballots[0].counter, ballots[1].counter);
    assert_int_not_equal(ballots[0].writer, ballots[1].writer);
    story_end(s);
}

/* All replicas have a version at the limit of the counters, and then their clocks are set back. The
 * key stays writable, although its version is now above the limit that the clocks set. */
static void test_version_above_limit(void **state)
{
    (void)state;
    struct cluster_options options = story_insecure_options(); /* a limit clock would hide it */
    struct story *s = story_begin(&options, 7);
    uint64_t limit = version_counter_limit(node_now(&s->nodes[0]).wall_ms, 0);
    for (unsigned node = 0; node < 3; node++) {
        assert_int_equal(raw_write(&s->nodes[node], "k", "far", limit, true), 0);
        s->nodes[node].skew_ms = -3600 * 1000;
    }
    story_put(s, "k", "two");
    story_expect(s, "k", "two");
    story_end(s);
}

/* One replica has a version at the limit of the counters. The other clocks are a little behind, so
 * those replicas refuse a higher ballot until their limit has caught up. The write waits for that.
 */
static void test_version_at_limit(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    struct story *s = story_begin(&options, 74);
    story_put(s, "k", "one");
    s->nodes[1].skew_ms = s->nodes[2].skew_ms = -200;
    uint64_t limit = version_counter_limit(node_now(&s->nodes[0]).wall_ms, 0);
    assert_int_equal(raw_write(&s->nodes[0], "k", "far", limit, true), 0);
    node_kill(&s->nodes[2]);
    story_put(s, "k", "two");
    story_expect(s, "k", "two");
    story_end(s);
}

/* All clocks are set back by a week, which the client learns only from its next write. */
static void test_clocks_set_back(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    struct story *s = story_begin(&options, 74);
    story_put(s, "k", "one");
    story_flush(s);
    for (unsigned n = 0; n < 3; n++)
        s->nodes[n].skew_ms = -7 * 24 * 3600 * 1000;
    story_put(s, "new", "two");
    story_expect(s, "new", "two");
    story_end(s);
}

/* Lets the client hear clocks that are wrong by `skew_ms`, and then corrects them. */
static struct story *begin_with_corrected_clocks(int64_t skew_ms)
{
    struct story *s = cas_begin(3, 1);
    for (unsigned n = 0; n < 3; n++)
        s->nodes[n].skew_ms = skew_ms;
    for (unsigned down = 0; down < 3; down++) {
        expect_get(s, 0, ALL_NODES & ~(1u << down), NULL);
        reach(s, 0, ALL_NODES);
        story_run_ms(s, 1000);
    }
    for (unsigned n = 0; n < 3; n++)
        s->nodes[n].skew_ms = 0;
    return s;
}

/* A client has been idle since the clocks were an hour ahead. It asks for the time again, and does
 * not push the version and the promises into the future. */
static void test_old_clock_samples(void **state)
{
    (void)state;
    struct story *s = begin_with_corrected_clocks(3600 * 1000);
    story_run_ms(s, 120 * 1000);
    struct kho_result result = write_item(s, 0, item_of("new"));
    expect_result(result, 0, KHO_APPLIED);
    assert_true(result.version.counter < counter_in(s, 1000));
    story_end(s);
}

/* The clocks are an hour later than the client expects, as they are after it was suspended. Its
 * record must not look an hour old, because a retention period begins at the record's version. */
static void test_clocks_later_than_expected(void **state)
{
    (void)state;
    struct story *s = cas_begin(3, 1);
    for (unsigned n = 0; n < 3; n++)
        s->nodes[n].skew_ms = 3600 * 1000;
    uint64_t begun = counter_in(s, 0);
    struct kho_result result = write_item(s, 0, item_of("new"));
    expect_result(result, 0, KHO_APPLIED);
    assert_true(result.version.counter >= begun - version_counter_at(1000));
    story_end(s);
}

/* The loser of a race to create a key learns from a refusal that the key exists. It reads at once,
 * and does not queue for the reservation with all other losers. */
static void test_loser_does_not_wait(void **state)
{
    (void)state;
    struct call_result holder;
    struct story *s = cas_begin(3, 3);
    struct kho_result winner = write_item(s, 0, item_if_absent("first"));
    story_run_ms(s, 50);
    propose_to(s, 1, item_of("held"), 0, 200, &holder);
    struct kho_result loser = write_item(s, 2, item_if_absent("second"));
    expect_result(loser, KHO_ECHANGED, KHO_NOT_APPLIED);
    expect_version(loser.version, winner.version);
    assert_int_equal(observed(s, 2)->cas_retries, 1);
    result_of(s, 1, &holder);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_get_rewrites),
        cmocka_unit_test(test_get_passes_minority),
        cmocka_unit_test(test_get_asks_again),
        cmocka_unit_test(test_one_successor),
        cmocka_unit_test(test_stat_rewrites),
        cmocka_unit_test(test_condition_fails_against_chosen),
        cmocka_unit_test(test_token_not_applied),
        cmocka_unit_test(test_token_after_rewrite),
        cmocka_unit_test(test_token_applied),
        cmocka_unit_test(test_token_of_aged),
        cmocka_unit_test(test_token_of_copy),
        cmocka_unit_test(test_token_below_watermark),
        cmocka_unit_test(test_token_before_loss),
        cmocka_unit_test(test_other_collection_takes_name),
        cmocka_unit_test(test_verdict_in_call),
        cmocka_unit_test(test_own_success),
        cmocka_unit_test(test_slow_writer),
        cmocka_unit_test(test_release),
        cmocka_unit_test(test_loser_does_not_wait),
        cmocka_unit_test(test_far_ballot),
        cmocka_unit_test(test_refusing_replica_catches_up),
        cmocka_unit_test(test_proposal_stays_in_its_epoch),
        cmocka_unit_test(test_promises_of_two_epochs),
        cmocka_unit_test(test_rebalance),
        cmocka_unit_test(test_settle),
        cmocka_unit_test(test_parent_read_fails),
        cmocka_unit_test(test_settle_after_relay),
        cmocka_unit_test(test_lost_value),
        cmocka_unit_test(test_ballots_differ),
        cmocka_unit_test(test_raised_ballots_differ),
        cmocka_unit_test(test_version_at_limit),
        cmocka_unit_test(test_version_above_limit),
        cmocka_unit_test(test_clocks_set_back),
        cmocka_unit_test(test_old_clock_samples),
        cmocka_unit_test(test_clocks_later_than_expected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
