/* calls.c: makes clients put, delete, append, get and stat in batches, and records the results in
 * the history.
 *
 * Some puts and deletes have conditions. Most of them expect the version that a client has seen
 * last, as in a read-modify-write. In a race, all clients make such a call at once, with the same
 * keys and conditions. In a copying run, every write to "records" instead uses KHO_IF_NEWER with a
 * version of its own.
 *
 * Some conditional puts use KHO_IF_VERSION_KEEP_AGE. Its users write the value back unchanged, but
 * the workload writes a new one, so that a read shows whether the write was applied. All such
 * writes on one version get the same next version, so they must have the same value. They are
 * therefore one operation of the history, which the rivals in a race share. */
#include "tests/sim/workload/actions/calls.h"

#include <internal/proto/key.h>

#include "tests/sim/check/access_check.h"
#include "tests/sim/check/versions.h"
#include "tests/sim/workload/actions/listing.h"

enum { CALM_RACES = 4, CALM_DEADLINE_MS = 20000, STALE_DEPTH_MAX = 20 };

struct ticket_item {
    size_t tracked; /* index in tracked_keys; SIZE_MAX for an append whose key is not known yet */
    uint32_t history_key;
    size_t op;
    uint64_t value;
    struct kho_token token;
    bool is_retry; /* this is a retry with the token */
};

struct ticket {
    struct call_result result;
    struct workload *w;
    uint32_t client;
    enum client_verb verb;
    size_t count;
    uint32_t deadline_ms;
    bool is_rival; /* it races with another ticket, and does not lead to its client's next call */
    bool is_calm;  /* there are no faults, so its writes must not fail */
    struct ticket_item items[WORKLOAD_BATCH_MAX];
};

/* --- Values ----------------------------------------------------------------------------------- */

static uint64_t mix(uint64_t id)
{
    return kho_splitmix(&id);
}

uint8_t *value_make(const struct workload *w, uint64_t id, size_t *ret_len)
{
    uint64_t random_number = mix(id ^ w->sim->seed);
    uint64_t max = w->plan.churn              ? w->plan.value_max
                   : random_number % 100 < 70 ? 400
                   : random_number % 100 < 95 ? 8000
                                              : w->plan.value_max;
    size_t len = 8 + (size_t)((random_number >> 8) % kho_max(kho_min(max, w->plan.value_max), 1));
    uint8_t *bytes = malloc(len);
    KHO_ASSERT(bytes != NULL);
    kho_store64(bytes, id);
    /* The number of random bytes per 128 bytes. A fully random value does not compress, a
     * half-random one still fills frames when compressed, and one without random bytes shrinks to
     * almost nothing. */
    size_t random_bytes = (random_number & 128) == 0 ? 0 : (random_number & 64) != 0 ? 128 : 64;
    const uint64_t text = 0x206f686b206f686bull + (id & 1) * 0x0101010101010101ull; /* "kho kho " */
    uint64_t state = id;
    for (size_t i = 8; i < len; i += 8) {
        uint64_t random = random_bytes > 0 ? kho_splitmix(&state) : 0;
        uint8_t word[8];
        kho_store64(word, i % 128 < random_bytes ? random : text);
        if (len - i >= sizeof word) /* a constant size compiles to one move instead of a call */
            memcpy(bytes + i, word, sizeof word);
        else
            memcpy(bytes + i, word, len - i);
    }
    *ret_len = len;
    return bytes;
}

static uint64_t value_new(struct workload *w)
{
    if (w->value_count == w->value_capacity) {
        w->value_capacity = w->value_capacity * 2 + 256;
        w->value_hashes = realloc(w->value_hashes, w->value_capacity * sizeof *w->value_hashes);
        KHO_ASSERT(w->value_hashes != NULL);
        if (w->value_count == 0) {
            memset(&w->value_hashes[0], 0, sizeof w->value_hashes[0]);
            w->value_count = 1; /* id 0 means no record */
        }
    }
    uint64_t id = w->value_count++;
    size_t len;
    uint8_t *bytes = value_make(w, id, &len);
    w->value_hashes[id] = content_hash(bytes, len);
    free(bytes);
    return id;
}

uint64_t value_check(struct workload *w, const struct tracked_key *tracked, const uint8_t *bytes,
                     size_t len)
{
    uint64_t id = len >= 8 ? kho_load64(bytes) : 0;
    bool valid = false;
    if (id > 0 && id < w->value_count) {
        size_t expected_len;
        uint8_t *expected = value_make(w, id, &expected_len);
        valid = expected_len == len && memcmp(expected, bytes, len) == 0;
        free(expected);
    }
    if (!valid) {
        sim_fail(w->sim, "key %u: a value of %zu bytes was read that was never written",
                 tracked->history_key, len);
        return 0;
    }
    return id;
}

