/* block_iter.c: finds the blocks of a segment by their headers (see block_iter.h). */
#include "node/store/read/block_iter.h"

#include "node/store/format/footer.h"

#include <assert.h>

static_assert((int)FOOTER_HEADER <= (int)BLOCK_HEADER, "one request covers either header");

void block_iter_init(struct block_iter *iter, struct store_state *shared)
{
    *iter = (struct block_iter){.shared = shared};
    read_window_init(&iter->read_window, shared);
}

void block_iter_fini(struct block_iter *iter)
{
    if (iter->shared != NULL)
        read_window_fini(&iter->read_window);
    iter->shared = NULL;
}

void block_iter_open(struct block_iter *iter, uint32_t slot)
{
    const struct segment *segment = manifest_segment(&iter->shared->manifest, slot);
    KHO_ASSERT(!iter->read_in_flight);
    read_window_open(&iter->read_window, segment->file, segment->size);
    iter->slot = slot;
    iter->segment = segment->id;
    iter->identity = manifest_segment_identity(&iter->shared->manifest, segment);
    iter->position = segment_start(segment->alignment);
    iter->end = segment->sealed ? segment->end : segment->written_end;
    iter->opened = 0;
    iter->bytes_traversed = 0;
    iter->selected = 0;
    iter->failed = iter->jumped = false;
}

void block_iter_select(struct block_iter *iter, uint32_t collection)
{
    iter->selected = collection;
    iter->range_end = 0;
}

void block_iter_skip_to(struct block_iter *iter, uint64_t offset)
{
    iter->position = kho_max(iter->position, kho_round_up(offset, BLOCK_ALIGN));
}

void block_iter_close(struct block_iter *iter)
{
    KHO_ASSERT(!iter->read_in_flight);
    read_window_fini(&iter->read_window);
    read_window_init(&iter->read_window, iter->shared);
    iter->opened = 0;
}

static void skip_bytes(struct block_iter *iter, uint64_t bytes, uint64_t *budget)
{
    iter->position += bytes;
    iter->bytes_traversed += bytes;
    *budget -= kho_min(*budget, bytes);
}

/* Requests `length` bytes at the current position. Returns BLOCK_ITER_FOUND and sets `*ret_bytes`,
 * or returns the reason why they are not available. */
static enum block_iter_status request_bytes(struct block_iter *iter, size_t length,
                                            uint8_t **ret_bytes)
{
    int available = read_window_need(&iter->read_window, iter->position, length, ret_bytes);
    if (available < 0)
        return BLOCK_ITER_NO_MEMORY;
    iter->read_in_flight = available == 0;
    return available == 1 ? BLOCK_ITER_FOUND : BLOCK_ITER_WAITING;
}

/* Returns true if `bytes` is a valid header for the current position, and its block ends inside the
 * segment. */
static bool header_at(const struct block_iter *iter, const uint8_t *bytes,
                      struct block_header *ret_header)
{
    return block_header_decode(bytes, &iter->identity, ret_header) == 0 &&
           ret_header->segment == iter->segment && ret_header->offset == iter->position &&
           iter->position + BLOCK_HEADER + ret_header->stored_len <= iter->end;
}

/* Returns how far to advance from `bytes`, which is not a block. A footer is skipped as a whole,
 * because a client could craft the versions in it to look like a block header. */
static uint64_t distance_to_next(const struct block_iter *iter, const uint8_t *bytes)
{
    struct footer_header footer;
    if (footer_header_decode(bytes, &iter->identity, &footer) != 0 ||
        footer.segment != iter->segment || footer.offset != iter->position ||
        KHO_MUTATION(footer_searched))
        return BLOCK_ALIGN;
    return kho_min(footer.length, iter->end - iter->position);
}

/* Moves on to the next selected range if necessary. Returns false at the end of the segment. */
static bool seek_selected(struct block_iter *iter)
{
    if (iter->selected != 0 && iter->position >= iter->range_end && iter->position < iter->end) {
        const struct segment *segment = manifest_segment(&iter->shared->manifest, iter->slot);
        uint64_t start = summary_next_range(&segment->summary, iter->selected, iter->position,
                                            iter->end, &iter->range_end);
        iter->jumped |= start != iter->position;
        iter->position = start;
        /* The search for a header at the range's last position must not need another read. */
        iter->read_window.ahead_end = kho_min(iter->range_end + BLOCK_HEADER, segment->size);
    }
    return iter->position + BLOCK_HEADER < iter->end;
}

/* Returns false if the header shows that a block has no live record that is selected. */
static bool may_be_selected(const struct block_iter *iter, const struct block_header *header)
{
    const struct segment *segment = manifest_segment(&iter->shared->manifest, iter->slot);
    if (iter->selected == 0 || header->collection == 0)
        return true;
    return iter->selected == KHO_ALL ? summary_has_live(&segment->summary, header->collection)
                                     : iter->selected == header->collection;
}

enum block_iter_status block_iter_peek(struct block_iter *iter, uint64_t *budget,
                                       struct block_iter_item *ret_block)
{
    uint8_t *bytes;
    enum block_iter_status found;
    if (iter->read_in_flight)
        return BLOCK_ITER_WAITING;
    if (iter->failed)
        return BLOCK_ITER_FAILED;

    while (seek_selected(iter)) {
        if (*budget == 0)
            return BLOCK_ITER_PAUSED;

        found = request_bytes(iter, BLOCK_HEADER, &bytes);
        if (found != BLOCK_ITER_FOUND)
            return found;
        if (!header_at(iter, bytes, &ret_block->header)) {
            skip_bytes(iter, distance_to_next(iter, bytes), budget);
            continue;
        }

        /* The skip stops at the end of the selected range, because seek_selected() continues from
         * there. That position may be inside the block, so it counts as a jump. */
        if (!may_be_selected(iter, &ret_block->header)) {
            uint64_t span = block_span(ret_block->header.stored_len);
            iter->jumped |= span > iter->range_end - iter->position;
            skip_bytes(iter, kho_min(span, iter->range_end - iter->position), budget);
            continue;
        }

        if (iter->skips_large && ret_block->header.raw_len > BLOCK_RAW_MAX) {
            *ret_block = (struct block_iter_item){.header = ret_block->header};
            return BLOCK_ITER_FOUND;
        }

        found = request_bytes(iter, BLOCK_HEADER + (size_t)ret_block->header.stored_len, &bytes);
        if (found != BLOCK_ITER_FOUND)
            return found;
        ret_block->body = bytes + BLOCK_HEADER;

        /* block_open() decrypts in place, so a second peek at a block reuses the first result. */
        if (iter->opened != iter->position)
            iter->opened_intact = block_open(&ret_block->header, &iter->identity, bytes);
        iter->opened = iter->position;
        ret_block->intact = iter->opened_intact;
        return BLOCK_ITER_FOUND;
    }
    return BLOCK_ITER_END;
}

void block_iter_advance(struct block_iter *iter, const struct block_iter_item *block,
                        uint64_t *budget)
{
    KHO_ASSERT(block->header.offset == iter->position);
    skip_bytes(iter, block_span(block->header.stored_len), budget);
}

void block_iter_completed(struct block_iter *iter, struct op *op)
{
    KHO_ASSERT(iter->read_in_flight);
    /* Only EIO indicates damage. Other errors say nothing about the data. */
    if (op->result < 0 && op->result != -EIO)
        iter->failed = true;
    iter->read_in_flight = !iter->failed && !read_window_completed(&iter->read_window, op);
}
