/* fork_guard.c: owns the lock that fork() takes exclusively (fork_guard.h). If the handlers cannot
 * be registered for lack of memory, fork() does not wait. */
#include <internal/security/fork_guard.h>

#include <pthread.h>

/* The lock prefers writers, so that busy threads cannot delay fork() for ever. Such a lock must not
 * be taken twice by one thread, so `depth` counts the nesting. */
#define GUARD_INITIALIZER PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP

static pthread_rwlock_t guard = GUARD_INITIALIZER;
static _Thread_local unsigned depth;

static void before_fork(void)
{
    pthread_rwlock_wrlock(&guard);
}

static void after_fork_in_parent(void)
{
    pthread_rwlock_unlock(&guard);
}

/* Resets the lock. The child's thread has another id, so it is not the owner and cannot unlock. */
static void after_fork_in_child(void)
{
    guard = (pthread_rwlock_t)GUARD_INITIALIZER;
}

static void register_handlers(void)
{
    pthread_atfork(before_fork, after_fork_in_parent, after_fork_in_child);
}

void fork_guard_enter(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, register_handlers);
    if (depth++ == 0)
        pthread_rwlock_rdlock(&guard);
}

void fork_guard_leave(void)
{
    if (--depth == 0)
        pthread_rwlock_unlock(&guard);
}
