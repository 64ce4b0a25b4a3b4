/* collection.c: implements CLIENT_COLLECTION_CREATE, _SET, _DROP and _RENAME, which edit the list
 * of collections in the cluster map.
 *
 * Each call waits for a map, then commits the edited map and pushes it to all nodes. It can fail in
 * the same ways as any map update (map_update.c). When a node installs a map that lacks a
 * collection, it deletes that collection's records. A drop into the trash only changes the
 * collection's state, so it needs no room in the map or on a disk. dataset.c has the rules of the
 * trash.
 *
 * A collection is identified by an id that is never reused. If two admins drop the same collection,
 * both calls succeed. If a new collection is created under the same name in the meantime, it is not
 * dropped. */
#include "client/lib/control/collection.h"

#include <internal/base/quantities.h>

#include "client/lib/control/admin_call.h"
#include "client/lib/control/dataset.h"
#include "client/lib/map/name_draft.h"

#define COLLECTION_POLL_NS (20 * MS_NS)

enum {
    SETTINGS_ALL = KHO_SET_RETENTION | KHO_SET_KEEP_DELETES | KHO_SET_EXPIRY | KHO_SET_QUOTA |
                   KHO_SET_AUDIT | KHO_SET_COMPRESSION | KHO_SET_STATE | KHO_SET_LOCK
};

struct collection {
    struct admin_call base;
    char name[KHO_NAME_MAX + 1];
    struct map_collection settings; /* the requested settings; `id` is unset */
    unsigned which;                 /* the settings to set: enum kho_collection_setting */
    map_update_edit_fn edit;
    char new_name[KHO_NAME_MAX + 1]; /* the new name, for a rename */
    bool take_over;
    bool permanently; /* the drop bypasses the trash */
    uint32_t id; /* the collection to drop or rename; 0 until it has been seen in the current map */
    const struct name_row *rows; /* the names to adopt, which are borrowed; else NULL */
    size_t row_count;
    uint32_t until_s; /* up to which names are forgotten */
    struct map_update change;
};

static struct collection *collection_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct collection, base);
}

static void collection_stop(struct client *client, struct admin_call *base)
{
    struct collection *collection = collection_of(base);
    map_update_stop(client, &collection->change);
}

/* --- Editing the map -------------------------------------------------------------------------- */

static int collection_edit_create(struct client *client, struct map_update *change,
                                  struct map_update_parts *parts)
{
    struct collection *wanted = change->owner;
    int index = map_collection_by_name(&client->map, wanted->name);
    if (index >= 0) {
        const struct map_collection *existing = &parts->collections[index];
        /* The collection exists, but this call may have created it, if the response to its earlier
         * proposal of a map was lost. That is assumed if the collection dates from the proposed
         * epoch and has our layout. Only a map newer than the proposal needs this check: if the
         * proposal itself were the current map, the update would have succeeded without calling
         * this function again. */
        bool created_by_us = change->in_doubt && client->map.epoch > change->proposed_epoch &&
                             existing->since == change->proposed_epoch &&
                             existing->separator == wanted->settings.separator &&
                             existing->objects == wanted->settings.objects;
        return created_by_us ? -EALREADY : KHO_ECOLLECTIONEXISTS;
    }
    return dataset_add(parts, &wanted->settings);
}

/* Returns the collection, even if it has been renamed since the call first saw it. Returns NULL if
 * it does not exist, or if it has entered or left the trash since then. */
static struct map_collection *collection_find(const struct client *client,
                                              struct collection *wanted,
                                              struct map_update_parts *parts)
{
    int index = wanted->id == 0 ? map_collection_by_name(&client->map, wanted->name)
                                : map_collection_by_id(&client->map, wanted->id);
    if (index < 0)
        return NULL;
    struct map_collection *found = &parts->collections[index];
    wanted->id = found->id;
    return map_is_trash_name(found->name) == map_is_trash_name(wanted->name) ? found : NULL;
}

/* Returns true for a hold or a ledger that is no longer filling. It must keep its name, and an
 * ordinary drop refuses it. */
static bool collection_is_protected(const struct map_collection *collection)
{
    return collection->kind != KHO_COLLECTION_ORDINARY &&
           collection->state != KHO_COLLECTION_FILLING;
}

static int collection_edit_rename(struct client *client, struct map_update *change,
                                  struct map_update_parts *parts)
{
    struct collection *wanted = change->owner;
    struct map_collection *collection = collection_find(client, wanted, parts);
    int index = map_collection_by_name(&client->map, wanted->new_name);
    struct map_collection *holder = index >= 0 ? &parts->collections[index] : NULL;

