/* full_cluster_test.c: a cluster whose disks, indexes or quotas are full refuses only new data
 * (R4).
 */
#include "node/store/state/state.h"
#include "tests/scenario/lib/story.h"

#include <stdio.h>

#include <internal/base/placeholder.h>
#include <internal/base/quantities.h>

enum { SEGMENT_BYTES = 2 * MIB, RESERVE_BYTES = 4 * SEGMENT_BYTES };
enum { BATCH = 16, KEY_BYTES_MAX = 1000, VALUE_BYTES_MAX = 20000, RECORDS_MAX = 200000 };

/* The sizes of numbered records. Neither their keys nor their values compress. */
struct shape {
    size_t key_len, value_len;
};
static const struct shape large = {8, VALUE_BYTES_MAX}, long_keyed = {KEY_BYTES_MAX, 200};

static struct cluster_options small_options(uint32_t members, uint32_t standbys)
{
    struct cluster_options options = story_options();
    options.nodes = members + standbys;
    options.standbys = standbys;
    options.replicas = (uint8_t)members;
    options.shards = 1;
    options.segment_bytes = SEGMENT_BYTES;
    options.reserve_bytes = RESERVE_BYTES;
    return options;
}

static void randomise(uint64_t seed, uint8_t *bytes, size_t len)
{
    struct kho_random generator;
    kho_random_init(&generator, seed);
    for (size_t i = 0; i < len; i += 8)
        kho_store64(bytes + i, kho_random_next(&generator));
}

/* Calls `verb` on BATCH records, whose numbers are (first + i) * stride % count. Returns the first
 * error, or 0. */
static int call_batch(struct story *s, enum client_verb verb, struct shape shape, uint64_t first,
                      uint64_t stride, uint64_t count)
{
    static uint8_t bytes[BATCH][KEY_BYTES_MAX + VALUE_BYTES_MAX];
    struct kho_item items[BATCH];
    struct call_result call = {0};
    for (uint32_t i = 0; i < BATCH; i++) {
        randomise((first + i) * stride % count + 1, bytes[i], shape.key_len + shape.value_len);
        items[i] = (struct kho_item){.key = bytes[i], .key_len = shape.key_len};
        items[i].value = verb == CLIENT_PUT ? bytes[i] + shape.key_len : NULL;
        items[i].value_len = verb == CLIENT_PUT ? shape.value_len : 0;
    }

    story_await(s, &call, submit_records(&call, s->client, verb, "records", items, BATCH, 0));
    int status = call.status;
    for (size_t i = 0; i < call.count && status == 0; i++)
        status = call.results[i].status;
    call_result_fini(&call);
    return status;
}

/* Puts records until they are refused, and returns how many were acknowledged. */
static uint32_t fill(struct story *s, struct shape shape)
{
    uint32_t count = 0;
    while (call_batch(s, CLIENT_PUT, shape, count, 1, RECORDS_MAX) == 0) {
        count += BATCH;
        assert_true(count < RECORDS_MAX);
    }
    story_run_ms(s, 1100);
    return count;
}

static void limit_disk(struct story *s, unsigned node, uint64_t segments)
{
    vdisk_faults(s->nodes[node].disk)->space_max = RESERVE_BYTES + segments * SEGMENT_BYTES + MIB;
}

static void expect_put_fails(struct story *s, const char *key, int status)
{
    struct outcome put = story_call(s, CLIENT_PUT, key, "1");
    assert_int_equal(put.status, status);
    assert_int_equal(put.outcome, KHO_NOT_APPLIED);
}

static uint64_t next_counter(struct story *s)
{
    return version_counter_at(node_now(&s->nodes[0]).wall_ms + 11000);
}

/* Has only the last node store a record, like a put that was under way when the others filled. */
static void put_in_doubt(struct story *s, const char *key)
{
    assert_int_equal(raw_write(&s->nodes[2], key, "doubtful", next_counter(s), true), 0);
}

