/* tally.h: identifies a directory in which kho collects files, and counts those files.
 *
 * The file "tally" in the directory has two little-endian numbers of 8 bytes: a random id, and the
 * number of files that kho itself has removed. The count includes those, so it falls only if
 * somebody else removes files or restores an older state. The functions return 0 or -errno. */
#ifndef KHO_CLIENT_TOOLS_OPS_BASE_TALLY_H
#define KHO_CLIENT_TOOLS_OPS_BASE_TALLY_H

#include <stddef.h>
#include <stdint.h>

struct tally {
    uint64_t id; /* from 1 to 2^63 - 1 */
    uint64_t files;
};

/* Counts the files that match a shell pattern, or only the removed ones if that is NULL. It gives
 * the directory an id if it has none. */
int tally_take(const char *dir, const char *pattern, struct tally *ret_tally);
/* Gives the directory a new id, so that it no longer passes for the one of which it is a copy. */
int tally_disown(const char *dir);
/* Removes the counted file `path`, which is in `dir`, without lowering the count. If the tally
 * cannot be updated, the file stays, unless the disk is full. */
int tally_unlink(const char *dir, const char *path);
/* Does the same for several files in order, with one sync. It stops at the first failure, and sets
 * *ret_removed in any case. */
int tally_unlink_all(const char *dir, const char *const *paths, size_t count, size_t *ret_removed);

#endif
