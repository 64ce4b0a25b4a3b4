/* ledger.c: owns the union of ledgers in memory, and moves it to and from a cluster (ledger.h).
 *
 * The union is a hash table with one slot per key or group, which keeps the highest version. An
 * entry has only a hash of its key, so applying a ledger tests each key of the collection, unless
 * recent deletions reveal the keys.
 *
 * The first error ends an operation, except in ledger_locate(). A record that cannot be read is an
 * error too, because it may be an entry, or a record that is erased. */
#include "client/tools/ops/erasure/ledger.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include <internal/api/erase_flags.h>
#include <internal/api/feed_cursor.h>
#include <internal/base/clock.h>
#include <internal/base/family.h>
#include <internal/base/name_marker.h>

#include "client/lib/object/key.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/erasure/receipt_call.h"
#include "client/tools/ops/identity/former_names.h"
#include "client/tools/ops/policy/document.h"
#include "client/tools/ops/policy/lock_rules.h"

enum { BATCH_RECORDS = 1024, BATCHES_IN_FLIGHT_MAX = 8 };

struct ledger_slot {
    struct ledger_entry entry; /* its counter is 0 if the slot is free */
    bool located;              /* ledger->located has its key, or a key of its group */
    bool applied;              /* its records are deleted, and all nodes will recompact */
};

static struct kho_item *items_add(struct ledger_items *list, const void *key, size_t key_len)
{
    struct kho_item *item = ARRAY_PUSH(list->items, list->count);
    *item = (struct kho_item){.key = ops_copy(key, key_len), .key_len = key_len};
    return item;
}

static void items_fini(struct ledger_items *list)
{
    for (size_t i = 0; i < list->count; i++)
        free((void *)list->items[i].key);
    free(list->items);
}

/* --- The union -------------------------------------------------------------------------------- */

static bool slot_is_used(const struct ledger_slot *slot)
{
    return slot->entry.version.counter != 0;
}

/* Returns the slot of the entry's key or group, or the free slot for it. The table must exist. */
static struct ledger_slot *slot_find(const struct ledger *ledger, const struct ledger_entry *entry)
{
    KHO_ASSERT(ledger->count < ledger->capacity);
    for (uint64_t at = XXH3_64bits(entry->subject, sizeof entry->subject);; at++) {
        struct ledger_slot *slot = &ledger->slots[at & (ledger->capacity - 1)];
        if (!slot_is_used(slot) ||
            (slot->entry.separator == entry->separator &&
             memcmp(slot->entry.subject, entry->subject, sizeof entry->subject) == 0))
            return slot;
    }
}

static void table_grow(struct ledger *ledger)
{
    struct ledger_slot *old = ledger->slots;
    size_t old_capacity = ledger->capacity;
    ledger->capacity = kho_max(2 * old_capacity, 64);
    ledger->slots = abort_if_null(calloc(ledger->capacity, sizeof *old));
    for (size_t i = 0; i < old_capacity; i++)
        if (slot_is_used(&old[i]))
            *slot_find(ledger, &old[i].entry) = old[i];
    free(old);
}

bool ledger_implies(const struct ledger *ledger, const struct ledger_entry *entry)
{
    return ledger->count > 0 &&
           version_compare(slot_find(ledger, entry)->entry.version, entry->version) >= 0;
}

bool ledger_add_entry(struct ledger *ledger, struct ledger_entry entry)
{
    if (ledger_implies(ledger, &entry))
        return false;

    if (2 * ledger->count >= ledger->capacity)
        table_grow(ledger);
    struct ledger_slot *slot = slot_find(ledger, &entry);
    /* An erasure is never forgotten or narrowed. */
    KHO_ASSERT(version_compare(entry.version, slot->entry.version) > 0);
    ledger->count += !slot_is_used(slot);

    /* A higher version must be applied again, but a key that was located stays known. */
    *slot = (struct ledger_slot){.entry = entry, .located = slot->located};
    ledger->located_only = false;
    ledger->newest = kho_max(ledger->newest, entry.version.counter);

    /* A lookup must hash its key once for each separator that some entry has. */
    bool known = entry.separator == KHO_NO_SEPARATOR;
    for (size_t i = 0; i < ledger->separator_count; i++)
        known |= ledger->separators[i] == entry.separator;
    if (!known)
        ledger->separators[ledger->separator_count++] = entry.separator;
    return true;
}

void ledger_add_all(struct ledger *ledger, const struct ledger *other)
{
    for (size_t i = 0; i < other->capacity; i++)
        if (slot_is_used(&other->slots[i]))
            ledger_add_entry(ledger, other->slots[i].entry);
}

static bool is_early_enough(const struct ledger *ledger, uint64_t counter)
{
    return ledger->before_ms == 0 || counter < version_counter_at(ledger->before_ms);
}

static bool add_up_to(struct ledger *ledger, const void *key, size_t key_len, uint64_t counter_max)
{
    struct ledger_entry entry;
    if (!ledger_entry_decode(key, key_len, &entry) || entry.version.counter > counter_max) {
        ledger->refused++;
        return false;
    }

    if (!is_early_enough(ledger, entry.version.counter))
        return false;
    if (ledger->filter != NULL && !ledger_filter_accepts(ledger->filter, &entry))
        return false;
    if (ledger->is_known != NULL && ledger->is_known(ledger->known_arg, &entry))
        return false;
    return ledger_add_entry(ledger, entry);
}

