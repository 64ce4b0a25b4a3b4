/* review_mark.h: stores what the reviews of a collection's latest chain (create/review.h) have
 * found, and how far the current one has come, in the cache file review.NAME.bin. Without it, the
 * chain is simply reviewed again. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_REVIEW_MARK_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_REVIEW_MARK_H

#include "client/tools/ops/backup/repository/catalog.h"

struct review_mark {
    uint64_t chain; /* the id of the chain's full point */
    /* At `passed_ms`, the collection still had all records of the points up to `passed_number`.
     * Both are 0 if no review has passed. */
    uint64_t passed_ms;
    uint32_t passed_number;

    /* The unfinished review, or zero. It covers the points up to `last_number`. */
    uint32_t last_number;
    uint64_t begun_ms;
    /* It has compared the keys whose places (index_list.h) are below `from`. Of those up to `to`,
     * it has compared the points above `number`, and the files of that point that have a bit. */
    uint64_t from, to;
    uint64_t number;
    uint8_t files[(UINT16_MAX + 1) / 8];
};

/* Reads the mark of the chain that begins with `full`. If it cannot, the mark has only `chain`. */
void review_mark_read(const struct catalog *catalog, const struct point *full,
                      struct review_mark *ret_mark);
/* Returns 0 or -errno. */
int review_mark_write(const struct catalog *catalog, const char *name,
                      const struct review_mark *mark);
/* Tries to remove the file. */
void review_mark_remove(const struct catalog *catalog, const char *name);

#endif
