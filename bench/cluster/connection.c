/* session.c: runs the loop until the call's callback has run. */
#include "bench/cluster/connection.h"

#include <errno.h>

#include <base/address.h>

#include <string.h>

void session_done(struct kho *client, int status, void *arg)
{
    struct session *session = arg;
    (void)client;
    session->ended = true;
    session->status = status;
}

int session_wait(struct session *session, int error)
{
    if (error != 0)
        return error;
    while (!session->ended)
        uv_run(&session->loop, UV_RUN_ONCE);
    session->ended = false;
    return session->status;
}

/* Prints why each seed failed. */
static void print_peer_errors(struct kho *client)
{
    struct kho_peer_error errors[16];
    size_t count = kho_peer_errors(client, errors, KHO_COUNT_OF(errors));
    for (size_t i = 0; i < count && i < KHO_COUNT_OF(errors); i++)
        fprintf(stderr, "kho-bench: seed %s: %s\n", errors[i].address,
                kho_strerror(errors[i].cause));
}

int session_open(struct session *session, const char *seeds, bool plain)
{
    struct kho_options options;
    *session = (struct session){.client = NULL};
    char message[ADDRESS_MESSAGE_SIZE];
    if (!address_list_check(seeds, message, sizeof message)) {
        fprintf(stderr, "kho-bench: --cluster: %s\n", message);
        return -EINVAL;
    }
    int error = uv_loop_init(&session->loop);
    if (error != 0)
        return error;
    kho_options_init(&options);
    options.cluster = seeds;
    if (plain)
        options.compress_min = UINT32_MAX;
    error = kho_open(&session->loop, &options, session_done, session, &session->client);
    if (error != 0) {
        uv_loop_close(&session->loop);
        return error;
    }
    error = session_wait(session, 0);
    if (error != 0) {
        print_peer_errors(session->client);
        session_close(session);
    }
    return error;
}

void session_close(struct session *session)
{
    if (session->client == NULL)
        return;
    kho_close(session->client, NULL, NULL);
    uv_run(&session->loop, UV_RUN_DEFAULT);
    uv_loop_close(&session->loop);
    session->client = NULL;
}

int session_collection(struct session *session, const char *name)
{
    return session_wait(session, kho_collection_create(session->client, name, -1, 0,
                                                       SESSION_DEADLINE_MS, session_done, session));
}

int session_flush(struct session *session)
{
    return session_wait(session,
                        kho_flush(session->client, SESSION_DEADLINE_MS, session_done, session));
}

uint64_t session_stat(const struct kho_node_status *node, const char *name)
{
    for (size_t i = 0; i < node->stat_count; i++)
        if (strcmp(node->stat_names[i], name) == 0)
            return node->stats[i];
    return 0;
}
