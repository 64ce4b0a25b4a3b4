/* rules.h: lookups in the security section of a map, whose grants and limits are its rules. */
#ifndef KHO_CLIENT_CLI_UTIL_RULES_H
#define KHO_CLIENT_CLI_UTIL_RULES_H

#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include <kho/admin.h>

#include "client/cli/util/print.h"
#include "client/ops/cluster/rules.h"

static inline json_t *rules_auditors_json(const struct kho_map *map)
{
    json_t *list = exit_if_null(json_array());
    char name[KHO_PRINCIPAL_NAME_MAX + 1];
    for (uint32_t i = 0; i < kho_map_auditor_count(map); i++) {
        kho_map_auditor(map, i, name);
        json_array_append_new(list, json_string(name));
    }
    return list;
}

static inline json_t *rules_lost_json(const struct kho_map *map)
{
    json_t *list = exit_if_null(json_array());
    for (uint32_t i = 0; i < kho_map_lost_directory_count(map); i++) {
        struct kho_lost_directory lost;
        char id[2 * sizeof lost.incarnation + 1];
        kho_map_lost_directory(map, i, &lost);
        hex_encode(lost.incarnation, sizeof lost.incarnation, id);
        uint64_t since_ms = lost.since_s < INT64_MAX / 1000 ? lost.since_s * 1000 : INT64_MAX;
        json_array_append_new(list, json_pack("{s:s, s:s, s:I}", "node", lost.node, "incarnation",
                                              id, "since_at_ms", (json_int_t)since_ms));
    }
    return list;
}

#endif
