/* bad_response_test.c: in each test, one response of one node violates one rule but has a valid
 * checksum. The client must ignore its content, close the connection if it is malformed, and
 * complete the call with the other replicas. */
#include "tests/lib/client/fake_cluster.h"

#include <errno.h>

#include <internal/base/quantities.h>

enum { LARGE = 300000, EXTRA_BYTES = 300000 };

/* A modification of one response frame of the given type. */
struct change {
    const char *name;
    uint8_t type;
    uint8_t flags; /* the frame must have these flags */
    bool breaks;   /* the client must close the connection */
    /* Modifies the header and the body, which may grow. Returns false to omit the frame. */
    bool (*make)(struct wire_header *header, uint8_t *body);
};

static bool grow(struct wire_header *header, uint8_t *body, uint32_t by)
{
    memset(body + header->length - KHO_FRAME_HEADER, 0, by);
    header->length += by;
    return true;
}

/* --- READ: one entry of 32 bytes, then the record with key "a" and value "1" ------------------ */

static bool read_other_key(struct wire_header *header, uint8_t *body)
{
    (void)header;
    body[WIRE_READ_RESPONSE + KHO_RECORD_HEADER] ^= 1;
    return true;
}
static bool read_other_collection(struct wire_header *header, uint8_t *body)
{
    (void)header;
    kho_store32(body + WIRE_READ_RESPONSE, 2);
    return true;
}
/* Relabels the same bytes as the key "a1" with an empty value. */
static bool read_longer_key(struct wire_header *header, uint8_t *body)
{
    (void)header;
    uint8_t *key = body + WIRE_READ_RESPONSE + KHO_RECORD_HEADER;
    memmove(key + 2, key + 1, KHO_LINEAGE_SIZE);
    key[1] = '1';
    kho_store16(body + WIRE_READ_RESPONSE + 4, 2);
    kho_store32(body + WIRE_READ_RESPONSE + 20, 0);
    kho_store32(body + WIRE_READ_RESPONSE + 24, 0);
    return true;
}
static bool read_bad_value(struct wire_header *header, uint8_t *body)
{
    body[header->length - KHO_FRAME_HEADER - 1] ^= 1;
    return true;
}
/* Omits the value, although it was requested. */
static bool read_no_value(struct wire_header *header, uint8_t *body)
{
    kho_store32(body + 28, kho_load32(body + 28) - 1);
    header->length--;
    return true;
}
static bool read_longer_record(struct wire_header *header, uint8_t *body)
{
    kho_store32(body + 28, kho_load32(body + 28) + 1);
    return grow(header, body, 1);
}
static bool read_state_differs(struct wire_header *header, uint8_t *body)
{
    (void)header;
    body[24] = WIRE_TOMBSTONE;
    return true;
}
static bool read_no_state(struct wire_header *header, uint8_t *body)
{
    body[24] = WIRE_VALUE_UNKNOWN;
    kho_store32(body + 28, 0);
    header->length = KHO_FRAME_HEADER + WIRE_READ_RESPONSE;
    return true;
}
static bool read_absent_with_record(struct wire_header *header, uint8_t *body)
{
    (void)header;
    body[24] = WIRE_ABSENT;
    return true;
}
static bool read_present_without_record(struct wire_header *header, uint8_t *body)
{
    kho_store32(body + 28, 0);
    header->length = KHO_FRAME_HEADER + WIRE_READ_RESPONSE;
    return true;
}
static bool read_other_index(struct wire_header *header, uint8_t *body)
{
    (void)header;
    kho_store32(body, 1);
    return true;
}
static bool read_short(struct wire_header *header, uint8_t *body)
{
    (void)body;
    header->length = KHO_FRAME_HEADER + WIRE_READ_RESPONSE - 1;
    return true;
}
static bool read_trailing(struct wire_header *header, uint8_t *body)
{
    return grow(header, body, 3);
}
static bool read_record_beyond(struct wire_header *header, uint8_t *body)
{
    (void)header;
    kho_store32(body + 28, kho_load32(body + 28) + 1);
    return true;
}
/* Removes all entries from the response. */
static bool says_nothing(struct wire_header *header, uint8_t *body)
{
    (void)body;
    header->count = 0;
    header->length = KHO_FRAME_HEADER;
    return true;
}

