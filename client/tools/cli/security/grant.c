/* grant.c: `kho grant` and `kho limit`, which say what a service may do, and how fast.
 *
 * The syntax of the arguments is checked before the cluster is contacted. */
#include <errno.h>
#include <string.h>
#include <time.h>

#include <internal/base/units.h>
#include <internal/security/credentials.h>

#include "client/tools/cli/output/print.h"
#include "client/tools/cli/security/policy_print.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/time_text.h"
#include "client/tools/ops/policy/document.h"

/* --- Arguments -------------------------------------------------------------------------------- */

/* Checks and copies a service name. Each parser here returns false after printing an error. */

static bool parse_service(const char *text, char ret_name[KHO_PRINCIPAL_NAME_MAX + 1])
{
    if (!kho_principal_name_valid(text)) {
        report_message("invalid service name '%s': use 1 to 32 of a-z, 0-9, '-'", text);
        return false;
    }
    memcpy(ret_name, text, strlen(text) + 1);
    return true;
}

/* Parses --purpose. A purpose in kho.conf is ignored, because it is the client's own purpose. */
static bool parse_purpose(const struct args *args, char ret_purpose[KHO_PURPOSE_MAX + 1])
{
    if (!args_given(args, "purpose"))
        return true;
    const char *text = args_text(args, "purpose");
    if (!kho_purpose_valid(text))
        return args_fail(args,
                         "invalid purpose '%s': use 1 to 48 printable ASCII characters, without "
                         "spaces",
                         text);
    memcpy(ret_purpose, text, strlen(text) + 1);
    return true;
}

/* Parses --until: a date or a time (time_text.h), or a duration with a unit. Returns false after
 * printing an error. */
static bool parse_until(const char *text, uint64_t *ret_until_s)
{
    int64_t now_s = time(NULL), until_s = 0;
    uint64_t period_ms;
    const char *problem = NULL;
    struct time_span span;

    int rc = time_text_parse(text, DEFAULT_ZONE_LOCAL, (uint64_t)now_s * 1000, &span);
    if (rc == 0) {
        until_s = (int64_t)time_span_until_s(span);
    } else if (rc != -EINVAL) {
        problem = time_text_problem(rc);
    } else if (units_is_ambiguous_period(text)) {
        problem = UNITS_AMBIGUOUS_PERIOD;
    } else if (units_parse_duration(text, &period_ms)) {
        until_s = now_s + (int64_t)(period_ms / 1000);
    } else {
        problem = "is neither a date nor a duration; write it like 2030-12-31, '2030-12-31 "
                  "18:00:00' or 90d";
    }

    if (problem == NULL && until_s <= now_s)
        problem = "is not in the future; to end a grant now, use 'kho grant rm'";
    if (problem == NULL && until_s - now_s > INT64_C(100) * YEAR_S)
        problem = "is more than 100 years away; choose an earlier end";

    if (problem != NULL)
        report_message("--until '%s' %s", text, problem);
    *ret_until_s = (uint64_t)until_s;
    return problem == NULL;
}

/* Prints a note if `service` is the admin's own name: the change does not affect the admin. */
static void note_own_name(const struct connection *connection, const char *service)
{
    const char *certs = target_certs(&connection->target);
    char error[CREDENTIALS_ERROR_SIZE];
    struct principal own;
    if (certs != NULL && credentials_read_principal(certs, &own, error) == 0 &&
        strcmp(own.name, service) == 0)
        report_message("grants and limits apply only to services, so this affects a service named "
                       "'%s', but not the admin %s",
                       service, service);
}

/* --- Grants ----------------------------------------------------------------------------------- */

/* Returns true if `wanted` would replace a grant that has another right or a later end. */
static bool grant_narrows(struct connection *connection, const char *collection,
                          const struct kho_grant *wanted)
{
    uint32_t id = connection_collection_id(connection, collection);
    struct kho_map map = policy_map(connection);
    for (uint32_t i = 0; i < rules_counts(&map).grant_count; i++) {
        struct kho_grant old;
        kho_map_grant(&map, i, &old);
        if (old.collection == id && strcmp(old.service, wanted->service) == 0 &&
            strcmp(old.purpose, wanted->purpose) == 0)
            return policy_grant_narrows(&old, wanted);
    }
    return false;
}

/* Commits the change of a grant on the collection that the command names. Returns an exit code. */
static int grant_commit(const struct args *args, struct connection *connection,
                        struct kho_security_change *change)
{
    const struct kho_grant *grant = &change->grant;
    const char *collection = args->words[1];
    bool adds = change->action == KHO_SECURITY_GRANT, changed;

    /* The commit replaces the old grant, so the two must be compared first. */
    bool withdraws = !adds || grant_narrows(connection, collection, grant);
    struct small_text until, left;
    struct ops_error error;

    if (policy_commit_grant(connection, change, collection, &changed, &error) != 0)
        return report_failure(&error);

