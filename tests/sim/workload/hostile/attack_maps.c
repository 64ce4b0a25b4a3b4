/* attack_maps.c: pushes maps that give the spy every right, and replays genuine ones.
 *
 * A forged map is a well-formed successor of the node's own, so only its signature can stop it.
 * access_check.h notices if anybody adopts it. */
#include <internal/proto/map_signature.h>

#include "tests/sim/workload/actions/grants.h"
#include "tests/sim/workload/hostile/hostile_internal.h"

/* Offsets in the map's header. */
enum { AT_EPOCH = 24, AT_HASH = 32, AT_FLAGS = 70, AT_LENGTH = 76, AT_CHANGED_MS = 80 };

enum forgery {
    UNSIGNED,
    OLD_SIGNATURE,
    BY_SERVICE,
    BY_FOREIGN_ADMIN,
    BY_EXPIRED_ADMIN,
    BY_REVOKED_ADMIN,
    FORGERIES
};

static const struct crypto *signer_of(struct hostile *h, enum forgery forgery)
{
    switch (forgery) {
    case BY_SERVICE:
        return grants_spy(h->w, false);
    case BY_FOREIGN_ADMIN:
        return &h->foreign_admin.crypto;
    case BY_EXPIRED_ADMIN:
        return &h->expired_admin.crypto;
    case BY_REVOKED_ADMIN:
        return grants_stolen_admin(h->w);
    default:
        return NULL;
    }
}

/* Writes the forged successor of a signed map into zeroed bytes, and returns its length. That is at
 * most the length of `base` and one grant. */
static size_t forge(struct hostile *h, const struct map *base, enum forgery forgery, uint8_t *to)
{
    static const struct kho_grant grant = {SPY_SERVICE, SPY_PURPOSE, SECRET_COLLECTION,
                                           KHO_RIGHTS_ALL, FAKE_FOREVER_S};
    const struct crypto *signer = signer_of(h, forgery);
    struct map_security security = base->security;
    size_t len = base->length - map_security_size(&security);
    uint8_t encoded[MAP_GRANT];
    memcpy(to, base->bytes, len);
    map_grant_encode(&grant, encoded);
    security.grants = encoded;
    security.grant_count = 1;
    security.chain = signer != NULL ? signer->chain.data : security.chain;
    if (forgery == BY_REVOKED_ADMIN && hostile_one_in(h, 2))
        security.revocation_count = 0;
    if (forgery == UNSIGNED) {
        kho_store16(to + AT_FLAGS, 0);
    } else {
        map_security_encode(&security, to + len);
        len += map_security_size(&security);
        memcpy(to + len - security.signature_len,
               base->bytes + base->length - security.signature_len, security.signature_len);
    }
    kho_store64(to + AT_EPOCH, base->epoch + 1);
    kho_store32(to + AT_LENGTH, (uint32_t)len);
    if (forgery == BY_EXPIRED_ADMIN && hostile_one_in(h, 2))
        kho_store64(to + AT_CHANGED_MS, signer->self.not_after_s * 1000);
    int rc = signer != NULL ? map_sign(signer, to, len) : 0;
    KHO_ASSERT(rc == 0);
    memcpy(to + AT_HASH, map_hash(to, len).bytes, 16);
    return len;
}

static void push(struct hostile *h, struct node_shard *shard, const struct map *map,
                 struct response *ret_response)
{
    const struct map *held = exchange_map_of(h, shard);
    uint8_t *body = calloc(1, WIRE_MAP_PUSH_HEADER + map->length);
    KHO_ASSERT(body != NULL);
    uint8_t commit = hostile_one_in(h, 4) ? (uint8_t)rng_below(&h->rng, 2) : KHO_PUSH_RELAY;
    if (commit == 1 && held != NULL) {
        kho_store64(body, held->epoch);
        kho_store64(body + 8, held->hash);
    }
    body[16] = commit;
    memcpy(body + WIRE_MAP_PUSH_HEADER, map->bytes, map->length);
    const struct hostile_request request = {
        .type = WIRE_MAP_PUSH, .count = 1, .body = body, .len = WIRE_MAP_PUSH_HEADER + map->length};
    if (exchange(h, shard, &request, ret_response) && commit != KHO_PUSH_RELAY)
        exchange_require(h, ret_response, (struct access_need){0}, "commits a map");
    free(body);
}

static void replay(struct hostile *h, struct node_shard *shard)
{
    const struct map *old = access_map_pick(h->w, &h->rng);
    struct response response;
    if (old == NULL)
        return;
    uint64_t generation = shard->node->generation;
    push(h, shard, old, &response);
    h->w->checked.replayed_maps += response.complete;
    const struct map *held = exchange_map_of(h, shard);
    if (held == old && response.map != NULL && old->epoch < response.map->epoch &&
        shard->node->generation == generation)
        sim_fail(h->w->sim, "%s goes back from epoch %llu to a replayed map of epoch %llu",
                 shard->node->name, (unsigned long long)response.map->epoch,
                 (unsigned long long)old->epoch);
}

void attack_with_map(struct hostile *h)
{
    struct node_shard *shard = hostile_pick_shard(h);
    if (!hostile_one_in(h, 4))
        shard = &shard->node->shards[0];
    const struct map *held = exchange_map_of(h, shard);
    const struct map *base = held != NULL ? held : access_map_pick(h->w, &h->rng);
    enum forgery forgery = (enum forgery)rng_below(&h->rng, FORGERIES);
    /* A node without a map knows no revocation, and has only its clock to tell what has expired. */
    bool unknown_to_node = forgery == BY_REVOKED_ADMIN
                               ? !access_is_revoked(held, &grants_stolen_admin(h->w)->self)
                               : forgery == BY_EXPIRED_ADMIN && held == NULL;
    if (base == NULL || !map_is_signed(base) || unknown_to_node || hostile_one_in(h, 3)) {
        replay(h, shard);
        return;
    }
    struct map forged;
    struct response response;
    uint8_t *bytes = calloc(1, base->length + MAP_GRANT);
    KHO_ASSERT(bytes != NULL);
    int rc = map_decode(bytes, forge(h, base, forgery, bytes), &forged);
    KHO_ASSERT(rc == 0);
    access_map_forged(h->w, &forged);
    push(h, shard, &forged, &response);
    h->w->checked.forged_maps += response.complete;
    free(bytes);
}
