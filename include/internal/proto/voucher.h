/* voucher.h: a node's signed promises for many new records of locked collections (R20).
 *
 * A replica that has missed a write cannot know that its key is taken. It therefore stores a
 * service's put or delete only if a quorum has promised the ballot for that very record, as in a
 * rewrite (R11.4). A signature costs as much as dozens of puts, so one covers a whole PREPARE.
 *
 *   off len field
 *     0 100 attestation  of the kind ATTESTATION_VOUCHER or ATTESTATION_SUSPECT_VOUCHER
 *   100   4 count        1 to VOUCHER_SUBJECTS_MAX
 *   104     subjects     `count` times the last 68 bytes of a statement (attestation.h), with the
 *                        digest of voucher_digest(). That of a refused entry is zero */
#ifndef KHO_INTERNAL_PROTO_VOUCHER_H
#define KHO_INTERNAL_PROTO_VOUCHER_H

#include <internal/proto/attestation.h>

enum {
    VOUCHER_HEADER = ATTESTATION_SIZE + 4,
    VOUCHER_SUBJECTS_MAX = 1024,
    WIRE_VOUCHER_COUNT = 4 /* the size of the count before the vouchers of a write */
};

static inline uint32_t voucher_size(uint32_t count)
{
    return VOUCHER_HEADER + count * ATTESTATION_SUBJECT_SIZE;
}

static inline uint32_t voucher_count(const uint8_t *voucher)
{
    return kho_load32(voucher + ATTESTATION_SIZE);
}

/* Returns the size of an entry in a PREPARE with these flags. */
static inline uint32_t wire_prepare_entry_size(uint8_t flags)
{
    return ((flags & KHO_FRAME_ATTESTED) != 0 ? (uint32_t)WIRE_ATTESTED_PREPARE_REQUEST
                                              : (uint32_t)WIRE_PREPARE_REQUEST) +
           ((flags & KHO_FRAME_VOUCHED) != 0 ? CRYPTO_DIGEST_SIZE : 0);
}

/* Works like attestation_digest(), but omits the record's parent, which its writer learns only from
 * the promises. */
static inline int voucher_digest(const struct crypto *crypto, struct lock lock,
                                 const struct record *record,
                                 uint8_t ret_digest[CRYPTO_DIGEST_SIZE])
{
    uint8_t lineage[KHO_LINEAGE_SIZE];
    struct record orphan = *record;
    lineage_encode((struct lineage){.origin = record_origin(record)}, lineage);
    orphan.lineage = lineage;
    return attestation_digest(crypto, lock, &orphan, ret_digest);
}

/* Gets what the attestation of a voucher is about. Returns 0 or -ENOMEM. */
static inline int voucher_subject(const struct crypto *crypto, const uint8_t *voucher,
                                  struct attestation_subject *ret_subject)
{
    const struct crypto_bytes list = {voucher + ATTESTATION_SIZE,
                                      voucher_size(voucher_count(voucher)) - ATTESTATION_SIZE};
    *ret_subject = (struct attestation_subject){0};
    return crypto->digest(&list, 1, ret_subject->digest);
}

/* The vouchers that begin the body of a write. They are borrowed. */
struct vouchers {
    uint32_t count;
    const uint8_t *items[ATTESTATIONS_PER_FRAME_MAX];
};

/* Decodes a count and that many vouchers. Returns their size in bytes, or KHO_EMALFORMED. */
static inline int vouchers_decode(const uint8_t *from, uint32_t len, struct vouchers *ret)
{
    if (len < WIRE_VOUCHER_COUNT || kho_load32(from) > ATTESTATIONS_PER_FRAME_MAX)
        return KHO_EMALFORMED;

    uint32_t at = WIRE_VOUCHER_COUNT;
    ret->count = kho_load32(from);
    for (uint32_t i = 0; i < ret->count; i++) {
        const uint32_t subjects = len - at >= VOUCHER_HEADER ? voucher_count(from + at) : 0;
        if (subjects < 1 || subjects > VOUCHER_SUBJECTS_MAX || len - at < voucher_size(subjects))
            return KHO_EMALFORMED;
        ret->items[i] = from + at;
        at += voucher_size(subjects);
    }
    return (int)at;
}

#endif
