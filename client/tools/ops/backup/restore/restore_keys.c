/* restore_keys.c: see restore_keys.h.
 *
 * A restored record gets a new version, which no earlier erasure suppresses. Each write
 * therefore takes the steps of guard.h. The version is aged, so the retention does not start again.
 *
 * The plan has only the heads of objects. Their chunks are written in a second pass over the chain,
 * as a new upload, because the sweep may be deleting those of the old one.
 *
 * Failure: the first error ends the writes, unless it comes from a lock. A second run finds the
 * records that are already back.
 */
#include "client/tools/ops/backup/restore/restore_keys.h"

#include <errno.h>

#include <internal/base/aged_version.h>
#include <internal/base/clock.h>
#include <internal/base/period.h>

#include "client/lib/object/commit.h"
#include "client/lib/object/locked.h"
#include "client/tools/ops/backup/restore/erasures.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/key_form.h"
#include "client/tools/ops/base/memory.h"

static struct restore_item *item_of(const struct restore_keys *keys)
{
    return &keys->plan->items[0];
}

/* --- Reading the backup ----------------------------------------------------------------------- */

/* The part of a key that decides whether it is wanted: its group, or all of it. */
struct selector {
    const void *bytes;
    size_t len;
    bool listed; /* the plan has a key that it selects */
};

/* The keys that one wanted key can name (key_form.h). */
struct key_forms {
    struct kho_item chosen; /* the key as it is written, unless the backup has only its `uuid` */
    bool has_uuid, is_stray;
    uint8_t uuid[UUID_SIZE];
};

/* Returns the separator at which a wanted key ends, or -1. */
static int group_separator(const struct restore_keys *keys)
{
    return keys->groups ? item_of(keys)->settings.separator : -1;
}

static struct selector selector_of(const struct restore_keys *keys, const void *key, size_t key_len)
{
    int separator = group_separator(keys);
    const char *end = separator >= 0 ? memchr(key, separator, key_len) : NULL;
    return (struct selector){.bytes = key,
                             .len = end != NULL ? (size_t)(end - (const char *)key) : key_len};
}

static int selector_compare(const void *left, const void *right)
{
    const struct selector *a = left, *b = right;
    return a->len != b->len ? (int)a->len - (int)b->len : memcmp(a->bytes, b->bytes, a->len);
}

static void selectors_init(struct restore_keys *keys)
{
    KHO_ASSERT(keys->wanted_count > 0);
    keys->forms = abort_if_null(calloc(keys->wanted_count, sizeof *keys->forms));
    keys->blocks = (struct point_selection){.separator = item_of(keys)->settings.separator,
                                            .groups = keys->groups};
    keys->chain = item_of(keys)->chain;
    keys->chain.wanted = &keys->blocks;

    for (size_t i = 0; i < keys->wanted_count; i++) {
        const struct kho_item *wanted = &keys->wanted[i];
        struct key_forms *forms = &keys->forms[i];
        forms->chosen = *wanted;
        forms->has_uuid =
            keys->uuids && key_binary_form(wanted->key, wanted->key_len, -1, forms->uuid);
        forms->is_stray = forms->has_uuid && key_stray_form(wanted->key, wanted->key_len,
                                                            group_separator(keys), forms->uuid);

        *ARRAY_PUSH(keys->selectors, keys->selector_count) =
            selector_of(keys, wanted->key, wanted->key_len);
        point_selection_add(&keys->blocks, wanted->key, wanted->key_len);
        if (forms->has_uuid) {
            *ARRAY_PUSH(keys->selectors, keys->selector_count) =
                (struct selector){.bytes = forms->uuid, .len = UUID_SIZE};
            point_selection_add(&keys->blocks, forms->uuid, UUID_SIZE);
        }
    }
    qsort(keys->selectors, keys->selector_count, sizeof *keys->selectors, selector_compare);
}

