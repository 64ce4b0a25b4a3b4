/* writer.c: owns the order of the writes to an archive (writer.h).
 *
 * Blocks and maps are appended to their files. A commit syncs those, and then replaces the head,
 * which names their lengths and hashes. To end a volume, the writer commits, starts the next
 * volume with the checkpoint, and commits again. The ended volume is sealed later (seal.h). A
 * volume is removed only after a head has recorded that.
 *
 * A crash or an error at any point leaves the previous head or the new one, and at most some bytes
 * that it does not cover. writer_open() discards those. The hashes always continue from the head
 * and are never recomputed from the files, so the writer never signs a change that somebody else
 * has made to a volume or to the maps. For the same reason it accepts only checkpoints with its own
 * auditor's name. */
#include "client/tools/ops/audit/archive/writer.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/base/period.h>
#include <internal/base/quantities.h>
#include <internal/proto/audit_directory.h>

#include "client/tools/ops/audit/archive/pack.h"
#include "client/tools/ops/audit/archive/periods.h"
#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/tally.h"

/* A hostile node can invent data directories, and must not be able to make the head too large. */
enum { UNCOLLECTED_MAX = 256 };

static int failed(struct writer *writer, int status, const char *problem)
{
    if (status != 0)
        writer->problem = problem;
    return status;
}

/* Returns true if this auditor is the signer. Names are compared, because keys get renewed. */
static bool is_own(const struct writer *writer, const struct principal *signer)
{
    return strcmp(signer->name, writer->crypto->self.name) == 0;
}

static int write_at(int fd, const uint8_t *bytes, size_t len, uint64_t offset)
{
    for (size_t done = 0; done < len;) {
        ssize_t written = pwrite(fd, bytes + done, len - done, (off_t)(offset + done));
        if (written < 0 && errno != EINTR)
            return -errno;
        done += written > 0 ? (size_t)written : 0;
    }
    return 0;
}

static int sync_fd(int fd)
{
    return fsync(fd) == 0 ? 0 : -errno;
}

int writer_lock(const char *dir)
{
    struct path path;
    int status = directory_create(dir);
    if (status != 0)
        return status;
    int fd = directory_open_file(archive_path(dir, "lock", &path), O_RDWR | O_CREAT);
    if (fd < 0)
        return -errno;
    if (flock(fd, LOCK_EX | LOCK_NB) == 0)
        return fd;
    status = -errno;
    close(fd);
    return status;
}

/* --- Writing by path -------------------------------------------------------------------------- */

/* The real archive may be mounted over this one at any moment, and its files have the same names.
 * These functions therefore check the directory after they have opened a file, and before they
 * change it. */

int writer_replace_file(const char *dir, int dir_fd, const char *path, struct crypto_bytes bytes)
{
    struct atomic_file file;
    int status = atomic_file_open_for_job(&file, path);
    if (status != 0)
        return status;

    /* After a later mount, the renaming fails, because the temporary file is hidden. */
    if (!path_leads_to(dir, dir_fd))
        status = -ESTALE;
    else if (fwrite(bytes.data, 1, bytes.len, file.out) != bytes.len)
        status = -errno;
    return atomic_file_close(&file, status);
}

/* Opens or creates a file for writing. Returns its descriptor, -ESTALE or another -errno. */
static int file_open_in_place(const struct writer *writer, const char *path)
{
    /* This first check only avoids leaving an empty file in the other archive. */
    if (!path_leads_to(writer->dir, writer->dir_fd))
        return -ESTALE;

    int fd = directory_open_file(path, O_WRONLY | O_CREAT);
    if (fd < 0)
        return -errno;
    if (path_leads_to(writer->dir, writer->dir_fd))
        return fd;

    close(fd);
    return -ESTALE;
}

/* --- Commits ---------------------------------------------------------------------------------- */

