/* error.h: S3's error codes, with their HTTP statuses and default messages. */
#ifndef KHO_CLIENT_TOOLS_S3_PROTOCOL_ERROR_H
#define KHO_CLIENT_TOOLS_S3_PROTOCOL_ERROR_H

/* X(name, code, HTTP status, default message) */
/* clang-format off */
#define S3_ERRORS(X) \
    X(ACCESS_DENIED, "AccessDenied", 403, "Access is denied.") \
    X(AUTHORIZATION_HEADER_MALFORMED, "AuthorizationHeaderMalformed", 400, "The header Authorization is malformed.") \
    X(AUTHORIZATION_QUERY_PARAMETERS_ERROR, "AuthorizationQueryParametersError", 400, "The presigned URL is malformed.") \
    X(BAD_DIGEST, "BadDigest", 400, "The body does not match its checksum.") \
    X(BUCKET_ALREADY_EXISTS, "BucketAlreadyExists", 409, "The bucket exists, and is not granted to this gateway.") \
    X(BUCKET_NOT_EMPTY, "BucketNotEmpty", 409, "The bucket is not empty.") \
    X(CONDITIONAL_REQUEST_CONFLICT, "ConditionalRequestConflict", 409, "Other writers keep changing the key; retry.") \
    X(CONTENT_SHA256_MISMATCH, "XAmzContentSHA256Mismatch", 400, "The body does not match the header x-amz-content-sha256.") \
    X(ENTITY_TOO_LARGE, "EntityTooLarge", 400, "The body is too large.") \
    X(ENTITY_TOO_SMALL, "EntityTooSmall", 400, "Each part but the last needs at least 5 MiB.") \
    X(INCOMPLETE_BODY, "IncompleteBody", 400, "The body does not have the declared length.") \
    X(INSUFFICIENT_STORAGE, "InsufficientStorage", 507, "The nodes have no room for more data.") \
    X(INTERNAL_ERROR, "InternalError", 500, "The request has failed; repeat it.") \
    X(INVALID_ACCESS_KEY_ID, "InvalidAccessKeyId", 403, "The gateway has no access key of that name.") \
    X(INVALID_ARGUMENT, "InvalidArgument", 400, "An argument is invalid.") \
    X(INVALID_BUCKET_NAME, "InvalidBucketName", 400, "The bucket name is invalid.") \
    X(INVALID_DIGEST, "InvalidDigest", 400, "The header Content-MD5 must be 16 bytes in base64.") \
    X(INVALID_PART, "InvalidPart", 400, "A part does not exist, or has another ETag.") \
    X(INVALID_PART_ORDER, "InvalidPartOrder", 400, "The parts must be listed in ascending order.") \
    X(INVALID_RANGE, "InvalidRange", 416, "The range lies outside the object.") \
    X(INVALID_REQUEST, "InvalidRequest", 400, "The request is invalid.") \
    X(INVALID_URI, "InvalidURI", 400, "The path or the query cannot be parsed.") \
    X(KEY_TOO_LONG, "KeyTooLongError", 400, "The key is too long.") \
    X(MALFORMED_TRAILER, "MalformedTrailerError", 400, "The trailer does not match the header x-amz-trailer.") \
    X(MALFORMED_XML, "MalformedXML", 400, "The XML is malformed, or does not follow the schema.") \
    X(METADATA_TOO_LARGE, "MetadataTooLarge", 400, "The metadata is too large.") \
    X(METHOD_NOT_ALLOWED, "MethodNotAllowed", 405, "The resource does not support this method.") \
    X(MISSING_CONTENT_LENGTH, "MissingContentLength", 411, "The request must declare the length of its body.") \
    X(NO_SUCH_BUCKET, "NoSuchBucket", 404, "The bucket does not exist.") \
    X(NO_SUCH_CORS, "NoSuchCORSConfiguration", 404, "The gateway's option cors-origins is not set.") \
    X(NO_SUCH_ENCRYPTION, "ServerSideEncryptionConfigurationNotFoundError", 404, "Only a secured cluster encrypts.") \
    X(NO_SUCH_KEY, "NoSuchKey", 404, "The key does not exist.") \
    X(NO_SUCH_LIFECYCLE, "NoSuchLifecycleConfiguration", 404, "The bucket has no retention period.") \
    X(NO_SUCH_OBJECT_LOCK, "ObjectLockConfigurationNotFoundError", 404, "The bucket has no object lock.") \
    X(NO_SUCH_POLICY, "NoSuchBucketPolicy", 404, "The bucket has no policy; kho's grants apply.") \
    X(NO_SUCH_REPLICATION, "ReplicationConfigurationNotFoundError", 404, "The bucket has no replication rules.") \
    X(NO_SUCH_TAG_SET, "NoSuchTagSet", 404, "The bucket has no tags.") \
    X(NO_SUCH_UPLOAD, "NoSuchUpload", 404, "The upload does not exist; it may have been completed or aborted.") \
    X(NO_SUCH_VERSION, "NoSuchVersion", 404, "The gateway keeps no versions; the only one is 'null'.") \
    X(NO_SUCH_WEBSITE, "NoSuchWebsiteConfiguration", 404, "The bucket is not a website.") \
    X(NOT_IMPLEMENTED, "NotImplemented", 501, "The gateway does not support this request.") \
    X(OPERATION_ABORTED, "OperationAborted", 409, "The object was erased or its bucket was replaced during the upload.") \
    X(PRECONDITION_FAILED, "PreconditionFailed", 412, "A condition of the request is false.") \
    X(QUOTA_EXCEEDED, "QuotaExceeded", 403, "The bucket's quota is used up; deleted objects count until they are swept.") \
    X(REQUEST_HEADER_SECTION_TOO_LARGE, "RequestHeaderSectionTooLarge", 400, "The request has too many headers or parameters.") \
    X(REQUEST_TIME_TOO_SKEWED, "RequestTimeTooSkewed", 403, "The request's time differs from the gateway's by more than 15 minutes.") \
    X(REQUEST_TIMEOUT, "RequestTimeout", 400, "The body has arrived too slowly.") \
    X(SERVICE_UNAVAILABLE, "ServiceUnavailable", 503, "The cluster is unavailable; retry later.") \
    X(SIGNATURE_DOES_NOT_MATCH, "SignatureDoesNotMatch", 403, "The signature is wrong; check the secret of the access key.") \
    X(SLOW_DOWN, "SlowDown", 503, "The gateway is overloaded; reduce the rate of requests.")
/* clang-format on */

#define S3_ERROR_NAME(name, code, status, message) S3_##name,
enum s3_error { S3_OK, S3_ERRORS(S3_ERROR_NAME) S3_ERROR_COUNT };

struct s3_error_info {
    const char *code;
    unsigned status;
    const char *message;
};

/* The entry of each error. That of S3_OK is empty. */
extern const struct s3_error_info s3_errors[S3_ERROR_COUNT];

#endif
