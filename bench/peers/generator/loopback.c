/* loopback.c: builds a chain of OpenSSL's BIOs. */
#include "bench/peers/generator/loopback.h"

#include <err.h>
#include <signal.h>
#include <stdio.h>

#include <openssl/err.h>
#include <openssl/ssl.h>

static BIO *tls_client_create(void)
{
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    if (context == nullptr)
        return nullptr;

    /* Otherwise each record would take two system calls. */
    SSL_CTX_set_read_ahead(context, 1);
    BIO *tls = BIO_new_ssl(context, 1);
    SSL_CTX_free(context);
    return tls;
}

BIO *loopback_connect(unsigned port, bool secure)
{
    char address[32];
    snprintf(address, sizeof address, "127.0.0.1:%u", port);
    signal(SIGPIPE, SIG_IGN); /* A closed connection must end in a message. */

    BIO *connection = BIO_new_connect(address), *tls = secure ? tls_client_create() : nullptr;
    if (connection == nullptr || (secure && tls == nullptr))
        errx(1, "out of memory");
    BIO_set_conn_mode(connection, BIO_SOCK_NODELAY);

    if (BIO_do_connect(connection) != 1 ||
        (secure && BIO_do_handshake(BIO_push(tls, connection)) != 1)) {
        ERR_print_errors_fp(stderr);
        errx(1, "cannot connect to %s", address);
    }
    return secure ? tls : connection;
}
