/* receipt.c: encodes and decodes receipts (receipt.h), and derives the requests that their
 * statements must answer.
 *
 * Decoding checks the structure and accepts only one encoding of each claim. It checks no
 * signature; verify.c does that. */
#include "client/lib/erasure/receipt.h"

#include <internal/proto/key_range.h>

#include <errno.h>

#include <internal/proto/wire.h>

#include "client/lib/erasure/key_list.h"

#define RECEIPT_MAGIC "khorcpt"

enum { RECEIPT_FORMAT = 4, RECEIPT_HEADER = 156, RECEIPT_ENTRY = 18 };
enum { EVIDENCE_HEADER = MAP_RULES_SUMMARY + 4 };

_Static_assert(KHO_RECEIPT_KEYS_MAX == ERASURE_KEYS_MAX, "one request has all keys of a receipt");
_Static_assert(sizeof(struct receipt_slot) == 4 + 2 * ERASURE_STATEMENT_SIZE, "slots are packed");

static void *heap_allocate(const struct kho_heap *heap, size_t size)
{
    bool own = heap != NULL && heap->allocate != NULL;
    void *memory = own ? heap->allocate(size, heap->arg) : malloc(size);
    return memory != NULL ? memset(memory, 0, size) : NULL;
}

static void heap_release(const struct kho_heap *heap, void *memory)
{
    if (heap == NULL || heap->release == NULL)
        free(memory);
    else if (memory != NULL)
        heap->release(memory, heap->arg);
}

void receipt_destroy(const struct kho_heap *heap, struct receipt *receipt)
{
    heap_release(heap, receipt);
}

/* Returns the number of shards of the first `nodes` nodes. */
static uint32_t count_shards(const struct map *map, uint32_t nodes)
{
    uint32_t shards = 0;
    for (uint32_t i = 0; i < nodes; i++) {
        struct map_node node;
        map_node(map, i, &node);
        shards += node.shards;
    }
    return shards;
}

/* --- Decoding --------------------------------------------------------------------------------- */

bool receipt_has_other_format(const uint8_t *bytes, size_t len)
{
    return len >= 10 && memcmp(bytes, RECEIPT_MAGIC, 8) == 0 &&
           kho_load16(bytes + 8) != RECEIPT_FORMAT;
}

static bool header_decode(const uint8_t *from, size_t len, struct receipt_claim *ret)
{
    if (len < RECEIPT_HEADER || len > KHO_RECEIPT_SIZE_MAX || memcmp(from, RECEIPT_MAGIC, 8) != 0 ||
        kho_load16(from + 8) != RECEIPT_FORMAT || !map_padded_text_valid(from + 88, KHO_NAME_MAX))
        return false;

    *ret = (struct receipt_claim){
        .scheme = {.separator = kho_load16(from + 10), .collection = kho_load32(from + 72)},
        .ledger = kho_load32(from + 12),
        .copy_count = kho_load16(from + 152),
        .objects = kho_load16(from + 154) != 0,
        .time_ms = kho_load64(from + 64),
        .part = kho_load16(from + 76),
        .parts = kho_load16(from + 78),
        .group_count = kho_load32(from + 80),
        .key_count = kho_load32(from + 84)};
    memcpy(ret->id.bytes, from + 16, 16);
    memcpy(ret->cluster.bytes, from + 32, 16);
    memcpy(ret->node.bytes, from + 48, 16);
    map_get_text(ret->name, from + 88, KHO_NAME_MAX);

    /* `parts` must be a power of two. The names of objects are stored as groups, but the caller has
     * given them as keys, so they have the limit of keys. */
    if (ret->copy_count > KHO_MAP_COLLECTIONS_MAX || kho_load16(from + 154) > 1 ||
        (size_t)ret->copy_count * RECEIPT_COPY > len - RECEIPT_HEADER || ret->part >= ret->parts ||
        (ret->parts & (ret->parts - 1)) != 0 ||
        ret->group_count > (ret->objects ? KHO_RECEIPT_KEYS_MAX : KHO_RECEIPT_GROUPS_MAX) ||
        ret->key_count > KHO_RECEIPT_KEYS_MAX ||
        (ret->scheme.separator > UINT8_MAX && ret->scheme.separator != KHO_NO_SEPARATOR))
        return false;

    /* A receipt is either for a collection, or for a drained node and then has no entries. */
    if (kho_id_is_zero(&ret->node))
        return ret->scheme.collection != KHO_ALL && key_name_valid(ret->name, strlen(ret->name));
    return ret->scheme.collection == KHO_ALL && ret->name[0] == '\0' &&
           ret->group_count + ret->key_count + ret->copy_count == 0;
}

/* Decodes the entries into `ret_entries`, unless that is NULL. Returns the length of the claim, or
 * 0 if an entry is invalid. */
