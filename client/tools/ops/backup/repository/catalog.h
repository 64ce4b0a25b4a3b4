/* catalog.h: the backup points in a directory, and the chains that they form.
 *
 * Point N of a collection is the file NAME.N.full or NAME.N.incremental, where N has at least six
 * digits. The chain of a point is the latest full point up to it, and all points in between. Other
 * files are ignored. Each change of the policy is a full point of POLICY_POINTS, whose only
 * records are CSV headers (create/saved_layouts.h).
 * If a point has pieces (point.h), they are the files NAME.N.piece.K, from K = 0. The functions
 * here read them as part of the point, which exists only once its last file does.
 * A full point gets its number when it ends, so until then its pieces have the number 0.
 * NAME.N.index.K is the index (point_index.h) of piece K, or of the last file after K pieces.
 *
 * A *merged* point, NAME.M-N.incremental, has the records of the points M to N, and counts as point
 * N. It *supersedes* those points, so the catalog has no entries for them, even if their files
 * exist.
 *
 * The functions fail with KHO_ECHECKSUM for a damaged file, KHO_EDAMAGED for an incomplete chain,
 * KHO_EWRONGKEY, KHO_EVERSION or -errno. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_CATALOG_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_CATALOG_H

#include "client/tools/ops/backup/repository/point_index.h"
#include "client/tools/ops/base/error.h"
#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/encryption/encrypted_file.h"

#define POINT_FILES      "*[0-9].@(full|incremental)" /* a pattern for directory_list() */
#define POLICY_POINTS    "kho.policy"
#define CENSUS_LOCK_FILE "lock-census"

struct catalog_entry {
    char collection[COLLECTION_NAME_SIZE];
    uint32_t number;
    uint32_t first_number; /* the same, unless the point is a merged one */
    bool full;
    char *path;
    const struct keyring *keyring; /* the catalog's master keys */
    struct point *header;          /* the result of catalog_header(), or zero */
    int failure; /* if the catalog's owner sets this to -errno, opening the point fails with it */
};

struct catalog {
    const char *dir;
    const struct keyring *keyring;
    struct catalog_entry *entries; /* sorted by collection, and then by number */
    size_t count;
    struct catalog_entry *superseded; /* sorted likewise; these have no `header` */
    size_t superseded_count;
    int lock; /* the file descriptor of the lock file, or -1 */
};

/* Lists the directory. Its name and the keyring, which may be empty, are borrowed. Call
 * catalog_fini() in any case. */
int catalog_init(struct catalog *catalog, const char *dir, const struct keyring *keyring,
                 struct ops_error *error);
/* The policy and the ledgers have a lock of their own, so that a long backup of records does not
 * delay them. While a backup reads all records of a collection, it holds only CATALOG_FULL.
 * Restores and undos share CATALOG_READERS, and whoever removes points holds it alone.
 * CATALOG_CENSUS belongs to loss_check.h. */
enum catalog_lock { CATALOG_RECORDS, CATALOG_RULES, CATALOG_FULL, CATALOG_READERS, CATALOG_CENSUS };
/* Returns the lock under which the points of this name are written. */
enum catalog_lock catalog_lock_of(const char *collection);
/* Takes a lock. Returns a file descriptor that holds it until it is closed, -EBUSY or -errno. */
int catalog_lock(const char *dir, enum catalog_lock lock, struct ops_error *error);
/* Like catalog_init(), for a backup. It creates the directory if necessary, locks it against other
 * backups (-EBUSY), and removes the temporary files of points that were interrupted under this
 * lock. */
int catalog_init_locked(struct catalog *catalog, const char *dir, const struct keyring *keyring,
                        enum catalog_lock lock, struct ops_error *error);
/* Like catalog_init(), but no point is pruned until catalog_fini(). It waits for a removal that is
 * under way. If it cannot open the lock file, it locks the directory itself. */
int catalog_init_pinned(struct catalog *catalog, const char *dir, const struct keyring *keyring,
                        struct ops_error *error);
void catalog_fini(struct catalog *catalog);
/* Keeps catalog_init_pinned() waiting, so that points can be removed. Returns 0, -EBUSY if a
 * catalog is pinned, or -errno if that is unknown. In any case, close the locks that are not
 * negative. */
int catalog_exclude_readers(const char *dir, int ret_locks[2], struct ops_error *error);

/* Returns true if `name` is that of a point's file, and then sets the entry's collection, number
 * and kind. */
bool catalog_parse_name(const char *name, struct catalog_entry *ret_entry);
/* Returns the path for a point. The caller frees it. */
char *catalog_path(const struct catalog *catalog, const struct point *point);
/* Does the same for a merged point, which has this header and begins with `first_number`. */
char *catalog_merged_path(const struct catalog *catalog, const struct point *point,
                          uint32_t first_number);
/* Does the same for the path after which the pieces of an unfinished point are named. */
char *catalog_unfinished_path(const struct catalog *catalog, const struct point *point);
/* Gives the pieces of a full point their final names, durably. Returns 0 or -errno. */
int catalog_number_pieces(const struct catalog *catalog, const struct point *point);
/* Returns the path for piece `index` of a point. The caller frees it. */
char *catalog_piece_path(const char *point_path, uint32_t index);
/* Does the same for the index of that piece. */
char *catalog_index_path(const char *point_path, uint32_t index);
/* Removes a piece, with its index and their temporary files. Returns 1 if the piece existed, 0 if
 * it did not, or -errno. */
