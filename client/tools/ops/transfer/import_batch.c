/* import_batch.c: see import_batch.h. A batch owns copies of its records, because the input buffer
 * is reused between the stat and the put. */
#include "client/tools/ops/transfer/import_batch.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/aged_version.h>
#include <internal/base/hash.h>

#include "client/tools/ops/base/memory.h"

struct batch *batch_create(void *owner, size_t capacity, uint64_t first)
{
    struct batch *batch = abort_if_null(calloc(1, sizeof *batch));
    batch->owner = owner;
    batch->capacity = capacity;
    batch->first = first;
    batch->last = first;
    batch->slots = abort_if_null(calloc(capacity, sizeof *batch->slots));
    batch->items = abort_if_null(calloc(capacity, sizeof *batch->items));
    batch->slot_of = abort_if_null(calloc(capacity, sizeof *batch->slot_of));
    return batch;
}

void batch_destroy(struct batch *batch)
{
    if (batch == NULL)
        return;
    free(batch->denial);
    free(batch->slots);
    free(batch->items);
    free(batch->slot_of);
    free(batch->bytes);
    free(batch);
}

static size_t append_bytes(struct batch *batch, const void *bytes, size_t len)
{
    if (batch->space - batch->used < len || batch->bytes == NULL) {
        while (batch->space - batch->used < len || batch->space == 0)
            batch->space = batch->space == 0 ? (size_t)64 << 10 : 2 * batch->space;
        batch->bytes = abort_if_null(realloc(batch->bytes, batch->space));
    }
    size_t at = batch->used;
    if (len > 0)
        memcpy(batch->bytes + at, bytes, len);
    batch->used += len;
    return at;
}

void batch_add(struct batch *batch, const struct format_record *record, uint64_t number)
{
    struct slot *slot = &batch->slots[batch->count++];
    *slot = (struct slot){.key_len = record->key_len,
                          .value_len = record->value_len,
                          .expires_s = record->expires_s,
                          .born_s = record->born_s,
                          .line = record->line,
                          .state = SLOT_WAITING};
    slot->key = append_bytes(batch, record->key, record->key_len);
    slot->value = append_bytes(batch, record->value, record->value_len);
    batch->last = number;
    batch->aged |= record->born_s != 0;
}

bool batch_full(const struct batch *batch)
{
    return batch->count == batch->capacity || batch->used >= BATCH_BYTES_MAX;
}

/* `hash` is that of a value, as in struct kho_result. */
static uint64_t fingerprint_of(const uint8_t *hash)
{
    return UINT64_C(1) << 63 | kho_load64(hash) >> 2;
}

static uint64_t slot_fingerprint(const struct batch *batch, const struct slot *slot)
{
    XXH128_canonical_t hash;
    XXH128_canonicalFromHash(&hash, XXH3_128bits(batch->bytes + slot->value, slot->value_len));
    return fingerprint_of(hash.digest);
}

uint64_t batch_own_after(const struct batch *batch, const struct slot *slot)
{
    if (slot->state == SLOT_STORED)
        return slot_fingerprint(batch, slot);
    if (slot->state != SLOT_SKIPPED || !batch->if_absent || batch_is_fingerprint(slot->own))
        return slot->own;

    if (!slot->differs)
        return BATCH_KEPT_ROW;
    return batch_is_kept_row(slot->own) || slot->has_earlier_row ? BATCH_KEPT_ROW | slot->line : 0;
}

