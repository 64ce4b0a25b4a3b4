/* operations.h: the operations to which api.c routes a request.
 *
 * Each responds to the request. Its bucket has been found, and its key has been checked. */
#ifndef KHO_CLIENT_TOOLS_S3_API_OPERATIONS_H
#define KHO_CLIENT_TOOLS_S3_API_OPERATIONS_H

#include "client/tools/s3/api/call.h"

/* --- bucket.c --------------------------------------------------------------------------------- */

/* ListBuckets, which shows the buckets on which the gateway has a right. The map does not record
 * when a collection was created, so every CreationDate is in 1970. */
bool bucket_list(struct call *call);
/* CreateBucket, for objects. It also succeeds if the bucket exists and is granted. */
bool bucket_create(struct call *call);
/* DeleteBucket. It never deletes an acknowledged object, even if that is written meanwhile. */
bool bucket_delete(struct call *call);
/* HeadBucket. */
bool bucket_head(struct call *call);

/* --- setting.c -------------------------------------------------------------------------------- */

/* The parameters that select a setting of a key or of a bucket. */
#define KEY_SETTINGS "acl,tagging"
#define BUCKET_SETTINGS                                                                            \
    KEY_SETTINGS ",accelerate,cors,encryption,lifecycle,location,logging,notification,"            \
                 "object-lock,ownershipControls,policy,policyStatus,publicAccessBlock,"            \
                 "replication,requestPayment,versioning,website"

/* GetObjectAcl, GetBucketPolicy and the like. */
bool setting_get(struct call *call);
/* These two succeed if they would change nothing, and otherwise respond with 501. */
bool setting_put(struct call *call);
bool setting_delete(struct call *call);

/* --- list.c ----------------------------------------------------------------------------------- */

/* ListObjects, ListObjectsV2 and ListObjectVersions, in which each key has the one version "null".
 * Each key in the range, present or absent, is as a get would have found it at some moment of the
 * request. A listing is not a snapshot. */
bool list_keys(struct call *call);
/* All callers share a key table, so the nodes do not see who lists what. This looks up the keys, to
 * give each an audit entry with the caller as its actor. Returns 0, or an error if one may be
 * missing. */
int list_audit(struct call *call, const struct kho_item *keys, size_t count);
/* Fails a listing with an error of a key table or of a look-up, and returns false. */
bool list_fail(struct s3_request *request, int error);

/* --- get.c ------------------------------------------------------------------------------------ */

/* GetObject and HeadObject. A record or a small object costs one read. */
bool get_object(struct call *call);
/* GetObjectAttributes. */
bool get_attributes(struct call *call);

/* --- put.c ------------------------------------------------------------------------------------ */

#define COPY_SOURCE "x-amz-copy-source"

/* Chooses where the body goes. Nothing is visible before put_finish(). */
bool put_begin(struct call *call);
/* Without a condition, a record or a small object costs one write. */
bool put_finish(struct call *call);

/* --- delete.c --------------------------------------------------------------------------------- */

/* DeleteObject. */
bool delete_object(struct call *call);
/* DeleteObjects, for up to 1,000 keys. It is not atomic, and each key has its own result. */
bool delete_objects(struct call *call);

/* --- multipart.c ------------------------------------------------------------------------------ */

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
/* ListMultipartUploads (upload_list.c), in the order of the keys and then of the ids. */
bool upload_list(struct call *call);

#endif
