/* loop.h: the event loop of one shard, which connects its core to the disk and the network. */
#ifndef KHO_NODE_IO_LOOP_H
#define KHO_NODE_IO_LOOP_H

#include "node/io/datadir.h"
#include "node/io/mailbox.h"
#include "node/shard.h"

struct loop_options {
    struct shard_options shard;
    const struct shard_dir *dir; /* already open; borrowed */
    struct mailboxes *mailboxes; /* borrowed */
    uint64_t busy_poll_ns;       /* see uring_set_busy_poll() */
    int listen_fd;               /* bound; it listens before the accept command arrives */
    /* The loop stores the time at which its current step began or its next one is due (UINT64_MAX
     * if none is), so that another thread can detect a stall. */
    _Atomic uint64_t *due_ns;
};

enum loop_exit { LOOP_DONE, LOOP_FAILED, LOOP_NO_URING };

/* Recovers the shard and serves in the calling thread until the stop command arrives. It reports
 * MAILBOX_SERVING; the caller must report MAILBOX_ENDED. */
enum loop_exit loop_run(const struct loop_options *options);

#endif
