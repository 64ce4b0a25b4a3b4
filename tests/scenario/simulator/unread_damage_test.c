/* unread_damage_test.c: a repair fixes only known damage, so the verdict must first expose the
 * damage that no client has read. Otherwise it blames the repair for it. */
#include "node/store/format/block.h"
#include "tests/sim/check/medium_check.h"
#include "tests/sim/workload/verdict.h"
#include "tests/sim/workload/workload.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/* Flips a bit behind the key part of each large record on the first shard of the last node. Returns
 * the number of those records. */
static unsigned damage_large_values(struct workload *w)
{
    const uint32_t node = w->cluster->options.nodes - w->cluster->options.standbys - 1;
    struct vdisk *disk = w->cluster->nodes[node].shards[0].disk;
    struct medium_view view;
    unsigned damaged = 0;
    medium_view_capture(w, &view);

    const struct medium_scan *scan = &view.scans[node][0];
    for (size_t i = 0; i < scan->count; i++) {
        const struct medium_record *record = &scan->records[i];
        if (record->collection > 2 || record->value_len <= BLOCK_RAW_MAX ||
            !medium_scan_is_newest(scan, i))
            continue;

        const struct file_name name = {.kind = FILE_SEGMENT, .id = record->segment};
        const uint64_t offset = record->offset + BLOCK_HEADER + BLOCK_KEY_PART;
        uint8_t byte;
        assert_int_equal(vdisk_peek(disk, name, offset, &byte, 1), 1);
        byte ^= 1;
        assert_true(vdisk_poke(disk, name, offset, &byte, 1));
        damaged++;
    }
    medium_view_fini(&view);
    return damaged;
}

/* Returns true if the run of this seed is ordinary, and has no scrub that would find the damage. */
static bool is_suitable(uint64_t seed)
{
    struct sim sim;
    struct plan plan;
    struct cluster_options options;
    sim_init(&sim, seed, false);
    plan_from_seed(&sim, &plan, &options);
    sim_fini(&sim);
    return options.scrub_ms == 0 && options.replicas >= 3 && !plan.at_memory_limit &&
           !plan.unsurvivable;
}

/* After a round without faults, one replica's large values are damaged, but not their keys. */
static void test_damaged_values_are_repaired(void **state)
{
    (void)state;
    struct limits limits = {.calls_max = 60, .rounds_max = 1, .keep_running = true};
    for (int i = 0; i < SIM_FAULT_COUNT; i++)
        limits.fault_disabled[i] = true;

    for (unsigned seed = 1, damaged = 0; damaged < 4; seed++) {
        assert_true(seed < 200);
        if (!is_suitable(seed))
            continue;

        struct sim sim;
        struct workload *w = calloc(1, sizeof *w);
        assert_non_null(w);
        sim_init(&sim, seed, false);
        workload_run_limited(w, &sim, &limits);
        damaged += damage_large_values(w);
        w->round++; /* otherwise the verdict would draw the same new keys again */
        verdict(w);
        assert_string_equal(sim.failure, "");
        workload_fini(w);
        sim_fini(&sim);
        free(w);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_damaged_values_are_repaired),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
