/* state_file.h: small files in which a job or a command remembers how far it has come.
 *
 * A file has the XXH3-64 of its body, and then the body, which consists of numbers. All have 8
 * bytes, in the machine's byte order. A later release may append numbers to a body of fixed length.
 * Any other change of a body needs another file name. */
#ifndef KHO_CLIENT_TOOLS_OPS_BASE_STATE_FILE_H
#define KHO_CLIENT_TOOLS_OPS_BASE_STATE_FILE_H

#include <stddef.h>
#include <stdint.h>

/* Returns how many numbers the file has. The caller frees *ret_numbers. Fails with -errno, or with
 * KHO_ECHECKSUM if the file is damaged or has fewer than `count_min`. */
int state_file_read(const char *path, size_t count_min, uint64_t **ret_numbers);
/* Replaces the file atomically. Returns 0 or -errno. A caller may ignore a failure that only makes
 * the next process repeat some work. */
int state_file_write(const char *path, const uint64_t *numbers, size_t count);

#endif
