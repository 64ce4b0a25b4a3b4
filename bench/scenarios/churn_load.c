/* churn_load.c: forks the clients before the parent has any thread. Each client loads its records
 * in a closed loop, and then reads and writes them in an open loop until the parent stops it. */
#include "bench/scenarios/churn_load.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <internal/base/base.h>

#include "bench/cluster/connection.h"
#include "bench/load/pipeline.h"
#include "bench/util/rng.h"

enum { SLOTS = 1024, BATCH = 256, BATCHES = 8, DEADLINE_MS = 10000, POLL_MS = 50 };

struct churn_op {
    struct pipeline_call slot;
    uint64_t own_index; /* index among the client's records; for a batch, the first index */
    uint32_t phase, revision;
    bool write;
};

struct churn_client {
    const struct churn_load *load;
    struct churn_shared *shared;
    size_t index;
    struct connection connection;
    uint64_t count;         /* number of records that this client owns */
    uint32_t *acked, *sent; /* per record, the last revision acknowledged and the last one sent */
    uint8_t *written_in;    /* per record, 1 + the last phase in which it was written */
    struct churn_op ops[SLOTS];
    struct rng rng;
    char *value;
    /* State of the preload. */
    uint64_t next;
    struct kho_item items[BATCH];
    char *bytes;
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

static void on_preloaded(struct kho *client, const struct kho_result *results, size_t count,
                         void *arg)
{
    struct pipeline_call *slot = arg;
    (void)client;
    for (size_t i = 0; i < count; i++)
        if (results[i].status != 0)
            failed(slot->pipeline->owner, results[i].status);
    pipeline_complete(slot, uv_hrtime());
}

static bool preload_prepare(struct pipeline_call *slot)
{
    struct churn_op *op = KHO_CONTAINER_OF(slot, struct churn_op, slot);
    struct churn_client *c = slot->pipeline->owner;
    op->own_index = c->next;
    c->next += BATCH;
    return op->own_index < c->count;
}

static int preload_submit(struct pipeline_call *slot)
{
    const struct churn_op *op = KHO_CONTAINER_OF(slot, struct churn_op, slot);
    struct churn_client *c = slot->pipeline->owner;
    size_t count = kho_min(BATCH, c->count - op->own_index);
    for (size_t i = 0; i < count; i++) {
        char *at = c->bytes + i * (c->load->values->max + VALUE_KEY);
        uint64_t number = record_number(c, op->own_index + i);
        value_key(number, at);
        c->items[i] = (struct kho_item){
            .key = at,
            .key_len = VALUE_KEY,
            .value = at + VALUE_KEY,
            .value_len = value_generate(c->load->values, number, 0, at + VALUE_KEY)};
    }
    return kho_put(c->connection.client, CHURN_COLLECTION, c->items, count, 60000, on_preloaded,
                   slot, NULL);
}

static int run(struct churn_client *c, struct pipeline pipeline, size_t slots)
{
    pipeline.client = c->connection.client;
    pipeline.owner = c;
    for (size_t i = 0; i < slots; i++)
        pipeline_add(&pipeline, &c->ops[i].slot);
    int error = pipeline_run(&pipeline, &c->connection.loop);
    if (pipeline.call_error != 0)
        failed(c, pipeline.call_error);
    return error;
}

static int preload(struct churn_client *c)
{
    uint64_t began_ns = uv_hrtime();
    int error =
        run(c, (struct pipeline){.prepare = preload_prepare, .submit = preload_submit}, BATCHES);
    if (error == 0)
        error = connection_flush(&c->connection);
    c->shared->clients[c->index].preload_ns = uv_hrtime() - began_ns;
    return error;
}

/* --- Operations ------------------------------------------------------------------------------- */

static void op_record(struct churn_op *op, const struct kho_result *result, uint64_t now_ns)
{
    struct churn_client *c = op->slot.pipeline->owner;
    struct churn_figures *figures = &c->shared->clients[c->index].phases[op->phase];
    histogram_add(&figures->latency, now_ns - op->slot.began_ns, 1);
    if (result->status != 0) {
        failed(c, result->status);
    } else if (op->write) {
        figures->writes++;
        if (c->acked[op->own_index] < op->revision)
            c->acked[op->own_index] = op->revision;
        figures->touched += c->written_in[op->own_index] != op->phase + 1;
        c->written_in[op->own_index] = (uint8_t)(op->phase + 1);
    } else {
        uint32_t revision = 0;
        figures->reads++;
        if (!value_check(c->load->values, record_number(c, op->own_index), result->value,
                         result->value_len, &revision) ||
            revision < op->revision || revision > c->sent[op->own_index])
            c->shared->clients[c->index].wrong++;
    }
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

/* An operation that the library rejects counts as failed, even if the client is only busy. */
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
        error = kho_put(c->connection.client, CHURN_COLLECTION, &item, 1, DEADLINE_MS, on_op_done,
                        op, NULL);
    } else {
        op->revision = c->acked[op->own_index];
        error = kho_get(c->connection.client, CHURN_COLLECTION, &item, 1, DEADLINE_MS, on_op_done,
                        op, NULL);
    }
    if (error == 0)
        return 0;
    op_record(op, &(struct kho_result){.status = error}, uv_hrtime());
    return PIPELINE_SKIPPED;
}

