/* purge_test.c: all replicas purge old tombstones, and the deleted records never return: not from a
 * node that was down, from late messages, from a former replica, or if a tombstone is corrupted. */
#include "tests/scenario/lib/story.h"

static struct story *begin(uint32_t nodes, uint64_t seed)
{
    struct cluster_options options = story_options();
    options.nodes = nodes;
    options.tombstone_ms = 1000;
    options.scrub_ms = 2000;
    options.segment_bytes = 1 << 20;
    struct story *s = story_begin(&options, seed);
    story_fill(s, "r", 40);
    story_put(s, "a", "old");
    story_flush(s);
    return s;
}

static void delete(struct story *s, const char *key)
{
    assert_int_equal(story_write(s, s->client, CLIENT_DEL, key, NULL, NULL, 0).status, 0);
}

/* Lets the scrub check all data and compaction remove the versions that tombstones shadow. Then
 * runs a repair, and returns the number of tombstones that it purged. */
static uint64_t purge_tombstones(struct story *s)
{
    struct kho_repair_result repaired;
    story_run_ms(s, 20000);
    assert_int_equal(story_repair(s, &repaired), 0);
    story_expect_verified(s);
    return repaired.tombstones_purged;
}

static void expect_gone(struct story *s, uint32_t nodes)
{
    uint32_t absent = 0;
    for (uint32_t n = 0; n < nodes; n++)
        absent += story_probe(s, n, "a").state == WIRE_ABSENT;
    assert_int_equal(absent, 3); /* a fourth node is not a replica */
    story_expect(s, "a", NULL);
    story_expect_filled(s, s->client, "r", 40);
}

/* No tombstone is purged while a replica that still has the record is down. */
static void test_replica_down(void **state)
{
    (void)state;
    struct story *s = begin(3, 21);
    struct kho_repair_result repaired;
    node_kill(&s->nodes[2]);
    delete(s, "a");
    story_restart_client(s); /* so that it does not deliver the delete later */
    story_run_ms(s, 20000);
    assert_int_equal(story_repair(s, &repaired), KHO_EUNAVAILABLE);
    assert_int_equal(repaired.tombstones_purged, 0);
    story_start(s, 2);
    assert_int_equal(story_probe(s, 2, "a").state, WIRE_PRESENT);
    story_run_ms(s, 3000); /* the client reconnects to the node */
    assert_int_equal(story_repair(s, &repaired), 0);
    assert_int_equal(repaired.records_copied, 1);
    assert_int_equal(purge_tombstones(s), 1);
    expect_gone(s, 3);
    for (unsigned n = 0; n < 3; n++) {
        node_kill(&s->nodes[n]);
        story_start(s, n);
    }
    expect_gone(s, 3);
    assert_int_equal(purge_tombstones(s), 0);
    story_put(s, "a", "new");
    story_expect(s, "a", "new");
    story_end(s);
}

/* Replays the old put of "a" to a node, as a copy if `copy` is set, else as a direct write. The
 * request has the node's epoch or, if `late` is set, the previous one. Returns the status of the
 * response. */
static int replay(struct story *s, unsigned node, struct version version, bool copy, bool late)
{
    uint8_t body[256];
    struct raw raw;
    struct wire_header header;
    const uint8_t *response;
    struct record record = {.collection = 1,
                            .key_len = 1,
                            .key = (const uint8_t *)"a",
                            .version = version,
                            .raw_len = 3,
                            .stored_len = 3,
                            .value = (const uint8_t *)"old",
                            .hash = content_hash("old", 3)};
    size_t header_len = copy ? WIRE_PURGE_GENERATION : 0;
    kho_store64(body, 0);
    size_t len = header_len + record_encode(&record, body + header_len);
    assert_int_equal(raw_open(&raw, &s->nodes[node], &s->cluster->id, 0), 0);
    raw_send(&raw, WIRE_WRITE, copy ? KHO_FRAME_COPY : 0, 1, raw.hello.epoch - late,
             raw.hello.map_hash, body, len);
    assert_int_equal(raw_receive(&raw, &header, &response), 0);
    int status = header.status != 0 ? header.status : (int32_t)kho_load32(response);
    raw_close(&raw);
    return status;
}

/* A delayed write from before the delete is refused, whether it is a direct write or a copy. */
static void test_late_messages(void **state)
{
    (void)state;
    struct story *s = begin(3, 22);
    struct version version = story_probe(s, 0, "a").version;
    delete(s, "a");
    story_flush(s);
    assert_int_equal(purge_tombstones(s), 1);
    for (unsigned n = 0; n < 3; n++) {
        assert_int_equal(replay(s, n, version, false, false), KHO_EPROMISED);
        assert_int_equal(replay(s, n, version, true, true), KHO_EEPOCHOLD);
        assert_int_equal(replay(s, n, version, true, false), KHO_EPURGED);
    }
    expect_gone(s, 3);
    story_end(s);
}

static void change(struct story *s, enum kho_node_verb verb, const char *name)
{
    struct kho_node_change change = {.verb = verb, .name = name};
    assert_int_equal(story_change(s, change), 0);
    assert_int_equal(story_repair(s, NULL), 0);
}

/* A node that had the record is drained, is down during the delete, and becomes a replica again
 * after the purge. The record must stay deleted. */
static void test_former_replica(void **state)
{
    (void)state;
    struct story *s = begin(4, 23);
    unsigned former = 0;
    while (story_probe(s, former, "a").state != WIRE_PRESENT)
        former++;
    char name[8];
    snprintf(name, sizeof name, "n%u", former);
    change(s, KHO_NODE_DRAIN, name);
    node_kill(&s->nodes[former]);
    delete(s, "a");
    story_flush(s);
    story_run_ms(s, 20000);
    story_start(s, former);
    assert_int_equal(purge_tombstones(s), 1);
    node_kill(&s->nodes[former]);
    story_start(s, former);
    change(s, KHO_NODE_UNDRAIN, name);
    assert_int_equal(purge_tombstones(s), 0);
    expect_gone(s, 4);
    story_end(s);
}

/* A tombstone is corrupted on one replica, before or after it is purged. The record must stay
 * deleted. */
static void test_corrupt_tombstone(void **state)
{
    (void)state;
    for (int after = 0; after < 2; after++) {
        struct story *s = begin(3, 24);
        delete(s, "a");
        story_flush(s);
        story_run_ms(s, 300);
        if (after)
            assert_int_equal(purge_tombstones(s), 1);
        assert_true(story_corrupt(s, s->nodes[0].disk, NULL, 0) || after);
        node_kill(&s->nodes[0]);
        story_start(s, 0);
        assert_int_equal(story_repair(s, NULL), 0);
        assert_int_equal(purge_tombstones(s), !after);
        expect_gone(s, 3);
        story_end(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_replica_down),
        cmocka_unit_test(test_late_messages),
        cmocka_unit_test(test_former_replica),
        cmocka_unit_test(test_corrupt_tombstone),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
