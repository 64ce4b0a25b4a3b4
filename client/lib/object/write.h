/* write.h: writes and deletes objects. store.h has the common rules.
 *
 *     object_writer_create(store, name, &options, &writer);
 *     while (there is data)
 *         object_writer_write(writer, bytes, len);
 *     object_writer_commit(writer, NULL, NULL, &info);    // once the data has been verified
 *     object_writer_destroy(writer);
 *
 * Nothing is visible before the commit. An object of up to OBJECT_INLINE_MAX bytes is one put. */
#ifndef KHO_CLIENT_LIB_OBJECT_WRITE_H
#define KHO_CLIENT_LIB_OBJECT_WRITE_H

#include "client/lib/object/read.h"

/* The condition of a write. `check` receives the current object, or NULL if there is none. It
 * returns 0 to allow the write, or a negative code of the caller's choice, which the write then
 * returns. The check and the write are atomic, so `check` may run several times. If it is NULL,
 * there is no condition, and the write also replaces an invalid head. */
struct object_condition {
    int (*check)(const struct object *current, void *arg);
    void *arg;
};

/* A zeroed struct has the defaults. What it points to is borrowed until the write has ended. */
struct object_write_options {
    struct object_metadata metadata;
    struct object_condition condition;
    uint32_t expires_s; /* as in struct kho_item */
    bool md5_by_caller; /* the caller passes the MD5 to the commit, so the writer computes none */
    struct kho_version *ret_version; /* receives the version of the new head; NULL is allowed */
    /* Unless this is zero, `condition` also fails, with KHO_ECHANGED, after a later delete. */
    struct kho_version tombstone;
    /* Unless this is zero, the head keeps the age of that version. It then needs a `condition`. */
    struct kho_version age_of;
};

struct object_writer;

/* Creates a writer, without any I/O. `name` is borrowed until the writer is destroyed. `options` is
 * copied; NULL is allowed. Returns 0, KHO_EOBJECTNAME or -ENOMEM. */
int object_writer_create(struct object_store *store, struct object_name name,
                         const struct object_write_options *options,
                         struct object_writer **ret_writer);
/* Makes a new writer store the part `number` of a multipart upload, instead of a whole object. */
void object_writer_set_part(struct object_writer *writer, const struct kho_id *upload,
                            uint16_t number);
/* Copies the next bytes, of any length. Full chunks are sent while the caller continues, so an
 * error may belong to earlier bytes. An error is final, and is never KHO_EINDOUBT. It may be that
 * of the condition, or KHO_ELOCKED. */
int object_writer_write(struct object_writer *writer, const void *bytes, size_t len);
/* Makes the object or the part visible. Call it at most once. `md5` is NULL unless the option
 * md5_by_caller is set. `checksum` and `ret_info` may be NULL. It returns KHO_ENOUPLOAD if the
 * upload was aborted or erased meanwhile. */
int object_writer_commit(struct object_writer *writer, const uint8_t *md5,
                         const struct object_checksum *checksum, struct object_info *ret_info);
/* Frees a writer. Unless the commit has succeeded or is in doubt, it first tries to delete what the
 * writer has stored. The sweep deletes what remains. NULL is allowed. */
void object_writer_destroy(struct object_writer *writer);

/* Deletes an object's head, and leaves its chunks to the sweep. Deleting an absent object succeeds.
 * `condition` may be NULL. */
int object_delete(struct object_store *store, struct object_name name,
                  const struct object_condition *condition);

#endif
