/* pace.h: how fast a repair copies, so that services hardly notice it.
 *
 * Bytes are copied on credit: whoever copies says how much it was, and nobody goes on while the
 * account is below zero. It fills at the rate in force, which is the bound that was asked for, or
 * less where nodes answer late: an empty question to one node after the other tells how long a
 * request waits there at the moment. Much longer than it waits at best halves the rate; else it
 * grows by steps, as senders share a line that nobody measures (Chiu and Jain, 1989): small ones
 * near the rate that was too much last, since each time it is too much services feel it. Answers
 * that were late while the repair had nothing under way tell of something else, and change
 * nothing; nor does it matter how late they are where no service puts or gets records. */
#ifndef KHO_CLIENT_PACE_H
#define KHO_CLIENT_PACE_H

#include <base/base.h>

#include "client/base/op.h"

struct pace {
    uint64_t bound;    /* bytes a second; 0: none, all is allowed at once */
    double rate;       /* in force */
    double knee;       /* the rate that was too much last; 0: none is known */
    double account;    /* bytes; below zero: wait */
    uint64_t at_ns;    /* of the account */
    uint64_t asked_ns; /* when a node was asked last */
    uint64_t slow_ns;  /* when the rate fell last */
    uint64_t work_ns;  /* when the repair had something under way last */
    uint64_t serve_ns; /* when a node was known to serve somebody last */
};

#define PACE_ASK_NS (10000000ull) /* between questions */

/* `bound` 0: none. */
void pace_init(struct pace *pace, uint64_t bound, struct kho_now now);
/* May somebody go on? */
bool pace_may(struct pace *pace, struct kho_now now);
/* So many bytes were copied. */
void pace_took(struct pace *pace, uint64_t bytes);
/* Something is being listed or copied, or was until now. */
void pace_works(struct pace *pace, struct kho_now now);
/* The node that is heard next serves somebody. */
void pace_serves(struct pace *pace, struct kho_now now);
/* A node took so long to answer. `best_ns` is that node's, zeroed first: how soon it answers where
 * nothing is in the way. One may stand next door, another in a city far away. */
void pace_heard(struct pace *pace, uint64_t *best_ns, uint64_t took_ns, struct kho_now now);
/* When the account will be above zero again; only while it isn't. */
uint64_t pace_wake_ns(const struct pace *pace);

#endif
