/* archive.c: see archive.h. */
#include "tests/sim/workload/actions/archive.h"

#include <internal/base/period.h>

#include "tests/sim/workload/actions/grants.h"

#define ARCHIVE         "archive"
#define ARCHIVE_SERVICE "archivist"

enum { WRITERS = 2, KEYS_MAX = 32, RECENT_KEYS = 3, CALLS_PER_ROUND = 24 };
enum { LOCK_S = 3653 * PERIOD_DAY_S, CALM_DEADLINE_MS = 20000 };

/* The last one is the hostile client's. */
static const char *const values[] = {"paid", "void", ARCHIVE_FORGED_VALUE};

struct writer {
    struct call_result result;
    struct archive *archive;
    struct sim_client *client;
    /* The call in flight, or the last one. */
    bool in_flight;
    enum client_verb verb;
    uint32_t key;
    const char *value; /* of a put */
    bool was_settled;  /* when it began */
};

struct archive {
    struct workload *w;
    struct kho_random rng;
    struct fake_crypto credentials;
    struct writer writers[WRITERS];
    uint32_t collection, key_count, calls_left;
    const char *settled[KEYS_MAX];        /* each key's value, or NULL */
    struct kho_version origins[KEYS_MAX]; /* of those values */
    struct tracked_key changed;
    const char *change; /* NULL if no key has changed */
};

static struct tracked_key key_of(const struct archive *a, uint32_t key)
{
    struct tracked_key tracked = {.archive = a->collection};
    tracked.len = (size_t)snprintf((char *)tracked.bytes, sizeof tracked.bytes, "invoice-%u", key);
    return tracked;
}

static uint32_t recent_key(const struct archive *a, struct kho_random *rng)
{
    return a->key_count - 1 - (uint32_t)rng_below(rng, kho_min(a->key_count, RECENT_KEYS));
}

bool archive_pick_key(struct workload *w, struct kho_random *rng, struct tracked_key *ret_key)
{
    const uint32_t key = recent_key(w->archive, rng);
    *ret_key = key_of(w->archive, key);
    return w->archive->settled[key] != NULL;
}

bool archive_is_settled(const struct workload *w, const struct tracked_key *key)
{
    for (uint32_t i = 0; i < w->archive->key_count; i++) {
        const struct tracked_key other = key_of(w->archive, i);
        if (kho_bytes_equal(other.bytes, other.len, key->bytes, key->len))
            return w->archive->settled[i] != NULL;
    }
    return false;
}

void archive_note_change(struct workload *w, const struct tracked_key *key, const char *how)
{
    sim_trace(w->sim, "archive: the locked record %s %s", (const char *)key->bytes, how);
    w->archive->changed = *key;
    w->archive->change = how;
}

/* --- Calls ------------------------------------------------------------------------------------ */

static const char *value_find(const struct kho_result *result)
{
    for (size_t i = 0; i < KHO_COUNT_OF(values); i++)
        if (kho_bytes_equal(result->value, result->value_len, values[i], strlen(values[i])))
            return values[i];
    return NULL;
}

/* Returns how the result contradicts the earlier ones, or NULL. */
static const char *result_take(struct archive *a, const struct writer *writer,
                               const struct kho_result *result)
{
    const bool is_absent =
        writer->verb == CLIENT_DEL ? result->status == 0 : result->status == KHO_ENOTFOUND;
    if (is_absent)
        return writer->was_settled ? "is gone" : NULL;
    if (result->status == KHO_ELOCKED)
        return writer->was_settled && writer->value == a->settled[writer->key]
                   ? "cannot be put again"
                   : NULL;
    if (result->status != 0)
        return NULL;

    const char *value = writer->verb == CLIENT_PUT ? writer->value : value_find(result);
    if (a->settled[writer->key] == NULL) {
        a->settled[writer->key] = value;
        a->origins[writer->key] = result->version;
    }
    if (value == NULL || value != a->settled[writer->key])
        return "has another value";
    return result->version.counter != a->origins[writer->key].counter ? "has another age" : NULL;
}

