/* read.c: reads heads and chunks (read.h).
 *
 * A reader keeps a window of gets in flight, and returns their values in order. It never reads the
 * head again, so it cannot mix two versions of an object. */
#include "client/lib/object/read.h"

int object_get_within(struct object_store *store, struct object_name name, bool with_data,
                      size_t len_max, struct object *ret_object)
{
    struct object object;
    if (!object_name_valid(name))
        return KHO_EOBJECTNAME;

    /* `value_len` limits the size of the head. It also makes a stat return the head's summary. */
    const struct kho_item item = {.key = name.bytes, .key_len = name.len, .value_len = len_max};
    const struct kho_request request = {
        .operation = with_data ? KHO_OP_GET : KHO_OP_STAT, .items = &item, .count = 1};
    int status = object_call(store, request, &object.completion);
    const struct kho_result *record = object.completion.records;
    if (status == 0)
        status = with_data ? object_head_decode(record->value, record->value_len, &object.head)
                           : object_summary_decode(record->value, record->value_len, &object.head);
    if (status != 0) {
        object_fini(&object);

        /* A value that exceeds even the largest head is no head. */
        return status == KHO_EVALUESIZE && len_max >= OBJECT_HEAD_MAX ? KHO_EOBJECTHEAD : status;
    }

    object.name = (struct object_name){record->key, record->key_len};
    object.version = record->version;
    object.expires_s = record->expires_s;
    *ret_object = object;
    return 0;
}

int object_get(struct object_store *store, struct object_name name, struct object *ret_object)
{
    return object_get_within(store, name, true, OBJECT_HEAD_MAX, ret_object);
}

int object_look_up(struct object_store *store, struct object_name name, struct object *ret_object)
{
    return object_get_within(store, name, false, OBJECT_HEAD_MAX, ret_object);
}

void object_fini(struct object *object)
{
    kho_completions_release(&object->completion, 1);
}

int object_chunks_find(struct object_store *store, struct object_name name,
                       const struct object_head *head)
{
    struct object_chunk_cursor cursor = {0};
    struct object_key key;
    int status = 0;
    while (status == 0 && object_head_next_chunk(head, name, store->separator, &cursor, &key) > 0)
        status = object_record_read(store, KHO_OP_STAT, key.bytes, key.len, NULL);
    return status;
}

/* Returns the status of a get of a chunk, whose value must have `len` bytes. */
static int chunk_status(int status, const struct kho_completion *chunk, size_t len)
{
    bool missing = status == KHO_ENOTFOUND || status == KHO_EVALUESIZE ||
                   (status == 0 && chunk->records->value_len != len);
    return missing ? KHO_EOBJECTCHUNK : status;
}

int object_part_checksums(struct object_store *store, const struct object *object,
                          struct object_checksum *ret_checksums)
{
    const struct object_info *info = &object->head.info;
    const struct object_run run = object_head_checksums(&object->head);
    struct object_key key;
    struct kho_completion chunk;
    memset(ret_checksums, 0, info->parts * sizeof *ret_checksums);
    if (run.size == 0)
        return 0;

    /* The checksums lie one after another in the only chunk of their run (head.h). */
    object_key_chunk(object->name, store->separator, &object->head.upload, &run, 0, &key);
    int status = object_record_get(store, key.bytes, key.len, run.size, &chunk);
    status = chunk_status(status, &chunk, run.size);

    for (size_t i = 0, len = info->checksum.len; status == 0 && i < info->parts; i++) {
        ret_checksums[i].algorithm = info->checksum.algorithm;
        ret_checksums[i].len = info->checksum.len;
        memcpy(ret_checksums[i].bytes, (const uint8_t *)chunk.records->value + i * len, len);
    }
    kho_completions_release(&chunk, 1);
    return status;
}

