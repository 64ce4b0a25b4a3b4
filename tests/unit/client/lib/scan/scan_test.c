/* scan_test.c: tests that a scan does not depend on its source, the replica that streams the
 * records. Whatever the source sends or refuses, each record is returned once, in the version that
 * a majority has. */
#include "tests/lib/client/fake_cluster.h"

#include "client/lib/scan/pending_set.h"
#include "client/lib/scan/scan.h"
#include "client/lib/scan/scan_internal.h"

enum { KEYS = 80, COUNTER = 1000 };

/* The ways in which the source misbehaves. */
static enum lie {
    LIE_NONE,
    LIE_TWICE,
    LIE_BUSY_FOR_A_WHILE,
    LIE_ENDLESS,
    /* With this fault and the following ones, the client must fetch some records by listing. */
    LIE_LEAVES_OUT,
    LIE_OLDER,
    LIE_OTHER_WRITER,
    LIE_OTHER_COLLECTION,
    LIE_VALUE,
    LIE_RECORD,
    LIE_BLOCK,
    LIE_BLOCK_HEADER,
    LIE_SHORT,
    LIE_LONG_FRAME,
    LIE_LONG_PAGE,
    LIE_EMPTY_FOR_EVER,
    LIE_BUSY,
    LIE_SILENT,
    LIE_FEW, /* its digest reports one record per partition */
    LIE_NO_DIGEST,
    LIE_LARGE, /* With this fault, nothing is streamed. */
    LIES
} lie;
static unsigned stream_requests;
static int source_node; /* the node that received the last stream request */

static void source_digest(struct fake_cluster *cluster, struct fake_conn *conn,
                          const struct wire_header *header)
{
    uint8_t body[(FAKE_PARTITIONS + 1) * WIRE_DIGEST_ENTRY]; /* one extra, invalid partition */
    for (uint32_t p = 0; p <= FAKE_PARTITIONS; p++) {
        struct wire_digest_entry entry = {.collection = 1,
                                          .partition = p,
                                          .count = lie == LIE_FEW ? 1 : KEYS,
                                          .bytes = lie == LIE_LARGE ? KEYS << 20 : 0};
        wire_digest_entry_encode(&entry, body + (size_t)p * WIRE_DIGEST_ENTRY);
    }
    if (lie == LIE_NO_DIGEST)
        fake_respond(cluster, conn, header, header->type, 0, 0, KHO_EDENIED, NULL, 0);
    else
        fake_respond(cluster, conn, header, header->type, 0, FAKE_PARTITIONS + 1, 0, body,
                     sizeof body);
}

static struct wire_block_header source_block(const struct fake_node *node, uint8_t *to)
{
    uint8_t raw[KHO_BLOCK_RAW_MAX] = {0};
    struct wire_block_header block = {0};
    for (int i = 0; i < FAKE_RECORDS; i++) {
        if (!node->records[i].used || (lie == LIE_LEAVES_OUT && i % 5 == 0))
            continue;
        struct record record = fake_record_of(&node->records[i]);
        record.version.counter -= lie == LIE_OLDER;
        record.version.writer += lie == LIE_OTHER_WRITER;
        record.collection += lie == LIE_OTHER_COLLECTION;
        record.value = lie == LIE_VALUE ? (const uint8_t *)"wrong" : record.value;
        for (int k = 0; k <= (lie == LIE_TWICE); k++, block.records++)
            block.raw_len += (uint32_t)record_encode(&record, raw + block.raw_len);
    }
    raw[6] ^= lie == LIE_RECORD ? 0x80 : 0;
    block.stored_len = (uint32_t)LZ4_compress_default((char *)raw, (char *)to + WIRE_BLOCK_HEADER,
                                                      (int)block.raw_len, sizeof raw);
    block.raw_len += lie == LIE_BLOCK ? 1 : lie == LIE_BLOCK_HEADER ? KHO_BLOCK_RAW_MAX : 0;
    wire_block_header_encode(&block, to);
    return block;
}

/* Sends `frames` frames of `blocks` undecodable blocks each. Every frame announces that more will
 * follow. */
