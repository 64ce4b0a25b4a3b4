/* get.h: the operations that read one object or record. */
#ifndef KHO_CLIENT_S3_API_GET_H
#define KHO_CLIENT_S3_API_GET_H

#include "client/s3/api/call.h"

/* GetObject and HeadObject. A record or a small object costs one read. */
bool get_object(struct call *call);
/* GetObjectAttributes. */
bool get_attributes(struct call *call);
/* GetObjectTagging, which finds no tags. The AWS CLI calls it before it copies a large object. */
bool get_tags(struct call *call);

#endif
