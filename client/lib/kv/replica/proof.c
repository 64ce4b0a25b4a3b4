/* proof.c: keeps the attestations that a restricted client carries from node to node (R11).
 *
 * A key op collects no attestations until it must rewrite a record, so a normal read costs nothing
 * extra. To rewrite, it reads the record again with an attestation (chosen_fetch_target()). It
 * sends that attestation in its PREPAREs, and the resulting signed promises in its WRITEs. Only the
 * nodes check the signatures.
 *
 * Attestations are valid for one epoch. A new map restarts the key op, which clears `attested`.
 * The only possible failure is lack of memory. */
#include "client/lib/kv/replica/proof.h"

#include <internal/proto/map_grants.h>

/* The attestations of a rewrite. It is stored among the call's values, so it may be unaligned. */
struct proof {
    uint8_t record[ATTESTATION_SIZE];   /* attests the record that the key op holds */
    uint8_t digest[CRYPTO_DIGEST_SIZE]; /* the digest of the attested record, during a ballot */
    uint8_t promise_count;
    uint8_t promises[REPLICA_INDEXES_MAX][ATTESTATION_SIZE];
};

_Static_assert(_Alignof(struct proof) == 1, "kv_call_allocate_value() aligns nothing");
_Static_assert(REPLICA_INDEXES_MAX <= ATTESTATIONS_PER_FRAME_MAX, "a rewrite fits into a frame");

bool client_has_right(const struct client *client, uint32_t collection, uint32_t rights,
                      struct kho_now now)
{
    if (!client_is_restricted(client))
        return true;
    /* No grant lets a service change a legal hold, so it must attest its rewrites there. */
    struct map_collection settings;
    if (map_find_collection(&client->map, collection, &settings) &&
        settings.kind == KHO_COLLECTION_HOLD)
        rights &= KHO_RIGHTS_READING;
    const struct principal *self = &client->crypto->self;
    uint64_t purpose = purpose_id(client->purpose, strlen(client->purpose));
    return self->role == KHO_ROLE_SERVICE &&
           (map_granted(&client->map, self->name, purpose, collection, now.wall_ms / 1000) &
            rights) != 0;
}

int proof_begin(struct client *client, struct key_op *key_op)
{
    if (key_op->proof == NULL)
        key_op->proof =
            (struct proof *)kv_call_allocate_value(client, key_op->call, sizeof(struct proof));
    key_op->attested = key_op->proof != NULL;
    return key_op->attested ? 0 : -ENOMEM;
}

void proof_set_record(struct key_op *key_op, const uint8_t attestation[ATTESTATION_SIZE])
{
    memcpy(key_op->proof->record, attestation, ATTESTATION_SIZE);
}

int proof_begin_ballot(const struct client *client, struct key_op *key_op)
{
    KHO_ASSERT(key_op->attested && key_op->have_record);
    key_op->proof->promise_count = 0;
    return attestation_digest(client->crypto, key_op->call->lock, &key_op->record,
                              key_op->proof->digest);
}

void proof_prepare_encode(const struct key_op *key_op, struct version version,
                          struct version ballot, uint8_t to[WIRE_ATTESTED_PREPARE_REQUEST])
{
    struct wire_attested_prepare request = {
        .record.key = {key_op->call->collection, key_op->partition, key_op->hash},
        .record.version = version,
        .attestation = key_op->proof->record,
        .ballot = ballot,
    };
    memcpy(request.record.digest, key_op->proof->digest, CRYPTO_DIGEST_SIZE);
    wire_attested_prepare_encode(&request, to);
}

void proof_add_promise(struct key_op *key_op, const uint8_t attestation[ATTESTATION_SIZE])
{
    struct proof *proof = key_op->proof;
    /* A replica op gets at most one response per ballot. */
    KHO_ASSERT(proof->promise_count < key_op->replica_count);
    memcpy(proof->promises[proof->promise_count++], attestation, ATTESTATION_SIZE);
}

struct attestations proof_of_write(const struct replica_op *replica_op)
{
    const struct proof *proof = replica_op->key_op->proof;
    KHO_ASSERT(replica_op->attested && replica_op->kind == REPLICA_OP_WRITE);
    return (struct attestations){(const uint8_t *)proof->promises, proof->promise_count};
}