/* --- Large values ------------------------------------------------------------------------------
 */

static bool large_status(struct wire_header *header, uint8_t *body)
{
    (void)header;
    kho_store32(body + 4, (uint32_t)-EIO);
    return true;
}
static bool large_header_cut(struct wire_header *header, uint8_t *body)
{
    (void)body;
    header->length--;
    return true;
}
static bool large_count(struct wire_header *header, uint8_t *body)
{
    (void)body;
    header->count = 2;
    return true;
}
static bool left_out(struct wire_header *header, uint8_t *body)
{
    (void)header, (void)body;
    return false;
}
static bool data_ends_early(struct wire_header *header, uint8_t *body)
{
    (void)body;
    header->flags = KHO_FRAME_LAST_DATA;
    return true;
}
static bool data_is_a_read(struct wire_header *header, uint8_t *body)
{
    (void)body;
    header->type = WIRE_READ;
    header->count = 1;
    return true;
}
static bool data_longer(struct wire_header *header, uint8_t *body)
{
    return grow(header, body, 1);
}

/* --- PROBE and WRITE ----------------------------------------------------------------------------
 */

static bool probe_one_more(struct wire_header *header, uint8_t *body)
{
    header->count++;
    return grow(header, body, WIRE_PREPARE_RESPONSE);
}
static bool probe_state(struct wire_header *header, uint8_t *body)
{
    (void)header;
    body[12] = WIRE_DENIED + 1;
    return true;
}
static bool probe_counter(struct wire_header *header, uint8_t *body)
{
    (void)header;
    kho_store64(body, KHO_COUNTER_MAX + 1);
    return true;
}
static bool header_epoch(struct wire_header *header, uint8_t *body)
{
    (void)body;
    header->epoch = UINT64_C(1) << 32;
    return true;
}
static bool header_durable(struct wire_header *header, uint8_t *body)
{
    (void)body;
    header->durable = (UINT64_C(1) << 56) + 1;
    return true;
}
static bool probe_short(struct wire_header *header, uint8_t *body)
{
    (void)body;
    header->length--;
    return true;
}
static bool write_one_more(struct wire_header *header, uint8_t *body)
{
    header->count++;
    return grow(header, body, WIRE_STATUS_RESPONSE);
}
static bool write_positive(struct wire_header *header, uint8_t *body)
{
    (void)header;
    kho_store32(body, 1);
    return true;
}
static bool write_short(struct wire_header *header, uint8_t *body)
{
    (void)body;
    header->length -= 4;
    return true;
}

/* Modifies the first matching frame that is pending on a connection. Returns true if there was
 * one. */
static bool change_out(struct fake_conn *conn, const struct change *change)
{
    for (size_t at = 0; at < conn->out_len;) {
        if (kho_load32(conn->out + at) == KHO_HELLO_MAGIC) {
            at += KHO_HELLO_NODE_SIZE;
            continue;
        }
        struct wire_header header;
        uint32_t length = kho_load32(conn->out + at);
        assert_int_equal(wire_frame_decode(conn->out + at, &header), 0);
        if (header.type != change->type || header.status != 0 ||
            (header.flags & change->flags) != change->flags) {
            at += length;
            continue;
        }
        uint8_t *bytes = (uint8_t *)malloc(conn->out_len + EXTRA_BYTES);
        memcpy(bytes, conn->out, at + length);
        bool stays = change->make(&header, bytes + at + KHO_FRAME_HEADER);
        if (stays)
            wire_frame_seal(bytes + at, &header, true);
        size_t to = at + (stays ? header.length : 0), rest = conn->out_len - at - length;
        memcpy(bytes + to, conn->out + at + length, rest);
        free(conn->out);
        conn->out = bytes;
        conn->out_len = to + rest;
        return true;
    }
    return false;
}

/* Runs until the call ends, and modifies the first matching response of node 1. Returns true if
 * there was one. */
