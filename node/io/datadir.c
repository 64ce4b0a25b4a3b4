/* datadir.c: creates and opens the data directory.
 *
 * Creation makes each shard's directory with a blank manifest (blank_manifest.h). It then writes
 * DIR/node under a temporary name, renames it, and syncs DIR and its parent. The directory is valid
 * only once DIR/node exists. Opening reads the identity and takes the lock. For each shard, it then
 * probes O_DIRECT and its alignment with a temporary file, and lists the files. It waits for
 * each file that a killed node may still be writing (file_lock.h).
 *
 * DIR/node is a text file with these lines in this order, each terminated by "\n":
 *      kho-node 7                   format version
 *      incarnation <32 hex digits>  random, unique to this directory, not zero
 *      shards <n>                   1 to 256
 *      segment-bytes <n>            32 MiB to 256 MiB, a multiple of 1 MiB
 *      created-ms <n>               milliseconds since 1970
 *      checksum <16 hex digits>     XXH3-64 of all preceding lines
 *
 * The parser rejects another format version, a wrong checksum and trailing bytes. An error message
 * names the path and the cause, and a remedy if one is known. */
#include "node/io/datadir.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <internal/base/hash.h>
#include <internal/base/mutation.h>
#include <internal/base/quantities.h>
#include <internal/program/logger.h>
#include <internal/proto/map.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <unistd.h>

#include "node/base/blank_manifest.h"
#include "node/base/disk_remedy.h"
#include "node/io/file_lock.h"
#include "node/io/warnings.h"

#define LOCK_NAME  "lock"
#define PROBE_NAME "probe.new"

enum { IDENTITY_MAX = 512 };

/* A missing directory more often means a missing mount than a new node, and initialising it would
 * then put an empty node on the wrong disk. */
#define MISSING_REMEDY "mount its disk or, for a new node, run 'kho-node init'"

/* --- Names ------------------------------------------------------------------------------------ */

void datadir_file_name(const struct file_name *name, char *ret)
{
    const char *suffix = name->temporary ? ".new" : "";
    const char *base = file_kind_name(name->kind);
    if (name->kind == FILE_SEGMENT || name->kind == FILE_AUDIT)
        snprintf(ret, DATADIR_NAME_MAX, "%s-%016llx%s", base, (unsigned long long)name->id, suffix);
    else
        snprintf(ret, DATADIR_NAME_MAX, "%s%s", base, suffix);
}

/* Parses a file name. Returns false if the node does not use names of that form. */
static bool datadir_file_parse(const char *text, struct file_name *ret_name)
{
    char formatted[DATADIR_NAME_MAX];
    const char *dash = strchr(text, '-');
    size_t len = strlen(text);
    struct file_name name = {.temporary = len > 4 && strcmp(text + len - 4, ".new") == 0,
                             .id = dash != NULL ? strtoull(dash + 1, NULL, 16) : 0};

    /* Accept the name only if formatting it again gives the same text. */
    for (name.kind = FILE_SEGMENT; name.kind <= FILE_AUDIT_STATE; name.kind++) {
        datadir_file_name(&name, formatted);
        if (strcmp(formatted, text) == 0) {
            *ret_name = name;
            return true;
        }
    }
    return false;
}

void datadir_id_text(const struct kho_id *id, char ret[33])
{
    for (size_t i = 0; i < sizeof id->bytes; i++)
        snprintf(ret + 2 * i, 3, "%02x", id->bytes[i]);
}

static void shard_name(uint32_t shard, char ret[16])
{
    KHO_ASSERT(shard < DATADIR_SHARDS_MAX);
    snprintf(ret, 16, "shard-%03u", shard);
}

/* --- Identity --------------------------------------------------------------------------------- */

static size_t identity_format(const struct identity *identity, char *to)
{
    char incarnation[33];
    datadir_id_text(&identity->incarnation, incarnation);
    size_t len = (size_t)snprintf(
        to, IDENTITY_MAX,
        "kho-node %d\nincarnation %s\nshards %u\nsegment-bytes %llu\ncreated-ms %llu\n",
        DATADIR_FORMAT, incarnation, identity->shard_count,
        (unsigned long long)identity->segment_bytes, (unsigned long long)identity->created_ms);
    return len + (size_t)snprintf(to + len, IDENTITY_MAX - len, "checksum %016llx\n",
                                  (unsigned long long)XXH3_64bits(to, len));
}

