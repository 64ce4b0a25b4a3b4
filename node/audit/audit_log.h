/* audit_log.h: the audit log of one shard (R13). It makes the entries in its buffer durable, keeps
 * them until the auditors have them, and reads them back. It knows nothing about connections;
 * rpc/auditing.h decides what is logged.
 *
 * The log queues its ops with the owner OP_OWNER_AUDIT. It writes nothing until it is given a
 * signed map. */
#ifndef KHO_NODE_AUDIT_AUDIT_LOG_H
#define KHO_NODE_AUDIT_AUDIT_LOG_H

#include "node/audit/audit_buffer.h"
#include "node/audit/audit_reader.h"
#include "node/audit/audit_state.h"
#include "node/base/atomic_file.h"

#include <internal/proto/map.h>

enum audit_phase : uint8_t {
    AUDIT_LOADING,  /* the state file is being read */
    AUDIT_SCANNING, /* the blocks that are newer than the state file are being read */
    AUDIT_IDLE,     /* recovery is done; the log waits for its first signed map */
    AUDIT_RUNNING,
    AUDIT_STOPPING,
    AUDIT_STOPPED,
    AUDIT_UNUSABLE /* recovery has failed, and has logged why */
};

/* The consecutive failures of one kind of write. */
struct audit_retry {
    uint32_t failures;
    uint64_t at_ns; /* when the next attempt may begin */
};

/* Where an earlier search for a block ended. All blocks before `offset` have a lower sequence than
 * `sequence`. */
struct audit_position {
    uint64_t file, offset, sequence;
};

struct audit_log {
    const struct shard_options *options; /* borrowed; a reload changes some of them */
    struct shard_env *env;
    enum audit_phase phase;
    struct audit_buffer buffer;
    /* The last map that was logged. If copying it failed, only its cluster and epoch are set. */
    struct map map;
    uint8_t *map_bytes;

    /* The batch that is being written, and how far signing it has got: the bytes signed so far, the
     * sequence of the next block to sign, and the hash of the last signed block. */
    struct audit_batch writing;
    uint32_t signed_bytes;
    uint64_t signed_next;
    uint8_t signed_hash[CRYPTO_DIGEST_SIZE];
    struct op write_op;
    bool write_busy;
    bool file_open;   /* the last file of `state` is open */
    bool file_failed; /* a write to it has failed, so it must not be written again */
    struct audit_retry write_retry;

    struct atomic_file state_file;
    bool state_dirty;
    /* Summaries of the state file that is being written, and of the last durable one. */
    struct audit_saved {
        uint64_t next;      /* auditors may read the blocks below this sequence */
        uint64_t last_file; /* the last audit file's id; 0 until audit_state.running is durable */
        /* The master key that the state file may need, or zero. If it is zero, a write sets it as
         * soon as it starts, because even an incomplete write may replace the file. */
        struct kho_id key_id;
        bool key_in_doubt; /* a write with another master key began; the file may need either key */
    } saving, saved;
    uint64_t awaited; /* an auditor waits for the blocks below this sequence */
    struct audit_retry state_retry;

    struct file_found *found; /* audit files found at startup but not listed in the state file */
    size_t found_count, found_capacity;
    uint64_t scan_end; /* the offset up to which recovery reads the last file */
    struct op unlink_op;
    bool unlink_busy;
    bool free_due; /* check whether an audit file can be freed */
    uint64_t expiry_check_ns;

    struct audit_reader reader;
    uint8_t *block; /* the block that was read last, and its hash */
    struct audit_position positions[2 * KHO_AUDITORS_MAX];
    uint32_t positions_taken;
    /* The search in progress: the wanted block, the offset reached, and the starting position. */
    uint64_t search_sequence, search_offset;
    struct audit_position *search_position;

    uint64_t bytes;       /* the total size of the audit files */
    uint64_t disk_limit;  /* the size limit while the disk is short of space, else UINT64_MAX */
    uint64_t freed_bytes; /* the bytes freed since auditing.c last reset this counter */
    uint64_t entries, dropped_blocks;
    /* The list of audit files, and the sequence and hash of the last durable block. */
    struct audit_state state;
};

/* --- Lifecycle -------------------------------------------------------------------------------- */

/* Creates a log. `options` must have credentials, and is borrowed. Returns 0 or -ENOMEM. */
int audit_log_create(const struct shard_options *options, struct shard_env *env,
                     struct audit_log **ret_log);
