/* eraser.c: chooses the officer's calls, and works out which values each receipt must cover.
 *
 * That does not depend on the keys that a receipt lists: every put that was acknowledged before the
 * erasure began counts. A put in doubt may take effect later, so it counts only if its version is
 * below that of the receipt's tombstone. No key is written again once its erasure was attempted.
 *
 * Some puts go to the collection's predecessor in the trash, which the same receipts must cover. At
 * the end, the ledger must suppress what the receipts cover, and nothing that was never erased. */
#include "tests/sim/privacy/eraser.h"

#include <internal/proto/erasure.h>
#include <internal/proto/map_grants.h>

#include "tests/sim/privacy/documents.h"
#include "tests/sim/privacy/erasure_check.h"
#include "tests/sim/workload/actions/faults_node.h"
#include "tests/sim/workload/actions/grants.h"

enum { PERSONS_MAX = 48, PERSON_KEYS = 4, RECEIPTS_MAX = 16, RECEIPTS_PER_ROUND = 4 };
enum { PERSONS_AT_START = 3, CALLS_PER_ROUND = 48, RECENT_PERSONS = 4 };
enum { CALM_DEADLINE_MS = 20000, CALM_TRIES = 40, VALUE_BYTES_MAX = 20000 };

struct put {
    uint32_t person, key;
    bool in_trash;
    enum kho_outcome outcome;
    struct kho_version version;
};

struct person {
    uint32_t targeted; /* a bit per key whose erasure was attempted */
    uint32_t erased;   /* a bit per key that a complete receipt covers */
};

struct receipt_state {
    uint32_t person, keys;     /* a bit per key */
    bool group;                /* the erasure names the group instead of the keys */
    const struct node *node;   /* the drained node that is erased instead, or NULL */
    struct kho_id incarnation; /* of that node */
    struct kho_receipt *receipt;
    bool complete;
    enum kho_erasure_wait wait; /* the highest of all nodes */
    char waits_for[KHO_PRINCIPAL_NAME_MAX + 1];
    int cause;
    struct erasure_start start;
};

enum action {
    ACTION_PUT,
    ACTION_DOCUMENT_PUT,
    ACTION_HOLD_PUT,
    ACTION_RECEIPT,
    ACTION_MAP_CHANGE,
    ACTION_OTHER
};

struct eraser {
    struct call_result result;
    struct workload *w;
    struct kho_random rng;
    struct fake_crypto credentials;
    struct sim_client *service, *admin;
    struct person persons[PERSONS_MAX];
    struct put puts[MARKERS_MAX]; /* by marker */
    struct receipt_state receipts[RECEIPTS_MAX];
    uint32_t person_count, put_count, receipt_count;
    uint32_t calls_left, receipts_left; /* in this round */
    uint32_t filled_hold;               /* the id of the legal hold, once it has its record */
    uint64_t documents;                 /* a bit per document that was stored */
    /* The call in flight, or the last one. */
    bool in_flight;
    enum action action;
    struct receipt_state *receipt;
    uint32_t first_put, filling_hold, document;
    int status;
};

static bool one_in(struct eraser *e, uint64_t n)
{
    return rng_below(&e->rng, n) == 0;
}

static const char *collection_of(bool in_trash)
{
    _Static_assert(CLUSTER_PERSONS_TRASHED == 4, "the name contains the id");
    return in_trash ? KHO_TRASH_PREFIX "4" : "persons";
}

static struct tracked_key key_of(uint32_t person, uint32_t key)
{
    struct tracked_key tracked = {.in_persons = true,
                                  .history_key = UINT32_MAX - person * PERSON_KEYS - key};
    tracked.len = (size_t)snprintf((char *)tracked.bytes, sizeof tracked.bytes, "person-%u%c%u",
                                   person, CLUSTER_SEPARATOR, key);
    return tracked;
}

