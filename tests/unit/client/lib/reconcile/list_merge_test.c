/* list_merge_test.c: tests how listing and repair merge and fetch the responses of replicas,
 * including malformed ones. The test responds in place of the nodes through fake_rpc.h. */
#include "client/lib/reconcile/fetch.h"
#include "client/lib/reconcile/list_merge.h"
#include "tests/lib/client/fake_rpc.h"

/* --- Merge ------------------------------------------------------------------------------------ */

static struct {
    int ended;
    int status;
} outcome;

static void merged(struct client *client, struct merge *merge, int status, struct kho_now at)
{
    (void)client;
    (void)merge;
    (void)at;
    outcome.ended++;
    outcome.status = status;
}

struct listed {
    uint32_t partition;
    uint64_t fingerprint;
    uint64_t counter;
    uint8_t state;
};

/* Sends a LIST response of one frame. `next` is where the next page starts, or NULL for the last
 * page. */
static void respond(struct client *client, uint32_t node, uint8_t flags,
                    const struct listed *listed, uint16_t count, const struct listed *next)
{
    uint8_t body[WIRE_LIST_HEADER + 16 * WIRE_LIST_ENTRY];
    struct wire_list_header header = {.done = next == NULL};
    if (next != NULL)
        header = (struct wire_list_header){.next_partition = next->partition,
                                           .next_fingerprint = {.high = next->fingerprint}};
    wire_list_header_encode(&header, body);
    for (uint16_t i = 0; i < count; i++) {
        struct wire_list_entry entry = {.partition = listed[i].partition,
                                        .fingerprint = {.high = listed[i].fingerprint},
                                        .version = {.counter = listed[i].counter, .writer = 1},
                                        .state = listed[i].state};
        wire_list_entry_encode(&entry, body + WIRE_LIST_HEADER + (size_t)i * WIRE_LIST_ENTRY);
    }
    send_frame(client, node, WIRE_LIST, flags, count, body,
               WIRE_LIST_HEADER + (size_t)count * WIRE_LIST_ENTRY);
    if (inflight_to[node] != NULL)
        end_request(client, node, 0);
}

static void merge_begin(struct client *client, struct merge *merge, uint8_t votes)
{
    memset(client, 0, sizeof *client);
    memset(merge, 0, sizeof *merge);
    memset(inflight_to, 0, sizeof inflight_to);
    memset(&outcome, 0, sizeof outcome);
    merge->collection = 1;
    merge->partition_to = PARTITIONS;
    merge->limit = 100;
    merge->replicas = REPLICAS;
    merge->placements = (struct placements){(1u << REPLICAS) - 1, (1u << REPLICAS) - 1};
    merge->by_quorum = votes > 0;
    merge->deadline_ns = CLIENT_NEVER;
    merge->end = merged;
    for (uint16_t i = 0; i < REPLICAS; i++)
        merge->nodes[i] = i;
    assert_int_equal(merge_start(client, merge, now), 0);
}

/* For each fingerprint, the merge reports the highest version, the replicas that have it, and those
 * that have its value. */
static void test_highest_wins(void **state)
{
    (void)state;
    struct client client;
    struct merge merge;
    static const struct listed a[] = {
        {0, 5, 10, WIRE_PRESENT}, {0, 7, 12, WIRE_VALUE_UNKNOWN}, {3, 1, 9, WIRE_TOMBSTONE}};
    static const struct listed b[] = {{0, 5, 11, WIRE_PRESENT}, {0, 7, 12, WIRE_PRESENT}};
    static const struct listed c[] = {{0, 7, 12, WIRE_VALUE_UNKNOWN}, {3, 1, 8, WIRE_PRESENT}};
    merge_begin(&client, &merge, 0);
    respond(&client, 0, 0, a, 3, NULL);
    respond(&client, 2, KHO_FRAME_SUSPECT, c, 2, NULL);
    assert_int_equal(outcome.ended, 0);
    respond(&client, 1, KHO_FRAME_DAMAGED, b, 2, NULL);
    assert_int_equal(outcome.ended, 1);
    assert_int_equal(outcome.status, 0);
    assert_int_equal(merge.count, 3);
    assert_int_equal(merge.responded, 7);
    assert_int_equal(merge.suspects, 4);
    assert_int_equal(merge.damaged, 2);
    assert_int_equal(merge.entries[0].version.counter, 11);
    assert_int_equal(merge.entries[0].have, 2);
    assert_int_equal(merge.entries[1].have, 7);
    assert_int_equal(merge.entries[1].have_value, 2);
    assert_int_equal(merge.entries[1].state, WIRE_PRESENT);
    assert_int_equal(merge.entries[2].state, WIRE_TOMBSTONE);
    assert_int_equal(merge.entries[2].have, 1);
    assert_int_equal(merge.next.partition, PARTITIONS);
    merge_stop(&client, &merge);
}

