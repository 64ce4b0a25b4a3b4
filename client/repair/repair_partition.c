/* repair_unit.c: owns the work on partitions: making replicas equal, and the proof that a damaged
 * one has caught up.
 *
 * A unit works on one partition, collection by collection: all that have records where an episode
 * is open in it, else those whose digests differ. The replicas in reach are listed page by page
 * (merge.c), and what any of them lacks, or has without its value, is copied (mend.c).
 *
 * The proof (R2). Replica n with an open episode dominates those that were listed beside it, when
 * after the copying it has everything that any of them had. That closes the episode if of those
 * others R - W + 1 were without an episode in the partition, as each told with its listing; suspect
 * ones (R3) count only when all R replicas were listed (tests/model/damage.c: a suspect may be
 * listed, a damaged one never). All were listed under the epoch of this pass, since a node
 * answers in no other and a change of it restarts the pass. An acknowledged write is on W replicas
 * and so on one of R - W + 1; a write that is acknowledged later is acknowledged under this epoch.
 *
 * While the partition's layout changes, those R - W + 1 are of the old one: whatever is
 * acknowledged meanwhile has its majority there, too, and what was before has no other. More isn't
 * asked, or a replica that joins without a vote and a damaged one would wait for each other
 * (tests/model/mapchange.c). The unit also shows then that the new layout may stand alone, for
 * every collection: by listing it (unit_prove_moved), or by its digests (unit_alike). Where all
 * replicas in reach told the same ones under the epoch in force, and none has an episode there or
 * none has records, that shows as much as listing them would.
 *
 * Where an admin accepts losses, his word stands in for the others' (repair_loss.c): once all
 * replicas were listed, one that has everything that any of them had is as good as there is. So it
 * is where a collection has one replica: nobody else can tell what that one lost, a suspect one
 * included, and even where it has nothing it may have had something.
 *
 * A record whose newest value nobody in reach can give is given up if it was never acknowledged
 * (repair_forget.c); else it is counted as lost, or waits for who is away; its replicas lack it, so
 * their episodes stay. */
#include "client/repair/repair_partition.h"

#include "client/repair/repair_diff.h"
#include "client/repair/repair_discard.h"
#include "client/repair/repair_loss.h"

/* What a listing costs a node, as bytes that it stores: where little is missing in each of many
 * partitions, services feel the listings more than the copies. */
enum { LISTING_BYTES = 4096 };

static void unit_collection(struct client *client, struct repair_unit *unit, struct kho_now now);
static void unit_page(struct client *client, struct repair_unit *unit, struct kho_now now);

/* The partition's column of a column of the merge under way. */
static columns_t unit_column_bit(const struct repair_unit *unit, uint32_t k)
{
    uint32_t column = 0;
    while (unit->nodes[column] != unit->merge.nodes[k])
        column++;
    KHO_ASSERT(column < unit->columns);
    return column_bit(column);
}

static void unit_stop(struct client *client, struct repair_unit *unit)
{
    floors_stop(client, &unit->floors);
    merge_stop(client, &unit->merge);
    repair_forget_stop(client, unit);
    mend_stop(client, &unit->mend);
    client_release(client, unit->entries);
    unit->entries = NULL;
    unit->active = false;
}

void repair_work_stop(struct client *client, struct repair *repair)
{
    if (repair->units == NULL)
        return;
    for (uint32_t i = 0; i < REPAIR_UNITS; i++)
        unit_stop(client, &repair->units[i]);
    /* The array stays until the call is released: a unit's callback may have led here. */
}

/* --- The proof -------------------------------------------------------------------------------- */

/* Were enough of the layout's other replicas listed without an episode, or all that there are? */
static bool unit_listed(const struct repair_unit *unit, columns_t layout, columns_t but,
                        uint32_t needed)
{
    columns_t rest = layout & (columns_t)~but;
    columns_t others = rest & unit->listed & (columns_t)~unit->damaged;
    return columns_count(others & (columns_t)~unit->suspects) >= needed ||
           (columns_count(others) >= needed && others == rest);
}

/* False: memory is out, and the repair has ended. */
static bool unit_prove(struct client *client, struct repair_unit *unit)
{
    bool overlap = false;
    struct layouts layouts = unit->merge.layouts;
    columns_t all = layouts_all(layouts);
    uint32_t needed = unit->replicas - unit->write_quorum + 1u;
    for (uint32_t k = 0; k < unit->merge.replicas; k++) {
        columns_t bit = column_bit(k);
        if ((unit->candidates & unit_column_bit(unit, k)) == 0)
            continue;
        bool enough = unit_listed(unit, layouts.before, bit, needed);
        bool complete = (unit->listed & bit) != 0 && (unit->lack & bit) == 0;
        if (enough && complete)
            continue;
        /* Everybody answered, and too many are damaged. */
        bool stuck = !enough && unit->listed == all;
        if (stuck && complete && unit->repair->accept) {
            unit->accepted |= unit_column_bit(unit, k);
            continue;
        }
        unit->proved &= (columns_t)~unit_column_bit(unit, k);
        overlap |= stuck;
    }
    unit->repair->overlap |= overlap;
    return repair_note_loss(client, unit, overlap);
}

