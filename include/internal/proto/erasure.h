/* erasure.h: the request for an erasure, the signed statements that form its receipt, and its
 * entries in the ledger (R14).
 *
 * The body of an ERASE request (48 bytes, and 36 for each of the frame's `count` keys)
 *   off len field
 *     0   1 kind         enum erasure_kind: the statement that is wanted
 *     1   1 now          1 to start the recompaction without waiting for its period; admins only
 *     2   1 repeats      1 if that recompaction removes values that a loss has brought back (R16.6)
 *     3   1 reserved
 *     4   4 collection   of the keys; KHO_ALL if an admin names no key
 *     8   8 time_ms      the time of an erasure of groups, which later writes must exceed (R15.8),
 *                        or 0
 *    16  32 challenge    any bytes, which bind the statement to the rest of a receipt
 *    48   … keys         { partition 4, copy 4, hash_low 8, hash_high 8, counter 8, writer 4 },
 *                        each with the version of its tombstone. `copy` is 0, or the id of another
 *                        collection that has the key. Only a BOUNDARY has keys
 *
 * Every shard gets all keys, and checks those of which it is a replica. During a rebalance, both
 * the old and the new placement count.
 *
 * A boundary covers the collections of the keys, the family of `collection` (family.h), and all
 * dropped collections. If `collection` is KHO_ALL, dropped or one of kho's own, it covers all.
 *
 * The response is a statement, and then a counter of 8 bytes that is above all of the shard's
 * promises (R14.10). The signature does not cover the counter.
 *
 * A statement (224 bytes)
 *     0  11 the text "kho erase" and two zeros
 *    11   1 kind
 *    12   4 shard
 *    16  16 cluster
 *    32  16 incarnation  the id of the node's data directory
 *    48   8 epoch
 *    56   8 map_tag      map_signature_tag() of the shard's map
 *    64   8 generation   rises whenever the shard may have stored an older version of a deleted key
 *                        again, because it has gained a partition or has found damage
 *    72   8 segment      BOUNDARY: no segment with this or a higher id holds an older version of
 *                        the keys, as long as the generation stays the same.
 *                        PROGRESS: for each boundary up to this id that the shard has signed, no
 *                        file below that boundary can hold a collection that it covers
 *    80   8 time_ms      the node's wall time
 *    88   8 due_ms       when the pending recompaction starts or has started; 0 if none is pending
 *    96  32 subject      the SHA-256 of the request's body from its fifth byte on, with `time_ms`
 *                        as 0
 *   128  32 node_key     the public key, whose id is in the map
 *   160  64 signature    of the preceding bytes
 *
 * A ledger is a collection of the kind KHO_COLLECTION_LEDGER. Each of its records is one entry,
 * which says that the values of one key, group or object below a version are erased. The record's
 * key carries the whole entry, and the record has no value and no expiry time. Writing an entry
 * again therefore cannot weaken it, and the union of two ledgers is the union of their keys.
 *
 *   off len field
 *     0  32 subject      the SHA-256 of the text "kho erased", the next field, and the key, the
 *                        group's placement key or the object's name. It is the same in all
 *                        clusters
 *    32   2 separator    the byte that ends the group's placement key, 0x100 for an object with
 *                        its uploads, or 0xFFFF for a single key
 *    34   8 counter      of the version; 1 to KHO_COUNTER_MAX
 *    42   4 writer       of the version
 *
 * The version is compared with a record's origin, because a copy keeps only that (R8). */
#ifndef KHO_INTERNAL_PROTO_ERASURE_H
#define KHO_INTERNAL_PROTO_ERASURE_H

#include <internal/base/name_rows.h>
#include <internal/proto/crypto.h>
#include <internal/proto/key.h>
#include <internal/proto/version.h>
#include <kho/error.h>
#include <stdio.h>
#include <stdlib.h>

/* A shard should recompact its old segments within this time after it signs a BOUNDARY statement.
 */
#define ERASURE_DEADLINE_MS (UINT64_C(72) * 3600 * 1000)

enum {
    ERASURE_REQUEST_SIZE = 48,
    ERASURE_KEY_SIZE = 36,
    ERASURE_KEYS_MAX = 4096,
    ERASURE_SIGNED_SIZE = 160,
    ERASURE_STATEMENT_SIZE = ERASURE_SIGNED_SIZE + CRYPTO_NODE_SIGNATURE_SIZE,
    ERASURE_RESPONSE_SIZE = ERASURE_STATEMENT_SIZE + 8
};

enum erasure_kind { ERASURE_BOUNDARY = 1, ERASURE_PROGRESS = 2 };

struct erasure_request {
    uint8_t kind;
    bool now;
    uint32_t collection;
    uint8_t challenge[CRYPTO_DIGEST_SIZE];
    bool repeats;
    uint64_t time_ms;
};

struct erasure_key {
    uint32_t partition;
    struct key_hash hash;
    struct version tombstone;
    uint32_t copy;
};

