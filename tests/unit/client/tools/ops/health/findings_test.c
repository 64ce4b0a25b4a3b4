/* findings_test.c: tests the conclusions that are drawn from a snapshot's measurements. */
#include <errno.h>

#include "client/tools/ops/health/downtime.h"
#include "client/tools/ops/health/finding.h"
#include "client/tools/ops/health/problems.h"
#include "tests/lib/unit.h"

enum { NOW_MS = 100 * DOWNTIME_GAP_MS };

/* Returns the measurements of a healthy cluster of the nodes a, b and c. */
static struct snapshot *healthy(void)
{
    struct snapshot *snapshot = malloc(sizeof *snapshot);
    *snapshot = (struct snapshot){.has_map = true,
                                  .taken_at_ms = NOW_MS,
                                  .has_reports = true,
                                  .zones = 3,
                                  .replicas = 3,
                                  .partitions = 16,
                                  .probe.outcome = PROBE_PASSED};
    for (char name = 'a'; name <= 'c'; name++)
        *LIST_PUSH(snapshot->nodes) = (struct snapshot_node){.name = {name},
                                                             .address = "10.0.0.2",
                                                             .port = 7700,
                                                             .role = "member",
                                                             .health.partitions = 16,
                                                             .has_metrics = true,
                                                             .metrics.version = "0.2.0"};
    snapshot->authority = snapshot_node(snapshot, "a");
    return snapshot;
}

static struct snapshot *with_stat(struct snapshot *snapshot, const char *name, enum wire_stat stat,
                                  uint64_t value)
{
    snapshot_node(snapshot, name)->stats[stat] = value;
    return snapshot;
}

static struct snapshot *fail_node(struct snapshot *snapshot, const char *name, int cause)
{
    struct snapshot_node *node = snapshot_node(snapshot, name);
    node->status = cause == KHO_EINCARNATION || cause == KHO_ECLUSTER ? cause : KHO_EUNAVAILABLE;
    node->cause = cause;
    return snapshot;
}

/* Draws the conclusions, checks them and frees the snapshot. "" stands for null. */
static void expect(struct snapshot *snapshot, const char *health, const char *code,
                   const char *command)
{
    problems_conclude(snapshot);
    const struct finding *next = snapshot->next;
    assert_string_equal(verdict_names[snapshot->verdict], health);
    assert_string_equal(next != NULL ? next->code : "", code);
    assert_string_equal(next != NULL && next->advice.command != NULL ? next->advice.command : "",
                        command);
    snapshot_destroy(snapshot);
}

/* A name that begins with '-' follows "--" in an advised command. */
static void test_name_like_an_option(void **state)
{
    (void)state;
    struct snapshot *snapshot = healthy();
    snapshot->reader.options = (char[]){" --dir trial"};
    const struct finding *finding =
        finding_add(snapshot, FINDING_collection_quarantined, NULL, FACTS({"collection", "-old"}));
    assert_string_equal(finding->advice.command, "kho collection reopen --dir trial -- -old");
    snapshot_destroy(snapshot);
}

/* A probe that fails makes the cluster unavailable, but one that did not run does not. */
static void test_probe(void **state)
{
    (void)state;
    struct snapshot *snapshot = healthy();
    snapshot->probe.outcome = PROBE_FAILED;
    expect(snapshot, "unavailable", "probe_failed", "");
    snapshot = healthy();
    snapshot->probe.outcome = PROBE_UNTESTED;
    expect(snapshot, "healthy", "", "");
}

/* A rebalance is healthy unless it is blocked, and needs a repair if nothing is being copied. */
static void test_rebalance(void **state)
{
    (void)state;
    struct snapshot *snapshot = healthy();
    snapshot->rebalance = (struct snapshot_rebalance){.measured = true, .status.records_left = 5};
    expect(snapshot, "healthy", "rebalancing", "");
    snapshot = healthy();
    snapshot->rebalance =
        (struct snapshot_rebalance){.measured = true, .status.records_left = 5, .idle = true};
    expect(snapshot, "healthy", "rebalancing", "kho repair");
    snapshot = healthy();
    snapshot->rebalance =
        (struct snapshot_rebalance){.measured = true, .blocked_node = snapshot_node(snapshot, "b")};
    expect(snapshot, "degraded", "rebalance_blocked", "kho status --details");
}