    struct kho_map map = policy_map(connection);
    if (!changed)
        report_unchanged();
    if (adds)
        note_own_name(connection, grant->service);

    if (args_flag(args, "json"))
        policy_json_result(
            connection,
            adds ? policy_grant_json(&map, grant)
                 : json_pack("{s:s, s:s}", "service", grant->service, "collection", collection),
            changed);
    else if (adds)
        printf("granted %s on '%s' to %s for '%s' until %s (%s from now)\n", args->words[2],
               collection, grant->service, grant->purpose,
               clock_time(grant->until_s * 1000, true, &until),
               period_words(grant->until_s - kho_min(grant->until_s, (uint64_t)time(NULL)), &left));
    else
        printf("removed the grant of %s on '%s'\n", grant->service, collection);

    /* A node without the new map would still allow what the old grant did. */
    return withdraws ? report_withdrawal(connection) : EXIT_OK;
}

static int grant_change(const struct args *args, struct kho_security_change change)
{
    if (!parse_service(args->words[0], change.grant.service) ||
        !parse_purpose(args, change.grant.purpose))
        return EXIT_USAGE;
    return policy_run(args, grant_commit, &change);
}

static int grant_add_run(const struct args *args)
{
    struct kho_security_change change = {.action = KHO_SECURITY_GRANT};
    if (!args_given(args, "purpose") || !args_given(args, "until"))
        return report_error(OPS_EUSAGE, "a grant needs --purpose and --until");
    if (!policy_parse_rights(args->words[2], &change.grant.rights))
        return report_error(
            OPS_EUSAGE,
            "invalid rights '%s': use read, group, list, write or erase, separated by commas",
            args->words[2]);
    if (!parse_until(args_text(args, "until"), &change.grant.until_s))
        return EXIT_USAGE;
    return grant_change(args, change);
}

static int grant_rm_run(const struct args *args)
{
    return grant_change(args, (struct kho_security_change){.action = KHO_SECURITY_REMOVE_GRANT});
}

static void print_limit_of(const struct kho_map *map, const char *service)
{
    struct kho_limit limit = rules_limit_of(map, service);
    if (limit.operations == 0 && limit.bytes == 0)
        printf("%s has no limit\n", service);
    else
        policy_print_limits(map, service, false);
}

/* Lists the grants or the limits of the service that the command names, or of all services.
 * `purpose` selects among the grants, and may be NULL. */
static int list_run(const struct args *args, bool grants, const char *purpose)
{
    int code;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;

    const char *service = args->word_count > 0 ? args->words[0] : NULL;
    struct kho_map map = policy_map(connection);
    if (rules_counts(&map).level == KHO_SECURITY_OFF)
        report_message("%s", POLICY_NOT_SECURED);

    if (args_flag(args, "json"))
        print_json_result(
            grants ? json_pack("{s:o}", "grants", policy_grants_json(&map, service, purpose))
                   : json_pack("{s:o}", "limits", policy_limits_json(&map, service)),
            true);
    else if (grants)
        policy_print_grants(&map, service, purpose, false);
    else if (service == NULL && rules_counts(&map).limit_count == 0)
        printf("no service has a limit\n");
    else if (service == NULL)
        policy_print_limits(&map, NULL, false);
    else
        print_limit_of(&map, service);

    connection_close(connection);
    return EXIT_OK;
}

static int grant_ls_run(const struct args *args)
{
    /* A --purpose before the command is the client's own, for example from a wrapper script. It
     * must hide no grant, because an empty list reads as a proof that nobody has access. */
    const char *purpose = NULL, *similar;
    const struct option_spec *own_option = args_spec_find(args, "purpose", &similar);
    for (size_t i = 0; i < args->given_count; i++)
        if (args->given[i].spec == own_option)
            purpose = args->given[i].text;

    if (purpose != NULL)
        report_message("listing only the grants for the purpose '%s'", purpose);
    return list_run(args, true, purpose);
}

/* --- Limits ----------------------------------------------------------------------------------- */

/* Warns if a service without any grant gets a limit. A limit may precede the first grant, but the
 * name may also be misspelt, and the intended service would then stay unlimited. */
static void warn_of_unknown_service(const struct kho_map *map, const struct kho_limit *limit)
{
    if (limit->operations == 0 && limit->bytes == 0)
        return;

    for (uint32_t i = 0; i < rules_counts(map).grant_count; i++) {
        struct kho_grant grant;
        kho_map_grant(map, i, &grant);
        if (strcmp(grant.service, limit->service) == 0)
            return;
    }

    report_message("warning: no service named '%s' has a grant, so the limit slows nothing down "
                   "yet; check the name with 'kho grant ls', and remove a wrong limit with 'kho "
                   "limit set %s'",
                   limit->service, shell_with_options(limit->service, "--ops 0 --bytes 0").text);
}

static int limit_commit(const struct args *args, struct connection *connection,
                        struct kho_security_change *change)
{
    struct kho_map map = policy_map(connection);
    struct kho_limit *given = &change->limit, old = rules_limit_of(&map, given->service);
    struct ops_error error;
    bool changed;

