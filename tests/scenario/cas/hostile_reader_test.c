/* hostile_reader_test.c: a service that may only read can finish a rewrite, but cannot forge a
 * record, roll it back or stop a writer (R11). The service sends hand-made frames. */
#include "tests/scenario/lib/story.h"

#include <internal/proto/attestation.h>

#include "client/lib/kv/state/proposer.h"

enum { LARGE_VALUE = 300000, DATA_MAX = 200000, PROOF_MAX = 4 };
static const uint64_t SECOND = UINT64_C(1000) << KHO_COUNTER_TIME_BITS;
static const uint64_t DAY = KHO_COUNTER_AHEAD_MS << KHO_COUNTER_TIME_BITS;

/* `reader` may list "records", and `writer` may write it. `tenant` may write "events". */
static struct fake_crypto reader, writer, tenant;
static struct story *s;
/* The replicas of the key "k" in "records", and the one node that is none. */
static struct node *replicas[3], *outsider;
static uint8_t body[KHO_FRAME_MAX];

struct proof {
    uint8_t bytes[PROOF_MAX][ATTESTATION_SIZE];
    uint32_t count;
};

/* A record that an attested READ has returned. */
struct held {
    struct record record;
    struct proof proof;
    uint8_t bytes[KHO_RECORD_PREFIX_MAX + LARGE_VALUE];
};
static struct held older, newer;

/* --- The cluster ------------------------------------------------------------------------------ */

static const struct map *current_map(void)
{
    return shard_map(replicas[0]->shards[0].shard);
}

static uint64_t clock_now(void)
{
    return version_counter_at(node_now(replicas[0]).wall_ms);
}

static void act_as(const struct fake_crypto *party)
{
    s->cluster->raw_crypto = &party->crypto;
}

static void begin_at(enum kho_security level)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.nodes = 4;
    options.shards = 1;
    options.level = level;
    fake_crypto_init(&reader, KHO_ROLE_SERVICE, "reader", 0);
    fake_crypto_init(&writer, KHO_ROLE_SERVICE, "writer", 0);
    fake_crypto_init(&tenant, KHO_ROLE_SERVICE, "tenant", 0);
    s = story_begin(&options, 1);
    uint32_t rest = 0 + 1 + 2 + 3;
    for (uint32_t k = 0; k < 3; k++) {
        replicas[k] = &s->nodes[cluster_map_replica(&options, raw_partition(s->cluster, "k"), k)];
        rest -= replicas[k]->index;
    }
    outsider = &s->nodes[rest];
    if (level != KHO_SECURITY_OFF) {
        story_grant(s, "reader", 1, KHO_RIGHT_LIST);
        story_grant(s, "writer", 1, KHO_RIGHT_WRITE);
        story_grant(s, "tenant", 2, KHO_RIGHT_WRITE);
    }
    story_put(s, "k", "old");
    story_flush(s);
    story_run_ms(s, 1000);
    if (level != KHO_SECURITY_OFF)
        act_as(&reader);
}

static void begin(void)
{
    begin_at(KHO_SECURITY_ENFORCED);
}

/* Waits until all nodes have the map that the first client has committed. */
static void map_settle(void)
{
    story_run_ms(s, 1000);
    for (unsigned i = 0; i < 4; i++)
        assert_int_equal(shard_map(s->nodes[i].shards[0].shard)->epoch, current_map()->epoch);
}

static void next_epoch(void)
{
    story_grant(s, "another", 1, KHO_RIGHT_READ);
    map_settle();
}

/* Has the service `writer` store a record, or a tombstone, on one replica. */
static int write_to(struct node *node, const char *value, uint64_t counter)
{
    const struct crypto *before = s->cluster->raw_crypto;
    act_as(&writer);
    int status = raw_write(node, "k", value, counter, false);
    s->cluster->raw_crypto = before;
    return status;
}

/* --- Requests --------------------------------------------------------------------------------- */

static struct wire_probe_request key_k(void)
{
    return (struct wire_probe_request){1, raw_partition(s->cluster, "k"),
                                       key_hash(1, "k", 1, s->cluster->map_seed)};
}

/* Opens a connection, and sends the first `len` bytes of `body` as one entry. */
static void send_entry(struct raw *raw, struct node *node, uint8_t type, uint8_t flags, size_t len)
{
    assert_int_equal(raw_open(raw, node, NULL, 0), 0);
    assert_int_equal(raw->hello.status, 0);
    raw_send(raw, type, flags, 1, raw->hello.epoch, raw->hello.map_hash, body, len);
}

static const uint8_t *receive(struct raw *raw, struct wire_header *ret_header)
{
    const uint8_t *response = NULL;
    assert_int_equal(raw_receive(raw, ret_header, &response), 0);
    return response;
}

