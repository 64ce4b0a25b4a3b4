/* blocking_client.c: see blocking_client.h. */
#include "bench/cluster/blocking_client.h"

#include <errno.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "bench/util/message.h"

/* This program links libkho statically, so "on" finds only a relay that is installed. */
static const char *relay_option(char buffer[PATH_MAX])
{
    char own[PATH_MAX];
    if (realpath("/proc/self/exe", own) == NULL)
        return "on";
    *strrchr(own, '/') = '\0';
    int len = snprintf(buffer, PATH_MAX, "%s/../lib/kho/kho-relay", own);
    return len < PATH_MAX && access(buffer, X_OK) == 0 ? buffer : "on";
}

int blocking_client_flush(struct kho_blocking *client)
{
    struct kho_completion done;
    kho_blocking_call(client, &(struct kho_request){.operation = KHO_OP_FLUSH}, &done);
    int status = done.status;
    kho_completions_release(&done, 1);
    return status;
}

int blocking_client_dismiss_relay(struct kho_blocking *client)
{
    struct kho_completion done;
    pid_t relay = 0;
    kho_blocking_call(client, &(struct kho_request){.operation = KHO_OP_COUNTERS}, &done);
    for (size_t i = 0; i < done.count; i++)
        if (strcmp(done.counters[i].name, "relay.pid") == 0)
            relay = (pid_t)done.counters[i].value;
    kho_completions_release(&done, 1);

    if (relay == 0) {
        warnx(
            "a worker had no host relay, so its figures are those of its own client; check that "
            "kho-relay is installed, and that the memory and the CPU time have no limit (ulimit)");
        return -ENOTCONN;
    }

    /* Unlike SIGTERM, this leaves the relay open to further workers. */
    kill(relay, SIGUSR1);
    return 0;
}

int blocking_client_open(const char *seeds, const char *certs, bool relayed,
                         struct kho_blocking **ret_client)
{
    char program[PATH_MAX];
    struct kho_options *options = kho_options_create();
    kho_options_set(options, "cluster", seeds);
    kho_options_set(options, "certs", certs);
    kho_options_set(options, "relay", relayed ? relay_option(program) : NULL);

    int error = kho_blocking_open(options, ret_client);
    kho_options_destroy(options);
    if (error != 0)
        warnx("cannot open a blocking client: %s", kho_blocking_detail());
    return error;
}
