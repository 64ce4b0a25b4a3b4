/* baseline_disk.c: issues raw reads and writes on a separate io_uring.
 *
 * A run keeps `depth` requests in flight, each with its own buffer, and resubmits each one as soon
 * as it completes. Some kernels count registered buffers against RLIMIT_MEMLOCK, so plain buffers
 * are used if registration fails. A failed or short request ends the run. */
#include "bench/engine/baseline_disk.h"

#include <errno.h>
#include <fcntl.h>
#include <liburing.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <internal/base/quantities.h>

#include "bench/util/histogram.h"
#include "bench/util/message.h"

enum { DEPTH_MAX = 256 };

struct baseline {
    int fd;
    uint64_t size; /* in bytes; a multiple of 1 MiB */
    struct histogram latency;
};

struct request {
    uint8_t *buffer;
    uint64_t began_ns;
};

struct run {
    struct baseline *baseline;
    const struct baseline_plan *plan;
    struct io_uring ring;
    struct kho_random random;
    struct request requests[DEPTH_MAX];
    uint8_t *memory;
    bool registered;
    uint64_t offset; /* offset of the next sequential request */
};

static int report_error(const char *what, int error)
{
    return fail("%s: %s", what, strerror(error));
}

/* --- Files ------------------------------------------------------------------------------------ */

static int file_fill(int fd, uint64_t bytes, uint64_t seed)
{
    uint8_t *memory = aligned_alloc(BASELINE_ALIGNMENT, MIB);
    struct kho_random random;
    int error = memory == NULL ? ENOMEM : 0;
    kho_random_init(&random, seed);
    for (size_t i = 0; error == 0 && i < MIB; i += sizeof(uint64_t))
        kho_store64(memory + i, kho_random_next(&random));
    for (uint64_t at = 0; error == 0 && at < bytes; at += MIB) {
        kho_store64(memory, at);
        ssize_t n = pwrite(fd, memory, MIB, (off_t)at);
        error = n == MIB ? 0 : n < 0 ? errno : EIO;
    }
    if (error == 0 && fsync(fd) != 0)
        error = errno;
    free(memory);
    return error;
}

int baseline_create(const char *path, uint64_t bytes, struct baseline **ret_baseline)
{
    struct baseline *baseline = calloc(1, sizeof *baseline);
    if (baseline == NULL)
        return report_error(path, ENOMEM);
    bytes -= bytes % MIB;
    int fd = open(path, O_RDWR | O_CREAT | O_TRUNC | O_DIRECT | O_CLOEXEC, 0600);
    int error = fd < 0 ? errno : posix_fallocate(fd, 0, (off_t)bytes);
    baseline->fd = fd;
    baseline->size = bytes;
    if (error == 0)
        error = file_fill(fd, bytes, 1);
    if (error != 0) {
        baseline_close(baseline);
        return report_error(path, error);
    }
    *ret_baseline = baseline;
    return 0;
}

void baseline_close(struct baseline *baseline)
{
    if (baseline != NULL && baseline->fd >= 0)
        close(baseline->fd);
    free(baseline);
}

/* --- Running a plan --------------------------------------------------------------------------- */

static int run_init(struct run *run)
{
    const struct baseline_plan *plan = run->plan;
    struct iovec iovecs[DEPTH_MAX];
    struct io_uring_params params = {0};
#ifdef IORING_SETUP_DEFER_TASKRUN /* defined since liburing 2.3 */
    params.flags = IORING_SETUP_SINGLE_ISSUER | IORING_SETUP_DEFER_TASKRUN;
#endif
    kho_random_init(&run->random, plan->seed);

    /* An older kernel refuses the flags, so try again without them. */
    int error = -io_uring_queue_init_params(DEPTH_MAX, &run->ring, &params);
    if (error == EINVAL) {
        params = (struct io_uring_params){0};
        error = -io_uring_queue_init_params(DEPTH_MAX, &run->ring, &params);
    }
    if (error != 0)
        return error;

    run->memory = aligned_alloc(BASELINE_ALIGNMENT, (size_t)plan->depth * plan->bytes);
    if (run->memory == NULL)
        error = ENOMEM;
    for (uint32_t i = 0; error == 0 && i < plan->depth; i++) {
        uint8_t *buffer = run->memory + (size_t)i * plan->bytes;
        run->requests[i].buffer = buffer;
        iovecs[i] = (struct iovec){.iov_base = buffer, .iov_len = plan->bytes};
        for (size_t k = 0; k < plan->bytes; k += sizeof(uint64_t))
            kho_store64(buffer + k, kho_random_next(&run->random));
    }

    if (error == 0) {
        run->registered = io_uring_register_buffers(&run->ring, iovecs, plan->depth) == 0;
        error = -io_uring_register_files(&run->ring, &run->baseline->fd, 1);
    }

    if (error != 0) {
        io_uring_queue_exit(&run->ring);
        free(run->memory);
    }
    return error;
}

