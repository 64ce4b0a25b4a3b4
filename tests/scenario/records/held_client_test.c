/* held_client_test.c: what a client does with a collection that is under a legal hold (R14). */
#include "tests/scenario/cas/cas_story.h"

static int finish(struct sim_client *client, struct call_result *result, int submitted)
{
    assert_int_equal(submitted, 0);
    assert_true(call_result_wait(result, client, 60 * SIM_S));
    int status = result->status;
    call_result_fini(result);
    return status;
}

/* The last client is the admin, so the others learn of the change only from the nodes. */
static void set_hold(struct story *s, int held)
{
    struct call_result r = {0};
    struct sim_client *admin = client_of(s, s->cluster->options.clients - 1);
    const struct kho_collection_info settings = {.name = "records", .held = held};
    assert_int_equal(
        finish(admin, &r, submit_collection_set(&r, admin, &settings, KHO_SET_HOLD, 5000)), 0);
}

static void expect_write(struct story *s, const char *key, const char *value, int status)
{
    struct outcome got =
        story_write(s, s->client, value != NULL ? CLIENT_PUT : CLIENT_DEL, key, value, NULL, 0);
    assert_int_equal(got.status, status);
    assert_int_equal(got.outcome, status == 0 ? KHO_APPLIED : KHO_NOT_APPLIED);
}

/* One replica lacks the record and would store a write. None is sent, so none is in doubt. */
static void run_writes(bool secured)
{
    struct cluster_options options;
    struct fake_crypto service;
    cluster_options_init(&options);
    options.clients = 2;
    options.level = secured ? KHO_SECURITY_ENFORCED : KHO_SECURITY_OFF;
    fake_crypto_init(&service, KHO_ROLE_SERVICE, "tax", 0);
    struct story *s = story_begin(&options, 1);
    if (secured)
        story_grant(s, "tax", 1, KHO_RIGHT_WRITE);
    story_put(s, "deleted", "old");
    expect_write(s, "deleted", NULL, 0);
    story_flush(s);
    node_kill(&s->nodes[2]);
    story_put(s, "k", "evidence");
    story_put(s, "other", "evidence");
    story_put(s, "read", "evidence");
    story_put(s, "written", "evidence");
    set_hold(s, 1);
    sim_client_restart_as(s->client, secured ? &service.crypto : NULL);
    story_start(s, 2);
    expect_write(s, "k", "forged", KHO_EHELD);
    expect_write(s, "other", NULL, KHO_EHELD);
    expect_write(s, "new", "value", 0);
    expect_write(s, "new", "again", KHO_EHELD);
    expect_write(s, "deleted", "new", 0);
    /* The two remaining replicas disagree, so each of these needs a rewrite. */
    node_kill(&s->nodes[1]);
    story_expect(s, "read", "evidence");
    expect_write(s, "written", "forged", KHO_EHELD);
    story_expect(s, "k", "evidence");
    story_expect(s, "other", "evidence");
    set_hold(s, 0);
    expect_write(s, "k", NULL, 0);
    story_end(s);
}

static void test_writes(void **state)
{
    (void)state;
    run_writes(false);
    run_writes(true);
}

/* A false condition is reported as usual, so that a mirror can skip what it has already copied. A
 * write that was in doubt before the hold still gets its verdict. */
static void test_conditions_and_verdicts(void **state)
{
    (void)state;
    struct story *s = cas_begin(3, 3);
    struct kho_item retry = item_of("first");
    struct kho_result doubt = leave_in_doubt(s, 1, retry, N0 | N1);
    set_hold(s, 1);
    retry.token = &doubt.token;
    expect_result(write_item(s, 0, retry), 0, KHO_APPLIED);
    expect_result(write_item(s, 0, item_if_absent("second")), KHO_ECHANGED, KHO_NOT_APPLIED);
    expect_result(write_item(s, 0, item_if("second", KHO_IF_VERSION, doubt.version)), KHO_EHELD,
                  KHO_NOT_APPLIED);
    expect_get(s, 0, ALL_NODES, "first");
    story_end(s);
}

/* A held collection can be renamed, but neither dropped nor displaced by another. */
static void test_drop_and_take_over(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 2);
    struct sim_client *c = s->client;
    struct call_result r = {0};
    set_hold(s, 1);
    assert_int_equal(finish(c, &r, submit_collection_rename(&r, c, "events", "records", true, 0)),
                     KHO_EHELD);
    assert_int_equal(finish(c, &r, submit_collection_rename(&r, c, "records", "r", false, 0)), 0);
    assert_int_equal(finish(c, &r, submit_collection_drop(&r, c, "r", 0)), KHO_EHELD);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_writes),
        cmocka_unit_test(test_conditions_and_verdicts),
        cmocka_unit_test(test_drop_and_take_over),
    };
    return cmocka_run_group_tests_name("held_client", tests, NULL, NULL);
}