int catalog_remove_piece(const char *point_path, uint32_t index);
/* Removes the pieces of a point that does not exist. Returns 0 or -errno. */
int catalog_remove_pieces(const char *point_path);
/* Lists the orphans, which are the pieces and indexes whose point the catalog lacks. That point is
 * unfinished, or its removal was interrupted. An entry has only `collection`, `number` and `path`.
 * Release *ret_orphans with catalog_fini(). */
int catalog_list_orphans(const struct catalog *catalog, struct catalog *ret_orphans,
                         struct ops_error *error);
/* Returns the collection's point `number`, or its latest if that is 0. Returns NULL for none. */
const struct catalog_entry *catalog_find(const struct catalog *catalog, const char *collection,
                                         uint32_t number);

/* A point's file that is open for reading. It must not be moved. */
struct catalog_file {
    const struct catalog_entry *entry;
    FILE *stored;                       /* the file as it is on the disk */
    struct encrypted_reader *decrypter; /* NULL if the file is not encrypted */
    struct point_reader reader;
    char *path;
    struct catalog_file *piece; /* the piece that is being read, or NULL */
    uint32_t pieces_read;
};
/* Reads the header into file->reader.point. Call catalog_file_close() in any case. */
int catalog_file_open(struct catalog_file *file, const struct catalog_entry *entry,
                      struct ops_error *error);
/* Works like point_reader_next(). */
int catalog_file_next(struct catalog_file *file, struct point_block *block,
                      struct ops_error *error);
void catalog_file_close(struct catalog_file *file);

/* Fails with KHO_ECHECKSUM if the catalog has a master key but the point or its chain is not
 * `encrypted`, because it could then be forged. */
int catalog_check_encrypted(const struct catalog_entry *entry, bool encrypted,
                            struct ops_error *error);
/* Reads only a point's header. Its `records` and `size` include the pieces. The catalog remembers
 * the result, so only one thread may call this. */
int catalog_header(const struct catalog_entry *entry, struct point *ret_point,
                   struct ops_error *error);
/* Receives a block of records, which is borrowed. Returns false to stop with KHO_ECANCELED. */
typedef bool (*catalog_visit_fn)(void *arg, const struct point_block *block);
/* Reads and verifies piece `index` of the point with the header `point`, or its last file if
 * `index` is point->pieces, and passes the blocks to `visit`. It warns if the file's index is
 * damaged. */
int catalog_read_piece(const struct catalog_entry *entry, const struct point *point, uint32_t index,
                       catalog_visit_fn visit, void *arg, const struct ops_observer *observer,
                       struct ops_error *error);
struct ledger;
/* Adds the entries in a point of a ledger to `ledger`. Returns 1 if that has changed it, 0 if it
 * has not, or an error. */
int catalog_add_to_ledger(const struct catalog_entry *entry, struct ledger *ledger,
                          struct ops_error *error);
/* Checks that `point`, the header of the incremental backup `entry`, continues the previous catalog
 * entry. Stores that entry's header in *ret_previous, which may be the same as `point`. */
int catalog_previous(const struct catalog *catalog, const struct catalog_entry *entry,
                     const struct point *point, struct point *ret_previous,
                     struct ops_error *error);

/* Reads the header of piece `index` of an unfinished point. Returns false if it cannot. */
bool catalog_piece_header(const struct catalog *catalog, const char *point_path, uint32_t index,
                          struct point *ret_piece);
/* Removes the pieces of unfinished points, unless `exists` returns true for their collection
 * and their first piece is there. The caller holds CATALOG_RECORDS. */
void catalog_remove_abandoned(const struct catalog *catalog,
                              bool (*exists)(const void *arg, const char *collection),
                              const void *arg);

struct point_chain {
    const struct catalog_entry *first, *last; /* `first` is a full point */
    struct point point;                       /* the header of `last` */
    uint64_t records;                         /* the total of the records in all points */
    bool encrypted;                           /* all points are encrypted */
    uint64_t before_ms;                       /* 0, or the time from which states are left out */
    /* If this is not NULL, catalog_read_chain() may skip the blocks that have none of these. */
    const struct point_selection *wanted;
};
/* Finds the chain that ends with `last`. It checks the headers and the sizes of the files, but does
 * not read their blocks. */
int catalog_chain(const struct catalog *catalog, const struct catalog_entry *last,
                  struct point_chain *ret_chain, struct ops_error *error);
/* Finds the points that have each key's last saved state from before a time. `base` is the last
 * point that ended before it. They are its chain, and the following points of its name and its
 * collection until one has all earlier writes. Those may include a full point, which cannot stand
 * alone: it lacks the states that were replaced before it read them. */
int catalog_chain_at(const struct catalog *catalog, const struct catalog_entry *base,
                     uint64_t before_ms, struct point_chain *ret_chain, struct ops_error *error);
/* Reads and verifies each point, the oldest first, and passes its blocks to `visit`. It applies
 * catalog_check_encrypted() and point_block_keep_before(). */
int catalog_read_chain(const struct point_chain *chain, catalog_visit_fn visit, void *arg,
                       const struct ops_observer *observer, struct ops_error *error);

#endif
