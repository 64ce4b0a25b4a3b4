/* snapshot_text.c: see snapshot_text.h. From top to bottom, the text has the verdict with its
 * reasons and the next step, the table of nodes, the progress of a rebalance, the lines on data
 * quality, jobs and security, and the cluster's settings. Most lines on jobs and security appear
 * only if they have something to report, so that the text of a small cluster fits on one screen. */
#include "client/tools/cli/health/snapshot_text.h"

#include <internal/program/help.h>

#include "client/tools/cli/health/node_table.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/cli/output/terminal.h"
#include "client/tools/ops/base/error.h"
#include "client/tools/ops/base/text.h"

#include <string.h>

enum {
    PROBLEMS_SHOWN = 5, /* the most problems in the short form, apart from alarms */
    ZONES_SHOWN = 4,
    LABEL_WIDTH = 10,
    /* The characters that remain for a row's zone, name and state in the table of nodes. */
    NAMES_WIDTH = 26
};

/* Prints a label, and a formatted paragraph beside it. */
#define PRINT_ROW(label, ...)                                                                      \
    (printf("%-*s", LABEL_WIDTH, label),                                                           \
     print_wrapped(stdout, LABEL_WIDTH, LABEL_WIDTH, __VA_ARGS__))

/* --- The verdict ------------------------------------------------------------------------------ */

/* Describes `part` partitions as a percentage of the records, which are spread evenly over the
 * partitions. A share between the extremes is never rounded to 0 % or 100 %. */
static const char *share_text(const struct snapshot *snapshot, uint64_t part,
                              struct small_text *text)
{
    uint64_t total = snapshot->partitions;
    if (part >= total)
        return "All records";
    uint64_t percent = kho_min(kho_max((200 * part + total) / (2 * total), part > 0), 99u);
    snprintf(text->text, sizeof text->text, "%u %% of the records", (unsigned)percent);
    return text->text;
}

static const char *failing_operations(const struct kho_health_report *availability)
{
    uint64_t unreadable = availability->partitions_unreadable;
    uint64_t unwritable = availability->partitions_unwritable;
    if (unreadable == 0 || unwritable == 0)
        return unreadable == 0 ? "written" : "read";
    uint64_t either = availability->partitions_unavailable;
    return unreadable == either && unwritable == either ? "read or written"
                                                        : "both read and written";
}

static void print_verdict(const struct snapshot *snapshot)
{
    static const char *const words[] = {"HEALTHY", "DEGRADED", "UNAVAILABLE"};
    static const char *const colors[] = {"1;32", "1;33", "1;31"};
    const struct kho_health_report *availability = &snapshot->availability;
    uint64_t unavailable = availability->partitions_unavailable;
    enum kho_verdict verdict = snapshot->verdict;
    struct small_text share;

    if (print_colored(stdout))
        printf("\033[%sm%s\033[0m  ", colors[verdict], words[verdict]);
    else
        printf("%s  ", words[verdict]);

    /* After a failover, the nodes may be healthy although services must not use them. */
    bool failover = false;
    LIST_EACH (problem, snapshot->problems)
        failover |= problem->kind->severity == SEVERITY_FAILOVER;

    /* A damaged partition still has a quorum, and lacks only an intact replica. If that is the only
     * fault, the text says no more than that reads may fail. */
    if (verdict != KHO_UNAVAILABLE && failover)
        puts("Services must use the site that has taken over.");
    else if (verdict != KHO_UNAVAILABLE)
        puts("All records are readable and writable.");
    else if (!snapshot->has_map)
        puts("The cluster cannot be reached from this machine.");
    else if (unavailable == 0)
        puts("The nodes respond, but reads or writes fail.");
    else if (unavailable == availability->partitions_damaged &&
             availability->partitions_unwritable == 0)
        printf("%s may be unreadable: no intact replica responds.\n",
               share_text(snapshot, availability->partitions_damaged, &share));
    else if (unavailable == snapshot->partitions)
        printf("No record can be %s.\n", failing_operations(availability));
    else
        printf("%s cannot be %s.\n",
               share_text(snapshot, availability->partitions_unavailable, &share),
               failing_operations(availability));
}

