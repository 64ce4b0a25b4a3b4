/* findings.c: see findings.h. */
#include "client/ops/health/problems.h"

#include <stdarg.h>

#include "client/cli/health/node_table.h"
#include "client/cli/util/member.h"
#include "client/ops/cluster/local_dir.h"

enum {
    /* Twice the default of --scrub-days. Nodes do not report their setting. */
    SCRUB_OVERDUE_SECONDS = 28 * 86400,
    /* When the warnings about certificates, grants, quotas and the audit log begin. */
    CERTIFICATE_LIFE_PARTS = 5,
    GRANT_NOTICE_MS = 14 * 86400 * 1000,
    QUOTA_PERCENT = 90,
    /* Each shard has its own share of the limit, so one may fill long before the node's sum does.
     */
    AUDIT_BACKLOG_PERCENT = 25,
    COPY_BYTES_PER_SECOND = 64 << 20 /* the default of --max-rate */
};

json_t *findings_problem(const char *code, const char *node, const char *cause, const char *format,
                         ...)
{
    va_list list;
    va_start(list, format);
    json_t *message = json_vsprintf(format, list);
    va_end(list);
    return exit_if_null(json_pack("{s:s, s:s?, s:n, s:s?, s:o}", "code", code, "node", node,
                                  "since_at_ms", "cause", cause, "message", message));
}

static const json_t *quality_of(const json_t *snapshot, const char *name)
{
    return json_object_get(json_object_get(snapshot, "quality"), name);
}

/* --- Problems --------------------------------------------------------------------------------- */

/* Returns the code of the problem of a node that did not respond. */
static const char *failure_code(const json_t *node)
{
    if (member_known(node, "moved_to"))
        return "node_moved";
    if (member_is(node, "code", "EINCARNATION"))
        return "node_wiped";
    return member_is(node, "state", "unreachable") ? "node_down" : "node_error";
}

static json_t *failure_problem(const json_t *snapshot, const json_t *node)
{
    const char *code = failure_code(node), *name = member_text(node, "name");
    const char *cause = member_text(json_object_get(node, "cause"), "code");
    const char *detail = member_text(json_object_get(node, "cause"), "message");
    int summary_len = (int)strcspn(detail, ";"); /* the rest lists possible reasons */
    struct small_text time;
    if (strcmp(code, "node_moved") == 0)
        return findings_problem(code, name, cause, "Node %s has moved to %s.", name,
                                member_text(node, "moved_to"));
    if (strcmp(code, "node_wiped") == 0)
        return findings_problem(code, name, cause,
                                "Node %s runs on a data directory that the map does not name.",
                                name);
    if (strcmp(code, "node_error") == 0)
        return findings_problem(code, name, cause, "Node %s: %s.", name,
                                member_text(node, "message"));
    if (!member_known(node, "down_since_at_ms"))
        return findings_problem(code, name, cause, "Node %s is down (%.*s).", name, summary_len,
                                detail);
    uint64_t since_ms = member_count(node, "down_since_at_ms");
    bool recent = member_count(snapshot, "taken_at_ms") - since_ms < UINT64_C(12) * 3600 * 1000;
    clock_time(since_ms, !recent, &time);
    return findings_problem(code, name, cause, "Node %s has been down since %s (%.*s).", name,
                            time.text, summary_len, detail);
}

static void add_node_failures(const json_t *snapshot, json_t *problems)
{
    static const char *const order[] = {"node_moved", "node_wiped", "node_down", "node_error"};
    const json_t *nodes = json_object_get(snapshot, "nodes"), *node;
    size_t i, down = 0;
    for (size_t k = 0; k < sizeof order / sizeof order[0]; k++) {
        json_array_foreach (nodes, i, node) {
            if (member_flag(node, "reachable") || strcmp(failure_code(node), order[k]) != 0)
                continue;
            json_t *problem = failure_problem(snapshot, node);
            json_object_set(problem, "since_at_ms", json_object_get(node, "down_since_at_ms"));
            json_array_append_new(problems, problem);
            down += member_is(problem, "code", "node_down");
        }
    }
    if (down == json_array_size(nodes))
        json_array_insert_new(problems, 0,
                              findings_problem("no_response", NULL, NULL, "No node responds."));
}

