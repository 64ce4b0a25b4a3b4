/* map_security.h: the last section of a secured cluster's map, which says who may do what.
 *
 * Header (16 bytes)
 *   off len field
 *     0   1 level        KHO_SECURITY_ENFORCED
 *     1   1 reserved
 *     2   2 grant_count
 *     4   2 limit_count
 *     6   2 revocation_count
 *     8   2 chain_len    1 to CRYPTO_CHAIN_MAX
 *    10   2 signature_len  1 to CRYPTO_SIGNATURE_MAX
 *    12   2 auditor_count  at most KHO_AUDITORS_MAX
 *    14   2 lost_count
 *
 * Grants (grant_count entries of 96 bytes)
 *     0  32 service      the name in a service's certificate, NUL-padded
 *    32  48 purpose      printable ASCII without spaces, NUL-padded, not empty
 *    80   4 collection   the id of a collection of the map
 *    84   4 rights       KHO_RIGHT_*, at least one. An unknown bit is kept, and allows nothing
 *    88   8 until_s      the grant ends at this time, in seconds since 1970
 *
 * Limits (limit_count entries of 48 bytes). Each is a rate per node, or 0 for none.
 *     0  32 service      NUL-padded
 *    32   8 operations   per second
 *    40   8 bytes        per second
 *
 * Revocations (revocation_count entries of 40 bytes)
 *     0  32 fingerprint  of the revoked key (principal.h)
 *    32   8 until_s      when the key's certificate expires; the entry stays a day longer (R10)
 *
 * Auditors (auditor_count entries of 32 bytes), for whom nodes keep their audit logs (R13)
 *     0  32 name         the name in an auditor's certificate, NUL-padded
 *
 * Lost data directories (lost_count entries of 56 bytes). Each has left the cluster without being
 * erased, so no erasure receipt is complete until an admin declares it destroyed (R14).
 *     0  16 incarnation
 *    16  32 node         the name that it had, NUL-padded
 *    48   8 since_s      when it left the map
 *
 * The signer's certificate chain (crypto.h) and the signature end the map. map_signature.h says
 * what is signed, and which signed maps are accepted. */
#ifndef KHO_INTERNAL_PROTO_MAP_SECURITY_H
#define KHO_INTERNAL_PROTO_MAP_SECURITY_H

#include <internal/base/sha256.h>
#include <internal/proto/crypto.h>
#include <kho/error.h>

#define MAP_SECURITY_HEADER 16u
#define MAP_GRANT           96u
#define MAP_LIMIT           48u
#define MAP_REVOCATION      40u
#define MAP_AUDITOR         32u
#define MAP_LOST            56u
/* The number of leading bytes that identify an encoded grant, and an encoded limit. */
#define MAP_GRANT_KEY 84u
#define MAP_LIMIT_KEY 32u
/* The summary of the grants and limits is { grant_count 2, limit_count 2, their SHA-256 32 }. */
#define MAP_RULES_SUMMARY 36u

/* A view of the section, which borrows the map's bytes. It is zeroed if the map is not signed. */
struct map_security {
    uint8_t level; /* enum kho_security */
    uint16_t grant_count, limit_count, revocation_count, auditor_count, lost_count;
    uint16_t chain_len, signature_len;
    const uint8_t *grants, *limits, *revocations, *auditors, *lost, *chain; /* still encoded */
    /* NULL, or the summary of the grants and limits that a receipt has removed from its map. */
    const uint8_t *removed_rules;
    /* The rights that the encoded grants may name, but do not give (base/feature.h). */
    uint32_t dormant_rights;
};

static inline void map_get_text(char *to, const uint8_t *from, size_t len)
{
    memcpy(to, from, len);
    to[len] = '\0';
}
/* Copies at most `size` bytes of a string into a field that the caller has zeroed. */
static inline void map_put_text(uint8_t *to, const char *text, size_t size)
{
    size_t len = strlen(text);
    memcpy(to, text, len < size ? len : size);
}
static inline bool map_padded_text_valid(const uint8_t *p, size_t len)
{
    size_t n = 0;
    while (n < len && p[n] != 0)
        if (p[n] < 0x21 || p[n++] > 0x7E)
            return false;
    for (; n < len; n++)
        if (p[n] != 0)
            return false;
    return true;
}

