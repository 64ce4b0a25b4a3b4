/* change.c: implements CLIENT_SECURITY_CHANGE, which edits the map's rules and features.
 *
 * The call waits for a map, then commits the edited map and pushes it to all nodes. signing.c signs
 * it, as it does for every other change. The call can fail like any map update (map_update.c), and
 * admin.h lists its own errors. */
#include "client/admin/security/change.h"

#include <internal/base/quantities.h>

#include "client/admin/security/policy_edit.h"
#include "client/lib/control/admin_call.h"
#include "client/lib/control/dataset.h"
#include "client/lib/map/name_draft.h"

#define SECURITY_POLL_NS (20 * MS_NS)

struct security {
    struct admin_call base;
    struct kho_security_change wanted;
    struct map_update change;
};

static struct security *security_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct security, base);
}

/* --- Editing the map -------------------------------------------------------------------------- */

/* Replaces the entry that has the same key as `entry`, or appends `entry`. Returns 0, or -EALREADY
 * if nothing changes. */
static int entries_put(uint8_t *entries, uint16_t *count, const uint8_t *entry, size_t size,
                       size_t key_size)
{
    uint8_t *at = entries, *end = entries + *count * size;
    while (at < end && memcmp(at, entry, key_size) != 0)
        at += size;
    if (at == end)
        ++*count;
    else if (memcmp(at, entry, size) == 0)
        return -EALREADY;
    memcpy(at, entry, size);
    return 0;
}

static void entries_remove(uint8_t *entries, uint16_t *count, uint32_t index, size_t size)
{
    --*count;
    memmove(entries + index * size, entries + (index + 1) * size, (*count - index) * size);
}

/* Removes the entry that starts with `key`. Returns 0, or -EALREADY if there is none. */
static int entries_delete(uint8_t *entries, uint16_t *count, const uint8_t *key, size_t size,
                          size_t key_size)
{
    for (uint32_t i = 0; i < *count; i++)
        if (memcmp(entries + i * size, key, key_size) == 0) {
            entries_remove(entries, count, i, size);
            return 0;
        }
    return -EALREADY;
}

/* Writes the key id of each serving node into the new map, provided that the node can store a
 * signed map and has a certificate for its name. Returns 0 or -ENOMEM. */
static int security_record_keys(struct client *client, struct map_update_parts *parts,
                                struct kho_now now)
{
    for (uint32_t i = 0; i < client->map.node_count; i++) {
        const struct session *session = routing_session(client, i, 0, now);
        if (session == NULL)
            return -ENOMEM;
        if (session_serving(session) && signing_check_node(&session->hello) == 0 &&
            strcmp(session->connect_op.peer.name, parts->nodes[i].name) == 0)
            parts->nodes[i].key_id = session->hello.key_id;
    }
    return 0;
}

/* Removes the matching grants from the collection's predecessors in the trash, so that they cannot
 * come back. Removes them from the collection itself too if `own` is set. Returns 0, or -EALREADY
 * if there is none. */
static int security_remove_grant(const struct map *map, const struct kho_grant *wanted, bool own,
                                 struct map_update_parts *parts)
{
    struct map_security *s = &parts->parts.security;
    int status = -EALREADY;
    for (uint32_t i = s->grant_count; i-- > 0;) {
        struct kho_grant grant;
        map_grant(s, i, &grant);
        bool covered = (own && grant.collection == wanted->collection) ||
                       dataset_is_predecessor(map, grant.collection, wanted->collection);
        if (!covered || strcmp(grant.service, wanted->service) != 0 ||
            (wanted->purpose[0] != '\0' && strcmp(grant.purpose, wanted->purpose) != 0))
            continue;
        entries_remove(parts->entries.grants, &s->grant_count, i, MAP_GRANT);
        status = 0;
    }
    return status;
}

