/* connect.c: finds the cluster (the option "cluster", or else the local cluster), opens a client on
 * its own event loop, and runs that loop until a call has completed.
 *
 * A client may fail to close within the grace period, because it retains writes for an unreachable
 * replica or is still resolving a host name. The client and its loop then stay allocated. The next
 * connection_open_at() frees them if they have finished closing by then. */
#include "client/cli/cluster/connect.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <internal/base/address.h>
#include <internal/security/credentials.h>
#include <kho/observe.h>

#include "client/cli/cluster/etcd.h"
#include "client/cli/cluster/peer_errors.h"
#include "client/ops/cluster/local_dir.h"
#include "client/cli/util/command.h"
#include "client/cli/util/config.h"
#include "client/cli/util/logger.h"
#include "client/cli/util/print.h"
#include "client/cli/util/rules.h"

enum { CLOSE_GRACE_MS = 300, CLOSE_SILENT_MS = 20, REPORT_WAITING_MS = 2000 };

static struct connection *closing_connections; /* connections that did not close in time */

/* Returns true if the current directory holds a local cluster to which not all seeds belong. */
static bool differs_from_local(const char *seeds)
{
    struct address address;
    char *local = local_addresses(LOCAL_DIR);
    bool differs = false;
    for (struct address_list list = {.rest = seeds}; local != NULL && address_list_next(&list);)
        if (address_parse(list.item, list.len, &address) == NULL)
            differs |= !address_list_has(local, &address);
    free(local);
    return differs;
}

/* Returns a copy of the seeds, or NULL after printing an error. */
static char *checked_seeds(const struct args *args, const char *seeds)
{
    char message[ADDRESS_MESSAGE_SIZE];
    const char *source = args_source(args, "cluster");
    if (!address_list_check(seeds, message, sizeof message)) {
        if (strpbrk(seeds, "," ADDRESS_SPACE) != NULL)
            report_message("%s: %s (the list is '%s')", source, message, seeds);
        else
            report_message("%s: %s", source, message);
        return NULL;
    }
    /* A login script may have set the variable, so the user may well mean the local cluster. */
    if (!args_given(args, "cluster") && differs_from_local(seeds)) {
        report_message("%s and ./" LOCAL_DIR
                       " name different clusters; choose one with --dir " LOCAL_DIR
                       " or --cluster %s, or leave this directory",
                       source, seeds);
        return NULL;
    }
    return exit_if_null(strdup(seeds));
}

char *cluster_addresses(const struct args *args, const char **ret_dir)
{
    static bool reported;
    *ret_dir = NULL;
    if (args_flag(args, "cluster"))
        return checked_seeds(args, args_text(args, "cluster"));
    *ret_dir = args_flag(args, "dir") ? args_text(args, "dir") : LOCAL_DIR;
    char *local = local_addresses(*ret_dir);
    bool overrides_file = args->cluster_file != NULL && !args_flag(args, "dir");
    if (local == NULL && overrides_file)
        report_message("./" LOCAL_DIR " overrides %s, but holds no local cluster; remove it, leave "
                       "this directory, or use --cluster HOST:PORT,...",
                       args->cluster_file);
    else if (local == NULL)
        report_message("no cluster was given and %s holds no local cluster; use --cluster "
                       "HOST:PORT,..., set KHO_CLUSTER, write \"cluster = HOST:PORT,...\" in "
                       "/etc/kho/kho.conf, or start one with 'kho local up'",
                       *ret_dir);
    else if (overrides_file && !reported)
        fprintf(stderr, "kho: using the local cluster in ./" LOCAL_DIR ", not the one in %s\n",
                args->cluster_file);
    reported = true;
    return local;
}

void waited_status_cb(struct kho *client, int status, void *arg)
{
    struct waited_status *waited = arg;
    (void)client;
    waited->status = status;
    waited->done = true;
}

void connection_wait(struct connection *connection, const bool *done)
{
    while (!*done) {
        if (uv_run(&connection->loop, UV_RUN_ONCE) == 0 && !*done) {
            report_error(KHO_EINTERNAL, "%s: the event loop has nothing left to wait for",
                         kho_strerror(KHO_EINTERNAL));
            print_finish(EXIT_OTHER);
            exit(EXIT_OTHER);
        }
    }
}

static void timer_cb(uv_timer_t *timer)
{
    struct connection *connection = timer->data;
    connection->timed_out = true;
}

static void timer_begin(struct connection *connection, uint32_t ms)
{
    connection->timed_out = false;
    uv_timer_start(&connection->timer, timer_cb, ms, 0);
}

