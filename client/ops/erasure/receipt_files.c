/* receipt_files.c: finds, reads and stores the files of receipts (receipt_files.h).
 *
 * A file is replaced atomically, and is durable before the caller goes on. A file that cannot be
 * read or verified stays in the list with its error, so that no receipt is skipped silently. */
#include "client/ops/erasure/receipt_files.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "client/cli/util/print.h"
#include "client/ops/base/atomic_file.h"

#define SUFFIX ".receipt"

/* Reads a whole regular file into memory that the caller frees. Returns 0 or -errno. */
static int read_file(const char *path, void **ret_bytes, size_t *ret_len)
{
    struct stat info = {0};
    FILE *in = fopen(path, "re");
    if (in == NULL)
        return -errno;
    int status = fstat(fileno(in), &info) != 0 ? -errno : 0;
    if (status == 0 && info.st_size > KHO_RECEIPT_SIZE_MAX)
        status = -EFBIG;
    if (status == 0) {
        *ret_bytes = exit_if_null(malloc((size_t)info.st_size + 1));
        *ret_len = fread(*ret_bytes, 1, (size_t)info.st_size, in);
        status = ferror(in) ? -errno : 0;
    }
    fclose(in);
    return status;
}

/* Takes ownership of `path`. */
static void add_file(struct receipt_files *files, char *path, const char *ca_file)
{
    void *bytes = NULL;
    size_t len = 0;
    files->files = exit_if_null(reallocarray(files->files, files->count + 1, sizeof *files->files));
    struct receipt_file *file = &files->files[files->count++];
    *file = (struct receipt_file){.path = path, .status = read_file(path, &bytes, &len)};
    if (file->status != 0)
        snprintf(file->error, sizeof file->error, "%s", strerror(-file->status));
    else
        file->status = kho_receipt_read(bytes, len, ca_file, &file->receipt, file->error);
    free(bytes);
}

static int is_receipt(const struct dirent *entry)
{
    size_t len = strlen(entry->d_name);
    return len > strlen(SUFFIX) && strcmp(entry->d_name + len - strlen(SUFFIX), SUFFIX) == 0;
}

int receipt_files_load(struct receipt_files *files, const char *path, const char *ca_file)
{
    struct dirent **entries;
    int count = scandir(path, &entries, is_receipt, alphasort);
    if (count < 0 && errno == ENOTDIR) {
        add_file(files, exit_if_null(strdup(path)), ca_file);
        return 0;
    }
    if (count < 0)
        return -errno;
    for (int i = 0; i < count; i++) {
        char *file;
        if (asprintf(&file, "%s/%s", path, entries[i]->d_name) < 0)
            file = NULL;
        add_file(files, exit_if_null(file), ca_file);
        free(entries[i]);
    }
    free(entries);
    return 0;
}

int receipt_files_require(struct receipt_files *files, const char *path, const char *ca_file)
{
    size_t first = files->count;
    int status = receipt_files_load(files, path, ca_file);
    if (status != 0)
        return report_error(status, "cannot read the receipts in %s: %s", path, strerror(-status));
    if (files->count == first)
        return report_error(-ENOENT, "%s has no file whose name ends with " SUFFIX, path);
    for (size_t i = first; i < files->count; i++)
        if (files->files[i].status == KHO_ECERTFILES)
            return report_error(KHO_ECERTFILES, "%s", files->files[i].error);
    return 0;
}

void receipt_files_fini(struct receipt_files *files)
{
    for (size_t i = 0; i < files->count; i++) {
        free(files->files[i].path);
        kho_receipt_free(files->files[i].receipt);
    }
    free(files->files);
    *files = (struct receipt_files){0};
}

/* Makes the directory entry of `path` durable. Returns 0 or -errno. */
static int sync_parent(const char *path)
{
    char *copy = exit_if_null(strdup(path));
    int fd = open(dirname(copy), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int status = fd < 0 || fsync(fd) != 0 ? -errno : 0;
    if (fd >= 0)
        close(fd);
    free(copy);
    return status;
}

int receipt_directory_create(const char *directory)
{
    struct stat info;
    if (mkdir(directory, 0700) == 0)
        return sync_parent(directory);
    if (errno != EEXIST || stat(directory, &info) != 0)
        return -errno;
    if (!S_ISDIR(info.st_mode))
        return -ENOTDIR;
    return access(directory, R_OK | W_OK | X_OK) == 0 ? 0 : -errno;
}

char *receipt_file_path(const char *directory, const struct kho_receipt *receipt)
{
    char when[32] = "", id[17], *path;
    struct tm fields;
    time_t seconds = (time_t)(receipt->time_ms / 1000);
    if (gmtime_r(&seconds, &fields) != NULL)
        strftime(when, sizeof when, "%Y%m%dT%H%M%SZ", &fields);
    hex_encode(receipt->id, 8, id);
    if (asprintf(&path, "%s/%s-%s" SUFFIX, directory, when, id) < 0)
        path = NULL;
    return exit_if_null(path);
}

int receipt_file_write(const char *path, const struct kho_receipt *receipt)
{
    int status = atomic_file_write(path, receipt->bytes, receipt->len);
    return status != 0 ? status : sync_parent(path);
}