static void add_problems(json_t *snapshot)
{
    const json_t *live = quality_of(snapshot, "live");
    const json_t *rebalancing = json_object_get(snapshot, "rebalancing");
    json_t *problems = exit_if_null(json_array());
    /* If the cluster is known to be unavailable, a failed probe is only a consequence. */
    if (json_is_false(json_object_get(live, "ok")) &&
        !member_is(snapshot, "health", "unavailable")) {
        json_object_set_new(snapshot, "health", json_string("unavailable"));
        json_array_append_new(problems,
                              findings_problem("probe_failed", NULL, member_text(live, "code"),
                                               "A test %s failed with %s.",
                                               member_known(live, "write_ms") ? "read" : "write",
                                               member_text(live, "code")));
    }
    add_node_failures(snapshot, problems);
    json_array_extend(problems, json_object_get(snapshot, "problems"));
    if (member_known(rebalancing, "why")) {
        const char *node = member_text(rebalancing, "blocked_node");
        json_array_append_new(problems, findings_problem("rebalance_blocked", node, NULL,
                                                         "Node %s blocks the rebalance.", node));
        if (member_is(snapshot, "health", "healthy"))
            json_object_set_new(snapshot, "health", json_string("degraded"));
    }
    json_object_set_new(snapshot, "problems", problems);
}

/* --- Warnings --------------------------------------------------------------------------------- */

__attribute__((format(printf, 4, 5))) static void warn(json_t *snapshot, const char *code,
                                                       const char *node, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    json_t *message = json_vsprintf(format, list);
    va_end(list);
    json_array_append_new(
        json_object_get(snapshot, "warnings"),
        json_pack("{s:s, s:s?, s:o}", "code", code, "node", node, "message", message));
}

static bool has_too_few_zones(const json_t *snapshot)
{
    return member_count(snapshot, "zones") < member_count(snapshot, "replicas");
}

static void warn_zones_shared(json_t *snapshot)
{
    unsigned zones = (unsigned)member_count(snapshot, "zones");
    uint64_t sharing = member_count(snapshot, "partitions_sharing_zone");
    struct small_text count;
    if (has_too_few_zones(snapshot))
        warn(snapshot, "zones_shared", NULL,
             "The cluster has %u zone%s for %u replicas, so some replicas share a zone.", zones,
             plural(zones), (unsigned)member_count(snapshot, "replicas"));
    else if (sharing > 0)
        warn(snapshot, "zones_shared", NULL, "Two replicas share a zone in %s partition%s.",
             human_count(sharing, &count), plural(sharing));
}

static void warn_versions_mixed(json_t *snapshot)
{
    const json_t *first = NULL, *node;
    size_t i;
    json_array_foreach (json_object_get(snapshot, "nodes"), i, node) {
        if (!member_flag(node, "reachable"))
            continue;
        first = first != NULL ? first : node;
        if (member_is(node, "version", member_text(first, "version")))
            continue;
        warn(snapshot, "versions_mixed", NULL,
             "The nodes run different versions: %s on node %s, %s on node %s.", node_version(first),
             member_text(first, "name"), node_version(node), member_text(node, "name"));
        return;
    }
}

static bool repair_daemon_works(const json_t *snapshot)
{
    const json_t *job = json_object_get(json_object_get(snapshot, "jobs"), "repair");
    return json_is_object(job) && !member_flag(job, "stale") && !member_is(job, "state", "failed");
}

/* Writes in flight make replicas differ, so a busy cluster always has some differences. They need
 * an admin's attention only if no daemon repairs the lasting ones. */
static void warn_replicas_differ(json_t *snapshot)
{
    uint64_t differing = member_count(quality_of(snapshot, "complete"), "partitions_differing");
    struct small_text count;
    bool rebalancing = member_known(snapshot, "rebalancing") ||
                       member_count(snapshot, "partitions_rebalancing") > 0;
    if (differing > 0 && !repair_daemon_works(snapshot) && !rebalancing)
        warn(snapshot, "replicas_differ", NULL,
             "Replicas differ in %s partition%s, and no repair daemon is working.",
             human_count(differing, &count), plural(differing));
}

static void warn_scrub_overdue(json_t *snapshot)
{
    const json_t *node;
    struct small_text age;
    size_t i;
    json_array_foreach (json_object_get(snapshot, "nodes"), i, node) {
        const char *name = member_text(node, "name");
        double seconds = member_number(json_object_get(node, "stats"), "scrub_age");
        if (seconds > SCRUB_OVERDUE_SECONDS)
            warn(snapshot, "scrub_overdue", name,
                 "Node %s has data that the scrub has not checked for %s.", name,
                 human_seconds(seconds, &age));
    }
}

