/* warnings.c: see warnings.h. Each warning gets its advice where it is found, as in problems.c. */
#include "client/ops/health/warnings.h"

#include <stdlib.h>

#include <internal/base/address.h>

#include "client/ops/base/text.h"

enum {
    /* Twice the default of --scrub-days. Nodes do not report their setting. */
    SCRUB_OVERDUE_SECONDS = 28 * 86400,
    /* Thresholds for warnings. A certificate gets one in the last fifth of its lifetime,
     * which becomes a lapse in the last twentieth. */
    CERTIFICATE_LIFE_PARTS = 5,
    CERTIFICATE_LAPSE_PARTS = 20,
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
    const char *code;
    enum wire_stat stat;
    uint64_t threshold;      /* 1, or a percentage of a limit */
    enum wire_stat at_limit; /* the condition that replaces the warning, or STAT_COUNT */
    bool lapse;
    const char *predicate, *advice_code, *advice, *command;
} node_warnings[] = {
    {"memory_filling", STAT_memory_percent, 80, STAT_memory_full, false,
     "is running out of memory for keys", "memory_full",
     "Raise --memory on node {node} and restart it, or add a node.", NULL},
    {"disk_filling", STAT_disk_percent, 90, STAT_disk_low, false,
     "is close to the reserve of its disk", "disk_low",
     "Enlarge the file system of node {node}, empty the trash, or add a node.", NULL},
    {"connections_filling", STAT_connections_percent, 90, STAT_clients_refused_ms, false,
     "is running out of connections", "connections_full",
     "Raise --connections on node {node}, and restart it.", NULL},
    {"files_filling", STAT_files_percent, 80, STAT_COUNT, false, "is running out of open files",
     "raise_files", "Raise LimitNOFILE on node {node}, and restart it.", NULL},
    {"map_filling", STAT_map_percent, 90, STAT_COUNT, false, "has a nearly full cluster map",
     "shrink_map", "Remove unused grants and collections, and empty the trash.", NULL},
    {"certificate_rejected", STAT_certificate_rejected, 1, STAT_COUNT, false,
     "has rejected its new certificate files, and still uses the old ones",
     "check_node_certificate", "Check the certificate files and the log of node {node}.", NULL},
    {"audit_backlog", STAT_audit_percent, AUDIT_BACKLOG_PERCENT, STAT_audit_full, true,
     "has a large backlog of audit entries, and will refuse requests if its log fills up",
     "check_collector", "Check that 'kho-agent audit' runs for each listed auditor.",
     "kho auditor ls"},
    {"erasure_overdue", STAT_erasure_overdue, 1, STAT_COUNT, true,
     "has not completed an erasure within 72 hours", "check_erasure",
     "Check the free disk space, the option --compact-rate and the log of node {node}.", NULL},
    {"purge_overdue", STAT_purge_overdue, 1, STAT_COUNT, false,
     "still has the keys of records that were deleted long ago", "check_purge",
     "Check that repairs succeed, and that no node has --scrub-days 0 or --compact-rate 0.",
     "kho repair"},
    {"key_rotating", STAT_old_key_files, 1, STAT_COUNT, false, "still needs an old master key",
     "keep_old_key", "Keep the old master key on node {node} until no file needs it.", NULL},
    {"uring_refused", STAT_uring_refused, 1, STAT_COUNT, false,
     "uses the slower posix I/O engine, because its kernel refuses io_uring. Allow "
     "io_uring in the container's seccomp profile, or with the sysctl "
     "kernel.io_uring_disabled=0, and restart the node",
     NULL, NULL, NULL},
};

