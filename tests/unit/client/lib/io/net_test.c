/* net_test.c: tests the client's network driver with a real event loop, real sockets and a scripted
 * core. Every op must complete exactly once, bytes must arrive intact and in order, and a broken
 * connection must be reported once. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <arpa/inet.h>
#include <cmocka.h>
#include <dlfcn.h>
#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "client/lib/api/options.h"
#include "client/lib/io/net.h"

enum { OPS_MAX = 4096, CHUNK = 3000 };

/* The scripted core. */
static struct {
    struct client_op ops[OPS_MAX];
    unsigned ended[OPS_MAX];
    size_t op_count, op_next;
    uint64_t received;
    bool in_order;
    unsigned disconnects;
    int disconnect_error;
    unsigned ticks;
    uint64_t received_at_tick;
    unsigned slow_ms; /* duration of the next receive callback */
    uint64_t deadline_ns;
    void (*deliver)(void);
    bool net_closed;
} core;

static uv_loop_t loop;
static struct net net;
static char chunk[CHUNK];

static struct client_op *queue_op(enum client_op_kind kind, int32_t conn)
{
    struct client_op *op = &core.ops[core.op_count++];
    KHO_ASSERT(core.op_count < OPS_MAX);
    *op = (struct client_op){.kind = (uint8_t)kind, .conn = conn, .result = 1};
    queue_init(&op->link);
    net_request_step(&net);
    return op;
}

static struct client_op *queue_connect(int32_t conn, const char *host, uint16_t port)
{
    struct client_op *op = queue_op(CLIENT_OP_CONNECT, conn);
    op->host = host;
    op->port = port;
    return op;
}

static struct client_op *queue_send(int32_t conn, const void *data, uint32_t len)
{
    struct client_op *op = queue_op(CLIENT_OP_SEND, conn);
    op->data = data;
    op->len = len;
    return op;
}

static void on_completed(void *owner, struct client_op *op, struct kho_now now)
{
    (void)owner;
    (void)now;
    core.ended[op - core.ops]++;
}

/* Checks the echoed bytes against the pattern that was sent. */
static void on_received(void *owner, int32_t conn, const uint8_t *bytes, size_t len,
                        struct kho_now now)
{
    (void)owner;
    (void)conn;
    (void)now;
    for (size_t i = 0; i < len; i++)
        core.in_order &= bytes[i] == (uint8_t)((core.received + i) % CHUNK % 251);
    core.received += len;
    usleep(core.slow_ms * 1000);
    core.slow_ms = 0;
}

static void on_disconnected(void *owner, int32_t conn, int error, struct kho_now now)
{
    (void)owner;
    (void)conn;
    (void)now;
    core.disconnects++;
    core.disconnect_error = error;
}

static void on_tick(void *owner, struct kho_now now)
{
    (void)owner;
    assert_true(now.mono_ns >= core.deadline_ns);
    core.ticks++;
    core.received_at_tick = core.received;
    core.deadline_ns = UINT64_MAX;
}

static void on_step_end(void *owner, struct kho_now now)
{
    (void)owner;
    (void)now;
}

static uint64_t on_deadline(void *owner)
{
    (void)owner;
    return core.deadline_ns;
}

static struct client_op *on_next_op(void *owner)
{
    (void)owner;
    return core.op_next < core.op_count ? &core.ops[core.op_next++] : NULL;
}

static void on_deliver(void *owner)
{
    (void)owner;
    if (core.deliver != NULL)
        core.deliver();
}

static const struct net_core script = {.completed = on_completed,
                                       .received = on_received,
                                       .disconnected = on_disconnected,
                                       .tick = on_tick,
                                       .step_end = on_step_end,
                                       .deadline = on_deadline,
                                       .next_op = on_next_op,
                                       .deliver = on_deliver};

/* --- The peer: a thread that accepts one connection and echoes up to a byte limit ------------- */

struct peer {
    pthread_t thread;
    int listener;
    uint16_t port;
    uint64_t close_after;
    unsigned delay_ms; /* delay before each echo */
};

/* Takes over `arg`, which is a copy of the peer. */
static void *peer_run(void *arg)
{
    struct peer *peer = arg;
    char buffer[16384];
    uint64_t total = 0;
    int fd = accept(peer->listener, NULL, NULL);
    while (total < peer->close_after) {
        ssize_t n = recv(fd, buffer, sizeof buffer, 0);
        if (n <= 0)
            break;
        total += (uint64_t)n;
        usleep(peer->delay_ms * 1000);
        for (ssize_t at = 0, sent; at < n; at += sent) {
            sent = send(fd, buffer + at, (size_t)(n - at), MSG_NOSIGNAL);
            if (sent < 0)
                goto out;
        }
    }
out:
    close(fd);
    free(peer);
    return NULL;
}