static int security_grant(const struct map *map, const struct kho_grant *grant,
                          struct map_update_parts *parts)
{
    uint8_t entry[MAP_GRANT];
    struct map_collection collection;
    if (!map_find_collection(map, grant->collection, &collection))
        return KHO_ENOCOLLECTION;
    if (collection.kind == KHO_COLLECTION_LEDGER)
        return -EPERM;
    map_grant_encode(grant, entry);
    /* The grant replaces one that is in the trash, which may have more rights. */
    int replaced = security_remove_grant(map, grant, false, parts);
    int status = entries_put(parts->entries.grants, &parts->parts.security.grant_count, entry,
                             sizeof entry, MAP_GRANT_KEY);
    return replaced == 0 ? 0 : status;
}

/* Ends an edit of the grants, and returns its status. */
static int after_grants(int status, struct map_update_parts *parts)
{
    if (status == 0)
        name_draft_note_withdrawals(parts);
    return status;
}

static int security_limit(const struct kho_limit *wanted, struct map_update_parts *parts)
{
    struct map_security *s = &parts->parts.security;
    uint8_t entry[MAP_LIMIT];
    map_limit_encode(wanted, entry);
    if (wanted->operations != 0 || wanted->bytes != 0)
        return entries_put(parts->entries.limits, &s->limit_count, entry, sizeof entry,
                           MAP_LIMIT_KEY);
    return entries_delete(parts->entries.limits, &s->limit_count, entry, sizeof entry,
                          MAP_LIMIT_KEY);
}

static int security_auditor(const char *name, bool listed, struct map_update_parts *parts)
{
    uint16_t *count = &parts->parts.security.auditor_count;
    uint8_t entry[MAP_AUDITOR] = {0};
    map_put_text(entry, name, sizeof entry);
    if (!listed)
        return entries_delete(parts->entries.auditors, count, entry, sizeof entry, sizeof entry);
    int status = entries_put(parts->entries.auditors, count, entry, sizeof entry, sizeof entry);
    return *count > KHO_AUDITORS_MAX ? KHO_ETOOLARGE : status;
}

static int security_revoke(const struct client *client, const struct kho_revocation *wanted,
                           struct map_update_parts *parts)
{
    struct map_security *s = &parts->parts.security;
    struct kho_revocation existing = {0};
    uint8_t entry[MAP_REVOCATION];
    if (memcmp(wanted->fingerprint, client->crypto->self.fingerprint, KHO_FINGERPRINT_SIZE) == 0)
        return -EPERM;
    int index = map_revocation_find(s, wanted->fingerprint);
    if (index >= 0)
        map_revocation(s, (uint32_t)index, &existing);
    if (existing.until_s >= wanted->until_s)
        return -EALREADY;
    map_revocation_encode(wanted, entry);
    return entries_put(parts->entries.revocations, &s->revocation_count, entry, sizeof entry,
                       KHO_FINGERPRINT_SIZE);
}

static int security_edit(struct client *client, struct map_update *change,
                         struct map_update_parts *parts)
{
    const struct kho_security_change *wanted = &security_of(change->owner)->wanted;
    struct map_security *s = &parts->parts.security;

    /* An insecure cluster has no access rules, but a policy can also set its collections. */
    if (s->level == KHO_SECURITY_OFF && wanted->action != KHO_SECURITY_POLICY)
        return KHO_EUNSIGNED;

    switch (wanted->action) {
    case KHO_SECURITY_POLICY:
        /* A policy replaces all rules, so it would undo any change made since it was planned. */
        if (client->map.hash != wanted->map_hash)
            return KHO_ECHANGED;
        return after_grants(policy_edit(&client->map, wanted->policy, parts), parts);
    case KHO_SECURITY_SIGN:
        return security_record_keys(client, parts, change->now);
    case KHO_SECURITY_RENEW:
        /* Nothing needs editing, because every update signs the map again. */
        return 0;
    case KHO_SECURITY_GRANT:
        return after_grants(security_grant(&client->map, &wanted->grant, parts), parts);
    case KHO_SECURITY_REMOVE_GRANT:
        return after_grants(security_remove_grant(&client->map, &wanted->grant, true, parts),
                            parts);
    case KHO_SECURITY_LIMIT:
        return security_limit(&wanted->limit, parts);
    case KHO_SECURITY_REVOKE:
        return security_revoke(client, &wanted->revocation, parts);
    case KHO_SECURITY_ADD_AUDITOR:
    case KHO_SECURITY_REMOVE_AUDITOR:
        return security_auditor(wanted->auditor, wanted->action == KHO_SECURITY_ADD_AUDITOR, parts);
    case KHO_SECURITY_DESTROYED:
        return entries_delete(parts->entries.lost, &s->lost_count, wanted->incarnation, MAP_LOST,
                              sizeof wanted->incarnation);
    }
    return -EINVAL;
}

