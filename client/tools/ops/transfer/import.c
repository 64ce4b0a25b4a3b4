/* import.c: see import.h.
 *
 * advance() moves records from the reader into the current batch. It sends the batch when it is
 * full, or when no other batch is in flight. Every completed read, batch or timer calls advance()
 * again.
 *
 * Duplicate keys: for a regular file, a first pass (the look-ahead) finds the last record of each
 * key. With input that can be read only once, such as a pipe, a record replaces an earlier one with
 * the same key in the current batch. If the earlier one may be in flight, the record waits until
 * all batches have completed. It may then replace what the import itself has stored, but any other
 * record only as the options allow. Unless duplicates are allowed, each replaced record is
 * reported, and the import continues. A second run cannot tell an earlier row that the first run
 * has stored from a record that was there before, so it does not replace that either. If it
 * is to skip existing records, it reports the keys whose record equals an earlier row but not the
 * last.
 *
 * The layout of a CSV file is saved before the first put, so that no row is stored without it.
 *
 * Failure: an invalid record ends the import, unless the options allow it to be skipped. The
 * look-ahead reports all of them before the first put. An error that would affect the next records
 * too, such as an unavailable or full cluster, stops the reading. The batches in flight complete,
 * and a second run continues where this one stopped. */
#include "client/tools/ops/transfer/import.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/clock.h>
#include <internal/base/family.h>
#include <internal/base/hash.h>

#include "client/tools/ops/base/consent.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/audit_pacer.h"
#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/transfer/import_batch.h"
#include "client/tools/ops/transfer/import_forecast.h"
#include "client/tools/ops/transfer/import_source.h"
#include "client/tools/ops/transfer/key_set.h"

enum { BATCH_RECORDS = 1000, BATCHES_MIN = 8, THROTTLE_MS = 10 };
enum { ERASED_NAMED_MAX = 100, PROGRESS_RECORDS = 1 << 16 };

struct import {
    struct connection *connection;
    const struct import_options *options;
    struct import_counts counts;
    struct import_result *result;
    struct import_result *plan;      /* NULL, or the result of a run that writes nothing */
    struct import_forecast forecast; /* only for a plan */
    uint32_t collection_id;          /* what the name meant at the start */
    bool has_groups;                 /* the collection has a separator */
    /* In these sets, each key has the version counter of its latest erasure. */
    struct key_set listed;     /* the keys that this import has named as left out */
    struct key_set reinstated; /* those that the admin has confirmed as new registrations */
    struct import_source source;
    /* Each key has the number of its last record. In input that is read only once, a key whose
     * record this import has stored has that value's fingerprint instead, and one whose
     * record it has skipped may have BATCH_KEPT_ROW. */
    struct key_set key_set;
    bool looked_ahead;
    uint64_t expected;           /* number of records found by the look-ahead */
    struct format_record record; /* read, but not yet in a batch */
    bool have_record;
    bool waits_for_batches;      /* `record` waits until no batch is in flight */
    uint64_t number;             /* number of the next record */
    bool has_rows_in_collection; /* a record was stored or planned, or has the same value */
    struct batch *current;
    struct batch *waiting;   /* batches that wait for space in the client's buffer */
    struct batch *unchecked; /* batches that wait for check_erasures() */
    struct batch *unsaved;   /* batches that wait for save_layout_first() */
    bool layout_due;         /* the file's CSV layout has yet to be saved */
    bool layout_failed;
    unsigned in_flight;
    size_t records_in_flight, bytes_in_flight;
    size_t bulk_records;     /* see topology_bulk_records() */
    bool keys_are_new;       /* the cluster had none of the keys of the batch that ended last */
    struct ops_error *error; /* its status is 0 until the import has failed as a whole */
    bool stopping;
    bool reached_eof;
    bool ended_early; /* an invalid record counts as the end of the input */
    bool finished;
    double begun;
    double throttle_begun; /* start of the rate measurement; reset after a stall to avoid a burst */
    uint64_t throttled_records; /* records added to batches since `throttle_begun` */
    uv_timer_t throttle;
    struct audit_pacer pacer;
};

static void advance(struct import *im);
static void batch_continue(struct batch *batch);

/* Records the first failure of the whole import. Later failures go to the `failed` callback. */
static void fail_import(struct import *im, const struct ops_error *failure)
{
    if (im->error->status == 0)
        *im->error = *failure;
    else
        im->options->failed(im->options->arg, failure);
}

/* Stops reading. The batches in flight still complete and are counted. */
static void interrupted_cb(void *arg)
{
    struct import *im = arg;
    if (im->error->status == 0)
        ops_fail(im->error, OPS_EFAILED, "interrupted; run the import again to continue");
    im->stopping = true;
    advance(im);
}

/* --- Batches ---------------------------------------------------------------------------------- */

