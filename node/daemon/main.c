/* main.c: the commands of kho-node, and the setup that precedes the shards' event loops.
 *
 * `run` parses the options, binds the listening socket, locks the data directory, sets the limits,
 * generates a boot id, and calls threads_run() until a signal arrives. It binds the socket first
 * because that changes nothing on disk. The help text below lists the exit codes. */
#include <errno.h>
#include <jansson.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <unistd.h>

#include <base/signals.h>
#include <base/std_fds.h>
#include <base/units.h>

#include "node/daemon/capacity.h"
#include "node/daemon/init.h"
#include "node/daemon/options.h"
#include "node/io/datadir.h"
#include "node/io/listen.h"
#include "node/io/logger.h"
#include "node/io/threads.h"

static const uint64_t DAY_MS = 24ull * 3600 * 1000;

enum { EXIT_DONE = 0, EXIT_FAILED = 1, EXIT_USAGE = 2, EXIT_NO_URING = 3 };

enum {
    ADMIN_CONNECTIONS = 64, /* per shard, in addition to --connections */
    /* File descriptors for segments, and for sockets that have not sent their HELLO yet. */
    OTHER_FILES = 4096
};

static const char help_text[] =
    "NAME\n"
    "  kho-node - the storage node of kho\n"
    "\n"
    "SYNOPSIS\n"
    "  kho-node init DIR [--segment-size SIZE] [--shards N] [--json]\n"
    "  kho-node run DIR [--listen HOST:PORT] [--memory SIZE] [--config FILE] ...\n"
    "  kho-node help | version\n"
    "\n"
    "EXAMPLE\n"
    "  kho-node init ./data --shards 4\n"
    "  kho-node run ./data --listen 127.0.0.1:7700 --memory 4G\n"
    "\n"
    "INIT\n"
    "  Create the data directory DIR (mode 0700) with a new incarnation, the random\n"
    "  id by which the cluster recognises this directory.\n"
    "  DIR must be empty or not exist, so that no records are overwritten.\n"
    "\n"
    "  --segment-size SIZE  Size of a segment file: 32M to 256M, a multiple of 1M.\n"
    "                       Default: 256M, or less if the volume is small.\n"
    "  --shards N           Number of shards, 1 to 256. It cannot be changed later.\n"
    "                       Each shard has its own thread and log, so use one per\n"
    "                       CPU core that the node may use. Default: 1.\n"
    "  --json               Print the result or the error as one JSON object, with\n"
    "                       a stable \"code\" such as OK, EUSAGE or EEXIST.\n"
    "\n"
    "RUN\n"
    "  Serve the data directory DIR. On SIGTERM or SIGINT, complete the requests in\n"
    "  flight and exit. On a second signal, exit immediately; acknowledged writes\n"
    "  are safe. SIGHUP, SIGUSR1 and SIGUSR2 are logged and ignored.\n"
    "\n"
    "  --data DIR           Another way to give the data directory.\n"
    "  --listen HOST:PORT   Address to listen on. The port defaults to 7700; port 0\n"
    "                       selects a free one and logs it. Default: 127.0.0.1:7700.\n"
    "  --insecure           Allow an address other than loopback. There is no TLS:\n"
    "                       anyone who can connect can read, change and delete all\n"
    "                       records.\n"
    "  --shards N           Refuse to start unless DIR has N shards.\n"
    "  --memory SIZE        Memory limit for index, cache and buffers, divided among\n"
    "                       the shards; at least 72M per shard. At the limit, new\n"
    "                       keys are refused. Default: 1G.\n"
    "  --connections N      Clients served at once, 1 to 16384, plus 64 more for\n"
    "                       admins. At the limit, idle clients are disconnected and\n"
    "                       active ones are served in rotation. Default: 4096, or\n"
    "                       down to 256 with less than 105M of memory per shard.\n"
    "  --reserve SIZE       Refuse user writes if less disk space is free. Deletes\n"
    "                       and repairs continue down to half of it. Default: 1G.\n"
    "  --compact-rate SIZE  Bytes per second that compaction reads to reclaim disk\n"
    "                       space. It starts once half of the data in full segments\n"
    "                       is obsolete. The rate rises if space is short or writes\n"
    "                       outpace it. It falls to 1/16 while clients are active\n"
    "                       but write little. 0 disables compaction. Default: 64M.\n"
    "  --recluster-rate SIZE\n"
    "                       Bytes per second that are rewritten in partition order\n"
    "                       while the node is idle; a quarter under light load.\n"
    "                       Listings, repairs and rebalancing of small records then\n"
    "                       read much less, but each record is written once more.\n"
    "                       0 disables reclustering. Default: 8M.\n"
    "  --scrub-days N       Read all data and verify its checksums every N days,\n"
    "                       0 to 3650. 0 disables the scrub. Default: 14.\n"
    "  --empty-commit-ms N  After N ms without a write, append an empty commit to\n"
    "                       the log. It lets recovery tell corruption of the last\n"
    "                       write from a torn write. 1 to 60000. Default: 50.\n"
    "  --commits N          Concurrent log writes per shard, 1 to 16. Default: 4.\n"
    "  --busy-poll-us N     Poll for up to N microseconds before sleeping, 0 to\n"
    "                       1000. This lowers the latency of single requests and\n"
    "                       uses more CPU. Default: 50.\n"
    "  --log-level LEVEL    info, warning or error. Default: info.\n"
    "  --config FILE        Read \"name = value\" lines from FILE. The names are those\n"
    "                       above without the leading dashes; switches take yes or\n"
    "                       no. The command line overrides the file.\n"
    "\n"
    "  SIZE is a number of bytes, optionally with K, M, G or T (powers of 1024).\n"
    "\n"
    "LOG\n"
    "  The node logs to standard error, one line per event. After the line\n"
    "  \"serving on HOST:PORT\" it accepts clients, and its systemd unit is ready.\n"
    "\n"
    "ENVIRONMENT\n"
    "  NOTIFY_SOCKET   Set by systemd. The node reports its readiness there.\n"
    "  JOURNAL_STREAM  Set by systemd. Log lines then have a syslog priority\n"
    "                  instead of a timestamp.\n"
    "  NO_COLOR        Disables colours on a terminal.\n"
    "\n"
    "EXIT STATUS\n"
    "  0  Success, or stopped by a signal.\n"
    "  1  Failure. The last log line gives the cause.\n"
    "  2  Invalid command, option or configuration file.\n"
    "  3  io_uring is required but not available. The log gives the remedy.\n";

