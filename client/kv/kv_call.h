/* kv_call.h: the calls on a batch of records: put, del, append, get and stat. */
#ifndef KHO_CLIENT_KV_KV_CALL_H
#define KHO_CLIENT_KV_KV_CALL_H

#include "client/base/result.h"

struct call;
struct records;

int client_records(struct client *client, enum client_verb verb, const char *collection,
                   const struct kho_item *items, size_t count, uint32_t deadline_ms, void *context,
                   struct kho_now now, kho_call_id *ret_call);

/* The records of a call, or NULL where it is of another kind. */
struct records *records_of(struct call *call);
/* Room for a value in the call's chunks, or NULL. */
uint8_t *records_value(struct client *client, struct records *call, size_t len);
/* An item of the call ended (its result is filled). */
void records_item_ended(struct client *client, struct records *call);
/* An ended item of the call has nothing more on its way. */
void records_item_settled(struct client *client, struct records *call);
/* Starts calls that wait for a map; and all again under a new one. */
void records_map_changed(struct client *client, struct kho_now now);
/* The round of asking for a newer map is over: who waited for a collection has waited in vain. */
void records_refreshed(struct client *client, struct kho_now now);
/* Takes every slot of every call back from its session (before a map is replaced). */
void records_detach_all(struct client *client);
/* Keeps held-back values within their bound. */
void records_bound_held(struct client *client);
/* Frees a call of this kind as it is (client_destroy). */
void records_destroy(struct client *client, struct call *call);

#endif
