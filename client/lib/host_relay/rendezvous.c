/* rendezvous.c: derives an identity, and owns the sockets and greetings of rendezvous.h. */
#include "client/lib/host_relay/rendezvous.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <sched.h>
#include <stdalign.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include <openssl/crypto.h>
#include <openssl/hmac.h>

#include <internal/security/credentials.h>
#include <internal/security/fork_guard.h>

/* --- The identity ----------------------------------------------------------------------------- */

/* Replaces `digest` with the HMAC of the bytes under it. Returns 0 or -ENOMEM. */
static int mix(uint8_t digest[DIGEST_SIZE], const void *bytes, size_t len)
{
    uint8_t key[DIGEST_SIZE];
    memcpy(key, digest, sizeof key);
    fork_guard_enter();
    bool done = HMAC(EVP_sha256(), key, sizeof key, bytes, len, digest, NULL) != NULL;
    fork_guard_leave();
    explicit_bzero(key, sizeof key);
    return done ? 0 : -ENOMEM;
}

static int mix_file(uint8_t digest[DIGEST_SIZE], const char *directory, const char *name)
{
    char path[PATH_MAX + 16], bytes[4096];
    snprintf(path, sizeof path, "%s/%s", directory, name);
    int fd = open(path, O_RDONLY | O_CLOEXEC), error = 0;
    if (fd < 0)
        return -errno;

    for (ssize_t len; error == 0 && (len = read(fd, bytes, sizeof bytes)) != 0;)
        error = len > 0 ? mix(digest, bytes, (size_t)len) : -errno;
    explicit_bzero(bytes, sizeof bytes);
    close(fd);
    return error;
}

static uint64_t namespace_id(const char *path)
{
    struct stat status;
    return stat(path, &status) == 0 ? status.st_ino : 0;
}

int identity_derive_service(struct identity *identity)
{
    /* Whatever cannot be read stays the same for all of a service's workers too. */
    struct {
        uint64_t pid_namespace;
        int64_t nice, policy, priority;
        struct rlimit limits[RLIM_NLIMITS];
        cpu_set_t cpus[8];
    } own = {.pid_namespace = namespace_id("/proc/self/ns/pid"),
             .nice = getpriority(PRIO_PROCESS, 0),
             .policy = sched_getscheduler(0)};
    struct sched_param scheduling = {0};
    sched_getparam(0, &scheduling);
    own.priority = scheduling.sched_priority;
    sched_getaffinity(0, sizeof own.cpus, own.cpus);
    for (int i = 0; i < RLIM_NLIMITS; i++)
        getrlimit(i, &own.limits[i]);

    /* A relay sets these itself, and so do the runtimes of Go and Java. */
    own.limits[RLIMIT_NOFILE].rlim_cur = 0;
    own.limits[RLIMIT_CORE] = (struct rlimit){0};

    memset(identity->service, 0, DIGEST_SIZE);
    if (mix_file(identity->service, "/proc/self", "cgroup") == -ENOMEM ||
        mix_file(identity->service, "/proc/self", "oom_score_adj") == -ENOMEM)
        return -ENOMEM;
    return mix(identity->service, &own, sizeof own);
}

int identity_derive(struct identity *identity, const struct relay_settings *settings,
                    const char *certs)
{
    /* The relay must see the same files and the same monotonic clock as its workers. */
    const uint64_t process[] = {geteuid(), sizeof(void *), namespace_id("/proc/self/ns/mnt"),
                                namespace_id("/proc/self/ns/time")};
    struct identity derived = {.name = KHO_VERSION};
    memcpy(derived.service, identity->service, DIGEST_SIZE);
    int error = mix(derived.name, process, sizeof process);
    if (error == 0)
        error = mix(derived.name, derived.service, DIGEST_SIZE);
    if (error == 0)
        error = mix(derived.name, settings->pairs, settings->public_len);
    if (error == 0 && certs != NULL)
        error = mix_file(derived.name, certs, CREDENTIALS_CERTIFICATE);

    memcpy(derived.secret, derived.name, DIGEST_SIZE);
    if (error == 0)
        error = mix(derived.secret, settings->pairs, settings->len);
    if (error == 0 && certs != NULL)
        error = mix_file(derived.secret, certs, CREDENTIALS_KEY);

    if (error == 0)
        *identity = derived;
    return error;
}

/* --- Sockets ---------------------------------------------------------------------------------- */

