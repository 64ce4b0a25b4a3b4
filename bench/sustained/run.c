/* run.c: connects a process of the load, and counts its calls and the bytes that it sends. */
#include "bench/sustained/run.h"

#include <err.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <uv.h>

static struct tally *own_tally;

/* libkho sends everything with sendmsg(), and this definition takes the place of the C library's.
 * The kernel's counts would not do: /proc/PID/io omits this call, and those of a socket are lost
 * when the client reconnects. */
__attribute__((visibility("default"))) ssize_t sendmsg(int fd, const struct msghdr *message,
                                                       int flags)
{
    ssize_t sent = syscall(SYS_sendmsg, fd, message, flags);
    if (sent > 0 && own_tally != NULL)
        own_tally->sent_bytes += (uint64_t)sent;
    return sent;
}

void run_require(int status, const char *action)
{
    if (status != 0)
        errx(EXIT_FAILURE, "cannot %s: %s", action, kho_strerror(status));
}

void *run_allocate(size_t count, size_t size)
{
    void *memory = calloc(count, size);
    if (memory == NULL)
        err(EXIT_FAILURE, "cannot allocate %zu bytes", count * size);
    return memory;
}

static void on_done(struct kho *client, int status, void *arg)
{
    (void)client;
    run_require(status, "use the cluster");
    *(bool *)arg = true;
}

static void await(const bool *done)
{
    while (!*done)
        uv_run(uv_default_loop(), UV_RUN_ONCE);
}

struct kho *run_connect(struct tally *tally)
{
    struct kho_options *options = kho_options_create();
    run_require(kho_options_use_environment(options), "use KHO_CLUSTER and KHO_CERTS");

    struct kho *client;
    bool opened = false;
    own_tally = tally;
    run_require(kho_open(uv_default_loop(), options, on_done, &opened, &client), "open a client");
    kho_options_destroy(options);

    await(&opened);
    return client;
}

void run_disconnect(struct kho *client)
{
    bool closed = false;
    kho_close(client, on_done, &closed);
    await(&closed);
}

void run_count_call(struct calls *calls, uint64_t began_ns, size_t records, int status)
{
    calls->records += records;
    histogram_add(&calls->latency_ns, uv_hrtime() - began_ns, 1);
    if (status == 0)
        return;

    size_t i = 0;
    while (calls->failures[i].code != 0 && calls->failures[i].code != status)
        if (++i == RUN_CODES_MAX)
            errx(EXIT_FAILURE, "the calls have failed with over %d codes", RUN_CODES_MAX);

    calls->failures[i].code = status;
    calls->failures[i].calls++;
    calls->failed++;
}
