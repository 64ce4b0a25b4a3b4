/* churn_load.c: forks the clients before the parent has any thread. A timer of the kernel's, finer
 * than the loop's milliseconds, wakes a client when the next operation is due: what it came late
 * would count as latency, in calm and change alike, and hide how much they differ. One that finds
 * all places taken begins late, which its latency tells. */
#include "churn_load.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "dice.h"
#include "load.h"
#include "schedule.h"
#include "session.h"

enum { PLACES = 1024, BATCH = 256, BATCHES = 8, DEADLINE_MS = 10000, RETRY_MS = 1, LOOK_MS = 50 };

struct churn_client;

struct churn_op {
    struct churn_client *client;
    struct churn_op *next; /* idle */
    uint64_t due_ns;
    uint64_t own; /* which of the client's records */
    uint32_t phase, revision;
    bool write;
};

struct churn_client {
    const struct churn_load *load;
    struct churn_shared *shared;
    size_t index;
    struct session session;
    uint64_t count; /* of its records */
    uint32_t *acked, *sent;
    uint8_t *written_in; /* the last phase, plus 1, in which it was */
    struct churn_op ops[PLACES], *idle;
    size_t under_way;
    struct schedule schedule;
    uint64_t due_ns;
    int timer;
    struct dice dice;
    char *value;
    /* The first puts. */
    uint64_t next;
    struct kho_item items[BATCH];
    char *bytes;
};

static uint64_t number_of(const struct churn_client *c, uint64_t own)
{
    return own * c->load->clients + c->index;
}

static void failed(struct churn_client *c, int error)
{
    c->shared->clients[c->index].failed++;
    if (c->shared->clients[c->index].first_error == 0)
        c->shared->clients[c->index].first_error = error;
}

/* --- The first puts --------------------------------------------------------------------------- */

static void preload_more(struct churn_client *c);

static void preloaded(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    struct churn_client *c = arg;
    (void)client;
    for (size_t i = 0; i < count; i++)
        if (results[i].status != 0)
            failed(c, results[i].status);
    c->under_way--;
    preload_more(c);
}

static void preload_more(struct churn_client *c)
{
    while (c->under_way < BATCHES && c->next < c->count) {
        size_t n = 0, room = c->load->values->max + VALUE_KEY;
        for (; n < BATCH && c->next + n < c->count; n++) {
            char *at = c->bytes + n * room;
            uint64_t number = number_of(c, c->next + n);
            value_key(number, at);
            c->items[n] = (struct kho_item){
                .key = at,
                .key_len = VALUE_KEY,
                .value = at + VALUE_KEY,
                .value_len = value_make(c->load->values, number, 0, at + VALUE_KEY)};
        }
        int error =
            kho_put(c->session.client, CHURN_COLLECTION, c->items, n, 60000, preloaded, c, NULL);
        if (error == KHO_EBUSY)
            return; /* the next end of a call makes room */
        if (error != 0) {
            failed(c, error);
            return;
        }
        c->next += n;
        c->under_way++;
    }
}

static int preload(struct churn_client *c)
{
    uint64_t began_ns = uv_hrtime();
    preload_more(c);
    while (c->under_way > 0)
        uv_run(&c->session.loop, UV_RUN_ONCE);
    int error = session_flush(&c->session);
    c->shared->clients[c->index].preload_ns = uv_hrtime() - began_ns;
    return error;
}

/* --- Operations ------------------------------------------------------------------------------- */

static void op_end(struct churn_op *op, const struct kho_result *result)
{
    struct churn_client *c = op->client;
    struct churn_figures *figures = &c->shared->clients[c->index].phases[op->phase];
    histogram_add(&figures->latency, uv_hrtime() - op->due_ns, 1);
    if (result->status != 0) {
        failed(c, result->status);
    } else if (op->write) {
        figures->writes++;
        if (c->acked[op->own] < op->revision)
            c->acked[op->own] = op->revision;
        figures->touched += c->written_in[op->own] != op->phase + 1;
        c->written_in[op->own] = (uint8_t)(op->phase + 1);
    } else {
        uint32_t revision = 0;
        figures->reads++;
        if (!value_check(c->load->values, number_of(c, op->own), result->value, result->value_len,
                         &revision) ||
            revision < op->revision || revision > c->sent[op->own])
            c->shared->clients[c->index].wrong++;
    }
    c->under_way--;
    op->next = c->idle;
    c->idle = op;
}

static void op_ended(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    (void)client;
    (void)count;
    op_end(arg, results);
}

