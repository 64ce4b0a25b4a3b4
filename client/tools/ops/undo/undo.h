/* undo.h: reverts the writes of a period in live collections, from their backup points (R17).
 *
 * A write or a delete is *selected* if its version is in the period and, if a writer is named, the
 * audit archive shows that this writer has made it. A key whose present state is selected gets its
 * *earlier state*, which is the latest one that is not. An undo stores no progress. After an
 * interruption, the same undo finds the keys that remain. */
#ifndef KHO_CLIENT_TOOLS_OPS_UNDO_UNDO_H
#define KHO_CLIENT_TOOLS_OPS_UNDO_UNDO_H

#include <internal/api/security.h>

#include "client/tools/ops/backup/create/backup.h"

enum undo_outcome {
    UNDO_PENDING,   /* never reported */
    UNDO_REVERTED,  /* the key has its earlier value again */
    UNDO_UNDELETED, /* the same for a key that had no record */
    UNDO_DELETED,   /* the key had no record before */
    UNDO_ERASED,    /* its earlier value was erased, so it is left without a record */
    UNDO_EXPIRED,   /* the same for a value that has expired */
    UNDO_SAME,      /* it has its earlier state already */
    UNDO_LATER,     /* it has a later write, which stays */
    /* An admin must look at the keys with these outcomes. */
    UNDO_UNSAVED,    /* no point has its earlier state */
    UNDO_GAP,        /* the archive may lack one of its writes */
    UNDO_SUPPRESSED, /* it has a value that an erasure covers */
    UNDO_UNDATED,    /* its version follows the period, but its state may stem from the period */
    UNDO_OUTCOMES
};

/* All pointers are borrowed during the call. */
struct undo_options {
    const char *dir;          /* of the backups */
    const char *const *names; /* one or more collections, ended by NULL */
    struct keyring keyring;
    uint64_t since_ms, until_ms; /* both are inclusive, and neither is in the future */
    /* The end that the admin has asked for, which may be later. It bounds the versions of a named
     * writer, because they can be ahead of the clocks (R8.3, R15). */
    uint64_t versions_until_ms;
    const char *archive; /* NULL is allowed if `writer` is NULL */
    const char *writer;  /* the name in a certificate, or NULL for all */
    enum kho_role role;  /* of `writer` */
    uint64_t memory_max; /* for the changed keys; more keys take several passes */
    bool plan;           /* report the outcomes, but change nothing */
    /* Also revert a selected write if a gap in the archive may hide an earlier write. A key whose
     * last writer is unknown stays in any case. */
    bool accept_gaps;
    /* Receives each key that has, or may have, a selected write. */
    void (*report)(void *arg, const char *collection, const void *key, size_t key_len,
                   enum undo_outcome outcome);
    void *arg;
    bool (*proceed)(void); /* returns false to cancel; a plan does not call it */
    const struct ops_observer *observer;
};

struct undo_result {
    uint64_t first_ms, last_ms; /* the period of the undo's own writes, or 0 if it has made none */
    uint64_t assumed_later;     /* keys that stay only because their versions follow the period */
    bool found;                 /* a key that is not merely undated has been reported */
    bool writes_missed;         /* some writes of the period have older versions, and so stay */
    bool unsettled;             /* a replica may have a write in doubt that can still appear */
    bool deletions_lost;        /* some deletions of the period may be unknown, as a warning says */
};

/* Repairs each collection and takes a backup point of it, and then reverts their keys. It needs an
 * admin. *result starts zeroed, and is valid after a failure too. Returns 0, KHO_ENOCOLLECTION (a
 * collection or a point from before the period is missing), OPS_EUSAGE (a collection takes no
 * writes, the writer is unknown, or the clock is slow), KHO_ECANCELED, or an error of the backups,
 * the archive or the cluster. */
int undo_run(const struct target *target, const struct undo_options *options,
             struct undo_result *result, struct ops_error *error);

#endif
