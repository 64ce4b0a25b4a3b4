/* audit_log.c: owns the audit log's files, and writes its buffer to them (audit_log.h).
 *
 * Entries collect in one batch while the other is being written. A batch is taken once it is large
 * or FLUSH_NS old. Its blocks are then chained, signed and encrypted, and appended to the last file
 * with one durable write. A new file is begun at each start and when the last one is large. It is
 * created first, then listed in the state file, and only then written.
 *
 * Nothing is ever written twice to one place. After a failed write, the same bytes go to a new file
 * with the same data key. The first failure is retried at once. After the second one the log counts
 * as failing (audit_log_failing()), and retries once per second. A crash can lose both batches, and
 * the next block then has AUDIT_BLOCK_GAP. */
#include "node/audit/audit_log.h"

#include "node/audit/audit_recovery.h"
#include "node/audit/audit_retention.h"

#include <internal/base/quantities.h>
#include <internal/proto/map_changes.h>
#include <internal/proto/map_signature.h>
#include <internal/proto/wire.h>

#include "node/base/disk_remedy.h"
#include <stdio.h>

enum {
    /* The size that triggers a batch's write. It is large because every write also commits the file
     * system's journal. */
    FLUSH_BYTES = 448 << 10,
    /* Requests leave this much of the buffer free for entries about maps, denials and notes. */
    EVENT_RESERVE_BYTES = 32 << 10,
    EVENT_HEADERS = 2 * AUDIT_ENTRY_HEADER + AUDIT_CLIENT_SIZE,
    EVENT_BYTES_MAX = EVENT_HEADERS + AUDIT_EVENT_MAX,
    SETTING_TEXT_SIZE = 96,
    SETTING_BYTES_MAX = EVENT_HEADERS + SETTING_TEXT_SIZE,
    BLOCK_BUFFER_BYTES = AUDIT_BLOCK_MAX + CRYPTO_DIGEST_SIZE
};

_Static_assert(FLUSH_BYTES + KHO_FRAME_ENTRIES_MAX * AUDIT_KEY_BYTES_MAX + EVENT_RESERVE_BYTES <=
                   AUDIT_BUFFER_BYTES - AUDIT_BLOCK_OVERHEADS,
               "the largest request must fit into a batch that is too small to be written");

#define WINDOW_NS (AUDIT_WINDOW_MS * UINT64_C(1000000))
#define FLUSH_NS  (WINDOW_NS / 2) /* the other half of WINDOW_NS is left for the write */

static bool is_active(const struct audit_log *log)
{
    return log->phase == AUDIT_RUNNING || log->phase == AUDIT_STOPPING;
}

static struct audit_file *last_file(struct audit_log *log)
{
    KHO_ASSERT(log->state.file_count > 0);
    return &log->state.files[log->state.file_count - 1];
}

static void submit(void *log, struct op *op)
{
    op->owner = OP_OWNER_AUDIT;
    op->conn = -1;
    env_push_op(((struct audit_log *)log)->env, op);
}

static bool retry_failing(const struct audit_retry *retry)
{
    return retry->failures > 1;
}

static void retry_failed(struct audit_log *log, struct audit_retry *retry, const char *what,
                         int error, struct kho_now now)
{
    char text[96];
    if (retry->failures < 2)
        env_log(log->env, EVENT_WARNING, "%s failed, and is tried again: %s; %s", what,
                env_error_text(error, text, sizeof text),
                env_open_error_transient(error) ? "check the node's limits" : disk_remedy(error));
    retry->failures += retry->failures < 2;
    retry->at_ns = now.mono_ns + (retry_failing(retry) ? SECOND_NS : 0);
}

/* --- The state file --------------------------------------------------------------------------- */

static bool key_is_current(const struct audit_log *log)
{
    return kho_id_equal(&log->saved.key_id, &log->options->keyring.keys[0].id);
}

/* Returns true if the durable state file lists the last audit file and has `running` set. */
static bool file_is_listed(const struct audit_log *log)
{
    const struct audit_state *state = &log->state;
    return state->file_count > 0 && log->saved.last_file == state->files[state->file_count - 1].id;
}

