/* disk.c: executes the core's file ops with the I/O engine.
 *
 * An op that needs the engine gets a call, a pooled struct that contains the engine's task. Most
 * calls need one request. A short read or write continues where it stopped, rounded down to the
 * direct I/O alignment. Creating a file first unlinks an old file of the same name. OP_CLOSE_FILE
 * waits for all other ops of its file. OP_SPACE calls fstatvfs() directly, because that does not
 * wait for the disk. Every open file is locked (file_lock.h).
 *
 * If a file system discards freed blocks, removing a whole segment stalls the disk for several
 * hundred milliseconds. A gradual unlink therefore frees SHRINK_BYTES at a time, with pauses.
 *
 * EINTR, EAGAIN and ENOMEM are retried RETRIES_MAX times with exponential backoff. A failed sync is
 * not retried, because the kernel may report a write error only once (R4). Every op is appended to
 * the `done` queue exactly once, with its final result, and the event loop returns it to the
 * core.
 *
 * Other programs can take all the space of the disk. The node must still be able to store the map
 * that deletes a collection, and the manifest that frees its segments. Each shard therefore holds
 * some *ballast* in a file, and frees it in steps if one of these gets ENOSPC. The file outlasts
 * the process, so that nobody takes its space during a restart. */
#include "node/io/disk.h"

#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <unistd.h>

#include "node/io/file_lock.h"

enum { RETRIES_MAX = 10, FILES_MAX = 1 << 20, BALLAST_BYTES = 4 << 20, BALLAST_STEP = 512 << 10 };
enum { SHRINK_BYTES = 4 << 20, SHRINK_PAUSE_NS = 20000000 };

struct disk_call {
    struct task task;
    struct disk *disk;
    struct op *op;
    struct queue link; /* in disk->waiting or disk->pool */
    uint64_t retry_ns; /* the time of the next attempt, while waiting */
    /* READ, WRITE: where the request in flight starts, relative to op->data. */
    uint32_t request_offset;
    uint32_t transferred; /* READ, WRITE: the bytes transferred so far */
    uint32_t tries;
    bool old_file_removed; /* OPEN: an old file of the same name has been removed */
    bool shrinking;        /* UNLINK: the file's blocks are being freed */
    int shrink_fd;         /* UNLINK: the open file, or -1 */
    uint64_t shrink_end;   /* UNLINK: the blocks from this offset on have been freed */
    char name[DATADIR_NAME_MAX];
    char target[DATADIR_NAME_MAX];
};

struct file {
    int fd; /* -1 if not open */
    uint32_t calls;
    struct op *closing; /* an OP_CLOSE_FILE that waits for the calls to complete */
};

struct disk {
    struct io_engine *engine;
    const struct shard_dir *dir;
    struct queue *done;
    struct file *files;
    uint32_t file_count;
    struct queue pool;    /* unused calls */
    struct queue waiting; /* calls that wait for a retry, or pause */
    struct kho_now now;
    int ballast_fd; /* -1 until the file exists */
    uint64_t ballast_bytes;
    /* The steps that manifests may still use: half of all, and one more for each step that a map
     * has used. Manifests are written routinely, and would otherwise use up the ballast before an
     * admin needs it. */
    uint32_t manifest_steps;
    uint64_t reclaimable_bytes; /* this shard's part of dir->volume_reclaimable_bytes */
};

static void call_ended(struct task *task, int result);
static void ballast_refill(struct disk *disk, uint64_t free_bytes);

struct disk *disk_create(struct io_engine *engine, const struct shard_dir *dir, struct queue *done)
{
    struct disk *disk = calloc(1, sizeof *disk);
    if (disk == NULL)
        return NULL;
    disk->engine = engine;
    disk->dir = dir;
    disk->done = done;
    disk->ballast_fd = -1;
    ballast_refill(disk, 0); /* recovery may already need it */
    queue_init(&disk->pool);
    queue_init(&disk->waiting);
    return disk;
}

static void calls_free(struct queue *queue)
{
    QUEUE_FOREACH_SAFE (link, queue)
        free(KHO_CONTAINER_OF(link, struct disk_call, link));
}

void disk_destroy(struct disk *disk)
{
    if (disk == NULL)
        return;
    for (uint32_t i = 0; i < disk->file_count; i++) {
        if (disk->files[i].fd >= 0)
            close(disk->files[i].fd);
    }
    if (disk->ballast_fd >= 0)
        close(disk->ballast_fd);
    calls_free(&disk->pool);
    calls_free(&disk->waiting);
    free(disk->files);
    free(disk);
}

