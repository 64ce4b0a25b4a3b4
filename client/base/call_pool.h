/* spare.h: the memory of calls, kept for the next ones.
 *
 * A batch lies in one block of some hundred KiB. Several end at once, and the C library gives so
 * much back to the system, so that the next ones meet a page fault for every four records. A few
 * blocks are kept instead: SPARES_MAX of SPARE_BYTES_MAX at most, until the client is closed.
 *
 * Calls of one small record come by the hundred thousand a second: theirs are all of one size, and
 * 1 MiB of them is kept. */
#ifndef KHO_CLIENT_SPARE_H
#define KHO_CLIENT_SPARE_H

#include <stddef.h>

struct client;

enum { SPARES_MAX = 8, SPARE_BYTES_MIN = 32 << 10, SPARE_BYTES_MAX = 1 << 20 };
enum { SPARES_SMALL_MAX = 512, SPARE_BYTES_SMALL = 2048 };

struct spare {
    void *block;
    size_t bytes;
};

struct spares {
    struct spare kept[SPARES_MAX]; /* the oldest first */
    unsigned count;
    void *small[SPARES_SMALL_MAX];
    unsigned small_count;
};

/* A block of `bytes` at least, not zeroed, the caller's until spare_give(). NULL: no memory. */
struct spare spare_take(struct client *client, size_t bytes);
void spare_give(struct client *client, struct spare spare);
/* Gives all that are kept back to the heap. */
void spares_free(struct client *client);

#endif
