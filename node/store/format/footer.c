/* footer.c: collects, sorts and encodes the entries of a footer, and reads them back. footer.h
 * describes the format.
 *
 * Entries are added in log order. A stable radix sort orders them by partition, then collection,
 * then fingerprint. The radix sort uses only some of the bits, and a Shell sort resolves the ties.
 * Each column, apart from the fingerprint, is then written relative to its smallest value, in as
 * few bytes as its largest value needs.
 *
 * When a footer is read, the header is verified before any of its lengths is used, and the body's
 * hash before the body. All entries are validated before the first is returned, so iteration cannot
 * fail. */
#include "node/store/format/footer.h"

#include "node/base/env.h"

#include <assert.h>
#include <errno.h>
#include <internal/base/mutation.h>

enum {
    AT_LENGTH = 52,
    AT_OFFSET = 56,
    AT_FROM = 64,
    AT_FIRST = 72,
    AT_LAST = 80,
    AT_EPOCH = 88,
    AT_ENTRIES = 96,
    AT_RUNS = 100,
    AT_FOOTERS = 104,
    AT_BODY = 108,
    AT_WIDTHS = 112,
    AT_WRITER_BASE = 116,
    AT_COUNTER_BASE = 120,
    AT_SIZE_BASE = 128,
    AT_LOCATION_BASE = 132,
    AT_PREDECESSOR = 136,
    AT_STORED = 152,
    AT_RESERVED = 156,
    AT_BODY_HASH = 160,
    AT_CHECKSUM = 176,
    DIGIT_BITS = 13,
    DIGITS = 1 << DIGIT_BITS,
    LOCATION_BITS = 28
};
static_assert(AT_CHECKSUM + 16 == FOOTER_HEADER, "the checksum ends the header");
static_assert(KHO_PARTITIONS_MAX <= DIGITS, "a partition fits in one radix digit");
static_assert(FOOTER_ENTRIES_MAX <= UINT16_MAX, "a run's length fits in 16 bits");

/* The columns in on-disk order. The last four have a variable width and store value - base. */
enum {
    FINGERPRINT_HIGH,
    FINGERPRINT_LOW,
    COUNTER,
    WRITER,
    SIZE,
    LOCATION,
    FIXED_COLUMNS = COUNTER
};
static_assert(LOCATION + 1 == FOOTER_COLUMNS, "all columns are named");

static const uint8_t WIDTHS_MAX[FOOTER_COLUMNS - FIXED_COLUMNS] = {8, 4, 4, 4};

/* --- Collecting entries ----------------------------------------------------------------------- */

int footer_builder_init(struct footer_builder *builder, struct shard_env *env, uint32_t due_entries)
{
    KHO_ASSERT(due_entries >= 1 && due_entries <= FOOTER_ENTRIES);
    *builder = (struct footer_builder){.env = env, .due_entries = due_entries};
    builder->entries = env_allocate(env, FOOTER_ENTRIES_MAX * sizeof *builder->entries, 0);
    builder->refs = env_allocate(env, FOOTERS_MAX * sizeof *builder->refs, 0);
    for (int i = 0; i < 2; i++)
        builder->keys[i] = env_allocate(env, FOOTER_ENTRIES_MAX * sizeof(uint64_t), 0);
    builder->digit_counts = env_allocate(env, DIGITS * sizeof *builder->digit_counts, 0);
    bool ok = builder->entries != NULL && builder->refs != NULL && builder->keys[0] != NULL &&
              builder->keys[1] != NULL && builder->digit_counts != NULL;
    return ok ? 0 : -ENOMEM;
}

void footer_builder_fini(struct footer_builder *builder)
{
    struct shard_env *env = builder->env;
    if (env == NULL)
        return;
    env_release(env, builder->entries, FOOTER_ENTRIES_MAX * sizeof *builder->entries);
    env_release(env, builder->refs, FOOTERS_MAX * sizeof *builder->refs);
    for (int i = 0; i < 2; i++)
        env_release(env, builder->keys[i], FOOTER_ENTRIES_MAX * sizeof(uint64_t));
    env_release(env, builder->digit_counts, DIGITS * sizeof *builder->digit_counts);
    builder->env = NULL;
}

