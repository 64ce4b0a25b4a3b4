/* security_report.c: owns the figures on certificates, grants, quotas, the audit log, encryption
 * and erasure. findings.c judges them.
 *
 * The settings come from the client's map, the totals from the nodes' statistics, and the
 * principals from kho_principals(). If that call fails, "principals" is null.
 */
#include "client/cli/health/security_report.h"

#include "client/cli/util/member.h"
#include "client/cli/util/print.h"
#include "client/cli/util/rules.h"

struct listing {
    json_t *principals; /* NULL until the call has succeeded */
    bool done;
};

/* Times come from certificates and grants, so they can be too large for milliseconds. */
static void set_time(json_t *object, const char *name, uint64_t time_s)
{
    const uint64_t end_of_9999_s = 253402300799;
    member_set_count(object, name, (time_s < end_of_9999_s ? time_s : end_of_9999_s) * 1000);
}

static void principals_cb(struct kho *client, int status, const struct kho_principal *principals,
                          size_t count, void *arg)
{
    struct listing *listing = arg;
    (void)client;
    listing->done = true;
    if (status != 0)
        return;
    listing->principals = exit_if_null(json_array());
    for (const struct kho_principal *one = principals; one < principals + count; one++) {
        json_t *json = exit_if_null(json_pack("{s:s, s:s, s:b}", "role", kho_role_name(one->role),
                                              "name", one->name, "is_signer", one->is_signer));
        member_set_count(json, "connections", one->connections);
        member_set_count(json, "denials", one->denials);
        member_set_count(json, "throttled_ms", one->throttled_ms);
        /* A client that was only refused is listed too, and may have a new certificate by now. */
        if (one->role != KHO_ROLE_NONE &&
            (one->connections > 0 || one->is_signer || one->role == KHO_ROLE_NODE)) {
            set_time(json, "begins_at_ms", one->not_before_s);
            set_time(json, "ends_at_ms", one->not_after_s);
        }
        json_array_append_new(listing->principals, json);
    }
}

static json_t *principals_json(struct connection *connection, uint32_t deadline_ms)
{
    struct listing listing = {.principals = NULL};
    if (kho_principals(connection->client, deadline_ms, principals_cb, &listing) == 0)
        connection_wait(connection, &listing.done);
    return listing.principals != NULL ? listing.principals : json_null();
}

static json_t *grants_json(const struct kho_map *map, uint64_t now_ms)
{
    json_t *list = exit_if_null(json_array());
    for (uint32_t i = 0; i < rules_counts(map).grant_count; i++) {
        struct kho_grant grant;
        struct kho_map_collection collection;
        kho_map_grant(map, i, &grant);
        if (grant.until_s <= now_ms / 1000)
            continue;
        json_t *json = exit_if_null(json_pack(
            "{s:s, s:s, s:s}", "service", grant.service, "collection",
            rules_collection_name(map, grant.collection, &collection), "purpose", grant.purpose));
        set_time(json, "ends_at_ms", grant.until_s);
        json_array_append_new(list, json);
    }
    return list;
}

static json_t *limits_json(const struct kho_map *map)
{
    json_t *list = exit_if_null(json_array());
    for (uint32_t i = 0; i < rules_counts(map).limit_count; i++) {
        struct kho_limit limit;
        kho_map_limit(map, i, &limit);
        json_t *json = exit_if_null(json_pack("{s:s}", "service", limit.service));
        member_set_count(json, "operations",
                         limit.operations < INT64_MAX ? limit.operations : INT64_MAX);
        member_set_count(json, "bytes", limit.bytes < INT64_MAX ? limit.bytes : INT64_MAX);
        json_array_append_new(list, json);
    }
    return list;
}

