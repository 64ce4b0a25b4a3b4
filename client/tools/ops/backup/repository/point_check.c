/* point_check.c: see point_check.h. Each lane takes the next file that no other has taken. */
#include "client/tools/ops/backup/repository/point_check.h"

#include <errno.h>

#include <internal/base/base.h>

#include "client/tools/ops/cluster/lanes.h"

enum { CHECK_LANE_BYTES = 64 << 20 };

struct checking {
    const struct point_check *check;
    atomic_uint next_file;
};

struct reading {
    const struct point_check *check;
    struct lane *lane;
    struct ops_progress progress;
};

static bool proceed_cb(void *checking)
{
    const struct point_check *check = ((struct checking *)checking)->check;
    return check->proceed == NULL || check->proceed(check->arg);
}

static bool block_cb(void *arg, const struct point_block *block)
{
    struct reading *reading = arg;
    if (reading->check->visit != NULL)
        reading->check->visit(reading->check->arg, block);
    reading->progress.records = reading->progress.done += block->count;
    reading->progress.bytes += block->raw.len;
    ops_progress(&reading->lane->observer, &reading->progress);
    return lane_proceeds(reading->lane);
}

/* Verifies the next file that no lane has taken, until none is left. The point's last file follows
 * its pieces. The callbacks `skips` and `verified` run under the lanes' lock, but `visit` runs
 * without it, in several lanes at once. */
static int lane_work(struct lane *lane, void *arg, struct ops_error *error)
{
    struct checking *checking = arg;
    const struct point_check *check = checking->check;

    /* The reader gets an observer without progress, because block_cb() reports that across
     * files. */
    const struct ops_observer warnings = {.warning = lane->observer.warning,
                                          .arg = lane->observer.arg};
    struct reading reading = {.check = check, .lane = lane};
    int rc = 0;
    for (uint32_t i; rc == 0 && (i = checking->next_file++) <= check->point->pieces;) {
        uint64_t id = point_file_id(&(struct point){.id = check->point->id, .pieces = i});
        lanes_lock(lane->lanes);
        bool skipped = check->skips != NULL && check->skips(check->arg, id);
        lanes_unlock(lane->lanes);
        if (skipped)
            continue;

        rc =
            catalog_read_piece(check->entry, check->point, i, block_cb, &reading, &warnings, error);
        lanes_lock(lane->lanes);
        if (rc == 0 && check->verified != NULL)
            check->verified(check->arg, id);
        lanes_unlock(lane->lanes);
    }
    return rc;
}

int point_check_run(const struct point_check *check, struct ops_error *error)
{
    struct checking checking = {.check = check};
    unsigned count = check->point->pieces + 1;
    if (count > 1)
        count = (unsigned)kho_min(count, check->lanes != 0 ? check->lanes
                                                           : lanes_of_machine(CHECK_LANE_BYTES));
    struct lanes lanes = {.count = count,
                          .work = lane_work,
                          .proceed = proceed_cb,
                          .arg = &checking,
                          .observer = check->observer,
                          .progress = {.what = "verify", .total = check->point->records}};
    return lanes_run(&lanes, error);
}

int point_check_chain(struct point_check check, const struct point_chain *chain,
                      struct ops_error *error)
{
    struct point point;
    check.point = &point;
    int rc = catalog_check_encrypted(chain->last, chain->encrypted, error);
    for (check.entry = chain->first; rc == 0 && check.entry <= chain->last; check.entry++) {
        if ((rc = catalog_header(check.entry, &point, error)) == 0)
            rc = point_check_run(&check, error);
        if (rc != 0 && check.failed != NULL)
            check.failed(check.arg, check.entry, rc);
    }
    return rc;
}

int point_check_linked(struct point_check check, const struct catalog *catalog,
                       struct ops_error *error)
{
    struct point point;
    check.point = &point;
    int rc = point_check_link(catalog, check.entry, &point, error);
    return rc != 0 ? rc : point_check_run(&check, error);
}

int point_check_link(const struct catalog *catalog, const struct catalog_entry *entry,
                     struct point *ret_point, struct ops_error *error)
{
    struct point previous;
    int rc = catalog_header(entry, ret_point, error);
    return rc != 0 || entry->full ? rc
                                  : catalog_previous(catalog, entry, ret_point, &previous, error);
}

bool point_check_blames_file(int status)
{
    return status != 0 && status != KHO_ECANCELED && status != -EINTR && status != -EAGAIN &&
           status != -ENOMEM && status != -EMFILE && status != -ENFILE && status != -ENOENT;
}

bool point_check_is_final(int status)
{
    return status == KHO_ECHECKSUM || status == KHO_EDAMAGED || status == KHO_EWRONGKEY ||
           status == KHO_EVERSION || status == KHO_EFEATURE;
}
