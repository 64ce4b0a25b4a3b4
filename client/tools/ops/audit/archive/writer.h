/* writer.h: appends to an archive, and commits it. Only the holder of the archive's lock may use a
 * writer.
 *
 * Each function returns 0, -errno or a code of kho/error.h. After an error, `problem` says what has
 * failed, and only writer_close() may be called. Opening the archive again then discards what has
 * not been committed. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_WRITER_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_WRITER_H

#include "client/tools/ops/audit/archive/chain.h"
#include "client/tools/ops/audit/archive/files.h"

struct writer {
    /* The caller sets these, and may change all but `dir` between calls. */
    const char *dir;
    const struct crypto *crypto; /* signs with the auditor's certificate */
    uint64_t now_ms;
    uint32_t volume_max; /* the size limit of a volume; at most VOLUME_MAX */

    /* The next commit signs this. The caller may update `collected_ms` in its chains. */
    struct checkpoint head;
    struct maps maps;
    int dir_fd, volume_fd; /* -1 if not open */
    uint32_t start_length; /* the size of the checkpoint with which the last volume starts */
    uint64_t started_ms;   /* when the last volume was started */
    bool dirty;            /* blocks or maps wait for a commit */
    bool truncated;        /* writer_open() has found that the last volume is incomplete */
    const char *problem;   /* static text that says which step failed, such as "cannot sync ..." */
};

/* Creates the directory if necessary, and locks it. Returns a file descriptor that holds the lock,
 * -EWOULDBLOCK if another process has it, or another -errno. */
int writer_lock(const char *dir);
/* Atomically replaces the file `path` in the directory `dir`, which is open as `dir_fd`. Returns 0,
 * -ESTALE if another archive has been mounted over that directory, or another -errno. Any thread
 * may call it. */
int writer_replace_file(const char *dir, int dir_fd, const char *path, struct crypto_bytes bytes);

/* Opens the archive of a cluster, or creates it. Call writer_close() even after an error. */
int writer_open(struct writer *writer, const struct kho_id *cluster);
void writer_close(struct writer *writer);

/* Adds a signed map, which the caller has verified, to the archive. Each shard in the map gets a
 * chain, and all other chains are marked as departed. */
int writer_add_map(struct writer *writer, const struct map *map);
/* Checks blocks and appends them to head.chains[chain], even if they have flaws. The caller has set
 * each item's `block` and `header`, and this function sets the rest. It adds a departed chain for
 * each unknown data directory that a block names. */
int writer_add_blocks(struct writer *writer, uint32_t chain, struct item *items, size_t count);
/* Makes all appended data durable, and updates the `committed` sequence number of each chain. */
int writer_commit(struct writer *writer);
/* Ends the last volume if it has blocks and began on an earlier day (UTC), and removes the volumes
 * that ended more than `retention_s` before `cluster_ms`, which comes from kho_cluster_time(). If
 * either argument is 0, no volume is removed. */
int writer_expire(struct writer *writer, uint32_t retention_s, uint64_t cluster_ms);

#endif
