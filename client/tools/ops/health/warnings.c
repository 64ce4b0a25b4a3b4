/* warnings.c: see warnings.h. The texts and the severities are in the table of codes/codes.h. */
#include "client/tools/ops/health/warnings.h"

#include <stdlib.h>

#include <internal/base/address.h>
#include <internal/base/mutation.h>

#include "client/tools/ops/base/text.h"
#include "client/tools/ops/health/oversized.h"
#include "client/tools/ops/health/shortage.h"

enum {
    /* Twice the default of --scrub-days. Nodes do not report their setting. */
    SCRUB_OVERDUE_SECONDS = 28 * 86400,
    /* Thresholds for warnings. A certificate gets one in the last fifth of its lifetime,
     * which becomes a lapse in the last twentieth. */
    CERTIFICATE_LIFE_PARTS = 5,
    CERTIFICATE_LAPSE_PARTS = 20,
    DAILY_JOB_MS = 26 * 3600 * 1000,
    PASS_FAILURES = 3, /* of the expiry or the sweep, in a row */
    EXPIRY_SLOW_DAYS = 7,
    SWEEP_SLOW_DAYS = 30,
    GRANT_NOTICE_MS = 14 * 86400 * 1000,
    QUOTA_PERCENT = 90,
    AUDIT_BACKLOG_PERCENT = 25
};

/* Adds "N more" to a warning that applies to `count` nodes or certificates in total. */
static void count_subjects(struct finding *warning, size_t count)
{
    char *first = warning->message;
    warning->others = count - 1;
    if (warning->others == 0)
        return;
    if (warning->subject == SUBJECT_NODES)
        warning->message = ops_format("%s The same applies to %zu more node%s.", first,
                                      warning->others, plural(warning->others));
    else
        warning->message = ops_format("%s %zu more will follow soon.", first, warning->others);
    free(first);
}

/* A node gets each of these warnings once a statistic reaches a threshold. */
static const struct node_warning {
    enum finding_code code;
    enum wire_stat stat;
    uint64_t threshold;      /* 1, or a percentage of a limit */
    enum wire_stat at_limit; /* the condition that replaces the warning, or STAT_COUNT */
} node_warnings[] = {
    {FINDING_memory_filling, STAT_memory_percent, 80, STAT_memory_full},
    {FINDING_disk_filling, STAT_disk_percent, 90, STAT_disk_low},
    {FINDING_connections_filling, STAT_connections_percent, 90, STAT_clients_refused_ms},
    {FINDING_files_filling, STAT_files_percent, 80, STAT_COUNT},
    {FINDING_map_filling, STAT_map_percent, 90, STAT_COUNT},
    {FINDING_certificate_rejected, STAT_certificate_rejected, 1, STAT_COUNT},
    {FINDING_audit_backlog, STAT_audit_percent, AUDIT_BACKLOG_PERCENT, STAT_audit_full},
    {FINDING_erasure_overdue, STAT_erasure_overdue, 1, STAT_COUNT},
    {FINDING_purge_overdue, STAT_purge_overdue, 1, STAT_COUNT},
    {FINDING_key_rotating, STAT_old_key_files, 1, STAT_COUNT},
};

/* Adds one warning for all nodes that it applies to. It names the worst and counts the others. */
static void warn_nodes(struct snapshot *snapshot, const struct node_warning *kind)
{
    const struct snapshot_node *worst = NULL;
    struct small_text percent;
    size_t count = 0;
    LIST_EACH (node, snapshot->nodes)
        if (node->stats[kind->stat] >= kind->threshold &&
            (kind->at_limit == STAT_COUNT || node->stats[kind->at_limit] == 0) &&
            (count++ == 0 || node->stats[kind->stat] > worst->stats[kind->stat]))
            worst = node;
    if (worst == NULL)
        return;

    struct finding *warning =
        finding_add(snapshot, kind->code, worst,
                    FACTS({"percent", human_count(worst->stats[kind->stat], &percent)}));
    warning->subject = SUBJECT_NODES;
    count_subjects(warning, count);

    if (kind->code == FINDING_disk_filling || kind->code == FINDING_memory_filling)
        shortage_advise(snapshot, warning, kind->code == FINDING_memory_filling);
}