void footer_builder_reset(struct footer_builder *builder)
{
    footer_builder_abandon_range(builder);
    builder->ref_count = 0;
}

void footer_builder_add_ref(struct footer_builder *builder, const struct footer_ref *ref)
{
    if (builder->ref_count < FOOTERS_MAX)
        builder->refs[builder->ref_count++] = *ref;
}

bool footer_builder_accepts(const struct footer_builder *builder, uint64_t epoch, uint32_t records)
{
    return !builder->has_commits ||
           (builder->epoch == epoch && records <= FOOTER_ENTRIES_MAX - builder->count);
}

void footer_builder_add_commit(struct footer_builder *builder, uint64_t offset, uint64_t sequence,
                               uint64_t epoch)
{
    if (builder->has_commits) {
        KHO_ASSERT(builder->epoch == epoch);
        return;
    }
    builder->has_commits = true;
    builder->from = offset;
    builder->first = sequence;
    builder->epoch = epoch;
}

void footer_builder_add_stored_bytes(struct footer_builder *builder, uint32_t bytes)
{
    builder->stored += bytes;
}

void footer_builder_add(struct footer_builder *builder, const struct footer_entry *entry)
{
    KHO_ASSERT(builder->has_commits && builder->count < FOOTER_ENTRIES_MAX);
    builder->entries[builder->count++] = *entry;
}

void footer_builder_abandon_range(struct footer_builder *builder)
{
    builder->count = 0;
    builder->stored = 0;
    builder->has_commits = false;
}

bool footer_due(const struct footer_builder *builder, uint64_t position)
{
    return builder->has_commits && (builder->count >= builder->due_entries ||
                                    position - builder->from >= FOOTER_RANGE_BYTES);
}

/* --- Sorting ---------------------------------------------------------------------------------- */

/* The sort works on one 64-bit key per entry, because the entries themselves do not fit in the CPU
 * cache. From the highest bit down, a key holds the partition, the low bits of the collection, the
 * first bits of the fingerprint, and the entry's index. */
enum {
    KEY_FINGERPRINT = 15,
    KEY_COLLECTION = 64 - 2 * DIGIT_BITS,
    KEY_PARTITION = 64 - DIGIT_BITS,
    KEY_FINGERPRINT_BITS = KEY_COLLECTION - KEY_FINGERPRINT
};
static_assert(FOOTER_ENTRIES_MAX <= 1 << KEY_FINGERPRINT,
              "an entry's index fits below the fingerprint");
static_assert(KEY_FINGERPRINT_BITS <= 2 * DIGIT_BITS, "the fingerprint bits fit in two digits");

static inline uint64_t sort_key_of(const struct footer_entry *e, uint32_t position)
{
    return (uint64_t)e->partition << KEY_PARTITION |
           (uint64_t)(e->collection % DIGITS) << KEY_COLLECTION |
           e->fingerprint.high >> (64 - KEY_FINGERPRINT_BITS) << KEY_FINGERPRINT | position;
}

static inline const struct footer_entry *entry_of_sort_key(const struct footer_builder *builder,
                                                           uint64_t key)
{
    return &builder->entries[key % (1u << KEY_FINGERPRINT)];
}

/* Sorts the keys by the digit that begins at bit `shift`. The two arrays then swap roles, so the
 * result is in keys[0] again. */