static void op_end(struct disk *disk, struct op *op, int result)
{
    op->result = result;
    queue_push(disk->done, &op->link);
}

/* --- Files ------------------------------------------------------------------------------------ */

static struct file *file_of(struct disk *disk, int32_t handle)
{
    KHO_ASSERT(handle >= 0 && (uint32_t)handle < disk->file_count);
    return &disk->files[handle];
}

/* Grows the file table to include `handle`. Returns false if there is no memory. */
static bool file_table_grow(struct disk *disk, int32_t handle)
{
    KHO_ASSERT(handle >= 0 && handle < FILES_MAX);
    if ((uint32_t)handle < disk->file_count)
        return true;
    uint32_t count = (uint32_t)kho_max((uint64_t)handle + 1, 2 * (uint64_t)disk->file_count);
    struct file *files = realloc(disk->files, count * sizeof *files);
    if (files == NULL)
        return false;
    for (uint32_t i = disk->file_count; i < count; i++)
        files[i] = (struct file){.fd = -1};
    disk->files = files;
    disk->file_count = count;
    return true;
}

static bool op_has_file(const struct op *op)
{
    return op->kind == OP_OPEN || op->kind == OP_ALLOCATE || op->kind == OP_READ ||
           op->kind == OP_WRITE || op->kind == OP_SYNC;
}

static void file_close(struct disk *disk, struct file *file)
{
    struct op *op = file->closing;
    KHO_ASSERT(file->calls == 0 && op != NULL);
    /* The result of close() is irrelevant: all data that must be durable has been synced. */
    if (file->fd >= 0)
        close(file->fd);
    *file = (struct file){.fd = -1};
    op_end(disk, op, 0);
}

/* --- Ballast ---------------------------------------------------------------------------------- */

/* Takes as much of the missing ballast as `free_bytes` allows. After a failure, the next call tries
 * again. */
static void ballast_refill(struct disk *disk, uint64_t free_bytes)
{
    if (disk->ballast_fd < 0) {
        struct stat file;
        disk->ballast_fd = openat(disk->dir->fd, DATADIR_BALLAST,
                                  O_WRONLY | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600);
        if (disk->ballast_fd < 0 || fstat(disk->ballast_fd, &file) != 0)
            return;

        /* The blocks that the file still has from an earlier run count as available. */
        free_bytes += (uint64_t)file.st_blocks * 512;
    }

    uint64_t bytes = kho_min(BALLAST_BYTES, disk->ballast_bytes + free_bytes);
    bytes -= bytes % BALLAST_STEP;
    if (bytes == disk->ballast_bytes || fallocate(disk->ballast_fd, 0, 0, (off_t)bytes) != 0)
        return;

    /* Manifests get a new allowance only if the ballast is full now, or was empty. If every partial
     * refill renewed it, they could use up the half that is kept for maps. */
    if (bytes == BALLAST_BYTES || disk->ballast_bytes == 0)
        disk->manifest_steps = BALLAST_BYTES / BALLAST_STEP / 2;
    disk->ballast_bytes = bytes;
}

/* Frees one step of the ballast if the op has lacked space and may use it. Returns true if so. */
static bool ballast_release(struct disk *disk, const struct op *op, int result)
{
    if ((result != -ENOSPC && result != -EDQUOT) || disk->ballast_bytes == 0)
        return false;
    if (op->name.kind == FILE_MAP)
        disk->manifest_steps++;
    else if (op->name.kind == FILE_MANIFEST && disk->manifest_steps > 0)
        disk->manifest_steps--;
    else
        return false;
    disk->ballast_bytes -= BALLAST_STEP;
    return ftruncate(disk->ballast_fd, (off_t)disk->ballast_bytes) == 0;
}

/* --- Calls ------------------------------------------------------------------------------------ */

static struct disk_call *call_take(struct disk *disk, struct op *op)
{
    struct queue *link = queue_pop(&disk->pool);
    struct disk_call *call =
        link != NULL ? KHO_CONTAINER_OF(link, struct disk_call, link) : malloc(sizeof *call);
    if (call == NULL)
        return NULL;

