/* checkers_test.c: each check of the simulator fails when it should. A test starts from a run
 * without faults, which passes all checks, and then adds damage that a check must report. */
#include "tests/sim/check/feed_check.h"
#include "tests/sim/check/medium_check.h"
#include "tests/sim/cluster/call_result.h"
#include "tests/sim/cluster/raw_conn.h"
#include "tests/sim/workload/actions/consumers.h"
#include "tests/sim/workload/actions/listing.h"
#include "tests/sim/workload/workload.h"

#include <internal/base/hash.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

struct run {
    struct sim sim;
    struct workload w;
    struct medium_view view;
};

/* Returns a value or tombstone that is the newest version of its key on node 1's disk and was
 * acknowledged. Stores its shard in `*ret_shard`. Returns NULL if there is none. */
static const struct medium_record *acknowledged(struct run *run, bool tombstone,
                                                uint32_t *ret_shard)
{
    for (uint32_t s = 0; s < run->w.cluster->options.shards; s++) {
        const struct medium_scan *scan = &run->view.scans[1][s];
        *ret_shard = s;
        for (size_t i = 0; i < scan->count; i++)
            for (size_t k = 0; k < run->w.history.count; k++) {
                const struct history_op *op = &run->w.history.ops[k];
                if (version_compare(op->version, scan->records[i].origin) == 0 &&
                    op->result == HISTORY_OK && op->kind == HISTORY_WRITE &&
                    scan->records[i].tombstone == tombstone && medium_scan_is_newest(scan, i))
                    return &scan->records[i];
            }
    }
    return NULL;
}

/* Deletes the first key and records that in the history. */
static void delete_first(struct run *run)
{
    struct workload *w = &run->w;
    struct sim_client *sim_client = &w->cluster->clients[0];
    struct kho_item item = {.key = w->tracked_keys[0].bytes, .key_len = w->tracked_keys[0].len};
    struct call_result a = {0};
    size_t op = history_begin(&w->history, w->tracked_keys[0].history_key, 0, HISTORY_WRITE, 0);
    assert_int_equal(submit_records(&a, sim_client, CLIENT_DEL, "records", &item, 1, 10000), 0);
    assert_true(call_result_wait(&a, sim_client, 60 * SIM_S));
    assert_int_equal(a.results[0].status, 0);
    history_end(&w->history, op, HISTORY_OK, 0,
                (struct version){.counter = a.results[0].version.counter,
                                 .writer = a.results[0].version.writer});
    call_result_fini(&a);
}

/* Returns true if the seed's plan, the random configuration of a run, suits these tests: only
 * survivable faults, three nodes, several keys, and values small enough to share blocks. */
static bool seed_fits(struct sim *sim)
{
    struct plan plan;
    struct cluster_options options;
    plan_from_seed(sim, &plan, &options);
    return !plan.unsurvivable && options.nodes == 3 && plan.keys > 1 && plan.value_max < 10000;
}

/* Makes a short run without faults, and takes a final snapshot of the disks. */
static struct run *run_begin(void)
{
    struct limits limits = {
        .calls_max = 60, .rounds_max = 1, .security = RUN_SECURITY_OFF, .keep_running = true};
    for (int i = 0; i < SIM_FAULT_COUNT; i++)
        limits.fault_disabled[i] = true;
    for (uint64_t seed = 1; seed < 200; seed++) {
        struct run *run = calloc(1, sizeof *run);
        uint32_t shard;
        assert_non_null(run);
        sim_init(&run->sim, seed, false);
        if (seed_fits(&run->sim)) {
            workload_run_limited(&run->w, &run->sim, &limits);
            assert_string_equal(run->sim.failure, "");
            delete_first(run);
            cluster_run(run->w.cluster, 5 * SIM_S); /* the delete also reaches the third replica */
            medium_view_capture(&run->w, &run->view);
            medium_check_records(&run->w, &run->view, true);
            assert_string_equal(run->sim.failure, "");
            if (acknowledged(run, true, &shard) != NULL && acknowledged(run, false, &shard) != NULL)
                return run;
            medium_view_fini(&run->view);
            workload_fini(&run->w);
        }
        sim_fini(&run->sim);
        free(run);
    }
    fail_msg("none of the first 200 seeds has a suitable plan");
    return NULL;
}

static void run_end(struct run *run)
{
    medium_view_fini(&run->view);
    workload_fini(&run->w);
    sim_fini(&run->sim);
    free(run);
}

/* Checks that the simulation has failed with a message that contains `part`, and clears the
 * failure. */
