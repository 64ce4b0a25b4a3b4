/* forged_map.h: builds maps that differ from a genuine one in their signer, time or revocations. */
#ifndef KHO_TESTS_SCENARIO_MAP_FORGED_MAP_H
#define KHO_TESTS_SCENARIO_MAP_FORGED_MAP_H

#include <internal/proto/map_signature.h>

#include "tests/scenario/lib/story.h"

static inline struct kho_revocation revocation_of(const struct fake_crypto *fake)
{
    struct kho_revocation revocation = {.until_s = fake->crypto.self.not_after_s};
    memcpy(revocation.fingerprint, fake->crypto.self.fingerprint, KHO_FINGERPRINT_SIZE);
    return revocation;
}

/* How a forged map differs from the one that it is made from. */
struct forgery {
    const struct fake_crypto *signer; /* NULL for an unsigned map */
    int epochs;
    int64_t later_ms;
    bool drops_revocations, altered;
    const struct fake_crypto *revokes; /* becomes the only revocation */
};

/* The result is valid until the next call. */
static inline const struct map *forge(const struct map *base, struct forgery how)
{
    static uint8_t bytes[KHO_MAP_SIZE_MAX];
    static struct map map;
    uint8_t entry[MAP_REVOCATION];
    struct map_parts parts = {.security = base->security};
    struct map_security *section = &parts.security;
    size_t offset = base->length - map_security_size(section);
    uint16_t flags = kho_load16(base->bytes + 70) & ~KHO_MAP_FLAG_SIGNED;
    memset(bytes, 0, sizeof bytes);
    memcpy(bytes, base->bytes, offset);
    section->level = KHO_SECURITY_ENFORCED;
    if (how.drops_revocations)
        section->revocation_count = 0;
    if (how.revokes != NULL) {
        struct kho_revocation revocation = revocation_of(how.revokes);
        map_revocation_encode(&revocation, entry);
        section->revocations = entry;
        section->revocation_count = 1;
    }
    if (how.signer != NULL) {
        flags |= KHO_MAP_FLAG_SIGNED;
        map_parts_set_signer(&parts, &how.signer->crypto);
        map_security_encode(section, bytes + offset);
    }
    size_t length = offset + (how.signer != NULL ? map_security_size(section) : 0);
    kho_store64(bytes + 24, base->epoch + (uint64_t)how.epochs);
    kho_store16(bytes + 70, flags);
    kho_store32(bytes + 76, (uint32_t)length);
    kho_store64(bytes + 80, base->changed_ms + (uint64_t)how.later_ms);
    if (how.signer != NULL)
        assert_int_equal(map_sign(&how.signer->crypto, bytes, length), 0);
    bytes[108] ^= how.altered;
    memcpy(bytes + 32, map_hash(bytes, length).bytes, 16);
    assert_int_equal(map_decode(bytes, length, &map), 0);
    return &map;
}

#endif
