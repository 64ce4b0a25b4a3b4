/* upload.h: multipart uploads. Each step may run in another process. store.h has the common rules.
 *
 * The sweep aborts an upload seven days after it began. This layer does not enforce a smallest size
 * of a part. */
#ifndef KHO_CLIENT_TOOLS_OBJECT_UPLOAD_H
#define KHO_CLIENT_TOOLS_OBJECT_UPLOAD_H

#include "client/lib/object/write.h"

enum { OBJECT_LOOKUP_BATCH = 250 }; /* the most parts that are looked up at once */

/* An upload that existed when it was opened. */
struct object_upload {
    struct object_store *store;
    struct object_name name;
    struct kho_id id;
    struct object_head marker; /* has the metadata, the time and the checksum of its creation */
    struct kho_completion completion; /* owns the bytes of `marker` */
};

struct object_part {
    uint16_t number; /* 1 to OBJECT_PARTS_MAX */
    bool present;    /* if it is false, the following members are zero */
    struct object_info info;
    uint64_t run;
};

/* Begins an upload. `checksum`, which may be NULL, tells later steps which algorithm was chosen. */
int object_upload_create(struct object_store *store, struct object_name name,
                         struct object_metadata metadata, const struct object_checksum *checksum,
                         struct kho_id *ret_id);
/* Reads an upload's marker. Returns 0, KHO_ENOUPLOAD or another error. After success, the caller
 * calls object_upload_fini(), and `name` is borrowed until then. */
int object_upload_open(struct object_store *store, struct object_name name, const struct kho_id *id,
                       struct object_upload *ret_upload);
void object_upload_fini(struct object_upload *upload);

/* Creates a writer (write.h) for the part `number`. Its commit replaces an earlier part with that
 * number. `upload` is borrowed until the writer is destroyed. */
int object_part_writer_create(const struct object_upload *upload, uint16_t number,
                              bool md5_by_caller, struct object_writer **ret_writer);
/* Looks up `count` parts, in which the caller has set `number`. */
int object_parts_get(const struct object_upload *upload, struct object_part *parts, size_t count);
/* Finds the first `capacity` parts with a number above `after`, and returns how many there are. It
 * looks up the numbers of the blocks (key.h) that are in use. */
int object_parts_list(const struct object_upload *upload, unsigned after,
                      struct object_part *ret_parts, size_t capacity);

/* Makes an object of 1 to OBJECT_PARTS_MAX parts from object_parts_get(), which are present and in
 * strictly ascending order. It keeps their checksums if all have the algorithm and the length of
 * `checksum`. `checksum` and `options` may be NULL, and the latter's metadata is ignored. If the
 * condition is false, the upload stays. Returns 0, KHO_ENOUPLOAD, KHO_EOBJECTSIZE or another error.
 */
int object_upload_complete(const struct object_upload *upload, const struct object_part *parts,
                           size_t count, const struct object_checksum *checksum,
                           const struct object_write_options *options,
                           struct object_info *ret_info);
/* Returns 0 if the current object is the result of this upload, or else KHO_ENOUPLOAD or another
 * error. A client may repeat a completion, so ask this if the upload or a part is missing. */
int object_upload_completed(struct object_store *store, struct object_name name,
                            const struct kho_id *id, struct object_info *ret_info);
/* Ends an upload, and leaves its parts to the sweep. */
int object_upload_abort(const struct object_upload *upload);

#endif
