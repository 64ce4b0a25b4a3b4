/* policy_edit.c: see policy_edit.h. */
#include "client/admin/security/policy_edit.h"

#include "client/lib/control/collection.h"

static int edit_grants(const struct kho_policy *policy, struct map_update_parts *draft)
{
    for (size_t i = 0; i < policy->grant_count; i++) {
        struct kho_grant grant = policy->grants[i].grant;
        grant.collection = 0;
        for (uint32_t c = 0; c < draft->parts.collection_count; c++)
            if (strcmp(draft->collections[c].name, policy->grants[i].collection) == 0)
                grant.collection = draft->collections[c].id;
        if (grant.collection == 0)
            return KHO_ENOCOLLECTION;
        map_grant_encode(&grant, draft->entries.grants + i * MAP_GRANT);
    }
    return 0;
}

int policy_edit(const struct map *map, const struct kho_policy *policy,
                struct map_update_parts *draft)
{
    struct map_security *s = &draft->parts.security;

    /* An insecure cluster accepts the collections of a policy, but no access rules. */
    if (s->level == KHO_SECURITY_OFF && policy_edit_entries(policy) > 0)
        return KHO_EUNSIGNED;
    if (policy_edit_entries(policy) > UINT16_MAX || policy->auditor_count > KHO_AUDITORS_MAX)
        return KHO_ETOOLARGE;

    /* The collections come first, so that the grants can find their ids. */
    for (size_t i = 0; i < policy->collection_count; i++) {
        int rc = collection_create_or_set(map, &policy->collections[i], draft);
        if (rc != 0)
            return rc;
    }

    /* The policy's limits, auditors, revocations and grants overwrite those of the map, so any that
     * it lacks are removed. */
    for (size_t i = 0; i < policy->limit_count; i++)
        map_limit_encode(&policy->limits[i], draft->entries.limits + i * MAP_LIMIT);
    for (size_t i = 0; i < policy->auditor_count; i++) {
        uint8_t *entry = memset(draft->entries.auditors + i * MAP_AUDITOR, 0, MAP_AUDITOR);
        map_put_text(entry, policy->auditors[i].name, MAP_AUDITOR);
    }
    for (size_t i = 0; i < policy->revocation_count; i++)
        map_revocation_encode(&policy->revocations[i],
                              draft->entries.revocations + i * MAP_REVOCATION);

    s->grant_count = (uint16_t)policy->grant_count;
    s->limit_count = (uint16_t)policy->limit_count;
    s->auditor_count = (uint16_t)policy->auditor_count;
    s->revocation_count = (uint16_t)policy->revocation_count;
    return edit_grants(policy, draft);
}