static void sort_pass(struct footer_builder *builder, uint32_t shift)
{
    const uint64_t *from = builder->keys[0];
    uint64_t *to = builder->keys[1];
    uint32_t *counters = builder->digit_counts, count = builder->count, sum = 0;
    memset(counters, 0, DIGITS * sizeof *counters);
    for (uint32_t i = 0; i < count; i++)
        counters[(from[i] >> shift) % DIGITS]++;

    /* This is a counting sort: each count becomes the first output position of its digit. */
    for (uint32_t d = 0; d < DIGITS; d++) {
        uint32_t n = counters[d];
        counters[d] = sum;
        sum += n;
    }

    for (uint32_t i = 0; i < count; i++)
        to[counters[(from[i] >> shift) % DIGITS]++] = from[i];
    builder->keys[1] = builder->keys[0];
    builder->keys[0] = to;
}

static int entry_compare(const struct footer_entry *a, const struct footer_entry *b)
{
    if (a->partition != b->partition)
        return a->partition < b->partition ? -1 : 1;
    if (a->collection != b->collection)
        return a->collection < b->collection ? -1 : 1;
    return key_fingerprint_compare(a->fingerprint, b->fingerprint);
}

/* Returns true if `a` comes first in the footer. Equal entries keep their order in the log. */
static bool key_precedes(const struct footer_builder *builder, uint64_t a, uint64_t b)
{
    int order = entry_compare(entry_of_sort_key(builder, a), entry_of_sort_key(builder, b));
    return order != 0 ? order < 0 : a < b;
}

/* Sorts keys that the radix sort has not told apart. Two entries of a table rarely share 23
 * fingerprint bits by chance. However, the keys of one group (key.h) differ in only 7 of them, so a
 * client can make all entries tie. A Shell sort bounds the work for any order. */
static void ties_sort(const struct footer_builder *builder, uint64_t *keys, uint32_t count)
{
    uint32_t gap = 1;
    while (gap < count / 3)
        gap = 3 * gap + 1;
    for (; gap > 0; gap /= 3)
        for (uint32_t i = gap; i < count; i++) {
            uint64_t moved = keys[i];
            uint32_t to = i;
            for (; to >= gap && key_precedes(builder, moved, keys[to - gap]); to -= gap)
                keys[to] = keys[to - gap];
            keys[to] = moved;
        }
}

/* Sorts the keys into footer order. The result is in keys[0]. */
static void entries_sort(struct footer_builder *builder)
{
    KHO_ASSERT(builder->count <= FOOTER_ENTRIES_MAX);
    uint32_t differing = 0; /* the bits in which the collection ids differ */
    for (uint32_t i = 0; i < builder->count; i++) {
        builder->keys[0][i] = sort_key_of(&builder->entries[i], i);
        differing |= builder->entries[i].collection ^ builder->entries[0].collection;
    }

    /* Each pass is stable, so the least significant digit goes first. */
    sort_pass(builder, KEY_FINGERPRINT);
    sort_pass(builder, KEY_FINGERPRINT + DIGIT_BITS);
    if (differing != 0)
        sort_pass(builder, KEY_COLLECTION);
    sort_pass(builder, KEY_PARTITION);

    /* Keys that differ at or above bit `exact_shift` are now in order; ties_sort() sorts the rest.
     * If the key's collection bits cannot tell all collections apart, only partitions are exact. */
    uint32_t exact_shift = differing < DIGITS ? KEY_FINGERPRINT : KEY_PARTITION;
    uint64_t *keys = builder->keys[0];
    for (uint32_t first = 0, end = 1; end <= builder->count; end++) {
        if (end < builder->count && (keys[first] ^ keys[end]) >> exact_shift == 0)
            continue;
        if (end - first > 1)
            ties_sort(builder, keys + first, end - first);
        first = end;
    }
}

/* Returns the i-th entry in footer order, and prefetches a later one. */
static inline const struct footer_entry *entry_sorted(const struct footer_builder *builder,
                                                      size_t i)
{
    enum { AHEAD = 24 };
    if (i + AHEAD < builder->count) {
        const struct footer_entry *later = entry_of_sort_key(builder, builder->keys[0][i + AHEAD]);
        kho_prefetch(later);
        kho_prefetch(&later->tombstone);
    }
    return entry_of_sort_key(builder, builder->keys[0][i]);
}

