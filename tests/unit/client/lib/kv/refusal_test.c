/* refusal_test.c: tests refusals, forgotten promises and corrupt values, which a simulated node
 * cannot be made to produce at will. */
#include "tests/lib/client/fake_cluster.h"

/* A write succeeds if only one replica refuses it. It is in doubt if only one accepts it, and fails
 * as not applied with the replicas' error if all refuse. */
static void test_refusals(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    cluster->nodes[0].write_status = KHO_EFULL;
    struct fake_done put = fake_call(cluster, CLIENT_PUT, "k", "v");
    assert_int_equal(put.first.status, 0);
    cluster->nodes[1].write_status = KHO_EFULL;
    put = fake_call(cluster, CLIENT_PUT, "l", "v");
    assert_int_equal(put.first.status, KHO_EINDOUBT);
    assert_int_equal(fake_holders(cluster, "l", "v"), 1);
    cluster->nodes[2].write_status = KHO_ENOSPACE;
    put = fake_call(cluster, CLIENT_PUT, "m", "v");
    assert_int_equal(put.first.outcome, KHO_NOT_APPLIED);
    assert_true(put.first.status == KHO_EFULL || put.first.status == KHO_ENOSPACE);
    /* KHO_EREADONLY leaves the write in doubt. The write may have been in flight when the disk
     * failed, so it may reappear after a restart. */
    for (int i = 0; i < FAKE_NODES; i++)
        cluster->nodes[i].write_status = KHO_EREADONLY;
    put = fake_call(cluster, CLIENT_PUT, "n", "v");
    assert_int_equal(put.first.outcome, KHO_IN_DOUBT);
    for (int i = 0; i < FAKE_NODES; i++)
        cluster->nodes[i].write_status = KHO_ECONFLICT;
    put = fake_call(cluster, CLIENT_PUT, "o", "v");
    assert_int_equal(put.first.status, KHO_ECONFLICT);
    fake_destroy(cluster);
}

/* The error of a later release is no acknowledgement, and does not prove a refusal either. */
static void test_unknown_error(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    for (int i = 0; i < FAKE_NODES; i++) {
        const char key[] = {(char)('a' + i), '\0'};
        cluster->nodes[i].write_status = -1999;
        assert_int_equal(fake_call(cluster, CLIENT_PUT, key, "v").first.outcome,
                         i == 0 ? KHO_APPLIED : KHO_IN_DOUBT);
    }
    fake_destroy(cluster);
}

/* Gives the nodes a map with a feature of a later release. */
static void require_feature(struct fake_cluster *cluster)
{
    const size_t added = features_size(FEATURE_LEVEL + 1, (struct name_rows){0});
    for (struct fake_node *node = cluster->nodes; node < cluster->nodes + FAKE_NODES; node++) {
        node->map = realloc(node->map, node->map_len + added);
        assert_non_null(node->map);
        features_encode(FEATURE_LEVEL + 1, (struct name_rows){0},
                        memset(node->map + node->map_len, 0, added));
        node->map_len += added;
        kho_store16(node->map + 6, (uint16_t)added);
        kho_store64(node->map + 24, kho_load64(node->map + 24) + 1);
        kho_store32(node->map + 76, (uint32_t)node->map_len);
        memcpy(node->map + 32, map_hash(node->map, node->map_len).bytes, 16);
    }
}

/* A call ends if it learns that the map has an unknown feature, and so do later calls. */
static void test_feature_during_call(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    require_feature(cluster);
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "new", "v").first.status, KHO_EFEATURE);
    assert_int_equal(fake_call(cluster, CLIENT_GET, "new", NULL).first.status, KHO_EFEATURE);
    assert_int_equal(fake_holders(cluster, "new", "v"), 0);
    fake_destroy(cluster);
}

/* An append whose counter is below the purge watermark of every replica gets a new version above it
 * (R7). */
static void test_stale_gets_new_version(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    fake_call(cluster, CLIENT_PUT, "warm", "up");
    uint64_t watermark = version_counter_at(1700005000000);
    for (int i = 0; i < FAKE_NODES; i++) {
        cluster->nodes[i].stale_below = true;
        cluster->nodes[i].watermark = watermark;
    }
    struct fake_done append = fake_call(cluster, CLIENT_APPEND, NULL, "event");
    assert_int_equal(append.first.status, 0);
    assert_true(append.first.version.counter > watermark);
    fake_destroy(cluster);
}

/* After a write in doubt, another put of the key never has the same version. This holds even if no
 * replica reports the first write and the ballot has the same counter (R6). */
