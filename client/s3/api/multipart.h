/* multipart.h: the operations on a multipart upload, except those that write a part (put.h). An
 * upload's id is 32 hex digits. Its steps may go through different gateways. */
#ifndef KHO_CLIENT_S3_API_MULTIPART_H
#define KHO_CLIENT_S3_API_MULTIPART_H

#include "client/s3/api/call.h"

/* Opens the upload that the parameter uploadId names, as call->upload. Returns a status. */
int multipart_open(struct call *call);

/* CreateMultipartUpload, which a bucket of records refuses. */
bool multipart_create(struct call *call);
/* CompleteMultipartUpload. It may be repeated as long as its object is the current one. */
bool multipart_complete(struct call *call);
/* AbortMultipartUpload. */
bool multipart_abort(struct call *call);
/* ListParts. */
bool multipart_list_parts(struct call *call);

#endif
