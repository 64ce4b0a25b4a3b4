/* files.c: maps the files of an archive into memory (files.h).
 *
 * The collector may commit while a reader works. Before a reader concludes that a volume is missing
 * or unexpected, it therefore reads the head again. */
#include "client/tools/ops/audit/archive/files.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/base/clock.h>

#include "client/tools/ops/audit/archive/mapping_guard.h"
#include "client/tools/ops/audit/archive/pack.h"

enum { COUNTED_PER_END = 256 };

const char *archive_path(const char *dir, const char *name, struct path *path)
{
    /* If `dir` is cut off, the path exceeds PATH_MAX, so it cannot open a wrong file. */
    snprintf(path->text, sizeof path->text, "%.*s/%s", PATH_MAX, dir, name);
    return path->text;
}

const char *volume_path(const char *dir, uint32_t number, struct path *path)
{
    snprintf(path->text, sizeof path->text, "%.*s/%010" PRIu32 ".log", PATH_MAX, dir, number);
    return path->text;
}

const char *index_path(const char *dir, uint32_t number, struct path *path)
{
    snprintf(path->text, sizeof path->text, "%.*s/%010" PRIu32 ".idx", PATH_MAX, dir, number);
    return path->text;
}

int file_map(const char *path, uint64_t limit, struct crypto_bytes *ret_bytes)
{
    struct stat info;
    *ret_bytes = (struct crypto_bytes){NULL, 0};

    /* Without O_NONBLOCK, a FIFO in the file's place would block this call. */
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return -errno;
    int status = fstat(fd, &info) == 0 ? 0 : -errno;
    size_t len = status == 0 ? kho_min((uint64_t)info.st_size, limit) : 0;

    /* Every caller looks at the first bytes, and only a system call tells why they are unreadable.
     */
    if (len > 0 && pread(fd, &(char){0}, 1, 0) < 0) {
        status = -errno;
        len = 0;
    }

    void *data = len > 0 ? mmap(NULL, len, PROT_READ, MAP_SHARED, fd, 0) : NULL;
    if (data == MAP_FAILED)
        status = -errno;
    else
        *ret_bytes = (struct crypto_bytes){data, len};
    close(fd);

    /* The guard turns an unreadable page into zeros, where the process would otherwise get
     * SIGBUS. */
    if (ret_bytes->len > 0)
        mapping_guard_add(data, len);
    return status;
}

int file_read_status(struct crypto_bytes bytes)
{
    return bytes.len > 0 && mapping_guard_has_failed(bytes.data) ? -EIO : 0;
}

int file_load(struct crypto_bytes *bytes)
{
    const volatile uint8_t *data = bytes->data;
    const size_t page = (size_t)getpagesize();
    for (size_t at = 0; at < bytes->len && file_read_status(*bytes) == 0; at += page)
        (void)data[at];
    if (file_read_status(*bytes) == 0)
        return 0;

    file_unmap(bytes);
    return -EIO;
}

void file_expect_random_reads(struct crypto_bytes bytes)
{
    if (bytes.len > 0)
        (void)madvise((void *)bytes.data, bytes.len, MADV_RANDOM);
}

void file_release_pages(struct crypto_bytes bytes)
{
    if (bytes.len > 0)
        (void)madvise((void *)bytes.data, bytes.len, MADV_DONTNEED);
}

void file_unmap(struct crypto_bytes *bytes)
{
    if (bytes->len > 0) {
        mapping_guard_limit(bytes->data, 0);
        munmap((void *)bytes->data, bytes->len);
    }
    *bytes = (struct crypto_bytes){NULL, 0};
}

int archive_read_head(const char *dir, const struct crypto *crypto, struct checkpoint *ret_head,
                      struct principal *ret_signer)
{
    struct path path;
    struct crypto_bytes file;
    struct checkpoint head = {0};
    int status = file_map(archive_path(dir, "head", &path), VOLUME_MAX, &file);
    if (status == 0)
        status = file_load(&file);
    if (status == 0)
        status = checkpoint_decode(file, &head);
    if (status == 0 && crypto != NULL)
        status = checkpoint_verify(crypto, file, ret_signer);
    file_unmap(&file);

    /* A clock that was ahead must not make the archive seem more complete than it is. */
    checkpoint_forget_future(&head, wall_clock_ms());
    if (status == 0)
        *ret_head = head;
    else
        checkpoint_fini(&head);
    return status;
}

int archive_read_maps(const char *dir, const struct checkpoint *head, const struct crypto *crypto,
                      struct maps *maps)
{
    struct path path;
    struct crypto_bytes file;
    if (head->maps_length == 0)
        return 0;
    int status = file_map(archive_path(dir, "maps", &path), head->maps_length, &file);
    if (status == 0)
        status = file_load(&file);
    if (status == 0)
        status = maps_load(maps, file, head, crypto);
    file_unmap(&file);
    return status;
}

/* Returns a checkpoint with only `first_volume` and `volume` set. They come from the file `head` as
 * it is now, or from the argument `head` if that file is unreadable, is from another cluster, or is
 * not signed by `owner`, which may be NULL. */