static void print_problems(const struct snapshot *snapshot, bool all)
{
    size_t count = snapshot->problems.count;
    size_t shown = all || count <= PROBLEMS_SHOWN ? count : PROBLEMS_SHOWN - 1;

    /* Alarms stand for long, so a new one must not disappear among the omitted problems. */
    size_t omitted = 0;
    for (size_t i = 0; i < count; i++) {
        const struct finding *problem = &snapshot->problems.items[i];
        if (i < shown || problem->subject == SUBJECT_ALARM)
            print_wrapped(stdout, 0, 2, "%s", problem->message);
        else
            omitted++;
    }

    if (omitted == 1)
        puts("There is 1 more problem; 'kho status --details' lists it.");
    else if (omitted > 1)
        printf("There are %zu more problems; 'kho status --details' lists them.\n", omitted);
}

static void print_copies(const struct snapshot *snapshot)
{
    const struct kho_health_report *availability = &snapshot->availability;
    unsigned fewest = availability->copies_min;
    unsigned wanted = availability->copies_wanted;
    struct small_text share;
    if (availability->partitions_short == 0)
        return;
    const char *subject = share_text(snapshot, availability->partitions_short, &share);
    if (wanted == snapshot->replicas &&
        availability->partitions_worst == availability->partitions_short)
        printf("%s have %u of %u working copies.\n", subject, fewest, wanted);
    else
        printf("%s are short of copies. The worst have %u of %u.\n", subject, fewest, wanted);
}

/* Returns the first node of a zone, or NULL. */
static const struct snapshot_node *first_in_zone(const struct snapshot *snapshot, const char *zone)
{
    LIST_EACH (node, snapshot->nodes)
        if (strcmp(node->zone, zone) == 0)
            return node;
    return NULL;
}

static void print_critical_zones(const struct snapshot *snapshot)
{
    const char **zones = snapshot->critical_zones.items;
    size_t count = snapshot->critical_zones.count, len = 0;
    char list[ZONES_SHOWN * 40] = "";
    if (count == 0 || count > ZONES_SHOWN) {
        puts("One more failure can make some records unavailable.");
        return;
    }

    for (size_t i = 0; i < count; i++)
        len += (size_t)snprintf(list + len, sizeof list - len, "%s%s",
                                i == 0          ? ""
                                : i + 1 < count ? ", "
                                                : " or ",
                                zones[i]);

    /* A node without a zone is listed under its own name. */
    bool is_zone = first_in_zone(snapshot, zones[0]) != NULL;
    print_wrapped(stdout, 0, 2, "%s %s %s would make some records unavailable.",
                  snapshot->verdict == KHO_HEALTHY ? "A failure" : "One more failure",
                  is_zone ? "in zone" : "of node", list);
}

static void print_tolerance(const struct snapshot *snapshot)
{
    const struct kho_health_report *availability = &snapshot->availability;
    unsigned nodes = availability->node_failures_tolerated;
    unsigned zones = availability->zone_failures_tolerated;
    if (snapshot->verdict == KHO_UNAVAILABLE)
        return;

    /* Machines are mentioned if nodes that share one lower the tolerance, unless the whole cluster
     * runs on one machine. */
    if (nodes == 0)
        print_critical_zones(snapshot);
    else if (availability->machine_failures_tolerated < nodes && !availability->one_machine)
        print_wrapped(stdout, 0, 2,
                      "The cluster tolerates the failure of any %u node%s, but of %u machine%s.",
                      nodes, plural(nodes), availability->machine_failures_tolerated,
                      plural(availability->machine_failures_tolerated));
    else if (zones == 0)
        print_wrapped(stdout, 0, 2,
                      "The cluster tolerates the failure of any %u node%s, but losing a whole zone "
                      "can make some records unavailable.",
                      nodes, plural(nodes));
    else
        printf("The cluster tolerates the failure of any %u node%s or any %u zone%s.\n", nodes,
               plural(nodes), zones, plural(zones));
}

