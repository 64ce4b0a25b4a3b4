/* write.c: streams an object or a part into one run of chunks, and commits it (commit.h).
 *
 * The writer fills a ring of buffers. It sends a buffer when that is full, and keeps it until the
 * put has succeeded, because a put that is in doubt must be repeated. If all data fits in a head,
 * the writer sends nothing before the commit. Before its first chunk, it looks at the present
 * object. If the condition is false, the write ends there. If that object is locked, the writer
 * compares its chunks instead of sending them (locked.h).
 *
 * Failure: no head or part record names a run before its commit, so its writer may delete it. That
 * frees the quota at once, and removes what an upload has written after its erasure.
 *
 * Each put of a chunk follows a check of the collection's id. Otherwise, a take-over that is undone
 * could leave some chunks in the other collection. Before such a put, the marker is checked too, at
 * most once per second, so that an erased upload stops. */
#include "client/lib/object/write.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/clock.h>
#include <openssl/evp.h>

#include "client/lib/object/commit.h"
#include "client/lib/object/locked.h"
#include "client/lib/object/quota.h"

enum { MARKER_CHECK_MS = 1000 };

struct buffer {
    uint8_t *bytes;
    size_t len, capacity;
    uint64_t tag; /* of the put in flight, or 0 */
};

struct object_writer {
    struct object_store *store;
    struct object_name name;
    struct object_write_options options;
    struct kho_id upload; /* zero until an object needs an upload marker */
    struct object_run run;
    EVP_MD_CTX *md5;       /* NULL if the caller computes it */
    uint64_t checked_ms;   /* when the marker was last checked, or the writer was created */
    uint32_t sent;         /* the number of chunks whose puts have begun */
    uint32_t confirmed;    /* the number of chunks whose puts have succeeded */
    int status;            /* 0, or the error that has ended the write */
    bool committed, named; /* `named` is set if a head or a part record may name the run */
    bool has_looked;       /* at the present object */
    bool compares;         /* `comparison` has begun */
    struct object_comparison comparison;
    struct buffer ring[OBJECT_WINDOW_MAX + 1];
};

static struct buffer *buffer_of(struct object_writer *writer, uint32_t index)
{
    return &writer->ring[index % object_chunks_held(writer->store)];
}

static void chunk_key(const void *arg, size_t index, struct object_key *ret_key)
{
    const struct object_writer *writer = arg;
    object_key_chunk(writer->name, writer->store->separator, &writer->upload, &writer->run,
                     (uint32_t)index, ret_key);
}

/* Returns the item that puts a chunk. It borrows `key`. */
static struct kho_item chunk_item(struct object_writer *writer, uint32_t index,
                                  struct object_key *key)
{
    const struct buffer *buffer = buffer_of(writer, index);
    chunk_key(writer, index, key);
    return (struct kho_item){
        .key = key->bytes, .key_len = key->len, .value = buffer->bytes, .value_len = buffer->len};
}

/* Works like object_store_check(), which cannot tell a lost grant from a lost collection. The nodes
 * can, so this returns KHO_EDENIED if they refuse to show the marker. */
static int collection_check(struct object_writer *writer)
{
    int status = object_store_check(writer->store);
    if (status == KHO_ECOLLECTIONGONE &&
        marker_check(writer->store, writer->name, &writer->upload) == KHO_EDENIED)
        return KHO_EDENIED;
    return status;
}

/* Waits until at most `in_flight` puts remain. */
static int chunks_confirm(struct object_writer *writer, uint32_t in_flight)
{
    for (; writer->sent - writer->confirmed > in_flight; writer->confirmed++) {
        struct buffer *buffer = buffer_of(writer, writer->confirmed);

        /* The tag 0 means that chunk_send() could not start the put, so it is retried below. */
        int status = buffer->tag != 0 ? object_call_finish(writer->store, buffer->tag, NULL)
                                      : KHO_EUNAVAILABLE;
        buffer->tag = 0;

        /* A chunk always has the same value, so it does not matter if it is written twice. */
        if (kho_error_is_retryable(status) || status == KHO_EUNDECIDABLE) {
            struct object_key key;
            const struct kho_item item = chunk_item(writer, writer->confirmed, &key);
            status = collection_check(writer);
            if (status == 0)
                status = object_record_write(writer->store, KHO_OP_PUT, &item, NULL);
        }

        /* No head names the chunk yet, so a put in doubt does not leave the object in doubt. */
        if (status != 0)
            return status == KHO_EINDOUBT ? KHO_EUNAVAILABLE : status;
        buffer->len = 0;
    }
    return 0;
}

