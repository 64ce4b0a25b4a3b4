/* delete.h: the operations that delete objects or records. Deleting an absent key succeeds, unless
 * the request has a condition. */
#ifndef KHO_CLIENT_S3_API_DELETE_H
#define KHO_CLIENT_S3_API_DELETE_H

#include "client/s3/api/call.h"

/* DeleteObject. */
bool delete_object(struct call *call);
/* DeleteObjects, for up to 1,000 keys. It is not atomic, and each key has its own result. */
bool delete_objects(struct call *call);

#endif
