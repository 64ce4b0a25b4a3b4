/* protection.h: finds the protections that have lapsed, without I/O.
 *
 * A *protection* is a promise that depends on a recurring job, such as the backup of one
 * collection. Its job reports under the protection's key in the reserved collection (reserved.h).
 * A protection that has failed or is overdue is a problem. So is one that has never been reported,
 * if the cluster shows that somebody relies on it.
 *
 * An admin can *waive* a protection. The waiver holds the protection's stamp, which changes with
 * the job's next success. A job that works again is therefore watched again. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_PROTECTION_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_PROTECTION_H

#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/health/alarm_report.h"
#include "client/tools/ops/health/job_record.h"

struct snapshot;

enum protection_kind {
    /* Each collection has one of these. */
    PROTECTION_BACKUP,
    PROTECTION_MIRROR,
    /* Each listed auditor has one of these. */
    PROTECTION_AUDIT,
    PROTECTION_VOLUMES,
    PROTECTION_ARCHIVE,
    /* The cluster has one of these. The first three are parts of the backup. */
    PROTECTION_LEDGERS,
    PROTECTION_HOLDS,
    PROTECTION_CHECK,
    PROTECTION_REPAIR,
    PROTECTION_RECEIPTS,
    PROTECTION_SCRUB, /* it has no report, because the nodes' statistics show its state */
    /* Each target has one of these, because jobs overwrite each other's reports above. */
    PROTECTION_BACKUP_TARGET,
    PROTECTION_CHECK_TARGET,
    PROTECTION_MIRROR_TARGET,
    PROTECTION_ALARM_TARGET,
    PROTECTION_DIRECTORY, /* one per watched directory of backups or receipts */
    PROTECTION_KINDS
};

struct protection {
    enum protection_kind kind;
    const char *subject; /* borrowed: the collection, auditor or slot of a report, or "" */
    char key[HEALTH_KEY_SIZE];
    bool granted; /* a service may list the collection for this purpose */
    bool mute;    /* that service may not write its reports */
    bool waived;
    bool inherited;             /* the job has reported on another collection with this name */
    bool optional;              /* it is of an unused copy, which need never be protected */
    bool promoted;              /* the mirror has found that its copy was promoted */
    bool filling;               /* the mirror is copying all records, so its lag is expected */
    bool running;               /* the collection's first backup is under way */
    struct run_record report;   /* zero if there is none */
    struct alarm_report alarms; /* those of a PROTECTION_ALARM_TARGET; the snapshot owns them */
};

/* Lists the protections of the snapshot's collections and auditors, and those of the cluster. */
void protections_list(struct snapshot *snapshot, const struct kho_map *map);
/* Takes the stored report and waiver of a protection. Both are untrusted, and may be empty. */
void protection_observe(struct snapshot *snapshot, struct protection *protection,
                        struct kho_item report, struct kho_item waiver);
/* Returns true if the protection has a report, even an inherited one, or a grant for its job. */
bool protection_in_use(const struct protection *protection);
/* Returns true if it is a watched directory that has had an off-site copy, and is not waived. */
bool protection_has_offsite(const struct protection *protection);
/* Returns true if the protection with this key is waived. */
bool protection_is_waived(const struct snapshot *snapshot, const char *key);
/* Adds a finding for each protection that has lapsed or that may be missing. `audit_blocked` says
 * that the audit logs are filling up. */
void protections_judge(struct snapshot *snapshot, bool audit_blocked);

#endif
