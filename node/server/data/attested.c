/* attested.c: the node's part in attested rewrites (R11).
 *
 * A node signs the records that it returns and the promises that it gives, if the client asks for
 * that. It stores a record from a client without the right to write only if a quorum has signed
 * promises for it. Each statement is derived from the request and the current map, so a signature
 * for another record, key or epoch does not match.
 *
 * A record is refused if any one of the attestations that come with it is invalid. */
#include "node/server/data/attested.h"

#include <internal/proto/clock_statement.h>

/* Computing the digest of this many bytes takes about as long as checking a signature. */
enum { DIGEST_BYTES_PER_SIGNATURE = 64 << 10 };

void attested_charge(struct conn *conn, uint32_t signatures)
{
    struct server *server = server_of(conn);
    server->signatures_left -= (uint32_t)kho_min(server->signatures_left, signatures);
    conn_charge(conn, (uint64_t)signatures * ACCOUNT_SIGNATURE_OPERATIONS, 0);
}

static int subject_of(struct conn *conn, const struct record *record,
                      struct attestation_subject *ret_subject)
{
    const struct server *server = server_of(conn);
    attested_charge(conn, record->stored_len / DIGEST_BYTES_PER_SIGNATURE);
    return attestation_subject_of(server->options->crypto, store_map(server->store), record,
                                  ret_subject);
}

/* --- Signing ---------------------------------------------------------------------------------- */

/* A copy of a data directory includes the node key. If another machine signed with it, one replica
 * could promise a ballot twice. A node therefore signs only if its certificate has the name that
 * the map lists for its data directory. */
int attested_check_signer(const struct server *server)
{
    const struct map *map = store_map(server->store);
    struct map_node entry;
    int self = store_map_self(server->store);
    if (map->security.level == KHO_SECURITY_OFF || server->options->crypto == NULL)
        return KHO_EUNSIGNED;
    if (self < 0)
        return KHO_EINCARNATION;

    map_node(map, (uint32_t)self, &entry);
    if (strcmp(entry.name, server->options->crypto->self.name) != 0 && !KHO_MUTATION(clone_signs))
        return KHO_ENODENAME;
    return 0;
}

int attested_sign(struct server *server, enum attestation_kind kind,
                  const struct attestation_subject *subject, uint8_t *ret_attestation)
{
    int self = store_map_self(server->store), status = attested_check_signer(server);
    if (status != 0)
        return status;
    server->attestations++;
    return attestation_sign(server->options->crypto, store_map(server->store), (uint32_t)self, kind,
                            subject, ret_attestation);
}

int attested_sign_record(struct conn *conn, const struct record *record,
                         uint8_t ret_attestation[ATTESTATION_SIZE])
{
    struct attestation_subject subject;
    int status = subject_of(conn, record, &subject);
    if (status != 0)
        return status;
    return attested_sign(server_of(conn), ATTESTATION_RECORD, &subject, ret_attestation);
}

int attested_sign_promise(struct conn *conn, const struct wire_attested_prepare *prepare,
                          uint8_t ret_attestation[ATTESTATION_SIZE])
{
    struct server *server = server_of(conn);
    struct attestation_subject subject = prepare->record;
    subject.version = prepare->ballot;
    return attested_sign(
        server, store_suspect(server->store) ? ATTESTATION_SUSPECT_PROMISE : ATTESTATION_PROMISE,
        &subject, ret_attestation);
}

int attested_sign_clocks(struct conn *conn, uint8_t statement[WIRE_CLOCK_STATEMENT])
{
    struct attestation_subject subject = clock_statement_subject(statement);
    if (store_map(conn->shared->store)->security.level == KHO_SECURITY_OFF)
        return 0;
    attested_charge(conn, 1);
    return attested_sign(server_of(conn), ATTESTATION_CLOCK, &subject,
                         statement + WIRE_CLOCK_TIMES);
}

/* --- Checking --------------------------------------------------------------------------------- */

static int verify(struct server *server, uint32_t replicas,
                  const struct attestation_subject *subject, const uint8_t *attestation)
{
    server->attestations++;
    return attestation_verify(server->options->crypto, store_map(server->store), replicas, subject,
                              attestation);
}

