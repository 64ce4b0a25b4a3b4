/* wire_test.c: tests that every message survives encoding and decoding, and that every flipped bit
 * is detected. */
#include "tests/lib/unit.h"

#include <internal/proto/wire_codec.h>

/* Both HELLO messages survive encoding and decoding, and any flipped bit is refused. */
static void test_hello(void **state)
{
    (void)state;
    struct kho_random random;
    kho_random_init(&random, 1);
    uint8_t bytes[KHO_HELLO_NODE_SIZE];
    struct wire_hello_client c = {.protocol = KHO_PROTOCOL, .shard = 2, .epoch = 9};
    struct wire_hello_client c2 = {0};
    c.cluster = kho_random_id(&random);
    wire_hello_client_encode(&c, bytes);
    assert_int_equal(wire_hello_client_decode(bytes, &c2), 0);
    assert_int_equal(c2.shard, 2);
    assert_int_equal(c2.epoch, 9);
    assert_true(kho_id_equal(&c.cluster, &c2.cluster));
    for (size_t bit = 0; bit < KHO_HELLO_CLIENT_SIZE * 8; bit++) {
        bytes[bit / 8] ^= (uint8_t)(1u << (bit % 8));
        assert_int_equal(wire_hello_client_decode(bytes, &c2), KHO_EMALFORMED);
        bytes[bit / 8] ^= (uint8_t)(1u << (bit % 8));
    }
    c.protocol = KHO_PROTOCOL + 1;
    wire_hello_client_encode(&c, bytes);
    assert_int_equal(wire_hello_client_decode(bytes, &c2), KHO_EVERSION);

    /* A client that has a lower version is refused too. */
    c.protocol = KHO_PROTOCOL - 1;
    wire_hello_client_encode(&c, bytes);
    assert_int_equal(wire_hello_client_decode(bytes, &c2), KHO_EVERSION);

    struct wire_hello_node n = {.protocol = KHO_PROTOCOL,
                                .flags = KHO_HELLO_SUSPECT,
                                .shard_count = 4,
                                .epoch = 11,
                                .map_hash = 12,
                                .durable = 13,
                                .wall_ms = 14};
    struct wire_hello_node n2 = {0};
    n.incarnation = kho_random_id(&random);
    n.boot = kho_random_id(&random);
    wire_hello_node_encode(&n, bytes);
    assert_int_equal(wire_hello_node_decode(bytes, &n2), 0);
    assert_memory_equal(&n.boot, &n2.boot, 16);
    assert_int_equal(n2.durable, 13);
    assert_int_equal(n2.wall_ms, 14);
    for (size_t bit = 0; bit < KHO_HELLO_NODE_SIZE * 8; bit++) {
        bytes[bit / 8] ^= (uint8_t)(1u << (bit % 8));
        assert_int_equal(wire_hello_node_decode(bytes, &n2), KHO_EMALFORMED);
        bytes[bit / 8] ^= (uint8_t)(1u << (bit % 8));
    }
    n.status = KHO_ECLUSTER;
    n.protocol = 0;
    wire_hello_node_encode(&n, bytes);
    assert_int_equal(wire_hello_node_decode(bytes, &n2), 0);
    assert_int_equal(n2.status, KHO_ECLUSTER);
    /* A node that accepts the client with another protocol version is refused. */
    n.status = 0;
    n.protocol = KHO_PROTOCOL + 1;
    wire_hello_node_encode(&n, bytes);
    assert_int_equal(wire_hello_node_decode(bytes, &n2), KHO_EVERSION);
    assert_int_equal(n2.status, KHO_ECLUSTER);
}

/* A short checksum covers every bit of the header, and none of the body. */
static void test_short_checksum(void **state)
{
    (void)state;
    uint8_t frame[KHO_FRAME_HEADER + 100] = {};
    struct wire_header header = {.length = sizeof frame, .type = WIRE_DATA}, out;
    wire_frame_seal(frame, &header, false);
    assert_int_equal(wire_frame_decode(frame, &out), 0);
    assert_false(out.short_checksum);

    header.short_checksum = true;
    wire_frame_seal_split(frame, &header, false, NULL);
    for (size_t bit = 32; bit < sizeof frame * 8; bit++) {
        frame[bit / 8] ^= (uint8_t)(1u << (bit % 8));
        assert_int_equal(wire_frame_decode(frame, &out),
                         bit / 8 < KHO_FRAME_HEADER ? KHO_ECHECKSUM : 0);
        frame[bit / 8] ^= (uint8_t)(1u << (bit % 8));
    }
    assert_true(out.short_checksum);
}

