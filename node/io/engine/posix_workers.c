/* posix_workers.c: executes requests for files in worker threads.
 *
 * A worker takes the oldest waiting task, makes its one system call, and reports the task only
 * after that call has returned. A durable write therefore completes only when it is on stable
 * storage (R1). Workers never retry a call, because disk.c decides which errors allow that (R4).
 *
 * The pool grows if a task finds no idle worker, so that a slow call does not delay the others. If
 * the pool has THREADS_MAX threads, or no further one can be created, the task waits for one of the
 * existing workers. Idle workers exit, except for the last one, so that the process stays below its
 * limit on threads. */
#include "node/io/engine/posix_workers.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sys/eventfd.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

/* THREADS_MAX covers the 16 commits that a shard may have in flight, and its background work. */
enum { THREADS_MAX = 24, STACK_BYTES = 256 << 10, IDLE_MAX_S = 2 };

struct posix_workers {
    const char *name;
    int event_fd; /* signalled when `completed` gets its first task */
    pthread_cond_t has_work, has_no_threads;
    pthread_mutex_t lock; /* protects the members below */
    struct queue waiting, completed;
    uint32_t unfinished; /* the tasks that wait or are being executed */
    uint32_t thread_count;
    bool stopping;
};

/* Returns the result of the request's system call, which is -1 with errno set after an error. */
static ssize_t request_execute(const struct io_request *request)
{
    switch (request->kind) {
    case IO_OPEN:
        return openat(request->fd, request->name, request->flags, 0600);
    case IO_UNLINK:
        return unlinkat(request->fd, request->name, 0);
    case IO_RENAME:
        return renameat(request->fd, request->name, request->fd, request->target);
    case IO_SYNC:
        return fsync(request->fd);
    case IO_ALLOCATE:
        return fallocate(request->fd, request->flags, (off_t)request->offset, (off_t)request->len);
    case IO_READ:
        return pread(request->fd, request->to, request->len, (off_t)request->offset);
    default:
        KHO_ASSERT(request->kind == IO_WRITE);

        /* Unlike pwrite(), this call takes the flag RWF_DSYNC, which makes a write durable. */
        struct iovec bytes = {.iov_base = (void *)request->from, .iov_len = request->len};
        return pwritev2(request->fd, &bytes, 1, (off_t)request->offset, request->flags);
    }
}

/* Waits on `has_work`; the caller holds the lock. Returns false if this worker should exit. */
static bool worker_idle(struct posix_workers *workers)
{
    if (workers->thread_count == 1) {
        pthread_cond_wait(&workers->has_work, &workers->lock);
        return true;
    }
    struct timespec deadline;
    clock_gettime(CLOCK_MONOTONIC, &deadline);
    deadline.tv_sec += IDLE_MAX_S;
    int error =
        pthread_cond_clockwait(&workers->has_work, &workers->lock, CLOCK_MONOTONIC, &deadline);
    return error != ETIMEDOUT || workers->thread_count == 1;
}

/* Waits for the next task. After NULL, the worker must exit without accessing `workers` again. */
static struct task *task_take(struct posix_workers *workers)
{
    bool needed = true;
    pthread_mutex_lock(&workers->lock);
    while (needed && queue_empty(&workers->waiting) && !workers->stopping)
        needed = worker_idle(workers);
    struct queue *link = workers->stopping ? NULL : queue_pop(&workers->waiting);
    if (link == NULL && --workers->thread_count == 0)
        pthread_cond_signal(&workers->has_no_threads);
    pthread_mutex_unlock(&workers->lock);
    return link != NULL ? KHO_CONTAINER_OF(link, struct task, link) : NULL;
}

static void task_complete(struct posix_workers *workers, struct task *task, int result)
{
    task->result = result;
    pthread_mutex_lock(&workers->lock);
    bool is_first = queue_empty(&workers->completed);
    queue_push(&workers->completed, &task->link);
    KHO_ASSERT(workers->unfinished > 0);
    workers->unfinished--;
    pthread_mutex_unlock(&workers->lock);
    if (is_first)
        eventfd_write(workers->event_fd, 1);
}

static void *worker_run(void *argument)
{
    struct posix_workers *workers = argument;
    struct task *task;
    pthread_setname_np(pthread_self(), workers->name);
    while ((task = task_take(workers)) != NULL) {
        ssize_t result = request_execute(&task->request);
        task_complete(workers, task, result < 0 ? -errno : (int)result);
    }
    return NULL;
}

/* Starts one more thread, which inherits the caller's signal mask. Returns 0 or -errno. */
static int worker_add(struct posix_workers *workers)
{
    pthread_t thread;
    pthread_attr_t attributes;
    pthread_attr_init(&attributes);
    pthread_attr_setstacksize(&attributes, STACK_BYTES);
    pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);

    pthread_mutex_lock(&workers->lock);
    int error = pthread_create(&thread, &attributes, worker_run, workers);
    if (error == 0)
        workers->thread_count++;
    pthread_mutex_unlock(&workers->lock);
    pthread_attr_destroy(&attributes);
    return -error;
}

int posix_workers_create(const char *name, struct posix_workers **ret_workers)
{
    struct posix_workers *workers = calloc(1, sizeof *workers);
    if (workers == NULL)
        return -ENOMEM;

    workers->name = name;
    pthread_mutex_init(&workers->lock, NULL);
    pthread_cond_init(&workers->has_work, NULL);
    pthread_cond_init(&workers->has_no_threads, NULL);
    queue_init(&workers->waiting);
    queue_init(&workers->completed);

    /* With one thread from the start, every task is executed even if the pool cannot grow. */
    workers->event_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    int code = workers->event_fd < 0 ? -errno : worker_add(workers);
    if (code == 0)
        *ret_workers = workers;
    else
        posix_workers_destroy(workers);
    return code;
}

void posix_workers_destroy(struct posix_workers *workers)
{
    if (workers == NULL)
        return;

    pthread_mutex_lock(&workers->lock);
    workers->stopping = true;
    pthread_cond_broadcast(&workers->has_work);
    while (workers->thread_count > 0)
        pthread_cond_wait(&workers->has_no_threads, &workers->lock);
    pthread_mutex_unlock(&workers->lock);

    if (workers->event_fd >= 0)
        close(workers->event_fd);
    pthread_cond_destroy(&workers->has_work);
    pthread_cond_destroy(&workers->has_no_threads);
    pthread_mutex_destroy(&workers->lock);
    free(workers);
}

void posix_workers_start(struct posix_workers *workers, struct task *task)
{
    pthread_mutex_lock(&workers->lock);
    queue_push(&workers->waiting, &task->link);
    workers->unfinished++;
    bool grow = workers->thread_count < kho_min(workers->unfinished, THREADS_MAX);
    pthread_mutex_unlock(&workers->lock);
    pthread_cond_signal(&workers->has_work);
    if (grow)
        (void)worker_add(workers);
}

int posix_workers_fd(const struct posix_workers *workers)
{
    return workers->event_fd;
}

void posix_workers_collect(struct posix_workers *workers, struct queue *completed)
{
    eventfd_t signals;
    /* Reset the descriptor first, so that the signal for a later task is not lost. */
    eventfd_read(workers->event_fd, &signals);
    pthread_mutex_lock(&workers->lock);
    queue_append_all(completed, &workers->completed);
    pthread_mutex_unlock(&workers->lock);
}