size_t batch_collect_waiting(struct batch *batch)
{
    const enum slot_state wanted = batch->step == BATCH_GET      ? SLOT_SAME_HASH
                                   : batch->step == BATCH_DELETE ? SLOT_UNREADABLE
                                                                 : SLOT_WAITING;
    batch->item_count = 0;
    for (size_t i = 0; i < batch->count; i++) {
        const struct slot *slot = &batch->slots[i];
        if (slot->state != wanted)
            continue;
        if (batch->resolving && !slot->has_token)
            continue;

        batch->slot_of[batch->item_count] = i;
        batch->items[batch->item_count++] = (struct kho_item){
            .key = batch->bytes + slot->key,
            .key_len = slot->key_len,
            .value = batch->bytes + slot->value,
            .value_len = slot->value_len,
            .token = slot->has_token ? &slot->token : NULL,
            .condition =
                batch->step == BATCH_CREATE && !slot->has_token ? KHO_IF_ABSENT : KHO_ALWAYS,
            .expires_s = batch_writes(batch) ? slot->expires_s : 0, /* must be 0 in a read */
        };

        /* Where records are only created, the import's own earlier value counts as absent. */
        struct kho_item *item = &batch->items[batch->item_count - 1];
        if (item->condition == KHO_IF_ABSENT && slot->own_version.counter != 0) {
            item->condition = KHO_IF_VERSION;
            item->version = slot->own_version;
        }

        /* A retry with a token needs no condition, because it only completes the earlier write or
         * finds its verdict (R8). */
        if (!batch_writes(batch) || slot->has_token)
            continue;
        if (batch->guarded && batch->checked) {
            guard_condition(&slot->guarded, item);
        } else if (batch->aged && batch->step == BATCH_PUT) {
            item->condition = slot->found.counter != 0 ? KHO_IF_VERSION : KHO_IF_ABSENT;
            item->version = slot->found;
        }
        aged_item_set(item, (struct kho_version){slot->born_s * 1000ull << AGED_CODE_BITS, 0});
    }
    return batch->item_count;
}

static bool same_value(const struct batch *batch, const struct slot *slot,
                       const struct kho_result *result)
{
    XXH128_canonical_t hash;
    if (result->value_len != slot->value_len)
        return false;
    if (batch->step == BATCH_GET)
        return slot->value_len == 0 ||
               memcmp(batch->bytes + slot->value, result->value, slot->value_len) == 0;
    XXH128_canonicalFromHash(&hash, XXH3_128bits(batch->bytes + slot->value, slot->value_len));
    return memcmp(hash.digest, result->hash, sizeof result->hash) == 0;
}

static bool same_as_earlier(const struct batch *batch, const struct slot *slot,
                            const struct kho_result *result)
{
    for (slot = slot->earlier; slot != NULL; slot = slot->earlier)
        if (same_value(batch, slot, result))
            return true;
    return false;
}

/* Keeps the explanation of the batch's first denial, because a result lasts only for its callback.
 */
static void keep_denial(struct batch *batch, const struct kho_result *result)
{
    if (result->status == KHO_EDENIED && result->detail != NULL && batch->denial == NULL)
        batch->denial = abort_if_null(strdup(result->detail));
}

/* Selects the step that follows a look-up. */
static void prepare_put(struct batch *batch)
{
    batch->step = batch->if_absent ? BATCH_CREATE : BATCH_PUT;
    for (size_t i = 0; i < batch->count && batch->step != BATCH_GET; i++) {
        if (batch->slots[i].state == SLOT_SAME_HASH)
            batch->step = BATCH_GET;
        else if (batch->slots[i].state == SLOT_UNREADABLE)
            batch->step = BATCH_DELETE;
    }

    /* The ledger must be read again between the look-up and the put (R14.11). */
    batch->checked = false;
}

