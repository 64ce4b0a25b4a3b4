/* recovery.c: the state machine that opens a shard's directory (see recovery.h). Its phases are:
 *
 *      manifest      Read the manifest, and check the master key and that it belongs here.
 *      temporary     Unlink every *.new file. A file that was not renamed was never used.
 *      map           Read and check the map.
 *      segments      Open every segment, and sync the unsealed ones.
 *      sync dir      Sync the directory, which makes the manifest and the map durable.
 *      unlisted      Handle segments that are not in the manifest. Unlink those that were
 *                    reclaimed or hold only zeros. Keep any other, and record it as damage.
 *      sync unlinks  Sync the directory again if files were unlinked.
 *      replay        Read the log (replay.c).
 *      index         Insert the records that the replay has queued into the index (load_queue.h).
 *
 * No segment is unlinked until the manifest's rename is durable, because the previous manifest may
 * still list it.
 *
 * A blank manifest (blank_manifest.h) yields an empty shard. Startup fails if the manifest is
 * missing, is corrupt, or belongs to another shard. The shard cannot know what it has lost in those
 * cases, and guessing would violate R2. It also fails if the master keys do not fit the manifest.
 * No file has been changed at that point. */
#include "node/store/recovery/recovery.h"

#include "node/base/blank_manifest.h"
#include "node/base/disk_remedy.h"
#include "node/store/format/manifest_keys.h"

enum {
    PHASE_MANIFEST,
    PHASE_TEMPORARY,
    PHASE_MAP,
    PHASE_SEGMENTS,
    PHASE_SYNC_DIR,
    PHASE_UNLISTED_SEGMENTS,
    PHASE_SYNC_UNLINKS,
    PHASE_REPLAY,
    PHASE_INDEX,
    PHASE_DONE
};
/* The steps for one file within a phase. The phase functions are called repeatedly. Their parameter
 * `completed` is true if recovery->op has just completed, and false when the phase begins. */
enum { STEP_OPEN, STEP_READ, STEP_CLOSE, STEP_UNLINK, STEP_SYNC, STEP_YIELD };

#define FILES_REMEDY                                                                               \
    "move this shard's own files back, or reinitialise the data directory and run 'kho node "      \
    "readmit'"

int recovery_init(struct recovery *recovery, struct store_state *shared)
{
    *recovery = (struct recovery){.shared = shared};
    return replay_init(&recovery->replay, shared);
}

static void buffer_release(struct recovery *recovery)
{
    env_release(recovery->shared->env, recovery->buffer, recovery->buffer_bytes);
    recovery->buffer = NULL;
    recovery->buffer_bytes = 0;
}

void recovery_fini(struct recovery *recovery)
{
    if (recovery->shared == NULL)
        return;
    replay_fini(&recovery->replay);
    buffer_release(recovery);
    env_release(recovery->shared->env, recovery->files,
                recovery->file_count * sizeof *recovery->files);
    recovery->shared = NULL;
}

static int fail_start(const struct recovery *recovery, const char *what, int error,
                      const char *remedy)
{
    char text[160];
    env_log(recovery->shared->env, EVENT_ERROR, "cannot start: %s: %s; %s", what,
            env_error_text(error, text, sizeof text), remedy);
    return error;
}

static const char *map_remedy(const struct recovery *recovery)
{
    if (!manifest_encrypts(&recovery->shared->manifest))
        return "copy the newest 'map' file from another node of this cluster";
    return "copy it from another node or shard that has the same map, or else reinitialise the "
           "data directory and run 'kho node readmit'";
}

#define RESOURCE_REMEDY                                                                            \
    "give the node the missing permissions, file descriptors or memory, and restart it"

/* Like fail_start(), for the manifest or the map. A lack of permissions, file descriptors or memory
 * is not damage, and neither is another format version. The remedy is replaced in those cases, so
 * that the admin does not reinitialise the directory. */