static void peer_start(struct peer *peer, uint64_t close_after)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t len = sizeof address;
    peer->close_after = close_after;
    peer->listener = socket(AF_INET, SOCK_STREAM, 0);
    assert_true(peer->listener >= 0);
    assert_int_equal(bind(peer->listener, (struct sockaddr *)&address, len), 0);
    assert_int_equal(listen(peer->listener, 4), 0);
    assert_int_equal(getsockname(peer->listener, (struct sockaddr *)&address, &len), 0);
    peer->port = ntohs(address.sin_port);

    /* A failed test leaves its thread behind, and the next test reuses its stack. Without a copy,
     * that thread could accept the next test's connection. */
    struct peer *copy = malloc(sizeof *copy);
    assert_non_null(copy);
    *copy = *peer;
    assert_int_equal(pthread_create(&peer->thread, NULL, peer_run, copy), 0);
}

static void peer_stop(struct peer *peer)
{
    pthread_join(peer->thread, NULL);
    close(peer->listener);
}

/* --- A replacement for libc's resolver, which a test can delay or fail ------------------------ */

static unsigned lookup_ms;
static atomic_bool lookups_hang;
static int lookup_failure; /* if not 0, the result of every lookup */

__attribute__((visibility("default"))) int getaddrinfo(const char *name, const char *service,
                                                       const struct addrinfo *hints,
                                                       struct addrinfo **ret)
{
    int (*resolve)(const char *, const char *, const struct addrinfo *, struct addrinfo **);
    void *symbol = dlsym(RTLD_NEXT, "getaddrinfo");
    memcpy(&resolve, &symbol, sizeof resolve);
    usleep(lookup_ms * 1000);
    while (lookups_hang)
        usleep(1000);
    if (lookup_failure != 0)
        return lookup_failure;
    if (strcmp(name, "two.test") == 0) {
        int status = resolve("127.0.0.2", service, hints, ret);
        return status != 0 ? status : resolve("127.0.0.1", service, hints, &(*ret)->ai_next);
    }
    return resolve(name, service, hints, ret);
}

/* --- Setup ----------------------------------------------------------------------------------- */

static int setup(void **state)
{
    struct client_options options;
    (void)state;
    memset(&core, 0, sizeof core);
    core.in_order = true;
    core.deadline_ns = UINT64_MAX;
    for (size_t i = 0; i < CHUNK; i++)
        chunk[i] = (char)(i % 251);
    options_defaults(&options);
    assert_int_equal(uv_loop_init(&loop), 0);
    assert_int_equal(net_init(&net, &loop, &options.heap, &script, NULL), 0);
    net_start(&net);
    return 0;
}

static void on_net_closed(void *owner)
{
    (void)owner;
    core.net_closed = true;
}

static int teardown(void **state)
{
    (void)state;
    lookups_hang = false; /* a failed test may have left it set */
    if (!net.closing)
        net_close(&net, on_net_closed);
    uv_run(&loop, UV_RUN_DEFAULT);
    assert_true(core.net_closed);
    net_fini(&net);
    /* The driver must leave no handle on the loop. */
    assert_int_equal(uv_loop_close(&loop), 0);
    return 0;
}

static void run_until_ended(const struct client_op *op)
{
    while (core.ended[op - core.ops] == 0)
        uv_run(&loop, UV_RUN_ONCE);
    assert_int_equal(core.ended[op - core.ops], 1);
}

/* --- Tests ----------------------------------------------------------------------------------- */

/* Sends far more than the socket buffers hold, and checks that it returns intact and in order. */
static void echo(const char *host)
{
    enum { CHUNKS = 4000 };
    struct peer peer = {.delay_ms = 0};
    peer_start(&peer, UINT64_MAX);
    struct client_op *op = queue_connect(3, host, peer.port);
    run_until_ended(op);
    assert_int_equal(op->result, 0);
    for (int i = 0; i < CHUNKS; i++)
        op = queue_send(3, chunk, CHUNK);
    run_until_ended(op);
    while (core.received < (uint64_t)CHUNKS * CHUNK)
        uv_run(&loop, UV_RUN_ONCE);
    assert_true(core.in_order);
    op = queue_op(CLIENT_OP_CLOSE, 3);
    run_until_ended(op);
    for (size_t i = 0; i < core.op_count; i++) {
        assert_int_equal(core.ended[i], 1);
        assert_int_equal(core.ops[i].result, 0);
    }
    assert_int_equal(core.disconnects, 0);
    peer_stop(&peer);
}

