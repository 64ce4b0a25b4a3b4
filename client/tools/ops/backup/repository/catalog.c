/* catalog.c: see catalog.h.
 *
 * The directory has no list of its points that could disagree with it. File names say which points
 * exist, and the header of an incremental point names the point that it follows. A point gets its
 * name only after it has been synced, so readers need no lock against a backup.
 *
 * Failure: the kernel releases the lock of a backup that is killed, and the next backup removes its
 * partial file. */
#include "client/tools/ops/backup/repository/catalog.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/lanes.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/erasure/ledger.h"

#define NAME_FORMAT   "%s.%06u.%s"
#define MERGED_FORMAT "%s.%06u-%06u.incremental"
#define PIECE_INFIX   ".piece."
#define INDEX_INFIX   ".index."
#define PART_SUFFIX   ".part" /* see atomic_file.h */

static const char *kind_name(bool full)
{
    return full ? "full" : "incremental";
}

/* Describes the failure of a system call, and returns -errno. */
static int fail_errno(const char *action, const char *path, struct ops_error *error)
{
    int rc = -errno;
    return ops_fail(error, rc, "cannot %s %s: %s", action, path, kho_strerror(rc));
}

/* --- The directory ---------------------------------------------------------------------------- */

/* Parses `name` into `entry`. Returns true if it is exactly a point's name plus `suffix`. */
static bool name_parse(const char *name, const char *suffix, struct catalog_entry *entry)
{
    size_t len = strlen(name) - kho_min(strlen(name), strlen(suffix));
    const char *kind = memrchr(name, '.', len);
    const char *number = kind != NULL ? memrchr(name, '.', (size_t)(kind - name)) : NULL;
    if (number == NULL || !collection_name_valid(name, (size_t)(number - name)))
        return false;

    char expected[NAME_MAX + 1];
    char *end;
    *entry = (struct catalog_entry){.first_number = (uint32_t)strtoul(number + 1, &end, 10),
                                    .full = kind[1] == 'f'};
    entry->number = *end == '-' ? (uint32_t)strtoul(end + 1, NULL, 10) : entry->first_number;
    memcpy(entry->collection, name, (size_t)(number - name));
    if (entry->first_number < entry->number)
        snprintf(expected, sizeof expected, MERGED_FORMAT "%s", entry->collection,
                 entry->first_number, entry->number, suffix);
    else
        snprintf(expected, sizeof expected, NAME_FORMAT "%s", entry->collection, entry->number,
                 kind_name(entry->full), suffix);
    return strcmp(name, expected) == 0;
}

bool catalog_parse_name(const char *name, struct catalog_entry *ret_entry)
{
    return name_parse(name, "", ret_entry);
}

static int entry_compare(const void *left, const void *right)
{
    const struct catalog_entry *a = left, *b = right;
    int order = strcmp(a->collection, b->collection);
    if (order == 0)
        order = (a->number > b->number) - (a->number < b->number);

    /* A merged point follows all points that it supersedes. */
    return order != 0 ? order
                      : (a->first_number < b->first_number) - (a->first_number > b->first_number);
}

/* Moves the points that a merged one supersedes out of the sorted entries. */
static void set_superseded_aside(struct catalog *catalog)
{
    struct catalog_entry *entries = catalog->entries;
    size_t kept = 0;
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_entry entry = entries[i];
        size_t first = kept;
        while (entry.first_number < entry.number && first > 0 && !entries[first - 1].full &&
               entries[first - 1].first_number >= entry.first_number &&
               strcmp(entries[first - 1].collection, entry.collection) == 0)
            first--;

        for (size_t k = first; k < kept; k++) {
            free(entries[k].header);
            entries[k].header = NULL;
            *ARRAY_PUSH(catalog->superseded, catalog->superseded_count) = entries[k];
        }
        entries[first] = entry;
        kept = first + 1;
    }
    catalog->count = kept;
}

/* Removes a partial file, unless its writer has locked it. If it stays, it only wastes space. */
static void remove_partial(const char *path)
{
    int fd = open(path, O_WRONLY | O_NONBLOCK | O_NOFOLLOW | O_CLOEXEC);

    /* A link, a pipe or another user's file would block its name for ever. Any other failure does
     * not show that the file has no writer. */
    bool foreign = fd < 0 && (errno == ELOOP || errno == ENXIO || errno == EACCES);
    if (foreign || (fd >= 0 && flock(fd, LOCK_EX | LOCK_NB) == 0))
        (void)unlink(path);
    if (fd >= 0)
        close(fd);
}

