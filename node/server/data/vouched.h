/* vouched.h: signs and checks the vouchers of requests with KHO_FRAME_VOUCHED (R20). The node must
 * have a signed map. */
#ifndef KHO_NODE_SERVER_DATA_VOUCHED_H
#define KHO_NODE_SERVER_DATA_VOUCHED_H

#include "node/rpc/access.h"

/* Completes a voucher whose count and subjects are written. Returns like attested_sign(). */
int vouched_sign(struct conn *conn, uint8_t *voucher);

/* Checks the signatures of the vouchers for a write of `records` records, and borrows them until
 * vouched_end(). Returns 0, KHO_ESIGNATURE or -ENOMEM. */
int vouched_begin(struct conn *conn, const struct vouchers *vouchers, uint32_t records);
void vouched_end(struct server *server);
/* Returns 0 if the current vouchers of a quorum list the entry's record, which must be located and
 * have its value. Otherwise it returns KHO_EDENIED or -ENOMEM. */
int vouched_check(struct server *server, struct lock lock, const struct store_entry *entry);

#endif
