/* audit.h: the blocks of the audit log (R13), as a shard signs them and as an auditor keeps them.
 *
 * Each shard has one chain of blocks. A block contains the hash of its predecessor, is signed with
 * the node key, and can be decoded without any other block. It contains no key and no value.
 *
 * Block (at most AUDIT_BLOCK_MAX bytes)
 *   off len field
 *     0   4 magic "khoA"
 *     4   2 format       3
 *     6   2 flags        AUDIT_BLOCK_*
 *     8   4 length       of the whole block
 *    12   4 shard
 *    16  16 cluster
 *    32  16 incarnation  the id of the node's data directory
 *    48   8 sequence     1 for the first block, and 1 more for each later one
 *    56   8 time_ms      the node's wall time at the first entry
 *    64   8 epoch        of the shard's map when the block was closed
 *    72  32 previous     the hash of the preceding block; zero in the first
 *   104  32 node_key     the public key, whose id is in the map
 *   136   … entries
 *   -64  64 signature    of the text "kho audit", a zero, and the block's hash
 *
 * The hash of a block is the SHA-256 of all its bytes before the signature.
 *
 * Entry (16 bytes, an actor and a body)
 *     0   1 kind         enum audit_kind
 *     1   1 action       enum audit_action; 0 for a CLIENT entry
 *     2   2 client       the index of its sender among the CLIENT entries of this block, counted
 *                        from 0, or AUDIT_NO_CLIENT
 *     4   4 collection   its id, KHO_ALL for all collections, or 0 for none
 *     8   4 after_ms     signed; the entry's wall time minus the block's
 *    12   2 body_len
 *    14   1 actor_len    the actor is what the client has claimed (wire.h), and may be any bytes
 *    15   1 flags        AUDIT_ENTRY_*
 *
 * A CLIENT entry describes a sender of later entries.
 *     0  32 name         NUL-padded; empty without a certificate
 *    32  32 fingerprint  of the certificate (principal.h)
 *    64   8 purpose_id   the hash of the purpose that the client has stated, or 0
 *    72  48 purpose      the stated purpose, NUL-padded; empty unless a grant of the client has it
 *   120   1 role         enum kho_role
 *   121   3 reserved
 *
 * A KEYS entry has one or more keys of 20 bytes. If its action stores records, each key is followed
 * by the version { counter 8, writer 4 }.
 *     0   2 partition
 *     2   1 outcome      enum audit_outcome
 *     3   9 fingerprint  low 1, high 8 (key.h)
 *    12   4 group        audit_group_tag(), or 0 if the request did not contain the key itself, or
 *                        if the collection has no separator
 *    16   4 call         the id that the client has claimed for its call, or 0
 *
 * A RANGE entry covers the keys from one (partition, fingerprint) up to another, both inclusive. It
 * may cover more than the response contained, but never less.
 *     0  20 first        a key as above. Its outcome and its call are those of the request. Its
 *                        group is not 0 if only that group's keys were listed
 *    20  20 last         its outcome, its group and its call are 0
 *
 * The body of an EVENT entry is a sentence in printable ASCII. */
#ifndef KHO_INTERNAL_PROTO_AUDIT_H
#define KHO_INTERNAL_PROTO_AUDIT_H

#include <internal/proto/crypto.h>
#include <internal/proto/key.h>
#include <internal/proto/version.h>
#include <kho/error.h>

#define AUDIT_MAGIC     0x416F686Bu /* "khoA" */
#define AUDIT_NO_CLIENT 0xFFFFu
/* The start of an ADMIN event's text if any client has asked for the digests of partitions. */
#define AUDIT_COUNT_PREFIX "counted "
/* A crash loses at most the audit entries of this many milliseconds (R13). */
#define AUDIT_WINDOW_MS 100u

enum {
    AUDIT_FORMAT = 3,
    AUDIT_HEADER = 136,
    AUDIT_BLOCK_MIN = AUDIT_HEADER + CRYPTO_NODE_SIGNATURE_SIZE,
    AUDIT_BLOCK_MAX = 192 << 10, /* small enough for a block to fit into a frame */
    AUDIT_ENTRY_HEADER = 16,
    AUDIT_CLIENT_SIZE = 124,
    AUDIT_KEY_SIZE = 20,
    AUDIT_VERSION_SIZE = 12,
    AUDIT_RANGE_SIZE = 2 * AUDIT_KEY_SIZE
};

/* The shard did not stop cleanly after the preceding block, so entries may be missing. */
#define AUDIT_BLOCK_GAP  1u
#define AUDIT_BLOCK_STOP 2u /* the last block before a clean stop */