/* Parses "name <number>\n" at *at and advances *at. This may accept malformed numbers, because the
 * caller formats the parsed identity again and compares it with the file. */
static bool number_parse(const char **at, const char *name, uint64_t *ret)
{
    size_t len = strlen(name);
    if (strncmp(*at, name, len) != 0)
        return false;
    char *end;
    *ret = strtoull(*at + len, &end, 10);
    if (end == *at + len || *end != '\n')
        return false;
    *at = end + 1;
    return true;
}

static bool incarnation_parse(const char **at, struct kho_id *ret)
{
    const char *name = "incarnation ";
    size_t len = strlen(name);
    if (strncmp(*at, name, len) != 0 || strlen(*at) < len + 33)
        return false;
    for (size_t i = 0; i < sizeof ret->bytes; i++) {
        char digits[3] = {(*at)[len + 2 * i], (*at)[len + 2 * i + 1], '\0'};
        ret->bytes[i] = (uint8_t)strtoul(digits, NULL, 16);
    }
    *at += len + 33;
    return true;
}

/* Returns true if the text is the intact identity file of another format. Every format has the same
 * first and last line, so damage is not mistaken for another format. */
static bool identity_has_other_format(const char *text, uint64_t *ret_format)
{
    const char *at = text, *last = strstr(text, "checksum ");
    return number_parse(&at, "kho-node ", ret_format) && *ret_format != DATADIR_FORMAT &&
           last != NULL &&
           strtoull(last + strlen("checksum "), NULL, 16) ==
               XXH3_64bits(text, (size_t)(last - text));
}

/* Parses the text of the identity file. Returns NULL on success, or what is wrong with the text. */
static const char *identity_parse(const char *text, struct identity *ret_identity)
{
    struct identity identity = {.shard_count = 0};
    uint64_t format, shards;
    const char *at = text;
    char formatted[IDENTITY_MAX];

    if (!number_parse(&at, "kho-node ", &format))
        return "it is not a kho-node identity file";
    if (!incarnation_parse(&at, &identity.incarnation) || !number_parse(&at, "shards ", &shards) ||
        !number_parse(&at, "segment-bytes ", &identity.segment_bytes) ||
        !number_parse(&at, "created-ms ", &identity.created_ms))
        return "it is damaged: a line is missing or invalid";
    identity.shard_count = (uint32_t)kho_min(shards, UINT32_MAX);

    /* An identity has only one valid text, so this comparison also verifies the checksum and
     * detects trailing bytes. */
    identity_format(&identity, formatted);
    if (strcmp(formatted, text) != 0)
        return "it is damaged: its checksum does not match";

    if (kho_id_is_zero(&identity.incarnation) || shards == 0 || shards > DATADIR_SHARDS_MAX ||
        identity.segment_bytes < 32 * MIB || identity.segment_bytes > 256 * MIB ||
        identity.segment_bytes % MIB != 0)
        return "its incarnation, shard count or segment size is out of range";
    *ret_identity = identity;
    return NULL;
}

static int identity_read(const char *path, int dir_fd, struct identity *ret, char *error)
{
    char text[IDENTITY_MAX];
    int fd = openat(dir_fd, DATADIR_IDENTITY, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0) {
        int code = errno;
        snprintf(error, DATADIR_ERROR_MAX, "%s/%s: %s%s", path, DATADIR_IDENTITY, strerror(code),
                 code == ENOENT ? "; this is not a data directory; " MISSING_REMEDY
                                : datadir_remedy(code));
        return -code;
    }

    ssize_t len = read(fd, text, sizeof text - 1);
    int code = errno;
    close(fd);
    if (len < 0) {
        snprintf(error, DATADIR_ERROR_MAX, "%s/%s: cannot read the file: %s%s", path,
                 DATADIR_IDENTITY, strerror(code), datadir_remedy(code));
        return -code;
    }
    text[len] = '\0';

    uint64_t format;
    if (identity_has_other_format(text, &format)) {
        snprintf(error, DATADIR_ERROR_MAX,
                 "%s/%s: the data directory has format version %llu, but this kho-node reads only "
                 "version %d. Nothing was changed. Run the kho-node that created it",
                 path, DATADIR_IDENTITY, (unsigned long long)format, DATADIR_FORMAT);
        return -EBADMSG;
    }

    const char *problem = identity_parse(text, ret);
    if (problem == NULL)
        return 0;
    snprintf(error, DATADIR_ERROR_MAX,
             "%s/%s: %s. Restore only this file, if you have a copy of it, or create a new data "
             "directory with "
             "'kho-node init' and add it to the cluster with 'kho node readmit'",
             path, DATADIR_IDENTITY, problem);
    return -EBADMSG;
}

