/* options.c: parses the command line (getopt_long) and the configuration file (inih) of kho-node.
 *
 * A table gives each option's name, type, range and destination. The command line is parsed first.
 * The file then sets only the options that were not given, so the position of --config does not
 * matter.
 *
 * The file has INI syntax: "name = value" lines, at the top level or in the section [node]. A
 * comment is a line that starts with "#" or ";", or the text after " ;". An unknown name is an
 * error, because a mistyped limit would otherwise be ignored silently. */
#include "node/daemon/options.h"

#include <assert.h>
#include <errno.h>
#include <getopt.h>
#include <ini.h>

#include <internal/base/address.h>
#include <internal/base/units.h>
#include <internal/program/logger.h>

#include "node/base/op.h"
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

/* The values of each kind that is a choice, and their list for an error message. */
static const struct {
    const char *names[4];
    const char *list;
} choices[] = {
    [KIND_LEVEL] = {{[LEVEL_INFO] = "info", [LEVEL_WARNING] = "warning", [LEVEL_ERROR] = "error"},
                    "info, warning or error"},
    [KIND_FORMAT] = {{[LOGGER_TEXT] = "text", [LOGGER_JSON] = "json"}, "text or json"},
    [KIND_ENGINE] =
        {{[IO_ENGINE_AUTO] = "auto", [IO_ENGINE_URING] = "uring", [IO_ENGINE_POSIX] = "posix"},
         "auto, uring or posix"},
};

struct spec {
    const char *name;
    enum kind kind;
    enum scope scope;
    size_t offset;
    /* The range of a number or choice; for text, the minimum length and the buffer size. */
    uint64_t min, max;
};

#define MIB    ((uint64_t)1 << 20)
#define GIB    ((uint64_t)1 << 30)
#define DAY_MS ((uint64_t)24 * 3600 * 1000)
/* The memory that the driver needs per shard, for its receive buffer and its I/O engine. */
#define DRIVER_BYTES ((uint64_t)2 << 20)
/* The least memory with which the core of a shard works. */
#define CORE_BYTES_MIN (64 * MIB)
#define FIELD(member)  offsetof(struct options, member)

static const struct spec run_specs[] = {
    {"data", KIND_TEXT, FILE_AT_START, FIELD(data), 1, OPTIONS_PATH_MAX},
    {"init", KIND_SWITCH, COMMAND_LINE, FIELD(init), 0, 1},
    {"config", KIND_TEXT, COMMAND_LINE, FIELD(config), 1, OPTIONS_PATH_MAX},
    {"listen", KIND_ADDRESS, FILE_AT_START, FIELD(listen), 1, KHO_ADDRESS_SIZE},
    {"certs", KIND_TEXT, FILE_AT_START, FIELD(certs), 1, OPTIONS_PATH_MAX},
    {"insecure", KIND_SWITCH, FILE_AT_START, FIELD(insecure), 0, 1},
    {"key-file", KIND_TEXT, FILE_AT_START, FIELD(key_file), 1, OPTIONS_PATH_MAX},
    {"key-credential", KIND_TEXT, FILE_AT_START, FIELD(key_credential), 1, OPTIONS_NAME_MAX},
    {"key-command", KIND_TEXT, FILE_AT_START, FIELD(key_command), 1, OPTIONS_PATH_MAX},
    {"shards", KIND_NUMBER, FILE_AT_START, FIELD(shards), 1, DATADIR_SHARDS_MAX},
    {"memory", KIND_SIZE, FILE_AT_START, FIELD(memory_bytes), 64 * MIB, 16384 * GIB},
    {"connections", KIND_NUMBER, FILE_AT_START, FIELD(connections), 1, 16384},
    {"reserve", KIND_SIZE, FILE_RELOADED, FIELD(reserve_bytes), 0, 16384 * GIB},
    {"compact-rate", KIND_SIZE, FILE_RELOADED, FIELD(compact_rate), 0, 16 * GIB},
    {"recluster-rate", KIND_SIZE, FILE_RELOADED, FIELD(recluster_rate), 0, 16 * GIB},
    {"scrub-days", KIND_NUMBER, FILE_RELOADED, FIELD(scrub_days), 0, 3650},
    {"audit-max", KIND_SIZE, FILE_RELOADED, FIELD(audit_bytes_max), MIB, 16384 * GIB},
    {"erasure-period", KIND_DURATION, FILE_RELOADED, FIELD(erasure_period_ms), 0, 2 * DAY_MS},
    {"empty-commit-ms", KIND_NUMBER, FILE_AT_START, FIELD(empty_commit_ms), 1, 60000},
    {"commits", KIND_NUMBER, FILE_AT_START, FIELD(commits), 1, 16},
    {"io-engine", KIND_ENGINE, FILE_AT_START, FIELD(io_engine), IO_ENGINE_AUTO, IO_ENGINE_POSIX},
    {"busy-poll-us", KIND_NUMBER, FILE_AT_START, FIELD(busy_poll_us), 0, 1000},
    {"log-level", KIND_LEVEL, FILE_RELOADED, FIELD(log_level), LEVEL_INFO, LEVEL_ERROR},
    {"log-format", KIND_FORMAT, FILE_RELOADED, FIELD(log_format), LOGGER_TEXT, LOGGER_JSON},
    {"help", KIND_SWITCH, COMMAND_LINE, FIELD(help), 0, 1},
    /* Only `check` accepts the last CHECK_SPECS options. */
    {"json", KIND_SWITCH, COMMAND_LINE, FIELD(json), 0, 1},
    {"config-only", KIND_SWITCH, COMMAND_LINE, FIELD(config_only), 0, 1},
};

