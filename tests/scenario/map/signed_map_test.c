/* signed_map_test.c: which maps nodes and clients accept in a secured cluster (R10), and how admins
 * sign them. */
#include "tests/scenario/lib/story.h"

#include <internal/base/quantities.h>
#include <internal/proto/map_signature.h>

#include "client/lib/map/signing.h"
#include "tests/scenario/map/forged_map.h"

/* `other` is a second admin, and `service` may write the collection "records". */
static struct fake_crypto other, service;

static struct story *begin_with(struct cluster_options options, uint64_t seed)
{
    options.clients = 2;
    fake_crypto_init(&other, KHO_ROLE_ADMIN, "other", 0);
    fake_crypto_init(&service, KHO_ROLE_SERVICE, "tax", 0);
    struct story *s = story_begin(&options, seed);
    if (options.level != KHO_SECURITY_OFF)
        story_grant(s, "tax", 1, KHO_RIGHT_WRITE);
    return s;
}

static struct cluster_options enforcing(void)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.level = KHO_SECURITY_ENFORCED;
    return options;
}

static const struct map *node_map(const struct story *s, unsigned node)
{
    return shard_map(s->nodes[node].shards[0].shard);
}

static uint64_t now_s(const struct story *s)
{
    return node_now(&s->nodes[0]).wall_ms / 1000;
}

static struct sim_client *second_client(struct story *s, const struct fake_crypto *as)
{
    sim_client_restart_as(&s->cluster->clients[1], as != NULL ? &as->crypto : NULL);
    return &s->cluster->clients[1];
}

static int wait_status(struct sim_client *client, struct call_result *result, int submitted)
{
    assert_int_equal(submitted, 0);
    assert_true(call_result_wait(result, client, 60 * SIM_S));
    int status = result->status;
    call_result_fini(result);
    return status;
}

static int create(struct sim_client *client, const char *collection)
{
    struct call_result r = {0};
    return wait_status(client, &r, submit_collection_create(&r, client, collection, 10000));
}

static int refresh(struct sim_client *client)
{
    struct call_result r = {0};
    return wait_status(client, &r, submit_map_refresh(&r, client, 10000));
}

static int change_node(struct sim_client *client, struct kho_node_change change)
{
    struct call_result r = {0};
    return wait_status(client, &r, submit_node_change(&r, client, &change, 10000));
}

static int sign(struct sim_client *client)
{
    return story_security_change(client, (struct kho_security_change){.action = KHO_SECURITY_SIGN});
}

static int renew(struct sim_client *client)
{
    return story_security_change(client,
                                 (struct kho_security_change){.action = KHO_SECURITY_RENEW});
}

static int revoke_key(struct sim_client *client, const struct fake_crypto *fake)
{
    return story_security_change(client,
                                 (struct kho_security_change){.action = KHO_SECURITY_REVOKE,
                                                              .revocation = revocation_of(fake)});
}

static void expect_put(struct story *s, struct sim_client *client)
{
    assert_int_equal(story_write(s, client, CLIENT_PUT, "key", "value", NULL, 0).status, 0);
}

/* --- Forged maps ------------------------------------------------------------------------------ */

/* Sends a map to a shard with the given `commit` field, and returns the status. */
static int push(struct node *node, uint32_t shard, uint8_t commit, const struct map *map)
{
    static uint8_t body[WIRE_MAP_PUSH_HEADER + KHO_MAP_SIZE_MAX];
    struct raw raw;
    struct wire_header header;
    const uint8_t *response;
    assert_int_equal(raw_open_shard(&raw, node, shard, NULL, 0), 0);
    kho_store64(body, raw.hello.epoch);
    kho_store64(body + 8, raw.hello.map_hash);
    body[16] = commit;
    memcpy(body + WIRE_MAP_PUSH_HEADER, map->bytes, map->length);
    raw_send(&raw, WIRE_MAP_PUSH, 0, 1, map->epoch, map->hash, body,
             WIRE_MAP_PUSH_HEADER + map->length);
    assert_int_equal(raw_receive(&raw, &header, &response), 0);
    raw_close(&raw);
    return header.status;
}

/* Checks that the map authority refuses a forged successor of its map, however it is sent. */
static void expect_refused(struct story *s, struct forgery how, int status)
{
    uint64_t epoch = node_map(s, 0)->epoch;
    how.epochs = 1;
    for (uint8_t commit = 0; commit <= KHO_PUSH_RELAY; commit++)
        assert_int_equal(push(&s->nodes[0], 0, commit, forge(node_map(s, 0), how)), status);
    assert_int_equal(node_map(s, 0)->epoch, epoch);
}

/* Makes a node store and serve a map without checking it. */
static void compromise(struct story *s, unsigned node, const struct map *map)
{
    struct raw raw;
    struct node *n = &s->nodes[node];
    assert_int_equal(shard_map_set(n->shards[0].shard, map->bytes, map->length, node_now(n)), 0);
    (void)raw_open(&raw, n, NULL, 0); /* this makes the node take a step */
    raw_close(&raw);
    story_run_ms(s, 500);
    assert_int_equal(node_map(s, node)->hash, map->hash);
}