static void print_step(const char *label, const struct advice *advice, const char *note,
                       uint64_t seconds)
{
    struct small_text time;
    print_wrapped(stdout, 0, strlen("Next: "), "%s: %s%s", label, advice->text, note);
    if (advice->command == NULL)
        return;
    printf("      %s", advice->command);
    /* The estimate is a shell comment, so that the whole line can be copied. */
    if (seconds >= 120)
        printf("  # about %s min", human_count(seconds / 60, &time));
    else if (seconds > 0)
        printf("  # about %s s", human_count(seconds, &time));
    putchar('\n');
}

/* A last resort is among the details, so that the summary fits one screen. */
static void print_advice(const char *label, const struct finding *next, bool details)
{
    if (next->last_resort.code == NULL) {
        print_step(label, &next->advice, "", next->seconds);
        return;
    }

    print_step(label, &next->advice, details ? "" : " If that fails, see 'kho status --details'.",
               0);
    if (details)
        print_step("Else", &next->last_resort, "", next->seconds);
}

static void print_summary(const struct snapshot *snapshot, bool details)
{
    print_verdict(snapshot);
    print_problems(snapshot, details);
    print_copies(snapshot);
    print_tolerance(snapshot);
    LIST_EACH (warning, snapshot->warnings)
        print_wrapped(stdout, 0, 2, "Warning: %s", warning->message);
    if (snapshot->next != NULL)
        print_advice("Next", snapshot->next, details);

    /* The next step may well cure the nodes' other problems, but never another lapse. All alarms
     * have the same remedy. */
    bool alarms_advised = false;
    LIST_EACH (problem, snapshot->problems) {
        bool is_alarm = problem->subject == SUBJECT_ALARM;
        if (details && problem->lapse && problem != snapshot->next && !(is_alarm && alarms_advised))
            print_advice("Then", problem, details);
        alarms_advised |= is_alarm;
    }
}

/* --- The table of nodes ----------------------------------------------------------------------- */

/* Returns the node's state for the table. If the node is down, that says for how long, if known. */
static const char *state_text(const struct snapshot *snapshot, const struct snapshot_node *node,
                              struct small_text *text)
{
    /* Another data directory responds at the node's address. Unless the node has merely moved, that
     * directory is either another node's or a new one. */
    if (node->status == KHO_EINCARNATION && node->moved_to[0] == '\0')
        return finding_kinds[node->owner != NULL ? FINDING_node_swapped : FINDING_node_wiped]
            .label.en;
    if (!snapshot_node_is_down(node))
        return snapshot_node_state(node);

    if (node->down_since_at_ms == 0)
        return "down";
    unsigned long long minutes = (snapshot->taken_at_ms - node->down_since_at_ms) / 60000;
    if (minutes == 0)
        return "down <1m";
    if (minutes < 120)
        snprintf(text->text, sizeof text->text, "down %llum", minutes);
    else if (minutes < 48ull * 60)
        snprintf(text->text, sizeof text->text, "down %lluh", minutes / 60);
    else
        snprintf(text->text, sizeof text->text, "down %llud", minutes / (24ull * 60));
    return text->text;
}

static const char *milliseconds_text(double ms, struct small_text *text)
{
    if (ms >= 1000)
        return human_seconds(ms / 1000, text);
    snprintf(text->text, sizeof text->text, "%.*f ms", ms < 10 ? 1 : 0, ms);
    return text->text;
}

static void add_node_cells(struct table *table, const struct snapshot *snapshot,
                           const struct snapshot_node *node)
{
    const uint64_t *stats = node->stats;
    uint64_t disk_total = stats[STAT_disk_total];
    double p99_ms = (double)stats[STAT_commit_p99_us] / 1000;
    bool reachable = node->status == 0;
    struct small_text text;
    table_add_marked(table, state_text(snapshot, node, &text), node_mark(node));
    table_add(table, reachable ? snapshot_node_version(node) : "-");
    table_add_percent(table, stat_disk_used(stats), disk_total);
    table_add_percent(table, stats[STAT_memory_percent], reachable ? 100 : 0);
    table_add(table, p99_ms > 0 ? milliseconds_text(p99_ms, &text) : "-");
    table_add(table, !reachable ? "-" : node->health.safe_to_stop ? "yes" : "no");
}

