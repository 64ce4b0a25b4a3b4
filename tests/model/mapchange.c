/* mapchange.c: R5: while the replica set of a partition changes, and whoever stops in the middle of
 * it, nothing that was acknowledged is lost and no read goes back.
 *
 * Modelled: the old layout alone, a joint map, then the new layout alone, or the old one again
 * where the change is given up; a third layout, which takes the place of the new one while the
 * layouts are joint (who joins has died, and is replaced), or with which a change begins after one
 * was given up; the same replicas that join once more; nodes and clients, which follow each in its
 * time, clients back to an older map, too; commits that are in flight when a node stores a higher
 * map, and messages of an older one that come late; admins who list old replicas, copy, and decide
 * that the change is over, who die, and who are two; a new replica that loses the key meanwhile,
 * hides, and is repaired under another joint map (in one step: damage.c has the steps; the admin's
 * work goes on). Not modelled: the hash of a map, since there are no two of one epoch where changes
 * are decided at one place; who brings a node a map, and how a lost home is replaced (authority.c);
 * floors of a new replica and what a former one still holds (floors.c); damage beside a third
 * layout.
 *
 * The rule in the code: client/quorum.h (majorities in both layouts), client/item.c and
 * client/read.c (which use them), client/epoch.c (which epoch a client works in), client/records.c
 * records_map_changed() and client/item.c item_start() (an operation starts again with its
 * version), node/serve_frame.c serve_check() (a request of another epoch is refused),
 * node/serve_write.c write_answer() (nothing is acknowledged that was accepted under a lower one),
 * client/repair_unit.c unit_prove_moved() and unit_prove() (who was listed, who has it all, who was
 * dominated), client/repair.c repair_layout() and repair_finish_edit() (the layouts must be those
 * for which that was shown, and who is in them since when; their epoch may have been raised since),
 * node/serve_admin.c map_decide() and client/change.c (compare-and-swap), client/member.c
 * parts_back() (the change is given up) and parts_row() (the old layout stays beside a third one).
 */
#include "tests/model/models.h"

#include <base/base.h>

enum { NODES = 6, MAJORITY = 2, PUTS = 2, GETS = 2, OPS = PUTS + GETS, ADMINS = 2 };
enum { COUNTER_MAX = 3 };

/* Maps. Of two with the same epoch at most one is decided. */
enum {
    OLD_ALONE,
    JOINT,
    JOINT_RAISED,
    NEW_ALONE,
    GIVEN_UP,
    JOINT_OTHER,
    OTHER_ALONE,
    OTHER_GIVEN_UP,
    MAPS
};
/* Layouts, as bits. The other one takes the place of the new one before that stands alone. */
enum { OLD = 1, NEW = 2, OTHER = 4 };

enum mapchange_clause {
    JOINT_STAMP,
    JOINT_WRITE,
    JOINT_READ,
    JOINT_WRITE_BACK,
    FENCE,
    FENCE_BOTH,
    LIST_FENCED,
    COPY_FROM_TWO,
    FINISH_MAJORITY,
    COUNT_IN_EPOCH,
    LOWER_REFUSED,
    HIGHER_REFUSED,
    LATE_NOT_ACKED,
    DOMINATE_OLD,
    ONE_PLACE,
    OLD_STAYS,
    SHOWN_FOR_IT,
    JOINED_ANEW
};

static const struct clause mapchange_clauses[] = {
    [JOINT_STAMP] = {"joint-stamp", "a stamp needs its majority in both layouts", "stamps", NULL},
    [JOINT_WRITE] = {"joint-write", "so does a write", "replace", NULL},
    [JOINT_READ] = {"joint-read", "so does a read", "replace", NULL},
    [JOINT_WRITE_BACK] = {"joint-write-back", "so does a write-back", "reads", NULL},
    [FENCE] = {"fence", "old replicas are listed while they hold the joint map", "replace", NULL},
    [FENCE_BOTH] = {"fence-both", "all that are listed, not one of them", "replace", NULL},
    [LIST_FENCED] = {"list-fenced", "those that hold it, not others beside two that do", "replace",
                     NULL},
    [COPY_FROM_TWO] = {"copy-from-two", "Q old replicas are copied from", "replace", NULL},
    [FINISH_MAJORITY] = {"finish-majority", "a majority of the new layout has it all at the end",
                         "replace", NULL},
    [COUNT_IN_EPOCH] = {"count-in-epoch", "answers count in their own epoch only", "replace", NULL},
    [LOWER_REFUSED] = {"lower-refused", "a node serves nothing below its epoch", "replace", NULL},
    [HIGHER_REFUSED] = {"higher-refused", "nor above it", "replace", NULL},
    [LATE_NOT_ACKED] = {"late-not-acked",
                        "what was accepted under a lower epoch isn't acknowledged", "flight", NULL},
    [DOMINATE_OLD] = {"dominate-old", "a damaged new replica dominates others of the old layout",
                      "damage", NULL},
    [ONE_PLACE] = {"one-place", "changes are decided at one place", "rivals", NULL},
    [OLD_STAYS] = {"old-stays", "where the new layout becomes another, the old one stays beside it",
                   "stays", NULL},
    [SHOWN_FOR_IT] = {"shown-for-it", "a layout stands alone by what was shown for it, not another",
                      "other", NULL},
    [JOINED_ANEW] = {"joined-anew", "nor for the same replicas before they joined anew", "again",
                     NULL},
};

