/* tls_connection_test.c: connects two TLS connections in memory. It includes the source file, so
 * that it can shorten the life of a key and make a peer misbehave. */
#define TLS_RECORDS_PER_KEY 100u
#include "include/internal/security/tls_connection.c" /* NOLINT(bugprone-suspicious-include) */

#include "tests/lib/certs.h"
#include "tests/lib/unit.h"

enum { RECORD = 16384, PLAIN_MAX = 1 << 20 };

static struct test_cert ca, other_ca;
static struct credentials *node_credentials, *client_credentials;
static struct tls *node, *client;
static uint8_t message[PLAIN_MAX], received[PLAIN_MAX];

/* Moves all output to the other side in pieces of at most `piece` bytes, and decrypts it into
 * `received` with a capacity of `capacity` per call. Returns the length or the first error. */
static int transfer_in_pieces(struct tls *from, struct tls *to, size_t piece, size_t capacity)
{
    int total = 0, len;
    for (struct crypto_bytes input; (input = tls_output(from)).len > 0;) {
        size_t taken = input.len = kho_min(input.len, piece);
        do {
            len = tls_receive(to, &input, received + total, capacity);
            total += len;
        } while (len == (int)capacity);
        tls_sent(from, taken);
        if (len < 0)
            return len;
        assert_int_equal(input.len, 0);
    }
    return total;
}

static int transfer(struct tls *from, struct tls *to)
{
    return transfer_in_pieces(from, to, SIZE_MAX, RECORD);
}

static void connect_with(struct credentials *of_client, struct credentials *of_node)
{
    tls_destroy(client);
    tls_destroy(node);
    client = tls_create(of_client, TLS_CLIENT);
    node = tls_create(of_node, TLS_NODE);
    assert_int_equal(tls_receive(client, &(struct crypto_bytes){0}, received, RECORD), 0);
    const uint8_t *first = tls_output(client).data;
    assert_true(first != NULL && *first == TLS_FIRST_BYTE);
    assert_null(tls_peer(client));
    for (int round = 0; round < 2; round++) {
        transfer(client, node);
        transfer(node, client);
    }
}

static int connected(void **state)
{
    (void)state;
    connect_with(client_credentials, node_credentials);
    return 0;
}

/* Each side learns the other's principal, and holds no output afterwards. */
static void test_handshake(void **state)
{
    (void)state;
    assert_string_equal(tls_peer(client)->name, "a");
    assert_string_equal(tls_peer(node)->name, "tax");
    assert_int_equal(tls_peer(node)->role, KHO_ROLE_SERVICE);
    assert_memory_equal(tls_peer(node)->fingerprint,
                        credentials_crypto(client_credentials)->self.fingerprint,
                        KHO_FINGERPRINT_SIZE);
    assert_true(queue_empty(&node->output) && queue_empty(&client->output));
}

/* A message is sent as full records in one piece, and arrives however it is divided. */
static void test_any_division(void **state)
{
    (void)state;
    static const size_t sizes[][2] = {{1, RECORD}, {SIZE_MAX, 1}, {4099, 1000}, {SIZE_MAX, 40000}};
    for (size_t i = 0; i < KHO_COUNT_OF(sizes); i++) {
        assert_int_equal(tls_send(client, message + i, 40000), 0);
        assert_int_equal(tls_output(client).len, 40000 + 3 * RECORD_OVERHEAD);
        const uint8_t *encrypted = tls_output(client).data;
        assert_true(encrypted != NULL && memmem(encrypted, 40000, message + 100, 16) == NULL);
        assert_int_equal(transfer_in_pieces(client, node, sizes[i][0], sizes[i][1]), 40000);
        assert_memory_equal(received, message + i, 40000);
    }
}

/* Scattered parts make as few records as one message would, also in one piece. */
static void test_parts(void **state)
{
    (void)state;
    const uint8_t *const parts[] = {message + 100000, message, message + 50000};
    assert_int_equal(tls_send_parts(client, parts, 40000), 0);
    assert_int_equal(tls_output(client).len, 40000 + 3 * RECORD_OVERHEAD);
    assert_int_equal(tls_output_len(client), tls_output(client).len);
    assert_int_equal(transfer(client, node), 40000);
    for (size_t at = 0; at < 40000; at += RECORD)
        assert_memory_equal(received + at, parts[at / RECORD], kho_min(40000 - at, RECORD));
}

