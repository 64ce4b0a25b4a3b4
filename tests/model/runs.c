/* runs.c: models a run of one client's puts of one key (R8.12). The last put of a run proposes its
 * record, and the others are applied with it, under the counters just below its ballot.
 *
 * The key is one register with a promise, because ballots.c covers the replicas. A proposal may
 * arrive late or never. Any put may end at any time, as at its deadline, and is then asked about by
 * its token in all later states. A new epoch only loses a ballot, so it is no step of its own.
 *
 * Checked: each put is applied at most once, in order, under its condition, and with an audit
 * entry. The versions of the key rise. Every outcome and every verdict is true. No version appears
 * at or below a feed's cursor (R9).
 *
 * The implementation is in client/lib/kv/state/run.c, in client/lib/kv/key_op.c and quorum/, and in
 * node/server/data/handle_write.c. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { PUTS = 3, COUNTERS_PER_MS = 4, COUNTER_MAX = 11, RIVAL_BALLOTS = 2 };
enum outcome { WAITING, APPLIED, NOT_APPLIED, IN_DOUBT };
enum phase { IDLE, PREPARED, PROPOSED };

enum violation {
    NO_VIOLATION,
    APPLIED_TWICE,
    REORDERED,
    CONDITION_IGNORED,
    NOT_LOGGED,
    VERSION_FALLS,
    BEHIND_CURSOR
};

enum runs_clause {
    PLAIN,
    CONSECUTIVE,
    ROOM,
    ONE_MS,
    STORED_PARENT,
    AWAITS_RECORD,
    SHARES_DOUBT,
    INHERITS_DOUBT,
    TOKEN_BALLOT,
    KEEPS_LABELS
};

static const struct clause runs_clauses[] = {
    [PLAIN] = {"plain", "a run has only puts without a condition", "condition", NULL},
    [CONSECUTIVE] = {"consecutive", "a run ends before a write that cannot join it", "condition",
                     NULL},
    [ROOM] = {"room", "the lowest version of a run is above the one that the promises report",
              "rival", NULL},
    [ONE_MS] = {"one-ms", "the versions of a run lie inside one millisecond", "feed", NULL},
    [STORED_PARENT] = {"stored-parent", "the record's parent is the stored record that it replaces",
                       "rival", NULL},
    [AWAITS_RECORD] = {"awaits-record", "a superseded put succeeds only with the run's record",
                       "alone", NULL},
    [SHARES_DOUBT] = {"shares-doubt", "a put that leaves a proposed run is in doubt", "alone",
                      NULL},
    [INHERITS_DOUBT] = {"inherits-doubt", "a put that takes a run over asks for its verdict first",
                        "alone", NULL},
    [TOKEN_BALLOT] = {"token-ballot", "a token has the run's ballot, and not the put's version",
                      "alone", NULL},
    [KEEPS_LABELS] = {"keeps-labels", "a proposal still names the puts that have left in doubt",
                      "alone", NULL},
};

struct runs_bounds {
    bool has_rival;
    bool has_feed;
    bool has_condition; /* the second put requires that the key has a record */
};

static const struct scenario runs_scenarios[] = {
    {"alone", "three puts", &(struct runs_bounds){0}},
    {"rival", "three puts, and two ballots of another client",
     &(struct runs_bounds){.has_rival = true}},
    {"feed", "three puts and a feed", &(struct runs_bounds){.has_feed = true}},
    {"condition", "three puts, of which the second has a condition",
     &(struct runs_bounds){.has_condition = true}},
};

/* A version is a counter, and a set of puts is a bit mask. */
struct record {
    uint8_t ballot, origin, parent;
};

struct state {
    uint8_t promise, cursor;
    struct record record;
    uint8_t applied; /* the puts that the key has got */

    struct {
        uint8_t puts; /* 0 if none is on its way */
        struct record record;
    } proposal;

    uint8_t run;   /* its puts that have not ended */
    uint8_t phase; /* enum phase */
    uint8_t ballot, highest;
    uint8_t outcomes[PUTS];
    uint8_t tokens[PUTS];

    uint8_t rival_ballots;
    uint8_t rival_lost; /* the ballot of a write in doubt that no replica has got, or 0 */
    uint8_t violation;
};

static uint8_t set_of(int put)
{
    return (uint8_t)(1U << put);
}

static int set_count(uint32_t puts)
{
    return __builtin_popcount(puts);
}

/* Returns the version that `put` has among these puts, if the last one has `ballot`. */
static uint8_t version_of(uint32_t puts, int put, uint8_t ballot)
{
    return (uint8_t)(ballot - set_count(puts >> (put + 1)));
}

static uint8_t conditional_puts(const struct search *search)
{
    return ((const struct runs_bounds *)search_bounds(search))->has_condition ? set_of(1) : 0;
}

