/* policy.c: commits a change of the map's security section, and explains a refusal (policy.h). */
#include "client/tools/ops/policy/policy.h"

#include <errno.h>
#include <string.h>

#include <internal/base/base.h>

#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/cluster/trash.h"

const struct policy_right policy_rights[] = {{"read", KHO_RIGHT_READ},
                                             {"group", KHO_RIGHT_GROUP},
                                             {"list", KHO_RIGHT_LIST},
                                             {"write", KHO_RIGHT_WRITE},
                                             {"erase", KHO_RIGHT_ERASE}};

bool policy_parse_rights(const char *text, uint32_t *ret_rights)
{
    uint32_t all = 0;
    const char *at = text;
    do {
        size_t len = strcspn(at, ","), i = 0;
        while (i < POLICY_RIGHTS && (strlen(policy_rights[i].name) != len ||
                                     strncmp(at, policy_rights[i].name, len) != 0))
            i++;
        if (i == POLICY_RIGHTS)
            return false;
        all |= policy_rights[i].right;
        at += len;
    } while (*at++ == ',');
    *ret_rights = all;
    return true;
}

const char *policy_rights_text(uint32_t granted, struct small_text *text)
{
    size_t len = 0;
    text->text[0] = '\0';
    for (size_t i = 0; i < POLICY_RIGHTS; i++)
        if ((granted & policy_rights[i].right) != 0)
            len += (size_t)snprintf(text->text + len, sizeof text->text - len, "%s%s",
                                    len > 0 ? "," : "", policy_rights[i].name);
    return text->text;
}

const char *policy_room_advice(bool rebalancing)
{
    if (rebalancing)
        return "the cluster map is full; let the rebalance finish, or remove unused grants with "
               "'kho grant rm'";
    return "the cluster map is full; remove unused grants with 'kho grant rm', or empty the trash";
}

struct kho_map policy_map(const struct connection *connection)
{
    struct kho_map map;
    bool has_map = topology_map(connection->client, &map);
    KHO_ASSERT(has_map);
    return map;
}

static const char *policy_strerror(const struct connection *connection,
                                   const struct kho_security_change *change, int status)
{
    struct kho_map map = policy_map(connection);
    bool is_signed = rules_counts(&map).level != KHO_SECURITY_OFF;
    switch (status) {
    case KHO_EDENIED:
        return "only an admin may do that; name an admin's certificate directory with --certs";
    case KHO_EUNSIGNED:
        return is_signed ? "the signer of the map has expired, and too few nodes confirm the map; "
                           "start the nodes, or inspect it with 'kho cluster map' and then run "
                           "'kho cluster sign --force'"
                         : POLICY_NOT_SECURED;
    case KHO_ETOOLARGE:
        if (change->action == KHO_SECURITY_ADD_AUDITOR &&
            kho_map_auditor_count(&map) == KHO_AUDITORS_MAX)
            return "the map already lists 8 auditors; remove one with 'kho auditor rm'";
        return policy_room_advice(map.partitions_rebalancing > 0);
    case -EPERM:
        return "an admin cannot revoke its own key; use another admin's certificate";
    default:
        return ops_strerror(status);
    }
}

