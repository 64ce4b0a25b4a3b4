/* connect.c: see connect.h. */
#include "client/tools/cli/common/connect.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <internal/api/certs_reuse.h>
#include <internal/base/base.h>
#include <internal/security/credentials.h>

#include "client/tools/cli/common/peer_errors.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/rules.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/membership/authority.h"
#include "client/tools/ops/policy/withdrawal.h"

enum { DELIVERY_MS = 3000 };

/* The connection through which the command may change the map, or NULL, and its first epoch. */
static struct connection *changing;
static uint64_t epoch_before;

/* Tells a user at a terminal that no node has responded yet. It does so only once, because a job
 * reconnects repeatedly. */
static void slow_cb(const struct connection *connection)
{
    static bool reported;
    struct small_text time;
    if (!reported && isatty(STDERR_FILENO))
        report_message("no response from %s yet; waiting for up to %s", connection->cluster,
                       human_seconds(connection->deadline_ms / 1000.0, &time));
    reported = true;
}

static uint64_t epoch_of(const struct connection *connection)
{
    struct kho_map map;
    return topology_map(connection->client, &map) ? map.epoch : 0;
}

/* A change needs only a majority. A node that was busy for a moment would keep the old map, and the
 * cluster would be degraded until a client relays the new one. This gives such a node more time,
 * unless a node has failed. */
static void deliver_change(struct connection *connection)
{
    struct waited_status waited = {.done = false};
    struct peers peers = peers_get(connection->client);
    bool node_failed = false;
    for (size_t i = 0; i < peers.count; i++)
        node_failed |= peers.errors[i].kind == KHO_PEER_NODE && peers.errors[i].cause != -ETIMEDOUT;
    free(peers.errors);

    if (node_failed || connection->refresh_error != 0 || epoch_of(connection) == epoch_before)
        return;

    uv_update_time(&connection->loop);
    int rc = kho_map_push(connection->client, kho_min(connection->deadline_ms, DELIVERY_MS),
                          waited_status_cb, &waited);
    (void)connection_await(connection, rc, &waited);
}

static void closing_cb(const struct connection *connection)
{
    peers_save(connection);
    print_set_denial(kho_denial(connection->client));
    if (connection == changing) {
        deliver_change(changing);
        changing = NULL;
    }
}

void connect_init(void)
{
    connection_set_hooks((struct connection_hooks){.slow = slow_cb, .closing = closing_cb});

    /* The check of the options, the connection and each lane would all load the certificate. */
    kho_certs_enable_reuse();
}

char *cluster_options_text(const struct args *args)
{
    /* --dir comes first, because it is refused after --cluster. */
    static const char *const options[] = {"dir",     "cluster",   "certs",
                                          "etcd",    "etcd-user", "etcd-password-file",
                                          "etcd-ca", "etcd-cert", "etcd-key"};
    char *text = ops_copy(NULL, 0);
    for (size_t i = 0; i < KHO_COUNT_OF(options); i++) {
        if (!args_given(args, options[i]))
            continue;
        char *before = text;
        text = ops_format("%s --%s %s", before, options[i],
                          shell_word(args_text(args, options[i])).text);
        free(before);
    }
    return text;
}

bool certs_role_check(const struct args *args, const char *option, unsigned roles)
{
    struct ops_error error;
    if (role_check(args, option, roles, &error) == 0)
        return true;
    report_failure(&error);
    return false;
}

/* Records the rate limit of the client's service, which may explain a later timeout. */
static void note_limit(const struct args *args, struct kho *client)
{
    const char *certs = args_text(args, "certs");
    char error[CREDENTIALS_ERROR_SIZE];
    struct principal own;
    struct kho_map map;
    if (certs == NULL || !topology_map(client, &map) || rules_counts(&map).limit_count == 0 ||
        credentials_read_principal(certs, &own, error) != 0 || own.role != KHO_ROLE_SERVICE)
        return;
    for (uint32_t i = 0; i < rules_counts(&map).limit_count; i++) {
        struct kho_limit limit;
        kho_map_limit(&map, i, &limit);
        if (strcmp(limit.service, own.name) == 0)
            print_set_limit(&limit);
    }
}

static struct connection *open_target(const struct args *args, bool is_brief, int *ret_exit)
{
    struct connection *connection = NULL;
    struct target target;
    struct ops_error error;
    *ret_exit = EXIT_USAGE;
    if (target_from_args(args, &target, &error) != 0) {
        report_failure(&error);
        return NULL;
    }

    target.is_brief = is_brief;
    if (connection_create(&target, &connection, &error) != 0)
        *ret_exit = report_failure(&error);
    else
        note_limit(args, connection->client);
    target_fini(&target);
    return connection;
}

struct connection *connection_open(const struct args *args, int *ret_exit)
{
    return open_target(args, false, ret_exit);
}

struct connection *connection_open_brief(const struct args *args, int *ret_exit)
{
    return open_target(args, true, ret_exit);
}

struct connection *connection_open_admin(const struct args *args, int *ret_exit)
{
    struct connection *connection = connection_open(args, ret_exit);
    if (connection == NULL)
        return NULL;
    connection_refresh(connection);
    changing = connection;
    epoch_before = epoch_of(connection);
    return connection;
}

void report_unchanged(void)
{
    report_message("nothing to do: the cluster map already contains this change");
}

int report_plan_obstacle(const struct args *args, const struct connection *connection)
{
    print_flush();
    if (!certs_role_check(args, "certs", ROLES_ADMIN))
        return EXIT_DENIED;

    int status = connection->refresh_error;
    if (status == 0)
        return EXIT_OK;
    return report_error(status, "this plan cannot be carried out: %s", ops_strerror(status));
}

int report_way_out(const struct args *args, const struct connection *connection, int code)
{
    struct kho_map_node successor;
    if (code != EXIT_UNAVAILABLE || connection->refresh_error != KHO_EAUTHORITYUNREACHABLE ||
        !authority_successor(connection->client, NULL, &successor))
        return code;
    char *cluster = cluster_options_text(args), *options = ops_format("--force%s", cluster);
    report_message("if the change cannot wait for the map authority, make sure that its node is "
                   "not running, name another one, and repeat the change:\n"
                   "  kho cluster set-authority %s",
                   shell_with_options(successor.name, options).text);
    free(cluster);
    free(options);
    return code;
}

int report_withdrawal(struct connection *connection)
{
    char *names = withdrawal_deliver(connection);
    changing = NULL; /* The nodes have had their time. */
    if (names == NULL)
        return EXIT_OK;

    int code =
        report_error(OPS_EUNHEALTHY,
                     "the cluster map is committed, but these nodes have not received it: %s; "
                     "until the repair daemon "
                     "or 'kho repair' delivers it, they still allow any withdrawn access",
                     names);

    json_t *list = abort_if_null(json_array());
    for (char *rest = names; rest != NULL;)
        json_array_append_new(list, json_string(strsep(&rest, ",")));
    print_json_member("unreached", list);
    free(names);
    return code;
}
