/* ballots.c: models R8 and R9 for one key. A value has one successor, and the change feed has
 * delivered everything at or below its cursor.
 *
 * The protocol follows CASPaxos (Rystsov, arXiv 1802.07000), with the version as the ballot. Each
 * ballot has its own proposer, and they run in any order, so clocks are arbitrary. A message may
 * arrive late, repeatedly or never, so a client may die at any point.
 *
 * Checked (ballots_check.c and ballots_feed.c):
 *
 * - the chosen values form one chain of successors;
 * - the highest version of every quorum has the newest chosen value or a successor of it;
 * - a verdict on a write in doubt is true and stays true;
 * - after a delete without a tombstone, no value of a lower ballot is the newest;
 * - a round of the feed delivers what was chosen before it began, and never goes backwards;
 * - no version at or below the cursor is chosen unless the consumer has its value or a later one.
 *
 * Modelled (ballots_write.c and ballots_repair.c):
 *
 * - conditional puts, plain puts, deletes, rewrites, copies, and a backfill from one source;
 * - the delete of an absent key, for whose tombstone an index has no room (R4);
 * - puts and deletes that keep the age, whose origin is not their ballot;
 * - an append without promises, which other writers may follow with lower or higher ballots;
 * - commits in flight, and restarts;
 * - one replica that loses its record, its disk, the tail of its log or only a value, and its
 *   repair. Further suspects that have lost nothing would only remove votes;
 * - a rebalance that is finished or cancelled, with such a loss before, during or after it;
 * - a rebalance that raises the replica count from 1 to 3, or from 3 to 5. The old placement is
 *   then a part of the new one. A single replica cannot be repaired, so it loses nothing;
 * - the purge of one tombstone.
 *
 * All nodes change their epoch in one step. A request is served only in its own epoch (R5), so the
 * steps of any run can be sorted by epoch without changing what a node or a client sees.
 * mapchange.c checks that a client cannot complete a read in an epoch that a newer one has
 * overtaken.
 *
 * Not modelled:
 *
 * - other keys, the reservation and the bound of a PREPARE, all of which only cause refusals;
 * - the steps of a purge (watermarks.c), and a purge together with a loss or a rebalance;
 * - losses on several replicas, and a loss that an admin accepts;
 * - the pages of a round, the ring of recent writes, and KHO_IF_NEWER;
 * - progress.
 *
 * The implementation is in:
 *
 * - node/store/: promises, fences, the promise mark, and which writes are accepted;
 * - client/lib/kv/: writes, reads, rewrites and verdicts;
 * - client/lib/reconcile/ and client/admin/repair/: copies, discards, and fences for repaired
 * replicas;
 * - client/lib/feed/: rounds and cursors. */
#include "tests/model/ballots/ballots.h"