/* A connection to a numeric address transfers data intact. */
static void echo_numeric(void **state)
{
    (void)state;
    echo("127.0.0.1");
}

/* A connection to a host name uses the resolver and transfers data intact. */
static void echo_by_name(void **state)
{
    (void)state;
    echo("localhost");
}

/* If a lookup outlasts the connection attempt, a later attempt uses its result. */
static void slow_lookup(void **state)
{
    struct peer peer = {.delay_ms = 0};
    struct client_op *op = NULL;
    (void)state;
    peer_start(&peer, UINT64_MAX);
    lookup_ms = 600;
    for (unsigned tries = 0; tries < 12 && (op == NULL || op->result != 0); tries++) {
        uint64_t until_ns = os_now().mono_ns + 200000000;
        op = queue_connect(1, "localhost", peer.port);
        while (core.ended[op - core.ops] == 0 && os_now().mono_ns < until_ns) {
            uv_run(&loop, UV_RUN_NOWAIT);
            usleep(1000);
        }
        if (core.ended[op - core.ops] == 0)
            run_until_ended(queue_op(CLIENT_OP_CLOSE, 1));
    }
    lookup_ms = 0;
    assert_int_equal(op->result, 0);
    run_until_ended(queue_op(CLIENT_OP_CLOSE, 1));
    peer_stop(&peer);
}

/* The first address of a host drops every packet, so the second is tried after 250 ms. */
static void silent_first_address(void **state)
{
    struct peer peer = {.delay_ms = 0};
    (void)state;
    peer_start(&peer, UINT64_MAX);
    /* A listener whose queue is full ignores further connection attempts. */
    struct sockaddr_in address = {.sin_family = AF_INET,
                                  .sin_port = htons(peer.port),
                                  .sin_addr = {htonl(INADDR_LOOPBACK + 1)}};
    int silent = socket(AF_INET, SOCK_STREAM, 0), filler = socket(AF_INET, SOCK_STREAM, 0);
    assert_int_equal(bind(silent, (struct sockaddr *)&address, sizeof address), 0);
    assert_int_equal(listen(silent, 0), 0);
    assert_int_equal(connect(filler, (struct sockaddr *)&address, sizeof address), 0);
    uint64_t began_ns = os_now().mono_ns;
    struct client_op *op = queue_connect(1, "two.test", peer.port);
    run_until_ended(op);
    assert_int_equal(op->result, 0);
    assert_true(op->loopback);
    assert_true(op->attempt_ns - began_ns >= 250000000);
    queue_send(1, chunk, CHUNK);
    while (core.received < CHUNK)
        uv_run(&loop, UV_RUN_ONCE);
    assert_int_equal(net.unreleased_count, 1); /* The attempt that lost has been closed. */
    run_until_ended(queue_op(CLIENT_OP_CLOSE, 1));
    peer_stop(&peer);
    close(filler);
    close(silent);
}

/* An unknown name and a name server that does not respond are different errors. */
static void lookup_fails(void **state)
{
    static const int cases[][2] = {{EAI_NONAME, KHO_ERESOLVE}, {EAI_AGAIN, KHO_ERESOLVER}};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        lookup_failure = cases[i][0];
        struct client_op *op = queue_connect(1, "two.test", 9);
        run_until_ended(op);
        lookup_failure = 0;
        assert_int_equal(op->result, cases[i][1]);
    }
}

/* While no name server responds, the addresses from an expired lookup remain in use. */
static void resolver_outage(void **state)
{
    struct peer peer = {.delay_ms = 0};
    (void)state;
    for (int round = 0; round < 2; round++) {
        peer_start(&peer, 0);
        struct client_op *op = queue_connect(1, "two.test", peer.port);
        run_until_ended(op);
        assert_int_equal(op->result, 0);
        run_until_ended(queue_op(CLIENT_OP_CLOSE, 1));
        peer_stop(&peer);
        lookup_failure = round == 0 ? EAI_AGAIN : 0;
        usleep(round == 0 ? 5100000 : 0);
    }
}

