/* hold_test.c: nodes protect the copy of a legal hold from services, admins and maps, and libkho
 * refuses to erase what it preserves (R14.7). Many requests are hand-made, as an attacker's are. */
#include <internal/base/family.h>

#include "tests/scenario/cas/cas_story.h"
#include "tests/scenario/security/access_rig.h"

#define HOLD KHO_HOLD_PREFIX "17.a"

static struct story *s;
static uint32_t hold; /* its id */
static struct fake_crypto tax_keys;
static struct sim_client *tax; /* the service "tax" */
static bool of_copy;           /* the next hold is of a copy of the collection */
static struct raw raw;         /* its connection to node 0 */

static int state_set(enum kho_collection_state state)
{
    struct call_result call = {0};
    const struct kho_collection_info settings = {.name = HOLD, .state = (uint8_t)state};
    int status = wait_status(s->client, &call,
                             submit_collection_set(&call, s->client, &settings, KHO_SET_STATE, 0));
    story_run_ms(s, 100);
    return status;
}

static int hold_create(const char *name, int separator)
{
    struct call_result call = {0};
    struct map_collection source = {0};
    assert_true(map_find_collection(first_map(s->cluster), RECORDS, &source));
    uint64_t dataset = of_copy ? family_copy_id(source.dataset, 2) : source.dataset;
    const struct kho_collection_info settings = {.name = name,
                                                 .separator = separator,
                                                 .unaudited = 1,
                                                 .kind = KHO_COLLECTION_HOLD,
                                                 .state = KHO_COLLECTION_FILLING,
                                                 .dataset = dataset};
    return wait_status(s->client, &call,
                       submit_collection_create_with(&call, s->client, &settings, 0));
}

/* Runs a call on one record of the hold, and returns its status. A get must find "evidence". */
static int hold_call(struct sim_client *client, enum client_verb verb, const char *key)
{
    struct call_result call = {0};
    struct kho_item item = {.key = key, .key_len = strlen(key)};
    if (verb == CLIENT_PUT) {
        item.value = "evidence";
        item.value_len = 8;
    }
    assert_int_equal(submit_records(&call, client, verb, HOLD, &item, 1, 10000), 0);
    assert_true(call_result_wait(&call, client, 60 * SIM_S));
    int status = call.results[0].status;
    if (verb == CLIENT_GET && status == 0) {
        assert_int_equal(call.results[0].value_len, 8);
        assert_memory_equal(call.results[0].value, "evidence", 8);
    }
    call_result_fini(&call);
    return status;
}

/* Fills a hold with "42/name" while node 0 is down, so that node 0 lacks the record. */
static void hold_begin_on(uint32_t nodes, int separator)
{
    struct cluster_options options = secured(KHO_SECURITY_ENFORCED);
    struct map_collection created;
    options.has_separator = true;
    options.clients = 2;
    options.nodes = nodes;
    s = story_begin(&options, 5);
    story_put(s, "42/name", "An");
    story_put(s, "421/name", "Binh");
    assert_int_equal(hold_create(HOLD, separator), 0);
    const struct map *map = client_map(s->client->client);
    map_collection(map, (uint32_t)map_collection_by_name(map, HOLD), &created);
    assert_false(created.unaudited);
    hold = created.id;
    story_run_ms(s, 100);
    node_kill(&s->nodes[0]);
    assert_int_equal(hold_call(s->client, CLIENT_PUT, "42/name"), 0);
    sim_client_restart_as(s->client, &s->cluster->admin.crypto); /* it forgets its retained write */
    story_start(s, 0);
    fake_crypto_init(&tax_keys, KHO_ROLE_SERVICE, "tax", 0);
    tax = client_of(s, 1);
    sim_client_restart_as(tax, &tax_keys.crypto);
    open_as(s, &raw, &tax_keys);
}

static void hold_begin(int separator)
{
    hold_begin_on(3, separator);
}

static void hold_end(void)
{
    raw_close(&raw);
    story_end(s);
}

static int write_status(struct raw *connection, const char *value)
{
    struct message m = {.type = WIRE_WRITE};
    add_record(&m, make_record(s, hold, "42/name", value));
    return status_of(ask(connection, &m), 0);
}

