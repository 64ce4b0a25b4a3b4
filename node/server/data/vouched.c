/* vouched.c: the node's part in vouched writes (vouched.h).
 *
 * A voucher can accompany several frames, and usually returns to its own signer. The shard
 * therefore remembers recent ones, and checks a signature only once. A service's rate limit is
 * charged only for the signatures that its records cannot need. */
#include "node/server/data/vouched.h"

#include "node/server/data/attested.h"

enum { SUBJECT_HASH_AT = 16 }; /* the high half of the key's hash, which tells most keys apart */
enum { NEARBY_SUBJECTS = 16 };

static struct known_voucher known_of(const struct server *server, const uint8_t *voucher,
                                     const struct attestation_subject *subject)
{
    struct known_voucher known = {.map_hash = store_map(server->store)->hash};
    memcpy(known.attestation, voucher, sizeof known.attestation);
    memcpy(known.digest, subject->digest, sizeof known.digest);
    return known;
}

static struct known_voucher *known_slot(struct server *server, const struct known_voucher *known)
{
    const uint32_t hash = kho_load32(known->digest) + attestation_node(known->attestation);
    return &server->vouching.known[hash % KHO_COUNT_OF(server->vouching.known)];
}

static bool known_equal(const struct known_voucher *a, const struct known_voucher *b)
{
    return a->map_hash == b->map_hash &&
           memcmp(a->attestation, b->attestation, sizeof a->attestation) == 0 &&
           memcmp(a->digest, b->digest, sizeof a->digest) == 0;
}

static void signature_count(struct server *server)
{
    server->signatures_left -= server->signatures_left > 0;
}

int vouched_sign(struct conn *conn, uint8_t *voucher)
{
    struct server *server = server_of(conn);
    struct attestation_subject subject;
    const enum attestation_kind kind =
        store_suspect(server->store) ? ATTESTATION_SUSPECT_VOUCHER : ATTESTATION_VOUCHER;
    int status = voucher_subject(server->options->crypto, voucher, &subject);
    if (status == 0)
        status = attested_sign(server, kind, &subject, voucher);
    if (status != 0)
        return status;

    signature_count(server);
    const struct known_voucher known = known_of(server, voucher, &subject);
    *known_slot(server, &known) = known;
    return 0;
}

/* Returns 1 if it has checked the signature, 0 if the voucher is known, or an error. */
static int voucher_verify(struct server *server, const uint8_t *voucher)
{
    const struct crypto *crypto = server->options->crypto;
    const uint8_t kind = attestation_kind(voucher);
    struct attestation_subject subject;
    if (kind != ATTESTATION_VOUCHER && kind != ATTESTATION_SUSPECT_VOUCHER)
        return KHO_ESIGNATURE;
    int status = voucher_subject(crypto, voucher, &subject);
    if (status != 0)
        return status;

    const struct known_voucher known = known_of(server, voucher, &subject);
    if (known_equal(known_slot(server, &known), &known) || KHO_MUTATION(voucher_unchecked))
        return 0;

    server->attestations++;
    signature_count(server);
    status = attestation_verify(crypto, store_map(server->store), 0, &subject, voucher);
    if (status != 0)
        return status;
    *known_slot(server, &known) = known;
    return 1;
}

int vouched_begin(struct conn *conn, const struct vouchers *vouchers, uint32_t records)
{
    struct server *server = server_of(conn);
    uint32_t checked = 0;
    for (uint32_t i = 0; i < vouchers->count; i++) {
        const int status = voucher_verify(server, vouchers->items[i]);
        if (status < 0) {
            attested_charge(conn, checked + 1);
            return status;
        }
        checked += (uint32_t)status;
        server->vouching.next[i] = 0;
    }

    const uint32_t needed = records * store_map(server->store)->width;
    attested_charge(conn, checked - kho_min(checked, needed));
    server->vouching.frame = *vouchers;
    return 0;
}

void vouched_end(struct server *server)
{
    server->vouching.frame.count = 0;
}

/* Searches at most `limit` subjects, beginning at *next. */
static bool voucher_lists(const uint8_t *voucher, const uint8_t *subject, uint32_t limit,
                          uint32_t *next)
{
    const uint32_t count = voucher_count(voucher);
    const uint64_t hash = kho_load64(subject + SUBJECT_HASH_AT);
    for (uint32_t left = (uint32_t)kho_min(count, limit), index = *next; left > 0;
         left--, index++) {
        index = index < count ? index : 0;
        const uint8_t *listed = voucher + voucher_size(index);
        if (kho_load64(listed + SUBJECT_HASH_AT) == hash &&
            (memcmp(listed, subject, ATTESTATION_SUBJECT_SIZE) == 0 ||
             KHO_MUTATION(voucher_any_record))) {
            *next = index + 1;
            return true;
        }
    }
    return false;
}

/* Returns true if such searches find the subject in the vouchers of a quorum. */
static bool quorum_lists(struct server *server, const struct store_entry *entry,
                         const uint8_t *subject, uint32_t limit)
{
    struct vouching *vouching = &server->vouching;
    uint8_t signers[ATTESTATIONS_PER_FRAME_MAX][ATTESTATION_SIZE];
    struct attestations proof = {.bytes = (const uint8_t *)signers};
    for (uint32_t i = 0; i < vouching->frame.count; i++)
        if (voucher_lists(vouching->frame.items[i], subject, limit, &vouching->next[i]))
            memcpy(signers[proof.count++], vouching->frame.items[i], ATTESTATION_SIZE);
    return attested_by_quorum(store_map(server->store), entry->partition, entry->replicas, proof);
}

int vouched_check(struct server *server, struct lock lock, const struct store_entry *entry)
{
    const struct record *record = &entry->record;
    if (server->vouching.frame.count == 0)
        return KHO_EDENIED;

    struct attestation_subject subject = {
        .key = {record->collection, entry->partition, entry->hash}, .version = record->version};
    uint8_t encoded[ATTESTATION_SUBJECT_SIZE];
    const int status = voucher_digest(server->options->crypto, lock, record, subject.digest);
    if (status != 0)
        return status;
    attestation_subject_encode(&subject, encoded);

    /* Records usually come in the order of their promises. A whole search would go through all the
     * frame's vouchers that lack the record. */
    return quorum_lists(server, entry, encoded, NEARBY_SUBJECTS) ||
                   quorum_lists(server, entry, encoded, VOUCHER_SUBJECTS_MAX)
               ? 0
               : KHO_EDENIED;
}