enum catalog_lock catalog_lock_of(const char *collection)
{
    bool is_ledger = strncmp(collection, LEDGER_NAME_FORMAT, strcspn(LEDGER_NAME_FORMAT, "%")) == 0;
    return is_ledger || strcmp(collection, POLICY_POINTS) == 0 ? CATALOG_RULES : CATALOG_RECORDS;
}

/* Unless `held` is NULL, this also removes the partial files that were written under that lock. */
static int list_points(struct catalog *catalog, const enum catalog_lock *held,
                       struct ops_error *error)
{
    struct dirent **files;
    int count = scandir(catalog->dir, &files, NULL, NULL);
    if (count < 0)
        return fail_errno("read the directory", catalog->dir, error);

    catalog->entries = abort_if_null(calloc((size_t)count + 1, sizeof *catalog->entries));
    for (int i = 0; i < count; i++) {
        struct catalog_entry entry;
        char *path = ops_format("%s/%s", catalog->dir, files[i]->d_name);
        if (held != NULL && name_parse(files[i]->d_name, PART_SUFFIX, &entry) &&
            catalog_lock_of(entry.collection) == *held)
            remove_partial(path);

        /* The number 0 is reserved for the pieces of an unfinished full point. */
        if (name_parse(files[i]->d_name, "", &entry) && entry.number != 0) {
            entry.path = path;
            entry.header = abort_if_null(calloc(1, sizeof *entry.header));
            entry.keyring = catalog->keyring;
            catalog->entries[catalog->count++] = entry;
        } else {
            free(path);
        }
        free(files[i]);
    }
    free(files);
    qsort(catalog->entries, catalog->count, sizeof *catalog->entries, entry_compare);
    set_superseded_aside(catalog);
    return 0;
}

int catalog_init(struct catalog *catalog, const char *dir, const struct keyring *keyring,
                 struct ops_error *error)
{
    *catalog = (struct catalog){.dir = dir, .keyring = keyring, .lock = -1};
    return list_points(catalog, NULL, error);
}

/* Returns the path of a lock file, for the caller to free. NFS cannot lock the directory itself. */
static char *lock_path(const char *dir, enum catalog_lock lock)
{
    static const char *const names[] = {[CATALOG_RECORDS] = "lock",
                                        [CATALOG_RULES] = "lock-rules",
                                        [CATALOG_FULL] = "lock-full",
                                        [CATALOG_READERS] = "lock-readers",
                                        [CATALOG_CENSUS] = CENSUS_LOCK_FILE};
    return ops_format("%s/%s", dir, names[lock]);
}

int catalog_lock(const char *dir, enum catalog_lock lock, struct ops_error *error)
{
    char *path = lock_path(dir, lock);
    int fd = directory_open_file(path, O_WRONLY | O_CREAT), rc = fd;
    if (fd < 0 || flock(fd, LOCK_EX | LOCK_NB) != 0)
        rc = errno == EWOULDBLOCK ? -EBUSY : fail_errno("lock", path, error);
    if (rc == -EBUSY)
        ops_fail(error, rc, "another backup is writing to %s; wait until it has ended", dir);
    if (rc < 0 && fd >= 0)
        close(fd);
    free(path);
    return rc;
}

/* Opens the file of CATALOG_READERS, which it creates if necessary. Returns like open(). */
static int readers_open(const char *dir)
{
    char *path = lock_path(dir, CATALOG_READERS);
    int fd = directory_open_file(path, O_RDONLY | O_CREAT | O_NONBLOCK);
    free(path);
    return fd;
}

int catalog_init_pinned(struct catalog *catalog, const char *dir, const struct keyring *keyring,
                        struct ops_error *error)
{
    int rc = catalog_init(catalog, dir, keyring, error);
    if (rc != 0 || catalog->count == 0) /* a mistyped directory gets no lock file */
        return rc;

