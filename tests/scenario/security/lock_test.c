/* lock_test.c: a record of a locked collection changes for no service, no admin and no map (R20).
 * The service "tax" may write. Many of its requests are hand-made, as a modified client's are. */
#include <internal/api/erase_flags.h>
#include <internal/proto/erasure.h>
#include <internal/proto/voucher.h>

#include "tests/scenario/cas/cas_story.h"
#include "tests/scenario/security/access_rig.h"

#define VAULT "vault"
enum { LOCK_S = 600, LOCK_MS = LOCK_S * 1000, TAX = 1 };

static struct story *s;
static struct fake_crypto tax_keys;
static struct sim_client *tax;
static uint32_t vault; /* its id */

/* --- The cluster and libkho ------------------------------------------------------------------- */

static int vault_set(struct kho_collection_info settings, unsigned which)
{
    struct call_result call = {0};
    settings.name = VAULT;
    int status =
        wait_status(s->client, &call, submit_collection_set(&call, s->client, &settings, which, 0));
    story_run_ms(s, 100);
    return status;
}

static void lock_set(uint32_t locked_for_s)
{
    assert_int_equal(
        vault_set((struct kho_collection_info){.locked_for_s = locked_for_s}, KHO_SET_LOCK), 0);
}

static void vault_begin_with(bool objects, uint32_t locked_for_s)
{
    struct cluster_options options = secured(KHO_SECURITY_ENFORCED);
    struct call_result call = {0};
    struct map_collection created;
    options.shards = 1;
    s = story_begin(&options, 5);
    const struct kho_collection_info settings = {
        .name = VAULT, .separator = '/', .objects = objects, .locked_for_s = locked_for_s};
    assert_int_equal(wait_status(s->client, &call,
                                 submit_collection_create_with(&call, s->client, &settings, 0)),
                     0);
    const struct map *map = client_map(s->client->client);
    map_collection(map, (uint32_t)map_collection_by_name(map, VAULT), &created);
    vault = created.id;
    story_grant(s, "tax", vault, KHO_RIGHTS_ALL);
    story_run_ms(s, 100);
    fake_crypto_init(&tax_keys, KHO_ROLE_SERVICE, "tax", 0);
    tax = client_of(s, TAX);
    sim_client_restart_as(tax, &tax_keys.crypto);
    client_allow_objects(tax->client, objects);
    client_allow_objects(s->client->client, objects);
}

static void vault_begin(bool objects)
{
    vault_begin_with(objects, LOCK_S);
}

/* Puts a value, or deletes the key if `value` is NULL. The result's pointers are not valid. */
static struct kho_result write_by(struct sim_client *client, const char *key, const char *value)
{
    struct call_result call = {0};
    const struct kho_item item = {.key = key,
                                  .key_len = strlen(key),
                                  .value = value,
                                  .value_len = value != NULL ? strlen(value) : 0};
    assert_int_equal(submit_records(&call, client, value != NULL ? CLIENT_PUT : CLIENT_DEL, VAULT,
                                    &item, 1, 10000),
                     0);
    return result_of(s, client == tax ? TAX : 0, &call);
}

static void expect(struct sim_client *client, const char *key, const char *value)
{
    struct call_result call = {0};
    const struct kho_item item = {.key = key, .key_len = strlen(key)};
    assert_int_equal(submit_records(&call, client, CLIENT_GET, VAULT, &item, 1, 10000), 0);
    assert_true(call_result_wait(&call, client, 60 * SIM_S));
    assert_int_equal(call.results[0].status, value != NULL ? 0 : KHO_ENOTFOUND);
    if (value != NULL) {
        assert_int_equal(call.results[0].value_len, strlen(value));
        assert_memory_equal(call.results[0].value, value, strlen(value));
    }
    call_result_fini(&call);
}

/* Stores a value that node 0 lacks. */
static void put_without_node_0(const char *key, const char *value)
{
    node_kill(&s->nodes[0]);
    assert_int_equal(write_by(tax, key, value).status, 0);
    sim_client_restart_as(tax, &tax_keys.crypto); /* it forgets its retained write */
    story_start(s, 0);
    story_run_ms(s, 11000); /* its promises are ahead after the restart */
}

