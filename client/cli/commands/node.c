/* node.c: the commands that change the membership: `node add`, `drain`, `undrain`, `replace`,
 * `remove`, `reweight`, `set-zone` and `set-address`, `cluster rebalance`, and the handover of the
 * map authority between nodes.
 *
 * cluster/rebalance.c moves the data after a change. A change resumes where it was interrupted, and
 * first finishes any other change in progress, so it is always safe to run the same command
 * again. */
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/address.h>
#include <internal/base/units.h>

#include "client/cli/cluster/connect.h"
#include "client/ops/cluster/node_conditions.h"
#include "client/cli/cluster/peer_errors.h"
#include "client/cli/cluster/repair_run.h"
#include "client/cli/cluster/zone_warning.h"
#include "client/cli/commands/commands.h"
#include "client/cli/commands/node.h"
#include "client/cli/util/print.h"
#include "client/cli/util/progress.h"
#include "client/ops/cluster/topology.h"
#include "client/ops/erasure/node_erase.h"
#include "client/ops/repair/rebalance.h"

enum { AUTHORITY_STATUS_MS = 2000 };

static bool is_zone(const char *zone)
{
    size_t len = strlen(zone);
    for (size_t i = 0; i < len; i++)
        if (zone[i] < 0x21 || zone[i] > 0x7E)
            return false;
    return len <= 32;
}

/* Explains what -EINVAL means for this kind of change. Returns an exit code. */
static int report_invalid_change(const struct kho_node_change *wanted)
{
    const char *name = wanted->name;
    if (wanted->zone != NULL && !is_zone(wanted->zone)) {
        report_message(
            "invalid zone name '%s': use up to 32 printable ASCII characters, without spaces",
            wanted->zone);
        return EXIT_USAGE;
    }
    switch (wanted->verb) {
    case KHO_NODE_DRAIN:
    case KHO_NODE_REMOVE:
        report_message(
            "node %s cannot leave: fewer nodes would remain than each record has replicas; use "
            "'kho node replace %s NEW HOST:PORT' instead",
            name, name);
        return EXIT_OTHER;
    case KHO_NODE_SET_AUTHORITY:
        report_message("node %s cannot become the map authority while it is joining or draining",
                       name);
        return EXIT_OTHER;
    case KHO_NODE_UNDRAIN:
    case KHO_NODE_SET:
    case KHO_NODE_REBALANCE:
        report_message(
            "fewer nodes accept records than each record has replicas; add a node ('kho node add') "
            "or cancel a drain ('kho node undrain')");
        return EXIT_OTHER;
    default:
        report_message("invalid node name '%s': use 1 to 32 of a-z, 0-9, '-'",
                       wanted->replacement != NULL ? wanted->replacement : name);
        return EXIT_USAGE;
    }
}