/* Passes on a node's own warnings. Nodes with the same text share one warning. */
static void warn_as_node_does(struct snapshot *snapshot, const struct snapshot_node *node)
{
    char *lines = ops_format("%s", node->warnings), *rest = lines;
    for (const char *line; (line = strtok_r(rest, "\n", &rest)) != NULL;) {
        const struct snapshot_node *first = NULL;
        size_t count = 0;
        LIST_EACH (other, snapshot->nodes)
            if (strstr(other->warnings, line) != NULL && count++ == 0)
                first = other;
        if (first != node)
            continue;

        struct finding *warning =
            finding_add(snapshot, FINDING_node_warning, node, FACTS({"warning", line}));
        warning->subject = SUBJECT_NODES;
        count_subjects(warning, count);
    }
    free(lines);
}

/* --- Replicas and nodes ----------------------------------------------------------------------- */

/* Warns of differing replicas, but only if no daemon repairs them. Writes in flight make replicas
 * differ, so a busy cluster always has some differences. */
static void warn_replicas_differ(struct snapshot *snapshot)
{
    uint64_t differing = snapshot_partitions_differing(snapshot);
    bool daemon_works =
        snapshot->has_repair && !snapshot->repair_stale && snapshot->repair.state != JOB_FAILED;
    struct small_text count;
    if (differing == 0 || daemon_works || snapshot_is_rebalancing(snapshot))
        return;
    finding_add(snapshot, FINDING_replicas_differ, NULL,
                FACTS({"count", human_count(differing, &count)}));
}

static void warn_zones_shared(struct snapshot *snapshot)
{
    unsigned zones = snapshot->zones, sharing = snapshot->partitions_sharing_zone;
    struct small_text count, replicas;
    if (zones < snapshot->replicas) {
        struct finding *warning =
            finding_add(snapshot, FINDING_zones_shared, NULL,
                        FACTS({"count", human_count(zones, &count)},
                              {"replicas", human_count(snapshot->replicas, &replicas)}));
        finding_advise(snapshot, warning, REMEDY_add_zone, NULL);
    } else if (sharing > 0) {
        struct finding *warning = finding_add(snapshot, FINDING_zones_shared, NULL,
                                              FACTS({"count", human_count(sharing, &count)}));
        finding_advise(snapshot, warning, REMEDY_spread_replicas, NULL);
    }
}

static void warn_one_machine(struct snapshot *snapshot)
{
    if (snapshot->availability.one_machine && snapshot->replicas > 1 &&
        address_scope(snapshot->nodes.items[0].address) != ADDRESS_LOOPBACK)
        finding_add(snapshot, FINDING_one_machine, NULL, NULL);
}

static void warn_zones_unequal(struct snapshot *snapshot)
{
    const struct topology_warning *topology = &snapshot->topology;
    const struct snapshot_node *node = snapshot_node(snapshot, topology->node.name);
    if (topology->code == NULL || node == NULL)
        return;
    finding_add(snapshot, FINDING_zones_unequal, node,
                FACTS({"imbalance", topology->message},
                      {"zone", node->zone[0] != '\0' ? node->zone : "ZONE"}));
}

static void warn_versions_mixed(struct snapshot *snapshot)
{
    const struct snapshot_node *first = NULL;
    LIST_EACH (node, snapshot->nodes) {
        if (node->status != 0)
            continue;
        first = first != NULL ? first : node;
        if (strcmp(snapshot_node_version(node), snapshot_node_version(first)) == 0)
            continue;
        finding_add(snapshot, FINDING_versions_mixed, NULL,
                    FACTS({"version", snapshot_node_version(first)}, {"name", first->name},
                          {"other_version", snapshot_node_version(node)}, {"other", node->name}));
        return;
    }
}

