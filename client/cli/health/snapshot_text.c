/* snapshot_text.c: see snapshot_text.h. From top to bottom, the text has the verdict with its
 * reasons and the next step, the table of nodes, the progress of background work, the four lines on
 * data quality, and the cluster's settings. For five nodes it fits on a screen of 24 lines. */
#include "client/cli/health/snapshot_text.h"

#include <internal/base/base.h>

#include "client/cli/health/node_table.h"
#include "client/ops/health/collect.h"
#include "client/cli/util/member.h"

enum {
    PROBLEMS_SHOWN = 5, /* without --details */
    ZONES_SHOWN = 4,
    LABEL_WIDTH = 10,
    /* The characters that remain for a row's zone, name and state in the table of nodes. */
    NAMES_WIDTH = 26
};

/* --- The verdict ------------------------------------------------------------------------------ */

/* Keys are spread evenly over the partitions, so a share of the partitions is also a share of the
 * records. A share between the extremes is never rounded to 0 % or 100 %. */
static const char *share_text(const json_t *snapshot, const char *name, struct small_text *text)
{
    uint64_t part = member_count(json_object_get(snapshot, "availability"), name);
    uint64_t total = member_count(snapshot, "partitions");
    if (part >= total)
        return "All records";
    uint64_t percent = kho_min(kho_max((200 * part + total) / (2 * total), part > 0), 99u);
    snprintf(text->text, sizeof text->text, "%u %% of the records", (unsigned)percent);
    return text->text;
}

static const char *failing_operations(const json_t *availability)
{
    uint64_t unreadable = member_count(availability, "partitions_unreadable");
    uint64_t unwritable = member_count(availability, "partitions_unwritable");
    if (unreadable == 0 || unwritable == 0)
        return unreadable == 0 ? "written" : "read";
    uint64_t either = member_count(availability, "partitions_unavailable");
    return unreadable == either && unwritable == either ? "read or written"
                                                        : "both read and written";
}

static void print_verdict(const json_t *snapshot)
{
    static const char *const words[] = {"HEALTHY", "DEGRADED", "UNAVAILABLE"};
    static const char *const colors[] = {"1;32", "1;33", "1;31"};
    const json_t *availability = json_object_get(snapshot, "availability");
    uint64_t unavailable = member_count(availability, "partitions_unavailable");
    enum kho_verdict verdict = snapshot_verdict(snapshot);
    struct small_text share;
    if (print_colored(stdout))
        printf("\033[%sm%s\033[0m  ", colors[verdict], words[verdict]);
    else
        printf("%s  ", words[verdict]);
    if (verdict != KHO_UNAVAILABLE)
        puts("All records are readable and writable.");
    else if (availability == NULL)
        puts("The cluster cannot be reached from this machine.");
    else if (unavailable == 0)
        puts("The nodes respond, but reads or writes fail.");
    else if (unavailable == member_count(availability, "partitions_damaged") &&
             member_count(availability, "partitions_unwritable") == 0)
        printf("%s may be unreadable: no intact replica responds.\n",
               share_text(snapshot, "partitions_damaged", &share));
    else if (unavailable == member_count(snapshot, "partitions"))
        printf("No record can be %s.\n", failing_operations(availability));
    else
        printf("%s cannot be %s.\n", share_text(snapshot, "partitions_unavailable", &share),
               failing_operations(availability));
}

static void print_problems(const json_t *snapshot, bool all)
{
    const json_t *problems = json_object_get(snapshot, "problems");
    size_t count = json_array_size(problems);
    size_t shown = all || count <= PROBLEMS_SHOWN ? count : PROBLEMS_SHOWN - 1;
    for (size_t i = 0; i < shown; i++)
        print_wrapped(stdout, 0, 2, "%s", member_text(json_array_get(problems, i), "message"));
    if (shown < count)
        printf("There are %zu more problems; 'kho status --details' lists them.\n", count - shown);
}