/* --- File systems ----------------------------------------------------------------------------- */

static const struct file_system file_systems[] = {
    {0xEF53, "ext4", NULL, NULL},
    {0x58465342, "xfs", NULL, NULL},
    {0x9123683E, "btrfs", NULL,
     "it needs new space even to write a preallocated file, so a full disk would stop deletes too; "
     "use ext4 or XFS, and move an existing data directory there while its node is stopped"},
    {0x794c7630, "overlayfs", NULL, NULL},
    {0x01021994, "tmpfs", "its files are kept in memory, so a reboot loses all records; use a disk",
     NULL},
    {0x858458f6, "ramfs", "its files are kept in memory, so a reboot loses all records; use a disk",
     NULL},
    {0x6969, "nfs", "durability and locks depend on the server; use a local disk", NULL},
    {0x2fc12fc1, "zfs", NULL,
     "io_uring writes to ZFS have been reported to corrupt data (OpenZFS issue 16133); use ext4 or "
     "XFS"},
};

int datadir_file_system(const char *path, int fd, const struct file_system **ret_system,
                        char *error)
{
    static const struct file_system other = {0, "an unrecognised file system", NULL, NULL};
    struct statfs fs;
    *ret_system = &other;
    if (fstatfs(fd, &fs) != 0) {
        int code = errno;
        snprintf(error, DATADIR_ERROR_MAX, "%s: cannot identify the file system: %s%s", path,
                 strerror(code), datadir_remedy(code));
        return -code;
    }

    for (size_t i = 0; i < KHO_COUNT_OF(file_systems); i++) {
        if ((uint32_t)fs.f_type == file_systems[i].magic)
            *ret_system = &file_systems[i];
    }

    if ((*ret_system)->refusal == NULL || KHO_MUTATION(any_file_system))
        return 0;
    snprintf(error, DATADIR_ERROR_MAX, "%s is on %s: %s", path, (*ret_system)->name,
             (*ret_system)->refusal);
    return -EOPNOTSUPP;
}

static void file_system_warn(const char *path, const struct file_system *system)
{
    if (system->warning != NULL)
        warnings_log(WARNING_FILE_SYSTEM, "%s is on %s: %s", path, system->name, system->warning);
}

/* This reads stx_dio_mem_align and stx_dio_offset_align (Linux 6.1) at their offsets 0x98 and 0x9C
 * in struct statx, because older headers do not declare them. */
uint32_t datadir_alignment(int fd)
{
    const uint32_t dioalign = 0x2000, fallback = 4096, least = 512, most = 65536;
    struct statx stx;
    uint32_t mem, offset;
    memset(&stx, 0, sizeof stx);
    static_assert(sizeof stx >= 0xA0, "struct statx is 256 bytes");
    if (statx(fd, "", AT_EMPTY_PATH, dioalign, &stx) != 0 || (stx.stx_mask & dioalign) == 0)
        return fallback;

    memcpy(&mem, (const char *)&stx + 0x98, sizeof mem);
    memcpy(&offset, (const char *)&stx + 0x9C, sizeof offset);
    uint32_t align = mem > offset ? mem : offset;
    if (offset == 0 || (align & (align - 1)) != 0 || align > most)
        return fallback;
    return align < least ? least : align;
}

const char *datadir_remedy(int code)
{
    if (code == EROFS)
        return "; mount the file system read-write; after a disk error, it may need mounting "
               "again; under systemd, a directory outside /var/lib/kho/NAME also needs "
               "ReadWritePaths= in the unit";
    if (code == EIO || code == EUCLEAN)
        return "; " DISK_REMEDY_FAILED;
    if (code == ENOSPC || code == EDQUOT)
        return "; " DISK_REMEDY_NO_SPACE;
    return code == EACCES ? "; make the user that runs kho-node the directory's owner" : "";
}

/* Creates a temporary file to find the O_DIRECT support and the alignment of a shard's directory.
 * This also reports EROFS and EACCES early. */
