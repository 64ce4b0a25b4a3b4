/* damage.c: R2 and R3: a replica never forgets and never guesses, and what may have lost something
 * votes again only once that can do no harm.
 *
 * Modelled: a replica that loses the key's record and knows it (*damaged*: it hides), or may have
 * lost it and doesn't know (*suspect*: an unclear tail, a power cut of the whole site); the epoch,
 * which repair raises, and which nodes store and clients follow each in its time; repair, which
 * lists the replicas under that epoch one by one, copies, and closes; puts and gets meanwhile,
 * whose answers and acknowledgements count in their epoch only. At most one replica has really lost
 * something at a time, but in the world "overlap". Not modelled: what is on its way to the disk
 * (register.c), messages of an older epoch that arrive late and changes of the layout
 * (mapchange.c), a value lost of which the version is known: that replica votes as if whole, who
 * needs the value waits, and a version that was never acknowledged may be given up
 * (client/repair_forget.c). Nor is a loss that the replica does not notice at all: the checkpoint
 * in the manifest confines that to the window that node/doc/durability.md states, and the simulator
 * checks it (tests/sim/ledger.h).
 *
 * The rule in the code: node/damage.c and node/scan.c (episodes are opened), node/store_ask.c (a
 * replica that hides tells nothing), node/store_map.c store_episode_close() (only under a later
 * epoch than that in which it opened), client/repair_unit.c unit_prove() (who was dominated),
 * client/repair.c (raises the epoch), client/item.c and client/read.c (a suspect's answer is no
 * vote). As there, a suspect may be listed; of three replicas both others are always needed. */
#include "tests/model/models.h"

#include <base/base.h>

enum { NODES = 3, MAJORITY = 2, PUTS = 2, GETS = 2, OPS = PUTS + GETS, COUNTER_MAX = 3 };

enum damage_clause {
    DAMAGED_SILENT,
    DOMINATE_TWO,
    RAISED_EPOCH,
    LISTED_IN_EPOCH,
    LISTED_SOUND,
    LOWER_REFUSED,
    HIGHER_REFUSED,
    COUNT_IN_EPOCH,
    SUSPECT_NO_VOTE,
    SUSPECT_NEVER,
    SUSPECT_STAMP,
    QUORUM_OF_ALL
};

static const struct clause damage_clauses[] = {
    [DAMAGED_SILENT] = {"damaged-silent", "a damaged replica answers no read and no stamp",
                        "damage", NULL},
    [DOMINATE_TWO] = {"dominate-two", "the episode closes once R - W + 1 others are dominated",
                      "damage", NULL},
    [RAISED_EPOCH] = {"raised-epoch", "it closes only under an epoch later than that of the damage",
                      "damage", NULL},
    [LISTED_IN_EPOCH] = {"listed-in-epoch", "who is listed holds that epoch", "damage", NULL},
    [LISTED_SOUND] = {"listed-sound", "who is listed has no damage of its own", "overlap", NULL},
    [LOWER_REFUSED] = {"lower-refused", "a node serves nothing below its epoch", "damage", NULL},
    [HIGHER_REFUSED] = {"higher-refused", "nor above it", "tails", NULL},
    [COUNT_IN_EPOCH] = {"count-in-epoch", "answers count in their own epoch only", "damage", NULL},
    [SUSPECT_NO_VOTE] = {"suspect-no-vote", "a suspect's answer is no vote", "tails", NULL},
    [SUSPECT_NEVER] = {"suspect-never", "not even where it has the key", "older", NULL},
    [SUSPECT_STAMP] = {"suspect-stamp", "nor in a stamp", "stamps", NULL},
    [QUORUM_OF_ALL] = {"quorum-of-all", "Q are needed of all R, not of those unsuspected", "site",
                       NULL},
};

struct damage_bounds {
    uint8_t puts, gets;
    uint8_t damages; /* a replica loses the key and knows it */
    uint8_t rots;    /* or doesn't, and is suspect */
    uint8_t tails;   /* is suspect and has lost nothing */
    uint8_t cuts;    /* all are suspect; one may have lost it, as one of `rots` */
    bool overlap;    /* several may have lost it at once */
    bool sent;       /* put X is under way to all already; and clocks stand still */
};