static void report_slot(struct import *im, const struct batch *batch, const struct slot *slot)
{
    struct key_text key;
    bool first_stop = batch_error_stops_import(slot->status) && !im->stopping;
    bool refuses_expiry = slot->status == KHO_ENOEXPIRY;
    struct ops_error failure;
    bool differs = slot->status == KHO_ECHANGED;

    /* Only the first error that stops the import gets advice and becomes its result. The others are
     * reported per record. */
    ops_fail(
        &failure, differs ? OPS_EUSAGE : slot->status, "%s:%llu: %s: %s%s",
        im->options->splitter.source, (unsigned long long)slot->line,
        key_escape(batch->bytes + slot->key, slot->key_len, &key),
        differs                  ? "the collection has a different record with this key"
        : slot->status == -EBUSY ? "another client keeps writing this key"
                                 : kho_strerror(slot->status),
        !first_stop ? ""
        : differs && slot->repeats
            ? "; an interrupted import may have stored an earlier row of the key; the import stops "
              "here; add --yes to replace each different record with the last row of its key"
        : differs ? "; the import stops here; add --yes to replace such records"
        : slot->status == KHO_ELOCKED
            ? "; the import stops here; add --if-absent to keep such records, and store the others"
        : refuses_expiry ? "; or add --no-expiry to drop the file's expiry times"
                         : "; the import stops here; run it again to continue");

    /* An import reads first, so the denial may suggest a right that would not be enough. */
    if (first_stop && slot->status == KHO_EDENIED && batch->denial != NULL) {
        ops_detail(&failure, "%s", batch->denial);
        ops_detail(&failure, "an importing service needs the right 'write', which includes 'read'");
    }

    im->stopping |= first_stop;
    if (first_stop)
        fail_import(im, &failure);
    else
        im->options->failed(im->options->arg, &failure);
}

static void erased_key_add(const struct import *im, struct key_set *keys, const void *key,
                           size_t key_len)
{
    key_set_insert(keys, key, key_len)->number =
        ledger_view_erased_below(&im->options->guard->view, key, key_len).counter;
}

/* The digest covers the erasures too, so a consent ends once a person is erased again. */
static uint64_t erased_keys_digest(const struct key_set *keys)
{
    uint64_t digest = 0;
    for (size_t i = 0; i < keys->capacity; i++)
        if (keys->entries[i].high != 0)
            digest += XXH3_64bits(&keys->entries[i], sizeof keys->entries[i]);
    return digest;
}

/* Counts a record that is left out, and names it. Only the admin can tell whether the
 * person has registered again (R14.19). */
static void count_erased(struct import *im, const void *key, size_t key_len, uint64_t line)
{
    struct key_text text;
    im->counts.erased++;
    if (im->options->skip_erased)
        return;

    erased_key_add(im, &im->listed, key, key_len);
    ops_incomplete(im->options->observer, "%s:%llu: %s is left out, because it has been erased",
                   im->options->splitter.source, (unsigned long long)line,
                   key_escape(key, key_len, &text));
}

/* The record may have been stored again by mistake or on purpose, so it is not deleted. */
static void report_survivor(struct import *im, const struct batch *batch, const struct slot *slot)
{
    struct ops_error failure;
    struct key_text key;
    ops_fail(&failure, OPS_EUNHEALTHY,
             "%s was erased, but has this file's value; if it was stored again on purpose, remove "
             "it from the file, and otherwise erase it again",
             key_escape(batch->bytes + slot->key, slot->key_len, &key));
    im->options->failed(im->options->arg, &failure);
}

/* Remembers whether the collection has a row of the input under a slot's key, because a duplicate
 * may still follow. That is not needed if any record may be replaced. */
static void note_own_value(struct import *im, const struct batch *batch, const struct slot *slot)
{
    if (im->looked_ahead || im->options->replace || im->options->store_all)
        return;

    uint64_t own = batch_own_after(batch, slot);
    if (own != 0)
        key_set_insert(&im->key_set, batch->bytes + slot->key, slot->key_len)->number = own;
}

/* Counts the keys whose skipped record equals an earlier row but not the last, and reports them. */
static void report_kept_rows(struct import *im)
{
    uint64_t first_line = UINT64_MAX;
    for (size_t i = 0; i < im->key_set.capacity; i++) {
        uint64_t number = im->key_set.entries[i].number;
        if (batch_is_kept_row(number) && number != BATCH_KEPT_ROW) {
            first_line = kho_min(first_line, number - BATCH_KEPT_ROW);
            im->counts.kept_earlier++;
        }
    }

    if (im->counts.kept_earlier == 0)
        return;

    struct small_text count;
    struct ops_error failure;
    ops_fail(&failure, OPS_EFAILED,
             "%s:%llu: --if-absent has kept an earlier row instead of the last for %s key%s, such "
             "as this one; if an interrupted import has stored those rows, import these keys again "
             "with --yes instead; if they are right, import from a file",
             im->options->splitter.source, (unsigned long long)first_line,
             human_count(im->counts.kept_earlier, &count), plural(im->counts.kept_earlier));
    im->options->failed(im->options->arg, &failure);
}

static void batch_finish(struct batch *batch)
{
    struct import *im = batch->owner;
    for (size_t i = 0; i < batch->count; i++) {
        const struct slot *slot = &batch->slots[i];
        note_own_value(im, batch, slot);
        switch (slot->state) {
        case SLOT_STORED:
            im->counts.stored++;
            im->counts.bytes += slot->value_len;
            im->has_rows_in_collection = true;
            break;
        case SLOT_SKIPPED:
            im->counts.skipped++;
            im->has_rows_in_collection |= !slot->differs;
            break;
        case SLOT_ERASED:
            count_erased(im, batch->bytes + slot->key, slot->key_len, slot->line);
            if (slot->survives)
                report_survivor(im, batch, slot);
            break;
        case SLOT_PLANNED:
            im->has_rows_in_collection = true;
            break;
        case SLOT_REPEATED:
            break;
        case SLOT_WAITING:
        case SLOT_SAME_HASH:
        case SLOT_UNREADABLE:
        case SLOT_FAILED:
            im->counts.failed++;
            report_slot(im, batch, slot);
            break;
        }
    }

    /* If this batch had only new keys, later ones try to create their records without a stat. */
    im->keys_are_new = !batch->found_keys && im->plan == NULL;
    im->in_flight--;
    im->records_in_flight -= batch->count;
    im->bytes_in_flight -= batch->used;
    batch_destroy(batch);
}

