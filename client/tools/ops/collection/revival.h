/* revival.h: finds the erased records that a copy would bring back under its original's name, if
 * users have filled it themselves.
 *
 * A program or an S3 tool gives a copied record a new version. If the record was erased after it
 * had been read, the copy is therefore newer than the erasure, and no ledger suppresses it. Such a
 * copy differs from a new registration only in that the name's own collection lacks it (R14.12). */
#ifndef KHO_CLIENT_TOOLS_OPS_COLLECTION_REVIVAL_H
#define KHO_CLIENT_TOOLS_OPS_COLLECTION_REVIVAL_H

#include "client/tools/ops/collection/rename.h"
#include "client/tools/ops/erasure/ledger.h"

/* Looks for the records of rename->from whose keys have been erased in the data set
 * `owner`, which has the name rename->to, or has given it up. It compares them
 * with that data set's collection in use, or else with the one that was last dropped. It changes
 * nothing in the cluster, and returns 0, an error of libkho, or OPS_EUSAGE:
 *
 * - If that collection lacks such a key, the call lists it, and adds an entry to `ledger` that
 *   suppresses the record. `question` then has the refusal for an admin who has not consented.
 * - If it has stored the key again, the call fails, unless the record has the same value and is
 *   newer than the erasure. The values of objects are not compared.
 *
 * It lists all keys of rename->from, unless the name has no erasures. */
int revival_check(struct connection *connection, const struct rename *rename, uint64_t owner,
                  struct ledger *ledger, struct ops_error *question, struct ops_error *error);

#endif