static const struct world damage_worlds[] = {
    {"damage", "1 put, 2 gets, a replica loses the key",
     &(struct damage_bounds){.puts = 1, .gets = 2, .damages = 1}},
    {"turns", "1 put, 1 get, two replicas lose the key, one after the other",
     &(struct damage_bounds){.puts = 1, .gets = 1, .damages = 2}},
    {"overlap", "1 put, 1 get, two lose it at once",
     &(struct damage_bounds){.puts = 1, .gets = 1, .damages = 2, .overlap = true}},
    {"tails", "1 put, 1 get, a suspect that lost the key, one that didn't",
     &(struct damage_bounds){.puts = 1, .gets = 1, .rots = 1, .tails = 1}},
    {"stamps", "2 puts, a suspect that lost the key",
     &(struct damage_bounds){.puts = 2, .rots = 1}},
    {"older", "2 puts, one of them sent already, 1 get, a suspect that lost the key",
     &(struct damage_bounds){.puts = 2, .gets = 1, .rots = 1, .sent = true}},
    {"site", "1 put, 1 get, all lose power, one of them the key",
     &(struct damage_bounds){.puts = 1, .gets = 1, .rots = 1, .cuts = 1}},
};

enum { SOUND, DAMAGED, SUSPECT };
enum { NOT_SENT, ON_ITS_WAY, ACKED };
enum { IDLE, ASKING, WRITING, DONE };

struct node {
    uint8_t version;
    uint8_t trust;
    uint8_t rotten; /* it did lose something that isn't back yet: for the bounds only */
    uint8_t epoch;  /* of the map that it holds */
    uint8_t opened; /* the epoch that it held when its episode opened */
    uint8_t listed; /* by the pass: the version, plus 1; 0: not yet */
    uint8_t listed_damaged;
    uint8_t told[OPS];  /* the version it told, plus 1; 0: it hasn't answered */
    uint8_t doubt[OPS]; /* as a suspect */
    uint8_t sent[OPS];
};

struct op {
    uint8_t phase, version, needed, epoch;
};

struct state {
    struct node nodes[NODES];
    struct op ops[OPS];
    uint8_t newest; /* acknowledged or read */
    uint8_t epoch;  /* the highest that was decided */
    uint8_t pass;   /* the epoch under which repair lists */
    uint8_t damages, rots, tails, cuts, broken;
    uint8_t names[NODES];
};

enum { NOTHING_BROKEN, STALE_READ, LOW_STAMP };

static const char *const op_names[OPS] = {"put X", "put Y", "get 1", "get 2"};
static const char *const trust_words[] = {"", ", though damaged", ", as a suspect"};

static bool is_put(uint32_t op)
{
    return op < PUTS;
}

/* --- Operations ------------------------------------------------------------------------------- */

static void unheard(struct state *s, uint32_t op)
{
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].told[op] = s->nodes[i].doubt[op] = 0;
}

static void sent_to_all(struct state *s, uint32_t op)
{
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].sent[op] = ON_ITS_WAY;
}

/* serve_check() of node/serve_frame.c. */
static bool answers(struct search *search, const struct node *node, uint8_t epoch)
{
    if (node->epoch == epoch)
        return true;
    return !search_keeps(search, node->epoch > epoch ? LOWER_REFUSED : HIGHER_REFUSED);
}

/* Do these answers stand for a majority? */
static bool voted(struct search *search, const struct state *s, uint32_t op, uint32_t voters)
{
    uint32_t votes = 0, unsuspected = 0;
    bool plain = !search_keeps(search, SUSPECT_NO_VOTE) ||
                 (is_put(op) && !search_keeps(search, SUSPECT_STAMP));
    for (uint32_t i = 0; i < NODES; i++) {
        const struct node *node = &s->nodes[i];
        unsuspected += node->trust == SOUND;
        if ((voters >> i & 1) == 0)
            continue;
        bool has = node->told[op] > 1 && !search_keeps(search, SUSPECT_NEVER);
        votes += !node->doubt[op] || plain || has;
    }
    if (!search_keeps(search, QUORUM_OF_ALL) && unsuspected > 0 && votes * 2 > unsuspected)
        return true;
    return votes >= MAJORITY || voters == (1u << NODES) - 1;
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
    const struct damage_bounds *bounds = search_bounds(search);
    /* Clocks say what they like, which matters only where there is another put. */
    uint32_t choices = bounds->sent ? 1 : bounds->puts;
    for (uint32_t up = 1; up <= choices && highest / PUTS + up <= COUNTER_MAX; up++) {
        struct state next = *s;
        struct op *put = &next.ops[op];
        put->phase = WRITING;
        put->version = (uint8_t)((highest / PUTS + up) * PUTS + op);
        if (put->version <= put->needed)
            next.broken = LOW_STAMP;
        put->needed = 0;
        unheard(&next, op);
        sent_to_all(&next, op);
        search_step(search, &next, "%s takes version %d", op_names[op], put->version);
    }
}