static int usage_refuse(const char *error)
{
    fprintf(stderr, "kho-node: %s\nTry 'kho-node help'.\n", error);
    return EXIT_USAGE;
}

static int help_print(void)
{
    fputs(help_text, stdout);
    return fflush(stdout) == 0 ? EXIT_DONE : EXIT_FAILED;
}

/* Returns --connections, or its default. The connection table is part of a shard's memory, of which
 * the shard needs 64 MiB for other things. The default is one client per 8 KiB of the remainder,
 * but at least 256 and at most 4,096. */
static uint64_t clients_wanted(const struct options *options, uint32_t shards)
{
    if (options->connections != 0)
        return options->connections;
    uint64_t memory = options_shard_memory(options, shards);
    uint64_t extra = memory - kho_min(memory, 64u << 20);
    return kho_min(kho_max(extra / (8u << 10), 256), 4096);
}

/* Raises the limit of open files to the hard limit, and returns how many of the `wanted` clients
 * fit into it. Each client needs one socket per shard, and sockets must leave enough descriptors
 * for the segment files. */
static uint32_t clients_within_file_limit(uint64_t wanted, uint32_t shards)
{
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) != 0)
        return (uint32_t)wanted;
    if (limit.rlim_cur < limit.rlim_max) {
        limit.rlim_cur = limit.rlim_max;
        setrlimit(RLIMIT_NOFILE, &limit);
    }
    uint64_t needed = (wanted + ADMIN_CONNECTIONS) * shards + OTHER_FILES;
    if (limit.rlim_max >= needed)
        return (uint32_t)wanted;
    uint64_t sockets = (limit.rlim_max - kho_min(OTHER_FILES, limit.rlim_max / 2)) / shards;
    uint64_t clients = kho_min(wanted, sockets - kho_min(ADMIN_CONNECTIONS, sockets / 2));
    clients = kho_max(clients, 1);
    logger_write(EVENT_WARNING,
                 "the limit of open files is %llu, but --connections %llu needs %llu: serving only "
                 "%llu clients at once; raise the limit (LimitNOFILE, ulimit -n)",
                 (unsigned long long)limit.rlim_max, (unsigned long long)wanted,
                 (unsigned long long)needed, (unsigned long long)clients);
    return (uint32_t)clients;
}

