/* os.c: the system services that the driver uses: memory, clocks, threads, fork detection and
 * seeds. */
#include "client/lib/io/os.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/random.h>
#include <time.h>

#include <internal/base/clock.h>

void *os_allocate(const struct kho_heap *heap, size_t size)
{
    return heap->allocate(size, heap->arg);
}

void *os_allocate_zeroed(const struct kho_heap *heap, size_t size)
{
    void *memory = os_allocate(heap, size);
    if (memory != NULL)
        memset(memory, 0, size);
    return memory;
}

void os_release(const struct kho_heap *heap, void *memory)
{
    if (memory != NULL)
        heap->release(memory, heap->arg);
}

struct kho_now os_now(void)
{
    /* The client tolerates an error of a few milliseconds in its wall time, so the coarse clock is
     * enough. It costs a fifth as much. */
    return (struct kho_now){.mono_ns = clock_ns(),
                            .wall_ms = clock_read_ns(CLOCK_REALTIME_COARSE) / 1000000u};
}

int os_thread_create(uv_thread_t *ret_thread, uv_thread_cb run, void *arg)
{
    sigset_t all, before;
    sigfillset(&all);
    sigdelset(&all, SIGSEGV);
    sigdelset(&all, SIGBUS);
    sigdelset(&all, SIGILL);
    sigdelset(&all, SIGFPE);
    sigdelset(&all, SIGABRT);

    /* libuv gives the thread a stack of the usual size. musl's default is only 128 KiB. */
    pthread_sigmask(SIG_SETMASK, &all, &before);
    int error = uv_thread_create(ret_thread, run, arg);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return error;
}

bool os_stack_has_room(size_t bytes)
{
    /* For the main thread, finding the bounds means reading a file, so they are kept. */
    static _Thread_local struct {
        bool is_known;
        void *lowest;
        size_t size;
    } stack;

    pthread_attr_t attributes;
    if (!stack.is_known && pthread_getattr_np(pthread_self(), &attributes) == 0) {
        pthread_attr_getstack(&attributes, &stack.lowest, &stack.size);
        pthread_attr_destroy(&attributes);
    }
    stack.is_known = true;

    uintptr_t left = (uintptr_t)__builtin_frame_address(0) - (uintptr_t)stack.lowest;
    return left >= bytes && left <= stack.size;
}

static atomic_uint forks;

static void forks_child(void)
{
    forks++;
}

static int forks_error;

static void forks_watch_once(void)
{
    forks_error = -pthread_atfork(NULL, NULL, forks_child);
}

int os_forks_watch(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, forks_watch_once);
    return forks_error;
}

unsigned os_forks(void)
{
    return forks;
}

void os_entropy(void *to, size_t len)
{
    KHO_ASSERT(len <= 256);
    /* Once the kernel's pool is seeded, reads of up to 256 bytes are never short. Before that, a
     * signal can interrupt the wait. */
    while (getrandom(to, len, 0) != (ssize_t)len)
        KHO_ASSERT(errno == EINTR);
}

uint64_t os_seed(void)
{
    uint64_t seed = 0;
    os_entropy(&seed, sizeof seed);
    return seed;
}
