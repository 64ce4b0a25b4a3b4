/* part_index.c: builds and reads the index of a compressed volume (part_index.h). It does no I/O.
 */
#include "client/tools/ops/audit/archive/part_index.h"

#include <search.h>

#include "client/tools/ops/audit/archive/pack.h"
#include "client/tools/ops/audit/archive/sort.h"
#include "client/tools/ops/base/memory.h"

enum { KEY_SECTIONS = 256, SECTION_OTHERS = 256, SECTION_HEADER = 258, SECTION_COUNT };
enum {
    HEADER_SIZE = 25,
    CLIENT_ENTRY = AUDIT_ENTRY_HEADER + AUDIT_CLIENT_SIZE,
    PAGE_ENTRIES_MAX = CLIENT_ENTRY + AUDIT_ENTRY_HEADER + UINT8_MAX + AUDIT_RANGE_SIZE,
    PAGES_MAX = 16384
};

/* The pages of a feed that differ only in their time. */
struct page {
    struct item item; /* as the index stores it */
    uint8_t entries[PAGE_ENTRIES_MAX];
};

struct builder {
    struct crypto_bytes volume;
    struct set {
        uint32_t *numbers;
        size_t count;
    } sets[SECTION_OTHERS + 1];
    void *page_tree; /* a tsearch() tree, which owns the pages */
    struct page *pages[PAGES_MAX];
    size_t page_count;
};

static uint32_t key_term(uint16_t partition, uint16_t prefix)
{
    return (uint32_t)(partition / KEY_SECTIONS) << 16 | prefix;
}

/* --- Building --------------------------------------------------------------------------------- */

static int page_compare(const void *left, const void *right)
{
    const struct page *a = left, *b = right;
    if (a->item.shard != b->item.shard)
        return a->item.shard - b->item.shard;
    if (a->item.flaws != b->item.flaws)
        return a->item.flaws - b->item.flaws;
    int order = memcmp(&a->item.incarnation, &b->item.incarnation, sizeof a->item.incarnation);
    return order != 0 ? order : memcmp(a->entries, b->entries, sizeof a->entries);
}

/* Copies an entry without its time, for a block with one client. Returns its size. */
static uint32_t entry_copy(struct audit_entry entry, uint8_t *to)
{
    entry.client = 0;
    entry.after_ms = 0;
    audit_entry_encode(&entry, to);
    memcpy(to + AUDIT_ENTRY_HEADER, entry.actor, entry.actor_len);
    memcpy(to + AUDIT_ENTRY_HEADER + entry.actor_len, entry.body, entry.body_len);
    return (uint32_t)AUDIT_ENTRY_HEADER + entry.actor_len + entry.body_len;
}

/* Counts a page of a feed in the item that stands for all equal pages (part_index.h). */
static void page_add(struct builder *builder, struct index_row row)
{
    struct page page = {0};
    struct audit_entry client, range;
    if (!item_decode(builder->volume, row.item, &page.item) ||
        !item_entry(&page.item, row.client, AUDIT_CLIENT, &client) ||
        !item_entry(&page.item, row.entry, AUDIT_RANGE, &range))
        return; /* somebody has changed the file during the scan */

    /* Leave out the time and the place in the chain, so that repeated pages compare equal. Of the
     * flaws, only a forged signature concerns the page itself. The CLIENT entry gets no actor, so
     * that it has the fixed size CLIENT_ENTRY. */
    uint64_t time_ms = item_time_ms(&page.item, range.after_ms);
    client.actor_len = 0;
    uint32_t len =
        entry_copy(client, page.entries) + entry_copy(range, page.entries + CLIENT_ENTRY);
    page.item.header =
        (struct audit_header){.length = AUDIT_BLOCK_MIN + len, .sequence = 1, .time_ms = time_ms};
    page.item.flaws &= FLAW_FORGED;
    page.item.expected = page.item.previous_ms = 0;

    struct page **known = abort_if_null(tsearch(&page, &builder->page_tree, page_compare));

    /* If the page is new, the tree now points to the local variable, so it needs a lasting copy. */
    if (*known == &page)
        *known = builder->pages[builder->page_count++] = ops_copy(&page, sizeof page);

    /* The item keeps the first time, the last time and the number of its pages. */
    struct item *item = &(*known)->item;
    item->header.time_ms = kho_min(item->header.time_ms, time_ms);
    item->previous_ms = kho_max(item->previous_ms, time_ms);
    item->expected++;
}

static void row_add(const struct index_row *row, void *arg)
{
    struct builder *builder = arg;
    struct set *set = &builder->sets[SECTION_OTHERS];
    uint32_t term = row_is_note(row) ? TERM_NOTES : row->bucket;
    if (row->is_feed) {
        term = TERM_FEEDS;
        if (builder->page_count < PAGES_MAX)
            page_add(builder, *row);
    } else if (row->bucket < BUCKET_WIDE && (!row->is_range || (uint16_t)row->key == row->prefix)) {
        set = &builder->sets[row->bucket % KEY_SECTIONS];
        term = key_term(row->bucket, row->prefix);
    }
    *ARRAY_PUSH(set->numbers, set->count) = term * VOLUME_PARTS + row->item / VOLUME_PART;
}