/* A remedy that changes the map is not suggested while the map authority is down. */
static void test_authority_first(void **state)
{
    (void)state;
    expect(fail_node(healthy(), "b", KHO_EINCARNATION), "degraded", "node_wiped",
           "kho node readmit b");
    expect(fail_node(fail_node(healthy(), "b", KHO_EINCARNATION), "a", -ECONNREFUSED), "degraded",
           "node_down", "");
}

/* Draws the conclusions, checks the advice and frees the snapshot. */
static void expect_advice(struct snapshot *snapshot, const char *advice, const char *command)
{
    problems_conclude(snapshot);
    const struct finding *next = snapshot->next;
    assert_string_equal(next->advice.code, advice);
    assert_string_equal(next->advice.command != NULL ? next->advice.command : "", command);
    snapshot_destroy(snapshot);
}

static struct snapshot *with_down(const char *name, int cause)
{
    return fail_node(healthy(), name, cause);
}

/* The advice for a node that is down depends on the cause, on its role and on the cluster. */
static void test_advice_for_down(void **state)
{
    (void)state;
    expect_advice(with_down("a", -ECONNREFUSED), "start_authority", "");
    expect_advice(with_down("b", -ETIMEDOUT), "restart_or_replace", "systemctl restart kho-node@b");
    struct snapshot *draining = with_down("b", -ECONNREFUSED),
                    *drained = with_down("b", -ECONNREFUSED);
    snapshot_node(draining, "b")->role = snapshot_node(drained, "b")->role = "draining";
    snapshot_node(drained, "b")->health.partitions = 0;
    expect_advice(draining, "start_or_replace", "systemctl start kho-node@b");
    expect_advice(drained, "start_or_remove", "kho node rm b");
    struct snapshot *remote = with_down("b", -ECONNREFUSED), *local = with_down("b", -ECONNREFUSED);
    remote->availability.partitions_unreadable = local->availability.partitions_unreadable = 1;
    remote->local_dir = strdup("trial"); /* but b was started by hand */
    local->local_dir = strdup("trial");
    snapshot_node(local, "b")->local = true;
    expect_advice(remote, "start_all", "");
    expect_advice(local, "start_local", "kho local start b --dir trial");
}

/* One foreign node has a wrong address. If no other node responds, the cluster was recreated. */
static void test_other_cluster(void **state)
{
    (void)state;
    expect_advice(with_down("b", KHO_ECLUSTER), "check_node", "");
    struct snapshot *snapshot = fail_node(with_down("b", KHO_ECLUSTER), "c", KHO_ECLUSTER);
    expect_advice(fail_node(snapshot, "a", KHO_EINCARNATION), "other_cluster", "");
}

/* The advice names the zone to enlarge, and what to do if a repair cannot help. */
static void test_advice_details(void **state)
{
    (void)state;
    struct snapshot *snapshot = healthy();
    strcpy(snapshot_node(snapshot, "c")->zone, "hue");
    snapshot->topology = (struct topology_warning){.code = "zones_unequal", .node.name = "c"};
    expect_advice(snapshot, "grow_zone", "kho node add NAME HOST:PORT --zone hue");
    snapshot = with_stat(healthy(), "b", STAT_damage_markers, 1);
    problems_conclude(snapshot);
    assert_string_equal(snapshot->next->advice.command, "kho repair");
    assert_non_null(strstr(snapshot->next->advice.text, "kho cluster accept-loss"));
    snapshot_destroy(snapshot);
}

static struct snapshot *with_full_disk(uint64_t used_percent)
{
    struct snapshot *snapshot = with_stat(healthy(), "b", STAT_disk_full, 1);
    with_stat(snapshot, "b", STAT_disk_percent, used_percent);
    with_stat(snapshot, "b", STAT_disk_reserve, 1 << 30);
    return with_stat(snapshot, "b", STAT_disk_free, (100 - used_percent) << 30);
}