/* Names the connected clients whose library is older than every node that has responded. */
static void warn_libraries_old(struct snapshot *snapshot)
{
    uint32_t oldest = UINT32_MAX;
    char *names = NULL;
    LIST_EACH (node, snapshot->nodes)
        if (node->has_metrics)
            oldest = (uint32_t)kho_min(oldest, release_number(node->metrics.version));

    LIST_EACH (one, snapshot->security.principals) {
        struct release_text version;

        /* The release is 0 if it is unknown, and `oldest` is UINT32_MAX if no node has told its
         * version. */
        if (one->who.release == 0 || one->who.release >= oldest || oldest == UINT32_MAX)
            continue;
        char *before = names;
        names = ops_format("%s%s %s %s (%s)", before != NULL ? before : "",
                           before != NULL ? "," : "", kho_role_name(one->who.role), one->who.name,
                           release_format(one->who.release, &version));
        free(before);
    }

    if (names != NULL)
        finding_add(snapshot, FINDING_libraries_old, NULL, FACTS({"names", names}));
    free(names);
}

static void warn_scrub_overdue(struct snapshot *snapshot)
{
    LIST_EACH (node, snapshot->nodes) {
        struct small_text age;
        if (node->stats[STAT_scrub_age] <= SCRUB_OVERDUE_SECONDS ||
            protection_is_waived(snapshot, HEALTH_KEY_SCRUB))
            continue;
        finding_add(snapshot, FINDING_scrub_overdue, node,
                    FACTS({"age", human_seconds((double)node->stats[STAT_scrub_age], &age)}));
    }
}

/* Warns if new versions are ahead of real time. It has no advice: versions never decrease (R15). */
static void warn_version_lead(struct snapshot *snapshot)
{
    uint64_t lead_ms = snapshot_max(snapshot, STAT_version_lead_ms);
    struct small_text lead;
    if (lead_ms > 0)
        finding_add(snapshot, FINDING_version_lead, NULL,
                    FACTS({"lead", human_seconds((double)lead_ms / 1000, &lead)}));
}

/* --- Overloads -------------------------------------------------------------------------------- */

static void warn_overload(struct snapshot *snapshot, const struct snapshot_overload *overload)
{
    static const struct {
        enum finding_code code;
        enum remedy_code remedy;
    } kinds[KHO_RESOURCES] = {
        [KHO_RESOURCE_LIMIT] = {FINDING_service_throttled, REMEDY_raise_limit},
        [KHO_RESOURCE_DISK] = {FINDING_disk_overloaded, REMEDY_relieve_disk},
        [KHO_RESOURCE_CPU] = {FINDING_cpu_overloaded, REMEDY_relieve_cpu}};

    /* The principals are listed later than the nodes, and so may come from a newer map. */
    const struct snapshot_node *node = snapshot_node(snapshot, overload->extent.node);
    const char *service = overload->service[0] != '\0' ? overload->service : NULL;
    if (node == NULL || (service == NULL && overload->resource == KHO_RESOURCE_LIMIT))
        return;

    struct small_text age, count;
    const struct fact *facts =
        FACTS({"service", service}, {"age", human_seconds(overload->extent.seconds, &age)},
              {"count", human_count(overload->extent.shards, &count)});
    struct finding *warning = finding_add(snapshot, kinds[overload->resource].code, node, facts);
    warning->subject = SUBJECT_OVERLOAD;
    warning->overload = overload;

    /* An insecure cluster has no rate limits. */
    if (warning->advice.code == NULL)
        finding_advise(snapshot, warning,
                       service != NULL ? kinds[overload->resource].remedy : REMEDY_reduce_load,
                       facts);
}

/* --- Certificates, grants and quotas ---------------------------------------------------------- */

static bool certificate_is_old(const struct snapshot_principal *principal, uint64_t now_ms,
                               unsigned parts)
{
    double left_ms = (double)principal->ends_at_ms - (double)now_ms;
    double life_ms = (double)principal->ends_at_ms - (double)principal->begins_at_ms;
    return principal->ends_at_ms != 0 && left_ms * parts <= life_ms;
}