static void fetch_by(struct node *node, uint16_t key_len, struct held *ret)
{
    struct wire_read_request request = {
        1, key_len, KHO_READ_ATTESTED, key_k().partition, key_k().hash, (const uint8_t *)"k"};
    struct wire_header header;
    struct raw raw;
    wire_read_request_encode(&request, body);
    send_entry(&raw, node, WIRE_READ, KHO_FRAME_ATTESTED, WIRE_READ_REQUEST + key_len);
    const uint8_t *from = receive(&raw, &header);
    assert_int_equal(header.status, 0);
    assert_true((header.flags & KHO_FRAME_ATTESTED) != 0);
    uint32_t record_len = kho_load32(from + WIRE_READ_RESPONSE - 4);
    uint32_t len = header.length - KHO_FRAME_HEADER - WIRE_READ_RESPONSE - ATTESTATION_SIZE;
    ret->proof.count = 1;
    memcpy(ret->proof.bytes[0], from + WIRE_READ_RESPONSE, ATTESTATION_SIZE);
    memcpy(ret->bytes, from + WIRE_READ_RESPONSE + ATTESTATION_SIZE, len);
    while (len < record_len) {
        from = receive(&raw, &header);
        memcpy(ret->bytes + len, from, header.length - KHO_FRAME_HEADER);
        len += header.length - KHO_FRAME_HEADER;
    }
    assert_int_equal(record_decode(ret->bytes, len, &ret->record), record_len);
    raw_close(&raw);
}

static void fetch(struct node *node, struct held *ret)
{
    fetch_by(node, 1, ret);
}

/* Sends a WRITE, or a WRITE_LARGE if necessary, and returns the record's status. The write is
 * attested unless `proof` is NULL. */
static int store(struct node *node, uint8_t flags, const struct record *record,
                 const struct proof *proof)
{
    struct wire_header header;
    struct raw raw;
    bool large = record->stored_len > DATA_MAX;
    size_t len = (flags & KHO_FRAME_COPY) != 0 ? WIRE_PURGE_GENERATION : 0;
    memset(body, 0, len);
    if (proof != NULL)
        len +=
            attestations_encode((struct attestations){proof->bytes[0], proof->count}, body + len);
    len += large ? record_encode_header(record, body + len) : record_encode(record, body + len);
    send_entry(&raw, node, large ? WIRE_WRITE_LARGE : WIRE_WRITE,
               flags | (proof != NULL ? KHO_FRAME_ATTESTED : 0), len);
    for (uint32_t at = 0; large && at < record->stored_len; at += DATA_MAX) {
        uint32_t rest = record->stored_len - at;
        raw.requests--; /* DATA frames have the id of their request */
        raw_send(&raw, WIRE_DATA, rest > DATA_MAX ? KHO_FRAME_MORE : 0, 0, 0, 0, record->value + at,
                 kho_min(rest, DATA_MAX));
    }
    const uint8_t *response = receive(&raw, &header);
    int status = header.status != 0 ? header.status : (int32_t)kho_load32(response);
    raw_close(&raw);
    return status;
}

static int copy(struct node *node, const struct record *record, const struct proof *proof)
{
    return store(node, KHO_FRAME_COPY, record, proof);
}

static int rewrite(struct node *node, const struct held *held, uint64_t ballot,
                   const struct proof *proof)
{
    struct record record = held->record;
    record.version = (struct version){ballot, UINT32_MAX};
    return store(node, 0, &record, proof);
}

/* Sends the PREPARE in `body`. A signed promise is added to `proof`, which is NULL for a plain
 * PREPARE. */
static struct wire_prepare_response prepare_send(struct node *node, struct proof *proof)
{
    static const uint8_t zeros[ATTESTATION_SIZE];
    struct wire_prepare_response response;
    struct wire_header header;
    struct raw raw;
    send_entry(&raw, node, WIRE_PREPARE, proof != NULL ? KHO_FRAME_ATTESTED : 0,
               proof != NULL ? WIRE_ATTESTED_PREPARE_REQUEST : WIRE_PREPARE_REQUEST);
    const uint8_t *from = receive(&raw, &header);
    assert_int_equal(header.status, 0);
    wire_prepare_response_decode(from, &response);
    if (proof != NULL && response.refusal == WIRE_PROMISED)
        memcpy(proof->bytes[proof->count++ % PROOF_MAX], from + WIRE_PREPARE_RESPONSE,
               ATTESTATION_SIZE);
    else if (proof != NULL)
        assert_memory_equal(from + WIRE_PREPARE_RESPONSE, zeros, sizeof zeros);
    raw_close(&raw);
    return response;
}

/* Has the reader ask for a signed promise, and returns the refusal. */
static uint8_t reader_prepare(struct node *node, const struct held *held, uint64_t ballot,
                              struct proof *proof)
{
    struct wire_attested_prepare entry = {.ballot = {ballot, UINT32_MAX},
                                          .attestation = held->proof.bytes[0]};
    assert_int_equal(
        attestation_subject_of(&reader.crypto, current_map(), &held->record, &entry.record), 0);
    wire_attested_prepare_encode(&entry, body);
    return prepare_send(node, proof).refusal;
}

