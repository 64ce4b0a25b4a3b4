/* refused_client_test.c: a client whose certificate is refused costs the nodes few handshakes, and
 * works again as soon as it can. */
#include "tests/scenario/security/access_rig.h"

#include "client/lib/rpc/cause.h"
#include "client/lib/rpc/routing.h"

enum { SAMPLE_MS = 100, KEYS = 40 };

static struct fake_crypto tax, renewed;

/* Returns a service's client that is connected to all shards. Its certificate ends in a minute. */
static struct sim_client *connect_service(struct story **ret_story, uint64_t seed)
{
    struct cluster_options options = secured(KHO_SECURITY_ENFORCED);
    options.shards = NODE_SHARDS_MAX;
    struct story *s = *ret_story = story_begin(&options, seed);
    story_fill(s, "key", KEYS);
    story_grant(s, "tax", RECORDS, KHO_RIGHT_READ);

    struct sim_client *client = &s->cluster->clients[1];
    fake_crypto_init(&tax, KHO_ROLE_SERVICE, "tax", 0);
    fake_crypto_init(&renewed, KHO_ROLE_SERVICE, "tax", 1);
    fake_crypto_set_period(&tax, 0, now_s(s) + 60);
    client->purpose = "test";
    sim_client_restart_as(client, &tax.crypto);
    story_expect_filled(s, client, "key", KEYS);
    return client;
}

/* Runs for a while, and returns how often the client has connected to the first node. */
static unsigned count_attempts(struct story *s, const struct sim_client *client, unsigned seconds)
{
    struct session *const *sessions = client->client->endpoints[0]->sessions;
    unsigned attempts = 0;
    for (unsigned ms = 0; ms < seconds * 1000; ms += SAMPLE_MS) {
        uint64_t before_ns[NODE_SHARDS_MAX];
        for (unsigned i = 0; i < NODE_SHARDS_MAX; i++)
            before_ns[i] = sessions[i]->connect_op.attempt_ns;

        story_run_ms(s, SAMPLE_MS);
        for (unsigned i = 0; i < NODE_SHARDS_MAX; i++)
            attempts += sessions[i]->connect_op.attempt_ns != before_ns[i];
    }
    return attempts;
}

static void expect_connected(const struct sim_client *client, unsigned node)
{
    for (unsigned i = 0; i < NODE_SHARDS_MAX; i++)
        assert_true(session_serving(client->client->endpoints[node]->sessions[i]));
}

/* Checks that a client that needs a new certificate tries once per minute, and then renews it. */
static void expect_rare_attempts(struct story *s, struct sim_client *client, int refusal)
{
    story_run_ms(s, 300000);
    assert_in_range(count_attempts(s, client, 300), 4, 5);
    assert_int_equal(story_read(s, client, CLIENT_GET, "key", 0).status, refusal);

    client->crypto = &renewed.crypto;
    client_set_crypto(client->client, &renewed.crypto);
    story_run_ms(s, 2100); /* unlike the real driver, the simulator starts no step for that */
    story_expect_filled(s, client, "key", KEYS);
    story_end(s);
}

/* A client with a revoked certificate backs off, and uses a new one at once. */
static void test_revoked(void **state)
{
    struct story *s;
    struct sim_client *client = connect_service(&s, 1);
    struct kho_security_change revoke = {.action = KHO_SECURITY_REVOKE,
                                         .revocation.until_s = FAKE_FOREVER_S};
    (void)state;
    fake_crypto_set_period(&tax, 0, FAKE_FOREVER_S);
    memcpy(revoke.revocation.fingerprint, tax.crypto.self.fingerprint, KHO_FINGERPRINT_SIZE);
    change(s, revoke);
    expect_rare_attempts(s, client, KHO_ECERTREVOKED);
}

/* The client names its own revocation, whichever node it still remembers for another refusal. */
static void test_revocation_outranks_earlier_refusal(void **state)
{
    struct story *s;
    struct sim_client *client = connect_service(&s, 4);
    struct kho_security_change revoke = {.action = KHO_SECURITY_REVOKE,
                                         .revocation.until_s = FAKE_FOREVER_S};
    (void)state;
    fake_crypto_set_period(&tax, 0, FAKE_FOREVER_S);
    memcpy(revoke.revocation.fingerprint, tax.crypto.self.fingerprint, KHO_FINGERPRINT_SIZE);
    change(s, revoke);
    story_run_ms(s, 300000);

    for (uint32_t node = 0; node < client->client->endpoint_count; node++) {
        struct session *const *sessions = client->client->endpoints[node]->sessions;
        for (unsigned i = 0; i < NODE_SHARDS_MAX; i++)
            sessions[i]->error = KHO_ENODEISSUER;
        assert_int_equal(nodes_refusal(client->client), KHO_ECERTREVOKED);
        assert_int_equal(story_read(s, client, CLIENT_GET, "key", 0).status, KHO_ECERTREVOKED);
        for (unsigned i = 0; i < NODE_SHARDS_MAX; i++)
            sessions[i]->error = KHO_ECERTREVOKED;
    }
    story_end(s);
}

/* A client with an expired certificate backs off too. */
static void test_expired(void **state)
{
    struct story *s;
    struct sim_client *client = connect_service(&s, 2);
    (void)state;
    story_run_ms(s, 60000);
    expect_rare_attempts(s, client, KHO_ECERTEXPIRED);
}

/* If only a node's clock is wrong, the client tries that node at most once per second. All shards
 * are connected again within a pause after the clock has been corrected. */
static void test_refused_by_wrong_clock(void **state)
{
    struct story *s;
    struct sim_client *client = connect_service(&s, 3);
    (void)state;
    fake_crypto_set_period(&tax, 0, now_s(s) + 3600);
    s->nodes[0].skew_ms = 7200000;
    story_run_ms(s, 300000);
    assert_in_range(count_attempts(s, client, 60), 30, 60);

    s->nodes[0].skew_ms = 0;
    story_run_ms(s, 3100);
    expect_connected(client, 0);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_revoked),
        cmocka_unit_test(test_revocation_outranks_earlier_refusal),
        cmocka_unit_test(test_expired),
        cmocka_unit_test(test_refused_by_wrong_clock),
    };
    return cmocka_run_group_tests_name("refused_client", tests, NULL, NULL);
}
