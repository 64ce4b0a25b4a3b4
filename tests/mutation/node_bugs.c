/* node_bugs.c: the mutations of the node that need more than a changed condition. */
#include "node/store/log/log_apply.h"
#include "node/store/store.h"

/* Enters the records of a commit into the index before they are durable. */
bool mutation_index_before_durable(struct log *log, struct commit *commit)
{
    for (uint32_t i = 0; i < commit->entry_count; i++) {
        if (commit->entries[i].copy || commit->entries[i].dead)
            continue;
        (void)log_apply_entry(log, commit, &commit->entries[i]);
        commit->entries[i].reserved = false;
    }
    return true;
}

/* Removes the entries above the fence from a batch. */
bool mutation_feed_unbounded(struct store_changes *changes, uint64_t fence)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < changes->count; i++)
        if (changes->entries[i].version.counter < fence)
            changes->entries[kept++] = changes->entries[i];
    changes->count = kept;
    return true;
}
