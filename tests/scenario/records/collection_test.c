/* collection_test.c: a deleted collection is permanently gone. This holds for clients that still
 * write to it, on a node that missed the drop, after a restart, and if its name is reused. A
 * dropped or replaced one can come back. */
#include "client/lib/base/context.h"
#include "tests/scenario/lib/story.h"

enum { FILLED = 40 };

/* Deletes a collection, bypassing the trash. */
static int drop(struct story *s, struct sim_client *sim_client, const char *name)
{
    struct call_result a = {0};
    assert_int_equal(submit_collection_delete(&a, sim_client, name, 10000), 0);
    assert_true(call_result_wait(&a, sim_client, 60 * SIM_S));
    int status = a.status;
    call_result_fini(&a);
    assert_false(s->sim.failed);
    return status;
}

static uint32_t id_of(const struct story *s, const char *name)
{
    struct map_collection collection;
    const struct map *map = client_map(s->admin->client);
    int index = map_collection_by_name(map, name);
    assert_true(index >= 0);
    map_collection(map, (uint32_t)index, &collection);
    return collection.id;
}

static void expect_records(struct story *s, uint64_t count)
{
    for (unsigned i = 0; i < 3; i++)
        assert_int_equal(node_stat(&s->nodes[i], STAT_records), count);
}

/* The records of a dropped collection are removed. They do not reappear in a new collection of the
 * same name, even after a restart. */
static void test_gone(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 1);
    story_fill(s, "a", FILLED);
    story_flush(s);
    uint32_t id = id_of(s, "records");
    assert_int_equal(drop(s, s->admin, "records"), 0);
    story_run_ms(s, 1000);
    expect_records(s, 0);
    assert_int_equal(story_read(s, s->client, CLIENT_GET, "a1", 0).status, KHO_ENOCOLLECTION);
    assert_int_equal(story_write(s, s->client, CLIENT_PUT, "a1", "v", NULL, 0).outcome,
                     KHO_NOT_APPLIED);
    assert_int_equal(drop(s, s->admin, "records"), KHO_ENOCOLLECTION);
    assert_int_equal(story_create(s, "records"), 0);
    story_admit(s, "records");
    assert_true(id_of(s, "records") > id);
    story_run_ms(s, 1000); /* the service has only just looked for the name */
    story_expect(s, "a1", NULL);
    story_put(s, "a1", "new!");
    story_flush(s);
    for (unsigned i = 0; i < 3; i++) {
        node_kill(&s->nodes[i]);
        story_start(s, i);
    }
    expect_records(s, 1);
    story_expect(s, "a1", "new!");
    story_expect(s, "a2", NULL);
    story_expect_verified(s);
    story_end(s);
}

/* A collection id is never reused, even if the collection with the highest id was dropped. */
static void test_ids(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 2);
    story_put(s, "a", "1"); /* makes the client fetch a map */
    uint32_t highest = id_of(s, "events");
    for (unsigned i = 0; i < 5; i++) {
        assert_int_equal(story_create(s, "again"), 0);
        assert_true(id_of(s, "again") > highest);
        highest = id_of(s, "again");
        assert_int_equal(drop(s, s->admin, "again"), 0);
    }
    story_end(s);
}

/* A node that was down during the drop still has the old records. It discards them when it gets the
 * map, although the name has been reused. Reads that depend on this node do not return them. */
static void test_node_missed_drop(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 3);
    story_fill(s, "a", FILLED);
    story_flush(s);
    node_kill(&s->nodes[2]);
    assert_int_equal(drop(s, s->admin, "records"), 0);
    assert_int_equal(story_create(s, "records"), 0);
    story_admit(s, "records");
    story_expect(s, "a0", NULL); /* a get follows the name, unlike a put */
    story_put(s, "a0", "new!");
    story_start(s, 2);
    assert_int_equal(node_stat(&s->nodes[2], STAT_records), FILLED);
    assert_int_equal(story_repair(s, NULL), 0);
    expect_records(s, 1);
    story_expect_verified(s);
    node_kill(&s->nodes[0]);
    story_expect(s, "a0", "new!");
    story_expect(s, "a1", NULL);
    story_end(s);
}

/* Writes in flight during a drop end with a clear status, and any of their data that reached a node
 * is removed too. */