static bool state_is_due(const struct audit_log *log)
{
    bool awaited = log->saved.next < log->awaited && log->awaited <= log->state.next;
    /* Wait while an audit file is being created, since the state must then be saved again. */
    bool creating = log->write_busy && log->write_op.kind == OP_OPEN;
    return !atomic_file_busy(&log->state_file) && !creating &&
           (log->state_dirty || awaited || !key_is_current(log));
}

static void state_save(struct audit_log *log)
{
    const struct shard_options *options = log->options;
    uint8_t *to = atomic_file_prepare(&log->state_file, audit_state_size(&log->state));
    KHO_ASSERT(to != NULL); /* audit_log_create() has prepared the largest size */
    audit_state_encode(&log->state, options, to);

    /* Once this state is durable, auditors may read the blocks below `next` (R13.4), and the last
     * file may be written, because recovery will find it. */
    log->saving =
        (struct audit_saved){.next = log->state.next, .key_id = options->keyring.keys[0].id};
    if (is_active(log) && log->state.file_count > 0)
        log->saving.last_file = last_file(log)->id;

    /* Even a write that fails may replace the file, so its master key counts as needed from now
     * on. */
    if (kho_id_is_zero(&log->saved.key_id))
        log->saved.key_id = log->saving.key_id;
    log->saved.key_in_doubt |= !key_is_current(log);

    log->state_dirty = false;
    atomic_file_start(&log->state_file);
}

static void state_completed(struct audit_log *log, struct op *op, struct kho_now now)
{
    int status = atomic_file_completed(&log->state_file, op);
    if (status == 0) {
        log->saved = log->saving;
        log->state_retry = (struct audit_retry){0};
    } else if (status < 0) {
        log->state_dirty = true;
        retry_failed(log, &log->state_retry, "replacing the file 'audit-state'", status, now);
    }
}

bool audit_log_publish(struct audit_log *log, uint64_t next)
{
    if (audit_log_next(log) >= next)
        return true;

    /* Await the lowest requested sequence, or new requests could delay the save forever. */
    if (log->awaited <= log->saved.next || next < log->awaited)
        log->awaited = next;

    /* While blocks cannot be written, publish those that are durable. The auditor would otherwise
     * wait for as long as the disk fails. */
    if (!retry_failing(&log->write_retry))
        return retry_failing(&log->state_retry);
    log->awaited = kho_min(log->awaited, log->state.next);
    return log->saved.next == log->state.next || retry_failing(&log->state_retry);
}

/* --- Writing ---------------------------------------------------------------------------------- */

/* Returns the size at which a file is closed. Recovery reads at most about that much. */
static uint64_t file_bytes_max(const struct audit_log *log)
{
    uint64_t limit = audit_log_limit(log);
    return kho_max(kho_min(limit / 32, 32u << 20), limit / (AUDIT_FILES_MAX / 2));
}

static void write_submit(struct audit_log *log, struct op op, uint64_t file)
{
    log->write_op = op;
    log->write_op.file = AUDIT_HANDLE_WRITE;
    log->write_op.name = (struct file_name){.kind = FILE_AUDIT, .id = file};
    log->write_busy = true;
    submit(log, &log->write_op);
}

static void file_created(struct audit_log *log, uint64_t id)
{
    struct audit_state *state = &log->state;
    struct audit_file file = {.id = id, .first = state->next, .next = state->next};

    /* Blocks that are still to be written may already be encrypted, so the new file keeps their
     * data key (R13.7). */
    if (log->signed_bytes > 0 || (KHO_MUTATION(audit_key_reused) && state->file_count > 0))
        file.key = last_file(log)->key;
    else
        log->options->cipher->random(log->options->cipher, file.key.bytes, CIPHER_KEY_SIZE);

    state->files[state->file_count++] = file;
    log->file_open = log->state_dirty = log->free_due = true;
    log->file_failed = false;
}

/* Links the blocks of log->writing into the hash chain, and signs and encrypts them. Returns 0 or
 * -ENOMEM. After -ENOMEM, the function may be called again. */
