/* files.h: names and reads the files of an archive. Readers take no lock, because the collector
 * never changes the bytes that a head has committed. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_FILES_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_FILES_H

#include <limits.h>

#include "client/tools/ops/audit/archive/maps.h"

struct path {
    char text[PATH_MAX + 32];
};

const char *archive_path(const char *dir, const char *name, struct path *path);
const char *volume_path(const char *dir, uint32_t number, struct path *path);
const char *index_path(const char *dir, uint32_t number, struct path *path);

/* Maps at most the first `limit` bytes of a file into memory. Returns 0 or -errno. *ret_bytes is
 * empty after an error. Only this thread may use the mapping. A page that cannot be read has zeros,
 * so call file_read_status() before you rely on bytes that no checksum has confirmed. */
int file_map(const char *path, uint64_t limit, struct crypto_bytes *ret_bytes);
/* Returns -EIO if any read of the mapping has failed so far, and otherwise 0. */
int file_read_status(struct crypto_bytes bytes);
/* Reads a whole mapping from the disk, so that a bad sector is not taken for altered contents.
 * Returns 0, or releases the mapping and returns -EIO. */
int file_load(struct crypto_bytes *bytes);
/* Tells the kernel not to read ahead, because only a few places of the file will be used. */
void file_expect_random_reads(struct crypto_bytes bytes);
/* Takes the pages that have been read out of the process's memory. The mapping stays valid. */
void file_release_pages(struct crypto_bytes bytes);
/* Releases a mapping, which may be empty. */
void file_unmap(struct crypto_bytes *bytes);

/* Reads the head, and applies checkpoint_forget_future() with this machine's clock. If `crypto` is
 * not NULL, checks its signature and stores the signer. Returns 0, -errno, or an error of
 * checkpoint_decode() or checkpoint_verify(). */
int archive_read_head(const char *dir, const struct crypto *crypto, struct checkpoint *ret_head,
                      struct principal *ret_signer);
/* Reads the file `maps`. Returns -errno or the result of maps_load(). */
int archive_read_maps(const char *dir, const struct checkpoint *head, const struct crypto *crypto,
                      struct maps *maps);

/* The auditor that signed the file `head`. The next functions may reread that file. Unless
 * `owner` is NULL, they accept its new contents only if the same auditor has signed them. */
struct archive_owner {
    const struct crypto *crypto;
    const char *name;
};

/* Maps the file of a volume, which is either a pack or its committed bytes. Returns 0, -errno, or
 * KHO_ENOTFOUND if the retention period has removed the volume since `head` was read. */
int archive_map_stored(const char *dir, const struct checkpoint *head,
                       const struct archive_owner *owner, uint32_t number,
                       struct crypto_bytes *ret_file);
/* Works like archive_map_stored(), but decompresses a pack, up to the end of the part that reaches
 * `wanted` bytes. It also returns KHO_ECHECKSUM, for a damaged pack. */
int archive_map_volume(const char *dir, const struct checkpoint *head,
                       const struct archive_owner *owner, uint32_t number, size_t wanted,
                       struct crypto_bytes *ret_volume);
/* Returns the number of volumes in the directory, or an error of archive_read_head(). To take a
 * bounded time, it looks only for the oldest and the newest ones, and assumes that the rest exist.
 * It also gets the checkpoint_position() of the head, which is 0 if there is none. */
int archive_count_volumes(const char *dir, uint64_t *ret_position);
/* Returns 1 if the volume after head->volume has blocks, and the file `head` does not list it. A
 * crash cannot cause that, so somebody has replaced the file with an older version. Otherwise
 * it returns 0, or -errno if that volume cannot be read. */
int archive_head_is_outdated(const char *dir, const struct checkpoint *head,
                             const struct archive_owner *owner);

#endif
