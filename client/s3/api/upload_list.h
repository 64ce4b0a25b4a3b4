/* upload_list.h: ListMultipartUploads, in the order of the keys and then of the ids.
 *
 * No index of the uploads exists, so each page reads the keys of the whole bucket. */
#ifndef KHO_CLIENT_S3_API_UPLOAD_LIST_H
#define KHO_CLIENT_S3_API_UPLOAD_LIST_H

#include "client/s3/api/call.h"

bool upload_list(struct call *call);

#endif
