/* options.c: the options of kho-node, and the settings of a shard that follow from them.
 *
 * A table per command gives each option's name, help, type, range and destination. The command line
 * overrides the configuration file (program/config.h), which overrides the environment. */
#include "node/daemon/options.h"

#include <assert.h>
#include <unistd.h>

#include <internal/base/address.h>
#include <internal/base/hash.h>
#include <internal/base/quantities.h>
#include <internal/base/resources.h>
#include <internal/base/units.h>
#include <internal/program/config.h>
#include <internal/program/help.h>
#include <internal/program/logger.h>

#include "node/daemon/capacity.h"
#include "node/io/datadir.h"
#include "node/io/loop.h"
#include "node/io/sockets.h"
#include "node/shard.h"

enum kind {
    KIND_TEXT,
    KIND_ADDRESS,
    KIND_SIZE,
    KIND_NUMBER,
    KIND_DURATION,
    KIND_SWITCH,
    KIND_LEVEL,
    KIND_FORMAT,
    KIND_ENGINE
};

/* Where an option may be given, and whether a reload can change it. */
enum scope { COMMAND_LINE, FILE_AT_START, FILE_RELOADED };

/* The allowed values of --log-format, --io-engine and --log-level. */
static const char *const formats[] = {[LOGGER_TEXT] = "text", [LOGGER_JSON] = "json", NULL};
static const char *const engines[] = {
    [IO_ENGINE_AUTO] = "auto", [IO_ENGINE_URING] = "uring", [IO_ENGINE_POSIX] = "posix", NULL};
static const char *const *const choices[] = {
    [KIND_LEVEL] = logger_levels, [KIND_FORMAT] = formats, [KIND_ENGINE] = engines};

struct spec {
    struct option_spec option;
    enum kind kind;
    enum scope scope;
    size_t offset;
    /* The range of a number or choice; for text, the minimum length and the buffer size. */
    uint64_t min, max;
};

/* The memory that the driver needs per shard, for its receive buffer and its I/O engine. */
#define DRIVER_BYTES ((uint64_t)2 << 20)
/* The least memory with which the core of a shard works. */
#define CORE_BYTES_MIN (64 * MIB)
/* The extra memory that a secured shard needs, for its audit log and for encryption. */
#define SECURED_BYTES (SHARD_AUDIT_MEMORY + 2 * MIB)
#define FIELD(member) offsetof(struct options, member)

/* clang-format off */
static const struct spec check_specs[] = {
    {{"config-only", NULL,
      "Check only the options, the configuration file, the certificate and the source of the "
      "master keys."},
     KIND_SWITCH, COMMAND_LINE, FIELD(config_only), 0, 1},
    {{"json", NULL, "Print the results as one JSON object."},
     KIND_SWITCH, COMMAND_LINE, FIELD(json), 0, 1},
};

static const struct spec init_specs[] = {
    {{"segment-size", "SIZE",
      "Size of a segment file: 32M to 256M, a multiple of 1M. Default: 256M, or less if the "
      "volume is small."},
     KIND_SIZE, COMMAND_LINE, FIELD(segment_bytes), 32 * MIB, 256 * MIB},
    {{"shards", "N",
      "Number of shards, 1 to 256. It cannot be changed later. Each shard has its own thread and "
      "log. Use the fewest that hold the node's keys, because each further one makes calls "
      "costlier: one per 100 million keys, rounded up to a power of two, and at most one per CPU "
      "core. Default: 1."},
     KIND_NUMBER, COMMAND_LINE, FIELD(shards), 1, DATADIR_SHARDS_MAX},
    {{"key-file", "FILE",
      "Create an encrypted directory, which then never starts without its master key; see run."},
     KIND_TEXT, COMMAND_LINE, FIELD(key_file), 1, OPTIONS_PATH_MAX},
    {{"key-credential", "NAME", "The same, with the key from a systemd credential."},
     KIND_TEXT, COMMAND_LINE, FIELD(key_credential), 1, OPTIONS_NAME_MAX},
    {{"key-command", "CMD", "The same, with the key from a command."},
     KIND_TEXT, COMMAND_LINE, FIELD(key_command), 1, OPTIONS_PATH_MAX},
    {{"json", NULL,
      "Print the result or the error as one JSON object, with a stable \"code\" such as OK, "
      "EUSAGE or EEXIST."},
     KIND_SWITCH, COMMAND_LINE, FIELD(json), 0, 1},
    {{"data", "DIR", "Another way to give the data directory."},
     KIND_TEXT, COMMAND_LINE, FIELD(data), 1, OPTIONS_PATH_MAX},
};

