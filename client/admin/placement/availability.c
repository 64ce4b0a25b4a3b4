/* availability.c: predicts the outcome of a get and of a put in every partition (availability.h).
 *
 * The unit of work is a replica set: the nodes that hold one partition, given a replica count.
 * can_read() and can_write() mirror client/lib/kv/quorum/chosen.c and
 * client/lib/kv/quorum/ballot.c. If a rule changes there, it must change here.
 * tests/scenario/damage/verdict_test.c compares the two.
 *
 * The number of failures that a replica set tolerates is found by trying all combinations. That is
 * cheap, because the search stops at the lowest number found so far (1 for three replicas). */
#include "client/admin/placement/availability.h"

#include "client/lib/base/quorum.h"

struct replica_set {
    uint16_t nodes[REPLICA_INDEXES_MAX];
    uint32_t count;
    struct placements placements;
    uint32_t replicas;
    /* One mask per bit of enum ability: the replicas that have that ability. */
    replica_mask_t respond, vote, supply, write, promise, intact, restart;
    /* The replicas that have all abilities, or are merely full, in which case they miss no put. */
    replica_mask_t working;
    replica_mask_t full, stopping;
};

static bool bitmap_has(const uint8_t *bitmap, uint32_t partition)
{
    return bitmap != NULL && (bitmap[partition / 8] >> (partition % 8) & 1) != 0;
}

static unsigned abilities_in(const struct availability_node *node, uint32_t partition)
{
    const struct availability_shard *shard = &node->shards[partition % node->shard_count];
    unsigned abilities = shard->abilities;
    if (bitmap_has(shard->marked, partition))
        abilities &= ~(unsigned)ABILITY_INTACT;
    if (bitmap_has(shard->unknown, partition))
        abilities &= ~(unsigned)ABILITY_RESPOND;
    return abilities;
}

static bool has_all(unsigned abilities, unsigned wanted)
{
    return (abilities & wanted) == wanted;
}

static replica_mask_t bit_if(bool condition, uint32_t k)
{
    return condition ? replica_bit(k) : 0;
}

static void replica_set_init(struct replica_set *set, const struct map *map,
                             const struct availability_node *nodes, uint32_t partition,
                             uint32_t replicas)
{
    *set = (struct replica_set){.replicas = replicas};
    set->count = placements_nodes(map, partition, replicas, set->nodes, &set->placements);
    for (uint32_t k = 0; k < set->count; k++) {
        const struct availability_node *node = &nodes[set->nodes[k]];
        unsigned abilities = abilities_in(node, partition);
        bool full = node->shards[partition % node->shard_count].full;
        set->full |= bit_if(full, k);
        set->respond |= bit_if(has_all(abilities, ABILITY_RESPOND), k);
        set->vote |= bit_if(has_all(abilities, ABILITY_RESPOND | ABILITY_VOTE), k);
        set->supply |= bit_if(has_all(abilities, ABILITY_RESPOND | ABILITY_SUPPLY), k);
        set->write |= bit_if(has_all(abilities, ABILITY_WRITE), k);
        set->promise |= bit_if(has_all(abilities, ABILITY_PROMISE), k);
        set->intact |= bit_if(has_all(abilities, ABILITY_INTACT), k);
        set->restart |= bit_if(has_all(abilities, ABILITY_RESTART), k);
        set->working |= bit_if((abilities | (full ? ABILITY_WRITE : 0)) == ABILITY_ALL, k);
        set->stopping |= bit_if(node->stopping, k);
    }
}

/* Returns a mask in which bit R is set if the cluster or a collection has R replicas. */
static uint32_t replica_counts_used(const struct map *map)
{
    uint32_t used = 1u << map->replicas;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection collection;
        map_collection(map, i, &collection);
        used |= 1u << collection.replicas;
    }
    return used;
}

/* --- The rules of gets and puts --------------------------------------------------------------- */

/* In the functions below, `up` is the mask of the replicas that are assumed to be running. */

