/* cause.c: explains the state of sessions (cause.h). It changes nothing and cannot fail. */
#include "client/rpc/cause.h"

#include <base/address.h>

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