    /* The directory is listed again under the lock, because points may have been pruned in
     * between. */
    catalog_fini(catalog);
    *catalog = (struct catalog){.dir = dir, .keyring = keyring, .lock = readers_open(dir)};
    if (catalog->lock < 0)
        catalog->lock = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    /* If the file system has no locks, nobody can prune either. */
    if (catalog->lock >= 0)
        (void)flock(catalog->lock, LOCK_SH);
    return list_points(catalog, NULL, error);
}

int catalog_exclude_readers(const char *dir, int ret_locks[2], struct ops_error *error)
{
    int file = ret_locks[0] = catalog_lock(dir, CATALOG_READERS, error);
    int directory = ret_locks[1] = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (directory < 0)
        return fail_errno("lock", dir, error);
    if (flock(directory, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK)
        return -EBUSY;
    /* If a full disk has no room for the lock file, no reader holds it. */
    return file >= 0 || file == -ENOSPC || file == -EDQUOT ? 0 : file;
}

int catalog_init_locked(struct catalog *catalog, const char *dir, const struct keyring *keyring,
                        enum catalog_lock lock, struct ops_error *error)
{
    *catalog = (struct catalog){.dir = dir, .keyring = keyring, .lock = -1};
    int rc = directory_create(dir);
    if (rc != 0)
        return ops_fail(error, rc, "cannot create the directory %s: %s", dir, kho_strerror(rc));

    int fd = readers_open(dir); /* a reader with a read-only mount could not create it */
    if (fd >= 0)
        close(fd);

    fd = catalog_lock(dir, lock, error);
    rc = fd >= 0 ? list_points(catalog, &lock, error) : fd;
    if (rc == 0)
        catalog->lock = fd;
    else if (fd >= 0)
        close(fd);
    return rc;
}

void catalog_fini(struct catalog *catalog)
{
    for (size_t i = 0; i < catalog->count; i++) {
        free(catalog->entries[i].path);
        free(catalog->entries[i].header);
    }
    free(catalog->entries);
    for (size_t i = 0; i < catalog->superseded_count; i++)
        free(catalog->superseded[i].path);
    free(catalog->superseded);
    if (catalog->lock >= 0)
        close(catalog->lock);
}

char *catalog_path(const struct catalog *catalog, const struct point *point)
{
    return ops_format("%s/" NAME_FORMAT, catalog->dir, point->collection, point->number,
                      kind_name(point->parent == 0));
}

char *catalog_merged_path(const struct catalog *catalog, const struct point *point,
                          uint32_t first_number)
{
    return ops_format("%s/" MERGED_FORMAT, catalog->dir, point->collection, first_number,
                      point->number);
}

char *catalog_unfinished_path(const struct catalog *catalog, const struct point *point)
{
    struct point unfinished = *point;
    unfinished.number = point->parent != 0 ? point->number : 0;
    return catalog_path(catalog, &unfinished);
}

/* Renames a file, and frees both paths. */
static int rename_file(char *from, char *to)
{
    int rc = rename(from, to) == 0 ? 0 : -errno;
    free(from);
    free(to);
    return rc;
}

/* The last piece comes first, so that after a crash the remaining ones can be continued. */
int catalog_number_pieces(const struct catalog *catalog, const struct point *point)
{
    char *unfinished = catalog_unfinished_path(catalog, point),
         *path = catalog_path(catalog, point);
    KHO_ASSERT(catalog->lock >= 0 &&
               catalog_find(catalog, point->collection, point->number) == NULL);

    /* An incremental point with this number may have been interrupted. */
    int rc = catalog_remove_pieces(path);
    for (uint32_t i = point->pieces; rc == 0 && i-- > 0;) {
        rc = rename_file(catalog_piece_path(unfinished, i), catalog_piece_path(path, i));
        if (rc != 0)
            break;

        /* A small piece has no index. The directory is synced after each piece, so that a power cut
         * keeps the order of the renames. */
        rc = rename_file(catalog_index_path(unfinished, i), catalog_index_path(path, i));
        if (rc == 0 || rc == -ENOENT)
            rc = directory_sync(catalog->dir);
    }
    free(unfinished);
    free(path);
    return rc;
}

char *catalog_piece_path(const char *point_path, uint32_t index)
{
    return ops_format("%.*s" PIECE_INFIX "%u", (int)(strrchr(point_path, '.') - point_path),
                      point_path, index);
}

char *catalog_index_path(const char *point_path, uint32_t index)
{
    return ops_format("%.*s" INDEX_INFIX "%u", (int)(strrchr(point_path, '.') - point_path),
                      point_path, index);
}

/* Removes a file and its temporary file, and frees `path`. Returns like file_remove(). */
static int remove_with_part(char *path)
{
    char *part = ops_format("%s" PART_SUFFIX, path);
    int rc = file_remove(part);
    if (rc >= 0)
        rc = file_remove(path);

    free(part);
    free(path);
    return rc;
}

int catalog_remove_piece(const char *point_path, uint32_t index)
{
    int rc = remove_with_part(catalog_index_path(point_path, index));
    return rc < 0 ? rc : remove_with_part(catalog_piece_path(point_path, index));
}

int catalog_remove_pieces(const char *point_path)
{
    for (uint32_t i = 0, last = 0; i <= last; i++) {
        int rc = catalog_remove_piece(point_path, i);
        if (rc < 0)
            return rc;
        if (rc > 0)
            last = i + LANES_MAX; /* Unfinished lanes leave gaps in the numbers. */
    }
    return 0;
}

/* Parses the path of a piece or an index into the name and the number of its point. */
static bool piece_parse(const char *path, struct catalog_entry *entry)
{
    const char *name = strrchr(path, '/') + 1, *dot = strrchr(name, '.');
    for (int left = strcmp(dot, PART_SUFFIX) == 0 ? 2 : 1; left > 0; left--)
        dot = memrchr(name, '.', (size_t)(dot - name));

    char *point_name = ops_format("%.*s.%s", (int)(dot - name), name, kind_name(false));
    bool valid = name_parse(point_name, "", entry);
    free(point_name);
    return valid;
}

int catalog_list_orphans(const struct catalog *catalog, struct catalog *ret_orphans,
                         struct ops_error *error)
{
    *ret_orphans = (struct catalog){.dir = catalog->dir, .lock = -1};
    struct path_list list = {0};
    int rc = directory_list(catalog->dir,
                            "*@(" PIECE_INFIX "|" INDEX_INFIX ")+([0-9])?(" PART_SUFFIX ")", &list);
    if (rc != 0)
        return ops_fail(error, rc, "cannot read the directory %s: %s", catalog->dir,
                        kho_strerror(rc));

    for (size_t i = 0; i < list.count; i++) {
        struct catalog_entry entry;

        /* The pieces of an unfinished full point have the number 0, for which catalog_find() would
         * return the latest point. */
        if (!piece_parse(list.paths[i], &entry) ||
            (entry.number != 0 && catalog_find(catalog, entry.collection, entry.number) != NULL))
            continue;
        entry.path = ops_format("%s", list.paths[i]);
        *ARRAY_PUSH(ret_orphans->entries, ret_orphans->count) = entry;
    }
    path_list_fini(&list);
    return 0;
}

void catalog_remove_abandoned(const struct catalog *catalog,
                              bool (*exists)(const void *arg, const char *collection),
                              const void *arg)
{
    /* Without the lock, the pieces of a running backup could look abandoned. */
    KHO_ASSERT(catalog->lock >= 0);
    struct catalog orphans;
    if (catalog_list_orphans(catalog, &orphans, NULL) != 0)
        return; /* The next backup tries again. */

    for (size_t i = 0; i < orphans.count; i++) {
        const struct catalog_entry *orphan = &orphans.entries[i];

        /* A piece's name omits the kind of its point, so either kind gives the same path. */
        char *point = ops_format("%s/" NAME_FORMAT, catalog->dir, orphan->collection,
                                 orphan->number, kind_name(true));
        char *first = catalog_piece_path(point, 0);

        /* No backup can continue a point whose collection or first piece is gone. */
        if (!exists(arg, orphan->collection) || path_is_missing(first))
            remove_partial(orphan->path);
        free(first);
        free(point);
    }
    catalog_fini(&orphans);
}

const struct catalog_entry *catalog_find(const struct catalog *catalog, const char *collection,
                                         uint32_t number)
{
    size_t low = 0, high = catalog->count; /* the first later entry is between these */
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        int order = strcmp(catalog->entries[middle].collection, collection);
        if (order > 0 || (order == 0 && number != 0 && catalog->entries[middle].number > number))
            high = middle;
        else
            low = middle + 1;
    }

    if (low == 0 || strcmp(catalog->entries[low - 1].collection, collection) != 0)
        return NULL;
    const struct catalog_entry *entry = &catalog->entries[low - 1];
    return number == 0 || entry->number == number ? entry : NULL;
}