    /* The id shows whether an earlier attempt has already renamed the collection. */
    if (holder != NULL && holder->id == wanted->id)
        return -EALREADY;
    if (collection == NULL)
        return KHO_ENOCOLLECTION;
    if (holder != NULL && !wanted->take_over)
        return KHO_ECOLLECTIONEXISTS;

    /* A hold or a ledger that is no longer filling is neither renamed nor replaced. The collection
     * inherits the holder's settings, so both must be of the same kind, and this release must know
     * all those settings. */
    if (collection_is_protected(collection) ||
        (holder != NULL && (collection_is_protected(holder) || holder->kind != collection->kind)))
        return -EPERM;
    if (holder != NULL && holder->objects != collection->objects)
        return -EMEDIUMTYPE;

    int status = dataset_rename(parts, collection, wanted->new_name, holder, wanted->take_over);
    if (status == 0 && holder != NULL)
        dataset_drop(client, change, parts, holder, false);
    return status;
}

static int collection_edit_names(struct client *client, struct map_update *change,
                                 struct map_update_parts *parts)
{
    const struct collection *wanted = change->owner;
    (void)client;
    return name_draft_adopt(parts, wanted->rows, wanted->row_count);
}

static int collection_edit_forget(struct client *client, struct map_update *change,
                                  struct map_update_parts *parts)
{
    const struct collection *wanted = change->owner;
    (void)client;
    return wanted->name[0] != '\0' ? name_draft_forget_one(parts, wanted->name)
                                   : name_draft_forget(parts, wanted->until_s);
}

/* Applies the settings that `which` selects. Returns 0, -EALREADY if nothing changes, or an error
 * if the collection does not allow the change. */
static int settings_apply(struct map_update_parts *parts, struct map_collection *collection,
                          const struct map_collection *settings, unsigned which)
{
    const struct map_collection before = *collection;

    /* Each of the next four settings is requested alone, never together with others. */
    if (which == KHO_SET_DATASET) {
        /* Only a hold or a collection in the trash moves in this way. The data set of one in use
         * follows its name (dataset.c). */
        bool movable = before.kind == KHO_COLLECTION_HOLD || before.state == KHO_COLLECTION_TRASHED;
        if (!movable || settings->dataset == 0)
            return -EPERM;
        collection->dataset = settings->dataset;
        return before.dataset != settings->dataset ? 0 : -EALREADY;
    }
    if (which == KHO_SET_SUCCESSOR)
        return dataset_supersede(parts, before.dataset, settings->dataset);
    if (which == KHO_SET_QUARANTINED)
        return dataset_quarantine(parts, before.dataset, settings->quarantined);
    if (which == KHO_SET_FENCED) {
        if (!map_collection_is_current(&before))
            return -EPERM;
        collection->fenced = settings->fenced;
        return before.fenced != settings->fenced ? 0 : -EALREADY;
    }

    /* A ledger in use accepts no further setting. A retention, for example, would let its entries
     * expire, and erased records could then return (R14.11). */
    if (before.kind == KHO_COLLECTION_LEDGER && before.state == KHO_COLLECTION_LIVE)
        return -EPERM;
    if ((which & KHO_SET_STATE) != 0) {
        /* A collection leaves the trash only by a rename, which decides its data set. */
        if (before.state == KHO_COLLECTION_TRASHED)
            return -EPERM;
        collection->state = settings->state;
        if (map_collection_is_current(collection) && dataset_has_other_current(parts, collection))
            return KHO_ECOLLECTIONEXISTS;

        /* After the last promotion, a mirror's copies in the trash count as promoted too. */
        if (before.state == KHO_COLLECTION_MIRRORED && settings->state == KHO_COLLECTION_LIVE)
            dataset_end_mirroring(parts);

        /* A restore that ends must not open a fenced site to writers (R12.6). */
        if (before.state == KHO_COLLECTION_FILLING)
            dataset_extend_fence(parts, collection);
    }

    if ((which & KHO_SET_QUOTA) != 0)
        collection->quota_bytes = settings->quota_bytes;
    if ((which & KHO_SET_RETENTION) != 0)
        collection->retention_s = settings->retention_s;
    if ((which & KHO_SET_KEEP_DELETES) != 0)
        collection->keep_deletes_s = settings->keep_deletes_s;
    if ((which & KHO_SET_EXPIRY) != 0)
        collection->expiry = settings->expiry;
    if ((which & KHO_SET_AUDIT) != 0)
        collection->unaudited = settings->unaudited;
    if ((which & KHO_SET_COMPRESSION) != 0)
        collection->zstd = settings->zstd;
    if ((which & KHO_SET_LOCK) != 0 && before.kind == KHO_COLLECTION_ORDINARY) {
        collection->locked_for_s = settings->locked_for_s;
        if (!lock_history_is_empty(settings->lock_history))
            collection->lock_history = settings->lock_history;
    }

    /* A sealed hold must not change (R14.7), but repeating its present settings is no error. */
    bool changed = collection->retention_s != before.retention_s ||
                   collection->locked_for_s != before.locked_for_s ||
                   collection->keep_deletes_s != before.keep_deletes_s ||
                   collection->expiry != before.expiry ||
                   collection->quota_bytes != before.quota_bytes ||
                   collection->unaudited != before.unaudited || collection->zstd != before.zstd ||
                   collection->state != before.state;
    if (changed && map_collection_is_sealed(&before))
        return KHO_EHELD;
    return changed ? 0 : -EALREADY;
}

