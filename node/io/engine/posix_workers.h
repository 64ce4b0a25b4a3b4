/* posix_workers.h: a pool of threads that execute requests for files with blocking system calls.
 * Only the thread that has created a pool may call these functions. */
#ifndef KHO_NODE_IO_ENGINE_POSIX_WORKERS_H
#define KHO_NODE_IO_ENGINE_POSIX_WORKERS_H

#include "node/io/engine/io_task.h"

struct posix_workers;

/* Creates a pool with one thread. `name` is the name of its threads, has at most 15 bytes, and is
 * borrowed until posix_workers_destroy(). Returns 0 or -errno. */
int posix_workers_create(const char *name, struct posix_workers **ret_workers);
/* Waits for running system calls, drops the other tasks and frees the pool. NULL is allowed. */
void posix_workers_destroy(struct posix_workers *workers);
/* Starts a request of the kinds IO_OPEN to IO_WRITE. Requests may complete in any order. */
void posix_workers_start(struct posix_workers *workers, struct task *task);
/* Returns a descriptor that becomes readable when tasks have completed. The pool owns it. */
int posix_workers_fd(const struct posix_workers *workers);
/* Appends the completed tasks, with their results set, to `completed`. */
void posix_workers_collect(struct posix_workers *workers, struct queue *completed);

#endif
