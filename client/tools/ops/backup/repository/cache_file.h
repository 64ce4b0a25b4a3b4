/* cache_file.h: reads and writes the files of a backup directory that only save work, and that can
 * be rebuilt. They have this machine's byte order, and are encrypted like a point. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_CACHE_FILE_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_CACHE_FILE_H

#include "client/tools/ops/backup/repository/catalog.h"

struct cache_reader;

/* Passes the file KIND.NAME.bin to `parse`, which returns true if it is intact. Returns 1, 0 if the
 * file is missing or damaged, or -errno. */
int cache_file_read(const struct catalog *catalog, const char *kind, const char *name,
                    bool (*parse)(struct cache_reader *reader, void *arg), void *arg,
                    struct ops_error *error);
/* Reads the next `len` bytes. Returns false if it cannot. */
bool cache_reader_take(struct cache_reader *reader, void *to, size_t len);
/* Replaces the file atomically with a header and further bytes. Returns 0 or -errno. */
int cache_file_write(const struct catalog *catalog, const char *kind, const char *name,
                     const void *header, size_t header_len, const void *rest, size_t rest_len);
/* Tries to remove the file. */
void cache_file_remove(const struct catalog *catalog, const char *kind, const char *name);

#endif
