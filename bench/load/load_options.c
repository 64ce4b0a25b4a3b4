/* load_options.c: the options of put, append, get and mixed, and the rules that span options. */
#include "bench/load/load_options.h"

#include <stdio.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/units.h>

#include "bench/cluster/collections.h"
#include "bench/cluster/local_cluster.h"
#include "bench/data/value.h"

#define COLLECTION_DEFAULT COLLECTIONS_PREFIX "load"

/* Masks that say which commands accept an option. */
enum {
    FOR_PUT = 1 << LOAD_PUT,
    FOR_APPEND = 1 << LOAD_APPEND,
    FOR_GET = 1 << LOAD_GET,
    FOR_MIXED = 1 << LOAD_MIXED,
    FOR_READING = FOR_GET | FOR_MIXED,
    FOR_KEYED = FOR_PUT | FOR_READING
};

/* Parses "300" or "100..4K" into value_min and value_max. The option's offset is 0, so
 * `ret_options` points to the whole struct instead of one member. */
static bool parse_value_sizes(const char *text, void *ret_options)
{
    struct load_options *o = ret_options;
    const char *dots = strstr(text, "..");
    size_t len = dots != NULL ? (size_t)(dots - text) : strlen(text);
    char low[UNITS_TEXT_SIZE];
    if (len >= sizeof low)
        return false;
    snprintf(low, sizeof low, "%.*s", (int)len, text);
    return units_parse_size(low, &o->value_min) &&
           units_parse_size(dots != NULL ? dots + 2 : low, &o->value_max) &&
           VALUE_MIN <= o->value_min && o->value_min <= o->value_max && o->value_max <= 16 << 20;
}

static bool parse_distribution(const char *text, void *ret_distribution)
{
    unsigned kind = 0;
    while (kind < KEY_CHOICE_KINDS && strcmp(text, key_choice_names[kind]) != 0)
        kind++;
    *(enum key_choice_kind *)ret_distribution = kind;
    return kind < KEY_CHOICE_KINDS;
}

static bool parse_compression(const char *text, void *ret_zstd)
{
    *(bool *)ret_zstd = strcmp(text, "zstd") == 0;
    return *(bool *)ret_zstd || strcmp(text, "lz4") == 0;
}

static bool parse_mix(const char *text, void *ret_mix)
{
    return (*(const struct ycsb_mix **)ret_mix = ycsb_find(text)) != NULL;
}

#define AT(member) offsetof(struct load_options, member)