/* Returns true if the table of nodes fits the screen. If not, it is printed in several parts that
 * each repeat the first column. The caller then makes the node's name the first column. */
static bool table_fits(const struct snapshot *snapshot)
{
    size_t zone = strlen("ZONE"), name = strlen("NODE"), state = strlen("STATE");
    struct small_text text;
    LIST_EACH (node, snapshot->nodes) {
        zone = kho_max(zone, strlen(node->zone));
        name = kho_max(name, strlen(node->name));
        state = kho_max(state, strlen(state_text(snapshot, node, &text)));
    }
    return zone + name + state <= NAMES_WIDTH;
}

/* Prints the table of nodes by zone. The zones are in the order of their first nodes in the map. */
static void print_nodes(const struct snapshot *snapshot)
{
    bool fits = table_fits(snapshot);
    struct table table = TABLE(fits ? "ZONE" : "NODE", fits ? "NODE" : "ZONE", "STATE", "VERSION",
                               ">DISK", ">MEMORY", ">COMMIT P99", "SAFE TO STOP");

    LIST_EACH (first, snapshot->nodes) {
        const char *zone = first->zone;
        if (first_in_zone(snapshot, zone) != first)
            continue;
        LIST_EACH (node, snapshot->nodes) {
            const char *name = node->name;
            const char *label = zone[0] == '\0' ? "-" : node == first ? zone : "";
            if (strcmp(node->zone, zone) != 0)
                continue;
            table_add(&table, fits ? label : name);
            table_add(&table, fits ? name : label);
            add_node_cells(&table, snapshot, node);
        }
    }

    putchar('\n');
    table_print(&table);
    table_fini(&table);
}

/* --- Background work -------------------------------------------------------------------------- */

/* Explains what keeps a rebalance from finishing. */
static void print_why(const struct snapshot *snapshot, const struct snapshot_rebalance *rebalance)
{
    struct small_text bytes;

    /* Without an authority node, etcd is the authority, and a repair needs it to finish the
     * change. */
    if (rebalance->blocked_node != NULL)
        print_wrapped(stdout, 0, 2, "blocked, first at partition %u: node %s %s",
                      rebalance->status.partition, rebalance->blocked_node->name, rebalance->why);
    else if (rebalance->idle)
        puts("not blocked, but nothing is being copied; run 'kho repair'");
    else if (rebalance->status.records_left == 0)
        printf("everything is copied; 'kho repair'%s finishes the change\n",
               snapshot->authority == NULL ? " with --etcd" : "");
    else if (rebalance->bytes_per_second == 0)
        puts("not blocked");
    else
        print_wrapped(stdout, 0, 2, "not blocked: copying %s per second",
                      human_bytes(rebalance->bytes_per_second, &bytes));

    if (snapshot->authority != NULL && snapshot->authority->status != 0)
        print_wrapped(stdout, 0, 2,
                      "the change cannot finish until node %s, the map authority, responds; if it "
                      "is permanently lost, see 'kho help cluster set-authority'",
                      snapshot->authority->name);
}

static void print_rebalance(const struct snapshot *snapshot, bool why)
{
    const struct snapshot_rebalance *rebalance = &snapshot->rebalance;
    struct small_text partitions, complete, left, records, bytes;
    if (!rebalance->measured)
        return;
    printf("\nrebalancing: %s of %s partitions are complete\nleft to copy: %s of %s records (%s)",
           human_count(rebalance->status.partitions_complete, &complete),
           human_count(rebalance->status.partitions, &partitions),
           human_count(rebalance->status.records_left, &left),
           human_count(rebalance->status.records, &records),
           human_bytes(rebalance->status.bytes_left, &bytes));
    if (rebalance->seconds_left > 0)
        printf(", about %s", human_seconds(rebalance->seconds_left + 1, &left));
    putchar('\n');
    if (why)
        print_why(snapshot, rebalance);
}