static void test_writes_in_flight(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 4);
    struct call_result a = {0};
    struct kho_item item = {.key = "k", .key_len = 1, .value = "v", .value_len = 1};
    story_put(s, "before", "v");
    for (unsigned i = 0; i < 3; i++)
        vdisk_faults(s->nodes[i].disk)->write_ns = 100 * SIM_MS;
    assert_int_equal(submit_records(&a, s->client, CLIENT_PUT, "records", &item, 1, 20000), 0);
    story_run_ms(s, 5);
    assert_int_equal(drop(s, s->admin, "records"), 0);
    story_await(s, &a, 0);
    if (a.results[0].status != 0) {
        assert_true(a.results[0].status == KHO_ENOCOLLECTION ||
                    a.results[0].status == KHO_EINDOUBT);
    }
    call_result_fini(&a);
    story_run_ms(s, 3000);
    expect_records(s, 0);
    story_end(s);
}

/* Two admins drop a collection at once, and both succeed. An admin with an outdated map can drop a
 * collection that was created since, and a second drop reports that it does not exist. */
static void test_two_admins(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 5);
    struct sim_client *second = story_add_admin(s);
    struct call_result a = {0}, b = {0};
    story_run_ms(s, 100);
    assert_int_equal(submit_collection_drop(&a, s->admin, "events", 10000), 0);
    assert_int_equal(submit_collection_drop(&b, second, "events", 10000), 0);
    story_await(s, &a, 0);
    assert_true(call_result_wait(&b, second, 60 * SIM_S));
    assert_int_equal(a.status, 0);
    assert_int_equal(b.status, 0);
    call_result_fini(&a);
    call_result_fini(&b);
    assert_int_equal(story_create(s, "young"), 0);
    assert_int_equal(drop(s, second, "young"), 0);
    assert_int_equal(drop(s, second, "young"), KHO_ENOCOLLECTION);
    story_expect_verified(s);
    story_end(s);
}

static int name_collection(struct story *s, const char *name, const char *to, bool take_over)
{
    struct call_result a = {0};
    return story_finish(s, &a, submit_collection_rename(&a, s->admin, name, to, take_over, 10000));
}

/* A new collection is renamed to "records", and takes that name from a collection that is in use. A
 * read finds the record of one of the two, a listing does not mix them, and queued writes to one
 * key all complete. */
static void test_name_taken_over(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 6);
    struct sim_client *service = &s->cluster->clients[cluster_client_add(s->cluster)];
    struct call_result puts[3] = {0}, get = {0}, page = {0}, next = {0};
    struct kho_item item = {.key = "k", .key_len = 1, .value = "late", .value_len = 4};
    char old[32];
    story_put(s, "k", "old");
    story_fill(s, "r", 20);
    assert_int_equal(story_create_copy(s, "fresh", "records"), 0);
    story_admit(s, "fresh");
    item.value = "new";
    item.value_len = 3;
    story_await(s, &puts[0], submit_records(&puts[0], s->client, CLIENT_PUT, "fresh", &item, 1, 0));
    call_result_fini(&puts[0]);
    assert_int_equal(name_collection(s, "fresh", "records", false), KHO_ECOLLECTIONEXISTS);
    assert_int_equal(name_collection(s, "events", "records", true), -ENOTUNIQ);
    assert_int_equal(name_collection(s, "records", "fresh", true), -ENOTUNIQ);
    assert_int_equal(name_collection(s, "absent", "records", true), KHO_ENOCOLLECTION);
    assert_int_equal(submit_list(&page, service, "records", NULL, 5, 0, 10000), 0);
    assert_true(call_result_wait(&page, service, 60 * SIM_S));
    assert_false(page.list_done);
    snprintf(old, sizeof old, KHO_TRASH_PREFIX "%u", id_of(s, "records"));

    /* Slow disks keep the writes in flight while the name is taken over. */
    for (unsigned i = 0; i < 3; i++)
        vdisk_faults(s->nodes[i].disk)->write_ns = 100 * SIM_MS;
    for (unsigned i = 0; i < KHO_COUNT_OF(puts); i++)
        assert_int_equal(submit_records(&puts[i], service, CLIENT_PUT, "records", &item, 1, 30000),
                         0);
    assert_int_equal(name_collection(s, "fresh", "records", true), 0);
    assert_int_equal(submit_records(&get, service, CLIENT_GET, "records", &item, 1, 30000), 0);
    for (unsigned i = 0; i < KHO_COUNT_OF(puts); i++) {
        assert_true(call_result_wait(&puts[i], service, 60 * SIM_S));
        int status = puts[i].results[0].status;
        assert_true(status == 0 || status == KHO_ECOLLECTIONGONE || status == KHO_EINDOUBT);
        call_result_fini(&puts[i]);
    }
    assert_true(call_result_wait(&get, service, 60 * SIM_S));
    assert_int_equal(get.results[0].status, 0);
    call_result_fini(&get);
    assert_int_equal(submit_list(&next, service, "records", &page.next_cursor, 5, 0, 10000), 0);
    assert_true(call_result_wait(&next, service, 60 * SIM_S));
    assert_int_equal(next.status, KHO_ECOLLECTIONGONE);
    call_result_fini(&page);
    call_result_fini(&next);
    for (unsigned i = 0; i < 3; i++)
        vdisk_faults(s->nodes[i].disk)->write_ns = 200 * SIM_US;
    story_run_ms(s, 15000); /* a rare write takes up to 150 times as long as a typical one */
    story_expect(s, "k", "new");
    story_expect(s, "r3", NULL);
    assert_int_equal(drop(s, s->admin, old), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    expect_records(s, 1);
    story_end(s);
}

