/* audit_retention.c: owns the table of auditors in the audit log's state (audit_retention.h).
 * Nothing in it can fail: if the table is full, two removed auditors share an entry. */
#include "node/audit/audit_retention.h"

#include <internal/base/mutation.h>

static struct audit_auditor *auditor_find(struct audit_state *state, const char *name)
{
    for (uint32_t i = 0; i < state->auditor_count; i++)
        if (strcmp(state->auditors[i].name, name) == 0)
            return &state->auditors[i];
    return NULL;
}

static bool map_lists(const struct map_security *security, const char *name)
{
    char listed[KHO_PRINCIPAL_NAME_MAX + 1];
    for (uint32_t i = 0; i < security->auditor_count; i++) {
        map_auditor(security, i, listed);
        if (strcmp(listed, name) == 0)
            return true;
    }
    return false;
}

/* Returns an unused entry. If there is none, it merges two removed auditors into one entry that
 * keeps the blocks of both. Dropping an auditor instead would let an admin free its blocks. */
static struct audit_auditor *auditor_add(struct audit_state *state)
{
    if (state->auditor_count < AUDIT_AUDITORS_MAX)
        return &state->auditors[state->auditor_count++];

    struct audit_auditor *removed[2];
    for (uint32_t i = 0, found = 0; found < 2; i++) {
        KHO_ASSERT(i < AUDIT_AUDITORS_MAX);
        if (state->auditors[i].removed_ms != 0)
            removed[found++] = &state->auditors[i];
    }

    *removed[0] = (struct audit_auditor){
        .acknowledged = kho_min(removed[0]->acknowledged, removed[1]->acknowledged),
        .removed_ms = kho_max(removed[0]->removed_ms, removed[1]->removed_ms),
        .removed_at = kho_max(removed[0]->removed_at, removed[1]->removed_at)};
    return removed[1];
}

bool audit_retention_apply_map(struct audit_state *state, const struct map_security *security,
                               uint64_t sequence, uint64_t wall_ms)
{
    bool changed = false;

    /* A removed auditor keeps its entry, so that its unacknowledged blocks stay for a time (R13.5).
     * The time 0 would mean that it is still listed. */
    for (uint32_t i = 0; i < state->auditor_count; i++) {
        struct audit_auditor *auditor = &state->auditors[i];
        if (auditor->removed_ms == 0 && !map_lists(security, auditor->name)) {
            auditor->removed_ms = KHO_MUTATION(audit_removal_frees) ? 1 : kho_max(wall_ms, 1);
            auditor->removed_at = sequence;
            changed = true;
        }
    }

    /* An auditor that is listed again keeps what it has acknowledged. */
    for (uint32_t i = 0; i < security->auditor_count; i++) {
        struct audit_auditor listed = {0};
        map_auditor(security, i, listed.name);
        struct audit_auditor *known = auditor_find(state, listed.name);
        listed.acknowledged = known != NULL ? known->acknowledged : 0;
        changed |= known == NULL || known->removed_ms != 0;
        *(known != NULL ? known : auditor_add(state)) = listed;
    }
    return changed;
}

bool audit_retention_expire(struct audit_state *state, uint64_t wall_ms)
{
    uint32_t count = state->auditor_count;
    state->auditor_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        uint64_t removed_ms = state->auditors[i].removed_ms;
        if (removed_ms == 0 || wall_ms - kho_min(wall_ms, removed_ms) < AUDIT_REMOVAL_MS)
            state->auditors[state->auditor_count++] = state->auditors[i];
    }
    return state->auditor_count < count;
}

void audit_retention_acknowledge(struct audit_state *state, const char *name, uint64_t sequence)
{
    struct audit_auditor *auditor = auditor_find(state, name);
    if (auditor != NULL && auditor->removed_ms == 0)
        auditor->acknowledged = kho_max(auditor->acknowledged, sequence);
}

uint64_t audit_retention_acknowledged(const struct audit_state *state, const char *name)
{
    for (uint32_t i = 0; i < state->auditor_count; i++)
        if (strcmp(state->auditors[i].name, name) == 0)
            return state->auditors[i].acknowledged;
    return 0;
}

static bool any_is_listed(const struct audit_state *state)
{
    for (uint32_t i = 0; i < state->auditor_count; i++)
        if (state->auditors[i].removed_ms == 0)
            return true;
    return false;
}

static bool is_listed(const struct audit_state *state, const char *name)
{
    for (uint32_t i = 0; i < state->auditor_count; i++)
        if (strcmp(state->auditors[i].name, name) == 0)
            return state->auditors[i].removed_ms == 0;
    return false;
}

uint64_t audit_retention_held(const struct audit_state *state, const struct audit_file *file,
                              const char *only)
{
    bool any_listed = any_is_listed(state);
    bool ignores_others = only != NULL && is_listed(state, only);

    uint64_t held_from = file->next;
    for (uint32_t i = 0; i < state->auditor_count; i++) {
        const struct audit_auditor *auditor = &state->auditors[i];
        if (ignores_others && auditor->removed_ms == 0 && strcmp(auditor->name, only) != 0)
            continue;
        if (KHO_MUTATION(audit_freed_early) && auditor->acknowledged + 1 >= file->next)
            return 0;

        /* A removed auditor holds the files up to its removal, and the later ones only if no
         * auditor is listed (R13.5). */
        if (auditor->removed_ms == 0 || !any_listed || file->first <= auditor->removed_at)
            held_from = kho_min(held_from, auditor->acknowledged + 1);
    }
    return file->next - kho_max(held_from, file->first);
}

uint64_t audit_retention_backlog(const struct audit_state *state, const struct audit_file *file)
{
    uint64_t from = file->next;
    for (uint32_t i = 0; i < state->auditor_count; i++)
        if (state->auditors[i].removed_ms == 0)
            from = kho_min(from, state->auditors[i].acknowledged + 1);
    return file->next - kho_max(from, file->first);
}

uint64_t audit_retention_removed_bytes(const struct audit_state *state,
                                       const struct audit_auditor *auditor)
{
    bool any_listed = any_is_listed(state);
    uint64_t bytes = 0;
    for (const struct audit_file *f = state->files; f < state->files + state->file_count; f++)
        if (auditor->removed_ms != 0 && (!any_listed || f->first <= auditor->removed_at) &&
            f->next > auditor->acknowledged + 1)
            bytes += f->bytes;
    return bytes;
}
