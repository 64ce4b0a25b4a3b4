/* repair_test.c: what a repair restores, what it cannot restore, and the related map changes. */
#include "client/lib/base/context.h"
#include "tests/scenario/lib/story.h"

#include <errno.h>
#include <internal/proto/key.h>

static int create(struct story *s, const char *name, uint32_t deadline_ms)
{
    struct call_result a = {0};
    return story_finish(s, &a, submit_collection_create(&a, s->admin, name, deadline_ms));
}

/* A node that was down gets everything that it missed: new values, large values and deletes. */
static void test_node_that_was_down(void **state)
{
    (void)state;
    static const size_t sizes[] = {100000, 262000, 700000};
    struct story *s = story_begin(NULL, 1);
    uint8_t *value = malloc(700000);
    assert_non_null(value);
    for (size_t i = 0; i < 700000; i++)
        value[i] = (uint8_t)rng_below(&s->sim.rng, 256);
    story_fill(s, "r", 60);
    story_flush(s); /* wait until all three nodes have the records */
    node_kill(&s->nodes[2]);
    for (unsigned i = 0; i < 20; i++) {
        char key[8];
        snprintf(key, sizeof key, "r%u", i);
        if (i < 10)
            story_put(s, key, "newer");
        else
            assert_int_equal(story_write(s, s->client, CLIENT_DEL, key, NULL, NULL, 0).status, 0);
    }
    story_fill(s, "q", 200);
    for (size_t i = 0; i < KHO_COUNT_OF(sizes); i++) {
        struct call_result a = {0};
        char key[8];
        snprintf(key, sizeof key, "big%zu", i);
        struct kho_item item = {
            .key = key, .key_len = strlen(key), .value = value, .value_len = sizes[i]};
        story_await(s, &a, submit_records(&a, s->client, CLIENT_PUT, "records", &item, 1, 30000));
        assert_int_equal(a.results[0].status, 0);
        call_result_fini(&a);
    }
    free(value);
    /* Restart the client, because it would otherwise deliver the writes that it retained. */
    story_restart_client(s);
    story_start(s, 2);
    struct kho_repair_result repaired;
    assert_int_equal(story_repair(s, &repaired), 0);
    assert_int_equal(repaired.records_copied, 20 + 200 + KHO_COUNT_OF(sizes));
    assert_int_equal(repaired.records_lost, 0);
    assert_true(repaired.partitions_differing > 0);
    assert_int_equal(repaired.partitions, repaired.partitions_done);
    story_expect_verified(s);
    node_kill(&s->nodes[0]);
    story_expect_filled(s, s->client, "q", 200);
    story_expect(s, "r3", "newer");
    story_expect(s, "r15", NULL);
    assert_int_equal(story_repair(s, &repaired), KHO_EUNAVAILABLE);
    assert_int_equal(repaired.nodes_unreached, 1);
    story_end(s);
}

/* A repair does nothing if the replicas are equal, even if there are tombstones. */
static void test_nothing_to_do(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 2);
    struct kho_repair_result repaired;
    story_fill(s, "r", 20);
    assert_int_equal(story_write(s, s->client, CLIENT_DEL, "r3", NULL, NULL, 0).status, 0);
    story_flush(s);
    uint64_t epoch = client_map(s->admin->client)->epoch + 2; /* for the first witnesses */
    assert_int_equal(story_repair(s, &repaired), 0);
    assert_int_equal(repaired.partitions, 0);
    assert_int_equal(repaired.records_copied, 0);
    assert_int_equal(repaired.epoch, epoch);
    struct call_result a = {0};
    assert_int_equal(story_finish(s, &a, submit_repair(&a, s->admin, "absent")), KHO_ENOCOLLECTION);
    story_end(s);
}

/* Simulates a put of the key "r2" that reaches only the first `nodes` nodes before its client dies.
 * Its version counter is one above the one that node 0 has. The value is then corrupted on the
 * first `corrupted` nodes. Returns the put's version. */