static uint32_t recent_person(struct eraser *e)
{
    return e->person_count - 1 -
           (uint32_t)rng_below(&e->rng, kho_min(e->person_count, RECENT_PERSONS));
}

bool eraser_pick_key(struct workload *w, struct tracked_key *ret_key)
{
    struct eraser *e = w->eraser;
    if (e == NULL || e->person_count == 0)
        return false;
    *ret_key = key_of(recent_person(e), 0);
    return true;
}

/* --- Results ---------------------------------------------------------------------------------- */

/* A node that was undrained meanwhile may have stored new records. */
static void node_receipt_completed(struct eraser *e, const struct receipt_state *state,
                                   uint64_t epoch)
{
    const struct map *map = workload_newest_map(e->w);
    if (map != NULL && map->epoch == epoch &&
        kho_id_equal(&state->node->incarnation, &state->incarnation))
        erasure_check_empty(e->w, state->node);
}

/* A put in doubt is not checked, because it may have been attempted with several ballots. */
static void receipt_completed(struct eraser *e, const struct receipt_state *state,
                              const struct kho_receipt *receipt)
{
    struct workload *w = e->w;
    sim_trace(w->sim, "eraser: receipt %td is complete in epoch %llu", state - e->receipts,
              (unsigned long long)receipt->epoch);
    w->checked.receipts++;
    w->checked.receipts_in_faults += !w->faults_stopped;
    if (state->node != NULL) {
        node_receipt_completed(e, state, receipt->epoch);
        return;
    }
    e->persons[state->person].erased |= state->keys;
    for (uint32_t marker = 0; marker < e->put_count; marker++) {
        const struct put *put = &e->puts[marker];
        if (put->person == state->person && (state->keys >> put->key & 1) != 0 &&
            put->outcome == KHO_APPLIED)
            erasure_marker_erased(w, marker);
    }
    erasure_check_disks(w);
    erasure_count_skipped(w, &state->start);
}

static void receipt_take(struct eraser *e, struct call_result *result)
{
    struct kho_receipt *receipt = result->receipt;
    struct receipt_state *state = e->receipt;
    if (state->receipt == NULL) {
        e->receipt_count++;
        e->receipts_left--;
    }
    free(state->receipt);
    state->receipt = receipt;
    result->receipt = NULL;
    state->complete = receipt->state == KHO_RECEIPT_COMPLETE;
    state->wait = KHO_WAIT_NOTHING;
    for (size_t i = 0; i < receipt->node_count; i++) {
        const struct kho_receipt_node *node = &receipt->nodes[i];
        sim_trace(e->w->sim, "eraser: receipt %td needs %d from %s (%d)", state - e->receipts,
                  (int)node->wait, node->name, node->cause);
        if (node->wait <= state->wait)
            continue;
        state->wait = node->wait;
        state->cause = node->cause;
        memcpy(state->waits_for, node->name, sizeof state->waits_for);
    }
    if (state->complete)
        receipt_completed(e, state, receipt);
}

static void call_done(struct call_result *result, void *arg)
{
    struct eraser *e = arg;
    e->in_flight = false;
    e->status = result->status;
    e->w->admin_calls -= e->action == ACTION_MAP_CHANGE;
    for (size_t i = 0; e->action == ACTION_PUT && i < result->count; i++) {
        e->puts[e->first_put + i].outcome = result->results[i].outcome;
        e->puts[e->first_put + i].version = result->results[i].version;
    }
    if (e->action == ACTION_DOCUMENT_PUT && result->count == 1 && result->results[0].status == 0)
        e->documents |= UINT64_C(1) << e->document;
    if (e->action == ACTION_HOLD_PUT && result->count == 1 && result->results[0].status == 0)
        e->filled_hold = e->filling_hold;
    if (e->action == ACTION_RECEIPT && result->receipt != NULL && !e->w->sim->failed)
        receipt_take(e, result);
}

/* --- Calls ------------------------------------------------------------------------------------ */

