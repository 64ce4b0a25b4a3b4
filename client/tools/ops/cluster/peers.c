/* peers.c: see peers.h. */
#include "client/tools/ops/cluster/peers.h"

#include <errno.h>

#include <internal/base/address.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/topology.h"

enum { LOCATE_MS = 2000, LINES_MAX = 16 };

struct peers peers_get(struct kho *client)
{
    size_t count = kho_peer_errors(client, NULL, 0);
    struct peers peers = {.errors = abort_if_null(calloc(count + 1, sizeof *peers.errors))};
    peers.count = kho_peer_errors(client, peers.errors, count);
    peers.count = kho_min(peers.count, count);
    return peers;
}

const struct kho_peer_error *peers_find(const struct peers *peers, const char *name)
{
    for (size_t i = 0; i < peers->count; i++)
        if (strcmp(peers->errors[i].name, name) == 0)
            return &peers->errors[i];
    return NULL;
}

const char *peers_describe_error(int cause)
{
    switch (cause) {
    case -ECONNREFUSED:
        return "connection refused; nothing listens at this address";
    case -ETIMEDOUT:
        return "timed out; the program there is overloaded, stopped or speaks another protocol, or "
               "packets do not reach its machine (check the firewall)";
    case -EMFILE:
        return "this process has too many open files; raise its limit with 'ulimit -n'";
    case -ENFILE:
        return "this machine has too many open files; raise fs.file-max";
    case -EADDRNOTAVAIL:
    case -EAFNOSUPPORT:
        return "this machine has no local address of that IP version, or no free port";
    default:
        return kho_strerror(cause);
    }
}

const char *peers_describe(int cause, uint16_t series, struct mismatch_text *text)
{
    return cause_is_release(cause) ? release_mismatch(series, text) : peers_describe_error(cause);
}

const char *peers_strerror(const struct kho *client, int status)
{
    const char *mismatch = cause_is_release(status) ? kho_mismatch(client) : NULL;
    return mismatch != NULL ? mismatch : ops_strerror(status);
}

/* Returns the remedy for a node that responds but is refused, or NULL for any other peer. */
static const char *refused_remedy(const struct kho_peer_error *peer, struct remedy_text *text)
{
    if (peer->kind == KHO_PEER_NODE && cause_is_release(peer->cause)) {
        snprintf(text->text, sizeof text->text, "node %s cannot be used: %s", peer->name,
                 release_mismatch(peer->series, &(struct mismatch_text){0}));
        return text->text;
    }
    if (peer->kind != KHO_PEER_NODE || peer->cause != KHO_EINCARNATION)
        return NULL;
    snprintf(text->text, sizeof text->text,
             "if node %s was reinitialised, run 'kho node readmit %s%s' and then 'kho repair'",
             peer->name, shell_dashes(peer->name), peer->name);
    return text->text;
}

const char *peers_remedy(struct kho *client, const char *otherwise, struct remedy_text *text)
{
    struct peers peers = peers_get(client);
    const char *remedy = NULL;
    for (size_t i = 0; i < peers.count && remedy == NULL; i++)
        remedy = refused_remedy(&peers.errors[i], text);
    free(peers.errors);
    return remedy != NULL ? remedy : otherwise;
}

void peers_explain_moved(const struct peers *peers, struct ops_error *error)
{
    size_t moved = 0;
    for (size_t i = 0; i < peers->count; i++) {
        const struct kho_peer_error *peer = &peers->errors[i];
        if (peer->found_at[0] != '\0' && moved++ < LINES_MAX)
            ops_detail(error,
                       "node %s is not at %s but at %s; if it has moved, run 'kho node set-address "
                       "%s%s %s'",
                       peer->name, peer->address, peer->found_at, shell_dashes(peer->name),
                       peer->name, peer->found_at);
    }

    if (moved > 0)
        ops_detail(error, "behind NAT or a tunnel, change no address: that cuts off other clients");
    if (moved > 1)
        ops_detail(error,
                   "'kho node set-address --all' records the new addresses of these %zu nodes",
                   moved);
}

