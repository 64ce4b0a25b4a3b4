/* attested_test.c: tests the frames of attested requests, and their cost per step (R11). The
 * forgeries are in tests/scenario/cas/hostile_reader_test.c. */
#include "tests/lib/node/attested_rig.h"

static struct serving_frame frame;

static uint64_t send_prepare(struct serving *s, int32_t conn, uint32_t count, uint64_t ballot)
{
    struct record record = serving_record(SERVING_CAS, "k", 10, "value", 5);
    frame_begin(&frame);
    for (uint32_t i = 0; i < count; i++)
        frame_add_attested_prepare(&frame, s, &record, ballot);
    return serving_send(s, conn, &frame, WIRE_PREPARE, KHO_FRAME_ATTESTED);
}

static const uint8_t *expect(struct serving *s, uint64_t request, int status)
{
    struct wire_header header;
    serving_step(s);
    return serving_expect(s, 1, request, status, &header);
}

/* A suspect says so in its signature. A promise that a restart could forget gets no signature. */
static void signed_promises(void **state)
{
    (void)state;
    static const uint8_t zeros[ATTESTATION_SIZE];
    struct serving *s = attested_ready();
    struct record rewritten = serving_record(SERVING_CAS, "k", 20, "value", 5);
    struct attestation_subject subject = attested_subject(s, &rewritten);
    for (int suspect = 0; suspect < 2; suspect++) {
        fake->suspect = suspect;
        const uint8_t *promise = expect(s, send_prepare(s, 1, 1, 20), 0) + WIRE_PREPARE_RESPONSE;
        assert_int_equal(attestation_kind(promise),
                         suspect ? ATTESTATION_SUSPECT_PROMISE : ATTESTATION_PROMISE);
        assert_int_equal(attestation_verify(&attested_reader.crypto, &s->map, 3, &subject, promise),
                         0);
    }
    fake->mark_status = -EAGAIN;
    uint64_t request = send_prepare(s, 1, 2, 30);
    serving_step(s);
    serving_expect_nothing(s, 1);
    fake->mark_status = KHO_EREADONLY;
    const uint8_t *entry = expect(s, request, 0);
    for (int i = 0; i < 2; i++, entry += WIRE_ATTESTED_PREPARE_RESPONSE) {
        struct wire_prepare_response response;
        wire_prepare_response_decode(entry, &response);
        assert_int_equal(response.refusal, WIRE_REFUSED_UNABLE);
        assert_memory_equal(entry + WIRE_PREPARE_RESPONSE, zeros, sizeof zeros);
    }
    serving_destroy(s);
}

/* Each record of a frame is judged by its own attestation. */
static void mixed_frame(void **state)
{
    (void)state;
    struct serving *s = attested_ready();
    struct record record = serving_record(1, "k", 10, "value", 5);
    frame_begin(&frame);
    for (int i = 0; i < 3; i++) {
        uint8_t *entry = frame.bytes + frame.len;
        frame_add_attested_record(&frame, s, &record);
        entry[WIRE_ATTESTATION_COUNT + ATTESTATION_SIZE - 1] ^= i == 1;
    }
    const uint8_t *body = expect(s, serving_send(s, 1, &frame, WIRE_WRITE, KHO_FRAME_ATTESTED), 0);
    for (uint32_t i = 0; i < 3; i++)
        assert_int_equal(status_at(body, i), i == 1 ? KHO_ESIGNATURE : 0);
    assert_int_equal(fake->count, 2);
    serving_destroy(s);
}

/* Only an entry with a record has an attestation, also if the record comes from the disk. */
static void read_entries(void **state)
{
    (void)state;
    struct serving *s = attested_ready();
    struct record record = serving_record(1, "k", 10, "value", 5);
    struct attestation_subject subject = attested_subject(s, &record);
    struct wire_header header;
    serving_put(s, 0, "k", 10, "value", 5);
    frame_begin(&frame);
    frame_add_read(&frame, s, 1, "absent", KHO_READ_ATTESTED, false);
    frame_add_read(&frame, s, 1, "k", KHO_READ_ATTESTED, false);
    fake->hold_reads = true;
    uint64_t request = serving_send(s, 1, &frame, WIRE_READ, KHO_FRAME_ATTESTED);
    serving_step(s);
    fake_reads_end(2);
    serving_step(s);
    const uint8_t *body = serving_expect(s, 1, request, 0, &header);
    assert_true((header.flags & KHO_FRAME_ATTESTED) != 0);
    assert_int_equal(header.length - KHO_FRAME_HEADER,
                     2 * WIRE_READ_RESPONSE + ATTESTATION_SIZE + record_size(&record));
    assert_int_equal(attestation_verify(&attested_reader.crypto, &s->map, 3, &subject,
                                        body + (size_t)2 * WIRE_READ_RESPONSE),
                     0);
    serving_destroy(s);
}