struct mapchange_bounds {
    uint8_t puts, gets, admins, deaths, damages;
    bool disjoint; /* three new replicas; else one is replaced */
    bool there;    /* version 2 was acknowledged before, by two old replicas */
    bool flight;   /* accepting and becoming durable are two steps, for one commit at a time */
    bool give_up;  /* the change may be given up */
    bool anyone;   /* may be damaged; else new replicas alone */
    bool joint;    /* the joint map is in force on all nodes */
    bool copied;   /* so it is, and all copying done */
    bool other;    /* the new layout may become another, after the change was given up, too */
    bool back;     /* clients may go back to an older map */
    bool again;    /* it was given up with all copied, and may begin anew, with the same replicas */
};

static const struct world mapchange_worlds[] = {
    {"replace", "one replica is replaced: 1 put, 1 get, an admin dies",
     &(struct mapchange_bounds){.puts = 1, .gets = 1, .admins = 1, .deaths = 1}},
    {"flight", "the same with a commit in flight",
     &(struct mapchange_bounds){.puts = 1, .gets = 1, .admins = 1, .flight = true}},
    {"reads", "the same with 2 gets",
     &(struct mapchange_bounds){.puts = 1, .gets = 2, .admins = 1}},
    {"stamps", "all are replaced: an acknowledged record, 1 put that stamps",
     &(struct mapchange_bounds){.puts = 1, .admins = 1, .disjoint = true, .there = true}},
    {"admins", "two admins: 1 put, 1 get",
     &(struct mapchange_bounds){.puts = 1, .gets = 1, .admins = 2}},
    {"give-up", "two admins, of whom one may die, the change may be given up: 1 put that stamps",
     &(struct mapchange_bounds){
         .puts = 1, .admins = 2, .deaths = 1, .there = true, .give_up = true}},
    {"disjoint", "all are replaced: an acknowledged record, 1 get, 2 admins",
     &(struct mapchange_bounds){.gets = 1, .admins = 2, .disjoint = true, .there = true}},
    {"damage", "the same, and a new replica loses it meanwhile",
     &(struct mapchange_bounds){
         .gets = 1, .admins = 1, .damages = 1, .disjoint = true, .there = true}},
    {"hurt", "one replica is replaced, any may lose it: an acknowledged record, 2 gets",
     &(struct mapchange_bounds){
         .gets = 2, .admins = 1, .damages = 1, .there = true, .anyone = true}},
    {"rivals", "all is copied; one admin finishes, another gives up: 1 put, 1 get",
     &(struct mapchange_bounds){
         .puts = 1, .gets = 1, .admins = 1, .give_up = true, .copied = true}},
    {"other", "all is copied, and who joins is replaced by another: 1 put, 1 get",
     &(struct mapchange_bounds){.puts = 1, .gets = 1, .admins = 1, .copied = true, .other = true}},
    {"stays",
     "who joins is replaced, or the change given up and begun with another: a record, 1 get",
     &(struct mapchange_bounds){
         .gets = 1, .admins = 1, .there = true, .joint = true, .give_up = true, .other = true}},
    {"again", "all is copied, the change given up, and begun anew with the same: 1 put, 1 get",
     &(struct mapchange_bounds){.puts = 1, .gets = 1, .admins = 1, .again = true}},
    {"back", "one replica is replaced, clients go back to an older map, too: 1 put, 1 get",
     &(struct mapchange_bounds){.puts = 1, .gets = 1, .admins = 1, .back = true}},
};

enum { NOT_SENT, ON_ITS_WAY, IN_FLIGHT, ACKED };
enum { IDLE, ASKING, WRITING, DONE };

struct node {
    uint8_t part; /* in which layouts it is; 0: it is absent */
    uint8_t version;
    uint8_t map;
    uint8_t hides;  /* damaged */
    uint8_t listed; /* bit: by that admin */
    uint8_t has;    /* bit: that admin knows that it has at least what was listed */
    uint8_t told[OPS];
    uint8_t sent[OPS];
    uint8_t late[PUTS]; /* the map, plus 1, under which an older copy is under way; LANDING: in
                           flight, for nobody */
};
enum { LANDING = MAPS + 1 };