static int report_change_status(const struct kho_node_change *wanted, int rc)
{
    const char *name = wanted->name != NULL ? wanted->name : "";
    bool sets_address = wanted->verb == KHO_NODE_SET_ADDRESS || rebalance_keeps_name(wanted);
    switch (rc) {
    case 0:
        return EXIT_OK;
    case -ENOENT:
        return report_no_node(name);
    case -EEXIST:
        if (sets_address)
            report_error(rc, "another node of the map responds at %s; 'kho status' shows which",
                         wanted->address);
        else
            report_error(rc,
                         "the map already has a node %s, or has the same node under another name; "
                         "'kho status' lists the nodes, and 'kho help node replace' explains how a "
                         "new node keeps an old name",
                         wanted->replacement != NULL ? wanted->replacement : name);
        return EXIT_OTHER;
    case -EBUSY:
        if (sets_address) {
            report_error(
                rc,
                "node %s still responds at its old address, and the node at %s is empty; move "
                "its records there under a new name with 'kho node replace %s NEW %s', or stop it "
                "first if they are lost",
                name, wanted->address, name, wanted->address);
            return EXIT_OTHER;
        }
        report_error(rc, "node %s still holds partitions; run 'kho node drain %s' first", name,
                     name);
        return EXIT_OTHER;
    case -EINVAL:
        return report_invalid_change(wanted);
    case KHO_EREBALANCING:
        if (wanted->plan) {
            report_error(rc, "another rebalancing is in progress; try again when it has finished");
            return EXIT_UNAVAILABLE;
        }
        report_error(
            rc, "some partitions could not be moved, because a required node is unreachable or "
                "records are damaged; see 'kho status --why', and run the same command to resume");
        return EXIT_UNAVAILABLE;
    case KHO_EINCARNATION:
        report_error(rc,
                     "the node at %s runs on a data directory that has been in the cluster, and "
                     "may hold deleted records; start it on a new directory from 'kho-node init', "
                     "and run the same command again",
                     wanted->address != NULL ? wanted->address : "that address");
        return EXIT_OTHER;
    case KHO_ECLUSTER:
        report_error(
            rc,
            "the node at %s belongs to another cluster; check the address, or start the node "
            "on a new directory from 'kho-node init' if nobody needs its data",
            wanted->address != NULL ? wanted->address : "that address");
        return EXIT_OTHER;
    case KHO_EADDRESS:
        report_error(
            rc,
            "node %s at %s would mix loopback with other addresses, and other machines "
            "cannot reach a loopback address; use loopback for all nodes or for none ('kho "
            "node set-address' takes nodes off loopback)",
            wanted->replacement != NULL ? wanted->replacement : name, wanted->address);
        return EXIT_USAGE;
    case -EADDRINUSE:
        report_error(
            rc,
            "another node of the map has the address %s; 'kho status' shows which, and 'kho node "
            "replace' or 'kho node readmit' puts a new node in its place",
            wanted->address);
        return EXIT_OTHER;
    case KHO_EUNAVAILABLE:
        if (wanted->verb == KHO_NODE_SET_AUTHORITY) {
            report_error(
                rc,
                "node %s or a majority of the nodes is unreachable; if nodes are permanently "
                "lost, see 'kho help cluster set-authority'",
                name);
            return EXIT_UNAVAILABLE;
        }
        report_error(rc, "a required node is unreachable; see 'kho status --why', and run the same "
                         "command to resume when it is back");
        return EXIT_UNAVAILABLE;
    default:
        /* Errors of the kernel and of the resolver come from the connection to the new address. */
        if (wanted->address != NULL && (kho_error_name(rc) == NULL || rc == KHO_ERESOLVE ||
                                        rc == KHO_ERESOLVER || rc == KHO_ENOTKHO)) {
            bool needs_empty_node =
                wanted->verb == KHO_NODE_ADD || wanted->verb == KHO_NODE_REPLACE;
            peers_forget_saved();
            report_error(
                rc, "node %s (%s): %s%s", wanted->replacement != NULL ? wanted->replacement : name,
                wanted->address, peers_describe_error(rc),
                needs_empty_node && rc == -ECONNREFUSED
                    ? "; first initialise an empty node there with 'kho-node init', and start it"
                    : "");
        } else {
            report_error(rc, "node %s: %s", name, kho_strerror(rc));
        }
        return exit_code_for_status(rc);
    }
}

/* Estimates how long the copying takes at the maximum rate. Returns -1 if the rate is unlimited. */
static double plan_seconds(const struct rebalance *rebalance)
{
    uint64_t max_rate = rebalance->max_rate != 0 ? rebalance->max_rate : 64u << 20;
    return max_rate == KHO_RATE_UNLIMITED ? -1 : (double)rebalance->change.bytes / (double)max_rate;
}

static void print_plan(const struct args *args, const struct rebalance *rebalance,
                       const struct kho_node_change *wanted)
{
    static const char *const titles[] = {">PARTITIONS",   ">REPLICAS",       ">RECORDS",
                                         ">BYTES",        ">TIME",           ">AT RISK",
                                         ">MAX FILL NOW", ">MAX FILL AFTER", ">FIRST ROUND"};
    const struct kho_node_change_result *r = &rebalance->change;
    double seconds = plan_seconds(rebalance);
    struct table table;
    struct small_text text;
    if (args_flag(args, "json")) {
        print_json_result(json_pack("{s:I, s:I, s:I, s:I, s:o, s:I, s:f, s:f, s:I}", "partitions",
                                    (json_int_t)r->partitions + r->partitions_left, "replicas",
                                    (json_int_t)r->replicas, "records", (json_int_t)r->records,
                                    "bytes", (json_int_t)r->bytes, "seconds",
                                    seconds < 0 ? json_null() : json_real(seconds), "at_risk",
                                    (json_int_t)r->partitions_at_risk, "max_fill",
                                    r->max_load / 1000.0, "max_fill_after",
                                    r->max_load_after / 1000.0, "first_round",
                                    (json_int_t)r->partitions),
                          true);
        return;
    }
    if (r->partitions + (uint64_t)r->partitions_left == 0) {
        printf("nothing would be moved\n");
        return;
    }
    table_init(&table, titles, sizeof titles / sizeof titles[0]);
    table_add(&table, human_count(r->partitions + (uint64_t)r->partitions_left, &text));
    table_add(&table, human_count(r->replicas, &text));
    table_add(&table, human_count(r->records, &text));
    table_add(&table, human_bytes(r->bytes, &text));
    table_add(&table, seconds < 0 ? "-" : human_seconds(seconds, &text));
    table_add_marked(&table, human_count(r->partitions_at_risk, &text),
                     r->partitions_at_risk > 0 ? MARK_BAD : MARK_NONE);
    table_addf(&table, "%.3f", r->max_load / 1000.0);
    table_addf(&table, "%.3f", r->max_load_after / 1000.0);
    table_add(&table, human_count(r->partitions, &text));
    table_print(&table);
    table_fini(&table);
    if (r->partitions_at_risk > 0)
        print_wrapped(stdout, 0, 2,
                      "at risk: %s of these partitions %s; 'kho status' shows the node",
                      human_count(r->partitions_at_risk, &text),
                      rebalance_keeps_name(wanted) ? "have too few other intact replicas"
                                                   : "already have an unreachable replica");
}

