/* fuzz_map.c: checks that a cluster map is either rejected or usable by all its consumers: lookups,
 * quorums, a shard's partitions, a new placement, names, grants, the log, and encoding. Each input
 * is tried unchanged and with its hash recomputed. A signed map is also judged as the successor of
 * a genuine one, both as it is and after an admin has signed it. */
#include "tests/fuzz/lib/fuzz.h"

#include <internal/proto/map_changes.h>
#include <internal/proto/map_grants.h>
#include <internal/proto/map_signature.h>

#include "client/admin/placement/placement.h"
#include "client/lib/base/quorum.h"
#include "client/lib/map/names.h"
#include "node/store/state/state.h"
#include "tests/lib/fake_crypto.h"

enum {
    PLACED_MAX = 1 << 14,
    NAMED_MAX = 64,
    SIGNED_SEED = 3,
    PRIVACY_SEED = 4,
    HELD_SEED = 5,
    SEED_MAX = 4096,
    NOW_S = 1700000000
};

static volatile uint64_t g_sink;
static struct map_node g_nodes[KHO_MAP_NODES_MAX];
static struct map_collection g_collections[KHO_MAP_COLLECTIONS_MAX];
static uint16_t g_table[KHO_PARTITIONS_MAX * KHO_MAP_REPLICAS_MAX];
static uint32_t g_since[KHO_PARTITIONS_MAX * KHO_MAP_REPLICAS_MAX];
static uint8_t g_again[KHO_MAP_SIZE_MAX];

static void read_all(const struct map *map)
{
    for (uint32_t i = 0; i < map->node_count; i++) {
        map_node(map, i, &g_nodes[i]);
        KHO_ASSERT(map_node_by_name(map, g_nodes[i].name) == (int)i);
        KHO_ASSERT(map_node_by_incarnation(map, &g_nodes[i].incarnation) == (int)i);
        g_sink += strlen(g_nodes[i].address) + strlen(g_nodes[i].zone);
    }
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection *c = &g_collections[i];
        map_collection(map, i, c);
        KHO_ASSERT(map_collection_by_id(map, c->id) == (int)i);
        KHO_ASSERT(map_collection_by_name(map, c->name) == (int)i);
        KHO_ASSERT(c->replicas >= 1 && c->replicas <= map->width);
    }
    for (uint32_t p = 0; p < map->partitions; p++)
        for (uint32_t k = 0; k < map->width; k++) {
            uint32_t index = p * map->width + k;
            g_table[index] = map_replica(map, p, k);
            g_since[index] = map_replica_since(map, p, k);
            KHO_ASSERT(g_table[index] < map->node_count && g_since[index] <= map->epoch);
            KHO_ASSERT(map_is_replica(map, p, map->width, g_table[index]));
            KHO_ASSERT(!map_is_replica(map, p, k, g_table[index]));
        }
}

/* Checks that a map encoded from the decoded parts has the same contents. */
static void encode_again(const struct map *map)
{
    struct map_parts parts = {.cluster = map->cluster,
                              .etcd_id = map->etcd_id,
                              .etcd_since = map->etcd_since,
                              .watermark = map->watermark,
                              .change_id = map->change_id,
                              .epoch = map->epoch,
                              .seed = map->seed,
                              .changed_ms = map->changed_ms,
                              .partitions = map->partitions,
                              .replicas = map->replicas,
                              .width = map->width,
                              .authority = map->authority,
                              .node_count = map->node_count,
                              .collection_count = map->collection_count,
                              .nodes = g_nodes,
                              .collections = g_collections,
                              .table = g_table,
                              .since = g_since,
                              .previous = map->previous,
                              .previous_count = map->previous_count,
                              .feature_level = map->feature_level,
                              .names = map->names,
                              .security = map->security};
    struct map again;
    const size_t length = map_size(&parts);
    KHO_ASSERT(length - map_additions_size(&parts) == map->length - kho_load16(map->bytes + 6));
    if (length > KHO_MAP_SIZE_MAX || map_additions_size(&parts) > ADDITIONS_MAX)
        return;
    map_encode(&parts, g_again);
    KHO_ASSERT(map_decode(g_again, length, &again) == 0);
    size_t entries = (size_t)map->partitions * map->width;
    KHO_ASSERT(memcmp(again.table, map->table, entries * 6) == 0);
    KHO_ASSERT(again.feature_level == map->feature_level);
    KHO_ASSERT(again.names.count == map->names.count);
    KHO_ASSERT(map->names.count == 0 ||
               memcmp(again.names.bytes, map->names.bytes, features_size(0, map->names)) == 0);
    size_t unsigned_size = map_security_size(&map->security) - map->security.signature_len;
    KHO_ASSERT(!map_is_signed(map) || memcmp(again.security.grants, map->security.grants,
                                             unsigned_size - MAP_SECURITY_HEADER) == 0);
}