void ledger_add_above(struct ledger *ledger, const void *key, size_t key_len,
                      struct kho_version version, bool is_object)
{
    const struct version above = {version.counter + 1, version.writer};
    const uint16_t separator = is_object ? LEDGER_OBJECT : KHO_NO_SEPARATOR;
    (void)ledger_add_entry(ledger, ledger_entry_of(separator, key, key_len, above));
}

void ledger_add_object(struct ledger *ledger, const void *name, size_t name_len,
                       struct kho_version version)
{
    const struct version below = {version.counter, version.writer};
    if (below.counter != 0)
        ledger_add_entry(ledger, ledger_entry_of(LEDGER_OBJECT, name, name_len, below));
}

bool ledger_add(struct ledger *ledger, const void *key, size_t key_len)
{
    /* The limit is well above that of the nodes. Otherwise, an eraser could stop a mirror whose
     * clock is slightly behind. */
    uint64_t limit_ms = kho_max(wall_clock_ms(), ledger->date_ms) + 2ull * LEDGER_AHEAD_MS;
    return add_up_to(ledger, key, key_len, version_counter_at(limit_ms));
}

static struct ledger_slot *slot_of_key(const struct ledger *ledger, uint16_t separator,
                                       const void *key, size_t key_len)
{
    struct ledger_entry entry = ledger_entry_of(separator, key, key_len, (struct version){0});
    return slot_find(ledger, &entry);
}

/* Returns the version below which the key's values are erased, or zero. */
static struct version erased_below(const struct ledger *ledger, const void *key, size_t key_len)
{
    if (ledger->count == 0 || key_len > KHO_KEY_MAX)
        return (struct version){0};
    struct version below = slot_of_key(ledger, KHO_NO_SEPARATOR, key, key_len)->entry.version;
    for (size_t i = 0; i < ledger->separator_count; i++)
        below = version_max(
            below, slot_of_key(ledger, ledger->separators[i], key, key_len)->entry.version);
    return below;
}

bool ledger_has_key(const struct ledger *ledger, const struct kho_result *record, bool objects)
{
    return (!objects || object_key_is_head(record->key, record->key_len)) &&
           ledger_suppresses(ledger, record->key, record->key_len, (struct kho_version){0});
}

struct kho_version ledger_erased_below(const struct ledger *ledger, const void *key, size_t key_len)
{
    const struct version below = erased_below(ledger, key, key_len);
    return (struct kho_version){below.counter, below.writer};
}

bool ledger_suppresses(const struct ledger *ledger, const void *key, size_t key_len,
                       struct kho_version version)
{
    return version.counter <= ledger->newest &&
           version_compare((struct version){version.counter, version.writer},
                           erased_below(ledger, key, key_len)) < 0;
}

bool ledger_suppresses_in(const struct ledger *ledger, const struct kho_collection_info *collection,
                          const struct kho_result *record)
{
    const bool is_older = ledger_suppresses(ledger, record->key, record->key_len, record->version);
    if (!is_older || collection == NULL)
        return is_older;

    /* An entry from a gap that was stored later may be from another cluster, through which an admin
     * could get round the lock. */
    return !lock_rules_held(collection, record, erased_below(ledger, record->key, record->key_len),
                            ledger->before_ms != 0);
}

bool ledger_is_unknown_to(const struct ledger *ledger, const struct ledger *other, const void *key,
                          size_t key_len)
{
    const struct version below = erased_below(ledger, key, key_len);
    return below.counter != 0 && version_compare(below, erased_below(other, key, key_len)) > 0;
}

size_t ledger_count_beyond(const struct ledger *ledger, const struct ledger *other)
{
    size_t count = 0;
    for (size_t i = 0; i < ledger->capacity; i++)
        count += slot_is_used(&ledger->slots[i]) && !ledger_implies(other, &ledger->slots[i].entry);
    return count;
}

void ledger_fini(struct ledger *ledger)
{
    items_fini(&ledger->located);
    free(ledger->slots);
    *ledger = (struct ledger){0};
}

/* --- Calls ------------------------------------------------------------------------------------ */

/* Returns a walk that the ledger's owner can cancel. */
static struct walk walk_for(const struct ledger *ledger,
                            void (*visit)(void *arg, const struct kho_result *record), void *arg)
{
    return (struct walk){.visit = visit,
                         .arg = arg,
                         .selects_arg = ledger,
                         .proceed = ledger->proceed,
                         .proceed_arg = ledger->arg};
}

struct writing {
    unsigned calls; /* in flight */
    int status;
};

struct write_call {
    struct writing *writing;
    struct kho_item *items;
};

static void written_cb(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct write_call *call = arg;
    struct writing *writing = call->writing;
    (void)client;
    for (size_t i = 0; i < count && writing->status == 0; i++) {
        writing->status = results[i].status == KHO_ECHANGED ? 0 : results[i].status;
        if (results[i].status == 0)
            call->items[i].version = results[i].version;
    }
    writing->calls--;
}

/* Puts or deletes the items in batches, and gives the written ones their results' versions. Returns
 * 0, or the first error other than KHO_ECHANGED. */
static int items_write(const struct ledger_items *list, struct connection *connection,
                       const char *name, bool deletes)
{
    struct writing writing = {0};
    struct write_call *calls =
        abort_if_null(calloc(list->count / BATCH_RECORDS + 1, sizeof *calls));
    for (size_t at = 0; writing.calls > 0 || (at < list->count && writing.status == 0);) {
        struct write_call *call = calls + at / BATCH_RECORDS;
        int started = KHO_EBUSY;
        if (at < list->count && writing.status == 0 && writing.calls < BATCHES_IN_FLIGHT_MAX)
            started =
                (deletes ? kho_del : kho_put)(connection->client, name, list->items + at,
                                              kho_min(list->count - at, BATCH_RECORDS),
                                              connection->deadline_ms, written_cb, call, NULL);

        /* The caller's other calls may have filled the client's buffer. */
        if (started == KHO_EBUSY) {
            uv_run(&connection->loop, UV_RUN_ONCE);
            continue;
        }
        *call = (struct write_call){&writing, list->items + at};
        writing.status = started;
        writing.calls += started == 0;
        at += BATCH_RECORDS;
    }
    free(calls);
    return writing.status;
}

