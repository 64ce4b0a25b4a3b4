/* importer.h: the pipeline of `kho import`. It reads a file in chunks, splits it into records and
 * sends them in batches, several of which are in flight at once. */
#ifndef KHO_CLIENT_OPS_TRANSFER_IMPORT_H
#define KHO_CLIENT_OPS_TRANSFER_IMPORT_H

#include <stdbool.h>
#include <stdint.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/util/progress.h"
#include "client/ops/encryption/encrypted_file.h"
#include "client/ops/erasure/erased.h"
#include "client/ops/format/format.h"
#include "client/ops/transfer/csv_layout.h"

struct import_options {
    const char *collection;
    struct splitter_options splitter;
    const char *encoding;   /* as for format_reader_init */
    struct keyring keyring; /* if it is not empty, the file must be encrypted */
    struct erased erased;   /* the records to leave out */
    int fd;
    bool regular;          /* a file that can be read twice */
    uint64_t size;         /* size of a regular file */
    uint64_t rate;         /* records per second; 0: unlimited */
    uint64_t batch;        /* records per call */
    bool store_all;        /* write every record, without checking whether it is already stored */
    bool drop_expiry;      /* store the records without their expiry times */
    bool allow_duplicates; /* a repeated key is not an error */
    bool create;           /* create the collection if it is missing */
};

struct import_counts {
    uint64_t records; /* valid records in the input */
    uint64_t stored;
    uint64_t skipped;
    uint64_t erased;   /* records that were left out because a receipt has erased them */
    uint64_t repeated; /* records replaced by a later one with the same key */
    uint64_t failed;   /* invalid records, and records that could not be stored */
    uint64_t bytes;    /* total size of the values stored */
    double seconds;
};

enum { IMPORT_PREVIEW_KEYS = 10 };

struct import_result {
    struct import_counts counts;
    struct csv_layout layout; /* of a CSV or TSV file; the caller frees its header */
    /* The first keys of a dry run. */
    struct {
        uint8_t bytes[FORMAT_KEY_MAX];
        size_t len;
        uint64_t line;
    } keys[IMPORT_PREVIEW_KEYS];
    size_t key_count;
};

/* Runs the import and waits until it has finished. A regular file is read twice, and nothing is
 * written if the first pass cannot decode it. Returns an exit code, after printing any errors. */
int import_run(struct connection *connection, const struct import_options *options,
               struct import_result *ret_result);

/* Reads the whole file and reports what import_run would report about it, without a cluster.
 * Returns an exit code. */
int import_dry_run(const struct import_options *options, struct import_result *ret_result);

/* Prints what a file of unknown format appears to be. Returns false if that is not known. */
bool import_describe(const struct import_options *options);

#endif
