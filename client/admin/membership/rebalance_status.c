/* moving.c: owns CLIENT_MOVING: how far a change of the layout has come, and what holds it up.
 *
 * The map in force says which partitions change and from whom to whom; the digests of all nodes say
 * how much each of them holds there (survey.h). A new replica is taken to lack what it counts fewer
 * than the old ones. Nobody has to keep book of a change for that, and nothing is asked of who
 * carries it out. While services write, counts differ by what is in flight.
 *
 * Held up is a partition of which too few old replicas can be listed, or a new one that takes
 * another's place isn't in reach, so that the change can't end (R5; repair_unit.c,
 * unit_prove_moved); or in which a record
 * stands whose value nobody in reach can give. Only damage does that, and damage opens an episode,
 * so that only partitions with one are listed for it, one after the other, up to the first such
 * record. */
#include "client/admin/membership/rebalance_status.h"

#include "client/admin/admin_call.h"
#include "client/reconcile/digests.h"
#include "client/reconcile/list_merge.h"

#define MOVING_PAGE 2048u

struct moving {
    struct admin_call base;
    struct survey survey;
    struct merge merge;
    uint32_t partition, collection; /* that are listed, by their index in the map */
    struct kho_moving result;
    char name[33], of[KHO_NAME_MAX + 1];
};

static struct moving *moving_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct moving, base);
}

static void moving_stop(struct client *client, struct admin_call *base)
{
    struct moving *moving = moving_of(base);
    merge_stop(client, &moving->merge);
    survey_stop(client, &moving->survey);
}

static void moving_finish(struct client *client, struct admin_call *base, int status,
                          struct kho_now now)
{
    struct moving *moving = moving_of(base);
    (void)client, (void)status, (void)now;
    base->call.done.moving = moving->result;
}

/* --- What is left ----------------------------------------------------------------------------- */

static bool answers(const struct survey *survey, uint32_t node)
{
    return survey->nodes[node].asked && survey->nodes[node].status == 0;
}

/* The first new replica that lacks something: whoever looks for a reason begins there. */
static void lacks(const struct client *client, struct moving *moving, uint32_t partition,
                  uint32_t node)
{
    struct kho_moving *result = &moving->result;
    struct map_node told;
    if (result->node != NULL)
        return;
    map_node(&client->map, node, &told);
    memcpy(moving->name, told.name, sizeof moving->name);
    result->partition = partition;
    result->node = moving->name;
}

/* One collection's records in the partition. True: the new replicas have as many as the old ones.
 */
static bool collection_count(const struct client *client, struct moving *moving,
                             uint32_t collection, uint32_t partition)
{
    const struct survey *survey = &moving->survey;
    struct kho_moving *result = &moving->result;
    struct map_collection c;
    struct layouts layouts;
    uint16_t nodes[COLUMNS_MAX];
    uint64_t records = 0, bytes = 0;
    bool whole = true;
    map_collection(&client->map, collection, &c);
    uint32_t columns = layouts_nodes(&client->map, partition, c.replicas, nodes, &layouts);
    for (uint32_t k = 0; k < columns; k++) {
        const struct wire_digest_entry *entry = survey_find(survey, nodes[k], c.id, partition);
        if ((layouts.before & column_bit(k)) == 0 || entry == NULL || entry->count < records)
            continue;
        records = entry->count;
        bytes = entry->bytes;
    }
    for (uint32_t k = 0; k < columns; k++) {
        if ((layouts.before & column_bit(k)) != 0 || records == 0)
            continue;
        const struct wire_digest_entry *entry = survey_find(survey, nodes[k], c.id, partition);
        uint64_t have = entry != NULL ? kho_min(entry->count, records) : 0;
        result->records += records;
        result->bytes += bytes;
        result->records_left += records - have;
        result->bytes_left +=
            (uint64_t)((double)bytes * (double)(records - have) / (double)records);
        whole &= have == records;
        if (have < records)
            lacks(client, moving, partition, nodes[k]);
    }
    return whole;
}

/* --- What holds it up ------------------------------------------------------------------------- */

static void held_up(const struct client *client, struct moving *moving, uint32_t partition,
                    enum kho_moving_cause cause, uint32_t node)
{
    struct kho_moving *result = &moving->result;
    struct map_node told;
    result->partitions_held++;
    if (result->cause != KHO_MOVING_GOES)
        return;
    map_node(&client->map, node, &told);
    memcpy(moving->name, told.name, sizeof moving->name);
    result->cause = cause;
    result->partition = partition;
    result->node = moving->name;
}