/* Only a file system that is full itself should be enlarged. */
static void test_thin_pool(void **state)
{
    (void)state;
    expect_advice(with_full_disk(4), "disk_exhausted", "");
    expect_advice(with_full_disk(97), "disk_full", "");
    expect_advice(with_full_disk(100), "disk_full", "");
}

/* Returns nodes with these sizes in GiB, each of which has 100 GiB of records. The last one is
 * full. `zones` has a letter for each. */
static struct snapshot *with_sizes(const char *zones, const uint64_t *sizes, bool of_memory)
{
    struct snapshot *snapshot = healthy();
    for (size_t i = snapshot->nodes.count; i < strlen(zones); i++) {
        const struct snapshot_node first = snapshot->nodes.items[0];
        *LIST_PUSH(snapshot->nodes) = first;
    }
    snapshot->authority = snapshot->nodes.items;

    for (size_t i = 0; i < strlen(zones); i++) {
        struct snapshot_node *node = &snapshot->nodes.items[i];
        node->name[0] = (char)('a' + i);
        node->entry = (struct kho_map_node){.zone = {zones[i]},
                                            .shards = 1,
                                            .weight = 100,
                                            .state = KHO_STATE_UP,
                                            .machine = i + 1};
        node->stats[STAT_disk_total] = sizes[i] << 30;
        node->stats[STAT_disk_free] = node->stats[STAT_key_room] = (sizes[i] - 100) << 30;
        node->stats[STAT_segment_bytes] = node->stats[STAT_records] = UINT64_C(100) << 30;
        node->stats[of_memory ? STAT_memory_percent : STAT_disk_percent] = sizes[i] == 100 ? 99 : 0;
    }
    return snapshot;
}

/* A weight is advised only if the node is small, and if that weight would relieve it. */
static void test_small_node(void **state)
{
    (void)state;
    const uint64_t one_small[] = {400, 400, 400, 100}, two_small[] = {400, 400, 400, 100, 100};
    expect_advice(with_sizes("wxyz", one_small, false), "set_weight", "kho node set-weight d 24");
    expect_advice(with_sizes("wxyz", one_small, true), "set_weight", "kho node set-weight d 24");
    expect_advice(with_sizes("vwxyz", two_small, false), "set_weight", "kho node set-weight a 202");
    expect_advice(with_sizes("xxyz", one_small, false), "disk_low", "");
    expect_advice(with_sizes("xyz", one_small + 1, false), "disk_low", "");

    /* Other files have filled a disk of the usual size. */
    struct snapshot *snapshot = with_sizes("wxyz", one_small, false);
    expect_advice(with_stat(snapshot, "d", STAT_disk_total, UINT64_C(400) << 30), "disk_low", "");
}

/* A lead of the versions stops no write, because the other nodes follow it. */
static void test_version_lead(void **state)
{
    const uint64_t day_ms = 86400000;
    (void)state;
    expect(with_stat(healthy(), "b", STAT_version_lead_ms, day_ms), "healthy", "", "");
    struct snapshot *snapshot = with_stat(healthy(), "b", STAT_version_lead_ms, 9 * day_ms);
    expect(with_stat(snapshot, "c", STAT_version_lead_ms, 9 * day_ms), "healthy", "", "");
}

/* Warnings get a next step, but leave the cluster healthy. An overdue scrub is a lapse. */
static void test_warnings(void **state)
{
    (void)state;
    struct snapshot *snapshot = healthy(), *repaired = healthy();
    snapshot_node(snapshot, "c")->has_metrics = false;
    expect(snapshot, "healthy", "versions_mixed", "");
    expect(with_stat(healthy(), "c", STAT_scrub_age, UINT64_C(29) * 86400), "degraded",
           "scrub_overdue", "");
    snapshot = healthy();
    LIST_PUSH(snapshot->collections)->contents.partitions_differing = 2;
    expect(snapshot, "healthy", "replicas_differ", "kho repair");
    LIST_PUSH(repaired->collections)->contents.partitions_differing = 2;
    repaired->has_repair = true;
    expect(repaired, "healthy", "", "");
}

