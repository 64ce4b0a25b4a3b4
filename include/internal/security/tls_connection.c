/* tls_connection.c: one TLS 1.3 connection on top of OpenSSL.
 *
 * This file owns the SSL object and the encrypted bytes that have not been sent yet. A custom BIO
 * lets OpenSSL read directly from the caller's input, and append to a queue of output chunks. A
 * chunk never moves, and is freed when it has been sent. OpenSSL frees its record buffers as well,
 * so a connection that is rarely used holds only its keys and the peer's certificates.
 *
 * The peer's principal is derived while its certificate is verified. A wrong name therefore fails
 * the handshake, with an alert from which the peer learns the cause.
 *
 * The first error ends the connection, and later attempts to send or receive fail. Limits keep a
 * peer from making the unsent output grow, and from keeping a thread busy with key updates.
 *
 * The TLS version and the cipher suites are set in credentials.c, which owns the SSL_CTX. */
#include <internal/security/tls_connection.h>

#include <errno.h>
#include <limits.h>
#include <openssl/err.h>
#include <openssl/ssl.h>

#include <internal/proto/wire.h>
#include <kho/error.h>

enum {
    /* The bytes that TLS adds to a record: header, content type and authentication tag. */
    RECORD_OVERHEAD = SSL3_RT_HEADER_LENGTH + 1 + 16,
    /* A new chunk is at least as large as the unsent output, within these bounds. Many small calls
     * of tls_send() therefore need few chunks, and few system calls. */
    CHUNK_MIN = 960,
    CHUNK_GROWTH_MAX = 64 << 10,
    /* The limit on unsent responses to the peer's TLS messages after the handshake. */
    RESPONSE_BYTES_MAX = 1024,
    /* A peer may update its key this many times, plus once per KEY_UPDATE_BYTES that it sends. */
    KEY_UPDATES_FREE = 16,
    KEY_UPDATE_BYTES = 1 << 20,
    /* A connection that has sent this many records keeps OpenSSL's two buffers of one record each.
     * Allocating them for each small record is 8 % of OpenSSL's work. */
    BUSY_RECORDS = 1024
};

static_assert(TLS_RECORD_BYTES == SSL3_RT_MAX_PLAIN_LENGTH);

/* AES-GCM is safe for about 2^24.5 records per key (RFC 8446, section 5.5), and OpenSSL does not
 * change the key by itself. The unit test lowers this number. */
#ifndef TLS_RECORDS_PER_KEY
#define TLS_RECORDS_PER_KEY (1u << 23)
#endif

struct chunk {
    struct queue link;
    size_t size, len, sent;
    uint8_t data[];
};

struct tls {
    SSL *ssl;
    BIO_METHOD *method;
    struct credentials *credentials;
    enum tls_side side;
    struct principal peer;
    bool established; /* the handshake is complete */
    int error;        /* the first error, or 0 */
    const char *detail;

    struct crypto_bytes *input; /* the caller's received bytes; set only during tls_receive() */
    bool input_seen;            /* the peer has sent its first byte */
    bool input_exhausted;       /* OpenSSL has asked for more than `input` holds */
    uint64_t plain_received, key_updates_received;

    struct queue output;
    size_t output_len;
    size_t response_len;   /* unsent bytes of responses to TLS messages; see RESPONSE_BYTES_MAX */
    uint32_t records_sent; /* TLS records sent under the current key */
};

/* Each reason to refuse a certificate has its own TLS alert, so both sides report one error. */
static const struct refusal {
    int verify_error; /* the verification error that makes OpenSSL send `alert` */
    uint8_t alert;
    int of_client, of_node; /* the error to report for a client's, and for a node's certificate */
} refusals[] = {
    {X509_V_ERR_CERT_HAS_EXPIRED, SSL_AD_CERTIFICATE_EXPIRED, KHO_ECERTEXPIRED, KHO_ENODEEXPIRED},
    {X509_V_ERR_INVALID_CA, SSL_AD_UNKNOWN_CA, KHO_ECERTISSUER, KHO_ENODEISSUER},
    {X509_V_ERR_HOSTNAME_MISMATCH, SSL_AD_BAD_CERTIFICATE, KHO_ECERTNAME, KHO_ENODENAME},
};
enum refusal_kind { REFUSAL_EXPIRED, REFUSAL_ISSUER, REFUSAL_NAME };