static struct version partial_put(struct story *s, unsigned nodes, unsigned corrupted)
{
    uint8_t value[64], body[256];
    struct raw raw;
    struct wire_header header;
    const uint8_t *response;
    story_fill_value("lost", 1, value);
    struct record record = {.collection = 1,
                            .key_len = 2,
                            .key = (const uint8_t *)"r2",
                            .version = story_probe(s, 0, "r2").version,
                            .raw_len = sizeof value,
                            .stored_len = sizeof value,
                            .value = value,
                            .hash = content_hash(value, sizeof value)};
    record.version.counter++;
    size_t len = record_encode(&record, body);
    for (unsigned i = 0; i < nodes; i++) {
        assert_int_equal(raw_open(&raw, &s->nodes[i], &s->cluster->id, 0), 0);
        raw_send(&raw, WIRE_WRITE, 0, 1, raw.hello.epoch, raw.hello.map_hash, body, len);
        assert_int_equal(raw_receive(&raw, &header, &response), 0);
        assert_int_equal((int32_t)kho_load32(response), 0);
        raw_close(&raw);
    }
    story_run_ms(s, 300);
    for (unsigned i = 0; i < corrupted; i++)
        assert_true(story_corrupt(s, s->nodes[i].disk, value, sizeof value));
    return record.version;
}

static struct version corrupted_put(struct story *s, unsigned nodes)
{
    return partial_put(s, nodes, nodes);
}

/* The newest value is corrupt on the only replica that has it. One replica is not a write quorum,
 * so the put never succeeded, and a repair may restore the previous version everywhere. The test
 * covers three cases: the damaged replica still knows the lost version; it reports the key as
 * unknown after a restart; and it does so although a footer names the version. */
static void test_unacknowledged_value_lost(void **state)
{
    (void)state;
    enum { KNOWN, UNKNOWN, UNKNOWN_WITH_FOOTER, KINDS };
    for (unsigned kind = 0; kind < KINDS; kind++) {
        struct cluster_options options = story_options();
        options.footer_entries = kind == UNKNOWN_WITH_FOOTER ? 5 : 1000;
        struct story *s = story_begin(&options, 3 + kind);
        struct kho_repair_result repaired;
        story_fill(s, "r", 5);
        story_flush(s);
        story_run_ms(s, 300);
        struct version version = corrupted_put(s, 1);
        struct version before = story_probe(s, 1, "r2").version;
        assert_int_equal(before.counter + 1, version.counter);
        /* A read that depends on node 0 finds the damage, and no other node has that value. */
        node_kill(&s->nodes[2]);
        assert_int_equal(story_read(s, s->client, CLIENT_GET, "r2", 5000).status, KHO_EDAMAGED);
        story_start(s, 2);
        story_run_ms(s, 3000);
        assert_int_equal(story_probe(s, 0, "r2").state, WIRE_VALUE_UNKNOWN);
        if (kind != KNOWN) {
            story_fill(s, "q", 20);
            story_flush(s);
            story_run_ms(s, 300);
            node_kill(&s->nodes[0]);
            story_start(s, 0);
            story_run_ms(s, 3000);
        }
        assert_int_equal(story_repair(s, &repaired), 0);
        assert_int_equal(repaired.records_lost, 0);
        assert_int_equal(repaired.records_discarded, kind != UNKNOWN);
        for (unsigned i = 0; i < 3; i++) {
            struct wire_probe_response probe = story_probe(s, i, "r2");
            assert_int_equal(probe.state, WIRE_PRESENT);
            assert_int_equal(probe.version.counter, before.counter);
        }
        story_expect_filled(s, s->client, "r", 5);
        story_expect_verified(s);
        assert_int_equal(node_stat(&s->nodes[0], STAT_damage_markers), 0);
        /* A later write gets a newer version. */
        story_put(s, "r2", "after");
        story_expect(s, "r2", "after");
        story_end(s);
    }
}

/* Runs a repair that accepts losses if `accepts` is set. Returns its status, its result and the
 * first loss. */
