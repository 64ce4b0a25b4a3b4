/* locate.c: owns CLIENT_LOCATE, which fills the client's list of relocated nodes (relocation.h).
 *
 * The call connects once to each address in the map and to each address that the caller gives. A
 * HELLO tells which incarnation of which cluster is there. A node is relocated if it is missing at
 * its address in the map and present at another. The client then installs its map again, so that
 * the node's sessions use the other address. A relocation only changes where this client connects:
 * every session still checks the incarnation, and the map stays as it is.
 *
 * If an address fails or stays silent, the call concludes that no node is there, and still
 * succeeds. The call fails only if it is cancelled or memory runs out. */

#include "client/lib/control/locate.h"

#include <internal/base/address.h>
#include <internal/base/quantities.h>

#include "client/lib/rpc/cause.h"
#include "client/lib/rpc/relocation.h"
#include "client/lib/rpc/routing.h"

#define LOCATE_POLL_NS (10 * MS_NS)
/* A connection attempt that has been pending for this long is reported as timed out. */
#define LOCATE_OVERDUE_NS (500 * MS_NS)

struct locate {
    struct call call;
    size_t count;
    struct endpoint *connections[];
};

/* --- Causes ----------------------------------------------------------------------------------- */

/* Returns the reason why a session of the endpoint has failed or is overdue, or 0 if there is no
 * such session. */
static int endpoint_error(const struct endpoint *endpoint, struct kho_now now)
{
    for (uint32_t shard = 0; shard < endpoint->shards; shard++) {
        const struct session *session = endpoint->sessions[shard];
        if (session == NULL || (session->state == SESSION_UP && !session->incarnation_mismatch))
            continue;
        bool pending = session->state == SESSION_CONNECTING || session->state == SESSION_HELLO;
        if (session->error != 0 ||
            (pending && now.mono_ns >= session->state_since_ns + LOCATE_OVERDUE_NS))
            return session_down_cause(session);
    }
    return 0;
}

static void copy_address(char to[KHO_ADDRESS_SIZE], const char *host, uint16_t port)
{
    struct address_text text;
    snprintf(to, KHO_ADDRESS_SIZE, "%s", address_format(host, port, &text));
}

size_t client_peer_errors(const struct client *client, struct kho_peer_error *ret_errors,
                          size_t capacity, struct kho_now now)
{
    bool seeds = !client_has_map(client);
    size_t count = 0;
    for (uint32_t i = 0; i < (seeds ? client->seed_count : client->endpoint_count); i++) {
        const struct endpoint *endpoint = seeds ? client->seeds[i] : client->endpoints[i];
        struct kho_peer_error error = {.kind = seeds ? KHO_PEER_SEED : KHO_PEER_NODE,
                                       .cause = endpoint_error(endpoint, now),
                                       .series = endpoint_series(endpoint)};
        copy_address(error.address, endpoint->address, endpoint->port);

        /* A node that responds at another address is still reported, with the error of its address
         * in the map. */
        if (!seeds) {
            struct map_node node;
            map_node(&client->map, i, &node);
            memcpy(error.name, node.name, sizeof error.name);
            const struct relocation *relocation = relocation_of(client, &node);
            if (relocation != NULL && error.cause == 0) {
                memcpy(error.found_at, error.address, sizeof error.found_at);
                copy_address(error.address, node.address, node.port);
                error.cause = relocation->cause;
            }
        }

        /* The errors beyond `capacity` are counted too, so the caller learns how many exist. */
        if (error.cause != 0 && count++ < capacity)
            ret_errors[count - 1] = error;
    }
    return count;
}

/* --- The call --------------------------------------------------------------------------------- */

static struct locate *locate_of(struct call *call)
{
    return KHO_CONTAINER_OF(call, struct locate, call);
}

static const struct endpoint *locate_endpoint_at(const struct locate *locate, const char *host,
                                                 uint16_t port)
{
    for (size_t i = 0; i < locate->count; i++)
        if (address_equal(locate->connections[i]->address, locate->connections[i]->port, host,
                          port))
            return locate->connections[i];
    return NULL;
}

static bool attempt_ended(const struct endpoint *adhoc)
{
    return adhoc->sessions[0]->hello_known || adhoc->sessions[0]->error != 0;
}

/* Returns 0 if `node` responded on this connection, and otherwise the reason why it did not. */
static int attempt_result(const struct client *client, const struct endpoint *adhoc,
                          const struct map_node *node)
{
    const struct session *session = adhoc->sessions[0];
    const struct wire_hello_node *hello = &session->hello;
    if (!session->hello_known)
        return session_down_cause(session);
    if (!kho_id_is_zero(&hello->cluster) && !kho_id_equal(&hello->cluster, &client->map.cluster))
        return KHO_ECLUSTER;
    if (!kho_id_equal(&hello->incarnation, &node->incarnation))
        return hello->status != 0 ? hello->status : KHO_EINCARNATION;
    /* Any node can claim an incarnation, so only the certificate proves who has responded. */
    bool named = client->crypto == NULL || strcmp(session->connect_op.peer.name, node->name) == 0;
    return named || KHO_MUTATION(located_any_name) ? 0 : KHO_ENODENAME;
}

