/* run_test.c: one ballot applies a client's waiting puts of a key, and each keeps its own version
 * and outcome (R8.12). The audit entries are in audited_requests_test.c. */
#include "tests/scenario/cas/cas_story.h"

enum { RUN_PUTS = 3 };

static const char *const values[RUN_PUTS] = {"first", "second", "third"};

static struct version version_of(struct kho_result result)
{
    return (struct version){result.version.counter, result.version.writer};
}

static void expect_below(struct version lower, struct version higher)
{
    assert_true(version_compare(lower, higher) < 0);
}

static struct key_op *key_op_of(struct story *s, const struct call_result *call)
{
    QUEUE_FOREACH (link, &s->client->client->calls) {
        struct kv_call *found = KHO_CONTAINER_OF(link, struct kv_call, call.link);
        if (found->call.done.call == call->call)
            return found->key_ops;
    }
    fail_msg("the call has ended");
    return NULL;
}

static void await_state(struct story *s, const struct call_result *call, enum key_op_state state)
{
    for (unsigned tries = 0; key_op_of(s, call)->state != state; tries++) {
        assert_true(tries < 20000);
        cluster_run(s->cluster, 5 * SIM_US);
    }
}

/* Makes a run of three calls. They wait behind a put that is cancelled before it is proposed, so
 * the run knows nothing about the key, and has just drawn its ballot when this returns. */
static void run_begin(struct story *s, struct call_result *ret_calls)
{
    struct call_result blocker;
    write_begin(s, 0, item_of("blocker"), 0, &blocker);
    for (unsigned i = 0; i < RUN_PUTS; i++)
        write_begin(s, 0, item_of(values[i]), 0, &ret_calls[i]);

    story_cancel(s, &blocker);
    await_state(s, &ret_calls[RUN_PUTS - 1], KEY_OP_PREPARING);
    assert_true(key_op_of(s, &ret_calls[0])->superseded);
    expect_result(result_of(s, 0, &blocker), KHO_ECANCELED, KHO_NOT_APPLIED);
}

/* Makes a run whose proposal reaches only `nodes`. Their acknowledgements do not arrive. */
static void run_propose(struct story *s, unsigned nodes, struct call_result *ret_calls)
{
    run_begin(s, ret_calls);
    await_state(s, &ret_calls[RUN_PUTS - 1], KEY_OP_PROPOSING);
    reach(s, 0, nodes);
    for (unsigned node = 0; node < 3; node++)
        vnet_block(s->cluster->net, 0, node, false, true);
    story_run_ms(s, 20);
}

static struct kho_result cancel(struct story *s, struct call_result *call)
{
    story_cancel(s, call);
    return result_of(s, 0, call);
}

/* Asks the second client for the verdict on a put in doubt. */
static struct kho_result resolve(struct story *s, const char *value, struct kho_result doubt)
{
    struct kho_item item = item_of(value);
    expect_result(doubt, KHO_EINDOUBT, KHO_IN_DOUBT);
    item.token = &doubt.token;
    return write_item(s, 1, item);
}

/* Returns how many ballots the first node has promised. */
static uint64_t promises(const struct story *s)
{
    return node_stat(&s->nodes[0], STAT_promises_given);
}

/* --- Forming runs ----------------------------------------------------------------------------- */

static void expect_few_ballots(size_t actor_len)
{
    enum { PUTS = 700 };
    static struct kho_item items[PUTS];
    static char texts[PUTS][8];
    struct story *s = cas_begin(3, 2);
    struct call_result call = {0};
    char actor[KHO_ACTOR_MAX + 1] = "";
    s->client->actor = memset(actor, 'a', actor_len);
    for (unsigned i = 0; i < PUTS; i++) {
        sprintf(texts[i], "%u", i);
        items[i] = item_of(texts[i]);
    }

    uint64_t before = promises(s);
    story_await(s, &call, submit_records(&call, s->client, CLIENT_PUT, "records", items, PUTS, 0));
    assert_in_range(promises(s) - before, 1, 8);

    for (unsigned i = 0; i < PUTS; i++) {
        struct kho_id hash = content_hash(texts[i], strlen(texts[i]));
        expect_result(call.results[i], 0, KHO_APPLIED);
        assert_memory_equal(call.results[i].hash, hash.bytes, sizeof hash.bytes);
        if (i > 0)
            expect_below(version_of(call.results[i - 1]), version_of(call.results[i]));
    }
    expect_version(expect_get(s, 1, ALL_NODES, "699"), call.results[PUTS - 1].version);

    /* The version of a superseded put is as outdated as that of any overwritten value. */
    struct kho_item late = item_if("late", KHO_IF_VERSION, call.results[PUTS - 2].version);
    expect_result(write_item(s, 1, late), KHO_ECHANGED, KHO_NOT_APPLIED);
    call_result_fini(&call);
    story_flush(s);
    story_expect_verified(s);
    story_end(s);
}

