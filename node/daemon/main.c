/* main.c: the commands of kho-node, and the setup that precedes the shards' event loops.
 *
 * `run` parses the options, binds the listening socket, loads the master keys, checks them against
 * the data directory, locks it, loads the node key and the certificate, sets the limits, generates
 * a boot id, and calls threads_run() until a signal arrives. It binds the socket first because that
 * changes nothing on disk. On SIGHUP, it parses the same arguments and the configuration file
 * again. The help text below lists the exit codes. */
#include <errno.h>
#include <jansson.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <unistd.h>

#include <internal/base/std_fds.h>
#include <internal/base/units.h>
#include <internal/program/logger.h>
#include <internal/program/signals.h>

#include "node/daemon/capacity.h"
#include "node/daemon/certs.h"
#include "node/daemon/check.h"
#include "node/daemon/init.h"
#include "node/daemon/master_keys.h"
#include "node/daemon/options.h"
#include "node/io/datadir.h"
#include "node/io/listen.h"
#include "node/io/threads.h"
#include "node/io/warnings.h"

enum { EXIT_DONE = 0, EXIT_FAILED = 1, EXIT_USAGE = 2, EXIT_NO_URING = 3, EXIT_NO_DATA = 4 };

/* The settings of `run`, and what a reload needs to read them again. */
struct settings {
    int argc;
    char **argv;
    struct options options; /* the options in effect */
    uint32_t shards;
    struct datadir datadir;
    struct keyring keyring;   /* the master keys loaded at startup, until the shards start */
    struct node_key node_key; /* zero without --certs */
    struct certs certs;       /* zero without --certs */
};

static const char help_start[] =
    "NAME\n"
    "  kho-node - the storage node of kho\n"
    "\n"
    "SYNOPSIS\n"
    "  kho-node check DIR [--config FILE] [--json] ...\n"
    "  kho-node init DIR [--segment-size SIZE] [--shards N] [--json] ...\n"
    "  kho-node run DIR [--listen HOST:PORT] [--certs DIR --key-file FILE] ...\n"
    "  kho-node help | version\n"
    "\n"
    "EXAMPLE\n"
    "  kho-node check ./data --memory 4G\n"
    "  kho-node init ./data\n"
    "  kho-node run ./data --listen 127.0.0.1:7700 --memory 4G\n"
    "\n";
static const char help_check[] =
    "CHECK\n"
    "  Check that this machine can run a node in DIR: the configuration, the\n"
    "  certificate, the master keys, the listen address, the kernel, the I/O engine,\n"
    "  OpenSSL, the directory and its owner, the node key, the file system, free\n"
    "  space, direct I/O, the latency of a synced write, memory, the limits on locked\n"
    "  memory and open files, and the clock. Each line says ok, warning or failure,\n"
    "  with the remedy. The exit code is 1 after a failure.\n"
    "  The check works before and after init, and beside a running node. It writes\n"
    "  only to a temporary file. Run it as the node's user; the limits that it\n"
    "  reports are those of its own process. It takes the options of run, and:\n"
    "\n";
static const char help_init[] =
    "INIT\n"
    "  Create the data directory DIR (mode 0700) with a new incarnation, the random\n"
    "  id by which the cluster recognises this directory.\n"
    "  DIR must be empty or not exist, so that no records are overwritten.\n"
    "  To give a shard its own disk, first mount that at DIR/shard-000 and so on.\n"
    "\n";
static const char help_run[] =
    "RUN\n"
    "  Serve the data directory DIR. On SIGTERM or SIGINT, complete the requests in\n"
    "  flight and exit. On a second signal, exit immediately; acknowledged writes\n"
    "  are safe.\n"
    "  On SIGHUP, read the configuration file again and apply log-level, log-format,\n"
    "  reserve, compact-rate, recluster-rate, scrub-days, audit-max and\n"
    "  erasure-period. The log says what changed and what needs a restart. An\n"
    "  invalid file changes nothing. An encrypted node also reads its master keys\n"
    "  again, and rotates to the first.\n"
    "\n";