/* Returns true if no pending connection attempt can change the result. */
static bool locate_complete(const struct client *client, const struct locate *locate)
{
    bool all_ended = true, all_present = true;
    for (size_t i = 0; i < locate->count; i++)
        all_ended &= attempt_ended(locate->connections[i]);
    for (uint32_t i = 0; !all_ended && all_present && i < client->map.node_count; i++) {
        struct map_node node;
        map_node(&client->map, i, &node);
        const struct endpoint *adhoc = locate_endpoint_at(locate, node.address, node.port);
        all_present = adhoc == NULL || attempt_result(client, adhoc, &node) == 0;
    }
    return all_ended || all_present;
}

/* Updates the client's list of relocated nodes for this node. It gets an entry if it responded at
 * another address and not at the one in the map. Returns 0 or -ENOMEM. */
static int locate_update_relocation(struct client *client, const struct locate *locate,
                                    const struct map_node *node)
{
    const struct endpoint *listed = locate_endpoint_at(locate, node->address, node->port);
    if (listed == NULL)
        return 0; /* The address was not tried, because the map changed during the call. */

    int cause = attempt_result(client, listed, node);
    relocation_forget(client, &node->incarnation);
    for (size_t i = 0; cause != 0 && i < locate->count; i++) {
        const struct endpoint *adhoc = locate->connections[i];
        if (attempt_result(client, adhoc, node) != 0)
            continue;

        struct relocation *r = client_allocate(client, sizeof *r);
        if (r == NULL)
            return -ENOMEM;
        *r = (struct relocation){.next = client->relocations,
                                 .incarnation = node->incarnation,
                                 .listed.port = node->port,
                                 .found.port = adhoc->port,
                                 .cause = cause};
        memcpy(r->listed.host, node->address, sizeof r->listed.host);
        memcpy(r->found.host, adhoc->address, sizeof r->found.host);
        client->relocations = r;
        break;
    }
    return 0;
}

static void locate_end(struct client *client, struct locate *locate, int status, struct kho_now now)
{
    while (locate->count > 0)
        routing_adhoc_close(client, locate->connections[--locate->count], now);
    call_end(client, &locate->call, status);
}

static void locate_timer(struct client *client, struct call *call, struct kho_now now)
{
    struct locate *locate = locate_of(call);
    if (now.mono_ns < call->deadline_ns && !locate_complete(client, locate)) {
        call_timer_set(client, call, kho_min(now.mono_ns + LOCATE_POLL_NS, call->deadline_ns));
        return;
    }

    int status = 0;
    bool changed = false;
    for (uint32_t i = 0; status == 0 && i < client->map.node_count; i++) {
        struct map_node node;
        map_node(&client->map, i, &node);
        status = locate_update_relocation(client, locate, &node);

        /* This yields the address that the client should use now, which may be a relocation. */
        relocation_read_node(client, &client->map, i, &node);
        changed |= !address_equal(node.address, node.port, client->endpoints[i]->address,
                                  client->endpoints[i]->port);
    }

    /* Adopting the same map again makes the sessions use the new addresses. */
    if (status == 0 && changed)
        status = routing_map_adopt(client, client->map.bytes, client->map.length, now);
    locate_end(client, locate, status < 0 ? status : 0, now);
}

static void locate_cancel(struct client *client, struct call *call, struct kho_now now)
{
    locate_end(client, locate_of(call), KHO_ECANCELED, now);
}

static const struct call_kind locate_kind = {
    .timer = locate_timer,
    .cancel = locate_cancel,
    /* If the call has not ended, its ad hoc connections are freed with the client. */
    .release = call_free,
};

/* Connects to an address, unless the call already has a connection to it. Returns false if memory
 * runs out. */
static bool locate_connect(struct client *client, struct locate *locate, const char *host,
                           uint16_t port, struct kho_now now)
{
    if (locate_endpoint_at(locate, host, port) != NULL)
        return true;
    struct endpoint *adhoc = routing_adhoc_open(client, host, port, now);
    if (adhoc != NULL)
        locate->connections[locate->count++] = adhoc;
    return adhoc != NULL;
}

int client_locate(struct client *client, const char *addresses, uint32_t deadline_ms, void *context,
                  struct kho_now now, kho_call_id *ret_call)
{
    char message[ADDRESS_MESSAGE_SIZE];
    if (addresses == NULL || !address_list_check(addresses, message, sizeof message))
        return -EINVAL;
    if (!client_has_map(client))
        return KHO_ENOMAP;

    size_t capacity = address_list_count(addresses) + client->map.node_count;
    struct locate *locate =
        client_allocate_zeroed(client, sizeof *locate + capacity * sizeof(struct endpoint *));
    if (locate == NULL)
        return -ENOMEM;

    int status = call_submit(client, &locate->call, &locate_kind, CLIENT_LOCATE, deadline_ms,
                             context, now, ret_call);
    if (status != 0)
        return status;

    bool ok = true;
    for (struct address_list list = {.rest = addresses}; ok && address_list_next(&list);) {
        struct address address;
        ok = address_parse(list.item, list.len, &address) == NULL &&
             locate_connect(client, locate, address.host, address.port, now);
    }

    /* The addresses in the map are tried too, because a node counts as relocated only if it is
     * missing there. */
    for (uint32_t i = 0; ok && i < client->map.node_count; i++) {
        struct map_node node;
        map_node(&client->map, i, &node);
        ok = locate_connect(client, locate, node.address, node.port, now);
    }

    /* The addresses were checked above, so only an allocation can have failed. */
    if (ok)
        call_timer_set(client, &locate->call, now.mono_ns);
    else
        locate_end(client, locate, -ENOMEM, now);
    return 0;
}