/* --- Warnings about security ------------------------------------------------------------------ */

static const json_t *security_of(const json_t *snapshot, const char *name)
{
    return json_object_get(json_object_get(snapshot, "security"), name);
}

static json_t *latest_warning(const json_t *snapshot)
{
    const json_t *warnings = json_object_get(snapshot, "warnings");
    return json_array_get(warnings, json_array_size(warnings) - 1);
}

/* Adds its subject, and the number of similar cases, to the latest warning. */
static void describe_warning(json_t *snapshot, json_t *subject, size_t others)
{
    json_t *warning = latest_warning(snapshot);
    json_object_set(warning, "subject", subject);
    member_set_count(warning, "others", others);
    if (others > 0)
        json_object_set_new(
            warning, "message",
            json_sprintf("%s %zu more will follow soon.", member_text(warning, "message"), others));
}

/* Returns the milliseconds until a certificate or a grant ends, which are negative afterwards. */
static double left_ms(const json_t *snapshot, const json_t *subject)
{
    return member_number(subject, "ends_at_ms") - member_number(snapshot, "taken_at_ms");
}

static bool certificate_is_old(const json_t *snapshot, const json_t *principal)
{
    double life_ms =
        member_number(principal, "ends_at_ms") - member_number(principal, "begins_at_ms");
    return member_known(principal, "ends_at_ms") &&
           left_ms(snapshot, principal) * CERTIFICATE_LIFE_PARTS <= life_ms;
}

static bool party_is_due(const json_t *snapshot, const json_t *principal)
{
    return !member_flag(principal, "is_signer") && certificate_is_old(snapshot, principal);
}

static bool signer_is_due(const json_t *snapshot, const json_t *principal)
{
    return member_flag(principal, "is_signer") && certificate_is_old(snapshot, principal);
}

static bool grant_is_due(const json_t *snapshot, const json_t *grant)
{
    return left_ms(snapshot, grant) <= GRANT_NOTICE_MS;
}

/* Returns the element of a list in "security" that ends first among those that are due, or NULL.
 * Certificates that were issued together also expire together, so they share one warning. */
static json_t *first_due(const json_t *snapshot, const char *list,
                         bool (*is_due)(const json_t *snapshot, const json_t *element),
                         size_t *ret_others)
{
    json_t *first = NULL, *element;
    size_t i;
    *ret_others = 0;
    json_array_foreach (security_of(snapshot, list), i, element) {
        if (!is_due(snapshot, element))
            continue;
        *ret_others += first != NULL;
        if (first == NULL || left_ms(snapshot, element) < left_ms(snapshot, first))
            first = element;
    }
    return first;
}

static const char *end_text(const json_t *subject, struct small_text *text)
{
    return clock_time(member_count(subject, "ends_at_ms"), true, text);
}

static void warn_endings(json_t *snapshot)
{
    struct small_text end;
    size_t others;
    json_t *due = first_due(snapshot, "principals", party_is_due, &others);
    if (due != NULL) {
        const char *name = member_text(due, "name");
        warn(snapshot, "certificate_expiring", member_is(due, "role", "node") ? name : NULL,
             "The certificate of %s %s expires at %s.", member_text(due, "role"), name,
             end_text(due, &end));
        describe_warning(snapshot, due, others);
    }
    due = first_due(snapshot, "principals", signer_is_due, &others);
    if (due != NULL) {
        warn(snapshot, "signer_expiring", NULL,
             "The certificate with which admin %s signed the map %s at %s.",
             member_text(due, "name"), left_ms(snapshot, due) > 0 ? "expires" : "expired",
             end_text(due, &end));
        describe_warning(snapshot, due, others);
    }
    due = first_due(snapshot, "grants", grant_is_due, &others);
    if (due != NULL) {
        warn(snapshot, "grant_ending", NULL, "The grant of %s on %s ends at %s.",
             member_text(due, "service"), member_text(due, "collection"), end_text(due, &end));
        describe_warning(snapshot, due, others);
    }
}

