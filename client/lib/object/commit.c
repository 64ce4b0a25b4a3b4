/* commit.c: see commit.h.
 *
 * Markers and heads are examined without their data, so that the audit log does not say
 * that a writer has read the object. */
#include "client/lib/object/commit.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/aged_version.h>
#include <internal/base/clock.h>
#include <openssl/rand.h>

#include "client/lib/object/locked.h"

enum { DISCARD_BATCH = 256 };

static void random_fill(void *bytes, int len)
{
    int drawn = RAND_bytes(bytes, len);
    KHO_ASSERT(drawn == 1);
}

uint64_t run_id_draw(void)
{
    uint64_t id;
    random_fill(&id, sizeof id);
    return id | 1;
}

int head_put(struct object_store *store, struct kho_item item, const struct object_head *head,
             struct kho_result *ret_result)
{
    uint8_t *value = malloc(object_head_encode(head, NULL));
    if (value == NULL)
        return -ENOMEM;
    item.value = value;
    item.value_len = object_head_encode(head, value);
    int status = object_record_write(store, KHO_OP_PUT, &item, ret_result);
    free(value);
    return status;
}

/* --- Upload markers --------------------------------------------------------------------------- */

int marker_create(struct object_store *store, struct object_name name, bool multipart,
                  const struct object_head *marker, struct kho_id *ret_upload)
{
    struct object_key key;
    random_fill(ret_upload->bytes, sizeof ret_upload->bytes);
    ret_upload->bytes[0] = (uint8_t)((ret_upload->bytes[0] & ~1u) | multipart);
    object_key_marker(name, store->separator, ret_upload, &key);
    int status =
        head_put(store, (struct kho_item){.key = key.bytes, .key_len = key.len}, marker, NULL);
    /* Nobody learns the id, so a marker that is in doubt has no effect. */
    return status == KHO_EINDOUBT ? KHO_EUNAVAILABLE : status;
}

/* Works like marker_check(), and gets when the upload began. */
static int marker_date(struct object_store *store, struct object_name name,
                       const struct kho_id *upload, uint64_t *ret_began_ms)
{
    struct object_key key;
    struct kho_completion marker;
    object_key_marker(name, store->separator, upload, &key);
    int status = object_record_read(store, KHO_OP_STAT, key.bytes, key.len, &marker);
    if (status == 0)
        *ret_began_ms = object_version_ms(marker.records->version);
    kho_completions_release(&marker, 1);
    return status == KHO_ENOTFOUND ? KHO_ENOUPLOAD : status;
}

int marker_check(struct object_store *store, struct object_name name, const struct kho_id *upload)
{
    uint64_t began_ms;
    return marker_date(store, name, upload, &began_ms);
}

int marker_delete(struct object_store *store, struct object_name name, const struct kho_id *upload)
{
    struct object_key key;
    object_key_marker(name, store->separator, upload, &key);
    return object_record_write(store, KHO_OP_DEL,
                               &(struct kho_item){.key = key.bytes, .key_len = key.len}, NULL);
}

int chunk_copy(struct object_store *store, const struct object_key_fields *chunk,
               const struct kho_result *record, const struct kho_id *upload, uint64_t *copied,
               int (*permit)(void *arg), void *arg)
{
    struct object_key key;
    object_key_chunk(chunk->name, store->separator, upload,
                     &(struct object_run){.part = chunk->part, .id = chunk->run}, chunk->index,
                     &key);

    /* First write a tombstone, through which an erasure can find the key (R14.11). If the key has a
     * value, the chunk has been copied already. */
    struct kho_item item = {.key = key.bytes, .key_len = key.len, .condition = KHO_IF_ABSENT};
    struct kho_result tombstone = {0};
    int status = marker_check(store, chunk->name, upload); /* an erasure deletes it */
    if (status == 0)
        status = object_record_write(store, KHO_OP_DEL, &item, &tombstone);
    if (status == KHO_ECHANGED)
        return 0;
    if (status == 0)
        status = permit(arg);

    /* The put names the tombstone, so it fails if an erasure has deleted the key since. */
    item.value = record->value;
    item.value_len = record->value_len;
    item.version = tombstone.version;
    if (status == 0)
        status = object_record_write(store, KHO_OP_PUT, &item, NULL);
    *copied += status == 0 ? record->value_len : 0;
    return status == KHO_ECHANGED ? KHO_ENOUPLOAD : status;
}