static struct call_result *call_prepare(struct eraser *e, enum action action)
{
    call_result_fini(&e->result);
    e->result = (struct call_result){.on_done = call_done, .arg = e};
    e->action = action;
    return &e->result;
}

static void call_started(struct eraser *e, int rc)
{
    e->status = rc;
    e->in_flight = rc == 0;
    e->w->admin_calls += e->in_flight && e->action == ACTION_MAP_CHANGE;
    if (rc != 0 && rc != KHO_EBUSY)
        sim_fail(e->w->sim, "a call of the eraser is rejected with error %d", rc);
}

static uint32_t deadline_ms(const struct eraser *e)
{
    return e->w->faults_stopped ? CALM_DEADLINE_MS : e->w->plan.deadline_ms;
}

/* Waits for the call in flight, if there is one, and returns the status of the last call. */
static int call_wait(struct eraser *e)
{
    struct sim *sim = e->w->sim;
    if (e->in_flight && !sim_run(sim, sim->now_ns + 600 * SIM_S, &e->result.done))
        sim_fail(sim, "without faults, a call of the eraser does not complete");
    return e->status;
}

/* Writes the first key and some others of a person. Each value is a marker and repeated bytes. */
static void person_put(struct eraser *e, uint32_t person)
{
    struct tracked_key keys[PERSON_KEYS];
    struct kho_item items[PERSON_KEYS];
    uint8_t *values = malloc((size_t)PERSON_KEYS * VALUE_BYTES_MAX);
    size_t count = 0;
    bool in_trash = one_in(e, 3);
    KHO_ASSERT(values != NULL);
    e->first_put = e->put_count;
    for (uint32_t key = 0; key < PERSON_KEYS && e->put_count < MARKERS_MAX; key++) {
        if (key > 0 && one_in(e, 2))
            continue;
        uint8_t *value = values + count * VALUE_BYTES_MAX;
        size_t len = rng_between(&e->rng, MARKER_BYTES, one_in(e, 6) ? VALUE_BYTES_MAX : 600);
        memset(value, '.', len);
        uint32_t marker = erasure_marker_make(e->w, value);
        KHO_ASSERT(marker == e->put_count);
        e->puts[e->put_count++] = (struct put){
            .person = person, .key = key, .in_trash = in_trash, .outcome = KHO_IN_DOUBT};
        keys[count] = key_of(person, key);
        items[count] = (struct kho_item){
            .key = keys[count].bytes, .key_len = keys[count].len, .value = value, .value_len = len};
        sim_trace(e->w->sim, "eraser: puts value %u to key %u of person %u", marker, key, person);
        count++;
    }
    if (count > 0)
        call_started(e, submit_records(call_prepare(e, ACTION_PUT), e->admin, CLIENT_PUT,
                                       collection_of(in_trash), items, count, deadline_ms(e)));
    free(values);
}

static void document_write(struct eraser *e, uint32_t number)
{
    e->document = number;
    sim_trace(e->w->sim, "eraser: puts document %u", number);
    call_started(
        e, document_put(call_prepare(e, ACTION_DOCUMENT_PUT), e->admin, number, deadline_ms(e)));
}

static void erasure_submit(struct eraser *e, struct kho_erasure *erasure,
                           struct receipt_state *state)
{
    bool by_admin = erasure->node != NULL || one_in(e, 3);
    erasure->flags |= by_admin ? KHO_ERASE_NOW : 0;
    e->receipt = state;
    call_started(e, submit_erase(call_prepare(e, ACTION_RECEIPT), by_admin ? e->admin : e->service,
                                 erasure, deadline_ms(e)));
}