static size_t entries_decode(const struct receipt_claim *claim, const uint8_t *bytes, size_t len,
                             struct kho_receipt_key *ret_entries)
{
    struct kho_receipt_key before = {0};
    size_t at = RECEIPT_HEADER + claim->copy_count * RECEIPT_COPY;
    for (uint32_t i = 0; i < claim->group_count + claim->key_count; i++) {
        if (len - at < RECEIPT_ENTRY)
            return 0;
        const uint8_t *from = bytes + at;
        struct kho_receipt_key entry = {.version = {kho_load64(from), kho_load32(from + 8)},
                                        .superseded = from[12],
                                        .conditional = from[13],
                                        .copy = kho_load16(from + 14),
                                        .key_len = kho_load16(from + 16),
                                        .key = from + RECEIPT_ENTRY};

        /* The groups and the keys must each be strictly sorted, so that a claim has only one
         * encoding. */
        bool first = i == 0 || i == claim->group_count, is_key = i >= claim->group_count;
        at += RECEIPT_ENTRY + entry.key_len;
        if (at > len || entry.key_len > KHO_KEY_MAX || entry.superseded > 1 ||
            entry.conditional > 1 || entry.copy > (is_key ? claim->copy_count : 0) ||
            (is_key && (entry.key_len == 0 || entry.version.counter == 0)) ||
            (!first && key_list_order(&before, &entry) >= 0))
            return 0;

        if (ret_entries != NULL)
            ret_entries[i] = entry;
        before = entry;
    }
    return at;
}

static void view_init(struct receipt *receipt, const uint8_t *bytes, size_t len)
{
    const struct receipt_claim *claim = &receipt->claim;
    struct kho_receipt *view = &receipt->view;
    uint16_t separator = claim->scheme.separator;
    *view = (struct kho_receipt){.bytes = bytes,
                                 .len = len,
                                 .collection = claim->name,
                                 .current_name = receipt->current_name,
                                 .collection_id = claim->scheme.collection,
                                 .separator = separator == KHO_NO_SEPARATOR ? -1 : separator,
                                 .time_ms = claim->time_ms,
                                 .before_ms = claim->time_ms,
                                 .keys = claim->keys,
                                 .copy_count = claim->copy_count,
                                 .groups = claim->groups,
                                 .group_count = claim->group_count,
                                 .objects = claim->objects,
                                 .part = claim->part,
                                 .parts = claim->parts,
                                 .epoch = receipt->map.epoch,
                                 .signer = receipt->signer,
                                 .nodes = receipt->nodes};
    memcpy(view->id, claim->id.bytes, 16);
    memcpy(view->cluster, claim->cluster.bytes, 16);

    /* The view counts the keys of the named collection, which sort first, apart from those of its
     * copies. The statements cover only what was written before the lowest version of all keys. */
    for (uint32_t i = 0; i < claim->key_count; i++) {
        view->key_count += claim->keys[i].copy == 0;
        view->before_ms =
            kho_min(view->before_ms, claim->keys[i].version.counter >> KHO_COUNTER_TIME_BITS);
    }
    view->copy_key_count = claim->key_count - view->key_count;

    /* A collection in the trash is shown under the name that it had in use. */
    struct map_collection collection;
    if (map_find_collection(&receipt->map, claim->scheme.collection, &collection))
        memcpy(receipt->current_name,
               collection.former_name[0] != '\0' ? collection.former_name : collection.name,
               sizeof receipt->current_name);
}

int receipt_decode(const struct kho_heap *heap, const uint8_t *bytes, size_t len,
                   struct receipt **ret_receipt)
{
    struct receipt_claim claim;
    struct map map;

    /* Validate the caller's bytes first, to learn the size of the allocation. */
    size_t claim_len =
        header_decode(bytes, len, &claim) ? entries_decode(&claim, bytes, len, NULL) : 0;
    if (claim_len == 0 || len - claim_len < EVIDENCE_HEADER)
        return KHO_ERECEIPT;

    /* A receipt's map has no grants or limits, because evidence_encode() removes them. */
    size_t map_at = claim_len + EVIDENCE_HEADER, map_len = kho_load32(bytes + map_at - 4);
    if (map_len > len - map_at || map_decode(bytes + map_at, map_len, &map) != 0 ||
        map.security.grant_count + map.security.limit_count > 0)
        return KHO_ERECEIPT;

    uint32_t slot_count = count_shards(&map, map.node_count);
    if (len - map_at - map_len != slot_count * sizeof(struct receipt_slot))
        return KHO_ERECEIPT;

    size_t entry_count = (size_t)claim.group_count + claim.key_count;