/* --- Heads ------------------------------------------------------------------------------------ */

/* Step 2: gives `item` the condition that the head is still as it is now. */
static int head_examine(struct object_store *store, const struct object_condition *condition,
                        struct kho_item *item)
{
    struct object current = {0};
    int status;

    /* Only the caller's condition needs the head's contents. Otherwise its version is enough. */
    if (condition->check != NULL) {
        status = object_look_up(store, (struct object_name){item->key, item->key_len}, &current);
    } else {
        status =
            object_record_read(store, KHO_OP_STAT, item->key, item->key_len, &current.completion);
        if (status == 0)
            current.version = current.completion.records->version;
    }

    bool exists = status == 0;
    item->condition = exists ? KHO_IF_VERSION : KHO_IF_ABSENT;
    item->version = current.version;
    if (exists || status == KHO_ENOTFOUND)
        status = condition->check != NULL
                     ? condition->check(exists ? &current : NULL, condition->arg)
                     : 0;
    object_fini(&current);
    return status;
}

/* Gets the nodes' time from the version of a tombstone, under the key of a part that no upload has.
 * A full index stores none, so this machine's clock then stands in. */
static int nodes_time(struct object_store *store, struct object_name name,
                      const struct kho_id *upload, uint64_t *ret_ms)
{
    struct object_key key;
    struct kho_result tombstone;
    object_key_part(name, store->separator, upload, 0, &key);
    const int status = object_record_write(
        store, KHO_OP_DEL, &(struct kho_item){.key = key.bytes, .key_len = key.len}, &tombstone);
    if (status != 0)
        return status == KHO_EINDOUBT ? KHO_EUNAVAILABLE : status;
    *ret_ms =
        tombstone.version.counter != 0 ? object_version_ms(tombstone.version) : wall_clock_ms();
    return 0;
}

/* Step 3. It aborts an upload whose chunks would be unlocked before its head (R20). */
static int upload_check(struct object_store *store, struct object_name name,
                        const struct kho_id *upload, struct kho_version age_of)
{
    const uint64_t allowed_ms = kho_min(store->locked_for_s, OBJECT_LOCKED_UPLOAD_MAX_S) * 1000;
    uint64_t head_ms = aged_born_ms(age_of), began_ms = 0;
    int status = store->locked_for_s != 0 && age_of.counter == 0
                     ? nodes_time(store, name, upload, &head_ms)
                     : 0;
    if (status == 0)
        status = marker_date(store, name, upload, &began_ms);
    if (status != 0 || store->locked_for_s == 0 || head_ms <= began_ms + allowed_ms)
        return status;

    (void)marker_delete(store, name, upload); /* otherwise the sweep deletes it */
    return object_fail(store, KHO_ENOUPLOAD,
                       "the upload has taken longer than the collection's lock or than 8 days; "
                       "upload faster or lengthen the lock");
}

/* Gets the version that a later tombstone of the name will be above. */
static int tombstone_find(struct object_store *store, struct object_name name,
                          struct kho_version *ret_version)
{
    struct kho_completion found;
    int status = object_record_read(store, KHO_OP_STAT, name.bytes, name.len, &found);
    const bool has_version = found.count == 1 && found.records->version.counter != 0;
    *ret_version = has_version ? found.records->version : (struct kho_version){.counter = 1};
    kho_completions_release(&found, 1);
    return status == KHO_ENOTFOUND ? 0 : status;
}

