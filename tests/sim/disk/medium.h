/* medium.h: the contents of a simulated disk: files made of sectors, and a directory. Each has a
 * visible state, which reads return, and a stable state, which survives a power cut. The parameters
 * `now` and `when` are not virtual times, but values of the disk's `op_clock`, which counts
 * completed operations. */
#ifndef KHO_TESTS_SIM_DISK_MEDIUM_H
#define KHO_TESTS_SIM_DISK_MEDIUM_H

#include "node/base/op.h"
#include "tests/sim/sim.h"

enum { MEDIUM_SECTOR = 512, CHUNK = 16 << 10, CHUNK_SECTORS = CHUNK / MEDIUM_SECTOR };

struct chunk {
    uint8_t visible[CHUNK];
    uint8_t stable[CHUNK];
    uint64_t written_at[CHUNK_SECTORS]; /* time of the last unstable write, or 0 if stable */
    uint32_t unreadable_mask; /* a bit per sector that is unreadable until it is overwritten */
};
_Static_assert(CHUNK_SECTORS <= 32, "chunk.bad needs one bit per sector");

struct inode {
    struct inode *next;
    uint32_t handles;
    uint64_t size, stable_size;
    uint64_t resized_at; /* time of the last unstable size change, or 0 if the size is stable */
    bool zeroed;         /* zeroed and not synced, so a power cut may restore the old contents */
    struct chunk **chunks;
    size_t chunk_count;
};

struct entry {
    struct file_name name;
    struct inode *inode;
};

/* A change of the directory that is not stable yet. `to` is the new name in a rename. */
enum change_kind { CHANGE_CREATE = 1, CHANGE_RENAME, CHANGE_UNLINK };
struct change {
    enum change_kind kind;
    struct file_name name, to;
    struct inode *inode;
    uint64_t when;
};

struct dir {
    struct entry *entries;
    size_t count, capacity;
};

void inode_grow(struct inode *inode, uint64_t size, bool stable, uint64_t now);
void inode_write(struct inode *inode, uint64_t offset, const uint8_t *bytes, size_t len,
                 bool stable, uint64_t now);
/* Zeroes a range of whole chunks, without making that stable. */
void inode_zero(struct inode *inode, uint64_t offset, uint64_t len, uint64_t now);
size_t inode_read(const struct inode *inode, uint64_t offset, uint8_t *to, size_t len);
/* Returns the offset just after the last non-zero byte. */
uint64_t inode_used_length(const struct inode *inode);
/* Makes the sectors of the range unreadable until they are overwritten. */
void inode_make_unreadable(struct inode *inode, uint64_t offset, size_t len);
bool inode_unreadable(const struct inode *inode, uint64_t offset, size_t len);
/* Makes everything that was written up to `when` stable. */
void inode_sync(struct inode *inode, uint64_t when);
/* Simulates a failed sync: pages written up to `when` count as clean although they are not stable.
 * Reads see the new data until the power fails, and no later sync writes it to the disk. */
void inode_sync_failed(struct inode *inode, uint64_t when);
/* Simulates a power cut. Each unstable sector, or group of eight, either keeps its visible bytes or
 * reverts to its stable bytes. With `all_or_nothing`, either all of them are kept or all revert. */
void inode_power_cut(struct inode *inode, struct sim *sim, struct kho_random *rng,
                     bool all_or_nothing);
struct inode *inode_copy(const struct inode *inode);
/* Changes bytes in both states, as corruption does. */
void inode_poke(struct inode *inode, uint64_t offset, const uint8_t *bytes, size_t len);
void inode_free(struct inode *inode);

bool name_equal(const struct file_name *a, const struct file_name *b);
struct entry *dir_find(struct dir *dir, const struct file_name *name);
void dir_change(struct dir *dir, const struct change *change);
void dir_assign(struct dir *to, const struct dir *from);
void dir_free(struct dir *dir);
bool dir_refers_to(const struct dir *dir, const struct inode *inode);

#endif