static void op_begin(struct churn_client *c, uint64_t due_ns)
{
    struct churn_op *op = c->idle;
    char key[VALUE_KEY];
    c->idle = op->next;
    c->under_way++;
    op->client = c;
    op->due_ns = due_ns;
    op->own = dice_below(&c->dice, c->count);
    op->phase = __atomic_load_n(&c->shared->phase, __ATOMIC_ACQUIRE);
    op->write = (double)dice_below(&c->dice, 1000000) >= c->load->reads * 1e6;
    uint64_t number = number_of(c, op->own);
    struct kho_item item = {.key = key, .key_len = VALUE_KEY};
    value_key(number, key);
    int error;
    if (op->write) {
        op->revision = ++c->sent[op->own];
        item.value = c->value;
        item.value_len = value_make(c->load->values, number, op->revision, c->value);
        error =
            kho_put(c->session.client, CHURN_COLLECTION, &item, 1, DEADLINE_MS, op_ended, op, NULL);
    } else {
        op->revision = c->acked[op->own];
        error =
            kho_get(c->session.client, CHURN_COLLECTION, &item, 1, DEADLINE_MS, op_ended, op, NULL);
    }
    if (error != 0)
        op_end(op, &(struct kho_result){.status = error});
}

static void wake_at(const struct churn_client *c, uint64_t at_ns)
{
    struct itimerspec at = {.it_value = {.tv_sec = (time_t)(at_ns / 1000000000),
                                         .tv_nsec = (long)(at_ns % 1000000000)}};
    timerfd_settime(c->timer, TFD_TIMER_ABSTIME, &at, NULL);
}

static void on_timer(uv_poll_t *poll, int status, int events)
{
    struct churn_client *c = poll->data;
    uint64_t expirations, now_ns = uv_hrtime();
    (void)status;
    (void)events;
    if (read(c->timer, &expirations, sizeof expirations) < 0)
        return;
    if (__atomic_load_n(&c->shared->over, __ATOMIC_ACQUIRE) != 0) {
        uv_close((uv_handle_t *)poll, NULL);
        return;
    }
    while (c->due_ns <= now_ns && c->idle != NULL) {
        op_begin(c, c->due_ns);
        c->due_ns = schedule_next(&c->schedule);
    }
    /* Until a place is free, or the next is due; now and then it looks whether it is over. */
    uint64_t at_ns = now_ns + (c->due_ns <= now_ns ? RETRY_MS : LOOK_MS) * UINT64_C(1000000);
    wake_at(c, c->due_ns > now_ns && c->due_ns < at_ns ? c->due_ns : at_ns);
}

static int work(struct churn_client *c)
{
    uv_poll_t poll;
    double rate = c->load->rate / (double)c->load->clients;
    for (size_t i = 0; i < PLACES; i++) {
        c->ops[i].next = c->idle;
        c->idle = &c->ops[i];
    }
    schedule_init(&c->schedule, uv_hrtime(), rate, true, c->load->seed + c->index);
    c->due_ns = schedule_next(&c->schedule);
    c->timer = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC);
    if (c->timer < 0)
        return -errno;
    int error = uv_poll_init(&c->session.loop, &poll, c->timer);
    if (error == 0) {
        poll.data = c;
        uv_poll_start(&poll, UV_READABLE, on_timer);
        wake_at(c, c->due_ns);
        while (uv_is_active((uv_handle_t *)&poll) || c->under_way > 0)
            uv_run(&c->session.loop, UV_RUN_ONCE);
    }
    close(c->timer);
    return error;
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
    c->dice = dice_of(load->seed * 1000 + index);
    int error = UV_ENOMEM;
    if (c->acked != NULL && c->sent != NULL && c->written_in != NULL && c->value != NULL &&
        c->bytes != NULL)
        error = session_open(&c->session, load->seeds, false);
    if (error == 0)
        error = preload(c);
    if (error == 0) {
        __atomic_store_n(&c->shared->clients[index].ready, 1, __ATOMIC_RELEASE);
        error = work(c);
        session_close(&c->session);
    }
    if (error != 0)
        fprintf(stderr, "kho-bench: client: %s\n", kho_strerror(error));
    return error != 0;
}

static bool ended_early(const struct churn_load *load)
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
        fprintf(stderr, "kho-bench: memory: %s\n", strerror(errno));
        return -1;
    }
    for (size_t i = 0; i < load->clients; i++) {
        load->pids[i] = fork();
        if (load->pids[i] == 0) {
            prctl(PR_SET_PDEATHSIG, SIGKILL);
            _exit(getppid() == parent ? client_run(load, i) : 1);
        }
        if (load->pids[i] < 0) {
            fprintf(stderr, "kho-bench: client processes: %s\n", strerror(errno));
            return -1;
        }
    }
    for (size_t ready = 0; ready < load->clients;) {
        ready = 0;
        for (size_t i = 0; i < load->clients; i++)
            ready += __atomic_load_n(&load->shared->clients[i].ready, __ATOMIC_ACQUIRE);
        if (ready < load->clients && ended_early(load)) {
            fprintf(stderr, "kho-bench: a client ended before it was prepared\n");
            return -1;
        }
        usleep(LOOK_MS * 1000);
    }
    return 0;
}

void churn_load_phase(struct churn_load *load, uint32_t phase)
{
    __atomic_store_n(&load->shared->phase, phase, __ATOMIC_RELEASE);
}

size_t churn_load_stop(struct churn_load *load)
{
    size_t failures = 0;
    if (load->shared == NULL)
        return 0;
    __atomic_store_n(&load->shared->over, 1, __ATOMIC_RELEASE);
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
