/* relay.c: models one worker's writes of one key through host relays that die or are late, and its
 * fallback to a client of its own (R19).
 *
 * A *client* is the first relay, the second one, or the worker's own. Each takes its steps at any
 * time, so a stopped relay is one that takes none for a while. It may resume after the worker has
 * left it. The worker may give a write up at any time, as at a deadline or a cancellation.
 *
 * The key is one register with a promise, because ballots.c covers the replicas. A client works on
 * its writes in order. A proposal that it has sent can arrive after its death. An erasure is a
 * write that can be revoked only until it has begun. A retry with a token is no step, because it
 * stores nothing above the version that the token names (R8).
 *
 * The implementation is in client/lib/api/queue_relay.c and client/lib/host_relay/. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { WRITES = 3, BALLOTS_MAX = 5 };
enum client { FIRST_RELAY, SECOND_RELAY, OWN_CLIENT, CLIENTS };
enum ticket { UNSENT, SENT, APPLIED, NOT_APPLIED, IN_DOUBT };
enum call_step { NO_CALL, QUEUED, PREPARING, NOTING, PROPOSING, STORED, FAILED };

enum relay_clause { NOTES, REVOKES, ONCE, PASSED, OLDEST_FIRST, DEADLINE, AWAITS_ERASURE };

static const struct clause relay_clauses[] = {
    [NOTES] = {"notes", "a relay notes a proposal in the journal before it sends it", "puts", NULL},
    [REVOKES] = {"revokes", "a relay proposes no write that the worker has revoked", "puts", NULL},
    [ONCE] = {"once", "a write that may have been proposed is not repeated", "puts", NULL},
    [PASSED] = {"passed", "a write is not repeated if a later one may be stored", "puts", NULL},
    [OLDEST_FIRST] = {"oldest-first", "the next client gets the writes in order", "puts", NULL},
    [DEADLINE] = {"deadline", "a relay draws no ballot after a call's deadline", "erasure", NULL},
    [AWAITS_ERASURE] = {"awaits-erasure",
                        "a worker leaves a living relay only after its erasure's deadline",
                        "erasure", NULL},
};

static const bool begins_with_erasure[] = {false, true};

static const struct scenario relay_scenarios[] = {
    {"puts", "three puts, two relays and the fallback", &begins_with_erasure[false]},
    {"erasure", "the same, but the first write is an erasure", &begins_with_erasure[true]},
};

struct call {
    uint8_t step, ballot;
};

struct state {
    uint8_t promise;
    uint8_t stored[WRITES]; /* how often the key has got each write */
    bool is_reordered;

    struct call calls[CLIENTS][WRITES];
    bool is_dead[CLIENTS];

    uint8_t client;  /* the one that the worker uses */
    uint8_t written; /* the number of the latest write that may have been stored, plus 1 */
    uint8_t tickets[WRITES];
    bool has_note[WRITES];
    bool has_erasure;
    bool erasure_is_sent; /* the current relay has it, and has not responded */
    bool erasure_is_overdue;
};

static bool is_erasure(const struct state *s, int write)
{
    return s->has_erasure && write == 0;
}

static void relay_begin(void *state, const void *bounds)
{
    ((struct state *)state)->has_erasure = *(const bool *)bounds;
}

/* --- The clients ------------------------------------------------------------------------------ */

static void erasure_begin(struct search *search, const struct state *s, int client, int write)
{
    struct state next = *s;
    bool refrains = s->client != client && search_enabled(search, REVOKES);
    next.calls[client][write].step = refrains ? FAILED : PREPARING;
    search_step(search, &next, "client %d %s the erasure", client, refrains ? "drops" : "begins");
}

static void call_prepare(struct search *search, const struct state *s, int client, int write)
{
    struct state next = *s;
    next.calls[client][write].step = FAILED;
    search_step(search, &next, "client %d fails write %d, as in an outage", client, write);

    bool is_overdue = is_erasure(s, write) && s->erasure_is_overdue;
    if (s->promise == BALLOTS_MAX || (is_overdue && search_enabled(search, DEADLINE)))
        return;
    next = *s;
    next.calls[client][write] = (struct call){NOTING, ++next.promise};
    search_step(search, &next, "client %d gets a promise for write %d", client, write);
}

static void call_note(struct search *search, const struct state *s, int client, int write)
{
    struct state next = *s;
    bool has_slot = client != OWN_CLIENT && !is_erasure(s, write);
    bool is_revoked = has_slot && (s->client != client || s->tickets[write] != SENT);
    bool refrains = is_revoked && search_enabled(search, REVOKES);

    next.calls[client][write].step = refrains ? FAILED : PROPOSING;
    if (has_slot && !is_revoked && search_enabled(search, NOTES))
        next.has_note[write] = true;
    search_step(search, &next, "client %d %s write %d", client, refrains ? "drops" : "proposes",
                write);
}

static void proposal_arrive(struct search *search, const struct state *s, int client, int write)
{
    struct state next = *s;
    bool is_stored = s->calls[client][write].ballot == s->promise;
    next.calls[client][write] = (struct call){is_stored ? STORED : PREPARING, 0};
    next.stored[write] += is_stored;
    for (int later = write + 1; later < WRITES; later++)
        next.is_reordered |= is_stored && s->stored[later] > 0;
    search_step(search, &next, "the key %s write %d of client %d", is_stored ? "gets" : "refuses",
                write, client);
}