static void results_cb(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct batch *batch = arg;
    struct import *im = batch->owner;
    (void)client;
    if (batch->step == BATCH_DELETE)
        batch_apply_delete_results(batch, results, count);
    else if (!batch_writes(batch))
        batch_apply_read_results(batch, results, count);
    else
        batch_apply_put_results(batch, results, count);
    batch_continue(batch);
    advance(im);
}

static void capacity_cb(struct kho *client, int status, void *arg)
{
    struct import *im = arg;
    struct batch *batch = im->waiting;
    (void)client;
    (void)status;
    im->waiting = NULL;
    while (batch != NULL) {
        struct batch *next = batch->next;
        batch->next = NULL;
        batch_continue(batch);
        batch = next;
    }
    advance(im);
}

/* Starts the call of the batch's current step, for the items that have been collected. */
static int batch_call(struct batch *batch)
{
    const struct import *im = batch->owner;
    struct kho *client = im->connection->client;
    const char *name = im->options->collection;
    uint32_t deadline_ms = im->connection->deadline_ms;
    size_t count = batch->item_count;

    /* If the name passes on, the import must not leave a part of the file in each collection. */
    const struct kho_collection_info *named = connection_collection(im->connection, name);
    if (named != NULL && named->id != im->collection_id)
        return KHO_ECOLLECTIONGONE;

    if (batch_writes(batch))
        return kho_put(client, name, batch->items, count, deadline_ms, results_cb, batch, NULL);
    if (batch->step == BATCH_GET)
        return kho_get(client, name, batch->items, count, deadline_ms, results_cb, batch, NULL);
    if (batch->step == BATCH_DELETE)
        return kho_del(client, name, batch->items, count, deadline_ms, results_cb, batch, NULL);
    return kho_stat(client, name, batch->items, count, deadline_ms, results_cb, batch, NULL);
}

/* Stands in for the put of a batch in a plan. */
static void batch_plan_put(struct import *im, struct batch *batch)
{
    for (struct slot *slot = batch->slots; slot < batch->slots + batch->count; slot++) {
        if (slot->state != SLOT_WAITING)
            continue;

        slot->status = import_forecast_put(&im->forecast, batch, slot);
        slot->state = slot->status != 0 ? SLOT_FAILED : SLOT_PLANNED;
    }
}

/* Starts the batch's next call, or finishes the batch if no record is waiting. */
static void batch_continue(struct batch *batch)
{
    struct import *im = batch->owner;
    if (im->plan != NULL && batch_writes(batch))
        batch_plan_put(im, batch);
    if (batch_collect_waiting(batch) == 0) {
        batch_finish(batch);
        return;
    }

    /* The guard blocks, so store_records() calls it outside the callbacks (R14.11). */
    if (batch->guarded && batch_writes(batch) && !batch->checked) {
        batch->next = im->unchecked;
        im->unchecked = batch;
        uv_stop(&im->connection->loop); /* the loop must return, and not block */
        return;
    }

    if (im->layout_due && batch_writes(batch)) {
        batch->next = im->unsaved;
        im->unsaved = batch;
        uv_stop(&im->connection->loop);
        return;
    }

    KHO_ASSERT(!batch->guarded || !batch_writes(batch) || batch->checked);
    struct kho *client = im->connection->client;
    int rc = batch_call(batch);
    if (rc == KHO_EBUSY) {
        batch->next = im->waiting;
        im->waiting = batch;
        kho_on_capacity(client, capacity_cb, im);
        return;
    }
    if (rc == 0)
        return;

    /* The call could not start, so its records fail. */
    for (size_t i = 0; i < batch->count; i++) {
        struct slot *slot = &batch->slots[i];
        if (!slot_is_open(slot))
            continue;
        slot->state = SLOT_FAILED;
        slot->status = rc;
    }
    batch_finish(batch);
}

/* Lets a batch write what is not erased. `status` is that of reading the ledger. */
static void check_waiting(struct batch *batch, int status)
{
    for (struct slot *slot = batch->slots; slot < batch->slots + batch->count; slot++) {
        if (slot->state != SLOT_WAITING)
            continue;
        slot->status = status;
        if (status != 0)
            slot->state = SLOT_FAILED;
        else if (slot->guarded.verdict == GUARD_ERASED)
            slot->state = SLOT_ERASED;
    }
    batch->checked = true;
    batch_continue(batch);
}

/* Gets the guard's verdict on what a list of batches is about to write. */
static int ask_guard(struct import *im, struct batch *batches, struct ops_error *error)
{
    struct guard_key **keys = NULL;
    size_t count = 0;
    for (struct batch *batch = batches; batch != NULL; batch = batch->next)
        for (struct slot *slot = batch->slots; slot < batch->slots + batch->count; slot++) {
            slot->guarded.key = batch->bytes + slot->key;
            slot->guarded.key_len = slot->key_len;
            slot->guarded.reserve = im->has_groups;
            if (slot->state == SLOT_WAITING)
                *ARRAY_PUSH(keys, count) = &slot->guarded;
        }
    int rc = guard_admit(im->options->guard, keys, count, error);
    free(keys);
    return rc;
}

