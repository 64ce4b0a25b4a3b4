/* grant.c: `kho grant` and `kho limit`, which say what a service may do, and how fast.
 *
 * The arguments are checked before the cluster is contacted. A change that the map already contains
 * succeeds, so an interrupted command can be run again. */
#include <time.h>

#include <base/units.h>

#include "client/cli/security/policy.h"
#include "client/cli/util/print.h"

/* --- Arguments -------------------------------------------------------------------------------- */

/* Each of these returns false after printing an error. */

static bool parse_service(const char *text, char ret_name[KHO_PRINCIPAL_NAME_MAX + 1])
{
    if (!kho_principal_name_valid(text)) {
        report_message("invalid service name '%s': use 1 to 32 of a-z, 0-9, '-'", text);
        return false;
    }
    memcpy(ret_name, text, strlen(text) + 1);
    return true;
}

/* A default from the environment or a file is this client's own purpose, so it is ignored. */
static bool parse_purpose(const struct args *args, char ret_purpose[KHO_PURPOSE_MAX + 1])
{
    if (!args_given(args, "purpose"))
        return true;
    const char *text = args_text(args, "purpose");
    if (!kho_purpose_valid(text)) {
        report_message("invalid purpose '%s': use 1 to 48 printable ASCII characters, without "
                       "spaces",
                       text);
        return false;
    }
    memcpy(ret_purpose, text, strlen(text) + 1);
    return true;
}

/* Returns the end of a day such as "2030-12-31" in local time, or 0 if the text is not a date. */
static uint64_t end_of_day_s(const char *text)
{
    struct tm day = {.tm_hour = 12, .tm_isdst = -1};
    const char *end = strptime(text, "%Y-%m-%d", &day);
    int day_of_month = day.tm_mday;
    /* mktime() turns a day that the month lacks into one of the next month. */
    if (end == NULL || *end != '\0' || mktime(&day) < 0 || day.tm_mday != day_of_month)
        return 0;
    day = (struct tm){
        .tm_year = day.tm_year, .tm_mon = day.tm_mon, .tm_mday = day.tm_mday + 1, .tm_isdst = -1};
    time_t end_s = mktime(&day);
    return end_s > 0 ? (uint64_t)end_s : 0;
}

static bool parse_until(const char *text, uint64_t *ret_until_s)
{
    uint64_t now_s = (uint64_t)time(NULL), until_s = end_of_day_s(text), period_ms;
    if (until_s == 0 && text[strspn(text, "0123456789")] != '\0' &&
        units_parse_duration(text, &period_ms))
        until_s = now_s + period_ms / 1000;
    if (until_s <= now_s || until_s - now_s > UINT64_C(100) * YEAR_S) {
        report_message("--until takes a date such as 2030-12-31 or a duration such as 90d, within "
                       "the next 100 years, not '%s'",
                       text);
        return false;
    }
    *ret_until_s = until_s;
    return true;
}

/* --- Grants ----------------------------------------------------------------------------------- */

/* Commits the change of a grant on the collection that the command names. Returns an exit code. */
static int grant_commit(const struct args *args, struct connection *connection,
                        struct kho_security_change change)
{
    const struct kho_grant *grant = &change.grant;
    const char *collection = args->words[1];
    bool adds = change.action == KHO_SECURITY_GRANT, changed;
    struct small_text until;
    change.grant.collection = connection_collection_id(connection, collection);
    if (grant->collection == 0 && connection->refresh_error != 0)
        return report_error(connection->refresh_error, "%s: %s", collection,
                            kho_strerror(connection->refresh_error));
    if (grant->collection == 0)
        return report_no_collection(collection);
    int rc =
        policy_commit(connection, change, adds ? "add the grant" : "remove the grant", &changed);
    if (rc != 0)
        return exit_code_for_status(rc);
    if (!changed && !adds)
        report_message("%s has no such grant on '%s'; 'kho grant ls' lists the grants",
                       grant->service, collection);
    if (!changed)
        report_unchanged();
    struct kho_map map = policy_map(connection);
    if (args_flag(args, "json"))
        policy_json_result(
            connection,
            adds ? policy_grant_json(&map, grant)
                 : json_pack("{s:s, s:s}", "service", grant->service, "collection", collection),
            changed);
    else if (adds)
        printf("granted %s on '%s' to %s for '%s' until %s\n", args->words[2], collection,
               grant->service, grant->purpose, clock_time(grant->until_s * 1000, true, &until));
    else if (changed)
        printf("removed the grant of %s on '%s'\n", grant->service, collection);
    return EXIT_OK;
}

static int grant_change(const struct args *args, struct kho_security_change change)
{
    int code;
    if (!parse_service(args->words[0], change.grant.service) ||
        !parse_purpose(args, change.grant.purpose))
        return EXIT_USAGE;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection != NULL)
        code = grant_commit(args, connection, change);
    connection_close(connection);
    return code;
}

static int grant_add_run(const struct args *args)
{
    struct kho_security_change change = {.action = KHO_SECURITY_GRANT};
    if (!args_given(args, "purpose") || !args_given(args, "until"))
        return report_error(CLI_EUSAGE, "a grant needs --purpose and --until");
    if (!policy_parse_rights(args->words[2], &change.grant.rights) ||
        !parse_until(args_text(args, "until"), &change.grant.until_s))
        return EXIT_USAGE;
    return grant_change(args, change);
}