/* A frame survives encoding and decoding, and any flipped bit or invalid length is refused. */
static void test_frame(void **state)
{
    (void)state;
    uint8_t frame[KHO_FRAME_HEADER + 100];
    for (size_t i = 0; i < 100; i++)
        frame[KHO_FRAME_HEADER + i] = (uint8_t)(i * 7);
    struct wire_header in = {.length = sizeof frame,
                             .type = WIRE_WRITE,
                             .flags = KHO_FRAME_COPY,
                             .count = 3,
                             .request = 77,
                             .epoch = 5,
                             .map_hash = 6,
                             .wall_ms = 7,
                             .durable = 8,
                             .status = KHO_EFULL};
    struct wire_header out;
    wire_frame_seal(frame, &in, true);
    assert_int_equal(wire_frame_length(frame, 3), 0);
    assert_int_equal(wire_frame_length(frame, 4), sizeof frame);
    assert_int_equal(wire_frame_decode(frame, &out), 0);
    assert_int_equal(out.request, 77);
    assert_int_equal(out.wall_ms, 7);
    assert_int_equal(out.durable, 8);
    assert_int_equal(out.status, KHO_EFULL);
    for (size_t bit = 32; bit < sizeof frame * 8; bit++) { /* the length is tested below */
        frame[bit / 8] ^= (uint8_t)(1u << (bit % 8));
        assert_int_equal(wire_frame_decode(frame, &out), KHO_ECHECKSUM);
        frame[bit / 8] ^= (uint8_t)(1u << (bit % 8));
    }
    static const uint32_t bad_lengths[] = {0, 63, KHO_FRAME_MAX + 1, UINT32_MAX};
    for (size_t i = 0; i < KHO_COUNT_OF(bad_lengths); i++) {
        kho_store32(frame, bad_lengths[i]);
        assert_int_equal(wire_frame_length(frame, 4), KHO_EMALFORMED);
    }
}

/* An unknown type, too many entries or an invalid field is refused despite a valid checksum. */
static void test_frame_fields(void **state)
{
    static const struct {
        uint32_t at, value;
    } bad[] = {{56, 1}, {60, 1}, {60, 1 << 16}}; /* a status above 0; labels beyond the frame */
    (void)state;
    uint8_t frame[KHO_FRAME_HEADER];
    struct wire_header header = {.length = sizeof frame, .type = WIRE_TYPE_END}, out;
    wire_frame_seal(frame, &header, false);
    assert_int_equal(wire_frame_decode(frame, &out), KHO_EMALFORMED);
    header.type = 0;
    wire_frame_seal(frame, &header, false);
    assert_int_equal(wire_frame_decode(frame, &out), KHO_EMALFORMED);
    header.type = WIRE_READ;
    header.count = KHO_FRAME_ENTRIES_MAX + 1;
    wire_frame_seal(frame, &header, false);
    assert_int_equal(wire_frame_decode(frame, &out), KHO_EMALFORMED);
    header.count = 1;
    for (size_t i = 0; i < KHO_COUNT_OF(bad); i++) {
        wire_frame_seal(frame, &header, true);
        kho_store32(frame + bad[i].at, bad[i].value);
        kho_store64(frame + 8, wire_checksum(frame, sizeof frame));
        assert_int_equal(wire_frame_decode(frame, &out), KHO_EMALFORMED);
    }
}

/* A request has one label or one per entry, and each actor lies within the frame. */
static void test_labels(void **state)
{
    static const struct wire_label bad[] = {{1, 0, 201}, {1, 198, 3}};
    uint8_t frame[KHO_FRAME_HEADER + 2 * WIRE_LABEL + 200] = {0},
                                                      *second =
                                                          frame + KHO_FRAME_HEADER + WIRE_LABEL;
    struct wire_header header = {.length = sizeof frame,
                                 .type = WIRE_PROBE,
                                 .count = 3,
                                 .labels = 2,
                                 .actors_len = 200},
                       out;
    struct wire_labels labels;
    (void)state;
    wire_frame_seal(frame, &header, false);
    assert_int_equal(wire_frame_decode(frame, &out), KHO_EMALFORMED);
    header.count = 2;
    for (size_t i = 0; i < KHO_COUNT_OF(bad); i++) {
        wire_label_encode(bad[i], second);
        assert_int_equal(wire_labels_decode(frame, &header, &labels), KHO_EMALFORMED);
    }
    wire_label_encode((struct wire_label){7, 197, 3}, second);
    assert_int_equal(wire_labels_decode(frame, &header, &labels), 0);
    assert_null(wire_label_actor(&labels, wire_label_of(&labels, 0)));
    assert_int_equal(wire_label_of(&labels, 1).call, 7);
    assert_ptr_equal(wire_label_actor(&labels, wire_label_of(&labels, 1)),
                     frame + sizeof frame - 3);
    second[7] = 1;
    assert_int_equal(wire_labels_decode(frame, &header, &labels), KHO_EMALFORMED);
}

