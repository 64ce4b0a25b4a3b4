/* audit_call_test.c: the call for AUDIT joins the frames of a response, and refuses a response that
 * is not made of whole blocks or that never ends. */
#include "tests/lib/client/fake_cluster.h"

#include <errno.h>

#include <internal/proto/audit.h>

enum { BLOCK = 50000 };

/* How the node responds: after `busy` refusals, with `frames` frames of one block each. */
static struct response {
    uint32_t busy, frames;
    uint16_t count;
    size_t len;
} response;

static void respond(struct fake_cluster *cluster, struct fake_conn *conn,
                    const struct wire_header *request)
{
    uint8_t body[WIRE_AUDIT_HEADER + BLOCK + 1] = {[0] = 3, [8] = 9};
    assert_int_equal(conn->node, 1);
    if (response.busy > 0) {
        response.busy--;
        fake_respond(cluster, conn, request, WIRE_AUDIT, 0, 0, KHO_EBUSY, NULL, 0);
        return;
    }
    for (uint32_t i = 1; i <= response.frames; i++) {
        audit_header_encode(&(struct audit_header){.length = BLOCK, .sequence = i},
                            body + WIRE_AUDIT_HEADER);
        fake_respond(cluster, conn, request, WIRE_AUDIT, i < response.frames ? KHO_FRAME_MORE : 0,
                     response.count, 0, body, response.len);
    }
}

static void result_check(struct fake_done *end)
{
    const struct kho_audit_result *result = &end->done.audit;
    assert_int_equal(result->count, end->done.status == 0 ? response.frames : 0);
    assert_int_equal(result->len, result->count * BLOCK);
    assert_int_equal(result->next, end->done.status == 0 ? 9 : 0);
    for (size_t i = 0; i < result->count; i++) {
        struct audit_header header = {0};
        assert_int_equal(audit_header_decode(result->blocks + i * BLOCK, BLOCK, &header), 0);
        assert_int_equal(header.sequence, i + 1);
    }
}

static struct fake_cluster *cluster_open(void)
{
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    cluster->source = respond;
    assert_int_equal(client_create(&options, 1, cluster->now, &cluster->client), 0);
    response = (struct response){.frames = 3, .count = 1, .len = WIRE_AUDIT_HEADER + BLOCK};
    return cluster;
}

static int fetch(struct fake_cluster *cluster, const struct kho_id *incarnation, uint32_t shard)
{
    struct kho_audit_request request = {.shard = shard, .first = 1};
    struct fake_done end = {.listed = result_check};
    memcpy(request.incarnation, incarnation->bytes, sizeof request.incarnation);
    int status = client_audit(cluster->client, &request, 0, &end, cluster->now, NULL);
    if (status != 0)
        return status;
    fake_run(cluster, 60000, &end);
    assert_true(end.completed);
    return end.done.status;
}

static void test_frames_are_joined_even_if_memory_is_short(void **state)
{
    struct fake_cluster *cluster = cluster_open();
    (void)state;
    response.busy = 2;
    assert_int_equal(fetch(cluster, &cluster->nodes[1].incarnation, 0), 0);
    uint32_t failures = 0;
    for (uint64_t n = 1; n < 10; n++) {
        cluster->fail_at = cluster->allocations + n;
        failures += fetch(cluster, &cluster->nodes[1].incarnation, 0) == -ENOMEM;
    }
    assert_true(failures >= 3);
    fake_destroy(cluster);
}

static void test_invalid_responses(void **state)
{
    static const struct response invalid[] = {
        {.frames = 1, .count = 0, .len = WIRE_AUDIT_HEADER - 1},
        {.frames = 1, .count = 1, .len = WIRE_AUDIT_HEADER + BLOCK - 1},
        {.frames = 1, .count = 1, .len = WIRE_AUDIT_HEADER + BLOCK + 1},
        {.frames = 1, .count = 2, .len = WIRE_AUDIT_HEADER + BLOCK},
        {.frames = 180, .count = 1, .len = WIRE_AUDIT_HEADER + BLOCK}};
    struct fake_cluster *cluster = cluster_open();
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(invalid); i++) {
        response = invalid[i];
        assert_int_equal(fetch(cluster, &cluster->nodes[1].incarnation, 0), KHO_EMALFORMED);
    }
    fake_destroy(cluster);
}

static void test_nothing_is_sent_to_an_unknown_node(void **state)
{
    struct fake_cluster *cluster = cluster_open();
    (void)state;
    cluster->source = NULL; /* an AUDIT fails the test */
    assert_int_equal(fetch(cluster, &(struct kho_id){{0xEE, 0xEE}}, 0), KHO_EINCARNATION);
    assert_int_equal(fetch(cluster, &cluster->nodes[1].incarnation, 256), KHO_ESHARD);
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_frames_are_joined_even_if_memory_is_short),
        cmocka_unit_test(test_invalid_responses),
        cmocka_unit_test(test_nothing_is_sent_to_an_unknown_node),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