static int batch_sign(struct audit_log *log)
{
    const struct shard_options *options = log->options;
    while (log->signed_bytes < log->writing.len) {
        uint8_t *bytes = log->writing.data + log->signed_bytes, *block = bytes + AUDIT_FRAME_HEADER;
        struct audit_header header;
        int status = audit_header_decode(block, AUDIT_BLOCK_MAX, &header);
        KHO_ASSERT(status == 0 && header.sequence == log->signed_next);

        header.shard = options->shard;
        header.cluster = log->map.cluster;
        header.incarnation = options->incarnation;
        header.epoch = log->map.epoch;
        memcpy(header.previous, log->signed_hash, CRYPTO_DIGEST_SIZE);
        memcpy(header.node_key, options->crypto->node_key, CRYPTO_NODE_KEY_SIZE);
        audit_header_encode(&header, block);

        status = audit_block_sign(options->crypto, block, header.length, log->signed_hash);
        if (status != 0)
            return status;

        /* The hash is stored after the block, where recovery finds it to continue the chain.
         * AUDIT_FRAME_FIRST tells recovery that all earlier blocks were already durable. */
        memcpy(block + header.length, log->signed_hash, CRYPTO_DIGEST_SIZE);
        const struct audit_frame frame = {.bytes = bytes,
                                          .length = header.length,
                                          .flags = log->signed_bytes == 0 ? AUDIT_FRAME_FIRST : 0,
                                          .sequence = log->signed_next++};
        audit_frame_encode(options, &last_file(log)->key, &frame);
        log->signed_bytes += audit_frame_span(header.length);
    }
    return 0;
}

static void batch_write(struct audit_log *log, struct kho_now now)
{
    struct audit_batch *batch = &log->writing;

    /* A batch that remains from a failed attempt is written before any newer entries (R13.7). */
    if (batch->len == 0)
        audit_buffer_swap(&log->buffer, batch);

    int status = batch_sign(log);
    if (status != 0) {
        retry_failed(log, &log->write_retry, "signing a block of the audit log", status, now);
        return;
    }

    /* The file uses direct I/O, so the length of a write must be aligned. */
    uint32_t padded = (uint32_t)kho_round_up(batch->len, log->options->alignment);
    memset(batch->data + batch->len, 0, padded - batch->len);
    const struct op op = {.kind = OP_WRITE,
                          .flags = KHO_MUTATION(audit_not_synced) ? 0 : OP_WRITE_DURABLE,
                          .offset = last_file(log)->bytes,
                          .data = batch->data,
                          .len = padded};
    write_submit(log, op, last_file(log)->id);
}

static void batch_written(struct audit_log *log, uint32_t bytes)
{
    struct audit_file *file = last_file(log);
    file->next = log->state.next = log->signed_next;
    memcpy(log->state.hash, log->signed_hash, CRYPTO_DIGEST_SIZE);
    file->bytes += bytes;
    log->bytes += bytes;
    log->writing.len = log->signed_bytes = 0;
    log->write_retry = (struct audit_retry){0};
    log->free_due |= log->state.auditor_count == 0;
}

static void write_completed(struct audit_log *log, const struct op *op, struct kho_now now)
{
    log->write_busy = false;
    if (op->kind == OP_CLOSE_FILE) {
        log->file_open = false;
    } else if (op->kind == OP_OPEN && op->result < 0) {
        retry_failed(log, &log->write_retry, "creating an audit file", op->result, now);
    } else if (op->kind == OP_OPEN) {
        file_created(log, op->name.id);

        /* If a batch still waits, the failures keep counting. A disk that can create files may
         * still be unable to write them. */
        if (log->writing.len == 0)
            log->write_retry = (struct audit_retry){0};
    } else if (op->result == (int32_t)op->len) {
        batch_written(log, op->len);
    } else {
        /* The batch is retried in a new file, because a failed write is final for this one (R4). */
        log->file_failed = true;
        retry_failed(log, &log->write_retry, "writing to the audit log",
                     op->result < 0 ? op->result : -EIO, now);
    }
}

static bool is_drained(const struct audit_log *log)
{
    return log->writing.len == 0 && log->buffer.batch.len == 0;
}

/* Returns true if a stopping log has no more blocks to write, or has given up on them. */
static bool writing_has_ended(const struct audit_log *log)
{
    return log->phase == AUDIT_STOPPING && (is_drained(log) || audit_log_failing(log));
}

