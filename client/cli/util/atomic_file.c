/* whole.c: see whole.h. */
#include "client/cli/util/atomic_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/cli/util/command.h"
#include "client/cli/util/print.h"

static void forget(struct whole *whole)
{
    free(whole->file);
    free(whole->part);
}

/* Nobody else writes it, and it is empty. Where files can't be locked, who knows. */
static bool part_is_ours(int fd, const char *part)
{
    struct stat own, there;
    if (flock(fd, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK)
        return false;
    return fstat(fd, &own) == 0 && stat(part, &there) == 0 && own.st_ino == there.st_ino &&
           ftruncate(fd, 0) == 0;
}

/* The part, with owner, group and rights of the file whose place it takes, as far as they can be
 * given. A new file holds records, or the map: its owner's alone. */
static FILE *open_part(const char *part, const struct stat *there)
{
    int fd = open(part, O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd >= 0 && !part_is_ours(fd, part)) {
        say("another program is writing %s", part);
        close(fd);
        errno = EBUSY;
        return NULL;
    }
    mode_t mode = there != NULL ? there->st_mode & 0777 : 0600;
    if (fd >= 0 && there != NULL && fchown(fd, there->st_uid, there->st_gid) != 0 &&
        fchown(fd, (uid_t)-1, there->st_gid) != 0)
        mode &= 0707;
    if (fd >= 0)
        (void)fchmod(fd, mode);
    FILE *out = fd >= 0 ? fdopen(fd, "w") : NULL;
    if (out == NULL && fd >= 0)
        close(fd);
    return out;
}

int whole_open(struct whole *whole, const char *file)
{
    struct stat there, link;
    bool is_there = stat(file, &there) == 0;
    /* A link that leads nowhere yet is followed by writing to it. */
    bool in_place = is_there ? !S_ISREG(there.st_mode) : lstat(file, &link) == 0;
    *whole = (struct whole){.file = is_there && !in_place ? realpath(file, NULL) : strdup(file)};
    if (whole->file == NULL)
        return -errno;
    if (!in_place) {
        whole->part = must(malloc(strlen(whole->file) + sizeof ".part"));
        strcpy(whole->part, whole->file);
        strcat(whole->part, ".part");
    }
    whole->out = in_place ? fopen(file, "we") : open_part(whole->part, is_there ? &there : NULL);
    if (whole->out != NULL)
        return 0;
    int rc = -errno;
    forget(whole);
    return rc != 0 ? rc : -EIO;
}

/* What was written is on the disk. */
static int settle(const struct whole *whole, int error)
{
    if (error == 0 && fflush(whole->out) != 0)
        error = -errno;
    /* A write that failed earlier leaves nothing for fflush to report. */
    if (error == 0 && ferror(whole->out))
        error = -EIO;
    /* What is no file knows no sync. */
    if (error == 0 && whole->part != NULL && fsync(fileno(whole->out)) != 0)
        error = -errno;
    return error;
}

/* The lock goes with it. */
static int end(struct whole *whole, int error)
{
    if (fclose(whole->out) != 0 && error == 0)
        error = -errno;
    forget(whole);
    return error;
}

int whole_close(struct whole *whole, int error)
{
    error = settle(whole, error);
    if (error == 0 && whole->part != NULL && rename(whole->part, whole->file) != 0)
        error = -errno;
    if (error != 0 && whole->part != NULL)
        unlink(whole->part);
    return end(whole, error);
}

int whole_leave(struct whole *whole)
{
    return end(whole, settle(whole, 0));
}

int whole_write(const char *file, const void *bytes, size_t len)
{
    struct whole whole;
    int rc = whole_open(&whole, file);
    if (rc != 0)
        return rc;
    return whole_close(&whole, fwrite(bytes, 1, len, whole.out) == len ? 0 : -errno);
}
