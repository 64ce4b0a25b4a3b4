/* index_list.h: lets kho's own programs compare records with a collection while the nodes read
 * nothing from their disks. */
#ifndef KHO_INTERNAL_API_INDEX_LIST_H
#define KHO_INTERNAL_API_INDEX_LIST_H

#include <internal/api/admin.h>

/* With this flag, kho_list() returns the nodes' index entries of the records that exist. A result
 * has no key. The first 8 bytes of its `hash` are the key's *place*, in little-endian order. The
 * places of a listing never fall, and two keys rarely share one.
 *
 * `version` is the highest ballot in a quorum, which need not be chosen. It is the version that
 * applications see, unless the record has been rewritten (R8.7). */
enum { LIST_INDEX_ONLY = 1 << 17 };

/* Returns the place of a key in the collection with this id. Any thread may call this. */
KHO_API uint64_t kho_map_key_place(const struct kho_map *map, uint32_t collection, const void *key,
                                   size_t key_len);

#endif