/* --- Encoding --------------------------------------------------------------------------------- */

static inline uint64_t size_column_value(const struct footer_entry *e)
{
    return (uint64_t)e->value_bytes * 2 + e->tombstone;
}

/* Returns the number of bytes needed to store values from 0 to `range`. */
static uint8_t width_for(uint64_t range)
{
    return range == 0 ? 0 : (uint8_t)((71 - __builtin_clzll(range)) / 8);
}

/* Gives each column of variable width its lowest value as the base, and the fewest bytes that hold
 * all differences from it. */
static void widths_choose(const struct footer_builder *builder, struct footer_header *header)
{
    uint64_t low[4] = {UINT64_MAX, UINT64_MAX, UINT64_MAX, UINT64_MAX}, high[4] = {0};
    for (uint32_t i = 0; i < builder->count; i++) {
        const struct footer_entry *e = &builder->entries[i];
        const uint64_t values[4] = {e->version.counter, e->version.writer, size_column_value(e),
                                    e->location};
#pragma GCC unroll 4 /* keeps both arrays in registers */
        for (int k = 0; k < 4; k++) {
            low[k] = kho_min(low[k], values[k]);
            high[k] = kho_max(high[k], values[k]);
        }
    }

    for (int k = 0; k < 4; k++) {
        if (builder->count == 0)
            low[k] = 0;
        header->widths[k] = width_for(high[k] - low[k]);
    }
    header->counter_base = low[0];
    header->writer_base = (uint32_t)low[1];
    header->size_base = (uint32_t)low[2];
    header->location_base = (uint32_t)low[3];
}

static uint8_t *refs_encode(const struct footer_builder *builder, uint8_t *to)
{
    for (uint32_t i = 0; i < builder->ref_count; i++, to += FOOTER_REF) {
        kho_store32(to, builder->refs[i].offset);
        kho_store32(to + 4, builder->refs[i].length);
        kho_store32(to + 8, builder->refs[i].from);
        kho_store32(to + 12, builder->refs[i].entries);
    }
    return to;
}

static uint8_t *runs_encode(const struct footer_builder *builder, uint8_t *to)
{
    uint32_t length = 0;
    for (uint32_t i = 0; i < builder->count; i += length, to += FOOTER_RUN) {
        const struct footer_entry *e = entry_sorted(builder, i);
        for (length = 1; i + length < builder->count; length++) {
            const struct footer_entry *next = entry_sorted(builder, i + length);
            if (next->partition != e->partition || next->collection != e->collection)
                break;
        }
        kho_store32(to, e->collection);
        kho_store16(to + 4, (uint16_t)e->partition);
        kho_store16(to + 6, (uint16_t)length);
    }
    return to;
}

/* Computes where each column begins. ret_columns[FOOTER_COLUMNS] is the end of the last one. */
static void columns_find(const uint8_t *start, const struct footer_header *header,
                         const uint8_t *ret_columns[FOOTER_COLUMNS + 1])
{
    for (int k = 0; k < FOOTER_COLUMNS; k++) {
        uint32_t width = k == FINGERPRINT_HIGH  ? 8
                         : k == FINGERPRINT_LOW ? 1
                                                : header->widths[k - FIXED_COLUMNS];
        ret_columns[k] = start;
        start += (size_t)width * header->entries + FOOTER_COLUMN_PADDING;
    }
    ret_columns[FOOTER_COLUMNS] = start;
}

/* Writes the columns. A value of variable width is first stored as 8 bytes. The excess bytes are
 * overwritten by the next value, or fall into the column's padding, which is zeroed last. */
