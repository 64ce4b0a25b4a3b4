/* key.h: the keys of an object's records.
 *
 * An object is several records in one group of a collection that has the setting `objects`. S is
 * the collection's separator. The byte FF never occurs in UTF-8, no name may contain it, and S is
 * never FF.
 *
 *   head           NAME
 *   upload marker  NAME S FF UPLOAD
 *   part record    NAME S FF UPLOAD PART
 *   chunk          NAME S FF UPLOAD PART RUN INDEX
 *
 * UPLOAD (16 bytes) is the random id of an upload. The upload may finish while its marker exists.
 * A *run* is one attempt to send a body or a part. It has the part's number PART (2 bytes) and the
 * random id RUN (8 bytes), and INDEX (4 bytes) counts its chunks from 0. A chunk never changes, and
 * belongs to one object. A part record names the latest finished run of a part. Integers are
 * little-endian. head.h describes the values.
 *
 * Part numbers form *blocks* of 100. Before a part of any block but the first is committed, its
 * block gets a part record with the number object_block_part(), so listings can skip the others. */
#ifndef KHO_CLIENT_LIB_OBJECT_KEY_H
#define KHO_CLIENT_LIB_OBJECT_KEY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <internal/base/base.h>
#include <kho/limits.h>

enum { OBJECT_NAME_MAX = 980, OBJECT_CHUNK_SIZE = 1 << 20 };

/* The name of an object. The bytes are borrowed, and need no terminator. */
struct object_name {
    const void *bytes;
    size_t len;
};

struct object_run {
    uint16_t part;
    uint64_t id;
    uint64_t size; /* in bytes; all chunks but the last have OBJECT_CHUNK_SIZE */
};

struct object_key {
    size_t len;
    uint8_t bytes[KHO_KEY_MAX];
};

/* Returns true if the name has 1 to OBJECT_NAME_MAX bytes, none of which is FF. */
bool object_name_valid(struct object_name name);
/* Returns true if the key is that of a head. Such a key is the object's name. */
static inline bool object_key_is_head(const void *key, size_t len)
{
    return object_name_valid((struct object_name){key, len});
}
/* Returns true for the id of a multipart upload, which is an id whose first byte is odd. */
static inline bool object_id_is_multipart(const struct kho_id *upload)
{
    return (upload->bytes[0] & 1) != 0;
}

/* These build keys for a valid name. */
void object_key_marker(struct object_name name, int separator, const struct kho_id *upload,
                       struct object_key *ret_key);
void object_key_part(struct object_name name, int separator, const struct kho_id *upload,
                     uint16_t part, struct object_key *ret_key);
void object_key_chunk(struct object_name name, int separator, const struct kho_id *upload,
                      const struct object_run *run, uint32_t index, struct object_key *ret_key);

enum object_key_kind {
    OBJECT_KEY_FOREIGN, /* no object has such a key; a program has written it directly */
    OBJECT_KEY_HEAD,
    OBJECT_KEY_MARKER,
    OBJECT_KEY_PART,
    OBJECT_KEY_CHUNK
};

/* The fields of a key. Those that its kind lacks are zero. `name` points into the key. */
struct object_key_fields {
    enum object_key_kind kind;
    struct object_name name;
    struct kho_id upload;
    uint16_t part;
    uint64_t run;
    uint32_t index;
};

/* Splits any key of a collection that has this separator. */
struct object_key_fields object_key_parse(const void *key, size_t len, int separator);

#endif
