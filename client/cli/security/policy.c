/* policy.c: commits a change of the map's security section, and shows that section (policy.h). */
#include "client/cli/security/policy.h"

#include <errno.h>
#include <time.h>

#include <internal/base/base.h>

#include "client/cli/util/print.h"
#include "client/ops/cluster/local_dir.h"

static const struct {
    const char *name;
    uint32_t right;
} rights[] = {{"read", KHO_RIGHT_READ},
              {"list", KHO_RIGHT_LIST},
              {"write", KHO_RIGHT_WRITE},
              {"erase", KHO_RIGHT_ERASE}};

/* --- Changing the section --------------------------------------------------------------------- */

struct kho_map policy_map(const struct connection *connection)
{
    struct kho_map map;
    const void *bytes;
    size_t len;
    int rc = kho_map_export(connection->client, &bytes, &len);
    if (rc == 0)
        rc = kho_map_decode(bytes, len, &map);
    KHO_ASSERT(rc == 0); /* an open connection has a valid map */
    return map;
}

const char *policy_certs(const struct args *args, const struct connection *connection)
{
    const char *certs = args_text(args, "certs");
    return certs == NULL && connection->local_dir != NULL ? local_certs(connection->local_dir)
                                                          : certs;
}

static const char *policy_strerror(const struct connection *connection,
                                   const struct kho_security_change *change, int status)
{
    struct kho_map map = policy_map(connection);
    bool is_signed = rules_counts(&map).level != KHO_SECURITY_OFF;
    switch (status) {
    case KHO_EDENIED:
        return "only an admin may do that; name an admin's certificate directory with --certs";
    case KHO_EUNSIGNED:
        return is_signed ? "the signer of the map has expired, and too few nodes confirm the map; "
                           "start the nodes, or inspect it with 'kho cluster map' and then run "
                           "'kho cluster sign --force'"
                         : POLICY_NOT_SECURED;
    case KHO_ETOOLARGE:
        if (change->action == KHO_SECURITY_ADD_AUDITOR &&
            kho_map_auditor_count(&map) == KHO_AUDITORS_MAX)
            return "the map already lists 8 auditors; remove one with 'kho auditor rm'";
        return "the cluster map is full, or its grants and limits would exceed 64 KiB; remove "
               "unused grants with 'kho grant rm'";
    case -EPERM:
        return "an admin cannot revoke its own key; use another admin's certificate";
    default:
        return cli_strerror(status);
    }
}

int policy_commit(struct connection *connection, struct kho_security_change change,
                  const char *action, bool *ret_changed)
{
    struct waited_status waited = {.done = false};
    uint64_t epoch = policy_map(connection).epoch;
    change.struct_size = sizeof change;
    int rc = kho_security_change(connection->client, &change, connection->deadline_ms,
                                 waited_status_cb, &waited);
    if (rc == 0) {
        connection_wait(connection, &waited.done);
        rc = connection_final_status(connection, waited.status);
    }
    if (rc != 0)
        report_error(rc, "cannot %s: %s", action, policy_strerror(connection, &change, rc));
    else
        *ret_changed = policy_map(connection).epoch != epoch;
    return rc;
}

void policy_json_result(const struct connection *connection, json_t *members, bool changed)
{
    print_json_result(exit_if_null(members), false);
    print_json_member("changed", json_boolean(changed));
    print_json_member("epoch", json_integer((json_int_t)policy_map(connection).epoch));
}

/* --- Rights ----------------------------------------------------------------------------------- */

bool policy_parse_rights(const char *text, uint32_t *ret_rights)
{
    uint32_t all = 0;
    const char *at = text;
    do {
        size_t len = strcspn(at, ","), i = 0;
        while (i < KHO_COUNT_OF(rights) &&
               (strlen(rights[i].name) != len || strncmp(at, rights[i].name, len) != 0))
            i++;
        if (i == KHO_COUNT_OF(rights)) {
            report_message("invalid rights '%s': use read, list, write or erase, separated by "
                           "commas",
                           text);
            return false;
        }
        all |= rights[i].right;
        at += len;
    } while (*at++ == ',');
    *ret_rights = all;
    return true;
}

static const char *rights_text(uint32_t granted, struct small_text *text)
{
    size_t len = 0;
    text->text[0] = '\0';
    for (size_t i = 0; i < KHO_COUNT_OF(rights); i++)
        if ((granted & rights[i].right) != 0)
            len += (size_t)snprintf(text->text + len, sizeof text->text - len, "%s%s",
                                    len > 0 ? "," : "", rights[i].name);
    return text->text;
}

/* --- Showing the section ---------------------------------------------------------------------- */

static bool selected(const char *service, const char *name)
{
    return service == NULL || strcmp(service, name) == 0;
}

static bool grant_expired(const struct kho_grant *grant)
{
    return grant->until_s <= (uint64_t)time(NULL);
}

/* Another program may have stored any 64-bit number, which JSON's integers cannot hold. */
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

