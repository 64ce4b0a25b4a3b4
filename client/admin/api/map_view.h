/* map_view.h: turns a decoded map into the view that admin.h declares. */
#ifndef KHO_CLIENT_ADMIN_API_MAP_VIEW_H
#define KHO_CLIENT_ADMIN_API_MAP_VIEW_H

#include <internal/api/admin.h>
#include <internal/proto/map.h>

/* The result borrows the bytes and the index of `view`, but not that struct. */
void map_view_wrap(const struct map *view, struct kho_map *ret_map);

#endif
