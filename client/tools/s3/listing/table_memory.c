/* table_memory.c: see table_memory.h. The VFS is SQLite's default one, with a longer struct per
 * file. It charges the budget before a file grows, and refunds it when the file shrinks or closes.
 *
 * Failure: a write that does not fit is not made. The owner of the table then deletes it. */
#include "client/tools/s3/listing/table_memory.h"

#include <linux/magic.h>
#include <pthread.h>
#include <sqlite3.h>
#include <stdatomic.h>
#include <stddef.h>
#include <sys/vfs.h>

#include <internal/base/base.h>

enum { CACHE_BYTES = 1 << 20 }; /* an open table's pages, statements and thread */

/* This follows the default VFS's own struct of a file. */
struct account {
    const sqlite3_io_methods *original;
    sqlite3_io_methods methods;
    uint64_t cache_bytes, file_bytes; /* what the file has been charged */
};

static struct {
    sqlite3_vfs *original, vfs;
    size_t account_offset;
    bool files_in_memory;
    _Atomic uint64_t free_bytes;
} g_memory = {.free_bytes = UINT64_MAX};

static struct account *account_of(sqlite3_file *file)
{
    return (void *)((char *)file + g_memory.account_offset);
}

/* Changes *charged to `bytes`. Returns false if the budget lacks the difference. */
static bool charge(uint64_t *charged, uint64_t bytes)
{
    uint64_t free_bytes = g_memory.free_bytes;
    do {
        if (bytes > free_bytes + *charged)
            return false;
    } while (!atomic_compare_exchange_weak(&g_memory.free_bytes, &free_bytes,
                                           free_bytes + *charged - bytes));

    *charged = bytes;
    return true;
}

/* Charges a file for at least `size` bytes. Returns false if they do not fit. */
static bool charge_size(struct account *account, sqlite3_int64 size)
{
    return !g_memory.files_in_memory || (uint64_t)size <= account->file_bytes ||
           charge(&account->file_bytes, (uint64_t)size);
}

static int file_write(sqlite3_file *file, const void *bytes, int len, sqlite3_int64 offset)
{
    struct account *account = account_of(file);
    if (!charge_size(account, offset + len))
        return SQLITE_IOERR_NOMEM;
    return account->original->xWrite(file, bytes, len, offset);
}

static int file_truncate(sqlite3_file *file, sqlite3_int64 size)
{
    struct account *account = account_of(file);
    int code = account->original->xTruncate(file, size);
    if (code == SQLITE_OK)
        charge(&account->file_bytes, kho_min(account->file_bytes, (uint64_t)size));
    return code;
}

static int file_close(sqlite3_file *file)
{
    struct account *account = account_of(file);
    int code = account->original->xClose(file);
    charge(&account->file_bytes, 0);
    charge(&account->cache_bytes, 0);
    return code;
}

static int file_open(sqlite3_vfs *vfs, const char *name, sqlite3_file *file, int flags,
                     int *ret_flags)
{
    (void)vfs;
    int code = g_memory.original->xOpen(g_memory.original, name, file, flags, ret_flags);
    if (code != SQLITE_OK)
        return code;

    /* Later versions of the methods can map a file, for which SQLite extends it without a write. */
    struct account *account = account_of(file);
    *account = (struct account){.original = file->pMethods, .methods = *file->pMethods};
    account->methods.iVersion = 1;
    account->methods.xWrite = file_write;
    account->methods.xTruncate = file_truncate;
    account->methods.xClose = file_close;
    file->pMethods = &account->methods;

    /* An earlier process may have left the file. */
    sqlite3_int64 size = 0;
    (void)account->original->xFileSize(file, &size);
    if (charge(&account->cache_bytes, (flags & SQLITE_OPEN_MAIN_DB) != 0 ? CACHE_BYTES : 0) &&
        charge_size(account, size))
        return SQLITE_OK;

    file_close(file);

    /* SQLite would otherwise close the file a second time, even though the open has failed. */
    file->pMethods = NULL;
    return SQLITE_NOMEM;
}

static void vfs_register(void)
{
    const size_t alignment = _Alignof(struct account);
    g_memory.original = sqlite3_vfs_find(NULL);
    KHO_ASSERT(g_memory.original != NULL);
    g_memory.account_offset =
        ((size_t)g_memory.original->szOsFile + alignment - 1) / alignment * alignment;

    g_memory.vfs = *g_memory.original;
    g_memory.vfs.zName = "kho-key-tables";
    g_memory.vfs.szOsFile = (int)(g_memory.account_offset + sizeof(struct account));
    g_memory.vfs.xOpen = file_open;
    sqlite3_vfs_register(&g_memory.vfs, false);
}

const char *table_memory_vfs(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, vfs_register);
    return g_memory.vfs.zName;
}

void table_memory_limit(const char *dir, uint64_t bytes)
{
    struct statfs volume;
    g_memory.files_in_memory =
        statfs(dir, &volume) == 0 && (volume.f_type == TMPFS_MAGIC || volume.f_type == RAMFS_MAGIC);
    g_memory.free_bytes = bytes;
}