/* The flags of an entry describe the request, whose contents the client has chosen. */
#define AUDIT_ENTRY_NO_KEY 1u /* STAT, READ: it had only the fingerprint, as after a listing */
/* PUT, DELETE: the record's origin is not its ballot, as in a rewrite or a retry (R8). */
#define AUDIT_ENTRY_AGAIN 2u
/* EXPORT: a page of a STREAM. Each page covers the whole range, but has only a part of it. */
#define AUDIT_ENTRY_PAGE 4u
/* STAT, READ, PUT, DELETE, COPY: the key belongs to an upload of an object (key.h). It is
 * logged with the fingerprint of the object's name, so that a search for the name finds it. */
#define AUDIT_ENTRY_CHUNK  4u /* it has some of the object's data */
#define AUDIT_ENTRY_UPLOAD 8u /* it is the upload's marker, or describes a part */

enum audit_kind { AUDIT_CLIENT = 1, AUDIT_KEYS, AUDIT_RANGE, AUDIT_EVENT };

/* X(name, text). The log stores an action's position in this list, so add only at the end. */
#define AUDIT_ACTIONS(X)                                                                           \
    X(PROBE, "probe")     /* KEYS: the version was looked up */                                    \
    X(PREPARE, "prepare") /* KEYS: a promise was requested */                                      \
    X(STAT, "stat")       /* KEYS: the header was read */                                          \
    X(READ, "read")       /* KEYS: the value was read */                                           \
    X(PUT, "put")         /* KEYS, with versions */                                                \
    X(DELETE, "delete")   /* KEYS, with versions */                                                \
    X(COPY, "copy")       /* KEYS, with versions: a repair or a reader's rewrite */                \
    X(ERASE, "erase")     /* KEYS: the keys of a request for an erasure boundary */                \
    X(LIST, "list")       /* RANGE: a listing without values */                                    \
    X(EXPORT, "export")   /* RANGE: records with their values */                                   \
    X(CHANGES, "changes") /* RANGE: versions were listed for a feed */                             \
    X(MAP, "map")         /* EVENT: what a new map changes, and who signed it */                   \
    X(ADMIN, "admin")     /* EVENT: an admin-only request, other than a new map */                 \
    X(DENIED, "denied") /* EVENT: a refused connection or request, or a count of unlogged ones */  \
    X(NOTE, "note")     /* EVENT: a note about the log itself, such as dropped blocks */

enum audit_action {
    AUDIT_ACTION_NONE,
#define AUDIT_ACTION_ENUM(name, text) AUDIT_ACTION_##name,
    AUDIT_ACTIONS(AUDIT_ACTION_ENUM)
#undef AUDIT_ACTION_ENUM
        AUDIT_ACTION_END
};

enum audit_outcome {
    AUDIT_OK = 1, /* the record exists, or the write or the listing was accepted */
    AUDIT_ABSENT, /* the key has no record, or a tombstone */
    AUDIT_DENIED, /* the client lacks the right */
    AUDIT_FAILED, /* refused, but not for lack of a right; or the key's state is unknown */
    AUDIT_OUTCOME_END
};

struct audit_header {
    uint16_t flags;
    uint32_t length, shard;
    struct kho_id cluster, incarnation;
    uint64_t sequence, time_ms, epoch;
    uint8_t previous[CRYPTO_DIGEST_SIZE];
    uint8_t node_key[CRYPTO_NODE_KEY_SIZE];
};

struct audit_entry {
    uint8_t kind, action;
    uint16_t client;
    uint32_t collection;
    int32_t after_ms;
    uint16_t body_len;
    uint8_t actor_len, flags;
    const uint8_t *actor, *body; /* borrowed from the block */
};

struct audit_client {
    uint8_t role;
    char name[KHO_PRINCIPAL_NAME_MAX + 1];
    uint8_t fingerprint[KHO_FINGERPRINT_SIZE];
    uint64_t purpose_id;
    char purpose[KHO_PURPOSE_MAX + 1];
};

struct audit_key {
    uint16_t partition;
    uint8_t outcome;
    struct key_fingerprint fingerprint;
    uint32_t group, call;
};

/* Returns a 32-bit tag that identifies a key's group (key.h), or 0 if the collection has no
 * separator. The partition and the fingerprint are not enough, because many groups share them.
 * `hash` comes from key_locate(). */
static inline uint32_t audit_group_tag(const struct key_scheme *scheme, struct key_hash hash)
{
    if (scheme->separator == KHO_NO_SEPARATOR)
        return 0;
    uint32_t tag = (uint32_t)(hash.low >> KHO_GROUP_TAG_SHIFT);
    return tag != 0 ? tag : 1;
}

/* --- Blocks ----------------------------------------------------------------------------------- */