/* Each replica returns a page of its listing. The merge stops at the lowest position at which a
 * page ends, because that replica's later entries are unknown. */
static void test_ends_at_the_smallest_next(void **state)
{
    (void)state;
    struct client client;
    struct merge merge;
    static const struct listed a[] = {{0, 5, 10, WIRE_PRESENT}, {1, 7, 10, WIRE_PRESENT}};
    static const struct listed b[] = {{0, 5, 10, WIRE_PRESENT}};
    static const struct listed next = {0, 6, 0, 0};
    merge_begin(&client, &merge, 2);
    respond(&client, 0, 0, a, 2, NULL);
    respond(&client, 1, 0, b, 1, &next);
    assert_int_equal(outcome.ended, 1);
    assert_int_equal(merge.count, 1);
    assert_int_equal(merge.next.partition, 0);
    assert_int_equal(merge.next.fingerprint.high, 6);
    merge_stop(&client, &merge);
}

/* Two responses that are not suspect form a quorum. A suspect response counts only if all replicas
 * have responded, and a damaged one never counts (R2, R3). */
static void test_votes(void **state)
{
    (void)state;
    struct client client;
    struct merge merge;
    merge_begin(&client, &merge, 2);
    assert_null(inflight_to[2]); /* only a majority is queried at first */
    respond(&client, 0, 0, NULL, 0, NULL);
    respond(&client, 1, 0, NULL, 0, NULL);
    assert_int_equal(outcome.ended, 1);
    merge_stop(&client, &merge);

    merge_begin(&client, &merge, 2);
    respond(&client, 0, KHO_FRAME_SUSPECT, NULL, 0, NULL);
    respond(&client, 1, 0, NULL, 0, NULL);
    assert_int_equal(outcome.ended, 0);
    end_request(&client, 2, KHO_EUNAVAILABLE);
    assert_int_equal(outcome.ended, 1);
    assert_int_equal(outcome.status, KHO_EUNAVAILABLE);
    merge_stop(&client, &merge);

    merge_begin(&client, &merge, 2);
    for (uint32_t i = 0; i < REPLICAS; i++)
        respond(&client, i, KHO_FRAME_SUSPECT, NULL, 0, NULL);
    assert_int_equal(outcome.ended, 1);
    assert_int_equal(outcome.status, 0);
    merge_stop(&client, &merge);

    merge_begin(&client, &merge, 2);
    respond(&client, 0, KHO_FRAME_DAMAGED, NULL, 0, NULL);
    respond(&client, 1, 0, NULL, 0, NULL);
    end_request(&client, 2, KHO_EUNAVAILABLE);
    assert_int_equal(outcome.ended, 1);
    assert_int_equal(outcome.status, KHO_EUNKNOWN);
    merge_stop(&client, &merge);

    merge_begin(&client, &merge, 2);
    for (uint32_t i = 0; i < REPLICAS; i++)
        respond(&client, i, i > 0 ? KHO_FRAME_DAMAGED : 0, NULL, 0, NULL);
    assert_int_equal(outcome.ended, 1);
    assert_int_equal(outcome.status, KHO_EUNKNOWN);
    merge_stop(&client, &merge);
}

