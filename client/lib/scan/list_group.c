/* list_group.c: finds the range and the records of a group (list_group.h). Nothing here can fail.
 */
#include "client/lib/scan/list_group.h"

void list_group_locate(struct list_group *group, const struct key_scheme *scheme)
{
    struct key_hash hash;
    uint32_t partition = key_locate(scheme, group->key, group->key_len, &hash);
    /* The fingerprint bits that a group's keys share. Without a separator, a group is one key. */
    uint64_t shared = scheme->separator == KHO_NO_SEPARATOR ? UINT64_MAX : KHO_GROUP_MASK;
    group->separator = scheme->separator;
    group->placement_len =
        (uint16_t)key_placement_len(group->separator, group->key, group->key_len);
    group->first = (struct position){partition, {.high = hash.high & shared, .low = 0}};
    group->last = (struct position){partition, {.high = hash.high | ~shared, .low = UINT8_MAX}};
}

void list_group_trim(const struct list_group *group, struct merge *merge)
{
    while (merge->count > 0 &&
           position_compare(merge->entries[merge->count - 1].position, group->last) > 0)
        merge->count--;
    if (position_compare(merge->next, group->last) > 0)
        merge->next = (struct position){.partition = KHO_PARTITIONS_MAX};
}

bool list_group_excludes(const struct list_group *group, const struct record *record)
{
    if (group->key_len == 0)
        return false;
    size_t len = group->placement_len;
    return key_placement_len(group->separator, record->key, record->key_len) != len ||
           memcmp(group->key, record->key, len) != 0;
}
