/* index.c: builds and reads the index of a volume (index.h). It does no I/O.
 *
 * An index is built with a counting sort, which scans the volume twice. A node may have put any
 * bytes into a block, so a scan skips the rest of a block from the first entry that it cannot
 * decode. */
#include "client/tools/ops/audit/archive/index.h"
#include "client/tools/ops/base/memory.h"

#define INDEX_MAGIC 0x496F686Bu /* "khoI" */

enum {
    INDEX_FORMAT = 2,
    ROWS_OFFSET = INDEX_HEADER + INDEX_BUCKETS * INDEX_BUCKET,
    BLOCK_CLIENTS_MAX = AUDIT_BLOCK_MAX / (AUDIT_ENTRY_HEADER + AUDIT_CLIENT_SIZE),
    ITEM_BITS = 26,
    ENTRY_BITS = 18
};
_Static_assert(VOLUME_MAX <= 1 << ITEM_BITS && AUDIT_BLOCK_MAX <= 1 << ENTRY_BITS,
               "the offsets must fit into a row");

/* --- Scanning a volume ------------------------------------------------------------------------ */

struct scan {
    index_row_fn fn;
    void *arg;
    struct period period;
    bool has_notes;
};

static void scan_note_time(struct scan *scan, uint64_t time_ms)
{
    scan->period.from_ms = kho_min(scan->period.from_ms, time_ms);
    scan->period.until_ms = kho_max(scan->period.until_ms, time_ms);
}

static void scan_keys(const struct scan *scan, const struct audit_entry *entry,
                      struct index_row row)
{
    for (uint32_t at = 0, stride = audit_key_stride(entry->action); at < entry->body_len;
         at += stride) {
        struct audit_key key = audit_key_decode(entry->body + at);
        row.bucket = key.partition % KHO_PARTITIONS_MAX;
        row.key = (uint32_t)key.fingerprint.high;
        row.prefix = (uint16_t)(key.fingerprint.high >> 48);
        row.owner = index_owner(entry->collection, key.group);
        scan->fn(&row, scan->arg);
    }
}

static void scan_range(const struct scan *scan, const struct audit_entry *entry,
                       struct index_row row)
{
    struct audit_key first = audit_key_decode(entry->body);
    struct audit_key last = audit_key_decode(entry->body + AUDIT_KEY_SIZE);
    row.is_range = true;

    /* A mirror logs such pages all the time, so the index of parts counts them separately
     * (part_index.h). */
    row.is_feed = entry->action == AUDIT_ACTION_CHANGES && first.call != 0 && first.group == 0 &&
                  row.client != 0;
    row.prefix = (uint16_t)(first.fingerprint.high >> 48);
    row.owner = index_owner(entry->collection, first.group);

    /* The row's key holds both ends of the range, in 16 bits each (index.h). */
    if (first.partition == last.partition) {
        row.bucket = first.partition % KHO_PARTITIONS_MAX;
        row.key = (uint32_t)(first.fingerprint.high >> 48 << 16 | last.fingerprint.high >> 48);
    } else {
        row.bucket = BUCKET_WIDE;
        row.key = (uint32_t)first.partition << 16 | last.partition;
    }
    scan->fn(&row, scan->arg);
}

static void scan_event(struct scan *scan, const struct audit_entry *entry, struct index_row row)
{
    if (entry->action == AUDIT_ACTION_NOTE)
        row.owner = index_owner(entry->collection, 0);
    scan->has_notes |= row_is_note(&row);
    scan->fn(&row, scan->arg);
}

static void scan_item(struct scan *scan, const struct item *item, uint32_t offset)
{
    uint32_t clients[BLOCK_CLIENTS_MAX], client_count = 0;
    struct audit_entry entry;

    /* The volume's period must include the whole gap, or a search could skip the volume that
     * reports it. */
    if (item->flaws != 0) {
        scan_note_time(scan, item->previous_ms);
        scan_note_time(scan, item_time_ms(item, 0));
        scan->fn(&(struct index_row){.bucket = BUCKET_GAPS, .item = offset}, scan->arg);
    }

    /* An entry names its client by its number in the block. A row has the offset instead, so that a
     * search need not parse the entries before it. */
    for (uint32_t at = AUDIT_HEADER, next = at;
         audit_entry_next(item->block, &item->header, &next, &entry) > 0; at = next) {
        if (entry.kind == AUDIT_CLIENT) {
            clients[client_count++] = at;
            continue;
        }

        struct index_row row = {.bucket = BUCKET_EVENTS,
                                .item = offset,
                                .entry = at,
                                .client = entry.client < client_count ? clients[entry.client] : 0};
        scan_note_time(scan, item_time_ms(item, entry.after_ms));
        if (entry.kind == AUDIT_KEYS)
            scan_keys(scan, &entry, row);
        else if (entry.kind == AUDIT_RANGE)
            scan_range(scan, &entry, row);
        else
            scan_event(scan, &entry, row);
    }
}

bool items_scan(struct crypto_bytes items, size_t offset, index_row_fn fn, void *arg,
                struct summary *ret_summary)
{
    struct scan scan = {.fn = fn, .arg = arg, .period = {.from_ms = UINT64_MAX}};
    struct item item;
    KHO_ASSERT(items.len <= VOLUME_MAX);
    for (; item_decode(items, offset, &item); offset += item_size(&item))
        scan_item(&scan, &item, (uint32_t)offset);
    if (ret_summary != NULL)
        *ret_summary = (struct summary){scan.period, scan.has_notes};
    return offset == items.len;
}

