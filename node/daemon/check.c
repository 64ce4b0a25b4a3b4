/* check.c: the checks of `kho-node check`, and their output.
 *
 * A *failure* means that the node would not start or could not write, and a *warning* that it would
 * work badly. Where possible, the checks use the code that `run` uses, so that the two agree. A
 * check that depends on a failed one is left out.
 *
 * A node may be running in the directory, so nothing here takes its lock, opens a segment or leaves
 * a file behind. Before `init`, the volume of the directory or of its parent is checked. */
#include "node/daemon/check.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <pwd.h>
#include <stdarg.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/timex.h>
#include <sys/utsname.h>
#include <time.h>
#include <unistd.h>

#include <openssl/crypto.h>

#include <internal/base/units.h>
#include <internal/program/logger.h>

#include "node/base/disk_remedy.h"
#include "node/daemon/capacity.h"
#include "node/daemon/certs.h"
#include "node/daemon/master_keys.h"
#include "node/daemon/openssl_speed.h"
#include "node/daemon/sync_probe.h"
#include "node/io/listen.h"
#include "node/io/locked_memory.h"
#include "node/io/loop.h"

enum result { RESULT_OK, RESULT_WARNING, RESULT_FAILURE };

enum {
    SYNC_SLOW_MS = 10, /* a median sync latency above this is slower than a good hard disk */
    CLOCK_TOLERANCE_MS = 60000,
    MESSAGE_COLUMN = 24,
    COLUMNS = 80
};

struct check {
    const struct options *options;
    json_t *lines; /* the results, with --json */
    uint32_t counts[RESULT_FAILURE + 1];
    bool initialised; /* `datadir` is open */
    struct datadir datadir;
    long node_pid; /* the pid of the node that runs in the directory, or 0 */
    int new_fd;    /* if not initialised: the empty directory or its parent; otherwise -1 */
    bool absent;   /* the directory does not exist, so new_fd is its parent */
    struct keyring keyring;
    struct shard_options shard;
    struct io_engine *engine; /* NULL if it cannot be created */
    bool disk_hangs;          /* the engine has a request in flight that has timed out */
};

/* --- Output ----------------------------------------------------------------------------------- */

static void message_print(const char *text)
{
    size_t column = MESSAGE_COLUMN;
    while (*text != '\0') {
        size_t len = strcspn(text, " ");
        if (column > MESSAGE_COLUMN && column + 1 + len > COLUMNS) {
            printf("\n%*s", MESSAGE_COLUMN, "");
            column = MESSAGE_COLUMN;
        }
        column += (size_t)printf("%s%.*s", column > MESSAGE_COLUMN ? " " : "", (int)len, text);
        text += len + strspn(text + len, " ");
    }
    putchar('\n');
    fflush(stdout); /* the next check may take a while */
}

/* Records a result. `name` is the check's stable id in JSON; text output shows '_' as a space. */
__attribute__((format(printf, 4, 5))) static void
report(struct check *check, const char *name, enum result result, const char *format, ...)
{
    static const char *const results[] = {"ok", "warning", "failure"};
    char message[2 * OPTIONS_ERROR_MAX], label[16];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(message, sizeof message, format, arguments);
    va_end(arguments);

    check->counts[result]++;
    if (check->options->json) {
        json_array_append_new(check->lines,
                              json_pack("{s:s, s:s, s:o}", "name", name, "result", results[result],
                                        "message", logger_json_string(message)));
        return;
    }

    snprintf(label, sizeof label, "%s",
             strcmp(name, "direct_io") == 0   ? "direct I/O"
             : strcmp(name, "io_engine") == 0 ? "I/O engine"
                                              : name);
    if (strchr(label, '_') != NULL)
        *strchr(label, '_') = ' ';
    printf("%-9s%-15s", results[result], label);
    message_print(message);
}