/* Returns the selector of a key, or NULL if the key is not wanted. */
static struct selector *selector_find(const struct restore_keys *keys, const void *key,
                                      size_t key_len)
{
    /* The selector of a stray key is all of it. */
    struct selector own = {.bytes = key, .len = key_len}, *found = NULL;
    if (key_len == UUID_SIZE)
        found = bsearch(&own, keys->selectors, keys->selector_count, sizeof own, selector_compare);
    if (found != NULL)
        return found;

    own = selector_of(keys, key, key_len);
    return bsearch(&own, keys->selectors, keys->selector_count, sizeof own, selector_compare);
}

/* Returns false for the records of an object other than its head. */
static bool is_planned(const struct restore_keys *keys, const struct kho_result *record)
{
    return !item_of(keys)->settings.objects || object_key_is_head(record->key, record->key_len);
}

/* Returns the element of keys->keys for a wanted key, or NULL. */
static struct restored_key *key_find(struct restore_keys *keys, const void *key, size_t key_len)
{
    uint64_t index = key_set_insert(&keys->indexes, key, key_len)->number;
    return index < keys->count ? &keys->keys[index] : NULL;
}

/* Appends an element with a copy of the key, and returns it. */
static struct restored_key *key_add(struct restore_keys *keys, const void *key, size_t key_len,
                                    enum key_action action)
{
    key_set_insert(&keys->indexes, key, key_len)->number = keys->count;
    struct restored_key *added = ARRAY_PUSH(keys->keys, keys->count);
    added->action = action;
    added->saved = (struct kho_result){.key = ops_copy(key, key_len), .key_len = key_len};
    return added;
}

/* Keeps a copy of the record, unless its key has one with a higher version. */
static void remember(struct restore_keys *keys, const struct kho_result *record)
{
    struct restored_key *key = key_find(keys, record->key, record->key_len);
    if (key == NULL)
        key = key_add(keys, record->key, record->key_len, KEY_ADD);
    struct kho_result *saved = &key->saved;
    if (record->version.counter != saved->version.counter
            ? record->version.counter < saved->version.counter
            : record->version.writer < saved->version.writer)
        return;
    free((void *)saved->key);
    free((void *)saved->value);
    *saved = *record;
    saved->key = ops_copy(record->key, record->key_len);
    saved->value = ops_copy(record->value, record->value_len);
}

static bool is_wanted(const void *keys, const struct kho_result *record)
{
    return selector_find(keys, record->key, record->key_len) != NULL && is_planned(keys, record);
}

static bool block_cb(void *arg, const struct point_block *block)
{
    struct restore_keys *keys = arg;
    for (const struct kho_result *one = block->records; one < block->records + block->count; one++)
        if (is_wanted(keys, one))
            remember(keys, one);
    return true;
}

/* Forgets the keys that the backup has as deleted, and marks the selectors of the others. */
static void forget_deleted(struct restore_keys *keys)
{
    size_t kept = 0;
    for (size_t i = 0; i < keys->count; i++) {
        const struct restored_key key = keys->keys[i];
        keys->keys[i] = (struct restored_key){0};

        /* The remaining keys move up, so their indexes change. With UINT64_MAX, key_find() treats a
         * key as unknown. */
        key_set_insert(&keys->indexes, key.saved.key, key.saved.key_len)->number =
            key.saved.deleted ? UINT64_MAX : kept;
        if (!key.saved.deleted) {
            selector_find(keys, key.saved.key, key.saved.key_len)->listed = true;
            keys->keys[kept++] = key;
            continue;
        }
        free((void *)key.saved.key);
        free((void *)key.saved.value);
    }
    keys->count = kept;
}

/* Chooses the form of each UUID that the backup has. Like a put, the restore refuses to guess
 * between two records. */
