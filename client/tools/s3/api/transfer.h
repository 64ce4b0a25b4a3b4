/* transfer.h: shares the memory and the clients of libkho among large reads and writes.
 *
 * The first few transfers are *wide*: they have several chunks in flight, which is fastest. Each
 * further one holds a single chunk, and needs a *turn* to move it. A burst of a thousand transfers
 * therefore waits here, where it uses up no deadline and delays no small request. */
#ifndef KHO_CLIENT_TOOLS_S3_API_TRANSFER_H
#define KHO_CLIENT_TOOLS_S3_API_TRANSFER_H

#include "client/tools/s3/api/call.h"

enum { TRANSFER_TURNS_PER_CLIENT = 8 };

/* Chooses the client with which the bucket's store moves `len` bytes. Nothing may be in flight. */
void transfer_choose_client(struct call *call, struct bucket *bucket, uint64_t len);
/* Does that for an object. It also sets the store's window, and reserves the memory for it. */
bool transfer_reserve(struct call *call, struct bucket *bucket, uint64_t len);

/* These enclose a step that moves `len` bytes, and waits for nothing but the cluster. */
void transfer_begin_turn(struct call *call, uint64_t len);
void transfer_end_turn(struct call *call);

/* These call object_reader_next() and object_writer_write() for the call, in their turn. */
int transfer_read(struct call *call, const void **ret_bytes);
int transfer_write(struct call *call, const void *bytes, size_t len);

#endif
