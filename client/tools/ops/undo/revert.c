/* revert.c: see revert.h.
 *
 * One pass over the points collects the saved values in batches. The keys of a batch are looked up,
 * and then written on condition that they are still so. An object's chunks precede its head. They
 * go to a new upload, because the sweep may have deleted those of the old one.
 *
 * A reverted value has a new version, which no earlier erasure suppresses. Each write therefore
 * takes the steps of guard.h. The version is aged, so the retention does not start again.
 *
 * Failure: a batch is repeated after a transient error, and its look-up then finds the writes that
 * were in doubt. Any other error ends the writes. */
#include "client/tools/ops/undo/revert.h"

#include <errno.h>

#include <internal/base/aged_version.h>
#include <internal/base/clock.h>
#include <internal/base/period.h>
#include <internal/base/placeholder.h>

#include "client/lib/object/commit.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/copy/copy.h"

enum { BATCH_KEYS = 512, BATCH_BYTES = 8 << 20 };

/* One request, with the key and the intended outcome of each item. */
struct batch {
    struct kho_item items[BATCH_KEYS];
    struct changed_key *keys[BATCH_KEYS];
    enum undo_outcome outcomes[BATCH_KEYS];
    size_t count;
};

struct revert {
    struct history *history;
    struct guard *guard;
    struct ops_error *error;
    uint64_t now_ms;
    struct batch saved;                   /* its items own their values */
    struct guard_key guarded[BATCH_KEYS]; /* parallel to `saved` */
    size_t saved_bytes;
    struct batch look_ups, gets, puts, deletes;
    struct changed_key *committing; /* the object that is being written */
};

static struct object_name name_of(const struct changed_key *key)
{
    return (struct object_name){key->bytes, key->len};
}

static void batch_add(struct batch *batch, struct changed_key *key, struct kho_item item,
                      enum undo_outcome outcome)
{
    KHO_ASSERT(batch->count < BATCH_KEYS);
    item.key = key->bytes;
    item.key_len = key->len;
    batch->items[batch->count] = item;
    batch->outcomes[batch->count] = outcome;
    batch->keys[batch->count++] = key;
}

static int describe(const struct revert *revert, int status)
{
    return status == 0 ? 0
                       : ops_fail(revert->error, status, "cannot undo the writes to %s: %s",
                                  revert->history->settings.name, ops_strerror(status));
}

/* Waits while the audit collector is behind. Even a plan must, because look-ups are logged too. */
static int await_collector(const struct revert *revert, uint64_t accesses)
{
    struct history *history = revert->history;
    const struct undo_options *options = history->options;
    return audit_pacer_await(&history->pacer, accesses, history->remote->connection,
                             options->observer, options->plan ? NULL : options->proceed);
}

/* --- Decisions -------------------------------------------------------------------------------- */

static bool is_erased(const struct revert *revert, const struct changed_key *key,
                      struct key_state state)
{
    return state.has_value &&
           guard_knows_erased(revert->guard, key->bytes, key->len, state.version);
}

/* Returns when the saved value expires, by its expiry time or the retention, or UINT32_MAX. */
static uint32_t end_s_of(const struct revert *revert, const struct changed_key *key)
{
    const struct kho_collection_info *settings = &revert->history->settings;
    uint64_t born_s = (aged_born_ms(key->saved.version) + 999) / 1000;
    uint64_t end_s =
        settings->retention_s != 0 ? born_s + period_ms(settings->retention_s) / 1000 : UINT32_MAX;
    bool expires = settings->expiry && key->saved.expires_s != 0;
    return (uint32_t)kho_min(end_s, expires ? key->saved.expires_s : UINT32_MAX);
}

/* Returns UNDO_REVERTED if the saved value may return, and else why the key should have none. */
static enum undo_outcome goal_of(const struct revert *revert, const struct changed_key *key)
{
    if (is_erased(revert, key, key->saved) || is_erased(revert, key, key->logged))
        return UNDO_ERASED;
    if (!key->saved.has_value)
        return UNDO_DELETED;
    /* The end is rounded up, so the repair daemon may delete the record a second earlier. */
    return end_s_of(revert, key) <= revert->now_ms / 1000 + 1 ? UNDO_EXPIRED : UNDO_REVERTED;
}

/* Returns true if the earlier state is a logged write for which the saved state cannot stand. */
static bool is_unsaved(const struct revert *revert, const struct changed_key *key)
{
    return history_compare(revert->history, key->logged.version, key->saved.version) > 0 &&
           (key->logged.has_value ? !is_erased(revert, key, key->logged)
                                  : goal_of(revert, key) == UNDO_REVERTED);
}

