/* copy.c: see copy.h. A batch becomes one request for its puts and one for its deletes. */
#include "client/tools/ops/copy/copy.h"

#include <errno.h>
#include <time.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "client/tools/ops/base/memory.h"

enum { PAGE_AGE_MAX_S = 3600, RETRIES = 7, FIRST_PAUSE_MS = 100 };

double copy_now_s(void)
{
    return (double)clock_read_ns(CLOCK_BOOTTIME) / 1e9;
}

/* Fills `items` with the batch's deletes if `deleted`, else with its puts. Returns the count. */
static size_t select_items(const struct copy *copy, bool deleted, struct kho_item *items)
{
    size_t count = 0;
    for (size_t i = 0; i < copy->count; i++) {
        const struct kho_result *record = &copy->records[i];
        /* Skip a deletion without a version: it means that the key has never had a record. */
        if ((record->deleted != 0) != deleted || (deleted && record->version.counter == 0))
            continue;

        struct kho_item *item = &items[count++];
        *item = (struct kho_item){.key = record->key,
                                  .key_len = record->key_len,
                                  .condition = KHO_IF_NEWER,
                                  .version = record->version};
        if (!deleted) {
            item->value = record->value;
            item->value_len = record->value_len;
            item->expires_s = record->expires_s;
        }
    }
    return count;
}

void copy_start(struct copy *copy)
{
    static const int operations[] = {KHO_OP_PUT, KHO_OP_DEL};
    KHO_ASSERT(copy->tags[0] == 0 && copy->tags[1] == 0);

    /* Old records are refused, because the copy may have purged a later deletion (see
     * copy_wait()). */
    struct kho_item *items = abort_if_null(malloc((copy->count + 1) * sizeof *items));
    copy->status = copy_now_s() - copy->read_s > PAGE_AGE_MAX_S ? -ETIME : 0;
    for (size_t i = 0; copy->status == 0 && i < KHO_COUNT_OF(operations); i++) {
        const struct kho_request request = {
            .operation = operations[i],
            .collection = copy->collection,
            .items = items,
            .count = select_items(copy, operations[i] == KHO_OP_DEL, items)};
        if (request.count > 0)
            copy->status = remote_submit(copy->remote, request, &copy->tags[i]);
    }
    free(items);
}

/* Returns a write's first error, or 0. Ignores KHO_ECHANGED: the stored record is new enough. */
static int written_status(const struct kho_completion *written)
{
    for (size_t i = 0; written->status > 0 && i < written->count; i++)
        if (written->records[i].status != 0 && written->records[i].status != KHO_ECHANGED)
            return written->records[i].status;
    return written->status < 0 ? written->status : 0;
}

bool copy_poll(struct copy *copy, int timeout_ms)
{
    for (size_t i = 0; i < KHO_COUNT_OF(copy->tags); i++) {
        struct kho_completion written = {0};
        if (copy->tags[i] == 0)
            continue;
        int rc = kho_queue_wait(copy->remote->queue, copy->tags[i], timeout_ms, &written);
        if (rc == -ETIMEDOUT)
            return false;

        if (copy->status == 0)
            copy->status = rc != 0 ? rc : written_status(&written);
        kho_completions_release(&written, 1);
        copy->tags[i] = 0;
    }
    return true;
}

int copy_wait(struct copy *copy)
{
    copy_poll(copy, -1);
    return copy->status;
}

void copy_cancel(const struct copy *copy)
{
    for (size_t i = 0; i < KHO_COUNT_OF(copy->tags); i++)
        kho_queue_cancel(copy->remote->queue, copy->tags[i]);
}

bool copy_is_transient(int status)
{
    /* These two are not retried. After KHO_ECOLLECTIONGONE, the name belongs to another collection.
     * After -ENOMEM, all later pages may fail too. */
    if (status == KHO_ECOLLECTIONGONE || status == -ENOMEM)
        return false;
    return kho_error_is_retryable(status) || status == KHO_EUNDECIDABLE || status == KHO_EPROMISED;
}

bool copy_retry(int status, unsigned *failures)
{
    if (!copy_is_transient(status) || *failures == RETRIES)
        return false;
    uv_sleep((unsigned)FIRST_PAUSE_MS << (*failures)++);
    return true;
}
