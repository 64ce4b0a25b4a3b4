/* audited_requests_test.c: a node logs every access, and serves none that it cannot log (R13). */
#include "client/lib/kv/state/types.h"
#include "node/audit/audit_log.h"
#include "tests/scenario/security/access_rig.h"
#include "tests/sim/disk/damage.h"

#include <internal/proto/audit.h>
#include <internal/proto/erasure.h>
#include <internal/proto/map_signature.h>
#include <internal/proto/superseded.h>

enum { LIMIT = 1 << 20, FLOOD_KEYS = 250 };

/* The blocks that an auditor has collected from the first node, one after another. */
struct chain {
    uint8_t *bytes;
    size_t len;
    uint64_t next;
    uint8_t hash[CRYPTO_DIGEST_SIZE];
    uint32_t gaps, stops;
};

struct scene {
    struct story *s;
    struct fake_crypto tax_certificate, other_certificate, auditor_certificate;
    struct raw tax, other, auditor, admin;
    struct chain chain;
};

/* What a test looks for. Zero and NULL match everything. */
struct wanted {
    uint8_t action, outcome;
    uint32_t collection;
    const char *key, *name, *purpose, *actor, *text;
    uint64_t counter;
    bool by_fingerprint; /* the request lacked the key, so the entry has no group */
};

static void scene_connect(struct scene *t)
{
    open_as(t->s, &t->tax, &t->tax_certificate);
    open_as(t->s, &t->other, &t->other_certificate);
    open_as(t->s, &t->auditor, &t->auditor_certificate);
    open_as(t->s, &t->admin, &t->s->cluster->admin);
}

/* The service "tax" may list RECORDS for one purpose and write it for another. */
static struct scene *scene_begin(void)
{
    struct scene *t = calloc(1, sizeof *t);
    struct cluster_options options = secured(KHO_SECURITY_ENFORCED);
    assert_non_null(t);
    options.has_separator = true;
    t->s = story_begin(&options, 1);
    t->chain.next = 1;
    change(t->s, (struct kho_security_change){
                     .action = KHO_SECURITY_GRANT,
                     .grant = {"tax", "assess", RECORDS, KHO_RIGHT_LIST, FAKE_FOREVER_S / 256}});
    change(t->s, (struct kho_security_change){
                     .action = KHO_SECURITY_GRANT,
                     .grant = {"tax", "correct", RECORDS, KHO_RIGHT_WRITE, FAKE_FOREVER_S / 256}});
    story_grant(t->s, "tax", EVENTS, KHO_RIGHTS_ALL);
    story_grant(t->s, "other", RECORDS, KHO_RIGHT_READ);
    change(t->s,
           (struct kho_security_change){.action = KHO_SECURITY_ADD_AUDITOR, .auditor = "court"});
    story_put(t->s, "ann/address", "secret");
    story_flush(t->s);
    story_run_ms(t->s, 100);
    fake_crypto_init(&t->tax_certificate, KHO_ROLE_SERVICE, "tax", 0);
    fake_crypto_init(&t->other_certificate, KHO_ROLE_SERVICE, "other", 0);
    fake_crypto_init(&t->auditor_certificate, KHO_ROLE_AUDITOR, "court", 0);
    scene_connect(t);
    return t;
}

static void scene_disconnect(struct scene *t)
{
    raw_close(&t->tax);
    raw_close(&t->other);
    raw_close(&t->auditor);
    raw_close(&t->admin);
}

static void scene_end(struct scene *t)
{
    scene_disconnect(t);
    story_end(t->s);
    free(t->chain.bytes);
    free(t);
}

static void scene_restart(struct scene *t, void (*stop_node)(struct node *node))
{
    stop_node(&t->s->nodes[0]);
    scene_disconnect(t);
    story_run_ms(t->s, 1000);
    story_start(t->s, 0);
    scene_connect(t);
}

static void limit_log(struct scene *t)
{
    shard_tune(t->s->nodes[0].shards[0].shard, &(struct shard_tuning){.audit_bytes_max = LIMIT});
}

/* --- Collecting ------------------------------------------------------------------------------- */

static struct message audit_of(uint64_t first, uint64_t acknowledged)
{
    struct message m = {.type = WIRE_AUDIT};
    uint8_t *at = add_entry(&m, WIRE_AUDIT_REQUEST);
    kho_store64(at, first);
    kho_store64(at + 8, acknowledged);
    return m;
}

static void chain_append(struct scene *t, const uint8_t *bytes, size_t len)
{
    const struct crypto *node = t->s->nodes[0].crypto;
    struct chain *chain = &t->chain;
    struct audit_header header = {0};
    for (size_t at = 0; at < len; at += header.length) {
        assert_int_equal(audit_header_decode(bytes + at, len - at, &header), 0);
        assert_int_equal(header.sequence, chain->next++);
        assert_memory_equal(header.previous, chain->hash, CRYPTO_DIGEST_SIZE);
        assert_memory_equal(header.node_key, node->node_key, CRYPTO_NODE_KEY_SIZE);
        assert_int_equal(audit_block_verify(node, bytes + at, &header, chain->hash), 0);
        chain->gaps += (header.flags & AUDIT_BLOCK_GAP) != 0;
        chain->stops += (header.flags & AUDIT_BLOCK_STOP) != 0;
    }
    chain->bytes = realloc(chain->bytes, chain->len + len + 1);
    assert_non_null(chain->bytes);
    memcpy(chain->bytes + chain->len, bytes, len);
    chain->len += len;
}

