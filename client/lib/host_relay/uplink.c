/* uplink.c: finds or starts a worker's host relay, and greets it (uplink.h).
 *
 * If nothing listens on the identity's socket, the worker starts a relay, and connects once that
 * has reported. Several workers may do so at once, and all relays but one then exit.
 *
 * A relay that exits during the greetings causes another attempt. If the name's holder is a
 * stranger, or keeps refusing, the worker starts a relay under a random name. A stranger can thus
 * prevent the sharing, but no call. Certificate files that are missing or do not match may be in
 * the middle of a renewal, and cause another attempt too. Any other failure goes to the caller,
 * with its cause. */
#include "client/lib/host_relay/uplink.h"

#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <sys/auxv.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <internal/security/fork_guard.h>

#include "client/lib/base/errno_text.h"
#include "client/lib/io/os.h"

enum {
    RETRY_NS = 20 * 1000 * 1000,
    RENEWAL_RETRY_NS = 100 * 1000 * 1000,
    REAP_NS = 5 * 1000 * 1000,
    REFUSALS_MAX = 25
};

static const char program_name[] = "kho/kho-relay";

/* Finds the program beside the shared library, so that an installation may be moved. A program that
 * has linked libkho statically uses the directory for which the library was built. */
static void program_locate(char ret_path[PATH_MAX])
{
    Dl_info own, executable;
    char library[PATH_MAX];
    const char *directory = KHO_LIBRARY_DIRECTORY;

    /* NOLINTNEXTLINE(performance-no-int-to-ptr): the kernel passes this address as a number. */
    if (dladdr((const void *)getauxval(AT_PHDR), &executable) != 0 &&
        dladdr(program_name, &own) != 0 && own.dli_fbase != executable.dli_fbase &&
        realpath(own.dli_fname, library) != NULL) {
        *strrchr(library, '/') = '\0';
        directory = library;
    }
    snprintf(ret_path, PATH_MAX, "%.*s/%s", PATH_MAX - 32, directory, program_name);
}

/* All uplinks of this process. The list and their descriptors change only within the fork guard, so
 * a child finds them consistent, and the lock free. */
static struct queue uplinks = {&uplinks, &uplinks};
static pthread_mutex_t uplinks_lock = PTHREAD_MUTEX_INITIALIZER;
static int fork_handler_error;

/* A child that kept a socket would hide its parent's death from the relay. */
static void after_fork_in_child(void)
{
    for (struct queue *link; (link = queue_pop(&uplinks)) != NULL;) {
        const struct uplink *uplink = KHO_CONTAINER_OF(link, struct uplink, link);
        if (uplink->fd >= 0)
            close(uplink->fd);
        if (uplink->state == UPLINK_UP)
            close(uplink->bell);
    }
}

static void fork_handler_register(void)
{
    fork_handler_error = -pthread_atfork(NULL, NULL, after_fork_in_child);
}

static void uplinks_change(struct uplink *uplink, bool adds)
{
    fork_guard_enter();
    pthread_mutex_lock(&uplinks_lock);
    if (adds)
        queue_push(&uplinks, &uplink->link);
    else
        queue_remove(&uplink->link);
    pthread_mutex_unlock(&uplinks_lock);
    fork_guard_leave();
}

int uplink_init(struct uplink *uplink, const char *relay)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, fork_handler_register);
    if (fork_handler_error != 0)
        return fork_handler_error;

    memset(uplink, 0, sizeof *uplink);
    uplink->fd = -1;
    strcpy(uplink->order.release, KHO_VERSION);
    if (relay[0] == '/')
        snprintf(uplink->program, sizeof uplink->program, "%s", relay);
    else
        program_locate(uplink->program);
    uplinks_change(uplink, true);
    return 0;
}