static int serve_datadir(const struct options *options, const struct datadir *datadir,
                         int listen_fd, const char *address)
{
    char incarnation[33], memory[UNITS_TEXT_SIZE], serving[OPTIONS_PATH_MAX + 128];
    struct threads_options shards = {.datadir = datadir,
                                     .busy_poll_ns = options->busy_poll_us * 1000,
                                     .listen_fd = listen_fd,
                                     .address = address,
                                     .description = serving};
    struct shard_options *shard = &shards.shard;
    uint32_t count = datadir->identity.shard_count;
    shard_options_init(shard);
    shard->incarnation = datadir->identity.incarnation;
    shard->segment_bytes = datadir->identity.segment_bytes;
    shard->clients_max = clients_within_file_limit(clients_wanted(options, count), count);
    shard->connections_max = shard->clients_max + ADMIN_CONNECTIONS;
    shard->memory_max = options_shard_memory(options, count);
    shard->commits_max = (uint32_t)options->commits;
    shard->empty_commit_ms = (uint32_t)options->empty_commit_ms;
    shard->reserve_bytes = options->reserve_bytes;
    /* The shards share the disk, so the rates are divided among them. */
    shard->compact_rate = (options->compact_rate + count - 1) / count;
    shard->recluster_rate = (options->recluster_rate + count - 1) / count;
    shard->scrub_ms = options->scrub_days * DAY_MS;
    if (getrandom(shard->boot.bytes, sizeof shard->boot.bytes, 0) !=
        (ssize_t)sizeof shard->boot.bytes) {
        logger_write(EVENT_ERROR, "cannot generate a random boot id: %s", strerror(errno));
        return EXIT_FAILED;
    }
    datadir_id_text(&datadir->identity.incarnation, incarnation);
    units_format_size(options->memory_bytes, memory);
    capacity_check_memory(options->memory_bytes);
    capacity_check_volumes(options->data, datadir, options->reserve_bytes);
    snprintf(serving, sizeof serving, "directory %s, incarnation %s, memory %s", options->data,
             incarnation, memory);
    switch (threads_run(&shards)) {
    case LOOP_DONE:
        return EXIT_DONE;
    case LOOP_NO_URING:
        return EXIT_NO_URING;
    case LOOP_FAILED:
        break;
    }
    return EXIT_FAILED;
}

/* Disables transparent huge pages. The first access to one zeroes 2 MiB, which blocks the shard for
 * milliseconds. If the system enables them by default, every compaction buffer causes many such
 * pauses. */
static void huge_pages_disable(void)
{
    if (prctl(PR_SET_THP_DISABLE, 1, 0, 0, 0) != 0)
        logger_write(EVENT_WARNING,
                     "cannot disable transparent huge pages (%s); latency may be higher",
                     strerror(errno));
}