static int choose_forms(struct restore_keys *keys, struct ops_error *error)
{
    for (struct key_forms *forms = keys->forms; forms < keys->forms + keys->wanted_count; forms++) {
        const struct kho_item text = forms->chosen;
        if (!forms->has_uuid || !selector_find(keys, forms->uuid, UUID_SIZE)->listed)
            continue;
        const bool has_both = selector_find(keys, text.key, text.key_len)->listed;
        if (has_both && forms->is_stray)
            return ops_fail(error, OPS_EUSAGE,
                            "%.*s names a group and a record in the backup; add --literal for the "
                            "group with this text, and then restore the record with the 16 bytes "
                            "with --escaped instead of --group",
                            (int)text.key_len, (const char *)text.key);
        if (has_both)
            return ops_fail(error, OPS_EUSAGE,
                            "%.*s names two %s in the backup; add --literal for the one with this "
                            "text, or --escaped for the one with the 16 bytes",
                            (int)text.key_len, (const char *)text.key,
                            keys->groups ? "groups" : "records");
        forms->chosen = (struct kho_item){.key = forms->uuid, .key_len = UUID_SIZE};
    }
    return 0;
}

/* Lists each wanted key that has no record in the backup. */
static void list_absent(struct restore_keys *keys)
{
    for (size_t i = 0; i < keys->wanted_count; i++) {
        const struct kho_item *wanted = &keys->forms[i].chosen;
        struct selector *selector = selector_find(keys, wanted->key, wanted->key_len);
        if (!selector->listed)
            key_add(keys, wanted->key, wanted->key_len, KEY_ABSENT);

        /* A key or a group that was named twice is listed only once. */
        selector->listed = true;
    }
}

/* --- The live collection ---------------------------------------------------------------------- */

typedef int (*guard_fn)(struct guard *guard, struct guard_key *const *keys, size_t count,
                        struct ops_error *error);

/* Calls `ask`, which is guard_check() or guard_admit(), for those of `count` keys that are or were
 * to be written, and gives up the erased ones. */
static int ask_guard(struct restore_keys *keys, struct restored_key *first, size_t count,
                     guard_fn ask, struct ops_error *error)
{
    struct guard_key **asked = NULL;
    size_t asked_count = 0;
    for (struct restored_key *key = first; key < first + count; key++) {
        key->guarded.key = key->saved.key;
        key->guarded.key_len = key->saved.key_len;
        key->guarded.saved = key->overruled.counter != 0 ? key->overruled : key->saved.version;

        /* The actions up to KEY_OVERWRITE are those that write. A changed key is checked too,
         * because an erasure may be what has changed it. */
        key->guarded.reserve = key->action <= KEY_OVERWRITE;
        if (key->action <= KEY_OVERWRITE || key->action == KEY_CHANGED)
            *ARRAY_PUSH(asked, asked_count) = &key->guarded;
    }

    /* The guard finds the ledgers in the connection's map, which must be as new as that of the
     * look-ups. */
    keys->guard.connection = remote_caught_up(&keys->plan->remote);
    int rc = ask(&keys->guard, asked, asked_count, error);
    for (struct restored_key *key = first; key < first + count; key++)
        if (key->guarded.verdict == GUARD_ERASED)
            key->action = KEY_ERASED;
    free(asked);
    return rc;
}

static bool is_expired(const struct restore_keys *keys, const struct restored_key *key)
{
    uint64_t now_ms = wall_clock_ms(), kept_ms = period_ms(item_of(keys)->settings.retention_s);
    return (key->saved.expires_s != 0 && key->saved.expires_s <= now_ms / 1000) ||
           (kept_ms != 0 && aged_born_ms(key->saved.version) + kept_ms < now_ms);
}

static int fail(const struct restored_key *key, int status, struct ops_error *error)
{
    struct key_text text;
    if (status != 0 && status != KHO_ENOTFOUND && status != KHO_ECHANGED)
        ops_fail(error, status, "%s: %s; run the command again",
                 key_escape(key->saved.key, key->saved.key_len, &text), ops_strerror(status));
    return status;
}

/* Waits while the audit collector is behind, and counts one access. Look-ups are logged too. A
 * signal ends the process meanwhile, as it does between any two requests. */
static void await_collector(struct restore_keys *keys)
{
    (void)audit_pacer_await(&keys->pacer, 1, keys->plan->remote.connection,
                            keys->plan->options->observer, NULL);
}

