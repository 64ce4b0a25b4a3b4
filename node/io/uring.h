/* uring.h: a shard's io_uring. Every request completes exactly once.
 *
 * Each request has a struct task, which is embedded in its owner. The request is queued immediately
 * and submitted by the next uring_wait(). uring_reap() calls the task's `ended` callback with the
 * raw result: a count, 0 or -errno. The callback may start further tasks. The task, its buffer and
 * its file names must stay valid until then. */
#ifndef KHO_NODE_IO_URING_H
#define KHO_NODE_IO_URING_H

#include "node/base/op.h"

struct uring;

struct task {
    void (*ended)(struct task *task, int result);
};

enum { URING_ERROR_MAX = 512 };

/* Creates a ring for up to `tasks_max` requests in flight. Only the calling thread may use it. On
 * failure, it returns NULL with the cause and the remedy in `error`, and sets *ret_refused if this
 * machine does not allow io_uring at all. */
struct uring *uring_create(uint32_t tasks_max, char *error, bool *ret_refused);
/* NULL is allowed. The kernel cancels the requests in flight and waits for them. */
void uring_destroy(struct uring *uring);
/* Returns a description of the ring's configuration, for the log. */
const char *uring_mode(const struct uring *uring);

/* Registers buffers, so that the kernel need not pin their pages for each read and write. Call it
 * at most once. It sorts `areas`, whose memory must stay valid until uring_destroy(). Returns 0 or
 * -errno (-ENOMEM if RLIMIT_MEMLOCK is too low). After a failure, requests still work. */
int uring_register(struct uring *uring, struct io_area *areas, uint32_t count);
/* Makes uring_wait() poll for up to `busy_poll_ns` before it sleeps. Polling is suspended while
 * most waits last longer than that. The default is 0, which disables polling. */
void uring_set_busy_poll(struct uring *uring, uint64_t busy_poll_ns);
/* Submits the queued requests, and waits for a completion, a signal or the timeout. A timeout of 0
 * does not wait, and UINT64_MAX waits indefinitely. Returns 0, or -errno if the ring has become
 * unusable. */
int uring_wait(struct uring *uring, uint64_t timeout_ns);
/* Calls the `ended` callback of every completed task, and returns their number. */
uint32_t uring_reap(struct uring *uring);

void uring_open(struct uring *uring, struct task *task, int dir_fd, const char *name, int flags);
void uring_unlink(struct uring *uring, struct task *task, int dir_fd, const char *name);
void uring_rename(struct uring *uring, struct task *task, int dir_fd, const char *from,
                  const char *to);
void uring_sync(struct uring *uring, struct task *task, int fd);
void uring_allocate(struct uring *uring, struct task *task, int fd, uint64_t len, bool zeros);
void uring_read(struct uring *uring, struct task *task, int fd, uint8_t *to, uint32_t len,
                uint64_t offset);
/* If `durable` is set, the write completes only when the bytes are on stable storage
 * (RWF_DSYNC). */
void uring_write(struct uring *uring, struct task *task, int fd, const uint8_t *from, uint32_t len,
                 uint64_t offset, bool durable);
void uring_accept(struct uring *uring, struct task *task, int fd);
void uring_receive(struct uring *uring, struct task *task, int fd, uint8_t *to, uint32_t len);
void uring_send(struct uring *uring, struct task *task, int fd, const uint8_t *from, uint32_t len);
/* Completes when `fd` is readable or has an error. The result is the event mask of poll(2). */
void uring_readable(struct uring *uring, struct task *task, int fd);

#endif
