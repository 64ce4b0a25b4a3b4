/* bucket.h: the operations on whole buckets. A bucket is a collection, so creating or deleting one
 * needs an admin's certificate. */
#ifndef KHO_CLIENT_S3_API_BUCKET_H
#define KHO_CLIENT_S3_API_BUCKET_H

#include "client/s3/api/call.h"

/* ListBuckets, which shows the buckets on which the gateway has a right. The map does not record
 * when a collection was created, so every CreationDate is in 1970. */
bool bucket_list(struct call *call);
/* CreateBucket, for objects. It also succeeds if the bucket exists and is granted. */
bool bucket_create(struct call *call);
/* DeleteBucket. It never deletes an acknowledged object, even if that is written meanwhile. */
bool bucket_delete(struct call *call);
/* HeadBucket. */
bool bucket_head(struct call *call);
/* GetBucketLocation and GetBucketVersioning. A gateway has no region, and keeps no versions. */
bool bucket_describe(struct call *call);

#endif