static void print_copies(const json_t *snapshot)
{
    const json_t *availability = json_object_get(snapshot, "availability");
    unsigned fewest = (unsigned)member_count(availability, "copies_min");
    unsigned wanted = (unsigned)member_count(availability, "copies_wanted");
    struct small_text share;
    if (member_count(availability, "partitions_short") == 0)
        return;
    const char *subject = share_text(snapshot, "partitions_short", &share);
    if (wanted == member_count(snapshot, "replicas") &&
        member_count(availability, "partitions_worst") ==
            member_count(availability, "partitions_short"))
        printf("%s have %u of %u working copies.\n", subject, fewest, wanted);
    else
        printf("%s are short of copies. The worst have %u of %u.\n", subject, fewest, wanted);
}

static void print_critical_zones(const json_t *snapshot)
{
    const json_t *availability = json_object_get(snapshot, "availability");
    const json_t *zones = json_object_get(availability, "critical_zones");
    const json_t *nodes = json_object_get(snapshot, "nodes");
    size_t count = json_array_size(zones), len = 0;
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
                                json_string_value(json_array_get(zones, i)));
    bool is_zone = member_find(nodes, "zone", json_string_value(json_array_get(zones, 0))) != NULL;
    print_wrapped(stdout, 0, 2, "%s %s %s would make some records unavailable.",
                  snapshot_verdict(snapshot) == KHO_HEALTHY ? "A failure" : "One more failure",
                  is_zone ? "in zone" : "of node", list);
}

static void print_tolerance(const json_t *snapshot)
{
    const json_t *availability = json_object_get(snapshot, "availability");
    unsigned nodes = (unsigned)member_count(availability, "node_failures_tolerated");
    unsigned zones = (unsigned)member_count(availability, "zone_failures_tolerated");
    if (snapshot_verdict(snapshot) == KHO_UNAVAILABLE)
        return;
    if (nodes == 0)
        print_critical_zones(snapshot);
    else if (zones == 0)
        print_wrapped(stdout, 0, 2,
                      "The cluster tolerates the failure of any %u node%s, but losing a whole zone "
                      "can make some records unavailable.",
                      nodes, plural(nodes));
    else
        printf("The cluster tolerates the failure of any %u node%s or any %u zone%s.\n", nodes,
               plural(nodes), zones, plural(zones));
}

static void print_next(const json_t *snapshot)
{
    const json_t *next = json_object_get(snapshot, "next");
    struct small_text time;
    if (!json_is_object(next))
        return;
    print_wrapped(stdout, 0, strlen("Next: "), "Next: %s", member_text(next, "message"));
    if (!member_known(next, "command"))
        return;
    printf("      %s", member_text(next, "command"));
    /* The estimate is a shell comment, so that the whole line can be copied. */
    if (member_count(next, "seconds") >= 120)
        printf("  # about %s min", human_count(member_count(next, "seconds") / 60, &time));
    else if (member_known(next, "seconds"))
        printf("  # about %s s", human_count(member_count(next, "seconds"), &time));
    putchar('\n');
}

static void print_summary(const json_t *snapshot, bool details)
{
    const json_t *warning;
    size_t i;
    print_verdict(snapshot);
    print_problems(snapshot, details);
    print_copies(snapshot);
    print_tolerance(snapshot);
    json_array_foreach (json_object_get(snapshot, "warnings"), i, warning)
        print_wrapped(stdout, 0, 2, "Warning: %s", member_text(warning, "message"));
    print_next(snapshot);
}

/* --- The table of nodes ----------------------------------------------------------------------- */

