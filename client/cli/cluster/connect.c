/* connect.c: finds the cluster (the option "cluster", or else the local cluster), opens a client on
 * its own event loop, and runs that loop until a call has completed. */
#include "client/cli/cluster/connect.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <internal/base/address.h>
#include <internal/program/logger.h>
#include <internal/security/credentials.h>
#include <kho/observe.h>

#include "client/agent/common/kho_conf.h"
#include "client/cli/cluster/etcd.h"
#include "client/cli/cluster/peer_errors.h"
#include "client/cli/util/command.h"
#include "client/cli/util/print.h"
#include "client/cli/util/rules.h"
#include "client/ops/cluster/local_dir.h"

char *cluster_addresses(const struct args *args, const char **ret_dir)
{
    struct target target;
    struct ops_error error;
    *ret_dir = NULL;
    if (target_from_args(args, &target, &error) != 0) {
        report_failure(&error);
        return NULL;
    }
    char *seeds = abort_if_null(strdup(target.seeds));
    *ret_dir = target.local_dir;
    target_fini(&target);
    return seeds;
}

static struct ops_error open_failure;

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

static void closing_cb(const struct connection *connection)
{
    peers_save(connection);
    print_set_denial(kho_denial(connection->client));
}

void connect_init(void)
{
    connection_set_hooks((struct connection_hooks){.slow = slow_cb, .closing = closing_cb});
}

bool certs_role_check(const struct args *args, const char *option, unsigned roles)
{
    struct ops_error error;
    if (role_check(args, option, roles, &error) == 0)
        return true;
    report_failure(&error);
    return false;
}

struct kho_options *connection_options(const struct args *args, const char *addresses,
                                       const char *dir, uint32_t deadline_ms)
{
    struct target target = {.seeds = addresses, .local_dir = dir};
    struct ops_error error;
    struct kho_options *options = NULL;
    int rc = args != NULL ? target_from_args_at(args, addresses, dir, &target, &error) : 0;
    target.deadline_ms = deadline_ms;
    if (rc != 0 || target_options(&target, &options, &error) != 0)
        report_failure(&error);
    target_fini(&target);
    return options;
}

struct connection *connection_open_at(const struct args *args, const char *addresses,
                                      const char *dir, uint32_t deadline_ms, int *ret_status)
{
    struct target target = {.seeds = addresses, .local_dir = dir};
    struct connection *connection = NULL;
    if (args != NULL && target_from_args_at(args, addresses, dir, &target, &open_failure) != 0) {
        report_failure(&open_failure);
        *ret_status = -EPERM;
        return NULL;
    }
    target.deadline_ms = deadline_ms;
    *ret_status = connection_create(&target, &connection, &open_failure);
    target_fini(&target);
    return connection;
}

struct connection *connection_open_briefly(const struct args *args, const char *addresses,
                                           const char *dir, uint32_t deadline_ms, int *ret_status)
{
    struct args identity = {.program = args->program, .command = args->command};
    args_copy_defaults(&identity, args, (const char *const[]){"certs", "purpose", NULL});
    struct connection *connection =
        connection_open_at(&identity, addresses, dir, deadline_ms, ret_status);
    args_fini(&identity);
    return connection;
}

void report_open_failure(const char *addresses, bool local, uint32_t deadline_ms, int status)
{
    (void)addresses, (void)local, (void)deadline_ms, (void)status;
    report_failure(&open_failure);
}

/* Records the rate limit of the client's service, which may explain a later timeout. */
static void note_limit(const struct args *args, struct kho *client)
{
    const char *certs = args_text(args, "certs");
    char error[CREDENTIALS_ERROR_SIZE];
    struct principal own;
    struct kho_map map;
    const void *bytes;
    size_t len;
    if (certs == NULL || kho_map_export(client, &bytes, &len) != 0 ||
        kho_map_decode(bytes, len, &map) != 0 ||
        credentials_read_principal(certs, &own, error) != 0 || own.role != KHO_ROLE_SERVICE)
        return;
    for (uint32_t i = 0; i < rules_counts(&map).limit_count; i++) {
        struct kho_limit limit;
        kho_map_limit(&map, i, &limit);
        if (strcmp(limit.service, own.name) == 0)
            print_set_limit(&limit);
    }
}

struct connection *connection_open(const struct args *args, int *ret_exit)
{
    struct connection *connection = NULL;
    struct target target;
    struct ops_error error;
    *ret_exit = EXIT_USAGE;
    if (target_from_args(args, &target, &error) != 0) {
        report_failure(&error);
        return NULL;
    }
    if (connection_create(&target, &connection, &error) != 0)
        *ret_exit = report_failure(&error);
    else
        note_limit(args, connection->client);
    target_fini(&target);
    return connection;
}

struct connection *connection_open_admin(const struct args *args, int *ret_exit)
{
    struct connection *connection = connection_open(args, ret_exit);
    if (connection != NULL)
        connection_refresh(connection);
    return connection;
}

void report_unchanged(void)
{
    report_message("nothing to do: the cluster map already contains this change");
}