/* Records an error unless there is an earlier one, and returns the first error. */
static int fail(struct tls *tls, int error, const char *detail)
{
    if (tls->error == 0) {
        tls->error = error;
        tls->detail = detail;
    }
    return tls->error;
}

/* Records the failure of a call of OpenSSL, and empties the thread's error queue. */
static int fail_in_openssl(struct tls *tls)
{
    unsigned long code = ERR_peek_last_error();
    const char *reason = ERR_reason_error_string(code);
    ERR_clear_error();
    return fail(tls, ERR_GET_REASON(code) == ERR_R_MALLOC_FAILURE ? -ENOMEM : KHO_ETLS,
                reason != NULL ? reason : "the protocol was violated");
}

/* --- Output ----------------------------------------------------------------------------------- */

/* Returns the last chunk, with room for `len` more bytes, or NULL if memory runs out. */
static struct chunk *output_reserve(struct tls *tls, size_t len)
{
    if (!queue_empty(&tls->output)) {
        struct chunk *last = KHO_CONTAINER_OF(tls->output.prev, struct chunk, link);
        if (last->size - last->len >= len)
            return last;
    }
    size_t size = kho_max(kho_max(len, CHUNK_MIN), kho_min(tls->output_len, CHUNK_GROWTH_MAX));
    struct chunk *chunk = malloc(sizeof *chunk + size);
    if (chunk == NULL) {
        fail(tls, -ENOMEM, "out of memory");
        return NULL;
    }
    *chunk = (struct chunk){.size = size};
    queue_push(&tls->output, &chunk->link);
    return chunk;
}

size_t tls_output_len(const struct tls *tls)
{
    return tls->output_len;
}

struct crypto_bytes tls_output(struct tls *tls)
{
    if (queue_empty(&tls->output))
        return (struct crypto_bytes){NULL, 0};
    const struct chunk *first = KHO_CONTAINER_OF(tls->output.next, struct chunk, link);
    return (struct crypto_bytes){first->data + first->sent, first->len - first->sent};
}

void tls_sent(struct tls *tls, size_t len)
{
    if (len == 0)
        return;
    KHO_ASSERT(len <= tls_output(tls).len);
    struct chunk *first = KHO_CONTAINER_OF(tls->output.next, struct chunk, link);
    first->sent += len;
    tls->output_len -= len;
    tls->response_len -= kho_min(tls->response_len, len);
    if (first->sent < first->len)
        return;
    queue_remove(&first->link);
    KHO_ASSERT(tls->output.next != &first->link);
    free(first);
}

/* --- The BIO ---------------------------------------------------------------------------------- */

static int bio_read(BIO *bio, char *to, size_t capacity, size_t *ret_len)
{
    struct tls *tls = BIO_get_data(bio);
    struct crypto_bytes *input = tls->input;
    BIO_clear_retry_flags(bio);
    *ret_len = input != NULL ? kho_min(capacity, input->len) : 0;
    if (*ret_len == 0) {
        tls->input_exhausted = true;
        BIO_set_retry_read(bio);
        return 0;
    }
    memcpy(to, input->data, *ret_len);
    input->data += *ret_len;
    input->len -= *ret_len;
    return 1;
}

static int bio_write(BIO *bio, const char *from, size_t len, size_t *ret_len)
{
    struct tls *tls = BIO_get_data(bio);
    *ret_len = 0;

    /* Output during tls_receive() is a response to a TLS message. A peer that provokes those
     * without reading them must not make the output grow. */
    if (tls->established && tls->input != NULL) {
        tls->response_len += len;
        if (tls->response_len > RESPONSE_BYTES_MAX) {
            fail(tls, KHO_ETLS, "the peer does not read the responses to its TLS messages");
            return 0;
        }
    }

    struct chunk *chunk = output_reserve(tls, len);
    if (chunk == NULL)
        return 0;
    memcpy(chunk->data + chunk->len, from, len);
    chunk->len += len;
    tls->output_len += len;
    *ret_len = len;
    return 1;
}

static long bio_control(BIO *bio, int command, long number, void *pointer)
{
    (void)bio;
    (void)number;
    (void)pointer;
    return command == BIO_CTRL_FLUSH;
}

/* Attaches a BIO that uses tls->input and tls->output. Each connection has its own small
 * BIO_METHOD, because a shared one would be global state that the library could never free. */