/* A block header is refused if its lengths are impossible or exceed the available bytes. */
static void test_block_header(void **state)
{
    static const struct wire_block_header bad[] = {{KHO_BLOCK_RAW_MAX + 1, 100, 2},
                                                   {1000, 0, 2},
                                                   {1000, 1000, 2},
                                                   {1000, 1001, 2},
                                                   {1000, 100, 0},
                                                   {1000, 100, 21},
                                                   {0, 0, 1},
                                                   {1000, 101, 2}};
    struct wire_block_header good = {1000, 100, 20}, read = {.raw_len = 7};
    uint8_t bytes[WIRE_BLOCK_HEADER + 100] = {0};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(bad); i++) {
        wire_block_header_encode(&bad[i], bytes);
        assert_int_equal(wire_block_header_decode(bytes, sizeof bytes, &read), KHO_EMALFORMED);
        assert_int_equal(read.raw_len, 7);
    }
    wire_block_header_encode(&good, bytes);
    for (size_t len = 0; len < sizeof bytes; len++)
        assert_int_equal(wire_block_header_decode(bytes, len, &read), KHO_EMALFORMED);
    bytes[12] = 1; /* reserved */
    assert_int_equal(wire_block_header_decode(bytes, sizeof bytes, &read), KHO_EMALFORMED);
    bytes[12] = 0;
    assert_int_equal(wire_block_header_decode(bytes, sizeof bytes, &read), sizeof bytes);
    assert_int_equal(read.raw_len, 1000);
    assert_int_equal(read.stored_len, 100);
    assert_int_equal(read.records, 20);
}

