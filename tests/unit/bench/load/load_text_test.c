/* load_text_test.c: tests that the summary of a load never looks passed if its writes were not read
 * back. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>
#include <string.h>

#include "bench/load/load_text.h"

#define FAILED                                                                                     \
    "FAILED: 7 records failed, 0 were missing, 0 differed and 0 had lost an acknowledged write\n"

struct outcome {
    double errors, unfinished, read_back;
};

/* Checks the lines from `Checks` to `Read back` of a run that has sampled 100 of 500 writes. */
static void assert_summary(struct outcome outcome, const char *expected)
{
    struct report report;
    report_init(&report, "put");
    report_row(&report, "acknowledged", 500, "records");
    report_row(&report, "sampled", 100, "records");
    report_row(&report, "read_back", outcome.read_back, "records");
    report_row(&report, "errors", outcome.errors, "records");
    report_row(&report, "missing", 0, "records");
    report_row(&report, "wrong", 0, "records");
    report_row(&report, "lost", 0, "records");
    report_row(&report, "unfinished", outcome.unfinished, "clients");
    load_text_summary(&report, &(struct load_options){.command = LOAD_PUT}, false);

    const json_t *lines = json_object_get(json_array_get(report.sections, 0), "lines");
    char text[512] = "";
    for (size_t i = 0, at = 0; i < json_array_size(lines); i++) {
        const json_t *line = json_array_get(lines, i);
        const char *label = json_string_value(json_array_get(line, 0));
        if (at > 0 || strcmp(label, "Checks") == 0)
            at += (size_t)snprintf(text + at, sizeof text - at, "%s\n",
                                   json_string_value(json_array_get(line, 1)));
        if (strcmp(label, "Read back") == 0)
            break;
    }
    assert_string_equal(text, expected);
    report_fini(&report);
}

static void complete_read_back_is_counted(void **state)
{
    (void)state;
    assert_summary((struct outcome){.read_back = 100},
                   "no errors; every value that was read was compared\n"
                   "100 of 100 sampled writes, out of 500 acknowledged\n");
    assert_summary((struct outcome){.errors = 7, .read_back = 100},
                   FAILED "100 of 100 sampled writes, out of 500 acknowledged\n");
}

/* After a power cut, calls have failed, and the read-back can hang or fail too. */
static void failures_do_not_hide_an_incomplete_check(void **state)
{
    (void)state;
    assert_summary((struct outcome){.errors = 7, .unfinished = 2},
                   FAILED "INCOMPLETE: the calls or the read-back of 2 clients did not end\n"
                          "0 of 100 sampled writes, out of 500 acknowledged\n");
    assert_summary((struct outcome){.errors = 7, .read_back = 97},
                   FAILED "INCOMPLETE: 3 sampled writes could not be read back\n"
                          "97 of 100 sampled writes, out of 500 acknowledged\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(complete_read_back_is_counted),
        cmocka_unit_test(failures_do_not_hide_an_incomplete_check),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
