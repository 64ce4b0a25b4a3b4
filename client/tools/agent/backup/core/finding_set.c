/* finding_set.c: see finding_set.h. The set is normally empty, and damage adds about one finding
 * per chain, so a sorted array is enough. The order makes a report independent of restarts.
 *
 * Failure: like the rest of the programs, it aborts if memory runs out. */
#include "client/tools/agent/backup/core/finding_set.h"

#include <stdlib.h>

#include <internal/base/base.h>

static int compare(const struct backup_finding *a, const struct backup_finding *b)
{
    if (a->kind != b->kind)
        return a->kind < b->kind ? -1 : 1;

    int order = strcmp(a->subject, b->subject);
    return order != 0 ? order : (a->id > b->id) - (a->id < b->id);
}

void finding_set_fini(struct finding_set *set)
{
    free(set->entries);
}

struct finding_entry *finding_set_find(const struct finding_set *set,
                                       const struct backup_finding *finding)
{
    for (size_t i = 0; i < set->count; i++)
        if (compare(&set->entries[i].finding, finding) == 0)
            return &set->entries[i];
    return NULL;
}

struct finding_entry *finding_set_add(struct finding_set *set, const struct backup_finding *finding)
{
    KHO_ASSERT(finding->kind < BACKUP_FINDING_KINDS && finding->status < 0);
    KHO_ASSERT(finding_set_find(set, finding) == NULL);

    struct finding_entry *entries = realloc(set->entries, (set->count + 1) * sizeof *entries);
    KHO_ASSERT(entries != NULL);
    set->entries = entries;

    size_t at = set->count++;
    for (; at > 0 && compare(&entries[at - 1].finding, finding) > 0; at--)
        entries[at] = entries[at - 1];
    entries[at] = (struct finding_entry){.finding = *finding};
    return &entries[at];
}

void finding_set_remove(struct finding_set *set, const struct backup_finding *finding)
{
    struct finding_entry *entry = finding_set_find(set, finding);
    KHO_ASSERT(entry != NULL && !entry->open);

    set->count--;
    memmove(entry, entry + 1, (size_t)(set->entries + set->count - entry) * sizeof *entry);
}

const struct backup_finding *finding_set_first_open(const struct finding_set *set)
{
    for (size_t i = 0; i < set->count; i++)
        if (set->entries[i].open)
            return &set->entries[i].finding;
    return NULL;
}

const struct backup_finding *finding_set_first_unsaved(const struct finding_set *set)
{
    for (size_t i = 0; i < set->count; i++)
        if (set->entries[i].open && !set->entries[i].saved)
            return &set->entries[i].finding;
    return NULL;
}

const struct backup_finding *finding_set_first_closed(const struct finding_set *set)
{
    for (size_t i = 0; i < set->count; i++)
        if (!set->entries[i].open)
            return &set->entries[i].finding;
    return NULL;
}

size_t finding_set_count_open(const struct finding_set *set, enum backup_finding_kind kind)
{
    size_t count = 0;
    for (size_t i = 0; i < set->count; i++)
        count += set->entries[i].open && set->entries[i].finding.kind == kind;
    return count;
}