static int accept(struct story *s, bool accepts, struct kho_repair_result *ret_result,
                  struct kho_loss *ret_loss)
{
    const struct kho_repair_options options = {.accept_loss = accepts};
    struct call_result a = {0};
    story_await(s, &a, submit_repair_with(&a, s->admin, &options));
    int status = a.status;
    *ret_result = a.repair;
    *ret_loss = a.loss;
    call_result_fini(&a);
    return status;
}

/* The newest value is corrupt on both replicas that acknowledged it. A repair counts it as lost,
 * and neither deletes it nor replaces it with the older value. */
static void test_lost_record(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 3);
    struct kho_repair_result repaired;
    story_fill(s, "r", 5);
    story_flush(s);
    story_run_ms(s, 300);
    struct version version = corrupted_put(s, 2);
    assert_int_equal(story_read(s, s->client, CLIENT_GET, "r2", 5000).status, KHO_EDAMAGED);
    for (unsigned pass = 0; pass < 2; pass++) {
        assert_int_equal(story_repair(s, &repaired), KHO_EDAMAGED);
        assert_int_equal(repaired.records_lost, 1);
        assert_int_equal(repaired.records_discarded, 0);
        for (unsigned i = 0; i < 2; i++) {
            struct wire_probe_response probe = story_probe(s, i, "r2");
            assert_int_equal(probe.state, WIRE_VALUE_UNKNOWN);
            assert_int_equal(probe.version.counter, version.counter);
        }
    }
    assert_int_equal(story_read(s, s->client, CLIENT_GET, "r2", 5000).status, KHO_EDAMAGED);
    story_expect(s, "absent", NULL);
    /* Once an admin accepts the loss, all replicas have the previous value. */
    struct kho_loss loss;
    assert_int_equal(accept(s, false, &repaired, &loss), KHO_EDAMAGED);
    assert_int_equal(repaired.loss_count, 1);
    assert_string_equal(loss.collection, "records");
    assert_int_equal(loss.replicas, 3);
    assert_int_equal(loss.replicas_damaged, 2);
    assert_int_equal(loss.records_lost, 1);
    assert_int_equal(loss.lost_first.counter, version.counter);
    assert_int_equal(loss.lost_last.writer, version.writer);
    assert_int_equal(accept(s, true, &repaired, &loss), 0);
    assert_int_equal(repaired.records_accepted, 2); /* one per damaged replica */
    assert_true(repaired.markers_accepted >= 2);
    assert_int_equal(repaired.markers_cleared, repaired.markers_accepted);
    assert_int_equal(repaired.loss_count, 0);
    story_expect_filled(s, s->client, "r", 5);
    story_expect_verified(s);
    story_put(s, "r2", "after");
    story_expect(s, "r2", "after");
    story_end(s);
}

/* Node 2 has lost the value of an older version of a key. It has also lost another block, so that
 * it reports the key as unknown. Nodes 0 and 1 have lost the value of the newest version. A repair
 * that accepts losses discards both versions, one after the other, and the key is then not
 * found. */
static void test_two_lost_versions(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    struct kho_repair_result repaired;
    struct kho_loss loss;
    uint8_t value[64];
    options.scrub_ms = 30000;
    options.compact_rate = 0;
    struct story *s = story_begin(&options, 6);
    story_fill(s, "r", options.footer_entries);
    story_flush(s);
    story_run_ms(s, 300);
    story_fill_value("r", 2, value);
    assert_true(story_corrupt(s, s->nodes[2].disk, value, sizeof value));
    story_fill(s, "q", 1);
    story_flush(s);
    story_run_ms(s, 120000); /* the scrub finds the corruption */
    assert_int_equal(story_probe(s, 2, "r2").state, WIRE_VALUE_UNKNOWN);
    story_fill_value("q", 0, value);
    assert_true(story_corrupt(s, s->nodes[2].disk, value, sizeof value));
    node_kill(&s->nodes[2]);
    story_start(s, 2);
    (void)corrupted_put(s, 2);
    story_run_ms(s, 120000);
    assert_int_equal(story_probe(s, 2, "r2").state, WIRE_UNKNOWN);
    assert_int_equal(accept(s, true, &repaired, &loss), 0);
    story_expect(s, "r2", NULL);
    story_expect_verified(s);
    story_end(s);
}