/* Collects and acknowledges all new blocks, and checks their chain. */
static void collect(struct scene *t)
{
    for (uint64_t before = 0; before != t->chain.next;) {
        struct message m = audit_of(before = t->chain.next, t->chain.next - 1);
        struct reply reply;
        post(&t->auditor, &m);
        do {
            reply = next_frame(&t->auditor);
            assert_int_equal(reply.header.status, 0);
            chain_append(t, reply.body + WIRE_AUDIT_HEADER,
                         reply.header.length - KHO_FRAME_HEADER - WIRE_AUDIT_HEADER);
        } while ((reply.header.flags & KHO_FRAME_MORE) != 0);
    }
}

static int key_compare(struct audit_key a, struct wire_probe_request b)
{
    if (a.partition != b.partition)
        return a.partition < b.partition ? -1 : 1;
    return key_fingerprint_compare(a.fingerprint, key_fingerprint(b.hash));
}

/* Returns how often an entry's body matches. A key of a READ or a write must have its group. */
static uint32_t body_count(const struct scene *t, const struct audit_entry *entry, struct wanted w)
{
    if (entry->kind == AUDIT_EVENT)
        return w.text == NULL
                   ? w.key == NULL
                   : memmem(entry->body, entry->body_len, w.text, strlen(w.text)) != NULL;
    if (w.key == NULL)
        return w.text == NULL;
    uint32_t collection = w.collection != 0 ? w.collection : RECORDS, count = 0;
    struct wire_probe_request at = locate(t->s, collection, w.key);
    struct key_scheme scheme = map_key_scheme(first_map(t->s->cluster), collection);
    if (entry->kind == AUDIT_RANGE)
        return key_compare(audit_key_decode(entry->body), at) <= 0 &&
               key_compare(audit_key_decode(entry->body + AUDIT_KEY_SIZE), at) >= 0;
    for (uint32_t i = 0; i < entry->body_len; i += audit_key_stride(entry->action)) {
        struct audit_key key = audit_key_decode(entry->body + i);
        if (key_compare(key, at) != 0 || (w.outcome != 0 && key.outcome != w.outcome) ||
            (w.counter != 0 && kho_load64(entry->body + i + AUDIT_KEY_SIZE) != w.counter))
            continue;
        if (entry->action > AUDIT_ACTION_PREPARE && !w.by_fingerprint)
            assert_int_equal(key.group, audit_group_tag(&scheme, at.hash));
        count++;
    }
    return count;
}

static uint32_t block_count(const struct scene *t, const uint8_t *block,
                            const struct audit_header *header, struct wanted w)
{
    struct audit_client clients[64], nobody = {0};
    struct audit_entry entry;
    uint32_t offset = AUDIT_HEADER, client_count = 0, count = 0;
    int status;
    while ((status = audit_entry_next(block, header, &offset, &entry)) == 1) {
        if (entry.kind == AUDIT_CLIENT) {
            assert_true(client_count < KHO_COUNT_OF(clients));
            audit_client_decode(entry.body, &clients[client_count++]);
            continue;
        }
        assert_true(entry.client == AUDIT_NO_CLIENT || entry.client < client_count);
        const struct audit_client *client =
            entry.client == AUDIT_NO_CLIENT ? &nobody : &clients[entry.client];
        if ((w.action == 0 || entry.action == w.action) &&
            (w.collection == 0 || entry.collection == w.collection) &&
            (w.name == NULL || strcmp(client->name, w.name) == 0) &&
            (w.actor == NULL || (entry.actor_len == strlen(w.actor) &&
                                 memcmp(entry.actor, w.actor, entry.actor_len) == 0)) &&
            (w.purpose == NULL || strcmp(client->purpose, w.purpose) == 0))
            count += body_count(t, &entry, w);
    }
    assert_int_equal(status, 0);
    return count;
}

/* Returns the number of matching keys, ranges and events in the whole log. */
static uint32_t logged(struct scene *t, struct wanted w)
{
    struct audit_header header = {0};
    uint32_t count = 0;
    collect(t);
    for (size_t at = 0; at < t->chain.len; at += header.length) {
        assert_int_equal(audit_header_decode(t->chain.bytes + at, t->chain.len - at, &header), 0);
        count += block_count(t, t->chain.bytes + at, &header, w);
    }
    return count;
}
#define LOGGED(t, what, ...) logged(t, (struct wanted){.action = AUDIT_ACTION_##what, __VA_ARGS__})

/* --- What is logged --------------------------------------------------------------------------- */

static int read_key(struct scene *t, struct raw *raw, uint32_t collection, const char *key,
                    uint16_t mode)
{
    struct message m = {.type = WIRE_READ};
    add_read(&m, t->s, collection, key, mode, false);
    return status_of(ask(raw, &m), 0);
}

static int read_ann(struct scene *t, struct raw *raw)
{
    return read_key(t, raw, RECORDS, "ann/address", KHO_READ_RECORD);
}