/* --- Files ------------------------------------------------------------------------------------ */

/* Describes the reader's error if `rc` is one, and returns `rc`. */
static int describe_read(const struct catalog_file *file, int rc, struct ops_error *error)
{
    const char *path = file->path, *problem;
    int refusal =
        rc < 0 && file->decrypter != NULL ? encrypted_reader_error(file->decrypter, &problem) : 0;
    if (refusal != 0)
        return ops_fail(error, refusal, "%s: %s", path, problem);
    if (rc == KHO_ECHECKSUM)
        ops_fail(error, rc, "%s is damaged at offset %llu: %s; replace it with an intact copy",
                 path, (unsigned long long)file->reader.offset, file->reader.problem);
    else if (rc < 0)
        ops_fail(error, rc, "cannot read %s: %s", path, kho_strerror(rc));
    return rc;
}

static ssize_t read_stored(void *arg, uint8_t *to, size_t space)
{
    FILE *stored = arg;
    size_t got = fread(to, 1, space, stored);
    return ferror(stored) ? -EIO : (ssize_t)got;
}

/* Reads decrypted bytes. After a failure, describe_read() gets the cause from the decrypter. */
static ssize_t read_decrypted(void *arg, char *to, size_t space)
{
    const struct catalog_file *file = arg;
    ssize_t got = encrypted_reader_read(file->decrypter, (uint8_t *)to, space);
    if (got >= 0)
        return got;
    errno = EIO;
    return -1;
}