static void name_cb(struct name_row row, bool in_use, void *map)
{
    const struct name_owner owner = names_owner(map, row.hash);
    KHO_ASSERT(owner.row.dataset != 0 && (owner.in_use || !in_use));
    KHO_ASSERT(names_judge(map, owner, owner.row.dataset, 0) != NAME_REFUSED);
    g_sink += names_judge(map, owner, row.dataset, NAME_ARRIVES | NAME_FOLLOWS);
}

/* Checks that each name has an owner, to whom it is not refused, whatever its row says. */
static void read_names(struct map *map)
{
    if ((size_t)map->collection_count + map->names.count <= NAMED_MAX)
        names_visit(map, 0, name_cb, map);
}

/* Checks that a shard of the first node claims only partitions of which that node is a replica. */
static void hold(const struct map *map)
{
    struct store_state shared = {.options = {.shard_count = 2, .shard = 1}};
    uint32_t held = 0;
    shared.options.incarnation = g_nodes[0].incarnation;
    for (uint32_t p = 0; p < map->partitions; p++) {
        bool holds = state_holds_partition(&shared, map, p);
        held += holds;
        g_sink += state_replica_since(&shared, map, p);
        KHO_ASSERT(!holds || map_is_replica(map, p, map->width, 0));
    }
    KHO_ASSERT(held <= map->partitions);
}

static void check_placement(const struct map *map)
{
    uint32_t partitions = (uint32_t)kho_min(map->partitions, 16);
    if ((uint64_t)partitions * map->width * map->node_count > PLACED_MAX ||
        placement_balance(g_nodes, map->node_count, partitions, map->width, NULL, g_table) != 0)
        return;
    for (uint32_t i = 0; i < partitions * map->width; i++)
        KHO_ASSERT(g_table[i] < map->node_count && g_nodes[g_table[i]].weight > 0);
}

/* Checks that every entry can be found, and that no grant outlasts its end. */
static void read_security(const struct map *map)
{
    const struct map_security *s = &map->security;
    for (uint32_t i = 0; i < s->grant_count; i++) {
        struct kho_grant grant;
        map_grant(s, i, &grant);
        uint64_t purpose = purpose_id(grant.purpose, strlen(grant.purpose));
        uint32_t rights = map_granted(map, grant.service, purpose, grant.collection, NOW_S);
        KHO_ASSERT(purpose != 0 && (rights & ~KHO_RIGHTS_ALL) == 0);
        KHO_ASSERT(grant.until_s <= NOW_S || (grant.rights & KHO_RIGHTS_ALL & ~rights) == 0);
        KHO_ASSERT(map_granted(map, "", 0, grant.collection, NOW_S) == 0);
    }
    for (uint32_t i = 0; i < s->limit_count; i++) {
        struct kho_limit limit;
        map_limit(s, i, &limit);
        KHO_ASSERT(limit.service[0] != '\0');
    }
    for (uint32_t i = 0; i < s->revocation_count; i++) {
        struct kho_revocation revocation;
        map_revocation(s, i, &revocation);
        KHO_ASSERT(map_revocation_find(s, revocation.fingerprint) >= 0);
    }
    for (uint32_t i = 0; i < s->auditor_count; i++) {
        char name[KHO_PRINCIPAL_NAME_MAX + 1];
        map_auditor(s, i, name);
        KHO_ASSERT(name[0] != '\0' && i < KHO_AUDITORS_MAX);
    }
    for (uint32_t i = 0; i < s->lost_count; i++) {
        struct kho_lost_directory lost;
        uint8_t again[MAP_LOST];
        map_lost_directory(s, i, &lost);
        map_lost_directory_encode(&lost, again);
        KHO_ASSERT(memcmp(again, s->lost + (size_t)i * MAP_LOST, MAP_LOST) == 0);
    }
}

