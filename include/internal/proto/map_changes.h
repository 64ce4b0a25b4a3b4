/* map_changes.h: describes in words how two cluster maps differ, for the logs. */
#ifndef KHO_INTERNAL_PROTO_MAP_CHANGES_H
#define KHO_INTERNAL_PROTO_MAP_CHANGES_H

#include <internal/proto/map.h>

enum { MAP_CHANGES_TEXT_SIZE = 800 };

/* Writes a list such as "node d added at 10.0.0.4:7700 in zone 'hue' (joining); rebalancing of 12
 * partitions started" to `ret_text`, which has MAP_CHANGES_TEXT_SIZE bytes. Changes that do not fit
 * are counted at the end. If `before` is NULL, it describes `after` as the node's first map. Single
 * fields and routine moves of partitions appear only if there is nothing else to say. */
void map_changes_describe(const struct map *before, const struct map *after, char *ret_text);

/* Receives a text of less than MAP_CHANGES_TEXT_SIZE bytes, which is borrowed for the call. */
typedef void (*map_changes_part_cb)(void *arg, const char *text);
/* Like map_changes_describe(), but it leaves nothing out, and divides the list into one or more
 * parts. If `before` is NULL, it lists the collections that are not audited. It also names each
 * data directory that is new in `after` (proto/audit_directory.h). */
void map_changes_describe_all(const struct map *before, const struct map *after,
                              map_changes_part_cb cb, void *arg);

#endif
