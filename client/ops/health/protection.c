/* protection.c: see protection.h. */
#include "client/ops/health/protection.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/address.h>

#include "client/ops/base/escape.h"
#include "client/ops/cluster/rules.h"
#include "client/ops/health/snapshot.h"

enum { MIRROR_LAG_MS = 5 * 60 * 1000, SETUP_MS = 60 * 60 * 1000 };

static const struct {
    const char *key;  /* the subject follows it */
    const char *code; /* of its finding */
    const char *name; /* the subject follows it too */
    const char *job;
} kinds[] = {
    {HEALTH_PREFIX_BACKUP, "backup_lapsed", "The backup of ", "backup"},
    {HEALTH_PREFIX_MIRROR, "mirror_lapsed", "The mirror of ", "mirror"},
    {HEALTH_PREFIX_AUDIT, "audit_lapsed", "The audit collector of ", "audit"},
    {HEALTH_PREFIX_VOLUMES, "directory_changed", "The audit archive ", NULL},
    {HEALTH_PREFIX_ARCHIVE, "archive_lapsed", "The check of the audit archive of ", "audit"},
    {HEALTH_KEY_LEDGERS, "ledgers_lapsed", "The backup of the policy and the ledgers", "backup"},
    {HEALTH_KEY_HOLDS, "holds_lapsed", "The backup of the legal holds", "backup"},
    {HEALTH_KEY_CHECK, "check_lapsed", "The check of the backups", "backup"},
    {HEALTH_KEY_REPAIR_JOB, "repair_lapsed", "The repair daemon's work", "repair"},
    {HEALTH_KEY_RECEIPTS, "receipts_lapsed", "The completion of receipts", "receipts"},
    {HEALTH_KEY_SCRUB, NULL, NULL, NULL},
    {HEALTH_TARGET_BACKUP, "backup_lapsed", "The backup to ", "backup"},
    {HEALTH_TARGET_CHECK, "check_lapsed", "The check of the backups in ", "backup"},
    {HEALTH_TARGET_MIRROR, "mirror_lapsed", "The mirror to the cluster ", "mirror"},
    {HEALTH_PREFIX_DIRECTORY, "directory_changed", "The directory ", NULL},
};
_Static_assert(KHO_COUNT_OF(kinds) == PROTECTION_KINDS, "each kind has a row, in the enum's order");

/* --- Listing ---------------------------------------------------------------------------------- */

static void add(struct snapshot *snapshot, enum protection_kind kind, const char *subject)
{
    struct protection *protection = LIST_PUSH(snapshot->protections);
    *protection = (struct protection){.kind = kind, .subject = subject};
    health_key(kinds[kind].key, subject, protection->key);
}

/* Notes the grants that reveal a backup or a mirror, even if it cannot report. */
static void note_grants(struct snapshot *snapshot, const struct kho_map *map)
{
    LIST_OF(struct kho_grant) reporters = {0};
    struct kho_map_collection storage;
    struct kho_grant grant;
    for (uint32_t i = 0; i < rules_counts(map).grant_count; i++) {
        kho_map_grant(map, i, &grant);
        if ((grant.rights & KHO_RIGHT_WRITE) != 0 && grant.until_s > snapshot->taken_at_ms / 1000 &&
            strcmp(rules_collection_name(map, grant.collection, &storage), HEALTH_COLLECTION) == 0)
            *LIST_PUSH(reporters) = grant;
    }
    for (uint32_t i = 0; i < rules_counts(map).grant_count; i++) {
        kho_map_grant(map, i, &grant);
        bool mirrors = strcmp(grant.purpose, KHO_PURPOSE_MIRROR) == 0, reports = false;
        if ((grant.rights & KHO_RIGHT_LIST) == 0 ||
            (!mirrors && strcmp(grant.purpose, KHO_PURPOSE_BACKUP) != 0))
            continue;
        const char *collection = rules_collection_name(map, grant.collection, &storage);
        LIST_EACH (reporter, reporters)
            reports |= strcmp(reporter->service, grant.service) == 0;
        LIST_EACH (one, snapshot->protections) {
            if (one->kind != (mirrors ? PROTECTION_MIRROR : PROTECTION_BACKUP) ||
                strcmp(one->subject, collection) != 0)
                continue;
            one->granted = true;
            one->mute |= !reports;
        }
    }
    free(reporters.items);
}

