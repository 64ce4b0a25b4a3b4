/* engine_options.c: the options of 'engine' and its help. Every refusal names the option, the value
 * and what is allowed. */
#include "bench/engine/options.h"

#include <stdio.h>
#include <string.h>

#include <base/base.h>

#include "bench/engine/rows.h"

#define AT(member) offsetof(struct engine_options, member)

static const struct arg option_table[] = {
    {"folder", "DIR", ARG_TEXT, AT(folder),
     .help = "Parent of the temporary data directory, which is removed at the end. Default: "
             "$TMPDIR or /var/tmp."},
    {"rows", "LIST", ARG_TEXT, AT(rows),
     .help = "Measure only these comma-separated rows. A prefix such as 'append' selects all rows "
             "that start with it."},
    {"rounds", "N", ARG_COUNT, AT(rounds), 1, ROUNDS_MAX, .initial = "5",
     .help = "Number of rounds."},
    {"records", "N", ARG_COUNT, AT(records), 1000, 1e8, .initial = "10000000",
     .help = "Records in the data set."},
    {"seconds", "TIME", ARG_SECONDS, AT(seconds), 0.01, 60, .initial = "1s",
     .help = "Maximum length of each measurement in a round."},
    {"json", "FILE", ARG_TEXT, AT(json),
     .help = "Write the report as JSON to FILE, or to standard output if FILE is '-'."},
    {.name = NULL},
};

static const char notes[] =
    "Rows\n"
    "  append.1m .64k .16k .1k  values of that size that don't compress, over synced writes of "
    "the\n"
    "                           engine's mean commit, as many in flight, to a file that was "
    "written\n"
    "                           before\n"
    "  append.new.1m .64k …     the same, over such writes to a new file\n"
    "  overwrite.1m .64k        the same with keys that were there already, so that the log's "
    "files\n"
    "                           are used again\n"
    "  append.300.qd1           one citizen (some 300 bytes) after another: the median time until\n"
    "                           it is durable, over that of a synced write of 4 KiB\n"
    "  append.300.qd64          64 citizens in flight, over bare writes of the same commits\n"
    "  append.300.qd4096        4,096 in flight, over the same records hashed, copied and\n"
    "                           compressed in a bare loop\n"
    "  append.300.core          the same rounds, per second of CPU\n"
    "  memory.per_record        resident memory with all --records, over the empty node\n"
    "  disk.over_lz4            bytes of blocks with their heads and padding, over LZ4 of the "
    "same\n"
    "                           entries in bare blocks of 16 KiB\n"
    "  disk.footers             bytes of segment footers\n"
    "  restart.10m              seconds from a crash until the shard serves again; with another\n"
    "                           number of --records its name follows it\n"
    "  read.cold.qd32           random records that aren't cached, 32 in flight, over random "
    "direct\n"
    "                           reads of 4 KiB\n"
    "  read.cached              random records of cached blocks, per second of CPU\n"
    "  multiget.neighbours      requests for 256 records that were written one after another, 8 "
    "in\n"
    "                           flight: uncompressed bytes, over sequential reads of 1 MiB\n"
    "  scan                     the collection listed with its records, likewise\n"
    "  scan.sweep               its records in the order of the disk, as kho_scan takes them "
    "where\n"
    "                           nothing was overwritten: checked, handed on, and unpacked\n"
    "  scan.log                 its records in the order of the disk, as a repair takes them:\n"
    "                           unpacked, looked up, and handed on as they are stored\n"
    "  scan.regrouped           scan, once the node has put them in the order of partitions, as\n"
    "                           it does when it has little else to do\n"
    "  compact.overwrite        at most 2,000,000 of --records overwritten at random, half of the "
    "log\n"
    "                           dead: bytes of blocks and footers that the disk gets a record, "
    "over\n"
    "                           the blocks alone of a node that never compacts\n"
    "  compact.foreground       records taken a second meanwhile, over that node's\n"
    "\n"
    "Exit codes: 0 done, 1 something failed, 2 wrong use.\n";

const struct args_command engine_command = {
    .name = "engine",
    .summary =
        "Measures one shard without sockets: the node's core, ring and disk driver on a data "
        "directory. The same rounds measure a baseline, the floor: plain io_uring requests of the "
        "same size, depth and sync mode on the same disk, or the same computation in a plain loop. "
        "Prints kho's result, the floor and their ratio, each as the median of all rounds.",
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
    "scan.regrouped",      "compact.overwrite",
    "compact.foreground",
};

/* True if one of the names in `rows` is `row`, or what `row` begins with before a dot. */
static bool list_has(const char *rows, const char *row)
{
    for (const char *at = rows; *at != '\0'; at += strcspn(at, ","), at += *at == ',') {
        size_t len = strcspn(at, ",");
        if (len > 0 && strncmp(at, row, len) == 0 && (row[len] == '\0' || row[len] == '.'))
            return true;
    }
    return false;
}

bool engine_options_want(const struct engine_options *options, const char *row)
{
    return options->rows == NULL || list_has(options->rows, row);
}

/* The first name of the list that no row has, with its length; NULL: each has one. */
static const char *rows_unknown(const char *rows, size_t *ret_len)
{
    char name[64];
    for (const char *at = rows;; at += *ret_len + 1) {
        bool known = false;
        *ret_len = strcspn(at, ",");
        snprintf(name, sizeof name, "%.*s", (int)*ret_len, at);
        for (size_t i = 0; i < KHO_COUNT_OF(known_rows); i++)
            known |= list_has(name, known_rows[i]);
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
    const char *unknown = options.rows != NULL ? rows_unknown(options.rows, &len) : NULL;
    if (unknown != NULL)
        return args_fail(error, ARGS_ERROR_MAX,
                         "--rows: there is no row '%.*s'; 'kho-bench help engine' lists them",
                         (int)kho_min(len, 100), unknown);
    *ret_options = options;
    return 0;
}
