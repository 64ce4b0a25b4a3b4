/* job_record_test.c: tests that a malformed job record cannot put arbitrary data into a snapshot.
 */
#include "client/cli/health/job_record.h"
#include "tests/lib/unit.h"

enum { NOW_MS = 1000000 };

#define NO_COUNTS                                                                                  \
    "\"partitions_done\":null,\"records_copied\":null,\"bytes_copied\":null,\"finished_at_ms\":"   \
    "null,\"expiry_at_ms\":null,\"records_expired\":null"

static void assert_job(const char *record_text, const char *expected_text)
{
    json_t *record = json_loads(record_text, 0, NULL), *job = job_record_json(record, NOW_MS);
    json_t *expected = json_loads(expected_text, JSON_DECODE_ANY, NULL);
    assert_non_null(record);
    assert_true(json_equal(job, expected));
    json_decref(record);
    json_decref(job);
    json_decref(expected);
}

/* Valid members are kept, members of the wrong type become null, and unknown ones are dropped. */
static void test_members(void **state)
{
    (void)state;
    assert_job("{\"state\":\"idle\",\"updated_at_ms\":999000,\"holder\":\"h:1\",\"code\":\"OK\","
               "\"partitions\":7}",
               "{\"state\":\"idle\",\"updated_at_ms\":999000,\"holder\":\"h:1\",\"code\":\"OK\","
               "\"partitions\":7,\"stale\":false," NO_COUNTS "}");
    assert_job("{\"state\":\"failed\",\"updated_at_ms\":1,\"holder\":\"a\\u001b[2J\",\"other\":[],"
               "\"code\":{\"toString\":1},\"partitions\":-1,\"bytes_copied\":\"9\"}",
               "{\"state\":\"failed\",\"updated_at_ms\":1,\"holder\":null,\"code\":null,"
               "\"partitions\":null,\"stale\":true," NO_COUNTS "}");
    assert_job("{\"state\":\"other\",\"updated_at_ms\":999000}", "null");
    assert_job("{\"state\":\"idle\"}", "null");
}

/* A record from the far future does not count as a working daemon. */
static void test_future(void **state)
{
    (void)state;
    assert_job("{\"state\":\"idle\",\"updated_at_ms\":9000000}",
               "{\"state\":\"idle\",\"updated_at_ms\":9000000,\"holder\":null,\"code\":null,"
               "\"partitions\":null,\"stale\":true," NO_COUNTS "}");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_members),
        cmocka_unit_test(test_future),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