void protections_list(struct snapshot *snapshot, const struct kho_map *map)
{
    for (enum protection_kind kind = PROTECTION_BACKUP; kind < PROTECTION_KINDS; kind++) {
        if (kind <= PROTECTION_MIRROR) {
            LIST_EACH (collection, snapshot->collections)
                if (collection->state != KHO_COLLECTION_FILLING)
                    add(snapshot, kind, collection->name);
        } else if (kind <= PROTECTION_ARCHIVE) {
            LIST_EACH (auditor, snapshot->security.auditors)
                add(snapshot, kind, auditor->name);
        } else if (kind <= PROTECTION_SCRUB) {
            add(snapshot, kind, "");
        } else if (kind == PROTECTION_DIRECTORY) {
            for (size_t i = 0; i < HEALTH_DIRECTORIES_MAX; i++)
                add(snapshot, kind, health_directories[i]);
        } else {
            for (size_t i = 0; i < KHO_COUNT_OF(health_targets); i++)
                add(snapshot, kind, health_targets[i]);
        }
    }
    note_grants(snapshot, map);
    snapshot->map_changed_at_ms = map->configured_ms;
    snapshot->witnessed_at_ms = map->witnessed_ms;
}

/* --- Reports and waivers ---------------------------------------------------------------------- */

static void observe_repair(struct snapshot *snapshot, struct run_record *ret_report)
{
    const struct repair_record *repair = &snapshot->repair;
    snapshot->has_repair = true;
    snapshot->repair_stale = job_is_stale(repair->updated_at_ms, snapshot->taken_at_ms);
    ret_report->started_at_ms = repair->updated_at_ms;
    ret_report->valid_ms = HEALTH_JOB_STALE_MS;
    ret_report->failed_at_ms = repair->state == JOB_FAILED ? repair->updated_at_ms : 0;
    memcpy(ret_report->code, repair->code, sizeof ret_report->code);
}

void protection_observe(struct snapshot *snapshot, struct protection *protection,
                        struct kho_item report, struct kho_item waiver)
{
    struct snapshot_copy copy = {.collection = protection->subject};
    if (protection->kind == PROTECTION_REPAIR) {
        if (repair_record_decode(report.value, report.value_len, &snapshot->repair))
            observe_repair(snapshot, &protection->report);
    } else if (protection->kind == PROTECTION_MIRROR) {
        if (mirror_record_decode(report.value, report.value_len, &copy.mirror)) {
            snapshot_add_mirror(snapshot, copy);
            protection->report.started_at_ms = copy.mirror.copied_until_ms;
            protection->report.valid_ms = MIRROR_LAG_MS;
            protection->promoted = copy.mirror.promoted;
            protection->filling = copy.mirror.filling &&
                                  !job_is_stale(copy.mirror.updated_at_ms, snapshot->taken_at_ms);
        }
    } else if (run_record_decode(report.value, report.value_len, &copy.backup)) {
        protection->report = copy.backup;
        if (protection->kind == PROTECTION_BACKUP)
            snapshot_add_backup(snapshot, copy);
    }
    protection->waived = run_record_is_waived(&protection->report, waiver.value, waiver.value_len);
}

bool protection_in_use(const struct protection *protection)
{
    return protection->granted || protection->report.started_at_ms != 0 ||
           protection->report.failed_at_ms != 0;
}

bool protection_is_waived(const struct snapshot *snapshot, const char *key)
{
    LIST_EACH (one, snapshot->protections)
        if (strcmp(one->key, key) == 0)
            return one->waived;
    return false;
}

/* --- Findings --------------------------------------------------------------------------------- */

