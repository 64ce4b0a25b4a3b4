/* workload_test.c: tests which records each client process of kho-bench writes, and how it verifies
 * results. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdlib.h>
#include <string.h>

#include <kho/error.h>

#include "bench/data/ycsb.h"
#include "bench/load/workload.h"

enum { BATCH = 10, RECORDS = 25 };

static struct values values;
static struct load_options options;
static struct workload w;
static struct work_record records_of_call[BATCH];
static struct work work = {.records = records_of_call};
static struct kho_item items[BATCH];
static char bytes[BATCH * (VALUE_KEY + 300)];

static void begin(enum load_command command, uint64_t records, uint64_t client, uint64_t clients)
{
    options = (struct load_options){.command = command,
                                    .records = records,
                                    .distribution = command == LOAD_GET ? KEY_CHOICE_UNIFORM
                                                                        : KEY_CHOICE_SEQUENTIAL,
                                    .mix = ycsb_find("c"),
                                    .clients = clients,
                                    .value_min = 300,
                                    .value_max = 300,
                                    .seed = 1};
    assert_int_equal(workload_init(&w, &options, &values, client, clients), 0);
}

/* Returns the result that a cluster which stores item i would give. Each has a higher version. */
static struct kho_result result_of(size_t i)
{
    static uint64_t counter = 100;
    return (struct kho_result){.version = {.counter = ++counter, .writer = 4},
                               .key = items[i].key,
                               .key_len = items[i].key_len,
                               .value = items[i].value,
                               .value_len = items[i].value_len};
}

/* The clients together preload every record exactly once. */
static void preload_is_partitioned(void **state)
{
    bool seen[RECORDS] = {false};
    size_t sum = 0;
    (void)state;
    for (uint64_t client = 0; client < 3; client++) {
        begin(LOAD_GET, RECORDS, client, 3);
        workload_start_phase(&w, PHASE_PRELOAD);
        while (workload_choose_call(&w, BATCH, &work)) {
            assert_int_equal(work.op, OP_INSERT);
            for (size_t i = 0; i < work.count; i++, sum++) {
                assert_true(work.records[i].number < RECORDS && !seen[work.records[i].number]);
                seen[work.records[i].number] = true;
            }
        }
        workload_fini(&w);
    }
    assert_int_equal(sum, RECORDS);
}

/* Returns the verdict if the call's first record is read with this revision and version. */
static enum work_verdict read_returns(uint32_t revision, uint64_t counter, uint32_t writer)
{
    char value[300];
    const struct kho_result result = {
        .version = {counter, writer},
        .value = value,
        .value_len = value_generate(&values, work.records[0].number, revision, value)};
    return workload_check(&w, &work, 0, &result);
}

/* Chooses calls of one record until one has the operation `op`, and builds its item. */
static void choose(enum work_op op)
{
    do
        assert_true(workload_choose_call(&w, 1, &work));
    while (work.op != op);
    workload_build_items(&w, &work, items, bytes);
}

/* Starts the first of eight clients on a loaded collection, with uniform reads and updates. */
static void begin_loaded(uint64_t records, uint64_t run_id)
{
    options = (struct load_options){.command = LOAD_MIXED,
                                    .records = records,
                                    .distribution = KEY_CHOICE_UNIFORM,
                                    .mix = ycsb_find("a"),
                                    .loaded = true,
                                    .run_id = run_id};
    assert_int_equal(workload_init(&w, &options, &values, 0, 8), 0);
    workload_start_phase(&w, PHASE_RUN);
}

/* One of several clients tells a lost update from one that was overwritten, both in the reads of
 * the run and in the read-back. Another run's update is a loss unless the collection is shared. */