static struct wire_prepare_response prepare_as(const struct fake_crypto *party, uint32_t collection,
                                               struct node *node, uint64_t ballot)
{
    struct wire_prepare_request request = {
        .key = key_k(), .ballot = {ballot, UINT32_MAX}, .insist = true, .bound = KHO_COUNTER_MAX};
    request.key.collection = collection;
    wire_prepare_request_encode(&request, body);
    act_as(party);
    struct wire_prepare_response response = prepare_send(node, NULL);
    act_as(&reader);
    return response;
}

static uint8_t writer_prepare(struct node *node, uint64_t ballot)
{
    return prepare_as(&writer, 1, node, ballot).refusal;
}

/* Adds to `proof` what the holder of a key could sign in the name of `node`. */
static void sign_with(const struct crypto *key, const struct node *node, enum attestation_kind kind,
                      struct record record, struct proof *proof)
{
    struct attestation_subject subject;
    assert_int_equal(attestation_subject_of(key, current_map(), &record, &subject), 0);
    assert_int_equal(attestation_sign(key, current_map(), node->index, kind, &subject,
                                      proof->bytes[proof->count++]),
                     0);
}

static struct record with_value(struct record record, const void *value, uint32_t len)
{
    record.codec = KHO_CODEC_NONE;
    record.value = value;
    record.raw_len = record.stored_len = len;
    record.hash = content_hash(value, len);
    return record;
}

/* Gets the signed promises of two replicas for a record. They replace its attestation, and their
 * ballot replaces its version. */
static void get_promises(struct held *held)
{
    struct proof promises = {0};
    uint64_t ballot = kho_max(clock_now(), held->record.version.counter + 1);
    for (int k = 1; k < 3; k++)
        assert_int_equal(reader_prepare(replicas[k], held, ballot, &promises), WIRE_PROMISED);
    held->record.version = (struct version){ballot, UINT32_MAX};
    held->proof = promises;
}

static void expect_version(struct node *node, uint64_t counter)
{
    assert_int_equal(story_probe(s, node->index, "k").version.counter, counter);
}

static void end(const char *value)
{
    act_as(&s->cluster->admin);
    story_expect(s, "k", value);
    story_end(s);
}

/* --- Forgeries -------------------------------------------------------------------------------- */

/* A reader rewrites a record and a tombstone that only one replica has. */
static void test_value_and_tombstone(void **state)
{
    (void)state;
    begin();
    for (uint16_t key_len = 0; key_len < 2; key_len++) {
        uint64_t counter = clock_now();
        assert_int_equal(write_to(replicas[0], key_len == 0 ? "new" : NULL, counter), 0);
        fetch_by(replicas[0], key_len, &newer);
        get_promises(&newer);
        for (int k = 1; k < 3; k++)
            assert_int_equal(store(replicas[k], 0, &newer.record, &newer.proof), 0);
        expect_version(replicas[1], newer.record.version.counter);
    }
    assert_int_equal(node_stat(replicas[0], STAT_attestations), 2);
    assert_int_equal(node_stat(replicas[1], STAT_attestations), 2 * (2 + 2));
    end(NULL);
}

/* No change to an attested record is stored, and neither is a copy. */
static void test_altered_rewrite(void **state)
{
    (void)state;
    begin();
    fetch(replicas[0], &older);
    uint64_t before = older.record.version.counter;
    get_promises(&older);
    struct record altered[] = {with_value(older.record, "bad", 3), older.record, older.record,
                               older.record, with_value(older.record, "", 0)};
    altered[1].version.counter++;
    altered[2].version.writer--;
    altered[3].collection = 2;
    altered[4].flags = KHO_RECORD_TOMBSTONE;
    altered[4].hash = (struct kho_id){0};
    for (size_t i = 0; i < KHO_COUNT_OF(altered); i++)
        assert_int_not_equal(store(replicas[1], 0, &altered[i], &older.proof), 0);
    assert_int_equal(store(replicas[1], 0, &altered[1], &older.proof), KHO_ESIGNATURE);
    assert_int_equal(store(replicas[1], 0, &altered[1], &(struct proof){0}), KHO_ESIGNATURE);
    assert_int_equal(copy(replicas[1], &altered[1], NULL), KHO_EDENIED);
    assert_int_equal(copy(replicas[1], &older.record, &older.proof), KHO_EDENIED);
    act_as(&writer);
    assert_int_equal(copy(replicas[1], &altered[1], NULL), KHO_EDENIED);
    expect_version(replicas[1], before);
    end("old");
}

/* The content hash can be forged, so the digest must cover the value itself. */
static void test_digest_covers_value(void **state)
{
    (void)state;
    uint8_t digests[2][CRYPTO_DIGEST_SIZE];
    struct record record = with_value((struct record){.key = body, .key_len = 1}, "old", 3);
    fake_crypto_init(&reader, KHO_ROLE_SERVICE, "reader", 0);
    assert_int_equal(attestation_digest(&reader.crypto, (struct lock){0}, &record, digests[0]), 0);
    record.value = (const uint8_t *)"bad";
    assert_int_equal(attestation_digest(&reader.crypto, (struct lock){0}, &record, digests[1]), 0);
    assert_memory_not_equal(digests[0], digests[1], CRYPTO_DIGEST_SIZE);
}

