/* access_test.c: who may connect to a node, and who may send which request (R12). */
#include "tests/scenario/security/access_rig.h"

#include <internal/proto/attestation.h>
#include <lz4.h>

/* --- The table of requests -------------------------------------------------------------------- */

/* The senders. Each service has one right on RECORDS and EVENTS, and all rights on OTHER. The
 * monitor and the auditor have the name of a service, whose grants must not apply to them. */
static const struct sender {
    char letter;
    enum kho_role role;
    const char *name;
    uint32_t right;
} senders[] = {
    {'A', KHO_ROLE_ADMIN, "admin", 0},
    {'M', KHO_ROLE_MONITOR, "writer", 0},
    {'U', KHO_ROLE_AUDITOR, "lister", 0},
    {'n', KHO_ROLE_SERVICE, "stranger", 0},
    {'r', KHO_ROLE_SERVICE, "reader", KHO_RIGHT_READ},
    {'g', KHO_ROLE_SERVICE, "desk", KHO_RIGHT_GROUP},
    {'l', KHO_ROLE_SERVICE, "lister", KHO_RIGHT_LIST},
    {'w', KHO_ROLE_SERVICE, "writer", KHO_RIGHT_WRITE},
    {'e', KHO_ROLE_SERVICE, "eraser", KHO_RIGHT_ERASE},
};

enum variant {
    PLAIN,
    EMPTY,
    HASH_ZERO,
    ATTESTED,
    HEADER,
    FINGERPRINT,
    HEADER_BY_FINGERPRINT,
    TOMBSTONE,
    COPY,
    WITH_RECORDS,
    FROM_DISK,
    GROUP,
    PROGRESS,
    AT_ONCE,
    ALL_COLLECTIONS,
    REPORT,
    COMMIT,
    RELAY
};

/* The requirement, which is deliberately not derived from the node's table. */
static const struct row {
    uint8_t type;
    enum variant variant;
    const char *allowed; /* the letters of the senders */
} rows[] = {
    {WIRE_MAP, PLAIN, "AMUnrglwe"},
    {WIRE_FLUSH, PLAIN, "AMUnrglwe"},
    {WIRE_CLOCK, PLAIN, "AMUnrglwe"},
    {WIRE_PROBE, EMPTY, "AMUnrglwe"},
    {WIRE_MAP_PUSH, RELAY, "AMUnrglwe"},
    {WIRE_PROBE, PLAIN, "Arglwe"},
    {WIRE_READ, HEADER, "Arglwe"},
    {WIRE_READ, PLAIN, "Arglw"},
    {WIRE_READ, ATTESTED, "Arglw"},
    {WIRE_PREPARE, ATTESTED, "Arglw"},
    {WIRE_WRITE, ATTESTED, "Arglw"},
    {WIRE_READ, FINGERPRINT, "Al"},
    {WIRE_READ, HEADER_BY_FINGERPRINT, "Al"},
    {WIRE_LIST, PLAIN, "Al"},
    {WIRE_LIST, WITH_RECORDS, "Al"},
    {WIRE_LIST, GROUP, "Agle"},
    {WIRE_ERASE, PLAIN, "Ae"},
    {WIRE_ERASE, PROGRESS, "AUe"},
    {WIRE_ERASE, AT_ONCE, "A"},
    {WIRE_ERASE, ALL_COLLECTIONS, "A"},
    {WIRE_CHANGES, PLAIN, "Al"},
    {WIRE_STREAM, PLAIN, "Al"},
    {WIRE_PREPARE, PLAIN, "Awe"},
    {WIRE_WRITE, TOMBSTONE, "Awe"},
    {WIRE_WRITE_BLOCKS, TOMBSTONE, "Awe"},
    {WIRE_WRITE, PLAIN, "Aw"},
    {WIRE_WRITE_BLOCKS, PLAIN, "Aw"},
    {WIRE_WRITE_LARGE, PLAIN, "Aw"},
    {WIRE_DATA, PLAIN, "Aw"}, /* after a WRITE_LARGE, because it is no request by itself */
    {WIRE_DIGEST, PLAIN, "AMUl"},
    {WIRE_DIGEST, ALL_COLLECTIONS, "AMU"},
    {WIRE_PROBE, HASH_ZERO, "AMU"},
    {WIRE_STATUS, PLAIN, "AMU"},
    {WIRE_DAMAGE_MARKERS, PLAIN, "AMU"},
    {WIRE_PRINCIPALS, PLAIN, "AMU"},
    {WIRE_AUDIT, PLAIN, "U"},
    {WIRE_STATUS, REPORT, "AM"},
    {WIRE_WRITE, COPY, "A"},
    {WIRE_WRITE_BLOCKS, COPY, "A"},
    {WIRE_WRITE_LARGE, COPY, "A"},
    {WIRE_LIST, FROM_DISK, "A"},
    {WIRE_STREAM, ALL_COLLECTIONS, "A"},
    {WIRE_MAP_PUSH, PLAIN, "A"},
    {WIRE_MAP_PUSH, COMMIT, "A"},
    {WIRE_FENCE, PLAIN, "A"},
    {WIRE_STAMP, PLAIN, "A"},
    {WIRE_LEASE, PLAIN, "A"},
    {WIRE_MARKER_CLEAR, PLAIN, "A"},
    {WIRE_DISCARD, PLAIN, "A"},
    {WIRE_TOMBSTONES, PLAIN, "A"},
    {WIRE_PURGE, PLAIN, "A"},
};

/* Replaces the records of a message by one block that contains them. */
static void compress_records(struct message *m)
{
    char packed[1024];
    int len = LZ4_compress_default((const char *)m->body, packed, (int)m->len, sizeof packed);
    struct wire_block_header block = {m->len, (uint32_t)len, m->count};
    m->len = 0;
    wire_block_header_encode(&block, add_bytes(m, WIRE_BLOCK_HEADER));
    memcpy(add_bytes(m, (size_t)len), packed, (size_t)len);
}

