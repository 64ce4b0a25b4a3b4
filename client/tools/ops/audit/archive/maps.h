/* maps.h: what an archive knows from its signed maps: the nodes' keys, the names and data sets that
 * the collections have had, and when their auditing was off. The archive keeps all of that after a
 * node or a collection has left the map, and beyond the retention period. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_MAPS_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_MAPS_H

#include <internal/proto/map.h>

#include "client/tools/ops/audit/archive/format.h"

/* A period in which a collection's auditing was off. It starts and ends at the times of archived
 * maps. If the collector has missed a map, the setting may have changed earlier. */
struct unaudited_period {
    uint32_t collection;
    uint64_t from_ms;  /* 0 if auditing was off in the first archived map with the collection */
    uint64_t until_ms; /* UINT64_MAX if no later map turns auditing on */
};

/* A map in which a data set has come into service, has left it, or has another collection. */
struct turn {
    uint64_t dataset;            /* its line (family.h) */
    char name[KHO_NAME_MAX + 1]; /* the last one before its next turn */
    uint32_t collection;
    bool is_away;     /* it is fenced, or a mirror's copy */
    bool has_arrived; /* a restore or a mirror has filled it, and no earlier collection is known */
    uint64_t epoch, at_ms;          /* of that map */
    uint64_t after_epoch, after_ms; /* of the previous one, or 0 */
};

/* A zeroed struct is empty. */
struct maps {
    struct known_key {
        struct kho_id incarnation, key_id;
    } *keys;
    size_t key_count;
    /* A collection appears again whenever its name or its data set has changed, and once it is
     * filled. The oldest entry comes first. */
    struct known_collection {
        char name[KHO_NAME_MAX + 1];
        struct key_scheme scheme;
        uint64_t dataset;
        uint64_t epoch;      /* of the first map that showed it like this */
        uint64_t gone_ms;    /* the time of the first map that no longer had it, or 0 */
        uint8_t kind, state; /* in the map of `epoch`, as in struct kho_collection_info */
        bool has_groups;     /* false also for objects with the default separator */
        bool objects;
    } *collections;
    size_t collection_count;
    struct unaudited_period *unaudited;
    size_t unaudited_count;
    /* The stretches between two maps in which a collection may have come and gone. */
    struct unseen_stretch {
        uint32_t first_id, last_id; /* the ids that it may have had */
        uint64_t from_ms, until_ms; /* the times of the two maps */
    } *unseen;
    size_t unseen_count;
    struct turn *turns; /* in the order of their maps */
    size_t turn_count;
    struct key_scheme scheme; /* has the cluster's seed and partitions */
    uint32_t last_id; /* no collection that is created later has such an id, or a lower one */
    uint64_t epoch, changed_ms; /* of the latest map */
    uint16_t feature_level;     /* the highest of any map */
};

/* Adds the keys, the names and the audit settings of a map. Returns true if one of them is new, or
 * if it raises the feature level, has a turn, or shows that a collection may have been missed. */
bool maps_add(struct maps *maps, const struct map *map);
/* Adds a collection as it was in `epoch`, unless its latest entry says the same.
 * `gone_ms` is 0 unless it is known to have left the map. */
void maps_add_collection(struct maps *maps, struct map_collection collection, uint64_t epoch,
                         uint64_t gone_ms);
/* Adds the committed maps in `file` to `maps`. If `crypto` is not NULL, each needs an admin's
 * signature, and together they must match head->maps_hash. Returns 0, -ENOMEM, KHO_ECHECKSUM for a
 * changed file, KHO_EFEATURE, or a signature error. A refused map does not keep later ones from
 * being added, but one that cannot be decoded does. */
int maps_load(struct maps *maps, struct crypto_bytes file, const struct checkpoint *head,
              const struct crypto *crypto);
bool maps_have_key(const struct maps *maps, const struct kho_id *incarnation,
                   const struct kho_id *key_id);
void maps_fini(struct maps *maps);

/* Adds a map to a checkpoint's maps_hash. Returns 0 or -ENOMEM. */
int maps_hash_add(const struct crypto *crypto, const struct map *map,
                  uint8_t hash[CRYPTO_DIGEST_SIZE]);

#endif
