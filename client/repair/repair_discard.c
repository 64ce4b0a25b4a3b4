/* repair_forget.c: owns the giving up of versions that nobody can give and nobody was promised.
 *
 * A put that reached one replica and no other, and whose value rots there, leaves a version that
 * can't be read, copied or dominated: gets of its key would fail and the episode stay open for
 * ever. It was never acknowledged where fewer than W replicas have it: a page says so when all
 * replicas were listed, nobody has the value, and each that lacks the version knows all its
 * versions (no episode hides there, none is suspect). All told under the epoch of this pass, which
 * is later than the damage; while a layout changes the previous one is asked, since an
 * acknowledgement needed a majority of it then and before. The replica refuses otherwise
 * (store_forget.c), and then the record counts as lost until another pass.
 *
 * Where an admin accepts losses (kho.h, accept_loss) it goes for versions that may have been
 * acknowledged, too, once all replicas were listed and nobody has the value.
 *
 * Afterwards the replica has no version of the key, and its partition hides: the mend that follows
 * copies what the others have, if anything. */
#include "client/repair/repair_discard.h"

#include "client/repair/repair_partition.h"

#define FORGET_MAX KHO_FRAME_ENTRIES_MAX /* more than a page has */

void repair_forget_stop(struct client *client, struct repair_unit *unit)
{
    for (uint32_t k = 0; k < COLUMNS_MAX; k++) {
        struct repair_forget *forget = &unit->forgets[k];
        if (forget->asked)
            request_drop(client, &forget->request);
        forget->asked = false;
        client_release(client, forget->body);
        forget->body = NULL;
    }
    unit->forgets_waiting = 0;
}

/* Was it never acknowledged? */
static bool forget_unheard(const struct repair_unit *unit, const struct merge_entry *entry)
{
    const struct merge *merge = &unit->merge;
    columns_t lack = layouts_all(merge->layouts) & (columns_t)~entry->have;
    uint32_t unheard = columns_count(lack & merge->layouts.before);
    return (lack & (merge->damaged | merge->suspects)) == 0 &&
           unheard >= unit->replicas - unit->write_quorum + 1u;
}

/* Can nobody give it, and is it nobody's right to have it? */
static bool forget_may(const struct repair_unit *unit, const struct merge_entry *entry)
{
    return entry->state == WIRE_VALUE_UNKNOWN &&
           unit->merge.answered == layouts_all(unit->merge.layouts) &&
           (unit->repair->accept || forget_unheard(unit, entry));
}

static void forget_frame(struct client *client, struct request *request,
                         const struct wire_head *head, const uint8_t *body, size_t len,
                         struct kho_now now)
{
    struct repair_forget *forget = request->owner;
    struct repair *repair = forget->unit->repair;
    (void)client;
    (void)now;
    for (uint32_t i = 0; i < head->count && i < request->count && len >= WIRE_STATUS_ANSWER; i++) {
        struct wire_forget_ask ask;
        int32_t refused = (int32_t)kho_load32(body);
        if (refused != 0 && refused != -ENOENT)
            forget->unit->lack |= column_bit((uint32_t)(forget - forget->unit->forgets));
        wire_forget_ask_decode(forget->body + (size_t)i * WIRE_FORGET_ASK, &ask);
        repair->result.records_dropped += kho_load32(body) == 0 && !ask.accepted;
        repair->result.records_accepted += kho_load32(body) == 0 && ask.accepted;
        body += WIRE_STATUS_ANSWER;
        len -= WIRE_STATUS_ANSWER;
    }
}

static void forget_ended(struct client *client, struct request *request, int status,
                         struct kho_now now)
{
    struct repair_forget *forget = request->owner;
    struct repair_unit *unit = forget->unit;
    struct repair *repair = unit->repair;
    forget->asked = false;
    client_release(client, forget->body);
    forget->body = NULL;
    if (repair_failed(client, repair, status, now))
        return;
    if (status != 0)
        repair_unreach(repair, unit->merge.nodes[forget - unit->forgets], status);
    if (--unit->forgets_waiting == 0)
        repair_forgot(client, unit, now);
}

/* Asks one replica. 0 (also where it has nothing to give up), or -ENOMEM. */
static int forget_ask(struct client *client, struct repair_unit *unit, uint32_t k,
                      struct kho_now now)
{
    const struct merge *merge = &unit->merge;
    struct repair_forget *forget = &unit->forgets[k];
    uint32_t count = 0;
    for (uint32_t i = 0; i < merge->count && count < FORGET_MAX; i++)
        count += (merge->entries[i].have >> k & 1) != 0 && forget_may(unit, &merge->entries[i]);
    if (count == 0)
        return 0;
    forget->unit = unit;
    forget->body = client_allocate(client, (size_t)count * WIRE_FORGET_ASK);
    if (forget->body == NULL)
        return -ENOMEM;
    uint8_t *to = forget->body, *end = to + (size_t)count * WIRE_FORGET_ASK;
    for (uint32_t i = 0; to < end; i++) {
        const struct merge_entry *entry = &merge->entries[i];
        if ((entry->have >> k & 1) == 0 || !forget_may(unit, entry))
            continue;
        struct wire_forget_ask ask = {
            .collection = merge->collection,
            .partition = entry->place.partition,
            .hash = {.low = (uint64_t)entry->place.tag.low << 56, .high = entry->place.tag.high},
            .version = entry->version,
            .accepted = !forget_unheard(unit, entry)};
        wire_forget_ask_encode(&ask, to);
        to += WIRE_FORGET_ASK;
    }
    forget->request = (struct request){
        .type = WIRE_FORGET,
        .count = (uint16_t)count,
        .body = forget->body,
        .body_len = count * WIRE_FORGET_ASK,
        .deadline_ns = now.mono_ns + REPAIR_ASK_NS,
        .frame = forget_frame,
        .end = forget_ended,
        .owner = forget,
    };
    uint32_t shard = route_shard(client, merge->nodes[k], unit->partition);
    int rc = request_send(client, &forget->request, merge->nodes[k], shard, now);
    forget->asked = rc == 0;
    unit->forgets_waiting += rc == 0;
    return rc;
}

bool repair_forget(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    KHO_ASSERT(unit->forgets_waiting == 0);
    /* Who keeps a version without its value isn't whole. A lower one than that which is given up
     * may be the newest then: the next pass sees to it, and needs its episode open. */
    for (uint32_t i = 0; i < unit->merge.count; i++) {
        const struct merge_entry *entry = &unit->merge.entries[i];
        columns_t forgets = forget_may(unit, entry) ? entry->have : 0;
        if (entry->state == WIRE_VALUE_UNKNOWN)
            unit->lack |= entry->valueless & (columns_t)~forgets;
    }
    for (uint32_t k = 0; k < unit->merge.replicas; k++)
        if (forget_ask(client, unit, k, now) != 0) {
            repair_end(client, unit->repair, -ENOMEM);
            return true;
        }
    return unit->forgets_waiting > 0;
}
