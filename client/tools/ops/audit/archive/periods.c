/* periods.c: reads and appends the records of periods.h. They are not synced, because a lost record
 * only makes a search open more volumes. */
#include "client/tools/ops/audit/archive/periods.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "client/tools/ops/audit/archive/files.h"
#include "client/tools/ops/audit/archive/part_index.h"
#include "client/tools/ops/base/directory.h"

enum { RECORD_CHECKSUM = 24, RECORD_SIZE = 32 };

/* Returns how many volumes a record summarises. */
static uint32_t span_of(uint32_t number)
{
    return number & -number;
}

static off_t offset_of(uint32_t number)
{
    return (off_t)(number - 1) * RECORD_SIZE;
}

static struct summary record_read(const struct periods *periods, uint32_t number)
{
    uint8_t from[RECORD_SIZE];
    if (pread(periods->fd, from, sizeof from, offset_of(number)) != sizeof from ||
        kho_load64(from + RECORD_CHECKSUM) != XXH3_64bits_withSeed(from, RECORD_CHECKSUM, number))
        return SUMMARY_UNKNOWN;
    return (struct summary){{kho_load64(from), kho_load64(from + 8)}, kho_load64(from + 16) != 0};
}

struct summary summary_read(const char *path, uint32_t number)
{
    struct crypto_bytes index;
    struct summary summary;
    size_t volume_len;
    (void)file_map(path, UINT64_MAX, &index);
    file_expect_random_reads(index);
    if (!index_open(index, number, &volume_len, &summary) &&
        !part_index_open(index, number, &volume_len, &summary))
        summary = SUMMARY_UNKNOWN;
    file_unmap(&index);
    return summary;
}

int periods_open(struct periods *periods, const char *dir, const struct checkpoint *head,
                 bool writable)
{
    struct path path;
    archive_path(dir, "periods", &path);
    int fd = writable ? directory_open_file(path.text, O_RDWR | O_CREAT)
                      : open(path.text, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    off_t len = fd >= 0 ? lseek(fd, 0, SEEK_END) : -1;
    *periods = (struct periods){.fd = fd};
    if (len < 0)
        return -errno;

    /* Only the volumes before the head's last one have ended. A record of a later volume would hide
     * the blocks that it is yet to get. */
    uint32_t count = (uint32_t)kho_min((uint64_t)len / RECORD_SIZE, kho_max(head->volume, 1) - 1);
    if (writable && len > offset_of(count + 1) && ftruncate(fd, offset_of(count + 1)) != 0)
        return -errno;
    periods->count = count;
    return 0;
}

void periods_close(struct periods *periods)
{
    if (periods->fd >= 0)
        close(periods->fd);
}

int periods_add(struct periods *periods, const struct checkpoint *head, uint32_t number,
                struct summary summary)
{
    uint8_t to[RECORD_SIZE];
    KHO_ASSERT(number > periods->count);

    /* The record also covers the earlier volumes of its span. Those are summarised by the records
     * 1, 2, 4 and so on before it. */
    for (uint32_t back = 1; back < span_of(number) && number - back >= head->first_volume;
         back *= 2) {
        struct summary earlier = record_read(periods, number - back);
        summary.period.from_ms = kho_min(summary.period.from_ms, earlier.period.from_ms);
        summary.period.until_ms = kho_max(summary.period.until_ms, earlier.period.until_ms);
        summary.has_notes |= earlier.has_notes;
    }

    kho_store64(to, summary.period.from_ms);
    kho_store64(to + 8, summary.period.until_ms);
    kho_store64(to + 16, summary.has_notes);
    kho_store64(to + RECORD_CHECKSUM, XXH3_64bits_withSeed(to, RECORD_CHECKSUM, number));

    ssize_t written = pwrite(periods->fd, to, sizeof to, offset_of(number));
    if (written != sizeof to)
        return written < 0 ? -errno : -ENOSPC;
    periods->count = number;
    return 0;
}

uint32_t periods_next(const struct periods *periods, uint32_t number, struct period period)
{
    for (;;) {
        uint32_t skipped = 0; /* the widest record that rules the volume out */

        /* Each of these records includes the previous one. A note that turns auditing off matters
         * for all later times. */
        for (uint32_t at = number; at <= periods->count; at += span_of(at)) {
            struct summary record = record_read(periods, at);
            if (record.has_notes)
                record.period.until_ms = UINT64_MAX;
            if (periods_overlap(record.period, period))
                break;
            skipped = at;
        }
        if (skipped == 0)
            return number;
        number = skipped + 1;
    }
}

bool periods_cover(const struct periods *periods, uint32_t number, struct summary summary)
{
    for (uint32_t at = number; at <= periods->count; at += span_of(at)) {
        struct summary record = record_read(periods, at);
        if (record.period.from_ms > summary.period.from_ms ||
            record.period.until_ms < summary.period.until_ms ||
            (summary.has_notes && !record.has_notes))
            return false;
    }
    return true;
}