    /* The result has an entry for each node, and one for each lost data directory. */
    size_t node_count = (size_t)map.node_count + map.security.lost_count;
    uint32_t request_len = ERASURE_REQUEST_SIZE + claim.key_count * ERASURE_KEY_SIZE;
    struct receipt *receipt =
        heap_allocate(heap, sizeof *receipt + entry_count * sizeof(struct kho_receipt_key) +
                                node_count * sizeof *receipt->nodes + request_len + len);
    if (receipt == NULL)
        return -ENOMEM;

    struct kho_receipt_key *entries = (void *)(receipt + 1);
    receipt->nodes = (void *)(entries + entry_count);
    receipt->boundary_request = (void *)(receipt->nodes + node_count);
    receipt->boundary_request_len = request_len;

    /* Decode again from a copy, so that nothing in the receipt points into the caller's bytes. */
    uint8_t *copy = memcpy(receipt->boundary_request + request_len, bytes, len);
    receipt->claim_len = entries_decode(&claim, copy, len, entries);
    int status = map_decode(copy + map_at, map_len, &receipt->map);
    KHO_ASSERT(status == 0 && receipt->claim_len == claim_len);

    /* Checking the map's signature needs this summary in place of the removed grants and limits. */
    receipt->map.security.removed_rules = copy + claim_len;
    receipt->slots = (void *)(copy + map_at + map_len);
    receipt->slot_count = slot_count;

    claim.copies = copy + RECEIPT_HEADER;
    claim.groups = entries;
    claim.keys = entries + claim.group_count;
    claim.scheme.seed = map.seed;
    claim.scheme.partitions = map.partitions;
    receipt->claim = claim;

    view_init(receipt, copy, len);
    *ret_receipt = receipt;
    return 0;
}

/* --- Encoding --------------------------------------------------------------------------------- */

static size_t entries_size(const struct kho_receipt_key *entries, uint32_t count)
{
    size_t size = 0;
    for (uint32_t i = 0; i < count; i++)
        size += RECEIPT_ENTRY + entries[i].key_len;
    return size;
}

static uint8_t *entries_encode(const struct kho_receipt_key *entries, uint32_t count, uint8_t *to)
{
    for (uint32_t i = 0; i < count; i++) {
        kho_store64(to, entries[i].version.counter);
        kho_store32(to + 8, entries[i].version.writer);
        to[12] = (uint8_t)entries[i].superseded;
        to[13] = (uint8_t)entries[i].conditional;
        kho_store16(to + 14, (uint16_t)entries[i].copy);
        kho_store16(to + 16, (uint16_t)entries[i].key_len);
        to = map_put_bytes(to + RECEIPT_ENTRY, entries[i].key, entries[i].key_len);
    }
    return to;
}

/* Writes the evidence up to the slots. The map has `len` bytes without its grants and limits. */
static void evidence_encode(const struct map *map, size_t len, uint8_t *to)
{
    struct map_security security = map->security;
    size_t section_at = map->length - map_security_size(&security);
    map_rules_summarise(&security, to);
    kho_store32(to + MAP_RULES_SUMMARY, (uint32_t)len);
    to = memcpy(to + EVIDENCE_HEADER, map->bytes, section_at);

    security.grant_count = security.limit_count = 0;
    if (security.level != KHO_SECURITY_OFF) {
        map_security_encode(&security, to + section_at);
        memcpy(to + len - security.signature_len, security.chain + security.chain_len,
               security.signature_len);
    }

    /* The shortened map needs its own length and hash, or it could not be decoded. */
    kho_store32(to + 76, (uint32_t)len);
    memcpy(to + 32, map_hash(to, len).bytes, 16);
}

int receipt_create(const struct kho_heap *heap, const struct receipt_claim *claim,
                   const struct map *map, struct receipt **ret_receipt)
{
    size_t copies_len = (size_t)claim->copy_count * RECEIPT_COPY;
    size_t map_len =
        map->length - map->security.grant_count * MAP_GRANT - map->security.limit_count * MAP_LIMIT;
    size_t len = RECEIPT_HEADER + copies_len + entries_size(claim->groups, claim->group_count) +
                 entries_size(claim->keys, claim->key_count) + EVIDENCE_HEADER + map_len +
                 count_shards(map, map->node_count) * sizeof(struct receipt_slot);
    uint8_t *bytes = heap_allocate(heap, len);
    if (bytes == NULL)
        return -ENOMEM;

    memcpy(bytes, RECEIPT_MAGIC, 8);
    kho_store16(bytes + 8, RECEIPT_FORMAT);
    kho_store16(bytes + 10, claim->scheme.separator);
    kho_store32(bytes + 12, claim->ledger);
    memcpy(bytes + 16, claim->id.bytes, 16);
    memcpy(bytes + 32, claim->cluster.bytes, 16);
    memcpy(bytes + 48, claim->node.bytes, 16);
    kho_store64(bytes + 64, claim->time_ms);
    kho_store32(bytes + 72, claim->scheme.collection);
    kho_store16(bytes + 76, claim->part);
    kho_store16(bytes + 78, claim->parts);
    kho_store32(bytes + 80, claim->group_count);
    kho_store32(bytes + 84, claim->key_count);
    map_put_text(bytes + 88, claim->name, KHO_NAME_MAX);
    kho_store16(bytes + 152, (uint16_t)claim->copy_count);
    kho_store16(bytes + 154, claim->objects);

    uint8_t *to = map_put_bytes(bytes + RECEIPT_HEADER, claim->copies, copies_len);
    to = entries_encode(claim->groups, claim->group_count, to);
    evidence_encode(map, map_len, entries_encode(claim->keys, claim->key_count, to));

    /* Decoding builds the struct, so a new receipt passes the same checks as a stored one. */
    int status = receipt_decode(heap, bytes, len, ret_receipt);
    heap_release(heap, bytes);
    return status;
}