static int fail_start_file(const struct recovery *recovery, const char *name, int error,
                           const char *remedy)
{
    char what[64];
    bool damaged = error == KHO_EMALFORMED || error == KHO_ECHECKSUM || error == KHO_EMAP;
    snprintf(what, sizeof what, "the file '%s' %s", name,
             damaged ? "is damaged" : "cannot be read");
    if (error == KHO_EVERSION || error == KHO_EFEATURE)
        remedy = "run the version of kho-node that wrote it";
    else if (error > -1000 && error != -EIO && error != -ENOENT && error != -ENODATA)
        remedy = RESOURCE_REMEDY;
    return fail_start(recovery, what, error, remedy);
}

/* Finds the manifest or the map. Returns NULL if the file does not exist. */
static const struct file_found *file_find(const struct recovery *recovery, enum file_kind kind)
{
    for (size_t i = 0; i < recovery->file_count; i++) {
        const struct file_found *f = &recovery->files[i];
        if (!f->name.temporary && f->name.kind == kind)
            return f;
    }
    return NULL;
}

static int start_step(struct recovery *recovery, enum op_kind kind, struct file_name name,
                      int32_t file, uint8_t step)
{
    uint8_t *data = recovery->buffer;
    uint32_t len = (uint32_t)recovery->buffer_bytes;
    recovery->step = step;
    recovery->op = (struct op){.file = file, .conn = -1, .name = name};
    if (kind == OP_READ) {
        recovery->op.data = data;
        recovery->op.len = len;
    }
    if (kind == OP_OPEN && name.kind == FILE_SEGMENT)
        recovery->op.flags = OP_OPEN_DIRECT;
    state_push_op(recovery->shared, &recovery->op, kind, PURPOSE_RECOVER, recovery);
    return 1;
}

static int phase_begin(struct recovery *recovery, uint8_t phase)
{
    recovery->phase = phase;
    recovery->file_index = 0;
    recovery->read_failed = false;
    recovery->step = STEP_OPEN;
    return 0;
}

/* --- The manifest and the map ----------------------------------------------------------------- */

static int buffer_make(struct recovery *recovery, uint64_t bytes)
{
    uint32_t alignment = recovery->shared->options.alignment;
    buffer_release(recovery);
    bytes = kho_round_up(bytes > 0 ? bytes : 1, alignment);
    if (bytes > MANIFEST_LENGTH_MAX + MANIFEST_CHECKPOINT + alignment)
        return KHO_EMALFORMED;
    recovery->buffer = env_allocate(recovery->shared->env, bytes, alignment);
    if (recovery->buffer == NULL)
        return -ENOMEM;
    recovery->buffer_bytes = bytes;
    memset(recovery->buffer, 0, bytes);
    return 0;
}

/* Reports that the master keys do not fit the manifest. Nothing is damaged, so the message must not
 * suggest reinitialising the directory. */
static int fail_start_key(const struct store_state *shared)
{
    if (kho_id_is_zero(&shared->manifest.key_id))
        env_log(shared->env, EVENT_ERROR,
                "cannot start: the node has a master key, but its data directory is not "
                "encrypted; a secured node needs a new data directory");
    else
        env_log(shared->env, EVENT_ERROR,
                "cannot start: the data directory is encrypted with the master key %08x, which was "
                "not supplied; add that key to the source that --key-file, --key-credential or "
                "--key-command names",
                key_id_short(&shared->manifest.key_id));
    return KHO_EWRONGKEY;
}

static int load_blank_manifest(struct recovery *recovery)
{
    const struct shard_options *options = &recovery->shared->options;
    uint8_t expected[BLANK_MANIFEST_SIZE];
    blank_manifest_encode(&options->incarnation, options->shard, expected);
    if (memcmp(recovery->buffer, expected, sizeof expected) != 0)
        return fail_start(recovery, "the file 'manifest' belongs to another shard", KHO_ESHARD,
                          FILES_REMEDY);

    /* A shard replaces its blank manifest before it stores anything else (R2). */
    for (size_t i = 0; i < recovery->file_count; i++)
        if (!recovery->files[i].name.temporary && recovery->files[i].name.kind != FILE_MANIFEST)
            return fail_start(recovery, "the file 'manifest' is older than the other files",
                              KHO_EDAMAGED, FILES_REMEDY);
    recovery->blank = true;
    return 0;
}

