/* key_table_test.c: a key table keeps a page together with its cursor, and no byte of a deleted key
 * stays in its file. */
#include "tests/lib/unit.h"

#include <stdio.h>
#include <unistd.h>

#include "client/lib/feed/cursor.h"
#include "client/tools/s3/listing/key_table.h"

enum { KEYS = 100000 };

static char dir[32];
static struct key_table *table;
static struct kho_feed_cursor opened_at;

static int set_up(void **state)
{
    (void)state;
    snprintf(dir, sizeof dir, "/tmp/key-table-XXXXXX");
    key_table_set_directory(mkdtemp(dir));
    return key_table_open("table", &table, &opened_at);
}

static int tear_down(void **state)
{
    (void)state;
    key_table_close(table, true);
    return rmdir(dir);
}

static void reopen(void)
{
    key_table_close(table, false);
    assert_int_equal(key_table_open("table", &table, &opened_at), 0);
}

/* The keys have different lengths, and their order is unrelated to their numbers. */
static void update(unsigned number, bool deleted)
{
    char key[64];
    int len = snprintf(key, sizeof key, "%05u<<%06u>>%*s", number * 7919 % 99991, number,
                       (int)(number % 23), "");
    const struct kho_result change = {.key = key, .key_len = (size_t)len, .deleted = deleted};
    assert_int_equal(key_table_update(table, &change), 0);
}

/* A cursor with the time 0 is in the first round. */
static void commit(uint64_t time_ms)
{
    struct kho_feed_cursor cursor;
    cursor_encode(
        &(struct cursor){.after = version_counter_at(time_ms), .parts = 1, .collection = 1},
        &cursor);
    assert_int_equal(key_table_commit(table, &cursor), 0);
}

static bool count_row(const struct key_row *row, void *arg)
{
    (void)row;
    ++*(size_t *)arg;
    return true;
}

static void expect(size_t rows, uint64_t cursor_ms)
{
    size_t count = 0;
    assert_int_equal(key_table_scan(table, (const uint8_t *)"", 0, count_row, &count), 0);
    assert_int_equal(count, rows);
    assert_int_equal(kho_feed_cursor_time_ms(&opened_at), cursor_ms);
}

static void only_whole_pages_after_the_first_round_survive(void **state)
{
    (void)state;
    update(1, false);
    commit(0);
    assert_false(key_table_filled(table));
    reopen();
    expect(0, 0);
    update(2, false);
    commit(0);
    update(3, false);
    commit(1000);
    for (unsigned number = 4; number < 30000; number++) /* more than SQLite's cache holds */
        update(number, false);
    reopen();
    expect(2, 1000);
    update(2, true);
    commit(2000);
    reopen();
    expect(1, 2000);
    commit(100000);
    reopen();
    expect(1, 100000);
}

/* SQLite's secure_delete alone leaves a few keys, which it had copied while it moved rows. */
static void deleted_keys_leave_the_file(void **state)
{
    static bool deleted[KEYS];
    static char content[16 << 20];
    uint64_t random = 1;
    (void)state;
    commit(1);
    for (unsigned number = 0; number < KEYS; number++) {
        update(number, false);
        if (number % 5000 != 4999)
            continue;
        for (int i = 0; i < 4000; i++) {
            unsigned victim = (unsigned)(kho_splitmix(&random) % number);
            update(victim, deleted[victim] = true);
        }
        commit(number);
    }
    char path[64];
    snprintf(path, sizeof path, "%s/table", dir);
    FILE *file = fopen(path, "rb");
    assert_non_null(file);
    char *end = content + fread(content, 1, sizeof content - 1, file);
    assert_true(feof(file));
    fclose(file);
    size_t live = 0, remaining = 0;
    for (char *at = content; (at = memmem(at, (size_t)(end - at), ">>", 2)) != NULL; at++)
        if (at - content >= 8 && memcmp(at - 8, "<<0", 3) == 0)
            ++*(deleted[strtoul(at - 6, NULL, 10)] ? &remaining : &live);
    assert_int_equal(remaining, 0);
    reopen();
    expect(live, KEYS - 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(only_whole_pages_after_the_first_round_survive, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(deleted_keys_leave_the_file, set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