static inline void audit_header_encode(const struct audit_header *header, uint8_t to[AUDIT_HEADER])
{
    kho_store32(to, AUDIT_MAGIC);
    kho_store16(to + 4, AUDIT_FORMAT);
    kho_store16(to + 6, header->flags);
    kho_store32(to + 8, header->length);
    kho_store32(to + 12, header->shard);
    memcpy(to + 16, header->cluster.bytes, 16);
    memcpy(to + 32, header->incarnation.bytes, 16);
    kho_store64(to + 48, header->sequence);
    kho_store64(to + 56, header->time_ms);
    kho_store64(to + 64, header->epoch);
    memcpy(to + 72, header->previous, CRYPTO_DIGEST_SIZE);
    memcpy(to + 104, header->node_key, CRYPTO_NODE_KEY_SIZE);
}

/* Decodes the header of the block at `from`, where `len` bytes are available. Returns 0,
 * KHO_EVERSION, or KHO_EMALFORMED if those bytes do not start with a whole block. */
static inline int audit_header_decode(const uint8_t *from, size_t len, struct audit_header *ret)
{
    if (len < AUDIT_BLOCK_MIN || kho_load32(from) != AUDIT_MAGIC)
        return KHO_EMALFORMED;
    if (kho_load16(from + 4) != AUDIT_FORMAT)
        return KHO_EVERSION;

    struct audit_header header = {.flags = kho_load16(from + 6),
                                  .length = kho_load32(from + 8),
                                  .shard = kho_load32(from + 12),
                                  .sequence = kho_load64(from + 48),
                                  .time_ms = kho_load64(from + 56),
                                  .epoch = kho_load64(from + 64)};
    if (header.length < AUDIT_BLOCK_MIN || header.length > AUDIT_BLOCK_MAX || header.length > len ||
        header.sequence == 0 || header.sequence > INT64_MAX)
        return KHO_EMALFORMED;

    memcpy(header.cluster.bytes, from + 16, 16);
    memcpy(header.incarnation.bytes, from + 32, 16);
    memcpy(header.previous, from + 72, CRYPTO_DIGEST_SIZE);
    memcpy(header.node_key, from + 104, CRYPTO_NODE_KEY_SIZE);
    *ret = header;
    return 0;
}

/* The bytes that the node key signs. */
struct audit_statement {
    uint8_t label[10];
    uint8_t hash[CRYPTO_DIGEST_SIZE];
};

/* Hashes a block of `length` bytes, whose signature may still be missing. Returns 0 or -ENOMEM. */
static inline int audit_block_hash(const struct crypto *crypto, const uint8_t *block,
                                   uint32_t length, struct audit_statement *ret_statement)
{
    const struct crypto_bytes signed_part = {block, length - CRYPTO_NODE_SIGNATURE_SIZE};
    memcpy(ret_statement->label, "kho audit", sizeof ret_statement->label);
    return crypto->digest(&signed_part, 1, ret_statement->hash);
}

/* Signs a block in place, and writes the block's hash to `ret_hash`. Returns 0 or -ENOMEM. */
static inline int audit_block_sign(const struct crypto *crypto, uint8_t *block, uint32_t length,
                                   uint8_t ret_hash[CRYPTO_DIGEST_SIZE])
{
    struct audit_statement statement;
    const struct crypto_bytes message = {(const uint8_t *)&statement, sizeof statement};
    int status = audit_block_hash(crypto, block, length, &statement);
    if (status == 0)
        status = crypto->node_sign(crypto, message, block + length - CRYPTO_NODE_SIGNATURE_SIZE);
    if (status == 0)
        memcpy(ret_hash, statement.hash, CRYPTO_DIGEST_SIZE);
    return status;
}

/* Verifies a block's signature with header->node_key, and writes the block's hash to `ret_hash`.
 * The caller must check which node owns that key. Returns 0, -ENOMEM or KHO_ESIGNATURE. */
static inline int audit_block_verify(const struct crypto *crypto, const uint8_t *block,
                                     const struct audit_header *header,
                                     uint8_t ret_hash[CRYPTO_DIGEST_SIZE])
{
    struct audit_statement statement;
    const struct crypto_bytes message = {(const uint8_t *)&statement, sizeof statement};
    int status = audit_block_hash(crypto, block, header->length, &statement);
    if (status == 0)
        status = crypto->node_verify(header->node_key, message,
                                     block + header->length - CRYPTO_NODE_SIGNATURE_SIZE);
    if (status == 0)
        memcpy(ret_hash, statement.hash, CRYPTO_DIGEST_SIZE);
    return status;
}

/* --- Entries ---------------------------------------------------------------------------------- */

