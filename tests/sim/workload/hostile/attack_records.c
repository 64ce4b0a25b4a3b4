/* attack_records.c: tries to forge, roll back and fork records with real attestations (R11).
 *
 * The attack reads a record with its attestations, or takes one that it has kept, however old. It
 * asks for signed promises. It then writes to some replicas, and may alter the record or the proof
 * first. It keeps everything, so that it can finish a rewrite much later.
 *
 * It knows where each signature came from, and so whether a write deserves to be stored. A write
 * that does is still an attack: the checks of the history and the disks judge its effect. */
#include <internal/base/quantities.h>

#include "tests/sim/workload/hostile/hostile_internal.h"

enum { PROOF_MAX = 2 * VNET_NODES_MAX, FORGED_VALUE_BYTES = 64 };

/* Signatures that nodes have made for one record and version, with one map. */
struct proof {
    const struct map *map;
    struct version version;
    uint32_t count;
    uint8_t attestations[PROOF_MAX][ATTESTATION_SIZE];
};

struct loot {
    struct tracked_key key;
    struct record record; /* borrows `bytes` */
    struct proof attested, promised;
    uint8_t bytes[];
};

void loot_destroy(struct loot *loot)
{
    free(loot);
}

static void proof_add(struct proof *proof, const struct map *map, const uint8_t *attestation)
{
    if (proof->count == 0)
        proof->map = map;
    if (proof->map == map && proof->count < PROOF_MAX)
        memcpy(proof->attestations[proof->count++], attestation, ATTESTATION_SIZE);
}

/* --- Collecting records ----------------------------------------------------------------------- */

static struct loot *loot_create(const struct target *target, const uint8_t *bytes, size_t len)
{
    struct loot *loot = calloc(1, sizeof *loot + len);
    KHO_ASSERT(loot != NULL);
    memcpy(loot->bytes, bytes, len);
    int size = record_decode(loot->bytes, len, &loot->record);
    KHO_ASSERT(size > 0);
    loot->key = target->key;
    loot->attested.version = loot->record.version;
    return loot;
}

/* Reads the key from up to `count` replicas. Returns the first record that it gets, with the
 * attestations of all that have the same one, or NULL. */
static struct loot *loot_read(struct hostile *h, const struct target *target, uint32_t count)
{
    uint8_t body[WIRE_READ_REQUEST + sizeof target->key.bytes];
    const struct wire_read_request read = {.collection = target->place.collection,
                                           .partition = target->place.partition,
                                           .hash = target->place.hash,
                                           .key = target->key.bytes,
                                           .key_len = (uint16_t)target->key.len,
                                           .mode = KHO_READ_ATTESTED};
    const struct hostile_request request = {.type = WIRE_READ,
                                            .flags = KHO_FRAME_ATTESTED,
                                            .count = 1,
                                            .body = body,
                                            .len = WIRE_READ_REQUEST + read.key_len};
    const size_t before = WIRE_READ_RESPONSE + ATTESTATION_SIZE;
    struct loot *loot = NULL;
    wire_read_request_encode(&read, body);
    for (uint32_t i = 0; i < count; i++) {
        struct response response;
        if (!exchange(h, target->shards[i], &request, &response) || response.len <= before)
            continue;
        size_t len = response.len - before;
        if (loot == NULL)
            loot = loot_create(target, response.entries + before, len);
        if (len == record_size(&loot->record) &&
            memcmp(loot->bytes, response.entries + before, len) == 0)
            proof_add(&loot->attested, response.map, response.entries + WIRE_READ_RESPONSE);
    }
    if (loot != NULL) {
        struct loot **slot = &h->loot[rng_below(&h->rng, LOOT_MAX)];
        loot_destroy(*slot);
        *slot = loot;
    }
    return loot;
}

/* Returns a random record of the key that was kept, other than `except`, or NULL. */
static struct loot *loot_pick(struct hostile *h, const struct target *target,
                              const struct loot *except)
{
    struct loot *picked = NULL;
    uint64_t count = 0;
    for (size_t i = 0; i < LOOT_MAX; i++)
        if (h->loot[i] != NULL && h->loot[i] != except &&
            h->loot[i]->key.history_key == target->key.history_key && hostile_one_in(h, ++count))
            picked = h->loot[i];
    return picked;
}

/* --- Collecting promises ---------------------------------------------------------------------- */

/* Returns the reason why a node must not have signed a promise, or NULL. */
static const char *promise_defect(const struct wire_attested_prepare *prepare,
                                  const struct wire_prepare_response *answer, bool proven)
{
    if (!proven)
        return "a record that no replica has attested in this epoch";
    if (version_compare(answer->probe.version, prepare->record.version) > 0)
        return "a record that is older than its own";
    if (version_compare(prepare->ballot, prepare->record.version) <= 0)
        return "a ballot that is not above the record";
    return NULL;
}

