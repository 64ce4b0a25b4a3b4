/* locate.h: finds nodes whose addresses have changed, and reports why a peer cannot be reached. */
#ifndef KHO_CLIENT_LIB_CONTROL_LOCATE_H
#define KHO_CLIENT_LIB_CONTROL_LOCATE_H

#include <internal/api/client.h>

#include "client/lib/base/result.h"

int client_locate(struct client *client, const char *addresses, uint32_t deadline_ms, void *context,
                  struct kho_now now, kho_call_id *ret_call);
/* Implements kho_peer_errors(): reports why nodes cannot be reached, or seeds if the client has no
 * map. Returns the number of errors, which may exceed `capacity`. */
size_t client_peer_errors(const struct client *client, struct kho_peer_error *ret_errors,
                          size_t capacity, struct kho_now now);

#endif