struct erasure_statement {
    uint8_t kind;
    uint32_t shard;
    struct kho_id cluster, incarnation;
    uint64_t epoch, map_tag, generation, segment, time_ms, due_ms;
    uint8_t subject[CRYPTO_DIGEST_SIZE];
    uint8_t node_key[CRYPTO_NODE_KEY_SIZE];
};

/* Sets the fields of an encoded request that no signature covers. */
static inline void erasure_request_encode_unsigned(const struct erasure_request *request,
                                                   uint8_t to[ERASURE_REQUEST_SIZE])
{
    to[1] = request->now;
    to[2] = request->repeats;
    kho_store64(to + 8, request->time_ms);
}
static inline void erasure_request_encode(const struct erasure_request *request,
                                          uint8_t to[ERASURE_REQUEST_SIZE])
{
    memset(to, 0, ERASURE_REQUEST_SIZE);
    to[0] = request->kind;
    erasure_request_encode_unsigned(request, to);
    kho_store32(to + 4, request->collection);
    memcpy(to + 16, request->challenge, CRYPTO_DIGEST_SIZE);
}
/* Decodes the start of a body of `len` bytes with `count` keys. Returns 0 or KHO_EMALFORMED. */
static inline int erasure_request_decode(const uint8_t *from, size_t len, uint32_t count,
                                         struct erasure_request *ret)
{
    if (count > ERASURE_KEYS_MAX ||
        len != ERASURE_REQUEST_SIZE + (size_t)count * ERASURE_KEY_SIZE || from[1] > 1 ||
        kho_load16(from + 2) > from[1] ||
        (from[0] != ERASURE_BOUNDARY && (from[0] != ERASURE_PROGRESS || count > 0)))
        return KHO_EMALFORMED;
    *ret = (struct erasure_request){.kind = from[0],
                                    .now = from[1] != 0,
                                    .collection = kho_load32(from + 4),
                                    .repeats = from[2] != 0,
                                    .time_ms = kho_load64(from + 8)};
    memcpy(ret->challenge, from + 16, CRYPTO_DIGEST_SIZE);
    return 0;
}

static inline void erasure_key_encode(const struct erasure_key *key, uint8_t to[ERASURE_KEY_SIZE])
{
    kho_store32(to, key->partition);
    kho_store32(to + 4, key->copy);
    kho_store64(to + 8, key->hash.low);
    kho_store64(to + 16, key->hash.high);
    kho_store64(to + 24, key->tombstone.counter);
    kho_store32(to + 32, key->tombstone.writer);
}
static inline struct erasure_key erasure_key_decode(const uint8_t from[ERASURE_KEY_SIZE])
{
    return (struct erasure_key){
        .partition = kho_load32(from),
        .copy = kho_load32(from + 4),
        .hash = {.low = kho_load64(from + 8), .high = kho_load64(from + 16)},
        .tombstone = {.counter = kho_load64(from + 24), .writer = kho_load32(from + 32)}};
}

/* Computes a statement's `subject` field, the hash of the request `body`. Returns 0 or -ENOMEM. */
static inline int erasure_subject(const struct crypto *crypto, const uint8_t *body, size_t len,
                                  uint8_t ret_subject[CRYPTO_DIGEST_SIZE])
{
    const uint8_t no_time[8] = {0};
    const struct crypto_bytes parts[] = {{body + 4, 4}, {no_time, 8}, {body + 16, len - 16}};
    return crypto->digest(parts, 3, ret_subject);
}

/* Encodes and signs a statement, with the node key of `crypto`. Returns 0 or -ENOMEM. */
static inline int erasure_statement_sign(const struct crypto *crypto,
                                         const struct erasure_statement *statement,
                                         uint8_t to[ERASURE_STATEMENT_SIZE])
{
    memcpy(to, "kho erase\0", 11);
    to[11] = statement->kind;
    kho_store32(to + 12, statement->shard);
    memcpy(to + 16, statement->cluster.bytes, 16);
    memcpy(to + 32, statement->incarnation.bytes, 16);
    kho_store64(to + 48, statement->epoch);
    kho_store64(to + 56, statement->map_tag);
    kho_store64(to + 64, statement->generation);
    kho_store64(to + 72, statement->segment);
    kho_store64(to + 80, statement->time_ms);
    kho_store64(to + 88, statement->due_ms);
    memcpy(to + 96, statement->subject, CRYPTO_DIGEST_SIZE);
    memcpy(to + 128, crypto->node_key, CRYPTO_NODE_KEY_SIZE);

    return crypto->node_sign(crypto, (struct crypto_bytes){to, ERASURE_SIGNED_SIZE},
                             to + ERASURE_SIGNED_SIZE);
}