static void source_flood(struct fake_cluster *cluster, struct fake_conn *conn,
                         const struct wire_header *header, size_t frames, size_t blocks)
{
    enum { STORED = 15000, SPAN = WIRE_BLOCK_HEADER + STORED };
    static uint8_t body[KHO_FRAME_MAX];
    const struct wire_block_header block = {
        .raw_len = KHO_BLOCK_RAW_MAX, .stored_len = STORED, .records = 1};
    for (size_t i = 0; i < blocks; i++)
        wire_block_header_encode(&block, body + WIRE_STREAM_HEADER + i * SPAN);
    for (size_t i = 0; i < frames; i++)
        fake_respond(cluster, conn, header, header->type, KHO_FRAME_MORE, (uint16_t)blocks, 0, body,
                     WIRE_STREAM_HEADER + blocks * SPAN);
}

static void source_respond(struct fake_cluster *cluster, struct fake_conn *conn,
                           const struct wire_header *header)
{
    uint8_t body[WIRE_STREAM_HEADER + WIRE_BLOCK_HEADER + KHO_BLOCK_RAW_MAX];
    if (header->type == WIRE_DIGEST) {
        source_digest(cluster, conn, header);
        return;
    }
    assert_in_range(++stream_requests, 1, lie >= LIE_LARGE ? 0 : 100);
    source_node = conn->node;
    if (lie == LIE_LONG_FRAME)
        source_flood(cluster, conn, header, 1, 17);
    if (lie == LIE_LONG_PAGE)
        source_flood(cluster, conn, header, 72, 16);
    struct wire_stream_header page = {.done = lie != LIE_ENDLESS && lie != LIE_EMPTY_FOR_EVER};
    wire_stream_header_encode(&page, body);
    struct wire_block_header block =
        source_block(&cluster->nodes[conn->node], body + WIRE_STREAM_HEADER);
    size_t len = WIRE_STREAM_HEADER + WIRE_BLOCK_HEADER + block.stored_len;
    if (lie == LIE_SHORT || lie == LIE_EMPTY_FOR_EVER)
        len = WIRE_STREAM_HEADER - (lie == LIE_SHORT);
    if (lie == LIE_BUSY || (lie == LIE_BUSY_FOR_A_WHILE && stream_requests < 5))
        fake_respond(cluster, conn, header, header->type, 0, 0, KHO_EBUSY, NULL, 0);
    else if (lie != LIE_SILENT)
        fake_respond(cluster, conn, header, header->type, 0, (uint16_t)block.records, 0, body, len);
}

/* The state of a scan under test. Keys are "r<number>". */
struct scanning {
    struct fake_done done;
    struct fake_cluster *cluster;
    struct kho_scan *scan;
    unsigned seen[KEYS];
};

static void page_listed(struct fake_done *done)
{
    struct scanning *s = KHO_CONTAINER_OF(done, struct scanning, done);
    assert_true(done->done.status == 0 || done->done.records.count == 0);
    for (size_t i = 0; i < done->done.records.count; i++) {
        const struct kho_result *r = &done->done.records.results[i];
        char key[16] = {0};
        assert_int_equal(r->status, 0);
        memcpy(key, r->key, kho_min(r->key_len, sizeof key - 1));
        unsigned long number = strtoul(key + 1, NULL, 10);
        assert_true(number < KEYS && r->version.counter == COUNTER && r->version.writer == 5);
        assert_int_equal(r->value_len, 5);
        assert_memory_equal(r->value, "right", 5);
        s->seen[number]++;
    }
}

/* Fills the nodes and opens a scan. If `lagging` is set, each node has an older version of some
 * keys, including one that the other nodes have deleted. */
static void begin(struct scanning *s, enum lie fault, bool lagging)
{
    *s = (struct scanning){.cluster = fake_open()};
    s->cluster->source = source_respond;
    lie = fault;
    stream_requests = 0;
    for (int node = 0; node < FAKE_NODES; node++)
        for (int i = 0; i < KEYS + 10; i++) {
            char key[16];
            snprintf(key, sizeof key, "r%d", i);
            if (lagging && i % 10 == node)
                fake_put_on_node(s->cluster, node, key, "older", COUNTER - 1);
            else
                fake_put_on_node(s->cluster, node, key, i < KEYS ? "right" : NULL, COUNTER);
        }
    assert_int_equal(client_scan_open(s->cluster->client, "people", 0, &s->scan), 0);
}

