/* uring.c: creates the ring and prepares its requests. No other file uses liburing.
 *
 * Creation first tries all flags that benefit a single thread which submits and reaps once per
 * step: SINGLE_ISSUER and DEFER_TASKRUN (Linux 6.1), COOP_TASKRUN and TASKRUN_FLAG (5.19). It
 * retries with fewer flags while the kernel returns EINVAL. The ring is restricted to a short list
 * of operations. A full submission queue is submitted early. The completion queue is sized for all
 * requests in flight, up to COMPLETIONS_MAX.
 *
 * wait_policy.h decides whether a wait polls, sleeps or coalesces completions.
 *
 * Linux counts a thread that sleeps in io_uring as waiting for a disk (iowait), even if it waits
 * only for sockets. Since Linux 6.15, a sleep can opt out of that, which it does here unless a
 * request for a file is in flight.
 *
 * If the kernel refuses io_uring, the error names the cause and its remedy: the sysctl
 * kernel.io_uring_disabled, a seccomp filter (as in containers), or an old kernel. A ring that
 * fails later cannot be repaired: the node exits as in a crash, and recovers at its next start. */
#include "node/io/engine/uring.h"

#include <errno.h>
#include <fcntl.h>
#include <liburing.h>
#include <poll.h>
#include <sched.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include <internal/base/clock.h>

#include "node/io/engine/wait_policy.h"

/* liburing 2.3 introduced this flag and the calls that it needs. With an older version, the ring
 * has no optional features. The kernel then posts completions without being entered. */
#ifdef IORING_SETUP_DEFER_TASKRUN
#define HAS_LIBURING_2_3
#endif

/* The running kernel may have these, although liburing's headers are older. */
#ifndef IORING_FEAT_NO_IOWAIT
#define IORING_FEAT_NO_IOWAIT (1U << 17)
#endif
#ifndef IORING_ENTER_NO_IOWAIT
#define IORING_ENTER_NO_IOWAIT (1U << 7)
#endif

struct uring {
    struct io_uring ring;
    uint32_t file_requests; /* the requests for files that are queued or in flight */
    char description[128];
    struct io_area areas[IO_AREAS_MAX]; /* the registered buffers, sorted by address */
    uint32_t area_count;
    struct wait_policy policy;
};

enum { SUBMISSIONS = 1024, COMPLETIONS_MAX = 65536 };

/* --- Creating --------------------------------------------------------------------------------- */

/* Returns kernel.io_uring_disabled (0 to 2), or -1 if the kernel lacks it (before Linux 6.6). */
static int sysctl_disabled(void)
{
    FILE *file = fopen("/proc/sys/kernel/io_uring_disabled", "re");
    if (file == NULL)
        return -1;
    int digit = fgetc(file);
    fclose(file);
    return digit >= '0' && digit <= '9' ? digit - '0' : -1;
}

/* Describes an error of the setup. Returns true if it means that io_uring is not allowed. */
static bool refusal_explain(int code, char *error)
{
    int disabled = sysctl_disabled();
    if (code == -ENOSYS) {
        snprintf(error, URING_ERROR_MAX,
                 "a seccomp filter hides io_uring, or the kernel lacks it: in a container, allow "
                 "io_uring_setup, io_uring_enter and io_uring_register; elsewhere, use Linux 5.15 "
                 "or newer");
    } else if (code == -EPERM && disabled > 0) {
        snprintf(error, URING_ERROR_MAX, "io_uring is disabled (kernel.io_uring_disabled = %d): %s",
                 disabled,
                 disabled == 1 ? "add the user that runs kho-node to the group in "
                                 "kernel.io_uring_group, or set the "
                                 "sysctl to 0"
                               : "set it to 0 with sysctl -w kernel.io_uring_disabled=0");
    } else if (code == -EPERM || code == -EACCES) {
        snprintf(
            error, URING_ERROR_MAX,
            "io_uring is refused (%s) although kernel.io_uring_disabled allows it: a seccomp or "
            "security policy filters it, as containers do by default; allow io_uring_setup, "
            "io_uring_enter and io_uring_register",
            strerror(-code));
    } else {
        snprintf(error, URING_ERROR_MAX, "io_uring cannot be set up: %s%s", strerror(-code),
                 code == -ENOMEM ? "; raise RLIMIT_MEMLOCK (ulimit -l)" : "");
        return false;
    }
    return true;
}