/* Performs one request for the key. KHO_ENOTFOUND and KHO_ECHANGED do not fill in `error`. */
static int call(struct restore_keys *keys, int operation, const struct restored_key *key,
                struct kho_item item, struct kho_completion *ret_completion,
                struct ops_error *error)
{
    await_collector(keys);

    item.key = key->saved.key;
    item.key_len = key->saved.key_len;
    const struct kho_request request = {
        .operation = operation, .collection = item_of(keys)->name, .items = &item, .count = 1};
    return fail(key, remote_call(&keys->plan->remote, request, ret_completion), error);
}

static struct object_name name_of(const struct restored_key *key)
{
    return (struct object_name){key->saved.key, key->saved.key_len};
}

/* Returns true if the objects have the same chunks, apart from the id of their upload. */
static bool has_same_runs(const struct object_head *a, const struct object_head *b)
{
    return a->run_count > 0 && a->checksums_run == b->checksums_run &&
           kho_bytes_equal(a->body, (size_t)a->run_count * OBJECT_RUN_SIZE, b->body,
                           (size_t)b->run_count * OBJECT_RUN_SIZE);
}

/* Compares a saved record with the live one, and sets its action and both sizes. It notes the live
 * version, on which the later write is conditional. An absent key keeps the action KEY_ADD. */
static int compare(struct restore_keys *keys, struct restored_key *key, struct ops_error *error)
{
    const struct kho_result *saved = &key->saved;
    struct kho_completion got;
    int rc = call(keys, KHO_OP_GET, key, (struct kho_item){0}, &got, error);

    bool is_object = item_of(keys)->settings.objects &&
                     object_head_decode(saved->value, saved->value_len, &key->head) == 0;
    key->saved_size = is_object ? key->head.info.size : saved->value_len;

    if (rc == 0) {
        const struct kho_result *live = got.records;
        struct object_head head;
        bool same = kho_bytes_equal(live->value, live->value_len, saved->value, saved->value_len);
        key->live_size = live->value_len;

        /* A restored object has another upload, so the heads differ even if the contents are equal.
         * A live object that lacks a chunk must be restored in any case. */
        if (is_object && object_head_decode(live->value, live->value_len, &head) == 0) {
            key->live_size = head.info.size;
            same = memcmp(head.info.md5, key->head.info.md5, sizeof head.info.md5) == 0 &&
                   kho_bytes_equal(head.metadata.bytes, head.metadata.len, key->head.metadata.bytes,
                                   key->head.metadata.len);
            key->is_locked =
                object_is_locked(&keys->store, &(struct object){.version = live->version});
            key->mends = key->is_locked && same && has_same_runs(&head, &key->head);
            key->live_upload = head.upload;
            same = same && object_chunks_find(&keys->store, name_of(key), &head) == 0;
        }

        same &= !item_of(keys)->settings.expiry || live->expires_s == saved->expires_s;
        key->action = same ? KEY_SAME : KEY_OVERWRITE;
        key->live_version = live->version;
        guard_observe(&key->guarded, live);
    }
    kho_completions_release(&got, 1);
    return rc == KHO_ENOTFOUND ? 0 : rc;
}

static void kept_visit(void *keys, const struct kho_result *live)
{
    if (is_planned(keys, live) && key_find(keys, live->key, live->key_len) == NULL)
        key_add(keys, live->key, live->key_len, KEY_KEPT);
}

/* Lists the live records of the group that the backup lacks. */
static int list_kept(struct restore_keys *keys, const struct kho_item *group,
                     struct ops_error *error)
{
    struct walk walk = {.visit = kept_visit, .arg = keys, .group = group};
    const int rc = walk_list(&walk, remote_caught_up(&keys->plan->remote), item_of(keys)->name);
    return rc == 0 ? 0 : ops_fail(error, rc, "cannot list a group: %s", ops_strerror(rc));
}

/* Gives the guard the saved erasures of the keys. The cluster lacks those of a namesake, and
 * those of a copy alone. */