static const struct spec run_specs[] = {
    {{"init", NULL, "If DIR does not exist, first create it as init does."},
     KIND_SWITCH, COMMAND_LINE, FIELD(init), 0, 1},
    {{"data", "DIR", "Another way to give the data directory."},
     KIND_TEXT, FILE_AT_START, FIELD(data), 1, OPTIONS_PATH_MAX},
    {{"listen", "HOST:PORT",
      "Address to listen on. The port defaults to 7700; port 0 selects a free one and logs it. "
      "Default: 127.0.0.1:7700."},
     KIND_ADDRESS, FILE_AT_START, FIELD(listen), 1, KHO_ADDRESS_SIZE},
    {{"machine", "NAME",
      "A name that all nodes of this machine share, so that they hold different records. Set it "
      "in containers and cloned images. Default: KHO_MACHINE, or the contents of /etc/machine-id."},
     KIND_TEXT, FILE_AT_START, FIELD(machine), 1, OPTIONS_NAME_MAX},
    {{"certs", "DIR",
      "Serve mutual TLS 1.3 with the files cert.pem, key.pem and ca.pem in DIR. The certificate "
      "must have the role node. The files are reloaded when they change and on SIGHUP. The node "
      "is then secured, and also needs a master key."},
     KIND_TEXT, FILE_AT_START, FIELD(certs), 1, OPTIONS_PATH_MAX},
    {{"insecure", NULL,
      "Without --certs, allow an address other than loopback. Anyone who can connect can then "
      "read, change and delete all records."},
     KIND_SWITCH, FILE_AT_START, FIELD(insecure), 0, 1},
    {{"key-file", "FILE",
      "Encrypt all data with the master keys in FILE, which 'kho key add' creates. Each line is "
      "a key of 64 hex digits. The first is current, and the others only open older files. Keep "
      "FILE on another disk than DIR."},
     KIND_TEXT, FILE_AT_START, FIELD(key_file), 1, OPTIONS_PATH_MAX},
    {{"key-credential", "NAME", "Read the master keys from this systemd credential."},
     KIND_TEXT, FILE_AT_START, FIELD(key_credential), 1, OPTIONS_NAME_MAX},
    {{"key-command", "CMD",
      "Read the master keys from the output of this shell command, which must succeed within 30 "
      "s."},
     KIND_TEXT, FILE_AT_START, FIELD(key_command), 1, OPTIONS_PATH_MAX},
    {{"shards", "N", "Refuse to start unless DIR has N shards."},
     KIND_NUMBER, FILE_AT_START, FIELD(shards), 1, DATADIR_SHARDS_MAX},
    {{"memory", "SIZE",
      "Memory limit for index, cache and buffers, divided among the shards; at least 80M per "
      "shard, or 109M with --certs. At the limit, new keys are refused. Default: 1G, but at "
      "most three quarters of the memory of the machine or container, if the shards fit."},
     KIND_SIZE, FILE_AT_START, FIELD(memory_bytes), 64 * MIB, 16384 * GIB},
    {{"connections", "N",
      "Clients served at once, 1 to 16384, plus 64 more for admins. At the limit, idle clients "
      "are disconnected and active ones are served in rotation. Default: 4096, or down to 256 "
      "with less than 105M of memory per shard (2G with --certs)."},
     KIND_NUMBER, FILE_AT_START, FIELD(connections), 1, 16384},
    {{"reserve", "SIZE",
      "Refuse puts if less disk space is free than this, or than 1/32 of the log, and compaction "
      "cannot free enough. Repairs continue down to half of SIZE, and deletes for longer. "
      "Default: 1G."},
     KIND_SIZE, FILE_RELOADED, FIELD(reserve_bytes), 0, 16384 * GIB},
    {{"compact-rate", "SIZE",
      "Bytes per second that compaction reads to reclaim disk space. It starts once half of the "
      "data in full segments is obsolete. The rate rises if space is short or writes outpace it. "
      "It falls to 1/16 while clients are active but write little. 0 disables compaction. "
      "Default: 64M."},
     KIND_SIZE, FILE_RELOADED, FIELD(compact_rate), 0, 16 * GIB},
    {{"recluster-rate", "SIZE",
      "Bytes per second that an idle node reads plus writes to sort records by partition and "
      "collection; a quarter under light load. Listings, repairs and erasures then read much "
      "less, but each record is written once more. 0 disables reclustering. Default: 8M."},
     KIND_SIZE, FILE_RELOADED, FIELD(recluster_rate), 0, 16 * GIB},
    {{"scrub-days", "N",
      "Read all data and verify its checksums every N days, 0 to 3650. 0 disables the scrub. "
      "Default: 14, which takes 16 MiB/s for 20 TB."},
     KIND_NUMBER, FILE_RELOADED, FIELD(scrub_days), 0, 3650},
    {{"audit-max", "SIZE",
      "Disk space for the audit log of a secured cluster, divided among the shards; each gets at "
      "least 1M. If the log is full of entries that an auditor has yet to collect, audited "
      "requests are refused. Default: 4G."},
     KIND_SIZE, FILE_RELOADED, FIELD(audit_bytes_max), MIB, 16384 * GIB},
    {{"erasure-period", "TIME",
      "Shortest time between two recompactions of a shard's data for erasures, up to 48h. Default: "
      "24h."},
     KIND_DURATION, FILE_RELOADED, FIELD(erasure_period_ms), 0, 2 * DAY_MS},
        {{"io-engine", "ENGINE",
      "uring, posix or auto. posix needs no io_uring, and is equally durable but slower. auto "
      "uses it, with a warning, if io_uring cannot be set up. Default: auto."},
     KIND_ENGINE, FILE_AT_START, FIELD(io_engine), IO_ENGINE_AUTO, IO_ENGINE_POSIX},
    {{"busy-poll-us", "N",
      "Poll for up to N microseconds before sleeping, 0 to 1000. This lowers the latency of "
      "single requests and uses more CPU. If other programs need that CPU, a shard with many "
      "clients serves their requests in groups instead. 0 disables both. Only uring polls. "
      "Default: 50, or 0 under a CPU quota."},
     KIND_NUMBER, FILE_AT_START, FIELD(busy_poll_us), 0, 1000},
    {{"log-level", "LEVEL", "info, warning or error. Default: info."},
     KIND_LEVEL, FILE_RELOADED, FIELD(log_level), LEVEL_INFO, LEVEL_ERROR},
    {{"log-format", "FORMAT",
      "text, or json for one object per line, with \"time\", \"level\" and \"message\". Default: "
      "text."},
     KIND_FORMAT, FILE_RELOADED, FIELD(log_format), LOGGER_TEXT, LOGGER_JSON},
    {{"config", "FILE",
      "Read \"name = value\" lines from FILE. The names are those above without the leading "
      "dashes; switches take yes or no. The command line overrides the file."},
     KIND_TEXT, COMMAND_LINE, FIELD(config), 1, OPTIONS_PATH_MAX},
};
/* clang-format on */