static void columns_encode(const struct footer_builder *builder, const struct footer_header *header,
                           uint8_t *start)
{
    const uint8_t *found[FOOTER_COLUMNS + 1];
    uint8_t *columns[FOOTER_COLUMNS];
    const uint8_t *w = header->widths;
    columns_find(start, header, found);

    /* These are the same addresses without `const`. */
    for (int k = 0; k < FOOTER_COLUMNS; k++)
        columns[k] = start + (found[k] - start);

    for (size_t i = 0; i < header->entries; i++) {
        const struct footer_entry *e = entry_sorted(builder, i);
        kho_store64(columns[FINGERPRINT_HIGH] + 8 * i, e->fingerprint.high);
        columns[FINGERPRINT_LOW][i] = e->fingerprint.low;
        kho_store64(columns[COUNTER] + w[0] * i, e->version.counter - header->counter_base);
        kho_store64(columns[WRITER] + w[1] * i, e->version.writer - header->writer_base);
        kho_store64(columns[SIZE] + w[2] * i, size_column_value(e) - header->size_base);
        kho_store64(columns[LOCATION] + w[3] * i, e->location - header->location_base);
    }

    for (int k = 1; k <= FOOTER_COLUMNS; k++)
        memset(start + (found[k] - start) - FOOTER_COLUMN_PADDING, 0, FOOTER_COLUMN_PADDING);
}

/* Writes the fields that precede the body's hash. */
static void header_encode(const struct footer_header *header, const struct identity *identity,
                          uint8_t *to)
{
    memset(to, 0, FOOTER_HEADER);
    unit_header_begin(to, FOOTER_MAGIC, header->segment, identity);
    kho_store32(to + AT_LENGTH, header->length);
    kho_store64(to + AT_OFFSET, header->offset);
    kho_store64(to + AT_FROM, header->from);
    kho_store64(to + AT_FIRST, header->first);
    kho_store64(to + AT_LAST, header->last);
    kho_store64(to + AT_EPOCH, header->epoch);
    kho_store32(to + AT_ENTRIES, header->entries);
    kho_store32(to + AT_RUNS, header->runs);
    kho_store32(to + AT_FOOTERS, header->footers);
    kho_store32(to + AT_BODY, header->body);
    memcpy(to + AT_WIDTHS, header->widths, sizeof header->widths);
    kho_store32(to + AT_WRITER_BASE, header->writer_base);
    kho_store64(to + AT_COUNTER_BASE, header->counter_base);
    kho_store32(to + AT_SIZE_BASE, header->size_base);
    kho_store32(to + AT_LOCATION_BASE, header->location_base);
    memcpy(to + AT_PREDECESSOR, header->predecessor.bytes, 16);
    kho_store32(to + AT_STORED, header->stored);
}

static uint32_t authenticator_bytes(const struct identity *identity)
{
    return identity_encrypts(identity) ? AUTHENTICATOR : 0;
}

static struct encrypted_unit unit_of(const struct footer_header *header, uint8_t *footer)
{
    return (struct encrypted_unit){
        .offset = header->offset,
        .header = {footer, AT_BODY_HASH},
        .body = footer + FOOTER_HEADER,
        .body_len = KHO_MUTATION(footer_unencrypted) ? 0 : header->body - AUTHENTICATOR};
}

/* Encodes the header of a footer whose body is complete, and encrypts the body if necessary. */
static void footer_finish(struct footer_header *header, const struct identity *identity,
                          uint8_t *to)
{
    header_encode(header, identity, to);
    if (identity_encrypts(identity)) {
        const struct encrypted_unit unit = unit_of(header, to);
        unit_encrypt(&identity->encryption, &unit, unit.body + header->body - AUTHENTICATOR);
    }

    /* The hash covers the encrypted bytes, so it reveals nothing (encryption.h). */
    header->body_hash = content_hash(to + FOOTER_HEADER, header->body);
    memcpy(to + AT_BODY_HASH, header->body_hash.bytes, 16);
    struct kho_id checksum = content_hash(to, AT_CHECKSUM);
    memcpy(to + AT_CHECKSUM, checksum.bytes, 16);
}