void uplink_close(struct uplink *uplink)
{
    if (uplink->state == UPLINK_UP) {
        channel_fini(&uplink->channel);
        munmap((void *)uplink->board, sizeof *uplink->board);
    }

    fork_guard_enter();
    if (uplink->state == UPLINK_UP)
        close(uplink->bell);

    /* A child that has bypassed the fork handlers may still have the socket. */
    if (uplink->fd >= 0) {
        shutdown(uplink->fd, SHUT_RDWR);
        close(uplink->fd);
    }
    uplink->fd = -1;
    uplink->state = UPLINK_DOWN;
    fork_guard_leave();
    uplink->retry_ns = os_now().mono_ns + RETRY_NS;
}

/* Ends an attempt that is worth repeating. REFUSALS_MAX of them give up the proper name. */
static int retry(struct uplink *uplink, unsigned refusals)
{
    uplink_close(uplink);
    uplink->refusals += refusals;
    return 0;
}

/* Ends an attempt with an explanation. Returns `error`, or 0 if a renewal may have caused it. */
static int fail(struct uplink *uplink, int error, const char *cause, const char *remedy)
{
    uplink_close(uplink);
    if (cause == NULL)
        cause = errno_description(error);
    snprintf(uplink->detail, sizeof uplink->detail, "cannot use the host relay %.300s: %.500s%s",
             uplink->program, cause != NULL ? cause : "unknown error", remedy);

    uplink->awaits_certs = error == KHO_ECERTFILES;
    if (!uplink->awaits_certs)
        return error;
    uplink->retry_ns = os_now().mono_ns + RENEWAL_RETRY_NS;
    return 0;
}

/* --- Starting a relay ------------------------------------------------------------------------- */

uint64_t uplink_reap(struct uplink *uplink)
{
    /* The call fails if the worker's own code has reaped the process. */
    if (uplink->starter != 0 && waitpid(uplink->starter, NULL, WNOHANG) != 0)
        uplink->starter = 0;
    return uplink->starter != 0 ? os_now().mono_ns + REAP_NS : UINT64_MAX;
}

/* Ends a starter that is no longer needed. That does not affect a relay which it has forked. */
static void starter_end(struct uplink *uplink)
{
    uplink_reap(uplink);
    if (uplink->starter != 0 && kill(uplink->starter, SIGKILL) == 0)
        waitpid(uplink->starter, NULL, 0);
    uplink->starter = 0;
}

void uplink_fini(struct uplink *uplink)
{
    uplink_close(uplink);
    starter_end(uplink);
    uplinks_change(uplink, false);
}

/* The relay outlives its first worker and serves others, so it must not keep that worker's secrets.
 * It gets only these variables. The client's own options are in the order. */
static const char *const inherited_variables[] = {
    /* A script that wraps the relay, the loader and the allocator */
    "PATH", "LD_LIBRARY_PATH", "LD_PRELOAD", "GLIBC_TUNABLES", "MALLOC_ARENA_MAX",
    /* OpenSSL */
    "OPENSSL_CONF", "OPENSSL_CONF_INCLUDE", "OPENSSL_MODULES", "OPENSSL_ENGINES",
    "OPENSSL_FORCE_FIPS_MODE", "OPENSSL_ia32cap", "OPENSSL_armcap", "SSL_CERT_FILE", "SSL_CERT_DIR",
    /* The resolver and libuv */
    "RES_OPTIONS", "LOCALDOMAIN", "HOSTALIASES", "RESOLV_HOST_CONF", "UV_USE_IO_URING",
    /* Sanitizers, coverage and tests */
    "ASAN_OPTIONS", "LSAN_OPTIONS", "TSAN_OPTIONS", "UBSAN_OPTIONS", "GCOV_PREFIX",
    "GCOV_PREFIX_STRIP", "LLVM_PROFILE_FILE", "KHO_TEST_RELAYS_OF"};

/* Returns the environment's entry "NAME=value", or NULL. */
static char *environment_find(const char *name)
{
    size_t len = strlen(name);
    for (char **entry = environ; entry != NULL && *entry != NULL; entry++)
        if (strncmp(*entry, name, len) == 0 && (*entry)[len] == '=')
            return *entry;
    return NULL;
}

