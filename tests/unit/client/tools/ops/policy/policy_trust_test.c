/* policy_trust_test.c: tests which signed map a restore chooses, if a thief has written some of
 * them. The certificates and signatures are real, and a stand-in supplies the target cluster's map.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdlib.h>
#include <time.h>

#include <internal/proto/map_signature.h>

#include "client/tools/ops/policy/trust.h"
#include "tests/lib/certs.h"

/* The certificate of EXPIRED ended at the time of END_S. STRANGER has another CA. */
enum party { LAN, HOA, THIEF, EXPIRED, SERVICE, STRANGER, PARTIES };
#define REVOKES(party) (1u << (party))
#define END_S          (TEST_CERT_FROM_S + 100)

struct spec {
    enum party signer;
    uint64_t time_s; /* counted from TEST_CERT_FROM_S */
    unsigned revokes;
};

enum { MAPS_MAX = 4, MAP_MAX = 4096 };
static struct credentials *parties[PARTIES];
static char directory[] = "/tmp/kho-trust-XXXXXX";
static uint8_t maps[MAPS_MAX][MAP_MAX], target[MAP_MAX];
static size_t target_len;
static struct policy_source sources[MAPS_MAX];
static struct ops_error error;

int kho_map_export(struct kho *client, const void **ret_map, size_t *ret_len)
{
    (void)client;
    *ret_map = target;
    *ret_len = target_len;
    return 0;
}

int kho_map_current(struct kho *client, struct kho_map *ret_map)
{
    (void)client;
    return kho_map_decode(target, target_len, ret_map);
}

static const uint8_t *key_of(enum party party)
{
    return credentials_crypto(parties[party])->self.fingerprint;
}

static size_t map_make(struct spec spec, uint8_t *to)
{
    static const struct map_node node = {.name = "a",
                                         .incarnation = {{1}},
                                         .address = "h",
                                         .port = 1,
                                         .shards = 1,
                                         .state = MAP_NODE_UP};
    const struct crypto *crypto = credentials_crypto(parties[spec.signer]);
    uint8_t revocations[PARTIES][MAP_REVOCATION];
    struct map_parts parts = {
        .cluster = {{7}},
        .epoch = 5,
        .changed_ms = (TEST_CERT_FROM_S + spec.time_s) * 1000,
        .partitions = 1,
        .replicas = 1,
        .width = 1,
        .node_count = 1,
        .nodes = &node,
        .table = (uint16_t[]){0},
        .since = (uint32_t[]){1},
        .security = {.level = KHO_SECURITY_ENFORCED, .revocations = (const uint8_t *)revocations}};
    for (enum party party = 0; party < PARTIES; party++) {
        struct kho_revocation revocation = {.until_s = TEST_CERT_UNTIL_S};
        memcpy(revocation.fingerprint, key_of(party), KHO_FINGERPRINT_SIZE);
        if ((spec.revokes & REVOKES(party)) != 0)
            map_revocation_encode(&revocation, revocations[parts.security.revocation_count++]);
    }
    map_parts_set_signer(&parts, crypto);
    map_encode(&parts, to);
    assert_int_equal(map_sign(crypto, to, map_size(&parts)), 0);
    return map_size(&parts);
}

struct choice {
    int index;        /* of the chosen map, or -1 */
    unsigned revokes; /* whom the resulting policy revokes */
};

/* Chooses among maps for a cluster that has the revocations `revoked`. */
static struct choice choose(unsigned revoked, const struct spec *specs, size_t count)
{
    struct connection connection = {.target.certs = directory};
    struct kho_policy policy;
    size_t chosen;
    target_len = map_make((struct spec){HOA, 1, revoked}, target);
    for (size_t i = 0; i < count; i++)
        sources[i] = (struct policy_source){.bytes = maps[i], .len = map_make(specs[i], maps[i])};
    int rc = policy_choose(&connection, sources, count, &chosen, &policy, &error);
    if (rc != 0) {
        assert_int_equal(rc, KHO_EUNSIGNED);
        return (struct choice){.index = -1};
    }
    struct choice choice = {.index = (int)chosen};
    for (enum party party = 0; party < PARTIES; party++)
        choice.revokes |= policy_revocation(&policy, key_of(party)) != NULL ? REVOKES(party) : 0;
    policy_fini(&policy);
    return choice;
}

#define CHECK_CHOICE(expected_index, expected_revokes, revoked, ...)                               \
    do {                                                                                           \
        const struct spec specs[] = {__VA_ARGS__};                                                 \
        struct choice choice = choose(revoked, specs, KHO_COUNT_OF(specs));                        \
        assert_int_equal(choice.index, expected_index);                                            \
        assert_int_equal(choice.revokes, expected_revokes);                                        \
    } while (0)

