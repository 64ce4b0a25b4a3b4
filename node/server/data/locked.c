/* locked.c: see locked.h. The index has a record's ballot but not its origin. The lock that follows
 * from the ballot is never too short, and a client that knows better supplies the origin. */
#include "node/server/data/locked.h"

#include <internal/base/family.h>

#include "node/server/data/vouched.h"

static bool is_running(const struct server *server, struct lock lock, struct lock_date date)
{
    return server->shared.now.wall_ms < lock_end_ms(lock, date);
}

/* A damaged record counts as a value. */
static bool may_be_locked(const struct server *server, struct lock lock, enum wire_state state,
                          struct version ballot, enum lock_class class)
{
    return (state == WIRE_PRESENT || state == WIRE_VALUE_UNKNOWN) &&
           is_running(server, lock, lock_date_of_ballot(lock, ballot, class));
}

static bool base_has_ended(const struct server *server, struct lock lock, struct version own,
                           const struct attestation_subject *base)
{
    return base != NULL &&
           (version_compare(own, base->version) <= 0 || KHO_MUTATION(locked_base_older)) &&
           !is_running(server, lock, lock_date_decode(base->digest + ATTESTATION_DATE_AT));
}

enum wire_refusal locked_judge_promise(struct server *server, struct lock lock,
                                       const struct wire_probe_response *probe,
                                       struct version ballot, const uint8_t *digest,
                                       const struct attestation_subject *base)
{
    const struct lock_date date = lock_date_decode(digest + ATTESTATION_DATE_AT);
    const uint64_t ballot_ms = ballot.counter >> KHO_COUNTER_TIME_BITS;
    if (lock.period_s == 0)
        return WIRE_REFUSED_UNABLE;

    /* A value that was dated back would lose its lock early. */
    const bool must_be_new = date.born_ms != 0 && !KHO_MUTATION(locked_backdated);
    const bool replaces = may_be_locked(server, lock, probe->state, probe->version, date.class) &&
                          !base_has_ended(server, lock, probe->version, base) &&
                          !KHO_MUTATION(locked_replaced);
    if (replaces || (must_be_new && date.born_ms < ballot_ms)) {
        server->writes_locked++;
        return WIRE_REFUSED_LOCKED;
    }
    return must_be_new && ballot_ms + KHO_BALLOT_AGE_MAX_MS < server->shared.now.wall_ms
               ? WIRE_REFUSED_BALLOT
               : WIRE_PROMISED;
}

static int check_service_write(struct server *server, struct lock lock,
                               const struct store_entry *entry, enum access_kind kind)
{
    const struct record *record = &entry->record;
    const bool is_unlocked = lock_class_of(lock, record->key, record->key_len) == LOCK_NONE;
    if (lock_ballot_is_unlocked(lock, record->version) != is_unlocked &&
        !KHO_MUTATION(locked_ballot_unlocks))
        return KHO_EDENIED;
    return kind == ACCESS_READ || KHO_MUTATION(locked_unvouched)
               ? 0
               : vouched_check(server, lock, entry);
}

static int check_admin_write(struct conn *conn, struct lock lock, const struct store_entry *entry)
{
    const struct server *server = server_of(conn);
    const struct record *record = &entry->record;
    const enum lock_class class = lock_class_of(lock, record->key, record->key_len);
    if (access_predates_locks(conn->release))
        return KHO_EDENIED;
    if (class == LOCK_NONE || (class == LOCK_CHUNK && record_is_tombstone(record)))
        return 0;

    struct wire_probe_response probe;
    store_probe(server->store,
                &(struct wire_probe_request){record->collection, entry->partition, entry->hash}, 1,
                &probe);
    if (version_compare(record->version, probe.version) <= 0 ||
        !may_be_locked(server, lock, probe.state, probe.version, class))
        return 0;

    const struct version parent = lineage_decode(record->lineage).parent;
    const struct lock_date replaced = {lock_born_ms(parent), class};
    if (version_is_zero(parent))
        return KHO_ELOCKED;
    if (!is_running(server, lock, replaced))
        return 0;

    /* The tombstone that applies an entry of the ledger has that entry's version as its origin. */
    const struct kho_lock_history history =
        map_lock_history(store_map(server->store), record->collection);
    return record_is_tombstone(record) && record_has_earlier_origin(record) &&
                   lock_had_gap(lock, history, replaced, record_origin(record))
               ? 0
               : KHO_ELOCKED;
}

int locked_check_write(struct conn *conn, struct lock lock, const struct store_entry *entry,
                       enum access_kind kind, bool repeats)
{
    struct server *server = server_of(conn);
    int status = 0;
    if (access_restricted(conn))
        status = check_service_write(server, lock, entry, kind);
    else if (!repeats)
        status = check_admin_write(conn, lock, entry);
    server->writes_locked += status == KHO_EDENIED || status == KHO_ELOCKED;
    return status;
}

bool locked_entry_is_dated_back(const struct server *server, uint32_t ledger, struct version entry)
{
    const struct map *map = store_map(server->store);
    struct map_collection own, other;
    if (map->locks.count == 0 || !map_find_collection(map, ledger, &own))
        return false;

    MAP_FOREACH_CANDIDATE (i, map, MAP_COLLECTIONS_BY_FAMILY, map_family_hash(own.dataset)) {
        map_collection(map, i, &other);
        if (family_same(own.dataset, other.dataset) &&
            entry.counter < version_counter_at(lock_history_decode(other.lock_history).changed_ms))
            return true;
    }
    return false;
}

static bool partition_has_locked(const struct server *server, struct lock lock, uint32_t collection,
                                 uint32_t partition)
{
    const uint64_t now_ms = server->shared.now.wall_ms;
    const uint64_t after = version_counter_at(now_ms - kho_min(now_ms, period_ms(lock.period_s)));
    struct store_changes newer = {.more = true};
    while (newer.more) {
        store_changes(server->store, collection, partition, newer.next, after, &newer);
        for (const struct wire_list_entry *e = newer.entries; e < newer.entries + newer.count; e++)
            if (may_be_locked(server, lock, e->state, e->version, LOCK_RECORD))
                return true;
    }
    return false;
}

bool locked_records_leave(const struct server *server, const struct map *next)
{
    const struct map *map = store_map(server->store);
    for (uint32_t i = 0; map != NULL && i < map->collection_count; i++) {
        struct map_collection before, after;
        map_collection(map, i, &before);
        if (!before.pinned || before.inherited ||
            (map_find_collection(next, before.id, &after) && after.pinned))
            continue;
        for (uint32_t partition = 0; partition < map->partitions; partition++)
            if (partition_has_locked(server, lock_of(&before), before.id, partition))
                return !KHO_MUTATION(locked_unpinned);
    }
    return false;
}
