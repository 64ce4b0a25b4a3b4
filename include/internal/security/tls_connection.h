/* tls_connection.h: one TLS 1.3 connection, as a filter between plaintext and a socket.
 *
 * It does no I/O. The driver passes in the bytes that it has received, and sends the bytes that it
 * takes out. One thread at a time may use a connection. After an error, the driver sends the
 * remaining output, which tells the peer the cause, and closes the socket. */
#ifndef KHO_INTERNAL_SECURITY_TLS_CONNECTION_H
#define KHO_INTERNAL_SECURITY_TLS_CONNECTION_H

#include <internal/security/credentials.h>

/* The first byte of a TLS connection. A plain HELLO starts with a different byte. */
#define TLS_FIRST_BYTE 0x16u

enum { TLS_RECORD_BYTES = 16 << 10 }; /* the most plaintext in one record */

struct tls;

enum tls_side { TLS_CLIENT, TLS_NODE };

/* Creates a connection, which holds a reference to the credentials. Returns NULL if memory runs
 * out. A client starts its handshake with a tls_receive() of no bytes. */
struct tls *tls_create(struct credentials *credentials, enum tls_side side);
/* Frees a connection. NULL is allowed. */
void tls_destroy(struct tls *tls);

/* Continues the handshake, and decrypts into `plain`. `*input` is advanced past the bytes that were
 * consumed. Returns the number of bytes decrypted, or an error. If that number is `capacity`, the
 * caller must call again, even without new input; otherwise all input has been consumed.
 *
 * The errors are -ECONNRESET (the peer has ended the connection), -ENOMEM and KHO_ETLS. A client
 * can also get KHO_ENOTLS or KHO_ENOTKHO. If the node's certificate is refused, both sides get
 * KHO_ENODEEXPIRED, KHO_ENODEISSUER or KHO_ENODENAME. If the client's certificate is refused, both
 * sides get KHO_ECERTEXPIRED, KHO_ECERTISSUER or KHO_ECERTNAME. The client learns of that only
 * after its own handshake is complete. A node must have the role node, and a client must have
 * another role. */
int tls_receive(struct tls *tls, struct crypto_bytes *input, uint8_t *plain, size_t capacity);
/* Returns the peer, or NULL until the handshake is complete. */
const struct principal *tls_peer(const struct tls *tls);
/* Returns true if `credentials`, such as reloaded ones, trust the peer's CA and match the peer's
 * domain. It verifies no signature, so it is cheap. The handshake must be complete. */
bool tls_peer_trusted(const struct tls *tls, const struct credentials *credentials);
/* Returns the credentials with which the connection was created. */
const struct credentials *tls_credentials(const struct tls *tls);
/* Returns a static phrase that says more about the connection's error, or "" if there is none. */
const char *tls_error_detail(const struct tls *tls);

/* Encrypts the bytes and appends them to the output. The handshake must be complete. Returns 0,
 * -ENOMEM or KHO_ETLS. The output takes as much memory as the bytes, so the caller bounds it by
 * sending it before it adds more. Each call starts a new record. */
int tls_send(struct tls *tls, const uint8_t *plain, size_t len);
/* Like tls_send(), for `len` bytes that lie in parts of TLS_RECORD_BYTES. The last part may be
 * shorter. */
int tls_send_parts(struct tls *tls, const uint8_t *const *parts, size_t len);
/* Returns the number of bytes that wait to be sent. */
size_t tls_output_len(const struct tls *tls);
/* Returns the next bytes to send, which have length 0 if there are none. They stay at their address
 * until tls_sent(), even if other calls add output, so a send may be in flight meanwhile. */
struct crypto_bytes tls_output(struct tls *tls);
/* Removes the first `len` of the bytes that tls_output() has returned. */
void tls_sent(struct tls *tls, size_t len);

#endif
