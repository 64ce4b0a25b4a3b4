/* state_file.c: see state_file.h. The numbers are read and written without conversion. */
#include "client/tools/ops/base/state_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <internal/base/hash.h>
#include <kho/error.h>

#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/memory.h"

enum { FILE_MAX = 64 << 20 };

int state_file_read(const char *path, size_t count_min, uint64_t **ret_numbers)
{
    /* With O_NONBLOCK, a named pipe in place of the file cannot make the call hang. */
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return -errno;

    /* A file that is too long, or that is read only in part, fails its checksum below. */
    off_t size = lseek(fd, 0, SEEK_END);
    int status = size < 0 ? -errno : 0;
    size_t len = size < 0 ? 0 : kho_min((uint64_t)size, FILE_MAX);
    uint64_t *file = abort_if_null(calloc(len / 8 + 1, sizeof *file));
    if (status == 0 && pread(fd, file, len, 0) < 0)
        status = -errno;
    close(fd);

    /* The first number is the checksum of the others, and is not returned. */
    if (status == 0 && (len / 8 <= count_min || file[0] != XXH3_64bits(file + 1, len - 8)))
        status = KHO_ECHECKSUM;
    if (status != 0) {
        free(file);
        return status;
    }

    *ret_numbers = memmove(file, file + 1, len - 8);
    return (int)(len / 8 - 1);
}

int state_file_write(const char *path, const uint64_t *numbers, size_t count)
{
    uint64_t *file = abort_if_null(calloc(count + 1, sizeof *file));
    file[0] = XXH3_64bits(numbers, 8 * count);
    memcpy(file + 1, numbers, 8 * count);
    int rc = atomic_file_write_for_job(path, file, 8 * (count + 1));
    free(file);
    return rc;
}