static int writer_status(const struct writer *writer)
{
    return writer->result.count == 1 ? writer->result.results[0].status : writer->result.status;
}

static void call_done(struct call_result *result, void *arg)
{
    struct writer *writer = arg;
    struct archive *a = writer->archive;
    const struct tracked_key key = key_of(a, writer->key);
    writer->in_flight = false;
    if (result->count != 1 || a->w->sim->failed)
        return;

    sim_trace(a->w->sim, "archive: call %d of %s with %s ends with %d", (int)writer->verb,
              (const char *)key.bytes, writer->value != NULL ? writer->value : "no value",
              writer_status(writer));
    a->w->checked.locked_calls++;
    const char *change = result_take(a, writer, &result->results[0]);
    if (change != NULL)
        archive_note_change(a->w, &key, change);
}

static void call_start(struct writer *writer, enum client_verb verb, uint32_t key,
                       const char *value)
{
    struct archive *a = writer->archive;
    const struct tracked_key tracked = key_of(a, key);
    const struct kho_item item = {.key = tracked.bytes,
                                  .key_len = tracked.len,
                                  .value = value,
                                  .value_len = value != NULL ? strlen(value) : 0};
    call_result_fini(&writer->result);
    writer->result = (struct call_result){.on_done = call_done, .arg = writer};
    writer->verb = verb;
    writer->key = key;
    writer->value = value;
    writer->was_settled = a->settled[key] != NULL;

    const int status =
        submit_records(&writer->result, writer->client, verb, ARCHIVE, &item, 1,
                       a->w->faults_stopped ? CALM_DEADLINE_MS : a->w->plan.deadline_ms);
    writer->in_flight = status == 0;
    if (status != 0)
        sim_fail(a->w->sim, "a call of the archive is rejected with error %d", status);
}

/* Both writers call at once, so that they race if they pick the same key. */
static void calls_next(void *owner, uint64_t round)
{
    struct archive *a = owner;
    struct workload *w = a->w;
    if (w->faults_stopped || w->round != round || a->calls_left == 0)
        return;

    a->key_count += a->key_count < KEYS_MAX - 1 && rng_below(&a->rng, 3) == 0;
    for (struct writer *writer = a->writers; writer < a->writers + WRITERS; writer++) {
        static const enum client_verb verbs[] = {CLIENT_PUT, CLIENT_PUT, CLIENT_PUT, CLIENT_GET,
                                                 CLIENT_DEL};
        const enum client_verb verb = verbs[rng_below(&a->rng, KHO_COUNT_OF(verbs))];
        const uint32_t key = recent_key(a, &a->rng);
        if (!writer->in_flight)
            call_start(writer, verb, key,
                       verb == CLIENT_PUT ? values[rng_below(&a->rng, 2)] : NULL);
    }
    a->calls_left--;
    sim_after(w->sim,
              5 * SIM_MS + rng_below(&a->rng, 2 * workload_round_ns(w) / CALLS_PER_ROUND + 1),
              calls_next, a, round);
}

void archive_round_begin(struct workload *w)
{
    w->archive->calls_left = CALLS_PER_ROUND;
    sim_after(w->sim, SIM_MS, calls_next, w->archive, w->round);
}

/* --- Without faults --------------------------------------------------------------------------- */

static void call_wait(struct writer *writer)
{
    struct sim *sim = writer->archive->w->sim;
    if (writer->in_flight && !sim_run(sim, sim->now_ns + 600 * SIM_S, &writer->result.done))
        sim_fail(sim, "a call of the archive does not complete");
}

/* Fails the run if the call's status is neither `expected` nor `other`. */
static void call_expect(struct writer *writer, enum client_verb verb, uint32_t key,
                        const char *value, int expected, int other)
{
    struct workload *w = writer->archive->w;
    if (w->sim->failed || writer->archive->change != NULL)
        return;

    call_start(writer, verb, key, value);
    call_wait(writer);
    const int status = writer_status(writer);
    if (status != expected && status != other && writer->archive->change == NULL)
        sim_fail(w->sim, "without faults, call %d of locked key %u ends with %d instead of %d",
                 (int)verb, key, status, expected);
}