/* NOLINTNEXTLINE(readability-non-const-parameter): fopencookie() prescribes the signature. */
static int seek_decrypted(void *arg, off64_t *offset, int whence)
{
    const struct catalog_file *file = arg;
    if (whence != SEEK_SET) {
        errno = ESPIPE;
        return -1;
    }
    return fseeko(file->stored, (off_t)encrypted_reader_seek(file->decrypter, (uint64_t)*offset),
                  SEEK_SET);
}

/* Opens the file, and reads the point's header. */
static int open_point(struct catalog_file *file)
{
    const cookie_io_functions_t functions = {.read = read_decrypted, .seek = seek_decrypted};
    uint8_t start[ENCRYPTED_HEADER] = {0};
    struct stat status;
    file->stored = fopen(file->path, "re");
    if (file->stored == NULL || fstat(fileno(file->stored), &status) != 0 ||
        pread(fileno(file->stored), start, sizeof start, 0) < 0)
        return -errno;

    /* A file that does not begin with the header of an encrypted one is read directly. */
    uint32_t key_id;
    if (!encrypted_key_id(start, &key_id))
        return point_reader_init(&file->reader, file->stored, (uint64_t)status.st_size);

    /* The point's reader takes a stream, so the decryption is wrapped in one. */
    int rc =
        encrypted_reader_create(file->entry->keyring, read_stored, file->stored, &file->decrypter);
    if (rc != 0)
        return rc;
    rc = point_reader_init(&file->reader, abort_if_null(fopencookie(file, "r", functions)),
                           encrypted_contents_size((uint64_t)status.st_size));
    file->reader.point.encrypted = true;
    file->reader.point.key_id = key_id;
    return rc;
}

static void close_point(struct catalog_file *file)
{
    point_reader_fini(&file->reader);
    if (file->decrypter != NULL)
        fclose(file->reader.in);
    encrypted_reader_destroy(file->decrypter);
    if (file->stored != NULL)
        fclose(file->stored);
    free(file->path);
}

int catalog_file_open(struct catalog_file *file, const struct catalog_entry *entry,
                      struct ops_error *error)
{
    const struct point *point = &file->reader.point;
    *file = (struct catalog_file){.entry = entry, .path = ops_format("%s", entry->path)};
    int rc = describe_read(file, entry->failure != 0 ? entry->failure : open_point(file), error);
    if (rc != 0 || (strcmp(point->collection, entry->collection) == 0 &&
                    point->number == entry->number && (point->parent == 0) == entry->full))
        return rc;
    return ops_fail(error, KHO_EDAMAGED, "%s was renamed; give it its original name, " NAME_FORMAT,
                    entry->path, point->collection, point->number, kind_name(point->parent == 0));
}