static bool bio_attach(struct tls *tls)
{
    tls->method = BIO_meth_new(BIO_TYPE_SOURCE_SINK, "kho");
    if (tls->method == NULL)
        return false;
    BIO_meth_set_read_ex(tls->method, bio_read);
    BIO_meth_set_write_ex(tls->method, bio_write);
    BIO_meth_set_ctrl(tls->method, bio_control);
    BIO *bio = BIO_new(tls->method);
    if (bio == NULL)
        return false;
    BIO_set_data(bio, tls);
    BIO_set_init(bio, 1);
    SSL_set_bio(tls->ssl, bio, bio);
    return true;
}

/* --- The peer --------------------------------------------------------------------------------- */

static int peer_refuse(struct tls *tls, X509_STORE_CTX *store, enum refusal_kind kind,
                       const char *detail)
{
    const struct refusal *refusal = &refusals[kind];
    fail(tls, tls->side == TLS_NODE ? refusal->of_client : refusal->of_node, detail);
    X509_STORE_CTX_set_error(store, refusal->verify_error);
    return 0;
}

/* OpenSSL calls this for each certificate of the peer's chain, from the root down, and for each
 * error that it finds. A result of 0 fails the handshake. */
static int peer_verify(int valid, X509_STORE_CTX *store)
{
    SSL *ssl = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());
    struct tls *tls = BIO_get_data(SSL_get_rbio(ssl));

    /* A wrong key usage or a violated name constraint means that the certificate may not have its
     * role or name. Any other fault, except for the dates, is blamed on the issuer. */
    if (!valid) {
        int error = X509_STORE_CTX_get_error(store);
        enum refusal_kind kind = REFUSAL_ISSUER;
        if (error == X509_V_ERR_CERT_HAS_EXPIRED || error == X509_V_ERR_CERT_NOT_YET_VALID)
            kind = REFUSAL_EXPIRED;
        else if (error == X509_V_ERR_INVALID_PURPOSE || error == X509_V_ERR_PERMITTED_VIOLATION ||
                 error == X509_V_ERR_EXCLUDED_VIOLATION)
            kind = REFUSAL_NAME;
        return peer_refuse(tls, store, kind, X509_verify_cert_error_string(error));
    }

    /* Only the peer's own certificate, at depth 0, names a principal. */
    if (X509_STORE_CTX_get_error_depth(store) > 0)
        return 1;

    int status =
        credentials_principal(tls->credentials, X509_STORE_CTX_get0_chain(store), &tls->peer);
    if (status == -ENOMEM) {
        fail(tls, status, "out of memory");
        X509_STORE_CTX_set_error(store, X509_V_ERR_OUT_OF_MEM);
        return 0;
    }
    if (status != 0)
        return peer_refuse(tls, store, REFUSAL_NAME, "the certificate has no name in this domain");

    /* A client accepts only nodes, and a node accepts only the other roles. */
    if ((tls->peer.role == KHO_ROLE_NODE) != (tls->side == TLS_CLIENT))
        return peer_refuse(tls, store, REFUSAL_NAME, "the certificate has the wrong role");
    return 1;
}

static void alert_received(struct tls *tls, uint8_t alert)
{
    int error = alert == SSL_AD_CLOSE_NOTIFY ? -ECONNRESET : KHO_ETLS;
    for (size_t i = 0; i < KHO_COUNT_OF(refusals); i++) {
        if (refusals[i].alert == alert)
            error = tls->side == TLS_NODE ? refusals[i].of_node : refusals[i].of_client;
    }
    fail(tls, error, SSL_alert_desc_string_long(alert));
}

/* Counts sent records, and handles the peer's alerts and key updates. OpenSSL calls this for each
 * record header and protocol message that it sends or receives. */
static void message_seen(int sent, int version, int type, const void *message, size_t len, SSL *ssl,
                         void *argument)
{
    struct tls *tls = argument;
    const uint8_t *bytes = message;
    (void)version;
    (void)ssl;
    if (sent)
        tls->records_sent += type == SSL3_RT_HEADER;
    else if (type == SSL3_RT_ALERT && len == 2)
        alert_received(tls, bytes[1]);
    else if (type == SSL3_RT_HANDSHAKE && len > 0 && bytes[0] == SSL3_MT_KEY_UPDATE &&
             ++tls->key_updates_received >
                 KEY_UPDATES_FREE + tls->plain_received / KEY_UPDATE_BYTES) {
        fail(tls, KHO_ETLS, "the peer updates its key too often");
        tls->input = NULL; /* stops OpenSSL from processing the remaining updates */
    }
}

