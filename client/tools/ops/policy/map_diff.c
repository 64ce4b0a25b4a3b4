/* map_diff.c: see map_diff.h. */
#include "client/tools/ops/policy/map_diff.h"

#include <internal/proto/map_changes.h>

#include "client/tools/ops/base/memory.h"

char *map_diff(const void *before, size_t before_len, const void *after, size_t after_len)
{
    struct map old, map;
    char text[MAP_CHANGES_TEXT_SIZE];
    bool valid =
        map_decode(before, before_len, &old) == 0 && map_decode(after, after_len, &map) == 0;
    KHO_ASSERT(valid);
    map_changes_describe(&old, &map, text);
    return ops_copy(text, strlen(text) + 1);
}
