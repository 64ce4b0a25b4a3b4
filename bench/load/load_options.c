/* load_options.c: the options of put, append, get and mixed, and the rules that span options. */
#include "bench/load/load_options.h"

#include <stdio.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/units.h>

#include "bench/cluster/collections.h"
#include "bench/data/value.h"

/* Parses "300" or "100..4K" into value_min and value_max. */
static bool parse_value_sizes(const char *text, struct load_options *o)
{
    const char *dots = strstr(text, "..");
    size_t len = dots != NULL ? (size_t)(dots - text) : strlen(text);
    char low[UNITS_TEXT_SIZE];
    if (len >= sizeof low)
        return false;
    snprintf(low, sizeof low, "%.*s", (int)len, text);
    return units_parse_size(low, &o->value_min) &&
           units_parse_size(dots != NULL ? dots + 2 : low, &o->value_max) &&
           VALUE_MIN <= o->value_min && o->value_min <= o->value_max &&
           o->value_max <= (o->objects ? LOAD_OBJECT_BYTES_MAX : KHO_VALUE_MAX);
}

static const struct option_spec common_options[] = {
    {"shards", "N", "Shards per local node (1 by default)."},
    {"collection", "NAME",
     "Collection to create or, with --loaded, to reuse. The name must start with "
     "'" COLLECTIONS_PREFIX "'. Default: bench.load."},
    {"compression", "NAME",
     "How compaction compresses the new collection: lz4 or zstd. Default: lz4."},
    {"memory", "SIZE",
     "Memory limit of each local node. The default depends on the number of records per node. It "
     "is about 2G if three nodes may get new keys. All nodes together get at most three quarters "
     "of the machine's memory."},
    {"seconds", "TIME",
     "Length of the measurement (5 s by default), or of each trial of --find-rate (2 s)."},
    {"warmup", "TIME", "Length of the warm-up before each measurement. Default: 1s."},
    {"interval", "TIME",
     "Time that each line of progress, and each point of a chart, covers. Default: 1s."},
    {"batch", "N",
     "Records per call (256 by default, 1 for mixed). The library also combines small calls into "
     "larger network messages."},
    {"inflight", "N",
     "Calls in flight per client (8 by default, 64 for mixed). In an open loop this is an upper "
     "limit, and the default is 65,536 divided by --batch. With --percent it is 1,024 divided by "
     "--batch, but at least 16."},
    {"rate", "R",
     "Start calls on a schedule of R records per second in total (an open loop), instead of when "
     "earlier calls complete. Latency counts from the scheduled start of a call."},
    {"percent", "P",
     "First measure the capacity with a closed loop, for at most 30 s after the warm-up. Then run "
     "like --rate at P % of it."},
    {"find-rate", "TARGET",
     "Search for the highest --rate that meets a latency target such as 'p99<5ms'. The shell needs "
     "the quotes. A target limits p50, p90, p99, p99.9 or max to a time in us, ms or s."},
    {"fixed", NULL,
     "In an open loop, start calls at equal intervals instead of random (Poisson) intervals."},
    {"clients", "N", "Client processes that share the work. Default: 1."},
    {"interface", "NAME",
     "How each client makes its measured calls: libuv (the default), blocking, or relay for a "
     "blocking client that shares a host relay. The last two need --inflight 1, and the clients' "
     "CPU time omits the relay's."},
    {"connect", "N",
     "Throughout the measurement, let bursts of N further clients connect at once, get one key and "
     "close. They use only idle CPU time, and their latency is not measured."},
    {"kill", NULL,
     "Kill one local node when the measurement begins. The longest latency then shows the pause. "
     "The nodes' CPU time and memory are not reported."},
    {"value", "SIZE",
     "Value size from 40 B to 16 MiB, or a uniformly distributed range such as 100..4K. Default: "
     "300. An object has up to 256 MiB, and 8 MiB by default."},
    {"pack", "N",
     "Make each value a pack of N events, of which each has a key of 16 bytes and --value bytes. "
     "The rates still count a pack as one record."},
    {"incompressible", NULL, "Use random bytes as values instead of compressible JSON records."},
    {"seed", "N", "Seed of the generated records and operations. Default: 1."},
    {"rows", NULL, "Print every row of the report before the summary."},
    {"html", "FILE",
     "Write a self-contained page to FILE, with charts of the rate and the latency. This needs "
     "gnuplot."},
    {"histogram", "FILE",
     "Write the latency distribution to FILE, in microseconds and in HdrHistogram's format."},
    DRIVER_CLUSTER_OPTIONS,
    {0},
};

const struct program load_program = {.name = "kho-bench", .globals = common_options};

