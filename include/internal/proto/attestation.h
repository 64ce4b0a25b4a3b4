/* attestation.h: the signed statements that prove to one node what another node stores.
 *
 * A reader must be able to complete a rewrite, but must not be able to forge a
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
 *                        fits the record's rewrite. In a locked collection, its last 8 bytes are
 *                        replaced by the record's *date* (lock.h) */
#ifndef KHO_INTERNAL_PROTO_ATTESTATION_H
#define KHO_INTERNAL_PROTO_ATTESTATION_H

#include <internal/base/mutation.h>
#include <internal/proto/lock.h>
#include <internal/proto/map.h>
#include <internal/proto/record.h>
#include <internal/proto/wire_codec.h>

#define ATTESTATION_SIZE           100u
#define ATTESTATION_STATEMENT_SIZE 112u
#define ATTESTATION_SUBJECT_SIZE   68u /* the end of a statement, from `collection` on */
#define ATTESTATION_DATE_AT        24u /* in a digest */
/* This limits how long a frame blocks a shard: checking this many signatures takes about 4 ms. */
#define ATTESTATIONS_PER_FRAME_MAX 32u

enum attestation_kind {
    ATTESTATION_RECORD = 1,  /* the signer stores this record under this version */
    ATTESTATION_PROMISE = 2, /* the signer has promised the ballot, to rewrite this record */
    ATTESTATION_SUSPECT_PROMISE = 3, /* like ATTESTATION_PROMISE, but the signer is suspect (R3) */
    /* The signer, which may be any node, reports the times of its logical clocks (R15). The times
     * are stored in the subject's key hash, and the rest of the subject is zero. */
    ATTESTATION_CLOCK = 4,
    /* The signer, which may be any node, has promised the subjects of a voucher (voucher.h). The
     * subject's digest is their SHA-256, and the rest of it is zero. */
    ATTESTATION_VOUCHER = 5,
    ATTESTATION_SUSPECT_VOUCHER = 6
};

/* What an attestation is about. The map supplies the rest of the statement. */
struct attestation_subject {
    struct wire_probe_request key;
    struct version version;
    uint8_t digest[CRYPTO_DIGEST_SIZE];
};

static inline uint32_t attestation_node(const uint8_t attestation[ATTESTATION_SIZE])
{
    return kho_load16(attestation);
}
static inline uint8_t attestation_kind(const uint8_t attestation[ATTESTATION_SIZE])
{
    return attestation[2];
}

/* --- Statements ------------------------------------------------------------------------------- */

/* Computes the digest of a record, whose value must be present. `lock` is that of its collection.
 * Returns 0 or -ENOMEM. */
static inline int attestation_digest(const struct crypto *crypto, struct lock lock,
                                     const struct record *record,
                                     uint8_t ret_digest[CRYPTO_DIGEST_SIZE])
{
    uint8_t prefix[KHO_RECORD_PREFIX_MAX];
    struct record unversioned = *record;
    unversioned.version = (struct version){0};
    const struct crypto_bytes parts[] = {{prefix, record_encode_header(&unversioned, prefix)},
                                         {record->value, record->stored_len}};
    bool with_value = record->stored_len > 0 && !KHO_MUTATION(attestation_value);
    int status = crypto->digest(parts, with_value ? 2 : 1, ret_digest);
    if (lock.period_s != 0)
        lock_date_encode(lock_date_of(lock, record), ret_digest + ATTESTATION_DATE_AT);
    return status;
}

/* Fills in the key, version and digest of `record`, to be attested. Returns 0 or -ENOMEM. */
static inline int attestation_subject_of(const struct crypto *crypto, const struct map *map,
                                         const struct record *record,
                                         struct attestation_subject *ret_subject)
{
    struct key_scheme scheme = map_key_scheme(map, record->collection);
    struct wire_probe_request *key = &ret_subject->key;
    key->collection = record->collection;
    key->partition = key_locate(&scheme, record->key, record->key_len, &key->hash);
    ret_subject->version = record->version;
    return attestation_digest(crypto, lock_find(map, record->collection), record,
                              ret_subject->digest);
}

static inline void attestation_subject_encode(const struct attestation_subject *subject,
                                              uint8_t to[ATTESTATION_SUBJECT_SIZE])
{
    wire_probe_request_encode(&subject->key, to);
    kho_store64(to + 24, subject->version.counter);
    kho_store32(to + 32, subject->version.writer);
    memcpy(to + 36, subject->digest, CRYPTO_DIGEST_SIZE);
}

static inline void attestation_statement(const struct map *map, uint8_t kind,
                                         const struct attestation_subject *subject,
                                         uint8_t to[ATTESTATION_STATEMENT_SIZE])
{
    memcpy(to, "kho attest", 11);
    to[11] = kind;
    memcpy(to + 12, map->cluster.bytes, 16);
    kho_store64(to + 28, KHO_MUTATION(attestation_epoch) ? 0 : map->epoch);
    kho_store64(to + 36, KHO_MUTATION(attestation_epoch) ? 0 : map->hash);
    attestation_subject_encode(subject, to + 44);
}

/* Signs a statement as the node with the index `node` in the map. Returns 0 or -ENOMEM. */
static inline int attestation_sign(const struct crypto *crypto, const struct map *map,
                                   uint32_t node, enum attestation_kind kind,
                                   const struct attestation_subject *subject,
                                   uint8_t ret_attestation[ATTESTATION_SIZE])
{
    uint8_t statement[ATTESTATION_STATEMENT_SIZE];
    attestation_statement(map, (uint8_t)kind, subject, statement);
    kho_store16(ret_attestation, (uint16_t)node);
    ret_attestation[2] = (uint8_t)kind;
    ret_attestation[3] = 0;
    memcpy(ret_attestation + 4, crypto->node_key, CRYPTO_NODE_KEY_SIZE);
    return crypto->node_sign(crypto, (struct crypto_bytes){statement, sizeof statement},
                             ret_attestation + 4 + CRYPTO_NODE_KEY_SIZE);
}