static bool file_must_close(const struct audit_log *log)
{
    const struct audit_state *state = &log->state;
    return log->file_failed || writing_has_ended(log) ||
           (state->files[state->file_count - 1].bytes >= file_bytes_max(log) &&
            state->file_count < AUDIT_FILES_MAX && log->phase == AUDIT_RUNNING);
}

/* Returns the time at which write_step() next has work to do, or UINT64_MAX. */
static uint64_t write_deadline(const struct audit_log *log)
{
    const struct audit_batch *filling = &log->buffer.batch;
    if (log->write_busy)
        return UINT64_MAX;
    if (!log->file_open)
        return writing_has_ended(log) ? UINT64_MAX : log->write_retry.at_ns;
    if (file_must_close(log))
        return 0;
    if (!file_is_listed(log) || is_drained(log))
        return UINT64_MAX;
    if (log->writing.len > 0 || filling->len >= FLUSH_BYTES || log->phase == AUDIT_STOPPING)
        return log->write_retry.at_ns;
    return filling->since_ns + FLUSH_NS;
}

static void write_step(struct audit_log *log, struct kho_now now)
{
    const struct op create = {.kind = OP_OPEN, .flags = OP_OPEN_CREATE | OP_OPEN_DIRECT};
    if (log->file_open && file_must_close(log))
        write_submit(log, (struct op){.kind = OP_CLOSE_FILE}, last_file(log)->id);
    else if (log->file_open)
        batch_write(log, now);
    else if (log->state.file_count < AUDIT_FILES_MAX)
        write_submit(log, create, log->state.next_file++);
    else
        retry_failed(log, &log->write_retry, "creating one more audit file", KHO_EAUDIT, now);
}

bool audit_log_file_lost(struct audit_log *log, struct file_name name)
{
    if (name.kind == FILE_AUDIT_STATE)
        log->state_dirty = true;
    else if (log->file_open && last_file(log)->id == name.id)
        log->file_failed = true;
    return name.kind == FILE_AUDIT_STATE;
}

bool audit_log_failing(const struct audit_log *log)
{
    return retry_failing(&log->write_retry) ||
           (retry_failing(&log->state_retry) && !file_is_listed(log));
}

bool audit_log_ready(const struct audit_log *log, uint32_t keys, struct kho_now now)
{
    const struct audit_batch *oldest = log->writing.len > 0 ? &log->writing : &log->buffer.batch;
    bool stalled = oldest->len > 0 && now.mono_ns >= oldest->since_ns + WINDOW_NS &&
                   !KHO_MUTATION(audit_window_ignored);
    /* Wait until the state file has `running` set, or a crash would look like a clean stop. */
    return log->phase == AUDIT_RUNNING && log->saved.last_file != 0 && !stalled &&
           audit_buffer_has_room(&log->buffer, keys * AUDIT_KEY_BYTES_MAX + EVENT_RESERVE_BYTES);
}

void audit_log_set_disk_free(struct audit_log *log, uint64_t free_bytes)
{
    uint64_t reserve = log->options->reserve_bytes;
    uint64_t least = kho_max(reserve / 8 / log->options->shard_count, 1u << 20);
    if (free_bytes >= reserve / 4 * 3 || !is_active(log))
        log->disk_limit = UINT64_MAX;
    else if (log->disk_limit == UINT64_MAX)
        log->disk_limit = kho_max(log->bytes, least);
}

uint64_t audit_log_limit(const struct audit_log *log)
{
    return kho_min(log->options->audit_bytes_max, log->disk_limit);
}

uint64_t audit_log_space(const struct audit_log *log, uint64_t limit)
{
    uint64_t used = log->bytes + log->writing.len + log->buffer.batch.len;
    return log->state.auditor_count > 0 ? limit - kho_min(limit, used) : UINT64_MAX;
}

/* --- Events and maps -------------------------------------------------------------------------- */

bool audit_log_event(struct audit_log *log, enum audit_action action,
                     const struct audit_client *client, uint32_t collection, const char *text,
                     struct kho_now now)
{
    if (log->phase != AUDIT_RUNNING || !audit_buffer_has_room(&log->buffer, EVENT_BYTES_MAX))
        return false;
    audit_buffer_add_event(&log->buffer, action, client, collection, text, now);
    log->entries++;
    return true;
}