/* Reads the ledger once for all batches that wait for it. It blocks, so no callback may call it. */
static void check_erasures(struct import *im)
{
    struct batch *next = im->unchecked;
    struct ops_error failure;
    im->unchecked = NULL;
    int rc = ask_guard(im, next, &failure);
    if (rc != 0 && !im->stopping) {
        if (rc == KHO_EDENIED) {
            ops_detail(&failure, "%s", kho_denial(im->connection->client));
            ops_detail(&failure,
                       "an importing service needs the right 'write', which includes 'read', "
                       "and the right 'list'");
        }
        ops_detail(&failure, "the import stops here; run it again to continue");
        fail_import(im, &failure);
        im->stopping = true;
    }

    for (struct batch *batch = next; batch != NULL; batch = next) {
        next = batch->next;
        check_waiting(batch, rc);
    }
    advance(im);
}

/* Returns the layout of the file as far as it has been read. It borrows the splitter's header. */
static struct csv_layout layout_of(const struct import *im)
{
    const struct splitter *s = &im->source.reader.splitter;
    struct csv_layout layout = {.dialect = s->csv,
                                .header = s->header,
                                .header_len = s->header_len,
                                .has_bom =
                                    s->has_bom || im->source.reader.decoding == READER_ICONV};
    if (!key_template_by_columns(&s->key_template, s->columns, layout.key))
        *layout.key = '\0';
    return layout;
}

/* Saves the layout, or stops the import. It blocks, so no callback may call it. */
static void save_layout(struct import *im)
{
    struct csv_layout_change change = {.collection = im->options->collection,
                                       .collection_id = im->collection_id,
                                       .layout = layout_of(im),
                                       .plan = im->plan != NULL};
    struct ops_error failure;
    change.may_write = change.plan && import_forecast_may_save_layout(im->connection);
    if (csv_layout_save(im->connection, &change, im->options->observer, &failure) == 0) {
        im->layout_due = false;
        return;
    }

    fail_import(im, &failure);
    im->stopping = im->layout_failed = true;
}

/* Lets the batches that wait for the layout write. If it cannot be saved, they write nothing. */
static void save_layout_first(struct import *im)
{
    if (!im->layout_failed)
        save_layout(im);

    struct batch *next = im->unsaved;
    im->unsaved = NULL;
    for (struct batch *batch = next; batch != NULL; batch = next) {
        next = batch->next;
        for (size_t i = 0; im->layout_failed && i < batch->count; i++)
            if (batch->slots[i].state == SLOT_WAITING)
                batch->slots[i].state = SLOT_PLANNED;
        batch_continue(batch);
    }
    advance(im);
}

static void send_current(struct import *im)
{
    struct batch *batch = im->current;
    im->current = NULL;
    if (batch == NULL)
        return;
    im->in_flight++;
    im->records_in_flight += batch->count;
    im->bytes_in_flight += batch->used;

    batch->guarded = im->options->guard != NULL && im->options->erasable && im->plan == NULL;
    batch->if_absent = im->options->if_absent;
    batch->store_all = im->options->store_all;

    /* An erased key needs a stat, which shows whether its value has survived. So does a
     * plan, for the sizes of the records. A plain put needs
     * none if all records are stored without the guard. If the keys are probably new, a conditional
     * put saves the round trip of the stat. */
    batch->step = batch->has_erased || im->plan != NULL              ? BATCH_STAT
                  : batch->store_all && !batch_is_conditional(batch) ? BATCH_PUT
                  : im->keys_are_new                                 ? BATCH_CREATE
                                                                     : BATCH_STAT;
    batch_continue(batch);
}

static bool has_room_for_batch(const struct import *im)
{
    return im->in_flight < BATCHES_MIN ||
           (im->records_in_flight < im->bulk_records && im->bytes_in_flight < TOPOLOGY_BULK_BYTES);
}

/* --- Records ---------------------------------------------------------------------------------- */

/* Counts and reports a duplicate key. `other` is the text "an earlier" or "a later", and says where
 * the other record with this key is in the file. */
static void count_duplicate(struct import *im, const char *other)
{
    struct key_text key;
    struct ops_error failure;
    im->counts.repeated++;
    if (im->options->allow_duplicates)
        return;
    ops_fail(&failure, OPS_EFAILED, "%s:%llu: duplicate key '%s': %s record has the same key",
             im->options->splitter.source, (unsigned long long)im->record.line,
             key_escape(im->record.key, im->record.key_len, &key), other);
    im->options->failed(im->options->arg, &failure);
}

/* Marks the record with the same key in the current batch as replaced. Returns its slot or NULL. */
static const struct slot *replace_in_current(struct import *im)
{
    for (size_t i = im->current->count; i > 0; i--) {
        struct slot *slot = &im->current->slots[i - 1];
        bool same = slot->state == SLOT_WAITING && slot->key_len == im->record.key_len &&
                    memcmp(im->current->bytes + slot->key, im->record.key, slot->key_len) == 0;
        if (same) {
            slot->state = SLOT_REPEATED;
            return slot;
        }
    }
    return NULL;
}

