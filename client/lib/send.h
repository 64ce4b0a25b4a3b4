/* send.h: packs the requests and key ops that wait on the sessions into sends. */
#ifndef KHO_CLIENT_LIB_SEND_H
#define KHO_CLIENT_LIB_SEND_H

#include "client/lib/rpc/routing.h"

/* Queues as many sends as the limits of each session allow. The client calls it at the end of a
 * step. If memory runs out, the affected session's connection is closed. */
void sessions_flush(struct client *client, struct kho_now now);

#endif
