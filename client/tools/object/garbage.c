/* garbage.c: deletes the garbage of one name (garbage.h). tests/model/objects.c checks these steps,
 * and commit.h has those of the writers.
 *
 * 1. Check that an upload's marker is gone. It never returns.
 * 2. Read the head, and keep whatever it names.
 * 3. Write the head or its tombstone back unchanged on condition of its version, or else delete it
 * on condition that it is absent. This defeats a slow writer, and a write in doubt that could
 * surface later. If the head has changed, go to step 2.
 * 4. Delete the rest.
 *
 * A record became garbage no later than the last change of its marker or of the head, so its grace
 * period counts from then. The head of a busy name is always new, so the period also ends if an
 * earlier pass found the upload abandoned that long ago.
 *
 * A restore may give the collection's name to a copy in which the same chunks are in use. Each
 * delete therefore follows a check of the collection's id, and names the version that was listed.
 */
#include "client/tools/object/garbage.h"

#include <internal/base/clock.h>

#include "client/lib/object/commit.h"

enum { TOUCH_ATTEMPTS = 3, DELETE_BATCH = 128, LEAD_MAX_MS = 60000 };

uint64_t garbage_time_ms(const struct collector *collector)
{
    return kho_min(wall_clock_ms(), kho_feed_cursor_time_ms(collector->cursor) + LEAD_MAX_MS);
}

static bool has_passed(const struct collector *collector, uint64_t since_ms, uint64_t period_ms)
{
    return period_ms == 0 || since_ms + period_ms <= garbage_time_ms(collector);
}

/* Step 1 for the upload of `record`, which is aborted if it is too old. Returns 0 if it continues,
 * KHO_ENOUPLOAD with the time of its end, or another error. */
static int upload_examine(struct collector *collector, const struct found *record,
                          uint64_t *ret_ended_ms)
{
    const struct sweep_options *options = collector->options;
    const struct object_key_fields *fields = &record->fields;
    struct object_key key;
    struct kho_completion marker;
    object_key_marker(fields->name, collector->store.separator, &fields->upload, &key);
    int status = object_record_read(&collector->store, KHO_OP_STAT, key.bytes, key.len, &marker);

    /* The version dates the upload's start if the marker exists, and its end if it is a
     * tombstone. */
    *ret_ended_ms = marker.count == 1 ? object_version_ms(marker.records->version) : 0;
    kho_completions_release(&marker, 1);
    if (status != 0)
        return status == KHO_ENOTFOUND ? KHO_ENOUPLOAD : status;

    if (!has_passed(collector, *ret_ended_ms, options->upload_grace_ms)) {
        collector->postpone(collector, record, *ret_ended_ms + options->upload_grace_ms, false);
        return 0;
    }

    status = options->dry_run ? 0 : marker_delete(&collector->store, fields->name, &fields->upload);
    collector->result->uploads_aborted += status == 0;
    *ret_ended_ms = wall_clock_ms();
    return status == 0 ? KHO_ENOUPLOAD : status;
}

static int uploads_examine(struct collector *collector, struct found *const *records, size_t count)
{
    uint64_t ended_ms = 0;
    int status = 0;
    for (size_t i = 0; i < count; i++) {
        struct found *record = records[i];
        if (i == 0 || !kho_id_equal(&record->fields.upload, &records[i - 1]->fields.upload))
            status = upload_examine(collector, record, &ended_ms);
        if (status != 0 && status != KHO_ENOUPLOAD)
            return status;
        record->unused = status != 0 && record->fields.kind != OBJECT_KEY_MARKER;
        record->unused_ms = ended_ms;
    }
    return 0;
}

/* The result of step 2. For a free name, `head` is zero and `version` is the tombstone's. */
struct current {
    struct kho_completion completion;
    struct object_head head;
    struct kho_version version;
    bool exists;
};

static int current_read(struct collector *collector, struct object_name name, struct current *ret)
{
    kho_completions_release(&ret->completion, 1);
    *ret = (struct current){.exists = false};
    const struct kho_item item = {
        .key = name.bytes, .key_len = name.len, .value_len = KHO_VALUE_MAX};
    const struct kho_request look_up = {.operation = KHO_OP_STAT, .items = &item, .count = 1};
    int status = object_call(&collector->store, look_up, &ret->completion);
    const struct kho_result *record = ret->completion.records;
    if (status != 0 && status != KHO_ENOTFOUND)
        return status;
    ret->version = record->version;
    ret->exists = status == 0;
    /* A head that is not understood may name any chunk. */
    return ret->exists ? object_summary_decode(record->value, record->value_len, &ret->head) : 0;
}

/* Step 3. The head keeps its age, because this cluster may have missed an erasure that must still
 * reach it. So does a tombstone, which an undo would otherwise take for a later write (R17). */
static int current_touch(struct collector *collector, const struct current *current)
{
    const struct kho_result *record = current->completion.records;
    struct kho_item item = {.key = record->key, .key_len = record->key_len};
    struct kho_completion whole = {0};
    int status = object_store_check(&collector->store);
    if (status != 0 || collector->options->dry_run)
        return status;

    if (current->exists && current->head.body == NULL) { /* the look-up has omitted the data */
        status = object_record_read(&collector->store, KHO_OP_GET, item.key, item.key_len, &whole);
        record = whole.records;
    }

    /* A name with neither a head nor a tombstone has no age to keep. */
    item.version = current->version;
    item.condition = item.version.counter != 0 ? KHO_IF_VERSION_KEEP_AGE : KHO_IF_ABSENT;
    if (status == 0 && current->exists) {
        item.value = record->value;
        item.value_len = record->value_len;
        item.expires_s = record->expires_s;
    }
    if (status == 0)
        status = object_record_write(&collector->store, current->exists ? KHO_OP_PUT : KHO_OP_DEL,
                                     &item, NULL);
    kho_completions_release(&whole, 1);

    /* A head that was deleted since the look-up has changed too, so the caller reads it again. */
    return status == KHO_ENOTFOUND ? KHO_ECHANGED : status;
}

