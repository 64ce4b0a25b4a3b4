/* name_rows.h: what a map remembers of the names that no collection has any more (R14.13).
 *
 * A name that a collection has, in use or in the trash, needs no row. Every other gets one. The
 * rows are in the map's additions (feature.h), from the oldest to the newest.
 *
 *   off len field
 *     0   8 hash     name_hash() of the name, family_line() for NAME_WITHDRAWN, or for
 *                    NAME_MERGED the complement of an id in the family that has been merged
 *     8   8 dataset  that of the last collection with the name (family.h)
 *    16   4 renamed  the id of the collection whose rename has given the name up, 0, or
 *                    NAME_FORGOTTEN (api/names.h)
 *    20   1 role     enum name_role
 *    21   4 added_s  when a map has first stored the row, in seconds since 1970
 *
 * A name's *pattern* has a '#' in place of each run of digits, such as trial-#-#. Once the table is
 * crowded, the names of copies share the row of their pattern, so nightly trials cannot fill it.
 * That row keeps every unknown name with the pattern for the family. */
#ifndef KHO_INTERNAL_BASE_NAME_ROWS_H
#define KHO_INTERNAL_BASE_NAME_ROWS_H

#include <string.h>

#include <internal/base/base.h>
#include <internal/base/family.h>
#include <internal/base/hash.h>

enum { NAME_ROW_SIZE = 25, NAME_ROWS_MAX = 2560 };

enum name_role {
    NAME_OWN,       /* the data set's own name. That of a root is its family's main name */
    NAME_FORMER,    /* a former main name */
    NAME_RELEASED,  /* that of a legal hold which has been released */
    NAME_WITHDRAWN, /* no name: this cluster has withdrawn a grant on the data set */
    NAME_MERGED     /* no name: another family has joined that of the data set */
};

struct name_row {
    uint64_t hash, dataset;
    uint32_t renamed;
    uint8_t role;
    uint32_t added_s; /* 0 if no map has stored the row yet */
};

/* A view of encoded rows, which borrows its bytes. A zeroed struct has none. */
struct name_rows {
    const uint8_t *bytes;
    uint16_t count;
};

static inline uint64_t name_hash(const char *name)
{
    return XXH3_64bits(name, strlen(name));
}

/* Returns true for kho's own names, such as those of unfinished copies. They have no family. */
static inline bool name_is_internal(const char *name)
{
    return strncmp(name, "kho.", strlen("kho.")) == 0;
}

/* Returns the data set of a collection that is created under an unused name. It is not 0. */
static inline uint64_t name_default_dataset(const uint8_t cluster[16], uint64_t hash)
{
    return XXH3_64bits_withSeed(cluster, 16, hash) | 1;
}

/* Returns the row that leads an export of the family of `from` to the erasures of `to`. A family
 * can have several heirs, so the heir changes the bits of the id that family_akin() ignores. */
static inline struct name_row name_row_merged(uint64_t from, uint64_t to)
{
    const uint64_t heir = (uint16_t)(to >> 32);
    const uint64_t relative = from ^ (family_is_root(from) ? heir << 16 : heir & 0xFFFE);
    return (struct name_row){.hash = ~relative, .dataset = to, .role = NAME_MERGED};
}

static inline struct name_row name_row_at(struct name_rows rows, size_t index)
{
    KHO_ASSERT(index < rows.count);
    const uint8_t *from = rows.bytes + index * NAME_ROW_SIZE;
    return (struct name_row){.hash = kho_load64(from),
                             .dataset = kho_load64(from + 8),
                             .renamed = kho_load32(from + 16),
                             .role = from[20],
                             .added_s = kho_load32(from + 21)};
}

static inline void name_row_encode(struct name_row row, uint8_t to[NAME_ROW_SIZE])
{
    kho_store64(to, row.hash);
    kho_store64(to + 8, row.dataset);
    kho_store32(to + 16, row.renamed);
    to[20] = row.role;
    kho_store32(to + 21, row.added_s);
}

/* Returns the index of the row with this hash, or rows.count. */
static inline size_t name_rows_find(struct name_rows rows, uint64_t hash)
{
    size_t index = 0;
    while (index < rows.count && kho_load64(rows.bytes + index * NAME_ROW_SIZE) != hash)
        index++;
    return index;
}

#endif
