/* send.h: packs the requests and key ops that wait on a session into sends. */
#ifndef KHO_CLIENT_SEND_H
#define KHO_CLIENT_SEND_H

#include "client/rpc/session.h"

/* Queues as many sends as the limits of the session allow. The client calls it for each session at
 * the end of a step. If memory is out, it breaks the session. */
void session_flush(struct client *client, struct session *session, struct kho_now now);

#endif