static void expect_failed(struct run *run, const char *part)
{
    if (!run->sim.failed || strstr(run->sim.failure, part) == NULL)
        fail_msg("expected '%s', got '%s'", part, run->sim.failure);
    run->sim.failed = false;
    run->sim.failure[0] = '\0';
}

static struct vdisk *disk_of(struct run *run, uint32_t node, uint32_t shard)
{
    return run->w.cluster->nodes[node].shards[shard].disk;
}

static uint8_t byte_at(const struct vdisk *disk, uint64_t segment, uint64_t offset)
{
    uint8_t byte;
    struct file_name name = {.kind = FILE_SEGMENT, .id = segment};
    assert_int_equal(vdisk_peek(disk, name, offset, &byte, 1), 1);
    return byte;
}

/* Flips one bit in the body of the record's block. */
static void block_damage(struct run *run, uint32_t node, uint32_t shard,
                         const struct medium_record *r)
{
    struct file_name name = {.kind = FILE_SEGMENT, .id = r->segment};
    struct vdisk *disk = disk_of(run, node, shard);
    uint8_t byte = (uint8_t)(byte_at(disk, r->segment, r->offset + 192) ^ 1);
    assert_true(vdisk_poke(disk, name, r->offset + 192, &byte, 1));
}

static void view_again(struct run *run)
{
    medium_view_fini(&run->view);
    medium_view_capture(&run->w, &run->view);
}

/* --- Records on disks ------------------------------------------------------------------------- */

/* After a repair, the check reports an acknowledged record that is corrupt on one replica. The same
 * holds for an unreadable sector and for a tombstone. */
static void test_lost_record(void **state)
{
    (void)state;
    for (int how = 0; how < 3; how++) {
        struct run *run = run_begin();
        uint32_t shard;
        const struct medium_record *r = acknowledged(run, how == 2, &shard);
        struct file_name name = {.kind = FILE_SEGMENT, .id = r->segment};
        assert_true(run->w.checked.records > 0 && run->w.checked.keys > 0);
        if (how == 1)
            assert_true(
                vdisk_make_unreadable(disk_of(run, 1, shard), name, r->offset & ~511ull, 512));
        else
            block_damage(run, 1, shard, r);
        view_again(run);
        assert_false(run->sim.failed);
        medium_check_records(&run->w, &run->view, true);
        expect_failed(run, "after repair, key");
        run_end(run);
    }
}

/* Before a repair, the check does not count the copy on the weak node, which is the node whose disk
 * the simulator may damage. The test corrupts the other two copies one after the other. The check
 * must pass after the first and fail after the second. */
static void test_lost_before_repair(void **state)
{
    (void)state;
    struct run *run = run_begin();
    uint32_t shard, lost = 0;
    const struct medium_record *r = acknowledged(run, false, &shard);
    struct medium_record record = *r;
    uint8_t key[32];
    assert_int_equal(run->w.cluster->options.nodes, 3);
    memcpy(key, run->view.scans[1][shard].keys + r->key_offset, r->key_len);
    run->w.weak_node = 0;
    for (uint32_t n = 0; n < 3; n++) {
        const struct medium_record *copy =
            medium_scan_newest(&run->view.scans[n][shard], record.collection, key, record.key_len);
        if (n == 0 || copy == NULL)
            continue;
        block_damage(run, n, shard, copy);
        view_again(run);
        medium_check_records(&run->w, &run->view, false);
        if (++lost == 1)
            assert_false(run->sim.failed);
    }
    assert_int_equal(lost, 2);
    expect_failed(run, "after the faults ended, key");
    run_end(run);
}

/* The check reports a value that was never written, and a value with the wrong version. */
static void test_wrong_values(void **state)
{
    (void)state;
    struct run *run = run_begin();
    uint32_t shard;
    const struct medium_record *r = acknowledged(run, false, &shard);
    uint64_t value = 1;
    while (memcmp(run->w.value_hashes[value].bytes, r->hash.bytes, 16) != 0)
        value++;
    run->w.value_hashes[value].bytes[3] ^= 1;
    medium_check_records(&run->w, &run->view, true);
    expect_failed(run, "never written");
    run->w.value_hashes[value].bytes[3] ^= 1;
    struct history_op *write = run->w.history.ops;
    while (write->kind != HISTORY_WRITE || write->value != value)
        write++;
    write->version.counter--;
    medium_check_records(&run->w, &run->view, true);
    expect_failed(run, "different version");
    write->version.counter++;
    medium_check_records(&run->w, &run->view, true);
    assert_false(run->sim.failed);
    run_end(run);
}

/* The check reports a value with a later origin than its write, and a replica whose newest record
 * has a high ballot but an old origin. */
