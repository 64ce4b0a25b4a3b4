/* receipt_files.h: receipts on disk. Each is a file of mode 0600 whose name ends with ".receipt",
 * and one directory may collect any number of them. */
#ifndef KHO_CLIENT_TOOLS_OPS_ERASURE_RECEIPT_FILES_H
#define KHO_CLIENT_TOOLS_OPS_ERASURE_RECEIPT_FILES_H

#include <kho/erasure.h>

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/error.h"

struct receipt_file {
    char *path;
    struct kho_receipt *receipt; /* NULL if the file cannot be read or is invalid */
    int status;                  /* 0, -errno, or an error of kho_receipt_read */
    char error[KHO_RECEIPT_ERROR_SIZE];
};

struct receipt_files {
    struct receipt_file *files; /* within one directory, sorted by name and thus by time */
    size_t count;
};

/* Adds the receipt in the file `path`, or those in the directory `path`, to `files`, which starts
 * zeroed. They are verified unless `ca_file` is NULL. The caller must check the status of each
 * file. Returns 0, or -errno if `path` cannot be listed. */
int receipt_files_load(struct receipt_files *files, const char *path, const char *ca_file,
                       struct ops_error *error);
/* Like receipt_files_load(), but also fails if `path` has no receipt or the CAs are unreadable. */
int receipt_files_require(struct receipt_files *files, const char *path, const char *ca_file,
                          struct ops_error *error);
void receipt_files_fini(struct receipt_files *files);
/* Returns the file's status, and describes it in `error` unless it is 0. */
int receipt_file_check(const struct receipt_file *file, struct ops_error *error);

/* Returns the path for a new receipt, which the caller frees. */
char *receipt_file_path(const char *directory, const struct kho_receipt *receipt);
/* Stores a receipt durably. Returns 0 or -errno. */
int receipt_file_write(const char *path, const struct kho_receipt *receipt);

#endif
