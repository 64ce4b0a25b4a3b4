/* queue.c: implements <kho/queue.h>. It owns the tags, the line of requests that wait for room, and
 * the completions that have not been taken.
 *
 * kho_queue_submit() reserves room under the lock, copies the request outside it, and hands the job
 * to the client's thread (queue_thread.c). That thread collects all accepted jobs at once, and
 * publishes all jobs that end in one step at once. A busy queue therefore makes only a few system
 * calls per batch, and none per request.
 *
 * A program usually answers a burst of completions with a burst of requests. If the first of them
 * woke the client's thread, the burst would break into many small frames and commits. After it has
 * published a burst, the thread is therefore woken only once as many requests have arrived. A short
 * timer ends that wait if they do not come.
 *
 * A job's cost is the number of bytes that it counts towards inflight_bytes_max. A job has "room"
 * once its cost is reserved. The client has the same limit and never counts more for a job, so it
 * never refuses one with KHO_EBUSY.
 *
 * A request fails at submission if it is invalid, memory is short or the queue is shutting down. A
 * forked child lacks the client's thread and may have inherited the mutex in its locked state, so
 * calls in the child return without using the queue. */
#include <errno.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "client/lib/api/options.h"
#include "client/lib/api/queue_internal.h"
#include "client/lib/io/os.h"

enum {
    EVENTS_MAX = 256,
    SPARE_JOBS_MAX = 4096,
    BUCKET_BITS_MIN = 8,
    BURST_MIN = 32, /* the fewest completions of one step that count as a burst */
    /* The minimum time between two searches for expired jobs, as each visits all waiting jobs. */
    EXPIRY_INTERVAL_MS = 10
};

static bool usable(const struct kho_queue *q)
{
    return q != NULL && q->forks == os_forks();
}

static void lock(struct kho_queue *q)
{
    pthread_mutex_lock(&q->lock);
}

static bool is_ready(const struct kho_queue *q)
{
    return !queue_empty(&q->completed) || !queue_empty(&q->events) || q->closed;
}

/* Releases the lock, and then wakes the threads for which there is new work. A thread that was
 * woken earlier would only block on the lock. */
static void unlock(struct kho_queue *q)
{
    bool wake = q->wake_wanted && !q->wake_written;
    bool ready = is_ready(q) && !q->ready_written;
    q->wake_written |= wake;
    q->ready_written |= ready;
    pthread_mutex_unlock(&q->lock);
    if (wake)
        eventfd_write(q->wake_fd, 1);
    if (ready)
        eventfd_write(q->ready_fd, 1);
}

/* --- Jobs by tag ------------------------------------------------------------------------------ */

/* Returns the pointer that points to the tag's job, or the NULL at the end of the tag's bucket. */
static struct job **table_find(const struct kho_queue *q, uint64_t tag)
{
    KHO_ASSERT(q->buckets != NULL);
    /* Multiplicative hashing spreads both counters and addresses, which are the usual tags. */
    struct job **at = &q->buckets[(tag * UINT64_C(0x9E3779B97F4A7C15)) >> (64 - q->bucket_bits)];
    while (*at != NULL && (*at)->tag != tag)
        at = &(*at)->bucket_next;
    return at;
}

/* Resizes the table to 2^bits buckets. Returns false, with nothing changed, if memory runs out. */
static bool table_resize(struct kho_queue *q, unsigned bits)
{
    struct job **old = q->buckets;
    size_t old_count = old != NULL ? (size_t)1 << q->bucket_bits : 0;
    struct job **buckets = os_allocate_zeroed(&q->heap, sizeof(struct job *) << bits);
    if (buckets == NULL)
        return false;
    q->buckets = buckets;
    q->bucket_bits = bits;
    for (size_t i = 0; i < old_count; i++) {
        for (struct job *job = old[i], *next; job != NULL; job = next) {
            next = job->bucket_next;
            job->bucket_next = NULL;
            *table_find(q, job->tag) = job;
        }
    }
    os_release(&q->heap, old);
    return true;
}