/* Every second value expires, but long after the end of any run. */
static uint32_t expiry_of(uint64_t value)
{
    return value % 2 == 1 ? UINT32_MAX - (uint32_t)value : 0;
}

void expiry_check(struct workload *w, const struct tracked_key *tracked, uint64_t value,
                  const struct kho_result *r)
{
    if (r->expires_s != expiry_of(value))
        sim_fail(w->sim, "key %u: value %llu was read with the wrong expiry time %u",
                 tracked->history_key, (unsigned long long)value, r->expires_s);
}

static uint64_t value_by_hash(struct workload *w, const uint8_t *hash)
{
    for (uint64_t id = 1; id < w->value_count; id++)
        if (memcmp(w->value_hashes[id].bytes, hash, 16) == 0)
            return id;
    return 0;
}

/* --- Results ---------------------------------------------------------------------------------- */

static struct version version_of(const struct kho_result *r)
{
    return (struct version){.counter = r->version.counter, .writer = r->version.writer};
}

void record_read_result(struct workload *w, const struct tracked_key *tracked, size_t op,
                        const struct kho_result *r, bool stat)
{
    uint64_t value = 0;
    if (r->status != 0 && r->status != KHO_ENOTFOUND) {
        w->ops_failed++;
        w->reads_damaged += r->status == KHO_EDAMAGED;
        history_end(&w->history, op, HISTORY_NO_EFFECT, 0, (struct version){0});
        return;
    }
    if (r->status == 0 && !stat) {
        if (r->value == NULL) {
            sim_fail(w->sim, "key %u: get returned no value", tracked->history_key);
            return;
        }
        value = value_check(w, tracked, r->value, r->value_len);
        if (value != 0 && memcmp(w->value_hashes[value].bytes, r->hash, 16) != 0)
            sim_fail(w->sim, "key %u: get returned a hash that does not match the value",
                     tracked->history_key);
    } else if (r->status == 0) {
        value = value_by_hash(w, r->hash);
        if (value == 0)
            sim_fail(w->sim, "key %u: stat returned a hash that matches no written value",
                     tracked->history_key);
    }
    expiry_check(w, tracked, value, r);
    w->ops_ok++;
    history_end(&w->history, op, HISTORY_OK, value, version_of(r));
}

static size_t track_key(struct workload *w, const void *key, size_t len, uint32_t history_key,
                        bool event)
{
    if (w->tracked_count == w->tracked_capacity) {
        w->tracked_capacity = w->tracked_capacity * 2 + 64;
        w->tracked_keys = realloc(w->tracked_keys, w->tracked_capacity * sizeof *w->tracked_keys);
        KHO_ASSERT(w->tracked_keys != NULL);
    }
    struct tracked_key *tracked = &w->tracked_keys[w->tracked_count];
    *tracked = (struct tracked_key){.len = len, .history_key = history_key, .in_events = event};
    KHO_ASSERT(len <= sizeof tracked->bytes);
    memcpy(tracked->bytes, key, len);
    return w->tracked_count++;
}

/* Returns true if kho.h allows this status together with the outcome. */
static bool status_fits_outcome(const struct kho_result *r)
{
    if (r->outcome != KHO_IN_DOUBT)
        return (r->outcome == KHO_APPLIED) == (r->status == 0) && r->status != KHO_EINDOUBT &&
               r->status != KHO_EUNDECIDABLE;
    return r->status == KHO_EINDOUBT || r->status == KHO_ECANCELED || r->status == KHO_EUNDECIDABLE;
}