static void warn_security(json_t *snapshot)
{
    json_t *element;
    size_t i;
    json_array_foreach (json_object_get(snapshot, "nodes"), i, element)
        if (member_count(json_object_get(element, "stats"), "certificate_rejected") > 0)
            warn(snapshot, "certificate_rejected", member_text(element, "name"),
                 "Node %s has rejected its new certificate files, and still uses the old ones.",
                 member_text(element, "name"));
    warn_endings(snapshot);
    json_array_foreach (security_of(snapshot, "quotas"), i, element) {
        double percent =
            100 * member_number(element, "used_bytes") / member_number(element, "quota_bytes");
        if (percent < QUOTA_PERCENT)
            continue;
        warn(snapshot, "quota_filling", NULL, "Collection %s uses %.0f %% of its quota.",
             member_text(element, "collection"), percent);
        describe_warning(snapshot, element, 0);
    }
    if (member_is(quality_of(snapshot, "live"), "code", "EDENIED"))
        warn(snapshot, "probe_denied", NULL, "The test write was not allowed.");
}

/* --- Warnings about the audit log, encryption and erasure ------------------------------------- */

static bool has_auditor(const json_t *snapshot)
{
    return json_array_size(json_object_get(security_of(snapshot, "audit"), "auditors")) > 0;
}

static bool audit_lags(const json_t *stats)
{
    double limit = member_number(stats, "audit_limit_bytes");
    return limit > 0 && member_count(stats, "audit_full") == 0 &&
           100 * member_number(stats, "audit_backlog_bytes") >= AUDIT_BACKLOG_PERCENT * limit;
}

static bool erasure_is_overdue(const json_t *stats)
{
    return member_count(stats, "erasure_overdue") > 0;
}

static bool needs_old_key(const json_t *stats)
{
    return member_count(stats, "old_key_files") > 0;
}

/* Adds one warning for all nodes to which it applies. It names the first, and counts the others. */
static void warn_nodes(json_t *snapshot, const char *code, bool (*applies)(const json_t *stats),
                       const char *predicate)
{
    const json_t *node, *first = NULL;
    size_t i, others = 0;
    json_array_foreach (json_object_get(snapshot, "nodes"), i, node) {
        if (!member_flag(node, "reachable") || !applies(json_object_get(node, "stats")))
            continue;
        others += first != NULL;
        first = first != NULL ? first : node;
    }
    if (first == NULL)
        return;
    const char *name = member_text(first, "name");
    if (others == 0)
        warn(snapshot, code, name, "Node %s %s.", name, predicate);
    else
        warn(snapshot, code, name, "Node %s %s. The same applies to %zu more node%s.", name,
             predicate, others, plural(others));
    member_set_count(latest_warning(snapshot), "other_nodes", others);
}

static void warn_privacy(json_t *snapshot)
{
    const json_t *lost = json_object_get(security_of(snapshot, "erasure"), "lost_directories");
    size_t lost_count = json_array_size(lost);
    warn_nodes(
        snapshot, "audit_backlog", audit_lags,
        "has a large backlog of audit entries, and will refuse requests if its log fills up");
    warn_nodes(snapshot, "erasure_overdue", erasure_is_overdue,
               "has not completed an erasure within 72 hours");
    if (lost_count > 0) {
        warn(snapshot, "directory_lost", NULL,
             "%zu data director%s left the cluster without being erased, so no receipt of an "
             "erasure can be complete. %s belonged to node %s.",
             lost_count, lost_count == 1 ? "y has" : "ies have",
             lost_count == 1 ? "It" : "The first", member_text(json_array_get(lost, 0), "node"));
        describe_warning(snapshot, json_array_get(lost, 0), 0);
    }
    warn_nodes(snapshot, "key_rotating", needs_old_key, "still needs an old master key");
    if (json_is_object(security_of(snapshot, "audit")) && !has_auditor(snapshot))
        warn(snapshot, "no_auditor", NULL,
             "No auditor is listed, so the nodes drop their oldest audit entries.");
}

static bool uring_is_refused(const json_t *stats)
{
    return member_count(stats, "uring_refused") > 0;
}

static void add_warnings(json_t *snapshot)
{
    json_object_set_new(snapshot, "warnings", json_array());
    warn_replicas_differ(snapshot);
    warn_zones_shared(snapshot);
    warn_versions_mixed(snapshot);
    warn_scrub_overdue(snapshot);
    warn_security(snapshot);
    warn_privacy(snapshot);
    warn_nodes(snapshot, "uring_refused", uring_is_refused,
               "uses the slower posix I/O engine, because its kernel refuses io_uring. Allow "
               "io_uring in the container's seccomp profile, or with the sysctl "
               "kernel.io_uring_disabled=0, and restart the node");
}

/* --- The next step ---------------------------------------------------------------------------- */

/* Each distinct advice has a stable code, by which the status page translates it. The advice for a
 * condition with a remedy of its own has the condition's code instead. */