static void time_passes(uint64_t ms)
{
    for (unsigned i = 0; i < 3; i++)
        node_set_skew(&s->nodes[i], s->nodes[i].skew_ms + (int64_t)ms);
    for (unsigned i = 0; i < 2; i++)
        client_of(s, i)->skew_ms += (int64_t)ms;
}

/* --- A modified client ------------------------------------------------------------------------ */

struct proof {
    uint32_t count;
    uint8_t vouchers[3][VOUCHER_HEADER + ATTESTATION_SUBJECT_SIZE];
};

/* An attested record, as a PREPARE names it. */
struct base {
    struct attestation_subject subject;
    uint8_t attestation[ATTESTATION_SIZE];
};

static struct reply ask_as(const struct fake_crypto *as, unsigned node, const struct message *m)
{
    static uint8_t body[1024];
    struct raw raw;
    assert_int_equal(
        raw_open_as(&raw, &s->nodes[node], (struct wire_hello_client){0}, &as->crypto.self), 0);
    struct reply reply = ask(&raw, m);
    reply.body = memcpy(body, reply.body, reply.header.length - KHO_FRAME_HEADER);
    raw_close(&raw);
    return reply;
}

/* Returns a record with a ballot of the true time, above all earlier ones. */
static struct record record_of(const char *key, const char *value)
{
    story_run_ms(s, 200);
    struct record record = make_record(s, vault, key, value);
    record.version =
        (struct version){version_counter_at(node_now(&s->nodes[2]).wall_ms), UINT32_C(1) << 31};
    return record;
}

/* Asks a node to vouch for the record, and adds its voucher to `proof`. Returns the refusal. */
static int vouch(unsigned node, struct record record, const struct base *base, struct proof *proof)
{
    const struct map *map = first_map(s->cluster);
    struct message m = {.type = WIRE_PREPARE,
                        .flags = KHO_FRAME_VOUCHED | (base != NULL ? KHO_FRAME_ATTESTED : 0)};
    uint8_t *entry = add_entry(&m, wire_prepare_entry_size(m.flags));
    if (base != NULL)
        wire_attested_prepare_encode(
            &(struct wire_attested_prepare){base->subject, base->attestation, record.version},
            entry);
    wire_prepare_request_encode(
        &(struct wire_prepare_request){.key = locate(s, vault, (const char *)record.key),
                                       .ballot = record.version,
                                       .bound = KHO_COUNTER_MAX},
        entry);
    assert_int_equal(voucher_digest(&tax_keys.crypto, lock_find(map, vault), &record,
                                    m.body + m.len - CRYPTO_DIGEST_SIZE),
                     0);

    const struct reply reply = ask_as(&tax_keys, node, &m);
    struct wire_prepare_response response;
    assert_int_equal(reply.header.status, 0);
    wire_prepare_response_decode(reply.body, &response);
    if (response.refusal == WIRE_PROMISED)
        memcpy(proof->vouchers[proof->count++], reply.body + WIRE_PREPARE_RESPONSE,
               voucher_size(1));
    return response.refusal;
}

static struct proof vouch_all(struct record record)
{
    struct proof proof = {0};
    for (unsigned node = 0; node < 3; node++)
        (void)vouch(node, record, NULL, &proof);
    return proof;
}

/* Sends the record to one node, without vouchers if `proof` is NULL. Returns its status. */
static int store(unsigned node, struct record record, const struct proof *proof)
{
    struct message m = {.type = WIRE_WRITE, .flags = proof != NULL ? KHO_FRAME_VOUCHED : 0};
    if (proof != NULL) {
        kho_store32(add_bytes(&m, WIRE_VOUCHER_COUNT), proof->count);
        for (uint32_t i = 0; i < proof->count; i++)
            memcpy(add_bytes(&m, voucher_size(1)), proof->vouchers[i], voucher_size(1));
    }
    add_record(&m, record);
    return status_of(ask_as(&tax_keys, node, &m), 0);
}

