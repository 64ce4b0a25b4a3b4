/* search.h: finds the accesses to keys or groups in an archive, or its events. A search checks no
 * signature; verification.h does that. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_SEARCH_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_SEARCH_H

#include "client/tools/ops/audit/archive/access.h"
#include "client/tools/ops/audit/archive/chain.h"
#include "client/tools/ops/audit/archive/part_index.h"
#include "client/tools/ops/identity/identity.h"

struct search {
    /* The caller may change these after search_open(), and before search_add(). */
    struct period period;
    bool events;         /* find the events too */
    struct search *next; /* the same search in another site's archive (sites.h), or NULL */

    /* The results. */
    /* The names that search_add() was given, and those of the other data sets that it has added:
     * copies, and renamed collections that have had such a name. Each appears once. */
    const char **names;
    size_t name_count;
    struct checkpoint head;
    struct access *accesses; /* merged, and sorted by time */
    size_t access_count;
    /* The events that turned the collection's auditing off or on, up to the end of the period. */
    struct access *notes;
    size_t note_count;
    /* Periods without auditing that overlap `period`. The archive keeps these forever. */
    struct unaudited_period *unaudited;
    size_t unaudited_count;
    /* The collections in which a group's keys cannot be found, because they have no separator or
     * another one. Those that the archived maps show as gone before the period are omitted. */
    struct ungrouped {
        const struct known_collection *known;
        const char *given_name;
    } *ungrouped;
    size_t ungrouped_count;
    struct gap *gaps; /* the gaps that overlap the period */
    size_t gap_count;
    uint32_t damaged_volumes; /* the number of volumes that are missing or partly unreadable */
    bool key_names_group;     /* a searched key has no separator, so the user may mean a group */

    uint64_t
        until_ms; /* how far the archives of all sites reach together, or 0 for this one's end */

    const char *dir; /* that of search_open() */

    /* Private. */
    struct maps maps;
    struct timeline timeline; /* parallel to maps.collections */
    bool is_prepared;         /* the timeline has been made */
    bool lacks_events;        /* see unseen.h */
    struct audit_key witnesses[ACCESS_WITNESSES];
    struct search_target *targets;
    size_t target_count;
    struct candidate *candidates;
    size_t candidate_count;
    struct routines routines;
    size_t folded_count; /* the entries that remained when they were last folded */
    uint32_t volume;     /* the number of the volume that is being read */
    bool wanted[TERMS];  /* TERM_FEEDS is off while the index supplies the pages of feeds */
    void *texts;         /* a tsearch() tree of the bodies that body_intern() has copied */
};

/* Reads the head and the maps. `dir` is borrowed. Returns 0, -errno, KHO_ECHECKSUM, KHO_EVERSION,
 * KHO_EFEATURE or KHO_EUNSIGNED. Call search_fini() in any case. */
int search_open(struct search *search, const char *dir);
/* Fills in the results, for the keys from search_add() (targets.h). Call it once. */
void search_run(struct search *search);
void search_fini(struct search *search);

#endif