/* A newer map ends the merge, because responses from the older epoch no longer count. */
static void test_newer_map_ends_it(void **state)
{
    (void)state;
    struct client client;
    struct merge merge;
    merge_begin(&client, &merge, 2);
    respond(&client, 0, 0, NULL, 0, NULL);
    end_request(&client, 1, KHO_EEPOCHOLD);
    assert_int_equal(outcome.ended, 1);
    assert_int_equal(outcome.status, KHO_EEPOCHOLD);
    assert_null(inflight_to[2]); /* its response would belong to the newer epoch */
    merge_stop(&client, &merge);
}

/* Without a quorum, the merge fails with the last error, except that -ENOMEM takes precedence. A
 * merge that waits for all replicas continues without those that failed. */
static void test_causes(void **state)
{
    static const struct {
        int statuses[REPLICAS], want;
    } cases[] = {{{0, KHO_EBUSY, KHO_EUNAVAILABLE}, KHO_EUNAVAILABLE},
                 {{KHO_EUNAVAILABLE, 0, KHO_EBUSY}, KHO_EBUSY},
                 {{KHO_EUNAVAILABLE, -ENOMEM, KHO_EBUSY}, -ENOMEM},
                 {{-ENOMEM, KHO_EUNAVAILABLE, 0}, -ENOMEM}};
    (void)state;
    struct client client;
    struct merge merge;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        merge_begin(&client, &merge, 2);
        for (uint32_t node = 0; node < REPLICAS; node++) {
            assert_int_equal(outcome.ended, 0);
            if (cases[i].statuses[node] != 0)
                end_request(&client, node, cases[i].statuses[node]);
            else
                respond(&client, node, 0, NULL, 0, NULL);
        }
        assert_int_equal(outcome.ended, 1);
        assert_int_equal(outcome.status, cases[i].want);
        merge_stop(&client, &merge);
    }
    merge_begin(&client, &merge, 0);
    end_request(&client, 0, KHO_EEPOCHOLD);
    end_request(&client, 1, KHO_EUNAVAILABLE);
    assert_int_equal(outcome.ended, 0);
    respond(&client, 2, 0, NULL, 0, NULL);
    assert_int_equal(outcome.ended, 1);
    assert_int_equal(outcome.status, 0);
    assert_int_equal(merge.responded, 4);
    merge_stop(&client, &merge);
    merge_hedge(&client, &merge, now); /* a stopped merge sends no request */
    for (uint32_t node = 0; node < REPLICAS; node++)
        assert_null(inflight_to[node]);
}

/* If a request cannot be allocated, another replica is queried. If too few can be queried, the
 * start fails without effect. */
static void test_no_memory_for_requests(void **state)
{
    (void)state;
    struct client client;
    struct merge merge;
    enomem_below = 1;
    merge_begin(&client, &merge, 2);
    assert_null(inflight_to[0]);
    respond(&client, 1, 0, NULL, 0, NULL);
    respond(&client, 2, 0, NULL, 0, NULL);
    assert_int_equal(outcome.ended, 1);
    assert_int_equal(outcome.status, 0);
    merge_stop(&client, &merge);
    enomem_below = 2;
    memset(inflight_to, 0, sizeof inflight_to);
    assert_int_equal(merge_start(&client, &merge, now), -ENOMEM);
    assert_false(merge.active);
    assert_null(inflight_to[2]); /* its request was sent and then cancelled */
    assert_int_equal(outcome.ended, 1);
    enomem_below = 0;
    merge_stop(&client, &merge);
}

