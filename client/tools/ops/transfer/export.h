/* export.h: writes the records of a collection in a format that an import reads. */
#ifndef KHO_CLIENT_TOOLS_OPS_TRANSFER_EXPORT_H
#define KHO_CLIENT_TOOLS_OPS_TRANSFER_EXPORT_H

#include "client/tools/ops/encryption/encrypted_file.h"
#include "client/tools/ops/transfer/csv_layout.h"

struct export_options {
    const char *collection;
    const char *file; /* replaced only by a complete export; NULL to write to `stream` */
    FILE *stream;
    const char *stream_name; /* the name of `stream` in messages */
    const struct format *format;
    const char *key_field; /* the field from which an import will take the keys, or NULL */
    const char *header;    /* csv: replaces the header row that an import has stored; may be NULL */
    char delimiter[CSV_DELIMITER_SIZE]; /* csv: that of the stored rows, or empty */
    bool allow_ragged, no_header;       /* these apply only to csv */
    bool literal;    /* csv: formulas get no marks, and keys need not pass an import's checks */
    uint64_t memory; /* the memory limit of all scans; 0 for the default */
    struct keyring keyring; /* if it is not empty, the output is encrypted */
    /* Is called for each omitted record. failure->status is OPS_EFAILED if the format cannot hold
     * the value, and otherwise the error from reading the record. This and the observer may
     * run on any thread, but never at the same time. */
    void (*failed)(void *arg, const struct ops_error *failure);
    void *arg;
    const struct ops_observer *observer;
};

struct export_counts {
    uint64_t records, bytes; /* how much was written */
    uint64_t invalid;        /* records omitted because the format cannot hold their values */
    uint64_t failed;         /* records omitted because they could not be read */
    uint64_t enveloped;      /* JSON values that were written in an envelope with their key */
    uint64_t other_keys;     /* JSON or deb822 records that an import would give another key */
    uint64_t marked;         /* the marks that keep CSV cells as text (csv_row.h) */
    uint64_t multiline;      /* CSV rows that an import accepts only with `allow_multiline` */
    bool backslashes;        /* the CSV rows have backslash escapes */
};

/* Returns 0 if the output was kept. If records were omitted, that output is FILE.part, not FILE.
 * Errors: OPS_EUSAGE if the CSV options do not fit the collection, its rows have different columns
 * or it holds objects, OPS_EFAILED
 * if an export to a file omitted all records, the -errno of a failed write, or an error of the
 * cluster. */
int export_run(struct connection *connection, const struct export_options *options,
               struct export_counts *ret_counts, struct ops_error *error);

#endif