/* A client that bypasses the quorum and asks one replica leaves the same trace as any other. */
static void a_lookup_on_one_replica_is_logged(void **state)
{
    struct scene *t = scene_begin();
    struct message m = {.type = WIRE_PROBE};
    (void)state;
    add_probe(&m, t->s, RECORDS, "ann/address");
    add_probe(&m, t->s, OTHER, "forbidden");
    add_probe(&m, t->s, RECORDS, "bob/address");
    assert_int_equal(status_of(ask(&t->tax, &m), 0), 0);
    assert_int_equal(LOGGED(t, PROBE, .name = "tax"), 3);
    assert_int_equal(LOGGED(t, PROBE, .key = "ann/address", .name = "tax", .outcome = AUDIT_OK), 1);
    assert_int_equal(LOGGED(t, PROBE, .key = "bob/address", .outcome = AUDIT_ABSENT), 1);
    assert_int_equal(LOGGED(t, PROBE, .collection = OTHER, .key = "forbidden", .purpose = "",
                            .outcome = AUDIT_DENIED),
                     1);
    assert_int_equal(LOGGED(t, DENIED, .name = "tax", .text = "may not look up keys"), 1);

    /* After a restart, the first read waits for the disk, and the second one finds the cache. */
    scene_restart(t, node_stop);
    for (uint32_t i = 1; i <= 2; i++) {
        assert_int_equal(read_ann(t, &t->tax), 0);
        assert_int_equal(LOGGED(t, READ, .key = "ann/address", .name = "tax", .purpose = "",
                                .outcome = AUDIT_OK),
                         i);
    }
    assert_int_equal(read_key(t, &t->other, RECORDS, "ann/address", KHO_READ_HEADER), 0);
    assert_int_equal(LOGGED(t, STAT, .key = "ann/address", .name = "other", .purpose = ""), 1);
    assert_int_equal(read_key(t, &t->other, EVENTS, "k", KHO_READ_RECORD), KHO_EDENIED);
    assert_int_equal(LOGGED(t, READ, .collection = EVENTS, .key = "k", .outcome = AUDIT_DENIED), 1);
    scene_end(t);
}

/* A grant expires while a READ waits for the disk, so all of its entries are denied. Only the reads
 * that were issued before are logged as allowed. */
static void a_read_that_outlives_its_grant_is_logged_as_denied(void **state)
{
    enum { ISSUED = 128, WAITING = 5 }; /* a READ has at most 128 reads in flight */
    struct scene *t = scene_begin();
    struct node *node = &t->s->nodes[0];
    struct message m = {.type = WIRE_READ};
    struct reply reply;
    uint32_t denied = 0;
    (void)state;
    change(t->s, (struct kho_security_change){
                     .action = KHO_SECURITY_GRANT,
                     .grant = {"other", "test", RECORDS, KHO_RIGHT_READ, now_s(t->s) + 1000}});
    story_run_ms(t->s, 100);
    scene_restart(t, node_stop);
    story_run_ms(t->s, 2 * AUDIT_WINDOW_MS);
    vdisk_faults(node->disk)->hung_until_ns = t->s->sim.now_ns + 50 * SIM_MS;
    for (int i = 0; i < ISSUED + WAITING; i++)
        add_read(&m, t->s, RECORDS, "ann/address", KHO_READ_RECORD, false);
    post(&t->other, &m);
    story_run_ms(t->s, 20);
    node->skew_ms += 2000 * 1000;
    do {
        reply = next_frame(&t->other);
        for (size_t i = 0; i < reply.header.count; i++)
            denied += (int32_t)kho_load32(reply.body + i * WIRE_READ_RESPONSE + 4) == KHO_EDENIED;
    } while ((reply.header.flags & KHO_FRAME_MORE) != 0);
    assert_int_equal(denied, ISSUED + WAITING);
    assert_int_equal(LOGGED(t, READ, .key = "ann/address", .name = "other", .outcome = AUDIT_OK),
                     ISSUED);
    assert_int_equal(LOGGED(t, READ, .key = "ann/address", .outcome = AUDIT_DENIED), WAITING);
    assert_int_equal(LOGGED(t, DENIED, .name = "other"), 1);
    scene_end(t);
}

/* Each kind of write is logged with its version, and without a purpose if none was stated. */
static void writes_are_logged(void **state)
{
    struct scene *t = scene_begin();
    struct record put = make_record(t->s, RECORDS, "bob/name", "Bob");
    struct record large = make_record(t->s, RECORDS, "bob/photo", "large");
    struct message m = {.type = WIRE_WRITE}, head = large_head(large);
    (void)state;
    add_record(&m, put);
    add_record(&m, make_record(t->s, RECORDS, "ann/address", NULL));
    assert_int_equal(status_of(ask(&t->tax, &m), 1), 0);
    assert_int_equal(status_of(ask(&t->other, &m), 0), KHO_EDENIED);
    post(&t->tax, &head);
    post_data(&t->tax, "large", 5, false);
    assert_int_equal(status_of(next_reply(&t->tax), 0), 0);
    assert_int_equal(raw_write(&t->s->nodes[0], "copied", "v", put.version.counter, true), 0);
    m = (struct message){.type = WIRE_PREPARE};
    const struct wire_prepare_request prepare = {
        .key = locate(t->s, EVENTS, "k"), .ballot = next_version(t->s), .bound = KHO_COUNTER_MAX};
    wire_prepare_request_encode(&prepare, add_entry(&m, WIRE_PREPARE_REQUEST));
    assert_int_equal(status_of(ask(&t->tax, &m), 0), 0);

    assert_int_equal(LOGGED(t, PUT, .key = "bob/name", .name = "tax", .purpose = "",
                            .outcome = AUDIT_OK, .counter = put.version.counter),
                     1);
    assert_int_equal(LOGGED(t, PUT, .key = "bob/name", .name = "other", .outcome = AUDIT_DENIED),
                     1);
    assert_int_equal(LOGGED(t, DELETE, .key = "ann/address", .name = "tax", .purpose = ""), 1);
    assert_int_equal(LOGGED(t, PUT, .key = "bob/photo", .outcome = AUDIT_OK), 1);
    assert_int_equal(LOGGED(t, COPY, .key = "copied", .outcome = AUDIT_OK), 1);
    assert_int_equal(LOGGED(t, PREPARE, .collection = EVENTS, .key = "k", .name = "tax"), 1);
    scene_end(t);
}