/* Checks the current record for a duplicate key. Returns 1 to import it, 0 to skip it, or -1 if it
 * must wait for the batches in flight. For a duplicate in input that is read only once,
 * *ret_own and *ret_earlier get the members `own` and `earlier` of its slot. */
static int resolve_duplicate(struct import *im, uint64_t *ret_own, const struct slot **ret_earlier)
{
    /* The look-ahead has found as many keys as records, so there are no duplicates. */
    if (im->looked_ahead && im->key_set.count == im->expected)
        return 1;

    struct key_set_entry *entry = key_set_insert(&im->key_set, im->record.key, im->record.key_len);
    if (im->looked_ahead) {
        /* Only the last record of a key is imported. A key without a number was not in the file
         * during the look-ahead. */
        if (entry->number == im->number || entry->number == UINT64_MAX)
            return 1;
        count_duplicate(im, "a later");
        return 0;
    }

    if (batch_is_fingerprint(entry->number) || batch_is_kept_row(entry->number)) {
        *ret_own = entry->number;
        count_duplicate(im, "an earlier");
    } else if (entry->number != UINT64_MAX) {
        /* The earlier record must not overtake this one, so wait if it may still be in flight. */
        bool in_current = im->current != NULL && entry->number >= im->current->first;
        if (!in_current && im->in_flight > 0)
            return -1;

        *ret_earlier = in_current ? replace_in_current(im) : NULL;
        *ret_own = *ret_earlier != NULL ? (*ret_earlier)->own : 0;
        count_duplicate(im, "an earlier");
    }
    entry->number = im->number;
    return 1;
}

/* Returns true if the rate limit allows another record. */
static bool rate_allows_record(struct import *im)
{
    double rate = (double)im->options->rate, now = seconds_now();
    if (im->options->rate == 0)
        return true;

    /* After a stall, restart the measurement, because catching up would cause a burst. */
    double behind = (now - im->throttle_begun) * rate - (double)im->throttled_records;
    if (behind > rate / 4 + 1) {
        im->throttle_begun = now;
        im->throttled_records = 0;
        behind = 0;
    }
    return behind >= 0;
}

static size_t batch_capacity(const struct import *im)
{
    uint64_t capacity = BATCH_RECORDS;
    uint64_t records_per_20ms = im->options->rate / 50;
    if (im->options->rate > 0 && capacity > records_per_20ms)
        capacity = records_per_20ms > 0 ? records_per_20ms : 1;
    return (size_t)capacity;
}

/* Adds the current record's key to those that the result shows, unless it has enough. */
static void preview_key(const struct import *im)
{
    struct import_result *result = im->result;
    if (result->key_count == IMPORT_PREVIEW_KEYS)
        return;

    size_t i = result->key_count++;
    memcpy(result->keys[i].bytes, im->record.key, im->record.key_len);
    result->keys[i].len = im->record.key_len;
    result->keys[i].line = im->record.line;
}

/* Returns the version up to which erasures do not concern the current record (R14.19). */
static struct kho_version record_version(struct import *im)
{
    const struct format_record *record = &im->record;
    if (im->reinstated.count == 0 || !guard_knows_erased(im->options->guard, record->key,
                                                         record->key_len, record->after_erasure))
        return record->after_erasure;

    const uint64_t counter = key_set_insert(&im->reinstated, record->key, record->key_len)->number;
    return counter != UINT64_MAX ? (struct kho_version){counter, UINT32_MAX}
                                 : record->after_erasure;
}

static bool record_is_erased(struct import *im)
{
    return im->options->guard != NULL && guard_knows_erased(im->options->guard, im->record.key,
                                                            im->record.key_len, record_version(im));
}

/* Names a record that is not left out, if its key has been erased. A plan names all of them. */
static void count_registered(struct import *im)
{
    const struct format_record *record = &im->record;
    struct key_text text;
    if (im->options->guard == NULL || record_version(im).counter == 0 ||
        !guard_knows_erased(im->options->guard, record->key, record->key_len,
                            (struct kho_version){0}))
        return;

    if (im->counts.registered++ < ERASED_NAMED_MAX || im->options->plan)
        ops_warn(im->options->observer, "%s:%llu: %s was erased, and counts as a new registration",
                 im->options->splitter.source, (unsigned long long)record->line,
                 key_escape(record->key, record->key_len, &text));
}

/* Adds the current record to a batch, or skips it as a duplicate. Returns false if it must wait. */
static bool add_to_batch(struct import *im)
{
    bool erased = record_is_erased(im);
    uint64_t own = 0, repeated_before = im->counts.repeated;
    const struct slot *earlier = NULL;

    /* An erased record is never written, so its duplicates do not matter. It still joins a batch,
     * whose stat shows whether the collection has kept its value. */
    int decision = erased ? 1 : resolve_duplicate(im, &own, &earlier);
    if (decision < 0) {
        im->waits_for_batches = true;
        send_current(im);
        return false;
    }

    if (!im->looked_ahead)
        preview_key(im);

    im->have_record = false;
    im->waits_for_batches = false;
    im->counts.records++;
    uint64_t number = im->number++;
    if (decision == 0)
        return true;

    if (im->current == NULL)
        im->current = batch_create(im, batch_capacity(im), number);
    if (im->options->drop_expiry)
        im->record.expires_s = 0;
    batch_add(im->current, &im->record, number);

    struct slot *slot = &im->current->slots[im->current->count - 1];
    if (!erased)
        count_registered(im);
    slot->erased = erased;
    slot->guarded.saved = record_version(im);
    im->current->has_erased |= erased;
    slot->may_replace = im->options->replace;
    slot->own = own;
    slot->earlier = earlier;
    slot->repeats = im->counts.repeated > repeated_before;

    im->throttled_records++;
    audit_pacer_count(&im->pacer, 1);
    if (batch_full(im->current))
        send_current(im);
    return true;
}