/* Sends a complete response of one entry, whose record has a value of `raw_len` bytes. */
static void respond_with_record(struct client *client, uint32_t node, uint64_t fingerprint,
                                uint32_t raw_len, bool garbage)
{
    static uint8_t body[WIRE_LIST_HEADER + WIRE_LIST_ENTRY + KHO_RECORD_HEADER + KHO_LINEAGE_SIZE +
                        1 + (200u << 10)];
    static uint8_t value[200u << 10];
    struct wire_list_header header = {.done = true};
    struct record record = {.collection = 1,
                            .key_len = 1,
                            .version = {.counter = 5, .writer = 1},
                            .raw_len = raw_len,
                            .stored_len = raw_len,
                            .key = (const uint8_t *)"k",
                            .value = value};
    struct wire_list_entry entry = {.partition = 0,
                                    .fingerprint = {.high = fingerprint},
                                    .version = {.counter = 5, .writer = 1},
                                    .state = WIRE_PRESENT,
                                    .record_len = (uint32_t)record_size(&record)};
    wire_list_header_encode(&header, body);
    wire_list_entry_encode(&entry, body + WIRE_LIST_HEADER);
    uint8_t *to = body + WIRE_LIST_HEADER + WIRE_LIST_ENTRY;
    size_t size = record_encode(&record, to);
    if (garbage)
        memset(to, 0xFF, KHO_RECORD_HEADER);
    send_frame(client, node, WIRE_LIST, 0, 1, body, WIRE_LIST_HEADER + WIRE_LIST_ENTRY + size);
}

/* A LIST response may carry small records along with its entries. An oversized or invalid record is
 * treated as if it had not been sent, and a replica that sends records unrequested fails. */
static void test_records(void **state)
{
    static const struct {
        uint32_t len;
        bool garbage, large;
    } cases[] = {{100, false, false},
                 {KHO_LIST_RECORD_MAX, false, false},
                 {KHO_LIST_RECORD_MAX + 1, false, true},
                 {100, true, true}};
    (void)state;
    struct client client;
    struct merge merge;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        memset(&merge, 0, sizeof merge);
        merge_begin(&client, &merge, 0);
        /* Restart the merge, this time with records. */
        merge_stop(&client, &merge);
        memset(inflight_to, 0, sizeof inflight_to);
        merge.with_records = true;
        assert_int_equal(merge_start(&client, &merge, now), 0);
        for (uint32_t node = 0; node < REPLICAS; node++) {
            respond_with_record(&client, node, 7, cases[i].len, cases[i].garbage);
            if (inflight_to[node] != NULL)
                end_request(&client, node, 0);
        }
        assert_int_equal(outcome.ended, 1);
        assert_int_equal(outcome.status, 0);
        assert_int_equal(merge.responded, 1);
        assert_int_equal(merge.per_replica[1].status, KHO_EMALFORMED);
        assert_int_equal(merge.per_replica[2].status, KHO_EMALFORMED);
        assert_int_equal(merge.count, 1);
        assert_int_equal(merge.entries[0].large, cases[i].large);
        assert_non_null(merge.entries[0].record);
        merge_stop(&client, &merge);
    }
}

/* A replica fails if it sends too many entries, or an entry before the requested position. */
static void test_more_than_requested(void **state)
{
    (void)state;
    struct client client;
    struct merge merge;
    static uint8_t body[WIRE_LIST_HEADER + 4096 * WIRE_LIST_ENTRY];
    struct wire_list_header header = {.done = true};
    wire_list_header_encode(&header, body);
    merge_begin(&client, &merge, 0);
    uint32_t frames = 0;
    for (; inflight_to[0] != NULL; frames++) {
        for (uint32_t i = 0; i < 2000; i++) {
            struct wire_list_entry entry = {.partition = 1,
                                            .fingerprint = {.high = frames * 2000 + i},
                                            .version = {.counter = 1, .writer = 1},
                                            .state = WIRE_PRESENT};
            wire_list_entry_encode(&entry, body + WIRE_LIST_HEADER + (size_t)i * WIRE_LIST_ENTRY);
        }
        send_frame(&client, 0, WIRE_LIST, KHO_FRAME_MORE, 2000, body,
                   WIRE_LIST_HEADER + 2000 * WIRE_LIST_ENTRY);
    }
    /* The client accepts the 100 requested entries plus one full frame of 4,096, so the third frame
     * of 2,000 is too much. */
    assert_int_equal(frames, 3);
    assert_int_equal(merge.per_replica[0].status, KHO_EMALFORMED);
    merge_stop(&client, &merge);

    static const struct listed early[] = {{2, 4, 1, WIRE_PRESENT}};
    merge_begin(&client, &merge, 0);
    merge_stop(&client, &merge);
    memset(inflight_to, 0, sizeof inflight_to);
    merge.from = (struct position){2, {.high = 5}};
    assert_int_equal(merge_start(&client, &merge, now), 0);
    respond(&client, 0, 0, early, 1, NULL);
    assert_int_equal(merge.per_replica[0].status, KHO_EMALFORMED);
    merge_stop(&client, &merge);
}

