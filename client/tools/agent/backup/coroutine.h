/* coroutine.h: runs a blocking function that can pause, so that its caller can do other work.
 *
 * The function has its own thread, but never runs at the same time as the thread that resumes it.
 * The two therefore share all data without locks. */
#ifndef KHO_CLIENT_TOOLS_AGENT_BACKUP_COROUTINE_H
#define KHO_CLIENT_TOOLS_AGENT_BACKUP_COROUTINE_H

#include <pthread.h>
#include <semaphore.h>
#include <stdbool.h>

/* All members are private. It must not move until the function has returned. */
struct coroutine {
    void (*function)(void *arg);
    void *arg;
    pthread_t thread;
    sem_t resumed, paused;
    bool returned;
};

/* Prepares a call of `function`, which the first coroutine_resume() makes. Returns 0 or -errno. */
int coroutine_init(struct coroutine *coroutine, void (*function)(void *arg), void *arg);
/* Lets the function run. Returns true once it pauses. If it returns instead, this releases the
 * coroutine, and returns false. */
bool coroutine_resume(struct coroutine *coroutine);
/* The function calls this to wait for the next coroutine_resume(). */
void coroutine_pause(struct coroutine *coroutine);

#endif