/* Returns the entry of a principal, which it adds if the nodes have not listed one. */
static struct snapshot_principal *list_principal(struct snapshot *snapshot,
                                                 const struct kho_principal *who)
{
    LIST_EACH (one, snapshot->security.principals)
        if (!one->who.is_signer && one->who.role == who->role &&
            strcmp(one->who.name, who->name) == 0)
            return one;

    struct snapshot_principal *added = LIST_PUSH(snapshot->security.principals);
    *added = (struct snapshot_principal){.who = *who};
    return added;
}

/* Lists the old certificates in the jobs' reports. The nodes know only those of connected clients,
 * and a job connects only while it works. An outdated report may be that of a retired job. */
static void list_job_certificates(struct snapshot *snapshot)
{
    LIST_EACH (one, snapshot->protections) {
        const struct run_record *report = &one->report;
        const struct job_certificate *certificate = &report->certificate;
        struct snapshot_principal job = {.who.role = certificate->role,
                                         .begins_at_ms = certificate->begins_at_ms,
                                         .ends_at_ms = certificate->ends_at_ms};
        memcpy(job.who.name, certificate->name, sizeof job.who.name);
        const uint64_t counts_ms = kho_max(report->valid_ms, DAILY_JOB_MS);
        if (one->waived || report->started_at_ms + counts_ms < snapshot->taken_at_ms ||
            !certificate_is_old(&job, snapshot->taken_at_ms, CERTIFICATE_LIFE_PARTS))
            continue;

        struct snapshot_principal *listed = list_principal(snapshot, &job.who);
        listed->is_job = true;
        if (listed->ends_at_ms == 0 || job.ends_at_ms < listed->ends_at_ms) {
            listed->begins_at_ms = job.begins_at_ms;
            listed->ends_at_ms = job.ends_at_ms;
        }
    }
}

/* Warns about certificates that expire soon or have expired: the one that signed the map if
 * `of_signer` is set, else all others. Those share one warning, which names the first to expire. */
static void warn_certificates(struct snapshot *snapshot, bool of_signer)
{
    const struct snapshot_principal *first = NULL;
    struct finding *warning;
    struct small_text end;
    size_t count = 0;
    LIST_EACH (one, snapshot->security.principals) {
        if (one->who.is_signer != of_signer ||
            !certificate_is_old(one, snapshot->taken_at_ms, CERTIFICATE_LIFE_PARTS))
            continue;
        count++;
        if (first == NULL || one->ends_at_ms < first->ends_at_ms)
            first = one;
    }
    if (first == NULL)
        return;

    const char *name = first->who.name, *role = kho_role_name(first->who.role);
    clock_time(first->ends_at_ms, true, &end);
    if (of_signer) {
        warning = finding_add(
            snapshot, FINDING_signer_expiring, NULL,
            FACTS({"name", name}, {"end", end.text},
                  {"expires", first->ends_at_ms > snapshot->taken_at_ms ? "expires" : "expired"}));
    } else {
        /* The playbooks do not know the certificates of the agencies' services. Without an
         * inventory, the advice has the plain command instead. */
        const char *inventory = first->who.role != KHO_ROLE_SERVICE || first->is_job
                                    ? snapshot->reader.inventory
                                    : NULL;
        warning = finding_add(
            snapshot, FINDING_certificate_expiring,
            first->who.role == KHO_ROLE_NODE ? snapshot_node(snapshot, name) : NULL,
            FACTS({"role", role}, {"name", name}, {"end", end.text}, {"inventory", inventory}));
        warning->lapse = certificate_is_old(first, snapshot->taken_at_ms, CERTIFICATE_LAPSE_PARTS);
    }

    warning->subject = SUBJECT_PRINCIPAL;
    warning->principal = first;
    count_subjects(warning, count);
}

static void warn_grants(struct snapshot *snapshot)
{
    const uint64_t *end_ms = &snapshot->security.grant_ends_at_ms;
    struct small_text end;
    if (*end_ms == 0 || *end_ms > snapshot->taken_at_ms + GRANT_NOTICE_MS)
        return;
    struct finding *warning = finding_add(snapshot, FINDING_grant_ending, NULL,
                                          FACTS({"end", clock_time(*end_ms, true, &end)}));
    warning->subject = SUBJECT_GRANT;
    warning->grant_ends_at_ms = end_ms;
}

