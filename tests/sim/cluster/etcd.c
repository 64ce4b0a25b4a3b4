/* etcd.c: owns the value, its revisions, and the requests of all clients (etcd.h).
 *
 * Normally a request arrives, takes effect and gets a response. A WATCH first reports that it was
 * created, then each value from its start revision on. Of several values in quick succession, it
 * may report only the newest.
 *
 * Failures are reported as client/lib/io/etcd_http.c reports them. If a request gets no response
 * within REQUEST_NS, or its connection is refused or breaks, it ends with KHO_EETCDUNREACHABLE and
 * an otherwise empty report. An established WATCH ends with 0, or with KHO_EETCDUNREACHABLE if its
 * member lost the leader. TCP keepalive detects a WATCH whose machine is gone. A WATCH from a
 * compacted revision ends with KHO_ESTALE. */
#include "tests/sim/cluster/etcd.h"

#include <kho/error.h>

static const uint64_t CONNECT_NS = 1000 * SIM_MS, REQUEST_NS = 3000 * SIM_MS;
/* The time that TCP keepalive needs to detect a dead peer: TCP_KEEPIDLE (10 s) plus 9 probes at
 * intervals of TCP_KEEPINTVL (5 s). */
static const uint64_t KEEPALIVE_NS = (10 + 9 * 5) * SIM_S;

enum outage { REFUSES, SILENT, LEADERLESS, OUTAGE_KINDS };

struct request {
    struct queue link;
    struct vetcd *etcd;
    uint32_t client;
    struct etcd_op *op; /* NULL once the client has its last report or has crashed */
    uint8_t kind;
    uint64_t revision;
    uint8_t *data; /* the value of a SWAP that has not arrived yet */
    size_t len;
    /* Scheduled simulator events that refer to this request. It is freed only after the last one
     * has run. */
    uint32_t pending_events;
    struct etcd_op_report response;
    uint8_t *value; /* the value in the response */
    /* State of a WATCH. */
    bool open, broken, event_pending;
    uint64_t next; /* the first revision that has not been reported */
};

struct vetcd {
    struct sim *sim;
    struct kho_random rng, timing_rng;
    vetcd_on_report on_report;
    void *owner;
    vetcd_on_change on_change;
    void *on_change_owner;
    struct vetcd_faults faults;
    /* etcd's cluster id, the store's current revision, and the revision up to which its history is
     * compacted. */
    uint64_t id, store_revision, compacted;
    uint8_t *value;
    size_t len;
    uint64_t revision; /* revision of the value, or 0 if there is no value */
    char key[ETCD_OP_KEY_SIZE];
    uint64_t unreachable_until;
    uint32_t unreachable_from; /* the affected client, or UINT32_MAX for all */
    enum outage outage;
    struct queue requests;
};

struct vetcd *vetcd_create(struct sim *sim, vetcd_on_report on_report, void *owner)
{
    struct vetcd *etcd = calloc(1, sizeof *etcd);
    KHO_ASSERT(etcd != NULL);
    etcd->sim = sim;
    etcd->on_report = on_report;
    etcd->owner = owner;
    sim_rng(sim, "etcd's store", 0, &etcd->rng);
    sim_rng(sim, "etcd latency", 0, &etcd->timing_rng);
    etcd->id = kho_random_next(&etcd->rng) | 1;
    etcd->store_revision = 1 + rng_below(&etcd->rng, 1000); /* the store has other users too */
    queue_init(&etcd->requests);
    return etcd;
}

static void request_free(struct request *request)
{
    queue_remove(&request->link);
    free(request->data);
    free(request->value);
    free(request);
}

void vetcd_destroy(struct vetcd *etcd)
{
    if (etcd == NULL)
        return;
    QUEUE_FOREACH_SAFE (link, &etcd->requests) {
        request_free(KHO_CONTAINER_OF(link, struct request, link));
    }
    free(etcd->value);
    free(etcd);
}

void vetcd_listen(struct vetcd *etcd, vetcd_on_change on_change, void *owner)
{
    etcd->on_change = on_change;
    etcd->on_change_owner = owner;
}

struct vetcd_faults *vetcd_faults(struct vetcd *etcd)
{
    return &etcd->faults;
}

const uint8_t *vetcd_value(const struct vetcd *etcd, size_t *ret_len)
{
    *ret_len = etcd->len;
    return etcd->value;
}

bool vetcd_swap_in_flight(const struct vetcd *etcd)
{
    QUEUE_FOREACH (link, &etcd->requests) {
        if (KHO_CONTAINER_OF(link, struct request, link)->data != NULL)
            return true;
    }
    return false;
}