/* Returns what the key's record shows about a proposal with this ballot (R8). */
static enum outcome verdict_of(const struct state *s, uint8_t ballot)
{
    if (s->record.ballot < ballot)
        return WAITING;
    if (s->record.origin == ballot || s->record.parent == ballot)
        return APPLIED;
    return s->record.parent < ballot ? NOT_APPLIED : IN_DOUBT;
}

static void runs_begin(void *state, const void *bounds)
{
    (void)state;
    (void)bounds;
}

/* --- The client ------------------------------------------------------------------------------- */

static void run_end(struct state *s, enum outcome outcome)
{
    for (int put = 0; put < PUTS; put++) {
        if ((s->run & set_of(put)) == 0)
            continue;
        s->outcomes[put] = (uint8_t)outcome;
        s->tokens[put] = outcome == IN_DOUBT ? s->tokens[put] : 0;
    }
    s->run = s->ballot = s->highest = 0;
    s->phase = IDLE;
}

/* A run may end early, because the later puts have yet to be submitted. */
static void form_steps(struct search *search, const struct state *s)
{
    uint8_t run = 0;
    for (int put = 0; put < PUTS; put++) {
        if (s->outcomes[put] != WAITING)
            continue;
        bool has_condition = ((run | set_of(put)) & conditional_puts(search)) != 0;
        if (run != 0 && has_condition && search_enabled(search, PLAIN)) {
            if (search_enabled(search, CONSECUTIVE))
                return;
            continue;
        }

        struct state next = *s;
        next.run = run;
        if (!search_enabled(search, AWAITS_RECORD))
            run_end(&next, APPLIED);
        run |= set_of(put);
        next.run |= set_of(put);
        search_step(search, &next, "a run of %d ends with put %d", set_count(run), put);
    }
}

static void prepare_steps(struct search *search, const struct state *s)
{
    int superseded = set_count(s->run) - 1;
    int last = (int)kho_min(s->promise + COUNTERS_PER_MS + 1, COUNTER_MAX);
    for (int ballot = (int)kho_max(s->promise, superseded) + 1; ballot <= last; ballot++) {
        if (ballot - superseded <= s->record.ballot && search_enabled(search, ROOM))
            continue;
        if (superseded > 0 && ballot % COUNTERS_PER_MS <= superseded &&
            search_enabled(search, ONE_MS))
            continue;

        struct state next = *s;
        next.phase = PREPARED;
        next.promise = next.ballot = (uint8_t)ballot;
        next.highest = s->record.origin;
        if (s->run == conditional_puts(search) && s->record.origin == 0)
            run_end(&next, NOT_APPLIED);
        search_step(search, &next, "the key promises ballot %d to the run", ballot);
    }
}

static void propose_step(struct search *search, const struct state *s)
{
    struct state next = *s;
    bool names_superseded = set_count(s->run) > 1 && !search_enabled(search, STORED_PARENT);
    uint8_t parent = names_superseded ? (uint8_t)(s->ballot - 1) : s->highest;
    next.phase = PROPOSED;
    next.proposal.puts = s->run;
    next.proposal.record = (struct record){s->ballot, s->ballot, parent};

    for (int put = 0; put < PUTS; put++)
        if ((s->run & set_of(put)) != 0)
            next.tokens[put] = search_enabled(search, TOKEN_BALLOT)
                                   ? s->ballot
                                   : version_of(s->run, put, s->ballot);
    search_step(search, &next, "the run is proposed under ballot %d", s->ballot);
}

/* An acknowledgement tells the client no more than the first verdict could. */
static void verdict_step(struct search *search, const struct state *s)
{
    enum outcome verdict = verdict_of(s, s->ballot);
    struct state next = *s;
    if (verdict == WAITING)
        return;
    if (verdict == NOT_APPLIED)
        next.phase = IDLE;
    else
        run_end(&next, verdict);
    search_step(search, &next, "the run gets the verdict on ballot %d", s->ballot);
}

static void leave_step(struct search *search, const struct state *s, int put)
{
    struct state next = *s;
    bool is_member = (s->run & set_of(put)) != 0, is_last = s->run >> put == 1;
    bool may_be_stored =
        is_member && s->phase == PROPOSED && (is_last || search_enabled(search, SHARES_DOUBT));
    next.outcomes[put] = may_be_stored ? IN_DOUBT : NOT_APPLIED;
    next.tokens[put] = may_be_stored ? s->tokens[put] : 0;
    next.run &= (uint8_t)~set_of(put);

    bool keeps_proposal =
        next.run != 0 && s->phase == PROPOSED && search_enabled(search, INHERITS_DOUBT);
    if (is_last && !keeps_proposal) {
        next.phase = IDLE;
        next.ballot = next.highest = 0;
    }
    search_step(search, &next, "put %d is given up", put);
}