/* Creates a job and, unless `tag` is 0, adds it to the table. Returns NULL if memory runs out. */
static struct job *job_create(struct kho_queue *q, uint64_t tag, int operation)
{
    struct queue *spare = queue_pop(&q->spare);
    struct job *job =
        spare != NULL ? KHO_CONTAINER_OF(spare, struct job, link) : os_allocate(&q->heap, JOB_SIZE);
    if (job == NULL)
        return NULL;
    q->spare_count -= spare != NULL;
    *job = (struct job){.tag = tag, .queue = q, .completion = {.tag = tag, .operation = operation}};
    queue_init(&job->link);
    queue_init(&job->line_link);
    queue_init(&job->cancel_link);
    if (tag == 0)
        return job;
    if (++q->job_count > (size_t)1 << q->bucket_bits)
        (void)table_resize(q, q->bucket_bits + 1); /* a failure only makes lookups slower */
    *table_find(q, tag) = job;
    return job;
}

/* Frees a job, its tag and any completion not yet taken. Its cost must not be in `q->bytes`. */
static void job_destroy(struct kho_queue *q, struct job *job)
{
    if (job->tag != 0) {
        *table_find(q, job->tag) = job->bucket_next;
        q->job_count--;
    }
    queue_remove(&job->link);
    job_release_request(job, &q->heap);
    kho_completions_release(&job->completion, 1);
    if (q->spare_count == SPARE_JOBS_MAX) {
        os_release(&q->heap, job);
        return;
    }
    queue_push_front(&q->spare, &job->link);
    q->spare_count++;
}

/* Makes the job's completion available to the thread that takes it. */
static void job_announce(struct kho_queue *q, struct job *job, enum job_state state)
{
    job->state = state;
    if (job->waiter != NULL)
        pthread_cond_signal(job->waiter);
    if (!job->private && queue_empty(&job->link))
        queue_push(&q->completed, &job->link);
}

static bool job_is_announced(const struct job *job)
{
    return job->state == JOB_OFFERED || job->state == JOB_ENDED;
}

/* Waits for job_announce() on this job, with the lock released. Returns false if the monotonic time
 * `until` passes first. If `until` is NULL, it waits without limit. */
static bool job_await(struct kho_queue *q, struct job *job, const struct timespec *until)
{
    pthread_cond_t announced = PTHREAD_COND_INITIALIZER;
    int error = 0;
    job->waiter = &announced;
    unlock(q); /* unlike the wait below, unlock() also wakes the threads that have new work */
    lock(q);
    while (error == 0 && !job_is_announced(job))
        error = until != NULL ? pthread_cond_clockwait(&announced, &q->lock, CLOCK_MONOTONIC, until)
                              : pthread_cond_wait(&announced, &q->lock);
    job->waiter = NULL;
    pthread_cond_destroy(&announced);
    return job_is_announced(job);
}

/* Moves the job's completion, which job_announce() has made available, to *ret. */
static void job_take(struct kho_queue *q, struct job *job, struct kho_completion *ret)
{
    *ret = job->completion;
    job->completion.memory = NULL;
    if (job->state == JOB_OFFERED) {
        queue_remove(&job->link);
        job->state = JOB_RESERVED;
    } else {
        job_destroy(q, job);
    }
}

/* --- The line --------------------------------------------------------------------------------- */

static bool has_room(const struct kho_queue *q, uint64_t cost)
{
    return q->bytes == 0 || q->bytes + cost <= q->bytes_max;
}

/* Reserves bytes for the waiting jobs in order, while they fit, and notifies their submitters. */
static void line_advance(struct kho_queue *q)
{
    while (!queue_empty(&q->line)) {
        struct job *job = KHO_CONTAINER_OF(q->line.next, struct job, line_link);
        if (!has_room(q, job->cost))
            return;
        q->bytes += job->cost;
        queue_remove(&job->line_link);
        queue_push(&q->reserved, &job->line_link);
        job->completion.status = KHO_EBUSY;
        job_announce(q, job, JOB_OFFERED);
    }
}

