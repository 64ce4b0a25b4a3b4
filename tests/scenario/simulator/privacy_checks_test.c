/* privacy_checks_test.c: each check of encryption, auditing and erasure fails when it should. The
 * tests share one run without faults, which passes all checks, and show the checks what they must
 * report. */
#include "node/store/format/segment.h"
#include "tests/sim/check/medium_check.h"
#include "tests/sim/cluster/cluster_internal.h"
#include "tests/sim/disk/disk_internal.h"
#include "tests/sim/privacy/audit_check.h"
#include "tests/sim/privacy/encryption_check.h"
#include "tests/sim/privacy/erasure_check.h"
#include "tests/sim/privacy/privacy.h"
#include "tests/sim/workload/workload.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static struct sim sim;
static struct workload workload, *const w = &workload;
static struct node *node; /* a replica of every partition */

static int run_end(void **state)
{
    (void)state;
    workload_fini(w);
    sim_fini(&sim);
    return 0;
}

static void run_without_faults(uint64_t seed)
{
    struct limits limits = {
        .calls_max = 100, .rounds_max = 1, .security = RUN_SECURITY_ON, .keep_running = true};
    for (int i = 0; i < SIM_FAULT_COUNT; i++)
        limits.fault_disabled[i] = true;
    sim_init(&sim, seed, false);
    workload_run_limited(w, &sim, &limits);
    assert_string_equal(sim.failure, "");
}

/* Takes the first seed of three nodes that erases something, and whose map lists the auditor. */
static int run_begin(void **state)
{
    for (uint64_t seed = 1; seed < 50; seed++) {
        run_without_faults(seed);
        node = &w->cluster->nodes[0];
        if (w->checked.erased > 0 && w->plan.lists_auditor && w->cluster->options.nodes == 3)
            return 0;
        (void)run_end(state);
    }
    return -1;
}

/* Checks that the simulation has failed with a message that contains `part`, and clears the
 * failure. */
static void expect_failed(const char *part)
{
    if (!sim.failed || strstr(sim.failure, part) == NULL)
        fail_msg("expected '%s', got '%s'", part, sim.failure);
    sim.failed = false;
    sim.failure[0] = '\0';
}

static void restart(void)
{
    node_kill(node);
    node_start(node);
    assert_true(node_wait_serving(node, 60 * SIM_S));
}

/* --- Encryption ------------------------------------------------------------------------------- */

static void test_checks_ran(void **state)
{
    (void)state;
    assert_true(w->checked.nonces > 0 && w->checked.images > 0);
    assert_true(w->checked.audited > 100 && w->checked.receipts > 0);
    assert_int_equal(w->checked.audit_dropped, 0);
}

/* A nonce may repeat only with another key. */
static void test_nonces(void **state)
{
    (void)state;
    const struct cipher_key keys[] = {{"one data key"}, {"another data key"}};
    encryption_check_text(w, &(struct cipher_text){.key = &keys[0], .nonce = {7}});
    encryption_check_text(w, &(struct cipher_text){.key = &keys[1], .nonce = {7}});
    assert_string_equal(sim.failure, "");
    encryption_check_text(w, &(struct cipher_text){.key = &keys[0], .nonce = {7}});
    expect_failed("the same key and nonce");
}

static void expect_image_reveals(const void *bytes, size_t len, const char *what)
{
    const struct file_name name = {.kind = FILE_MAP};
    uint8_t before[64];
    assert_int_equal(vdisk_peek(node->disk, name, 251, before, len), len);
    assert_true(vdisk_poke_unmarked(node->disk, name, 251, bytes, len));
    encryption_check_image(w, node);
    expect_failed(what);
    assert_true(vdisk_poke_unmarked(node->disk, name, 251, before, len));
}

/* The search finds each kind of secret, at an odd offset and in any file. */
static void test_image(void **state)
{
    (void)state;
    const struct tracked_key *key = &w->tracked_keys[0];
    uint8_t tombstone[40] = {0};
    struct key_hash hash;
    (void)medium_locate(w, 1, key->bytes, key->len, &hash);
    memcpy(tombstone + 8, key->bytes, key->len);
    expect_image_reveals(tombstone, sizeof tombstone, "the key of a record");
    expect_image_reveals(&hash.high, sizeof hash.high, "a fingerprint");
    expect_image_reveals(&w->value_hashes[1], sizeof w->value_hashes[1], "a content hash");
    expect_image_reveals("kho kho kho kho ", 16, "a value");
    expect_image_reveals(&node->keyring.keys[0].key, CIPHER_KEY_SIZE, "a master key");
    encryption_check_image(w, node);
    assert_false(w->sim->failed);
}

