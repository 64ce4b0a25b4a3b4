/* upload.c: the steps of a multipart upload (upload.h). write.c writes the parts.
 *
 * Parts are looked up by their numbers. A listing of the group would need a further right, and
 * would make the nodes read every chunk. */
#include "client/tools/object/upload.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/clock.h>
#include <openssl/evp.h>

#include "client/lib/object/commit.h"
#include "client/lib/object/locked.h"
#include "client/lib/object/quota.h"

enum { PART_RECORD_MAX = 256, BLOCKS = OBJECT_PARTS_MAX / OBJECT_BLOCK_PARTS };

int object_upload_create(struct object_store *store, struct object_name name,
                         struct object_metadata metadata, const struct object_checksum *checksum,
                         struct kho_id *ret_id)
{
    struct object_head marker = {.info.time_ms = wall_clock_ms(), .metadata = metadata};
    if (!object_name_valid(name))
        return KHO_EOBJECTNAME;
    if (checksum != NULL)
        marker.info.checksum = *checksum;
    int status = quota_admit(store, object_head_encode(&marker, NULL));
    return status == 0 ? marker_create(store, name, true, &marker, ret_id) : status;
}

int object_upload_open(struct object_store *store, struct object_name name, const struct kho_id *id,
                       struct object_upload *ret_upload)
{
    struct object_upload upload = {.store = store, .name = name, .id = *id};
    struct object_key key;
    if (!object_name_valid(name) || !object_id_is_multipart(id))
        return KHO_ENOUPLOAD;

    object_key_marker(name, store->separator, id, &key);
    int status =
        object_record_get(store, key.bytes, key.len, OBJECT_INLINE_MAX, &upload.completion);
    const struct kho_result *record = upload.completion.records;
    if (status == 0)
        status = object_head_decode(record->value, record->value_len, &upload.marker);

    if (status == 0)
        *ret_upload = upload;
    else
        object_upload_fini(&upload);
    return status == KHO_ENOTFOUND || status == KHO_EVALUESIZE ? KHO_ENOUPLOAD : status;
}

void object_upload_fini(struct object_upload *upload)
{
    kho_completions_release(&upload->completion, 1);
}

int object_upload_abort(const struct object_upload *upload)
{
    return marker_delete(upload->store, upload->name, &upload->id);
}

/* --- Parts ------------------------------------------------------------------------------------ */

/* Fills in a part from the get of its record. An invalid record counts as absent. */
static int part_decode(const struct kho_result *record, struct object_part *part)
{
    struct object_head head;
    *part = (struct object_part){.number = part->number};
    if (record->status != 0)
        return record->status == KHO_ENOTFOUND || record->status == KHO_EVALUESIZE ? 0
                                                                                   : record->status;
    if (object_head_decode(record->value, record->value_len, &head) != 0 || head.run_count != 1)
        return 0;
    part->present = true;
    part->info = head.info;
    part->info.parts = 0;
    part->run = object_head_run(&head, 0).id;
    return 0;
}

int object_part_writer_create(const struct object_upload *upload, uint16_t number,
                              bool md5_by_caller, struct object_writer **ret_writer)
{
    const struct object_write_options options = {.md5_by_caller = md5_by_caller};
    int status = object_writer_create(upload->store, upload->name, &options, ret_writer);
    if (status == 0)
        object_writer_set_part(*ret_writer, &upload->id, number);
    return status;
}

int object_parts_get(const struct object_upload *upload, struct object_part *parts, size_t count)
{
    struct {
        struct object_key keys[OBJECT_LOOKUP_BATCH];
        struct kho_item items[OBJECT_LOOKUP_BATCH];
    } *batch = malloc(sizeof *batch);
    int status = batch != NULL ? 0 : -ENOMEM;
    for (size_t done = 0; status == 0 && done < count; done += OBJECT_LOOKUP_BATCH) {
        const struct kho_request request = {.operation = KHO_OP_GET,
                                            .items = batch->items,
                                            .count = kho_min(count - done, OBJECT_LOOKUP_BATCH)};
        struct kho_completion found;
        for (size_t i = 0; i < request.count; i++) {
            struct object_key *key = &batch->keys[i];
            object_key_part(upload->name, upload->store->separator, &upload->id,
                            parts[done + i].number, key);
            batch->items[i] = (struct kho_item){
                .key = key->bytes, .key_len = key->len, .value_len = PART_RECORD_MAX};
        }

        /* A missing part is no failure, so part_decode() judges each record's status. */
        (void)object_call(upload->store, request, &found);
        status = found.status < 0 ? found.status : 0;
        for (size_t i = 0; status == 0 && i < found.count; i++)
            status = part_decode(&found.records[i], &parts[done + i]);
        kho_completions_release(&found, 1);
    }

    free(batch);
    return status;
}

int object_parts_list(const struct object_upload *upload, unsigned after,
                      struct object_part *ret_parts, size_t capacity)
{
    struct object_part batch[OBJECT_BLOCK_PARTS], blocks[BLOCKS] = {{.present = true}};
    size_t found = 0;

    /* Looking up all possible numbers would be slow, so first learn which blocks of numbers are in
     * use. A block in use has a record that says so, except for the first, which is always searched
     * (key.h). */
    for (size_t i = 1; i < BLOCKS; i++)
        blocks[i].number = object_block_part(i);
    int status = object_parts_get(upload, blocks + 1, BLOCKS - 1);