/* Calls io_uring_register(2) directly. liburing 2.3 declares wrappers for restricting and enabling
 * a ring, but its shared library lacks them. */
static int ring_register(const struct io_uring *ring, unsigned what, const void *list, size_t count)
{
    long code = syscall(SYS_io_uring_register, ring->ring_fd, what, list, (unsigned)count);
    return code < 0 ? -errno : 0;
}

/* Restricts the ring to the operations listed here and to buffer registration, which limits what an
 * attacker could do with it. The ring was created disabled for this purpose. The thread that will
 * use it enables it here. */
static int ring_enable(struct io_uring *ring)
{
    static const uint8_t operations[] = {
        IORING_OP_OPENAT,     IORING_OP_UNLINKAT, IORING_OP_RENAMEAT, IORING_OP_FSYNC,
        IORING_OP_FALLOCATE,  IORING_OP_READ,     IORING_OP_WRITE,    IORING_OP_ACCEPT,
        IORING_OP_RECV,       IORING_OP_SEND,     IORING_OP_POLL_ADD, IORING_OP_READ_FIXED,
        IORING_OP_WRITE_FIXED};
    struct io_uring_restriction list[KHO_COUNT_OF(operations) + 2];
    size_t count = 0;

    for (size_t i = 0; i < KHO_COUNT_OF(operations); i++)
        list[count++] = (struct io_uring_restriction){.opcode = IORING_RESTRICTION_SQE_OP,
                                                      .sqe_op = operations[i]};
    list[count++] = (struct io_uring_restriction){.opcode = IORING_RESTRICTION_REGISTER_OP,
                                                  .register_op = IORING_REGISTER_BUFFERS};

#ifdef HAS_LIBURING_2_3
    /* In a multithreaded process, each lookup of the ring's descriptor costs atomic operations.
     * Registering it avoids them, and io_uring_queue_exit() must be allowed to undo that. Before
     * Linux 5.18, the registration fails, and the kernel would reject a list that mentions it. */
    if (io_uring_register_ring_fd(ring) > 0)
        list[count++] = (struct io_uring_restriction){.opcode = IORING_RESTRICTION_REGISTER_OP,
                                                      .register_op = IORING_UNREGISTER_RING_FDS};
#endif

    int code = ring_register(ring, IORING_REGISTER_RESTRICTIONS, list, count);
    if (code == 0)
        code = ring_register(ring, IORING_REGISTER_ENABLE_RINGS, NULL, 0);

    /* A seccomp filter may allow the setup, and still refuse the call that uses the ring. */
    if (code == 0 && syscall(SYS_io_uring_enter, ring->ring_fd, 0, 0, 0, NULL, (size_t)0) < 0)
        code = -errno;
    return code;
}

/* Creates a disabled ring with the best flags that the kernel accepts. Returns 0 or -errno. */
static int ring_init(struct uring *uring, uint32_t tasks_max)
{
    static const struct {
        unsigned flags;
        const char *text;
    } attempts[] = {
#ifdef HAS_LIBURING_2_3
        {IORING_SETUP_SINGLE_ISSUER | IORING_SETUP_DEFER_TASKRUN | IORING_SETUP_COOP_TASKRUN |
             IORING_SETUP_TASKRUN_FLAG,
         "single issuer, deferred task work"},
        {IORING_SETUP_SINGLE_ISSUER | IORING_SETUP_COOP_TASKRUN | IORING_SETUP_TASKRUN_FLAG,
         "single issuer, cooperative task work"},
        {IORING_SETUP_COOP_TASKRUN | IORING_SETUP_TASKRUN_FLAG, "cooperative task work"},
#endif
        {0, "no optional features"},
    };

    /* An older kernel answers a flag that it does not know with EINVAL. */
    for (size_t i = 0; i < KHO_COUNT_OF(attempts); i++) {
        struct io_uring_params params = {
            .flags = attempts[i].flags | IORING_SETUP_CQSIZE | IORING_SETUP_CLAMP |
                     IORING_SETUP_R_DISABLED,
            .cq_entries = (unsigned)kho_min(kho_max(tasks_max, SUBMISSIONS), COMPLETIONS_MAX)};
        int code = io_uring_queue_init_params(SUBMISSIONS, &uring->ring, &params);
        if (code == -EINVAL)
            continue;

        snprintf(uring->description, sizeof uring->description,
                 "uring (%s, %u submission and %u completion entries)", attempts[i].text,
                 params.sq_entries, params.cq_entries);
        return code;
    }
    return -ENOSYS; /* Kernels before 5.10 lack IORING_SETUP_R_DISABLED. */
}

