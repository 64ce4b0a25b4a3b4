/* connection.c: see connection.h. */
#include "bench/cluster/connection.h"

#include <errno.h>

#include <internal/base/address.h>

#include "bench/util/message.h"

int connection_open(struct connection **ret_connection, const char *seeds, const char *certs)
{
    return connection_open_with_etcd(ret_connection, seeds, certs, &(struct target_etcd){0});
}

int connection_open_with_etcd(struct connection **ret_connection, const char *seeds,
                              const char *certs, const struct target_etcd *etcd)
{
    const struct target target = {.seeds = seeds,
                                  .certs = certs,
                                  .etcd = *etcd,
                                  .deadline_ms = CONNECT_DEADLINE_MS,
                                  .lingers = true};
    struct ops_error error;
    char message[ADDRESS_MESSAGE_SIZE];
    int status = address_list_check(seeds, message, sizeof message)
                     ? connection_create(&target, ret_connection, &error)
                     : ops_fail(&error, -EINVAL, "--cluster: %s", message);
    if (status == 0)
        (*ret_connection)->deadline_ms = CONNECTION_DEADLINE_MS;
    else
        fail_with(&error);
    return status;
}

int connection_flush(struct connection *connection)
{
    struct waited_status waited = {.done = false};
    int error = kho_flush(connection->client, connection->deadline_ms, waited_status_cb, &waited);
    return connection_await(connection, error, &waited);
}