/* Starts the put of the buffer that is being filled. */
static int chunk_put(struct object_writer *writer)
{
    struct object_store *store = writer->store;
    struct buffer *buffer = buffer_of(writer, writer->sent);
    const struct object_head marker = {.info.time_ms = wall_clock_ms()};

    /* Make room in the window. A measurement of the quota misses the puts in flight, so wait for
     * all of them if one is due. */
    int status = chunks_confirm(writer, quota_would_measure(store) ? 0 : object_window(store) - 1);
    if (status == 0)
        status = quota_admit(store, buffer->len);

    /* The marker must exist before the first chunk, which the sweep would otherwise take for
     * garbage. */
    if (status == 0 && kho_id_is_zero(&writer->upload))
        status = marker_create(store, writer->name, false, &marker, &writer->upload);

    /* Notice an abort or an erasure early, instead of uploading the rest in vain. Other errors can
     * be ignored, because the commit checks the marker again. */
    if (status == 0 && clock_ms() >= writer->checked_ms + MARKER_CHECK_MS) {
        writer->checked_ms = clock_ms();
        if (marker_check(store, writer->name, &writer->upload) == KHO_ENOUPLOAD)
            return KHO_ENOUPLOAD;
    }
    if (status == 0)
        status = collection_check(writer);
    if (status != 0)
        return status;

    struct object_key key;
    const struct kho_item item = chunk_item(writer, writer->sent++, &key);
    const struct kho_request put = {
        .operation = KHO_OP_PUT, .flags = REQUEST_BORROW_VALUES, .items = &item, .count = 1};
    status = object_call_start(store, put, &buffer->tag);
    return kho_error_is_retryable(status) ? 0 : status; /* chunks_confirm() tries again */
}

static bool is_part(const struct object_writer *writer)
{
    return object_id_is_multipart(&writer->upload);
}

/* Finds out whether the upload may store chunks. The commit repeats these checks. */
static int present_examine(struct object_writer *writer)
{
    const struct object_write_options *options = &writer->options;
    struct object present = {0};
    writer->has_looked = true;
    if (options->condition.check == NULL && writer->store->locked_for_s == 0)
        return 0;

    int status = object_look_up(writer->store, writer->name, &present);
    const bool exists = status == 0;

    /* The denial of the first write names the right that an upload needs. */
    if (status == KHO_EDENIED && options->condition.check == NULL)
        return 0;
    if (!exists && status != KHO_ENOTFOUND)
        return status == KHO_EOBJECTHEAD ? 0 : status;
    status = options->condition.check != NULL
                 ? options->condition.check(exists ? &present : NULL, options->condition.arg)
                 : 0;

    if (status == 0 && exists && object_is_locked(writer->store, &present)) {
        status = is_part(writer) ||
                         object_has_properties(&present, options->metadata, options->expires_s)
                     ? object_comparison_init(&writer->comparison, writer->store, writer->name,
                                              is_part(writer) ? writer->run.part : 0)
                     : KHO_ELOCKED;
        writer->compares = status == 0;
    }
    object_fini(&present);
    return status;
}

/* Puts or compares the buffer that is being filled. */
static int chunk_send(struct object_writer *writer)
{
    struct buffer *buffer = buffer_of(writer, writer->sent);
    int status = writer->has_looked ? 0 : present_examine(writer);
    if (status != 0 || !writer->compares)
        return status != 0 ? status : chunk_put(writer);

    status = object_comparison_add(&writer->comparison, buffer->bytes, buffer->len);
    buffer->len = 0;
    return status;
}

static int buffer_append(struct buffer *buffer, const void *bytes, size_t len)
{
    if (buffer->len + len > buffer->capacity) {
        /* A server reserves memory by the object's size, so a small one must not take a chunk's. */
        size_t capacity = kho_min(2 * (buffer->len + len), OBJECT_CHUNK_SIZE);
        uint8_t *grown = realloc(buffer->bytes, capacity);
        if (grown == NULL)
            return -ENOMEM;
        buffer->bytes = grown;
        buffer->capacity = capacity;
    }
    memcpy(buffer->bytes + buffer->len, bytes, len);
    buffer->len += len;
    return 0;
}

