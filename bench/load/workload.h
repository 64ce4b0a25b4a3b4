/* workload.h: the operations of one client process. It chooses the records of each call, builds the
 * items and checks the results. It does no I/O and reads no clock.
 *
 * New record numbers are assigned to the clients round-robin. Client c uses c, c + clients, c + 2 *
 * clients and so on, counted from the end of the preloaded records. */
#ifndef KHO_BENCH_LOAD_WORKLOAD_H
#define KHO_BENCH_LOAD_WORKLOAD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <kho/kho.h>

#include "bench/data/key_choice.h"
#include "bench/data/value.h"
#include "bench/load/load_options.h"
#include "bench/util/rng.h"

enum work_op {
    OP_READ,
    OP_UPDATE,
    OP_INSERT,
    OP_SCAN,   /* one page of a listing, from a cursor saved in PHASE_LIST */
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
    PHASE_WARM,     /* reads each of those records once */
    PHASE_LIST,     /* lists the whole collection and saves cursors for scans */
    PHASE_RUN,      /* runs the measured workload until it is stopped */
    PHASE_READBACK, /* reads and checks the most recently acknowledged writes */
};

/* The records of one call. For OP_READBACK, `numbers` holds indexes into workload.kept instead. */
struct work {
    enum work_op op;
    bool writing;      /* OP_MODIFY has reached its write */
    size_t count;      /* number of records; for OP_SCAN, the page limit */
    uint64_t *numbers; /* record numbers; the caller allocates space for a batch */
    /* One per record: the revision to write, or the oldest revision that a read may return. The
     * caller allocates space for a batch. */
    uint32_t *revisions;
    struct kho_cursor from; /* where an OP_SCAN starts */
};

enum work_verdict {
    WORK_CORRECT,
    WORK_FAILED,    /* an error, or a write that was not applied */
    WORK_UNDECIDED, /* KHO_EUNDECIDABLE: later writes of a shared key hide the outcome */
    WORK_MISSING,   /* a stored record was not found */
    WORK_WRONG,     /* wrong bytes, or a revision older than the acknowledged one */
};

enum {
    WORK_READBACK_MAX = 10000, /* latest acknowledged writes kept for the read-back */
    WORK_CURSORS = 1000,       /* saved start positions for scans */
    WORK_SCAN_MAX = 100,       /* maximum records per scan */
    WORK_INSERTS = 65536,      /* entries in the ring `insert_ended` */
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
    /* Per record, the last revision that this client has sent and the last that was acknowledged.
     * Both are NULL unless the workload overwrites records. A client knows only its own writes, so
     * it checks the revision of a read only if it is the record's sole writer. */
    uint32_t *sent, *acknowledged;
    struct work_latest {
        struct kho_version version; /* the version of the last put that has ended, or zero */
        bool in_flight;
    } * latest; /* each record's latest put; NULL unless overwrites are conditional */
    struct kho_cursor *cursors;
    size_t cursor_count;
    bool listed; /* PHASE_LIST has saved all cursors */
    struct work_kept {
        uint64_t number;
        char key[VALUE_KEY];
    } * kept; /* ring of the latest acknowledged writes */
    uint64_t kept_count;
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
/* Builds the items of a call. Their keys and values point into `bytes` or into the workload.
 * Returns the total size of the keys and values. */
size_t workload_build_items(const struct workload *w, const struct work *work,
                            struct kho_item *items, char *bytes);
/* Checks the result of record `i` of a call, and remembers an acknowledged write. */
enum work_verdict workload_check(struct workload *w, const struct work *work, size_t i,
                                 const struct kho_result *result);
/* workload_check_scanned() checks one record that a scan has returned. workload_save_cursor() is
 * called at the end of each page; in PHASE_LIST it saves the cursor `next`. */
enum work_verdict workload_check_scanned(struct workload *w, const struct kho_result *result);
void workload_save_cursor(struct workload *w, const struct kho_cursor *next, bool done);
/* Call this after checking all results of a call. If the call was the read of a read-modify-write,
 * it turns `work` into the write and returns true. */
bool workload_advance_to_write(struct workload *w, struct work *work);

#endif
