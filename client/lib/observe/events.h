/* events.h: a client's log events. client/doc/connections.md describes each of them. */
#ifndef KHO_CLIENT_LIB_OBSERVE_EVENTS_H
#define KHO_CLIENT_LIB_OBSERVE_EVENTS_H

#include <kho/observe.h>

#include "client/lib/base/result.h"

/* Takes the next event, and returns false if there is none. The driver calls it after
 * client_step_end(). A driver that wants no events need not call it, because none are stored. */
bool client_next_event(struct client *client, struct kho_event *ret_event);

#endif