static int page_request(struct scanning *s, kho_call_id *ret_call)
{
    s->done = (struct fake_done){.listed = page_listed};
    return client_scan_next(s->cluster->client, s->scan, 1000, &s->done, s->cluster->now, ret_call);
}

static int page(struct scanning *s)
{
    kho_call_id call;
    int rc = page_request(s, &call);
    if (rc != 0)
        return rc;
    fake_run(s->cluster, 1001, &s->done);
    assert_true(s->done.completed);
    return s->done.done.status;
}

/* Scans to the end, retrying failed pages, and expects each record once. Returns the number of
 * failed pages. */
static unsigned expect_each_once(struct scanning *s)
{
    unsigned failed = 0;
    for (unsigned pages = 0; s->done.done.records.done == 0; pages++) {
        assert_true(pages < 200);
        failed += page(s) != 0;
    }
    for (int i = 0; i < KEYS; i++)
        assert_int_equal(s->seen[i], 1);
    return failed;
}

/* A scan returns each record once, whatever fault the source has. With a correct source, the client
 * needs only the first listing and no reads. With a faulty one, it lists again and reads what is
 * missing. */
static void test_lies(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 2 * LIES; i++) {
        struct scanning s;
        uint32_t queries = 0;
        begin(&s, i % LIES, i >= LIES);
        assert_int_equal(expect_each_once(&s), 0);
        for (int node = 0; node < FAKE_NODES; node++)
            queries += s.cluster->nodes[node].lists + s.cluster->nodes[node].reads;
        if (i < LIE_LARGE)
            assert_int_equal(queries == 2, lie < LIE_LEAVES_OUT);
        assert_int_equal(page(&s), 0);
        assert_true(s.done.done.records.done);
        fake_destroy(s.cluster);
    }
}

/* A record or tombstone that only one voter has is rewritten before the scan reports it. */
static void test_writes_back(void **state)
{
    (void)state;
    for (int away = 0; away < FAKE_NODES; away++) {
        struct scanning s;
        begin(&s, LIE_NONE, true);
        fake_node_down(s.cluster, away);
        assert_int_equal(expect_each_once(&s), 0);
        for (int node = 0; node < FAKE_NODES; node++)
            assert_int_equal(s.cluster->nodes[node].writes, node == away ? 0 : 2 * (KEYS / 10 + 1));
        fake_destroy(s.cluster);
    }
}

/* The source is the replica in the client's zone. */
static void test_zone(void **state)
{
    (void)state;
    for (int node = 0; node < FAKE_NODES; node++) {
        struct scanning s;
        begin(&s, LIE_NONE, false);
        snprintf(s.cluster->client->zone, sizeof s.cluster->client->zone, "zone-%c", 'a' + node);
        assert_int_equal(expect_each_once(&s), 0);
        assert_int_equal(source_node, node);
        fake_destroy(s.cluster);
    }
}

/* Whichever allocation fails, the scan continues and loses no record. */
static void test_no_memory(void **state)
{
    (void)state;
    unsigned failed = 0;
    for (uint64_t n = 1, all = 1; n <= all; n++) {
        struct scanning s;
        begin(&s, LIE_LEAVES_OUT, true);
        fake_run(s.cluster, 200, NULL);
        uint64_t before = s.cluster->allocations;
        s.cluster->fail_at = before + n;
        failed += expect_each_once(&s);
        all = s.cluster->allocations - before;
        fake_destroy(s.cluster);
    }
    assert_true(failed > 10);
}

/* Returns the memory of a scan whose client has the option scan_bytes_max. */
static size_t memory_of_scan(uint64_t option_bytes, size_t own_bytes)
{
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    options.scan_bytes_max = option_bytes;
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);

    struct kho_scan *scan;
    assert_int_equal(client_scan_open(cluster->client, "records", own_bytes, &scan), 0);
    size_t bytes = scan->memory_max;

    fake_destroy(cluster);
    return bytes;
}

