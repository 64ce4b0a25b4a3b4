/* inode.c: stores the contents of a file (see inode.h).
 *
 * A file is stored in chunks of 16 KiB, which its copies share until one of them changes. A chunk
 * that has only ever held zeros is not allocated. The bytes of a chunk follow its struct, except in
 * a mapped file, whose chunks all exist and point into the file's two arrays. */
#include "tests/lib/disk/inode.h"

#include <xxhash.h>

static const uint8_t zeros[INODE_CHUNK];

/* --- Chunks ----------------------------------------------------------------------------------- */

static bool all_zero(const uint8_t *bytes, size_t len)
{
    return len == 0 || (bytes[0] == 0 && memcmp(bytes, bytes + 1, len - 1) == 0);
}

static struct inode_chunk *chunk_get(const struct inode *inode, uint64_t offset)
{
    size_t at = offset / INODE_CHUNK;
    return at < inode->chunk_count ? inode->chunks[at] : NULL;
}

static struct inode_chunk **chunk_slot(struct inode *inode, uint64_t offset)
{
    size_t at = offset / INODE_CHUNK;
    if (at >= inode->chunk_count) {
        size_t count = at + 1 + at / 2;
        inode->chunks = realloc(inode->chunks, count * sizeof(struct inode_chunk *));
        KHO_ASSERT(inode->chunks != NULL);
        for (size_t i = inode->chunk_count; i < count; i++)
            inode->chunks[i] = NULL;
        inode->chunk_count = count;
    }
    return &inode->chunks[at];
}

static void chunk_release(struct inode_chunk *chunk)
{
    if (chunk != NULL && --chunk->refs == 0)
        free(chunk);
}

/* Puts a zeroed `chunk` into a slot, with the contents of the chunk that was there. `visible` and
 * `stable` are the zeroed memory for its bytes. */
static void chunk_replace(struct inode_chunk **slot, struct inode_chunk *chunk, uint8_t *visible,
                          uint8_t *stable)
{
    if (*slot != NULL) {
        *chunk = **slot;
        memcpy(visible, chunk->visible, INODE_CHUNK);
        memcpy(stable, chunk->stable, INODE_CHUNK);
        chunk_release(*slot);
    }
    chunk->refs = 1;
    chunk->visible = visible;
    chunk->stable = stable;
    *slot = chunk;
}

/* Returns a chunk for writing, after allocating it, or copying it if another file shares it. */
static struct inode_chunk *chunk_own(struct inode *inode, uint64_t offset)
{
    struct inode_chunk **slot = chunk_slot(inode, offset);
    if (*slot == NULL || (*slot)->refs > 1) {
        struct inode_chunk *chunk = calloc(1, sizeof *chunk + 2 * sizeof zeros);
        KHO_ASSERT(chunk != NULL);
        uint8_t *bytes = (uint8_t *)(chunk + 1);
        chunk_replace(slot, chunk, bytes, bytes + INODE_CHUNK);
    }
    (*slot)->hash = 0;
    return *slot;
}

void inode_map(struct inode *inode, uint64_t len)
{
    len = kho_round_up(kho_max(len, inode->size), INODE_CHUNK);
    if (len <= inode->mapped)
        return;
    uint8_t *bytes = calloc(2, len);
    KHO_ASSERT(bytes != NULL);
    for (uint64_t at = 0; at < len; at += INODE_CHUNK) {
        struct inode_chunk *chunk = calloc(1, sizeof *chunk);
        KHO_ASSERT(chunk != NULL);
        chunk_replace(chunk_slot(inode, at), chunk, bytes + at, bytes + len + at);
    }
    free(inode->data);
    inode->data = bytes;
    inode->stable = bytes + len;
    inode->mapped = len;
}

struct inode *inode_copy(const struct inode *inode)
{
    struct inode *copy = malloc(sizeof *copy);
    KHO_ASSERT(copy != NULL && inode->mapped == 0);
    *copy = *inode;
    copy->chunks = calloc(inode->chunk_count + 1, sizeof(struct inode_chunk *));
    KHO_ASSERT(copy->chunks != NULL);
    for (size_t i = 0; i < inode->chunk_count; i++) {
        copy->chunks[i] = inode->chunks[i];
        if (copy->chunks[i] != NULL)
            copy->chunks[i]->refs++;
    }
    return copy;
}

void inode_free(struct inode *inode)
{
    for (size_t i = 0; i < inode->chunk_count; i++)
        chunk_release(inode->chunks[i]);
    free(inode->chunks);
    free(inode->data);
    free(inode);
}

/* --- Reads and writes ------------------------------------------------------------------------- */

void inode_grow(struct inode *inode, uint64_t size, bool stable, uint64_t now)
{
    if (size > inode->size) {
        inode->size = size;
        inode->resized_at = now;
        if (inode->mapped > 0)
            inode_map(inode, size);
    }
    if (stable && size > inode->stable_size)
        inode->stable_size = size;
    if (inode->stable_size >= inode->size)
        inode->resized_at = 0;
}