/* A node without its master key may read, but must neither write nor serve. */
static void test_wrong_key(void **state)
{
    (void)state;
    node->wrong_keyring = &(struct keyring){0};
    shard_check_disk_op(&node->shards[0], &(struct op){.kind = OP_READ});
    assert_string_equal(sim.failure, "");
    shard_check_disk_op(&node->shards[0], &(struct op){.kind = OP_UNLINK});
    expect_failed("changes a file");
    shard_check_start(&node->shards[0], SHARD_SERVING);
    expect_failed("serves although it lacks the master key");
    node->wrong_keyring = NULL;
}

/* --- The audit log ---------------------------------------------------------------------------- */

/* Makes up a response that the shard has not logged. */
static void respond_unlogged(void)
{
    const struct access access = {.kind = AUDIT_KEYS,
                                  .request_ns = sim.now_ns,
                                  .response_ns = sim.now_ns,
                                  .response_ms = UINT64_MAX};
    audit_check_expect(w, &node->shards[0], &access);
}

/* Only a crash within the window excuses a missing entry. */
static void test_missing_entries(void **state)
{
    (void)state;
    respond_unlogged();
    privacy_run_end(w);
    expect_failed("its process did not crash");

    respond_unlogged();
    cluster_run(w->cluster, SIM_S);
    restart();
    privacy_run_end(w);
    expect_failed("too long before the crash");

    respond_unlogged();
    restart();
    privacy_run_end(w);
    assert_string_equal(sim.failure, "");
}

/* A suspended process cannot write its log, but it must not go on responding either. */
static void test_wide_window(void **state)
{
    (void)state;
    node_pause(node, 10 * SIM_S);
    respond_unlogged();
    cluster_run(w->cluster, SIM_S);
    respond_unlogged();
    restart();
    privacy_run_end(w);
    expect_failed("more than its window");
}

/* Signs a block without entries, and shows it to the check. It may be altered after the signing. */
static void block_show(uint64_t sequence, const uint8_t *previous, bool alter, uint8_t *ret_hash)
{
    uint8_t block[AUDIT_BLOCK_MIN];
    struct audit_header header = {.length = sizeof block,
                                  .cluster = w->cluster->id,
                                  .incarnation = node->incarnation,
                                  .sequence = sequence};
    memcpy(header.previous, previous, sizeof header.previous);
    memcpy(header.node_key, node->crypto->node_key, sizeof header.node_key);
    audit_header_encode(&header, block);
    assert_int_equal(audit_block_sign(node->crypto, block, sizeof block, ret_hash), 0);
    block[56] ^= alter;
    audit_check_blocks(w, &node->incarnation, 0, block, sizeof block);
}

static void test_chain(void **state)
{
    (void)state;
    uint8_t hash[CRYPTO_DIGEST_SIZE] = {0};
    uint64_t next = audit_check_next(w, &node->incarnation, 0);
    block_show(next, hash, true, hash);
    expect_failed("is not signed with the node key");
    block_show(next - 1, hash, false, hash);
    expect_failed("has been replaced");
    block_show(next, hash, false, hash);
    expect_failed("does not continue the chain");
    block_show(next + 1, hash, false, hash);
    expect_failed("freed although the listed auditor lacks them");
    audit_check_unreadable(w, &node->incarnation, 0, next);
    expect_failed("no fault has damaged");
}

/* Shows the check a block in which one client looks up one key `count` times, 1 ms apart. The block
 * follows one that the auditor has given up. */