static void print_repair_job(const struct snapshot *snapshot)
{
    const struct repair_record *job = &snapshot->repair;
    struct small_text done, total, left;
    if (snapshot->has_repair && !snapshot->repair_stale && job->state == JOB_RUNNING)
        PRINT_ROW("Repair", "running; %s of %s partitions are done%s%s",
                  human_count(job->partitions_done, &done), human_count(job->partitions, &total),
                  job->seconds_left > 0 ? "; the rest takes about " : "",
                  job->seconds_left > 0 ? human_seconds((double)job->seconds_left, &left) : "");
}

/* Names the nodes whose votes make calls wait for another replica (R16.8), and what ends that. */
static void print_unconfirmed(const struct snapshot *snapshot)
{
    const char *first = NULL;
    size_t count = 0;
    LIST_EACH (node, snapshot->nodes)
        if (node->status == 0 && node->stats[STAT_unconfirmed] != 0 && count++ == 0)
            first = node->name;

    struct small_text others = {""};
    if (count > 1)
        snprintf(others.text, sizeof others.text, " and %zu more", count - 1);
    if (count > 0)
        PRINT_ROW("Restart",
                  "node %s%s %s unconfirmed, so a silent node can delay calls by 2 s; %s", first,
                  others.text, count > 1 ? "are" : "is",
                  snapshot_nodes_responding(snapshot) == snapshot->nodes.count
                      ? "the repair daemon or 'kho repair' ends that"
                      : "a repair ends that once each missing node is back or replaced");
}

static void print_rotations(const struct snapshot *snapshot)
{
    struct small_text time;
    size_t lines = 0;
    LIST_EACH (one, snapshot->protections)
        if (one->report.rotation_ms != 0)
            PRINT_ROW(lines++ > 0 ? "" : "Rotation", "%s checks all old data in %s", one->key,
                      human_seconds((double)one->report.rotation_ms / 1000, &time));
}

static void print_waivers(const struct snapshot *snapshot)
{
    size_t lines = 0;
    LIST_EACH (one, snapshot->protections)
        if (one->waived)
            PRINT_ROW(lines++ > 0 ? "" : "Waived", "%s", one->key);
}

static void print_offsite(const struct snapshot *snapshot)
{
    size_t lines = 0;
    struct small_text age;
    LIST_EACH (one, snapshot->protections) {
        uint64_t age_s = job_age_s(one->report.offsite_at_ms, snapshot->taken_at_ms);
        if (protection_has_offsite(one))
            PRINT_ROW(lines++ > 0 ? "" : "Off-site", "the copy of %s is %s old", one->report.target,
                      human_seconds((double)age_s, &age));
    }
}

static void print_backups(const struct snapshot *snapshot)
{
    const struct snapshot_copy *oldest = snapshot->backups.items;
    size_t count = snapshot->backups.count, collections = snapshot->collections.count;
    struct small_text age;
    if (count > 0)
        PRINT_ROW("Backup", "%zu of %zu collection%s; the backup of %s is %s%s old", count,
                  collections, plural(collections), oldest->collection,
                  count > 1 ? "the oldest, " : "", human_seconds((double)oldest->age_s, &age));

    const char *first = NULL;
    size_t running = 0;
    LIST_EACH (one, snapshot->protections)
        if (one->running && running++ == 0)
            first = one->subject;

    struct small_text others = {""};
    if (running > 1)
        snprintf(others.text, sizeof others.text, " and %zu more", running - 1);
    if (running > 0)
        PRINT_ROW(count > 0 ? "" : "Backup", "the first backup of %s%s is running", first,
                  others.text);
}