static const struct {
    const char *code, *text;
} advices[] = {
    {"start_or_replace", "Start node {node}. If it is lost, replace it with an empty node."},
    {"start_or_remove", "Start node {node}. It holds no partitions, so you can also remove it."},
    {"start_authority", "Start node {node}. It is the map authority. Only if it is permanently "
                        "lost, see 'The map authority is lost' in the runbook."},
    {"start_all", "Start node {node} and any other node that is down. If they are permanently "
                  "lost, see 'kho repair exits with code 5' in the runbook."},
    {"restart_or_replace", "Node {node} does not respond in time. Check it and its network, or "
                           "restart it. If it is lost, replace it with an empty node."},
    {"restart_or_remove", "Node {node} does not respond in time. Check it and its network, or "
                          "restart it. It holds no partitions, so you can also remove it."},
    {"restart_authority",
     "Node {node} does not respond in time. Check it and its network, or restart it. It is the map "
     "authority. Only if it is permanently lost, see 'The map authority is lost' in the runbook."},
    {"restart_all", "Check or restart node {node} and any other node that is down. If they are "
                    "permanently lost, see 'kho repair exits with code 5' in the runbook."},
    {"start_local", "Start node {node} of the local cluster."},
    {"other_cluster", "The nodes at these addresses belong to another cluster. If the cluster was "
                      "recreated, restart this command, or reload the monitor, to adopt it."},
    {"repair_node",
     "Repair node {node}. If the repair exits with code 5, data may be lost: see 'kho repair exits "
     "with code 5' in the runbook, and run 'kho repair --accept-loss'."},
    {"repair_map", "Run a repair to give node {node} the current map."},
    {"set_addresses", "Record the new addresses in the map."},
    {"set_address", "Record the new address of node {node} in the map."},
    {"readmit", "If node {node} was reinitialised, readmit it, and then run 'kho repair'."},
    {"check_node", "Check the address and the log of node {node}."},
    {"check_nodes", "Check that the nodes are running, and that this machine can reach them."},
    {"read_logs", "Read the logs of the nodes, and check their disks and network."},
    {"explain_rebalance", "Find out what blocks the rebalance."},
    {"finish_rebalance", "Unless another command is running the rebalance, finish it."},
    {"finish_rebalance_etcd",
     "Unless another command is running the rebalance, finish it (this needs the etcd options)."},
    {"await_rebalance", "Wait for the rebalance to finish."},
    {"repair_differences", "Unless writes in flight explain the differences, repair them."},
    {"add_zone", "Add a node in another zone, or correct the zone of a node."},
    {"spread_replicas", "Spread the replicas over the zones."},
    {"grow_zone", "Add a node to the zone of node {node}."},
    {"finish_upgrade", "Finish the upgrade, one node at a time."},
    {"check_scrub", "Check the option --scrub-days of node {node}."},
    {"check_certificate",
     "The nodes refuse this client. Check its certificate, which --certs names."},
    {"check_node_certificate", "Check the certificate files and the log of node {node}."},
    {"check_ca", "This client does not trust the nodes' CA. Check that --certs names a certificate "
                 "of this cluster, and that its ca.pem is up to date."},
    {"check_node_certificates",
     "Check that each node runs with --certs, and has a valid certificate for its own name."},
    {"sign_unsigned", "The map has no valid signature. Sign it with an admin's certificate."},
    {"renew_certificate", "Renew the certificate, and install it. No restart is needed."},
    {"sign_map", "Sign the map with an admin's certificate that lasts longer."},
    {"extend_grant", "If the service still needs the grant, add it again with a later end."},
    {"raise_quota", "Raise the quota, or delete records."},
    {"check_collector", "Check that 'kho audit collect' runs for each listed auditor."},
    {"add_auditor",
     "Run 'kho audit collect' with an auditor's certificate, and list that auditor."},
    {"check_erasure",
     "Check the free disk space, the option --compact-rate and the log of node {node}."},
    {"destroy_directory", "Destroy or wipe the old disk, and then declare that you have."},
    {"keep_old_key", "Keep the old master key on node {node} until no file needs it."},
    {"allow_probe", "Run 'kho status' once as an admin, which creates kho.health. An auditor may "
                    "not write it, and should give --no-probe."},
};