static int load_manifest(struct recovery *recovery)
{
    struct store_state *shared = recovery->shared;
    struct manifest *m = &shared->manifest;
    const struct shard_options *options = &shared->options;
    if (blank_manifest_detect(recovery->buffer, recovery->buffer_bytes))
        return load_blank_manifest(recovery);

    int error = manifest_decode(m, recovery->buffer, recovery->buffer_bytes);
    if (error == KHO_EWRONGKEY)
        return fail_start_key(shared);
    if (error != 0)
        return fail_start_file(recovery, "manifest", error,
                               "reinitialise the data directory with 'kho-node init', then run "
                               "'kho node readmit' and 'kho repair'");

    /* An earlier release would take new kinds of blocks for damage. It refuses the new manifest,
     * which is durable before the shard writes any block. */
    shared->manifest_dirty |= m->old_format;

    if (!kho_id_equal(&m->identity.incarnation, &options->incarnation))
        return fail_start(recovery, "the file 'manifest' belongs to another data directory",
                          KHO_EINCARNATION, FILES_REMEDY);
    if (m->identity.shard != options->shard || m->shard_count != options->shard_count)
        return fail_start(recovery, "the file 'manifest' belongs to another shard", KHO_ESHARD,
                          FILES_REMEDY);
    return 0;
}

static int load_map(struct recovery *recovery)
{
    struct store_state *shared = recovery->shared;
    const uint8_t *bytes = recovery->buffer;

    /* The file is padded, so the map's length is taken from its header (map.h). */
    uint32_t length = kho_load32(bytes + 76);

    /* The manifest's cluster id is saved here, because state_prepare_first_map() overwrites it. */
    struct kho_id cluster = shared->manifest.identity.cluster;
    struct map map;
    int error = KHO_EMALFORMED;

    KHO_ASSERT(recovery->buffer_bytes >= KHO_MAP_HEADER); /* it is at least one alignment unit */
    if (length <= recovery->buffer_bytes)
        error = state_map_copy(shared, bytes, length, &map);
    if (error == 0) {
        error = state_prepare_first_map(shared, &map);
        if (error == 0)
            state_map_adopt(shared, &map);
        else
            state_map_release(shared, &map);
    }
    if (error != 0)
        return fail_start_file(recovery, "map", error, map_remedy(recovery));

    if (!kho_id_equal(&shared->map.cluster, &cluster) ||
        shared->map.partitions != shared->manifest.partitions) {
        return fail_start(recovery, "the file 'map' belongs to another cluster", KHO_ECLUSTER,
                          map_remedy(recovery));
    }

    /* The map decides who may read, so an encrypted shard authenticates it (R10.4). After a crash,
     * the manifest may not have recorded this map yet. */
    if (manifest_encrypts(&shared->manifest)) {
        struct crypto_bytes rest = {bytes + length, recovery->buffer_bytes - length};
        if (!manifest_accepts_map(&shared->manifest, &shared->map, rest))
            return fail_start(recovery, "the file 'map' is not the one that this node stored last",
                              KHO_ECHECKSUM, map_remedy(recovery));
        shared->manifest_dirty |= manifest_record_map(&shared->manifest, &shared->map);
    }

    if (shared->self < 0)
        env_log(shared->env, EVENT_WARNING,
                "the map of epoch %llu does not include this data directory; the node serves no "
                "records until a newer map includes it",
                (unsigned long long)shared->epoch);
    return 0;
}

/* Reads the whole file `found` into the buffer, using the file handle `file`. Call it with
 * `completed` false to start, and then with `completed` true each time recovery->op has completed.
 * Returns 1 if an op is in flight, 0 when done, or an error. */