/* Starts the erasure of a person, or repeats it. */
static void person_submit(struct eraser *e, struct receipt_state *state)
{
    struct tracked_key keys[PERSON_KEYS];
    struct kho_item items[PERSON_KEYS];
    struct kho_erasure erasure = {.collection = "persons",
                                  .items = items,
                                  .flags = KHO_ERASE_ACCEPT_ABSENT |
                                           (state->group ? KHO_ERASE_GROUPS : 0u)};
    for (uint32_t key = 0; key < (state->group ? 1 : PERSON_KEYS); key++) {
        keys[key] = key_of(state->person, key);
        if ((state->keys >> key & 1) != 0)
            items[erasure.count++] =
                (struct kho_item){.key = keys[key].bytes, .key_len = keys[key].len};
    }
    sim_trace(e->w->sim, "eraser: erases %s %#x of person %u with receipt %td",
              state->group ? "the group" : "the keys", state->keys, state->person,
              state - e->receipts);
    erasure_submit(e, &erasure, state);
}

/* Erases a person's group, or its first key and some others. */
static void person_erase(struct eraser *e, uint32_t person)
{
    struct receipt_state *state = &e->receipts[e->receipt_count];
    bool group = one_in(e, 2);
    uint32_t mask =
        (group ? (1u << PERSON_KEYS) - 1 : (uint32_t)rng_below(&e->rng, 1u << PERSON_KEYS)) | 1;
    *state = (struct receipt_state){.person = person, .keys = mask, .group = group};
    e->persons[person].targeted |= mask;
    erasure_note_start(e->w, &state->start);
    person_submit(e, state);
}

/* Erases a node that drains and has no partitions left, if there is one. */
static void drained_node_erase(struct eraser *e, const struct map *map)
{
    for (uint32_t i = 0; i < map->node_count && map->partitions_rebalancing == 0; i++) {
        struct map_node entry;
        map_node(map, i, &entry);
        if (entry.state != MAP_NODE_DRAINING)
            continue;
        sim_trace(e->w->sim, "eraser: erases the node %s with receipt %u", entry.name,
                  e->receipt_count);
        struct receipt_state *state = &e->receipts[e->receipt_count];
        *state = (struct receipt_state){.node = workload_node_at(e->w, map, i),
                                        .incarnation = entry.incarnation};
        erasure_submit(e, &(struct kho_erasure){.node = entry.name}, state);
        return;
    }
}

static void receipt_advance(struct eraser *e, struct receipt_state *state, bool by_admin)
{
    e->receipt = state;
    call_started(e, submit_receipt_advance(call_prepare(e, ACTION_RECEIPT),
                                           by_admin || state->node != NULL ? e->admin : e->service,
                                           state->receipt, by_admin ? KHO_ERASE_NOW : 0,
                                           deadline_ms(e)));
}

static void lost_declare_destroyed(struct eraser *e, const struct kho_receipt_node *lost)
{
    struct kho_security_change change = {.action = KHO_SECURITY_DESTROYED};
    struct kho_id incarnation;
    sim_trace(e->w->sim, "eraser: declares a data directory destroyed");
    memcpy(change.incarnation, lost->incarnation, sizeof change.incarnation);
    memcpy(incarnation.bytes, lost->incarnation, sizeof incarnation.bytes);
    erasure_declare_destroyed(e->w, &incarnation);
    e->w->checked.destroyed++;
    call_started(e, submit_security_change(call_prepare(e, ACTION_MAP_CHANGE), e->admin, &change,
                                           deadline_ms(e)));
}

/* --- The legal hold --------------------------------------------------------------------------- */

static const struct kho_item held_item = {.key = ERASER_HELD_KEY,
                                          .key_len = sizeof ERASER_HELD_KEY - 1,
                                          .value = "evidence",
                                          .value_len = 8};

bool eraser_find_hold(const struct map *map, struct map_collection *ret_hold)
{
    int index = map != NULL ? map_collection_by_name(map, ERASER_HOLD) : -1;
    if (index >= 0)
        map_collection(map, (uint32_t)index, ret_hold);
    return index >= 0;
}

static bool hold_is_sealed(const struct map *map)
{
    struct map_collection hold;
    return eraser_find_hold(map, &hold) && map_collection_is_sealed(&hold);
}

