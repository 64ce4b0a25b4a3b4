/* visible_close.c: lets ThreadSanitizer see that libuv closes a descriptor.
 *
 * libuv closes with syscall(), which the sanitizer does not intercept. If another thread's client
 * then gets the same number, the sanitizer takes both descriptors for one, and reports a race.
 * Every program of that build therefore has this replacement. */
#include <dlfcn.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <sys/syscall.h>
#include <unistd.h>

long syscall(long number, ...)
{
    long arguments[6];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++)
        arguments[i] = va_arg(list, long);
    va_end(list);

    if (number == SYS_close)
        return close((int)arguments[0]);

    /* dlsym() takes a lock, which would order the threads and so hide their races. */
    static _Atomic(void *) found;
    if (atomic_load_explicit(&found, memory_order_relaxed) == nullptr)
        atomic_store_explicit(&found, dlsym(RTLD_NEXT, "syscall"), memory_order_relaxed);

    long (*real)(long, ...);
    *(void **)&real = atomic_load_explicit(&found, memory_order_relaxed);
    return real(number, arguments[0], arguments[1], arguments[2], arguments[3], arguments[4],
                arguments[5]);
}