/* Returns true if the key is still in its selected state. A tombstone may have been purged. */
static bool is_due(const struct revert *revert, const struct changed_key *key,
                   struct kho_version live)
{
    return key->writer == WRITER_SELECTED &&
           (live.counter <= PLACEHOLDER_COUNTER
                ? !key->newest.has_value
                : history_compare(revert->history, live, key->newest.version) == 0);
}

/* Returns the outcome of a key that needs no write, and otherwise UNDO_PENDING. */
static enum undo_outcome judge(const struct revert *revert, const struct changed_key *key,
                               const struct kho_result *live)
{
    const enum undo_outcome goal = goal_of(revert, key);
    const struct key_state present = {.version = live->version, .has_value = live->status == 0};
    bool same = key->has_saved_value;

    /* The key should have no value, and has none. */
    if (goal != UNDO_REVERTED && !present.has_value)
        return goal == UNDO_DELETED ? UNDO_SAME : goal;

    /* The key is not in a selected state, so it stays (R17.4). Only the reason remains to be
     * named. */
    if (!is_due(revert, key, live->version)) {
        if (same)
            return goal == UNDO_ERASED ? UNDO_SUPPRESSED : UNDO_SAME;
        return key->undated ? UNDO_UNDATED : UNDO_LATER;
    }

    if (is_erased(revert, key, present)) /* its deletion could not be undone */
        return UNDO_SUPPRESSED;
    return goal == UNDO_REVERTED && same && live->expires_s == key->saved.expires_s ? UNDO_SAME
                                                                                    : UNDO_PENDING;
}

/* --- Writes ----------------------------------------------------------------------------------- */

static void note_write(const struct revert *revert, struct kho_version version)
{
    struct undo_result *result = revert->history->result;
    uint64_t time_ms = object_version_ms(version);
    result->first_ms = result->first_ms == 0 ? time_ms : kho_min(result->first_ms, time_ms);
    result->last_ms = kho_max(result->last_ms, time_ms);
}

static int batch_write(struct revert *revert, struct batch *batch, enum kho_operation operation)
{
    KHO_ASSERT(batch->count == 0 || !revert->history->options->plan);
    KHO_ASSERT(batch == (operation == KHO_OP_PUT ? &revert->puts : &revert->deletes));
    const struct kho_request request = {.operation = operation,
                                        .flags = KHO_REQUEST_KEPT_EXPIRY,
                                        .items = batch->items,
                                        .count = batch->count};
    struct kho_completion done = {0};
    if (batch->count > 0)
        (void)object_call(&revert->history->store, request, &done);

    /* Any other error takes precedence over a false condition, after which the caller retries
     * without limit. */
    int rc = done.status < 0 ? done.status : 0;
    for (size_t i = 0; i < done.count; i++) {
        if (done.records[i].status == 0) {
            batch->keys[i]->outcome = batch->outcomes[i];
            note_write(revert, done.records[i].version);
        } else if (rc == 0 || rc == KHO_ECHANGED) {
            rc = done.records[i].status;
        }
    }
    kho_completions_release(&done, 1);
    return rc;
}

/* Returns the guard, whose client then has the map of the earlier requests. Its errors need no
 * description, because the caller may retry, and describes a lasting one. */
static struct guard *guard_of(const struct revert *revert)
{
    (void)kho_set_actor(remote_caught_up(revert->history->remote)->client, revert->history->actor);
    return revert->guard;
}

static struct guard_key guard_key_of(const struct changed_key *key)
{
    return (struct guard_key){.key = key->bytes, .key_len = key->len, .saved = key->saved.version};
}

static int chunk_permit(void *arg)
{
    struct revert *revert = arg;
    struct guard_key object = guard_key_of(revert->committing);
    int rc = guard_check(guard_of(revert), (struct guard_key *[]){&object}, 1, NULL);
    return rc == 0 && goal_of(revert, revert->committing) == UNDO_ERASED ? KHO_ENOUPLOAD : rc;
}

static int chunk_write(struct revert *revert, struct changed_key *key,
                       const struct object_key_fields *chunk, const struct kho_result *record)
{
    KHO_ASSERT(!revert->history->options->plan && key->writer == WRITER_SELECTED);
    struct object_store *store = &revert->history->store;
    const struct object_head marker = {.info.time_ms = wall_clock_ms()};
    int rc = await_collector(revert, 1);
    if (rc == 0 && kho_id_is_zero(&key->upload))
        rc = marker_create(store, chunk->name, object_id_is_multipart(&chunk->upload), &marker,
                           &key->upload);

    revert->committing = key;
    if (rc == 0)
        rc = chunk_copy(store, chunk, record, &key->upload, &key->uploaded, chunk_permit, revert);
    return rc == KHO_ENOUPLOAD ? 0 : rc; /* the ledger will have the erasure that has ended it */
}