/* Prints the mirror with the longest lag, or all of them. */
static void print_mirrors(const struct snapshot *snapshot, bool all)
{
    size_t count = snapshot->mirrors.count;
    for (size_t i = 0; i < (all ? count : kho_min(count, 1)); i++) {
        const struct snapshot_copy *copy = &snapshot->mirrors.items[i];
        struct small_text lag, others = {""};
        if (!all && count > 1)
            snprintf(others.text, sizeof others.text, " (the slowest of %zu)", count);
        PRINT_ROW(i == 0 ? "Mirror" : "", "the %s copy of %s is %s behind%s%s",
                  copy->mirror.is_target ? "local" : "remote", copy->collection,
                  human_seconds((double)copy->age_s, &lag),
                  copy->stale            ? "; its mirror is not reporting"
                  : copy->mirror.filling ? "; all records are being copied"
                                         : "",
                  others.text);
    }
}

/* --- Quality ---------------------------------------------------------------------------------- */

static void print_correct(const struct snapshot *snapshot)
{
    uint64_t blocks = snapshot_corrupt_blocks(snapshot);
    struct small_text count, age;
    if (snapshot_nodes_responding(snapshot) == 0)
        PRINT_ROW("Correct", "not measured");
    else
        PRINT_ROW("Correct", "%s corrupt block%s; the oldest scrub was %s ago",
                  human_count(blocks, &count), plural(blocks),
                  human_seconds((double)snapshot_max(snapshot, STAT_scrub_age), &age));
}

static void print_complete(const struct snapshot *snapshot)
{
    uint64_t differing = snapshot_partitions_differing(snapshot);
    uint64_t lacking = snapshot->availability.partitions_short;
    struct small_text count;
    printf("%-*s", LABEL_WIDTH, "Complete");
    if (!snapshot->has_contents)
        printf("replicas were not compared");
    else if (differing == 0)
        printf("%sreplicas agree", lacking > 0 ? "reachable " : "");
    else
        printf("replicas differ in %s partition%s", human_count(differing, &count),
               plural(differing));
    printf("; %s partition%s short of copies\n", human_count(lacking, &count), plural(lacking));
}

static void print_clean(const struct snapshot *snapshot)
{
    uint64_t tombstones = snapshot_sum(snapshot, STAT_tombstones);
    struct small_text count, bytes;
    if (snapshot_nodes_responding(snapshot) == 0)
        PRINT_ROW("Clean", "not measured");
    else
        PRINT_ROW("Clean", "%s of dead data; %s tombstone%s awaiting purge",
                  human_bytes(snapshot_sum(snapshot, STAT_dead_bytes), &bytes),
                  human_count(tombstones, &count), plural(tombstones));
}

static void print_trash(const struct snapshot *snapshot)
{
    struct small_text count, bytes;
    if (snapshot->trash.collections > 0)
        PRINT_ROW(
            "Trash", "%s collection%s, %s; see 'kho trash ls'",
            human_count(snapshot->trash.collections, &count), plural(snapshot->trash.collections),
            snapshot->has_contents ? human_bytes(snapshot->trash.bytes, &bytes) : "not measured");
}

static void print_live(const struct probe_result *probe)
{
    const char *code = status_code_name(probe->status);
    struct small_text write, read;
    if (probe->outcome == PROBE_PASSED)
        PRINT_ROW("Live", "a test write took %s, and reading it back took %s",
                  milliseconds_text(probe->write_ms, &write),
                  milliseconds_text(probe->read_ms, &read));
    else if (probe->outcome == PROBE_FAILED)
        PRINT_ROW("Live", "a test %s failed with %s", probe->write_ms > 0 ? "read" : "write", code);
    else if (probe->status == KHO_EETCD)
        PRINT_ROW("Live", "not measured; the first probe needs --etcd to create kho.health");
    else if (probe->status == KHO_EAUTHORITYUNREACHABLE)
        PRINT_ROW("Live", "not measured; the first probe needs the map authority");
    else if (probe->status != 0)
        PRINT_ROW("Live", "not measured; the probe could not use kho.health (%s)", code);
    else
        PRINT_ROW("Live", "not measured");
}

/* --- Security --------------------------------------------------------------------------------- */