struct op {
    uint8_t phase, version, needed, map;
};

struct state {
    struct node nodes[NODES];
    struct op ops[OPS];
    uint8_t copied[ADMINS]; /* the highest version that the admin listed */
    uint8_t newest;         /* acknowledged or read */
    uint8_t decided;        /* bit: the map is */
    uint8_t deaths, damages, broken;
    uint8_t strayed; /* the new layout took the place of the old one beside the other */
    uint8_t names[NODES];
    uint8_t admins[ADMINS];
};

enum { NOTHING_BROKEN, STALE_READ, LOW_STAMP };

static const char *const op_names[OPS] = {"put X", "put Y", "get 1", "get 2"};
static const char *const map_names[MAPS] = {
    "old", "joint", "raised joint", "new", "given up", "other joint", "other", "other given up"};
static const uint8_t epochs[MAPS] = {0, 1, 2, 3, 3, 4, 5, 5};
static const struct {
    uint8_t before, now;
} layouts[MAPS] = {
    [OLD_ALONE] = {OLD, OLD},       [JOINT] = {OLD, NEW},         [JOINT_RAISED] = {OLD, NEW},
    [NEW_ALONE] = {NEW, NEW},       [GIVEN_UP] = {OLD, OLD},      [JOINT_OTHER] = {OLD, OTHER},
    [OTHER_ALONE] = {OTHER, OTHER}, [OTHER_GIVEN_UP] = {OLD, OLD}};

static bool is_put(uint32_t op)
{
    return op < PUTS;
}
static bool is_joint(uint32_t map)
{
    return layouts[map].before != layouts[map].now;
}
static uint8_t layout_before(const struct state *s, uint32_t map)
{
    return map == JOINT_OTHER && s->strayed ? NEW : layouts[map].before;
}
static bool is_member(const struct state *s, const struct node *node, uint32_t map)
{
    return (node->part & (layout_before(s, map) | layouts[map].now)) != 0;
}
static bool is_decided(const struct state *s, uint32_t map)
{
    return (s->decided >> map & 1) != 0;
}

/* Does a set of nodes have its majority under the map? */
static bool is_quorum(const struct state *s, uint32_t set, uint32_t map, bool in_both)
{
    uint32_t before = 0, now = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        if ((set >> i & 1) == 0)
            continue;
        before += (s->nodes[i].part & layout_before(s, map)) != 0;
        now += (s->nodes[i].part & layouts[map].now) != 0;
    }
    return in_both ? before >= MAJORITY && now >= MAJORITY : before >= MAJORITY || now >= MAJORITY;
}

/* serve_check() of node/serve_frame.c. */
static bool serves(struct search *search, const struct node *node, uint32_t map)
{
    if (node->map == map)
        return true;
    if (epochs[node->map] > epochs[map])
        return !search_keeps(search, LOWER_REFUSED);
    return epochs[node->map] < epochs[map] && !search_keeps(search, HIGHER_REFUSED);
}

/* --- Operations ------------------------------------------------------------------------------- */

static void unheard(struct state *s, uint32_t op)
{
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].told[op] = 0;
}

static void sent_to_all(struct state *s, uint32_t op)
{
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].sent[op] = is_member(s, &s->nodes[i], s->ops[op].map) ? ON_ITS_WAY : NOT_SENT;
}

static void ends(struct state *s, uint32_t op, uint8_t version)
{
    s->ops[op].phase = DONE;
    if (!is_put(op) && version < s->ops[op].needed)
        s->broken = STALE_READ;
    s->newest = (uint8_t)kho_max(s->newest, version);
    unheard(s, op);
}

static void put_stamps(struct search *search, const struct state *s, uint32_t op, uint8_t highest)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    /* Clocks say what they like, which matters only where there is another put. */
    for (uint32_t up = 1; up <= bounds->puts && highest / PUTS + up <= COUNTER_MAX; up++) {
        struct state next = *s;
        struct op *put = &next.ops[op];
        put->phase = WRITING;
        put->version = (uint8_t)((highest / PUTS + up) * PUTS + op);
        if (put->version <= put->needed)
            next.broken = LOW_STAMP;
        put->needed = 0;
        unheard(&next, op);
        sent_to_all(&next, op);
        search_step(search, &next, "%s takes version %d under the %s map", op_names[op],
                    put->version, map_names[put->map]);
    }
}