/* Returns since when b is down according to a stored observation, or 0. */
static uint64_t down_since(int age_ms, const char *down)
{
    struct snapshot *snapshot = with_down("b", -ECONNREFUSED);
    char *stored = ops_format("{\"seen_at_ms\":%d,\"down\":%s}", NOW_MS - age_ms, down);
    downtime_observe(snapshot, NULL, stored, strlen(stored));
    uint64_t since_ms = snapshot_node(snapshot, "b")->down_since_at_ms;
    free(stored);
    snapshot_destroy(snapshot);
    return since_ms;
}

/* Returns an observation in which b is down since `since_ms`, or up if that is 0. */
static struct snapshot *observation(uint64_t age_ms, uint64_t since_ms)
{
    struct snapshot *snapshot = since_ms != 0 ? with_down("b", -ECONNREFUSED) : healthy();
    snapshot->taken_at_ms -= age_ms;
    snapshot_node(snapshot, "b")->down_since_at_ms = since_ms;
    return snapshot;
}

/* Checks since when b is down, whichever of the observations is the stored one. Frees both. */
static void expect_since(struct snapshot *one, struct snapshot *other, uint64_t since_ms)
{
    for (int swap = 0; swap < 2; swap++) {
        struct snapshot *snapshot = healthy();
        fail_node(snapshot, "b", KHO_EUNAVAILABLE);
        char *stored = downtime_encode(swap ? other : one);
        downtime_observe(snapshot, swap ? one : other, stored, strlen(stored));
        free(stored);
        assert_int_equal(snapshot_node(snapshot, "b")->down_since_at_ms, since_ms);
        snapshot_destroy(snapshot);
    }
    snapshot_destroy(one);
    snapshot_destroy(other);
}

/* A node's downtime is known only if it was seen to begin, and has been observed without gaps. */
static void test_downtime(void **state)
{
    (void)state;
    assert_int_equal(down_since(1000, "{}"), NOW_MS);
    assert_int_equal(down_since(DOWNTIME_GAP_MS, "{\"b\":77}"), 77);
    assert_int_equal(down_since(DOWNTIME_GAP_MS + 1, "{\"b\":77}"), 0);
    assert_int_equal(down_since(DOWNTIME_GAP_MS + 1, "{}"), 0);
    assert_int_equal(down_since(1000, "{\"b\":0}"), 0);
    assert_int_equal(down_since(1000, "\"malformed\""), 0);
    /* Only one of two observers has seen the node return. */
    expect_since(observation(5000, 77), observation(2000, 0), NOW_MS);
    expect_since(observation(5000, 77), observation(1000, NOW_MS - 1500), NOW_MS - 1500);
    expect_since(observation(5000, 0), observation(1000, NOW_MS - 1500), NOW_MS - 1500);
}

/* Returns a healthy snapshot with a certificate that began 4 s ago. An admin's has signed the map.
 */
static struct snapshot *with_certificate(enum kho_role role, int left_ms)
{
    struct snapshot *snapshot = healthy();
    *LIST_PUSH(snapshot->security.principals) = (struct snapshot_principal){
        {.role = role, .name = "lan", .is_signer = role == KHO_ROLE_ADMIN},
        NOW_MS - 4000,
        NOW_MS + left_ms,
        false};
    return snapshot;
}

static struct snapshot *with_grant(uint64_t left_ms)
{
    struct snapshot *snapshot = healthy();
    snapshot->security.grant_ends_at_ms = NOW_MS + left_ms;
    return snapshot;
}

/* A certificate is due in the last fifth of its life, and a grant in its last 14 days. */
static void test_endings(void **state)
{
    const uint64_t notice_ms = INT64_C(14) * 86400 * 1000;
    (void)state;
    expect(with_certificate(KHO_ROLE_SERVICE, 1001), "healthy", "", "");
    expect(with_certificate(KHO_ROLE_SERVICE, 1000), "healthy", "certificate_expiring",
           "kho cert issue service lan --ca DIR --renew");
    expect(with_certificate(KHO_ROLE_SERVICE, 211), "healthy", "certificate_expiring",
           "kho cert issue service lan --ca DIR --renew");
    expect(with_certificate(KHO_ROLE_SERVICE, 210), "degraded", "certificate_expiring",
           "kho cert issue service lan --ca DIR --renew");
    expect(with_certificate(KHO_ROLE_ADMIN, 1001), "healthy", "", "");
    expect(with_certificate(KHO_ROLE_ADMIN, -1), "healthy", "signer_expiring", "kho cluster sign");
    expect(with_grant(notice_ms + 1), "healthy", "", "");
    expect(with_grant(notice_ms), "healthy", "grant_ending", "kho grant ls");
}