/* A program in a small container can lower the default memory of scans, but cannot raise it. */
static void test_default_memory(void **state)
{
    (void)state;
    assert_int_equal(memory_of_scan(0, 0), SCAN_MEMORY_DEFAULT);
    assert_int_equal(memory_of_scan(1000, 0), 1000);
    assert_int_equal(memory_of_scan(1000, 2000), 2000);
    assert_int_equal(memory_of_scan(SCAN_MEMORY_DEFAULT + 1, 0), SCAN_MEMORY_DEFAULT);
}

enum disruption {
    DISRUPT_CANCEL,
    DISRUPT_MAP,
    DISRUPT_NODE,
    DISRUPT_CLOSE,
    DISRUPT_CLOSE_CLIENT,
    DISRUPT_DESTROY,
    DISRUPTIONS
};

static void disrupt(struct scanning *s, enum disruption disruption, kho_call_id call,
                    unsigned steps)
{
    struct fake_cluster *cluster = s->cluster;
    if (disruption == DISRUPT_CANCEL)
        client_cancel(cluster->client, call, cluster->now);
    for (int node = 0; disruption == DISRUPT_MAP && node < FAKE_NODES; node++)
        fake_node_map(cluster, node, 2);
    if (disruption == DISRUPT_NODE)
        fake_node_down(cluster, (int)(steps % FAKE_NODES));
    if (disruption == DISRUPT_CLOSE)
        client_scan_close(cluster->client, s->scan, cluster->now);
    if (disruption == DISRUPT_CLOSE_CLIENT)
        client_close(cluster->client, NULL, cluster->now);
    if (disruption == DISRUPT_DESTROY)
        return;
    fake_run(cluster, 1001, NULL);
    assert_true(s->done.completed);
    assert_int_equal(client_closed(cluster->client), disruption == DISRUPT_CLOSE_CLIENT);
    if (disruption < DISRUPT_CLOSE)
        assert_int_equal(expect_each_once(s), 0);
}

/* At any step, a scan loses no record if its page is cancelled, the map changes or a node goes
 * down. It leaks no memory if it or its client is closed. */
static void test_disruptions(void **state)
{
    (void)state;
    for (enum disruption disruption = 0; disruption < DISRUPTIONS; disruption++)
        for (unsigned steps = 0, done = 0; done == 0; steps++) {
            struct scanning s;
            kho_call_id call;
            begin(&s, LIE_LEAVES_OUT, true);
            assert_int_equal(page_request(&s, &call), 0);
            for (unsigned i = 0; i < steps; i++) {
                if (s.done.completed)
                    assert_int_equal(page_request(&s, &call), 0);
                fake_step(s.cluster);
            }
            done = (unsigned)s.done.done.records.done;
            assert_true(steps < 200);
            disrupt(&s, disruption, call, steps);
            fake_destroy(s.cluster);
        }
}

/* A page that has succeeded but is not yet delivered when its scan is closed is reported as
 * cancelled. */
static void test_closed_before_delivery(void **state)
{
    (void)state;
    struct scanning s;
    kho_call_id call;
    begin(&s, LIE_NONE, false);
    expect_each_once(&s);
    assert_int_equal(page_request(&s, &call), 0);
    client_tick(s.cluster->client, s.cluster->now);
    assert_int_equal(page_request(&s, &call), -EALREADY);
    client_scan_close(s.cluster->client, s.scan, s.cluster->now);
    fake_run(s.cluster, 1, &s.done);
    assert_int_equal(s.done.done.status, KHO_ECANCELED);
    fake_destroy(s.cluster);
}

/* A scan reports an unreachable cluster, a missing majority, an unknown collection, and two
 * concurrent pages. */