static void interrupt_cb(uv_signal_t *handle, int number)
{
    struct connection *connection = handle->data;
    (void)number;
    uv_signal_stop(handle);
    connection->interrupted(connection->interrupted_arg);
}

void connection_on_interrupt(struct connection *connection, void (*cb)(void *arg), void *arg)
{
    connection->interrupted = cb;
    connection->interrupted_arg = arg;
    uv_signal_init(&connection->loop, &connection->interrupt);
    connection->interrupt.data = connection;
    uv_signal_start(&connection->interrupt, interrupt_cb, SIGINT);
}

void connection_off_interrupt(struct connection *connection)
{
    if (connection->interrupted != NULL)
        uv_signal_stop(&connection->interrupt);
}

void connection_sleep(struct connection *connection, uint32_t ms)
{
    timer_begin(connection, ms);
    connection_wait(connection, &connection->timed_out);
}

static void report_waiting_cb(uv_timer_t *timer)
{
    const struct connection *connection = timer->data;
    struct small_text time;
    report_message("no response from %s yet; waiting for up to %s", connection->cluster,
                   human_seconds(connection->deadline_ms / 1000.0, &time));
}

/* Schedules a message that tells a user at a terminal that no node has responded yet. It is printed
 * only for the first connection, because the daemon reconnects repeatedly. */
static void report_waiting(struct connection *connection)
{
    static bool reported;
    if (!reported && isatty(STDERR_FILENO) && connection->deadline_ms > REPORT_WAITING_MS)
        uv_timer_start(&connection->timer, report_waiting_cb, REPORT_WAITING_MS, 0);
    reported = true;
}

static void connection_free(struct connection *connection)
{
    uv_close((uv_handle_t *)&connection->timer, NULL);
    if (connection->interrupted != NULL)
        uv_close((uv_handle_t *)&connection->interrupt, NULL);
    uv_run(&connection->loop, UV_RUN_DEFAULT);
    uv_loop_close(&connection->loop);
    free(connection->cluster);
    free(connection->local_dir);
    free(connection);
}

/* Frees the connections that have finished closing in the meantime, for example after a slow name
 * lookup. Otherwise the daemon would run out of file descriptors. */
static void free_closed_connections(void)
{
    for (struct connection **at = &closing_connections, *connection; (connection = *at) != NULL;) {
        uv_run(&connection->loop, UV_RUN_NOWAIT);
        if (connection->closed) {
            *at = connection->next;
            connection_free(connection);
        } else {
            at = &connection->next;
        }
    }
}

bool certs_options(const struct args *args, struct kho_options *options)
{
    static const char *const names[] = {"certs", "purpose"};
    for (size_t i = 0; args != NULL && i < KHO_COUNT_OF(names); i++) {
        int rc = kho_options_set(options, names[i], args_text(args, names[i]));
        if (rc != 0) {
            report_error(rc == -EINVAL ? CLI_EUSAGE : rc, "%s: %s", args_source(args, names[i]),
                         kho_options_error(options));
            return false;
        }
    }
    return true;
}

bool certs_are_auditors(const struct args *args)
{
    const char *certs = args_text(args, "certs");
    char error[CREDENTIALS_ERROR_SIZE];
    struct principal own;
    return certs != NULL && credentials_read_principal(certs, &own, error) == 0 &&
           own.role == KHO_ROLE_AUDITOR;
}

bool certs_role_check(const struct args *args, const char *option, unsigned roles)
{
    const char *certs = args_text(args, option);
    char error[CREDENTIALS_ERROR_SIZE];
    struct principal own;
    if (certs == NULL || credentials_read_principal(certs, &own, error) != 0 ||
        (roles & 1u << own.role) != 0)
        return true;
    report_error(KHO_EDENIED,
                 "%s: 'kho %s' needs the certificate of %s, but %s belongs to the %s %s; see 'kho "
                 "help cert issue'",
                 args_source(args, option), args->command->words,
                 roles == ROLES_ADMIN ? "an admin" : "a monitor, an auditor or an admin", certs,
                 kho_role_name(own.role), own.name);
    return false;
}

/* Makes the admin's certificate the default for a secured local cluster. Returns false after
 * printing an error. */
static bool local_certs_option(const struct args *args, const char *dir,
                               struct kho_options *options)
{
    bool given = args != NULL && args_flag(args, "certs");
    const char *certs = dir != NULL && !given ? local_certs(dir) : NULL;
    int rc = certs != NULL ? kho_options_set(options, "certs", certs) : 0;
    if (rc != 0)
        report_error(rc, "the local cluster's admin: %s", kho_options_error(options));
    return rc == 0;
}

