/* admin.c: the asynchronous calls of admin.h and repair.h. Each submits a call to the core, and
 * async.c delivers the result. A few other functions return the map or the cluster's time at
 * once. */
#include <errno.h>

#include <internal/api/admin.h>
#include <internal/proto/audit.h>

#include "client/admin/api/map_view.h"
#include "client/admin/calls.h"
#include "client/lib/api/async.h"

int kho_map_export(struct kho *client, const void **ret_map, size_t *ret_len)
{
    if (!async_usable(client))
        return KHO_ECLOSED;
    const struct map *map = client_map(client->core);
    if (map == NULL)
        return KHO_ENOMAP;
    *ret_map = map->bytes;
    *ret_len = map->length;
    return 0;
}

int kho_map_current(struct kho *client, struct kho_map *ret_map)
{
    if (!async_usable(client))
        return KHO_ECLOSED;
    const struct map *map = client_map(client->core);
    if (map == NULL)
        return KHO_ENOMAP;
    map_view_wrap(map, ret_map);
    return 0;
}

int kho_locate(struct kho *client, const char *addresses, uint32_t deadline_ms, kho_done_cb cb,
               void *arg)
{
    struct submission s = submission_begin(client, true, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error =
            client_locate(client->core, addresses, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_status(struct kho *client, uint32_t deadline_ms, kho_status_cb cb, void *arg)
{
    struct submission s =
        submission_begin(client, true, (struct callback){.status = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_status(client->core, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

_Static_assert(KHO_AUDIT_LAG_MS >= AUDIT_WINDOW_MS, "the lag must cover the entries in memory");

int kho_audit_status(struct kho *client, uint32_t deadline_ms, kho_status_cb cb, void *arg)
{
    struct submission s =
        submission_begin(client, true, (struct callback){.status = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_audit_status(client->core, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_rollback_status(struct kho *client, uint32_t deadline_ms, kho_status_cb cb, void *arg)
{
    struct submission s =
        submission_begin(client, true, (struct callback){.status = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_rollback_status(client->core, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_health(struct kho *client, const struct kho_health_options *options, uint32_t deadline_ms,
               kho_health_cb cb, void *arg)
{
    static const struct kho_health_options defaults;
    struct submission s =
        submission_begin(client, true, (struct callback){.health = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_health(client->core, options != NULL ? options : &defaults, deadline_ms,
                                s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_verify(struct kho *client, const char *collection, uint32_t deadline_ms, kho_verify_cb cb,
               void *arg)
{
    struct submission s =
        submission_begin(client, true, (struct callback){.verify = cb, .arg = arg});
    if (s.error == 0)
        s.error =
            client_verify(client->core, collection, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_verify_deep(struct kho *client, const struct kho_verify_deep_options *options,
                    kho_verify_deep_cb cb, void *arg, kho_call_id *ret_call)
{
    static const struct kho_verify_deep_options defaults;
    struct submission s =
        submission_begin(client, true, (struct callback){.verify_deep = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_verify_deep(client->core, options != NULL ? options : &defaults,
                                     s.callback, os_now(), &s.call);
    return submission_end(client, &s, ret_call);
}

int kho_repair(struct kho *client, const struct kho_repair_options *options, kho_repair_cb cb,
               void *arg, kho_call_id *ret_call)
{
    struct submission s =
        submission_begin(client, true, (struct callback){.repair = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_repair(client->core, options, s.callback, os_now(), &s.call);
    return submission_end(client, &s, ret_call);
}

int kho_audit(struct kho *client, const struct kho_audit_request *request, uint32_t deadline_ms,
              kho_audit_cb cb, void *arg)
{
    struct submission s =
        submission_begin(client, request != NULL, (struct callback){.audit = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_audit(client->core, request, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_lease(struct kho *client, const char *name, uint32_t ttl_ms, uint32_t deadline_ms,
              kho_lease_cb cb, void *arg)
{
    struct submission s =
        submission_begin(client, true, (struct callback){.lease = cb, .arg = arg});
    if (s.error == 0)
        s.error =
            client_lease(client->core, name, ttl_ms, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_collection_drop(struct kho *client, const char *name, uint32_t deadline_ms, kho_done_cb cb,
                        void *arg)
{
    struct submission s =
        submission_begin(client, name != NULL, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error =
            client_collection_drop(client->core, name, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_collection_delete(struct kho *client, const char *name, uint32_t deadline_ms,
                          kho_done_cb cb, void *arg)
{
    struct submission s =
        submission_begin(client, name != NULL, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_collection_delete(client->core, name, deadline_ms, s.callback, os_now(),
                                           &s.call);
    return submission_end(client, &s, NULL);
}

int kho_collection_rename(struct kho *client, const char *name, const char *to, int take_over,
                          uint32_t deadline_ms, kho_done_cb cb, void *arg)
{
    struct submission s = submission_begin(client, true, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_collection_rename(client->core, name, to, take_over, deadline_ms,
                                           s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_names_adopt(struct kho *client, const struct name_row *rows, size_t count,
                    uint32_t deadline_ms, kho_done_cb cb, void *arg)
{
    struct submission s =
        submission_begin(client, rows != NULL, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_names_adopt(client->core, rows, count, deadline_ms, s.callback, os_now(),
                                     &s.call);
    return submission_end(client, &s, NULL);
}

int kho_names_forget(struct kho *client, const char *name, uint32_t until_s, uint32_t deadline_ms,
                     kho_done_cb cb, void *arg)
{
    struct submission s = submission_begin(client, true, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_names_forget(client->core, name, until_s, deadline_ms, s.callback,
                                      os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_collection_set(struct kho *client, const struct kho_collection_info *settings,
                       unsigned which, uint32_t deadline_ms, kho_done_cb cb, void *arg)
{
    struct submission s =
        submission_begin(client, settings != NULL, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_collection_set(client->core, settings, which, deadline_ms, s.callback,
                                        os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_cluster_date(struct kho *client, uint64_t *ret_ms)
{
    return async_usable(client) ? client_cluster_date(client->core, os_now(), ret_ms) : KHO_ECLOSED;
}

int kho_cluster_time(struct kho *client, uint64_t *ret_ms)
{
    return async_usable(client) ? client_cluster_time(client->core, os_now(), ret_ms) : KHO_ECLOSED;
}

int kho_map_push(struct kho *client, uint32_t deadline_ms, kho_done_cb cb, void *arg)
{
    struct submission s = submission_begin(client, true, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_map_push(client->core, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_map_refresh(struct kho *client, uint32_t deadline_ms, kho_done_cb cb, void *arg)
{
    struct submission s = submission_begin(client, true, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_map_refresh(client->core, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_node_readmit(struct kho *client, const char *name, uint32_t deadline_ms, kho_done_cb cb,
                     void *arg)
{
    struct submission s =
        submission_begin(client, name != NULL, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_readmit(client->core, name, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_rebalance_status(struct kho *client, uint32_t deadline_ms, kho_rebalance_status_cb cb,
                         void *arg)
{
    struct submission s =
        submission_begin(client, true, (struct callback){.rebalance = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_rebalance_status(client->core, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_node_change(struct kho *client, const struct kho_node_change *change, uint32_t deadline_ms,
                    kho_node_change_cb cb, void *arg)
{
    struct submission s =
        submission_begin(client, change != NULL, (struct callback){.member = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_change_membership(client->core, change, deadline_ms, s.callback, os_now(),
                                           &s.call);
    return submission_end(client, &s, NULL);
}

int kho_node_intake(struct kho *client, const struct kho_node_change *change, uint32_t deadline_ms,
                    kho_intake_cb intake_cb, kho_node_change_cb cb, void *arg)
{
    struct submission s =
        submission_begin(client, change != NULL, (struct callback){.member = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_plan_intake(client->core, change, intake_cb, arg, deadline_ms, s.callback,
                                     os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_security_change(struct kho *client, const struct kho_security_change *change,
                        uint32_t deadline_ms, kho_done_cb cb, void *arg)
{
    struct submission s =
        submission_begin(client, change != NULL, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_security_change(client->core, change, deadline_ms, s.callback, os_now(),
                                         &s.call);
    return submission_end(client, &s, NULL);
}

int kho_principals(struct kho *client, uint32_t deadline_ms, kho_principals_cb cb, void *arg)
{
    struct submission s =
        submission_begin(client, true, (struct callback){.principals = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_principals(client->core, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_set_authority(struct kho *client, const struct kho_set_authority *request,
                      uint32_t deadline_ms, kho_done_cb cb, void *arg)
{
    struct submission s =
        submission_begin(client, request != NULL, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error =
            client_set_authority(client->core, request, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}