/* Frees the log without writing anything. NULL is allowed. */
void audit_log_destroy(struct audit_log *log);
/* Starts recovery; see shard_start(). Recovery ends in AUDIT_IDLE or AUDIT_UNUSABLE. */
void audit_log_start(struct audit_log *log, const struct file_found *files, size_t count);
void audit_log_completed(struct audit_log *log, struct op *op, struct kho_now now);
/* Handles the loss of a file; see shard_file_lost(). The state file is written again. The blocks of
 * an audit file are not saved, and an auditor that lacks them records a gap. */
bool audit_log_file_lost(struct audit_log *log, struct file_name name);
/* Starts the writes that are due, and frees files. */
void audit_log_step(struct audit_log *log, struct kho_now now);
/* Keeps the log out of the disk's reserve. While less than 3/4 of the reserve is free, the log
 * stays at the size that it had, or grows to an eighth of the reserve. That leaves space for
 * repairs and compaction. */
void audit_log_set_disk_free(struct audit_log *log, uint64_t free_bytes);
uint64_t audit_log_deadline(const struct audit_log *log);
/* Writes a last block that has AUDIT_BLOCK_STOP, and then reaches AUDIT_STOPPED. It has no
 * effect during recovery. */
void audit_log_stop(struct audit_log *log, struct kho_now now);
/* Adds the log's statistics to `stats`, except audit_full and audit_refusals. */
void audit_log_stats(const struct audit_log *log, uint64_t *stats);
/* Returns how much of its limit the log must keep. If `auditor` names a listed auditor, that leaves
 * out the blocks that only other listed auditors lack. It may be NULL. */
uint64_t audit_log_percent(const struct audit_log *log, const char *auditor);

/* --- Writing ---------------------------------------------------------------------------------- */

/* Logs a signed map whose epoch differs from log->map.epoch, and applies its list of auditors. The
 * first map starts the log. If the buffer is full, nothing happens, and the caller must repeat the
 * call. */
void audit_log_apply_map(struct audit_log *log, const struct map *map, struct kho_now now);
/* Returns true if the log has recorded that a collection's auditing is off; until then, its
 * accesses must be logged. `map` is the current map, in which the collection must be unaudited. */
bool audit_log_noted_off(const struct audit_log *log, const struct map *map, uint32_t collection);
/* Logs an event; see audit_buffer_add_event(). Returns false if the buffer is full, or if the log
 * does not run. */
bool audit_log_event(struct audit_log *log, enum audit_action action,
                     const struct audit_client *client, uint32_t collection, const char *text,
                     struct kho_now now);
/* Returns true while entries cannot be made durable because of an error. */
bool audit_log_failing(const struct audit_log *log);
/* Returns true if `keys` keys or ranges and one event may be added to the buffer now: they fit, and
 * no entry has waited for the disk for AUDIT_WINDOW_MS. If it is false and the log is not failing,
 * it becomes true after one of the log's ops has completed. */
bool audit_log_ready(const struct audit_log *log, uint32_t keys, struct kho_now now);
/* Returns the size limit: options.audit_bytes_max, or less while the disk is short of space. */
uint64_t audit_log_limit(const struct audit_log *log);
/* Returns the bytes left below `limit`, or UINT64_MAX if old blocks may be dropped. */
uint64_t audit_log_space(const struct audit_log *log, uint64_t limit);

/* --- Reading ---------------------------------------------------------------------------------- */

/* Records that the auditor of this name has stored the blocks up to `sequence`. */
void audit_log_acknowledge(struct audit_log *log, const char *name, uint64_t sequence);
/* Makes the blocks below `next` readable for auditors, by saving a state file that covers them.
 * `next` must be at most log->buffer.next. Returns false while that is in progress, and true once
 * it is done or has failed. */
bool audit_log_publish(struct audit_log *log, uint64_t next);
/* Returns the sequence after the last readable block. */
uint64_t audit_log_next(const struct audit_log *log);
/* Returns the first sequence of the unbroken run of stored blocks that includes `sequence`. If that
 * block has been freed, it returns the first sequence of the next run. */
uint64_t audit_log_oldest(const struct audit_log *log, uint64_t sequence);
/* Reads a block into *ret_block, which is valid until the next call. Returns 1 on success, and 0 if
 * the block is not published yet or has been freed. The errors are -EAGAIN (retry after an op
 * completes), KHO_EDAMAGED, and KHO_EBUSY (the file cannot be opened now). */
int audit_log_read(struct audit_log *log, uint64_t sequence, struct crypto_bytes *ret_block);

#endif