/* Opens piece `index`, and reads its header without comparing it with another. */
static int open_piece(struct catalog_file *file, const struct catalog_entry *entry, uint32_t index,
                      struct ops_error *error)
{
    *file = (struct catalog_file){.entry = entry, .path = catalog_piece_path(entry->path, index)};
    int rc = open_point(file);
    if (rc == -ENOENT)
        return ops_fail(error, KHO_EDAMAGED, "%s needs %s, which is missing; put that file back",
                        entry->path, file->path);
    return describe_read(file, rc, error);
}

static bool is_piece_of(const struct point *piece, const struct point *point, uint32_t index)
{
    return piece->id == point->id && piece->pieces == index &&
           piece->encrypted == point->encrypted && piece->key_id == point->key_id;
}

/* Works like catalog_file_open() for piece `index` of `point`, or for its last file. */
static int catalog_piece_open(struct catalog_file *file, const struct catalog_entry *entry,
                              const struct point *point, uint32_t index, struct ops_error *error)
{
    int rc = index == point->pieces ? catalog_file_open(file, entry, error)
                                    : open_piece(file, entry, index, error);
    if (rc == 0 && point->encrypted && index == point->pieces)
        rc = catalog_check_encrypted(entry, file->reader.point.encrypted, error);
    if (rc == 0 && !is_piece_of(&file->reader.point, point, index))
        return ops_fail(error, KHO_EDAMAGED,
                        "%s does not belong to %s; replace it with an intact copy", file->path,
                        entry->path);
    return rc;
}

static void close_piece(struct catalog_file *file)
{
    if (file->piece != NULL)
        close_point(file->piece);
    free(file->piece);
    file->piece = NULL;
}

int catalog_file_next(struct catalog_file *file, struct point_block *block, struct ops_error *error)
{
    for (; file->pieces_read < file->reader.point.pieces; file->pieces_read++) {
        int rc = 0;
        if (file->piece == NULL) {
            file->piece = abort_if_null(malloc(sizeof *file->piece));
            rc = catalog_piece_open(file->piece, file->entry, &file->reader.point,
                                    file->pieces_read, error);
        }
        if (rc == 0)
            rc = describe_read(file->piece, point_reader_next(&file->piece->reader, block), error);
        if (rc != 0)
            return rc;
        close_piece(file);
    }
    return describe_read(file, point_reader_next(&file->reader, block), error);
}

void catalog_file_close(struct catalog_file *file)
{
    close_piece(file);
    close_point(file);
}

int catalog_check_encrypted(const struct catalog_entry *entry, bool encrypted,
                            struct ops_error *error)
{
    if (encrypted || entry->keyring->count == 0)
        return 0;
    return ops_fail(error, KHO_ECHECKSUM,
                    "the chain of %s is not encrypted, so it could be forged; if you trust it, "
                    "repeat the command without a key, in a directory that has only the "
                    "unencrypted points, and for a cluster that has any later erasures",
                    entry->path);
}

/* How the files of a point are read. */
struct visitor {
    const struct point *point; /* the header of its last file */
    uint64_t before_ms;
    const struct point_selection *wanted;
    catalog_visit_fn visit;
    void *arg;
    const struct ops_observer *observer;
};

/* Returns true if the file's index has listed the wanted blocks. */
static bool search_index(const struct catalog_file *file, const struct visitor *visitor,
                         struct point_offsets *ret_offsets)
{
    const struct point *point = &file->reader.point;
    char *path = catalog_index_path(file->entry->path, point->pieces);
    int rc = point_index_search(path, file->entry->keyring, point, visitor->wanted, ret_offsets);
    if (rc != 0 && rc != -ENOENT)
        ops_warn(
            visitor->observer,
            "warning: the index %s is damaged or unreadable, so a restore of keys reads all of "
            "%s; replace the index with an intact copy, or remove it",
            path, file->path);
    free(path);
    return rc == 0 && visitor->wanted != NULL;
}

/* Passes the blocks of a single file to the visitor. */
static int visit_blocks(struct catalog_file *file, const struct visitor *visitor,
                        struct ops_error *error)
{
    struct point_reader *reader = &file->reader;
    struct point_offsets offsets = {.count = 0};
    struct kho_map saved;