int head_find_repeated(struct object_store *store, struct object_name name,
                       const struct object_head *head, const struct object_write_options *options)
{
    struct object stored;
    int status = object_find_repeated(store, name, head, options->expires_s, &stored);
    if (status != 0)
        return status;

    if (options->condition.check != NULL)
        status = options->condition.check(&stored, options->condition.arg);
    if (status == 0 && options->ret_version != NULL)
        *options->ret_version = stored.version;
    if (status == 0 && head->run_count > 0)
        (void)marker_delete(store, name, &head->upload); /* otherwise the sweep deletes it */
    object_fini(&stored);
    return status;
}

/* Step 5. `item` has written the head with the version `written`. */
static int upload_confirm(struct object_store *store, const struct kho_id *upload,
                          const struct kho_item *item, struct kho_version written)
{
    const struct object_name name = {item->key, item->key_len};
    const struct kho_item own = {
        .key = name.bytes, .key_len = name.len, .condition = KHO_IF_VERSION, .version = written};
    int status = store->locked_for_s != 0 ? 0 : marker_check(store, name, upload);
    if (status == 0) {
        (void)marker_delete(store, name, upload); /* otherwise the sweep deletes it */
        return 0;
    }

    /* If the marker is gone, the chunks may be gone too. A head that took a free name can be
     * withdrawn, but one that replaced an object cannot. */
    bool withdrawn = status == KHO_ENOUPLOAD && item->condition == KHO_IF_ABSENT &&
                     object_record_write(store, KHO_OP_DEL, &own, NULL) == 0;
    return withdrawn ? KHO_ENOUPLOAD : KHO_EINDOUBT;
}

int head_commit(struct object_store *store, struct object_name name, const struct object_head *head,
                const struct object_write_options *options)
{
    struct kho_item item = {
        .key = name.bytes, .key_len = name.len, .expires_s = options->expires_s};
    struct kho_result written;
    bool has_runs = head != NULL && head->run_count > 0;
    const bool needs_tombstone =
        has_runs && store->locked_for_s != 0 && options->tombstone.counter == 0;
    struct kho_version tombstone = options->tombstone;
    int status;
    aged_item_set(&item, options->age_of);

    /* Without chunks or a condition, there is nothing to check first. The write is repeated if the
     * head has changed since it was examined. */
    do {
        status = needs_tombstone ? tombstone_find(store, name, &tombstone) : 0;
        if (status == 0 && (has_runs || options->condition.check != NULL))
            status = head_examine(store, &options->condition, &item);
        if (status == 0 && has_runs)
            status = upload_check(store, name, &head->upload, options->age_of);
        if (status != 0)
            return status;

        /* If the caller has named a tombstone, a later delete must make the write fail, so it is
         * not repeated. */
        if (item.condition == KHO_IF_ABSENT)
            item.version = tombstone;
        status = head != NULL ? head_put(store, item, head, &written)
                              : object_record_write(store, KHO_OP_DEL, &item, NULL);
    } while (status == KHO_ECHANGED && options->tombstone.counter == 0);

    if (status == KHO_ELOCKED && head != NULL)
        return head_find_repeated(store, name, head, options);
    if (status == 0 && head != NULL && options->ret_version != NULL)
        *options->ret_version = written.version;
    return status == 0 && has_runs ? upload_confirm(store, &head->upload, &item, written.version)
                                   : status;
}

void records_discard(const struct object_store *store, size_t count,
                     void (*key_of)(const void *arg, size_t index, struct object_key *ret_key),
                     const void *arg)
{
    /* A failure of this cleanup must not overwrite the error detail in the caller's store. */
    struct object_store copy = *store;
    struct {
        struct object_key keys[DISCARD_BATCH];
        struct kho_item items[DISCARD_BATCH];
    } *batch = malloc(sizeof *batch);
    int status = batch != NULL ? 0 : -ENOMEM;
    for (size_t done = 0; status == 0 && done < count;) {
        struct kho_request request = {.operation = KHO_OP_DEL, .items = batch->items};
        for (; request.count < DISCARD_BATCH && done < count; request.count++) {
            struct object_key *key = &batch->keys[request.count];
            key_of(arg, done++, key);
            batch->items[request.count] = (struct kho_item){.key = key->bytes, .key_len = key->len};
        }
        status = object_call(&copy, request, NULL);
    }
    free(batch);
}