int attested_check_prepare(struct conn *conn, const struct access_policy *policy,
                           const struct wire_attested_prepare *prepare)
{
    if (KHO_MUTATION(rewrite_unattested))
        return 0;
    if (attestation_kind(prepare->attestation) != ATTESTATION_RECORD)
        return KHO_ESIGNATURE;
    return verify(server_of(conn), policy->replicas, &prepare->record, prepare->attestation);
}

int attested_check_clocks(struct conn *conn, const uint8_t statement[WIRE_CLOCK_STATEMENT])
{
    const struct map *map = store_map(conn->shared->store);
    if (map->security.level == KHO_SECURITY_OFF || KHO_MUTATION(clock_unsigned))
        return 0;
    attested_charge(conn, 1);
    return clock_statement_verify(server_of(conn)->options->crypto, map, statement);
}

/* How many replicas of one placement have signed a promise. */
struct promise_count {
    uint32_t signers;
    uint32_t votes; /* the signers that are not suspect */
};

/* Adds `node` to the count if `proof` has an attestation by it. A node counts only once. */
static void promise_count_add(struct promise_count *count, struct attestations proof, uint32_t node)
{
    for (uint32_t i = 0; i < proof.count; i++) {
        const uint8_t *attestation = attestations_at(proof, i);
        if (attestation_node(attestation) != node)
            continue;
        count->signers++;
        const uint8_t kind = attestation_kind(attestation);
        count->votes +=
            (kind != ATTESTATION_SUSPECT_PROMISE && kind != ATTESTATION_SUSPECT_VOUCHER) ||
            KHO_MUTATION(rewrite_suspects);
        if (!KHO_MUTATION(rewrite_distinct))
            return;
    }
}

/* Returns true if a majority of non-suspect replicas, or all replicas, signed `proof` (R8.4). */
static bool placement_has_promised(struct map_placement placement, struct attestations proof)
{
    struct promise_count count = {0};
    for (uint32_t k = 0; k < placement.count; k++)
        promise_count_add(&count, proof, map_placement_node(placement, k));
    uint32_t quorum = KHO_MUTATION(rewrite_quorum) ? 1 : quorum_of(placement.count);
    return count.votes >= quorum || count.signers == placement.count;
}

bool attested_by_quorum(const struct map *map, uint32_t partition, uint32_t replicas,
                        struct attestations proof)
{
    return placement_has_promised(map_current_placement(map, partition, replicas), proof) &&
           (placement_has_promised(map_previous_placement(map, partition, replicas), proof) ||
            KHO_MUTATION(rewrite_both_placements));
}

static int check_promises(struct server *server, uint32_t replicas,
                          const struct attestation_subject *subject, struct attestations proof)
{
    if (!attested_by_quorum(store_map(server->store), subject->key.partition, replicas, proof))
        return KHO_ESIGNATURE;

    /* The counts above trust the signers that the attestations name. Now verify each of them, which
     * is the expensive part. */
    int status = 0;
    for (uint32_t i = 0; i < proof.count && status == 0; i++) {
        const uint8_t *attestation = attestations_at(proof, i);
        uint8_t kind = attestation_kind(attestation);
        bool is_promise = kind == ATTESTATION_PROMISE || kind == ATTESTATION_SUSPECT_PROMISE ||
                          KHO_MUTATION(attestation_kind);
        status = is_promise ? verify(server, replicas, subject, attestation) : KHO_ESIGNATURE;
    }
    return status;
}

int attested_check_write(struct conn *conn, const struct access_policy *policy,
                         const struct record *record, bool copy, struct attestations proof)
{
    struct attestation_subject subject;
    /* Refuse a copy, because it could revive a record that a later ballot has replaced (R8.8). */
    if (copy && !KHO_MUTATION(attested_copy))
        return KHO_EDENIED;
    int status = subject_of(conn, record, &subject);
    if (status != 0)
        return status;
    return check_promises(server_of(conn), policy->replicas, &subject, proof);
}
