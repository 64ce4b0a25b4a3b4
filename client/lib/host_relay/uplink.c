/* uplink.c: finds or starts a worker's host relay, and greets it (uplink.h).
 *
 * If nothing listens on the identity's socket, the worker starts a relay, and connects once that
 * has reported. Several workers may do so at once, and all relays but one then exit.
 *
 * A relay that exits or refuses the worker causes another attempt. So do certificate files that are
 * missing or do not match, because they may be in the middle of a renewal. After ATTEMPTS_MAX of
 * them, and after any other failure, the caller gets the cause, and does without a relay. A
 * stranger who holds the name can thus prevent the sharing, but no call. */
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
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <internal/base/quantities.h>
#include <internal/security/fork_guard.h>

#include "client/lib/base/errno_text.h"
#include "client/lib/io/os.h"

enum {
    RETRY_NS = 20 * MS_NS, /* the pause before the next attempt grows by this much */
    ATTEMPTS_MAX = 8,
    REAP_NS = 5 * MS_NS,
    /* Even a request with a short deadline must allow a relay this time to start. */
    CONNECT_MIN_NS = 250 * MS_NS,
    SILENCE_MAX_NS = SECOND_NS
};

static const char stranger[] =
    "a stranger holds the socket of the host relay; 'ss -xlp' shows that process";
static const char refused[] =
    "the host relay accepts no worker; check its limits on memory and open files";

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
    uplink->retry_ns = os_now().mono_ns + RETRY_NS * kho_max(uplink->attempts, 1);
}

void uplink_require_cluster(struct uplink *uplink, const struct kho_id *cluster)
{
    char pair[RELAY_CLUSTER_PAIR_SIZE] = "cluster_id";
    char *digits = pair + strlen(pair) + 1;
    for (size_t i = 0; i < sizeof cluster->bytes; i++)
        snprintf(digits + 2 * i, 3, "%02x", cluster->bytes[i]);

    /* The pair comes first, because the passwords must stay last. */
    struct relay_settings *settings = &uplink->order.settings;
    KHO_ASSERT(settings->len + sizeof pair <= sizeof settings->pairs - 2);
    memmove(settings->pairs + sizeof pair, settings->pairs, settings->len);
    memcpy(settings->pairs, pair, sizeof pair);
    settings->len += sizeof pair;
    settings->public_len += sizeof pair;
}

/* Ends the attempts with an explanation, and returns `error`. */
static int fail(struct uplink *uplink, int error, const char *detail)
{
    snprintf(uplink->detail, sizeof uplink->detail, "%s", detail);
    uplink->attempts = 0;
    uplink_close(uplink);
    return error;
}

/* Does the same after a failed system call. */
static int fail_with_errno(struct uplink *uplink, int error)
{
    const char *cause = errno_description(error);
    char detail[RELAY_DETAIL_SIZE];
    snprintf(detail, sizeof detail, "cannot join the host relay: %s",
             cause != NULL ? cause : "error");
    return fail(uplink, error, detail);
}

/* Ends an attempt that is worth repeating. Returns 0, or works like fail() if it was the last. */
static int retry(struct uplink *uplink, int error, const char *detail)
{
    if (uplink->attempts >= ATTEMPTS_MAX)
        return fail(uplink, error, detail);
    uplink_close(uplink);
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
        return fail_with_errno(uplink, -errno);
    uplink->fd = ends[0];
    uplink->state = UPLINK_STARTING;

    bool sent = send(ends[0], &uplink->order, sizeof uplink->order, MSG_NOSIGNAL) >= 0;
    int error = sent ? program_run(uplink->program, ends[1], &uplink->starter) : -errno;
    close(ends[1]);
    if (error == 0)
        return 0;

    const char *cause = errno_description(error);
    char detail[RELAY_DETAIL_SIZE];
    snprintf(detail, sizeof detail,
             "cannot start the host relay %.200s: %s; set the option relay to the path of "
             "kho-relay, or to off",
             uplink->program, cause != NULL ? cause : "error");
    return fail(uplink, error, detail);
}

/* Connects to the relay of `order.identity`. If there is none, it starts one if it may. */
static int relay_connect(struct uplink *uplink, bool may_start)
{
    int fd = rendezvous_connect(&uplink->order.identity);
    if (fd == -ECONNREFUSED && may_start)
        return relay_start(uplink);
    if (fd == -ECONNREFUSED || fd == -EAGAIN)
        return retry(uplink, fd, refused);
    if (fd < 0)
        return fail_with_errno(uplink, fd);

    uplink->fd = fd;
    uplink->state = UPLINK_GREETING;
    uplink->relay = rendezvous_own_peer(fd);
    return uplink->relay != 0 ? 0 : fail(uplink, -EACCES, stranger);
}

/* A relay inherits the limits of one worker, but does the work of all. Returns the name of a limit
 * at which it could fail calls that the worker alone would not, or NULL. */
static const char *limit_in_the_way(void)
{
    static const struct {
        int resource;
        bool is_hard; /* the relay is not bound by the soft limit */
        rlim_t needed;
        const char *name;
    } limits[] = {
        {RLIMIT_CPU, true, RLIM_INFINITY, "CPU time (ulimit -t, LimitCPU)"},
        {RLIMIT_AS, false, RLIM_INFINITY, "address space (ulimit -v, LimitAS)"},
        {RLIMIT_DATA, false, RLIM_INFINITY, "data (ulimit -d, LimitDATA)"},
        {RLIMIT_FSIZE, false, sizeof(struct channel_memory), "file size (ulimit -f, LimitFSIZE)"},
        {RLIMIT_NOFILE, true, 256, "open files (ulimit -n, LimitNOFILE)"}};

    for (size_t i = 0; i < KHO_COUNT_OF(limits); i++) {
        struct rlimit limit;
        if (getrlimit(limits[i].resource, &limit) == 0 &&
            (limits[i].is_hard ? limit.rlim_max : limit.rlim_cur) < limits[i].needed)
            return limits[i].name;
    }
    return NULL;
}