/* Returns the offset of the next request. baseline_run() has checked that the file is at least one
 * request long. */
static uint64_t offset_choose(struct run *run)
{
    uint64_t bytes = run->plan->bytes, last = run->baseline->size - bytes;
    if (run->plan->random)
        return kho_random_below(&run->random, last / BASELINE_ALIGNMENT + 1) * BASELINE_ALIGNMENT;
    if (run->offset > last)
        run->offset = 0;
    run->offset += bytes;
    return run->offset - bytes;
}

/* Queues a request. */
static void request_begin(struct run *run, struct request *request)
{
    uint32_t bytes = run->plan->bytes;
    int index = (int)(request - run->requests);
    const int file = 0; /* index among the registered files */
    uint64_t offset = offset_choose(run);
    struct io_uring_sqe *sqe = io_uring_get_sqe(&run->ring);
    KHO_ASSERT(sqe != NULL);
    if (run->plan->write && run->registered)
        io_uring_prep_write_fixed(sqe, file, request->buffer, bytes, offset, index);
    else if (run->plan->write)
        io_uring_prep_write(sqe, file, request->buffer, bytes, offset);
    else if (run->registered)
        io_uring_prep_read_fixed(sqe, file, request->buffer, bytes, offset, index);
    else
        io_uring_prep_read(sqe, file, request->buffer, bytes, offset);
    if (run->plan->write)
        sqe->rw_flags = RWF_DSYNC;
    io_uring_sqe_set_flags(sqe, IOSQE_FIXED_FILE);
    io_uring_sqe_set_data(sqe, request);
    request->began_ns = clock_ns();
}

/* Processes all completions, and resubmits the requests until `end_ns`. Returns 0 or a positive
 * errno. */
static int run_reap(struct run *run, uint64_t end_ns, uint32_t *in_flight)
{
    struct io_uring_cqe *cqe;
    while (io_uring_peek_cqe(&run->ring, &cqe) == 0) {
        struct request *request = io_uring_cqe_get_data(cqe);
        int result = cqe->res;
        uint64_t now_ns = clock_ns();
        io_uring_cqe_seen(&run->ring, cqe);
        (*in_flight)--;
        if (result != (int)run->plan->bytes)
            return result < 0 ? -result : EIO;
        histogram_add(&run->baseline->latency, now_ns - request->began_ns, 1);
        if (now_ns < end_ns) {
            request_begin(run, request);
            (*in_flight)++;
        }
    }
    return 0;
}

int baseline_run(struct baseline *baseline, const struct baseline_plan *plan,
                 struct baseline_figures *ret_figures)
{
    struct run run = {.baseline = baseline, .plan = plan};
    uint32_t in_flight = 0;
    KHO_ASSERT(plan->depth >= 1 && plan->depth <= DEPTH_MAX);
    if (baseline->size < plan->bytes)
        return report_error("the baseline file is smaller than one I/O request", EINVAL);

    int error = run_init(&run);
    if (error != 0)
        return report_error("cannot set up io_uring for the baseline", error);

    histogram_clear(&baseline->latency);
    uint64_t began_ns = clock_ns(), end_ns = began_ns + (uint64_t)(plan->seconds * 1e9);
    for (; in_flight < plan->depth; in_flight++)
        request_begin(&run, &run.requests[in_flight]);
    while (error == 0 && in_flight > 0) {
        int submitted = io_uring_submit_and_wait(&run.ring, 1);
        error =
            submitted < 0 && submitted != -EINTR ? -submitted : run_reap(&run, end_ns, &in_flight);
    }

    *ret_figures =
        (struct baseline_figures){.requests = baseline->latency.count,
                                  .seconds = (double)(clock_ns() - began_ns) / 1e9,
                                  .p50_ns = histogram_percentile(&baseline->latency, 50)};

    /* After an error, wait for the requests still in flight, because they use the buffers. */
    struct io_uring_cqe *cqe;
    for (in_flight -= io_uring_sq_ready(&run.ring); in_flight > 0; in_flight--) {
        while (io_uring_wait_cqe(&run.ring, &cqe) == -EINTR)
            continue;
        io_uring_cq_advance(&run.ring, 1);
    }

    io_uring_queue_exit(&run.ring);
    free(run.memory);
    return error == 0 ? 0 : report_error("a read or write of the baseline file failed", error);
}