/* Returns the status of a service's write to n1 that claims to be a rewrite. */
static int claim_rewrite(struct story *s, const char *key)
{
    uint8_t body[RAW_WRITE_MAX], lineage[KHO_LINEAGE_SIZE];
    const struct record record = {.collection = 1,
                                  .key = (const uint8_t *)key,
                                  .key_len = (uint16_t)strlen(key),
                                  .version = {next_counter(s), 3},
                                  .value = (const uint8_t *)"1",
                                  .raw_len = 1,
                                  .stored_len = 1,
                                  .hash = content_hash("1", 1),
                                  .lineage = lineage};
    lineage_encode((struct lineage){.origin = {record.version.counter - 1, 2}}, lineage);

    const struct crypto *admin = s->cluster->raw_crypto;
    s->cluster->raw_crypto = s->client->crypto;
    int status = raw_request(&s->nodes[1], raw_partition(s->cluster, key), WIRE_WRITE, 0, body,
                             record_encode(&record, body));
    s->cluster->raw_crypto = admin;
    return status;
}

static void expect_erasure_completes(struct story *s, const char *key)
{
    const struct kho_item item = {.key = key, .key_len = strlen(key)};
    const struct kho_erasure erasure = {"records", &item, 1, .flags = KHO_ERASE_ACCEPT_ABSENT};
    struct call_result call = {0};
    story_await(s, &call, submit_erase(&call, s->admin, &erasure, 0));
    for (int i = 0; call.status == 0 && call.receipt->state != KHO_RECEIPT_COMPLETE; i++) {
        struct call_result previous = call;
        assert_true(i < 60);
        story_run_ms(s, 1000);
        call = (struct call_result){0};
        story_await(s, &call,
                    submit_receipt_advance(&call, s->admin, previous.receipt, KHO_ERASE_NOW, 0));
        call_result_fini(&previous);
    }
    assert_int_equal(story_finish(s, &call, 0), 0);
}

static void expect_node_joins(struct story *s, enum kho_node_verb verb)
{
    char address[32];
    snprintf(address, sizeof address, "n3:%u", VNET_PORT + 3);
    struct kho_node_change change = {.verb = verb, .name = "n3", .address = address, .weight = 1};
    if (verb == KHO_NODE_REPLACE) {
        change.name = "n1";
        change.replacement = "n3";
    }
    assert_int_equal(story_change(s, change), 0);
    (void)story_repair(s, NULL); /* a dead node makes it fail, although its move ends */
    assert_int_equal(client_map(s->admin->client)->partitions_rebalancing, 0);
}

/* Has the admin write one record, and returns the record's status. */
static int write_item(struct story *s, enum client_verb verb, const char *collection,
                      struct kho_item item)
{
    struct call_result call = {0};
    story_await(s, &call, submit_records(&call, s->admin, verb, collection, &item, 1, 0));
    const int status = call.results[0].status;
    call_result_fini(&call);
    return status;
}

/* Checks that the full replica n1 stops a placeholder, which the others have room for. */
static void expect_placeholder_fails(struct story *s, int status)
{
    const struct kho_item item = {
        .key = "new", .key_len = 3, .condition = KHO_IF_NEWER, .version = {PLACEHOLDER_COUNTER, 0}};
    assert_int_equal(write_item(s, CLIENT_DEL, "records", item), status);
    assert_int_equal(story_call(s, CLIENT_GET, "new", NULL).version.counter, 0);
}

/* Creates a hold, and puts large values into it until they fail with `status`. Returns how many it
 * has taken. */
static uint32_t fill_hold(struct story *s, uint32_t count_max, int status)
{
    static const uint8_t value[600 << 10];
    struct call_result call = {0};
    struct map_collection records;
    assert_true(map_find_collection(client_map(s->admin->client), 1, &records));
    const struct kho_collection_info hold = {.name = KHO_HOLD_PREFIX "case.1",
                                             .separator = -1,
                                             .kind = KHO_COLLECTION_HOLD,
                                             .state = KHO_COLLECTION_FILLING,
                                             .dataset = records.dataset};
    assert_int_equal(
        story_finish(s, &call, submit_collection_create_with(&call, s->admin, &hold, 0)), 0);

    uint32_t count = 0;
    for (; count < count_max; count++) {
        const struct kho_item item = {.key = &count,
                                      .key_len = sizeof count,
                                      .value = value,
                                      .value_len = status != 0 ? sizeof value : 10,
                                      .condition = KHO_IF_NEWER,
                                      .version = {next_counter(s) - version_counter_at(20000), 2}};
        const int written = write_item(s, CLIENT_PUT, hold.name, item);
        story_run_ms(s, 100);
        if (written != 0) {
            assert_int_equal(written, status);
            break;
        }
    }
    return count;
}