/* Decodes a grant without its dormant rights, so it may have none left. */
static inline void map_grant(const struct map_security *s, uint32_t index, struct kho_grant *ret)
{
    KHO_ASSERT(index < s->grant_count);
    const uint8_t *p = s->grants + (size_t)index * MAP_GRANT;
    map_get_text(ret->service, p, KHO_PRINCIPAL_NAME_MAX);
    map_get_text(ret->purpose, p + 32, KHO_PURPOSE_MAX);
    ret->collection = kho_load32(p + 80);
    ret->rights = kho_load32(p + 84) & ~s->dormant_rights;
    ret->until_s = kho_load64(p + 88);
}
static inline void map_grant_encode(const struct kho_grant *grant, uint8_t to[MAP_GRANT])
{
    memset(to, 0, MAP_GRANT);
    map_put_text(to, grant->service, KHO_PRINCIPAL_NAME_MAX);
    map_put_text(to + 32, grant->purpose, KHO_PURPOSE_MAX);
    kho_store32(to + 80, grant->collection);
    kho_store32(to + 84, grant->rights);
    kho_store64(to + 88, grant->until_s);
}
static inline void map_limit(const struct map_security *s, uint32_t index, struct kho_limit *ret)
{
    KHO_ASSERT(index < s->limit_count);
    const uint8_t *p = s->limits + (size_t)index * MAP_LIMIT;
    map_get_text(ret->service, p, KHO_PRINCIPAL_NAME_MAX);
    ret->operations = kho_load64(p + 32);
    ret->bytes = kho_load64(p + 40);
}
static inline void map_limit_encode(const struct kho_limit *limit, uint8_t to[MAP_LIMIT])
{
    memset(to, 0, MAP_LIMIT);
    map_put_text(to, limit->service, KHO_PRINCIPAL_NAME_MAX);
    kho_store64(to + 32, limit->operations);
    kho_store64(to + 40, limit->bytes);
}
static inline void map_revocation(const struct map_security *s, uint32_t index,
                                  struct kho_revocation *ret)
{
    KHO_ASSERT(index < s->revocation_count);
    const uint8_t *p = s->revocations + (size_t)index * MAP_REVOCATION;
    memcpy(ret->fingerprint, p, KHO_FINGERPRINT_SIZE);
    ret->until_s = kho_load64(p + 32);
}
static inline void map_revocation_encode(const struct kho_revocation *revocation,
                                         uint8_t to[MAP_REVOCATION])
{
    memcpy(to, revocation->fingerprint, KHO_FINGERPRINT_SIZE);
    kho_store64(to + 32, revocation->until_s);
}
/* Returns the index of the revocation of a key, or -1. */
static inline int map_revocation_find(const struct map_security *s, const uint8_t *fingerprint)
{
    for (uint32_t i = 0; i < s->revocation_count; i++)
        if (memcmp(s->revocations + (size_t)i * MAP_REVOCATION, fingerprint,
                   KHO_FINGERPRINT_SIZE) == 0)
            return (int)i;
    return -1;
}

static inline void map_auditor(const struct map_security *s, uint32_t index,
                               char ret_name[KHO_PRINCIPAL_NAME_MAX + 1])
{
    KHO_ASSERT(index < s->auditor_count);
    map_get_text(ret_name, s->auditors + (size_t)index * MAP_AUDITOR, KHO_PRINCIPAL_NAME_MAX);
}
static inline void map_lost_directory(const struct map_security *s, uint32_t index,
                                      struct kho_lost_directory *ret)
{
    KHO_ASSERT(index < s->lost_count);
    const uint8_t *p = s->lost + (size_t)index * MAP_LOST;
    memcpy(ret->incarnation, p, 16);
    map_get_text(ret->node, p + 16, KHO_PRINCIPAL_NAME_MAX);
    ret->since_s = kho_load64(p + 48);
}
static inline void map_lost_directory_encode(const struct kho_lost_directory *lost,
                                             uint8_t to[MAP_LOST])
{
    memset(to, 0, MAP_LOST);
    memcpy(to, lost->incarnation, 16);
    map_put_text(to + 16, lost->node, KHO_PRINCIPAL_NAME_MAX);
    kho_store64(to + 48, lost->since_s);
}

/* Returns the size of the encoded section, which is 0 if the map is not signed. */
static inline size_t map_security_size(const struct map_security *s)
{
    if (s->level == KHO_SECURITY_OFF)
        return 0;
    return MAP_SECURITY_HEADER + (size_t)s->grant_count * MAP_GRANT +
           (size_t)s->limit_count * MAP_LIMIT + (size_t)s->revocation_count * MAP_REVOCATION +
           (size_t)s->auditor_count * MAP_AUDITOR + (size_t)s->lost_count * MAP_LOST +
           s->chain_len + s->signature_len;
}

/* Writes the summary of a decoded section's grants and limits, which an admin signs. */
static inline void map_rules_summarise(const struct map_security *s, uint8_t to[MAP_RULES_SUMMARY])
{
    if (s->removed_rules != NULL) {
        memcpy(to, s->removed_rules, MAP_RULES_SUMMARY);
        return;
    }
    kho_store16(to, s->grant_count);
    kho_store16(to + 2, s->limit_count);
    kho_sha256(s->grants, (size_t)s->grant_count * MAP_GRANT + (size_t)s->limit_count * MAP_LIMIT,
               to + 4);
}

