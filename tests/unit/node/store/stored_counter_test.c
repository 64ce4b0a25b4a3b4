/* stored_counter_test.c: a key that an earlier release stored with the highest counter can be read,
 * written and deleted again. */
#include "node/store/store_internal.h"
#include "tests/lib/node/store_records.h"

/* KHO_COUNTER_MAX minus 140 years, which is how version_counter_stored() reads it from disk. */
static const uint64_t LOWERED = 4590696159990775807ull;

/* Appends a record with the counter KHO_COUNTER_MAX directly to the log. An earlier release
 * accepted such a record as a copy, without any check. */
static void poison(struct rig *rig, const struct rig_key *key, uint32_t len)
{
    uint64_t sequence;
    uint8_t *value = rig_value(1, len);
    struct record record = {.collection = key->collection,
                            .key = key->key,
                            .key_len = key->key_len,
                            .version = {.counter = KHO_COUNTER_MAX, .writer = 5},
                            .raw_len = len,
                            .stored_len = len,
                            .value = value,
                            .hash = content_hash(value, len)};
    assert_int_equal(log_append(&rig->store->log, key->partition, key_fingerprint(key->hash),
                                &record, false, rig->now, &sequence),
                     0);
    free(value);
    rig_run(rig);
}

/* Recovery finds the record in a footer after a clean stop, and in the log after a crash. */
static void poisoned_key_recovers(void **state)
{
    (void)state;
    for (int variant = 0; variant < 4; variant++) {
        struct rig *rig = malloc(sizeof *rig);
        struct rig_key key = rig_key(1, 1);
        struct version version;
        uint32_t len = variant < 2 ? 100 : 100000;
        assert_non_null(rig);
        rig_init(rig);
        rig->options.footer_entries = variant % 2 == 0 ? 1 : 1000;
        rig_ready(rig);
        assert_int_equal(rig_put(rig, &key, T0, 9, 10, false, NULL), 0);
        rig_run(rig);
        poison(rig, &key, len);
        if (variant % 2 == 0)
            rig_stop(rig);
        rig_crash(rig);
        assert_int_equal(rig_probe(rig, &key, &version), WIRE_PRESENT);
        assert_int_equal(version.counter, LOWERED);
        assert_int_equal(rig_check(rig, &key, LOWERED, 1, len), 0);
        /* Repair can copy this version. */
        assert_true(LOWERED < version_counter_limit(rig->now.wall_ms, 0));
        assert_int_equal(rig_put(rig, &key, LOWERED + 1, 2, 10, false, NULL), 0);
        rig_run(rig);
        rig_crash(rig);
        assert_int_equal(rig_check(rig, &key, LOWERED + 1, 2, 10), 0);
        assert_int_equal(rig_put(rig, &key, LOWERED + 2, 0, RIG_TOMBSTONE, false, NULL), 0);
        rig_run(rig);
        rig_crash(rig);
        assert_int_equal(rig_probe(rig, &key, &version), WIRE_TOMBSTONE);
        rig_fini(rig);
        free(rig);
    }
}

/* Every counter that a node accepts is read back unchanged, whatever its clock says. */
static void accepted_counters_are_kept(void **state)
{
    (void)state;
    assert_int_equal(version_counter_limit(UINT64_MAX, KHO_COUNTER_MAX), KHO_COUNTER_CEILING);
    assert_int_equal(version_counter_stored(KHO_COUNTER_CEILING), KHO_COUNTER_CEILING);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(poisoned_key_recovers),
        cmocka_unit_test(accepted_counters_are_kept),
    };
    return cmocka_run_group_tests_name("stored_counter", tests, NULL, NULL);
}