static int commit_check(const struct object *current, void *arg)
{
    const struct revert *revert = arg;
    const struct kho_version live = current != NULL ? current->version : (struct kho_version){0};
    return is_due(revert, revert->committing, live) ? 0 : -ESTALE;
}

/* Writes a saved head with the present time and the new upload. */
static int head_write(struct revert *revert, struct changed_key *key, const struct kho_item *item,
                      enum undo_outcome outcome)
{
    KHO_ASSERT(!revert->history->options->plan && revert->history->settings.objects);
    KHO_ASSERT(key->outcome == UNDO_PENDING);
    struct kho_version written = {0};
    const struct object_write_options options = {.condition = {commit_check, revert},
                                                 .expires_s = item->expires_s,
                                                 .ret_version = &written,
                                                 .tombstone = item->version,
                                                 .age_of = key->saved.version};

    /* If the points have lacked a chunk, the object cannot be brought back whole. */
    struct object_head head;
    if (object_head_decode(item->value, item->value_len, &head) != 0 ||
        (head.run_count > 0 &&
         key->uploaded != head.info.size + object_head_checksums(&head).size)) {
        key->outcome = UNDO_UNSAVED;
        return 0;
    }

    head.upload = key->upload;
    head.info.time_ms = wall_clock_ms();
    revert->committing = key;
    int rc = head_commit(&revert->history->store, name_of(key), &head, &options);

    /* commit_check() gives -ESTALE if the key is no longer in a selected state, which then
     * stays. */
    if (rc != 0 && rc != -ESTALE)
        return rc;

    key->outcome = rc == 0 ? outcome : UNDO_LATER;
    if (rc == 0)
        note_write(revert, written);
    return 0;
}

/* Sets the outcome of the queued key with this index, or adds its write to a request. */
static int key_settle(struct revert *revert, size_t index, const struct kho_result *live)
{
    struct changed_key *key = revert->saved.keys[index];
    struct kho_item item = revert->saved.items[index];
    const struct history *history = revert->history;
    const enum undo_outcome goal = goal_of(revert, key);

    /* judge() leaves an absent key pending only if it should get a value, which is an undelete. */
    const enum undo_outcome outcome = live->status == 0 ? goal : UNDO_UNDELETED;

    key->outcome = judge(revert, key, live);
    if (key->outcome == UNDO_PENDING && history->options->plan)
        key->outcome = outcome;
    if (key->outcome != UNDO_PENDING)
        return 0;

    if (goal != UNDO_REVERTED) {
        batch_add(&revert->deletes, key,
                  (struct kho_item){.condition = KHO_IF_VERSION, .version = live->version},
                  outcome);
        return 0;
    }

    guard_condition(&revert->guarded[index], &item);
    if (history->settings.expiry)
        item.expires_s = key->saved.expires_s;

    if (history->settings.objects)
        return head_write(revert, key, &item, outcome);
    aged_item_set(&item, key->saved.version);
    batch_add(&revert->puts, key, item, outcome);
    return 0;
}

/* --- Batches ---------------------------------------------------------------------------------- */

/* Returns true if a reader would see no difference between a saved head and a live summary. */
static bool is_same_object(const struct kho_item *saved, const struct kho_result *live)
{
    struct object_head a, b;
    return object_head_decode(saved->value, saved->value_len, &a) == 0 &&
           object_summary_decode(live->value, live->value_len, &b) == 0 &&
           memcmp(a.info.md5, b.info.md5, sizeof a.info.md5) == 0 &&
           kho_bytes_equal(a.metadata.bytes, a.metadata.len, b.metadata.bytes, b.metadata.len);
}

static bool is_same_hash(const struct kho_item *saved, const struct kho_result *live)
{
    XXH128_canonical_t hash;
    XXH128_canonicalFromHash(&hash, XXH3_128bits(saved->value, saved->value_len));
    return memcmp(hash.digest, live->hash, sizeof(uint64_t)) == 0;
}

/* Sets `has_saved_value` in the queued keys. Anybody can compute a value with a given hash, so the
 * records whose hashes match are read. */
