/* resolver.c: owns the threads that call getaddrinfo() (resolver.h).
 *
 * A request waits until the loop starts a thread for it. The thread stores the result and wakes the
 * loop, which joins the thread and runs the callback. Only the loop's thread touches the lists.
 *
 * If no thread can be started, the request waits for a running lookup to free one. It fails only if
 * no lookup is running. */
#include "client/lib/io/resolver.h"

#include <errno.h>
#include <netdb.h>

#include "client/lib/io/os.h"

/* Converts the result of getaddrinfo(), and the errno that it has left, into a request's status. */
static int status_of(int result, int system_error)
{
    switch (result) {
    case 0:
        return 0;
    case EAI_MEMORY:
        return -ENOMEM;
    case EAI_SYSTEM:
        if (system_error == ENOMEM || system_error == EMFILE || system_error == ENFILE)
            return -system_error;
        return KHO_ERESOLVER;

    /* These mean that the name has no usable address. Any other failure may be temporary. */
    case EAI_NONAME:
#ifdef EAI_NODATA
    case EAI_NODATA:
#endif
#ifdef EAI_ADDRFAMILY
    case EAI_ADDRFAMILY:
#endif
        return KHO_ERESOLVE;
    default:
        return KHO_ERESOLVER;
    }
}

static void thread_run(void *arg)
{
    struct resolver_request *request = arg;
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    int result = getaddrinfo(request->host, NULL, &hints, &request->addresses);
    request->status = status_of(result, errno);

    /* The request and the handle stay valid, because the loop joins this thread first. */
    request->ended = true;
    uv_async_send(&request->resolver->wake);
}

/* Runs the callbacks of the requests whose threads have ended. */
static void resolver_collect(struct resolver *resolver)
{
    QUEUE_FOREACH_SAFE (link, &resolver->running) {
        struct resolver_request *request = KHO_CONTAINER_OF(link, struct resolver_request, link);
        if (!request->ended)
            continue;

        uv_thread_join(&request->thread);
        queue_remove(link);
        resolver->running_count--;

        struct addrinfo *addresses = request->status == 0 ? request->addresses : NULL;
        request->cb(request, request->status, addresses);
        if (addresses != NULL)
            freeaddrinfo(addresses);
    }
}

/* Gives threads to the waiting requests, and fails those that cannot get one. */
static void resolver_dispatch(struct resolver *resolver)
{
    while (!queue_empty(&resolver->waiting) && resolver->running_count < RESOLVER_THREADS_MAX) {
        struct resolver_request *request =
            KHO_CONTAINER_OF(resolver->waiting.next, struct resolver_request, link);
        int error = resolver->cancelled ? -ECANCELED
                                        : os_thread_create(&request->thread, thread_run, request);

        /* The end of a running lookup makes room for a thread, and leads here again. */
        if (error == -EAGAIN && resolver->running_count > 0)
            return;

        queue_remove(&request->link);
        if (error != 0) {
            request->cb(request, error, NULL);
        } else {
            queue_push(&resolver->running, &request->link);
            resolver->running_count++;
        }
    }
}

static void on_wake(uv_async_t *wake)
{
    struct resolver *resolver = KHO_CONTAINER_OF(wake, struct resolver, wake);
    resolver_collect(resolver);
    resolver_dispatch(resolver);
}

void resolver_init(struct resolver *resolver, uv_loop_t *loop)
{
    *resolver = (struct resolver){.cancelled = false};
    queue_init(&resolver->waiting);
    queue_init(&resolver->running);

    /* This cannot fail: all such handles of a loop share a descriptor, which uv_loop_init() opens.
     */
    int error = uv_async_init(loop, &resolver->wake, on_wake);
    KHO_ASSERT(error == 0);
    uv_unref((uv_handle_t *)&resolver->wake);
}

void resolver_submit(struct resolver *resolver, struct resolver_request *request, const char *host,
                     resolver_cb cb)
{
    *request = (struct resolver_request){.resolver = resolver, .host = host, .cb = cb};
    queue_init(&request->link);
    queue_push(&resolver->waiting, &request->link);
    uv_async_send(&resolver->wake);
}

void resolver_cancel(struct resolver *resolver)
{
    resolver->cancelled = true;
}
