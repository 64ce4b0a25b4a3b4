/* directory_watch.c: see directory_watch.h. It reads the report before it counts the files. Another
 * process may therefore add files and report them at any time, without causing a false warning. */
#include "client/tools/ops/health/directory_watch.h"

#include <errno.h>
#include <sys/statvfs.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/tally.h"
#include "client/tools/ops/cluster/reserved.h"

enum { READ_DEADLINE_MS = 3000 }; /* the caller's own work is waiting */

struct reports {
    struct waited_status waited;
    size_t count;
    struct report {
        char key[HEALTH_KEY_SIZE], waiver_key[HEALTH_KEY_SIZE];
        struct run_record record;
        bool waived;
    } items[HEALTH_DIRECTORIES_MAX];
};

static void read_cb(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    struct reports *reports = arg;
    int status = 0;
    for (size_t i = 0; i < count; i++) {
        struct report *report = &reports->items[i / 2];
        const struct kho_result *result = &results[i];
        if (result->status != 0)
            status = result->status == KHO_ENOTFOUND ? status : result->status;
        else if (i % 2 == 1)
            report->waived =
                run_record_is_waived(&report->record, result->value, result->value_len);
        else if (!run_record_decode(result->value, result->value_len, &report->record))
            report->record = (struct run_record){.point = 0};
    }
    waited_status_cb(client, status, &reports->waited);
}

static int reports_read(struct connection *connection, const char *auditor, struct reports *reports)
{
    struct kho_item items[2 * HEALTH_DIRECTORIES_MAX];
    *reports = (struct reports){.count = auditor != NULL ? 1 : HEALTH_DIRECTORIES_MAX};
    for (size_t i = 0; i < reports->count; i++) {
        struct report *report = &reports->items[i];
        if (auditor != NULL)
            health_key(HEALTH_PREFIX_VOLUMES, auditor, report->key);
        else
            health_key(HEALTH_PREFIX_DIRECTORY, health_directories[i], report->key);
        health_key(HEALTH_PREFIX_WAIVER, report->key, report->waiver_key);
        items[2 * i] = reserved_item(report->key, NULL);
        items[2 * i + 1] = reserved_item(report->waiver_key, NULL);
    }

    int rc = kho_get(connection->client, HEALTH_COLLECTION, items, 2 * reports->count,
                     READ_DEADLINE_MS, read_cb, reports, NULL);
    return connection_await(connection, rc, &reports->waited);
}

/* Returns the directory's report, or a cleared one that it may take, or NULL. */
static struct report *report_choose(struct reports *reports, const char *name)
{
    struct report *oldest = NULL;
    for (struct report *one = reports->items; one < reports->items + reports->count; one++) {
        if (reports->count == 1 || strcmp(one->record.target, name) == 0)
            return one;
        if ((one->record.failed_at_ms == 0 || one->waived) &&
            (oldest == NULL || one->record.started_at_ms < oldest->record.started_at_ms))
            oldest = one;
    }
    if (oldest != NULL)
        oldest->record = (struct run_record){.point = 0};
    return oldest;
}

/* Stores the end of the directory's name, in the characters that a report may have. */
static void name_of(const char *dir, char ret_name[JOB_TEXT_SIZE])
{
    char *name = directory_name(dir);
    size_t len = strlen(name), kept = kho_min(len, JOB_TEXT_SIZE - 1);
    memcpy(ret_name, name + len - kept, kept + 1);
    for (size_t i = 0; i < kept; i++)
        if (ret_name[i] < ' ' || ret_name[i] > '~')
            ret_name[i] = '?';
    free(name);
}

/* Returns the code of the failure, or NULL if the tally is acceptable. */
static const char *failure_of(const struct report *last, struct tally tally)
{
    if (last->record.directory == 0 || last->waived)
        return NULL;
    if (strcmp(last->record.code, DIRECTORY_SHRUNK) == 0)
        return DIRECTORY_SHRUNK;
    if (tally.id != last->record.directory)
        return DIRECTORY_OTHER;
    return tally.files < last->record.point ? DIRECTORY_SHRUNK : NULL;
}

/* Returns how much of its space or its inodes the file system uses, or 0 if that is unknown. */
static uint64_t volume_percent(const char *dir)
{
    struct statvfs volume;
    if (statvfs(dir, &volume) != 0)
        return 0;
    uint64_t blocks = volume.f_blocks - kho_min(volume.f_bfree, volume.f_blocks);
    uint64_t inodes = volume.f_files - kho_min(volume.f_ffree, volume.f_files);
    return kho_max(stat_percent(blocks, blocks + volume.f_bavail),
                   stat_percent(inodes, volume.f_files));
}

/* The reported position takes precedence, because the real archive also lacks the blocks that
 * another directory has acknowledged to keep the services running. */