static int batch_compare(struct revert *revert, const struct kho_completion *found)
{
    const struct kho_item *saved[BATCH_KEYS];
    struct batch *gets = &revert->gets;
    gets->count = 0;
    for (size_t i = 0; i < found->count; i++) {
        struct changed_key *key = revert->saved.keys[i];
        const struct kho_item *item = &revert->saved.items[i];
        const struct kho_result *live = &found->records[i];
        const bool has_values = live->status == 0 && key->saved.has_value;
        const bool objects = revert->history->settings.objects;

        key->has_saved_value = has_values && objects && is_same_object(item, live);
        if (has_values && !objects && is_same_hash(item, live)) {
            saved[gets->count] = item;
            batch_add(gets, key, (struct kho_item){0}, UNDO_PENDING);
        }
    }
    if (gets->count == 0)
        return 0;

    const struct kho_request request = {
        .operation = KHO_OP_GET, .items = gets->items, .count = gets->count};
    struct kho_completion got;
    (void)object_call(&revert->history->store, request, &got);
    int rc = got.status < 0 ? got.status : 0;
    for (size_t i = 0; rc == 0 && i < request.count; i++) {
        const struct kho_result *live = &got.records[i];
        rc = live->status == KHO_ENOTFOUND ? KHO_ECHANGED : live->status;
        gets->keys[i]->has_saved_value =
            rc == 0 &&
            /* NOLINTNEXTLINE(clang-analyzer-core.NullDereference): each get has its item. */
            kho_bytes_equal(live->value, live->value_len, saved[i]->value, saved[i]->value_len);
    }
    kho_completions_release(&got, 1);
    return rc;
}

/* Passes the look-ups to the guard. Only the keys that may return get placeholders. */
static int batch_guard(struct revert *revert, const struct kho_completion *found)
{
    struct guard_key *keys[BATCH_KEYS] = {NULL};
    for (size_t i = 0; i < found->count; i++) {
        const struct changed_key *key = revert->saved.keys[i];
        keys[i] = &revert->guarded[i];
        *keys[i] = guard_key_of(key);
        keys[i]->reserve = judge(revert, key, &found->records[i]) == UNDO_PENDING;
        guard_observe(keys[i], &found->records[i]);
    }
    return (revert->history->options->plan ? guard_check : guard_admit)(guard_of(revert), keys,
                                                                        found->count, NULL);
}

/* Looks up the queued keys, and writes those that are still pending. It may be repeated. */
static int batch_attempt(struct revert *revert)
{
    struct history *history = revert->history;
    const struct kho_request request = {
        .operation = KHO_OP_STAT, .items = revert->look_ups.items, .count = revert->saved.count};
    struct kho_collection_info named;
    struct kho_completion found;

    /* Each key is looked up and then written. */
    int rc = await_collector(revert, 2 * revert->saved.count);
    if (rc != 0)
        return rc;

    /* Requests name the collection, and a take-over may have given that name to another one. */
    rc = remote_find(history->remote, history->settings.name, &named);
    if (rc != 0 || named.id != history->settings.id)
        return rc != 0 ? rc : KHO_ECOLLECTIONGONE;

    /* The ledger must be read after the look-up and before the writes (R17.5). */
    (void)object_call(&history->store, request, &found);
    rc = found.status < 0 ? found.status : 0;
    if (rc == 0)
        rc = batch_compare(revert, &found);
    if (rc == 0)
        rc = batch_guard(revert, &found);

    revert->puts.count = revert->deletes.count = 0;
    for (size_t i = 0; rc == 0 && i < found.count; i++) {
        const struct kho_result *live = &found.records[i];
        rc = live->status == KHO_ENOTFOUND ? 0 : live->status;
        if (rc == 0 && revert->saved.keys[i]->outcome == UNDO_PENDING)
            rc = key_settle(revert, i, live);
    }
    kho_completions_release(&found, 1);

    if (rc == 0)
        rc = batch_write(revert, &revert->puts, KHO_OP_PUT);
    return rc != 0 ? rc : batch_write(revert, &revert->deletes, KHO_OP_DEL);
}

/* Settles the queued keys unless `rc` is an error, and empties the queue. Returns the first error.
 */
static int queue_flush(struct revert *revert, int rc)
{
    unsigned failures = 0;
    if (rc == 0 && revert->saved.count > 0) {
        do /* a false condition follows the success of another writer */
            rc = batch_attempt(revert);
        while (rc == KHO_ECHANGED || (rc != 0 && copy_retry(rc, &failures)));
        describe(revert, rc);
    }
    while (revert->saved.count > 0)
        free((void *)revert->saved.items[--revert->saved.count].value);
    revert->look_ups.count = revert->saved_bytes = 0;
    return rc;
}