static const struct arg option_table[] = {
    {"local", "N", ARG_COUNT, AT(local), 1, LOCAL_NODES_MAX,
     .help = "Number of local nodes to start (3 by default), even if KHO_CLUSTER is set."},
    {"shards", "N", ARG_COUNT, AT(shards), 1, 16, .help = "Shards per local node (1 by default)."},
    {"cluster", "LIST", ARG_TEXT, AT(cluster), 1,
     .help =
         "Load the running cluster at HOST:PORT,… instead of local nodes. Default: $KHO_CLUSTER, "
         "unless --local or another option for local nodes is given."},
    {"collection", "NAME", ARG_TEXT, AT(collection), 1, .default_text = COLLECTION_DEFAULT,
     .help = "Collection to create or, with --loaded, to reuse. The name must start with "
             "'" COLLECTIONS_PREFIX "'."},
    {"compression", "NAME", ARG_CUSTOM, AT(zstd), .default_text = "lz4", .parse = parse_compression,
     .help = "How compaction compresses the new collection: lz4 or zstd."},
    SECURE_OPTION(AT(security)),
    INSECURE_OPTION(AT(security)),
    AUDIT_OPTION(AT(security)),
    CERTS_OPTION(AT(security)),
    {"dir", "DIR", ARG_TEXT, AT(dir), 1,
     .help = "Parent of the local nodes' temporary directory. Default: $TMPDIR or /var/tmp."},
    {"keep", NULL, ARG_FLAG, AT(keep),
     .help = "Do not delete the collection (with --cluster) or the local nodes' data at the end."},
    {"memory", "SIZE", ARG_TEXT, AT(memory), 1,
     .help = "Memory limit of each local node. The default depends on the number of records per "
             "node. It is about 2G if three nodes may get new keys. All nodes together get at most "
             "three quarters of the machine's memory."},
    {"seconds", "TIME", ARG_SECONDS, AT(seconds), 0.05, 86400,
     .help = "Length of the measurement (5 s by default), or of each trial of --find-rate (2 s)."},
    {"warmup", "TIME", ARG_SECONDS, AT(warmup), 0, 3600, .default_text = "1s",
     .help = "Length of the warm-up before each measurement."},
    {"interval", "TIME", ARG_SECONDS, AT(interval), 0.1, 3600, .default_text = "1s",
     .help = "Time that each line of progress, and each point of a chart, covers."},
    {"workload", "A", ARG_CUSTOM, AT(mix), .default_text = "a", .parse = parse_mix,
     .variants = FOR_MIXED, .help = "YCSB workload, from a to f."},
    {"batch", "N", ARG_COUNT, AT(batch), 1, 65536,
     .help = "Records per call (256 by default, 1 for mixed). The library also combines small "
             "calls into larger network messages."},
    {"inflight", "N", ARG_COUNT, AT(inflight), 1, 65536,
     .help = "Calls in flight per client (8 by default, 64 for mixed). In an open loop this is an "
             "upper limit, and the default is 65,536 divided by --batch. With --percent it is "
             "1,024 divided by --batch, but at least 16."},
    {"rate", "R", ARG_REAL, AT(rate), 1, 1e9,
     .help = "Start calls on a schedule of R records per second in total (an open loop), instead "
             "of when earlier calls complete. Latency counts from the scheduled start of a call."},
    {"percent", "P", ARG_REAL, AT(percent), 1, 200,
     .help = "First measure the capacity with a closed loop, for at most 30 s after the warm-up. "
             "Then run like --rate at P % of it."},
    {"find-rate", "TARGET", ARG_CUSTOM, AT(target), .parse = latency_target_parse,
     .help = "Search for the highest --rate that meets a latency target such as 'p99<5ms'. The "
             "shell needs the quotes. A target limits p50, p90, p99, p99.9 or max to a time in us, "
             "ms or s."},
    {"fixed", NULL, ARG_FLAG, AT(fixed_intervals),
     .help =
         "In an open loop, start calls at equal intervals instead of random (Poisson) intervals."},
    {"clients", "N", ARG_COUNT, AT(clients), 1, 64, .default_text = "1",
     .help = "Client processes that share the work."},
    {"connect", "N", ARG_COUNT, AT(connect), 0, 10000,
     .help = "Throughout the measurement, let bursts of N further clients connect at once, get one "
             "key and close. They use only idle CPU time, and their latency is not measured."},
    {"records", "N", ARG_COUNT, AT(records), 0, 1e10, .variants = FOR_KEYED,
     .help =
         "For put, the number of keys to overwrite repeatedly (0 by default, which always writes "
         "new keys). For get and mixed, the number of records to load first (100,000 by default)."},
    {"loaded", NULL, ARG_FLAG, AT(loaded), .variants = FOR_KEYED,
     .help = "With --cluster, skip loading and use the records that an earlier run left with "
             "--keep. Pass the same --records, --value, --incompressible and --seed. The "
             "collection is not deleted."},
    {"first-key", "N", ARG_COUNT, AT(first_key), 0, 9e11, .variants = FOR_PUT,
     .help = "Number of the first new key (0 by default). With --loaded, this adds records to a "
             "collection whose keys have lower numbers."},
    {"conditional", NULL, ARG_FLAG, AT(conditional), .variants = FOR_PUT,
     .help =
         "Put a new key only if it is absent, and overwrite a key only if it has the version of "
         "its previous put. No two puts compete for a key."},
    {"distribution", "D", ARG_CUSTOM, AT(distribution), .parse = parse_distribution,
     .variants = FOR_KEYED,
     .help = "Key distribution: sequential (the default of put), uniform (the default of "
             "get), zipfian or latest. For mixed, the workload sets the default."},
    {"value", "SIZE", ARG_CUSTOM, 0, .default_text = "300", .parse = parse_value_sizes,
     .help = "Value size from 40 B to 16 MiB, or a uniformly distributed range such as 100..4K."},
    {"incompressible", NULL, ARG_FLAG, AT(incompressible),
     .help = "Use random bytes as values instead of compressible JSON records."},
    {"plain", NULL, ARG_FLAG, AT(no_compression),
     .help = "Disable the client's compression of individual values."},
    {"seed", "N", ARG_COUNT, AT(seed), 0, 1e18, .default_text = "1",
     .help = "Seed of the generated records and operations."},
    {"rows", NULL, ARG_FLAG, AT(rows), .help = "Print every row of the report before the summary."},
    {"html", "FILE", ARG_TEXT, AT(html), 1,
     .help = "Write a self-contained page to FILE, with charts of the rate and the latency."},
    {"json", "FILE", ARG_TEXT, AT(json), 1,
     .help = "Write the report as JSON to FILE, or to standard output if FILE is '-'."},
    {"histogram", "FILE", ARG_TEXT, AT(histogram), 1,
     .help =
         "Write the latency distribution to FILE, in microseconds and in HdrHistogram's format."},
    {.name = NULL},
};