/* R5: Q of the old replicas told what they have, and a majority of the new ones has it; those that
 * are in reach all do, since the old ones are let go then. So do all that take somebody's place: a
 * change that ended without one would have given its copy away. */
static void unit_prove_moved(struct repair_unit *unit)
{
    struct layouts layouts = unit->merge.layouts;
    columns_t whole = unit->listed & (columns_t) ~(unit->damaged | unit->lack);
    if (!unit_listed(unit, layouts.before, 0, unit->read_quorum) ||
        columns_count(whole & layouts.now) < unit->write_quorum ||
        (layouts_joining(layouts) & (columns_t)~whole) != 0 ||
        (unit->listed & layouts.now & (columns_t)~whole) != 0)
        unit->moved = false;
}

/* --- Copying ---------------------------------------------------------------------------------- */

static void unit_lose(struct repair_unit *unit, struct version version)
{
    bool first = unit->lost++ == unit->lost_before;
    if (first || version_compare(version, unit->lost_first) < 0)
        unit->lost_first = version;
    if (first || version_compare(version, unit->lost_last) > 0)
        unit->lost_last = version;
}

static void unit_mended(struct client *client, struct mend *mend, int status, struct kho_now now)
{
    struct repair_unit *unit = mend->owner;
    struct repair *repair = unit->repair;
    repair->result.records_copied += mend->copied;
    repair->result.bytes_copied += mend->copied_bytes;
    repair->small = mend->reach >= FETCH_MAX / 4;
    if (repair_failed(client, repair, status, now))
        return;
    for (uint32_t k = 0; k < mend->replicas; k++) {
        if ((mend->gone & column_bit(k)) != 0)
            repair_unreach(repair, mend->nodes[k], mend->columns[k].status);
        if (mend->columns[k].refusal != 0 && repair->refusal == 0)
            repair->refusal = mend->columns[k].refusal;
    }
    columns_t here = unit->merge.answered;
    for (uint32_t i = 0; i < mend->count; i++) {
        const struct mend_entry *entry = &unit->entries[i];
        if (entry->status != 0 || !version_is_zero(entry->version))
            unit->lack |= here & (columns_t)~entry->have;
        if (entry->status == KHO_EDAMAGED)
            unit_lose(unit, entry->version);
    }
    client_release(client, unit->entries);
    unit->entries = NULL;
    unit_page(client, unit, now);
}

/* Copies what some replica of the page lacks. False: nothing is missing. */
static bool unit_mend(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    const struct merge *merge = &unit->merge;
    struct mend *mend = &unit->mend;
    uint32_t count = 0;
    for (uint32_t i = 0; i < merge->count; i++)
        count += merge->entries[i].whole != merge->answered;
    if (count == 0)
        return false;
    unit->entries = client_allocate_zeroed(client, (size_t)count * sizeof *unit->entries);
    if (unit->entries == NULL) {
        repair_end(client, unit->repair, -ENOMEM);
        return true;
    }
    count = 0;
    for (uint32_t i = 0; i < merge->count; i++) {
        const struct merge_entry *entry = &merge->entries[i];
        if (entry->whole != merge->answered)
            unit->entries[count++] = (struct mend_entry){
                .place = entry->place,
                .version = entry->version,
                .state = entry->state,
                .have = entry->whole,
                .record = entry->record,
                .record_len = entry->record_len,
            };
    }
    mend->floors = unit->bulk ? &unit->floors : NULL;
    mend->collection = merge->collection;
    mend->replicas = merge->replicas;
    mend->layouts = merge->layouts;
    memcpy(mend->nodes, merge->nodes, sizeof mend->nodes);
    mend->skip = layouts_all(merge->layouts) & (columns_t)~merge->answered;
    mend->entries = unit->entries;
    mend->count = count;
    mend->ask_ns = mend->stall_ns = REPAIR_ASK_NS;
    mend->pace = &unit->repair->pace;
    mend->end = unit_mended;
    mend->owner = unit;
    if (mend_start(client, mend, now) != 0)
        repair_end(client, unit->repair, -ENOMEM);
    return true;
}