static void build_write(struct message *m, const struct story *s, enum variant variant)
{
    static const char value[] = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
    struct record record = make_record(s, RECORDS, "written", variant == TOMBSTONE ? NULL : value);
    m->flags = variant == COPY ? KHO_FRAME_COPY : variant == ATTESTED ? KHO_FRAME_ATTESTED : 0;
    if (variant == COPY && m->type != WIRE_WRITE_BLOCKS)
        add_bytes(m, WIRE_PURGE_GENERATION);
    if (variant == ATTESTED)
        kho_store32(add_bytes(m, 4 + ATTESTATION_SIZE), 1);
    if (m->type == WIRE_WRITE_LARGE) {
        record = make_record(s, RECORDS, "written", "large");
        record_encode_header(&record, add_entry(m, record_prefix_size(&record)));
        m->flags |= KHO_FRAME_MORE;
        return;
    }
    add_record(m, record);
    if (m->type == WIRE_WRITE_BLOCKS)
        compress_records(m);
}

static void build_prepare(struct message *m, const struct story *s, enum variant variant)
{
    struct wire_prepare_request entry = {
        .key = locate(s, EVENTS, "k"), .ballot = next_version(s), .bound = KHO_COUNTER_MAX};
    wire_prepare_request_encode(&entry, add_entry(m, WIRE_PREPARE_REQUEST));
    if (variant != ATTESTED)
        return;
    m->flags = KHO_FRAME_ATTESTED;
    kho_store64(add_bytes(m, 12 + CRYPTO_DIGEST_SIZE + ATTESTATION_SIZE), 1);
}

static void build_read(struct message *m, const struct story *s, enum variant variant)
{
    bool header = variant == HEADER || variant == HEADER_BY_FINGERPRINT;
    uint16_t mode = header                ? KHO_READ_HEADER
                    : variant == ATTESTED ? KHO_READ_ATTESTED
                                          : KHO_READ_RECORD;
    m->flags = variant == ATTESTED ? KHO_FRAME_ATTESTED : 0;
    add_read(m, s, RECORDS, "k", mode, variant == FINGERPRINT || variant == HEADER_BY_FINGERPRINT);
}

/* Returns a well-formed request. The compiler warns if a type is missing. */
static struct message build(const struct story *s, const struct row *row)
{
    const struct map *map = first_map(s->cluster);
    struct message m = {.type = row->type == WIRE_DATA ? WIRE_WRITE_LARGE : row->type};
    enum variant variant = row->variant;
    switch ((enum wire_type)row->type) {
    case WIRE_PROBE:
        if (variant == HASH_ZERO)
            kho_store32(add_entry(&m, WIRE_PROBE_REQUEST), RECORDS);
        else if (variant != EMPTY)
            add_probe(&m, s, RECORDS, "k");
        break;
    case WIRE_READ:
        build_read(&m, s, variant);
        break;
    case WIRE_PREPARE:
        build_prepare(&m, s, variant);
        break;
    case WIRE_WRITE:
    case WIRE_WRITE_BLOCKS:
    case WIRE_WRITE_LARGE:
    case WIRE_DATA:
        build_write(&m, s, variant);
        break;
    case WIRE_ERASE:
        return erase_of((struct erasure_request){
            .kind = variant == PROGRESS ? ERASURE_PROGRESS : ERASURE_BOUNDARY,
            .now = variant == AT_ONCE,
            .collection = variant == ALL_COLLECTIONS ? KHO_ALL : RECORDS});
    case WIRE_LIST:
        if (variant == GROUP)
            return group_of(s, RECORDS, "k", 0);
        return list_of(s, RECORDS,
                       variant == FROM_DISK      ? KHO_LIST_FROM_DISK
                       : variant == WITH_RECORDS ? KHO_LIST_RECORDS
                                                 : 0);
    case WIRE_CHANGES:
        m = list_of(s, EVENTS, 0);
        m.type = WIRE_CHANGES;
        add_bytes(&m, WIRE_CHANGES_REQUEST - WIRE_LIST_REQUEST);
        break;
    case WIRE_STREAM:
        return stream_of(s, variant == PLAIN ? RECORDS : 0, (struct wire_stream_position){0});
    case WIRE_DIGEST:
        kho_store32(add_entry(&m, WIRE_DIGEST_REQUEST), variant == PLAIN ? RECORDS : KHO_ALL);
        break;
    case WIRE_STATUS:
        if (variant == REPORT)
            add_bytes(&m, WIRE_HEALTH_REPORT);
        break;
    case WIRE_MAP_PUSH:
        add_entry(&m, WIRE_MAP_PUSH_HEADER)[16] =
            variant == RELAY ? KHO_PUSH_RELAY : variant == COMMIT;
        memcpy(add_bytes(&m, map->length), map->bytes, map->length);
        break;
    case WIRE_FENCE:
        add_entry(&m, WIRE_FENCE_BODY);
        break;
    case WIRE_LEASE:
        add_entry(&m, WIRE_LEASE_REQUEST)[0] = 1;
        break;
    case WIRE_MAP:
    case WIRE_FLUSH:
    case WIRE_STAMP:
    case WIRE_CLOCK:
    case WIRE_DAMAGE_MARKERS:
    case WIRE_PRINCIPALS:
    case WIRE_MARKER_CLEAR: /* these four are sent without entries */
    case WIRE_DISCARD:
    case WIRE_TOMBSTONES:
    case WIRE_PURGE:
        break;
    case WIRE_AUDIT:
        add_entry(&m, WIRE_AUDIT_REQUEST);
        break;
    case WIRE_NOTICE:
    case WIRE_TYPE_END:
        fail();
    }
    return m;
}

/* Only a node sends NOTICE. Every other type needs a decision about who may send it. */
static void every_request_type_has_a_row(void **state)
{
    (void)state;
    for (unsigned type = WIRE_PROBE; type < WIRE_TYPE_END; type++) {
        bool found = type == WIRE_NOTICE;
        for (size_t i = 0; i < KHO_COUNT_OF(rows); i++)
            found = found || rows[i].type == type;
        if (!found)
            fail_msg("request type %u has no row", type);
    }
}

