/* repair_drop.c: owns the end of tombstones (R7): what all replicas remember of old deletes goes
 * from all of them.
 *
 * It comes last, when the replicas are equal, no episode is open and no layout changes. In each
 * partition where some could go (repair_clean.c):
 *   NOTE   it is noted which tombstones its replicas have, up to the counter to which all of them
 *          say that these are old enough and cover nothing older (sift.h);
 *   FLOOR  a map whose floor is as high as the highest of these is decided: nobody takes a late
 *          write at or below it for a new one, and no copy that was read before it is written
 *          behind it, since that would be of another epoch;
 *   DROP   where the replicas have the same ones still, each is told to drop them.
 * (tests/model/floors.c: with any of it left out deleted records come back.)
 *
 * It may be broken off at any point. Once one replica has dropped a tombstone, all others may, at
 * any time: a later repair sees by the partition's floors who hasn't (unit_settle).
 *
 * A partition whose replicas don't answer, or differ by writes in flight, is left to another
 * repair: that is no failure of this one. */
#include "client/repair/purge.h"

#include "client/repair/purge_find.h"
#include "client/repair/repair_diff.h"

#define DROP_UNITS 8u

enum drop_step { DROP_FLOORS, DROP_SETTLE, DROP_COUNT, DROP_TELL };

/* What the replicas of a partition agree to have. */
struct drop_noted {
    uint64_t counter; /* 0: nothing is to be dropped */
    uint64_t count, sum_low, sum_high;
};

struct drop_column {
    struct drop_unit *unit;
    struct request request;
    bool asked;
    uint8_t body[KHO_TOMBSTONES_ASKS * WIRE_TOMBSTONES_ASK];
    uint32_t count;
    struct wire_tombstones_answer told[KHO_TOMBSTONES_ASKS];
};

/* A partition under way. */
struct drop_unit {
    struct repair *repair;
    bool active, failed;
    uint8_t step;
    uint32_t partition;
    uint32_t collection; /* the next to be looked at, by its index in the map */
    uint32_t looked;     /* so many are being looked at: */
    struct map_collection collections[KHO_TOMBSTONES_ASKS];
    uint32_t waiting;
    struct drop_noted found;
    struct drop_column columns[KHO_MAP_REPLICAS_MAX];
};

struct repair_drop {
    struct drop_noted *noted; /* by partition */
    uint32_t next;
    uint64_t floor;
    struct drop_unit units[DROP_UNITS];
};

static void drop_fill(struct client *client, struct repair *repair, struct kho_now now);

void repair_drop_stop(struct client *client, struct repair *repair)
{
    struct repair_drop *drop = repair->drop;
    if (drop == NULL)
        return;
    for (uint32_t i = 0; i < DROP_UNITS; i++)
        for (uint32_t k = 0; k < KHO_MAP_REPLICAS_MAX; k++)
            if (drop->units[i].columns[k].asked)
                request_drop(client, &drop->units[i].columns[k].request);
    client_release(client, drop->noted);
    client_release(client, drop);
    repair->drop = NULL;
}

/* --- Asking ----------------------------------------------------------------------------------- */

static void unit_next(struct client *client, struct drop_unit *unit, struct kho_now now);

static void column_frame(struct client *client, struct request *request,
                         const struct wire_head *head, const uint8_t *body, size_t len,
                         struct kho_now now)
{
    struct drop_column *column = request->owner;
    (void)client;
    (void)now;
    for (uint32_t i = 0; i < head->count; i++) {
        if (request->type == WIRE_DROP && len >= WIRE_STATUS_ANSWER) {
            column->unit->failed |= kho_load32(body) != 0;
            body += WIRE_STATUS_ANSWER;
            len -= WIRE_STATUS_ANSWER;
            column->count++;
        } else if (len >= WIRE_TOMBSTONES_ANSWER && column->count < request->count) {
            wire_tombstones_answer_decode(body, &column->told[column->count++]);
            body += WIRE_TOMBSTONES_ANSWER;
            len -= WIRE_TOMBSTONES_ANSWER;
        }
    }
}

static void column_ended(struct client *client, struct request *request, int status,
                         struct kho_now now)
{
    struct drop_column *column = request->owner;
    struct drop_unit *unit = column->unit;
    column->asked = false;
    unit->waiting--;
    if (repair_failed(client, unit->repair, status, now))
        return;
    unit->failed |= status != 0 || column->count != request->count;
    if (unit->waiting == 0)
        unit_next(client, unit, now);
}

