/* rig_hooks.c: injects failures between the store rig and its in-memory disk.
 *
 * A failed close still releases the handle, as close(2) does. A short read or write transfers the
 * bytes that it reports. If an open fails with FAILURE_DONE, it creates the file but leaves it
 * closed. Late ops are not handled here: the story delays them through a hook of the rig. */
#include "tests/failure/inject/failure.h"

#include "tests/lib/node/memory_disk.h"

#include <errno.h>

void __real_memory_disk_execute(struct memory_disk *disk, struct op *op);
void __wrap_memory_disk_execute(struct memory_disk *disk, struct op *op);

void __wrap_memory_disk_execute(struct memory_disk *disk, struct op *op)
{
    int error = failure_chance(FAILURE_DISK, op->kind);
    if (error == 0 || error == FAILURE_DONE || op->kind == OP_CLOSE_FILE)
        __real_memory_disk_execute(disk, op);
    if (error == FAILURE_SHORT) {
        uint32_t len = op->len;
        op->len = len / 2;
        __real_memory_disk_execute(disk, op);
        op->len = len;
    } else if (error == FAILURE_DONE && op->result >= 0) {
        struct op closes = {.kind = OP_CLOSE_FILE, .file = op->file};
        if (op->kind == OP_OPEN)
            __real_memory_disk_execute(disk, &closes);
        op->result = -EIO;
    } else if (error < 0) {
        op->result = error;
    }
}