static int queue_add(struct revert *revert, struct changed_key *key, const void *value, size_t len)
{
    /* No other key may be overwritten or deleted. */
    KHO_ASSERT(key->affected || key->undated);
    bool objects = revert->history->settings.objects;
    key->queued = true;
    key->outcome = UNDO_PENDING;

    batch_add(&revert->saved, key,
              (struct kho_item){.value = ops_copy(value, len), .value_len = len}, UNDO_PENDING);

    /* With a `value_len`, a stat also returns an object's summary, which batch_compare()
     * needs. */
    batch_add(&revert->look_ups, key, (struct kho_item){.value_len = objects ? KHO_VALUE_MAX : 0},
              UNDO_PENDING);
    revert->saved_bytes += len;

    /* Heads are written one by one, and each must follow its look-up closely. */
    bool full = revert->saved.count == BATCH_KEYS || revert->saved_bytes >= BATCH_BYTES ||
                (objects && len > 0 && !revert->history->options->plan);
    return full ? queue_flush(revert, 0) : 0;
}

/* --- The pass --------------------------------------------------------------------------------- */

/* Returns true if the key is still to be settled, and is in no batch yet. */
static bool awaits_value(const struct changed_key *key)
{
    return (key->affected || key->undated) && !key->queued && key->outcome == UNDO_PENDING;
}

/* Queues a record of a point if it is the saved state of a pending key. An object's chunks have the
 * version of their head and precede it, so they are uploaded before it is queued. */
static int record_cb(const struct kho_result *record, void *arg)
{
    struct revert *revert = arg;
    const struct history *history = revert->history;
    struct object_key_fields fields = {OBJECT_KEY_HEAD, .name = {record->key, record->key_len}};
    if (history->settings.objects)
        fields = object_key_parse(record->key, record->key_len, history->settings.separator);
    if (record->deleted || (fields.kind != OBJECT_KEY_HEAD && fields.kind != OBJECT_KEY_CHUNK))
        return 0;

    struct changed_key *key = history_find(history, fields.name.bytes, fields.name.len);
    if (key == NULL || !awaits_value(key) ||
        history_compare(history, record->version, key->saved.version) != 0)
        return 0;

    /* Chunks are uploaded only for an object that is going to be reverted. For any other, the head
     * is enough to find the outcome. */
    if (fields.kind == OBJECT_KEY_CHUNK) {
        bool wanted = !history->options->plan && key->writer == WRITER_SELECTED &&
                      goal_of(revert, key) == UNDO_REVERTED;
        return wanted ? describe(revert, chunk_write(revert, key, &fields, record)) : 0;
    }

    return queue_add(revert, key, record->value, record->value_len);
}

static int keys_revert(struct revert *revert)
{
    const struct history *history = revert->history;
    bool needs_values = false;

    /* This only reads the ledger, which the decisions below depend on. */
    int rc = describe(revert, guard_check(guard_of(revert), NULL, 0, NULL));

    /* Settle the keys that must stay (R17.3), and queue those that had no value. Only the rest need
     * a pass over the points. */
    for (struct changed_key *key = history->keys; rc == 0 && key != NULL; key = key->next) {
        if (!key->affected && !key->undated)
            continue;
        if (!history->options->plan && !history->options->proceed())
            rc = describe(revert, KHO_ECANCELED);
        else if (key->writer == WRITER_UNKNOWN || (key->in_gap && !history->options->accept_gaps))
            key->outcome = UNDO_GAP;
        else if (key->writer == WRITER_SELECTED && is_unsaved(revert, key))
            key->outcome = UNDO_UNSAVED;
        else if (!key->saved.has_value)
            rc = queue_add(revert, key, NULL, 0);
        else
            needs_values = true;
    }

    if (rc == 0 && needs_values)
        rc = history_read_points(history, POINTS_BASE | POINTS_LATER, "undo", record_cb, revert,
                                 revert->error);
    return queue_flush(revert, rc);
}

/* Leaves the unused uploads to the sweep. */
static void uploads_abandon(struct history *history)
{
    for (struct changed_key *key = history->keys; key != NULL; key = key->next) {
        bool committed = key->outcome == UNDO_REVERTED || key->outcome == UNDO_UNDELETED;
        if (!committed && !kho_id_is_zero(&key->upload))
            (void)marker_delete(&history->store, name_of(key), &key->upload);
    }
}

int revert_part(struct history *history, struct guard *guard, struct ops_error *error)
{
    struct revert *revert = abort_if_null(calloc(1, sizeof *revert));
    revert->history = history;
    revert->guard = guard;
    revert->error = error;
    revert->now_ms = connection_time_ms(history->remote->connection);
    int rc = revert->now_ms != 0 ? keys_revert(revert) : describe(revert, KHO_EUNAVAILABLE);
    uploads_abandon(history);
    free(revert);
    return rc;
}