/* Adds one warning for all nodes that it applies to. It names the worst and counts the others. */
static void warn_nodes(struct snapshot *snapshot, const struct node_warning *kind)
{
    const struct snapshot_node *worst = NULL;
    char used[32] = "";
    size_t count = 0;
    LIST_EACH (node, snapshot->nodes)
        if (node->stats[kind->stat] >= kind->threshold &&
            (kind->at_limit == STAT_COUNT || node->stats[kind->at_limit] == 0) &&
            (count++ == 0 || node->stats[kind->stat] > worst->stats[kind->stat]))
            worst = node;
    if (worst == NULL)
        return;
    if (kind->threshold > 1)
        snprintf(used, sizeof used, " (%u %% used)", (unsigned)worst->stats[kind->stat]);
    struct finding *warning =
        finding_warn(snapshot, kind->code, worst,
                     ops_format("Node %s %s%s.", worst->name, kind->predicate, used));
    warning->lapse = kind->lapse;
    warning->subject = SUBJECT_NODES;
    count_subjects(warning, count);
    if (kind->advice != NULL)
        finding_advise(warning, kind->advice_code, kind->advice);
    if (kind->command != NULL)
        finding_command(warning, "%s", kind->command);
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
        struct finding *warning = finding_warn(snapshot, "node_warning", node,
                                               ops_format("Node %s: %s.", node->name, line));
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
    struct finding *warning = finding_warn(
        snapshot, "replicas_differ", NULL,
        ops_format("Replicas differ in %s partition%s, and no repair daemon is working.",
                   human_count(differing, &count), plural(differing)));
    finding_advise(warning, "repair_differences",
                   "Unless writes in flight explain the differences, repair them.");
    finding_command(warning, "kho repair");
}

static void warn_zones_shared(struct snapshot *snapshot)
{
    unsigned zones = snapshot->zones, sharing = snapshot->partitions_sharing_zone;
    struct small_text count;
    if (zones < snapshot->replicas) {
        struct finding *warning = finding_warn(
            snapshot, "zones_shared", NULL,
            ops_format("The cluster has %u zone%s for %u replicas, so some replicas share a zone.",
                       zones, plural(zones), snapshot->replicas));
        finding_advise(warning, "add_zone",
                       "Add a node in another zone, or correct the zone of a node.");
        finding_command(warning, "kho node set-zone NAME ZONE");
    } else if (sharing > 0) {
        struct finding *warning =
            finding_warn(snapshot, "zones_shared", NULL,
                         ops_format("Two replicas share a zone in %s partition%s.",
                                    human_count(sharing, &count), plural(sharing)));
        finding_advise(warning, "spread_replicas", "Spread the replicas over the zones.");
        finding_command(warning, "kho cluster rebalance");
    }
}

static void warn_one_machine(struct snapshot *snapshot)
{
    if (snapshot->availability.one_machine && snapshot->replicas > 1 &&
        address_scope(snapshot->nodes.items[0].address) != ADDRESS_LOOPBACK)
        finding_warn(
            snapshot, "one_machine", NULL,
            ops_format("All nodes report the same machine, so its loss would destroy every "
                       "replica. If they run on clones of one image, set their option 'machine'."));
}

static void warn_zones_unequal(struct snapshot *snapshot)
{
    const struct topology_warning *topology = &snapshot->topology;
    const struct snapshot_node *node = snapshot_node(snapshot, topology->node.name);
    if (topology->code == NULL || node == NULL)
        return;
    struct finding *warning =
        finding_warn(snapshot, topology->code, node, ops_format("%s", topology->message));
    finding_advise(warning, "grow_zone", "Add a node to the zone of node {node}.");
    finding_command(warning, "kho node add NAME HOST:PORT --zone %s",
                    node->zone[0] != '\0' ? node->zone : "ZONE");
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
        struct finding *warning = finding_warn(
            snapshot, "versions_mixed", NULL,
            ops_format("The nodes run different versions: %s on node %s, %s on node %s.",
                       snapshot_node_version(first), first->name, snapshot_node_version(node),
                       node->name));
        finding_advise(warning, "finish_upgrade", "Finish the upgrade, one node at a time.");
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
        if (one->who.release == 0 || one->who.release >= oldest || oldest == UINT32_MAX)
            continue;
        char *before = names;
        names = ops_format("%s%s %s %s (%s)", before != NULL ? before : "",
                           before != NULL ? "," : "", kho_role_name(one->who.role), one->who.name,
                           release_format(one->who.release, &version));
        free(before);
    }
    if (names != NULL)
        finding_warn(snapshot, "libraries_old", NULL,
                     ops_format("These clients are older than the nodes:%s.", names));
    free(names);
}

