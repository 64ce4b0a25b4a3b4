/* https.c: owns the server's TLS. The TLS of libmicrohttpd is not used, because it needs GnuTLS.
 *
 * For each accepted connection, the thread creates a socket pair and gives one end to the HTTP
 * server, together with the client's address. It then decrypts into the other end, and encrypts
 * what comes back. The server gets the connection before the handshake, so its idle timeout and its
 * limit per address cover handshakes too.
 *
 * Any error closes only its connection. A client that never reads its response could keep its
 * connection beyond the server's timeout, so a new connection replaces the oldest one if the table
 * is full. */
#include "client/http/https.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/stat.h>
#include <unistd.h>

#include <microhttpd.h>
#include <openssl/err.h>
#include <openssl/ssl.h>

#include <internal/security/certificate.h>
#include <internal/security/pem_file.h>
#include <kho/error.h>

#include "client/ops/base/memory.h"

/* A relay forwards one connection. RELAYS_MAX is below the HTTP server's connection limit, so that
 * the server accepts the connection of every new relay. */
enum { RELAYS_MAX = 112, RECORD_BYTES = 16 << 10, ACCEPT_PAUSE_MS = 100 };

struct buffer {
    size_t start, end;
    char bytes[RECORD_BYTES];
};

struct relay {
    SSL *ssl;
    int client_fd, server_fd;
    short client_events, server_events; /* the poll() events that the relay waits for */
    bool progressed;                    /* the last step moved bytes, so try another */
    bool request_ended;                 /* the HTTP server has stopped reading the request */
    struct buffer request, response;
};

/* The metadata from which a change of a file is detected. */
struct stamp {
    uint64_t inode, size, changed_s, changed_ns;
};

struct https {
    char *certificate_file, *key_file;
    struct stamp stamps[2]; /* the metadata of both files, taken before they were last loaded */
    pthread_mutex_t lock;   /* protects `context` */
    SSL_CTX *context;
    pthread_t thread;
    bool started;
    int listen_fd, stop_fd;
    /* Only `thread` uses the members below. */
    struct MHD_Daemon *daemon;
    struct relay *relays[RELAYS_MAX]; /* oldest first */
    size_t relay_count;
};

/* --- The certificate -------------------------------------------------------------------------- */

/* Returns true if a file has changed since the last call. */
static bool stamps_update(struct https *https)
{
    const char *files[] = {https->certificate_file, https->key_file};
    struct stamp stamps[2] = {{0}};
    for (size_t i = 0; i < 2; i++) {
        struct stat file;
        if (stat(files[i], &file) == 0)
            stamps[i] =
                (struct stamp){file.st_ino, (uint64_t)file.st_size, (uint64_t)file.st_ctim.tv_sec,
                               (uint64_t)file.st_ctim.tv_nsec};
    }
    bool changed = memcmp(stamps, https->stamps, sizeof stamps) != 0;
    memcpy(https->stamps, stamps, sizeof stamps);
    return changed;
}

/* Returns a TLS context, or NULL if OpenSSL refuses. `chain` starts with our own certificate. */
static SSL_CTX *context_create(const STACK_OF(X509) * chain, EVP_PKEY *key)
{
    SSL_CTX *context = SSL_CTX_new(TLS_server_method());
    bool good = context != NULL && SSL_CTX_set_min_proto_version(context, TLS1_3_VERSION) == 1 &&
                SSL_CTX_set_num_tickets(context, 0) == 1 &&
                SSL_CTX_use_cert_and_key(context, sk_X509_value(chain, 0), key, NULL, 1) == 1;
    for (int i = 1; good && i < sk_X509_num(chain); i++)
        good = SSL_CTX_add1_chain_cert(context, sk_X509_value(chain, i)) == 1;
    if (good)
        return context;
    SSL_CTX_free(context);
    return NULL;
}

/* Creates a TLS context from the files. On failure, returns NULL with a message in `ret_error`. */
static SSL_CTX *context_load(const struct https *https, char ret_error[PEM_ERROR_SIZE])
{
    STACK_OF(X509) *chain = NULL;
    EVP_PKEY *key = NULL;
    SSL_CTX *context = NULL;
    if (pem_read_certificates(https->certificate_file, &chain, ret_error) == 0 &&
        pem_read_key(https->key_file, &key, ret_error) == 0) {
        context = context_create(chain, key);
        if (context == NULL)
            pem_error(ret_error, KHO_ECERTFILES, https->certificate_file,
                      "the first certificate does not belong to the key in %s, or is too weak; "
                      "install a matching pair",
                      https->key_file);
    }
    certificate_chain_destroy(chain);
    EVP_PKEY_free(key);
    ERR_clear_error();
    return context;
}

