/* cors.c: see cors.h. */
#include "client/tools/s3/protocol/cors.h"

#include <regex.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/text.h"

#define ORIGIN       "[a-z]+://([a-z0-9._-]+|\\[[0-9a-f:]+])(:[0-9]+)?"
#define DEFAULT_PORT "(http://[^,]*:80|https://[^,]*:443)(,|$)"

static bool matches(const char *text, const char *pattern)
{
    regex_t regex;
    KHO_ASSERT(regcomp(&regex, pattern, REG_EXTENDED | REG_NOSUB) == 0);
    bool found = regexec(&regex, text, 0, NULL, 0) == 0;
    regfree(&regex);
    return found;
}

bool cors_origins_valid(const char *origins)
{
    return origins == NULL ||
           (matches(origins, "^" ORIGIN "(," ORIGIN ")*$") && !matches(origins, DEFAULT_PORT));
}

bool cors_respond(struct s3_request *request, const char *origins)
{
    const char *origin = s3_header(request, "origin");
    const char *headers = s3_header(request, "access-control-request-headers");
    if (origin == NULL || s3_header(request, "access-control-request-method") == NULL)
        return s3_fail_with(request, S3_INVALID_REQUEST,
                            "OPTIONS needs Origin and Access-Control-Request-Method.");
    if (!name_list_has(origins, origin))
        return s3_fail_with(request, S3_ACCESS_DENIED,
                            "The gateway's option cors-origins does not list %s.", origin);
    s3_add_header(request, "Access-Control-Allow-Methods", "GET, HEAD, PUT, POST, DELETE");
    if (headers != NULL)
        s3_add_header(request, "Access-Control-Allow-Headers", "%s", headers);
    s3_add_header(request, "Access-Control-Max-Age", "600");
    return s3_respond(request, 200);
}

void cors_add_headers(struct s3_request *request, const char *origins)
{
    const char *origin = s3_header(request, "origin");
    if (origins != NULL)
        s3_add_header(request, "Vary", "Origin");
    if (origin != NULL && name_list_has(origins, origin)) {
        s3_add_header(request, "Access-Control-Allow-Origin", "%s", origin);
        s3_add_header(request, "Access-Control-Expose-Headers", "ETag, *");
    }
}