/* Prints the state of the audit logs. Without `details`, it prints only if blocks were dropped or a
 * collection is not audited. A backlog and a missing auditor have their own warnings. */
static void print_audit(const struct snapshot *snapshot, bool details)
{
    size_t auditors = snapshot->security.auditors.count, unaudited = 0;
    uint64_t dropped = snapshot_sum(snapshot, STAT_audit_dropped_blocks);
    struct small_text figure;
    char listed[96] = "no auditor is listed", lost[96] = "", exempt[64] = "";
    LIST_EACH (collection, snapshot->collections)
        unaudited += collection->unaudited;

    if (auditors > 0)
        snprintf(listed, sizeof listed, "%zu auditor%s; %s not yet collected", auditors,
                 plural(auditors),
                 human_bytes(snapshot_sum(snapshot, STAT_audit_backlog_bytes), &figure));
    if (dropped > 0)
        snprintf(lost, sizeof lost, "; %s block%s dropped", human_count(dropped, &figure),
                 plural(dropped));
    if (unaudited > 0)
        snprintf(exempt, sizeof exempt, "; %zu collection%s not audited", unaudited,
                 plural(unaudited));

    if (dropped + unaudited > 0 || details)
        PRINT_ROW("Audit", "%s%s%s", listed, lost, exempt);
}

static void print_security(const struct snapshot *snapshot, bool details)
{
    uint64_t denied = snapshot_sum(snapshot, STAT_requests_denied);
    uint64_t old = snapshot_sum(snapshot, STAT_old_key_files);
    struct small_text count;
    if (denied > 0 || details)
        PRINT_ROW("Security", "TLS, grants and encryption; %s request%s denied",
                  human_count(denied, &count), plural(denied));
    print_audit(snapshot, details);
    if (old > 0)
        PRINT_ROW("Rotation", "%s file%s with an old master key", human_count(old, &count),
                  plural(old));
}

/* Prints the pending erasures and the first legal hold. With `all`, it prints every hold. */
static void print_erasure(const struct snapshot *snapshot, bool all)
{
    uint64_t pending = snapshot_sum(snapshot, STAT_erasure_pending_bytes);
    size_t holds = snapshot->security.holds.count, lines = 0;
    struct small_text bytes, others = {""};
    if (pending > 0)
        PRINT_ROW("Erasure", "%s of segments left to recompact%s", human_bytes(pending, &bytes),
                  snapshot_sum(snapshot, STAT_erasure_overdue) > 0 ? "; overdue" : "");
    if (!all && holds > 1)
        snprintf(others.text, sizeof others.text, " and %zu more", holds - 1);
    LIST_EACH (hold, snapshot->security.holds)
        if (all || lines == 0)
            PRINT_ROW(lines++ > 0 ? "" : "Hold", "case %s on %s%s%s", hold->case_id,
                      hold->source[0] != '\0' ? hold->source : "a dropped collection",
                      hold->complete ? "" : " (incomplete)", others.text);
}

/* Prints each service that has a rate limit and that the nodes report as throttled. */
static void print_throttled(const struct snapshot_security *security)
{
    struct small_text time;
    size_t lines = 0;
    LIST_EACH (one, security->principals)
        LIST_EACH (limit, security->limits)
            if (one->who.throttled_ms > 0 && strcmp(limit->service, one->who.name) == 0)
                PRINT_ROW(lines++ > 0 ? "" : "Throttled",
                          "service %s: its limit has paused it for %s, summed over the nodes; see "
                          "'kho limit ls'",
                          one->who.name,
                          human_seconds((double)one->who.throttled_ms / 1000, &time));
}

static double quota_share(const struct snapshot_collection *collection)
{
    return (double)collection->contents.bytes / (double)collection->quota_bytes;
}

