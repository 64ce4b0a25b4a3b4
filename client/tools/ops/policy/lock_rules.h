/* lock_rules.h: explains why a collection cannot get certain settings because of a lock, and what a
 * new lock means (R20). libkho and the nodes enforce the rules. */
#ifndef KHO_CLIENT_TOOLS_OPS_POLICY_LOCK_RULES_H
#define KHO_CLIENT_TOOLS_OPS_POLICY_LOCK_RULES_H

#include <internal/proto/version.h>

#include "client/tools/ops/policy/harm.h"

/* Checks `wanted`, which are all the settings that a collection would have. `present` are those
 * that it has, or NULL if it is new. Returns 0 or KHO_ELOCKED. */
int lock_rules_check(const struct kho_map *map, const struct kho_collection_info *present,
                     const struct kho_collection_info *wanted, struct ops_error *error);

/* Returns true if a record of this collection was locked at the time of `version`. The gaps in its
 * lock (lock_history.h) count only `with_gaps`. */
bool lock_rules_held(const struct kho_collection_info *collection, const struct kho_result *record,
                     struct version version, bool with_gaps);
/* Gets when the gaps before the first and before the present lock have ended, or 0 for none. */
void lock_rules_gap_ends(const struct kho_collection_info *collection, uint64_t ret_ends_ms[2]);
/* Gives `settings` the lock of `other`, with its history. */
void lock_rules_adopt(struct kho_collection_info *settings,
                      const struct kho_collection_info *other);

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