static bool is_outdated(const struct run_record *last, const struct archive_watch *archive)
{
    return last->position != 0 ? archive->position < last->position : archive->lacks_acknowledged;
}

/* Takes the directory's tally, after it has given an outdated copy an id of its own. */
static int identify(const char *dir, const char *pattern, struct report *last,
                    const struct archive_watch *archive, struct tally *ret_tally)
{
    int rc = tally_take(dir, pattern, ret_tally);
    if (rc != 0 || last->waived || !is_outdated(&last->record, archive))
        return rc;

    /* The real archive has no report, so its id is unknown. If this directory is a copy of it, they
     * have the same id. Otherwise no directory will match, and an admin must choose. */
    if (last->record.directory == 0) {
        last->record = run_record_of(0, 0);
        last->record.directory = ret_tally->id;
        name_of(dir, last->record.target);
    }
    if (ret_tally->id != last->record.directory)
        return 0;

    rc = tally_disown(dir);
    return rc != 0 ? rc : tally_take(dir, pattern, ret_tally);
}

/* A directory that is no audit archive has the position 0. */
static enum directory_state watch(struct connection *connection, const char *auditor,
                                  const char *dir, const char *pattern,
                                  struct archive_watch *archive)
{
    /* A new cluster cannot remember a directory until an admin's command creates the collection. */
    if (!connection_has_collection(connection, HEALTH_COLLECTION))
        return DIRECTORY_UNKNOWN;

    struct reports reports;
    if (reports_read(connection, auditor, &reports) != 0)
        return DIRECTORY_UNKNOWN;

    struct run_record record = run_record_of(0, 0);
    name_of(dir, record.target);
    struct report *last = report_choose(&reports, record.target);
    if (last == NULL)
        return DIRECTORY_UNKNOWN;

    /* A missing directory is compared too. Its tally stays zero, so it counts as another one. */
    struct tally tally = {0};
    int rc = identify(dir, pattern, last, archive, &tally);
    if (rc != 0 && rc != -ENOENT)
        return DIRECTORY_UNKNOWN;
    tally.files += archive->files;

    /* After a failure, the report keeps the earlier id and count. Otherwise the next comparison
     * would accept the loss as normal. */
    const char *failure = failure_of(last, tally);
    record.directory = tally.id;
    record.point = tally.files;
    record.position = archive->position;
    if (failure != NULL) {
        record = last->record;
        record.failed_at_ms = wall_clock_ms();
        snprintf(record.code, sizeof record.code, "%s", failure);
    }
    record.volume_percent = volume_percent(dir);

    /* Without its earlier times, the status would stop expecting an off-site copy. */
    if (!run_record_load_offsite(&record, dir)) {
        record.offsite_at_ms = last->record.offsite_at_ms;
        record.offsite_due_ms = last->record.offsite_due_ms;
    }

    /* If this fails, the earlier report stays, and the next call comes to the same result. */
    char *text = run_record_encode(&record);
    bool stored = reserved_store(connection, last->key, text) == 0;
    free(text);

    if (failure != NULL) {
        archive->report = (struct run_record){.point = 0};
        return tally.id != record.directory ? DIRECTORY_REPLACED : DIRECTORY_INCOMPLETE;
    }

    /* As long as the cluster does not remember this directory, any other would pass too. */
    if (!stored && tally.id != last->record.directory)
        return DIRECTORY_UNKNOWN;
    archive->report = record;
    return DIRECTORY_EXPECTED;
}

void directory_watch(struct connection *connection, const char *auditor, const char *dir,
                     const char *pattern)
{
    watch(connection, auditor, dir, pattern, &(struct archive_watch){.files = 0});
}

void directory_watch_counted(struct connection *connection, const char *dir, uint64_t files)
{
    watch(connection, NULL, dir, NULL, &(struct archive_watch){.files = files});
}

bool directory_watch_has_position(struct connection *connection, const char *auditor)
{
    struct reports reports;
    return connection_has_collection(connection, HEALTH_COLLECTION) &&
           reports_read(connection, auditor, &reports) == 0 &&
           reports.items[0].record.position != 0;
}

enum directory_state directory_watch_archive(struct connection *connection, const char *auditor,
                                             const char *dir, struct archive_watch *archive)
{
    return watch(connection, auditor, dir, NULL, archive);
}

void directory_watch_advance(struct connection *connection, const char *auditor,
                             struct archive_watch *archive, uint64_t position)
{
    char key[HEALTH_KEY_SIZE];
    if (archive->report.directory == 0 || position <= archive->report.position)
        return;

    /* If the write is lost, a later one makes up for it. */
    archive->report.position = position;
    (void)reserved_put(connection, health_key(HEALTH_PREFIX_VOLUMES, auditor, key),
                       run_record_encode(&archive->report));
}