static void newest_map_wins_with_the_revocations_of_all(void **state)
{
    (void)state;
    CHECK_CHOICE(1, REVOKES(SERVICE) | REVOKES(THIEF), 0, {LAN, 10, REVOKES(SERVICE)}, {HOA, 30, 0},
                 {LAN, 20, REVOKES(THIEF)});
    assert_string_equal(sources[1].signer.name, "hoa");
    assert_memory_equal(sources[1].signer.fingerprint, key_of(HOA), KHO_FINGERPRINT_SIZE);
    assert_int_equal(sources[1].signed_ms, (TEST_CERT_FROM_S + 30) * 1000);
    assert_int_equal(sources[1].epoch, 5);
    assert_int_equal(sources[1].cluster[0], 7);
}

static void signature_counts_as_of_its_date(void **state)
{
    (void)state;
    CHECK_CHOICE(0, 0, 0, {EXPIRED, 50, 0}, {EXPIRED, 150, 0});
}

static void only_admins_of_our_ca_count(void **state)
{
    (void)state;
    CHECK_CHOICE(0, 0, 0, {LAN, 10, 0}, {SERVICE, 20, REVOKES(LAN)}, {STRANGER, 30, REVOKES(LAN)});
    CHECK_CHOICE(-1, 0, 0, {SERVICE, 20, 0});
    assert_non_null(strstr(error.details, "its signer is not an admin"));
}

static void map_from_the_future_does_not_win(void **state)
{
    uint64_t soon_s = (uint64_t)time(NULL) - TEST_CERT_FROM_S + 3600;
    (void)state;
    CHECK_CHOICE(0, 0, 0, {LAN, 10, 0}, {THIEF, soon_s, 0});
}

static void revoked_signer_neither_wins_nor_revokes(void **state)
{
    (void)state;
    CHECK_CHOICE(1, REVOKES(THIEF), 0, {THIEF, 20, REVOKES(SERVICE)}, {LAN, 10, REVOKES(THIEF)});
    assert_string_equal(sources[0].refusal, "its signer is revoked");
    CHECK_CHOICE(-1, 0, REVOKES(THIEF), {THIEF, 20, 0});
}

static void admin_who_has_left_does_not_block_the_successor(void **state)
{
    const unsigned both = REVOKES(THIEF) | REVOKES(LAN);
    (void)state;
    CHECK_CHOICE(2, both, 0, {THIEF, 40, REVOKES(LAN)}, {LAN, 10, REVOKES(THIEF)}, {HOA, 20, both});
}

static void mutual_revocation_needs_the_word_of_the_target_cluster(void **state)
{
    (void)state;
    for (uint64_t forged_s = 5; forged_s <= 30; forged_s += 25) {
        const struct spec honest = {LAN, 10, REVOKES(THIEF)},
                          forged = {THIEF, forged_s, REVOKES(LAN) | REVOKES(HOA)};
        CHECK_CHOICE(-1, 0, 0, honest, forged, {EXPIRED, 1, 0});
        assert_non_null(strstr(error.message, "revoke each other"));
        CHECK_CHOICE(0, REVOKES(THIEF), REVOKES(THIEF), honest, forged);
    }
}

static int setup(void **state)
{
    static const char *const uris[PARTIES] = {"kho://test/admin/lan",      "kho://test/admin/hoa",
                                              "kho://test/admin/thief",    "kho://test/admin/old",
                                              "kho://test/service/backup", "kho://test/admin/lan"};
    struct test_cert ca = test_cert_make(&(struct test_cert_spec){.is_ca = true});
    struct test_cert other_ca = test_cert_make(&(struct test_cert_spec){.is_ca = true});
    (void)state;
    assert_non_null(mkdtemp(directory));
    for (enum party party = 0; party < PARTIES; party++) {
        struct test_cert cert =
            test_cert_make(&(struct test_cert_spec){.issuer = party == STRANGER ? &other_ca : &ca,
                                                    .uri = uris[party],
                                                    .not_after_s = party == EXPIRED ? END_S : 0});
        parties[party] = test_certs_load(&cert, NULL, NULL);
        if (party == HOA)
            test_certs_write(directory, &cert, NULL);
        test_cert_fini(&cert);
    }
    test_cert_fini(&ca);
    test_cert_fini(&other_ca);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    for (enum party party = 0; party < PARTIES; party++)
        credentials_unref(parties[party]);
    test_certs_remove(directory);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(newest_map_wins_with_the_revocations_of_all),
        cmocka_unit_test(signature_counts_as_of_its_date),
        cmocka_unit_test(only_admins_of_our_ca_count),
        cmocka_unit_test(map_from_the_future_does_not_win),
        cmocka_unit_test(revoked_signer_neither_wins_nor_revokes),
        cmocka_unit_test(admin_who_has_left_does_not_block_the_successor),
        cmocka_unit_test(mutual_revocation_needs_the_word_of_the_target_cluster),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