static void warn_scrub_overdue(struct snapshot *snapshot)
{
    LIST_EACH (node, snapshot->nodes) {
        struct small_text age;
        if (node->stats[STAT_scrub_age] <= SCRUB_OVERDUE_SECONDS ||
            protection_is_waived(snapshot, HEALTH_KEY_SCRUB))
            continue;
        struct finding *warning = finding_warn(
            snapshot, "scrub_overdue", node,
            ops_format("Node %s has data that the scrub has not checked for %s.", node->name,
                       human_seconds((double)node->stats[STAT_scrub_age], &age)));
        warning->lapse = true;
        finding_advise(warning, "check_scrub",
                       "Check the option --scrub-days of node {node}, and the load of its disk. If "
                       "such a slow scrub is intended, run 'kho waiver add job/scrub'.");
    }
}

/* Warns if new versions are ahead of real time. It has no advice: versions never decrease (R15). */
static void warn_version_lead(struct snapshot *snapshot)
{
    uint64_t lead_ms = snapshot_max(snapshot, STAT_version_lead_ms);
    struct small_text lead;
    if (lead_ms > 0)
        finding_warn(
            snapshot, "version_lead", NULL,
            ops_format("New versions are up to %s ahead of the nodes' clocks, so new records "
                       "expire that much later. The lead shrinks by itself.",
                       human_seconds((double)lead_ms / 1000, &lead)));
}

/* --- Certificates, grants and quotas ---------------------------------------------------------- */

static bool certificate_is_old(const struct snapshot_principal *principal, uint64_t now_ms,
                               unsigned parts)
{
    double left_ms = (double)principal->ends_at_ms - (double)now_ms;
    double life_ms = (double)principal->ends_at_ms - (double)principal->begins_at_ms;
    return principal->ends_at_ms != 0 && left_ms * parts <= life_ms;
}

/* Warns about certificates that expire soon: the one that signed the map if `of_signer` is set,
 * else all others. Those share one warning, which names the first to expire. */
