/* protection.c: see protection.h. */
#include "client/tools/ops/health/protection.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/address.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/cluster/rules.h"
#include "client/tools/ops/cluster/unused_copy.h"
#include "client/tools/ops/health/snapshot.h"

enum { MIRROR_LAG_MS = 5 * 60 * 1000, SETUP_MS = 60 * 60 * 1000, VOLUME_PERCENT = 90 };

static const struct {
    const char *key; /* the subject follows it */
    enum finding_code code;
    const char *job;
} kinds[] = {
    {HEALTH_PREFIX_BACKUP, FINDING_backup_lapsed, "backup"},
    {HEALTH_PREFIX_MIRROR, FINDING_mirror_lapsed, "mirror"},
    {HEALTH_PREFIX_AUDIT, FINDING_audit_lapsed, "audit"},
    {HEALTH_PREFIX_VOLUMES, FINDING_directory_changed, NULL},
    {HEALTH_PREFIX_ARCHIVE, FINDING_archive_lapsed, "audit"},
    {HEALTH_KEY_LEDGERS, FINDING_ledgers_lapsed, "backup"},
    {HEALTH_KEY_HOLDS, FINDING_holds_lapsed, "backup"},
    {HEALTH_KEY_CHECK, FINDING_check_lapsed, "backup"},
    {HEALTH_KEY_REPAIR_JOB, FINDING_repair_lapsed, "repair"},
    {HEALTH_KEY_RECEIPTS, FINDING_receipts_lapsed, "receipts"},
    {HEALTH_KEY_SCRUB, FINDING_scrub_overdue, NULL},
    {HEALTH_TARGET_BACKUP, FINDING_backup_lapsed, "backup"},
    {HEALTH_TARGET_CHECK, FINDING_check_lapsed, "backup"},
    {HEALTH_TARGET_MIRROR, FINDING_mirror_lapsed, "mirror"},
    {HEALTH_TARGET_ALARM, FINDING_backup_alarm, NULL},
    {HEALTH_PREFIX_DIRECTORY, FINDING_directory_changed, NULL},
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
    /* First find the services that may write reports. A job of any other service is mute. */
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

static void note_unused_copies(struct snapshot *snapshot, const struct kho_map *map)
{
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct kho_map_collection collection;
        kho_map_collection(map, i, &collection);
        if (!unused_copy_in_map(map, collection.dataset))
            continue;
        LIST_EACH (one, snapshot->protections)
            one->optional |=
                one->kind <= PROTECTION_MIRROR && strcmp(one->subject, collection.name) == 0;
    }
}