/* Checks that the signer is a current or previous replica of the subject's partition, and that it
 * signed the statement in the map's epoch with the key that the map lists. `replicas` is the
 * collection's replica count. The caller checks the kind. Returns 0, KHO_ESIGNATURE or -ENOMEM. */
static inline int attestation_verify(const struct crypto *crypto, const struct map *map,
                                     uint32_t replicas, const struct attestation_subject *subject,
                                     const uint8_t attestation[ATTESTATION_SIZE])
{
    uint32_t node = attestation_node(attestation), partition = subject->key.partition;
    const uint8_t *key = attestation + 4;
    uint8_t statement[ATTESTATION_STATEMENT_SIZE];
    struct map_node signer;
    struct kho_id key_id;

    if (attestation[3] != 0 || node >= map->node_count || partition >= map->partitions)
        return KHO_ESIGNATURE;
    if (attestation_kind(attestation) < ATTESTATION_CLOCK &&
        !map_is_replica_in_any_placement(map, partition, replicas, node) &&
        !KHO_MUTATION(attestation_replica))
        return KHO_ESIGNATURE;

    /* The attestation brings its own public key, so that key must be the one whose id the map lists
     * for the signer. */
    int status = crypto_node_key_id(crypto, key, &key_id);
    if (status != 0)
        return status;
    map_node(map, node, &signer);
    if (!kho_id_equal(&key_id, &signer.key_id) && !KHO_MUTATION(attestation_key))
        return KHO_ESIGNATURE;

    attestation_statement(map, attestation_kind(attestation), subject, statement);
    status = crypto->node_verify(key, (struct crypto_bytes){statement, sizeof statement},
                                 key + CRYPTO_NODE_KEY_SIZE);
    return KHO_MUTATION(attestation_signature) ? 0 : status;
}

/* --- Entries (wire.h) ------------------------------------------------------------------------- */

enum {
    WIRE_ATTESTATION_COUNT = 4, /* size of the count before a record's attestations in a write */
    WIRE_ATTESTED_PREPARE_REQUEST =
        WIRE_PREPARE_REQUEST + 12 + CRYPTO_DIGEST_SIZE + ATTESTATION_SIZE,
    WIRE_ATTESTED_PREPARE_RESPONSE = WIRE_PREPARE_RESPONSE + ATTESTATION_SIZE
};

/* The attestations that accompany one record in a write request. */
struct attestations {
    const uint8_t *bytes; /* `count` attestations; borrowed */
    uint32_t count;
};

static inline const uint8_t *attestations_at(struct attestations list, uint32_t index)
{
    return list.bytes + (size_t)index * ATTESTATION_SIZE;
}
static inline uint32_t attestations_size(struct attestations list)
{
    return WIRE_ATTESTATION_COUNT + list.count * ATTESTATION_SIZE;
}
/* Writes the count and the attestations, and returns attestations_size(). */
static inline uint32_t attestations_encode(struct attestations list, uint8_t *to)
{
    kho_store32(to, list.count);
    map_put_bytes(to + WIRE_ATTESTATION_COUNT, list.bytes, (size_t)list.count * ATTESTATION_SIZE);
    return attestations_size(list);
}
/* Decodes a count and that many attestations. Returns their size in bytes, or KHO_EMALFORMED. */
static inline int attestations_decode(const uint8_t *from, size_t len, struct attestations *ret)
{
    if (len < WIRE_ATTESTATION_COUNT)
        return KHO_EMALFORMED;
    struct attestations list = {from + WIRE_ATTESTATION_COUNT, kho_load32(from)};
    if (list.count > ATTESTATIONS_PER_FRAME_MAX || len < attestations_size(list))
        return KHO_EMALFORMED;
    *ret = list;
    return (int)attestations_size(list);
}

struct wire_attested_prepare {
    struct attestation_subject record; /* the record that will be rewritten */
    const uint8_t *attestation;        /* proof that a replica has that record; borrowed */
    struct version ballot;
};

static inline void wire_attested_prepare_encode(const struct wire_attested_prepare *e,
                                                uint8_t to[WIRE_ATTESTED_PREPARE_REQUEST])
{
    struct wire_prepare_request plain = {.key = e->record.key, .ballot = e->ballot};
    wire_prepare_request_encode(&plain, to);
    to += WIRE_PREPARE_REQUEST;
    kho_store64(to, e->record.version.counter);
    kho_store32(to + 8, e->record.version.writer);
    memcpy(to + 12, e->record.digest, CRYPTO_DIGEST_SIZE);
    memcpy(to + 12 + CRYPTO_DIGEST_SIZE, e->attestation, ATTESTATION_SIZE);
}
/* Decodes one entry of an attested PREPARE request. Returns 0 or KHO_EMALFORMED. */
static inline int wire_attested_prepare_decode(const uint8_t from[WIRE_ATTESTED_PREPARE_REQUEST],
                                               struct wire_attested_prepare *ret)
{
    struct wire_prepare_request plain;
    if (wire_prepare_request_decode(from, &plain) != 0 || plain.release || plain.insist)
        return KHO_EMALFORMED;
    from += WIRE_PREPARE_REQUEST;
    ret->ballot = plain.ballot;
    ret->record.key = plain.key;
    ret->record.version = (struct version){kho_load64(from), kho_load32(from + 8)};
    memcpy(ret->record.digest, from + 12, CRYPTO_DIGEST_SIZE);
    ret->attestation = from + 12 + CRYPTO_DIGEST_SIZE;
    return 0;
}

#endif