/* A collection that has taken over a name cannot tell that a write to its predecessor has failed.
 */
static void test_token_after_take_over(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 7);
    story_put(s, "k", "old");
    story_flush(s);
    for (unsigned i = 0; i < 3; i++)
        vdisk_faults(s->nodes[i].disk)->write_ns = 300 * SIM_MS;
    struct outcome put = story_write(s, s->client, CLIENT_PUT, "k", "new", NULL, 50);
    assert_int_equal(put.status, KHO_EINDOUBT);
    for (unsigned i = 0; i < 3; i++)
        vdisk_faults(s->nodes[i].disk)->write_ns = 200 * SIM_US;
    story_run_ms(s, 2000);
    assert_int_equal(story_write(s, s->client, CLIENT_PUT, "k", "new", &put.token, 0).status, 0);
    assert_int_equal(story_create_copy(s, "fresh", "records"), 0);
    story_admit(s, "fresh");
    assert_int_equal(name_collection(s, "fresh", "records", true), 0);
    story_expect(s, "k", NULL);
    assert_int_equal(story_write(s, s->client, CLIENT_PUT, "k", "new", &put.token, 0).status,
                     KHO_EUNDECIDABLE);
    story_expect(s, "k", NULL);
    story_end(s);
}

static struct map_collection entry_of(const struct story *s, uint32_t id)
{
    struct map_collection collection;
    assert_true(map_find_collection(client_map(s->admin->client), id, &collection));
    return collection;
}

/* A name's data set continues through a drop, and a collection that returns beside its successor
 * begins a new one. An open client follows the name each time. */
static void test_data_sets(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 8);
    struct sim_client *service = &s->cluster->clients[cluster_client_add(s->cluster)];
    struct call_result r = {0};
    story_put(s, "k", "old");
    assert_int_equal(story_read(s, service, CLIENT_GET, "k", 0).status, 0);
    const uint64_t dataset = entry_of(s, 1).dataset;
    assert_int_equal(story_finish(s, &r, submit_collection_drop(&r, s->admin, "records", 0)), 0);
    assert_string_equal(entry_of(s, 1).name, "kho.trash.1");
    assert_string_equal(entry_of(s, 1).former_name, "records");
    assert_int_equal(story_read(s, service, CLIENT_GET, "k", 0).status, KHO_ENOCOLLECTION);

    assert_int_equal(story_create(s, "records"), 0);
    story_admit(s, "records");
    uint32_t second = id_of(s, "records");
    assert_int_equal(entry_of(s, second).dataset, dataset);
    assert_int_equal(story_read(s, service, CLIENT_GET, "k", 0).status, KHO_ENOTFOUND);
    assert_int_equal(name_collection(s, "kho.trash.1", "records", false), KHO_ECOLLECTIONEXISTS);
    assert_int_equal(name_collection(s, "kho.trash.01", "records", true), KHO_ENOCOLLECTION);
    assert_int_equal(name_collection(s, "kho.trash.1", "records", true), 0);
    assert_int_equal(entry_of(s, 1).state, KHO_COLLECTION_LIVE);
    assert_int_equal(story_read(s, service, CLIENT_GET, "k", 0).status, 0);

    assert_int_equal(name_collection(s, entry_of(s, second).name, "beside", false), 0);
    assert_int_not_equal(entry_of(s, second).dataset, dataset);
    assert_int_equal(entry_of(s, 1).dataset, dataset);

    /* A data set never has two collections in use, and an incomplete one bypasses the trash. */
    struct kho_collection_info copy = {.name = "copy", .separator = -1, .dataset = dataset};
    assert_int_equal(story_finish(s, &r, submit_collection_create_with(&r, s->admin, &copy, 0)),
                     KHO_ECOLLECTIONEXISTS);
    copy.state = KHO_COLLECTION_FILLING;
    assert_int_equal(story_finish(s, &r, submit_collection_create_with(&r, s->admin, &copy, 0)), 0);
    uint32_t filling = id_of(s, "copy");
    copy.state = KHO_COLLECTION_LIVE;
    assert_int_equal(
        story_finish(s, &r, submit_collection_set(&r, s->admin, &copy, KHO_SET_STATE, 0)),
        KHO_ECOLLECTIONEXISTS);
    assert_int_equal(story_finish(s, &r, submit_collection_drop(&r, s->admin, "copy", 0)), 0);
    assert_int_equal(map_collection_by_id(client_map(s->admin->client), filling), -1);
    story_end(s);
}

