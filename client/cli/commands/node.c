/* cmd_member.c: node add, drain, undrain, replace, remove, reweight, zone, home, move and balance:
 * what the nodes are, and the moving that follows from it.
 *
 * What follows a change is moving.c's. A change that was interrupted, or found another one
 * half done, goes on from there: running the same command again is always right. */
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include <base/address.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/cluster/node_table.h"
#include "client/cli/cluster/peer_errors.h"
#include "client/cli/cluster/rebalance.h"
#include "client/cli/cluster/repair_run.h"
#include "client/cli/cluster/topology.h"
#include "client/cli/commands/commands.h"
#include "client/cli/util/print.h"

enum { HOME_STATUS_MS = 2000 };

static bool is_zone(const char *zone)
{
    size_t len = strlen(zone);
    for (size_t i = 0; i < len; i++)
        if (zone[i] < 0x21 || zone[i] > 0x7E)
            return false;
    return len <= 32;
}

/* What -EINVAL stands for in each change. */
static int say_invalid(const struct kho_node_change *wanted)
{
    const char *name = wanted->name;
    if (wanted->zone != NULL && !is_zone(wanted->zone)) {
        say("a zone has at most 32 characters of ASCII, none of them a space: '%s' hasn't",
            wanted->zone);
        return EXIT_USAGE;
    }
    switch (wanted->verb) {
    case KHO_NODE_DRAIN:
    case KHO_NODE_REMOVE:
        say("node %s can't go: fewer nodes would be left than each record has copies; 'kho node "
            "replace %s NEW HOST:PORT' puts another one in its place",
            name, name);
        return EXIT_OTHER;
    case KHO_NODE_HOME:
        say("node %s can't decide changes while it joins or drains", name);
        return EXIT_OTHER;
    case KHO_NODE_UNDRAIN:
    case KHO_NODE_SET:
    case KHO_NODE_BALANCE:
        say("fewer nodes take records than each has copies: add one ('kho node add'), or let one "
            "stay that drains ('kho node undrain')");
        return EXIT_OTHER;
    default:
        say("invalid node name '%s': use 1 to 32 of a-z, 0-9, '-'",
            wanted->by != NULL ? wanted->by : name);
        return EXIT_USAGE;
    }
}

static int say_change(const struct kho_node_change *wanted, int rc)
{
    const char *name = wanted->name != NULL ? wanted->name : "";
    switch (rc) {
    case 0:
        return EXIT_DONE;
    case -ENOENT:
        say("the map has no node %s; 'kho status' shows the names", name);
        return EXIT_NOT_FOUND;
    case -EEXIST:
        if (wanted->verb == KHO_NODE_MOVE)
            say("another node of the map answers at %s; 'kho status' shows which", wanted->address);
        else
            say("the map has a node %s already, or that very node under another name; 'kho status' "
                "shows them",
                wanted->by != NULL ? wanted->by : name);
        return EXIT_OTHER;
    case -EBUSY:
        if (wanted->verb == KHO_NODE_MOVE) {
            say("node %s answers where it was, and the node at %s is empty: 'kho node replace' "
                "gives another one its records; if they are lost, stop it first",
                name, wanted->address);
            return EXIT_OTHER;
        }
        say("node %s holds partitions still; 'kho node drain %s' first", name, name);
        return EXIT_OTHER;
    case -EINVAL:
        return say_invalid(wanted);
    case KHO_EMOVING:
        if (wanted->plan) {
            say("another change of the nodes is under way: ask again when it has ended");
            return EXIT_UNAVAILABLE;
        }
        say("some partitions couldn't be moved: a node that is needed is out of reach, or records "
            "are damaged; 'kho status' shows which, and the same command goes on");
        return EXIT_UNAVAILABLE;
    case KHO_ECLUSTER:
        say("the node at %s belongs to another cluster: is the address right? Only if nobody needs "
            "what it holds make its folder anew with 'kho-node init'",
            wanted->address != NULL ? wanted->address : "that address");
        return EXIT_OTHER;
    case KHO_EADDRESS:
        say("node %s at %s would mix loopback with other addresses, and other machines cannot "
            "reach a loopback address; use loopback for all nodes or for none ('kho node move' "
            "takes nodes off loopback)",
            wanted->by != NULL ? wanted->by : name, wanted->address);
        return EXIT_USAGE;
    case -EADDRINUSE:
        say("another node of the map has the address %s; 'kho status' shows which, and 'kho node "
            "replace' or 'kho node readmit' puts a new node in its place",
            wanted->address);
        return EXIT_OTHER;
    case -EOPNOTSUPP:
        say("%s: a host name of more than 64 characters needs a newer kho-node on every node; "
            "upgrade them, or use a shorter name",
            wanted->address);
        return EXIT_OTHER;
    case KHO_EUNAVAILABLE:
        if (wanted->verb == KHO_NODE_HOME) {
            say("node %s or a majority of the nodes is unreachable; if nodes are permanently lost, "
                "see "
                "'kho help node home'",
                name);
            return EXIT_UNAVAILABLE;
        }
        say("a node that is needed is out of reach; 'kho status --why' shows which, and the same "
            "command goes on when it is back");
        return EXIT_UNAVAILABLE;
    default:
        /* Errors of the kernel and of the resolver come from the connection to the new address. */
        if (wanted->address != NULL && (kho_error_name(rc) == NULL || rc == KHO_ERESOLVE ||
                                        rc == KHO_ERESOLVER || rc == KHO_ENOTKHO))
            say("node %s (%s): %s", wanted->by != NULL ? wanted->by : name, wanted->address,
                peers_cause(rc));
        else
            say("node %s: %s", name, kho_strerror(rc));
        return exit_of(rc);
    }
}