static bool run_changed(struct fake_cluster *cluster, const struct change *change,
                        const struct fake_done *done)
{
    bool changed = false;
    for (int step = 0; step < 20000 && !done->completed; step++) {
        for (int i = 0; i < FAKE_CONNS && !changed; i++) {
            struct fake_conn *conn = &cluster->conns[i];
            if (!conn->open || conn->node != 1)
                continue;
            fake_work(cluster, conn);
            changed = change_out(conn, change);
        }
        if (!fake_step(cluster))
            cluster->now.mono_ns += MS_NS;
    }
    assert_true(done->completed);
    return changed;
}

static void put_value(struct fake_cluster *cluster, const uint8_t *value, uint32_t len,
                      struct fake_done *done)
{
    struct kho_item item = {.key = "a", .key_len = 1, .value = value, .value_len = len};
    kho_call_id call;
    memset(done, 0, sizeof *done);
    assert_int_equal(client_records(cluster->client, CLIENT_PUT, "people", &item, 1, 20000, done,
                                    cluster->now, &call),
                     0);
}

static void reads_end_well(const struct change *changes, size_t count, const uint8_t *value,
                           uint32_t len)
{
    for (size_t i = 0; i < count; i++) {
        struct fake_cluster *cluster = fake_open();
        struct fake_done done;
        bool changed = false;
        put_value(cluster, value, len, &done);
        fake_run(cluster, 30000, &done);
        assert_int_equal(done.first.status, 0);
        fake_run(cluster, 200, NULL);
        uint32_t hellos = cluster->nodes[1].hellos;
        for (int tries = 0; tries < 20 && !changed; tries++) {
            fake_submit(cluster, CLIENT_GET, "people", "a", NULL, NULL, 20000, &done);
            changed = run_changed(cluster, &changes[i], &done);
            assert_int_equal(done.first.status, 0);
            assert_int_equal(done.first.value_len, len);
            assert_memory_equal(done.first_value, value, len < 100 ? len : 0);
        }
        fake_run(cluster, 1000, NULL);
        if (!changed || (cluster->nodes[1].hellos > hellos) != changes[i].breaks)
            fail_msg("case '%s': response modified: %d, reconnects: %u", changes[i].name, changed,
                     cluster->nodes[1].hellos - hellos);
        fake_destroy(cluster);
    }
}

/* A get of a small record succeeds despite one invalid READ response. */
static void test_read(void **state)
{
    static const struct change changes[] = {
        {"another key", WIRE_READ, 0, false, read_other_key},
        {"another collection", WIRE_READ, 0, false, read_other_collection},
        {"a longer key", WIRE_READ, 0, false, read_longer_key},
        {"another value", WIRE_READ, 0, false, read_bad_value},
        {"no value", WIRE_READ, 0, false, read_no_value},
        {"a longer record", WIRE_READ, 0, true, read_longer_record},
        {"a tombstone with a value", WIRE_READ, 0, true, read_state_differs},
        {"no such state", WIRE_READ, 0, true, read_no_state},
        {"absent, with a record", WIRE_READ, 0, true, read_absent_with_record},
        {"present, without one", WIRE_READ, 0, true, read_present_without_record},
        {"another index", WIRE_READ, 0, true, read_other_index},
        {"too short", WIRE_READ, 0, true, read_short},
        {"trailing bytes", WIRE_READ, 0, true, read_trailing},
        {"a record beyond the frame", WIRE_READ, 0, true, read_record_beyond},
        {"nothing", WIRE_READ, 0, true, says_nothing},
    };
    (void)state;
    reads_end_well(changes, KHO_COUNT_OF(changes), (const uint8_t *)"1", 1);
}