    /* The change has both rates, and one that is not given keeps its value. */
    if (!args_given(args, "ops"))
        given->operations = old.operations;
    if (!args_given(args, "bytes"))
        given->bytes = old.bytes;

    if (policy_commit(connection, *change, &changed, &error) != 0)
        return report_failure(&error);

    if (!changed)
        report_unchanged();
    note_own_name(connection, given->service);

    /* The earlier view of the map became invalid when the commit ran the event loop. */
    map = policy_map(connection);
    warn_of_unknown_service(&map, given);

    if (args_flag(args, "json"))
        policy_json_result(connection, policy_limit_json(given), changed);
    else
        print_limit_of(&map, given->service);
    return EXIT_OK;
}

static int limit_ls_run(const struct args *args)
{
    return list_run(args, false, NULL);
}

static int limit_set_run(const struct args *args)
{
    struct kho_security_change change = {.action = KHO_SECURITY_LIMIT};
    if (!args_given(args, "ops") && !args_given(args, "bytes"))
        return report_error(OPS_EUSAGE, "give a rate with --ops or --bytes");
    if (!parse_service(args->words[0], change.limit.service) ||
        !args_number(args, "ops", 0, UINT32_MAX, &change.limit.operations) ||
        !args_size(args, "bytes", &change.limit.bytes))
        return EXIT_USAGE;
    return policy_run(args, limit_commit, &change);
}

/* --- The commands ----------------------------------------------------------------------------- */

static const struct option_spec grant_add_options[] = {
    {"purpose", "TEXT", "Why the service gets access: up to 48 characters, without spaces."},
    {"until", "DATE|TIME",
     "The last day of the grant, or its end as '2030-12-31 18:00', both in local time unless a "
     "zone follows; or its duration, such as 90d."},
    {NULL, NULL, NULL},
};

const struct command command_grant_add = {
    .words = "grant add",
    .arguments = "SERVICE COLLECTION RIGHTS",
    .summary = "Give a service rights on a collection.",
    .details = "SERVICE is the name in the service's certificate. RIGHTS is a list of these, "
               "separated by commas:\n"
               "read\tGet records by key.\n"
               "group\tRead, and also list one group that the service names.\n"
               "list\tRead, and also list everything, export and follow the change feed.\n"
               "write\tRead, and also put and delete.\n"
               "erase\tDelete records without seeing their values.\n\n"
               "Both options are required. A grant for the same service, collection and purpose is "
               "replaced. A grant stays with its collection if that is renamed, and goes into the "
               "trash with it.",
    .examples = "kho grant add registry people list,write --purpose registration --until 5y\n"
                "kho grant add tax people read --purpose assessment --until 2030-12-31",
    .options = grant_add_options,
    .run = grant_add_run,
};

static const struct option_spec grant_rm_options[] = {
    {"purpose", "TEXT", "Remove only the grant for this purpose (default: all of them)."},
    {NULL, NULL, NULL},
};

const struct command command_grant_rm = {
    .words = "grant rm",
    .arguments = "SERVICE COLLECTION",
    .summary = "Remove a service's grants on a collection.",
    .details = "The change also applies to the connections that are open. The command exits with 8 "
               "if a node has not received it. If there is no such grant, "
               "the command fails, and lists the grants of the service and of the collection.",
    .examples = "kho grant rm tax people\n"
                "kho grant rm tax people --purpose assessment",
    .options = grant_rm_options,
    .run = grant_rm_run,
};

static const struct option_spec grant_ls_options[] = {
    {"purpose", "TEXT", "After the command: list only the grants for this purpose."},
    {NULL, NULL, NULL},
};

const struct command command_grant_ls = {
    .words = "grant ls",
    .arguments = "[SERVICE]",
    .summary = "List the grants.",
    .details = "An expired grant gives no rights, but stays listed until it is removed.",
    .examples = "kho grant ls\n"
                "kho grant ls tax",
    .options = grant_ls_options,
    .run = grant_ls_run,
};

static const struct option_spec limit_options[] = {
    {"ops", "N", "Keys and records per second, or 0 for no limit."},
    {"bytes", "SIZE", "Bytes received and sent per second, or 0 for no limit."},
    {NULL, NULL, NULL},
};

const struct command command_limit_set = {
    .words = "limit set",
    .arguments = "SERVICE",
    .summary = "Set the rate limits of a service.",
    .details = "A limit applies on each node, to all connections of the service together. A node "
               "pauses a service that exceeds it. A rate that is not given keeps its value.",
    .examples = "kho limit set tax --ops 5000 --bytes 20M\n"
                "kho limit set tax --ops 0 --bytes 0",
    .options = limit_options,
    .run = limit_set_run,
};

const struct command command_limit_ls = {
    .words = "limit ls",
    .arguments = "[SERVICE]",
    .summary = "List the rate limits.",
    .examples = "kho limit ls",
    .run = limit_ls_run,
};
