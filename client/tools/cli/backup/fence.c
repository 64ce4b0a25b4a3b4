/* fence.c: `kho cluster fence`, which takes collections out of service for a failover, and the
 * command that puts them back.
 *
 * Each collection is one change of the map, so an interrupted command is simply run again. */
#include <internal/base/clock.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/copy/remote.h"
#include "client/tools/ops/policy/document.h"

/* Only live or fenced collections can be selected, so the copies that this site keeps for another
 * one stay in service. */
static bool is_selected(const struct args *args, const struct kho_collection_info *collection)
{
    return !collection_is_reserved(collection->name) &&
           (collection->state == KHO_COLLECTION_LIVE || collection->fenced) &&
           (args->word_count == 0 || collection_names_select(args->words, collection->name));
}

/* Tells audit searches since when another site may have served the selected collections
 * (audit/archive/sites.h). After a failure, they assume the worst. */
static void log_fences(const struct args *args, const struct connection *connection,
                       const struct kho_policy *policy)
{
    const bool undo = args->command == &command_cluster_unfence;
    struct remote remote;
    int rc = remote_init(&remote, &connection->target, &(struct ops_error){});
    for (size_t i = 0; rc == 0 && i < policy->collection_count; i++) {
        const struct kho_collection_info *one = &policy->collections[i];
        uint64_t since_ms;
        if (!is_selected(args, one) || one->unaudited || (undo && !one->fenced))
            continue;

        /* Without a mirror, another site may still have served from a backup during the fence. */
        struct run_record backup = {};
        rc = remote_read_mirrored_ms(&remote, one->name, &since_ms);
        if (rc == 0 && undo && since_ms == 0)
            rc = remote_read_report(&remote, HEALTH_PREFIX_BACKUP, one->name, &backup);
        if (backup.started_at_ms != 0)
            since_ms = wall_clock_ms();

        /* Only at its end can a fence be known to have had no copy. */
        if (rc == 0 && (undo || since_ms != 0))
            rc = remote_log_absence(&remote, one->name, FENCED_KEY, since_ms);
    }
    remote_fini(&remote);
}

/* Fences or unfences the selected collections. Returns an exit code. */
static int fence_all(const struct args *args, struct connection *connection,
                     const struct kho_policy *policy)
{
    bool undo = args->command == &command_cluster_unfence, json = args_flag(args, "json");
    struct ops_error error;
    size_t count = 0;

    /* All names are checked first, so that a mistyped one changes nothing. */
    for (size_t i = 0; i < args->word_count; i++) {
        const struct kho_collection_info *named = policy_collection(policy, args->words[i]);
        if (named == NULL || !is_selected(args, named))
            return report_error(KHO_ENOCOLLECTION,
                                "there is no live collection '%s'; see 'kho collection ls'",
                                args->words[i]);
    }

    for (size_t i = 0; i < policy->collection_count; i++)
        count += is_selected(args, &policy->collections[i]);
    if (count == 0)
        return report_error(KHO_ENOCOLLECTION, "this cluster has no live collection; check that "
                                               "--cluster names the mirror's source");
    if (!confirm(args, "this %s %zu collection%s at %s%s",
                 undo ? "lets services use" : "locks all services out of", count, plural(count),
                 connection->target.seeds, undo ? ", even if another site has taken over" : ""))
        return EXIT_USAGE;

    if (undo)
        log_fences(args, connection, policy);

    json_t *names = abort_if_null(json_array());
    for (size_t i = 0; i < policy->collection_count; i++) {
        struct kho_collection_info one = policy->collections[i];
        if (!is_selected(args, &one))
            continue;

        one.fenced = !undo;
        if (collection_set(connection, &one, KHO_SET_FENCED, &error) != 0) {
            json_decref(names);
            return report_failure(&error);
        }
        json_array_append_new(names, json_string(one.name));
        if (!json)
            printf("%s is %s\n", one.name, undo ? "in service" : "fenced");
    }

    if (json)
        print_json_result(json_pack("{s:b, s:O}", "fenced", !undo, "collections", names), false);
    json_decref(names);

    /* A node without the new map would still serve the fenced collections. */
    const int code = undo ? EXIT_OK : report_withdrawal(connection);
    if (!undo)
        log_fences(args, connection, policy);
    return code;
}

static int fence_run(const struct args *args)
{
    int code;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    struct kho_policy policy = policy_of_cluster(connection);
    code = fence_all(args, connection, &policy);
    policy_fini(&policy);
    connection_close(connection);
    return code;
}

static const struct option_spec fence_options[] = {YES_OPTION, {NULL, NULL, NULL}};

const struct command command_cluster_fence = {
    .words = "cluster fence",
    .arguments = "[COLLECTION...]",
    .summary = "Take a site out of service for a failover.",
    .details = "Fences the collections, or all live ones. The nodes then refuse every put, and "
               "services can neither read nor delete. A mirror can still copy the last writes, and "
               "an admin can still read and erase. Backups, expiry and the sweep stop, and 'kho "
               "status' reports the problem site_fenced. An insecure cluster refuses only "
               "writes.\n\n"
               "A failback replaces the fenced collections, so it needs no 'kho cluster unfence'.",
    .examples = "kho cluster fence --cluster 10.0.0.1:7700",
    .options = fence_options,
    .run = fence_run,
};

const struct command command_cluster_unfence = {
    .words = "cluster unfence",
    .arguments = "[COLLECTION...]",
    .summary = "Put a fenced site back into service.",
    .details = "First make sure that no other site has taken over.",
    .examples = "kho cluster unfence --cluster 10.0.0.1:7700",
    .options = fence_options,
    .run = fence_run,
};