/* --- Building --------------------------------------------------------------------------------- */

struct builder {
    uint32_t counts[INDEX_BUCKETS];
    uint32_t next[INDEX_BUCKETS], end[INDEX_BUCKETS]; /* per bucket, the rows left to fill */
    uint8_t *rows;
};

static void row_count(const struct index_row *row, void *arg)
{
    struct builder *builder = arg;
    builder->counts[row->bucket]++;
}

static void row_store(const struct index_row *row, void *arg)
{
    struct builder *builder = arg;
    if (builder->next[row->bucket] == builder->end[row->bucket])
        return; /* somebody has changed the file since the first scan */
    uint8_t *to = builder->rows + (size_t)builder->next[row->bucket]++ * INDEX_ROW;
    uint64_t place = (uint64_t)row->is_range << ENTRY_BITS | row->client;
    place = (place << ENTRY_BITS | row->entry) << ITEM_BITS | row->item;
    kho_store32(to, row->key);
    kho_store32(to + 4, row->owner);
    kho_store64(to + 8, place);
}

static uint32_t bucket_checksum(const uint8_t *rows, size_t count)
{
    return (uint32_t)XXH3_64bits_withSeed(rows, count * INDEX_ROW, count);
}

uint8_t *index_build(struct crypto_bytes volume, uint32_t number, size_t *ret_len)
{
    struct builder *builder = abort_if_null(calloc(1, sizeof *builder));
    struct summary summary;
    uint32_t total = 0;

    /* The rows are stored by bucket. A first scan counts them, which gives each bucket its place,
     * and a second one stores them. */
    items_scan(volume, checkpoint_size(volume), row_count, builder, &summary);
    for (size_t i = 0; i < INDEX_BUCKETS; i++) {
        builder->next[i] = total;
        total += builder->counts[i];
        builder->end[i] = total;
    }

    *ret_len = ROWS_OFFSET + (size_t)total * INDEX_ROW;
    uint8_t *index = abort_if_null(calloc(1, *ret_len));
    builder->rows = index + ROWS_OFFSET;
    items_scan(volume, checkpoint_size(volume), row_store, builder, NULL);

    kho_store32(index, INDEX_MAGIC);
    kho_store16(index + 4, INDEX_FORMAT);
    kho_store32(index + 8, number);
    kho_store32(index + 12, (uint32_t)volume.len);
    kho_store64(index + 16, summary.period.from_ms);
    kho_store64(index + 24, summary.period.until_ms);
    kho_store64(index + 32, XXH3_64bits(index, 32));

    for (size_t i = 0; i < INDEX_BUCKETS; i++) {
        uint8_t *to = index + INDEX_HEADER + i * INDEX_BUCKET;
        uint32_t count = builder->counts[i], first = builder->end[i] - count;
        kho_store32(to, first);
        kho_store32(to + 4, count);
        kho_store32(to + 8, bucket_checksum(builder->rows + (size_t)first * INDEX_ROW, count));
    }
    free(builder);
    return index;
}

/* --- Reading ---------------------------------------------------------------------------------- */

static void note_find(const struct index_row *row, void *has_notes)
{
    *(bool *)has_notes |= row_is_note(row);
}

bool index_open(struct crypto_bytes index, uint32_t number, size_t *ret_volume_len,
                struct summary *ret_summary)
{
    const uint8_t *from = index.data;
    if (index.len < ROWS_OFFSET || kho_load32(from) != INDEX_MAGIC ||
        kho_load16(from + 4) != INDEX_FORMAT || kho_load32(from + 8) != number ||
        kho_load64(from + 32) != XXH3_64bits(from, 32))
        return false;
    *ret_volume_len = kho_load32(from + 12);
    *ret_summary = (struct summary){.period = {kho_load64(from + 16), kho_load64(from + 24)}};
    return index_lookup(index, BUCKET_EVENTS, note_find, &ret_summary->has_notes);
}

bool index_lookup(struct crypto_bytes index, uint16_t bucket, index_row_fn fn, void *arg)
{
    KHO_ASSERT(bucket < INDEX_BUCKETS && index.len >= ROWS_OFFSET);
    const uint8_t *entry = index.data + INDEX_HEADER + (size_t)bucket * INDEX_BUCKET;
    uint64_t first = kho_load32(entry), count = kho_load32(entry + 4);
    if (first + count > (index.len - ROWS_OFFSET) / INDEX_ROW)
        return false;

    const uint8_t *from = index.data + ROWS_OFFSET + first * INDEX_ROW;
    if (kho_load32(entry + 8) != bucket_checksum(from, count))
        return false;

    for (; count > 0; count--, from += INDEX_ROW) {
        uint64_t place = kho_load64(from + 8), in_block = place >> ITEM_BITS;
        const struct index_row row = {.key = kho_load32(from),
                                      .owner = kho_load32(from + 4),
                                      .item = place % (1u << ITEM_BITS),
                                      .entry = in_block % (1u << ENTRY_BITS),
                                      .client = (in_block >> ENTRY_BITS) % (1u << ENTRY_BITS),
                                      .bucket = bucket,
                                      .is_range = in_block >> 2 * ENTRY_BITS != 0};
        fn(&row, arg);
    }
    return true;
}
