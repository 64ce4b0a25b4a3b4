/* io_engine.h: executes a shard's I/O requests. Every request completes exactly once.
 *
 * There are two engines with the same results and the same durability. One uses io_uring (uring.h).
 * The other, for machines that refuse io_uring, uses epoll and worker threads (posix.h). Only the
 * thread that has created an engine may use it. */
#ifndef KHO_NODE_IO_ENGINE_IO_ENGINE_H
#define KHO_NODE_IO_ENGINE_IO_ENGINE_H

#include "node/base/op.h"
#include "node/io/engine/io_task.h"

/* IO_ENGINE_AUTO uses io_uring, and falls back to posix after any failure to set it up. */
enum io_engine_kind { IO_ENGINE_AUTO, IO_ENGINE_URING, IO_ENGINE_POSIX };

enum { IO_ENGINE_ERROR_MAX = 512 };

struct io_engine_options {
    enum io_engine_kind kind;
    uint32_t tasks_max; /* the most requests that will be in flight */
    /* With io_uring, io_engine_wait() polls for up to this time before it sleeps. On a contended
     * CPU, it may coalesce completions instead (wait_policy.h). 0 disables both. */
    uint64_t busy_poll_ns;
};

struct io_engine;

/* Creates an engine. Returns 0, or -errno with cause and remedy in `error` (IO_ENGINE_ERROR_MAX
 * bytes). -ENOSYS means that the kind is IO_ENGINE_URING, and that the kernel refuses io_uring. */
int io_engine_create(const struct io_engine_options *options, struct io_engine **ret_engine,
                     char *error);
/* Frees the engine. NULL is allowed. No request for a file may be in flight. Other requests are
 * dropped without their callbacks. */
void io_engine_destroy(struct io_engine *engine);
/* Returns the engine in use, which is never IO_ENGINE_AUTO. */
enum io_engine_kind io_engine_kind(const struct io_engine *engine);
/* Returns the engine's name and configuration, for the log. The engine owns the text. */
const char *io_engine_description(const struct io_engine *engine);
/* If IO_ENGINE_AUTO has fallen back, returns a warning with the cause and the remedy, which the
 * engine owns. Otherwise returns NULL. */
const char *io_engine_fallback(const struct io_engine *engine);
/* Returns true if the kernel may count the time in io_engine_wait() as iowait, even while no
 * request for a file is in flight. */
bool io_engine_idles_in_iowait(const struct io_engine *engine);

/* Registers buffers, so that io_uring need not pin their pages for each read and write. Call it at
 * most once. It may sort `areas`, whose memory must stay valid until io_engine_destroy(). Returns 0
 * or -errno (-ENOMEM if RLIMIT_MEMLOCK is too low). After a failure, requests still work. */
int io_engine_register(struct io_engine *engine, struct io_area *areas, uint32_t count);
/* Queues a request, which starts no later than in the next io_engine_wait(). The task, and the
 * request's descriptor, buffer and names, must stay valid until the task's callback runs. */
void io_engine_start(struct io_engine *engine, struct task *task, struct io_request request);
/* Starts the queued requests, and waits for a completion, a signal or the timeout. It may return
 * earlier, or up to WAIT_COALESCE_NS after a completion that is not for a file. A timeout of 0 does
 * not wait, and UINT64_MAX waits indefinitely. Returns 0, or -errno if the engine has become
 * unusable. */
int io_engine_wait(struct io_engine *engine, uint64_t timeout_ns);
/* Calls the callback of every completed task. A callback may start further requests. */
void io_engine_reap(struct io_engine *engine);

#endif
