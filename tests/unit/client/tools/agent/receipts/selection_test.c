/* selection_test.c: a round takes the new, the changed and the pending receipts, and a fixed number
 * of others, so that a rotation takes each of those once. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "client/tools/agent/receipts/selection.h"
#include "tests/lib/unit.h"

enum { RECEIPTS = 40, QUOTA = 5 };

static char dir[] = "/dev/shm/kho-selection-XXXXXX";
static int reads[RECEIPTS];

static const char *path_of(int number)
{
    static char path[64];
    snprintf(path, sizeof path, "%s/%02d.receipt", dir, number);
    return path;
}

static void receipt_write(int number)
{
    FILE *out = fopen(path_of(number), "w");
    assert_true(out != NULL && fputs("receipt", out) >= 0 && fclose(out) == 0);
}

/* Runs a round as a new process, and leaves the receipt `open` pending. Returns how many it read.
 */
static size_t round_run(int open)
{
    struct rotation rotation = {.dir = dir};
    struct selection selection;
    struct ops_error error;
    rotation_load(&rotation);
    assert_int_equal(selection_init(&selection, &rotation, QUOTA, &error), 0);
    assert_int_equal(selection.total, RECEIPTS);
    rotation.pending_count = 0;
    for (size_t i = 0; i < selection.count; i++) {
        long number = strtol(selection.files[i].path + sizeof dir, NULL, 10);
        reads[number]++;
        if (number == open)
            rotation_add_pending(&rotation, selection.files[i].unit);
    }
    rotation.mark = selection.mark;
    rotation.cursor = selection.cursor;
    rotation_store(&rotation);
    rotation_fini(&rotation);
    selection_fini(&selection);
    return selection.count;
}

/* Lets the file system's clock pass the latest change. */
static void settle(int open)
{
    usleep(30000);
    round_run(open);
    round_run(open);
    memset(reads, 0, sizeof reads);
}

static void rounds_cover_everything_at_a_fixed_cost(void **state)
{
    (void)state;
    assert_true(mkdtemp(dir) != NULL && chdir(dir) == 0);
    for (int i = 0; i < RECEIPTS; i++)
        receipt_write(i);
    assert_int_equal(round_run(-1), RECEIPTS);
    settle(-1);
    for (int round = 0; round < RECEIPTS / QUOTA; round++)
        assert_int_equal(round_run(-1), QUOTA);
    for (int i = 0; i < RECEIPTS; i++)
        assert_int_equal(reads[i], 1);

    receipt_write(7);
    assert_int_equal(round_run(7), QUOTA + 1);
    settle(7);
    for (int round = 0; round < 3; round++)
        assert_int_equal(round_run(7), QUOTA + 1);
    assert_int_equal(reads[7], 3);

    assert_int_equal(truncate("checked", 33), 0);
    assert_int_equal(round_run(-1), RECEIPTS);
    for (int i = 0; i < RECEIPTS; i++)
        assert_int_equal(unlink(path_of(i)), 0);
    assert_true(unlink("checked") == 0 && rmdir(dir) == 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(rounds_cover_everything_at_a_fixed_cost)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