/* Returns a secured cluster with an auditor. Node b has an audit limit of 100 bytes, and one more
 * statistic. */
static struct snapshot *audited(enum wire_stat stat, uint64_t value)
{
    struct snapshot *snapshot = with_stat(healthy(), "b", STAT_audit_limit_bytes, 100);
    snapshot->security.enforced = true;
    strcpy(LIST_PUSH(snapshot->security.auditors)->name, "lan");
    return with_stat(snapshot, "b", stat, value);
}

/* Each limit has a warning, which the node's condition replaces once the limit is reached. */
static void test_limits(void **state)
{
    static const struct {
        enum wire_stat stat;
        uint64_t percent;
        const char *code;
    } cases[] = {{STAT_memory_percent, 80, "memory_filling"},
                 {STAT_disk_percent, 90, "disk_filling"},
                 {STAT_connections_percent, 90, "connections_filling"},
                 {STAT_files_percent, 80, "files_filling"},
                 {STAT_map_percent, 90, "map_filling"}};
    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        expect(audited(cases[i].stat, cases[i].percent - 1), "healthy", "", "");
        expect(audited(cases[i].stat, cases[i].percent), "healthy", cases[i].code, "");
    }
    expect(with_stat(audited(STAT_memory_percent, 100), "b", STAT_memory_full, 1), "degraded",
           "memory_full", "");
}

/* Returns a cluster whose node b has reached a limit. Each node has a million records of 1,000
 * bytes. `percent` of them are in one partition, whose only replica is the node `holder`. */
static struct snapshot *skewed(enum wire_stat stat, uint64_t value, uint64_t percent,
                               uint32_t holder)
{
    const uint64_t records = 1000000, bytes = 1000 * records;
    struct snapshot *snapshot = with_stat(healthy(), "b", stat, value);
    with_stat(snapshot, "b", STAT_records, records);
    with_stat(snapshot, "b", STAT_value_bytes, bytes);
    with_stat(snapshot, "b", STAT_disk_reserve, bytes / 10);

    *LIST_PUSH(snapshot->collections) = (struct snapshot_collection){
        .name = "files",
        .most_records = {records * percent / 100, records, 1, {holder}},
        .most_bytes = {bytes * percent / 100, bytes, 1, {holder}}};
    return snapshot;
}

/* A further node cannot relieve one that a single partition fills, so the status says so. */
static void test_oversized_partition(void **state)
{
    static const struct {
        enum wire_stat stat;
        uint64_t value;
        const char *usual_advice;
    } cases[] = {{STAT_disk_low, 1, "disk_low"},
                 {STAT_disk_percent, 90, "disk_low"},
                 {STAT_memory_full, 1, "memory_full"},
                 {STAT_memory_percent, 80, "memory_full"}};
    (void)state;

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        expect_advice(skewed(cases[i].stat, cases[i].value, 90, 1), "split_partition", "");
        expect_advice(skewed(cases[i].stat, cases[i].value, 20, 1), cases[i].usual_advice, "");
        expect_advice(skewed(cases[i].stat, cases[i].value, 90, 2), cases[i].usual_advice, "");
    }

    /* Other files have filled this disk, and the cause is no alarm while the node has room. */
    struct snapshot *snapshot = skewed(STAT_disk_low, 1, 90, 1);
    expect_advice(with_stat(snapshot, "b", STAT_disk_reserve, 2000000000), "disk_low", "");
    expect(skewed(STAT_disk_percent, 89, 90, 1), "healthy", "", "");

    snapshot = skewed(STAT_disk_low, 1, 90, 1);
    problems_conclude(snapshot);
    assert_int_equal(snapshot->warnings.count, 1);
    assert_non_null(strstr(snapshot->warnings.items[0].message,
                           "One partition has 90 % of the collection files, and fills node b."));
    snapshot_destroy(snapshot);
}