/* Decodes a statement without checking its signature. Returns 0 or KHO_EMALFORMED. */
static inline int erasure_statement_decode(const uint8_t from[ERASURE_STATEMENT_SIZE],
                                           struct erasure_statement *ret)
{
    if (memcmp(from, "kho erase\0", 11) != 0)
        return KHO_EMALFORMED;
    *ret = (struct erasure_statement){.kind = from[11],
                                      .shard = kho_load32(from + 12),
                                      .epoch = kho_load64(from + 48),
                                      .map_tag = kho_load64(from + 56),
                                      .generation = kho_load64(from + 64),
                                      .segment = kho_load64(from + 72),
                                      .time_ms = kho_load64(from + 80),
                                      .due_ms = kho_load64(from + 88)};
    memcpy(ret->cluster.bytes, from + 16, 16);
    memcpy(ret->incarnation.bytes, from + 32, 16);
    memcpy(ret->subject, from + 96, CRYPTO_DIGEST_SIZE);
    memcpy(ret->node_key, from + 128, CRYPTO_NODE_KEY_SIZE);
    return 0;
}

/* Decodes a statement, and verifies its signature with the node_key that it contains. The caller
 * must check which node owns that key. Returns 0, -ENOMEM, KHO_EMALFORMED or KHO_ESIGNATURE. */
static inline int erasure_statement_verify(const struct crypto *crypto,
                                           const uint8_t from[ERASURE_STATEMENT_SIZE],
                                           struct erasure_statement *ret)
{
    int status = crypto->node_verify(from + 128, (struct crypto_bytes){from, ERASURE_SIGNED_SIZE},
                                     from + ERASURE_SIGNED_SIZE);
    return status != 0 ? status : erasure_statement_decode(from, ret);
}

/* --- The ledger ------------------------------------------------------------------------------- */

/* A ledger is named after the id of its data set, or the next number that gives a free name. */
#define LEDGER_NAME_FORMAT "kho.erased.%016llx"
#define LEDGER_ENTRY_SIZE  46u
#define LEDGER_OBJECT      0x100u /* the separator in the entry of an object */
/* How far an entry's version may be ahead of the clocks. A tombstone's ballot can lead them by 30 s
 * (R11.7), and by 10 s more after a restart (R8.3). */
#define LEDGER_AHEAD_MS 45000u

/* Writes the name that a copy's own ledger gets when that copy gives up its name (R14.13). It has
 * name_hash() of that. `id` makes it unique. A stored map may name any ledger in this way. */
static inline const char *ledger_orphan_name(uint32_t id, const char *collection,
                                             char ret_name[KHO_NAME_MAX + 1])
{
    snprintf(ret_name, KHO_NAME_MAX + 1, LEDGER_NAME_FORMAT ".%u",
             (unsigned long long)name_hash(collection), id);
    return ret_name;
}

/* Returns the hash in a name of ledger_orphan_name(), or 0 for any other name. */
static inline uint64_t ledger_orphan_hash(const char *name)
{
    const size_t start = strlen("kho.erased.");
    char *end = NULL;
    const uint64_t hash =
        strncmp(name, "kho.erased.", start) == 0 ? strtoull(name + start, &end, 16) : 0;
    return hash != 0 && end == name + start + 16 && *end == '.' ? hash : 0;
}

struct ledger_entry {
    uint8_t subject[SHA256_DIGEST_LENGTH];
    uint16_t separator;
    struct version version;
};

/* Returns the entry that erases the key, its group or its object, as `separator` selects. */
static inline struct ledger_entry ledger_entry_of(uint16_t separator, const void *key,
                                                  size_t key_len, struct version version)
{
    struct ledger_entry entry = {.separator = separator, .version = version};
    uint8_t bytes[12 + KHO_KEY_MAX];
    size_t len = separator == LEDGER_OBJECT ? object_key_name_len(key, key_len)
                                            : key_placement_len(separator, key, key_len);
    KHO_ASSERT(len <= KHO_KEY_MAX);
    memcpy(bytes, "kho erased", 10);
    kho_store16(bytes + 10, separator);
    memcpy(bytes + 12, key, len);
    kho_sha256(bytes, 12 + len, entry.subject);
    return entry;
}

static inline void ledger_entry_encode(const struct ledger_entry *entry,
                                       uint8_t to[LEDGER_ENTRY_SIZE])
{
    memcpy(to, entry->subject, sizeof entry->subject);
    kho_store16(to + 32, entry->separator);
    kho_store64(to + 34, entry->version.counter);
    kho_store32(to + 42, entry->version.writer);
}

/* Decodes the key of a ledger's record. Returns false if it is not an entry. */
static inline bool ledger_entry_decode(const uint8_t *from, size_t len, struct ledger_entry *ret)
{
    if (len != LEDGER_ENTRY_SIZE)
        return false;
    memcpy(ret->subject, from, sizeof ret->subject);
    ret->separator = kho_load16(from + 32);
    ret->version = (struct version){kho_load64(from + 34), kho_load32(from + 42)};
    return (ret->separator <= LEDGER_OBJECT || ret->separator == KHO_NO_SEPARATOR) &&
           ret->version.counter >= 1 && ret->version.counter <= KHO_COUNTER_MAX;
}

#endif
