/* startup_test.c: tests errors during startup: failed operations, files from another directory, and
 * blocks that contradict their headers. Either startup fails with the cause and the next one finds
 * all data, or the shard serves and never reports an acknowledged record as absent. */
#include "node/store/store_internal.h"
#include "tests/lib/node/store_fixture.h"

#include <errno.h>
#include <internal/proto/map.h>

enum { RECORDS = 24, LEN = 60000 };

static void put(struct rig *rig, uint32_t number, uint32_t len)
{
    struct rig_key key = rig_key(1, number);
    assert_int_equal(rig_put(rig, &key, T0 + 1, number + 1, len, false, NULL), 0);
}

static int check(struct rig *rig, uint32_t number, uint32_t len)
{
    struct rig_key key = rig_key(1, number);
    return rig_check(rig, &key, T0 + 1, number + 1, len);
}

/* Clears the damage markers under a higher epoch, as repair would. */
static void clear_markers(struct rig *rig)
{
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
}

static void expect_present(struct rig *rig)
{
    for (uint32_t i = 0; i < RECORDS; i++)
        assert_int_equal(check(rig, i, LEN), 0);
}

static const struct file_name TEMPORARY = {.kind = FILE_SEGMENT, .temporary = true, .id = 72};

/* Creates a directory with three segments, the last of them partly used. If `with_strays` is set,
 * it adds an empty stray file, a non-empty one, and one that still has a temporary name. */
static void directory_create(struct rig *rig, bool with_strays)
{
    rig_fini(rig);
    rig_init(rig);
    rig->options.segment_bytes = 1u << 20;
    rig->options.footer_entries = 4;
    rig_ready(rig);
    for (uint32_t i = 0; i < RECORDS; i++) {
        put(rig, i, LEN);
        rig_run(rig);
    }
    rig_pass(rig, 60);
    if (with_strays) { /* The first startup with this file sets a marker, so clear it now. */
        memory_disk_copy_segment(&rig->disk, 1, 71, 8192);
        rig_crash(rig);
        clear_markers(rig);
    }
    store_destroy(rig->store);
    rig->store = NULL;
    memory_disk_crash(&rig->disk);
    if (!with_strays)
        return;
    memory_disk_copy_segment(&rig->disk, 1, 70, 0);
    memory_disk_rename(&rig->disk, memory_disk_copy_segment(&rig->disk, 1, 72, 0), TEMPORARY);
}

/* Startup loses no record if any one of its operations fails with any plausible error. */
static void ops_fail(void **state)
{
    static const struct {
        enum op_kind kind;
        int errors[3];
    } cases[] = {{OP_OPEN, {-EIO, -EMFILE, -ENOENT}},
                 {OP_READ, {-EIO, -ENOMEM}},
                 {OP_CLOSE_FILE, {-EIO}},
                 {OP_SYNC, {-EIO, -ENOSPC}},
                 {OP_SYNC_DIR, {-EIO}},
                 {OP_UNLINK, {-EIO, -ENOENT}}};
    struct rig *rig = *state;
    uint32_t tried = 0, failed = 0, served = 0;
    for (size_t c = 0; c < KHO_COUNT_OF(cases); c++)
        for (size_t e = 0; e < 3 && cases[c].errors[e] != 0; e++)
            for (uint32_t n = 0;; n += 1 + n / 4) {
                directory_create(rig, true);
                rig->disk.fail_kind = (uint8_t)cases[c].kind;
                rig->disk.fail_after = n;
                rig->disk.fail_count = 1;
                rig->disk.fail_error = cases[c].errors[e];
                rig->last_event[0] = 0;
                rig_start(rig);
                bool fired = rig->disk.fail_count == 0;
                rig->disk.fail_count = 0;
                if (store_phase(rig->store) == STORE_FAILED) {
                    failed++;
                    assert_true(fired);
                    assert_true(strstr(rig->last_event, "cannot start") != NULL ||
                                strstr(rig->last_event, "replacing the file 'manifest'") != NULL);
                } else {
                    served++;
                    bool reported = store_markers(rig->store, NULL, 0) > 0;
                    for (uint32_t i = 0; i < RECORDS; i++) {
                        int status = check(rig, i, LEN);
                        if (status != 0 &&
                            !(reported && (status == KHO_EUNKNOWN || status == -EIO)))
                            fail_msg("op kind %d, call %u, error %d: record %u has status %d",
                                     cases[c].kind, n, cases[c].errors[e], i, status);
                    }
                }
                /* The failure was transient, so the next startup finds the data. */
                rig_crash(rig);
                assert_int_equal(store_phase(rig->store), STORE_READY);
                if (store_markers(rig->store, NULL, 0) == 0)
                    expect_present(rig);
                tried++;
                if (!fired)
                    break;
            }
    print_message("%u startups: %u failed, %u succeeded\n", tried, failed, served);
    assert_true(failed > 10 && served > 10);
}