/* Only a replica's own key attests, and only a statement about a record earns a promise. */
static void test_wrong_signer(void **state)
{
    (void)state;
    struct proof proofs[5] = {0};
    begin();
    fetch(replicas[0], &older);
    struct record record = with_value(older.record, "new", 3);
    record.version.counter++;
    sign_with(outsider->crypto, outsider, ATTESTATION_RECORD, record, &proofs[0]);
    sign_with(outsider->crypto, replicas[0], ATTESTATION_RECORD, record, &proofs[1]);
    sign_with(replicas[0]->crypto, replicas[0], ATTESTATION_PROMISE, record, &proofs[2]);
    sign_with(replicas[0]->crypto, replicas[0], ATTESTATION_RECORD, record, &proofs[3]);
    proofs[4] = proofs[3];
    kho_store16(proofs[3].bytes[0], UINT16_MAX);
    newer.record = record;
    for (int i = 0; i < 5; i++) {
        newer.proof = proofs[i];
        assert_int_equal(reader_prepare(replicas[1], &newer, clock_now(), &(struct proof){0}),
                         i < 4 ? WIRE_REFUSED_UNABLE : WIRE_PROMISED);
    }
    end("old");
}

/* A copy of a replica's data directory that runs on another machine signs no promise. The reader
 * could otherwise have one ballot promised twice in that replica's name. */
static void test_cloned_signer(void **state)
{
    (void)state;
    struct proof proof = {0};
    begin();
    fetch(replicas[0], &older);
    node_kill(outsider);
    node_dir_clone(outsider, replicas[0]);
    story_start(s, outsider->index);
    uint64_t ballot = clock_now() + 12 * SECOND;
    assert_int_equal(reader_prepare(replicas[0], &older, ballot, &proof), WIRE_PROMISED);
    assert_int_equal(reader_prepare(outsider, &older, ballot, &proof), WIRE_REFUSED_UNABLE);
    node_kill(outsider);
    node_dir_restore(outsider);
    story_end(s);
}

/* The promises for an older record roll nothing back, and are void in the next epoch. */
static void test_replayed_rewrite(void **state)
{
    (void)state;
    begin();
    fetch(replicas[0], &older);
    get_promises(&older);
    story_put(s, "k", "new");
    story_flush(s);
    for (int k = 0; k < 3; k++)
        assert_int_equal(store(replicas[k], 0, &older.record, &older.proof), KHO_EPROMISED);
    next_epoch();
    assert_int_equal(store(replicas[1], 0, &older.record, &older.proof), KHO_ESIGNATURE);
    end("new");
}

/* A value that spans frames is attested and checked like any other, at each size at which the
 * attestation decides whether it fits in a frame. */
static void test_large_rewrite(void **state)
{
    (void)state;
    static uint8_t value[LARGE_VALUE];
    const uint32_t fits = KHO_FRAME_MAX - KHO_FRAME_HEADER - WIRE_READ_RESPONSE - ATTESTATION_SIZE -
                          KHO_RECORD_HEADER - KHO_LINEAGE_SIZE - 1;
    const uint32_t sizes[] = {fits, fits + 1, LARGE_VALUE};
    begin();
    fetch(replicas[0], &older);
    for (size_t i = 0; i < KHO_COUNT_OF(sizes); i++) {
        struct record record = with_value(older.record, value, sizes[i]);
        record.version.counter = clock_now() + 2;
        act_as(&writer);
        assert_int_equal(store(replicas[0], 0, &record, NULL), 0);
        act_as(&reader);
        fetch(replicas[0], &newer);
        get_promises(&newer);
        value[sizes[i] - 1] ^= 1;
        record = with_value(newer.record, value, sizes[i]);
        assert_int_equal(store(replicas[1], 0, &record, &newer.proof), KHO_ESIGNATURE);
        assert_int_equal(store(replicas[1], 0, &newer.record, NULL), KHO_EDENIED);
        assert_int_equal(store(replicas[1], 0, &newer.record, &newer.proof), 0);
        expect_version(replicas[1], record.version.counter);
    }
    story_end(s);
}

/* Without a signed map, nodes have no keys to check an attestation against. */
static void test_unsigned_map(void **state)
{
    (void)state;
    begin_at(KHO_SECURITY_OFF);
    struct record record = {.collection = 1, .key = body + 1000, .key_len = 1, .version = {1, 1}};
    record = with_value(record, "bad", 3);
    assert_int_equal(copy(replicas[0], &record, &(struct proof){.count = 1}), KHO_EUNSIGNED);
    story_end(s);
}

/* --- Rewrites --------------------------------------------------------------------------------- */

/* A reader makes a record chosen that only one replica has, which then fails. The promises of a
 * quorum are valid for that record and that ballot only, in that epoch. */