static void test_wrong_lineage(void **state)
{
    (void)state;
    struct run *run = run_begin();
    uint32_t shard;
    const struct medium_record *found = acknowledged(run, false, &shard);
    struct medium_scan *scan = &run->view.scans[1][shard];
    struct medium_record *r = &scan->records[found - scan->records];
    r->origin.counter++;
    medium_check_records(&run->w, &run->view, true);
    expect_failed(run, "different version");
    r->origin.counter = 1;
    medium_check_records(&run->w, &run->view, true);
    expect_failed(run, "after repair, key");
    run_end(run);
}

static void seal(uint8_t *hash, const uint8_t *bytes, size_t len)
{
    XXH128_canonical_t canonical;
    XXH128_canonicalFromHash(&canonical, XXH3_128bits(bytes, len));
    memcpy(hash, canonical.digest, 16);
}

/* The check reports an invalid record in a block with valid checksums, which means that a node
 * stored what it should have refused. */
static void test_valid_block_with_invalid_record(void **state)
{
    (void)state;
    struct run *run = run_begin();
    for (uint32_t s = 0; s < run->w.cluster->options.shards && !run->sim.failed; s++) {
        const struct medium_scan *scan = &run->view.scans[2][s];
        for (size_t i = 0; i < scan->count; i++) {
            struct file_name name = {.kind = FILE_SEGMENT, .id = scan->records[i].segment};
            uint64_t at = scan->records[i].offset;
            uint8_t header[192];
            assert_int_equal(vdisk_peek(disk_of(run, 2, s), name, at, header, 192), 192);
            uint32_t len = kho_load32(header + 76);
            if (header[84] != 0 || scan->records[i].tombstone)
                continue;
            uint8_t *body = malloc(len);
            assert_non_null(body);
            assert_int_equal(vdisk_peek(disk_of(run, 2, s), name, at + 192, body, len), len);
            body[len - 1] ^= 1; /* part of the last record's value */
            seal(header + 96, body, len);
            seal(header + 176, header, 176);
            assert_true(vdisk_poke(disk_of(run, 2, s), name, at, header, 192));
            assert_true(vdisk_poke(disk_of(run, 2, s), name, at + 192, body, len));
            free(body);
            view_again(run);
            break;
        }
    }
    expect_failed(run, "holds an invalid record");
    run_end(run);
}

/* --- Digests and votes ------------------------------------------------------------------------ */

/* A missing record, another version, another length or a tombstone each changes the digest. */
static void test_digests(void **state)
{
    (void)state;
    for (int how = 0; how < 4; how++) {
        struct run *run = run_begin();
        uint32_t shard;
        assert_true(run->w.checked.digests > 0);
        medium_check_digests(&run->w, &run->view);
        assert_false(run->sim.failed);
        (void)acknowledged(run, false, &shard);
        struct medium_scan *scan = &run->view.scans[1][shard];
        struct medium_record *last = &scan->records[scan->count - 1];
        if (how == 0)
            scan->count--;
        else if (how == 1)
            last->version.writer ^= 1;
        else if (how == 2)
            last->value_len++;
        else
            last->tombstone = !last->tombstone;
        run->w.ever_weak_mask = how % 2 == 0 ? 0 : UINT32_MAX;
        medium_check_digests(&run->w, &run->view);
        expect_failed(run, "its disk has");
        run_end(run);
    }
}

/* Reads a record from node 1. */
static void read_raw(struct run *run, uint32_t shard, const struct medium_record *r)
{
    struct cluster *cluster = run->w.cluster;
    uint8_t body[WIRE_READ_REQUEST + 32];
    const uint8_t *key = run->view.scans[1][shard].keys + r->key_offset, *response;
    struct raw raw;
    struct wire_header header;
    struct wire_read_request request = {
        .collection = r->collection,
        .key_len = (uint16_t)r->key_len,
        .hash = key_hash(r->collection, key, r->key_len, cluster->map_seed),
        .key = key};
    request.partition = (uint32_t)(request.hash.low % cluster->options.partitions);
    wire_read_request_encode(&request, body);
    assert_int_equal(raw_open_shard(&raw, &cluster->nodes[1], shard, &cluster->id, 0), 0);
    raw_send(&raw, WIRE_READ, 0, 1, raw.hello.epoch, raw.hello.map_hash, body,
             WIRE_READ_REQUEST + r->key_len);
    assert_int_equal(raw_receive(&raw, &header, &response), 0);
    raw_close(&raw);
}

/* The check reports a durable sequence that has decreased, an outdated epoch and a damage
 * marker. */