static const struct clause ballots_clauses[] = {
    [PROMISE_REFUSES] = {"promise-refuses", "a first-hand write below the promise is refused",
                         "plain", NULL},
    [BALLOT_ABOVE] =
        {"ballot-above", "a ballot is above the highest version reported", "plain",
         "A majority has promised the higher version, and refuses the lower ballot anyway."},
    [PROMISE_WAITS] = {"promise-waits", "no promise is given while a write of the key is in flight",
                       "commits", NULL},
    [PROMISE_MARK] = {"promise-mark", "promises survive a restart", "commits", NULL},
    [READ_CHOSEN] = {"read-chosen", "a get returns only a version that Q replicas have reported",
                     "plain", NULL},
    [COPY_CHOSEN] = {"copy-chosen", "only chosen versions are copied", "plain", NULL},
    [VERDICT_ABOVE] = {"verdict-above",
                       "a write is judged only by a version at or above its ballot", "plain", NULL},
    [VERDICT_PARENT] = {"verdict-parent",
                        "\"not applied\" needs a record whose parent is below the ballot", "plain",
                        NULL},
    [VERDICT_WATERMARK] = {"verdict-watermark",
                           "\"not applied\" needs a ballot above the purge watermark", "purge",
                           NULL},
    [WRITE_IN_EPOCH] = {"write-in-epoch", "a write is sent only in the epoch of its promises",
                        "wipe", NULL},
    [PROMISES_IN_EPOCH] = {"promises-in-epoch", "the promises of a ballot come from one epoch",
                           "purge", NULL},
    [PROMISES_IN_BOTH] = {"promises-in-both", "a ballot needs promises in both placements", "move",
                          NULL},
    [MOVE_FENCES] = {"move-fences", "a new placement gets the promises of the old one", "move",
                     NULL},
    [GROW_JOINT] = {"grow-joint", "the replica count rises through a joint map", "grow3", NULL},
    [NEW_OWN_MAJORITY] = {"new-own-majority",
                          "the new placement needs its own majority, not that of the old count",
                          "grow5", NULL},
    [OLD_OWN_MAJORITY] = {"old-own-majority",
                          "the old placement needs its own majority, not that of the new count",
                          "grow3", NULL},
    [OLD_OWN_OVERLAP] = {"old-own-overlap",
                         "repair lists R - Q + 1 old replicas, with the Q of the old count",
                         "grow5", NULL},
    [DAMAGED_NO_PROMISE] = {"damaged-no-promise", "a damaged replica gives no promise", "damage",
                            NULL},
    [SUSPECT_PROMISE_NO_VOTE] = {"suspect-promise", "a suspect's promise is not a vote", "tail",
                                 NULL},
    [SUSPECT_ALL_PROMISE] = {"all-promise",
                             "responses from all R replicas are a quorum only if all are promises",
                             "tail", NULL},
    [SUSPECT_READ_NO_VOTE] = {"suspect-read",
                              "a suspect's report cannot show that a version is the newest", "tail",
                              NULL},
    [SUSPECT_NOT_LISTED] = {"suspect-listed",
                            "a suspect is not among the Q old replicas that prove a move",
                            "move-tail", NULL},
    [LOST_VALUE_REPORTED] = {"lost-value-reported",
                             "a proposer builds on the highest version even if its value is lost",
                             "value", NULL},
    [OLDER_KEEPS_VERSION] =
        {"older-keeps-version",
         "an older write over a lost value does not lower the replica's version", "value", NULL},
    [DISCARD_UNKNOWN] = {"discard-unknown", "a replica responds \"unknown\" after a discard",
                         "value", NULL},
    [DISCARD_NEW_MARKER] =
        {"discard-new-marker",
         "the marker of a discard is cleared only in a later epoch than the discard",
         "value-commits", NULL},
    [BACKFILL_APPLIED] = {"backfill-applied",
                          "the stream of a backfill ends before the writes in flight", "backfill",
                          NULL},
    [BACKFILL_AGREED] = {"backfill-agreed",
                         "Q replicas report the source's digest after that end is fixed",
                         "backfill", NULL},
    [BACKFILL_BEFORE_END] = {"backfill-before-end",
                             "a backfill copies no record from after that end", "backfill", NULL},
    [BACKFILL_LIVE] = {"backfill-live", "a backfill copies only live records", "backfill", NULL},
    [FEED_FENCES] = {"feed-fences", "a replica raises its fence before it lists changes", "feed",
                     NULL},
    [FEED_WAITS] = {"feed-waits", "a replica lists changes once earlier writes are durable",
                    "feed-commits", NULL},
    [FEED_ABOVE_FENCE] = {"feed-above-fence", "versions above the fence are listed too", "feed",
                          NULL},
    [FEED_READS] = {"feed-reads", "a listed key is delivered only with a chosen version", "feed",
                    NULL},
    [FEED_AT_LEAST] = {"feed-at-least", "the delivered version is at least the highest one listed",
                       "feed", NULL},
    [FEED_IN_BOTH] = {"feed-in-both", "a round needs a quorum in both placements", "feed-move",
                      NULL},
    [FEED_EXPIRES] = {"feed-expires", "a cursor below the purge watermark is refused", "feed-purge",
                      NULL},
    [FEED_DAMAGED_SILENT] = {"feed-damaged", "a damaged replica's listing does not count",
                             "feed-damage", NULL},
    [FEED_SUSPECT_NO_VOTE] = {"feed-suspect", "a suspect's listing is not a vote", "feed-tail",
                              NULL},
    [REPAIR_FENCES] = {"repair-fences",
                       "a repaired replica gets the promises and fences of the others", "feed-wipe",
                       NULL},
    [NOW_FENCES] = {"now-fences", "the cursor \"now\" needs a quorum of fences", "feed-now", NULL},
    [APPEND_FRESH] = {"append-fresh", "only the first write of a key is unprepared", "append",
                      NULL},
    [APPEND_PARENT] = {"append-parent", "the parent of an unprepared write is its own ballot",
                       "append", NULL},
    [APPEND_FENCED] = {"append-fenced", "an unprepared write obeys promises and fences",
                       "append-feed", NULL},
    [APPEND_UNDAMAGED] = {"append-undamaged", "a damaged replica refuses an unprepared write",
                          "append-wipe", NULL},
    [APPEND_NOT_JOINT] = {"append-not-joint", "no write is unprepared during a rebalance",
                          "append-move", NULL},
    [KEPT_AGE_RISES] = {"kept-age-rises", "a put that keeps the age still gets a higher origin",
                        "keep-age", NULL},
    [KEPT_AGE_VERDICT] =
        {"kept-age-verdict",
         "\"not applied\" compares the parent with the write's origin, not its ballot", "keep-age",
         NULL},
    [NEEDLESS_ALL_PROMISE] = {"needless-all-promise",
                              "a delete omits its tombstone only if all replicas have promised",
                              "full", NULL},
};

