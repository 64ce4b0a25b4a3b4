/* errno_text_test.c: libkho names and describes error numbers as glibc does. */
#include "client/lib/base/errno_text.h"

#include <errno.h>
#include <limits.h>
#include <string.h>

#include "tests/lib/unit.h"

/* Every number up to the last one of Linux 5.10 has glibc's texts. Two of them are unassigned, and
 * one has a remedy added. */
static void test_known_numbers(void **state)
{
    (void)state;
    for (int error = 1; error <= EHWPOISON; error++) {
        if (strerrorname_np(error) == NULL) {
            assert_null(errno_name(-error));
            assert_null(errno_description(-error));
        } else if (error == EAGAIN) {
            assert_string_equal(errno_name(-error), "EAGAIN");
            assert_memory_equal(errno_description(-error), strerror(error),
                                strlen(strerror(error)));
            assert_non_null(strstr(errno_description(-error), "limit on threads"));
        } else {
            assert_string_equal(errno_name(-error), strerrorname_np(error));
            assert_string_equal(errno_description(-error), strerror(error));
        }
    }
}

/* A status that is not a negated error number has no text. */
static void test_other_numbers(void **state)
{
    (void)state;
    static const int others[] = {INT_MIN, -1001, -EHWPOISON - 1, 0, ENOENT, INT_MAX};
    for (size_t i = 0; i < sizeof others / sizeof others[0]; i++) {
        assert_null(errno_name(others[i]));
        assert_null(errno_description(others[i]));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_known_numbers),
        cmocka_unit_test(test_other_numbers),
    };
    return cmocka_run_group_tests_name("errno_text", tests, NULL, NULL);
}