/* --- Loading and storing ---------------------------------------------------------------------- */

static const struct kho_collection_info *find(const struct connection *connection, uint64_t dataset,
                                              bool of_originals, size_t index)
{
    struct kho_cluster_info info = {0};
    kho_cluster(connection->client, &info);
    for (size_t i = 0; i < info.collection_count; i++)
        if (info.collections[i].kind == KHO_COLLECTION_LEDGER &&
            (of_originals ? family_reaches(info.collections[i].dataset, dataset)
                          : info.collections[i].dataset == dataset) &&
            index-- == 0)
            return &info.collections[i];
    return NULL;
}

const struct kho_collection_info *ledger_find(const struct connection *connection, uint64_t dataset,
                                              size_t index)
{
    return find(connection, dataset, true, index);
}

uint64_t ledger_root_of(const struct kho_policy *policy, uint64_t dataset)
{
    for (size_t i = 0; i < policy->collection_count; i++) {
        const uint64_t other = policy->collections[i].dataset;
        if (family_is_root(other) && family_has_original(dataset, other))
            return other;
    }
    return family_is_root(dataset) ? dataset : family_default_root(dataset);
}

uint64_t ledger_dataset_of(const struct connection *connection, const char *name)
{
    struct kho_map map;
    return topology_map(connection->client, &map) ? identity_dataset_of(&map, name) : 0;
}

uint64_t ledger_dataset_for(const struct connection *connection, const char *name,
                            uint64_t incoming)
{
    struct kho_map map;
    if (!topology_map(connection->client, &map))
        return 0;

    const enum name_verdict verdict =
        kho_map_judge_name(&map, name, incoming, NAME_ARRIVES | NAME_PLANNED);
    return verdict == NAME_RELATED || verdict == NAME_NAMESAKE ? identity_dataset_of(&map, name)
                                                               : 0;
}

/* Adds an entry from a cluster. Its nodes have already bounded the version by their own clocks. */
static void load_entry(void *arg, const struct kho_result *record)
{
    struct ledger *ledger = arg;
    if (is_early_enough(ledger, record->version.counter))
        add_up_to(ledger, record->key, record->key_len, KHO_COUNTER_MAX);
}

static int fail_to_read(const char *name, int status, struct ops_error *error)
{
    return ops_fail(error, status, "cannot read the ledger of erasures '%s': %s", name,
                    ops_strerror(status));
}

int ledger_load(struct ledger *ledger, struct connection *connection, uint64_t dataset,
                struct ops_error *error)
{
    const struct kho_collection_info *found;
    connection_refresh(connection);
    for (size_t i = 0; (found = ledger_find(connection, dataset, i)) != NULL; i++) {
        char name[KHO_NAME_MAX + 1];
        snprintf(name, sizeof name, "%s", found->name);
        struct walk walk = walk_for(ledger, load_entry, ledger);
        int status = walk_list(&walk, connection, name);
        if (status != 0)
            return fail_to_read(name, status, error);
    }
    return 0;
}

uint64_t ledger_identity(const struct connection *connection, uint64_t dataset)
{
    const struct kho_collection_info *found;
    uint64_t identity = 0;
    for (size_t i = 0; (found = ledger_find(connection, dataset, i)) != NULL; i++)
        identity ^= kho_feed_identity(connection->client, found->name);
    return identity;
}

int ledger_walk_since(struct walk walk, struct connection *connection, uint64_t dataset,
                      struct ledger_mark *mark, struct ops_error *error)
{
    const struct kho_collection_info *found;
    char name[KHO_NAME_MAX + 1];
    struct ledger_mark next;
    int status;

    /* A mark is valid only for one set of ledgers (R14.16), so the walk repeats if that set has
     * changed meanwhile. */
    do {
        next = (struct ledger_mark){.identity = ledger_identity(connection, dataset)};
        status = 0;
        for (size_t i = 0; status == 0 && (found = ledger_find(connection, dataset, i)) != NULL;
             i++) {
            uint64_t time_ms = mark->identity == next.identity ? mark->until_ms : 0;
            snprintf(name, sizeof name, "%s", found->name);
            status = walk_changes(walk, connection, name, NULL, &time_ms);

            /* One mark serves all ledgers, so it gets the earliest of their times. */
            next.until_ms = i == 0 ? time_ms : kho_min(next.until_ms, time_ms);
        }
    } while (next.identity != ledger_identity(connection, dataset));

    if (status != 0)
        return fail_to_read(name, status, error);
    *mark = next;
    return 0;
}

int ledger_load_since(struct ledger *ledger, struct connection *connection, uint64_t dataset,
                      struct ledger_mark *mark, struct ops_error *error)
{
    return ledger_walk_since(walk_for(ledger, load_entry, ledger), connection, dataset, mark,
                             error);
}

int ledger_put_placeholders(struct connection *connection, const char *name, struct kho_item *items,
                            size_t count)
{
    return items_write(&(struct ledger_items){items, count}, connection, name, true);
}