void archive_verdict(struct workload *w)
{
    struct archive *a = w->archive;
    for (struct writer *writer = a->writers; writer < a->writers + WRITERS; writer++) {
        call_wait(writer);
        /* All nodes of its map may have left. */
        sim_client_restart_as(writer->client, writer->client->crypto);
    }
    if (w->checked.window_hits > 0 || w->exempted[EXEMPT_voucher_rolled_back])
        return;

    struct writer *writer = a->writers;
    const uint32_t last = a->key_count - 1;
    for (uint32_t key = 0; key <= last; key++)
        call_expect(writer, CLIENT_GET, key, NULL, 0, KHO_ENOTFOUND);
    const char *value = a->settled[last] != NULL ? a->settled[last] : values[0];
    call_expect(writer, CLIENT_PUT, last, value, 0, a->settled[last] != NULL ? 0 : KHO_EFULL);
    if (a->settled[last] != NULL)
        call_expect(writer, CLIENT_DEL, last, NULL, KHO_ELOCKED, KHO_ELOCKED);
    a->key_count += a->key_count < KEYS_MAX;

    if (a->change != NULL)
        sim_fail(w->sim, "the locked record %s %s", (const char *)a->changed.bytes, a->change);
}

static void admin_wait(struct workload *w, struct sim_client *admin, struct call_result *result,
                       int submitted)
{
    if (submitted != 0 || !call_result_wait(result, admin, 60 * SIM_S) || result->status != 0)
        sim_fail(w->sim, "the archive cannot be set up (status %d)",
                 submitted != 0 ? submitted : result->status);
    call_result_fini(result);
    *result = (struct call_result){0};
}

void archive_create(struct workload *w)
{
    struct archive *a = w->archive = calloc(1, sizeof *a);
    struct sim_client *admin = &w->cluster->clients[w->plan.first_admin];
    struct call_result result = {0};
    KHO_ASSERT(a != NULL);
    *a = (struct archive){.w = w, .key_count = 1};
    sim_rng(w->sim, "archive calls", 0, &a->rng);
    fake_crypto_init(&a->credentials, KHO_ROLE_SERVICE, ARCHIVE_SERVICE, 0);
    for (size_t i = 0; i < WRITERS; i++) {
        a->writers[i] = (struct writer){
            .archive = a, .client = &w->cluster->clients[cluster_client_add(w->cluster)]};
        sim_client_restart_as(a->writers[i].client, &a->credentials.crypto);
    }

    const struct kho_collection_info settings = {
        .name = ARCHIVE, .separator = -1, .locked_for_s = LOCK_S};
    admin_wait(w, admin, &result,
               submit_collection_create_with(&result, admin, &settings, CALM_DEADLINE_MS));
    if (w->sim->failed)
        return;

    const struct map *map = client_map(admin->client);
    struct map_collection created;
    map_collection(map, (uint32_t)map_collection_by_name(map, ARCHIVE), &created);
    a->collection = created.id;
    const struct kho_grant grants[] = {
        {ARCHIVE_SERVICE, "archiving", created.id, KHO_RIGHT_WRITE, FAKE_FOREVER_S},
        {SPY_SERVICE, SPY_PURPOSE, created.id, KHO_RIGHTS_ALL, FAKE_FOREVER_S}};
    for (size_t i = 0; i < KHO_COUNT_OF(grants); i++) {
        const struct kho_security_change change = {.action = KHO_SECURITY_GRANT,
                                                   .grant = grants[i]};
        admin_wait(w, admin, &result,
                   submit_security_change(&result, admin, &change, CALM_DEADLINE_MS));
    }
}

void archive_destroy(struct archive *a)
{
    for (size_t i = 0; a != NULL && i < WRITERS; i++)
        call_result_fini(&a->writers[i].result);
    free(a);
}