void policy_print_grants(const struct kho_map *map, const char *service, bool separate)
{
    static const char *const titles[] = {"SERVICE", "COLLECTION", "RIGHTS", "PURPOSE", "UNTIL"};
    struct table table;
    table_init(&table, titles, KHO_COUNT_OF(titles));
    for (uint32_t i = 0; i < rules_counts(map).grant_count; i++) {
        struct kho_grant grant;
        struct kho_map_collection collection;
        struct small_text text;
        kho_map_grant(map, i, &grant);
        if (!selected(service, grant.service))
            continue;
        table_add(&table, grant.service);
        table_add(&table, rules_collection_name(map, grant.collection, &collection));
        table_add(&table, rights_text(grant.rights, &text));
        table_add(&table, grant.purpose);
        table_addf(&table, "%s%s", until_text(grant.until_s, &text),
                   grant_expired(&grant) ? " (expired)" : "");
    }
    table_finish(&table, separate);
}

void policy_print_limits(const struct kho_map *map, const char *service, bool separate)
{
    static const char *const titles[] = {"SERVICE", ">OPERATIONS/S", ">BYTES/S"};
    struct table table;
    table_init(&table, titles, KHO_COUNT_OF(titles));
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
    json_t *names = exit_if_null(json_array());
    for (size_t i = 0; i < KHO_COUNT_OF(rights); i++)
        if ((grant->rights & rights[i].right) != 0)
            json_array_append_new(names, json_string(rights[i].name));
    return exit_if_null(json_pack("{s:s, s:s, s:o, s:s, s:I, s:b}", "service", grant->service,
                                  "collection",
                                  rules_collection_name(map, grant->collection, &collection),
                                  "rights", names, "purpose", grant->purpose, "until_s",
                                  json_number_of(grant->until_s), "expired", grant_expired(grant)));
}

json_t *policy_limit_json(const struct kho_limit *limit)
{
    return exit_if_null(json_pack("{s:s, s:I, s:I}", "service", limit->service, "operations",
                                  json_number_of(limit->operations), "bytes",
                                  json_number_of(limit->bytes)));
}

json_t *policy_grants_json(const struct kho_map *map, const char *service)
{
    json_t *list = exit_if_null(json_array());
    for (uint32_t i = 0; i < rules_counts(map).grant_count; i++) {
        struct kho_grant grant;
        kho_map_grant(map, i, &grant);
        if (selected(service, grant.service))
            json_array_append_new(list, policy_grant_json(map, &grant));
    }
    return list;
}

json_t *policy_limits_json(const struct kho_map *map, const char *service)
{
    json_t *list = exit_if_null(json_array());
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
    static const char *const titles[] = {"AUDITOR"};
    struct table table;
    table_init(&table, titles, KHO_COUNT_OF(titles));
    for (uint32_t i = 0; i < kho_map_auditor_count(map); i++) {
        char name[KHO_PRINCIPAL_NAME_MAX + 1];
        kho_map_auditor(map, i, name);
        table_add(&table, name);
    }
    table_finish(&table, separate);
}

static void print_lost_directories(const struct kho_map *map)
{
    static const char *const titles[] = {"LOST DATA DIRECTORY", "NODE", "SINCE"};
    struct table table;
    table_init(&table, titles, KHO_COUNT_OF(titles));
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
    policy_print_grants(map, NULL, true);
    policy_print_limits(map, NULL, true);
    policy_print_auditors(map, true);
    print_lost_directories(map);
    if (security.revocation_count > 0)
        printf("\n%-64s  UNTIL\n", "REVOKED KEY");
    for (uint32_t i = 0; i < security.revocation_count; i++) {
        struct kho_revocation revocation;
        struct small_text until;
        char fingerprint[2 * KHO_FINGERPRINT_SIZE + 1];
        kho_map_revocation(map, i, &revocation);
        hex_encode(revocation.fingerprint, KHO_FINGERPRINT_SIZE, fingerprint);
        printf("%s  %.10s\n", fingerprint, until_text(revocation.until_s, &until));
    }
}

json_t *policy_json(const struct kho_map *map)
{
    struct kho_map_security security = rules_counts(map);
    json_t *revocations = exit_if_null(json_array());
    for (uint32_t i = 0; i < security.revocation_count; i++) {
        struct kho_revocation revocation;
        char fingerprint[2 * KHO_FINGERPRINT_SIZE + 1];
        kho_map_revocation(map, i, &revocation);
        hex_encode(revocation.fingerprint, KHO_FINGERPRINT_SIZE, fingerprint);
        json_array_append_new(revocations,
                              json_pack("{s:s, s:I}", "fingerprint", fingerprint, "until_s",
                                        json_number_of(revocation.until_s)));
    }
    return exit_if_null(
        json_pack("{s:s, s:o, s:o, s:o, s:o, s:o}", "level", rules_level_name(security.level),
                  "grants", policy_grants_json(map, NULL), "limits", policy_limits_json(map, NULL),
                  "revocations", revocations, "auditors", rules_auditors_json(map),
                  "lost_directories", rules_lost_json(map)));
}