/* A connection that states a purpose is logged with it, whichever grant comes first. */
static void only_a_stated_purpose_is_logged(void **state)
{
    struct scene *t = scene_begin();
    const struct wire_hello_client hello = {.purpose = purpose_id("correct", strlen("correct"))};
    struct raw stated;
    (void)state;
    assert_int_equal(greet(t->s, &stated, &t->tax_certificate, hello), 0);
    assert_int_equal(read_ann(t, &stated), 0);
    assert_int_equal(read_ann(t, &t->tax), 0);
    assert_int_equal(LOGGED(t, READ, .name = "tax", .purpose = "correct"), 1);
    assert_int_equal(LOGGED(t, READ, .name = "tax", .purpose = ""), 1);
    raw_close(&stated);
    scene_end(t);
}

/* A service retries until its grant arrives, so one block has its denied and its allowed reads. */
static void a_purpose_is_logged_as_soon_as_its_grant_arrives(void **state)
{
    struct scene *t = scene_begin();
    const struct wire_hello_client hello = {.purpose = purpose_id("appeal", strlen("appeal"))};
    const struct kho_security_change grant = {
        .action = KHO_SECURITY_GRANT,
        .grant = {"tax", "appeal", RECORDS, KHO_RIGHT_READ, FAKE_FOREVER_S / 256}};
    struct call_result result = {0};
    struct raw stated;
    (void)state;
    assert_int_equal(greet(t->s, &stated, &t->tax_certificate, hello), 0);
    assert_int_equal(read_ann(t, &stated), KHO_EDENIED);
    assert_int_equal(submit_security_change(&result, t->s->client, &grant, 0), 0);
    for (unsigned tries = 0; read_ann(t, &stated) != 0; tries++)
        assert_true(tries < 10000);
    assert_int_equal(wait_status(t->s->client, &result, 0), 0);
    assert_int_equal(
        LOGGED(t, READ, .key = "ann/address", .purpose = "appeal", .outcome = AUDIT_OK), 1);
    raw_close(&stated);
    scene_end(t);
}

/* Calls that are submitted in one step share frames and write blocks, and keep their actors. */
static void batched_calls_keep_their_actors(void **state)
{
    enum { CALLS = 600 }; /* their actors exceed what one frame can hold */
    static char keys[CALLS][16], actors[CALLS][KHO_ACTOR_MAX + 1];
    static struct call_result results[CALLS];
    static const uint8_t value[1]; /* so the actors, and not the records, fill a block */
    struct scene *t = scene_begin();
    struct sim_client *client = t->s->client;
    (void)state;
    for (enum client_verb verb = CLIENT_PUT; verb <= CLIENT_STAT;
         verb += CLIENT_STAT - CLIENT_PUT) {
        for (unsigned i = 0; i < CALLS; i++) {
            const struct kho_item item = {.key = keys[i],
                                          .key_len = (size_t)sprintf(keys[i], "%u/id", i),
                                          .value = value,
                                          .value_len = sizeof value};
            sprintf(actors[i], "Trần %0*u", i % 50 == 0 ? 3 : (int)KHO_ACTOR_MAX - 7, i / 2);
            call_result_fini(&results[i]);
            client->actor = i % 7 == 0 ? strcpy(actors[i], "") : actors[i];
            assert_int_equal(submit_records(&results[i], client, verb, "records", &item, 1, 0), 0);
        }
        story_run_ms(t->s, 2000);
    }
    for (unsigned i = 0; i < CALLS; i += 13) {
        assert_int_equal(LOGGED(t, PUT, .key = keys[i], .actor = actors[i], .outcome = AUDIT_OK),
                         1);
        assert_int_equal(LOGGED(t, PREPARE, .key = keys[i], .actor = actors[i]),
                         LOGGED(t, PREPARE, .key = keys[i]));
        assert_int_equal(LOGGED(t, STAT, .key = keys[i], .actor = actors[i]),
                         LOGGED(t, STAT, .key = keys[i]));
    }
    for (unsigned i = 0; i < CALLS; i++)
        call_result_fini(&results[i]);
    scene_end(t);
}

/* Each put of a run is logged with its version and its actor. That includes one which is cancelled
 * while the proposal has yet to reach the node, because it is applied all the same (R8.12). */
static void the_puts_of_a_run_are_logged(void **state)
{
    enum { CALLS = 5, CANCELLED = 2 };
    static const char *const actors[CALLS] = {"An", "Bình", "Chi", "Dũng", "Giang"};
    const struct kho_item item = {.key = "bob/id", .key_len = 6, .value = "v", .value_len = 1};
    struct call_result calls[CALLS] = {0};
    struct scene *t = scene_begin();
    struct story *s = t->s;
    (void)state;

    for (unsigned i = 0; i < CALLS; i++) {
        s->client->actor = actors[i];
        assert_int_equal(submit_records(&calls[i], s->client, CLIENT_PUT, "records", &item, 1, 0),
                         0);
    }
    const struct key_op *last =
        KHO_CONTAINER_OF(s->client->client->calls.prev, struct kv_call, call.link)->key_ops;
    while (last->state != KEY_OP_PROPOSING)
        cluster_run(s->cluster, 5 * SIM_US);

    /* The first proposal is lost with its connections, so the client sends it again. */
    for (unsigned node = 0; node < 3; node++) {
        vnet_block(s->cluster->net, 0, node, true, true);
        vnet_break_node(s->cluster->net, node);
    }
    story_cancel(s, &calls[CANCELLED]);
    vnet_heal(s->cluster->net);
    story_run_ms(s, 2000);

    for (unsigned i = 0; i < CALLS; i++) {
        const struct kho_result *result = &calls[i].results[0];
        assert_int_equal(result->outcome, i == CANCELLED ? KHO_IN_DOUBT : KHO_APPLIED);
        assert_true(LOGGED(t, PUT, .key = "bob/id", .actor = actors[i], .outcome = AUDIT_OK,
                           .counter = result->version.counter) > 0);
        call_result_fini(&calls[i]);
    }
    scene_end(t);
}