/* Whether something holds up the records of collections with so many replicas: then it is noted. */
static bool replicas_judge(const struct client *client, struct moving *moving, uint32_t partition,
                           uint32_t replicas)
{
    const struct survey *survey = &moving->survey;
    const struct map *map = &client->map;
    struct layouts layouts;
    uint16_t nodes[COLUMNS_MAX];
    uint32_t sources = 0, targets = 0;
    int away = -1, damaged = -1, missing = -1, joining = -1;
    uint32_t columns = layouts_nodes(map, partition, replicas, nodes, &layouts);
    for (uint32_t k = 0; k < columns; k++) {
        bool here = answers(survey, nodes[k]);
        if ((layouts.now & column_bit(k)) != 0) {
            targets += here;
            missing = here ? missing : nodes[k];
        }
        if ((layouts_joining(layouts) & column_bit(k)) != 0 && !here)
            joining = nodes[k];
        if ((layouts.before & column_bit(k)) == 0)
            continue;
        bool open = here && survey_open(survey, nodes[k], partition);
        sources += here && !open;
        away = here ? away : nodes[k];
        damaged = open ? nodes[k] : damaged;
    }
    if (sources < quorum_read(map, replicas) && damaged >= 0)
        held_up(client, moving, partition, KHO_MOVING_SOURCE_DAMAGED, (uint32_t)damaged);
    else if (sources < quorum_read(map, replicas) && away >= 0)
        held_up(client, moving, partition, KHO_MOVING_SOURCE_AWAY, (uint32_t)away);
    else if (joining >= 0)
        held_up(client, moving, partition, KHO_MOVING_TARGET_AWAY, (uint32_t)joining);
    else if (targets < quorum_write(map, replicas) && missing >= 0)
        held_up(client, moving, partition, KHO_MOVING_TARGET_AWAY, (uint32_t)missing);
    else
        return false;
    return true;
}

static void partition_judge(const struct client *client, struct moving *moving, uint32_t partition)
{
    const struct map *map = &client->map;
    uint32_t judged = 0; /* bit n: collections with n replicas */
    bool held =
        map->collection_count == 0 && replicas_judge(client, moving, partition, map->replicas);
    for (uint32_t c = 0; c < map->collection_count && !held; c++) {
        struct map_collection collection;
        map_collection(map, c, &collection);
        if ((judged >> collection.replicas & 1) == 0)
            held = replicas_judge(client, moving, partition, collection.replicas);
        judged |= 1u << collection.replicas;
    }
}

static void moving_count(const struct client *client, struct moving *moving)
{
    const struct map *map = &client->map;
    for (uint32_t p = 0; p < map->partitions; p++) {
        bool whole = true;
        if (map_previous(map, p) == NULL)
            continue;
        for (uint32_t c = 0; c < map->collection_count; c++)
            whole &= collection_count(client, moving, c, p);
        moving->result.partitions++;
        moving->result.partitions_whole += whole;
        partition_judge(client, moving, p);
    }
}

/* --- A record that nobody can give ------------------------------------------------------------ */

static void moving_list(struct client *client, struct moving *moving, struct kho_now now);

static void moving_listed(struct client *client, struct merge *merge, int status,
                          struct kho_now now)
{
    struct moving *moving = merge->owner;
    struct kho_moving *result = &moving->result;
    struct map_collection collection;
    /* Some refused it under a newer map, so that the others' word isn't all, nor about this map. */
    for (uint32_t k = 0; k < merge->replicas; k++)
        if (merge->columns[k].ended && merge->columns[k].status == KHO_EEPOCHOLD) {
            admin_call_end(client, &moving->base, 0, now);
            return;
        }
    for (uint32_t i = 0; status == 0 && i < merge->count; i++) {
        const struct merge_entry *entry = &merge->entries[i];
        if (entry->state != WIRE_VALUE_UNKNOWN)
            continue;
        map_collection(&client->map, moving->collection, &collection);
        memcpy(moving->of, collection.name, sizeof collection.name);
        result->cause = KHO_MOVING_RECORD_LOST;
        result->partitions_held = kho_max(result->partitions_held, 1u);
        result->collection = moving->of;
        result->version = (struct kho_version){.counter = entry->version.counter,
                                               .writer = entry->version.writer};
        uint32_t column = (uint32_t)__builtin_ctz(entry->have);
        result->node = NULL;
        lacks(client, moving, moving->partition, merge->nodes[column]);
        admin_call_end(client, &moving->base, 0, now);
        return;
    }
    merge->from = merge->next;
    if (status != 0 || merge->answered == 0 || merge->from.partition >= merge->partition_to) {
        moving->collection++;
        merge->from = (struct place){0, {0}};
        merge->partition_to = 0;
    }
    moving_list(client, moving, now);
}