static void test_votes(void **state)
{
    (void)state;
    struct run *run = run_begin();
    medium_check_votes(&run->w);
    assert_false(run->sim.failed);
    run->w.last_reports[1][0].durable += 1u << 20;
    medium_check_votes(&run->w);
    expect_failed(run, "went from");
    run->w.epoch++;
    medium_check_votes(&run->w);
    expect_failed(run, "is in epoch");
    run->w.epoch = 0;
    uint32_t shard;
    const struct medium_record *r = acknowledged(run, false, &shard);
    block_damage(run, 1, shard, r);
    /* A restart removes the block from the cache. */
    node_kill(&run->w.cluster->nodes[1]);
    node_start(&run->w.cluster->nodes[1]);
    assert_true(node_wait_serving(&run->w.cluster->nodes[1], 60 * SIM_S));
    read_raw(run, shard, r);
    medium_check_votes(&run->w);
    expect_failed(run, "does not vote");
    run_end(run);
}

/* --- Listings --------------------------------------------------------------------------------- */

/* A history of three keys, and a listing of them. Before the listing, "a" was put, "b" was put and
 * deleted, and "c" was put and then deleted by a delete in doubt. */
struct listed_story {
    struct sim sim;
    struct workload w;
    struct tracked_key tracked_keys[3];
    struct listing listing;
};

static void story_op(struct listed_story *s, uint32_t key, uint64_t value, uint64_t counter,
                     enum history_result end)
{
    size_t op = history_begin(&s->w.history, key, 0, HISTORY_WRITE, value);
    s->sim.now_ns += 10;
    history_end(&s->w.history, op, end, 0,
                (struct version){.counter = counter, .writer = counter != 0});
    s->sim.now_ns += 10;
}

static void story_open(struct listed_story *s)
{
    memset(s, 0, sizeof *s);
    sim_init(&s->sim, 1, false);
    s->w.sim = &s->sim;
    s->w.tracked_keys = s->tracked_keys;
    s->w.tracked_count = 3;
    history_init(&s->w.history, &s->sim);
    for (uint32_t i = 0; i < 3; i++)
        s->tracked_keys[i] = (struct tracked_key){
            .bytes = {(uint8_t)('a' + i)}, .len = 1, .history_key = history_key(&s->w.history)};
    story_op(s, 0, 1, 10, HISTORY_OK);
    story_op(s, 1, 2, 10, HISTORY_OK);
    story_op(s, 1, 0, 20, HISTORY_OK);
    story_op(s, 2, 3, 10, HISTORY_OK);
    story_op(s, 2, 0, 20, HISTORY_IN_DOUBT);
    s->listing = (struct listing){.w = &s->w, .begun_ns = s->sim.now_ns, .page_ns = s->sim.now_ns};
    s->sim.now_ns += 10;
}

static void story_listed(struct listed_story *s, const char *key, uint64_t counter)
{
    struct kho_result r = {.key = key, .key_len = 1, .version = {.counter = counter, .writer = 1}};
    listing_add(&s->listing, &r);
}

static void story_check(struct listed_story *s, const char *failure)
{
    if (!s->sim.failed)
        listing_check(&s->listing);
    if (failure == NULL ? s->sim.failed : strstr(s->sim.failure, failure) == NULL)
        fail_msg("expected '%s', got '%s'", failure != NULL ? failure : "", s->sim.failure);
    listing_fini(&s->listing);
    history_fini(&s->w.history);
    sim_fini(&s->sim);
}

/* Correct listings pass. The check reports a key that is missing, duplicated, stale, deleted, or
 * from another collection. */
static void test_listings(void **state)
{
    (void)state;
    struct listed_story s;
    story_open(&s);
    story_listed(&s, "a", 10);
    story_check(&s, NULL);
    story_open(&s);
    story_listed(&s, "a", 10);
    story_listed(&s, "c", 10);
    story_check(&s, NULL);
    story_open(&s);
    story_listed(&s, "c", 10);
    story_check(&s, "does not return key 0");
    story_open(&s);
    s.listing.damaged = 1;
    story_check(&s, NULL);
    story_open(&s);
    story_listed(&s, "a", 10);
    story_listed(&s, "a", 10);
    story_check(&s, "2 times");
    story_open(&s);
    story_listed(&s, "a", 9);
    story_check(&s, "before its page");
    story_open(&s);
    story_listed(&s, "a", 10);
    story_listed(&s, "b", 20);
    story_check(&s, "deleted");
    /* A key that is put again during the listing may appear. */
    story_open(&s);
    story_op(&s, 1, 4, 30, HISTORY_OK);
    story_listed(&s, "a", 10);
    story_listed(&s, "b", 30);
    story_check(&s, NULL);
    /* A key that is deleted during the listing may be missing. */
    story_open(&s);
    story_op(&s, 0, 0, 30, HISTORY_OK);
    story_check(&s, NULL);
    story_open(&s);
    s.tracked_keys[0].in_events = true;
    story_listed(&s, "a", 10);
    story_check(&s, "another collection");
}

