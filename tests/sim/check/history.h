/* history.h: the history of the clients' reads and writes, and the check that each key behaves like
 * a linearizable register with compare-and-set.
 *
 * Each written value has a unique id; the id 0 means that there is no record. All times are
 * virtual. A write in doubt may take effect at any time after it began, or never. */
#ifndef KHO_TESTS_SIM_CHECK_HISTORY_H
#define KHO_TESTS_SIM_CHECK_HISTORY_H

#include "tests/sim/sim.h"
#include <internal/proto/version.h>
#include <kho/kho.h>

/* The value of a read that has learned only that the key has a record, and its version. */
#define HISTORY_SOME_VALUE UINT64_MAX
/* The client of a read that a feed has delivered. */
#define HISTORY_FEED 99u

enum history_kind { HISTORY_WRITE = 1, HISTORY_READ };
enum history_result {
    HISTORY_IN_FLIGHT, /* in flight; checked like a write in doubt */
    HISTORY_OK,        /* an acknowledged write or a successful read */
    HISTORY_NO_EFFECT, /* a write that was not applied, or a failed read */
    HISTORY_IN_DOUBT   /* a write with an unknown outcome */
};

struct history_op {
    uint32_t key;
    uint32_t client;
    uint8_t kind;
    uint8_t result;
    bool exempt; /* see history_exempt() */
    uint64_t value;
    uint64_t begun_ns, ended_ns;
    struct version version; /* zero if unknown */
    /* For a write: KHO_ALWAYS, KHO_IF_ABSENT, or else a condition with `if_version`. */
    enum kho_condition condition;
    struct version if_version;
    uint64_t if_value; /* the value that has `if_version`; set by conditions_resolve() */
    /* The condition KHO_IF_VERSION is sent as KHO_IF_VERSION_KEEP_AGE. */
    bool keeps_age;
    /* Several clients make this write at once. It has succeeded as soon as one of them has, and is
     * in doubt until then. */
    bool shared;
};

/* Returns the version that a write with `keeps_age` must get: the lowest above the expected one. */
static inline struct version history_kept_version(const struct history_op *write)
{
    struct version next = write->if_version;
    next.counter += ++next.writer == 0;
    return next;
}

struct history {
    struct sim *sim;
    struct history_op *ops;
    size_t count, capacity;
    uint32_t keys;
    uint32_t gave_up; /* number of linearizability searches that gave up */
    /* The end of the latest window of undetected loss (history_exempt), or 0. */
    uint64_t exempt_until_ns;
};

void history_init(struct history *history, struct sim *sim);
void history_fini(struct history *history);
/* Allocates and returns the number that identifies a new key in the history. The key initially has
 * no record. */
uint32_t history_key(struct history *history);
/* Records that an operation begins now, and returns its number. The value of a read is passed to
 * history_end(). */
size_t history_begin(struct history *history, uint32_t key, uint32_t client, enum history_kind kind,
                     uint64_t value);
/* Records that the operation ends now. A write in doubt may end again after a retry. */
void history_end(struct history *history, size_t op, enum history_result result, uint64_t value,
                 struct version version);
/* Records a successful read that began at `begun_ns` and ends now, and returns its number. */
size_t history_observe(struct history *history, uint32_t key, uint32_t client, uint64_t begun_ns,
                       uint64_t value, struct version version);
/* Exempts an operation from the checks, because a replica that it relied on may have lost data in
 * the one way that kho permits: within the window of undetected loss after a crash (ledger.h). If
 * the operation has succeeded, or succeeds later, a write counts as in doubt and a read as
 * failed. */
void history_exempt(struct history *history, size_t op);
/* Returns the highest version of the key that was acknowledged or read. A read that begins now must
 * see at least this version. */
struct version history_highest_acknowledged(const struct history *history, uint32_t key);
/* Returns the last successful read of the key that did not come from a feed, or NULL. */
const struct history_op *history_last_get(const struct history *history, uint32_t key);
/* Returns the write of this value, or NULL. */
const struct history_op *history_write_of(const struct history *history, uint64_t value);
/* Returns true if two operations cannot have seen the same value. */
static inline bool history_values_differ(uint64_t a, uint64_t b)
{
    if (a == HISTORY_SOME_VALUE || b == HISTORY_SOME_VALUE)
        return a == 0 || b == 0;
    return a != b;
}
/* Returns true if the key may have been deleted with a version that is at least `version_min` and
 * whose counter is at most `counter_max`. A delete in doubt whose version is unknown always
 * qualifies. */
bool history_maybe_deleted(const struct history *history, uint32_t key, struct version version_min,
                           uint64_t counter_max);

/* --- conditions.c ----------------------------------------------------------------------------- */

/* Records that a write has ended with KHO_ECHANGED and reported the version `current`. That counts
 * as a read. Fails the simulation if this version meets the write's condition. */
void history_changed(struct history *history, size_t write, struct version current);
/* Finds the values that belong to the versions in one key's operations. It sets each `if_value`,
 * and replaces HISTORY_SOME_VALUE where the value is known. */
void conditions_resolve(struct history_op *ops, size_t count);
/* Fails the simulation if one key's resolved operations contradict a verdict or a condition. A
 * write that was not applied is never visible. An applied write has a version of its own, and keeps
 * it. No version lies between a conditional write and the version that it expected, and no two
 * writes replace the same version. A write that keeps the record's age has exactly the next
 * version, whatever its outcome. */
void check_conditions(struct history *history, const struct history_op *ops, size_t count);

/* --- linearizability.c ------------------------------------------------------------------------ */

enum check_result { CHECK_OK, CHECK_VIOLATED, CHECK_GAVE_UP };

/* Searches for an order of one key's operations that respects their times and explains every read
 * and every condition. The search backtracks and remembers the states that it has visited (Wing and
 * Gong 1993; Lowe 2017). */
enum check_result check_linearizable(const struct history_op *ops, size_t count);
/* Checks every key, and fails the simulation on a violation. The history must be linearizable, each
 * version must have one value, and no read may return a version older than one that was
 * acknowledged or read before the read began. */
void check_history(struct history *history);

#endif