static const struct spec init_specs[] = {
    {"data", KIND_TEXT, COMMAND_LINE, FIELD(data), 1, OPTIONS_PATH_MAX},
    {"shards", KIND_NUMBER, COMMAND_LINE, FIELD(shards), 1, DATADIR_SHARDS_MAX},
    {"segment-size", KIND_SIZE, COMMAND_LINE, FIELD(segment_bytes), 32 * MIB, 256 * MIB},
    {"key-file", KIND_TEXT, COMMAND_LINE, FIELD(key_file), 1, OPTIONS_PATH_MAX},
    {"key-credential", KIND_TEXT, COMMAND_LINE, FIELD(key_credential), 1, OPTIONS_NAME_MAX},
    {"key-command", KIND_TEXT, COMMAND_LINE, FIELD(key_command), 1, OPTIONS_PATH_MAX},
    {"json", KIND_SWITCH, COMMAND_LINE, FIELD(json), 0, 1},
    {"help", KIND_SWITCH, COMMAND_LINE, FIELD(help), 0, 1},
};

enum { SPECS_MAX = 32, CHECK_SPECS = 2 };
static_assert(KHO_COUNT_OF(run_specs) <= SPECS_MAX, "SPECS_MAX is too small");
static_assert(KHO_COUNT_OF(init_specs) <= SPECS_MAX, "SPECS_MAX is too small");

struct reader {
    const struct spec *specs;
    size_t count;
    struct options *options;
    bool given[SPECS_MAX];
    bool in_file; /* the file is being read; it does not override the command line */
    char *error;  /* OPTIONS_ERROR_MAX bytes; only the first error is kept */
};

/* A key command may contain a secret, so no message shows it. */
static const char *text_shown(const struct spec *spec, const char *text)
{
    return spec->offset == FIELD(key_command) && text[0] != '\0' ? "(a command)" : text;
}

static void refuse(struct reader *reader, const struct spec *spec, const char *value,
                   const char *allowed)
{
    if (reader->error[0] == '\0')
        snprintf(reader->error, OPTIONS_ERROR_MAX, "%s%s: \"%.200s\" is not %s",
                 reader->in_file ? "" : "--", spec->name, text_shown(spec, value), allowed);
}

static bool number_set(struct reader *reader, const struct spec *spec, const char *value,
                       uint64_t *to)
{
    uint64_t number = 0;
    bool good = spec->kind == KIND_SIZE       ? units_parse_size(value, &number)
                : spec->kind == KIND_DURATION ? units_parse_duration(value, &number)
                                              : units_parse_count(value, &number);
    if (good && number >= spec->min && number <= spec->max) {
        *to = number;
        return true;
    }
    char allowed[128], min[UNITS_TEXT_SIZE], max[UNITS_TEXT_SIZE];
    if (spec->kind == KIND_SIZE) {
        snprintf(allowed, sizeof allowed, "a size from %s to %s (bytes, or with K, M, G, T)",
                 units_format_size(spec->min, min), units_format_size(spec->max, max));
    } else if (spec->kind == KIND_DURATION) {
        snprintf(allowed, sizeof allowed, "a time of up to %lluh (with ms, s, m, h or d)",
                 (unsigned long long)spec->max / 3600000);
    } else {
        snprintf(allowed, sizeof allowed, "a number from %llu to %llu",
                 (unsigned long long)spec->min, (unsigned long long)spec->max);
    }
    refuse(reader, spec, value, allowed);
    return false;
}

