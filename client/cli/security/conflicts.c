/* conflicts.c: runs `kho verify --values`, and reports its conflicts. A search that ends early
 * still reports what it has found. The keys may come from an attacker, so they are escaped. */
#include "client/cli/security/conflicts.h"

#include <stdlib.h>
#include <string.h>

#include "client/cli/util/command.h"
#include "client/cli/util/print.h"

static void values_cb(struct kho *client, int status, const struct kho_verify_values_result *result,
                      int done, void *arg)
{
    struct conflict_search *search = arg;
    (void)client;
    if (!done) {
        progress_draw(&search->progress, result->records, result->bytes, result->records);
        return;
    }
    progress_clear(&search->progress);
    search->done = true;
    search->status = status;
    search->conflicts = exit_if_null(calloc(result->conflict_count + 1, sizeof *result->conflicts));
    if (result->conflict_count > 0)
        memcpy(search->conflicts, result->conflicts,
               result->conflict_count * sizeof *result->conflicts);
    search->result = *result;
    search->result.conflicts = search->conflicts;
}

static void interrupted_cb(void *arg)
{
    struct conflict_search *search = arg;
    kho_cancel(search->connection->client, search->call);
}

void conflict_search_run(struct connection *connection,
                         const struct kho_verify_deep_options *options,
                         struct conflict_search *ret_search)
{
    *ret_search = (struct conflict_search){.connection = connection};
    progress_init(&ret_search->progress, "compare", 0);
    ret_search->status =
        kho_verify_values(connection->client, options, values_cb, ret_search, &ret_search->call);
    if (ret_search->status != 0)
        return;
    connection_on_interrupt(connection, interrupted_cb, ret_search);
    connection_wait(connection, &ret_search->done);
    connection_off_interrupt(connection);
}

json_t *conflict_search_json(const struct conflict_search *search)
{
    const struct kho_verify_values_result *result = &search->result;
    json_t *list = exit_if_null(json_array());
    for (size_t i = 0; i < result->conflict_count; i++) {
        const struct kho_value_conflict *conflict = &result->conflicts[i];
        json_array_append_new(
            list, json_pack("{s:s, s:s, s:s, s:[s, s]}", "collection", conflict->collection, "key",
                            key_escape(conflict->key, conflict->key_len, &(struct key_text){0}),
                            "version", version_text(conflict->version, &(struct small_text){0}),
                            "nodes", conflict->nodes[0], conflict->nodes[1]));
    }
    return json_pack("{s:b, s:I, s:I, s:I, s:o}", "complete",
                     search->status == 0 && result->partitions_incomplete == 0, "records",
                     (json_int_t)result->records, "bytes", (json_int_t)result->bytes,
                     "conflicts_found", (json_int_t)result->conflicts_found, "conflicts", list);
}

void conflict_search_print(const struct conflict_search *search)
{
    const struct kho_verify_values_result *result = &search->result;
    struct small_text records, found;
    printf("Compared the values of %s record%s, and found %s conflict%s.\n",
           human_count(result->records, &records), plural(result->records),
           human_count(result->conflicts_found, &found), plural(result->conflicts_found));
}

int conflict_search_report(const struct conflict_search *search)
{
    const struct kho_verify_values_result *result = &search->result;
    struct small_text text;
    int code = EXIT_OK;
    for (size_t i = 0; i < result->conflict_count; i++) {
        const struct kho_value_conflict *conflict = &result->conflicts[i];
        report_message("nodes %s and %s have different values for the key %s of the collection %s, "
                       "version %s",
                       conflict->nodes[0], conflict->nodes[1],
                       key_escape(conflict->key, conflict->key_len, &(struct key_text){0}),
                       conflict->collection, version_text(conflict->version, &text));
    }
    if (result->conflicts_found > result->conflict_count)
        report_message("only the first %zu conflicts are shown", result->conflict_count);
    if (result->conflicts_found > 0) {
        report_error(KHO_ECONFLICT,
                     "a faulty or malicious writer has stored different values under one version, "
                     "which a repair cannot fix; a put of the right value or a delete heals each "
                     "key, and 'kho grant ls' shows who may write");
        code = EXIT_DAMAGE;
    }
    if (result->partitions_incomplete > 0) {
        report_error(KHO_EUNAVAILABLE,
                     "in %s partition%s, a replica was unreachable or could not read a record, so "
                     "not all values were compared; see 'kho status'",
                     human_count(result->partitions_incomplete, &text),
                     plural(result->partitions_incomplete));
        code = more_serious_exit_code(code, EXIT_UNAVAILABLE);
    }
    if (search->status != 0 && search->status != KHO_ECANCELED)
        code = more_serious_exit_code(code,
                                      report_error(search->status, "cannot compare all values: %s",
                                                   kho_strerror(search->status)));
    return code;
}