static const struct {
    const char *name;
    const struct spec *specs;
    size_t count;
} commands[] = {
    [COMMAND_CHECK] = {"check", check_specs, KHO_COUNT_OF(check_specs)},
    [COMMAND_INIT] = {"init", init_specs, KHO_COUNT_OF(init_specs)},
    [COMMAND_RUN] = {"run", run_specs, KHO_COUNT_OF(run_specs)},
};
static_assert(KHO_COUNT_OF(run_specs) + KHO_COUNT_OF(check_specs) < ARGS_OPTIONS_MAX,
              "ARGS_OPTIONS_MAX is too small");

void options_print_help(enum node_command command)
{
    for (size_t i = 0; i < commands[command].count; i++)
        help_print_option(&commands[command].specs[i].option);
}

/* Returns option number `index` among all that a command accepts, or NULL. */
static const struct spec *spec_at(enum node_command command, size_t index)
{
    if (index < commands[command].count)
        return &commands[command].specs[index];
    index -= commands[command].count;
    return command == COMMAND_CHECK && index < KHO_COUNT_OF(run_specs) ? &run_specs[index] : NULL;
}

static bool text_store(const struct args *args, const struct spec *spec, char *to)
{
    const char *name = spec->option.name, *text = args_text(args, name);
    struct address address;

    /* The data directory can also be given as the positional argument. */
    if (spec->offset == FIELD(data) && args->word_count > 0)
        text = args->words[0];
    if (text == NULL)
        return true;

    const char *problem = spec->kind == KIND_ADDRESS ? address_parse_listen(text, &address) : NULL;
    if (problem != NULL)
        return args_fail(args, "%s takes HOST:PORT or HOST, not '%.200s' (%s)",
                         args_source(args, name), text, problem);

    size_t len = strlen(text);
    if (len < spec->min || len >= spec->max)
        return args_fail(args, "%s takes a string of 1 to %llu bytes, not of %zu",
                         args_source(args, name), (unsigned long long)spec->max - 1, len);
    memcpy(to, text, len + 1);
    return true;
}

