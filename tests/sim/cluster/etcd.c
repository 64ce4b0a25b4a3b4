/* etcd.c: owns the value, its revisions, and the requests of all clients (etcd.h).
 *
 * Happy path: a request arrives, takes effect, and is answered; a WATCH is told that it was made,
 * then each value from its revision on, or the newest of several at once.
 *
 * How it fails, as uv_etcd.c tells it: what isn't answered within REQUEST_MS, or whose connection
 * is refused or breaks, ends with KHO_EETCDAWAY and nothing else in its report. The stream of a
 * WATCH ends with 0 once it had begun, or with KHO_EETCDAWAY where its member lost the leader;
 * one whose machine is gone is found out by TCP's keepalive. A WATCH that would begin in what is
 * compacted is told so (KHO_ESTALE). */
#include "tests/sim/cluster/etcd.h"

#include <kho/error.h>

static const uint64_t CONNECT_NS = 1000 * SIM_MS, REQUEST_NS = 3000 * SIM_MS;
/* TCP_KEEPIDLE, then as many probes as Linux sends, TCP_KEEPINTVL apart. */
static const uint64_t KEEPALIVE_NS = (10 + 9 * 5) * SIM_S;

enum manner { REFUSES, SILENT, LEADERLESS, MANNERS };

struct request {
    struct queue link;
    struct vetcd *etcd;
    uint32_t client;
    struct provider_op *op; /* NULL: it has ended for its client, or that one is gone */
    uint8_t kind;
    uint64_t revision;
    uint8_t *data; /* of a SWAP that hasn't arrived */
    size_t len;
    uint32_t events; /* on their way to it: it stays until then */
    struct provider_report answer;
    uint8_t *value; /* the answer's */
    /* A WATCH's. */
    bool open, deaf, telling;
    uint64_t next; /* the first revision that it wasn't told of */
};

struct vetcd {
    struct sim *sim;
    struct kho_random dice, pace;
    vetcd_told told;
    void *owner;
    vetcd_put put;
    void *put_owner;
    struct vetcd_faults faults;
    uint64_t id, now, compacted; /* of the cluster; revisions of the store */
    uint8_t *value;
    size_t len;
    uint64_t revision; /* of the value; 0: there is none */
    char key[PROVIDER_KEY_SIZE];
    uint64_t away_until;
    uint32_t away_from; /* a client; UINT32_MAX: all */
    enum manner manner;
    struct queue requests;
};