static int by_number(const void *left, const void *right)
{
    return compare_numbers(*(const uint32_t *)left, *(const uint32_t *)right);
}

/* Encodes a set in place. */
static struct crypto_bytes set_encode(const struct set *set)
{
    uint32_t previous = 0;
    size_t kept = 0;
    array_sort(set->numbers, set->count, sizeof *set->numbers, by_number);
    for (size_t i = 0; i < set->count; i++) {
        uint32_t number = set->numbers[i];
        if (i == 0 || number != previous)
            kho_store32((uint8_t *)&set->numbers[kept++], number - previous);
        previous = number;
    }
    return (struct crypto_bytes){(const uint8_t *)set->numbers, kept * sizeof *set->numbers};
}

static struct crypto_bytes pages_encode(const struct builder *builder)
{
    size_t count = builder->page_count < PAGES_MAX ? builder->page_count : 0, len = 0;
    uint8_t *to =
        abort_if_null(calloc(count + 1, ITEM_HEADER + AUDIT_BLOCK_MIN + PAGE_ENTRIES_MAX));
    for (size_t i = 0; i < count; i++) {
        const struct page *page = builder->pages[i];
        item_encode(&page->item, to + len);
        audit_header_encode(&page->item.header, to + len + ITEM_HEADER);
        memcpy(to + len + ITEM_HEADER + AUDIT_HEADER, page->entries,
               page->item.header.length - AUDIT_BLOCK_MIN);
        len += item_size(&page->item);
    }
    return (struct crypto_bytes){to, len};
}

uint8_t *part_index_build(struct crypto_bytes volume, uint32_t number, size_t *ret_len)
{
    struct builder *builder = abort_if_null(calloc(1, sizeof *builder));
    struct crypto_bytes sections[SECTION_COUNT];
    struct summary summary;
    uint8_t header[HEADER_SIZE];

    builder->volume = volume;
    items_scan(volume, checkpoint_size(volume), row_add, builder, &summary);
    for (size_t i = 0; i <= SECTION_OTHERS; i++)
        sections[i] = set_encode(&builder->sets[i]);
    sections[PART_INDEX_FEEDS] = pages_encode(builder);

    kho_store32(header, number);
    kho_store32(header + 4, (uint32_t)volume.len);
    kho_store64(header + 8, summary.period.from_ms);
    kho_store64(header + 16, summary.period.until_ms);
    header[24] = summary.has_notes;
    sections[SECTION_HEADER] = (struct crypto_bytes){header, sizeof header};

    uint8_t *index = pack_build(sections, SECTION_COUNT, ret_len);
    for (size_t i = 0; i < SECTION_HEADER; i++)
        free((void *)sections[i].data);
    tdestroy(builder->page_tree, free);
    free(builder);
    return index;
}

/* --- Reading ---------------------------------------------------------------------------------- */

bool part_index_equal(struct crypto_bytes a, struct crypto_bytes b)
{
    bool equal = pack_count(a) == pack_count(b);
    for (uint32_t i = 0; equal && i < SECTION_COUNT; i++) {
        struct crypto_bytes of_a, of_b;
        uint8_t *first = pack_read(a, i, &of_a), *second = pack_read(b, i, &of_b);
        equal = first != NULL && second != NULL && crypto_bytes_equal(of_a, of_b);
        free(first);
        free(second);
    }
    return equal;
}

bool part_index_open(struct crypto_bytes index, uint32_t number, size_t *ret_volume_len,
                     struct summary *ret_summary)
{
    struct crypto_bytes header;
    uint8_t *from = pack_read(index, SECTION_HEADER, &header);
    bool valid = header.len == HEADER_SIZE && kho_load32(from) == number;
    if (valid) {
        *ret_volume_len = kho_load32(from + 4);
        *ret_summary =
            (struct summary){{kho_load64(from + 8), kho_load64(from + 16)}, from[24] != 0};
    }
    free(from);
    return valid;
}

/* `wanted` has the flags of the `count` terms from `first` on. */
static bool set_find(struct crypto_bytes index, uint32_t section, uint32_t first,
                     const bool *wanted, uint32_t count, bool parts[VOLUME_PARTS])
{
    struct crypto_bytes set;
    uint8_t *from = pack_read(index, section, &set);
    uint32_t number = 0;
    if (from == NULL)
        return false;
    for (size_t at = 0; at + sizeof number <= set.len; at += sizeof number) {
        number += kho_load32(from + at);
        uint32_t term = number / VOLUME_PARTS;
        if (term >= first && term - first < count && wanted[term - first])
            parts[number % VOLUME_PARTS] = true;
    }
    free(from);
    return true;
}

bool part_index_find_keys(struct crypto_bytes index, uint16_t partition, uint16_t prefix,
                          bool parts[VOLUME_PARTS])
{
    return set_find(index, partition % KEY_SECTIONS, key_term(partition, prefix), &(bool){true}, 1,
                    parts);
}

bool part_index_find_others(struct crypto_bytes index, const bool wanted[TERMS],
                            bool parts[VOLUME_PARTS])
{
    return set_find(index, SECTION_OTHERS, 0, wanted, TERMS, parts);
}
