/* follower.c: see follower.h. One request is in flight at a time.
 *
 * A batch ends after BATCH_OBJECTS objects, or with the object that reaches BATCH_BYTES. If a chunk
 * is gone, its head has normally been replaced, so the follower reads the head again and continues
 * with the new one.
 *
 * Failure: a request that fails changes nothing, and the next call repeats it. Until the batch
 * ends, chunks are then requested one at a time, in case the link is too slow for more. Any writer
 * can store an object that is not whole, so that must not stop the copy of the others. */
#include "client/tools/ops/copy/follower.h"

#include <errno.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/copy/copy.h"

enum {
    BATCH_OBJECTS = 1024,
    BATCH_BYTES = 16 << 20,
    PAGE_CHUNKS = 64,
    PAGE_BYTES = 4 << 20,
    FRESH_S = 1800 /* an older head is read again, because copy_start() would soon refuse it */
};

/* A head or its deletion. The record owns its value. */
struct head {
    struct kho_result record;
    struct object_head decoded; /* zero unless `valid` */
    bool valid;
};

struct followed {
    struct object_name name; /* owns its bytes */
    struct head head, in_copy;
    bool fetched;     /* the chunks of `head` have been returned */
    bool lacks_chunk; /* one of them was gone */
};

/* The records of the current request or page. */
struct follower_batch {
    size_t count;
    struct kho_result records[BATCH_OBJECTS];
    struct kho_item items[BATCH_OBJECTS];
    struct object_key keys[PAGE_CHUNKS];
    struct followed *owners[PAGE_CHUNKS];
};

/* --- Heads ------------------------------------------------------------------------------------ */

/* Stores the result of a feed or a get. A key whose tombstone is purged keeps the older version. */
static void head_set(struct head *head, struct object_name name, const struct kho_result *read)
{
    struct kho_result record = {.key = name.bytes,
                                .key_len = name.len,
                                .version = read->version.counter != 0 ? read->version
                                                                      : head->record.version,
                                .deleted = read->deleted || read->status == KHO_ENOTFOUND,
                                .expires_s = read->expires_s};
    record.value_len = record.deleted ? 0 : read->value_len;
    record.value = ops_copy(read->value, record.value_len);
    free((void *)head->record.value);
    *head = (struct head){.record = record};
    head->valid = object_head_decode(record.value, record.value_len, &head->decoded) == 0;
}

static bool head_has_value(const struct head *head, const struct kho_result *other)
{
    return head->record.deleted == (other->deleted || other->status == KHO_ENOTFOUND) &&
           (head->record.deleted || kho_bytes_equal(head->record.value, head->record.value_len,
                                                    other->value, other->value_len));
}

/* Returns the head whose chunks the current step concerns, or NULL if the object needs nothing. */
static const struct head *head_of_step(const struct follower *follower, const struct followed *one)
{
    /* The copy needs nothing if its own head is at least as new. */
    const struct kho_version new = one->head.record.version, old = one->in_copy.record.version;
    if (new.counter != old.counter ? new.counter < old.counter : new.writer <= old.writer)
        return NULL;

    if (follower->step == FOLLOWER_CHUNKS) {
        const bool has_chunks =
            !follower->is_locked && head_has_value(&one->head, &one->in_copy.record);
        return one->fetched || has_chunks ? NULL : &one->head;
    }

    /* If both heads belong to the same upload, the old chunks are still in use. */
    return kho_id_equal(&one->head.decoded.upload, &one->in_copy.decoded.upload) ? NULL
                                                                                 : &one->in_copy;
}

/* --- Steps ------------------------------------------------------------------------------------ */

static void step_begin(struct follower *follower, enum follower_step step)
{
    follower->step = step;
    follower->position = (struct follower_position){.object = follower->first};
}

static void batch_begin(struct follower *follower)
{
    uint64_t bytes = 0;
    follower->first = follower->end;
    while (follower->end < kho_min(follower->count, follower->first + BATCH_OBJECTS) &&
           bytes < BATCH_BYTES)
        bytes += follower->objects[follower->end++].head.decoded.info.size;
    follower->batch_read_s = follower->read_s;
    follower->cautious = false;
    step_begin(follower, follower->copy != NULL ? FOLLOWER_COMPARE : FOLLOWER_CHUNKS);
}