static void lost_updates(void **state)
{
    enum { OTHER_RUN = 12345678 };
    (void)state;
    begin_loaded(1, 0);
    choose(OP_UPDATE);
    const struct kho_result written = result_of(0);
    const uint64_t counter = written.version.counter;
    const uint32_t revision = work.records[0].revision;
    assert_int_equal(workload_check(&w, &work, 0, &written), WORK_CORRECT);

    for (int pass = 0; pass < 4; pass++) {
        options.shared = pass >= 2;
        workload_start_phase(&w, pass % 2 == 0 ? PHASE_RUN : PHASE_READBACK);
        choose(pass % 2 == 0 ? OP_READ : OP_READBACK);
        assert_int_equal(read_returns(revision, counter, 4), WORK_CORRECT);
        assert_int_equal(read_returns(revision ^ 1, counter, 4), WORK_WRONG);
        assert_int_equal(read_returns(revision ^ 1, counter, 6), WORK_REPLACED);
        assert_int_equal(read_returns(OTHER_RUN, counter + 1, 2),
                         options.shared ? WORK_REPLACED_BY_OTHER : WORK_LOST);
        assert_int_equal(read_returns(OTHER_RUN, counter, 2), WORK_LOST);
        assert_int_equal(read_returns(revision, counter - 1, 6), WORK_LOST);
        assert_int_equal(read_returns(0, counter + 1, 4), WORK_LOST);
    }
    workload_fini(&w);
}

/* A read need not reflect a write that was in doubt, or that was acknowledged after the read had
 * begun. It may reflect either. */
static void unacknowledged_writes_are_optional(void **state)
{
    const struct kho_result in_doubt = {
        .status = KHO_EINDOUBT, .outcome = KHO_IN_DOUBT, .version = {.counter = 50}};
    struct work_record concurrent_record;
    (void)state;
    begin_loaded(1, 0);
    choose(OP_UPDATE);
    assert_int_equal(workload_check(&w, &work, 0, &in_doubt), WORK_FAILED);

    choose(OP_UPDATE);
    const struct kho_result written = result_of(0);
    struct work concurrent = work;
    concurrent_record = work.records[0];
    concurrent.records = &concurrent_record;
    choose(OP_READ);
    assert_int_equal(workload_check(&w, &concurrent, 0, &written), WORK_CORRECT);

    assert_int_equal(read_returns(0, 1, 0), WORK_CORRECT);
    assert_int_equal(read_returns(concurrent_record.revision, written.version.counter, 4),
                     WORK_CORRECT);
    workload_fini(&w);
}

/* With ten billion loaded records, a client begins with a few reads, and keeps a fixed number of
 * its writes. */
static void large_collection_has_fixed_costs(void **state)
{
    size_t reads = 0;
    (void)state;
    begin_loaded(10000000000, 0);
    workload_start_phase(&w, PHASE_WARM);
    while (reads < 1000 && workload_choose_call(&w, BATCH, &work))
        reads += work.count;
    assert_int_equal(reads, 16);

    workload_start_phase(&w, PHASE_RUN);
    for (size_t i = 0; i < 200000; i++) {
        choose(OP_UPDATE);
        const struct kho_result result = result_of(0);
        assert_int_equal(workload_check(&w, &work, 0, &result), WORK_CORRECT);
    }

    workload_start_phase(&w, PHASE_READBACK);
    for (reads = 0; workload_choose_call(&w, BATCH, &work);)
        reads += work.count;
    assert_int_equal(reads, 16384);
    workload_fini(&w);
}

/* Two runs on a loaded collection draw different uniform keys, although they have the same seed. */
static void loaded_runs_differ(void **state)
{
    uint64_t first[2];
    (void)state;
    for (uint64_t run_id = 0; run_id < 2; run_id++) {
        begin_loaded(10000000000, run_id);
        choose(OP_READ);
        first[run_id] = work.records[0].number;
        workload_fini(&w);
    }
    assert_int_not_equal(first[0], first[1]);
}