static bool can_vote(const struct replica_set *set, replica_mask_t up)
{
    return placements_voted(set->placements, set->vote & up, set->respond & up);
}

/* Returns true if a rewrite can get the promises of a quorum, and then Q acknowledgements. */
static bool can_rewrite(const struct replica_set *set, replica_mask_t up)
{
    return can_vote(set, set->promise & up) &&
           placements_have_quorum(set->placements, (set->write | set->full) & up);
}

/* Returns true if a put can do the same, and no replica stops it (fullness.h). */
static bool can_write(const struct replica_set *set, replica_mask_t up)
{
    return can_rewrite(set, up) && (set->full & up) == 0;
}

/* Returns true if a get can reach a quorum of voting replicas, one replica with the value, and a
 * quorum that has the record or accepts its rewrite. A joining replica may lack the record. */
static bool has_read_quorum(const struct replica_set *set, replica_mask_t up)
{
    replica_mask_t old = set->placements.previous;
    return can_vote(set, up) && (set->supply & old & up) != 0 &&
           (placements_have_quorum(set->placements, set->respond & old & up) ||
            can_rewrite(set, up));
}

/* Returns the replicas that are certain to have every value. */
static replica_mask_t intact_sources(const struct replica_set *set, replica_mask_t up)
{
    return set->supply & set->intact & set->placements.previous & up;
}

/* Returns true if a get can succeed. That needs an intact replica, since damaged ones may all have
 * lost the same value. A suspect replica is trusted if all replicas respond (R3). */
static bool can_read(const struct replica_set *set, replica_mask_t up)
{
    replica_mask_t old = set->placements.previous;
    bool trusted_suspect =
        (set->respond & up & old) == old && (set->supply & old & ~set->vote) != 0;
    return has_read_quorum(set, up) && (intact_sources(set, up) != 0 || trusted_suspect);
}

static bool available_without(const struct replica_set *set, replica_mask_t stopped)
{
    replica_mask_t up = (replica_mask_t)~stopped;
    return can_read(set, up) && can_write(set, up);
}

/* Returns true if the set is available without `stopped`, and would not depend on replicas that
 * have lost files. Those still serve their records, but only from the files that they have open. */
static bool can_spare(const struct replica_set *set, replica_mask_t stopped)
{
    replica_mask_t sources = intact_sources(set, (replica_mask_t)~stopped);
    return available_without(set, stopped) && (sources == 0 || (sources & set->restart) != 0);
}

bool availability_complete(const struct map *map, const struct availability_node *nodes)
{
    for (uint32_t rest = replica_counts_used(map); rest != 0; rest &= rest - 1) {
        for (uint32_t partition = 0; partition < map->partitions; partition++) {
            struct replica_set set;
            replica_set_init(&set, map, nodes, partition, (uint32_t)__builtin_ctz(rest));
            if (!available_without(&set, 0))
                return false;
        }
    }
    return true;
}

/* --- Further failures ------------------------------------------------------------------------- */

/* Returns true if the set is available without `stopped`, and stays so if any `failures` or fewer
 * of the `groups` stop as well. A group is a set of replicas that fail together. */
static bool survives(const struct replica_set *set, replica_mask_t stopped,
                     const replica_mask_t *groups, uint32_t group_count, unsigned failures)
{
    if (!available_without(set, stopped))
        return false;
    for (uint32_t i = 0; failures > 0 && i < group_count; i++)
        if (!survives(set, stopped | groups[i], groups + i + 1, group_count - i - 1, failures - 1))
            return false;
    return true;
}

enum unit { UNIT_NODE, UNIT_MACHINE, UNIT_ZONE };

/* Returns the replicas that fail together with replica `k` if its node, machine or zone fails. */
static replica_mask_t group_of(const struct replica_set *set, const struct availability_node *nodes,
                               enum unit unit, uint32_t k)
{
    const struct availability_node *node = &nodes[set->nodes[k]];
    replica_mask_t group = replica_bit(k);
    for (uint32_t j = 0; unit != UNIT_NODE && j < set->count; j++) {
        const struct availability_node *other = &nodes[set->nodes[j]];
        group |= bit_if(
            unit == UNIT_ZONE ? other->zone == node->zone : other->machine == node->machine, j);
    }
    return group;
}