/* Returns a WRITE in which the record supersedes `count` puts. */
static struct message run_of(struct record record, uint32_t count)
{
    struct message m = {.type = WIRE_WRITE};
    for (uint32_t i = 0; i < count; i++)
        add_entry(&m, SUPERSEDED_SIZE);
    add_record(&m, record);
    return m;
}

/* A superseded put fares like its record. A frame whose run cannot exist has no effect at all. */
static void only_valid_runs_are_logged(void **state)
{
    struct scene *t = scene_begin();
    struct record put = make_record(t->s, EVENTS, "k", "v"), early = put;
    struct record deletion = make_record(t->s, EVENTS, "k", NULL);
    put.version.counter = deletion.version.counter += 1000;
    early.version.counter += 2;
    (void)state;

    struct message m = run_of(put, 2);
    struct reply reply = ask(&t->other, &m);
    for (uint32_t i = 0; i < 3; i++)
        assert_int_equal(status_of(reply, i), KHO_EDENIED);
    assert_int_equal(LOGGED(t, PUT, .collection = EVENTS, .key = "k", .outcome = AUDIT_DENIED,
                            .by_fingerprint = true),
                     3);

    struct message malformed[] = {run_of(deletion, 1), run_of(early, 2),
                                  run_of(put, SUPERSEDED_MAX + 1), run_of(put, 1), run_of(put, 0)};
    malformed[3].count--;
    add_entry(&malformed[4], SUPERSEDED_SIZE);
    for (size_t i = 0; i < KHO_COUNT_OF(malformed); i++) {
        assert_int_equal(ask(&t->tax, &malformed[i]).header.status, KHO_EMALFORMED);
        raw_close(&t->tax);
        open_as(t->s, &t->tax, &t->tax_certificate);
    }

    m = run_of(put, SUPERSEDED_MAX);
    assert_int_equal(status_of(ask(&t->tax, &m), 0), 0);
    assert_int_equal(LOGGED(t, PUT, .collection = EVENTS, .key = "k", .name = "tax"),
                     SUPERSEDED_MAX + 1);
    scene_end(t);
}

/* A listing is logged as the range that it has covered, and not as all that it has asked for. */
static void listings_are_logged(void **state)
{
    struct scene *t = scene_begin();
    struct message m = list_of(t->s, RECORDS, 0);
    struct wire_list_request query;
    (void)state;
    story_put(t->s, "ann/name", "Ann");
    story_flush(t->s);
    wire_list_request_decode(m.body, &query);
    query.limit = 1;
    wire_list_request_encode(&query, m.body);
    assert_int_equal(ask(&t->tax, &m).header.count, 1);
    assert_int_equal(LOGGED(t, LIST, .key = "ann/address", .purpose = "") +
                         LOGGED(t, LIST, .key = "ann/name", .purpose = ""),
                     1);
    m = list_of(t->s, RECORDS, KHO_LIST_RECORDS);
    assert_int_equal(ask(&t->tax, &m).header.status, 0);
    assert_int_equal(LOGGED(t, EXPORT, .key = "ann/name", .name = "tax"), 1);
    m = stream_of(t->s, 0, (struct wire_stream_position){0});
    assert_int_equal(ask(&t->admin, &m).header.status, 0);
    assert_int_equal(LOGGED(t, EXPORT, .collection = KHO_ALL), 1);
    m = list_of(t->s, EVENTS, 0);
    m.type = WIRE_CHANGES;
    add_bytes(&m, WIRE_CHANGES_REQUEST - WIRE_LIST_REQUEST);
    assert_int_equal(ask(&t->tax, &m).header.status, 0);
    assert_int_equal(LOGGED(t, CHANGES, .collection = EVENTS), 0); /* it has listed nothing */
    kho_store32(m.body, RECORDS);
    assert_int_equal(ask(&t->tax, &m).header.status, 0);
    assert_int_equal(LOGGED(t, CHANGES, .collection = RECORDS, .key = "any", .name = "tax"), 1);
    scene_end(t);
}

/* The range that is logged ends before the cursor, so the cursor must not be the fingerprint of the
 * next key. That would show that the key exists. */
static void a_cursor_does_not_reveal_the_next_key(void **state)
{
    static const char *const keys[] = {"ann/address", "ann/name"};
    struct scene *t = scene_begin();
    struct message m = list_of(t->s, RECORDS, KHO_LIST_RECORDS);
    struct wire_list_header page;
    (void)state;
    story_put(t->s, "ann/name", "Ann");
    story_flush(t->s);
    assert_int_equal(ask(&t->tax, &m).header.count, 2); /* which fills the cache */
    kho_store32(m.body + 24, 1);
    struct reply reply = ask(&t->tax, &m);
    assert_int_equal(reply.header.count, 1);
    wire_list_header_decode(reply.body, &page);
    const struct audit_key cursor = {.partition = (uint16_t)page.next_partition,
                                     .fingerprint = page.next_fingerprint};
    for (size_t i = 0; i < KHO_COUNT_OF(keys); i++)
        assert_int_not_equal(key_compare(cursor, locate(t->s, RECORDS, keys[i])), 0);
    scene_end(t);
}

/* An admin leaves a trace of each map and of each request that changes something, and cannot read
 * the log. */
