/* encrypted_store_test.c: somebody who has the disk of an encrypted store, but no master key, can
 * neither read its records nor change them unnoticed. The store runs on an in-memory disk. */
#include "node/store/store_internal.h"
#include "tests/lib/fake_cipher.h"
#include "tests/lib/node/forged.h"
#include "tests/lib/node/store_records.h"

enum { OLD_KEY = 1, NEW_KEY = 2, KEYS = 60, LARGE = 100000, NONCES_MAX = 4096 };

static struct fake_cipher g_cipher;

static struct keyring keyring_of(uint64_t first, uint64_t second)
{
    struct keyring keyring = {0};
    if (first != 0)
        fake_keyring_add(&keyring, first);
    if (second != 0)
        fake_keyring_add(&keyring, second);
    return keyring;
}

static int setup_plain(void **state)
{
    setup(state);
    struct rig *rig = *state;
    fake_cipher_init(&g_cipher, 100);
    rig->options.cipher = &g_cipher.cipher;
    rig->options.segment_bytes = 1 << 20;
    rig->options.compact_dead_percent = 50;
    rig->options.footer_entries = 16;
    return 0;
}

static int setup_with_key(void **state)
{
    setup_plain(state);
    ((struct rig *)*state)->options.keyring = keyring_of(OLD_KEY, 0);
    return 0;
}

static struct manifest *manifest_of(const struct rig *rig)
{
    return &rig->store->shared.manifest;
}

static uint32_t length_of(uint32_t number)
{
    return number % 20 == 0 ? LARGE : 100 + number;
}

/* Writes every key, in commits of four records. */
static void put_all(struct rig *rig, uint64_t version)
{
    for (uint32_t i = 0; i < KEYS; i++) {
        put(rig, 1, i, version, length_of(i));
        if (i % 4 == 3)
            rig_run(rig);
    }
    rig_pass(rig, 60);
}

static void check_all(struct rig *rig, uint64_t version)
{
    struct wire_marker marker;
    assert_int_equal(store_phase(rig->store), STORE_READY);
    for (uint32_t i = 0; i < KEYS; i++)
        assert_int_equal(check(rig, 1, i, version, length_of(i)), 0);
    assert_int_equal(store_markers(rig->store, &marker, 1), 0);
}

static void pass_seconds(struct rig *rig, uint32_t seconds)
{
    for (uint32_t i = 0; i < seconds * 10; i++)
        rig_pass(rig, 100);
}

/* --- Reading the disk ------------------------------------------------------------------------- */

static bool on_disk(const struct rig *rig, const void *bytes, size_t len)
{
    return memory_disk_contains(&rig->disk, 0, bytes, len);
}

enum { TRACE_KEY = 1, TRACE_FINGERPRINT = 2, TRACE_VALUE = 4, TRACE_HASH = 8, TRACE_ALL = 15 };

/* Returns the kinds of trace that the files contain of what put_all() wrote. */
static unsigned traces(const struct rig *rig, uint64_t version)
{
    unsigned found = on_disk(rig, "citizen-", 8) ? TRACE_KEY : 0;
    for (uint32_t i = 0; i < KEYS; i += 10) {
        uint8_t fingerprint[8], *value = rig_value(i + version, length_of(i));
        struct kho_id hash = content_hash(value, length_of(i));
        kho_store64(fingerprint, key_fingerprint(rig_key(1, i).hash).high);
        found |= on_disk(rig, fingerprint, sizeof fingerprint) ? TRACE_FINGERPRINT : 0;
        found |= on_disk(rig, value + 36, 16) ? TRACE_VALUE : 0;
        found |= on_disk(rig, hash.bytes, sizeof hash.bytes) ? TRACE_HASH : 0;
        free(value);
    }
    return found;
}

/* Neither records nor secrets are on the disk, after writes, compaction, the scrub and a crash. */
static void the_disk_reveals_nothing(void **state)
{
    struct rig *rig = *state;
    const struct segment *s;
    rig->options.compact_rate = 1 << 30;
    rig->options.scrub_ms = 2000;
    rig_ready(rig);
    put(rig, 1, KEYS, 1, 300); /* compaction must copy this record */
    for (uint64_t version = 1; version <= 8; version++)
        put_all(rig, version);
    pass_seconds(rig, 5);
    assert_true(rig_stat(rig, STAT_compaction_copied_bytes) > 0);
    assert_true(rig->store->scrub.bytes > 0);
    check_all(rig, 8);
    rig_crash(rig);
    check_all(rig, 8);
    assert_int_equal(check(rig, 1, KEYS, 1, 300), 0);
    assert_string_equal(rig->last_event, "");
    assert_int_equal(traces(rig, 8), 0);
    assert_false(on_disk(rig, manifest_of(rig)->map_key.bytes, CIPHER_KEY_SIZE));
    for (uint32_t i = manifest_of(rig)->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest_of(rig), i);
        assert_false(on_disk(rig, s->key.bytes, sizeof s->key.bytes));
    }
    assert_int_equal(rig_stat(rig, STAT_encrypted), 1);
}

