/* peer_errors.c: see peer_errors.h. Every command closes its connection before it returns, so the
 * errors are saved at that point and printed by main(). No command needs to know about them. */
#include "client/cli/cluster/peer_errors.h"

#include <errno.h>

#include <internal/base/address.h>

#include "client/cli/cluster/etcd.h"
#include "client/cli/cluster/topology.h"
#include "client/cli/util/command.h"
#include "client/cli/util/print.h"

enum { LOCATE_MS = 2000, LINES_MAX = 16 };

static struct peers saved;
static bool saved_may_have_moved;

struct peers peers_get(struct kho *client)
{
    size_t count = kho_peer_errors(client, NULL, 0);
    struct peers peers = {.errors = exit_if_null(calloc(count + 1, sizeof *peers.errors))};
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
        return "timed out; the machine is down, a firewall drops its packets, or the program there "
               "is stopped or speaks another protocol";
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

/* Returns the remedy for a node that responds but is refused, or NULL for any other peer. */
static const char *refused_remedy(const struct kho_peer_error *peer, struct remedy_text *text)
{
    if (peer->kind != KHO_PEER_NODE || peer->cause != KHO_EINCARNATION)
        return NULL;
    snprintf(text->text, sizeof text->text,
             "if node %s was reinitialised, run 'kho node readmit %s' and then 'kho repair'",
             peer->name, peer->name);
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

void peers_report_moved(const struct peers *peers)
{
    size_t moved = 0;
    for (size_t i = 0; i < peers->count; i++) {
        const struct kho_peer_error *peer = &peers->errors[i];
        if (peer->found_at[0] != '\0' && moved++ < LINES_MAX)
            report_message(
                "node %s has moved from %s to %s; record that with 'kho node set-address %s %s'",
                peer->name, peer->address, peer->found_at, peer->name, peer->found_at);
    }
    if (moved > 1)
        report_message("'kho node set-address --all' records the new addresses of these %zu nodes",
                       moved);
}

void peers_locate(struct connection *connection, const char *address)
{
    struct waited_status waited = {.done = false};
    size_t size = strlen(connection->cluster) + (address != NULL ? strlen(address) : 0) + 2;
    char *list = exit_if_null(malloc(size));
    /* The address that the user named comes first, because the first match wins. */
    snprintf(list, size, "%s %s", address != NULL ? address : "", connection->cluster);
    /* If this fails, the command continues with the addresses in the map and reports their
     * errors. */
    if (kho_locate(connection->client, list, kho_min(connection->deadline_ms, LOCATE_MS),
                   waited_status_cb, &waited) == 0)
        connection_wait(connection, &waited.done);
    connection->located = true;
    free(list);
}

void peers_forget_saved(void)
{
    free(saved.errors);
    saved = (struct peers){.count = 0};
    saved_may_have_moved = false;
}

/* Returns true if it is worth searching for nodes that have moved to another address. That is so if
 * the connection to a node has failed, no search has run, and there is a sign of a move: a seed
 * address is not in the map, or a different node responded at a node's address. */
static bool may_have_moved(const struct connection *connection, const struct peers *failed)
{
    if (failed->count == 0 || failed->errors[0].kind != KHO_PEER_NODE || connection->located)
        return false;
    char *listed = topology_addresses(connection->client);
    struct address seed;
    bool suspected = false;
    for (struct address_list list = {.rest = connection->cluster}; address_list_next(&list);)
        if (address_parse(list.item, list.len, &seed) == NULL && !address_list_has(listed, &seed))
            suspected = true;
    free(listed);
    for (size_t i = 0; i < failed->count; i++)
        suspected |= failed->errors[i].cause == KHO_EINCARNATION;
    return suspected;
}

void peers_save(const struct connection *connection)
{
    peers_forget_saved();
    saved = peers_get(connection->client);
    saved_may_have_moved = may_have_moved(connection, &saved);
}

/* Prints the saved errors. `located` is the result of a search for moved nodes. For a node that the
 * search has found, the new address is printed instead of the error. */
static void report_saved_errors(const struct peers *located)
{
    size_t lines = 0;
    for (size_t i = 0; i < saved.count; i++) {
        const struct kho_peer_error *peer = &saved.errors[i];
        const struct kho_peer_error *found =
            peer->kind == KHO_PEER_NODE ? peers_find(located, peer->name) : NULL;
        if ((found != NULL && found->found_at[0] != '\0') || lines++ >= LINES_MAX)
            continue;
        struct remedy_text remedy;
        if (refused_remedy(peer, &remedy) != NULL)
            report_message(
                "node %s (%s): its data directory is not the one that the cluster map names; %s",
                peer->name, peer->address, remedy.text);
        else if (peer->kind == KHO_PEER_NODE)
            report_message("node %s (%s): %s", peer->name, peer->address,
                           peers_describe_error(peer->cause));
        else if (peer->kind != KHO_PEER_SEED && peer->cause == KHO_EDENIED)
            report_message("etcd member %s: " ETCD_DENIED, peer->address);
        else
            report_message("%s %s: %s", peer->kind == KHO_PEER_SEED ? "seed" : "etcd member",
                           peer->address, peers_describe_error(peer->cause));
    }
    if (lines > LINES_MAX)
        report_message("%zu more addresses cannot be reached", lines - LINES_MAX);
    peers_report_moved(located);
}

bool peers_report_saved(void)
{
    bool any = saved.count > 0;
    report_saved_errors(&saved);
    peers_forget_saved();
    return any;
}

void peers_report_saved_except(int cause)
{
    bool others = false;
    for (size_t i = 0; i < saved.count; i++)
        others |= saved.errors[i].cause != cause;
    if (others)
        report_saved_errors(&saved);
    peers_forget_saved();
}

/* Opens a second client to look for moved nodes. The saved errors stay as they are. */
static struct peers locate_again(const struct args *args, uint32_t deadline_ms)
{
    struct peers failures = saved, located = {.count = 0};
    const char *dir;
    int status;
    saved = located;
    char *seeds = cluster_addresses(args, &dir);
    struct connection *connection =
        seeds != NULL ? connection_open_briefly(args, seeds, dir, LOCATE_MS, &status) : NULL;
    if (connection != NULL) {
        connection->deadline_ms = deadline_ms;
        peers_locate(connection, NULL);
        located = peers_get(connection->client);
    }
    connection_close(connection);
    free(seeds);
    peers_forget_saved();
    saved = failures;
    return located;
}

struct peers peers_search(const struct args *args, const struct connection *connection,
                          uint32_t deadline_ms)
{
    struct peers failed = peers_get(connection->client);
    bool suspected = may_have_moved(connection, &failed);
    free(failed.errors);
    return suspected ? locate_again(args, deadline_ms) : (struct peers){.count = 0};
}

void peers_explain_exit_code(const struct args *args, int code)
{
    bool errors_are_relevant = code == EXIT_UNAVAILABLE || code == EXIT_IN_DOUBT;
    for (size_t i = 0; i < saved.count; i++)
        errors_are_relevant |= (code == EXIT_OTHER || code == EXIT_DENIED) &&
                               exit_code_for_status(saved.errors[i].cause) == code;
    if (errors_are_relevant && saved_may_have_moved) {
        struct peers located = locate_again(args, LOCATE_MS);
        report_saved_errors(&located);
        free(located.errors);
    } else if (errors_are_relevant) {
        report_saved_errors(&saved);
    }
    peers_forget_saved();
}
