/* ledger.h: the entries of an erasure ledger (R14).
 *
 * A ledger is a collection of the kind KHO_COLLECTION_LEDGER. Each of its records is one entry,
 * which says that the values of one key or group below a version are erased. The record's key
 * carries the whole entry, and the record has no value and no expiry time. Writing an entry again
 * therefore cannot weaken it, and the union of two ledgers is the union of their keys.
 *
 *   off len field
 *     0  32 subject      the SHA-256 of the text "kho erased", the next field, and the key or the
 *                        group's placement key. It is the same in every cluster
 *    32   2 separator    the byte that ends the group's placement key, or 0xFFFF for a single key
 *    34   8 counter      of the version; 1 to KHO_COUNTER_MAX
 *    42   4 writer       of the version
 *
 * The version is compared with a record's origin, because a copy keeps only that (R8). */
#ifndef KHO_INTERNAL_PROTO_LEDGER_H
#define KHO_INTERNAL_PROTO_LEDGER_H

#include <internal/proto/key.h>
#include <internal/proto/version.h>

/* A ledger is named after the id of its data set, or the next number that gives a free name. */
#define LEDGER_NAME_FORMAT "kho.erased.%016llx"
#define LEDGER_ENTRY_SIZE  46u
/* How far an entry's version may be ahead of the clocks. A tombstone's ballot can lead them by 30 s
 * (R11.7), and by 10 s more after a restart (R8.3). */
#define LEDGER_AHEAD_MS 45000u

struct ledger_entry {
    uint8_t subject[SHA256_DIGEST_LENGTH];
    uint16_t separator;
    struct version version;
};

/* Returns the entry that erases the key, or its group unless `separator` is KHO_NO_SEPARATOR. */
static inline struct ledger_entry ledger_entry_of(uint16_t separator, const void *key,
                                                  size_t key_len, struct version version)
{
    struct ledger_entry entry = {.separator = separator, .version = version};
    uint8_t bytes[12 + KHO_KEY_MAX] = "kho erased";
    size_t len = key_placement_len(separator, key, key_len);
    KHO_ASSERT(len <= KHO_KEY_MAX);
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
    return (ret->separator <= UINT8_MAX || ret->separator == KHO_NO_SEPARATOR) &&
           ret->version.counter >= 1 && ret->version.counter <= KHO_COUNTER_MAX;
}

#endif
