/* receipt_files.c: finds, reads and stores the files of receipts (receipt_files.h).
 *
 * A file is replaced atomically, and is durable before the caller goes on. A file that cannot be
 * read or verified stays in the list with its error, so that no receipt is skipped silently. */
#include "client/tools/ops/erasure/receipt_files.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"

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
        *ret_bytes = abort_if_null(malloc((size_t)info.st_size + 1));
        *ret_len = fread(*ret_bytes, 1, (size_t)info.st_size, in);
        status = ferror(in) ? -errno : 0;
    }
    fclose(in);
    return status;
}

static void add_file(struct receipt_files *files, const char *path, const char *ca_file)
{
    void *bytes = NULL;
    size_t len = 0;
    struct receipt_file *file = ARRAY_PUSH(files->files, files->count);
    file->path = abort_if_null(strdup(path));
    file->status = read_file(path, &bytes, &len);
    if (file->status != 0)
        snprintf(file->error, sizeof file->error, "%s", strerror(-file->status));
    else
        file->status = kho_receipt_read(bytes, len, ca_file, &file->receipt, file->error);
    free(bytes);
}

/* Appends `path` if it is a file, or else the sorted paths of the receipts in that directory. */
static int paths_list(const char *path, struct path_list *list, struct ops_error *error)
{
    int status = directory_list(path, "?*" SUFFIX, list);
    if (status == -ENOTDIR)
        *ARRAY_PUSH(list->paths, list->count) = abort_if_null(strdup(path));
    else if (status != 0)
        return ops_fail(error, status, "cannot read the receipts in %s: %s", path,
                        strerror(-status));
    return 0;
}

int receipt_files_load(struct receipt_files *files, const char *path, const char *ca_file,
                       struct ops_error *error)
{
    struct path_list list = {0};
    int status = paths_list(path, &list, error);
    for (size_t i = 0; i < list.count; i++)
        add_file(files, list.paths[i], ca_file);
    path_list_fini(&list);
    return status;
}

int receipt_files_require(struct receipt_files *files, const char *path, const char *ca_file,
                          struct ops_error *error)
{
    size_t first = files->count;
    int status = receipt_files_load(files, path, ca_file, error);
    if (status != 0)
        return status;
    if (files->count == first)
        return ops_fail(error, -ENOENT, "%s has no file whose name ends with " SUFFIX, path);
    for (size_t i = first; i < files->count; i++)
        if (files->files[i].status == KHO_ECERTFILES)
            return ops_fail(error, KHO_ECERTFILES, "%s", files->files[i].error);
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

int receipt_file_check(const struct receipt_file *file, struct ops_error *error)
{
    if (file->status == KHO_ERECEIPT)
        return ops_fail(error, file->status,
                        "%s is invalid: %s; check that --ca or --certs has the CA of its "
                        "cluster, or use another copy of the receipt",
                        file->path, file->error);
    if (file->status != 0)
        return ops_fail(error, file->status, "cannot check %s: %s", file->path, file->error);
    return 0;
}

char *receipt_file_path(const char *directory, const struct kho_receipt *receipt)
{
    struct small_text when;
    char id[17];
    hex_encode(receipt->id, 8, id);
    return ops_format("%s/%s-%s" SUFFIX, directory,
                      utc_time(receipt->time_ms, "%Y%m%dT%H%M%SZ", &when), id);
}

int receipt_file_write(const char *path, const struct kho_receipt *receipt)
{
    return atomic_file_write_for_job(path, receipt->bytes, receipt->len);
}
