/* health_test.c: an unhealthy node shows it in its statistics, and logs the start and the end of
 * each condition exactly once. */
#include <internal/base/quantities.h>

#include "tests/scenario/lib/story.h"

/* The log lines of all nodes since begin() returned, each as "<node index>: <text>". */
static char log_text[1 << 16];

static void log_append(const struct node *node, const struct event *event)
{
    size_t len = strlen(log_text);
    snprintf(log_text + len, sizeof log_text - len, "%u: %s\n", node->index, event->text);
    assert_true(strlen(log_text) + 1 < sizeof log_text);
}

static unsigned logged(const char *text)
{
    unsigned count = 0;
    for (const char *at = log_text; (at = strstr(at, text)) != NULL; at++)
        count++;
    return count;
}

static struct story *begin(uint64_t seed)
{
    struct story *s = story_begin(NULL, seed);
    story_put(s, "first", "v");
    story_run_ms(s, 5000);
    log_text[0] = '\0';
    s->cluster->on_event = log_append;
    return s;
}

/* Returns one statistic of one node, as a status call of the admin reports it. */
static uint64_t reported(struct story *s, unsigned node, enum wire_stat stat)
{
    struct call_result a = {0};
    assert_int_equal(submit_status(&a, s->admin, 5000), 0);
    assert_true(call_result_wait(&a, s->client, 10 * SIM_S));
    assert_int_equal(a.status, 0);
    assert_int_equal(a.nodes[node].status, 0);
    uint64_t value = a.nodes[node].stats[stat];
    call_result_fini(&a);
    story_run_ms(s, 10);
    return value;
}

static uint64_t seconds(uint64_t ms)
{
    return (ms + 500) / 1000;
}

/* A disk hangs for 9 s, and the node logs nothing. The disk then hangs for 60 s. The node reports
 * it as stalled from the tenth second until the disk responds again. */
static void test_hung_disk(void **state)
{
    (void)state;
    struct story *s = begin(1);
    struct vdisk_faults *faults = vdisk_faults(s->nodes[2].disk);
    faults->hung_until_ns = s->sim.now_ns + 9 * SIM_S;
    story_put(s, "a", "1");
    story_run_ms(s, 20000);
    assert_string_equal(log_text, "");

    faults->hung_until_ns = s->sim.now_ns + 60 * SIM_S;
    story_put(s, "a", "2");
    story_run_ms(s, 35000);
    assert_int_equal(logged("2: the disk is stalled: an operation has been waiting for 1"), 1);
    assert_int_equal(seconds(reported(s, 2, STAT_disk_stalled_ms)), 35);
    assert_int_equal(reported(s, 2, STAT_writes_stalled_ms), 0);
    assert_int_equal(reported(s, 1, STAT_disk_stalled_ms), 0);
    story_run_ms(s, 30000);
    assert_int_equal(logged("2: the disk is no longer stalled\n"), 1);
    assert_int_equal(reported(s, 2, STAT_disk_stalled_ms), 0);
    assert_int_equal(logged("\n"), 2);
    story_end(s);
}

/* A node starts with a wrong clock. An admin's client, which compares the nodes' clocks, reports
 * that to the node. The node notices by itself when its clock is corrected. */
static void test_clock_wrong_at_start(void **state)
{
    (void)state;
    for (int ahead = 0; ahead < 2; ahead++) {
        struct story *s = begin(2);
        s->client = s->admin; /* nodes take no reports from services */
        node_kill(&s->nodes[1]);
        s->nodes[1].skew_ms = ahead ? 2 * DAY_MS : -2 * DAY_MS;
        story_start(s, 1);
        story_run_ms(s, 5000);
        story_fill(s, "a", 20);
        story_run_ms(s, 5000);
        assert_int_equal(logged(ahead
                                    ? "1: the clock is ahead of the cluster's time by 48 h 00 min;"
                                    : "1: the clock is behind the cluster's time by 48 h 00 min;"),
                         1);
        assert_int_equal(seconds(reported(s, 1, STAT_clock_ahead_ms)), ahead ? 172800 : 0);
        assert_int_equal(seconds(reported(s, 1, STAT_clock_behind_ms)), ahead ? 0 : 172800);
        s->nodes[1].skew_ms = 0;
        story_run_ms(s, 2000);
        assert_int_equal(logged("1: the clock is no longer"), 1);
        assert_int_equal(reported(s, 1, ahead ? STAT_clock_ahead_ms : STAT_clock_behind_ms), 0);
        assert_int_equal(logged("the clock is"), 2);
        story_end(s);
    }
}

