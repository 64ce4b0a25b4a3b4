/* disk.h: executes the core's file ops with the I/O engine. */
#ifndef KHO_NODE_IO_DISK_H
#define KHO_NODE_IO_DISK_H

#include "node/base/op.h"
#include "node/io/datadir.h"
#include "node/io/engine/io_engine.h"

/* The maximum number of completed disk reads that the driver returns to the core per step. The core
 * decompresses each block as soon as it receives it, but its next reads are submitted only at the
 * end of the step. Decompressing many blocks in one step would therefore leave the disk idle.
 * A low limit costs CPU time instead, because each step submits and notifies the device once.
 * Completions of commits and of connection ops are never delayed by this limit. */
enum { DISK_READS_PER_STEP = 12 };

struct disk;

/* Creates the executor, or returns NULL if there is no memory. It borrows `engine` and `dir` until
 * disk_destroy(). Completed ops are appended to `done` by op.link, with their results set. */
struct disk *disk_create(struct io_engine *engine, const struct shard_dir *dir, struct queue *done);
/* Frees `disk`; NULL is allowed. Destroy the engine first, or the kernel may still use buffers. */
void disk_destroy(struct disk *disk);
/* Starts a file op (OP_OPEN to OP_SPACE). */
void disk_start(struct disk *disk, struct op *op, struct kho_now now);
/* Returns the monotonic time in ns at which disk_tick() must retry a request, or UINT64_MAX. */
uint64_t disk_deadline(const struct disk *disk);
void disk_tick(struct disk *disk, struct kho_now now);
/* Moves the completed ops for this step from `done` to `ret_ops`. Reads beyond DISK_READS_PER_STEP
 * stay in `done`. So does any OP_CLOSE_FILE that follows them, because a file's close must complete
 * after its reads. */
void disk_take_completed(struct queue *done, struct queue *ret_ops);

#endif
