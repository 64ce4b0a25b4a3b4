/* collision_test.c: two keys with the same partition and fingerprint. */
#include "tests/scenario/lib/story.h"

/* A search of about 2^28 hashes found these keys, for the seed 1 and the collection 1. */
static const char *const twins[2] = {"g/dkgceoekilofga", "g/fjicnolioacemp"};

static void expect_collision(struct story *s, const char *key)
{
    assert_int_equal(story_read(s, s->client, CLIENT_GET, key, 0).status, KHO_ECOLLISION);
    assert_int_equal(story_read(s, s->client, CLIENT_STAT, key, 0).status, KHO_ECOLLISION);
}

/* A read of the replaced key reports the collision. It gets neither the other value nor "damaged",
 * and the rest of the group is not affected. */
static void test_collision_is_reported(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.has_separator = true;
    options.map_seed = 1;
    struct story *s = story_begin(&options, 1);
    story_put(s, "g/other", "untouched");
    for (unsigned i = 0; i < 3; i++) {
        story_put(s, twins[i % 2], twins[i % 2]);
        story_flush(s);
        story_expect(s, twins[i % 2], twins[i % 2]);
        expect_collision(s, twins[1 - i % 2]);
    }
    story_expect(s, "g/other", "untouched");
    story_expect_verified(s);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_collision_is_reported)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
