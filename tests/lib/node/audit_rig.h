/* audit_rig.h: an audit log on an in-memory disk, without a shard around it. */
#ifndef KHO_TESTS_LIB_NODE_AUDIT_RIG_H
#define KHO_TESTS_LIB_NODE_AUDIT_RIG_H

#include "node/audit/audit_log.h"
#include "tests/lib/fake_cipher.h"
#include "tests/lib/node/memory_disk.h"

#include <internal/proto/map_signature.h>
#include <internal/proto/wire.h>

struct audit_rig {
    struct shard_options options; /* a test may change them before a start */
    struct shard_env env;
    struct memory_disk disk;
    struct fake_crypto node, admin;
    struct fake_cipher cipher;
    struct audit_log *log; /* NULL while it is down */
    struct kho_now now;
    uint8_t map_bytes[4096];
    struct map map;
    /* Decides on each op before it is executed, unless it is NULL. It returns 0 to execute the op,
     * an error to fail it, or 1 to keep it from completing. */
    int (*filter)(struct audit_rig *rig, const struct op *op);
    uint64_t bytes_read;
};

/* Executes ops until the log has nothing to do at the current time. */
static inline void audit_rig_step(struct audit_rig *rig)
{
    for (;;) {
        audit_log_step(rig->log, rig->now);
        struct queue *link = queue_pop(&rig->env.outbox);
        if (link == NULL)
            break;
        struct op *op = KHO_CONTAINER_OF(link, struct op, link);
        op->result = rig->filter != NULL ? rig->filter(rig, op) : 0;
        if (op->result > 0)
            continue;
        if (op->result == 0)
            memory_disk_execute(&rig->disk, op);
        rig->bytes_read += op->kind == OP_READ && op->result > 0 ? (uint64_t)op->result : 0;
        audit_log_completed(rig->log, op, rig->now);
    }
}

static inline void audit_rig_sleep(struct audit_rig *rig, uint64_t ms)
{
    rig->now.mono_ns += ms * 1000000;
    rig->now.wall_ms += ms;
    audit_rig_step(rig);
}

/* Signs the next map, and gives it to a running log. Each letter is the name of an auditor; they
 * must be in ascending order. */
static inline void audit_rig_set_auditors(struct audit_rig *rig, const char *letters)
{
    static const uint16_t table[] = {0};
    static const uint32_t since[] = {1};
    uint8_t auditors[KHO_AUDITORS_MAX][MAP_AUDITOR] = {{0}};
    const struct map_node node = {.name = "a",
                                  .address = "localhost",
                                  .incarnation = {{11}},
                                  .port = 7000,
                                  .shards = 1,
                                  .weight = 1,
                                  .state = MAP_NODE_UP,
                                  .since = 1};
    struct map_parts parts = {
        .cluster = {{1}},
        .epoch = rig->map.epoch + 1,
        .partitions = 1,
        .replicas = 1,
        .width = 1,
        .node_count = 1,
        .nodes = &node,
        .table = table,
        .since = since,
        .security = {.level = KHO_SECURITY_ENFORCED, .auditors = auditors[0]}};
    for (; *letters != '\0'; letters++)
        auditors[parts.security.auditor_count++][0] = (uint8_t)*letters;
    map_parts_set_signer(&parts, &rig->admin.crypto);
    size_t length = map_size(&parts);
    KHO_ASSERT(length <= sizeof rig->map_bytes);
    map_encode(&parts, rig->map_bytes);
    KHO_ASSERT(map_sign(&rig->admin.crypto, rig->map_bytes, length) == 0);
    KHO_ASSERT(map_decode(rig->map_bytes, length, &rig->map) == 0);
    if (rig->log != NULL) {
        audit_log_apply_map(rig->log, &rig->map, rig->now);
        audit_rig_sleep(rig, AUDIT_WINDOW_MS);
    }
}