static bool option_store(const struct args *args, const struct spec *spec, struct options *options)
{
    const char *name = spec->option.name;
    void *to = (char *)options + spec->offset;
    switch (spec->kind) {
    case KIND_TEXT:
    case KIND_ADDRESS:
        return text_store(args, spec, to);
    case KIND_SIZE:
        return args_size_within(args, name, spec->min, spec->max, to);
    case KIND_NUMBER:
        return args_number(args, name, spec->min, spec->max, to);
    case KIND_DURATION:
        return args_duration_within(args, name, spec->min, spec->max, to);
    case KIND_SWITCH:
        *(uint64_t *)to = args_flag(args, name);
        return true;
    case KIND_LEVEL:
    case KIND_FORMAT:
    case KIND_ENGINE:
        return args_choice(args, name, choices[spec->kind], to);
    }
    return false;
}

/* Stores every valid option. Returns false if there is an invalid one. */
static bool options_store(const struct args *args, enum node_command command,
                          struct options *options)
{
    bool good = true;
    for (size_t i = 0; spec_at(command, i) != NULL; i++)
        good &= option_store(args, spec_at(command, i), options);
    options->help = args_flag(args, "help");
    return good;
}

static bool command_line_read(struct args *args, int argc, char **argv)
{
    if (!args_parse_argv(args, argc, argv, 1))
        return false;
    const char *data = args_text(args, "data");
    if (args->word_count + (data != NULL) > 1)
        return args_fail(args,
                         "unexpected argument '%.200s': the data directory is already '%.200s'",
                         args->words[args->word_count - 1], data != NULL ? data : args->words[0]);
    /* The environment variables apply even if another program starts the node. */
    return args_add_default(args, "machine", args_environment("KHO_MACHINE"), "KHO_MACHINE") &&
           args_add_default(args, "io-engine", args_environment("KHO_IO_ENGINE"), "KHO_IO_ENGINE");
}