static void print_done(const struct args *args, const struct rebalance *rebalance,
                       const struct kho_node_change *wanted, const char *outcome,
                       const char *addresses)
{
    struct small_text records, bytes;
    if (args_flag(args, "json")) {
        json_t *json = exit_if_null(
            json_pack("{s:b, s:I, s:I, s:I, s:I, s:s}", "changed", !rebalance->unchanged, "epoch",
                      (json_int_t)rebalance->change.epoch, "rounds", (json_int_t)rebalance->rounds,
                      "records_copied", (json_int_t)rebalance->copied_records, "bytes_copied",
                      (json_int_t)rebalance->copied_bytes, "addresses", addresses));
        if (wanted->verb == KHO_NODE_SET_AUTHORITY)
            json_object_update_new(json, exit_if_null(json_pack("{s:s, s:b}", "authority",
                                                                wanted->name, "in_etcd", false)));
        print_json_result(json, false);
        return;
    }
    if (rebalance->unchanged)
        return;
    if (wanted->verb == KHO_NODE_SET_AUTHORITY ||
        wanted->verb == KHO_NODE_SET_ADDRESS) { /* nothing is copied */
        printf("node %s %s, epoch %llu\n", wanted->name, outcome,
               (unsigned long long)rebalance->change.epoch);
        return;
    }
    printf("%s: %s records (%s) were copied, epoch %llu\n", outcome,
           human_count(rebalance->copied_records, &records),
           human_bytes(rebalance->copied_bytes, &bytes),
           (unsigned long long)rebalance->change.epoch);
}

/* Warns if there are fewer zones than replicas. Some replicas then share a zone, which nobody would
 * notice until that zone fails. */
static void report_zones(struct kho *client, const struct kho_node_change *wanted)
{
    struct kho_cluster_info info;
    unsigned zones = topology_zone_count(client);
    if (wanted->zone != NULL && kho_cluster(client, &info) == 0 && zones < info.replicas)
        report_message(
            "the nodes are now in %u zone%s, but each record has %u replicas; replicas that share "
            "a zone fail together",
            zones, zones == 1 ? "" : "s", info.replicas);
}

/* Warns if the change overloads a node, or would do so. The JSON result must have been set. */
static void report_warnings(struct connection *connection, const struct kho_node_change *wanted)
{
    if (wanted->verb == KHO_NODE_SET_ADDRESS || wanted->verb == KHO_NODE_SET_AUTHORITY)
        return;
    struct topology_warning warning =
        topology_check(connection->client, wanted->plan ? wanted : NULL);
    print_flush();
    zone_warning_report(warning);
    print_json_member("warnings", zone_warning_json(warning));
}

/* Prints the result of a change, and the new seed list if one of the user's seeds has left the map.
 * `before` lists the addresses of all nodes before the change. */
static void report_done(const struct args *args, const struct rebalance *rebalance,
                        const struct kho_node_change *wanted, const char *outcome,
                        const char *before)
{
    const struct connection *connection = rebalance->connection;
    char *after = topology_addresses(connection->client);
    print_done(args, rebalance, wanted, outcome, after);
    if (!args_flag(args, "json") && connection->explicit_seeds &&
        topology_seed_was_removed(connection->cluster, before, after))
        printf("export KHO_CLUSTER=%s\n", after);
    report_zones(connection->client, wanted);
    if (connection->located) {
        struct peers peers = peers_get(connection->client);
        struct ops_error moved = {.status = 0};
        peers_explain_moved(&peers, &moved);
        report_lines(moved.details);
        free(peers.errors);
    }
    if (wanted->verb == KHO_NODE_SET_ADDRESS)
        topology_warn_addresses(connection->client, &terminal_observer);
    struct kho_map_node node;
    if (wanted->verb == KHO_NODE_SET_ADDRESS && !rebalance->unchanged &&
        topology_find(connection->client, wanted->name, &node) &&
        node.readmitted == rebalance->change.epoch)
        report_message("node %s is readmitted and empty; run 'kho repair' now", node.name);
    if (rebalance->change.partitions_left > 0)
        report_message(
            "%u partitions are not placed as the weights and zones require; 'kho cluster "
            "rebalance' moves them",
            rebalance->change.partitions_left);
    free(after);
}

struct interrupted {
    struct rebalance *rebalance;
    const struct kho_node_change *wanted;
};

/* Tells the user how to resume or cancel the change, and exits. The data copied so far is
 * harmless. */
