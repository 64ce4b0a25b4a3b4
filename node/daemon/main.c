/* main.c: the program kho-node: its commands, and what `run` sets up before the shards' loops.
 *
 * `run`: options, limits, the listening socket, the data folder (locked), random identities, then
 * shards_run() until a signal. The listening socket comes first, since it changes nothing. Exit
 * codes stand in the help below. */
#include <errno.h>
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
    OTHER_FILES = 4096      /* descriptors for segments and for sockets before their HELLO */
};

static const char help_text[] =
    "NAME\n"
    "  kho-node - storage node of kho\n"
    "\n"
    "SYNOPSIS\n"
    "  kho-node init DIR [--segment-size SIZE] [--shards N] [--json]\n"
    "  kho-node run DIR [--listen HOST:PORT] [--memory SIZE] [--config FILE] ...\n"
    "  kho-node help | version\n"
    "\n"
    "INIT\n"
    "  Makes the data folder DIR (mode 0700) with a new random incarnation. DIR must not exist or\n"
    "  must be empty: records are never overwritten.\n"
    "  --segment-size SIZE  of a segment file, 32M to 256M, a multiple of 1M (256M, or less if\n"
    "                       the volume is too small for that)\n"
    "  --shards N           shards of the folder, 1 to 256, fixed from then on: each is a thread "
    "with\n"
    "                       a log of its own, so one for each core that the node may use (1)\n"
    "  --json               prints what was made as one JSON object\n"
    "\n"
    "RUN\n"
    "  Serves the data folder DIR until SIGTERM or SIGINT; then it finishes what is in flight and\n"
    "  leaves. A second signal makes it leave at once, which is as safe as a crash. SIGHUP,\n"
    "  SIGUSR1 and SIGUSR2 are logged and ignored.\n"
    "  --data DIR           the data folder, where it isn't given as a word\n"
    "  --listen HOST:PORT   where to listen; port 0: any free one, named in the log\n"
    "                       (127.0.0.1:7700); without :PORT, port 7700\n"
    "  --insecure           allows an address beyond loopback though there is no TLS: whoever\n"
    "                       reaches it can read, change and drop all records\n"
    "  --shards N           refuse to serve a folder of another number of shards\n"
    "  --memory SIZE        bound on the node's memory: index, cache and buffers, divided among "
    "its\n"
    "                       shards; at it new keys are refused as full. At least 72M a shard (1G)\n"
    "  --connections N      client processes served at once, 1 to 16384. At the limit, idle\n"
    "                       clients are evicted and active ones take turns. Admins have 64 more\n"
    "                       (4096; down to 256 with less than 105M of memory per shard)\n"
    "  --reserve SIZE       free disk below which user writes are refused (deletes and repair\n"
    "                       below half of it) (1G)\n"
    "  --compact-rate SIZE  bytes a second of the segments that compaction reads, to copy what is\n"
    "                       wanted and give the disk back the rest, once half of what is full is\n"
    "                       dead; more while the disk is short or writes would outrun it, down\n"
    "                       to a sixteenth beside services that write little. 0: none (64M)\n"
    "  --regroup-rate SIZE  bytes a second that are put in the order of partitions while nobody\n"
    "                       asks, a quarter while services ask for little: listings, repairs and\n"
    "                       moves of small records then read a fraction; each is written once\n"
    "                       more. 0: none (8M)\n"
    "  --scrub-days N       everything is read again and its hashes checked within so many days,\n"
    "                       0 to 3650; 0: never (14)\n"
    "  --idle-mark-ms N     after so long without a write the log's end is marked, 1 to 60000 "
    "(50)\n"
    "  --commits N          commits in flight at once, 1 to 16 (4)\n"
    "  --watch-us N         how long a shard looks for the next thing to end before it sleeps, "
    "while\n"
    "                       that pays, 0 to 1000 (50): single requests end sooner, for more CPU\n"
    "  --log-level LEVEL    info, warning or error (info)\n"
    "  --config FILE        options from a file: \"name = value\" lines, names as above without\n"
    "                       dashes, switches as yes or no; a flag wins over the file\n"
    "\n"
    "  SIZE is a number of bytes, or one with K, M, G or T (powers of 1024).\n"
    "\n"
    "LOG\n"
    "  Standard error, one line an event. \"serving on HOST:PORT\" says that clients are taken;\n"
    "  under systemd the unit becomes ready then (Type=notify).\n"
    "\n"
    "ENVIRONMENT\n"
    "  NOTIFY_SOCKET, JOURNAL_STREAM  set by systemd: readiness, and priorities instead of times\n"
    "  NO_COLOR                       no colours on a terminal\n"
    "\n"
    "EXIT STATUS\n"
    "  0  done, or stopped by a signal\n"
    "  1  failed: the last line of the log says at what\n"
    "  2  wrong command, option or configuration file\n"
    "  3  this machine refuses io_uring, and there is no other engine; the log names the remedy\n";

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

/* Returns --connections, or its default. The connection table is part of a shard's memory, so the
 * default is lower if a shard has little more than the 64 MiB that it needs in any case. */
static uint64_t clients_wanted(const struct options *options, uint32_t shards)
{
    if (options->connections != 0)
        return options->connections;
    uint64_t memory = options_shard_memory(options, shards);
    uint64_t spare = memory - kho_min(memory, 64u << 20);
    return kho_min(kho_max(spare / (8u << 10), 256), 4096);
}