static void check_row(struct story *s, struct raw *raw, const struct row *row, char letter)
{
    enum kho_security level = s->cluster->options.level;
    bool allowed = level == KHO_SECURITY_OFF || strchr(row->allowed, letter) != NULL;
    uint64_t denials = first_stat(s, STAT_requests_denied);
    struct message m = build(s, row);
    post(raw, &m);
    if (m.type == WIRE_WRITE_LARGE)
        post_data(raw, "large", 5, false);
    int status = status_of(next_reply(raw), 0);
    bool counted = first_stat(s, STAT_requests_denied) > denials;
    /* The attestations of this test are invalid, which shows only once the right is established. */
    if (row->variant == ATTESTED && (status == KHO_ESIGNATURE || status == KHO_EUNSIGNED))
        status = 0;
    if (row->type == WIRE_ERASE && level == KHO_SECURITY_OFF && status == KHO_EUNSIGNED)
        status = 0;
    int expected = allowed ? 0 : KHO_EDENIED;
    /* An insecure cluster has no audit log. */
    if (row->type == WIRE_AUDIT && level == KHO_SECURITY_OFF)
        expected = KHO_EUNSIGNED;
    if (status != expected || counted == allowed)
        fail_msg("type %u, variant %u, sender %c: status %d instead of %d, and %s denial counted",
                 row->type, row->variant, letter, status, expected, counted ? "a" : "no");
}

static void check_table(enum kho_security level)
{
    struct story *s = begin(level, 1);
    story_put(s, "k", "secret");
    for (size_t i = 0; i < KHO_COUNT_OF(senders) && level != KHO_SECURITY_OFF; i++) {
        if (senders[i].role == KHO_ROLE_SERVICE)
            story_grant(s, senders[i].name, OTHER, KHO_RIGHTS_ALL);
        for (uint32_t collection = RECORDS; senders[i].right != 0 && collection <= EVENTS;
             collection++)
            story_grant(s, senders[i].name, collection, senders[i].right);
    }
    story_run_ms(s, 100);
    for (size_t i = 0; i < KHO_COUNT_OF(senders); i++) {
        struct fake_crypto certificate;
        struct raw raw;
        fake_crypto_init(&certificate, senders[i].role, senders[i].name, 0);
        open_as(s, &raw, level != KHO_SECURITY_OFF ? &certificate : NULL);
        for (size_t k = 0; k < KHO_COUNT_OF(rows); k++)
            check_row(s, &raw, &rows[k], senders[i].letter);
        raw_close(&raw);
    }
    story_end(s);
}

/* A secured node serves each request to exactly the roles and rights of the table. */
static void a_secured_node_follows_the_table(void **state)
{
    (void)state;
    check_table(KHO_SECURITY_ENFORCED);
}

/* An insecure node serves every request in plaintext. */
static void an_insecure_node_allows_everything(void **state)
{
    (void)state;
    check_table(KHO_SECURITY_OFF);
}

/* A writer of objects gets the sizes for its quota, but not the sums, which depend on the keys. */
static void only_a_lister_gets_the_sums_of_objects(void **state)
{
    const struct kho_collection_info settings = {.name = "scans", .separator = '/', .objects = 1};
    struct story *s = begin(KHO_SECURITY_ENFORCED, 1);
    struct call_result r = {0};
    struct map_collection scans;
    struct fake_crypto desk;
    (void)state;
    int rc = submit_collection_create_with(&r, s->client, &settings, 0);
    assert_int_equal(wait_status(s->client, &r, rc), 0);
    map_collection(first_map(s->cluster), first_map(s->cluster)->collection_count - 1u, &scans);
    fake_crypto_init(&desk, KHO_ROLE_SERVICE, "desk", 0);
    for (int lists = 0; lists <= 1; lists++) {
        struct message write = {.type = WIRE_WRITE}, digest = {.type = WIRE_DIGEST};
        struct wire_digest_entry entry;
        struct raw raw;
        story_grant(s, "desk", scans.id,
                    KHO_RIGHT_WRITE | (lists ? KHO_RIGHT_LIST : KHO_RIGHT_GROUP));
        story_run_ms(s, 100);
        open_as(s, &raw, &desk);
        add_record(&write, make_record(s, scans.id, "42/passport", "secret"));
        assert_int_equal(status_of(ask(&raw, &write), 0), 0);
        uint8_t *request = add_entry(&digest, WIRE_DIGEST_REQUEST);
        kho_store32(request, scans.id);
        kho_store32(request + 8, first_map(s->cluster)->partitions);
        struct reply reply = ask(&raw, &digest);
        assert_int_equal(reply.header.count, 1);
        wire_digest_entry_decode(reply.body, &entry);
        assert_true(entry.count == 1 && entry.bytes > 0);
        assert_int_equal((entry.sum_low | entry.sum_high) != 0, lists);
        raw_close(&raw);
    }
    story_end(s);
}

/* Checks the table for a service with all rights on collections in this state. */
static void check_state(enum kho_collection_state state)
{
    static const char *const names[] = {"records", "events"};
    struct story *s = begin(KHO_SECURITY_ENFORCED, 1);
    struct fake_crypto service;
    struct raw raw;
    story_put(s, "k", "secret");
    story_grant(s, "tax", OTHER, KHO_RIGHTS_ALL);
    for (uint32_t i = 0; i < KHO_COUNT_OF(names); i++) {
        const struct kho_collection_info settings = {.name = names[i], .state = state};
        struct call_result r = {0};
        story_grant(s, "tax", RECORDS + i, KHO_RIGHTS_ALL);
        int rc = state == KHO_COLLECTION_TRASHED
                     ? submit_collection_drop(&r, s->client, names[i], 0)
                     : submit_collection_set(&r, s->client, &settings, KHO_SET_STATE, 0);
        assert_int_equal(wait_status(s->client, &r, rc), 0);
    }
    story_run_ms(s, 100);
    fake_crypto_init(&service, KHO_ROLE_SERVICE, "tax", 0);
    open_as(s, &raw, &service);
    for (size_t k = 0; k < KHO_COUNT_OF(rows); k++)
        check_row(s, &raw, &rows[k], state == KHO_COLLECTION_MIRRORED ? 'l' : 'e');
    raw_close(&raw);
    story_end(s);
}

/* A service can only erase in a collection that is trashed or filling. In a mirrored one, it can
 * only read. */
static void a_state_limits_the_rights(void **state)
{
    (void)state;
    check_state(KHO_COLLECTION_TRASHED);
    check_state(KHO_COLLECTION_FILLING);
    check_state(KHO_COLLECTION_MIRRORED);
}

