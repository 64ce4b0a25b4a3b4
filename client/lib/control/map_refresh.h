/* map_refresh.h: the call that fetches the latest committed map from the map authority. */
#ifndef KHO_CLIENT_LIB_CONTROL_MAP_REFRESH_H
#define KHO_CLIENT_LIB_CONTROL_MAP_REFRESH_H

#include "client/lib/base/result.h"

int client_map_refresh(struct client *client, uint32_t deadline_ms, void *context,
                       struct kho_now now, kho_call_id *ret_call);

#endif
