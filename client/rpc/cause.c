/* cause.c: explains the state of sessions (cause.h). It changes nothing and cannot fail. */
#include "client/rpc/cause.h"

#include <base/address.h>
#include <proto/map_signature.h>

int session_down_cause(const struct session *session)
{
    if (session->error != 0)
        return session->error;
    return session->connect_op.attempt_ns == UINT64_MAX ? KHO_ERESOLVER : -ETIMEDOUT;
}

int session_cause(const struct client *client, const struct session *session)
{
    if (!session_serving(session))
        return session_down_cause(session);
    if (session->epoch_refused_since_ns == 0)
        return 0;
    return session->epoch > client->map.epoch ? KHO_EEPOCHOLD : KHO_EBEHIND;
}

int endpoint_unavailable_cause(const struct client *client, const struct endpoint *endpoint)
{
    int cause = 0;
    for (uint32_t shard = 0; shard < endpoint->shards && cause == 0; shard++) {
        const struct session *session = endpoint->sessions[shard];
        if (session != NULL && session->unavailable)
            cause = session_cause(client, session);
    }
    return cause;
}

bool endpoint_connected(const struct endpoint *endpoint)
{
    for (uint32_t shard = 0; shard < endpoint->shards; shard++)
        if (endpoint->sessions[shard] != NULL && session_serving(endpoint->sessions[shard]))
            return true;
    return false;
}

const char *cause_sentence(int cause)
{
    if (cause == -ETIMEDOUT)
        return "no response";
    if (cause == KHO_EDAMAGED) /* the usual description speaks of all replicas */
        return "a replica is damaged; run 'kho repair'";
    const char *sentence =
        cause < 0 && cause > -1000 ? strerrordesc_np(-cause) : kho_error_sentence(cause);
    return sentence != NULL ? sentence : "unknown error";
}

const char *endpoint_format(const struct endpoint *endpoint, struct endpoint_text *ret)
{
    struct address_text address;
    address_format(endpoint->address, endpoint->port, &address);
    if (endpoint->seed)
        snprintf(ret->text, sizeof ret->text, "seed %s", address.text);
    else
        snprintf(ret->text, sizeof ret->text, "node %s at %s", endpoint->name, address.text);
    return ret->text;
}

/* --- Refusals --------------------------------------------------------------------------------- */

bool cause_is_own_certificate(int cause)
{
    return cause == KHO_ECERTEXPIRED || cause == KHO_ECERTISSUER || cause == KHO_ECERTNAME ||
           cause == KHO_ECERTREVOKED;
}

bool cause_is_refusal(int cause)
{
    return cause_is_own_certificate(cause) || cause == KHO_ENODEEXPIRED ||
           cause == KHO_ENODEISSUER || cause == KHO_ENODENAME || cause == KHO_EPLAINTEXT ||
           cause == KHO_ENOTLS || cause == KHO_EUNSIGNED;
}

int session_refusal(const struct session *session)
{
    return session->unreachable && cause_is_refusal(session->error) ? session->error : 0;
}

int seeds_refusal(const struct client *client)
{
    int refusal = 0;
    for (uint32_t i = 0; i < client->seed_count && refusal == 0; i++)
        refusal = session_refusal(client->seeds[i]->sessions[0]);
    return routing_seeds_unusable(client) ? refusal : 0;
}

int nodes_refusal(const struct client *client)
{
    const struct map *map = &client->map;
    uint32_t refused = 0;
    int first = 0;
    for (uint32_t i = 0; i < client->endpoint_count; i++) {
        const struct endpoint *endpoint = client->endpoints[i];
        int refusal = 0;
        for (uint32_t shard = 0; shard < endpoint->shards && refusal == 0; shard++)
            if (endpoint->sessions[shard] != NULL)
                refusal = session_refusal(endpoint->sessions[shard]);
        refused += refusal != 0;
        first = first != 0 ? first : refusal;
    }
    return refused + kho_max(map->read_quorum, map->write_quorum) > map->replicas ? first : 0;
}

/* --- Denials ---------------------------------------------------------------------------------- */

bool denial_certain(const struct client *client, enum client_verb verb)
{
    if (client->crypto == NULL || client->map.security.level != KHO_SECURITY_ENFORCED)
        return false;
    uint8_t role = client->crypto->self.role;
    if (verb == CLIENT_REPAIR || verb == CLIENT_VERIFY_DEEP)
        return role != KHO_ROLE_ADMIN;
    return role == KHO_ROLE_SERVICE && (verb == CLIENT_STATUS || verb == CLIENT_HEALTH);
}