/* Sends what libkho sends for a put with KHO_IF_NEWER: an earlier origin, and an even writer id. */
static int backdated_write_status(struct raw *connection)
{
    uint8_t lineage[KHO_LINEAGE_SIZE];
    struct record record = make_record(s, hold, "42/name", "forged");
    lineage_encode((struct lineage){.origin = {record.version.counter - 1, 2}}, lineage);
    record.lineage = lineage;
    record.version.writer = 2;

    struct message m = {.type = WIRE_WRITE};
    add_record(&m, record);
    return status_of(ask(connection, &m), 0);
}

static int boundary_status(struct raw *connection)
{
    struct message m =
        erase_of((struct erasure_request){.kind = ERASURE_BOUNDARY, .collection = hold});
    return ask(connection, &m).header.status;
}

static int erase(const char *key, unsigned flags)
{
    struct call_result call = {0};
    const struct kho_item item = {.key = key, .key_len = strlen(key)};
    const struct kho_erasure erasure = {"records", &item, 1, .flags = flags};
    assert_int_equal(submit_erase(&call, tax, &erasure, 100000), 0);
    assert_true(call_result_wait(&call, tax, 120 * SIM_S));
    int status = call.status;
    call_result_fini(&call);
    return status;
}

/* Even the replica that lacks the record refuses a service that has every right. That service can
 * still read the record if only that replica and one other are up. */
static void no_grant_lets_a_service_write(void **state)
{
    (void)state;
    hold_begin(CLUSTER_SEPARATOR);
    story_grant(s, "tax", hold, KHO_RIGHTS_ALL);
    story_run_ms(s, 100);
    assert_int_equal(write_status(&raw, "forged"), KHO_EDENIED);
    assert_int_equal(hold_call(tax, CLIENT_GET, "42/name"), KHO_EDENIED);
    assert_int_equal(state_set(KHO_COLLECTION_LIVE), 0);
    assert_int_equal(write_status(&raw, "forged"), KHO_EDENIED);
    assert_int_equal(write_status(&raw, NULL), KHO_EDENIED);
    assert_int_equal(boundary_status(&raw), KHO_EDENIED);
    node_kill(&s->nodes[2]);
    sim_client_restart_as(tax, &tax_keys.crypto);
    assert_int_equal(hold_call(tax, CLIENT_GET, "42/name"), 0);
    assert_int_equal(observed(s, 1)->cas_rewrites, 1);
    hold_end();
}

/* An admin cannot change a sealed hold either, but its reads and repairs go on. */
static void an_admin_only_repairs_a_sealed_hold(void **state)
{
    struct raw admin;
    (void)state;
    hold_begin(CLUSTER_SEPARATOR);
    assert_int_equal(state_set(KHO_COLLECTION_LIVE), 0);
    open_as(s, &admin, &s->cluster->admin);
    assert_int_equal(write_status(&admin, "forged"), KHO_EHELD);
    assert_int_equal(write_status(&admin, NULL), KHO_EHELD);
    assert_int_equal(backdated_write_status(&admin), KHO_EHELD);
    assert_int_equal(boundary_status(&admin), KHO_EHELD);
    raw_close(&admin);
    assert_int_equal(hold_call(s->client, CLIENT_PUT, "new"), KHO_EHELD);
    assert_int_equal(hold_call(s->client, CLIENT_DEL, "42/name"), KHO_EHELD);
    node_kill(&s->nodes[2]);
    assert_int_equal(hold_call(s->client, CLIENT_GET, "42/name"), 0);
    assert_int_equal(observed(s, 0)->cas_rewrites, 1);
    story_start(s, 2);
    story_run_ms(s, 5000);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    hold_end();
}

/* The right `erase` on the source finds a held record on a single replica, but gets no value. */
static void an_erasure_stops_at_a_held_record(void **state)
{
    (void)state;
    hold_begin(CLUSTER_SEPARATOR);
    story_grant(s, "tax", RECORDS, KHO_RIGHT_ERASE);
    assert_int_equal(state_set(KHO_COLLECTION_LIVE), 0);
    assert_int_equal(read_status(&raw, s, hold), KHO_EDENIED);
    assert_int_equal(write_status(&raw, NULL), KHO_EDENIED);
    node_kill(&s->nodes[2]);
    assert_int_equal(erase("42/name", 0), KHO_EHELD);
    assert_int_equal(erase("42/other", KHO_ERASE_GROUPS), KHO_EHELD);
    story_expect(s, "42/name", "An");
    assert_int_equal(erase("42/other", 0), KHO_ENOTFOUND);
    assert_int_equal(erase("42/other", KHO_ERASE_ACCEPT_ABSENT), 0);
    assert_int_equal(erase("421", KHO_ERASE_GROUPS), 0);
    story_expect(s, "421/name", NULL);
    assert_int_equal(state_set(KHO_COLLECTION_TRASHED), 0);
    assert_int_equal(erase("42/name", 0), 0);
    story_expect(s, "42/name", NULL);
    hold_end();
}

