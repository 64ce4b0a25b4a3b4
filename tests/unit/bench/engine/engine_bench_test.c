/* engine_bench_test.c: tests the parts of 'kho-bench engine' that do no I/O: medians, names,
 * options and the generated records. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdlib.h>

#include "bench/engine/options.h"
#include "bench/engine/record_set.h"
#include "bench/engine/rows.h"

/* The median is correct for odd and even numbers of samples. */
static void medians(void **state)
{
    const double odd[] = {9, 1, 5}, even[] = {4, 1, 3, 100}, one[] = {7};
    (void)state;
    assert_true(median(one, 1) == 7);
    assert_true(median(odd, 3) == 5);
    assert_true(median(even, 4) == 3.5);
}

/* A row's ratio is the ratio of the medians, so one outlying round does not affect it. */
static void rows(void **state)
{
    struct engine_row row = {.name = "append.1m"}, bare = {.name = "memory"};
    (void)state;
    row_add_with_baseline(&row, 50, 100);
    row_add_with_baseline(&row, 90, 100);
    row_add_with_baseline(&row, 1000, 10);
    assert_true(row_value(&row) == 90);
    assert_true(row_baseline(&row) == 100);
    assert_true(row_ratio(&row) == 0.9);
    row_add(&bare, 30);
    assert_true(row_value(&bare) == 30);
    assert_true(row_ratio(&bare) == 0);
}

/* The report contains a row's baseline and ratio, or null if the row has no baseline. */
static void reported(void **state)
{
    struct report report;
    struct engine_row row = {.name = "a", .unit = "u"}, bare = {.name = "b", .unit = "v"};
    (void)state;
    row_add_with_baseline(&row, 3, 4);
    row_add(&bare, 5);
    report_init(&report, "engine");
    row_report(&row, &report);
    row_report(&bare, &report);
    const json_t *first = json_array_get(report.rows, 0), *second = json_array_get(report.rows, 1);
    assert_string_equal(json_string_value(json_object_get(first, "name")), "a");
    assert_true(json_number_value(json_object_get(first, "value")) == 3);
    assert_true(json_number_value(json_object_get(first, "baseline")) == 4);
    assert_true(json_number_value(json_object_get(first, "ratio")) == 0.75);
    assert_true(json_number_value(json_object_get(second, "value")) == 5);
    assert_true(json_is_null(json_object_get(second, "baseline")));
    assert_true(json_is_null(json_object_get(second, "ratio")));
    report_fini(&report);
}

/* A count is abbreviated with "k" or "m" only if that is exact. */
static void names(void **state)
{
    char text[24];
    (void)state;
    assert_string_equal(count_abbreviate(10000000, text), "10m");
    assert_string_equal(count_abbreviate(2500000, text), "2500k");
    assert_string_equal(count_abbreviate(5000, text), "5k");
    assert_string_equal(count_abbreviate(1234, text), "1234");
}

static int options_of(const char *const *words, struct engine_options *ret, char *error)
{
    char *argv[16] = {(char *)"engine"};
    int argc = 1;
    for (; words[argc - 1] != NULL; argc++)
        argv[argc] = (char *)words[argc - 1];
    const struct program program = {.name = "kho-bench"};
    struct args args = {.program = &program, .command = &engine_command, .error = error};
    return options_parse(&args, argc, argv) && engine_options_read(&args, ret) ? 0 : -1;
}

/* Options have the documented defaults, and --rows selects rows by prefix. */
static void options(void **state)
{
    char error[ARGS_ERROR_MAX];
    struct engine_options o;
    (void)state;
    assert_int_equal(options_of((const char *[]){NULL}, &o, error), 0);
    assert_int_equal(o.rounds, 5);
    assert_int_equal(o.records, 10000000);
    assert_true(o.seconds == 1);
    assert_true(engine_row_selected(&o, "append.1m"));
    const char *const all[] = {"--rounds",  "3",   "--records", "2000",
                               "--seconds", "0.5", "--dir",     "/d",
                               "--json",    "f",   "--rows",    "append.300,append.1m",
                               NULL};
    assert_int_equal(options_of(all, &o, error), 0);
    assert_int_equal(o.rounds, 3);
    assert_int_equal(o.records, 2000);
    assert_true(o.seconds == 0.5);
    assert_string_equal(o.dir, "/d");
    assert_string_equal(o.json, "f");
    assert_true(engine_row_selected(&o, "append.300.qd1"));
    assert_true(engine_row_selected(&o, "append.1m"));
    assert_false(engine_row_selected(&o, "append.1k"));
    assert_false(engine_row_selected(&o, "append.16k"));
}

