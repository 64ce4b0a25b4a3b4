/* former_names.h: finds the erasures that are stored for a copy alone, and that concern a name
 * which this copy has had (R14.13). It does no I/O.
 *
 * An erasure goes to the ledger of its family's root. A signed map or a locked backup can also have
 * a copy's own ledger, with entries that the root lacks. If that copy has had its original's name,
 * those entries concern the earlier points of that name, and whichever relative gets it next. They
 * cannot move to the root, because they would then erase records that are in use.
 *
 * A map shows a copy's former name in one of three ways: by an entry of the trash, by a ledger that
 * is named after the collection, or by a name marker (base/name_marker.h). */
#ifndef KHO_CLIENT_TOOLS_OPS_IDENTITY_FORMER_NAMES_H
#define KHO_CLIENT_TOOLS_OPS_IDENTITY_FORMER_NAMES_H

#include "client/tools/ops/identity/identity.h"

/* Returns true if `ledger` is the name of a ledger that is named after the collection `name`. */
bool identity_is_named_after(const char *ledger, const char *name);

/* Returns the copies in the family of `dataset` that have given up the name, and have a ledger that
 * does not apply to `dataset`. */
struct datasets identity_former_holders(const struct kho_map *map, uint64_t dataset,
                                        const char *name);

/* Returns the copies that have got one of the data set's names, and the data sets that continue
 * those. A copy that has had the name only between two maps is known by the name of a ledger. */
struct datasets timeline_former_holders(const struct timeline *timeline, uint64_t dataset);

/* Returns true if the erasures of those copies apply to a point of the data set that is restored
 * from the name `asked` to the name `name`. They spare the original if the admin means that by its
 * present name. */
bool timeline_former_holders_apply(const struct timeline *timeline, uint64_t dataset,
                                   const char *asked, const char *name);

/* Gets the data set's next name marker in the map, from the index *at on, and advances *at. Returns
 * false if there is none. Whoever copies the data set's ledger creates the same markers. */
bool identity_next_marker(const struct kho_map *map, uint64_t dataset, uint32_t *at,
                          struct kho_map_collection *ret_marker);

#endif
