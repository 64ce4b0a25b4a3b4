/* options.c: the options and help of 'kho-bench engine'. An error message names the option, the
 * value and what is allowed. */
#include "bench/engine/options.h"

#include <stdio.h>
#include <string.h>

#include <internal/base/base.h>

#include "bench/engine/rows.h"

#define AT(member) offsetof(struct engine_options, member)

static const struct arg option_table[] = {
    {"dir", "DIR", ARG_TEXT, AT(dir),
     .help = "Parent of the temporary data directory, which is removed at the end. Default: "
             "$TMPDIR or /var/tmp."},
    {"rows", "LIST", ARG_TEXT, AT(rows),
     .help = "Run only these comma-separated measurements (see Rows below). A prefix such as "
             "'append' selects all rows that start with 'append.'."},
    {"rounds", "N", ARG_COUNT, AT(rounds), 1, ROUNDS_MAX, .default_text = "5",
     .help = "How many times each measurement is repeated."},
    {"records", "N", ARG_COUNT, AT(records), 1000, 1e8, .default_text = "10000000",
     .help = "Records in the data set that the memory, disk, restart, read, multiget, scan and "
             "compact rows use."},
    {"seconds", "TIME", ARG_SECONDS, AT(seconds), 0.01, 60, .default_text = "1s",
     .help = "Maximum length of each measurement in a round."},
    {"json", "FILE", ARG_TEXT, AT(json),
     .help = "Write the report as JSON to FILE, or to standard output if FILE is '-'."},
    {.name = NULL},
};

static const char notes[] =
    "Rows\n"
    "  A citizen is a JSON record of about 300 bytes. A commit is one durable write\n"
    "  of a group of records to the log. 'qd' is the queue depth.\n"
    "\n"
    "  append.1m .64k .16k .1k\n"
    "      Writes incompressible values of that size. Baseline: synced writes of\n"
    "      the same size and queue depth as kho's commits, to a prewritten file.\n"
    "  append.new.1m .64k .16k .1k\n"
    "      The same, but the baseline writes to a new file.\n"
    "  overwrite.1m .64k\n"
    "      Like append, but with existing keys, so the log reuses its segment files.\n"
    "  append.300.qd1\n"
    "      Median time until one citizen is durable. Baseline: a synced 4 KiB write.\n"
    "  append.300.qd64\n"
    "      Citizens written per second with 64 in flight. Baseline: synced writes\n"
    "      of the same size and queue depth as kho's commits.\n"
    "  append.300.qd4096, append.300.core\n"
    "      Citizens written per second, and per CPU second, with 4,096 in flight.\n"
    "      Baseline: a loop that only hashes, copies and compresses them.\n"
    "  memory.per_record\n"
    "      Resident memory per stored record, excluding that of an empty node.\n"
    "  disk.over_lz4\n"
    "      Log bytes per record, with headers and padding but without footers.\n"
    "      Baseline: the same records in plain 16 KiB LZ4 blocks.\n"
    "  disk.footers\n"
    "      Bytes per record in footers, which list the records of each segment.\n"
    "  restart.10m\n"
    "      Recovery time after a crash. The suffix is the value of --records.\n"
    "  read.cold.qd32\n"
    "      Random uncached reads, 32 in flight. Baseline: direct 4 KiB reads.\n"
    "  read.cached\n"
    "      Random cached reads per CPU second.\n"
    "\n"
    "  The next rows show uncompressed MB/s. Baseline: sequential 1 MiB reads.\n"
    "  multiget.neighbours\n"
    "      Requests for 256 consecutively written records, 8 in flight.\n"
    "  scan, scan.reclustered\n"
    "      Lists the collection with its values, before and after compaction has\n"
    "      sorted the records by partition (a node does that when it is idle).\n"
    "  scan.sweep\n"
    "      Streams, verifies and decompresses blocks in disk order, as kho_scan\n"
    "      does for a collection in which nothing was overwritten.\n"
    "  scan.log\n"
    "      Streams blocks in disk order as a repair does: the node decompresses\n"
    "      them, looks up their records and sends them in their stored form.\n"
    "\n"
    "  The next rows randomly overwrite up to 2,000,000 records while half of the\n"
    "  log consists of obsolete versions. Baseline: a node that never compacts.\n"
    "  compact.overwrite\n"
    "      Block and footer bytes written per record (baseline: blocks only).\n"
    "  compact.foreground\n"
    "      Records written per second while compaction runs.\n"
    "\n"
    "Examples\n"
    "  kho-bench engine --rows append.300 --rounds 3\n"
    "  kho-bench engine --records 1000000 --json engine.json\n"
    "\n"
    "Exit codes: 0 success; 1 failure; 2 usage error.\n";

const struct args_command engine_command = {
    .name = "engine",
    .summary =
        "Measures the storage engine of one shard (one thread of a node) on a real disk, without "
        "the network. Each round also measures a baseline, which shows what the hardware can do: "
        "raw io_uring requests with the same size, queue depth and sync mode on the same disk, or "
        "the same computation in a plain loop. Prints one row per measurement, with the medians of "
        "kho and of the baseline over all rounds, and their ratio.",
    .options = option_table,
    .notes = notes};

static const char *const known_rows[] = {
    "append.1m",           "append.64k",
    "append.16k",          "append.1k",
    "append.new.1m",       "append.new.64k",
    "append.new.16k",      "append.new.1k",
    "overwrite.1m",        "overwrite.64k",
    "append.300.qd1",      "append.300.qd64",
    "append.300.qd4096",   "append.300.core",
    "memory.per_record",   "disk.over_lz4",
    "disk.footers",        "restart.10m",
    "read.cold.qd32",      "read.cached",
    "multiget.neighbours", "scan",
    "scan.sweep",          "scan.log",
    "scan.reclustered",    "compact.overwrite",
    "compact.foreground",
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

int engine_options_read(int argc, char **argv, struct engine_options *ret_options, char *error)
{
    struct engine_options options = {.rows = NULL};
    size_t len = 0;
    if (args_parse(&engine_command, argc - 1, argv + 1, &options, error, ARGS_ERROR_MAX) != 0)
        return -1;
    const char *unknown = options.rows != NULL ? find_unknown_row(options.rows, &len) : NULL;
    if (unknown != NULL)
        return args_fail(error, ARGS_ERROR_MAX,
                         "--rows: there is no row '%.*s'; 'kho-bench help engine' lists them",
                         (int)kho_min(len, 100), unknown);
    *ret_options = options;
    return 0;
}
