/* follower.h: follows the heads of objects to their chunks, so that a copy has only whole objects.
 *
 * The caller adds records that it has read from a collection of objects. The follower ignores all
 * but the heads, and returns pages in which each head comes after its chunks. If the pages are
 * stored in order, the copy may be interrupted anywhere.
 *
 * In these pages, a chunk has the version of its head. A ledger therefore suppresses both or
 * neither, and any later version of the name marks the chunk as replaced. */
#ifndef KHO_CLIENT_TOOLS_OPS_COPY_FOLLOWER_H
#define KHO_CLIENT_TOOLS_OPS_COPY_FOLLOWER_H

#include "client/lib/object/head.h"
#include "client/tools/ops/copy/remote.h"

struct page {
    /* The records. `done` is set on the last page of a round of the feed. */
    struct kho_completion completion;
    double requested_s; /* when the page was requested, by copy_now_s() */
};

/* The heads are processed in batches, each of which goes through these steps. */
enum follower_step {
    FOLLOWER_COMPARE, /* read the heads that the copy has */
    FOLLOWER_CHUNKS,  /* read and return the chunks */
    FOLLOWER_CONFIRM, /* read the heads again, if a chunk is gone or much time has passed */
    FOLLOWER_HEADS,   /* return the heads */
    FOLLOWER_REPLACED /* return deletions for the chunks of the heads that the copy had */
};

struct follower {
    /* The caller zeroes the struct and sets these members. The pointers are borrowed. */
    struct remote *remote;
    const char *collection;
    int separator;
    const struct ops_observer *observer; /* is warned of objects that are not whole in the source */
    /* The collection in which the pages are stored, or NULL. If it is given, the pages omit the
     * chunks that it has, and delete those that it no longer needs. */
    struct remote *copy_remote;
    const char *copy;
    bool is_locked; /* a head that is written back may then have got lost chunks back */

    /* Private state. */
    enum follower_step step;
    struct followed *objects;
    size_t count, first, end; /* the batch has the objects from `first` to before `end` */
    struct follower_position {
        size_t object;
        struct object_chunk_cursor chunk;
    } position, next; /* the next chunk before and after the request in flight */
    struct follower_batch *batch;
    uint64_t tag;                /* the tag of the request in flight, or 0 */
    double read_s, batch_read_s; /* when all heads were read, and when those of the batch */
    bool cautious;               /* a request of this batch has failed */
};

/* Returns true if all records that were added have been returned. */
static inline bool follower_is_idle(const struct follower *follower)
{
    return follower->first == follower->count;
}
/* Copies the heads and their deletions from a page. The follower must be idle. */
void follower_add(struct follower *follower, const struct page *page);
/* Works like pages_next(), but also returns 0 if it has become idle. The page's records are valid
 * until the next call. An object that is replaced meanwhile may appear in its new version, or as a
 * deletion. One that is not whole in the source is returned as it is, with a warning. */
int follower_next(struct follower *follower, int timeout_ms, struct page *ret_page);
/* Returns the cluster to which the follower's latest request has gone. */
struct remote *follower_remote(const struct follower *follower);
void follower_fini(struct follower *follower);

#endif
