/* periods.h: the file `periods`, with which a search skips the volumes of other times.
 *
 * Volumes are not ordered by time, because a node may deliver its log late. The file is therefore a
 * Fenwick tree: record n summarises the last k volumes up to n, where k is the largest power of two
 * that divides n. New records are appended, and a search reads a few records for each volume that
 * it needs. A missing or damaged record rules nothing out, so the file may be deleted.
 *
 * Record n (32 bytes, at the offset 32 * (n - 1))
 *   off len field
 *     0   8 from_ms
 *     8   8 until_ms
 *    16   8 has_notes
 *    24   8 checksum     XXH3-64 of the bytes above, seeded with n */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_PERIODS_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_PERIODS_H

#include "client/tools/ops/audit/archive/index.h"

#define SUMMARY_UNKNOWN ((struct summary){{0, UINT64_MAX}, true})

struct periods {
    int fd;         /* -1 if the file could not be opened */
    uint32_t count; /* the records, as far as their volumes have ended */
};

/* Returns the summary in a volume's index at `path`, or SUMMARY_UNKNOWN if that cannot be read. */
struct summary summary_read(const char *path, uint32_t number);

/* Opens the file. If `writable` is set, it creates the file, and removes the records of volumes
 * that have not ended. Returns 0 or -errno. After an error, `periods` can be used, and has no
 * records. */
int periods_open(struct periods *periods, const char *dir, const struct checkpoint *head,
                 bool writable);
void periods_close(struct periods *periods);
/* Appends the record of a volume. Returns 0 or -errno. */
int periods_add(struct periods *periods, const struct checkpoint *head, uint32_t number,
                struct summary summary);
/* Returns the first volume from `number` on that a search of the period may need. */
uint32_t periods_next(const struct periods *periods, uint32_t number, struct period period);
/* Returns false if a record could make a search skip this volume although it needs it. */
bool periods_cover(const struct periods *periods, uint32_t number, struct summary summary);

#endif