/* A get of a value that spans several frames succeeds despite one invalid frame. */
static void test_large(void **state)
{
    static const struct change changes[] = {
        {"another key", WIRE_READ, KHO_FRAME_LARGE, false, read_other_key},
        {"another index", WIRE_READ, KHO_FRAME_LARGE, true, read_other_index},
        {"an error", WIRE_READ, KHO_FRAME_LARGE, true, large_status},
        {"a tombstone", WIRE_READ, KHO_FRAME_LARGE, true, read_state_differs},
        {"too short", WIRE_READ, KHO_FRAME_LARGE, true, read_short},
        {"a truncated header", WIRE_READ, KHO_FRAME_LARGE, true, large_header_cut},
        {"two entries", WIRE_READ, KHO_FRAME_LARGE, true, large_count},
        {"data without a first frame", WIRE_READ, KHO_FRAME_LARGE, true, left_out},
        {"damaged data", WIRE_DATA, 0, false, read_bad_value},
        {"data that end early", WIRE_DATA, 0, true, data_ends_early},
        {"data that lack a part", WIRE_DATA, 0, true, left_out},
        {"a READ response among the data", WIRE_DATA, 0, true, data_is_a_read},
        {"too much data", WIRE_DATA, KHO_FRAME_LAST_DATA, true, data_longer},
    };
    (void)state;
    uint8_t *value = (uint8_t *)malloc(LARGE);
    fake_random_bytes(value, LARGE, 5);
    reads_end_well(changes, KHO_COUNT_OF(changes), value, LARGE);
    free(value);
}

static void writes_end_well(const struct change *changes, size_t count, const uint8_t *value,
                            uint32_t len)
{
    for (size_t i = 0; i < count; i++) {
        struct fake_cluster *cluster = fake_open();
        struct fake_done done;
        fake_call(cluster, CLIENT_PUT, "b", "0");
        fake_run(cluster, 200, NULL);
        uint32_t hellos = cluster->nodes[1].hellos;
        /* Another node is down, so the write needs the vote of node 1. */
        fake_node_down(cluster, 2);
        put_value(cluster, value, len, &done);
        bool changed = run_changed(cluster, &changes[i], &done);
        assert_int_equal(done.first.status, 0);
        assert_int_equal(done.first.outcome, KHO_APPLIED);
        cluster->nodes[2].down = false;
        fake_run(cluster, 5000, NULL);
        for (int node = 0; node < FAKE_NODES; node++) {
            const struct fake_record *r = fake_find(&cluster->nodes[node], 1, "a", 1);
            assert_non_null(r);
            assert_int_equal(r->value_len, len);
        }
        if (!changed || (cluster->nodes[1].hellos > hellos) != changes[i].breaks)
            fail_msg("case '%s': response modified: %d, reconnects: %u", changes[i].name, changed,
                     cluster->nodes[1].hellos - hellos);
        fake_destroy(cluster);
    }
}

/* After an invalid response to a PREPARE or a write, the client reconnects and repeats the
 * request. */
static void test_write(void **state)
{
    static const struct change changes[] = {
        {"one vote more", WIRE_PREPARE, 0, true, probe_one_more},
        {"no such state", WIRE_PREPARE, 0, true, probe_state},
        {"no such counter", WIRE_PREPARE, 0, true, probe_counter},
        {"no such epoch", WIRE_PREPARE, 0, true, header_epoch},
        {"no such durable sequence", WIRE_PREPARE, 0, true, header_durable},
        {"half a vote", WIRE_PREPARE, 0, true, probe_short},
        {"no vote", WIRE_PREPARE, 0, true, says_nothing},
        {"one acknowledgement more", WIRE_WRITE, 0, true, write_one_more},
        {"a status above 0", WIRE_WRITE, 0, true, write_positive},
        {"half an acknowledgement", WIRE_WRITE, 0, true, write_short},
        {"none", WIRE_WRITE, 0, true, says_nothing},
    };
    static const struct change large[] = {
        {"one acknowledgement more", WIRE_WRITE_LARGE, 0, true, write_one_more},
        {"a status above 0", WIRE_WRITE_LARGE, 0, true, write_positive},
        {"half an acknowledgement", WIRE_WRITE_LARGE, 0, true, write_short},
        {"two acknowledgements in one", WIRE_WRITE_LARGE, 0, true, large_count},
    };
    (void)state;
    writes_end_well(changes, KHO_COUNT_OF(changes), (const uint8_t *)"1", 1);
    uint8_t *value = (uint8_t *)malloc(LARGE);
    fake_random_bytes(value, LARGE, 6);
    writes_end_well(large, KHO_COUNT_OF(large), value, LARGE);
    free(value);
}

