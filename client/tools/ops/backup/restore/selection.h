/* selection.h: chooses the points from which a collection is restored.
 *
 * Points are filed under names, and a name can have the points of several collections. The choice
 * therefore goes by identity (identity.h). The inventory must have been judged.
 *
 * Both functions return 0, OPS_EUSAGE if the request is ambiguous, or an error of the catalog. The
 * details of a refusal list the choices. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_SELECTION_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_SELECTION_H

#include "client/tools/ops/backup/repository/inventory.h"

/* Finds the chain for a name that the admin has given. It ends with the name's point `number`, or
 * has the states from before `at_ms`. If both are 0, it is the latest one. With a time, the name
 * means the collection that was backed up under it then, and otherwise the one that has it now.
 * It can also return KHO_ENOCOLLECTION. */
int selection_of_name(const struct inventory *inventory, const char *name, uint32_t number,
                      uint64_t at_ms, struct point_chain *ret_chain, struct ops_error *error);

enum { SELECTION_ONLY_REPLACED = 1 };
/* Finds the chain for a collection or a hold in the policy of `head`, with the states from before
 * `at_ms` unless that is 0. A hold always gets its newest state. ret_chain->last is NULL if there
 * is no such backup.
 *
 * Without a time, it returns SELECTION_ONLY_REPLACED and no chain if the only points are those of
 * a collection that this one has replaced within its cluster. They may well have the damage for
 * which it was replaced, so only a restore that names the collection uses them. */
int selection_of_listed(const struct inventory *inventory, const struct inventory_head *head,
                        const struct kho_collection_info *listed, uint64_t at_ms,
                        struct point_chain *ret_chain, struct ops_error *error);

/* Returns the data set to which the records of a chain belong today, if the admin asks for them by
 * `name` and restores them as `new_name`. Under a name that has passed to a relative, they belong
 * to that. */
uint64_t selection_dataset(const struct inventory *inventory, const struct point_chain *chain,
                           const char *name, const char *new_name);

#endif
