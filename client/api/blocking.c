/* blocking.c: implements blocking.h with an asynchronous client on a loop in its own thread.
 *
 * A caller's thread queues a job, which lives on its stack, and wakes the loop. The loop's thread
 * starts the call, copies the results into one allocation, and signals the caller. If the limit on
 * bytes in flight is reached, jobs wait in order until there is capacity or their deadlines pass.
 *
 * The results of a write are allocated before the write is sent, so that a stored record is never
 * reported as -ENOMEM. The results of a read are allocated when their size is known.
 *
 * The lock protects the `submitted` queue and a job's `done`, `status` and `results`. Only the
 * loop's thread uses the rest. A forked child has no such thread, so its calls return
 * KHO_ECLOSED. */
#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <unistd.h>
#include <uv.h>

#include <kho/blocking.h>

#include "client/api/options.h"
#include "client/io/os.h"

typedef int (*records_call)(struct kho *client, const char *collection,
                            const struct kho_item *items, size_t count, uint32_t deadline_ms,
                            kho_records_cb cb, void *arg, kho_call_id *ret_call);

enum job_kind {
    JOB_OPEN = 1,
    JOB_RECORDS,
    JOB_LIST,
    JOB_SCAN,
    JOB_SCAN_CLOSE,
    JOB_FLUSH,
    JOB_CREATE,
    JOB_PEER_ERRORS,
    JOB_CLOSE
};

struct job {
    struct queue link;
    enum job_kind kind;
    struct kho_blocking *blocking;
    records_call call;
    const char *collection;
    const struct kho_item *items;
    size_t count;          /* number of items, page size of a listing, or memory limit of a scan */
    struct kho_scan *scan; /* NULL until the scan is opened */
    const struct kho_cursor *from;
    /* For JOB_PEER_ERRORS: the caller's array. The job's `count` is the array's capacity on input,
     * and the number of errors on output. */
    struct kho_peer_error *errors;
    unsigned flags;
    int separator;
    unsigned replicas;
    uint64_t deadline_ns;
    struct results *results;
    size_t capacity; /* bytes allocated after the records of `results` */
    int status;
    bool done;
    pthread_cond_t ended;
};

/* The allocation behind a struct kho_results. The keys and values follow the records. */
struct results {
    struct kho_heap heap;
    struct kho_results visible;
    struct kho_result records[];
};

struct kho_blocking {
    struct kho_heap heap;
    unsigned forks; /* the value of os_forks() when the client was opened */
    uint32_t deadline_ms;
    pthread_t thread;
    uv_loop_t loop;
    uv_async_t wake;
    uv_timer_t deadline_timer; /* fires at the earliest deadline in `waiting` */
    struct kho *client;
    struct queue waiting; /* jobs that wait for capacity; used only by the loop's thread */
    pthread_mutex_t lock;
    struct queue submitted;
    struct job opening;
};

/* --- Results --------------------------------------------------------------------------------- */

static struct results *results_allocate(const struct kho_heap *heap, size_t count, size_t bytes)
{
    size_t size = sizeof(struct results) + count * sizeof(struct kho_result) + bytes;
    struct results *r = os_allocate_zeroed(heap, size);
    if (r == NULL)
        return NULL;
    r->heap = *heap;
    r->visible.count = count;
    r->visible.records = r->records;
    return r;
}

static const void *bytes_copy(uint8_t **at, const uint8_t *end, const void *bytes, size_t len)
{
    void *copy = *at;
    if (bytes == NULL)
        return NULL;
    KHO_ASSERT(len <= (size_t)(end - *at));
    if (len > 0)
        memcpy(copy, bytes, len);
    *at += len;
    return copy;
}

/* Copies the records into `r`, which has `capacity` bytes for their keys and values. */
static void results_fill(struct results *r, const struct kho_result *records, size_t count,
                         size_t capacity)
{
    uint8_t *at = (uint8_t *)(r->records + r->visible.count);
    const uint8_t *end = at + capacity;
    KHO_ASSERT(count == r->visible.count);
    for (size_t i = 0; i < count; i++) {
        struct kho_result *to = &r->records[i];
        *to = records[i];
        to->key = bytes_copy(&at, end, records[i].key, records[i].key_len);
        to->value = bytes_copy(&at, end, records[i].value, records[i].value_len);
    }
}

