/* atomic_file.c: replaces a small file atomically (atomic_file.h).
 *
 * The steps run one after another: open FILE.new, write, sync, rename over FILE, close, and sync
 * the directory. A failure closes the file and ends the attempt. The next start removes any
 * leftover file. */
#include "node/base/atomic_file.h"

#include <internal/base/mutation.h>

enum { STEP_IDLE, STEP_OPEN, STEP_WRITE, STEP_SYNC, STEP_RENAME, STEP_CLOSE, STEP_SYNC_DIR };

void atomic_file_init(struct atomic_file *writer, struct atomic_file_owner owner,
                      enum file_kind kind, int32_t file)
{
    *writer = (struct atomic_file){
        .owner = owner, .name = {.kind = (uint8_t)kind, .temporary = true}, .file = file};
}

void atomic_file_fini(struct atomic_file *writer)
{
    if (writer->owner.env == NULL)
        return;
    env_release(writer->owner.env, writer->buffer, writer->buffer_bytes);
    writer->buffer = NULL;
    writer->buffer_bytes = 0;
}

uint8_t *atomic_file_prepare(struct atomic_file *writer, size_t length)
{
    size_t padded = kho_round_up(length, writer->owner.alignment);
    KHO_ASSERT(!atomic_file_busy(writer));
    if (padded > writer->buffer_bytes) {
        uint8_t *buffer = env_allocate(writer->owner.env, padded, writer->owner.alignment);
        if (buffer == NULL)
            return NULL;
        atomic_file_fini(writer);
        writer->buffer = buffer;
        writer->buffer_bytes = padded;
    }
    memset(writer->buffer + length, 0, padded - length);
    writer->length = padded;
    return writer->buffer;
}

static void start_step(struct atomic_file *writer, uint8_t step, enum op_kind kind)
{
    struct op *op = &writer->op;
    *op = (struct op){.kind = (uint8_t)kind,
                      .file = writer->file,
                      .conn = -1,
                      .name = writer->name,
                      .context = writer};
    writer->step = step;
    writer->rename_started |= kind == OP_RENAME;

    /* A replacement works on FILE.new, and an overwrite on the current file. */
    op->name.temporary = !writer->in_place;
    if (kind == OP_OPEN && !writer->in_place)
        op->flags = OP_OPEN_CREATE;
    if (kind == OP_RENAME) {
        op->target = writer->name;
        op->target.temporary = false;
    }
    if (kind == OP_WRITE) {
        /* An overwrite has no separate sync, so the write itself must be durable. */
        op->flags = writer->in_place ? OP_WRITE_DURABLE : 0;
        op->offset = writer->offset;
        op->data = writer->buffer;
        op->len = (uint32_t)writer->length;
    }

    writer->owner.submit(writer->owner.argument, op);
}

static void start_write(struct atomic_file *writer, bool in_place, uint64_t offset)
{
    KHO_ASSERT(writer->buffer != NULL);
    KHO_ASSERT(!atomic_file_busy(writer));
    writer->error = 0;
    writer->in_place = in_place;
    writer->rename_started = false;
    writer->offset = offset;
    start_step(writer, STEP_OPEN, OP_OPEN);
}

void atomic_file_start(struct atomic_file *writer)
{
    start_write(writer, false, 0);
}

void atomic_file_overwrite(struct atomic_file *writer, uint64_t offset, size_t length)
{
    KHO_ASSERT(length <= writer->length);
    writer->length = length;
    start_write(writer, true, offset);
}

/* Maps an error to the codes that atomic_file_completed() documents. */
static int classify_error(struct atomic_file *writer, int error)
{
    char text[96];
    if (error == -EDQUOT)
        return -ENOSPC;

    /* The owner may retry after -ENOMEM, which is safe only if nothing was written (R4). */
    if (writer->step != STEP_OPEN)
        return error == -ENOMEM ? -EIO : error;
    if (!env_open_error_transient(error))
        return error;

    if (!writer->open_error_logged)
        env_log(writer->owner.env, EVENT_WARNING, "cannot open the file '%s' for writing: %s",
                file_kind_name(writer->name.kind), env_error_text(error, text, sizeof text));
    writer->open_error_logged = true;
    return -ENOMEM;
}

static int fail_write(struct atomic_file *writer, int error)
{
    if (writer->error == 0)
        writer->error = classify_error(writer, error);
    if (writer->step == STEP_OPEN || writer->step == STEP_CLOSE || writer->step == STEP_SYNC_DIR) {
        writer->step = STEP_IDLE;
        return writer->error;
    }
    start_step(writer, STEP_CLOSE, OP_CLOSE_FILE);
    return 1;
}

int atomic_file_completed(struct atomic_file *writer, struct op *op)
{
    KHO_ASSERT(atomic_file_busy(writer) && op == &writer->op);
    if (op->result < 0 && !(KHO_MUTATION(failed_sync_ignored) && op->kind == OP_SYNC))
        return fail_write(writer, op->result);
    if (op->kind == OP_WRITE && (uint32_t)op->result != op->len)
        return fail_write(writer, -EIO);

    switch (writer->step) {
    case STEP_OPEN:
        writer->open_error_logged = false;
        start_step(writer, STEP_WRITE, OP_WRITE);
        return 1;
    case STEP_WRITE:
        if (writer->in_place)
            start_step(writer, STEP_CLOSE, OP_CLOSE_FILE);
        else
            start_step(writer, STEP_SYNC, OP_SYNC);
        return 1;
    case STEP_SYNC:
        start_step(writer, STEP_RENAME, OP_RENAME);
        return 1;
    case STEP_RENAME:
        start_step(writer, STEP_CLOSE, OP_CLOSE_FILE);
        return 1;
    case STEP_CLOSE:
        /* After a failed step, fail_write() has deferred the error until the file is closed. */
        if (writer->error != 0)
            return fail_write(writer, writer->error);

        /* An overwrite changes no name, so it is complete. STEP_IDLE is 0, which means success. */
        if (writer->in_place || KHO_MUTATION(directory_not_synced))
            return writer->step = STEP_IDLE;
        start_step(writer, STEP_SYNC_DIR, OP_SYNC_DIR);
        return 1;
    default:
        KHO_ASSERT(writer->step == STEP_SYNC_DIR);
        writer->step = STEP_IDLE;
        return 0;
    }
}