void ledger_name_after(struct ledger *ledger, const void *map, size_t len, uint64_t dataset)
{
    struct kho_map view;
    if (family_is_root(dataset) || kho_map_decode(map, len, &view) != 0)
        return;
    for (uint32_t i = 0; i < view.collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(&view, i, &one);
        if (one.dataset != dataset || one.state == KHO_COLLECTION_FILLING ||
            name_marker_is(one.name))
            continue;
        /* Once the collection has left the trash, only its ledger has the name. */
        if (one.kind == KHO_COLLECTION_LEDGER && ledger->name[0] == '\0')
            memcpy(ledger->name, one.name, sizeof ledger->name);
        else if (one.kind == KHO_COLLECTION_ORDINARY)
            ledger_orphan_name(one.id, one.former_name[0] != '\0' ? one.former_name : one.name,
                               ledger->name);
    }
}

static int ledger_create(struct connection *connection, uint64_t dataset, const char *name)
{
    const struct kho_collection_info settings = {
        .name = name, .separator = -1, .kind = KHO_COLLECTION_LEDGER, .dataset = dataset};
    struct waited_status waited = {0};
    int status = kho_collection_create(connection->client, &settings, 0, waited_status_cb, &waited);
    return connection_await(connection, status, &waited);
}

int ledger_adopt_markers(struct connection *connection, uint64_t dataset, const void *map,
                         size_t len, struct ops_error *error)
{
    struct kho_map view;
    if (find(connection, dataset, false, 0) == NULL || kho_map_decode(map, len, &view) != 0)
        return 0;

    struct kho_map_collection one;
    for (uint32_t at = 0; identity_next_marker(&view, dataset, &at, &one);) {
        if (connection_collection(connection, one.name) != NULL)
            continue;

        /* A full map must not stop a restore, or the copying of erasures. */
        int status = ledger_create(connection, dataset, one.name);
        if (status != 0 && status != KHO_ECOLLECTIONEXISTS && status != KHO_ETOOLARGE)
            return ops_fail(error, status, "cannot create the ledger of erasures '%s': %s",
                            one.name, ops_strerror(status));
    }
    return 0;
}

/* Finds the name of one of the data set's ledgers, and creates that ledger if there is none. It
 * prefers the name `wanted`, unless that is empty. */
static int ledger_prepare(struct connection *connection, uint64_t dataset, const char *wanted,
                          char ret_name[KHO_NAME_MAX + 1])
{
    const struct kho_collection_info *found;

    /* If the name is taken, either another client has just created the ledger, or the next name is
     * tried. */
    for (uint64_t tag = dataset; (found = find(connection, dataset, false, 0)) == NULL; tag++) {
        snprintf(ret_name, KHO_NAME_MAX + 1, LEDGER_NAME_FORMAT, (unsigned long long)tag);
        if (tag == dataset && wanted[0] != '\0')
            snprintf(ret_name, KHO_NAME_MAX + 1, "%s", wanted);
        int status = ledger_create(connection, dataset, ret_name);
        if (status != KHO_ECOLLECTIONEXISTS)
            return status;
    }

    snprintf(ret_name, KHO_NAME_MAX + 1, "%s", found->name);
    return 0;
}

/* Looks up a batch of entries from the slot *at on, and adds those that the data set lacks to
 * `missing`. Its cost thus does not depend on how many others the data set has. */
static int find_missing(const struct ledger *ledger, struct connection *connection,
                        uint64_t dataset, size_t *at, struct ledger_items *missing,
                        struct ops_error *error)
{
    const struct kho_collection_info *found;
    struct ledger_items batch = {0};
    struct ledger stored = {0};
    int status = 0;

    /* The first batch refreshes the map, which may have further ledgers. */
    if (*at == 0)
        connection_refresh(connection);

    for (; *at < ledger->capacity && batch.count < BATCH_RECORDS; ++*at) {
        uint8_t key[LEDGER_ENTRY_SIZE];
        ledger_entry_encode(&ledger->slots[*at].entry, key);
        if (slot_is_used(&ledger->slots[*at]))
            items_add(&batch, key, sizeof key);
    }

    for (size_t i = 0; status == 0 && (found = ledger_find(connection, dataset, i)) != NULL; i++) {
        /* The name is copied, because the map can be replaced during the walk. */
        char name[KHO_NAME_MAX + 1];
        snprintf(name, sizeof name, "%s", found->name);
        status = walk_keys(walk_for(ledger, load_entry, &stored), connection, name, batch.items,
                           batch.count);
        if (status != 0)
            fail_to_read(name, status, error);
    }

    /* An entry is missing if it adds something to those that were found. */
    for (size_t i = 0; status == 0 && i < batch.count; i++)
        if (add_up_to(&stored, batch.items[i].key, LEDGER_ENTRY_SIZE, KHO_COUNTER_MAX))
            items_add(missing, batch.items[i].key, LEDGER_ENTRY_SIZE);
    ledger_fini(&stored);
    items_fini(&batch);
    return status;
}

int ledger_store(const struct ledger *ledger, struct connection *connection, uint64_t dataset,
                 struct ops_error *error)
{
    char name[KHO_NAME_MAX + 1];
    int status = 0;
    for (size_t at = 0; at < ledger->capacity && status == 0;) {
        struct ledger_items missing = {0};
        status = find_missing(ledger, connection, dataset, &at, &missing, error);
        if (missing.count == 0)
            continue;

        status = ledger_prepare(connection, dataset, ledger->name, name);
        if (status == 0)
            status = items_write(&missing, connection, name, false);
        if (status != 0)
            ops_fail(error, status, "cannot write the ledger of erasures '%s': %s", name,
                     ops_strerror(status));
        items_fini(&missing);
    }
    return status;
}