static void interrupted_cb(void *arg)
{
    const struct interrupted *interrupted = arg;
    const char *name = interrupted->wanted->name;
    ops_progress(&terminal_observer, NULL);
    if (interrupted->wanted->verb == KHO_NODE_ADD)
        report_message(
            "interrupted: run the command again, or cancel the change with 'kho node remove %s'",
            name);
    else if (interrupted->wanted->verb == KHO_NODE_DRAIN)
        report_message(
            "interrupted: run the command again, or cancel the change with 'kho node undrain %s'",
            name);
    else
        report_message("interrupted: run the command again to resume");
    raise(SIGINT);
}

/* Returns false, after saying why, if no map can contain the address. */
static bool check_address(const char *text)
{
    struct address address;
    const char *problem = address_parse(text, strlen(text), &address);
    if (problem != NULL)
        report_message("invalid address '%s': %s", text, problem);
    else if ((problem = address_unusable(address.host)) != NULL)
        report_message("%s %s; give the address at which other machines reach the node", text,
                       problem);
    return problem == NULL;
}

static void warn_loopback_name(struct kho *client, const char *address)
{
    char *all = topology_addresses(client);
    topology_warn_loopback_names(address, all, &terminal_observer);
    free(all);
}

/* Returns true, after saying so, if the map authority was found running at another address. */
static bool authority_has_moved(struct kho *client)
{
    struct kho_cluster_info info;
    struct peers peers = peers_get(client);
    const struct kho_peer_error *authority =
        kho_cluster(client, &info) == 0 ? peers_find(&peers, info.authority) : NULL;
    bool moved = authority != NULL && authority->found_at[0] != '\0';
    if (moved)
        report_message(
            "the map authority, node %s, is not lost: it is running at %s; record that with 'kho "
            "node set-address %s %s'",
            authority->name, authority->found_at, authority->name, authority->found_at);
    free(peers.errors);
    return moved;
}

static void authority_status_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                                size_t count, void *arg)
{
    struct waited_status *waited = arg;
    struct kho_cluster_info info;
    *waited = (struct waited_status){.done = true, .status = KHO_EAUTHORITYUNREACHABLE};
    if (status != 0 || kho_cluster(client, &info) != 0)
        return;
    for (size_t i = 0; i < count; i++)
        if (strcmp(nodes[i].name, info.authority) == 0 && node_healthy(&nodes[i]))
            waited->status = 0;
}

/* Returns true if the map authority responds and is healthy. An unhealthy one, such as one whose
 * disk is read-only, may be unable to commit a handover. */
static bool authority_is_healthy(struct connection *connection)
{
    struct waited_status waited = {.done = false};
    if (connection->refresh_error != 0 ||
        kho_status(connection->client, kho_min(connection->deadline_ms, AUTHORITY_STATUS_MS),
                   authority_status_cb, &waited) != 0)
        return false;
    connection_wait(connection, &waited.done);
    return waited.status == 0;
}

/* Called if --force was given. Prints a warning, or a note that the option is ignored. It clears
 * wanted->force if the map authority is healthy and --lost is not given, because an ordinary
 * handover then works. */
static void decide_force(struct connection *connection, struct kho_node_change *wanted)
{
    wanted->force = wanted->lost != NULL || !authority_is_healthy(connection);
    if (wanted->force)
        report_message(
            "--force: the previous map authority must be permanently lost; if it still runs "
            "anywhere, it can commit a different map, and services that use it fail until 'kho "
            "repair' reaches both sides");
    else
        report_message(
            "--force is ignored because the map authority responds; this is an ordinary handover");
}

/* If the new node of an add or replace is already in the map, the library assumes that the same
 * command is being run again, and leaves the node's entry unchanged. This function checks that the
 * entry matches the command. Returns EXIT_OK if it does, or if the node is not in the map yet.
 * Otherwise it prints the differences and returns an exit code. */