static void client_steps(struct search *search, const struct state *s)
{
    if (s->run == 0)
        form_steps(search, s);
    else if (s->phase == IDLE)
        prepare_steps(search, s);
    else if (s->phase == PREPARED)
        propose_step(search, s);
    else
        verdict_step(search, s);

    for (int put = 0; put < PUTS; put++)
        if (s->outcomes[put] == WAITING)
            leave_step(search, s, put);
}

/* --- The key ---------------------------------------------------------------------------------- */

/* Returns what is wrong if the proposal applies `put` to a key whose origin is `previous`. */
static enum violation violation_of(struct search *search, const struct state *s, int put,
                                   uint8_t previous)
{
    uint8_t version = version_of(s->proposal.puts, put, s->proposal.record.ballot);
    bool has_left = s->outcomes[put] != WAITING && s->proposal.puts >> put > 1;

    if ((s->applied & set_of(put)) != 0)
        return APPLIED_TWICE;
    if (s->applied >> put != 0)
        return REORDERED;
    if (set_of(put) == conditional_puts(search) && previous == 0)
        return CONDITION_IGNORED;
    if (has_left && !search_enabled(search, KEEPS_LABELS))
        return NOT_LOGGED;
    if (version <= previous)
        return VERSION_FALLS;
    return version <= s->cursor ? BEHIND_CURSOR : NO_VIOLATION;
}

static void arrive_step(struct search *search, const struct state *s)
{
    struct state next = *s;
    uint8_t ballot = s->proposal.record.ballot, previous = s->record.origin;
    bool is_stored = ballot >= s->promise && ballot > s->cursor;

    for (int put = 0; is_stored && put < PUTS && next.violation == NO_VIOLATION; put++) {
        if ((s->proposal.puts & set_of(put)) == 0)
            continue;
        next.violation = (uint8_t)violation_of(search, s, put, previous);
        previous = version_of(s->proposal.puts, put, ballot);
    }

    if (is_stored) {
        next.record = s->proposal.record;
        next.applied |= s->proposal.puts;
    }
    memset(&next.proposal, 0, sizeof next.proposal);
    search_step(search, &next, "the key %s ballot %d", is_stored ? "stores" : "refuses", ballot);
}

/* The rival draws the lowest ballot that it can, which leaves the most for the run. */
static void rival_steps(struct search *search, const struct state *s)
{
    struct state next = *s;
    uint8_t ballot = ++next.promise;
    next.rival_ballots++;

    struct state written = next, rewritten = next, lost = next;
    written.record = (struct record){ballot, ballot, s->record.origin};
    rewritten.record.ballot = ballot;
    lost.rival_lost = ballot;
    search_step(search, &written, "the rival writes under ballot %d", ballot);
    search_step(search, &rewritten, "the rival rewrites the record under ballot %d", ballot);
    search_step(search, &lost, "the rival's write under ballot %d is lost", ballot);
}

/* --- The search ------------------------------------------------------------------------------- */

static void runs_expand(struct search *search, const void *state)
{
    const struct runs_bounds *bounds = search_bounds(search);
    const struct state *s = state;
    client_steps(search, s);
    if (s->proposal.puts != 0)
        arrive_step(search, s);
    if (bounds->has_rival && s->rival_ballots < RIVAL_BALLOTS && s->promise < COUNTER_MAX)
        rival_steps(search, s);

    /* A feed's fence is the first counter of a millisecond. */
    if (bounds->has_feed && s->cursor + COUNTERS_PER_MS < COUNTER_MAX) {
        struct state next = *s;
        next.cursor += COUNTERS_PER_MS;
        search_step(search, &next, "the feed's cursor reaches %d", next.cursor);
    }
}

static const char *runs_violation(const void *state)
{
    static const char *const descriptions[] = {
        [APPLIED_TWICE] = "a put is applied twice",
        [REORDERED] = "a put has replaced a later one",
        [CONDITION_IGNORED] = "a put is applied although its condition is false",
        [NOT_LOGGED] = "a put is applied without an audit entry",
        [VERSION_FALLS] = "a put's version is not above the one that it replaces",
        [BEHIND_CURSOR] = "a version appears at or below the feed's cursor"};
    const struct state *s = state;

    for (int put = 0; put < PUTS; put++) {
        enum outcome outcome = s->outcomes[put];
        if (outcome == IN_DOUBT)
            outcome = verdict_of(s, s->tokens[put]);
        if (outcome == ((s->applied & set_of(put)) != 0 ? NOT_APPLIED : APPLIED))
            return "a put has a false outcome or verdict";
    }
    if (s->rival_lost != 0 && verdict_of(s, s->rival_lost) == APPLIED)
        return "the rival has a false verdict";
    return descriptions[s->violation];
}

const struct model model_runs = {
    .name = "runs",
    .rules = "R8",
    .scenarios = runs_scenarios,
    .scenario_count = KHO_COUNT_OF(runs_scenarios),
    .clauses = runs_clauses,
    .clause_count = KHO_COUNT_OF(runs_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = runs_begin,
    .expand = runs_expand,
    .violation = runs_violation,
};