int ledger_adds_to(const struct ledger *ledger, struct connection *connection, uint64_t dataset,
                   struct ops_error *error)
{
    struct ledger_items missing = {0};
    int status = 0;
    for (size_t at = 0; at < ledger->capacity && status == 0 && missing.count == 0;)
        status = find_missing(ledger, connection, dataset, &at, &missing, error);
    bool adds = missing.count > 0;
    items_fini(&missing);
    return status != 0 ? status : adds;
}

/* --- Locating --------------------------------------------------------------------------------- */

/* Returns true if the slot has an entry that was not located before. */
static bool slot_locate(struct ledger_slot *slot)
{
    bool is_new = slot_is_used(slot) && !slot->located;
    slot->located |= is_new;
    return is_new;
}

static bool has_entry(const void *ledger, const struct kho_result *change)
{
    return ledger_suppresses(ledger, change->key, change->key_len, (struct kho_version){0});
}

/* Lanes call has_entry() meanwhile, so this must change no entry. */
static void locate_visit(void *arg, const struct kho_result *change)
{
    struct ledger *ledger = arg;
    bool needed = slot_locate(slot_of_key(ledger, KHO_NO_SEPARATOR, change->key, change->key_len));
    for (size_t i = 0; i < ledger->separator_count; i++)
        needed |=
            slot_locate(slot_of_key(ledger, ledger->separators[i], change->key, change->key_len));
    if (needed)
        items_add(&ledger->located, change->key, change->key_len);
}

static struct ledger_unlocated count_unlocated(const struct ledger *ledger, uint64_t *ret_oldest_ms)
{
    struct ledger_unlocated unlocated = {0};
    *ret_oldest_ms = UINT64_MAX;
    for (size_t i = 0; i < ledger->capacity; i++) {
        const struct ledger_entry *entry = &ledger->slots[i].entry;
        if (!slot_is_used(&ledger->slots[i]) || ledger->slots[i].located)
            continue;
        unlocated.keys += entry->separator == KHO_NO_SEPARATOR;
        unlocated.groups += entry->separator != KHO_NO_SEPARATOR;
        *ret_oldest_ms = kho_min(*ret_oldest_ms, entry->version.counter >> KHO_COUNTER_TIME_BITS);
    }
    return unlocated;
}

struct ledger_unlocated ledger_locate(struct ledger *ledger, struct connection *connection,
                                      const char *name)
{
    /* The first pass reads little but tombstones. The second also finds a key that was written
     * again, or whose deletion was copied from a cluster whose clocks are ahead. */
    static const struct {
        struct kho_feed_options options;
        uint32_t margin_ms;
    } passes[] = {{{.headers_only = 1, .value_len_max = 1}, 1},
                  {{.headers_only = 1}, LEDGER_AHEAD_MS}};
    struct walk walk = walk_for(ledger, locate_visit, ledger);
    walk.selects = has_entry;

    uint64_t oldest_ms;
    struct ledger_unlocated unlocated = count_unlocated(ledger, &oldest_ms);

    /* An unlocated group is normal, because it may have been empty. Only unlocated keys are
     * therefore worth the second pass. */
    for (size_t i = 0;
         i < KHO_COUNT_OF(passes) && (unlocated.keys > 0 || (i == 0 && unlocated.groups > 0));
         i++) {
        /* The time 0 would begin a first round, which omits old tombstones (R9.6). */
        uint64_t time_ms = oldest_ms > passes[i].margin_ms ? oldest_ms - passes[i].margin_ms : 1;

        /* A failure only leaves entries unlocated, which the result shows. */
        (void)walk_changes_in_lanes(walk, connection, name, &passes[i].options, time_ms);
        unlocated = count_unlocated(ledger, &oldest_ms);
    }
    return unlocated;
}

static bool has_group_entry(const struct ledger *ledger, const struct kho_item *item)
{
    for (size_t i = 0; i < ledger->separator_count; i++)
        if (slot_is_used(slot_of_key(ledger, ledger->separators[i], item->key, item->key_len)))
            return true;
    return false;
}

/* Visits the records of the located groups and keys, each of them once. */
static int walk_located(const struct ledger *ledger, struct walk walk,
                        struct connection *connection, const char *name, uint16_t separator)
{
    const struct kho_item *keys = ledger->located.items;

    /* Each group enters the set with a version above zero. ledger_suppresses() with the version
     * zero then tells whether a key is in one of those groups. */
    const struct version any = {1, 0};
    struct ledger listed = {0}; /* serves as a set of groups */
    struct ledger_items others = {0};
    int status = 0;

    for (size_t i = 0; i < ledger->located.count && status == 0; i++) {
        struct walk of_group = walk;
        of_group.group = &keys[i];
        if (has_group_entry(ledger, &keys[i]) &&
            ledger_add_entry(&listed,
                             ledger_entry_of(separator, keys[i].key, keys[i].key_len, any)))
            status = walk_list(&of_group, connection, name);
    }

    /* The listings have covered the keys in their groups, so only the other keys are looked up. */
    for (size_t i = 0; i < ledger->located.count; i++)
        if (!ledger_suppresses(&listed, keys[i].key, keys[i].key_len, (struct kho_version){0}))
            items_add(&others, keys[i].key, keys[i].key_len);
    if (status == 0)
        status = walk_keys(walk, connection, name, others.items, others.count);

    items_fini(&others);
    ledger_fini(&listed);
    return status;
}