/* Seals the hold `delay_ms` after the start of an erasure. Returns the erasure's status. */
static int erase_beside_seal(uint64_t delay_ms)
{
    struct call_result call = {0};
    const struct kho_item item = {.key = "42/name", .key_len = strlen("42/name")};
    const struct kho_erasure erasure = {"records", &item, 1, .flags = 0};
    assert_int_equal(submit_erase(&call, tax, &erasure, 100000), 0);
    story_run_ms(s, delay_ms);
    assert_int_equal(state_set(KHO_COLLECTION_LIVE), 0);
    assert_true(call_result_wait(&call, tax, 120 * SIM_S));
    int status = call.status;
    call_result_fini(&call);
    return status;
}

/* A hold that is sealed during the deletes would find no entry, so the erasure must not succeed. */
static void a_hold_that_is_sealed_after_the_search_fails_the_erasure(void **state)
{
    unsigned refused_late = 0;
    (void)state;
    for (int delay_ms = 0, status = KHO_EHELD; status == KHO_EHELD; delay_ms += 2) {
        hold_begin(CLUSTER_SEPARATOR);
        story_grant(s, "tax", RECORDS, KHO_RIGHT_ERASE);
        story_run_ms(s, 20000);
        assert_int_equal(erase("421/name", 0), 0);

        status = erase_beside_seal((uint64_t)delay_ms);
        assert_true(status == 0 || status == KHO_EHELD);
        refused_late += status == KHO_EHELD &&
                        story_read(s, s->client, CLIENT_STAT, "42/name", 0).status == KHO_ENOTFOUND;
        assert_int_equal(hold_call(s->client, CLIENT_GET, "42/name"), 0);
        hold_end();
    }
    assert_true(refused_late > 0);
}

/* The erasure of the original reaches a restored copy, so a hold of that stops it too. */
static void a_hold_of_a_copy_stops_the_erasure_of_its_original(void **state)
{
    of_copy = true;
    an_erasure_stops_at_a_held_record(state);
    of_copy = false;
}

/* A take-over can give the source a separator that the hold lacks. */
static void a_hold_without_groups_stops_the_erasure_of_a_group(void **state)
{
    (void)state;
    hold_begin(-1);
    story_grant(s, "tax", RECORDS, KHO_RIGHT_ERASE);
    assert_int_equal(state_set(KHO_COLLECTION_LIVE), 0);
    assert_int_equal(erase("42", KHO_ERASE_GROUPS), KHO_EHELD);
    assert_int_equal(erase("421", KHO_ERASE_GROUPS), 0);
    hold_end();
}

static bool is_on_nodes_1_and_2(uint32_t collection, const char *key)
{
    const struct map *map = first_map(s->cluster);
    uint32_t partition = locate(s, collection, key).partition;
    return map_is_replica_in_any_placement(map, partition, 3, 1) &&
           map_is_replica_in_any_placement(map, partition, 3, 2);
}

static void start_as_suspect(unsigned node)
{
    assert_true(damage_garbage_after_log(&s->sim, s->nodes[node].disk, 0, 6000));
    story_start(s, node);
    assert_int_equal(node_stat(&s->nodes[node], STAT_suspect), 1);
    story_run_ms(s, 10000);
}

/* A suspect replica may have lost a held record, so it counts only if all replicas respond (R3). */
static void a_suspect_does_not_prove_that_a_key_is_not_held(void **state)
{
    (void)state;
    hold_begin_on(4, CLUSTER_SEPARATOR);
    story_grant(s, "tax", RECORDS, KHO_RIGHT_ERASE);
    assert_int_equal(state_set(KHO_COLLECTION_LIVE), 0);

    /* Choose a key that keeps its quorum in the source, but not in the hold. */
    char key[16] = "k";
    for (int i = 0; !is_on_nodes_1_and_2(hold, key) || is_on_nodes_1_and_2(RECORDS, key); i++) {
        assert_true(i < 1000);
        snprintf(key, sizeof key, "k%d", i);
    }
    story_put(s, key, "Chi");
    story_fill(s, "r", 20);
    story_run_ms(s, 500);

    node_kill(&s->nodes[1]);
    node_kill(&s->nodes[2]);
    start_as_suspect(1);
    assert_int_equal(erase(key, 0), KHO_EUNAVAILABLE);
    story_expect(s, key, "Chi");

    start_as_suspect(2);
    assert_int_equal(erase(key, 0), 0);
    story_expect(s, key, NULL);
    hold_end();
}