void footer_encode(struct footer_builder *builder, const struct identity *identity,
                   uint32_t alignment, struct footer_header *header, uint8_t *to)
{
    const uint8_t *columns[FOOTER_COLUMNS + 1];
    KHO_ASSERT(builder->has_commits && builder->ref_count < FOOTERS_MAX);
    KHO_ASSERT(builder->from < header->offset && builder->first <= header->last);
    header->from = builder->from;
    header->first = builder->first;
    header->epoch = builder->epoch;
    header->entries = builder->count;
    header->footers = builder->ref_count;
    header->stored = builder->stored;

    entries_sort(builder);
    widths_choose(builder, header);

    uint8_t *body = to + FOOTER_HEADER;
    uint8_t *runs = refs_encode(builder, body);
    uint8_t *start = runs_encode(builder, runs);
    header->runs = (uint32_t)(start - runs) / FOOTER_RUN;
    columns_find(start, header, columns);
    columns_encode(builder, header, start);

    header->body = (uint32_t)(columns[FOOTER_COLUMNS] - body) + authenticator_bytes(identity);

    /* A footer is always padded to a file system page, like a large commit. */
    uint64_t end =
        segment_padded_end(header->offset, FOOTER_HEADER + (uint64_t)header->body, alignment, true);
    header->length = (uint32_t)(end - header->offset);
    KHO_ASSERT(header->length <= footer_bytes(builder->count, builder->ref_count, alignment));
    memset(body + header->body, 0, header->length - FOOTER_HEADER - header->body);
    footer_finish(header, identity, to);

    /* Later footers of the segment list this one. Its entries are dropped, so that the next commit
     * begins a new range. */
    struct footer_ref ref = {.offset = (uint32_t)header->offset,
                             .length = header->length,
                             .from = (uint32_t)header->from,
                             .entries = header->entries};
    footer_builder_add_ref(builder, &ref);
    footer_builder_abandon_range(builder);
}

/* --- Validation ------------------------------------------------------------------------------- */

static bool header_valid(const struct footer_header *h)
{
    for (int k = 0; k < 4; k++)
        if (h->widths[k] > WIDTHS_MAX[k])
            return false;
    return h->offset < SEGMENT_BYTES_MAX && h->offset % SECTOR == 0 && h->from < h->offset &&
           h->from % SECTOR == 0 && h->stored <= h->offset - h->from && h->first >= 1 &&
           h->first <= h->last && h->last <= MONOTONIC_MAX && h->epoch <= MONOTONIC_MAX &&
           h->entries <= FOOTER_ENTRIES_MAX && h->runs <= h->entries &&
           (h->runs > 0) == (h->entries > 0) && h->footers < FOOTERS_MAX &&
           h->length % SECTOR == 0 && h->length <= FOOTER_BYTES_MAX && h->body <= h->length &&
           h->length - h->body >= FOOTER_HEADER;
}

int footer_header_decode(const uint8_t *from, const struct identity *identity,
                         struct footer_header *ret_header)
{
    int error = unit_header_check(from, FOOTER_MAGIC, AT_CHECKSUM, identity);
    if (error != 0)
        return error;

    struct footer_header h = {
        .segment = kho_load64(from + 8),
        .length = kho_load32(from + AT_LENGTH),
        .offset = kho_load64(from + AT_OFFSET),
        .from = kho_load64(from + AT_FROM),
        .first = kho_load64(from + AT_FIRST),
        .last = kho_load64(from + AT_LAST),
        .epoch = kho_load64(from + AT_EPOCH),
        .entries = kho_load32(from + AT_ENTRIES),
        .runs = kho_load32(from + AT_RUNS),
        .footers = kho_load32(from + AT_FOOTERS),
        .body = kho_load32(from + AT_BODY),
        .stored = kho_load32(from + AT_STORED),
        .writer_base = kho_load32(from + AT_WRITER_BASE),
        .counter_base = kho_load64(from + AT_COUNTER_BASE),
        .size_base = kho_load32(from + AT_SIZE_BASE),
        .location_base = kho_load32(from + AT_LOCATION_BASE),
    };
    memcpy(h.widths, from + AT_WIDTHS, sizeof h.widths);
    memcpy(h.predecessor.bytes, from + AT_PREDECESSOR, 16);
    memcpy(h.body_hash.bytes, from + AT_BODY_HASH, 16);