static void note(struct audit_log *log, const char *text, struct kho_now now)
{
    audit_log_event(log, AUDIT_ACTION_NOTE, NULL, 0, text, now);
}

static void activate(struct audit_log *log, struct kho_now now)
{
    struct audit_state *state = &log->state;
    bool crashed = state->running && !KHO_MUTATION(audit_gap_hidden);

    log->phase = AUDIT_RUNNING;
    log->buffer.next = log->signed_next = state->next;
    log->buffer.next_flags = crashed ? AUDIT_BLOCK_GAP : 0;
    memcpy(log->signed_hash, state->hash, CRYPTO_DIGEST_SIZE);
    state->running = true;

    for (uint32_t i = 0; i < state->file_count; i++)
        log->bytes += state->files[i].bytes;
    note(log,
         crashed ? "the shard started after a crash, so the last entries before it may be missing"
                 : "the shard started",
         now);
}

/* The context for writing the audit entries that describe one cluster map. */
struct map_entries {
    struct audit_log *log;
    const struct map *map;
    const struct audit_client *signer; /* the map's signer; NULL if it is not verified */
    struct kho_now now;
    bool cut; /* the buffer has no room for further entries */
};

static void map_entry_add(void *arg, const char *changes)
{
    struct map_entries *entries = arg;
    char text[MAP_CHANGES_TEXT_SIZE + 256];
    if (entries->cut || KHO_MUTATION(audit_map_unlogged))
        return;
    entries->cut = !audit_buffer_has_room(&entries->log->buffer, 2 * EVENT_BYTES_MAX);
    snprintf(text, sizeof text, "map of epoch %llu (hash %016llx), signed by %s: %s%s",
             (unsigned long long)entries->map->epoch, (unsigned long long)entries->map->hash,
             entries->signer != NULL ? entries->signer->name
                                     : "an admin who cannot be verified now",
             changes, entries->cut ? "; further changes may be left out for lack of space" : "");
    audit_log_event(entries->log, AUDIT_ACTION_MAP, entries->signer, 0, text, entries->now);
}

/* Returns true if the collection was unaudited in the last map that was logged. Returns false if
 * that map did not have the collection. */
static bool was_unaudited(const struct audit_log *log, uint32_t id)
{
    struct map_collection before = {0};
    map_find_collection(&log->map, id, &before);
    return before.unaudited;
}

/* A map that skips epochs can turn objects into records or back (map_limits.c). Chunks are then
 * logged under other fingerprints than a search for a key expects. */
static bool setting_changed(const struct audit_log *log, const struct map_collection *collection)
{
    struct map_collection before = {.objects = collection->objects};
    map_find_collection(&log->map, collection->id, &before);
    return before.unaudited != collection->unaudited || before.objects != collection->objects;
}

bool audit_log_noted_off(const struct audit_log *log, const struct map *map, uint32_t collection)
{
    return log->map.epoch == map->epoch || was_unaudited(log, collection);
}

/* Returns the room that logging this map needs: that for the notes on settings, and for one entry
 * of changes. Further entries are added only if they fit. */
static uint32_t map_log_bytes(const struct audit_log *log, const struct map *map)
{
    uint32_t bytes = EVENT_BYTES_MAX;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection collection;
        map_collection(map, i, &collection);
        bytes += setting_changed(log, &collection) ? SETTING_BYTES_MAX : 0;
    }
    return bytes;
}

/* Logs a note for each collection whose auditing has changed. The note has the
 * collection's id, so a search for accesses to that collection shows it. Without a previous map,
 * the note names no signer, because it is unknown who made the change. */