static int read_small_file(struct recovery *recovery, const struct file_found *found, int32_t file,
                           bool completed)
{
    int result = completed ? recovery->op.result : 0;
    if (!completed) {
        int error = buffer_make(recovery, found->size);
        if (error != 0)
            return error;
        return start_step(recovery, OP_OPEN, found->name, file, STEP_OPEN);
    }

    if (recovery->step == STEP_CLOSE)
        return recovery->read_failed ? -EIO : 0;
    if (recovery->step == STEP_OPEN)
        return result < 0 ? result : start_step(recovery, OP_READ, found->name, file, STEP_READ);

    /* A power cut during an in-place update can leave the checkpoint, at the end of the manifest,
     * unreadable. The rest of the file is still valid, so read it again without the checkpoint.
     * The manifest is not opened for direct I/O, so that length need not be aligned. */
    if (result == -EIO && file == STORE_FILE_MANIFEST &&
        recovery->op.len == recovery->buffer_bytes && recovery->op.len > MANIFEST_CHECKPOINT) {
        memset(recovery->buffer, 0, recovery->buffer_bytes);
        start_step(recovery, OP_READ, found->name, file, STEP_READ);
        recovery->op.len -= MANIFEST_CHECKPOINT;
        return 1;
    }

    if (result < 0)
        recovery->read_failed = true; /* the error is reported once the file is closed */
    return start_step(recovery, OP_CLOSE_FILE, found->name, file, STEP_CLOSE);
}

static int phase_manifest(struct recovery *recovery, bool completed)
{
    const struct file_found *found = file_find(recovery, FILE_MANIFEST);
    if (found == NULL && KHO_MUTATION(emptied_shard_starts))
        return phase_begin(recovery, PHASE_DONE);
    if (found == NULL)
        return fail_start(recovery, "the file 'manifest' is missing", -ENOENT, FILES_REMEDY);

    int state = read_small_file(recovery, found, STORE_FILE_MANIFEST, completed);
    if (state > 0)
        return state;
    if (state < 0)
        return fail_start_file(recovery, "manifest", state, DISK_REMEDY_AT_START);

    int error = load_manifest(recovery);
    return error != 0 ? error : phase_begin(recovery, PHASE_TEMPORARY);
}

static int phase_map(struct recovery *recovery, bool completed)
{
    const struct file_found *found = file_find(recovery, FILE_MAP);
    if (found == NULL) {
        /* Only a shard that has never used a map may lack the file. */
        if (recovery->shared->manifest.segments.count > 0 ||
            recovery->shared->manifest.map_epoch > 0)
            return fail_start(recovery, "the file 'map' is missing", -ENOENT, map_remedy(recovery));
        return phase_begin(recovery, PHASE_SEGMENTS);
    }

    int state = read_small_file(recovery, found, STORE_FILE_MAP, completed);
    if (state > 0)
        return state;
    if (state < 0)
        return fail_start_file(recovery, "map", state, map_remedy(recovery));

    int error = load_map(recovery);
    return error != 0 ? error : phase_begin(recovery, PHASE_SEGMENTS);
}

/* --- Segments and temporary files ------------------------------------------------------------- */

static int phase_temporary(struct recovery *recovery, bool completed)
{
    /* A temporary segment may be a reused file with old records. If it cannot be removed, it is a
     * stray file (R14.5). */
    recovery->shared->stray_files += completed && recovery->op.result < 0 &&
                                     recovery->op.result != -ENOENT &&
                                     recovery->op.name.kind == FILE_SEGMENT;

    recovery->file_index += completed;
    for (; recovery->file_index < recovery->file_count; recovery->file_index++)
        if (recovery->files[recovery->file_index].name.temporary)
            return start_step(recovery, OP_UNLINK, recovery->files[recovery->file_index].name, -1,
                              STEP_UNLINK);
    return phase_begin(recovery, recovery->blank ? PHASE_DONE : PHASE_MAP);
}

static bool segment_is_listed(const struct recovery *recovery, uint64_t id)
{
    const struct manifest *manifest = &recovery->shared->manifest;
    for (uint32_t i = 0; i < manifest->segments.count; i++)
        if (manifest_segment(manifest, i)->id == id)
            return true;
    return false;
}

