/* churn_load.c: forks the clients before the parent has any thread. Each client loads its records
 * in a closed loop, and then reads and writes them in an open loop until the parent stops it.
 * Finally it reads all of them back, because the random reads miss most lost writes. */
#include "bench/scenarios/churn_load.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/base.h>

#include "bench/scenarios/phase.h"
#include "bench/util/interrupt.h"
#include "bench/util/message.h"
#include "bench/util/rng.h"

enum { SLOTS = 1024, BATCH = 256, BATCHES = 8, DEADLINE_MS = 10000 };

struct churn_op {
    struct pipeline_call slot;
    uint64_t own_index; /* index among the client's records */
    uint32_t phase, revision;
    bool write;
};

struct churn_client {
    const struct churn_load *load;
    struct churn_shared *shared;
    size_t index;
    struct connection *connection;
    uint64_t count;         /* number of records that this client owns */
    uint32_t *acked, *sent; /* per record, the last revision acknowledged and the last one sent */
    uint8_t *written_in;    /* per record: 1 + the phase of its last write; 0 if none */
    struct churn_op ops[SLOTS];
    struct rng rng;
    char *value;
};

static uint64_t record_number(const struct churn_client *c, uint64_t own_index)
{
    return own_index * c->load->clients + c->index;
}

static void failed(struct churn_client *c, int error)
{
    c->shared->clients[c->index].failed++;
    if (c->shared->clients[c->index].first_error == 0)
        c->shared->clients[c->index].first_error = error;
}

/* --- Preload ---------------------------------------------------------------------------------- */

static void generate_record(void *owner, uint64_t own_index, struct kho_item *item, char **at)
{
    const struct churn_client *c = owner;
    phase_numbered_record(c->load->values, record_number(c, own_index), 0, item, at);
}

static int preload(struct churn_client *c)
{
    static struct phase_figures figures;
    const struct phase_plan plan = {.name = "load",
                                    .collection = CHURN_COLLECTION,
                                    .call = kho_put,
                                    .total = c->count,
                                    .generate = generate_record,
                                    .owner = c,
                                    .record_max = VALUE_KEY + c->load->values->max,
                                    .batch = BATCH,
                                    .inflight = BATCHES};
    uint64_t began_ns = uv_hrtime();
    int error = phase_run(c->connection, &plan, &figures);
    if (error == 0 && figures.failed > 0)
        error = -EIO;
    if (error == 0)
        error = connection_flush(c->connection);
    c->shared->clients[c->index].preload_ns = uv_hrtime() - began_ns;
    return error;
}

/* --- Operations ------------------------------------------------------------------------------- */

/* Checks a read of a record whose revision `oldest` was acknowledged before the read began. */
static bool read_check(struct churn_client *c, uint64_t own_index, uint32_t oldest,
                       const struct kho_result *result)
{
    uint32_t revision = 0;
    if (result->status != 0) {
        failed(c, result->status);
        return false;
    }

    bool correct = value_check(c->load->values, record_number(c, own_index), result->value,
                               result->value_len, &revision) &&
                   revision >= oldest && revision <= c->sent[own_index];
    c->shared->clients[c->index].wrong += !correct;
    return correct;
}

static void op_record(struct churn_op *op, const struct kho_result *result, uint64_t now_ns)
{
    struct churn_client *c = op->slot.pipeline->owner;
    struct churn_figures *figures = &c->shared->clients[c->index].phases[op->phase];
    if (result->status != 0) {
        failed(c, result->status);
        return;
    }

    if (op->write) {
        figures->writes++;
        if (c->acked[op->own_index] < op->revision)
            c->acked[op->own_index] = op->revision;
        figures->touched += c->written_in[op->own_index] != op->phase + 1;
        c->written_in[op->own_index] = (uint8_t)(op->phase + 1);
    } else if (!read_check(c, op->own_index, op->revision, result)) {
        return;
    }
    histogram_add(&figures->latency, now_ns - op->slot.began_ns, 1);
}

static void on_op_done(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct churn_op *op = arg;
    uint64_t now_ns = uv_hrtime();
    (void)client;
    (void)count;
    op_record(op, results, now_ns);
    pipeline_complete(&op->slot, now_ns);
}

static bool op_prepare(struct pipeline_call *slot)
{
    const struct churn_client *c = slot->pipeline->owner;
    return __atomic_load_n(&c->shared->stopping, __ATOMIC_ACQUIRE) == 0;
}

