/* faults_overload.c: narrows and widens the bottlenecks of all nodes (faults_overload.h). */
#include "tests/sim/workload/actions/faults_overload.h"

static void set_rates(struct workload *w, uint64_t entry_ns, uint64_t disk_operations_per_s)
{
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++) {
        struct node *node = &w->cluster->nodes[i];
        node->entry_ns = entry_ns;
        for (uint32_t k = 0; k < node->shard_count; k++) {
            vdisk_faults(node->shards[k].disk)->operations_per_s = disk_operations_per_s;

            /* A data directory that is set aside may return later. */
            if (node->cloned)
                vdisk_faults(node->own_disks[k])->operations_per_s = disk_operations_per_s;
        }
    }
}

void overload_heal(struct workload *w)
{
    set_rates(w, 0, 0);
}

static void overload_end(void *owner, uint64_t arg)
{
    (void)arg;
    overload_heal(owner);
}

void inject_overload(struct injector *injector)
{
    struct workload *w = injector->workload;
    bool of_cpus = rng_below(&injector->rng, 3) != 0;
    uint64_t per_s = rng_between(&injector->rng, 20, 200);
    sim_fault(w->sim, SIM_FAULT_overload);
    sim_trace(w->sim, "fault: each %s manages only %llu operations per second",
              of_cpus ? "shard" : "disk", (unsigned long long)per_s);

    set_rates(w, of_cpus ? SIM_S / per_s : 0, of_cpus ? 0 : per_s);
    sim_after(w->sim, rng_between(&injector->rng, 100 * SIM_MS, 4 * SIM_S), overload_end, w, 0);
}