const struct principal *tls_peer(const struct tls *tls)
{
    return tls->established ? &tls->peer : NULL;
}

const struct credentials *tls_credentials(const struct tls *tls)
{
    return tls->credentials;
}

/* Returns true if two CAs have the same name and key, so a renewed certificate still matches. */
static bool same_ca(const X509 *a, const X509 *b)
{
    return X509_subject_name_cmp(a, b) == 0 &&
           EVP_PKEY_eq(X509_get0_pubkey(a), X509_get0_pubkey(b)) == 1;
}

bool tls_peer_trusted(const struct tls *tls, const struct credentials *credentials)
{
    KHO_ASSERT(tls->established);
    if (credentials == tls->credentials)
        return true;

    const STACK_OF(X509) *chain = SSL_get0_verified_chain(tls->ssl);
    X509_STORE *store = NULL;
    SSL_CTX_get0_verify_cert_store(credentials_tls_context(credentials), &store);
    STACK_OF(X509) *roots = X509_STORE_get1_all_certs(store);
    struct principal peer;
    bool trusted = false;

    /* Try every issuer, because `credentials` may trust an intermediate CA but not its root. */
    for (int issuer = 1; issuer < sk_X509_num(chain); issuer++) {
        for (int i = 0; i < sk_X509_num(roots) && !trusted; i++)
            trusted = same_ca(sk_X509_value(chain, issuer), sk_X509_value(roots, i));
    }
    sk_X509_pop_free(roots, X509_free);

    /* The CA is not enough: the peer's name must also be in the domain of `credentials`. */
    trusted = trusted && credentials_principal(credentials, chain, &peer) == 0;
    ERR_clear_error();
    return trusted;
}

/* --- Lifecycle -------------------------------------------------------------------------------- */

struct tls *tls_create(struct credentials *credentials, enum tls_side side)
{
    struct tls *tls = calloc(1, sizeof *tls);
    if (tls == NULL)
        return NULL;
    tls->credentials = credentials_ref(credentials);
    tls->side = side;
    queue_init(&tls->output);

    tls->ssl = SSL_new(credentials_tls_context(credentials));
    if (tls->ssl == NULL || !bio_attach(tls)) {
        ERR_clear_error();
        tls_destroy(tls);
        return NULL;
    }

    /* Without read-ahead, OpenSSL takes no input beyond the record that it is processing. With it,
     * OpenSSL would move all later input for each record, which costs more than it saves.
     * AUTO_RETRY makes a read continue past messages without data, such as key updates. */
    SSL_set_mode(tls->ssl, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_AUTO_RETRY);
    SSL_set_read_ahead(tls->ssl, 0);
    SSL_set_verify(tls->ssl, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, peer_verify);
    SSL_set_msg_callback(tls->ssl, message_seen);
    SSL_set_msg_callback_arg(tls->ssl, tls);
    if (side == TLS_CLIENT)
        SSL_set_connect_state(tls->ssl);
    else
        SSL_set_accept_state(tls->ssl);
    return tls;
}

void tls_destroy(struct tls *tls)
{
    if (tls == NULL)
        return;
    SSL_free(tls->ssl);
    BIO_meth_free(tls->method);
    QUEUE_FOREACH_SAFE (link, &tls->output)
        free(KHO_CONTAINER_OF(link, struct chunk, link));
    credentials_unref(tls->credentials);
    free(tls);
}

const char *tls_error_detail(const struct tls *tls)
{
    return tls->error != 0 ? tls->detail : "";
}

/* --- Receiving and sending -------------------------------------------------------------------- */