static void get_decides(struct search *search, const struct state *s, uint32_t op, uint8_t highest,
                        uint32_t voters)
{
    struct state next = *s;
    uint32_t agree = 0;
    next.ops[op].version = highest;
    sent_to_all(&next, op);
    for (uint32_t i = 0; i < NODES; i++) {
        if ((voters >> i & 1) == 0 || s->nodes[i].told[op] != highest + 1)
            continue;
        agree |= 1u << i;
        next.nodes[i].sent[op] = ACKED;
    }
    if (highest == 0 ||
        is_quorum(s, agree, s->ops[op].map, search_keeps(search, JOINT_WRITE_BACK))) {
        for (uint32_t i = 0; i < NODES; i++)
            next.nodes[i].sent[op] = NOT_SENT;
        ends(&next, op, highest);
        search_step(search, &next,
                    "%s returns version %d under the %s map; %d or newer was promised",
                    op_names[op], highest, map_names[s->ops[op].map], s->ops[op].needed);
        return;
    }
    next.ops[op].phase = WRITING;
    unheard(&next, op);
    search_step(search, &next, "%s writes version %d back", op_names[op], highest);
}

/* A set of answers decides if no smaller one does, or if it is all that was heard. */
static void asking_decides(struct search *search, const struct state *s, uint32_t op)
{
    bool in_both = search_keeps(search, is_put(op) ? JOINT_STAMP : JOINT_READ);
    uint32_t map = s->ops[op].map, heard = 0;
    for (uint32_t i = 0; i < NODES; i++)
        heard |= (uint32_t)(s->nodes[i].told[op] != 0) << i;
    for (uint32_t voters = heard; voters != 0; voters = (voters - 1) & heard) {
        bool least = true;
        uint8_t highest = 0;
        if (!is_quorum(s, voters, map, in_both))
            continue;
        for (uint32_t i = 0; i < NODES; i++) {
            if ((voters >> i & 1) == 0)
                continue;
            least &= !is_quorum(s, voters & ~(1u << i), map, in_both);
            highest = (uint8_t)kho_max(highest, s->nodes[i].told[op]);
        }
        if (!least && voters != heard)
            continue;
        if (is_put(op))
            put_stamps(search, s, op, highest - 1);
        else
            get_decides(search, s, op, highest - 1, voters);
    }
}

static void asking_steps(struct search *search, const struct state *s, uint32_t op)
{
    for (uint32_t i = 0; i < NODES; i++) {
        struct state next = *s;
        const struct node *node = &s->nodes[i];
        if (node->told[op] != 0 || node->hides || !is_member(s, node, s->ops[op].map) ||
            !serves(search, node, s->ops[op].map))
            continue;
        next.nodes[i].told[op] = node->version + 1;
        search_step(search, &next, "n%d tells %s version %d", s->names[i], op_names[op],
                    node->version);
    }
    asking_decides(search, s, op);
}

static void stores(struct node *node, uint8_t version)
{
    node->version = (uint8_t)kho_max(node->version, version);
}

static bool in_flight(const struct state *s)
{
    for (uint32_t i = 0; i < NODES; i++)
        for (uint32_t op = 0; op < OPS; op++)
            if (s->nodes[i].sent[op] == IN_FLIGHT ||
                (is_put(op) && s->nodes[i].late[op] == LANDING))
                return true;
    return false;
}

/* A message of the operation's present epoch comes, or its commit becomes durable. */
static void message_steps(struct search *search, const struct state *s, uint32_t op, uint32_t i)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    const struct op *now = &s->ops[op];
    struct state next = *s;
    struct node *node = &next.nodes[i];
    if (node->sent[op] == ON_ITS_WAY && serves(search, node, now->map)) {
        bool flies = bounds->flight && now->version > node->version && !in_flight(s);
        node->sent[op] = flies ? IN_FLIGHT : ACKED;
        if (!flies)
            stores(node, now->version);
        search_step(search, &next, "n%d %s version %d of %s under the %s map", s->names[i],
                    flies ? "accepts" : "stores and acknowledges", now->version, op_names[op],
                    map_names[now->map]);
    } else if (node->sent[op] == IN_FLIGHT) {
        bool late = epochs[node->map] > epochs[now->map] && search_keeps(search, LATE_NOT_ACKED);
        stores(node, now->version);
        node->sent[op] = late ? NOT_SENT : ACKED;
        search_step(search, &next, "n%d: version %d is durable, and %s", s->names[i], now->version,
                    late ? "not acknowledged, since the map is another" : "acknowledged");
    }
}

/* A copy that was sent before the operation started again comes late. */
static void late_steps(struct search *search, const struct state *s, uint32_t op, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    uint8_t late = node->late[op];
    if (late == 0 || (late != LANDING && !serves(search, node, late - 1u)))
        return;
    node->late[op] = 0;
    stores(node, s->ops[op].version);
    search_step(search, &next, "n%d stores version %d of %s from an older message", s->names[i],
                s->ops[op].version, op_names[op]);
}

