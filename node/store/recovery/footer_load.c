/* footer_load.c: reads the footers of a segment and merges them into the index (see footer_load.h).
 * A "load" is the read of one footer (struct footer_read). There are two phases:
 *
 * - List: read the last footer, which gives the offsets of the others.
 * - Loads: read all footers in order, as many at once as memory allows. When half of the maximum
 *   bytes or reads have arrived, merge those footers into the index, which frees memory for more
 *   reads.
 *
 * The merge goes through the index tables in order of (partition, collection). It finds the lowest
 * table for which any loaded footer has entries, and takes that table's entries from all of them.
 * If they do not fit in the merge buffer, they are split by fingerprint prefix so that each part
 * fills at most half of the buffer on average. */
#include "node/store/recovery/footer_load.h"

#include "node/store/state/usage.h"

enum { PHASE_LIST, PHASE_LOADS, PHASE_DONE };
enum { LOAD_READING, LOAD_READY };

int footer_load_init(struct footer_load *loader, struct store_state *shared,
                     struct index_load *index_load)
{
    *loader = (struct footer_load){.shared = shared, .index_load = index_load, .phase = PHASE_DONE};
    loader->ranges = env_allocate(shared->env, FOOTERS_MAX * sizeof *loader->ranges, 0);
    int error = footer_merge_init(&loader->footer_merge, shared->env);
    return loader->ranges != NULL ? error : -ENOMEM;
}

static struct footer_read *load_at(struct footer_load *loader, uint32_t i)
{
    return &loader->loads[(loader->first_load + i) % FOOTER_LOAD_READS];
}

static void load_release(struct footer_load *loader)
{
    struct footer_read *load = load_at(loader, 0);
    env_release(loader->shared->env, load->buffer, load->bytes);
    KHO_ASSERT(loader->load_count > 0 && loader->buffer_bytes >= load->bytes);
    loader->buffer_bytes -= load->bytes;
    load->buffer = NULL;
    loader->first_load = (loader->first_load + 1) % FOOTER_LOAD_READS;
    loader->load_count--;
}

void footer_load_fini(struct footer_load *loader)
{
    if (loader->shared == NULL)
        return;
    while (loader->load_count > 0)
        load_release(loader);
    footer_merge_fini(&loader->footer_merge);
    env_release(loader->shared->env, loader->ranges, FOOTERS_MAX * sizeof *loader->ranges);
    loader->shared = NULL;
}

static const struct segment *segment_of(const struct footer_load *loader)
{
    return manifest_segment(&loader->shared->manifest, loader->slot);
}

void footer_load_start(struct footer_load *loader, uint32_t slot, uint32_t offset, uint32_t length,
                       uint64_t limit)
{
    KHO_ASSERT(loader->load_count == 0 && loader->reads_in_flight == 0);
    loader->slot = slot;
    loader->limit = limit;
    loader->phase = length > 0 ? PHASE_LIST : PHASE_DONE;
    loader->range_count = length > 0;
    loader->next = 0;
    loader->ranges[0] = (struct footer_range){.offset = offset, .end = offset + (uint64_t)length};
}

/* --- Reading ---------------------------------------------------------------------------------- */

/* Starts reading the next footer. Returns false if there is no memory. */
static bool load_start(struct footer_load *loader)
{
    const struct store_state *shared = loader->shared;
    const struct footer_range *range = &loader->ranges[loader->next];
    uint32_t alignment = shared->options.alignment;
    uint64_t from = range->offset & ~(alignment - 1ull);
    uint64_t to = kho_round_up(range->end, alignment);
    KHO_ASSERT(loader->next < loader->range_count && loader->load_count < FOOTER_LOAD_READS);
    struct footer_read *load = load_at(loader, loader->load_count);
    uint8_t *buffer = env_allocate(shared->env, to - from, state_buffer_alignment(shared));
    if (buffer == NULL)
        return false;
    *load = (struct footer_read){.range = loader->next++,
                                 .state = LOAD_READING,
                                 .buffer = buffer,
                                 .bytes = (uint32_t)(to - from)};
    loader->load_count++;
    loader->buffer_bytes += load->bytes;
    loader->reads_in_flight++;
    load->op = (struct op){.file = segment_of(loader)->file,
                           .conn = -1,
                           .offset = from,
                           .data = load->buffer,
                           .len = load->bytes};
    state_push_op(loader->shared, &load->op, OP_READ, PURPOSE_FOOTER_LOAD, loader);
    return true;
}

/* Starts as many reads as the limits allow. Returns -ENOMEM if there is no memory for even one. */
static int loads_start(struct footer_load *loader)
{
    while (loader->next < loader->range_count && loader->load_count < FOOTER_LOAD_READS) {
        const struct footer_range *range = &loader->ranges[loader->next];
        if (loader->load_count > 0 &&
            loader->buffer_bytes + (range->end - range->offset) > FOOTER_LOAD_BYTES)
            break;
        if (!load_start(loader))
            return loader->load_count > 0 ? 0 : -ENOMEM;
    }
    return 0;
}

