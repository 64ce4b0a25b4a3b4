/* footer_load.c: reads the footers of a segment and loads their entries (see footer_load.h).
 * A "load" is the read of one footer (struct footer_read). There are two phases:
 *
 * - List: read the last footer, which gives the offsets of the others.
 * - Loads: read all footers, several at once, and pass their entries on in the order of the log.
 *
 * If there is no memory for a buffer, fewer footers are read at once. */
#include "node/store/recovery/footer_load.h"

#include "node/store/state/usage.h"

int footer_load_init(struct footer_load *loader, struct store_state *shared,
                     struct index_load *index_load)
{
    *loader = (struct footer_load){.shared = shared, .index_load = index_load};
    loader->ranges = env_allocate(shared->env, FOOTERS_MAX * sizeof *loader->ranges, 0);
    return loader->ranges != NULL ? 0 : -ENOMEM;
}

static struct footer_read *load_at(struct footer_load *loader, uint32_t i)
{
    return &loader->loads[(loader->first_load + i) % FOOTER_LOAD_READS];
}

/* Removes the oldest footer read from the ring buffer `loads`. */
static void load_finish(struct footer_load *loader)
{
    KHO_ASSERT(loader->load_count > 0 && load_at(loader, 0)->ready);
    loader->first_load = (loader->first_load + 1) % FOOTER_LOAD_READS;
    loader->load_count--;
}

static void buffer_release(const struct footer_load *loader, struct footer_read *load)
{
    env_release(loader->shared->env, load->buffer, load->capacity);
    load->buffer = NULL;
    load->capacity = 0;
}

void footer_load_fini(struct footer_load *loader)
{
    if (loader->shared == NULL)
        return;
    for (uint32_t i = 0; i < FOOTER_LOAD_READS; i++)
        buffer_release(loader, &loader->loads[i]);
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
    loader->listing = true;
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
    if (to - from > load->capacity) {
        buffer_release(loader, load);
        load->buffer = env_allocate(shared->env, to - from, state_buffer_alignment(shared));
        if (load->buffer == NULL)
            return false;
        load->capacity = (uint32_t)(to - from);
    }

    load->range = loader->next++;
    load->ready = false;
    loader->load_count++;
    loader->reads_in_flight++;
    load->op = (struct op){.file = segment_of(loader)->file,
                           .conn = -1,
                           .offset = from,
                           .data = load->buffer,
                           .len = (uint32_t)(to - from)};
    state_push_op(loader->shared, &load->op, OP_READ, PURPOSE_FOOTER_LOAD, loader);
    return true;
}

/* Starts as many reads as the limits allow. Returns -ENOMEM if there is no memory for even one. */
static int loads_start(struct footer_load *loader)
{
    while (loader->next < loader->range_count && loader->load_count < FOOTER_LOAD_READS)
        if (!load_start(loader))
            return loader->load_count > 0 ? 0 : -ENOMEM;
    return 0;
}

