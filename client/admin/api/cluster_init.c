/* cluster_init.c: kho_cluster_init, which creates a cluster from nodes that have no map yet. */
#include <errno.h>

#include <internal/api/admin.h>
#include <internal/proto/wire.h>

#include "client/admin/calls.h"
#include "client/lib/api/async.h"
#include "client/lib/api/options.h"

/* kho_cluster_init uses a temporary client. The result is kept here until that client has closed,
 * so that the caller may close the loop as soon as the callback has run. */
struct init_result {
    kho_init_cb cb;
    void *arg;
    int status;
    char message[CLIENT_INIT_MESSAGE_SIZE];
    size_t map_len;
    uint8_t map[KHO_FRAME_MAX];
};

static void on_init_done(const struct client_done *done, void *arg)
{
    struct init_result *result = arg;
    KHO_ASSERT(done->init.map_len <= sizeof result->map);
    result->status = done->status;
    snprintf(result->message, sizeof result->message, "%s", done->init.message);
    result->map_len = done->init.map_len;
    if (done->init.map != NULL)
        memcpy(result->map, done->init.map, done->init.map_len);
}

static void on_init_closed(struct kho *client, int status, void *arg)
{
    struct init_result *result = arg;
    (void)status;
    if (result->cb != NULL)
        result->cb(result->status, result->message, result->map_len > 0 ? result->map : NULL,
                   result->map_len, result->arg);
    os_release(&client->heap, result);
}

int kho_cluster_init(struct uv_loop_s *loop, const struct kho_cluster_plan *plan,
                     uint32_t deadline_ms, kho_init_cb cb, void *arg)
{
    struct client_options options;
    struct kho *client;
    if (loop == NULL || plan == NULL || plan->addresses == NULL)
        return -EINVAL;

    int error = options_resolve_identity(plan->options, &options);
    if (error == 0)
        error = async_create(loop, &options, &client);
    if (error != 0)
        return error;

    /* The core makes no system calls, so it gets its source of randomness from here. */
    options.entropy = os_entropy;
    struct init_result *result = os_allocate_zeroed(&client->heap, sizeof *result);

    /* "Unseeded" means without seed nodes. No node has a map to offer yet. */
    error = result == NULL ? -ENOMEM
                           : client_create_unseeded(&options, os_seed(), os_now(), &client->core);
    if (error == 0) {
        struct submission s =
            submission_begin(client, true, (struct callback){.init = on_init_done, .arg = result});
        if (s.error == 0)
            s.error =
                client_cluster_init(client->core, plan, deadline_ms, s.callback, os_now(), &s.call);
        error = submission_end(client, &s, NULL);
    }
    if (error != 0) {
        os_release(&client->heap, result);
        async_destroy(client);
        return error;
    }

    result->cb = cb;
    result->arg = arg;
    net_start(&client->net);

    /* kho_close() waits for the call submitted above, so it does not cancel that call. */
    kho_close(client, on_init_closed, result);
    return 0;
}
