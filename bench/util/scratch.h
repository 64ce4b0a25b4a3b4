/* scratch.h: the temporary directory of a run. A function that returns -1 has printed the
 * reason. */
#ifndef KHO_BENCH_UTIL_SCRATCH_H
#define KHO_BENCH_UTIL_SCRATCH_H

#include <stdint.h>

enum { SCRATCH_PATH_MAX = 2048 };

/* Returns `parent`, the value of --dir. If that is NULL, it returns $TMPDIR or /var/tmp. */
const char *scratch_parent(const char *parent);
/* Creates a new directory in scratch_parent(parent). Returns 0 or -1. */
int scratch_create(const char *parent, char ret_path[SCRATCH_PATH_MAX]);
/* Returns the free space of a directory's disk, or -1. */
int64_t scratch_free_bytes(const char *path);
/* Removes a file or a directory tree, if it exists. */
void scratch_remove(const char *path);

#endif