/* What the copying takes at its pace, while nodes answer soon; below 0: it has none. */
static double plan_seconds(const struct moving *moving)
{
    uint64_t pace = moving->pace != 0 ? moving->pace : 64u << 20;
    return pace == KHO_PACE_NONE ? -1 : (double)moving->change.bytes / (double)pace;
}

static void print_plan(const struct args *args, const struct moving *moving)
{
    static const char *const titles[] = {">PARTITIONS",  ">REPLICAS", ">RECORDS",
                                         ">BYTES",       ">TIME",     ">AT RISK",
                                         ">FULLEST NOW", ">THEN",     ">IN ROUND 1"};
    const struct kho_node_change_result *r = &moving->change;
    double seconds = plan_seconds(moving);
    struct table table;
    struct small_text text;
    if (args_flag(args, "json")) {
        print_json(json_pack("{s:I, s:I, s:I, s:I, s:o, s:I, s:f, s:f, s:I}", "partitions",
                             (json_int_t)r->partitions + r->partitions_left, "replicas",
                             (json_int_t)r->replicas, "records", (json_int_t)r->records, "bytes",
                             (json_int_t)r->bytes, "seconds",
                             seconds < 0 ? json_null() : json_real(seconds), "at_risk",
                             (json_int_t)r->replicas_at_risk, "fullest", r->fullest / 1000.0,
                             "fullest_after", r->fullest_after / 1000.0, "first_round",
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
    table_add_marked(&table, human_count(r->replicas_at_risk, &text),
                     r->replicas_at_risk > 0 ? MARK_BAD : MARK_NONE);
    table_addf(&table, "%.3f", r->fullest / 1000.0);
    table_addf(&table, "%.3f", r->fullest_after / 1000.0);
    table_add(&table, human_count(r->partitions, &text));
    table_print(&table);
    table_fini(&table);
    if (r->replicas_at_risk > 0)
        printf("at risk: of %s of these partitions a copy is out of reach already; 'kho status' "
               "shows the node\n",
               human_count(r->replicas_at_risk, &text));
}

static void print_done(const struct args *args, const struct moving *moving,
                       const struct kho_node_change *wanted, const char *what,
                       const char *addresses)
{
    struct small_text records, bytes;
    if (args_flag(args, "json")) {
        print_json(json_pack("{s:s, s:b, s:I, s:I, s:I, s:I, s:s}", "status", "ok", "changed",
                             !moving->unchanged, "epoch", (json_int_t)moving->change.epoch,
                             "rounds", (json_int_t)moving->rounds, "records_copied",
                             (json_int_t)moving->copied, "bytes_copied",
                             (json_int_t)moving->copied_bytes, "addresses", addresses),
                   false);
        return;
    }
    if (moving->unchanged)
        return;
    if (wanted->verb == KHO_NODE_HOME || wanted->verb == KHO_NODE_MOVE) { /* nothing is copied */
        printf("node %s %s, epoch %llu\n", wanted->name, what,
               (unsigned long long)moving->change.epoch);
        return;
    }
    printf("%s: %s records (%s) were copied, epoch %llu\n", what,
           human_count(moving->copied, &records), human_bytes(moving->copied_bytes, &bytes),
           (unsigned long long)moving->change.epoch);
}

/* Where fewer zones are left than a record has copies, some share one: nobody would notice before
 * that zone fails. */
static void tell_zones(struct kho *client, const struct kho_node_change *wanted)
{
    struct kho_cluster_info info;
    unsigned zones = members_zones(client);
    if (wanted->zone != NULL && kho_cluster(client, &info) == 0 && zones < info.replicas)
        say("the nodes stand in %u zone%s now, and each record has %u copies: some share a zone, "
            "and are lost or out of reach with it",
            zones, zones == 1 ? "" : "s", info.replicas);
}

/* What came of a change; and the addresses from now on, where those in use are out of date. */
static void tell_done(const struct args *args, const struct moving *moving,
                      const struct kho_node_change *wanted, const char *what, const char *before)
{
    const struct connection *connection = moving->connection;
    char *after = members_addresses(connection->client);
    print_done(args, moving, wanted, what, after);
    if (!args_flag(args, "json") && connection->named &&
        members_lost(connection->cluster, before, after))
        printf("export KHO_CLUSTER=%s\n", after);
    tell_zones(connection->client, wanted);
    if (connection->located) {
        struct peers peers = peers_get(connection->client);
        peers_say_moved(&peers);
        free(peers.errors);
    }
    if (wanted->verb == KHO_NODE_MOVE)
        members_warn_addresses(connection->client);
    if (moving->change.partitions_left > 0)
        say("%u partitions aren't where weights and zones want them; 'kho node balance' moves them",
            moving->change.partitions_left);
    free(after);
}

struct interrupted {
    struct moving *moving;
    const struct kho_node_change *wanted;
};

/* What was copied so far is no harm, and the same command goes on. */
static void interrupted_cb(void *arg)
{
    const struct interrupted *interrupted = arg;
    const char *name = interrupted->wanted->name;
    progress_clear(&interrupted->moving->progress);
    if (interrupted->wanted->verb == KHO_NODE_ADD)
        say("interrupted: run it again, or take it back with 'kho node remove %s'", name);
    else if (interrupted->wanted->verb == KHO_NODE_DRAIN)
        say("interrupted: run it again, or take it back with 'kho node undrain %s'", name);
    else
        say("interrupted: run it again");
    raise(SIGINT);
}

/* Returns false, after saying why, if no map can contain the address. */
static bool check_address(const char *text)
{
    struct address address;
    const char *problem = address_parse(text, strlen(text), &address);
    if (problem != NULL)
        say("invalid address '%s': %s", text, problem);
    else if ((problem = address_unusable(address.host)) != NULL)
        say("%s %s; give the address at which other machines reach the node", text, problem);
    return problem == NULL;
}

static void warn_loopback_name(struct kho *client, const char *address)
{
    char *all = members_addresses(client);
    members_warn_loopback_names(address, all);
    free(all);
}

/* Returns true, after saying so, if the home node was found running at another address. */
static bool home_has_moved(struct kho *client)
{
    struct kho_cluster_info info;
    struct peers peers = peers_get(client);
    const struct kho_peer_error *home =
        kho_cluster(client, &info) == 0 ? peers_find(&peers, info.home) : NULL;
    bool moved = home != NULL && home->found_at[0] != '\0';
    if (moved)
        say("the home node %s is not lost: it is running at %s; record that with 'kho node move %s "
            "%s'",
            home->name, home->found_at, home->name, home->found_at);
    free(peers.errors);
    return moved;
}

static void home_status_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                           size_t count, void *arg)
{
    struct waited_status *waited = arg;
    struct kho_cluster_info info;
    *waited = (struct waited_status){.done = true, .status = KHO_EHOMEAWAY};
    if (status != 0 || kho_cluster(client, &info) != 0)
        return;
    for (size_t i = 0; i < count; i++)
        if (strcmp(nodes[i].name, info.home) == 0 && node_exit(&nodes[i]) == EXIT_DONE)
            waited->status = 0;
}

/* Returns true if the home node responds and is healthy. An unhealthy one, such as one whose disk
 * is read-only, may be unable to commit a handover. */
static bool home_is_healthy(struct connection *connection)
{
    struct waited_status waited = {.done = false};
    if (connection->unconfirmed != 0 ||
        kho_status(connection->client, kho_min(connection->deadline_ms, HOME_STATUS_MS),
                   home_status_cb, &waited) != 0)
        return false;
    connection_wait(connection, &waited.done);
    return waited.status == 0;
}

/* Turns a forced handover into an ordinary one if that can work, and says which it will be. */
static void review_force(struct connection *connection, struct kho_node_change *wanted)
{
    wanted->force = wanted->lost != NULL || !home_is_healthy(connection);
    if (wanted->force)
        say("--force: the home until now must be lost for good; if it still runs anywhere, it can "
            "decide another map, and services that ask it fail until 'kho repair' reaches both");
    else
        say("--force is ignored because the home node responds; this is an ordinary handover");
}

/* An add or replace whose new node is in the map already counts as a repetition, which leaves the
 * node's entry as it is. Returns an exit code, after naming the differences, if that entry is not
 * the one that the command asks for. Otherwise it returns EXIT_DONE. */
static int check_repetition(const struct connection *connection,
                            const struct kho_node_change *wanted)
{
    const char *name = wanted->by != NULL ? wanted->by : wanted->name;
    struct kho_map_node node;
    struct address address;
    if ((wanted->verb != KHO_NODE_ADD && wanted->verb != KHO_NODE_REPLACE) ||
        wanted->address == NULL || !members_find(connection->client, name, &node) ||
        address_parse(wanted->address, strlen(wanted->address), &address) != NULL)
        return EXIT_DONE;
    bool old_missing = !members_have(connection->client, wanted->name);
    bool draining = node.state == KHO_STATE_DRAINING;
    if (draining && !old_missing)
        return EXIT_DONE; /* It joins again, with the new settings. */
    bool other_address = !address_equal(node.address, node.port, address.host, address.port);
    bool other_zone = wanted->zone != NULL && strcmp(wanted->zone, node.zone) != 0;
    bool other_weight = wanted->weight != 0 && wanted->weight != node.weight;
    if (!draining && !other_address && !other_zone && !other_weight)
        return EXIT_DONE;
    if (connection->unconfirmed != 0) {
        say("node %s: %s", name, kho_strerror(connection->unconfirmed));
        return exit_of(connection->unconfirmed);
    }
    int code = old_missing ? say_change(wanted, -ENOENT) : EXIT_OTHER;
    if (draining)
        say("node %s is already in the map, but it is draining; see 'kho node undrain'", name);
    if (other_address)
        say("node %s is already in the map, but at %s, not %s; choose another name, or use 'kho "
            "node move' if it has moved",
            name, address_format(node.address, node.port, &(struct address_text){0}),
            wanted->address);
    if (other_zone)
        say("node %s is already in the map, but its zone is '%s', not '%s'; 'kho node zone' "
            "changes it",
            name, node.zone, wanted->zone);
    if (other_weight)
        say("node %s is already in the map, but its weight is %u, not %u; 'kho node reweight' "
            "changes it",
            name, node.weight, wanted->weight);
    return code;
}

/* Carries a change out, with all that follows. */
static int run(const struct args *args, struct kho_node_change *wanted, const char *what)
{
    struct moving moving = {.connection = NULL};
    int code;
    wanted->struct_size = sizeof *wanted;
    wanted->plan = args_flag(args, "plan");
    if (!take_pace(args, &moving.pace) ||
        (wanted->address != NULL && !check_address(wanted->address)))
        return EXIT_USAGE;
    moving.connection = connection_open_admin(args, &code);
    if (moving.connection == NULL)
        return code;
    struct kho_cluster_info info = {0};
    if (wanted->verb == KHO_NODE_HOME && kho_cluster(moving.connection->client, &info) == 0 &&
        info.in_etcd) {
        say("changes are decided in etcd: 'kho cluster move --home %s' lets that node decide",
            wanted->name);
        connection_close(moving.connection);
        return EXIT_OTHER;
    }
    if (wanted->verb == KHO_NODE_MOVE || wanted->verb == KHO_NODE_HOME)
        peers_locate(moving.connection, wanted->address);
    code = wanted->force && home_has_moved(moving.connection->client)
               ? EXIT_OTHER
               : check_repetition(moving.connection, wanted);
    if (code != EXIT_DONE) {
        connection_close(moving.connection);
        return code;
    }
    if (wanted->force)
        review_force(moving.connection, wanted);
    struct interrupted interrupted = {.moving = &moving, .wanted = wanted};
    char *before = members_addresses(moving.connection->client);
    bool had = wanted->by != NULL && members_have(moving.connection->client, wanted->by);
    if (!wanted->plan)
        connection_on_interrupt(moving.connection, interrupted_cb, &interrupted);
    int rc = moving_run(&moving, wanted);
    connection_off_interrupt(moving.connection);
    /* With --force the admin has declared the authority lost, so the nodes' map is all there is. */
    if (!wanted->force)
        rc = connection_verdict(moving.connection, rc);
    if (rc == -ENOENT && (wanted->verb == KHO_NODE_REMOVE || had)) {
        say("node %s is not in the cluster map", wanted->name);
        moving.unchanged = true;
        rc = 0;
    }
    if (rc == 0 && moving.unchanged)
        say_unchanged();
    if (rc == 0 && wanted->plan)
        print_plan(args, &moving);
    else if (rc == 0)
        tell_done(args, &moving, wanted, what, before);
    if (rc == 0 && wanted->address != NULL)
        warn_loopback_name(moving.connection->client, wanted->address);
    if (rc == 0 && wanted->plan && wanted->verb == KHO_NODE_REMOVE &&
        moving.change.partitions_left > 0)
        say("the removal moves nothing: this is what it leaves to 'kho node balance'");
    connection_close(moving.connection);
    free(before);
    if (rc == KHO_EMAP && had) {
        say("node %s is in the map and has records of its own, so it can't take the place of %s: "
            "name a new one, or give the share to all others with 'kho node drain %s'",
            wanted->by, wanted->name, wanted->name);
        return EXIT_OTHER;
    }
    return say_change(wanted, rc);
}

static bool take_weight(const struct args *args, unsigned *ret_weight)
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
    return take_weight(args, &wanted.weight) ? run(args, &wanted, "added") : EXIT_USAGE;
}

static int replace_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_REPLACE,
                                     .name = args->words[0],
                                     .by = args->words[1],
                                     .address = args->words[2],
                                     .zone = args_text(args, "zone")};
    return take_weight(args, &wanted.weight) ? run(args, &wanted, "replaced") : EXIT_USAGE;
}