struct nonces {
    struct {
        struct cipher_key key;
        uint8_t nonce[CIPHER_NONCE_SIZE];
    } used[NONCES_MAX];
    uint32_t count, repeated_offsets;
};

static void nonce_note(void *argument, const struct cipher_text *text)
{
    struct nonces *nonces = argument;
    for (uint32_t i = 0; i < nonces->count; i++) {
        if (memcmp(&nonces->used[i].key, text->key, sizeof *text->key) != 0)
            continue;
        assert_memory_not_equal(nonces->used[i].nonce, text->nonce, CIPHER_NONCE_SIZE);
        nonces->repeated_offsets += memcmp(nonces->used[i].nonce + 8, text->nonce + 8, 4) == 0;
    }
    assert_true(nonces->count < NONCES_MAX);
    nonces->used[nonces->count].key = *text->key;
    memcpy(nonces->used[nonces->count++].nonce, text->nonce, CIPHER_NONCE_SIZE);
}

/* No key meets a nonce twice: neither in a recycled file, nor where a crash has lost a commit. */
static void no_nonce_repeats(void **state)
{
    static struct nonces nonces;
    struct rig *rig = *state;
    g_cipher.observe = nonce_note;
    g_cipher.argument = &nonces;
    rig->options.compact_rate = 1 << 30;
    rig_ready(rig);
    for (uint64_t version = 1; version <= 16; version++) {
        put_all(rig, version);
        pass_seconds(rig, 1);
    }
    assert_true(rig_stat(rig, STAT_recycled_segments) > 0);
    assert_int_equal(nonces.repeated_offsets, 0);
    rig->hold_commits = true;
    put(rig, 1, 1, 17, 100);
    rig_run(rig);
    rig->hold_commits = false;
    rig_crash(rig);
    put(rig, 1, 1, 18, 100);
    rig_run(rig);
    assert_true(nonces.repeated_offsets > 0);
}

/* --- The master key --------------------------------------------------------------------------- */

static bool changes_a_file(const struct op *op)
{
    bool reads = op->kind == OP_READ || op->kind == OP_CLOSE_FILE ||
                 (op->kind == OP_OPEN && (op->flags & OP_OPEN_CREATE) == 0);
    return !reads;
}

/* Expects a start to fail with this message, without an attempt to change a file. */
static void expect_refusal(struct rig *rig, struct keyring keyring, const char *message)
{
    rig->options.keyring = keyring;
    rig->holds = changes_a_file;
    rig_kill(rig);
    rig->holds = NULL;
    assert_int_equal(store_phase(rig->store), STORE_FAILED);
    assert_int_equal(rig->held_count, 0);
    assert_non_null(strstr(rig->last_event, message));
}

static void a_wrong_key_changes_no_file(void **state)
{
    struct rig *rig = *state;
    struct keyring right = rig->options.keyring;
    const struct file_name leftover = {.kind = FILE_MAP, .temporary = true};
    char message[64];
    rig_ready(rig);
    put_all(rig, 1);
    medium_put(&rig->disk.medium, leftover, NULL, 0);
    snprintf(message, sizeof message, "master key %08x, which was not supplied",
             key_id_short(&right.keys[0].id));
    expect_refusal(rig, keyring_of(NEW_KEY, 0), message);
    expect_refusal(rig, keyring_of(0, 0), message);
    rig->options.keyring = right;
    rig_kill(rig);
    check_all(rig, 1);
}

static bool syncs_the_directory(const struct op *op)
{
    return op->kind == OP_SYNC_DIR;
}

static void expect_manifest_key(struct rig *rig, uint64_t number)
{
    const struct inode *file = memory_disk_file(&rig->disk, FILE_MANIFEST, 0);
    struct keyring keyring = keyring_of(number, 0);
    struct kho_id id;
    assert_int_equal(store_manifest_key_id(file->data, file->size, &id), 1);
    assert_true(kho_id_equal(&id, &keyring.keys[0].id));
    assert_int_equal(rig_stat(rig, STAT_key_id), key_id_short(&id));
    assert_int_equal(rig_stat(rig, STAT_old_key_files), 0);
}

