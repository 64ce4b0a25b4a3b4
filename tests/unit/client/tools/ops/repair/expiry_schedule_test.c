/* expiry_schedule_test.c: a schedule never claims to cover a time at which it would miss a record.
 */
#include "client/tools/ops/repair/expiry_schedule.h"
#include "tests/lib/unit.h"

#include <stdlib.h>
#include <string.h>

enum { KEYS = 1000, NOW_MS = 5000 };

static const struct kho_collection_info settings = {.id = 3, .retention_s = 100};

static uint64_t due_of(uint32_t key)
{
    return NOW_MS + key * 7919 % KEYS / 2; /* two keys share each time */
}

/* Adds each key twice, once with an outdated time. */
static struct expiry_schedule filled(size_t bytes_max)
{
    struct expiry_schedule schedule = {0};
    expiry_schedule_reset(&schedule, &settings, NOW_MS);
    for (uint32_t key = 0; key < KEYS; key++) {
        const struct kho_result record = {.key = &key, .key_len = sizeof key};
        expiry_schedule_add(&schedule, &record, due_of(key));
        expiry_schedule_add(&schedule, &record, due_of(key) + 1);
        expiry_schedule_trim(&schedule, bytes_max);
        assert_true(schedule.bytes <= bytes_max);
    }
    assert_false(expiry_schedule_covers(&schedule, NOW_MS));
    schedule.complete = true;
    return schedule;
}

/* With any memory, each key that is due before the horizon is selected exactly once. */
static void test_horizon(void **state)
{
    (void)state;
    for (size_t bytes_max = 0; bytes_max < 200000; bytes_max = 2 * bytes_max + 500) {
        struct expiry_schedule schedule = filled(bytes_max);
        unsigned selected[KEYS] = {0};
        assert_true(schedule.horizon_ms >= NOW_MS + bytes_max / 400);
        assert_true(expiry_schedule_covers(&schedule, schedule.horizon_ms));
        assert_false(expiry_schedule_covers(&schedule, schedule.horizon_ms + 1));
        size_t due = expiry_schedule_select(&schedule, schedule.horizon_ms);
        for (size_t i = 0; i < due; i++)
            selected[*(const uint32_t *)schedule.entries[i].key]++;
        for (uint32_t key = 0; key < KEYS; key++)
            assert_int_equal(selected[key], due_of(key) < schedule.horizon_ms);
        expiry_schedule_remove(&schedule, due);
        assert_int_equal(expiry_schedule_select(&schedule, schedule.horizon_ms), 0);
        expiry_schedule_fini(&schedule);
    }
}

static bool stored_covers(const char *text, struct kho_collection_info current, uint64_t time_ms)
{
    struct expiry_schedule schedule = {0};
    expiry_schedule_reset(&schedule, &current, time_ms);
    expiry_schedule_decode(&schedule,
                           &(struct kho_result){.value = text, .value_len = strlen(text)});
    return expiry_schedule_covers(&schedule, time_ms);
}

/* The stored form ends at the first due time, and holds only for its settings. One that reaches
 * further than a pass would is ignored. */
static void test_stored(void **state)
{
    (void)state;
    struct expiry_schedule schedule = filled(SIZE_MAX);
    char *text = expiry_schedule_encode(&schedule);
    assert_true(stored_covers(text, settings, NOW_MS));
    assert_false(stored_covers(text, settings, NOW_MS + 1));
    assert_false(stored_covers(text, (struct kho_collection_info){.retention_s = 99}, NOW_MS));
    assert_false(
        stored_covers(text, (struct kho_collection_info){.retention_s = 100, .expiry = 1}, NOW_MS));
    assert_false(stored_covers(text + 1, settings, NOW_MS));
    free(text);
    expiry_schedule_remove(&schedule, schedule.count);
    text = expiry_schedule_encode(&schedule);
    assert_true(stored_covers(text, settings, NOW_MS + EXPIRY_HORIZON_MS));
    assert_false(stored_covers(text, settings, NOW_MS - 1));
    free(text);
    expiry_schedule_fini(&schedule);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_horizon),
        cmocka_unit_test(test_stored),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
