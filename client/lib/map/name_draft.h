/* name_draft.h: keeps the rows of names (base/name_rows.h) up to date in a draft of the map.
 *
 * Every name that leaves the map gets a row, which only an admin can remove. If the table is full,
 * a new name is refused, early enough that the collections in the map still have room for theirs.
 */
#ifndef KHO_CLIENT_LIB_MAP_NAME_DRAFT_H
#define KHO_CLIENT_LIB_MAP_NAME_DRAFT_H

#include "client/lib/map/map_update.h"

/* Adds a row for each name that the edit has taken from the map, and removes the rows of the names
 * in use. Every draft gets this once, after its edit. Returns 0, or -EXFULL if the table has no
 * room for the edit's rows or new names. */
int name_draft_record(struct map_update_parts *parts);
/* Sets `withdrawn` in each collection that has lost a grant or a part of it. An edit of the grants
 * calls this at its end. */
void name_draft_note_withdrawals(struct map_update_parts *parts);
/* Moves the names of the data set `from`, and those of its copies, to `to`. If that is of another
 * family, a row records the merge. It may take a reserved row, because an export would otherwise
 * miss its erasures. */
void name_draft_relabel(struct map_update_parts *parts, uint64_t from, uint64_t to);
/* Call this when a ledger leaves the map. If it is named after a collection, that name gets a row.
 */
void name_draft_keep_orphan(struct map_update_parts *parts, const char *ledger);
/* Works like kho_names_adopt(). Returns 0, or -EALREADY if it has added nothing. */
int name_draft_adopt(struct map_update_parts *parts, const struct name_row *rows, size_t count);
/* Works like kho_names_forget(). Returns 0, or -EALREADY if it has removed nothing. */
int name_draft_forget(struct map_update_parts *parts, uint32_t until_s);
/* Does the same for one name. It can also return KHO_ECOLLECTIONEXISTS. */
int name_draft_forget_one(struct map_update_parts *parts, const char *name);

#endif