/* Sets a boolean option. On the command line, the option takes no value (`value` is NULL) and means
 * yes. In the configuration file, it needs a value such as "yes" or "no". */
static bool switch_set(struct reader *reader, const struct spec *spec, const char *value,
                       uint64_t *to)
{
    static const char *const yes[] = {"yes", "true", "on", "1"};
    static const char *const no[] = {"no", "false", "off", "0"};
    if (value == NULL) {
        *to = 1;
        return true;
    }
    for (size_t i = 0; i < KHO_COUNT_OF(yes); i++) {
        if (strcmp(value, yes[i]) == 0 || strcmp(value, no[i]) == 0) {
            *to = strcmp(value, yes[i]) == 0;
            return true;
        }
    }
    refuse(reader, spec, value, "yes or no");
    return false;
}

static const char *choice_name(const struct spec *spec, uint64_t choice)
{
    return choices[spec->kind].names[choice];
}

static bool choice_set(struct reader *reader, const struct spec *spec, const char *value,
                       uint64_t *to)
{
    for (uint64_t choice = spec->min; choice <= spec->max; choice++) {
        if (strcmp(value, choice_name(spec, choice)) == 0) {
            *to = choice;
            return true;
        }
    }
    refuse(reader, spec, value, choices[spec->kind].list);
    return false;
}

static bool text_set(struct reader *reader, const struct spec *spec, const char *value, char *to)
{
    size_t len = strlen(value);
    if (len < spec->min || len >= spec->max) {
        char allowed[64];
        snprintf(allowed, sizeof allowed, "a string of 1 to %llu bytes",
                 (unsigned long long)spec->max - 1);
        refuse(reader, spec, value, allowed);
        return false;
    }
    memcpy(to, value, len + 1);
    return true;
}

static bool address_set(struct reader *reader, const struct spec *spec, const char *value, char *to)
{
    struct address address;
    char wanted[160];
    const char *problem = address_parse_listen(value, &address);
    if (problem == NULL)
        return text_set(reader, spec, value, to);
    snprintf(wanted, sizeof wanted, "HOST:PORT or HOST (%s)", problem);
    refuse(reader, spec, value, wanted);
    return false;
}

static bool option_set(struct reader *reader, const struct spec *spec, const char *value)
{
    void *to = (char *)reader->options + spec->offset;
    switch (spec->kind) {
    case KIND_TEXT:
        return text_set(reader, spec, value, to);
    case KIND_ADDRESS:
        return address_set(reader, spec, value, to);
    case KIND_SIZE:
    case KIND_NUMBER:
    case KIND_DURATION:
        return number_set(reader, spec, value, to);
    case KIND_SWITCH:
        return switch_set(reader, spec, value, to);
    case KIND_LEVEL:
    case KIND_FORMAT:
    case KIND_ENGINE:
        return choice_set(reader, spec, value, to);
    }
    return false;
}

/* Takes a positional argument as the data directory. */
static bool positional_set(struct reader *reader, const char *word)
{
    if (reader->given[0]) {
        snprintf(reader->error, OPTIONS_ERROR_MAX,
                 "unexpected argument \"%.200s\": the data directory is already \"%.200s\"", word,
                 reader->options->data);
        return false;
    }
    reader->given[0] = true;
    return option_set(reader, &reader->specs[0], word);
}

static bool flags_read(struct reader *reader, int argc, char **argv)
{
    struct option table[SPECS_MAX + 1];
    memset(table, 0, sizeof table);
    for (size_t i = 0; i < reader->count; i++) {
        bool is_switch = reader->specs[i].kind == KIND_SWITCH;
        table[i].name = reader->specs[i].name;
        table[i].has_arg = is_switch ? no_argument : required_argument;
        table[i].val = 256 + (int)i;
    }
    /* argv[0] is the command name, which getopt skips as if it were the program name. */
    optind = 0;
    opterr = 0;
    for (;;) {
        int at = optind == 0 ? 1 : optind;
        int code = getopt_long(argc, argv, "-:h", table, NULL);
        if (code == -1)
            break;
        const struct spec *spec = code >= 256 ? &reader->specs[code - 256] : NULL;
        if (code == 'h') {
            reader->options->help = 1;
        } else if (code == 1) {
            if (!positional_set(reader, optarg))
                return false;
        } else if (code == ':') {
            snprintf(reader->error, OPTIONS_ERROR_MAX, "%.200s needs a value", argv[at]);
            return false;
        } else if (spec == NULL) {
            snprintf(reader->error, OPTIONS_ERROR_MAX,
                     "\"%.200s\" is not an option of this command", argv[at]);
            return false;
        } else {
            reader->given[code - 256] = true;
            if (!option_set(reader, spec, optarg))
                return false;
        }
    }
    while (optind < argc) /* the arguments after "--" */
        if (!positional_set(reader, argv[optind++]))
            return false;
    return true;
}