/* Does the partition change, with an episode open at an old replica? */
static bool moving_damaged(const struct client *client, const struct moving *moving,
                           uint32_t partition)
{
    const uint8_t *row = map_previous(&client->map, partition);
    bool open = false;
    for (uint32_t k = 0; row != NULL && k < client->map.width; k++)
        open |= survey_open(&moving->survey, map_row_replica(row, k), partition);
    return open;
}

/* The next page, of the next collection or partition where one ends; then the call. */
static void moving_list(struct client *client, struct moving *moving, struct kho_now now)
{
    struct merge *merge = &moving->merge;
    const struct map *map = &client->map;
    if (moving->collection >= map->collection_count) {
        moving->collection = 0;
        moving->partition++;
    }
    while (moving->partition < map->partitions &&
           !moving_damaged(client, moving, moving->partition))
        moving->partition++;
    if (moving->partition >= map->partitions || map->collection_count == 0) {
        admin_call_end(client, &moving->base, 0, now);
        return;
    }
    if (merge->partition_to == 0) {
        struct map_collection collection;
        map_collection(map, moving->collection, &collection);
        merge->collection = collection.id;
        merge->replicas = (uint8_t)layouts_nodes(map, moving->partition, collection.replicas,
                                                 merge->nodes, &merge->layouts);
        merge->from = (struct place){moving->partition, {0}};
        merge->partition_to = moving->partition + 1;
        merge->limit = MOVING_PAGE;
        merge->end = moving_listed;
        merge->owner = moving;
    }
    uint64_t left = moving->base.call.deadline_ns - now.mono_ns;
    merge->deadline_ns = now.mono_ns + left - left / 8;
    if (merge_start(client, merge, now) != 0)
        admin_call_end(client, &moving->base, -ENOMEM, now);
}

/* --- The call --------------------------------------------------------------------------------- */

static void moving_surveyed(struct client *client, struct survey *survey, int status,
                            struct kho_now now)
{
    struct moving *moving = survey->owner;
    if (status == KHO_EEPOCHOLD) { /* a newer map: from the start */
        survey_stop(client, survey);
        admin_call_retry(client, &moving->base, now.mono_ns);
        return;
    }
    if (status != 0) {
        admin_call_end(client, &moving->base, status, now);
        return;
    }
    moving_count(client, moving);
    moving_list(client, moving, now);
}

static void moving_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct moving *moving = moving_of(base);
    uint64_t left = moving->base.call.deadline_ns - now.mono_ns;
    moving->result.epoch = client->map.epoch;
    if (client->map.previous_count == 0) {
        admin_call_end(client, &moving->base, 0, now);
        return;
    }
    moving->survey.collection = KHO_ALL;
    /* Who is silent ends a little earlier than the call, so that the others are told. */
    moving->survey.deadline_ns = now.mono_ns + left - left / 8;
    moving->survey.end = moving_surveyed;
    moving->survey.owner = moving;
    if (survey_start(client, &moving->survey, now) != 0)
        admin_call_end(client, &moving->base, -ENOMEM, now);
    else if (moving->survey.waiting == 0)
        moving_surveyed(client, &moving->survey, 0, now);
}

/* The counts are a valid result even if the listing has not finished. */
static int moving_timeout_status(struct admin_call *base, int status)
{
    struct moving *moving = moving_of(base);
    return moving->result.partitions > 0 ? 0 : status;
}

/* The replicas may have changed, so the call reports what it has counted. */
static void moving_map_changed(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct moving *moving = moving_of(base);
    if (moving->result.partitions > 0)
        admin_call_end(client, base, 0, now);
}

static const struct admin_kind moving_kind = {
    .start = moving_start,
    .stop = moving_stop,
    .finish = moving_finish,
    .timeout_status = moving_timeout_status,
    .map_changed = moving_map_changed,
};

int client_moving(struct client *client, uint32_t deadline_ms, void *context, struct kho_now now,
                  kho_call_id *ret_call)
{
    struct moving *moving = client_allocate_zeroed(client, sizeof *moving);
    if (moving == NULL)
        return -ENOMEM;
    return admin_call_submit(client, &moving->base, &moving_kind, CLIENT_MOVING, deadline_ms,
                             context, now, ret_call);
}