static const char workload_notes[] =
    "YCSB workloads\n"
    "  a  50 % reads, 50 % updates, zipfian\n"
    "  b  95 % reads, 5 % updates, zipfian\n"
    "  c  only reads, zipfian\n"
    "  d  95 % reads of the latest records, 5 % inserts\n"
    "  e  95 % scans of 1 to 100 records, 5 % inserts\n"
    "  f  50 % reads, 50 % read-modify-writes\n"
    "A scan reads one page of a listing, in key hash order, from a random position.\n"
    "\nExamples\n"
    "  kho-bench mixed --workload b\n"
    "  kho-bench mixed --workload a --rate 5000 --seconds 30s\n"
    "  kho-bench mixed --percent 70 --seconds 30m --interval 1m\n";

static const char put_notes[] = "Examples\n"
                                "  kho-bench put --batch 256 --inflight 8\n"
                                "  kho-bench put --batch 1 --inflight 64 --value 4K\n"
                                "  kho-bench put --batch 1 --find-rate 'p99<5ms' --html put.html\n"
                                "  kho-bench put --conditional --records 200000\n";
static const char append_notes[] = "Example\n"
                                   "  kho-bench append --batch 256 --inflight 8\n";
static const char get_notes[] = "Examples\n"
                                "  kho-bench get --batch 256 --inflight 8\n"
                                "  kho-bench get --records 1000000 --distribution zipfian\n";

const struct args_command load_commands[LOAD_COMMANDS] = {
    [LOAD_PUT] = {"put",
                  "Writes records by key. A record is acknowledged when a majority of its replicas "
                  "has it on stable storage.",
                  option_table, put_notes, FOR_PUT},
    [LOAD_APPEND] = {"append", "Writes records under keys that the library generates.",
                     option_table, append_notes, FOR_APPEND},
    [LOAD_GET] = {"get", "Reads records by key from a majority of their replicas.", option_table,
                  get_notes, FOR_GET},
    [LOAD_MIXED] = {"mixed", "Reads and writes records according to a YCSB workload.", option_table,
                    workload_notes, FOR_MIXED},
};

const char *load_command_name(enum load_command command)
{
    return load_commands[command].name;
}

uint64_t load_capacity_calls(uint64_t batch)
{
    return kho_max(1024 / batch, 16);
}

static bool is_open_loop(const struct load_options *o)
{
    return o->rate > 0 || o->percent > 0 || o->target.name != NULL;
}

/* An option that only local nodes can follow must never lead to load on a real cluster. */
static bool wants_local_nodes(const struct load_options *o)
{
    return o->local != 0 || o->shards != 0 || o->dir != NULL || o->memory != NULL ||
           o->security.secure || o->security.insecure;
}

static void options_fill_defaults(struct load_options *o)
{
    bool mixed = o->command == LOAD_MIXED;
    if (o->cluster == NULL && o->local == 0)
        o->local = 3;
    if (o->shards == 0)
        o->shards = 1;
    if (o->seconds == 0)
        o->seconds = o->target.name != NULL ? 2 : 5;
    if (o->batch == 0)
        o->batch = mixed ? 1 : 256;
    /* A capacity holds only for the limit with which it was measured. With many more calls in
     * flight a client is slower, and may never recover from a backlog. */
    if (o->inflight == 0 && o->percent > 0)
        o->inflight = load_capacity_calls(o->batch);
    else if (o->inflight == 0 && is_open_loop(o))
        o->inflight = 65536 / o->batch;
    else if (o->inflight == 0)
        o->inflight = mixed ? 64 : 8;
    if (o->distribution == KEY_CHOICE_KINDS)
        o->distribution = mixed                    ? o->mix->distribution
                          : o->command == LOAD_GET ? KEY_CHOICE_UNIFORM
                                                   : KEY_CHOICE_SEQUENTIAL;
}