/* A stray file is deleted only if it is known to be empty. It is kept if it has data, is
 * unreadable, or is shorter than a header. */
static void strays(void **state)
{
    struct rig *rig = *state;
    directory_create(rig, true);
    memory_disk_file(&rig->disk, FILE_SEGMENT, 70)->size = 100;
    memory_disk_copy_segment(&rig->disk, 1, 73, 0);
    rig->disk.bad_segment = 73;
    rig->disk.bad_to = UINT64_MAX;
    rig_start(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_non_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 70));
    assert_non_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 71));
    assert_non_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 73));
    /* The unreadable file may contain records. */
    assert_int_equal(check(rig, 0, LEN), KHO_EUNKNOWN);
    rig_map_build(rig, 3, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    rig->disk.bad_segment = 0;
    rig_crash(rig);
    assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 73));
    assert_non_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 71));
    expect_present(rig);
}

static void fails_with(struct rig *rig, const char *what)
{
    rig->last_event[0] = 0;
    rig_start(rig);
    assert_int_equal(store_phase(rig->store), STORE_FAILED);
    if (strstr(rig->last_event, what) == NULL)
        fail_msg("message '%s' does not contain '%s'", rig->last_event, what);
    store_destroy(rig->store);
    rig->store = NULL;
    medium_close_all(&rig->disk.medium);
}

/* Startup fails if a file belongs to another shard, incarnation or cluster, or has an impossible
 * size. */