/* --- Reading ---------------------------------------------------------------------------------- */

static void readable_cb(void *arg)
{
    advance(arg);
}

/* Reports an error of format_reader_next. */
static void count_bad_input(struct import *im, int rc)
{
    struct ops_error failure;
    /* A CSV file that is refused as a whole needs other options, so that is a usage error. */
    bool usage = rc == -EINVAL && format_is_csv(im->options->splitter.format);
    im->counts.failed++;
    ops_fail(&failure, usage ? OPS_EUSAGE : OPS_EFAILED, "%s", im->source.reader.splitter.message);
    if (rc == -EINVAL || rc == -EIO)
        fail_import(im, &failure);
    else
        im->options->failed(im->options->arg, &failure);
}

/* Fails the import because of its invalid records. `effect` says what has been stored. */
static void refuse_malformed(struct import *im, const char *effect)
{
    if (im->error->status == 0)
        ops_fail(im->error, OPS_EFAILED, "%s has %llu invalid record%s",
                 im->options->splitter.source, (unsigned long long)im->counts.failed,
                 plural(im->counts.failed));
    ops_detail(im->error, "%s", im->options->plan ? "the import would fail" : effect);
    if (im->error->status == OPS_EFAILED)
        ops_detail(im->error, "correct the file or the options, or add --accept-malformed to store "
                              "only the valid records");
}

/* Reads the next valid record into im->record. Returns false if none is available yet, or at the
 * end. */
static bool read_next_record(struct import *im)
{
    while (!im->stopping && !im->reached_eof) {
        int rc = import_source_next(&im->source, &im->record);
        if (rc == -EAGAIN)
            return false;

        if (rc >= 0) {
            im->have_record = rc == 1;
            im->reached_eof = rc == 0;
            return im->have_record;
        }
        count_bad_input(im, rc);

        /* The valid records above are still stored. A dry run lists all invalid ones. */
        if (im->connection != NULL && !im->options->allow_malformed) {
            if (im->counts.records > 0)
                refuse_malformed(im, "the import has ended there, and stores the records above it; "
                                     "if a line break has cut the last of them, replace it");
            im->reached_eof = im->ended_early = true;
            return false;
        }
    }
    return false;
}

static void throttle_cb(uv_timer_t *timer)
{
    advance(timer->data);
}

static void finish(struct import *im)
{
    im->counts.seconds = seconds_now() - im->begun;
    im->finished = true;
    uv_close((uv_handle_t *)&im->throttle, NULL);
    import_source_stop_polling(&im->source);

    /* Only the end of the input shows which row of a key is the last. */
    if (!im->stopping && !im->ended_early && !im->looked_ahead && im->options->if_absent)
        report_kept_rows(im);

    if (im->looked_ahead && !im->stopping && im->number != im->expected && im->error->status == 0)
        ops_fail(im->error, OPS_EFAILED,
                 "%s changed while it was read: it has %llu records, but had %llu in the "
                 "first pass; run the import again",
                 im->options->splitter.source, (unsigned long long)im->number,
                 (unsigned long long)im->expected);
}

static void report_progress(const struct import *im, const char *what, uint64_t records)
{
    const struct ops_progress progress = {.what = what,
                                          .records = records,
                                          .bytes = im->source.read_bytes,
                                          .done = im->source.read_bytes,
                                          .total = im->source.size};
    ops_progress(im->options->observer, &progress);
}

static void advance(struct import *im)
{
    report_progress(im, "import", im->counts.stored + im->counts.skipped);

    while (!im->stopping && !im->source.polling && !im->finished && has_room_for_batch(im)) {
        /* Reading comes first, so that an import at the end of its input waits for nothing. */
        if (!im->have_record && !read_next_record(im))
            break;
        if (!audit_pacer_allows(&im->pacer) || !rate_allows_record(im)) {
            uv_timer_start(&im->throttle, throttle_cb, THROTTLE_MS, 0);
            break;
        }

        /* A duplicate waits until all batches have ended, so that the earlier record cannot
         * overtake it. */
        if (im->waits_for_batches && im->in_flight > 0)
            break;
        if (!add_to_batch(im))
            break;
    }

    bool input_exhausted = im->reached_eof && !im->have_record;
    /* If nothing is in flight, there is no reason to wait for a fuller batch. */
    if (im->current != NULL && !im->stopping && (im->in_flight == 0 || input_exhausted))
        send_current(im);

    if (im->stopping) {
        batch_destroy(im->current);
        im->current = NULL;
    }
    if ((im->stopping || input_exhausted) && im->in_flight == 0 && im->current == NULL &&
        !im->finished)
        finish(im);
}

/* --- Running an import ------------------------------------------------------------------------ */

static void rewind_source(struct import *im)
{
    const int rc = import_source_rewind(&im->source);
    im->have_record = im->reached_eof = false;
    if (rc != 0)
        ops_fail(im->error, OPS_EFAILED, "cannot seek to the start of %s: %s",
                 im->options->splitter.source, strerror(-rc));
}