static void writing_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct op *now = &s->ops[op];
    uint32_t acks = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        message_steps(search, s, op, i);
        acks |= (uint32_t)(s->nodes[i].sent[op] == ACKED) << i;
    }
    if (now->phase == WRITING &&
        is_quorum(s, acks, now->map,
                  search_keeps(search, is_put(op) ? JOINT_WRITE : JOINT_WRITE_BACK))) {
        struct state next = *s;
        ends(&next, op, now->version);
        search_step(search, &next, "%s ends with version %d under the %s map", op_names[op],
                    now->version, map_names[now->map]);
    }
}

/* What was told and acknowledged is void, and a put goes on with its version. */
static void op_starts_again(struct state *s, uint32_t op)
{
    bool again = is_put(op) && s->ops[op].phase == WRITING;
    unheard(s, op);
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].sent[op] = NOT_SENT;
    if (again)
        sent_to_all(s, op);
    else
        s->ops[op].phase = ASKING;
}

static void op_restarts(struct search *search, const struct state *s, uint32_t op)
{
    const struct op *now = &s->ops[op];
    const struct mapchange_bounds *bounds = search_bounds(search);
    for (uint32_t map = OLD_ALONE; map < MAPS; map++) {
        struct state next = *s;
        if (!is_decided(s, map) || epochs[map] == epochs[now->map] ||
            (epochs[map] < epochs[now->map] && !bounds->back))
            continue;
        for (uint32_t i = 0; is_put(op) && i < NODES; i++) {
            struct node *node = &next.nodes[i];
            bool later = node->late[op] == 0 || node->late[op] == LANDING ||
                         epochs[now->map] >= epochs[node->late[op] - 1];
            if (node->sent[op] == IN_FLIGHT)
                node->late[op] = LANDING;
            else if (node->sent[op] == ON_ITS_WAY && node->late[op] != LANDING && later)
                node->late[op] = now->map + 1;
        }
        next.ops[op].map = (uint8_t)map;
        if (search_keeps(search, COUNT_IN_EPOCH))
            op_starts_again(&next, op);
        else
            for (uint32_t i = 0; i < NODES && now->phase == WRITING; i++)
                if (is_member(s, &s->nodes[i], map) && s->nodes[i].sent[op] == NOT_SENT)
                    next.nodes[i].sent[op] = ON_ITS_WAY;
        search_step(search, &next, "%s goes on under the %s map", op_names[op], map_names[map]);
    }
}

/* The only put needs no stamp: it takes the version that it would take anyway. */
static void begins_as_append(struct state *s, uint32_t op)
{
    s->ops[op].phase = WRITING;
    s->ops[op].version = PUTS;
    s->ops[op].needed = 0;
    sent_to_all(s, op);
}

static void op_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    uint8_t phase = s->ops[op].phase;
    if (is_put(op) ? op >= bounds->puts : op - PUTS >= bounds->gets)
        return;
    bool waits = op == PUTS + 1 && s->ops[PUTS].phase != DONE;
    for (uint32_t map = 0; phase == IDLE && !waits && map < MAPS; map++) {
        struct state next = *s;
        if (!is_decided(s, map))
            continue;
        next.ops[op] = (struct op){.phase = ASKING, .needed = s->newest, .map = (uint8_t)map};
        if (is_put(op) && bounds->puts == 1 && !bounds->there)
            begins_as_append(&next, op);
        search_step(search, &next, "%s begins under the %s map", op_names[op], map_names[map]);
    }
    if (phase == ASKING)
        asking_steps(search, s, op);
    if (phase == WRITING || phase == DONE)
        writing_steps(search, s, op);
    for (uint32_t i = 0; is_put(op) && i < NODES; i++)
        late_steps(search, s, op, i);
    if (phase == ASKING || phase == WRITING)
        op_restarts(search, s, op);
}

/* --- Nodes ------------------------------------------------------------------------------------ */

/* It dominates two others of the layout in force, of the old one while the layouts are joint, under
 * a map later than that of the damage. */