/* Continues after an op on a segment file that the manifest does not list. Returns 1 if another op
 * is in flight, 0 if the file is dealt with, or an error. */
static int unlisted_segment_step(struct recovery *recovery, const struct file_found *found,
                                 struct kho_now now)
{
    struct store_state *shared = recovery->shared;
    uint64_t start = segment_start(shared->options.alignment);
    int result = recovery->op.result;
    switch (recovery->step) {
    case STEP_OPEN:
        if (result < 0)
            break;
        return start_step(recovery, OP_READ, found->name, recovery->op.file, STEP_READ);
    case STEP_READ:
        /* If the file is unreadable or holds data after its header, it must be kept. Releasing the
         * buffer is the signal for that: STEP_CLOSE unlinks the file only if the buffer still
         * exists. */
        if (result < 0 || (uint64_t)result <= start ||
            !all_zero(recovery->buffer + start, (size_t)result - start))
            buffer_release(recovery);
        return start_step(recovery, OP_CLOSE_FILE, found->name, recovery->op.file, STEP_CLOSE);
    case STEP_CLOSE:
        if (recovery->buffer != NULL)
            return start_step(recovery, OP_UNLINK, found->name, -1, STEP_UNLINK);
        break;
    default:
        /* The unlink has completed. If it has failed, the file must hold up erasures (R14.5): a
         * reclaimed one stays on the manifest's list, and any other counts as stray. */
        recovery->unlinked = true;
        recovery->unlink_failed |= result < 0;
        shared->stray_files +=
            result < 0 && !manifest_is_reclaimed(&shared->manifest, found->name.id);
        return 0;
    }

    env_log(shared->env, EVENT_LASTING,
            "segment-%016llx is not in the manifest, but holds data or is unreadable, so it is "
            "left untouched; check the disk, and whether an old manifest was restored",
            (unsigned long long)found->name.id);
    if (found->size <= start)
        return 0; /* the file is too short to hold a record */

    /* The manifest may be an old copy, so the shard may have lost records (R2). */
    recovery->found_unlisted_data = true;
    shared->stray_files++;
    int error = replay_unlisted(&recovery->replay, found->name.id, now);
    return error != 0 ? fail_start(recovery, "reading the data directory", error,
                                   "raise the node's memory limit")
                      : 0;
}

/* Drops the damaged ranges that the manifest holds for segments that it does not list. Does nothing
 * while any unlisted segment file with data still exists. */
static void clear_unlisted_damage(struct recovery *recovery)
{
    struct manifest *manifest = &recovery->shared->manifest;
    uint64_t checked = 0;
    for (uint32_t i = 0; i < manifest->damages.count && !recovery->found_unlisted_data;) {
        uint64_t segment = manifest_damage(manifest, i)->segment;
        if (segment == checked || segment_is_listed(recovery, segment)) {
            checked = segment;
            i++;
        } else {
            manifest_drop_damage(manifest, segment);
        }
    }
}

static int phase_unlisted_segments(struct recovery *recovery, bool completed, struct kho_now now)
{
    struct store_state *shared = recovery->shared;
    if (completed) {
        int state = unlisted_segment_step(recovery, &recovery->files[recovery->file_index], now);
        if (state != 0)
            return state;
        recovery->file_index++;
    }

    for (; recovery->file_index < recovery->file_count; recovery->file_index++) {
        const struct file_found *f = &recovery->files[recovery->file_index];
        if (f->name.temporary || f->name.kind != FILE_SEGMENT ||
            segment_is_listed(recovery, f->name.id))
            continue;
        if (manifest_is_reclaimed(&shared->manifest, f->name.id))
            return start_step(recovery, OP_UNLINK, f->name, -1, STEP_UNLINK);

        /* The file may have to stay, so no new segment may get its id. */
        shared->manifest.next_segment = kho_max(shared->manifest.next_segment, f->name.id + 1);

        /* A crash during preallocation can leave an unlisted file that is empty. The log fills a
         * segment from its start, so only the first chunk is read to recognise such a file. */
        int error = buffer_make(recovery, READAHEAD_CHUNK_BYTES);
        if (error != 0)
            return fail_start(recovery, "reading the data directory", error,
                              "raise the node's memory limit");
        return start_step(recovery, OP_OPEN, f->name, STORE_FILE_STRAY, STEP_OPEN);
    }

    buffer_release(recovery);
    clear_unlisted_damage(recovery);
    return phase_begin(recovery, PHASE_SYNC_UNLINKS);
}

