/* redis_load.c: the load generator for Redis. A write request is a pipeline of --batch SETs,
 * followed by one WAIT if --replicas is given. The response to the WAIT confirms that the replicas
 * have all of these writes. A read request is a pipeline of GETs. Each connection has one request
 * in flight, because a WAIT blocks the commands behind it.
 *
 * With 'appendfsync always', the primary responds to a SET, and a replica confirms it, only after
 * fdatasync. The program exits on an error response, or if WAIT reports too few replicas. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/clock.h>

#include "bench/peers/conn.h"

enum { WAIT_MS = 10000, COMMAND_MAX = 96 /* maximum bytes of a command without its value */ };

struct pipeline {
    struct peer_request request;
    uint64_t received, expected; /* numbers of responses */
};

struct redis {
    struct peer peer;
    struct conn *conns;
    struct pipeline *pipelines; /* one per connection */
    size_t in_flight;
};

static char *line_end(char *at)
{
    *at++ = '\r';
    *at++ = '\n';
    return at;
}

static void add_set(struct conn *conn, uint64_t number)
{
    const struct values *values = &conn->peer->values;
    char *begin = conn_reserve(conn, COMMAND_MAX + values->max), *at = begin;
    at += sprintf(at, "*3\r\n$3\r\nSET\r\n$%d\r\n", VALUE_KEY);
    value_key(number, at);
    at += VALUE_KEY;
    at += sprintf(at, "\r\n$%zu\r\n", values->max);
    at += value_generate(values, number, 0, at);
    conn->out_len += (size_t)(line_end(at) - begin);
}

static void add_get(struct conn *conn, uint64_t number)
{
    char text[COMMAND_MAX];
    int header_len = sprintf(text, "*2\r\n$3\r\nGET\r\n$%d\r\n", VALUE_KEY);
    value_key(number, text + header_len);
    const char *end = line_end(text + header_len + VALUE_KEY);
    conn_put(conn, text, (size_t)(end - text));
}

static void add_wait(struct conn *conn)
{
    char text[COMMAND_MAX], ms[16];
    int digits = sprintf(ms, "%d", WAIT_MS);
    int len = sprintf(text, "*3\r\n$4\r\nWAIT\r\n$1\r\n%u\r\n$%d\r\n%s\r\n",
                      (unsigned)conn->peer->replicas, digits, ms);
    conn_put(conn, text, (size_t)len);
}

static void pipeline_begin(struct redis *r, size_t i, uint64_t now_ns)
{
    struct peer *peer = &r->peer;
    struct pipeline *pipeline = &r->pipelines[i];
    if (!peer_next_request(peer, &pipeline->request, now_ns))
        return;
    pipeline->received = 0;
    pipeline->expected = peer->batch;
    for (uint64_t k = 0; k < peer->batch; k++) {
        if (pipeline->request.writes)
            add_set(&r->conns[i], pipeline->request.numbers[k]);
        else
            add_get(&r->conns[i], pipeline->request.numbers[k]);
    }
    if (pipeline->request.writes && peer->replicas > 0) {
        add_wait(&r->conns[i]);
        pipeline->expected++;
    }
    r->in_flight++;
}

/* Parses and checks a bulk string whose length line has `line` bytes. Returns its total size, or 0
 * if it is incomplete. */
static size_t value_parse(struct peer *peer, uint64_t number, const char *at, size_t len,
                          size_t line)
{
    long value_len = strtol(at + 1, NULL, 10);
    if (value_len < 0) {
        peer_check(peer, number, NULL, 0);
        return line;
    }
    if (len < line + (size_t)value_len + 2)
        return 0;
    peer_check(peer, number, at + line, (size_t)value_len);
    return line + (size_t)value_len + 2;
}

/* Parses the next response of a request. Returns its size, or 0 if it is incomplete. */
static size_t response_parse(struct peer *peer, const struct pipeline *pipeline, const char *at,
                             size_t len)
{
    const char *end = memchr(at, '\n', len);
    if (end == NULL)
        return 0;
    size_t line = (size_t)(end + 1 - at);
    if (!pipeline->request.writes && at[0] == '$')
        return value_parse(peer, pipeline->request.numbers[pipeline->received], at, len, line);
    bool is_wait = pipeline->received == peer->batch;
    if (pipeline->request.writes && is_wait && at[0] == ':') {
        if (strtoull(at + 1, NULL, 10) < peer->replicas)
            peer_die(peer, "WAIT reported fewer replicas than --replicas requires");
        return line;
    }
    if (!pipeline->request.writes || is_wait || line != 5 || memcmp(at, "+OK\r\n", 5) != 0)
        peer_die(peer, "Redis returned an error or an unexpected response");
    return line;
}

static size_t parse_input(struct conn *conn)
{
    struct redis *r = conn->owner;
    size_t i = (size_t)(conn - r->conns), at = 0;
    struct pipeline *pipeline = &r->pipelines[i];
    while (at < conn->in_len && pipeline->received < pipeline->expected) {
        size_t len = response_parse(&r->peer, pipeline, conn->in + at, conn->in_len - at);
        if (len == 0)
            break;
        at += len;
        if (++pipeline->received < pipeline->expected)
            continue;
        uint64_t now_ns = clock_ns();
        r->in_flight--;
        peer_complete(&r->peer, &pipeline->request, now_ns);
        pipeline_begin(r, i, now_ns);
    }
    return at;
}

static void phase_run(struct redis *r, enum peer_phase phase)
{
    peer_start_phase(&r->peer, phase);
    for (size_t i = 0; i < r->peer.conns; i++)
        pipeline_begin(r, i, clock_ns());
    conns_run(r->conns, r->peer.conns, parse_input, &r->in_flight);
}

int main(int argc, char **argv)
{
    static struct redis r;
    struct peer *peer = &r.peer;
    peer_init(peer, "redis_load", argc, argv);
    if (peer->flight != 1 || peer->replicas > 9)
        peer_die(peer, "--inflight must be 1, and --replicas at most 9");
    r.conns = peer_alloc(peer, peer->conns, sizeof *r.conns);
    r.pipelines = peer_alloc(peer, peer->conns, sizeof *r.pipelines);
    for (size_t i = 0; i < peer->conns; i++) {
        conn_open(&r.conns[i], peer, &r);
        r.pipelines[i].request.numbers = peer_alloc(peer, peer->batch, sizeof(uint64_t));
    }
    for (enum peer_phase phase = PEER_LOAD; phase <= PEER_READBACK; phase++)
        phase_run(&r, phase);
    for (size_t i = 0; i < peer->conns; i++) {
        conn_close(&r.conns[i]);
        free(r.pipelines[i].request.numbers);
    }
    free(r.conns);
    free(r.pipelines);
    return peer_report(peer);
}