/* Checks the rules that involve several options. */
static int options_check(const struct load_options *o, char *why, size_t why_size)
{
    if (strncmp(o->collection, COLLECTIONS_PREFIX, strlen(COLLECTIONS_PREFIX)) != 0)
        return args_fail(
            why, why_size,
            "--collection '%s' is not allowed: to protect real data, benchmarks use only "
            "collections whose names start with '" COLLECTIONS_PREFIX "'",
            o->collection);
    if (o->cluster != NULL && o->local != 0)
        return args_fail(
            why, why_size,
            "--cluster uses a running cluster and --local starts a new one; use only one of them");
    if (o->cluster != NULL && o->shards > 1)
        return args_fail(why, why_size,
                         "--shards applies only to local nodes and cannot be used with --cluster");
    if (o->loaded && o->cluster == NULL)
        return args_fail(why, why_size,
                         "--loaded needs --cluster, because new local nodes have no records");
    if (o->first_key > 0 && o->records > 0)
        return args_fail(why, why_size, "--first-key numbers new keys, so omit --records");
    if (o->loaded && o->records == 0 && o->first_key == 0)
        return args_fail(why, why_size, "--loaded needs --records, the number of loaded records");
    if ((FOR_READING & 1u << o->command) != 0 && o->records == 0)
        return args_fail(why, why_size, "%s needs records to read; --records must be at least 1",
                         load_command_name(o->command));
    if (o->records > 0 && o->records < o->clients)
        return args_fail(why, why_size,
                         "--records must be at least as large as --clients, because each client "
                         "needs a record of its own");
    if (o->command == LOAD_PUT && o->records == 0 && o->distribution != KEY_CHOICE_KINDS)
        return args_fail(why, why_size,
                         "--distribution chooses among existing keys, so put needs --records");
    if ((o->rate > 0) + (o->percent > 0) + (o->target.name != NULL) > 1)
        return args_fail(
            why, why_size,
            "--rate, --percent and --find-rate each set the rate; use only one of them");
    if (o->html != NULL && strcmp(o->html, "-") == 0)
        return args_fail(why, why_size, "--html needs the name of a file, not '-'");
    if (o->fixed_intervals && !is_open_loop(o))
        return args_fail(why, why_size,
                         "--fixed needs --rate, --percent or --find-rate, because it sets how the "
                         "calls of an open loop are spaced");
    return 0;
}

/* Checks that every condition of --conditional will be true. The defaults must have been set. */
static int conditional_check(const struct load_options *o, char *why, size_t why_size)
{
    uint64_t records_min = o->clients * (o->batch * o->inflight + LOAD_GROUP_RECORDS);
    if (o->loaded || o->distribution != KEY_CHOICE_SEQUENTIAL)
        return args_fail(why, why_size,
                         "--conditional must know the version of each key, so it cannot be used "
                         "with --loaded or with a --distribution other than sequential");
    if (o->records > 0 && o->records < records_min)
        return args_fail(
            why, why_size,
            "--conditional needs more keys than puts in flight; --records must be 0 or "
            "at least %llu",
            (unsigned long long)records_min);
    return 0;
}

int load_options_parse(enum load_command command, int count, char *const *words,
                       struct load_options *ret_options, char *why, size_t why_size)
{
    /* 0 and KEY_CHOICE_KINDS mark the options that options_fill_defaults() sets if the user does
     * not. */
    struct load_options options = {.command = command,
                                   .records = (FOR_READING & 1u << command) != 0 ? 100000 : 0,
                                   .distribution = KEY_CHOICE_KINDS};
    if (args_parse(&load_commands[command], count, words, &options, why, why_size) != 0)
        return -1;
    if (options.cluster == NULL && !wants_local_nodes(&options))
        options.cluster = args_environment("KHO_CLUSTER");
    if (options_check(&options, why, why_size) != 0 ||
        security_check(&options.security, options.cluster, why, why_size) != 0)
        return -1;
    options_fill_defaults(&options);
    if (options.conditional && conditional_check(&options, why, why_size) != 0)
        return -1;
    *ret_options = options;
    return 0;
}