/* Connects to a new peer, and checks for how long the driver means to wait for the lookup. */
static void connect_by_name(int32_t conn, const char *host, struct peer *peer, uint64_t wait_max_ns)
{
    peer_start(peer, UINT64_MAX);
    struct client_op *op = queue_connect(conn, host, peer->port);
    uv_run(&loop, UV_RUN_NOWAIT);
    bool waits = core.ended[op - core.ops] == 0 && op->attempt_ns == UINT64_MAX;
    uint64_t wait_ns = waits ? net.stale_ns - kho_min(net.stale_ns, os_now().mono_ns) : 0;
    assert_in_range(wait_ns, 0, wait_max_ns);

    run_until_ended(op);
    assert_int_equal(op->result, 0);
}

/* While lookups hang, a connection uses the host's expired addresses. It waits at most 50 ms for
 * new ones if the host has responded on another open connection, and otherwise a second. */
static void hanging_lookup(void **state)
{
    struct peer in_use = {.delay_ms = 0}, other = {.delay_ms = 0};
    (void)state;
    connect_by_name(0, "localhost", &in_use, UINT64_MAX);
    queue_send(0, chunk, 1);
    while (core.received == 0)
        uv_run(&loop, UV_RUN_ONCE);

    connect_by_name(1, "two.test", &other, UINT64_MAX);
    run_until_ended(queue_op(CLIENT_OP_CLOSE, 1));
    peer_stop(&other);

    usleep(5100000);
    lookups_hang = true;
    connect_by_name(1, "localhost", &other, 50000000);
    run_until_ended(queue_op(CLIENT_OP_CLOSE, 1));
    peer_stop(&other);

    uint64_t began_ns = os_now().mono_ns;
    connect_by_name(1, "two.test", &other, 1000000000);
    assert_true(os_now().mono_ns - began_ns >= 1000000000);
    lookups_hang = false;

    run_until_ended(queue_op(CLIENT_OP_CLOSE, 1));
    run_until_ended(queue_op(CLIENT_OP_CLOSE, 0));
    peer_stop(&other);
    peer_stop(&in_use);
}

/* A connect to a closed port fails. The handle is free afterwards, and closing it is not an
 * error. */
static void refused(void **state)
{
    struct peer peer = {.delay_ms = 0};
    (void)state;
    peer_start(&peer, 0);
    uint16_t port = peer.port;
    struct client_op *op = queue_connect(0, "127.0.0.1", port);
    run_until_ended(op);
    peer_stop(&peer);
    run_until_ended(queue_op(CLIENT_OP_CLOSE, 0));
    op = queue_connect(0, "127.0.0.1", port);
    run_until_ended(op);
    assert_int_equal(op->result, -ECONNREFUSED);
    op = queue_send(0, chunk, 1);
    run_until_ended(op);
    assert_int_equal(op->result, -ENOTCONN);
    op = queue_op(CLIENT_OP_CLOSE, 0);
    run_until_ended(op);
    assert_int_equal(op->result, 0);
}

/* If the peer closes during a large transfer, that is reported once, every send completes, and no
 * SIGPIPE is raised. */
static void peer_dies(void **state)
{
    struct peer peer = {.delay_ms = 0};
    (void)state;
    peer_start(&peer, 100000);
    struct client_op *op = queue_connect(1, "127.0.0.1", peer.port);
    run_until_ended(op);
    for (int i = 0; i < 3000; i++)
        op = queue_send(1, chunk, CHUNK);
    run_until_ended(op);
    assert_true(op->result < 0);
    while (core.disconnects == 0)
        uv_run(&loop, UV_RUN_ONCE);
    op = queue_send(1, chunk, CHUNK);
    run_until_ended(op);
    assert_true(op->result < 0);
    run_until_ended(queue_op(CLIENT_OP_CLOSE, 1));
    for (size_t i = 0; i < core.op_count; i++)
        assert_int_equal(core.ended[i], 1);
    assert_int_equal(core.disconnects, 1);
    assert_true(core.disconnect_error < 0);
    peer_stop(&peer);
}