static size_t results_bytes(const struct kho_result *records, size_t count)
{
    size_t bytes = 0;
    for (size_t i = 0; i < count; i++)
        bytes += records[i].key_len + (records[i].value != NULL ? records[i].value_len : 0);
    return bytes;
}

void kho_results_free(struct kho_results *results)
{
    if (results == NULL)
        return;
    struct results *r = KHO_CONTAINER_OF(results, struct results, visible);
    struct kho_heap heap = r->heap;
    os_release(&heap, r);
}

/* --- The loop's thread ----------------------------------------------------------------------- */

/* Completes a job. The caller's thread may free it as soon as the lock is released, so the job must
 * not be used after this. */
static void job_end(struct job *job, int status)
{
    struct kho_blocking *b = job->blocking;
    pthread_mutex_lock(&b->lock);
    KHO_ASSERT(!job->done);
    job->status = status;
    job->done = true;
    pthread_cond_signal(&job->ended);
    pthread_mutex_unlock(&b->lock);
}

static void on_done(struct kho *client, int status, void *arg)
{
    (void)client;
    job_end(arg, status);
}

static int job_take_results(struct job *job, const struct kho_result *records, size_t count)
{
    if (job->results == NULL) {
        job->capacity = results_bytes(records, count);
        job->results = results_allocate(&job->blocking->heap, count, job->capacity);
    }
    if (job->results == NULL)
        return -ENOMEM;
    results_fill(job->results, records, count, job->capacity);
    return 0;
}

static void on_records(struct kho *client, const struct kho_result *records, size_t count,
                       void *arg)
{
    struct job *job = arg;
    (void)client;
    job_end(job, job_take_results(job, records, count));
}

static void on_list(struct kho *client, int status, const struct kho_result *records, size_t count,
                    const struct kho_cursor *next, int done, void *arg)
{
    struct job *job = arg;
    (void)client;
    if (status == 0)
        status = job_take_results(job, records, count);
    if (status == 0) {
        job->results->visible.next = *next;
        job->results->visible.done = done;
    }
    job_end(job, status);
}

static void on_scan(struct kho *client, int status, const struct kho_result *records, size_t count,
                    int done, void *arg)
{
    on_list(client, status, records, count, &(struct kho_cursor){{0}}, done, arg);
}

static int job_scan(struct job *job, uint32_t deadline_ms)
{
    struct kho *client = job->blocking->client;
    int error =
        job->scan == NULL ? kho_scan_open(client, job->collection, job->count, &job->scan) : 0;
    return error != 0 ? error : kho_scan_next(client, job->scan, deadline_ms, on_scan, job, NULL);
}

static void on_deadline(uv_timer_t *timer);

/* Closes the client and the loop's handles, so that the loop ends. */
static void blocking_close_handles(struct kho_blocking *b)
{
    kho_close(b->client, NULL, NULL);
    uv_close((uv_handle_t *)&b->wake, NULL);
    uv_close((uv_handle_t *)&b->deadline_timer, NULL);
}

static int job_start(struct job *job)
{
    struct kho_blocking *b = job->blocking;
    uint64_t now_ns = os_now().mono_ns;
    if (job->kind != JOB_CLOSE && now_ns >= job->deadline_ns)
        return KHO_EDEADLINE;
    uint32_t left_ms = (uint32_t)((job->deadline_ns - now_ns + 999999) / 1000000);
    switch (job->kind) {
    case JOB_RECORDS:
        return job->call(b->client, job->collection, job->items, job->count, left_ms, on_records,
                         job, NULL);
    case JOB_LIST:
        return kho_list(b->client, job->collection, job->from, job->count, job->flags, left_ms,
                        on_list, job, NULL);
    case JOB_SCAN:
        return job_scan(job, left_ms);
    case JOB_SCAN_CLOSE:
        kho_scan_close(b->client, job->scan);
        job_end(job, 0);
        return 0;
    case JOB_PEER_ERRORS:
        job->count = kho_peer_errors(b->client, job->errors, job->count);
        job_end(job, 0);
        return 0;
    case JOB_FLUSH:
        return kho_flush(b->client, left_ms, on_done, job);
    case JOB_CREATE:
        return kho_collection_create(b->client, job->collection, job->separator, job->replicas,
                                     left_ms, on_done, job);
    default:
        blocking_close_handles(b);
        job_end(job, 0);
        return 0;
    }
}