static int drain_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_DRAIN, .name = args->words[0]};
    return run(args, &wanted, "drained");
}

static int undrain_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_UNDRAIN, .name = args->words[0]};
    return run(args, &wanted, "takes its share again");
}

static int remove_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_REMOVE, .name = args->words[0]};
    return run(args, &wanted, "removed");
}

static int reweight_run(const struct args *args)
{
    char *end;
    unsigned long weight = strtoul(args->words[1], &end, 10);
    struct kho_node_change wanted = {
        .verb = KHO_NODE_SET, .name = args->words[0], .weight = (unsigned)weight};
    if (*end != '\0' || weight < 1 || weight > 1000000) {
        say("a weight is a number from 1 to 1000000, not '%s'", args->words[1]);
        return EXIT_USAGE;
    }
    return run(args, &wanted, "reweighted");
}

static int zone_run(const struct args *args)
{
    struct kho_node_change wanted = {
        .verb = KHO_NODE_SET, .name = args->words[0], .zone = args->words[1]};
    return run(args, &wanted, "moved to its zone");
}

static int home_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_HOME, .name = args->words[0]};
    wanted.force = args_flag(args, "force");
    wanted.lost = args_text(args, "lost");
    if (wanted.lost != NULL && !wanted.force) {
        say("--lost goes with --force");
        return EXIT_USAGE;
    }
    return run(args, &wanted, "decides the changes of the map");
}