static json_t *advice_message(const char *advice, const char *node)
{
    for (size_t i = 0; i < sizeof advices / sizeof advices[0]; i++) {
        if (strcmp(advices[i].code, advice) != 0)
            continue;
        const char *text = advices[i].text, *slot = strstr(text, "{node}");
        return slot == NULL ? json_string(text)
                            : json_sprintf("%.*s%s%s", (int)(slot - text), text, node,
                                           slot + strlen("{node}"));
    }
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        if (strcmp(c->code, advice) == 0)
            return json_sprintf("On node %s, %s.", node, c->remedy);
    return NULL;
}

/* Returns "next" for a problem or warning. Takes ownership of `command`, which may be NULL. */
static json_t *step(const json_t *finding, const char *advice, json_t *command)
{
    return exit_if_null(json_pack(
        "{s:s, s:s, s:O?, s:o, s:o?, s:n}", "code", member_text(finding, "code"), "advice", advice,
        "node", json_object_get(finding, "node"), "message",
        advice_message(advice, member_text(finding, "node")), "command", command, "seconds"));
}

/* Returns the node that a problem or warning names, or NULL. */
static const json_t *node_of(const json_t *snapshot, const json_t *finding)
{
    return member_find(json_object_get(snapshot, "nodes"), "name", member_text(finding, "node"));
}

/* Estimates how long it takes to copy the node's share of all records at the default rate. */
static json_t *replacement_seconds(const json_t *snapshot, const json_t *node)
{
    const json_t *collections = json_object_get(snapshot, "collection_stats"), *collection;
    double bytes = 0; /* in all replicas */
    size_t i;
    if (!json_is_array(collections))
        return json_null();
    json_array_foreach (collections, i, collection)
        bytes += member_number(collection, "bytes") * member_number(collection, "replicas");
    double share = member_number(node, "partitions") / member_number(snapshot, "partitions") /
                   member_number(snapshot, "replicas");
    return json_integer((json_int_t)(bytes * share / COPY_BYTES_PER_SECOND) + 1);
}

static bool is_authority(const json_t *snapshot, const char *name)
{
    return !member_flag(snapshot, "in_etcd") && member_is(snapshot, "authority", name);
}

static json_t *step_for_down(const json_t *snapshot, const json_t *problem)
{
    const char *name = member_text(problem, "node"), *dir = member_text(snapshot, "local_dir");
    const json_t *node = node_of(snapshot, problem);
    bool hung =
        member_is(problem, "cause", "ETIMEDOUT") || member_is(problem, "cause", "EDEADLINE");
    bool drained = member_is(node, "role", "out") ||
                   (member_is(node, "role", "draining") && member_count(node, "partitions") == 0);
    if (drained && !is_authority(snapshot, name))
        return step(problem, hung ? "restart_or_remove" : "start_or_remove",
                    json_sprintf("kho node remove %s", name));
    if (dir[0] != '\0' && !hung)
        return step(problem, "start_local",
                    strcmp(dir, LOCAL_DIR) == 0
                        ? json_sprintf("kho local start %s", name)
                        : json_sprintf("kho local start %s --dir %s", name, dir));
    if (member_count(json_object_get(snapshot, "availability"), "partitions_unreadable") > 0)
        return step(problem, hung ? "restart_all" : "start_all", NULL);
    /* Forcing another authority is dangerous while this one can return, so it is not offered. */
    if (is_authority(snapshot, name))
        return step(problem, hung ? "restart_authority" : "start_authority", NULL);
    json_t *next = step(problem, hung ? "restart_or_replace" : "start_or_replace",
                        json_sprintf("kho node replace %s %s HOST:PORT", name, name));
    json_object_set_new(next, "seconds", replacement_seconds(snapshot, node));
    return next;
}

static json_t *step_for_moved(const json_t *snapshot, const json_t *problem)
{
    const char *name = member_text(problem, "node");
    const json_t *nodes = json_object_get(snapshot, "nodes"), *node;
    size_t i, moved = 0;
    json_array_foreach (nodes, i, node)
        moved += member_known(node, "moved_to");
    if (moved > 1)
        return step(problem, "set_addresses", json_string("kho node set-address --all"));
    return step(problem, "set_address",
                json_sprintf("kho node set-address %s %s", name,
                             member_text(node_of(snapshot, problem), "moved_to")));
}

bool findings_no_node_responds(const json_t *snapshot)
{
    const json_t *node;
    size_t i;
    json_array_foreach (json_object_get(snapshot, "nodes"), i, node)
        if (member_flag(node, "reachable"))
            return false;
    return true;
}

/* Returns the step for a problem whose cause is a node's certificate, or NULL. A client that has no
 * map does not know the node's name. */