struct kho_options *connection_options(const struct args *args, const char *addresses,
                                       const char *dir, uint32_t deadline_ms)
{
    struct kho_options *options = exit_if_null(kho_options_create());
    uint8_t cluster_id[LOCAL_CLUSTER_ID];
    char text[2 * LOCAL_CLUSTER_ID + 1];
    if (!certs_options(args, options) || !local_certs_option(args, dir, options) ||
        !etcd_options(args, dir, options)) {
        kho_options_destroy(options);
        return NULL;
    }
    kho_options_set(options, "cluster", addresses);
    if (deadline_ms != 0) {
        snprintf(text, sizeof text, "%u",
                 deadline_ms < KHO_DEADLINE_MAX_MS ? deadline_ms : KHO_DEADLINE_MAX_MS);
        kho_options_set(options, "deadline_ms", text);
    }
    if (dir != NULL && local_cluster_id(dir, cluster_id)) {
        for (size_t i = 0; i < sizeof cluster_id; i++)
            snprintf(text + 2 * i, 3, "%02x", cluster_id[i]);
        kho_options_set(options, "cluster_id", text);
    }
    return options;
}

/* Logs the client's events about its certificate. The daemons report the others in their own way.
 */
static void event_cb(struct kho *client, const struct kho_event *event, void *arg)
{
    (void)client, (void)arg;
    if (logger_started() && strncmp(event->code, "certificate_", strlen("certificate_")) == 0)
        logger_event(event->error != 0 ? LEVEL_ERROR : LEVEL_INFO, event->code, event->error, NULL,
                     "%s", event->message);
}

struct connection *connection_open_at(const struct args *args, const char *addresses,
                                      const char *dir, uint32_t deadline_ms, int *ret_status)
{
    struct waited_status opened = {.done = false};
    free_closed_connections();
    struct kho_options *options = connection_options(args, addresses, dir, deadline_ms);
    if (options == NULL) {
        *ret_status = -EPERM;
        return NULL;
    }
    struct connection *connection = exit_if_null(calloc(1, sizeof *connection));
    connection->deadline_ms = deadline_ms;
    int rc = uv_loop_init(&connection->loop);
    if (rc < 0) {
        kho_options_destroy(options);
        free(connection);
        *ret_status = rc;
        return NULL;
    }
    connection->cluster = exit_if_null(strdup(addresses));
    connection->local_dir = dir != NULL ? exit_if_null(strdup(dir)) : NULL;
    uv_timer_init(&connection->loop, &connection->timer);
    connection->timer.data = connection;
    rc = kho_open(&connection->loop, options, waited_status_cb, &opened, &connection->client);
    kho_options_destroy(options);
    if (rc == 0) {
        kho_on_event(connection->client, event_cb, NULL);
        report_waiting(connection);
        connection_wait(connection, &opened.done);
        uv_timer_stop(&connection->timer);
        rc = opened.status;
    }
    if (rc == 0)
        return connection;
    *ret_status = rc;
    connection_close(connection);
    return NULL;
}

struct connection *connection_open_briefly(const struct args *args, const char *addresses,
                                           const char *dir, uint32_t deadline_ms, int *ret_status)
{
    struct args identity = {.command = args->command};
    args_copy_defaults(&identity, args, (const char *const[]){"certs", "purpose", NULL});
    struct connection *connection =
        connection_open_at(&identity, addresses, dir, deadline_ms, ret_status);
    args_fini(&identity);
    return connection;
}

void report_open_failure(const char *addresses, bool local, uint32_t deadline_ms, int status)
{
    struct small_text time;
    if (exit_code_for_status(status) == EXIT_DENIED) {
        report_error(status, "cannot connect to %s: %s", addresses, kho_strerror(status));
        peers_report_saved_except(status);
        return;
    }
    report_error(status, "no node at %s returned the cluster map within %s%s", addresses,
                 human_seconds(deadline_ms / 1000.0, &time),
                 local ? "; are they running ('kho local status', 'kho local up')?"
                 : status == -ECONNREFUSED ? "; are they running?"
                                           : "");
    if (!peers_report_saved())
        report_message("%s", peers_describe_error(status == KHO_EDEADLINE ? -ETIMEDOUT : status));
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
    uint32_t deadline_ms = CONNECT_DEADLINE_MS;
    int status = 0;
    *ret_exit = EXIT_USAGE;
    if (!args_duration(args, "deadline", &deadline_ms))
        return NULL;
    const char *dir;
    char *addresses = cluster_addresses(args, &dir);
    if (addresses == NULL)
        return NULL;
    struct connection *connection = connection_open_at(args, addresses, dir, deadline_ms, &status);
    if (connection == NULL && status != -EPERM) {
        report_open_failure(addresses, dir != NULL, deadline_ms, status);
        *ret_exit = exit_code_for_status(status);
    }
    if (connection != NULL) {
        connection->explicit_seeds = dir == NULL;
        note_limit(args, connection->client);
    }
    free(addresses);
    return connection;
}

