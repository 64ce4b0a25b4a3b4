/* handle_erase.h: the handler for ERASE, which returns the signed statements of a receipt (R14). */
#ifndef KHO_NODE_SERVER_DATA_HANDLE_ERASE_H
#define KHO_NODE_SERVER_DATA_HANDLE_ERASE_H

#include "node/rpc/backpressure.h"

enum frame_result handle_erase(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);
/* Responds to the requests whose boundary has become durable, or has failed. */
void handle_erase_resume(struct server *server);

#endif
