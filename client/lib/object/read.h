/* read.h: reads an object's head, and streams a range of its data. store.h has the common rules. */
#ifndef KHO_CLIENT_LIB_OBJECT_READ_H
#define KHO_CLIENT_LIB_OBJECT_READ_H

#include "client/lib/object/head.h"
#include "client/lib/object/store.h"

/* An object as one get has found it. Its chunks stay for an hour after it has been replaced. */
struct object {
    struct object_name name;
    struct object_head head;
    struct kho_version version;       /* of the head; the sweep may raise it without any change */
    uint32_t expires_s;               /* as in struct kho_result */
    struct kho_completion completion; /* owns the bytes of `name` and `head` */
};

/* Reads a head with one get. That includes the data of a small object. Returns 0, KHO_ENOTFOUND,
 * KHO_EOBJECTNAME, KHO_EOBJECTHEAD or another error. After success, the caller calls object_fini().
 */
int object_get(struct object_store *store, struct object_name name, struct object *ret_object);
/* Works like object_get(), but fetches no data, so the audit log shows a look-up and not a read.
 * The result cannot be given to a reader. */
int object_look_up(struct object_store *store, struct object_name name, struct object *ret_object);
/* Works like one of these two, but returns KHO_EVALUESIZE if the head is longer than `len_max`, and
 * that is below OBJECT_HEAD_MAX. */
int object_get_within(struct object_store *store, struct object_name name, bool with_data,
                      size_t len_max, struct object *ret_object);
/* Frees an object. A zeroed struct is allowed. */
void object_fini(struct object *object);

/* Looks up each chunk of a head. Returns 0, KHO_ENOTFOUND if one is missing, or another error. */
int object_chunks_find(struct object_store *store, struct object_name name,
                       const struct object_head *head);

/* Gets the checksums of an object's parts. The caller provides head.info.parts elements. If the
 * parts have no checksums, the elements are zeroed. object_head_run() has their sizes. */
int object_part_checksums(struct object_store *store, const struct object *object,
                          struct object_checksum *ret_checksums);

/* Finds the chunk that contains `offset`, and returns how many of its bytes precede that offset. If
 * the head has no chunks, it returns `offset`. */
size_t object_chunk_locate(const struct object_head *head, uint64_t offset,
                           struct object_chunk_cursor *ret_cursor);
/* Starts the get of the chunk at `cursor`, which must exist, and advances the cursor. Returns the
 * length that the chunk must have, or an error. */
int object_chunk_start(struct object_store *store, const struct object *object,
                       struct object_chunk_cursor *cursor, uint64_t *ret_tag);
/* Waits for that get. Returns 0, KHO_EOBJECTCHUNK if the chunk is missing or does not have `len`
 * bytes, or another error. The caller releases *ret_chunk in any case. */
int object_chunk_finish(struct object_store *store, uint64_t tag, size_t len,
                        struct kho_completion *ret_chunk);

/* Its members are private. */
struct object_reader {
    struct object_store *store;
    const struct object *object;
    struct object_chunk_cursor cursor; /* the next chunk to request */
    size_t skip;                       /* the bytes of the next chunk that precede the range */
    uint64_t left;                     /* the bytes of the range that were not returned yet */
    uint64_t unrequested; /* the bytes from the start of the cursor's chunk to the range's end */
    uint64_t tags[OBJECT_WINDOW_MAX];
    size_t lens[OBJECT_WINDOW_MAX]; /* the length that each requested chunk must have */
    uint32_t requested, returned;   /* numbers of chunks */
    struct kho_completion current;  /* the chunk that the caller is using */
    int status;
};

/* Prepares to read `len` bytes from `offset`, which must lie within the object. It does no I/O.
 * `object` is borrowed until object_reader_fini(). */
void object_reader_init(struct object_reader *reader, struct object_store *store,
                        const struct object *object, uint64_t offset, uint64_t len);
/* Gets the next bytes of the range, which are valid until the next call. Unless the window is 1,
 * the following chunks are fetched meanwhile. Returns the number of bytes, which is at most one
 * chunk or record, or 0 at the end. A missing chunk is the error KHO_EOBJECTCHUNK, and never
 * KHO_ENOTFOUND. An error is final. */
int object_reader_next(struct object_reader *reader, const void **ret_bytes);
/* Ends a read, complete or not. */
void object_reader_fini(struct object_reader *reader);

#endif