static void test_versions_never_meet_after_doubt(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct fake_done first, second;
    /* The record is far ahead of the nodes' clocks, so both puts choose its counter + 1. */
    for (int i = 0; i < FAKE_NODES; i++)
        fake_put_on_node(cluster, i, "k", "old", version_counter_at(1700009000000));
    fake_call(cluster, CLIENT_GET, "k", NULL);
    for (int i = 0; i < FAKE_NODES; i++)
        cluster->nodes[i].ignore = true;
    fake_submit(cluster, CLIENT_PUT, "people", "k", "one", NULL, 500, &first);
    fake_run(cluster, 5000, &first);
    assert_int_equal(first.first.outcome, KHO_IN_DOUBT);
    for (int i = 0; i < FAKE_NODES; i++)
        cluster->nodes[i].ignore = false;
    fake_submit(cluster, CLIENT_PUT, "people", "k", "two", NULL, 0, &second);
    fake_run(cluster, 5000, &second);
    assert_int_equal(second.first.status, 0);
    assert_int_equal(second.first.version.counter, first.first.version.counter);
    assert_int_not_equal(second.first.version.writer, first.first.version.writer);
    fake_destroy(cluster);
}

/* Each reason for refusals is logged once. A result names each node's own, even a temporary one. */
static void test_reasons(void **state)
{
    (void)state;
    static const int reasons[] = {KHO_ENOSPACE, KHO_EFULL, KHO_EREADONLY};
    struct fake_cluster *cluster = fake_open_connected();
    for (int i = 0; i < 6; i++) {
        cluster->nodes[2].write_status = reasons[i / 2];
        cluster->event_count = 0;
        fake_call(cluster, CLIENT_PUT, "k", "v");
        fake_run(cluster, 1000, NULL);
        assert_int_equal(cluster->event_count > 0 ? cluster->events[0].error : 0,
                         i % 2 == 0 ? reasons[i / 2] : 0);
    }
    cluster->nodes[1].write_status = KHO_EBUSY;
    cluster->nodes[2].write_status = KHO_EFULL;
    struct fake_done put = fake_call(cluster, CLIENT_PUT, "k", "v");
    assert_string_equal(
        put.first_detail,
        "node b at node-b:7001: the node is too busy to accept the request; "
        "node c at node-c:7002: the node has reached its memory limit and refuses new keys");
    fake_destroy(cluster);
}

/* If a chunk fails to decompress or gives wrong bytes, the replica is reported, and another
 * supplies the value. The get fails only if all replicas are damaged. */
static void test_damaged_chunk(void **state)
{
    (void)state;
    static const size_t lens[] = {9000, 65537, 1000000};
    static char text[1000001];
    for (size_t run = 0; run < 3 * KHO_COUNT_OF(lens); run++) {
        struct fake_cluster *cluster = fake_open_connected();
        fake_random_bytes(text, lens[run / 3], 3);
        for (size_t i = 0; i < lens[run / 3]; i++)
            text[i] = (char)(i / 40 % 2 == 0 ? 'a' + (int)(i % 26) : text[i] | 1);
        fake_call(cluster, CLIENT_PUT, "k", text);
        fake_run(cluster, 100, NULL);
        for (int bad = 0; bad < FAKE_NODES; bad++) {
            struct fake_record *record = fake_find(&cluster->nodes[bad], 1, "k", 1);
            if (run % 3 == 0)
                memset(record->value + KHO_CHUNK_HEADER, 0xFF, 30);
            else if (run % 3 == 1)
                kho_store32(record->value, UINT32_MAX);
            else
                record->value[KHO_CHUNK_HEADER + 3] ^= 1; /* an LZ4 literal */
            for (int i = 0; i < FAKE_NODES; i++)
                assert_int_equal(fake_call(cluster, CLIENT_GET, "k", NULL).first.status,
                                 bad < FAKE_NODES - 1 ? 0 : KHO_EDAMAGED);
        }
        assert_int_equal(cluster->event_count, FAKE_NODES);
        assert_string_equal(cluster->events[0].code, "replica_damaged");
        fake_destroy(cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_refusals),
        cmocka_unit_test(test_unknown_error),
        cmocka_unit_test(test_feature_during_call),
        cmocka_unit_test(test_stale_gets_new_version),
        cmocka_unit_test(test_versions_never_meet_after_doubt),
        cmocka_unit_test(test_reasons),
        cmocka_unit_test(test_damaged_chunk),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