void batch_apply_read_results(struct batch *batch, const struct kho_result *results, size_t count)
{
    for (size_t i = 0; i < count && i < batch->item_count; i++) {
        struct slot *slot = &batch->slots[batch->slot_of[i]];
        int status = results[i].status;
        keep_denial(batch, &results[i]);

        /* A put can replace a record that is damaged or unknown, unless the key has to be
         * absent. */
        bool replaceable = (status == KHO_EDAMAGED || status == KHO_EUNKNOWN) && !batch->if_absent;
        if (status != 0 && status != KHO_ENOTFOUND && !replaceable) {
            slot->state = SLOT_FAILED;
            slot->status = status;
            continue;
        }

        if (slot->erased) {
            slot->state = SLOT_ERASED;
            slot->survives = status == 0 && same_value(batch, slot, &results[i]);
            continue;
        }

        /* The record waits for the put, unless the checks below skip it, refuse it or need a
         * get. */
        slot->state = replaceable && batch_is_conditional(batch) ? SLOT_UNREADABLE : SLOT_WAITING;
        batch->found_keys |= status == 0;
        slot->found_bytes = status == 0 ? BATCH_RECORD_OVERHEAD_BYTES + results[i].value_len : 0;
        slot->found = status == 0 ? results[i].version : (struct kho_version){0};
        slot->replaces = status == 0 && (results[i].expires_s != slot->expires_s ||
                                         !same_value(batch, slot, &results[i]));
        guard_observe(&slot->guarded, &results[i]);

        bool is_own = status == 0 && fingerprint_of(results[i].hash) == slot->own;
        slot->own_version = is_own ? results[i].version : (struct kho_version){0};

        /* An equal hash could be forged, so a record is skipped as equal only after a get. */
        if (status == 0 && batch->if_absent && !is_own) {
            slot->state = SLOT_SKIPPED;
            slot->differs = !same_value(batch, slot, &results[i]);
            slot->has_earlier_row = slot->differs && same_as_earlier(batch, slot, &results[i]);
        } else if (status == 0 && !batch->store_all && !slot->replaces) {
            slot->state = batch->step == BATCH_GET ? SLOT_SKIPPED : SLOT_SAME_HASH;
        } else if (status == 0 && !slot->may_replace && !is_own && !batch->store_all) {
            slot->state = SLOT_FAILED;
            slot->status = KHO_ECHANGED;
        }
    }
    prepare_put(batch);
}

void batch_apply_delete_results(struct batch *batch, const struct kho_result *results, size_t count)
{
    for (size_t i = 0; i < count && i < batch->item_count; i++) {
        struct slot *slot = &batch->slots[batch->slot_of[i]];
        keep_denial(batch, &results[i]);
        slot->status = results[i].status;
        slot->state = slot->status == 0 ? SLOT_WAITING : SLOT_FAILED;
        guard_observe(&slot->guarded,
                      &(struct kho_result){.status = KHO_ENOTFOUND, .version = results[i].version});
    }
    prepare_put(batch);
}

void batch_apply_put_results(struct batch *batch, const struct kho_result *results, size_t count)
{
    bool resolving = false;
    batch->tries++;
    for (size_t i = 0; i < count && i < batch->item_count; i++) {
        struct slot *slot = &batch->slots[batch->slot_of[i]];
        slot->status = results[i].status;
        slot->has_token = results[i].outcome == KHO_IN_DOUBT;
        slot->token = results[i].token;
        keep_denial(batch, &results[i]);

        /* A create may have failed merely because the key exists, so a stat decides about its
         * record. */
        bool retry =
            slot->has_token || slot->status == KHO_ENOTAPPLIED || batch->step == BATCH_CREATE;
        /* Later writes hide the outcome. A repetition would undo them, even a deletion. */
        retry &= slot->status != KHO_EUNDECIDABLE;

        /* In a conditional batch, a changed key is looked up again. If that keeps happening, it
         * must not be reported as KHO_ECHANGED, which stops the import. */
        bool conflict = batch_is_conditional(batch) && slot->status == KHO_ECHANGED;
        if (conflict)
            slot->status = -EBUSY;

        bool gives_up = conflict ? batch->tries >= BATCH_CONFLICTS_MAX
                                 : !retry || batch->tries >= BATCH_TRIES_MAX;
        if (slot->status == 0)
            slot->state = SLOT_STORED;
        else if (gives_up)
            slot->state = SLOT_FAILED;
        resolving |= slot->has_token && slot->state == SLOT_WAITING;
    }

    /* A conditional put that has failed needs a new stat. The writes in doubt are settled first. */
    bool conditional = batch->step == BATCH_CREATE || batch_is_conditional(batch);
    batch->resolving = conditional && resolving;
    if (conditional && !resolving)
        batch->step = BATCH_STAT;
}

bool batch_error_stops_import(int status)
{
    return status != KHO_ECONFLICT && status != KHO_EDAMAGED && status != KHO_EUNKNOWN &&
           status != KHO_ECOLLISION && status != KHO_EUNDECIDABLE && status != -EBUSY;
}
