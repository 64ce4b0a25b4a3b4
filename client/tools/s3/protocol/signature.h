/* signature.h: authenticates requests. It implements AWS Signature Version 4 in the header
 * Authorization, in presigned URLs and in the chunks of a body, for any region. It also accepts
 * presigned URLs of Version 2 for single objects, because boto3 and s3cmd create those by default.
 */
#ifndef KHO_CLIENT_TOOLS_S3_PROTOCOL_SIGNATURE_H
#define KHO_CLIENT_TOOLS_S3_PROTOCOL_SIGNATURE_H

#include "client/tools/s3/protocol/request.h"

enum { S3_SECRET_MAX = 128, S3_BUCKET_LIST_MAX = 1000, S3_SCOPE_MAX = 100, S3_SIGNATURE_SIZE = 32 };

/* What an operation needs from its access key. S3_CHANGE is replacing or deleting. */
enum s3_right { S3_ANY_RIGHT, S3_READ, S3_CREATE, S3_CHANGE };

/* The secret of an access key, and its limits. */
struct s3_credential {
    char secret[S3_SECRET_MAX + 1];
    char buckets[S3_BUCKET_LIST_MAX + 1]; /* such as "a,b"; empty for all buckets */
    enum s3_right only;
};

/* Returns true if the limits allow this right on this bucket, which may be NULL. */
bool s3_credential_allows(const struct s3_credential *credential, enum s3_right right,
                          const char *bucket);

/* Copies the credential of an access key. Returns false if there is no such key. */
typedef bool (*s3_credential_cb)(const char *name, struct s3_credential *ret_credential, void *arg);

/* Each connection has one signer. Set the first two members, and zero the rest. */
struct s3_signer {
    s3_credential_cb find_credential;
    void *arg;
    /* The signing key, and what it was derived from. The next request usually has the same. */
    char secret[S3_SECRET_MAX + 1], scope[S3_SCOPE_MAX + 1];
    uint8_t key[S3_SIGNATURE_SIZE];
    char time[sizeof "20260131T120000Z"];     /* of the request */
    char previous[2 * S3_SIGNATURE_SIZE + 1]; /* the request's latest signature, or empty */
};

/* Checks the signature of a parsed request, and its time against `now_s` (seconds since 1970). It
 * then sets the request's access key and actor, and moves the x-amz-* parameters to the headers.
 * The body is not verified yet. Returns false after s3_fail(). */
bool s3_authenticate(struct s3_request *request, struct s3_signer *signer, int64_t now_s);

/* Returns true if an authenticated request may still continue. Its access key must still exist with
 * the same secret, and without narrower limits. The request must not have expired either. */
bool s3_is_authorized(const struct s3_request *request, int64_t now_s);
#define S3_AUTHORITY_ENDED "The access key was revoked or limited, or the request has expired."

/* Returns true if `signature` is that of the request's next chunk, or of its trailer. `hash` is the
 * SHA-256 of the chunk's data, or of the trailer's lines. */
bool s3_signer_check_chunk(struct s3_signer *signer, bool is_trailer,
                           const struct s3_checksum *hash, const char *signature);

#endif
