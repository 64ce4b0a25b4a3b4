/* tally_test.c: the count of a directory falls only if somebody else removes a file. */
#include "client/tools/ops/base/tally.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#include "client/tools/ops/backup/repository/catalog.h"
#include "client/tools/ops/base/atomic_file.h"

static struct tally take(void)
{
    struct tally tally;
    assert_int_equal(tally_take(".", POINT_FILES, &tally), 0);
    return tally;
}

static void test_removals(void **state)
{
    static const char *const files[] = {"a.000001.full", "a.000002.incremental",
                                        "a.000003.full.part"};
    char dir[] = "/tmp/kho-tally-XXXXXX";
    (void)state;
    assert_non_null(mkdtemp(dir));
    assert_int_equal(chdir(dir), 0);
    for (size_t i = 0; i < 3; i++)
        assert_int_equal(atomic_file_write(files[i], "", 0), 0);
    uint64_t id = take().id;
    assert_int_equal(tally_unlink(".", files[0]), 0);
    assert_int_equal(tally_unlink(".", files[0]), -ENOENT);
    assert_int_equal(unlink(files[2]), 0);
    assert_int_equal(take().files, 2);
    assert_int_equal(unlink(files[1]), 0);
    assert_int_equal(take().files, 1);
    assert_int_equal(take().id, id);
    assert_int_equal(unlink("tally"), 0);
    assert_int_not_equal(take().id, id);
    assert_int_equal(unlink("tally"), 0);
    assert_int_equal(rmdir(dir), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_removals)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