/* --- The requests ----------------------------------------------------------------------------- */

/* Builds the request for boundaries. Its challenge is the digest of the claim, so a signed boundary
 * fits no other receipt. */
static int bind_boundary(const struct crypto *crypto, struct receipt *receipt,
                         struct erasure_request *request)
{
    const struct receipt_claim *claim = &receipt->claim;
    size_t len = KHO_MUTATION(receipt_text_unbound) ? 0 : receipt->claim_len;
    int status =
        crypto->digest(&(struct crypto_bytes){receipt->view.bytes, len}, 1, request->challenge);
    if (status != 0)
        return status;

    /* A shard gets each key's hash and the version of its tombstone, which a replica must have
     * reached or purged before it signs (R14.2). `copy` is 0 for the request's own collection. */
    uint8_t *to = receipt->boundary_request;
    erasure_request_encode(request, to);
    for (size_t i = 0; i < claim->key_count; i++) {
        const struct kho_receipt_key *entry = &claim->keys[i];
        struct key_scheme scheme = receipt_scheme(claim, entry->copy);
        struct erasure_key key = {.tombstone = {entry->version.counter, entry->version.writer},
                                  .copy = entry->copy != 0 ? scheme.collection : 0};
        key.partition = key_locate(&scheme, entry->key, entry->key_len, &key.hash);
        erasure_key_encode(&key, to + ERASURE_REQUEST_SIZE + i * ERASURE_KEY_SIZE);
    }

    return erasure_subject(crypto, to, receipt->boundary_request_len, receipt->boundary_subject);
}

int receipt_bind(const struct crypto *crypto, struct receipt *receipt)
{
    struct erasure_request request = {.kind = ERASURE_BOUNDARY,
                                      .collection = receipt->claim.scheme.collection};
    int status = bind_boundary(crypto, receipt, &request);

    /* The challenge of a PROGRESS covers all boundaries, which proves that it was signed after them
     * (R14.6). */
    for (uint32_t i = 0; i < receipt->slot_count && status == 0; i++) {
        uint8_t before[CRYPTO_DIGEST_SIZE];
        memcpy(before, request.challenge, sizeof before);
        const struct crypto_bytes parts[] = {{before, sizeof before},
                                             {receipt->slots[i].boundary, ERASURE_STATEMENT_SIZE}};
        status = crypto->digest(parts, 2, request.challenge);
    }
    if (status != 0)
        return status;

    request.kind = ERASURE_PROGRESS;
    erasure_request_encode(&request, receipt->progress_request);
    return erasure_subject(crypto, receipt->progress_request, ERASURE_REQUEST_SIZE,
                           receipt->progress_subject);
}

/* --- Queries ---------------------------------------------------------------------------------- */

struct receipt_slot *receipt_slots(const struct receipt *receipt, uint32_t node)
{
    return receipt->slots + count_shards(&receipt->map, node);
}

bool receipt_concerns(const struct receipt_claim *claim, const struct map_node *node)
{
    return kho_id_is_zero(&claim->node) || kho_id_equal(&claim->node, &node->incarnation);
}

bool receipt_part_has_key(const struct receipt_claim *claim, const void *key, size_t key_len)
{
    uint16_t bits = key_part_bits(claim->scheme.collection, key, key_len, claim->scheme.seed);
    return (bits & (claim->parts - 1u)) == claim->part;
}

struct key_scheme receipt_scheme(const struct receipt_claim *claim, unsigned copy)
{
    struct key_scheme scheme = claim->scheme;
    KHO_ASSERT(copy <= claim->copy_count);
    if (copy > 0) {
        scheme.collection = kho_load32(claim->copies + (size_t)(copy - 1) * RECEIPT_COPY);
        scheme.separator = kho_load16(claim->copies + (size_t)(copy - 1) * RECEIPT_COPY + 4);
    }
    return scheme;
}