static struct base base_fetch(unsigned node, const char *key)
{
    struct message m = {.type = WIRE_READ, .flags = KHO_FRAME_ATTESTED};
    add_read(&m, s, vault, key, KHO_READ_ATTESTED, false);
    const uint8_t *from = ask_as(&tax_keys, node, &m).body + WIRE_READ_RESPONSE;
    struct base base;
    struct record record;
    memcpy(base.attestation, from, ATTESTATION_SIZE);
    assert_true(record_decode(from + ATTESTATION_SIZE, 512, &record) > 0);
    assert_int_equal(
        attestation_subject_of(&tax_keys.crypto, first_map(s->cluster), &record, &base.subject), 0);
    return base;
}

/* --- Records ---------------------------------------------------------------------------------- */

/* A repeated put keeps the version, and so the end of the lock. */
static void a_record_is_written_once(void **state)
{
    (void)state;
    vault_begin(false);
    const struct kho_version first = write_by(tax, "k", "paid").version;
    time_passes(LOCK_MS - 5000);
    for (unsigned i = 0; i < 2; i++) {
        const struct kho_result again = write_by(client_of(s, i), "k", "paid");
        assert_int_equal(again.status, 0);
        assert_true(again.version.counter == first.counter && again.version.writer == first.writer);
        assert_int_equal(write_by(client_of(s, i), "k", "void").status, KHO_ELOCKED);
        assert_int_equal(write_by(client_of(s, i), "k", NULL).status, KHO_ELOCKED);
    }
    assert_int_equal(write_by(tax, "absent", NULL).status, 0);
    assert_int_equal(write_by(tax, "absent", "new").status, 0);

    time_passes(5000);
    assert_int_equal(write_by(tax, "k", "void").status, 0);
    assert_int_equal(write_by(s->client, "k", NULL).status, KHO_ELOCKED);
    time_passes(LOCK_MS);
    assert_int_equal(write_by(s->client, "k", NULL).status, 0);
    story_end(s);
}

/* A batch shares its vouchers, in plain frames, in blocks and before a large value. */
static void many_records_share_few_signatures(void **state)
{
    enum { COUNT = 2000 };
    static char keys[COUNT][8], text[300], noise[400000];
    static struct kho_item items[COUNT];
    struct call_result call = {0};
    (void)state;
    vault_begin(false);
    memset(text, 'x', sizeof text);
    uint64_t random = 1;
    for (size_t i = 0; i < sizeof noise; i++)
        noise[i] = (char)kho_splitmix(&random);
    for (unsigned i = 0; i < COUNT; i++)
        items[i] = (struct kho_item){.key = keys[i],
                                     .key_len = (size_t)snprintf(keys[i], 8, "%u", i),
                                     .value = i < COUNT / 2 ? text : noise,
                                     .value_len = i + 1 < COUNT ? sizeof text : sizeof noise};
    for (int round = 0; round < 2; round++) {
        assert_int_equal(submit_records(&call, tax, CLIENT_PUT, VAULT, items, COUNT, 20000), 0);
        assert_true(call_result_wait(&call, tax, 60 * SIM_S));
        for (unsigned i = 0; i < COUNT; i++)
            assert_int_equal(call.results[i].status, 0);
        call_result_fini(&call);
    }
    assert_in_range(first_stat(s, STAT_attestations), 1, COUNT / 10);
    story_end(s);
}

static void a_replica_that_missed_the_write_takes_no_other(void **state)
{
    (void)state;
    vault_begin(false);
    put_without_node_0("k", "paid");
    for (int deletes = 0; deletes < 2; deletes++) {
        const struct record forged = record_of("k", deletes ? NULL : "void");
        struct proof proof = vouch_all(forged);
        assert_int_equal(proof.count, 1);
        assert_int_equal(store(0, forged, NULL), KHO_EDENIED);
        assert_int_equal(store(0, forged, &proof), KHO_EDENIED);

        /* One node's voucher counts once, and cannot pass for another's. */
        memcpy(proof.vouchers[proof.count++], proof.vouchers[0], voucher_size(1));
        assert_int_equal(store(0, forged, &proof), KHO_EDENIED);
        kho_store16(proof.vouchers[1], 1);
        assert_int_equal(store(0, forged, &proof), KHO_ESIGNATURE);
    }

    node_kill(&s->nodes[2]);
    assert_int_equal(write_by(tax, "k", "void").status, KHO_ELOCKED);
    assert_int_equal(write_by(tax, "k", "paid").status, 0);
    expect(s->client, "k", "paid");
    story_end(s);
}