void footer_load_completed(struct footer_load *loader, struct op *op)
{
    struct footer_read *load = KHO_CONTAINER_OF(op, struct footer_read, op);
    KHO_ASSERT(load->state == LOAD_READING && loader->reads_in_flight > 0);
    loader->reads_in_flight--;
    loader->bytes_read += op->len;
    load->state = LOAD_READY;
}

/* --- Checking --------------------------------------------------------------------------------- */

/* Returns true if all entries belong to partitions that exist in the map. */
static bool partitions_valid(const struct store_state *shared, const struct footer *footer)
{
    struct footer_cursor cursor;
    footer_begin(&cursor, footer);
    while (footer_next_run(&cursor))
        if (cursor.partition >= shared->map.partitions)
            return false;
    return true;
}

/* Verifies and opens the footer that was read. Returns false if it is invalid. */
static bool load_open(const struct footer_load *loader, struct footer_read *load)
{
    const struct store_state *shared = loader->shared;
    const struct footer_range *range = &loader->ranges[load->range];
    uint8_t *bytes = load->buffer + (range->offset - load->op.offset);
    struct identity identity = manifest_segment_identity(&shared->manifest, segment_of(loader));
    struct footer_header header;
    /* The range was already validated by the manifest, the prescan or the last footer. */
    KHO_ASSERT(range->end - range->offset >= FOOTER_HEADER && range->end <= loader->limit);
    if (load->op.result < 0 || (uint32_t)load->op.result < load->bytes)
        return false;
    if (footer_header_decode(bytes, &identity, &header) != 0 ||
        header.segment != segment_of(loader)->id || header.offset != range->offset ||
        header.length != range->end - range->offset ||
        footer_open(bytes, &header, &identity, &load->footer) != 0 ||
        !partitions_valid(shared, &load->footer))
        return false;
    loader->index_load->epoch = kho_max(loader->index_load->epoch, header.epoch);
    return true;
}

/* Fills `ranges` from the last footer, once it has been read. */
static void ranges_from_last_footer(struct footer_load *loader)
{
    struct footer_read *load = load_at(loader, 0);
    loader->next = 0;
    loader->range_count = 0;
    if (load_open(loader, load)) {
        uint32_t footers = load->footer.header.footers;
        for (uint32_t i = 0; i <= footers; i++) {
            struct footer_ref ref = {.offset = (uint32_t)load->footer.header.offset,
                                     .length = load->footer.header.length,
                                     .from = (uint32_t)load->footer.header.from};
            if (i < footers)
                ref = footer_ref_at(&load->footer, i);
            loader->ranges[i] = (struct footer_range){
                .from = ref.from, .offset = ref.offset, .end = (uint64_t)ref.offset + ref.length};
        }
        loader->range_count = footers + 1;
    }
    load_release(loader);
}

/* --- Merging ---------------------------------------------------------------------------------- */

static uint64_t table_of(const struct footer_cursor *cursor)
{
    return (uint64_t)cursor->partition << 32 | cursor->collection;
}

/* Returns the lowest table, as encoded by table_of(), for which the first `count` loads have
 * entries left. Stores the number of those entries in `*ret_entries`. Returns UINT64_MAX if there
 * is none. */
static uint64_t table_lowest(struct footer_load *loader, uint32_t count, uint32_t *ret_entries)
{
    uint64_t lowest = UINT64_MAX;
    for (uint32_t i = 0; i < count; i++) {
        const struct footer_cursor *cursor = &load_at(loader, i)->cursor;
        if (cursor->footer == NULL || table_of(cursor) > lowest)
            continue;
        if (table_of(cursor) < lowest)
            *ret_entries = 0;
        lowest = table_of(cursor);
        *ret_entries += cursor->left;
    }
    return lowest;
}

/* Sorts the buffered entries and inserts them into the index. Their fingerprints have the first
 * `prefix_bits` bits in common. */
static int flush_merge_buffer(struct footer_load *loader, uint64_t table, uint32_t prefix_bits)
{
    uint32_t count;
    if (loader->footer_merge.count == 0)
        return 0;
    const struct index_entry *entries =
        footer_merge_sort(&loader->footer_merge, prefix_bits, &count);
    return index_load_table(loader->index_load, (uint32_t)table, (uint32_t)(table >> 32), entries,
                            count);
}

/* Takes a footer's next entry, and buffers it unless it must be discarded (see index_load.h). */
static void buffer_next_entry(struct footer_load *loader, struct footer_cursor *cursor)
{
    struct footer_entry e;
    footer_next_entry(cursor, &e);
    uint64_t location = location_in_slot(loader->slot, e.location);
    usage_count_recovered(&loader->shared->manifest, location, e.value_bytes);
    loader->index_load->records++;
    if (!index_load_accepts(loader->index_load, e.collection, e.partition,
                            cursor->footer->header.epoch) ||
        (KHO_MUTATION(deletes_not_restored) && e.tombstone))
        return;
    bool damaged = index_load_damaged(loader->index_load, location_offset(location));
    *footer_merge_next(&loader->footer_merge) =
        (struct index_entry){.fingerprint = e.fingerprint,
                             .version = e.version,
                             .tombstone = e.tombstone,
                             .location = damaged ? LOCATION_UNKNOWN : location,
                             .value_bytes = e.value_bytes};
}

