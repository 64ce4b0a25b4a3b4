/* many_names_test.c: a map with many former names fits wherever maps are stored, and those names
 * never keep an admin from making room in a full one. */
#include "tests/scenario/lib/story.h"

#include <internal/base/family.h>
#include <internal/proto/map_grants.h>

#include "client/lib/erasure/receipt.h"
#include "client/lib/map/names.h"

enum { RECORDS = 1, EVENTS };

static struct story *s;
static struct call_result call;

static int finish(int submitted)
{
    return story_finish(s, &call, submitted);
}

static const struct map *admin_map(void)
{
    return client_map(s->admin->client);
}

static void begin(struct cluster_options options)
{
    options.level = KHO_SECURITY_ENFORCED;
    s = story_begin(&options, 1);
    assert_int_equal(finish(submit_map_refresh(&call, s->admin, 0)), 0);
}

/* Offers the cluster a full table of the names of past trials. */
static void adopt_trials(void)
{
    static struct name_row rows[NAME_ROWS_MAX];
    const uint64_t original = map_default_dataset(&s->cluster->id, RECORDS);
    for (uint64_t i = 0; i < NAME_ROWS_MAX; i++)
        rows[i] = (struct name_row){.hash = 1000 + i, .dataset = family_copy_id(original, 2 * i)};
    assert_int_equal(finish(submit_names_adopt(&call, s->admin, rows, NAME_ROWS_MAX)), 0);
}

static void etcd_the_nodes_and_a_receipt_hold_a_full_table(void **state)
{
    (void)state;
    struct cluster_options options;
    cluster_options_init(&options);
    options.etcd = true;
    begin(options);
    story_put(s, "42", "An");
    assert_int_equal(finish(submit_set_authority(&call, s->admin, NULL, 10000)), 0);
    adopt_trials();

    struct map map;
    size_t len;
    const uint8_t *value = vetcd_value(s->cluster->etcd, &len);
    assert_int_equal(map_decode(value, len, &map), 0);
    assert_int_equal(names_room(&map), NAMES_ROWS_PER_COLLECTION);
    const size_t count = map.names.count;

    node_kill(&s->nodes[0]);
    story_start(s, 0);
    assert_int_equal(shard_map(s->nodes[0].shards[0].shard)->names.count, count);

    const struct kho_item item = {.key = "42", .key_len = 2};
    const struct kho_erasure erasure = {.collection = "records", .items = &item, .count = 1};
    story_await(s, &call, submit_erase(&call, s->admin, &erasure, 60000));
    assert_int_equal(call.status, 0);
    assert_int_equal(KHO_CONTAINER_OF(call.receipt, struct receipt, view)->map.names.count, count);
    call_result_fini(&call);
    story_end(s);
}

/* Begins with a placement that leaves only a few KiB of the map. */
static void begin_almost_full(void)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.nodes = options.replicas = 5;
    options.partitions = 8192;
    options.filler_collections = 40;
    begin(options);
}

/* Creates collections until that is refused, and returns their number. */
static unsigned fill_map(void)
{
    for (unsigned count = 0;; count++) {
        char name[16];
        snprintf(name, sizeof name, "more%u", count);
        const int status = story_create(s, name);
        if (status != 0) {
            assert_int_equal(status, KHO_ETOOLARGE);
            return count;
        }
    }
}

static void a_full_map_forgets_no_name(void **state)
{
    (void)state;
    begin_almost_full();
    assert_int_equal(finish(submit_collection_rename(&call, s->admin, "events", "log", false, 0)),
                     0);
    adopt_trials();
    assert_in_range(admin_map()->names.count, 2, NAME_ROWS_MAX - 1);
    const uint64_t epoch = admin_map()->epoch;
    adopt_trials();
    assert_int_equal(admin_map()->epoch, epoch);

    const size_t count = admin_map()->names.count;
    assert_true(fill_map() > 0);
    assert_int_equal(admin_map()->names.count, count);
    assert_int_equal(story_create(s, "events"), -ENOTUNIQ);
    assert_int_equal(finish(submit_collection_delete(&call, s->admin, "log", 0)), 0);
    story_end(s);
}

static void a_full_map_allows_withdrawals_and_drops(void **state)
{
    (void)state;
    begin_almost_full();
    const struct kho_collection_info quarantine = {.name = "records", .quarantined = 1};
    story_grant(s, "tax", RECORDS, KHO_RIGHT_READ);
    story_grant(s, "tax", EVENTS, KHO_RIGHT_READ);
    story_grant(s, "police", EVENTS, KHO_RIGHT_READ);
    assert_int_equal(
        finish(submit_collection_set(&call, s->admin, &quarantine, KHO_SET_QUARANTINED, 0)), 0);
    fill_map();

    /* Revocations take the map into its reserve, where nothing else may grow. */
    for (uint8_t key = 1; admin_map()->length < KHO_MAP_SIZE_MAX - MAP_RESERVE_BYTES + 512; key++) {
        const struct kho_security_change change = {.action = KHO_SECURITY_REVOKE,
                                                   .revocation = {{key}, FAKE_FOREVER_S}};
        assert_int_equal(story_security_change(s->admin, change), 0);
    }

    struct kho_security_change withdrawal = {.action = KHO_SECURITY_REMOVE_GRANT,
                                             .grant = {.service = "tax"}};
    for (uint32_t id = RECORDS; id <= EVENTS; id++) {
        withdrawal.grant.collection = id;
        assert_int_equal(story_security_change(s->admin, withdrawal), 0);
    }

    /* The quarantine leaves a ledger beside the two rows, so this drop enlarges the map. */
    const size_t length = admin_map()->length;
    assert_int_equal(finish(submit_collection_delete(&call, s->admin, "records", 0)), 0);
    assert_true(admin_map()->length > length);
    assert_int_equal(finish(submit_collection_drop(&call, s->admin, "events", 0)), 0);
    assert_int_equal(finish(submit_collection_delete(&call, s->admin, "kho.trash.2", 0)), 0);
    assert_int_equal(admin_map()->names.count, 4);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(etcd_the_nodes_and_a_receipt_hold_a_full_table),
        cmocka_unit_test(a_full_map_forgets_no_name),
        cmocka_unit_test(a_full_map_allows_withdrawals_and_drops),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