/* Checks a full cluster whose key "kept" is on all replicas. Puts fail with `status`. */
static void expect_only_new_data_refused(struct story *s, int status)
{
    static const char *const doubtful[] = {"kept", "absent"};
    expect_put_fails(s, "new", status);

    /* The service can write, so it claims its rewrites first, and must then attest them. */
    node_kill(&s->nodes[0]);
    for (size_t i = 0; i < KHO_COUNT_OF(doubtful); i++) {
        put_in_doubt(s, doubtful[i]);
        story_expect(s, doubtful[i], "doubtful");
    }
    assert_int_equal(story_call(s, CLIENT_DEL, "absent", NULL).status, 0);

    story_start(s, 0);
    story_run_ms(s, 6000);
    put_in_doubt(s, "unread");
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    expect_erasure_completes(s, "unknown");
    expect_erasure_completes(s, "kept");

    put_in_doubt(s, "unmoved");
    expect_node_joins(s, KHO_NODE_ADD);
}

/* Returns a cluster that puts have filled. Its nodes have room for 4, 12 and 20 segments. */
static struct story *begin_with_full_disks(void)
{
    struct cluster_options options = small_options(3, 1);
    struct story *s = story_begin(&options, 1);
    for (unsigned node = 0; node < 3; node++)
        limit_disk(s, node, node == 1 ? 4 : 12 + 4 * node);
    story_put(s, "kept", "1");
    assert_true(fill(s, large) > 0);
    return s;
}

/* --- Replicas that fill up at different moments ----------------------------------------------- */

static void full_disks(void **state)
{
    (void)state;
    struct story *s = begin_with_full_disks();
    assert_int_equal(claim_rewrite(s, "new"), KHO_ENOSPACE);
    expect_placeholder_fails(s, KHO_ENOSPACE);
    assert_int_equal(story_call(s, CLIENT_DEL, "unknown", NULL).status, 0);
    expect_only_new_data_refused(s, KHO_ENOSPACE);
    story_end(s);
}

/* A hold may use the reserve of every replica, but only for 4 MiB. */
static void a_small_hold_is_stored(void **state)
{
    (void)state;
    struct story *s = begin_with_full_disks();
    assert_in_range(fill_hold(s, 20, KHO_ENOSPACE), 7, 8); /* one may be under way */
    assert_int_equal(story_repair(s, nullptr), 0);
    story_expect_verified(s);
    story_end(s);
}

/* The fullest replica stops the puts of all, even if it is the last to respond. */
static void replicas_stay_equal(void **state)
{
    (void)state;
    struct story *s = begin_with_full_disks();
    assert_int_equal(story_repair(s, NULL), 0);
    for (enum client_verb verb = CLIENT_PUT; verb != CLIENT_GET;) {
        node_pause(&s->nodes[1], 5 * SIM_MS);
        assert_int_equal(story_call(s, verb, verb == CLIENT_PUT ? "new" : NULL, "1").status,
                         KHO_ENOSPACE);
        verb = verb == CLIENT_PUT ? CLIENT_APPEND : CLIENT_GET;
    }
    story_expect_verified(s);
    story_end(s);
}

/* A node that other files have filled counts as failed instead. It still stores rewrites. */
static void an_exhausted_disk_stops_no_put(void **state)
{
    (void)state;
    struct story *s = begin_with_full_disks();
    struct vdisk *disk = s->nodes[1].disk;
    vdisk_faults(disk)->space_max = vdisk_space_used(disk) + RESERVE_BYTES / 2 - MIB;
    story_run_ms(s, 1100);
    story_put(s, "new", "1");
    story_run_ms(s, 100);

    node_kill(&s->nodes[0]);
    story_expect(s, "new", "1");
    story_end(s);
}

