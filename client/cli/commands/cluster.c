/* cmd_cluster.c: cluster init: makes a cluster of running nodes that have no map yet, and keeps a
 * copy of its first map in a file; cluster move: where its changes are decided.
 *
 * With --etcd a new cluster is made as any other and moved there right after: if that is
 * interrupted, it is a whole cluster, and `cluster move` goes on. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <base/address.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/cluster/create.h"
#include "client/cli/cluster/etcd.h"
#include "client/cli/cluster/topology.h"
#include "client/cli/commands/commands.h"
#include "client/cli/util/print.h"

/* Joins the arguments, each of which may be a list, into one list with commas. A valid address gets
 * its canonical form. An invalid or empty one is kept, so that the library reports it. */
static char *join(const struct args *args)
{
    char *joined = NULL;
    size_t size = 0;
    FILE *out = must(open_memstream(&joined, &size));
    const char *separator = "";
    for (size_t i = 0; i < args->word_count; i++) {
        const char *word = args->words[i];
        struct address_list list = {.rest =
                                        word[0] == '\0' ? "," : word + (i > 0 && word[0] == ',')};
        for (; address_list_next(&list); separator = ",") {
            struct address address;
            struct address_text text;
            if (address_parse(list.item, list.len, &address) == NULL)
                fprintf(out, "%s%s", separator, address_format(address.host, address.port, &text));
            else
                fprintf(out, "%s%.*s%s", separator, (int)list.len, list.item,
                        list.len == 0 ? "," : "");
        }
    }
    return must(fclose(out) == 0 ? joined : NULL);
}

static int move_at(const struct args *args, const char *addresses, uint32_t deadline_ms)
{
    const struct kho_cluster_move to_etcd = {.struct_size = sizeof to_etcd};
    int status = 0;
    struct connection *connection = connection_open_at(args, addresses, NULL, deadline_ms, &status);
    if (connection != NULL)
        status = etcd_move(connection, &to_etcd);
    else
        say("the cluster is made, but can't be moved to etcd: %s", kho_strerror(status));
    connection_close(connection);
    return status;
}

static int init_run(const struct args *args)
{
    uint64_t partitions = 0, replicas = 0, write_quorum = 0, read_quorum = 0;
    uint32_t deadline_ms = 10000;
    if (!args_number(args, "partitions", 1, 8192, &partitions) ||
        !args_number(args, "replicas", 1, 7, &replicas) ||
        !args_number(args, "write-quorum", 1, 7, &write_quorum) ||
        !args_number(args, "read-quorum", 1, 7, &read_quorum) ||
        !args_duration(args, "deadline", &deadline_ms))
        return EXIT_USAGE;
    char *addresses = join(args);
    struct kho_cluster_plan plan = {
        .struct_size = sizeof plan,
        .addresses = addresses,
        .names = args_text(args, "names"),
        .zones = args_text(args, "zones"),
        .partitions = (uint32_t)partitions,
        .replicas = (unsigned)replicas,
        .write_quorum = (unsigned)write_quorum,
        .read_quorum = (unsigned)read_quorum,
    };
    const char *map = args_text(args, "map") != NULL ? args_text(args, "map") : "kho.map";
    bool kept = false;
    int rc = cluster_init_at(&plan, deadline_ms, map, &kept);
    if (rc == 0)
        members_warn_loopback_names(addresses, addresses);
    if (rc == 0 && args_text(args, "etcd") != NULL)
        rc = move_at(args, addresses, deadline_ms);
    if (rc == 0 && args_flag(args, "json"))
        print_json(json_pack("{s:s, s:s, s:s?}", "status", "ok", "addresses", addresses, "map",
                             kept ? map : NULL),
                   false);
    else if (rc == 0)
        printf("the cluster is made%s%s\nexport KHO_CLUSTER=%s\n",
               kept ? "; its first map is in " : "", kept ? map : "", addresses);
    free(addresses);
    return exit_of(rc);
}

static const struct option_spec init_options[] = {
    {"names", "A,B,C", "the nodes' names (default a,b,c,…)"},
    {"zones", "X,Y,Z", "the nodes' zones (default: each its own)"},
    {"replicas", "R", "how many nodes hold each record (default 3, or all if fewer)"},
    {"write-quorum", "W", "acknowledgements of a write (default: a majority)"},
    {"read-quorum", "Q", "answers of a read (default: the fewest that overlap)"},
    {"partitions", "P", "a power of two, fixed for ever (default 4096)"},
    {"map", "FILE", "where a copy of the first map goes (default kho.map)"},
    {NULL, NULL, NULL},
};

const struct command command_cluster_init = {
    .words = "cluster init",
    .arguments = "HOST:PORT…",
    .summary = "make a cluster of running nodes that have no map yet",
    .details =
        "  The first node becomes the home of the map: later changes are decided there. A node\n"
        "  that belongs to a cluster already is refused. With --etcd they are decided in etcd "
        "from\n"
        "  then on (see kho help cluster move).\n\n"
        "  The default port is 7700. Clients must be able to use the addresses as they are given:\n"
        "  use loopback addresses for all nodes or for none.",
    .options = init_options,
    .words_min = 1,
    .words_max = -1,
    .run = init_run,
};

static int move_run(const struct args *args)
{
    const struct kho_cluster_move move = {.struct_size = sizeof move,
                                          .home = args_text(args, "home"),
                                          .force = args_flag(args, "force")};
    int code;
    if (move.force)
        say("--force: what etcd held until now must be lost for good; if it still decides for "
            "anybody, the two can decide different maps, and their nodes refuse each other");
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    struct kho_cluster_info info = {0};
    uint64_t epoch_before = kho_cluster(connection->client, &info) == 0 ? info.epoch : 0;
    int rc = etcd_move(connection, &move);
    if (rc == 0)
        rc = kho_cluster(connection->client, &info);
    if (rc == 0 && info.epoch == epoch_before)
        say_unchanged();
    if (rc == 0 && args_flag(args, "json"))
        print_json(json_pack("{s:s, s:s, s:I}", "status", "ok", "decided_in",
                             info.in_etcd ? "etcd" : "home", "epoch", (json_int_t)info.epoch),
                   false);
    else if (rc == 0)
        printf("changes are decided %s%s (epoch %llu)\n", info.in_etcd ? "in etcd" : "at node ",
               info.in_etcd ? "" : info.home, (unsigned long long)info.epoch);
    connection_close(connection);
    return rc == -ENOENT ? EXIT_NOT_FOUND : exit_of(rc);
}

static const struct option_spec move_options[] = {
    {"home", "NODE", "back from etcd: this node decides from now on"},
    {"force", NULL, "what etcd held is lost for good: the one named by --etcd takes its place"},
    {NULL, NULL, NULL},
};

const struct command command_cluster_move = {
    .words = "cluster move",
    .arguments = "",
    .summary = "let etcd (--etcd URL,…) decide the changes of the map, or a node again",
    .details =
        "  Reads and writes never wait for etcd; while it is away only changes do. From then on "
        "each\n"
        "  command that changes the cluster wants --etcd or KHO_ETCD. Where a move was "
        "interrupted,\n"
        "  the same command goes on.\n\n"
        "  --force must be true: where the other etcd still decides for somebody, the two could\n"
        "  decide different maps, and their nodes would refuse each other.",
    .options = move_options,
    .words_min = 0,
    .words_max = 0,
    .run = move_run,
};
