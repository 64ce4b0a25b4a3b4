/* job_record_test.c: tests that a malformed job record cannot put arbitrary data into a snapshot.
 */
#include "client/cli/health/job_record.h"
#include "tests/lib/unit.h"

enum { NOW_MS = 1000000 };

#define NO_COUNTS                                                                                  \
    "\"partitions_done\":null,\"records_copied\":null,\"bytes_copied\":null,\"finished_at_ms\":"   \
    "null,\"expiry_at_ms\":null,\"records_expired\":null,\"expiry_failures\":null"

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

static void assert_list(json_t *(*convert)(json_t *, uint64_t), const char *reports_text,
                        const char *expected_text)
{
    json_t *reports = json_loads(reports_text, 0, NULL), *list = convert(reports, NOW_MS);
    json_t *expected = json_loads(expected_text, 0, NULL);
    assert_true(json_equal(list, expected));
    json_decref(reports);
    json_decref(list);
    json_decref(expected);
}

/* The oldest backup comes first, one from the future counts as old, and one without a time is
 * dropped. */
static void test_backups(void **state)
{
    (void)state;
    assert_list(job_backups_json,
                "{\"a\":{\"started_at_ms\":999000,\"point\":2}, \"b\":{\"started_at_ms\":\"1\"},"
                "\"c\":{\"started_at_ms\":1005000,\"point\":-1}}",
                "[{\"collection\":\"c\",\"point\":0,\"started_at_ms\":1005000,\"age_seconds\":5},"
                "{\"collection\":\"a\",\"point\":2,\"started_at_ms\":999000,\"age_seconds\":1}]");
    assert_list(job_backups_json, "", "[]");
}

/* The lag of a mirror that has stopped reporting keeps growing. */
static void test_mirrors(void **state)
{
    (void)state;
    assert_list(job_mirrors_json,
                "{\"a\":{\"copied_until_ms\":1000,\"updated_at_ms\":2000,\"role\":\"\\u001b\"}}",
                "[{\"collection\":\"a\",\"role\":\"source\",\"filling\":false,\"stale\":true,"
                "\"copied_until_ms\":1000,\"lag_seconds\":999}]");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_members),
        cmocka_unit_test(test_future),
        cmocka_unit_test(test_backups),
        cmocka_unit_test(test_mirrors),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
