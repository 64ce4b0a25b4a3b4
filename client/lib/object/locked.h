/* locked.h: what an upload does if its name has a locked object (R20).
 *
 * The upload stores nothing. It compares its data with that of the object, and succeeds if it is a
 * *repetition*: one with the same data, metadata and expiry time. Otherwise it fails with
 * KHO_ELOCKED, at the first chunk that differs.
 *
 * This machine's clock only decides whether an upload is compared from its start. The nodes decide
 * whether a head may be replaced, and the upload is then compared by its size and its MD5. */
#ifndef KHO_CLIENT_LIB_OBJECT_LOCKED_H
#define KHO_CLIENT_LIB_OBJECT_LOCKED_H

#include "client/lib/object/read.h"

/* The id of a run that has no chunks, because its part repeats that of a locked object. Any other
 * run has an odd id. */
enum { OBJECT_RUN_REPEATED = 2 };
/* A chunk's lock is longer than its head's by the collection's lock, but at most by this. */
enum { OBJECT_LOCKED_UPLOAD_MAX_S = 8 * 24 * 3600 };

/* Returns true if the object's lock is running, by this machine's clock. */
bool object_is_locked(const struct object_store *store, const struct object *object);
/* Returns true if the object has this metadata and this expiry time. */
bool object_has_properties(const struct object *object, struct object_metadata metadata,
                           uint32_t expires_s);
/* Returns 0 and the object in *ret_object if it is what `head` describes, apart from the time and
 * the places of the chunks. The caller then calls object_fini(). Otherwise it returns KHO_ELOCKED
 * or another error. */
int object_find_repeated(struct object_store *store, struct object_name name,
                         const struct object_head *head, uint32_t expires_s,
                         struct object *ret_object);

/* Compares an upload with a locked object. It must not be moved. */
struct object_comparison {
    struct object object;
    struct object_reader reader;
    const uint8_t *bytes; /* those that the reader has returned, and that are not compared yet */
    size_t len;
};

/* Begins to compare a whole object or, unless `part` is 0, the part with this number. Returns 0,
 * KHO_ELOCKED if the object has no such part, or an error of object_get(). After success, the
 * caller calls object_comparison_fini(). */
int object_comparison_init(struct object_comparison *comparison, struct object_store *store,
                           struct object_name name, uint16_t part);
/* Returns 0 if the object continues with these bytes, KHO_ELOCKED if not, or another error. */
int object_comparison_add(struct object_comparison *comparison, const uint8_t *bytes, size_t len);
/* Returns 0 if the object or its part has no more bytes, and otherwise KHO_ELOCKED. */
int object_comparison_end(const struct object_comparison *comparison);
void object_comparison_fini(struct object_comparison *comparison);

#endif