/* Continues after a listed segment was opened or synced. Returns 1 if an op is in flight, 0 when
 * done, or an error. */
static int segment_completed(struct recovery *recovery, struct segment *s)
{
    struct store_state *shared = recovery->shared;
    char text[96];
    int result = recovery->op.result;
    if (recovery->step == STEP_SYNC) {
        if (result < 0)
            return fail_start(recovery, "a segment cannot be synced", result, DISK_REMEDY_AT_START);
        return 0;
    }

    /* A lack of file descriptors, memory or permissions is not data loss. A later start may
     * succeed. */
    if (result < 0 && result != -ENOENT && result != -EIO)
        return fail_start(recovery, "a segment cannot be opened", result, RESOURCE_REMEDY);

    /* A missing or unreadable segment is not fatal. The replay records it as damage (R2). */
    s->open = result >= 0;
    if (!s->open) {
        env_log(shared->env, EVENT_ERROR, "segment-%016llx cannot be opened: %s",
                (unsigned long long)s->id, env_error_text(result, text, sizeof text));
        return 0;
    }

    /* The last commits may be only in the device's cache, and must not vanish later (R1). */
    if (KHO_MUTATION(start_without_sync))
        return 0;
    return s->sealed ? 0 : start_step(recovery, OP_SYNC, recovery->op.name, s->file, STEP_SYNC);
}

static int phase_segments(struct recovery *recovery, bool completed)
{
    struct manifest *manifest = &recovery->shared->manifest;
    if (completed) {
        int state =
            segment_completed(recovery, manifest_segment(manifest, (uint32_t)recovery->file_index));
        if (state != 0)
            return state;
        recovery->file_index++;
    }

    if (recovery->file_index < manifest->segments.count) {
        struct segment *s = manifest_segment(manifest, (uint32_t)recovery->file_index);
        struct file_name name = {.kind = FILE_SEGMENT, .id = s->id};
        s->file = state_segment_file((uint32_t)recovery->file_index);
        return start_step(recovery, OP_OPEN, name, s->file, STEP_OPEN);
    }
    return phase_begin(recovery, PHASE_SYNC_DIR);
}

/* Clears the manifest's list of reclaimed segments, once the removal of their files is durable. */
static void clear_reclaimed(struct store_state *shared)
{
    shared->manifest_dirty |= shared->manifest.reclaimed.count > 0;
    shared->manifest.reclaimed.count = 0;
}

/* Syncs the directory. Returns 1 if the op is in flight, 0 when done, or an error. */
static int dir_sync(struct recovery *recovery, bool completed)
{
    if (!completed)
        return start_step(recovery, OP_SYNC_DIR, (struct file_name){0}, -1, STEP_SYNC);
    if (recovery->op.result < 0)
        return fail_start(recovery, "the data directory cannot be synced", recovery->op.result,
                          DISK_REMEDY_AT_START);
    return 0;
}

static int phase_sync_dir(struct recovery *recovery, bool completed)
{
    int state = dir_sync(recovery, completed);
    return state != 0 ? state : phase_begin(recovery, PHASE_UNLISTED_SEGMENTS);
}

static int phase_sync_unlinks(struct recovery *recovery, bool completed, struct kho_now now)
{
    int state = recovery->unlinked ? dir_sync(recovery, completed) : 0;
    if (state != 0)
        return state;
    if (!recovery->unlink_failed)
        clear_reclaimed(recovery->shared);
    replay_start(&recovery->replay, now);
    return phase_begin(recovery, PHASE_REPLAY);
}