static void set_state(struct story *s, enum kho_collection_state state)
{
    const struct kho_collection_info settings = {.name = "records", .state = (uint8_t)state};
    struct call_result r = {0};
    assert_int_equal(
        story_finish(s, &r, submit_collection_set(&r, s->admin, &settings, KHO_SET_STATE, 0)), 0);
}

static int copy_record(struct sim_client *mirror, const char *key)
{
    const struct kho_item item = {
        .key = key, .key_len = strlen(key), .condition = KHO_IF_NEWER, .version = {1000, 1}};
    struct call_result r = {0};
    assert_int_equal(submit_records(&r, mirror, CLIENT_PUT, "records", &item, 1, 30000), 0);
    assert_true(call_result_wait(&r, mirror, 60 * SIM_S));
    int status = r.results[0].status;
    call_result_fini(&r);
    return status;
}

/* A mirror writes to its copy after the promotion, first with the outdated map and then with the
 * new one. */
static void test_late_copy_is_refused(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 10);
    set_state(s, KHO_COLLECTION_MIRRORED);
    struct sim_client *mirror = story_add_admin(s);
    mirror->client->copy_into_live = false;
    assert_int_equal(copy_record(mirror, "early"), 0);
    set_state(s, KHO_COLLECTION_LIVE);
    assert_true(client_map(mirror->client)->epoch < client_map(s->admin->client)->epoch);
    assert_int_equal(copy_record(mirror, "late"), KHO_ECOLLECTIONGONE);
    assert_int_equal(copy_record(mirror, "later"), KHO_ECOLLECTIONGONE);
    story_run_ms(s, 1000);
    expect_records(s, 1);
    story_end(s);
}

/* An admin with an outdated map empties the trash after another has brought the collection back. */
static void test_undrop_wins_over_deletion(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 9);
    struct sim_client *late = story_add_admin(s);
    struct call_result r = {0};
    story_put(s, "k", "old");
    assert_int_equal(submit_collection_drop(&r, late, "records", 0), 0);
    assert_true(call_result_wait(&r, late, 60 * SIM_S));
    call_result_fini(&r);
    assert_int_equal(name_collection(s, "kho.trash.1", "records", false), 0);
    (void)drop(s, late, "kho.trash.1");
    story_run_ms(s, 1000);
    story_expect(s, "k", "old");
    story_end(s);
}

/* A name that another admin has freed can be used by a client that has not seen that change. Only
 * a relative may be renamed to it. */
static void test_name_freed_unseen(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 1);
    struct sim_client *other = story_add_admin(s);
    assert_int_equal(story_create(s, "drafts"), 0);
    assert_int_equal(drop(s, other, "drafts"), 0);
    assert_true(id_of(s, "drafts") > 0);
    assert_int_equal(story_create(s, "drafts"), 0);
    assert_int_equal(story_create_copy(s, "copy", "drafts"), 0);
    assert_int_equal(drop(s, other, "drafts"), 0);
    assert_true(id_of(s, "drafts") > 0);
    assert_int_equal(name_collection(s, "copy", "drafts", false), 0);
    assert_int_equal(drop(s, other, "drafts"), 0);
    assert_int_equal(name_collection(s, "records", "drafts", false), -ENOTUNIQ);
    assert_int_equal(story_create(s, "drafts"), 0);
    assert_int_equal(story_create(s, "drafts"), KHO_ECOLLECTIONEXISTS);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_gone),
        cmocka_unit_test(test_ids),
        cmocka_unit_test(test_node_missed_drop),
        cmocka_unit_test(test_writes_in_flight),
        cmocka_unit_test(test_two_admins),
        cmocka_unit_test(test_name_taken_over),
        cmocka_unit_test(test_token_after_take_over),
        cmocka_unit_test(test_data_sets),
        cmocka_unit_test(test_late_copy_is_refused),
        cmocka_unit_test(test_undrop_wins_over_deletion),
        cmocka_unit_test(test_name_freed_unseen),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
