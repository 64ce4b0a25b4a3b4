/* file_lock.h: keeps a starting node away from files that its predecessor may still write (R1).
 *
 * Linux lets a killed process end while its direct writes through io_uring are in flight. DIR/lock
 * is free by then, so such a *late write* could overwrite the log of the next process. But a write
 * keeps its file open until it completes, and with it any flock() on that open file. A node
 * therefore locks each file that it opens, and waits for those locks before it reads anything. */
#ifndef KHO_NODE_IO_FILE_LOCK_H
#define KHO_NODE_IO_FILE_LOCK_H

#include "node/io/datadir.h"

/* Takes a shared lock on a file, before the first write to it. It does not block. Returns 0 or
 * -errno, which is -EAGAIN or -ENOMEM if another attempt may succeed. */
int file_lock_take(int fd);
/* Returns once nobody has a lock on a file of the shard, however long that takes. Meanwhile, it
 * names the file in the log and to systemd, and extends systemd's timeout. The caller must hold
 * DIR/lock. Returns 0, or -errno if the lock cannot be tested. */
int file_lock_await(const struct shard_dir *shard, const char *name);

#endif