/* A close cancels the connect and the sends that precede it in the same step. */
static void close_cancels(void **state)
{
    (void)state;
    struct client_op *connect_op = queue_connect(2, "192.0.2.1", 9);
    struct client_op *send_op = queue_send(2, chunk, CHUNK);
    struct client_op *close_op = queue_op(CLIENT_OP_CLOSE, 2);
    struct client_op *lookup_op = queue_connect(4, "localhost", 9);
    struct client_op *close_lookup_op = queue_op(CLIENT_OP_CLOSE, 4);
    run_until_ended(close_op);
    run_until_ended(close_lookup_op);
    assert_int_equal(connect_op->result < 0 ? core.ended[connect_op - core.ops] : 0, 1);
    assert_int_equal(send_op->result < 0 ? core.ended[send_op - core.ops] : 0, 1);
    assert_int_equal(lookup_op->result < 0 ? core.ended[lookup_op - core.ops] : 0, 1);
    assert_int_equal(close_op->result, 0);
}

/* The driver can be closed while a lookup is in flight and a connection is open. */
static void close_while_busy(void **state)
{
    struct peer peer = {.delay_ms = 0};
    (void)state;
    peer_start(&peer, UINT64_MAX);
    run_until_ended(queue_connect(0, "127.0.0.1", peer.port));
    queue_connect(5, "localhost", 9);
    uv_run(&loop, UV_RUN_NOWAIT);
    net_close(&net, on_net_closed);
    uv_run(&loop, UV_RUN_DEFAULT);
    assert_true(core.net_closed);
    peer_stop(&peer);
}

/* A deadline causes one tick, neither early nor much too late. */
static void ticks(void **state)
{
    uint64_t before_ns = os_now().mono_ns;
    (void)state;
    core.deadline_ns = before_ns + 30000000;
    net_request_step(&net);
    while (core.ticks == 0)
        uv_run(&loop, UV_RUN_ONCE);
    assert_in_range(os_now().mono_ns - before_ns, 30000000, 2000000000);
    uv_run(&loop, UV_RUN_NOWAIT);
    assert_int_equal(core.ticks, 1);
}

/* Bytes that arrived while the loop was busy are delivered before timeouts are checked. */
static void read_before_tick(void **state)
{
    struct peer quick = {.delay_ms = 0}, slow = {.delay_ms = 60};
    (void)state;
    peer_start(&quick, UINT64_MAX);
    peer_start(&slow, UINT64_MAX);
    run_until_ended(queue_connect(0, "127.0.0.1", quick.port));
    run_until_ended(queue_connect(1, "127.0.0.1", slow.port));
    core.in_order = true;
    core.slow_ms = 1000;
    core.deadline_ns = os_now().mono_ns + 100000000;
    queue_send(0, chunk, 1);
    queue_send(1, chunk, 1);
    while (core.ticks == 0)
        uv_run(&loop, UV_RUN_ONCE);
    assert_int_equal(core.received_at_tick, 2);
    run_until_ended(queue_op(CLIENT_OP_CLOSE, 0));
    run_until_ended(queue_op(CLIENT_OP_CLOSE, 1));
    peer_stop(&quick);
    peer_stop(&slow);
}

static unsigned delivered;

static void deliver_busily(void)
{
    delivered++;
    if (delivered < 1000)
        net_request_step(&net);
}

/* Callbacks that keep requesting more steps do not starve the event loop. */
static void busy_callbacks(void **state)
{
    unsigned iterations = 0;
    (void)state;
    core.deliver = deliver_busily;
    net_request_step(&net);
    while (delivered < 1000) {
        uv_run(&loop, UV_RUN_NOWAIT);
        iterations++;
    }
    assert_in_range(iterations, 10, 1000);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(echo_numeric, setup, teardown),
        cmocka_unit_test_setup_teardown(echo_by_name, setup, teardown),
        cmocka_unit_test_setup_teardown(slow_lookup, setup, teardown),
        cmocka_unit_test_setup_teardown(silent_first_address, setup, teardown),
        cmocka_unit_test_setup_teardown(lookup_fails, setup, teardown),
        cmocka_unit_test_setup_teardown(resolver_outage, setup, teardown),
        cmocka_unit_test_setup_teardown(hanging_lookup, setup, teardown),
        cmocka_unit_test_setup_teardown(refused, setup, teardown),
        cmocka_unit_test_setup_teardown(peer_dies, setup, teardown),
        cmocka_unit_test_setup_teardown(close_cancels, setup, teardown),
        cmocka_unit_test_setup_teardown(close_while_busy, setup, teardown),
        cmocka_unit_test_setup_teardown(ticks, setup, teardown),
        cmocka_unit_test_setup_teardown(read_before_tick, setup, teardown),
        cmocka_unit_test_setup_teardown(busy_callbacks, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
