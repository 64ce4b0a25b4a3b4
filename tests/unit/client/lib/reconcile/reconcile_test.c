/* reconcile_test.c: tests how missing records are copied to replicas. A record from a listing is
 * copied directly if the target reported its purge generation before the listing (R7). Otherwise
 * the record is queried again. */
#include "client/lib/reconcile/reconcile.h"
#include "tests/lib/client/fake_rpc.h"

enum { PURGE_GENERATION = 7 };

static struct {
    int ended, status;
} outcome;

/* These replace reconcile/settle.c, which needs the real sessions. */
int settle_start(struct client *client, struct settle *settle, struct kho_now at)
{
    (void)client;
    (void)settle;
    (void)at;
    fail_msg("a chosen version was settled");
    return -ENOMEM;
}

void settle_stop(struct client *client, struct settle *settle)
{
    (void)client;
    assert_null(settle->call);
}

static void on_reconciled(struct client *client, struct reconcile *reconcile, int status,
                          struct kho_now at)
{
    (void)client;
    (void)reconcile;
    (void)at;
    outcome.ended++;
    outcome.status = status;
}

/* A fixture with one record, "key", which nodes 0 and 1 have and node 2 lacks. */
struct fixture {
    struct client client;
    struct reconcile reconcile;
    struct reconcile_entry entry;
    struct reconcile_watermarks watermarks;
    struct record record;
    uint8_t bytes[200];
    uint8_t *map;
};

static void begin(struct fixture *s)
{
    static const uint8_t value[40] = {3};
    memset(s, 0, sizeof *s);
    memset(inflight_to, 0, sizeof inflight_to);
    memset(&outcome, 0, sizeof outcome);
    s->map = fake_rpc_map(&s->client);
    s->record = record_of("key", value, sizeof value);
    struct key_hash hash = key_hash(1, "key", 3, SEED);
    s->entry = (struct reconcile_entry){
        .position = {.partition = (uint32_t)(hash.low & (PARTITIONS - 1)),
                     .fingerprint = key_fingerprint(hash)},
        .version = s->record.version,
        .state = WIRE_PRESENT,
        .have = 3,
        .record = s->bytes,
        .record_len = (uint32_t)record_encode(&s->record, s->bytes),
    };
    s->watermarks.reported = 7;
    for (uint32_t k = 0; k < REPLICAS; k++)
        s->watermarks.per_replica[k].purge_generation = PURGE_GENERATION + k;
    s->reconcile = (struct reconcile){.collection = 1,
                                      .replicas = REPLICAS,
                                      .nodes = {0, 1, 2},
                                      .placements = {7, 7},
                                      .watermarks = &s->watermarks,
                                      .entries = &s->entry,
                                      .count = 1,
                                      .deadline_ns = CLIENT_NEVER,
                                      .end = on_reconciled};
}

static void start(struct fixture *s)
{
    assert_int_equal(reconcile_start(&s->client, &s->reconcile, now), 0);
    assert_int_equal(outcome.ended, 0);
}

static void end(struct fixture *s)
{
    assert_int_equal(outcome.ended, 1);
    assert_int_equal(outcome.status, 0);
    for (uint32_t node = 0; node < REPLICAS; node++)
        assert_null(inflight_to[node]);
    free(s->map);
}

/* Expects a probe at each replica, and responds with its version and a new purge generation. */
static void probe(struct fixture *s, uint8_t state, uint64_t purge_generation)
{
    for (uint32_t node = 0; node < REPLICAS; node++) {
        uint8_t body[WIRE_PROBE_RESPONSE];
        assert_non_null(inflight_to[node]);
        assert_int_equal(inflight_to[node]->type, WIRE_PROBE);
        struct wire_probe_response response = {.purge_generation = purge_generation};
        if ((s->entry.have & replica_bit(node)) != 0) {
            response.version = s->record.version;
            response.state = state;
        }
        wire_probe_response_encode(&response, body);
        send_frame(&s->client, node, WIRE_PROBE, 0, 1, body, sizeof body);
    }
    for (uint32_t node = 0; node < REPLICAS; node++)
        end_request(&s->client, node, 0);
}

/* Expects a read at the first replica that has the record, and responds with the record. */
static void read_record(struct fixture *s)
{
    uint8_t body[WIRE_READ_RESPONSE + sizeof s->bytes];
    assert_non_null(inflight_to[0]);
    assert_int_equal(inflight_to[0]->type, WIRE_READ);
    assert_null(inflight_to[1]);
    assert_null(inflight_to[2]);
    struct wire_read_response response = {.state = record_is_tombstone(&s->record) ? WIRE_TOMBSTONE
                                                                                   : WIRE_PRESENT,
                                          .record_len = (uint32_t)record_size(&s->record)};
    wire_read_response_encode(&response, body);
    size_t len = WIRE_READ_RESPONSE + record_encode(&s->record, body + WIRE_READ_RESPONSE);
    send_frame(&s->client, 0, WIRE_READ, 0, 1, body, len);
    end_request(&s->client, 0, 0);
}

