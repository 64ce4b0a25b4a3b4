/* snapshots.c: models R16.6. A node that returns to a snapshot, however recent and however often,
 * does not vote without a write that the repair daemon knew it to have.
 *
 * The model has one shard, the daemon and the map. A new snapshot can replace the previous one at
 * any time. The daemon may restart, and forget the shard's log, whenever no witness is due.
 * rollback.c models how a witness is recorded, which is a single step here.
 *
 * The windows of node/doc/limits.md are left out. The shard's vote counts only once the daemon
 * is connected and has delivered the map. A shard that has stored new writes on a snapshot does not
 * restart before that, and one that has resumed from a snapshot of its memory stores none.
 *
 * The implementation is in client/lib/rpc/rollback.c, client/admin/repair/witness.c and
 * node/store/store_rollback.c. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { WRITES_MAX = 2, RETURNS_MAX = 3, EPOCH_MAX = 4 };

enum snapshots_clause { AT_START, REMEMBER, ASK_AGAIN, ADVANCE };

static const struct clause snapshots_clauses[] = {
    [AT_START] = {"at-start", "after a restart, the log's length at that start counts", "current",
                  NULL},
    [REMEMBER] = {"remember", "a loss needs its marker until the witness has advanced", "resumed",
                  NULL},
    [ASK_AGAIN] = {"ask-again", "the marker of an earlier loss explains no later one", "resumed",
                   NULL},
    [ADVANCE] = {"advance", "a reported rollback makes the witness advance", "resumed", NULL},
};

struct bounds {
    bool reports_start;
};

static const struct scenario snapshots_scenarios[] = {
    {"current", "two writes, and three returns to snapshots", &(const struct bounds){true}},
    {"resumed", "the same, but the node resumes without a start", &(const struct bounds){false}},
};

struct files {
    uint8_t sequence, writes; /* `writes` has a bit per write */
    uint8_t epoch, stamp;
    uint8_t marker, cleared; /* the epochs of the open marker and of the latest clearing, or 0 */
};

struct state {
    struct files files, snapshot;
    uint8_t start_sequence;
    bool restarted, returned; /* since the daemon's latest connection */
    struct daemon {
        uint8_t sequence, epoch, loss_epoch;
        bool connected, reports;
    } daemon;
    uint8_t epoch, witness;
    uint8_t advance_after; /* the epoch of the latest report */
    uint8_t known;         /* the writes that the daemon has ever known the shard to have */
    uint8_t write_count, return_count;
};

static bool serves(const struct state *s)
{
    return s->daemon.connected && s->files.epoch == s->epoch && s->files.stamp >= s->witness;
}

static void respond(struct state *s)
{
    s->daemon.sequence = s->files.sequence;
    s->daemon.epoch = s->files.epoch;
    s->known |= s->files.writes;
}

static void restart(struct state *s)
{
    s->start_sequence = s->files.sequence;
    s->restarted = true;
    s->daemon.connected = s->daemon.reports = false;
}

static void node_steps(struct search *search, const struct state *s)
{
    const struct bounds *bounds = search_bounds(search);
    struct state written = *s, copied = *s, crashed = *s, returned = *s, cut = *s;
    written.files.sequence++;
    written.files.writes |= (uint8_t)(1u << written.write_count++);
    if (s->write_count < WRITES_MAX && (bounds->reports_start || !s->returned))
        search_step(search, &written, "the shard stores write %u", s->write_count);
    if (!s->returned || s->files.sequence == s->start_sequence) {
        copied.snapshot = s->files;
        search_step(search, &copied, "the node gets a snapshot");
        restart(&crashed);
        search_step(search, &crashed, "the node restarts");
    }
    returned.files = s->snapshot;
    returned.returned = true;
    restart(&returned);
    if (returned.return_count++ < RETURNS_MAX)
        search_step(search, &returned, "the node returns to its snapshot");
    cut.daemon.connected = false;
    search_step(search, &cut, "the connection breaks");
}

