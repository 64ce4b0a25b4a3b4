/* point_check.h: reads and verifies the files of a backup point, in lanes. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_POINT_CHECK_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_POINT_CHECK_H

#include "client/tools/ops/backup/repository/catalog.h"

/* All pointers are borrowed during the call. */
struct point_check {
    const struct catalog_entry *entry;
    const struct point *point;  /* from catalog_header() */
    unsigned lanes;             /* 0 for the default */
    bool (*proceed)(void *arg); /* returns false to cancel; NULL is allowed */
    /* These receive the point_file_id() of a file before it is read, and once it has proved intact.
     * The lanes call them, one at a time. NULL is allowed. */
    bool (*skips)(void *arg, uint64_t file_id);
    void (*verified)(void *arg, uint64_t file_id);
    /* Receives each block. The lanes call it concurrently. NULL is allowed. */
    void (*visit)(void *arg, const struct point_block *block);
    /* Receives the point at which point_check_chain() has failed. NULL is allowed. */
    void (*failed)(void *arg, const struct catalog_entry *entry, int status);
    void *arg;
    const struct ops_observer *observer; /* is also warned of a damaged index */
};

/* Returns 0, KHO_ECANCELED or an error of catalog.h. */
int point_check_run(const struct point_check *check, struct ops_error *error);
/* Does the same for each point of a chain, after catalog_check_encrypted(). It sets `entry` and
 * `point` itself. */
int point_check_chain(struct point_check check, const struct point_chain *chain,
                      struct ops_error *error);
/* Does the same for check.entry, after point_check_link(). It sets `point` itself. */
int point_check_linked(struct point_check check, const struct catalog *catalog,
                       struct ops_error *error);
/* Reads only a point's header, and checks that an incremental point continues the previous one. */
int point_check_link(const struct catalog *catalog, const struct catalog_entry *entry,
                     struct point *ret_point, struct ops_error *error);

/* Returns true if an error of reading says something about the point. A lack of resources does not,
 * and neither does a point that was pruned after the directory had been listed. */
bool point_check_blames_file(int status);
/* Returns true if the error arose from a file's contents or name, so that it would recur. Any other
 * error counts as damage only if a second attempt fails too. */
bool point_check_is_final(int status);

#endif