static bool is_suppressed(const void *ledger, const struct kho_result *record)
{
    return ledger_suppresses(ledger, record->key, record->key_len, record->version);
}

/* Visits the records of the collection that the ledger suppresses. */
static int walk_suppressed(const struct ledger *ledger, struct walk walk,
                           struct connection *connection, const char *name)
{
    const struct kho_collection_info *collection = connection_collection(connection, name);
    bool located = ledger->located_only && collection != NULL;
    if (ledger->count == 0)
        return 0;

    walk.selects = is_suppressed;

    /* The records under an entry with another separator may be in any of the collection's groups,
     * so the whole collection must then be listed. */
    for (size_t i = 0; located && i < ledger->separator_count; i++)
        located = ledger->separators[i] == collection->separator ||
                  (ledger->separators[i] == LEDGER_OBJECT && collection->objects);
    return located ? walk_located(ledger, walk, connection, name, (uint16_t)collection->separator)
                   : walk_list_in_lanes(walk, connection, name);
}

/* --- Counting --------------------------------------------------------------------------------- */

struct counting {
    const struct ops_observer *lister;
    const char *name;
    bool objects;
    uint64_t count;
};

static void count_visit(void *arg, const struct kho_result *record)
{
    struct counting *counting = arg;
    struct key_text text;
    counting->count++;
    if (counting->lister != NULL &&
        (!counting->objects || object_key_is_head(record->key, record->key_len)))
        ops_list(counting->lister, "an erasure covers this key of %s: %s", counting->name,
                 key_escape(record->key, record->key_len, &text));
}

int ledger_count_suppressed(const struct ledger *ledger, struct connection *connection,
                            const char *name, uint64_t *count, struct ops_error *error)
{
    const struct kho_collection_info *collection = connection_collection(connection, name);
    struct counting counting = {.lister = ledger->lister,
                                .name = name,
                                .objects = collection != NULL && collection->objects};
    int status =
        walk_suppressed(ledger, walk_for(ledger, count_visit, &counting), connection, name);
    *count += counting.count;
    return status == 0
               ? 0
               : ops_fail(error, status, "cannot list '%s': %s", name, ops_strerror(status));
}

int ledger_count_at_stake(const struct ledger *ledger, struct connection *connection,
                          uint64_t dataset, uint64_t *count, struct ops_error *error)
{
    struct kho_policy policy = policy_of_cluster(connection);
    int status = 0;
    for (size_t i = 0; status == 0 && i < policy.collection_count; i++) {
        const struct kho_collection_info *one = &policy.collections[i];
        if (family_reaches(dataset, one->dataset) && one->kind == KHO_COLLECTION_ORDINARY &&
            one->state != KHO_COLLECTION_FILLING)
            status = ledger_count_suppressed(ledger, connection, one->name, count, error);
    }
    policy_fini(&policy);
    return status;
}

/* --- Applying --------------------------------------------------------------------------------- */

struct applying {
    struct ledger *ledger;
    const struct ops_observer *observer;
    bool always_recompacts; /* the nodes recompact their files even if there is no key */
    struct ledger_items
        keys;          /* the keys to erase, each on the condition that its record is older */
    bool node_missing; /* some node has not accepted a recompaction */
    struct kho_collection_info settings; /* of the collection */
    uint64_t locked;                     /* the suppressed records that their lock keeps */
    uint64_t doubtful;                   /* those with an entry from a gap in that lock */
    struct ledger_items chunks;          /* those whose lock depends on that of their head */
    struct ledger spared;                /* serves as a set of keys or objects */
};

static void applying_add(struct applying *applying, const void *key, size_t key_len)
{
    struct version below = erased_below(applying->ledger, key, key_len);
    /* Only a key that has an entry is erased, and only below that entry. */
    KHO_ASSERT(below.counter != 0);
    struct kho_item *item = items_add(&applying->keys, key, key_len);
    item->condition = KHO_IF_NEWER;
    item->version = (struct kho_version){below.counter, below.writer};
}

static void applying_keep(struct applying *applying, const struct kho_result *record)
{
    const struct version entry = erased_below(applying->ledger, record->key, record->key_len);
    applying->locked++;
    applying->doubtful += !lock_rules_held(&applying->settings, record, entry, true);
}

static void applying_visit(void *arg, const struct kho_result *record)
{
    struct applying *applying = arg;
    KHO_ASSERT(is_suppressed(applying->ledger, record));
    const struct kho_collection_info as_head = {.locked_for_s = applying->settings.locked_for_s,
                                                .lock_history = applying->settings.lock_history};
    if (ledger_suppresses_in(applying->ledger, &applying->settings, record))
        applying_add(applying, record->key, record->key_len);
    else if (ledger_suppresses_in(applying->ledger, &as_head, record))
        items_add(&applying->chunks, record->key, record->key_len);
    else
        applying_keep(applying, record);
}

/* Spares the key or the object of a live record, unless the ledger erases that. */
static void spare_visit(void *arg, const struct kho_result *record)
{
    struct applying *applying = arg;
    if (!ledger_suppresses_in(applying->ledger, &applying->settings, record))
        ledger_add_above(&applying->spared, record->key, record->key_len, record->version,
                         applying->settings.objects &&
                             object_key_is_head(record->key, record->key_len));
}

/* Adds the keys of a locked collection to those to erase, unless they or their heads have a record
 * that must stay (R20). */
