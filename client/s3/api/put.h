/* put.h: the operations that write an object, a record or a part: PutObject, UploadPart, and with
 * the header x-amz-copy-source, CopyObject and UploadPartCopy. */
#ifndef KHO_CLIENT_S3_API_PUT_H
#define KHO_CLIENT_S3_API_PUT_H

#include "client/s3/api/call.h"

/* Chooses where the body goes. Nothing is visible before put_finish(). */
bool put_begin(struct call *call);
/* Without a condition, a record or a small object costs one write. */
bool put_finish(struct call *call);

#endif