static const char help_end[] =
    "  SIZE is a number of bytes, optionally with K, M, G or T (powers of 1024).\n"
    "  TIME needs a unit, as in 30s, 10m, 6h or 2d.\n"
    "\n"
    "LOG\n"
    "  The node logs to standard error, one line per event. After the line\n"
    "  \"serving on HOST:PORT\" it accepts clients, and its systemd unit is ready.\n"
    "\n"
    "ENVIRONMENT\n"
    "  KHO_IO_ENGINE   The default of --io-engine.\n"
    "  NOTIFY_SOCKET   Set by systemd. The node reports its readiness there.\n"
    "  WATCHDOG_USEC   Set by systemd. The node notifies the watchdog unless its\n"
    "                  main thread hangs or a shard spins. It goes on doing so if\n"
    "                  the disk hangs, because a restart would not help.\n"
    "  CREDENTIALS_DIRECTORY\n"
    "                  Set by systemd. It has the file of --key-credential.\n"
    "  JOURNAL_STREAM  Set by systemd. Log lines then have a syslog priority\n"
    "                  instead of a timestamp.\n"
    "  NO_COLOR        Disables colours on a terminal.\n"
    "\n"
    "EXIT STATUS\n"
    "  0  Success, or stopped by a signal.\n"
    "  1  Failure. The last log line gives the cause.\n"
    "  2  Invalid command, option, configuration file or certificate directory, or\n"
    "     a master key is missing.\n"
    "  3  The kernel refuses --io-engine uring. The log gives the remedy.\n"
    "  4  The data directory is missing or unusable. The log gives the remedy.\n";

static int help_print(void)
{
    static const char *const commands[] = {
        [COMMAND_CHECK] = help_check, [COMMAND_INIT] = help_init, [COMMAND_RUN] = help_run};
    fputs(help_start, stdout);
    for (enum node_command command = COMMAND_CHECK; command <= COMMAND_RUN; command++) {
        fputs(commands[command], stdout);
        options_print_help(command);
        putchar('\n');
    }
    fputs(help_end, stdout);
    return fflush(stdout) == 0 ? EXIT_DONE : EXIT_FAILED;
}

static int usage_refuse(const char *error)
{
    fprintf(stderr, "kho-node: %s\nTry 'kho-node help'.\n", error);
    return EXIT_USAGE;
}

/* Reads the configuration file again; see threads_options.reload. */
static bool settings_reload(void *argument, struct shard_tuning *ret_tuning)
{
    struct settings *settings = argument;
    struct options *options = &settings->options, wanted;
    char error[OPTIONS_ERROR_MAX], applied[OPTIONS_ERROR_MAX], deferred[OPTIONS_ERROR_MAX];
    if (options->config[0] == '\0') {
        /* With a certificate, the signal is not ignored: it still reloads that and the master
         * keys. */
        if (options->certs[0] == '\0')
            logger_write(LEVEL_WARNING, "SIGHUP ignored: the node was started without --config, so "
                                        "it has no file to reload");
        return false;
    }

    if (options_read_run(settings->argc, settings->argv, &wanted, error) != 0 ||
        options_shards_check(&wanted, settings->shards, error) != 0) {
        logger_write(LEVEL_ERROR,
                     "the configuration was not reloaded, and the old settings stay in effect: %s",
                     error);
        return false;
    }

    /* Writing the default into the file is no change. */
    options->memory_bytes = options_memory(options, settings->shards);
    wanted.memory_bytes = options_memory(&wanted, settings->shards);

    /* Use the more verbose of the old and the new log level to log the reload itself. */
    logger_configure((enum log_level)kho_min(options->log_level, wanted.log_level),
                     (enum logger_format)wanted.log_format);
    options_update(options, &wanted, applied, deferred);
    logger_write(LEVEL_INFO, "configuration reloaded from %s: %s%s", options->config,
                 applied[0] != '\0' ? "changed " : "no setting in effect has changed", applied);
    if (deferred[0] != '\0')
        logger_write(LEVEL_WARNING, "restart the node to change %s", deferred);
    logger_configure((enum log_level)options->log_level, (enum logger_format)options->log_format);

    *ret_tuning = options_tuning(options, settings->shards);
    return true;
}

static void settings_refresh_credentials(void *argument, bool requested,
                                         struct mailboxes *mailboxes)
{
    struct settings *settings = argument;
    certs_refresh(&settings->certs, requested, mailboxes);
}