static void lookups_show(const struct audit_client *client, uint64_t time_ms, uint32_t count)
{
    uint8_t block[1024], *at = block + AUDIT_HEADER;
    struct audit_header header = {.cluster = w->cluster->id,
                                  .incarnation = node->incarnation,
                                  .sequence = audit_check_next(w, &node->incarnation, 0) + 1,
                                  .time_ms = time_ms};
    block_show(header.sequence - 1, header.previous, true, header.previous);
    expect_failed("is not signed with the node key");
    audit_check_unreadable(w, &node->incarnation, 0, header.sequence - 1);
    expect_failed("no fault has damaged");
    cluster_run(w->cluster, SIM_MS); /* so that no later response can have been in that block */
    memcpy(header.node_key, node->crypto->node_key, sizeof header.node_key);
    audit_entry_encode(&(struct audit_entry){.kind = AUDIT_CLIENT, .body_len = AUDIT_CLIENT_SIZE},
                       at);
    audit_client_encode(client, at + AUDIT_ENTRY_HEADER);
    at += AUDIT_ENTRY_HEADER + AUDIT_CLIENT_SIZE;
    for (uint32_t i = 0; i < count; i++, at += AUDIT_ENTRY_HEADER + AUDIT_KEY_SIZE) {
        const struct audit_entry entry = {.kind = AUDIT_KEYS,
                                          .action = AUDIT_ACTION_PROBE,
                                          .collection = 1,
                                          .after_ms = (int32_t)i,
                                          .body_len = AUDIT_KEY_SIZE};
        audit_entry_encode(&entry, at);
        audit_key_encode(&(struct audit_key){.outcome = AUDIT_OK}, at + AUDIT_ENTRY_HEADER);
    }
    header.length = (uint32_t)(at - block) + CRYPTO_NODE_SIGNATURE_SIZE;
    audit_header_encode(&header, block);
    assert_int_equal(audit_block_sign(node->crypto, block, header.length, header.previous), 0);
    audit_check_blocks(w, &node->incarnation, 0, block, header.length);
    audit_check_collected(w, &node->shards[0], sim.now_ns);
}

/* Returns a response, sent now, that fits the first two entries of lookups_show(). */
static struct access lookup_response(const struct audit_client *client, uint64_t time_ms)
{
    return (struct access){.client = responses_client_id(client),
                           .kind = AUDIT_KEYS,
                           .outcomes = 1 << AUDIT_OK,
                           .actions = 1 << AUDIT_ACTION_PROBE,
                           .collection = 1,
                           .request_ns = sim.now_ns,
                           .response_ns = sim.now_ns,
                           .request_ms = time_ms,
                           .response_ms = time_ms + 1};
}

/* A slow response fits both entries and chooses first. It must leave the earlier one to the
 * response that fits no other. A third response still gets no entry. */
static void test_matching(void **state)
{
    (void)state;
    const struct audit_client client = {.role = KHO_ROLE_ADMIN, .name = "nobody"};
    for (uint64_t responses = 2; responses <= 3; responses++) {
        uint64_t time_ms = 1000 * responses;
        lookups_show(&client, time_ms, 2);
        struct access access = lookup_response(&client, time_ms);
        audit_check_expect(w, &node->shards[0], &access);
        access.outcomes |= 1 << AUDIT_FAILED;
        access.response_ms = time_ms;
        for (uint64_t i = 1; i < responses; i++)
            audit_check_expect(w, &node->shards[0], &access);
        audit_check_verdict(w);
        assert_int_equal(sim.failed, responses == 3);
    }
    expect_failed("lacks a response");
}

/* A response whose entry was dropped also fits the entry of a later, equal request, and is
 * matched first. The later response must get that entry. A third response fits neither an entry nor
 * the hole, so the check fails. */
static void test_matching_after_hole(void **state)
{
    (void)state;
    const struct audit_client client = {.role = KHO_ROLE_ADMIN, .name = "somebody"};
    for (uint64_t responses = 2; responses <= 3; responses++) {
        uint64_t time_ms = 1000 * responses, dropped = w->checked.audit_dropped;
        struct access access = lookup_response(&client, time_ms);
        audit_check_expect(w, &node->shards[0], &access);
        lookups_show(&client, time_ms, 1);
        access = lookup_response(&client, time_ms);
        for (uint64_t i = 1; i < responses; i++)
            audit_check_expect(w, &node->shards[0], &access);
        audit_check_verdict(w);
        assert_int_equal(sim.failed, responses == 3);
        assert_int_equal(w->checked.audit_dropped, dropped + 1);
    }
    expect_failed("lacks a response");
}

/* --- Erasure ---------------------------------------------------------------------------------- */

