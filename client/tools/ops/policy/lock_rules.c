/* lock_rules.c: see lock_rules.h. client/lib/map/lock_draft.c has the same rules. */
#include "client/tools/ops/policy/lock_rules.h"

#include <stdio.h>

#include <internal/base/family.h>
#include <internal/proto/lock.h>
#include <internal/proto/map_lock.h>

#include "client/lib/object/locked.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/policy/policy.h"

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

bool lock_rules_held(const struct kho_collection_info *collection, const struct kho_result *record,
                     struct version version, bool with_gaps)
{
    const struct lock lock = {(uint32_t)collection->locked_for_s, collection->objects};
    const struct lock_date date = {aged_born_ms(record->version),
                                   lock_class_of(lock, record->key, record->key_len)};
    return version.counter >> KHO_COUNTER_TIME_BITS < lock_end_ms(lock, date) &&
           !(with_gaps && lock_had_gap(lock, collection->lock_history, date, version));
}

void lock_rules_gap_ends(const struct kho_collection_info *collection, uint64_t ret_ends_ms[2])
{
    const struct lock_history history = lock_history_decode(collection->lock_history);
    ret_ends_ms[0] = history.began_ms;
    ret_ends_ms[1] = history.changed_ms != history.began_ms ? history.changed_ms : 0;
}

void lock_rules_adopt(struct kho_collection_info *settings, const struct kho_collection_info *other)
{
    settings->locked_for_s = other->locked_for_s;
    settings->lock_history = other->lock_history;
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
