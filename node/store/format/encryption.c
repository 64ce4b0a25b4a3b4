/* encryption.c: builds the nonce of a unit and calls the cipher. encryption.h describes the format.
 * The bodies of blocks and footers are encrypted here, and headers are only authenticated. */
#include "node/store/format/encryption.h"

#include <internal/base/mutation.h>

static struct cipher_text text_of(const struct encryption *encryption,
                                  const struct encrypted_unit *unit, uint64_t nonce_prefix)
{
    struct cipher_text text = {.key = &encryption->key,
                               .associated = unit->header,
                               .from = unit->body,
                               .to = unit->body,
                               .len = unit->body_len};
    if (KHO_MUTATION(header_unauthenticated))
        text.associated.len = 0;
    kho_store64(text.nonce, nonce_prefix);
    kho_store32(text.nonce + 8, (uint32_t)unit->offset);
    return text;
}

void unit_encrypt(const struct encryption *encryption, const struct encrypted_unit *unit,
                  uint8_t *ret_authenticator)
{
    KHO_ASSERT(unit->offset <= UINT32_MAX);
    uint64_t nonce_prefix = KHO_MUTATION(nonce_repeats) ? 0 : encryption->nonce_prefix;
    const struct cipher_text text = text_of(encryption, unit, nonce_prefix);
    kho_store64(ret_authenticator, nonce_prefix);
    encryption->cipher->encrypt(encryption->cipher, &text, ret_authenticator + 8);
}

bool unit_decrypt(const struct encryption *encryption, const struct encrypted_unit *unit,
                  const uint8_t *authenticator)
{
    const struct cipher_text text = text_of(encryption, unit, kho_load64(authenticator));
    return encryption->cipher->decrypt(encryption->cipher, &text, authenticator + 8) == 0 ||
           KHO_MUTATION(tag_ignored);
}