/* Lists the next chunks of the step, without their values, and sets follower->next. */
static void chunks_list(struct follower *follower)
{
    struct follower_batch *batch = follower->batch;
    struct follower_position at = follower->position;
    bool deletes = follower->step == FOLLOWER_REPLACED;

    /* Deletions have no values, so only their number is limited. After a failure, a request gets a
     * single chunk, because the link may be too slow for more. */
    size_t bytes = 0, bytes_max = deletes ? SIZE_MAX : follower->cautious ? 1 : PAGE_BYTES;

    while (at.object < follower->end && batch->count < PAGE_CHUNKS && bytes < bytes_max) {
        struct followed *one = &follower->objects[at.object];
        const struct head *head = head_of_step(follower, one);
        struct object_key *key = &batch->keys[batch->count];
        size_t len = head == NULL || !head->valid
                         ? 0
                         : object_head_next_chunk(&head->decoded, one->name, follower->separator,
                                                  &at.chunk, key);
        if (len == 0) {
            at = (struct follower_position){.object = at.object + 1};
            continue;
        }

        bytes += len;
        batch->owners[batch->count] = one;

        /* A chunk gets the version of the source's head. A deletion gets it too, and so is newer
         * than the chunk in the copy. */
        batch->records[batch->count++] = (struct kho_result){.key = key->bytes,
                                                             .key_len = key->len,
                                                             .version = one->head.record.version,
                                                             .deleted = deletes};
    }

    follower->next = at;
}

/* Lists the records of the current step, of which there may be none. */
static void step_list(struct follower *follower)
{
    struct follower_batch *batch = follower->batch;
    bool wanted =
        follower->step != FOLLOWER_CONFIRM || copy_now_s() - follower->batch_read_s > FRESH_S;
    batch->count = 0;
    if (follower->step == FOLLOWER_CHUNKS || follower->step == FOLLOWER_REPLACED) {
        chunks_list(follower);
        return;
    }

    for (size_t i = follower->first; i < follower->end; i++)
        wanted |= follower->objects[i].lacks_chunk;
    for (size_t i = follower->first; wanted && i < follower->end; i++)
        batch->records[batch->count++] = follower->objects[i].head.record;
}

/* Gives the listed chunks their values, and removes those that are gone. */
static void chunks_read(struct follower *follower, const struct kho_result *read)
{
    struct follower_batch *batch = follower->batch;
    size_t kept = 0;
    for (size_t i = 0; i < batch->count; i++) {
        batch->owners[i]->lacks_chunk |= read[i].status != 0;
        batch->records[i].value = read[i].value;
        batch->records[i].value_len = read[i].value_len;
        if (read[i].status == 0)
            batch->records[kept++] = batch->records[i];
    }
    batch->count = kept;
}

/* Takes the batch's heads from the copy, or again from the source. */
static void heads_read(struct follower *follower, const struct kho_result *read)
{
    bool compares = follower->step == FOLLOWER_COMPARE, changed = false;
    for (size_t i = follower->first; i < follower->end; i++, read++) {
        struct followed *one = &follower->objects[i];
        one->fetched = !compares && head_has_value(&one->head, read);
        if (one->fetched)
            continue;
        head_set(compares ? &one->in_copy : &one->head, one->name, read);
        one->lacks_chunk = false;
        changed = true;
    }

    if (!compares)
        follower->batch_read_s = copy_now_s();
    step_begin(follower, changed ? FOLLOWER_CHUNKS : FOLLOWER_HEADS);
}

static void warn_of_broken(const struct follower *follower)
{
    for (size_t i = follower->first; i < follower->end; i++) {
        const struct followed *one = &follower->objects[i];
        struct key_text text;
        if (one->lacks_chunk || !(one->head.valid || one->head.record.deleted))
            ops_warn(follower->observer,
                     "warning: the object %s in %s is not whole, and is copied as it is; store it "
                     "again or delete it",
                     bytes_escape(one->name.bytes, one->name.len, &text), follower->collection);
    }
}

/* --- Requests --------------------------------------------------------------------------------- */

struct remote *follower_remote(const struct follower *follower)
{
    bool compares = follower->step == FOLLOWER_COMPARE && !follower_is_idle(follower);
    return compares ? follower->copy_remote : follower->remote;
}