/* Checks and counts false conditions and verdicts. */
static void record_cas_result(struct ticket *ticket, const struct ticket_item *item,
                              const struct kho_result *r)
{
    struct workload *w = ticket->w;
    if (ticket->is_calm && r->status != 0 && r->status != KHO_ECHANGED &&
        !workload_exempts(w, EXEMPT_verdict_hidden, r->status == KHO_EUNDECIDABLE))
        sim_fail(w->sim, "without faults, a conditional write of key %u fails with %d",
                 item->history_key, r->status);
    w->checked.conditions_met += r->status == 0 && w->history.ops[item->op].condition != KHO_ALWAYS;
    const struct history_op *op = &w->history.ops[item->op];
    if (r->status == 0 && op->condition == KHO_IF_NEWER) {
        if (version_compare(version_of(r), op->if_version) != 0)
            sim_fail(w->sim, "key %u: a write with KHO_IF_NEWER does not keep its version",
                     op->key);
        w->checked.copies++;
    }
    if (r->status == 0 && op->keeps_age) {
        if (version_compare(version_of(r), history_kept_version(op)) != 0)
            sim_fail(w->sim, "key %u: a write with KHO_IF_VERSION_KEEP_AGE gets a new age",
                     op->key);
        w->checked.ages_kept++;
    }
    w->checked.conditions_false += r->status == KHO_ECHANGED;
    w->checked.verdicts += item->is_retry && r->outcome != KHO_IN_DOUBT;
    w->checked.undecidable += r->status == KHO_EUNDECIDABLE;
    if (r->status == KHO_ECHANGED)
        history_changed(&w->history, item->op, version_of(r));
}

static enum history_result history_result_of(const struct kho_result *r)
{
    return r->outcome == KHO_APPLIED       ? HISTORY_OK
           : r->outcome == KHO_NOT_APPLIED ? HISTORY_NO_EFFECT
                                           : HISTORY_IN_DOUBT;
}

/* Checks that an applied put's version fits the order in which its client has submitted the puts
 * that were in flight with it. A run gives them all their versions at once (R8.12). */
static void order_check(struct workload *w, const struct history_op *put)
{
    const struct history *h = &w->history;
    if (put->result != HISTORY_OK || put->condition != KHO_ALWAYS)
        return;

    for (const struct history_op *other = h->ops; other < h->ops + h->count; other++) {
        if (other == put || other->key != put->key || other->client != put->client ||
            other->kind != HISTORY_WRITE || other->result != HISTORY_OK ||
            other->condition != KHO_ALWAYS || other->ended_ns < put->begun_ns)
            continue;
        if ((version_compare(other->version, put->version) < 0) != (other < put))
            sim_fail(w->sim, "key %u: the versions of client %u's values %llu and %llu are swapped",
                     put->key, put->client, (unsigned long long)other->value,
                     (unsigned long long)put->value);
    }
}

static void record_write_result(struct ticket *ticket, struct ticket_item *item,
                                const struct kho_result *r)
{
    struct workload *w = ticket->w;
    enum history_result outcome = history_result_of(r);
    if (!status_fits_outcome(r))
        sim_fail(w->sim, "a write ended with status %d and outcome %d", r->status, (int)r->outcome);
    if (ticket->verb == CLIENT_APPEND && item->tracked == SIZE_MAX && r->key != NULL &&
        r->key_len == 16)
        item->tracked = track_key(w, r->key, r->key_len, item->history_key, true);
    if (outcome == HISTORY_OK && item->tracked == SIZE_MAX)
        sim_fail(w->sim, "an append was acknowledged without a key");

    /* A delete that a full index has left without a tombstone claims that the key was absent (R4),
     * so it is checked as a read. */
    struct history_op *op = &w->history.ops[item->op];
    if (outcome == HISTORY_OK && ticket->verb == CLIENT_DEL && op->condition == KHO_ALWAYS &&
        w->plan.at_memory_limit && version_is_zero(version_of(r)))
        op->kind = HISTORY_READ;
    else if (outcome == HISTORY_OK)
        versions_check(w, op, version_of(r));

    w->ops_ok += outcome == HISTORY_OK;
    w->ops_failed += outcome == HISTORY_NO_EFFECT;
    w->checked.refused_full += r->status == KHO_EFULL;
    w->ops_in_doubt += outcome == HISTORY_IN_DOUBT;
    history_end(&w->history, item->op, outcome, 0, version_of(r));
    if (!item->is_retry)
        order_check(w, &w->history.ops[item->op]);
    item->token = r->token;
    record_cas_result(ticket, item, r);
}

/* --- Tickets ---------------------------------------------------------------------------------- */

static void ticket_start(struct ticket *ticket);
static void client_next_call(void *owner, uint64_t client);

static void call_ended(struct workload *w)
{
    KHO_ASSERT(w->calls_in_flight > 0);
    w->calls_in_flight--;
    w->calls_completed = w->calls_left == 0 && w->calls_in_flight == 0;
}

void workload_call_completed(struct workload *w, uint32_t client)
{
    call_ended(w);
    if (w->calls_left > 0)
        sim_after(w->sim, 1 + rng_below(&w->rng[client], w->plan.think_ns * 2 + 1),
                  client_next_call, w, client);
}

