/* grants.c: brings the map to the wanted state step by step, and disturbs that state at random.
 *
 * One change is in flight at a time. A step stays pending until a call for it succeeds. A
 * disturbance makes its step pending whatever its outcome, because a failed call may take effect.
 */
#include "tests/sim/workload/actions/grants.h"

#include "tests/sim/workload/actions/admin.h"

enum { DISTURBANCES_PER_ROUND = 6, CERTIFICATES_MAX = 64, TRIES = 8, CALM_DEADLINE_MS = 20000 };

/* The steps, in the order in which they are taken. */
enum step {
    STEP_WRITE_RECORDS,
    STEP_WRITE_EVENTS,
    STEP_READ_RECORDS,
    STEP_READ_EVENTS,
    STEP_SPY,
    STEP_SPY_PERSONS,
    STEP_ERASE_PERSONS,
    STEP_AUDITOR,
    STEP_REVOKE_STOLEN,
    STEP_UNTHROTTLE_WRITERS,
    STEP_UNTHROTTLE_READERS,
    STEP_NONE
};

enum { THROTTLED_OPERATIONS_MAX = 60 }; /* per second */

static const struct kho_grant wanted_grants[] = {
    [STEP_WRITE_RECORDS] = {"registry", "registration", 1, KHO_RIGHT_WRITE | KHO_RIGHT_LIST,
                            FAKE_FOREVER_S},
    [STEP_WRITE_EVENTS] = {"registry", "registration", 2, KHO_RIGHT_WRITE | KHO_RIGHT_LIST,
                           FAKE_FOREVER_S},
    [STEP_READ_RECORDS] = {"tax", "assessment", 1, KHO_RIGHT_LIST, FAKE_FOREVER_S},
    [STEP_READ_EVENTS] = {"tax", "assessment", 2, KHO_RIGHT_LIST, FAKE_FOREVER_S},
    [STEP_SPY] = {SPY_SERVICE, SPY_PURPOSE, 1, KHO_RIGHT_LIST, FAKE_FOREVER_S},
    [STEP_SPY_PERSONS] = {SPY_SERVICE, SPY_PURPOSE, CLUSTER_PERSONS, KHO_RIGHT_LIST,
                          FAKE_FOREVER_S},
    [STEP_ERASE_PERSONS] = {ERASER_SERVICE, "erasure", CLUSTER_PERSONS, KHO_RIGHT_ERASE,
                            FAKE_FOREVER_S}};

struct grants {
    struct call_result result;
    struct workload *w;
    struct kho_random rng;
    uint32_t pending;   /* a bit per step */
    uint32_t disturbed; /* a bit per step that was disturbed in this round */
    uint32_t disturbances_left;
    bool in_flight;
    enum step step; /* of the call in flight; STEP_NONE for a disturbance */
    const struct crypto *spy, *earlier_spy, *stolen_admin;
    struct fake_crypto certificates[CERTIFICATES_MAX];
    uint32_t certificate_count;
};

/* --- Certificates ----------------------------------------------------------------------------- */

static const struct crypto *issue(struct grants *g, enum kho_role role, const char *name)
{
    KHO_ASSERT(g->certificate_count < CERTIFICATES_MAX);
    struct fake_crypto *fake = &g->certificates[g->certificate_count++];
    fake_crypto_init(fake, role, name, g->certificate_count);
    return &fake->crypto;
}

/* Restarts a client with a new certificate. Every second client states its purpose. */
static void client_renew(void *owner, uint64_t client)
{
    struct grants *g = owner;
    struct sim_client *sim_client = &g->w->cluster->clients[client];
    const struct kho_grant *grant =
        &wanted_grants[client < g->w->plan.writers ? STEP_WRITE_RECORDS : STEP_READ_RECORDS];
    sim_trace(g->w->sim, "admin: client %u gets a new certificate", sim_client->index);
    sim_client->purpose = client % 2 == 0 ? grant->purpose : NULL;
    sim_client_restart_as(sim_client, issue(g, KHO_ROLE_SERVICE, grant->service));
}

static void spy_renew(void *owner, uint64_t arg)
{
    struct grants *g = owner;
    (void)arg;
    g->earlier_spy = g->spy;
    g->spy = issue(g, KHO_ROLE_SERVICE, SPY_SERVICE);
}

const struct crypto *grants_spy(const struct workload *w, bool earlier)
{
    return earlier && w->grants->earlier_spy != NULL ? w->grants->earlier_spy : w->grants->spy;
}

const struct crypto *grants_stolen_admin(const struct workload *w)
{
    return w->grants->stolen_admin;
}

/* --- Changes ---------------------------------------------------------------------------------- */

static struct kho_security_change revocation_of(const struct crypto *crypto)
{
    struct kho_security_change change = {.action = KHO_SECURITY_REVOKE,
                                         .revocation.until_s = crypto->self.not_after_s};
    memcpy(change.revocation.fingerprint, crypto->self.fingerprint, KHO_FINGERPRINT_SIZE);
    return change;
}