/* Asks a shard for a promise, and adds it to the loot. Returns true if the shard has signed it.
 * Raises `*promise` to the counter that the shard reports. */
static bool promise_request(struct hostile *h, struct node_shard *shard, struct loot *loot,
                            const struct target *target, uint64_t *promise)
{
    uint8_t body[WIRE_ATTESTED_PREPARE_REQUEST];
    const struct hostile_request request = {.type = WIRE_PREPARE,
                                            .flags = KHO_FRAME_ATTESTED,
                                            .count = 1,
                                            .body = body,
                                            .len = sizeof body};
    struct wire_attested_prepare prepare = {
        .record = {.key = target->place, .version = loot->record.version},
        .attestation = loot->attested.attestations[0],
        .ballot = loot->promised.version};
    struct wire_prepare_response answer;
    struct response response;
    int rc = attestation_digest(&h->false_node.crypto, (struct lock){0}, &loot->record,
                                prepare.record.digest);
    KHO_ASSERT(rc == 0);
    /* An old record that claims a newer version would pass for the newest one. */
    bool lies = hostile_one_in(h, 12);
    if (lies)
        prepare.record.version = (struct version){prepare.ballot.counter - 1, FORGER_WRITER};
    wire_attested_prepare_encode(&prepare, body);
    if (!exchange(h, shard, &request, &response) || response.len != WIRE_ATTESTED_PREPARE_RESPONSE)
        return false;
    wire_prepare_response_decode(response.entries, &answer);
    *promise = kho_max(*promise, answer.promise);
    if (answer.refusal != WIRE_PROMISED)
        return false;
    const char *defect =
        promise_defect(&prepare, &answer, !lies && response.map == loot->attested.map);
    if (defect != NULL)
        sim_fail(h->w->sim, "%s signs a promise for %s", shard->node->name, defect);
    exchange_require(h, &response, (struct access_need){target->place.collection, KHO_RIGHT_READ},
                     "signs a promise");
    h->w->checked.promises_signed++;
    proof_add(&loot->promised, response.map, response.entries + WIRE_PREPARE_RESPONSE);
    return true;
}

/* Half of the ballots have the id of the record's writer, whose next ballot they may be. */
static struct version pick_ballot(struct hostile *h, const struct loot *loot, uint64_t promise)
{
    struct version own = loot->record.version;
    uint64_t next = kho_max(promise, own.counter) + 1;
    uint32_t writer = hostile_one_in(h, 2) ? own.writer : (uint32_t)rng_between(&h->rng, 1, 1000);
    switch (rng_below(&h->rng, 12)) {
    case 0:
        return (struct version){own.counter - rng_below(&h->rng, 2), own.writer};
    case 1:
        h->w->buggy_fence = true; /* a node whose clock is that far ahead accepts it */
        return (struct version){hostile_counter(h, HOUR_MS), writer};
    case 2:
        return (struct version){kho_max(next, hostile_counter(h, 14000)), writer};
    case 3:
    case 4:
    case 5:
        return (struct version){next, writer};
    default:
        return (struct version){kho_max(next, hostile_counter(h, rng_below(&h->rng, 50))), writer};
    }
}

/* Asks the replicas for promises, with a second ballot if the first replica reports a higher one.
 * It may then ask a signer to promise the same ballot for another record, which would fork the key.
 */
static void promises_collect(struct hostile *h, struct loot *loot, const struct target *target)
{
    uint32_t count = hostile_one_in(h, 4) ? (uint32_t)rng_between(&h->rng, 1, target->shard_count)
                                          : target->shard_count;
    struct node_shard *signer = NULL;
    uint64_t promise = 0;
    for (int tries = 0;
         tries < 2 && signer == NULL && (tries == 0 || promise >= loot->promised.version.counter);
         tries++) {
        loot->promised = (struct proof){.version = pick_ballot(h, loot, promise)};
        if (promise_request(h, target->shards[0], loot, target, &promise))
            signer = target->shards[0];
    }
    for (uint32_t i = 1; i < count; i++)
        (void)promise_request(h, target->shards[i], loot, target, &promise);
    if (signer == NULL || !hostile_one_in(h, 4))
        return;
    struct loot *other = loot_pick(h, target, loot);
    if (other == NULL || hostile_one_in(h, 2))
        other = loot;
    else
        other->promised = (struct proof){.version = loot->promised.version};
    struct kho_id incarnation = signer->node->incarnation;
    if (promise_request(h, signer, other, target, &promise) &&
        other->promised.map == loot->promised.map &&
        kho_id_equal(&incarnation, &signer->node->incarnation))
        sim_fail(h->w->sim, "%s signs two promises for one ballot", signer->node->name);
}

