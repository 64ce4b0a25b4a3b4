/* connection_wait_test.c: a wait ends although its timer is due before the loop runs, and the idle
 * client never wakes the loop. A pause does not end early. */
#include "client/tools/ops/cluster/connection.h"
#include "tests/lib/unit.h"

/* --- Stand-ins for an idle client ------------------------------------------------------------- */

int target_options(const struct target *target, struct kho_options **ret_options,
                   struct ops_error *error)
{
    (void)target, (void)error;
    *ret_options = NULL;
    return 0;
}

int kho_open(uv_loop_t *loop, const struct kho_options *options, kho_done_cb cb, void *arg,
             struct kho **ret_client)
{
    (void)loop, (void)options;
    *ret_client = NULL;
    cb(NULL, 0, arg);
    return 0;
}

void kho_on_event(struct kho *client, kho_event_cb cb, void *arg)
{
    (void)client, (void)cb, (void)arg;
}

/* --- Tests ------------------------------------------------------------------------------------ */

static void set_flag_cb(uv_timer_t *timer)
{
    *(bool *)timer->data = true;
}

static void set_flag_after(struct connection *connection, uv_timer_t *timer, bool *flag,
                           uint64_t ms)
{
    uv_timer_init(&connection->loop, timer);
    timer->data = flag;
    uv_timer_start(timer, set_flag_cb, ms, 0);
}

static void test_timer_that_is_already_due(void **state)
{
    (void)state;
    struct connection *connection;
    uv_timer_t watchdog, own;
    bool has_hung = false, done = false;
    assert_int_equal(connection_create(&(struct target){.seeds = "a:1"}, &connection, NULL), 0);

    /* Like a client, the watchdog keeps the loop alive. It also ends a poll that blocks. */
    set_flag_after(connection, &watchdog, &has_hung, 60000);

    connection_sleep(connection, 0);
    assert_false(has_hung);

    set_flag_after(connection, &own, &done, 0);
    connection_wait(connection, &done);
    assert_false(has_hung);

    uv_close((uv_handle_t *)&watchdog, NULL);
    uv_close((uv_handle_t *)&own, NULL);
    connection_close(connection);
}

static void test_earlier_work_does_not_shorten_a_pause(void **state)
{
    (void)state;
    enum { WORK_MS = 50, PAUSE_MS = 50, CLOCK_RESOLUTION_MS = 2 };
    struct connection *connection;
    assert_int_equal(connection_create(&(struct target){.seeds = "a:1"}, &connection, NULL), 0);
    uint64_t begun_ms = uv_now(&connection->loop);

    uv_sleep(WORK_MS);
    connection_sleep(connection, PAUSE_MS);

    assert_true(uv_now(&connection->loop) - begun_ms >= WORK_MS + PAUSE_MS - CLOCK_RESOLUTION_MS);
    connection_close(connection);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_timer_that_is_already_due),
        cmocka_unit_test(test_earlier_work_does_not_shorten_a_pause),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