/* Returns the size of each key in a KEYS entry with this action, including any version. */
static inline uint32_t audit_key_stride(uint8_t action)
{
    bool stores = action >= AUDIT_ACTION_PUT && action <= AUDIT_ACTION_COPY;
    return AUDIT_KEY_SIZE + (stores ? AUDIT_VERSION_SIZE : 0);
}

/* Writes the entry's header, but neither its actor nor its body. */
static inline void audit_entry_encode(const struct audit_entry *entry,
                                      uint8_t to[AUDIT_ENTRY_HEADER])
{
    to[0] = entry->kind;
    to[1] = entry->action;
    kho_store16(to + 2, entry->client);
    kho_store32(to + 4, entry->collection);
    kho_store32(to + 8, (uint32_t)entry->after_ms);
    kho_store16(to + 12, entry->body_len);
    to[14] = entry->actor_len;
    to[15] = entry->flags;
}

static inline bool audit_entry_valid(const struct audit_entry *entry)
{
    if (entry->kind == AUDIT_CLIENT)
        return entry->body_len == AUDIT_CLIENT_SIZE;
    if (entry->action == AUDIT_ACTION_NONE || entry->action >= AUDIT_ACTION_END)
        return false;
    if (entry->kind == AUDIT_KEYS)
        return entry->body_len > 0 && entry->body_len % audit_key_stride(entry->action) == 0;
    return entry->kind == AUDIT_RANGE ? entry->body_len == AUDIT_RANGE_SIZE
                                      : entry->kind == AUDIT_EVENT;
}

/* Decodes the entry at *offset and advances *offset; the first entry is at AUDIT_HEADER. Returns 1
 * for an entry, 0 at the end, or KHO_EMALFORMED. The block is untrusted, so the caller must check
 * the index ret->client before using it, and must escape all text. */
static inline int audit_entry_next(const uint8_t *block, const struct audit_header *header,
                                   uint32_t *offset, struct audit_entry *ret)
{
    const uint8_t *from = block + *offset;
    uint32_t left = header->length - CRYPTO_NODE_SIGNATURE_SIZE - *offset;
    if (left < AUDIT_ENTRY_HEADER)
        return left == 0 ? 0 : KHO_EMALFORMED;

    struct audit_entry entry = {.kind = from[0],
                                .action = from[1],
                                .client = kho_load16(from + 2),
                                .collection = kho_load32(from + 4),
                                .after_ms = (int32_t)kho_load32(from + 8),
                                .body_len = kho_load16(from + 12),
                                .actor_len = from[14],
                                .flags = from[15],
                                .actor = from + AUDIT_ENTRY_HEADER};
    uint32_t len = (uint32_t)AUDIT_ENTRY_HEADER + entry.actor_len + entry.body_len;
    if (len > left || !audit_entry_valid(&entry))
        return KHO_EMALFORMED;

    entry.body = entry.actor + entry.actor_len;
    *offset += len;
    *ret = entry;
    return 1;
}

static inline void audit_client_encode(const struct audit_client *client,
                                       uint8_t to[AUDIT_CLIENT_SIZE])
{
    memset(to, 0, AUDIT_CLIENT_SIZE);
    memcpy(to, client->name, strlen(client->name));
    memcpy(to + 32, client->fingerprint, KHO_FINGERPRINT_SIZE);
    kho_store64(to + 64, client->purpose_id);
    memcpy(to + 72, client->purpose, strlen(client->purpose));
    to[120] = client->role;
}
static inline void audit_client_decode(const uint8_t from[AUDIT_CLIENT_SIZE],
                                       struct audit_client *ret)
{
    *ret = (struct audit_client){.role = from[120], .purpose_id = kho_load64(from + 64)};
    memcpy(ret->name, from, KHO_PRINCIPAL_NAME_MAX);
    memcpy(ret->fingerprint, from + 32, KHO_FINGERPRINT_SIZE);
    memcpy(ret->purpose, from + 72, KHO_PURPOSE_MAX);
}

static inline void audit_key_encode(const struct audit_key *key, uint8_t to[AUDIT_KEY_SIZE])
{
    kho_store16(to, key->partition);
    to[2] = key->outcome;
    to[3] = key->fingerprint.low;
    kho_store64(to + 4, key->fingerprint.high);
    kho_store32(to + 12, key->group);
    kho_store32(to + 16, key->call);
}
static inline struct audit_key audit_key_decode(const uint8_t from[AUDIT_KEY_SIZE])
{
    return (struct audit_key){.partition = kho_load16(from),
                              .outcome = from[2],
                              .fingerprint = {.low = from[3], .high = kho_load64(from + 4)},
                              .group = kho_load32(from + 12),
                              .call = kho_load32(from + 16)};
}

#endif