/* Creates and enables the ring. Returns 0, or -errno and leaves no ring. */
static int ring_open(struct uring *uring, uint32_t tasks_max)
{
    int code = ring_init(uring, tasks_max);
    if (code != 0)
        return code;

    /* Kernels before 5.11 cannot wait with a timeout. */
    const unsigned needed = IORING_FEAT_EXT_ARG | IORING_FEAT_NODROP;
    code = (uring->ring.features & needed) == needed ? ring_enable(&uring->ring) : -ENOSYS;
    if (code != 0)
        io_uring_queue_exit(&uring->ring);
    return code;
}

int uring_create(uint32_t tasks_max, uint64_t busy_poll_ns, struct uring **ret_uring, char *error)
{
    struct uring *uring = calloc(1, sizeof *uring);
    int code = uring != NULL ? ring_open(uring, tasks_max) : -ENOMEM;
    if (code != 0) {
        free(uring);
        return refusal_explain(code, error) ? -ENOSYS : code;
    }

    wait_policy_init(&uring->policy, busy_poll_ns);
    *ret_uring = uring;
    return 0;
}

void uring_destroy(struct uring *uring)
{
    if (uring == NULL)
        return;
    io_uring_queue_exit(&uring->ring);
    free(uring);
}

const char *uring_description(const struct uring *uring)
{
    return uring->description;
}

bool uring_idles_in_iowait(const struct uring *uring)
{
    return (uring->ring.features & IORING_FEAT_NO_IOWAIT) == 0;
}

/* --- Registered buffers ----------------------------------------------------------------------- */

static int area_order(const void *a, const void *b)
{
    const struct io_area *left = a, *right = b;
    uintptr_t l = (uintptr_t)left->memory, r = (uintptr_t)right->memory;
    return (l > r) - (l < r);
}

int uring_register(struct uring *uring, struct io_area *areas, uint32_t count)
{
    struct iovec vectors[IO_AREAS_MAX];
    KHO_ASSERT(uring->area_count == 0 && count <= IO_AREAS_MAX);
    qsort(areas, count, sizeof *areas, area_order);
    for (uint32_t i = 0; i < count; i++)
        vectors[i] = (struct iovec){.iov_base = areas[i].memory, .iov_len = areas[i].bytes};
    int code = io_uring_register_buffers(&uring->ring, vectors, count);
    if (code < 0)
        return code;
    memcpy(uring->areas, areas, count * sizeof *areas);
    uring->area_count = count;
    return 0;
}

/* Returns the index of the registered buffer that contains the bytes, or -1. */
static int area_of(const struct uring *uring, const uint8_t *bytes, uint32_t len)
{
    uint32_t low = 0, high = uring->area_count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if ((uintptr_t)uring->areas[middle].memory <= (uintptr_t)bytes)
            low = middle + 1;
        else
            high = middle;
    }

    if (low == 0)
        return -1;
    const struct io_area *area = &uring->areas[low - 1];
    size_t at = (size_t)((uintptr_t)bytes - (uintptr_t)area->memory);
    return at < area->bytes && len <= area->bytes - at ? (int)low - 1 : -1;
}

/* --- Waiting for completions ------------------------------------------------------------------ */

#ifdef HAS_LIBURING_2_3
/* Returns true if a completion is ready, or will be ready after the next entry into the kernel. */
static bool has_completions(const struct uring *uring)
{
    const struct io_uring *ring = &uring->ring;
    return io_uring_cq_ready(ring) > 0 ||
           (IO_URING_READ_ONCE(*ring->sq.kflags) & IORING_SQ_TASKRUN) != 0;
}

/* With IORING_SETUP_DEFER_TASKRUN, the kernel posts completions only when it is entered with
 * IORING_ENTER_GETEVENTS, so submitting alone is not enough. */
static int submit_and_collect(struct uring *uring)
{
    return io_uring_submit_and_get_events(&uring->ring);
}