    *call = (struct disk_call){.task = {.ended = call_ended},
                               .disk = disk,
                               .op = op,
                               .shrinking = (op->flags & OP_UNLINK_GRADUAL) != 0,
                               .shrink_fd = -1};
    queue_init(&call->link);
    if (op_has_file(op))
        file_of(disk, op->file)->calls++;
    return call;
}

static void call_end(struct disk_call *call, int result)
{
    struct disk *disk = call->disk;
    struct op *op = call->op;
    struct file *file = op_has_file(op) ? file_of(disk, op->file) : NULL;
    queue_push_front(&disk->pool, &call->link);
    op_end(disk, op, result);
    if (file == NULL)
        return;
    file->calls--;
    if (file->calls == 0 && file->closing != NULL)
        file_close(disk, file);
}

/* Returns true if an OP_OPEN is at its first step of creating a file. */
static bool removes_leftover(const struct disk_call *call)
{
    return (call->op->flags & OP_OPEN_CREATE) != 0 && !call->old_file_removed;
}

static int open_flags(const struct disk_call *call)
{
    int flags = O_RDWR | O_CLOEXEC | O_NOFOLLOW;
    if ((call->op->flags & OP_OPEN_CREATE) != 0)
        flags |= O_CREAT | O_EXCL;
    if ((call->op->flags & OP_OPEN_DIRECT) != 0 && call->disk->dir->direct)
        flags |= O_DIRECT;
    return flags;
}

/* Returns the request for the part of an OP_READ or OP_WRITE that remains. */
static struct io_request transfer_request(const struct disk_call *call, int fd)
{
    const struct op *op = call->op;
    struct io_request request = {.fd = fd,
                                 .len = op->len - call->request_offset,
                                 .offset = op->offset + call->request_offset};
    if (op->kind == OP_READ) {
        request.kind = IO_READ;
        request.to = op->data + call->request_offset;
    } else {
        request.kind = IO_WRITE;
        request.from = op->data + call->request_offset;
        request.flags = (op->flags & OP_WRITE_DURABLE) != 0 ? RWF_DSYNC : 0;
    }
    return request;
}

/* Returns the request that opens a file for a gradual unlink, or that frees its next part. */
static struct io_request shrink_request(const struct disk_call *call)
{
    if (call->shrink_fd < 0)
        return (struct io_request){.kind = IO_OPEN,
                                   .fd = call->disk->dir->fd,
                                   .name = call->name,
                                   .flags = open_flags(call)};
    return (struct io_request){.kind = IO_ALLOCATE,
                               .fd = call->shrink_fd,
                               .flags = FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE,
                               .offset = call->shrink_end - SHRINK_BYTES,
                               .len = SHRINK_BYTES};
}

static struct io_request call_next_request(const struct disk_call *call)
{
    const struct op *op = call->op;
    int dir_fd = call->disk->dir->fd;
    int fd = op_has_file(op) ? file_of(call->disk, op->file)->fd : -1;
    switch (op->kind) {
    case OP_OPEN:
        /* The file is created with O_EXCL, so a leftover of the same name is removed first. */
        if (removes_leftover(call))
            return (struct io_request){.kind = IO_UNLINK, .fd = dir_fd, .name = call->name};
        return (struct io_request){
            .kind = IO_OPEN, .fd = dir_fd, .name = call->name, .flags = open_flags(call)};
    case OP_ALLOCATE: {
        int mode = (op->flags & OP_ALLOCATE_ZEROS) != 0 ? FALLOC_FL_ZERO_RANGE : 0;
        return (struct io_request){
            .kind = IO_ALLOCATE, .fd = fd, .offset = op->offset, .len = op->len, .flags = mode};
    }
    case OP_READ:
    case OP_WRITE:
        return transfer_request(call, fd);
    case OP_SYNC:
        return (struct io_request){.kind = IO_SYNC, .fd = fd};
    case OP_SYNC_DIR:
        return (struct io_request){.kind = IO_SYNC, .fd = dir_fd};
    case OP_RENAME:
        return (struct io_request){
            .kind = IO_RENAME, .fd = dir_fd, .name = call->name, .target = call->target};
    default:
        KHO_ASSERT(op->kind == OP_UNLINK);
        if (call->shrinking)
            return shrink_request(call);
        return (struct io_request){.kind = IO_UNLINK, .fd = dir_fd, .name = call->name};
    }
}

static void call_submit(struct disk_call *call)
{
    io_engine_start(call->disk->engine, &call->task, call_next_request(call));
}