static void test_rewrite(void **state)
{
    (void)state;
    struct proof proof = {0};
    begin();
    fetch(replicas[1], &older);
    assert_int_equal(write_to(replicas[0], "new", clock_now()), 0);
    fetch(replicas[0], &newer);
    assert_int_equal(copy(replicas[1], &newer.record, &newer.proof), KHO_EDENIED);
    uint64_t ballot = clock_now();
    assert_int_equal(reader_prepare(replicas[1], &newer, ballot, &proof), WIRE_PROMISED);
    assert_int_equal(rewrite(replicas[1], &newer, ballot, &proof), KHO_ESIGNATURE);
    memcpy(proof.bytes[proof.count++], proof.bytes[0], ATTESTATION_SIZE);
    assert_int_equal(rewrite(replicas[1], &newer, ballot, &proof), KHO_ESIGNATURE);
    proof.count = 1;
    assert_int_equal(reader_prepare(replicas[2], &newer, ballot, &proof), WIRE_PROMISED);
    assert_int_equal(rewrite(replicas[1], &older, ballot, &proof), KHO_ESIGNATURE);
    assert_int_equal(rewrite(replicas[1], &newer, ballot + 1, &proof), KHO_ESIGNATURE);
    assert_int_equal(rewrite(replicas[1], &newer, ballot, &proof), 0);
    assert_int_equal(rewrite(replicas[2], &newer, ballot, &proof), 0);
    next_epoch();
    assert_int_equal(rewrite(replicas[0], &newer, ballot, &proof), KHO_ESIGNATURE);
    node_kill(replicas[0]);
    end("new");
}

/* A replica signs no promise for a record that is altered, invented or older than its own, nor for
 * a ballot that does not follow the record. */
static void test_named_record(void **state)
{
    (void)state;
    struct proof proof = {0};
    begin();
    fetch(replicas[0], &older);
    uint64_t counter = clock_now();
    assert_int_equal(write_to(replicas[0], "new", counter), 0);
    fetch(replicas[0], &newer);
    assert_int_equal(reader_prepare(replicas[0], &older, clock_now(), &proof), WIRE_REFUSED_BOUND);
    assert_int_equal(reader_prepare(replicas[1], &newer, counter, &proof), WIRE_REFUSED_BALLOT);
    older.record.version = newer.record.version;
    assert_int_equal(reader_prepare(replicas[0], &older, clock_now(), &proof), WIRE_REFUSED_UNABLE);
    newer.record = with_value(newer.record, "bad", 3);
    assert_int_equal(reader_prepare(replicas[0], &newer, clock_now(), &proof), WIRE_REFUSED_UNABLE);
    story_end(s);
}

/* A reader and a writer never share a ballot, whoever asks first, and even across a power cut. */
static void test_ballot_promised_once(void **state)
{
    (void)state;
    struct proof proof = {0};
    begin();
    fetch(replicas[0], &older);
    uint64_t ballot = clock_now();
    assert_int_equal(writer_prepare(replicas[0], ballot), WIRE_PROMISED);
    assert_int_equal(reader_prepare(replicas[1], &older, ballot, &proof), WIRE_PROMISED);
    story_run_ms(s, 500);
    assert_int_equal(reader_prepare(replicas[0], &older, ballot, &proof), WIRE_REFUSED_BALLOT);
    assert_int_equal(writer_prepare(replicas[1], ballot), WIRE_REFUSED_BALLOT);
    node_power_cut(replicas[0]);
    story_start(s, replicas[0]->index);
    assert_int_equal(reader_prepare(replicas[0], &older, ballot, &proof), WIRE_REFUSED_BALLOT);
    story_end(s);
}

/* A rewrite is refused below a later promise. The promises of suspects count only if all replicas
 * have promised, and the attestations of a record are no promises. */
static void test_kinds_of_promise(void **state)
{
    (void)state;
    struct proof promises = {0}, records = {0};
    begin();
    fetch(replicas[0], &older);
    struct record record = older.record;
    record.version.counter = clock_now();
    for (int k = 0; k < 3; k++) {
        assert_int_equal(store(replicas[0], 0, &record, &promises), KHO_ESIGNATURE);
        sign_with(replicas[k]->crypto, replicas[k],
                  k == 0 ? ATTESTATION_PROMISE : ATTESTATION_SUSPECT_PROMISE, record, &promises);
        sign_with(replicas[k]->crypto, replicas[k], ATTESTATION_RECORD, record, &records);
    }
    assert_int_equal(store(replicas[0], 0, &record, &records), KHO_ESIGNATURE);
    assert_int_equal(store(replicas[0], 0, &record, &promises), 0);
    assert_int_equal(writer_prepare(replicas[1], clock_now()), WIRE_PROMISED);
    assert_int_equal(store(replicas[1], 0, &record, &promises), KHO_EPROMISED);
    story_end(s);
}

