/* encryption.h: encrypts and authenticates the blocks, commit headers and footers of a segment.
 *
 * An encrypted segment has its own random data key, which the manifest holds. Only the manifest
 * says whether a segment is encrypted, so nobody can turn that off by changing the segment. Every
 * header in such a segment has its field `encrypted` set.
 *
 * A body is encrypted with AES-256-GCM. Its header stays readable, and is the associated data. A
 * commit's header is authenticated in the same way, with an empty body. Hashes, checksums and the
 * count of zero sectors cover the encrypted bytes. They therefore reveal nothing, and tell a torn
 * write from corruption as they do without encryption (R3). If they match but a tag does not,
 * somebody has changed the file, and that is corruption.
 *
 * An authenticator (24 bytes)
 *    off len field
 *      0   8 nonce_prefix random; drawn each time the shard starts
 *      8  16 tag
 *
 * The nonce is the prefix, followed by the header's offset in the segment (4 bytes). Between two
 * starts, the log writes each offset once. After a crash it may write an offset again whose first
 * write left no trace in the file, but did reach the device. The prefix then differs.
 *
 * A split block (block.h) has two units. The nonce of its key part has the header's offset plus 1,
 * which no other unit has, because headers lie at multiples of 64. */
#ifndef KHO_NODE_STORE_FORMAT_ENCRYPTION_H
#define KHO_NODE_STORE_FORMAT_ENCRYPTION_H

#include <internal/proto/cipher.h>

enum { NONCE_PREFIX = 8, AUTHENTICATOR = NONCE_PREFIX + CIPHER_TAG_SIZE };

/* How one segment is encrypted. */
struct encryption {
    struct cipher *cipher; /* NULL if the segment is not encrypted; the rest is then unused */
    struct cipher_key key;
    uint64_t nonce_prefix; /* the first 8 bytes of each nonce; used only for writing */
};

/* The bytes that one authentication tag covers: a block or a part of one, a commit's header or a
 * footer. */
struct encrypted_unit {
    uint64_t offset;            /* the last 4 bytes of its nonce */
    struct crypto_bytes header; /* the part of its header that the tag covers */
    uint8_t *body;
    size_t body_len;
};

/* Encrypts the body in place, and writes AUTHENTICATOR bytes. */
void unit_encrypt(const struct encryption *encryption, const struct encrypted_unit *unit,
                  uint8_t *ret_authenticator);
/* Decrypts the body in place. Returns false if the tag does not match; the body is then
 * destroyed. */
bool unit_decrypt(const struct encryption *encryption, const struct encrypted_unit *unit,
                  const uint8_t *authenticator);

#endif
