/* io_task.h: one I/O request, in the form in which both I/O engines take it (io_engine.h). */
#ifndef KHO_NODE_IO_ENGINE_IO_TASK_H
#define KHO_NODE_IO_ENGINE_IO_TASK_H

#include <internal/base/base.h>

/* Each kind has the result of the system call that it names: a count, 0 or -errno. */
enum io_kind {
    IO_OPEN,     /* openat() of `name` in the directory `fd`, with `flags` and the mode 0600 */
    IO_UNLINK,   /* unlinkat() of `name` in the directory `fd` */
    IO_RENAME,   /* renameat() of `name` to `target`, both in the directory `fd` */
    IO_SYNC,     /* fsync() */
    IO_ALLOCATE, /* fallocate() of `len` bytes at `offset`, with `flags` as the mode */
    IO_READ,     /* pread() of `len` bytes at `offset` into `to` */
    /* pwritev2() of the `len` bytes of `from` at `offset`. If `flags` is RWF_DSYNC, the request
     * completes only when the bytes are on stable storage. */
    IO_WRITE,
    /* A descriptor may have at most one IO_SEND in flight, plus one IO_RECEIVE, IO_ACCEPT or
     * IO_READABLE. To end these requests early, call shutdown(). */
    IO_SEND,    /* send() of up to `len` bytes of `from`, without SIGPIPE */
    IO_RECEIVE, /* recv() of up to `len` bytes into `to` */
    IO_ACCEPT,  /* accept4() with SOCK_CLOEXEC; no other thread may accept on `fd` */
    IO_READABLE /* waits until `fd` is readable or has an error, and returns poll()'s event mask */
};

struct io_request {
    enum io_kind kind;
    int fd;
    int flags;
    uint32_t len;
    union {
        uint8_t *to;
        const uint8_t *from;
        const char *name;
    };
    union {
        uint64_t offset;
        const char *target;
    };
};

/* A task is embedded in its owner, which sets `ended`. The other members belong to the engine. */
struct task {
    void (*ended)(struct task *task, int result);
    struct io_request request;
    struct queue link;
    int result;
};

#endif
