/* record.h: presents a plain record as an object without chunks or metadata, so that the operations
 * can treat both kinds of bucket alike.
 *
 * A record's time is that of its version. Its ETag is its content hash and "-1", which tells
 * clients that it is no MD5. */
#ifndef KHO_CLIENT_TOOLS_S3_API_RECORD_H
#define KHO_CLIENT_TOOLS_S3_API_RECORD_H

#include "client/tools/s3/api/call.h"

/* Reads a record, or the head of an object, into call->source. Unless `with_data` is set, the value
 * of a record is not read. */
bool record_open(struct call *call, struct bucket *bucket, struct object_name key, bool with_data);

/* Returns the condition for client/lib/object that checks `condition`, which it borrows. A write
 * whose condition is false returns the status of NoSuchKey or PreconditionFailed. */
struct object_condition record_condition(struct condition *condition);

/* Returns the options with which the call writes an object, apart from its metadata. */
struct object_write_options record_write_options(struct call *call);

/* Puts or deletes a record of the call's bucket if `condition` is true, atomically. Returns a
 * status, and sets call->written. `ret_info` may be NULL. */
int record_write(struct call *call, enum kho_operation operation, struct kho_item item,
                 struct condition *condition, struct object_info *ret_info);

#endif