/* --- The writer ------------------------------------------------------------------------------- */

int object_writer_create(struct object_store *store, struct object_name name,
                         const struct object_write_options *options,
                         struct object_writer **ret_writer)
{
    if (!object_name_valid(name))
        return KHO_EOBJECTNAME;

    struct object_writer *writer = malloc(sizeof *writer);
    if (writer == NULL)
        return -ENOMEM;

    /* An ordinary object is one run with the part number 1, a random id and no bytes yet. */
    *writer = (struct object_writer){
        .store = store, .name = name, .run = {1, run_id_draw(), 0}, .checked_ms = clock_ms()};
    if (options != NULL)
        writer->options = *options;

    if (!writer->options.md5_by_caller) {
        writer->md5 = EVP_MD_CTX_new();
        if (writer->md5 == NULL || EVP_DigestInit(writer->md5, EVP_md5()) != 1) {
            object_writer_destroy(writer);
            return -ENOMEM;
        }
    }
    *ret_writer = writer;
    return 0;
}

void object_writer_set_part(struct object_writer *writer, const struct kho_id *upload,
                            uint16_t number)
{
    KHO_ASSERT(number >= 1 && number <= OBJECT_PARTS_MAX);
    writer->upload = *upload;
    writer->run.part = number;
}

int object_writer_write(struct object_writer *writer, const void *bytes, size_t len)
{
    KHO_ASSERT(!writer->committed);
    if (writer->status == 0 && len > OBJECT_SIZE_MAX - writer->run.size)
        writer->status = KHO_EOBJECTSIZE;

    for (const uint8_t *at = bytes; writer->status == 0 && len > 0;) {
        struct buffer *buffer = buffer_of(writer, writer->sent);
        size_t taken = kho_min(len, OBJECT_CHUNK_SIZE - buffer->len);
        writer->status = buffer_append(buffer, at, taken);
        if (writer->status == 0 && buffer->len == OBJECT_CHUNK_SIZE)
            writer->status = chunk_send(writer);
        if (writer->status == 0) /* The next buffer must be free. */
            writer->status = chunks_confirm(writer, object_chunks_held(writer->store) - 1);

        if (writer->md5 != NULL)
            EVP_DigestUpdate(writer->md5, at, taken);
        writer->run.size += taken;
        at += taken;
        len -= taken;
    }
    return writer->status;
}

/* Records that the block of the writer's part is in use (key.h), unless that is known. */
static int block_mark(struct object_writer *writer, const struct object_head *head)
{
    struct object_store *store = writer->store;
    struct object_key key;
    size_t block = (writer->run.part - 1u) / OBJECT_BLOCK_PARTS;
    object_key_part(writer->name, store->separator, &writer->upload, object_block_part(block),
                    &key);
    int status = block > 0 ? object_record_read(store, KHO_OP_STAT, key.bytes, key.len, NULL) : 0;
    if (status == KHO_ENOTFOUND)
        status =
            head_put(store, (struct kho_item){.key = key.bytes, .key_len = key.len}, head, NULL);
    /* Concurrent parts can hide the outcome of the put, but any of their records will do. */
    if (status == KHO_EINDOUBT)
        status = object_record_read(store, KHO_OP_STAT, key.bytes, key.len, NULL);
    return status == KHO_ENOTFOUND ? KHO_EUNAVAILABLE : status;
}

/* Writes the part record, unless the upload has ended. */
static int part_commit(struct object_writer *writer, const struct object_head *head)
{
    struct object_store *store = writer->store;
    struct object_key key;
    object_key_part(writer->name, store->separator, &writer->upload, writer->run.part, &key);
    const struct kho_item item = {.key = key.bytes, .key_len = key.len};
    int status = marker_check(store, writer->name, &writer->upload);
    if (status == 0)
        status = block_mark(writer, head);
    return status == 0 ? head_put(store, item, head, NULL) : status;
}

