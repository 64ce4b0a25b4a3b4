/* audit_recovery.c: finds the newest block of the chain at startup. It changes no file.
 *
 * It reads the state file. After a crash it also syncs and reads the end of the last audit file,
 * which the state file does not cover yet. A damaged frame there counts as a torn tail, unless a
 * later write follows it. The sequence of a torn frame may be used again, because auditors get only
 * what the state file covers, so none has seen that frame.
 *
 * If an audit file has data, the shard does not start without the state file, since it could not
 * continue the chain. */
#include "node/audit/audit_recovery.h"

#include "node/base/disk_remedy.h"

/* Logs why the shard cannot start and the remedy, and enters AUDIT_UNUSABLE. */
static void audit_recovery_fail(struct audit_log *log, const char *what, int error)
{
    char text[160];
    const char *remedy = "; " DISK_REMEDY_AT_START;
    if (error == KHO_EWRONGKEY)
        remedy = "";
    else if (error == KHO_EVERSION)
        remedy = "; run the version of kho-node that wrote it";
    else if (error == -ENOSPC)
        remedy = "; " DISK_REMEDY_NO_SPACE;
    else if (env_open_error_transient(error) || error == -EACCES || error == -EPERM)
        remedy = "; give the node the missing permissions, file descriptors or memory";
    env_log(log->env, EVENT_ERROR, "cannot start: %s: %s%s", what,
            env_error_text(error, text, sizeof text), remedy);
    log->phase = AUDIT_UNUSABLE;
}

/* Removes a file from log->found, and stores its size. Returns false if it is not there. */
static bool found_take(struct audit_log *log, uint64_t id, uint64_t *ret_size)
{
    for (size_t i = 0; i < log->found_count; i++) {
        if (log->found[i].name.id != id)
            continue;
        *ret_size = log->found[i].size;
        log->found[i] = log->found[--log->found_count];
        return true;
    }
    return false;
}

/* Compares the audit files in the directory with those that the state lists. A listed file may be
 * missing after a crash; its entry is dropped, unless it is the last one. An unlisted file was
 * being freed, or is new and still empty. It stays in log->found, and is unlinked later. */
static void files_match(struct audit_log *log)
{
    struct audit_state *state = &log->state;
    uint32_t count = state->file_count;
    uint64_t size = 0, next_file = state->next_file;

    /* The loop leaves the size of the last file in `size`, or 0 if that file is missing. */
    state->file_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        size = 0;
        if (found_take(log, state->files[i].id, &size) || i + 1 == count)
            state->files[state->file_count++] = state->files[i];
    }

    /* A file is written only after the state lists it. A newer file with data therefore shows that
     * the state is outdated. New files get ids above those of the unlisted ones, which are still to
     * be unlinked. */
    for (size_t i = 0; i < log->found_count; i++) {
        const struct file_found *stray = &log->found[i];
        if (stray->name.id >= AUDIT_NUMBER_MAX ||
            (stray->name.id >= next_file && stray->size > 0)) {
            audit_recovery_fail(log,
                                "the file 'audit-state' is missing, or older than the audit files",
                                KHO_EDAMAGED);
            return;
        }
        state->next_file = kho_max(state->next_file, stray->name.id + 1);
    }

    /* The state file counts as durable, as the store syncs the directory before it serves. */
    log->saved.next = state->next;
    log->phase = AUDIT_SCANNING;

    /* After a crash, the scan could otherwise adopt blocks that are only in the device's cache. */
    log->reader.sync_first = true;

    /* After a clean stop, the state records all blocks, so nothing needs to be scanned. */
    log->search_offset = count > 0 ? state->files[state->file_count - 1].bytes : 0;
    log->scan_end = state->running ? size : 0;
}

static void state_loaded(struct audit_log *log)
{
    const struct shard_options *options = log->options;
    struct audit_reader *reader = &log->reader;
    int status = reader->error != 0 ? reader->error : reader->result;
    if (status < 0) {
        audit_recovery_fail(log, "the file 'audit-state' cannot be read", status);
        return;
    }

    /* The file is decrypted in place and has the data keys, so the window is wiped afterwards. */
    (void)audit_state_key_id(reader->window, (size_t)status, &log->saved.key_id);
    status = audit_state_decode(&log->state, options, reader->window, (size_t)status);
    env_wipe(reader->window, (size_t)reader->result);
    if (status != 0)
        audit_recovery_fail(log, "the file 'audit-state' cannot be used", status);
    else
        files_match(log);
}

/* Adds a frame to the last file if the frame continues the chain. A gap in the sequence is accepted
 * only before a frame with AUDIT_FRAME_FIRST. The missing blocks were durable when that frame was
 * written, so they were damaged later and are not a torn tail. */
static void frame_adopt(struct audit_log *log, const struct audit_frame *frame)
{
    struct audit_state *state = &log->state;
    struct audit_file *file = &state->files[state->file_count - 1];
    bool follows = frame->sequence == state->next ||
                   (frame->sequence > state->next && (frame->flags & AUDIT_FRAME_FIRST) != 0);
    if (!follows || audit_frame_open(log->options, &file->key, frame, log->block) != 0)
        return;

    if (frame->sequence > state->next)
        env_log(log->env, EVENT_LASTING,
                "blocks %llu to %llu of the audit log are damaged; check the disk",
                (unsigned long long)state->next, (unsigned long long)frame->sequence - 1);

    memcpy(state->hash, log->block + frame->length, CRYPTO_DIGEST_SIZE);
    state->next = file->next = frame->sequence + 1;
    file->bytes = log->search_offset + audit_frame_span(frame->length);
}

static void scan(struct audit_log *log)
{
    struct audit_state *state = &log->state;
    uint64_t file = state->file_count > 0 ? state->files[state->file_count - 1].id : 0;
    struct audit_frame frame;
    int status;
    while ((status = audit_reader_next(&log->reader, file, &log->search_offset, log->scan_end,
                                       &frame)) == 1) {
        frame_adopt(log, &frame);
        log->search_offset += audit_frame_span(frame.length);
    }

    if (status == 0) {
        log->reader.sync_first = false;
        log->phase = AUDIT_IDLE;
    } else if (status != -EAGAIN) {
        audit_recovery_fail(log, "the last audit file cannot be read", status);
    }
}

void audit_recovery_continue(struct audit_log *log)
{
    if (log->phase == AUDIT_LOADING)
        state_loaded(log);
    if (log->phase == AUDIT_SCANNING)
        scan(log);
}

void audit_recovery_start(struct audit_log *log, const struct file_found *files, size_t count)
{
    const struct file_found *state_file = NULL;
    for (size_t i = 0; i < count; i++)
        log->found_capacity += files[i].name.kind == FILE_AUDIT;
    if (log->found_capacity > 0)
        log->found = env_allocate(log->env, log->found_capacity * sizeof *log->found, 0);
    if (log->found_capacity > 0 && log->found == NULL) {
        audit_recovery_fail(log, "listing the audit files", -ENOMEM);
        return;
    }

    for (size_t i = 0; i < count; i++) {
        if (files[i].name.kind == FILE_AUDIT && !files[i].name.temporary)
            log->found[log->found_count++] = files[i];
        if (files[i].name.kind == FILE_AUDIT_STATE && !files[i].name.temporary)
            state_file = &files[i];
    }

    if (state_file != NULL) {
        audit_reader_load(&log->reader, state_file->name, 0, AUDIT_STATE_MAX);
        return;
    }

    /* Without a state file, the log is new. files_match() fails if an audit file has data. */
    files_match(log);
    audit_recovery_continue(log);
}
