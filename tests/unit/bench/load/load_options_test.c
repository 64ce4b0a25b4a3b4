/* load_options_test.c: tests which options kho-bench put, append, get and mixed accept, and that
 * each error message names the offending option. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdlib.h>
#include <string.h>

#include "bench/load/load_options.h"

static struct load_options options;
static char why[ARGS_ERROR_MAX];

static int parse(enum load_command command, const char *line)
{
    static char words[512];
    char *list[32] = {NULL};
    int count = 1; /* The first word is the name of the command. */
    strcpy(words, line);
    for (char *word = strtok(words, " "); word != NULL; word = strtok(NULL, " "))
        list[count++] = word;
    struct args args = {.program = &load_program, .command = &load_commands[command], .error = why};
    return options_parse(&args, count, list) && load_options_read(&args, &options) ? 0 : -1;
}

/* An empty command line gives the documented defaults. */
static void defaults(void **state)
{
    (void)state;
    assert_int_equal(parse(LOAD_PUT, ""), 0);
    assert_int_equal(options.command, LOAD_PUT);
    assert_int_equal(options.driver.local, 3);
    assert_int_equal(options.batch, 256);
    assert_int_equal(options.inflight, 8);
    assert_int_equal(options.value_min, 300);
    assert_int_equal(options.value_max, 300);
    assert_int_equal(options.records, 0);
    assert_int_equal(parse(LOAD_GET, ""), 0);
    assert_int_equal(options.records, 100000);
    assert_int_equal(parse(LOAD_GET, "--objects"), 0);
    assert_int_equal(options.records, 64);
    assert_int_equal(options.value_max, 8 << 20);
    assert_int_equal(options.batch * options.inflight, 1);
    assert_int_equal(options.interface, INTERFACE_BLOCKING);
}

/* Options accept "--name value", "--name=value" and units, and may repeat a value. */
static void both_spellings(void **state)
{
    (void)state;
    assert_int_equal(parse(LOAD_PUT, "--seconds 2.5 --warmup=0 --batch=1 --inflight 512 --json - "
                                     "--value 100..4096 --incompressible --records 5 --seed 9"),
                     0);
    assert_true(options.seconds == 2.5 && options.warmup == 0);
    assert_int_equal(options.batch, 1);
    assert_int_equal(options.inflight, 512);
    assert_int_equal(options.value_min, 100);
    assert_int_equal(options.value_max, 4096);
    assert_true(options.incompressible);
    assert_int_equal(options.records, 5);
    assert_int_equal(options.seed, 9);
    assert_string_equal(options.driver.json, "-");
    assert_int_equal(parse(LOAD_PUT, "--batch 4 --batch=4"), 0);
    assert_int_equal(options.batch, 4);
    assert_int_equal(parse(LOAD_PUT, "--cluster wrapper:1 --cluster own:1"), 0);
    assert_string_equal(options.driver.cluster, "own:1");
    assert_int_equal(parse(LOAD_PUT, "--seconds 2m --warmup 500ms --value 1K..1.5KiB"), 0);
    assert_true(options.seconds == 120 && options.warmup == 0.5);
    assert_int_equal(options.value_min, 1024);
    assert_int_equal(options.value_max, 1536);
}

/* --cluster disables the local cluster and conflicts with --local. */
static void running_cluster(void **state)
{
    (void)state;
    assert_int_equal(parse(LOAD_GET, "--cluster 10.0.0.1:7700"), 0);
    assert_int_equal(options.driver.local, 0);
    assert_string_equal(options.driver.cluster, "10.0.0.1:7700");
    assert_int_equal(parse(LOAD_GET, "--cluster 10.0.0.1:7700 --local 3"), -1);
}

/* KHO_CLUSTER applies unless an option names another cluster or needs local nodes. */
static void environment(void **state)
{
    static const char *const local[] = {"--local 3",   "--shards 1", "--dir d",
                                        "--memory 1G", "--secure",   "--insecure"};
    (void)state;
    setenv("KHO_CLUSTER", "a:1", 1);
    assert_int_equal(parse(LOAD_GET, "--loaded"), 0);
    assert_string_equal(options.driver.cluster, "a:1");
    assert_int_equal(parse(LOAD_GET, "--cluster b:2"), 0);
    assert_string_equal(options.driver.cluster, "b:2");
    for (size_t i = 0; i < sizeof local / sizeof local[0]; i++) {
        assert_int_equal(parse(LOAD_GET, local[i]), 0);
        assert_true(options.driver.cluster == NULL && options.driver.local == 3);
        assert_int_equal(options.driver.secure, strcmp(local[i], "--insecure") != 0);
    }
    setenv("KHO_CLUSTER", "", 1);
    assert_int_equal(parse(LOAD_GET, ""), 0);
    assert_null(options.driver.cluster);
}