/* A node's clock jumps ahead by 59 s, which is tolerated. At 61 s the node logs the jump, without
 * the help of any client. */
static void test_clock_jumps(void **state)
{
    (void)state;
    struct story *s = begin(3);
    s->nodes[0].skew_ms = 59000;
    story_run_ms(s, 3000);
    assert_int_equal(reported(s, 0, STAT_clock_ahead_ms), 0);
    assert_string_equal(log_text, "");
    s->nodes[0].skew_ms = 61000;
    story_run_ms(s, 3000);
    assert_int_equal(logged("0: the clock is ahead of the cluster's time by 61 s;"), 1);
    assert_int_equal(seconds(reported(s, 0, STAT_clock_ahead_ms)), 61);

    /* Once all nodes have made the same jump, they agree with each other and none reports a
     * problem. Only the client's clock differs now. */
    s->nodes[1].skew_ms = s->nodes[2].skew_ms = 61000;
    story_run_ms(s, 3000);
    for (unsigned node = 0; node < 3; node++)
        assert_int_equal(reported(s, node, STAT_clock_ahead_ms), 0);
    assert_int_equal(logged("the clock is ahead"), 3);
    assert_int_equal(logged("the clock is no longer ahead"), 3);
    story_end(s);
}

/* A client's clock is wrong, and no node reports a clock problem. Then the client's clock is
 * correct and those of two nodes are wrong. These two report the problem although they are the
 * majority, because the client's clock agrees with the third node. */
static void test_clock_of_client(void **state)
{
    (void)state;
    struct story *s = begin(4);
    s->client->skew_ms = s->admin->skew_ms = 3 * DAY_MS;
    story_fill(s, "a", 5);
    for (unsigned node = 0; node < 3; node++)
        assert_int_equal(reported(s, node, STAT_clock_behind_ms), 0);
    assert_string_equal(log_text, "");

    s->client->skew_ms = s->admin->skew_ms = 0;
    s->nodes[0].skew_ms = s->nodes[1].skew_ms = -2 * DAY_MS;
    assert_int_equal(seconds(reported(s, 0, STAT_clock_behind_ms)), 172800);
    assert_int_equal(seconds(reported(s, 1, STAT_clock_behind_ms)), 172800);
    assert_int_equal(reported(s, 2, STAT_clock_ahead_ms), 0);
    assert_int_equal(logged("2: "), 0);
    story_end(s);
}

/* Normal map changes log nothing about health. Then a node's disk hangs during a change, so the
 * node cannot store the new map. It reports its map as outdated until it has stored the new one. */
static void test_outdated_map(void **state)
{
    (void)state;
    struct story *s = begin(5);
    s->client = s->admin; /* nodes do not believe a service's epoch */
    char name[] = "c0";
    for (; name[1] <= '9'; name[1]++) {
        assert_int_equal(story_create(s, name), 0);
        story_fill(s, name, 3);
        (void)reported(s, 2, STAT_epochs_behind);
    }
    story_run_ms(s, 5000);
    assert_int_equal(logged("outdated"), 0);

    vdisk_faults(s->nodes[2].disk)->hung_until_ns = s->sim.now_ns + 60 * SIM_S;
    assert_int_equal(story_create(s, "missed"), 0);
    story_fill(s, "a", 3);
    story_run_ms(s, 4000);
    assert_int_equal(logged("2: the cluster map is outdated (epochs behind: 1)"), 1);
    assert_int_equal(reported(s, 2, STAT_epochs_behind), 1);
    assert_int_equal(reported(s, 1, STAT_epochs_behind), 0);
    story_run_ms(s, 60000);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(reported(s, 2, STAT_epochs_behind), 0);
    assert_int_equal(logged("2: the cluster map is no longer outdated"), 1);
    assert_int_equal(logged("outdated"), 2);
    story_end(s);
}

/* A client's HELLO claims an epoch that does not exist, so the node reports its own map as
 * outdated. The next status call carries the true epoch, which ends that report. */
