/* os.h: the system services that the driver uses: memory, clocks, threads, fork detection and
 * seeds. */
#ifndef KHO_CLIENT_LIB_IO_OS_H
#define KHO_CLIENT_LIB_IO_OS_H

#include <uv.h>

#include <internal/api/client.h>
#include <internal/base/base.h>

void *os_allocate(const struct kho_heap *heap, size_t size);
/* Like os_allocate(), but zeroes the memory. Both return NULL if the heap fails. */
void *os_allocate_zeroed(const struct kho_heap *heap, size_t size);
void os_release(const struct kho_heap *heap, void *memory);

struct kho_now os_now(void);

/* Starts a thread with all signals blocked, so that the program's signal handlers run in the
 * program's own threads. The signals that a crash of this thread raises stay unblocked. Returns 0,
 * or -errno, which is -EAGAIN at the limit on threads. */
int os_thread_create(uv_thread_t *ret_thread, uv_thread_cb run, void *arg);

/* Returns true if the calling thread has at least this many bytes of stack left. That is unknown,
 * and the result is false, on the stack of a coroutine or of a signal handler. */
bool os_stack_has_room(size_t bytes);

/* Starts counting forks, so that os_forks() changes in each child process. A client can then detect
 * a fork without a system call per operation. Returns 0 or -ENOMEM. */
int os_forks_watch(void);
unsigned os_forks(void);
/* Gets up to 256 random bytes from the kernel. */
void os_entropy(void *to, size_t len);
/* Returns 64 random bits from the kernel, to seed a random generator. */
uint64_t os_seed(void);

#endif
