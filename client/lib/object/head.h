/* head.h: the format of an object's head, which describes the object and names its chunks.
 *
 * Any service that may write can store any bytes as a head, so the decoder trusts none of them.
 * Integers are little-endian. Nodes know where the data begins (base/object_summary.h).
 *
 *   off len field
 *     0   4 magic         "khoO"
 *     4   1 format        1
 *     5   1 algorithm     of the checksum; 0 if there is none
 *     6   1 checksum_len  0 to 32
 *     7   1 composite     1 if the checksum is that of the parts' checksums, else 0
 *     8   8 size          of the object in bytes; at most 64 GiB
 *    16   8 time_ms       when it was written, by the writer's clock; before the year 10000
 *    24  16 md5           of the data, or of the parts' MD5s after a multipart upload
 *    40  32 checksum      padded with zeros
 *    72  16 upload        the id of the upload; zero if and only if run_count is 0
 *    88   8 checksums     0, or the id of a run with the part number 0. Its only chunk has the
 *                         checksum of each part, with checksum_len bytes each
 *    96   2 run_count     0 to 10,000; at most 1 unless the upload is a multipart upload
 *    98   2 metadata_len  at most 8 KiB
 *   100     metadata      pairs of a name and a value, each ended by a zero byte. A name is not
 *                         empty and is printable ASCII without spaces or colons. A value has no
 *                         control characters other than the tab
 *
 * If run_count is 0, the data follows, which has at most 16 KiB. Otherwise the runs follow, in
 * strictly ascending order of their parts. Their sizes add up to `size`.
 *     0   2 part          1 to 10,000
 *     2   8 id
 *    10   8 size
 *
 * The other small records have this format too. An upload marker is the head of an empty object,
 * with the metadata. A part record is the head of an object that has only this part. */
#ifndef KHO_CLIENT_LIB_OBJECT_HEAD_H
#define KHO_CLIENT_LIB_OBJECT_HEAD_H

#include "client/lib/object/key.h"

#define OBJECT_SIZE_MAX (UINT64_C(64) << 30)
enum {
    OBJECT_HEAD_MAX = 256 << 10, /* no head, marker or part record is longer */
    OBJECT_INLINE_MAX = 16 << 10,
    OBJECT_METADATA_MAX = 8 << 10,
    OBJECT_PARTS_MAX = 10000,
    OBJECT_BLOCK_PARTS = 100,
    OBJECT_CHECKSUM_MAX = 32,
    OBJECT_MD5_SIZE = 16,
    OBJECT_RUN_SIZE = 18, /* of an encoded run */
    OBJECT_ETAG_SIZE = 40
};

/* Returns the number of the part record which shows that a block (key.h) is in use. */
static inline uint16_t object_block_part(size_t block)
{
    return (uint16_t)(OBJECT_PARTS_MAX + block);
}

/* A checksum that is stored for the caller. This layer neither computes nor verifies it. */
struct object_checksum {
    uint8_t algorithm; /* the caller's number, or 0 for none; a decoded head may have any number */
    uint8_t len;
    bool composite;
    uint8_t bytes[OBJECT_CHECKSUM_MAX];
};

/* The properties of an object or of a part. */
struct object_info {
    uint64_t size;
    uint64_t time_ms; /* since 1970; it is the writer's claim, and may be in the future */
    uint8_t md5[OBJECT_MD5_SIZE];
    uint16_t parts; /* the number of parts after a multipart upload, and otherwise 0 */
    struct object_checksum checksum;
};

/* Encoded metadata, which is borrowed. The names are those of HTTP headers, in lower case. A server
 * must send only the names that it knows, because a writer can store any. */
struct object_metadata {
    const char *bytes;
    size_t len;
};

/* The headers that an object stores are these, and those with the prefix. */
extern const char *const OBJECT_HEADERS[6];
#define OBJECT_USER_PREFIX "x-amz-meta-"

static inline bool object_header_is_users(const char *name)
{
    return strncmp(name, OBJECT_USER_PREFIX, strlen(OBJECT_USER_PREFIX)) == 0;
}

/* A view of an encoded head, whose bytes must outlive it. */
struct object_head {
    struct object_info info;
    struct object_metadata metadata;
    struct kho_id upload; /* two heads with the same id that is not zero have the same origin */
    uint64_t checksums_run;
    uint32_t run_count;  /* 0 if the object has no chunks */
    const uint8_t *body; /* the data if `run_count` is 0, and otherwise the encoded runs */
};

/* Validates a head and creates a view of it. Returns 0 or KHO_EOBJECTHEAD. */
int object_head_decode(const void *bytes, size_t len, struct object_head *ret_head);
/* Does the same for the result of a look-up (object_access.h), which may be NULL. Unless the object
 * has runs, `body` is NULL. */
int object_summary_decode(const void *bytes, size_t len, struct object_head *ret_head);
/* Returns the length of the encoded head, and writes that many bytes unless `to` is NULL. */
size_t object_head_encode(const struct object_head *head, uint8_t *to);

/* Returns the run with an index below head->run_count. Run i is the part i + 1 of a download. */
struct object_run object_head_run(const struct object_head *head, uint32_t index);
/* Writes the OBJECT_RUN_SIZE bytes of a run. */
void object_run_encode(const struct object_run *run, uint8_t *to);
/* Returns the run with the parts' checksums, whose size is 0 if there are none. */
struct object_run object_head_checksums(const struct object_head *head);
/* Returns true if `key`, which has the head's name, is one of the head's chunks. */
bool object_head_names(const struct object_head *head, const struct object_key_fields *key);

/* A position among the chunks of a head. A zeroed struct is the start. */
struct object_chunk_cursor {
    uint32_t run, index;
};
/* Gets the key of the next chunk: first those of the data in order, and then that of the parts'
 * checksums. Returns the length that its value must have, or 0 after the last chunk. A copy of the
 * head and of these chunks is a whole object. */
size_t object_head_next_chunk(const struct object_head *head, struct object_name name,
                              int separator, struct object_chunk_cursor *cursor,
                              struct object_key *ret_key);

/* Appends a pair to the *len bytes of metadata in `buffer`. Returns 0, -EINVAL if the format does
 * not allow the name or the value, or -E2BIG. */
int object_metadata_add(char buffer[OBJECT_METADATA_MAX], size_t *len, const char *name,
                        const char *value);
/* Takes the first pair from `rest`. Returns false if there is none. */
bool object_metadata_next(struct object_metadata *rest, const char **ret_name,
                          const char **ret_value);

/* Formats the ETag as S3 does, without its quotes, and returns `text`. */
const char *object_etag(const struct object_info *info, char text[OBJECT_ETAG_SIZE]);

#endif