#define BOUNDS(...) (&(struct ballots_bounds){__VA_ARGS__})

static const struct scenario ballots_scenarios[] = {
    {"plain", "4 ballots", BOUNDS(.ballots = 4)},
    {"commits", "3 ballots, commits in flight and restarts", BOUNDS(.ballots = 3, .commits = true)},
    {"purge", "4 ballots, deletes and a purge", BOUNDS(.ballots = 4, .deletes = true)},
    {"keep-age", "4 ballots, puts that keep the age", BOUNDS(.ballots = 4, .keep_age = true)},
    {"keep-age-purge", "3 ballots, puts and deletes that keep the age, and a purge",
     BOUNDS(.ballots = 3, .keep_age = true, .deletes = true)},
    {"full", "3 ballots, a full index, commits in flight and restarts",
     BOUNDS(.ballots = 3, .full = true, .commits = true)},
    {"full-purge", "3 ballots, a full index, deletes and a purge",
     BOUNDS(.ballots = 3, .full = true, .deletes = true)},
    {"full-tail", "2 ballots, a full index, a suspect loses its tail",
     BOUNDS(.ballots = 2, .full = true, .loss = LOSS_TAIL)},
    {"full-wipe", "2 ballots, a full index, a replica loses its disk",
     BOUNDS(.ballots = 2, .full = true, .loss = LOSS_DISK)},
    {"full-move", "2 ballots, a full index, one replica moves",
     BOUNDS(.ballots = 2, .full = true, .moves = 1)},
    {"backfill", "3 ballots, a backfill, commits in flight and restarts",
     BOUNDS(.ballots = 3, .backfill = true, .commits = true)},
    {"damage", "3 ballots, a replica loses the record", BOUNDS(.ballots = 3, .loss = LOSS_RECORD)},
    {"wipe", "3 ballots, a replica loses its disk", BOUNDS(.ballots = 3, .loss = LOSS_DISK)},
    {"tail", "3 ballots, a suspect loses its tail", BOUNDS(.ballots = 3, .loss = LOSS_TAIL)},
    {"tail-commits", "3 ballots, a suspect loses its tail, commits in flight and restarts",
     BOUNDS(.ballots = 3, .loss = LOSS_TAIL, .commits = true)},
    {"value", "3 ballots, a replica loses the value", BOUNDS(.ballots = 3, .loss = LOSS_VALUE)},
    {"value-commits", "2 ballots, a replica loses the value, commits in flight and restarts",
     BOUNDS(.ballots = 2, .loss = LOSS_VALUE, .commits = true)},
    {"move", "2 ballots, one replica moves", BOUNDS(.ballots = 2, .moves = 1)},
    {"move-commits", "2 ballots, one replica moves, commits in flight and restarts",
     BOUNDS(.ballots = 2, .moves = 1, .commits = true)},
    {"move-damage", "2 ballots, one replica moves, a replica loses the record",
     BOUNDS(.ballots = 2, .moves = 1, .loss = LOSS_RECORD)},
    {"move-wipe", "2 ballots, one replica moves, a replica loses its disk",
     BOUNDS(.ballots = 2, .moves = 1, .loss = LOSS_DISK)},
    {"move-tail", "2 ballots, one replica moves, a suspect loses its tail",
     BOUNDS(.ballots = 2, .moves = 1, .loss = LOSS_TAIL)},
    {"move-value", "2 ballots, one replica moves, a replica loses the value",
     BOUNDS(.ballots = 2, .moves = 1, .loss = LOSS_VALUE)},
    {"move2", "2 ballots, two replicas move", BOUNDS(.ballots = 2, .moves = 2)},
    {"grow3", "3 ballots, from 1 to 3 replicas", BOUNDS(.ballots = 3, .from = 1)},
    {"grow3-commits", "2 ballots, from 1 to 3 replicas, a consumer, commits in flight and restarts",
     BOUNDS(.ballots = 2, .from = 1, .feed = true, .commits = true)},
    {"grow3-append", "an append, 2 ballots, a consumer, from 1 to 3 replicas",
     BOUNDS(.ballots = 2, .from = 1, .feed = true, .append = true)},
    {"grow5", "2 ballots, from 3 to 5 replicas", BOUNDS(.ballots = 2, .from = 3)},
    {"grow5-feed", "1 ballot, a consumer, from 3 to 5 replicas",
     BOUNDS(.ballots = 1, .from = 3, .feed = true)},
    {"feed", "3 ballots, a consumer", BOUNDS(.ballots = 3, .feed = true)},
    {"feed-now", "2 ballots, a consumer, the cursor \"now\"",
     BOUNDS(.ballots = 2, .feed = true, .from_now = true)},
    {"feed-commits", "2 ballots, a consumer, commits in flight and restarts",
     BOUNDS(.ballots = 2, .feed = true, .commits = true)},
    {"feed-purge", "2 ballots, a consumer, deletes and a purge",
     BOUNDS(.ballots = 2, .feed = true, .deletes = true)},
    {"feed-damage", "2 ballots, a consumer, a replica loses the record",
     BOUNDS(.ballots = 2, .feed = true, .loss = LOSS_RECORD)},
    {"feed-wipe", "2 ballots, a consumer, a replica loses its disk",
     BOUNDS(.ballots = 2, .feed = true, .loss = LOSS_DISK)},
    {"feed-tail", "2 ballots, a consumer, a suspect loses its tail",
     BOUNDS(.ballots = 2, .feed = true, .loss = LOSS_TAIL)},
    {"feed-value", "2 ballots, a consumer, a replica loses the value",
     BOUNDS(.ballots = 2, .feed = true, .loss = LOSS_VALUE)},
    {"feed-move", "1 ballot, a consumer, one replica moves",
     BOUNDS(.ballots = 1, .feed = true, .moves = 1)},
    {"feed-move-damage", "1 ballot, a consumer, one replica moves, a replica loses the record",
     BOUNDS(.ballots = 1, .feed = true, .moves = 1, .loss = LOSS_RECORD)},
    {"feed-move-wipe", "1 ballot, a consumer, one replica moves, a replica loses its disk",
     BOUNDS(.ballots = 1, .feed = true, .moves = 1, .loss = LOSS_DISK)},
    {"feed-move-tail", "1 ballot, a consumer, one replica moves, a suspect loses its tail",
     BOUNDS(.ballots = 1, .feed = true, .moves = 1, .loss = LOSS_TAIL)},
    {"feed-move2", "1 ballot, a consumer, two replicas move",
     BOUNDS(.ballots = 1, .feed = true, .moves = 2)},
    {"append", "an append, 4 ballots", BOUNDS(.ballots = 4, .append = true)},
    {"append-feed", "an append, 3 ballots, a consumer",
     BOUNDS(.ballots = 3, .append = true, .feed = true)},
    {"append-now", "an append, 2 ballots, a consumer, the cursor \"now\"",
     BOUNDS(.ballots = 2, .append = true, .feed = true, .from_now = true)},
    {"append-commits", "an append, 2 ballots, a consumer, commits in flight and restarts",
     BOUNDS(.ballots = 2, .append = true, .feed = true, .commits = true)},
    {"append-purge", "an append, 2 ballots, a consumer, deletes and a purge",
     BOUNDS(.ballots = 2, .append = true, .feed = true, .deletes = true)},
    {"append-damage", "an append, 2 ballots, a consumer, a replica loses the record",
     BOUNDS(.ballots = 2, .append = true, .feed = true, .loss = LOSS_RECORD)},
    {"append-wipe", "an append, 2 ballots, a consumer, a replica loses its disk",
     BOUNDS(.ballots = 2, .append = true, .feed = true, .loss = LOSS_DISK)},
    {"append-tail", "an append, 2 ballots, a consumer, a suspect loses its tail",
     BOUNDS(.ballots = 2, .append = true, .feed = true, .loss = LOSS_TAIL)},
    {"append-value", "an append, 2 ballots, a consumer, a replica loses the value",
     BOUNDS(.ballots = 2, .append = true, .feed = true, .loss = LOSS_VALUE)},
    {"append-move", "an append, 1 ballot, a consumer, one replica moves",
     BOUNDS(.ballots = 1, .append = true, .feed = true, .moves = 1)},
    {"append-move2", "an append, 1 ballot, a consumer, two replicas move",
     BOUNDS(.ballots = 1, .append = true, .feed = true, .moves = 2)},
    {"append-move-wipe",
     "an append, 1 ballot, a consumer, one replica moves, a replica loses its disk",
     BOUNDS(.ballots = 1, .append = true, .feed = true, .moves = 1, .loss = LOSS_DISK)},
};