/* Reads the command line and the configuration file into `options`. Returns false if the command
 * line is invalid. An invalid file still gives true. In both cases, `error` has the reason. */
static bool options_read(enum node_command command, int argc, char **argv, struct options *options,
                         char *error)
{
    static const struct option_spec globals[] = {{"help", NULL, NULL}, {NULL, NULL, NULL}};
    static const struct program program = {.name = "kho-node", .globals = globals};

    /* The shared parser needs a plain table of the options, and the names of those that a file must
     * not set. */
    struct option_spec accepted[ARGS_OPTIONS_MAX] = {{NULL, NULL, NULL}};
    const char *not_in_file[ARGS_OPTIONS_MAX] = {"help"};
    for (size_t i = 0, count = 1; spec_at(command, i) != NULL; i++) {
        accepted[i] = spec_at(command, i)->option;
        if (spec_at(command, i)->scope == COMMAND_LINE)
            not_in_file[count++] = accepted[i].name;
    }

    const struct config_format format = {
        .section = "node", .command_line_only = not_in_file, .remedy = "correct --config"};
    const struct command description = {.words = commands[command].name, .options = accepted};
    struct args args = {.program = &program, .command = &description, .error = error};

    error[0] = '\0';
    bool good = command_line_read(&args, argc, argv) && options_store(&args, command, options);

    /* The command line had to be stored first, because it names the file. The file's lines become
     * defaults, so storing the options again lets the command line override them. */
    if (good && !options->help && options->config[0] != '\0') {
        bool data_is_given = options->data[0] != '\0';
        config_read(&args, options->config, &format);
        options_store(&args, command, options);

        /* The check command warns if the file and the command line name different directories. */
        const struct args_default *data = args_default(&args, "data");
        if (data_is_given && data != NULL && data->text != NULL)
            snprintf(options->data_in_file, sizeof options->data_in_file, "%s", data->text);
    }

    args_fini(&args);
    return good;
}

/* Returns the memory budget of one shard's core: its part of --memory, less an allowance for the
 * allocator's overhead and the driver. */
static uint64_t shard_memory(const struct options *options, uint32_t shards)
{
    uint64_t part = options_memory(options, shards) / shards;
    return part - kho_min(part, part / 16 + DRIVER_BYTES);
}

/* Returns --connections, or its default. The connection table is part of a shard's memory, of which
 * the shard needs 64 MiB for other things. The default is one client per 8 KiB of the remainder,
 * but at least 256 and at most 4,096. With TLS, it is as many clients as fit into an eighth of the
 * remainder. */
static uint32_t clients_wanted(const struct options *options, uint32_t shards)
{
    if (options->connections != 0)
        return (uint32_t)options->connections;
    uint64_t memory = shard_memory(options, shards);
    uint64_t extra = memory - kho_min(memory, CORE_BYTES_MIN);
    uint64_t per_client = options->certs[0] != '\0' ? 8 * SOCKETS_TLS_CONNECTION_BYTES : 8 << 10;
    return (uint32_t)kho_min(kho_max(extra / per_client, 256), 4096);
}

/* Returns the memory that one shard sets aside for TLS with `connections` connections. */
static uint64_t tls_memory(const struct options *options, uint64_t connections)
{
    if (options->certs[0] == '\0')
        return 0;
    return SOCKETS_TLS_SHARD_BYTES + connections * SOCKETS_TLS_CONNECTION_BYTES;
}

bool options_allow_remote(const struct options *options)
{
    return options->certs[0] != '\0' || options->insecure != 0;
}

static int key_sources(const struct options *options)
{
    return (options->key_file[0] != '\0') + (options->key_credential[0] != '\0') +
           (options->key_command[0] != '\0');
}