/* No repair can complete such a node, so a rebalance does not wait for that. */
static void an_exhausted_disk_stops_no_rebalance(void **state)
{
    (void)state;
    struct story *s = begin_with_full_disks();
    struct vdisk *disk = s->nodes[1].disk;
    vdisk_faults(disk)->space_max = vdisk_space_used(disk) + RESERVE_BYTES / 2 - MIB;
    story_run_ms(s, 1100);
    uint32_t first = RECORDS_MAX / 2, end = first + 2 * SEGMENT_BYTES / VALUE_BYTES_MAX;
    for (uint32_t i = first; i < end; i += BATCH)
        assert_int_equal(call_batch(s, CLIENT_PUT, large, i, 1, RECORDS_MAX), 0);
    assert_int_equal(story_repair(s, NULL), KHO_ENOSPACE);

    expect_node_joins(s, KHO_NODE_ADD);
    for (uint32_t i = first; i < end; i += BATCH)
        assert_int_equal(call_batch(s, CLIENT_GET, large, i, 1, RECORDS_MAX), 0);
    story_end(s);
}

/* The sweep writes an object's head back before it deletes the chunks of its predecessors. */
static void only_an_admin_writes_a_value_back(void **state)
{
    (void)state;
    struct story *s = begin_with_full_disks();
    node_kill(&s->nodes[0]); /* so that the quorum needs the full node */
    for (unsigned i = 0; i < 3; i++) {
        const struct kho_item item = {.key = "kept",
                                      .key_len = 4,
                                      .value = "1",
                                      .value_len = 1,
                                      .condition = KHO_IF_VERSION_KEEP_AGE,
                                      .version = story_call(s, CLIENT_GET, "kept", NULL).version};
        struct sim_client *writer = i == 0 ? s->client : s->admin;
        struct call_result call = {0};
        story_await(s, &call, submit_records(&call, writer, CLIENT_PUT, "records", &item, 1, 0));
        assert_int_equal(call.results[0].status, i == 0 ? KHO_ENOSPACE : 0);
        call_result_fini(&call);
    }
    story_end(s);
}

static void a_dead_node_is_replaced(void **state)
{
    (void)state;
    struct cluster_options options = small_options(3, 1);
    struct story *s = story_begin(&options, 1);
    for (unsigned node = 0; node < 4; node++)
        limit_disk(s, node, 4);
    uint32_t count = fill(s, large);
    put_in_doubt(s, "unread");

    node_kill(&s->nodes[1]);
    expect_node_joins(s, KHO_NODE_REPLACE);
    node_kill(&s->nodes[2]);
    for (uint32_t first = 0; first < count; first += BATCH)
        assert_int_equal(call_batch(s, CLIENT_GET, large, first, 1, count), 0);
    story_end(s);
}

/* Buffers that the node frees make room for a few more keys, so this takes several rounds. */
static void fill_index(struct story *s)
{
    for (uint32_t count = 0, before = UINT32_MAX; count != before; story_run_ms(s, 35000)) {
        before = count;
        count = fill(s, (struct shape){8, 8});
    }

    /* A single put takes less memory on its way than a batch, so a few more may fit. */
    static uint32_t singles;
    int status = 0;
    while (status == 0) {
        char key[24];
        assert_true(singles < 1000);
        snprintf(key, sizeof key, "single%u", singles++);
        status = story_call(s, CLIENT_PUT, key, "1").status;
    }
    assert_int_equal(status, KHO_EFULL);
}

/* A replica that is away may have a put in doubt, which only a tombstone would overrule. */
static void expect_absent_key_is_deleted_without_tombstone(struct story *s)
{
    assert_int_equal(story_call(s, CLIENT_DEL, "unknown", NULL).status, 0);
    assert_int_equal(story_call(s, CLIENT_GET, "unknown", NULL).version.counter, 0);

    node_kill(&s->nodes[2]);
    assert_int_equal(story_call(s, CLIENT_DEL, "unknown", NULL).status, KHO_EFULL);
    story_start(s, 2);
    story_run_ms(s, 6000);
}