/* The forgeries that neither nodes nor clients accept once `other` is revoked. */
static struct forgery forgery(unsigned index)
{
    const struct forgery all[] = {
        {.epochs = 1},
        {.epochs = 1, .signer = &service},
        {.epochs = 1, .signer = &other},
        {.epochs = 1, .signer = &other, .drops_revocations = true},
    };
    return all[index];
}
enum { FORGERIES = 4 };

/* --- Nodes ------------------------------------------------------------------------------------ */

/* A node accepts only a map that a valid admin has signed, and lets a service relay that one. */
static void test_node_checks_signer(void **state)
{
    (void)state;
    struct story *s = begin_with(enforcing(), 1);
    const struct fake_crypto *admin = &s->cluster->admin;
    struct fake_crypto foreign, expiring;
    fake_crypto_init(&foreign, KHO_ROLE_ADMIN, "foreign", 0);
    foreign.certificate.ca = 1;
    fake_crypto_init(&expiring, KHO_ROLE_ADMIN, "expiring", 0);
    fake_crypto_set_period(&expiring, 0, now_s(s) + 2);
    expect_refused(s, (struct forgery){.signer = admin, .revokes = admin}, KHO_EUNSIGNED);
    assert_int_equal(revoke_key(s->client, &other), 0);
    story_run_ms(s, 4000);
    for (unsigned i = 0; i < FORGERIES; i++)
        expect_refused(s, forgery(i), KHO_EUNSIGNED);
    expect_refused(s, (struct forgery){.signer = admin, .altered = true}, KHO_EUNSIGNED);
    expect_refused(s, (struct forgery){.signer = &foreign}, KHO_EUNSIGNED);
    expect_refused(s, (struct forgery){.signer = &expiring}, KHO_EUNSIGNED);
    s->cluster->raw_crypto = &service.crypto;
    const struct map *genuine =
        forge(node_map(s, 0), (struct forgery){.signer = admin, .epochs = 1});
    assert_int_equal(push(&s->nodes[0], 0, KHO_PUSH_RELAY, genuine), 0);
    story_end(s);
}

/* Not even an admin can take back a revocation, or date a map far ahead, whoever relays it. */
static void test_node_checks_succession(void **state)
{
    (void)state;
    struct cluster_options options = enforcing();
    options.shards = 2;
    struct story *s = begin_with(options, 2);
    const struct fake_crypto *admin = &s->cluster->admin;
    assert_int_equal(revoke_key(s->client, &other), 0);
    expect_refused(s, (struct forgery){.signer = admin, .drops_revocations = true}, KHO_EMAPLIMIT);
    expect_refused(s, (struct forgery){.signer = admin, .later_ms = 2 * DAY_MS}, KHO_EMAPLIMIT);
    const struct map *genuine =
        forge(node_map(s, 0), (struct forgery){.signer = admin, .epochs = 1});
    assert_int_equal(push(&s->nodes[0], 1, KHO_PUSH_RELAY, genuine), KHO_ESHARD);
    s->cluster->raw_crypto = &service.crypto;
    struct forgery ahead = {.signer = admin, .epochs = 1, .later_ms = 2 * DAY_MS};
    assert_int_equal(push(&s->nodes[0], 0, KHO_PUSH_RELAY, forge(node_map(s, 0), ahead)),
                     KHO_EMAPLIMIT);
    story_end(s);
}

/* A node's clock is so far behind that an expired admin seems valid. The time of the node's map
 * shows that it is not. */
static void test_node_with_clock_behind(void **state)
{
    (void)state;
    struct story *s = begin_with(enforcing(), 4);
    fake_crypto_set_period(&other, 0, now_s(s) - 3600);
    s->nodes[0].skew_ms = -DAY_MS / 2;
    expect_refused(s, (struct forgery){.signer = &other, .later_ms = -DAY_MS / 2}, KHO_EMAPLIMIT);
    story_end(s);
}

/* A node without a map takes only a signed one, and only if it has a certificate. Any client
 * may relay that map. */
static void test_first_map(void **state)
{
    (void)state;
    struct cluster_options options = enforcing();
    struct map first;
    options.push_first_map = false;
    struct story *s = story_begin(&options, 3);
    assert_int_equal(map_decode(s->cluster->map, s->cluster->map_len, &first), 0);
    assert_true(node_wait_serving(&s->nodes[0], 10 * SIM_S));
    assert_int_equal(push(&s->nodes[0], 0, 0, forge(&first, (struct forgery){0})), KHO_EUNSIGNED);
    fake_crypto_init(&service, KHO_ROLE_SERVICE, "tax", 0);
    s->cluster->raw_crypto = &service.crypto;
    assert_int_equal(push(&s->nodes[0], 0, KHO_PUSH_RELAY, &first), 0);
    node_kill(&s->nodes[1]);
    s->nodes[1].crypto = s->cluster->raw_crypto = NULL;
    s->nodes[1].keyring.count = 0;
    story_start(s, 1);
    assert_int_equal(push(&s->nodes[1], 0, 0, &first), KHO_ENOTLS);
    story_end(s);
}