/* Returns the change that sets the rate limit which `step` lifts. */
static struct kho_security_change limit_of(enum step step, uint64_t operations)
{
    struct kho_security_change change = {.action = KHO_SECURITY_LIMIT,
                                         .limit.operations = operations};
    enum step grant = step == STEP_UNTHROTTLE_WRITERS ? STEP_WRITE_RECORDS : STEP_READ_RECORDS;
    memcpy(change.limit.service, wanted_grants[grant].service, sizeof change.limit.service);
    return change;
}

/* Returns the change of the first pending step. */
static struct kho_security_change step_begin(struct grants *g)
{
    g->step = (enum step)__builtin_ctz(g->pending);
    switch (g->step) {
    case STEP_AUDITOR:
        return (struct kho_security_change){.action = KHO_SECURITY_ADD_AUDITOR,
                                            .auditor = AUDITOR_NAME};
    case STEP_REVOKE_STOLEN:
        return revocation_of(g->stolen_admin);
    case STEP_UNTHROTTLE_WRITERS:
    case STEP_UNTHROTTLE_READERS:
        return limit_of(g->step, UINT32_MAX);
    default:
        return (struct kho_security_change){.action = KHO_SECURITY_GRANT,
                                            .grant = wanted_grants[g->step]};
    }
}

/* Revokes the certificate of the spy or of a client, which gets a new one a little later. */
static struct kho_security_change revoke_some(struct grants *g, bool spy)
{
    struct workload *w = g->w;
    uint64_t client = rng_below(&g->rng, w->plan.clients);
    sim_after(w->sim, rng_below(&g->rng, kho_min(20 * w->plan.think_ns, 2 * SIM_S)),
              spy ? spy_renew : client_renew, g, client);
    return revocation_of(spy ? g->spy : w->cluster->clients[client].crypto);
}

/* Gives a service a rate limit that is so low that the nodes shed its requests. */
static struct kho_security_change throttling_begin(struct grants *g)
{
    enum step step = rng_below(&g->rng, 3) != 0 ? STEP_UNTHROTTLE_WRITERS : STEP_UNTHROTTLE_READERS;
    g->step = STEP_NONE;
    g->disturbances_left--;
    g->pending |= 1u << step;
    g->disturbed |= 1u << step;
    return limit_of(step, rng_between(&g->rng, 10, THROTTLED_OPERATIONS_MAX));
}

/* Half of the disturbances concern the spy. */
static struct kho_security_change disturbance_begin(struct grants *g)
{
    if (g->w->injectors[SIM_FAULT_overload].enabled && rng_below(&g->rng, 3) != 0)
        return throttling_begin(g);

    bool spy = rng_below(&g->rng, 2) == 0;
    enum step step =
        spy ? STEP_SPY : (enum step)rng_between(&g->rng, STEP_WRITE_RECORDS, STEP_READ_EVENTS);
    struct kho_security_change change = {.action = KHO_SECURITY_GRANT,
                                         .grant = wanted_grants[step]};
    uint64_t now_s = (g->w->cluster->wall_ms + g->w->sim->now_ns / SIM_MS) / 1000;
    g->step = STEP_NONE;
    g->disturbances_left--;
    uint64_t kind = rng_below(&g->rng, 11) / 2;
    switch (kind == 4 && !g->w->plan.lists_auditor ? 5 : kind) {
    case 0:
        change.action = KHO_SECURITY_REMOVE_GRANT;
        break;
    case 1:
        change.grant.until_s = now_s + rng_below(&g->rng, 2);
        break;
    case 2:
        change.grant.rights = KHO_RIGHT_GROUP;
        break;
    case 3:
        return revoke_some(g, spy);
    case 4:
        step = STEP_AUDITOR;
        change = (struct kho_security_change){.action = KHO_SECURITY_REMOVE_AUDITOR,
                                              .auditor = AUDITOR_NAME};
        break;
    default:
        return (struct kho_security_change){
            .action = KHO_SECURITY_LIMIT,
            .limit = {SPY_SERVICE, rng_between(&g->rng, 2000, 50000), rng_below(&g->rng, 2) << 23}};
    }
    g->pending |= 1u << step;
    g->disturbed |= 1u << step;
    return change;
}

static int change_submit(struct grants *g, struct sim_client *admin,
                         struct kho_security_change change, uint32_t deadline_ms)
{
    sim_trace(g->w->sim, "admin: client %u makes security change %d (%s, collection %u, rights %u)",
              admin->index, (int)change.action, change.grant.service, change.grant.collection,
              change.grant.rights);
    int rc = submit_security_change(&g->result, admin, &change, deadline_ms);
    if (rc != 0 && rc != KHO_EBUSY)
        sim_fail(g->w->sim, "security change %d is rejected with error %d", (int)change.action, rc);
    return rc;
}

/* Returns the call's status. The result owns no memory, and is not cleared here, because
 * grants_restore() may be waiting for its `done` flag. */