/* Starts the program with `input` as its standard input. Returns 0 or -errno. */
static int program_run(const char *program, int input, pid_t *ret_pid)
{
    char *environment[KHO_COUNT_OF(inherited_variables) + 1] = {0};
    for (size_t i = 0, count = 0; i < KHO_COUNT_OF(inherited_variables); i++) {
        environment[count] = environment_find(inherited_variables[i]);
        count += environment[count] != NULL;
    }

    posix_spawn_file_actions_t actions;
    pid_t pid;
    int error = posix_spawn_file_actions_init(&actions);
    if (error != 0)
        return -error;

    error = posix_spawn_file_actions_adddup2(&actions, input, STDIN_FILENO);
    if (error == 0)
        error = posix_spawn(&pid, program, &actions, NULL, (char *[]){(char *)program, NULL},
                            environment);
    posix_spawn_file_actions_destroy(&actions);

    if (error == 0)
        *ret_pid = pid;
    return -error;
}

static int relay_start(struct uplink *uplink)
{
    starter_end(uplink);

    int ends[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, ends) != 0)
        return fail(uplink, -errno, NULL, "");
    uplink->fd = ends[0];
    uplink->state = UPLINK_STARTING;

    bool sent = send(ends[0], &uplink->order, sizeof uplink->order, MSG_NOSIGNAL) >= 0;
    int error = sent ? program_run(uplink->program, ends[1], &uplink->starter) : -errno;
    close(ends[1]);
    if (error == 0)
        return 0;
    return fail(uplink, error, NULL, "; set the option relay to the path of kho-relay, or to off");
}

/* Connects to the relay of `order.identity`. If there is none, it starts one if it may. */
static int relay_connect(struct uplink *uplink, bool may_start)
{
    int fd = rendezvous_connect(&uplink->order.identity);
    if (fd == -ECONNREFUSED && may_start)
        return relay_start(uplink);
    if (fd < 0)
        return fd == -ECONNREFUSED || fd == -EAGAIN ? retry(uplink, 1) : fail(uplink, fd, NULL, "");

    uplink->fd = fd;
    uplink->state = UPLINK_GREETING;
    uplink->awaits_certs = false;
    return rendezvous_is_own_user(fd) ? 0 : retry(uplink, REFUSALS_MAX);
}

static int advance_down(struct uplink *uplink)
{
    /* The identity follows the files, so that the workers meet again after a renewal. */
    struct identity *identity = &uplink->order.identity;
    const char *certs = uplink->certs[0] != '\0' ? uplink->certs : NULL;
    int error = identity_derive(&uplink->order.settings, certs, identity);
    if (error == -ENOMEM)
        return fail(uplink, error, NULL, "");
    if (error != 0)
        return fail(uplink, KHO_ECERTFILES, errno_description(error),
                    "; the certificate and its key must stay readable for this process");

    if (uplink->refusals >= 2 * REFUSALS_MAX) {
        uplink->refusals = 0;
        return fail(uplink, -ECONNREFUSED, "it accepts no worker",
                    "; check its limits on memory and open files");
    }
    uplink->is_private = uplink->refusals >= REFUSALS_MAX;
    if (uplink->is_private)
        os_entropy(identity->name, sizeof identity->name);
    return relay_connect(uplink, true);
}

static int advance_starting(struct uplink *uplink)
{
    struct relay_report report;
    ssize_t len = recv(uplink->fd, &report, sizeof report, 0);
    if (len < 0 && errno == EAGAIN)
        return 0;

    /* A relay may have been killed just now, so one silent exit proves nothing. */
    if (len != sizeof report && uplink->refusals < 3)
        return retry(uplink, 1);
    if (len != sizeof report) {
        uplink->refusals = 0;
        return fail(uplink, -ENOEXEC, "it exits at once", "; run it to see why");
    }

    report.detail[sizeof report.detail - 1] = '\0';
    if (report.error != 0 && report.error != -EADDRINUSE)
        return fail(uplink, report.error, report.detail, "");
    uplink_close(uplink);
    return relay_connect(uplink, false);
}

