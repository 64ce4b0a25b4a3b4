/* name_marker.h: the trace that a copy with erasures leaves of a name that it gives up (R14.13).
 *
 * If a copy has had the name of its original, its erasures also concern the earlier backups of that
 * name. A map keeps no former names, so a rename adds a *name marker* to the copy's data set. That
 * is an ordinary, empty ledger, whose name records the fact. Every later backup saves it with the
 * map, and its first appearance there dates the rename.
 *
 * The name is NAME_MARKER_PREFIX, a hash of the former name and the copy's family (lineage.h), a
 * dot, the rest of the data set's id, a dot, and a number that counts equal renames. It is the same
 * in all clusters, and stays valid if a take-over moves the ledgers to another family. */
#ifndef KHO_INTERNAL_BASE_NAME_MARKER_H
#define KHO_INTERNAL_BASE_NAME_MARKER_H

#include <stdio.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/hash.h>
#include <internal/base/lineage.h>

#define NAME_MARKER_PREFIX "kho.erased.was."

enum { NAME_MARKER_SIZE = 65 }; /* as for the name of any collection, with its terminator */

/* The lengths of a marker's name up to the end of the hash, and up to the number. */
enum {
    NAME_MARKER_HASH_END = sizeof NAME_MARKER_PREFIX - 1 + 16,
    NAME_MARKER_STEM_LEN = NAME_MARKER_HASH_END + 1 + 8 + 1
};

/* Returns the bits of the data set's family that no distrust of erasures changes (R14.15). */
static inline uint64_t name_marker_family(uint64_t dataset)
{
    return lineage_line(dataset) >> 32;
}

/* Writes the name of the first marker which says that the copy `dataset` has had the name
 * `former`. */
static inline const char *name_marker_format(const char *former, uint64_t dataset,
                                             char ret_name[NAME_MARKER_SIZE])
{
    const uint64_t hash = XXH3_64bits_withSeed(former, strlen(former), name_marker_family(dataset));
    snprintf(ret_name, NAME_MARKER_SIZE, NAME_MARKER_PREFIX "%016llx.%08x.1",
             (unsigned long long)hash, (uint32_t)dataset);
    return ret_name;
}

/* Replaces the number in a marker's name. */
static inline void name_marker_renumber(char name[NAME_MARKER_SIZE], uint32_t number)
{
    snprintf(name + NAME_MARKER_STEM_LEN, NAME_MARKER_SIZE - NAME_MARKER_STEM_LEN, "%u", number);
}

static inline bool name_marker_is(const char *ledger)
{
    return strncmp(ledger, NAME_MARKER_PREFIX, strlen(NAME_MARKER_PREFIX)) == 0 &&
           strlen(ledger) > NAME_MARKER_STEM_LEN;
}

/* Returns true if the ledger's name says that some copy in the family of `relative` has had the
 * name `former`. */
static inline bool name_marker_records(const char *ledger, const char *former, uint64_t relative)
{
    char marker[NAME_MARKER_SIZE];
    return strncmp(ledger, name_marker_format(former, relative, marker), NAME_MARKER_HASH_END) == 0;
}

#endif
