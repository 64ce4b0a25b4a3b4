/* feature.c: the commands `feature ls` and `feature enable` (base/feature.h). Every program of this
 * release uses all features, so neither command changes anything. */
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/cli/security/policy_print.h"

static const struct {
    const char *name, *summary;
} features[FEATURE_LEVEL] = {
    [FEATURE_GRANTS - 1] = {"grants", "The right 'group', and more than 682 grants."},
    [FEATURE_ARCHIVE - 1] = {"archive", "A compressed audit archive, and a faster collector."}};

static int feature_ls_run(const struct args *args)
{
    /* A cluster with a feature that this program lacks refuses the connection. */
    int code;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    connection_close(connection);

    struct table table = TABLE(">NUMBER", "FEATURE", "STATE", "DESCRIPTION");
    json_t *list = json_array();
    for (int i = 0; i < FEATURE_LEVEL; i++) {
        json_array_append_new(list, json_pack("{s:i, s:s, s:s}", "number", i + 1, "name",
                                              features[i].name, "state", "on"));
        table_addf(&table, "%d", i + 1);
        table_add(&table, features[i].name);
        table_add(&table, "on");
        table_add(&table, features[i].summary);
    }

    if (args_flag(args, "json"))
        print_json_result(json_pack("{s:O}", "features", list), true);
    else
        table_print(&table);
    json_decref(list);
    table_fini(&table);
    return EXIT_OK;
}

static bool feature_exists(const char *name)
{
    for (int i = 0; i < FEATURE_LEVEL; i++)
        if (strcmp(features[i].name, name) == 0)
            return true;
    return false;
}

static int feature_enable_run(const struct args *args)
{
    const char *name = args->words[0];
    if (!feature_exists(name))
        return report_error(OPS_EUSAGE, "kho %s has no feature '%s'; see 'kho feature ls'",
                            KHO_VERSION, name);

    int code;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    if (args_flag(args, "json"))
        policy_json_result(connection, json_pack("{s:s}", "feature", name), false);
    else
        printf("feature '%s' is on\n", name);
    connection_close(connection);
    return EXIT_OK;
}

const struct command command_feature_ls = {
    .words = "feature ls",
    .arguments = "",
    .summary = "List the features of the cluster's formats.",
    .details = "A feature is a change of the formats. An upgrade turns on all of them.",
    .examples = "kho feature ls",
    .run = feature_ls_run,
};

static const struct option_spec enable_options[] = {YES_OPTION, {NULL, NULL, NULL}};

const struct command command_feature_enable = {
    .words = "feature enable",
    .arguments = "NAME",
    .summary = "Check that the cluster has a feature.",
    .details = "An upgrade turns on all features, so this command changes nothing.",
    .examples = "kho feature enable grants",
    .options = enable_options,
    .run = feature_enable_run,
};
