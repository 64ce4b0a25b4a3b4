/* copy.h: writes a batch of another collection's records and deletions into a copy of it.
 *
 * They keep their versions (KHO_IF_NEWER), so batches may overlap, and may be repeated in any
 * order. A batch that has failed is simply written again as a whole. Once the copy is LIVE, a
 * batch fails with KHO_ECOLLECTIONGONE, so a process that was paused cannot change records in use.
 */
#ifndef KHO_CLIENT_TOOLS_OPS_COPY_COPY_H
#define KHO_CLIENT_TOOLS_OPS_COPY_COPY_H

#include "client/tools/ops/copy/remote.h"

struct copy {
    /* The caller zeroes the struct and sets these members. The pointers are borrowed. */
    struct remote *remote;
    const char *collection;
    const struct kho_result *records;
    size_t count;
    double read_s; /* when the records were read, by copy_now_s() */

    uint64_t tags[2]; /* the tags of the put and delete requests in flight, or 0 */
    int status;
};

/* Returns seconds on a monotonic clock that keeps running while the machine is suspended. */
double copy_now_s(void);

/* Starts to write the batch. It blocks while the client's buffer is full. */
void copy_start(struct copy *copy);
/* Waits until the batch has been written. Returns 0 or an error of a write. A zeroed struct is
 * allowed.
 *
 * It returns -ETIME if the records were read over an hour ago, and were therefore not sent. A copy
 * purges its tombstones after a day (R7), and an older record would then bring a deleted key back.
 * The versions of the source cannot prevent that, because every write takes a new ballot. */
int copy_wait(struct copy *copy);
/* Waits for about `timeout_ms`. Returns true if the batch has ended, with the result in `status`.
 */
bool copy_poll(struct copy *copy, int timeout_ms);
/* Makes the batch end soon. The caller must still wait for it. */
void copy_cancel(const struct copy *copy);

/* Returns true if a batch or a page that has failed with `status` may succeed if it is repeated. */
bool copy_is_transient(int status);
/* Decides whether a command repeats a step that has failed with `status`, and pauses if so.
 * *failures counts the step's consecutive failures. The pauses add up to about 13 seconds. */
bool copy_retry(int status, unsigned *failures);

#endif