bool options_encrypted(const struct options *options)
{
    return key_sources(options) > 0;
}

static bool keys_valid(const struct options *options, char *error)
{
    if (key_sources(options) <= 1)
        return true;
    snprintf(error, OPTIONS_ERROR_MAX,
             "give only one of --key-file, --key-credential and --key-command");
    return false;
}

/* Returns true if the node is either secured (a certificate and a master key) or has neither. */
static bool security_valid(const struct options *options, char *error)
{
    bool certs = options->certs[0] != '\0';
    if (certs && !options_encrypted(options))
        snprintf(error, OPTIONS_ERROR_MAX,
                 "a node with --certs needs a master key; create one with 'kho key add FILE', and "
                 "give it with --key-file, --key-credential or --key-command");
    else if (!certs && options_encrypted(options))
        snprintf(error, OPTIONS_ERROR_MAX,
                 "a node with a master key needs a certificate; give it with --certs DIR");
    else if (certs && options->insecure)
        snprintf(error, OPTIONS_ERROR_MAX,
                 "a node with --certs never accepts plaintext; remove --insecure");
    else
        return keys_valid(options, error);
    return false;
}

struct shard_tuning options_tuning(const struct options *options, uint32_t shards)
{
    /* The shards share the disk, so the rates and the audit log are divided among them. */
    return (struct shard_tuning){.reserve_bytes = options->reserve_bytes,
                                 .compact_rate = (options->compact_rate + shards - 1) / shards,
                                 .recluster_rate = (options->recluster_rate + shards - 1) / shards,
                                 .scrub_ms = options->scrub_days * DAY_MS,
                                 .audit_bytes_max = kho_max(options->audit_bytes_max / shards, MIB),
                                 .erasure_period_ms = options->erasure_period_ms};
}

/* Returns the id of the node's machine, or 0 if that is unknown, as in most containers. */
static uint64_t machine_of(const struct options *options)
{
    if (options->machine[0] != '\0')
        return machine_id(options->machine);
    char name[33];
    FILE *file = fopen("/etc/machine-id", "re");
    if (file == NULL)
        return 0;
    bool valid = fscanf(file, "%32[0-9a-f]", name) == 1;
    fclose(file);
    return valid ? machine_id(name) : 0;
}

void options_shard(const struct options *options, uint32_t shards, struct shard_options *ret_shard,
                   char *ret_warning)
{
    struct shard_tuning tuning = options_tuning(options, shards);
    ret_warning[0] = '\0';
    shard_options_init(ret_shard);
    ret_shard->shard_count = shards;
    ret_shard->machine = machine_of(options);

    ret_shard->clients_max = capacity_clients(clients_wanted(options, shards), shards, ret_warning);
    ret_shard->connections_max = ret_shard->clients_max + CAPACITY_ADMIN_CONNECTIONS;

    /* The driver allocates the memory for TLS, so the core's budget must leave room for it. */
    uint64_t memory = shard_memory(options, shards);
    ret_shard->memory_max =
        memory - kho_min(memory, tls_memory(options, ret_shard->connections_max));

    /* capacity_clients() has raised the limit of open files, so it is read only now. */
    ret_shard->files_max = (uint32_t)kho_min((uint64_t)sysconf(_SC_OPEN_MAX) / shards, UINT32_MAX);

    ret_shard->reserve_bytes = tuning.reserve_bytes;
    ret_shard->compact_rate = tuning.compact_rate;
    ret_shard->compacts_late = true;
    ret_shard->recluster_rate = tuning.recluster_rate;
    ret_shard->scrub_ms = tuning.scrub_ms;
    ret_shard->audit_bytes_max = tuning.audit_bytes_max;
    ret_shard->erasure_period_ms = tuning.erasure_period_ms;
}

struct io_engine_options options_engine(const struct options *options,
                                        const struct shard_options *shard)
{
    return (struct io_engine_options){.kind = (enum io_engine_kind)options->io_engine,
                                      .tasks_max = loop_tasks_max(shard),
                                      .busy_poll_ns = options->busy_poll_us * 1000};
}