/* Reads a regular file once before the import. This checks it, and finds the last record of each
 * key, so that repeated runs store the same records. Returns false if the file is refused, or if it
 * has errors and no valid record. */
static bool look_ahead(struct import *im)
{
    bool has_errors = false, is_refused = false;
    int rc;
    while ((rc = import_source_next(&im->source, &im->record)) != 0) {
        if (rc == 1) {
            key_set_insert(&im->key_set, im->record.key, im->record.key_len)->number =
                im->expected++;
            preview_key(im);
            if (im->expected % PROGRESS_RECORDS == 0)
                report_progress(im, "check", im->expected);
            continue;
        }

        /* No option accepts a file that cannot be decoded, or that is refused before its first
         * valid record. In CSV, a refusal casts doubt on the rows above it too. The second reading
         * reports the errors that are accepted. */
        has_errors = true;
        is_refused =
            rc == -EIO ||
            (rc == -EINVAL && (im->expected == 0 || format_is_csv(im->options->splitter.format)));
        if (is_refused || !im->options->allow_malformed)
            count_bad_input(im, rc);
    }
    ops_progress(im->options->observer, NULL);

    if (is_refused)
        ops_detail(im->error, "nothing was imported");
    else if (im->counts.failed > 0 && im->expected > 0)
        refuse_malformed(im, "nothing was imported");
    if (im->counts.failed > 0) {
        im->counts.records = im->expected;
        return false;
    }

    im->looked_ahead = true;
    rewind_source(im);
    return im->expected > 0 || !has_errors;
}

static void store_records(struct import *im)
{
    struct connection *connection = im->connection;
    im->collection_id = connection_collection_id(connection, im->options->collection);
    const struct kho_collection_info *settings =
        connection_collection(connection, im->options->collection);
    im->has_groups = settings != NULL && settings->separator >= 0;
    if (im->plan != NULL)
        import_forecast_init(&im->forecast, connection, im->options);

    im->layout_due = format_is_csv(im->options->splitter.format);
    im->bulk_records = topology_bulk_records(connection->client);
    im->begun = im->throttle_begun = seconds_now();
    uv_timer_init(&connection->loop, &im->throttle);
    im->throttle.data = im;
    audit_pacer_init(&im->pacer,
                     audit_pace_of(connection_collection(connection, im->options->collection)));
    if (!im->looked_ahead)
        import_source_start_polling(&im->source, &connection->loop, readable_cb, im);
    connection_on_interrupt(connection, interrupted_cb, im);

    advance(im);
    while (!im->finished) {
        (void)audit_pacer_poll(&im->pacer, connection, im->options->observer);
        if (im->finished)
            break;

        /* A batch that waits for the ledger or the layout has no call in flight, so nothing might
         * wake the loop. */
        const bool waits = im->unchecked != NULL || im->unsaved != NULL;
        uv_run(&connection->loop, waits ? UV_RUN_NOWAIT : UV_RUN_ONCE);

        /* One step per turn, so that no uv_stop() is pending when the import finishes. */
        if (im->unchecked != NULL)
            check_erasures(im);
        else if (im->unsaved != NULL)
            save_layout_first(im);
    }

    /* A plan has sent no put, and neither has an import whose rows the collection already has. */
    if (im->layout_due && im->error->status == 0 && im->has_rows_in_collection)
        save_layout(im);

    import_forecast_fini(&im->forecast);
    connection_off_interrupt(connection);
    ops_progress(im->options->observer, NULL);
    /* Let libuv finish closing the handles before their memory is freed. */
    uv_run(&connection->loop, UV_RUN_NOWAIT);
}

/* Adds the erasures of the family that an export names to the guard, unless the collection gets
 * them anyway. It reads the first record, because the name precedes that. */
static void consider_origin(struct import *im)
{
    struct guard *guard = im->options->guard;
    if (guard == NULL || im->options->splitter.format != &format_records || !read_next_record(im))
        return;

    const uint64_t exported = im->source.reader.splitter.dataset;
    const struct datasets origins = names_follow_dataset(guard->connection, exported);
    const uint64_t own = ledger_dataset_of(guard->connection, guard->collection);
    struct ops_error failure;
    int rc = 0;
    if (exported != 0 && origins.count == 0 && !im->options->accept_lost_files)
        rc =
            ops_fail(&failure, OPS_EUSAGE,
                     "this cluster does not know the exported collection, and so lacks its ledger; "
                     "to get that, first restore the collection with 'kho restore', or add "
                     "--accept-lost-files, and repeat the erasures since the export here");
    for (size_t i = 0; rc == 0 && i < origins.count; i++)
        if (!family_same(origins.ids[i], own))
            rc = ledger_load(&guard->view.found, guard->connection, origins.ids[i], &failure);
    free(origins.ids);

    if (rc == 0 || (rc == KHO_EDENIED && im->options->reinstate))
        return;

    ops_detail(&failure, "nothing was imported, because erased records could return%s",
               rc == KHO_EDENIED ? "; ask an admin for the right 'list' on the exported collection"
                                 : "");
    fail_import(im, &failure);
    im->stopping = true;
    im->have_record = false;
}

/* Reads the file once more, and reinstates its erased keys if the admin has confirmed exactly
 * those. Otherwise the import leaves them out, and so lists them again. */