/* Lists "a" while its key is unknown, as that of an append is until the append ends. A feed has
 * already delivered the record, so the listing must return it. */
static void story_open_with_append(struct listed_story *s, unsigned times, uint64_t counter)
{
    story_open(s);
    history_observe(&s->w.history, 0, HISTORY_FEED, 0, 1, (struct version){10, 1});
    s->sim.now_ns += 10;
    s->listing.begun_ns = s->listing.page_ns = s->w.history.ops[0].ended_ns = s->sim.now_ns;
    s->w.tracked_count = 0;
    for (unsigned i = 0; i < times; i++)
        story_listed(s, "a", counter);
    s->w.tracked_count = 3;
}

/* A record is checked like any other if its key becomes known only after its page (seed 21759). */
static void test_listing_before_append_ends(void **state)
{
    (void)state;
    struct listed_story s;
    story_open_with_append(&s, 1, 10);
    story_check(&s, NULL);
    story_open_with_append(&s, 0, 10);
    story_listed(&s, "z", 10);
    story_check(&s, "does not return key 0");
    story_open_with_append(&s, 2, 10);
    story_check(&s, "2 times");
    story_open_with_append(&s, 1, 10);
    story_listed(&s, "a", 10);
    story_check(&s, "2 times");
    story_open_with_append(&s, 1, 9);
    story_check(&s, "before its page");
}

/* --- Histories -------------------------------------------------------------------------------- */

/* This history is linearizable, but to find its order the checker must backtrack and must not
 * confuse different search states. After one read is changed to an older value, it is no longer
 * linearizable. */
static void test_order(void **state)
{
    static const struct {
        char kind;
        uint16_t value, version;
        uint32_t begun_us, ended_us;
    } rows[] = {
        {'r', 0, 0, 80729, 102250},      {'w', 6, 1, 108777, 177812},
        {'w', 7, 2, 108777, 177812},     {'r', 7, 2, 216713, 221967},
        {'r', 7, 2, 230043, 239445},     {'r', 7, 2, 230043, 239445},
        {'r', 7, 2, 241954, 306650},     {'r', 7, 2, 307917, 311389},
        {'w', 20, 3, 329989, 387058},    {'r', 20, 3, 388023, 392375},
        {'w', 42, 4, 393640, 408484},    {'r', 42, 4, 476694, 481519},
        {'r', 42, 4, 514320, 520128},    {'r', 42, 4, 514320, 520128},
        {'r', 42, 4, 601406, 608535},    {'r', 42, 4, 601406, 608535},
        {'r', 42, 4, 601769, 611942},    {'r', 42, 4, 624382, 630358},
        {'r', 42, 4, 630338, 634161},    {'w', 88, 5, 706253, 718914},
        {'w', 91, 6, 727586, 757715},    {'r', 88, 5, 731272, 741010},
        {'r', 91, 6, 776174, 780713},    {'r', 91, 6, 776174, 780713},
        {'w', 101, 7, 787970, 885516},   {'w', 102, 10, 799651, 913211},
        {'w', 104, 11, 799651, 913211},  {'w', 108, 8, 812070, 834891},
        {'w', 110, 9, 812070, 834891},   {'r', 110, 9, 833071, 903813},
        {'r', 110, 9, 835918, 840171},   {'r', 110, 9, 847587, 857315},
        {'r', 110, 9, 865442, 903813},   {'r', 104, 11, 941478, 965908},
        {'r', 104, 11, 963664, 968048},  {'r', 104, 11, 963664, 968048},
        {'w', 131, 12, 985394, 1057027}, {'r', 131, 12, 6861666, 6866144},
    };
    struct history_op ops[KHO_COUNT_OF(rows)] = {0};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(rows); i++)
        ops[i] = (struct history_op){
            .kind = rows[i].kind == 'w' ? HISTORY_WRITE : HISTORY_READ,
            .result = HISTORY_OK,
            .value = rows[i].value,
            .begun_ns = rows[i].begun_us * SIM_US,
            .ended_ns = rows[i].ended_us * SIM_US,
            .version = {.counter = rows[i].version, .writer = rows[i].version != 0}};
    assert_int_equal(check_linearizable(ops, KHO_COUNT_OF(rows)), CHECK_OK);
    assert_int_equal(ops[KHO_COUNT_OF(rows) - 1].kind, HISTORY_READ);
    ops[KHO_COUNT_OF(rows) - 1].value = rows[KHO_COUNT_OF(rows) - 3].value;
    assert_int_equal(check_linearizable(ops, KHO_COUNT_OF(rows)), CHECK_VIOLATED);
}