/* --- Reports ---------------------------------------------------------------------------------- */

static void request_schedule(struct request *request, uint64_t ns, sim_callback call)
{
    request->pending_events++;
    sim_after(request->etcd->sim, ns, call, request, 0);
}

/* Accounts for an event that has fired. Returns false if the client no longer waits; the request
 * may then have been freed. */
static bool request_consume_event(struct request *request)
{
    request->pending_events--;
    if (request->op != NULL)
        return true;
    if (request->pending_events == 0)
        request_free(request);
    return false;
}

/* Delivers a report. The last report returns ownership of the operation to the client. */
static void request_report(struct request *request, const struct etcd_op_report *report)
{
    const struct vetcd *etcd = request->etcd;
    struct etcd_op *op = request->op;
    uint32_t client = request->client;
    if (report->last) {
        request->op = NULL;
        request->open = false;
        if (request->pending_events == 0)
            request_free(request);
    }
    etcd->on_report(etcd->owner, client, op, report);
}

static void request_end(struct request *request, int status)
{
    const struct etcd_op_report report = {.status = status, .last = true};
    request_report(request, &report);
}

static void on_unreachable(void *owner, uint64_t arg)
{
    (void)arg;
    if (request_consume_event(owner))
        request_end(owner, KHO_EETCDUNREACHABLE);
}

static void on_watch_closed(void *owner, uint64_t arg)
{
    (void)arg;
    if (request_consume_event(owner))
        request_end(owner, 0);
}

static struct etcd_op_report report_header(const struct vetcd *etcd)
{
    return (struct etcd_op_report){.etcd_id = etcd->id, .store_revision = etcd->store_revision};
}

static uint8_t *value_copy(const struct vetcd *etcd)
{
    uint8_t *copy = malloc(etcd->len);
    KHO_ASSERT(copy != NULL);
    memcpy(copy, etcd->value, etcd->len);
    return copy;
}

/* --- Watches ---------------------------------------------------------------------------------- */

static void on_watch_event(void *owner, uint64_t arg)
{
    struct request *watch = owner;
    const struct vetcd *etcd = watch->etcd;
    (void)arg;
    if (!request_consume_event(watch))
        return;
    watch->event_pending = false;
    if (watch->broken || etcd->revision < watch->next)
        return;
    struct etcd_op_report report = report_header(etcd);
    uint8_t *value = value_copy(etcd);
    report.revision = etcd->revision;
    report.value = value;
    report.len = etcd->len;
    watch->next = etcd->revision + 1;
    request_report(watch, &report);
    sim_free_poisoned(value, report.len);
}

static void watch_notify_soon(struct request *watch)
{
    if (!watch->open || watch->event_pending || watch->etcd->revision < watch->next)
        return;
    watch->event_pending = true;
    request_schedule(watch, rng_delay(&watch->etcd->timing_rng, 500 * SIM_US), on_watch_event);
}

static void watch_begin(struct request *watch)
{
    struct vetcd *etcd = watch->etcd;
    struct etcd_op_report report = report_header(etcd);
    request_report(watch, &report); /* reports that the watch was created */
    if (watch->revision < etcd->compacted) {
        sim_trace(etcd->sim, "etcd: client %u watches from revision %llu, which is compacted",
                  watch->client, (unsigned long long)watch->revision);
        sim_fault(etcd->sim, SIM_FAULT_etcd_stale);
        report.status = KHO_ESTALE;
        report.last = true;
        request_report(watch, &report);
        return;
    }
    watch->open = true;
    watch->next = watch->revision;
    watch_notify_soon(watch);
}

static void watch_break(struct request *watch, enum outage outage)
{
    watch->broken = true;
    if (outage == SILENT)
        request_schedule(watch, KEEPALIVE_NS, on_watch_closed);
    else
        request_schedule(watch, rng_delay(&watch->etcd->timing_rng, SIM_MS),
                         outage == LEADERLESS ? on_unreachable : on_watch_closed);
}

/* --- The store -------------------------------------------------------------------------------- */

static bool store_swap(struct vetcd *etcd, struct request *request)
{
    bool same = request->revision == etcd->revision;
    sim_trace(etcd->sim, "etcd: client %u swaps at revision %llu: %s", request->client,
              (unsigned long long)request->revision, same ? "done" : "conflict");
    if (!same) {
        sim_fault(etcd->sim, SIM_FAULT_etcd_race);
        return false;
    }
    uint8_t *before = etcd->value;
    size_t before_len = etcd->len;
    etcd->value = request->data;
    etcd->len = request->len;
    request->data = NULL;
    etcd->revision = ++etcd->store_revision;
    sim_hash_add(etcd->sim, XXH3_64bits(etcd->value, etcd->len));
    if (etcd->on_change != NULL)
        etcd->on_change(etcd->on_change_owner, before, before_len, etcd->value, etcd->len);
    free(before);
    QUEUE_FOREACH (link, &etcd->requests) {
        watch_notify_soon(KHO_CONTAINER_OF(link, struct request, link));
    }
    return true;
}