/* A batch of one key needs a ballot per 256 puts. Long actors fill a frame's labels earlier. */
static void a_batch_of_one_key_takes_few_ballots(void **state)
{
    (void)state;
    expect_few_ballots(0);
    expect_few_ballots(KHO_ACTOR_MAX);
}

/* A condition and a delete see the puts before them, and so divide the runs. */
static void conditions_and_deletes_keep_their_places(void **state)
{
    const struct kho_item items[] = {item_of("a"),        item_of("b"),       item_of("c"),
                                     item_if_absent("d"), item_of("e"),       item_of(NULL),
                                     item_if_absent("f"), item_if_absent("g")};
    const int statuses[] = {0, 0, 0, KHO_ECHANGED, 0, 0, 0, KHO_ECHANGED};
    struct call_result calls[KHO_COUNT_OF(items)];
    struct story *s = cas_begin(3, 2);
    (void)state;

    for (size_t i = 0; i < KHO_COUNT_OF(items); i++)
        write_begin(s, 0, items[i], 0, &calls[i]);
    for (size_t i = 0; i < KHO_COUNT_OF(items); i++)
        assert_int_equal(result_of(s, 0, &calls[i]).status, statuses[i]);
    expect_get(s, 1, ALL_NODES, "f");
    story_end(s);
}

/* A flush between two puts waits until every replica has the first one, or a later one. */
static void a_flush_divides_a_run(void **state)
{
    struct story *s = cas_begin(3, 1);
    struct call_result earlier, covered, later, flush = {0};
    (void)state;

    write_begin(s, 0, item_of("earlier"), 0, &earlier);
    write_begin(s, 0, item_of("covered"), 0, &covered);
    assert_int_equal(submit_flush(&flush, s->client, 0), 0);
    write_begin(s, 0, item_of("later"), 0, &later);
    story_cancel(s, &earlier);
    reach(s, 0, N0 | N1);

    struct version version = version_of(result_of(s, 0, &covered));
    assert_int_equal(result_of(s, 0, &later).status, 0);
    assert_false(flush.done);

    reach(s, 0, ALL_NODES);
    assert_int_equal(story_finish(s, &flush, 0), 0);
    assert_true(version_compare(story_probe(s, 2, "k").version, version) >= 0);
    call_result_fini(&earlier);
    story_end(s);
}

/* --- Versions --------------------------------------------------------------------------------- */

/* The key's record is just below the run's first ballot, so the run needs another one. */
static void a_run_stays_above_the_record(void **state)
{
    struct story *s = cas_begin(3, 1);
    struct call_result calls[RUN_PUTS];
    (void)state;

    reach(s, 0, 0);
    run_begin(s, calls);
    uint64_t counter = ballot_of(key_op_of(s, &calls[RUN_PUTS - 1]))->version.counter - 1;
    for (unsigned node = 0; node < 3; node++)
        assert_int_equal(raw_write(&s->nodes[node], "k", "rival", counter, true), 0);
    reach(s, 0, ALL_NODES);

    for (unsigned i = 0; i < RUN_PUTS; i++) {
        struct kho_result result = result_of(s, 0, &calls[i]);
        assert_int_equal(result.status, 0);
        assert_true(result.version.counter > counter);
    }
    story_end(s);
}

/* The client's next ballot would be the second counter of its millisecond. A feed's cursor can be
 * the first one, so the run must not reach back to that. */
