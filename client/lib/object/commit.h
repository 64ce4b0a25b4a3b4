/* commit.h: the steps on upload markers and heads that all writers share. Only this directory, the
 * restore of single objects and the undo use them. tests/model/objects.c checks the protocol.
 *
 * 1. Write the upload marker, and only then the chunks.
 * 2. Read the head, and check the caller's condition.
 * 3. Check that the marker still exists.
 * 4. Write the head on condition of its state in step 2. If it has changed, go to step 2.
 * 5. Check the marker again, and succeed only if it exists. Then delete it.
 *
 * The sweep deletes an upload's chunks only after it has found the marker gone, and has then given
 * the head a new version (garbage.c). A writer that passed step 3 earlier therefore fails in step
 * 4, unless the name was free both times. Step 5 covers that case, in which the writer deletes its
 * head again.
 *
 * A locked head cannot be deleted again (R20). In a locked collection, step 4 therefore also fails
 * if the sweep has written a tombstone since step 2, and step 5 only deletes the marker. */
#ifndef KHO_CLIENT_LIB_OBJECT_COMMIT_H
#define KHO_CLIENT_LIB_OBJECT_COMMIT_H

#include "client/lib/object/write.h"

/* Returns a random id for a run, which is not 0. */
uint64_t run_id_draw(void);

/* Performs step 1 with a new id, which it stores in *ret_upload even if it fails. */
int marker_create(struct object_store *store, struct object_name name, bool multipart,
                  const struct object_head *marker, struct kho_id *ret_upload);
/* Returns 0 if the marker exists, KHO_ENOUPLOAD if it does not, or another error. */
int marker_check(struct object_store *store, struct object_name name, const struct kho_id *upload);
int marker_delete(struct object_store *store, struct object_name name, const struct kho_id *upload);
/* Writes the saved `record` of a chunk to a new upload, and adds its length to *copied unless the
 * upload has it already. It calls `permit` once an erasure can find the chunk's key (R14.11), and
 * writes only if that returns 0. Returns like marker_check() or `permit`. */
int chunk_copy(struct object_store *store, const struct object_key_fields *chunk,
               const struct kho_result *record, const struct kho_id *upload, uint64_t *copied,
               int (*permit)(void *arg), void *arg);

/* Puts the encoded `head` under the key, and with the condition and expiry, that `item` has. */
int head_put(struct object_store *store, struct kho_item item, const struct object_head *head,
             struct kho_result *ret_result);
/* Makes `head` the current one, or deletes the current one if it is NULL. If it has runs, these are
 * the steps 2 to 5. It also succeeds if a locked object is the same (locked.h). */
int head_commit(struct object_store *store, struct object_name name, const struct object_head *head,
                const struct object_write_options *options);
/* Ends the upload of `head` without a write, if the name's object is the same and meets the
 * condition. Returns 0, KHO_ELOCKED or another error. */
int head_find_repeated(struct object_store *store, struct object_name name,
                       const struct object_head *head, const struct object_write_options *options);

/* Deletes `count` records in batches, of which `key_of` builds the keys. It stops at the first
 * error and ignores it, because the sweep deletes what remains. store->detail stays unchanged. */
void records_discard(const struct object_store *store, size_t count,
                     void (*key_of)(const void *arg, size_t index, struct object_key *ret_key),
                     const void *arg);

#endif