static void warn_certificates(struct snapshot *snapshot, bool of_signer)
{
    const struct snapshot_principal *first = NULL;
    struct finding *warning;
    struct small_text end;
    size_t count = 0;
    LIST_EACH (one, snapshot->security.principals)
        if (one->who.is_signer == of_signer &&
            certificate_is_old(one, snapshot->taken_at_ms, CERTIFICATE_LIFE_PARTS) &&
            (count++ == 0 || one->ends_at_ms < first->ends_at_ms))
            first = one;
    if (first == NULL)
        return;
    const char *name = first->who.name, *role = kho_role_name(first->who.role);
    clock_time(first->ends_at_ms, true, &end);
    if (of_signer) {
        warning = finding_warn(
            snapshot, "signer_expiring", NULL,
            ops_format("The certificate with which admin %s signed the map %s at %s.", name,
                       first->ends_at_ms > snapshot->taken_at_ms ? "expires" : "expired",
                       end.text));
        finding_advise(warning, "sign_map",
                       "Sign the map with an admin's certificate that lasts longer.");
        finding_command(warning, "kho cluster sign");
    } else {
        warning = finding_warn(
            snapshot, "certificate_expiring",
            first->who.role == KHO_ROLE_NODE ? snapshot_node(snapshot, name) : NULL,
            ops_format("The certificate of %s %s expires at %s.", role, name, end.text));
        warning->lapse = certificate_is_old(first, snapshot->taken_at_ms, CERTIFICATE_LAPSE_PARTS);
        finding_advise_renewal(warning, role, name);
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
    struct finding *warning =
        finding_warn(snapshot, "grant_ending", NULL,
                     ops_format("A grant ends at %s.", clock_time(*end_ms, true, &end)));
    finding_advise(warning, "extend_grant",
                   "If the service still needs the grant, add it again with a later end.");
    finding_command(warning, "kho grant ls");
    warning->subject = SUBJECT_GRANT;
    warning->grant_ends_at_ms = end_ms;
}

static void warn_quota(struct snapshot *snapshot, const struct snapshot_collection *collection)
{
    unsigned percent = snapshot_quota_percent(collection);
    if (percent < QUOTA_PERCENT)
        return;
    struct finding *warning = finding_warn(
        snapshot, "quota_filling", NULL,
        ops_format("Collection %s uses %u %% of its quota on a shard.", collection->name, percent));
    finding_advise(warning, "raise_quota", "Raise the quota, or delete records.");
    finding_command(warning, "kho collection set %s --quota SIZE", collection->name);
    warning->subject = SUBJECT_QUOTA;
    warning->quota = collection;
}

static void warn_security(struct snapshot *snapshot)
{
    warn_certificates(snapshot, false);
    warn_certificates(snapshot, true);
    warn_grants(snapshot);
    LIST_EACH (collection, snapshot->collections)
        if (collection->quota_bytes > 0)
            warn_quota(snapshot, collection);
    if (snapshot->probe.status == KHO_EDENIED) {
        struct finding *warning = finding_warn(snapshot, "probe_denied", NULL,
                                               ops_format("The test write was not allowed."));
        finding_advise(warning, "allow_probe",
                       "Run 'kho status' once as an admin, which creates kho.health.");
    }
}

/* --- The audit log, encryption and erasure ---------------------------------------------------- */

static void warn_directories_lost(struct snapshot *snapshot)
{
    const struct snapshot_directory *first = snapshot->security.lost_directories.items;
    size_t count = snapshot->security.lost_directories.count;
    if (count == 0)
        return;
    struct finding *warning = finding_warn(
        snapshot, "directory_lost", NULL,
        ops_format("%zu data director%s left the cluster without being erased, so no receipt "
                   "of an erasure can be complete. %s belonged to node %s.",
                   count, count == 1 ? "y has" : "ies have", count == 1 ? "It" : "The first",
                   first->node));
    finding_advise(warning, "destroy_directory",
                   "Destroy or wipe the old disk, and then declare that you have.");
    finding_command(warning, "kho node destroyed %.8s", first->incarnation);
    warning->subject = SUBJECT_DIRECTORY;
    warning->directory = first;
}

static void warn_hold_incomplete(struct snapshot *snapshot)
{
    LIST_EACH (hold, snapshot->security.holds) {
        if (hold->complete)
            continue;
        struct finding *warning =
            finding_warn(snapshot, "hold_incomplete", NULL,
                         ops_format("A legal hold is incomplete, and does not count yet."));
        warning->lapse = true;
        finding_advise(warning, "repeat_hold",
                       "Unless the hold is still being copied, repeat the command that began it.");
        finding_command(warning, "kho hold ls");
        return;
    }
}

static void warn_privacy(struct snapshot *snapshot)
{
    warn_directories_lost(snapshot);
    warn_hold_incomplete(snapshot);
    if (snapshot->security.enforced && snapshot->security.auditors.count == 0) {
        struct finding *warning = finding_warn(
            snapshot, "no_auditor", NULL,
            ops_format("No auditor is listed, so the nodes drop their oldest audit entries."));
        finding_advise(
            warning, "add_auditor",
            "Run 'kho-agent audit' with an auditor's certificate, and list that auditor.");
        finding_command(warning, "kho auditor add NAME");
    }
}

/* --- Jobs ------------------------------------------------------------------------------------- */

static void warn_auditors_removed(struct snapshot *snapshot)
{
    LIST_EACH (one, snapshot->security.principals) {
        if (!one->who.fills_audit_log)
            continue;
        struct finding *warning =
            finding_warn(snapshot, "auditor_removed", NULL,
                         ops_format("The audit logs are filled by entries that the nodes keep for "
                                    "the removed auditor %s, for up to 30 days.",
                                    one->who.name));
        warning->lapse = warning->blocks_audit = true;
        warning->subject = SUBJECT_PRINCIPAL;
        warning->principal = one;
        finding_advise(warning, "collect_removed",
                       "Raise --audit-max on the nodes. Or list that auditor again, run 'kho audit "
                       "collect' with a certificate in its name, and then remove it.");
        finding_command(warning, "kho auditor add %s", one->who.name);
    }
}

/* Warns if a pass of the repair daemon has not ended after `days`. */
static void warn_slow_pass(struct snapshot *snapshot, const char *code, const char *name,
                           const struct pass_progress *pass, uint64_t days)
{
    uint64_t age_s = job_age_s(pass->begun_at_ms, snapshot->taken_at_ms);
    struct small_text age;
    if (pass->begun_at_ms == 0 || age_s <= days * 86400 || snapshot->repair_stale)
        return;
    struct finding *warning = finding_warn(snapshot, code, NULL,
                                           ops_format("The %s began %s ago, and has not ended.",
                                                      name, human_seconds((double)age_s, &age)));
    finding_advise(warning, "raise_repair_rate", "Raise --max-rate of the repair daemon.");
}

static void warn_jobs(struct snapshot *snapshot)
{
    struct finding *warning;
    bool audit_blocked = snapshot_max(snapshot, STAT_audit_percent) >= AUDIT_BACKLOG_PERCENT;
    warn_auditors_removed(snapshot);
    if (snapshot->restoring) {
        warning = finding_warn(
            snapshot, "restore_incomplete", NULL,
            ops_format("A restore is incomplete, so services cannot use its records yet."));
        warning->lapse = true;
        finding_advise(warning, "repeat_restore",
                       "Unless the restore is still running, repeat its command. To give it up, "
                       "drop the collections that are being filled.");
        finding_command(warning, "kho collection ls --all");
    }
    if (snapshot->has_reports)
        protections_judge(snapshot, audit_blocked);
    else if (snapshot->verdict != KHO_UNAVAILABLE)
        finding_warn(
            snapshot, "reports_unread", NULL,
            ops_format("The jobs' reports could not be read, so a backup may have lapsed unseen."));
    if (snapshot->repair.expiry_failures >= PASS_FAILURES && !snapshot->repair_stale) {
        warning =
            finding_warn(snapshot, "expiry_failing", NULL,
                         ops_format("The repair daemon keeps failing to delete expired records."));
        warning->lapse = true;
        finding_advise(
            warning, "run_expiry",
            "Delete the expired records now, or see why that fails. The daemon tries every hour.");
        finding_command(warning, "kho expire");
    }
    if (snapshot->repair.sweep_failures >= PASS_FAILURES && !snapshot->repair_stale) {
        warning = finding_warn(
            snapshot, "sweep_failing", NULL,
            ops_format("The sweep of objects keeps failing, or finds a broken object."));
        finding_advise(warning, "run_sweep", "Sweep now, to see the object and the cause.");
        finding_command(warning, "kho sweep");
    }
    warn_slow_pass(snapshot, "expiry_slow", "deletion of expired records", &snapshot->repair.expiry,
                   EXPIRY_SLOW_DAYS);
    warn_slow_pass(snapshot, "sweep_slow", "sweep of objects", &snapshot->repair.sweep,
                   SWEEP_SLOW_DAYS);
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
    struct finding *finding = finding_warn(
        snapshot, "witness_overdue", NULL,
        ops_format("A node's return to a snapshot of the last %s might go unnoticed.",
                   human_seconds((double)(snapshot->taken_at_ms - since_ms) / 1000, &age)));
    finding_advise(finding, "advance_witness",
                   "Unless a long repair is running, check that the repair daemon can reach the "
                   "map authority, and that all nodes can write.");
}

void warnings_add(struct snapshot *snapshot)
{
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
    LIST_EACH (node, snapshot->nodes)
        warn_as_node_does(snapshot, node);
    warn_privacy(snapshot);
    warn_zones_unequal(snapshot);
    warn_version_lead(snapshot);
    warn_libraries_old(snapshot);
}
