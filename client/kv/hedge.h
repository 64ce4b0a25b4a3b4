/* hedge.h: sends a read to another replica if the first one responds late. */
#ifndef KHO_CLIENT_KV_HEDGE_H
#define KHO_CLIENT_KV_HEDGE_H

#include "client/kv/types.h"

/* A client begins with all hedges that can be saved up, */
void hedge_init(struct client *client);
/* and each read earns a part of one. */
void hedge_earn(struct client *client);
/* A batch was packed at `now`; its send is known as session->send_serial + 1. */
void hedge_batch_packed(struct session *session, struct batch *batch, struct kho_now now);
/* That send was carried out: only now the node can be late. */
void hedge_sent(struct session *session, uint64_t send_serial, struct kho_now now);
/* The batch is over. Answered: what it took says something of the node's speed. */
void hedge_batch_ended(struct client *client, struct batch *batch, bool answered,
                       struct kho_now now);
/* The connection broke: reads that wait on it go elsewhere. */
void hedge_session_broke(struct client *client, struct session *session, struct kho_now now);
/* Reads that it leaves unanswered are asked elsewhere, too. */
void hedge_session(struct client *client, struct session *session, struct kho_now now);
/* When that has to be looked at. */
uint64_t hedge_deadline(const struct client *client, const struct session *session);

#endif