/* --- The greetings ---------------------------------------------------------------------------- */

static int greeting_failed(struct uplink *uplink, int error)
{
    if (error == -EAGAIN)
        return 0;
    if (error == -EMFILE)
        return fail(uplink, error, NULL, "");
    return retry(uplink, error == -EPROTO ? REFUSALS_MAX : 1);
}

static int advance_greeting(struct uplink *uplink)
{
    struct greeting *greeting = &uplink->greeting;
    int error = greeting_receive(uplink->fd, greeting, NULL);
    if (error != 0)
        return greeting_failed(uplink, error);

    os_entropy(greeting->worker_challenge, DIGEST_SIZE);
    if (!greeting_sign(greeting, &uplink->order.identity, false))
        return fail(uplink, -ENOMEM, NULL, "");
    uplink->state = UPLINK_PROVING;
    return greeting_send(uplink->fd, greeting, NULL) == 0 ? 0 : retry(uplink, 1);
}

static int channel_attach(struct uplink *uplink, const int *fds, const struct kho_heap *heap)
{
    struct channel_memory *memory = shared_memory_map(fds[PASSED_CHANNEL], sizeof *memory, false);
    if (memory == NULL)
        return fail(uplink, -errno, NULL, "");
    channel_init(&uplink->channel, memory, false, heap);

    uplink->board = shared_memory_map(fds[PASSED_BOARD], sizeof *uplink->board, true);
    if (uplink->board == NULL) {
        int error = -errno;
        channel_fini(&uplink->channel);
        return fail(uplink, error, NULL, "");
    }

    uplink->bell = fds[PASSED_BELL];
    uplink->rung = uplink->refusals = 0;
    uplink->state = UPLINK_UP;
    return 0;
}

static int advance_proving(struct uplink *uplink, const struct kho_heap *heap)
{
    struct greeting response;
    int fds[PASSED_COUNT];
    int error = greeting_receive(uplink->fd, &response, fds);
    if (error != 0)
        return greeting_failed(uplink, error);

    /* The proof must be for the challenges that this worker has sent. */
    memcpy(uplink->greeting.proof, response.proof, DIGEST_SIZE);
    uplink->greeting.index = response.index % WORKERS_MAX;
    error = greeting_is_signed(&uplink->greeting, &uplink->order.identity, true)
                ? channel_attach(uplink, fds, heap)
                : retry(uplink, REFUSALS_MAX);

    close(fds[PASSED_CHANNEL]);
    close(fds[PASSED_BOARD]);
    if (uplink->state != UPLINK_UP)
        close(fds[PASSED_BELL]);
    return error;
}

static int advance(struct uplink *uplink, const struct kho_heap *heap)
{
    switch (uplink->state) {
    case UPLINK_DOWN:
        return os_now().mono_ns >= uplink->retry_ns ? advance_down(uplink) : 0;
    case UPLINK_STARTING:
        return advance_starting(uplink);
    case UPLINK_GREETING:
        return advance_greeting(uplink);
    case UPLINK_PROVING:
        return advance_proving(uplink, heap);
    case UPLINK_UP:
        break;
    }
    return 0;
}

int uplink_advance(struct uplink *uplink, const struct kho_heap *heap)
{
    fork_guard_enter();
    int error = advance(uplink, heap);
    fork_guard_leave();
    return error;
}

/* --- While connected -------------------------------------------------------------------------- */

bool uplink_is_alive(const struct uplink *uplink)
{
    ssize_t len;
    for (char byte; (len = recv(uplink->fd, &byte, 1, 0)) > 0;)
        continue;
    return len < 0 && errno == EAGAIN;
}

void uplink_wake_relay(struct uplink *uplink)
{
    uint32_t sleep = uplink->channel.must_wake ? uplink->board->sleep : 0;
    uplink->channel.must_wake = false;
    if (sleep != 0 && sleep != uplink->rung) {
        uplink->rung = sleep;
        eventfd_write(uplink->bell, 1);
    }
}