void footer_load_completed(struct footer_load *loader, struct op *op)
{
    struct footer_read *load = KHO_CONTAINER_OF(op, struct footer_read, op);
    KHO_ASSERT(!load->ready && loader->reads_in_flight > 0);
    loader->reads_in_flight--;
    loader->bytes_read += op->len;
    load->ready = true;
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
static bool load_open(const struct footer_load *loader, const struct footer_read *load,
                      struct footer *ret_footer)
{
    const struct store_state *shared = loader->shared;
    const struct footer_range *range = &loader->ranges[load->range];
    uint8_t *bytes = load->buffer + (range->offset - load->op.offset);
    struct identity identity = manifest_segment_identity(&shared->manifest, segment_of(loader));
    struct footer_header header;

    /* The range was already validated by the manifest, the prescan or the last footer. */
    KHO_ASSERT(range->end - range->offset >= FOOTER_HEADER && range->end <= loader->limit);
    if (load->op.result < 0 || (uint32_t)load->op.result < load->op.len)
        return false;

    /* An intact footer that names another place is stale or misdirected. */
    if (footer_header_decode(bytes, &identity, &header) != 0 ||
        header.segment != segment_of(loader)->id || header.offset != range->offset ||
        header.length != range->end - range->offset ||
        footer_open(bytes, &header, &identity, ret_footer) != 0 ||
        !partitions_valid(shared, ret_footer))
        return false;

    /* Recovery later checks that the map is not older than the log (R5). */
    loader->index_load->epoch = kho_max(loader->index_load->epoch, header.epoch);
    return true;
}

/* Fills `ranges` from the last footer, once it has been read. */
static void ranges_from_last_footer(struct footer_load *loader, const struct footer_read *load)
{
    struct footer footer;
    loader->next = 0;
    loader->range_count = 0;
    if (!load_open(loader, load, &footer))
        return;

    for (uint32_t i = 0; i <= footer.header.footers; i++) {
        struct footer_ref ref = {.offset = (uint32_t)footer.header.offset,
                                 .length = footer.header.length,
                                 .from = (uint32_t)footer.header.from};
        if (i < footer.header.footers)
            ref = footer_ref_at(&footer, i);
        loader->ranges[i] = (struct footer_range){
            .from = ref.from, .offset = ref.offset, .end = (uint64_t)ref.offset + ref.length};
    }
    loader->range_count = footer.header.footers + 1;
}

/* --- Loading ---------------------------------------------------------------------------------- */

static int entry_load(struct footer_load *loader, const struct footer_entry *e, uint64_t epoch)
{
    uint64_t location = location_in_slot(loader->slot, e->location);
    bool damaged = index_load_damaged(loader->index_load, location_offset(location));
    const struct index_entry entry = {.fingerprint = e->fingerprint,
                                      .version = e->version,
                                      .tombstone = e->tombstone,
                                      .location = damaged ? LOCATION_UNKNOWN : location,
                                      .value_bytes = e->value_bytes};
    usage_count_recovered(&loader->shared->manifest, location, e->value_bytes);
    return index_load_record(loader->index_load, e->collection, e->partition, &entry, epoch);
}

static int entries_load(struct footer_load *loader, const struct footer *footer)
{
    struct footer_cursor cursor;
    struct footer_entry entry;
    int error = 0;
    footer_begin(&cursor, footer);
    while (error == 0 && footer_next_run(&cursor))
        while (error == 0 && cursor.left > 0) {
            footer_next_entry(&cursor, &entry);
            error = entry_load(loader, &entry, footer->header.epoch);
        }
    return error;
}

/* If a footer that has been read is valid, and its commits begin where the last footer says, fills
 * in its footer_range and loads its entries. Returns 0, also for an invalid footer, or
 * KHO_EFULL. */
static int range_load(struct footer_load *loader, const struct footer_read *load)
{
    struct segment *segment = manifest_segment(&loader->shared->manifest, loader->slot);
    struct footer_range *range = &loader->ranges[load->range];
    struct footer footer;
    const struct footer_header *header = &footer.header;
    range->loaded = load_open(loader, load, &footer) && header->from == range->from;
    if (!range->loaded)
        return 0;

    range->first = header->first;
    range->last = header->last;
    range->predecessor = header->predecessor;
    range->entries = header->entries;

    /* The manifest has this total only for sealed segments. If the footer has not recorded it, the
     * length of its range is an estimate. */
    if (!segment->sealed)
        segment->stored += header->stored != 0 || header->entries == 0
                               ? header->stored
                               : range->offset - range->from;
    return entries_load(loader, &footer);
}

int footer_load_run(struct footer_load *loader)
{
    int error;
    while ((error = loads_start(loader)) == 0 && loader->load_count > 0) {
        const struct footer_read *load = load_at(loader, 0);
        if (!load->ready)
            return 1;
        if (loader->listing)
            ranges_from_last_footer(loader, load);
        else if ((error = range_load(loader, load)) != 0)
            return error;
        loader->listing = false;
        load_finish(loader);
    }
    return error;
}