static int submit_and_sleep(struct uring *uring, struct __kernel_timespec *timeout)
{
    struct io_uring_cqe *cqe;
    return io_uring_submit_and_wait_timeout(&uring->ring, &cqe, 1, timeout, NULL);
}
#else
static bool has_completions(const struct uring *uring)
{
    return io_uring_cq_ready(&uring->ring) > 0;
}

static int submit_and_collect(struct uring *uring)
{
    return io_uring_submit(&uring->ring);
}

static int submit_and_sleep(struct uring *uring, struct __kernel_timespec *timeout)
{
    struct io_uring_cqe *cqe;
    int code = io_uring_submit(&uring->ring);
    return code < 0 ? code : io_uring_wait_cqe_timeout(&uring->ring, &cqe, timeout);
}
#endif

/* Submits, and returns if something has completed. Otherwise it sleeps until there are that many
 * `completions`. If the kernel allows, the sleep does not count as iowait. Older versions of
 * liburing cannot pass that flag, so the sleep is a system call of its own. A busy shard rarely
 * needs both calls, because its sends complete at once. */
static int submit_and_idle(struct uring *uring, uint32_t completions,
                           struct __kernel_timespec *timeout)
{
    if (io_uring_sq_ready(&uring->ring) > 0) {
        int code = submit_and_collect(uring);
        if (code < 0 || io_uring_cq_ready(&uring->ring) > 0 || io_uring_sq_ready(&uring->ring) > 0)
            return code;
    }

    struct io_uring_getevents_arg wait = {.ts = (uintptr_t)timeout};
    unsigned flags = IORING_ENTER_GETEVENTS | IORING_ENTER_EXT_ARG;
    if (!uring_idles_in_iowait(uring))
        flags |= IORING_ENTER_NO_IOWAIT;

    long code =
        syscall(SYS_io_uring_enter, uring->ring.ring_fd, 0, completions, flags, &wait, sizeof wait);
    return code < 0 ? -errno : 0;
}

/* Submits, and then polls for a completion for up to `limit_ns`. Returns false if nothing has
 * completed; the caller must then sleep. Otherwise *ret_code has the result, which is negative if
 * an io_uring call failed. */
static bool busy_poll(struct uring *uring, uint64_t limit_ns, int *ret_code)
{
    *ret_code = io_uring_submit(&uring->ring);
    if (*ret_code < 0)
        return true;

    uint64_t now = clock_ns(), end = now + limit_ns;
    bool found = has_completions(uring);
    while (!found && now < end) {
        uint64_t yielded = now;
        sched_yield();
        found = has_completions(uring);
        now = clock_ns();
        wait_policy_note_yield(&uring->policy, yielded, now);
    }

    wait_policy_note_poll(&uring->policy, found, end, now);
    if (found)
        *ret_code = submit_and_collect(uring);
    return found;
}

static struct __kernel_timespec timespec_of(uint64_t time_ns)
{
    return (struct __kernel_timespec){.tv_sec = (long long)(time_ns / 1000000000u),
                                      .tv_nsec = (long long)(time_ns % 1000000000u)};
}

static int sleep_until_completion(struct uring *uring, uint64_t timeout_ns)
{
    struct __kernel_timespec timeout = timespec_of(timeout_ns);
    struct __kernel_timespec *limit = timeout_ns == UINT64_MAX ? NULL : &timeout;
    bool is_iowait = uring->file_requests > 0 || uring_idles_in_iowait(uring);

    uint64_t begun = clock_ns();
    int code = is_iowait ? submit_and_sleep(uring, limit) : submit_and_idle(uring, 1, limit);
    wait_policy_note_sleep(&uring->policy, clock_ns() - begun);
    return code;
}

static int wait_as_planned(struct uring *uring, uint64_t timeout_ns)
{
    struct wait_plan plan = wait_policy_plan(&uring->policy, uring->file_requests > 0, clock_ns());
    uint64_t limit_ns = kho_min(timeout_ns, plan.limit_ns);

    if (plan.kind == WAIT_COALESCE) {
        struct __kernel_timespec limit = timespec_of(limit_ns);
        return submit_and_idle(uring, plan.completions, &limit);
    }

    int code;
    if (plan.kind == WAIT_POLL && busy_poll(uring, limit_ns, &code))
        return code;
    return sleep_until_completion(uring, timeout_ns);
}