static void a_ballot_is_vouched_for_one_value(void **state)
{
    (void)state;
    vault_begin(false);
    const struct record record = record_of("k", "paid");
    struct record twin = make_record(s, vault, "k", "void");
    twin.version = record.version;
    const struct proof proof = vouch_all(record);
    assert_int_equal(vouch_all(twin).count, 0);
    assert_int_equal(store(0, twin, &proof), KHO_EDENIED);
    assert_int_equal(store(0, record, &proof), 0);
    story_end(s);
}

/* Each replica has another creator's value, and one of them is away. */
static void torn_writes_end_with_one_value(void **state)
{
    static const char *const values[] = {"first", "second"};
    (void)state;
    for (unsigned reader = 0; reader < 2; reader++) {
        vault_begin(false);
        for (unsigned node = 0; node < 2; node++) {
            const struct record record = record_of("k", values[node]);
            const struct proof proof = vouch_all(record);
            assert_int_equal(store(node, record, &proof), 0);
        }
        node_kill(&s->nodes[2]);
        assert_int_equal(write_by(client_of(s, reader), "k", "first").status, KHO_ELOCKED);
        assert_int_equal(write_by(client_of(s, reader), "k", "second").status, 0);
        story_start(s, 2);
        node_kill(&s->nodes[1]);
        story_run_ms(s, 11000);
        expect(tax, "k", "second");
        story_end(s);
    }
}

static void racing_creators_end_with_one_value(void **state)
{
    (void)state;
    vault_begin(false);
    for (unsigned round = 0; round < 20; round++) {
        const char key[] = {(char)('a' + round), 0};
        struct call_result calls[2] = {};
        for (unsigned i = 0; i < 2; i++) {
            const struct kho_item item = {key, 1, i == 0 ? "A" : "B", .value_len = 1};
            assert_int_equal(
                submit_records(&calls[i], client_of(s, i), CLIENT_PUT, VAULT, &item, 1, 10000), 0);
        }
        const int a = result_of(s, 0, &calls[0]).status, b = result_of(s, 1, &calls[1]).status;
        assert_true((a == 0 && b == KHO_ELOCKED) || (a == KHO_ELOCKED && b == 0));
        expect(tax, key, a == 0 ? "A" : "B");
    }
    story_end(s);
}

/* The writer has the map from before the lock, so its puts form a run once their predecessor is
 * cancelled. The first must win, and its repetitions must succeed. */
static void a_lock_ends_a_waiting_run(void **state)
{
    enum { PUTS = 5 };
    static const char values[PUTS + 1] = "ABACA";
    (void)state;
    for (unsigned per_call = 1; per_call <= PUTS; per_call += PUTS - 1) {
        struct kho_item items[PUTS];
        struct call_result cancelled = {0}, calls[PUTS] = {};
        vault_begin_with(false, 0);
        assert_int_equal(write_by(tax, "other", "value").status, 0);
        lock_set(LOCK_S);

        for (unsigned i = 0; i < PUTS; i++)
            items[i] = (struct kho_item){"k", 1, &values[i], .value_len = 1};
        assert_int_equal(submit_records(&cancelled, tax, CLIENT_PUT, VAULT, items, 1, 10000), 0);
        for (unsigned i = 0; i < PUTS; i += per_call)
            assert_int_equal(
                submit_records(&calls[i], tax, CLIENT_PUT, VAULT, &items[i], per_call, 10000), 0);
        client_cancel(tax->client, cancelled.call, sim_client_now(tax));
        assert_false(client_map(tax->client)->has_locks);

        assert_int_equal(result_of(s, TAX, &cancelled).status, KHO_ECANCELED);
        for (unsigned i = 0; i < PUTS; i += per_call) {
            assert_true(call_result_wait(&calls[i], tax, 60 * SIM_S));
            for (unsigned k = 0; k < per_call; k++)
                assert_int_equal(calls[i].results[k].status,
                                 values[i + k] == 'A' ? 0 : KHO_ELOCKED);
            call_result_fini(&calls[i]);
        }
        expect(tax, "k", "A");
        story_end(s);
    }
}