/* --- Clients ---------------------------------------------------------------------------------- */

/* One node serves a forged map. Services and admins go on working with the other nodes. */
static void test_forged_map_from_node(void **state)
{
    (void)state;
    for (unsigned i = 0; i < FORGERIES; i++) {
        struct story *s = begin_with(enforcing(), 10 + i);
        assert_int_equal(revoke_key(s->client, &other), 0);
        struct sim_client *client = second_client(s, &service);
        expect_put(s, client);
        uint64_t epoch = node_map(s, 0)->epoch;
        struct forgery how = forgery(i);
        how.epochs = 100;
        compromise(s, 2, forge(node_map(s, 0), how));
        expect_put(s, client);
        assert_int_equal(refresh(client), 0);
        assert_int_equal(client_map(client->client)->epoch, epoch);
        assert_int_equal(refresh(s->client), 0);
        assert_int_equal(create(s->client, "new"), 0);
        assert_int_equal(node_map(s, 0)->epoch, epoch + 1);
        story_end(s);
    }
}

/* A new client refuses the forged map of its only reachable seed, and starts when another responds.
 */
static void test_forged_map_from_seed(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 3; i++) {
        struct story *s = begin_with(enforcing(), 20 + i);
        assert_int_equal(revoke_key(s->client, &other), 0);
        compromise(s, 2, forge(node_map(s, 0), forgery(i)));
        for (unsigned node = 0; node < 2; node++)
            vnet_block(s->cluster->net, 1, node, true, true);
        struct sim_client *client = second_client(s, &service);
        story_run_ms(s, 1000);
        assert_null(client_map(client->client));
        vnet_heal(s->cluster->net);
        story_run_ms(s, 5000);
        expect_put(s, client);
        assert_int_equal(client_map(client->client)->hash, node_map(s, 0)->hash);
        story_end(s);
    }
}

/* A node that refuses requests as outdated, but shows no map that proves it, counts as unavailable.
 * It does not make a refresh start again and again while the authority is slow. */
static void test_unproven_epoch(void **state)
{
    (void)state;
    struct story *s = begin_with(enforcing(), 25);
    struct call_result r = {0};
    story_run_ms(s, 1000);
    compromise(s, 2, forge(node_map(s, 0), forgery(0)));
    vnet_block(s->cluster->net, 0, 0, false, true);
    assert_int_equal(submit_map_refresh(&r, s->client, 10000), 0);
    story_run_ms(s, 5);
    /* The authority has the first request by now, and would never get a second one. */
    vnet_block(s->cluster->net, 0, 0, true, true);
    story_run_ms(s, 100);
    vnet_block(s->cluster->net, 0, 0, false, false);
    assert_int_equal(wait_status(s->client, &r, 0), 0);
    story_end(s);
}

/* The authority is lost, and one of the other nodes offers a forged map when the admin collects
 * their maps. The forced map descends from the genuine one. */
static void test_forged_map_in_forced_update(void **state)
{
    (void)state;
    struct cluster_options options = enforcing();
    options.nodes = 5;
    struct story *s = begin_with(options, 26);
    uint64_t epoch = node_map(s, 0)->epoch;
    compromise(s, 4, forge(node_map(s, 0), (struct forgery){.signer = &service, .epochs = 100}));
    node_kill(&s->nodes[0]);
    struct kho_node_change change = {.verb = KHO_NODE_SET_AUTHORITY, .name = "n1", .force = 1};
    assert_int_equal(change_node(s->client, change), 0);
    assert_int_equal(node_map(s, 1)->epoch, epoch + 2);
    assert_int_equal(node_map(s, 1)->security.grant_count, 1);
    story_end(s);
}

static struct story *begin_in_etcd(uint64_t seed)
{
    struct cluster_options options = enforcing();
    struct call_result r = {0};
    options.etcd = true;
    struct story *s = begin_with(options, seed);
    assert_int_equal(wait_status(s->client, &r, submit_set_authority(&r, s->client, NULL, 0)), 0);
    return s;
}

/* etcd holds a forged map. Clients ignore it, no admin builds on it, and an admin can replace it.
 */