static int change_end(struct grants *g)
{
    int status = g->result.crashed ? KHO_ECLOSED : g->result.status;
    sim_trace(g->w->sim, "admin: the security change ends with status %d", status);
    g->w->checked.access_changes += status == 0;
    if (status == 0)
        g->pending &= ~(1u << g->step);
    return status;
}

/* --- While faults are injected ---------------------------------------------------------------- */

static void change_done(struct call_result *result, void *arg)
{
    struct grants *g = arg;
    (void)result;
    g->in_flight = false;
    g->w->admin_calls--;
    (void)change_end(g);
}

static void change_next(void *owner, uint64_t round)
{
    struct grants *g = owner;
    struct workload *w = g->w;
    if (w->faults_stopped || w->sim->failed || w->round != round ||
        (g->pending == 0 && g->disturbances_left == 0))
        return;
    struct sim_client *admin = admin_pick_client(w);
    if (admin != NULL && !g->in_flight && w->admin_calls <= w->plan.admin_calls_max) {
        g->result = (struct call_result){.on_done = change_done, .arg = g};
        g->in_flight =
            change_submit(g, admin, g->pending != 0 ? step_begin(g) : disturbance_begin(g),
                          w->plan.deadline_ms) == 0;
        w->admin_calls += g->in_flight;
    }
    /* The pauses spread the disturbances over the round, and mostly leave the grants intact. */
    uint64_t pause_ns = workload_round_ns(w) / (g->step == STEP_NONE ? 6 : 2);
    sim_after(w->sim, 10 * SIM_MS + rng_below(&g->rng, pause_ns + 1), change_next, g, round);
}

void grants_start_changes(struct workload *w)
{
    struct grants *g = w->grants;
    if (g == NULL)
        return;
    g->disturbances_left = (uint32_t)rng_below(&g->rng, DISTURBANCES_PER_ROUND + 1);
    sim_after(w->sim, rng_below(&g->rng, 10 * w->plan.think_ns), change_next, g, w->round);
}

/* --- Without faults --------------------------------------------------------------------------- */

bool grants_restore(struct workload *w, struct sim_client *admin)
{
    struct grants *g = w->grants;
    if (g == NULL)
        return false;
    if (g->in_flight && !sim_run(w->sim, w->sim->now_ns + 60 * SIM_S, &g->result.done))
        sim_fail(w->sim, "a security change is in flight a minute after the faults ended");
    /* A disturbance whose call failed may have taken effect after it seemed to be undone. */
    g->pending |= g->disturbed;
    g->disturbed = 0;
    bool changes = g->pending != 0;
    for (int failures = 0; g->pending != 0 && !w->sim->failed;) {
        g->result = (struct call_result){0};
        if (change_submit(g, admin, step_begin(g), CALM_DEADLINE_MS) != 0 ||
            !call_result_wait(&g->result, admin, 60 * SIM_S)) {
            sim_fail(w->sim, "without faults, a security change does not complete");
            break;
        }
        int status = change_end(g);
        if (status != 0 && ++failures == TRIES)
            sim_fail(w->sim,
                     "without faults, step %d of restoring the grants keeps failing with %d",
                     (int)g->step, status);
        if (status != 0)
            cluster_run(w->cluster, SIM_S);
    }
    return changes;
}

/* Only the map can tell, because a limit whose call was in doubt may take effect after the call
 * that was to lift it. */
bool grants_are_throttled(const struct workload *w, bool writers)
{
    const char *service = wanted_grants[writers ? STEP_WRITE_RECORDS : STEP_READ_RECORDS].service;
    const struct map *map = workload_newest_map(w);
    for (uint32_t i = 0; map != NULL && i < map->security.limit_count; i++) {
        struct kho_limit limit;
        map_limit(&map->security, i, &limit);
        if (strcmp(limit.service, service) == 0)
            return limit.operations <= THROTTLED_OPERATIONS_MAX;
    }
    return false;
}

struct sim_client *grants_pick_reader(struct workload *w, struct sim_client *admin)
{
    if (w->grants == NULL || rng_below(&w->grants->rng, 3) == 0)
        return admin;
    return &w->cluster->clients[w->plan.clients - 1];
}

void grants_create(struct workload *w)
{
    struct grants *g = w->grants = calloc(1, sizeof *g);
    KHO_ASSERT(g != NULL);
    g->w = w;
    g->pending = (1u << STEP_UNTHROTTLE_WRITERS) - 1;
    if (!w->cluster->options.has_persons)
        g->pending &= ~(1u << STEP_SPY_PERSONS | 1u << STEP_ERASE_PERSONS);
    if (!w->plan.lists_auditor)
        g->pending &= ~(1u << STEP_AUDITOR);
    sim_rng(w->sim, "grants", 0, &g->rng);
    g->stolen_admin = issue(g, KHO_ROLE_ADMIN, "former-admin");
    spy_renew(g, 0);
    for (uint32_t i = 0; i < w->plan.clients; i++)
        client_renew(g, i);
    (void)grants_restore(w, &w->cluster->clients[w->plan.first_admin]);
}

void grants_destroy(struct grants *grants)
{
    free(grants);
}