static int head_write(struct writer *writer)
{
    struct path path;
    uint8_t *bytes;
    size_t len;
    writer->head.time_ms = writer->now_ms;
    checkpoint_forget_future(&writer->head, writer->now_ms);
    int status = checkpoint_sign(&writer->head, writer->crypto, &bytes, &len);
    if (status != 0)
        return status;
    status =
        writer_replace_file(writer->dir, writer->dir_fd, archive_path(writer->dir, "head", &path),
                            (struct crypto_bytes){bytes, len});
    free(bytes);
    return status;
}

/* Fails if the paths no longer lead to the open archive. Writes to a removed volume would be lost,
 * and those to a hidden one would be missing from the archive that has been mounted over it. */
static int check_in_place(struct writer *writer)
{
    if (!path_leads_to(writer->dir, writer->dir_fd))
        return failed(writer, -ESTALE, "the directory has been removed or replaced");

    struct path path;
    volume_path(writer->dir, writer->head.volume, &path);
    if (writer->volume_fd >= 0 && !path_leads_to(path.text, writer->volume_fd))
        return failed(writer, -ESTALE, "the last volume has been removed or replaced");
    return 0;
}

int writer_commit(struct writer *writer)
{
    const struct principal *self = &writer->crypto->self;
    /* Refuse to sign with a certificate that is not valid now: the archive could not be
     * reopened. */
    if (writer->now_ms / 1000 < self->not_before_s || writer->now_ms / 1000 > self->not_after_s)
        return failed(writer, KHO_ECERTEXPIRED, "cannot sign the file 'head'");

    /* The blocks must be durable before the head that lists them. */
    if (writer->dirty && writer->volume_fd >= 0 && fdatasync(writer->volume_fd) != 0)
        return failed(writer, -errno, "cannot sync the last volume");

    int status = check_in_place(writer);
    if (status != 0)
        return status;

    status = head_write(writer);
    if (status != 0)
        return failed(writer, status, "cannot write the file 'head'");

    /* From now on, the collector may acknowledge these blocks, and the nodes may free them. */
    for (uint32_t i = 0; i < writer->head.chain_count; i++)
        writer->head.chains[i].committed = writer->head.chains[i].sequence;
    writer->dirty = false;
    return 0;
}

/* --- Volumes ---------------------------------------------------------------------------------- */

/* Reads the size and the time of the checkpoint with which a volume starts. Returns false if that
 * cannot be read, or if this auditor has not signed it for this place in this archive. */
static bool volume_read_start(const struct writer *writer, uint32_t number, uint32_t *ret_length,
                              uint64_t *ret_time_ms)
{
    struct crypto_bytes volume;
    struct checkpoint start;
    struct principal signer;
    bool decoded = archive_map_volume(writer->dir, &writer->head, NULL, number, CHECKPOINT_HEADER,
                                      &volume) == 0 &&
                   checkpoint_decode(volume, &start) == 0;

    /* Check the signature, because a forged time would make the writer remove a volume early. */
    int status = decoded ? checkpoint_verify(writer->crypto, volume, &signer) : KHO_ECHECKSUM;
    bool valid = status == 0 && is_own(writer, &signer) && start.volume == number - 1 &&
                 kho_id_equal(&start.cluster, &writer->head.cluster);
    if (valid) {
        *ret_length = (uint32_t)checkpoint_size(volume);
        *ret_time_ms = start.time_ms;
    }

    if (decoded)
        checkpoint_fini(&start);
    file_unmap(&volume);
    return valid;
}

static void volume_close(struct writer *writer)
{
    if (writer->volume_fd >= 0)
        close(writer->volume_fd);
    writer->volume_fd = -1;
}