/* Ends the repetition of a whole locked object, whose properties it gives to `head`. */
static int repetition_commit(struct object_writer *writer, struct object_head *head)
{
    head->info = writer->comparison.object.head.info;
    if (writer->options.ret_version != NULL)
        *writer->options.ret_version = writer->comparison.object.version;
    return 0;
}

/* Finishes the run, and writes the head or the part record that names it. */
static int run_commit(struct object_writer *writer, struct object_head *head)
{
    uint8_t run[OBJECT_RUN_SIZE];
    int status = buffer_of(writer, writer->sent)->len > 0 ? chunk_send(writer) : 0;
    if (status == 0)
        status = writer->compares ? object_comparison_end(&writer->comparison)
                                  : chunks_confirm(writer, 0);
    if (status != 0)
        return status;
    if (writer->compares && !is_part(writer))
        return repetition_commit(writer, head);

    if (writer->compares)
        writer->run.id = OBJECT_RUN_REPEATED;
    object_run_encode(&writer->run, run);
    struct object_head whole = *head;
    whole.upload = writer->upload;
    whole.run_count = 1;
    whole.body = run;
    status = is_part(writer) ? part_commit(writer, &whole)
                             : head_commit(writer->store, writer->name, &whole, &writer->options);

    /* A write in doubt may have been applied, so object_writer_destroy() must keep its chunks
     * too. */
    writer->named = status == 0 || status == KHO_EINDOUBT;
    return status;
}

int object_writer_commit(struct object_writer *writer, const uint8_t *md5,
                         const struct object_checksum *checksum, struct object_info *ret_info)
{
    KHO_ASSERT(!writer->committed && (md5 != NULL) == writer->options.md5_by_caller);
    writer->committed = true;
    if (writer->status != 0)
        return writer->status;

    struct object_head head = {.info = {.size = writer->run.size, .time_ms = wall_clock_ms()},
                               .metadata = writer->options.metadata,
                               .body = writer->ring[0].bytes};
    if (md5 != NULL)
        memcpy(head.info.md5, md5, sizeof head.info.md5);
    else
        EVP_DigestFinal(writer->md5, head.info.md5, NULL);
    if (checksum != NULL)
        head.info.checksum = *checksum;

    /* A small object fits in its head. A part always needs a run, for the completed object to
     * name. */
    if (head.info.size > OBJECT_INLINE_MAX || is_part(writer)) {
        writer->status = run_commit(writer, &head);
    } else {
        writer->status = quota_admit(writer->store, object_head_encode(&head, NULL));
        if (writer->status == 0)
            writer->status = head_commit(writer->store, writer->name, &head, &writer->options);
    }

    if (writer->status == 0 && ret_info != NULL)
        *ret_info = head.info;
    return writer->status;
}

void object_writer_destroy(struct object_writer *writer)
{
    if (writer == NULL)
        return;

    struct object_store store = *writer->store; /* the detail of the original failure stays */
    if (writer->compares)
        object_comparison_fini(&writer->comparison);

    /* The puts are not cancelled, because one that is in doubt could land after its deletion. */
    for (size_t i = 0; i < KHO_COUNT_OF(writer->ring); i++) {
        if (writer->ring[i].tag != 0)
            (void)kho_queue_finish(store.queue, writer->ring[i].tag, NULL);
        free(writer->ring[i].bytes);
    }

    /* A multipart upload keeps its marker, because its other parts still need it. */
    bool succeeded = writer->committed && writer->status == 0;
    if (!succeeded && !kho_id_is_zero(&writer->upload) && !is_part(writer))
        (void)marker_delete(&store, writer->name, &writer->upload);

    /* Chunks that a head or a part record may name must stay, even after a failure. Those of a
     * locked collection are left to the sweep (R20). */
    if (!writer->named && writer->sent > 0 && store.locked_for_s == 0)
        records_discard(&store, writer->sent, chunk_key, writer);

    EVP_MD_CTX_free(writer->md5);
    free(writer);
}

int object_delete(struct object_store *store, struct object_name name,
                  const struct object_condition *condition)
{
    struct object_write_options options = {0};
    if (condition != NULL)
        options.condition = *condition;
    return object_name_valid(name) ? head_commit(store, name, NULL, &options) : KHO_EOBJECTNAME;
}
