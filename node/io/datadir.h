/* datadir.h: a node's data directory, with its identity, its lock and one subdirectory per shard.
 *
 *      DIR/node         the identity, written once (datadir.c describes the format)
 *      DIR/node-key     the node key, if the node is secured
 *      DIR/lock         locked with flock() by the running node; contains its pid
 *      DIR/shard-000/   segment-<id>, manifest, map, audit-<id>, audit-state, and temporary files
 *                       ending in ".new" */
#ifndef KHO_NODE_IO_DATADIR_H
#define KHO_NODE_IO_DATADIR_H

#include "node/base/op.h"

/* The format version of the directory. Its files change only by features (base/feature.h). */
enum { DATADIR_FORMAT = 7 };

enum { DATADIR_ERROR_MAX = 1024, DATADIR_NAME_MAX = 40, DATADIR_SHARDS_MAX = 256 };
#define DATADIR_IDENTITY "node"
#define NODE_KEY_NAME    "node-key"
#define DATADIR_BALLAST  "ballast" /* a file in each shard's directory; see disk.c */

struct identity {
    struct kho_id incarnation;
    uint32_t shard_count;
    uint64_t segment_bytes;
    uint64_t created_ms;
};

/* The directory of one shard. It may be a mount point, so each one is probed separately. */
struct shard_dir {
    const char *parent_path; /* DIR, borrowed from the caller of datadir_open() */
    char name[16];           /* "shard-000" */
    int fd;
    uint32_t alignment;           /* the alignment for direct I/O */
    bool direct;                  /* the file system supports O_DIRECT */
    const char *file_system_name; /* for log lines */
    struct file_found *files;
    size_t file_count;
    /* The reclaimable bytes of all shards on this file system (OP_SPACE), which their threads
     * update. It points to `reclaimable_bytes` of the first of those shards. */
    _Atomic uint64_t *volume_reclaimable_bytes;
    _Atomic uint64_t reclaimable_bytes;
};

struct datadir {
    int fd;      /* DIR */
    int lock_fd; /* DIR/lock */
    struct identity identity;
    struct shard_dir *shards; /* an array of identity.shard_count entries */
};

/* Creates a data directory. Returns 0, or -errno with the cause and the remedy in `error`. -EEXIST
 * means that `path` is already a data directory, -ENOTEMPTY that it holds other files, -EPERM that
 * root runs this in another user's directory, and -EOPNOTSUPP that its file system is not
 * supported. A failure leaves the files created so far; the next attempt removes or reports
 * them. */
int datadir_init(const char *path, const struct identity *identity, char *error);
/* Opens, locks and checks a data directory, then finds the alignment and lists the files of each
 * shard. It first waits for the writes that a killed node has left in flight (file_lock.h).
 * Returns 0, or -errno with the cause and the remedy in `error`; -EWOULDBLOCK means that
 * another process has the lock, and -EBADMSG that the identity is invalid. Warnings are logged. */
int datadir_open(const char *path, struct datadir *ret_datadir, char *error);
/* Like datadir_open(), but it changes nothing and takes no lock, so a node may be running. It
 * neither checks nor probes the shards' file systems, and it warns of unknown files. It also
 * returns -EBADMSG if a shard's map has a feature that this node lacks. */
int datadir_inspect(const char *path, struct datadir *ret_datadir, char *error);
void datadir_close(struct datadir *datadir);
/* Returns the lowest number of a shard that is on the same file system as this one. */
uint32_t datadir_first_on_volume(const struct datadir *datadir, uint32_t shard);
/* Returns the pid of the node that has locked the directory, or 0. It does not touch the lock. */
long datadir_lock_holder(const struct datadir *datadir);
/* Returns 0 if datadir_init() would accept the contents of the open directory `fd`. Otherwise it
 * returns -ENOTEMPTY or another -errno, with the reason in `error`. It changes nothing. */
int datadir_check_empty(const char *path, int fd, char *error);
/* Returns the remedy for an errno from using a file, as "; ...", or "" if none is known. */
const char *datadir_remedy(int code);

struct file_system {
    uint32_t magic; /* the f_type that statfs(2) reports; see linux/magic.h */
    const char *name;
    const char *warning; /* why it is a poor choice, or NULL */
    const char *refusal; /* why it is not supported, or NULL */
};
/* Identifies the file system of `fd`. Returns 0, or -errno with the reason in `error`; -EOPNOTSUPP
 * means that the file system is not supported. */
int datadir_file_system(const char *path, int fd, const struct file_system **ret_system,
                        char *error);
/* Returns the alignment that direct I/O to the open file needs. */
uint32_t datadir_alignment(int fd);

/* Writes the file's name, without a directory, to `ret` (DATADIR_NAME_MAX bytes). */
void datadir_file_name(const struct file_name *name, char *ret);
void datadir_id_text(const struct kho_id *id, char ret[33]);

#endif