/* What the cluster shows about the protections that it relies on. */
struct reliance {
    bool backups;       /* some collection has a backup, or a grant for one */
    bool mirrors;       /* some collection is mirrored to another cluster */
    bool settled;       /* it is not a local cluster, and its map is older than SETUP_MS */
    bool production;    /* other machines can reach it, so it is not just a trial */
    bool retention;     /* some collection relies on the repair daemon to delete its old records */
    bool audit_blocked; /* see protections_judge() */
};

enum severity { SILENT, WARNING, LAPSE };

/* Returns how serious it is that a protection has never been reported. */
static enum severity severity_of_missing(const struct snapshot *snapshot,
                                         const struct protection *protection,
                                         const struct reliance *reliance)
{
    const struct snapshot_collection *collection =
        snapshot_collection(snapshot, protection->subject);
    bool empty = collection != NULL && snapshot->has_contents && collection->contents.records == 0;
    switch (protection->kind) {
    case PROTECTION_BACKUP:
        if (empty)
            return SILENT;
        return reliance->backups ? LAPSE : reliance->production ? WARNING : SILENT;
    case PROTECTION_MIRROR:
        KHO_ASSERT(collection != NULL);
        /* A grant alone may be left from a mirror that was ended on purpose. */
        if (protection->mute || collection->state == KHO_COLLECTION_MIRRORED)
            return LAPSE;
        return protection->granted || (reliance->mirrors && !empty) ? WARNING : SILENT;
    case PROTECTION_AUDIT:
        if (reliance->audit_blocked || reliance->settled)
            return LAPSE;
        return reliance->production ? WARNING : SILENT;
    case PROTECTION_REPAIR:
        if (!reliance->production && !reliance->retention)
            return SILENT;
        return reliance->settled && (reliance->backups || reliance->retention) ? LAPSE : WARNING;
    default:
        return SILENT;
    }
}

static bool awaits_officer(const struct protection *protection)
{
    return protection->kind == PROTECTION_RECEIPTS &&
           strcmp(protection->report.code, status_code_name(KHO_EDENIED)) == 0;
}

static void advise(struct finding *finding)
{
    const struct protection *protection = finding->protection;
    const char *job = kinds[protection->kind].job;
    bool damaged = strcmp(protection->report.code, status_code_name(KHO_ECHECKSUM)) == 0;
    bool denied = strcmp(protection->report.code, status_code_name(KHO_EDENIED)) == 0;
    if (protection->kind == PROTECTION_BACKUP && denied) {
        finding_advise(finding, "grant_list",
                       "Let the backup's service list the collection. If it needs no backup, run "
                       "'kho waiver add {key}'.");
        finding_command(finding, "kho grant add SERVICE %s list --purpose %s --until 1y",
                        shell_word(protection->subject).text, job);
    } else if (awaits_officer(protection)) {
        finding_advise(finding, "advance_receipts",
                       "Ask the officer to advance the receipts. If the job's log says that access "
                       "is denied, give its grant the purpose 'receipts'.");
        finding_command(finding, "kho receipt advance DIR");
    } else if (protection->mute) {
        finding_advise(finding, "grant_report",
                       "The job's service may not report. Let it write kho.health. If the job is "
                       "retired, run 'kho waiver add {key}'.");
        finding_command(finding, "kho grant add SERVICE %s write --purpose %s --until 1y",
                        HEALTH_COLLECTION, job);
    } else if (protection->kind == PROTECTION_ARCHIVE && damaged) {
        finding_advise(finding, "verify_archive",
                       "Ask the auditor to verify the archive, and to keep it as evidence. Once "
                       "the cause is known, run 'kho waiver add {key}'.");
        finding_command(finding, "kho audit verify DIR");
    } else if (protection->kind == PROTECTION_AUDIT) {
        finding_advise(finding, "start_collector",
                       "Ask the auditor to run 'kho-agent audit'. Otherwise the nodes' logs fill "
                       "up, and removing the auditor then frees them only after 30 days.");
    } else {
        finding_advise(finding, "check_job",
                       "On the job's machine, check that it runs and what it covers, and read its "
                       "log. If you do not want this protection, run 'kho waiver add {key}'.");
        finding_command(finding, "systemctl status 'kho-agent@%s*'", job);
    }
}