/* Each option error names the option, the given value and the allowed values. */
static void refusals(void **state)
{
    static const struct {
        const char *words[3];
        const char *message;
    } cases[] = {
        {{"--rounds", "0"}, "--rounds takes a number from 1 to 99, not '0'"},
        {{"--rounds", "100"}, "--rounds takes a number from 1 to 99, not '100'"},
        {{"--records", "x"}, "--records takes a number from 1000 to 100000000, not 'x'"},
        {{"--records", "-1"}, "--records takes a number from 1000 to 100000000, not '-1'"},
        {{"--seconds", "nan"}, "--seconds takes a duration from 0.01 to 60 s, not 'nan'"},
        {{"--seconds", "2m"}, "--seconds takes a duration from 0.01 to 60 s, not '2m'"},
        {{"--rows", "append.2m"},
         "--rows: there is no row 'append.2m'; 'kho-bench help engine' "
         "lists them"},
        {{"--rows", "append,"}, "--rows: there is no row ''; 'kho-bench help engine' lists them"},
        {{"--rows"}, "--rows needs a value: --rows LIST"},
        {{"--json", "--rows"}, "--json needs a value: --json FILE"},
        {{"--json", "--rowz"}, "--json needs a value"},
        {{"--speed", "1"}, "unknown option '--speed'; see 'kho-bench help engine'"},
        {{"fast"}, "engine takes no argument 'fast'"},
    };
    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        char error[ARGS_ERROR_MAX] = "";
        struct engine_options o = {.rounds = 42};
        assert_int_equal(options_of(cases[i].words, &o, error), -1);
        assert_string_equal(error, cases[i].message);
        assert_int_equal(o.rounds, 42);
    }
}

static int key_compare(const void *a, const void *b)
{
    return memcmp(a, b, RECORD_SET_KEY);
}

/* Checks that successive batches never repeat a key and that every record is valid. */
static void check_batches(struct record_set *set, size_t batch_size, uint32_t least, uint32_t most)
{
    enum { BATCHES = 3 };
    uint8_t *keys = malloc(BATCHES * batch_size * RECORD_SET_KEY);
    unsigned equal_versions = 0;
    assert_non_null(keys);
    for (size_t i = 0; i < BATCHES; i++) {
        record_set_fill(set, batch_size, i + 1);
        assert_int_equal(set->count, batch_size);
        for (size_t k = 0; k < batch_size; k++) {
            const struct record *record = &set->records[k];
            assert_int_equal(record->version.counter >> KHO_COUNTER_TIME_BITS, i + 1);
            equal_versions += k > 0 && record->version.counter == record[-1].version.counter;
            assert_int_equal(record->key_len, RECORD_SET_KEY);
            assert_in_range(record->raw_len, least, most);
            assert_true(record_value_matches(record));
            memcpy(keys + (i * batch_size + k) * RECORD_SET_KEY, record->key, RECORD_SET_KEY);
        }
    }
    qsort(keys, BATCHES * batch_size, RECORD_SET_KEY, key_compare);
    for (size_t i = 1; i < BATCHES * batch_size; i++)
        assert_true(
            memcmp(keys + (i - 1) * RECORD_SET_KEY, keys + i * RECORD_SET_KEY, RECORD_SET_KEY) < 0);
    free(keys);
    /* Versions differ between records, as they would with many writers. */
    assert_true(equal_versions <= 1);
}

/* Checks that redrawn records are the same citizens with later versions. */
static void redraws(struct record_set *set)
{
    enum { AMONG = 10, DRAWN = 1000 };
    uint8_t keys[AMONG][RECORD_SET_KEY];
    unsigned drawn[AMONG] = {0};
    for (uint64_t i = 0; i < AMONG; i++)
        citizen_number(&set->census, i, (char *)keys[i]);
    record_set_fill_overwrites(set, DRAWN, AMONG, 9);
    assert_int_equal(set->count, DRAWN);
    for (size_t k = 0; k < DRAWN; k++) {
        const struct record *record = &set->records[k];
        size_t i = 0;
        while (i < AMONG && memcmp(keys[i], record->key, RECORD_SET_KEY) != 0)
            i++;
        assert_true(i < AMONG);
        drawn[i]++;
        assert_int_equal(record->version.counter >> KHO_COUNTER_TIME_BITS, 9);
        assert_true(record_value_matches(record));
    }
    for (size_t i = 0; i < AMONG; i++)
        assert_in_range(drawn[i], DRAWN / AMONG / 2, DRAWN / AMONG * 2);
}

/* Record sets of citizens and of random values produce valid records with unique keys. */
static void record_sets(void **state)
{
    struct record_set set;
    (void)state;
    assert_int_equal(record_set_init_citizens(&set, 1, 1000), 0);
    check_batches(&set, 1000, 200, CITIZEN_RECORD_MAX);
    redraws(&set);
    record_set_fini(&set);
    assert_int_equal(record_set_init_random(&set, 1, 1001, 7, 500), 0);
    check_batches(&set, 500, 1001, 1001);
    assert_memory_equal(set.records[0].value, set.records[7].value, 1001);
    assert_memory_not_equal(set.records[0].value, set.records[1].value, 1001);
    record_set_fini(&set);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(medians),     cmocka_unit_test(rows),    cmocka_unit_test(reported),
        cmocka_unit_test(names),       cmocka_unit_test(options), cmocka_unit_test(refusals),
        cmocka_unit_test(record_sets),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