static void test_errors(void **state)
{
    (void)state;
    struct scanning s;
    kho_call_id call;
    int status = 0;
    begin(&s, LIE_NONE, false);
    struct client *client = s.cluster->client;
    for (int node = 0; node < FAKE_NODES; node++)
        fake_node_down(s.cluster, node);
    assert_true(page(&s) < 0);
    s.cluster->nodes[0].down = false;
    for (int i = 0; i < 20 && status != KHO_EUNAVAILABLE; i++)
        status = page(&s);
    assert_int_equal(status, KHO_EUNAVAILABLE);
    s.cluster->nodes[1].down = false;
    fake_run(s.cluster, 10000, NULL);
    assert_int_equal(expect_each_once(&s), 0);

    assert_int_equal(client_scan_open(client, "People", 0, &s.scan), KHO_ECOLLECTIONNAME);
    s.cluster->fail_at = s.cluster->allocations + 1;
    assert_int_equal(client_scan_open(client, "people", 0, &s.scan), -ENOMEM);
    assert_int_equal(client_scan_open(client, "nobody", 0, &s.scan), 0);
    assert_int_equal(page(&s), KHO_ENOCOLLECTION);
    assert_int_equal(page_request(&s, &call), 0);
    assert_int_equal(page_request(&s, &call), -EALREADY);
    client_close(client, NULL, s.cluster->now);
    fake_run(s.cluster, 1000, NULL);
    assert_int_equal(page_request(&s, &call), KHO_ECLOSED);
    assert_int_equal(client_scan_open(client, "people", 0, &s.scan), KHO_ECLOSED);
    fake_destroy(s.cluster);
}

/* The client refuses a newer map with more partitions, for which the scan would have no pending
 * sets. */
static void test_other_partitions(void **state)
{
    (void)state;
    enum { PARTITIONS = 2 * FAKE_PARTITIONS };
    struct scanning s;
    struct map_node node;
    struct map map;
    uint16_t table[PARTITIONS] = {0};
    uint32_t since[PARTITIONS];
    uint8_t bytes[2048];
    begin(&s, LIE_NONE, false);
    assert_int_equal(page(&s), 0);
    struct client *client = s.cluster->client;
    map_node(&client->map, 0, &node);
    for (int p = 0; p < PARTITIONS; p++)
        since[p] = 1;
    struct map_parts parts = {.cluster = client->map.cluster,
                              .epoch = 2,
                              .partitions = PARTITIONS,
                              .replicas = 1,
                              .width = 1,
                              .node_count = 1,
                              .nodes = &node,
                              .table = table,
                              .since = since};
    map_encode(&parts, bytes);
    assert_int_equal(map_decode(bytes, map_size(&parts), &map), 0);
    assert_int_equal(routing_map_install(client, bytes, map_size(&parts), s.cluster->now),
                     KHO_EMAP);
    assert_int_equal(expect_each_once(&s), 0);
    fake_destroy(s.cluster);
}

/* If many fingerprints collide at the last slot of a pending set, some are inserted and found. The
 * others are rejected and do not count as pending. */
static void test_fingerprints_collide(void **state)
{
    (void)state;
    struct client client = {0};
    struct pending_set pending;
    const struct version version = {COUNTER, 5};
    assert_int_equal(pending_set_init(&client, &pending, 1000, false), 0);
    for (unsigned i = 0; i < 200; i++) {
        struct key_fingerprint fingerprint = {UINT64_MAX, (uint8_t)i};
        bool added = pending_set_add(&pending, fingerprint, version);
        assert_int_equal(pending_set_add(&pending, fingerprint, version), added);
        assert_int_equal(added, i < pending.added);
    }
    for (unsigned i = 0; i < 200; i++) {
        struct key_fingerprint fingerprint = {UINT64_MAX, (uint8_t)i};
        bool added = i < pending.added;
        assert_false(pending_set_take(&pending, fingerprint, (struct version){COUNTER + 1, 5}));
        assert_int_equal(pending_set_contains(&pending, fingerprint), added);
        assert_int_equal(pending_set_take(&pending, fingerprint, version), added);
        assert_false(pending_set_contains(&pending, fingerprint) ||
                     pending_set_take(&pending, fingerprint, version));
    }
    assert_in_range(pending.added, 2, 199);
    assert_int_equal(pending.pending, 0);
    pending_set_fini(&client, &pending);
}

/* Two keys that share a slot are returned by the same listing, whichever of them are settled. The
 * same holds for one key that is listed again with another version. */