static void summary_print(const struct check *check)
{
    uint32_t failures = check->counts[RESULT_FAILURE], warnings = check->counts[RESULT_WARNING];
    if (check->options->json) {
        json_t *json =
            json_pack("{s:s, s:i, s:i, s:O}", "code", failures == 0 ? "OK" : "EFAILED", "failures",
                      (int)failures, "warnings", (int)warnings, "checks", check->lines);
        json_dumpf(json, stdout, JSON_COMPACT);
        json_decref(json);
        putchar('\n');
    } else if (!check->options->config_only) {
        printf("\n%u failure%s, %u warning%s.\n", failures, failures == 1 ? "" : "s", warnings,
               warnings == 1 ? "" : "s");
    }
}

/* --- The configuration ------------------------------------------------------------------------ */

static uint32_t shard_count(const struct check *check)
{
    return check->initialised ? check->datadir.identity.shard_count
                              : (uint32_t)kho_max(check->options->shards, 1);
}

static bool same_directory(const char *a, const char *b)
{
    struct stat first, second;
    return strcmp(a, b) == 0 || (stat(a, &first) == 0 && stat(b, &second) == 0 &&
                                 first.st_dev == second.st_dev && first.st_ino == second.st_ino);
}

static void configuration_check(struct check *check, const char *file_error)
{
    const struct options *options = check->options;
    const char *name = "configuration";
    char error[OPTIONS_ERROR_MAX];
    if (file_error[0] != '\0')
        report(check, name, RESULT_FAILURE, "%s", file_error);
    else if (options_shards_check(options, shard_count(check), error) != 0)
        report(check, name, RESULT_FAILURE, "%s", error);
    else if (options->data_in_file[0] != '\0' &&
             !same_directory(options->data_in_file, options->data))
        report(check, name, RESULT_WARNING,
               "%s names another data directory, %s; check that one, or correct the file",
               options->config, options->data_in_file);
    else if (options->config[0] != '\0')
        report(check, name, RESULT_OK, "%s is valid", options->config);
    else
        report(check, name, RESULT_OK, "the options are valid; --config FILE checks a file too");
}

static void certificate_check(struct check *check)
{
    struct credentials *credentials;
    char text[CERTS_TEXT_MAX];
    if (certs_load(check->options->certs, NULL, &credentials, text) != 0) {
        report(check, "certificate", RESULT_FAILURE, "%s", text);
        return;
    }

    const struct principal *self = &credentials_crypto(credentials)->self;
    uint64_t last_fifth_s = self->not_after_s - (self->not_after_s - self->not_before_s) / 5;
    bool ending = (uint64_t)time(NULL) >= last_fifth_s;
    certs_describe(credentials, text);
    report(check, "certificate", ending ? RESULT_WARNING : RESULT_OK, "%s%s", text,
           ending ? "; less than a fifth of its life is left; renew it with 'kho cert issue'" : "");
    credentials_unref(credentials);
}

static bool key_file_is_beside_data(const struct options *options)
{
    struct stat key, data;
    return stat(options->key_file, &key) == 0 && stat(options->data, &data) == 0 &&
           key.st_dev == data.st_dev;
}

/* Loads and checks the master keys. Returns false if they cannot be loaded here, or do not suit the
 * node's files. */
static bool master_keys_report(struct check *check)
{
    const struct options *options = check->options;
    const char *name = "master_keys";
    char text[MASTER_KEYS_TEXT_MAX];

    /* systemd does not pass its credential files to ExecReload= commands, such as this check. */
    if (options->key_credential[0] != '\0' &&
        (options->config_only || getenv("CREDENTIALS_DIRECTORY") == NULL)) {
        report(check, name, options->config_only ? RESULT_OK : RESULT_WARNING,
               "not checked, because only the node can read the credential %s",
               options->key_credential);
        return false;
    }

    int status = master_keys_load(options, &check->keyring, text);
    if (status == 0 && check->initialised)
        status = master_keys_check(options, &check->datadir, &check->keyring, text);
    else if (status == 0)
        snprintf(text, sizeof text, "the current master key is %08x",
                 key_id_short(&check->keyring.keys[0].id));

    /* An insecure node has no keys, and gets a line only if something is wrong. */
    if (status == 0 && !options->config_only && key_file_is_beside_data(options))
        report(check, name, RESULT_WARNING,
               "%s; but the key file is on the same volume as the data, so a stolen disk has both; "
               "move it",
               text);
    else if (status != 0 || check->keyring.count > 0)
        report(check, name, status == 0 ? RESULT_OK : RESULT_FAILURE, "%s", text);
    return status == 0;
}