static void test_forged_map_from_etcd(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 2 * FORGERIES; i++) {
        struct story *s = begin_in_etcd(30 + i);
        assert_int_equal(revoke_key(s->client, &other), 0);
        struct sim_client *client = second_client(s, &service);
        expect_put(s, client);
        uint64_t hash = node_map(s, 0)->hash;
        struct forgery how = forgery(i / 2);
        how.epochs = i % 2 == 0 ? 0 : 100;
        const struct map *forged = forge(node_map(s, 0), how);
        vetcd_overwrite(s->cluster->etcd, forged->bytes, forged->length);
        story_run_ms(s, 3000);
        expect_put(s, client);
        assert_int_equal(create(s->client, "new"), KHO_EETCDMAP);
        assert_int_equal(client_map(client->client)->hash, hash);
        assert_int_equal(client_map(s->client->client)->hash, hash);
        struct call_result r = {0};
        struct kho_set_authority overwrite = {.force = 1};
        r.verb = CLIENT_SET_AUTHORITY;
        assert_int_equal(client_set_authority(s->client->client, &overwrite, 0, &r,
                                              sim_client_now(s->client), &r.call),
                         0);
        queue_push(&s->client->calls, &r.link);
        sim_client_step_soon(s->client);
        assert_int_equal(wait_status(s->client, &r, 0), 0);
        assert_int_equal(create(s->client, "new"), 0);
        story_end(s);
    }
}

/* Moves all clocks. */
static void skip_days(struct story *s, int days)
{
    s->cluster->wall_ms += (uint64_t)(days * DAY_MS);
    for (unsigned i = 0; i < s->cluster->client_count; i++)
        sim_client_restart_as(&s->cluster->clients[i], s->cluster->clients[i].crypto);
}

/* The oldest revocation leaves a full list a day after its certificate has expired. The key cannot
 * come back with a backdated rival of the current map. */
static void test_revocation_expires(void **state)
{
    (void)state;
    struct story *s = begin_in_etcd(40);
    for (uint64_t key = 0; key < MAP_REVOCATIONS_KEPT; key++) {
        fake_crypto_init(&service, KHO_ROLE_SERVICE, "tax", key);
        fake_crypto_set_period(&service, 0, now_s(s) + 3 * DAY_S / 4);
        assert_int_equal(revoke_key(s->client, &service), 0);
    }
    fake_crypto_set_period(&other, 0, now_s(s) + DAY_S / 2);
    assert_int_equal(revoke_key(s->client, &other), 0);
    skip_days(s, 1);
    assert_int_equal(sign(s->client), 0);
    assert_int_equal(node_map(s, 0)->security.revocation_count, MAP_REVOCATIONS_KEPT + 1);
    skip_days(s, 1);
    assert_int_equal(sign(s->client), 0);
    assert_int_equal(node_map(s, 0)->security.revocation_count, MAP_REVOCATIONS_KEPT);
    assert_false(map_is_revoked(node_map(s, 0), &other.crypto.self));
    const struct map *rival =
        forge(node_map(s, 0), (struct forgery){.signer = &other, .later_ms = -2 * DAY_MS});
    vetcd_overwrite(s->cluster->etcd, rival->bytes, rival->length);
    assert_int_equal(create(s->client, "new"), KHO_EETCDMAP);
    story_end(s);
}

/* All clocks are three days ahead during one change. After their correction, the revocations of
 * certificates that last a day still hold. The repair daemon's renewal corrects the map's time, so
 * an admin whose certificate lasts a day can change the map again. */
static void test_map_dated_ahead(void **state)
{
    (void)state;
    struct story *s = begin_with(enforcing(), 41);
    fake_crypto_set_period(&service, 0, now_s(s) + DAY_S);
    fake_crypto_set_period(&other, 0, now_s(s) + DAY_S);
    assert_int_equal(revoke_key(s->client, &service), 0);
    skip_days(s, 3);
    assert_int_equal(create(s->client, "ahead"), 0);
    skip_days(s, -3);
    assert_true(node_map(s, 0)->changed_ms / 1000 > now_s(s) + 2 * DAY_S);
    assert_true(map_is_revoked(node_map(s, 0), &service.crypto.self));
    assert_int_equal(create(second_client(s, &other), "new"), KHO_EMAPLIMIT);
    story_put(s, "key", "value");
    assert_int_equal(renew(s->client), 0);
    assert_int_equal(renew(s->client), -EALREADY);
    assert_in_range(node_map(s, 0)->changed_ms / 1000, now_s(s) - 60, now_s(s));
    assert_true(map_is_revoked(node_map(s, 0), &service.crypto.self));
    assert_int_equal(create(second_client(s, &other), "new"), 0);
    assert_int_equal(revoke_key(s->client, &other), 0);
    assert_true(map_is_revoked(node_map(s, 0), &other.crypto.self));
    story_end(s);
}

static enum kho_verdict verdict(struct sim_client *client)
{
    struct call_result r = {0};
    assert_int_equal(submit_health(&r, client, NULL, 10000), 0);
    assert_true(call_result_wait(&r, client, 60 * SIM_S));
    assert_int_equal(r.status, 0);
    enum kho_verdict result = r.health.verdict;
    call_result_fini(&r);
    return result;
}

/* A node that has missed a map with a wrong time refuses it, and does not count as a copy. It
 * takes the map that the repair daemon's renewal makes, and services can then rely on it. */