/* The right `group` remains in a mirrored collection, but in none that is out of service. */
static void a_state_limits_the_right_for_a_group(void **state)
{
    static const struct {
        struct kho_collection_info settings;
        unsigned flag;
        int status;
    } cases[] = {{{.name = "records", .state = KHO_COLLECTION_MIRRORED}, KHO_SET_STATE, 0},
                 {{.name = "records", .state = KHO_COLLECTION_FILLING}, KHO_SET_STATE, KHO_EDENIED},
                 {{.name = "records", .fenced = 1}, KHO_SET_FENCED, KHO_EDENIED},
                 {{.name = "records", .quarantined = 1}, KHO_SET_QUARANTINED, KHO_EDENIED}};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct story *s = begin(KHO_SECURITY_ENFORCED, 1);
        struct call_result r = {0};
        struct fake_crypto desk;
        struct raw raw;
        story_grant(s, "desk", RECORDS, KHO_RIGHT_GROUP);
        int rc = submit_collection_set(&r, s->client, &cases[i].settings, cases[i].flag, 0);
        assert_int_equal(wait_status(s->client, &r, rc), 0);
        story_run_ms(s, 100);
        fake_crypto_init(&desk, KHO_ROLE_SERVICE, "desk", 0);
        open_as(s, &raw, &desk);
        const struct message m = group_of(s, RECORDS, "k", 0);
        assert_int_equal(ask(&raw, &m).header.status, cases[i].status);
        raw_close(&raw);
        story_end(s);
    }
}

static int list_group_as(struct story *s, const char *service)
{
    struct fake_crypto party;
    struct raw raw;
    fake_crypto_init(&party, KHO_ROLE_SERVICE, service, 0);
    open_as(s, &raw, &party);
    const struct message m = group_of(s, RECORDS, "k", 0);
    int status = ask(&raw, &m).header.status;
    raw_close(&raw);
    return status;
}

/* A stored map without FEATURE_GRANTS may name the right `group`. That right allows nothing, also
 * after the first change of the map has raised the level. A new grant of it works at once. */
static void a_dormant_right_never_comes_into_force(void **state)
{
    (void)state;
    for (uint32_t other = 0; other <= KHO_RIGHT_WRITE; other += KHO_RIGHT_WRITE) {
        struct cluster_options options = secured(KHO_SECURITY_ENFORCED);
        options.has_service = true;
        options.service_rights = KHO_RIGHT_GROUP | other;
        struct story *s = story_begin(&options, 1);
        assert_int_equal(first_map(s->cluster)->feature_level, 0);
        assert_int_equal(list_group_as(s, CLUSTER_SERVICE), KHO_EDENIED);

        story_grant(s, "desk", RECORDS, KHO_RIGHT_GROUP);
        story_run_ms(s, 100);
        const struct map *map = first_map(s->cluster);
        assert_int_equal(map->feature_level, FEATURE_LEVEL);
        assert_int_equal(map->security.grant_count, 1 + (other != 0 ? CLUSTER_COLLECTIONS : 0));
        assert_int_equal(map_granted(map, CLUSTER_SERVICE, 0, RECORDS, 0),
                         kho_rights_implied(other));
        assert_int_equal(list_group_as(s, CLUSTER_SERVICE), KHO_EDENIED);
        assert_int_equal(list_group_as(s, "desk"), 0);
        story_end(s);
    }
}

/* --- Rights ----------------------------------------------------------------------------------- */

static struct fake_crypto tax;

/* Returns a secured cluster in which "k" has a value, and "tax" has rights on RECORDS. */
static struct story *begin_granted(uint32_t rights, uint64_t seed)
{
    struct story *s = begin(KHO_SECURITY_ENFORCED, seed);
    fake_crypto_init(&tax, KHO_ROLE_SERVICE, "tax", 0);
    story_put(s, "k", "secret");
    story_grant(s, "tax", RECORDS, rights);
    story_run_ms(s, 100);
    return s;
}

/* Each entry of a frame is judged by its own collection and its own kind. */
static void a_frame_may_mix_collections(void **state)
{
    static const uint32_t collections[] = {RECORDS, OTHER, RECORDS, OTHER};
    struct story *s = begin_granted(KHO_RIGHT_WRITE, 2);
    struct message probes = {.type = WIRE_PROBE}, writes = {.type = WIRE_WRITE};
    struct message reads = {.type = WIRE_READ};
    struct raw raw;
    (void)state;
    story_grant(s, "tax", EVENTS, KHO_RIGHT_READ);
    open_as(s, &raw, &tax);
    for (size_t i = 0; i < KHO_COUNT_OF(collections); i++) {
        add_probe(&probes, s, collections[i], "k");
        add_record(&writes, make_record(s, collections[i], "mixed", "value"));
        add_read(&reads, s, collections[i], "absent", KHO_READ_RECORD, false);
    }
    struct message blocks = writes;
    blocks.type = WIRE_WRITE_BLOCKS;
    compress_records(&blocks);
    const struct message *messages[] = {&probes, &blocks, &writes};
    for (size_t k = 0; k < KHO_COUNT_OF(messages); k++) {
        struct reply reply = ask(&raw, messages[k]);
        for (uint32_t i = 0; i < KHO_COUNT_OF(collections); i++)
            assert_int_equal(status_of(reply, i), collections[i] == OTHER ? KHO_EDENIED : 0);
    }
    struct reply reply = ask(&raw, &reads);
    assert_int_equal(reply.header.count, KHO_COUNT_OF(collections));
    for (size_t i = 0; i < KHO_COUNT_OF(collections); i++) {
        struct wire_read_response entry;
        wire_read_response_decode(reply.body + i * WIRE_READ_RESPONSE, &entry);
        assert_int_equal(entry.status, collections[entry.index] == OTHER ? KHO_EDENIED : 0);
    }
    assert_int_equal(first_stat(s, STAT_requests_denied), 4);
    assert_int_equal(first_stat(s, STAT_records), 2);
    raw_close(&raw);
    story_end(s);
}