static int phase_replay(struct recovery *recovery, struct kho_now now)
{
    int state = replay_run(&recovery->replay, now);
    if (state < 0)
        return fail_start(recovery, "reading the log", state,
                          state == -ENOMEM || state == KHO_EFULL ? "raise the node's memory limit"
                                                                 : DISK_REMEDY_AT_START);
    /* The log holds records from an epoch above the map's, so the map file is outdated. A node that
     * has served an epoch must never return to an earlier one (R5). */
    if (state == 0 && recovery->replay.index_load.epoch > recovery->shared->epoch)
        return fail_start(recovery, "the file 'map' is older than records in this data directory",
                          KHO_EEPOCHOLD, map_remedy(recovery));
    return state != 0 ? state : phase_begin(recovery, PHASE_INDEX);
}

/* Builds one part of the index, and then queues a cheap op whose result is ignored. A large index
 * takes many seconds, and the op lets the driver handle signals and report progress meanwhile. */
static int phase_index(struct recovery *recovery)
{
    int state = load_queue_flush(&recovery->replay.index_load.queue);
    if (state < 0)
        return fail_start(recovery, "building the index", state, "raise the node's memory limit");
    return state > 0 ? start_step(recovery, OP_SPACE, (struct file_name){0}, -1, STEP_YIELD)
                     : phase_begin(recovery, PHASE_DONE);
}

/* --- State machine ---------------------------------------------------------------------------- */

static int run_phases(struct recovery *recovery, bool completed, struct kho_now now)
{
    int state = 0;
    while (state == 0) {
        switch (recovery->phase) {
        case PHASE_TEMPORARY:
            state = phase_temporary(recovery, completed);
            break;
        case PHASE_MANIFEST:
            state = phase_manifest(recovery, completed);
            break;
        case PHASE_MAP:
            state = phase_map(recovery, completed);
            break;
        case PHASE_UNLISTED_SEGMENTS:
            state = phase_unlisted_segments(recovery, completed, now);
            break;
        case PHASE_SEGMENTS:
            state = phase_segments(recovery, completed);
            break;
        case PHASE_SYNC_DIR:
            state = phase_sync_dir(recovery, completed);
            break;
        case PHASE_SYNC_UNLINKS:
            state = phase_sync_unlinks(recovery, completed, now);
            break;
        case PHASE_REPLAY:
            state = phase_replay(recovery, now);
            break;
        case PHASE_INDEX:
            state = phase_index(recovery);
            break;
        default:
            return 0;
        }

        /* The completed op belonged to the phase that has just ended, not to the next one. */
        completed = false;
    }
    return state;
}

int recovery_start(struct recovery *recovery, const struct file_found *files, size_t count,
                   struct kho_now now)
{
    size_t size = count * sizeof *files;
    recovery->files = env_allocate(recovery->shared->env, size, 0);
    if (recovery->files == NULL)
        return fail_start(recovery, "reading the data directory", -ENOMEM,
                          "raise the node's memory limit");
    if (count > 0)
        memcpy(recovery->files, files, size);
    recovery->file_count = count;
    phase_begin(recovery, PHASE_MANIFEST);
    return run_phases(recovery, false, now);
}

int recovery_completed(struct recovery *recovery, struct op *op, struct kho_now now)
{
    if (op->purpose == PURPOSE_READAHEAD || op->purpose == PURPOSE_FOOTER_LOAD) {
        KHO_ASSERT(recovery->phase == PHASE_REPLAY);
        if (op->purpose == PURPOSE_READAHEAD)
            readahead_completed(&recovery->replay.readahead, op);
        else
            footer_load_completed(&recovery->replay.footer_load, op);
        return run_phases(recovery, false, now);
    }
    KHO_ASSERT(op == &recovery->op);
    return run_phases(recovery, true, now);
}

void recovery_progress(const struct recovery *recovery, uint64_t *ret_done, uint64_t *ret_total)
{
    *ret_total = recovery->replay.total_bytes;
    uint64_t done = recovery->replay.readahead.bytes_read + recovery->replay.footer_load.bytes_read;
    *ret_done = kho_min(done, *ret_total);
}