/* Takes the next step towards a sealed hold, on which the hostile client has every right. */
static void hold_advance(struct eraser *e, const struct map *map)
{
    struct map_collection hold, persons;
    struct kho_collection_info settings = {
        .name = ERASER_HOLD, .separator = CLUSTER_SEPARATOR, .kind = KHO_COLLECTION_HOLD};
    sim_trace(e->w->sim, "eraser: continues to place the legal hold");
    if (!eraser_find_hold(map, &hold)) {
        map_collection(map, (uint32_t)map_collection_by_id(map, CLUSTER_PERSONS), &persons);
        settings.state = KHO_COLLECTION_FILLING;
        settings.dataset = persons.dataset;
        call_started(e, submit_collection_create_with(call_prepare(e, ACTION_MAP_CHANGE), e->admin,
                                                      &settings, deadline_ms(e)));
    } else if (e->filled_hold != hold.id) {
        e->filling_hold = hold.id;
        call_started(e, submit_records(call_prepare(e, ACTION_HOLD_PUT), e->admin, CLIENT_PUT,
                                       ERASER_HOLD, &held_item, 1, deadline_ms(e)));
    } else if (map_granted(map, SPY_SERVICE, 0, hold.id, 0) == 0) {
        const struct kho_security_change change = {
            .action = KHO_SECURITY_GRANT,
            .grant = {SPY_SERVICE, SPY_PURPOSE, hold.id, KHO_RIGHTS_ALL, FAKE_FOREVER_S}};
        call_started(e, submit_security_change(call_prepare(e, ACTION_MAP_CHANGE), e->admin,
                                               &change, deadline_ms(e)));
    } else {
        sim_fault(e->w->sim, SIM_FAULT_legal_hold);
        call_started(e, submit_collection_set(call_prepare(e, ACTION_MAP_CHANGE), e->admin,
                                              &settings, KHO_SET_STATE, deadline_ms(e)));
    }
}

static void hold_check(struct eraser *e)
{
    const struct kho_item item = {.key = held_item.key, .key_len = held_item.key_len};
    call_started(e, submit_records(call_prepare(e, ACTION_OTHER), e->admin, CLIENT_GET, ERASER_HOLD,
                                   &item, 1, CALM_DEADLINE_MS));
    (void)call_wait(e);
    const struct kho_result *r = e->result.count == 1 ? &e->result.results[0] : NULL;
    if (r == NULL || r->status != 0 || r->value_len != held_item.value_len ||
        memcmp(r->value, held_item.value, r->value_len) != 0)
        sim_fail(e->w->sim, "the legal hold has lost its record (status %d)",
                 r != NULL ? r->status : e->status);
}

/* --- While faults are injected ---------------------------------------------------------------- */

/* Returns a random open receipt, or NULL. */
static struct receipt_state *open_receipt_pick(struct eraser *e)
{
    struct receipt_state *picked = NULL;
    for (uint32_t i = 0, count = 0; i < e->receipt_count; i++)
        if (!e->receipts[i].complete && one_in(e, ++count))
            picked = &e->receipts[i];
    return picked;
}

