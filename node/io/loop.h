/* loop.h: the event loop of one shard, which connects its core to the disk and the network. */
#ifndef KHO_NODE_IO_LOOP_H
#define KHO_NODE_IO_LOOP_H

#include "node/io/acceptor.h"
#include "node/io/datadir.h"
#include "node/shard.h"

struct loop_options {
    struct shard_options shard;
    const struct shard_dir *dir; /* the shard's open directory; borrowed */
    struct mailboxes *mailboxes; /* borrowed */
    struct io_engine_options engine;
    struct acceptor_options acceptor;
    /* A watchdog for stalls, which the main thread reads (threads.c). During a step, the loop
     * stores the time at which the step began. While it sleeps, it stores the time at which the
     * next step is due, or UINT64_MAX if none is. */
    _Atomic uint64_t *due_ns;
};

enum loop_exit { LOOP_DONE, LOOP_FAILED, LOOP_NO_URING };

/* Returns the most I/O requests that a shard's engine must be able to have in flight. */
uint32_t loop_tasks_max(const struct shard_options *shard);
/* Recovers the shard and serves in the calling thread until the stop command arrives. It reports
 * MAILBOX_SERVING; the caller must report MAILBOX_ENDED. */
enum loop_exit loop_run(const struct loop_options *options);

#endif