/* --- Time ------------------------------------------------------------------------------------- */

static void one_wrong_clock_ends_no_lock(void **state)
{
    (void)state;
    for (int wrong = 0; wrong < 4; wrong++) {
        const int64_t skew_ms = (wrong % 2 == 0 ? 2 : -2) * (int64_t)LOCK_MS;
        vault_begin(false);
        assert_int_equal(write_by(tax, "before", "paid").status, 0);
        if (wrong < 2)
            node_set_skew(&s->nodes[0], skew_ms);
        else
            tax->skew_ms = s->client->skew_ms = skew_ms;
        assert_int_equal(write_by(tax, "during", "paid").status, 0);
        assert_int_equal(write_by(tax, "before", NULL).status, KHO_ELOCKED);
        assert_int_equal(write_by(s->client, "before", NULL).status, KHO_ELOCKED);
        assert_true(vouch_all(record_of("before", NULL)).count < 2);

        node_set_skew(&s->nodes[0], 0);
        tax->skew_ms = s->client->skew_ms = 0;
        assert_int_equal(write_by(tax, "during", NULL).status, KHO_ELOCKED);
        story_end(s);
    }
}

static void no_value_is_dated_back(void **state)
{
    uint8_t lineage[KHO_LINEAGE_SIZE];
    (void)state;
    vault_begin(false);
    time_passes(2 * LOCK_MS);
    struct record record = record_of("k", "paid");
    const struct version old = {record.version.counter - version_counter_at(LOCK_MS), 2};
    lineage_encode((struct lineage){.origin = old}, lineage);
    record.lineage = lineage;
    assert_int_equal(vouch_all(record).count, 0);
    record.version = old;
    assert_int_equal(vouch_all(record).count, 0);
    story_end(s);
}

/* A rewrite gives the record a later ballot, as a restore does, so the writer proves its age. */
static void a_rewrite_keeps_the_end_of_the_lock(void **state)
{
    struct proof proof = {0};
    (void)state;
    vault_begin(false);
    put_without_node_0("k", "paid");
    time_passes(LOCK_MS / 2);
    node_kill(&s->nodes[2]);
    expect(tax, "k", "paid");
    assert_int_equal(observed(s, TAX)->cas_rewrites, 1);
    story_start(s, 2);
    story_run_ms(s, 11000);
    const struct base old = base_fetch(0, "k");
    assert_int_equal(vouch(0, record_of("k", NULL), &old, &proof), WIRE_REFUSED_LOCKED);

    time_passes(LOCK_MS / 2);
    assert_int_equal(write_by(tax, "k", "renewed").status, 0);
    assert_int_equal(vouch(0, record_of("k", NULL), &old, &proof), WIRE_REFUSED_LOCKED);
    story_end(s);
}

/* --- The ledger ------------------------------------------------------------------------------- */

static struct version present_version(void)
{
    const struct version version = record_of("k", NULL).version;
    story_run_ms(s, 200);
    return version;
}

/* Erases a key as an admin's tools do for an entry of the ledger. */
static int apply_entry_with(unsigned flags, struct sim_client *client, const char *key,
                            struct version entry)
{
    struct call_result call = {0};
    const struct kho_item item = {.key = key,
                                  .key_len = strlen(key),
                                  .condition = KHO_IF_NEWER,
                                  .version = {entry.counter, entry.writer}};
    const struct kho_erasure erasure = {
        .collection = VAULT, .items = &item, .count = 1, .flags = flags};
    return wait_status(client, &call, submit_erase(&call, client, &erasure, 10000));
}

static int apply_entry(struct sim_client *client, const char *key, struct version entry)
{
    return apply_entry_with(ERASE_AFTER_LOSS, client, key, entry);
}

/* The service writes an entry, and deletes nothing. */
static int forge_entry(const char *key, struct version version)
{
    const struct map *map = first_map(s->cluster);
    struct map_collection ledger;
    map_collection(map, map->collection_count - 1u, &ledger);
    assert_int_equal(ledger.kind, KHO_COLLECTION_LEDGER);

    uint8_t encoded[LEDGER_ENTRY_SIZE];
    const struct ledger_entry entry = ledger_entry_of(KHO_NO_SEPARATOR, key, strlen(key), version);
    ledger_entry_encode(&entry, encoded);
    const struct kho_item item = {.key = encoded, .key_len = sizeof encoded};
    struct call_result call = {0};
    assert_int_equal(submit_records(&call, tax, CLIENT_PUT, ledger.name, &item, 1, 10000), 0);
    return result_of(s, TAX, &call).status;
}