static int datadir_probe(const char *path, struct shard_dir *shard, char *error)
{
    /* An interrupted start may have left its probe file, which would fail O_EXCL. */
    const int flags = O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC;
    unlinkat(shard->fd, PROBE_NAME, 0);
    int fd = openat(shard->fd, PROBE_NAME, flags | O_DIRECT, 0600);
    shard->direct = fd >= 0;

    if (fd < 0 && errno == EINVAL) {
        /* EINVAL means that O_DIRECT is not supported. Some file systems have created the file
         * nevertheless. */
        unlinkat(shard->fd, PROBE_NAME, 0);
        fd = openat(shard->fd, PROBE_NAME, flags, 0600);
        if (fd >= 0)
            warnings_log(WARNING_DIRECT_IO,
                         "%s/%s is on %s, which does not support O_DIRECT: writes use the page "
                         "cache, which is slower, but are still synced before each acknowledgement",
                         path, shard->name, shard->file_system_name);
    }

    if (fd < 0) {
        int code = errno;
        snprintf(error, DATADIR_ERROR_MAX, "%s/%s: cannot create a file: %s%s", path, shard->name,
                 strerror(code), datadir_remedy(code));
        return -code;
    }

    shard->alignment = datadir_alignment(fd);
    close(fd);
    unlinkat(shard->fd, PROBE_NAME, 0);
    return 0;
}

/* --- Creating --------------------------------------------------------------------------------- */

/* Returns true for the entries that an empty file system has. */
static bool is_builtin_entry(const char *name)
{
    return strcmp(name, ".") == 0 || strcmp(name, "..") == 0 || strcmp(name, "lost+found") == 0;
}

/* Returns true if a shard's directory holds at most a blank manifest, which may be incomplete. With
 * `remove`, it also removes that manifest, and returns false if that fails. */