/* Returns the latest time that a node has reported, because nodes decide when a grant ends. */
static uint64_t latest_node_time_s(const struct client *client)
{
    uint64_t wall_ms = 0;
    QUEUE_FOREACH (link, &client->sessions) {
        wall_ms = kho_max(wall_ms, KHO_CONTAINER_OF(link, struct session, link)->wall_ms);
    }
    return wall_ms / 1000;
}

/* Writes why the service's grants do not give it one of `rights`, if a grant has expired or has
 * another purpose. Otherwise it writes nothing. */
static void grants_explain(const struct client *client, uint32_t collection, uint32_t rights,
                           char *to, size_t size)
{
    const struct map_security *security = &client->map.security;
    uint64_t time_s = latest_node_time_s(client);
    to[0] = '\0';
    for (uint32_t i = 0; i < security->grant_count; i++) {
        struct kho_grant grant;
        map_grant(security, i, &grant);
        if (grant.collection != collection || (grant.rights & rights) == 0 ||
            strcmp(grant.service, client->crypto->self.name) != 0)
            continue;
        bool applies = client->purpose[0] == '\0' || strcmp(grant.purpose, client->purpose) == 0;
        if (applies && grant.until_s <= time_s) {
            snprintf(to, size, ": its grant for the purpose '%s' has expired", grant.purpose);
            return;
        }
        if (!applies && grant.until_s > time_s)
            snprintf(to, size, ": its grant is for the purpose '%s'", grant.purpose);
    }
}

void denial_describe(const struct client *client, enum client_verb verb, uint32_t collection_id,
                     char ret_text[CLIENT_DENIAL_SIZE])
{
    static const struct {
        const char *name;
        uint32_t sufficient;
    } rights[CLIENT_SCAN + 1] = {
        [CLIENT_PUT] = {"write", KHO_RIGHT_WRITE},
        [CLIENT_DEL] = {"write", KHO_RIGHT_WRITE | KHO_RIGHT_ERASE},
        [CLIENT_APPEND] = {"write", KHO_RIGHT_WRITE},
        [CLIENT_GET] = {"read", KHO_RIGHTS_ALL & ~KHO_RIGHT_ERASE},
        [CLIENT_STAT] = {"read", KHO_RIGHTS_ALL},
        [CLIENT_LIST] = {"list", KHO_RIGHT_LIST},
        [CLIENT_FEED] = {"list", KHO_RIGHT_LIST},
        [CLIENT_SCAN] = {"list", KHO_RIGHT_LIST},
    };
    const struct principal *self = client->crypto != NULL ? &client->crypto->self : NULL;
    char who[64] = "a client without a certificate", purpose[80] = "", reason[128] = "";
    if (self != NULL)
        snprintf(who, sizeof who, "%s '%s'", kho_role_name(self->role), self->name);
    if (verb == CLIENT_VERIFY_VALUES) {
        snprintf(ret_text, CLIENT_DENIAL_SIZE,
                 "%s lacks the right 'list' on a collection to verify", who);
        return;
    }
    if (verb > CLIENT_SCAN) {
        bool observes = verb == CLIENT_STATUS || verb == CLIENT_HEALTH || verb == CLIENT_DIGESTS ||
                        verb == CLIENT_VERIFY || verb == CLIENT_REBALANCE_STATUS ||
                        verb == CLIENT_PRINCIPALS;
        bool is_service = self != NULL && self->role == KHO_ROLE_SERVICE;
        if (client->map.security.level == KHO_SECURITY_OFF ||
            (self != NULL && self->role == KHO_ROLE_ADMIN))
            snprintf(ret_text, CLIENT_DENIAL_SIZE, "%s was denied by the map authority", who);
        else
            snprintf(ret_text, CLIENT_DENIAL_SIZE, "%s lacks the role %s", who,
                     observes && is_service ? "admin, monitor or auditor" : "admin");
        return;
    }
    struct map_collection collection = {.name = "?"};
    int index = map_collection_by_id(&client->map, collection_id);
    if (index >= 0)
        map_collection(&client->map, (uint32_t)index, &collection);
    if (client->purpose[0] != '\0')
        snprintf(purpose, sizeof purpose, " for the purpose '%s'", client->purpose);
    if (self != NULL && self->role == KHO_ROLE_SERVICE)
        grants_explain(client, collection_id, rights[verb].sufficient, reason, sizeof reason);
    snprintf(ret_text, CLIENT_DENIAL_SIZE, "%s lacks the right '%s' on the collection '%s'%s%s",
             who, rights[verb].name, collection.name, purpose, reason);
}
