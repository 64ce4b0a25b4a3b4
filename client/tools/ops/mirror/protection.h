/* protection.h: carries what protects a data set's records to the target: its policy, its holds and
 * its erasures. The functions return 0, SESSION_AGAIN (session.h) or an error. */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_PROTECTION_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_PROTECTION_H

#include "client/tools/ops/mirror/session.h"

/* Gives the target the other names of the track's family (R14.13). */
int protection_match_names(struct track *track);
/* Gives the copy the source's settings, repeats the source's withdrawals of grants and releases of
 * holds, and then stores the source's map. It adds no grant, and warns of each that it narrows. */
int protection_match_policy(struct track *track);
/* Opens track->hold for a hold that the target lacks, or closes it if there is none. */
int protection_match_holds(struct track *track);
/* Copies some pages of that hold, and seals it when it is complete. */
int protection_copy_hold(struct track *track);

/* If the source has begun a new data set by distrusting erasures, does the same in the target. */
int protection_match_dataset(struct track *track);
/* Gives the target the source's quarantine. Call it once the copy has caught up. */
int protection_match_quarantine(struct track *track);
/* For a data set that the source has dropped. Returns 1 if the mirror would copy an entry of its
 * ledgers that the target lacks, else 0 or an error. */
int protection_source_adds_erasures(const struct track *track);
/* Adds the target's ledgers of a data set to track->ledger. */
int protection_load_ledgers(struct track *track, uint64_t dataset);
/* Does the same with only the entries that an earlier process has left unapplied. */
int protection_load_unapplied(struct track *track);
/* Frees the track's entries, which the target has stored. */
void protection_forget_ledgers(struct track *track);
/* Writes a page of the collection to its copy, without the records that any entry suppresses. */
int protection_write_page(struct track *track, const struct page *page);
/* Adds the new entries of the source's ledgers to track->ledger, and stores them in the target.
 * Those of an original without a track are also stored for it, and applied to its other copies. */
int protection_copy_ledgers(struct track *track);
/* Returns true if the erasures that the track copies apply to this data set in the target. */
bool protection_reaches(const struct track *track, uint64_t dataset);
/* Erases what track->ledger suppresses in the target's collection `name`, in the trash, and in all
 * copies of the data set, even mirrored ones. Call it at the end of a round of the feed that began
 * after protection_copy_ledgers(). */
int protection_erase(struct track *track, const char *name);
/* Applies the target's ledgers to the mirrored and the dropped copies of the data set, which may
 * have been stored without that. It lists their keys, unless there is no entry. */
int protection_repair_copies(const struct track *track);

#endif