/* --- Pages ------------------------------------------------------------------------------------ */

static void unit_merged(struct client *client, struct merge *merge, int status, struct kho_now now)
{
    struct repair_unit *unit = merge->owner;
    struct repair *repair = unit->repair;
    if (repair_failed(client, repair, status, now))
        return;
    for (uint32_t k = 0; k < merge->replicas; k++) {
        const struct merge_replica *column = &merge->columns[k];
        if (!column->asked || column->status == 0)
            continue;
        if (repair_failed(client, repair, column->status, now))
            return;
        repair_unreach(repair, merge->nodes[k], column->status);
    }
    repair->result.records_compared += merge->count;
    pace_took(&repair->pace, (uint64_t)columns_count(merge->answered) * LISTING_BYTES);
    unit->records += merge->count;
    unit->listed &= merge->answered;
    unit->damaged |= merge->damaged;
    unit->suspects |= merge->suspects;
    merge->from = merge->next;
    if (merge->answered == 0)
        merge->from.partition = merge->partition_to; /* nobody is left */
    if (!repair_forget(client, unit, now))
        repair_forgot(client, unit, now);
}

void repair_forgot(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    if (!unit_mend(client, unit, now))
        unit_page(client, unit, now);
}

static void unit_list(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    unit->merge.deadline_ns = now.mono_ns + REPAIR_ASK_NS;
    if (merge_start(client, &unit->merge, now) != 0)
        repair_end(client, unit->repair, -ENOMEM);
}

static void unit_floors_told(struct client *client, struct floors *floors, int status,
                             struct kho_now now)
{
    struct repair_unit *unit = floors->owner;
    if (!repair_failed(client, unit->repair, status, now))
        unit_list(client, unit, now);
}

/* Drop numbers have to be told before the source is read, which the listing will do (R7). */
static void unit_ask_floors(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    const struct merge *merge = &unit->merge;
    struct floors *floors = &unit->floors;
    floors->collection = merge->collection;
    floors->partition = unit->partition;
    floors->replicas = merge->replicas;
    memcpy(floors->nodes, merge->nodes, sizeof floors->nodes);
    floors->ask = layouts_all(merge->layouts) & (columns_t)~merge->skip;
    floors->deadline_ns = now.mono_ns + REPAIR_ASK_NS;
    floors->end = unit_floors_told;
    floors->owner = unit;
    if (floors_start(client, floors, now) != 0)
        repair_end(client, unit->repair, -ENOMEM);
}

/* A listing would show nothing: no replica in reach has anything of the collection, and they are
 * too few for a proof: R - W + 1, and in a fixed layout the one that it would be about. (Which of
 * them have an episode that counts, their answers tell.) Where all are in reach it tells of a loss.
 */
static bool unit_futile(const struct client *client, const struct repair_unit *unit, columns_t here)
{
    struct layouts layouts = unit->merge.layouts;
    bool fixed = !unit->moving && !layouts_joint(layouts);
    uint32_t needed = unit->replicas - unit->write_quorum + 1u + fixed;
    return here != layouts_all(layouts) && !columns_have(here & layouts.before, needed) &&
           repair_empty(client, unit->repair, unit->collection, unit->partition);
}

/* Asks for the next page. True: there is none, and the next collection is to come. */
static bool unit_page_ask(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    struct merge *merge = &unit->merge;
    columns_t all = layouts_all(merge->layouts);
    merge->skip = 0;
    for (uint32_t k = 0; k < merge->replicas; k++)
        if (unit->repair->unreached[merge->nodes[k]] != 0)
            merge->skip |= column_bit(k);
    unit->listed &= (columns_t)~merge->skip;
    columns_t here = all & (columns_t)~merge->skip;
    /* One of several shows nothing. One that is all there are shows what is left. */
    bool alone = columns_count(here) < 2 && here != all;
    bool nothing = alone || unit_futile(client, unit, here);
    if (nothing)
        unit->listed = 0;
    if (nothing || merge->from.partition >= merge->partition_to) {
        if (!unit_prove(client, unit))
            return false;
        unit_prove_moved(unit);
        unit->collection++;
        return true;
    }
    if (unit->bulk)
        unit_ask_floors(client, unit, now);
    else
        unit_list(client, unit, now);
    return false;
}

static void unit_page(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    if (unit_page_ask(client, unit, now))
        unit_collection(client, unit, now);
}

#define BULK_LIMIT       2048u /* entries of one page: 100 KiB a replica */
#define BULK_MEAN_MAX    4096u /* larger records are read by tag, a few at a time */
#define BULK_BYTES       (1u << 20)
#define BULK_PACED_BYTES (64u << 10) /* at once, which holds up nobody for long */

