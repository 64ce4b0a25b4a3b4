/* api.h: S3's operations. The server calls these functions from many threads at once.
 *
 * For each authenticated request, it calls api_begin(), reads the body, and calls api_finish().
 * Once a step has failed, the later ones are skipped. */
#ifndef KHO_CLIENT_TOOLS_S3_API_API_H
#define KHO_CLIENT_TOOLS_S3_API_API_H

#include "client/tools/s3/api/shared.h"
#include "client/tools/s3/protocol/request.h"

/* Prepares the private members, once the clients are set. */
void api_init(struct api *api);
/* Checks the request's headers, and chooses where its body goes (protocol/body.h). It may call
 * s3_fail(), but must not respond otherwise, or make a change visible. */
void api_begin(struct api *api, struct s3_request *request);
/* Performs the operation, and responds. The whole body has arrived, and has been verified. A long
 * operation performs one step per call, and finally responds with an error or an XML document. */
void api_finish(struct s3_request *request);

#endif
