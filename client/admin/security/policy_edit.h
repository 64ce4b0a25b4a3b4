/* policy_edit.h: writes a whole policy into the draft of a map (KHO_SECURITY_POLICY). */
#ifndef KHO_CLIENT_ADMIN_SECURITY_POLICY_EDIT_H
#define KHO_CLIENT_ADMIN_SECURITY_POLICY_EDIT_H

#include "client/lib/map/map_update.h"

/* Returns the number of security entries for which the draft needs room. */
static inline size_t policy_edit_entries(const struct kho_policy *policy)
{
    return policy->grant_count + policy->limit_count + policy->auditor_count +
           policy->revocation_count;
}
/* Edits `draft`, a copy of `map`. Returns 0, KHO_ENOCOLLECTION, KHO_EUNSIGNED, KHO_ETOOLARGE or an
 * error of collection_create_or_set(). The encoding of the draft checks the security entries. */
int policy_edit(const struct map *map, const struct kho_policy *policy,
                struct map_update_parts *draft);

#endif
