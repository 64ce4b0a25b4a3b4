/* file_stamp.h: detects that a file has been changed, replaced or removed, from its metadata. */
#ifndef KHO_CLIENT_TOOLS_OPS_BASE_FILE_STAMP_H
#define KHO_CLIENT_TOOLS_OPS_BASE_FILE_STAMP_H

#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include <sys/stat.h>

struct file_stamp {
    uint64_t inode, size, changed_s, changed_ns; /* all 0 if the file is missing */
};

/* Returns true if the file has changed since the stamp was last updated. Call it before you read
 * the file, so that a change during the read is detected the next time. */
static inline bool file_stamp_update(struct file_stamp *stamp, const char *path)
{
    struct file_stamp before = *stamp;
    struct stat file;
    *stamp = (struct file_stamp){0};
    if (stat(path, &file) == 0)
        *stamp = (struct file_stamp){file.st_ino, (uint64_t)file.st_size,
                                     (uint64_t)file.st_ctim.tv_sec, (uint64_t)file.st_ctim.tv_nsec};
    return memcmp(stamp, &before, sizeof before) != 0;
}

#endif