static void connection_refresh(struct connection *connection)
{
    struct waited_status waited = {.done = false};
    int rc =
        kho_map_refresh(connection->client, connection->deadline_ms, waited_status_cb, &waited);
    if (rc == 0)
        connection_wait(connection, &waited.done);
    connection->refresh_error = rc != 0 ? rc : waited.status;
}

struct connection *connection_open_admin(const struct args *args, int *ret_exit)
{
    struct connection *connection = connection_open(args, ret_exit);
    if (connection != NULL)
        connection_refresh(connection);
    return connection;
}

int connection_final_status(const struct connection *connection, int status)
{
    bool depends_on_map = status == -ENOENT || status == -EEXIST || status == -EBUSY ||
                          status == -EINVAL || status == -EALREADY || status == KHO_ENOCOLLECTION ||
                          status == KHO_ECOLLECTIONEXISTS || status == KHO_ENOTAUTHORITY;
    return depends_on_map && connection->refresh_error != 0 ? connection->refresh_error : status;
}

bool connection_has_collection(const struct connection *connection, const char *collection)
{
    struct kho_cluster_info info;
    if (kho_cluster(connection->client, &info) != 0)
        return false;
    for (size_t i = 0; i < info.collection_count; i++)
        if (strcmp(info.collections[i].name, collection) == 0)
            return true;
    return false;
}

void connection_refresh_if_missing(struct connection *connection, const char *collection)
{
    if (!connection_has_collection(connection, collection))
        connection_refresh(connection);
}

int connection_plan_status(const struct connection *connection)
{
    if (connection->refresh_error == KHO_EAUTHORITYUNREACHABLE)
        return connection->refresh_error;
    if (connection->refresh_error != 0)
        report_message("the map authority did not confirm the map, so the change may fail: %s",
                       kho_strerror(connection->refresh_error));
    return 0;
}

void report_unchanged(void)
{
    report_message("nothing to do: the cluster map already contains this change");
}

uint32_t connection_collection_id(struct connection *connection, const char *name)
{
    struct kho_cluster_info info;
    connection_refresh_if_missing(connection, name);
    if (kho_cluster(connection->client, &info) != 0)
        return 0;
    for (size_t i = 0; i < info.collection_count; i++)
        if (strcmp(info.collections[i].name, name) == 0)
            return info.collections[i].id;
    return 0;
}

bool connection_collection_held(struct connection *connection, const char *collection)
{
    struct kho_cluster_info info;
    size_t count = kho_cluster(connection->client, &info) == 0 ? info.collection_count : 0;
    for (size_t i = 0; i < count; i++)
        if (strcmp(info.collections[i].name, collection) == 0)
            return info.collections[i].held != 0;
    return false;
}

int connection_create_collection(struct connection *connection, const char *collection)
{
    const struct kho_collection_info settings = {.name = collection,
                                                 .separator = -1,
                                                 .unaudited =
                                                     strcmp(collection, HEALTH_COLLECTION) == 0};
    struct waited_status waited = {.done = false};
    int rc = kho_collection_create_with(connection->client, &settings, connection->deadline_ms,
                                        waited_status_cb, &waited);
    if (rc == 0) {
        connection_wait(connection, &waited.done);
        rc = waited.status;
    }
    return rc == KHO_ECOLLECTIONEXISTS ? 0 : rc;
}

static void closed_cb(struct kho *client, int status, void *arg)
{
    struct connection *connection = arg;
    (void)client;
    (void)status;
    connection->closed = true;
    connection->client = NULL;
}

void connection_close(struct connection *connection)
{
    if (connection == NULL)
        return;
    timer_begin(connection, connection->node_silent ? CLOSE_SILENT_MS : CLOSE_GRACE_MS);
    if (connection->client != NULL) {
        peers_save(connection);
        print_set_denial(kho_denial(connection->client));
        kho_close(connection->client, closed_cb, connection);
    } else {
        connection->closed = true;
    }
    while (!connection->closed && !connection->timed_out)
        uv_run(&connection->loop, UV_RUN_ONCE);
    if (!connection->closed) {
        connection->next = closing_connections;
        closing_connections = connection;
        return;
    }
    connection_free(connection);
}
