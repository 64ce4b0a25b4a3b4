/* api.c: routes a request to its operation.
 *
 * A request is refused with 501 unless a route knows all of its parameters. Otherwise an unknown
 * operation, such as PUT /BUCKET/KEY?retention, would be taken for PutObject. */
#include "client/s3/api/api.h"

#include <errno.h>

#include <internal/base/clock.h>

#include "client/s3/api/operations.h"

/* After a body has taken this long, the bucket is looked up again. */
#define BUCKET_RECHECK_NS 100000000u

enum scope { SERVICE, BUCKET, KEY };

#define LIST_PARAMETERS                                                                            \
    "versions list-type prefix delimiter max-keys encoding-type marker continuation-token "        \
    "start-after fetch-owner key-marker version-id-marker"
#define UPLOADS_PARAMETERS "prefix delimiter max-uploads encoding-type key-marker upload-id-marker"
#define GET_PARAMETERS                                                                             \
    "versionId partNumber response-cache-control response-content-disposition "                    \
    "response-content-encoding response-content-language response-content-type response-expires"

/* The first route with the request's scope, method and selector applies. */
static const struct route {
    enum scope scope;
    enum s3_method method;
    const char *selector;              /* a parameter that the request must have, or NULL */
    const char *parameters;            /* the others that it may have */
    bool (*begin)(struct call *call);  /* chooses where the body goes; NULL discards it */
    bool (*finish)(struct call *call); /* performs the operation, and responds */
} ROUTES[] = {
    {SERVICE, S3_GET, NULL, "prefix max-buckets continuation-token", NULL, bucket_list},

    {BUCKET, S3_GET, "location", "", NULL, bucket_describe},
    {BUCKET, S3_GET, "versioning", "", NULL, bucket_describe},
    {BUCKET, S3_GET, "uploads", UPLOADS_PARAMETERS, NULL, upload_list},
    {BUCKET, S3_GET, NULL, LIST_PARAMETERS, NULL, list_keys},
    {BUCKET, S3_HEAD, NULL, "", NULL, bucket_head},
    {BUCKET, S3_PUT, NULL, "", call_collect_document, bucket_create},
    {BUCKET, S3_POST, "delete", "", call_collect_document, delete_objects},
    {BUCKET, S3_DELETE, NULL, "", NULL, bucket_delete},

    {KEY, S3_GET, "uploadId", "max-parts part-number-marker", NULL, multipart_list_parts},
    {KEY, S3_GET, "attributes", "versionId", NULL, get_attributes},
    {KEY, S3_GET, "tagging", "versionId", NULL, get_tags},
    {KEY, S3_GET, NULL, GET_PARAMETERS, NULL, get_object},
    {KEY, S3_HEAD, NULL, GET_PARAMETERS, NULL, get_object},
    {KEY, S3_PUT, "uploadId", "partNumber", put_begin, put_finish},
    {KEY, S3_PUT, NULL, "", put_begin, put_finish},
    {KEY, S3_POST, "uploads", "", NULL, multipart_create},
    {KEY, S3_POST, "uploadId", "", call_collect_document, multipart_complete},
    {KEY, S3_DELETE, "uploadId", "", NULL, multipart_abort},
    {KEY, S3_DELETE, NULL, "versionId", NULL, delete_object},
};

/* The headers that ask for a feature which the gateway lacks. */
static const struct feature {
    const char *prefix;   /* of the header's name */
    const char *accepted; /* the value that asks for nothing, or NULL */
} UNSUPPORTED[] = {
    {"x-amz-acl", "private"},
    {"x-amz-grant-", NULL},
    {"x-amz-object-ownership", "BucketOwnerEnforced"},
    {"x-amz-expected-bucket-owner", "kho"},
    {"x-amz-source-expected-bucket-owner", "kho"},
    {"x-amz-server-side-encryption", NULL},
    {"x-amz-copy-source-server-side-encryption", NULL},
    {"x-amz-object-lock-", "OFF"},
    {"x-amz-bucket-object-lock-", "false"},
    {"x-amz-tagging", ""},
    {"x-amz-storage-class", "STANDARD"},
    {"x-amz-website-redirect-location", NULL},
    {"x-amz-write-offset-bytes", NULL},
    {"content-range", NULL},
    {"x-amz-if-match-initiated-time", NULL},
};

static bool headers_supported(struct s3_request *request)
{
    for (size_t i = 0; i < request->header_count; i++) {
        const struct s3_field *header = &request->headers[i];
        /* Without tags, a copy has the same result whether it keeps or replaces them. */
        if (strcmp(header->name, "x-amz-tagging-directive") == 0)
            continue;
        for (const struct feature *f = UNSUPPORTED; f < UNSUPPORTED + KHO_COUNT_OF(UNSUPPORTED);
             f++)
            if (strncmp(header->name, f->prefix, strlen(f->prefix)) == 0 &&
                (f->accepted == NULL || strcasecmp(header->value, f->accepted) != 0))
                return s3_fail_with(request, S3_NOT_IMPLEMENTED,
                                    "The gateway does not support what the header %s asks for.",
                                    header->name);
    }
    return true;
}