/* Submits a random get or put. If the library rejects it, even as busy, it counts as failed. */
static int op_submit(struct pipeline_call *slot)
{
    struct churn_op *op = KHO_CONTAINER_OF(slot, struct churn_op, slot);
    struct churn_client *c = slot->pipeline->owner;
    char key[VALUE_KEY];
    op->own_index = rng_below(&c->rng, c->count);
    op->phase = __atomic_load_n(&c->shared->phase, __ATOMIC_ACQUIRE);
    op->write = (double)rng_below(&c->rng, 1000000) >= c->load->reads * 1e6;

    uint64_t number = record_number(c, op->own_index);
    struct kho_item item = {.key = key, .key_len = VALUE_KEY};
    value_key(number, key);

    int error;
    if (op->write) {
        op->revision = ++c->sent[op->own_index];
        item.value = c->value;
        item.value_len = value_generate(c->load->values, number, op->revision, c->value);
        error = kho_put(c->connection->client, CHURN_COLLECTION, &item, 1, DEADLINE_MS, on_op_done,
                        op, NULL);
    } else {
        /* The get must return at least the revision that is acknowledged by now. */
        op->revision = c->acked[op->own_index];
        error = kho_get(c->connection->client, CHURN_COLLECTION, &item, 1, DEADLINE_MS, on_op_done,
                        op, NULL);
    }

    if (error == 0)
        return 0;
    op_record(op, &(struct kho_result){.status = error}, uv_hrtime());
    return PIPELINE_SKIPPED;
}

static int run_operations(struct churn_client *c)
{
    struct pipeline pipeline = {.client = c->connection->client,
                                .owner = c,
                                .prepare = op_prepare,
                                .submit = op_submit,
                                .calls_per_second = c->load->rate / (double)c->load->clients,
                                .seed = c->load->seed + c->index};
    for (size_t i = 0; i < SLOTS; i++)
        pipeline_add(&pipeline, &c->ops[i].slot);
    return pipeline_run(&pipeline, &c->connection->loop);
}

/* --- Read-back -------------------------------------------------------------------------------- */

static void generate_key(void *owner, uint64_t own_index, struct kho_item *item, char **at)
{
    phase_numbered_key(NULL, record_number(owner, own_index), item, at);
}

static bool check_read_back(void *owner, uint64_t own_index, const struct kho_result *result)
{
    struct churn_client *c = owner;
    return read_check(c, own_index, c->acked[own_index], result);
}

static int read_back(struct churn_client *c)
{
    static struct phase_figures figures;
    const struct phase_plan plan = {.name = "readback",
                                    .collection = CHURN_COLLECTION,
                                    .call = kho_get,
                                    .total = c->count,
                                    .generate = generate_key,
                                    .check = check_read_back,
                                    .owner = c,
                                    .record_max = VALUE_KEY,
                                    .batch = BATCH,
                                    .inflight = BATCHES};
    int error = phase_run(c->connection, &plan, &figures);
    c->shared->clients[c->index].read_back = figures.records;
    return error;
}

/* --- Processes -------------------------------------------------------------------------------- */

static int client_run(struct workers *workers, size_t index, void *arg)
{
    const struct churn_load *load = arg;
    static struct churn_client client; /* one per process, which ends when this function returns */
    struct churn_client *c = &client;
    c->load = load;
    c->shared = workers->shared;
    c->index = index;
    c->count = load->records / load->clients;

    c->acked = calloc(c->count, sizeof *c->acked);
    c->sent = calloc(c->count, sizeof *c->sent);
    c->written_in = calloc(c->count, sizeof *c->written_in);
    c->value = malloc(load->values->max);
    c->rng = rng_from_seed(load->seed * 1000 + index);

    int error = UV_ENOMEM;
    if (c->acked != NULL && c->sent != NULL && c->written_in != NULL && c->value != NULL)
        error = connection_open(&c->connection, load->driver->seeds, load->driver->load_certs);
    if (error == 0)
        error = preload(c);
    if (error == 0 && workers_await_order(workers)) {
        error = run_operations(c);
        if (error == 0)
            error = read_back(c);
        connection_release(c->connection);
    }

    if (error != 0)
        warnx("a client process failed: %s", kho_strerror(error));
    return error != 0;
}

bool churn_load_start(struct churn_load *load)
{
    int error =
        workers_start(&load->workers, load->clients, sizeof *load->shared, client_run, load);
    if (!driver_check(load->driver, error, "cannot start the client processes"))
        return false;
    load->shared = load->workers.shared;
    int ready = 0;
    while (ready == 0 && driver_running(load->driver))
        ready = workers_poll_ready(&load->workers);
    if (ready <= 0)
        return driver_fail(load->driver, "the clients did not load all records");
    workers_give_order(&load->workers);
    return true;
}

void churn_load_set_phase(struct churn_load *load, uint32_t phase)
{
    __atomic_store_n(&load->shared->phase, phase, __ATOMIC_RELEASE);
}

void churn_load_stop(struct churn_load *load)
{
    __atomic_store_n(&load->shared->stopping, 1, __ATOMIC_RELEASE);
    while (!workers_poll_finished(&load->workers) && !interrupt_overdue())
        continue;
    if (load->workers.failed_count > 0)
        driver_fail(load->driver, "a client process did not end normally");
}

void churn_load_figures(const struct churn_load *load, uint32_t phase,
                        struct churn_figures *ret_figures)
{
    histogram_clear(&ret_figures->latency);
    ret_figures->writes = ret_figures->touched = 0;
    for (size_t i = 0; i < load->clients; i++) {
        const struct churn_figures *f = &load->shared->clients[i].phases[phase];
        histogram_merge(&ret_figures->latency, &f->latency);
        ret_figures->writes += f->writes;
        ret_figures->touched += f->touched;
    }
}