static void settings_log(struct audit_log *log, const struct map *map,
                         const struct audit_client *signer, struct kho_now now)
{
    bool compared = log->map.bytes != NULL;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection collection;
        char text[SETTING_TEXT_SIZE];
        map_collection(map, i, &collection);
        if (!setting_changed(log, &collection))
            continue;

        /* If auditing was not turned on or off, the change is whether the collection has
         * objects. The undo recognizes the words "was turned off" (archive/writes.c). */
        if (was_unaudited(log, collection.id) == collection.unaudited)
            snprintf(text, sizeof text, "'%s' is now audited as %s", collection.name,
                     collection.objects ? "objects" : "records");
        else
            snprintf(text, sizeof text, "auditing of '%s' %s %s", collection.name,
                     compared ? "was turned" : "is", collection.unaudited ? "off" : "on");

        audit_buffer_add_event(&log->buffer, AUDIT_ACTION_NOTE, compared ? signer : NULL,
                               collection.id, text, now);
        log->entries++;
    }
}

static void map_log(struct audit_log *log, const struct map *map, struct kho_now now)
{
    struct principal signer = {0};
    bool known = map->security.signature_len > 0 &&
                 map_signer(log->options->crypto, map, map->changed_ms / 1000, &signer) == 0;
    struct audit_client client = {.role = signer.role};
    memcpy(client.name, signer.name, sizeof client.name);
    memcpy(client.fingerprint, signer.fingerprint, sizeof client.fingerprint);

    struct map_entries entries = {
        .log = log, .map = map, .signer = known ? &client : NULL, .now = now};
    settings_log(log, map, entries.signer, now); /* first, as the changes may fill the buffer */
    map_changes_describe_all(log->map.bytes != NULL ? &log->map : NULL, map, map_entry_add,
                             &entries);
}

/* Keeps a copy of the map, so that the next one can be compared with it. */
static void map_keep(struct audit_log *log, const struct map *map)
{
    env_release(log->env, log->map_bytes, log->map.length);
    log->map_bytes = env_allocate(log->env, map->length, 0);
    log->map = (struct map){.cluster = map->cluster, .epoch = map->epoch};
    if (log->map_bytes == NULL)
        return;
    memcpy(log->map_bytes, map->bytes, map->length);
    int status = map_decode(log->map_bytes, map->length, &log->map);
    KHO_ASSERT(status == 0);
}

void audit_log_apply_map(struct audit_log *log, const struct map *map, struct kho_now now)
{
    if (log->phase == AUDIT_IDLE)
        activate(log, now);
    if (log->phase != AUDIT_RUNNING ||
        !audit_buffer_has_room(&log->buffer, map_log_bytes(log, map)))
        return;

    map_log(log, map, now);
    map_keep(log, map);

    log->free_due = true;
    log->state_dirty |=
        audit_retention_apply_map(&log->state, &map->security, log->buffer.next - 1, now.wall_ms);
}

/* --- Freeing ---------------------------------------------------------------------------------- */

static void unlink_submit(struct audit_log *log, uint64_t id)
{
    log->unlink_op =
        (struct op){.kind = OP_UNLINK, .file = -1, .name = {.kind = FILE_AUDIT, .id = id}};
    log->unlink_busy = true;
    submit(log, &log->unlink_op);
}

/* Returns true if the file may be freed. Without an auditor, the log keeps a quarter of its size
 * limit free, so that it is not full as soon as the first auditor is added. */
static bool file_is_unnecessary(const struct audit_log *log, const struct audit_file *file)
{
    if (file->first == file->next)
        return true;
    if (log->state.auditor_count > 0)
        return audit_retention_held(&log->state, file, NULL) == 0;
    return log->bytes > kho_min(log->options->audit_bytes_max / 4 * 3, log->disk_limit) ||
           log->state.file_count > AUDIT_FILES_MAX / 4 * 3;
}

/* Frees an audit file. It unlinks it before saving the state, so that a full disk gains space. */
static void file_free(struct audit_log *log, uint32_t index, struct kho_now now)
{
    struct audit_state *state = &log->state;
    struct audit_file *file = &state->files[index];

    if (state->auditor_count == 0 && file->first < file->next) {
        char text[128];
        snprintf(text, sizeof text,
                 "blocks %llu to %llu were dropped, because no auditor is listed",
                 (unsigned long long)file->first, (unsigned long long)file->next - 1);
        note(log, text, now);
        log->dropped_blocks += file->next - file->first;
    }

    unlink_submit(log, file->id);
    log->bytes -= file->bytes;
    log->freed_bytes += file->bytes;
    memmove(file, file + 1, (--state->file_count - index) * sizeof *file);
    log->state_dirty = true;
}

