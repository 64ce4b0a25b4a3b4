/* checksum.h: the checksums of S3, and their text in base64. */
#ifndef KHO_CLIENT_TOOLS_S3_PROTOCOL_CHECKSUM_H
#define KHO_CLIENT_TOOLS_S3_PROTOCOL_CHECKSUM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Objects store these numbers, so they must not change. */
enum s3_algorithm {
    S3_NO_CHECKSUM,
    S3_CRC32,
    S3_CRC32C,
    S3_CRC64NVME,
    S3_SHA1,
    S3_SHA256,
    S3_MD5, /* only for Content-MD5 and ETags; it has no header or element */
};

struct s3_algorithm_info {
    const char *name;    /* such as "CRC32" */
    const char *header;  /* such as "x-amz-checksum-crc32" */
    const char *element; /* such as "ChecksumCRC32" */
    size_t size;         /* the bytes of a checksum */
};
extern const struct s3_algorithm_info s3_algorithms[S3_MD5 + 1];

enum { S3_CHECKSUM_MAX = 32, S3_CHECKSUM_TEXT_SIZE = 45 };

struct s3_checksum {
    enum s3_algorithm algorithm;
    uint8_t bytes[S3_CHECKSUM_MAX]; /* a CRC is big-endian; unused bytes are zero */
};

/* Returns the algorithm from S3_CRC32 to S3_SHA256 with this name, in any case, or else
 * S3_NO_CHECKSUM. */
enum s3_algorithm s3_algorithm_find(const char *name);

/* Returns false unless `text` is the base64 of a checksum of this algorithm. */
bool s3_checksum_parse(enum s3_algorithm algorithm, const char *text, struct s3_checksum *ret);
/* Writes the checksum in base64, and returns `ret_text`. */
const char *s3_checksum_format(const struct s3_checksum *checksum,
                               char ret_text[S3_CHECKSUM_TEXT_SIZE]);
bool s3_checksum_equal(const struct s3_checksum *a, const struct s3_checksum *b);
/* Extends the CRC `whole` by `len` further bytes, whose own CRC is `part`. Both must have the same
 * algorithm. The CRC of no bytes is zero. */
void s3_checksum_append(struct s3_checksum *whole, const struct s3_checksum *part, uint64_t len);

/* Computes a checksum incrementally. With S3_NO_CHECKSUM, or if it is zeroed, it does nothing. */
struct s3_hasher {
    enum s3_algorithm algorithm;
    uint64_t crc;
    struct evp_md_ctx_st *context;
};
void s3_hasher_init(struct s3_hasher *hasher, enum s3_algorithm algorithm);
void s3_hasher_update(struct s3_hasher *hasher, const void *bytes, size_t len);
/* Frees the hasher's memory, and zeroes it. Returns the checksum of all bytes. */
struct s3_checksum s3_hasher_fini(struct s3_hasher *hasher);

#endif