static int run_operations(struct churn_client *c)
{
    const struct pipeline pipeline = {.prepare = op_prepare,
                                      .submit = op_submit,
                                      .calls_per_second = c->load->rate / (double)c->load->clients,
                                      .seed = c->load->seed + c->index};
    return run(c, pipeline, SLOTS);
}

/* --- Processes -------------------------------------------------------------------------------- */

static int client_run(const struct churn_load *load, size_t index)
{
    struct churn_client *c = calloc(1, sizeof *c);
    if (c == NULL)
        return 1;
    c->load = load;
    c->shared = load->shared;
    c->index = index;
    c->count = load->records / load->clients;
    c->acked = calloc(c->count, sizeof *c->acked);
    c->sent = calloc(c->count, sizeof *c->sent);
    c->written_in = calloc(c->count, sizeof *c->written_in);
    c->value = malloc(load->values->max);
    c->bytes = malloc(BATCH * (load->values->max + VALUE_KEY));
    c->rng = rng_from_seed(load->seed * 1000 + index);
    int error = UV_ENOMEM;
    if (c->acked != NULL && c->sent != NULL && c->written_in != NULL && c->value != NULL &&
        c->bytes != NULL)
        error = connection_open(&c->connection, load->seeds, load->certs, false);
    if (error == 0)
        error = preload(c);
    if (error == 0) {
        __atomic_store_n(&c->shared->clients[index].ready, 1, __ATOMIC_RELEASE);
        error = run_operations(c);
        connection_close(&c->connection);
    }
    if (error != 0)
        fprintf(stderr, "kho-bench: a client process failed: %s\n", kho_strerror(error));
    return error != 0;
}

static bool any_client_exited(const struct churn_load *load)
{
    for (size_t i = 0; i < load->clients; i++) {
        siginfo_t info = {.si_pid = 0};
        if (waitid(P_PID, (id_t)load->pids[i], &info, WEXITED | WNOHANG | WNOWAIT) != 0 ||
            info.si_pid != 0)
            return true;
    }
    return false;
}

int churn_load_start(struct churn_load *load)
{
    pid_t parent = getpid();
    load->shared =
        mmap(NULL, sizeof *load->shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (load->shared == MAP_FAILED) {
        load->shared = NULL;
        fprintf(stderr, "kho-bench: cannot allocate shared memory: %s\n", strerror(errno));
        return -1;
    }
    for (size_t i = 0; i < load->clients; i++) {
        load->pids[i] = fork();
        if (load->pids[i] == 0) {
            prctl(PR_SET_PDEATHSIG, SIGKILL);
            _exit(getppid() == parent ? client_run(load, i) : 1);
        }
        if (load->pids[i] < 0) {
            fprintf(stderr, "kho-bench: cannot start the client processes: %s\n", strerror(errno));
            return -1;
        }
    }
    for (size_t ready = 0; ready < load->clients;) {
        ready = 0;
        for (size_t i = 0; i < load->clients; i++)
            ready += __atomic_load_n(&load->shared->clients[i].ready, __ATOMIC_ACQUIRE);
        if (ready < load->clients && any_client_exited(load)) {
            fprintf(stderr, "kho-bench: a client process exited before it was ready\n");
            return -1;
        }
        usleep(POLL_MS * 1000);
    }
    return 0;
}

void churn_load_set_phase(struct churn_load *load, uint32_t phase)
{
    __atomic_store_n(&load->shared->phase, phase, __ATOMIC_RELEASE);
}

size_t churn_load_stop(struct churn_load *load)
{
    size_t failures = 0;
    if (load->shared == NULL)
        return 0;
    __atomic_store_n(&load->shared->stopping, 1, __ATOMIC_RELEASE);
    for (size_t i = 0; i < load->clients; i++) {
        int status = -1;
        if (load->pids[i] <= 0)
            continue;
        while (waitpid(load->pids[i], &status, 0) < 0 && errno == EINTR)
            continue;
        failures += !WIFEXITED(status) || WEXITSTATUS(status) != 0;
        load->pids[i] = 0;
    }
    return failures;
}

void churn_load_figures(const struct churn_load *load, uint32_t phase,
                        struct churn_figures *ret_figures)
{
    histogram_clear(&ret_figures->latency);
    ret_figures->reads = ret_figures->writes = ret_figures->touched = 0;
    for (size_t i = 0; i < load->clients; i++) {
        const struct churn_figures *f = &load->shared->clients[i].phases[phase];
        histogram_merge(&ret_figures->latency, &f->latency);
        ret_figures->reads += f->reads;
        ret_figures->writes += f->writes;
        ret_figures->touched += f->touched;
    }
}