    /* Each round covers the rest of one block. The parts of an unused block stay absent without a
     * look-up. */
    while (status == 0 && after < OBJECT_PARTS_MAX && found < capacity) {
        bool in_use = blocks[after / OBJECT_BLOCK_PARTS].present;
        size_t count = OBJECT_BLOCK_PARTS - after % OBJECT_BLOCK_PARTS;
        for (size_t i = 0; i < count; i++)
            batch[i] = (struct object_part){.number = (uint16_t)++after};
        if (in_use)
            status = object_parts_get(upload, batch, count);
        for (size_t i = 0; i < count && found < capacity; i++)
            if (batch[i].present)
                ret_parts[found++] = batch[i];
    }
    return status != 0 ? status : (int)found;
}

/* --- Completing ------------------------------------------------------------------------------- */

/* Stores the parts' checksums in a chunk and names it in `head`, if all are of the head's kind. */
static int checksums_store(const struct object_upload *upload, const struct object_part *parts,
                           struct object_head *head, uint8_t *buffer)
{
    const struct object_checksum *kind = &head->info.checksum;
    for (size_t i = 0; i < head->run_count; i++) {
        const struct object_checksum *one = &parts[i].info.checksum;
        if (kind->len == 0 || one->len != kind->len || one->algorithm != kind->algorithm)
            return 0;
        memcpy(buffer + i * kind->len, one->bytes, kind->len);
    }

    head->checksums_run = run_id_draw();
    const struct object_run run = object_head_checksums(head);
    struct object_key key;
    object_key_chunk(upload->name, upload->store->separator, &upload->id, &run, 0, &key);
    const struct kho_item item = {
        .key = key.bytes, .key_len = key.len, .value = buffer, .value_len = run.size};
    int status = object_record_write(upload->store, KHO_OP_PUT, &item, NULL);

    /* No head names this chunk yet, so the object itself is not in doubt. */
    return status == KHO_EINDOUBT ? KHO_EUNAVAILABLE : status;
}

/* Writes the runs to `runs`, and sets the size and the MD5 of the whole object. */
static int parts_join(const struct object_part *parts, struct object_info *info, uint8_t *runs,
                      uint8_t *buffer)
{
    for (size_t i = 0; i < info->parts; i++) {
        const struct object_part *part = &parts[i];
        KHO_ASSERT(part->present && part->number > (i > 0 ? parts[i - 1].number : 0));
        object_run_encode(&(struct object_run){part->number, part->run, part->info.size},
                          runs + i * OBJECT_RUN_SIZE);
        memcpy(buffer + i * OBJECT_MD5_SIZE, part->info.md5, OBJECT_MD5_SIZE);
        info->size += part->info.size;
    }
    if (EVP_Digest(buffer, (size_t)info->parts * OBJECT_MD5_SIZE, info->md5, NULL, EVP_md5(),
                   NULL) != 1)
        return -ENOMEM;
    return info->size <= OBJECT_SIZE_MAX ? 0 : KHO_EOBJECTSIZE;
}

struct used_parts {
    const struct object_upload *upload;
    const struct object_part *parts;
    size_t count; /* the indexes from this one on are the blocks after the first */
};

static void used_part_key(const void *arg, size_t index, struct object_key *ret_key)
{
    const struct used_parts *used = arg;
    object_key_part(used->upload->name, used->upload->store->separator, &used->upload->id,
                    index < used->count ? used->parts[index].number
                                        : object_block_part(index - used->count + 1),
                    ret_key);
}

int object_upload_complete(const struct object_upload *upload, const struct object_part *parts,
                           size_t count, const struct object_checksum *checksum,
                           const struct object_write_options *options, struct object_info *ret_info)
{
    KHO_ASSERT(count >= 1 && count <= OBJECT_PARTS_MAX);
    uint8_t *runs = malloc(count * (OBJECT_RUN_SIZE + OBJECT_CHECKSUM_MAX));
    if (runs == NULL)
        return -ENOMEM;

    uint8_t *buffer = runs + count * OBJECT_RUN_SIZE; /* for the MD5s, and then the checksums */
    const struct object_write_options defaults = {0};
    struct object_head head = {.info = {.time_ms = wall_clock_ms(), .parts = (uint16_t)count},
                               .metadata = upload->marker.metadata,
                               .upload = upload->id,
                               .run_count = (uint32_t)count,
                               .body = runs};
    if (checksum != NULL)
        head.info.checksum = *checksum;

    /* A part that repeats that of a locked object has no chunks, so no head may name it. */
    bool is_repeated = false;
    for (size_t i = 0; i < count; i++)
        is_repeated |= parts[i].run == OBJECT_RUN_REPEATED;

    int status = parts_join(parts, &head.info, runs, buffer);
    if (status == 0 && !is_repeated)
        status = checksums_store(upload, parts, &head, buffer);
    if (status == 0)
        status = (is_repeated ? head_find_repeated : head_commit)(
            upload->store, upload->name, &head, options != NULL ? options : &defaults);
    free(runs);
    if (status != 0)
        return status;

    /* If the part records stayed, the sweep would have to touch the head of every upload. That
     * includes the record that each block of part numbers after the first may have (key.h). */
    size_t block_records = (parts[count - 1].number - 1u) / OBJECT_BLOCK_PARTS;
    records_discard(upload->store, count + block_records, used_part_key,
                    &(struct used_parts){upload, parts, count});
    *ret_info = head.info;
    return 0;
}

int object_upload_completed(struct object_store *store, struct object_name name,
                            const struct kho_id *id, struct object_info *ret_info)
{
    struct object current;
    int status = object_id_is_multipart(id) ? object_look_up(store, name, &current) : KHO_ENOTFOUND;
    if (status != 0)
        return status == KHO_ENOTFOUND || status == KHO_EOBJECTHEAD ? KHO_ENOUPLOAD : status;
    if (kho_id_equal(&current.head.upload, id))
        *ret_info = current.head.info;
    else
        status = KHO_ENOUPLOAD;
    object_fini(&current);
    return status;
}