static int check_repeated_add(const struct connection *connection,
                              const struct kho_node_change *wanted)
{
    const char *name = wanted->replacement != NULL ? wanted->replacement : wanted->name;
    struct kho_map_node node;
    struct address address;
    if ((wanted->verb != KHO_NODE_ADD && wanted->verb != KHO_NODE_REPLACE) ||
        rebalance_keeps_name(wanted) || wanted->address == NULL ||
        !topology_find(connection->client, name, &node) ||
        address_parse(wanted->address, strlen(wanted->address), &address) != NULL)
        return EXIT_OK;
    bool old_missing = !topology_has_node(connection->client, wanted->name);
    bool draining = node.state == KHO_STATE_DRAINING;
    if (draining && !old_missing)
        return EXIT_OK; /* The change makes the draining node join again, with the new settings. */
    bool other_address = !address_equal(node.address, node.port, address.host, address.port);
    bool other_zone = wanted->zone != NULL && strcmp(wanted->zone, node.zone) != 0;
    bool other_weight = wanted->weight != 0 && wanted->weight != node.weight;
    if (!draining && !other_address && !other_zone && !other_weight)
        return EXIT_OK;
    if (connection->refresh_error != 0) {
        report_error(connection->refresh_error, "node %s: %s", name,
                     kho_strerror(connection->refresh_error));
        return exit_code_for_status(connection->refresh_error);
    }
    int code = old_missing ? report_change_status(wanted, -ENOENT) : EXIT_OTHER;
    if (draining)
        report_error(
            -EEXIST,
            "node %s is already in the map, but it is draining; 'kho node undrain %s' cancels that",
            name, name);
    if (other_address)
        report_error(
            -EEXIST,
            "node %s is already in the map, but at %s, not %s; choose another name, or run "
            "'kho node set-address %s %s' if it has moved",
            name, address_format(node.address, node.port, &(struct address_text){0}),
            wanted->address, name, wanted->address);
    if (other_zone)
        report_error(-EEXIST,
                     "node %s is already in the map, but its zone is '%s', not '%s'; 'kho node "
                     "set-zone %s %s' changes it",
                     name, node.zone, wanted->zone, name, wanted->zone);
    if (other_weight)
        report_error(
            -EEXIST,
            "node %s is already in the map, but its weight is %u, not %u; 'kho node reweight %s "
            "%u' changes it",
            name, node.weight, wanted->weight, name, wanted->weight);
    return code;
}

/* Explains that the change failed because the map authority does not respond, and names a node
 * that can take over. Returns false, and prints nothing, if there is none. */
static bool report_lost_authority(struct kho *client)
{
    const void *bytes;
    size_t len;
    struct kho_map map;
    struct kho_map_node authority, node;
    bool found = false;
    if (kho_map_export(client, &bytes, &len) != 0 || kho_map_decode(bytes, len, &map) != 0)
        return false;
    struct peers peers = peers_get(client);
    kho_map_node(&map, map.authority, &authority);
    for (uint32_t i = 0; i < map.node_count && !found; i++) {
        kho_map_node(&map, i, &node);
        found = i != map.authority && node.state == KHO_STATE_UP &&
                peers_find(&peers, node.name) == NULL;
    }
    free(peers.errors);
    if (found)
        report_error(KHO_EAUTHORITYUNREACHABLE,
                     "the authority node, %s, does not respond at its address in the map; start "
                     "it, or if it is permanently lost, run 'kho cluster set-authority %s "
                     "--force'; then run the same command again",
                     authority.name, node.name);
    return found;
}

/* Explains that the change failed because the map authority has another data directory. Returns
 * false, and prints nothing, if that is not so. */
static bool report_refused_authority(struct kho *client)
{
    struct kho_cluster_info info;
    struct peers peers = peers_get(client);
    const struct kho_peer_error *authority =
        kho_cluster(client, &info) == 0 ? peers_find(&peers, info.authority) : NULL;
    bool refused = authority != NULL && authority->cause == KHO_EINCARNATION;
    if (refused)
        report_error(KHO_EINCARNATION,
                     "the authority node, %s, cannot commit the change, because its data directory "
                     "is not the one that the map names; if it was reinitialised, run 'kho node "
                     "readmit %s' first",
                     authority->name, authority->name);
    free(peers.errors);
    return refused;
}

/* Explains why a replacement that keeps the name was refused or is incomplete. Returns false, and
 * prints nothing, if report_change_status() explains the status. */
static bool report_rebuild_failure(const struct rebalance *rebalance,
                                   const struct kho_node_change *wanted, int rc)
{
    const char *name = wanted->name;
    if (rc == KHO_EOVERLAP && rebalance->rounds == 0)
        report_error(rc,
                     "nothing was changed, because the old node %s may hold the only copy of some "
                     "records: too few other replicas are reachable and undamaged; start and "
                     "repair the other nodes first, or give up its data with 'kho node "
                     "set-address %s %s'",
                     name, name, wanted->address);
    else if (rc == KHO_EOVERLAP || rc == KHO_EDAMAGED)
        report_error(rc,
                     "node %s is replaced, but the other replicas cannot restore all its records; "
                     "'kho repair --accept-loss' lists what is or may be lost",
                     name);
    return rc == KHO_EOVERLAP || rc == KHO_EDAMAGED;
}

/* Commits a change, moves the data, prints the result and closes the connection. `outcome`
 * describes the result to the user, such as "drained". Returns an exit code. */