static int collection_unpin(struct client *client, struct map_update *change,
                            struct map_update_parts *parts, struct map_collection *collection)
{
    const struct collection *wanted = change->owner;
    if (!collection->pinned)
        return collection->state == KHO_COLLECTION_TRASHED ? -EALREADY : -EPERM;
    collection->pinned = false;
    collection->fenced = wanted->settings.fenced;
    if (collection->state != KHO_COLLECTION_TRASHED)
        dataset_drop(client, change, parts, collection, false);
    return 0;
}

static int collection_edit_set(struct client *client, struct map_update *change,
                               struct map_update_parts *parts)
{
    struct collection *wanted = change->owner;
    struct map_collection *collection = collection_find(client, wanted, parts);
    if (collection == NULL)
        return KHO_ENOCOLLECTION;
    if (wanted->which == KHO_SET_LOCKS_ENDED)
        return collection_unpin(client, change, parts, collection);
    if (wanted->settings.state != KHO_COLLECTION_TRASHED)
        return settings_apply(parts, collection, &wanted->settings, wanted->which);
    if (!map_collection_is_sealed(collection))
        return -EPERM;
    dataset_drop(client, change, parts, collection, false); /* this releases the hold */
    return 0;
}

static int collection_edit_drop(struct client *client, struct map_update *change,
                                struct map_update_parts *parts)
{
    struct collection *wanted = change->owner;
    bool seen = wanted->id != 0;
    struct map_collection *collection = collection_find(client, wanted, parts);
    if (collection == NULL)
        return seen ? -EALREADY : KHO_ENOCOLLECTION;
    if (map_collection_is_sealed(collection))
        return KHO_EHELD;
    if (collection_is_protected(collection) && !wanted->permanently)
        return -EPERM;
    dataset_drop(client, change, parts, collection, wanted->permanently);
    return 0;
}

/* --- The call --------------------------------------------------------------------------------- */

/* Returns true if the client's map lacks the collection that the call needs, or has the name that
 * it wants. Such a call would fail without a request, so no node would say that the map is
 * outdated. */
static bool collection_name_conflicts(const struct client *client, const struct collection *wanted)
{
    bool exists = map_collection_by_name(&client->map, wanted->name) >= 0;
    if (wanted->base.call.done.verb == CLIENT_COLLECTION_CREATE)
        return exists;
    return !exists ||
           (!wanted->take_over && map_collection_by_name(&client->map, wanted->new_name) >= 0);
}

static void collection_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct collection *collection = collection_of(base);

    /* The name may only seem to be taken or missing because our map is outdated. */
    if (collection->rows == NULL && collection_name_conflicts(client, collection) &&
        routing_seek_collection(client, &base->call, now)) {
        admin_call_retry(client, base, now.mono_ns + ROUTING_POLL_NS);
        return;
    }

    /* A drop can delete a collection, and a successor deletes the old ledgers. The flag keeps such
     * a map from reaching any node before it is committed. */
    collection->change.discards_records =
        base->call.done.verb == CLIENT_COLLECTION_DROP || collection->which == KHO_SET_SUCCESSOR;
    admin_call_prepare_change(base, &collection->change, collection->edit,
                              admin_call_end_with_change);
    int rc = map_update_start(client, &collection->change, now);

    /* A service may not create collections, but often tries to whenever it starts. If the
     * collection exists, report that instead of the denial, as a cluster without security would. */
    if (rc == KHO_EDENIED && base->call.done.verb == CLIENT_COLLECTION_CREATE &&
        map_collection_by_name(&client->map, collection->name) >= 0)
        rc = KHO_ECOLLECTIONEXISTS;

    /* The call polls while the update cannot start for lack of nodes, and reports that cause at its
     * deadline. */
    base->deadline_status = rc == KHO_EUNAVAILABLE ? rc : 0;
    if (rc == KHO_EUNAVAILABLE)
        admin_call_retry(client, base, now.mono_ns + COLLECTION_POLL_NS);
    else if (rc != 0)
        admin_call_end(client, base, rc, now);
}