static const char *state_text(const json_t *snapshot, const json_t *node, struct small_text *text)
{
    if (member_is(node, "state", "error") && member_is(node, "code", "EINCARNATION"))
        return "wiped";
    if (!member_is(node, "state", "unreachable"))
        return member_text(node, "state");
    if (!member_known(node, "down_since_at_ms"))
        return "down";
    unsigned long long minutes =
        (member_count(snapshot, "taken_at_ms") - member_count(node, "down_since_at_ms")) / 60000;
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

static void add_node_cells(struct table *table, const json_t *snapshot, const json_t *node)
{
    const json_t *stats = json_object_get(node, "stats");
    uint64_t disk_total = member_count(stats, "disk_total");
    double p99_ms = member_number(stats, "commit_p99_us") / 1000;
    bool reachable = member_flag(node, "reachable");
    struct small_text text;
    table_add_marked(table, state_text(snapshot, node, &text), node_mark(node));
    table_add(table, reachable ? node_version(node) : "-");
    table_add_percent(table, disk_total - kho_min(member_count(stats, "disk_free"), disk_total),
                      disk_total);
    table_add_percent(table, member_count(stats, "memory_bytes"),
                      member_count(stats, "memory_max"));
    table_add(table, p99_ms > 0 ? milliseconds_text(p99_ms, &text) : "-");
    table_add(table, !reachable ? "-" : member_flag(node, "safe_to_stop") ? "yes" : "no");
}

/* Returns true if the table fits the screen. A wider one is printed in parts that repeat the first
 * column, which must then be the node's name. */
static bool table_fits(const json_t *snapshot)
{
    size_t zone = strlen("ZONE"), name = strlen("NODE"), state = strlen("STATE"), i;
    const json_t *node;
    struct small_text text;
    json_array_foreach (json_object_get(snapshot, "nodes"), i, node) {
        zone = kho_max(zone, strlen(member_text(node, "zone")));
        name = kho_max(name, strlen(member_text(node, "name")));
        state = kho_max(state, strlen(state_text(snapshot, node, &text)));
    }
    return zone + name + state <= NAMES_WIDTH;
}

/* The zones are in the order of their first nodes in the map. */
static void print_nodes(const json_t *snapshot)
{
    const json_t *nodes = json_object_get(snapshot, "nodes"), *first, *node;
    bool fits = table_fits(snapshot);
    const char *const titles[] = {
        fits ? "ZONE" : "NODE", fits ? "NODE" : "ZONE", "STATE", "VERSION", ">DISK", ">MEMORY",
        ">COMMIT P99",          "SAFE TO STOP"};
    struct table table;
    size_t i, k;
    table_init(&table, titles, sizeof titles / sizeof titles[0]);
    json_array_foreach (nodes, i, first) {
        const char *zone = member_text(first, "zone");
        if (member_find(nodes, "zone", zone) != first)
            continue;
        json_array_foreach (nodes, k, node) {
            const char *name = member_text(node, "name");
            const char *label = zone[0] == '\0' ? "-" : node == first ? zone : "";
            if (!member_is(node, "zone", zone))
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

static void print_details(const json_t *snapshot)
{
    void (*const builders[])(const json_t *, struct table *) = {node_table_states,
                                                                node_table_usage};
    for (size_t i = 0; i < sizeof builders / sizeof builders[0]; i++) {
        struct table table;
        builders[i](json_object_get(snapshot, "nodes"), &table);
        if (table.count > 0) {
            putchar('\n');
            table_print(&table);
        }
        table_fini(&table);
    }
}

/* --- Background work -------------------------------------------------------------------------- */

static void print_why(const json_t *snapshot, const json_t *rebalancing)
{
    struct small_text bytes;
    if (member_known(rebalancing, "why"))
        print_wrapped(stdout, 0, 2, "blocked, first at partition %u: node %s %s",
                      (unsigned)member_count(rebalancing, "blocked_partition"),
                      member_text(rebalancing, "blocked_node"), member_text(rebalancing, "why"));
    else if (member_flag(rebalancing, "idle"))
        puts("not blocked, but nothing is being copied; run 'kho repair'");
    else if (member_count(rebalancing, "records_left") == 0)
        printf("everything is copied; 'kho repair'%s finishes the change\n",
               member_flag(snapshot, "in_etcd") ? " with --etcd" : "");
    else if (!member_known(rebalancing, "bytes_per_second"))
        puts("not blocked");
    else
        print_wrapped(stdout, 0, 2,
                      "not blocked: copying %s per second (copying slows to below --max-rate if "
                      "nodes respond slowly)",
                      human_bytes(member_count(rebalancing, "bytes_per_second"), &bytes));
    if (member_known(rebalancing, "authority_unreachable"))
        print_wrapped(stdout, 0, 2,
                      "the change cannot finish until node %s, the map authority, responds; if it "
                      "is permanently lost, see 'kho help cluster set-authority'",
                      member_text(rebalancing, "authority_unreachable"));
}

static void print_rebalance(const json_t *snapshot, bool why)
{
    const json_t *rebalancing = json_object_get(snapshot, "rebalancing");
    struct small_text partitions, complete, left, records, bytes;
    if (rebalancing == NULL)
        return;
    printf("\nrebalancing: %s of %s partitions are complete\nleft to copy: %s of %s records (%s)",
           human_count(member_count(rebalancing, "partitions_complete"), &complete),
           human_count(member_count(rebalancing, "partitions"), &partitions),
           human_count(member_count(rebalancing, "records_left"), &left),
           human_count(member_count(rebalancing, "records"), &records),
           human_bytes(member_count(rebalancing, "bytes_left"), &bytes));
    if (member_known(rebalancing, "seconds_left"))
        printf(", about %s", human_seconds(member_number(rebalancing, "seconds_left") + 1, &left));
    putchar('\n');
    if (why)
        print_why(snapshot, rebalancing);
}

/* Prints nothing for a daemon that is idle or has never reported. */
static void print_repair_job(const json_t *snapshot)
{
    const json_t *job = json_object_get(json_object_get(snapshot, "jobs"), "repair");
    double silent_ms = member_number(snapshot, "taken_at_ms") - member_number(job, "updated_at_ms");
    const char *code = member_text(job, "code");
    struct small_text done, total;
    struct key_text escaped;
    if (member_flag(job, "stale") && silent_ms < 0)
        printf("%-*sthe repair daemon's report is dated in the future; check the clocks\n",
               LABEL_WIDTH, "Repair");
    else if (member_flag(job, "stale"))
        printf("%-*sthe repair daemon has not reported for %s\n", LABEL_WIDTH, "Repair",
               human_seconds(silent_ms / 1000, &total));
    else if (member_is(job, "state", "running"))
        printf("%-*srunning; %s of %s partitions are done\n", LABEL_WIDTH, "Repair",
               human_count(member_count(job, "partitions_done"), &done),
               human_count(member_count(job, "partitions"), &total));
    else if (member_is(job, "state", "failed"))
        printf("%-*sthe daemon's last repair failed with %s; see its log\n", LABEL_WIDTH, "Repair",
               bytes_escape(code, strnlen(code, 24), &escaped));
}

/* Prints nothing if no collection has a backup. */
static void print_backups(const json_t *snapshot)
{
    const json_t *backups = json_object_get(json_object_get(snapshot, "jobs"), "backups");
    const json_t *oldest = json_array_get(backups, 0);
    uint64_t collections = member_count(snapshot, "collections");
    struct small_text age;
    if (oldest == NULL)
        return;
    printf("%-*s", LABEL_WIDTH, "Backup");
    print_wrapped(
        stdout, LABEL_WIDTH, LABEL_WIDTH, "%zu of %llu collection%s; the backup of %s is %s%s old",
        json_array_size(backups), (unsigned long long)collections, plural(collections),
        member_text(oldest, "collection"), json_array_size(backups) > 1 ? "the oldest, " : "",
        human_seconds(member_number(oldest, "age_seconds"), &age));
}

/* Prints the mirror with the longest lag, or all of them. */
static void print_mirrors(const json_t *snapshot, bool all)
{
    const json_t *mirrors = json_object_get(json_object_get(snapshot, "jobs"), "mirrors");
    size_t count = json_array_size(mirrors);
    for (size_t i = 0; i < (all ? count : kho_min(count, 1)); i++) {
        const json_t *mirror = json_array_get(mirrors, i);
        struct small_text lag, others = {""};
        if (!all && count > 1)
            snprintf(others.text, sizeof others.text, "; %zu more with no longer lag", count - 1);
        printf("%-*s", LABEL_WIDTH, i == 0 ? "Mirror" : "");
        print_wrapped(stdout, LABEL_WIDTH, LABEL_WIDTH, "the %s copy of %s is %s behind%s%s",
                      member_is(mirror, "role", "target") ? "local" : "remote",
                      member_text(mirror, "collection"),
                      human_seconds(member_number(mirror, "lag_seconds"), &lag),
                      member_flag(mirror, "stale")     ? "; its mirror is not reporting"
                      : member_flag(mirror, "filling") ? "; all records are being copied"
                                                       : "",
                      others.text);
    }
}

/* --- Quality ---------------------------------------------------------------------------------- */

static void print_correct(const json_t *correct)
{
    uint64_t blocks = member_count(correct, "corrupt_blocks");
    struct small_text count, age;
    printf("%-*s", LABEL_WIDTH, "Correct");
    if (!member_known(correct, "corrupt_blocks"))
        puts("not measured");
    else if (!member_known(correct, "scrub_age_seconds"))
        printf("%s corrupt block%s; no segment is full, so none has been scrubbed\n",
               human_count(blocks, &count), plural(blocks));
    else
        printf("%s corrupt block%s; the oldest scrub was %s ago\n", human_count(blocks, &count),
               plural(blocks), human_seconds(member_number(correct, "scrub_age_seconds"), &age));
}

static void print_complete(const json_t *complete)
{
    uint64_t differing = member_count(complete, "partitions_differing");
    uint64_t lacking = member_count(complete, "partitions_short");
    struct small_text count;
    printf("%-*s", LABEL_WIDTH, "Complete");
    if (!member_known(complete, "partitions_differing"))
        printf("replicas were not compared");
    else if (differing == 0)
        printf("%sreplicas agree", lacking > 0 ? "reachable " : "");
    else
        printf("replicas differ in %s partition%s", human_count(differing, &count),
               plural(differing));
    printf("; %s partition%s short of copies\n", human_count(lacking, &count), plural(lacking));
}

static void print_clean(const json_t *clean)
{
    uint64_t tombstones = member_count(clean, "tombstones");
    struct small_text count, bytes;
    printf("%-*s", LABEL_WIDTH, "Clean");
    if (!member_known(clean, "dead_bytes"))
        puts("not measured");
    else
        printf("%s of dead data; %s tombstone%s awaiting purge\n",
               human_bytes(member_count(clean, "dead_bytes"), &bytes),
               human_count(tombstones, &count), plural(tombstones));
}

static void print_live(const json_t *live)
{
    struct small_text write, read;
    printf("%-*s", LABEL_WIDTH, "Live");
    if (member_flag(live, "ok"))
        printf("a test write took %s, and reading it back took %s\n",
               milliseconds_text(member_number(live, "write_ms"), &write),
               milliseconds_text(member_number(live, "read_ms"), &read));
    else if (member_known(live, "ok"))
        printf("a test %s failed with %s\n", member_known(live, "write_ms") ? "read" : "write",
               member_text(live, "code"));
    else if (member_is(live, "code", "EETCD"))
        puts("not measured; the first probe needs --etcd to create kho.health");
    else if (member_is(live, "code", "EAUTHORITYUNREACHABLE"))
        puts("not measured; the first probe needs the map authority");
    else if (member_known(live, "code"))
        printf("not measured; the probe could not use kho.health (%s)\n",
               member_text(live, "code"));
    else
        puts("not measured");
}

static void print_quality(const json_t *snapshot)
{
    const json_t *quality = json_object_get(snapshot, "quality");
    putchar('\n');
    print_correct(json_object_get(quality, "correct"));
    print_complete(json_object_get(quality, "complete"));
    print_clean(json_object_get(quality, "clean"));
    print_live(json_object_get(quality, "live"));
}

/* --- Security --------------------------------------------------------------------------------- */

/* Prints nothing for an insecure cluster. Without `details`, it prints only denials. */
static void print_security(const json_t *security, bool details)
{
    uint64_t denied = member_count(security, "requests_denied");
    struct small_text requests;
    if (security == NULL || member_is(security, "level", "off") || (denied == 0 && !details))
        return;
    printf("%-*s", LABEL_WIDTH, "Security");
    print_wrapped(stdout, LABEL_WIDTH, LABEL_WIDTH,
                  "TLS, grants and encryption; %s request%s denied", human_count(denied, &requests),
                  plural(denied));
}

/* Prints the services that have a limit, and that the nodes remember having paused. */
static void print_throttled(const json_t *security)
{
    const json_t *one;
    size_t i, lines = 0;
    json_array_foreach (json_object_get(security, "principals"), i, one) {
        const char *name = member_text(one, "name");
        struct small_text time;
        if (member_count(one, "throttled_ms") == 0 ||
            member_find(json_object_get(security, "limits"), "service", name) == NULL)
            continue;
        printf("%-*s", LABEL_WIDTH, lines++ > 0 ? "" : "Throttled");
        print_wrapped(
            stdout, LABEL_WIDTH, LABEL_WIDTH,
            "service %s: its limit has paused it for %s, summed over the nodes; see 'kho limit'",
            name, human_seconds(member_number(one, "throttled_ms") / 1000, &time));
    }
}

/* Prints the fullest quota, or all of them. */
static void print_quotas(const json_t *quotas, bool all)
{
    const json_t *quota, *fullest = NULL;
    double highest = -1;
    size_t i;
    json_array_foreach (quotas, i, quota) {
        double share = member_number(quota, "used_bytes") / member_number(quota, "quota_bytes");
        if (share > highest) {
            highest = share;
            fullest = quota;
        }
    }
    json_array_foreach (quotas, i, quota) {
        struct small_text used, limit;
        if (!all && quota != fullest)
            continue;
        printf("%-*s", LABEL_WIDTH, all && i > 0 ? "" : "Quota");
        print_wrapped(stdout, LABEL_WIDTH, LABEL_WIDTH, "%s uses %s of %s%s",
                      member_text(quota, "collection"),
                      member_known(quota, "used_bytes")
                          ? human_bytes(member_count(quota, "used_bytes"), &used)
                          : "an unknown part",
                      human_bytes(member_count(quota, "quota_bytes"), &limit),
                      !all && json_array_size(quotas) > 1 ? "; no other quota is fuller" : "");
    }
}

/* Prints nothing for an insecure cluster. Without `details`, it prints only if entries are missing,
 * because a backlog and the lack of an auditor have their own warnings. */
static void print_audit(const json_t *audit, bool details)
{
    size_t auditors = json_array_size(json_object_get(audit, "auditors"));
    size_t unaudited = json_array_size(json_object_get(audit, "unaudited"));
    uint64_t dropped = member_count(audit, "dropped_blocks");
    struct small_text figure;
    char listed[96] = "no auditor is listed", lost[96] = "", exempt[64] = "";
    if (!json_is_object(audit) || (dropped + unaudited == 0 && !details))
        return;
    if (auditors > 0)
        snprintf(listed, sizeof listed, "%zu auditor%s; %s not yet collected", auditors,
                 plural(auditors), human_bytes(member_count(audit, "backlog_bytes"), &figure));
    if (dropped > 0)
        snprintf(lost, sizeof lost, "; %s block%s dropped", human_count(dropped, &figure),
                 plural(dropped));
    if (unaudited > 0)
        snprintf(exempt, sizeof exempt, "; %zu collection%s not audited", unaudited,
                 plural(unaudited));
    printf("%-*s", LABEL_WIDTH, "Audit");
    print_wrapped(stdout, LABEL_WIDTH, LABEL_WIDTH, "%s%s%s", listed, lost, exempt);
}

/* Prints nothing unless a master key is being rotated. */
static void print_rotation(const json_t *encryption)
{
    uint64_t old = member_count(encryption, "old_key_files");
    struct small_text count;
    if (old > 0)
        printf("%-*s%s file%s with an old master key\n", LABEL_WIDTH, "Rotation",
               human_count(old, &count), plural(old));
}

/* Prints the pending erasures, and the first legal hold or all of them. */
static void print_erasure(const json_t *erasure, bool all)
{
    const json_t *holds = json_object_get(erasure, "holds");
    size_t count = json_array_size(holds);
    struct small_text bytes, others = {""};
    if (member_count(erasure, "pending_bytes") > 0)
        printf("%-*s%s of segments left to rewrite%s\n", LABEL_WIDTH, "Erasure",
               human_bytes(member_count(erasure, "pending_bytes"), &bytes),
               member_count(erasure, "overdue_shards") > 0 ? "; overdue" : "");
    if (!all && count > 1)
        snprintf(others.text, sizeof others.text, " and %zu more", count - 1);
    for (size_t i = 0; i < (all ? count : kho_min(count, 1)); i++) {
        printf("%-*s", LABEL_WIDTH, i == 0 ? "Hold" : "");
        print_wrapped(stdout, LABEL_WIDTH, LABEL_WIDTH, "legal hold on %s%s",
                      member_text(json_array_get(holds, i), "collection"), others.text);
    }
}

static void add_privacy_cells(struct table *table, const json_t *node)
{
    const json_t *stats = json_object_get(node, "stats");
    struct small_text text;
    table_add(table, member_text(node, "name"));
    table_add(table, member_known(node, "key_id") ? member_text(node, "key_id") : "-");
    table_add(table, human_count(member_count(stats, "old_key_files"), &text));
    table_add(table, human_bytes(member_count(stats, "audit_bytes"), &text));
    table_add(table, human_bytes(member_count(stats, "audit_backlog_bytes"), &text));
    table_add(table, human_bytes(member_count(stats, "erasure_pending_bytes"), &text));
}

/* Prints nothing for an insecure cluster. */
static void print_privacy_table(const json_t *snapshot, const json_t *security)
{
    static const char *const titles[] = {"NODE",       "MASTER KEY", ">OLD KEY",
                                         ">AUDIT LOG", ">BACKLOG",   ">TO REWRITE"};
    const json_t *node;
    struct table table;
    size_t i;
    if (!member_known(security, "audit"))
        return;
    table_init(&table, titles, sizeof titles / sizeof titles[0]);
    json_array_foreach (json_object_get(snapshot, "nodes"), i, node)
        if (member_flag(node, "reachable"))
            add_privacy_cells(&table, node);
    if (table.count > 0) {
        putchar('\n');
        table_print(&table);
    }
    table_fini(&table);
}

static void print_principals(const json_t *principals)
{
    static const char *const titles[] = {"PRINCIPAL", "CERTIFICATE EXPIRES", ">CONNECTIONS",
                                         ">DENIALS"};
    const json_t *one;
    struct small_text text;
    struct table table;
    size_t i;
    if (json_array_size(principals) == 0)
        return;
    table_init(&table, titles, sizeof titles / sizeof titles[0]);
    json_array_foreach (principals, i, one) {
        if (member_is(one, "role", "none"))
            table_add(&table, "plaintext");
        else
            table_addf(&table, "%s %s%s", member_text(one, "role"), member_text(one, "name"),
                       member_flag(one, "is_signer") ? " (signed the map)" : "");
        table_add(&table, member_known(one, "ends_at_ms")
                              ? clock_time(member_count(one, "ends_at_ms"), true, &text)
                              : "-");
        table_add(&table, human_count(member_count(one, "connections"), &text));
        table_add(&table, human_count(member_count(one, "denials"), &text));
    }
    putchar('\n');
    table_print(&table);
    table_fini(&table);
}

/* --- The whole text --------------------------------------------------------------------------- */

static void print_settings(const json_t *snapshot)
{
    struct small_text partitions;
    printf("\ncluster %s  map authority %s%s\n", member_text(snapshot, "cluster"),
           member_text(snapshot, "authority"),
           member_is(json_object_get(snapshot, "security"), "level", "off") ? "  security off"
                                                                            : "");
    printf("epoch %llu  partitions %s  replicas %u  collections %u\n",
           (unsigned long long)member_count(snapshot, "epoch"),
           human_count(member_count(snapshot, "partitions"), &partitions),
           (unsigned)member_count(snapshot, "replicas"),
           (unsigned)member_count(snapshot, "collections"));
}

void snapshot_print(const json_t *snapshot, bool details, bool why)
{
    const json_t *security = json_object_get(snapshot, "security");
    print_summary(snapshot, details);
    if (!member_known(snapshot, "cluster"))
        return;
    print_nodes(snapshot);
    print_rebalance(snapshot, why);
    print_quality(snapshot);
    print_repair_job(snapshot);
    print_backups(snapshot);
    print_mirrors(snapshot, details);
    print_security(security, details);
    print_audit(json_object_get(security, "audit"), details);
    print_rotation(json_object_get(security, "encryption"));
    print_erasure(json_object_get(security, "erasure"), details);
    print_throttled(security);
    print_quotas(json_object_get(security, "quotas"), details);
    print_settings(snapshot);
    if (details) {
        print_details(snapshot);
        print_privacy_table(snapshot, security);
        print_principals(json_object_get(security, "principals"));
    }
}