static int load_erasures(struct restore_keys *keys, struct ops_error *error)
{
    struct ledger_filter filter = {0};
    for (size_t i = 0; i < keys->count; i++)
        ledger_filter_add(&filter, keys->keys[i].saved.key, keys->keys[i].saved.key_len);

    struct ledger saved = {.filter = &filter};
    int rc = erasures_load(keys->plan, item_of(keys), &saved, error);
    ledger_add_all(&keys->guard.view.found, &saved);

    ledger_fini(&saved);
    ledger_filter_fini(&filter);
    return rc;
}

/* Notes the erased keys. With `reinstate`, it overrules their erasures so far, but no later one.
 * That option answers only one refusal, and the one about missed erasures comes first. */
static void note_erased(struct restore_keys *keys)
{
    const bool reinstates = keys->plan->options->reinstate && item_of(keys)->lost.newer == 0;
    for (struct restored_key *key = keys->keys; key < keys->keys + keys->count; key++) {
        const struct kho_version below =
            ledger_view_erased_below(&keys->guard.view, key->saved.key, key->saved.key_len);
        key->was_erased =
            key->action == KEY_ERASED || (key->action == KEY_ABSENT && below.counter != 0);
        if (key->action == KEY_ERASED && reinstates) {
            key->action = KEY_ADD;
            key->overruled = below;
            key->guarded = (struct guard_key){.verdict = GUARD_UNCHECKED};
        }
    }
}

/* An erasure that only the backup knows has deleted nothing in this cluster. The admin must not
 * conclude from the action KEY_ERASED that such a record is gone. */
static int warn_of_unerased(struct restore_keys *keys, struct ops_error *error)
{
    size_t count = 0;
    for (size_t i = 0; i < keys->count; i++) {
        const struct restored_key *key = &keys->keys[i];
        if (key->action != KEY_ERASED)
            continue;

        struct kho_completion live;
        int rc = call(keys, KHO_OP_STAT, key, (struct kho_item){0}, &live, error);
        count += rc == 0 && guard_knows_erased(&keys->guard, key->saved.key, key->saved.key_len,
                                               live.records->version);
        kho_completions_release(&live, 1);
        if (rc != 0 && rc != KHO_ENOTFOUND)
            return rc;
    }

    if (count > 0)
        ops_incomplete(
            keys->plan->options->observer,
            "warning: %s still has %zu of the erased records; repeat each genuine erasure in "
            "this cluster; " LEDGER_ADVICE,
            item_of(keys)->name, count);
    return 0;
}

/* Fails if the records could not be written, or would make a mirror's copy differ from its source.
 */
static int check_in_service(const struct restore_keys *keys, struct ops_error *error)
{
    const char *name = item_of(keys)->name;
    const struct kho_collection_info *present =
        policy_collection(&keys->plan->policy.current, name);
    if (present == NULL || (!present->fenced && present->state != KHO_COLLECTION_MIRRORED))
        return 0;
    return ops_fail(error, KHO_EDENIED,
                    "%s is fenced or a mirror's copy; restore the keys where the services write "
                    "them, and its mirrors will follow",
                    name);
}

int restore_keys_plan(struct restore_keys *keys, struct ops_error *error)
{
    struct restore_item *item = item_of(keys);
    selectors_init(keys);
    audit_pacer_init(&keys->pacer, audit_pace_of(&item->settings));
    int rc = check_in_service(keys, error);
    if (rc == 0)
        rc = catalog_read_chain(&keys->chain, block_cb, keys, keys->plan->options->observer, error);
    if (rc == 0)
        rc = undated_keys_find(&item->undated, &keys->chain, &keys->plan->inventory,
                               keys->plan->remote.connection, is_wanted, keys, error);

    object_store_init(&keys->store, keys->plan->remote.queue, &item->settings);
    keys->store.collection = item->name;
    keys->guard.collection = item->name;
    keys->guard.view.observer = keys->plan->options->observer;

    forget_deleted(keys);
    if (rc == 0)
        rc = choose_forms(keys, error);
    list_absent(keys);

    if (rc == 0)
        rc = load_erasures(keys, error);
    if (rc == 0)
        rc = ask_guard(keys, keys->keys, keys->count, guard_check, error);
    if (rc == 0) {
        note_erased(keys);
        rc = warn_of_unerased(keys, error);
    }

    /* list_absent() has put the absent keys last, and they have nothing to compare. */
    for (size_t i = 0; rc == 0 && i < keys->count && keys->keys[i].action != KEY_ABSENT; i++) {
        struct restored_key *key = &keys->keys[i];

        /* The live collection may no longer allow the expiry times that the backup has. */
        if (!item->settings.expiry)
            key->saved.expires_s = 0;
        if (key->action == KEY_ERASED)
            continue;
        if (is_expired(keys, key))
            key->action = KEY_EXPIRED;
        else
            rc = compare(keys, key, error);
    }

    /* The group of a stray key is somebody else's. */
    for (size_t i = 0; rc == 0 && keys->groups && i < keys->wanted_count; i++) {
        const struct key_forms *forms = &keys->forms[i];
        rc = list_kept(keys, forms->is_stray ? &keys->wanted[i] : &forms->chosen, error);
    }
    return rc;
}