static void on_capacity(struct kho *client, int status, void *arg);

/* Arranges to resume the waiting jobs when there is capacity or the earliest deadline passes. */
static void blocking_wait(struct kho_blocking *b)
{
    uint64_t first = UINT64_MAX, now_ns = os_now().mono_ns;
    if (queue_empty(&b->waiting)) {
        uv_timer_stop(&b->deadline_timer);
        return;
    }
    QUEUE_FOREACH (link, &b->waiting)
        first = kho_min(first, KHO_CONTAINER_OF(link, struct job, link)->deadline_ns);
    uv_timer_start(&b->deadline_timer, on_deadline,
                   first > now_ns ? (first - now_ns) / 1000000 + 1 : 0, 0);
    kho_on_capacity(b->client, on_capacity, b);
}

/* Starts the waiting jobs in order, until the client has no capacity left. */
static void blocking_start_waiting(struct kho_blocking *b)
{
    struct queue *link;
    while ((link = queue_pop(&b->waiting)) != NULL) {
        struct job *job = KHO_CONTAINER_OF(link, struct job, link);
        int error = job_start(job);
        if (error == KHO_EBUSY) {
            queue_push_front(&b->waiting, link);
            break;
        }
        if (error != 0)
            job_end(job, error);
    }
    blocking_wait(b);
}

static void on_capacity(struct kho *client, int status, void *arg)
{
    (void)client;
    (void)status;
    blocking_start_waiting(arg);
}

static void on_deadline(uv_timer_t *timer)
{
    struct kho_blocking *b = timer->data;
    uint64_t now_ns = os_now().mono_ns;
    QUEUE_FOREACH_SAFE (link, &b->waiting) {
        struct job *job = KHO_CONTAINER_OF(link, struct job, link);
        if (now_ns < job->deadline_ns)
            continue;
        queue_remove(link);
        job_end(job, KHO_EDEADLINE);
    }
    blocking_start_waiting(b);
}

static void on_wake(uv_async_t *wake)
{
    struct kho_blocking *b = wake->data;
    bool idle = queue_empty(&b->waiting);
    pthread_mutex_lock(&b->lock);
    queue_append_all(&b->waiting, &b->submitted);
    pthread_mutex_unlock(&b->lock);
    /* If other jobs are waiting for capacity, new jobs stay queued behind them. */
    if (idle && !queue_empty(&b->waiting))
        blocking_start_waiting(b);
    else
        blocking_wait(b);
}

static void *blocking_run(void *arg)
{
    struct kho_blocking *b = arg;
    uv_run(&b->loop, UV_RUN_DEFAULT);
    return NULL;
}

/* --- The callers' threads -------------------------------------------------------------------- */

static int job_wait(struct job *job)
{
    struct kho_blocking *b = job->blocking;
    pthread_mutex_lock(&b->lock);
    while (!job->done)
        pthread_cond_wait(&job->ended, &b->lock);
    int status = job->status;
    pthread_mutex_unlock(&b->lock);
    return status;
}

static bool usable(const struct kho_blocking *b)
{
    return b != NULL && b->forks == os_forks();
}

/* Submits a job to the loop and waits until it ends. The wake-up is sent under the lock, because
 * the loop may close the `wake` handle as soon as it has seen the last job. */
static int job_run(struct job *job, uint32_t deadline_ms)
{
    struct kho_blocking *b = job->blocking;
    if (!usable(b))
        return KHO_ECLOSED;
    if (deadline_ms == 0)
        deadline_ms = b->deadline_ms;
    job->deadline_ns = os_now().mono_ns + (uint64_t)deadline_ms * 1000000u;
    int error = pthread_cond_init(&job->ended, NULL);
    if (error != 0)
        return -error;
    pthread_mutex_lock(&b->lock);
    queue_push(&b->submitted, &job->link);
    uv_async_send(&b->wake);
    pthread_mutex_unlock(&b->lock);
    int status = job_wait(job);
    pthread_cond_destroy(&job->ended);
    return status;
}

/* Runs a job that produces results. On success, the caller owns *ret_results. On failure, the
 * results are freed. */
static int job_run_for_results(struct job *job, uint32_t deadline_ms,
                               struct kho_results **ret_results)
{
    int error = job_run(job, deadline_ms);
    if (error != 0)
        os_release(&job->blocking->heap, job->results);
    else
        *ret_results = &job->results->visible;
    return error;
}