/* The old key counts as needed until a manifest under the new one is durable. */
static void the_master_key_is_rotated(void **state)
{
    struct rig *rig = *state;
    struct keyring both = keyring_of(NEW_KEY, OLD_KEY);
    rig_ready(rig);
    put_all(rig, 1);
    pass_seconds(rig, 1);
    expect_manifest_key(rig, OLD_KEY);
    rig->holds = syncs_the_directory;
    store_set_keyring(rig->store, &both);
    rig_run(rig);
    assert_int_equal(rig_stat(rig, STAT_old_key_files), 1);
    check_all(rig, 1);
    rig->holds = NULL;
    rig_release(rig);
    expect_manifest_key(rig, NEW_KEY);
    rig->options.keyring = keyring_of(NEW_KEY, 0);
    rig_crash(rig);
    check_all(rig, 1);
    /* A start rotates too. */
    rig_stop(rig);
    rig->options.keyring = keyring_of(OLD_KEY, NEW_KEY);
    rig_crash(rig);
    expect_manifest_key(rig, OLD_KEY);
}

static void plain_data_is_refused(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_all(rig, 1);
    expect_refusal(rig, keyring_of(OLD_KEY, 0), "its data directory is not encrypted");
}

/* --- Changing the disk ------------------------------------------------------------------------ */

/* Offsets in the headers of blocks and commits. */
enum { BLOCK_COLLECTION = 52, BLOCK_STORED = 76, BLOCK_HASH = 96, COMMIT_EPOCH = 80 };

/* The last commit of a store that holds two records of 20 bytes, each in its own commit. */
struct target {
    struct inode *file;
    struct identity identity;
    struct commit_header header;
    uint8_t *commit, *block;
};

static struct target target_create(struct rig *rig)
{
    struct kho_id checksum;
    rig_ready(rig);
    for (uint32_t i = 0; i < 2; i++) {
        put(rig, 1, i, 1, 20);
        rig_run(rig);
    }
    struct target t = {.file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1),
                       .identity = manifest_segment_identity(
                           manifest_of(rig), manifest_segment(manifest_of(rig), 0))};
    t.commit = t.file->data + page(1);
    t.block = t.commit + COMMIT_HEADER;
    assert_int_equal(commit_header_decode(t.commit, &t.identity, &t.header, &checksum), 0);
    return t;
}

static void checksum_fix(struct target *t, uint8_t *header)
{
    memcpy(header + FORGE_CHECKSUM, content_hash(header, FORGE_CHECKSUM).bytes, 16);
    file_make_durable(t->file);
}

/* Makes all hashes fit the changed block. The commit's tag covers one of them, and an attacker
 * would need a collision of XXH3 to keep that. The test uses the data key instead. */
static void hashes_fix(struct target *t)
{
    struct kho_id hash = content_hash(t->block + BLOCK_HEADER, kho_load32(t->block + BLOCK_STORED));
    memcpy(t->block + BLOCK_HASH, hash.bytes, 16);
    checksum_fix(t, t->block);
    t->header.headers_hash = (struct kho_id){{0}};
    commit_hash_block_header(&t->header.headers_hash, t->block);
    commit_header_encode(&t->header, &t->identity, t->commit, &hash);
    file_make_durable(t->file);
}

static void change_value(struct target *t)
{
    t->block[BLOCK_HEADER + kho_load32(t->block + BLOCK_STORED) - 1] ^= 1;
    hashes_fix(t);
}

static void expect_marker(struct rig *rig, uint8_t kind)
{
    struct wire_marker marker;
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_int_equal(store_markers(rig->store, &marker, 1), 1);
    assert_int_equal(marker.kind, kind);
}

static void a_read_finds_a_changed_value(void **state)
{
    struct target t = target_create(*state);
    change_value(&t);
    assert_int_equal(check(*state, 1, 1, 1, 20), KHO_EDAMAGED);
    assert_int_equal(check(*state, 1, 0, 1, 20), 0);
}

static void a_read_finds_a_changed_header(void **state)
{
    struct target t = target_create(*state);
    t.block[BLOCK_COLLECTION] = 2;
    hashes_fix(&t);
    assert_int_equal(check(*state, 1, 1, 1, 20), KHO_EDAMAGED);
}