/* Reloads the master keys. It runs in another thread, so it reads only constant settings. */
static bool settings_reload_keys(void *argument, struct keyring *keyring)
{
    const struct settings *settings = argument;
    return master_keys_reload(&settings->options, &settings->datadir, &settings->node_key, keyring);
}

static void capacity_warn(const struct options *options, const struct shard_options *shard,
                          const struct datadir *datadir)
{
    char text[CAPACITY_TEXT_MAX];
    if (!capacity_memory_fits(options, datadir->identity.shard_count, shard, text))
        warnings_log(WARNING_MEMORY, "%s", text);
    for (uint32_t i = 0; i < datadir->identity.shard_count; i++)
        if (datadir_first_on_volume(datadir, i) == i &&
            !capacity_shards_fit(options->data, datadir, i, options->reserve_bytes, text))
            warnings_log(WARNING_VOLUME, "%s", text);
}

static int serve_datadir(struct settings *settings, int listen_fd, const char *address)
{
    const struct datadir *datadir = &settings->datadir;
    const struct options *options = &settings->options;
    char incarnation[33], memory[UNITS_TEXT_SIZE], serving[OPTIONS_PATH_MAX + 128];
    char warning[CAPACITY_TEXT_MAX];
    struct threads_options shards = {.datadir = datadir,
                                     .listen_fd = listen_fd,
                                     .address = address,
                                     .description = serving,
                                     .credentials = settings->certs.credentials,
                                     .keyring = &settings->keyring,
                                     .reload = settings_reload,
                                     .refresh_credentials = settings_refresh_credentials,
                                     .reload_keys = settings_reload_keys,
                                     .reload_argument = settings};

    struct shard_options *shard = &shards.shard;
    settings->shards = datadir->identity.shard_count;
    options_shard(options, settings->shards, shard, warning);
    if (warning[0] != '\0')
        warnings_log(WARNING_OPEN_FILES, "%s", warning);

    shards.engine = options_engine(options, shard);
    shard->incarnation = datadir->identity.incarnation;
    shard->segment_bytes = datadir->identity.segment_bytes;

    /* The boot id is new at each start, so that clients can tell that the node has restarted. */
    if (getrandom(shard->boot.bytes, sizeof shard->boot.bytes, 0) !=
        (ssize_t)sizeof shard->boot.bytes) {
        logger_write(LEVEL_ERROR, "cannot generate a random boot id: %s", strerror(errno));
        return EXIT_FAILED;
    }

    datadir_id_text(&datadir->identity.incarnation, incarnation);
    units_format_size(options_memory(options, datadir->identity.shard_count), memory);
    capacity_warn(options, shard, datadir);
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
 * pauses. Since Linux 6.18, a flag keeps them for memory that requests them with madvise(), as the
 * table of promises does. Older kernels reject that flag. */
static void huge_pages_disable(void)
{
    const unsigned long except_advised = 1 << 1; /* PR_THP_DISABLE_EXCEPT_ADVISED */
    if (prctl(PR_SET_THP_DISABLE, 1, except_advised, 0, 0) != 0 &&
        prctl(PR_SET_THP_DISABLE, 1, 0, 0, 0) != 0)
        warnings_log(WARNING_HUGE_PAGES,
                     "cannot disable transparent huge pages (%s); latency may be higher",
                     strerror(errno));
}

/* Returns true if an error of datadir_open() lasts until an admin acts. A service manager should
 * then report the failure, instead of hiding it in a series of restarts. */
static bool needs_admin(int status)
{
    return status == -ENOENT || status == -ENOTDIR || status == -ELOOP || status == -EACCES ||
           status == -EPERM || status == -EROFS || status == -EOPNOTSUPP || status == -EBADMSG;
}

/* Maps a certificate error to an exit code. EXIT_FAILED lets systemd retry a temporary error. */
static int certs_exit_code(int status)
{
    if (status == KHO_ECERTEXPIRED || status == -ENOMEM)
        return EXIT_FAILED;
    return status == 0 ? EXIT_DONE : EXIT_USAGE;
}

/* Checks the certificate before --init creates a data directory. Returns an exit code. */
static int credentials_check(const struct options *options)
{
    char error[CERTS_TEXT_MAX];
    struct credentials *credentials = NULL;
    if (!options->init || options->certs[0] == '\0')
        return EXIT_DONE;
    int status = certs_load(options->certs, NULL, &credentials, error);
    if (status != 0)
        logger_write(LEVEL_ERROR, "--certs: %s", error);
    credentials_unref(credentials);
    return certs_exit_code(status);
}

/* Loads the master keys, and returns an exit code. A failed --key-command gives EXIT_FAILED, so
 * that a service manager tries again: the key service may only be unreachable. */
static int keys_load(struct settings *settings)
{
    char error[MASTER_KEYS_TEXT_MAX];
    int status = master_keys_load(&settings->options, &settings->keyring, error);
    if (status == 0)
        return EXIT_DONE;
    logger_write(LEVEL_ERROR, "%s", error);
    return status == -ENOMEM || settings->options.key_command[0] != '\0' ? EXIT_FAILED : EXIT_USAGE;
}

/* Logs an error about the data directory, and returns its exit code. */
static int datadir_failure(int status, const char *error)
{
    logger_write(LEVEL_ERROR, "%s", error);
    return needs_admin(status) ? EXIT_NO_DATA : EXIT_FAILED;
}

/* Checks that the options and the master keys suit the data directory, without changing it. Returns
 * an exit code. */
static int datadir_check(const struct settings *settings)
{
    const struct options *options = &settings->options;
    char text[DATADIR_ERROR_MAX];
    struct datadir datadir;
    int status = datadir_inspect(options->data, &datadir, text);
    if (status != 0)
        return datadir_failure(status, text);

    bool suitable = options_shards_check(options, datadir.identity.shard_count, text) == 0 &&
                    master_keys_check(options, &datadir, &settings->keyring, text) == 0;
    datadir_close(&datadir);

    if (!suitable)
        logger_write(LEVEL_ERROR, "%s", text);
    else if (options_encrypted(options))
        logger_write(LEVEL_INFO, "encryption is on: %s", text);
    return suitable ? EXIT_DONE : EXIT_USAGE;
}

/* Loads the node key and the certificate, if the options call for them. Returns an exit code. */
static int credentials_open(struct settings *settings)
{
    const struct options *options = &settings->options;
    char error[DATADIR_ERROR_MAX];
    if (options->certs[0] == '\0')
        return EXIT_DONE;
    int status = node_key_open(options->data, &settings->datadir, &settings->keyring,
                               &settings->node_key, error);
    if (status != 0)
        return datadir_failure(status, error);
    return certs_exit_code(certs_init(&settings->certs, options->certs, &settings->node_key));
}

/* Opens the data directory and serves it. Returns an exit code. */
static int datadir_run(struct settings *settings, int listen_fd, const char *address)
{
    char error[DATADIR_ERROR_MAX];
    int status = init_if_requested(&settings->options, error);
    int result = status == 0 ? datadir_check(settings) : datadir_failure(status, error);
    if (result != EXIT_DONE)
        return result;

    /* Opening writes the lock file, so it follows the check. A start with wrong options or keys
     * then leaves an existing data directory unchanged. */
    status = datadir_open(settings->options.data, &settings->datadir, error);
    if (status != 0)
        return datadir_failure(status, error);

    result = credentials_open(settings);
    if (result == EXIT_DONE)
        result = serve_datadir(settings, listen_fd, address);

    certs_fini(&settings->certs);
    OPENSSL_cleanse(&settings->node_key, sizeof settings->node_key);
    datadir_close(&settings->datadir);
    return result;
}

static int run(int argc, char **argv)
{
    static struct settings settings;
    struct options *options = &settings.options;
    char error[OPTIONS_ERROR_MAX], address[300];
    if (options_read_run(argc, argv, options, error) != 0)
        return usage_refuse(error);
    if (options->help)
        return help_print();

    logger_open(STDERR_FILENO, NULL);
    logger_configure((enum log_level)options->log_level, (enum logger_format)options->log_format);
    settings.argc = argc;
    settings.argv = argv;

    /* Block the signals that must not end the node, such as SIGHUP. If one arrives during startup,
     * it stays pending until threads_run() handles it. */
    sigset_t ignored;
    signals_init();
    signals_ignored(&ignored);
    sigprocmask(SIG_BLOCK, &ignored, NULL);

    logger_write(LEVEL_INFO, "kho-node %s (protocol %u) is starting with pid %d", KHO_VERSION,
                 KHO_PROTOCOL, (int)getpid());
    int result = credentials_check(options);
    if (result != EXIT_DONE)
        return result;

    int listen_fd = listen_bind(options->listen, options_allow_remote(options), address,
                                sizeof address, error, sizeof error);
    if (listen_fd < 0) {
        logger_write(LEVEL_ERROR, "%s", error);
        return listen_fd == LISTEN_INVALID ? EXIT_USAGE : EXIT_FAILED;
    }

    if (listen_is_loopback(listen_fd)) /* No other machine can use the node, so this is a trial. */
        warnings_omit_tuning();
    huge_pages_disable();

    result = keys_load(&settings);
    if (result == EXIT_DONE)
        result = datadir_run(&settings, listen_fd, address);

    OPENSSL_cleanse(&settings.keyring, sizeof settings.keyring);
    close(listen_fd);
    return result;
}

/* Prints an error to standard output as a JSON object, in the same form as the kho command does. */
static void print_json_error(const char *code, const char *message)
{
    json_t *json = json_pack("{s:s, s:o}", "code", code, "message", logger_json_string(message));
    json_dumpf(json, stdout, JSON_COMPACT);
    putchar('\n');
    json_decref(json);
}

static int init(int argc, char **argv)
{
    static struct options options;
    char error[OPTIONS_ERROR_MAX];
    if (options_read_init(argc, argv, &options, error) != 0) {
        if (args_mention(argc, argv, "--json"))
            print_json_error("EUSAGE", error);
        return usage_refuse(error);
    }
    if (options.help)
        return help_print();

    logger_open(STDERR_FILENO, NULL);
    logger_configure((enum log_level)options.log_level, LOGGER_TEXT);
    int status = init_run(&options, error);
    if (status == 0)
        return fflush(stdout) == 0 ? EXIT_DONE : EXIT_FAILED;

    /* Any other error is a negated errno value, whose name serves as the code. */
    const char *code = status == KHO_EKEYSOURCE ? "EKEYSOURCE" : strerrorname_np(-status);
    if (options.json)
        print_json_error(code != NULL ? code : "EFAILED", error);
    fprintf(stderr, "kho-node: %s\n", error);
    return EXIT_FAILED;
}

static int check(int argc, char **argv)
{
    static struct options options;
    char error[OPTIONS_ERROR_MAX];
    if (options_read_check(argc, argv, &options, error) != 0) {
        if (args_mention(argc, argv, "--json"))
            print_json_error("EUSAGE", error);
        return usage_refuse(error);
    }
    if (options.help)
        return help_print();

    logger_open(STDERR_FILENO, NULL);
    logger_configure(LEVEL_WARNING, LOGGER_TEXT);

    /* A limit on file sizes must fail the trial write, instead of killing the process. */
    signal(SIGXFSZ, SIG_IGN);
    bool passed = check_run(&options, error);
    return fflush(stdout) == 0 && passed ? EXIT_DONE : EXIT_FAILED;
}

int main(int argc, char **argv)
{
    char error[256];
    const char *command = argc > 1 ? argv[1] : "";

    /* If a standard stream were closed, a data file could get its descriptor and receive log
     * lines. */
    kho_std_fds_open();

    if (strcmp(command, "run") == 0)
        return run(argc - 1, argv + 1);
    if (strcmp(command, "init") == 0)
        return init(argc - 1, argv + 1);
    if (strcmp(command, "check") == 0)
        return check(argc - 1, argv + 1);
    if (strcmp(command, "help") == 0 || strcmp(command, "--help") == 0 ||
        strcmp(command, "-h") == 0)
        return help_print();
    if (strcmp(command, "version") == 0 || strcmp(command, "--version") == 0) {
        if (argc > 2)
            return usage_refuse("too many arguments: kho-node version");
        printf("kho-node %s (protocol %u, data format %d)\n", KHO_VERSION, KHO_PROTOCOL,
               DATADIR_FORMAT);
        return fflush(stdout) == 0 ? EXIT_DONE : EXIT_FAILED;
    }

    if (argc < 2)
        return usage_refuse("no command given; use check, init, run, help or version");
    snprintf(error, sizeof error,
             "unknown command \"%.100s\"; use check, init, run, help or version", command);
    return usage_refuse(error);
}