static int applying_add_unlocked(struct applying *applying, const struct ledger_items *keys,
                                 struct connection *connection, const char *name)
{
    struct ledger_items deciding = {0};
    for (const struct kho_item *one = keys->items; one < keys->items + keys->count; one++)
        items_add(&deciding, one->key,
                  applying->settings.objects ? object_key_name_len(one->key, one->key_len)
                                             : one->key_len);
    const int status = walk_keys(walk_for(applying->ledger, spare_visit, applying), connection,
                                 name, deciding.items, deciding.count);

    for (size_t i = 0; status == 0 && i < keys->count; i++) {
        const struct kho_item *one = &keys->items[i];
        if (!ledger_suppresses(&applying->spared, one->key, one->key_len, (struct kho_version){0}))
            applying_add(applying, one->key, one->key_len);
    }
    items_fini(&deciding);
    ledger_fini(&applying->spared);
    return status;
}

/* Collects the keys of the suppressed records, and those in `located`, which may be NULL. It counts
 * the former in *ret_live. */
static int applying_collect(struct applying *applying, const struct ledger_items *located,
                            struct connection *connection, const char *name, size_t *ret_live)
{
    struct walk walk = walk_for(applying->ledger, applying_visit, applying);
    int status = 0;
    walk.observer = applying->observer;
    if (connection_has_collection(connection, name))
        applying->settings = *connection_collection(connection, name);

    if (located != NULL && applying->settings.locked_for_s != 0)
        status = applying_add_unlocked(applying, located, connection, name);
    else
        for (size_t i = 0; located != NULL && i < located->count; i++)
            applying_add(applying, located->items[i].key, located->items[i].key_len);
    const size_t before = applying->keys.count;

    if (status == 0)
        status = walk_suppressed(applying->ledger, walk, connection, name);
    if (status == 0 && applying->chunks.count > 0)
        status = applying_add_unlocked(applying, &applying->chunks, connection, name);
    items_fini(&applying->chunks);
    *ret_live = applying->keys.count - before;
    return status;
}

static int applying_receipt(int status, const struct kho_receipt *receipt, void *arg)
{
    struct applying *applying = arg;

    /* The states after KHO_WAIT_RECOMPACTION mean that the node has yet to accept it. A lost
     * directory is left out, because asking again cannot help. */
    for (size_t i = 0; receipt != NULL && i < receipt->node_count; i++)
        applying->node_missing |= receipt->nodes[i].wait > KHO_WAIT_RECOMPACTION &&
                                  receipt->nodes[i].wait != KHO_WAIT_LOST_DIRECTORY;
    return status;
}

/* Erases the collected keys, or only asks for the recompaction if there are none. */
static int applying_erase(struct applying *applying, struct connection *connection,
                          const char *name)
{
    const struct ledger_items *keys = &applying->keys;
    struct kho_erasure erasure = {.collection = name};
    int status = 0;
    if (keys->count == 0) {
        erasure.flags = KHO_ERASE_NO_KEYS;
        status = receipt_call_erase_parts(connection, erasure, applying_receipt, applying);
    }
    for (size_t at = 0; at < keys->count && status == 0; at += BATCH_RECORDS) {
        erasure.flags = applying->ledger->after_loss ? KHO_ERASE_NOW | ERASE_AFTER_LOSS : 0;
        erasure.items = keys->items + at;
        erasure.count = kho_min(keys->count - at, BATCH_RECORDS);
        status = receipt_call_erase_parts(connection, erasure, applying_receipt, applying);
    }
    /* The nodes of an insecure cluster cannot erase, so the records are only deleted. */
    return status == KHO_EUNSIGNED ? items_write(keys, connection, name, true) : status;
}

void ledger_mark_applied(struct ledger *ledger)
{
    for (size_t i = 0; i < ledger->capacity; i++)
        ledger->slots[i].applied = true;
}

/* Erases the keys of all suppressed records, and those in `located`, which may be NULL. */
static int applying_run(struct applying *applying, const struct ledger_items *located,
                        struct connection *connection, const char *name, uint64_t *erased,
                        struct ops_error *error)
{
    size_t live;
    int status = applying_collect(applying, located, connection, name, &live);
    const bool has_keys = applying->keys.count > 0;
    if (applying->doubtful > 0 && applying->ledger->after_loss)
        ops_incomplete(applying->observer,
                       "warning: the ledger of erasures covers locked records of '%s', which stay, "
                       "because this cluster has learnt of those erasures only after the lock; if "
                       "a loss has brought the records back, tell your data protection "
                       "officer; " LEDGER_ADVICE,
                       name);
    else if (applying->locked > 0)
        ops_warn(applying->observer,
                 "warning: the ledger of erasures covers locked records of '%s', which "
                 "stay; " LEDGER_ADVICE,
                 name);

    /* A kill could come between the deletes and the recompaction, so first tell ledger_catch_up().
     * With `always_recompacts` that is unnecessary, because a repetition asks for the recompaction
     * even if it finds no record. */
    if (status == 0 && !applying->always_recompacts && has_keys)
        (void)reserved_store(connection, HEALTH_KEY_RECOMPACTION, "");
    if (status == 0 && (applying->always_recompacts || has_keys))
        status = applying_erase(applying, connection, name);

    /* No receipt will remind anybody of a missed recompaction, so leave it to ledger_catch_up(). */
    if (applying->node_missing || (status != 0 && has_keys)) {
        (void)connection_create_collection(connection, HEALTH_COLLECTION);
        int stored = reserved_store(connection, HEALTH_KEY_RECOMPACTION, "");
        status = status != 0 ? status : stored;
    }