static void node_key_check(struct check *check)
{
    char error[DATADIR_ERROR_MAX];
    struct node_key key;
    int status = node_key_read(check->options->data, &check->datadir, &check->keyring, &key, error);
    OPENSSL_cleanse(&key, sizeof key);
    if (status == 0)
        report(check, "node_key", RESULT_OK, "the file is intact");
    else if (status == -ENOENT)
        report(check, "node_key", RESULT_OK, "the next start will create it");
    else
        report(check, "node_key", RESULT_FAILURE, "%s", error);
}

static void address_check(struct check *check)
{
    const char *address = check->options->listen;
    char error[OPTIONS_ERROR_MAX];
    int code = listen_check(address, options_allow_remote(check->options), error, sizeof error);
    if (code == 0)
        report(check, "address", RESULT_OK, "%s is available", address);
    else if (code == LISTEN_IN_USE && check->node_pid != 0)
        report(check, "address", RESULT_OK, "%s is in use, and the node is running", address);
    else
        report(check, "address", RESULT_FAILURE, "%s", error);
}

/* --- The machine ------------------------------------------------------------------------------ */

static void kernel_check(struct check *check)
{
    struct utsname system = {.release = ""};
    uint64_t version = 0;
    uname(&system);
    char *at = system.release;

    /* Each of the three numbers gets 16 bits, so that versions compare as integers. */
    for (int part = 0; part < 3; part++)
        version = version << 16 | strtoul(at + (*at == '.'), &at, 10);

    if (version >= (5ull << 32 | 15 << 16 | 3) || check->options->io_engine == IO_ENGINE_POSIX)
        report(check, "kernel", RESULT_OK, "Linux %s", system.release);
    else
        report(check, "kernel", RESULT_WARNING,
               "Linux %s is older than 5.15.3, so its io_uring may hang unless the vendor has "
               "backported the fixes; use Linux 6.1 or newer, or --io-engine posix",
               system.release);
}

static void engine_check(struct check *check)
{
    char error[IO_ENGINE_ERROR_MAX];
    struct io_engine_options options = options_engine(check->options, &check->shard);
    if (io_engine_create(&options, &check->engine, error) != 0)
        report(check, "io_engine", RESULT_FAILURE, "%s", error);
    else if (io_engine_fallback(check->engine) != NULL)
        report(check, "io_engine", RESULT_WARNING, "%s", io_engine_fallback(check->engine));
    else if (io_engine_idles_in_iowait(check->engine))
        report(check, "io_engine", RESULT_OK,
               "%s; before Linux 6.15, the node's idle time may be shown as iowait, which is "
               "harmless and says nothing about the disk",
               io_engine_description(check->engine));
    else
        report(check, "io_engine", RESULT_OK, "%s", io_engine_description(check->engine));
}

/* An old OpenSSL is no fault, and on most systems the admin cannot choose another, so this never
 * warns. */
static void openssl_check(struct check *check)
{
    const char *advice = openssl_speed_advice(OpenSSL_version_num(), openssl_speed_cpu_is_wide());
    report(check, "openssl", RESULT_OK, "version %s%s", OpenSSL_version(OPENSSL_VERSION_STRING),
           advice);
}

static void memory_check(struct check *check)
{
    char text[CAPACITY_TEXT_MAX];
    bool fits = capacity_memory_fits(check->options, shard_count(check), &check->shard, text);
    report(check, "memory", fits ? RESULT_OK : RESULT_WARNING, "%s", text);
}