/* Some defaults depend on the command and on other options. */
static void dependent(void **state)
{
    (void)state;
    assert_int_equal(parse(LOAD_MIXED, ""), 0);
    assert_int_equal(options.mix->letter, 'a');
    assert_int_equal(options.distribution, KEY_CHOICE_ZIPFIAN);
    assert_int_equal(options.batch, 1);
    assert_int_equal(options.inflight, 64);
    assert_int_equal(parse(LOAD_MIXED, "--workload D --clients 4"), 0);
    assert_int_equal(options.distribution, KEY_CHOICE_LATEST);
    assert_int_equal(options.clients, 4);
    assert_int_equal(parse(LOAD_MIXED, "--workload d --distribution uniform"), 0);
    assert_int_equal(options.distribution, KEY_CHOICE_UNIFORM);
    assert_int_equal(parse(LOAD_GET, ""), 0);
    assert_int_equal(options.distribution, KEY_CHOICE_UNIFORM);
    assert_int_equal(parse(LOAD_PUT, "--records 10"), 0);
    assert_int_equal(options.distribution, KEY_CHOICE_SEQUENTIAL);
    assert_int_equal(parse(LOAD_PUT, "--rate 1e5 --fixed --batch 16"), 0);
    assert_true(options.rate == 1e5 && options.fixed_intervals);
    assert_int_equal(options.inflight, 4096);
    assert_int_equal(parse(LOAD_MIXED, "--percent 70"), 0);
    assert_int_equal(options.inflight, 1024);
    assert_int_equal(parse(LOAD_PUT, "--find-rate p99<5ms --fixed --batch 16"), 0);
    assert_true(options.inflight == 4096 && options.seconds == 2);
    assert_int_equal(parse(LOAD_GET, "--cluster a:1 --loaded"), 0);
    assert_true(options.loaded);
}

/* Each invalid command line gives a message that contains the expected text, and leaves the options
 * unchanged. */
static void refused(void **state)
{
    static const struct {
        enum load_command command;
        const char *line, *word;
    } cases[] = {
        {LOAD_PUT, "--batch 0", "--batch"},
        {LOAD_PUT, "--batch 65537", "--batch"},
        {LOAD_PUT, "--batch 12x", "--batch"},
        {LOAD_PUT, "--batch -1", "--batch"},
        {LOAD_PUT, "--batch", "--batch"},
        {LOAD_PUT, "--batch 3 --batch 4", "--batch is given twice"},
        {LOAD_PUT, "--seconds nan", "--seconds"},
        {LOAD_PUT, "--seconds 0", "--seconds"},
        {LOAD_PUT, "--value 39", "--value"},
        {LOAD_PUT, "--value 300..100", "--value"},
        {LOAD_PUT, "--value 300..", "--value"},
        {LOAD_PUT, "--value 300...400", "--value"},
        {LOAD_PUT, "--value 16777217", "--value"},
        {LOAD_APPEND, "--pack 2 --value 100..200", "without a range"},
        {LOAD_APPEND, "--pack 53093", "--pack"},
        {LOAD_APPEND, "--pack 1 --value 16M", "lower --value"},
        {LOAD_PUT, "--bogus 1", "--bogus"},
        {LOAD_PUT, "--collection population", "start with 'bench.'"},
        {LOAD_MIXED, "--cluster a:1 --loaded --collection bench", "start with 'bench.'"},
        {LOAD_PUT, "more", "more"},
        {LOAD_PUT, "--incompressible=1", "value"},
        {LOAD_APPEND, "--records 5", "--records"},
        {LOAD_GET, "--records 0", "--records"},
        {LOAD_PUT, "--local 49", "--local"},
        {LOAD_MIXED, "--workload g", "--workload"},
        {LOAD_PUT, "--workload a", "--workload"},
        {LOAD_GET, "--distribution normal", "--distribution"},
        {LOAD_PUT, "--distribution zipfian", "--distribution"},
        {LOAD_APPEND, "--distribution sequential", "--distribution"},
        {LOAD_PUT, "--fixed", "--fixed"},
        {LOAD_PUT, "--find-rate p99", "such as 'p99<5ms'"},
        {LOAD_PUT, "--find-rate p99<5ms --rate 5", "only one"},
        {LOAD_PUT, "--percent 70 --rate 5", "only one"},
        {LOAD_PUT, "--html -", "--html"},
        {LOAD_GET, "--loaded", "--loaded"},
        {LOAD_MIXED, "--shared", "--shared needs --cluster"},
        {LOAD_PUT, "--conditional --records 40000001", "at most 40000000"},
        {LOAD_PUT, "--first-key 5 --records 5", "omit --records"},
        {LOAD_GET, "--clients 65", "--clients"},
        {LOAD_GET, "--clients 8 --records 7", "--records"},
        {LOAD_PUT, "--rate 0", "--rate"},
        {LOAD_PUT, "--objects --inflight 2", "--clients"},
        {LOAD_GET, "--objects --batch 2", "--clients"},
        {LOAD_PUT, "--objects --rate 5", "--clients"},
        {LOAD_PUT, "--objects --records 5", "--records"},
        {LOAD_PUT, "--objects --pack 2", "--pack"},
        {LOAD_PUT, "--objects --value 257M", "256 MiB"},
        {LOAD_PUT, "--seed 99999999999999999999", "--seed"},
    };
    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        options.seed = 77;
        why[0] = '\0';
        assert_int_equal(parse(cases[i].command, cases[i].line), -1);
        assert_non_null(strstr(why, cases[i].word));
        assert_int_equal(options.seed, 77);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(defaults),        cmocka_unit_test(both_spellings),
        cmocka_unit_test(running_cluster), cmocka_unit_test(dependent),
        cmocka_unit_test(refused),         cmocka_unit_test(environment),
    };
    unsetenv("KHO_CLUSTER");
    return cmocka_run_group_tests(tests, NULL, NULL);
}