static void check_succession(const struct map *map)
{
    static uint8_t held_bytes[SEED_MAX];
    static struct map held;
    struct fake_crypto admin;
    struct map_judgement judgement;
    struct map next;
    char text[MAP_CHANGES_TEXT_SIZE];
    fake_crypto_init(&admin, KHO_ROLE_ADMIN, "admin", 0);
    if (held.bytes == NULL)
        KHO_ASSERT(map_decode(held_bytes, fuzz_seed(SIGNED_SEED, held_bytes, SEED_MAX), &held) ==
                   0);
    map_changes_describe(&held, map, text);
    map_changes_describe(map, &held, text);
    /* Only the genuine map has a valid signature. */
    int status = map_may_follow(&admin.crypto, &held, map, NOW_S, &judgement);
    KHO_ASSERT((status == 0) == crypto_bytes_equal((struct crypto_bytes){map->bytes, map->length},
                                                   (struct crypto_bytes){held.bytes, held.length}));
    if (map->security.signature_len != FAKE_SIGNATURE_SIZE)
        return;
    memcpy(g_again, map->bytes, map->length);
    KHO_ASSERT(map_sign(&admin.crypto, g_again, map->length) == 0);
    KHO_ASSERT(map_decode(g_again, map->length, &next) == 0);
    status = map_may_follow(&admin.crypto, &held, &next, NOW_S, &judgement);
    KHO_ASSERT((status == 0) == (judgement.reason == NULL));
    if (status == 0 && next.epoch > held.epoch)
        KHO_ASSERT(next.security.level == KHO_SECURITY_ENFORCED &&
                   judgement.signer.not_after_s >= held.changed_ms / 1000 &&
                   map_revocation_find(&next.security, held.security.revocations) >= 0);
}

static void check_input(const uint8_t *bytes, size_t len)
{
    struct map map;
    if (map_decode(bytes, len, &map) != 0)
        return;
    read_all(&map);
    encode_again(&map);
    read_names(&map);
    read_security(&map);
    check_succession(&map);
    hold(&map);
    check_placement(&map);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    check_input(bytes, len);
    if (len < KHO_MAP_HEADER)
        return 0;
    uint8_t *fixed = fuzz_copy(bytes, len);
    kho_store32(fixed + 76, (uint32_t)len);
    struct kho_id hash = map_hash(fixed, len);
    memcpy(fixed + 32, hash.bytes, 16);
    check_input(fixed, len);
    free(fixed);
    return 0;
}

/* Encodes and signs a map with one grant, one limit and one revocation. With `privacy`, it also has
 * an auditor and a lost data directory. */