/* Checks that n1's full index stops the tombstone of an unknown key while its disk is full too. */
static void expect_full_disk_hides_no_full_index(struct story *s)
{
    const uint64_t space_max = vdisk_faults(s->nodes[1].disk)->space_max;
    limit_disk(s, 1, 1);

    /* The node frees some memory and some of its disk meanwhile, so both are filled again. */
    bool has_stored = true;
    for (uint32_t count = 0; has_stored && count < RECORDS_MAX / 8; count += BATCH) {
        while (story_call(s, CLIENT_PUT, "kept", "2").status != KHO_ENOSPACE) {
            assert_true(vdisk_faults(s->nodes[1].disk)->space_max > MIB);
            vdisk_faults(s->nodes[1].disk)->space_max -= MIB / 4;
            story_run_ms(s, 1100);
        }

        const uint64_t tombstones = node_stat(&s->nodes[0], STAT_tombstones);
        assert_int_equal(call_batch(s, CLIENT_DEL, (struct shape){16, 0}, count, 1, RECORDS_MAX),
                         0);
        has_stored = node_stat(&s->nodes[0], STAT_tombstones) > tombstones;
    }
    assert_false(has_stored);
    expect_put_fails(s, "kept", KHO_ENOSPACE);

    vdisk_faults(s->nodes[1].disk)->space_max = space_max;
    story_run_ms(s, 1100);
    fill_index(s);
}

/* Each collection needs index tables of its own, so a few keys in many of them fill the memory. */
static void full_indexes(void **state)
{
    (void)state;
    struct cluster_options options = small_options(3, 1);
    options.partitions = 1024;
    options.filler_collections = CLUSTER_BALLAST_MAX;
    options.memory_max = 64 * MIB + SHARD_AUDIT_MEMORY;
    options.commits_max = 3;
    struct story *s = story_begin(&options, 1);
    s->cluster->options.memory_max *= 2;
    for (unsigned node = 0; node < 4; node++) {
        if (node == 1)
            continue;
        node_kill(&s->nodes[node]);
        story_start(s, node);
    }
    story_run_ms(s, 6000);
    story_put(s, "kept", "1");

    const struct kho_item item = {.key = "k", .key_len = 1};
    for (uint32_t i = 0; node_stat(&s->nodes[1], STAT_memory_full) == 0; i++) {
        struct call_result call = {0};
        char name[24];
        assert_true(i < CLUSTER_BALLAST_MAX);
        snprintf(name, sizeof name, "ballast-%u", i);
        story_finish(s, &call, submit_records(&call, s->admin, CLIENT_PUT, name, &item, 1, 0));
    }

    fill_index(s);
    story_put(s, "kept", "2");

    /* False claims get only what is left for puts, so the rewrites below still find the reserve. */
    int status = 0;
    for (uint32_t i = 0; status == 0; i++) {
        char key[24];
        assert_true(i < RECORDS_MAX);
        snprintf(key, sizeof key, "claim%u", i);
        status = claim_rewrite(s, key);
    }
    assert_int_equal(status, KHO_EFULL);
    assert_int_equal(raw_write(&s->nodes[1], "copied", "1", next_counter(s), true), 0);

    /* A tombstone adds a key too, which only an erasure may do. */
    expect_placeholder_fails(s, KHO_EFULL);
    expect_absent_key_is_deleted_without_tombstone(s);
    assert_int_equal(fill_hold(s, 3, 0), 3);
    expect_full_disk_hides_no_full_index(s);
    expect_only_new_data_refused(s, KHO_EFULL);
    story_end(s);
}