static void judge(struct snapshot *snapshot, const struct protection *protection,
                  const struct reliance *reliance)
{
    const struct run_record *report = &protection->report;
    uint64_t age_s = job_age_s(report->started_at_ms, snapshot->taken_at_ms);
    bool overdue =
        report->started_at_ms != 0 && report->valid_ms != 0 && age_s > report->valid_ms / 1000;
    enum severity severity = protection->filling ? WARNING : LAPSE;
    struct small_text age;
    char *state = NULL;
    if (overdue && report->started_at_ms > snapshot->taken_at_ms)
        state = ops_format("is dated in the future; check the clocks");
    else if (report->failed_at_ms != 0 && protection->subject == health_targets[HEALTH_TARGETS_MAX])
        state = ops_format("is not watched, because %d other targets are; waive a retired one",
                           HEALTH_TARGETS_MAX);
    else if (awaits_officer(protection))
        state = ops_format("waits for an officer with the right 'erase'");
    else if (protection->kind != PROTECTION_RECEIPTS &&
             strcmp(report->code, status_code_name(KHO_ERECEIPT)) == 0)
        state = ops_format("has found live records that a restore would drop; run 'kho verify'");
    else if (report->failed_at_ms != 0 && strcmp(report->code, status_code_name(-ENOENT)) == 0)
        state = ops_format("has failed, because a directory or a file is missing");
    else if (report->failed_at_ms != 0)
        state = ops_format("has failed with %.24s", report->code);
    else if (overdue)
        state = ops_format("was last up to date %s ago", human_seconds((double)age_s, &age));
    else if (report->started_at_ms == 0 &&
             (severity = severity_of_missing(snapshot, protection, reliance)) != SILENT)
        state = ops_format("has never been reported");
    if (state == NULL)
        return;
    const char *subject =
        protection->kind > PROTECTION_SCRUB ? report->target : protection->subject;
    struct finding *finding =
        finding_warn(snapshot, kinds[protection->kind].code, NULL,
                     ops_format("%s%s %s.", kinds[protection->kind].name, subject, state));
    free(state);
    finding->protection = protection;
    finding->lapse = severity == LAPSE;
    finding->blocks_audit = protection->kind == PROTECTION_AUDIT && reliance->audit_blocked;
    advise(finding);
}

/* Returns true if the protection belongs to a collection that is fenced. */
static bool is_fenced(const struct snapshot *snapshot, const struct protection *protection)
{
    return protection->kind <= PROTECTION_MIRROR &&
           snapshot_collection(snapshot, protection->subject)->fenced;
}

/* Returns true if it is the mirror of a collection that is in service in both sites. */
static bool is_outdated(const struct snapshot *snapshot, const struct protection *protection)
{
    return protection->promoted && !is_fenced(snapshot, protection) &&
           snapshot_collection(snapshot, protection->subject)->state == KHO_COLLECTION_LIVE;
}