/* --- Conditions ------------------------------------------------------------------------------- */

/* These continue the story above, in which the key 0 has the value 1 with the version 10. */

static struct version version_at(uint64_t counter)
{
    return (struct version){.counter = counter, .writer = counter != 0};
}

/* Begins a write of the key 0. It expects the version `expected`, or absence if that is 0. */
static size_t story_begin_if(struct listed_story *s, uint64_t value, uint64_t expected)
{
    size_t op = history_begin(&s->w.history, 0, 0, HISTORY_WRITE, value);
    s->w.history.ops[op].condition = expected != 0 ? KHO_IF_VERSION : KHO_IF_ABSENT;
    s->w.history.ops[op].if_version = version_at(expected);
    return op;
}

static void story_end_op(struct listed_story *s, size_t op, enum history_result end,
                         uint64_t counter)
{
    s->sim.now_ns += 10;
    history_end(&s->w.history, op, end, 0, version_at(counter));
    s->sim.now_ns += 10;
}

static void story_changed(struct listed_story *s, uint64_t expected, uint64_t current)
{
    size_t op = story_begin_if(s, 99, expected);
    story_end_op(s, op, HISTORY_NO_EFFECT, 0);
    history_changed(&s->w.history, op, version_at(current));
    s->sim.now_ns += 10;
}

static void story_get(struct listed_story *s, uint32_t key, uint64_t value, uint64_t counter)
{
    history_observe(&s->w.history, key, 0, s->sim.now_ns, value, version_at(counter));
    s->sim.now_ns += 10;
}

static void story_check_history(struct listed_story *s, const char *failure)
{
    check_history(&s->w.history);
    if (failure == NULL ? s->sim.failed : strstr(s->sim.failure, failure) == NULL)
        fail_msg("expected '%s', got '%s'", failure != NULL ? failure : "", s->sim.failure);
    history_fini(&s->w.history);
    sim_fini(&s->sim);
}

/* A write may be applied only while its condition holds. */
static void test_conditions(void **state)
{
    (void)state;
    struct listed_story s;
    for (int second_wins = 0; second_wins < 2; second_wins++) {
        story_open(&s);
        size_t first = story_begin_if(&s, 4, 10), second = story_begin_if(&s, 5, 10);
        story_end_op(&s, first, HISTORY_OK, 30);
        story_end_op(&s, second, second_wins ? HISTORY_OK : HISTORY_IN_DOUBT, 40);
        story_check_history(&s, second_wins ? "two successors" : NULL);
    }
    story_open(&s);
    story_op(&s, 0, 4, 20, HISTORY_OK);
    story_end_op(&s, story_begin_if(&s, 5, 10), HISTORY_OK, 30);
    story_check_history(&s, "had changed");
    story_open(&s);
    story_end_op(&s, story_begin_if(&s, 4, 11), HISTORY_OK, 30);
    story_check_history(&s, "not linearizable");
    /* A deleted key has no version that a condition could match. */
    story_open(&s);
    story_op(&s, 0, 0, 20, HISTORY_OK);
    story_end_op(&s, story_begin_if(&s, 4, 20), HISTORY_OK, 30);
    story_check_history(&s, "not linearizable");
    /* One delete in doubt explains one creation, but not two. */
    for (uint64_t creations = 1; creations <= 2; creations++) {
        story_open(&s);
        story_op(&s, 0, 0, 0, HISTORY_IN_DOUBT);
        for (uint64_t i = 0; i < creations; i++)
            story_end_op(&s, story_begin_if(&s, 4 + i, 0), HISTORY_OK, 30 + i);
        story_check_history(&s, creations == 1 ? NULL : "not linearizable");
    }
    /* A write in doubt must not surface once its condition is false. */
    story_open(&s);
    story_end_op(&s, story_begin_if(&s, 4, 10), HISTORY_IN_DOUBT, 0);
    story_op(&s, 0, 5, 20, HISTORY_OK);
    story_get(&s, 0, 5, 20);
    story_get(&s, 0, 4, 30);
    story_check_history(&s, "not linearizable");
}

/* A write that keeps the record's age is visible only with the next version. */
static void test_kept_age(void **state)
{
    (void)state;
    struct listed_story s;
    for (uint32_t writer = 2; writer <= 3; writer++) {
        story_open(&s);
        size_t op = story_begin_if(&s, 4, 10);
        s.w.history.ops[op].keeps_age = true;
        story_end_op(&s, op, HISTORY_IN_DOUBT, 0);
        history_observe(&s.w.history, 0, 0, s.sim.now_ns, 4, (struct version){10, writer});
        story_check_history(&s, writer == 2 ? NULL : "has not kept the record's age");
    }
}