static void test_shared_slot(void **state)
{
    (void)state;
    const struct version versions[] = {{0, 0}, {COUNTER, 5}, {COUNTER + 1, 5}};
    for (unsigned i = 0; i < 3 * 3 * 2; i++) {
        struct client client = {0};
        struct pending_set pending;
        const struct version first = versions[i % 3], second = versions[i / 3 % 3];
        const struct key_fingerprint one = {7, 7}, other = {7 | (i / 9) << 14, 7};
        bool is_pending = !version_is_zero(first);
        bool repeated = i < 9 && version_compare(first, second) == 0;
        assert_int_equal(pending_set_init(&client, &pending, 1000, false), 0);
        assert_int_equal(pending_set_add(&pending, one, first), is_pending);
        assert_int_equal(pending_set_add(&pending, other, second), is_pending);
        assert_int_equal(pending_set_take(&pending, one, first), is_pending && repeated);
        assert_false(pending_set_take(&pending, other, second));
        assert_int_equal(pending_set_contains(&pending, one), is_pending && !repeated);
        assert_int_equal(pending_set_contains(&pending, other), is_pending && !repeated);
        assert_int_equal(pending.pending, is_pending && !repeated);
        pending_set_fini(&client, &pending);
    }
}

/* By default, one pass covers the largest shard that the sizing guide recommends. */
static void test_large_shard_fits(void **state)
{
    (void)state;
    assert_true(4096 * pending_set_bytes(100000000 / 4096 + 1) <= SCAN_MEMORY_DEFAULT);
}

/* The keys of a large group all fit in a pending set, although their fingerprints are adjacent. */
static void test_pending_group(void **state)
{
    (void)state;
    struct client client = {0};
    struct pending_set pending;
    const struct key_scheme scheme = {.collection = 1, .partitions = 1, .separator = '/'};
    assert_int_equal(pending_set_init(&client, &pending, 1000, true), 0);
    for (unsigned i = 0; i < 1000; i++) {
        char key[16];
        struct key_hash hash;
        key_locate(&scheme, key, (size_t)snprintf(key, sizeof key, "g/%u", i), &hash);
        pending_set_add(&pending, key_fingerprint(hash), (struct version){COUNTER, 5});
    }
    assert_in_range(pending.added, 990, 1000);
    pending_set_fini(&client, &pending);
}

/* A new client starts with an outdated map, in which the name belongs to another collection. Its
 * scan still returns the collection that has the name in the current map. */
static void test_outdated_first_map(void **state)
{
    (void)state;
    struct scanning s;
    begin(&s, LIE_NONE, false);
    fake_outdated_first_map(s.cluster);
    assert_int_equal(expect_each_once(&s), 0);
    fake_destroy(s.cluster);
}

/* How a new map differs from the first one, in which "people" is collection 1. */
struct change {
    bool renamed;  /* collection 1 has another name */
    bool replaced; /* collection 2 has the name "people" */
    bool trashed;  /* collection 1 is in the trash */
    bool objects;  /* collection 1 holds objects */
};

/* Gives the nodes and the client a map of the next epoch. */
static void change_map(struct fake_cluster *cluster, struct change change)
{
    enum { OBJECTS_OFFSET = 69, SEPARATOR_OFFSET = 70, STATE_OFFSET = 121 };
    fake_run(cluster, 100, NULL);
    cluster->names_swapped = change.replaced;
    for (int i = 0; i < FAKE_NODES; i++) {
        struct fake_node *node = &cluster->nodes[i];
        struct map map = {0};
        fake_node_map(cluster, i, cluster->client->map.epoch + 1);
        assert_int_equal(map_decode(node->map, node->map_len, &map), 0);
        uint8_t *collection = node->map + (map.collections - map.bytes);
        if (change.renamed)
            map_put_text(collection, "citizens", KHO_NAME_MAX);
        if (change.trashed)
            collection[STATE_OFFSET] = KHO_COLLECTION_TRASHED;
        if (change.objects) {
            collection[OBJECTS_OFFSET] = 1;
            kho_store16(collection + SEPARATOR_OFFSET, '/');
        }
        memcpy(node->map + 32, map_hash(node->map, node->map_len).bytes, 16);
    }
    const struct fake_node *first = &cluster->nodes[0];
    assert_true(routing_map_install(cluster->client, first->map, first->map_len, cluster->now) >=
                0);
}