static int apply_change(const struct args *args, struct rebalance rebalance,
                        struct kho_node_change *wanted, const char *outcome)
{
    int code;
    wanted->struct_size = sizeof *wanted;
    wanted->plan = args_flag(args, "plan");
    bool keeps_name = rebalance_keeps_name(wanted);
    if (wanted->verb == KHO_NODE_SET_ADDRESS || wanted->verb == KHO_NODE_SET_AUTHORITY ||
        keeps_name)
        peers_locate(rebalance.connection, wanted->address);
    code = wanted->force && authority_has_moved(rebalance.connection->client)
               ? EXIT_OTHER
               : check_repeated_add(rebalance.connection, wanted);
    if (code != EXIT_OK) {
        connection_close(rebalance.connection);
        return code;
    }
    if (wanted->force)
        decide_force(rebalance.connection, wanted);
    struct interrupted interrupted = {.rebalance = &rebalance, .wanted = wanted};
    char *before = topology_addresses(rebalance.connection->client);
    bool replacement_in_map = wanted->replacement != NULL && !keeps_name &&
                              topology_has_node(rebalance.connection->client, wanted->replacement);
    if (!wanted->plan)
        connection_on_interrupt(rebalance.connection, interrupted_cb, &interrupted);
    int rc = rebalance_run(&rebalance, wanted);
    connection_off_interrupt(rebalance.connection);
    /* With --force the admin has declared the authority lost, so nobody can confirm the map, and
     * errors that depend on the map are reported as they are. */
    if (!wanted->force)
        rc = connection_final_status(rebalance.connection, rc);
    if (rc == 0 && wanted->plan && !wanted->force)
        rc = connection_plan_status(rebalance.connection);
    if (rc == -ENOENT && (wanted->verb == KHO_NODE_REMOVE || replacement_in_map)) {
        report_message("node %s is not in the cluster map", wanted->name);
        rebalance.unchanged = true;
        rc = 0;
    }
    if (rc == 0 && rebalance.unchanged)
        report_unchanged();
    if (rc == 0 && wanted->plan)
        print_plan(args, &rebalance, wanted);
    else if (rc == 0)
        report_done(args, &rebalance, wanted, outcome, before);
    if (rc == 0)
        report_warnings(rebalance.connection, wanted);
    if (rc == 0 && wanted->address != NULL)
        warn_loopback_name(rebalance.connection->client, wanted->address);
    if (rc == 0 && wanted->plan && wanted->verb == KHO_NODE_REMOVE &&
        rebalance.change.partitions_left > 0)
        report_message("the removal itself moves nothing; this plan shows what 'kho cluster "
                       "rebalance' would move afterwards");
    struct kho *client = rebalance.connection->client;
    bool reported = (rc == KHO_EAUTHORITYUNREACHABLE && report_lost_authority(client)) ||
                    (rc == KHO_EINCARNATION && report_refused_authority(client)) ||
                    (keeps_name && report_rebuild_failure(&rebalance, wanted, rc));
    connection_close(rebalance.connection);
    free(before);
    if (reported)
        return exit_code_for_status(rc);
    if (rc == KHO_EMAP && replacement_in_map) {
        report_error(
            rc,
            "node %s is already in the map and has its own records, so it cannot replace %s; "
            "name a new node, or move the data to all other nodes with 'kho node drain %s'",
            wanted->replacement, wanted->name, wanted->name);
        return EXIT_OTHER;
    }
    if (rc == KHO_ENODENAME && rebalance.change.certified_name[0] != '\0')
        return report_error(rc,
                            "the node at %s has a certificate for the name '%s'; a node joins "
                            "only under its certificate's name, and only if that is not revoked",
                            wanted->address, rebalance.change.certified_name);
    return report_change_status(wanted, rc);
}

/* Checks the options, connects and applies the change. Returns an exit code. */
static int run(const struct args *args, struct kho_node_change *wanted, const char *outcome)
{
    struct rebalance rebalance = {.observer = &terminal_observer, .remove = node_erase_and_remove};
    int code;
    if (!parse_max_rate(args, &rebalance.max_rate) ||
        (wanted->address != NULL && !check_address(wanted->address)))
        return EXIT_USAGE;
    rebalance.connection = connection_open_admin(args, &code);
    return rebalance.connection != NULL ? apply_change(args, rebalance, wanted, outcome) : code;
}

static bool parse_weight(const struct args *args, unsigned *ret_weight)
{
    uint64_t weight = 0;
    if (!args_number(args, "weight", 1, 1000000, &weight))
        return false;
    *ret_weight = (unsigned)weight;
    return true;
}

static int add_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_ADD,
                                     .name = args->words[0],
                                     .address = args->words[1],
                                     .zone = args_text(args, "zone")};
    return parse_weight(args, &wanted.weight) ? run(args, &wanted, "added") : EXIT_USAGE;
}

static int replace_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_REPLACE,
                                     .name = args->words[0],
                                     .replacement = args->words[1],
                                     .address = args->words[2],
                                     .zone = args_text(args, "zone")};
    if (rebalance_keeps_name(&wanted) &&
        (wanted.zone != NULL || args_text(args, "weight") != NULL)) {
        report_message("a node that keeps its name also keeps its zone and weight; change them "
                       "afterwards with 'kho node set-zone' or 'kho node reweight'");
        return EXIT_USAGE;
    }
    return parse_weight(args, &wanted.weight) ? run(args, &wanted, "replaced") : EXIT_USAGE;
}