static void on_response(void *owner, uint64_t arg)
{
    struct request *request = owner;
    (void)arg;
    if (!request_consume_event(request))
        return;
    struct etcd_op_report report = request->response;
    uint8_t *value = request->value;
    request->value = NULL;
    request_report(request, &report);
    sim_free_poisoned(value, report.len);
}

/* Returns the latency of a response. With the fault `slow_response`, it may exceed the client's
 * timeout. */
static uint64_t response_delay(struct vetcd *etcd)
{
    uint64_t ns = rng_delay(&etcd->timing_rng, 500 * SIM_US);
    if (!rng_chance(&etcd->rng, etcd->faults.slow_response))
        return ns;
    sim_fault(etcd->sim, SIM_FAULT_etcd_slow);
    return ns + rng_between(&etcd->rng, 10 * SIM_MS, REQUEST_NS);
}

/* The request reaches the store and takes effect now. */
static void on_arrival(void *owner, uint64_t arg)
{
    struct request *request = owner;
    struct vetcd *etcd = request->etcd;
    (void)arg;
    etcd->store_revision += rng_below(&etcd->rng, 3);
    request->response = report_header(etcd);
    request->response.last = true;
    if (request->kind == ETCD_OP_SWAP) {
        if (request->op == NULL)
            sim_fault(etcd->sim, SIM_FAULT_etcd_late);
        request->response.swapped = store_swap(etcd, request);
        request->response.store_revision = etcd->store_revision;
        free(request->data);
        request->data = NULL;
    } else if (request->kind == ETCD_OP_GET && etcd->revision != 0 && request->op != NULL) {
        request->response.revision = etcd->revision;
        request->response.value = request->value = value_copy(etcd);
        request->response.len = etcd->len;
    }
    if (!request_consume_event(request))
        return;
    if (request->kind == ETCD_OP_WATCH) {
        watch_begin(request);
    } else if (rng_chance(&etcd->rng, etcd->faults.response_lost)) {
        sim_fault(etcd->sim, SIM_FAULT_etcd_lost);
        request_schedule(request, rng_delay(&etcd->timing_rng, 500 * SIM_US), on_unreachable);
    } else {
        request_schedule(request, response_delay(etcd), on_response);
    }
}

/* --- Requests --------------------------------------------------------------------------------- */

static bool is_unreachable(const struct vetcd *etcd, uint32_t client)
{
    return etcd->sim->now_ns < etcd->unreachable_until &&
           (etcd->unreachable_from == UINT32_MAX || etcd->unreachable_from == client);
}

/* Frees the value of a request that will never arrive. */
static void request_discard(struct request *request)
{
    free(request->data);
    request->data = NULL;
}

static void request_unreachable(struct request *request)
{
    struct vetcd *etcd = request->etcd;
    uint64_t outage_left_ns = etcd->unreachable_until - etcd->sim->now_ns;
    if (etcd->outage == REFUSES) {
        request_schedule(request, rng_delay(&etcd->timing_rng, 500 * SIM_US), on_unreachable);
    } else if (etcd->outage == SILENT) {
        request_schedule(request, CONNECT_NS, on_unreachable);
    } else {
        /* An etcd member without a leader has accepted the request. The client times out, but the
         * member may still forward the request once there is a leader again. */
        request_schedule(request, REQUEST_NS, on_unreachable);
        if (rng_below(&etcd->rng, 2) == 0)
            request_schedule(request, outage_left_ns + rng_delay(&etcd->timing_rng, SIM_MS),
                             on_arrival);
    }
    if (request->pending_events == 1)
        request_discard(request);
}

static void request_lost(struct request *request)
{
    struct vetcd *etcd = request->etcd;
    sim_fault(etcd->sim, SIM_FAULT_etcd_lost);
    request_schedule(request, rng_delay(&etcd->timing_rng, 500 * SIM_US), on_unreachable);
    request_discard(request);
}