/* Sequential keys start at the same record in every run, as the help of --loaded says. */
static void sequential_runs_start_alike(void **state)
{
    (void)state;
    for (uint64_t run_id = 1; run_id <= 2; run_id++) {
        options = (struct load_options){.command = LOAD_GET,
                                        .records = RECORDS,
                                        .distribution = KEY_CHOICE_SEQUENTIAL,
                                        .loaded = true,
                                        .run_id = run_id};
        assert_int_equal(workload_init(&w, &options, &values, 0, 1), 0);
        workload_start_phase(&w, PHASE_RUN);
        choose(OP_READ);
        assert_int_equal(work.records[0].number, 0);
        workload_fini(&w);
    }
}

/* An overwrite whose outcome is hidden is neither a failure nor acknowledged. New keys have no
 * competing writer that could hide one. */
static void undecidable_overwrites(void **state)
{
    const struct kho_result hidden = {.status = KHO_EUNDECIDABLE, .outcome = KHO_IN_DOUBT};
    (void)state;
    for (uint64_t records = 0; records <= BATCH; records += BATCH) {
        begin(LOAD_PUT, records, 0, 1);
        workload_start_phase(&w, PHASE_RUN);
        assert_true(workload_choose_call(&w, BATCH, &work));
        assert_int_equal(workload_check(&w, &work, 0, &hidden),
                         records > 0 ? WORK_UNDECIDED : WORK_FAILED);
        assert_int_equal(w.sample->count, 0);
        workload_fini(&w);
    }
}

/* A conditional overwrite expects the version of the key's last put, and skips keys in flight. */
static void conditions_follow_versions(void **state)
{
    (void)state;
    options = (struct load_options){.command = LOAD_PUT,
                                    .records = 2 * BATCH,
                                    .distribution = KEY_CHOICE_SEQUENTIAL,
                                    .conditional = true};
    assert_int_equal(workload_init(&w, &options, &values, 0, 1), 0);
    workload_start_phase(&w, PHASE_RUN);
    assert_true(workload_choose_call(&w, BATCH, &work)); /* This call never ends. */
    for (uint64_t round = 0; round < 3; round++) {
        assert_true(workload_choose_call(&w, BATCH, &work));
        workload_build_items(&w, &work, items, bytes);
        for (size_t i = 0; i < BATCH; i++) {
            struct kho_result result = result_of(i);
            assert_true(work.records[i].number >= BATCH);
            assert_int_equal(items[i].condition, round == 0 ? KHO_IF_ABSENT : KHO_IF_VERSION);
            assert_int_equal(items[i].version.counter, round * work.records[i].number);
            result.version.counter = (round + 1) * work.records[i].number;
            assert_int_equal(workload_check(&w, &work, i, &result), WORK_CORRECT);
        }
    }
    workload_fini(&w);
}

/* With sequential keys, each key is written by only one client. */
static void sequential_keys_disjoint(void **state)
{
    (void)state;
    for (uint64_t client = 0; client < 3; client++) {
        begin(LOAD_PUT, RECORDS, client, 3);
        workload_start_phase(&w, PHASE_RUN);
        for (size_t call = 0; call < 10; call++) {
            assert_true(workload_choose_call(&w, BATCH, &work));
            for (size_t i = 0; i < BATCH; i++)
                assert_true(work.records[i].number % 3 == client &&
                            work.records[i].number < RECORDS);
        }
        workload_fini(&w);
    }
}

static void begin_mix(const char *letter, uint64_t clients)
{
    begin(LOAD_MIXED, RECORDS, 0, clients);
    options.mix = ycsb_find(letter);
    options.distribution = options.mix->distribution;
    workload_fini(&w);
    assert_int_equal(workload_init(&w, &options, &values, 0, clients), 0);
    workload_start_phase(&w, PHASE_RUN);
}

