/* lock_rules.h: explains why a collection cannot get certain settings because of a lock, and what a
 * new lock means (R20). libkho and the nodes enforce the rules. */
#ifndef KHO_CLIENT_TOOLS_OPS_POLICY_LOCK_RULES_H
#define KHO_CLIENT_TOOLS_OPS_POLICY_LOCK_RULES_H

#include "client/tools/ops/policy/harm.h"

/* Checks `wanted`, which are all the settings that a collection would have. `present` are those
 * that it has, or NULL if it is new. Returns 0 or KHO_ELOCKED. */
int lock_rules_check(const struct kho_map *map, const struct kho_collection_info *present,
                     const struct kho_collection_info *wanted, struct ops_error *error);

/* Call this before a collection gets the settings `wanted`. If that is its first lock and it has
 * had erasures, this brings them to all replicas, because a value that returned after a loss would
 * be locked. It runs the event loop, so `wanted` must not point into the client's map. Returns 0 or
 * an error of the comparison or the repair. */
int lock_rules_spread_erasures(struct connection *connection,
                               const struct kho_collection_info *wanted,
                               const struct ops_observer *observer, struct ops_error *error);

/* Returns when the lock of a record of this collection ends, or 0 if it has none. */
uint64_t lock_rules_end_ms(const struct kho_collection_info *collection,
                           const struct kho_result *record);

/* Gets the collection with this name. Returns true if it is pinned (map_lock.h). */
bool lock_rules_find_pinned(const struct connection *connection, const char *name,
                            struct kho_map_collection *ret_collection);
/* Returns KHO_ELOCKED if the collection has its name for as long as it exists, and otherwise 0.
 * `collection` may be NULL. */
int lock_rules_check_name(const struct connection *connection,
                          const struct kho_collection_info *collection, struct ops_error *error);

/* Returns true if `wanted` sets or lengthens a lock, which cannot be undone. It then writes the
 * effect to `ret_text`, as harm_of_settings() does. */
bool lock_rules_describe(const struct kho_map *map, const struct kho_collection_info *present,
                         const struct kho_collection_info *wanted, char ret_text[HARM_TEXT_SIZE]);

#endif