/* The newest value is corrupt on one of its two replicas. The other has the value but does not
 * vote, because it has lost a block and recovery cannot tell which versions were in it. Accepting
 * the loss still keeps that value. */
static void test_source_has_damage_marker(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    struct kho_repair_result repaired;
    struct kho_loss loss;
    uint8_t value[64], other[64];
    options.footer_entries = 1000;
    struct story *s = story_begin(&options, 5);
    story_fill(s, "r", 5);
    story_flush(s);
    story_run_ms(s, 300);
    struct version version = partial_put(s, 2, 1);
    story_fill_value("r", 4, other);
    assert_true(story_corrupt(s, s->nodes[1].disk, other, sizeof other));
    for (unsigned i = 0; i < 2; i++) {
        node_kill(&s->nodes[i]);
        story_start(s, i);
    }
    story_run_ms(s, 3000);
    assert_int_equal(story_probe(s, 1, "r2").state, WIRE_UNKNOWN);
    assert_int_equal(story_repair(s, &repaired), KHO_EOVERLAP);
    assert_int_equal(repaired.records_lost, 0);
    assert_int_equal(accept(s, true, &repaired, &loss), 0);
    assert_int_equal(repaired.records_accepted, 0);
    assert_true(story_probe(s, 2, "r2").version.counter >= version.counter);
    story_fill_value("lost", 1, value);
    struct outcome o = story_read(s, s->client, CLIENT_GET, "r2", 5000);
    assert_int_equal(o.status, 0);
    assert_memory_equal(o.value, value, sizeof value);
    story_expect_verified(s);
    story_end(s);
}

/* Two of three replicas are wiped at once. A repair cannot prove that the third one's records are
 * chosen (R8.8), or that nothing was lost. So the damage markers remain until an admin accepts the
 * loss. */
static void test_overlapping_damage_markers(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 4);
    struct kho_repair_result repaired;
    story_fill(s, "r", 30);
    story_flush(s);
    story_wipe(s, 1);
    assert_int_equal(story_readmit(s, "n1"), 0);
    story_wipe(s, 2);
    assert_int_equal(story_readmit(s, "n2"), 0);
    assert_int_equal(story_repair(s, &repaired), KHO_EOVERLAP);
    assert_int_equal(repaired.markers_cleared, 0);
    assert_true(repaired.markers_found > 0);
    assert_int_equal(repaired.records_copied, 0);
    struct call_result a = {0};
    story_await(s, &a, submit_verify(&a, s->admin, "records", 30000));
    assert_int_equal(a.status, 0);
    assert_int_equal(a.verify[0].partitions_damaged, s->cluster->options.partitions);
    call_result_fini(&a);
    assert_int_equal(story_probe(s, 1, "r5").state, WIRE_UNKNOWN);
    /* A loss cannot be accepted while a replica is down, because that replica may have the missing
     * data. */
    struct kho_loss loss;
    node_kill(&s->nodes[0]);
    assert_int_equal(accept(s, true, &repaired, &loss), KHO_EUNAVAILABLE);
    assert_int_equal(repaired.markers_accepted, 0);
    story_start(s, 0);
    story_run_ms(s, 3000);
    assert_int_equal(accept(s, false, &repaired, &loss), KHO_EOVERLAP);
    /* One loss is reported for each partition of each of the two collections. */
    assert_int_equal(repaired.loss_count, 2 * s->cluster->options.partitions);
    assert_int_equal(loss.replicas_damaged, 2);
    assert_int_equal(loss.records_lost, 0);
    assert_int_equal(accept(s, true, &repaired, &loss), 0);
    assert_int_equal(repaired.markers_accepted, 2 * s->cluster->options.partitions);
    assert_int_equal(repaired.markers_cleared, repaired.markers_accepted);
    story_expect_verified(s);
    node_kill(&s->nodes[0]);
    story_expect_filled(s, s->client, "r", 30);
    story_end(s);
}