static void expect_malformed(const struct listed *listed, uint16_t count, const struct listed *next)
{
    struct client client;
    struct merge merge;
    merge_begin(&client, &merge, 0);
    respond(&client, 1, 0, NULL, 0, NULL);
    respond(&client, 2, 0, NULL, 0, NULL);
    respond(&client, 0, 0, listed, count, next);
    assert_int_equal(outcome.ended, 1);
    assert_int_equal(merge.per_replica[0].status, KHO_EMALFORMED);
    assert_int_equal(merge.responded, 6); /* the other replicas still count */
    merge_stop(&client, &merge);
}

/* A malformed page fails only its own replica. The cases are entries out of order or range, a
 * missing version, an invalid state, and a page without progress. */
static void test_malformed_pages(void **state)
{
    (void)state;
    static const struct listed unordered[] = {{1, 5, 1, WIRE_PRESENT}, {0, 9, 1, WIRE_PRESENT}};
    static const struct listed twice[] = {{1, 5, 1, WIRE_PRESENT}, {1, 5, 1, WIRE_PRESENT}};
    static const struct listed outside[] = {{PARTITIONS, 5, 1, WIRE_PRESENT}};
    static const struct listed nothing[] = {{1, 5, 0, WIRE_PRESENT}};
    static const struct listed absent[] = {{1, 5, 1, WIRE_ABSENT}};
    static const struct listed strange[] = {{1, 5, 1, 77}};
    static const struct listed fine[] = {{1, 5, 1, WIRE_PRESENT}};
    static const struct listed start = {0, 0, 0, 0}, before = {1, 5, 0, 0}, far = {17, 0, 0, 0};
    expect_malformed(unordered, 2, NULL);
    expect_malformed(twice, 2, NULL);
    expect_malformed(outside, 1, NULL);
    expect_malformed(nothing, 1, NULL);
    expect_malformed(absent, 1, NULL);
    expect_malformed(strange, 1, NULL);
    expect_malformed(NULL, 0, &start);
    expect_malformed(fine, 1, &before);
    expect_malformed(fine, 1, &far);
}

/* Random bytes give a result or an error, and never a crash. */
static void test_random_responses(void **state)
{
    (void)state;
    struct kho_random random;
    kho_random_init(&random, 11);
    for (int round = 0; round < 3000; round++) {
        struct client client;
        struct merge merge;
        uint8_t body[300];
        merge_begin(&client, &merge, (uint8_t)(round % 3));
        merge.with_records = round % 2 == 0;
        for (uint32_t node = 0; node < REPLICAS; node++) {
            for (size_t i = 0; i < sizeof body; i++)
                body[i] = kho_random_below(&random, 3) == 0 ? (uint8_t)kho_random_next(&random) : 0;
            size_t len = kho_random_below(&random, sizeof body + 1);
            uint16_t count = (uint16_t)kho_random_below(&random, 12);
            send_frame(&client, node, WIRE_LIST, (uint8_t)kho_random_next(&random), count, body,
                       len);
            if (inflight_to[node] != NULL)
                end_request(&client, node, 0);
        }
        assert_int_equal(outcome.ended, 1);
        merge_stop(&client, &merge);
    }
}

