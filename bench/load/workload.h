/* workload.h: the operations of one client process. It chooses the records of each call, builds the
 * items and checks the results. It does no I/O and reads no clock.
 *
 * New record numbers are assigned to the clients round-robin. Client c uses c, c + clients, c + 2 *
 * clients and so on, counted from the end of the preloaded records.
 *
 * A client compares every value that it reads. If its sample of acknowledged writes
 * (write_sample.h) has the record when the read begins, the read must also return one of these:
 *
 * - That write, with its version.
 * - A later write of this run, which has a higher version. It can come from any client, and can be
 *   one that ended in doubt.
 * - With --shared, a later update of another run.
 *
 * Anything else shows that the write was lost. An import or a restore gives an old value a new
 * version, so an earlier run's update then looks like that of a concurrent run. Only the user knows
 * whether there is one. A time in the value could not decide that, because a call can be in flight
 * for a minute, and versions run ahead after a clock fault. No update has the revision 0, so the
 * return of a loaded value is a loss even with --shared.
 *
 * A loss stays hidden if the record is updated again before it is read.
 *
 * The memory and the preparation of a client do not depend on the number of records, unless it
 * loads them or overwrites them with conditions (LOAD_CONDITIONAL_RECORDS_MAX). */
#ifndef KHO_BENCH_LOAD_WORKLOAD_H
#define KHO_BENCH_LOAD_WORKLOAD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <kho/kho.h>

#include "bench/data/key_choice.h"
#include "bench/data/value.h"
#include "bench/load/load_options.h"
#include "bench/load/write_sample.h"
#include "bench/util/rng.h"

enum work_op {
    OP_READ,
    OP_UPDATE,
    OP_INSERT,
    OP_SCAN,   /* one page of a listing, from a random position */
    OP_MODIFY, /* a read, followed by a write of the same records */
    OP_APPEND,
    OP_READBACK,
    OPS
};
/* The name of each operation, such as "read". */
extern const char *const work_op_names[OPS];

/* The phases of a client, in order. */
enum work_phase {
    PHASE_PRELOAD,  /* writes this client's part of the initial records */
    PHASE_WARM,     /* reads each of those records once; with --loaded, only the first few */
    PHASE_RUN,      /* runs the measured workload until it is stopped */
    PHASE_READBACK, /* reads and checks the sample of acknowledged writes */
};

struct work_record {
    uint64_t number;
    /* For a write, its revision. For a read, the revision and the version of the acknowledged write
     * that it must reflect, or zeros if none is known. */
    uint32_t revision;
    struct kho_version version;
    size_t sent_bytes; /* the size of the key and the value, set by workload_build_items() */
    bool failed; /* false at first; the caller may note here that a step of the call has failed */
};

/* The records of one call. */
struct work {
    enum work_op op;
    bool writing;                /* OP_MODIFY has reached its write */
    size_t count;                /* number of records; for OP_SCAN, the page limit */
    struct work_record *records; /* the caller allocates space for a batch */
    uint64_t position;           /* where an OP_SCAN starts, as a fraction of 2^64 */
};

enum work_verdict {
    WORK_CORRECT,
    /* These two reads are correct too, but cannot confirm the sampled write, because a later write
     * has replaced it. That one came from this run or, with --shared, from another. */
    WORK_REPLACED,
    WORK_REPLACED_BY_OTHER,
    WORK_UNDECIDED, /* KHO_EUNDECIDABLE: later writes of a shared key hide the outcome */
    WORK_FAILED,    /* an error, or a write that was not applied */
    WORK_MISSING,   /* a stored record was not found */
    WORK_WRONG,     /* wrong bytes */
    WORK_LOST,      /* a value that an acknowledged write had replaced */
};

static inline bool work_succeeded(enum work_verdict verdict)
{
    return verdict <= WORK_REPLACED_BY_OTHER;
}

static inline bool work_writes(const struct work *work)
{
    return work->op == OP_UPDATE || work->op == OP_INSERT || work->op == OP_APPEND || work->writing;
}

enum {
    WORK_LOADED_READS = 16, /* records that a client reads in PHASE_WARM with --loaded */
    WORK_SCAN_MAX = 100,    /* maximum records per scan */
    WORK_INSERTS = 65536,   /* entries in the ring `insert_ended` */
};

struct workload {
    const struct load_options *options;
    const struct values *values;
    uint64_t client, clients;
    struct rng rng;
    enum work_phase phase;
    uint64_t next;                  /* records issued so far in this phase */
    struct key_choice distribution; /* chooses among the existing records */
    uint64_t inserted;  /* this client's inserts below this index are all acknowledged */
    bool *insert_ended; /* ring buffer: true for each completed insert from `inserted` on */
    struct work_latest {
        struct kho_version version; /* the version of the last put that has ended, or zero */
        bool in_flight;
    } *latest; /* the latest put of each own record; NULL unless overwrites are conditional */
    struct write_sample *sample; /* of the writes that were acknowledged in PHASE_RUN */
    size_t sample_position;      /* where PHASE_READBACK continues */
};

/* Sets up `w`. `options` and `values` are borrowed and must not change. Returns 0 or -ENOMEM. */
int workload_init(struct workload *w, const struct load_options *options,
                  const struct values *values, uint64_t client, uint64_t clients);
void workload_fini(struct workload *w);
/* Starts a phase from its first record. */
void workload_start_phase(struct workload *w, enum work_phase phase);

/* Chooses the next call, of at most `batch` records. Returns false if the phase is complete. */
bool workload_choose_call(struct workload *w, size_t batch, struct work *ret_work);
/* Returns the size of the buffer that workload_build_items() needs for `batch` records. */
size_t workload_buffer_size(const struct workload *w, size_t batch);
/* Builds the items of a call. Their keys and values point into `bytes` or into the workload. */
void workload_build_items(const struct workload *w, struct work *work, struct kho_item *items,
                          char *bytes);
/* Checks the result of record `i` of a call, and remembers an acknowledged write. */
enum work_verdict workload_check(struct workload *w, const struct work *work, size_t i,
                                 const struct kho_result *result);
/* Checks one record that a scan has returned. */
enum work_verdict workload_check_scanned(struct workload *w, const struct kho_result *result);
/* Call this after checking all results of a call. If the call was the read of a read-modify-write,
 * it turns `work` into the write and returns true. */
bool workload_advance_to_write(struct workload *w, struct work *work);

#endif
