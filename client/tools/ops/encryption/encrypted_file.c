/* encrypted_file.c: see encrypted_file.h.
 *
 * Both directions work on one chunk at a time. The writer ends a chunk as soon as it is full, so
 * the last chunk is always shorter. The reader thus recognises the last chunk without looking
 * ahead, which lets it read from a pipe.
 *
 * Failure: a writer that has failed writes no further chunk, so a reader finds its file truncated
 * or damaged. */
#include "client/tools/ops/encryption/encrypted_file.h"

#include <errno.h>

#include <openssl/crypto.h>

#define ENCRYPTED_MAGIC "khoE"

enum { FORMAT = 1, ENVELOPE_AT = 8 };

/* The key of one file. */
struct file_key {
    struct cipher *cipher;
    struct cipher_key key;
};

/* Describes the `len` bytes of contents of a chunk, which are encrypted or decrypted in place. */
static struct cipher_text chunk_text(const struct file_key *key, uint64_t number, uint8_t *chunk,
                                     size_t len)
{
    struct cipher_text text = {.key = &key->key, .from = chunk, .len = len};
    text.to = chunk;
    kho_store64(text.nonce, number);
    kho_store32(text.nonce + 8, len < ENCRYPTED_CONTENTS);
    return text;
}

bool encrypted_key_id(const uint8_t start[ENCRYPTED_HEADER], uint32_t *ret_key_id)
{
    struct kho_id id = envelope_key_id(start + ENVELOPE_AT);
    *ret_key_id = key_id_short(&id);
    return memcmp(start, ENCRYPTED_MAGIC, 4) == 0;
}

uint64_t encrypted_contents_size(uint64_t file_size)
{
    uint64_t chunks = file_size - kho_min(file_size, ENCRYPTED_HEADER);
    uint64_t last = chunks % ENCRYPTED_CHUNK;
    return chunks / ENCRYPTED_CHUNK * ENCRYPTED_CONTENTS + last - kho_min(last, CIPHER_TAG_SIZE);
}

/* --- Writing ---------------------------------------------------------------------------------- */

struct encrypted_writer {
    struct file_key key;
    FILE *file, *stream;
    enum encrypted_order order;
    int error;
    uint64_t number; /* the number of the chunk that is being filled */
    size_t len;      /* how many bytes of contents the current chunk has so far */
    bool rewound;    /* after a seek: writes overwrite chunk 0 at the offset `rewound_len` */
    size_t rewound_len;
    uint8_t chunk[ENCRYPTED_CHUNK];
    uint8_t first[ENCRYPTED_CHUNK]; /* with ENCRYPTED_HEADER_LAST: chunk 0, once it is full */
};

static void write_raw(struct encrypted_writer *writer, const uint8_t *bytes, size_t len)
{
    errno = 0;
    if (writer->error == 0 && fwrite(bytes, 1, len, writer->file) != len)
        writer->error = errno != 0 ? -errno : -EIO;
}

static void write_chunk(struct encrypted_writer *writer, uint64_t number, uint8_t *chunk,
                        size_t len)
{
    const struct cipher_text text = chunk_text(&writer->key, number, chunk, len);
    writer->key.cipher->encrypt(writer->key.cipher, &text, chunk + len);
    write_raw(writer, chunk, len + CIPHER_TAG_SIZE);
}

static void seek_chunk(struct encrypted_writer *writer, uint64_t number)
{
    off_t offset = (off_t)(ENCRYPTED_HEADER + number * ENCRYPTED_CHUNK);
    if (writer->error == 0 && fseeko(writer->file, offset, SEEK_SET) != 0)
        writer->error = -errno;
}

static void append(struct encrypted_writer *writer, const uint8_t *bytes, size_t len)
{
    while (len > 0 && writer->error == 0) {
        size_t part = kho_min(len, ENCRYPTED_CONTENTS - writer->len);
        memcpy(writer->chunk + writer->len, bytes, part);
        bytes += part;
        len -= part;
        writer->len += part;
        if (writer->len < ENCRYPTED_CONTENTS)
            break;

        /* The caller may still change chunk 0, and its nonce must not be used twice. */
        if (writer->number == 0 && writer->order == ENCRYPTED_HEADER_LAST) {
            memcpy(writer->first, writer->chunk, ENCRYPTED_CONTENTS);
            seek_chunk(writer, 1);
        } else {
            write_chunk(writer, writer->number, writer->chunk, ENCRYPTED_CONTENTS);
        }
        writer->number++;
        writer->len = 0;
    }
}

