/* alarm.c: see alarm.h.
 *
 * Failure: if a point cannot be read, its time is unknown, and the alarm keeps more. */
#include "client/tools/ops/backup/repository/alarm.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/copy/remote.h"

#define SUFFIX ".keep"

static char *alarm_path(const char *dir, const struct alarm *alarm)
{
    return ops_format("%s/alarm.%s.%u.%u.%s" SUFFIX, dir, alarm_texts[alarm->kind].name,
                      alarm->first, alarm->last, alarm->collection);
}

/* Removes the directory `links` with its files, if it exists. Returns 0 or -errno. */
static int links_remove(const char *links)
{
    /* Root may run this in a directory of the job's user, so it follows no symbolic link. */
    int fd = open(links, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0)
        return errno == ENOENT ? 0 : -errno;

    DIR *listing = fdopendir(fd);
    if (listing == NULL) {
        int rc = -errno;
        close(fd);
        return rc;
    }

    /* If a file stays, rmdir() fails. */
    for (const struct dirent *file; (file = readdir(listing)) != NULL;)
        (void)unlinkat(fd, file->d_name, 0);
    closedir(listing);
    return rmdir(links) == 0 ? 0 : -errno;
}

int alarms_remove_links(const char *dir, struct ops_error *error)
{
    struct path_list found = {0};
    int rc = directory_list(dir, "alarm.*.links", &found);
    if (rc == -ENOENT)
        rc = 0;
    else if (rc != 0)
        ops_fail(error, rc, "cannot read the directory %s: %s", dir, kho_strerror(rc));
    for (size_t i = 0; i < found.count && rc == 0; i++)
        if ((rc = links_remove(found.paths[i])) != 0)
            ops_fail(error, rc,
                     "cannot remove %s, which keeps pruned backups: %s; remove it by hand",
                     found.paths[i], kho_strerror(rc));
    path_list_fini(&found);
    return rc;
}

int alarm_raise(const struct catalog *catalog, const struct alarm *alarm, struct ops_error *error)
{
    char *path = alarm_path(catalog->dir, alarm);
    int fd = directory_open_file(path, O_WRONLY | O_CREAT);
    int rc = fd >= 0 && close(fd) == 0 ? directory_sync(catalog->dir) : -errno;
    if (rc != 0)
        ops_fail(error, rc, "%s %s, but %s cannot be created: %s; nothing is pruned until it can",
                 alarm->collection, alarm_texts[alarm->kind].meaning, path, kho_strerror(rc));
    free(path);
    return rc;
}

int alarm_release(const char *dir, const struct alarm *alarm, struct ops_error *error)
{
    char *path = alarm_path(dir, alarm);
    int rc = alarms_remove_links(dir, error);
    if (rc == 0 && (rc = unlink(path) == 0 ? directory_sync(dir) : -errno) != 0)
        ops_fail(error, rc, "cannot remove %s: %s", path, kho_strerror(rc));
    free(path);
    return rc;
}

/* Parses a path that has matched the pattern of its kind. */
static struct alarm alarm_parse(const char *path, enum alarm_kind kind)
{
    struct alarm alarm = {.kind = kind};
    const char *digits = strpbrk(strrchr(path, '/'), "0123456789");
    char *at;
    alarm.first = (uint32_t)strtoul(digits, &at, 10);
    alarm.last = (uint32_t)strtoul(at + 1, &at, 10);
    snprintf(alarm.collection, sizeof alarm.collection, "%.*s",
             (int)(strlen(at + 1) - strlen(SUFFIX)), at + 1);
    return alarm;
}

int alarms_list(const char *dir, struct alarms *alarms, struct ops_error *error)
{
    int rc = 0;
    for (enum alarm_kind kind = 0; rc == 0 && kind < ALARM_KINDS; kind++) {
        struct path_list list = {0};
        char *pattern =
            ops_format("alarm.%s.+([0-9]).+([0-9]).+([a-z0-9._-])" SUFFIX, alarm_texts[kind].name);
        rc = directory_list(dir, pattern, &list);
        for (size_t i = 0; i < list.count; i++)
            *ARRAY_PUSH(alarms->items, alarms->count) = alarm_parse(list.paths[i], kind);
        path_list_fini(&list);
        free(pattern);
    }
    return rc == 0 ? 0
                   : ops_fail(error, rc, "cannot read the directory %s: %s", dir, kho_strerror(rc));
}

/* Returns when a point began, or `unknown_ms` if it cannot be read. */
static uint64_t started_ms(const struct catalog_entry *entry, uint64_t unknown_ms)
{
    struct point point;
    return catalog_header(entry, &point, NULL) == 0 ? point.started_ms : unknown_ms;
}

void alarm_mark_kept(const struct alarm *alarm, const struct catalog *catalog, bool *kept)
{
    const struct catalog_entry *entries = catalog->entries, *first = NULL, *last = NULL;

    /* Widen the alarm's points to whole chains. */
    for (const struct catalog_entry *entry = entries; entry < entries + catalog->count; entry++) {
        if (strcmp(entry->collection, alarm->collection) != 0)
            continue;
        if (entry->full && entry->number > alarm->last)
            break;
        if (first == NULL || (entry->full && entry->number <= alarm->first))
            first = entry;
        last = entry;
    }
    if (first == NULL)
        return;

    /* A restore of those chains also needs the policy and the ledgers of their time. If a time
     * cannot be read, its default keeps more points. */
    uint64_t since_ms = started_ms(first, 0), until_ms = started_ms(last, UINT64_MAX);
    for (const struct catalog_entry *entry = entries; entry < entries + catalog->count; entry++) {
        bool *keeps = &kept[entry - entries];
        *keeps |= entry >= first && entry <= last;
        /* A point of the policy, a ledger or a hold is in force until the next one of its name, so
         * the test does not apply to the latest. */
        if (!*keeps && collection_is_reserved(entry->collection) &&
            entry != catalog_find(catalog, entry->collection, 0))
            *keeps =
                started_ms(entry, 0) <= until_ms && started_ms(entry + 1, UINT64_MAX) > since_ms;
    }
}

struct alarm_report alarms_summarise(const struct alarms *alarms)
{
    struct alarm_report report = {0};
    for (size_t i = 0; i < alarms->count; i++) {
        const struct alarm *alarm = &alarms->items[i];
        alarm_report_add(&report, alarm->collection, alarm->kind, alarm->last);
    }
    return report;
}

void alarms_report(struct remote *remote, const char *dir)
{
    struct alarms alarms = {0};
    struct run_record record = run_record_of(0, 0); /* its new time ends a waiver */
    char *target = directory_name(dir);
    int rc = alarms_list(dir, &alarms, NULL);
    const struct alarm_report report = alarms_summarise(&alarms);

    /* The code is the most serious kind, and stands for the alarms that the report omits. */
    if (alarms.count > 0) {
        record.alarms = &report;
        record.failed_at_ms = record.started_at_ms;
        snprintf(record.code, sizeof record.code, "%s", alarm_texts[alarms.items[0].kind].name);
    }
    if (rc == 0)
        remote_report_target(remote, HEALTH_TARGET_ALARM, target, record);

    free(report.items);
    free(target);
    free(alarms.items);
}