static void hello_step(struct search *search, const struct state *s)
{
    const struct bounds *bounds = search_bounds(search);
    struct state next = *s;
    struct daemon *daemon = &next.daemon;
    if (s->witness > daemon->loss_epoch || !search_enabled(search, REMEMBER))
        daemon->loss_epoch = 0;
    uint8_t asked = daemon->loss_epoch != 0 ? daemon->loss_epoch : daemon->epoch;
    bool damaged = s->files.marker >= asked || s->files.cleared > asked;
    if (daemon->reports && !damaged) {
        next.files.marker = next.advance_after = s->epoch;
        damaged = true;
    }
    bool at_start = s->restarted && bounds->reports_start && search_enabled(search, AT_START);
    bool shorter = (at_start ? s->start_sequence : s->files.sequence) < daemon->sequence;
    if (shorter && asked < daemon->epoch && search_enabled(search, ASK_AGAIN)) {
        daemon->loss_epoch = daemon->epoch;
        damaged = false;
    }
    daemon->reports = (shorter || daemon->loss_epoch != 0) && !damaged;
    if (!daemon->reports) {
        if (shorter)
            daemon->loss_epoch = asked;
        daemon->connected = true;
        next.restarted = next.returned = false;
        respond(&next);
    }
    search_step(search, &next, "the daemon %s the shard", daemon->reports ? "refuses" : "accepts");
}

static void repair_steps(struct search *search, const struct state *s)
{
    struct state asked = *s;
    respond(&asked);
    search_step(search, &asked, "the shard responds to the daemon");
    struct state stamped = asked, cleared = asked, restarted = asked;
    stamped.files.epoch = stamped.files.stamp = stamped.witness = ++stamped.epoch;
    respond(&stamped);
    if (s->epoch < EPOCH_MAX)
        search_step(search, &stamped, "the witness advances to %u", stamped.witness);
    cleared.files.sequence += s->files.writes != cleared.known;
    cleared.files.writes = cleared.known;
    cleared.files.marker = 0;
    cleared.files.cleared = s->epoch;
    respond(&cleared);
    if (s->files.marker != 0 && s->files.marker < s->epoch)
        search_step(search, &cleared, "the daemon restores the writes, and clears the marker");
    restarted.daemon.loss_epoch = 0;
    if (s->witness > s->advance_after || !search_enabled(search, ADVANCE))
        search_step(search, &restarted, "the daemon restarts");
}

static void snapshots_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    struct state changed = *s, relayed = *s;
    if (changed.epoch++ < EPOCH_MAX)
        search_step(search, &changed, "an admin commits epoch %u", changed.epoch);
    relayed.files.epoch = s->epoch;
    search_step(search, &relayed, "the shard gets the current map");
    node_steps(search, s);
    if (!s->daemon.connected)
        hello_step(search, s);
    else if (serves(s))
        repair_steps(search, s);
}

static void snapshots_begin(void *state, const void *bounds)
{
    const struct files files = {.epoch = 1, .stamp = 1};
    (void)bounds;
    *(struct state *)state = (struct state){
        .files = files, .snapshot = files, .daemon.epoch = 1, .epoch = 1, .witness = 1};
}

/* There is only one node. */
static void snapshots_sort(void *state)
{
    (void)state;
}

static const char *snapshots_violation(const void *state)
{
    const struct state *s = state;
    if (s->return_count == 0 && s->daemon.reports)
        return "a shard that was not rolled back is refused";
    bool votes = serves(s) && s->files.marker == 0;
    return votes && (s->known & ~s->files.writes) != 0 ? "the shard votes without a write" : NULL;
}

const struct model model_snapshots = {
    .name = "snapshots",
    .rules = "R16",
    .scenarios = snapshots_scenarios,
    .scenario_count = KHO_COUNT_OF(snapshots_scenarios),
    .clauses = snapshots_clauses,
    .clause_count = KHO_COUNT_OF(snapshots_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = snapshots_begin,
    .expand = snapshots_expand,
    .canonicalize = snapshots_sort,
    .violation = snapshots_violation,
};
