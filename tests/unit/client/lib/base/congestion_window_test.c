/* congestion_window_test.c: a window changes its mode, its limit and its lead as its header says.
 */
#include "client/lib/base/congestion_window.h"
#include "tests/lib/unit.h"

#define MS UINT64_C(1000000)

enum { BYTES = 32 << 10, TIMEOUT_MS = 8000 };

struct rig {
    struct congestion_window window;
    struct kho_random random;
    uint64_t now_ns;
    uint64_t held_ns; /* how long each request has waited before its attempt */
};

/* Lets `ms` pass, and returns an attempt that has taken that long. */
static struct window_attempt after(struct rig *rig, uint64_t ms)
{
    struct window_attempt attempt = {rig->now_ns, TIMEOUT_MS * MS, BYTES};
    rig->now_ns += ms * MS;
    return attempt;
}

static void set_load(struct rig *rig, uint32_t count)
{
    rig->window.load = (uint64_t)count * BYTES;
}

/* Lets `count` requests succeed together, after `ms`. */
static void round_trip(struct rig *rig, uint32_t count, uint64_t ms)
{
    struct window_attempt attempt = after(rig, ms);
    set_load(rig, count);
    for (uint32_t i = 0; i < count; i++)
        congestion_window_note_success(&rig->window, attempt, rig->held_ns, rig->now_ns);
}

/* Returns an open window that has seen one request take `fastest_ms`. */
static struct rig begin(uint64_t fastest_ms)
{
    struct rig rig = {.now_ns = 1000 * MS};
    kho_random_init(&rig.random, 1);
    round_trip(&rig, 1, fastest_ms);
    return rig;
}

static enum window_mode mode(const struct rig *rig)
{
    return congestion_window_mode(&rig->window, rig->now_ns);
}

/* Returns the limit in whole requests. */
static uint32_t limit(const struct rig *rig)
{
    return (uint32_t)(congestion_window_limit(&rig->window, rig->now_ns) / BYTES);
}

static uint64_t lead_ms(const struct rig *rig)
{
    return congestion_window_lead_ns(&rig->window, rig->now_ns) / MS;
}

static void overtake(struct rig *rig, uint32_t count, uint64_t ms)
{
    struct window_attempt attempt = after(rig, ms);
    set_load(rig, count);
    for (uint32_t i = 0; i < count; i++)
        congestion_window_note_overtaken(&rig->window, attempt, true, rig->now_ns);
}

/* --- The limit -------------------------------------------------------------------------------- */

static void test_new_window_limits_bytes(void **state)
{
    (void)state;
    struct congestion_window window = {.load = WINDOW_OPEN_BYTES - 1};
    assert_int_equal(congestion_window_mode(&window, MS), WINDOW_OPEN);
    assert_false(congestion_window_full(&window, MS));
    window.load++;
    assert_true(congestion_window_full(&window, MS));
}

/* Without a queue, the limit more than doubles per round trip, however long that is. */
static void test_long_link_fills_soon(void **state)
{
    (void)state;
    struct rig rig = begin(200);
    for (int i = 0; i < 6; i++)
        round_trip(&rig, limit(&rig), 200);
    assert_true(limit(&rig) >= 16 << 6);
    assert_int_equal(mode(&rig), WINDOW_OPEN);
}

/* On a link that needs 10 ms per request, a round trip adds only 60 ms to the queue. */
static void test_queue_grows_in_steps(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    round_trip(&rig, 16, 160);
    assert_int_equal(limit(&rig), 22);
}

static void test_unused_limit_stays(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    for (int i = 0; i < 100; i++)
        round_trip(&rig, 1, 10);
    assert_int_equal(limit(&rig), 16);
}

/* A round trip of late successes halves the limit before any call fails. */
static void test_late_successes_halve(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    round_trip(&rig, 16, TIMEOUT_MS / 2 + 1);
    assert_int_equal(mode(&rig), WINDOW_LIMITED);
    assert_int_equal(limit(&rig), 8);
}

