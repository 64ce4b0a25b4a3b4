/* hostile_writer_test.c: the bytes that a service writes to its own collection cannot harm the
 * records of another. */
#include "tests/scenario/security/access_rig.h"

#include "node/store/format/footer.h"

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

/* A service chooses its versions so that a footer contains the image of a block header. Compaction
 * must not believe the image, or it would skip the records after it and declare them lost. */
static void a_footer_cannot_hide_blocks(void **state)
{
    struct cluster_options options = secured(KHO_SECURITY_ENFORCED);
    struct fake_crypto tax;
    struct raw raw;
    (void)state;
    options.footer_entries = ENTRIES;
    options.segment_bytes = 1 << 20;
    struct story *s = story_begin(&options, 1);
    fake_crypto_init(&tax, KHO_ROLE_SERVICE, "tax", 0);
    story_grant(s, "tax", OTHER, KHO_RIGHT_ERASE);
    open_as(s, &raw, &tax);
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

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_footer_cannot_hide_blocks),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
