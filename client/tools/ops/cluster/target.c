/* target.c: see target.h. */
#include "client/tools/ops/cluster/target.h"

#include <stdio.h>
#include <stdlib.h>

#include <internal/api/client.h>
#include <internal/base/base.h>
#include <internal/base/resources.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/local_dir.h"

void target_fini(struct target *target)
{
    free(target->owned_seeds);
    free(target->owned_password);
    *target = (struct target){.seeds = NULL};
}

const char *target_certs(const struct target *target)
{
    return target->certs == NULL && target->local_dir != NULL ? local_certs(target->local_dir)
                                                              : target->certs;
}

static void set_etcd(const struct target *target, struct kho_options *options)
{
    const char *endpoints = target->etcd.endpoints;
    if (endpoints == NULL && target->local_dir != NULL)
        endpoints = local_etcd(target->local_dir);
    if (endpoints != NULL && *endpoints != '\0')
        kho_options_set(options, "etcd", endpoints);
    kho_options_set(options, "etcd_user", target->etcd.user);
    kho_options_set(options, "etcd_password", target->etcd.password);
    kho_options_set(options, "etcd_ca", target->etcd.ca);
    kho_options_set(options, "etcd_cert", target->etcd.cert);
    kho_options_set(options, "etcd_key", target->etcd.key);
}

/* Fits the scans of all lanes into half of the process's memory, and a single one into a quarter.
 * A scan with less memory reads a shard's log in several passes. */
static void set_scan_memory(const struct target *target, struct kho_options *options)
{
    char text[24];
    uint64_t bytes = resources_get()->memory_bytes / 2 / kho_max(target->lanes, 2);
    snprintf(text, sizeof text, "%llu", (unsigned long long)kho_min(bytes, UINT32_MAX));
    kho_options_set(options, "scan_bytes_max", text);
}

int target_options(const struct target *target, struct kho_options **ret_options,
                   struct ops_error *error)
{
    struct kho_options *options = abort_if_null(kho_options_create());
    uint8_t cluster_id[LOCAL_CLUSTER_ID];
    char text[2 * LOCAL_CLUSTER_ID + 1];

    /* If the user has named no certificate, an error must say whose certificate was tried. */
    int rc = kho_options_set(options, "certs", target_certs(target));
    const char *owner = rc != 0 && target->certs == NULL ? "the local cluster's admin: " : "";
    if (rc == 0)
        rc = kho_options_set(options, "purpose", target->purpose);
    if (rc == 0)
        rc = kho_options_set(options, "actor", target->actor);
    if (rc != 0) {
        ops_fail(error, rc, "%s%s", owner, kho_options_error(options));
        kho_options_destroy(options);
        return rc;
    }

    set_etcd(target, options);
    set_scan_memory(target, options);
    kho_options_set(options, "bulk_rate", target->bulk_rate);
    if (target->lane.count != 0)
        kho_options_set_lane(options, target->lane, target->lanes);

    kho_options_set(options, "cluster", target->seeds);
    /* kho's own jobs work on the records of objects, which libkho refuses by default. */
    kho_options_set(options, "refuse_objects", "off");
    if (target->deadline_ms != 0) {
        snprintf(text, sizeof text, "%u",
                 (unsigned)kho_min(target->deadline_ms, KHO_DEADLINE_MAX_MS));
        kho_options_set(options, "deadline_ms", text);
    }
    kho_options_set_tool(options, !target->is_service);
    if (target->needs_all_nodes)
        kho_options_need_all_nodes(options);

    /* Nodes of another cluster may have taken the ports of a stopped local cluster. */
    if (target->local_dir != NULL && local_cluster_id(target->local_dir, cluster_id)) {
        hex_encode(cluster_id, sizeof cluster_id, text);
        kho_options_set(options, "cluster_id", text);
    }

    *ret_options = options;
    return 0;
}

int target_open_queue(const struct target *target, const uint8_t cluster[16],
                      struct kho_queue **ret_queue)
{
    struct kho_options *options;
    char id[2 * LOCAL_CLUSTER_ID + 1];
    int rc = target_options(target, &options, NULL);
    if (rc != 0)
        return rc;

    hex_encode(cluster, LOCAL_CLUSTER_ID, id);
    kho_options_set(options, "cluster_id", id);
    kho_options_set(options, "linger_ms", "1000");

    /* A job that was paused must not write old records into a copy that has gone live since. */
    kho_options_set(options, "copy_into_live", "off");

    rc = kho_queue_open(options, ret_queue);
    kho_options_destroy(options);
    return rc;
}