static int run(int argc, char **argv)
{
    static struct options options;
    char error[OPTIONS_ERROR_MAX], address[300];
    struct datadir datadir;
    if (options_read_run(argc, argv, &options, error) != 0)
        return usage_refuse(error);
    if (options.help)
        return help_print();
    logger_open((enum event_level)options.log_level);
    /* Block the signals that the node only logs, such as SIGHUP, so that they cannot kill it during
     * startup. If one arrives now, it stays pending until threads_run() logs it. */
    sigset_t ignored;
    kho_signals_init();
    kho_signals_ignored(&ignored);
    sigprocmask(SIG_BLOCK, &ignored, NULL);
    huge_pages_disable();
    int listen_fd = listen_bind(options.listen, options.insecure != 0, address, sizeof address,
                                error, sizeof error);
    if (listen_fd < 0) {
        logger_write(EVENT_ERROR, "%s", error);
        return listen_fd == -2 ? EXIT_USAGE : EXIT_FAILED;
    }
    int result = EXIT_FAILED;
    if (datadir_open(options.data, &datadir, error) != 0) {
        logger_write(EVENT_ERROR, "%s", error);
    } else if (options_shards_check(&options, datadir.identity.shard_count, error) != 0) {
        logger_write(EVENT_ERROR, "%s", error);
        datadir_close(&datadir);
        result = EXIT_USAGE;
    } else {
        result = serve_datadir(&options, &datadir, listen_fd, address);
        datadir_close(&datadir);
    }
    close(listen_fd);
    return result;
}

/* Returns true if the arguments include --json, or an abbreviation that getopt_long() accepts. The
 * parsed options cannot tell, because parsing stops at the first invalid argument. */
static bool json_requested(int argc, char **argv)
{
    for (int i = 1; i < argc && strcmp(argv[i], "--") != 0; i++)
        if (strlen(argv[i]) > 2 && strncmp(argv[i], "--json", strlen(argv[i])) == 0)
            return true;
    return false;
}

/* Prints an error to standard output as a JSON object, in the same form as the kho command does. */
static void print_json_error(const char *code, const char *message)
{
    char ascii[OPTIONS_ERROR_MAX];
    json_t *json = json_pack("{s:s, s:s}", "code", code, "message", message);
    if (json == NULL) {
        /* JSON must be valid UTF-8, but the message may quote a path that is not. */
        snprintf(ascii, sizeof ascii, "%s", message);
        for (char *at = ascii; *at != '\0'; at++)
            if ((unsigned char)*at >= 0x80)
                *at = '?';
        json = json_pack("{s:s, s:s}", "code", code, "message", ascii);
    }
    json_dumpf(json, stdout, JSON_COMPACT);
    putchar('\n');
    json_decref(json);
}

static int init(int argc, char **argv)
{
    static struct options options;
    char error[OPTIONS_ERROR_MAX];
    if (options_read_init(argc, argv, &options, error) != 0) {
        if (json_requested(argc, argv))
            print_json_error("EUSAGE", error);
        return usage_refuse(error);
    }
    if (options.help)
        return help_print();
    logger_open((enum event_level)options.log_level);
    int status = init_run(&options, error);
    if (status == 0)
        return fflush(stdout) == 0 ? EXIT_DONE : EXIT_FAILED;
    const char *code = strerrorname_np(-status);
    if (options.json)
        print_json_error(code != NULL ? code : "EFAILED", error);
    fprintf(stderr, "kho-node: %s\n", error);
    return EXIT_FAILED;
}

int main(int argc, char **argv)
{
    char error[256];
    const char *command = argc > 1 ? argv[1] : "";
    kho_std_fds_open();
    if (strcmp(command, "run") == 0)
        return run(argc - 1, argv + 1);
    if (strcmp(command, "init") == 0)
        return init(argc - 1, argv + 1);
    if (strcmp(command, "help") == 0 || strcmp(command, "--help") == 0 ||
        strcmp(command, "-h") == 0)
        return help_print();
    if (strcmp(command, "version") == 0 || strcmp(command, "--version") == 0) {
        printf("kho-node %s (protocol %u)\n", KHO_VERSION, KHO_PROTOCOL);
        return fflush(stdout) == 0 ? EXIT_DONE : EXIT_FAILED;
    }
    if (argc < 2)
        return usage_refuse("no command given; use init, run, help or version");
    snprintf(error, sizeof error, "unknown command \"%.100s\"; use init, run, help or version",
             command);
    return usage_refuse(error);
}