int https_reload(struct https *https, struct ops_error *error)
{
    char cause[PEM_ERROR_SIZE];
    if (!stamps_update(https))
        return 0;
    SSL_CTX *context = context_load(https, cause);
    if (context == NULL)
        return ops_fail(error, KHO_ECERTFILES, "the old HTTPS certificate stays in use: %s", cause);
    pthread_mutex_lock(&https->lock);
    SSL_CTX_free(https->context); /* safe: open connections hold their own references to it */
    https->context = context;
    pthread_mutex_unlock(&https->lock);
    return 1;
}

/* --- One connection --------------------------------------------------------------------------- */

/* Sets the poll() events after an SSL call moved no bytes. Returns false after a fatal error. */
static bool wait_for_client(struct relay *relay, int result)
{
    int error = SSL_get_error(relay->ssl, result);
    relay->client_events |= error == SSL_ERROR_WANT_WRITE ? POLLOUT : POLLIN;
    return error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE;
}

/* Forwards request bytes. Like forward_response(), it returns false if the relay has ended. */
static bool forward_request(struct relay *relay)
{
    struct buffer *buffer = &relay->request;
    if (buffer->start == buffer->end) {
        int len = SSL_read(relay->ssl, buffer->bytes, sizeof buffer->bytes);
        if (len <= 0)
            return wait_for_client(relay, len);
        buffer->start = 0;
        buffer->end = (size_t)len;
    }
    ssize_t sent = send(relay->server_fd, buffer->bytes + buffer->start,
                        buffer->end - buffer->start, MSG_NOSIGNAL);
    if (sent >= 0) {
        buffer->start += (size_t)sent;
        relay->progressed = true;
    } else if (errno == EAGAIN) {
        relay->server_events |= POLLOUT;
    } else {
        relay->request_ended = true;
    }
    return true;
}

static bool forward_response(struct relay *relay)
{
    struct buffer *buffer = &relay->response;
    if (buffer->end == 0) {
        ssize_t len = recv(relay->server_fd, buffer->bytes, sizeof buffer->bytes, 0);
        if (len < 0 && errno == EAGAIN) {
            relay->server_events |= POLLIN;
            return true;
        }
        if (len <= 0) {
            (void)SSL_shutdown(relay->ssl);
            return false;
        }
        buffer->end = (size_t)len;
    }
    int written = SSL_write(relay->ssl, buffer->bytes, (int)buffer->end); /* writes all or none */
    if (written <= 0)
        return wait_for_client(relay, written);
    buffer->end = 0;
    relay->progressed = true;
    return true;
}

/* Forwards at most one TLS record in each direction, so that no client can starve the others. */
static bool relay_step(struct relay *relay)
{
    relay->client_events = relay->server_events = 0;
    relay->progressed = false;
    ERR_clear_error(); /* SSL_get_error() would see the errors of another connection */
    return (relay->request_ended || forward_request(relay)) && forward_response(relay);
}

static void relay_remove(struct https *https, size_t index)
{
    struct relay *relay = https->relays[index];
    SSL_free(relay->ssl);
    close(relay->client_fd);
    close(relay->server_fd);
    free(relay);
    https->relay_count--;
    for (size_t i = index; i < https->relay_count; i++)
        https->relays[i] = https->relays[i + 1];
}

/* Starts a relay for the accepted socket `fd`. Takes ownership of `fd`, even on failure. */
static void relay_add(struct https *https, int fd, const struct sockaddr *address, socklen_t len)
{
    int pair[2];
    struct relay *relay = calloc(1, sizeof *relay);
    if (relay == NULL ||
        socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, pair) != 0) {
        free(relay);
        close(fd);
        return;
    }
    relay->client_fd = fd;
    relay->server_fd = pair[0];
    relay->progressed = true;
    pthread_mutex_lock(&https->lock);
    relay->ssl = SSL_new(https->context);
    pthread_mutex_unlock(&https->lock);
    /* libmicrohttpd owns pair[1] even if it refuses the connection, so we must not close it. */
    bool good = MHD_add_connection(https->daemon, pair[1], address, len) == MHD_YES &&
                relay->ssl != NULL && SSL_set_fd(relay->ssl, fd) == 1;
    if (https->relay_count == RELAYS_MAX)
        relay_remove(https, 0);
    https->relays[https->relay_count++] = relay;
    if (good)
        SSL_set_accept_state(relay->ssl);
    else
        relay_remove(https, https->relay_count - 1);
}

