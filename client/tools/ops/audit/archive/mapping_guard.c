/* mapping_guard.c: see mapping_guard.h. The kernel sends SIGBUS to the thread whose read has
 * failed, so each thread has its own table, and the handler needs no lock. */
#include "client/tools/ops/audit/archive/mapping_guard.h"

#include <stdatomic.h>
#include <sys/mman.h>
#include <unistd.h>

#include <internal/base/base.h>

struct guard {
    uintptr_t start;
    size_t len; /* 0 if the entry is free */
    bool failed;
};

static _Thread_local volatile struct guard guards[MAPPING_GUARDS_MAX];

static volatile struct guard *guard_of(const void *address)
{
    for (size_t i = 0; i < MAPPING_GUARDS_MAX; i++)
        if ((uintptr_t)address - guards[i].start < guards[i].len)
            return &guards[i];
    return NULL;
}

bool mapping_guard_recover(void *address)
{
    volatile struct guard *guard = guard_of(address);
    if (guard == NULL)
        return false;
    guard->failed = true;

    /* POSIX does not allow mmap() in a signal handler, but on Linux it is a bare system call. */
    const size_t page_size = (size_t)getpagesize();
    return mmap((char *)address - (uintptr_t)address % page_size, page_size, PROT_READ,
                MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0) != MAP_FAILED;
}

void mapping_guard_add(const void *start, size_t len)
{
    size_t at = 0;
    while (at < MAPPING_GUARDS_MAX && guards[at].len > 0)
        at++;
    KHO_ASSERT(at < MAPPING_GUARDS_MAX && len > 0);
    guards[at] = (struct guard){.start = (uintptr_t)start, .len = len};

    /* The compiler must not move a read of the mapping before this, or after the calls below. */
    atomic_signal_fence(memory_order_seq_cst);
}

void mapping_guard_limit(const void *start, size_t len)
{
    atomic_signal_fence(memory_order_seq_cst);
    volatile struct guard *guard = guard_of(start);
    if (guard != NULL && len < guard->len)
        guard->len = len;
}

bool mapping_guard_has_failed(const void *start)
{
    atomic_signal_fence(memory_order_seq_cst);
    const volatile struct guard *guard = guard_of(start);
    return guard != NULL && guard->failed;
}