static void warn_quota(struct snapshot *snapshot, const struct snapshot_collection *collection)
{
    unsigned percent = snapshot_quota_percent(collection);
    struct small_text text;
    if (percent < QUOTA_PERCENT)
        return;

    const struct fact *facts =
        FACTS({"collection", collection->name}, {"percent", human_count(percent, &text)});
    struct finding *warning = finding_add(snapshot, FINDING_quota_filling, NULL, facts);
    warning->subject = SUBJECT_QUOTA;
    warning->quota = collection;

    /* Each delete would add another tombstone. */
    bool has_tombstones =
        collection->tombstones_percent >= QUOTA_PERCENT && !KHO_MUTATION(deletes_always_advised);
    finding_advise(snapshot, warning,
                   has_tombstones ? REMEDY_outlast_tombstones : REMEDY_raise_quota, facts);
}

static void warn_security(struct snapshot *snapshot)
{
    list_job_certificates(snapshot);
    warn_certificates(snapshot, false);
    warn_certificates(snapshot, true);
    warn_grants(snapshot);
    LIST_EACH (collection, snapshot->collections)
        if (collection->quota_bytes > 0)
            warn_quota(snapshot, collection);
    if (snapshot->probe.status == KHO_EDENIED)
        finding_add(snapshot, FINDING_probe_denied, NULL, NULL);
}

/* --- The audit log, encryption and erasure ---------------------------------------------------- */

static void warn_directories_lost(struct snapshot *snapshot)
{
    const struct snapshot_directory *first = snapshot->security.lost_directories.items;
    size_t count = snapshot->security.lost_directories.count;
    struct small_text text, id;
    if (count == 0)
        return;
    snprintf(id.text, sizeof id.text, "%.8s", first->incarnation);
    struct finding *warning = finding_add(
        snapshot, FINDING_directory_lost, NULL,
        FACTS({"count", human_count(count, &text)}, {"name", first->node}, {"directory", id.text}));
    warning->subject = SUBJECT_DIRECTORY;
    warning->directory = first;
}

static void warn_hold_incomplete(struct snapshot *snapshot)
{
    LIST_EACH (hold, snapshot->security.holds) {
        if (hold->complete)
            continue;
        finding_add(snapshot, FINDING_hold_incomplete, NULL, NULL);
        return;
    }
}

static void warn_privacy(struct snapshot *snapshot)
{
    warn_directories_lost(snapshot);
    warn_hold_incomplete(snapshot);
}

/* Whatever the nodes must keep without a listed auditor is kept for a removed one. */
static void warn_no_auditor(struct snapshot *snapshot)
{
    uint64_t kept_percent = snapshot_max(snapshot, STAT_audit_percent);
    struct small_text percent;
    finding_add(snapshot, FINDING_no_auditor, NULL,
                FACTS({"percent", kept_percent > 0 ? human_count(kept_percent, &percent) : NULL}));
}

/* Adds the warnings that do not matter for a trial with `kho local`. */
static void warn_in_production(struct snapshot *snapshot)
{
    static const struct node_warning uring = {FINDING_uring_refused, STAT_uring_refused, 1,
                                              STAT_COUNT};
    if (snapshot->local_dir != NULL)
        return;
    warn_nodes(snapshot, &uring);
    if (snapshot->security.enforced && snapshot->security.auditors.count == 0)
        warn_no_auditor(snapshot);
}

/* --- Jobs ------------------------------------------------------------------------------------- */

static void warn_auditors_removed(struct snapshot *snapshot)
{
    LIST_EACH (one, snapshot->security.principals) {
        if (!one->who.fills_audit_log)
            continue;
        struct finding *warning =
            finding_add(snapshot, FINDING_auditor_removed, NULL, FACTS({"name", one->who.name}));
        warning->blocks_audit = true;
        warning->subject = SUBJECT_PRINCIPAL;
        warning->principal = one;
    }
}

