/* rendezvous.h: how a worker finds its host relay, and how the two recognise each other.
 *
 * An *identity* consists of the user id, the mount and time namespaces, the *service*, the release,
 * the options and the certificate. The service is what else a relay inherits from its first worker,
 * and what would affect the others: the cgroup, the pid namespace, the priority, the CPU set, the
 * resource limits and the score for the OOM killer.
 *
 * The identity's hash names an abstract Unix socket, so a relay needs no writable directory and
 * leaves no file. Whichever relay binds that name first serves the identity. It frees the name once
 * it should get no new workers (server/server.h), and then serves only those that it has.
 *
 * Any process may bind or reach such a name. Each side therefore checks that the other has its own
 * user id, and knows the identity's *secret*, which also depends on the private key:
 *
 *     relay  -> worker   a challenge
 *     worker -> relay    a challenge, and its proof
 *     relay  -> worker   its proof and the worker's index, with the channel, the board and the bell
 *
 * Each of these is a struct greeting. A proof is an HMAC of the socket's name, both challenges and
 * the sender's role, so it is of no use on any other connection. */
#ifndef KHO_CLIENT_LIB_HOST_RELAY_RENDEZVOUS_H
#define KHO_CLIENT_LIB_HOST_RELAY_RENDEZVOUS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

enum { DIGEST_SIZE = 32, RELAY_SETTINGS_MAX = 32 << 10, RELAY_DETAIL_SIZE = 1024 };
/* The settings keep this much room for the option cluster_id (uplink_require_cluster()). */
enum { RELAY_CLUSTER_PAIR_SIZE = sizeof "cluster_id" + 32 + 1 };
enum { PASSED_CHANNEL, PASSED_BOARD, PASSED_BELL, PASSED_COUNT };

/* The options of an identity, as pairs of a name and a value, each with its terminator. */
struct relay_settings {
    uint32_t len;
    uint32_t
        public_len; /* the pairs behind this are passwords, on which the name must not depend */
    char pairs[RELAY_SETTINGS_MAX];
};

struct identity {
    uint8_t service[DIGEST_SIZE];
    uint8_t name[DIGEST_SIZE];
    uint8_t secret[DIGEST_SIZE];
};

/* What a worker sends to the relay that it starts, on a socket as its standard input. */
struct relay_order {
    char release[32]; /* KHO_VERSION; this member stays first in every release */
    struct identity identity;
    struct relay_settings settings;
};

/* The response, which stays the same in every release. */
struct relay_report {
    int32_t error; /* 0 if the relay listens, and -EADDRINUSE if the name is taken */
    char detail[RELAY_DETAIL_SIZE];
};

struct greeting {
    uint8_t relay_challenge[DIGEST_SIZE], worker_challenge[DIGEST_SIZE];
    uint8_t proof[DIGEST_SIZE];
    uint32_t index;
};

/* Sets `identity->service` to the calling thread's. Returns 0 or -ENOMEM. */
int identity_derive_service(struct identity *identity);
/* Derives the name and the secret of this process, for `identity->service`. `certs` is the
 * certificate directory, or NULL. Returns 0, -ENOMEM, or -errno if the certificate or its key
 * cannot be read. */
int identity_derive(struct identity *identity, const struct relay_settings *settings,
                    const char *certs);

/* These return a non-blocking socket or -errno. Neither waits. */
int rendezvous_listen(const struct identity *identity);
int rendezvous_connect(const struct identity *identity);
/* Returns the process id of the socket's peer, or 0 unless that has this process's user id and is
 * visible in its pid namespace. */
pid_t rendezvous_own_peer(int fd);

/* Sets the greeting's proof for its challenges. Returns false if memory runs out. */
bool greeting_sign(struct greeting *greeting, const struct identity *identity, bool by_relay);
/* Returns true if the greeting has the proof that greeting_sign() would set. */
bool greeting_is_signed(const struct greeting *greeting, const struct identity *identity,
                        bool by_relay);
/* Sends a greeting, with PASSED_COUNT descriptors unless `fds` is NULL. Returns 0 or -errno. */
int greeting_send(int fd, const struct greeting *greeting, const int *fds);
/* Receives a greeting. Unless `ret_fds` is NULL, it must have PASSED_COUNT descriptors, which the
 * caller closes. Returns 0, -EAGAIN, -ECONNRESET, -EPROTO, or -EMFILE if they were dropped. */
int greeting_receive(int fd, struct greeting *ret_greeting, int *ret_fds);

#endif