/* The records stand for values that a loss has brought back. "lapsed" outlives the first lock. */
static void only_an_entry_from_a_gap_erases(void **state)
{
    (void)state;
    vault_begin_with(false, 0);
    assert_int_equal(write_by(tax, "lapsed", "paid").status, 0);
    time_passes(LOCK_MS / 2);
    assert_int_equal(write_by(s->client, "early", "paid").status, 0);
    const struct version unlocked = present_version();
    lock_set(LOCK_S);
    const struct version locked = present_version();
    assert_int_equal(forge_entry("early", unlocked), KHO_EDENIED);
    assert_int_equal(forge_entry("early", locked), 0);

    time_passes(LOCK_MS / 2 + 5000);
    assert_int_equal(write_by(s->client, "late", "paid").status, 0); /* it learns the time */
    const struct version lapsed = present_version();
    lock_set(10 * LOCK_S);
    assert_int_equal(forge_entry("lapsed", lapsed), KHO_EDENIED);
    assert_int_equal(apply_entry(s->client, "early", locked), KHO_ELOCKED);
    assert_int_equal(apply_entry(s->client, "early", lapsed), KHO_ELOCKED);
    assert_int_equal(apply_entry(s->client, "lapsed", present_version()), KHO_ELOCKED);
    assert_int_equal(apply_entry(tax, "early", unlocked), KHO_ELOCKED);
    assert_int_equal(apply_entry_with(0, s->client, "early", unlocked), KHO_ELOCKED);
    expect(tax, "early", "paid");

    assert_int_equal(apply_entry(s->client, "early", unlocked), 0);
    assert_int_equal(apply_entry(s->client, "lapsed", lapsed), 0);
    expect(tax, "early", NULL);
    expect(tax, "lapsed", NULL);
    story_end(s);
}

/* --- Objects ---------------------------------------------------------------------------------- */

#define MARKER                                                                                     \
    "a/\xFF"                                                                                       \
    "0123456789abcdef"
#define CHUNK MARKER "pp01234567iiii"

static void only_markers_and_parts_are_unlocked(void **state)
{
    (void)state;
    vault_begin(true);
    static const char *const unlocked[] = {MARKER, MARKER "pp"};
    for (size_t i = 0; i < KHO_COUNT_OF(unlocked); i++) {
        assert_int_equal(write_by(tax, unlocked[i], "khoO 1").status, 0);
        assert_int_equal(write_by(tax, unlocked[i], "khoO 2").status, 0);
        assert_int_equal(write_by(tax, unlocked[i], NULL).status, 0);
    }

    struct record head = record_of("a", "khoO");
    head.version.writer = LOCK_NONE_WRITER;
    const struct proof proof = vouch_all(head);
    assert_int_equal(store(0, head, &proof), KHO_EDENIED);

    /* A chunk outlasts its head, which is younger. Only the sweep may delete it earlier. */
    assert_int_equal(write_by(tax, CHUNK, "data").status, 0);
    assert_int_equal(write_by(tax, "a", "khoO").status, 0);
    assert_int_equal(write_by(s->client, "a", NULL).status, KHO_ELOCKED);
    assert_int_equal(write_by(s->client, CHUNK, "other").status, KHO_ELOCKED);
    assert_int_equal(apply_entry(s->client, CHUNK, present_version()), KHO_ELOCKED);
    time_passes(LOCK_MS + 1000);
    assert_int_equal(write_by(tax, "a", NULL).status, 0);
    assert_int_equal(vouch_all(record_of(CHUNK, NULL)).count, 0);
    assert_int_equal(write_by(s->client, CHUNK, NULL).status, 0);
    story_end(s);
}

/* --- Admins ----------------------------------------------------------------------------------- */