/* Writes bytes within one chunk. They become visible, and also stable if `stable` is set. Sectors
 * of zeros at the start of the write do not allocate the chunk, and do not count as written. */
static void chunk_write(struct inode *inode, uint64_t offset, const uint8_t *bytes, size_t len,
                        bool stable, uint64_t now)
{
    if (chunk_get(inode, offset) == NULL && all_zero(bytes, len))
        return;
    while (chunk_get(inode, offset) == NULL) {
        size_t part = (size_t)kho_min(len, INODE_SECTOR - offset % INODE_SECTOR);
        if (!all_zero(bytes, part))
            break;
        offset += part;
        bytes += part;
        len -= part;
    }
    struct inode_chunk *chunk = chunk_own(inode, offset);
    size_t at = offset % INODE_CHUNK;
    memcpy(chunk->visible + at, bytes, len);
    if (stable)
        memcpy(chunk->stable + at, bytes, len);
    for (size_t s = at / INODE_SECTOR; s * INODE_SECTOR < at + len; s++) {
        chunk->unreadable_mask &= ~(1u << s);
        chunk->unstable_mask =
            stable ? chunk->unstable_mask & ~(1u << s) : chunk->unstable_mask | 1u << s;
        chunk->written_at[s] = stable ? 0 : now;
    }
}

void inode_write(struct inode *inode, uint64_t offset, const uint8_t *bytes, size_t len,
                 bool stable, uint64_t now)
{
    bool blank = all_zero(bytes, len);
    inode_grow(inode, offset + len, stable, now);
    if (!blank)
        inode->used = kho_max(inode->used, offset + len);
    while (len > 0) {
        size_t part = (size_t)kho_min(len, INODE_CHUNK - offset % INODE_CHUNK);
        if (!blank || chunk_get(inode, offset) != NULL)
            chunk_write(inode, offset, bytes, part, stable, now);
        offset += part;
        bytes += part;
        len -= part;
    }
}

void inode_zero(struct inode *inode, uint64_t offset, uint64_t len, uint64_t now)
{
    KHO_ASSERT(offset % INODE_CHUNK == 0 && len % INODE_CHUNK == 0);
    inode->zeroed = true;
    for (size_t i = offset / INODE_CHUNK;
         i < kho_min(inode->chunk_count, (offset + len) / INODE_CHUNK); i++)
        if (inode->chunks[i] != NULL && i * INODE_CHUNK < inode->size)
            inode_write(inode, i * INODE_CHUNK, zeros,
                        (size_t)kho_min(INODE_CHUNK, inode->size - i * INODE_CHUNK), false, now);
}

size_t inode_read(const struct inode *inode, uint64_t offset, uint8_t *to, size_t len)
{
    if (offset >= inode->size)
        return 0;
    len = (size_t)kho_min(len, inode->size - offset);
    for (size_t done = 0; done < len;) {
        uint64_t at = offset + done;
        size_t part = (size_t)kho_min(len - done, INODE_CHUNK - at % INODE_CHUNK);
        const struct inode_chunk *chunk = chunk_get(inode, at);
        if (chunk != NULL)
            memcpy(to + done, chunk->visible + at % INODE_CHUNK, part);
        else
            memset(to + done, 0, part);
        done += part;
    }
    return len;
}

const uint8_t *inode_sector(const struct inode *inode, uint64_t offset, bool stable)
{
    const struct inode_chunk *chunk = chunk_get(inode, offset);
    if (chunk == NULL)
        return zeros;
    return (stable ? chunk->stable : chunk->visible) + offset % INODE_CHUNK;
}

uint64_t inode_used_length(const struct inode *inode)
{
    for (size_t i = inode->chunk_count; i-- > 0;) {
        const struct inode_chunk *chunk = inode->chunks[i];
        if (chunk == NULL || all_zero(chunk->visible, INODE_CHUNK))
            continue;
        size_t n = INODE_CHUNK;
        while (all_zero(chunk->visible + n - INODE_SECTOR, INODE_SECTOR))
            n -= INODE_SECTOR;
        while (chunk->visible[n - 1] == 0)
            n--;
        return kho_min(i * INODE_CHUNK + n, inode->size);
    }
    return 0;
}

/* Sectors of zeros do not count, so the hash does not depend on which chunks are allocated. */
static uint64_t chunk_hash(struct inode_chunk *chunk, size_t index)
{
    if (chunk->hash != 0)
        return chunk->hash;
    for (size_t s = 0; s < INODE_CHUNK_SECTORS; s++) {
        const uint8_t *bytes = chunk->visible + s * INODE_SECTOR;
        if (!all_zero(bytes, INODE_SECTOR))
            chunk->hash +=
                XXH3_64bits_withSeed(bytes, INODE_SECTOR, index * INODE_CHUNK_SECTORS + s);
    }
    return chunk->hash;
}

