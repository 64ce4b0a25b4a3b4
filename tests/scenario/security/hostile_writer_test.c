/* hostile_writer_test.c: the bytes that a service writes to its own collection cannot harm the
 * records of another. */
#include "tests/scenario/security/access_rig.h"

#include "node/store/format/footer.h"

static struct vdisk *first_disk(const struct story *s)
{
    return s->nodes[0].shards[0].disk;
}

/* --- Images in a footer ----------------------------------------------------------------------- */

/* A footer has a column with the 4-byte writer ids of its entries, which can spell block headers.
 */
enum { IMAGES = 64, ENTRIES = (IMAGES + 1) * BLOCK_HEADER / 4, BATCH = 130 };

struct entry {
    char key[8];
    struct wire_probe_request at;
};

static int by_footer_order(const void *a, const void *b)
{
    const struct wire_probe_request *x = &((const struct entry *)a)->at;
    const struct wire_probe_request *y = &((const struct entry *)b)->at;
    if (x->partition != y->partition)
        return x->partition < y->partition ? -1 : 1;
    return key_fingerprint_compare(key_fingerprint(x->hash), key_fingerprint(y->hash));
}

/* Fills the column of the first footer. The footer's offset is unknown, so each image assumes
 * another one. The image that is right claims the next 256 KiB of the segment as its body. */
static void column_fill(const struct story *s, const struct raw *raw, uint8_t *column)
{
    struct identity identity = {.cluster = raw->hello.cluster,
                                .incarnation = raw->hello.incarnation};
    /* Before it come the runs, the fingerprints, and the counters, which have the width 0. */
    uint32_t start = FOOTER_HEADER + s->cluster->options.partitions * FOOTER_RUN + 9 * ENTRIES +
                     3 * FOOTER_COLUMN_PADDING;
    uint32_t at = (uint32_t)kho_round_up(start, BLOCK_ALIGN) - start;
    for (uint64_t i = 1; i <= IMAGES; i++, at += BLOCK_HEADER) {
        struct block_header header = {.sequence = 1,
                                      .segment = 1,
                                      .offset = i * SEGMENT_PAGE + start + at,
                                      .raw_len = 256 << 10,
                                      .stored_len = 256 << 10,
                                      .records = 1};
        block_header_encode(&header, &identity, column + at);
    }
}

static void imitate_blocks(const struct story *s, struct raw *raw)
{
    static struct entry entries[ENTRIES];
    static uint8_t column[4 * ENTRIES];
    uint64_t counter = next_version(s).counter;
    for (unsigned i = 0; i < ENTRIES; i++) {
        snprintf(entries[i].key, sizeof entries[i].key, "%u", i);
        entries[i].at = locate(s, OTHER, entries[i].key);
    }
    qsort(entries, ENTRIES, sizeof *entries, by_footer_order);
    column_fill(s, raw, column);
    for (size_t i = 0; i < ENTRIES;) {
        struct message m = {.type = WIRE_WRITE};
        for (; i < ENTRIES && m.count < BATCH; i++) {
            struct record record = make_record(s, OTHER, entries[i].key, NULL);
            record.version = (struct version){counter, kho_load32(column + 4 * i)};
            add_record(&m, record);
        }
        assert_int_equal(status_of(ask(raw, &m), 0), 0);
    }
}

/* A client of an insecure cluster chooses its versions so that a footer contains the image of a
 * block header. Compaction must not believe the image, or it would skip the records after it and
 * declare them lost. */
static void a_footer_cannot_hide_blocks(void **state)
{
    struct cluster_options options = secured(KHO_SECURITY_OFF);
    struct raw raw;
    (void)state;
    options.footer_entries = ENTRIES;
    options.segment_bytes = 1 << 20;
    struct story *s = story_begin(&options, 1);
    story_run_ms(s, 1000);
    open_as(s, &raw, NULL);
    imitate_blocks(s, &raw);
    story_put(s, "k", "value");
    for (int i = 0; i < 300; i++) { /* These commits fill the segment with dead space. */
        struct message m = {.type = WIRE_WRITE};
        add_record(&m, make_record(s, OTHER, "filler", NULL));
        assert_int_equal(status_of(ask(&raw, &m), 0), 0);
    }
    raw_close(&raw);
    story_run_ms(s, 90000);
    assert_true(first_stat(s, STAT_compacted_segments) > 0);
    assert_int_equal(first_stat(s, STAT_damaged_values), 0);
    assert_int_equal(story_probe(s, 0, "k").state, WIRE_PRESENT);
    story_end(s);
}