/* Chooses how the unit's collection is listed.
 *
 * Replicas that differ in a few records tell their indexes, and what is missing is read by tag. One
 * that lacks most of them joins, was replaced or wiped, or slept long: there one of the others
 * sends its small records along with its index, to be copied as they come. The digests of the pass
 * say how many each has. */
static void repair_bulk_plan(struct repair_unit *unit)
{
    static const struct wire_digest_entry nothing;
    const struct repair *repair = unit->repair;
    struct merge *merge = &unit->merge;
    const struct wire_digest_entry *most = &nothing;
    uint64_t least = UINT64_MAX;
    merge->limit = BULK_LIMIT;
    for (uint32_t i = 0; i < merge->replicas; i++) {
        /* Of those that have as many, each partition begins with another one. */
        uint32_t k = (i + unit->partition) % merge->replicas;
        uint32_t node = merge->nodes[k];
        if (!repair_told(repair, node))
            continue;
        const struct wire_digest_entry *entry =
            survey_find(&repair->survey, node, merge->collection, unit->partition);
        entry = entry != NULL ? entry : &nothing;
        least = kho_min(least, entry->count);
        if (entry->count > most->count) {
            most = entry;
            merge->source = (uint8_t)k;
        }
    }
    uint64_t mean = most->count > 0 ? most->bytes / most->count : 0;
    unit->bulk =
        most->count > 0 && least < most->count / 2 + most->count % 2 && mean <= BULK_MEAN_MAX;
    merge->records = unit->bulk;
    if (!unit->bulk)
        return;
    uint64_t bytes = repair->pace.bound != 0 ? BULK_PACED_BYTES : BULK_BYTES;
    merge->limit = (uint32_t)kho_min(kho_max(bytes / kho_max(mean, 1), 16), BULK_LIMIT);
}

static void unit_collection_begin(struct client *client, struct repair_unit *unit)
{
    struct merge *merge = &unit->merge;
    struct map_collection collection;
    map_collection(&client->map, unit->collection, &collection);
    unit->replicas = collection.replicas;
    unit->write_quorum = quorum_write(&client->map, collection.replicas);
    unit->read_quorum = quorum_read(&client->map, collection.replicas);
    merge->collection = collection.id;
    merge->replicas = (uint8_t)layouts_nodes(&client->map, unit->partition, collection.replicas,
                                             merge->nodes, &merge->layouts);
    unit->listed = layouts_all(merge->layouts);
    unit->damaged = unit->suspects = unit->lack = 0;
    unit->lost_before = unit->lost;
    unit->lost_first = unit->lost_last = (struct version){0};
    unit->records = 0;
    repair_bulk_plan(unit);
    merge->from = (struct place){unit->partition, {0}};
    merge->partition_to = unit->partition + 1;
    merge->end = unit_merged;
    merge->owner = unit;
}

/* --- Partitions ------------------------------------------------------------------------------- */

static void unit_done(struct client *client, struct repair_unit *unit)
{
    struct repair *repair = unit->repair;
    for (uint32_t k = 0; k < unit->columns; k++) {
        struct repair_node *node = &repair->nodes[unit->nodes[k]];
        if ((unit->proved & column_bit(k)) != 0)
            repair_bit_set(node->proved, unit->partition);
        if ((unit->accepted & column_bit(k)) != 0)
            repair_bit_set(node->accepted, unit->partition);
    }
    if (unit->moving && unit->moved)
        repair_bit_set(repair->moved, unit->partition);
    repair->lost[unit->partition] = unit->lost;
    repair->result.partitions_done++;
    unit_stop(client, unit);
}

/* No replica in reach has anything of the collection, and enough of them could tell (unit_listed):
 * so those with an episode lack nothing of it. Equal digests of records wouldn't show as much: a
 * version whose value is lost counts like any other. */
static bool unit_empty(const struct client *client, const struct repair_unit *unit,
                       uint32_t collection)
{
    const struct repair *repair = unit->repair;
    struct map_collection c;
    struct layouts layouts;
    uint16_t nodes[COLUMNS_MAX];
    columns_t sound = 0;
    if (!repair_empty(client, repair, collection, unit->partition))
        return false;
    map_collection(&client->map, collection, &c);
    uint32_t columns = layouts_nodes(&client->map, unit->partition, c.replicas, nodes, &layouts);
    for (uint32_t k = 0; k < columns; k++)
        if (repair_told(repair, nodes[k]) &&
            !repair_bit(repair->nodes[nodes[k]].open, unit->partition))
            sound |= column_bit(k);
    return columns_count(sound & layouts.before) >=
           c.replicas - quorum_write(&client->map, c.replicas) + 1u;
}