/* Returns the least --memory per shard, in MiB, with which a shard holds 100,000 keys. */
static uint64_t shard_mib_min(const struct options *options)
{
    uint64_t clients = options->connections != 0 ? options->connections : 256;
    uint64_t secured = SECURED_BYTES + tls_memory(options, clients + CAPACITY_ADMIN_CONNECTIONS);
    secured += secured / 15; /* shard_memory() subtracts 1/16 for overhead */
    return 80 + (options->certs[0] != '\0' ? (secured + MIB - 1) / MIB : 0);
}

uint64_t options_memory(const struct options *options, uint32_t shards)
{
    if (options->memory_bytes != 0)
        return options->memory_bytes;

    /* A cgroup also counts the kernel's memory for the node's sockets and files. */
    uint64_t share = resources_memory_share(GIB, 75);

    /* A node with few keys uses much less than its budget, so a small limit must not stop it. */
    uint64_t need = shards * shard_mib_min(options) * MIB;
    return kho_min(kho_max(share, need), GIB);
}

int options_shards_check(const struct options *options, uint32_t shards, char *error)
{
    char memory[UNITS_TEXT_SIZE];
    if (options->shards != 0 && options->shards != shards) {
        snprintf(error, OPTIONS_ERROR_MAX,
                 "--shards %llu: %.700s was created with a shard count of %u, which cannot be "
                 "changed; omit --shards, or create a new directory with 'kho-node init --shards "
                 "%llu' and add it to the cluster with 'kho node readmit'",
                 (unsigned long long)options->shards, options->data, shards,
                 (unsigned long long)options->shards);
        return -1;
    }

    const uint64_t need = shards * shard_mib_min(options) * MIB;
    const uint64_t memory_bytes = options_memory(options, shards);
    if (memory_bytes >= need)
        return 0;

    /* The minimum is printed as an exact number of MiB. units_format_size() could round it down to
     * a value that is still too small. */
    snprintf(error, OPTIONS_ERROR_MAX,
             "--memory %s is too little for %u shard%s (%llu MiB each); use at least %llu MiB%s",
             units_format_size(memory_bytes, memory), shards, shards == 1 ? "" : "s",
             (unsigned long long)shard_mib_min(options), (unsigned long long)(need / MIB),
             options->certs[0] != '\0' ? ", or lower --connections, which TLS needs memory for"
                                       : "");
    return -1;
}

static bool data_given(const struct options *options, const char *command, char *error)
{
    if (options->data[0] != '\0')
        return true;
    snprintf(error, OPTIONS_ERROR_MAX,
             "no data directory given; use 'kho-node %s DIR', or set \"data = DIR\" in the "
             "configuration file",
             command);
    return false;
}

static void run_defaults(struct options *options)
{
    struct shard_options shard;
    shard_options_init(&shard);

    /* Polling would use up a quota, and the kernel would then pause the whole node. */
    uint64_t busy_poll_us = resources_get()->has_cpu_quota ? 0 : 50;

    *options = (struct options){.listen = "127.0.0.1:7700",
                                .reserve_bytes = shard.reserve_bytes,
                                .compact_rate = shard.compact_rate,
                                .recluster_rate = shard.recluster_rate,
                                .scrub_days = shard.scrub_ms / DAY_MS,
                                .audit_bytes_max = 4 * GIB,
                                .erasure_period_ms = shard.erasure_period_ms,
                                .busy_poll_us = busy_poll_us,
                                .log_level = LEVEL_INFO};
}