static void client_expand(struct search *search, const struct state *s, int client)
{
    int write = 0;
    const struct call *calls = s->calls[client];
    while (write < WRITES && (calls[write].step == NO_CALL || calls[write].step >= STORED))
        write++;
    if (write == WRITES)
        return;

    if (calls[write].step == PROPOSING)
        proposal_arrive(search, s, client, write);
    else if (calls[write].step == QUEUED && !s->is_dead[client])
        erasure_begin(search, s, client, write);
    else if (calls[write].step == NOTING && !s->is_dead[client])
        call_note(search, s, client, write);
    else if (!s->is_dead[client])
        call_prepare(search, s, client, write);
}

/* --- The worker ------------------------------------------------------------------------------- */

/* Ends a write that a relay has, with the outcome that the journal shows. */
static void write_revoke(struct state *s, int write)
{
    bool may_be_stored = s->has_note[write] || is_erasure(s, write);
    s->tickets[write] = may_be_stored ? IN_DOUBT : NOT_APPLIED;
    s->has_note[write] = false;
    if (may_be_stored)
        s->written = (uint8_t)kho_max(s->written, write + 1);
}

static void write_send(struct search *search, const struct state *s, int write)
{
    struct state next = *s;
    next.tickets[write] = SENT;
    next.calls[s->client][write].step = is_erasure(s, write) ? QUEUED : PREPARING;
    next.erasure_is_sent |= is_erasure(s, write);
    search_step(search, &next, "the worker gives write %d to client %d", write, s->client);
}

static void response_receive(struct search *search, const struct state *s, int write)
{
    struct state next = *s;
    next.tickets[write] = s->calls[s->client][write].step == STORED ? APPLIED : NOT_APPLIED;
    next.has_note[write] = false;
    next.written = (uint8_t)kho_max(s->written, write + 1);
    next.erasure_is_sent &= !is_erasure(s, write);
    search_step(search, &next, "the worker gets the response to write %d", write);
}

/* Leaves the current relay for `client`, and decides which writes are repeated there. */
static void relay_leave(struct search *search, const struct state *s, enum client client)
{
    struct state next = *s;
    for (int write = WRITES - 1; write >= 0; write--) {
        if (s->tickets[write] != SENT)
            continue;
        if (s->calls[s->client][write].step == QUEUED) {
            next.tickets[write] = UNSENT;
            continue;
        }
        bool is_passed = next.written > write && search_enabled(search, PASSED);
        write_revoke(&next, write);
        bool is_spent = next.tickets[write] == IN_DOUBT && search_enabled(search, ONCE);
        if (!is_passed && !is_spent)
            next.tickets[write] = UNSENT;
    }

    next.client = (uint8_t)client;
    next.erasure_is_sent = false;
    search_step(search, &next, "the worker changes over to client %d", client);
}

static void worker_expand(struct search *search, const struct state *s)
{
    bool may_send = true;
    for (int write = 0; write < WRITES; write++) {
        if (s->tickets[write] == UNSENT && may_send) {
            write_send(search, s, write);
            may_send = !search_enabled(search, OLDEST_FIRST);
        }
        if (s->tickets[write] == SENT && s->calls[s->client][write].step >= STORED)
            response_receive(search, s, write);
        if (s->tickets[write] == SENT && s->client != OWN_CLIENT) {
            struct state next = *s;
            write_revoke(&next, write);
            search_step(search, &next, "the worker gives write %d up", write);
        }
    }
    if (s->client == OWN_CLIENT)
        return;

    bool is_dead = s->is_dead[s->client];
    bool has_begun = s->erasure_is_sent && s->calls[s->client][0].step != QUEUED;
    bool may_be_erasing = !is_dead && has_begun && !s->erasure_is_overdue;
    if (is_dead && s->client == FIRST_RELAY)
        relay_leave(search, s, SECOND_RELAY);
    if (!may_be_erasing || !search_enabled(search, AWAITS_ERASURE))
        relay_leave(search, s, OWN_CLIENT);
}

/* --- The search ------------------------------------------------------------------------------- */

static void relay_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    worker_expand(search, s);
    for (int client = 0; client < CLIENTS; client++)
        client_expand(search, s, client);

    if (s->client != OWN_CLIENT && !s->is_dead[s->client]) {
        struct state next = *s;
        next.is_dead[s->client] = true;
        search_step(search, &next, "client %d dies", s->client);
    }
    if (s->erasure_is_sent && !s->erasure_is_overdue) {
        struct state next = *s;
        next.erasure_is_overdue = true;
        search_step(search, &next, "the erasure's deadline passes");
    }
}

static const char *relay_violation(const void *state)
{
    const struct state *s = state;
    for (int write = 0; write < WRITES; write++) {
        if (s->stored[write] > 1)
            return "a write is stored twice";
        if (s->stored[write] > 0 && s->tickets[write] == NOT_APPLIED)
            return "a write is stored, but was reported as not applied";
    }
    return s->is_reordered ? "a write has replaced a later one" : NULL;
}

const struct model model_relay = {
    .name = "relay",
    .rules = "R19",
    .scenarios = relay_scenarios,
    .scenario_count = KHO_COUNT_OF(relay_scenarios),
    .clauses = relay_clauses,
    .clause_count = KHO_COUNT_OF(relay_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = relay_begin,
    .expand = relay_expand,
    .violation = relay_violation,
};
