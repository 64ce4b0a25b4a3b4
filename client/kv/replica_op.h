/* replica_op.h: the part of a key op that concerns one replica, and the frames that carry it. */
#ifndef KHO_CLIENT_KV_REPLICA_OP_H
#define KHO_CLIENT_KV_REPLICA_OP_H

#include "client/kv/types.h"

/* Asks the slot's replica; what it was asked before is forgotten. */
void slot_ask(struct client *client, struct slot *slot, enum slot_kind kind, struct kho_now now);
/* Withdraws what is asked: an answer will be ignored. */
void slot_detach(struct client *client, struct slot *slot);
/* It was packed as entry `index` of a frame. */
void slot_sent(struct slot *slot, struct batch *batch, uint32_t index);
/* The same for a request of WRITE_LARGE, whoever owns it. */
void item_large_sent(struct request *request);
/* The record that an item writes. */
struct record item_record(const struct item *item);
void batch_frame(struct client *client, struct request *request, const struct wire_head *head,
                 const uint8_t *body, size_t len, struct kho_now now);
void batch_end(struct client *client, struct request *request, int status, struct kho_now now);

#endif
