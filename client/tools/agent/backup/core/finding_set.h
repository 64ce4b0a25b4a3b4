/* finding_set.h: the findings that the core knows, and how far each has come.
 *
 * A finding is *open* until its subject has passed a check. It then stays in the set until the
 * cluster has been told and its file has been removed. */
#ifndef KHO_CLIENT_TOOLS_AGENT_BACKUP_CORE_FINDING_SET_H
#define KHO_CLIENT_TOOLS_AGENT_BACKUP_CORE_FINDING_SET_H

#include "client/tools/ops/backup/repository/finding.h"

struct finding_entry {
    struct backup_finding finding;
    bool open;
    bool saved; /* its file is durable */
};

/* It starts zeroed. Adding or removing a finding invalidates all pointers to entries. */
struct finding_set {
    struct finding_entry *entries; /* sorted by kind, subject and id */
    size_t count;
};

void finding_set_fini(struct finding_set *set);

/* Returns the entry of a finding, or NULL. */
struct finding_entry *finding_set_find(const struct finding_set *set,
                                       const struct backup_finding *finding);
/* Adds a finding that the set lacks. Its entry is neither open nor saved. */
struct finding_entry *finding_set_add(struct finding_set *set,
                                      const struct backup_finding *finding);
/* Removes a finding that is no longer open. */
void finding_set_remove(struct finding_set *set, const struct backup_finding *finding);

/* These return the first such finding, which is the most urgent one, or NULL. */
const struct backup_finding *finding_set_first_open(const struct finding_set *set);
const struct backup_finding *finding_set_first_unsaved(const struct finding_set *set);
const struct backup_finding *finding_set_first_closed(const struct finding_set *set);

/* Returns the number of open findings of one kind. */
size_t finding_set_count_open(const struct finding_set *set, enum backup_finding_kind kind);

#endif