/* A backlog of the audit log and an overdue erasure are lapses, but a key rotation is not. */
static void test_privacy(void **state)
{
    (void)state;
    expect(audited(STAT_audit_percent, 24), "healthy", "", "");
    expect(audited(STAT_audit_percent, 25), "degraded", "audit_backlog", "kho auditor ls");
    expect(audited(STAT_erasure_pending_bytes, 1), "healthy", "", "");
    expect(audited(STAT_erasure_overdue, 1), "degraded", "erasure_overdue", "");
    expect(audited(STAT_old_key_files, 1), "healthy", "key_rotating", "");
}

/* A node that is refused for its certificate is not one to replace. */
static void test_expired_node(void **state)
{
    (void)state;
    struct snapshot *snapshot = healthy();
    fail_node(snapshot, "b", KHO_ENODEEXPIRED);
    expect(snapshot, "degraded", "node_down", "kho cert issue node b --ca DIR --renew");
    snapshot = healthy();
    fail_node(snapshot, "b", KHO_ENODENAME);
    expect(snapshot, "degraded", "node_down", "");
}

/* Returns a cluster whose collection has one protection, with a stored report and waiver. */
static struct snapshot *with_report(enum protection_kind kind, char *report, const char *waiver)
{
    struct snapshot *snapshot = healthy();
    strcpy(LIST_PUSH(snapshot->collections)->name, "people");
    struct protection *protection = LIST_PUSH(snapshot->protections);
    *protection = (struct protection){.kind = kind, .subject = "people"};
    protection_observe(snapshot, protection, reserved_item("", report), reserved_item("", waiver));
    free(report);
    return snapshot;
}

static struct snapshot *with_run(enum protection_kind kind, int age_ms, const char *waiver)
{
    const struct run_record record = {.started_at_ms = (uint64_t)(NOW_MS - age_ms),
                                      .valid_ms = 60000};
    return with_report(kind, run_record_encode(&record), waiver);
}

static struct snapshot *with_mirror(int lag_ms, int silent_ms, bool filling)
{
    const struct mirror_record record = {.filling = filling,
                                         .updated_at_ms = (uint64_t)(NOW_MS - silent_ms),
                                         .copied_until_ms = (uint64_t)(NOW_MS - lag_ms)};
    return with_report(PROTECTION_MIRROR, mirror_record_encode(&record), "");
}

static struct snapshot *with_offsite(uint64_t at_ms, uint64_t due_ms, const char *waiver)
{
    const struct run_record record = {
        .target = "vault", .offsite_at_ms = at_ms, .offsite_due_ms = due_ms};
    return with_report(PROTECTION_DIRECTORY, run_record_encode(&record), waiver);
}

/* A local cluster has no units, so no remedy names systemctl. */
static void test_local_cluster_has_no_units(void **state)
{
    (void)state;
    struct snapshot *snapshot = with_report(PROTECTION_REPAIR, NULL, "");
    snapshot->local_dir = strdup("kho-local");
    expect(snapshot, "healthy", "repair_lapsed", "");
    snapshot = with_run(PROTECTION_BACKUP, 60001, "");
    snapshot->local_dir = strdup("kho-local");
    expect(snapshot, "degraded", "backup_lapsed", "");
}