static const struct admin_kind collection_kind = {
    .start = collection_start,
    .stop = collection_stop,
};

/* Allocates a call for the named collection. Returns NULL if memory runs out. */
static struct collection *collection_new(struct client *client, const char *name,
                                         map_update_edit_fn edit)
{
    struct collection *collection = client_allocate_zeroed(client, sizeof *collection);
    if (collection == NULL)
        return NULL;
    memcpy(collection->name, name, strlen(name));
    collection->edit = edit;
    return collection;
}

static int collection_begin(struct client *client, struct collection *collection,
                            enum client_verb verb, uint32_t deadline_ms, void *context,
                            struct kho_now now, kho_call_id *ret_call)
{
    if (collection == NULL)
        return -ENOMEM;
    return admin_call_submit(client, &collection->base, &collection_kind, verb, deadline_ms,
                             context, now, ret_call);
}

static bool name_valid(const char *name)
{
    return name != NULL && key_name_valid(name, strlen(name));
}

int client_collection_check(const struct kho_collection_info *settings)
{
    if (!name_valid(settings->name))
        return KHO_ECOLLECTIONNAME;
    if (settings->separator < -1 || settings->separator > 255 ||
        settings->replicas > KHO_MAP_REPLICAS_MAX || (unsigned)settings->expiry > 1 ||
        (unsigned)settings->unaudited > 1 || settings->objects > 1 ||
        (settings->objects && settings->separator == 255) ||
        (unsigned)settings->compression > KHO_COMPRESSION_ZSTD ||
        settings->kind > KHO_COLLECTION_LEDGER || settings->state > KHO_COLLECTION_MIRRORED ||
        settings->state == KHO_COLLECTION_TRASHED || settings->locked_for_s > UINT32_MAX ||
        !reserved_is_zero(settings->reserved, KHO_COUNT_OF(settings->reserved)))
        return -EINVAL;
    return 0;
}

/* Converts settings that have passed client_collection_check() to their form in the map. */
static struct map_collection settings_convert(const struct kho_collection_info *settings)
{
    uint16_t default_separator = settings->objects ? 0 : KHO_NO_SEPARATOR;
    struct map_collection collection = {
        .replicas = (uint8_t)settings->replicas,
        .objects = settings->objects != 0,
        .separator = settings->separator >= 0 ? (uint16_t)settings->separator : default_separator,
        .quota_bytes = settings->quota_bytes,
        .unaudited = settings->unaudited != 0,
        .quarantined = settings->quarantined != 0 && settings->kind == KHO_COLLECTION_ORDINARY,
        .kind = settings->kind,
        .state = settings->state,
        .dataset = settings->dataset,
        .zstd = settings->compression == KHO_COMPRESSION_ZSTD,
        .retention_s = settings->retention_s,
        .locked_for_s =
            settings->kind == KHO_COLLECTION_ORDINARY ? (uint32_t)settings->locked_for_s : 0,
        .lock_history = settings->lock_history,
        .keep_deletes_s = settings->keep_deletes_s,
        .expiry = (uint8_t)settings->expiry};
    memcpy(collection.name, settings->name, strlen(settings->name));
    return collection;
}

int collection_create_or_set(const struct map *map, const struct kho_collection_info *settings,
                             struct map_update_parts *parts)
{
    int status = client_collection_check(settings);
    if (status != 0)
        return status;
    struct map_collection wanted = settings_convert(settings);
    int index = map_collection_by_name(map, wanted.name);
    if (index < 0)
        return dataset_add(parts, &wanted);
    status = settings_apply(parts, &parts->collections[index], &wanted, SETTINGS_ALL);
    return status == -EALREADY ? 0 : status;
}