static void test_timeouts_take_their_places(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    struct window_attempt attempt = after(&rig, TIMEOUT_MS);
    set_load(&rig, 16);
    for (int i = 0; i < 13; i++)
        congestion_window_note_timeout(&rig.window, attempt, rig.now_ns);
    assert_int_equal(limit(&rig), 3);
}

/* --- Modes ------------------------------------------------------------------------------------ */

static void test_slow_request_is_no_queue(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    round_trip(&rig, 3, TIMEOUT_MS - 1);
    assert_int_equal(mode(&rig), WINDOW_OPEN);

    rig = begin(TIMEOUT_MS - 1);
    round_trip(&rig, 16, TIMEOUT_MS - 1);
    assert_int_equal(mode(&rig), WINDOW_OPEN);
}

/* A suspect delay limits the window to its load, until it has held nothing back for 5 s. */
static void test_limited_while_needed(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    round_trip(&rig, 6, TIMEOUT_MS / 8);
    assert_int_equal(mode(&rig), WINDOW_OPEN);
    round_trip(&rig, 6, TIMEOUT_MS / 8 + 1);
    assert_int_equal(mode(&rig), WINDOW_LIMITED);
    assert_int_equal(limit(&rig), 6);

    after(&rig, 4000);
    congestion_window_note_held(&rig.window, rig.now_ns);
    after(&rig, 4999);
    assert_int_equal(mode(&rig), WINDOW_LIMITED);
    after(&rig, 1);
    assert_int_equal(mode(&rig), WINDOW_OPEN);
    assert_int_equal(limit(&rig), 16);
}

/* After a shed request, the window pauses, and then grows slowly from its load. */
static void test_cautious_after_shedding(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    set_load(&rig, 8);
    congestion_window_note_shed(&rig.window, BYTES, true, 0, &rig.random, rig.now_ns);
    assert_int_equal(mode(&rig), WINDOW_CAUTIOUS);
    rig.window.load = 0;
    assert_true(congestion_window_full(&rig.window, rig.now_ns));
    assert_false(congestion_window_full(&rig.window, rig.now_ns + 10 * MS));

    round_trip(&rig, 8, 10);
    assert_int_equal(rig.window.limit, 8 * BYTES + 8 * BYTES / 32);

    congestion_window_note_held(&rig.window, rig.now_ns + 4000 * MS);
    after(&rig, 5000);
    assert_int_equal(mode(&rig), WINDOW_LIMITED);
    round_trip(&rig, 8, 10);
    assert_true(limit(&rig) > 24);
}

/* If a shard has shed a request, writes that wait longer in the client than at the shard add one
 * write per round trip at first, and then double the limit. */
static void test_held_writes_hasten_growth(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    rig.held_ns = 2000 * MS;
    round_trip(&rig, 4, 2000);
    assert_int_equal(limit(&rig), 4);

    congestion_window_note_shed(&rig.window, BYTES, false, 0, &rig.random, rig.now_ns);
    round_trip(&rig, 4, 2000);
    assert_in_range(rig.window.limit, BYTES * 49 / 10, BYTES * 52 / 10);
    congestion_window_note_held(&rig.window, rig.now_ns);

    rig.held_ns = 3000 * MS;
    round_trip(&rig, 5, 3000);
    assert_int_equal(limit(&rig), 10);
    round_trip(&rig, 10, 3001);
    assert_int_equal(limit(&rig), 10);
}

/* Small requests that are shed together halve the limit once, unless callers give up. */
static void test_shed_requests_halve_once(void **state)
{
    (void)state;
    for (int failing = 0; failing <= 1; failing++) {
        struct rig rig = begin(10);
        set_load(&rig, 8);
        for (int i = 0; i < 3; i++)
            congestion_window_note_shed(&rig.window, 100, failing, 0, &rig.random, rig.now_ns);
        assert_int_equal(limit(&rig), failing ? 8 : 4);
    }
}