/* The map authority loses its data directory. Another node becomes the authority, the wiped node is
 * readmitted and repaired, and the map can be changed again. */
static void test_wiped_authority(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 5);
    story_fill(s, "r", 30);
    story_flush(s);
    unsigned authority = client_map(s->admin->client)->authority;
    struct map_node node;
    map_node(client_map(s->admin->client), authority, &node);
    story_wipe(s, authority);
    assert_int_not_equal(create(s, "more", 5000), 0);
    assert_int_equal(story_readmit(s, node.name), 0);
    assert_int_not_equal(client_map(s->admin->client)->authority, authority);
    assert_int_equal(create(s, "more", 5000), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    node_kill(&s->nodes[(authority + 1) % 3]);
    story_expect_filled(s, s->client, "r", 30);
    story_end(s);
}

/* A node that returns empty is backfilled block by block. Records that the backfill misses are
 * copied individually. */
static void test_backfill(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 15);
    struct kho_repair_result result;
    story_fill(s, "r", 2000);
    story_flush(s);
    story_wipe(s, 1);
    assert_int_equal(story_readmit(s, "n1"), 0);
    assert_int_equal(story_repair(s, &result), 0);
    assert_in_range(result.records_copied, 2000, 2100);
    assert_in_range(result.records_backfilled, 1000, result.records_copied);
    story_expect_verified(s);
    story_end(s);
}

/* One replica is wiped and another is down, so the repair cannot clear any damage marker. An empty
 * collection has no records to copy, and a repair lists it only to prove that a marker can be
 * cleared. This repair must therefore skip the 100 empty collections (`ballast`), which the test
 * checks by counting simulator steps. */
static void test_nothing_to_prove(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.filler_collections = 100;
    struct story *s = story_begin(&options, 17);
    struct kho_repair_result result;
    story_fill(s, "r", 30);
    story_flush(s);
    story_wipe(s, 1);
    assert_int_equal(story_readmit(s, "n1"), 0);
    node_kill(&s->nodes[2]);
    sim_client_crash(s->client); /* its steps must not count */
    story_run_ms(s, 3000);
    uint64_t before = s->sim.steps;
    assert_int_equal(story_repair(s, &result), KHO_EUNAVAILABLE);
    assert_int_equal(result.records_copied, 0); /* nothing is known to be chosen */
    assert_int_equal(result.markers_cleared, 0);
    assert_in_range(s->sim.steps - before, 0, options.filler_collections * options.partitions - 1);
    story_start(s, 2);
    story_run_ms(s, 3000);
    assert_int_equal(story_repair(s, &result), 0);
    story_expect_verified(s);
    story_end(s);
}

/* Readmitting a node that needs no readmission, an unknown node, an empty name or a node that is
 * down fails with an error. The map does not change. */
static void test_readmit_refusals(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 6);
    story_put(s, "a", "1");
    assert_int_equal(story_readmit(s, "n1"), -EALREADY);
    assert_int_equal(story_readmit(s, "nobody"), -ENOENT);
    assert_int_equal(submit_readmit(&(struct call_result){0}, s->admin, "", 0), -EINVAL);
    node_kill(&s->nodes[1]);
    assert_int_not_equal(story_readmit(s, "n1"), 0);
    assert_int_equal(client_map(s->admin->client)->epoch, 1);
    story_end(s);
}

/* Creating a collection adds it to the map, and a duplicate or invalid name is refused. Creation
 * works while another node is down. Without the map authority it fails by its deadline. */
