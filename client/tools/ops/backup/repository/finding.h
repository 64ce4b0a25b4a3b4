/* finding.h: the faults that the backup job or a command has found, and no later check has cleared.
 *
 * A finding is the empty file finding.KIND.STATUS.ID.SUBJECT.open in the backup directory. STATUS
 * and ID are decimal numbers without a sign. Like an alarm (alarm.h), a finding thus needs no key,
 * usually fits on a full disk, and cannot be removed through the cluster. Unlike an alarm, it ends
 * without an admin's command.
 *
 * The functions that take an `error` return 0 or -errno. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_FINDING_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_FINDING_H

#include <stdint.h>

#include "client/tools/ops/base/error.h"
#include "client/tools/ops/copy/collection_name.h"

/* The most urgent kind comes first. */
enum backup_finding_kind {
    /* A ledger suppresses live records. The subject is the collection, and the id its data set. */
    BACKUP_FORGERY,
    /* A point cannot be read, or lacks its predecessor. The subject is the name of its file, and
     * the id its number. The finding also *covers* the later points of that chain. */
    BACKUP_DAMAGE,
    /* The regular check could not verify or prune. The subject is "check", and the id is 0. */
    BACKUP_INCOMPLETE,
    BACKUP_FINDING_KINDS
};

extern const struct backup_finding_text {
    const char *name;    /* the stable name of the kind */
    const char *meaning; /* the fault and its remedy, as a text that follows the subject */
} backup_finding_texts[BACKUP_FINDING_KINDS];

/* The kind, the id and the subject identify a finding. */
struct backup_finding {
    enum backup_finding_kind kind;
    int status; /* the error that first showed the fault */
    uint64_t id;
    char subject[COLLECTION_NAME_SIZE + sizeof ".4294967295-4294967295.incremental"];
};

struct backup_findings {
    struct backup_finding *items;
    size_t count;
};

/* Appends the directory's findings to `findings`. The caller frees the items. */
int backup_findings_list(const char *dir, struct backup_findings *findings,
                         struct ops_error *error);
/* Saves a finding durably. It may already exist. */
int backup_finding_save(const char *dir, const struct backup_finding *finding,
                        struct ops_error *error);
/* Removes a finding, if it exists. After a power cut it may be back, and is then checked again. */
int backup_finding_remove(const char *dir, const struct backup_finding *finding,
                          struct ops_error *error);

struct catalog;
struct catalog_entry;

/* Returns the finding that a point is damaged. */
struct backup_finding backup_finding_of_point(const struct catalog_entry *entry, int status);
/* Returns true if the finding is the damage of `entry`, or of an earlier point of its chain. */
bool backup_finding_covers(const struct backup_finding *finding, const struct catalog *catalog,
                           const struct catalog_entry *entry);

#endif