static const struct scenario large_scenarios[] = {
    {"commits", "4 ballots, commits in flight and restarts", BOUNDS(.ballots = 4, .commits = true)},
    {"value-commits", "3 ballots, a replica loses the value, commits in flight and restarts",
     BOUNDS(.ballots = 3, .loss = LOSS_VALUE, .commits = true)},
    {"move", "3 ballots, one replica moves", BOUNDS(.ballots = 3, .moves = 1)},
    {"move2-wipe", "2 ballots, two replicas move, a replica loses its disk",
     BOUNDS(.ballots = 2, .moves = 2, .loss = LOSS_DISK)},
    {"move2-tail", "2 ballots, two replicas move, a suspect loses its tail",
     BOUNDS(.ballots = 2, .moves = 2, .loss = LOSS_TAIL)},
    {"grow5-wipe", "2 ballots, from 3 to 5 replicas, a replica loses its disk",
     BOUNDS(.ballots = 2, .from = 3, .loss = LOSS_DISK)},
    {"grow5-tail", "2 ballots, from 3 to 5 replicas, a suspect loses its tail",
     BOUNDS(.ballots = 2, .from = 3, .loss = LOSS_TAIL)},
    {"feed-move", "2 ballots, a consumer, one replica moves",
     BOUNDS(.ballots = 2, .feed = true, .moves = 1)},
    {"feed-move-value", "1 ballot, a consumer, one replica moves, a replica loses the value",
     BOUNDS(.ballots = 1, .feed = true, .moves = 1, .loss = LOSS_VALUE)},
};