/* The digests show that the partition's new layout has all of the collection. */
static bool unit_alike(const struct client *client, const struct repair_unit *unit,
                       uint32_t collection)
{
    const struct repair *repair = unit->repair;
    if (repair->survey_epoch != client->map.epoch)
        return false;
    struct map_collection c;
    struct layouts layouts;
    uint16_t nodes[COLUMNS_MAX];
    columns_t told = 0;
    map_collection(&client->map, collection, &c);
    uint32_t columns = layouts_nodes(&client->map, unit->partition, c.replicas, nodes, &layouts);
    for (uint32_t k = 0; k < columns; k++)
        if (repair_told(repair, nodes[k]))
            told |= column_bit(k);
    return columns_count(told & layouts.before) >= quorum_read(&client->map, c.replicas) &&
           columns_count(told & layouts.now) >= quorum_write(&client->map, c.replicas) &&
           (layouts_joining(layouts) & (columns_t)~told) == 0 &&
           !repair_differs(client, repair, collection, unit->partition);
}

/* Has the collection under way to be listed? */
static bool unit_needs(const struct client *client, const struct repair_unit *unit)
{
    const struct repair *repair = unit->repair;
    if (unit->candidates != 0 && !unit_empty(client, unit, unit->collection))
        return true;
    if (unit->moving)
        return !unit_alike(client, unit, unit->collection);
    bool wanted =
        repair->all || (int)unit->collection == map_collection_by_name(&client->map, repair->name);
    return wanted && repair_differs(client, repair, unit->collection, unit->partition);
}

/* Finds the next collection that needs work; the partition is done when there is none. */
static void unit_collection(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    struct repair *repair = unit->repair;
    while (unit->collection < client->map.collection_count) {
        if (!unit_needs(client, unit)) {
            unit->collection++;
            continue;
        }
        unit_collection_begin(client, unit);
        if (!unit_page_ask(client, unit, now))
            return;
    }
    unit_done(client, unit);
    repair_work(client, repair, now);
}

static void unit_start(struct client *client, struct repair_unit *unit, uint32_t partition)
{
    struct repair *repair = unit->repair;
    unit->active = true;
    unit->partition = partition;
    unit->collection = 0;
    unit->lost = 0;
    unit->candidates = 0;
    struct layouts layouts;
    unit->columns =
        layouts_nodes(&client->map, partition, client->map.width, unit->nodes, &layouts);
    for (uint32_t k = 0; k < unit->columns; k++)
        if (repair_bit(repair->nodes[unit->nodes[k]].open, partition))
            unit->candidates |= column_bit(k);
    unit->proved = unit->candidates;
    unit->accepted = 0;
    unit->moving = repair_moving(client, repair, partition);
    unit->moved = true;
}

bool repair_next(struct repair *repair, uint32_t *ret_partition)
{
    uint32_t most = repair->fill != NULL ? repair->fill_copies : COLUMNS_MAX;
    for (; repair->next_copies <= most; repair->next_copies++, repair->next_partition = 0)
        while (repair->next_partition < repair->partitions) {
            uint32_t partition = repair->next_partition++;
            if (!repair_bit(repair->work, partition) || repair_bit(repair->fills, partition) ||
                repair->copies[partition] != repair->next_copies)
                continue;
            *ret_partition = partition;
            return true;
        }
    return false;
}

void repair_work(struct client *client, struct repair *repair, struct kho_now now)
{
    if (repair->phase != REPAIR_WORK)
        return;
    if (repair->filling)
        return; /* a unit that had nothing to do: the loop below goes on */
    repair->filling = true;
    bool busy = false;
    uint32_t units = repair->pace.bound != 0 ? REPAIR_PACED
                     : repair->small         ? REPAIR_UNITS
                                             : REPAIR_LARGE;
    for (uint32_t i = 0; i < REPAIR_UNITS && repair->phase == REPAIR_WORK; i++) {
        struct repair_unit *unit = &repair->units[i];
        unit->repair = repair;
        uint32_t partition;
        while (!unit->active && i < units && repair->phase == REPAIR_WORK &&
               repair_next(repair, &partition)) {
            unit_start(client, unit, partition);
            unit_collection(client, unit, now);
            if (repair->phase != REPAIR_WORK)
                break;
        }
        if (repair->phase == REPAIR_WORK)
            busy |= unit->active;
    }
    repair->filling = false;
    if (repair->phase == REPAIR_WORK && !busy)
        repair_worked(client, repair, now);
}