/* Only a marked response after the timeout begins the pauses, and unmarked ones end them. */
static void test_paced_by_a_crowd(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    struct window_attempt late = after(&rig, TIMEOUT_MS + 1);
    congestion_window_note_response(&rig.window, late, false, &rig.random, rig.now_ns);
    assert_int_equal(mode(&rig), WINDOW_OPEN);

    congestion_window_note_response(&rig.window, late, true, &rig.random, rig.now_ns);
    assert_int_equal(mode(&rig), WINDOW_PACED);
    assert_in_range(rig.window.reopen_ns - rig.now_ns, 3000 * MS, 9000 * MS);
    round_trip(&rig, 1, 10);
    assert_int_equal(congestion_window_limit(&rig.window, rig.now_ns), 1);

    for (int i = 0; i < 20; i++) {
        struct window_attempt prompt = after(&rig, 1);
        congestion_window_note_response(&rig.window, prompt, false, &rig.random, rig.now_ns);
    }
    assert_int_equal(mode(&rig), WINDOW_LIMITED);
}

/* --- Fences ----------------------------------------------------------------------------------- */

static void test_contention_is_no_loss(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    overtake(&rig, 16, 99);
    assert_int_equal(mode(&rig), WINDOW_OPEN);
    assert_int_equal(lead_ms(&rig), 0);
}

/* If a queue has made the ballot too old, the lead lasts only until that queue is gone. */
static void test_fence_shortens_a_queue(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    overtake(&rig, 16, 250);
    assert_int_equal(mode(&rig), WINDOW_CAUTIOUS);
    assert_int_equal(limit(&rig), 8);
    overtake(&rig, 16, 250);
    assert_int_equal(lead_ms(&rig), 500);

    round_trip(&rig, 8, 80);
    round_trip(&rig, 8, 80);
    assert_int_equal(lead_ms(&rig), 0);
}

/* Slow writes get no lead without a fence. The first refusal then brings all that they need. */
static void test_lead_needs_a_fence(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    round_trip(&rig, 16, 300);
    round_trip(&rig, 16, 300);
    assert_int_equal(lead_ms(&rig), 0);

    overtake(&rig, 16, 300);
    assert_int_equal(lead_ms(&rig), 600);
}

/* The lead rises with the delay, before the fence refuses a write again. */
static void test_lead_follows_the_delay(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    overtake(&rig, 16, 250);
    round_trip(&rig, 8, 50);
    round_trip(&rig, 8, 50);
    assert_int_equal(lead_ms(&rig), 0);

    round_trip(&rig, 8, 150);
    assert_int_equal(lead_ms(&rig), 100);
    round_trip(&rig, 8, 250);
    assert_int_equal(lead_ms(&rig), 300);
}

/* If every write is too slow, the limit stays, and so does the lead while writes keep coming. */
static void test_long_link_gets_a_lead(void **state)
{
    (void)state;
    struct rig rig = begin(300);
    overtake(&rig, 16, 300);
    for (int i = 0; i < 100; i++)
        round_trip(&rig, 1, 300);
    assert_int_equal(mode(&rig), WINDOW_OPEN);
    assert_int_equal(lead_ms(&rig), 600);

    after(&rig, 5000);
    assert_int_equal(lead_ms(&rig), 0);
}

/* A hiccup leaves a lead, with which appends need two round trips. If those are short, the lead
 * ends at once, and otherwise a minute after the refusal. */
static void test_lead_does_not_sustain_itself(void **state)
{
    (void)state;
    struct rig rig = begin(40);
    overtake(&rig, 1, 250);
    overtake(&rig, 1, 250);
    round_trip(&rig, 1, 80);
    round_trip(&rig, 1, 80);
    assert_int_equal(lead_ms(&rig), 0);

    rig = begin(150);
    overtake(&rig, 1, 250);
    for (int i = 0; i < 60000 / 300; i++) {
        assert_int_not_equal(lead_ms(&rig), 0);
        round_trip(&rig, 1, 300);
    }
    assert_int_equal(lead_ms(&rig), 0);
}

