/* census_file.h: stores a collection's census in the backup directory, as census.NAME.bin.
 *
 * It is a cache file (cache_file.h) with a header (census_file.c) and the entries. While the
 * entries do not change, only a later header is stored, as census-update.NAME.bin. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_CENSUS_FILE_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_CENSUS_FILE_H

#include "client/tools/ops/backup/check/census.h"
#include "client/tools/ops/backup/repository/catalog.h"

/* The latest point that a census includes. It is zero if there is none. */
struct census_position {
    uint64_t started_ms, dataset;
    uint64_t epoch; /* of the point's map */
    struct kho_feed_cursor to;
    uint8_t cluster[16];
    uint32_t collection_id, number;
    uint32_t full_number, steady_number; /* of the latest full point, and the latest steady one */
    char collection[COLLECTION_NAME_SIZE];
    uint8_t kind, lossy; /* as in struct kho_map_collection */
    uint8_t skipped;     /* 1 if a point since the latest full one could not be read */
    uint8_t gone;        /* 1 if the collection has since gone, and has had its alarm for that */
};

/* Reads the position and, unless `ret_census` is NULL, the census. Returns 1, or 0 if the file is
 * missing or damaged. If it cannot be read, the result is -errno, because a census that is rebuilt
 * would repeat the released alarms. */
int census_file_read(const struct catalog *catalog, const char *name,
                     struct census_position *ret_position, struct census *ret_census,
                     struct ops_error *error);
/* Replaces the census atomically. Returns 0 or -errno. */
int census_file_write(const struct catalog *catalog, const char *name,
                      const struct census_position *position, const struct census *census);
/* Tries to remove the files. */
void census_file_remove(const struct catalog *catalog, const char *name);

#endif