/* --- Objects ---------------------------------------------------------------------------------- */

static int chunk_permit(void *arg)
{
    struct restore_keys *keys = arg;
    struct ops_error unused; /* write_object() describes the error */
    int rc = ask_guard(keys, keys->uploading, 1, guard_check, &unused);
    return keys->uploading->action == KEY_ERASED ? KHO_ENOUPLOAD : rc;
}

/* Gives a locked object a saved chunk back, unless it still has that. */
static int chunk_mend(struct restore_keys *keys, const struct restored_key *key,
                      const struct object_key_fields *chunk, const struct kho_result *record)
{
    struct object_key live;
    object_key_chunk(chunk->name, keys->store.separator, &key->live_upload,
                     &(struct object_run){.part = chunk->part, .id = chunk->run}, chunk->index,
                     &live);
    const struct kho_item item = {.key = live.bytes,
                                  .key_len = live.len,
                                  .value = record->value,
                                  .value_len = record->value_len,
                                  .condition = KHO_IF_ABSENT};
    const int rc = object_record_write(&keys->store, KHO_OP_PUT, &item, NULL);
    return rc == KHO_ECHANGED ? 0 : rc;
}

/* Writes each record of the block that is a chunk of an object to restore, to its new upload. */
static bool upload_cb(void *arg, const struct point_block *block)
{
    struct restore_keys *keys = arg;
    for (const struct kho_result *one = block->records; one < block->records + block->count;
         one++) {
        const struct object_key_fields chunk =
            object_key_parse(one->key, one->key_len, item_of(keys)->saved.separator);
        if (chunk.kind == OBJECT_KEY_FOREIGN ||
            selector_find(keys, chunk.name.bytes, chunk.name.len) == NULL)
            continue;
        struct restored_key *key = key_find(keys, chunk.name.bytes, chunk.name.len);

        /* The chain may also have chunks of an object's other versions, which the restored head
         * does not name. */
        if (key == NULL || key->upload_status != 0 || !object_head_names(&key->head, &chunk))
            continue;
        if (key->mends && key->action == KEY_OVERWRITE)
            key->upload_status = chunk_mend(keys, key, &chunk, one);

        /* Only an object that gets a new head has an upload. */
        if (kho_id_is_zero(&key->upload))
            continue;

        KHO_ASSERT(!key->committed);
        keys->uploading = key;
        key->upload_status =
            chunk_copy(&keys->store, &chunk, one, &key->upload, &key->uploaded, chunk_permit, keys);
    }
    return true;
}

/* Begins an upload for each object with chunks that is to be written, and sends those. */
static int upload_all(struct restore_keys *keys, struct ops_error *error)
{
    const struct object_head marker = {.info.time_ms = wall_clock_ms()};
    bool any = false;
    int rc = 0;
    for (struct restored_key *key = keys->keys; rc == 0 && key < keys->keys + keys->count; key++) {
        if (key->action > KEY_OVERWRITE || key->head.run_count == 0)
            continue;
        any = true;
        if (key->is_locked)
            continue;
        rc = fail(key,
                  marker_create(&keys->store, name_of(key),
                                object_id_is_multipart(&key->head.upload), &marker, &key->upload),
                  error);
    }
    if (rc != 0 || !any)
        return rc;
    return catalog_read_chain(&keys->chain, upload_cb, keys, keys->plan->options->observer, error);
}

