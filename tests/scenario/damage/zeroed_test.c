/* zeroed_test.c: a replica whose log is overwritten with zeros causes no stale read.
 *
 * There is one exception (node/doc/limits.md): after a crash, the loss of the last second's
 * commits can go undetected, because no checkpoint records them yet. These commits are said to be
 * in the window. The simulator's ledger, its own record of each shard's commits, tracks which they
 * are. It must tolerate the loss of only those. */
#include "tests/scenario/security/access_rig.h"

static void zero_log(struct story *s, unsigned node)
{
    const struct file_name name = {.kind = FILE_SEGMENT, .id = 1};
    size_t len = vdisk_used_length(s->nodes[node].disk, name) - 4096;
    uint8_t *zeros = calloc(1, len);
    assert_non_null(zeros);
    assert_true(vdisk_poke(s->nodes[node].disk, name, 4096, zeros, len));
    free(zeros);
}

/* Node 2 misses an update. Node 0 acknowledges it, stops or loses power, and loses its log. After
 * its restart, node 0 must respond "unknown", and reads must return the update. */
static void test_no_stale_read(void **state)
{
    (void)state;
    for (int clean = 0; clean < 2; clean++) {
        struct story *s = story_begin(NULL, 1);
        story_put(s, "k", "old");
        story_flush(s);
        node_kill(&s->nodes[2]);
        story_put(s, "k", "new");
        sim_client_crash(s->client); /* otherwise it would deliver the update to node 2 */
        if (clean)
            node_stop(&s->nodes[0]);
        story_run_ms(s, clean ? 100 : 1200);
        assert_int_equal(s->nodes[0].up, !clean);
        node_power_cut(&s->nodes[0]);
        zero_log(s, 0);
        story_start(s, 0);
        story_start(s, 2);
        sim_client_start(s->client);
        assert_int_equal(story_probe(s, 0, "k").state, WIRE_UNKNOWN);
        assert_int_equal(s->cluster->window_hits, 0);
        story_expect(s, "k", "new");
        assert_int_equal(story_repair(s, NULL), 0);
        node_kill(&s->nodes[1]);
        story_expect(s, "k", "new");
        story_end(s);
    }
}

/* A node crashes directly after a write and loses its log. The write is still in the window, so the
 * node reports the key as absent. The simulator counts this loss instead of failing. */
static void test_loss_within_the_window_is_counted(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 1);
    story_put(s, "k", "value");
    story_flush(s);
    node_kill(&s->nodes[0]);
    zero_log(s, 0);
    story_start(s, 0);
    assert_int_equal(story_probe(s, 0, "k").state, WIRE_ABSENT);
    assert_int_equal(s->cluster->window_hits, 1);
    story_end(s);
}

static void delay_audit_read(void *arg, const struct node_shard *shard, const struct op *op)
{
    (void)arg;
    bool delayed = op->owner == OP_OWNER_AUDIT && op->kind == OP_READ;
    vdisk_faults(shard->disk)->hung_until_ns =
        delayed ? shard->node->cluster->sim->now_ns + 200 * SIM_MS : 0;
}

/* The store is ready before the audit log, and appends an empty commit meanwhile. That commit was
 * not recovered, so it is in the window like any other new one. */
static void test_commit_during_the_start_is_in_the_window(void **state)
{
    (void)state;
    static const struct cluster_observer observer = {.submitted = delay_audit_read};
    struct cluster_options options = secured(KHO_SECURITY_ENFORCED);
    options.observer = &observer;
    struct story *s = story_begin(&options, 1);
    struct node *node = &s->nodes[0];
    const struct ledger *ledger = vdisk_ledger(node->disk);
    uint64_t before = first_stat(s, STAT_records_written);
    node_kill(&s->nodes[2]); /* so that the put waits for node 0 */
    story_put(s, "k", "value");
    assert_int_equal(first_stat(s, STAT_records_written), before + 1);
    uint64_t recovered = first_stat(s, STAT_durable_sequence);
    node_kill(node);
    node_start(node);
    while (first_stat(s, STAT_durable_sequence) <= recovered)
        assert_true(sim_step(&s->sim) && !node_serving(node));
    assert_true(node_wait_serving(node, SIM_S));
    assert_int_equal(ledger->protected_sequence, recovered);
    assert_int_equal(ledger->acknowledged_sequence, recovered + 1);
    story_end(s);
}

/* A commit leaves the window after one second in which the shard could have written a checkpoint. A
 * clean stop ends the window at once. */
static void test_length_of_the_window(void **state)
{
    (void)state;
    uint8_t header[512] = "khoC";
    kho_store64(header + 8, 1);
    const struct op commit = {
        .kind = OP_WRITE, .flags = OP_WRITE_DURABLE, .data = header, .len = 512, .result = 512};
    const struct op manifest = {.kind = OP_SYNC, .name = {.kind = FILE_MANIFEST}};
    struct ledger ledger = {0};
    ledger_serving(&ledger, 0);
    ledger_completed(&ledger, &commit);
    ledger_submitted(&ledger, &manifest);
    ledger_advance(&ledger, 2 * SIM_S, 0);
    ledger_completed(&ledger, &manifest);
    ledger_advance(&ledger, 6 * SIM_S - 1, 5 * SIM_S);
    assert_int_equal(ledger.protected_sequence, 0);
    ledger_advance(&ledger, 6 * SIM_S, 0);
    assert_int_equal(ledger.protected_sequence, 1);
    kho_store64(header + 8, 2);
    ledger_completed(&ledger, &commit);
    ledger_process_ended(&ledger, true);
    assert_int_equal(ledger.protected_sequence, 2);
    ledger_clear(&ledger);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_no_stale_read),
        cmocka_unit_test(test_loss_within_the_window_is_counted),
        cmocka_unit_test(test_commit_during_the_start_is_in_the_window),
        cmocka_unit_test(test_length_of_the_window),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