static void test_missed_map_dated_ahead(void **state)
{
    (void)state;
    struct story *s = begin_with(enforcing(), 42);
    story_run_ms(s, 1000);
    node_kill(&s->nodes[2]);
    skip_days(s, 3);
    assert_int_equal(create(s->client, "ahead"), 0);
    skip_days(s, -3);
    story_start(s, 2);
    expect_put(s, second_client(s, &service));
    story_run_ms(s, 5000);
    node_kill(&s->nodes[1]);
    assert_int_equal(verdict(s->client), KHO_UNAVAILABLE);
    assert_int_equal(renew(s->client), 0);
    expect_put(s, second_client(s, &service));
    assert_int_equal(verdict(s->client), KHO_DEGRADED);
    story_end(s);
}

/* --- Admins ----------------------------------------------------------------------------------- */

/* The map authority serves a map that an expired admin has backdated. A client cannot tell, but an
 * admin does not make it valid by signing a successor. */
static void test_backdated_map_is_not_signed(void **state)
{
    (void)state;
    struct story *s = begin_with(enforcing(), 50);
    fake_crypto_set_period(&other, 0, now_s(s) + 1);
    story_run_ms(s, 5000);
    uint64_t epoch = node_map(s, 1)->epoch;
    compromise(s, 0, forge(node_map(s, 1), (struct forgery){.signer = &other, .epochs = 1}));
    uint64_t began_ms = node_now(&s->nodes[0]).wall_ms;
    assert_int_equal(create(s->client, "new"), KHO_EUNSIGNED);
    assert_int_equal(sign(s->client), KHO_EUNSIGNED);
    assert_in_range(node_now(&s->nodes[0]).wall_ms - began_ms, 0, 500); /* simulated time */
    assert_int_equal(node_map(s, 1)->epoch, epoch);
    struct kho_security_change forced = {.action = KHO_SECURITY_SIGN, .force = 1};
    assert_int_equal(story_security_change(s->client, forced), 0);
    story_end(s);
}

/* All nodes hold a map that the admin has learned from the authority alone, and whose signer has
 * expired. Its idle sessions to the other nodes still show the previous epoch, which must not
 * prevent it from signing. */
static void test_outdated_epoch_report(void **state)
{
    (void)state;
    struct story *s = begin_with(enforcing(), 55);
    assert_int_equal(create(s->client, "first"), 0);
    fake_crypto_set_period(&other, 0, now_s(s));
    assert_int_equal(create(second_client(s, &other), "second"), 0);
    story_run_ms(s, 1400);
    uint64_t epoch = node_map(s, 2)->epoch;
    assert_int_equal(sign(s->client), 0);
    assert_int_equal(node_map(s, 2)->epoch, epoch + 1);
    story_end(s);
}

/* After the last signer has expired, nodes restart, services work, and a new admin takes over while
 * a node is down. */
static void test_signer_expires(void **state)
{
    (void)state;
    struct story *s = begin_with(enforcing(), 51);
    fake_crypto_set_period(&other, 0, now_s(s) + 60);
    assert_int_equal(sign(second_client(s, &other)), 0);
    assert_int_equal(node_map(s, 0)->security.level, KHO_SECURITY_ENFORCED);
    node_kill(&s->nodes[1]);
    node_kill(&s->nodes[2]);
    skip_days(s, 3);
    story_start(s, 1);
    expect_put(s, second_client(s, &service));
    assert_int_equal(revoke_key(s->client, &service), 0);
    assert_int_equal(sign(s->client), 0);
    story_start(s, 2);
    story_put(s, "key", "value");
    story_run_ms(s, 5000);
    assert_int_equal(node_map(s, 2)->hash, node_map(s, 0)->hash);
    story_end(s);
}

/* A renewal signs once when the signer nears its end, and once after the own certificate changes.
 */
static void test_renewal(void **state)
{
    (void)state;
    struct story *s = begin_with(enforcing(), 53);
    struct fake_crypto rotated;
    fake_crypto_set_period(&other, now_s(s), now_s(s) + 9 * DAY_S);
    assert_int_equal(sign(second_client(s, &other)), 0);
    uint64_t epoch = node_map(s, 0)->epoch;
    skip_days(s, 5);
    assert_int_equal(renew(s->client), -EALREADY);
    skip_days(s, 2);
    assert_int_equal(renew(second_client(s, &other)), -EALREADY);
    assert_int_equal(renew(s->client), 0);
    assert_int_equal(renew(s->client), -EALREADY);
    fake_crypto_init(&rotated, KHO_ROLE_ADMIN, "admin", 1);
    client_set_crypto(s->client->client, &rotated.crypto);
    assert_int_equal(renew(s->client), 0);
    assert_int_equal(renew(s->client), -EALREADY);
    assert_int_equal(node_map(s, 0)->epoch, epoch + 2);
    assert_int_equal(renew(second_client(s, &service)), KHO_EDENIED);
    story_end(s);
}