static size_t seed_signed(struct map_parts parts, bool privacy, uint8_t *to, size_t max)
{
    struct fake_crypto admin;
    uint8_t grant[MAP_GRANT], limit[MAP_LIMIT], revocation[MAP_REVOCATION];
    uint8_t auditor[MAP_AUDITOR] = "inspectorate", lost[MAP_LOST];
    fake_crypto_init(&admin, KHO_ROLE_ADMIN, "admin", 0);
    map_grant_encode(&(struct kho_grant){"tax", "audit", 1, KHO_RIGHT_LIST, NOW_S + 1}, grant);
    map_limit_encode(&(struct kho_limit){"tax", 1000, 1 << 20}, limit);
    map_revocation_encode(&(struct kho_revocation){{7}, NOW_S + 1}, revocation);
    map_lost_directory_encode(&(struct kho_lost_directory){{9}, "n1", NOW_S}, lost);
    parts.changed_ms = NOW_S * UINT64_C(1000);
    parts.security = (struct map_security){.level = KHO_SECURITY_ENFORCED,
                                           .grant_count = 1,
                                           .limit_count = 1,
                                           .revocation_count = 1,
                                           .grants = grant,
                                           .limits = limit,
                                           .revocations = revocation,
                                           .auditor_count = privacy,
                                           .lost_count = privacy,
                                           .auditors = auditor,
                                           .lost = lost};
    map_parts_set_signer(&parts, &admin.crypto);
    size_t length = map_size(&parts);
    if (length > max)
        return 0;
    map_encode(&parts, to);
    /* Only one seed may be genuine; check_succession() signs the other one itself. */
    KHO_ASSERT(privacy || map_sign(&admin.crypto, to, length) == 0);
    return length;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const uint8_t replicas[] = {
        1, 3, 2, [SIGNED_SEED] = 3, [PRIVACY_SEED] = 3, [HELD_SEED] = 1};
    if (n >= KHO_COUNT_OF(replicas))
        return 0;
    struct map_node nodes[3] = {0};
    struct map_collection collections[2] = {
        {.name = "population", .id = 1, .separator = KHO_NO_SEPARATOR},
        {.name = "eid", .id = 2, .separator = '/'}};
    uint16_t table[8 * 3];
    uint32_t since[8 * 3];
    for (int i = 0; i < 3; i++) {
        snprintf(nodes[i].name, sizeof nodes[i].name, "n%d", i);
        snprintf(nodes[i].address, sizeof nodes[i].address, "localhost");
        nodes[i].incarnation.bytes[0] = (uint8_t)(i + 1);
        nodes[i].port = 7700;
        nodes[i].shards = 1;
        nodes[i].weight = 1 + (uint32_t)i;
        nodes[i].state = MAP_NODE_UP;
    }
    uint8_t width = replicas[n];
    for (size_t i = 0; i < (size_t)8 * width; i++) {
        table[i] = (uint16_t)(i % 3);
        since[i] = 1;
        if (width == 2)
            table[i] = (uint16_t)(i % 2);
    }
    struct map_parts parts = {.cluster = {{1}},
                              .epoch = 1,
                              .partitions = 8,
                              .replicas = width,
                              .width = width,
                              .node_count = 3,
                              .collection_count = 2,
                              .nodes = nodes,
                              .collections = collections,
                              .table = table,
                              .since = since};
    collections[0].replicas = collections[1].replicas = width;
    collections[1].zstd = n == PRIVACY_SEED;
    collections[0].kind = n >= PRIVACY_SEED ? KHO_COLLECTION_HOLD : KHO_COLLECTION_ORDINARY;
    collections[1].unaudited = n >= PRIVACY_SEED;
    parts.feature_level = n >= PRIVACY_SEED ? FEATURE_LEVEL : 0;
    uint8_t rows[(NAME_WITHDRAWN + 1) * NAME_ROW_SIZE];
    for (uint8_t role = 0; n >= PRIVACY_SEED && role <= NAME_WITHDRAWN; role++) {
        const struct name_row row = {role + 1u, map_default_dataset(&parts.cluster, 2), 2, role, 1};
        name_row_encode(row, rows + (size_t)role * NAME_ROW_SIZE);
        parts.names = (struct name_rows){rows, (uint16_t)(role + 1)};
    }
    if (n == SIGNED_SEED || n == PRIVACY_SEED)
        return seed_signed(parts, n == PRIVACY_SEED, to, max);
    size_t length = map_size(&parts);
    if (length > max)
        return 0;
    map_encode(&parts, to);
    struct map map;
    KHO_ASSERT(map_decode(to, length, &map) == 0);
    return length;
}