/* The fingerprints whose first `bits` bits equal `value`. */
struct prefix_range {
    uint32_t bits;
    uint64_t value;
};

static bool next_entry_has_prefix(const struct prefix_range *prefix,
                                  const struct footer_cursor *cursor)
{
    struct key_fingerprint fingerprint;
    return footer_peek(cursor, 0, &fingerprint) &&
           (prefix->bits == 0 || fingerprint.high >> (64 - prefix->bits) == prefix->value);
}

/* Inserts the entries of one table and one fingerprint prefix from the first `count` loads. */
static int range_merge(struct footer_load *loader, uint32_t count, uint64_t table,
                       const struct prefix_range *prefix)
{
    for (uint32_t i = 0; i < count; i++) {
        struct footer_cursor *cursor = &load_at(loader, i)->cursor;
        if (cursor->footer == NULL || table_of(cursor) != table)
            continue;
        while (next_entry_has_prefix(prefix, cursor)) {
            buffer_next_entry(loader, cursor);
            if (loader->footer_merge.count < FOOTER_MERGE_ENTRIES)
                continue;
            int error = flush_merge_buffer(loader, table, prefix->bits);
            if (error != 0)
                return error;
        }
    }
    return flush_merge_buffer(loader, table, prefix->bits);
}

/* Inserts the entries of the lowest table from the first `count` loads. Returns 1, 0 if no table is
 * left, or an error. */
static int table_merge(struct footer_load *loader, uint32_t count)
{
    uint32_t entries = 0;
    uint64_t table = table_lowest(loader, count, &entries);
    struct prefix_range prefix = {0};
    if (table == UINT64_MAX)
        return 0;
    if (entries > FOOTER_MERGE_ENTRIES)
        while (entries >> prefix.bits > FOOTER_MERGE_ENTRIES / 2)
            prefix.bits++;
    for (; prefix.value < 1u << prefix.bits; prefix.value++) {
        int error = range_merge(loader, count, table, &prefix);
        if (error != 0)
            return error;
    }
    for (uint32_t i = 0; i < count; i++) {
        struct footer_cursor *cursor = &load_at(loader, i)->cursor;
        if (cursor->footer != NULL && table_of(cursor) == table && !footer_next_run(cursor))
            cursor->footer = NULL;
    }
    return 1;
}

/* Inserts the first `count` loads into the index and releases them. */
static int loads_merge(struct footer_load *loader, uint32_t count)
{
    struct segment *segment = manifest_segment(&loader->shared->manifest, loader->slot);
    for (uint32_t i = 0; i < count; i++) {
        struct footer_read *load = load_at(loader, i);
        struct footer_range *range = &loader->ranges[load->range];
        const struct footer_header *header = &load->footer.header;
        range->loaded = load_open(loader, load) && header->from == range->from;
        load->cursor.footer = NULL;
        if (!range->loaded)
            continue;
        range->first = header->first;
        range->last = header->last;
        range->predecessor = header->predecessor;
        if (!segment->sealed)
            segment->stored += header->stored != 0 || header->entries == 0
                                   ? header->stored
                                   : range->offset - range->from;
        range->entries = header->entries;
        footer_begin(&load->cursor, &load->footer);
        if (!footer_next_run(&load->cursor))
            load->cursor.footer = NULL;
    }
    int state = 1;
    while (state == 1)
        state = table_merge(loader, count);
    for (uint32_t i = 0; i < count; i++)
        load_release(loader);
    return state;
}

/* Returns how many loads at the front of the ring are ready, or 0 if they are too few to be worth a
 * merge yet. */
static uint32_t loads_ready(struct footer_load *loader)
{
    uint64_t bytes = 0;
    uint32_t i = 0;
    while (i < loader->load_count && load_at(loader, i)->state == LOAD_READY)
        bytes += load_at(loader, i++)->bytes;
    bool enough = bytes >= FOOTER_LOAD_BYTES / 2 || i >= FOOTER_LOAD_READS / 2;
    return enough || i == loader->load_count ? i : 0;
}

int footer_load_run(struct footer_load *loader)
{
    while (loader->phase != PHASE_DONE) {
        int error = loads_start(loader);
        if (error != 0)
            return error;
        uint32_t count = loads_ready(loader);
        if (loader->load_count == 0) {
            loader->phase = PHASE_DONE;
        } else if (count == 0) {
            return 1;
        } else if (loader->phase == PHASE_LIST) {
            ranges_from_last_footer(loader);
            loader->phase = PHASE_LOADS;
        } else if ((error = loads_merge(loader, count)) != 0) {
            return error;
        }
    }
    return 0;
}