static void overwrite(struct encrypted_writer *writer, const uint8_t *bytes, size_t len)
{
    bool full = writer->number > 0;
    KHO_ASSERT(writer->rewound_len + len <= (full ? ENCRYPTED_CONTENTS : writer->len));
    memcpy((full ? writer->first : writer->chunk) + writer->rewound_len, bytes, len);
    writer->rewound_len += len;
}

static ssize_t stream_write(void *arg, const char *bytes, size_t len)
{
    struct encrypted_writer *writer = arg;
    if (writer->error == 0)
        (writer->rewound ? overwrite : append)(writer, (const uint8_t *)bytes, len);
    errno = -writer->error;
    return writer->error == 0 ? (ssize_t)len : 0;
}

/* NOLINTNEXTLINE(readability-non-const-parameter): fopencookie() prescribes the signature. */
static int stream_seek(void *arg, off64_t *offset, int whence)
{
    struct encrypted_writer *writer = arg;
    if (writer->order != ENCRYPTED_HEADER_LAST || *offset != 0 || whence != SEEK_SET) {
        errno = ESPIPE;
        return -1;
    }
    writer->rewound = true;
    writer->rewound_len = 0;
    return 0;
}

static void write_header(struct encrypted_writer *writer, const struct keyring *keyring)
{
    struct file_key *key = &writer->key;
    uint8_t header[ENCRYPTED_HEADER] = ENCRYPTED_MAGIC;
    kho_store32(header + 4, FORMAT);
    key->cipher->random(key->cipher, key->key.bytes, CIPHER_KEY_SIZE);
    memcpy(header + ENVELOPE_AT + ENVELOPE_HEADER, key->key.bytes, CIPHER_KEY_SIZE);
    envelope_close(key->cipher, keyring, (struct crypto_bytes){header, ENVELOPE_AT},
                   header + ENVELOPE_AT, CIPHER_KEY_SIZE);
    write_raw(writer, header, sizeof header);
}

int encrypted_writer_create(const struct keyring *keyring, FILE *file, enum encrypted_order order,
                            struct encrypted_writer **ret_writer)
{
    const cookie_io_functions_t functions = {.write = stream_write, .seek = stream_seek};
    struct encrypted_writer *writer = OPENSSL_zalloc(sizeof *writer);
    if (writer == NULL)
        return -ENOMEM;

    writer->file = file;
    writer->order = order;
    writer->stream = fopencookie(writer, "w", functions);
    writer->error = writer->stream != NULL ? openssl_cipher_create(&writer->key.cipher) : -ENOMEM;
    if (writer->error == 0)
        write_header(writer, keyring);
    if (writer->error != 0)
        return encrypted_writer_destroy(writer, writer->error);

    *ret_writer = writer;
    return 0;
}

FILE *encrypted_writer_stream(struct encrypted_writer *writer)
{
    return writer->stream;
}

int encrypted_writer_destroy(struct encrypted_writer *writer, int error)
{
    if (writer == NULL)
        return error;

    if (error != 0)
        writer->error = error;
    if (writer->stream != NULL)
        fclose(writer->stream); /* stream_write() records any failure */

    /* The last chunk is written even if it is empty, because it marks the file as complete. */
    if (writer->error == 0)
        write_chunk(writer, writer->number, writer->chunk, writer->len);

    /* append() has kept a full chunk 0 back, and has left a gap for it. It is final only now. */
    if (writer->error == 0 && writer->order == ENCRYPTED_HEADER_LAST && writer->number > 0) {
        seek_chunk(writer, 0);
        write_chunk(writer, 0, writer->first, ENCRYPTED_CONTENTS);
    }

    error = writer->error;
    openssl_cipher_destroy(writer->key.cipher);
    OPENSSL_clear_free(writer, sizeof *writer);
    return error;
}

/* --- Reading ---------------------------------------------------------------------------------- */

struct encrypted_reader {
    struct file_key key;
    const struct keyring *keyring;
    encrypted_read_fn read;
    void *read_arg;
    bool have_key;     /* the header has been read */
    bool ended;        /* the last chunk has been read */
    uint64_t number;   /* the number of the next chunk */
    size_t filled;     /* bytes of the header or of the next chunk that are in `chunk` */
    size_t begin, end; /* the contents in `chunk` that have not been returned yet */
    size_t skipped;    /* after a seek: the contents of the next chunk that are not wanted */
    int error;
    char problem[256];
    uint8_t chunk[ENCRYPTED_CHUNK];
};

int encrypted_reader_create(const struct keyring *keyring, encrypted_read_fn read, void *read_arg,
                            struct encrypted_reader **ret_reader)
{
    struct encrypted_reader *reader = OPENSSL_zalloc(sizeof *reader);
    int rc = reader != NULL ? openssl_cipher_create(&reader->key.cipher) : -ENOMEM;
    if (rc != 0) {
        encrypted_reader_destroy(reader);
        return rc;
    }
    reader->keyring = keyring;
    reader->read = read;
    reader->read_arg = read_arg;
    *ret_reader = reader;
    return 0;
}