static void ticket_finish(struct ticket *ticket)
{
    if (ticket->is_rival)
        call_ended(ticket->w);
    else
        workload_call_completed(ticket->w, ticket->client);
    call_result_fini(&ticket->result);
    free(ticket);
}

static struct access_need ticket_need(const struct ticket *ticket)
{
    bool read = ticket->verb == CLIENT_GET || ticket->verb == CLIENT_STAT;
    bool in_events =
        ticket->verb == CLIENT_APPEND || ticket->items[0].tracked >= ticket->w->plan.keys;
    return (struct access_need){in_events ? 2 : 1, read ? KHO_RIGHT_READ : KHO_RIGHT_WRITE};
}

/* Removes all items from the ticket except the writes in doubt that will be retried. Returns false
 * if none remain.
 *
 * In a run at the memory limit, retries stop when the faults end. A write of a new key to a full
 * replica stays in doubt until the limit is raised, and that happens only after all calls have
 * ended, so the retries would go on forever. The same applies to a client that has lost its grant,
 * and to an unsurvivable run, in which a key may have no quorum until the admin accepts the loss.
 */
static bool ticket_keep_retries(struct ticket *ticket)
{
    const struct call_result *result = &ticket->result;
    size_t kept = 0;
    if (ticket->w->faults_stopped &&
        (ticket->w->plan.at_memory_limit || ticket->w->plan.unsurvivable ||
         access_may_deny(ticket->w, ticket->client, result, ticket_need(ticket))))
        return false;
    for (size_t i = 0; i < ticket->count; i++) {
        if (result->results[i].outcome != KHO_IN_DOUBT || ticket->items[i].tracked == SIZE_MAX ||
            result->results[i].status == KHO_EUNDECIDABLE ||
            !rng_chance(&ticket->w->rng[ticket->client], ticket->w->plan.retry_ppm))
            continue;
        ticket->items[kept] = ticket->items[i];
        ticket->items[kept++].is_retry = true;
    }
    ticket->count = kept;
    return kept > 0;
}

static void ticket_retry(void *owner, uint64_t arg)
{
    struct ticket *ticket = owner;
    (void)arg;
    ticket_start(ticket);
}

/* Ends a ticket that has no results. If `refused` is set, the call was not submitted, so its writes
 * had no effect, except that a retried write stays in doubt. Otherwise the call was lost, for
 * example in a crash of its client, and all its writes are in doubt. */
static void ticket_abandon(struct ticket *ticket, bool refused)
{
    for (size_t i = 0; i < ticket->count; i++) {
        bool no_effect = ticket->verb == CLIENT_GET || ticket->verb == CLIENT_STAT ||
                         (refused && !ticket->items[i].is_retry);
        history_end(&ticket->w->history, ticket->items[i].op,
                    no_effect ? HISTORY_NO_EFFECT : HISTORY_IN_DOUBT, 0, (struct version){0});
    }
    ticket_finish(ticket);
}

void workload_check_deadline(struct workload *w, uint32_t client, const struct call_result *result,
                             uint32_t deadline_ms)
{
    if (result->ended_ns > result->begun_ns + deadline_ms * SIM_MS + 20 * SIM_MS)
        sim_fail(w->sim, "client %u: a call with a deadline of %u ms took %llu ms", client,
                 deadline_ms, (unsigned long long)((result->ended_ns - result->begun_ns) / SIM_MS));
}

static void ticket_done(struct call_result *result, void *arg)
{
    struct ticket *ticket = arg;
    struct workload *w = ticket->w;
    bool read = ticket->verb == CLIENT_GET || ticket->verb == CLIENT_STAT;
    if (result->crashed || w->sim->failed) {
        ticket_abandon(ticket, false);
        return;
    }
    workload_check_deadline(w, ticket->client, result, ticket->deadline_ms);
    if (result->count != ticket->count) {
        sim_fail(w->sim, "client %u: a batch of %zu records has %zu results", ticket->client,
                 ticket->count, result->count);
        ticket_abandon(ticket, false);
        return;
    }
    for (size_t i = 0; i < ticket->count; i++) {
        const struct kho_result *r = &result->results[i];
        struct ticket_item *item = &ticket->items[i];
        sim_trace(w->sim,
                  "client %u: verb %d key %u value %llu: status %d outcome %d version %llu.%u",
                  ticket->client, (int)ticket->verb, item->history_key,
                  (unsigned long long)item->value, r->status, read ? 0 : (int)r->outcome,
                  (unsigned long long)r->version.counter, r->version.writer);
        access_check_status(w, ticket->client, result, ticket_need(ticket), r->status);
        w->checked.reader_records += ticket->client >= w->plan.writers && r->status == 0;
        if (read)
            record_read_result(w, &w->tracked_keys[item->tracked], item->op, r,
                               ticket->verb == CLIENT_STAT);
        else
            record_write_result(ticket, item, r);
    }
    if (!read && !w->sim->failed && ticket_keep_retries(ticket)) {
        call_result_fini(result);
        sim_after(w->sim, 1 + rng_below(&w->rng[ticket->client], 300 * SIM_MS), ticket_retry,
                  ticket, 0);
        return;
    }
    ticket_finish(ticket);
}