/* Every kind of entry survives encoding and decoding. */
static void test_entries(void **state)
{
    (void)state;
    uint8_t b[128];
    struct wire_probe_request pa = {.collection = 1, .partition = 2, .hash = {3, 4}}, pa2;
    wire_probe_request_encode(&pa, b);
    wire_probe_request_decode(b, &pa2);
    assert_memory_equal(&pa, &pa2, sizeof pa);
    struct wire_probe_response pn = {{5, 6}, WIRE_TOMBSTONE, 7, 8}, pn2;
    wire_probe_response_encode(&pn, b);
    wire_probe_response_decode(b, &pn2);
    assert_true(pn2.version.counter == 5 && pn2.version.writer == 6 &&
                pn2.state == WIRE_TOMBSTONE && pn2.watermark == 7 && pn2.purge_generation == 8);
    struct wire_read_request ra = {9, 3, KHO_READ_HEADER, 10, {11, 12}, (const uint8_t *)"xyz"},
                             ra2;
    wire_read_request_encode(&ra, b);
    assert_int_equal(wire_read_request_decode(b, 35, &ra2), 35);
    assert_memory_equal(ra2.key, "xyz", 3);
    assert_int_equal(ra2.hash.high, 12);
    for (size_t len = 0; len < 35; len++)
        assert_int_equal(wire_read_request_decode(b, len, &ra2), KHO_EMALFORMED);
    kho_store16(b + 6, KHO_READ_SUMMARY + 1);
    assert_int_equal(wire_read_request_decode(b, 35, &ra2), KHO_EMALFORMED);
    struct wire_read_response rn = {1, KHO_EUNKNOWN, 2, 3, WIRE_UNKNOWN, 4, 70000}, rn2;
    wire_read_response_encode(&rn, b);
    wire_read_response_decode(b, &rn2);
    assert_true(rn2.index == 1 && rn2.status == KHO_EUNKNOWN && rn2.watermark == 2 &&
                rn2.purge_generation == 3 && rn2.state == WIRE_UNKNOWN && rn2.record_len == 4 &&
                rn2.summary_len == 70000);
    struct wire_list_request la = {1, 2, 3, {4, 5}, KHO_LIST_RECORDS, 6, true}, la2;
    wire_list_request_encode(&la, b);
    wire_list_request_decode(b, &la2);
    assert_true(la2.collection == 1 && la2.partition_from == 2 && la2.partition_to == 3 &&
                la2.fingerprint.high == 4 && la2.fingerprint.low == 5 &&
                la2.mode == KHO_LIST_RECORDS && la2.limit == 6 && la2.brief);
    struct wire_list_header lh = {7, {8, 9}, true}, lh2;
    wire_list_header_encode(&lh, b);
    wire_list_header_decode(b, &lh2);
    assert_true(lh2.next_partition == 7 && lh2.next_fingerprint.high == 8 &&
                lh2.next_fingerprint.low == 9 && lh2.done);
    struct wire_list_entry le = {1, {2, 3}, {4, 5}, WIRE_PRESENT, 6}, le2;
    wire_list_entry_encode(&le, b);
    wire_list_entry_decode(b, &le2);
    assert_true(le2.partition == 1 && le2.version.counter == 2 && le2.version.writer == 3 &&
                le2.fingerprint.high == 4 && le2.fingerprint.low == 5 &&
                le2.state == WIRE_PRESENT && le2.record_len == 6);
    struct wire_digest_entry de = {1, 2, 3, 4, 5, 6, 7, 8, 9}, de2;
    wire_digest_entry_encode(&de, b);
    wire_digest_entry_decode(b, &de2);
    assert_memory_equal(&de, &de2, sizeof de);
    struct wire_marker ep = {1, WIRE_MARKER_CORRUPTION, 2, 3, 4, 5}, ep2;
    wire_marker_encode(&ep, b);
    wire_marker_decode(b, &ep2);
    assert_true(ep2.id == 1 && ep2.kind == WIRE_MARKER_CORRUPTION && ep2.partitions == 2 &&
                ep2.epoch == 3 && ep2.opened_ms == 4 && ep2.first_partition == 5);
    struct wire_discard_request fa = {1, 2, {.low = 3, .high = 4}, {5, 6}, true}, fa2;
    wire_discard_request_encode(&fa, b);
    assert_true(wire_discard_request_decode(b, &fa2));
    assert_true(fa2.collection == 1 && fa2.partition == 2 && fa2.hash.low == 3 &&
                fa2.hash.high == 4 && fa2.version.counter == 5 && fa2.version.writer == 6 &&
                fa2.accepted);
    b[WIRE_DISCARD_REQUEST - 1] = 1;
    assert_false(wire_discard_request_decode(b, &fa2));
    struct wire_lease_request ls = {.holder = {{1, 2}}, .ttl_ms = 3, .name = "who"}, ls2;
    wire_lease_request_encode(&ls, b);
    assert_true(wire_lease_request_decode(b, &ls2));
    assert_true(kho_id_equal(&ls.holder, &ls2.holder) && ls2.ttl_ms == 3);
    assert_string_equal(ls2.name, "who");
    b[20] = 1;
    assert_false(wire_lease_request_decode(b, &ls2));
    struct wire_lease_response lw = {.held = true, .left_ms = 4, .name = "me"}, lw2;
    wire_lease_response_encode(&lw, b);
    wire_lease_response_decode(b, &lw2);
    assert_true(lw2.held && lw2.left_ms == 4);
    assert_string_equal(lw2.name, "me");
    struct wire_tombstones_request ta = {1, 2, 3}, ta2;
    wire_tombstones_request_encode(&ta, b);
    wire_tombstones_request_decode(b, &ta2);
    assert_true(ta2.collection == 1 && ta2.partition == 2 && ta2.counter == 3);
    struct wire_tombstones_response tw = {1, 2, 3, 4, 5}, tw2;
    wire_tombstones_response_encode(&tw, b);
    wire_tombstones_response_decode(b, &tw2);
    assert_memory_equal(&tw, &tw2, sizeof tw);
    struct wire_purge_request da = {1, 2}, da2;
    wire_purge_request_encode(&da, b);
    assert_true(wire_purge_request_decode(b, &da2));
    assert_true(da2.partition == 1 && da2.counter == 2);
    b[4] = 1;
    assert_false(wire_purge_request_decode(b, &da2));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_hello),          cmocka_unit_test(test_frame),
        cmocka_unit_test(test_frame_fields),   cmocka_unit_test(test_labels),
        cmocka_unit_test(test_block_header),   cmocka_unit_test(test_entries),
        cmocka_unit_test(test_short_checksum),
    };
    return cmocka_run_group_tests_name("wire", tests, NULL, NULL);
}