/* --- Images in a value ------------------------------------------------------------------------ */

/* Encodes a commit of one sector that overwrites the key "k" of RECORDS. It uses only what a client
 * can learn or guess. */
static void commit_image(const struct story *s, const struct raw *raw, uint64_t segment,
                         uint64_t offset, uint8_t *to)
{
    struct identity identity = {.cluster = raw->hello.cluster,
                                .incarnation = raw->hello.incarnation};
    struct record record = make_record(s, RECORDS, "k", "forged");
    uint32_t size = (uint32_t)record_size(&record);
    uint8_t *body = to + COMMIT_HEADER + BLOCK_HEADER;
    struct kho_id checksum;
    memset(to, 0, SECTOR);
    record_encode(&record, body);
    struct commit_header commit = {.sequence = raw->hello.durable + 1,
                                   .segment = segment,
                                   .offset = offset,
                                   .epoch = first_map(s->cluster)->epoch,
                                   .blocks = 1,
                                   .length = SECTOR,
                                   .records = 1};
    struct block_header block = {.sequence = commit.sequence,
                                 .segment = segment,
                                 .offset = offset + COMMIT_HEADER,
                                 .collection = RECORDS,
                                 .raw_len = size,
                                 .stored_len = size,
                                 .records = 1,
                                 .body_hash = content_hash(body, size)};
    block_header_encode(&block, &identity, to + COMMIT_HEADER);
    commit_hash_block_header(&commit.headers_hash, to + COMMIT_HEADER);
    commit_header_encode(&commit, &identity, to, &checksum);
}

/* Writes an incompressible value to OTHER, so that the second sector of the commit at `offset`
 * would be the image of another commit if it were not encrypted. */
static void imitate_commit(const struct story *s, struct raw *raw, struct file_name segment,
                           uint64_t offset)
{
    uint8_t value[4096], stored[SECTOR];
    struct kho_random rng;
    struct message m = {.type = WIRE_WRITE};
    struct record record = make_record(s, OTHER, "bait", "");
    uint8_t *image = value + SECTOR - COMMIT_HEADER - BLOCK_HEADER - record_prefix_size(&record);
    kho_random_init(&rng, 1);
    for (size_t i = 0; i < sizeof value; i += 16)
        memcpy(value + i, kho_random_id(&rng).bytes, 16);
    commit_image(s, raw, segment.id, offset + SECTOR, image);
    record.value = value;
    record.raw_len = record.stored_len = sizeof value;
    record.hash = content_hash(value, sizeof value);
    add_record(&m, record);
    assert_int_equal(status_of(ask(raw, &m), 0), 0);
    assert_int_equal(vdisk_peek(first_disk(s), segment, offset + SECTOR, stored, SECTOR), SECTOR);
    assert_memory_not_equal(stored, image, SECTOR);
}

/* A client hides a commit in a value, and the disk then loses the header of the real commit.
 * Recovery searches for the next header, and must not accept the image. */
static void expect_image_ignored(struct story *s, const struct fake_crypto *writer)
{
    static const uint8_t zeros[SECTOR];
    struct file_name segment;
    struct raw raw;
    uint64_t end;
    story_put(s, "k", "value");
    story_run_ms(s, 5000);
    assert_true(damage_find_log_end(first_disk(s), &segment, &end));
    end = kho_round_up(end, SECTOR);
    open_as(s, &raw, writer);
    imitate_commit(s, &raw, segment, end);
    raw_close(&raw);
    story_run_ms(s, 5000);
    node_kill(&s->nodes[0]);
    assert_true(vdisk_poke(first_disk(s), segment, end, zeros, sizeof zeros));
    story_start(s, 0);
    story_run_ms(s, 5000);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect(s, "k", "value");
}

static void a_value_cannot_hide_a_commit(void **state)
{
    struct cluster_options options = secured(KHO_SECURITY_ENFORCED);
    struct fake_crypto tax;
    (void)state;
    options.alignment = SECTOR;
    struct story *s = story_begin(&options, 1);
    fake_crypto_init(&tax, KHO_ROLE_SERVICE, "tax", 0);
    story_grant(s, "tax", OTHER, KHO_RIGHT_WRITE);
    expect_image_ignored(s, &tax);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_footer_cannot_hide_blocks),
        cmocka_unit_test(a_value_cannot_hide_a_commit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
