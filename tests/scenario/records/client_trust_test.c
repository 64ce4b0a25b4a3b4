/* client_trust_test.c: which certificates a client accepts from nodes, how it reports a refusal,
 * and how it moves its connections to new certificates. */
#include "tests/scenario/lib/story.h"

#include "client/lib/rpc/routing.h"

/* Far more than a refusal takes, and less than it takes to declare a node unreachable. */
enum { AT_ONCE_MS = 500 };

static struct fake_crypto other;

static struct story *begin(uint64_t seed)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.level = KHO_SECURITY_ENFORCED;
    options.clients = 2;
    struct story *s = story_begin(&options, seed);
    story_put(s, "key", "value");
    story_flush(s);
    return s;
}

static struct sim_client *fresh_client(struct story *s)
{
    sim_client_restart_as(&s->cluster->clients[1], &s->cluster->admin.crypto);
    return &s->cluster->clients[1];
}

static struct outcome put(struct story *s, struct sim_client *client)
{
    return story_write(s, client, CLIENT_PUT, "key", "value", NULL, 0);
}

static int wait_status(struct sim_client *client, struct call_result *result, int submitted)
{
    assert_int_equal(submitted, 0);
    assert_true(call_result_wait(result, client, 60 * SIM_S));
    int status = result->status;
    call_result_fini(result);
    return status;
}

/* Returns the client's error for a node, or 0. */
static int peer_error(const struct story *s, const struct sim_client *client, unsigned node)
{
    struct kho_peer_error errors[3];
    size_t count = client_peer_errors(client->client, errors, 3, sim_client_now(client));
    for (size_t i = 0; i < count; i++)
        if (strcmp(errors[i].name, s->nodes[node].name) == 0)
            return errors[i].cause;
    return 0;
}

static const struct session *session_to(const struct sim_client *client, unsigned node)
{
    return client->client->endpoints[node]->sessions[0];
}

static uint64_t now_s(const struct story *s)
{
    return sim_client_now(s->client).wall_ms / 1000;
}

static void revoke_key(struct story *s, const struct fake_crypto *fake)
{
    struct kho_security_change change = {.action = KHO_SECURITY_REVOKE,
                                         .revocation.until_s = fake->crypto.self.not_after_s};
    memcpy(change.revocation.fingerprint, fake->crypto.self.fingerprint, KHO_FINGERPRINT_SIZE);
    assert_int_equal(story_security_change(s->client, change), 0);
}

/* A node that poses as another one is not used. If that prevents a quorum, calls say so at once. */
static void test_wrong_name(void **state)
{
    (void)state;
    struct story *s = begin(1);
    s->nodes[1].crypto = &s->nodes[0].credentials.crypto;
    struct sim_client *client = fresh_client(s);
    assert_int_equal(put(s, client).status, 0);
    story_run_ms(s, 100);
    assert_int_equal(peer_error(s, client, 1), KHO_ENODENAME);
    /* The client retries slowly, and notices when the certificate has been corrected. */
    assert_true(session_to(client, 1)->retry_ns > sim_client_now(client).mono_ns + SIM_S / 2);
    s->nodes[1].crypto = &s->nodes[1].credentials.crypto;
    story_run_ms(s, 2500);
    assert_int_equal(peer_error(s, client, 1), 0);

    s->nodes[1].crypto = s->nodes[2].crypto = &s->nodes[0].credentials.crypto;
    struct outcome outcome = put(s, fresh_client(s));
    assert_int_equal(outcome.status, KHO_ENODENAME);
    assert_int_equal(outcome.outcome, KHO_NOT_APPLIED);
    assert_in_range(outcome.took_ms, 0, AT_ONCE_MS);
    assert_int_equal(story_read(s, client, CLIENT_GET, "key", 0).status, KHO_ENODENAME);
    struct call_result r = {0};
    struct kho_cursor start = {{0}};
    assert_int_equal(wait_status(client, &r, submit_list(&r, client, "records", &start, 10, 0, 0)),
                     KHO_ENODENAME);
    story_end(s);
}

/* A seed may be any node, but it must be a node, have a valid certificate, and use TLS. */
static void test_seeds(void **state)
{
    (void)state;
    static struct fake_crypto expired;
    const struct {
        const struct crypto *crypto;
        int error;
    } cases[] = {
        {NULL, KHO_ENOTLS}, {&other.crypto, KHO_ENODENAME}, {&expired.crypto, KHO_ENODEEXPIRED}};
    struct story *s = begin(2);
    fake_crypto_init(&other, KHO_ROLE_SERVICE, s->nodes[0].name, 0);
    fake_crypto_init(&expired, KHO_ROLE_NODE, s->nodes[0].name, 1);
    fake_crypto_set_period(&expired, 0, now_s(s) - 3600);
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        for (unsigned node = 0; node < 3; node++)
            s->nodes[node].crypto = cases[i].crypto;
        struct sim_client *client = fresh_client(s);
        struct outcome outcome = put(s, client);
        assert_int_equal(outcome.status, cases[i].error);
        assert_in_range(outcome.took_ms, 0, AT_ONCE_MS);
        assert_null(client_map(client->client));
        struct call_result r = {0};
        assert_int_equal(wait_status(client, &r, submit_map_refresh(&r, client, 0)),
                         cases[i].error);
    }
    story_end(s);
}