/* --- Fetch ------------------------------------------------------------------------------------ */

static struct {
    unsigned records, failed, ended;
    int status, last;
    uint8_t value[600000];
    size_t value_len;
} got;

static void fetched(struct client *client, struct fetch *fetch, uint32_t name, int status,
                    uint8_t state, const struct record *record, struct kho_now at)
{
    (void)client;
    (void)fetch;
    (void)name;
    (void)state;
    (void)at;
    got.records += status == 0;
    got.failed += status != 0;
    got.last = status;
    if (record != NULL && record->value != NULL) {
        got.value_len = record->raw_len;
        memcpy(got.value, record->value, record->raw_len);
    }
}

static void fetch_over(struct client *client, struct fetch *fetch, int status, struct kho_now at)
{
    (void)client;
    (void)fetch;
    (void)at;
    got.ended++;
    got.status = status;
}

static struct fetch_key fetch_request_of(const char *key)
{
    struct key_hash hash = key_hash(1, key, strlen(key), SEED);
    return (struct fetch_key){.partition = (uint32_t)(hash.low & (PARTITIONS - 1)),
                              .fingerprint = key_fingerprint(hash)};
}

static void fetch_begin(struct client *client, struct fetch *fetch, const char *key, uint8_t **map)
{
    memset(client, 0, sizeof *client);
    memset(fetch, 0, sizeof *fetch);
    memset(inflight_to, 0, sizeof inflight_to);
    memset(&got, 0, sizeof got);
    *map = fake_rpc_map(client);
    fetch->collection = 1;
    fetch->deadline_ns = CLIENT_NEVER;
    fetch->record = fetched;
    fetch->end = fetch_over;
    struct fetch_key request = fetch_request_of(key);
    assert_int_equal(fetch_start(client, fetch, &request, 1, now), 0);
}

static size_t encode_response(const struct record *record, uint8_t *body)
{
    struct wire_read_response response = {.state = WIRE_PRESENT,
                                          .record_len = (uint32_t)record_size(record)};
    wire_read_response_encode(&response, body);
    return WIRE_READ_RESPONSE + record_encode(record, body + WIRE_READ_RESPONSE);
}

/* A fetched record counts as damaged if its key, hash or collection is wrong. */
static void test_fetch_checks_the_record(void **state)
{
    (void)state;
    uint8_t body[300], value[50] = {7}, *map;
    for (int fault = 0; fault < 4; fault++) {
        struct client client;
        struct fetch fetch;
        fetch_begin(&client, &fetch, "key", &map);
        struct record record = record_of(fault == 1 ? "kez" : "key", value, sizeof value);
        record.hash.bytes[3] ^= fault == 2;
        record.collection += fault == 3;
        size_t len = encode_response(&record, body);
        send_frame(&client, 0, WIRE_READ, 0, 1, body, len);
        end_request(&client, 0, 0);
        assert_int_equal(got.ended, 1);
        assert_int_equal(got.status, 0);
        assert_int_equal(got.records, fault == 0);
        assert_int_equal(got.failed, fault != 0);
        assert_int_equal(got.last, fault == 0 ? 0 : KHO_EDAMAGED);
        free(map);
    }
}

/* A value is reassembled from several DATA frames, and is malformed if it is one byte too long or
 * too short. */
