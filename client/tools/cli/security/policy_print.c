/* policy_print.c: shows the map's security section as text and as JSON (policy_print.h). */
#include "client/tools/cli/security/policy_print.h"

#include <string.h>
#include <time.h>

#include <internal/base/base.h>

#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/table.h"

int policy_run(const struct args *args, policy_step *step, struct kho_security_change *change)
{
    int code;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection != NULL)
        code = report_way_out(args, connection, step(args, connection, change));
    connection_close(connection);
    return code;
}

void policy_json_result(const struct connection *connection, json_t *members, bool changed)
{
    print_json_result(abort_if_null(members), false);
    print_json_member("changed", json_boolean(changed));
    print_json_member("epoch", json_integer((json_int_t)policy_map(connection).epoch));
}

static bool selected(const char *wanted, const char *name)
{
    return wanted == NULL || strcmp(wanted, name) == 0;
}

static bool grant_expired(const struct kho_grant *grant)
{
    return grant->until_s <= (uint64_t)time(NULL);
}

/* Caps a number at the largest JSON integer. Another program may have stored any 64-bit value. */
static json_int_t json_number_of(uint64_t number)
{
    return (json_int_t)kho_min(number, INT64_MAX);
}

static const char *until_text(uint64_t until_s, struct small_text *text)
{
    return clock_time(kho_min(until_s, UINT64_MAX / 1000) * 1000, true, text);
}

static void table_finish(struct table *table, bool separate)
{
    if (table->count > 0 && separate)
        putchar('\n');
    if (table->count > 0)
        table_print(table);
    table_fini(table);
}

void policy_print_grants(const struct kho_map *map, const char *service, const char *purpose,
                         bool separate)
{
    struct table table = TABLE("SERVICE", "COLLECTION", "RIGHTS", "PURPOSE", "UNTIL");
    for (uint32_t i = 0; i < rules_counts(map).grant_count; i++) {
        struct kho_grant grant;
        struct kho_map_collection collection;
        struct small_text text;
        kho_map_grant(map, i, &grant);
        if (!selected(service, grant.service) || !selected(purpose, grant.purpose))
            continue;
        table_add(&table, grant.service);
        table_add(&table, rules_collection_name(map, grant.collection, &collection));
        table_add(&table, policy_rights_text(grant.rights, &text));
        table_add(&table, grant.purpose);
        table_addf(&table, "%s%s", until_text(grant.until_s, &text),
                   grant_expired(&grant) ? " (expired)" : "");
    }
    table_finish(&table, separate);
}

void policy_print_limits(const struct kho_map *map, const char *service, bool separate)
{
    struct table table = TABLE("SERVICE", ">OPERATIONS/S", ">BYTES/S");
    for (uint32_t i = 0; i < rules_counts(map).limit_count; i++) {
        struct kho_limit limit;
        struct small_text text;
        kho_map_limit(map, i, &limit);
        if (!selected(service, limit.service))
            continue;
        table_add(&table, limit.service);
        table_add(&table, limit.operations != 0 ? human_count(limit.operations, &text) : "-");
        table_add(&table, limit.bytes != 0 ? human_bytes(limit.bytes, &text) : "-");
    }
    table_finish(&table, separate);
}

json_t *policy_grant_json(const struct kho_map *map, const struct kho_grant *grant)
{
    struct kho_map_collection collection;
    struct small_text text;
    uint32_t unknown = grant->rights & ~KHO_RIGHTS_ALL;
    json_t *names = abort_if_null(json_array());
    for (size_t i = 0; i < POLICY_RIGHTS; i++)
        if ((grant->rights & policy_rights[i].right) != 0)
            json_array_append_new(names, json_string(policy_rights[i].name));
    if (unknown != 0)
        json_array_append_new(names, json_string(policy_rights_text(unknown, &text)));
    return abort_if_null(
        json_pack("{s:s, s:s, s:o, s:s, s:I, s:b}", "service", grant->service, "collection",
                  rules_collection_name(map, grant->collection, &collection), "rights", names,
                  "purpose", grant->purpose, "until_s", json_number_of(grant->until_s), "expired",
                  grant_expired(grant)));
}

json_t *policy_limit_json(const struct kho_limit *limit)
{
    return abort_if_null(json_pack("{s:s, s:I, s:I}", "service", limit->service, "operations",
                                   json_number_of(limit->operations), "bytes",
                                   json_number_of(limit->bytes)));
}

