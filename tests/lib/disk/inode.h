/* inode.h: a file of the disk model (medium.h). Its size and each of its sectors have a visible
 * state, which reads return, and a stable state, which survives a power cut.
 *
 * The parameters `now` and `when` are values of the medium's clock. */
#ifndef KHO_TESTS_LIB_DISK_INODE_H
#define KHO_TESTS_LIB_DISK_INODE_H

#include <internal/base/base.h>

enum { INODE_SECTOR = 512, INODE_CHUNK_SECTORS = 32, INODE_CHUNK = 16 << 10 };

struct inode_chunk {
    uint32_t refs;
    uint32_t unstable_mask;   /* a bit per sector whose two states may differ */
    uint32_t unreadable_mask; /* a bit per sector that is unreadable until it is overwritten */
    uint64_t written_at[INODE_CHUNK_SECTORS]; /* time of the last write that awaits a sync, or 0 */
    uint64_t hash;                            /* cached for inode_hash(), or 0 */
    uint8_t *visible, *stable;                /* INODE_CHUNK bytes each */
};

struct inode {
    struct inode *next;
    uint32_t number; /* identifies the file in its medium, and in copies of that medium */
    uint64_t size, stable_size;
    uint64_t used;       /* the end of the furthest write that was not all zeros */
    uint64_t resized_at; /* time of the last unstable size change, or 0 if the size is stable */
    bool zeroed;         /* zeroed and not synced, so a power cut may restore the old contents */
    struct inode_chunk **chunks;
    size_t chunk_count;
    /* After inode_map(), these are the visible and the stable contents, `mapped` bytes each. */
    uint8_t *data, *stable;
    uint64_t mapped;
};

/* Returns a copy-on-write copy of a file that is not mapped. */
struct inode *inode_copy(const struct inode *inode);
void inode_free(struct inode *inode);
/* Makes the file, and at least `len` bytes, accessible through `data` and `stable`, where a test
 * may read and change it. The two arrays move if the file outgrows them. */
void inode_map(struct inode *inode, uint64_t len);

/* These change the visible state, and also the stable one if `stable` is set. */
void inode_grow(struct inode *inode, uint64_t size, bool stable, uint64_t now);
void inode_write(struct inode *inode, uint64_t offset, const uint8_t *bytes, size_t len,
                 bool stable, uint64_t now);
/* Zeroes a range of whole chunks, without making that stable. */
void inode_zero(struct inode *inode, uint64_t offset, uint64_t len, uint64_t now);
/* Returns the number of bytes read, which is less than `len` at the end of the file. */
size_t inode_read(const struct inode *inode, uint64_t offset, uint8_t *to, size_t len);
/* Returns the visible or the stable bytes of the sector that starts at `offset`. */
const uint8_t *inode_sector(const struct inode *inode, uint64_t offset, bool stable);
/* Returns the offset just after the last non-zero byte. */
uint64_t inode_used_length(const struct inode *inode);
/* Returns a hash of the visible bytes of a file that is not mapped. */
uint64_t inode_hash(struct inode *inode);

/* Makes everything that was written up to `when` stable. */
void inode_sync(struct inode *inode, uint64_t when);
/* Makes one sector of the chunk with this index stable. */
void inode_sync_sector(struct inode *inode, size_t index, size_t sector);
/* Simulates a failed sync: pages written up to `when` count as clean although they are not stable.
 * Reads see the new data until the power fails, and no later sync writes it to the disk. */
void inode_sync_failed(struct inode *inode, uint64_t when);
/* Discards everything that is not stable. */
void inode_revert(struct inode *inode);

/* These change both states, as corruption does. */
void inode_poke(struct inode *inode, uint64_t offset, const uint8_t *bytes, size_t len);
void inode_truncate(struct inode *inode, uint64_t size);
/* Makes the sectors of the range unreadable until they are overwritten. */
void inode_make_unreadable(struct inode *inode, uint64_t offset, size_t len);
bool inode_unreadable(const struct inode *inode, uint64_t offset, size_t len);

#endif
