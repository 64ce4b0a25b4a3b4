/* short_checksum_test.c: a node omits a response's body from its checksum only if that is safe. */
#include "tests/scenario/security/access_rig.h"

/* Returns true if the response to a PROBE on a new connection has a short checksum. */
static bool gets_short_checksum(struct story *s, const struct fake_crypto *as, uint32_t flags)
{
    struct raw raw;
    struct message m = {.type = WIRE_PROBE};
    assert_int_equal(greet(s, &raw, as, (struct wire_hello_client){.flags = flags}), 0);
    add_probe(&m, s, RECORDS, "k");

    const struct wire_header header = ask(&raw, &m).header;
    assert_int_equal(header.status, 0);
    raw_close(&raw);
    return header.short_checksum;
}

/* Under TLS, the client decides, because an older library would take the frame for corrupt. */
static void a_client_must_ask(void **state)
{
    struct story *s = begin(KHO_SECURITY_ENFORCED, 1);
    (void)state;
    assert_true(gets_short_checksum(s, &s->cluster->admin, KHO_CLIENT_SHORT_CHECKSUMS));
    assert_false(gets_short_checksum(s, &s->cluster->admin, 0));
    story_end(s);
}

/* Without TLS, nothing else would protect the body. */
static void plaintext_keeps_long_checksums(void **state)
{
    struct cluster_options options = secured(KHO_SECURITY_OFF);
    struct story *s = story_begin(&options, 2);
    (void)state;
    assert_false(gets_short_checksum(s, NULL, KHO_CLIENT_SHORT_CHECKSUMS));
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_client_must_ask),
        cmocka_unit_test(plaintext_keeps_long_checksums),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