/* KHO_ECHANGED must report a current version that does not meet the condition. */
static void test_changed(void **state)
{
    static const struct {
        uint64_t expected, current;
        bool put_in_doubt;
        const char *failure;
    } rows[] = {{0, 20, false, NULL},
                {10, 20, false, NULL},
                {10, 30, true, NULL},
                {10, 30, false, "not linearizable"},
                {20, 20, false, "meets its condition"},
                {0, 0, false, "meets its condition"},
                {20, 10, false, "but a later read"},
                {20, 0, false, "never deleted"}};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(rows); i++) {
        struct listed_story s;
        story_open(&s);
        story_op(&s, 0, 4, 20, HISTORY_OK);
        if (rows[i].put_in_doubt)
            story_op(&s, 0, 5, 0, HISTORY_IN_DOUBT);
        story_changed(&s, rows[i].expected, rows[i].current);
        story_check_history(&s, rows[i].failure);
    }
}

/* A verdict on a write in doubt must be true, and a version never passes to another write. */
static void test_verdicts(void **state)
{
    static const struct {
        enum history_result verdict;
        uint64_t value, version; /* of a later get */
        const char *failure;
    } rows[] = {{HISTORY_OK, 4, 20, NULL},
                {HISTORY_NO_EFFECT, 1, 10, NULL},
                {HISTORY_NO_EFFECT, 4, 20, "is visible"},
                {HISTORY_OK, 1, 10, "but a later read"},
                {HISTORY_OK, 4, 30, "changed its version"}};
    struct listed_story s;
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(rows); i++) {
        story_open(&s);
        size_t op = story_begin_if(&s, 4, 10);
        story_end_op(&s, op, HISTORY_IN_DOUBT, 20);
        story_end_op(&s, op, rows[i].verdict, 20);
        story_get(&s, 0, rows[i].value, rows[i].version);
        story_check_history(&s, rows[i].failure);
    }
    story_open(&s);
    story_op(&s, 1, 0, 20, HISTORY_OK);
    story_check_history(&s, "version of another write");
}

/* --- Feeds ------------------------------------------------------------------------------------ */

/* Plays one step of a feed's story. A lowercase letter is the delivery of a change, and an
 * uppercase letter is another client's call. */
static void feed_step(struct listed_story *s, struct feed_check *check, char step, uint32_t *part)
{
    static const struct {
        uint32_t key;
        uint64_t value, counter;
    } changes[] = {{0, 1, 10}, {1, 0, 20}, {2, 3, 10}, {0, 4, 30}, {2, 0, 20}, {1, 0, 40}};
    s->sim.now_ns += 10;
    if (step >= 'a' && step <= 'f')
        feed_check_change(check, *part, changes[step - 'a'].key, changes[step - 'a'].value,
                          version_at(changes[step - 'a'].counter));
    else if (step == 'D' || step == 'N') /* the write of 'd' is applied, or not */
        story_op(s, 0, 4, 30, step == 'D' ? HISTORY_OK : HISTORY_NO_EFFECT);
    else if (step == 'F') /* the delete of 'f' is applied */
        story_op(s, 1, 0, 40, HISTORY_OK);
    else if (step == 'C' || step == 'E') /* a get returns 'c' or 'e' */
        story_get(s, 2, step == 'C' ? 3 : 0, step == 'C' ? 10 : 0);
    else if (step == '(')
        feed_check_request(check, *part);
    else if (step == ')' || step == ',') /* a page ends, and with ')' also its round */
        feed_check_page(check, *part, step == ')');
    else if (step == '+')
        feed_check_store(check, *part);
    else if (step == '<')
        feed_check_resume(check, *part);
    else if (step == '=')
        feed_check_equal(check);
    else if (step == '@')
        feed_check_start(check, *part, true);
    else
        *part = (uint32_t)(step - '0');
}

/* Correct feeds pass. The check reports a change that is missing, goes backwards, is not chosen or
 * comes from two parts, and a copy that ends up different. */
