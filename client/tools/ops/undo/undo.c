/* undo.c: see undo.h. It checks all collections before it changes anything, takes their backup
 * points, and then reverts them part by part.
 *
 * Failure: the first error ends the undo. The keys that it has settled are still reported. */
#include "client/tools/ops/undo/undo.h"

#include <internal/base/clock.h>

#include "client/tools/ops/backup/create/recovery_point.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/repair/repair_run.h"
#include "client/tools/ops/undo/revert.h"

enum { SETTLE_MS = 100 };

/* A slow clock would end the period early, and take expired values for current ones. */
static int clock_check(struct connection *connection, struct ops_error *error)
{
    uint64_t nodes_ms = connection_date_ms(connection), own_ms = wall_clock_ms();
    if (nodes_ms <= own_ms + CLOCK_LAG_MAX_MS)
        return 0;
    return ops_fail(error, OPS_EUSAGE,
                    "this machine's clock is %.1f s behind the nodes, so the undo could miss "
                    "writes; correct the clock that is wrong",
                    (double)(nodes_ms - own_ms) / 1000);
}

/* Fails if the name of a writer that has written nothing may be misspelt. Only a grant can rule
 * that out, because the cluster has no list of its admins. */
static int idle_writer_check(const struct kho_policy *policy, const struct undo_options *options,
                             struct ops_error *error)
{
    const char *name = options->writer;
    if (options->role != KHO_ROLE_SERVICE)
        return ops_fail(error, OPS_EUSAGE,
                        "no admin '%s' has written to these collections in the period; check the "
                        "name with 'kho audit who', and use --service for a service",
                        name);

    for (size_t i = 0; i < policy->grant_count; i++)
        if (strcmp(policy->grants[i].grant.service, name) == 0)
            return 0;
    return ops_fail(error, OPS_EUSAGE,
                    "no service '%s' has a grant or has written in the period; 'kho grant ls' "
                    "shows the names",
                    name);
}

/* A feed asks only a quorum, so it can miss a write in doubt that a later repair would complete. */
static void doubts_settle(const struct history *history)
{
    const struct kho_repair_options repair = {.collection = history->settings.name,
                                              .settle_ms = SETTLE_MS};
    struct repair_run run;
    repair_run_wait(history->remote->connection, &repair, history->options->observer, &run);
    history->result->unsettled |= run.status != 0;
    if (run.status != 0)
        ops_warn(history->options->observer,
                 "warning: a write in doubt may still appear in %s (%s); repeat the undo once 'kho "
                 "repair' succeeds",
                 repair.collection, repair_run_describe(run.status));
    repair_run_fini(&run);
}

static int back_up(const struct target *target, const struct undo_options *options,
                   struct ops_error *error)
{
    int rc = backup_for_recovery(target, options->dir, options->names, &options->keyring,
                                 options->observer, error);
    if (rc != 0)
        ops_detail(error, "nothing was undone, because an undo first needs a backup point");
    return rc;
}

/* Gives the guard the saved erasures of the keys in the current part. */
static int load_erasures(const struct history *history, struct guard *guard,
                         struct ops_error *error)
{
    struct ledger_filter filter = {0};
    for (const struct changed_key *key = history->keys; key != NULL; key = key->next)
        ledger_filter_add(&filter, key->bytes, key->len);

    struct ledger saved = {.filter = &filter, .date_ms = connection_date_ms(guard->connection)};
    int rc = inventory_load_ledger(history->inventory, history->settings.dataset, &saved, error);
    ledger_add_all(&guard->view.found, &saved);

    ledger_fini(&saved);
    ledger_filter_fini(&filter);
    return rc;
}