static void on_cancel_timer(void *owner, uint64_t call)
{
    struct sim_client *sim_client = owner;
    if (sim_client->client == NULL)
        return;
    client_cancel(sim_client->client, call, sim_client_now(sim_client));
    sim_client_step_soon(sim_client);
}

void workload_maybe_cancel(struct workload *w, struct sim_client *sim_client, kho_call_id call)
{
    struct injector *cancel = &w->injectors[SIM_FAULT_cancel];
    if (w->faults_stopped || !cancel->enabled || !rng_chance(&cancel->rng, cancel->rate_ppm))
        return;
    sim_fault(w->sim, SIM_FAULT_cancel);
    sim_after(w->sim, rng_below(&cancel->rng, 5 * SIM_MS), on_cancel_timer, sim_client, call);
}

static void ticket_start(struct ticket *ticket)
{
    struct workload *w = ticket->w;
    struct sim_client *sim_client = &w->cluster->clients[ticket->client];
    struct kho_item items[WORKLOAD_BATCH_MAX];
    uint8_t *values[WORKLOAD_BATCH_MAX] = {0};
    if (w->sim->failed || sim_client->client == NULL) {
        ticket_abandon(ticket, true);
        return;
    }
    memset(items, 0, sizeof items);
    bool event = false;
    for (size_t i = 0; i < ticket->count; i++) {
        struct ticket_item *item = &ticket->items[i];
        if (item->tracked != SIZE_MAX) {
            items[i].key = w->tracked_keys[item->tracked].bytes;
            items[i].key_len = w->tracked_keys[item->tracked].len;
            event = w->tracked_keys[item->tracked].in_events;
        }
        if (ticket->verb == CLIENT_PUT || ticket->verb == CLIENT_APPEND)
            items[i].value = values[i] = value_make(w, item->value, &items[i].value_len);
        const struct history_op *op = &w->history.ops[item->op];
        items[i].condition = op->keeps_age ? KHO_IF_VERSION_KEEP_AGE : op->condition;
        items[i].version = (struct kho_version){op->if_version.counter, op->if_version.writer};
        items[i].expires_s = expiry_of(item->value);
        if (item->is_retry)
            items[i].token = &item->token;
    }
    event |= ticket->verb == CLIENT_APPEND;
    ticket->result = (struct call_result){.on_done = ticket_done, .arg = ticket};
    int rc = submit_records(&ticket->result, sim_client, ticket->verb, event ? "events" : "records",
                            items, ticket->count, ticket->deadline_ms);
    for (size_t i = 0; i < ticket->count; i++)
        free(values[i]);
    if (rc == KHO_EBUSY || rc == KHO_ECLOSED) {
        ticket_abandon(ticket, true);
    } else if (rc != 0) {
        sim_fail(w->sim, "client %u: a call with verb %d was rejected with error %d",
                 ticket->client, (int)ticket->verb, rc);
        ticket_abandon(ticket, true);
    } else {
        workload_maybe_cancel(w, sim_client, ticket->result.call);
    }
}

static enum client_verb pick_verb(struct workload *w, struct kho_random *rng)
{
    const struct plan *p = &w->plan;
    uint64_t random_number = rng_below(rng, 1000000);
    if (random_number < p->read_ppm)
        return CLIENT_GET;
    random_number -= p->read_ppm;
    if (random_number < p->stat_ppm)
        return CLIENT_STAT;
    random_number -= p->stat_ppm;
    if (random_number < p->delete_ppm)
        return CLIENT_DEL;
    random_number -= p->delete_ppm;
    return random_number < p->append_ppm ? CLIENT_APPEND : CLIENT_PUT;
}