static void ballots_begin(void *state, const void *arg)
{
    const struct ballots_bounds *bounds = arg;
    struct state *s = state;
    KHO_ASSERT(bounds->ballots <= BALLOTS_MAX);
    for (uint32_t i = 0; i < NODES_MAX; i++)
        s->node_names[i] = (uint8_t)i;
    s->moves = bounds->moves;
    s->old_count = bounds->from != 0 ? bounds->from : 3;
    s->new_count = (uint8_t)(bounds->from != 0 ? bounds->from + 2 : 3);
    s->fixed_nodes = bounds->backfill;
    s->loss_pending = bounds->loss != LOSS_NONE;
    s->ballots[0].tombstone = true;
    s->chosen = set_of(0);
}

static void ballots_expand(struct search *search, const void *state)
{
    const struct ballots_bounds *bounds = search_bounds(search);
    check_steps(search, state);
    write_steps(search, state);
    repair_steps(search, state);
    if (bounds->feed)
        feed_steps(search, state);
}

static void range_sort(struct state *s, uint32_t first, uint32_t end)
{
    if (end > first + 1)
        nodes_sort(&s->nodes[first], sizeof s->nodes[0], &s->node_names[first], end - first);
}

/* Until a rebalance ends, the nodes that leave, stay and join are interchangeable only among
 * themselves. */