static bool shard_is_unused(int parent_fd, const char *name, bool remove)
{
    const char *manifest = file_kind_name(FILE_MANIFEST);
    struct stat st;
    int fd = openat(parent_fd, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    DIR *dir = fd < 0 ? NULL : fdopendir(fd);
    if (dir == NULL) {
        if (fd >= 0)
            close(fd);
        return false;
    }

    bool unused = true;
    for (const struct dirent *entry; unused && (entry = readdir(dir)) != NULL;)
        unused = is_builtin_entry(entry->d_name) || strcmp(entry->d_name, manifest) == 0;
    if (unused && fstatat(fd, manifest, &st, AT_SYMLINK_NOFOLLOW) == 0)
        unused = st.st_size <= BLANK_MANIFEST_SIZE && (!remove || unlinkat(fd, manifest, 0) == 0);
    closedir(dir);
    return unused;
}

/* Returns true if `name` is left over from an interrupted init: an unused shard directory or the
 * temporary identity file. With `remove`, it also removes it, and returns false if that fails. A
 * shard directory that is a mount point stays. */
static bool is_init_leftover(int fd, const char *name, bool remove)
{
    if (strcmp(name, DATADIR_IDENTITY ".new") == 0)
        return !remove || unlinkat(fd, name, 0) == 0;
    if (strncmp(name, "shard-", 6) != 0 || !shard_is_unused(fd, name, remove))
        return false;
    return !remove || unlinkat(fd, name, AT_REMOVEDIR) == 0 || errno == EBUSY;
}

/* Returns 0 if the directory is empty, apart from lost+found and the leftovers of an interrupted
 * init, which it removes if `remove` is set. Otherwise it returns -ENOTEMPTY or another -errno,
 * with the reason in `error`. */
static int contents_check(const char *path, int fd, bool remove, char *error)
{
    int list_fd = openat(fd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *dir = list_fd < 0 ? NULL : fdopendir(list_fd);
    if (dir == NULL) {
        int code = errno;
        snprintf(error, DATADIR_ERROR_MAX, "%s: cannot list the directory: %s%s", path,
                 strerror(code), datadir_remedy(code));
        if (list_fd >= 0)
            close(list_fd);
        return -code;
    }

    struct dirent *entry;
    bool empty = true;
    while (empty && (entry = readdir(dir)) != NULL) {
        if (is_builtin_entry(entry->d_name) || is_init_leftover(fd, entry->d_name, remove))
            continue;
        empty = false;
        snprintf(error, DATADIR_ERROR_MAX,
                 "%s is not empty (it contains \"%.100s\"); choose a new or empty directory", path,
                 entry->d_name);
    }

    closedir(dir);
    return empty ? 0 : -ENOTEMPTY;
}

int datadir_check_empty(const char *path, int fd, char *error)
{
    return contents_check(path, fd, false, error);
}

/* Creates a file, and makes it and all other entries of its directory durable. */
static int file_create(int dir_fd, const char *name, const void *bytes, size_t len)
{
    int code = 0;
    int fd = openat(dir_fd, name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0)
        return -errno;
    ssize_t written = write(fd, bytes, len);
    if (written != (ssize_t)len)
        code = written < 0 ? -errno : -ENOSPC;
    else if (fsync(fd) != 0 || fsync(dir_fd) != 0)
        code = -errno;
    close(fd);
    return code;
}

static int identity_write(int dir_fd, const struct identity *identity)
{
    char text[IDENTITY_MAX];
    int code = file_create(dir_fd, DATADIR_IDENTITY ".new", text, identity_format(identity, text));
    if (code == 0 && renameat(dir_fd, DATADIR_IDENTITY ".new", dir_fd, DATADIR_IDENTITY) != 0)
        code = -errno;
    return code;
}

static int shard_dir_create(int dir_fd, const struct identity *identity, uint32_t shard)
{
    char name[16];
    uint8_t manifest[BLANK_MANIFEST_SIZE];
    shard_name(shard, name);
    if (mkdirat(dir_fd, name, 0700) != 0 && errno != EEXIST)
        return -errno;

    int fd = openat(dir_fd, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return -errno;
    blank_manifest_encode(&identity->incarnation, shard, manifest);
    int code = file_create(fd, file_kind_name(FILE_MANIFEST), manifest, sizeof manifest);
    close(fd);
    return code;
}

static int datadir_create_contents(int fd, const struct identity *identity)
{
    int code = 0;
    for (uint32_t shard = 0; code == 0 && shard < identity->shard_count; shard++)
        code = shard_dir_create(fd, identity, shard);

    /* The identity is written last, because it makes the directory valid. After an interruption,
     * the next attempt finds only leftovers that it may remove. */
    if (code == 0)
        code = identity_write(fd, identity);
    if (code != 0)
        return code;
    if (fsync(fd) != 0)
        return -errno;

    /* Syncing the parent makes the new directory's name durable. If this user may not open the
     * parent, the whole file system is synced instead. */
    int parent = openat(fd, "..", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (parent < 0)
        return syncfs(fd) == 0 ? 0 : -errno;

    code = fsync(parent) != 0 ? -errno : 0;
    close(parent);
    return code;
}

/* Returns -EPERM if root is about to write into another user's directory, because that user's
 * service could not open the new files. Otherwise it returns 0. It checks the owner of the file
 * `name`, or of the directory itself if `name` is "". */
static int owner_check(const char *path, int fd, const char *name, char *error)
{
    struct stat status;
    if (geteuid() != 0 || fstatat(fd, name, &status, AT_EMPTY_PATH) != 0 || status.st_uid == 0)
        return 0;
    snprintf(error, DATADIR_ERROR_MAX,
             "%s belongs to another user, who could not access files that root creates there; run "
             "the command as that user (sudo -u '#%u' kho-node ...)",
             path, (unsigned)status.st_uid);
    return -EPERM;
}

/* Warns if root creates the data directory inside another user's directory. That is usually a
 * mistake, because the service could not access it. */
static void parent_owner_warn(const char *path, int fd)
{
    struct stat parent;
    if (geteuid() == 0 && fstatat(fd, "..", &parent, 0) == 0 && parent.st_uid != 0)
        logger_write(LEVEL_WARNING,
                     "%s belongs to root, but its parent directory does not; to run the node as "
                     "the parent's owner, remove %s and create it as that user (sudo -u '#%u' "
                     "kho-node init ...)",
                     path, path, (unsigned)parent.st_uid);
}

int datadir_init(const char *path, const struct identity *identity, char *error)
{
    const struct file_system *system = NULL;
    if (mkdir(path, 0700) != 0 && errno != EEXIST) {
        int code = errno;
        snprintf(error, DATADIR_ERROR_MAX, "%s: cannot create the directory: %s%s", path,
                 strerror(code),
                 code == ENOENT ? "; create the parent directory first" : datadir_remedy(code));
        return -code;
    }

    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        int code = errno;
        snprintf(error, DATADIR_ERROR_MAX, "%s: cannot open the directory: %s%s", path,
                 strerror(code), datadir_remedy(code));
        return -code;
    }

    int result = -EEXIST;
    if (faccessat(fd, DATADIR_IDENTITY, F_OK, 0) == 0) {
        snprintf(error, DATADIR_ERROR_MAX,
                 "%s is already a data directory and was not changed; choose another one, or "
                 "remove it first if you no longer need its records",
                 path);
        goto out;
    }

    result = owner_check(path, fd, "", error);
    if (result == 0)
        result = datadir_check_empty(path, fd, error); /* check all before removing any */
    if (result == 0)
        result = contents_check(path, fd, true, error);
    if (result == 0)
        result = datadir_file_system(path, fd, &system, error);
    if (result != 0)
        goto out;

    file_system_warn(path, system);
    parent_owner_warn(path, fd);

    /* A directory that already existed, such as a mount point, may be open to other users. */
    if (fchmod(fd, 0700) != 0) {
        result = -errno;
        snprintf(error, DATADIR_ERROR_MAX, "%s: cannot set the mode to 0700: %s", path,
                 strerror(-result));
        goto out;
    }

    result = datadir_create_contents(fd, identity);
    if (result != 0)
        snprintf(error, DATADIR_ERROR_MAX, "%s: cannot create the data directory: %s%s", path,
                 strerror(-result), datadir_remedy(-result));
out:
    close(fd);
    return result;
}

/* --- Opening ---------------------------------------------------------------------------------- */

/* Returns the pid of the lock's holder, or 0 if the holder has not written it yet. */
static long lock_holder(int fd)
{
    char text[32];
    ssize_t len = pread(fd, text, sizeof text - 1, 0);
    text[len > 0 ? len : 0] = '\0';
    return strtol(text, NULL, 10);
}

static int datadir_lock(const char *path, struct datadir *datadir, char *error)
{
    char text[32];
    int fd = openat(datadir->fd, LOCK_NAME, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600);
    if (fd < 0) {
        int code = errno;
        snprintf(error, DATADIR_ERROR_MAX, "%s/%s: %s%s", path, LOCK_NAME, strerror(code),
                 datadir_remedy(code));
        return -code;
    }
    datadir->lock_fd = fd;

    if (flock(fd, LOCK_EX | LOCK_NB) != 0) {
        int code = errno;
        if (code == EWOULDBLOCK)
            snprintf(error, DATADIR_ERROR_MAX,
                     "%s is served by another process (pid %ld); stop that process first", path,
                     lock_holder(fd));
        else
            snprintf(error, DATADIR_ERROR_MAX, "%s/%s: cannot lock the file: %s", path, LOCK_NAME,
                     strerror(code));
        return -code;
    }

    int len = snprintf(text, sizeof text, "%d\n", (int)getpid());
    /* Write before truncating, so that the file keeps its block. A full disk could not supply a new
     * one. */
    if (pwrite(fd, text, (size_t)len, 0) != len || ftruncate(fd, len) != 0) {
        snprintf(error, DATADIR_ERROR_MAX, "%s/%s: cannot write the pid to the file: %s%s", path,
                 LOCK_NAME, strerror(errno), datadir_remedy(errno));
        return -EIO;
    }
    return 0;
}

static int file_add(const char *path, struct shard_dir *shard, const char *text, bool inspecting,
                    char *error)
{
    struct file_name name;
    struct stat st;
    if (!datadir_file_parse(text, &name)) {
        /* Warn only once: a node inspects its directory, then opens it. The ballast and the probe
         * file are the driver's own, so they need no warning. */
        if (inspecting && strcmp(text, DATADIR_BALLAST) != 0 && strcmp(text, PROBE_NAME) != 0)
            warnings_log(WARNING_UNKNOWN_FILE, "%s/%s/%s is not a kho file and is ignored", path,
                         shard->name, text);
        return 0;
    }

    int result = inspecting || KHO_MUTATION(lock_not_awaited) ? 0 : file_lock_await(shard, text);
    if (result != 0) {
        snprintf(error, DATADIR_ERROR_MAX, "%s/%s/%s: cannot lock the file: %s", path, shard->name,
                 text, strerror(-result));
        return result;
    }

    struct file_found *files =
        realloc(shard->files, (shard->file_count + 1) * sizeof *shard->files);
    if (files == NULL || fstatat(shard->fd, text, &st, AT_SYMLINK_NOFOLLOW) != 0) {
        int code = errno;
        snprintf(error, DATADIR_ERROR_MAX, "%s/%s/%s: %s", path, shard->name, text, strerror(code));
        if (files != NULL)
            shard->files = files;
        return code == ENOENT && inspecting ? 0 : -code; /* a running node removes files */
    }

    files[shard->file_count++] = (struct file_found){.name = name, .size = (uint64_t)st.st_size};
    shard->files = files;
    return 0;
}

/* Orders files by kind, id and temporary flag, so that recovery does not depend on the order of
 * readdir(). */
static int file_compare(const void *a, const void *b)
{
    const struct file_name *x = &((const struct file_found *)a)->name;
    const struct file_name *y = &((const struct file_found *)b)->name;
    if (x->kind != y->kind)
        return x->kind < y->kind ? -1 : 1;
    if (x->id != y->id)
        return x->id < y->id ? -1 : 1;
    return (int)x->temporary - (int)y->temporary;
}

static int datadir_list(const char *path, struct shard_dir *shard, bool inspecting, char *error)
{
    int list_fd = openat(shard->fd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *dir = list_fd < 0 ? NULL : fdopendir(list_fd);
    struct dirent *entry;
    int result = 0;
    if (dir == NULL) {
        result = -errno;
        snprintf(error, DATADIR_ERROR_MAX, "%s/%s: cannot list the directory: %s%s", path,
                 shard->name, strerror(-result), datadir_remedy(-result));
        if (list_fd >= 0)
            close(list_fd);
        return result;
    }

    /* readdir() returns NULL both at the end and after an error. Only errno tells them apart. */
    while (result == 0 && (errno = 0, entry = readdir(dir)) != NULL) {
        if (!is_builtin_entry(entry->d_name))
            result = file_add(path, shard, entry->d_name, inspecting, error);
    }

    /* With an incomplete listing, recovery would miss a part of the log. */
    if (result == 0 && errno != 0) {
        snprintf(error, DATADIR_ERROR_MAX, "%s/%s: cannot list the directory: %s%s", path,
                 shard->name, strerror(errno), datadir_remedy(errno));
        result = -EIO;
    }

    closedir(dir);
    if (shard->file_count > 0)
        qsort(shard->files, shard->file_count, sizeof *shard->files, file_compare);
    return result;
}

/* Returns true if the shard's map has a feature that this release lacks. A map that cannot be read
 * is left for recovery to report. */
static bool shard_is_too_new(const struct shard_dir *shard)
{
    struct map map;
    int fd = openat(shard->fd, file_kind_name(FILE_MAP), O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0)
        return false;
    uint8_t *bytes = malloc(KHO_MAP_SIZE_MAX);
    ssize_t len = bytes != NULL ? read(fd, bytes, KHO_MAP_SIZE_MAX) : 0;
    bool too_new =
        len >= (ssize_t)KHO_MAP_HEADER &&
        map_decode(bytes, kho_min((size_t)len, kho_load32(bytes + 76)), &map) == KHO_EFEATURE;
    free(bytes);
    close(fd);
    return too_new;
}

uint32_t datadir_first_on_volume(const struct datadir *datadir, uint32_t shard)
{
    struct stat own, other;
    if (fstat(datadir->shards[shard].fd, &own) != 0)
        return shard;
    for (uint32_t i = 0; i < shard; i++)
        if (fstat(datadir->shards[i].fd, &other) == 0 && other.st_dev == own.st_dev)
            return i;
    return shard;
}

static int shard_open(const char *path, struct datadir *datadir, uint32_t number, bool inspecting,
                      char *error)
{
    struct shard_dir *shard = &datadir->shards[number];
    const struct file_system *system = NULL;
    shard_name(number, shard->name);
    shard->parent_path = path;

    /* Every shard has a manifest from its creation on (R2). A directory without one is usually the
     * mount point of a missing disk. */
    shard->fd = openat(datadir->fd, shard->name, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (shard->fd < 0 || faccessat(shard->fd, file_kind_name(FILE_MANIFEST), F_OK, 0) != 0) {
        int code = errno;
        snprintf(error, DATADIR_ERROR_MAX, "%s/%s%s: %s%s", path, shard->name,
                 shard->fd < 0 ? "" : "/manifest", strerror(code),
                 code == EACCES || code == EIO || code == EUCLEAN
                     ? datadir_remedy(code)
                     : ". The shard's records are missing; mount its disk, move its files back, or "
                       "create a new data "
                       "directory with 'kho-node init' and add it to the cluster with 'kho node "
                       "readmit'");
        return -code;
    }

    /* A starting node inspects its directory first, so a version that is too old refuses it before
     * it has changed anything. */
    if (inspecting && shard_is_too_new(shard)) {
        snprintf(error, DATADIR_ERROR_MAX,
                 "%s/%s uses a feature that kho-node %s lacks. Nothing was changed. Install the "
                 "version that the other nodes run",
                 path, shard->name, KHO_VERSION);
        return -EBADMSG;
    }

    if (inspecting)
        return datadir_list(path, shard, true, error);
    int result = datadir_file_system(path, shard->fd, &system, error);
    if (result != 0)
        return result;
    shard->file_system_name = system->name;
    shard->volume_reclaimable_bytes =
        &datadir->shards[datadir_first_on_volume(datadir, number)].reclaimable_bytes;

    /* Shards usually have the first shard's type of file system, whose warning is then logged only
     * once. */
    if (number == 0 || strcmp(datadir->shards[0].file_system_name, system->name) != 0)
        file_system_warn(path, system);

    result = datadir_probe(path, shard, error);
    return result != 0 ? result : datadir_list(path, shard, false, error);
}

static int shards_open(const char *path, struct datadir *datadir, bool inspecting, char *error)
{
    uint32_t count = datadir->identity.shard_count;
    int result = 0;
    KHO_ASSERT(count > 0); /* identity_parse() has checked this */
    datadir->shards = calloc(count, sizeof *datadir->shards);
    if (datadir->shards == NULL) {
        snprintf(error, DATADIR_ERROR_MAX, "%s: %s", path, strerror(ENOMEM));
        return -ENOMEM;
    }

    for (uint32_t i = 0; i < count; i++)
        datadir->shards[i].fd = -1;
    for (uint32_t i = 0; result == 0 && i < count; i++)
        result = shard_open(path, datadir, i, inspecting, error);
    return result;
}

static int directory_open(const char *path, bool inspecting, struct datadir *ret_datadir,
                          char *error)
{
    struct datadir datadir = {.lock_fd = -1};
    datadir.fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (datadir.fd < 0) {
        int code = errno;
        snprintf(error, DATADIR_ERROR_MAX, "%s: %s%s", path, strerror(code),
                 code == ENOENT ? "; the data directory is missing; " MISSING_REMEDY
                                : datadir_remedy(code));
        return -code;
    }

    /* An inspection creates no files, so root may run it in another user's directory. */
    int result = inspecting ? 0 : owner_check(path, datadir.fd, DATADIR_IDENTITY, error);
    if (result == 0)
        result = identity_read(path, datadir.fd, &datadir.identity, error);
    if (result == 0 && !inspecting)
        result = datadir_lock(path, &datadir, error);
    if (result == 0)
        result = shards_open(path, &datadir, inspecting, error);

    if (result != 0)
        datadir_close(&datadir);
    else
        *ret_datadir = datadir;
    return result;
}

int datadir_open(const char *path, struct datadir *ret_datadir, char *error)
{
    return directory_open(path, false, ret_datadir, error);
}

int datadir_inspect(const char *path, struct datadir *ret_datadir, char *error)
{
    return directory_open(path, true, ret_datadir, error);
}

/* Testing the lock with flock() could make a starting node fail, so this looks it up in
 * /proc/locks; see proc(5). */
long datadir_lock_holder(const struct datadir *datadir)
{
    struct stat st;
    char line[256], holder[32], inode[32];
    int fd = openat(datadir->fd, LOCK_NAME, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0)
        return 0;

    long pid = lock_holder(fd);
    FILE *locks = fstat(fd, &st) == 0 ? fopen("/proc/locks", "re") : NULL;
    close(fd);
    if (locks == NULL)
        return 0;

    /* The pid stays in the file after its process has ended. It counts only if the kernel lists an
     * exclusive lock of that process on this inode. */
    snprintf(holder, sizeof holder, " WRITE %ld ", pid);
    snprintf(inode, sizeof inode, ":%llu ", (unsigned long long)st.st_ino);
    bool held = false;
    while (!held && fgets(line, sizeof line, locks) != NULL)
        held = strstr(line, holder) != NULL && strstr(line, inode) != NULL;
    fclose(locks);
    return held ? pid : 0;
}

void datadir_close(struct datadir *datadir)
{
    for (uint32_t i = 0; datadir->shards != NULL && i < datadir->identity.shard_count; i++) {
        if (datadir->shards[i].fd >= 0)
            close(datadir->shards[i].fd);
        free(datadir->shards[i].files);
    }
    free(datadir->shards);
    /* The stale pid may stay in the file, because it matters only while the lock is held. */
    if (datadir->lock_fd >= 0)
        close(datadir->lock_fd);
    if (datadir->fd >= 0)
        close(datadir->fd);
    *datadir = (struct datadir){.fd = -1, .lock_fd = -1};
}