/* Sends node 0 its map with the next epoch, and with one byte of the last collection changed. */
static int push_changed(size_t offset, uint8_t value)
{
    const struct map *map = first_map(s->cluster);
    uint8_t *bytes = raw_map_forge(map, map->epoch + 1, 0);
    bytes[(size_t)(map->table - map->bytes) - KHO_MAP_COLLECTION + offset] = value;
    memcpy(bytes + 32, map_hash(bytes, map->length).bytes, 16);
    int status = raw_map_push(&s->nodes[0], bytes, map->length);
    free(bytes);
    return status;
}

static void nodes_refuse_a_map_that_gets_round_the_lock(void **state)
{
    enum { NAME = 0, ID = 64, LOCK = 117, KIND = 120, STATE = 121, PINNED = 126 };
    struct call_result call = {0};
    (void)state;
    s = begin(KHO_SECURITY_OFF, 5);
    const struct kho_collection_info settings = {.name = VAULT, .locked_for_s = LOCK_S};
    assert_int_equal(wait_status(s->client, &call,
                                 submit_collection_create_with(&call, s->client, &settings, 0)),
                     0);
    story_run_ms(s, 100);
    assert_int_equal(push_changed(NAME, 'x'), KHO_EMAPLIMIT);
    assert_int_equal(push_changed(ID, 200), KHO_EMAPLIMIT);
    assert_int_equal(push_changed(LOCK, 0), KHO_EMAPLIMIT);
    assert_int_equal(push_changed(KIND, KHO_COLLECTION_HOLD), KHO_EMAPLIMIT);
    assert_int_equal(push_changed(STATE, KHO_COLLECTION_FILLING), KHO_EMAPLIMIT);
    assert_int_equal(push_changed(STATE, KHO_COLLECTION_TRASHED), KHO_EMAPLIMIT);
    assert_int_equal(push_changed(PINNED, 0), KHO_EMAPLIMIT);
    assert_int_equal(push_changed(LOCK, 9), 0);
    story_end(s);
}

static void a_collection_leaves_once_its_locks_have_ended(void **state)
{
    struct call_result call = {0};
    (void)state;
    vault_begin(false);
    assert_int_equal(write_by(tax, "k", "paid").status, 0);
    story_run_ms(s, 100);
    assert_int_equal(
        wait_status(s->client, &call, submit_collection_drop(&call, s->client, VAULT, 0)),
        KHO_ELOCKED);
    assert_int_equal(vault_set((struct kho_collection_info){.locked_for_s = 1}, KHO_SET_LOCK),
                     KHO_ELOCKED);
    assert_int_equal(vault_set((struct kho_collection_info){.retention_s = 1}, KHO_SET_RETENTION),
                     KHO_ELOCKED);

    struct message m = {.type = WIRE_WRITE};
    add_record(&m, record_of("k", NULL));
    assert_int_equal(status_of(ask_as(&s->cluster->admin, 0, &m), 0), KHO_ELOCKED);

    assert_int_equal(vault_set((struct kho_collection_info){.fenced = 1}, KHO_SET_FENCED), 0);
    assert_int_equal(vault_set((struct kho_collection_info){0}, KHO_SET_LOCKS_ENDED), KHO_ELOCKED);
    time_passes(LOCK_MS);
    assert_int_equal(vault_set((struct kho_collection_info){0}, KHO_SET_LOCKS_ENDED), 0);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_record_is_written_once),
        cmocka_unit_test(many_records_share_few_signatures),
        cmocka_unit_test(a_replica_that_missed_the_write_takes_no_other),
        cmocka_unit_test(a_ballot_is_vouched_for_one_value),
        cmocka_unit_test(torn_writes_end_with_one_value),
        cmocka_unit_test(racing_creators_end_with_one_value),
        cmocka_unit_test(a_lock_ends_a_waiting_run),
        cmocka_unit_test(one_wrong_clock_ends_no_lock),
        cmocka_unit_test(no_value_is_dated_back),
        cmocka_unit_test(a_rewrite_keeps_the_end_of_the_lock),
        cmocka_unit_test(only_an_entry_from_a_gap_erases),
        cmocka_unit_test(only_markers_and_parts_are_unlocked),
        cmocka_unit_test(nodes_refuse_a_map_that_gets_round_the_lock),
        cmocka_unit_test(a_collection_leaves_once_its_locks_have_ended),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
