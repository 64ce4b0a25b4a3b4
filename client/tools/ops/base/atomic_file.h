/* atomic_file.h: replaces a file atomically. The data is written to FILE.part, which is renamed to
 * FILE once it is durable. Symbolic links are followed, and an existing file's owner and
 * permissions are preserved. If FILE is not a regular file (a pipe or a device), it is written
 * directly. */
#ifndef KHO_CLIENT_TOOLS_OPS_BASE_ATOMIC_FILE_H
#define KHO_CLIENT_TOOLS_OPS_BASE_ATOMIC_FILE_H

#include <stddef.h>
#include <stdio.h>

struct atomic_file {
    char *file; /* the target, with symbolic links resolved */
    char *part; /* the temporary file; NULL if the target is written directly */
    FILE *out;
};

/* Opens the file for writing through `out`. Returns 0, -EBUSY if another program is writing it, or
 * another -errno. */
int atomic_file_open(struct atomic_file *atomic, const char *file);
/* If `error` is 0, gives the file its name, and makes both the contents and the name durable.
 * Otherwise it removes the temporary file. Returns 0 or the first error, as -errno. After an error,
 * the name has either the old contents or the complete new ones. */
int atomic_file_close(struct atomic_file *atomic, int error);
/* Closes the file but leaves it durably as FILE.part. `part` must not be NULL. Returns 0 or -errno.
 */
int atomic_file_keep_partial(struct atomic_file *atomic);
/* Opens, writes and closes a file. Returns 0 or -errno. */
int atomic_file_write(const char *file, const void *bytes, size_t len);

/* These two are for a file in a job's directory, which they create with directory_open_file(). They
 * replace whatever has the name, because root must not follow a link that the job has made. */
int atomic_file_open_for_job(struct atomic_file *atomic, const char *file);
int atomic_file_write_for_job(const char *file, const void *bytes, size_t len);

#endif