/* Gets the listed records. Returns 1 with a result for each, 0 after the timeout, or an error. */
static int step_get(struct follower *follower, int timeout_ms, struct kho_completion *ret_read)
{
    struct follower_batch *batch = follower->batch;
    struct remote *remote = follower_remote(follower);
    const struct kho_request request = {
        .operation = KHO_OP_GET,
        .collection = follower->step == FOLLOWER_COMPARE ? follower->copy : follower->collection,
        .items = batch->items,
        .count = batch->count};
    for (size_t i = 0; i < batch->count; i++)
        batch->items[i] =
            (struct kho_item){.key = batch->records[i].key, .key_len = batch->records[i].key_len};

    /* After a timeout, the request is still in flight, and this call only waits again. */
    int rc = follower->tag == 0 ? remote_submit(remote, request, &follower->tag) : 0;
    if (rc == 0)
        rc = kho_queue_wait(remote->queue, follower->tag, timeout_ms, ret_read);
    KHO_ASSERT(rc <= 0);
    if (rc != 0)
        return rc == -ETIMEDOUT ? 0 : rc;

    follower->tag = 0;

    /* A missing record is no failure: its object may have been replaced, or not yet be in the
     * copy. */
    rc = ret_read->status < 0 ? ret_read->status : 0;
    for (size_t i = 0; rc == 0 && i < ret_read->count; i++) {
        const struct kho_result *read = &ret_read->records[i];
        rc = read->status != KHO_ENOTFOUND ? read->status : 0;
        remote_note_denial(remote, rc, read->detail);
    }
    if (rc == 0)
        return 1;

    follower->cautious = true;
    kho_completions_release(ret_read, 1);
    return rc;
}

/* --- Interface -------------------------------------------------------------------------------- */

static void objects_free(struct follower *follower)
{
    for (size_t i = 0; i < follower->count; i++) {
        free((void *)follower->objects[i].name.bytes);
        free((void *)follower->objects[i].head.record.value);
        free((void *)follower->objects[i].in_copy.record.value);
    }
    free(follower->objects);
    follower->objects = NULL;
    follower->count = follower->first = follower->end = 0;
}

void follower_add(struct follower *follower, const struct page *page)
{
    KHO_ASSERT(follower_is_idle(follower));
    objects_free(follower);
    if (follower->batch == NULL)
        follower->batch = abort_if_null(malloc(sizeof *follower->batch));

    for (size_t i = 0; i < page->completion.count; i++) {
        const struct kho_result *record = &page->completion.records[i];
        if (!object_key_is_head(record->key, record->key_len))
            continue;
        struct followed *one = ARRAY_PUSH(follower->objects, follower->count);
        one->name = (struct object_name){ops_copy(record->key, record->key_len), record->key_len};
        head_set(&one->head, one->name, record);
    }

    follower->read_s = page->requested_s;
    batch_begin(follower);
}

int follower_next(struct follower *follower, int timeout_ms, struct page *ret_page)
{
    struct follower_batch *batch = follower->batch;
    while (!follower_is_idle(follower)) {
        const enum follower_step step = follower->step;
        struct page page = {.requested_s = copy_now_s()};

        /* After a timeout, the batch still describes the request in flight, and must not change. */
        if (follower->tag == 0)
            step_list(follower);

        /* The step has nothing left to do. After the last one, the next batch begins. */
        if (batch->count == 0) {
            if (step == FOLLOWER_REPLACED)
                batch_begin(follower);
            else
                step_begin(follower, step + 1);
            continue;
        }

        /* The last two steps return records that the follower already has. */
        int rc = step < FOLLOWER_HEADS ? step_get(follower, timeout_ms, &page.completion) : 1;
        if (rc <= 0)
            return rc;
        if (step == FOLLOWER_COMPARE || step == FOLLOWER_CONFIRM) {
            heads_read(follower, page.completion.records);
            kho_completions_release(&page.completion, 1);
            continue;
        }

        follower->position = follower->next;
        if (step == FOLLOWER_CHUNKS)
            chunks_read(follower, page.completion.records);
        if (step == FOLLOWER_HEADS) {
            warn_of_broken(follower);

            /* The heads were read earlier, and copy_start() needs their true age to refuse old
             * ones. */
            page.requested_s = follower->batch_read_s;
            step_begin(follower, FOLLOWER_REPLACED);
        }

        /* The page shows the batch's records. Their chunks' values belong to the completion of the
         * get, which the caller releases. */
        page.completion.records = batch->records;
        page.completion.count = batch->count;
        *ret_page = page;
        return 1;
    }
    return 0;
}

void follower_fini(struct follower *follower)
{
    struct kho_completion read;
    if (follower->tag != 0) {
        struct kho_queue *queue = follower_remote(follower)->queue;
        kho_queue_cancel(queue, follower->tag);
        if (kho_queue_wait(queue, follower->tag, -1, &read) == 0)
            kho_completions_release(&read, 1);
    }
    objects_free(follower);
    free(follower->batch);
}