static void an_admin_is_audited(void **state)
{
    struct scene *t = scene_begin();
    const char *admin = t->s->cluster->admin.crypto.self.name;
    struct message m = {.type = WIRE_PURGE};
    (void)state;
    assert_int_equal(LOGGED(t, MAP, .name = admin, .text = "court"), 1);
    assert_int_equal(ask(&t->admin, &m).header.status, 0);
    assert_int_equal(LOGGED(t, ADMIN, .name = admin, .text = "PURGE"), 1);
    m = audit_of(1, 0);
    assert_int_equal(ask(&t->admin, &m).header.status, KHO_EDENIED);
    assert_int_equal(LOGGED(t, DENIED, .name = admin, .text = "read the audit log"), 1);
    for (int i = 0; i < 3; i++)
        assert_int_equal(ask(&t->admin, &m).header.status, KHO_EDENIED);
    story_run_ms(t->s, 11000);
    assert_int_equal(LOGGED(t, DENIED, .name = admin), 2);
    assert_int_equal(LOGGED(t, DENIED, .name = admin, .text = "3 more denials"), 1);
    scene_end(t);
}

/* --- Failing closed --------------------------------------------------------------------------- */

/* Sends PROBEs until one is refused. Returns the number of those that were served. */
static uint32_t flood(struct scene *t, struct raw *raw)
{
    struct message m = {.type = WIRE_PROBE};
    uint32_t served = 0;
    for (int i = 0; i < FLOOD_KEYS; i++)
        add_probe(&m, t->s, RECORDS, "flood");
    for (struct reply reply; (reply = ask(raw, &m)).header.status != KHO_EAUDIT; served++) {
        assert_int_equal(reply.header.count, FLOOD_KEYS);
        assert_true(served < LIMIT / (FLOOD_KEYS * AUDIT_KEY_SIZE));
    }
    return served;
}

static void unaudit_other(struct scene *t)
{
    const struct kho_collection_info info = {.name = "ballast-0", .unaudited = 1};
    struct call_result result = {0};
    int submitted = submit_collection_set(&result, t->s->client, &info, KHO_SET_AUDIT, 0);
    assert_int_equal(wait_status(t->s->client, &result, submitted), 0);
    story_grant(t->s, "tax", OTHER, KHO_RIGHT_READ);
    story_run_ms(t->s, 100);
}

/* The log names the collection, so that a search can say that accesses to it may be missing. */
static void turning_auditing_off_is_noted(void **state)
{
    struct scene *t = scene_begin();
    const char *admin = t->s->cluster->admin.crypto.self.name;
    (void)state;
    unaudit_other(t);
    assert_int_equal(LOGGED(t, NOTE, .collection = OTHER, .name = admin, .text = "turned off"), 1);
    scene_restart(t, node_stop);
    assert_int_equal(LOGGED(t, NOTE, .collection = OTHER, .text = "is off"), 1);
    assert_int_equal(LOGGED(t, NOTE, .collection = RECORDS), 0);
    scene_end(t);
}

/* An admin skips an epoch and renames a collection, so that the node accepts it with objects. */
static void turning_records_into_objects_is_noted(void **state)
{
    enum { EPOCH_AT = 24, OBJECTS_AT = 69, SEPARATOR_AT = 70 };
    struct scene *t = scene_begin();
    const struct map *map = first_map(t->s->cluster);
    struct message push = {.type = WIRE_MAP_PUSH};
    (void)state;
    add_entry(&push, WIRE_MAP_PUSH_HEADER);
    uint8_t *forged = memcpy(add_bytes(&push, map->length), map->bytes, map->length);
    uint8_t *collection = forged + (map->collections - map->bytes) +
                          (size_t)map_collection_by_id(map, RECORDS) * KHO_MAP_COLLECTION;
    collection[1] = 'z';
    collection[OBJECTS_AT] = 1;
    kho_store16(collection + SEPARATOR_AT, '/');
    kho_store64(forged + EPOCH_AT, map->epoch + 2);
    assert_int_equal(map_sign(&t->s->cluster->admin.crypto, forged, map->length), 0);
    assert_int_equal(status_of(ask(&t->admin, &push), 0), 0);
    assert_int_equal(LOGGED(t, NOTE, .collection = RECORDS, .text = "audited as objects"), 1);
    scene_end(t);
}

static void log_find(void *ret_log, const struct node_shard *shard, const struct op *op)
{
    if (shard->node->index == 0 && op->kind == OP_WRITE && op->name.kind == FILE_AUDIT)
        *(struct audit_log **)ret_log =
            KHO_CONTAINER_OF((struct op *)op, struct audit_log, write_op);
}

/* If the buffer has no room for the note, the collection stays audited. Otherwise an admin could
 * turn auditing off, read, and turn it on again without a trace. */
static void auditing_stays_on_until_the_note_is_logged(void **state)
{
    static const struct cluster_observer observer = {.submitted = log_find};
    struct scene *t = scene_begin();
    struct audit_log *log = NULL;
    (void)state;
    t->s->cluster->options.observer = &observer;
    t->s->cluster->options.observer_arg = &log;
    assert_int_equal(read_ann(t, &t->tax), 0);
    story_run_ms(t->s, AUDIT_WINDOW_MS);
    t->s->cluster->options.observer = NULL;
    assert_non_null(log);
    /* Only the audit log's writes fail, so that the node still accepts maps. */
    const struct kho_now now = {.mono_ns = log->expiry_check_ns - SIM_S,
                                .wall_ms = log->map.changed_ms};
    log->write_retry = (struct audit_retry){.failures = 2, .at_ns = UINT64_MAX};
    while (audit_log_event(log, AUDIT_ACTION_NOTE, NULL, 0, "filler", now))
        continue;
    unaudit_other(t);
    struct message list = list_of(t->s, OTHER, KHO_LIST_RECORDS);
    assert_int_equal(read_key(t, &t->admin, OTHER, "k", KHO_READ_RECORD), KHO_EAUDIT);
    assert_int_equal(status_of(ask(&t->admin, &list), 0), KHO_EAUDIT);

    log->write_retry.at_ns = 0;
    story_run_ms(t->s, 1100);
    assert_int_equal(read_key(t, &t->admin, OTHER, "k", KHO_READ_RECORD), 0);
    assert_int_equal(LOGGED(t, NOTE, .collection = OTHER, .text = "turned off"), 1);
    assert_int_equal(LOGGED(t, READ, .collection = OTHER), 0);
    scene_end(t);
}