int client_collection_create_with(struct client *client, const struct kho_collection_info *settings,
                                  uint32_t deadline_ms, void *context, struct kho_now now,
                                  kho_call_id *ret_call)
{
    int status = client_collection_check(settings);
    if (status != 0)
        return status;
    if (map_is_trash_name(settings->name))
        return KHO_ECOLLECTIONNAME;
    struct collection *collection = collection_new(client, settings->name, collection_edit_create);
    if (collection != NULL)
        collection->settings = settings_convert(settings);
    return collection_begin(client, collection, CLIENT_COLLECTION_CREATE, deadline_ms, context, now,
                            ret_call);
}

int client_collection_set(struct client *client, const struct kho_collection_info *settings,
                          unsigned which, uint32_t deadline_ms, void *context, struct kho_now now,
                          kho_call_id *ret_call)
{
    /* The state TRASHED releases a hold. The usual check refuses that state, so only the name is
     * checked. */
    bool releases = which == KHO_SET_STATE && settings->state == KHO_COLLECTION_TRASHED;
    int status = client_collection_check(
        releases ? &(struct kho_collection_info){.name = settings->name} : settings);
    if (status != 0)
        return status;

    /* The flags outside SETTINGS_ALL are valid only alone (see settings_apply()). */
    if ((which & ~(unsigned)SETTINGS_ALL) != 0 && which != KHO_SET_LOCKS_ENDED &&
        which != KHO_SET_DATASET && which != KHO_SET_FENCED && which != KHO_SET_QUARANTINED &&
        which != KHO_SET_SUCCESSOR)
        return -EINVAL;

    struct collection *collection = collection_new(client, settings->name, collection_edit_set);
    if (collection != NULL) {
        collection->settings = settings_convert(settings);

        /* settings_convert() omits this member, so that no copy inherits a fence. */
        collection->settings.fenced = settings->fenced != 0;
        collection->which = which;
    }
    return collection_begin(client, collection, CLIENT_COLLECTION_SET, deadline_ms, context, now,
                            ret_call);
}

int client_collection_drop(struct client *client, const char *name, uint32_t deadline_ms,
                           void *context, struct kho_now now, kho_call_id *ret_call)
{
    if (!name_valid(name))
        return KHO_ECOLLECTIONNAME;
    return collection_begin(client, collection_new(client, name, collection_edit_drop),
                            CLIENT_COLLECTION_DROP, deadline_ms, context, now, ret_call);
}

int client_collection_delete(struct client *client, const char *name, uint32_t deadline_ms,
                             void *context, struct kho_now now, kho_call_id *ret_call)
{
    if (!name_valid(name))
        return KHO_ECOLLECTIONNAME;
    struct collection *collection = collection_new(client, name, collection_edit_drop);
    if (collection != NULL)
        collection->permanently = true;
    return collection_begin(client, collection, CLIENT_COLLECTION_DROP, deadline_ms, context, now,
                            ret_call);
}

int client_collection_rename(struct client *client, const char *name, const char *to, int take_over,
                             uint32_t deadline_ms, void *context, struct kho_now now,
                             kho_call_id *ret_call)
{
    if (!name_valid(name) || !name_valid(to) || map_is_trash_name(to))
        return KHO_ECOLLECTIONNAME;
    struct collection *collection = collection_new(client, name, collection_edit_rename);
    if (collection != NULL) {
        memcpy(collection->new_name, to, strlen(to));
        collection->take_over = take_over != 0;
    }
    return collection_begin(client, collection, CLIENT_COLLECTION_RENAME, deadline_ms, context, now,
                            ret_call);
}

int client_names_adopt(struct client *client, const struct name_row *rows, size_t count,
                       uint32_t deadline_ms, void *context, struct kho_now now,
                       kho_call_id *ret_call)
{
    struct collection *collection = collection_new(client, "", collection_edit_names);
    if (collection != NULL) {
        collection->rows = rows;
        collection->row_count = count;
    }
    return collection_begin(client, collection, CLIENT_COLLECTION_SET, deadline_ms, context, now,
                            ret_call);
}

int client_names_forget(struct client *client, const char *name, uint32_t until_s,
                        uint32_t deadline_ms, void *context, struct kho_now now,
                        kho_call_id *ret_call)
{
    struct collection *collection =
        collection_new(client, name != NULL ? name : "", collection_edit_forget);
    if (collection != NULL)
        collection->until_s = until_s;
    return collection_begin(client, collection, CLIENT_COLLECTION_SET, deadline_ms, context, now,
                            ret_call);
}