/* Returns how many units can fail before the set is unavailable, but at most `limit`. */
static unsigned failures_tolerated(const struct replica_set *set,
                                   const struct availability_node *nodes, enum unit unit,
                                   unsigned limit)
{
    replica_mask_t groups[REPLICA_INDEXES_MAX] = {0}, grouped = 0;
    uint32_t group_count = 0;
    for (uint32_t k = 0; limit > 0 && k < set->count; k++)
        if ((grouped & replica_bit(k)) == 0)
            grouped |= groups[group_count++] = group_of(set, nodes, unit, k);
    while (limit > 0 && !survives(set, 0, groups, group_count, limit))
        limit--;
    return limit;
}

/* --- The report ------------------------------------------------------------------------------- */

/* The problems of one partition. A flag is set if it applies to any of its replica sets. */
struct findings {
    bool unreadable, unwritable, no_read_quorum, lost_if_stopped, single_if_stopped;
    /* Working and required replicas of the set with the fewest working ones; 0 if all work. */
    uint32_t copies, wanted;
};

static void note_copies(const struct replica_set *set, struct findings *findings)
{
    uint32_t copies =
        (uint32_t)kho_min(replica_mask_count(set->working & set->placements.current),
                          replica_mask_count(set->working & set->placements.previous));
    if (findings->wanted == 0 || copies < findings->copies) {
        findings->copies = copies;
        findings->wanted = set->replicas;
    }
}

static void count_short_partition(const struct findings *findings, struct kho_health_report *report)
{
    if (report->partitions_short++ == 0 || findings->copies < report->copies_min) {
        report->copies_min = findings->copies;
        report->copies_wanted = findings->wanted;
        report->partitions_worst = 0;
    }
    report->partitions_worst +=
        findings->copies == report->copies_min && findings->wanted == report->copies_wanted;
}

/* Adds what one set of a partition's replicas can do to the partition's findings, to the report and
 * to the health of its nodes. */
static void examine(const struct replica_set *set, const struct availability_node *nodes,
                    struct findings *findings, struct kho_health_report *report,
                    struct kho_node_health *node_health)
{
    replica_mask_t all = placements_all(set->placements);
    bool readable = can_read(set, all), writable = can_write(set, all);
    findings->unreadable |= !readable;
    findings->unwritable |= !writable;
    findings->lost_if_stopped |= set->stopping != 0 && !can_spare(set, set->stopping);
    findings->no_read_quorum |= !has_read_quorum(set, all);

    /* The stop is blamed only if it takes an intact copy away. A remaining copy counts only if it
     * would survive a restart of its node. */
    findings->single_if_stopped |=
        intact_sources(set, set->stopping) != 0 &&
        replica_mask_count(intact_sources(set, (replica_mask_t)~set->stopping) & set->restart) == 1;

    if (set->working != all)
        note_copies(set, findings);

    /* The report has the minimum over all sets, so the value so far limits each search. */
    report->node_failures_tolerated =
        failures_tolerated(set, nodes, UNIT_NODE, report->node_failures_tolerated);
    report->machine_failures_tolerated =
        failures_tolerated(set, nodes, UNIT_MACHINE, report->machine_failures_tolerated);
    report->zone_failures_tolerated =
        failures_tolerated(set, nodes, UNIT_ZONE, report->zone_failures_tolerated);

    for (uint32_t k = 0; k < set->count; k++) {
        struct kho_node_health *health = &node_health[set->nodes[k]];
        health->safe_to_stop = health->safe_to_stop && can_spare(set, replica_bit(k));
        health->can_read &= (set->respond & replica_bit(k)) != 0;
    }
}

