/* hold.h: adds and releases legal holds (R14.7). Both need an admin. */
#ifndef KHO_CLIENT_TOOLS_OPS_HOLD_HOLD_H
#define KHO_CLIENT_TOOLS_OPS_HOLD_HOLD_H

#include "client/tools/ops/cluster/holds.h"
#include "client/tools/ops/copy/remote.h"

struct hold_options {
    const char *case_id;
    const char *collection;
    const struct kho_item *keys; /* without keys, the hold covers the whole collection */
    size_t key_count;
    bool groups; /* each key stands for its group */
    bool uuids;  /* a key in the form of a UUID also stands for its 16 bytes */
    const struct ops_observer *observer;
};

struct hold_result {
    char copy[HOLD_NAME_SIZE];
    uint64_t records, bytes;
};

/* Copies the records into a new collection, with their versions, and seals it. It then deletes the
 * incomplete copies that earlier calls have left for the same case and collection.
 *
 * It fails before it changes anything with OPS_EUSAGE, KHO_ENOCOLLECTION, KHO_ENOTFOUND (a key or a
 * group has no record) or KHO_ETOOLARGE (the map has too many holds or collections). It also
 * refuses a whole collection that would not fit, with KHO_EFULL or KHO_ENOSPACE. After an error
 * during the copying, an incomplete copy may remain, and the caller should repeat the call. If a
 * copied record is erased before the seal, it deletes the copy, and fails with OPS_EFAILED. */
int hold_add(struct remote *remote, const struct hold_options *options,
             struct hold_result *ret_result, struct ops_error *error);

/* Moves a complete copy to the trash, or deletes an incomplete one. It is no error if another admin
 * has done that meanwhile. */
int hold_release(struct connection *connection, const struct hold *hold, struct ops_error *error);

#endif