static void test_collections(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 7);
    story_put(s, "a", "1");
    const struct map *map = client_map(s->admin->client);
    uint64_t epoch = map->epoch;
    uint32_t before = map->collection_count;
    assert_int_equal(create(s, "eid", 5000), 0);
    assert_int_equal(create(s, "eid", 5000), KHO_ECOLLECTIONEXISTS);
    assert_int_equal(submit_collection_create(&(struct call_result){0}, s->admin, "EID", 0),
                     KHO_ECOLLECTIONNAME);
    map = client_map(s->admin->client);
    assert_int_equal(map->epoch, epoch + 1);
    assert_int_equal(map->collection_count, before + 1);
    node_kill(&s->nodes[(map->authority + 1) % 3]);
    assert_int_equal(create(s, "dossiers", 5000), 0);
    story_start(s, (map->authority + 1) % 3);
    map = client_map(s->admin->client);
    node_kill(&s->nodes[map->authority]);
    uint64_t begun = s->sim.now_ns;
    int status = create(s, "scans", 5000);
    assert_true(status == KHO_EAUTHORITYUNREACHABLE || status == KHO_EDEADLINE);
    assert_true(s->sim.now_ns - begun <= 5 * SIM_S + 10 * SIM_MS);
    story_end(s);
}

/* Concurrent changes by two admins are both committed, one after the other. */
static void test_two_admins(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 8);
    struct sim_client *second = story_add_admin(s);
    story_put(s, "a", "1");
    assert_int_equal(story_write(s, second, CLIENT_PUT, "b", "2", NULL, 0).status, 0);
    struct call_result a = {0}, b = {0};
    uint32_t before = client_map(s->admin->client)->collection_count;
    assert_int_equal(submit_collection_create(&a, s->admin, "one", 10000), 0);
    assert_int_equal(submit_collection_create(&b, second, "two", 10000), 0);
    story_await(s, &a, 0);
    assert_true(call_result_wait(&b, second, 60 * SIM_S));
    assert_int_equal(a.status, 0);
    assert_int_equal(b.status, 0);
    call_result_fini(&a);
    call_result_fini(&b);
    story_run_ms(s, 2000);
    story_put(s, "a", "2");
    const struct map *map = client_map(s->client->client);
    assert_int_equal(map->collection_count, before + 2);
    assert_true(map_collection_by_name(map, "one") >= 0 && map_collection_by_name(map, "two") >= 0);
    story_end(s);
}

/* A repair finishes while records are written and an admin raises the epoch. After the writes have
 * ended, a second repair leaves all replicas equal. */
static void test_repair_under_load(void **state)
{
    (void)state;
    for (uint64_t seed = 20; seed < 40; seed++) {
        struct story *s = story_begin(NULL, seed);
        story_fill(s, "r", 40);
        node_kill(&s->nodes[1]);
        story_fill(s, "q", 40);
        story_start(s, 1);
        struct call_result a = {0};
        assert_int_equal(submit_repair(&a, s->admin, NULL), 0);
        story_fill(s, "w", 10);
        assert_int_equal(create(s, "while", 20000), 0);
        story_fill(s, "x", 10);
        assert_int_equal(story_finish(s, &a, 0), 0);
        story_flush(s);
        assert_int_equal(story_repair(s, NULL), 0);
        story_expect_verified(s);
        story_end(s);
    }
}

/* Runs ten repairs while records are being written to healthy replicas. Returns the total number of
 * partitions that the repairs worked on. */
static uint32_t partitions_repaired(uint64_t seed, uint32_t settle_ms)
{
    const struct kho_repair_options repair = {.settle_ms = settle_ms};
    struct story *s = story_begin(NULL, seed);
    uint32_t partitions = 0;
    story_fill(s, "r", 10);
    for (int i = 0; i < 10; i++) {
        struct call_result a = {0};
        char prefix[4];
        snprintf(prefix, sizeof prefix, "w%d", i);
        assert_int_equal(submit_repair_with(&a, s->admin, &repair), 0);
        while (!a.done)
            story_fill(s, prefix, 5);
        assert_int_equal(a.status, 0);
        partitions += a.repair.partitions;
        call_result_fini(&a);
    }
    story_end(s);
    return partitions;
}

/* With settle_ms, a repair waits that long and compares the replicas again. It thereby ignores
 * differences that are caused by writes still in flight to the last replica, and works on far fewer
 * partitions. It still copies records that a replica really lacks. */