static void a_read_refuses_a_plain_block(void **state)
{
    struct target t = target_create(*state);
    struct block_header header;
    assert_int_equal(block_header_decode(t.block, &t.identity, &header), 0);
    assert_true(block_open(&header, &t.identity, t.block));
    block_header_encode(&header, &OURS, t.block);
    hashes_fix(&t);
    assert_int_equal(check(*state, 1, 1, 1, 20), KHO_EDAMAGED);
}

static void the_scrub_finds_a_changed_value(void **state)
{
    struct rig *rig = *state;
    rig->options.scrub_ms = 2000;
    struct target t = target_create(rig);
    change_value(&t);
    pass_seconds(rig, 4);
    assert_int_equal(rig_stat(rig, STAT_damaged_values), 1);
}

/* Even in the last commit, a bad tag is no torn write. It opens only one marker. */
static void recovery_finds_a_changed_value(void **state)
{
    struct rig *rig = *state;
    struct wire_marker marker;
    struct target t = target_create(rig);
    change_value(&t);
    rig_crash(rig);
    expect_marker(rig, WIRE_MARKER_CORRUPTION);
    assert_int_equal(check(rig, 1, 1, 1, 20), KHO_EUNKNOWN);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, &marker, 1), 0);
}

/* With an older epoch, recovery would discard the commit's records without a marker. */
static void recovery_finds_a_changed_commit(void **state)
{
    struct target t = target_create(*state);
    t.commit[COMMIT_EPOCH] = 0;
    checksum_fix(&t, t.commit);
    rig_crash(*state);
    expect_marker(*state, WIRE_MARKER_SUSPECT);
}

static void recovery_finds_a_changed_footer(void **state)
{
    struct rig *rig = *state;
    struct footer_header footer;
    rig->options.footer_entries = 2;
    struct target t = target_create(rig);
    assert_int_equal(footer_header_decode(t.file->data + page(2), &t.identity, &footer), 0);
    t.file->data[page(2) + FOOTER_HEADER + footer.runs * FOOTER_RUN] ^= 1; /* a fingerprint */
    footer_reseal(t.file, page(2));
    rig_crash(rig);
    expect_marker(rig, WIRE_MARKER_SUSPECT);
    assert_int_equal(check(rig, 1, 0, 1, 20), 0);
}

static void a_changed_manifest_is_refused(void **state)
{
    enum { READMITTED = 104 };
    struct rig *rig = *state;
    XXH128_canonical_t checksum;
    rig_ready(rig);
    rig_stop(rig);
    struct inode *file = memory_disk_file(&rig->disk, FILE_MANIFEST, 0);
    file->data[READMITTED] = 9;
    XXH128_canonicalFromHash(&checksum,
                             XXH3_128bits_withSeed(file->data + 32, kho_load64(file->data + 8) - 32,
                                                   XXH3_64bits(file->data, 16)));
    memcpy(file->data + 16, checksum.digest, 16);
    expect_refusal(rig, rig->options.keyring, "the file 'manifest' is damaged");
}

/* --- The stored map --------------------------------------------------------------------------- */

#define NOT_STORED "the file 'map' is not the one that this node stored last"

static struct inode *map_file(struct rig *rig)
{
    return memory_disk_file(&rig->disk, FILE_MAP, 0);
}