/* Records the address of every node that is found at a seed and not at its address in the map. */
static int move_all(const struct args *args)
{
    int code;
    struct moving moving = {.connection = connection_open(args, &code)};
    if (moving.connection == NULL)
        return code;
    peers_locate(moving.connection, NULL);
    struct peers peers = peers_get(moving.connection->client);
    json_t *moved = must(json_object());
    code = EXIT_DONE;
    for (size_t i = 0; i < peers.count && code == EXIT_DONE; i++) {
        const struct kho_node_change wanted = {.struct_size = sizeof wanted,
                                               .verb = KHO_NODE_MOVE,
                                               .name = peers.errors[i].name,
                                               .address = peers.errors[i].found_at};
        if (wanted.address[0] == '\0')
            continue;
        code = check_address(wanted.address) ? say_change(&wanted, moving_change(&moving, &wanted))
                                             : EXIT_USAGE;
        if (code == EXIT_DONE)
            json_object_set_new(moved, wanted.name, json_string(wanted.address));
        if (code == EXIT_DONE && !args_flag(args, "json"))
            printf("node %s is now at %s, epoch %llu\n", wanted.name, wanted.address,
                   (unsigned long long)moving.change.epoch);
    }
    if (code == EXIT_DONE && args_flag(args, "json"))
        print_json(json_pack("{s:s, s:O}", "status", "ok", "moved", moved), false);
    else if (code == EXIT_DONE && json_object_size(moved) == 0)
        printf("no node was found at a new address; --cluster must list the new addresses\n");
    for (size_t i = 0; i < peers.count; i++)
        if (json_object_get(moved, peers.errors[i].name) != NULL)
            warn_loopback_name(moving.connection->client, peers.errors[i].found_at);
    json_decref(moved);
    free(peers.errors);
    members_warn_addresses(moving.connection->client);
    connection_close(moving.connection);
    return code;
}

