/* posix.h: the I/O engine on epoll and worker threads. io_engine.h has the contract of each
 * function. */
#ifndef KHO_NODE_IO_ENGINE_POSIX_H
#define KHO_NODE_IO_ENGINE_POSIX_H

#include "node/io/engine/io_task.h"

struct posix;

/* Creates the engine and starts its first worker threads. Returns 0 or -errno. */
int posix_create(struct posix **ret_posix);
void posix_destroy(struct posix *posix);
void posix_start(struct posix *posix, struct task *task);
int posix_wait(struct posix *posix, uint64_t timeout_ns);
void posix_reap(struct posix *posix);

#endif
