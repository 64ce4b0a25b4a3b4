/* loopback.h: connects a load generator to a server that the benchmark has started. */
#ifndef KHO_BENCH_PEERS_GENERATOR_LOOPBACK_H
#define KHO_BENCH_PEERS_GENERATOR_LOOPBACK_H

#include <openssl/bio.h>

/* Returns a blocking connection to this port of 127.0.0.1, which the caller frees with
 * BIO_free_all(). If it is `secure`, it uses TLS, but does not verify the server. A failure ends
 * the program with a message and the exit code 1. */
BIO *loopback_connect(unsigned port, bool secure);

#endif