void encrypted_reader_destroy(struct encrypted_reader *reader)
{
    if (reader != NULL)
        openssl_cipher_destroy(reader->key.cipher);
    OPENSSL_clear_free(reader, sizeof *reader);
}

static void refuse(struct encrypted_reader *reader, int error, const char *problem)
{
    reader->error = error;
    snprintf(reader->problem, sizeof reader->problem, "%s", problem);
}

static void refuse_damaged(struct encrypted_reader *reader, uint64_t offset)
{
    reader->error = KHO_ECHECKSUM;
    snprintf(reader->problem, sizeof reader->problem,
             "the encrypted file is truncated or has been changed, at or after offset %llu; "
             "replace it with an intact copy",
             (unsigned long long)offset);
}

static void open_header(struct encrypted_reader *reader, size_t len)
{
    const uint8_t *header = reader->chunk, *envelope = header + ENVELOPE_AT;
    uint32_t key_id;
    if (!encrypted_key_id(header, &key_id)) {
        refuse(reader, KHO_ECHECKSUM,
               "the file is not encrypted, so it could be forged; if you trust it, repeat the "
               "command without a key");
        return;
    }
    if (len == ENCRYPTED_HEADER && kho_load32(header + 4) != FORMAT) {
        refuse(reader, KHO_EVERSION,
               "the file has another format version; use the version of kho that wrote it");
        return;
    }

    int rc = len < ENCRYPTED_HEADER
                 ? KHO_ECHECKSUM
                 : envelope_open(reader->key.cipher, reader->keyring,
                                 (struct crypto_bytes){header, ENVELOPE_AT}, envelope,
                                 CIPHER_KEY_SIZE, reader->key.key.bytes);
    reader->have_key = rc == 0;

    if (rc == KHO_EWRONGKEY) {
        reader->error = rc;
        snprintf(reader->problem, sizeof reader->problem,
                 "the file is encrypted with the master key %08x, which was not supplied; give it "
                 "with --key-file, --key-credential or --key-command",
                 key_id);
    } else if (rc != 0) {
        refuse_damaged(reader, 0);
    }
}

static void open_chunk(struct encrypted_reader *reader, size_t len)
{
    struct cipher *cipher = reader->key.cipher;
    size_t contents = len - kho_min(len, CIPHER_TAG_SIZE);
    const struct cipher_text text =
        chunk_text(&reader->key, reader->number, reader->chunk, contents);
    if (len < CIPHER_TAG_SIZE || cipher->decrypt(cipher, &text, reader->chunk + contents) != 0) {
        refuse_damaged(reader, ENCRYPTED_HEADER + reader->number * ENCRYPTED_CHUNK);
        return;
    }

    reader->number++;
    reader->begin = kho_min(reader->skipped, contents);
    reader->skipped = 0;
    reader->end = contents;
    reader->ended = len < ENCRYPTED_CHUNK;
}

ssize_t encrypted_reader_read(struct encrypted_reader *reader, uint8_t *to, size_t space)
{
    while (reader->error == 0 && reader->begin == reader->end && !reader->ended) {
        size_t wanted = reader->have_key ? ENCRYPTED_CHUNK : ENCRYPTED_HEADER;
        ssize_t got =
            reader->read(reader->read_arg, reader->chunk + reader->filled, wanted - reader->filled);
        if (got < 0)
            return got;

        reader->filled += (size_t)got;

        /* Only a whole chunk can be authenticated. It is whole if it is full, or if the file has
         * ended. */
        if (got > 0 && reader->filled < wanted)
            continue;
        (reader->have_key ? open_chunk : open_header)(reader, reader->filled);
        reader->filled = 0;
    }
    if (reader->error != 0)
        return reader->error;

    size_t len = kho_min(space, reader->end - reader->begin);
    memcpy(to, reader->chunk + reader->begin, len);
    reader->begin += len;
    return (ssize_t)len;
}

uint64_t encrypted_reader_seek(struct encrypted_reader *reader, uint64_t offset)
{
    KHO_ASSERT(reader->have_key);
    reader->number = offset / ENCRYPTED_CONTENTS;
    reader->skipped = offset % ENCRYPTED_CONTENTS;
    reader->filled = reader->begin = reader->end = 0;
    reader->ended = false;
    return ENCRYPTED_HEADER + reader->number * ENCRYPTED_CHUNK;
}

int encrypted_reader_error(const struct encrypted_reader *reader, const char **ret_problem)
{
    *ret_problem = reader->problem;
    return reader->error;
}
