/* lost_value_test.c: a service that may only read learns that a lost value needs a repair (R2). */
#include "tests/scenario/security/access_rig.h"

/* Only the first node has a put in doubt, and its value is corrupt. The others have restarted, so
 * they cannot overrule it (R16.8), and the reader may not write the tombstone that would. */
static void test_reader_is_told_of_damage(void **state)
{
    (void)state;
    static struct fake_crypto reader;
    struct story *s = begin(KHO_SECURITY_ENFORCED, 1);
    fake_crypto_init(&reader, KHO_ROLE_SERVICE, "reader", 0);
    story_grant(s, "reader", RECORDS, KHO_RIGHT_READ);
    for (unsigned node = 1; node < 3; node++) {
        node_kill(&s->nodes[node]);
        story_start(s, node);
    }
    story_run_ms(s, 15000);
    assert_int_equal(raw_write(&s->nodes[0], "k", "doubtful", next_version(s).counter, true), 0);
    corrupt_record(s, "k");

    sim_client_restart_as(s->client, &reader.crypto);
    assert_int_equal(story_call(s, CLIENT_GET, "k", NULL).status, KHO_EDAMAGED);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_reader_is_told_of_damage)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