/* Sends what the column's body holds. */
static void column_ask(struct client *client, struct drop_unit *unit, uint32_t k, uint8_t type,
                       uint32_t count, struct kho_now now)
{
    struct drop_column *column = &unit->columns[k];
    uint32_t node = map_replica(&client->map, unit->partition, k);
    column->unit = unit;
    column->count = 0;
    column->request = (struct request){
        .type = type,
        .count = (uint16_t)count,
        .body = column->body,
        .body_len = count * (type == WIRE_DROP ? WIRE_DROP_ASK : WIRE_TOMBSTONES_ASK),
        .deadline_ns = now.mono_ns + REPAIR_ASK_NS,
        .frame = column_frame,
        .end = column_ended,
        .owner = column,
    };
    uint32_t shard = route_shard(client, node, unit->partition);
    column->asked = request_send(client, &column->request, node, shard, now) == 0;
    unit->waiting += column->asked;
    unit->failed |= !column->asked;
}

static void unit_tell(struct client *client, struct drop_unit *unit, uint32_t k, uint64_t counter,
                      struct kho_now now)
{
    struct wire_drop_ask ask = {.partition = unit->partition, .counter = counter};
    wire_drop_ask_encode(&ask, unit->columns[k].body);
    column_ask(client, unit, k, WIRE_DROP, 1, now);
}

/* --- One partition ---------------------------------------------------------------------------- */

/* The next collections. Tables that nobody has aren't asked for when noting; they are before
 * anything is dropped. */
static void unit_count(struct client *client, struct drop_unit *unit, struct kho_now now)
{
    const struct repair *repair = unit->repair;
    uint8_t body[KHO_TOMBSTONES_ASKS * WIRE_TOMBSTONES_ASK];
    unit->step = DROP_COUNT;
    unit->looked = 0;
    for (; unit->collection < client->map.collection_count && unit->looked < KHO_TOMBSTONES_ASKS;
         unit->collection++) {
        struct map_collection *collection = &unit->collections[unit->looked];
        if (repair->phase == REPAIR_NOTE &&
            repair_empty(client, repair, unit->collection, unit->partition))
            continue;
        map_collection(&client->map, unit->collection, collection);
        struct wire_tombstones_ask ask = {.collection = collection->id,
                                          .partition = unit->partition,
                                          .counter = unit->found.counter};
        wire_tombstones_ask_encode(&ask, body + (size_t)unit->looked++ * WIRE_TOMBSTONES_ASK);
    }
    for (uint32_t k = 0; k < client->map.width && unit->looked > 0; k++) {
        memcpy(unit->columns[k].body, body, (size_t)unit->looked * WIRE_TOMBSTONES_ASK);
        column_ask(client, unit, k, WIRE_TOMBSTONES, unit->looked, now);
    }
}

/* All have told the partition's floor, and how far they could go. Who hasn't dropped what another
 * one has does so now. */
static void unit_settle(struct client *client, struct drop_unit *unit, struct kho_now now)
{
    uint64_t floor = 0, clean = UINT64_MAX;
    for (uint32_t k = 0; k < client->map.width; k++) {
        floor = kho_max(floor, unit->columns[k].told[0].floor);
        clean = kho_min(clean, unit->columns[k].told[0].clean);
    }
    unit->step = DROP_SETTLE;
    unit->found.counter = clean > floor ? clean : 0;
    for (uint32_t k = 0; k < client->map.width; k++)
        if (unit->columns[k].told[0].floor < floor)
            unit_tell(client, unit, k, floor, now);
}

/* Adds what was told of the collections at hand. False: their replicas differ, or can't drop so
 * much any more. */
static bool unit_add(struct drop_unit *unit)
{
    struct drop_noted *found = &unit->found;
    for (uint32_t i = 0; i < unit->looked; i++) {
        const struct wire_tombstones_answer *first = &unit->columns[0].told[i];
        for (uint32_t k = 0; k < unit->collections[i].replicas; k++) {
            const struct wire_tombstones_answer *told = &unit->columns[k].told[i];
            bool same = told->count == first->count && told->sum_low == first->sum_low &&
                        told->sum_high == first->sum_high;
            if (!same || told->clean < found->counter)
                return false;
        }
        found->count += first->count;
        found->sum_low += first->sum_low;
        found->sum_high += first->sum_high;
    }
    return true;
}

static bool noted_same(const struct drop_noted *a, const struct drop_noted *b)
{
    return a->counter == b->counter && a->count == b->count && a->sum_low == b->sum_low &&
           a->sum_high == b->sum_high;
}

/* All collections are counted. Who is to drop what was noted is told so. */
static void unit_counted(struct client *client, struct drop_unit *unit, struct kho_now now)
{
    struct repair_drop *drop = unit->repair->drop;
    struct drop_noted *noted = &drop->noted[unit->partition];
    if (unit->repair->phase == REPAIR_NOTE) {
        if (unit->found.count > 0) {
            *noted = unit->found;
            drop->floor = kho_max(drop->floor, noted->counter);
        }
        return;
    }
    if (!noted_same(noted, &unit->found))
        return;
    unit->step = DROP_TELL;
    for (uint32_t k = 0; k < client->map.width; k++)
        unit_tell(client, unit, k, noted->counter, now);
}