static int advance_down(struct uplink *uplink)
{
    if (uplink->attempts++ == 0)
        uplink->began_ns = os_now().mono_ns;

    const char *limit = limit_in_the_way();
    if (limit != NULL) {
        char detail[RELAY_DETAIL_SIZE];
        snprintf(detail, sizeof detail,
                 "a host relay would have to serve all workers within this one's limit on %s; "
                 "remove that limit, or set the option relay to off",
                 limit);
        return fail(uplink, -EPERM, detail);
    }

    /* The identity follows the files, so that the workers meet again after a renewal. */
    struct identity *identity = &uplink->order.identity;
    const char *certs = uplink->certs[0] != '\0' ? uplink->certs : NULL;
    int error = identity_derive_service(identity);
    if (error == 0)
        error = identity_derive(identity, &uplink->order.settings, certs);
    if (error == -ENOMEM || error == -EMFILE)
        return fail_with_errno(uplink, error);
    if (error != 0)
        return retry(uplink, KHO_ECERTFILES,
                     "for a host relay, the certificate and its key must stay readable");
    return relay_connect(uplink, true);
}

static int advance_starting(struct uplink *uplink)
{
    struct relay_report report;
    char detail[RELAY_DETAIL_SIZE];
    ssize_t len = recv(uplink->fd, &report, sizeof report, 0);
    if (len < 0 && errno == EAGAIN)
        return 0;

    /* A relay may have been killed just now, so one silent exit proves nothing. */
    if (len != sizeof report)
        report = (struct relay_report){-ENOEXEC, "it exits at once; run it to see why"};
    if (report.error == 0 || report.error == -EADDRINUSE) {
        uplink_close(uplink);
        return relay_connect(uplink, false);
    }

    snprintf(detail, sizeof detail, "cannot start the host relay %.200s: %.700s", uplink->program,
             report.detail);
    bool may_pass = len != sizeof report || report.error == KHO_ECERTFILES;
    return may_pass ? retry(uplink, report.error, detail) : fail(uplink, report.error, detail);
}

/* --- The greetings ---------------------------------------------------------------------------- */

static int greeting_failed(struct uplink *uplink, int error)
{
    if (error == -EAGAIN)
        return 0;
    if (error == -EMFILE)
        return fail_with_errno(uplink, error);
    return error == -EPROTO ? fail(uplink, error, stranger) : retry(uplink, error, refused);
}

static int advance_greeting(struct uplink *uplink)
{
    struct greeting *greeting = &uplink->greeting;
    int error = greeting_receive(uplink->fd, greeting, NULL);
    if (error != 0)
        return greeting_failed(uplink, error);

    os_entropy(greeting->worker_challenge, DIGEST_SIZE);
    if (!greeting_sign(greeting, &uplink->order.identity, false))
        return fail_with_errno(uplink, -ENOMEM);
    uplink->state = UPLINK_PROVING;
    error = greeting_send(uplink->fd, greeting, NULL);
    return error == 0 ? 0 : retry(uplink, error, refused);
}

static int channel_attach(struct uplink *uplink, const int *fds, const struct kho_heap *heap)
{
    struct channel_memory *memory = shared_memory_map(fds[PASSED_CHANNEL], sizeof *memory, false);
    if (memory == NULL)
        return fail_with_errno(uplink, -errno);
    channel_init(&uplink->channel, memory, false, heap);

    uplink->board = shared_memory_map(fds[PASSED_BOARD], sizeof *uplink->board, true);
    if (uplink->board == NULL) {
        int error = -errno;
        channel_fini(&uplink->channel);
        return fail_with_errno(uplink, error);
    }

    uplink->bell = fds[PASSED_BELL];
    uplink->rung = uplink->attempts = 0;
    uplink->probed_cpu_ns = 0;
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
                : fail(uplink, -EACCES, stranger);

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

/* Returns for how long a relay that has been woken has not run. Its CPU time shows that without any
 * work of its own. */
static uint64_t silence_ns(struct uplink *uplink, uint64_t now_ns)
{
    clockid_t clock;
    struct timespec used;
    if (clock_getcpuclockid(uplink->relay, &clock) != 0 || clock_gettime(clock, &used) != 0)
        return 0; /* it has exited, which the socket will show */

    uint64_t cpu_ns = (uint64_t)used.tv_sec * SECOND_NS + (uint64_t)used.tv_nsec;
    if (cpu_ns != uplink->probed_cpu_ns) {
        uplink->probed_cpu_ns = cpu_ns;
        uplink->probed_ns = now_ns;
    }
    eventfd_write(uplink->bell, 1);
    return now_ns - uplink->probed_ns;
}

bool uplink_is_stuck(struct uplink *uplink, uint64_t now_ns)
{
    bool is_up = uplink->state == UPLINK_UP;
    if (is_up && silence_ns(uplink, now_ns) < SILENCE_MAX_NS)
        return false;
    if (!is_up && (uplink->attempts == 0 || now_ns < uplink->began_ns + CONNECT_MIN_NS))
        return false;

    if (uplink->state >= UPLINK_GREETING)
        snprintf(uplink->detail, sizeof uplink->detail,
                 "the host relay with the pid %ld does not respond; it may be stopped or starved",
                 (long)uplink->relay);
    else
        snprintf(uplink->detail, sizeof uplink->detail,
                 "the host relay %.200s has not started in time", uplink->program);
    return true;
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
