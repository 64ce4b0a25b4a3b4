/* fork_guard.c: owns the lock that fork() and OpenSSL's clean-up take exclusively (fork_guard.h).
 * If the handlers cannot be registered for lack of memory, those two do not wait. */
#include <internal/security/fork_guard.h>

#include <pthread.h>
#include <stdatomic.h>

#include <openssl/crypto.h>

static pthread_rwlock_t guard = PTHREAD_RWLOCK_INITIALIZER;

/* Busy threads could hold `guard` in turn and delay fork() for ever, because musl has no lock that
 * prefers writers. So fork() first takes `gate` and sets `forking`, and new readers wait there. */
static pthread_mutex_t gate = PTHREAD_MUTEX_INITIALIZER;
static atomic_bool forking;

/* Counts the nesting. A thread that already holds `guard` must not wait at the gate. */
static _Thread_local unsigned depth;

static atomic_bool is_used;            /* some thread has entered the guard */
static _Thread_local bool holds_final; /* this thread keeps the others out for ever */

static void before_fork(void)
{
    pthread_mutex_lock(&gate);
    atomic_store(&forking, true);
    pthread_rwlock_wrlock(&guard);
}

static void gate_open(void)
{
    atomic_store(&forking, false);
    pthread_mutex_unlock(&gate);
}

static void after_fork_in_parent(void)
{
    pthread_rwlock_unlock(&guard);
    gate_open();
}

/* Resets `guard`. The child's thread has another id, so it is not the owner and cannot unlock. */
static void after_fork_in_child(void)
{
    guard = (pthread_rwlock_t)PTHREAD_RWLOCK_INITIALIZER;
    gate_open();
}

static void register_handlers(void)
{
    atomic_store(&is_used, true);
    pthread_atfork(before_fork, after_fork_in_parent, after_fork_in_child);
}

void fork_guard_enter(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, register_handlers);
    if (depth++ > 0)
        return;

    if (atomic_load(&forking)) {
        pthread_mutex_lock(&gate);
        pthread_mutex_unlock(&gate);
    }
    pthread_rwlock_rdlock(&guard);
}

void fork_guard_leave(void)
{
    if (--depth == 0)
        pthread_rwlock_unlock(&guard);
}

/* Waits until the other threads have left OpenSSL, and keeps them out for ever. */
static void before_cleanup(void)
{
    if (depth++ == 0)
        before_fork();
    holds_final = atomic_load(&is_used);
}

bool fork_guard_has_stopped_others(void)
{
    return holds_final;
}

#if OPENSSL_VERSION_MAJOR >= 4
/* OpenSSL 4 frees its state only in its destructor, and only after a call of OPENSSL_cleanup(). It
 * does not tell us of that call, so the threads always stop. This destructor runs before those of
 * our libraries. Its priority puts it after the others of a program that has linked libkho.a. */
__attribute__((destructor(101))) static void guard_against_exit(void)
{
    before_cleanup();
}
#else
/* The first use of OpenSSL in a process decides whether exit() frees its state. This function runs
 * before main(), so it is normally that first use. A program can still call OPENSSL_cleanup(), or
 * load libkho with dlopen() after it has used OpenSSL. */
__attribute__((constructor)) static void guard_against_exit(void)
{
    (void)OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL);
    (void)OPENSSL_atexit(before_cleanup);
}
#endif