/* The hash of another collection's key finds nothing in the collection that the request names. */
static void a_hash_does_not_reach_another_collection(void **state)
{
    struct story *s = begin_granted(KHO_RIGHT_ERASE, 3);
    struct message m = {.type = WIRE_READ};
    struct wire_read_response entry;
    struct raw raw;
    (void)state;
    story_grant(s, "tax", OTHER, KHO_RIGHTS_ALL);
    open_as(s, &raw, &tax);
    add_read(&m, s, RECORDS, "k", KHO_READ_RECORD, true);
    kho_store32(m.body, OTHER);
    wire_read_response_decode(ask(&raw, &m).body, &entry);
    assert_true(entry.status == 0 && entry.state == WIRE_ABSENT);
    raw_close(&raw);
    story_end(s);
}

static bool header_has_hash(struct raw *raw, const struct story *s)
{
    struct message m = {.type = WIRE_READ};
    struct record record;
    add_read(&m, s, RECORDS, "k", KHO_READ_HEADER, false);
    struct reply reply = ask(raw, &m);
    assert_true(record_decode_header(reply.body + WIRE_READ_RESPONSE, kho_load32(reply.body + 28),
                                     &record) > 0);
    return !kho_id_is_zero(&record.hash);
}

/* The right to erase deletes and sees headers, but cannot confirm a guessed value or put one. */
static void erase_learns_nothing_about_values(void **state)
{
    struct story *s = begin_granted(KHO_RIGHT_ERASE, 4);
    struct sim_client *client = &s->cluster->clients[1];
    struct message m = {.type = WIRE_WRITE};
    struct raw raw;
    (void)state;
    open_as(s, &raw, &tax);
    assert_false(header_has_hash(&raw, s));
    add_record(&m, make_record(s, RECORDS, "a", NULL));
    add_record(&m, make_record(s, RECORDS, "b", "value"));
    struct reply reply = ask(&raw, &m);
    assert_true(status_of(reply, 0) == 0 && status_of(reply, 1) == KHO_EDENIED);

    story_grant(s, "tax", RECORDS, KHO_RIGHT_READ);
    assert_true(header_has_hash(&raw, s));
    story_grant(s, "tax", RECORDS, KHO_RIGHT_ERASE);

    sim_client_restart_as(client, &tax.crypto);
    assert_int_equal(story_read(s, client, CLIENT_STAT, "k", 0).status, 0);
    /* Its probes are allowed, and the status must not depend on the order of the responses. */
    vnet_options(s->cluster->net)->delay_ns = 5 * SIM_MS;
    for (unsigned i = 0; i < 100; i++)
        assert_int_equal(story_read(s, client, CLIENT_GET, "k", 0).status, KHO_EDENIED);
    /* Nor does it wait for a replica that hangs. */
    s->nodes[2].accepts_paused = true;
    node_pause(&s->nodes[2], 60 * SIM_S);
    for (unsigned i = 0; i < 3; i++)
        assert_int_equal(story_read(s, client, CLIENT_GET, "k", 0).status, KHO_EDENIED);
    story_run_ms(s, 60000);
    assert_int_equal(story_write(s, client, CLIENT_DEL, "k", NULL, NULL, 0).status, 0);
    story_expect(s, "k", NULL);
    raw_close(&raw);
    story_end(s);
}

/* A client reports a denial as such, and a denied write as certainly not applied. */
static void a_client_reports_a_denial(void **state)
{
    (void)state;
    struct cluster_options options = secured(KHO_SECURITY_ENFORCED);
    struct story *s = story_begin(&options, 5);
    struct sim_client *client = &s->cluster->clients[1];
    fake_crypto_init(&tax, KHO_ROLE_SERVICE, "tax", 0);
    sim_client_restart_as(client, &tax.crypto);
    story_put(s, "k", "secret");
    for (int granted = 0; granted <= 1; granted++) {
        assert_int_equal(story_read(s, client, CLIENT_GET, "k", 0).status,
                         granted ? 0 : KHO_EDENIED);
        struct outcome put = story_write(s, client, CLIENT_PUT, "k", "forged", NULL, 0);
        assert_int_equal(put.status, KHO_EDENIED);
        assert_int_equal(put.outcome, KHO_NOT_APPLIED);
        story_grant(s, "tax", RECORDS, KHO_RIGHT_READ);
    }
    story_expect(s, "k", "secret");
    story_end(s);
}

/* A service is denied nothing in normal operation, even if it notices a node's wrong clock. */
static void an_honest_service_is_never_denied(void **state)
{
    struct story *s = begin_granted(KHO_RIGHT_WRITE | KHO_RIGHT_LIST, 6);
    struct sim_client *client = &s->cluster->clients[1];
    struct call_result r = {0};
    (void)state;
    s->nodes[0].skew_ms = 10 * KHO_CLOCK_SKEW_MAX_MS;
    sim_client_restart_as(client, &tax.crypto);
    assert_int_equal(story_write(s, client, CLIENT_PUT, "a", "1", NULL, 0).status, 0);
    story_grant(s, "tax", EVENTS, KHO_RIGHT_READ);
    assert_int_equal(story_read(s, client, CLIENT_GET, "a", 0).status, 0);
    assert_int_equal(wait_status(client, &r, submit_list(&r, client, "records", NULL, 10, 0, 0)),
                     0);
    assert_int_equal(wait_status(client, &r, submit_flush(&r, client, 0)), 0);
    story_run_ms(s, 1000);
    for (unsigned i = 0; i < 3; i++)
        assert_int_equal(node_stat(&s->nodes[i], STAT_requests_denied), 0);
    story_end(s);
}

/* A monitor and an auditor may use kho.health without a grant, and a service may not. */
static void a_monitor_may_use_the_health_collection(void **state)
{
    struct story *s = begin_granted(KHO_RIGHT_READ, 7);
    struct call_result r = {0};
    (void)state;
    assert_int_equal(
        wait_status(s->client, &r, submit_collection_create(&r, s->client, "kho.health", 0)), 0);
    uint32_t health = (uint32_t)first_map(s->cluster)->epoch;
    for (enum kho_role role = KHO_ROLE_SERVICE; role <= KHO_ROLE_AUDITOR; role++) {
        struct message write = {.type = WIRE_WRITE}, list = list_of(s, health, KHO_LIST_RECORDS);
        int expected = role != KHO_ROLE_SERVICE ? 0 : KHO_EDENIED;
        struct raw raw;
        fake_crypto_init(&tax, role, "tax", 0);
        open_as(s, &raw, &tax);
        add_record(&write, make_record(s, health, "probe/0", "probe"));
        assert_int_equal(status_of(ask(&raw, &write), 0), expected);
        assert_int_equal(read_status(&raw, s, health), expected);
        assert_int_equal(status_of(ask(&raw, &list), 0), expected);
        raw_close(&raw);
    }
    story_end(s);
}