/* While replica 0 moves to the fourth node, a quorum of only one placement is not enough. */
static void test_both_placements(void **state)
{
    (void)state;
    struct call_result result = {0};
    struct proof in_old = {0}, in_new = {0};
    begin();
    struct kho_node_change change = {.verb = KHO_NODE_DRAIN, .name = replicas[0]->name};
    assert_int_equal(submit_node_change(&result, s->client, &change, 10000), 0);
    assert_true(call_result_wait(&result, s->client, 60 * SIM_S));
    assert_int_equal(result.status, 0);
    call_result_fini(&result);
    map_settle();
    assert_non_null(map_previous(current_map(), key_k().partition));
    fetch(replicas[0], &older);
    uint64_t ballot = clock_now();
    assert_int_equal(reader_prepare(replicas[1], &older, ballot, &in_old), WIRE_PROMISED);
    in_new = in_old;
    assert_int_equal(reader_prepare(replicas[0], &older, ballot, &in_old), WIRE_PROMISED);
    assert_int_equal(reader_prepare(outsider, &older, ballot, &in_new), WIRE_PROMISED);
    assert_int_equal(rewrite(outsider, &older, ballot, &in_old), KHO_ESIGNATURE);
    assert_int_equal(rewrite(outsider, &older, ballot, &in_new), KHO_ESIGNATURE);
    memcpy(in_new.bytes[in_new.count++], in_old.bytes[1], ATTESTATION_SIZE);
    assert_int_equal(rewrite(outsider, &older, ballot, &in_new), 0);
    story_end(s);
}

/* --- Progress --------------------------------------------------------------------------------- */

/* A signed promise makes no writer wait. Readers give way to a writer that was refused, and to one
 * that has a promise, but not for ever. */
static void test_readers_give_way(void **state)
{
    (void)state;
    struct proof proof = {0};
    begin();
    fetch(replicas[0], &older);
    struct node *node = replicas[0];
    uint64_t ballot = clock_now();
    assert_int_equal(reader_prepare(node, &older, ballot + 1, &proof), WIRE_PROMISED);
    assert_int_equal(reader_prepare(node, &older, ballot + 2, &proof), WIRE_PROMISED);
    assert_int_equal(writer_prepare(node, ballot), WIRE_REFUSED_BALLOT);
    assert_int_equal(reader_prepare(node, &older, ballot + 3, &proof), WIRE_REFUSED_WAIT);
    assert_int_equal(writer_prepare(node, ballot + 3), WIRE_PROMISED);
    story_run_ms(s, 50);
    assert_int_equal(reader_prepare(node, &older, ballot + 4, &proof), WIRE_REFUSED_WAIT);
    story_run_ms(s, 100);
    assert_int_equal(reader_prepare(node, &older, ballot + 4, &proof), WIRE_PROMISED);
    story_end(s);
}

/* Returns true if the first client's oldest call is in this state. */
static bool is_in_state(enum key_op_state state)
{
    const struct queue *calls = &s->client->client->calls;
    if (queue_empty(calls))
        return false;
    const struct kv_call *call = KHO_CONTAINER_OF(calls->next, struct kv_call, call.link);
    return call->key_ops->state == state;
}

/* A service's put succeeds with one replica down, while a reader asks the other two for its highest
 * allowed ballot again and again. Each proposal takes `delay_ms` to arrive. */
static void flood_of_prepares(uint32_t delay_ms)
{
    struct call_result result = {0};
    struct kho_item item = {.key = "k", .key_len = 1, .value = "new", .value_len = 3};
    struct raw raws[2];
    begin();
    sim_client_restart_as(s->client, &writer.crypto);
    story_expect(s, "k", "old");
    fetch(replicas[0], &older);
    node_kill(replicas[2]);
    struct wire_attested_prepare entry = {.attestation = older.proof.bytes[0]};
    assert_int_equal(
        attestation_subject_of(&reader.crypto, current_map(), &older.record, &entry.record), 0);
    for (int k = 0; k < 2; k++)
        assert_int_equal(raw_open(&raws[k], replicas[k], NULL, 0), 0);
    uint64_t promised = node_stat(replicas[0], STAT_promises_given);
    for (uint32_t i = 0, proposing = 0; !result.done; i++) {
        proposing = is_in_state(KEY_OP_PROPOSING) ? proposing + 1 : 0;
        for (int k = 0; k < 2; k++)
            vnet_block(s->cluster->net, s->client->index, replicas[k]->index, true,
                       proposing > 0 && proposing < 20 * delay_ms);
        entry.ballot = (struct version){clock_now() + 14 * SECOND + i, 0};
        wire_attested_prepare_encode(&entry, body);
        for (int k = 0; k < 2; k++)
            raw_send(&raws[k], WIRE_PREPARE, KHO_FRAME_ATTESTED, 1, raws[k].hello.epoch,
                     raws[k].hello.map_hash, body, WIRE_ATTESTED_PREPARE_REQUEST);
        if (i == 1000) {
            assert_true(node_stat(replicas[0], STAT_promises_given) > promised + 100);
            assert_int_equal(submit_records(&result, s->client, CLIENT_PUT, "records", &item, 1,
                                            1000 + 8 * delay_ms),
                             0);
        }
        cluster_run(s->cluster, SIM_MS / 20);
    }
    assert_int_equal(result.status, 0);
    call_result_fini(&result);
    for (int k = 0; k < 2; k++)
        raw_close(&raws[k]);
    end("new");
}