static int grant_rm_run(const struct args *args)
{
    return grant_change(args, (struct kho_security_change){.action = KHO_SECURITY_REMOVE_GRANT});
}

/* Lists the grants or the limits of the service that the command names, or of all services. */
static int list_run(const struct args *args, bool grants)
{
    int code;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    const char *service = args->word_count > 0 ? args->words[0] : NULL;
    struct kho_map map = policy_map(connection);
    if (rules_counts(&map).level != KHO_SECURITY_ENFORCED)
        report_message("this cluster enforces no grants; see 'kho help cluster secure'");
    if (args_flag(args, "json"))
        print_json_result(grants ? json_pack("{s:o}", "grants", policy_grants_json(&map, service))
                                 : json_pack("{s:o}", "limits", policy_limits_json(&map, service)),
                          true);
    else if (grants)
        policy_print_grants(&map, service, false);
    else
        policy_print_limits(&map, service, false);
    connection_close(connection);
    return EXIT_OK;
}

static int grant_ls_run(const struct args *args)
{
    return list_run(args, true);
}

/* --- Limits ----------------------------------------------------------------------------------- */

static int limit_commit(const struct args *args, struct connection *connection,
                        const struct kho_limit *given)
{
    struct kho_map map = policy_map(connection);
    struct kho_security_change change = {.action = KHO_SECURITY_LIMIT,
                                         .limit = rules_limit_of(&map, given->service)};
    bool changed;
    if (args_given(args, "ops"))
        change.limit.operations = given->operations;
    if (args_given(args, "bytes"))
        change.limit.bytes = given->bytes;
    int rc = policy_commit(connection, change, "set the limit", &changed);
    if (rc != 0)
        return exit_code_for_status(rc);
    if (!changed)
        report_unchanged();
    map = policy_map(connection);
    if (args_flag(args, "json"))
        policy_json_result(connection, policy_limit_json(&change.limit), changed);
    else if (change.limit.operations == 0 && change.limit.bytes == 0)
        printf("%s has no limit\n", given->service);
    else
        policy_print_limits(&map, given->service, false);
    return EXIT_OK;
}

static int limit_run(const struct args *args)
{
    struct kho_limit given = {0};
    int code;
    if (!args_given(args, "ops") && !args_given(args, "bytes"))
        return list_run(args, false);
    if (args->word_count == 0)
        return report_error(CLI_EUSAGE, "--ops and --bytes need the name of a service");
    if (!parse_service(args->words[0], given.service) ||
        !args_number(args, "ops", 0, UINT32_MAX, &given.operations) ||
        !args_size(args, "bytes", &given.bytes))
        return EXIT_USAGE;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection != NULL)
        code = limit_commit(args, connection, &given);
    connection_close(connection);
    return code;
}

/* --- The commands ----------------------------------------------------------------------------- */

static const struct option_spec grant_add_options[] = {
    {"purpose", "TEXT", "Why the service gets access: up to 48 characters, without spaces."},
    {"until", "DATE|TIME", "The last day of the grant, in local time, or its duration."},
    {NULL, NULL, NULL},
};

const struct command command_grant_add = {
    .words = "grant add",
    .arguments = "SERVICE COLLECTION RIGHTS",
    .summary = "Give a service rights on a collection.",
    .details = "SERVICE is the name in the service's certificate. RIGHTS is a list of these, "
               "separated by commas:\n"
               "read\tGet records by key.\n"
               "list\tRead, and also list, export and follow the change feed.\n"
               "write\tRead, and also put and delete.\n"
               "erase\tDelete records without seeing their values.\n\n"
               "Both options are required. A grant for the same service, collection and purpose is "
               "replaced. A grant stays with its collection if that is renamed, and ends if it is "
               "dropped.",
    .examples = "kho grant add registry people list,write --purpose registration --until 5y\n"
                "kho grant add tax people read --purpose assessment --until 2030-12-31",
    .options = grant_add_options,
    .words_min = 3,
    .words_max = 3,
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
    .details = "The change also applies to the connections that are open. A node that is "
               "unreachable applies it once a client has given it the new map.",
    .examples = "kho grant rm tax people\n"
                "kho grant rm tax people --purpose assessment",
    .options = grant_rm_options,
    .words_min = 2,
    .words_max = 2,
    .run = grant_rm_run,
};

const struct command command_grant_ls = {
    .words = "grant ls",
    .arguments = "[SERVICE]",
    .summary = "List the grants.",
    .details = "An expired grant gives no rights, but stays listed until it is removed.",
    .examples = "kho grant ls\n"
                "kho grant ls tax",
    .words_min = 0,
    .words_max = 1,
    .run = grant_ls_run,
};

static const struct option_spec limit_options[] = {
    {"ops", "N", "Keys and records per second, or 0 for no limit."},
    {"bytes", "SIZE", "Bytes received and sent per second, or 0 for no limit."},
    {NULL, NULL, NULL},
};

const struct command command_limit = {
    .words = "limit",
    .arguments = "[SERVICE]",
    .summary = "Show or set the rate limits of services.",
    .details = "A limit applies on each node, to all connections of the service together. A node "
               "pauses a service that exceeds it. A rate that is not given keeps its value. "
               "Without options, the command shows the limits.",
    .examples = "kho limit tax --ops 5000 --bytes 20M\n"
                "kho limit tax --ops 0 --bytes 0\n"
                "kho limit",
    .options = limit_options,
    .words_min = 0,
    .words_max = 1,
    .run = limit_run,
};
