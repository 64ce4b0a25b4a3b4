/* consent.h: ties an admin's decision to the keys that a refusal has listed.
 *
 * A command lists the records that conflict with erasures, whatever its options are, and its
 * refusal has a digest of that list. An option that decides on those records counts only together
 * with the same digest, so it cannot reach a conflict that has arisen since. */
#ifndef KHO_CLIENT_TOOLS_OPS_BASE_CONSENT_H
#define KHO_CLIENT_TOOLS_OPS_BASE_CONSENT_H

#include "client/tools/ops/base/error.h"
#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/base/text.h"

/* Returns " --listed DIGEST" for the observer's list (ops_list()), or "" if that is empty. */
struct small_text consent_option(const struct ops_observer *observer);
/* Gives the observer's list this digest, for an operation that has computed that by itself. */
void consent_set_digest(const struct ops_observer *observer, uint64_t digest);
/* Returns 0 if the list is empty, or if `listed` has its digest. That is the option's value, which
 * may be NULL or have several digests. Fails with OPS_EUSAGE otherwise. */
int consent_check(const struct ops_observer *observer, const char *listed, struct ops_error *error);

#endif