static void call_choose(struct eraser *e, const struct map *map)
{
    struct workload *w = e->w;
    struct receipt_state *open = open_receipt_pick(e);
    uint32_t person = e->person_count > 0 ? recent_person(e) : 0;
    bool may_change_map = w->admin_calls <= w->plan.admin_calls_max;
    bool may_erase = e->receipts_left > 0 && e->receipt_count < RECEIPTS_MAX && e->person_count > 0;
    if (may_change_map && w->injectors[SIM_FAULT_legal_hold].enabled && !hold_is_sealed(map) &&
        one_in(e, 2)) {
        hold_advance(e, map);
    } else if (may_change_map && open != NULL && open->wait == KHO_WAIT_LOST_DIRECTORY &&
               one_in(e, 3)) {
        lost_declare_destroyed(e, &open->receipt->nodes[open->receipt->node_count - 1]);
    } else if (open != NULL && !one_in(e, 3)) {
        receipt_advance(e, open, one_in(e, 3));
    } else if (may_erase && one_in(e, 3)) {
        drained_node_erase(e, map);
    } else if (may_erase && e->persons[person].erased == 0 && one_in(e, 2)) {
        person_erase(e, person);
    } else if (w->cluster->options.has_documents && one_in(e, 3)) {
        document_write(e, (uint32_t)rng_below(&e->rng, DOCUMENTS));
    } else if (e->person_count > 0 && e->persons[person].targeted == 0) {
        person_put(e, person);
    } else if (e->person_count < PERSONS_MAX && one_in(e, 2)) {
        person_put(e, e->person_count++);
    }
}

static void call_next(void *owner, uint64_t round)
{
    struct eraser *e = owner;
    struct workload *w = e->w;
    const struct map *map = workload_newest_map(w);
    if (w->faults_stopped || w->round != round || e->calls_left == 0)
        return;
    if (!e->in_flight && map != NULL) {
        call_choose(e, map);
        e->calls_left -= e->in_flight;
    }
    sim_after(w->sim,
              5 * SIM_MS + rng_below(&e->rng, 2 * workload_round_ns(w) / CALLS_PER_ROUND + 1),
              call_next, e, round);
}

/* Writes all documents, with a few persons among them. Some segments then hold only documents. */
static void documents_fill(struct eraser *e)
{
    for (uint32_t number = 0; number < DOCUMENTS && !e->w->sim->failed; number++) {
        document_write(e, number);
        (void)call_wait(e);
        if (e->person_count < PERSONS_AT_START && one_in(e, DOCUMENTS / 2)) {
            person_put(e, e->person_count++);
            (void)call_wait(e);
        }
    }
}

void eraser_round_begin(struct workload *w)
{
    struct eraser *e = w->eraser;
    if (w->cluster->options.has_documents && w->round == 0 && workload_newest_map(w) != NULL)
        documents_fill(e);
    for (int i = 0;
         i < PERSONS_AT_START && e->person_count < PERSONS_MAX && workload_newest_map(w) != NULL;
         i++) {
        person_put(e, e->person_count++);
        (void)call_wait(e);
    }
    e->calls_left = CALLS_PER_ROUND;
    e->receipts_left = RECEIPTS_PER_ROUND;
    sim_after(w->sim, 1, call_next, e, w->round + 1);
}

/* --- Without faults --------------------------------------------------------------------------- */

void eraser_settle(struct workload *w)
{
    (void)call_wait(w->eraser);
}

/* The receipt of a node cannot complete once that node has been undrained, removed or wiped. */
static bool must_complete(const struct eraser *e, const struct receipt_state *state)
{
    const struct map *map = workload_newest_map(e->w);
    int index = state->node != NULL ? map_node_by_incarnation(map, &state->incarnation) : -1;
    struct map_node entry = {0};
    if (index >= 0)
        map_node(map, (uint32_t)index, &entry);
    return !state->complete &&
           (state->node == NULL || (index >= 0 && entry.state == MAP_NODE_DRAINING));
}

/* Returns true if enough nodes of the newest map have signed the receipt (R14.9). */
static bool majority_has_signed(const struct eraser *e, const struct kho_receipt *receipt)
{
    const struct map *map = workload_newest_map(e->w);
    uint32_t nodes = 0, signers = 0;
    for (size_t i = 0; i < receipt->node_count; i++) {
        struct kho_id incarnation;
        memcpy(incarnation.bytes, receipt->nodes[i].incarnation, sizeof incarnation.bytes);
        nodes += receipt->nodes[i].wait != KHO_WAIT_LOST_DIRECTORY;
        signers +=
            receipt->nodes[i].time_ms != 0 && map_node_by_incarnation(map, &incarnation) >= 0;
    }
    return signers > kho_min(nodes, map->node_count) / 2 && signers >= 2;
}