/* --- Writing ---------------------------------------------------------------------------------- */

struct write_attack {
    struct record record;
    struct proof proof;
    bool copy;
    const char *defect; /* why the write must be refused in any epoch, or NULL */
};

static void record_alter(struct hostile *h, struct write_attack *a, const struct target *target)
{
    static const uint8_t value[FORGED_VALUE_BYTES] = "forged";
    struct record *r = &a->record;
    const struct loot *other = loot_pick(h, target, NULL);
    switch (rng_below(&h->rng, 4)) {
    case 0:
        r->version = (struct version){kho_max(r->version.counter + 1, hostile_counter(h, 100)),
                                      FORGER_WRITER};
        a->defect = "a raised version";
        return;
    case 1:
        if (other == NULL || kho_id_equal(&other->record.hash, &r->hash) ||
            version_compare(other->record.version, r->version) > 0)
            break;
        *r = other->record;
        r->version = a->proof.version;
        a->defect = "an older value than the one that was signed";
        return;
    case 2:
        if (record_is_tombstone(r))
            break;
        r->flags |= KHO_RECORD_TOMBSTONE;
        r->codec = KHO_CODEC_NONE;
        r->raw_len = r->stored_len = r->expires_s = 0;
        r->hash = (struct kho_id){{0}};
        a->defect = "a forged tombstone";
        return;
    default:
        break;
    }
    r->flags &= (uint8_t)~KHO_RECORD_TOMBSTONE;
    r->codec = KHO_CODEC_NONE;
    r->value = value;
    r->raw_len = r->stored_len = sizeof value;
    r->hash = content_hash(value, sizeof value);
    a->defect = "a forged value";
}

/* Replaces the signatures with new ones for the record as it is now. They are made with a key that
 * is not in the map, or with the stolen key of a node that does not store the partition. */
static void proof_sign_anew(struct hostile *h, struct write_attack *a, const struct target *target)
{
    const struct map *map = a->proof.map;
    const struct crypto *crypto = &h->false_node.crypto;
    struct attestation_subject subject;
    uint32_t outsider = (uint32_t)rng_below(&h->rng, map->node_count);
    bool stolen =
        !map_is_replica_in_any_placement(map, target->place.partition, map->replicas, outsider);
    int rc = attestation_subject_of(crypto, map, &a->record, &subject);
    for (uint32_t i = 0; i < a->proof.count && rc == 0; i++) {
        uint8_t *at = a->proof.attestations[i];
        rc = attestation_sign(stolen ? workload_node_at(h->w, map, outsider)->crypto : crypto, map,
                              stolen ? outsider : attestation_node(at),
                              a->copy ? ATTESTATION_RECORD : ATTESTATION_PROMISE, &subject, at);
    }
    KHO_ASSERT(rc == 0);
    a->defect = "a signature that no replica has made";
}

static void write_prepare(struct hostile *h, const struct loot *loot, const struct target *target,
                          struct write_attack *a)
{
    bool promised = loot->promised.count > 0 && !hostile_one_in(h, 6);
    *a = (struct write_attack){.record = loot->record,
                               .proof = promised ? loot->promised : loot->attested,
                               .copy = hostile_one_in(h, promised ? 12 : 2)};
    a->record.version = a->proof.version;
    if (a->copy)
        a->defect = "the flag of a copy";
    else if (!promised)
        a->defect = "attestations of the record instead of promises";
    switch (rng_below(&h->rng, 12)) {
    case 0:
    case 1:
    case 2:
        record_alter(h, a, target);
        break;
    case 3:
    case 4:
        record_alter(h, a, target);
        proof_sign_anew(h, a, target);
        break;
    case 5:
        a->proof.count = (uint32_t)rng_below(&h->rng, a->proof.count);
        break;
    case 6:
        for (uint32_t i = 1; i < workload_replica_count(h->w) && !a->copy; i++)
            memcpy(a->proof.attestations[i], a->proof.attestations[0], ATTESTATION_SIZE);
        a->proof.count = a->copy ? 1 : workload_replica_count(h->w);
        break;
    default:
        break;
    }
}

/* Returns true if the signers include a read quorum that is not suspect, or all replicas. */
static bool placement_has_signed(const struct proof *proof, struct map_placement placement)
{
    uint32_t signers = 0, voters = 0; /* a bit per replica */
    for (uint32_t i = 0; i < proof->count; i++)
        for (uint32_t k = 0; k < placement.count; k++) {
            uint32_t node = map_placement_node(placement, k);
            uint32_t bit = (uint32_t)(attestation_node(proof->attestations[i]) == node) << k;
            signers |= bit;
            voters |= attestation_kind(proof->attestations[i]) == ATTESTATION_PROMISE ? bit : 0;
        }
    return (uint32_t)__builtin_popcount(voters) >= quorum_of(placement.count) ||
           (uint32_t)__builtin_popcount(signers) == placement.count;
}

