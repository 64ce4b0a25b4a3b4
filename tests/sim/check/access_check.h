/* access_check.h: the checks of a secured run that concern maps, rights and authorship.
 *
 * They know which signatures the admin has made, and keep every map that a node or a client has
 * adopted. They work out rights from the entries of those maps, without the cores' functions. */
#ifndef KHO_TESTS_SIM_CHECK_ACCESS_CHECK_H
#define KHO_TESTS_SIM_CHECK_ACCESS_CHECK_H

#include "tests/sim/check/medium_check.h"

/* The writer id in every version that the hostile client invents for a record of its own. */
#define FORGER_WRITER 0xBAD5EED5u

/* A request needs one of these rights on the collection. With no rights, no grant allows it. */
struct access_need {
    uint32_t collection, rights;
};

/* What a map allows a principal at some time. */
struct access_rights {
    bool connect;     /* its certificate is accepted */
    bool everything;  /* the map enforces nothing */
    uint32_t on[256]; /* KHO_RIGHT_*, indexed by collection id */
};

/* Starts to watch the admin's signatures and the maps of all nodes and clients. From then on, the
 * run fails if one of them adopts a map that the admin has not signed. */
void access_check_create(struct workload *workload);
void access_check_destroy(struct access_check *check);

/* Declares that the hostile client has made this map, so that nobody may adopt it. */
void access_map_forged(struct workload *workload, const struct map *map);
/* Returns a copy of a node's map that stays valid until the end of the run. NULL is allowed. */
const struct map *access_map_keep(struct workload *workload, const struct map *map);
/* Returns the map with this hash that a node or a client has held, or NULL. */
const struct map *access_map_find(const struct workload *workload, uint64_t hash);
/* Returns a random map that some node has held, or NULL. */
const struct map *access_map_pick(const struct workload *workload, struct kho_random *rng);
bool access_is_revoked(const struct map *map, const struct principal *principal);

/* Adds to `rights` what the map allows at this time. `map` is NULL for a node without one, and
 * `purpose` is NULL if none is stated. */
void access_rights_add(struct access_rights *rights, const struct map *map,
                       const struct principal *principal, const char *purpose, uint64_t time_s);
bool access_rights_cover(const struct access_rights *rights, struct access_need need);

/* Records the nodes' clocks for access_may_deny(). Call it before a clock may be set back. */
void access_note_clocks(struct workload *workload);
/* Returns true if a node may have had a reason to deny a call that has just ended. */
bool access_may_deny(const struct workload *workload, uint32_t client,
                     const struct call_result *result, struct access_need need);
/* Fails the run if `status` is a denial for which no node had a reason. */
void access_check_status(struct workload *workload, uint32_t client,
                         const struct call_result *result, struct access_need need, int status);

/* A record that was found on a disk or in a response. */
struct sighting {
    uint32_t collection;
    const uint8_t *key;
    size_t key_len;
    struct version version, origin;
    bool tombstone;
    struct kho_id hash;
};

/* Fails the run unless an honest client has written this record, and every record that was seen
 * with this key and version is the same. `where` names the place for the message. */
void access_check_record(struct workload *workload, const struct sighting *record,
                         const char *where);
/* Does that for all records on the disks. */
void access_check_disks(struct workload *workload, const struct medium_view *view);

#endif