static void install(struct rig *rig, uint64_t epoch)
{
    rig_map_build(rig, epoch, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
}

/* Starts to install a map, and runs until the store waits or has crashed. */
static void start_install(struct rig *rig, uint64_t epoch)
{
    bool done;
    rig_map_build(rig, epoch, 0, 1);
    assert_int_equal(store_map_set(rig->store, rig->map, rig->map_bytes, NULL, 0, rig->now, &done),
                     0);
    rig_run(rig);
}

static bool is_map_op(const struct op *op)
{
    return op->purpose == PURPOSE_ATOMIC_FILE && op->name.kind == FILE_MAP;
}

static void release_all(struct rig *rig)
{
    assert_true(rig->held_count > 0);
    rig->holds = NULL;
    rig_release(rig);
    rig_run(rig);
}

/* A well-formed map is refused if it differs from the stored one, even if its epoch is higher. The
 * right map needs no tag, so another node's copy repairs the file. */
static void a_changed_map_is_refused(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_all(rig, 1);
    for (uint64_t epoch = 1; epoch <= 2; epoch++) {
        rig_map_build(rig, epoch, 1, 1);
        memcpy(map_file(rig)->data, rig->map, rig->map_bytes);
        expect_refusal(rig, rig->options.keyring, NOT_STORED);
    }
    rig_map_build(rig, 1, 0, 1);
    memset(map_file(rig)->data, 0, map_file(rig)->used);
    memcpy(map_file(rig)->data, rig->map, rig->map_bytes);
    rig_kill(rig);
    check_all(rig, 1);
}

/* The power fails at each step of an installation. The shard always starts again. Once it has used
 * the new map, it refuses its own older file, although no record has the new epoch. */
static void an_older_map_is_refused(void **state)
{
    struct rig *rig = *state;
    uint8_t older[4096], newer[sizeof older];
    bool interrupted = true;
    rig_ready(rig);
    for (uint64_t epoch = 2; interrupted; epoch++) {
        assert_int_equal(map_file(rig)->used, sizeof older);
        memcpy(older, map_file(rig)->data, sizeof older);
        rig->crash_at = rig->disk.executed + epoch - 1;
        start_install(rig, epoch);
        interrupted = rig->crashed;
        rig->crash_at = UINT64_MAX;
        if (interrupted) {
            rig_crash(rig);
            install(rig, epoch);
        }
        memcpy(newer, map_file(rig)->data, sizeof newer);
        memcpy(map_file(rig)->data, older, sizeof older);
        expect_refusal(rig, rig->options.keyring, NOT_STORED);
        memcpy(map_file(rig)->data, newer, sizeof newer);
        rig_kill(rig);
        assert_int_equal(store_map(rig->store)->epoch, epoch);
    }
}

/* A map takes no effect until the manifest records it. No older map may replace its file meanwhile,
 * because the next start would refuse that. */
static void a_map_waits_for_the_manifest(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    rig->disk.manifest_error = -ENOSPC;
    rig_map_build(rig, 3, 0, 1);
    assert_int_equal(rig_map_set(rig), KHO_ENOSPACE);
    assert_int_equal(store_map(rig->store)->epoch, 1);
    rig->disk.manifest_error = 0;
    pass_seconds(rig, 2);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), KHO_EBUSY);
    install(rig, 3);
}

/* The first map is no exception: once its file is stored, the manifest keeps its cluster. */
static void a_stored_first_map_is_not_undone(void **state)
{
    struct rig *rig = *state;
    rig_start(rig);
    rig->holds = is_map_op;
    start_install(rig, 3);
    rig->disk.manifest_error = -ENOSPC;
    release_all(rig);
    struct store_done done;
    assert_true(store_next_done(rig->store, &done));
    assert_int_equal(done.status, KHO_ENOSPACE);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), KHO_EBUSY);
    assert_int_equal(manifest_of(rig)->partitions, RIG_PARTITIONS);
    rig->disk.manifest_error = 0;
    pass_seconds(rig, 2);
    rig_crash(rig);
    assert_int_equal(store_map(rig->store)->epoch, 3);
}

/* A stopping store has no timers, so a map must not wait for the retry of a failed manifest. */
static void a_map_does_not_delay_a_stop_on_a_full_disk(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_all(rig, 1);
    rig->holds = is_map_op;
    start_install(rig, 2);
    rig->disk.manifest_error = -ENOSPC;
    rig_stop(rig);
    release_all(rig);
    assert_int_equal(store_phase(rig->store), STORE_STOPPED);
    rig->disk.manifest_error = 0;
    rig_crash(rig);
    check_all(rig, 1);
}

#define PLAIN(test)     cmocka_unit_test_setup_teardown(test, setup_plain, teardown)
#define ENCRYPTED(test) cmocka_unit_test_setup_teardown(test, setup_with_key, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        ENCRYPTED(the_disk_reveals_nothing),
        ENCRYPTED(no_nonce_repeats),
        ENCRYPTED(a_wrong_key_changes_no_file),
        ENCRYPTED(the_master_key_is_rotated),
        PLAIN(plain_data_is_refused),
        ENCRYPTED(a_read_finds_a_changed_value),
        ENCRYPTED(a_read_finds_a_changed_header),
        ENCRYPTED(a_read_refuses_a_plain_block),
        ENCRYPTED(the_scrub_finds_a_changed_value),
        ENCRYPTED(recovery_finds_a_changed_value),
        ENCRYPTED(recovery_finds_a_changed_commit),
        ENCRYPTED(recovery_finds_a_changed_footer),
        ENCRYPTED(a_changed_manifest_is_refused),
        ENCRYPTED(a_changed_map_is_refused),
        ENCRYPTED(an_older_map_is_refused),
        ENCRYPTED(a_map_waits_for_the_manifest),
        ENCRYPTED(a_stored_first_map_is_not_undone),
        ENCRYPTED(a_map_does_not_delay_a_stop_on_a_full_disk),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