/* Pushes a map in which the byte at `offset` in the entry of the hold, the last one, is `value`. */
static int push_changed(size_t offset, uint8_t value, uint64_t epochs_ahead)
{
    const struct map *map = first_map(s->cluster);
    uint8_t *bytes = raw_map_forge(map, map->epoch + epochs_ahead, 0);
    bytes[(size_t)(map->table - map->bytes) - KHO_MAP_COLLECTION + offset] = value;
    memcpy(bytes + 32, map_hash(bytes, map->length).bytes, 16);
    int status = raw_map_push(&s->nodes[0], bytes, map->length);
    free(bytes);
    return status;
}

/* The next map must keep a sealed hold or release it. A node that has missed maps cannot know. */
static void only_a_release_ends_a_hold(void **state)
{
    enum { NAME = 0, ID = 64, KIND = 120, STATE = 121 };
    struct call_result call = {0};
    (void)state;
    s = begin(KHO_SECURITY_OFF, 5);
    assert_int_equal(hold_create(HOLD, -1), 0);
    assert_int_equal(state_set(KHO_COLLECTION_TRASHED), -EPERM);
    assert_int_equal(state_set(KHO_COLLECTION_LIVE), 0);
    assert_int_equal(state_set(KHO_COLLECTION_FILLING), KHO_EHELD);
    assert_int_equal(
        wait_status(s->client, &call, submit_collection_drop(&call, s->client, HOLD, 0)),
        KHO_EHELD);
    assert_int_equal(push_changed(ID, 200, 1), KHO_EMAPLIMIT);
    assert_int_equal(push_changed(NAME, 'x', 1), KHO_EMAPLIMIT);
    assert_int_equal(push_changed(KIND, KHO_COLLECTION_ORDINARY, 1), KHO_EMAPLIMIT);
    assert_int_equal(push_changed(STATE, KHO_COLLECTION_FILLING, 1), KHO_EMAPLIMIT);
    assert_int_equal(state_set(KHO_COLLECTION_TRASHED), 0);
    assert_int_equal(push_changed(KIND, KHO_COLLECTION_ORDINARY, 1), KHO_EMAPLIMIT);
    assert_int_equal(push_changed(KIND, KHO_COLLECTION_ORDINARY, 2), 0);
    story_end(s);
}

static void the_number_of_holds_is_limited(void **state)
{
    char name[32];
    (void)state;
    s = begin(KHO_SECURITY_OFF, 5);
    assert_int_equal(hold_create(HOLD, -1), 0);
    for (int i = 1; i <= KHO_HOLDS_MAX; i++) {
        snprintf(name, sizeof name, KHO_HOLD_PREFIX "17.%d", i);
        assert_int_equal(hold_create(name, -1), i < KHO_HOLDS_MAX ? 0 : KHO_ETOOLARGE);
    }
    assert_int_equal(state_set(KHO_COLLECTION_LIVE), 0);
    assert_int_equal(state_set(KHO_COLLECTION_TRASHED), 0);
    assert_int_equal(hold_create(name, -1), 0);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(no_grant_lets_a_service_write),
        cmocka_unit_test(an_admin_only_repairs_a_sealed_hold),
        cmocka_unit_test(an_erasure_stops_at_a_held_record),
        cmocka_unit_test(a_hold_that_is_sealed_after_the_search_fails_the_erasure),
        cmocka_unit_test(a_hold_of_a_copy_stops_the_erasure_of_its_original),
        cmocka_unit_test(a_hold_without_groups_stops_the_erasure_of_a_group),
        cmocka_unit_test(a_suspect_does_not_prove_that_a_key_is_not_held),
        cmocka_unit_test(only_a_release_ends_a_hold),
        cmocka_unit_test(the_number_of_holds_is_limited),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