uint64_t inode_hash(struct inode *inode)
{
    uint64_t sum = 0;
    for (size_t i = 0; i < inode->chunk_count; i++)
        if (inode->chunks[i] != NULL)
            sum += chunk_hash(inode->chunks[i], i);
    return sum;
}

/* --- Durability ------------------------------------------------------------------------------- */

static bool chunk_is_unstable(const struct inode_chunk *chunk)
{
    return chunk != NULL && chunk->unstable_mask != 0;
}

void inode_sync_sector(struct inode *inode, size_t index, size_t sector)
{
    struct inode_chunk *chunk = chunk_own(inode, index * INODE_CHUNK);
    size_t at = sector * INODE_SECTOR;
    memcpy(chunk->stable + at, chunk->visible + at, INODE_SECTOR);
    chunk->written_at[sector] = 0;
    chunk->unstable_mask &= ~(1u << sector);
}

void inode_sync(struct inode *inode, uint64_t when)
{
    for (size_t i = 0; i < inode->chunk_count; i++)
        for (size_t s = 0; chunk_is_unstable(inode->chunks[i]) && s < INODE_CHUNK_SECTORS; s++)
            if (inode->chunks[i]->written_at[s] != 0 && inode->chunks[i]->written_at[s] <= when)
                inode_sync_sector(inode, i, s);
    inode->zeroed = false;
    if (inode->resized_at != 0 && inode->resized_at <= when) {
        inode->stable_size = inode->size;
        inode->resized_at = 0;
    }
}

void inode_sync_failed(struct inode *inode, uint64_t when)
{
    for (size_t i = 0; i < inode->chunk_count; i++)
        for (size_t s = 0; chunk_is_unstable(inode->chunks[i]) && s < INODE_CHUNK_SECTORS; s++)
            if (inode->chunks[i]->written_at[s] <= when)
                chunk_own(inode, i * INODE_CHUNK)->written_at[s] = 0;
}

void inode_revert(struct inode *inode)
{
    for (size_t i = 0; i < inode->chunk_count; i++) {
        /* A test may have changed the used part of a mapped file directly. */
        bool exposed = i * INODE_CHUNK < kho_min(inode->used, inode->mapped);
        if (!exposed && !chunk_is_unstable(inode->chunks[i]))
            continue;
        struct inode_chunk *chunk = chunk_own(inode, i * INODE_CHUNK);
        memcpy(chunk->visible, chunk->stable, INODE_CHUNK);
        memset(chunk->written_at, 0, sizeof chunk->written_at);
        chunk->unstable_mask = 0;
    }
    if (inode->resized_at != 0)
        inode->size = inode->stable_size;
    inode->used = kho_min(inode->used, inode->size);
    inode->resized_at = 0;
    inode->zeroed = false;
}

/* --- Damage ----------------------------------------------------------------------------------- */

void inode_make_unreadable(struct inode *inode, uint64_t offset, size_t len)
{
    uint64_t end = offset + len;
    for (uint64_t at = offset & ~(uint64_t)(INODE_SECTOR - 1); at < end; at += INODE_SECTOR)
        chunk_own(inode, at)->unreadable_mask |= 1u << at % INODE_CHUNK / INODE_SECTOR;
}

bool inode_unreadable(const struct inode *inode, uint64_t offset, size_t len)
{
    uint64_t end = offset + len;
    for (uint64_t at = offset & ~(uint64_t)(INODE_SECTOR - 1); at < end; at += INODE_SECTOR) {
        const struct inode_chunk *chunk = chunk_get(inode, at);
        if (chunk == NULL || chunk->unreadable_mask == 0)
            at += INODE_CHUNK - at % INODE_CHUNK - INODE_SECTOR; /* skip the rest of the chunk */
        else if ((chunk->unreadable_mask >> at % INODE_CHUNK / INODE_SECTOR & 1) != 0)
            return true;
    }
    return false;
}

void inode_poke(struct inode *inode, uint64_t offset, const uint8_t *bytes, size_t len)
{
    inode->used = kho_max(inode->used, offset + len);
    for (size_t done = 0; done < len;) {
        size_t at = (offset + done) % INODE_CHUNK, part = kho_min(len - done, INODE_CHUNK - at);
        struct inode_chunk *chunk = chunk_own(inode, offset + done);
        memcpy(chunk->visible + at, bytes + done, part);
        memcpy(chunk->stable + at, bytes + done, part);
        done += part;
    }
}

void inode_truncate(struct inode *inode, uint64_t size)
{
    KHO_ASSERT(size <= inode->size);
    for (uint64_t at = size, used = inode_used_length(inode); at < used; at += INODE_CHUNK)
        inode_poke(inode, at, zeros, (size_t)kho_min(INODE_CHUNK, used - at));
    inode->size = size;
    inode->stable_size = kho_min(inode->stable_size, size);
    inode->used = kho_min(inode->used, size);
}