/* The log's limit is 1 MiB. It is encrypted with the master key 1. */
static inline struct audit_rig *audit_rig_create(const char *auditors)
{
    struct audit_rig *rig = calloc(1, sizeof *rig);
    KHO_ASSERT(rig != NULL);
    shard_options_init(&rig->options);
    memory_disk_init(&rig->disk);
    fake_crypto_init(&rig->node, KHO_ROLE_NODE, "a", 0);
    fake_crypto_init(&rig->admin, KHO_ROLE_ADMIN, "admin", 0);
    fake_cipher_init(&rig->cipher, 1);
    rig->options.incarnation.bytes[0] = 11;
    rig->options.crypto = &rig->node.crypto;
    rig->options.cipher = &rig->cipher.cipher;
    rig->options.audit_bytes_max = 1 << 20;
    fake_keyring_add(&rig->options.keyring, 1);
    rig->now = (struct kho_now){.mono_ns = 1000000000, .wall_ms = 1700000000000};
    audit_rig_set_auditors(rig, auditors);
    return rig;
}

/* Ends the process. The disk keeps what is not durable, unless memory_disk_crash() follows. */
static inline void audit_rig_kill(struct audit_rig *rig)
{
    audit_log_destroy(rig->log);
    rig->log = NULL;
    KHO_ASSERT(rig->env.memory_bytes == 0);
    medium_close_all(&rig->disk.medium);
}

static inline void audit_rig_power_cut(struct audit_rig *rig)
{
    audit_rig_kill(rig);
    memory_disk_crash(&rig->disk);
}

static inline void audit_rig_stop(struct audit_rig *rig)
{
    audit_log_stop(rig->log, rig->now);
    audit_rig_step(rig);
    KHO_ASSERT(rig->log->phase == AUDIT_STOPPED);
    audit_rig_power_cut(rig);
}

static inline void audit_rig_destroy(struct audit_rig *rig)
{
    audit_rig_kill(rig);
    memory_disk_fini(&rig->disk);
    free(rig);
}

/* Recovers the log. Returns false, with the log down, if that fails. */
static inline bool audit_rig_recover(struct audit_rig *rig)
{
    struct file_found files[MEMORY_FILES];
    env_init(&rig->env, 64 << 20, 1);
    KHO_ASSERT(audit_log_create(&rig->options, &rig->env, &rig->log) == 0);
    audit_log_start(rig->log, files, memory_disk_list(&rig->disk, files, MEMORY_FILES));
    audit_rig_step(rig);
    if (rig->log->phase != AUDIT_IDLE) {
        audit_rig_kill(rig);
        return false;
    }
    return true;
}

/* Recovers the log and gives it the map. Returns false, with the log down, if recovery fails. */
static inline bool audit_rig_start(struct audit_rig *rig)
{
    if (!audit_rig_recover(rig))
        return false;
    audit_log_apply_map(rig->log, &rig->map, rig->now);
    audit_rig_sleep(rig, AUDIT_WINDOW_MS);
    return true;
}

/* Adds an event to the buffer. */
static inline void audit_rig_add(struct audit_rig *rig, const char *text)
{
    KHO_ASSERT(audit_log_event(rig->log, AUDIT_ACTION_NOTE, NULL, 0, text, rig->now));
}

/* Writes `count` blocks, each with one event. Returns the sequence of the last. */
static inline uint64_t audit_rig_write(struct audit_rig *rig, const char *text, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        audit_rig_add(rig, text);
        audit_rig_sleep(rig, AUDIT_WINDOW_MS);
    }
    return rig->log->buffer.next - 1;
}

/* Makes all durable blocks readable, as far as the disk allows. Returns the next sequence. */
static inline uint64_t audit_rig_publish(struct audit_rig *rig)
{
    audit_log_publish(rig->log, rig->log->state.next);
    audit_rig_step(rig);
    return audit_log_next(rig->log);
}

/* Returns the final result of audit_log_read(). */
static inline int audit_rig_read(struct audit_rig *rig, uint64_t sequence,
                                 struct crypto_bytes *ret_block)
{
    int status;
    while ((status = audit_log_read(rig->log, sequence, ret_block)) == -EAGAIN)
        audit_rig_step(rig);
    return status;
}

static inline uint64_t audit_rig_stat(const struct audit_rig *rig, enum wire_stat stat)
{
    uint64_t stats[STAT_COUNT] = {0};
    audit_log_stats(rig->log, stats);
    return stats[stat];
}

/* Returns the file that the log is writing. */
static inline struct inode *audit_rig_last_file(struct audit_rig *rig)
{
    const struct audit_state *state = &rig->log->state;
    return memory_disk_file(&rig->disk, FILE_AUDIT, state->files[state->file_count - 1].id);
}

#endif
