/* lock_rules.c: see lock_rules.h. client/lib/map/lock_draft.c has the same rules. */
#include "client/tools/ops/policy/lock_rules.h"

#include <stdio.h>

#include <internal/base/family.h>
#include <internal/proto/lock.h>
#include <internal/proto/map_lock.h>

#include "client/lib/object/locked.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/policy/policy.h"
#include "client/tools/ops/repair/repair_run.h"

static_assert((uint64_t)OBJECT_LOCKED_UPLOAD_MAX_S == (uint64_t)LOCK_UPLOAD_MAX_S);

int lock_rules_check(const struct kho_map *map, const struct kho_collection_info *present,
                     const struct kho_collection_info *wanted, struct ops_error *error)
{
    const uint64_t present_s = present != NULL ? present->locked_for_s : 0;
    const uint64_t lock_ms = period_ms(wanted->locked_for_s);
    struct small_text lock, retention;
    if (present != NULL && present->state == KHO_COLLECTION_LIVE && lock_ms < period_ms(present_s))
        return ops_fail(error, KHO_ELOCKED,
                        "'%s' is locked for %s, and a lock can only be lengthened; give locked-for "
                        "at least that time",
                        wanted->name, period_text((uint32_t)present_s, &lock));
    if (lock_ms == 0)
        return 0;

    const struct kho_collection_info *subject = present != NULL ? present : wanted;
    const bool is_copy = subject->dataset != 0 && !family_is_root(subject->dataset);
    if (is_copy && subject->state == KHO_COLLECTION_LIVE && wanted->locked_for_s != present_s)
        return ops_fail(error, KHO_ELOCKED,
                        "'%s' cannot get a lock of its own, because a copy can always be dropped; "
                        "lock it once it has taken over its original's name (see 'kho help "
                        "collection rename'), or import its records into a new collection that is "
                        "no copy",
                        wanted->name);

    if (wanted->retention_s != 0 && period_ms(wanted->retention_s) < lock_ms)
        return ops_fail(error, KHO_ELOCKED,
                        "'%s' cannot have a retention of %s with a lock of %s; make the retention "
                        "at least as long as the lock, or turn it off",
                        wanted->name, period_text(wanted->retention_s, &retention),
                        period_text((uint32_t)wanted->locked_for_s, &lock));

    const unsigned needed = (unsigned)kho_min(LOCKED_REPLICAS_MIN, map->replicas);
    if (present_s == 0 && wanted->replicas != 0 && wanted->replicas < needed)
        return ops_fail(error, KHO_ELOCKED,
                        "'%s' needs %u replicas for a lock, because with %u, one lost disk or one "
                        "wrong clock could end it; create it with more replicas",
                        wanted->name, needed, wanted->replicas);
    return 0;
}

static bool has_ledger(const struct kho_map *map, uint64_t dataset)
{
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(map, i, &one);
        if (one.kind == KHO_COLLECTION_LEDGER && family_reaches(one.dataset, dataset))
            return true;
    }
    return false;
}

int lock_rules_spread_erasures(struct connection *connection,
                               const struct kho_collection_info *wanted,
                               const struct ops_observer *observer, struct ops_error *error)
{
    const struct kho_collection_info *present = connection_collection(connection, wanted->name);
    const struct kho_map map = policy_map(connection);
    if (present == NULL || present->locked_for_s != 0 || wanted->locked_for_s == 0 ||
        !has_ledger(&map, present->dataset))
        return 0;

    struct kho_verify_result sum = {0};
    int status = collection_verify(connection, wanted->name, &sum);
    if (status == 0 && sum.partitions_unreached > 0)
        status = KHO_EUNAVAILABLE;

    /* Under writes, the replicas always differ, so a comparison alone could refuse for ever. */
    if (status == 0 && sum.partitions_differing + sum.partitions_damaged > 0) {
        struct repair_run run;
        repair_run_wait(connection, &(struct kho_repair_options){.collection = wanted->name},
                        observer, &run);
        status = run.status;
        repair_run_fini(&run);
    }
    if (status == 0)
        return 0;
    return ops_fail(error, status,
                    "'%s' was not locked, because a replica may have missed an erasure, and the "
                    "lock could then keep the erased value; start all nodes, run 'kho repair' "
                    "until it succeeds, and try again",
                    wanted->name);
}

uint64_t lock_rules_end_ms(const struct kho_collection_info *collection,
                           const struct kho_result *record)
{
    const struct lock lock = {(uint32_t)collection->locked_for_s, collection->objects};
    return lock_end_ms(lock, (struct lock_date){aged_born_ms(record->version),
                                                lock_class_of(lock, record->key, record->key_len)});
}

bool lock_rules_find_pinned(const struct connection *connection, const char *name,
                            struct kho_map_collection *ret_collection)
{
    const struct kho_map map = policy_map(connection);
    for (uint32_t i = 0; i < map.collection_count; i++) {
        kho_map_collection(&map, i, ret_collection);
        if (strcmp(ret_collection->name, name) == 0)
            return ret_collection->pinned;
    }
    return false;
}

int lock_rules_check_name(const struct connection *connection,
                          const struct kho_collection_info *collection, struct ops_error *error)
{
    struct kho_map_collection entry;
    if (collection == NULL || collection->state == KHO_COLLECTION_TRASHED ||
        !lock_rules_find_pinned(connection, collection->name, &entry))
        return 0;
    return ops_fail(error, KHO_ELOCKED,
                    "'%s' is locked, so it can be neither renamed nor replaced; drop it if it is "
                    "empty, or give the other collection another name",
                    collection->name);
}

bool lock_rules_describe(const struct kho_map *map, const struct kho_collection_info *present,
                         const struct kho_collection_info *wanted, char ret_text[HARM_TEXT_SIZE])
{
    if (period_ms(wanted->locked_for_s) <= (present != NULL ? period_ms(present->locked_for_s) : 0))
        return false;

    struct small_text lock;
    snprintf(ret_text, HARM_TEXT_SIZE,
             "nobody could replace, delete or erase a record of '%s' until %s after its write, or "
             "drop the collection with such a record, and this cannot be undone; programs of kho "
             "0.6 could neither write to it nor change the cluster%s",
             wanted->name, period_words(wanted->locked_for_s, &lock),
             map->in_etcd ? ", and without certificates could not connect at all" : "");
    return true;
}