/* Counts the partition if two replicas of its current placement share a machine or a zone. */
static void count_sharing(const struct replica_set *set, const struct availability_node *nodes,
                          struct kho_health_report *report, struct kho_node_health *node_health)
{
    replica_mask_t current = set->placements.current;
    bool machine = false, zone = false;
    for (uint32_t k = 0; k < set->count; k++) {
        if ((current & replica_bit(k)) == 0)
            continue;
        zone |= (group_of(set, nodes, UNIT_ZONE, k) & current) != replica_bit(k);
        if ((group_of(set, nodes, UNIT_MACHINE, k) & current) == replica_bit(k))
            continue;
        machine = true;
        node_health[set->nodes[k]].shares_machine = 1;
    }
    report->partitions_sharing_machine += machine;
    report->partitions_sharing_zone += zone;
}

static struct kho_node_health node_health_from_shards(const struct availability_node *node)
{
    unsigned abilities = ABILITY_ALL;
    bool files_lost = false;
    for (uint32_t shard = 0; shard < node->shard_count; shard++) {
        unsigned own = node->shards[shard].abilities;
        abilities &= own;
        files_lost |= own != 0 && !has_all(own, ABILITY_RESTART);
    }
    return (struct kho_node_health){
        .can_read = has_all(abilities, ABILITY_RESPOND | ABILITY_VOTE | ABILITY_SUPPLY),
        .can_write = has_all(abilities, ABILITY_WRITE | ABILITY_PROMISE),
        .safe_to_stop = !files_lost,
    };
}

void availability_compute(const struct map *map, const struct availability_node *nodes,
                          struct kho_health_report *ret_report, struct kho_node_health *ret_nodes,
                          uint8_t ret_unavailable[KHO_PARTITIONS_MAX / 8])
{
    uint32_t used = replica_counts_used(map);

    /* The tolerated failures start at an upper bound, which examine() lowers. */
    *ret_report = (struct kho_health_report){
        .epoch = map->epoch,
        .partitions = map->partitions,
        .copies_min = map->replicas,
        .copies_wanted = map->replicas,
        .node_failures_tolerated = map->replicas,
        .machine_failures_tolerated = map->replicas,
        .zone_failures_tolerated = map->replicas,
        .unavailable = ret_unavailable,
    };

    memset(ret_unavailable, 0, KHO_PARTITIONS_MAX / 8);
    for (uint32_t i = 0; i < map->node_count; i++)
        ret_nodes[i] = node_health_from_shards(&nodes[i]);

    for (uint32_t partition = 0; partition < map->partitions; partition++) {
        struct findings findings = {0};
        struct replica_set set = {0};

        /* Collections with different replica counts have different quorums, so each count in use is
         * examined. The loop visits the set bits of `used`, from the lowest to the highest. */
        for (uint32_t rest = used; rest != 0; rest &= rest - 1) {
            replica_set_init(&set, map, nodes, partition, (uint32_t)__builtin_ctz(rest));
            examine(&set, nodes, &findings, ret_report, ret_nodes);
        }

        /* The last set has the most replicas, so it includes the nodes of all others. */
        for (uint32_t k = 0; k < set.count; k++)
            ret_nodes[set.nodes[k]].partitions++;
        count_sharing(&set, nodes, ret_report, ret_nodes);

        ret_report->partitions_unreadable += findings.unreadable;
        ret_report->partitions_unwritable += findings.unwritable;
        if (findings.unreadable || findings.unwritable) {
            ret_report->partitions_unavailable++;
            ret_unavailable[partition / 8] |= (uint8_t)(1u << partition % 8);
        }

        /* A partition that is unreadable despite a quorum lacks an intact replica. */
        ret_report->partitions_damaged += findings.unreadable && !findings.no_read_quorum;
        if (findings.wanted != 0)
            count_short_partition(&findings, ret_report);
        ret_report->partitions_single_if_stopped += findings.single_if_stopped;
        ret_report->partitions_lost_if_stopped += findings.lost_if_stopped;
    }
}
