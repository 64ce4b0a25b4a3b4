/* audit_reader.c: owns the read buffer (the window) for audit files (audit_reader.h).
 *
 * A load opens the file, reads a range and closes the file again, so no handle outlives a file that
 * is freed. A failed read is tried again. If a whole window stays unreadable, its range is read
 * frame by frame, so that a bad sector costs only the block that it belongs to. */
#include "node/audit/audit_reader.h"

enum { TRIES_MAX = 3 };

_Static_assert((int)AUDIT_HANDLE_STATE < (int)FILE_HANDLES_AUDIT,
               "the store uses the other handles");

int audit_reader_init(struct audit_reader *reader, const struct shard_options *options,
                      struct shard_env *env)
{
    *reader = (struct audit_reader){.options = options, .env = env};
    reader->window = env_allocate(env, AUDIT_WINDOW_BYTES, options->alignment);
    return reader->window != NULL ? 0 : -ENOMEM;
}

void audit_reader_fini(struct audit_reader *reader)
{
    env_release(reader->env, reader->window, AUDIT_WINDOW_BYTES);
    reader->window = NULL;
}

/* --- Loading ---------------------------------------------------------------------------------- */

static void submit(struct audit_reader *reader, enum op_kind kind)
{
    struct op *op = &reader->op;
    reader->tries = kind == op->kind ? reader->tries + 1 : 1;
    *op = (struct op){.kind = (uint8_t)kind,
                      .owner = OP_OWNER_AUDIT,
                      .file = AUDIT_HANDLE_READ,
                      .conn = -1,
                      .name = reader->name};

    if (kind == OP_OPEN && reader->name.kind == FILE_AUDIT)
        op->flags = OP_OPEN_DIRECT;
    if (kind == OP_READ) {
        op->offset = reader->from;
        op->data = reader->window;
        op->len = (uint32_t)(reader->to - reader->from);
    }
    env_push_op(reader->env, op);
}

void audit_reader_load(struct audit_reader *reader, struct file_name name, uint64_t from,
                       uint64_t to)
{
    uint32_t alignment = reader->options->alignment;
    KHO_ASSERT(!reader->busy);
    if (name.id != reader->name.id)
        reader->narrow_until = 0;

    reader->busy = true;
    reader->name = name;
    reader->from = from - from % alignment;
    reader->to = kho_round_up(to, alignment);
    reader->error = reader->result = 0;
    KHO_ASSERT(reader->to - reader->from <= AUDIT_WINDOW_BYTES);
    submit(reader, OP_OPEN);
}

void audit_reader_completed(struct audit_reader *reader)
{
    const struct op *op = &reader->op;
    if (op->kind == OP_CLOSE_FILE) {
        reader->busy = false;
    } else if (op->kind == OP_OPEN && op->result < 0) {
        reader->error = op->result;
        reader->busy = false;
    } else if (op->result < 0 && reader->tries < TRIES_MAX) {
        submit(reader, op->kind);
    } else if (op->kind == OP_READ) {
        reader->result = op->result;
        submit(reader, OP_CLOSE_FILE);
    } else if (op->result < 0) {
        reader->error = op->result;
        submit(reader, OP_CLOSE_FILE);
    } else {
        /* An open or a sync has succeeded. A load opens, optionally syncs, reads and closes. */
        submit(reader, reader->sync_first ? OP_SYNC : OP_READ);
        reader->sync_first = false;
    }
}

void audit_reader_forget(struct audit_reader *reader)
{
    KHO_ASSERT(!reader->busy);
    reader->from = reader->to = 0;
    reader->error = 0;
}

/* --- Frames ----------------------------------------------------------------------------------- */

/* Ensures that the window holds `bytes` bytes of the file from `offset`. Returns 0, -EAGAIN,
 * KHO_EDAMAGED (unreadable), -ENODATA (the file is too short), or an open or sync error. */
static int fetch(struct audit_reader *reader, uint64_t file, uint64_t offset, uint32_t bytes,
                 uint64_t end)
{
    bool same_file = reader->name.kind == FILE_AUDIT && reader->name.id == file;
    if (same_file && offset >= reader->from && offset + bytes <= reader->to) {
        int error = reader->error;

        /* The caller gives -EAGAIN and -ENODATA meanings of their own, so a system call's error
         * must not look like them. */
        if (error != 0) {
            audit_reader_forget(reader);
            return error == -EAGAIN || error == -ENODATA ? -EIO : error;
        }

        if (reader->result >= 0)
            return offset + bytes <= reader->from + (uint32_t)reader->result ? 0 : -ENODATA;

        /* The read has failed. If it covered a whole window, the bad sector may be in another
         * frame, so try this one alone. */
        if (offset < reader->narrow_until)
            return KHO_EDAMAGED;
        reader->narrow_until = reader->to;
    }

    /* Read ahead as far as the window allows, except in a range where that has failed. */
    uint64_t window_end = offset - offset % reader->options->alignment + AUDIT_WINDOW_BYTES;
    bool narrow = same_file && offset < reader->narrow_until;
    audit_reader_load(reader, (struct file_name){.kind = FILE_AUDIT, .id = file}, offset,
                      narrow ? offset + bytes : kho_min(end, window_end));
    return -EAGAIN;
}

int audit_reader_next(struct audit_reader *reader, uint64_t file, uint64_t *offset, uint64_t end,
                      struct audit_frame *ret_frame)
{
    if (reader->busy)
        return -EAGAIN;

    for (; *offset + AUDIT_FRAME_HEADER <= end; *offset += AUDIT_FRAME_ALIGNMENT) {
        struct audit_frame frame;
        int status = fetch(reader, file, *offset, AUDIT_FRAME_HEADER, end);
        if (status == -ENODATA)
            break;

        /* The header gives the frame's length. fetch() succeeds only if the bytes are already in
         * the window, so `frame` stays valid. */
        if (status == 0) {
            if (!audit_frame_decode(reader->window + (*offset - reader->from), &frame) ||
                *offset + AUDIT_FRAME_OVERHEAD + frame.length > end)
                continue;
            status = fetch(reader, file, *offset, AUDIT_FRAME_OVERHEAD + frame.length, end);
        }

        /* Anything but an intact frame is skipped, because the next frame may start at any aligned
         * offset. */
        if (status == 0 && audit_frame_intact(reader->options, &frame)) {
            *ret_frame = frame;
            return 1;
        }
        if (status != 0 && status != KHO_EDAMAGED && status != -ENODATA)
            return status;
    }
    return 0;
}