/* Compares the size of the I/O buffers with RLIMIT_MEMLOCK. It does not try to lock them, because a
 * running node of the same user would already use up a part of that limit. */
static void locked_memory_check(struct check *check)
{
    struct shard *shard;
    char needed_text[UNITS_TEXT_SIZE], limit_text[UNITS_TEXT_SIZE];
    int code = shard_create(&check->shard, &shard);
    if (code == -EINVAL)
        return; /* --memory is too small, which configuration_check() has reported */
    if (code != 0) {
        report(check, "locked_memory", RESULT_FAILURE,
               "cannot allocate the buffers of a shard: %s; free some memory", strerror(-code));
        return;
    }

    uint64_t needed = locked_memory_needed(shard, shard_count(check));
    uint64_t limit = locked_memory_limit();
    shard_destroy(shard);

    units_format_size(needed, needed_text);
    if (check->engine != NULL && io_engine_kind(check->engine) == IO_ENGINE_POSIX)
        report(check, "locked_memory", RESULT_OK, "the posix I/O engine locks no memory");
    else if (limit >= needed)
        report(check, "locked_memory", RESULT_OK,
               "the %s of the I/O buffers and rings can be locked", needed_text);
    else
        report(check, "locked_memory", RESULT_WARNING,
               "the limit is %s, but io_uring needs %s, so writes will be slower; raise it "
               "with ulimit -l, or use the systemd unit, which sets LimitMEMLOCK",
               units_format_size(limit, limit_text), needed_text);
}

static void clock_check(struct check *check)
{
    /* Without modes, adjtimex() only reads the clock's state. It gives `maxerror` in
     * microseconds. */
    struct timex kernel = {.modes = 0};
    struct timespec now;
    char behind[UNITS_TEXT_SIZE];
    clock_gettime(CLOCK_REALTIME, &now);
    uint64_t now_ms = (uint64_t)now.tv_sec * 1000;
    uint64_t created_ms = check->initialised ? check->datadir.identity.created_ms : 0;
    int state = adjtimex(&kernel);

    if (created_ms > now_ms + CLOCK_TOLERANCE_MS)
        report(check, "clock", RESULT_WARNING,
               "the clock is %s behind the time at which the data directory was created; "
               "synchronise it",
               units_format_duration((double)(created_ms - now_ms) / 1000, behind));
    else if (state < 0)
        report(check, "clock", RESULT_WARNING,
               "cannot read the state of the clock: %s; check it with timedatectl",
               strerror(errno));
    else if (state == TIME_ERROR)
        report(check, "clock", RESULT_WARNING,
               "the clock is not synchronised, but the nodes' clocks must agree within 60 s; run "
               "chrony or systemd-timesyncd");
    else
        report(check, "clock", RESULT_OK, "synchronised to within %ld ms",
               kernel.maxerror / 1000 + 1);
}

/* --- The directory ---------------------------------------------------------------------------- */