/* --- The thread ------------------------------------------------------------------------------- */

static void accept_one(struct https *https)
{
    struct sockaddr_storage address;
    socklen_t len = sizeof address;
    int fd =
        accept4(https->listen_fd, (struct sockaddr *)&address, &len, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd >= 0)
        relay_add(https, fd, (struct sockaddr *)&address, len);
    else if (errno != EAGAIN && errno != ECONNABORTED)
        poll(NULL, 0, ACCEPT_PAUSE_MS); /* The process has run out of descriptors or memory. */
}

/* Returns an entry for poll(). If `events` is 0, the entry is disabled, because poll() would
 * otherwise still report a hangup of the descriptor. */
static struct pollfd poll_entry(int fd, short events)
{
    return (struct pollfd){.fd = events != 0 ? fd : -1, .events = events};
}

static void *thread_main(void *arg)
{
    struct https *https = arg;
    for (;;) {
        struct pollfd own[2 + 2 * RELAYS_MAX] = {poll_entry(https->stop_fd, POLLIN),
                                                 poll_entry(https->listen_fd, POLLIN)};
        struct pollfd *of_relays = own + 2;
        bool busy = false;
        for (size_t i = 0; i < https->relay_count; i++) {
            const struct relay *relay = https->relays[i];
            of_relays[2 * i] = poll_entry(relay->client_fd, relay->client_events);
            of_relays[2 * i + 1] = poll_entry(relay->server_fd, relay->server_events);
            busy |= relay->progressed;
        }
        (void)poll(own, 2 + 2 * https->relay_count, busy ? 0 : -1);
        if (own[0].revents != 0)
            return NULL;
        for (size_t i = https->relay_count; i-- > 0;) {
            bool ready = of_relays[2 * i].revents != 0 || of_relays[2 * i + 1].revents != 0;
            if ((ready || https->relays[i]->progressed) && !relay_step(https->relays[i]))
                relay_remove(https, i);
        }
        if (own[1].revents != 0)
            accept_one(https);
    }
}

int https_create(const char *certificate_file, const char *key_file, struct https **ret_https,
                 struct ops_error *error)
{
    char cause[PEM_ERROR_SIZE];
    struct https *https = abort_if_null(calloc(1, sizeof *https));
    https->certificate_file = abort_if_null(strdup(certificate_file));
    https->key_file = abort_if_null(strdup(key_file));
    https->listen_fd = https->stop_fd = -1;
    pthread_mutex_init(&https->lock, NULL);
    stamps_update(https);
    https->context = context_load(https, cause);
    if (https->context == NULL) {
        https_destroy(https);
        return ops_fail(error, KHO_ECERTFILES, "cannot serve HTTPS: %s", cause);
    }
    *ret_https = https;
    return 0;
}

int https_start(struct https *https, int listen_fd, struct MHD_Daemon *daemon)
{
    https->listen_fd = listen_fd;
    https->daemon = daemon;
    https->stop_fd = eventfd(0, EFD_CLOEXEC);
    int error =
        https->stop_fd < 0 ? errno : pthread_create(&https->thread, NULL, thread_main, https);
    https->started = error == 0;
    return -error;
}

void https_destroy(struct https *https)
{
    if (https == NULL)
        return;
    if (https->started) {
        eventfd_write(https->stop_fd, 1);
        pthread_join(https->thread, NULL);
    }
    while (https->relay_count > 0)
        relay_remove(https, https->relay_count - 1);
    if (https->listen_fd >= 0)
        close(https->listen_fd);
    if (https->stop_fd >= 0)
        close(https->stop_fd);
    SSL_CTX_free(https->context);
    pthread_mutex_destroy(&https->lock);
    free(https->certificate_file);
    free(https->key_file);
    free(https);
}