/* Ends a job in the list `q->line` or `q->reserved`. The caller must then call line_advance(). */
static void line_leave(struct kho_queue *q, struct job *job, int status)
{
    queue_remove(&job->line_link);
    if (job->state != JOB_IN_LINE)
        q->bytes -= job->cost;
    job->completion.status = status;
    if (job->state == JOB_RESERVED)
        job_destroy(q, job); /* the caller has taken KHO_EBUSY, and expects no other completion */
    else
        job_announce(q, job, JOB_ENDED);
}

/* Ends the jobs in `line` and `reserved` whose deadlines are at or before `until_ns`. */
static void line_expire(struct kho_queue *q, uint64_t until_ns, int status)
{
    struct queue *lists[] = {&q->line, &q->reserved};
    q->expiry_ns = UINT64_MAX;
    for (size_t i = 0; i < KHO_COUNT_OF(lists); i++) {
        QUEUE_FOREACH_SAFE (link, lists[i]) {
            struct job *job = KHO_CONTAINER_OF(link, struct job, line_link);
            if (job->deadline_ns <= until_ns)
                line_leave(q, job, status);
            else
                q->expiry_ns = kho_min(q->expiry_ns, job->deadline_ns);
        }
    }
    line_advance(q);
}

/* Cancels a scan's page requests in `q->line` and `q->reserved`. If one were submitted again after
 * the scan has been closed, it would open a new scan that nobody closes. */
static void line_cancel_scan(struct kho_queue *q, uint64_t scan)
{
    struct queue *lists[] = {&q->line, &q->reserved};
    for (size_t i = 0; i < KHO_COUNT_OF(lists); i++) {
        QUEUE_FOREACH_SAFE (link, lists[i]) {
            struct job *job = KHO_CONTAINER_OF(link, struct job, line_link);
            if (job_has_scan(job->completion.operation) && job->request.scan == scan)
                line_leave(q, job, KHO_ECANCELED);
        }
    }
    line_advance(q);
}

/* Queues a job that does not fit in `bytes_max` yet. Without `block`, returns KHO_QUEUE_WAITING.
 * With `block`, waits until the job fits and returns 0, or frees the job and returns an error. */
static int line_join(struct kho_queue *q, struct job *job, bool block)
{
    job->state = JOB_IN_LINE;
    queue_push(&q->line, &job->line_link);
    if (job->deadline_ns < q->expiry_ns) {
        q->expiry_ns = job->deadline_ns;
        q->wake_wanted = true;
    }
    if (!block)
        return KHO_QUEUE_WAITING;
    job->private = true;
    job_await(q, job, NULL);
    if (job->state == JOB_OFFERED)
        return 0;
    int status = job->completion.status;
    job_destroy(q, job);
    return status;
}

/* --- Submitting ------------------------------------------------------------------------------- */

/* Finds or creates the request's job, and reserves `cost` bytes for it. Returns the same codes as
 * kho_queue_submit(), and sets *ret_job if the result is 0. */
static int submit_admit(struct kho_queue *q, const struct kho_request *request, uint64_t cost,
                        uint64_t deadline_ns, struct job **ret_job)
{
    if (q->shutting_down)
        return KHO_ECLOSED;
    bool private = (request->flags & KHO_REQUEST_PRIVATE) != 0;
    struct job *job = *table_find(q, request->tag);
    if (job != NULL && (job->state != JOB_RESERVED || job->cost != cost))
        return -EEXIST;
    if (job == NULL) {
        job = job_create(q, request->tag, request->operation);
        if (job == NULL)
            return -ENOMEM;
        job->cost = cost;
        job->deadline_ns = deadline_ns;
        job->request.scan = request->scan; /* for line_cancel_scan() */
        job->private = private;
        int status = 0;
        if (cost == 0 || (queue_empty(&q->line) && has_room(q, cost)))
            q->bytes += cost;
        else
            status = line_join(q, job, (request->flags & KHO_REQUEST_BLOCK) != 0);
        if (status != 0)
            return status;
    }
    queue_remove(&job->line_link);
    job->state = JOB_COPYING;
    job->private = private;
    job->completion.operation = request->operation;
    *ret_job = job;
    return 0;
}

