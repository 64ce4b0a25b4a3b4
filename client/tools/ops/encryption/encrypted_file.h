/* encrypted_file.h: writes and reads an encrypted backup point or export.
 *
 * Header (104 bytes)
 *   off len field
 *     0   4 magic "khoE"
 *     4   4 format       1, little-endian
 *     8  96 envelope     (cipher.h) with the file's random data key. Its associated data is the
 *                        preceding 8 bytes
 *
 * Chunks follow. Each has 64 KiB of the contents, encrypted with AES-256-GCM, and then its tag of
 * 16 bytes. The last chunk, and only that one, is shorter, and may have no contents. A chunk's
 * nonce is { its number from 0, 8 bytes; 1 in the last chunk and else 0, 4 bytes }. A reader
 * therefore detects chunks that were changed, reordered, removed or taken from another file. */
#ifndef KHO_CLIENT_TOOLS_OPS_ENCRYPTION_ENCRYPTED_FILE_H
#define KHO_CLIENT_TOOLS_OPS_ENCRYPTION_ENCRYPTED_FILE_H

#include <stdio.h>
#include <sys/types.h>

#include <internal/security/openssl_cipher.h>

enum {
    ENCRYPTED_HEADER = 8 + ENVELOPE_HEADER + CIPHER_KEY_SIZE,
    ENCRYPTED_CONTENTS = 64 << 10, /* bytes of contents in each chunk but the last */
    ENCRYPTED_CHUNK = ENCRYPTED_CONTENTS + CIPHER_TAG_SIZE
};

/* --- Writing ---------------------------------------------------------------------------------- */

enum encrypted_order {
    ENCRYPTED_SEQUENTIAL,
    /* The caller may finish by seeking to the start and overwriting a header of its own. The first
     * chunk stays in memory until then, because its nonce must not be used twice. */
    ENCRYPTED_HEADER_LAST
};

struct encrypted_writer;

/* Starts an encrypted file in `file`, which is borrowed, and must be seekable for
 * ENCRYPTED_HEADER_LAST. The keyring must not be empty. Returns 0 or -errno. */
int encrypted_writer_create(const struct keyring *keyring, FILE *file, enum encrypted_order order,
                            struct encrypted_writer **ret_writer);
/* Returns the stream to which the caller writes the contents. The writer owns it. */
FILE *encrypted_writer_stream(struct encrypted_writer *writer);
/* Frees the writer. If `error` is 0, it first completes the file, which readers refuse otherwise.
 * Returns 0 or the first error. A writer of NULL is allowed. */
int encrypted_writer_destroy(struct encrypted_writer *writer, int error);

/* --- Reading ---------------------------------------------------------------------------------- */

/* Reads up to `space` bytes of the file. Returns their number, 0 at its end, or -errno. */
typedef ssize_t (*encrypted_read_fn)(void *arg, uint8_t *to, size_t space);

struct encrypted_reader;

/* Creates a reader, which borrows `keyring` until it is destroyed. Returns 0 or -errno. */
int encrypted_reader_create(const struct keyring *keyring, encrypted_read_fn read, void *read_arg,
                            struct encrypted_reader **ret_reader);
/* Frees the reader. NULL is allowed. */
void encrypted_reader_destroy(struct encrypted_reader *reader);

/* Reads up to `space` bytes of the contents, all of which are authentic. Returns their number, 0
 * after the last chunk, or an error of the callback, after which the call may be repeated. The
 * errors KHO_EWRONGKEY, KHO_EVERSION and KHO_ECHECKSUM are final. */
ssize_t encrypted_reader_read(struct encrypted_reader *reader, uint8_t *to, size_t space);
/* Makes a reader that has returned some contents continue at `offset` in them. Returns the offset
 * in the file at which its callback must continue. */
uint64_t encrypted_reader_seek(struct encrypted_reader *reader, uint64_t offset);
/* Returns the final error, or 0. After an error, *ret_problem is its cause and remedy, and is valid
 * until the reader is destroyed. */
int encrypted_reader_error(const struct encrypted_reader *reader, const char **ret_problem);

/* Returns true if `start` is an encrypted file's header, and stores its master key's short id. */
bool encrypted_key_id(const uint8_t start[ENCRYPTED_HEADER], uint32_t *ret_key_id);
/* Returns the length of the contents of a complete file with this size. */
uint64_t encrypted_contents_size(uint64_t file_size);

#endif
