/* history_file.c: reads and writes history files. Each group of lines is written with one system
 * call, so it is complete in the page cache if the process is killed afterwards. Append mode keeps
 * the lines of different threads from overlapping. */
#include "tests/system/history/history_file.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <internal/base/hash.h>

struct file_header {
    char magic[4];
    uint32_t format;
};

int history_file_create(const char *path)
{
    struct file_header header = {.magic = {'k', 'h', 'o', 'H'}, .format = HISTORY_FORMAT};
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_APPEND | O_CLOEXEC, 0644);
    if (fd < 0)
        return -errno;
    if (write(fd, &header, sizeof header) == (ssize_t)sizeof header)
        return fd;
    int error = errno;
    close(fd);
    return -error;
}

void history_file_append(int fd, const struct history_line *lines, size_t count)
{
    if (write(fd, lines, count * sizeof *lines) == (ssize_t)(count * sizeof *lines))
        return;
    /* With lines missing, the rest of the history could not be checked. */
    perror("cannot write the history file");
    _exit(70);
}

struct history_line *history_file_read(const char *path, size_t *ret_count)
{
    struct file_header header;
    struct stat stat;
    struct history_line *lines = NULL;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 || fstat(fd, &stat) != 0) {
        perror(path);
        goto out;
    }
    if (read(fd, &header, sizeof header) != (ssize_t)sizeof header ||
        memcmp(header.magic, "khoH", 4) != 0 || header.format != HISTORY_FORMAT) {
        fprintf(stderr, "%s: not a history file of format %d\n", path, HISTORY_FORMAT);
        goto out;
    }
    size_t count = ((size_t)stat.st_size - sizeof header) / sizeof *lines, at = 0;
    lines = malloc(count * sizeof *lines + 1);
    KHO_ASSERT(lines != NULL);
    while (at < count * sizeof *lines) {
        ssize_t got = read(fd, (uint8_t *)lines + at, count * sizeof *lines - at);
        if (got <= 0) {
            fprintf(stderr, "%s: cannot read the whole file\n", path);
            free(lines);
            lines = NULL;
            goto out;
        }
        at += (size_t)got;
    }
    *ret_count = count;
out:
    if (fd >= 0)
        close(fd);
    return lines;
}

/* --- Values ----------------------------------------------------------------------------------- */

uint8_t *history_value_make(uint64_t id, size_t value_max, size_t *ret_len)
{
    uint64_t state = id, roll = kho_splitmix(&state);
    uint64_t max = roll % 100 < 85 ? 400 : roll % 100 < 98 ? 4000 : value_max;
    size_t len = 8 + (size_t)((roll >> 8) % kho_max(kho_min(max, value_max), 1));
    uint8_t *bytes = malloc(len + 8);
    KHO_ASSERT(bytes != NULL);
    kho_store64(bytes, id);
    /* The number of random bytes in every 128: all (incompressible), half, or none. */
    size_t noise = (roll & 128) == 0 ? 0 : (roll & 64) != 0 ? 128 : 64;
    for (size_t i = 8; i < len; i += 8) {
        uint64_t random = kho_splitmix(&state);
        kho_store64(bytes + i, i % 128 < noise ? random : 0x206F686B206F686Bu + (id & 1));
    }
    *ret_len = len;
    return bytes;
}

uint64_t history_value_id(const uint8_t *bytes, size_t len, size_t value_max)
{
    uint64_t id = bytes != NULL && len >= 8 ? kho_load64(bytes) : 0;
    size_t want_len;
    if (id == 0)
        return 0;
    uint8_t *want = history_value_make(id, value_max, &want_len);
    bool same = want_len == len && memcmp(want, bytes, len) == 0;
    free(want);
    return same ? id : 0;
}

uint64_t history_value_hash(const uint8_t *bytes, size_t len)
{
    XXH128_canonical_t canonical;
    XXH128_canonicalFromHash(&canonical, XXH3_128bits(bytes, len));
    return kho_load64(canonical.digest);
}