/* Reads a line and strips its indentation. inih would treat an indented line as a continuation of
 * the previous value. */
static char *line_read(char *to, int size, void *file)
{
    char *line = fgets(to, size, file);
    if (line != NULL) {
        size_t blank = strspn(line, " \t");
        memmove(line, line + blank, strlen(line + blank) + 1);
    }
    return line;
}

static int file_entry(void *argument, const char *section, const char *name, const char *value)
{
    struct reader *reader = argument;
    if (section[0] != '\0' && strcmp(section, "node") != 0) {
        if (reader->error[0] == '\0')
            snprintf(reader->error, OPTIONS_ERROR_MAX,
                     "unknown section [%.100s]; put the options in [node]", section);
        return 0;
    }
    for (size_t i = 0; i < reader->count; i++) {
        const struct spec *spec = &reader->specs[i];
        if (spec->scope == COMMAND_LINE || strcmp(spec->name, name) != 0)
            continue;
        /* `check` warns if the command line overrides the file's data directory. */
        if (spec->offset == FIELD(data) && reader->given[i])
            return text_set(reader, spec, value, reader->options->data_in_file);
        return reader->given[i] || option_set(reader, spec, value);
    }
    if (reader->error[0] == '\0')
        snprintf(reader->error, OPTIONS_ERROR_MAX,
                 "\"%.100s\" is not an option; see 'kho-node help'", name);
    return 0;
}

static bool file_read(struct reader *reader)
{
    const char *path = reader->options->config;
    FILE *file = fopen(path, "re");
    if (file == NULL) {
        snprintf(reader->error, OPTIONS_ERROR_MAX, "--config %.700s: %s", path, strerror(errno));
        return false;
    }
    reader->in_file = true;
    int line = ini_parse_stream(line_read, file, file_entry, reader);
    bool read_failed = ferror(file) != 0;
    fclose(file);
    if (line == 0 && !read_failed)
        return true;
    char cause[OPTIONS_ERROR_MAX];
    snprintf(cause, sizeof cause, "%s",
             read_failed                ? "the file cannot be read"
             : reader->error[0] != '\0' ? reader->error
                                        : "expected \"name = value\"");
    snprintf(reader->error, OPTIONS_ERROR_MAX, "--config %.400s, line %d: %.500s", path, line,
             cause);
    return false;
}

/* Returns the memory budget of one shard's core: its part of --memory, less an allowance for the
 * allocator's overhead and the driver. */
