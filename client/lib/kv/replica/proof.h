/* proof.h: the nodes' signed statements (attestations) that authorise a record's rewrite (R11). */
#ifndef KHO_CLIENT_LIB_KV_REPLICA_PROOF_H
#define KHO_CLIENT_LIB_KV_REPLICA_PROOF_H

#include <internal/proto/map_signature.h>

#include "client/lib/kv/state/types.h"

/* Returns true if the map is signed and the client is not an admin. */
static inline bool client_is_restricted(const struct client *client)
{
    return map_is_signed(&client->map) && client->crypto != NULL &&
           client->crypto->self.role != KHO_ROLE_ADMIN;
}

/* Returns true if the client is not restricted, or if the map grants it one of `rights` on the
 * collection. The client uses this only to choose its requests; the nodes enforce the rights. */
bool client_has_right(const struct client *client, uint32_t collection, uint32_t rights,
                      struct kho_now now);

/* Sets `attested` in the key op, so that its further requests, except for probes, ask for
 * attestations or carry them. Returns 0 or -ENOMEM. */
int proof_begin(struct client *client, struct key_op *key_op);
/* Keeps the attestation of the record that the key op has just read. */
void proof_set_record(struct key_op *key_op, const uint8_t attestation[ATTESTATION_SIZE]);

/* Prepares a ballot for the key op's record, and forgets the promises for earlier ballots. Returns
 * 0 or -ENOMEM. */
int proof_begin_ballot(const struct client *client, struct key_op *key_op);
/* Encodes a PREPARE entry with the digest and attestation of that record, which has `version`. */
void proof_prepare_encode(const struct key_op *key_op, struct version version,
                          struct version ballot, uint8_t to[WIRE_ATTESTED_PREPARE_REQUEST]);
/* Keeps a replica's signed promise for the current ballot. */
void proof_add_promise(struct key_op *key_op, const uint8_t attestation[ATTESTATION_SIZE]);

/* Returns the attestations that an attested write carries. They are borrowed until the key op reads
 * another record or begins another ballot. */
struct attestations proof_of_write(const struct replica_op *replica_op);

#endif