static int fail_partial(const struct restored_key *key, struct ops_error *error)
{
    struct key_text text;
    return ops_fail(error, KHO_EDAMAGED,
                    "%s is not whole in this backup; restore it from another point",
                    bytes_escape(key->saved.key, key->saved.key_len, &text));
}

static int is_as_planned(const struct object *current, void *arg)
{
    const struct restored_key *key = arg;
    uint64_t counter = current != NULL ? current->version.counter : 0;
    return counter == key->live_version.counter ? 0 : -ESTALE;
}

/* Writes a head back with its age. Backups and mirrors follow only the heads, so they would
 * otherwise keep the object with its hole. */
static int head_touch(struct restore_keys *keys, const struct restored_key *key)
{
    struct kho_completion got;
    int rc = object_record_read(&keys->store, KHO_OP_GET, key->saved.key, key->saved.key_len, &got);
    if (rc == 0) {
        const struct kho_item item = {.key = key->saved.key,
                                      .key_len = key->saved.key_len,
                                      .value = got.records->value,
                                      .value_len = got.records->value_len,
                                      .expires_s = got.records->expires_s,
                                      .condition = KHO_IF_VERSION_KEEP_AGE,
                                      .version = got.records->version};
        rc = object_record_write(&keys->store, KHO_OP_PUT, &item, NULL);
    }
    kho_completions_release(&got, 1);
    return rc == KHO_ECHANGED ? 0 : rc; /* the sweep has just done the same */
}

/* A locked object keeps its head, so this checks that it is whole again. */
static int confirm_mended(struct restore_keys *keys, const struct restored_key *key,
                          struct ops_error *error)
{
    struct object_head live = key->head;
    live.upload = key->live_upload;
    if (!key->mends)
        return KHO_ELOCKED;

    int rc = key->upload_status;
    if (rc == 0)
        rc = object_chunks_find(&keys->store, name_of(key), &live);
    if (rc == 0)
        rc = head_touch(keys, key);
    return rc == KHO_ENOTFOUND ? fail_partial(key, error) : fail(key, rc, error);
}

/* Writes an object's head with the present time and the new upload. */
static int write_object(struct restore_keys *keys, struct restored_key *key,
                        struct ops_error *error)
{
    KHO_ASSERT(key->action <= KEY_OVERWRITE && key->head.body != NULL);
    if (key->is_locked)
        return confirm_mended(keys, key, error);

    /* The guard's version makes the write fail if an erasure has deleted the name since
     * (R14.11). */
    struct kho_item required = {0};
    guard_condition(&key->guarded, &required);
    const struct object_write_options options = {.condition = {is_as_planned, key},
                                                 .tombstone = required.version,
                                                 .age_of = key->saved.version,
                                                 .expires_s = key->saved.expires_s};

    struct object_head *head = &key->head;
    int rc = key->upload_status;

    /* A head must never name chunks that the backup has lacked. An object with chunks (`run_count`
     * > 0) needs all its data, and any checksums of its parts. */
    if (rc == 0 && head->run_count > 0 &&
        key->uploaded != head->info.size + object_head_checksums(head).size)
        return fail_partial(key, error);

    await_collector(keys);
    head->upload = key->upload;
    head->info.time_ms = wall_clock_ms();
    rc = rc != 0 ? rc : head_commit(&keys->store, name_of(key), head, &options);
    key->committed = rc == 0;

    /* These errors mean that the object has changed since the plan, or that its upload was ended.
     * That affects only this key. */
    if (rc == -ESTALE || rc == KHO_ECHANGED || rc == KHO_ENOUPLOAD)
        key->action = KEY_CHANGED;
    return key->action == KEY_CHANGED ? 0 : fail(key, rc, error);
}