static int volume_create(struct writer *writer, struct crypto_bytes checkpoint)
{
    KHO_ASSERT(writer->volume_fd < 0);
    struct checkpoint *head = &writer->head;
    struct path path;
    int fd = file_open_in_place(writer, volume_path(writer->dir, ++head->volume, &path));
    if (fd < 0)
        return fd;

    /* A crash may have left the start of this volume. */
    writer->volume_fd = fd;
    if (ftruncate(fd, 0) != 0)
        return -errno;

    head->length = writer->start_length = (uint32_t)checkpoint.len;
    writer->started_ms = head->time_ms;
    writer->dirty = true;
    int status = write_at(writer->volume_fd, checkpoint.data, checkpoint.len, 0);
    if (status == 0)
        status = volume_hash_start(writer->crypto, checkpoint, head->volume_hash);

    /* The file's name must be durable before a head lists the volume. */
    return status == 0 ? directory_sync_fd(writer->dir_fd) : status;
}

/* Ends the last volume, if there is one, and starts the next. */
static int volume_advance(struct writer *writer)
{
    uint8_t *bytes;
    size_t len;
    int status = writer_commit(writer);
    if (status != 0)
        return status;
    volume_close(writer);
    status = checkpoint_sign(&writer->head, writer->crypto, &bytes, &len);
    if (status == 0) {
        status = volume_create(writer, (struct crypto_bytes){bytes, len});
        free(bytes);
    }
    return status != 0 ? failed(writer, status, "cannot create a volume") : writer_commit(writer);
}

/* Undoes the sealing of the last volume. In a copy of an archive, the head may be older than that.
 */
static int volume_unseal(const struct writer *writer)
{
    /* This may replace the file, so writes to an open descriptor would be lost. */
    KHO_ASSERT(writer->head.volume > 0 && writer->volume_fd < 0);
    const struct checkpoint *head = &writer->head;
    struct path path;
    struct periods periods;
    struct crypto_bytes file, volume = {0};

    /* If the index stayed, it would hide the blocks that are appended from now on. */
    int status = file_remove(index_path(writer->dir, head->volume, &path));
    if (status < 0)
        return status;

    /* Opening the periods for writing cuts off this volume's record. A failure is ignored, because
     * the sealing repeats this and reports it. */
    (void)periods_open(&periods, writer->dir, head, true);
    periods_close(&periods);

    /* The caller handles a missing volume. An unread pack, however, would look truncated. */
    status = archive_map_stored(writer->dir, head, NULL, head->volume, &file);
    if (status == -ENOENT)
        status = 0;

    /* Blocks cannot be appended to a pack, so its uncompressed contents replace it. */
    if (pack_count(file) > 0)
        status = archive_map_volume(writer->dir, head, NULL, head->volume, VOLUME_MAX, &volume);
    else if (status == 0)
        status = file_read_status(file);
    if (volume.len > 0)
        status = writer_replace_file(writer->dir, writer->dir_fd,
                                     volume_path(writer->dir, head->volume, &path), volume);
    file_unmap(&volume);
    file_unmap(&file);
    return status == 0 ? directory_sync_fd(writer->dir_fd) : status;
}

/* Opens the last volume at its committed length. If it is incomplete, it stays as it is for the
 * verification to report, and the next block starts a new volume. */
static int volume_resume(struct writer *writer)
{
    const struct checkpoint *head = &writer->head;
    struct path path;
    struct stat info;
    if (head->volume == 0)
        return 0;

    int status = volume_unseal(writer);
    if (status != 0)
        return status;

    volume_path(writer->dir, head->volume, &path);
    if (stat(path.text, &info) != 0) {
        if (errno != ENOENT)
            return -errno;
        info.st_size = 0;
    }
    writer->truncated = info.st_size < head->length;
    if (writer->truncated)
        return 0;

    /* A crash may have left bytes after the committed length. Their blocks were never acknowledged,
     * so they are collected again. */
    writer->volume_fd = open(path.text, O_WRONLY | O_NOFOLLOW | O_CLOEXEC);
    if (writer->volume_fd < 0 || ftruncate(writer->volume_fd, head->length) != 0)
        return -errno;

    /* If the start cannot be read, both values stay 0, so writer_expire() soon ends this volume. */
    (void)volume_read_start(writer, head->volume, &writer->start_length, &writer->started_ms);
    return sync_fd(writer->volume_fd);
}

