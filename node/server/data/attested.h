/* attested.h: signs and checks the attestations of requests with KHO_FRAME_ATTESTED (R11). */
#ifndef KHO_NODE_SERVER_DATA_ATTESTED_H
#define KHO_NODE_SERVER_DATA_ATTESTED_H

#include "node/rpc/access.h"

#include <internal/proto/attestation.h>

/* Charges `signatures` to the step's limit and to the client's rate limit. Call it only after the
 * last check that can return FRAME_WAIT, so that a frame is charged once. */
void attested_charge(struct conn *conn, uint32_t signatures);

/* These write an attestation by this node, which must have a signed map. They return 0, -ENOMEM,
 * or KHO_ENODENAME if the node's certificate is that of another node. The record must have its
 * value. */
int attested_sign(struct server *server, enum attestation_kind kind,
                  const struct attestation_subject *subject, uint8_t *ret_attestation);
int attested_sign_record(struct conn *conn, const struct record *record,
                         uint8_t ret_attestation[ATTESTATION_SIZE]);
int attested_sign_promise(struct conn *conn, const struct wire_attested_prepare *prepare,
                          uint8_t ret_attestation[ATTESTATION_SIZE]);

/* Verifies the attestation which states that a replica has the record named in a PREPARE. `policy`
 * is that of the record's collection. Returns 0, KHO_ESIGNATURE or -ENOMEM. */
int attested_check_prepare(struct conn *conn, const struct access_policy *policy,
                           const struct wire_attested_prepare *prepare);
/* Checks that `proof` has a quorum's signed promises for the record. `policy` is that of its
 * collection. Returns 0, KHO_EDENIED (if `copy` is set), KHO_ESIGNATURE or -ENOMEM. */
int attested_check_write(struct conn *conn, const struct access_policy *policy,
                         const struct record *record, bool copy, struct attestations proof);
/* Returns true if the signers that `proof` names are a quorum as in R8.4, in both placements. It
 * checks no signature. */
bool attested_by_quorum(const struct map *map, uint32_t partition, uint32_t replicas,
                        struct attestations proof);
/* Returns 0 if the node may sign statements under its map. Otherwise it returns KHO_EUNSIGNED,
 * KHO_EINCARNATION or KHO_ENODENAME. */
int attested_check_signer(const struct server *server);

/* These add and check the attestation of a CLOCK statement, and charge for it. They fail like
 * attested_sign_record() and attested_check_prepare(), and do nothing unless the map is signed. */
int attested_sign_clocks(struct conn *conn, uint8_t statement[WIRE_CLOCK_STATEMENT]);
int attested_check_clocks(struct conn *conn, const uint8_t statement[WIRE_CLOCK_STATEMENT]);

#endif