int uring_wait(struct uring *uring, uint64_t timeout_ns)
{
    int code = timeout_ns == 0 ? submit_and_collect(uring) : wait_as_planned(uring, timeout_ns);

    /* EAGAIN and EBUSY mean that the kernel is temporarily short of resources. The remaining
     * requests stay queued and are submitted in the next step. */
    if (code >= 0 || code == -ETIME || code == -EINTR || code == -EAGAIN || code == -EBUSY)
        return 0;
    return code;
}

static bool is_for_file(const struct io_request *request)
{
    return request->kind != IO_SEND && request->kind != IO_RECEIVE && request->kind != IO_ACCEPT &&
           request->kind != IO_READABLE;
}

void uring_reap(struct uring *uring)
{
    struct io_uring_cqe *cqe;
    /* Reap only what is ready now. Tasks that the callbacks start are normally not submitted before
     * the next wait, and peeking into an empty queue may cost a system call. */
    while (io_uring_cq_ready(&uring->ring) > 0 && io_uring_peek_cqe(&uring->ring, &cqe) == 0) {
        struct task *task = io_uring_cqe_get_data(cqe);
        int result = cqe->res;
        io_uring_cqe_seen(&uring->ring, cqe);

        KHO_ASSERT(task != NULL);
        uring->file_requests -= is_for_file(&task->request);
        if (task->request.kind == IO_READABLE)
            wait_policy_note_readable(&uring->policy, task->request.fd);
        task->ended(task, result);
    }
}

/* --- Requests --------------------------------------------------------------------------------- */

static struct io_uring_sqe *sqe_take(struct uring *uring)
{
    struct io_uring_sqe *sqe = io_uring_get_sqe(&uring->ring);
    /* Submitting empties a full queue, unless the kernel is short of memory. */
    for (int tries = 0; sqe == NULL && tries < 1000; tries++) {
        io_uring_submit(&uring->ring);
        sqe = io_uring_get_sqe(&uring->ring);
    }
    KHO_ASSERT(sqe != NULL);
    return sqe;
}

static void transfer_prepare(const struct uring *uring, const struct io_request *request,
                             struct io_uring_sqe *sqe)
{
    int fd = request->fd, area = area_of(uring, request->from, request->len);
    if (request->kind == IO_READ && area >= 0)
        io_uring_prep_read_fixed(sqe, fd, request->to, request->len, request->offset, area);
    else if (request->kind == IO_READ)
        io_uring_prep_read(sqe, fd, request->to, request->len, request->offset);
    else if (area >= 0)
        io_uring_prep_write_fixed(sqe, fd, request->from, request->len, request->offset, area);
    else
        io_uring_prep_write(sqe, fd, request->from, request->len, request->offset);
    sqe->rw_flags = request->flags;
}

void uring_start(struct uring *uring, struct task *task)
{
    const struct io_request *request = &task->request;
    struct io_uring_sqe *sqe = sqe_take(uring);
    int fd = request->fd;
    switch (request->kind) {
    case IO_OPEN:
        io_uring_prep_openat(sqe, fd, request->name, request->flags, 0600);
        break;
    case IO_UNLINK:
        io_uring_prep_unlinkat(sqe, fd, request->name, 0);
        break;
    case IO_RENAME:
        io_uring_prep_renameat(sqe, fd, request->name, fd, request->target, 0);
        break;
    case IO_SYNC:
        io_uring_prep_fsync(sqe, fd, 0);
        break;
    case IO_ALLOCATE:
        io_uring_prep_fallocate(sqe, fd, request->flags, request->offset, request->len);
        break;
    case IO_READ:
    case IO_WRITE:
        transfer_prepare(uring, request, sqe);
        break;
    case IO_SEND:
        /* With MSG_WAITALL, a recent kernel continues a short send by itself. */
        io_uring_prep_send(sqe, fd, request->from, request->len, MSG_NOSIGNAL | MSG_WAITALL);
        break;
    case IO_RECEIVE:
        io_uring_prep_recv(sqe, fd, request->to, request->len, 0);
        break;
    case IO_ACCEPT:
        io_uring_prep_accept(sqe, fd, NULL, NULL, SOCK_CLOEXEC);
        break;
    case IO_READABLE:
        io_uring_prep_poll_add(sqe, fd, POLLIN);
        break;
    }

    io_uring_sqe_set_data(sqe, task);

    /* The count decides whether a sleep is reported as iowait, and may coalesce. */
    uring->file_requests += is_for_file(request);
}