/* Each operation occurs with the frequency that the YCSB workload specifies. */
static void operation_frequencies(void **state)
{
    enum { CALLS = 20000 };
    (void)state;
    for (char letter[2] = "a"; letter[0] <= 'f'; letter[0]++) {
        uint64_t found[OPS] = {0};
        begin_mix(letter, 1);
        for (size_t i = 0; i < CALLS; i++) {
            assert_true(workload_choose_call(&w, 1, &work));
            found[work.op]++;
        }
        const struct ycsb_mix *mix = options.mix;
        const unsigned percentages[OPS] = {[OP_READ] = mix->read,
                                           [OP_UPDATE] = mix->update,
                                           [OP_INSERT] = mix->insert,
                                           [OP_SCAN] = mix->scan,
                                           [OP_MODIFY] = mix->modify};
        for (size_t op = 0; op < OPS; op++)
            assert_true(found[op] + CALLS / 50 > CALLS / 100 * percentages[op] &&
                        found[op] < CALLS / 100 * percentages[op] + CALLS / 50);
        workload_fini(&w);
    }
}

/* An inserted record can be chosen only after it and all earlier inserts are acknowledged. */
static void inserts_in_order(void **state)
{
    uint64_t first;
    (void)state;
    begin_mix("d", 1);
    do
        workload_choose_call(&w, 1, &work);
    while (work.op != OP_INSERT);
    first = work.records[0].number;
    assert_int_equal(first, RECORDS);
    do
        workload_choose_call(&w, 1, &work);
    while (work.op != OP_INSERT);
    assert_int_equal(work.records[0].number, RECORDS + 1);
    struct kho_result result = {
        .key = "0123456789abcdef", .key_len = VALUE_KEY, .version = {.counter = 1}};
    assert_int_equal(workload_check(&w, &work, 0, &result), WORK_CORRECT);
    assert_int_equal(w.distribution.count, RECORDS);
    work.records[0].number = first;
    assert_int_equal(workload_check(&w, &work, 0, &result), WORK_CORRECT);
    assert_int_equal(w.distribution.count, RECORDS + 2);
    workload_fini(&w);
}

/* Runs on the same collection insert the same keys. Neither an undecided insert nor a second one
 * with the same value is an error. */
static void inserts_compete(void **state)
{
    const struct kho_result hidden = {.status = KHO_EUNDECIDABLE, .outcome = KHO_IN_DOUBT};
    (void)state;
    begin_mix("d", 1);
    choose(OP_INSERT);
    assert_int_equal(workload_check(&w, &work, 0, &hidden), WORK_UNDECIDED);
    assert_int_equal(w.distribution.count, RECORDS + 1);

    choose(OP_INSERT);
    const struct kho_result written = result_of(0);
    assert_int_equal(workload_check(&w, &work, 0, &written), WORK_CORRECT);
    workload_start_phase(&w, PHASE_READBACK);
    choose(OP_READBACK);
    assert_int_equal(read_returns(0, written.version.counter + 1, 4), WORK_REPLACED);
    workload_fini(&w);
}

/* A read-modify-write reads a record, writes it, and ends. Later reads must reflect that write,
 * however many clients there are. */
static void modify_in_two(void **state)
{
    (void)state;
    for (uint64_t clients = 1; clients <= 2; clients++) {
        begin_mix("f", clients);
        choose(OP_MODIFY);
        uint64_t number = work.records[0].number;
        assert_int_equal(work.records[0].sent_bytes, VALUE_KEY);
        assert_true(workload_advance_to_write(&w, &work));
        assert_int_equal(work.records[0].number, number);
        workload_build_items(&w, &work, items, bytes);
        assert_int_equal(work.records[0].sent_bytes, VALUE_KEY + 300);
        struct kho_result result = result_of(0);
        assert_int_equal(workload_check(&w, &work, 0, &result), WORK_CORRECT);
        assert_false(workload_advance_to_write(&w, &work));

        do
            workload_choose_call(&w, 1, &work);
        while (work.records[0].number != number);
        assert_int_equal(read_returns(0, 1, 0), WORK_LOST);
        workload_fini(&w);
    }
}