static void repairs(struct search *search, const struct state *s, uint32_t i)
{
    uint32_t holders = 0, map = s->nodes[i].map;
    uint8_t layout = search_keeps(search, DOMINATE_OLD) ? layouts[map].before : layouts[map].now;
    for (uint32_t k = 0; k < NODES; k++)
        holders |= (uint32_t)(k != i && s->nodes[k].map == map) << k;
    for (uint32_t set = holders; set != 0; set = (set - 1) & holders) {
        struct state next = *s;
        uint32_t others = 0;
        uint8_t highest = s->nodes[i].version;
        for (uint32_t k = 0; k < NODES; k++) {
            if ((set >> k & 1) == 0)
                continue;
            others += (s->nodes[k].part & layout) != 0;
            highest = (uint8_t)kho_max(highest, s->nodes[k].version);
        }
        if (others != MAJORITY)
            continue;
        next.nodes[i].version = highest;
        next.nodes[i].hides = 0;
        search_step(search, &next, "n%d is repaired, has version %d, and tells it again",
                    s->names[i], highest);
    }
}

static void node_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    const struct node *node = &s->nodes[i];
    if (node->part == 0)
        return;
    for (uint32_t map = JOINT; map < MAPS; map++) {
        struct state next = *s;
        if (!is_decided(s, map) || epochs[map] <= epochs[node->map])
            continue;
        next.nodes[i].map = (uint8_t)map;
        /* What a replica has from before it joined anew is discarded. */
        if (is_decided(s, GIVEN_UP) && (node->part & OLD) == 0 &&
            epochs[node->map] < epochs[JOINT_OTHER] && epochs[map] >= epochs[JOINT_OTHER])
            next.nodes[i].version = 0;
        search_step(search, &next, "n%d stores the %s map", s->names[i], map_names[map]);
    }
    if ((node->part == NEW || bounds->anyone) && node->version != 0 && node->map == JOINT &&
        s->damages < bounds->damages) {
        struct state next = *s;
        next.damages++;
        next.nodes[i].version = 0;
        next.nodes[i].hides = true;
        search_step(search, &next, "n%d loses version %d, and hides", s->names[i], node->version);
    }
    if (node->hides && (node->map == JOINT_RAISED || node->map == NEW_ALONE))
        repairs(search, s, i);
    if (node->hides && s->decided == (1u << OLD_ALONE | 1u << JOINT)) {
        struct state next = *s;
        next.decided |= 1u << JOINT_RAISED;
        search_step(search, &next, "repair raises the epoch, and the map stays joint");
    }
}

/* --- Admins ----------------------------------------------------------------------------------- */

/* The joint map in force, or the last one that was. */
static uint32_t joint_now(const struct state *s)
{
    return is_decided(s, JOINT_OTHER) ? JOINT_OTHER : JOINT;
}

/* A map is decided in place of the one in force, by compare-and-swap. */
static bool may_decide(struct search *search, const struct state *s, uint32_t map)
{
    uint32_t in_force = OLD_ALONE;
    if (!is_decided(s, JOINT) || is_decided(s, map))
        return false;
    for (uint32_t i = 0; i < MAPS; i++)
        if (is_decided(s, i) && epochs[i] > epochs[in_force])
            in_force = i;
    if (map == JOINT_OTHER)
        return is_joint(in_force) || in_force == GIVEN_UP;
    return is_joint(in_force) || !search_keeps(search, ONE_PLACE);
}

/* A request of the joint map that is in force. */
static bool serves_joint(struct search *search, const struct state *s, uint32_t i)
{
    return serves(search, &s->nodes[i], joint_now(s)) ||
           (joint_now(s) == JOINT && is_decided(s, JOINT_RAISED) &&
            serves(search, &s->nodes[i], JOINT_RAISED));
}

static bool may_list(struct search *search, const struct state *s, uint32_t i)
{
    uint8_t layout = layout_before(s, joint_now(s)), epoch = epochs[joint_now(s)];
    uint32_t fenced = 0;
    for (uint32_t k = 0; k < NODES; k++)
        fenced += (s->nodes[k].part & layout) != 0 && epochs[s->nodes[k].map] >= epoch;
    if ((s->nodes[i].part & layout) == 0 || s->nodes[i].hides)
        return false;
    if (serves_joint(search, s, i) || !search_keeps(search, FENCE))
        return true;
    if (epochs[s->nodes[i].map] >= epoch)
        return false; /* the change is over there */
    return (fenced >= 1 && !search_keeps(search, FENCE_BOTH)) ||
           (fenced >= 2 && !search_keeps(search, LIST_FENCED));
}