static void submit_accept(struct kho_queue *q, struct job *job)
{
    job->state = JOB_ACCEPTED;
    queue_push(&q->accepted, &job->link);
    if (job->cancelled)
        queue_push(&q->cancelled, &job->cancel_link);
    q->burst_expected -= q->burst_expected > 0;
    q->wake_wanted |= q->burst_expected == 0 || job->private;
}

int kho_queue_submit(struct kho_queue *q, const struct kho_request *request)
{
    uint64_t cost;
    struct job *job = NULL;
    if (!usable(q))
        return q != NULL ? KHO_EFORKED : KHO_ECLOSED;
    int status = job_check(request, &cost);
    if (status != 0)
        return status;
    uint64_t ms = request->deadline_ms != 0 ? request->deadline_ms : q->deadline_ms;
    if (request->deadline_ms == 0 && request->operation == KHO_OP_ERASE_GROUPS)
        ms += KHO_ERASE_WAIT_MAX_MS;
    uint64_t deadline_ns = os_now().mono_ns + kho_min(ms, KHO_DEADLINE_MAX_MS) * MS_NS;

    lock(q);
    status = submit_admit(q, request, cost, deadline_ns, &job);
    unlock(q);
    if (status != 0)
        return status;

    status = job_copy_request(job, &q->heap, request);

    lock(q);
    if (status == 0 && q->shutting_down)
        status = KHO_ECLOSED;
    if (status == 0) {
        submit_accept(q, job);
    } else {
        q->bytes -= job->cost;
        job_destroy(q, job);
        line_advance(q);
    }
    unlock(q);
    return status;
}

void kho_queue_cancel(struct kho_queue *q, uint64_t tag)
{
    if (!usable(q))
        return;
    lock(q);
    struct job *job = *table_find(q, tag);
    if (job != NULL && job->state < JOB_COPYING) {
        line_leave(q, job, KHO_ECANCELED);
        line_advance(q);
    } else if (job != NULL && !job->cancelled) {
        job->cancelled = true;
        if (job->state == JOB_ACCEPTED) {
            queue_push(&q->cancelled, &job->cancel_link);
            q->wake_wanted = true;
        }
    }
    unlock(q);
}

void kho_queue_scan_close(struct kho_queue *q, uint64_t scan)
{
    if (!usable(q))
        return;
    lock(q);
    line_cancel_scan(q, scan);
    /* If no job can be created, the scan is freed when the client closes. */
    struct job *job = q->shutting_down ? NULL : job_create(q, 0, JOB_SCAN_CLOSE);
    if (job != NULL) {
        job->request = (struct kho_request){.operation = JOB_SCAN_CLOSE, .scan = scan};
        submit_accept(q, job);
    }
    unlock(q);
}

/* --- The client's thread ---------------------------------------------------------------------- */

void queue_collect_work(struct kho_queue *q, struct queue_work *ret_work)
{
    uint64_t now_ns = os_now().mono_ns;
    eventfd_t count;
    eventfd_read(q->wake_fd, &count);
    queue_init(&ret_work->accepted);
    queue_init(&ret_work->cancelled);
    lock(q);
    if (q->expiry_ns <= now_ns) {
        line_expire(q, now_ns, KHO_EDEADLINE);
        q->expiry_ns = kho_max(q->expiry_ns, now_ns + EXPIRY_INTERVAL_MS * MS_NS);
    }
    queue_append_all(&ret_work->accepted, &q->accepted);
    queue_append_all(&ret_work->cancelled, &q->cancelled);
    ret_work->expiry_ns = q->expiry_ns;
    ret_work->shutting_down = q->shutting_down;
    q->wake_wanted = q->wake_written = false;
    unlock(q);
}

