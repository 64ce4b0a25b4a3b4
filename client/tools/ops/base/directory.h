/* directory.h: creates, lists and syncs directories. Unless it says otherwise, a function that
 * returns a number returns 0 or -errno. */
#ifndef KHO_CLIENT_TOOLS_OPS_BASE_DIRECTORY_H
#define KHO_CLIENT_TOOLS_OPS_BASE_DIRECTORY_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

/* Makes the entries of a directory durable. It also succeeds on a file system that cannot sync a
 * directory, such as some network shares, where that is left to the server. */
int directory_sync(const char *directory);
int directory_sync_fd(int fd);
/* Makes the name of the open file or directory `fd` durable. `path` leads to it, possibly through
 * symbolic links. */
int directory_sync_name(int fd, const char *path);
/* Makes the contents of an open file durable, and then its name. It does nothing for a pipe or a
 * terminal. */
int file_sync_with_name(int fd, const char *path);
/* Durably creates a directory unless it exists. The default mode is 0700. */
int directory_create(const char *directory);
int directory_create_with_mode(const char *directory, mode_t mode);
/* Works like open() for a file in a job's directory, and so returns -1 and sets errno on failure.
 * It follows no link, and a new file has mode 0600. If root creates it, it gets the owner of the
 * directory, so that a command that is run by hand does not lock the job out. */
int directory_open_file(const char *path, int flags);
/* Returns "HOST:/PATH", for the caller to free. Links are not resolved, because a directory must
 * keep its name while it is unreachable. */
char *directory_name(const char *directory);

/* Returns true if `status` is -errno. Unlike a failed checksum, that says nothing about a file's
 * contents, and the next attempt may succeed. */
bool status_is_errno(int status);
/* Removes a file. Returns 1, 0 if it did not exist, or -errno if it may still exist. */
int file_remove(const char *path);
/* Returns true only if `path` is known not to exist. A failed look-up proves nothing. */
bool path_is_missing(const char *path);
/* Returns true if `directory` is empty and has no volume mounted on it, like a mount point whose
 * volume is missing. If it does not exist, its nearest existing ancestor decides. Returns false if
 * that cannot be read. */
bool directory_is_vacant(const char *directory);
/* Returns true if `path` still leads to the open file or directory `fd`. That ends if the file is
 * removed or replaced, or if a volume is mounted over it. */
bool path_leads_to(const char *path, int fd);

struct path_list {
    char **paths;
    size_t count;
};
/* Appends the sorted paths of the entries whose names match an extended shell pattern to `list`,
 * which starts zeroed. */
int directory_list(const char *directory, const char *pattern, struct path_list *list);
void path_list_fini(struct path_list *list);

#endif
