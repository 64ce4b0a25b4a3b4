/* whole.h: a file that is written beside its place, as FILE.part, and gets its name when all of it
 * is on the disk. A link is followed, and a file that is there hands on its rights. Where something
 * else than a file has that name (a pipe, a device), it is written to as it is. */
#ifndef KHO_CLI_WHOLE_H
#define KHO_CLI_WHOLE_H

#include <stddef.h>
#include <stdio.h>

struct whole {
    char *file; /* behind links */
    char *part; /* NULL: written in place */
    FILE *out;
};

/* 0 or -errno. */
int whole_open(struct whole *whole, const char *file);
/* Gives it its name, if `error` is 0 and the disk has it; else what was written goes again. Returns
 * the first error, as -errno. */
int whole_close(struct whole *whole, int error);
/* Leaves what was written as FILE.part, which there must be. 0 or -errno. */
int whole_leave(struct whole *whole);
/* All at once. 0 or -errno. */
int whole_write(const char *file, const void *bytes, size_t len);

#endif