/* Removes a volume and its index. Returns 0 if both are gone, or -errno. */
static int volume_remove(const struct writer *writer, uint32_t number)
{
    struct path path;
    KHO_ASSERT(number < writer->head.first_volume);
    int status = file_remove(index_path(writer->dir, number, &path));
    if (status >= 0)
        status = tally_unlink(writer->dir, volume_path(writer->dir, number, &path));
    return status == -ENOENT ? 0 : status;
}

/* --- Opening ---------------------------------------------------------------------------------- */

static int head_open(struct writer *writer, const struct kho_id *cluster)
{
    struct path path;
    struct principal signer;
    const struct archive_owner owner = {writer->crypto, writer->crypto->self.name};
    int status = archive_read_head(writer->dir, writer->crypto, &writer->head, &signer);

    /* An archive that has lost its head must not be taken for a new one, and be overwritten. */
    bool is_new = false;
    if (status == -ENOENT && access(archive_path(writer->dir, "maps", &path), F_OK) != 0) {
        if (errno != ENOENT)
            return failed(writer, -errno, "cannot use the file 'maps'");
        is_new = true;
    }

    if (is_new)
        writer->head = (struct checkpoint){.cluster = *cluster, .first_volume = 1};
    else if (status != 0)
        return failed(writer, status, "cannot use the file 'head'");
    else if (!kho_id_equal(&writer->head.cluster, cluster))
        return failed(writer, KHO_ECLUSTER, "it is the archive of another cluster");
    else if (!is_own(writer, &signer))
        return failed(writer, KHO_ESIGNATURE, "another auditor has signed the file 'head'");

    /* The writer will overwrite the next volume, so it must know that this has no blocks. */
    int outdated = archive_head_is_outdated(writer->dir, &writer->head, &owner);
    if (outdated < 0)
        return failed(writer, outdated, "cannot look for a volume that the file 'head' lacks");
    if (is_new)
        return outdated ? failed(writer, -ENOENT, "cannot use the file 'head'")
                        : writer_commit(writer);
    if (outdated)
        return failed(writer, KHO_ECHECKSUM, "the file 'head' is older than the volumes");

    /* The process that wrote this head may have died before its directory entry was durable. */
    return failed(writer, directory_sync_fd(writer->dir_fd), "cannot sync the directory");
}