/* Does what the receipt asks for, as its owner would. Nobody asks for an immediate recompaction. */
static void receipt_finish(struct eraser *e, struct receipt_state *state)
{
    struct workload *w = e->w;
    int status = 0;
    for (uint64_t tries = 0; must_complete(e, state) && !w->sim->failed; tries++) {
        if (tries == CALM_TRIES) {
            sim_fail(w->sim,
                     "without faults, receipt %td stays open (status %d): it needs %d from %s (%d)",
                     state - e->receipts, status, (int)state->wait, state->waits_for, state->cause);
            return;
        }
        cluster_run(w->cluster, tries * tries * 50 * SIM_MS);
        receipt_advance(e, state, false);
        status = call_wait(e);
        if (status == KHO_ERECEIPT && !majority_has_signed(e, state->receipt)) {
            person_submit(e, state);
            status = call_wait(e);
        }
        for (size_t i = 0; i < state->receipt->node_count; i++) {
            if (state->receipt->nodes[i].wait != KHO_WAIT_LOST_DIRECTORY)
                continue;
            lost_declare_destroyed(e, &state->receipt->nodes[i]);
            (void)call_wait(e);
        }
        if (!state->complete && tries % 4 == 3) {
            call_started(e, submit_repair(call_prepare(e, ACTION_OTHER), e->admin, NULL));
            (void)call_wait(e);
            nodes_remove_stray_files(w);
        }
    }
}

/* Checks a key whose erasure was never attempted, unless its last put is in doubt. */
static void kept_key_check(struct eraser *e, uint32_t marker)
{
    const struct put *put = &e->puts[marker];
    if (put->outcome != KHO_APPLIED || (e->persons[put->person].targeted >> put->key & 1) != 0)
        return;
    for (uint32_t i = 0; i < e->put_count; i++)
        if (e->puts[i].person == put->person && e->puts[i].key == put->key &&
            e->puts[i].in_trash == put->in_trash &&
            (e->puts[i].outcome == KHO_IN_DOUBT ||
             (i > marker && e->puts[i].outcome == KHO_APPLIED)))
            return;
    struct tracked_key key = key_of(put->person, put->key);
    const struct kho_item item = {.key = key.bytes, .key_len = key.len};
    call_started(e, submit_records(call_prepare(e, ACTION_OTHER), e->admin, CLIENT_GET,
                                   collection_of(put->in_trash), &item, 1, CALM_DEADLINE_MS));
    (void)call_wait(e);
    const struct kho_result *r = e->result.count == 1 ? &e->result.results[0] : NULL;
    if (r == NULL || r->status != 0 || r->value_len < MARKER_BYTES ||
        erasure_marker_at(e->w, r->value) != marker)
        sim_fail(e->w->sim,
                 "key %u of person %u was not erased, but has lost its value %u (status %d)",
                 put->key, put->person, marker, r != NULL ? r->status : e->status);
}

/* Marks the puts that the entry in this record of the ledger suppresses. */
static void entry_apply(struct eraser *e, const struct kho_result *record, bool *suppressed)
{
    struct ledger_entry entry;
    if (record->status != 0 || !ledger_entry_decode(record->key, record->key_len, &entry)) {
        sim_fail(e->w->sim, "the ledger has a record that is no entry (status %d)", record->status);
        return;
    }
    for (uint32_t marker = 0; marker < e->put_count; marker++) {
        const struct put *put = &e->puts[marker];
        struct tracked_key key = key_of(put->person, put->key);
        struct version version = {put->version.counter, put->version.writer};
        struct ledger_entry own = ledger_entry_of(entry.separator, key.bytes, key.len, version);
        suppressed[marker] |= memcmp(own.subject, entry.subject, sizeof own.subject) == 0 &&
                              version_compare(version, entry.version) < 0;
    }
}