static const char records_help[] = "Records to load first. Default: 100000, or 64 objects.";
static const char objects_help[] =
    "Use objects, which the library streams in chunks, instead of records. Each of the --clients "
    "has one in flight. The results count an object as one record.";
static const char loaded_help[] =
    "With --cluster, skip loading and use the records that an earlier run left with --keep. Pass "
    "the same --records, --value, --incompressible and --seed. With the uniform distribution, each "
    "such run draws other keys. The other distributions start at, or prefer, the same keys in "
    "every run. The collection keeps its audit setting, and is not deleted.";
static const char shared_help[] =
    "With --cluster, declare that other runs update the same records at the same time. Without "
    "this option, an acknowledged write counts as lost if another run's value replaces it. With "
    "it, the check misses an import or a restore of an earlier run's updates.";
static const char distribution_help[] =
    "Key distribution: sequential (the default of put), uniform (the default of get), zipfian, "
    "skewed or latest. For mixed, the workload sets the default. zipfian is YCSB's, which spreads "
    "ten billion ranks over the records. skewed has the same exponent of 0.99, but one rank per "
    "record.";

static const struct option_spec put_options[] = {
    {"records", "N", "Keys to overwrite repeatedly. By default, every put has a new key."},
    {"loaded", NULL, loaded_help},
    {"shared", NULL, shared_help},
    {"distribution", "D", distribution_help},
    {"objects", NULL, objects_help},
    {"first-key", "N",
     "Number of the first new key (0 by default). With --loaded, this adds records to a collection "
     "whose keys have lower numbers."},
    {"conditional", NULL,
     "Put a new key only if it is absent, and overwrite a key only if it has the version of its "
     "previous put. No two puts compete for a key. The clients keep 24 bytes per overwritten key, "
     "so --records is limited to 40 million."},
    {0},
};

static const struct option_spec get_options[] = {
    {"objects", NULL, objects_help},
    {"records", "N", records_help},
    {"loaded", NULL, loaded_help},
    {"distribution", "D", distribution_help},
    {0},
};

static const struct option_spec mixed_options[] = {
    {"workload", "A", "YCSB workload, from a to f. Default: a."},
    {"records", "N", records_help},
    {"loaded", NULL, loaded_help},
    {"shared", NULL, shared_help},
    {"distribution", "D", distribution_help},
    {0},
};

const struct command load_commands[LOAD_COMMANDS] = {
    [LOAD_PUT] =
        {"put", "[OPTION...]", "Write records under keys that the benchmark chooses.",
         .details =
             "A record is acknowledged when a majority of its replicas has it on stable storage.",
         .examples = "kho-bench put --batch 256 --inflight 8\n"
                     "kho-bench put --batch 1 --inflight 64 --value 4K\n"
                     "kho-bench put --batch 1 --find-rate 'p99<5ms' --html put.html\n"
                     "kho-bench put --conditional --records 200000\n"
                     "kho-bench put --objects --value 64M --clients 4 --incompressible",
         .options = put_options},
    [LOAD_APPEND] = {"append", "[OPTION...]",
                     "Write records under keys that the library generates.",
                     .examples = "kho-bench append --batch 256 --inflight 8"},
    [LOAD_GET] = {"get", "[OPTION...]", "Read records by key from a majority of their replicas.",
                  .examples = "kho-bench get --batch 256 --inflight 8\n"
                              "kho-bench get --records 1000000 --distribution zipfian\n"
                              "kho-bench get --objects --value 1M --records 500 --clients 8",
                  .options = get_options},
    [LOAD_MIXED] =
        {"mixed", "[OPTION...]", "Read and write records according to a YCSB workload.",
         .details =
             "a\t50 % reads, 50 % updates, zipfian\n"
             "b\t95 % reads, 5 % updates, zipfian\n"
             "c\tonly reads, zipfian\n"
             "d\t95 % reads of the latest records, 5 % inserts\n"
             "e\t95 % scans of 1 to 100 records, 5 % inserts\n"
             "f\t50 % reads, 50 % read-modify-writes\n\n"
             "A scan reads one page of a listing, in key hash order, from a random position.",
         .examples = "kho-bench mixed --workload b\n"
                     "kho-bench mixed --workload a --rate 5000 --seconds 30s\n"
                     "kho-bench mixed --percent 70 --seconds 30m --interval 1m",
         .options = mixed_options},
};

uint64_t load_capacity_calls(uint64_t batch)
{
    return kho_max(1024 / batch, 16);
}

static bool is_open_loop(const struct load_options *o)
{
    return o->rate > 0 || o->percent > 0 || o->target.name != NULL;
}