static void a_run_stays_in_one_millisecond(void **state)
{
    struct story *s = cas_begin(3, 1);
    struct call_result blocker, calls[RUN_PUTS];
    (void)state;

    write_begin(s, 0, item_of("blocker"), 0, &blocker);
    for (unsigned i = 0; i < RUN_PUTS; i++)
        write_begin(s, 0, item_of(values[i]), 0, &calls[i]);
    s->client->client->ballot_serial = 1;
    reach(s, 0, 0); /* the run then begins in a later millisecond */
    story_run_ms(s, 5);
    reach(s, 0, ALL_NODES);
    assert_int_equal(result_of(s, 0, &blocker).status, 0);

    uint64_t lowest = result_of(s, 0, &calls[0]).version.counter;
    assert_true(lowest % version_counter_at(1) > 0);
    for (unsigned i = 1; i < RUN_PUTS; i++)
        assert_int_equal(result_of(s, 0, &calls[i]).version.counter / version_counter_at(1),
                         lowest / version_counter_at(1));
    story_end(s);
}

/* --- Puts that leave -------------------------------------------------------------------------- */

/* Before the proposal, any put can leave without a trace, and the others go on. */
static void a_put_leaves_before_the_proposal(void **state)
{
    (void)state;
    for (unsigned leaver = 0; leaver < RUN_PUTS; leaver++) {
        struct story *s = cas_begin(3, 2);
        struct call_result calls[RUN_PUTS];
        reach(s, 0, 0);
        run_begin(s, calls);
        expect_result(cancel(s, &calls[leaver]), KHO_ECANCELED, KHO_NOT_APPLIED);
        reach(s, 0, ALL_NODES);

        for (unsigned i = 0; i < RUN_PUTS; i++)
            if (i != leaver)
                expect_result(result_of(s, 0, &calls[i]), 0, KHO_APPLIED);
        expect_get(s, 1, ALL_NODES, leaver == 2 ? "second" : "third");
        story_end(s);
    }
}

/* A put that leaves a stored proposal is in doubt, and its token gives it its own version. If it is
 * the last one, the others learn that they are applied, and do not replace it. */
static void a_put_leaves_a_stored_proposal(void **state)
{
    (void)state;
    for (unsigned leaver = 0; leaver < RUN_PUTS; leaver++) {
        struct story *s = cas_begin(3, 2);
        struct call_result calls[RUN_PUTS];
        struct kho_result results[RUN_PUTS];
        run_propose(s, ALL_NODES, calls);
        struct kho_result doubt = cancel(s, &calls[leaver]);
        vnet_heal(s->cluster->net);

        for (unsigned i = 0; i < RUN_PUTS; i++)
            if (i != leaver)
                results[i] = result_of(s, 0, &calls[i]);
        results[leaver] = resolve(s, values[leaver], doubt);
        expect_version(results[leaver].version, doubt.version);

        struct kho_version stored = expect_get(s, 1, ALL_NODES, "third");
        for (unsigned i = 0; i < RUN_PUTS; i++) {
            expect_result(results[i], 0, KHO_APPLIED);
            assert_int_equal(results[i].version.counter, stored.counter - (RUN_PUTS - 1 - i));
        }
        story_end(s);
    }
}

/* The last put leaves a proposal that no replica gets. The others are then applied without it. */
static void the_last_put_leaves_a_lost_proposal(void **state)
{
    struct story *s = cas_begin(3, 2);
    struct call_result calls[RUN_PUTS];
    (void)state;

    run_propose(s, 0, calls);
    for (unsigned node = 0; node < 3; node++)
        fence(s, node, counter_in(s, 1));
    struct kho_result doubt = cancel(s, &calls[2]);
    vnet_heal(s->cluster->net);

    struct kho_result first = result_of(s, 0, &calls[0]), second = result_of(s, 0, &calls[1]);
    expect_result(first, 0, KHO_APPLIED);
    expect_below(version_of(doubt), version_of(first));
    expect_below(version_of(first), version_of(second));
    expect_version(expect_get(s, 1, ALL_NODES, "second"), second.version);
    expect_result(resolve(s, "third", doubt), KHO_ENOTAPPLIED, KHO_NOT_APPLIED);
    story_end(s);
}

/* --- Other writers and maps ------------------------------------------------------------------- */

/* The map changes before the acknowledgements arrive, and another client writes `overwrites` times.
 * The whole run is applied once, or else stays in doubt together. */
