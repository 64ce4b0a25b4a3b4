/* job_record_test.c: tests that a malformed job record cannot put arbitrary data into a snapshot.
 */
#include "client/tools/ops/health/snapshot.h"
#include "tests/lib/unit.h"

enum { NOW_MS = 1000000 };

/* Decodes a valid record to which `members` is appended. The last member of a name counts. */
static bool decode_with(const char *members, struct repair_record *ret_record)
{
    const struct repair_record valid = {
        .holder = "h:1", .code = "OK", .state = JOB_FAILED, .partitions = 7};
    char *encoded = repair_record_encode(&valid);
    char *text = ops_format("%.*s,%s}", (int)strlen(encoded) - 1, encoded, members);
    bool decoded = repair_record_decode(text, strlen(text), ret_record);
    free(encoded);
    free(text);
    return decoded;
}

/* Unknown members and unprintable texts are dropped. Any other defect makes the record invalid. */
static void test_members(void **state)
{
    struct repair_record record;
    (void)state;
    assert_true(decode_with("\"other\":[]", &record));
    assert_string_equal(record.holder, "h:1");
    assert_true(record.state == JOB_FAILED && record.partitions == 7);
    assert_true(decode_with("\"holder\":\"a\\u001b[2J\"", &record));
    assert_string_equal(record.holder, "");
    assert_false(decode_with("\"code\":{\"toString\":1}", &record));
    assert_false(decode_with("\"partitions\":-1", &record));
    assert_false(decode_with("\"bytes_copied\":\"9\"", &record));
    assert_false(decode_with("\"state\":\"other\"", &record));
    assert_false(repair_record_decode("{\"state\":\"idle\"}", 16, &record));
    assert_false(repair_record_decode(NULL, 0, &record));
}

/* A record from the far future does not count as a working daemon. */
static void test_future(void **state)
{
    (void)state;
    assert_false(job_is_stale(NOW_MS - HEALTH_JOB_STALE_MS, NOW_MS));
    assert_true(job_is_stale(NOW_MS - HEALTH_JOB_STALE_MS - 1, NOW_MS));
    assert_true(job_is_stale(9000000, NOW_MS));
}

/* The oldest backup comes first, one from the future counts as old, and one without a time is
 * dropped. */
static void test_backups(void **state)
{
    static const struct run_record records[] = {
        {.point = 1, .started_at_ms = 999000},
        {.point = 2},
        {.point = 3, .started_at_ms = 1005000, .failed_at_ms = 1006000, .code = "ENOSPC"}};
    struct snapshot snapshot = {.taken_at_ms = NOW_MS};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(records); i++) {
        struct snapshot_copy copy = {.collection = "a"};
        char *text = run_record_encode(&records[i]);
        assert_true(run_record_decode(text, strlen(text), &copy.backup));
        snapshot_add_backup(&snapshot, copy);
        free(text);
    }
    struct snapshot_copy *copies = snapshot.backups.items;
    assert_int_equal(snapshot.backups.count, 2);
    assert_true(copies[0].backup.point == 3 && copies[0].age_s == 5);
    assert_int_equal(copies[0].backup.failed_at_ms, 1006000);
    assert_string_equal(copies[0].backup.code, "ENOSPC");
    assert_true(copies[1].backup.point == 1 && copies[1].age_s == 1);
    free(copies);
}

/* The lag of a mirror that has stopped reporting keeps growing. */
static void test_mirrors(void **state)
{
    struct snapshot snapshot = {.taken_at_ms = NOW_MS};
    struct snapshot_copy copy = {.collection = "a"};
    char *text = mirror_record_encode(
        &(struct mirror_record){.is_target = true, .updated_at_ms = 2000, .copied_until_ms = 1000});
    (void)state;
    assert_true(mirror_record_decode(text, strlen(text), &copy.mirror));
    snapshot_add_mirror(&snapshot, copy);
    copy = snapshot.mirrors.items[0];
    assert_true(copy.mirror.is_target && !copy.mirror.filling && copy.stale);
    assert_int_equal(copy.age_s, 999);
    free(snapshot.mirrors.items);
    free(text);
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