/* The quota is lowered so far that even the higher limit of claimed rewrites is exceeded. */
static void full_quota(void **state)
{
    (void)state;
    struct cluster_options options = small_options(3, 1);
    struct story *s = story_begin(&options, 1);
    story_put(s, "kept", "1");
    for (uint32_t first = 0; first < 2 * KHO_VALUE_MAX / VALUE_BYTES_MAX + BATCH; first += BATCH)
        assert_int_equal(call_batch(s, CLIENT_PUT, large, first, 1, RECORDS_MAX), 0);

    struct call_result call = {0};
    const struct kho_collection_info settings = {.name = "records", .quota_bytes = MIB};
    assert_int_equal(
        story_finish(s, &call, submit_collection_set(&call, s->admin, &settings, KHO_SET_QUOTA, 0)),
        0);
    story_run_ms(s, 1000);
    assert_int_equal(claim_rewrite(s, "new"), KHO_EQUOTA);
    expect_only_new_data_refused(s, KHO_EQUOTA);
    story_end(s);
}

/* The collector and the other jobs record their progress in kho.health. */
static void reports_are_stored(void **state)
{
    (void)state;
    struct story *s = begin_with_full_disks();
    const struct kho_item item = {.key = "backup", .key_len = 6, .value = "{}", .value_len = 2};
    struct call_result call = {0};
    assert_int_equal(story_create(s, "kho.health"), 0);
    node_kill(&s->nodes[0]); /* so that the quorum needs the full node */
    story_await(s, &call, submit_records(&call, s->admin, CLIENT_PUT, "kho.health", &item, 1, 0));
    assert_int_equal(call.results[0].status, 0);
    call_result_fini(&call);
    story_end(s);
}

/* --- Scattered deletes ------------------------------------------------------------------------ */

/* Fills a node, deletes two thirds of its records all over the log, and expects room for puts. */
static void delete_scattered(uint64_t segments, uint64_t read_delay_ms)
{
    enum { STRIDE = 104729 };
    struct cluster_options options = small_options(1, 0);
    options.reserve_bytes = 2 * SEGMENT_BYTES;
    options.footer_entries = FOOTER_ENTRIES;
    options.level = KHO_SECURITY_OFF; /* so small a reserve has no part for an audit log */
    options.has_service = false;
    struct story *s = story_begin(&options, 1);
    vdisk_faults(s->nodes[0].disk)->space_max = segments * SEGMENT_BYTES + MIB;
    uint32_t count = fill(s, long_keyed);

    vdisk_faults(s->nodes[0].disk)->read_delay_ns = read_delay_ms * SIM_MS;
    for (uint32_t first = 0; first < count / 3 * 2; first += BATCH)
        assert_int_equal(call_batch(s, CLIENT_DEL, long_keyed, first, STRIDE, count), 0);
    story_run_ms(s, 60000);
    story_put(s, "new", "1");
    story_end(s);
}

/* The tombstones take nearly as much space as the records, and outrun compaction. */
static void scattered_deletes_make_room(void **state)
{
    (void)state;
    delete_scattered(30, 100);
}

/* The reserve of a node with 4 TiB holds the tombstones of more than a hundredth of its records. */
static void reserve_grows_with_the_log(void **state)
{
    (void)state;
    static struct store_state shared = {
        .options = {.shard_count = 8, .segment_bytes = 256 << 20, .reserve_bytes = 1 << 30}};
    shared.manifest.listed = 8;
    assert_int_equal(state_reserve_bytes(&shared), 1 << 30);
    shared.manifest.listed = 2048;
    assert_int_equal(state_reserve_bytes(&shared), UINT64_C(128) << 30);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(full_disks),
        cmocka_unit_test(a_small_hold_is_stored),
        cmocka_unit_test(replicas_stay_equal),
        cmocka_unit_test(an_exhausted_disk_stops_no_put),
        cmocka_unit_test(an_exhausted_disk_stops_no_rebalance),
        cmocka_unit_test(only_an_admin_writes_a_value_back),
        cmocka_unit_test(a_dead_node_is_replaced),
        cmocka_unit_test(full_indexes),
        cmocka_unit_test(full_quota),
        cmocka_unit_test(reports_are_stored),
        cmocka_unit_test(scattered_deletes_make_room),
        cmocka_unit_test(reserve_grows_with_the_log),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