/* A report is valid for its stated time, in both directions. A waiver covers only one success. */
static void test_lapses(void **state)
{
    const char *backup = "systemctl status 'kho-agent@backup*'",
               *mirror = "systemctl status 'kho-agent@mirror*'";
    (void)state;
    expect(with_run(PROTECTION_BACKUP, 60000, ""), "healthy", "", "");
    expect(with_run(PROTECTION_BACKUP, 60001, ""), "degraded", "backup_lapsed", backup);
    expect(with_run(PROTECTION_BACKUP, -60001, ""), "degraded", "backup_lapsed", backup);
    expect(with_run(PROTECTION_BACKUP, NOW_MS - 7, "7/0"), "healthy", "", "");
    expect(with_run(PROTECTION_BACKUP, NOW_MS - 8, "7/0"), "degraded", "backup_lapsed", backup);
    expect(with_run(PROTECTION_LEDGERS, 60001, ""), "healthy", "", ""); /* backups are not in use */
    const char *offsite = "systemctl status 'kho-offsite-*'";
    expect(with_offsite(0, 0, ""), "healthy", "", "");
    expect(with_offsite(0, NOW_MS, ""), "healthy", "", "");
    expect(with_offsite(0, NOW_MS - 1000, ""), "degraded", "offsite_lapsed", offsite);
    expect(with_offsite(0, NOW_MS - 1000, "0/0"), "healthy", "", "");
    expect(with_offsite(NOW_MS - 9000, NOW_MS, ""), "healthy", "", "");
    expect(with_offsite(NOW_MS - 9000, NOW_MS - 1000, ""), "degraded", "offsite_lapsed", offsite);
    expect(with_offsite(NOW_MS + 9000, NOW_MS + 10000, ""), "degraded", "offsite_lapsed", offsite);
    expect(with_mirror(300000, 0, false), "healthy", "", "");
    expect(with_mirror(300001, 0, false), "degraded", "mirror_lapsed", mirror);
    expect(with_mirror(300001, 0, true), "healthy", "mirror_lapsed", mirror);
    expect(with_mirror(300001, 180001, true), "degraded", "mirror_lapsed", mirror);
    expect(with_report(PROTECTION_BACKUP, NULL, ""), "healthy", "backup_lapsed", backup);
    expect(with_report(PROTECTION_REPAIR, NULL, ""), "healthy", "repair_lapsed",
           "systemctl status 'kho-agent@repair*'");
    struct snapshot *snapshot = healthy();
    snapshot->repair.expiry_failures = 3;
    expect(snapshot, "degraded", "expiry_failing", "kho expire");
    snapshot = healthy();
    snapshot->repair.sweep_failures = 3;
    expect(snapshot, "healthy", "sweep_failing", "kho sweep");
    snapshot = healthy();
    snapshot->repair.expiry.begun_at_ms = snapshot->repair.sweep.begun_at_ms =
        NOW_MS + UINT64_C(8) * 86400000;
    expect(snapshot, "healthy", "expiry_slow", "");
    snapshot = healthy();
    snapshot->repair.sweep.begun_at_ms = NOW_MS + UINT64_C(31) * 86400000;
    expect(snapshot, "healthy", "sweep_slow", "");
    expect(audited(STAT_purge_overdue, 1), "healthy", "purge_overdue", "kho repair");
    snapshot = healthy();
    snapshot->restoring = true;
    expect(snapshot, "degraded", "restore_incomplete", "kho collection ls --all");
    expect(fail_node(with_run(PROTECTION_BACKUP, 60001, ""), "b", KHO_EINCARNATION), "degraded",
           "node_wiped", "kho node readmit b");
}

/* No advice blames a node for an error of this machine, or gives up data that a node may have. */
static void test_harmless_advice(void **state)
{
    (void)state;
    expect_advice(with_down("b", -EMFILE), "check_client", "");
    expect_advice(with_down("b", -ENETUNREACH), "check_client", "");
    struct snapshot *snapshot =
        with_stat(with_down("c", -ECONNREFUSED), "b", STAT_damage_markers, 1);
    snapshot->availability.partitions_unreadable = 1;
    problems_conclude(snapshot);
    assert_string_equal(snapshot->problems.items[1].advice.command, "kho repair");
    snapshot_destroy(snapshot);
}

/* The reader's options reach the text and the command. Braces in a value are no placeholders. */
static void test_reader(void **state)
{
    (void)state;
    struct snapshot *snapshot = with_down("b", KHO_EINCARNATION);
    snapshot->reader.options = (char[]){" --certs {node}"};
    problems_conclude(snapshot);
    assert_string_equal(
        snapshot->next->advice.text,
        "If node b was reinitialised, readmit it, and then run 'kho repair --certs {node}'.");
    assert_string_equal(snapshot->next->advice.command, "kho node readmit b --certs {node}");
    snapshot_destroy(snapshot);
    snapshot = with_down("b", -ECONNREFUSED);
    snapshot->reader.inventory = (char[]){"site"};
    problems_conclude(snapshot);
    assert_string_equal(snapshot->next->advice.command, "systemctl start kho-node@b");
    assert_string_equal(
        snapshot->next->last_resort.command,
        "cd site && ansible-playbook /usr/share/kho/ansible/replace-disk.yml -e node=b");
    snapshot_destroy(snapshot);
}