/* --- The call --------------------------------------------------------------------------------- */

static void security_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct security *security = security_of(base);

    /* The repair daemon asks for a renewal after each health check, so one that is not due sends
     * nothing. A client that is no admin goes on, and is denied. */
    if (security->wanted.action == KHO_SECURITY_RENEW &&
        (!map_is_signed(&client->map) ||
         (signing_is_admin(client) && !signing_renewal_due(client, now)))) {
        admin_call_end(client, base, -EALREADY, now);
        return;
    }

    admin_call_prepare_change(base, &security->change, security_edit, admin_call_end_with_change);

    /* `force` skips the check that a majority holds a map whose signer has expired (R10.5). */
    security->change.unconfirmed = security->wanted.force != 0;

    /* A policy's plan has already checked the space that the map reserves for revocations and
     * rebalances, so the update checks only the total size. Unlike the other actions, a policy may
     * add many entries, for which the draft needs room. */
    security->change.is_policy = security->wanted.action == KHO_SECURITY_POLICY;
    if (security->change.is_policy)
        security->change.entries_added_max = policy_edit_entries(security->wanted.policy);

    int rc = map_update_start(client, &security->change, now);

    /* The call polls while a node that the edit needs is not connected, and reports that cause at
     * its deadline. */
    base->deadline_status = rc == KHO_EUNAVAILABLE ? rc : 0;
    if (rc == KHO_EUNAVAILABLE)
        admin_call_retry(client, base, now.mono_ns + SECURITY_POLL_NS);
    else if (rc != 0)
        admin_call_end(client, base, rc, now);
}

static void security_stop(struct client *client, struct admin_call *base)
{
    map_update_stop(client, &security_of(base)->change);
}

static const struct admin_kind security_kind = {
    .start = security_start,
    .stop = security_stop,
};

static bool security_change_valid(const struct kho_security_change *change)
{
    const struct kho_grant *grant = &change->grant;
    if (change->reserved != 0 || (change->force != 0 && change->action != KHO_SECURITY_SIGN))
        return false;
    switch (change->action) {
    case KHO_SECURITY_GRANT:
        return kho_principal_name_valid(grant->service) && kho_purpose_valid(grant->purpose) &&
               grant->rights != 0 && (grant->rights & ~KHO_RIGHTS_ALL) == 0 && grant->until_s != 0;
    case KHO_SECURITY_REMOVE_GRANT:
        /* An empty purpose selects the grants of all purposes. */
        return kho_principal_name_valid(grant->service) &&
               (grant->purpose[0] == '\0' || kho_purpose_valid(grant->purpose));
    case KHO_SECURITY_LIMIT:
        return kho_principal_name_valid(change->limit.service);
    case KHO_SECURITY_REVOKE:
        return change->revocation.until_s != 0;
    case KHO_SECURITY_ADD_AUDITOR:
    case KHO_SECURITY_REMOVE_AUDITOR:
        return kho_principal_name_valid(change->auditor);
    case KHO_SECURITY_POLICY:
        return change->policy != NULL;
    case KHO_SECURITY_SIGN:
    case KHO_SECURITY_RENEW:
    case KHO_SECURITY_DESTROYED:
        return true;
    }
    return false;
}

int client_security_change(struct client *client, const struct kho_security_change *change,
                           uint32_t deadline_ms, void *context, struct kho_now now,
                           kho_call_id *ret_call)
{
    if (!security_change_valid(change))
        return -EINVAL;
    struct security *security = client_allocate_zeroed(client, sizeof *security);
    if (security == NULL)
        return -ENOMEM;
    security->wanted = *change;
    return admin_call_submit(client, &security->base, &security_kind, CLIENT_SECURITY_CHANGE,
                             deadline_ms, context, now, ret_call);
}