/* etcd would commit a map of any date. An admin whose clock is a year off dates it by the nodes. */
static void test_wrong_admin_clock(void **state)
{
    (void)state;
    for (int direction = -1; direction <= 1; direction += 2) {
        struct story *s = begin_in_etcd(52);
        s->cluster->clients[1].skew_ms = direction * 365 * DAY_MS;
        assert_int_equal(create(second_client(s, &other), "new"), 0);
        assert_in_range(node_map(s, 0)->changed_ms / 1000, now_s(s) - 60, now_s(s));
        story_end(s);
    }
}

/* The admin and one of the two running nodes are a year ahead. A map of that date would be refused
 * by the other nodes, and so would all its successors. */
static void test_two_wrong_clocks(void **state)
{
    (void)state;
    struct story *s = begin_in_etcd(53);
    node_kill(&s->nodes[2]);
    s->cluster->clients[1].skew_ms = s->nodes[1].skew_ms = 365 * DAY_MS;
    assert_int_equal(create(second_client(s, &other), "new"), 0);
    assert_in_range(node_map(s, 0)->changed_ms / 1000, now_s(s) - 60, now_s(s));
    story_end(s);
}

/* An idle admin must not date a map by the reports of clocks that have been corrected since. */
static void test_outdated_clock_report(void **state)
{
    (void)state;
    struct call_result r = {0};
    struct story *s = begin_with(enforcing(), 54);
    struct sim_client *admin = second_client(s, &other);
    s->nodes[1].skew_ms = s->nodes[2].skew_ms = 365 * DAY_MS;
    assert_int_equal(wait_status(admin, &r, submit_verify(&r, admin, NULL, 10000)), 0);
    s->nodes[1].skew_ms = s->nodes[2].skew_ms = 0;
    story_run_ms(s, 3000);
    assert_int_equal(create(admin, "new"), 0);
    assert_true(node_map(s, 0)->changed_ms / 1000 < now_s(s) + 60);
    story_end(s);
}

static void expect_key_recorded(const struct story *s, unsigned index)
{
    const struct crypto *crypto = s->nodes[index].crypto;
    struct map_node node;
    struct kho_id id;
    map_node(node_map(s, 0), index, &node);
    assert_int_equal(crypto_node_key_id(crypto, crypto->node_key, &id), 0);
    assert_true(kho_id_equal(&node.key_id, &id));
}

/* An insecure cluster cannot be secured, with or without an admin's certificate. */
static void test_insecure_stays_insecure(void **state)
{
    (void)state;
    struct cluster_options options;
    cluster_options_init(&options);
    struct story *s = begin_with(options, 60);
    assert_int_equal(sign(s->client), KHO_EUNSIGNED);
    assert_int_equal(sign(second_client(s, &other)), KHO_ENOTLS);
    assert_int_equal(node_map(s, 0)->security.level, KHO_SECURITY_OFF);
    story_end(s);
}

/* Grants and limits are replaced and removed by their keys, and a grant ends with its collection.
 */
static void test_entries(void **state)
{
    (void)state;
    struct story *s = begin_with(enforcing(), 61);
    struct kho_security_change change = {
        .action = KHO_SECURITY_GRANT, .grant = {"tax", "audit", 1, KHO_RIGHT_READ, FAKE_FOREVER_S}};
    assert_int_equal(story_security_change(second_client(s, &service), change), KHO_EDENIED);
    assert_int_equal(story_security_change(s->client, change), 0);
    uint64_t epoch = node_map(s, 0)->epoch;
    assert_int_equal(story_security_change(s->client, change), 0);
    assert_int_equal(node_map(s, 0)->epoch, epoch);
    change.grant.collection = 99;
    assert_int_equal(story_security_change(s->client, change), KHO_ENOCOLLECTION);
    change.grant.service[0] = 'T';
    assert_int_equal(story_security_change(s->client, change), -EINVAL);
    story_grant(s, "tax", 1, KHO_RIGHT_LIST);
    story_grant(s, "tax", 2, KHO_RIGHT_LIST);
    assert_int_equal(node_map(s, 0)->security.grant_count, 3);
    change = (struct kho_security_change){.action = KHO_SECURITY_LIMIT, .limit = {"tax", 10, 0}};
    assert_int_equal(story_security_change(s->client, change), 0);
    struct call_result r = {0};
    assert_int_equal(
        wait_status(s->client, &r, submit_collection_delete(&r, s->client, "events", 0)), 0);
    assert_int_equal(node_map(s, 0)->security.grant_count, 2);
    assert_int_equal(node_map(s, 0)->security.limit_count, 1);
    change.limit.operations = 0;
    assert_int_equal(story_security_change(s->client, change), 0);
    change = (struct kho_security_change){.action = KHO_SECURITY_REMOVE_GRANT,
                                          .grant = {.service = "tax", .collection = 1}};
    assert_int_equal(story_security_change(s->client, change), 0);
    assert_int_equal(node_map(s, 0)->security.grant_count + node_map(s, 0)->security.limit_count,
                     0);
    assert_int_equal(revoke_key(s->client, &s->cluster->admin), -EPERM);
    story_end(s);
}

