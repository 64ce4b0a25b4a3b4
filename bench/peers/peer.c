/* peer.c: implements the options, the measurement window and the report. Any failure ends the
 * program. */
#include "bench/peers/peer.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <internal/base/clock.h>

#include "bench/util/options.h"
#include "bench/util/proc_stats.h"
#include "bench/util/report.h"

void peer_die(const struct peer *peer, const char *what)
{
    fprintf(stderr, "%s: %s\n", peer->name, what);
    exit(1);
}

void *peer_alloc(const struct peer *peer, size_t count, size_t size)
{
    void *memory = calloc(count, size);
    if (memory == NULL)
        peer_die(peer, "out of memory");
    return memory;
}

/* --- Options ---------------------------------------------------------------------------------- */

/* Parses a comma-separated list of process IDs. */
static bool parse_servers(const char *text, struct peer *peer)
{
    for (; *text != '\0'; text += strcspn(text, ","), text += *text == ',') {
        if (peer->server_count == PEER_SERVERS_MAX)
            return false;
        peer->servers[peer->server_count++] = (pid_t)strtol(text, NULL, 10);
    }
    return true;
}

static const struct option_spec option_table[] = {
    {"at", "WHERE", "HOST:PORT of the server."},
    {"seconds", "TIME", "Length of the measurement. Default: 3s."},
    {"warmup", "TIME", "Length of the warm-up. Default: 1s."},
    {"connections", "N", "Connections. Default: 1."},
    {"inflight", "N", "Requests in flight per connection. Default: 1."},
    {"batch", "N", "Records per request. Default: 1."},
    {"records", "N", "Records to load for a read benchmark; 0 selects a write benchmark."},
    {"replicas", "N", "Redis replicas that must confirm a write."},
    {"servers", "LIST",
     "Comma-separated IDs of up to 8 server processes whose CPU time and memory are measured."},
    {"json", "FILE", "Write the JSON report to FILE instead of standard output."},
    {0},
};

void peer_init(struct peer *peer, const char *name, int argc, char **argv)
{
    const struct program program = {.name = name};
    const struct command command = {.words = name, .options = option_table};
    struct args *args = &(struct args){.program = &program, .command = &command};
    *peer =
        (struct peer){.name = name, .seconds = 3, .warmup = 1, .conns = 1, .flight = 1, .batch = 1};
    if (!options_parse(args, argc, argv) ||
        !options_seconds(args, "seconds", 1e-9, 1e9, &peer->seconds) ||
        !options_seconds(args, "warmup", 0, 1e9, &peer->warmup) ||
        !args_number(args, "connections", 1, UINT32_MAX, &peer->conns) ||
        !args_number(args, "inflight", 1, UINT32_MAX, &peer->flight) ||
        !args_number(args, "batch", 1, UINT32_MAX, &peer->batch) ||
        !args_number(args, "records", 0, UINT32_MAX, &peer->records) ||
        !args_number(args, "replicas", 0, UINT32_MAX, &peer->replicas))
        exit(2);
    peer->at = args_text(args, "at");
    peer->json = args_text(args, "json");
    if (peer->at == NULL || !args_flag(args, "servers") ||
        !parse_servers(args_text(args, "servers"), peer))
        peer_die(peer, "--at and --servers, with up to 8 processes, are required");
    if (values_init(&peer->values, PEER_VALUE_BYTES, PEER_VALUE_BYTES, true, 1) != 0)
        peer_die(peer, "out of memory");
    peer->rng = rng_from_seed(1);
}

/* --- The window ------------------------------------------------------------------------------- */

/* Adds the CPU time used so far to the totals, multiplied by `sign`. A call with -1 at the start of
 * the window and one with 1 at its end leave the time used in between. Also samples the resident
 * memory. */
static void sample(struct peer *peer, double sign)
{
    struct process_usage usage;
    peer->rss = 0;
    for (size_t i = 0; i < peer->server_count; i++) {
        if (process_usage(peer->servers[i], &usage) != 0)
            peer_die(peer, "a server process has exited");
        peer->servers_cpu += sign * usage.cpu_seconds;
        peer->rss += (double)usage.rss_bytes;
    }
    if (process_usage(getpid(), &usage) != 0)
        peer_die(peer, "cannot read the CPU time and memory of this process");
    peer->client_cpu += sign * usage.cpu_seconds;
}