static void options_fill_defaults(struct load_options *o)
{
    bool mixed = o->command == LOAD_MIXED;
    if (o->seconds == 0)
        o->seconds = o->target.name != NULL ? 2 : 5;
    if (o->batch == 0)
        o->batch = mixed ? 1 : 256;
    /* --percent keeps as many calls in flight as the measurement of the capacity did. With many
     * more, a client is slower, and may never recover from a backlog. */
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
static bool options_check(const struct args *args, const struct load_options *o)
{
    if (strncmp(o->collection, COLLECTIONS_PREFIX, strlen(COLLECTIONS_PREFIX)) != 0)
        return args_fail(
            args,
            "--collection '%s' is not allowed: to protect real data, benchmarks use only "
            "collections whose names start with '" COLLECTIONS_PREFIX "'",
            o->collection);

    if (o->loaded && o->driver.cluster == NULL)
        return args_fail(args, "--loaded needs --cluster, because new local nodes have no records");
    if (o->shared && o->driver.cluster == NULL)
        return args_fail(args,
                         "--shared needs --cluster, because no other run uses new local nodes");
    if (o->kill && o->driver.local < 3)
        return args_fail(args, "--kill needs at least 3 local nodes, and never kills a node of "
                               "a running cluster; pass --local 3");

    if (o->first_key > 0 && o->records > 0)
        return args_fail(args, "--first-key numbers new keys, so omit --records");
    if (o->loaded && o->records == 0 && o->first_key == 0)
        return args_fail(args, "--loaded needs --records, the number of loaded records");
    if (load_reads_records(o) && o->records == 0)
        return args_fail(args, "%s needs records to read; --records must be at least 1",
                         args->command->words);
    if (o->records > 0 && o->records < o->clients)
        return args_fail(args,
                         "--records must be at least as large as --clients, because each client "
                         "needs a record of its own");
    if (o->command == LOAD_PUT && o->records == 0 && o->distribution != KEY_CHOICE_KINDS)
        return args_fail(args,
                         "--distribution chooses among existing keys, so put needs --records");

    if ((o->rate > 0) + (o->percent > 0) + (o->target.name != NULL) > 1)
        return args_fail(
            args, "--rate, --percent and --find-rate each set the rate; use only one of them");
    if (o->interface != INTERFACE_LIBUV &&
        (o->inflight != 1 || is_open_loop(o) || o->command == LOAD_MIXED))
        return args_fail(args,
                         "a blocking client makes one call after the other, so this "
                         "--interface needs put, append or get with --inflight 1, and no rate");
    if (o->fixed_intervals && !is_open_loop(o))
        return args_fail(args,
                         "--fixed needs --rate, --percent or --find-rate, because it sets how the "
                         "calls of an open loop are spaced");
    return true;
}

/* Rejects options with which a put of --conditional could fail. `o` must have its defaults set. */
static bool conditional_check(const struct args *args, const struct load_options *o)
{
    uint64_t records_min = o->clients * (o->batch * o->inflight + LOAD_GROUP_RECORDS);
    if (o->loaded || o->distribution != KEY_CHOICE_SEQUENTIAL)
        return args_fail(args,
                         "--conditional must know the version of each key, so it cannot be used "
                         "with --loaded or with a --distribution other than sequential");
    if (o->records > 0 && o->records < records_min)
        return args_fail(
            args,
            "--conditional needs more keys than puts in flight; --records must be 0 or "
            "at least %llu",
            (unsigned long long)records_min);
    if (o->records > LOAD_CONDITIONAL_RECORDS_MAX)
        return args_fail(args,
                         "--conditional keeps the version of each overwritten key in memory, so "
                         "--records must be at most %d; omit --records to put only new keys",
                         LOAD_CONDITIONAL_RECORDS_MAX);
    return true;
}

/* Rejects the options that do not apply to objects, and selects how they are written and read. */
static bool objects_read(const struct args *args, struct load_options *o)
{
    if (!o->objects)
        return true;
    if (o->batch > 1 || o->inflight > 1 || is_open_loop(o) ||
        (o->interface == INTERFACE_LIBUV && args_flag(args, "interface")))
        return args_fail(args,
                         "with --objects, each client makes one blocking call after the other; "
                         "set the load with --clients, and not with --batch, --inflight, a "
                         "rate or --interface libuv");
    if (o->command == LOAD_PUT && (o->records > 0 || o->conditional))
        return args_fail(
            args, "put --objects writes each name once, so omit --records and --conditional");
    if (args_flag(args, "pack"))
        return args_fail(args, "a pack is a record, so --objects cannot be used with --pack");

    o->batch = o->inflight = 1;
    if (o->interface == INTERFACE_LIBUV)
        o->interface = INTERFACE_BLOCKING;
    return true;
}

static bool numbers_read(const struct args *args, struct load_options *o)
{
    return options_seconds(args, "seconds", 0.05, 86400, &o->seconds) &&
           options_seconds(args, "warmup", 0, 3600, &o->warmup) &&
           options_seconds(args, "interval", 0.1, 3600, &o->interval) &&
           args_number(args, "batch", 1, KHO_BATCH_MAX, &o->batch) &&
           args_number(args, "inflight", 1, 65536, &o->inflight) &&
           options_real(args, "rate", 1, 1e9, &o->rate) &&
           options_real(args, "percent", 1, 200, &o->percent) &&
           args_number(args, "clients", 1, 64, &o->clients) &&
           args_number(args, "connect", 0, 10000, &o->connect) &&
           args_number(args, "records", 0, 10000000000, &o->records) &&
           args_number(args, "first-key", 0, 900000000000, &o->first_key) &&
           args_number(args, "seed", 0, 1000000000000000000, &o->seed);
}

static const char *text_or(const struct args *args, const char *name, const char *otherwise)
{
    return args_flag(args, name) ? args_text(args, name) : otherwise;
}

static bool texts_read(const struct args *args, struct load_options *o)
{
    static const char *const codecs[] = {"lz4", "zstd", NULL};
    static const char *const interfaces[] = {"libuv", "blocking", "relay", NULL};
    const char *value = text_or(args, "value", o->objects ? "8M" : "300");
    const char *target = args_text(args, "find-rate");
    uint64_t codec = 0, interface = INTERFACE_LIBUV, distribution = KEY_CHOICE_KINDS;
    if (!args_choice(args, "compression", codecs, &codec) ||
        !args_choice(args, "interface", interfaces, &interface) ||
        !args_choice(args, "distribution", key_choice_names, &distribution))
        return false;
    o->zstd = codec == 1;
    o->interface = (enum load_interface)interface;
    o->distribution = (enum key_choice_kind)distribution;
    o->mix = ycsb_find(text_or(args, "workload", "a"));
    if (o->mix == NULL)
        return args_fail(args, "--workload takes a to f, not '%s'", args_text(args, "workload"));
    if (!parse_value_sizes(value, o))
        return args_fail(
            args, "--value takes a size from 40 B to %s, or a range such as 100..4K, not '%s'",
            o->objects ? "256 MiB" : "16 MiB", value);
    if (target != NULL && !latency_target_parse(target, &o->target))
        return args_fail(args, "--find-rate takes a target such as 'p99<5ms', not '%s'", target);
    return true;
}

/* Reads --pack. `o` must have the size of an event's value, and gets that of a whole pack. */
static bool pack_read(const struct args *args, struct load_options *o)
{
    if (!args_flag(args, "pack"))
        return true;
    if (o->value_min < o->value_max)
        return args_fail(args, "--pack needs events of one size; give --value without a range");

    const uint64_t event_bytes = VALUE_KEY + o->value_max;
    if (event_bytes > KHO_VALUE_MAX)
        return args_fail(args, "an event and its key exceed the 16 MiB of a pack; lower --value");
    if (!args_number(args, "pack", 1, KHO_VALUE_MAX / event_bytes, &o->pack))
        return false;
    o->value_min = o->value_max = o->pack * event_bytes;
    return true;
}

bool load_options_read(const struct args *args, struct load_options *ret_options)
{
    /* options_fill_defaults() later sets the options that are still 0 or KEY_CHOICE_KINDS. */
    struct load_options o = {.command = (enum load_command)(args->command - load_commands),
                             .warmup = 1,
                             .interval = 1,
                             .clients = 1,
                             .seed = 1,
                             .collection = text_or(args, "collection", COLLECTIONS_PREFIX "load"),
                             .histogram = args_text(args, "histogram"),
                             .fixed_intervals = args_flag(args, "fixed"),
                             .loaded = args_flag(args, "loaded"),
                             .shared = args_flag(args, "shared"),
                             .conditional = args_flag(args, "conditional"),
                             .kill = args_flag(args, "kill"),
                             .incompressible = args_flag(args, "incompressible"),
                             .objects = args_flag(args, "objects"),
                             .rows = args_flag(args, "rows")};
    if (load_reads_records(&o))
        o.records = o.objects ? 64 : 100000;

    if (!driver_options_read(args, &o.driver) || !numbers_read(args, &o) || !texts_read(args, &o) ||
        !objects_read(args, &o) || !pack_read(args, &o) || !options_check(args, &o))
        return false;

    options_fill_defaults(&o);
    if (o.conditional && !conditional_check(args, &o))
        return false;
    *ret_options = o;
    return true;
}