/* Reports the collections that a failover has left behind. No waiver hides them. */
static void judge_failover(struct snapshot *snapshot)
{
    size_t fenced = 0, outdated = 0;
    char *command = ops_format("kho cluster fence");
    LIST_EACH (one, snapshot->protections) {
        fenced += one->kind == PROTECTION_MIRROR && is_fenced(snapshot, one);
        if (!is_outdated(snapshot, one))
            continue;
        char *longer = ops_format("%s %s", command, one->subject);
        free(command);
        command = longer;
        outdated++;
    }
    if (outdated > 0) {
        struct finding *finding = finding_warn(
            snapshot, "site_outdated", NULL,
            ops_format(
                "Another site has taken over %zu collection%s, which services can still use here.",
                outdated, plural(outdated)));
        finding->lapse = finding->failover = true;
        finding_advise(
            finding, "fence_site",
            "Fence this site, because a failback discards its writes. After a drill, drop the "
            "promoted copies and restart the mirror instead, or run 'kho mirror forget'.");
        finding_command(finding, "%s", command);
    }
    if (fenced > 0) {
        struct finding *finding =
            finding_warn(snapshot, "site_fenced", NULL,
                         ops_format("%zu collection%s fenced because of a failover.", fenced,
                                    fenced == 1 ? " is" : "s are"));
        finding->lapse = finding->failover = true;
        finding_advise(finding, "fail_back",
                       "Use the other site, or follow 'Failing back' in the runbook. If no site "
                       "has taken over, run 'kho cluster unfence'.");
    }
    free(command);
}

static void judge_quarantine(struct snapshot *snapshot, const char *name)
{
    struct finding *finding = finding_warn(
        snapshot, "collection_quarantined", NULL,
        ops_format("Services cannot use %s, because a restore has distrusted its erasures.", name));
    finding->lapse = true;
    finding_advise(finding, "reopen_collection",
                   "Finish the restore, repeat the genuine erasures, and then confirm that.");
    finding_command(finding, "kho collection reopen %s", shell_word(name).text);
}

static void judge_directory(struct snapshot *snapshot, const struct protection *protection)
{
    const struct run_record *report = &protection->report;
    if (report->failed_at_ms == 0 || protection->waived)
        return;
    struct finding *finding =
        finding_warn(snapshot, kinds[protection->kind].code, NULL,
                     ops_format("%s%s %s.", kinds[protection->kind].name, report->target,
                                strcmp(report->code, DIRECTORY_SHRUNK) == 0
                                    ? "has lost files that kho did not remove"
                                    : "is not the one that was last used, or was emptied"));
    finding->protection = protection;
    finding_advise(finding, "check_directory",
                   "Mount its volume, or restore its files. To accept the directory as it is then, "
                   "run 'kho waiver add {key}'.");
}

void protections_judge(struct snapshot *snapshot, bool audit_blocked)
{
    struct reliance reliance = {.audit_blocked = audit_blocked};
    unsigned in_use[PROTECTION_KINDS] = {0};
    LIST_EACH (one, snapshot->protections) {
        in_use[one->kind] += protection_in_use(one);
        reliance.backups |=
            one->kind == PROTECTION_BACKUP && !one->waived && protection_in_use(one);
        reliance.mirrors |=
            one->kind == PROTECTION_MIRROR && !one->waived && one->report.started_at_ms != 0 &&
            snapshot_collection(snapshot, one->subject)->state == KHO_COLLECTION_LIVE;
    }
    reliance.settled = snapshot->local_dir == NULL &&
                       snapshot->taken_at_ms > snapshot->map_changed_at_ms + SETUP_MS;
    reliance.production = address_scope(snapshot->nodes.items[0].address) != ADDRESS_LOOPBACK;
    LIST_EACH (collection, snapshot->collections)
        reliance.retention |= collection->expires;
    judge_failover(snapshot);
    LIST_EACH (collection, snapshot->collections)
        if (collection->quarantined && collection->state == KHO_COLLECTION_LIVE)
            judge_quarantine(snapshot, collection->name);
    LIST_EACH (one, snapshot->protections) {
        bool part_of_backup = one->kind >= PROTECTION_LEDGERS && one->kind <= PROTECTION_CHECK;
        /* The other reports say everything about the only target of its kind. */
        bool counts = one->kind < PROTECTION_SCRUB || in_use[one->kind] > 1;
        if (is_fenced(snapshot, one) || is_outdated(snapshot, one))
            continue;
        if (one->kind == PROTECTION_VOLUMES || one->kind == PROTECTION_DIRECTORY)
            judge_directory(snapshot, one);
        else if (!one->waived && counts && (reliance.backups || !part_of_backup))
            judge(snapshot, one, &reliance);
    }
}