static void sleep_until(uint64_t at_ns)
{
    struct timespec at = {.tv_sec = (time_t)(at_ns / 1000000000),
                          .tv_nsec = (long)(at_ns % 1000000000)};
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &at, NULL) == EINTR)
        continue;
}

/* Samples usage at both ends of the window, in a thread that a slow request cannot delay. */
static void *sampler_main(void *arg)
{
    struct peer *peer = arg;
    sleep_until(peer->begin_ns);
    sample(peer, -1);
    sleep_until(peer->end_ns);
    sample(peer, 1);
    return NULL;
}

void peer_start_phase(struct peer *peer, enum peer_phase phase)
{
    peer->phase = phase;
    peer->drawn = 0;
    if (phase != PEER_RUN)
        return;
    peer->begin_ns = clock_ns() + (uint64_t)(peer->warmup * 1e9);
    peer->end_ns = peer->begin_ns + (uint64_t)(peer->seconds * 1e9);
    if (pthread_create(&peer->sampler, NULL, sampler_main, peer) != 0)
        peer_die(peer, "cannot start a thread");
}

/* --- Requests --------------------------------------------------------------------------------- */

static bool phase_has_work(const struct peer *peer, uint64_t now_ns)
{
    switch (peer->phase) {
    case PEER_LOAD:
        return peer->next < peer->records;
    case PEER_RUN:
        return now_ns < peer->end_ns;
    default:
        return peer->records == 0 && peer->next > 0 && peer->drawn < PEER_READ_BACK;
    }
}

bool peer_next_request(struct peer *peer, struct peer_request *request, uint64_t now_ns)
{
    if (!phase_has_work(peer, now_ns))
        return false;
    request->writes = peer->phase == PEER_LOAD || (peer->phase == PEER_RUN && peer->records == 0);
    request->began_ns = now_ns;
    for (uint64_t i = 0; i < peer->batch; i++)
        request->numbers[i] = request->writes ? peer->next++ : rng_below(&peer->rng, peer->next);
    peer->drawn += peer->batch;
    return true;
}

void peer_complete(struct peer *peer, const struct peer_request *request, uint64_t now_ns)
{
    if (peer->phase == PEER_READBACK)
        peer->read_back += peer->batch;
    if (peer->phase != PEER_RUN || now_ns < peer->begin_ns || now_ns >= peer->end_ns)
        return;
    histogram_add(&peer->latency, now_ns - request->began_ns, 1);
    peer->done += peer->batch;
}

void peer_check(struct peer *peer, uint64_t number, const void *value, size_t len)
{
    uint32_t revision;
    if (value == NULL || !value_check(&peer->values, number, value, len, &revision))
        peer->wrong++;
}

/* --- Report ----------------------------------------------------------------------------------- */

int peer_report(struct peer *peer)
{
    static const struct {
        const char *name;
        double percent;
    } points[] = {{"p50", 50}, {"p99", 99}, {"p999", 99.9}};
    struct report report;
    double us_per_record_scale = peer->done > 0 ? 1e6 / (double)peer->done : 0;
    bool ok = peer->wrong == 0 && peer->done > 0;
    pthread_join(peer->sampler, NULL);
    report_init(&report, peer->name);
    report_row(&report, "rate", (double)peer->done / peer->seconds, "records/s");
    for (size_t i = 0; i < sizeof points / sizeof points[0]; i++)
        report_row(&report, points[i].name,
                   (double)histogram_percentile(&peer->latency, points[i].percent) / 1e3, "us");
    report_row(&report, "cpu.nodes", peer->servers_cpu * us_per_record_scale, "us/record");
    report_row(&report, "cpu.client", peer->client_cpu * us_per_record_scale, "us/record");
    report_row(&report, "memory.rss", peer->rss / 1e6, "MB");
    report_row(&report, "stored", (double)peer->next, "records");
    report_row(&report, "read_back", (double)peer->read_back, "records");
    report_row(&report, "wrong", (double)peer->wrong, "records");
    if (report_write(&report, ok, peer->json != NULL ? peer->json : "-") != 0)
        ok = false;
    if (peer->wrong > 0)
        fprintf(stderr, "%s: %llu records were missing or differed from what was written\n",
                peer->name, (unsigned long long)peer->wrong);
    if (peer->done == 0)
        fprintf(stderr, "%s: no request completed during the measurement; increase --seconds\n",
                peer->name);
    report_fini(&report);
    values_fini(&peer->values);
    return ok ? 0 : 1;
}