/* Reads the ledger, if the map has one, and marks the puts that it suppresses. */
static void ledger_read(struct eraser *e, bool *suppressed)
{
    const struct map *map = workload_newest_map(e->w);
    struct map_collection ledger = {0};
    struct kho_cursor cursor = {{0}};
    for (uint32_t i = 0; i < map->collection_count && ledger.kind != KHO_COLLECTION_LEDGER; i++)
        map_collection(map, i, &ledger);
    for (bool done = ledger.kind != KHO_COLLECTION_LEDGER; !done && !e->w->sim->failed;) {
        call_started(e, submit_list(call_prepare(e, ACTION_OTHER), e->admin, ledger.name, &cursor,
                                    1000, 0, CALM_DEADLINE_MS));
        if (call_wait(e) != 0)
            sim_fail(e->w->sim, "without faults, the ledger cannot be read (status %d)", e->status);
        for (size_t i = 0; i < e->result.count; i++)
            entry_apply(e, &e->result.results[i], suppressed);
        cursor = e->result.next_cursor;
        done = e->result.list_done;
    }
}

/* A backup never has the records of the trash, so their versions need not be suppressed. */
static void ledger_check(struct eraser *e)
{
    bool suppressed[MARKERS_MAX] = {false};
    ledger_read(e, suppressed);
    for (uint32_t marker = 0; marker < e->put_count && !e->w->sim->failed; marker++) {
        const struct put *put = &e->puts[marker];
        const struct person *person = &e->persons[put->person];
        if (suppressed[marker] && (person->targeted >> put->key & 1) == 0)
            sim_fail(e->w->sim, "the ledger suppresses the value %u, which nobody erased", marker);
        if (!suppressed[marker] && (person->erased >> put->key & 1) != 0 &&
            put->outcome == KHO_APPLIED && !put->in_trash)
            sim_fail(e->w->sim, "a receipt covers the value %u, but the ledger does not", marker);
    }
}

void eraser_verdict(struct workload *w)
{
    struct eraser *e = w->eraser;
    sim_client_restart_as(e->admin, e->admin->crypto); /* all nodes of its map may have left */
    sim_client_restart_as(e->service, e->service->crypto);
    for (uint32_t i = 0; i < e->receipt_count; i++)
        receipt_finish(e, &e->receipts[i]);
    if (!w->sim->failed)
        erasure_check_disks(w);
    /* The one permitted kind of loss (ledger.h) may have hit any record. */
    for (uint32_t marker = 0;
         marker < e->put_count && w->checked.window_hits == 0 && !w->sim->failed; marker++)
        kept_key_check(e, marker);
    if (w->checked.window_hits == 0 && !w->sim->failed && hold_is_sealed(workload_newest_map(w)))
        hold_check(e);
    if (w->checked.window_hits == 0 && !w->sim->failed)
        ledger_check(e);
    if (w->checked.window_hits == 0 && !w->sim->failed && e->documents != 0)
        documents_check(w, e->admin, e->documents, CALM_DEADLINE_MS);
}

void eraser_create(struct workload *w)
{
    struct eraser *e = w->eraser = calloc(1, sizeof *e);
    KHO_ASSERT(e != NULL);
    e->w = w;
    sim_rng(w->sim, "eraser", 0, &e->rng);
    fake_crypto_init(&e->credentials, KHO_ROLE_SERVICE, ERASER_SERVICE, 0);
    e->admin = &w->cluster->clients[cluster_client_add(w->cluster)];
    e->service = &w->cluster->clients[cluster_client_add(w->cluster)];
    sim_client_restart_as(e->service, &e->credentials.crypto);
}

void eraser_destroy(struct eraser *e)
{
    if (e == NULL)
        return;
    call_result_fini(&e->result);
    for (uint32_t i = 0; i < e->receipt_count; i++)
        free(e->receipts[i].receipt);
    free(e);
}