/* Output that is being sent stays at its address while more is added. */
static void test_output_does_not_move(void **state)
{
    (void)state;
    assert_int_equal(tls_send(node, message, 10), 0);
    const uint8_t *first = tls_output(node).data;
    for (size_t at = 10; at < 50010; at += 1000)
        assert_int_equal(tls_send(node, message + at, 1000), 0);
    assert_ptr_equal(tls_output(node).data, first);
    assert_int_equal(transfer(node, client), 50010);
    assert_memory_equal(received, message, 50010);
}

/* The sender changes its key before it has used it for too many records. */
static void test_key_update(void **state)
{
    (void)state;
    for (int i = 0; i < 350; i++) {
        assert_int_equal(tls_send(client, message + i, 1), 0);
        assert_int_equal(transfer(client, node), 1);
        assert_int_equal(received[0], message[i]);
    }
    assert_int_equal(node->key_updates_received, 3);
}

/* A peer that requests key updates and never reads causes no output, and is soon refused. */
static void test_key_update_flood(void **state)
{
    (void)state;
    for (int i = 0; i < 1000; i++) {
        assert_int_equal(SSL_key_update(client->ssl, SSL_KEY_UPDATE_REQUESTED), 1);
        assert_int_equal(SSL_do_handshake(client->ssl), 1);
    }
    assert_int_equal(transfer(client, node), KHO_ETLS);
    assert_int_equal(node->key_updates_received, KEY_UPDATES_FREE + 1);
    assert_true(node->output_len <= RESPONSE_BYTES_MAX);
}

/* An altered record ends the connection on both sides. */
static void test_altered_record(void **state)
{
    (void)state;
    assert_int_equal(tls_send(client, message, 100), 0);
    KHO_CONTAINER_OF(client->output.next, struct chunk, link)->data[50] ^= 1;
    assert_int_equal(transfer(client, node), KHO_ETLS);
    assert_int_equal(tls_send(node, message, 1), KHO_ETLS);
    assert_int_equal(transfer(node, client), KHO_ETLS);
    assert_string_equal(tls_error_detail(client), "bad record mac");
    assert_int_equal(ERR_peek_error(), 0);
}

/* The bytes before an orderly close are delivered. */
static void test_close(void **state)
{
    (void)state;
    assert_int_equal(tls_send(node, message, 128), 0);
    SSL_shutdown(node->ssl);
    assert_int_equal(transfer(node, client), 128);
    assert_int_equal(tls_receive(client, &(struct crypto_bytes){0}, received, RECORD), -ECONNRESET);
}

/* A client recognises a node without a certificate by the first byte of its response. */
static void test_plain_response(void **state)
{
    (void)state;
    struct tls *tls = tls_create(client_credentials, TLS_CLIENT);
    struct crypto_bytes input = {(const uint8_t *)"k", 1};
    assert_int_equal(tls_receive(tls, &(struct crypto_bytes){0}, received, RECORD), 0);
    assert_int_equal(tls_receive(tls, &input, received, RECORD), KHO_ENOTLS);
    tls_destroy(tls);
}

/* Both sides report the same cause for each kind of wrong certificate. */
static void test_refusals(void **state)
{
    (void)state;
    const uint64_t past_s = TEST_CERT_FROM_S + 1000, future_s = TEST_CERT_UNTIL_S - 1000;
    const struct {
        int error;
        enum tls_side owner;
        struct test_cert_spec spec;
    } cases[] = {
        {KHO_ECERTEXPIRED,
         TLS_CLIENT,
         {.issuer = &ca, .uri = "kho://test/admin/x", .not_after_s = past_s}},
        {KHO_ECERTEXPIRED,
         TLS_CLIENT,
         {.issuer = &ca, .uri = "kho://test/admin/x", .not_before_s = future_s}},
        {KHO_ECERTISSUER, TLS_CLIENT, {.issuer = &other_ca, .uri = "kho://test/admin/x"}},
        {KHO_ECERTNAME, TLS_CLIENT, {.issuer = &ca, .uri = "kho://test/node/x"}},
        {KHO_ENODEEXPIRED,
         TLS_NODE,
         {.issuer = &ca, .uri = "kho://test/node/x", .not_after_s = past_s}},
        {KHO_ENODEISSUER, TLS_NODE, {.issuer = &other_ca, .uri = "kho://test/node/x"}},
        {KHO_ENODENAME, TLS_NODE, {.issuer = &ca, .uri = "kho://other/node/x"}},
        {KHO_ENODENAME, TLS_NODE, {.issuer = &ca, .uri = "kho://test/admin/x"}},
    };
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct test_cert cert = test_cert_make(&cases[i].spec);
        struct credentials *wrong = test_certs_load(&cert, &ca, NULL);
        bool of_node = cases[i].owner == TLS_NODE;
        connect_with(of_node ? client_credentials : wrong, of_node ? wrong : node_credentials);
        credentials_unref(wrong);
        test_cert_fini(&cert);
        struct crypto_bytes none = {0};
        assert_int_equal(tls_receive(node, &none, received, RECORD), cases[i].error);
        assert_int_equal(tls_receive(client, &none, received, RECORD), cases[i].error);
        assert_null(tls_peer(node));
    }
}