/* After a transient refusal, the write is sent again and applied. */
static void test_transient_refusals(void **state)
{
    static const int statuses[] = {KHO_EEPOCHOLD, KHO_EBEHIND, KHO_EBUSY,
                                   KHO_ESTOPPING, -ENOMEM,     -EAGAIN};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(statuses); i++) {
        struct fake_cluster *cluster = fake_open();
        struct fake_done done;
        fake_call(cluster, CLIENT_PUT, "b", "0");
        fake_run(cluster, 200, NULL);
        fake_node_down(cluster, 2);
        cluster->nodes[1].write_status = statuses[i];
        put_value(cluster, (const uint8_t *)"1", 1, &done);
        fake_run(cluster, 600, &done);
        assert_false(done.completed);
        uint32_t writes = cluster->nodes[1].writes;
        assert_true(writes >= 2 && writes <= 6); /* the client waits between retries */
        cluster->nodes[1].write_status = 0;
        fake_run(cluster, 600, &done);
        fake_assert_succeeded(&done);
        assert_int_equal(done.first.outcome, KHO_APPLIED);
        fake_destroy(cluster);
    }
}

/* A write-back is retried after a transient refusal. A permanent refusal excludes the replica. */
static void test_write_backs_refused(void **state)
{
    static const struct {
        int status;
        bool transient;
    } cases[] = {{KHO_EEPOCHOLD, true}, {KHO_EBEHIND, true}, {KHO_EBUSY, true},
                 {KHO_ESTOPPING, true}, {KHO_EFULL, false},  {KHO_ENOSPACE, false},
                 {-EIO, false}};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct fake_cluster *cluster = fake_open();
        struct fake_done done;
        fake_call(cluster, CLIENT_GET, "b", NULL);
        fake_put_on_node(cluster, 0, "a", "1", 2000);
        fake_node_down(cluster, 2);
        cluster->nodes[1].write_status = cases[i].status;
        fake_submit(cluster, CLIENT_GET, "people", "a", NULL, NULL, 20000, &done);
        fake_run(cluster, 900, &done);
        if (cases[i].transient) {
            assert_false(done.completed);
            cluster->nodes[1].write_status = 0;
            fake_run(cluster, 900, &done);
            fake_assert_succeeded(&done);
            assert_int_equal(done.first.status, 0);
            assert_int_equal(fake_holders(cluster, "a", "1"), 2);
        } else {
            /* The value cannot reach a majority, so the get must not return it. */
            fake_run(cluster, 5000, &done);
            assert_true(done.completed);
            assert_int_equal(done.first.status, cases[i].status);
        }
        fake_destroy(cluster);
    }
}

/* If one node reports an absurd version, purge watermark or time, a put uses the other nodes' votes
 * and gets a version based on the current time. */
static void test_absurd_votes(void **state)
{
    (void)state;
    for (int variant = 0; variant < 3 * FAKE_NODES; variant++) {
        struct fake_cluster *cluster = fake_open();
        struct fake_node *node = &cluster->nodes[variant / 3];
        if (variant % 3 == 0)
            fake_put_on_node(cluster, variant / 3, "a", "bad", KHO_COUNTER_MAX);
        else if (variant % 3 == 1)
            node->watermark = KHO_COUNTER_MAX;
        else
            node->wall_ms = UINT64_MAX / 2;
        struct fake_done put = fake_call(cluster, CLIENT_PUT, "a", "1");
        assert_int_equal(put.first.status, 0);
        assert_int_equal((put.first.version.counter >> 20) / 100000, 17000000);
        fake_destroy(cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_read),
        cmocka_unit_test(test_large),
        cmocka_unit_test(test_write),
        cmocka_unit_test(test_transient_refusals),
        cmocka_unit_test(test_write_backs_refused),
        cmocka_unit_test(test_absurd_votes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
