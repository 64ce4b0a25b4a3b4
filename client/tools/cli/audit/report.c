/* report.c: says how complete an archive is, as text and as JSON (report.h). */
#include "client/tools/cli/audit/report.h"

#include <errno.h>
#include <inttypes.h>
#include <unistd.h>

#include "client/tools/cli/output/print.h"
#include "client/tools/ops/audit/archive/files.h"
#include "client/tools/ops/audit/archive/sites.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/program/jobs/audit_job.h"

const struct chain *slowest_chain(const struct checkpoint *head)
{
    const struct chain *slowest = NULL;
    for (uint32_t i = 0; i < head->chain_count; i++) {
        const struct chain *chain = &head->chains[i];
        if (!chain->departed && (slowest == NULL || chain->collected_ms < slowest->collected_ms))
            slowest = chain;
    }
    return slowest;
}

struct period searched_period(const struct search *search)
{
    const uint64_t end_ms =
        search->until_ms != 0 ? search->until_ms : sites_collected_ms(&search->head);
    struct period period = {search->period.from_ms, kho_min(search->period.until_ms, end_ms)};
    for (; search != NULL; search = search->next)
        period.from_ms = kho_max(period.from_ms, search->head.expired_ms);
    return period;
}

bool lacks_end_of(const struct search *search, const struct chain *chain)
{
    const bool expired = chain->collected_ms != 0 && chain->collected_ms < search->head.expired_ms;
    return chain->departed && !chain_is_uncollected(chain) && !expired &&
           chain->collected_ms <= search->period.until_ms;
}

bool search_is_complete(const struct search *search)
{
    const struct chain *slowest = slowest_chain(&search->head);
    const struct period period = searched_period(search);
    bool complete = slowest != NULL && slowest->collected_ms != 0 &&
                    period.from_ms <= period.until_ms && search->gap_count == 0 &&
                    search->unaudited_count == 0 && search->note_count == 0 &&
                    search->ungrouped_count == 0 && search->damaged_volumes == 0;
    for (uint32_t i = 0; i < search->head.chain_count; i++)
        complete &= !lacks_end_of(search, &search->head.chains[i]);
    return complete && (search->next == NULL || search_is_complete(search->next));
}

static json_t *chain_json(const struct chain *chain)
{
    char incarnation[2 * sizeof chain->incarnation + 1];
    hex_encode(chain->incarnation.bytes, sizeof chain->incarnation, incarnation);
    return json_pack("{s:s, s:s, s:i, s:I, s:I, s:I, s:b}", "node", chain->node, "incarnation",
                     incarnation, "shard", chain->shard, "last_block", (json_int_t)chain->sequence,
                     "complete_until_ms", (json_int_t)chain->collected_ms, "breaks",
                     (json_int_t)chain->breaks, "departed", chain->departed);
}

void coverage_json(json_t *json, const struct checkpoint *head, const struct gap *gaps,
                   size_t gap_count)
{
    const struct chain *slowest = slowest_chain(head);
    json_t *chains = abort_if_null(json_array()), *list = abort_if_null(json_array());
    for (uint32_t i = 0; i < head->chain_count; i++)
        json_array_append_new(chains, abort_if_null(chain_json(&head->chains[i])));
    for (size_t i = 0; i < gap_count; i++)
        json_array_append_new(list, gap_json(&gaps[i]));

    json_object_update_new(
        json, abort_if_null(json_pack(
                  "{s:I, s:I, s:I, s:I, s:o, s:o}", "complete_until_ms",
                  (json_int_t)(slowest != NULL ? slowest->collected_ms : 0), "expired_until_ms",
                  (json_int_t)head->expired_ms, "retention_s", (json_int_t)head->retention_s,
                  "breaks", (json_int_t)archive_breaks(head), "gaps", list, "shards", chains)));
}

