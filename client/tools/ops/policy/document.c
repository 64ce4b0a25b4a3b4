/* document.c: see document.h. */
#include "client/tools/ops/policy/document.h"

#include <stdio.h>
#include <stdlib.h>

#include <internal/base/family.h>
#include <internal/proto/map_grants.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/identity/identity.h"

int policy_from_map(const void *bytes, size_t len, struct kho_policy *ret_policy)
{
    struct kho_policy policy = {0};
    struct map_collection collection;
    struct map map;
    int rc = map_decode(bytes, len, &map);
    if (rc != 0)
        return rc;

    for (uint32_t i = 0; i < map.collection_count; i++) {
        map_collection(&map, i, &collection);
        struct kho_collection_info info = map_collection_info(&collection, collection.name);

        /* In a policy, 0 stands for the cluster's replica count. */
        if (info.replicas == map.replicas)
            info.replicas = 0;
        policy_add_collection(&policy, &info);
    }

    const struct map_security *s = &map.security;
    for (uint32_t i = 0; i < s->grant_count; i++) {
        struct kho_policy_grant grant = {0};
        map_grant(s, i, &grant.grant);
        if (grant.grant.rights == 0 ||
            !map_find_collection(&map, grant.grant.collection, &collection))
            continue;
        memcpy(grant.collection, collection.name, sizeof grant.collection);
        *ARRAY_PUSH(policy.grants, policy.grant_count) = grant;
    }

    for (uint32_t i = 0; i < s->limit_count; i++)
        map_limit(s, i, ARRAY_PUSH(policy.limits, policy.limit_count));
    for (uint32_t i = 0; i < s->auditor_count; i++)
        map_auditor(s, i, ARRAY_PUSH(policy.auditors, policy.auditor_count)->name);
    for (uint32_t i = 0; i < s->revocation_count; i++)
        map_revocation(s, i, ARRAY_PUSH(policy.revocations, policy.revocation_count));

    *ret_policy = policy;
    return 0;
}

struct kho_policy policy_of_cluster(const struct connection *connection)
{
    struct kho_policy policy = {0};
    const void *bytes;
    size_t len;
    int rc = kho_map_export(connection->client, &bytes, &len);
    if (rc == 0)
        rc = policy_from_map(bytes, len, &policy);
    KHO_ASSERT(rc == 0);
    return policy;
}

void policy_fini(struct kho_policy *policy)
{
    for (size_t i = 0; i < policy->collection_count; i++)
        free((char *)policy->collections[i].name);
    free(policy->collections);
    free(policy->grants);
    free(policy->limits);
    free(policy->auditors);
    free(policy->revocations);
    *policy = (struct kho_policy){0};
}

struct kho_collection_info *policy_collection(const struct kho_policy *policy, const char *name)
{
    for (size_t i = 0; i < policy->collection_count; i++)
        if (strcmp(policy->collections[i].name, name) == 0)
            return &policy->collections[i];
    return NULL;
}

const struct kho_collection_info *policy_member(const struct kho_policy *policy, uint64_t dataset)
{
    const struct kho_collection_info *found = NULL;
    for (size_t i = 0; i < policy->collection_count; i++) {
        const struct kho_collection_info *one = &policy->collections[i];
        if (family_same_line(one->dataset, dataset) && (found == NULL || one->kind < found->kind))
            found = one;
    }
    return found;
}

const struct kho_collection_info *policy_current(const struct kho_policy *policy, uint64_t dataset)
{
    const struct kho_collection_info *member = policy_member(policy, dataset);
    if (member == NULL)
        return NULL;
    return identity_current(policy->collections, policy->collection_count, member->dataset);
}

const struct kho_collection_info *policy_trashed(const struct kho_policy *policy, uint64_t dataset)
{
    for (size_t i = policy->collection_count; i-- > 0;) {
        const struct kho_collection_info *one = &policy->collections[i];
        if (family_same_line(one->dataset, dataset) && one->kind == KHO_COLLECTION_ORDINARY &&
            one->state == KHO_COLLECTION_TRASHED)
            return one;
    }
    return NULL;
}

struct kho_grant *policy_grant(const struct kho_policy *policy, const char *name,
                               const struct kho_grant *model)
{
    for (size_t i = 0; i < policy->grant_count; i++) {
        struct kho_grant *grant = &policy->grants[i].grant;
        if (strcmp(policy->grants[i].collection, name) == 0 &&
            strcmp(grant->service, model->service) == 0 &&
            strcmp(grant->purpose, model->purpose) == 0)
            return grant;
    }
    return NULL;
}

bool policy_grant_narrows(const struct kho_grant *before, const struct kho_grant *after)
{
    if (before == NULL || after == NULL)
        return before != NULL && before->rights != 0;
    return (before->rights & ~kho_rights_implied(after->rights)) != 0 ||
           after->until_s < before->until_s;
}

bool policy_grant_restrict(struct kho_grant *grant, const struct kho_grant *bound)
{
    bound = bound != NULL ? bound : &(struct kho_grant){.rights = 0};
    uint32_t common = kho_rights_implied(grant->rights) & kho_rights_implied(bound->rights);
    grant->rights = common & (grant->rights | bound->rights);
    grant->rights |=
        common & ~kho_rights_implied(grant->rights); /* 'list' and 'write' share 'read' */
    grant->until_s = kho_min(grant->until_s, bound->until_s);
    return grant->rights != 0;
}

struct kho_collection_info *policy_add_collection(struct kho_policy *policy,
                                                  const struct kho_collection_info *collection)
{
    struct kho_collection_info copy = *collection;
    copy.name = ops_format("%s", collection->name);
    *ARRAY_PUSH(policy->collections, policy->collection_count) = copy;
    return &policy->collections[policy->collection_count - 1];
}

void policy_copy_grants(struct kho_policy *policy, const char *name, const struct kho_policy *from,
                        const char *from_name)
{
    for (size_t i = 0; i < from->grant_count; i++) {
        if (strcmp(from->grants[i].collection, from_name) != 0)
            continue;
        struct kho_policy_grant *grant = ARRAY_PUSH(policy->grants, policy->grant_count);
        grant->grant = from->grants[i].grant;
        snprintf(grant->collection, sizeof grant->collection, "%s", name);
    }
}

void policy_remove_security(struct kho_policy *policy)
{
    policy->grant_count = policy->limit_count = 0;
    policy->auditor_count = policy->revocation_count = 0;
}

struct kho_revocation *policy_revocation(const struct kho_policy *policy,
                                         const uint8_t fingerprint[KHO_FINGERPRINT_SIZE])
{
    for (size_t i = 0; i < policy->revocation_count; i++)
        if (memcmp(policy->revocations[i].fingerprint, fingerprint, KHO_FINGERPRINT_SIZE) == 0)
            return &policy->revocations[i];
    return NULL;
}

void policy_add_revocations(struct kho_policy *policy, const struct kho_revocation *revocations,
                            size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct kho_revocation *known = policy_revocation(policy, revocations[i].fingerprint);
        if (known == NULL)
            *ARRAY_PUSH(policy->revocations, policy->revocation_count) = revocations[i];
        else
            known->until_s = kho_max(known->until_s, revocations[i].until_s);
    }
}
