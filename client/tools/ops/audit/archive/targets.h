/* targets.h: decides in which collections a search (search.h) looks for a key or a group, and under
 * which names it shows them. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_TARGETS_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_TARGETS_H

#include "client/tools/ops/audit/archive/search.h"

/* A key or a group that is searched for, in one collection. Its keys have fingerprints from `first`
 * to `last`. An object's chunks may have any from `from` to `to`, which are otherwise the same. */
struct search_target {
    const struct known_collection *known;
    const char *given_name;
    uint32_t collection, tag;
    uint16_t partition;
    struct key_fingerprint first, last, from, to;
    bool is_group;
    bool is_named; /* it is no copy or hold of the collection that the user has named */
};

/* Adds a key, or the group of a key, in every collection that has ever had this name, and in their
 * predecessors, successors, copies and holds. Returns 0, KHO_ENOCOLLECTION, or -EINVAL for a group
 * if none of those collections has groups. */
int search_add(struct search *search, const char *collection, struct crypto_bytes key, bool group);
/* Works like search_add() for a stray key (key_form.h), without the listings of the group in which
 * it lies, which is somebody else's. */
int search_add_stray(struct search *search, const char *collection, struct crypto_bytes key);
/* Returns the separator that defines the groups of the collection with this name, or -1. */
int search_separator(const struct search *search, const char *collection);
/* Returns what the archive knows of a searched collection, under its search_given_name()
 * if it has had that. Returns NULL for KHO_ALL. */
const struct known_collection *search_collection(const struct search *search, uint32_t id);
/* Returns the one of `names` through which a collection is searched, or NULL for KHO_ALL. */
const char *search_given_name(const struct search *search, uint32_t id);
/* Removes the legal holds from the results, with their accesses, the reads that have filled them,
 * and the actors that name their cases. */
void search_omit_holds(struct search *search);
/* Returns true if a whole word or number of the text is the case id of a hold in the archive,
 * or in that of a linked search. */
bool search_reveals_case(const struct search *search, const char *text);

#endif
