/* rocksdb_load.c: runs the writers of bench/sustained/ against RocksDB, for `bench/jobs
 * sustained-rocksdb`.
 *
 *   rocksdb_load PHASE FILE RECORDS VALUE_BYTES random|citizens zipfian|uniform DIRECTORY OPTIONS
 *
 * The phases write, overwrite and check, the records and the output are those of sustained_load
 * (bench/sustained/main.c). DIRECTORY has the database, and OPTIONS is a string of RocksDB's
 * options.
 *
 * A write blocks its thread, so each put that a writer keeps in flight has a thread of its own. A
 * put is one synced batch. Any error of RocksDB ends the program with the exit code 1. */
#include <err.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <rocksdb/c.h>
#include <uv.h>

#include "bench/sustained/choice.h"
#include "bench/sustained/report.h"
#include "bench/sustained/worker.h"

enum { THREADS = RUN_WRITERS * WORKER_PUTS, POLL_MS = 20 };

struct database {
    rocksdb_t *handle;
    rocksdb_writeoptions_t *synced;
    struct run run;
    _Atomic unsigned threads; /* that have not ended */
};

/* WORKER_PUTS threads share a writer. */
struct writer {
    struct database *database;
    uv_mutex_t mutex; /* for the members below */
    struct choice choice;
    struct calls *puts;
};

/* Exits the process if RocksDB has reported an error. `action` completes "cannot ...". */
static void require(const char *error, const char *action)
{
    if (error != NULL)
        errx(EXIT_FAILURE, "cannot %s: %s", action, error);
}

static void database_open(struct database *database, const char *directory, const char *text)
{
    char *error = NULL;
    rocksdb_options_t *defaults = rocksdb_options_create(), *options = rocksdb_options_create();
    rocksdb_get_options_from_string(defaults, text, options, &error);
    require(error, "parse the options");

    database->handle = rocksdb_open(options, directory, &error);
    require(error, "open the database");
    rocksdb_options_destroy(options);
    rocksdb_options_destroy(defaults);

    database->synced = rocksdb_writeoptions_create();
    rocksdb_writeoptions_set_sync(database->synced, true);
}

static void database_close(struct database *database)
{
    rocksdb_writeoptions_destroy(database->synced);
    rocksdb_close(database->handle);
}

/* --- Writing ---------------------------------------------------------------------------------- */

/* Puts the writer's next records. Returns false if there are none. `value` is a buffer for one. */
static bool put_next(struct writer *writer, rocksdb_writebatch_t *batch, char *value)
{
    const struct records *records = writer->database->run.records;
    uint32_t numbers[RECORDS_PER_PUT_MAX];

    uv_mutex_lock(&writer->mutex);
    size_t count = choice_next(&writer->choice, CALL_PUT, records->per_put, numbers);
    uv_mutex_unlock(&writer->mutex);
    if (count == 0)
        return false;

    rocksdb_writebatch_clear(batch);
    for (size_t i = 0; i < count; i++) {
        char key[VALUE_KEY];
        value_key(numbers[i], key);
        uint32_t revision = ++records->revisions[numbers[i]].submitted;
        size_t value_len = value_generate(&records->values, numbers[i], revision, value);
        rocksdb_writebatch_put(batch, key, sizeof key, value, value_len);
    }

    char *error = NULL;
    uint64_t began_ns = uv_hrtime();
    rocksdb_write(writer->database->handle, writer->database->synced, batch, &error);
    require(error, "write a batch");

    uv_mutex_lock(&writer->mutex);
    run_count_call(writer->puts, began_ns, count, 0);
    for (size_t i = 0; i < count; i++) {
        struct revisions *revisions = &records->revisions[numbers[i]];
        revisions->acknowledged = revisions->submitted;
        choice_end_put(&writer->choice, numbers[i], true);
    }
    uv_mutex_unlock(&writer->mutex);
    return true;
}

