/* posix.c: executes I/O requests without io_uring.
 *
 * Requests for files go to worker threads. Reads have a pool of their own, so that they continue
 * while writes hang. The shard's own thread executes the requests for sockets, without blocking. If
 * a socket is not ready, its task waits in an epoll set for a single event. Input and output have
 * separate sets, because a socket can have one task of each. The engine therefore keeps no state
 * per socket, and an owner can close or pass on a socket without telling it.
 *
 * The error of a request, including a failure to watch its socket, becomes its result. */
#include "node/io/engine/posix.h"

#include <errno.h>
#include <poll.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "node/io/engine/posix_workers.h"

/* The most events that one step takes from an epoll set. The next step gets the others first. */
enum { EVENTS_MAX = 256 };

struct posix {
    int input_epoll_fd, output_epoll_fd;
    struct posix_workers *readers, *writers;
    struct queue queued;    /* tasks that the next posix_wait() starts */
    struct queue completed; /* tasks whose callbacks the next posix_reap() calls */
};

/* --- Lifecycle -------------------------------------------------------------------------------- */

int posix_create(struct posix **ret_posix)
{
    struct posix *posix = calloc(1, sizeof *posix);
    if (posix == NULL)
        return -ENOMEM;
    queue_init(&posix->queued);
    queue_init(&posix->completed);

    posix->input_epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    posix->output_epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    int code = posix->input_epoll_fd < 0 || posix->output_epoll_fd < 0 ? -errno : 0;
    if (code == 0)
        code = posix_workers_create("kho reader", &posix->readers);
    if (code == 0)
        code = posix_workers_create("kho writer", &posix->writers);

    if (code == 0)
        *ret_posix = posix;
    else
        posix_destroy(posix);
    return code;
}

void posix_destroy(struct posix *posix)
{
    if (posix == NULL)
        return;
    posix_workers_destroy(posix->readers);
    posix_workers_destroy(posix->writers);
    if (posix->input_epoll_fd >= 0)
        close(posix->input_epoll_fd);
    if (posix->output_epoll_fd >= 0)
        close(posix->output_epoll_fd);
    free(posix);
}

/* --- Sockets ---------------------------------------------------------------------------------- */

static void task_complete(struct posix *posix, struct task *task, int result)
{
    task->result = result;
    queue_push(&posix->completed, &task->link);
}

/* Makes the task wait until its socket is ready. After its event, a socket stays in the set without
 * being watched, until it is closed or watched again. */
static void socket_watch(struct posix *posix, struct task *task)
{
    bool is_output = task->request.kind == IO_SEND;
    int epoll_fd = is_output ? posix->output_epoll_fd : posix->input_epoll_fd;
    struct epoll_event event = {.events = EPOLLONESHOT | (is_output ? EPOLLOUT : EPOLLIN),
                                .data.ptr = task};
    int code = epoll_ctl(epoll_fd, EPOLL_CTL_MOD, task->request.fd, &event);
    if (code != 0 && errno == ENOENT)
        code = epoll_ctl(epoll_fd, EPOLL_CTL_ADD, task->request.fd, &event);
    if (code != 0)
        task_complete(posix, task, -errno);
}

/* Sends, receives or accepts. A listening socket must be ready, because accept4() would block. */
static void socket_execute(struct posix *posix, struct task *task)
{
    const struct io_request *request = &task->request;
    ssize_t result;
    if (request->kind == IO_SEND)
        result = send(request->fd, request->from, request->len, MSG_DONTWAIT | MSG_NOSIGNAL);
    else if (request->kind == IO_RECEIVE)
        result = recv(request->fd, request->to, request->len, MSG_DONTWAIT);
    else
        result = accept4(request->fd, NULL, NULL, SOCK_CLOEXEC);
    if (result < 0 && errno == EAGAIN)
        socket_watch(posix, task);
    else
        task_complete(posix, task, result < 0 ? -errno : (int)result);
}

/* Continues the tasks of an epoll set whose sockets are ready. Returns 0 or -errno. */
static int sockets_continue(struct posix *posix, int epoll_fd)
{
    struct epoll_event events[EVENTS_MAX];
    int count = epoll_wait(epoll_fd, events, EVENTS_MAX, 0);
    if (count < 0)
        return errno == EINTR ? 0 : -errno;
    for (int i = 0; i < count; i++) {
        struct task *task = events[i].data.ptr;
        if (task->request.kind == IO_READABLE)
            task_complete(posix, task, (int)events[i].events); /* poll() uses the same bits */
        else
            socket_execute(posix, task);
    }
    return 0;
}

/* --- One step --------------------------------------------------------------------------------- */

void posix_start(struct posix *posix, struct task *task)
{
    queue_push(&posix->queued, &task->link);
}

static void task_dispatch(struct posix *posix, struct task *task)
{
    switch (task->request.kind) {
    case IO_READ:
        posix_workers_start(posix->readers, task);
        break;
    case IO_OPEN:
    case IO_UNLINK:
    case IO_RENAME:
    case IO_SYNC:
    case IO_ALLOCATE:
    case IO_WRITE:
        posix_workers_start(posix->writers, task);
        break;
    case IO_SEND:
    case IO_RECEIVE:
        socket_execute(posix, task);
        break;
    case IO_ACCEPT:
    case IO_READABLE:
        /* An accept cannot be tried at once, because it would block. */
        socket_watch(posix, task);
        break;
    }
}

int posix_wait(struct posix *posix, uint64_t timeout_ns)
{
    enum { WRITERS, READERS, OUTPUT, INPUT };
    struct pollfd sources[] = {
        [WRITERS] = {.fd = posix_workers_fd(posix->writers), .events = POLLIN},
        [READERS] = {.fd = posix_workers_fd(posix->readers), .events = POLLIN},
        [OUTPUT] = {.fd = posix->output_epoll_fd, .events = POLLIN},
        [INPUT] = {.fd = posix->input_epoll_fd, .events = POLLIN},
    };

    struct queue *link;
    while ((link = queue_pop(&posix->queued)) != NULL)
        task_dispatch(posix, KHO_CONTAINER_OF(link, struct task, link));

    /* A task that has completed at once must not wait for another event before it is reaped. */
    if (!queue_empty(&posix->completed))
        timeout_ns = 0;
    struct timespec timeout = {.tv_sec = (time_t)(timeout_ns / 1000000000u),
                               .tv_nsec = (long)(timeout_ns % 1000000000u)};
    if (ppoll(sources, KHO_COUNT_OF(sources), timeout_ns == UINT64_MAX ? NULL : &timeout, NULL) < 0)
        return errno == EINTR ? 0 : -errno;

    if (sources[WRITERS].revents != 0)
        posix_workers_collect(posix->writers, &posix->completed);
    if (sources[READERS].revents != 0)
        posix_workers_collect(posix->readers, &posix->completed);
    int code = sources[OUTPUT].revents != 0 ? sockets_continue(posix, posix->output_epoll_fd) : 0;
    if (code == 0 && sources[INPUT].revents != 0)
        code = sockets_continue(posix, posix->input_epoll_fd);
    return code;
}

void posix_reap(struct posix *posix)
{
    struct queue *link;
    while ((link = queue_pop(&posix->completed)) != NULL) {
        struct task *task = KHO_CONTAINER_OF(link, struct task, link);
        task->ended(task, task->result);
    }
}