static json_t *quotas_json(struct kho *client, const json_t *snapshot)
{
    json_t *list = exit_if_null(json_array());
    struct kho_cluster_info info;
    size_t count = kho_cluster(client, &info) == 0 ? info.collection_count : 0;
    for (size_t i = 0; i < count; i++) {
        const struct kho_collection_info *collection = &info.collections[i];
        if (collection->quota_bytes == 0)
            continue;
        const json_t *stats =
            member_find(json_object_get(snapshot, "collection_stats"), "name", collection->name);
        json_t *json = exit_if_null(json_pack("{s:s, s:O?}", "collection", collection->name,
                                              "used_bytes", json_object_get(stats, "bytes")));
        member_set_count(json, "quota_bytes",
                         collection->quota_bytes < INT64_MAX ? collection->quota_bytes : INT64_MAX);
        json_array_append_new(list, json);
    }
    return list;
}

/* Sets the member `name` to the sum of a statistic over the nodes that have responded. */
static void set_total(json_t *object, const char *name, const json_t *snapshot, const char *stat)
{
    const json_t *node;
    uint64_t sum = 0;
    size_t i;
    json_array_foreach (json_object_get(snapshot, "nodes"), i, node)
        sum += member_count(json_object_get(node, "stats"), stat);
    member_set_count(object, name, sum);
}

/* Returns the collections that are under a legal hold, or those that are not audited. */
static json_t *collections_json(const struct kho_map *map, bool held)
{
    json_t *list = exit_if_null(json_array());
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct kho_map_collection collection;
        kho_map_collection(map, i, &collection);
        if (held ? collection.held
                 : collection.unaudited && strcmp(collection.name, HEALTH_COLLECTION) != 0)
            json_array_append_new(list, json_pack("{s:s}", "collection", collection.name));
    }
    return list;
}

static json_t *audit_json(const struct kho_map *map, const json_t *snapshot)
{
    if (rules_counts(map).level == KHO_SECURITY_OFF)
        return json_null();
    json_t *json = exit_if_null(json_pack("{s:o, s:o}", "auditors", rules_auditors_json(map),
                                          "unaudited", collections_json(map, false)));
    set_total(json, "backlog_bytes", snapshot, "audit_backlog_bytes");
    set_total(json, "dropped_blocks", snapshot, "audit_dropped_blocks");
    return json;
}

static json_t *encryption_json(const json_t *snapshot)
{
    json_t *json = exit_if_null(json_object());
    set_total(json, "old_key_files", snapshot, "old_key_files");
    return json;
}

static json_t *erasure_json(const struct kho_map *map, const json_t *snapshot)
{
    json_t *json = exit_if_null(json_pack("{s:o, s:o}", "holds", collections_json(map, true),
                                          "lost_directories", rules_lost_json(map)));
    set_total(json, "pending_bytes", snapshot, "erasure_pending_bytes");
    set_total(json, "overdue_shards", snapshot, "erasure_overdue");
    return json;
}

void security_report_add(struct connection *connection, json_t *snapshot, uint32_t deadline_ms)
{
    struct kho_map map;
    const void *bytes;
    size_t len;
    if (kho_map_export(connection->client, &bytes, &len) != 0 ||
        kho_map_decode(bytes, len, &map) != 0)
        return;
    enum kho_security level = rules_counts(&map).level;
    json_t *security =
        exit_if_null(json_pack("{s:s, s:o, s:o}", "level", rules_level_name(level), "grants",
                               grants_json(&map, member_count(snapshot, "taken_at_ms")), "quotas",
                               quotas_json(connection->client, snapshot)));
    json_object_set_new(security, "limits", limits_json(&map));
    set_total(security, "requests_denied", snapshot, "requests_denied");
    json_object_set_new(security, "audit", audit_json(&map, snapshot));
    json_object_set_new(security, "encryption", encryption_json(snapshot));
    json_object_set_new(security, "erasure", erasure_json(&map, snapshot));
    /* This call comes last, because it can replace the map. */
    json_object_set_new(security, "principals",
                        level != KHO_SECURITY_OFF ? principals_json(connection, deadline_ms)
                                                  : json_null());
    json_object_set_new(snapshot, "security", security);
}