static json_t *step_for_node_certificate(const json_t *problem)
{
    bool named = member_known(problem, "node");
    if (member_is(problem, "cause", "ENODEEXPIRED"))
        return step(problem, "renew_certificate",
                    json_sprintf("kho cert issue node %s --ca DIR --renew",
                                 named ? member_text(problem, "node") : "NAME"));
    if (member_is(problem, "cause", "ENODEISSUER") && !named)
        return step(problem, "check_ca", json_string("kho cert show DIR"));
    if (member_is(problem, "cause", "ENODEISSUER") || member_is(problem, "cause", "ENODENAME") ||
        member_is(problem, "cause", "ENOTLS"))
        return step(problem, named ? "check_node_certificate" : "check_node_certificates", NULL);
    return NULL;
}

/* Returns the step for a problem that certificates explain, or NULL. */
static json_t *step_for_refusal(const json_t *snapshot, const json_t *problem)
{
    const json_t *problems = json_object_get(snapshot, "problems"), *other;
    bool of_all = member_is(problem, "code", "no_response");
    size_t i;
    json_array_foreach (problems, i, other) {
        const char *cause = member_text(other, "cause");
        if (other != problem && !of_all)
            continue;
        if (strncmp(cause, "ECERT", strlen("ECERT")) == 0 || strcmp(cause, "EPLAINTEXT") == 0)
            return step(problem, "check_certificate", json_string("kho cert show DIR"));
        if (strcmp(cause, "EUNSIGNED") == 0)
            return step(problem, "sign_unsigned", json_string("kho cluster sign"));
        json_t *next = step_for_node_certificate(other);
        if (next != NULL)
            return next;
    }
    return NULL;
}

static json_t *step_for_problem(const json_t *snapshot, const json_t *problem)
{
    const char *name = member_text(problem, "node");
    json_t *for_refusal = step_for_refusal(snapshot, problem);
    if (for_refusal != NULL)
        return for_refusal;
    if (findings_no_node_responds(snapshot) &&
        member_find(json_object_get(snapshot, "problems"), "cause", "ECLUSTER") != NULL &&
        member_known(snapshot, "authority"))
        return step(problem, "other_cluster", NULL);
    if (member_is(problem, "code", "node_down"))
        return step_for_down(snapshot, problem);
    if (member_is(problem, "code", "node_moved"))
        return step_for_moved(snapshot, problem);
    if (member_is(problem, "code", "node_wiped"))
        return step(problem, "readmit", json_sprintf("kho node readmit %s", name));
    if (member_is(problem, "code", "node_error"))
        return step(problem, "check_node", NULL);
    if (member_is(problem, "code", "no_response"))
        return step(problem, "check_nodes", NULL);
    if (member_is(problem, "code", "rebalance_blocked"))
        return step(problem, "explain_rebalance", json_string("kho status --why"));
    if (member_is(problem, "code", "map_conflict") || member_is(problem, "code", "map_outdated"))
        return step(problem, "repair_map", json_string("kho repair"));
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        if (member_is(problem, "code", c->code))
            return c->remedy != NULL ? step(problem, c->code, NULL)
                                     : step(problem, "repair_node", json_string("kho repair"));
    return step(problem, "read_logs", NULL);
}

/* Returns the problem to address first, or NULL. Most remedies change the map, so they work only
 * after the map authority is back. A failed probe is usually the effect of another problem. */
static const json_t *urgent_problem(const json_t *snapshot)
{
    const json_t *problems = json_object_get(snapshot, "problems"), *problem;
    const json_t *first = json_array_get(problems, 0);
    size_t i;
    if (member_is(first, "code", "no_response") || member_is(first, "code", "node_moved"))
        return first;
    json_array_foreach (problems, i, problem)
        if (member_known(problem, "cause") && is_authority(snapshot, member_text(problem, "node")))
            return problem;
    if (member_is(first, "code", "probe_failed") && json_array_size(problems) > 1)
        return json_array_get(problems, 1);
    return first;
}

static json_t *step_for_rebalance(const json_t *snapshot)
{
    const json_t *rebalancing = json_object_get(snapshot, "rebalancing");
    json_t *finding = exit_if_null(json_pack("{s:s}", "code", "rebalancing")), *next;
    if (member_flag(rebalancing, "idle") || member_count(rebalancing, "records_left") == 0) {
        next = step(finding,
                    member_flag(snapshot, "in_etcd") ? "finish_rebalance_etcd" : "finish_rebalance",
                    json_string("kho repair"));
    } else {
        next = step(finding, "await_rebalance", NULL);
        if (member_known(rebalancing, "seconds_left"))
            member_set_count(next, "seconds",
                             (uint64_t)member_number(rebalancing, "seconds_left") + 1);
    }
    json_decref(finding);
    return next;
}