/* Checks that `init` could create a node here, and opens the directory or its parent as new_fd. */
static void new_directory_check(struct check *check)
{
    const char *path = check->options->data;
    char error[DATADIR_ERROR_MAX], parent[OPTIONS_PATH_MAX];
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int cause = errno;

    /* A dangling link is not a missing directory, because `init` could not create one in its
     * place. */
    struct stat link;
    if (fd < 0 && lstat(path, &link) == 0 && S_ISLNK(link.st_mode)) {
        report(check, "directory", RESULT_FAILURE,
               "cannot open the target of the symbolic link %s: %s; mount its disk, or correct the "
               "link",
               path, strerror(cause));
        return;
    }

    check->absent = fd < 0;
    snprintf(parent, sizeof parent, "%s", path);
    if (check->absent)
        fd = open(dirname(parent), O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (fd < 0) {
        report(check, "directory", RESULT_FAILURE,
               "cannot open the parent of %s: %s; create it, or mount its disk", path,
               strerror(errno));
    } else if (!check->absent && datadir_check_empty(path, fd, error) != 0) {
        report(check, "directory", RESULT_FAILURE, "%s", error);
        close(fd);
    } else {
        report(check, "directory", RESULT_WARNING,
               "%s %s; for a new node, run 'kho-node init %s'; otherwise mount the node's disk",
               path, check->absent ? "does not exist yet" : "is empty", path);
        check->new_fd = fd;
    }
}

/* Reports on the data directory. `status` and `error` are the results of datadir_inspect(). */
static void directory_check(struct check *check, int status, const char *error)
{
    const char *path = check->options->data;
    char identity[OPTIONS_PATH_MAX + 8], running[48] = "no node is running in it";
    snprintf(identity, sizeof identity, "%s/node", path);
    if (status == -ENOENT && access(identity, F_OK) != 0) {
        new_directory_check(check);
    } else if (status != 0) {
        report(check, "directory", RESULT_FAILURE, "%s", error);
    } else {
        if (check->node_pid != 0)
            snprintf(running, sizeof running, "a node is running in it (pid %ld)", check->node_pid);
        report(check, "directory", RESULT_OK, "%s has %u shard%s; %s", path, shard_count(check),
               shard_count(check) == 1 ? "" : "s", running);
    }
}

/* Returns true if `name` in `dir_fd` exists and does not belong to `owner`. */
static bool is_foreign(int dir_fd, const char *name, uid_t owner)
{
    struct stat st;
    return fstatat(dir_fd, name, &st, AT_SYMLINK_NOFOLLOW) == 0 && st.st_uid != owner;
}

/* Finds a file of the node that does not belong to `owner`, and writes its relative path. */
static bool foreign_file_find(const struct datadir *datadir, uid_t owner, char *ret, size_t size)
{
    static const char *const top[] = {"node", "lock"};
    char name[DATADIR_NAME_MAX];
    for (size_t i = 0; i < KHO_COUNT_OF(top); i++) {
        snprintf(ret, size, "%s", top[i]);
        if (is_foreign(datadir->fd, ret, owner))
            return true;
    }

    for (uint32_t i = 0; i < datadir->identity.shard_count; i++) {
        const struct shard_dir *shard = &datadir->shards[i];
        snprintf(ret, size, "%s", shard->name);
        if (is_foreign(datadir->fd, ret, owner))
            return true;
        for (size_t k = 0; k < shard->file_count; k++) {
            datadir_file_name(&shard->files[k].name, name);
            snprintf(ret, size, "%s/%s", shard->name, name);
            if (is_foreign(datadir->fd, ret, owner))
                return true;
        }
    }
    return false;
}

static void ownership_check(struct check *check)
{
    const char *path = check->options->data, *name = "ownership";
    const char *subject = check->absent ? "the parent directory" : "the directory";
    int fd = check->initialised ? check->datadir.fd : check->new_fd;
    char owner[40], file[64];
    struct stat st, parent;
    if (fd < 0 || fstat(fd, &st) != 0)
        return;

    const struct passwd *user = getpwuid(st.st_uid);
    if (user != NULL)
        snprintf(owner, sizeof owner, "%s", user->pw_name);
    else
        snprintf(owner, sizeof owner, "%u", (unsigned)st.st_uid);

    /* Mixed owners usually mean that somebody has run a command as root, whose files the node's
     * user cannot write. */
    if (faccessat(fd, ".", W_OK | X_OK, AT_EACCESS) != 0 && errno == EACCES)
        report(check, name, RESULT_FAILURE,
               "%s belongs to %s, and this user cannot write to it; run the check as the node's "
               "user, and give %s to that user with chown",
               subject, owner, subject);
    else if (check->initialised && foreign_file_find(&check->datadir, st.st_uid, file, sizeof file))
        report(check, name, RESULT_FAILURE,
               "the directory belongs to %s, but its file %s does not; give all files to the "
               "node's user with 'chown -R USER %s'",
               owner, file, path);
    else if (!check->absent && st.st_uid == 0 && fstatat(fd, "..", &parent, 0) == 0 &&
             parent.st_uid != 0)
        report(check, name, RESULT_WARNING,
               "the directory belongs to root, but its parent does not; unless the node runs as "
               "root, run 'chown -R %u %s'",
               (unsigned)parent.st_uid, path);
    else if (check->initialised && (st.st_mode & 0077) != 0)
        report(check, name, RESULT_WARNING,
               "other users have access to the directory (mode %04o); run 'chmod 700 %s'",
               (unsigned)st.st_mode & 07777, path);
    else
        report(check, name, RESULT_OK, "%s belongs to %s%s", subject, owner,
               geteuid() == 0 && st.st_uid != 0 ? "; run init and the node as that user" : "");
}

/* --- Volumes ---------------------------------------------------------------------------------- */

static void space_check(struct check *check, const char *path, int fd, uint32_t shard)
{
    const struct options *options = check->options;
    char text[CAPACITY_TEXT_MAX];
    struct statvfs volume;
    if (fstatvfs(fd, &volume) != 0)
        return;

    /* A directory that is not initialised yet is judged with the segment size that `init` would
     * choose by default. */
    uint64_t free_bytes = (uint64_t)volume.f_bavail * volume.f_frsize;
    uint64_t reserve = options->reserve_bytes;
    uint32_t shards = shard_count(check);
    bool fits = check->initialised
                    ? capacity_shards_fit(options->data, &check->datadir, shard, reserve, text)
                    : capacity_volume_fits(path, free_bytes, shards,
                                           capacity_segment_bytes(free_bytes, shards, reserve),
                                           reserve, text);

    if (!fits)
        report(check, "disk_space", RESULT_WARNING, "%s", text);
    else if (free_bytes < reserve)
        report(
            check, "disk_space", RESULT_WARNING,
            "only %s are free, less than --reserve, so puts will be refused unless compaction can "
            "free dead data; free some disk space",
            units_format_size(free_bytes, text));
    else
        report(check, "disk_space", RESULT_OK, "%s are free", units_format_size(free_bytes, text));
}

static void direct_io_check(struct check *check, const struct sync_probe *probe)
{
    if (!probe->direct)
        report(check, "direct_io", RESULT_WARNING,
               "not supported, so writes use the page cache, which is slower; use ext4 or XFS");
    else if (probe->physical_sector_bytes > probe->alignment)
        report(check, "direct_io", RESULT_WARNING,
               "supported, with an alignment of %u bytes, but the disk has physical sectors of %u "
               "bytes; a small write rewrites a whole sector, which is slower, and can damage "
               "earlier records in a power cut; use a disk with power-loss protection, or with "
               "logical sectors of that size",
               probe->alignment, probe->physical_sector_bytes);
    else
        report(check, "direct_io", RESULT_OK, "supported, with an alignment of %u bytes",
               probe->alignment);
}

static void latency_check(struct check *check, struct sync_probe *probe)
{
    int code = sync_probe_measure(probe, check->engine);
    bool slow = probe->median_ns > SYNC_SLOW_MS * 1000000ull;
    if (code == 0) {
        report(check, "sync_latency", slow ? RESULT_WARNING : RESULT_OK,
               "median %.2f ms, maximum %.2f ms in %u synced writes%s",
               (double)probe->median_ns / 1e6, (double)probe->max_ns / 1e6, probe->writes,
               slow ? "; every put waits this long; use an SSD, or move other load off the disk"
                    : "");
        return;
    }
    report(check, "sync_latency", RESULT_FAILURE, "a synced write failed: %s; %s", strerror(-code),
           disk_remedy(code));
    check->disk_hangs = code == -ETIMEDOUT;
}

/* Checks the volume of the directory `fd`, which holds `shard` or will hold all shards. */
static void volume_check(struct check *check, const char *path, int fd, uint32_t shard)
{
    const struct file_system *system;
    struct sync_probe probe;
    char error[DATADIR_ERROR_MAX];
    if (datadir_file_system(path, fd, &system, error) != 0) {
        report(check, "file_system", RESULT_FAILURE, "%s", error);
        return;
    }

    /* The magic number 0 stands for a file system that kho does not recognise. */
    const char *warning =
        system->magic == 0 ? "kho is untested on it; use ext4 or XFS" : system->warning;
    report(check, "file_system", warning != NULL ? RESULT_WARNING : RESULT_OK, "%s is on %s%s%s",
           path, system->name, warning != NULL ? ": " : "", warning != NULL ? warning : "");
    space_check(check, path, fd, shard);

    if (check->engine == NULL || check->disk_hangs)
        return; /* an earlier check has reported this failure */

    int code = sync_probe_open(check->engine, fd, &probe);
    if (code == -ETIMEDOUT) {
        check->disk_hangs = true;
        report(check, "direct_io", RESULT_FAILURE,
               "cannot create a file, because the disk does not respond; check the device, the "
               "file system and the kernel log");
        return;
    }
    if (code != 0) {
        report(check, "direct_io", RESULT_FAILURE, "cannot create a file: %s%s", strerror(-code),
               datadir_remedy(-code));
        return;
    }

    direct_io_check(check, &probe);
    latency_check(check, &probe);
    close(probe.fd);
}

static void volumes_check(struct check *check)
{
    const char *data = check->options->data;
    char path[OPTIONS_PATH_MAX + 32];
    if (check->new_fd >= 0)
        volume_check(check, data, check->new_fd, 0);
    for (uint32_t i = 0; check->initialised && i < shard_count(check); i++) {
        const struct shard_dir *shard = &check->datadir.shards[i];
        snprintf(path, sizeof path, "%s/%s", data, shard->name);
        if (datadir_first_on_volume(&check->datadir, i) == i)
            volume_check(check, i == 0 ? data : path, shard->fd, i);
    }
}

/* --- All checks ------------------------------------------------------------------------------- */

bool check_run(const struct options *options, const char *file_error)
{
    static struct check check; /* static, because the engine outlives this call if the disk hangs */
    check = (struct check){.options = options, .lines = json_array(), .new_fd = -1};
    char error[DATADIR_ERROR_MAX], files_warning[CAPACITY_TEXT_MAX];

    /* --config-only skips the disk checks, so that a hung disk cannot block a reload. */
    bool complete = !options->config_only && options->data[0] != '\0';
    int status = complete ? datadir_inspect(options->data, &check.datadir, error) : -ENOENT;
    check.initialised = status == 0;
    check.node_pid = check.initialised ? datadir_lock_holder(&check.datadir) : 0;

    configuration_check(&check, file_error);
    if (options->certs[0] != '\0')
        certificate_check(&check);
    bool has_keys = master_keys_report(&check);

    if (complete) {
        options_shard(options, shard_count(&check), &check.shard, files_warning);
        address_check(&check);
        kernel_check(&check);
        engine_check(&check);
        openssl_check(&check);

        directory_check(&check, status, error);
        ownership_check(&check);
        if (options_encrypted(options) && check.initialised && has_keys)
            node_key_check(&check);
        volumes_check(&check);

        memory_check(&check);
        locked_memory_check(&check);
        if (files_warning[0] != '\0')
            report(&check, "open_files", RESULT_WARNING, "%s", files_warning);
        else
            report(&check, "open_files", RESULT_OK, "the limit suffices for %u clients",
                   check.shard.clients_max);
        clock_check(&check);
    }

    summary_print(&check);

    OPENSSL_cleanse(&check.keyring, sizeof check.keyring);

    /* An engine must not be destroyed while a request for a file is in flight. */
    if (!check.disk_hangs)
        io_engine_destroy(check.engine);

    if (check.initialised)
        datadir_close(&check.datadir);
    if (check.new_fd >= 0)
        close(check.new_fd);
    json_decref(check.lines);
    return check.counts[RESULT_FAILURE] == 0;
}
