/* coroutine.c: see coroutine.h. Each side wakes the other, and then waits for its own semaphore.
 * swapcontext() would need no thread, but musl lacks it, and the sanitizers cannot follow it. */
#include "client/tools/agent/backup/coroutine.h"

#include <errno.h>

#include <internal/base/base.h>

enum { STACK_BYTES = 8 << 20 }; /* as much as a main thread usually has */

static void await(sem_t *semaphore)
{
    while (sem_wait(semaphore) != 0)
        KHO_ASSERT(errno == EINTR);
}

static void *thread_main(void *arg)
{
    struct coroutine *coroutine = arg;
    await(&coroutine->resumed);

    coroutine->function(coroutine->arg);

    coroutine->returned = true;
    sem_post(&coroutine->paused);
    return NULL;
}

static void release(struct coroutine *coroutine)
{
    sem_destroy(&coroutine->resumed);
    sem_destroy(&coroutine->paused);
}

int coroutine_init(struct coroutine *coroutine, void (*function)(void *arg), void *arg)
{
    *coroutine = (struct coroutine){.function = function, .arg = arg};
    sem_init(&coroutine->resumed, 0, 0);
    sem_init(&coroutine->paused, 0, 0);

    pthread_attr_t attributes;
    pthread_attr_init(&attributes);
    pthread_attr_setstacksize(&attributes, STACK_BYTES);
    int rc = -pthread_create(&coroutine->thread, &attributes, thread_main, coroutine);
    pthread_attr_destroy(&attributes);

    if (rc != 0)
        release(coroutine);
    return rc;
}

bool coroutine_resume(struct coroutine *coroutine)
{
    KHO_ASSERT(!coroutine->returned);
    sem_post(&coroutine->resumed);
    await(&coroutine->paused);
    if (!coroutine->returned)
        return true;

    pthread_join(coroutine->thread, NULL);
    release(coroutine);
    return false;
}

void coroutine_pause(struct coroutine *coroutine)
{
    sem_post(&coroutine->paused);
    await(&coroutine->resumed);
}