    /* The records may be in a form that this release would misread. */
    if (kho_map_decode(reader->map.bytes, reader->map.len, &saved) == KHO_EFEATURE)
        return ops_fail(error, KHO_EFEATURE, "%s: %s", file->path, kho_strerror(KHO_EFEATURE));

    /* If only some records are wanted and the index is usable, only the blocks that it lists are
     * read. Otherwise, all are read until the reader returns 0. */
    const bool indexed = search_index(file, visitor, &offsets);
    struct point_block *block = abort_if_null(malloc(sizeof *block));
    block->raw = (struct point_buffer){0};
    int rc = 0;
    for (size_t i = 0; rc == 0 && !(indexed && i == offsets.count); i++) {
        rc = indexed ? point_reader_at(reader, offsets.items[i], block)
                     : point_reader_next(reader, block);
        if ((rc = describe_read(file, rc, error)) <= 0)
            break;

        point_block_keep_before(block, visitor->point, visitor->before_ms);
        rc = visitor->visit(visitor->arg, block)
                 ? 0
                 : ops_fail(error, KHO_ECANCELED, "reading %s was cancelled", file->entry->path);

        struct ops_progress progress = {
            .what = "verify", .records = reader->records, .total = reader->point.size};
        progress.bytes = progress.done = reader->offset;
        ops_progress(visitor->observer, &progress);
    }

    ops_progress(visitor->observer, NULL);
    point_block_fini(block);
    free(block);
    free(offsets.items);
    return rc;
}

static int visit_piece(const struct catalog_entry *entry, uint32_t index,
                       const struct visitor *visitor, struct ops_error *error)
{
    struct catalog_file file;
    int rc = catalog_piece_open(&file, entry, visitor->point, index, error);
    if (rc == 0)
        rc = visit_blocks(&file, visitor, error);
    catalog_file_close(&file);
    return rc;
}

int catalog_read_piece(const struct catalog_entry *entry, const struct point *point, uint32_t index,
                       catalog_visit_fn visit, void *arg, const struct ops_observer *observer,
                       struct ops_error *error)
{
    const struct visitor visitor = {
        .point = point, .visit = visit, .arg = arg, .observer = observer};
    return visit_piece(entry, index, &visitor, error);
}

struct adding {
    struct ledger *ledger;
    bool changed;
};

static bool add_block(void *arg, const struct point_block *block)
{
    struct adding *adding = arg;
    for (size_t i = 0; i < block->count; i++)
        adding->changed |=
            ledger_add(adding->ledger, block->records[i].key, block->records[i].key_len);
    return true;
}

int catalog_add_to_ledger(const struct catalog_entry *entry, struct ledger *ledger,
                          struct ops_error *error)
{
    struct adding adding = {.ledger = ledger};
    struct point point;
    int rc = catalog_header(entry, &point, error);
    for (uint32_t i = 0; rc == 0 && i <= point.pieces; i++)
        rc = catalog_read_piece(entry, &point, i, add_block, &adding, NULL, error);
    return rc != 0 ? rc : adding.changed;
}

/* --- Chains ----------------------------------------------------------------------------------- */

int catalog_header(const struct catalog_entry *entry, struct point *ret_point,
                   struct ops_error *error)
{
    struct catalog_file file;

    /* No point has the id 0, so any other id marks a header that was read before. */
    if (entry->header->id != 0) {
        *ret_point = *entry->header;
        return 0;
    }

    int rc = catalog_file_open(&file, entry, error);
    struct point point = file.reader.point;
    catalog_file_close(&file);

    /* Each file's header counts only its own records and bytes. */
    for (uint32_t i = 0; rc == 0 && i < point.pieces; i++) {
        rc = catalog_piece_open(&file, entry, &point, i, error);
        point.records += file.reader.point.records;
        point.size += file.reader.point.size;
        catalog_file_close(&file);
    }
    if (rc == 0)
        *ret_point = *entry->header = point;
    return rc;
}

bool catalog_piece_header(const struct catalog *catalog, const char *point_path, uint32_t index,
                          struct point *ret_piece)
{
    const struct catalog_entry entry = {.path = (char *)point_path, .keyring = catalog->keyring};
    struct catalog_file file;
    bool intact = open_piece(&file, &entry, index, NULL) == 0 && file.reader.point.pieces == index;
    if (intact)
        *ret_piece = file.reader.point;
    catalog_file_close(&file);
    return intact;
}

