/* attestation.h: the signed statements with which a client proves to one node what another has.
 *
 * A reader must be able to complete a write-back or a rewrite, but must not be able to forge a
 * record or roll it back. Nodes never talk to each other, so the reader carries their signatures
 * (R11). A statement is valid only in the epoch in which it was signed.
 *
 * An attestation (100 bytes)
 *   off len field
 *     0   2 node         the signer's index in the map
 *     2   1 kind         enum attestation_kind
 *     3   1 reserved
 *     4  32 key          the signer's node key, whose id is in the map
 *    36  64 signature    of the statement below
 *
 * The statement (112 bytes) is not sent, because the verifier derives it from the request.
 *     0  11 the text "kho attest" and a zero
 *    11   1 kind
 *    12  16 cluster
 *    28   8 epoch
 *    36   8 map_hash
 *    44   4 collection
 *    48   4 partition
 *    52  16 the key's hash: hash_low 8, hash_high 8
 *    68  12 version      counter 8, writer 4: that of the record, or the promised ballot
 *    80  32 digest       the SHA-256 of the encoded record with a version of zero, so that it also
 *                        fits the record's rewrite */
#ifndef KHO_PROTO_ATTESTATION_H
#define KHO_PROTO_ATTESTATION_H

#include <proto/map.h>
#include <proto/record.h>

#define ATTESTATION_SIZE           100u
#define ATTESTATION_STATEMENT_SIZE 112u

enum attestation_kind {
    ATTESTATION_RECORD = 1,         /* the signer stores this record under this version */
    ATTESTATION_PROMISE = 2,        /* the signer has promised this ballot for only this record */
    ATTESTATION_SUSPECT_PROMISE = 3 /* the same, but the signer is suspect (R3) */
};

#endif
