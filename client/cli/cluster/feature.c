/* feature.c: the commands `feature ls` and `feature enable` (base/feature.h).
 *
 * Both first ask the nodes who lacks which feature, unless the feature to enable is already on.
 * That gives early and precise messages, but safety does not depend on it: libkho checks the nodes
 * again when it changes the map. */
#include "client/cli/common/input.h"
#include "client/cli/output/print.h"
#include "client/cli/output/table.h"
#include "client/cli/security/policy_print.h"
#include "client/ops/health/survey.h"

/* Returns the nodes and their clients, or NULL after it has printed an error. Sets an exit code. */
static struct snapshot *survey(struct connection *connection, int *ret_code)
{
    struct snapshot *snapshot = NULL;
    int rc = survey_nodes(connection, NULL, &snapshot);
    if (rc != 0) {
        *ret_code = report_error(rc, "cannot query the nodes: %s", ops_strerror(rc));
        return NULL;
    }
    survey_principals(connection, snapshot, connection->deadline_ms);
    *ret_code = EXIT_OK;
    return snapshot;
}

/* Returns the first node that lacks the feature or does not respond, or NULL. */
static const struct snapshot_node *node_lacking(const struct snapshot *snapshot, unsigned number)
{
    LIST_EACH (node, snapshot->nodes)
        if (node->feature_level < number)
            return node;
    return NULL;
}

static void features_print(const struct snapshot *snapshot, const struct additions *on, bool json)
{
    static const struct feature unknown = {.name = "unknown", .summary = "Use a later kho."};
    struct table table = TABLE(">NUMBER", "FEATURE", "STATE", "DESCRIPTION");
    json_t *list = json_array();

    /* A later release may have turned on features that this program does not know. */
    for (unsigned n = 1; n <= kho_max(this_release.feature_level, on->feature_level); n++) {
        const struct feature *feature =
            n <= this_release.feature_level ? &this_release.features[n - 1] : &unknown;
        const char *state = feature_is_on(on, n)                ? "on"
                            : node_lacking(snapshot, n) == NULL ? "available"
                                                                : "unavailable";

        json_array_append_new(list, json_pack("{s:i, s:s, s:s}", "number", (int)n, "name",
                                              feature->name, "state", state));
        table_addf(&table, "%u", n);
        table_add(&table, feature->name);
        table_add(&table, state);
        table_add(&table, feature->summary);
    }

    if (json)
        print_json_result(json_pack("{s:O}", "features", list), true);
    else
        table_print(&table);
    json_decref(list);
    table_fini(&table);
}

static int feature_ls_run(const struct args *args)
{
    int code;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    struct snapshot *snapshot = survey(connection, &code);
    const struct kho_map map = policy_map(connection);
    if (snapshot != NULL)
        features_print(snapshot, &map.additions, args_flag(args, "json"));
    snapshot_destroy(snapshot);
    connection_close(connection);
    return code;
}

/* Returns EXIT_OK if all nodes have the feature, and the admin confirms it. */
static int enable_confirm(const struct args *args, const struct snapshot *snapshot, unsigned number)
{
    const struct snapshot_node *node = node_lacking(snapshot, number);

    /* KHO_EFEATURE means a mismatch of features and not an outage, so it gets the second
     * message. */
    if (node != NULL && node->status != 0 && node->status != KHO_EFEATURE)
        return report_error(KHO_EUNAVAILABLE,
                            "node %s does not respond, so it may lack the feature; start or "
                            "remove it first",
                            node->name);
    if (node != NULL)
        return report_error(KHO_EFEATURE, "node %s lacks the feature '%s'; upgrade it first",
                            node->name, args->words[0]);

    LIST_EACH (one, snapshot->security.principals)
        if (one->who.connections > 0 && one->who.feature_level < number)
            report_message("%s %s lacks the feature, and will refuse whatever needs it",
                           kho_role_name(one->who.role), one->who.name);

    bool confirmed =
        confirm(args, "no node can return to a version without the feature '%s'", args->words[0]);
    return confirmed ? EXIT_OK : EXIT_USAGE;
}

static int enable_commit(const struct args *args, struct connection *connection,
                         struct kho_security_change *change)
{
    struct ops_error error;
    bool changed;
    int code = EXIT_OK;

    /* A feature that is already on needs neither a check of the nodes nor a confirmation. */
    const struct kho_map map = policy_map(connection);
    struct snapshot *snapshot =
        feature_is_on(&map.additions, change->feature) ? NULL : survey(connection, &code);
    if (snapshot != NULL)
        code = enable_confirm(args, snapshot, change->feature);
    snapshot_destroy(snapshot);

    /* `code` also has the failure of the survey. */
    if (code != EXIT_OK)
        return code;

    if (policy_commit(connection, *change, &changed, &error) != 0)
        return report_failure(&error);

    if (args_flag(args, "json"))
        policy_json_result(connection, json_pack("{s:s}", "feature", args->words[0]), changed);
    else
        printf("feature '%s' is on\n", args->words[0]);
    return EXIT_OK;
}

static int feature_enable_run(const struct args *args)
{
    struct kho_security_change change = {.action = KHO_SECURITY_FEATURE};
    for (change.feature = this_release.feature_level; change.feature > 0; change.feature--)
        if (strcmp(this_release.features[change.feature - 1].name, args->words[0]) == 0)
            return policy_run(args, enable_commit, &change);
    return report_error(OPS_EUSAGE, "kho %s has no feature '%s'; see 'kho feature ls'",
                        this_release.version, args->words[0]);
}

const struct command command_feature_ls = {
    .words = "feature ls",
    .arguments = "",
    .summary = "List the features that upgrades have brought.",
    .details = "A feature is a change of the formats. It is available if all nodes respond and "
               "support it, and is not used until 'kho feature enable' turns it on. A new cluster "
               "starts with all features that its nodes support.",
    .examples = "kho feature ls",
    .run = feature_ls_run,
    .needs_all_nodes = true,
};

static const struct option_spec enable_options[] = {YES_OPTION, {NULL, NULL, NULL}};

const struct command command_feature_enable = {
    .words = "feature enable",
    .arguments = "NAME",
    .summary = "Turn on a feature that all nodes support.",
    .details = "This cannot be undone, and older nodes can no longer start or join. Upgrade the "
               "jobs first. The command names the connected clients that lack the feature.",
    .examples = "kho feature enable grants --yes",
    .options = enable_options,
    .run = feature_enable_run,
    .needs_all_nodes = true,
};