static void admin_copies(struct search *search, const struct state *s, uint32_t admin)
{
    uint8_t bit = (uint8_t)(1u << admin), version = s->copied[admin];
    uint8_t layout = layouts[joint_now(s)].now;
    uint32_t complete = 0, alone = layout == NEW ? NEW_ALONE : OTHER_ALONE;
    for (uint32_t i = 0; i < NODES; i++) {
        struct state next = *s;
        struct node *node = &next.nodes[i];
        if ((node->part & layout) == 0)
            continue;
        complete += (node->has & bit) != 0;
        if ((node->has & bit) != 0 || !serves_joint(search, s, i))
            continue;
        node->has |= bit;
        stores(node, version);
        search_step(search, &next, "admin %d copies version %d to n%d", s->admins[admin], version,
                    s->names[i]);
    }
    if (complete >= (search_keeps(search, FINISH_MAJORITY) ? MAJORITY : 1) &&
        may_decide(search, s, alone)) {
        struct state next = *s;
        next.decided |= (uint8_t)(1u << alone);
        search_step(search, &next, "admin %d decides that the %s layout stands alone",
                    s->admins[admin], map_names[alone]);
    }
}

static void admin_begins_anew(struct state *s, uint32_t admin)
{
    uint8_t others = (uint8_t) ~(1u << admin);
    s->copied[admin] = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        s->nodes[i].listed &= others;
        s->nodes[i].has &= others;
    }
}

static void admin_steps(struct search *search, const struct state *s, uint32_t admin)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    uint8_t bit = (uint8_t)(1u << admin);
    uint32_t listed = 0, wanted = search_keeps(search, COPY_FROM_TWO) ? MAJORITY : 1;
    if (!may_decide(search, s, joint_now(s) == JOINT ? NEW_ALONE : OTHER_ALONE))
        return;
    for (uint32_t i = 0; i < NODES; i++)
        listed += (s->nodes[i].listed & bit) != 0;
    for (uint32_t i = 0; i < NODES && listed < wanted; i++) {
        struct state next = *s;
        if ((s->nodes[i].listed & bit) != 0 || !may_list(search, s, i))
            continue;
        next.nodes[i].listed |= bit;
        next.copied[admin] = (uint8_t)kho_max(s->copied[admin], s->nodes[i].version);
        search_step(search, &next, "admin %d lists n%d: version %d", s->admins[admin], s->names[i],
                    s->nodes[i].version);
    }
    if (listed >= wanted)
        admin_copies(search, s, admin);
    if (listed > 0 && s->deaths < bounds->deaths) {
        struct state next = *s;
        next.deaths++;
        admin_begins_anew(&next, admin);
        search_step(search, &next, "admin %d dies, and another begins from the start",
                    s->admins[admin]);
    }
}

/* A dead node that joins is replaced, or a change begins anew: admins see another layout. */
static void other_step(struct search *search, const struct state *s)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    struct state next = *s;
    bool after = is_decided(s, GIVEN_UP);
    if (!(bounds->other || bounds->again) || !may_decide(search, s, JOINT_OTHER))
        return;
    next.decided |= 1u << JOINT_OTHER;
    next.strayed = !after && !search_keeps(search, OLD_STAYS);
    for (uint32_t admin = 0; admin < ADMINS; admin++)
        if (search_keeps(search, bounds->again ? JOINED_ANEW : SHOWN_FOR_IT))
            admin_begins_anew(&next, admin);
    search_step(search, &next,
                after ? "the change begins anew: the %s map is decided"
                      : "who joins is replaced: the %s map is decided",
                map_names[JOINT_OTHER]);
}

static void change_steps(struct search *search, const struct state *s)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    struct state next = *s;
    if (!is_decided(s, JOINT)) {
        next.decided |= 1u << JOINT;
        search_step(search, &next, "the joint map is decided");
        return;
    }
    for (uint32_t admin = 0; admin < bounds->admins; admin++)
        admin_steps(search, s, admin);
    other_step(search, s);
    uint32_t back = joint_now(s) == JOINT ? GIVEN_UP : OTHER_GIVEN_UP;
    if (bounds->give_up && may_decide(search, s, back)) {
        next.decided |= (uint8_t)(1u << back);
        search_step(search, &next, "the change is given up: the old layout stands alone");
    }
}

/* --- The model -------------------------------------------------------------------------------- */

static void mapchange_begin(void *state, const void *with)
{
    static const uint8_t replace[NODES] = {OLD | NEW, OLD | NEW, OLD, NEW};
    static const uint8_t disjoint[NODES] = {OLD, OLD, OLD, NEW, NEW, NEW};
    static const uint8_t other[NODES] = {OLD | NEW | OTHER, OLD | NEW | OTHER, OLD, NEW, OTHER};
    static const uint8_t again[NODES] = {OLD | NEW | OTHER, OLD | NEW | OTHER, OLD, NEW | OTHER};
    const struct mapchange_bounds *bounds = with;
    const uint8_t *parts = bounds->disjoint ? disjoint
                           : bounds->other  ? other
                           : bounds->again  ? again
                                            : replace;
    struct state *s = state;
    for (uint32_t i = 0; i < NODES; i++) {
        s->nodes[i].part = parts[i];
        s->names[i] = (uint8_t)i;
    }
    for (uint32_t admin = 0; admin < ADMINS; admin++)
        s->admins[admin] = (uint8_t)(admin + 1);
    s->decided = 1u << OLD_ALONE;
    bool copied = bounds->copied || bounds->again;
    for (uint32_t i = 0; i < NODES && (bounds->joint || copied); i++) {
        struct node *node = &s->nodes[i];
        s->decided |= (uint8_t)(1u << JOINT | bounds->again << GIVEN_UP);
        node->map = JOINT;
        node->listed = copied && (node->part & OLD) != 0;
        node->has = copied && (node->part & NEW) != 0;
    }
    if (bounds->there)
        s->newest = s->nodes[0].version = s->nodes[bounds->other ? 2 : 1].version = PUTS;
}