static void pick_item(struct workload *w, struct ticket *ticket, struct ticket_item *item,
                      bool event)
{
    bool read = ticket->verb == CLIENT_GET || ticket->verb == CLIENT_STAT;
    *item = (struct ticket_item){.tracked = SIZE_MAX};
    if (ticket->verb == CLIENT_APPEND) {
        item->history_key = history_key(&w->history);
    } else {
        /* In `tracked_keys`, the keys of "records" come first, followed by the keys that appends
         * created in "events". */
        size_t from = event ? w->plan.keys : 0;
        size_t count = event ? w->tracked_count - w->plan.keys : w->plan.keys;
        item->tracked = from + rng_below(&w->rng[ticket->client], count);
        item->history_key = w->tracked_keys[item->tracked].history_key;
    }
    if (ticket->verb == CLIENT_PUT || ticket->verb == CLIENT_APPEND)
        item->value = value_new(w);
    item->op = history_begin(&w->history, item->history_key, ticket->client,
                             read ? HISTORY_READ : HISTORY_WRITE, item->value);
}

static struct ticket *ticket_create(struct workload *w, uint32_t client, enum client_verb verb)
{
    struct ticket *ticket = calloc(1, sizeof *ticket);
    KHO_ASSERT(ticket != NULL);
    ticket->w = w;
    ticket->client = client;
    ticket->verb = verb;
    ticket->deadline_ms = w->plan.deadline_ms;
    w->calls_in_flight++;
    w->calls_made++;
    return ticket;
}

/* --- Conditions and races --------------------------------------------------------------------- */

/* Returns the key's latest successful operation after skipping `skip` of them, or NULL. */
static const struct history_op *recent_success(const struct history *h, uint32_t key, uint64_t skip)
{
    for (size_t i = h->count; i-- > 0;)
        if (h->ops[i].key == key && h->ops[i].result == HISTORY_OK && skip-- == 0)
            return &h->ops[i];
    return NULL;
}

/* Makes a write the copy of a source's write from `age_ms` ago. Its version is unique. */
static void make_copy(struct workload *w, struct history_op *write, uint64_t age_ms)
{
    uint64_t now_ms = w->cluster->wall_ms + w->sim->now_ns / SIM_MS;
    write->condition = KHO_IF_NEWER;
    write->if_version = (struct version){.counter = version_counter_at(now_ms - age_ms),
                                         .writer = (uint32_t)(write - w->history.ops) + 1};
}

/* Copies arrive out of order, by up to a few pauses between calls. */
static void make_late_copy(struct workload *w, struct history_op *write)
{
    make_copy(w, write, rng_below(&w->condition_rng, 2 * w->plan.think_ns / SIM_MS));
}

/* Returns true if no other write has tried to keep the age of the version that this one expects. */
static bool may_keep_age(const struct history *h, const struct history_op *write)
{
    for (const struct history_op *op = h->ops; op < h->ops + h->count; op++)
        if (op->keeps_age && op->key == write->key &&
            version_compare(op->if_version, write->if_version) == 0)
            return false;
    return write->value != 0;
}

/* Most conditions expect the state that was seen last. The others expect a stale version, which may
 * be that of a deletion, or a version that differs only in its writer, or absence. A few items have
 * no condition, so that batches are mixed. */
static void pick_condition(struct workload *w, struct history_op *write)
{
    enum { STALE, OTHER_WRITER, ABSENT, NONE, KINDS = 16 };
    uint64_t kind = rng_below(&w->condition_rng, KINDS);
    uint64_t skip = kind == STALE ? rng_below(&w->condition_rng, STALE_DEPTH_MAX) : 0;
    const struct history_op *seen = recent_success(&w->history, write->key, skip);
    if (kind == NONE)
        return;
    if (kind == ABSENT || seen == NULL || version_is_zero(seen->version) ||
        (seen->value == 0 && kind != STALE)) {
        write->condition = KHO_IF_ABSENT;
        return;
    }
    write->condition = KHO_IF_VERSION;
    write->if_version = seen->version;
    write->if_version.writer ^= kind == OTHER_WRITER ? 1u << 31 : 0;
    write->keeps_age = rng_below(&w->condition_rng, 4) == 0 && may_keep_age(&w->history, write);
}

