/* op.h: the I/O operations (ops) that a shard's core requests from its driver.
 *
 * An op is embedded in its owner and pushed to the shard's outbox. The driver (node/io/ or the
 * simulator) drains the outbox after each step and executes every op. It returns each op exactly
 * once through shard_completed(), with `result` set to 0, a count or -errno. Concurrent ops may
 * complete in any order, so the core submits an op only after those that it depends on have
 * completed. The owner and the buffers must stay valid until the op completes, even if the
 * connection closes.
 *
 * The driver continues short reads and writes, and retries EINTR, EAGAIN and ENOMEM a bounded
 * number of times. It reports only final results. An incomplete read or write fails with -EIO,
 * except that an OP_READ past the end of a file returns the number of bytes that were read.
 *
 * Files and connections are identified by small integer handles. The core chooses a file's handle
 * before it opens the file. The driver chooses a connection's handle before it passes the
 * connection to the core. A handle may be reused only after its OP_CLOSE_FILE or OP_CLOSE has
 * completed. */
#ifndef KHO_NODE_BASE_OP_H
#define KHO_NODE_BASE_OP_H

#include <internal/base/base.h>

enum op_kind : uint8_t {
    /* Opens `name` as handle `file`. The flags are OP_OPEN_CREATE (O_CREAT | O_EXCL, after
     * unlinking a leftover temporary file of that name) and OP_OPEN_DIRECT (O_DIRECT). The result
     * is 0 or -errno. */
    OP_OPEN = 1,
    /* Allocates `len` bytes at `offset` with fallocate(), so that -ENOSPC occurs before any write.
     * With OP_ALLOCATE_ZEROS, the existing contents then read as zeros without being overwritten;
     * the result is -EOPNOTSUPP if the file system cannot do that. */
    OP_ALLOCATE,
    OP_READ, /* Reads `len` bytes at `offset` into `data`. The result is the number read. */
    /* Writes `len` bytes at `offset`. With OP_WRITE_DURABLE (RWF_DSYNC), it completes only when
     * they are durable. */
    OP_WRITE,
    OP_SYNC,   /* Calls fsync() on `file`. */
    OP_RENAME, /* Renames `name` to `target`, replacing an existing file. */
    /* Syncs the shard's directory, which makes creations, renames and unlinks durable. */
    OP_SYNC_DIR,
    /* Removes the file `name`. With OP_UNLINK_GRADUAL, the driver first frees its blocks in small
     * steps, so a crash may leave the file with holes. */
    OP_UNLINK,
    OP_CLOSE_FILE, /* Closes `file`, after all its other ops have completed. */
    /* Queries the file system's free bytes and its size, and returns them in `offset` and
     * `total_bytes`. The shard reports its own `reclaimable_bytes`, and the driver adds what the
     * other shards on that file system have last reported. The result is 0. */
    OP_SPACE,
    OP_SEND, /* Sends all `len` bytes of `data` to `conn`, or fails. */
    /* Starts (len 1) or stops (len 0) reading from `conn`. The op completes immediately and carries
     * no data; the driver delivers the bytes through shard_received(). */
    OP_RECEIVE,
    OP_CLOSE /* Closes `conn`. Its ops in flight complete first, with -ECANCELED if cancelled. */
};

enum {
    OP_OPEN_CREATE = 1,
    OP_OPEN_DIRECT = 2,
    OP_WRITE_DURABLE = 4,
    OP_ALLOCATE_ZEROS = 8,
    OP_UNLINK_GRADUAL = 16
};

/* The part of the core that receives an op's completion. */
enum op_owner : uint8_t { OP_OWNER_STORE = 1, OP_OWNER_CONN, OP_OWNER_AUDIT };

enum file_kind : uint8_t {
    FILE_SEGMENT = 1,
    FILE_MANIFEST,
    FILE_MAP,
    FILE_AUDIT,
    FILE_AUDIT_STATE
};

/* The audit log uses the file handles below this number, and the store uses the others. */
enum { FILE_HANDLES_AUDIT = 3 };

/* Identifies a file in the shard's directory. The driver builds the name: "segment-%016llx",
 * "manifest", "map", "audit-%016llx" or "audit-state", with ".new" appended for a temporary file.
 * `id` is 0 unless the name contains it. */
struct file_name {
    enum file_kind kind;
    bool temporary;
    uint64_t id;
};

/* Returns the name of a file of this kind, without its id. */
static inline const char *file_kind_name(enum file_kind kind)
{
    static const char *const names[] = {[FILE_SEGMENT] = "segment",
                                        [FILE_MANIFEST] = "manifest",
                                        [FILE_MAP] = "map",
                                        [FILE_AUDIT] = "audit",
                                        [FILE_AUDIT_STATE] = "audit-state"};
    return names[kind];
}

/* A file that was found in the shard's directory at startup. */
struct file_found {
    struct file_name name;
    uint64_t size;
};

struct op {
    struct queue link; /* links the op in the outbox; afterwards the driver may use it */
    enum op_kind kind;
    enum op_owner owner;
    uint8_t flags;
    uint8_t purpose; /* tells the op's owner what to do on completion */
    int32_t file;
    int32_t conn;
    int32_t result;
    struct file_name name, target;
    uint64_t offset;
    uint64_t total_bytes, reclaimable_bytes;
    /* For file I/O, `data`, `offset` and `len` are multiples of the shard's alignment. */
    uint8_t *data;
    uint32_t len;
    void *context;          /* private to the owner */
    uint64_t driver;        /* private to the driver */
    struct queue in_flight; /* links disk ops for stall detection (health.h) */
    uint64_t started_ns;
};

/* A buffer for file ops that stays at the same address until the shard is destroyed. The driver can
 * therefore register it with io_uring once. */
struct io_area {
    uint8_t *memory;
    size_t bytes;
};
enum { IO_AREAS_MAX = 128 };

/* An event is a log line that the core outputs. The driver receives a copy and has nothing to
 * free. EVENT_LASTING is a warning that no statistic shows, so the driver keeps it for `kho
 * status`. */
enum event_level { EVENT_INFO = 1, EVENT_WARNING, EVENT_ERROR, EVENT_LASTING };

struct event {
    uint8_t level;
    char text[320]; /* NUL-terminated; names the subject, the cause and the remedy */
};

#endif
