/* rotation.c: see rotation.h. */
#include "client/ops/base/rotation.h"

#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <internal/base/hash.h>

#include "client/ops/base/atomic_file.h"
#include "client/ops/base/memory.h"

enum { HEADER_SIZE = 40, FILE_MAX = 64 << 20 };

void rotation_load(struct rotation *rotation)
{
    char *path = ops_format("%s/checked", rotation->dir);
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    free(path);
    if (fd < 0)
        return;
    size_t len = kho_min((uint64_t)lseek(fd, 0, SEEK_END), FILE_MAX);
    uint8_t *from = abort_if_null(malloc(len + 1));
    if (len >= HEADER_SIZE && pread(fd, from, len, 0) == (ssize_t)len &&
        kho_load64(from) == XXH3_64bits(from + 8, len - 8)) {
        rotation->mark = kho_load64(from + 8);
        rotation->cursor = kho_load64(from + 16);
        rotation->time_ms = kho_load64(from + 24);
        rotation->inspected_ms = kho_load64(from + 32);
        for (size_t at = HEADER_SIZE; at + 8 <= len; at += 8)
            rotation_add_pending(rotation, kho_load64(from + at));
    }
    free(from);
    close(fd);
}

void rotation_store(const struct rotation *rotation)
{
    char *path = ops_format("%s/checked", rotation->dir);
    size_t len = HEADER_SIZE + 8 * rotation->pending_count;
    uint8_t *to = abort_if_null(malloc(len));
    kho_store64(to + 8, rotation->mark);
    kho_store64(to + 16, rotation->cursor);
    kho_store64(to + 24, rotation->time_ms);
    kho_store64(to + 32, rotation->inspected_ms);
    for (size_t i = 0; i < rotation->pending_count; i++)
        kho_store64(to + HEADER_SIZE + 8 * i, rotation->pending[i]);
    kho_store64(to, XXH3_64bits(to + 8, len - 8));
    (void)atomic_file_write_for_job(path, to, len);
    free(to);
    free(path);
}

void rotation_fini(struct rotation *rotation)
{
    free(rotation->pending);
}

uint64_t rotation_quota(const struct rotation *rotation, uint64_t elapsed_ms)
{
    return kho_max(elapsed_ms / rotation->unit_ms, rotation->quota_min);
}

uint64_t rotation_begin(struct rotation *rotation, uint64_t now_ms)
{
    uint64_t elapsed_ms =
        kho_min(now_ms - kho_min(rotation->time_ms, now_ms), rotation->interval_ms);
    rotation->time_ms = now_ms - elapsed_ms;
    return rotation_quota(rotation, elapsed_ms);
}

uint64_t rotation_duration_ms(const struct rotation *rotation, uint64_t count)
{
    uint64_t quota = rotation_quota(rotation, rotation->interval_ms);
    return kho_max((count + quota - 1) / quota, 1) * rotation->interval_ms;
}

static int by_unit(const void *left, const void *right)
{
    const uint64_t *a = left, *b = right;
    return (*a > *b) - (*a < *b);
}

bool rotation_is_pending(const struct rotation *rotation, uint64_t unit)
{
    return rotation->pending_count > 0 &&
           bsearch(&unit, rotation->pending, rotation->pending_count, sizeof unit, by_unit) != NULL;
}

void rotation_add_pending(struct rotation *rotation, uint64_t unit)
{
    uint64_t *at = ARRAY_PUSH(rotation->pending, rotation->pending_count);
    for (; at > rotation->pending && at[-1] > unit; at--)
        *at = at[-1];
    *at = unit;
}