/* Makes every other client write the ticket's keys under the same conditions. */
static void rivals_start(const struct ticket *ticket)
{
    struct workload *w = ticket->w;
    for (uint32_t client = 0; client < w->plan.writers; client++) {
        if (client == ticket->client)
            continue;
        struct ticket *rival = ticket_create(
            w, client, rng_below(&w->condition_rng, 4) == 0 ? CLIENT_DEL : CLIENT_PUT);
        rival->is_rival = true;
        rival->is_calm = ticket->is_calm;
        rival->deadline_ms = ticket->deadline_ms;
        rival->count = ticket->count;
        for (size_t i = 0; i < ticket->count; i++) {
            struct ticket_item *item = &rival->items[i];
            struct history_op *first = &w->history.ops[ticket->items[i].op];
            *item = ticket->items[i];
            if (first->keeps_age && rival->verb == CLIENT_PUT &&
                rng_below(&w->condition_rng, 2) == 0) {
                first->shared = true;
                continue;
            }
            item->value = rival->verb == CLIENT_PUT ? value_new(w) : 0;
            item->op =
                history_begin(&w->history, item->history_key, client, HISTORY_WRITE, item->value);
            w->history.ops[item->op].condition = w->history.ops[ticket->items[i].op].condition;
            w->history.ops[item->op].if_version = w->history.ops[ticket->items[i].op].if_version;
            if (w->plan.copying)
                make_late_copy(w, &w->history.ops[item->op]);
        }
        ticket_start(rival);
    }
}

static void ticket_add_conditions(struct ticket *ticket, bool race)
{
    for (size_t i = 0; i < ticket->count; i++) {
        struct history_op *write = &ticket->w->history.ops[ticket->items[i].op];
        if (ticket->w->plan.copying)
            make_late_copy(ticket->w, write);
        else
            pick_condition(ticket->w, write);
    }
    if (race)
        rivals_start(ticket);
}

void workload_race_without_faults(struct workload *w, void (*disturb)(struct workload *w))
{
    for (int race = 0; race < CALM_RACES && !w->sim->failed; race++) {
        struct ticket *ticket = ticket_create(w, 0, CLIENT_PUT);
        ticket->is_calm = true;
        ticket->deadline_ms = CALM_DEADLINE_MS;
        ticket->count = 1 + rng_below(&w->condition_rng, 4);
        for (size_t i = 0; i < ticket->count; i++)
            pick_item(w, ticket, &ticket->items[i], false);
        w->calls_completed = false;
        ticket_add_conditions(ticket, true);
        ticket_start(ticket);
        disturb(w);
        if (!sim_run(w->sim, w->sim->now_ns + 60 * SIM_S, &w->calls_completed))
            sim_fail(w->sim, "without faults, a race of conditional writes does not end");
    }
    if (!w->sim->failed)
        check_history(&w->history);
}

/* --- The clients' calls ----------------------------------------------------------------------- */

static void client_next_call(void *owner, uint64_t client)
{
    struct workload *w = owner;
    if (w->calls_left == 0 || w->sim->failed)
        return;
    if (w->cluster->clients[client].client == NULL) {
        sim_after(w->sim, 10 * SIM_MS, client_next_call, w, client);
        return;
    }
    w->calls_left--;
    if (rng_chance(&w->list_rng, w->plan.list_ppm)) {
        w->calls_in_flight++;
        w->calls_made++;
        listing_start(w, (uint32_t)client);
        return;
    }
    enum client_verb verb = pick_verb(w, &w->rng[client]);
    if (client >= w->plan.writers && verb != CLIENT_STAT)
        verb = CLIENT_GET;
    struct ticket *ticket = ticket_create(w, (uint32_t)client, verb);
    ticket->count = 1 + rng_below(&w->rng[client], w->plan.batch_max);
    bool overwrites = ticket->verb == CLIENT_PUT || ticket->verb == CLIENT_DEL;
    bool event =
        !overwrites && w->tracked_count > w->plan.keys && rng_below(&w->rng[client], 4) == 0;
    for (size_t i = 0; i < ticket->count; i++)
        pick_item(w, ticket, &ticket->items[i], event);
    if (overwrites && (w->plan.copying || rng_chance(&w->condition_rng, w->plan.condition_ppm)))
        ticket_add_conditions(ticket, rng_chance(&w->condition_rng, w->plan.race_ppm));
    ticket_start(ticket);
}

void workload_create_keys(struct workload *w)
{
    for (uint32_t i = 0; i < w->plan.keys; i++) {
        /* One group's name is a prefix of the others, and the key "42" is its group's name. */
        static const char *const groups[] = {"4", "42", "421"};
        char key[32];
        int len = !w->cluster->options.has_separator ? snprintf(key, sizeof key, "key-%u", i)
                  : i == 1 ? snprintf(key, sizeof key, "%s", groups[1])
                           : snprintf(key, sizeof key, "%s%ckey%c%u", groups[i % 3],
                                      CLUSTER_SEPARATOR, CLUSTER_SEPARATOR, i);
        track_key(w, key, (size_t)len, history_key(&w->history), false);
    }
}