static void a_run_has_one_verdict(void **state)
{
    (void)state;
    for (unsigned overwrites = 0; overwrites <= 2; overwrites++) {
        struct story *s = cas_begin(3, 2);
        struct call_result calls[RUN_PUTS];
        run_propose(s, ALL_NODES, calls);
        uint64_t ballot = story_probe(s, 0, "k").version.counter;
        for (unsigned i = 0; i < overwrites; i++)
            assert_int_equal(write_item(s, 1, item_of("rival")).status, 0);
        next_epoch(s, 0, 0);
        vnet_heal(s->cluster->net);

        for (unsigned i = 0; i < RUN_PUTS; i++) {
            struct kho_result result = result_of(s, 0, &calls[i]);
            assert_int_equal(result.status, overwrites < 2 ? 0 : KHO_EUNDECIDABLE);
            assert_int_equal(result.outcome, overwrites < 2 ? KHO_APPLIED : KHO_IN_DOUBT);
            assert_int_equal(result.version.counter, ballot - (RUN_PUTS - 1 - i));
        }
        expect_get(s, 1, ALL_NODES, overwrites > 0 ? "rival" : "third");
        story_end(s);
    }
}

/* --- The host relay --------------------------------------------------------------------------- */

static struct {
    const struct call_result *calls;
    unsigned revoked;
    struct kho_result notes[RUN_PUTS];
} journal;

static bool may_propose(void *context, uint32_t index, const struct kho_result *doubt)
{
    unsigned put = (unsigned)((const struct call_result *)context - journal.calls);
    assert_true(index == 0 && put < RUN_PUTS);
    journal.notes[put] = *doubt;
    journal.notes[put].status = KHO_EINDOUBT;
    journal.notes[put].outcome = KHO_IN_DOUBT;
    return put != journal.revoked;
}

/* A relay notes a token for each put of a run, and leaves out one that is revoked (R19). */
static void a_relay_notes_each_put(void **state)
{
    (void)state;
    for (unsigned revoked = 0; revoked < RUN_PUTS; revoked++) {
        struct story *s = cas_begin(3, 2);
        struct call_result calls[RUN_PUTS];
        journal = (typeof(journal)){.calls = calls, .revoked = revoked};
        s->client->client->may_propose = may_propose;
        run_begin(s, calls);

        expect_result(result_of(s, 0, &calls[revoked]), KHO_ECANCELED, KHO_NOT_APPLIED);
        for (unsigned i = 0; i < RUN_PUTS; i++) {
            if (i == revoked)
                continue;
            struct kho_result result = result_of(s, 0, &calls[i]);
            struct kho_result verdict = resolve(s, values[i], journal.notes[i]);
            expect_result(result, 0, KHO_APPLIED);
            expect_result(verdict, 0, KHO_APPLIED);
            expect_version(verdict.version, result.version);
            expect_version(journal.notes[i].version, result.version);
        }
        story_end(s);
    }
}

/* Whichever allocation fails, including that of the run, each put is applied in its order. */
static void a_run_survives_a_lack_of_memory(void **state)
{
    (void)state;
    for (uint64_t failing = 1; failing <= 12; failing++) {
        struct story *s = cas_begin(3, 2);
        struct call_result blocker, calls[RUN_PUTS];
        write_begin(s, 0, item_of("blocker"), 0, &blocker);
        for (unsigned i = 0; i < RUN_PUTS; i++)
            write_begin(s, 0, item_of(values[i]), 0, &calls[i]);
        s->heaps[0].fail_in = failing;

        struct version previous = version_of(result_of(s, 0, &blocker));
        for (unsigned i = 0; i < RUN_PUTS; i++) {
            struct kho_result result = result_of(s, 0, &calls[i]);
            expect_result(result, 0, KHO_APPLIED);
            expect_below(previous, version_of(result));
            previous = version_of(result);
        }
        expect_get(s, 1, ALL_NODES, "third");
        story_end(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_batch_of_one_key_takes_few_ballots),
        cmocka_unit_test(conditions_and_deletes_keep_their_places),
        cmocka_unit_test(a_flush_divides_a_run),
        cmocka_unit_test(a_run_stays_above_the_record),
        cmocka_unit_test(a_run_stays_in_one_millisecond),
        cmocka_unit_test(a_put_leaves_before_the_proposal),
        cmocka_unit_test(a_put_leaves_a_stored_proposal),
        cmocka_unit_test(the_last_put_leaves_a_lost_proposal),
        cmocka_unit_test(a_run_has_one_verdict),
        cmocka_unit_test(a_relay_notes_each_put),
        cmocka_unit_test(a_run_survives_a_lack_of_memory),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