/* Each role can put and delete only its own records in the collections that kho does not audit,
 * even with a grant. Only an admin can waive a protection or change a mirror's state. */
static void a_role_writes_only_its_own_reports(void **state)
{
    enum {
        SERVICE = 1 << KHO_ROLE_SERVICE,
        MONITOR = 1 << KHO_ROLE_MONITOR,
        AUDITOR = 1 << KHO_ROLE_AUDITOR
    };
    static const char *const names[] = {"kho.health", "kho.mirror"};
    static const struct {
        unsigned collection;
        const char *key;
        unsigned roles;
    } cases[] = {{0, "probe/7", MONITOR | AUDITOR},
                 {0, "nodes/down", MONITOR | AUDITOR},
                 {0, "audit/tax", AUDITOR},
                 {0, "archive/tax", AUDITOR},
                 {0, "audit/tax2", 0},
                 {0, "archive/ta", 0},
                 {0, "backup/people", SERVICE},
                 {0, "mirror/people", SERVICE},
                 {0, "job/ledgers", SERVICE},
                 {0, "job/holds", SERVICE},
                 {0, "job/check", SERVICE},
                 {0, "directory/1", SERVICE},
                 {0, "job/receipts", SERVICE},
                 {0, "job/repair", 0},
                 {0, "waived/backup/people", 0},
                 {1, "state/1", 0},
                 {1, "map/1", 0}};
    struct story *s = begin_granted(KHO_RIGHT_READ, 7);
    uint32_t ids[KHO_COUNT_OF(names)];
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(names); i++) {
        struct call_result r = {0};
        assert_int_equal(
            wait_status(s->client, &r, submit_collection_create(&r, s->client, names[i], 0)), 0);
        ids[i] = (uint32_t)first_map(s->cluster)->epoch;
        story_grant(s, "tax", ids[i], KHO_RIGHTS_ALL);
    }
    for (enum kho_role role = KHO_ROLE_SERVICE; role <= KHO_ROLE_ADMIN; role++) {
        struct raw raw;
        fake_crypto_init(&tax, role, "tax", 0);
        open_as(s, &raw, &tax);
        for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
            struct message write = {.type = WIRE_WRITE};
            bool allowed = role == KHO_ROLE_ADMIN || (cases[i].roles >> role & 1) != 0;
            add_record(&write, make_record(s, ids[cases[i].collection], cases[i].key, "report"));
            add_record(&write, make_record(s, ids[cases[i].collection], cases[i].key, NULL));
            struct reply reply = ask(&raw, &write);
            assert_int_equal(status_of(reply, 0), allowed ? 0 : KHO_EDENIED);
            assert_int_equal(status_of(reply, 1), allowed ? 0 : KHO_EDENIED);
        }
        raw_close(&raw);
    }
    story_end(s);
}

/* A monitor, which may look up no key, finds the same damaged partitions as an admin. */
static void a_monitor_sees_damage(void **state)
{
    struct story *s = begin_granted(KHO_RIGHT_READ, 18);
    struct call_result r = {0};
    (void)state;
    node_kill(&s->nodes[0]);
    node_wipe(&s->nodes[0]);
    story_start(s, 0);
    story_run_ms(s, 5000);
    assert_int_equal(wait_status(s->client, &r, submit_readmit(&r, s->client, "n0", 10000)), 0);
    fake_crypto_init(&tax, KHO_ROLE_MONITOR, "monitor", 0);
    sim_client_restart_as(s->client, &tax.crypto);
    assert_int_equal(submit_health(&r, s->client, &(struct kho_health_options){0}, 0), 0);
    assert_true(call_result_wait(&r, s->client, 60 * SIM_S));
    assert_int_equal(r.status, 0);
    assert_true(!r.node_health[0].can_read && r.node_health[1].can_read);
    assert_int_equal(first_stat(s, STAT_requests_denied), 0);
    call_result_fini(&r);
    story_end(s);
}

/* A connection that states a purpose has only the grants for that purpose. */
static void a_purpose_selects_grants(void **state)
{
    static const char *const purposes[] = {"", "test", "marketing"};
    struct story *s = begin_granted(KHO_RIGHT_READ, 8);
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(purposes); i++) {
        struct wire_hello_client hello = {.purpose = purpose_id(purposes[i], strlen(purposes[i]))};
        struct raw raw;
        assert_int_equal(greet(s, &raw, &tax, hello), 0);
        assert_int_equal(read_status(&raw, s, RECORDS), i < 2 ? 0 : KHO_EDENIED);
        raw_close(&raw);
    }
    story_end(s);
}

/* Without the indexes, every check of a right would walk all grants (map_index.h). */
static void nodes_and_clients_index_their_maps(void **state)
{
    struct story *s = begin_granted(KHO_RIGHT_READ, 8);
    (void)state;
    for (enum map_index index = 0; index < MAP_INDEXES; index++) {
        assert_non_null(first_map(s->cluster)->indexes[index]);
        assert_non_null(client_map(s->client->client)->indexes[index]);
    }
    story_end(s);
}

/* An open connection loses a right as soon as the grant is removed, or has ended. */
static void a_grant_ends_on_an_open_connection(void **state)
{
    struct story *s = begin_granted(KHO_RIGHT_READ, 9);
    struct raw raw;
    (void)state;
    open_as(s, &raw, &tax);
    story_run_ms(s, 1000 - node_now(&s->nodes[0]).wall_ms % 1000);
    uint64_t second = now_s(s);
    assert_int_equal(read_status(&raw, s, RECORDS), 0);
    change(s, (struct kho_security_change){.action = KHO_SECURITY_REMOVE_GRANT,
                                           .grant = {.service = "tax", .collection = RECORDS}});
    assert_int_equal(read_status(&raw, s, RECORDS), KHO_EDENIED);
    assert_int_equal(now_s(s), second); /* so it was the map that took the right away */

    grant_until(s, KHO_RIGHT_READ, second + 3);
    story_run_ms(s, 2000);
    assert_int_equal(read_status(&raw, s, RECORDS), 0);
    story_run_ms(s, 1000);
    assert_int_equal(read_status(&raw, s, RECORDS), KHO_EDENIED);
    raw_close(&raw);
    story_end(s);
}

