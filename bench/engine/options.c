/* options.c: the options and help of 'kho-bench engine'. An error message names the option, the
 * value and what is allowed. */
#include "bench/engine/options.h"

#include <stdio.h>
#include <string.h>

#include <internal/base/base.h>

#include "bench/engine/rows.h"

static const struct option_spec option_table[] = {
    {"rows", "LIST",
     "Run only these comma-separated measurements (see Rows above). A prefix such as 'append' "
     "selects all rows that start with 'append.'."},
    {"rounds", "N", "How many times each measurement is repeated. Default: 5."},
    {"records", "N",
     "Records in the data set that the memory, disk, restart, read and compact "
     "rows use. Default: 10000000."},
    {"seconds", "TIME", "Maximum length of each measurement in a round. Default: 1s."},
    DRIVER_OPTIONS,
    {0},
};

const struct command engine_command = {
    .words = "engine",
    .arguments = "[OPTION...]",
    .summary = "Measure one shard against the raw speed of its disk and CPU.",
    .details =
        "Measures the storage engine of one shard (one thread of a node) on a real disk, without "
        "the network. Each round also measures a baseline, which shows what the hardware can do: "
        "raw io_uring requests with the same size, queue depth and sync mode on the same disk, or "
        "the same computation in a plain loop. Prints one row per measurement, with the medians of "
        "kho and of the baseline over all rounds, and their ratio."
        "\n\n"
        "A citizen is a JSON record of about 300 bytes. A commit is one durable write of a group "
        "of records to the log. 'qd' is the queue depth.\n\n"
        "Rows:\n"
        "append.1m .64k .16k .1k\tWrites incompressible values of that size. Baseline: synced "
        "writes of the same size and queue depth as kho's commits, to a prewritten file.\n"
        "append.300.qd1\tMedian time until one citizen is durable. Baseline: a synced 4 KiB "
        "write.\n"
        "append.300.qd64\tCitizens written per second with 64 in flight. Baseline: synced writes "
        "of the same size and queue depth as kho's commits.\n"
        "append.300.qd4096, append.300.core\tCitizens written per second, and per CPU second, with "
        "4,096 in flight. Baseline: a loop that only hashes, copies and compresses them.\n"
        "memory.per_record\tResident memory per stored record, excluding that of an empty node.\n"
        "disk.over_lz4\tLog bytes per record, with headers and padding but without footers. "
        "Baseline: the same records in plain 16 KiB LZ4 blocks.\n"
        "disk.footers\tBytes per record in footers, which list the records of each segment.\n"
        "restart.10m\tRecovery time after a crash. The suffix is the value of --records.\n"
        "read.cold.qd32\tRandom uncached reads, 32 in flight. Baseline: direct 4 KiB reads.\n"
        "read.cached\tRandom cached reads per CPU second.\n\n"
        "The next rows randomly overwrite up to 2,000,000 records while half of the log consists "
        "of obsolete versions. Baseline: a node that never compacts.\n"
        "compact.overwrite\tBlock and footer bytes written per record (baseline: blocks only).\n"
        "compact.foreground\tRecords written per second while compaction runs.",
    .examples = "kho-bench engine --rows append.300 --rounds 3\n"
                "kho-bench engine --records 1000000 --json engine.json\n",
    .options = option_table,
};

static const char *const known_rows[] = {
    "append.1m",         "append.64k",      "append.16k",        "append.1k",
    "append.300.qd1",    "append.300.qd64", "append.300.qd4096", "append.300.core",
    "memory.per_record", "disk.over_lz4",   "disk.footers",      "restart.10m",
    "read.cold.qd32",    "read.cached",     "compact.overwrite", "compact.foreground",
};

/* Returns true if a name in `rows` equals `row`, or is a prefix of `row` that ends before a dot. */
static bool list_matches_row(const char *rows, const char *row)
{
    for (const char *at = rows; *at != '\0'; at += strcspn(at, ","), at += *at == ',') {
        size_t len = strcspn(at, ",");
        if (len > 0 && strncmp(at, row, len) == 0 && (row[len] == '\0' || row[len] == '.'))
            return true;
    }
    return false;
}

bool engine_row_selected(const struct engine_options *options, const char *row)
{
    return options->rows == NULL || list_matches_row(options->rows, row);
}

/* Returns the first name in the list that matches no row and stores its length. Returns NULL if all
 * names match. */
static const char *find_unknown_row(const char *rows, size_t *ret_len)
{
    char name[64];
    for (const char *at = rows;; at += *ret_len + 1) {
        bool known = false;
        *ret_len = strcspn(at, ",");
        snprintf(name, sizeof name, "%.*s", (int)*ret_len, at);
        for (size_t i = 0; i < KHO_COUNT_OF(known_rows); i++)
            known |= list_matches_row(name, known_rows[i]);
        if (!known)
            return at;
        if (at[*ret_len] == '\0')
            return NULL;
    }
}

bool engine_options_read(const struct args *args, struct engine_options *ret_options)
{
    struct engine_options options = {.dir = args_text(args, "dir"),
                                     .rows = args_text(args, "rows"),
                                     .json = args_text(args, "json"),
                                     .rounds = 5,
                                     .records = 10000000,
                                     .seconds = 1};
    size_t len = 0;
    if (!args_number(args, "rounds", 1, ROUNDS_MAX, &options.rounds) ||
        !args_number(args, "records", 1000, 100000000, &options.records) ||
        !options_seconds(args, "seconds", 0.01, 60, &options.seconds))
        return false;
    const char *unknown = options.rows != NULL ? find_unknown_row(options.rows, &len) : NULL;
    if (unknown != NULL)
        return args_fail(args, "--rows: there is no row '%.*s'; 'kho-bench help engine' lists them",
                         (int)kho_min(len, 100), unknown);
    *ret_options = options;
    return true;
}