int writer_open(struct writer *writer, const struct kho_id *cluster)
{
    *writer = (struct writer){.dir = writer->dir,
                              .crypto = writer->crypto,
                              .now_ms = writer->now_ms,
                              .volume_max = writer->volume_max,
                              .volume_fd = -1};
    KHO_ASSERT(writer->volume_max <= VOLUME_MAX);
    writer->dir_fd = open(writer->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (writer->dir_fd < 0)
        return failed(writer, -errno, "cannot open the directory");

    int status = head_open(writer, cluster);
    if (status != 0)
        return status;

    /* The hash in the head already authenticates the maps. So it is no error if a map is skipped
     * because its signer's CA is no longer trusted. The current map supplies the node keys. */
    status = archive_read_maps(writer->dir, &writer->head, writer->crypto, &writer->maps);
    if (status != 0 && status != KHO_EUNSIGNED)
        return failed(writer, status, "cannot use the file 'maps'");
    status = volume_resume(writer);

    /* A crash or an error may have interrupted the removal of the last expired volume. A file that
     * cannot be removed must not stop the collecting for ever. */
    if (status == 0)
        (void)volume_remove(writer, writer->head.first_volume - 1);
    return failed(writer, status, "cannot open the last volume");
}

void writer_close(struct writer *writer)
{
    volume_close(writer);
    if (writer->dir_fd >= 0)
        close(writer->dir_fd);
    writer->dir_fd = -1;
    checkpoint_fini(&writer->head);
    maps_fini(&writer->maps);
}

/* --- Appending -------------------------------------------------------------------------------- */

static int map_append(struct writer *writer, const struct map *map)
{
    struct path path;
    int fd = file_open_in_place(writer, archive_path(writer->dir, "maps", &path));
    if (fd < 0)
        return fd;
    int status = write_at(fd, map->bytes, map->length, writer->head.maps_length);
    if (status == 0)
        status = sync_fd(fd);
    close(fd);
    if (status == 0)
        status = directory_sync_fd(writer->dir_fd);
    writer->head.maps_length += map->length;
    return status == 0 ? maps_hash_add(writer->crypto, map, writer->head.maps_hash) : status;
}

int writer_add_map(struct writer *writer, const struct map *map)
{
    struct checkpoint *head = &writer->head;

    /* A chain counts as departed unless this map lists its data directory. */
    for (uint32_t i = 0; i < head->chain_count; i++)
        head->chains[i].departed = true;
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct map_node node;
        map_node(map, i, &node);
        for (uint16_t shard = 0; shard < node.shards; shard++) {
            struct chain *chain = checkpoint_chain(head, &node.incarnation, shard);
            memcpy(chain->node, node.name, sizeof chain->node);
            chain->departed = false;
        }
    }

    /* A chain without blocks keeps the time at which its node was found to have left, because its
     * gap ends there. */
    for (uint32_t i = 0; i < head->chain_count; i++) {
        struct chain *chain = &head->chains[i];
        if (chain->sequence == 0 && (chain->time_ms == 0 || !chain->departed))
            chain->time_ms = chain->departed ? writer->now_ms : 0;
    }

    if (head->chain_count > CHAINS_MAX)
        return failed(writer, -E2BIG, "it has seen too many shards");

    /* The chains need a commit in any case, but the map itself is stored only if it has news. */
    writer->dirty = true;
    int status = maps_add(&writer->maps, map) ? map_append(writer, map) : 0;
    return failed(writer, status, "cannot write the file 'maps'");
}

/* Adds a chain, marked as departed, for a data directory that no archived map lists. If a later map
 * lists it, writer_add_map() clears the mark. If UNCOLLECTED_MAX such chains exist already, or the
 * head is full, it only updates the time of the last one. */
static void directory_add(struct writer *writer, const struct audit_directory *directory)
{
    struct checkpoint *head = &writer->head;
    struct chain *chain = NULL;
    uint32_t count = 0;
    if (checkpoint_find(head, &directory->incarnation, 0) != NULL)
        return;

    for (uint32_t i = 0; i < head->chain_count; i++) {
        if (chain_is_uncollected(&head->chains[i])) {
            chain = &head->chains[i];
            count++;
        }
    }

    if (count < UNCOLLECTED_MAX && head->chain_count < CHAINS_MAX) {
        chain = checkpoint_chain(head, &directory->incarnation, 0);
        memcpy(chain->node, directory->node, sizeof chain->node);
        chain->departed = true;
    }
    if (chain != NULL)
        chain->time_ms = writer->now_ms;
}

/* Adds a chain for each unknown data directory that the block's map events name. */
static void directories_add(struct writer *writer, const struct item *item)
{
    struct audit_entry entry;
    struct audit_directory directory;
    uint32_t offset = AUDIT_HEADER;
    while (audit_entry_next(item->block, &item->header, &offset, &entry) > 0) {
        size_t at = 0;
        while (entry.kind == AUDIT_EVENT && entry.action == AUDIT_ACTION_MAP &&
               audit_directory_next(&entry, &at, &directory))
            directory_add(writer, &directory);
    }
}

/* Appends items of `len` bytes in all to the last volume. They are authenticated from the last one
 * backwards, so that each can cover its predecessor. */