/* Adds grants until the map has no room for another. */
static void fill_with_grants(struct story *s)
{
    struct kho_security_change change = {.action = KHO_SECURITY_GRANT,
                                         .grant = {"tax", "", 1, KHO_RIGHT_READ, FAKE_FOREVER_S}};
    int status = 0;
    for (unsigned i = 0; status == 0 && i < 1000; i++) {
        snprintf(change.grant.purpose, sizeof change.grant.purpose, "p%u", i);
        status = story_security_change(s->client, change);
    }
    assert_int_equal(status, KHO_ETOOLARGE);
}

/* The grants of a map with a large placement stop at 64 KiB, and a key can still be revoked then.
 */
static void test_grants_are_bounded(void **state)
{
    (void)state;
    struct cluster_options options = enforcing();
    options.nodes = options.replicas = 7;
    options.partitions = 4096;
    struct story *s = begin_with(options, 62);
    fill_with_grants(s);
    assert_int_equal(node_map(s, 0)->security.grant_count, 65536 / MAP_GRANT);
    assert_int_equal(revoke_key(s->client, &other), 0);
    story_end(s);
}

/* Adds grants and collections until only the map's reserve is left. */
static void fill_map(struct story *s)
{
    int status = 0;
    fill_with_grants(s);
    for (unsigned i = 0; status == 0 && i < 100; i++) {
        char name[16];
        snprintf(name, sizeof name, "more%u", i);
        status = create(s->client, name);
    }
    assert_int_equal(status, KHO_ETOOLARGE);
}

/* Only revocations may use the last 4 KiB of a map. */
static void test_reserve_for_revocations(void **state)
{
    (void)state;
    struct cluster_options options = enforcing();
    options.nodes = options.replicas = 5;
    options.partitions = 8192;
    options.filler_collections = 50;
    struct story *s = begin_with(options, 64);
    fill_map(s);
    assert_true(node_map(s, 0)->length <= KHO_MAP_SIZE_MAX - 4096);
    for (uint64_t key = 0; key < 3; key++) {
        fake_crypto_init(&other, KHO_ROLE_ADMIN, "other", key);
        assert_int_equal(revoke_key(s->client, &other), 0);
    }
    assert_true(node_map(s, 0)->length > KHO_MAP_SIZE_MAX - 4096);
    assert_int_equal(create(s->client, "new"), KHO_ETOOLARGE);
    assert_int_equal(sign(s->client), 0);
    story_end(s);
}

static int change_auditor(struct story *s, enum kho_security_action action, unsigned number)
{
    struct kho_security_change change = {.action = action};
    snprintf(change.auditor, sizeof change.auditor, "auditor%u", number);
    return story_security_change(s->client, change);
}

/* The list of auditors is bounded and survives other changes. */
static void test_auditors(void **state)
{
    (void)state;
    struct story *s = begin_with(enforcing(), 65);
    char name[KHO_PRINCIPAL_NAME_MAX + 1];
    node_kill(&s->nodes[2]);
    for (unsigned i = 0; i < KHO_AUDITORS_MAX; i++)
        assert_int_equal(change_auditor(s, KHO_SECURITY_ADD_AUDITOR, i), 0);
    assert_int_equal(change_auditor(s, KHO_SECURITY_ADD_AUDITOR, 0), 0);
    assert_int_equal(change_auditor(s, KHO_SECURITY_ADD_AUDITOR, 99), KHO_ETOOLARGE);
    assert_int_equal(revoke_key(s->client, &other), 0);
    for (unsigned i = 0; i < KHO_AUDITORS_MAX; i++) {
        map_auditor(&node_map(s, 0)->security, 0, name);
        assert_int_equal(name[strlen("auditor")], '0' + i);
        assert_int_equal(change_auditor(s, KHO_SECURITY_REMOVE_AUDITOR, i), 0);
    }
    assert_int_equal(node_map(s, 0)->security.auditor_count, 0);
    story_end(s);
}

static struct kho_id incarnation_of(const struct story *s, const char *name)
{
    struct map_node node;
    map_node(node_map(s, 0), (uint32_t)map_node_by_name(node_map(s, 0), name), &node);
    return node.incarnation;
}

/* Checks that the map lists exactly this data directory as lost. */
static void expect_lost(const struct story *s, const char *name, struct kho_id incarnation)
{
    struct kho_lost_directory lost;
    assert_int_equal(node_map(s, 0)->security.lost_count, 1);
    map_lost_directory(&node_map(s, 0)->security, 0, &lost);
    assert_string_equal(lost.node, name);
    assert_memory_equal(lost.incarnation, incarnation.bytes, sizeof lost.incarnation);
    assert_true(lost.since_s + 60 > now_s(s));
}

static void readmit_wiped(struct story *s, unsigned node)
{
    struct call_result r = {0};
    const char *name = s->nodes[node].name;
    node_kill(&s->nodes[node]);
    node_wipe(&s->nodes[node]);
    fake_crypto_init(&s->nodes[node].credentials, KHO_ROLE_NODE, name, 1);
    story_start(s, node);
    story_run_ms(s, 3000);
    assert_int_equal(wait_status(s->client, &r, submit_readmit(&r, s->client, name, 0)), 0);
}