/* Schedules a retry if the error is transient or freeing ballast may cure it, and returns true if
 * it did. A sync is retried only after -ECANCELED. That error means that io_uring had no worker
 * thread and never started the sync, so no write error can have been lost. */
static bool call_retry(struct disk_call *call, int result)
{
    bool sync = call->op->kind == OP_SYNC || call->op->kind == OP_SYNC_DIR;
    bool transient = result == -EINTR || result == -EAGAIN || result == -ENOMEM ||
                     (!sync && ballast_release(call->disk, call->op, result));
    if (!(result == -ECANCELED || (transient && !sync)) || call->tries >= RETRIES_MAX)
        return false;
    /* The delays are 1, 2, ... 512 ms, about one second in total. */
    call->retry_ns = call->disk->now.mono_ns + ((uint64_t)1000000 << call->tries);
    call->tries++;
    queue_push(&call->disk->waiting, &call->link);
    return true;
}

/* Handles a read or write request that transferred `result` bytes. */
static void transfer_ended(struct disk_call *call, uint32_t result)
{
    const struct op *op = call->op;
    uint32_t end = call->request_offset + result;
    KHO_ASSERT(end <= op->len);
    bool progress = end > call->transferred;
    call->transferred = progress ? end : call->transferred;

    if (call->transferred == op->len) {
        call_end(call, (int)op->len);
        return;
    }
    if (!progress) {
        /* A read that makes no progress has reached the end of the file. */
        call_end(call, op->kind == OP_READ ? (int)call->transferred : -EIO);
        return;
    }

    /* Direct I/O must continue at an aligned offset, so some bytes may be transferred twice. */
    call->request_offset = call->transferred & ~(call->disk->dir->alignment - 1);
    call_submit(call);
}

/* Locks a file that has just been opened. Returns `fd`, or closes the file and returns -errno. */
static int open_lock(int fd)
{
    int error = file_lock_take(fd);
    if (error != 0)
        close(fd);
    return error != 0 ? error : fd;
}

static void open_ended(struct disk_call *call, int result)
{
    struct op *op = call->op;

    /* The first result of a creation is that of unlinking a leftover, which usually does not
     * exist. */
    if (removes_leftover(call)) {
        if (result < 0 && result != -ENOENT) {
            call_end(call, result);
            return;
        }
        call->old_file_removed = true;
        call_submit(call);
        return;
    }

    if (result >= 0)
        file_of(call->disk, op->file)->fd = result;
    call_end(call, result < 0 ? result : 0);
}

/* Handles the result of shrink_request(). After any failure, the file is unlinked at once. So is a
 * file that has another name, whose contents must stay. */
static void shrink_ended(struct disk_call *call, int result)
{
    struct stat file;

    /* The first result is that of the open. Each later one has freed a piece, from the end of the
     * file backwards. */
    if (result >= 0 && call->shrink_fd < 0) {
        call->shrink_fd = result;
        if (fstat(result, &file) == 0 && file.st_nlink == 1)
            call->shrink_end = (uint64_t)file.st_size;
    } else if (result >= 0) {
        call->shrink_end -= SHRINK_BYTES;
    }

    /* The last piece needs no step of its own, because the unlink frees it. */
    call->shrinking = result >= 0 && call->shrink_end > SHRINK_BYTES;
    if (call->shrinking) {
        call->retry_ns = call->disk->now.mono_ns + SHRINK_PAUSE_NS;
        queue_push(&call->disk->waiting, &call->link);
        return;
    }

    if (call->shrink_fd >= 0)
        close(call->shrink_fd);
    call_submit(call);
}

static void call_ended(struct task *task, int result)
{
    struct disk_call *call = KHO_CONTAINER_OF(task, struct disk_call, task);
    struct op *op = call->op;
    if (call->shrinking) {
        shrink_ended(call, result);
        return;
    }

    /* The block layer (with direct I/O) and the file systems have several error codes for
     * unreadable data. The core expects -EIO for all of them. */
    if (op->kind == OP_READ && (result == -ENODATA || result == -EILSEQ || result == -EREMOTEIO ||
                                result == -EUCLEAN || result == -EBADMSG))
        result = -EIO;
    if (op->kind == OP_OPEN && result >= 0 && !removes_leftover(call))
        result = open_lock(result);
    if (call_retry(call, result))
        return;

    if (op->kind == OP_OPEN) {
        open_ended(call, result);
    } else if ((op->kind == OP_READ || op->kind == OP_WRITE) && result >= 0) {
        transfer_ended(call, (uint32_t)result);
    } else if (op->kind == OP_ALLOCATE && result == -EOPNOTSUPP &&
               (op->flags & OP_ALLOCATE_ZEROS) == 0) {
        /* The file system lacks fallocate(), so only set the file's size. The blocks are then
         * allocated when they are first written. */
        int fd = file_of(call->disk, op->file)->fd;
        call_end(call, ftruncate(fd, (off_t)(op->offset + op->len)) == 0 ? 0 : -errno);
    } else {
        call_end(call, result < 0 ? result : 0);
    }
}