static int items_append(struct writer *writer, uint32_t chain, struct item *items, size_t count,
                        size_t len)
{
    struct checkpoint *head = &writer->head;
    uint8_t *bytes = abort_if_null(malloc(len)), *to = bytes;
    int status = 0;
    for (size_t i = count; status == 0 && i-- > 0;) {
        items[i].incarnation = head->chains[chain].incarnation;
        items[i].shard = head->chains[chain].shard;
        status = item_authenticate(writer->crypto, &head->cluster, &writer->maps, &items[i],
                                   i + 1 < count ? &items[i + 1] : NULL);
    }

    for (struct item *item = items; status == 0 && item < items + count; item++) {
        chain_extend(&head->chains[chain], item);
        item_encode(item, to);
        memcpy(to + ITEM_HEADER, item->block, item->header.length);
        status = volume_hash_add(writer->crypto, to, item, head->volume_hash);
        to += item_size(item);

        /* A block may name data directories from maps that the collector has missed (R13.1). */
        if ((item->flaws & FLAW_FORGED) == 0)
            directories_add(writer, item);
    }

    if (status == 0)
        status = write_at(writer->volume_fd, bytes, len, head->length);
    free(bytes);
    head->length += (uint32_t)len;
    writer->dirty = true;
    return failed(writer, status, "cannot write to the last volume");
}

int writer_add_blocks(struct writer *writer, uint32_t chain, struct item *items, size_t count)
{
    const struct checkpoint *head = &writer->head;
    int status = 0;
    KHO_ASSERT(chain < head->chain_count);
    for (size_t first = 0, end = 0; status == 0 && first < count; first = end) {
        size_t len = item_size(&items[end++]);
        if (writer->volume_fd < 0 || head->length + len > writer->volume_max)
            status = volume_advance(writer);
        while (end < count && head->length + len + item_size(&items[end]) <= writer->volume_max)
            len += item_size(&items[end++]);
        if (status == 0)
            status = items_append(writer, chain, items + first, end - first, len);
    }
    return status;
}

/* --- Retention -------------------------------------------------------------------------------- */

/* Returns a time by which the first volume had ended, or UINT64_MAX. If the checkpoint of
 * the second volume is damaged, that of a later volume is used. */
static uint64_t first_volume_end_ms(const struct writer *writer)
{
    uint64_t time_ms = UINT64_MAX;
    uint32_t length;
    for (uint32_t next = writer->head.first_volume + 1; next <= writer->head.volume; next++)
        if (volume_read_start(writer, next, &length, &time_ms))
            break;
    return time_ms;
}

static int first_volume_expire(struct writer *writer, uint64_t end_ms, uint32_t retention_s)
{
    struct path path;
    KHO_ASSERT(retention_s > 0 && writer->head.first_volume < writer->head.volume);
    uint32_t number = writer->head.first_volume++;
    writer->head.expired_ms = end_ms;
    writer->head.retention_s = retention_s;
    /* Remove the index first, so that a full disk has room for the new head. */
    (void)unlink(index_path(writer->dir, number, &path));
    int status = writer_commit(writer);
    if (status != 0)
        return status;

    return failed(writer, volume_remove(writer, number), "cannot remove an expired volume");
}

int writer_expire(struct writer *writer, uint32_t retention_s, uint64_t cluster_ms)
{
    uint64_t retention_ms = period_ms(retention_s), end_ms;
    int status = 0;
    while (status == 0 && retention_s != 0 && (end_ms = first_volume_end_ms(writer)) < cluster_ms &&
           cluster_ms - end_ms >= retention_ms)
        status = first_volume_expire(writer, end_ms, retention_s);
    if (status == 0 && writer->head.length > writer->start_length &&
        writer->now_ms / DAY_MS > writer->started_ms / DAY_MS)
        status = volume_advance(writer);
    return status;
}