/* A node is readmitted even if the map is full. Its old directory is lost until it is destroyed. */
static void test_readmission_loses_directory(void **state)
{
    (void)state;
    struct cluster_options options = enforcing();
    options.nodes = options.replicas = 5;
    options.partitions = 8192;
    options.filler_collections = 50;
    struct story *s = begin_with(options, 66);
    struct kho_id old = incarnation_of(s, "n2");
    fill_map(s);
    for (unsigned i = 0; change_auditor(s, KHO_SECURITY_ADD_AUDITOR, i) == 0; i++)
        assert_true(i < 3);
    readmit_wiped(s, 2);
    assert_int_equal(revoke_key(s->client, &other), 0);
    struct kho_security_change destroyed = {.action = KHO_SECURITY_DESTROYED};
    assert_int_equal(story_security_change(s->client, destroyed), 0);
    expect_lost(s, "n2", old);
    memcpy(destroyed.incarnation, old.bytes, sizeof old.bytes);
    assert_int_equal(story_security_change(s->client, destroyed), 0);
    assert_int_equal(node_map(s, 0)->security.lost_count, 0);
    story_end(s);
}

/* A removed directory is lost until it returns, unless it was erased after it had been drained. */
static void test_removal_loses_directory(void **state)
{
    (void)state;
    struct cluster_options options = enforcing();
    options.nodes = 4;
    options.standbys = 1;
    struct story *s = begin_with(options, 67);
    const struct kho_node_change add = {.verb = KHO_NODE_ADD, .name = "n3", .address = "n3:7003"};
    struct kho_node_change removal = {.verb = KHO_NODE_REMOVE, .name = "n3"};
    assert_int_equal(change_node(s->client, add), 0);
    struct kho_id incarnation = incarnation_of(s, "n3");
    memcpy(removal.erased, incarnation.bytes, sizeof removal.erased);
    assert_int_equal(change_node(s->client, removal), 0);
    expect_lost(s, "n3", incarnation);
    assert_int_equal(change_node(s->client, add), 0);
    assert_int_equal(node_map(s, 0)->security.lost_count, 0);
    assert_int_equal(story_repair(s, NULL), 0);
    const struct kho_node_change drain = {.verb = KHO_NODE_DRAIN, .name = "n3"};
    assert_int_equal(change_node(s->client, drain), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(change_node(s->client, removal), 0);
    assert_int_equal(node_map(s, 0)->security.lost_count, 0);
    story_end(s);
}

/* A readmitted node's new key is recorded, and a node joins only under its certificate's name. */
static void test_membership(void **state)
{
    (void)state;
    struct cluster_options options = enforcing();
    options.nodes = 4;
    options.standbys = 1;
    struct story *s = begin_with(options, 63);
    story_put(s, "key", "value");
    readmit_wiped(s, 2);
    expect_key_recorded(s, 2);
    struct kho_node_change add = {.verb = KHO_NODE_ADD, .name = "n9", .address = "n3:7003"};
    assert_int_equal(change_node(s->client, add), KHO_ENODENAME);
    add.name = "n3";
    assert_int_equal(change_node(second_client(s, &service), add), KHO_EDENIED);
    assert_int_equal(change_node(s->client, add), 0);
    expect_key_recorded(s, 3);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect(s, "key", "value");
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_node_checks_signer),
        cmocka_unit_test(test_node_checks_succession),
        cmocka_unit_test(test_node_with_clock_behind),
        cmocka_unit_test(test_first_map),
        cmocka_unit_test(test_forged_map_from_node),
        cmocka_unit_test(test_forged_map_from_seed),
        cmocka_unit_test(test_unproven_epoch),
        cmocka_unit_test(test_forged_map_in_forced_update),
        cmocka_unit_test(test_forged_map_from_etcd),
        cmocka_unit_test(test_revocation_expires),
        cmocka_unit_test(test_map_dated_ahead),
        cmocka_unit_test(test_missed_map_dated_ahead),
        cmocka_unit_test(test_backdated_map_is_not_signed),
        cmocka_unit_test(test_outdated_epoch_report),
        cmocka_unit_test(test_signer_expires),
        cmocka_unit_test(test_renewal),
        cmocka_unit_test(test_wrong_admin_clock),
        cmocka_unit_test(test_two_wrong_clocks),
        cmocka_unit_test(test_outdated_clock_report),
        cmocka_unit_test(test_insecure_stays_insecure),
        cmocka_unit_test(test_entries),
        cmocka_unit_test(test_grants_are_bounded),
        cmocka_unit_test(test_reserve_for_revocations),
        cmocka_unit_test(test_auditors),
        cmocka_unit_test(test_readmission_loses_directory),
        cmocka_unit_test(test_removal_loses_directory),
        cmocka_unit_test(test_membership),
    };
    return cmocka_run_group_tests_name("signed_map", tests, NULL, NULL);
}