static uint64_t shard_memory(const struct options *options, uint32_t shards)
{
    uint64_t part = options->memory_bytes / shards;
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

/* A node is either secured, with a certificate and a master key, or has neither. */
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

void options_shard(const struct options *options, uint32_t shards, struct shard_options *ret_shard,
                   char *ret_warning)
{
    struct shard_tuning tuning = options_tuning(options, shards);
    ret_warning[0] = '\0';
    shard_options_init(ret_shard);
    ret_shard->shard_count = shards;
    ret_shard->clients_max = capacity_clients(clients_wanted(options, shards), shards, ret_warning);
    ret_shard->connections_max = ret_shard->clients_max + CAPACITY_ADMIN_CONNECTIONS;
    uint64_t memory = shard_memory(options, shards);
    ret_shard->memory_max = memory - kho_min(tls_memory(options, ret_shard->connections_max),
                                             memory - kho_min(memory, CORE_BYTES_MIN));
    if (options->certs[0] != '\0')
        ret_shard->memory_max = kho_max(ret_shard->memory_max, CORE_BYTES_MIN + SHARD_AUDIT_MEMORY);
    ret_shard->commits_max = (uint32_t)options->commits;
    ret_shard->empty_commit_ms = (uint32_t)options->empty_commit_ms;
    ret_shard->reserve_bytes = tuning.reserve_bytes;
    ret_shard->compact_rate = tuning.compact_rate;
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

/* The default number of clients always passes, so that --certs alone never stops a node. */
static int tls_memory_check(const struct options *options, uint32_t shards, char *error)
{
    uint64_t need = tls_memory(options, options->connections);
    if (options->connections <= 256 || CORE_BYTES_MIN + need <= shard_memory(options, shards))
        return 0;
    snprintf(error, OPTIONS_ERROR_MAX,
             "--connections %llu needs %llu MiB per shard for TLS, which --memory does not leave; "
             "raise --memory, or lower --connections",
             (unsigned long long)options->connections, (unsigned long long)(need / MIB) + 1);
    return -1;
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
    const uint64_t need = (uint64_t)shards * 72 * MIB;
    if (options->memory_bytes >= need)
        return tls_memory_check(options, shards, error);
    /* The minimum is printed as an exact number of MiB. units_format_size() could round it down to
     * a value that is still too small. */
    snprintf(error, OPTIONS_ERROR_MAX,
             "--memory %s is too little for %u shard%s (72 MiB each); use at least %llu MiB",
             units_format_size(options->memory_bytes, memory), shards, shards == 1 ? "" : "s",
             (unsigned long long)(need / MIB));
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
    *options = (struct options){.listen = "127.0.0.1:7700",
                                .memory_bytes = GIB,
                                .reserve_bytes = shard.reserve_bytes,
                                .compact_rate = shard.compact_rate,
                                .recluster_rate = shard.recluster_rate,
                                .scrub_days = shard.scrub_ms / DAY_MS,
                                .audit_bytes_max = 4 * GIB,
                                .erasure_period_ms = shard.erasure_period_ms,
                                .empty_commit_ms = shard.empty_commit_ms,
                                .commits = shard.commits_max,
                                .busy_poll_us = 50,
                                .log_level = LEVEL_INFO};
}

/* Takes the default of --io-engine from the environment, which also reaches the nodes that
 * `kho local up` and kho-bench start. */
static bool environment_read(struct options *options, char *error)
{
    static const struct spec spec = {"KHO_IO_ENGINE",  KIND_ENGINE,    FILE_AT_START,
                                     FIELD(io_engine), IO_ENGINE_AUTO, IO_ENGINE_POSIX};
    struct reader reader = {.options = options, .in_file = true, .error = error};
    const char *value = getenv(spec.name);
    return value == NULL || value[0] == '\0' || option_set(&reader, &spec, value);
}

int options_read_run(int argc, char **argv, struct options *ret_options, char *error)
{
    struct options options;
    struct reader reader = {.specs = run_specs,
                            .count = KHO_COUNT_OF(run_specs) - CHECK_SPECS,
                            .options = &options,
                            .error = error};
    run_defaults(&options);
    error[0] = '\0';
    if (!environment_read(&options, error) || !flags_read(&reader, argc, argv))
        return -1;
    if (!options.help) {
        if (options.config[0] != '\0' && !file_read(&reader))
            return -1;
        if (!data_given(&options, "run", error) || !security_valid(&options, error) ||
            options_shards_check(&options, (uint32_t)kho_max(options.shards, 1), error) != 0)
            return -1;
    }
    *ret_options = options;
    return 0;
}

int options_read_check(int argc, char **argv, struct options *ret_options, char *error)
{
    struct options options;
    struct reader reader = {
        .specs = run_specs, .count = KHO_COUNT_OF(run_specs), .options = &options, .error = error};
    run_defaults(&options);
    error[0] = '\0';
    if (!environment_read(&options, error) || !flags_read(&reader, argc, argv))
        return -1;
    if (!options.help && (options.config[0] == '\0' || file_read(&reader)) &&
        !data_given(&options, "check", error))
        return -1;
    if (error[0] == '\0')
        security_valid(&options, error);
    *ret_options = options;
    return 0;
}

/* Returns an option's value as text. `buffer` has UNITS_TEXT_SIZE bytes. */
static const char *value_text(const struct spec *spec, const void *field, char *buffer)
{
    if (spec->kind == KIND_TEXT || spec->kind == KIND_ADDRESS)
        return text_shown(spec, field);
    uint64_t value = *(const uint64_t *)field;
    if (spec->kind == KIND_SWITCH)
        return value != 0 ? "yes" : "no";
    if (choices[spec->kind].list != NULL)
        return choice_name(spec, value);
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
                 len > 0 ? ", " : "", spec->name, value_text(spec, field, from),
                 value_text(spec, new_field, to));
        if (spec->scope == FILE_RELOADED) {
            KHO_ASSERT(!text);
            memcpy(field, new_field, sizeof(uint64_t));
        }
    }
}

int options_read_init(int argc, char **argv, struct options *ret_options, char *error)
{
    struct options options = {.shards = 1, .log_level = LEVEL_WARNING};
    struct reader reader = {.specs = init_specs,
                            .count = KHO_COUNT_OF(init_specs),
                            .options = &options,
                            .error = error};
    error[0] = '\0';
    if (!flags_read(&reader, argc, argv))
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