/* Opens a scan, and advances it until its next page would stream the records. */
static void begin_before_stream(struct scanning *s)
{
    begin(s, LIE_NONE, false);
    while (s->scan->part.cursor.partition < FAKE_PARTITIONS)
        assert_int_equal(page(s), 0);
    assert_int_equal(s->scan->phase, SCAN_INDEX);
}

/* A running scan streams nothing from a collection that is in the trash.
 * If the collection becomes usable again, the scan continues and loses no record. */
static void test_collection_unusable(void **state)
{
    (void)state;
    static const struct {
        struct change change;
        int status;
    } cases[] = {
        {{.trashed = true}, KHO_ENOCOLLECTION},
        {{.trashed = true, .replaced = true}, KHO_ECOLLECTIONGONE},
    };
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct scanning s;
        begin_before_stream(&s);
        change_map(s.cluster, cases[i].change);
        assert_int_equal(page(&s), cases[i].status);
        assert_int_equal(stream_requests, 0);
        change_map(s.cluster, (struct change){0});
        assert_int_equal(expect_each_once(&s), 0);
        fake_destroy(s.cluster);
    }
}

/* If a collection is renamed, the stream stays with it, even if another collection takes the name.
 * The scan's next listing then fails. */
static void test_collection_renamed(void **state)
{
    (void)state;
    for (int replaced = 0; replaced < 2; replaced++) {
        struct scanning s;
        int status = 0;
        begin_before_stream(&s);
        change_map(s.cluster, (struct change){.renamed = true, .replaced = replaced});
        /* The omitted records make the scan list again. */
        lie = LIE_LEAVES_OUT;
        assert_int_equal(page(&s), 0);
        assert_in_range(s.done.done.records.count, 1, KEYS - 1);
        for (int i = 0; i < 10 && status == 0; i++)
            status = page(&s);
        assert_int_equal(status, replaced ? KHO_ECOLLECTIONGONE : KHO_ENOCOLLECTION);
        change_map(s.cluster, (struct change){0});
        assert_int_equal(expect_each_once(&s), 0);
        fake_destroy(s.cluster);
    }
}

/* A collection in the trash can be scanned under the name that it has there. */
static void test_trash_name(void **state)
{
    (void)state;
    struct scanning s;
    begin(&s, LIE_NONE, false);
    change_map(s.cluster, (struct change){.trashed = true});
    assert_int_equal(page(&s), KHO_ENOCOLLECTION);
    assert_int_equal(client_scan_open(s.cluster->client, KHO_TRASH_PREFIX "1", 0, &s.scan), 0);
    assert_int_equal(expect_each_once(&s), 0);
    fake_destroy(s.cluster);
}

/* The first page fails if the collection holds objects that the caller must not see. */
static void test_collection_refused(void **state)
{
    (void)state;
    struct scanning s;
    begin(&s, LIE_NONE, false);
    struct client *client = s.cluster->client;
    change_map(s.cluster, (struct change){.objects = true});
    client->refuse_objects = true;
    for (int allowed = 0; allowed < 2; allowed++) {
        client_allow_objects(client, allowed);
        assert_int_equal(client_scan_open(client, "people", 0, &s.scan), 0);
        assert_int_equal(page(&s), allowed ? 0 : KHO_EOBJECTS);
    }
    fake_destroy(s.cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_lies),
        cmocka_unit_test(test_no_memory),
        cmocka_unit_test(test_default_memory),
        cmocka_unit_test(test_disruptions),
        cmocka_unit_test(test_errors),
        cmocka_unit_test(test_zone),
        cmocka_unit_test(test_writes_back),
        cmocka_unit_test(test_closed_before_delivery),
        cmocka_unit_test(test_other_partitions),
        cmocka_unit_test(test_fingerprints_collide),
        cmocka_unit_test(test_shared_slot),
        cmocka_unit_test(test_large_shard_fits),
        cmocka_unit_test(test_pending_group),
        cmocka_unit_test(test_outdated_first_map),
        cmocka_unit_test(test_collection_unusable),
        cmocka_unit_test(test_collection_renamed),
        cmocka_unit_test(test_trash_name),
        cmocka_unit_test(test_collection_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
