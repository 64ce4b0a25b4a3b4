/* document.h: reads a whole policy (struct kho_policy) from a map, and edits it in memory.
 *
 * Such a policy owns its arrays and the names of its collections. It starts zeroed, and its arrays
 * grow with ARRAY_PUSH(). Adding or removing a collection invalidates the pointers to the others.
 * plan.h applies a policy, trust.h chooses among signed ones, and entries.h has the text form. */
#ifndef KHO_CLIENT_TOOLS_OPS_POLICY_DOCUMENT_H
#define KHO_CLIENT_TOOLS_OPS_POLICY_DOCUMENT_H

#include "client/tools/ops/cluster/connection.h"

/* Reads the policy of an encoded map, without verifying its signature. It has the collections of
 * every kind and state. One with the map's default number of replicas gets `replicas` 0, so that it
 * follows the default of another cluster. Returns 0 or an error of kho_map_decode(). */
int policy_from_map(const void *bytes, size_t len, struct kho_policy *ret_policy);
/* Returns the policy of the client's map. */
struct kho_policy policy_of_cluster(const struct connection *connection);
void policy_fini(struct kho_policy *policy);

static inline bool collection_in_use(const struct kho_collection_info *collection)
{
    return collection->state == KHO_COLLECTION_LIVE || collection->state == KHO_COLLECTION_MIRRORED;
}

/* Returns the collection with this name, or NULL. */
struct kho_collection_info *policy_collection(const struct kho_policy *policy, const char *name);
/* The next three functions accept any data set of the same line (family.h).
 * This one returns any collection of the data set, but a ledger only if there is no other, or NULL.
 */
const struct kho_collection_info *policy_member(const struct kho_policy *policy, uint64_t dataset);
/* Returns the ordinary collection of a data set that is LIVE or MIRRORED, or NULL. */
const struct kho_collection_info *policy_current(const struct kho_policy *policy, uint64_t dataset);
/* Returns the data set's newest ordinary collection in the trash, or NULL. */
const struct kho_collection_info *policy_trashed(const struct kho_policy *policy, uint64_t dataset);
/* Returns the grant on a collection that has the service and the purpose of `model`, or NULL. */
struct kho_grant *policy_grant(const struct kho_policy *policy, const char *name,
                               const struct kho_grant *model);
/* Returns true if replacing the grant `before` by `after` takes a right away, or ends it sooner.
 * NULL stands for no grant. */
bool policy_grant_narrows(const struct kho_grant *before, const struct kho_grant *after);
/* Narrows a grant to what `bound` allows, which may be NULL. Returns true if a right remains. */
bool policy_grant_restrict(struct kho_grant *grant, const struct kho_grant *bound);
/* Appends a copy of a collection, and returns the copy. */
struct kho_collection_info *policy_add_collection(struct kho_policy *policy,
                                                  const struct kho_collection_info *collection);
/* Appends the grants on the collection `from_name` of another policy, as grants on `name`. */
void policy_copy_grants(struct kho_policy *policy, const char *name, const struct kho_policy *from,
                        const char *from_name);
/* Removes all but the collections, which is what an insecure cluster can take. */
void policy_remove_security(struct kho_policy *policy);

/* Returns the revocation of a key, or NULL. */
struct kho_revocation *policy_revocation(const struct kho_policy *policy,
                                         const uint8_t fingerprint[KHO_FINGERPRINT_SIZE]);
/* Adds revocations. If a key is already revoked, the later end counts. */
void policy_add_revocations(struct kho_policy *policy, const struct kho_revocation *revocations,
                            size_t count);

#endif