static void get_decides(struct search *search, const struct state *s, uint32_t op, uint8_t highest,
                        uint32_t voters)
{
    struct state next = *s;
    uint32_t agree = 0;
    next.ops[op].version = highest;
    for (uint32_t i = 0; i < NODES; i++) {
        bool has = (voters >> i & 1) != 0 && s->nodes[i].told[op] == highest + 1;
        next.nodes[i].sent[op] = has ? ACKED : ON_ITS_WAY;
        agree += has;
    }
    if (agree >= MAJORITY || highest == 0) {
        for (uint32_t i = 0; i < NODES; i++)
            next.nodes[i].sent[op] = NOT_SENT;
        ends(&next, op, highest);
        search_step(search, &next, "%s returns version %d; %d or newer was promised", op_names[op],
                    highest, s->ops[op].needed);
        return;
    }
    next.ops[op].phase = WRITING;
    unheard(&next, op);
    search_step(search, &next, "%s writes version %d back", op_names[op], highest);
}

static void asking_steps(struct search *search, const struct state *s, uint32_t op)
{
    for (uint32_t i = 0; i < NODES; i++) {
        struct state next = *s;
        struct node *node = &next.nodes[i];
        if (node->told[op] != 0 || !answers(search, node, s->ops[op].epoch) ||
            (node->trust == DAMAGED && search_keeps(search, DAMAGED_SILENT)))
            continue;
        node->told[op] = node->version + 1;
        node->doubt[op] = node->trust == SUSPECT;
        search_step(search, &next, "n%d tells %s version %d%s", s->names[i], op_names[op],
                    node->version, trust_words[node->trust]);
    }
    for (uint32_t voters = 1; voters < 1u << NODES; voters++) {
        bool heard = true;
        uint8_t highest = 0;
        for (uint32_t i = 0; i < NODES; i++) {
            if ((voters >> i & 1) == 0)
                continue;
            heard &= s->nodes[i].told[op] != 0;
            highest = (uint8_t)kho_max(highest, s->nodes[i].told[op]);
        }
        if (!heard || !voted(search, s, op, voters))
            continue;
        if (is_put(op))
            put_stamps(search, s, op, highest - 1);
        else
            get_decides(search, s, op, highest - 1, voters);
    }
}

static void writing_steps(struct search *search, const struct state *s, uint32_t op)
{
    uint32_t acks = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        struct state next = *s;
        struct node *node = &next.nodes[i];
        acks += s->nodes[i].sent[op] == ACKED;
        if (node->sent[op] != ON_ITS_WAY || !answers(search, node, s->ops[op].epoch))
            continue;
        node->sent[op] = ACKED;
        node->version = (uint8_t)kho_max(node->version, s->ops[op].version);
        search_step(search, &next, "n%d stores version %d of %s and acknowledges it%s", s->names[i],
                    s->ops[op].version, op_names[op], trust_words[node->trust]);
    }
    if (s->ops[op].phase == WRITING && acks >= MAJORITY) {
        struct state next = *s;
        ends(&next, op, s->ops[op].version);
        search_step(search, &next, "%s ends with version %d", op_names[op], s->ops[op].version);
    }
}

/* A client hears of a newer map and starts again: what was told under the older one is void, but a
 * put keeps its version. */