    if (status == 0 && erased != NULL)
        *erased += live;
    items_fini(&applying->keys);
    if (status != 0)
        return ops_fail(error, status, "cannot apply the ledger of erasures to '%s': %s", name,
                        ops_strerror(status));

    if (!applying->node_missing)
        ledger_mark_applied(applying->ledger);
    return 0;
}

int ledger_apply(struct ledger *ledger, struct connection *connection, const char *name,
                 const struct ops_observer *observer, uint64_t *erased, struct ops_error *error)
{
    struct applying applying = {.ledger = ledger, .observer = observer};
    int status = applying_run(&applying, NULL, connection, name, erased, error);
    if (status == 0 && applying.node_missing)
        ops_warn(observer,
                 "warning: erased records of '%s' are deleted, but a node that is away or behind "
                 "keeps their values on its disk until the repair daemon has reached it",
                 name);
    return status;
}

int ledger_apply_after_loss(struct connection *connection, const char *name,
                            const struct ops_observer *observer, struct ops_error *error)
{
    const struct kho_collection_info *found = connection_collection(connection, name);
    if (found == NULL)
        return 0;

    /* A union keeps only the latest entry of a key. One from the time of a lock would hide an
     * earlier one from a gap (R20), so the entries of each gap are applied alone first. */
    const uint64_t dataset = found->dataset;
    uint64_t ends_ms[3] = {0};
    lock_rules_gap_ends(found, ends_ms);
    int status = 0;
    for (size_t i = 0; status == 0 && i < KHO_COUNT_OF(ends_ms); i++) {
        if (ends_ms[i] == 0 && i + 1 < KHO_COUNT_OF(ends_ms))
            continue;

        struct ledger ledger = {.after_loss = true, .before_ms = ends_ms[i]};
        status = ledger_load(&ledger, connection, dataset, error);
        if (status == 0)
            status = ledger_apply(&ledger, connection, name, observer, NULL, error);
        ledger_fini(&ledger);
    }
    return status;
}

int ledger_apply_to_copies(struct ledger *ledger, struct connection *connection, uint64_t dataset,
                           const struct ops_observer *observer, struct ops_error *error)
{
    struct kho_policy policy = policy_of_cluster(connection);
    int status = 0;
    for (size_t i = 0; status == 0 && i < policy.collection_count; i++) {
        const struct kho_collection_info *one = &policy.collections[i];
        bool is_live_copy = one->state == KHO_COLLECTION_LIVE && one->dataset != dataset;
        /* A copy may have been dropped while an earlier one was erased. */
        if (one->kind == KHO_COLLECTION_ORDINARY && family_reaches(dataset, one->dataset) &&
            (one->state == KHO_COLLECTION_TRASHED || is_live_copy) &&
            connection_has_collection(connection, one->name))
            status = ledger_apply(ledger, connection, one->name, observer, NULL, error);
    }
    policy_fini(&policy);
    return status;
}

static void request_visit(void *version, const struct kho_result *record)
{
    *(struct kho_version *)version = record->version;
}

void ledger_catch_up(struct connection *connection, struct kho_version *seen)
{
    struct kho_item request = reserved_item(HEALTH_KEY_RECOMPACTION, NULL);
    const struct walk lookup = {.visit = request_visit, .arg = &request.version};
    struct applying applying = {.ledger = NULL};
    if (!connection_has_collection(connection, HEALTH_COLLECTION))
        return;

    /* applying_run() leaves this record as a request for a recompaction. The version stays 0 if
     * there is none. */
    if (walk_keys(lookup, connection, HEALTH_COLLECTION, &request, 1) != 0 ||
        request.version.counter == 0)
        return;

    /* Only a repair that began after the request has certainly delivered its tombstones. */
    bool repaired = seen->counter == request.version.counter;
    *seen = request.version;

    /* The request is deleted only at this version, so that a newer one is not lost. */
    request.condition = KHO_IF_VERSION;

    /* An erasure in one of kho's own collections recompacts all collections (proto/erasure.h). */
    if (repaired && applying_erase(&applying, connection, HEALTH_COLLECTION) == 0 &&
        !applying.node_missing)
        (void)items_write(&(struct ledger_items){&request, 1}, connection, HEALTH_COLLECTION, true);
}

bool ledger_has_new(const struct ledger *ledger)
{
    for (size_t i = 0; i < ledger->capacity; i++)
        if (slot_is_used(&ledger->slots[i]) && !ledger->slots[i].applied)
            return true;
    return false;
}

int ledger_apply_new(struct ledger *ledger, struct connection *connection, const char *name,
                     bool deletions_copied, const struct ops_observer *observer, uint64_t *erased,
                     struct ops_error *error)
{
    struct applying applying = {.ledger = ledger, .observer = observer, .always_recompacts = true};
    if (!ledger_has_new(ledger))
        return 0;

    /* A copied deletion hides a value, but leaves it on the disk. So the located keys are erased
     * even if they have no live record. */
    const struct ledger_unlocated unlocated = ledger_locate(ledger, connection, name);

    /* The erasure of a group also has an entry for each key that it has deleted. A copy of objects
     * gets no deletions of chunks, so there the entries of the objects and groups decide. */
    bool all = unlocated.keys + unlocated.groups == 0;
    bool enough = connection_has_objects(connection, name)
                      ? unlocated.groups == 0 && ledger->separator_count > 0
                      : unlocated.keys == 0;
    ledger->located_only = all || (deletions_copied && enough);

    int status = applying_run(&applying, &ledger->located, connection, name, erased, error);

    /* The caller may apply the ledger to another collection next, which may have the keys that were
     * not located here. */
    ledger->located_only = all;
    return status;
}