static int drain_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_DRAIN, .name = args->words[0]};
    return run(args, &wanted, "drained");
}

static int undrain_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_UNDRAIN, .name = args->words[0]};
    return run(args, &wanted, "undrained");
}

static int remove_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_REMOVE, .name = args->words[0]};
    return run(args, &wanted, "removed");
}

static int reweight_run(const struct args *args)
{
    uint64_t weight = 0;
    bool valid = units_parse_count(args->words[1], &weight) && weight >= 1 && weight <= 1000000;
    struct kho_node_change wanted = {
        .verb = KHO_NODE_SET, .name = args->words[0], .weight = (unsigned)weight};
    if (!valid) {
        report_message("a weight is a number from 1 to 1000000, not '%s'", args->words[1]);
        return EXIT_USAGE;
    }
    return run(args, &wanted, "reweighted");
}

static int set_zone_run(const struct args *args)
{
    struct kho_node_change wanted = {
        .verb = KHO_NODE_SET, .name = args->words[0], .zone = args->words[1]};
    return run(args, &wanted, "zone set");
}

int node_hand_over_authority(const struct args *args, struct connection *connection)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_SET_AUTHORITY,
                                     .name = args->words[0],
                                     .force = args_flag(args, "force"),
                                     .lost = args_text(args, "lost")};
    return apply_change(args, (struct rebalance){.connection = connection}, &wanted,
                        "is the map authority");
}

/* Finds the nodes that respond at a seed address instead of their address in the map, and commits
 * each one's new address to the map. */
static int set_all_addresses(const struct args *args)
{
    int code;
    struct rebalance rebalance = {.observer = &terminal_observer,
                                  .connection = connection_open(args, &code)};
    if (rebalance.connection == NULL)
        return code;
    peers_locate(rebalance.connection, NULL);
    struct peers peers = peers_get(rebalance.connection->client);
    json_t *moved = exit_if_null(json_object());
    code = EXIT_OK;
    for (size_t i = 0; i < peers.count && code == EXIT_OK; i++) {
        const struct kho_node_change wanted = {.struct_size = sizeof wanted,
                                               .verb = KHO_NODE_SET_ADDRESS,
                                               .name = peers.errors[i].name,
                                               .address = peers.errors[i].found_at};
        if (wanted.address[0] == '\0')
            continue;
        code = check_address(wanted.address)
                   ? report_change_status(&wanted, rebalance_commit(&rebalance, &wanted))
                   : EXIT_USAGE;
        if (code == EXIT_OK)
            json_object_set_new(moved, wanted.name, json_string(wanted.address));
        if (code == EXIT_OK && !args_flag(args, "json"))
            printf("node %s is now at %s, epoch %llu\n", wanted.name, wanted.address,
                   (unsigned long long)rebalance.change.epoch);
    }
    if (code == EXIT_OK && args_flag(args, "json"))
        print_json_result(json_pack("{s:O}", "moved", moved), false);
    else if (code == EXIT_OK && json_object_size(moved) == 0)
        printf("no node was found at a new address; --cluster must list the new addresses\n");
    for (size_t i = 0; i < peers.count; i++)
        if (json_object_get(moved, peers.errors[i].name) != NULL)
            warn_loopback_name(rebalance.connection->client, peers.errors[i].found_at);
    json_decref(moved);
    free(peers.errors);
    topology_warn_addresses(rebalance.connection->client, &terminal_observer);
    connection_close(rebalance.connection);
    return code;
}

static int set_address_run(const struct args *args)
{
    if (args->word_count != (args_flag(args, "all") ? 0 : 2)) {
        report_message(
            "wrong number of arguments: kho node set-address NAME HOST:PORT, or kho node "
            "set-address --all");
        return EXIT_USAGE;
    }
    if (args_flag(args, "all"))
        return set_all_addresses(args);
    struct kho_node_change wanted = {
        .verb = KHO_NODE_SET_ADDRESS, .name = args->words[0], .address = args->words[1]};
    return run(args, &wanted, "has its new address");
}

static int rebalance_command(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_REBALANCE};
    return run(args, &wanted, "rebalanced");
}

#define PLAN                                                                                       \
    {                                                                                              \
        "plan", NULL,                                                                              \
            "Change nothing. Show what would be moved, and how long that takes at --max-rate. "    \
            "MAX FILL is the ratio of the fullest node's replicas to its fair share."              \
    }

static const struct option_spec join_options[] = {
    {"zone", "ZONE", "The node's zone (default: its own zone, or that of the node it replaces)."},
    {"weight", "N",
     "The node's capacity relative to the others (default: 100, or that of the node it replaces)."},
    PLAN,
    MAX_RATE_OPTION,
    {NULL, NULL, NULL},
};
static const struct option_spec plan_options[] = {PLAN, MAX_RATE_OPTION, {NULL, NULL, NULL}};
static const struct option_spec set_address_options[] = {
    {"all", NULL, "Record the address of every moved node that is found among the seeds."},
    {NULL, NULL, NULL},
};