static int move_run(const struct args *args)
{
    if (args->word_count != (args_flag(args, "all") ? 0 : 2)) {
        say("wrong number of arguments: kho node move NAME HOST:PORT, or kho node move --all");
        return EXIT_USAGE;
    }
    if (args_flag(args, "all"))
        return move_all(args);
    struct kho_node_change wanted = {
        .verb = KHO_NODE_MOVE, .name = args->words[0], .address = args->words[1]};
    return run(args, &wanted, "answers there now");
}

static int balance_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_BALANCE};
    return run(args, &wanted, "balanced");
}

#define PLAN                                                                                       \
    {                                                                                              \
        "plan", NULL, "change nothing: tell what would be moved, and how long at the --pace"       \
    }

static const struct option_spec come_options[] = {
    {"zone", "ZONE", "where it stands (default: a zone of its own; replace: that of the old one)"},
    {"weight", "N", "its share beside the others' (default 100; replace: that of the old one)"},
    PLAN,
    PACE_OPTION,
    {NULL, NULL, NULL},
};
static const struct option_spec plan_options[] = {PLAN, PACE_OPTION, {NULL, NULL, NULL}};
static const struct option_spec move_options[] = {
    {"all", NULL, "record the address of every moved node that is found among the seeds"},
    {NULL, NULL, NULL},
};
static const struct option_spec home_options[] = {
    {"force", NULL, "the present home is lost for good"},
    {"lost", "NAME,…",
     "all that are lost for good: with --force, where too few are left to decide"},
    {NULL, NULL, NULL},
};