/* Frees at most one file, and never the last: new blocks go there, and recovery scans it for those
 * that the state file does not cover. */
static void free_step(struct audit_log *log, struct kho_now now)
{
    const struct audit_state *state = &log->state;

    /* The files that the state did not list at startup go first. */
    if (log->found_count > 0) {
        unlink_submit(log, log->found[--log->found_count].name.id);
        return;
    }

    for (uint32_t i = 0; i + 1 < state->file_count; i++) {
        if (!file_is_unnecessary(log, &state->files[i]))
            continue;

        /* A file that is being read stays for now. `free_due` remains set, so a later step frees
         * it. */
        if (!log->reader.busy || log->reader.name.id != state->files[i].id)
            file_free(log, i, now);
        return;
    }

    log->free_due = false;
}

/* --- Lifecycle -------------------------------------------------------------------------------- */

int audit_log_create(const struct shard_options *options, struct shard_env *env,
                     struct audit_log **ret_log)
{
    struct audit_log *log = env_allocate(env, sizeof *log, 0);
    if (log == NULL)
        return -ENOMEM;

    memset(log, 0, sizeof *log);
    log->options = options;
    log->env = env;

    /* Sequences and file ids start at 1, because 0 means none. */
    log->state.next = log->state.next_file = 1;
    log->disk_limit = UINT64_MAX;

    const struct atomic_file_owner owner = {
        .env = env, .alignment = options->alignment, .submit = submit, .argument = log};
    atomic_file_init(&log->state_file, owner, FILE_AUDIT_STATE, AUDIT_HANDLE_STATE);

    int status = audit_reader_init(&log->reader, options, env);
    log->buffer.batch.data = env_allocate(env, AUDIT_BUFFER_BYTES, options->alignment);
    log->writing.data = env_allocate(env, AUDIT_BUFFER_BYTES, options->alignment);
    log->block = env_allocate(env, BLOCK_BUFFER_BYTES, 0);

    /* The state's buffer gets its largest size now, so that saving it never needs an allocation. */
    if (status != 0 || log->buffer.batch.data == NULL || log->writing.data == NULL ||
        log->block == NULL || atomic_file_prepare(&log->state_file, AUDIT_STATE_MAX) == NULL) {
        audit_log_destroy(log);
        return -ENOMEM;
    }

    *ret_log = log;
    return 0;
}

void audit_log_destroy(struct audit_log *log)
{
    if (log == NULL)
        return;

    struct shard_env *env = log->env;
    atomic_file_fini(&log->state_file);
    audit_reader_fini(&log->reader);
    env_release(env, log->buffer.batch.data, AUDIT_BUFFER_BYTES);
    env_release(env, log->writing.data, AUDIT_BUFFER_BYTES);
    env_release(env, log->block, BLOCK_BUFFER_BYTES);
    env_release(env, log->map_bytes, log->map.length);
    env_release(env, log->found, log->found_capacity * sizeof *log->found);
    env_wipe(log->state.files, sizeof log->state.files);
    env_release(env, log, sizeof *log);
}

void audit_log_start(struct audit_log *log, const struct file_found *files, size_t count)
{
    audit_recovery_start(log, files, count);
}

void audit_log_completed(struct audit_log *log, struct op *op, struct kho_now now)
{
    if (op == &log->write_op) {
        write_completed(log, op, now);
    } else if (op == &log->state_file.op) {
        state_completed(log, op, now);
    } else if (op == &log->unlink_op) {
        log->unlink_busy = false; /* after a failure, the next start removes the file */
    } else {
        KHO_ASSERT(op == &log->reader.op);
        audit_reader_completed(&log->reader);
        if (!log->reader.busy)
            audit_recovery_continue(log);
    }
}

/* Records a clean stop in the state file once all blocks are durable. Enters AUDIT_STOPPED when
 * that file has been written, or its write has failed twice. */