void queue_end_burst(struct kho_queue *q)
{
    lock(q);
    q->burst_expected = 0;
    unlock(q);
}

size_t queue_publish(struct kho_queue *q, struct queue *ended)
{
    struct queue *link;
    size_t count = 0;
    if (queue_empty(ended))
        return 0;
    lock(q);
    while ((link = queue_pop(ended)) != NULL) {
        struct job *job = KHO_CONTAINER_OF(link, struct job, link);
        KHO_ASSERT(job->state == JOB_ACCEPTED && q->bytes >= job->cost);
        queue_remove(&job->cancel_link);
        q->bytes -= job->cost;
        count += !job->private;
        if (job->tag != 0)
            job_announce(q, job, JOB_ENDED);
        else
            job_destroy(q, job);
    }
    bool burst_begins = q->burst_expected == 0 && count >= BURST_MIN;
    if (burst_begins || q->burst_expected > 0)
        q->burst_expected += count;
    line_advance(q);
    unlock(q);
    return burst_begins ? count : 0;
}

static struct job *first_job(const struct queue *list)
{
    return KHO_CONTAINER_OF(list->next, struct job, link);
}

void queue_publish_event(struct kho_queue *q, const struct kho_event *event)
{
    lock(q);
    struct job *job = job_create(q, 0, KHO_OP_EVENT);
    struct kho_event *copy =
        job != NULL ? completion_allocate(&job->completion, &q->heap, sizeof *copy) : NULL;
    if (copy != NULL) {
        *copy = *event;
        job->completion.event = copy;
        job->completion.count = 1;
        job->state = JOB_ENDED;
        queue_push(&q->events, &job->link);
        if (q->event_count == EVENTS_MAX)
            job_destroy(q, first_job(&q->events));
        else
            q->event_count++;
    } else if (job != NULL) {
        job_destroy(q, job);
    }
    unlock(q);
}

void queue_publish_closed(struct kho_queue *q)
{
    lock(q);
    q->closed = true;
    unlock(q);
}

/* --- Taking completions ----------------------------------------------------------------------- */

int kho_queue_fd(struct kho_queue *q)
{
    return usable(q) ? q->ready_fd : KHO_ECLOSED;
}

static int take_available(struct kho_queue *q, struct kho_completion *ret, int capacity)
{
    int count = 0;
    lock(q);
    for (; count < capacity && q->event_count > 0; q->event_count--)
        job_take(q, first_job(&q->events), &ret[count++]);
    while (count < capacity && !queue_empty(&q->completed))
        job_take(q, first_job(&q->completed), &ret[count++]);
    /* The descriptor is written outside the lock, so it can be readable although `ready_written` is
     * false. Reading it whenever nothing remains keeps a poller from spinning. */
    if (!is_ready(q)) {
        eventfd_t written;
        eventfd_read(q->ready_fd, &written);
        q->ready_written = false;
    }
    if (count == 0 && q->closed)
        count = KHO_ECLOSED;
    unlock(q);
    return count;
}

int kho_queue_take(struct kho_queue *q, struct kho_completion *ret_completions, int capacity,
                   int timeout_ms)
{
    if (!usable(q))
        return KHO_ECLOSED;
    if (ret_completions == NULL || capacity < 1)
        return -EINVAL;
    uint64_t until_ns = timeout_ms > 0 ? os_now().mono_ns + (uint64_t)timeout_ms * MS_NS : 0;
    for (;;) {
        int count = take_available(q, ret_completions, capacity);
        if (count != 0 || timeout_ms == 0)
            return count;
        poll(&(struct pollfd){.fd = q->ready_fd, .events = POLLIN}, 1, timeout_ms);
        if (timeout_ms > 0) {
            uint64_t now_ns = os_now().mono_ns;
            timeout_ms = now_ns < until_ns ? (int)((until_ns - now_ns + MS_NS - 1) / MS_NS) : 0;
        }
    }
}