int catalog_previous(const struct catalog *catalog, const struct catalog_entry *entry,
                     const struct point *point, struct point *ret_previous, struct ops_error *error)
{
    struct point previous;
    if (entry == catalog->entries || entry[-1].number != entry->first_number - 1 ||
        strcmp(entry[-1].collection, entry->collection) != 0)
        return ops_fail(error, KHO_EDAMAGED,
                        "the backup chain is incomplete: %s needs point %u, which is missing; put "
                        "that file back",
                        entry->path, entry->first_number - 1);

    int rc = catalog_header(&entry[-1], &previous, error);
    if (rc != 0)
        return rc;
    if (!point_follows(point, &previous))
        return ops_fail(
            error, KHO_EDAMAGED,
            "the backup chain is incomplete: %s does not continue %s; keep the files of "
            "different backup directories apart",
            entry->path, entry[-1].path);
    *ret_previous = previous;
    return 0;
}

int catalog_chain(const struct catalog *catalog, const struct catalog_entry *last,
                  struct point_chain *ret_chain, struct ops_error *error)
{
    struct point point;
    int rc = catalog_header(last, &point, error);
    if (rc != 0)
        return rc;

    struct point_chain chain = {.first = last,
                                .last = last,
                                .point = point,
                                .records = point.records,
                                .encrypted = point.encrypted};
    for (; !chain.first->full; chain.first--) {
        rc = catalog_previous(catalog, chain.first, &point, &point, error);
        if (rc != 0)
            return rc;
        chain.records += point.records;
        chain.encrypted &= point.encrypted;
    }
    *ret_chain = chain;
    return 0;
}

/* Adds the next point of the chain's name. Returns 1, 0 if that is of another collection, or an
 * error. */
static int chain_extend(const struct catalog *catalog, struct point_chain *chain,
                        struct ops_error *error)
{
    const struct catalog_entry *next = chain->last + 1;
    struct point point, previous;
    int rc = catalog_header(next, &point, error);

    /* A full point has no parent to check, but no point may be missing before it. */
    if (rc == 0 && (!next->full || next->number != chain->last->number + 1))
        rc = catalog_previous(catalog, next, &point, &previous, error);
    if (rc != 0)
        ops_detail(error, "the points of %s up to %u do not need it", next->collection,
                   chain->last->number);
    if (rc != 0 || !point_same_collection(&point, &chain->point))
        return rc;

    chain->last = next;
    chain->point = point;
    chain->records += point.records;
    chain->encrypted &= point.encrypted;
    return 1;
}

int catalog_chain_at(const struct catalog *catalog, const struct catalog_entry *base,
                     uint64_t before_ms, struct point_chain *ret_chain, struct ops_error *error)
{
    const struct catalog_entry *latest = catalog_find(catalog, base->collection, 0);
    struct point_chain chain;
    int rc = catalog_chain(catalog, base, &chain, error);
    if (rc != 0)
        return rc;
    chain.before_ms = before_ms;

    /* Later points can still have writes from before that time, until a cursor has passed it. */
    while (chain.last < latest && (rc = chain_extend(catalog, &chain, error)) > 0)
        if (kho_feed_cursor_time_ms(&chain.point.to) >= before_ms)
            break;
    if (rc < 0)
        return rc;
    *ret_chain = chain;
    return 0;
}

int catalog_read_chain(const struct point_chain *chain, catalog_visit_fn visit, void *arg,
                       const struct ops_observer *observer, struct ops_error *error)
{
    int rc = 0;
    for (const struct catalog_entry *entry = chain->first; rc == 0 && entry <= chain->last;
         entry++) {
        struct catalog_file file;
        rc = catalog_file_open(&file, entry, error);
        if (rc == 0)
            rc = catalog_check_encrypted(entry, file.reader.point.encrypted, error);

        const struct visitor visitor = {
            &file.reader.point, chain->before_ms, chain->wanted, visit, arg, observer};
        for (uint32_t i = 0; rc == 0 && i < file.reader.point.pieces; i++)
            rc = visit_piece(entry, i, &visitor, error);
        if (rc == 0)
            rc = visit_blocks(&file, &visitor, error);
        catalog_file_close(&file);
    }
    return rc;
}
