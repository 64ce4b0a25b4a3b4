/* tls_handshake_test.c: tests the handshake threads of a node with real TLS over socket pairs. The
 * test chooses how many CPUs the process seems to have. */
#include "node/io/tls_handshake.h"

#include <dirent.h>
#include <stdio.h>
#include <unistd.h>

#include <internal/base/clock.h>
#include <internal/base/quantities.h>
#include <internal/base/resources.h>
#include <internal/proto/wire_codec.h>

#include "tests/lib/certs.h"
#include "tests/lib/unit.h"

enum { SHARDS = 16, CLIENTS = 3 * SHARDS, STARTED_PER_SOURCE = 32 };

struct client {
    int fd;
    struct tls *tls;
};

static struct resources resources;
static struct test_cert ca;
static struct credentials *node_credentials, *client_credentials;
static struct mailboxes *mailboxes;
static struct tls_handshaker *handshaker;

/* The linker's --wrap=resources_get leads here. */
const struct resources *__wrap_resources_get(void);
const struct resources *__wrap_resources_get(void)
{
    return &resources;
}

static void node_start(uint32_t shards, unsigned cpus)
{
    resources.cpus = cpus;
    assert_int_equal(mailbox_create(shards, &(struct keyring){0}, &mailboxes), 0);
    mailbox_publish_credentials(mailboxes, node_credentials);
    assert_int_equal(tls_handshake_create(mailboxes, &handshaker), 0);
}

static void node_stop(void)
{
    tls_handshake_destroy(handshaker);
    mailbox_destroy(mailboxes);
}

/* Gives the node a socket that has begun to speak TLS, and returns the client's end. */
static int node_connect(void)
{
    static const uint8_t first = TLS_FIRST_BYTE;
    const struct listen_peer peer = {.ipv4 = {.sin_family = AF_INET}};
    int ends[2];
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, ends), 0);
    tls_handshake_submit(handshaker, ends[0], &peer, &first, 1);
    return ends[1];
}

static void client_start(struct client *client)
{
    uint8_t plain[1];
    *client = (struct client){node_connect(), tls_create(client_credentials, TLS_CLIENT)};
    assert_int_equal(tls_receive(client->tls, &(struct crypto_bytes){0}, plain, sizeof plain), 0);
    tls_sent(client->tls, 1); /* node_connect() has passed on this byte */
    assert_true(listen_flush(client->fd, client->tls));
}

/* Waits for the node's part of the handshake, and then sends a HELLO for the shard. */
static void client_finish(struct client *client, uint32_t shard)
{
    uint8_t bytes[4096], hello[KHO_HELLO_CLIENT_SIZE];
    while (tls_peer(client->tls) == NULL) {
        ssize_t len = recv(client->fd, bytes, sizeof bytes, 0);
        assert_true(len > 0);
        struct crypto_bytes input = {bytes, (size_t)len};
        assert_int_equal(tls_receive(client->tls, &input, hello, sizeof hello), 0);
    }

    wire_hello_client_encode(&(struct wire_hello_client){WIRE_HELLO_CLIENT_OWN, .shard = shard},
                             hello);
    assert_int_equal(tls_send(client->tls, hello, sizeof hello), 0);
    assert_true(listen_flush(client->fd, client->tls));
}

static void expect_arrival(uint32_t shard)
{
    struct arrival arrival;
    while (!mailbox_next_socket(mailboxes, shard, &arrival))
        usleep(1000);

    assert_int_equal(arrival.refusal, 0);
    assert_int_equal(arrival.hello.shard, shard);
    assert_string_equal(tls_peer(arrival.tls)->name, "tax");
    tls_destroy(arrival.tls);
    close(arrival.fd);
}

/* Connects CLIENTS clients, whose handshakes overlap. A worker starts only some of a source's
 * handshakes at a time, so each client finishes before the test waits for a later one. */
static void connect_crowd(void)
{
    struct client clients[CLIENTS];
    uint32_t shards = mailbox_shards(mailboxes);
    for (uint32_t i = 0; i < CLIENTS; i++)
        client_start(&clients[i]);
    for (uint32_t i = 0; i < CLIENTS; i++)
        client_finish(&clients[i], i % shards);

    for (uint32_t i = 0; i < CLIENTS; i++)
        expect_arrival(i % shards);
    for (uint32_t i = 0; i < CLIENTS; i++) {
        tls_destroy(clients[i].tls);
        close(clients[i].fd);
    }
    assert_int_equal(mailbox_failed_handshakes(mailboxes), 0);
}