/* Starts the loop's thread with all signals blocked, so that the program's signal handlers run in
 * the program's own threads. The signals that a crash of this thread raises stay unblocked. */
static int blocking_thread(struct kho_blocking *b)
{
    sigset_t all, before;
    sigfillset(&all);
    sigdelset(&all, SIGSEGV);
    sigdelset(&all, SIGBUS);
    sigdelset(&all, SIGILL);
    sigdelset(&all, SIGFPE);
    sigdelset(&all, SIGABRT);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    int error = pthread_create(&b->thread, NULL, blocking_run, b);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return -error;
}

static void blocking_free(struct kho_blocking *b)
{
    struct kho_heap heap = b->heap;
    pthread_cond_destroy(&b->opening.ended);
    pthread_mutex_destroy(&b->lock);
    os_release(&heap, b);
}

/* Closes the loop and frees the client after a failure that occurred before the thread started. */
static void blocking_abort_open(struct kho_blocking *b)
{
    blocking_close_handles(b);
    uv_run(&b->loop, UV_RUN_DEFAULT);
    uv_loop_close(&b->loop);
    blocking_free(b);
}

static int blocking_start(struct kho_blocking *b, const struct kho_options *options)
{
    int error = uv_loop_init(&b->loop);
    if (error != 0) {
        blocking_free(b);
        return error;
    }
    error = uv_async_init(&b->loop, &b->wake, on_wake);
    if (error != 0) {
        uv_loop_close(&b->loop);
        blocking_free(b);
        return error;
    }
    uv_timer_init(&b->loop, &b->deadline_timer);
    b->wake.data = b->deadline_timer.data = b;
    error = kho_open(&b->loop, options, on_done, &b->opening, &b->client);
    if (error == 0)
        error = blocking_thread(b);
    if (error != 0)
        blocking_abort_open(b);
    return error;
}

int kho_blocking_open(const struct kho_options *options, struct kho_blocking **ret_client)
{
    struct kho_options copy;
    int error = options_copy(options, &copy);
    if (ret_client == NULL || error != 0)
        return -EINVAL;
    struct kho_blocking *b = os_allocate_zeroed(&copy.heap, sizeof *b);
    if (b == NULL)
        return -ENOMEM;
    b->heap = copy.heap;
    b->forks = os_forks();
    b->deadline_ms = copy.deadline_ms;
    b->opening = (struct job){.kind = JOB_OPEN, .blocking = b};
    queue_init(&b->waiting);
    queue_init(&b->submitted);
    pthread_mutex_init(&b->lock, NULL);
    pthread_cond_init(&b->opening.ended, NULL);
    error = blocking_start(b, &copy);
    if (error != 0)
        return error;
    error = job_wait(&b->opening);
    if (error != 0) {
        kho_blocking_close(b);
        return error;
    }
    *ret_client = b;
    return 0;
}

void kho_blocking_close(struct kho_blocking *client)
{
    if (!usable(client))
        return;
    struct job job = {.kind = JOB_CLOSE, .blocking = client};
    job_run(&job, 0);
    pthread_join(client->thread, NULL);
    uv_loop_close(&client->loop);
    blocking_free(client);
}

enum { GENERATED_KEY_SIZE = 16 }; /* the size of a key that append generates */

/* Returns the bytes that the results of a write or stat need for their keys. */
static size_t items_key_bytes(const struct kho_item *items, size_t count)
{
    size_t capacity = 0;
    for (size_t i = 0; i < count; i++)
        capacity += kho_max(items[i].key_len, GENERATED_KEY_SIZE);
    return capacity;
}

static int blocking_records(struct kho_blocking *client, records_call call, const char *collection,
                            const struct kho_item *items, size_t count, uint32_t deadline_ms,
                            struct kho_results **ret_results)
{
    if (!usable(client))
        return KHO_ECLOSED;
    if (collection == NULL || items == NULL || ret_results == NULL || count < 1 || count > 65536)
        return -EINVAL;
    struct job job = {.kind = JOB_RECORDS,
                      .blocking = client,
                      .call = call,
                      .collection = collection,
                      .items = items,
                      .count = count};
    if (call != kho_get) {
        for (size_t i = 0; i < count; i++)
            if (items[i].key_len > 1024)
                return KHO_EKEYSIZE;
        job.capacity = items_key_bytes(items, count);
        job.results = results_allocate(&client->heap, count, job.capacity);
        if (job.results == NULL)
            return -ENOMEM;
    }
    return job_run_for_results(&job, deadline_ms, ret_results);
}