static void handshake_continue(struct tls *tls)
{
    const struct crypto_bytes *input = tls->input;

    /* A TLS peer starts with a handshake record or an alert. A client checks that itself, to give a
     * more precise error than OpenSSL would. */
    if (!tls->input_seen && input->len > 0) {
        tls->input_seen = true;
        if (tls->side == TLS_CLIENT && input->data[0] != TLS_FIRST_BYTE &&
            input->data[0] != SSL3_RT_ALERT) {
            /* A node without a certificate responds with a plain HELLO. */
            bool is_node = input->data[0] == (uint8_t)KHO_HELLO_MAGIC;
            fail(tls, is_node ? KHO_ENOTLS : KHO_ENOTKHO, "the response is not TLS");
            return;
        }
    }

    /* OpenSSL also stops if it needs more input, which is no failure. */
    if (SSL_do_handshake(tls->ssl) != 1) {
        if (!tls->input_exhausted)
            fail_in_openssl(tls);
    } else if (tls->peer.role == KHO_ROLE_NONE || SSL_get0_verified_chain(tls->ssl) == NULL) {
        /* This is a safeguard: no handshake counts unless peer_verify() has named the peer. */
        fail(tls, KHO_ETLS, "the peer was not authenticated");
    } else {
        /* A callback may have recorded an error, although OpenSSL reports success. */
        tls->established = tls->error == 0;
    }
}

static size_t decrypt(struct tls *tls, uint8_t *plain, size_t capacity)
{
    size_t total = 0, len;
    while (tls->error == 0 && total < capacity &&
           (tls->input->len > 0 || SSL_pending(tls->ssl) > 0)) {
        if (SSL_read_ex(tls->ssl, plain + total, capacity - total, &len) != 1) {
            if (!tls->input_exhausted)
                fail_in_openssl(tls);
            break;
        }
        total += len;
        tls->plain_received += len;
    }
    return total;
}

int tls_receive(struct tls *tls, struct crypto_bytes *input, uint8_t *plain, size_t capacity)
{
    size_t len = 0;
    KHO_ASSERT(capacity <= INT_MAX);

    tls->input = input;
    tls->input_exhausted = false;
    if (tls->error == 0 && !tls->established)
        handshake_continue(tls);
    if (tls->established)
        len = decrypt(tls, plain, capacity);
    tls->input = NULL;

    /* Return the data that the peer sent before it closed. It may say why the peer closed. The
     * remaining input is discarded, because the caller expects it to be consumed. The next call
     * returns the error. */
    if (tls->error == -ECONNRESET && len > 0) {
        input->data += input->len;
        input->len = 0;
        return (int)len;
    }
    return tls->error != 0 ? tls->error : (int)len;
}

/* Prepares the key and the output for `len` bytes of plaintext. Returns 0 or the error. */
static int send_begin(struct tls *tls, size_t len)
{
    KHO_ASSERT(tls->established);

    /* An earlier error may be one of tls_receive(), which this function must report as KHO_ETLS. */
    if (tls->error != 0 || len == 0)
        return tls->error == 0 || tls->error == -ENOMEM ? tls->error : KHO_ETLS;

    size_t records = (len + TLS_RECORD_BYTES - 1) / TLS_RECORD_BYTES;
    if (tls->records_sent + records > TLS_RECORDS_PER_KEY) {
        if (SSL_key_update(tls->ssl, SSL_KEY_UPDATE_NOT_REQUESTED) != 1)
            return fail_in_openssl(tls);
        tls->records_sent = 0;
    }

    if (tls->records_sent >= BUSY_RECORDS)
        SSL_clear_mode(tls->ssl, SSL_MODE_RELEASE_BUFFERS);

    /* Reserve one chunk for all records, so that the driver sends them at once. `records` is an
     * estimate, because a peer may ask for smaller records (RFC 6066). */
    return output_reserve(tls, len + records * RECORD_OVERHEAD) != NULL ? 0 : tls->error;
}

static int records_write(struct tls *tls, const uint8_t *plain, size_t len)
{
    size_t written;
    if (SSL_write_ex(tls->ssl, plain, len, &written) != 1)
        return fail_in_openssl(tls);
    KHO_ASSERT(written == len);
    return 0;
}

int tls_send(struct tls *tls, const uint8_t *plain, size_t len)
{
    int error = send_begin(tls, len);
    return error != 0 || len == 0 ? error : records_write(tls, plain, len);
}

int tls_send_parts(struct tls *tls, const uint8_t *const *parts, size_t len)
{
    int error = send_begin(tls, len);
    for (size_t at = 0; at < len && error == 0; at += TLS_RECORD_BYTES)
        error =
            records_write(tls, parts[at / TLS_RECORD_BYTES], kho_min(len - at, TLS_RECORD_BYTES));
    return error;
}