int policy_commit(struct connection *connection, struct kho_security_change change,
                  bool *ret_changed, struct ops_error *error)
{
    static const char *const actions[] = {[KHO_SECURITY_SIGN] = "sign the map",
                                          [KHO_SECURITY_RENEW] = "sign the map",
                                          [KHO_SECURITY_GRANT] = "add the grant",
                                          [KHO_SECURITY_REMOVE_GRANT] = "remove the grant",
                                          [KHO_SECURITY_LIMIT] = "set the limit",
                                          [KHO_SECURITY_REVOKE] = "revoke the certificate",
                                          [KHO_SECURITY_ADD_AUDITOR] = "add the auditor",
                                          [KHO_SECURITY_REMOVE_AUDITOR] = "remove the auditor",
                                          [KHO_SECURITY_DESTROYED] =
                                              "declare the data directory destroyed",
                                          [KHO_SECURITY_POLICY] = "apply the policy"};
    struct waited_status waited = {.done = false};
    struct kho_map map = policy_map(connection);
    KHO_ASSERT(change.action < KHO_COUNT_OF(actions) && actions[change.action] != NULL);

    /* An insecure cluster has no auditors. Say so before the next check reports a missing one. */
    if (change.auditor[0] != '\0' && rules_counts(&map).level == KHO_SECURITY_OFF)
        return ops_fail(error, KHO_EUNSIGNED, "%s", POLICY_NOT_SECURED);

    /* After a failed refresh, the map may be outdated, and cannot show that the auditor is
     * absent. */
    if (change.action == KHO_SECURITY_REMOVE_AUDITOR && connection->refresh_error == 0 &&
        !rules_has_auditor(&map, change.auditor))
        return ops_fail(error, KHO_ENOTFOUND, "auditor %s is not listed; see 'kho auditor ls'",
                        change.auditor);

    int rc = kho_security_change(connection->client, &change, connection->deadline_ms,
                                 waited_status_cb, &waited);
    if (rc == 0)
        rc = connection_final_status(connection, connection_await(connection, rc, &waited));
    if (rc != 0)
        return ops_fail(error, rc, "cannot %s: %s", actions[change.action],
                        policy_strerror(connection, &change, rc));

    /* A change that has no effect commits no map, so the epoch stays. */
    *ret_changed = policy_map(connection).epoch != map.epoch;

    /* While the nodes' logs have room, a collector acknowledges nothing until it has recorded its
     * directory in this collection, which only an admin can create. If the creation fails here, the
     * next status or repair makes up for it. */
    bool lists_auditor = change.action == KHO_SECURITY_ADD_AUDITOR ||
                         (change.action == KHO_SECURITY_POLICY && change.policy->auditor_count > 0);
    if (lists_auditor && !connection_has_collection(connection, HEALTH_COLLECTION))
        (void)connection_create_collection(connection, HEALTH_COLLECTION);
    return 0;
}

/* Fails because there is no such grant, and lists those that may have been meant. */
static int no_grant(const struct kho_map *map, const struct kho_grant *wanted,
                    const char *collection, struct ops_error *error)
{
    bool any_purpose = wanted->purpose[0] == '\0';
    ops_fail(error, KHO_ENOTFOUND,
             "grant not found: %s has none on '%s'%s%s%s, so nothing was removed", wanted->service,
             collection, any_purpose ? "" : " for the purpose '", wanted->purpose,
             any_purpose ? "" : "'");

    for (uint32_t i = 0; i < rules_counts(map).grant_count; i++) {
        struct kho_grant grant;
        struct kho_map_collection storage;
        kho_map_grant(map, i, &grant);
        if (grant.collection == wanted->collection || strcmp(grant.service, wanted->service) == 0)
            ops_detail(error, "%s has a grant on '%s' for the purpose '%s'", grant.service,
                       rules_collection_name(map, grant.collection, &storage), grant.purpose);
    }
    return KHO_ENOTFOUND;
}

int policy_commit_grant(struct connection *connection, struct kho_security_change *change,
                        const char *collection, bool *ret_changed, struct ops_error *error)
{
    struct kho_grant *grant = &change->grant;
    bool removes = change->action == KHO_SECURITY_REMOVE_GRANT;
    grant->collection = connection_collection_id(connection, collection);

    /* A service cannot create the collection of the CSV headers, so its first grant does. */
    if (grant->collection == 0 && !removes && strcmp(collection, LAYOUT_COLLECTION) == 0) {
        int rc = connection_create_collection(connection, collection);
        if (rc != 0)
            return ops_fail(error, rc, "cannot create %s: %s", collection, ops_strerror(rc));
        grant->collection = connection_collection_id(connection, collection);
    }

    /* A dropped collection keeps its grants in the trash, so a removal also looks there. */
    struct kho_map_collection dropped;
    if (grant->collection == 0 && removes && trash_find(connection, collection, &dropped))
        grant->collection = dropped.id;
    if (grant->collection == 0) {
        int status = connection_final_status(connection, KHO_ENOCOLLECTION);
        if (status == KHO_ENOCOLLECTION && strcmp(collection, HEALTH_COLLECTION) == 0)
            return ops_fail(error, status, "%s is missing; 'kho status' creates it", collection);
        return ops_fail(error, status, "%s: %s", collection, ops_strerror(status));
    }

    const struct kho_collection_info *named = connection_collection(connection, collection);
    if (named != NULL && named->kind == KHO_COLLECTION_LEDGER)
        return ops_fail(error, OPS_EUSAGE,
                        "%s is reserved for a ledger of erasures, which has no grants of its own; "
                        "grant 'list' or 'erase' on its collection instead",
                        collection);

    int rc = policy_commit(connection, *change, ret_changed, error);
    struct kho_map map = policy_map(connection);

    /* A removal that has changed nothing fails, so that a mistyped name is noticed. */
    return rc == 0 && removes && !*ret_changed ? no_grant(&map, grant, collection, error) : rc;
}
