/* directory.c: see directory.h. */
#include "client/tools/ops/base/directory.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <libgen.h>
#include <limits.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/tools/ops/base/memory.h"

int directory_sync_fd(int fd)
{
    return fsync(fd) == 0 || errno == EINVAL || errno == EOPNOTSUPP ? 0 : -errno;
}

int directory_sync(const char *directory)
{
    int fd = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return -errno;
    int status = directory_sync_fd(fd);
    close(fd);
    return status;
}

int directory_sync_name(int fd, const char *path)
{
    char *resolved = realpath(path, NULL);
    int status = resolved != NULL ? directory_sync(dirname(resolved)) : -errno;
    free(resolved);

    /* A user may be allowed to write to a directory, but not to open it. */
    if (status == -EACCES)
        return syncfs(fd) == 0 ? 0 : -errno;

    /* A file need not have a name: the standard output may be an anonymous temporary file. */
    return status == -ENOENT ? 0 : status;
}

int file_sync_with_name(int fd, const char *path)
{
    struct stat info;
    if (fstat(fd, &info) != 0)
        return -errno;
    if (!S_ISREG(info.st_mode) && !S_ISBLK(info.st_mode))
        return 0;

    return fsync(fd) == 0 ? directory_sync_name(fd, path) : -errno;
}

int directory_create(const char *directory)
{
    return directory_create_with_mode(directory, 0700);
}

int directory_create_with_mode(const char *directory, mode_t mode)
{
    if (mkdir(directory, mode) != 0) {
        struct stat info;
        if (errno != EEXIST || stat(directory, &info) != 0)
            return -errno;
        return S_ISDIR(info.st_mode) ? 0 : -ENOTDIR;
    }

    int fd = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int status = fd >= 0 ? directory_sync_name(fd, directory) : -errno;
    if (fd >= 0)
        close(fd);

    /* Otherwise, the next attempt would find the directory and take it for durable. */
    if (status != 0)
        (void)rmdir(directory);
    return status;
}

int directory_open_file(const char *path, int flags)
{
    struct stat file, parent;
    int fd = open(path, flags | O_NOFOLLOW | O_CLOEXEC, 0600);
    /* A file with contents or another name may have been planted, and must not be given away. */
    if (fd < 0 || fstat(fd, &file) != 0 || file.st_uid != 0 || !S_ISREG(file.st_mode) ||
        file.st_size != 0 || file.st_nlink != 1)
        return fd;

    char *copy = abort_if_null(strdup(path));
    bool refused = stat(dirname(copy), &parent) == 0 && parent.st_uid != 0 &&
                   fchown(fd, parent.st_uid, parent.st_gid) != 0;
    free(copy);
    if (!refused)
        return fd;

    close(fd);
    errno = EPERM;
    return -1;
}

char *directory_name(const char *directory)
{
    char host[HOST_NAME_MAX + 1] = "", *base = directory[0] != '/' ? getcwd(NULL, 0) : NULL;
    int len = (int)strlen(directory);
    gethostname(host, sizeof host - 1);
    char *name = ops_format("%s:%s%s%.*s", host, base != NULL ? base : "", base != NULL ? "/" : "",
                            len > 1 && directory[len - 1] == '/' ? len - 1 : len, directory);
    free(base);
    return name;
}

bool status_is_errno(int status)
{
    return status < 0 && status > -1000; /* see kho/error.h */
}

int file_remove(const char *path)
{
    if (unlink(path) == 0)
        return 1;

    /* A read-only file system also refuses to remove a file that it does not have. */
    int status = -errno;
    return status == -ENOENT || path_is_missing(path) ? 0 : status;
}

bool path_is_missing(const char *path)
{
    return access(path, F_OK) != 0 && (errno == ENOENT || errno == ENOTDIR);
}

bool directory_is_vacant(const char *directory)
{
    char *copy = abort_if_null(strdup(directory)), *path = copy;
    while (path_is_missing(path) && strcmp(path, ".") != 0)
        path = dirname(path);
    DIR *stream = opendir(path);
    free(copy);
    if (stream == NULL)
        return false;

    /* A mounted volume has another device than the directory above it. */
    struct stat own, above;
    bool is_vacant = fstat(dirfd(stream), &own) != 0 ||
                     fstatat(dirfd(stream), "..", &above, 0) != 0 || own.st_dev == above.st_dev;
    for (const struct dirent *entry; is_vacant && (entry = readdir(stream)) != NULL;)
        is_vacant = strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0;
    closedir(stream);
    return is_vacant;
}

bool path_leads_to(const char *path, int fd)
{
    struct stat opened, named;
    return fstat(fd, &opened) == 0 && stat(path, &named) == 0 && opened.st_dev == named.st_dev &&
           opened.st_ino == named.st_ino;
}

int directory_list(const char *directory, const char *pattern, struct path_list *list)
{
    struct dirent **entries;
    int count = scandir(directory, &entries, NULL, alphasort);
    if (count < 0)
        return -errno;
    for (int i = 0; i < count; i++) {
        const char *name = entries[i]->d_name;
        if (fnmatch(pattern, name, FNM_EXTMATCH) == 0)
            *ARRAY_PUSH(list->paths, list->count) = ops_format("%s/%s", directory, name);
        free(entries[i]);
    }
    free(entries);
    return 0;
}

void path_list_fini(struct path_list *list)
{
    for (size_t i = 0; i < list->count; i++)
        free(list->paths[i]);
    free(list->paths);
}
