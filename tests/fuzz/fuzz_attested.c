/* fuzz_attested.c: a service that may only read sends an attested request with arbitrary entries.
 * The seeds have valid attestations for one record. Whatever is made of them, the shard must store
 * no other record, and sign no promise for another one.
 *
 * Input: the kind of request (1 byte), the number of entries (1 byte), and the body. For a
 * WRITE_LARGE, the second byte is instead how many bytes at the end form a DATA frame. */
#include <setjmp.h>

#include "tests/fuzz/lib/fuzz.h"

#include "tests/lib/node/attested_rig.h"

enum { VERSION = 10, BALLOT = 20 };
static const char value[] = "a genuine value";
static struct serving_frame frame;

static const struct request_kind {
    uint8_t type, flags;
} kinds[] = {{WIRE_WRITE, KHO_FRAME_COPY}, {WIRE_WRITE, 0},   {WIRE_WRITE_LARGE, KHO_FRAME_COPY},
             {WIRE_WRITE_LARGE, 0},        {WIRE_PREPARE, 0}, {WIRE_READ, 0}};

static struct record genuine(uint32_t collection, uint64_t counter)
{
    return serving_record(collection, "key", counter, value, sizeof value);
}

static void check_stored(const struct record *stored)
{
    uint8_t bytes[2][KHO_RECORD_PREFIX_MAX + sizeof value];
    struct record expected =
        stored->collection == SERVING_CAS ? genuine(SERVING_CAS, BALLOT) : genuine(1, VERSION);
    size_t len = record_encode(&expected, bytes[0]);
    KHO_ASSERT(record_size(stored) == len);
    record_encode(stored, bytes[1]);
    KHO_ASSERT(memcmp(bytes[0], bytes[1], len) == 0);
}

static void check_promises(const struct serving *s, const uint8_t *request, const uint8_t *response,
                           uint32_t count)
{
    struct record record = genuine(SERVING_CAS, VERSION);
    struct attestation_subject subject = attested_subject(s, &record);
    for (size_t i = 0; i < count; i++) {
        const uint8_t *entry = response + i * WIRE_ATTESTED_PREPARE_RESPONSE;
        struct wire_attested_prepare asked;
        struct wire_prepare_response given;
        KHO_ASSERT(
            wire_attested_prepare_decode(request + i * WIRE_ATTESTED_PREPARE_REQUEST, &asked) == 0);
        wire_prepare_response_decode(entry, &given);
        subject.version = asked.ballot;
        int status = attestation_verify(&attested_reader.crypto, &s->map, 3, &subject,
                                        entry + WIRE_PREPARE_RESPONSE);
        KHO_ASSERT((status == 0) == (given.refusal == WIRE_PROMISED));
    }
}

static void send_frame(struct serving *s, uint8_t type, uint8_t flags, uint32_t count,
                       const uint8_t *body, size_t len)
{
    frame_begin(&frame);
    memcpy(frame_add(&frame, (uint32_t)len), body, len);
    frame.count = count;
    s->next_request = 1;
    serving_send(s, 1, &frame, type, flags);
    serving_step(s);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct fuzz_input in = {bytes, len};
    struct wire_header header;
    const uint8_t *response;
    if (len < 2)
        return 0;
    struct request_kind kind = kinds[fuzz_take(&in, 1) % KHO_COUNT_OF(kinds)];
    uint32_t count = (uint32_t)fuzz_take(&in, 1);
    bool large = kind.type == WIRE_WRITE_LARGE;
    size_t data_len = large ? kho_min(count, in.len) : 0;
    struct serving *s = attested_ready();
    serving_put(s, 0, "key", VERSION, value, sizeof value);
    send_frame(s, kind.type, kind.flags | KHO_FRAME_ATTESTED, large ? 1 : count, in.bytes,
               in.len - data_len);
    if (large && s->conns[1].open)
        send_frame(s, WIRE_DATA, 0, 0, in.bytes + in.len - data_len, data_len);
    while (serving_response(s, 1, &header, &response))
        if (header.type == WIRE_PREPARE)
            check_promises(s, in.bytes, response, header.count);
    for (uint32_t i = 0; i < fake->count; i++)
        check_stored(&fake->records[i].record);
    serving_destroy(s);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    if (n >= KHO_COUNT_OF(kinds))
        return 0;
    struct request_kind kind = kinds[n];
    struct serving *s = attested_ready();
    bool large = kind.type == WIRE_WRITE_LARGE;
    struct record record = genuine(SERVING_CAS, kind.type == WIRE_PREPARE ? VERSION : BALLOT);
    frame_begin(&frame);
    for (int i = 0; i < (large ? 1 : 2); i++) {
        if (kind.flags == KHO_FRAME_COPY) {
            kho_store64(frame.bytes + frame.len, 0);
            frame.len += WIRE_PURGE_GENERATION;
        }
        if (kind.type == WIRE_READ)
            frame_add_read(&frame, s, 1, "key", KHO_READ_ATTESTED, i == 1);
        else if (kind.type == WIRE_PREPARE)
            frame_add_attested_prepare(&frame, s, &record, BALLOT);
        else
            frame_add_attested_record(&frame, s, &record);
    }
    serving_destroy(s);
    size_t len = frame.len - KHO_FRAME_HEADER;
    KHO_ASSERT(2 + len <= max);
    to[0] = (uint8_t)n;
    to[1] = (uint8_t)(large ? sizeof value : frame.count);
    memcpy(to + 2, frame.bytes + KHO_FRAME_HEADER, len);
    return 2 + len;
}