static int collection_undo(struct history *history, struct ops_error *error)
{
    const struct undo_options *options = history->options;
    const struct kho_collection_info *settings = &history->settings;
    struct connection *connection = history->remote->connection;
    struct guard guard = {
        .connection = connection, .collection = settings->name, .view.observer = options->observer};

    int rc = 0;
    audit_pacer_init(&history->pacer, audit_pace_of(settings));
    while (rc == 0 && (rc = history_next_part(history, error)) > 0) {
        rc = load_erasures(history, &guard, error);
        if (rc == 0)
            rc = revert_part(history, &guard, error);

        /* The outcomes are reported even after an error, because some keys may have been
         * written. */
        for (const struct changed_key *key = history->keys; key != NULL; key = key->next) {
            KHO_ASSERT(key->affected || key->undated || key->outcome == UNDO_PENDING);

            /* Without an archive, a later version may belong to the period and be ahead (R17.7). */
            bool stays = key->outcome == UNDO_LATER || (!key->affected && !key->undated);
            history->result->assumed_later +=
                options->archive == NULL && stays &&
                object_version_ms(key->newest.version) > options->until_ms;

            /* A key without a selected write was only examined as a precaution, so it is reported
             * only if the doubt remains. */
            if (key->outcome == UNDO_PENDING || (!key->affected && key->outcome != UNDO_UNDATED))
                continue;
            history->result->found |= key->affected;
            options->report(options->arg, settings->name, key->bytes, key->len, key->outcome);
        }
    }

    if (rc != 0 && !options->plan)
        ops_detail(error, "the undo is unfinished; run the same command again to continue");
    guard_fini(&guard);
    return rc;
}

/* Stores each of the names once, and NULL after them. Returns their number. The caller frees
 * *ret_distinct. */
static size_t names_deduplicate(const char *const *names, const char ***ret_distinct)
{
    const char **distinct = NULL;
    size_t count = 0;
    for (; *names != NULL; names++) {
        size_t at = 0;
        while (at < count && strcmp(distinct[at], *names) != 0)
            at++;
        if (at == count)
            *ARRAY_PUSH(distinct, count) = *names;
    }

    *ARRAY_PUSH(distinct, count) = NULL;
    *ret_distinct = distinct;
    return count - 1;
}

int undo_run(const struct target *target, const struct undo_options *options,
             struct undo_result *result, struct ops_error *error)
{
    struct remote remote = {.connection = NULL};
    struct inventory inventory;
    const char **names;
    size_t count = names_deduplicate(options->names, &names);
    struct history *histories = abort_if_null(calloc(kho_max(count, 1), sizeof *histories));

    int rc = inventory_init(&inventory, options->dir, &options->keyring, false, options->observer,
                            error);
    if (rc == 0)
        rc = remote_init(&remote, target, error);
    if (rc == 0)
        rc = clock_check(remote.connection, error);
    if (rc == 0) /* the cluster's own map decides which of the backups' ledgers apply */
        rc = inventory_judge(&inventory, remote.connection, true, error);

    /* All collections are checked before any is changed. */
    for (size_t i = 0; rc == 0 && i < count; i++) {
        histories[i] = (struct history){
            .options = options, .inventory = &inventory, .remote = &remote, .result = result};
        rc = history_init(&histories[i], names[i], error);
    }

    /* Writes in doubt are settled first (R17.6), so that the new points have those that were
     * applied. */
    for (size_t i = 0; rc == 0 && !options->plan && i < count; i++)
        doubts_settle(&histories[i]);
    if (rc == 0)
        rc = options->plan ? backup_plan_recovery(options->dir, error)
                           : back_up(target, options, error);

    for (size_t i = 0; i < count; i++) {
        if (rc == 0)
            rc = collection_undo(&histories[i], error);
        history_fini(&histories[i]);
    }

    /* The first head has this cluster's own policy. */
    bool has_written = result->found || result->writes_missed;
    if (rc == 0 && !has_written && options->writer != NULL)
        rc = idle_writer_check(&inventory.heads[0].policy, options, error);

    if (result->writes_missed)
        ops_warn(options->observer,
                 "warning: some writes have kept a version from before the period "
                 "(KHO_IF_NEWER), so they stay; restore those keys with 'kho restore --point'");
    if (result->assumed_later > 0)
        ops_warn(options->observer,
                 "warning: the undo leaves out %llu key%s with a version after the period; if a "
                 "clock fault or several restarts had put versions ahead, it is incomplete, so "
                 "check with --archive, or with a later --until and --plan",
                 (unsigned long long)result->assumed_later, plural(result->assumed_later));

    free(histories);
    free(names);
    remote_fini(&remote);
    inventory_fini(&inventory);
    return rc;
}