/* Prints the fullest quota, or all of them. */
static void print_quotas(const struct snapshot *snapshot, bool all)
{
    const struct snapshot_collection *fullest = NULL;
    struct small_text used, limit;
    size_t quotas = 0, lines = 0;
    LIST_EACH (one, snapshot->collections)
        if (one->quota_bytes > 0 && (quotas++ == 0 || quota_share(one) > quota_share(fullest)))
            fullest = one;
    LIST_EACH (one, snapshot->collections)
        if (all ? one->quota_bytes > 0 : one == fullest)
            PRINT_ROW(lines++ > 0 ? "" : "Quota", "%s uses %s of %s%s", one->name,
                      snapshot->has_contents ? human_bytes(one->contents.bytes, &used)
                                             : "an unknown part",
                      human_bytes(one->quota_bytes, &limit),
                      !all && quotas > 1 ? "; no other quota is fuller" : "");
}

/* Prints the number of locked collections, or each of them. */
static void print_locks(const struct snapshot *snapshot, bool all)
{
    struct small_text period;
    size_t locks = 0;
    LIST_EACH (one, snapshot->collections) {
        if (one->locked_for_s > 0 && all)
            PRINT_ROW(locks > 0 ? "" : "Locked", "%s, for %s after each write", one->name,
                      period_words(one->locked_for_s, &period));
        locks += one->locked_for_s > 0;
    }
    if (locks > 0 && !all)
        PRINT_ROW("Locked", "%zu collection%s", locks, plural(locks));
}

static void principal_table(const struct snapshot *snapshot, struct table *ret_table)
{
    struct small_text text;
    *ret_table = TABLE("PRINCIPAL", "CERTIFICATE EXPIRES", ">CONNECTIONS", ">DENIALS");
    LIST_EACH (one, snapshot->security.principals) {
        if (one->who.role == KHO_ROLE_NONE)
            table_add(ret_table, "plaintext");
        else
            table_addf(ret_table, "%s %s%s", kho_role_name(one->who.role), one->who.name,
                       one->who.is_signer ? " (signed the map)" : "");
        table_add(ret_table, one->ends_at_ms != 0 ? clock_time(one->ends_at_ms, true, &text) : "-");
        table_add(ret_table, human_count(one->who.connections, &text));
        table_add(ret_table, human_count(one->who.denials, &text));
    }
}

/* --- The whole text --------------------------------------------------------------------------- */

static void print_settings(const struct snapshot *snapshot)
{
    struct small_text partitions;
    printf("\ncluster %s  map authority %s%s\n", snapshot->cluster,
           snapshot_authority_name(snapshot), snapshot->security.enforced ? "" : "  security off");
    printf("epoch %llu  partitions %s  replicas %u  collections %zu\n",
           (unsigned long long)snapshot->epoch, human_count(snapshot->partitions, &partitions),
           snapshot->replicas, snapshot->collections.count);
}

static void print_details(const struct snapshot *snapshot)
{
    void (*const builders[])(const struct snapshot *, struct table *) = {
        node_table_states, node_table_usage, node_table_privacy, principal_table};
    for (size_t i = 0; i < sizeof builders / sizeof builders[0]; i++) {
        struct table table;
        builders[i](snapshot, &table);
        if (table.count > 0) {
            putchar('\n');
            table_print(&table);
        }
        table_fini(&table);
    }
}

void snapshot_print(const struct snapshot *snapshot, bool details)
{
    print_summary(snapshot, details);
    if (!snapshot->has_map)
        return;

    print_nodes(snapshot);
    print_rebalance(snapshot, details);
    putchar('\n');

    print_correct(snapshot);
    print_complete(snapshot);
    print_clean(snapshot);
    print_trash(snapshot);
    print_live(&snapshot->probe);

    print_repair_job(snapshot);
    print_unconfirmed(snapshot);
    print_backups(snapshot);
    print_offsite(snapshot);
    print_mirrors(snapshot, details);
    print_rotations(snapshot);
    print_waivers(snapshot);

    if (snapshot->security.enforced)
        print_security(snapshot, details);
    print_erasure(snapshot, details);
    print_throttled(&snapshot->security);
    print_quotas(snapshot, details);
    print_locks(snapshot, details);

    print_settings(snapshot);
    if (details)
        print_details(snapshot);
}