static void expect_only_unaudited(struct scene *t)
{
    struct message write = {.type = WIRE_WRITE}, list = list_of(t->s, RECORDS, 0);
    struct message stream = stream_of(t->s, RECORDS, (struct wire_stream_position){0});
    add_record(&write, make_record(t->s, RECORDS, "refused", "value"));
    uint64_t records = first_stat(t->s, STAT_records);
    assert_int_equal(read_ann(t, &t->tax), KHO_EAUDIT);
    assert_int_equal(status_of(ask(&t->tax, &write), 0), KHO_EAUDIT);
    assert_int_equal(status_of(ask(&t->tax, &list), 0), KHO_EAUDIT);
    assert_int_equal(status_of(ask(&t->tax, &stream), 0), KHO_EAUDIT);
    assert_int_equal(first_stat(t->s, STAT_records), records);
    assert_int_equal(first_stat(t->s, STAT_audit_full), 1);
    assert_int_equal(read_key(t, &t->tax, OTHER, "k", KHO_READ_RECORD), 0);
    list = list_of(t->s, OTHER, 0);
    assert_int_equal(status_of(ask(&t->admin, &list), 0), 0);
}

/* While nobody collects the log, its largest user is refused first, then every service, and last
 * the admin. All that was served is in the log, and collecting it ends the refusals. */
static void a_full_log_serves_nothing_audited(void **state)
{
    struct scene *t = scene_begin();
    struct fake_crypto certificate;
    struct raw raw;
    (void)state;
    unaudit_other(t);
    limit_log(t);
    uint32_t served = flood(t, &t->tax);
    expect_only_unaudited(t);
    assert_int_equal(read_ann(t, &t->other), 0);
    served += flood(t, &t->other);
    for (char name[] = "a"; name[0] <= 'c'; name[0]++) { /* denied keys take space too */
        fake_crypto_init(&certificate, KHO_ROLE_SERVICE, name, 0);
        open_as(t->s, &raw, &certificate);
        served += flood(t, &raw);
        raw_close(&raw);
    }
    uint32_t by_admin = flood(t, &t->admin);
    assert_true(by_admin * FLOOD_KEYS * AUDIT_KEY_SIZE > LIMIT / 12);
    assert_int_equal(first_stat(t->s, STAT_audit_refusals), 10);
    story_run_ms(t->s, 1100);
    assert_false(shard_healthy(t->s->nodes[0].shards[0].shard));
    assert_true(first_stat(t->s, STAT_audit_backlog_bytes) >= LIMIT);

    assert_int_equal(LOGGED(t, PROBE, .key = "flood"), (served + by_admin) * FLOOD_KEYS);
    assert_int_equal(LOGGED(t, READ, .collection = OTHER), 0);
    story_run_ms(t->s, 1100);
    assert_int_equal(first_stat(t->s, STAT_audit_backlog_bytes), 0);
    assert_true(first_stat(t->s, STAT_audit_bytes) < LIMIT / 8);
    assert_int_equal(read_ann(t, &t->tax), 0);
    assert_int_equal(first_stat(t->s, STAT_audit_full), 0);
    scene_end(t);
}

/* The denied keys of an auditor are logged too, so it could otherwise lock out everybody. */
static void an_auditor_cannot_fill_the_log(void **state)
{
    struct scene *t = scene_begin();
    (void)state;
    limit_log(t);
    flood(t, &t->auditor);
    assert_int_equal(read_ann(t, &t->tax), 0);
    assert_int_equal(LOGGED(t, READ, .name = "tax"), 1);
    scene_end(t);
}

/* A request for an erasure boundary is logged as an event even if it fails. It must count towards
 * its sender's share, or a service could lock out all others. */
static void events_cannot_fill_the_log(void **state)
{
    struct scene *t = scene_begin();
    struct message m = {.type = WIRE_ERASE};
    const struct erasure_request request = {.kind = ERASURE_BOUNDARY, .collection = EVENTS};
    (void)state;
    limit_log(t);
    erasure_request_encode(&request, add_bytes(&m, ERASURE_REQUEST_SIZE));
    add_entry(&m, ERASURE_KEY_SIZE); /* a key without a tombstone */
    for (int sent = 0, status; (status = ask(&t->tax, &m).header.status) != KHO_EAUDIT; sent++) {
        assert_int_equal(status, KHO_EMALFORMED);
        assert_true(sent < 100000);
    }
    assert_int_equal(read_ann(t, &t->other), 0);
    scene_end(t);
}

/* On a full disk, a node refuses audited requests, and the other replicas serve the client. The
 * entries that were waiting are written once there is space. */