static struct checkpoint current_volumes(const char *dir, const struct checkpoint *head,
                                         const struct archive_owner *owner)
{
    struct checkpoint current = {0};
    struct principal signer;
    bool valid =
        archive_read_head(dir, owner != NULL ? owner->crypto : NULL, &current, &signer) == 0 &&
        kho_id_equal(&current.cluster, &head->cluster) &&
        (owner == NULL || strcmp(signer.name, owner->name) == 0);
    const struct checkpoint *used = valid ? &current : head;
    struct checkpoint volumes = {.first_volume = used->first_volume, .volume = used->volume};
    checkpoint_fini(&current);
    return volumes;
}

/* Shortens a mapping to at most `len` bytes. */
static void mapping_limit(struct crypto_bytes *bytes, size_t len)
{
    size_t page = (size_t)getpagesize(), kept = (len + page - 1) / page * page;
    if (len < bytes->len)
        mapping_guard_limit(bytes->data, len);
    if (kept < bytes->len)
        munmap((void *)(bytes->data + kept), bytes->len - kept);
    bytes->len = kho_min(bytes->len, len);
}

int archive_map_stored(const char *dir, const struct checkpoint *head,
                       const struct archive_owner *owner, uint32_t number,
                       struct crypto_bytes *ret_file)
{
    struct path path;
    int status = file_map(volume_path(dir, number, &path), UINT32_MAX, ret_file);
    if (status == -ENOENT && number < current_volumes(dir, head, owner).first_volume)
        return KHO_ENOTFOUND;
    if (pack_count(*ret_file) == 0)
        mapping_limit(ret_file, number == head->volume ? head->length : VOLUME_MAX);
    return status;
}

/* A search selects parts by their numbers, so a pack that is divided elsewhere counts as damaged.
 */
static int volume_unpack(struct crypto_bytes file, size_t wanted, struct crypto_bytes *ret_volume)
{
    /* The caller releases every volume with file_unmap(), so this one needs a mapping too. Its
     * unused end is released below. */
    uint8_t *to =
        mmap(NULL, VOLUME_MAX, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (to == MAP_FAILED)
        return -ENOMEM;

    struct crypto_bytes volume = {to, 0}, part;
    uint32_t count = 0;
    bool intact = true;
    while (intact && count < pack_count(file) && volume.len < wanted) {
        uint8_t *bytes = pack_read(file, count++, &part);
        intact = bytes != NULL && part.len <= VOLUME_MAX - volume.len;
        if (intact)
            memcpy(to + volume.len, bytes, part.len);
        volume.len += part.len;
        free(bytes);
    }

    for (uint32_t i = 0; intact && i < count; i++)
        intact = volume_part_end(volume, i, pack_offset(file, i)) == pack_offset(file, i + 1);

    *ret_volume = (struct crypto_bytes){to, VOLUME_MAX};
    mapping_limit(ret_volume, intact ? volume.len : 0);
    return intact ? 0 : KHO_ECHECKSUM;
}

int archive_map_volume(const char *dir, const struct checkpoint *head,
                       const struct archive_owner *owner, uint32_t number, size_t wanted,
                       struct crypto_bytes *ret_volume)
{
    int status = archive_map_stored(dir, head, owner, number, ret_volume);

    /* The caller will read all of it, and must not take a bad sector for altered contents. */
    if (status == 0 && wanted == VOLUME_MAX)
        status = file_load(ret_volume);

    struct crypto_bytes file = *ret_volume;
    if (pack_count(file) == 0)
        return status;

    /* A page that cannot be read has zeros, so it looks like damage. It is reported as an I/O error
     * instead. */
    *ret_volume = (struct crypto_bytes){NULL, 0};
    status = volume_unpack(file, wanted, ret_volume);
    if (status != 0 && file_read_status(file) != 0)
        status = -EIO;
    file_unmap(&file);
    if (number == head->volume) /* it has ended since the head was read */
        mapping_limit(ret_volume, head->length);
    return status;
}

int archive_count_volumes(const char *dir, uint64_t *ret_position)
{
    struct path path;
    struct checkpoint head;
    int status = archive_read_head(dir, NULL, &head, NULL);
    *ret_position = status == 0 ? checkpoint_position(&head) : 0;
    if (status != 0)
        return status == -ENOENT ? 0 : status;

    /* A crash can leave a volume on either side of those that the head lists. */
    uint32_t low = head.first_volume - 1, high = head.volume + 1, count = high - low + 1;
    checkpoint_fini(&head);

    /* Look at both ends in turn. To bound the time, the volumes in between are assumed to exist. */
    for (uint32_t i = 0; i < 2 * COUNTED_PER_END && low <= high; i++) {
        if (access(volume_path(dir, i % 2 == 0 ? low++ : high--, &path), F_OK) == 0)
            continue;
        if (errno != ENOENT)
            return -errno;
        count--;
    }
    return (int)count;
}

int archive_head_is_outdated(const char *dir, const struct checkpoint *head,
                             const struct archive_owner *owner)
{
    struct path path;
    struct crypto_bytes next;
    struct item item;
    int status = file_map(volume_path(dir, head->volume + 1, &path), VOLUME_MAX, &next);
    if (status != 0)
        return status == -ENOENT ? 0 : status;

    bool has_block = pack_count(next) > 0 || item_decode(next, checkpoint_size(next), &item);
    status = file_read_status(next);
    file_unmap(&next);
    if (status != 0)
        return status;

    /* A running collector may have begun that volume since `head` was read, so the file is read
     * again. */
    return has_block && current_volumes(dir, head, owner).volume <= head->volume;
}
