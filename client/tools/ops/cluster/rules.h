/* rules.h: looks up grants and limits ("rules") in the security section of a map. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_RULES_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_RULES_H

#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include <internal/api/admin.h>

static inline struct kho_map_security rules_counts(const struct kho_map *map)
{
    struct kho_map_security security;
    kho_map_security(map, &security);
    return security;
}

static inline const char *rules_level_name(enum kho_security level)
{
    return level == KHO_SECURITY_ENFORCED ? "enforced" : "off";
}

/* Copies the collection `id` to `storage` and returns its name, or "?" if the map lacks it. */
static inline const char *rules_collection_name(const struct kho_map *map, uint32_t id,
                                                struct kho_map_collection *storage)
{
    for (uint32_t i = 0; i < map->collection_count; i++) {
        kho_map_collection(map, i, storage);
        if (storage->id == id)
            return storage->name;
    }
    return "?";
}

/* Returns the limit of a service. Both rates are 0 if it has none. */
static inline struct kho_limit rules_limit_of(const struct kho_map *map, const char *service)
{
    struct kho_limit limit;
    for (uint32_t i = 0; i < rules_counts(map).limit_count; i++) {
        kho_map_limit(map, i, &limit);
        if (strcmp(limit.service, service) == 0)
            return limit;
    }
    limit = (struct kho_limit){0};
    snprintf(limit.service, sizeof limit.service, "%s", service);
    return limit;
}

static inline bool rules_has_auditor(const struct kho_map *map, const char *name)
{
    char listed[KHO_PRINCIPAL_NAME_MAX + 1];
    for (uint32_t i = 0; i < kho_map_auditor_count(map); i++) {
        kho_map_auditor(map, i, listed);
        if (strcmp(listed, name) == 0)
            return true;
    }
    return false;
}

#endif