static void ballots_sort(void *state)
{
    struct state *s = state;
    if (s->rebalance == FINISHED) {
        range_sort(s, s->moves, node_count(s));
    } else if (old_placement(s) != new_placement(s) && s->rebalance != CANCELLED) {
        range_sort(s, 0, s->moves);
        range_sort(s, s->moves, s->old_count);
        range_sort(s, s->old_count, node_count(s));
    } else {
        range_sort(s, s->fixed_nodes, s->old_count);
    }
}

static const char *ballots_violation(const void *state)
{
    static const char *const descriptions[] = {
        [FORK] = "two successors of one value were chosen",
        [STALE_READ] = "a read missed a value that was chosen before it",
        [FALSE_VERDICT] = "a write in doubt got a false verdict",
        [CHANGE_MISSED] = "the feed missed a change",
        [DELETE_UNDONE] = "a value has outlasted a delete that stored no tombstone",
        [NO_QUORUM] = "all replicas together are no quorum",
        [FEED_WENT_BACK] = "the feed delivered a value that does not follow the previous one"};
    return descriptions[((const struct state *)state)->violation];
}

const struct model model_ballots = {
    .name = "ballots",
    .rules = "R8, R9",
    .scenarios = ballots_scenarios,
    .scenario_count = KHO_COUNT_OF(ballots_scenarios),
    .clauses = ballots_clauses,
    .clause_count = KHO_COUNT_OF(ballots_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = offsetof(struct state, node_names),
    .init_state = ballots_begin,
    .expand = ballots_expand,
    .canonicalize = ballots_sort,
    .violation = ballots_violation,
};

/* The same model with larger scenarios, which are searched only with all clauses enabled. */
const struct model model_ballots_large = {
    .name = "ballots-large",
    .rules = "R8, R9",
    .scenarios = large_scenarios,
    .scenario_count = KHO_COUNT_OF(large_scenarios),
    .state_size = sizeof(struct state),
    .hashed_bytes = offsetof(struct state, node_names),
    .init_state = ballots_begin,
    .expand = ballots_expand,
    .canonicalize = ballots_sort,
    .violation = ballots_violation,
};
