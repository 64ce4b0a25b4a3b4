/* settings_test.c: the settings of a collection, and the time by which its records expire. */
#include <internal/base/quantities.h>

#include "tests/scenario/lib/story.h"

static const struct kho_collection_info permits = {.name = "permits",
                                                   .separator = -1,
                                                   .retention_s = 90 * DAY_S,
                                                   .keep_deletes_s = 7 * DAY_S,
                                                   .expiry = 1};

static int create(struct story *s, struct kho_collection_info settings)
{
    struct call_result r = {0};
    return story_finish(s, &r, submit_collection_create_with(&r, s->admin, &settings, 5000));
}

static int set(struct story *s, struct kho_collection_info settings, unsigned which)
{
    struct call_result r = {0};
    return story_finish(s, &r, submit_collection_set(&r, s->admin, &settings, which, 5000));
}

static void expect_settings(struct story *s, const char *name, uint32_t retention_s, bool expiry)
{
    struct map_collection collection;
    const struct map *map = client_map(s->admin->client);
    int index = map_collection_by_name(map, name);
    assert_true(index >= 0);
    map_collection(map, (uint32_t)index, &collection);
    assert_int_equal(collection.retention_s, retention_s);
    assert_int_equal(collection.keep_deletes_s, permits.keep_deletes_s);
    assert_int_equal(collection.expiry, expiry);
}

/* A change of one setting keeps the others, and so do all other changes of the map. */
static void test_settings_are_kept(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 1);
    struct call_result r = {0};
    assert_int_equal(create(s, permits), 0);
    expect_settings(s, "permits", permits.retention_s, true);
    const struct kho_collection_info change = {.name = "permits", .retention_s = DAY_S};
    assert_int_equal(set(s, change, KHO_SET_RETENTION), 0);
    uint64_t epoch = client_map(s->admin->client)->epoch;
    assert_int_equal(set(s, change, KHO_SET_RETENTION), 0);
    assert_int_equal(client_map(s->admin->client)->epoch, epoch);
    assert_int_equal(story_finish(s, &r, submit_collection_drop(&r, s->admin, "events", 0)), 0);
    const struct kho_node_change hand_over = {.verb = KHO_NODE_SET_AUTHORITY,
                                              .name = s->nodes[1].name};
    assert_int_equal(story_change(s, hand_over), 0);
    assert_int_equal(
        story_finish(s, &r, submit_collection_rename(&r, s->admin, "permits", "p", false, 0)), 0);
    expect_settings(s, "p", DAY_S, true);
    assert_int_equal(set(s, (struct kho_collection_info){.name = "p"}, KHO_SET_EXPIRY), 0);
    expect_settings(s, "p", DAY_S, false);
    assert_int_equal(set(s, change, KHO_SET_RETENTION), KHO_ENOCOLLECTION);
    story_end(s);
}

/* Queries the nodes, and returns how many days the cluster time is ahead of the true time. */
static uint64_t days_ahead(struct story *s)
{
    struct call_result r = {0};
    uint64_t time_ms;
    assert_int_equal(story_finish(s, &r, submit_status(&r, s->admin, 0)), 0);
    assert_int_equal(client_cluster_time(s->admin->client, sim_client_now(s->admin), &time_ms), 0);
    return (time_ms + DAY_MS / 2 - s->cluster->wall_ms) / DAY_MS;
}

/* Neither the client's clock nor that of one node moves the time by which records expire. */
static void test_cluster_time(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 4);
    uint64_t time_ms;
    s->admin->skew_ms = 9 * DAY_MS;
    s->nodes[0].skew_ms = 5 * DAY_MS;
    assert_int_equal(days_ahead(s), 0);
    s->nodes[1].skew_ms = 3 * DAY_MS;
    assert_int_equal(days_ahead(s), 3);
    node_kill(&s->nodes[1]);
    assert_int_equal(days_ahead(s), 0);
    node_kill(&s->nodes[2]);
    story_run_ms(s, 1000);
    assert_int_equal(client_cluster_time(s->admin->client, sim_client_now(s->admin), &time_ms),
                     KHO_EUNAVAILABLE);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_settings_are_kept),
        cmocka_unit_test(test_cluster_time),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
