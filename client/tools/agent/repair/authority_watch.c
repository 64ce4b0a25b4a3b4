/* authority_watch.c: see authority_watch.h. */
#include "client/tools/agent/repair/authority_watch.h"

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "client/tools/ops/cluster/topology.h"

/* A timeout or an election may fail one attempt, so it takes several failures to raise an alarm.
 * Only KHO_EETCDMAP is reported at once. */
enum { READ_INTERVAL_MS = 5000, FAILURES_MIN = 3 };

static void read_cb(struct kho *client, int status, void *arg)
{
    struct authority_watch *watch = arg;
    struct record *record = watch->record;
    (void)client;
    bool definite = status == 0 || status == KHO_EETCD || status == KHO_EETCDMAP;
    watch->read_failures = definite ? 0 : watch->read_failures + 1;
    if (!definite && watch->read_failures < FAILURES_MIN)
        return;
    const char *code = status != KHO_EETCD ? status_code_name(status) : "";
    record->written &= strcmp(record->counts.etcd, code) == 0;
    snprintf(record->counts.etcd, sizeof record->counts.etcd, "%s", code);
}

void authority_watch_poll(struct authority_watch *watch, struct kho *client, uint64_t now_ms)
{
    struct kho_cluster_info info;
    if (now_ms < watch->next_read_ms || kho_cluster(client, &info) != 0 || !info.in_etcd)
        return;
    watch->next_read_ms = now_ms + READ_INTERVAL_MS;
    (void)kho_map_refresh(client, READ_INTERVAL_MS, read_cb, watch);
}

void authority_watch_repair_begins(struct authority_watch *watch, struct kho *client)
{
    struct kho_map map;
    bool due =
        topology_map(client, &map) && wall_clock_ms() > map.witnessed_ms + KHO_WITNESS_INTERVAL_MS;
    watch->due_epoch = due ? map.epoch : 0;
}

void authority_watch_repair_ended(struct authority_watch *watch, struct kho *client,
                                  bool undisturbed)
{
    struct record *record = watch->record;
    struct kho_map map;
    bool failed = topology_map(client, &map) && map.epoch == watch->due_epoch;
    watch->change_failures = failed ? watch->change_failures + undisturbed : 0;
    bool changes_fail = watch->change_failures >= FAILURES_MIN;
    record->written &= changes_fail == record->counts.changes_fail;
    record->counts.changes_fail = changes_fail;
}