static bool is_garbage(const struct found *record, const struct current *current)
{
    return record->unused && !object_head_names(&current->head, &record->fields);
}

static uint64_t garbage_since_ms(const struct found *record, const struct current *current)
{
    return kho_max(record->unused_ms, object_version_ms(current->version));
}

static bool is_due(const struct collector *collector, const struct found *record,
                   const struct current *current)
{
    return is_garbage(record, current) &&
           (has_passed(collector, garbage_since_ms(record, current),
                       collector->options->grace_ms) ||
            collector->is_overdue(collector, &record->fields.upload));
}

static int batch_delete(struct collector *collector, const struct kho_item *items,
                        const size_t *lens, size_t count)
{
    const struct kho_request request = {.operation = KHO_OP_DEL, .items = items, .count = count};
    struct kho_completion done = {0};
    int status = object_store_check(&collector->store);
    if (status == 0 && !collector->options->dry_run) {
        /* Only a failure of the whole call counts here. The loop judges each record's status. */
        (void)object_call(&collector->store, request, &done);
        status = done.status < 0 ? done.status : 0;
    }

    /* A dry run has no results, and counts every record as deleted. */
    for (size_t i = 0, sent = status == 0 ? count : 0; i < sent; i++) {
        int own = done.count > 0 ? done.records[i].status : 0;
        collector->result->deleted += own == 0;
        collector->result->deleted_bytes += own == 0 ? lens[i] : 0;
        if (own != 0 && own != KHO_ECHANGED) /* another sweep may have deleted it */
            status = own;
    }
    kho_completions_release(&done, 1);
    return status;
}

/* Step 4, if the head was `touched`. The garbage that stays is postponed. */
static int garbage_delete(struct collector *collector, struct found *const *records, size_t count,
                          const struct current *current, bool touched)
{
    struct kho_item items[DELETE_BATCH];
    size_t lens[DELETE_BATCH], batched = 0;
    int status = 0;
    for (size_t i = 0; status == 0 && i < count; i++) {
        const struct found *record = records[i];
        if (touched && is_due(collector, record, current)) {
            lens[batched] = record->value_len;
            items[batched++] = (struct kho_item){.key = record->key,
                                                 .key_len = record->key_len,
                                                 .condition = KHO_IF_VERSION,
                                                 .version = record->version};
        } else if (is_garbage(record, current)) {
            /* A version may be ahead of this clock, which must not delay the next visit. */
            uint64_t since_ms = kho_min(garbage_since_ms(record, current), wall_clock_ms());
            collector->result->waiting++;
            collector->result->waiting_bytes += record->value_len;

            /* If the head belongs to another upload, the record's whole upload is abandoned. */
            collector->postpone(collector, record, since_ms + collector->options->grace_ms,
                                !kho_id_equal(&record->fields.upload, &current->head.upload));
        }

        if (batched == DELETE_BATCH || (batched > 0 && i + 1 == count)) {
            status = batch_delete(collector, items, lens, batched);
            batched = 0;
        }
    }
    return status;
}

/* Returns KHO_EOBJECTCHUNK if the current object lacks a chunk. The records may be an incomplete or
 * an outdated listing, so it looks the chunks up if some are not among them. */
static int current_verify(struct collector *collector, struct found *const *records, size_t count,
                          struct current *current)
{
    const struct object_name name = records[0]->fields.name;
    const struct kho_id upload = current->head.upload;
    struct object_store *store = &collector->store;
    struct object_chunk_cursor cursor = {0};
    struct object_key key;
    bool complete = true;

    /* Counting is enough: no chunk is missing if as many were listed as the head names. */
    size_t listed = 0;
    for (size_t i = 0; i < count; i++)
        listed += object_head_names(&current->head, &records[i]->fields);
    while (complete &&
           object_head_next_chunk(&current->head, name, store->separator, &cursor, &key) > 0)
        complete = listed-- > 0;

    int status = complete ? 0 : object_chunks_find(store, name, &current->head);
    if (status != KHO_ENOTFOUND)
        return status;

    /* A missing chunk is damage only if the head still names its upload. The object may have been
     * replaced meanwhile, and an erasure deletes the head first. */
    status = current_read(collector, name, current);
    return status == 0 && kho_id_equal(&current->head.upload, &upload) ? KHO_EOBJECTCHUNK : status;
}

int garbage_collect(struct collector *collector, struct found *const *records, size_t count)
{
    struct current current = {.exists = false};
    bool due = false;
    int status = uploads_examine(collector, records, count);
    if (status != 0)
        return status;

    /* Steps 2 and 3. The head is touched only if there is something to delete. */
    status = KHO_ECHANGED;
    for (unsigned attempt = 0; status == KHO_ECHANGED && attempt < TOUCH_ATTEMPTS; attempt++) {
        status = current_read(collector, records[0]->fields.name, &current);
        due = false;
        for (size_t i = 0; status == 0 && !due && i < count; i++)
            due = is_due(collector, records[i], &current);
        if (due)
            status = current_touch(collector, &current);
    }

    /* If the head has kept changing, nothing is deleted, and the garbage waits for a later pass. */
    if (status == 0 || status == KHO_ECHANGED)
        status = garbage_delete(collector, records, count, &current, due && status == 0);

    if (status == 0)
        status = current_verify(collector, records, count, &current);
    kho_completions_release(&current.completion, 1);
    return status;
}
