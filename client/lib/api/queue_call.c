/* queue_call.c: the functions with which a thread waits for its own request.
 *
 * They choose the tag, submit the request as a private one, and reduce its completion to one status
 * and one detail. They use only the queue's public functions. */
#include <errno.h>
#include <stdatomic.h>

#include <internal/api/client.h>

static int start(struct kho_queue *queue, const struct kho_request *request, unsigned flags,
                 uint64_t *ret_tag)
{
    static atomic_uint_fast64_t requests_started;
    if (request == NULL || ret_tag == NULL)
        return -EINVAL;
    struct kho_request own = *request;
    own.tag = UINT64_C(1) << 63 | ++requests_started;
    own.flags |= KHO_REQUEST_BLOCK | KHO_REQUEST_PRIVATE | flags;
    int status = kho_queue_submit(queue, &own);
    if (status == 0)
        *ret_tag = own.tag;
    return status;
}

int kho_queue_start(struct kho_queue *queue, const struct kho_request *request, uint64_t *ret_tag)
{
    return start(queue, request, 0, ret_tag);
}

/* Returns the first write that is in doubt, or else the first record that has failed, or NULL. */
static const struct kho_result *worst_record(const struct kho_completion *completion)
{
    const struct kho_result *first = NULL;
    for (size_t i = 0; completion->status > 0 && i < completion->count; i++) {
        const struct kho_result *record = &completion->records[i];
        if (record->outcome == KHO_IN_DOUBT)
            return record;
        if (first == NULL && record->status != 0)
            first = record;
    }
    return first;
}

/* Fails a request that has no completion. Returns `status`. */
static int fail(int status, struct kho_completion *ret_completion)
{
    if (ret_completion != NULL)
        *ret_completion = (struct kho_completion){.status = status};
    return status;
}

int kho_queue_finish(struct kho_queue *queue, uint64_t tag, struct kho_completion *ret_completion)
{
    struct kho_completion completion;
    int status = kho_queue_wait(queue, tag, -1, &completion);
    if (status != 0)
        return fail(status, ret_completion);
    const struct kho_result *worst = worst_record(&completion);
    status = worst != NULL ? worst->status : completion.status;
    if (worst != NULL)
        completion.detail = worst->detail;
    if (ret_completion != NULL)
        *ret_completion = completion;
    else
        kho_completions_release(&completion, 1);
    return status;
}

int kho_queue_call(struct kho_queue *queue, const struct kho_request *request,
                   struct kho_completion *ret_completion)
{
    uint64_t tag;
    int status = start(queue, request, KHO_REQUEST_WAIT, &tag);
    return status == 0 ? kho_queue_finish(queue, tag, ret_completion)
                       : fail(status, ret_completion);
}