struct vetcd *vetcd_create(struct sim *sim, vetcd_told told, void *owner)
{
    struct vetcd *etcd = calloc(1, sizeof *etcd);
    KHO_ASSERT(etcd != NULL);
    etcd->sim = sim;
    etcd->told = told;
    etcd->owner = owner;
    sim_dice(sim, "etcd's store", 0, &etcd->dice);
    sim_dice(sim, "etcd's pace", 0, &etcd->pace);
    etcd->id = kho_random_next(&etcd->dice) | 1;
    etcd->now = 1 + dice_below(&etcd->dice, 1000); /* others use it, too */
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

void vetcd_listen(struct vetcd *etcd, vetcd_put put, void *owner)
{
    etcd->put = put;
    etcd->put_owner = owner;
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

bool vetcd_swapping(const struct vetcd *etcd)
{
    QUEUE_FOREACH (link, &etcd->requests) {
        if (KHO_CONTAINER_OF(link, struct request, link)->data != NULL)
            return true;
    }
    return false;
}

/* --- Reports ---------------------------------------------------------------------------------- */

static void request_later(struct request *request, uint64_t ns, sim_call call)
{
    request->events++;
    sim_after(request->etcd->sim, ns, call, request, 0);
}

/* An event has come. False: nobody wants it any more, and the request may be gone. */
static bool request_event(struct request *request)
{
    request->events--;
    if (request->op != NULL)
        return true;
    if (request->events == 0)
        request_free(request);
    return false;
}

/* The op is the client's again with its last report. */
static void request_tell(struct request *request, const struct provider_report *report)
{
    const struct vetcd *etcd = request->etcd;
    struct provider_op *op = request->op;
    uint32_t client = request->client;
    if (report->last) {
        request->op = NULL;
        request->open = false;
        if (request->events == 0)
            request_free(request);
    }
    etcd->told(etcd->owner, client, op, report);
}

static void request_end(struct request *request, int status)
{
    const struct provider_report report = {.status = status, .last = true};
    request_tell(request, &report);
}

static void on_away(void *owner, uint64_t arg)
{
    (void)arg;
    if (request_event(owner))
        request_end(owner, KHO_EETCDAWAY);
}

static void on_stream_over(void *owner, uint64_t arg)
{
    (void)arg;
    if (request_event(owner))
        request_end(owner, 0);
}

static struct provider_report header_of(const struct vetcd *etcd)
{
    return (struct provider_report){.etcd_id = etcd->id, .now = etcd->now};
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
    if (!request_event(watch))
        return;
    watch->telling = false;
    if (watch->deaf || etcd->revision < watch->next)
        return;
    struct provider_report report = header_of(etcd);
    uint8_t *value = value_copy(etcd);
    report.revision = etcd->revision;
    report.value = value;
    report.len = etcd->len;
    watch->next = etcd->revision + 1;
    request_tell(watch, &report);
    sim_give_back(value, report.len);
}

static void watch_tell_soon(struct request *watch)
{
    if (!watch->open || watch->telling || watch->etcd->revision < watch->next)
        return;
    watch->telling = true;
    request_later(watch, dice_delay(&watch->etcd->pace, 500 * SIM_US), on_watch_event);
}

static void watch_begin(struct request *watch)
{
    struct vetcd *etcd = watch->etcd;
    struct provider_report report = header_of(etcd);
    request_tell(watch, &report); /* it is made */
    if (watch->revision < etcd->compacted) {
        sim_trace(etcd->sim, "etcd: client %u watches from revision %llu, which is compacted",
                  watch->client, (unsigned long long)watch->revision);
        sim_fault(etcd->sim, SIM_FAULT_etcd_stale);
        report.status = KHO_ESTALE;
        report.last = true;
        request_tell(watch, &report);
        return;
    }
    watch->open = true;
    watch->next = watch->revision;
    watch_tell_soon(watch);
}

static void watch_break(struct request *watch, enum manner manner)
{
    watch->deaf = true;
    if (manner == SILENT)
        request_later(watch, KEEPALIVE_NS, on_stream_over);
    else
        request_later(watch, dice_delay(&watch->etcd->pace, SIM_MS),
                      manner == LEADERLESS ? on_away : on_stream_over);
}

/* --- The store -------------------------------------------------------------------------------- */

static bool store_swap(struct vetcd *etcd, struct request *request)
{
    bool same = request->revision == etcd->revision;
    sim_trace(etcd->sim, "etcd: client %u swaps at revision %llu: %s", request->client,
              (unsigned long long)request->revision, same ? "done" : "another was faster");
    if (!same) {
        sim_fault(etcd->sim, SIM_FAULT_etcd_race);
        return false;
    }
    uint8_t *before = etcd->value;
    size_t before_len = etcd->len;
    etcd->value = request->data;
    etcd->len = request->len;
    request->data = NULL;
    etcd->revision = ++etcd->now;
    sim_mix(etcd->sim, XXH3_64bits(etcd->value, etcd->len));
    if (etcd->put != NULL)
        etcd->put(etcd->put_owner, before, before_len, etcd->value, etcd->len);
    free(before);
    QUEUE_FOREACH (link, &etcd->requests) {
        watch_tell_soon(KHO_CONTAINER_OF(link, struct request, link));
    }
    return true;
}

static void on_answer(void *owner, uint64_t arg)
{
    struct request *request = owner;
    (void)arg;
    if (!request_event(request))
        return;
    struct provider_report report = request->answer;
    uint8_t *value = request->value;
    request->value = NULL;
    request_tell(request, &report);
    sim_give_back(value, report.len);
}

/* So long does an answer take; with `slow` it may come when nobody waits any more. */
static uint64_t answer_delay(struct vetcd *etcd)
{
    uint64_t ns = dice_delay(&etcd->pace, 500 * SIM_US);
    if (!dice_chance(&etcd->dice, etcd->faults.slow))
        return ns;
    sim_fault(etcd->sim, SIM_FAULT_etcd_slow);
    return ns + dice_between(&etcd->dice, 10 * SIM_MS, REQUEST_NS);
}

/* It takes effect now. */
static void on_arrival(void *owner, uint64_t arg)
{
    struct request *request = owner;
    struct vetcd *etcd = request->etcd;
    (void)arg;
    etcd->now += dice_below(&etcd->dice, 3);
    request->answer = header_of(etcd);
    request->answer.last = true;
    if (request->kind == PROVIDER_SWAP) {
        if (request->op == NULL)
            sim_fault(etcd->sim, SIM_FAULT_etcd_late);
        request->answer.swapped = store_swap(etcd, request);
        request->answer.now = etcd->now;
        free(request->data);
        request->data = NULL;
    } else if (request->kind == PROVIDER_GET && etcd->revision != 0 && request->op != NULL) {
        request->answer.revision = etcd->revision;
        request->answer.value = request->value = value_copy(etcd);
        request->answer.len = etcd->len;
    }
    if (!request_event(request))
        return;
    if (request->kind == PROVIDER_WATCH) {
        watch_begin(request);
    } else if (dice_chance(&etcd->dice, etcd->faults.lost)) {
        sim_fault(etcd->sim, SIM_FAULT_etcd_lost);
        request_later(request, dice_delay(&etcd->pace, 500 * SIM_US), on_away);
    } else {
        request_later(request, answer_delay(etcd), on_answer);
    }
}

/* --- Requests --------------------------------------------------------------------------------- */

static bool is_away(const struct vetcd *etcd, uint32_t client)
{
    return etcd->sim->now_ns < etcd->away_until &&
           (etcd->away_from == UINT32_MAX || etcd->away_from == client);
}

/* It won't arrive. */
static void request_nowhere(struct request *request)
{
    free(request->data);
    request->data = NULL;
}

static void request_away(struct request *request)
{
    struct vetcd *etcd = request->etcd;
    uint64_t back = etcd->away_until - etcd->sim->now_ns;
    if (etcd->manner == REFUSES) {
        request_later(request, dice_delay(&etcd->pace, 500 * SIM_US), on_away);
    } else if (etcd->manner == SILENT) {
        request_later(request, CONNECT_NS, on_away);
    } else {
        /* Its member took it, and hands it to whoever leads in the end. */
        request_later(request, REQUEST_NS, on_away);
        if (dice_below(&etcd->dice, 2) == 0)
            request_later(request, back + dice_delay(&etcd->pace, SIM_MS), on_arrival);
    }
    if (request->events == 1)
        request_nowhere(request);
}

static void request_lost(struct request *request)
{
    struct vetcd *etcd = request->etcd;
    sim_fault(etcd->sim, SIM_FAULT_etcd_lost);
    request_later(request, dice_delay(&etcd->pace, 500 * SIM_US), on_away);
    request_nowhere(request);
}

void vetcd_ask(struct vetcd *etcd, uint32_t client, struct provider_op *op)
{
    struct request *request = calloc(1, sizeof *request);
    KHO_ASSERT(request != NULL && op->kind >= PROVIDER_GET && op->kind <= PROVIDER_WATCH);
    if (etcd->key[0] == '\0')
        memcpy(etcd->key, op->key, sizeof etcd->key);
    if (strcmp(etcd->key, op->key) != 0)
        sim_fail(etcd->sim, "client %u asks etcd for %s, others for %s", client, op->key,
                 etcd->key);
    *request = (struct request){.etcd = etcd,
                                .client = client,
                                .op = op,
                                .kind = op->kind,
                                .revision = op->revision,
                                .len = op->len};
    queue_push(&etcd->requests, &request->link);
    if (op->kind == PROVIDER_SWAP) {
        request->data = malloc(op->len);
        KHO_ASSERT(request->data != NULL);
        memcpy(request->data, op->data, op->len);
    }
    if (is_away(etcd, client)) {
        request_away(request);
        return;
    }
    if (dice_chance(&etcd->dice, etcd->faults.unsent)) {
        request_lost(request);
        return;
    }
    if (op->kind != PROVIDER_WATCH)
        request_later(request, REQUEST_NS, on_away);
    bool late = op->kind == PROVIDER_SWAP && dice_chance(&etcd->dice, etcd->faults.late);
    request_later(request,
                  late ? REQUEST_NS + dice_between(&etcd->dice, SIM_MS, 2 * REQUEST_NS)
                       : dice_delay(&etcd->pace, 500 * SIM_US),
                  on_arrival);
}

void vetcd_client_gone(struct vetcd *etcd, uint32_t client)
{
    if (etcd == NULL)
        return;
    QUEUE_FOREACH_SAFE (link, &etcd->requests) {
        struct request *request = KHO_CONTAINER_OF(link, struct request, link);
        if (request->client != client || request->op == NULL)
            continue;
        request->op = NULL;
        request->open = false;
        if (request->events == 0)
            request_free(request);
    }
}

/* --- Faults ----------------------------------------------------------------------------------- */

void vetcd_away(struct vetcd *etcd, struct kho_random *dice, uint32_t client, uint64_t ns)
{
    static const char *const manners[] = {"refuses", "is silent", "has no leader"};
    if (etcd->sim->now_ns < etcd->away_until)
        return;
    etcd->away_until = etcd->sim->now_ns + ns;
    etcd->away_from = client;
    etcd->manner = (enum manner)dice_below(dice, MANNERS);
    sim_trace(etcd->sim, "fault: etcd %s for %llu ms to client %d", manners[etcd->manner],
              (unsigned long long)(ns / SIM_MS), (int)client);
    sim_fault(etcd->sim, SIM_FAULT_etcd_away);
    QUEUE_FOREACH (link, &etcd->requests) {
        struct request *watch = KHO_CONTAINER_OF(link, struct request, link);
        if (watch->open && !watch->deaf && is_away(etcd, watch->client))
            watch_break(watch, etcd->manner);
    }
}

bool vetcd_break(struct vetcd *etcd, struct kho_random *dice)
{
    struct request *chosen = NULL;
    uint64_t count = 0;
    QUEUE_FOREACH (link, &etcd->requests) {
        struct request *watch = KHO_CONTAINER_OF(link, struct request, link);
        if (watch->open && !watch->deaf && dice_below(dice, ++count) == 0)
            chosen = watch;
    }
    if (chosen == NULL)
        return false;
    sim_trace(etcd->sim, "fault: the watch of client %u breaks", chosen->client);
    watch_break(chosen, (enum manner)dice_below(dice, MANNERS));
    return true;
}

void vetcd_compact(struct vetcd *etcd, struct kho_random *dice)
{
    etcd->now += dice_between(dice, 1, 1000);
    etcd->compacted = etcd->now;
    sim_trace(etcd->sim, "fault: etcd is compacted up to revision %llu",
              (unsigned long long)etcd->compacted);
}

void vetcd_heal(struct vetcd *etcd)
{
    if (etcd == NULL)
        return;
    etcd->away_until = 0;
    etcd->faults = (struct vetcd_faults){0};
}