/* A request that is allowed when it arrives reveals and stores nothing after its grant has ended. A
 * rate limit keeps the listing and the read waiting, and the read must go to the disk. */
static void a_request_stops_when_its_grant_ends(void **state)
{
    (void)state;
    for (int i = 0; i < 3; i++) {
        struct story *s = begin_granted(KHO_RIGHT_READ, 10);
        struct message m = {.type = WIRE_READ};
        struct raw raw;
        node_kill(&s->nodes[0]);
        story_start(s, 0);
        limit_tax(s, 0, 10);
        grant_until(s, KHO_RIGHT_LIST | KHO_RIGHT_WRITE, now_s(s) + 3);
        add_read(&m, s, RECORDS, "k", KHO_READ_RECORD, false);
        if (i > 0)
            m = i == 1 ? list_of(s, RECORDS, KHO_LIST_RECORDS)
                       : large_head(make_record(s, RECORDS, "k", "large"));
        open_as(s, &raw, &tax);
        post(&raw, &m);
        story_run_ms(s, 3000);
        assert_false(has_reply(&raw));
        if (m.type == WIRE_WRITE_LARGE)
            post_data(&raw, "large", 5, false);
        assert_int_equal(status_of(next_reply(&raw), 0), KHO_EDENIED);
        raw_close(&raw);
        story_end(s);
    }
}

/* Puts an incompressible value that needs many frames. */
static void put_large(struct story *s, const char *key)
{
    static char value[3 << 20];
    for (size_t i = 0; i < sizeof value - 1; i++)
        value[i] = (char)(1 + rng_below(&s->sim.rng, 255));
    story_put(s, key, value);
    story_flush(s);
}

/* Large values that have been read, and wait behind another one, are not sent after their grant has
 * ended. The restart empties the cache, so that all reads begin before the first one completes. */
static void a_queued_large_value_needs_its_grant(void **state)
{
    enum { READS = 3, FRAMES_IN_TIME = 4 };
    struct cluster_options options = secured(KHO_SECURITY_ENFORCED);
    options.net.distance_ns = 10 * SIM_MS; /* so that the grant can end during the first value */
    struct story *s = story_begin(&options, 10);
    struct message m = {.type = WIRE_READ};
    struct raw raw;
    (void)state;
    fake_crypto_init(&tax, KHO_ROLE_SERVICE, "tax", 0);
    put_large(s, "large");
    node_kill(&s->nodes[0]);
    story_start(s, 0);
    grant_until(s, KHO_RIGHT_READ, now_s(s) + 10);
    story_run_ms(s, 1000);

    open_as(s, &raw, &tax);
    add_read(&m, s, RECORDS, "large", KHO_READ_RECORD, false);
    for (int i = 0; i < READS; i++)
        post(&raw, &m);
    for (int i = 0; i < FRAMES_IN_TIME; i++)
        next_frame(&raw);

    s->nodes[0].skew_ms = 11000;
    assert_int_equal(next_reply(&raw).header.type, WIRE_DATA);
    for (int i = 1; i < READS; i++)
        assert_int_equal(status_of(next_reply(&raw), 0), KHO_EDENIED);
    raw_close(&raw);
    story_end(s);
}

/* --- Connections ------------------------------------------------------------------------------ */

static void expect_refused(struct story *s, const struct fake_crypto *as, int status)
{
    struct raw raw;
    assert_int_equal(greet(s, &raw, as, (struct wire_hello_client){0}), status);
    assert_true(kho_id_is_zero(&raw.hello.cluster) && kho_id_is_zero(&raw.hello.incarnation));
    assert_true(raw.hello.epoch == 0 && raw.hello.durable == 0);
    story_run_ms(s, 100);
    assert_true(is_closed(&raw));
    raw_close(&raw);
}

/* A node's certificate, which a thief of one machine has, opens no other node. */
static void a_node_is_no_client(void **state)
{
    struct story *s = begin(KHO_SECURITY_ENFORCED, 11);
    (void)state;
    expect_refused(s, &s->nodes[1].credentials, KHO_ECERTNAME);
    story_end(s);
}

/* A client without a certificate is refused, and counted as a denial. */
static void plaintext_is_refused(void **state)
{
    struct story *s = begin(KHO_SECURITY_ENFORCED, 12);
    (void)state;
    expect_refused(s, NULL, KHO_EPLAINTEXT);
    assert_int_equal(first_stat(s, STAT_requests_denied), 1);
    story_end(s);
}

/* A revocation closes the connections with that key, and no others of the same service. */
static void a_revocation_closes_connections(void **state)
{
    struct story *s = begin_granted(KHO_RIGHT_READ, 13);
    struct kho_security_change revoke = {.action = KHO_SECURITY_REVOKE,
                                         .revocation.until_s = FAKE_FOREVER_S};
    struct fake_crypto renewed;
    struct raw old, new;
    (void)state;
    fake_crypto_init(&renewed, KHO_ROLE_SERVICE, "tax", 1);
    open_as(s, &old, &tax);
    open_as(s, &new, &renewed);
    memcpy(revoke.revocation.fingerprint, tax.crypto.self.fingerprint, KHO_FINGERPRINT_SIZE);
    change(s, revoke);
    story_run_ms(s, 100);
    assert_true(is_closed(&old));
    expect_refused(s, &tax, KHO_ECERTREVOKED);
    assert_int_equal(read_status(&new, s, RECORDS), 0);
    raw_close(&old);
    raw_close(&new);
    story_end(s);
}

/* An idle connection is closed within a second of its certificate's end. */
static void expiry_closes_connections(void **state)
{
    struct story *s = begin_granted(KHO_RIGHT_READ, 14);
    struct raw raw;
    (void)state;
    story_run_ms(s, 1000 - node_now(&s->nodes[0]).wall_ms % 1000);
    fake_crypto_set_period(&tax, 0, now_s(s) + 9);
    open_as(s, &raw, &tax);
    story_run_ms(s, 9900);
    assert_false(is_closed(&raw));
    story_run_ms(s, 1000);
    assert_true(is_closed(&raw));
    expect_refused(s, &tax, KHO_ECERTEXPIRED);
    raw_close(&raw);
    story_end(s);
}