/* A misdirected write is excused only in the file that it hit, and only without its own segment. */
static void test_orphaned_write(void **state)
{
    (void)state;
    static const uint8_t zeros[4096];
    _Alignas(4096) uint8_t commit[4096] = "....the value";
    const struct file_name first = {.kind = FILE_SEGMENT, .id = 1};
    const struct file_name second = {.kind = FILE_SEGMENT, .id = 2};
    struct vdisk *disk = vdisk_create(&sim, "spare", sizeof commit, NULL, NULL);
    commit[sizeof commit - 1] = 1;
    vdisk_put_file(disk, first, commit, sizeof commit);
    vdisk_put_file(disk, second, zeros, sizeof zeros);
    kho_store32(commit, COMMIT_MAGIC);
    struct op op = {.data = commit, .len = sizeof commit};
    const struct io io = {.op = &op, .submitted_op = op, .bytes = commit};
    vdisk_faults(disk)->misdirected_write = 1000000;
    for (int i = 0; i < 20; i++) /* those that hit the empty file count as lost */
        (void)vdisk_write(disk, &io, dir_find(&disk->medium.visible, second));
    assert_false(vdisk_holds_orphaned_write(disk, first, commit + 4, 8));
    vdisk_unlink(disk, second);
    assert_true(vdisk_holds_orphaned_write(disk, first, commit + 4, 8));
    assert_false(vdisk_holds_orphaned_write(disk, first, (const uint8_t *)"another", 8));
    assert_false(vdisk_holds_orphaned_write(disk, second, commit + 4, 8));
    vdisk_destroy(disk);
}

/* A value is found although it is compressed and encrypted, and also on a disk that has left. */
static void test_erased_values(void **state)
{
    (void)state;
    uint8_t value[3000] = {0};
    struct call_result put = {0};
    struct sim_client *admin = &w->cluster->clients[cluster_client_add(w->cluster)];
    const struct kho_item item = {
        .key = "x/y", .key_len = 3, .value = value, .value_len = sizeof value};
    uint32_t marker = erasure_marker_make(w, value + 1001);
    assert_int_equal(submit_records(&put, admin, CLIENT_PUT, "persons", &item, 1, 10000), 0);
    assert_true(call_result_wait(&put, admin, 60 * SIM_S) && put.results[0].status == 0);
    call_result_fini(&put);
    cluster_run(w->cluster, SIM_S);
    erasure_check_empty(w, node);
    expect_failed("but it holds the value");

    erasure_marker_erased(w, marker);
    erasure_check_writing(w, &node->shards[0], &(struct op){.data = value, .len = sizeof value});
    expect_failed("writes the erased value");

    const struct kho_id incarnation = node->incarnation;
    erasure_declare_destroyed(w, &w->cluster->nodes[1].incarnation);
    erasure_declare_destroyed(w, &w->cluster->nodes[2].incarnation);
    erasure_check_disks(w);
    expect_failed("a data directory of n0 holds the erased value");
    node_kill(node);
    node_wipe(node);
    erasure_check_disks(w);
    expect_failed("a data directory of n0 holds the erased value");
    erasure_declare_destroyed(w, &incarnation);
    erasure_check_disks(w);
    assert_string_equal(sim.failure, "");
}

/* The workload makes erasures skip segments, so the search of the disks covers that. This test
 * replaces the shared run. */
static void test_segments_are_skipped(void **state)
{
    for (uint64_t seed = 1; seed < 50 && w->checked.segments_skipped == 0; seed++) {
        (void)run_end(state);
        run_without_faults(seed);
    }
    assert_true(w->checked.segments_skipped > 0 && w->checked.erased > 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_checks_ran),
        cmocka_unit_test(test_nonces),
        cmocka_unit_test(test_image),
        cmocka_unit_test(test_wrong_key),
        cmocka_unit_test(test_missing_entries),
        cmocka_unit_test(test_wide_window),
        cmocka_unit_test(test_chain),
        cmocka_unit_test(test_matching),
        cmocka_unit_test(test_matching_after_hole),
        cmocka_unit_test(test_orphaned_write),
        cmocka_unit_test(test_erased_values),
        cmocka_unit_test(test_segments_are_skipped),
    };
    return cmocka_run_group_tests(tests, run_begin, run_end);
}
