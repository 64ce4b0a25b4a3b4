/* object_key.h: what an erasure and the audit log know about the keys of a collection of objects.
 * client/object/key.h defines these keys.
 *
 * An object's head has the object's name as its key. A name never contains the byte FF. The key of
 * an upload's marker is the name, the collection's separator, FF and the upload's id. The keys of
 * the upload's parts and chunks begin with that of its marker. */
#ifndef KHO_INTERNAL_PROTO_OBJECT_KEY_H
#define KHO_INTERNAL_PROTO_OBJECT_KEY_H

#include <stdint.h>
#include <string.h>

enum {
    OBJECT_KEY_MARKER_SUFFIX = 2 + 16, /* the bytes after the name in the key of a marker */
    OBJECT_KEY_PART_SUFFIX = OBJECT_KEY_MARKER_SUFFIX + 2
};

/* Returns the length of the name of the object to which the key belongs. */
static inline size_t object_key_name_len(const void *key, size_t key_len)
{
    const uint8_t *start = key, *mark = key_len > 0 ? memchr(key, 0xFF, key_len) : NULL;
    return mark != NULL && mark - start > 1 ? (size_t)(mark - start) - 1 : key_len;
}

#endif
