/* name_marker.h: reads the stored trace of a name that a copy has given up (R14.13).
 *
 * A copy's own ledger can have erasures from the time when it had the name of its original. Those
 * also concern the earlier backups of that name. A *name marker* is an ordinary, empty ledger of
 * the copy, whose name records the fact. Its first appearance in a saved map dates the rename. No
 * rename creates a marker, but the existing ones are carried along with their data set.
 *
 * The name is NAME_MARKER_PREFIX, a hash of the former name and the copy's family (family.h), a
 * dot, the rest of the data set's id, a dot, and a number that counts equal renames. It is the same
 * in all clusters, and stays valid if a take-over moves the ledgers to another family. */
#ifndef KHO_INTERNAL_BASE_NAME_MARKER_H
#define KHO_INTERNAL_BASE_NAME_MARKER_H

#include <stdio.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/family.h>
#include <internal/base/hash.h>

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
    return family_line(dataset) >> 32;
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
    const uint64_t hash =
        XXH3_64bits_withSeed(former, strlen(former), name_marker_family(relative));
    char start[NAME_MARKER_SIZE];
    snprintf(start, sizeof start, NAME_MARKER_PREFIX "%016llx", (unsigned long long)hash);
    return strncmp(ledger, start, NAME_MARKER_HASH_END) == 0;
}

#endif