static void test_flood_of_prepares(void **state)
{
    (void)state;
    flood_of_prepares(0);
    flood_of_prepares(200); /* longer than a reader gives way */
}

/* Another tenant names the same key hash, but neither raises the key's promise nor takes its
 * reservation. After a crash its ballot is the floor of all keys, which stay writable with a
 * replica down. */
static void test_other_tenant(void **state)
{
    (void)state;
    begin();
    assert_int_equal(prepare_as(&tenant, 2, replicas[0], clock_now() + 30 * SECOND).refusal,
                     WIRE_PROMISED);
    assert_int_equal(writer_prepare(replicas[0], clock_now()), WIRE_PROMISED);
    node_power_cut(replicas[0]);
    story_start(s, replicas[0]->index);
    node_kill(replicas[2]);
    sim_client_restart_as(s->client, &writer.crypto);
    story_put(s, "k", "new");
    end("new");
}

/* Promises survive the creation of a collection, which moves them in the node's table. */
static void test_promise_survives_new_collection(void **state)
{
    (void)state;
    struct call_result result = {0};
    begin();
    uint64_t ballot = clock_now() + 20 * SECOND;
    assert_int_equal(writer_prepare(replicas[0], ballot), WIRE_PROMISED);
    assert_int_equal(submit_collection_create(&result, s->client, "third", 10000), 0);
    assert_true(call_result_wait(&result, s->client, 60 * SIM_S));
    assert_int_equal(result.status, 0);
    call_result_fini(&result);
    assert_int_equal(submit_collection_drop(&result, s->client, "events", 10000), 0);
    assert_true(call_result_wait(&result, s->client, 60 * SIM_S));
    assert_int_equal(result.status, 0);
    call_result_fini(&result);
    map_settle();
    assert_int_equal(writer_prepare(replicas[0], ballot), WIRE_REFUSED_BALLOT);
    story_end(s);
}

/* The ballots of services stay near the clock, and a writer may go further than a reader. A key
 * that an admin has put far ahead stays usable for both. */
static void test_limits_of_ballots(void **state)
{
    (void)state;
    struct proof proof = {0};
    begin();
    fetch(replicas[0], &older);
    struct node *node = replicas[0];
    uint64_t now = clock_now(), far = now + DAY / 2;
    assert_int_equal(reader_prepare(node, &older, now + 20 * SECOND, &proof), WIRE_REFUSED_TOO_FAR);
    assert_int_equal(reader_prepare(node, &older, far, &proof), WIRE_REFUSED_TOO_FAR);
    assert_int_equal(writer_prepare(node, now + 40 * SECOND), WIRE_REFUSED_TOO_FAR);
    assert_int_equal(writer_prepare(node, far), WIRE_REFUSED_TOO_FAR);
    assert_int_equal(writer_prepare(node, UINT64_MAX), WIRE_REFUSED_TOO_FAR);
    assert_int_equal(write_to(node, "far", now + 40 * SECOND), KHO_ETOOFAR);
    act_as(&s->cluster->admin);
    assert_int_equal(raw_write(node, "k", "far", far, false), 0);
    act_as(&reader);
    fetch(node, &newer);
    assert_int_equal(reader_prepare(replicas[1], &newer, far + 1, &proof), WIRE_PROMISED);
    assert_int_equal(reader_prepare(node, &newer, far + 257, &proof), WIRE_REFUSED_TOO_FAR);
    assert_int_equal(reader_prepare(node, &newer, far + 256, &proof), WIRE_PROMISED);
    assert_int_equal(writer_prepare(node, far + 257), WIRE_PROMISED);
    assert_int_equal(write_to(node, "new", far + 257), 0);
    story_end(s);
}

/* Two replicas have promises that are too far ahead for the third. A service exceeds them. */
static void test_two_far_promises(void **state)
{
    (void)state;
    begin();
    const struct fake_crypto *admin = &s->cluster->admin;
    assert_int_equal(prepare_as(admin, 1, replicas[0], clock_now() + DAY / 2).refusal, 0);
    assert_int_equal(prepare_as(admin, 1, replicas[1], clock_now() + 32 * SECOND).refusal, 0);
    sim_client_restart_as(s->client, &writer.crypto);
    story_put(s, "k", "new");
    story_end(s);
}

/* The replicas have three versions, and the one with the highest has a promise that is too far
 * ahead. A reader rewrites the highest version of the other two. */
static void read_past_promise(uint64_t lead)
{
    begin();
    assert_int_equal(write_to(replicas[1], "second", clock_now()), 0);
    assert_int_equal(write_to(replicas[0], "third", clock_now() + 1), 0);
    assert_int_equal(prepare_as(&s->cluster->admin, 1, replicas[0], clock_now() + lead).refusal, 0);
    sim_client_restart_as(s->client, &reader.crypto);
    story_expect(s, "k", "second");
    assert_in_range(node_stat(replicas[0], STAT_promises_refused), 1, 3);
    story_end(s);
}