static void test_false_epoch(void **state)
{
    (void)state;
    struct story *s = begin(6);
    struct raw raw;
    assert_int_equal(raw_open(&raw, &s->nodes[0], &s->cluster->id, 1001), 0);
    raw_close(&raw);
    story_run_ms(s, 4000);
    assert_int_equal(node_stat(&s->nodes[0], STAT_epochs_behind), 1000);
    assert_int_equal(reported(s, 0, STAT_epochs_behind), 0);
    assert_int_equal(node_stat(&s->nodes[0], STAT_epochs_behind), 0);
    assert_int_equal(logged("0: the cluster map is no longer outdated"), 1);
    story_end(s);
}

/* A full disk and a failed write are logged like every other condition. */
static void test_disk_full_and_failed(void **state)
{
    (void)state;
    struct story *s = begin(7);
    struct vdisk_faults *faults = vdisk_faults(s->nodes[1].disk);
    faults->space_max = 0;
    story_run_ms(s, 10000);
    assert_int_equal(logged("1: the disk is full to its reserve"), 1);
    assert_int_equal(logged("1: the disk is full: "), 1);
    faults->space_max = 1ull << 40;
    story_run_ms(s, 10000);
    assert_int_equal(logged("1: the disk has free space again"), 1);
    assert_int_equal(logged("1: the disk is no longer full"), 1);
    assert_int_equal(logged("\n"), 4);
    faults->write_error = 1000000;
    story_put(s, "a", "1");
    story_run_ms(s, 30000);
    assert_int_equal(logged("1: the shard is read-only because a disk write failed"), 1);
    assert_int_equal(logged("stalled"), 0);
    story_end(s);
}

/* A reinitialised node has unrepaired damage from its readmission until the repair. */
static void test_damage(void **state)
{
    (void)state;
    struct story *s = begin(8);
    struct call_result a = {0};
    story_wipe(s, 2);
    story_run_ms(s, 5000);
    assert_int_equal(submit_readmit(&a, s->admin, s->nodes[2].name, 10000), 0);
    assert_true(call_result_wait(&a, s->client, 20 * SIM_S));
    assert_int_equal(a.status, 0);
    call_result_fini(&a);
    story_run_ms(s, 3000);
    assert_int_equal(logged("2: this replica has unrepaired damage"), 1);
    assert_int_equal(story_repair(s, NULL), 0);
    story_run_ms(s, 3000);
    assert_int_equal(logged("2: this replica no longer has unrepaired damage"), 1);
    story_end(s);
}

/* New clients keep arriving at a node that has reached its connection limit. The node treats this
 * as a normal burst at first, and logs it after refusing clients for 10 s. It logs the end of the
 * condition after the connections are closed. */
static void test_connections_full(void **state)
{
    (void)state;
    struct story *s = begin(9);
    struct raw admitted[60], newcomer;
    unsigned count = 0;
    s->cluster->raw_crypto = s->client->crypto;
    uint64_t start_ns = s->sim.now_ns;
    while (s->sim.now_ns < start_ns + 15 * SIM_S) {
        if (s->sim.now_ns < start_ns + 9 * SIM_S)
            assert_int_equal(node_stat(&s->nodes[0], STAT_clients_refused_ms), 0);
        if (raw_open(&newcomer, &s->nodes[0], &s->cluster->id, 1) != 0 ||
            newcomer.hello.status != 0) {
            raw_close(&newcomer);
        } else {
            struct raw *oldest = &admitted[count % KHO_COUNT_OF(admitted)];
            if (count++ >= KHO_COUNT_OF(admitted))
                raw_close(oldest);
            *oldest = newcomer;
        }
        story_run_ms(s, 10);
    }
    assert_int_equal(logged("0: the connection limit has kept new clients out for 1"), 1);
    assert_int_equal(seconds(node_stat(&s->nodes[0], STAT_clients_refused_ms)), 14);
    for (unsigned i = 0; i < KHO_COUNT_OF(admitted); i++)
        raw_close(&admitted[i]);
    story_run_ms(s, 7000);
    assert_int_equal(node_stat(&s->nodes[0], STAT_clients_refused_ms), 0);
    assert_int_equal(logged("0: the connection limit no longer keeps new clients out"), 1);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_hung_disk),
        cmocka_unit_test(test_clock_wrong_at_start),
        cmocka_unit_test(test_clock_jumps),
        cmocka_unit_test(test_clock_of_client),
        cmocka_unit_test(test_outdated_map),
        cmocka_unit_test(test_false_epoch),
        cmocka_unit_test(test_disk_full_and_failed),
        cmocka_unit_test(test_damage),
        cmocka_unit_test(test_connections_full),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