static void a_full_disk_serves_nothing_audited(void **state)
{
    struct scene *t = scene_begin();
    struct vdisk_faults *faults = vdisk_faults(t->s->nodes[0].disk);
    uint64_t space = faults->space_max;
    (void)state;
    unaudit_other(t);
    faults->space_max = vdisk_space_used(t->s->nodes[0].disk);
    assert_int_equal(read_ann(t, &t->tax), 0);
    story_run_ms(t->s, AUDIT_WINDOW_MS);
    expect_only_unaudited(t);
    assert_int_equal(read_ann(t, &t->admin), KHO_EAUDIT);
    story_expect(t->s, "ann/address", "secret");
    assert_int_equal(LOGGED(t, READ, .name = "tax"), 0);
    /* The auditor learns that it lacks a block. */
    struct message m = audit_of(0, 0);
    assert_true(kho_load64(ask(&t->auditor, &m).body + 8) > t->chain.next);
    faults->space_max = space;
    story_run_ms(t->s, 2100);
    assert_int_equal(LOGGED(t, READ, .name = "tax"), 1);
    assert_int_equal(read_ann(t, &t->tax), 0);
    scene_end(t);
}

/* While the disk hangs, a node serves cached records only for the window that a crash may lose. */
static void a_hung_disk_does_not_widen_the_window(void **state)
{
    struct scene *t = scene_begin();
    struct message m = {.type = WIRE_READ};
    (void)state;
    assert_int_equal(read_ann(t, &t->tax), 0);
    story_run_ms(t->s, 2 * AUDIT_WINDOW_MS);
    vdisk_faults(t->s->nodes[0].disk)->hung_until_ns = t->s->sim.now_ns + 2 * SIM_S;
    assert_int_equal(read_ann(t, &t->tax), 0);
    story_run_ms(t->s, AUDIT_WINDOW_MS);
    add_read(&m, t->s, RECORDS, "ann/address", KHO_READ_RECORD, false);
    post(&t->tax, &m);
    story_run_ms(t->s, 1500);
    assert_false(has_reply(&t->tax));
    assert_int_equal(status_of(next_reply(&t->tax), 0), 0);
    assert_int_equal(LOGGED(t, READ, .name = "tax"), 3);
    scene_end(t);
}

/* A power cut loses only the entries of the window, and the chain says so. A clean stop loses
 * nothing. */
static void a_crash_leaves_a_declared_gap(void **state)
{
    struct scene *t = scene_begin();
    (void)state;
    assert_int_equal(read_ann(t, &t->tax), 0);
    scene_restart(t, node_stop);
    assert_int_equal(LOGGED(t, READ, .name = "tax"), 1);
    assert_int_equal(t->chain.stops, 1);
    assert_int_equal(t->chain.gaps, 0);
    for (uint32_t i = 1; i <= 8; i++) {
        assert_int_equal(read_ann(t, &t->tax), 0);
        story_run_ms(t->s, AUDIT_WINDOW_MS);
        assert_int_equal(read_ann(t, &t->other), 0);
        scene_restart(t, node_power_cut);
        assert_int_equal(LOGGED(t, READ, .name = "tax"), 1 + i);
        assert_int_equal(t->chain.gaps, i);
    }
    assert_int_equal(LOGGED(t, READ, .name = "other"), 0);
    scene_end(t);
}

/* A repair reads tombstones by fingerprint, even from a damaged partition. The log must not say
 * that the record existed. */
static void a_tombstone_in_a_damaged_partition_is_logged_as_absent(void **state)
{
    struct scene *t = scene_begin();
    struct message m = {.type = WIRE_READ};
    (void)state;
    story_write(t->s, &t->s->cluster->clients[0], CLIENT_DEL, "ann/address", NULL, NULL, 0);
    story_flush(t->s);
    story_run_ms(t->s, 100);
    node_kill(&t->s->nodes[0]);
    corrupt_record(t->s, "ann/address");
    scene_restart(t, node_kill);
    assert_int_equal(story_probe(t->s, 0, "ann/address").state, WIRE_UNKNOWN);
    add_read(&m, t->s, RECORDS, "ann/address", KHO_READ_RECORD, true);
    assert_int_equal(status_of(ask(&t->admin, &m), 0), 0);
    assert_int_equal(
        LOGGED(t, READ, .key = "ann/address", .by_fingerprint = true, .outcome = AUDIT_ABSENT), 1);
    scene_end(t);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_lookup_on_one_replica_is_logged),
        cmocka_unit_test(a_tombstone_in_a_damaged_partition_is_logged_as_absent),
        cmocka_unit_test(a_read_that_outlives_its_grant_is_logged_as_denied),
        cmocka_unit_test(writes_are_logged),
        cmocka_unit_test(only_a_stated_purpose_is_logged),
        cmocka_unit_test(a_purpose_is_logged_as_soon_as_its_grant_arrives),
        cmocka_unit_test(batched_calls_keep_their_actors),
        cmocka_unit_test(the_puts_of_a_run_are_logged),
        cmocka_unit_test(only_valid_runs_are_logged),
        cmocka_unit_test(listings_are_logged),
        cmocka_unit_test(a_cursor_does_not_reveal_the_next_key),
        cmocka_unit_test(an_admin_is_audited),
        cmocka_unit_test(turning_auditing_off_is_noted),
        cmocka_unit_test(turning_records_into_objects_is_noted),
        cmocka_unit_test(auditing_stays_on_until_the_note_is_logged),
        cmocka_unit_test(a_full_log_serves_nothing_audited),
        cmocka_unit_test(an_auditor_cannot_fill_the_log),
        cmocka_unit_test(events_cannot_fill_the_log),
        cmocka_unit_test(a_full_disk_serves_nothing_audited),
        cmocka_unit_test(a_hung_disk_does_not_widen_the_window),
        cmocka_unit_test(a_crash_leaves_a_declared_gap),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