static void test_far_promise_on_highest_version(void **state)
{
    (void)state;
    read_past_promise(DAY / 2);
}

static void test_promise_between_the_limits(void **state)
{
    (void)state;
    read_past_promise(29 * SECOND);
}

/* The promise comes from a clock fault, and the reader needs that replica. It relays the replica's
 * clock, and rewrites the highest version. */
static void test_far_promise_on_needed_replica(void **state)
{
    (void)state;
    begin();
    assert_int_equal(write_to(replicas[1], "second", clock_now()), 0);
    assert_int_equal(write_to(replicas[0], "third", clock_now() + 1), 0);
    replicas[0]->skew_ms = KHO_COUNTER_AHEAD_MS / 2;
    assert_int_equal(writer_prepare(replicas[0], clock_now()), WIRE_PROMISED);
    replicas[0]->skew_ms = 0;
    node_kill(replicas[2]);
    story_run_ms(s, 1000);
    sim_client_restart_as(s->client, &reader.crypto);
    story_expect(s, "k", "third");
    assert_in_range(node_stat(replicas[0], STAT_promises_refused), 1, 3);
    story_end(s);
}

/* Leaves a reader's rewrite on replica 0 alone, and gives replica 1 a far promise. */
static void begin_with_unchosen_rewrite(void)
{
    struct proof proof = {0};
    begin();
    fetch(replicas[0], &older);
    uint64_t ballot = clock_now();
    for (int k = 0; k < 2; k++)
        assert_int_equal(reader_prepare(replicas[k], &older, ballot, &proof), WIRE_PROMISED);
    assert_int_equal(rewrite(replicas[0], &older, ballot, &proof), 0);
    assert_int_equal(prepare_as(&s->cluster->admin, 1, replicas[1], clock_now() + DAY / 2).refusal,
                     0);
}

/* Runs a call of the first client, whose reads hear replica 0 only after `delay_ms`. Returns the
 * status of its record. */
static int run_with_slow_reads(struct call_result *result, uint32_t delay_ms)
{
    for (uint32_t reading = 0; !result->done; cluster_run(s->cluster, SIM_MS / 100)) {
        reading = is_in_state(KEY_OP_READING) ? reading + 1 : 0;
        vnet_block(s->cluster->net, s->client->index, replicas[0]->index, false,
                   reading > 0 && reading < 100 * delay_ms);
    }
    vnet_heal(s->cluster->net);
    int status = result->results[0].status;
    call_result_fini(result);
    return status;
}

/* Has the service `writer` put "new", on the condition that the key still has its first value. */
static int put_if_unchanged(uint32_t delay_ms)
{
    struct call_result result = {0};
    struct version origin = record_origin(&older.record);
    struct kho_item item = {.key = "k",
                            .key_len = 1,
                            .value = "new",
                            .value_len = 3,
                            .condition = KHO_IF_VERSION,
                            .version = {.counter = origin.counter, .writer = origin.writer}};
    sim_client_restart_as(s->client, &writer.crypto);
    story_expect(s, "other", NULL); /* fetches the map, without which a call has no step */
    assert_int_equal(submit_records(&result, s->client, CLIENT_PUT, "records", &item, 1, 2000), 0);
    return run_with_slow_reads(&result, delay_ms);
}

/* A conditional write succeeds, even if the replica with the rewrite is always the last to respond
 * to a read. */
static void test_far_promise_on_chosen_version(void **state)
{
    (void)state;
    for (uint32_t delay_ms = 0; delay_ms <= 400; delay_ms += 200) {
        begin_with_unchosen_rewrite();
        assert_int_equal(put_if_unchanged(delay_ms), 0);
        end("new");
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_value_and_tombstone),
        cmocka_unit_test(test_altered_rewrite),
        cmocka_unit_test(test_digest_covers_value),
        cmocka_unit_test(test_wrong_signer),
        cmocka_unit_test(test_cloned_signer),
        cmocka_unit_test(test_replayed_rewrite),
        cmocka_unit_test(test_large_rewrite),
        cmocka_unit_test(test_unsigned_map),
        cmocka_unit_test(test_rewrite),
        cmocka_unit_test(test_named_record),
        cmocka_unit_test(test_ballot_promised_once),
        cmocka_unit_test(test_kinds_of_promise),
        cmocka_unit_test(test_both_placements),
        cmocka_unit_test(test_readers_give_way),
        cmocka_unit_test(test_flood_of_prepares),
        cmocka_unit_test(test_other_tenant),
        cmocka_unit_test(test_promise_survives_new_collection),
        cmocka_unit_test(test_limits_of_ballots),
        cmocka_unit_test(test_two_far_promises),
        cmocka_unit_test(test_far_promise_on_highest_version),
        cmocka_unit_test(test_promise_between_the_limits),
        cmocka_unit_test(test_far_promise_on_needed_replica),
        cmocka_unit_test(test_far_promise_on_chosen_version),
    };
    return cmocka_run_group_tests_name("hostile_reader", tests, NULL, NULL);
}
