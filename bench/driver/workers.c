/* workers.c: forks the workers without exec. A worker is killed if its parent dies. While the
 * parent waits on the pipe for workers to become ready, it also checks whether one has exited. */
#include "bench/driver/workers.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

enum { POLL_MS = 100, EXIT_POLL_MS = 5 };

static int shared_state_create(struct workers *workers)
{
    void *memory = mmap(NULL, workers->shared_bytes, PROT_READ | PROT_WRITE,
                        MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (memory == MAP_FAILED)
        return -errno;
    workers->shared = memory;
    if (pipe(workers->ready) != 0 || pipe(workers->go) != 0)
        return -errno;
    return 0;
}

static void pipe_end_close(int *end)
{
    if (*end > 0)
        close(*end);
    *end = 0;
}

int workers_start(struct workers *workers, size_t count, size_t shared_bytes,
                  int (*work)(struct workers *workers, size_t index, void *arg), void *arg)
{
    pid_t parent = getpid();
    *workers = (struct workers){.count = count, .shared_bytes = shared_bytes};
    int error = shared_state_create(workers);

    for (size_t i = 0; error == 0 && i < count; i++) {
        pid_t pid = fork();
        if (pid == 0) {
            prctl(PR_SET_PDEATHSIG, SIGKILL);
            pipe_end_close(&workers->ready[0]);
            pipe_end_close(&workers->go[1]);

            /* If the parent has died before prctl(), no signal will come. */
            _exit(getppid() == parent ? work(workers, i, arg) : 1);
        }

        if (pid < 0)
            error = -errno;
        else
            workers->pids[i] = pid;
    }

    pipe_end_close(&workers->ready[1]);
    pipe_end_close(&workers->go[0]);
    if (error != 0)
        workers_stop(workers);
    return error;
}

bool workers_await_order(struct workers *workers)
{
    char byte = 1;
    return write(workers->ready[1], &byte, 1) == 1 &&
           TEMP_FAILURE_RETRY(read(workers->go[0], &byte, 1)) == 1;
}

static bool any_worker_exited(const struct workers *workers)
{
    for (size_t i = 0; i < workers->count; i++) {
        siginfo_t info = {.si_pid = 0};
        if (waitid(P_PID, (id_t)workers->pids[i], &info, WEXITED | WNOHANG | WNOWAIT) != 0 ||
            info.si_pid != 0)
            return true;
    }
    return false;
}

int workers_poll_ready(struct workers *workers)
{
    struct pollfd end = {.fd = workers->ready[0], .events = POLLIN};
    char bytes[WORKERS_MAX];
    if (poll(&end, 1, POLL_MS) <= 0)
        return any_worker_exited(workers) ? -1 : 0;
    ssize_t got = read(workers->ready[0], bytes, sizeof bytes);
    if (got <= 0)
        return -1;
    workers->ready_count += (size_t)got;
    return workers->ready_count == workers->count;
}

void workers_give_order(struct workers *workers)
{
    char byte = 1;
    workers->ready_count = 0;
    for (size_t i = 0; i < workers->count; i++)
        if (write(workers->go[1], &byte, 1) != 1)
            return; /* The remaining workers have exited, or will exit when the pipe closes. */
}

bool workers_poll_finished(struct workers *workers)
{
    pipe_end_close(&workers->go[1]);
    for (size_t i = 0; i < workers->count; i++) {
        int status = -1;
        if (workers->pids[i] == 0)
            continue;
        if (waitpid(workers->pids[i], &status, WNOHANG) == 0) {
            poll(NULL, 0, EXIT_POLL_MS);
            return false;
        }

        workers->failed_count += !WIFEXITED(status) || WEXITSTATUS(status) != 0;
        workers->pids[i] = 0;
    }
    return true;
}

void workers_stop(struct workers *workers)
{
    for (size_t i = 0; i < workers->count; i++)
        if (workers->pids[i] > 0) {
            kill(workers->pids[i], SIGKILL);
            waitpid(workers->pids[i], NULL, 0);
        }
    for (size_t i = 0; i < 2; i++) {
        pipe_end_close(&workers->ready[i]);
        pipe_end_close(&workers->go[i]);
    }
    if (workers->shared != NULL)
        munmap(workers->shared, workers->shared_bytes);
    *workers = (struct workers){.count = 0};
}