int kho_queue_wait(struct kho_queue *q, uint64_t tag, int timeout_ms,
                   struct kho_completion *ret_completion)
{
    if (!usable(q))
        return KHO_ECLOSED;
    uint64_t until_ns = timeout_ms > 0 ? os_now().mono_ns + (uint64_t)timeout_ms * MS_NS : 0;
    struct timespec until = {.tv_sec = (time_t)(until_ns / (1000 * MS_NS)),
                             .tv_nsec = (long)(until_ns % (1000 * MS_NS))};
    int status = 0;
    lock(q);
    struct job *job = *table_find(q, tag);
    if (ret_completion == NULL || job == NULL || !job->private || job->waiter != NULL ||
        job->state == JOB_RESERVED || job->state == JOB_COPYING)
        status = -EINVAL;
    else if (job_is_announced(job) || job_await(q, job, timeout_ms >= 0 ? &until : NULL))
        job_take(q, job, ret_completion);
    else
        status = -ETIMEDOUT;
    unlock(q);
    return status;
}

/* --- Opening and closing ---------------------------------------------------------------------- */

/* Frees a queue whose thread has ended or never started. */
static void queue_free(struct kho_queue *q)
{
    struct kho_heap heap = q->heap;
    for (size_t i = 0; q->buckets != NULL && i < (size_t)1 << q->bucket_bits; i++)
        while (q->buckets[i] != NULL)
            job_destroy(q, q->buckets[i]);
    while (!queue_empty(&q->events))
        job_destroy(q, first_job(&q->events));
    QUEUE_FOREACH_SAFE (link, &q->spare)
        os_release(&heap, KHO_CONTAINER_OF(link, struct job, link));
    if (q->wake_fd >= 0)
        close(q->wake_fd);
    if (q->ready_fd >= 0)
        close(q->ready_fd);
    pthread_mutex_destroy(&q->lock);
    os_release(&heap, q->buckets);
    os_release(&heap, q);
}

int kho_queue_open(const struct kho_options *options, struct kho_queue **ret_queue)
{
    struct client_options resolved;
    int error = ret_queue != NULL ? options_resolve(options, &resolved) : -EINVAL;
    if (error != 0)
        return error;
    struct kho_queue *q = os_allocate(&resolved.heap, sizeof *q);
    if (q == NULL)
        return -ENOMEM;
    *q = (struct kho_queue){.heap = resolved.heap,
                            .forks = os_forks(),
                            .deadline_ms = resolved.deadline_ms,
                            .bytes_max = resolved.inflight_bytes_max,
                            .lock = PTHREAD_MUTEX_INITIALIZER,
                            .expiry_ns = UINT64_MAX};
    struct queue *lists[] = {&q->line,      &q->reserved, &q->accepted, &q->cancelled,
                             &q->completed, &q->events,   &q->spare};
    for (size_t i = 0; i < KHO_COUNT_OF(lists); i++)
        queue_init(lists[i]);
    q->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    q->ready_fd = q->wake_fd >= 0 ? eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK) : -1;
    if (q->ready_fd < 0)
        error = -errno;
    else
        error = table_resize(q, BUCKET_BITS_MIN) ? queue_thread_start(q, &resolved) : -ENOMEM;
    if (error != 0) {
        queue_free(q);
        return error;
    }
    *ret_queue = q;
    return 0;
}

void kho_queue_shutdown(struct kho_queue *q)
{
    if (!usable(q))
        return;
    lock(q);
    q->shutting_down = q->wake_wanted = true;
    line_expire(q, UINT64_MAX, KHO_ECLOSED);
    unlock(q);
}

void kho_queue_destroy(struct kho_queue *q)
{
    if (!usable(q))
        return;
    kho_queue_shutdown(q);
    queue_thread_join(q);
    queue_free(q);
}