/* Returns NULL if the warning is not from warn_privacy(). */
static json_t *step_for_privacy(const json_t *warning)
{
    static const struct {
        const char *code, *advice, *command;
    } steps[] = {
        {"audit_backlog", "check_collector", "kho auditor ls"},
        {"no_auditor", "add_auditor", "kho auditor add NAME"},
        {"erasure_overdue", "check_erasure", NULL},
        {"key_rotating", "keep_old_key", NULL},
    };
    if (member_is(warning, "code", "directory_lost"))
        return step(warning, "destroy_directory",
                    json_sprintf("kho node destroyed %.8s",
                                 member_text(json_object_get(warning, "subject"), "incarnation")));
    for (size_t i = 0; i < sizeof steps / sizeof steps[0]; i++)
        if (member_is(warning, "code", steps[i].code))
            return step(warning, steps[i].advice,
                        steps[i].command != NULL ? json_string(steps[i].command) : NULL);
    return NULL;
}

/* Returns NULL if the warning is not about security. */
static json_t *step_for_security(const json_t *warning)
{
    const json_t *subject = json_object_get(warning, "subject");
    if (member_is(warning, "code", "certificate_rejected"))
        return step(warning, "check_node_certificate", NULL);
    if (member_is(warning, "code", "certificate_expiring"))
        return step(warning, "renew_certificate",
                    json_sprintf("kho cert issue %s %s --ca DIR --renew",
                                 member_text(subject, "role"), member_text(subject, "name")));
    if (member_is(warning, "code", "signer_expiring"))
        return step(warning, "sign_map", json_string("kho cluster sign"));
    if (member_is(warning, "code", "grant_ending"))
        return step(warning, "extend_grant",
                    json_sprintf("kho grant ls %s", member_text(subject, "service")));
    if (member_is(warning, "code", "quota_filling"))
        return step(
            warning, "raise_quota",
            json_sprintf("kho collection set %s --quota SIZE", member_text(subject, "collection")));
    if (member_is(warning, "code", "probe_denied"))
        return step(warning, "allow_probe", NULL);
    return step_for_privacy(warning);
}

/* Returns NULL if the warning has no step. */
static json_t *step_for_warning(const json_t *snapshot, const json_t *warning)
{
    const char *zone = member_text(node_of(snapshot, warning), "zone");
    if (member_is(warning, "code", "replicas_differ"))
        return step(warning, "repair_differences", json_string("kho repair"));
    if (member_is(warning, "code", "zones_shared") && has_too_few_zones(snapshot))
        return step(warning, "add_zone", json_string("kho node set-zone NAME ZONE"));
    if (member_is(warning, "code", "zones_shared"))
        return step(warning, "spread_replicas", json_string("kho cluster rebalance"));
    if (member_is(warning, "code", "zones_unequal"))
        return step(
            warning, "grow_zone",
            json_sprintf("kho node add NAME HOST:PORT --zone %s", zone[0] != '\0' ? zone : "ZONE"));
    if (member_is(warning, "code", "versions_mixed"))
        return step(warning, "finish_upgrade", NULL);
    if (member_is(warning, "code", "scrub_overdue"))
        return step(warning, "check_scrub", NULL);
    return step_for_security(warning);
}

void findings_add_next(json_t *snapshot)
{
    const json_t *problem = urgent_problem(snapshot);
    const json_t *warnings = json_object_get(snapshot, "warnings");
    json_t *next = NULL;
    if (problem != NULL)
        next = step_for_problem(snapshot, problem);
    else if (member_known(snapshot, "rebalancing"))
        next = step_for_rebalance(snapshot);
    for (size_t i = 0; next == NULL && i < json_array_size(warnings); i++)
        next = step_for_warning(snapshot, json_array_get(warnings, i));
    json_object_set_new(snapshot, "next", next != NULL ? next : json_null());
}

void findings_add(json_t *snapshot, json_t *map_warnings)
{
    add_problems(snapshot);
    add_warnings(snapshot);
    json_array_extend(json_object_get(snapshot, "warnings"), map_warnings);
    json_decref(map_warnings);
    findings_add_next(snapshot);
}
