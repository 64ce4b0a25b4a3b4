/* key_partition.h: tells kho's own programs where a record would be stored. */
#ifndef KHO_INTERNAL_API_KEY_PARTITION_H
#define KHO_INTERNAL_API_KEY_PARTITION_H

#include <kho/kho.h>

/* Returns the partition of a key in the collection with this id. It uses the client's map, and
 * contacts no node. Otherwise returns KHO_ECLOSED, KHO_ENOMAP, KHO_ENOCOLLECTION, or -EINVAL if the
 * key is too long. */
KHO_API int kho_key_partition(struct kho *client, uint32_t collection, const void *key,
                              size_t key_len);

#endif