    if (!header_valid(&h) || !all_zero(from + AT_RESERVED, AT_BODY_HASH - AT_RESERVED))
        return KHO_EMALFORMED;
    *ret_header = h;
    return 0;
}

static bool refs_valid(const struct footer *footer)
{
    uint64_t end = 0;
    for (uint32_t i = 0; i < footer->header.footers; i++) {
        struct footer_ref r = footer_ref_at(footer, i);
        if (r.from < end || r.offset <= r.from || r.length < FOOTER_HEADER ||
            r.length > FOOTER_BYTES_MAX)
            return false;
        end = (uint64_t)r.offset + r.length;
    }
    return end <= footer->header.from;
}

static inline uint64_t value_at(const struct footer *footer, int column, size_t i)
{
    int k = column - FIXED_COLUMNS;
    return kho_load64(footer->columns[column] + footer->header.widths[k] * i) & footer->masks[k];
}

static bool entry_valid(const struct footer *footer, size_t i)
{
    const struct footer_header *h = &footer->header;
    uint64_t counter = value_at(footer, COUNTER, i) + h->counter_base;
    uint64_t size = value_at(footer, SIZE, i) + h->size_base;
    uint64_t location = value_at(footer, LOCATION, i) + h->location_base;
    uint64_t offset = (location >> 6) * BLOCK_ALIGN;
    return counter >= 1 && counter <= KHO_COUNTER_MAX && counter >= h->counter_base &&
           value_at(footer, WRITER, i) + h->writer_base <= UINT32_MAX &&
           size / 2 <= KHO_VALUE_MAX && (size % 2 == 0 || size == 1) &&
           location >> LOCATION_BITS == 0 && offset > h->from && offset < h->offset;
}

static struct key_fingerprint fingerprint_at(const struct footer *footer, size_t i)
{
    return (struct key_fingerprint){.high = kho_load64(footer->columns[FINGERPRINT_HIGH] + 8 * i),
                                    .low = footer->columns[FINGERPRINT_LOW][i]};
}

static bool runs_valid(const struct footer *footer)
{
    uint64_t previous_table = 0;
    uint32_t at = 0;
    for (uint32_t r = 0; r < footer->header.runs; r++) {
        const uint8_t *run = footer->runs + (size_t)r * FOOTER_RUN;

        /* Runs must ascend by partition and then by collection, so both are joined into one
         * number. */
        uint64_t table = (uint64_t)kho_load16(run + 4) << 32 | kho_load32(run);
        uint32_t count = kho_load16(run + 6);
        if ((r > 0 && table <= previous_table) || kho_load16(run + 4) >= KHO_PARTITIONS_MAX ||
            count == 0 || count > footer->header.entries - at)
            return false;

        for (uint32_t i = 0; i < count; i++, at++)
            if (!entry_valid(footer, at) ||
                (i > 0 && key_fingerprint_compare(fingerprint_at(footer, at - 1),
                                                  fingerprint_at(footer, at)) > 0))
                return false;
        previous_table = table;
    }
    return at == footer->header.entries;
}

static bool column_padding_valid(const uint8_t *const columns[FOOTER_COLUMNS + 1])
{
    for (int k = 1; k <= FOOTER_COLUMNS; k++)
        if (kho_load64(columns[k] - FOOTER_COLUMN_PADDING) != 0)
            return false;
    return true;
}

int footer_open(uint8_t *bytes, const struct footer_header *header, const struct identity *identity,
                struct footer *ret_footer)
{
    const uint8_t *columns[FOOTER_COLUMNS + 1];
    const uint8_t *body = bytes + FOOTER_HEADER;
    struct footer f = {.header = *header, .refs = body};

