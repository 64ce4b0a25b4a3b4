/* replay_footer.c: adds the commits and records that no valid footer covers to the pending footer.
 * If any of them is damaged, the pending entries are discarded. */
#include "node/store/recovery/replay_footer.h"

#include "node/store/format/location.h"

struct footer_builder *replay_footer_pending(struct replay *replay)
{
    if (replay->pending_footer_slot != replay->slot)
        footer_builder_reset(&replay->shared->pending_footer);
    replay->pending_footer_slot = replay->slot;
    return &replay->shared->pending_footer;
}

void replay_footer_add_commit(struct replay *replay, const struct commit_header *header,
                              bool undamaged)
{
    struct footer_builder *pending_footer = replay_footer_pending(replay);
    if (!undamaged || !footer_builder_accepts(pending_footer, header->epoch, header->records))
        footer_builder_abandon_range(pending_footer);
    replay->adding_to_footer = undamaged;
    if (replay->adding_to_footer)
        footer_builder_add_commit(pending_footer, header->offset, header->sequence, header->epoch);
}

void replay_footer_abandon(struct replay *replay)
{
    replay->adding_to_footer = false;
    footer_builder_abandon_range(&replay->shared->pending_footer);
}

void replay_footer_add_record(struct replay *replay, uint32_t partition,
                              const struct index_entry *entry, uint32_t collection)
{
    struct footer_builder *pending_footer = &replay->shared->pending_footer;
    if (!replay->adding_to_footer)
        return;
    if (pending_footer->count == FOOTER_ENTRIES_MAX) {
        replay_footer_abandon(replay);
        return;
    }
    const struct footer_entry footer_entry = {.collection = collection,
                                              .partition = partition,
                                              .fingerprint = entry->fingerprint,
                                              .version = entry->version,
                                              .value_bytes = entry->value_bytes,
                                              .location = location_in_segment(entry->location),
                                              .tombstone = entry->tombstone};
    footer_builder_add(pending_footer, &footer_entry);
}

void replay_footer_register(struct replay *replay, const struct footer_header *header)
{
    struct footer_builder *pending_footer = replay_footer_pending(replay);
    struct footer_ref ref = {.offset = (uint32_t)header->offset,
                             .length = header->length,
                             .from = (uint32_t)header->from,
                             .entries = header->entries};
    footer_builder_add_ref(pending_footer, &ref);
    footer_builder_abandon_range(pending_footer);
}

void replay_footer_store_position(const struct replay *replay, struct segment *s)
{
    const struct footer_builder *pending_footer = &replay->shared->pending_footer;
    bool has_footer = replay->pending_footer_slot == replay->slot && pending_footer->ref_count > 0;
    s->footer = has_footer ? pending_footer->refs[pending_footer->ref_count - 1].offset : 0;
    s->footer_bytes = has_footer ? pending_footer->refs[pending_footer->ref_count - 1].length : 0;
}