static void stop_step(struct audit_log *log)
{
    if (!writing_has_ended(log) || log->write_busy || log->file_open)
        return;
    if (log->state.running && is_drained(log)) {
        log->state.running = false;
        log->state_dirty = true;
    }

    if (!atomic_file_busy(&log->state_file) && !log->unlink_busy && !log->reader.busy &&
        (!log->state_dirty || retry_failing(&log->state_retry)))
        log->phase = AUDIT_STOPPED;
}

void audit_log_step(struct audit_log *log, struct kho_now now)
{
    if (log->phase == AUDIT_STOPPING)
        stop_step(log);
    if (!is_active(log))
        return;

    if (now.mono_ns >= log->expiry_check_ns) {
        log->expiry_check_ns = now.mono_ns + SECOND_NS;
        log->state_dirty |= audit_retention_expire(&log->state, now.wall_ms);
        log->free_due = true; /* an auditor may have expired, or the size limit changed */
    }

    if (log->free_due && !log->unlink_busy && log->phase == AUDIT_RUNNING)
        free_step(log, now);
    if (write_deadline(log) <= now.mono_ns)
        write_step(log, now);

    /* The state is saved last, so that it includes what the steps above have changed. */
    if (state_is_due(log) && log->state_retry.at_ns <= now.mono_ns)
        state_save(log);
}

uint64_t audit_log_deadline(const struct audit_log *log)
{
    if (!is_active(log))
        return UINT64_MAX;
    return kho_min(write_deadline(log), state_is_due(log) ? log->state_retry.at_ns : UINT64_MAX);
}

void audit_log_stop(struct audit_log *log, struct kho_now now)
{
    if (log->phase == AUDIT_IDLE)
        log->phase = AUDIT_STOPPED;
    if (log->phase != AUDIT_RUNNING)
        return;
    note(log, "the shard stopped", now);
    log->buffer.block.flags |= AUDIT_BLOCK_STOP;
    log->phase = AUDIT_STOPPING;
}

/* Adds 1 to old_key_files if the state file may need an old master key, even with auditing off. */
static void encryption_stats(const struct audit_log *log, uint64_t *stats)
{
    const struct audit_saved *saved = &log->saved;
    if (log->phase < AUDIT_IDLE || log->phase == AUDIT_UNUSABLE)
        return;
    if (saved->key_in_doubt || (!key_is_current(log) && !kho_id_is_zero(&saved->key_id)))
        stats[STAT_old_key_files]++;
}

/* Estimates the size of a file's last `count` blocks. Only the average size of a block is known. */
static uint64_t last_blocks_bytes(const struct audit_file *file, uint64_t count)
{
    uint64_t blocks = file->next - file->first;
    return count == 0 ? 0 : file->bytes - file->bytes / blocks * (blocks - count);
}

uint64_t audit_log_percent(const struct audit_log *log, const char *auditor)
{
    const struct audit_state *state = &log->state;
    if (!is_active(log))
        return 0;

    uint64_t held_bytes = 0;
    for (const struct audit_file *f = state->files; f < state->files + state->file_count; f++)
        held_bytes += last_blocks_bytes(f, audit_retention_held(state, f, auditor));
    return stat_percent(held_bytes, audit_log_limit(log));
}

void audit_log_stats(const struct audit_log *log, uint64_t *stats)
{
    const struct audit_state *state = &log->state;
    encryption_stats(log, stats);
    if (!is_active(log))
        return;

    stats[STAT_audit_entries] = log->entries;
    stats[STAT_audit_bytes] = log->bytes;
    stats[STAT_audit_limit_bytes] = audit_log_limit(log);
    stats[STAT_audit_dropped_blocks] = log->dropped_blocks;
    stats[STAT_audit_percent] = audit_log_percent(log, NULL);

    for (const struct audit_file *f = state->files; f < state->files + state->file_count; f++)
        stats[STAT_audit_backlog_bytes] += last_blocks_bytes(f, audit_retention_backlog(state, f));

    /* No auditor has the entries that are still in memory. A node's removal must wait for them. */
    for (uint32_t i = 0; i < state->auditor_count; i++) {
        if (state->auditors[i].removed_ms == 0) {
            stats[STAT_audit_backlog_bytes] += log->writing.len + log->buffer.batch.len;
            break;
        }
    }
}