void workload_start_calls(struct workload *w)
{
    w->calls_left = w->plan.calls;
    for (uint32_t i = 0; i < w->plan.clients; i++)
        for (uint32_t d = 0; d < w->plan.calls_per_client; d++)
            sim_after(w->sim, rng_below(&w->rng[i], 10 * SIM_MS), client_next_call, w, i);
}

const struct tracked_key *workload_new_key(struct workload *w, struct kho_random *rng)
{
    uint8_t key[16];
    kho_store64(key, kho_random_next(rng));
    kho_store64(key + 8, kho_random_next(rng));
    size_t index = track_key(w, key, sizeof key, history_key(&w->history), true);
    return &w->tracked_keys[index];
}

/* Makes a call for one key and waits for it. Returns false if that has failed the run. The deadline
 * is generous, because a slow disk may need most of a second per operation. */
static bool call_and_wait(struct workload *w, struct sim_client *sim_client, enum client_verb verb,
                          const struct tracked_key *tracked, const struct kho_item *item,
                          struct call_result *ret_result)
{
    int rc = submit_records(ret_result, sim_client, verb, tracked->in_events ? "events" : "records",
                            item, 1, 10000);
    if (rc == 0 && call_result_wait(ret_result, sim_client, 60 * SIM_S) && ret_result->count == 1) {
        struct access_need need = {tracked_collection(tracked),
                                   verb == CLIENT_GET ? KHO_RIGHT_READ : KHO_RIGHT_WRITE};
        access_check_status(w, sim_client->index, ret_result, need, ret_result->results[0].status);
        return true;
    }
    sim_fail(w->sim,
             "after the faults ended: a call for key %u does not complete (submit returned %d)",
             tracked->history_key, rc);
    return false;
}

int workload_get(struct workload *w, struct sim_client *sim_client,
                 const struct tracked_key *tracked)
{
    struct kho_item item = {.key = tracked->bytes, .key_len = tracked->len};
    struct call_result result = {0};
    size_t op =
        history_begin(&w->history, tracked->history_key, sim_client->index, HISTORY_READ, 0);
    int status = KHO_EDEADLINE;
    if (call_and_wait(w, sim_client, CLIENT_GET, tracked, &item, &result)) {
        status = result.results[0].status;
        record_read_result(w, tracked, op, &result.results[0], false);
    }
    call_result_fini(&result);
    return status;
}

int workload_try_put(struct workload *w, struct sim_client *sim_client,
                     const struct tracked_key *tracked, bool del)
{
    struct kho_item item = {.key = tracked->bytes, .key_len = tracked->len};
    struct call_result result = {0};
    uint64_t value = del ? 0 : value_new(w);
    size_t op =
        history_begin(&w->history, tracked->history_key, sim_client->index, HISTORY_WRITE, value);
    uint8_t *bytes = del ? NULL : value_make(w, value, &item.value_len);
    item.value = bytes;
    if (w->plan.copying && !tracked->in_events) {
        struct history_op *write = &w->history.ops[op];
        make_copy(w, write, 0);
        item.condition = KHO_IF_NEWER;
        item.version = (struct kho_version){write->if_version.counter, write->if_version.writer};
    }
    item.expires_s = expiry_of(value);
    int status = KHO_EDEADLINE;
    if (call_and_wait(w, sim_client, del ? CLIENT_DEL : CLIENT_PUT, tracked, &item, &result)) {
        status = result.results[0].status;
        history_end(&w->history, op, history_result_of(&result.results[0]), 0,
                    version_of(&result.results[0]));
    }
    free(bytes);
    call_result_fini(&result);
    return status;
}

void workload_put(struct workload *w, struct sim_client *sim_client,
                  const struct tracked_key *tracked, bool del)
{
    int status = workload_try_put(w, sim_client, tracked, del);
    if (status != 0)
        sim_fail(w->sim, "after the faults ended: a %s of key %u fails with %d",
                 del ? "delete" : "put", tracked->history_key, status);
}

void workload_put_all(struct workload *w, struct sim_client *sim_client)
{
    for (size_t i = 0; i < w->plan.keys && !w->sim->failed; i++)
        workload_put(w, sim_client, &w->tracked_keys[i], false);
}