/* --- Interface -------------------------------------------------------------------------------- */

static void space_query(struct disk *disk, struct op *op)
{
    struct statvfs fs;
    int result = 0;

    /* The sum is read first, so that a segment that is freed meanwhile is not missed by both. The
     * change may be negative, which unsigned arithmetic handles. */
    uint64_t change = op->reclaimable_bytes - disk->reclaimable_bytes;
    disk->reclaimable_bytes = op->reclaimable_bytes;
    op->reclaimable_bytes = atomic_fetch_add(disk->dir->volume_reclaimable_bytes, change) + change;

    if (fstatvfs(disk->dir->fd, &fs) != 0) {
        result = -errno;
    } else {
        op->offset = (uint64_t)fs.f_bavail * fs.f_frsize;
        /* As in df, blocks that are free but not available to the node do not count. */
        op->total_bytes = (uint64_t)(fs.f_blocks - fs.f_bfree + fs.f_bavail) * fs.f_frsize;
        ballast_refill(disk, op->offset);
    }
    op_end(disk, op, result);
}

static void close_start(struct disk *disk, struct op *op)
{
    struct file *file = file_of(disk, op->file);
    KHO_ASSERT(file->closing == NULL);
    file->closing = op;
    if (file->calls == 0)
        file_close(disk, file);
}

void disk_start(struct disk *disk, struct op *op, struct kho_now now)
{
    KHO_ASSERT(op->kind >= OP_OPEN && op->kind <= OP_SPACE);
    disk->now = now;

    if (op->kind == OP_SPACE) {
        space_query(disk, op);
        return;
    }
    if (op->kind == OP_CLOSE_FILE) {
        close_start(disk, op);
        return;
    }

    if (op->kind == OP_OPEN) {
        if (!file_table_grow(disk, op->file)) {
            op_end(disk, op, -ENOMEM);
            return;
        }
        KHO_ASSERT(file_of(disk, op->file)->fd < 0);
    }

    struct disk_call *call = call_take(disk, op);
    if (call == NULL) {
        op_end(disk, op, -ENOMEM);
        return;
    }

    /* The call holds the names, because the engine needs them until the request completes. */
    if (op->kind == OP_OPEN || op->kind == OP_UNLINK || op->kind == OP_RENAME) {
        datadir_file_name(&op->name, call->name);
        if (op->kind == OP_RENAME)
            datadir_file_name(&op->target, call->target);
    }
    call_submit(call);
}

uint64_t disk_deadline(const struct disk *disk)
{
    uint64_t first = UINT64_MAX;
    QUEUE_FOREACH (link, &disk->waiting)
        first = kho_min(first, KHO_CONTAINER_OF(link, struct disk_call, link)->retry_ns);
    return first;
}

void disk_tick(struct disk *disk, struct kho_now now)
{
    disk->now = now;
    QUEUE_FOREACH_SAFE (link, &disk->waiting) {
        struct disk_call *call = KHO_CONTAINER_OF(link, struct disk_call, link);
        if (call->retry_ns > now.mono_ns)
            continue;
        queue_remove(&call->link);
        call_submit(call);
    }
}

void disk_take_completed(struct queue *done, struct queue *ret_ops)
{
    uint32_t reads = 0;
    bool reads_deferred = false; /* some reads are left for the next step */
    queue_init(ret_ops);
    QUEUE_FOREACH_SAFE (link, done) {
        const struct op *op = KHO_CONTAINER_OF(link, struct op, link);
        reads_deferred = reads_deferred || (op->kind == OP_READ && reads == DISK_READS_PER_STEP);
        if (reads_deferred && (op->kind == OP_READ || op->kind == OP_CLOSE_FILE))
            continue;
        reads += op->kind == OP_READ;
        queue_remove(link);
        queue_push(ret_ops, link);
    }
}