/* A pause of the client makes all writes in flight too old, and says nothing about the next ones.
 */
static void test_pause_is_not_in_the_lead(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    struct window_attempt paused = after(&rig, 5000);
    for (int i = 0; i < 16; i++)
        congestion_window_note_overtaken(&rig.window, paused, true, rig.now_ns);
    assert_int_equal(lead_ms(&rig), 20);

    /* Nor does it add to the lead of writes that really are slow, before or after it. */
    overtake(&rig, 1, 300);
    assert_int_equal(lead_ms(&rig), 600);
    overtake(&rig, 1, 4000);
    assert_int_equal(lead_ms(&rig), 600);

    /* One ordinary write separates two pauses, even if it is slow. */
    round_trip(&rig, 1, 150);
    overtake(&rig, 1, 5000);
    assert_int_equal(lead_ms(&rig), 300);
}

/* Two pauses in a row look like a slow link, but add only one step to the window's lead. If the
 * link really is that slow, further steps follow. */
static void test_pauses_add_one_step(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    overtake(&rig, 1, 4000);
    overtake(&rig, 1, 4000);
    assert_int_equal(lead_ms(&rig), 20 + 800 + BYTES / 1000);

    for (int i = 0; i < 9; i++)
        round_trip(&rig, 1, 4000);
    assert_int_equal(lead_ms(&rig), 8000);
}

/* The write that a pause has interrupted gets one step too, however long the pause was. A large
 * value on a slow link gets all that it needs at once. */
static void test_step_depends_on_the_size(void **state)
{
    (void)state;
    assert_int_equal(congestion_window_next_lead_ns(0, 60000 * MS, 100), 800 * MS);
    assert_int_equal(congestion_window_next_lead_ns(800 * MS, 60000 * MS, 100), 1600 * MS);
    assert_int_equal(congestion_window_next_lead_ns(0, 2000 * MS, 4 << 20), 4000 * MS);
}

/* A standing queue never passes for the link's own delay, but a slower link does after a minute. */
static void test_fastest_follows_the_link(void **state)
{
    (void)state;
    struct rig rig = begin(10);
    for (int i = 0; i < 1000; i++)
        round_trip(&rig, 16, 160);
    assert_int_equal(rig.window.fastest_ns, 10 * MS);

    round_trip(&rig, 1, 160);
    assert_int_equal(rig.window.fastest_ns, 160 * MS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_new_window_limits_bytes),
        cmocka_unit_test(test_long_link_fills_soon),
        cmocka_unit_test(test_queue_grows_in_steps),
        cmocka_unit_test(test_unused_limit_stays),
        cmocka_unit_test(test_late_successes_halve),
        cmocka_unit_test(test_timeouts_take_their_places),
        cmocka_unit_test(test_slow_request_is_no_queue),
        cmocka_unit_test(test_limited_while_needed),
        cmocka_unit_test(test_cautious_after_shedding),
        cmocka_unit_test(test_held_writes_hasten_growth),
        cmocka_unit_test(test_shed_requests_halve_once),
        cmocka_unit_test(test_paced_by_a_crowd),
        cmocka_unit_test(test_contention_is_no_loss),
        cmocka_unit_test(test_fence_shortens_a_queue),
        cmocka_unit_test(test_lead_needs_a_fence),
        cmocka_unit_test(test_lead_follows_the_delay),
        cmocka_unit_test(test_long_link_gets_a_lead),
        cmocka_unit_test(test_lead_does_not_sustain_itself),
        cmocka_unit_test(test_pause_is_not_in_the_lead),
        cmocka_unit_test(test_pauses_add_one_step),
        cmocka_unit_test(test_step_depends_on_the_size),
        cmocka_unit_test(test_fastest_follows_the_link),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