static void recency_print(const struct checkpoint *head)
{
    const struct chain *slowest = slowest_chain(head);
    struct small_text time;
    struct small_text period;

    /* Volumes are numbered from 1, and only the retention period removes the first ones. */
    if (head->first_volume > 1)
        print_wrapped(stdout, 0, 2,
                      "The retention period of %s has removed what was collected before %s UTC.",
                      period_text(head->retention_s, &period), utc_text(head->expired_ms, &time));

    /* A node counts as behind if its log ends over a minute before the checkpoint was signed. */
    if (slowest == NULL)
        puts("Nothing has been collected yet.");
    else if (slowest->collected_ms == 0)
        print_wrapped(stdout, 0, 2,
                      "The archive is incomplete: it has not caught up with node %s yet.",
                      slowest->node);
    else if (slowest->collected_ms + 60000 < head->time_ms)
        print_wrapped(stdout, 0, 2,
                      "The archive is up to date only as of %s UTC; node %s is behind.",
                      utc_text(slowest->collected_ms, &time), slowest->node);
    else
        printf("The archive is up to date as of %s UTC.\n", utc_text(slowest->collected_ms, &time));
}

/* Returns true if it has named a log whose end may be missing. */
static bool chain_print(const struct checkpoint *head, const struct chain *chain)
{
    struct small_text time;
    if (chain->breaks > 0)
        print_wrapped(stdout, 0, 2,
                      "The chain of node %s, shard %u has been broken %" PRIu32 " time%s.",
                      chain->node, chain->shard, chain->breaks, plural(chain->breaks));

    /* The rest concerns a departed shard, whose last entries may be missing. That no longer matters
     * once the retention period has removed that time. If its log was never collected, it is
     * already listed as a gap. */
    bool expired = chain->collected_ms != 0 && chain->collected_ms < head->expired_ms;
    if (!chain->departed || chain_is_uncollected(chain) || expired)
        return false;
    if (chain->collected_ms == 0)
        print_wrapped(stdout, 0, 2,
                      "A data directory of node %s left the cluster; shard %u may lack entries.",
                      chain->node, chain->shard);
    else
        print_wrapped(stdout, 0, 2,
                      "A data directory of node %s has left the cluster; its shard %u was "
                      "collected until %s UTC.",
                      chain->node, chain->shard, utc_text(chain->collected_ms, &time));
    return true;
}

void coverage_print(const struct checkpoint *head, const struct gap *gaps, size_t gap_count,
                    size_t shown_max)
{
    struct gap_text text;
    recency_print(head);
    bool has_departed = false;
    for (uint32_t i = 0; i < head->chain_count; i++)
        has_departed |= chain_print(head, &head->chains[i]);

    if (gap_count == 0)
        puts(has_departed ? "Its later entries, if any, are missing. No other gap was found."
                          : "No gap was found.");
    else
        printf("Entries may be missing in %zu gap%s:\n", gap_count, plural(gap_count));
    for (size_t i = 0; i < kho_min(gap_count, shown_max); i++)
        print_wrapped(stdout, (size_t)printf("  "), 4, "%s", gap_describe(&gaps[i], &text));
    if (gap_count > shown_max)
        printf("  and %zu more, which --json lists\n", gap_count - shown_max);
}

int report_unreadable_archive(const char *dir, int status)
{
    struct path path;
    if (status == -ENOENT && access(archive_path(dir, "maps", &path), F_OK) != 0 &&
        access(archive_path(dir, "head", &path), F_OK) != 0)
        return report_error(status,
                            "%s is not an audit archive; 'kho audit collect %s' creates one", dir,
                            shell_path(dir).text);
    if (status == -ENOENT || status == KHO_ECHECKSUM || status == KHO_EUNSIGNED)
        return report_error(KHO_ECHECKSUM,
                            "the file 'head' or 'maps' in %s is missing or has been changed; "
                            "restore the archive from a copy",
                            dir);
    return report_error(status, "cannot read the archive %s: %s", dir, kho_strerror(status));
}
