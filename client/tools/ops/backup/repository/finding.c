/* finding.c: see finding.h.
 *
 * Failure: a finding has no contents, so it cannot be half written. A name that this release does
 * not understand is left alone, because a later release may have written it. */
#include "client/tools/ops/backup/repository/finding.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <unistd.h>

#include <internal/base/base.h>

#include "client/tools/ops/backup/repository/catalog.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"

#define PREFIX "finding."
#define SUFFIX ".open" /* without it, the name could be that of a point */

const struct backup_finding_text backup_finding_texts[] = {
    [BACKUP_FORGERY] = {"forgery",
                        "has live records that a restore would drop; run 'kho verify --deep'"},
    [BACKUP_DAMAGE] = {"damage", "cannot be restored; 'kho backup verify' shows the cause"},
    [BACKUP_INCOMPLETE] = {"incomplete", "has not been completed; the job's log shows the cause"},
};

static char *path_of(const char *dir, const struct backup_finding *finding)
{
    KHO_ASSERT(finding->kind < BACKUP_FINDING_KINDS && finding->status < 0);
    return ops_format("%s/" PREFIX "%s.%d.%llu.%s" SUFFIX, dir,
                      backup_finding_texts[finding->kind].name, -finding->status,
                      (unsigned long long)finding->id, finding->subject);
}

/* Parses a name that has matched the pattern in backup_findings_list(). */
static bool parse_name(const char *name, struct backup_finding *ret_finding)
{
    const char *kind = name + strlen(PREFIX);
    const size_t kind_len = strcspn(kind, ".");
    char *end;
    const unsigned long status = strtoul(kind + kind_len + 1, &end, 10);
    const uint64_t id = strtoull(end + 1, &end, 10);
    const char *subject = end + 1;
    const size_t subject_len = strlen(subject) - strlen(SUFFIX);
    if (status == 0 || status > INT_MAX || subject_len >= sizeof ret_finding->subject)
        return false;

    for (enum backup_finding_kind known = 0; known < BACKUP_FINDING_KINDS; known++) {
        const char *known_name = backup_finding_texts[known].name;
        if (!kho_bytes_equal(kind, kind_len, known_name, strlen(known_name)))
            continue;

        *ret_finding = (struct backup_finding){.kind = known, .status = -(int)status, .id = id};
        memcpy(ret_finding->subject, subject, subject_len);
        return true;
    }
    return false;
}

int backup_findings_list(const char *dir, struct backup_findings *findings, struct ops_error *error)
{
    struct path_list list = {0};
    int rc = directory_list(dir, PREFIX "+([a-z]).+([0-9]).+([0-9]).+([a-z0-9._-])" SUFFIX, &list);
    if (rc != 0)
        ops_fail(error, rc, "cannot read the directory %s: %s", dir, kho_strerror(rc));

    for (size_t i = 0; rc == 0 && i < list.count; i++) {
        struct backup_finding finding;
        if (parse_name(strrchr(list.paths[i], '/') + 1, &finding))
            *ARRAY_PUSH(findings->items, findings->count) = finding;
    }

    path_list_fini(&list);
    return rc;
}

int backup_finding_save(const char *dir, const struct backup_finding *finding,
                        struct ops_error *error)
{
    char *path = path_of(dir, finding);
    int fd = directory_open_file(path, O_WRONLY | O_CREAT | O_NONBLOCK);
    int rc = fd >= 0 && close(fd) == 0 ? directory_sync(dir) : -errno;
    if (rc != 0)
        ops_fail(error, rc, "cannot create %s: %s", path, kho_strerror(rc));

    free(path);
    return rc;
}

int backup_finding_remove(const char *dir, const struct backup_finding *finding,
                          struct ops_error *error)
{
    char *path = path_of(dir, finding);
    int rc = unlink(path) == 0 || errno == ENOENT ? 0 : -errno;
    if (rc != 0)
        ops_fail(error, rc, "cannot remove %s: %s", path, kho_strerror(rc));

    free(path);
    return rc;
}

struct backup_finding backup_finding_of_point(const struct catalog_entry *entry, int status)
{
    struct backup_finding finding = {.kind = BACKUP_DAMAGE, .status = status, .id = entry->number};
    snprintf(finding.subject, sizeof finding.subject, "%s", strrchr(entry->path, '/') + 1);
    return finding;
}

bool backup_finding_covers(const struct backup_finding *finding, const struct catalog *catalog,
                           const struct catalog_entry *entry)
{
    struct catalog_entry damaged;
    if (finding->kind != BACKUP_DAMAGE || entry->number < finding->id ||
        !catalog_parse_name(finding->subject, &damaged) ||
        strcmp(damaged.collection, entry->collection) != 0)
        return false;

    /* The damaged point may have been removed, so look for a full point after its number. */
    for (size_t i = (size_t)(entry - catalog->entries) + 1; i-- > 0;) {
        const struct catalog_entry *earlier = &catalog->entries[i];
        if (earlier->number <= finding->id || strcmp(earlier->collection, entry->collection) != 0)
            break;
        if (earlier->full)
            return false;
    }
    return true;
}