void protections_list(struct snapshot *snapshot, const struct kho_map *map)
{
    /* The kinds are ordered by what they protect; see enum protection_kind. */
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
    note_unused_copies(snapshot, map);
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

/* Returns true if a report is about another collection that had the protection's name. The
 * protection then gets an empty report instead. */
static bool discard_if_inherited(const struct snapshot *snapshot, struct protection *protection,
                                 uint64_t reported)
{
    if (protection->kind > PROTECTION_MIRROR)
        return false;

    uint64_t dataset = snapshot_collection(snapshot, protection->subject)->dataset;
    if (job_report_is_of(reported, dataset))
        return false;

    protection->report = run_record_of_new_dataset(dataset);
    return true;
}

static void observe_mirror(struct snapshot *snapshot, struct protection *protection,
                           struct snapshot_copy copy)
{
    /* A report to a mirror's target does not show that this cluster relies on mirrors. */
    if (discard_if_inherited(snapshot, protection, copy.mirror.dataset)) {
        protection->inherited = !copy.mirror.is_target;
        return;
    }

    snapshot_add_mirror(snapshot, copy);
    protection->report.started_at_ms = copy.mirror.copied_until_ms;
    protection->report.valid_ms = MIRROR_LAG_MS;
    protection->promoted = copy.mirror.promoted;
    run_record_add_flaw(&protection->report, copy.mirror.flaw, copy.mirror.updated_at_ms);

    /* A first copy excuses the lag only while the mirror is alive and keeps reporting. */
    protection->filling =
        copy.mirror.filling && !job_is_stale(copy.mirror.updated_at_ms, snapshot->taken_at_ms);
}

static void observe_run(struct snapshot *snapshot, struct protection *protection,
                        struct snapshot_copy copy, struct kho_item report)
{
    protection->inherited = discard_if_inherited(snapshot, protection, copy.backup.dataset);
    if (protection->inherited)
        return;

    protection->report = copy.backup;
    protection->running = protection->kind == PROTECTION_BACKUP && copy.backup.started_at_ms == 0 &&
                          copy.backup.failed_at_ms == 0 && copy.backup.running_at_ms != 0 &&
                          !job_is_stale(copy.backup.running_at_ms, snapshot->taken_at_ms);
    if (protection->kind == PROTECTION_BACKUP)
        snapshot_add_backup(snapshot, copy);
    if (protection->kind == PROTECTION_ALARM_TARGET) {
        free(protection->alarms.items);
        protection->alarms = run_record_decode_alarms(report.value, report.value_len);
    }
}

void protection_observe(struct snapshot *snapshot, struct protection *protection,
                        struct kho_item report, struct kho_item waiver)
{
    struct snapshot_copy copy = {.collection = protection->subject};
    if (protection->kind == PROTECTION_REPAIR) {
        if (repair_record_decode(report.value, report.value_len, &snapshot->repair))
            observe_repair(snapshot, &protection->report);
    } else if (protection->kind == PROTECTION_MIRROR) {
        if (mirror_record_decode(report.value, report.value_len, &copy.mirror))
            observe_mirror(snapshot, protection, copy);
    } else if (run_record_decode(report.value, report.value_len, &copy.backup)) {
        observe_run(snapshot, protection, copy, report);
    }

    protection->waived = run_record_is_waived(&protection->report, waiver.value, waiver.value_len);
}

bool protection_in_use(const struct protection *protection)
{
    return protection->granted || protection->inherited || protection->report.started_at_ms != 0 ||
           protection->report.failed_at_ms != 0;
}

bool protection_has_offsite(const struct protection *protection)
{
    return (protection->kind == PROTECTION_VOLUMES || protection->kind == PROTECTION_DIRECTORY) &&
           protection->report.offsite_at_ms != 0 && !protection->waived;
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

enum concern { SILENT, WARNING, LAPSE };

/* Returns how serious it is that a protection has never been reported. */
static enum concern concern_of_missing(const struct snapshot *snapshot,
                                       const struct protection *protection,
                                       const struct reliance *reliance)
{
    const struct snapshot_collection *collection =
        snapshot_collection(snapshot, protection->subject);
    bool empty = collection != NULL && snapshot->has_contents && collection->contents.records == 0;
    switch (protection->kind) {
    case PROTECTION_BACKUP:
        /* An empty collection has nothing to lose, and a running backup needs no advice. Otherwise
         * a missing backup is a lapse if the cluster relies on backups, though judge() excuses
         * unused copies. */
        if (empty || protection->running)
            return SILENT;
        return reliance->backups ? LAPSE : reliance->production ? WARNING : SILENT;
    case PROTECTION_MIRROR:
        KHO_ASSERT(collection != NULL);
        /* A mute mirror cannot report, and a mirrored copy shows that a mirror is expected. A grant
         * alone may be left from a mirror that was ended on purpose. */
        if (protection->mute || collection->state == KHO_COLLECTION_MIRRORED)
            return LAPSE;
        return protection->granted || (reliance->mirrors && !empty) ? WARNING : SILENT;
    case PROTECTION_AUDIT:
        /* Shortly after a change of the map, the admin may still be setting up the job. Its absence
         * is no lapse then, or in a local cluster, unless the logs are already filling up. */
        if (reliance->audit_blocked || reliance->settled)
            return LAPSE;
        return reliance->production ? WARNING : SILENT;
    case PROTECTION_REPAIR:
        /* A trial needs the daemon only if its records expire. Backups or expiry show that somebody
         * relies on the cluster, so the absence is a lapse once the time for the setup is over,
         * except in a local cluster. */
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

static enum remedy_code remedy_of(const struct snapshot *snapshot,
                                  const struct protection *protection)
{
    bool damaged = strcmp(protection->report.code, status_code_name(KHO_ECHECKSUM)) == 0;
    bool denied = strcmp(protection->report.code, status_code_name(KHO_EDENIED)) == 0;
    bool foreign = strcmp(protection->report.code, status_code_name(OPS_EFOREIGN)) == 0;
    bool idle_local = snapshot->local_dir != NULL && protection->report.failed_at_ms == 0;

    /* A local cluster starts no repair daemon, so without a failure there is no job to check. */
    if (protection->kind == PROTECTION_REPAIR)
        return idle_local ? REMEDY_start_local_repair : REMEDY_check_job;
    if (protection->kind == PROTECTION_BACKUP && denied)
        return REMEDY_grant_list;
    if (kinds[protection->kind].code == FINDING_backup_lapsed && foreign)
        return REMEDY_accept_new;
    if (awaits_officer(protection))
        return REMEDY_advance_receipts;
    if (protection->mute)
        return REMEDY_grant_report;
    if (protection->kind == PROTECTION_ARCHIVE && damaged)
        return REMEDY_verify_archive;

    /* A subject means that the check has found a flaw, which the job keeps as a finding. */
    if (kinds[protection->kind].code == FINDING_check_lapsed &&
        protection->report.subject[0] != '\0')
        return REMEDY_review_findings;
    return REMEDY_check_job;
}

static void judge(struct snapshot *snapshot, const struct protection *protection,
                  const struct reliance *reliance)
{
    const struct run_record *report = &protection->report;
    uint64_t age_s = job_age_s(report->started_at_ms, snapshot->taken_at_ms);
    bool overdue =
        report->started_at_ms != 0 && report->valid_ms != 0 && age_s > report->valid_ms / 1000;
    enum concern concern = protection->filling ? WARNING : LAPSE;

    /* The last of `health_targets` stands for all targets that have got no report of their own.
     * From the backup job, KHO_ERECEIPT means that a ledger seems to have a forged entry. */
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
    else if (report->failed_at_ms != 0 && strcmp(report->code, RUN_INCOMPLETE) == 0)
        state = ops_format("is incomplete");
    else if (report->failed_at_ms != 0)
        state = ops_format("has failed with %.24s", report->code);
    else if (overdue)
        state = ops_format("was last up to date %s ago", human_seconds((double)age_s, &age));
    else if (report->started_at_ms == 0 &&
             (concern = concern_of_missing(snapshot, protection, reliance)) != SILENT)
        state = ops_format("%s", protection->optional
                                     ? "is missing; a copy that is only a trial needs none"
                                     : "has never been reported");
    if (state == NULL)
        return;

    if (report->subject[0] != '\0') {
        char *general = state;
        state = ops_format("%s (%s)", general, report->subject);
        free(general);
    }

    const struct key_text collection = shell_word(protection->subject);

    /* The kinds after PROTECTION_SCRUB have one report per target, which the message names. */
    const struct fact *facts =
        FACTS({"subject", protection->subject}, {"collection", collection.text},
              {"target", protection->kind > PROTECTION_SCRUB ? report->target : NULL},
              {"state", state}, {"key", protection->key}, {"job", kinds[protection->kind].job});
    struct finding *finding = finding_add(snapshot, kinds[protection->kind].code, NULL, facts);
    if (finding->advice.code == NULL)
        finding_advise(snapshot, finding, remedy_of(snapshot, protection), facts);
    free(state);

    finding->protection = protection;

    /* The lapse of an unused copy is only a warning, unless a job has ever protected that copy.
     * Somebody may then rely on it, because admins and the clients of an insecure cluster need no
     * grant. */
    finding->lapse |= concern == LAPSE && (!protection->optional || report->started_at_ms != 0);
    finding->blocks_audit = protection->kind == PROTECTION_AUDIT && reliance->audit_blocked;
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
    struct small_text count;
    char *names = ops_copy(NULL, 0);
    LIST_EACH (one, snapshot->protections) {
        fenced += one->kind == PROTECTION_MIRROR && is_fenced(snapshot, one);
        if (!is_outdated(snapshot, one))
            continue;
        char *longer = ops_format("%s %s", names, one->subject);
        free(names);
        names = longer;
        outdated++;
    }

    if (outdated > 0)
        finding_add(
            snapshot, FINDING_site_outdated, NULL,
            FACTS({"count", human_count(outdated, &count)}, {"collections", names + strlen(" ")}));
    if (fenced > 0)
        finding_add(snapshot, FINDING_site_fenced, NULL,
                    FACTS({"count", human_count(fenced, &count)}));
    free(names);
}

static void judge_offsite(struct snapshot *snapshot, const struct protection *protection)
{
    const struct run_record *report = &protection->report;
    struct small_text text;
    /* Ages are compared, so that a time in the future does not hide a lapse. */
    uint64_t age_s = job_age_s(report->offsite_at_ms, snapshot->taken_at_ms);
    if (report->offsite_due_ms == 0 || protection->waived ||
        age_s <= job_age_s(report->offsite_at_ms, report->offsite_due_ms))
        return;
    const char *age = report->offsite_at_ms != 0 ? human_seconds((double)age_s, &text) : NULL;
    struct finding *finding =
        finding_add(snapshot, FINDING_offsite_lapsed, NULL,
                    FACTS({"target", report->target}, {"age", age}, {"key", protection->key}));
    finding->protection = protection;
}

static void judge_directory(struct snapshot *snapshot, const struct protection *protection)
{
    const struct run_record *report = &protection->report;
    struct small_text percent;
    judge_offsite(snapshot, protection);
    if (report->volume_percent >= VOLUME_PERCENT && !protection->waived) {
        struct finding *warning =
            finding_add(snapshot, FINDING_volume_filling, NULL,
                        FACTS({"target", report->target}, {"key", protection->key},
                              {"percent", human_count(report->volume_percent, &percent)}));
        warning->protection = protection;
    }

    /* A failure means that the directory has changed (directory_watch.h). The fact "archive"
     * selects the message for an audit archive. */
    if (report->failed_at_ms == 0 || protection->waived)
        return;
    const char *state = strcmp(report->code, DIRECTORY_SHRUNK) == 0
                            ? "has lost files that kho did not remove"
                            : "is not the one that was last used, or was emptied";
    struct finding *finding = finding_add(
        snapshot, kinds[protection->kind].code, NULL,
        FACTS({"archive", protection->kind == PROTECTION_VOLUMES ? report->target : NULL},
              {"target", report->target}, {"state", state}, {"key", protection->key}));
    finding->protection = protection;
}

static void add_alarm(struct snapshot *snapshot, const struct protection *protection,
                      const struct alarm_summary *alarm)
{
    const struct alarm_text *kind = &alarm_texts[alarm->kind];
    struct small_text point;
    snprintf(point.text, sizeof point.text, "%u", alarm->last_point);

    struct finding *finding =
        finding_add(snapshot, FINDING_backup_alarm, NULL,
                    FACTS({"target", protection->report.target}, {"collection", alarm->collection},
                          {"kind", kind->name}, {"meaning", kind->meaning}, {"point", point.text}));
    finding->protection = protection;
    finding->subject = SUBJECT_ALARM;
    finding->alarm = alarm;
    /* Collections are usually dropped on purpose, so that alone does not degrade the cluster. */
    finding->lapse = alarm->kind != ALARM_GONE;
}

static void judge_alarm(struct snapshot *snapshot, const struct protection *protection)
{
    const struct run_record *report = &protection->report;
    if (report->code[0] == '\0' || report->failed_at_ms == 0 || protection->waived)
        return;

    LIST_EACH (alarm, protection->alarms)
        add_alarm(snapshot, protection, alarm);
    if (!protection->alarms.incomplete)
        return;

    /* One finding stands for all alarms that the report does not name. Collections are usually
     * dropped on purpose, so ALARM_GONE is no lapse. */
    bool gone = strcmp(report->code, alarm_texts[ALARM_GONE].name) == 0;
    struct finding *finding =
        finding_add(snapshot, FINDING_backup_alarm, NULL,
                    FACTS({"target", report->target}, {"key", protection->key},
                          {"state", gone ? "a collection or a hold that is gone"
                                         : "records that the cluster has lost"}));
    finding->protection = protection;
    finding->lapse |= !gone;
}

void protections_judge(struct snapshot *snapshot, bool audit_blocked)
{
    /* How serious a missing report is depends on what the cluster as a whole relies on, so that is
     * determined first. */
    struct reliance reliance = {.audit_blocked = audit_blocked};
    unsigned in_use[PROTECTION_KINDS] = {0};
    LIST_EACH (one, snapshot->protections) {
        in_use[one->kind] += protection_in_use(one);
        reliance.backups |=
            one->kind == PROTECTION_BACKUP && !one->waived && protection_in_use(one);

        /* A mirror reports to both clusters. Until a promotion, the collection is LIVE only in its
         * source. */
        reliance.mirrors |=
            one->kind == PROTECTION_MIRROR && !one->waived &&
            (one->report.started_at_ms != 0 || one->inherited) &&
            snapshot_collection(snapshot, one->subject)->state == KHO_COLLECTION_LIVE;
    }

    /* If all collections with a backup have been renamed, only the job's target is left to show. */
    LIST_EACH (one, snapshot->protections)
        reliance.backups |= in_use[PROTECTION_BACKUP] == 0 &&
                            one->kind == PROTECTION_BACKUP_TARGET && !one->waived &&
                            protection_in_use(one);

    reliance.settled = snapshot->local_dir == NULL &&
                       snapshot->taken_at_ms > snapshot->map_changed_at_ms + SETUP_MS;

    /* The first node stands for all, because a cluster normally uses loopback for all or none. */
    reliance.production = address_scope(snapshot->nodes.items[0].address) != ADDRESS_LOOPBACK;
    LIST_EACH (collection, snapshot->collections)
        reliance.retention |= collection->expires;

    judge_failover(snapshot);
    LIST_EACH (collection, snapshot->collections)
        if (collection->quarantined && collection->state == KHO_COLLECTION_LIVE)
            finding_add(snapshot, FINDING_collection_quarantined, NULL,
                        FACTS({"collection", shell_word(collection->name).text}));

    /* The first lapse is the next step, and without repairs every collection is at risk. */
    LIST_EACH (one, snapshot->protections)
        if (one->kind == PROTECTION_REPAIR && !one->waived)
            judge(snapshot, one, &reliance);

    LIST_EACH (one, snapshot->protections) {
        /* The ledgers, the holds and the check matter only while the cluster relies on backups. */
        bool part_of_backup = one->kind >= PROTECTION_LEDGERS && one->kind <= PROTECTION_CHECK;
        /* The kinds after PROTECTION_SCRUB have one report per target. Backups, checks and mirrors
         * among them count only if there are several, because the general report covers a single
         * target. */
        bool counts = one->kind < PROTECTION_SCRUB || in_use[one->kind] > 1;

        /* These have been judged above. */
        if (one->kind == PROTECTION_REPAIR || is_fenced(snapshot, one) ||
            is_outdated(snapshot, one))
            continue;
        if (one->kind == PROTECTION_VOLUMES || one->kind == PROTECTION_DIRECTORY)
            judge_directory(snapshot, one);
        else if (one->kind == PROTECTION_ALARM_TARGET)
            judge_alarm(snapshot, one);
        else if (!one->waived && counts && (reliance.backups || !part_of_backup))
            judge(snapshot, one, &reliance);
    }
}
