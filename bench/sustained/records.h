/* records.h: the records of the load, and what each of them must contain.
 *
 * The records are numbered from 0. A record's number and *revision* determine its value
 * (bench/data/value.h). Each put has the record's next revision, starting at 1. Only one process
 * writes a record, and its client keeps their order, so a higher revision is always the newer one.
 *
 * A file has the revisions of all records. Every process of the load maps it, and it lasts from
 * one phase to the next. The check therefore covers every write, and not only a sample. */
#ifndef KHO_BENCH_SUSTAINED_RECORDS_H
#define KHO_BENCH_SUSTAINED_RECORDS_H

#include <stdatomic.h>

#include <kho/kho.h>

#include "bench/data/value.h"

/* The arguments that describe the records: the file of revisions, the number of records, the size
 * of a value, its content, and the distribution by which the workers draw. Random bytes do not
 * compress, and the JSON of citizens does. */
#define RECORDS_USAGE "FILE RECORDS VALUE_BYTES random|citizens zipfian|uniform"

enum {
    RECORDS_ARGUMENTS = 5,
    RECORDS_EXIT_USAGE = 2,
    /* A put has as many records as these two bounds allow. */
    RECORDS_PER_PUT_MAX = 256,
    RECORDS_PUT_BYTES_MAX = 256000,
    /* The records must fill this many puts, which is twice those in flight. Otherwise most
     * puts would be superseded, even in a uniform load. */
    RECORDS_PUTS_MIN = 48
};

/* The entry of one record in the file. 0 means that there has been no such put. */
struct revisions {
    _Atomic uint32_t submitted, acknowledged;
};

struct records {
    uint32_t count;
    uint32_t per_put;
    bool is_skewed;
    struct revisions *revisions; /* indexed by the record's number */
    struct values values;
};

enum verdict {
    VERDICT_GOOD,
    VERDICT_LOST,  /* the record is missing, or older than it must be */
    VERDICT_WRONG, /* nobody has put this value under this key */
    VERDICTS
};

/* Reads RECORDS_ARGUMENTS arguments. Maps the file for the life of the process, and creates it if
 * it is missing. Exits the process with a message on failure. */
void records_init(struct records *records, char *const *arguments);

/* Stores the number of a result's record. Returns false if its key is not one of the load. */
bool records_number(const struct records *records, const struct kho_result *result,
                    uint32_t *ret_number);

/* Judges what a read has returned for record `number`, byte for byte. The result's status must be
 * 0 or KHO_ENOTFOUND. `*revision` is the lowest revision that the read may return. If the verdict
 * is good, it receives the revision that was read. */
enum verdict records_judge(const struct records *records, uint32_t number,
                           const struct kho_result *result, uint32_t *revision);

#endif