/* Raises the limit of open files to the hard limit, and returns how many clients fit into it. Each
 * client needs one socket per shard, and sockets must not use up the descriptors of the log. */
static uint32_t clients_fit(uint64_t wanted, uint32_t shards)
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
    journal_write(EVENT_WARNING,
                  "the limit of open files is %llu, but --connections %llu needs %llu: serving "
                  "%llu clients at once; raise the limit (LimitNOFILE, ulimit -n)",
                  (unsigned long long)limit.rlim_max, (unsigned long long)wanted,
                  (unsigned long long)needed, (unsigned long long)clients);
    return (uint32_t)clients;
}

static int folder_serve(const struct options *options, const struct folder *folder, int listen_fd,
                        const char *address)
{
    char incarnation[33], memory[UNITS_TEXT_SIZE], serving[OPTIONS_PATH_MAX + 128];
    struct shards_options shards = {.folder = folder,
                                    .watch_ns = options->watch_us * 1000,
                                    .listen_fd = listen_fd,
                                    .address = address,
                                    .serving = serving};
    struct shard_options *shard = &shards.shard;
    uint32_t count = folder->identity.shard_count;
    shard_options_init(shard);
    shard->incarnation = folder->identity.incarnation;
    shard->segment_bytes = folder->identity.segment_bytes;
    shard->clients_max = clients_fit(clients_wanted(options, count), count);
    shard->connections_max = shard->clients_max + ADMIN_CONNECTIONS;
    shard->memory_max = options_shard_memory(options, count);
    shard->commits_max = (uint32_t)options->commits;
    shard->idle_mark_ms = (uint32_t)options->idle_mark_ms;
    shard->reserve_bytes = options->reserve_bytes;
    /* The shards share the disk. */
    shard->compact_rate = (options->compact_rate + count - 1) / count;
    shard->regroup_rate = (options->regroup_rate + count - 1) / count;
    shard->scrub_ms = options->scrub_days * DAY_MS;
    if (getrandom(shard->boot.bytes, sizeof shard->boot.bytes, 0) !=
        (ssize_t)sizeof shard->boot.bytes) {
        journal_write(EVENT_ERROR, "no random bytes: %s", strerror(errno));
        return EXIT_FAILED;
    }
    folder_id_text(&folder->identity.incarnation, incarnation);
    units_format_size(options->memory_bytes, memory);
    capacity_check_memory(options->memory_bytes);
    capacity_check_volumes(options->data, folder, options->reserve_bytes);
    snprintf(serving, sizeof serving, "folder %s, incarnation %s, memory %s", options->data,
             incarnation, memory);
    switch (shards_run(&shards)) {
    case DRIVER_DONE:
        return EXIT_DONE;
    case DRIVER_NO_URING:
        return EXIT_NO_URING;
    case DRIVER_FAILED:
        break;
    }
    return EXIT_FAILED;
}

/* The first touch of a huge page zeroes 2 MiB: milliseconds in which a shard answers nobody. Where
 * the system gives them to all who don't object, each buffer of compaction costs many. */
static void huge_pages_refuse(void)
{
    if (prctl(PR_SET_THP_DISABLE, 1, 0, 0, 0) != 0)
        journal_write(EVENT_WARNING, "huge pages can't be refused (%s): answers may take longer",
                      strerror(errno));
}

static int run(int argc, char **argv)
{
    static struct options options;
    char error[OPTIONS_ERROR_MAX], address[300];
    struct folder folder;
    if (options_read_run(argc, argv, &options, error) != 0)
        return usage_refuse(error);
    if (options.help)
        return help_print();
    journal_open((enum event_level)options.log_level);
    /* The signals to ignore stay pending until shards_run() logs them. */
    sigset_t ignored;
    kho_signals_init();
    kho_signals_ignored(&ignored);
    sigprocmask(SIG_BLOCK, &ignored, NULL);
    huge_pages_refuse();
    int listen_fd = listen_bind(options.listen, options.insecure != 0, address, sizeof address,
                                error, sizeof error);
    if (listen_fd < 0) {
        journal_write(EVENT_ERROR, "%s", error);
        return listen_fd == -2 ? EXIT_USAGE : EXIT_FAILED;
    }
    int result = EXIT_FAILED;
    if (folder_open(options.data, &folder, error) != 0) {
        journal_write(EVENT_ERROR, "%s", error);
    } else if (options_shards_check(&options, folder.identity.shard_count, error) != 0) {
        journal_write(EVENT_ERROR, "%s", error);
        folder_close(&folder);
        result = EXIT_USAGE;
    } else {
        result = folder_serve(&options, &folder, listen_fd, address);
        folder_close(&folder);
    }
    close(listen_fd);
    return result;
}

static int init(int argc, char **argv)
{
    static struct options options;
    char error[OPTIONS_ERROR_MAX];
    if (options_read_init(argc, argv, &options, error) != 0)
        return usage_refuse(error);
    if (options.help)
        return help_print();
    journal_open((enum event_level)options.log_level);
    return init_run(&options);
}

int main(int argc, char **argv)
{
    char error[256];
    const char *command = argc > 1 ? argv[1] : "";
    kho_standard_open();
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
        return usage_refuse("no command: init, run, help or version");
    snprintf(error, sizeof error, "\"%.100s\" is no command: init, run, help or version", command);
    return usage_refuse(error);
}