/* The workload verifies the records that a scan returns. */
static void scans(void **state)
{
    char key[VALUE_KEY], value[300];
    (void)state;
    begin_mix("e", 1);
    value_key(77, key);
    struct kho_result result = {.key = key,
                                .key_len = VALUE_KEY,
                                .value = value,
                                .value_len = value_generate(&values, 77, 5, value)};
    assert_int_equal(workload_check_scanned(&w, &result), WORK_CORRECT);
    value[200] ^= 1;
    assert_int_equal(workload_check_scanned(&w, &result), WORK_WRONG);
    key[7] = 'x';
    assert_int_equal(workload_check_scanned(&w, &result), WORK_WRONG);
    workload_fini(&w);
}

/* An appended record is read back under the key that the append returned. */
static void appended_read_back(void **state)
{
    static const char given[] = "0123456789abcdef";
    (void)state;
    begin(LOAD_APPEND, 0, 1, 2);
    workload_start_phase(&w, PHASE_RUN);
    assert_true(workload_choose_call(&w, 2, &work));
    workload_build_items(&w, &work, items, bytes);
    assert_int_equal(items[0].key_len, 0);
    struct kho_result result = {.key = given, .key_len = VALUE_KEY, .version = {.counter = 1}};
    assert_int_equal(workload_check(&w, &work, 1, &result), WORK_CORRECT);
    uint64_t number = work.records[1].number;
    workload_start_phase(&w, PHASE_READBACK);
    assert_true(workload_choose_call(&w, BATCH, &work));
    assert_int_equal(work.count, 1);
    workload_build_items(&w, &work, items, bytes);
    assert_memory_equal(items[0].key, given, VALUE_KEY);
    assert_int_equal(work.records[0].number, number);
    assert_int_equal(read_returns(0, 1, 0), WORK_CORRECT);
    assert_false(workload_choose_call(&w, BATCH, &work));
    workload_fini(&w);
}

/* Missing records, wrong values and failures are distinguished, and a write in doubt counts as
 * failed. */
static void verdicts(void **state)
{
    (void)state;
    begin(LOAD_GET, RECORDS, 0, 1);
    workload_start_phase(&w, PHASE_RUN);
    assert_true(workload_choose_call(&w, 1, &work));
    struct kho_result result = {.status = KHO_ENOTFOUND};
    assert_int_equal(workload_check(&w, &work, 0, &result), WORK_MISSING);
    result.status = KHO_EUNAVAILABLE;
    assert_int_equal(workload_check(&w, &work, 0, &result), WORK_FAILED);
    result = (struct kho_result){.value = "", .value_len = 0};
    assert_int_equal(workload_check(&w, &work, 0, &result), WORK_WRONG);
    workload_fini(&w);
    begin(LOAD_PUT, 0, 0, 1);
    workload_start_phase(&w, PHASE_RUN);
    assert_true(workload_choose_call(&w, 1, &work));
    workload_build_items(&w, &work, items, bytes);
    result = result_of(0);
    result.status = KHO_EINDOUBT;
    result.outcome = KHO_IN_DOUBT;
    assert_int_equal(workload_check(&w, &work, 0, &result), WORK_FAILED);
    assert_int_equal(w.sample->count, 0);
    workload_fini(&w);
}

static int values_make(void **state)
{
    (void)state;
    return values_init(&values, 300, 300, true, 1);
}

static int values_end(void **state)
{
    (void)state;
    values_fini(&values);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(preload_is_partitioned),
        cmocka_unit_test(lost_updates),
        cmocka_unit_test(unacknowledged_writes_are_optional),
        cmocka_unit_test(large_collection_has_fixed_costs),
        cmocka_unit_test(loaded_runs_differ),
        cmocka_unit_test(sequential_runs_start_alike),
        cmocka_unit_test(undecidable_overwrites),
        cmocka_unit_test(conditions_follow_versions),
        cmocka_unit_test(sequential_keys_disjoint),
        cmocka_unit_test(operation_frequencies),
        cmocka_unit_test(inserts_in_order),
        cmocka_unit_test(inserts_compete),
        cmocka_unit_test(modify_in_two),
        cmocka_unit_test(scans),
        cmocka_unit_test(appended_read_back),
        cmocka_unit_test(verdicts),
    };
    return cmocka_run_group_tests(tests, values_make, values_end);
}