int kho_blocking_put(struct kho_blocking *client, const char *collection,
                     const struct kho_item *items, size_t count, uint32_t deadline_ms,
                     struct kho_results **ret_results)
{
    return blocking_records(client, kho_put, collection, items, count, deadline_ms, ret_results);
}

int kho_blocking_del(struct kho_blocking *client, const char *collection,
                     const struct kho_item *items, size_t count, uint32_t deadline_ms,
                     struct kho_results **ret_results)
{
    return blocking_records(client, kho_del, collection, items, count, deadline_ms, ret_results);
}

int kho_blocking_append(struct kho_blocking *client, const char *collection,
                        const struct kho_item *items, size_t count, uint32_t deadline_ms,
                        struct kho_results **ret_results)
{
    return blocking_records(client, kho_append, collection, items, count, deadline_ms, ret_results);
}

int kho_blocking_get(struct kho_blocking *client, const char *collection,
                     const struct kho_item *items, size_t count, uint32_t deadline_ms,
                     struct kho_results **ret_results)
{
    return blocking_records(client, kho_get, collection, items, count, deadline_ms, ret_results);
}

int kho_blocking_stat(struct kho_blocking *client, const char *collection,
                      const struct kho_item *items, size_t count, uint32_t deadline_ms,
                      struct kho_results **ret_results)
{
    return blocking_records(client, kho_stat, collection, items, count, deadline_ms, ret_results);
}

int kho_blocking_list(struct kho_blocking *client, const char *collection,
                      const struct kho_cursor *from, size_t limit, unsigned flags,
                      uint32_t deadline_ms, struct kho_results **ret_results)
{
    if (!usable(client))
        return KHO_ECLOSED;
    if (collection == NULL || ret_results == NULL)
        return -EINVAL;
    struct job job = {.kind = JOB_LIST,
                      .blocking = client,
                      .collection = collection,
                      .from = from,
                      .count = limit,
                      .flags = flags};
    return job_run_for_results(&job, deadline_ms, ret_results);
}

int kho_blocking_scan(struct kho_blocking *client, const char *collection, size_t memory_max,
                      uint32_t deadline_ms, kho_blocking_scan_cb each, void *arg)
{
    struct job closing = {.kind = JOB_SCAN_CLOSE, .blocking = client};
    int status = 0, done = 0;
    if (!usable(client))
        return KHO_ECLOSED;
    if (collection == NULL || each == NULL)
        return -EINVAL;
    while (status == 0 && done == 0) {
        struct job job = {.kind = JOB_SCAN,
                          .blocking = client,
                          .collection = collection,
                          .count = memory_max,
                          .scan = closing.scan};
        status = job_run(&job, deadline_ms);
        closing.scan = job.scan;
        if (status != 0)
            break;
        const struct kho_results *page = &job.results->visible;
        done = page->done;
        if (page->count > 0)
            status = each(page->records, page->count, arg);
        os_release(&client->heap, job.results);
    }
    /* If closing the scan fails, the scan is freed when the client closes. */
    (void)job_run(&closing, KHO_DEADLINE_MAX_MS);
    return status;
}

size_t kho_blocking_peer_errors(struct kho_blocking *client, struct kho_peer_error *ret_errors,
                                size_t capacity)
{
    struct job job = {
        .kind = JOB_PEER_ERRORS, .blocking = client, .errors = ret_errors, .count = capacity};
    return job_run(&job, 0) == 0 ? job.count : 0;
}

int kho_blocking_flush(struct kho_blocking *client, uint32_t deadline_ms)
{
    struct job job = {.kind = JOB_FLUSH, .blocking = client};
    return job_run(&job, deadline_ms);
}

int kho_blocking_collection_create(struct kho_blocking *client, const char *name, int separator,
                                   unsigned replicas, uint32_t deadline_ms)
{
    struct job job = {.kind = JOB_CREATE,
                      .blocking = client,
                      .collection = name,
                      .separator = separator,
                      .replicas = replicas};
    return job_run(&job, deadline_ms);
}