static void op_restarts(struct search *search, const struct state *s, uint32_t op)
{
    const struct op *now = &s->ops[op];
    for (uint32_t epoch = now->epoch + 1u; epoch <= s->epoch; epoch++) {
        struct state next = *s;
        next.ops[op].epoch = (uint8_t)epoch;
        if (search_keeps(search, COUNT_IN_EPOCH)) {
            unheard(&next, op);
            for (uint32_t i = 0; i < NODES; i++)
                next.nodes[i].sent[op] = NOT_SENT;
            if (is_put(op) && now->phase == WRITING)
                sent_to_all(&next, op);
            else
                next.ops[op].phase = ASKING;
        }
        search_step(search, &next, "%s goes on in epoch %d", op_names[op], epoch);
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
    const struct damage_bounds *bounds = search_bounds(search);
    uint8_t phase = s->ops[op].phase;
    if (is_put(op) ? op >= bounds->puts : op - PUTS >= bounds->gets)
        return;
    bool waits = op == PUTS + 1 && s->ops[PUTS].phase != DONE;
    for (uint32_t epoch = 0; phase == IDLE && !waits && epoch <= s->epoch; epoch++) {
        struct state next = *s;
        next.ops[op] = (struct op){.phase = ASKING, .needed = s->newest, .epoch = (uint8_t)epoch};
        if (is_put(op) && bounds->puts == 1)
            begins_as_append(&next, op);
        search_step(search, &next, "%s begins in epoch %d", op_names[op], epoch);
    }
    if (phase == ASKING)
        asking_steps(search, s, op);
    if (phase == WRITING || phase == DONE)
        writing_steps(search, s, op);
    if (phase == ASKING || phase == WRITING)
        op_restarts(search, s, op);
}

/* --- Damage ----------------------------------------------------------------------------------- */

static void episode_opens(struct node *node, uint8_t trust, bool loses)
{
    node->trust = trust;
    node->opened = node->epoch;
    node->rotten |= loses;
    if (loses)
        node->version = 0;
}

static bool may_lose(const struct state *s, const struct damage_bounds *bounds)
{
    bool rotten = false;
    for (uint32_t i = 0; i < NODES; i++)
        rotten |= s->nodes[i].rotten;
    return !rotten || bounds->overlap;
}

static void damage_steps(struct search *search, const struct state *s)
{
    const struct damage_bounds *bounds = search_bounds(search);
    bool lose = may_lose(s, bounds);
    for (uint32_t i = 0; i < NODES; i++) {
        bool whole = s->nodes[i].trust == SOUND;
        if (whole && lose && s->nodes[i].version != 0 && s->damages < bounds->damages) {
            struct state next = *s;
            next.damages++;
            episode_opens(&next.nodes[i], DAMAGED, true);
            search_step(search, &next, "n%d loses version %d, and hides", s->names[i],
                        s->nodes[i].version);
        }
        if (whole && lose && s->nodes[i].version != 0 && s->rots < bounds->rots) {
            struct state next = *s;
            next.rots++;
            episode_opens(&next.nodes[i], SUSPECT, true);
            search_step(search, &next,
                        "n%d restarts with a rotten tail, version %d is gone: "
                        "suspect",
                        s->names[i], s->nodes[i].version);
        }
        if (whole && s->tails < bounds->tails) {
            struct state next = *s;
            next.tails++;
            episode_opens(&next.nodes[i], SUSPECT, false);
            search_step(search, &next,
                        "n%d restarts with an unclear tail, nothing is gone: "
                        "suspect",
                        s->names[i]);
        }
    }
    for (uint32_t rotten = 0; rotten <= NODES && s->cuts < bounds->cuts; rotten++) {
        struct state next = *s;
        bool loses = rotten < NODES;
        if (loses && (!lose || s->rots == bounds->rots || s->nodes[rotten].version == 0))
            continue;
        next.cuts++;
        next.rots += loses;
        for (uint32_t i = 0; i < NODES; i++)
            episode_opens(&next.nodes[i], SUSPECT, i == rotten);
        if (loses)
            search_step(search, &next, "all lose power and are suspect; n%d has lost version %d",
                        s->names[rotten], s->nodes[rotten].version);
        else
            search_step(search, &next, "all lose power and are suspect; nothing is gone");
    }
}

/* --- Repair ----------------------------------------------------------------------------------- */

static void pass_begins(struct search *search, const struct state *s)
{
    bool wanted = false;
    for (uint32_t i = 0; i < NODES; i++)
        wanted |= s->nodes[i].trust != SOUND && s->nodes[i].opened == s->epoch;
    if (wanted && search_keeps(search, RAISED_EPOCH)) {
        struct state next = *s;
        next.epoch++;
        next.pass = s->pass == 0 ? next.epoch : s->pass; /* it had nothing to close before */
        search_step(search, &next, "repair raises the epoch to %d", next.epoch);
    }
    for (uint32_t epoch = s->pass + 1u; epoch <= s->epoch; epoch++) {
        struct state next = *s;
        next.pass = (uint8_t)epoch;
        for (uint32_t i = 0; i < NODES; i++)
            next.nodes[i].listed = next.nodes[i].listed_damaged = 0;
        search_step(search, &next, "repair begins a pass under epoch %d", epoch);
    }
}

static void pass_lists(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    /* Under the first epoch nothing can be closed. */
    if (node->listed != 0 || (s->pass == 0 && search_keeps(search, RAISED_EPOCH)) ||
        (!answers(search, node, s->pass) && search_keeps(search, LISTED_IN_EPOCH)))
        return;
    node->listed = node->version + 1;
    node->listed_damaged = node->trust == DAMAGED && search_keeps(search, LISTED_SOUND);
    search_step(search, &next, "repair lists n%d: version %d%s", s->names[i], node->version,
                trust_words[node->trust]);
}

/* What was listed of the others is copied; n may answer again. */
static void pass_closes(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    uint32_t dominated = 0;
    uint8_t highest = node->version;
    if (node->trust == SOUND || node->epoch != s->pass ||
        (node->opened >= node->epoch && search_keeps(search, RAISED_EPOCH)))
        return;
    for (uint32_t k = 0; k < NODES; k++) {
        const struct node *other = &s->nodes[k];
        if (k == i || other->listed == 0 || other->listed_damaged)
            continue;
        dominated++;
        highest = (uint8_t)kho_max(highest, other->listed - 1u);
    }
    if (dominated < (search_keeps(search, DOMINATE_TWO) ? 2 : 1))
        return;
    node->version = highest;
    node->trust = SOUND;
    node->rotten = node->opened = 0;
    search_step(search, &next, "repair closes the episode of n%d, which has version %d now",
                s->names[i], highest);
}

/* --- The model -------------------------------------------------------------------------------- */

static void damage_begin(void *state, const void *with)
{
    const struct damage_bounds *bounds = with;
    struct state *s = state;
    for (uint32_t i = 0; i < NODES; i++)
        s->names[i] = (uint8_t)i;
    if (!bounds->sent)
        return;
    begins_as_append(s, 0);
}

static void damage_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    for (uint32_t op = 0; op < OPS; op++)
        op_steps(search, s, op);
    damage_steps(search, s);
    pass_begins(search, s);
    for (uint32_t i = 0; i < NODES; i++) {
        pass_lists(search, s, i);
        pass_closes(search, s, i);
        for (uint32_t epoch = s->nodes[i].epoch + 1u; epoch <= s->epoch; epoch++) {
            struct state next = *s;
            next.nodes[i].epoch = (uint8_t)epoch;
            search_step(search, &next, "n%d stores epoch %d", s->names[i], epoch);
        }
    }
}

