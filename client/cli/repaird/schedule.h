/* heal.h: what `kho repair --watch` makes of each of its repairs: whether it is worth a line, and
 * how long to rest until the next. Pure: results and times are brought by watch.c.
 *
 * A repair that finds nothing to do costs the nodes their digests. Where they take long to tell
 * them they have better things to do, and the rest grows, so that looking takes a twentieth of the
 * time at most. What one repair can't mend (too many copies are damaged) the next can't either:
 * that is told once, and tried again ever more seldom until something changes. */
#ifndef KHO_CLI_HEAL_H
#define KHO_CLI_HEAL_H

#include <stdbool.h>
#include <stdint.h>

#include <kho/admin.h>

#define HEAL_REST_MAX_MS 300000u

struct heal {
    uint32_t every_ms; /* set by the owner, who zeroes the rest */
    uint32_t rest_ms;  /* until the next repair */
    bool told;         /* that the one under way has begun */
    bool vain;         /* the last one could do nothing about what it found, which was: */
    int status;
    struct kho_repair_result last;
};

/* The repair under way found something to do: is it worth a line? Once a repair at most. */
bool heal_begins(struct heal *heal, const struct kho_repair_result *result);
/* It has ended: is that worth a line? Where its beginning was, always. */
bool heal_ended(struct heal *heal, const struct kho_repair_result *result, int status,
                uint64_t took_ms);

#endif
