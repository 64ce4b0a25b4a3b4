/* read.h: the read path of a key op. */
#ifndef KHO_CLIENT_KV_READ_H
#define KHO_CLIENT_KV_READ_H

#include "client/kv/types.h"

void reader_start(struct client *client, struct item *item, struct kho_now now);
/* Looks at what is known and does what comes next. */
void reader_advance(struct client *client, struct item *item, struct kho_now now);
void reader_probe_answered(struct client *client, struct slot *slot,
                           const struct wire_probe_answer *answer, bool suspect,
                           struct kho_now now);
/* `record` is NULL where none came; with `status` not 0 the replica can't give it. A value, if
 * wanted, is in the call's chunks and has its content hash; `raw`: it unpacked, for a get. */
void reader_answered(struct client *client, struct slot *slot, int status, bool suspect,
                     const struct wire_read_answer *answer, const struct record *record,
                     const uint8_t *raw, struct kho_now now);
void reader_copy_answered(struct client *client, struct slot *slot, int status, struct kho_now now);
/* The slot that was to bring the record can't for now (its connection broke). */
void reader_source_lost(struct client *client, struct slot *slot, struct kho_now now);
/* Is the value of that version worth keeping? */
bool reader_wants(const struct item *item, struct version version);
/* Asks those for their votes that weren't asked yet. */
void reader_ask_all(struct client *client, struct item *item, struct kho_now now);
/* The same, and one more replica for the record. */
void reader_hedge(struct client *client, struct item *item, struct kho_now now);
/* A step is over: the reads of the next one go to another replica first. */
void readers_rotate(struct client *client);

#endif