static void thread_main(void *arg)
{
    struct writer *writer = arg;
    rocksdb_writebatch_t *batch = rocksdb_writebatch_create();
    char *value = run_allocate(1, writer->database->run.records->values.max);

    while (put_next(writer, batch, value))
        continue;

    free(value);
    rocksdb_writebatch_destroy(batch);
    writer->database->threads--;
}

/* Reports each second until all threads have ended. The end of the standard input stops them. */
static void supervise(struct database *database)
{
    struct run *run = &database->run;
    uint64_t began_ns = uv_hrtime();
    unsigned reports = 0;

    while (database->threads > 0) {
        struct pollfd input = {.fd = STDIN_FILENO, .events = POLLIN};
        if (poll(&input, run->stage == STAGE_RUNNING ? 1 : 0, POLL_MS) > 0)
            run->stage = STAGE_STOPPING;

        double seconds = (double)(uv_hrtime() - began_ns) / 1e9;
        if (seconds >= reports + 1) {
            reports = (unsigned)seconds;
            report_totals(run, seconds);
        }
    }
}

static void run_writers(struct database *database, bool each_once)
{
    struct writer writers[RUN_WRITERS];
    for (unsigned i = 0; i < RUN_WRITERS; i++) {
        writers[i].database = database;
        writers[i].puts = &database->run.tallies[i].calls[CALL_PUT];
        choice_init(&writers[i].choice, &database->run, i, each_once);
        if (uv_mutex_init(&writers[i].mutex) != 0)
            errx(EXIT_FAILURE, "cannot create a mutex");
    }

    uv_thread_t threads[THREADS];
    database->run.stage = STAGE_RUNNING;
    database->threads = THREADS;
    for (unsigned i = 0; i < THREADS; i++)
        if (uv_thread_create(&threads[i], thread_main, &writers[i % RUN_WRITERS]) != 0)
            errx(EXIT_FAILURE, "cannot start a thread");

    supervise(database);
    for (unsigned i = 0; i < THREADS; i++)
        uv_thread_join(&threads[i]);

    for (unsigned i = 0; i < RUN_WRITERS; i++) {
        uv_mutex_destroy(&writers[i].mutex);
        choice_fini(&writers[i].choice);
    }
}

/* --- Checking --------------------------------------------------------------------------------- */

/* Reads all records back, and judges them. */
static void check_all(struct database *database)
{
    const struct records *records = database->run.records;
    uint64_t *verdicts = database->run.tallies[0].verdicts;
    rocksdb_readoptions_t *options = rocksdb_readoptions_create();

    for (uint32_t number = 0; number < records->count; number++) {
        char key[VALUE_KEY], *error = NULL;
        size_t value_len;
        value_key(number, key);
        char *value = rocksdb_get(database->handle, options, key, sizeof key, &value_len, &error);
        require(error, "read a record");

        struct kho_result result = {
            .status = value == NULL ? KHO_ENOTFOUND : 0, .value = value, .value_len = value_len};
        uint32_t revision = records->revisions[number].acknowledged;
        verdicts[records_judge(records, number, &result, &revision)]++;
        rocksdb_free(value);
    }
    rocksdb_readoptions_destroy(options);
}

int main(int argc, char **argv)
{
    const char *phase = argc == 4 + RECORDS_ARGUMENTS ? argv[1] : "";
    bool each_once = strcmp(phase, "write") == 0, checks = strcmp(phase, "check") == 0;
    if (!each_once && !checks && strcmp(phase, "overwrite") != 0)
        errx(RECORDS_EXIT_USAGE,
             "usage: rocksdb_load write|overwrite|check " RECORDS_USAGE " DIRECTORY OPTIONS");

    static struct records records;
    static struct database database = {.run.records = &records};
    records_init(&records, &argv[2]);
    database_open(&database, argv[argc - 2], argv[argc - 1]);

    if (checks)
        check_all(&database);
    else
        run_writers(&database, each_once);

    database_close(&database);
    report_summary(&database.run, ROCKSDB_VERSION);
    return EXIT_SUCCESS;
}