static void consider_consent(struct import *im)
{
    const struct import_options *options = im->options;
    if (options->guard == NULL || options->listed == NULL || im->stopping || im->counts.failed > 0)
        return;
    if (!im->source.can_rewind) {
        ops_fail(im->error, OPS_EUSAGE,
                 "nothing was imported, because --listed must check all keys first, and a pipe "
                 "can be read only once; save the input to a file, and import that");
        im->stopping = true;
        im->have_record = false;
        return;
    }

    struct key_set erased = {};
    rewind_source(im);
    for (int rc; (rc = import_source_next(&im->source, &im->record)) != 0;)
        if (rc == 1 && record_is_erased(im))
            erased_key_add(im, &erased, im->record.key, im->record.key_len);
    rewind_source(im);

    uint64_t digest = erased_keys_digest(&erased);
    if (consent_check(&(struct ops_observer){.listed = &digest}, options->listed, NULL) == 0) {
        im->reinstated = erased;
        return;
    }
    ops_warn(options->observer,
             "warning: the listed keys have changed since the earlier import, so none is "
             "reinstated");
    key_set_fini(&erased);
}

static struct import *import_create(const struct import_options *options,
                                    struct import_result *ret_result, struct ops_error *error)
{
    struct import *im = abort_if_null(calloc(1, sizeof *im));
    im->options = options;
    im->error = error;
    im->result = ret_result;
    ret_result->key_count = 0;
    error->status = 0;
    import_source_init(&im->source, options);
    return im;
}

/* Reports the final notes, and fails if the file has no records. Fills in the result, frees the
 * import, and returns its status. */
static int report_and_destroy(struct import *im, struct import_result *ret_result)
{
    struct splitter *s = &im->source.reader.splitter;
    import_source_report_notes(&im->source);
    struct small_text count;
    struct ops_error *error = im->error;

    if (im->counts.repeated > 0 && !im->options->allow_duplicates)
        ops_warn(
            im->options->observer,
            "%s: only the last record of each key is kept, which drops %s of them; choose a unique "
            "key with --key, or accept this with --accept-duplicates",
            s->options.source, human_count(im->counts.repeated, &count));

    /* An end marker or a header alone is the export of an empty collection, which is valid. */
    if (error->status == 0 && im->counts.records == 0 && im->source.reader.offset > 0 &&
        !splitter_saw_end_marker(s) && (s->header == NULL || im->counts.failed > 0))
        ops_fail(error, OPS_EFAILED,
                 "%s: the file is not empty, but it contains no records; check the file and "
                 "--format",
                 s->options.source);

    consent_set_digest(im->options->observer, erased_keys_digest(&im->listed));
    ret_result->counts = im->counts;
    ret_result->layout = layout_of(im);

    /* The result now owns the header, so the source must not free it. */
    s->header = NULL;

    import_source_fini(&im->source);
    key_set_fini(&im->key_set);
    key_set_fini(&im->listed);
    key_set_fini(&im->reinstated);
    free(im);
    return error->status;
}

int import_run(struct connection *connection, const struct import_options *options,
               struct import_result *ret_result, struct ops_error *error)
{
    /* A collection that is yet to be created has no records with which a plan could compare. */
    if (options->plan && options->create)
        return import_dry_run(options, ret_result, error);

    struct import *im = import_create(options, ret_result, error);
    im->connection = connection;
    im->plan = options->plan ? ret_result : NULL;
    bool usable = !im->source.can_rewind || look_ahead(im);
    if (error->status == 0 && usable) {
        consider_origin(im);
        consider_consent(im);
    }

    if (error->status == 0 && usable && options->create) {
        int rc = connection_create_collection(connection, options->collection);
        if (rc != 0)
            ops_fail(error, rc, "collection %s: %s", options->collection, ops_strerror(rc));
    }

    /* A file with only accepted errors gets no collection, but is read again to report them. */
    if (error->status == 0 && im->counts.failed == 0)
        store_records(im);
    return report_and_destroy(im, ret_result);
}

int import_dry_run(const struct import_options *options, struct import_result *ret_result,
                   struct ops_error *error)
{
    struct import *im = import_create(options, ret_result, error);
    double begun = seconds_now();

    consider_origin(im);
    consider_consent(im);
    while (im->have_record || read_next_record(im)) {
        im->have_record = false;
        struct key_set_entry *entry =
            key_set_insert(&im->key_set, im->record.key, im->record.key_len);

        /* A key that is new to the set has the number UINT64_MAX. */
        if (entry->number != UINT64_MAX)
            count_duplicate(im, "an earlier");
        entry->number = im->counts.records++;
        preview_key(im);
        if (record_is_erased(im))
            count_erased(im, im->record.key, im->record.key_len, im->record.line);
        else
            count_registered(im);

        /* The import creates a collection with the default settings, which allow no expiry. */
        if (options->create && im->record.expires_s != 0 && !options->drop_expiry) {
            im->counts.failed++;
            im->stopping = true;
            ops_fail(error, KHO_ENOEXPIRY,
                     "%s:%llu: the record has an expiry time; create the collection with '--expiry "
                     "on' first, or add --no-expiry",
                     options->splitter.source, (unsigned long long)im->record.line);
        }
    }

    if (error->status == 0 && im->counts.failed > 0 && im->counts.records > 0 &&
        !options->allow_malformed)
        refuse_malformed(im, "the import would fail");
    im->counts.seconds = seconds_now() - begun;
    return report_and_destroy(im, ret_result);
}