void peers_explain(const struct peers *failed, const struct peers *located, struct ops_error *error)
{
    size_t lines = 0;
    for (size_t i = 0; i < failed->count; i++) {
        const struct kho_peer_error *peer = &failed->errors[i];
        const struct kho_peer_error *found =
            peer->kind == KHO_PEER_NODE ? peers_find(located, peer->name) : NULL;

        /* peers_explain_moved() describes the nodes that were found at another address. */
        if ((found != NULL && found->found_at[0] != '\0') || lines++ >= LINES_MAX)
            continue;

        struct remedy_text remedy;
        struct mismatch_text mismatch;
        if (peer->cause == KHO_EINCARNATION && refused_remedy(peer, &remedy) != NULL)
            ops_detail(
                error,
                "node %s (%s): its data directory is not the one that the cluster map names; %s",
                peer->name, peer->address, remedy.text);
        else if (peer->kind == KHO_PEER_NODE)
            ops_detail(error, "node %s (%s): %s", peer->name, peer->address,
                       peers_describe(peer->cause, peer->series, &mismatch));
        else if (peer->reason[0] != '\0')
            ops_detail(error, "etcd member %s says: %s", peer->address, peer->reason);
        else
            ops_detail(error, "%s %s: %s", peer->kind == KHO_PEER_SEED ? "seed" : "etcd member",
                       peer->address, peers_describe(peer->cause, peer->series, &mismatch));
    }

    if (lines > LINES_MAX)
        ops_detail(error, "%zu more addresses cannot be reached", lines - LINES_MAX);
    peers_explain_moved(located, error);
}

void peers_locate(struct connection *connection, const char *address)
{
    struct waited_status waited = {.done = false};
    /* The address that the user named comes first, because the first match wins. */
    char *list = ops_format("%s %s", address != NULL ? address : "", connection->cluster);
    /* If this fails, the caller continues with the addresses in the map and gets their errors. */
    int rc = kho_locate(connection->client, list, kho_min(connection->deadline_ms, LOCATE_MS),
                        waited_status_cb, &waited);
    (void)connection_await(connection, rc, &waited);
    connection->located = true;
    free(list);
}

/* Returns true if a node is unreachable, peers_locate() has not run, and an address may have
 * changed: a seed address is not in the map, or a different node responded at a node's address. */
bool peers_may_have_moved(const struct connection *connection)
{
    struct peers failed = peers_get(connection->client);
    bool suspected = false;

    /* The nodes come first in the list, so its first entry shows whether any node has failed. */
    if (failed.count > 0 && failed.errors[0].kind == KHO_PEER_NODE && !connection->located) {
        char *listed = topology_addresses(connection->client);
        struct address seed;
        for (struct address_list list = {.rest = connection->cluster}; address_list_next(&list);)
            if (address_parse(list.item, list.len, &seed) == NULL &&
                !address_list_has(listed, &seed))
                suspected = true;
        free(listed);

        /* A wrong certificate name or incarnation suggests that another node has the address. */
        for (size_t i = 0; i < failed.count; i++)
            suspected |= failed.errors[i].cause == KHO_ENODENAME ||
                         failed.errors[i].cause == KHO_EINCARNATION;
    }

    free(failed.errors);
    return suspected;
}

struct peers peers_search_at(const struct target *target, uint32_t deadline_ms)
{
    struct target nodes = *target;
    struct connection *connection;
    nodes.etcd = (struct target_etcd){.endpoints = NULL};
    nodes.deadline_ms = LOCATE_MS;
    if (connection_create(&nodes, &connection, NULL) != 0)
        return (struct peers){.count = 0};

    connection->deadline_ms = deadline_ms;
    peers_locate(connection, NULL);
    struct peers located = peers_get(connection->client);
    connection_close(connection);
    return located;
}

struct peers peers_search(const struct connection *connection, uint32_t deadline_ms)
{
    return peers_may_have_moved(connection) ? peers_search_at(&connection->target, deadline_ms)
                                            : (struct peers){.count = 0};
}