static struct snapshot *with_overload(enum kho_resource resource, const char *service)
{
    struct snapshot *snapshot = healthy();
    struct snapshot_overload *overload = LIST_PUSH(snapshot->overloads);
    *overload = (struct snapshot_overload){resource, .extent = {2, 300, "b"}};
    strcpy(overload->service, service);
    return snapshot;
}

/* Only an overload that other services feel degrades the cluster. Without security, no service has
 * a name or a limit. */
static void test_overloads(void **state)
{
    (void)state;
    const char *limit = "kho limit set tax --ops N", *add = "kho node add NAME HOST:PORT";
    expect(with_overload(KHO_RESOURCE_LIMIT, "tax"), "healthy", "service_throttled", limit);
    expect(with_overload(KHO_RESOURCE_DISK, "tax"), "degraded", "disk_overloaded", limit);
    expect(with_overload(KHO_RESOURCE_CPU, "tax"), "degraded", "cpu_overloaded", limit);
    expect(with_overload(KHO_RESOURCE_DISK, ""), "degraded", "disk_overloaded", add);
    expect(with_overload(KHO_RESOURCE_CPU, ""), "degraded", "cpu_overloaded", add);
    expect(with_overload(KHO_RESOURCE_LIMIT, ""), "healthy", "", "");
}

/* A silent repair daemon is more urgent than a backup that has never been reported. */
static void test_silent_repair_comes_first(void **state)
{
    (void)state;
    struct snapshot *snapshot = healthy();
    strcpy(LIST_PUSH(snapshot->collections)->name, "people");
    *LIST_PUSH(snapshot->protections) =
        (struct protection){.kind = PROTECTION_BACKUP, .subject = "people", .granted = true};
    *LIST_PUSH(snapshot->protections) = (struct protection){
        .kind = PROTECTION_REPAIR, .subject = "", .report = {.started_at_ms = 1, .valid_ms = 1000}};
    problems_conclude(snapshot);
    assert_int_equal(snapshot->problems.count, 2);
    assert_string_equal(snapshot->problems.items[0].code, "repair_lapsed");
    assert_ptr_equal(snapshot->next, &snapshot->problems.items[0]);
    snapshot_destroy(snapshot);
}

/* A count selects the singular or the plural. */
static void test_plural(void **state)
{
    (void)state;
    struct snapshot *snapshot = healthy();
    finding_add(snapshot, FINDING_site_fenced, NULL, FACTS({"count", "1"}));
    finding_add(snapshot, FINDING_site_fenced, NULL, FACTS({"count", "12"}));
    assert_string_equal(snapshot->warnings.items[0].message,
                        "1 collection is fenced because of a failover.");
    assert_string_equal(snapshot->warnings.items[1].message,
                        "12 collections are fenced because of a failover.");
    snapshot_destroy(snapshot);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_probe),           cmocka_unit_test(test_name_like_an_option),
        cmocka_unit_test(test_rebalance),       cmocka_unit_test(test_authority_first),
        cmocka_unit_test(test_warnings),        cmocka_unit_test(test_downtime),
        cmocka_unit_test(test_advice_for_down), cmocka_unit_test(test_other_cluster),
        cmocka_unit_test(test_advice_details),  cmocka_unit_test(test_thin_pool),
        cmocka_unit_test(test_endings),         cmocka_unit_test(test_expired_node),
        cmocka_unit_test(test_lapses),          cmocka_unit_test(test_local_cluster_has_no_units),
        cmocka_unit_test(test_harmless_advice), cmocka_unit_test(test_privacy),
        cmocka_unit_test(test_limits),          cmocka_unit_test(test_oversized_partition),
        cmocka_unit_test(test_version_lead),    cmocka_unit_test(test_overloads),
        cmocka_unit_test(test_small_node),      cmocka_unit_test(test_silent_repair_comes_first),
        cmocka_unit_test(test_reader),          cmocka_unit_test(test_plural),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