static inline bool map_name_valid(const uint8_t field[KHO_PRINCIPAL_NAME_MAX])
{
    return field[0] != 0 && map_padded_text_valid(field, KHO_PRINCIPAL_NAME_MAX);
}
static inline bool map_security_entries_valid(const struct map_security *s)
{
    for (uint32_t i = 0; i < s->grant_count; i++) {
        const uint8_t *p = s->grants + (size_t)i * MAP_GRANT;
        if (!map_name_valid(p) || p[32] == 0 || !map_padded_text_valid(p + 32, KHO_PURPOSE_MAX) ||
            kho_load32(p + 84) == 0)
            return false;
    }
    for (uint32_t i = 0; i < s->limit_count; i++)
        if (!map_name_valid(s->limits + (size_t)i * MAP_LIMIT))
            return false;
    for (uint32_t i = 0; i < s->auditor_count; i++)
        if (!map_name_valid(s->auditors + (size_t)i * MAP_AUDITOR))
            return false;
    for (uint32_t i = 0; i < s->lost_count; i++)
        if (!map_name_valid(s->lost + (size_t)i * MAP_LOST + 16))
            return false;
    return s->auditor_count <= KHO_AUDITORS_MAX;
}

/* Validates a section of exactly `len` bytes, but not its signature. Returns 0, KHO_EMALFORMED (a
 * wrong length) or KHO_EMAP. */
static inline int map_security_decode(const uint8_t *bytes, size_t len, struct map_security *ret)
{
    if (len < MAP_SECURITY_HEADER)
        return KHO_EMALFORMED;

    struct map_security s = {.level = bytes[0],
                             .grant_count = kho_load16(bytes + 2),
                             .limit_count = kho_load16(bytes + 4),
                             .revocation_count = kho_load16(bytes + 6),
                             .chain_len = kho_load16(bytes + 8),
                             .signature_len = kho_load16(bytes + 10),
                             .auditor_count = kho_load16(bytes + 12),
                             .lost_count = kho_load16(bytes + 14)};
    if (s.level != KHO_SECURITY_ENFORCED || s.chain_len < 1 || s.chain_len > CRYPTO_CHAIN_MAX ||
        s.signature_len < 1 || s.signature_len > CRYPTO_SIGNATURE_MAX)
        return KHO_EMAP;
    if (map_security_size(&s) != len)
        return KHO_EMALFORMED;

    s.grants = bytes + MAP_SECURITY_HEADER;
    s.limits = s.grants + (size_t)s.grant_count * MAP_GRANT;
    s.revocations = s.limits + (size_t)s.limit_count * MAP_LIMIT;
    s.auditors = s.revocations + (size_t)s.revocation_count * MAP_REVOCATION;
    s.lost = s.auditors + (size_t)s.auditor_count * MAP_AUDITOR;
    s.chain = s.lost + (size_t)s.lost_count * MAP_LOST;
    if (!map_security_entries_valid(&s))
        return KHO_EMAP;
    *ret = s;
    return 0;
}

static inline uint8_t *map_put_bytes(uint8_t *to, const uint8_t *from, size_t len)
{
    if (len > 0)
        memcpy(to, from, len);
    return to + len;
}
/* Writes the section into map_security_size() bytes that the caller has zeroed. The signature stays
 * zero until the map is signed. */
static inline void map_security_encode(const struct map_security *s, uint8_t *to)
{
    to[0] = s->level;
    kho_store16(to + 2, s->grant_count);
    kho_store16(to + 4, s->limit_count);
    kho_store16(to + 6, s->revocation_count);
    kho_store16(to + 8, s->chain_len);
    kho_store16(to + 10, s->signature_len);
    kho_store16(to + 12, s->auditor_count);
    kho_store16(to + 14, s->lost_count);

    to = map_put_bytes(to + MAP_SECURITY_HEADER, s->grants, (size_t)s->grant_count * MAP_GRANT);
    to = map_put_bytes(to, s->limits, (size_t)s->limit_count * MAP_LIMIT);
    to = map_put_bytes(to, s->revocations, (size_t)s->revocation_count * MAP_REVOCATION);
    to = map_put_bytes(to, s->auditors, (size_t)s->auditor_count * MAP_AUDITOR);
    to = map_put_bytes(to, s->lost, (size_t)s->lost_count * MAP_LOST);
    map_put_bytes(to, s->chain, s->chain_len);
}

#endif
