/* status_metrics_test.c: tests how the client reads the metrics of correct and faulty nodes. */
#include "tests/lib/unit.h"

#include "client/admin/cluster/status_metrics.h"

enum { AT = STAT_COUNT * WIRE_STAT_VALUE, SIZE = AT + WIRE_METRICS };
static uint8_t body[SIZE + 1024];
static struct status_metrics metrics;

static void encode(size_t at)
{
    struct wire_metrics shard = {.version = "1.2.3", .commit_latency = {700, {[3] = 4}}};
    shard.operations[WIRE_OPERATION_READ] =
        (struct kho_operation_stats){.requests = {5, 2, 1}, .entries = 9, .latency = {80, {8}}};
    memset(body, 0xFF, sizeof body);
    wire_metrics_encode(&shard, body + at);
}

/* Adds a response to `metrics`. Its buffer has the exact size, so a sanitizer sees an overrun. */
static struct kho_node_status add(uint32_t count, size_t len)
{
    struct kho_node_status node = {.stat_count = STAT_COUNT};
    uint8_t *exact = malloc(len + (len == 0));
    assert_non_null(exact);
    memcpy(exact, body, len);
    status_metrics_add(&metrics, count, exact, len);
    free(exact);
    status_metrics_publish(&metrics, &node);
    assert_int_equal(node.version != NULL, node.commit_latency != NULL);
    assert_int_equal(node.operation_count, node.version != NULL ? WIRE_OPERATIONS : 0);
    return node;
}

static struct kho_node_status only(uint32_t count, size_t len)
{
    memset(&metrics, 0, sizeof metrics);
    return add(count, len);
}

/* Shards are summed. A node has no metrics if it failed, or if one of its shards has none. */
static void test_shards_summed(void **state)
{
    (void)state;
    encode(AT);
    only(STAT_COUNT, SIZE);
    struct kho_node_status node = add(STAT_COUNT, SIZE), failed = {.status = KHO_EDEADLINE};
    const struct kho_operation_stats *read = &node.operations[WIRE_OPERATION_READ];
    assert_string_equal(node.version, "1.2.3");
    assert_int_equal(node.stat_count, STAT_COUNT);
    assert_true(node.commit_latency->sum_us == 1400 && node.commit_latency->buckets[3] == 8);
    assert_string_equal(read->name, "read");
    assert_true(read->requests[0] == 10 && read->requests[1] == 4 && read->requests[2] == 2);
    assert_true(read->entries == 18 && read->latency.sum_us == 160 &&
                read->latency.buckets[0] == 16);
    status_metrics_publish(&metrics, &failed);
    assert_null(failed.version);
    assert_null(add(STAT_COUNT, AT).version);
}

/* Unknown statistics, unknown operations and further bytes are skipped. */
static void test_unknown_parts(void **state)
{
    (void)state;
    encode(AT + 16);
    kho_store32(body + AT + 16 + WIRE_VERSION_MAX, WIRE_OPERATIONS + 2);
    assert_int_equal(only(STAT_COUNT + 2, sizeof body).operations[WIRE_OPERATION_READ].entries, 9);
}

static void test_wrong_lengths(void **state)
{
    (void)state;
    static const uint32_t counts[] = {0, WIRE_OPERATIONS - 1, WIRE_OPERATIONS + 1, UINT32_MAX};
    encode(AT);
    for (size_t len = 0; len < SIZE; len++)
        assert_null(only(STAT_COUNT, len).version);
    assert_null(only(UINT16_MAX, SIZE).version);
    for (size_t i = 0; i < KHO_COUNT_OF(counts); i++) {
        kho_store32(body + AT + WIRE_VERSION_MAX, counts[i]);
        assert_null(only(STAT_COUNT, SIZE).version);
    }
}

/* A version is printed on terminals, so it must be printable ASCII. It may fill its field. */
static void test_versions(void **state)
{
    (void)state;
    static const char invalid[][WIRE_VERSION_MAX] = {"",      "1\n",       "\033[2J", "1 2",
                                                     "1\177", "1\303\251", "1\0x"};
    encode(AT);
    for (size_t i = 0; i < KHO_COUNT_OF(invalid); i++) {
        memcpy(body + AT, invalid[i], WIRE_VERSION_MAX);
        assert_null(only(STAT_COUNT, SIZE).version);
    }
    memset(body + AT, '7', WIRE_VERSION_MAX);
    assert_int_equal(strlen(only(STAT_COUNT, SIZE).version), WIRE_VERSION_MAX);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_shards_summed),
        cmocka_unit_test(test_unknown_parts),
        cmocka_unit_test(test_wrong_lengths),
        cmocka_unit_test(test_versions),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