static void mapchange_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    for (uint32_t op = 0; op < OPS; op++)
        op_steps(search, s, op);
    for (uint32_t i = 0; i < NODES; i++)
        node_steps(search, s, i);
    change_steps(search, s);
}

/* An operation that is over, and whose messages no node takes any more, leaves nothing behind. */
static void op_forget(struct state *s, uint32_t op)
{
    struct op *now = &s->ops[op];
    bool under_way = false;
    for (uint32_t i = 0; i < NODES; i++) {
        struct node *node = &s->nodes[i];
        uint8_t late = is_put(op) ? node->late[op] : 0;
        if (late != 0 && late != LANDING && epochs[late - 1] < epochs[node->map])
            late = node->late[op] = 0;
        if (now->phase == DONE &&
            (node->sent[op] == ACKED ||
             (node->sent[op] == ON_ITS_WAY && epochs[node->map] > epochs[now->map])))
            node->sent[op] = NOT_SENT;
        under_way |= late != 0 || node->sent[op] != NOT_SENT;
    }
    if (now->phase == DONE && !under_way)
        *now = (struct op){.phase = DONE};
}

/* So does the work of admins, once the change is decided. */
static void admins_forget(struct state *s)
{
    if (!is_decided(s, NEW_ALONE) && !is_decided(s, OTHER_ALONE))
        return;
    memset(s->copied, 0, sizeof s->copied);
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].listed = s->nodes[i].has = 0;
}

/* How far an admin has come, roughly. */
static uint32_t admin_progress(const struct state *s, uint32_t admin)
{
    uint32_t progress = s->copied[admin];
    for (uint32_t i = 0; i < NODES; i++)
        progress =
            progress * 4 + (s->nodes[i].listed >> admin & 1) * 2u + (s->nodes[i].has >> admin & 1);
    return progress;
}

static uint8_t bits_swapped(uint8_t bits)
{
    return (uint8_t)((bits >> 1 & 1) | (bits & 1) << 1);
}

/* Two admins are alike, too: the first one is who has come farther. */
static bool admins_sort(struct state *s)
{
    uint8_t first = s->admins[0], copied = s->copied[0];
    if (admin_progress(s, 0) >= admin_progress(s, 1))
        return false;
    s->admins[0] = s->admins[1];
    s->admins[1] = first;
    s->copied[0] = s->copied[1];
    s->copied[1] = copied;
    for (uint32_t i = 0; i < NODES; i++) {
        s->nodes[i].listed = bits_swapped(s->nodes[i].listed);
        s->nodes[i].has = bits_swapped(s->nodes[i].has);
    }
    return true;
}

static void mapchange_sort(void *state)
{
    struct state *s = state;
    for (uint32_t op = 0; op < OPS; op++)
        op_forget(s, op);
    admins_forget(s);
    /* `part` is in the column, so nodes of different layouts aren't taken for one another. */
    columns_sort(s->nodes, sizeof s->nodes[0], s->names, NODES);
    if (admins_sort(s))
        columns_sort(s->nodes, sizeof s->nodes[0], s->names, NODES);
}

static const char *mapchange_broken(const void *state)
{
    static const char *const promises[] = {
        [STALE_READ] = "a read missed what was acknowledged or read before it",
        [LOW_STAMP] = "a write took a version that is not above what was acknowledged before it"};
    return promises[((const struct state *)state)->broken];
}

const struct model model_mapchange = {
    .name = "mapchange",
    .rules = "R5",
    .worlds = mapchange_worlds,
    .world_count = KHO_COUNT_OF(mapchange_worlds),
    .clauses = mapchange_clauses,
    .clause_count = KHO_COUNT_OF(mapchange_clauses),
    .state_size = sizeof(struct state),
    .state_hashed = offsetof(struct state, names),
    .begin = mapchange_begin,
    .expand = mapchange_expand,
    .sort = mapchange_sort,
    .broken = mapchange_broken,
};