json_t *policy_grants_json(const struct kho_map *map, const char *service, const char *purpose)
{
    json_t *list = abort_if_null(json_array());
    for (uint32_t i = 0; i < rules_counts(map).grant_count; i++) {
        struct kho_grant grant;
        kho_map_grant(map, i, &grant);
        if (selected(service, grant.service) && selected(purpose, grant.purpose))
            json_array_append_new(list, policy_grant_json(map, &grant));
    }
    return list;
}

json_t *policy_limits_json(const struct kho_map *map, const char *service)
{
    json_t *list = abort_if_null(json_array());
    for (uint32_t i = 0; i < rules_counts(map).limit_count; i++) {
        struct kho_limit limit;
        kho_map_limit(map, i, &limit);
        if (selected(service, limit.service))
            json_array_append_new(list, policy_limit_json(&limit));
    }
    return list;
}

void policy_print_auditors(const struct kho_map *map, bool separate)
{
    struct table table = TABLE("AUDITOR");
    for (uint32_t i = 0; i < kho_map_auditor_count(map); i++) {
        char name[KHO_PRINCIPAL_NAME_MAX + 1];
        kho_map_auditor(map, i, name);
        table_add(&table, name);
    }
    table_finish(&table, separate);
}

static void print_lost_directories(const struct kho_map *map)
{
    struct table table = TABLE("LOST DATA DIRECTORY", "NODE", "SINCE");
    for (uint32_t i = 0; i < kho_map_lost_directory_count(map); i++) {
        struct kho_lost_directory lost;
        struct small_text text;
        kho_map_lost_directory(map, i, &lost);
        hex_encode(lost.incarnation, sizeof lost.incarnation, text.text);
        table_add(&table, text.text);
        table_add(&table, lost.node);
        table_add(&table, until_text(lost.since_s, &text));
    }
    table_finish(&table, true);
}

void policy_print(const struct kho_map *map)
{
    struct kho_map_security security = rules_counts(map);
    if (security.level == KHO_SECURITY_OFF)
        return;

    printf("\nsecurity is %s\n", rules_level_name(security.level));
    policy_print_grants(map, NULL, NULL, true);
    policy_print_limits(map, NULL, true);
    policy_print_auditors(map, true);
    print_lost_directories(map);

    if (security.revocation_count > 0)
        printf("\n%-64s  UNTIL\n", "REVOKED KEY");

    /* Only the date is shown, so that a line with the whole fingerprint fits the screen. */
    for (uint32_t i = 0; i < security.revocation_count; i++) {
        struct kho_revocation revocation;
        struct small_text until;
        char fingerprint[2 * KHO_FINGERPRINT_SIZE + 1];
        kho_map_revocation(map, i, &revocation);
        hex_encode(revocation.fingerprint, KHO_FINGERPRINT_SIZE, fingerprint);
        printf("%s  %.10s\n", fingerprint, until_text(revocation.until_s, &until));
    }
}

json_t *policy_auditors_json(const struct kho_map *map)
{
    json_t *list = abort_if_null(json_array());
    char name[KHO_PRINCIPAL_NAME_MAX + 1];
    for (uint32_t i = 0; i < kho_map_auditor_count(map); i++) {
        kho_map_auditor(map, i, name);
        json_array_append_new(list, json_string(name));
    }
    return list;
}

static json_t *lost_json(const struct kho_map *map)
{
    json_t *list = abort_if_null(json_array());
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

json_t *policy_json(const struct kho_map *map)
{
    struct kho_map_security security = rules_counts(map);
    json_t *revocations = abort_if_null(json_array());
    for (uint32_t i = 0; i < security.revocation_count; i++) {
        struct kho_revocation revocation;
        char fingerprint[2 * KHO_FINGERPRINT_SIZE + 1];
        kho_map_revocation(map, i, &revocation);
        hex_encode(revocation.fingerprint, KHO_FINGERPRINT_SIZE, fingerprint);
        json_array_append_new(revocations,
                              json_pack("{s:s, s:I}", "fingerprint", fingerprint, "until_s",
                                        json_number_of(revocation.until_s)));
    }
    return abort_if_null(json_pack(
        "{s:s, s:o, s:o, s:o, s:o, s:o}", "level", rules_level_name(security.level), "grants",
        policy_grants_json(map, NULL, NULL), "limits", policy_limits_json(map, NULL), "revocations",
        revocations, "auditors", policy_auditors_json(map), "lost_directories", lost_json(map)));
}
