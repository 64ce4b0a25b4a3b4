/* blocking.c: implements <kho/blocking.h> on a completion queue.
 *
 * Each call to the cluster performs one private request with kho_queue_call(). A struct
 * kho_blocking is the queue itself under another name, so that a program cannot mix the two
 * interfaces. The only completions that are not private are the log events. */
#include <errno.h>
#include <stdio.h>

#include <internal/api/client.h>
#include <kho/blocking.h>

#include "client/lib/base/label.h"

static _Thread_local char thread_detail[1024];
static _Thread_local char thread_actor_text[KHO_ACTOR_MAX + 1];
static _Thread_local const char *thread_actor; /* `thread_actor_text`, or NULL */

static struct kho_queue *queue_of(struct kho_blocking *client)
{
    return (struct kho_queue *)(void *)client;
}

static void detail_set(const char *detail)
{
    thread_detail[0] = '\0';
    if (detail != NULL)
        snprintf(thread_detail, sizeof thread_detail, "%s", detail);
}

const char *kho_blocking_detail(void)
{
    return thread_detail;
}

int kho_blocking_set_actor(const char *actor)
{
    bool valid = label_actor_valid(actor);
    snprintf(thread_actor_text, sizeof thread_actor_text, "%s",
             actor != NULL && valid ? actor : "");
    thread_actor = actor != NULL ? thread_actor_text : NULL;
    return valid ? 0 : -EINVAL;
}

/* Fails a call that has no results. Returns `status`, and also stores it in `ret` if not NULL. */
static int call_reject(int status, struct kho_completion *ret)
{
    detail_set(NULL);
    if (ret != NULL)
        *ret = (struct kho_completion){.status = status};
    return status;
}

int kho_blocking_call(struct kho_blocking *client, const struct kho_request *request,
                      struct kho_completion *ret)
{
    if (request == NULL)
        return call_reject(-EINVAL, ret);

    struct kho_completion completion;

    /* A request without an actor gets the one that this thread has set. */
    struct kho_request own = *request;
    if (own.actor == NULL)
        own.actor = thread_actor;

    int status = kho_queue_call(queue_of(client), &own, &completion);
    detail_set(completion.detail);

    /* The operations up to KHO_OP_STAT work on items, and return the error of the first write in
     * doubt, or else of the first failed item. A damaged record must not fail a whole page, which
     * returns the number of such records instead. */
    if (own.operation > KHO_OP_STAT)
        status = completion.status;

    if (ret != NULL)
        *ret = completion;
    else
        kho_completions_release(&completion, 1);
    return status;
}

int kho_blocking_open(const struct kho_options *options, struct kho_blocking **ret_client)
{
    struct kho_queue *queue;
    detail_set(kho_options_error(options));
    int error = ret_client != NULL ? kho_queue_open(options, &queue) : -EINVAL;
    if (error != 0)
        return error;
    struct kho_blocking *client = (struct kho_blocking *)(void *)queue;
    error = kho_blocking_call(client, &(struct kho_request){.operation = KHO_OP_CONNECT}, NULL);
    if (error != 0)
        kho_queue_destroy(queue);
    else
        *ret_client = client;
    return error;
}

void kho_blocking_close(struct kho_blocking *client)
{
    kho_queue_destroy(queue_of(client));
}

struct kho_queue *kho_blocking_queue(struct kho_blocking *client)
{
    return queue_of(client);
}

int kho_blocking_batch(struct kho_blocking *client, enum kho_operation operation,
                       const char *collection, const struct kho_item *items, size_t count,
                       uint32_t deadline_ms, struct kho_completion *ret)
{
    const struct kho_request request = {.operation = operation,
                                        .collection = collection,
                                        .items = items,
                                        .count = count,
                                        .deadline_ms = deadline_ms};
    if (operation > KHO_OP_STAT)
        return call_reject(-EINVAL, ret);
    return kho_blocking_call(client, &request, ret);
}

int kho_blocking_put(struct kho_blocking *client, const char *collection,
                     const struct kho_item *item, uint32_t deadline_ms, struct kho_completion *ret)
{
    return kho_blocking_batch(client, KHO_OP_PUT, collection, item, 1, deadline_ms, ret);
}

int kho_blocking_del(struct kho_blocking *client, const char *collection,
                     const struct kho_item *item, uint32_t deadline_ms, struct kho_completion *ret)
{
    return kho_blocking_batch(client, KHO_OP_DEL, collection, item, 1, deadline_ms, ret);
}

int kho_blocking_get(struct kho_blocking *client, const char *collection,
                     const struct kho_item *item, uint32_t deadline_ms, struct kho_completion *ret)
{
    return kho_blocking_batch(client, KHO_OP_GET, collection, item, 1, deadline_ms, ret);
}