/* All that was asked is answered. */
static void unit_next(struct client *client, struct drop_unit *unit, struct kho_now now)
{
    bool more = !unit->failed;
    if (more && unit->step == DROP_FLOORS)
        unit_settle(client, unit, now);
    else if (more && unit->step == DROP_COUNT)
        more = unit_add(unit);
    else if (more && unit->step == DROP_TELL)
        unit->repair->result.deletes_dropped += unit->found.count;
    if (unit->waiting > 0)
        return;
    more &= unit->step != DROP_TELL && unit->found.counter > 0;
    if (more)
        unit_count(client, unit, now);
    if (more && unit->looked == 0)
        unit_counted(client, unit, now);
    if (unit->waiting > 0)
        return;
    unit->active = false;
    drop_fill(client, unit->repair, now);
}

static void unit_start(struct client *client, struct drop_unit *unit, struct kho_now now)
{
    const struct repair_drop *drop = unit->repair->drop;
    unit->active = true;
    unit->failed = false;
    unit->collection = 0;
    unit->found = (struct drop_noted){0};
    if (unit->repair->phase == REPAIR_DROP) {
        unit->found.counter = drop->noted[unit->partition].counter;
        unit_count(client, unit, now);
        return;
    }
    unit->step = DROP_FLOORS;
    for (uint32_t k = 0; k < client->map.width; k++) {
        struct wire_tombstones_ask ask = {.collection = KHO_ALL, .partition = unit->partition};
        wire_tombstones_ask_encode(&ask, unit->columns[k].body);
        column_ask(client, unit, k, WIRE_TOMBSTONES, 1, now);
    }
}

/* --- All partitions --------------------------------------------------------------------------- */

static int floor_edit(struct client *client, struct change *change, struct change_parts *parts)
{
    const struct repair *repair = change->owner;
    (void)client;
    parts->parts.floor = kho_max(parts->parts.floor, repair->drop->floor);
    return 0;
}

static void floor_raised(struct client *client, struct change *change, int status,
                         struct kho_now now)
{
    struct repair *repair = change->owner;
    if (status == -ENOMEM || status == KHO_EEPOCHOLD) {
        (void)repair_failed(client, repair, status, now);
    } else if (status != 0) {
        repair_end(client, repair, 0); /* the replicas are equal all the same */
    } else if (repair->partitions != client->map.partitions || client->map.previous_count > 0 ||
               client->map.epoch != repair->drop_epoch + 1) {
        repair_restart(client, repair, now); /* another admin's change came with it */
    } else {
        repair_move(repair, REPAIR_DROP);
        repair->drop->next = 0;
        drop_fill(client, repair, now);
    }
}

/* The partitions of a phase are done. */
static void drop_done(struct client *client, struct repair *repair, struct kho_now now)
{
    if (KHO_PLANTED(dropped_unraised) && repair->phase == REPAIR_NOTE && repair->drop->floor > 0) {
        repair_move(repair, REPAIR_FLOOR);
        repair_move(repair, REPAIR_DROP);
        repair->drop->next = 0;
        drop_fill(client, repair, now);
        return;
    }
    if (repair->phase == REPAIR_DROP || repair->drop->floor == 0) {
        repair_end(client, repair, 0);
        return;
    }
    repair->drop_epoch = client->map.epoch;
    repair_move(repair, REPAIR_FLOOR);
    repair_change(client, repair, floor_edit, floor_raised, now);
}

/* Gives partitions to units that have none. */
static void drop_fill(struct client *client, struct repair *repair, struct kho_now now)
{
    struct repair_drop *drop = repair->drop;
    bool busy = false;
    for (uint32_t i = 0; i < DROP_UNITS; i++) {
        struct drop_unit *unit = &drop->units[i];
        while (!unit->active && drop->next < repair->partitions) {
            unit->repair = repair;
            unit->partition = drop->next++;
            if (repair->phase == REPAIR_NOTE ? !repair_clean_found(client, repair, unit->partition)
                                             : drop->noted[unit->partition].counter == 0)
                continue;
            unit_start(client, unit, now);
            unit->active = unit->waiting > 0;
        }
        busy |= unit->active;
    }
    if (!busy)
        drop_done(client, repair, now);
}

void repair_drop(struct client *client, struct repair *repair, struct kho_now now)
{
    KHO_ASSERT(repair->partitions > 0);
    repair_move(repair, REPAIR_NOTE);
    repair->drop = client_allocate_zeroed(client, sizeof *repair->drop);
    if (repair->drop != NULL)
        repair->drop->noted =
            client_allocate_zeroed(client, repair->partitions * sizeof *repair->drop->noted);
    if (repair->drop == NULL || repair->drop->noted == NULL)
        repair_end(client, repair, -ENOMEM);
    else
        repair_clean(client, repair, now);
}

void repair_cleaned(struct client *client, struct repair *repair, struct kho_now now)
{
    drop_fill(client, repair, now);
}