static int socket_open(const struct identity *identity, bool listens)
{
    /* The first byte stays 0, which makes the name abstract. Half of the hash is enough. */
    struct sockaddr_un address = {.sun_family = AF_UNIX, .sun_path = "\0kho-relay/"};
    size_t len = 1 + strlen(address.sun_path + 1);
    for (size_t i = 0; i < DIGEST_SIZE / 2; i++)
        len += (size_t)snprintf(address.sun_path + len, 3, "%02x", identity->name[i]);
    const struct sockaddr *name = (const struct sockaddr *)&address;
    socklen_t size = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + len);

    int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return -errno;
    if (listens ? bind(fd, name, size) == 0 && listen(fd, INT_MAX) == 0
                : connect(fd, name, size) == 0)
        return fd;

    int error = -errno;
    close(fd);
    return error;
}

int rendezvous_listen(const struct identity *identity)
{
    return socket_open(identity, true);
}

int rendezvous_connect(const struct identity *identity)
{
    return socket_open(identity, false);
}

pid_t rendezvous_own_peer(int fd)
{
    struct ucred peer;
    socklen_t len = sizeof peer;
    bool is_known = getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &len) == 0;
    return is_known && peer.uid == geteuid() ? peer.pid : 0;
}

/* --- Greetings -------------------------------------------------------------------------------- */

bool greeting_sign(struct greeting *greeting, const struct identity *identity, bool by_relay)
{
    uint8_t text[4][DIGEST_SIZE] = {{by_relay}};
    memcpy(text[1], identity->name, DIGEST_SIZE);
    memcpy(text[2], greeting->relay_challenge, DIGEST_SIZE);
    memcpy(text[3], greeting->worker_challenge, DIGEST_SIZE);
    memcpy(greeting->proof, identity->secret, DIGEST_SIZE);
    if (mix(greeting->proof, text, sizeof text) == 0)
        return true;
    memset(greeting->proof, 0, DIGEST_SIZE);
    return false;
}

bool greeting_is_signed(const struct greeting *greeting, const struct identity *identity,
                        bool by_relay)
{
    struct greeting expected = *greeting;
    return greeting_sign(&expected, identity, by_relay) &&
           CRYPTO_memcmp(expected.proof, greeting->proof, DIGEST_SIZE) == 0;
}

struct passed_fds {
    alignas(struct cmsghdr) char bytes[CMSG_SPACE(PASSED_COUNT * sizeof(int))];
};

int greeting_send(int fd, const struct greeting *greeting, const int *fds)
{
    struct passed_fds control = {0};
    struct iovec data = {(void *)greeting, sizeof *greeting};
    struct msghdr message = {.msg_iov = &data, .msg_iovlen = 1};
    if (fds != NULL) {
        message.msg_control = &control;
        message.msg_controllen = sizeof control;
        struct cmsghdr *header = CMSG_FIRSTHDR(&message);
        header->cmsg_level = SOL_SOCKET;
        header->cmsg_type = SCM_RIGHTS;
        header->cmsg_len = CMSG_LEN(PASSED_COUNT * sizeof(int));
        memcpy(CMSG_DATA(header), fds, PASSED_COUNT * sizeof(int));
    }
    return sendmsg(fd, &message, MSG_NOSIGNAL) < 0 ? -errno : 0;
}

int greeting_receive(int fd, struct greeting *ret_greeting, int *ret_fds)
{
    /* Without a buffer for them, the kernel closes any descriptors that the peer has sent. */
    struct passed_fds control = {0};
    struct iovec data = {ret_greeting, sizeof *ret_greeting};
    struct msghdr message = {.msg_iov = &data,
                             .msg_iovlen = 1,
                             .msg_control = ret_fds != NULL ? &control : NULL,
                             .msg_controllen = ret_fds != NULL ? sizeof control : 0};
    ssize_t len = recvmsg(fd, &message, MSG_CMSG_CLOEXEC | MSG_TRUNC);
    if (len <= 0)
        return len < 0 && errno == EAGAIN ? -EAGAIN : -ECONNRESET;
    if (ret_fds == NULL)
        return len == sizeof *ret_greeting ? 0 : -EPROTO;

    int fds[sizeof control / sizeof(int)];
    size_t count = 0;
    const struct cmsghdr *header = CMSG_FIRSTHDR(&message);
    if (header != NULL && header->cmsg_type == SCM_RIGHTS) {
        count = (header->cmsg_len - CMSG_LEN(0)) / sizeof(int);
        memcpy(fds, CMSG_DATA(header), count * sizeof(int));
    }
    if (len == sizeof *ret_greeting && count == PASSED_COUNT) {
        memcpy(ret_fds, fds, count * sizeof(int));
        return 0;
    }

    bool dropped = count < PASSED_COUNT && (message.msg_flags & MSG_CTRUNC) != 0;
    while (count > 0)
        close(fds[--count]);
    return dropped ? -EMFILE : -EPROTO;
}