size_t object_chunk_locate(const struct object_head *head, uint64_t offset,
                           struct object_chunk_cursor *ret_cursor)
{
    uint32_t run = 0;
    while (run < head->run_count && offset >= object_head_run(head, run).size)
        offset -= object_head_run(head, run++).size;
    *ret_cursor = (struct object_chunk_cursor){run, (uint32_t)(offset / OBJECT_CHUNK_SIZE)};
    /* A record has no chunks, and may be longer than one. */
    return head->run_count > 0 ? offset % OBJECT_CHUNK_SIZE : offset;
}

int object_chunk_start(struct object_store *store, const struct object *object,
                       struct object_chunk_cursor *cursor, uint64_t *ret_tag)
{
    struct object_key key;
    size_t len =
        object_head_next_chunk(&object->head, object->name, store->separator, cursor, &key);
    KHO_ASSERT(len > 0);
    const struct kho_item item = {.key = key.bytes, .key_len = key.len, .value_len = len};
    const struct kho_request get = {.operation = KHO_OP_GET, .items = &item, .count = 1};
    int status = object_call_start(store, get, ret_tag);
    return status != 0 ? status : (int)len;
}

int object_chunk_finish(struct object_store *store, uint64_t tag, size_t len,
                        struct kho_completion *ret_chunk)
{
    return chunk_status(object_call_finish(store, tag, ret_chunk), ret_chunk, len);
}

/* --- Streaming -------------------------------------------------------------------------------- */

void object_reader_init(struct object_reader *reader, struct object_store *store,
                        const struct object *object, uint64_t offset, uint64_t len)
{
    const struct object_head *head = &object->head;
    struct object_chunk_cursor cursor;
    KHO_ASSERT(offset <= head->info.size && len <= head->info.size - offset);
    size_t skip = object_chunk_locate(head, offset, &cursor);
    *reader = (struct object_reader){.store = store,
                                     .object = object,
                                     .cursor = cursor,
                                     .skip = skip,
                                     .left = len,
                                     .unrequested = skip + len};
}

/* Starts gets until the window is full. If one cannot start, the reader fails. */
static void window_fill(struct object_reader *reader)
{
    struct object_store *store = reader->store;
    while (reader->unrequested > 0 && reader->requested - reader->returned < object_window(store)) {
        uint32_t slot = reader->requested % OBJECT_WINDOW_MAX;
        int len = object_chunk_start(store, reader->object, &reader->cursor, &reader->tags[slot]);
        if (len < 0) {
            reader->status = len;
            return;
        }
        reader->lens[slot] = (size_t)len;
        reader->unrequested -= kho_min(reader->lens[slot], reader->unrequested);
        reader->requested++;
    }
}

int object_reader_next(struct object_reader *reader, const void **ret_bytes)
{
    const uint8_t *bytes = reader->object->head.body;
    size_t len = reader->skip + reader->left;
    kho_completions_release(&reader->current, 1);
    if (reader->status != 0 || reader->left == 0)
        return reader->status;

    /* Without runs, all of the data is in the head, and is returned at once. */
    if (reader->object->head.run_count > 0) {
        window_fill(reader);
        if (reader->status != 0)
            return reader->status;

        uint32_t slot = reader->returned++ % OBJECT_WINDOW_MAX;
        reader->status = object_chunk_finish(reader->store, reader->tags[slot], reader->lens[slot],
                                             &reader->current);
        if (reader->status != 0)
            return reader->status;
        bytes = reader->current.records->value;
        len = kho_min(len, reader->lens[slot]);

        /* Fetch ahead while the caller uses this chunk. A window of 1 has memory for only one
         * chunk. */
        if (object_window(reader->store) > 1)
            window_fill(reader);
    }

    *ret_bytes = bytes + reader->skip;
    len -= reader->skip;
    reader->skip = 0;
    reader->left -= len;
    return (int)len;
}

void object_reader_fini(struct object_reader *reader)
{
    while (reader->returned < reader->requested) {
        uint64_t tag = reader->tags[reader->returned++ % OBJECT_WINDOW_MAX];
        kho_queue_cancel(reader->store->queue, tag);
        (void)kho_queue_finish(reader->store->queue, tag, NULL);
    }
    kho_completions_release(&reader->current, 1);
}