enum malformation {
    TOO_MANY_ENTRIES,
    TOO_MANY_ATTESTATIONS,
    RELEASE,
    MODE_WITHOUT_FLAG,
    FLAG_WITHOUT_MODE,
    MALFORMATIONS
};

static uint64_t send_malformed(struct serving *s, enum malformation malformation)
{
    struct record record = serving_record(SERVING_CAS, "k", 10, "value", 5);
    bool with_flag = malformation == FLAG_WITHOUT_MODE;
    frame_begin(&frame);
    switch (malformation) {
    case TOO_MANY_ENTRIES:
        return send_prepare(s, 1, ATTESTATIONS_PER_FRAME_MAX + 1, 20);
    case TOO_MANY_ATTESTATIONS:
        for (uint32_t i = 0; i <= ATTESTATIONS_PER_FRAME_MAX / 2; i++)
            frame_add_attested_record(&frame, s, &record);
        return serving_send(s, 1, &frame, WIRE_WRITE, KHO_FRAME_ATTESTED);
    case RELEASE:
        frame_add_attested_prepare(&frame, s, &record, 20)[36] = 1;
        return serving_send(s, 1, &frame, WIRE_PREPARE, KHO_FRAME_ATTESTED);
    default:
        frame_add_read(&frame, s, 1, "k", with_flag ? KHO_READ_RECORD : KHO_READ_ATTESTED, false);
        return serving_send(s, 1, &frame, WIRE_READ, with_flag ? KHO_FRAME_ATTESTED : 0);
    }
}

/* A frame with more signatures than a step has time for is malformed. So is a reader's attempt to
 * release a reservation, or to get signatures without the flag that pays for them. */
static void malformed_frames(void **state)
{
    (void)state;
    for (int i = 0; i < MALFORMATIONS; i++) {
        struct serving *s = attested_ready();
        expect(s, send_malformed(s, (enum malformation)i), KHO_EMALFORMED);
        assert_true(s->conns[1].closed);
        serving_destroy(s);
    }
}

/* Two connections flood a shard with full frames. Each step serves one frame, and they take turns.
 * The request of a third client does not wait. */
static void bounded_steps(void **state)
{
    (void)state;
    struct serving *s = attested_ready();
    attested_connect(s, 2, &attested_reader);
    for (uint64_t conn = 1; conn <= 2; conn++)
        for (uint64_t i = 0; i < 4; i++)
            send_prepare(s, (int32_t)conn, ATTESTATIONS_PER_FRAME_MAX, 100 + 2 * i + conn);
    assert_int_equal(fake->promised, 101);
    frame_begin(&frame);
    frame_add_record(&frame, 1, "k", 200, "value", 5);
    serving_send(s, 0, &frame, WIRE_WRITE, 0);
    assert_int_equal(fake->count, 1);
    const uint64_t promised[] = {103, 103, 105, 105, 107, 107, 108};
    for (size_t step = 0; step < KHO_COUNT_OF(promised); step++) {
        shard_step_end(s->shard, s->now);
        assert_int_equal(fake->promised, promised[step]);
        assert_true(promised[step] == 108 || shard_deadline(s->shard) <= s->now.mono_ns);
    }
    serving_step(s);
    serving_destroy(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(signed_promises), cmocka_unit_test(mixed_frame),
        cmocka_unit_test(read_entries),    cmocka_unit_test(malformed_frames),
        cmocka_unit_test(bounded_steps),
    };
    return cmocka_run_group_tests_name("attested", tests, NULL, NULL);
}
