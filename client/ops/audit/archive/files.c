/* files.c: maps the files of an archive into memory (files.h).
 *
 * The collector may commit while a reader works. Before a reader concludes that a file is missing
 * or unexpected, it therefore reads the head again. */
#include "client/ops/audit/archive/files.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/base/clock.h>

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
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return -errno;
    int status = fstat(fd, &info) == 0 ? 0 : -errno;
    size_t len = status == 0 ? kho_min((uint64_t)info.st_size, limit) : 0;
    void *data = len > 0 ? mmap(NULL, len, PROT_READ, MAP_SHARED, fd, 0) : NULL;
    if (data == MAP_FAILED)
        status = -errno;
    else
        *ret_bytes = (struct crypto_bytes){data, len};
    close(fd);
    return status;
}

void file_expect_random_reads(struct crypto_bytes bytes)
{
    if (bytes.len > 0)
        (void)madvise((void *)bytes.data, bytes.len, MADV_RANDOM);
}

void file_unmap(struct crypto_bytes *bytes)
{
    if (bytes->len > 0)
        munmap((void *)bytes->data, bytes->len);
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
        status = checkpoint_decode(file, &head);
    if (status == 0 && crypto != NULL)
        status = checkpoint_verify(crypto, file, ret_signer);
    file_unmap(&file);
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
        status = maps_load(maps, file, head, crypto);
    file_unmap(&file);
    return status;
}

/* Returns a checkpoint with only `first_volume` and `volume` set. They come from the file `head` as
 * it is now, or from the argument `head` if that file is unreadable or from another archive. */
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

int archive_map_volume(const char *dir, const struct checkpoint *head,
                       const struct archive_owner *owner, uint32_t number,
                       struct crypto_bytes *ret_volume)
{
    struct path path;
    uint64_t limit = number == head->volume ? head->length : VOLUME_MAX;
    int status = file_map(volume_path(dir, number, &path), limit, ret_volume);
    if (status == -ENOENT && number < current_volumes(dir, head, owner).first_volume)
        return KHO_ENOTFOUND;
    return status;
}

bool archive_head_is_outdated(const char *dir, const struct checkpoint *head,
                              const struct archive_owner *owner)
{
    struct path path;
    struct crypto_bytes next;
    struct item item;
    (void)file_map(volume_path(dir, head->volume + 1, &path), VOLUME_MAX, &next);
    bool has_block = item_decode(next, checkpoint_size(next), &item);
    file_unmap(&next);
    return has_block && current_volumes(dir, head, owner).volume <= head->volume;
}
