/* prefork_service.c: a service with two worker processes, for tests/services.
 *
 * Each worker puts and gets a record 50 times per second, and prints one line with the pid of its
 * host relay after every tenth time. SIGTERM and SIGQUIT end it after its current call, and SIGUSR1
 * does nothing. The exit code is 1 if any call has failed. */
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include <kho/blocking.h>

enum { WORKERS = 2, PAUSE_US = 20'000, CALLS_PER_LINE = 10 };

static volatile sig_atomic_t must_stop;

static void on_signal(int number)
{
    if (number != SIGUSR1)
        must_stop = 1;
}

/* Prints the relay's pid, or 0 if the worker has none. Returns 0 or an error. */
static int relay_print(struct kho_blocking *client)
{
    struct kho_completion done;
    unsigned long long pid = 0;
    int error =
        kho_blocking_call(client, &(struct kho_request){.operation = KHO_OP_COUNTERS}, &done);
    for (size_t i = 0; i < done.count; i++)
        if (strcmp(done.counters[i].name, "relay.pid") == 0)
            pid = done.counters[i].value;
    kho_completions_release(&done, 1);
    dprintf(STDOUT_FILENO, "relay %llu\n", pid);
    return error;
}

static int worker_run(void)
{
    struct kho_blocking *client = nullptr;
    struct kho_options *options = kho_options_create();
    kho_options_set(options, "purpose", "test");
    kho_options_use_environment(options);
    int error = kho_blocking_open(options, &client);
    kho_options_destroy(options);

    const pid_t key = getpid();
    for (unsigned calls = 0; error == 0 && !must_stop; calls++) {
        const struct kho_item item = {
            .key = &key, .key_len = sizeof key, .value = &calls, .value_len = sizeof calls};
        error = kho_blocking_put(client, "records", &item, 0, nullptr);
        if (error == 0)
            error = kho_blocking_get(client, "records", &item, 0, nullptr);
        if (error == 0 && calls % CALLS_PER_LINE == 0)
            error = relay_print(client);
        usleep(PAUSE_US);
    }

    if (error != 0)
        dprintf(STDOUT_FILENO, "failed: %s: %s\n", kho_strerror(error), kho_blocking_detail());
    kho_blocking_close(client);
    return error != 0;
}

int main(void)
{
    const struct sigaction action = {.sa_handler = on_signal, .sa_flags = SA_RESTART};
    sigaction(SIGTERM, &action, nullptr);
    sigaction(SIGQUIT, &action, nullptr);
    sigaction(SIGUSR1, &action, nullptr);
    for (int i = 0; i < WORKERS; i++)
        if (fork() == 0)
            return worker_run();

    bool has_failed = false;
    for (int i = 0, status = 0; i < WORKERS; i++)
        has_failed |= wait(&status) < 0 || status != 0;
    return has_failed;
}