/* Reloaded credentials trust a peer only if they have its CA and its domain. */
static void test_trust_after_reload(void **state)
{
    (void)state;
    const struct {
        bool trusted;
        struct test_cert_spec spec;
        const struct test_cert *also_trusted;
    } cases[] = {
        {true, {.issuer = &ca, .uri = "kho://test/node/a"}, NULL},
        {true, {.issuer = &other_ca, .uri = "kho://test/node/a"}, &ca},
        {false, {.issuer = &other_ca, .uri = "kho://test/node/a"}, NULL},
        {false, {.issuer = &ca, .uri = "kho://other/node/a"}, NULL},
    };
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct test_cert cert = test_cert_make(&cases[i].spec);
        struct credentials *reloaded = test_certs_load(&cert, cases[i].also_trusted, NULL);
        assert_int_equal(tls_peer_trusted(node, reloaded), cases[i].trusted);
        credentials_unref(reloaded);
        test_cert_fini(&cert);
    }
}

/* A peer stays trusted if the reloaded credentials name only its intermediate CA. */
static void test_trust_in_intermediate(void **state)
{
    (void)state;
    struct test_cert middle =
        test_cert_make(&(struct test_cert_spec){.issuer = &ca, .is_ca = true});
    struct test_cert renewed =
        test_cert_make(&(struct test_cert_spec){.issuer = &other_ca, .uri = "kho://test/node/a"});
    struct credentials *peer = test_credentials(&middle, "kho://test/service/tax", NULL);
    struct credentials *reloaded = test_certs_load(&renewed, &middle, NULL);
    connect_with(peer, node_credentials);
    assert_true(tls_peer_trusted(node, reloaded));
    connect_with(client_credentials, node_credentials);
    assert_false(tls_peer_trusted(node, reloaded));
    credentials_unref(reloaded);
    credentials_unref(peer);
    test_cert_fini(&renewed);
    test_cert_fini(&middle);
}

static int set_up(void **state)
{
    (void)state;
    struct kho_random random;
    kho_random_init(&random, 1);
    for (size_t i = 0; i < sizeof message; i += 8)
        kho_store64(message + i, kho_random_next(&random));
    ca = test_cert_make(&(struct test_cert_spec){.is_ca = true});
    other_ca = test_cert_make(&(struct test_cert_spec){.is_ca = true});
    node_credentials = test_credentials(&ca, "kho://test/node/a", NULL);
    client_credentials = test_credentials(&ca, "kho://test/service/tax", NULL);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    tls_destroy(client);
    tls_destroy(node);
    credentials_unref(client_credentials);
    credentials_unref(node_credentials);
    test_cert_fini(&ca);
    test_cert_fini(&other_ca);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_handshake, connected),
        cmocka_unit_test_setup(test_any_division, connected),
        cmocka_unit_test_setup(test_parts, connected),
        cmocka_unit_test_setup(test_output_does_not_move, connected),
        cmocka_unit_test_setup(test_key_update, connected),
        cmocka_unit_test_setup(test_key_update_flood, connected),
        cmocka_unit_test_setup(test_altered_record, connected),
        cmocka_unit_test_setup(test_close, connected),
        cmocka_unit_test(test_plain_response),
        cmocka_unit_test(test_refusals),
        cmocka_unit_test_setup(test_trust_after_reload, connected),
        cmocka_unit_test(test_trust_in_intermediate),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
