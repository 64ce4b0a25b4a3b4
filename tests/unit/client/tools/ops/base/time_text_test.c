/* time_text_test.c: a time means the same moment in every spelling and on every machine, or is
 * refused. */
#include "client/tools/ops/base/time_text.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <time.h>

#include <cmocka.h>

#include <internal/base/base.h>
#include <internal/base/quantities.h>

#define VIETNAM "ICT-7"
#define GERMANY "CET-1CEST,M3.5.0,M10.5.0/3"

#define MIDNIGHT_MS UINT64_C(1769817600000) /* 2026-01-31 00:00 UTC */
#define NOW_MS      (MIDNIGHT_MS - 1800000) /* 2026-01-31 06:30 in Vietnam */

static void set_zone(const char *zone)
{
    setenv("TZ", zone, 1);
    tzset();
}

static struct time_span parse(const char *text)
{
    struct time_span span;
    assert_int_equal(time_text_parse(text, DEFAULT_ZONE_LOCAL, NOW_MS, &span), 0);
    return span;
}

static int error_of(const char *text)
{
    return time_text_parse(text, DEFAULT_ZONE_LOCAL, NOW_MS, &(struct time_span){0});
}

/* A time with a zone does not depend on the machine's zone, even if that has another date. */
static void test_zoned_times(void **state)
{
    static const char *const zones[] = {"UTC0", VIETNAM, "WEST12", "EAST-14"};
    static const char *const spellings[] = {"06:00 +07:00",
                                            "06:00:00+0700",
                                            "6:00 +07",
                                            "23:00 UTC",
                                            "23:00Z",
                                            "13:00 -10:00",
                                            "2026-01-31 06:00+07:00",
                                            "2026-01-30T13:00:00-10:00",
                                            "2026-01-30t23:00:00.000z"};
    (void)state;
    for (size_t z = 0; z < KHO_COUNT_OF(zones); z++) {
        set_zone(zones[z]);
        for (size_t i = 0; i < KHO_COUNT_OF(spellings); i++)
            assert_int_equal(parse(spellings[i]).first_ms, MIDNIGHT_MS - HOUR_MS);
    }
}

static void test_default_zone(void **state)
{
    struct time_span span;
    (void)state;
    set_zone(VIETNAM);
    assert_int_equal(parse("06:00").first_ms, MIDNIGHT_MS - HOUR_MS);
    assert_int_equal(parse("2026-01-31").first_ms, MIDNIGHT_MS - 7 * HOUR_MS);
    assert_int_equal(time_text_parse("2026-01-31", DEFAULT_ZONE_UTC, NOW_MS, &span), 0);
    assert_int_equal(span.first_ms, MIDNIGHT_MS);
}

/* A span is as long as its last field. */
static void test_spans(void **state)
{
    (void)state;
    set_zone("UTC0");
    assert_int_equal(parse("2026-01-31").last_ms, MIDNIGHT_MS + 24 * HOUR_MS - 1);
    assert_int_equal(parse("2026-01-31 00:00").last_ms, MIDNIGHT_MS + 59999);
    assert_int_equal(parse("2026-01-31 00:00:00").last_ms, MIDNIGHT_MS + 999);
    assert_int_equal(parse("2026-01-31 00:00:00.2").last_ms, MIDNIGHT_MS + 299);
    assert_int_equal(parse("2026-01-31 00:00:00.250999").first_ms, MIDNIGHT_MS + 250);
    assert_int_equal(parse("2026-01-31 00:00:00.250999").last_ms, MIDNIGHT_MS + 250);

    assert_int_equal(time_span_until_s(parse("2026-01-30")), MIDNIGHT_MS / 1000);
    assert_int_equal(time_span_until_s(parse("2026-01-31 00:00")), MIDNIGHT_MS / 1000);
}

static void test_summer_time(void **state)
{
    (void)state;
    set_zone(GERMANY);
    assert_int_equal(error_of("2026-03-29 02:30"), -ERANGE);
    assert_int_equal(error_of("2026-10-25 02:30"), -ENOTUNIQ);
    assert_int_equal(error_of("2026-10-25 02:30 +01:00"), 0);
    assert_int_equal(error_of("2026-10-25 03:00"), 0);

    const struct time_span long_day = parse("2026-10-25");
    assert_int_equal(long_day.last_ms + 1 - long_day.first_ms, 25 * HOUR_MS);
}

static void test_refusals(void **state)
{
    static const char *const malformed[] = {"",
                                            "14",
                                            "26-01-31",
                                            "31-01-2026",
                                            "2026-01",
                                            "2026-01-31T",
                                            "09:00-10:00",
                                            "14:05 +7",
                                            "14:05 UTC+7",
                                            "14:05 +07:",
                                            "14:05 pm",
                                            "14:05:00.",
                                            "14:05.5",
                                            "14:05 +07:60",
                                            "2026/01/31",
                                            "14:05 +0700x"};
    static const char *const impossible[] = {"2026-02-30", "2026-31-01", "2026-00-10",
                                             "24:00",      "14:60",      "14:05:61",
                                             "1969-12-31", "14:05 +15",  "14:05 -14:20"};
    (void)state;
    set_zone(VIETNAM);
    for (size_t i = 0; i < KHO_COUNT_OF(malformed); i++)
        assert_int_equal(error_of(malformed[i]), -EINVAL);
    for (size_t i = 0; i < KHO_COUNT_OF(impossible); i++)
        assert_int_equal(error_of(impossible[i]), -ERANGE);
}

static void test_age(void **state)
{
    struct time_text text;
    (void)state;
    set_zone(VIETNAM);
    assert_string_equal(time_with_age(NOW_MS - 24 * HOUR_MS, NOW_MS, &text),
                        "2026-01-30 06:30:00 +07:00 (24 hours ago)");
    assert_string_equal(time_with_age(NOW_MS + 1250, NOW_MS, &text),
                        "2026-01-31 06:30:01.250 +07:00 (1 second from now)");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_zoned_times), cmocka_unit_test(test_default_zone),
        cmocka_unit_test(test_spans),       cmocka_unit_test(test_summer_time),
        cmocka_unit_test(test_refusals),    cmocka_unit_test(test_age),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
