/* connection.c: makes a library call synchronous by running the event loop until its callback has
 * run. */
#include "bench/cluster/connection.h"

#include <errno.h>

#include <internal/base/address.h>

#include <string.h>

#include "bench/util/message.h"

void connection_done(struct kho *client, int status, void *arg)
{
    struct connection *connection = arg;
    (void)client;
    connection->ended = true;
    connection->status = status;
}

int connection_wait(struct connection *connection, int error)
{
    if (error != 0)
        return error;
    while (!connection->ended)
        uv_run(&connection->loop, UV_RUN_ONCE);
    connection->ended = false;
    return connection->status;
}

/* Prints why the client could not use each of the addresses that it was given. */
static void print_peer_errors(struct kho *client)
{
    struct kho_peer_error errors[16];
    size_t count = kho_peer_errors(client, errors, KHO_COUNT_OF(errors));
    for (size_t i = 0; i < count && i < KHO_COUNT_OF(errors); i++)
        warnx("cannot connect to %s: %s", errors[i].address, kho_strerror(errors[i].cause));
}

int connection_options(const char *seeds, const char *certs, struct kho_options **ret_options)
{
    char message[ADDRESS_MESSAGE_SIZE];
    if (!address_list_check(seeds, message, sizeof message)) {
        warnx("--cluster: %s", message);
        return -EINVAL;
    }
    struct kho_options *options = kho_options_create();
    if (options == NULL)
        return -ENOMEM;
    kho_options_set(options, "cluster", seeds);
    int error = kho_options_set(options, "certs", certs);
    if (error == 0) {
        *ret_options = options;
        return 0;
    }
    warnx("--certs: %s", kho_options_error(options));
    kho_options_destroy(options);
    return error;
}

int connection_open(struct connection *connection, const char *seeds, const char *certs,
                    bool no_compression)
{
    struct kho_options *options;
    *connection = (struct connection){.client = NULL};
    int error = connection_options(seeds, certs, &options);
    if (error != 0)
        return error;
    error = uv_loop_init(&connection->loop);
    if (error != 0) {
        kho_options_destroy(options);
        return error;
    }
    if (no_compression)
        kho_options_set(options, "compress_min", "off");
    error = kho_open(&connection->loop, options, connection_done, connection, &connection->client);
    kho_options_destroy(options);
    if (error != 0) {
        uv_loop_close(&connection->loop);
        return error;
    }
    error = connection_wait(connection, 0);
    if (error != 0) {
        print_peer_errors(connection->client);
        connection_close(connection);
    }
    return error;
}

void connection_close(struct connection *connection)
{
    if (connection->client == NULL)
        return;
    kho_close(connection->client, NULL, NULL);
    uv_run(&connection->loop, UV_RUN_DEFAULT);
    uv_loop_close(&connection->loop);
    connection->client = NULL;
}

struct verify_call {
    struct connection *connection;
    struct kho_verify_result *sum;
};

static void on_verified(struct kho *client, int status, const struct kho_verify_result *results,
                        size_t count, void *arg)
{
    struct verify_call *call = arg;
    for (size_t i = 0; i < count; i++) {
        call->sum->partitions_differing += results[i].partitions_differing;
        call->sum->partitions_unreached += results[i].partitions_unreached;
        call->sum->partitions_damaged += results[i].partitions_damaged;
        call->sum->records += results[i].records;
    }
    connection_done(client, status, call->connection);
}

int connection_verify(struct connection *connection, const char *name,
                      struct kho_verify_result *sum)
{
    struct verify_call call = {connection, sum};
    return connection_wait(connection, kho_verify(connection->client, name, CONNECTION_DEADLINE_MS,
                                                  on_verified, &call));
}

int connection_flush(struct connection *connection)
{
    return connection_wait(connection, kho_flush(connection->client, CONNECTION_DEADLINE_MS,
                                                 connection_done, connection));
}

uint64_t connection_stat(const struct kho_node_status *node, const char *name)
{
    for (size_t i = 0; i < node->stat_count; i++)
        if (strcmp(node->stat_names[i], name) == 0)
            return node->stats[i];
    return 0;
}
