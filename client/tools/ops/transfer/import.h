/* import.h: stores the records of a file in a collection. It reads the file in chunks, splits it
 * into records and sends them in batches, several of which are in flight at once. */
#ifndef KHO_CLIENT_TOOLS_OPS_TRANSFER_IMPORT_H
#define KHO_CLIENT_TOOLS_OPS_TRANSFER_IMPORT_H

#include <stdbool.h>
#include <stdint.h>

#include "client/tools/ops/encryption/encrypted_file.h"
#include "client/tools/ops/erasure/guard.h"
#include "client/tools/ops/transfer/import_layout.h"

struct import_options {
    const char *collection;
    struct splitter_options splitter;
    const char *encoding;   /* as for format_reader_init */
    struct keyring keyring; /* if it is not empty, the file must be encrypted */
    int fd;                 /* the input; borrowed */
    uint64_t rate;          /* records per second; 0: unlimited */
    bool store_all;         /* write every record, without checking whether it is already stored */
    bool replace;     /* replace stored records that differ, instead of stopping at the first */
    bool drop_expiry; /* store the records without their expiry times */
    bool allow_duplicates; /* a repeated key is not an error */
    bool allow_malformed;  /* invalid records are skipped, and the others are stored */
    bool create;           /* create the collection if it is missing */
    bool if_absent;        /* skip each key that has a record, whatever its value */
    bool plan;             /* compare the records with the collection's, but write nothing */
    /* It leaves out the erased keys, and has had a guard_check(). NULL is allowed. */
    struct guard *guard;
    bool skip_erased; /* the erased keys are not named, and do not make the result incomplete */
    /* The erased keys of a regular file are stored, if `listed` has the digest (consent.h) that the
     * observer has got from an earlier import of the same keys. `listed` may be NULL. */
    bool reinstate;
    const char *listed;
    bool accept_lost_files; /* the cluster may lack the ledger of an exported collection */
    bool erasable; /* the collection has or can get erasures, so `guard` must admit each write */
    /* Is called for each failure that does not end the import. failure->status is OPS_EFAILED for
     * an invalid record or a repeated key, OPS_EUNHEALTHY for a record that was stored
     * despite its erasure, and otherwise the error from writing the record. */
    void (*failed)(void *arg, const struct ops_error *failure);
    void *arg;
    const struct ops_observer *observer;
};

struct import_counts {
    uint64_t records; /* valid records in the input */
    uint64_t stored;
    uint64_t skipped;
    uint64_t erased;     /* records that were left out because they have been erased */
    uint64_t registered; /* records that count as new, although their keys have been erased */
    uint64_t repeated;   /* records replaced by a later one with the same key */
    uint64_t failed;     /* invalid records, and records that could not be stored */
    uint64_t bytes;      /* total size of the values stored */
    /* In input that is read only once, the keys whose skipped record equals an earlier row. */
    uint64_t kept_earlier;
    double seconds;
};

enum { IMPORT_PREVIEW_KEYS = 10 };

struct import_result {
    struct import_counts counts;
    struct csv_layout layout; /* a CSV or TSV file's layout; the caller frees its header */
    /* The first keys of the input. */
    struct {
        uint8_t bytes[KHO_KEY_MAX];
        size_t len;
        uint64_t line;
    } keys[IMPORT_PREVIEW_KEYS];
    size_t key_count;
};

/* Runs the import until it has finished or SIGINT arrives. A regular file is read twice, and
 * nothing is written if the first pass cannot decode it, or finds an invalid record. Other input
 * ends above its first invalid record. The result is set in any case.
 *
 * Returns 0 if the whole file was processed, even if single records have failed. Otherwise it
 * returns OPS_EUSAGE if the file needs another option, OPS_EFAILED if it is unusable or the import
 * was interrupted, or an error of the cluster. */
int import_run(struct connection *connection, const struct import_options *options,
               struct import_result *ret_result, struct ops_error *error);

/* Reads the whole file and reports what import_run() would report about it, without a cluster. */
int import_dry_run(const struct import_options *options, struct import_result *ret_result,
                   struct ops_error *error);

#endif