/* An operation that is over, and whose messages no node takes any more, leaves nothing behind. */
static void op_forget(struct state *s, uint32_t op)
{
    struct op *now = &s->ops[op];
    bool under_way = false;
    if (now->phase != DONE)
        return;
    for (uint32_t i = 0; i < NODES; i++) {
        struct node *node = &s->nodes[i];
        if (node->sent[op] != ON_ITS_WAY || node->epoch > now->epoch)
            node->sent[op] = NOT_SENT;
        under_way |= node->sent[op] != NOT_SENT;
    }
    now->needed = 0;
    if (!under_way)
        *now = (struct op){.phase = DONE};
}

/* What was listed by a pass that can close nothing is forgotten. */
static void pass_forget(struct state *s)
{
    for (uint32_t i = 0; i < NODES; i++) {
        const struct node *node = &s->nodes[i];
        bool later = node->epoch < s->pass;
        if (s->pass == 0 || later ||
            (node->trust != SOUND && node->opened < s->pass && node->epoch == s->pass))
            return;
    }
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].listed = s->nodes[i].listed_damaged = 0;
}

static void damage_sort(void *state)
{
    struct state *s = state;
    for (uint32_t op = 0; op < OPS; op++)
        op_forget(s, op);
    pass_forget(s);
    columns_sort(s->nodes, sizeof s->nodes[0], s->names, NODES);
}

static const char *damage_broken(const void *state)
{
    static const char *const promises[] = {
        [STALE_READ] = "a read missed what was acknowledged or read before it",
        [LOW_STAMP] = "a write took a version that is not above what was acknowledged before it"};
    return promises[((const struct state *)state)->broken];
}

const struct model model_damage = {
    .name = "damage",
    .rules = "R2, R3",
    .worlds = damage_worlds,
    .world_count = KHO_COUNT_OF(damage_worlds),
    .clauses = damage_clauses,
    .clause_count = KHO_COUNT_OF(damage_clauses),
    .state_size = sizeof(struct state),
    .state_hashed = offsetof(struct state, names),
    .begin = damage_begin,
    .expand = damage_expand,
    .sort = damage_sort,
    .broken = damage_broken,
};