/* A revocation ends an open session. The node is used again once it has a new key. */
static void test_revocation(void **state)
{
    (void)state;
    struct story *s = begin(3);
    revoke_key(s, &s->nodes[2].credentials);
    story_run_ms(s, 500);
    assert_int_equal(peer_error(s, s->client, 2), KHO_ENODENAME);
    story_put(s, "key", "other");
    fake_crypto_init(&other, KHO_ROLE_NODE, s->nodes[2].name, 1);
    s->nodes[2].crypto = &other.crypto;
    story_run_ms(s, 2500);
    assert_true(session_serving(session_to(s->client, 2)));
    story_end(s);
}

/* An idle session ends within a second of the expiry of the node's certificate. */
static void test_expiry(void **state)
{
    (void)state;
    struct story *s = begin(4);
    struct sim_client *client = fresh_client(s);
    uint64_t end_ms = (sim_client_now(client).wall_ms / 1000 + 20) * 1000;
    fake_crypto_init(&other, KHO_ROLE_NODE, s->nodes[2].name, 1);
    fake_crypto_set_period(&other, 0, end_ms / 1000 - 1);
    s->nodes[2].crypto = &other.crypto;
    assert_int_equal(put(s, client).status, 0);
    story_run_ms(s, end_ms - 100 - sim_client_now(client).wall_ms);
    assert_true(session_serving(session_to(client, 2)));
    story_run_ms(s, 600);
    assert_int_equal(peer_error(s, client, 2), KHO_ENODEEXPIRED);
    story_end(s);
}

/* A session moves to a node's new certificate before the old one expires. */
static void test_node_renews(void **state)
{
    (void)state;
    struct story *s = begin(5);
    fake_crypto_init(&other, KHO_ROLE_NODE, s->nodes[2].name, 1);
    fake_crypto_set_period(&other, 0, now_s(s) + 100);
    s->nodes[2].crypto = &other.crypto;
    struct sim_client *client = fresh_client(s);
    assert_int_equal(put(s, client).status, 0);
    story_run_ms(s, 1000);
    s->nodes[2].crypto = &s->nodes[2].credentials.crypto;
    story_run_ms(s, 60000);
    assert_int_equal(session_to(client, 2)->connect_op.peer.not_after_s, FAKE_FOREVER_S);
    story_end(s);
}

/* After a reload, each connection is replaced once, and no call in flight fails. */
static void test_client_renews(void **state)
{
    (void)state;
    struct story *s = begin(6);
    struct call_result r = {0};
    fake_crypto_init(&other, KHO_ROLE_ADMIN, "admin", 1);
    assert_int_equal(submit_verify(&r, s->client, "records", 0), 0);
    s->client->crypto = &other.crypto;
    client_set_crypto(s->client->client, &other.crypto);
    assert_int_equal(wait_status(s->client, &r, 0), 0);
    story_fill(s, "during", 200);
    story_run_ms(s, 1000);
    for (unsigned node = 0; node < 3; node++) {
        assert_true(session_serving(session_to(s->client, node)));
        assert_int_equal(s->client->client->endpoints[node]->observed.reconnects, 1);
    }
    story_end(s);
}

/* A node cannot attract the traffic of another by claiming its incarnation. */
static void test_locate(void **state)
{
    (void)state;
    struct story *s = begin(7);
    struct node *a = &s->nodes[1], *b = &s->nodes[2];
    node_kill(a);
    node_kill(b);
    node_dirs_swap(a, b);
    b->crypto = &a->credentials.crypto;
    story_start(s, 2);
    for (int genuine = 0; genuine < 2; genuine++) {
        struct call_result r = {0};
        b->crypto = genuine ? &a->credentials.crypto : &b->credentials.crypto;
        int submitted = submit_locate(&r, s->client, s->cluster->seeds);
        assert_int_equal(wait_status(s->client, &r, submitted), 0);
        assert_int_equal(s->client->client->relocations != NULL, genuine);
    }
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_wrong_name),  cmocka_unit_test(test_seeds),
        cmocka_unit_test(test_revocation),  cmocka_unit_test(test_expiry),
        cmocka_unit_test(test_node_renews), cmocka_unit_test(test_client_renews),
        cmocka_unit_test(test_locate),
    };
    return cmocka_run_group_tests_name("client_trust", tests, NULL, NULL);
}
