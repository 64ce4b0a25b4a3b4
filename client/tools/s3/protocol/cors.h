/* cors.h: tells browsers which pages may call the gateway, by the CORS protocol of the Fetch
 * standard. This grants no access, because each request still needs its signature.
 *
 * `origins` is a list such as "https://a.example,http://localhost:8000", or NULL for none. */
#ifndef KHO_CLIENT_TOOLS_S3_PROTOCOL_CORS_H
#define KHO_CLIENT_TOOLS_S3_PROTOCOL_CORS_H

#include "client/tools/s3/protocol/request.h"

/* Returns true if each origin is written as browsers send it. No other could ever match. */
bool cors_origins_valid(const char *origins);
/* Responds to a preflight request, which has the method OPTIONS and is never authenticated. */
bool cors_respond(struct s3_request *request, const char *origins);
/* Adds the headers that let a page of these origins read the response, which may be an error. */
void cors_add_headers(struct s3_request *request, const char *origins);

#endif