void vetcd_submit(struct vetcd *etcd, uint32_t client, struct etcd_op *op)
{
    struct request *request = calloc(1, sizeof *request);
    KHO_ASSERT(request != NULL && op->kind >= ETCD_OP_GET && op->kind <= ETCD_OP_WATCH);
    if (etcd->key[0] == '\0')
        memcpy(etcd->key, op->key, sizeof etcd->key);
    if (strcmp(etcd->key, op->key) != 0)
        sim_fail(etcd->sim, "client %u uses the etcd key %s, but other clients use %s", client,
                 op->key, etcd->key);
    *request = (struct request){.etcd = etcd,
                                .client = client,
                                .op = op,
                                .kind = op->kind,
                                .revision = op->revision,
                                .len = op->len};
    queue_push(&etcd->requests, &request->link);
    if (op->kind == ETCD_OP_SWAP) {
        request->data = malloc(op->len);
        KHO_ASSERT(request->data != NULL);
        memcpy(request->data, op->data, op->len);
    }
    if (is_unreachable(etcd, client)) {
        request_unreachable(request);
        return;
    }
    if (rng_chance(&etcd->rng, etcd->faults.request_lost)) {
        request_lost(request);
        return;
    }
    if (op->kind != ETCD_OP_WATCH)
        request_schedule(request, REQUEST_NS, on_unreachable);
    bool late = op->kind == ETCD_OP_SWAP && rng_chance(&etcd->rng, etcd->faults.late_swap);
    request_schedule(request,
                     late ? REQUEST_NS + rng_between(&etcd->rng, SIM_MS, 2 * REQUEST_NS)
                          : rng_delay(&etcd->timing_rng, 500 * SIM_US),
                     on_arrival);
}

void vetcd_client_crashed(struct vetcd *etcd, uint32_t client)
{
    if (etcd == NULL)
        return;
    QUEUE_FOREACH_SAFE (link, &etcd->requests) {
        struct request *request = KHO_CONTAINER_OF(link, struct request, link);
        if (request->client != client || request->op == NULL)
            continue;
        request->op = NULL;
        request->open = false;
        if (request->pending_events == 0)
            request_free(request);
    }
}

/* --- Faults ----------------------------------------------------------------------------------- */

void vetcd_outage(struct vetcd *etcd, struct kho_random *rng, uint32_t client, uint64_t ns)
{
    static const char *const outages[] = {"refuses connections", "is silent", "has no leader"};
    if (etcd->sim->now_ns < etcd->unreachable_until)
        return;
    etcd->unreachable_until = etcd->sim->now_ns + ns;
    etcd->unreachable_from = client;
    etcd->outage = (enum outage)rng_below(rng, OUTAGE_KINDS);
    sim_trace(etcd->sim, "fault: etcd %s for %llu ms to client %d", outages[etcd->outage],
              (unsigned long long)(ns / SIM_MS), (int)client);
    sim_fault(etcd->sim, SIM_FAULT_etcd_away);
    QUEUE_FOREACH (link, &etcd->requests) {
        struct request *watch = KHO_CONTAINER_OF(link, struct request, link);
        if (watch->open && !watch->broken && is_unreachable(etcd, watch->client))
            watch_break(watch, etcd->outage);
    }
}

bool vetcd_break_watch(struct vetcd *etcd, struct kho_random *rng)
{
    struct request *chosen = NULL;
    uint64_t count = 0;
    QUEUE_FOREACH (link, &etcd->requests) {
        struct request *watch = KHO_CONTAINER_OF(link, struct request, link);
        if (watch->open && !watch->broken && rng_below(rng, ++count) == 0)
            chosen = watch;
    }
    if (chosen == NULL)
        return false;
    sim_trace(etcd->sim, "fault: the watch of client %u breaks", chosen->client);
    watch_break(chosen, (enum outage)rng_below(rng, OUTAGE_KINDS));
    return true;
}

void vetcd_compact(struct vetcd *etcd, struct kho_random *rng)
{
    etcd->store_revision += rng_between(rng, 1, 1000);
    etcd->compacted = etcd->store_revision;
    sim_trace(etcd->sim, "fault: etcd is compacted up to revision %llu",
              (unsigned long long)etcd->compacted);
}

void vetcd_overwrite(struct vetcd *etcd, const uint8_t *value, size_t len)
{
    free(etcd->value);
    etcd->value = malloc(len);
    KHO_ASSERT(etcd->value != NULL);
    memcpy(etcd->value, value, len);
    etcd->len = len;
    etcd->revision = ++etcd->store_revision;
    QUEUE_FOREACH (link, &etcd->requests) {
        watch_notify_soon(KHO_CONTAINER_OF(link, struct request, link));
    }
}

void vetcd_heal(struct vetcd *etcd)
{
    if (etcd == NULL)
        return;
    etcd->unreachable_until = 0;
    etcd->faults = (struct vetcd_faults){0};
}
