/* table_memory.h: bounds the memory of all key tables together.
 *
 * Files on a tmpfs count towards the memory limit of the process that wrote them, however large the
 * file system claims to be. This module is an SQLite VFS, because only that also sees the temporary
 * files of a table that is being filled. Any thread may call these functions. */
#ifndef KHO_CLIENT_TOOLS_S3_LISTING_TABLE_MEMORY_H
#define KHO_CLIENT_TOOLS_S3_LISTING_TABLE_MEMORY_H

#include <stdint.h>

/* Sets the budget, which is unlimited at first. It covers the cache of each open table, and also
 * the files if `dir` is a file system in memory. No table may be open. */
void table_memory_limit(const char *dir, uint64_t bytes);

/* Returns the name of the VFS. A call of SQLite that would exceed the budget gets SQLITE_NOMEM. */
const char *table_memory_vfs(void);

#endif
