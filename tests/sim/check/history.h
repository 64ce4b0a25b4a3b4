/* history.h: what clients asked and were told, key by key, and whether a register explains it.
 *
 * Each write of a value has an id of its own, never used twice; 0 stands for *no record*. Moments
 * are virtual time. A write in doubt may take effect at any moment after it began, or never. */
#ifndef KHO_SIM_HISTORY_H
#define KHO_SIM_HISTORY_H

#include "tests/sim/sim.h"
#include <proto/version.h>

enum history_kind { HISTORY_WRITE = 1, HISTORY_READ };
enum history_end {
    HISTORY_OPEN,    /* under way; in the end as in doubt */
    HISTORY_OK,      /* acknowledged, or read */
    HISTORY_NOT,     /* certainly not applied, or a read without an answer */
    HISTORY_IN_DOUBT /* a write */
};

struct history_op {
    uint32_t key;
    uint32_t client;
    uint8_t kind;
    uint8_t end;
    bool excused; /* see history_excuse() */
    uint64_t value;
    uint64_t begun_ns, ended_ns;
    struct version version; /* zero: not known */
};

struct history {
    struct sim *sim;
    struct history_op *ops;
    size_t count, room;
    uint32_t keys;
    uint32_t unjudged; /* searches that gave up */
};

void history_init(struct history *history, struct sim *sim);
void history_fini(struct history *history);
/* A new key; its register begins without a record. */
uint32_t history_key(struct history *history);
/* An op begins now; returns its number. A read's value is told at its end. */
size_t history_begin(struct history *history, uint32_t key, uint32_t client, enum history_kind kind,
                     uint64_t value);
/* It ends now. A write in doubt may end once more, when it was gone on with. */
void history_end(struct history *history, size_t op, enum history_end end, uint64_t value,
                 struct version version);
/* The op may have counted on a replica that forgot it within the window after a crash (ledger.h).
 * If it has succeeded, or succeeds later, a write counts as in doubt and a read as unanswered. */
void history_excuse(struct history *history, size_t op);
/* The highest version that was acknowledged or read: what a read that begins now must at least see.
 */
struct version history_acknowledged(const struct history *history, uint32_t key);
/* May the key have been deleted by a version from `least` on, with a counter of at most `most`? So
 * it may by any delete in doubt of which no version is known. */
bool history_deleted(const struct history *history, uint32_t key, struct version least,
                     uint64_t most);

/* --- check.c ---------------------------------------------------------------------------------- */

enum check_result { CHECK_OK, CHECK_VIOLATED, CHECK_GAVE_UP };

/* Is there an order of the key's ops that respects their moments and explains each read? By trying,
 * with the states that were tried remembered (Wing and Gong 1993; Lowe 2017). */
enum check_result check_linearizable(const struct history_op *ops, size_t count);
/* All keys of a history: linearizable; one version, one value; versions read never older than those
 * acknowledged or read before the read began. Fails the simulation with what it found. */
void check_history(struct history *history);

#endif