static void test_feeds(void **state)
{
    static const struct {
        uint32_t parts;
        const char *steps, *failure;
    } rows[] = {{1, "(ab,(c)C=", NULL},
                {1, "(bc)", "misses key 0"},
                {1, "(ac)", NULL}, /* the first round omits earlier deletes (R9.6) */
                {1, "(ac)F(f)", NULL},
                {1, "(ac)F()", "misses key 1"},
                {1, "(abcD)(d)", NULL},
                {1, "(abc)D()", "misses key 0"},
                {1, "(abc)+D(d)<(d)", NULL},
                {1, "(abc)+D(d)<()", "misses key 0"},
                {1, "(a,+Dd<a", "goes backwards"},
                {1, "(abcNd)", "is visible"},
                {1, "(abe)C", "but a later read"},
                {1, "(abc)E=", "copy of key 2"},
                {1, "@()D(d)", NULL},
                {1, "@()D()", "misses key 0"},
                {2, "(a)1(bc)", NULL},
                {2, "(c)1(b)", "misses key 0"},
                {2, "(a)1(c)F0()1()", "misses key 1"},
                {2, "(a)1(abc)", "in the parts 0 and 1"}};
    static struct cluster without_nodes;
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(rows); i++) {
        struct listed_story s;
        struct feed_check check;
        uint32_t part = 0;
        story_open(&s);
        s.w.cluster = &without_nodes;
        feed_check_init(&check, &s.w, false, rows[i].parts);
        for (const char *step = rows[i].steps; *step != '\0'; step++)
            feed_step(&s, &check, *step, &part);
        feed_check_fini(&check);
        story_check_history(&s, rows[i].failure);
    }
}

/* Only a purge watermark at or after a cursor justifies KHO_ECURSOR. */
static void test_cursor_expiry(void **state)
{
    (void)state;
    assert_true(consumers_cursor_may_expire(999, false, version_counter_at(1000)));
    assert_false(consumers_cursor_may_expire(1001, false, version_counter_at(1000)));
    assert_false(consumers_cursor_may_expire(0, true, version_counter_at(1000)));
    assert_false(consumers_cursor_may_expire(0, false, 0));
}

/* --- Map changes ------------------------------------------------------------------------------ */

/* Two admin calls drop and create the same collection, and the final map contains it. The check
 * must fail if the last call was certainly the drop. It must also fail if two different maps have
 * the same epoch. */
static void test_map_changes(void **state)
{
    static const struct {
        /* What the first call does: 0 drops, 1 creates. It runs from 2 s to 4 s and succeeds. */
        uint32_t value;
        /* When the second call, which does the opposite, runs. ended_s is 0 if it is in doubt. */
        uint64_t begun_s, ended_s;
        bool missing;
    } rows[] = {{0, 3, 5, false}, {0, 3, 0, false}, {0, 5, 0, false},
                {0, 1, 1, true},  {1, 1, 1, false}, {1, 5, 6, true}};
    struct run *run = run_begin();
    struct map map, other;
    (void)state;
    assert_int_equal(map_decode(run->w.cluster->map, run->w.cluster->map_len, &map), 0);
    for (size_t i = 0; i < KHO_COUNT_OF(rows); i++) {
        struct sim sim;
        struct map_changes d;
        sim_init(&sim, 1, false);
        map_changes_init(&d, &sim);
        for (uint32_t k = 0; k < 2; k++) {
            sim.now_ns = (k == 0 ? 2 : rows[i].begun_s) * SIM_S;
            uint64_t call = map_changes_begin(&d);
            map_changes_add(&d, MAP_FIELD_COLLECTION, "records", rows[i].value ^ k);
            sim.now_ns = (k == 0 ? 4 : rows[i].ended_s) * SIM_S;
            if (sim.now_ns != 0)
                map_changes_succeeded(&d, call);
        }
        map_changes_check(&d, &map, true);
        assert_int_equal(sim.failed, rows[i].missing);
        sim.failed = false;
        other = map;
        other.epoch++;
        map_changes_check(&d, &other, false);
        map_changes_check(&d, &map, false);
        assert_false(sim.failed);
        other.hash++;
        map_changes_check(&d, &other, false);
        assert_true(sim.failed);
        map_changes_fini(&d);
        sim_fini(&sim);
    }
    run_end(run);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_lost_record),
        cmocka_unit_test(test_lost_before_repair),
        cmocka_unit_test(test_wrong_values),
        cmocka_unit_test(test_valid_block_with_invalid_record),
        cmocka_unit_test(test_digests),
        cmocka_unit_test(test_votes),
        cmocka_unit_test(test_listings),
        cmocka_unit_test(test_listing_before_append_ends),
        cmocka_unit_test(test_order),
        cmocka_unit_test(test_map_changes),
        cmocka_unit_test(test_wrong_lineage),
        cmocka_unit_test(test_conditions),
        cmocka_unit_test(test_kept_age),
        cmocka_unit_test(test_changed),
        cmocka_unit_test(test_verdicts),
        cmocka_unit_test(test_feeds),
        cmocka_unit_test(test_cursor_expiry),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