#define AGAIN                                                                                      \
    "  Services go on reading and writing meanwhile. Where it was interrupted, the same command\n" \
    "  goes on; 'kho repair' also brings what is under way to its end."

const struct command command_node_add = {
    .words = "node add",
    .arguments = "NAME HOST:PORT",
    .summary = "take a running node without a map into the cluster, and give it its share",
    .details = AGAIN,
    .options = come_options,
    .words_min = 2,
    .words_max = 2,
    .run = add_run,
};
const struct command command_node_replace = {
    .words = "node replace",
    .arguments = "OLD NEW HOST:PORT",
    .summary = "give all that a node holds, or held, to a new one in its place",
    .details = "  The old one may be lost for good: then the other replicas are copied from. It\n"
               "  leaves the map at the end.\n\n" AGAIN,
    .options = come_options,
    .words_min = 3,
    .words_max = 3,
    .run = replace_run,
};
const struct command command_node_drain = {
    .words = "node drain",
    .arguments = "NAME",
    .summary = "give all that a node holds to the others, so that it can be removed",
    .details = AGAIN,
    .options = plan_options,
    .words_min = 1,
    .words_max = 1,
    .run = drain_run,
};
const struct command command_node_undrain = {
    .words = "node undrain",
    .arguments = "NAME",
    .summary = "let a node that drains, or is drained, take its share again",
    .details = AGAIN,
    .options = plan_options,
    .words_min = 1,
    .words_max = 1,
    .run = undrain_run,
};
const struct command command_node_remove = {
    .words = "node remove",
    .arguments = "NAME",
    .summary = "take a node that holds nothing any more out of the map, or one back that joins",
    .options = plan_options,
    .words_min = 1,
    .words_max = 1,
    .run = remove_run,
};
const struct command command_node_reweight = {
    .words = "node reweight",
    .arguments = "NAME WEIGHT",
    .summary = "change a node's share beside the others'",
    .details = AGAIN,
    .options = plan_options,
    .words_min = 2,
    .words_max = 2,
    .run = reweight_run,
};
const struct command command_node_zone = {
    .words = "node zone",
    .arguments = "NAME ZONE",
    .summary = "say where a node stands: replicas of a record share no zone while there are enough",
    .details = AGAIN,
    .options = plan_options,
    .words_min = 2,
    .words_max = 2,
    .run = zone_run,
};
const struct command command_node_home = {
    .words = "node home",
    .arguments = "NAME",
    .summary = "let another node decide the changes of the map from now on",
    .details =
        "  --force is for a home that is lost for good: the other nodes are told without its "
        "word.\n"
        "  That must be true: a home that still runs somewhere, cut off from here, could decide\n"
        "  another map of the same epoch, and the two sides would refuse each other.\n"
        "  If the home responds and is healthy, --force without --lost is ignored.",
    .options = home_options,
    .words_min = 1,
    .words_max = 1,
    .run = home_run,
};
const struct command command_node_move = {
    .words = "node move",
    .arguments = "NAME HOST:PORT | --all",
    .summary = "say at which address a node answers from now on",
    .details =
        "  It runs there already. With its data folder lost, too, and a new one from 'kho-node\n"
        "  init', it is readmitted; then 'kho repair' brings it what it held.\n\n"
        "  If several nodes have moved, list their new addresses in --cluster. The command\n"
        "  recognises each node by its incarnation, so the nodes can be recorded in any order.",
    .options = move_options,
    .words_min = 0,
    .words_max = 2,
    .run = move_run,
};
const struct command command_node_balance = {
    .words = "node balance",
    .arguments = "",
    .summary = "move partitions until every node holds its share",
    .details = AGAIN,
    .options = plan_options,
    .words_min = 0,
    .words_max = 0,
    .run = balance_run,
};