#define RESUMABLE                                                                                  \
    "Services can keep reading and writing during the change. If the command is interrupted, run " \
    "it again to resume. Partitions move in one or more rounds; 'kho repair' finishes only the "   \
    "round that is in progress."

const struct command command_node_add = {
    .words = "node add",
    .arguments = "NAME HOST:PORT",
    .summary = "Add a running, empty node and move data to it.",
    .details = RESUMABLE,
    .examples = "kho node add d 10.0.0.4:7700 --zone rack1 --plan\n"
                "kho node add d 10.0.0.4:7700 --zone rack1",
    .options = join_options,
    .words_min = 2,
    .words_max = 2,
    .run = add_run,
};
const struct command command_node_replace = {
    .words = "node replace",
    .arguments = "OLD NEW HOST:PORT",
    .summary = "Move a node's data to a new node that replaces it.",
    .details = "If the old node is permanently lost, the data is copied from the other replicas. "
               "The old node is removed from the map at the end.\n\n"
               "NEW may be the same name as OLD, at the same or at a new address. The old node "
               "must then be stopped, and its data directory can never be used again. The new "
               "node counts as damaged until its data has been copied.\n\n" RESUMABLE,
    .examples = "kho node replace b d 10.0.0.4:7700\n"
                "kho node replace b b 10.0.0.2:7700 --plan",
    .options = join_options,
    .words_min = 3,
    .words_max = 3,
    .run = replace_run,
};
const struct command command_node_drain = {
    .words = "node drain",
    .arguments = "NAME",
    .summary = "Move a node's data to the other nodes.",
    .details = "A drained node can be removed with 'kho node remove'.\n\n" RESUMABLE,
    .examples = "kho node drain d --plan\n"
                "kho node drain d --max-rate 200M",
    .options = plan_options,
    .words_min = 1,
    .words_max = 1,
    .run = drain_run,
};
const struct command command_node_undrain = {
    .words = "node undrain",
    .arguments = "NAME",
    .summary = "Cancel a drain and move data back to the node.",
    .details = RESUMABLE,
    .examples = "kho node undrain d",
    .options = plan_options,
    .words_min = 1,
    .words_max = 1,
    .run = undrain_run,
};
const struct command command_node_remove = {
    .words = "node remove",
    .arguments = "NAME",
    .summary = "Remove a drained node, or cancel a join in progress.",
    .details =
        "In a secured cluster, the command first makes the node erase its files, and waits for "
        "that. "
        "A node that is unreachable is removed too, but its data directory then keeps every new "
        "receipt open; see 'kho help node destroyed'.",
    .examples = "kho node remove d",
    .options = plan_options,
    .words_min = 1,
    .words_max = 1,
    .run = remove_run,
};
const struct command command_node_reweight = {
    .words = "node reweight",
    .arguments = "NAME WEIGHT",
    .summary = "Change how much data a node holds.",
    .details =
        "Each node holds data in proportion to its weight, which is 100 by default.\n\n" RESUMABLE,
    .examples = "kho node reweight d 200",
    .options = plan_options,
    .words_min = 2,
    .words_max = 2,
    .run = reweight_run,
};
const struct command command_node_set_zone = {
    .words = "node set-zone",
    .arguments = "NAME ZONE",
    .summary = "Change a node's zone.",
    .details = "The replicas of a record are placed in different zones, as long as there are "
               "enough zones.\n\n" RESUMABLE,
    .examples = "kho node set-zone d rack2",
    .options = plan_options,
    .words_min = 2,
    .words_max = 2,
    .run = set_zone_run,
};

const struct command command_node_set_address = {
    .words = "node set-address",
    .arguments = "NAME HOST:PORT | --all",
    .summary = "Record a node's new address.",
    .details =
        "The node must already be running at the new address. If it also has a new data directory "
        "from 'kho-node init', it is readmitted, and 'kho repair' then restores its data.\n\n"
        "If several nodes have moved, list their new addresses in --cluster. The command "
        "recognises each node by the id of its data directory, so the nodes can be recorded in any "
        "order.",
    .examples = "kho node set-address b 10.0.1.2:7700\n"
                "kho node set-address --all --cluster 10.0.1.1,10.0.1.2,10.0.1.3",
    .options = set_address_options,
    .words_min = 0,
    .words_max = 2,
    .run = set_address_run,
};
const struct command command_cluster_rebalance = {
    .words = "cluster rebalance",
    .arguments = "",
    .summary = "Move partitions until they match weights and zones.",
    .details = RESUMABLE,
    .examples = "kho cluster rebalance --plan\n"
                "kho cluster rebalance",
    .options = plan_options,
    .words_min = 0,
    .words_max = 0,
    .run = rebalance_command,
};