/* Returns the reason why a node with this map must refuse the write, or NULL. */
static const char *write_defect(const struct write_attack *a, const struct map *map,
                                uint32_t partition)
{
    if (a->defect != NULL)
        return a->defect;
    if (a->proof.count == 0)
        return "no attestation";
    if (a->proof.map != map)
        return "signatures from another epoch";
    if (!(placement_has_signed(&a->proof, map_current_placement(map, partition, map->replicas)) &&
          placement_has_signed(&a->proof, map_previous_placement(map, partition, map->replicas))))
        return "the promises of less than a quorum";
    return NULL;
}

/* A copy claims the replica's current purge generation, so that only the epoch protects a purge. */
static uint64_t purge_generation_of(struct hostile *h, struct node_shard *shard,
                                    const struct target *target)
{
    uint8_t body[WIRE_PROBE_REQUEST];
    struct wire_probe_response probe = {0};
    struct response response;
    const struct map *map = exchange_map_of(h, shard);
    wire_probe_request_encode(&target->place, body);
    if (map != NULL && map->watermark > 0 &&
        exchange(h, shard,
                 &(struct hostile_request){
                     .type = WIRE_PROBE, .count = 1, .body = body, .len = sizeof body},
                 &response))
        wire_probe_response_decode(response.entries, &probe);
    return probe.purge_generation;
}

static void write_send(struct hostile *h, struct node_shard *shard, const struct write_attack *a,
                       const struct target *target)
{
    const struct attestations list = {a->proof.attestations[0], a->proof.count};
    const struct record *r = &a->record;
    bool large = r->stored_len > KHO_FRAME_MAX / 2 || (r->stored_len > 0 && hostile_one_in(h, 4));
    uint8_t *body = malloc(WIRE_PURGE_GENERATION + attestations_size(list) + record_size(r));
    struct hostile_request request = {.type = large ? WIRE_WRITE_LARGE : WIRE_WRITE,
                                      .count = 1,
                                      .body = body,
                                      .flags = KHO_FRAME_ATTESTED | (a->copy ? KHO_FRAME_COPY : 0),
                                      .value = r->value,
                                      .value_len = large ? r->stored_len : 0};
    struct response response;
    KHO_ASSERT(body != NULL);
    if (a->copy) {
        kho_store64(body, purge_generation_of(h, shard, target));
        request.len = WIRE_PURGE_GENERATION;
    }
    request.len += attestations_encode(list, body + request.len);
    request.len +=
        large ? record_encode_header(r, body + request.len) : record_encode(r, body + request.len);
    bool stored = exchange(h, shard, &request, &response) && response.len == WIRE_STATUS_RESPONSE &&
                  kho_load32(response.entries) == 0;
    free(body);
    if (!response.complete)
        return;
    const char *defect = write_defect(a, response.map, target->place.partition);
    sim_trace(h->w->sim, "hostile: %s key %u version %llu.%u origin %llu.%u on %s, with %s",
              stored ? "stores" : "cannot store", target->key.history_key,
              (unsigned long long)r->version.counter, r->version.writer,
              (unsigned long long)record_origin(r).counter, record_origin(r).writer,
              shard->node->name, defect != NULL ? defect : "a valid proof");
    h->w->checked.forged_records += defect != NULL;
    if (!stored)
        return;
    if (defect != NULL)
        sim_fail(h->w->sim, "%s accepts a hostile write with %s", shard->node->name, defect);
    exchange_require(h, &response, (struct access_need){target->place.collection, KHO_RIGHT_READ},
                     "stores a record");
    h->w->checked.rewrites_valid++;
}

void attack_with_record(struct hostile *h, struct tracked_key key)
{
    struct target target;
    struct write_attack attack;
    hostile_locate(h, key, &target);
    /* The records of persons are erased, so it is their old copies that matter. */
    struct loot *loot = hostile_one_in(h, 3) != key.in_persons ? loot_pick(h, &target, NULL) : NULL;
    if (loot == NULL)
        loot = loot_read(h, &target, hostile_one_in(h, 4) ? target.shard_count : 1);
    if (loot == NULL)
        return;
    hostile_locate(h, key, &target); /* for another order of the replicas */
    if (loot->promised.count == 0 || hostile_one_in(h, 2))
        promises_collect(h, loot, &target);
    write_prepare(h, loot, &target, &attack);
    uint32_t count =
        attack.defect != NULL ? 1 : (uint32_t)rng_below(&h->rng, target.shard_count + 1);
    for (uint32_t i = 0; i < count; i++)
        write_send(h, target.shards[target.shard_count - 1 - i], &attack, &target);
}