    /* An entry has the 9 bytes of its fingerprint, and a value in each of the four narrow columns.
     * Those values are loaded as 8 bytes, and the masks cut them to their width. */
    uint64_t row = 9;
    for (int k = 0; k < 4; k++) {
        row += header->widths[k];
        f.masks[k] = header->widths[k] == 8 ? UINT64_MAX : (1ull << header->widths[k] * 8) - 1;
    }

    /* The header's counts must add up to the body's length, so that no column extends beyond it. */
    uint64_t needed = (uint64_t)header->footers * FOOTER_REF + (uint64_t)header->runs * FOOTER_RUN +
                      row * header->entries + (uint64_t)FOOTER_COLUMNS * FOOTER_COLUMN_PADDING;
    if (needed + authenticator_bytes(identity) != header->body)
        return KHO_EMALFORMED;

    /* The hash is checked before the tag, because only a wrong hash can come from a torn write. */
    struct kho_id hash = content_hash(body, header->body);
    if (!kho_id_equal(&hash, &header->body_hash))
        return KHO_ECHECKSUM;
    if (identity_encrypts(identity)) {
        const struct encrypted_unit unit = unit_of(header, bytes);
        if (!unit_decrypt(&identity->encryption, &unit, body + needed))
            return KHO_EDAMAGED;
    }

    /* All entries are validated now, so that iteration cannot fail. */
    f.runs = body + (size_t)header->footers * FOOTER_REF;
    columns_find(f.runs + (size_t)header->runs * FOOTER_RUN, header, columns);
    memcpy(f.columns, columns, sizeof f.columns);
    if (!column_padding_valid(columns) || !refs_valid(&f) || !runs_valid(&f) ||
        !all_zero(body + header->body, header->length - FOOTER_HEADER - header->body))
        return KHO_EMALFORMED;
    *ret_footer = f;
    return 0;
}

struct footer_ref footer_ref_at(const struct footer *footer, uint32_t i)
{
    KHO_ASSERT(i < footer->header.footers);
    const uint8_t *ref = footer->refs + (size_t)i * FOOTER_REF;
    return (struct footer_ref){.offset = kho_load32(ref),
                               .length = kho_load32(ref + 4),
                               .from = kho_load32(ref + 8),
                               .entries = kho_load32(ref + 12)};
}

/* --- Iteration -------------------------------------------------------------------------------- */

void footer_begin(struct footer_cursor *cursor, const struct footer *footer)
{
    *cursor = (struct footer_cursor){.footer = footer};
}

bool footer_next_run(struct footer_cursor *cursor)
{
    if (cursor->run == cursor->footer->header.runs)
        return false;
    const uint8_t *run = cursor->footer->runs + (size_t)cursor->run++ * FOOTER_RUN;
    cursor->next_entry += cursor->left;
    cursor->collection = kho_load32(run);
    cursor->partition = kho_load16(run + 4);
    cursor->left = kho_load16(run + 6);
    return true;
}

void footer_next_entry(struct footer_cursor *cursor, struct footer_entry *ret_entry)
{
    const struct footer *f = cursor->footer;
    size_t i = cursor->next_entry++;
    KHO_ASSERT(cursor->left > 0);
    cursor->left--;
    uint64_t size = value_at(f, SIZE, i) + f->header.size_base;
    *ret_entry = (struct footer_entry){
        .collection = cursor->collection,
        .partition = cursor->partition,
        .fingerprint = fingerprint_at(f, i),
        .version = {.counter = value_at(f, COUNTER, i) + f->header.counter_base,
                    .writer = (uint32_t)value_at(f, WRITER, i) + f->header.writer_base},
        .value_bytes = (uint32_t)(size / 2),
        .location = (uint32_t)value_at(f, LOCATION, i) + f->header.location_base,
        .tombstone = size % 2 != 0,
    };
}