/* --- Writing ---------------------------------------------------------------------------------- */

/* Looks at an absent key again, because its tombstone may have been purged since the plan. */
static int observe_absent(struct restore_keys *keys, struct restored_key *key,
                          struct ops_error *error)
{
    struct kho_completion found;
    int rc = call(keys, KHO_OP_STAT, key, (struct kho_item){0}, &found, error);
    if (rc == KHO_ENOTFOUND)
        guard_observe(&key->guarded, found.records);
    if (rc == 0)
        key->action = KEY_CHANGED;
    kho_completions_release(&found, 1);
    return rc == KHO_ENOTFOUND ? 0 : rc;
}

static int write_key(struct restore_keys *keys, struct restored_key *key, struct ops_error *error)
{
    KHO_ASSERT(key->action <= KEY_OVERWRITE && key->head.body == NULL);
    struct kho_item item = {.value = key->saved.value,
                            .value_len = key->saved.value_len,
                            .expires_s = key->saved.expires_s};
    guard_condition(&key->guarded, &item);
    aged_item_set(&item, key->saved.version);
    struct kho_completion written;
    int rc = call(keys, KHO_OP_PUT, key, item, &written, error);
    if (rc == KHO_ECHANGED)
        key->action = KEY_CHANGED;
    kho_completions_release(&written, 1);
    return rc == KHO_ECHANGED ? 0 : rc;
}

int restore_keys_write(struct restore_keys *keys, struct ops_error *error)
{
    const struct restored_key *locked = NULL;
    struct key_text text;
    size_t locked_count = 0;
    int rc = 0;
    remote_refresh(&keys->plan->remote);
    for (size_t i = 0; rc == 0 && i < keys->count; i++)
        if (keys->keys[i].action == KEY_ADD)
            rc = observe_absent(keys, &keys->keys[i], error);

    /* The ledger must be read after the look-ups and before the writes (R14.11). */
    if (rc == 0)
        rc = ask_guard(keys, keys->keys, keys->count, guard_admit, error);

    if (rc == 0)
        rc = upload_all(keys, error);
    for (size_t i = 0; rc == 0 && i < keys->count; i++) {
        struct restored_key *key = &keys->keys[i];

        /* The actions up to KEY_OVERWRITE write. Only an object has a decoded head, with a body. */
        if (key->action <= KEY_OVERWRITE)
            rc = key->head.body != NULL ? write_object(keys, key, error)
                                        : write_key(keys, key, error);
        else if (key->action == KEY_SAME && key->mends) /* an earlier run may have ended too soon */
            rc = fail(key, head_touch(keys, key), error);

        /* No second run could write this key, so it must not stop the others. */
        if (rc == KHO_ELOCKED) {
            locked = key;
            locked_count++;
            rc = 0;
        }
    }

    /* Without their markers, the sweep deletes the uploads that were not finished. */
    for (const struct restored_key *key = keys->keys; key < keys->keys + keys->count; key++)
        if (!key->committed && !kho_id_is_zero(&key->upload))
            (void)marker_delete(&keys->store, name_of(key), &key->upload);

    /* If an erasure is why a key has changed, this last check reports the key as erased. */
    if (rc == 0)
        rc = ask_guard(keys, keys->keys, keys->count, guard_check, error);
    if (rc != 0 || locked == NULL)
        return rc;
    return ops_fail(
        error, KHO_ELOCKED,
        "a lock keeps another value for %zu of the keys, such as %s, so only the others "
        "were restored; to read the saved values, restore the collection with --as",
        locked_count, key_escape(locked->saved.key, locked->saved.key_len, &text));
}

void restore_keys_fini(struct restore_keys *keys)
{
    for (size_t i = 0; i < keys->count; i++) {
        free((void *)keys->keys[i].saved.key);
        free((void *)keys->keys[i].saved.value);
    }
    free(keys->keys);
    free(keys->forms);
    free(keys->selectors);
    point_selection_fini(&keys->blocks);
    key_set_fini(&keys->indexes);
    guard_fini(&keys->guard);
}