/* Returns how many threads have the name of a worker. */
static unsigned count_workers(void)
{
    unsigned count = 0;
    DIR *tasks = opendir("/proc/self/task");
    assert_non_null(tasks);
    for (const struct dirent *task; (task = readdir(tasks)) != NULL;) {
        char path[300], name[32];
        snprintf(path, sizeof path, "/proc/self/task/%s/comm", task->d_name);
        FILE *file = fopen(path, "r");
        if (file == NULL)
            continue;
        count += fgets(name, sizeof name, file) != NULL && strcmp(name, "kho handshake\n") == 0;
        fclose(file);
    }
    closedir(tasks);
    return count;
}

/* There is a thread per two shards, within half of the CPUs, and each socket reaches its shard. */
static void test_threads(void **state)
{
    static const struct {
        unsigned shards, cpus, threads;
    } cases[] = {{SHARDS, 16, 8}, {SHARDS, 4, 2}, {SHARDS, 1, 1}, {4, 64, 2}, {1, 64, 1}};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        /* A joined thread can stay in /proc for a moment. */
        while (count_workers() > 0)
            usleep(1000);

        node_start(cases[i].shards, cases[i].cpus);
        connect_crowd();
        assert_int_equal(count_workers(), cases[i].threads);
        node_stop();
    }
}

/* A node that has begun to accept clients is behind for 3 s. */
static void test_behind_after_start(void **state)
{
    (void)state;
    node_start(1, 1);
    uint64_t now_ns = clock_ns();
    assert_false(tls_handshake_is_behind(handshaker, now_ns));

    tls_handshake_expect_clients(handshaker, now_ns);
    assert_true(tls_handshake_is_behind(handshaker, now_ns + 3 * SECOND_NS - 1));
    assert_false(tls_handshake_is_behind(handshaker, now_ns + 3 * SECOND_NS));
    node_stop();
}

/* In its first five minutes, a node is behind for as long as a socket waits, and for 3 s after
 * that. All threads count the handshakes that fail. */
static void test_behind_with_backlog(void **state)
{
    enum { THREADS = 2, SILENT = THREADS * STARTED_PER_SOURCE + 1 };
    int silent[SILENT];
    (void)state;
    node_start(SHARDS, 2 * THREADS);
    uint64_t started_ns = clock_ns();
    tls_handshake_expect_clients(handshaker, started_ns);
    for (int i = 0; i < SILENT - 1; i++)
        silent[i] = node_connect();

    /* With 1,024 open files, the queues have no room for the last socket until these have started.
     */
    while (tls_handshake_is_behind(handshaker, started_ns + 299 * SECOND_NS))
        usleep(1000);
    silent[SILENT - 1] = node_connect();

    usleep(250000);
    uint64_t waiting_ns = clock_ns();
    assert_true(tls_handshake_is_behind(handshaker, started_ns + 300 * SECOND_NS - 1));
    assert_false(tls_handshake_is_behind(handshaker, started_ns + 300 * SECOND_NS));

    for (int i = 0; i < SILENT; i++)
        close(silent[i]);
    while (mailbox_failed_handshakes(mailboxes) < SILENT)
        usleep(1000);
    assert_true(tls_handshake_is_behind(handshaker, waiting_ns + 3 * SECOND_NS - 1));
    assert_false(tls_handshake_is_behind(handshaker, clock_ns() + 3 * SECOND_NS));
    node_stop();
}

static int set_up(void **state)
{
    (void)state;
    ca = test_cert_make(&(struct test_cert_spec){.is_ca = true});
    node_credentials = test_credentials(&ca, "kho://test/node/a", NULL);
    client_credentials = test_credentials(&ca, "kho://test/service/tax", NULL);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    credentials_unref(client_credentials);
    credentials_unref(node_credentials);
    test_cert_fini(&ca);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_threads),
        cmocka_unit_test(test_behind_after_start),
        cmocka_unit_test(test_behind_with_backlog),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