static void test_fetch_large(void **state)
{
    (void)state;
    static uint8_t value[500000];
    uint8_t body[WIRE_READ_RESPONSE + KHO_RECORD_HEADER + KHO_LINEAGE_SIZE + 8], *map;
    for (size_t i = 0; i < sizeof value; i++)
        value[i] = (uint8_t)(i * 31);
    for (int off = -1; off <= 1; off++) {
        struct client client;
        struct fetch fetch;
        fetch_begin(&client, &fetch, "key", &map);
        struct record record = record_of("key", value, sizeof value);
        struct wire_read_response response = {.state = WIRE_PRESENT,
                                              .record_len = (uint32_t)record_size(&record)};
        wire_read_response_encode(&response, body);
        size_t len = WIRE_READ_RESPONSE + record_encode_header(&record, body + WIRE_READ_RESPONSE);
        send_frame(&client, 0, WIRE_READ, KHO_FRAME_LARGE | KHO_FRAME_MORE, 1, body, len);
        size_t left = sizeof value;
        for (size_t at = 0; left > 0; at += 200000) {
            size_t chunk = kho_min(left, 200000);
            left -= chunk;
            if (left == 0 && off != 0)
                chunk = off < 0 ? chunk - 1 : chunk;
            uint8_t flags = left == 0 ? KHO_FRAME_LAST_DATA : KHO_FRAME_MORE;
            if (left == 0 && off > 0) { /* an extra frame of one byte */
                send_frame(&client, 0, WIRE_DATA, KHO_FRAME_MORE, 0, value + at, chunk);
                send_frame(&client, 0, WIRE_DATA, flags, 0, value, 1);
            } else {
                send_frame(&client, 0, WIRE_DATA, flags, 0, value + at, chunk);
            }
        }
        if (inflight_to[0] != NULL)
            end_request(&client, 0, 0);
        assert_int_equal(got.ended, 1);
        assert_int_equal(got.status, off == 0 ? 0 : KHO_EMALFORMED);
        assert_int_equal(got.records, off == 0);
        if (off == 0) {
            assert_int_equal(got.value_len, sizeof value);
            assert_memory_equal(got.value, value, sizeof value);
        }
        fetch_stop(&client, &fetch);
        free(map);
    }
}

/* A modified, truncated or repeated response gives the correct record, a failed record or an
 * error. */
static void test_fetch_random_responses(void **state)
{
    (void)state;
    struct kho_random random;
    uint8_t good[300], body[300], value[40] = {1}, *map;
    unsigned malformed = 0;
    kho_random_init(&random, 5);
    for (int round = 0; round < 5000; round++) {
        struct client client;
        struct fetch fetch;
        fetch_begin(&client, &fetch, "key", &map);
        struct record record = record_of("key", value, sizeof value);
        size_t len = encode_response(&record, good);
        for (int frame = 0; frame < 3 && inflight_to[0] != NULL; frame++) {
            memcpy(body, good, sizeof body);
            for (uint64_t flips = kho_random_below(&random, 4); flips > 0; flips--)
                body[kho_random_below(&random, len)] = (uint8_t)kho_random_next(&random);
            size_t cut =
                kho_random_below(&random, 3) == 0 ? kho_random_below(&random, len + 1) : len;
            uint8_t type = kho_random_below(&random, 4) == 0 ? WIRE_DATA : WIRE_READ;
            send_frame(&client, 0, type, (uint8_t)kho_random_next(&random),
                       (uint16_t)kho_random_below(&random, 3), body, cut);
        }
        if (inflight_to[0] != NULL)
            end_request(&client, 0, 0);
        assert_int_equal(got.ended, 1);
        assert_true(got.records + got.failed <= 1);
        if (got.records == 1 && got.value_len > 0)
            assert_memory_equal(got.value, value, sizeof value);
        malformed += got.status == KHO_EMALFORMED;
        fetch_stop(&client, &fetch);
        free(map);
    }
    assert_true(malformed > 1000);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_highest_wins),
        cmocka_unit_test(test_ends_at_the_smallest_next),
        cmocka_unit_test(test_votes),
        cmocka_unit_test(test_newer_map_ends_it),
        cmocka_unit_test(test_causes),
        cmocka_unit_test(test_no_memory_for_requests),
        cmocka_unit_test(test_records),
        cmocka_unit_test(test_more_than_requested),
        cmocka_unit_test(test_malformed_pages),
        cmocka_unit_test(test_random_responses),
        cmocka_unit_test(test_fetch_checks_the_record),
        cmocka_unit_test(test_fetch_large),
        cmocka_unit_test(test_fetch_random_responses),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