/* A request that arrives after the certificate's end is not served, although the periodic check has
 * not run yet. */
static void expiry_stops_the_next_request(void **state)
{
    struct story *s = begin_granted(KHO_RIGHT_READ, 14);
    struct raw raw;
    (void)state;
    fake_crypto_set_period(&tax, 0, now_s(s) + 9);
    open_as(s, &raw, &tax);
    assert_int_equal(read_status(&raw, s, RECORDS), 0);
    s->nodes[0].skew_ms = 11000;
    raw_send(&raw, WIRE_FLUSH, 0, 0, raw.hello.epoch, raw.hello.map_hash, NULL, 0);
    story_run_ms(s, 10);
    assert_true(is_closed(&raw));
    raw_close(&raw);
    story_end(s);
}

/* A service cannot make a node report that it lags behind the cluster. */
static void only_trusted_roles_report_an_epoch(void **state)
{
    struct story *s = begin_granted(KHO_RIGHT_READ, 15);
    struct wire_hello_client hello = {.epoch = 1000};
    (void)state;
    for (int trusted = 0; trusted <= 1; trusted++) {
        struct raw raw;
        assert_int_equal(greet(s, &raw, trusted ? &s->cluster->admin : &tax, hello), 0);
        raw_send(&raw, WIRE_FLUSH, 0, 0, hello.epoch, 0, NULL, 0);
        assert_int_equal(next_reply(&raw).header.status, KHO_EBEHIND);
        story_run_ms(s, 60000);
        assert_int_equal(first_stat(s, STAT_epochs_behind) > 0, trusted);
        raw_close(&raw);
    }
    story_end(s);
}

static unsigned denial_lines;

static void count_denial_line(const struct node *node, const struct event *event)
{
    (void)node;
    denial_lines +=
        strstr(event->text, "service tax may not read records in collection events") != NULL;
}

/* The log names the principal, the action and the collection, but a client cannot flood it. */
static void denials_are_logged_sparingly(void **state)
{
    struct story *s = begin_granted(KHO_RIGHT_READ, 16);
    struct raw raw;
    (void)state;
    s->cluster->on_event = count_denial_line;
    open_as(s, &raw, &tax);
    for (int i = 0; i < 15; i++) {
        assert_int_equal(read_status(&raw, s, EVENTS), KHO_EDENIED);
        story_run_ms(s, 1000);
    }
    assert_int_equal(denial_lines, 2);
    raw_close(&raw);
    story_end(s);
}

/* The list has the map's signer, the nodes that respond, and the clients that are connected or were
 * denied, each with the certificate that expires first. */
static void principals_are_listed(void **state)
{
    struct story *s = begin_granted(KHO_RIGHT_READ, 17);
    struct sim_client *client = &s->cluster->clients[1];
    struct fake_crypto expiring;
    struct call_result r = {0};
    struct raw first, second;
    char names[128] = "";
    (void)state;
    fake_crypto_init(&expiring, KHO_ROLE_SERVICE, "tax", 1);
    fake_crypto_set_period(&expiring, 5, now_s(s) + 1000);
    open_as(s, &first, &expiring);
    open_as(s, &second, &tax);
    assert_int_equal(read_status(&second, s, EVENTS), KHO_EDENIED);
    expect_refused(s, NULL, KHO_EPLAINTEXT);
    node_kill(&s->nodes[2]);

    assert_int_equal(submit_principals(&r, s->client, 0), 0);
    assert_true(call_result_wait(&r, s->client, 60 * SIM_S));
    assert_int_equal(r.status, 0);
    for (size_t i = 0; i < r.count; i++)
        snprintf(names + strlen(names), sizeof names - strlen(names), "%s%s/%s ",
                 r.principals[i].is_signer ? "*" : "", kho_role_name(r.principals[i].role),
                 r.principals[i].name);
    assert_string_equal(names, "*admin/admin none/ node/n0 node/n1 service/tax admin/admin ");
    const struct kho_principal *listed = &r.principals[4];
    assert_true(listed->connections == 2 && listed->denials == 1 && listed->not_before_s == 5);
    assert_int_equal(listed->not_after_s, expiring.crypto.self.not_after_s);
    call_result_fini(&r);

    sim_client_restart_as(client, &tax.crypto);
    assert_int_equal(wait_status(client, &r, submit_principals(&r, client, 0)), KHO_EDENIED);
    raw_close(&first);
    raw_close(&second);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_request_type_has_a_row),
        cmocka_unit_test(a_secured_node_follows_the_table),
        cmocka_unit_test(an_insecure_node_allows_everything),
        cmocka_unit_test(only_a_lister_gets_the_sums_of_objects),
        cmocka_unit_test(a_state_limits_the_rights),
        cmocka_unit_test(a_state_limits_the_right_for_a_group),
        cmocka_unit_test(a_dormant_right_never_comes_into_force),
        cmocka_unit_test(a_frame_may_mix_collections),
        cmocka_unit_test(a_hash_does_not_reach_another_collection),
        cmocka_unit_test(erase_learns_nothing_about_values),
        cmocka_unit_test(a_client_reports_a_denial),
        cmocka_unit_test(an_honest_service_is_never_denied),
        cmocka_unit_test(a_monitor_may_use_the_health_collection),
        cmocka_unit_test(a_role_writes_only_its_own_reports),
        cmocka_unit_test(a_monitor_sees_damage),
        cmocka_unit_test(a_purpose_selects_grants),
        cmocka_unit_test(nodes_and_clients_index_their_maps),
        cmocka_unit_test(a_grant_ends_on_an_open_connection),
        cmocka_unit_test(a_request_stops_when_its_grant_ends),
        cmocka_unit_test(a_queued_large_value_needs_its_grant),
        cmocka_unit_test(a_node_is_no_client),
        cmocka_unit_test(plaintext_is_refused),
        cmocka_unit_test(a_revocation_closes_connections),
        cmocka_unit_test(expiry_closes_connections),
        cmocka_unit_test(expiry_stops_the_next_request),
        cmocka_unit_test(only_trusted_roles_report_an_epoch),
        cmocka_unit_test(denials_are_logged_sparingly),
        cmocka_unit_test(principals_are_listed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