/* Expects a write of the record to node 2 alone, with the given purge generation, and responds with
 * `status`. */
static void copy(struct fixture *s, uint64_t purge_generation, int status)
{
    uint8_t body[WIRE_STATUS_RESPONSE] = {0}, record[sizeof s->bytes];
    assert_null(inflight_to[0]);
    assert_null(inflight_to[1]);
    assert_non_null(inflight_to[2]);
    assert_int_equal(inflight_to[2]->type, WIRE_WRITE);
    assert_int_equal(inflight_to[2]->flags, KHO_FRAME_COPY);
    assert_int_equal(inflight_to[2]->count, 1);
    size_t len = record_encode(&s->record, record);
    assert_int_equal(inflight_to[2]->body_len, WIRE_PURGE_GENERATION + len);
    assert_int_equal(kho_load64(inflight_to[2]->body), purge_generation);
    assert_memory_equal(inflight_to[2]->body + WIRE_PURGE_GENERATION, record, len);
    kho_store32(body, (uint32_t)status);
    send_frame(&s->client, 2, WIRE_WRITE, 0, 1, body, sizeof body);
    end_request(&s->client, 2, 0);
}

/* If the only replica that lacks the records fails, the remaining records are skipped. */
static void test_gone_between_windows(void **state)
{
    (void)state;
    struct fixture s;
    enum { COUNT = 2 * FETCH_MAX + 1 };
    begin(&s);
    struct reconcile_entry *entries = calloc(COUNT, sizeof *entries);
    assert_non_null(entries);
    for (uint32_t i = 0; i < COUNT; i++)
        entries[i] = s.entry;
    s.reconcile.entries = entries;
    s.reconcile.count = COUNT;
    start(&s);
    assert_non_null(inflight_to[2]);
    end_request(&s.client, 2, KHO_EUNAVAILABLE);
    assert_int_equal(s.reconcile.failed, replica_bit(2));
    end(&s);
    free(entries);
}

/* A valid record from a listing is copied without a probe or a read. */
static void test_copied_as_listed(void **state)
{
    (void)state;
    struct fixture s;
    begin(&s);
    start(&s);
    copy(&s, PURGE_GENERATION + 2, 0);
    end(&s);
    assert_int_equal(s.entry.status, 0);
    assert_int_equal(s.entry.have, 7);
    assert_int_equal(s.reconcile.copied, 1);
}

/* If the target has purged tombstones since it reported its generation, the record may have been
 * deleted. The client therefore gets the new generation and reads the source again. */
static void test_tombstones_purged_meanwhile(void **state)
{
    (void)state;
    struct fixture s;
    begin(&s);
    start(&s);
    copy(&s, PURGE_GENERATION + 2, KHO_EPURGED);
    probe(&s, WIRE_PRESENT, 50);
    read_record(&s);
    copy(&s, 50, 0);
    end(&s);
    assert_int_equal(s.entry.status, 0);
    assert_int_equal(s.entry.have, 7);
    assert_int_equal(s.reconcile.copied, 1);
}

/* A listed record is read again by its fingerprint if it is missing, truncated, corrupt, or of
 * another version or key. */
static void test_record_unfit(void **state)
{
    (void)state;
    for (int fault = 0; fault < 5; fault++) {
        struct fixture s;
        begin(&s);
        struct record other = s.record;
        other.version.counter += fault == 2;
        other.key = (const uint8_t *)(fault == 3 ? "kez" : "key");
        other.hash.bytes[0] ^= fault == 4;
        record_encode(&other, s.bytes);
        s.entry.record = fault == 0 ? NULL : s.bytes;
        s.entry.record_len -= fault == 1;
        start(&s);
        read_record(&s);
        copy(&s, PURGE_GENERATION + 2, 0);
        end(&s);
        assert_int_equal(s.entry.have, 7);
    }
}

/* In three cases the client probes the replicas instead of copying the listed record directly:
 * - The target has not reported its purge generation.
 * - The record is a tombstone, so the purge watermarks decide whether it is copied.
 * - No purge watermarks were collected. */
static void test_probed_all_the_same(void **state)
{
    (void)state;
    for (int why = 0; why < 3; why++) {
        struct fixture s;
        begin(&s);
        uint8_t record_state = WIRE_PRESENT;
        if (why == 0)
            s.watermarks.reported = 3;
        if (why == 1) {
            record_state = s.entry.state = WIRE_TOMBSTONE;
            s.record.flags = KHO_RECORD_TOMBSTONE;
            s.record.raw_len = s.record.stored_len = 0;
            s.record.value = NULL;
            s.record.hash = (struct kho_id){0};
        }
        if (why == 2)
            s.reconcile.watermarks = NULL;
        start(&s);
        probe(&s, record_state, 50);
        read_record(&s);
        copy(&s, 50, 0);
        end(&s);
        assert_int_equal(s.entry.have, 7);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_copied_as_listed),
        cmocka_unit_test(test_tombstones_purged_meanwhile),
        cmocka_unit_test(test_record_unfit),
        cmocka_unit_test(test_gone_between_windows),
        cmocka_unit_test(test_probed_all_the_same),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