static bool route_knows(const struct route *route, const char *name)
{
    /* S3 ignores parameters that begin with "x-", with which clients label their requests. */
    if (strncmp(name, "x-", 2) == 0 || (route->selector != NULL && !strcmp(name, route->selector)))
        return true;
    for (const char *word = route->parameters; *word != '\0'; word += strspn(word, " ")) {
        size_t len = strcspn(word, " ");
        if (kho_bytes_equal(word, len, name, strlen(name)))
            return true;
        word += len;
    }
    return false;
}

/* Returns the request's route, or NULL after s3_fail(). */
static const struct route *route_find(struct s3_request *request)
{
    enum scope scope = request->bucket == NULL ? SERVICE : request->key == NULL ? BUCKET : KEY;
    for (const struct route *route = ROUTES; route < ROUTES + KHO_COUNT_OF(ROUTES); route++) {
        if (route->scope != scope || route->method != request->method ||
            (route->selector != NULL && s3_parameter(request, route->selector) == NULL))
            continue;
        for (size_t i = 0; i < request->parameter_count; i++) {
            const char *name = request->parameters[i].name;
            if (!route_knows(route, name)) {
                s3_fail_with(request, S3_NOT_IMPLEMENTED,
                             "The gateway does not support the parameter '%s' here.", name);
                return NULL;
            }
        }
        return route;
    }
    s3_fail(request, S3_NOT_IMPLEMENTED);
    return NULL;
}

static bool is_read(const struct route *route)
{
    return route->method == S3_GET || route->method == S3_HEAD;
}

/* Looks up the request's bucket, and checks its key. Returns a status. */
static int target_find(struct call *call)
{
    const struct route *route = call->route;
    if (route->scope == SERVICE || route->finish == bucket_create)
        return 0;
    /* These operations ask no node, which would reveal an outdated map. */
    bool fresh = route->finish == bucket_head || route->finish == bucket_describe;
    int status = bucket_find(call, call->request->bucket, fresh, &call->bucket);
    /* The nodes would let an admin change a mirror's copy, which would then differ for good. Only a
     * fresh map shows whether the copy has been promoted. */
    if (status == 0 && !is_read(route) && call->bucket.info.state == KHO_COLLECTION_MIRRORED)
        status = bucket_find(call, call->request->bucket, true, &call->bucket);
    if (status == 0 && !is_read(route) && call->bucket.info.state == KHO_COLLECTION_MIRRORED)
        status = -EROFS;
    if (status == 0 && route->scope == KEY)
        status = bucket_check_key(&call->bucket, call->name);
    return status != 0 ? status : call_check_version(call_parameter(call, "versionId"));
}

void api_begin(struct api *api, struct s3_request *request)
{
    const struct route *route = route_find(request);
    if (route == NULL || !headers_supported(request))
        return;
    struct call *call = s3_allocate(request, sizeof *call);
    *call = (struct call){
        .api = api,
        .request = request,
        .route = route,
        .name = {request->key, request->key_len},
        .condition = {.match = s3_header(request, "if-match"),
                      .none_match = s3_header(request, "if-none-match"),
                      .modified_since =
                          is_read(route) ? s3_header(request, "if-modified-since") : NULL,
                      .unmodified_since = s3_header(request, "if-unmodified-since")}};
    request->state = call;
    request->release = call_release;
    if (call_check(call, target_find(call)) && route->begin != NULL)
        route->begin(call);
    call->bucket_found_ns = clock_ns();
}

/* While a body arrives, its bucket's name may pass to another collection, even of the other kind.
 * Returns 0 if it has not, and otherwise a status. */
static int bucket_recheck(struct call *call)
{
    struct bucket now;
    if (call->bucket.info.name == NULL || clock_ns() - call->bucket_found_ns < BUCKET_RECHECK_NS)
        return 0;
    int status = bucket_find(call, call->bucket.name, false, &now);
    return status == 0 && now.info.id != call->bucket.info.id ? KHO_ECOLLECTIONGONE : status;
}

void api_finish(struct s3_request *request)
{
    struct call *call = request->state;
    if (!call_check(call, bucket_recheck(call)) || !call_check(call, call_admit(call)))
        return;
    call->route->finish(call);
    /* A read may have waited, and have seen what was written after its authority had ended. */
    if (is_read(call->route) && call_check(call, call_admit(call)))
        request->expires_s = 0;
}
