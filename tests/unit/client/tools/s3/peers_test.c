/* peers_test.c: waiting connections cost the gateway nothing per request or tick, and each is
 * evicted at its own deadline. */
#include "client/tools/s3/peers.h"
#include "tests/lib/poison.h"

#include <netinet/in.h>

enum { COUNT = 10 };

static struct peers peers;
static struct peer clients[COUNT];
static uint64_t now_s;

/* This takes the place of the real clock. */
__typeof__(clock_gettime) __wrap_clock_gettime;
int __wrap_clock_gettime(clockid_t clock, struct timespec *ret_time)
{
    (void)clock;
    *ret_time = (struct timespec){.tv_sec = (time_t)now_s};
    return 0;
}

static void tick_at(uint64_t time_s)
{
    static const struct s3_budget budget;
    now_s = time_s;
    peers_tick(&peers, &budget);
}

static void serve_request(struct peer *peer)
{
    assert_true(peers_activate(&peers, peer, 0));
    peers_deactivate(&peers, peer);
}

/* Client i connects in second i. */
static int connect_clients(void **state)
{
    const struct sockaddr_in6 address = {.sin6_family = AF_INET6};
    (void)state;
    now_s = 0;
    memset(clients, 0, sizeof clients);
    peers_init(&peers, 2 * PEERS_SPARE);

    for (; now_s < COUNT; now_s++)
        peers_add(&peers, &clients[now_s], -1, (const struct sockaddr *)&address);
    return 0;
}

static void requests_and_ticks_visit_no_waiting_connection(void **state)
{
    (void)state;
    for (int i = 0; i < COUNT; i++)
        serve_request(&clients[i]);

    /* The oldest connection stays intact, and so do the one with requests and its neighbour. */
    struct poison *waiting = NULL;
    poison_add(&waiting, &clients[1], (COUNT - 3) * sizeof *clients);
    for (int i = 0; i < 20; i++) {
        serve_request(&clients[COUNT - 1]);
        tick_at(now_s + 1);
    }
    poison_restore(waiting);
}

/* A stranger has 10 seconds from connecting, and a known client a minute from its last request. */
static void each_connection_has_its_own_deadline(void **state)
{
    (void)state;
    for (int i = 0; i < COUNT; i += 2)
        serve_request(&clients[i]);

    for (uint64_t time_s = COUNT; time_s < 100; time_s++) {
        tick_at(time_s);
        if (time_s == 30)
            serve_request(&clients[0]);

        for (uint64_t i = 0; i < COUNT; i++) {
            uint64_t request_s = i == 0 ? 30 : COUNT;
            uint64_t deadline_s = i % 2 == 0 ? request_s + 60 : i + 10;
            assert_int_equal(clients[i].eviction,
                             time_s >= deadline_s ? EVICTION_IDLE : EVICTION_NONE);
        }
    }
    assert_int_equal(peers.count, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(requests_and_ticks_visit_no_waiting_connection, connect_clients),
        cmocka_unit_test_setup(each_connection_has_its_own_deadline, connect_clients),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