static void test_settled(void **state)
{
    (void)state;
    uint32_t at_once = 0, settled = 0;
    for (uint64_t seed = 50; seed < 55; seed++) {
        at_once += partitions_repaired(seed, 0);
        settled += partitions_repaired(seed, 20);
    }
    print_message("%u partitions repaired without settle_ms, %u with it\n", at_once, settled);
    assert_true(at_once > 5);
    assert_true(settled * 5 < at_once);
    struct story *s = story_begin(NULL, 56);
    struct call_result a = {0};
    const struct kho_repair_options repair = {.settle_ms = 20};
    story_fill(s, "r", 10);
    story_flush(s);
    node_kill(&s->nodes[1]);
    story_fill(s, "q", 30);
    story_restart_client(s); /* its retained writes are lost */
    story_start(s, 1);
    story_await(s, &a, submit_repair_with(&a, s->admin, &repair));
    assert_int_equal(a.status, 0);
    assert_int_equal(a.repair.records_copied, 30);
    call_result_fini(&a);
    story_expect_verified(s);
    story_end(s);
}

/* A cancelled repair ends at once, and leaves nothing that hinders the next one. */
static void test_cancel(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 30);
    story_fill(s, "r", 40);
    node_kill(&s->nodes[1]);
    story_fill(s, "q", 40);
    story_start(s, 1);
    for (uint64_t after_us = 0; after_us < 20000; after_us += 2500) {
        struct call_result a = {0};
        assert_int_equal(submit_repair(&a, s->admin, NULL), 0);
        cluster_run(s->cluster, after_us * SIM_US);
        if (!a.done) {
            client_cancel(s->admin->client, a.call, sim_client_now(s->admin));
            sim_client_step_soon(s->admin);
        }
        assert_true(call_result_wait(&a, s->admin, SIM_S));
        assert_true(a.status == KHO_ECANCELED || a.status == 0);
        call_result_fini(&a);
    }
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

/* Whichever allocation fails, the repair succeeds or ends with an error, and the next repair
 * restores everything. */
static void test_out_of_memory(void **state)
{
    (void)state;
    unsigned failed = 0;
    struct story *s = story_begin(NULL, 31);
    story_fill(s, "r", 20);
    struct story_heap *heap = &s->heaps[s->admin->index];
    for (unsigned n = 1; n < 120; n += 1 + n / 30) {
        if (n % 10 == 1) {
            heap->fail_in = 0;
            story_wipe(s, 1);
            assert_int_equal(story_readmit(s, "n1"), 0);
        }
        struct call_result a = {0};
        heap->fail_in = n;
        int rc = submit_repair(&a, s->admin, NULL);
        if (rc == 0) {
            story_await(s, &a, 0);
            assert_true(a.status == 0 || a.status == -ENOMEM || a.status == KHO_EUNAVAILABLE ||
                        a.status == KHO_EDAMAGEMARKER);
            failed += a.status == -ENOMEM;
            call_result_fini(&a);
        } else {
            assert_int_equal(rc, -ENOMEM);
            failed++;
        }
        heap->fail_in = 0;
    }
    assert_true(failed > 5);
    story_run_ms(s, 5000);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_expect_filled(s, s->client, "r", 20);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_node_that_was_down),
        cmocka_unit_test(test_nothing_to_do),
        cmocka_unit_test(test_unacknowledged_value_lost),
        cmocka_unit_test(test_lost_record),
        cmocka_unit_test(test_two_lost_versions),
        cmocka_unit_test(test_source_has_damage_marker),
        cmocka_unit_test(test_overlapping_damage_markers),
        cmocka_unit_test(test_wiped_authority),
        cmocka_unit_test(test_backfill),
        cmocka_unit_test(test_nothing_to_prove),
        cmocka_unit_test(test_readmit_refusals),
        cmocka_unit_test(test_collections),
        cmocka_unit_test(test_two_admins),
        cmocka_unit_test(test_repair_under_load),
        cmocka_unit_test(test_settled),
        cmocka_unit_test(test_cancel),
        cmocka_unit_test(test_out_of_memory),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
