/* connection.c: see connection.h. */
#include "bench/cluster/connection.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/address.h>

#include "bench/util/interrupt.h"
#include "bench/util/message.h"

enum { WAKE_MS = 100 };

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
                                  .is_service = true,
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

void connection_release(struct connection *connection)
{
    if (connection == NULL || interrupt_overdue())
        return;
    if (interrupt_requested())
        connection->target.lingers = false;
    connection_close(connection);
}

static void on_wake(uv_timer_t *waker)
{
    (void)waker; /* The wait itself checks for a signal when the loop returns. */
}

uv_timer_t *connection_waker_start(uv_loop_t *loop)
{
    uv_timer_t *waker = malloc(sizeof *waker);
    if (waker == NULL)
        return NULL;
    uv_timer_init(loop, waker);
    uv_timer_start(waker, on_wake, WAKE_MS, WAKE_MS);
    return waker;
}

static void on_waker_closed(uv_handle_t *waker)
{
    free(waker);
}

void connection_waker_stop(uv_timer_t *waker)
{
    if (waker != NULL)
        uv_close((uv_handle_t *)waker, on_waker_closed);
}

int connection_await_or_abandon(struct connection *connection, int started,
                                struct waited_status *waited)
{
    if (started != 0)
        return started;

    uv_timer_t *waker = connection_waker_start(&connection->loop);
    while (!waited->done && !interrupt_overdue())
        uv_run(&connection->loop, UV_RUN_ONCE);
    connection_waker_stop(waker);

    int status = waited->done ? waited->status : -EINTR;
    waited->done = false;
    return status;
}

int connection_flush(struct connection *connection)
{
    struct waited_status waited = {.done = false};
    int error = kho_flush(connection->client, connection->deadline_ms, waited_status_cb, &waited);
    return connection_await_or_abandon(connection, error, &waited);
}

struct verification {
    struct waited_status waited;
    struct kho_verify_result *sum;
};

static void on_verified(struct kho *client, int status, const struct kho_verify_result *results,
                        size_t count, void *arg)
{
    struct verification *verification = arg;
    struct kho_verify_result *sum = verification->sum;
    for (size_t i = 0; i < count; i++) {
        sum->records += results[i].records;
        sum->bytes += results[i].bytes;
        sum->partitions_differing += results[i].partitions_differing;
        sum->partitions_unreached += results[i].partitions_unreached;
        sum->partitions_damaged += results[i].partitions_damaged;
    }
    waited_status_cb(client, status, &verification->waited);
}

int connection_verify(struct connection *connection, const char *name,
                      struct kho_verify_result *sum)
{
    struct verification verification = {.sum = sum};
    int error =
        kho_verify(connection->client, name, connection->deadline_ms, on_verified, &verification);
    return connection_await_or_abandon(connection, error, &verification.waited);
}