/* Warns if a pass of the repair daemon has not ended after `days`. */
static void warn_slow_pass(struct snapshot *snapshot, enum finding_code code,
                           const struct pass_progress *pass, uint64_t days)
{
    uint64_t age_s = job_age_s(pass->begun_at_ms, snapshot->taken_at_ms);
    struct small_text age;
    if (pass->begun_at_ms == 0 || age_s <= days * 86400 || snapshot->repair_stale)
        return;
    finding_add(snapshot, code, NULL, FACTS({"age", human_seconds((double)age_s, &age)}));
}

static void warn_restores(struct snapshot *snapshot)
{
    const char *filled = NULL;
    size_t count = 0;
    LIST_EACH (one, snapshot->collections) {
        if (one->is_trial) {
            finding_add(snapshot, FINDING_trial_incomplete, NULL, FACTS({"collection", one->name}));
        } else if (one->state == KHO_COLLECTION_FILLING) {
            filled = one->name;
            count++;
        }
    }

    if (snapshot->restoring)
        finding_add(snapshot, FINDING_restore_incomplete, NULL,
                    FACTS({"collection", count == 1 ? filled : NULL}));
}

static void warn_jobs(struct snapshot *snapshot)
{
    bool audit_blocked = snapshot_max(snapshot, STAT_audit_percent) >= AUDIT_BACKLOG_PERCENT;
    warn_auditors_removed(snapshot);
    warn_restores(snapshot);
    if (snapshot->has_reports)
        protections_judge(snapshot, audit_blocked);
    else if (snapshot->verdict != KHO_UNAVAILABLE)
        finding_add(snapshot, FINDING_reports_unread, NULL, NULL);

    if (snapshot->repair.expiry_failures >= PASS_FAILURES && !snapshot->repair_stale)
        finding_add(snapshot, FINDING_expiry_failing, NULL, NULL);
    if (snapshot->repair.sweep_failures >= PASS_FAILURES && !snapshot->repair_stale)
        finding_add(snapshot, FINDING_sweep_failing, NULL, NULL);
    warn_slow_pass(snapshot, FINDING_expiry_slow, &snapshot->repair.expiry, EXPIRY_SLOW_DAYS);
    warn_slow_pass(snapshot, FINDING_sweep_slow, &snapshot->repair.sweep, SWEEP_SLOW_DAYS);
}

/* Warns if a running repair daemon has missed two advances of the witnesses (R16). */
static void warn_witness_overdue(struct snapshot *snapshot)
{
    struct small_text age;
    uint64_t since_ms =
        snapshot->witnessed_at_ms != 0 ? snapshot->witnessed_at_ms : snapshot->map_changed_at_ms;
    if (!snapshot->has_repair || snapshot->repair_stale || since_ms == 0 ||
        snapshot->taken_at_ms < since_ms + UINT64_C(3) * KHO_WITNESS_INTERVAL_MS)
        return;
    finding_add(
        snapshot, FINDING_witness_overdue, NULL,
        FACTS({"age", human_seconds((double)(snapshot->taken_at_ms - since_ms) / 1000, &age)}));
}

void warnings_add(struct snapshot *snapshot)
{
    /* These come first, because the services feel them now. */
    LIST_EACH (overload, snapshot->overloads)
        warn_overload(snapshot, overload);

    warn_replicas_differ(snapshot);
    warn_one_machine(snapshot);
    warn_zones_shared(snapshot);
    warn_versions_mixed(snapshot);
    warn_scrub_overdue(snapshot);
    warn_security(snapshot);
    warn_jobs(snapshot);
    warn_witness_overdue(snapshot);
    for (size_t i = 0; i < KHO_COUNT_OF(node_warnings); i++)
        warn_nodes(snapshot, &node_warnings[i]);
    oversized_warn(snapshot);
    LIST_EACH (node, snapshot->nodes)
        warn_as_node_does(snapshot, node);
    warn_privacy(snapshot);
    warn_in_production(snapshot);
    warn_zones_unequal(snapshot);
    warn_version_lead(snapshot);
    warn_libraries_old(snapshot);
}