int options_read_run(int argc, char **argv, struct options *ret_options, char *error)
{
    struct options options;
    run_defaults(&options);
    if (!options_read(COMMAND_RUN, argc, argv, &options, error) || error[0] != '\0')
        return -1;
    if (!options.help &&
        (!data_given(&options, "run", error) || !security_valid(&options, error) ||
         options_shards_check(&options, (uint32_t)kho_max(options.shards, 1), error) != 0))
        return -1;
    *ret_options = options;
    return 0;
}

int options_read_check(int argc, char **argv, struct options *ret_options, char *error)
{
    struct options options;
    run_defaults(&options);
    if (!options_read(COMMAND_CHECK, argc, argv, &options, error))
        return -1;
    if (!options.help && error[0] == '\0') {
        if (!data_given(&options, "check", error))
            return -1;
        security_valid(&options, error);
    }
    *ret_options = options;
    return 0;
}

/* Returns a text option as messages show it. A key command is hidden, as it may hold a secret. */
static const char *text_shown(const struct spec *spec, const char *text)
{
    return spec->offset == FIELD(key_command) && text[0] != '\0' ? "(a command)" : text;
}

/* Returns an option's value as text. `buffer` has UNITS_TEXT_SIZE bytes. */
static const char *value_text(const struct spec *spec, const void *field, char *buffer)
{
    if (spec->kind == KIND_TEXT || spec->kind == KIND_ADDRESS)
        return text_shown(spec, field);
    uint64_t value = *(const uint64_t *)field;
    if (spec->kind == KIND_SWITCH)
        return value != 0 ? "yes" : "no";
    if (choices[spec->kind] != NULL)
        return choices[spec->kind][value];
    if (spec->kind == KIND_DURATION)
        return units_format_duration((double)value / 1000, buffer);
    if (value < spec->min)
        return "unset";
    return (spec->kind == KIND_SIZE ? units_format_size : units_format_count)(value, buffer);
}

void options_update(struct options *options, const struct options *wanted, char *ret_applied,
                    char *ret_deferred)
{
    ret_applied[0] = ret_deferred[0] = '\0';
    for (size_t i = 0; i < KHO_COUNT_OF(run_specs); i++) {
        const struct spec *spec = &run_specs[i];
        char *field = (char *)options + spec->offset, from[UNITS_TEXT_SIZE], to[UNITS_TEXT_SIZE];
        const char *new_field = (const char *)wanted + spec->offset;
        bool text = spec->kind == KIND_TEXT || spec->kind == KIND_ADDRESS;
        if ((text ? strcmp(field, new_field) : memcmp(field, new_field, sizeof(uint64_t))) == 0)
            continue;

        char *list = spec->scope == FILE_RELOADED ? ret_applied : ret_deferred;
        size_t len = strlen(list);
        snprintf(list + len, OPTIONS_ERROR_MAX - len, "%s%s from %.200s to %.200s",
                 len > 0 ? ", " : "", spec->option.name, value_text(spec, field, from),
                 value_text(spec, new_field, to));

        /* Any other option keeps the value that is in effect, so each reload reports it again. */
        if (spec->scope == FILE_RELOADED) {
            KHO_ASSERT(!text);
            memcpy(field, new_field, sizeof(uint64_t));
        }
    }
}

int options_read_init(int argc, char **argv, struct options *ret_options, char *error)
{
    struct options options = {.shards = 1, .log_level = LEVEL_WARNING};
    if (!options_read(COMMAND_INIT, argc, argv, &options, error))
        return -1;

    if (!options.help && options.data[0] == '\0') {
        snprintf(error, OPTIONS_ERROR_MAX, "no data directory given; use 'kho-node init DIR'");
        return -1;
    }
    if (!options.help && !keys_valid(&options, error))
        return -1;
    if (!options.help && options.segment_bytes % MIB != 0) {
        snprintf(error, OPTIONS_ERROR_MAX,
                 "--segment-size: \"%llu\" is not a multiple of 1M, from 32M to 256M",
                 (unsigned long long)options.segment_bytes);
        return -1;
    }

    *ret_options = options;
    return 0;
}