static void foreign_files(void **state)
{
    struct rig *rig = *state;
    directory_create(rig, false);
    rig->options.shard_count = 2;
    fails_with(rig, "belongs to another shard");
    rig->options.shard = 1;
    fails_with(rig, "belongs to another shard");
    rig->options.shard = 0;
    rig->options.shard_count = 1;
    rig->options.incarnation.bytes[1] ^= 1;
    fails_with(rig, "belongs to another data directory");
    rig->options.incarnation.bytes[1] ^= 1;

    struct inode *manifest = memory_disk_file(&rig->disk, FILE_MANIFEST, 0);
    uint64_t size = manifest->size;
    manifest->size = MANIFEST_LENGTH_MAX + (1u << 20);
    fails_with(rig, "'manifest' is damaged");
    manifest->size = 0;
    fails_with(rig, "'manifest' is damaged");
    manifest->size = size;

    struct inode *map = memory_disk_file(&rig->disk, FILE_MAP, 0);
    size = map->size;
    map->size = 40;
    fails_with(rig, "'map' is damaged");
    map->size = size;
    uint8_t other[2][24];
    memcpy(other[0], map->data + 8, 24);
    map->data[8] ^= 1; /* Change the cluster ID. */
    struct kho_id hash = map_hash(map->data, kho_load32(map->data + 76));
    memcpy(map->data + 32, hash.bytes, 16);
    fails_with(rig, "'map' belongs to another cluster");
    memcpy(map->data + 8, other[0], 24);
    hash = map_hash(map->data, kho_load32(map->data + 76));
    memcpy(map->data + 32, hash.bytes, 16);

    rig_start(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    expect_present(rig);
}

/* Encodes a map of the same cluster with twice as many partitions. Returns its size. */
static size_t larger_map(const struct rig *rig, uint8_t *to, size_t capacity)
{
    struct map_node node = {.name = "a",
                            .incarnation = rig->options.incarnation,
                            .address = "localhost",
                            .port = 4100,
                            .shards = 1,
                            .weight = 1,
                            .state = MAP_NODE_UP,
                            .since = 1};
    struct map_collection collection = {
        .name = "one", .id = 1, .replicas = 1, .separator = KHO_NO_SEPARATOR, .since = 1};
    uint16_t table[2 * RIG_PARTITIONS] = {0};
    uint32_t since[2 * RIG_PARTITIONS];
    for (int i = 0; i < 2 * RIG_PARTITIONS; i++)
        since[i] = 1;
    struct map_parts parts = {.cluster = {{9, 9, 9, 9}},
                              .epoch = 1,
                              .seed = RIG_SEED,
                              .partitions = 2 * RIG_PARTITIONS,
                              .replicas = 1,
                              .width = 1,
                              .node_count = 1,
                              .collection_count = 1,
                              .nodes = &node,
                              .collections = &collection,
                              .table = table,
                              .since = since};
    assert_true(map_size(&parts) <= capacity);
    map_encode(&parts, to);
    return map_size(&parts);
}

/* Startup fails if the map and the manifest disagree on the number of partitions, which is
 * fixed. */
static void another_maps_partitions(void **state)
{
    struct rig *rig = *state;
    uint8_t bytes[4096] = {0}, before[4096];
    directory_create(rig, false);
    struct inode *map = memory_disk_file(&rig->disk, FILE_MAP, 0);
    assert_true(map->size <= sizeof before && map->used <= sizeof before);
    larger_map(rig, bytes, map->size);
    memcpy(before, map->data, map->used);
    memcpy(map->data, bytes, kho_min(map->size, sizeof bytes));
    fails_with(rig, "'map' belongs to another cluster");
    memcpy(map->data, before, map->used);
    rig_start(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    expect_present(rig);
}

/* Startup fails if the map is older than the epoch of any commit or footer, because a node must
 * never serve under a lower epoch than before (R5). */
static void an_older_map(void **state)
{
    struct rig *rig = *state;
    uint8_t older[4096];
    for (int footers = 0; footers < 2; footers++) {
        directory_create(rig, false);
        struct inode *map = memory_disk_file(&rig->disk, FILE_MAP, 0);
        size_t older_used = map->used;
        assert_true(older_used <= sizeof older);
        memcpy(older, map->data, older_used);
        rig_start(rig);
        rig_map_build(rig, 2, 0, 1);
        assert_int_equal(rig_map_set(rig), 0);
        for (uint32_t i = 0; i < (footers ? RECORDS : 1); i++) {
            put(rig, RECORDS + i, LEN);
            rig_run(rig);
        }
        if (footers)
            rig_pass(rig, 60);
        store_destroy(rig->store);
        rig->store = NULL;
        memory_disk_crash(&rig->disk);

        uint8_t newest[4096];
        map = memory_disk_file(&rig->disk, FILE_MAP, 0);
        size_t newest_used = map->used;
        assert_true(newest_used <= sizeof newest && older_used <= map->size);
        memcpy(newest, map->data, newest_used);
        memcpy(map->data, older, older_used);
        fails_with(rig, "'map' is older than records in this data directory");
        memcpy(map->data, newest, newest_used);
        rig_start(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        expect_present(rig);
        assert_int_equal(check(rig, RECORDS, LEN), 0);
    }
}

/* A new shard deletes its temporary files, and accepts a first map. */
static void nothing_renamed(void **state)
{
    struct rig *rig = *state;
    struct file_found found[MEMORY_FILES];
    directory_create(rig, true);
    const struct dir *dir = &rig->disk.medium.visible;
    struct inode *temporary = dir_find(dir, TEMPORARY);
    for (size_t i = dir->count; i-- > 0;)
        if (dir->entries[i].inode != temporary)
            memory_disk_remove(&rig->disk, dir->entries[i].inode);
    memory_disk_rename(&rig->disk, temporary,
                       (struct file_name){.kind = FILE_SEGMENT, .temporary = true, .id = 99});
    memory_disk_format(&rig->disk, &rig->options.incarnation, 0);
    rig_start(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_null(store_map(rig->store));
    assert_int_equal(memory_disk_list(&rig->disk, found, MEMORY_FILES), 2);
    struct file_name next = found[found[0].name.kind == FILE_MANIFEST].name;
    assert_int_equal(next.kind, FILE_SEGMENT); /* The next segment, preallocated. */
    assert_int_equal(next.id, 1);
    assert_true(next.temporary);
    rig_map_build(rig, 1, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    put(rig, 1, LEN);
    rig_run(rig);
    assert_int_equal(check(rig, 1, LEN), 0);
}

/* If the map does not list the directory's incarnation, the shard starts, warns, and does not
 * report its records as absent. */
static void not_named(void **state)
{
    struct rig *rig = *state;
    directory_create(rig, false);
    struct inode *map = memory_disk_file(&rig->disk, FILE_MAP, 0);
    map->data[KHO_MAP_HEADER + 32 + 5] ^= 1;
    struct kho_id hash = map_hash(map->data, kho_load32(map->data + 76));
    memcpy(map->data + 32, hash.bytes, 16);
    rig->last_event[0] = 0;
    rig_start(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_non_null(strstr(rig->last_event, "does not include this data directory"));
    struct rig_key key = rig_key(1, 3);
    assert_true(rig_probe(rig, &key, NULL) != WIRE_ABSENT);
}

/* A segment file from another cluster, incarnation, shard or segment counts as missing. A damage
 * marker is set, and its records are unknown instead of absent. */
static void foreign_segments(void **state)
{
    struct rig *rig = *state;
    for (int which = 0; which < 4; which++) {
        directory_create(rig, false);
        struct inode *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
        struct identity identity = {.cluster = {{9, 9, 9, 9}},
                                    .incarnation = rig->options.incarnation};
        struct segment_header header = {.segment = 1, .size = 1u << 20, .alignment = 4096};
        if (which == 0)
            identity.cluster.bytes[0] ^= 1;
        else if (which == 1)
            identity.incarnation.bytes[0] ^= 1;
        else if (which == 2)
            identity.shard = 1;
        else
            header.segment = 2;
        segment_header_encode(&header, &identity, file->data);
        rig_start(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_markers(rig->store, NULL, 0), 1);
        for (uint32_t i = 0; i < RECORDS; i++)
            assert_int_equal(check(rig, i, LEN), KHO_EUNKNOWN);
        clear_markers(rig);
        assert_int_equal(check(rig, 0, LEN), KHO_ENOTFOUND);
        assert_int_equal(check(rig, RECORDS - 1, LEN), 0);
        /* Compaction deletes the file, and later writes survive. */
        rig->options.compact_rate = rig->store->shared.options.compact_rate = 1ull << 30;
        for (uint32_t i = 0; i < 2 * RECORDS; i++) {
            put(rig, RECORDS + i, LEN);
            rig_pass(rig, 100);
        }
        assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
        rig_crash(rig);
        for (uint32_t i = RECORDS - 1; i < 3 * RECORDS; i++)
            assert_int_equal(check(rig, i, LEN), 0);
    }
}

/* If all writes fail from any point on, even during a segment switch, later startups find the
 * acknowledged records and accept new ones. */
static void writes_failed(void **state)
{
    struct rig *rig = *state;
    bool fired = true;
    uint32_t tried = 0;
    for (; fired; tried++) {
        directory_create(rig, false);
        rig_start(rig);
        rig->disk.fail_kind = OP_WRITE;
        rig->disk.fail_after = tried;
        rig->disk.fail_count = UINT32_MAX;
        rig->disk.fail_error = -EIO;
        for (uint32_t i = 0; i < RECORDS; i++) {
            struct rig_key key = rig_key(1, RECORDS + i);
            (void)rig_put(rig, &key, T0 + 1, i, LEN, false, NULL);
            rig_pass(rig, 20);
        }
        fired = rig->disk.fail_count != UINT32_MAX;
        rig->disk.fail_count = 0;
        for (int pass = 0; pass < 3; pass++) {
            rig_crash(rig);
            assert_int_equal(store_phase(rig->store), STORE_READY);
            expect_present(rig);
            for (uint32_t i = 0; i < RECORDS; i++) {
                struct rig_key key = rig_key(1, 2 * RECORDS + i);
                assert_int_equal(rig_put(rig, &key, T0 + 1 + (uint64_t)pass, i, LEN, false, NULL),
                                 0);
                rig_run(rig);
            }
        }
    }
    assert_true(tried > RECORDS);
}

/* A corrupt segment header loses no record, but makes the shard suspect. */
static void damaged_header(void **state)
{
    struct rig *rig = *state;
    directory_create(rig, false);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), 60, 1);
    rig_start(rig);
    assert_true(store_suspect(rig->store));
    assert_non_null(strstr(rig->last_event, "the segment header is damaged"));
    expect_present(rig);
}

/* Commits and footers are ignored if they were written to the wrong offset or the wrong segment. */
static void misplaced(void **state)
{
    struct rig *rig = *state;
    for (int which = 0; which < 2; which++) {
        directory_create(rig, false);
        struct inode *first = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
        struct inode *last = memory_disk_file(&rig->disk, FILE_SEGMENT, 2);
        uint64_t to = last->size - 75ull * 4096, from = which == 0 ? 4096 : to;
        assert_true(all_zero(last->data + to, last->size - to));
        /* Copy from the start of the same segment, or from the same offset of the first segment. */
        const struct inode *source = which == 0 ? last : first;
        assert_false(all_zero(source->data + from, 200000));
        memcpy(last->data + to, source->data + from, 200000);
        last->used = kho_max(last->used, to + 200000);
        rig_start(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        /* The unexpected bytes are reported, and no record is lost or invented. */
        assert_int_equal(store_markers(rig->store, NULL, 0), 1);
        for (uint32_t i = 0; i < RECORDS; i++)
            assert_int_equal(check(rig, i, LEN), 0);
        assert_true(check(rig, RECORDS, LEN) != 0);
    }
}

/* Sets the record count of the single block in the commit at offset `at`, optionally garbles its
 * body, and recomputes all checksums. */
static void reseal(struct inode *file, uint64_t at, const struct identity *identity,
                   uint32_t records, bool garble)
{
    struct commit_header header;
    struct block_header block;
    struct kho_id checksum;
    uint8_t *bytes = file->data + at;
    assert_int_equal(commit_header_decode(bytes, identity, &header, &checksum), 0);
    assert_int_equal(block_header_decode(bytes + COMMIT_HEADER, identity, &block), 0);
    if (garble)
        memset(bytes + COMMIT_HEADER + BLOCK_HEADER, 0xFF, 8);
    block.records = records;
    block.body_hash = content_hash(bytes + COMMIT_HEADER + BLOCK_HEADER, block.stored_len);
    block_header_encode(&block, identity, bytes + COMMIT_HEADER);
    memset(&header.headers_hash, 0, sizeof header.headers_hash);
    commit_hash_block_header(&header.headers_hash, bytes + COMMIT_HEADER);
    commit_header_encode(&header, identity, bytes, &checksum);
}

/* A block with correct checksums but invalid contents is detected as corrupt at startup and is
 * never served. */
static void invalid_block_contents(void **state)
{
    struct rig *rig = *state;
    for (int which = 0; which < 4; which++) {
        rig_fini(rig);
        rig_init(rig);
        rig_ready(rig);
        bool packed = which != 1;
        uint32_t len = packed ? 3000 : 20000;
        for (uint32_t i = 0; i < 3; i++) {
            put(rig, i, len);
            rig_run(rig);
        }
        store_destroy(rig->store);
        rig->store = NULL;
        memory_disk_crash(&rig->disk);
        struct identity identity = {.cluster = {{9, 9, 9, 9}},
                                    .incarnation = rig->options.incarnation};
        struct inode *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
        struct block_header block;
        struct commit_header commit;
        struct kho_id checksum;
        uint64_t at = 4096;
        for (int i = 0; i < 2; i++) {
            assert_int_equal(commit_header_decode(file->data + at, &identity, &commit, &checksum),
                             0);
            at += commit.length;
        }
        assert_int_equal(block_header_decode(file->data + at + COMMIT_HEADER, &identity, &block),
                         0);
        assert_int_equal(block.codec, packed ? KHO_CODEC_LZ4 : KHO_CODEC_NONE);
        /* The cases are invalid LZ4 data (0), invalid records (1), a record count that is too high
         * (2), and an unchanged block as a control (3). */
        reseal(file, at, &identity, which == 2 ? 2 : 1, which < 2);
        rig_start(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_markers(rig->store, NULL, 0), which == 3 ? 0 : 1);
        if (which < 3)
            assert_int_equal(check(rig, 2, len), KHO_EUNKNOWN);
        else
            assert_int_equal(check(rig, 2, len), 0);
        if (which < 3)
            clear_markers(rig);
        assert_int_equal(check(rig, 0, len), 0);
        assert_int_equal(check(rig, 1, len), 0);
        assert_int_equal(check(rig, 2, len), which < 2 ? KHO_ENOTFOUND : 0);
    }
}

int main(void)
{
#define START_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        START_TEST(ops_fail),
        START_TEST(strays),
        START_TEST(foreign_files),
        START_TEST(not_named),
        START_TEST(foreign_segments),
        START_TEST(damaged_header),
        START_TEST(misplaced),
        START_TEST(invalid_block_contents),
        START_TEST(another_maps_partitions),
        START_TEST(an_older_map),
        START_TEST(nothing_renamed),
        START_TEST(writes_failed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
