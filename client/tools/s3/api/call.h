/* call.h: the state of one S3 operation, and the steps that all operations share.
 *
 * A function of this directory that returns bool returns false after it has answered the request
 * with an error, unless its comment says otherwise. */
#ifndef KHO_CLIENT_TOOLS_S3_API_CALL_H
#define KHO_CLIENT_TOOLS_S3_API_CALL_H

#include "client/tools/object/upload.h"
#include "client/tools/s3/api/condition.h"
#include "client/tools/s3/api/shared.h"
#include "client/tools/s3/protocol/request.h"
#include "client/tools/s3/protocol/signature.h"

struct bucket {
    struct kho_collection_info info;
    char name[65];
    bool granted; /* the gateway has some right on it; the nodes decide about each request */
    struct object_store store;
};

struct call {
    struct api *api;
    struct s3_request *request;
    const struct route *route;
    struct bucket bucket;
    uint64_t bucket_found_ns; /* when `bucket` was looked up */
    struct object_name name;  /* the request's key */
    struct condition condition;
    uint32_t expires_s;         /* for what the call writes, as in struct kho_item */
    struct kho_version written; /* the version that it has written, or zero */
    /* call_release() frees the following members, if the operation has used them. */
    struct object source; /* what a get or a copy reads */
    struct object_reader reader;
    const void *fetched; /* the next bytes of a response, which the reader has already returned */
    size_t fetched_len;
    struct object_upload upload;
    struct object_writer *writer;
    size_t unsent_len;       /* of the writer's incomplete chunk */
    struct s3_hasher hasher; /* of the bytes that a copy has read */
    uint8_t *copied;         /* those bytes, if it joins chunks into a record */
    size_t copied_len;
    bool wide;       /* the call counts in `wide_transfers` */
    bool has_turn;   /* see transfer.h */
    bool is_hurried; /* its first request to the nodes has a short deadline (overload.h) */
};

/* The `release` of a request whose state is a call. */
void call_release(struct s3_request *request);

/* --- Errors ----------------------------------------------------------------------------------- */

/* A *status* is 0, an error of libkho or of client/lib/object, or CALL_STATUS() of an S3 error. */
#define CALL_STATUS(s3_error) (-4000 - (int)(s3_error))

/* Returns the S3 error for a negative status. *ret_message is a static text. */
enum s3_error call_error(int status, const char **ret_message);
/* Returns true if `status` is not negative. Otherwise it answers the request with the error. */
bool call_check(struct call *call, int status);

/* Checks that the limits of the access key allow this right on this bucket, which may be NULL. */
bool call_permit(struct call *call, enum s3_right right, const char *bucket);
/* Returns 0 while the request is authorized, and otherwise a status. `arg` is the call. The store
 * of each bucket checks this before every request to the nodes. */
int call_admit(void *arg);

/* --- Buckets and keys ------------------------------------------------------------------------- */

/* How long a request waits for the newest map. It then uses the client's, so that it does not
 * depend on the map authority. */
enum { MAP_REFRESH_MS = 2000 };

/* Returns true if S3 shows the collection. That excludes kho's own collections, holds, ledgers, the
 * trash, and collections that are still being filled. */
bool bucket_is_visible(const struct kho_collection_info *info);

enum map_choice { CACHED_MAP, NEWEST_MAP };
/* Looks up a visible collection, and returns a status. With CACHED_MAP, it does no I/O if the
 * client's map has the collection and a grant for it, and the collection is not fenced. */
int bucket_find(struct call *call, const char *name, enum map_choice map,
                struct bucket *ret_bucket);
/* Returns 0 if the bucket can have this key, and otherwise a status. */
int bucket_check_key(const struct bucket *bucket, struct object_name key);

/* --- Inputs and memory ------------------------------------------------------------------------ */

enum { PAGE_ENTRIES_MAX = 1000 }; /* the keys, uploads or parts in one response */

/* Returns the value of a query parameter, or NULL. */
const char *call_parameter(const struct call *call, const char *name);
/* Gets a parameter that is compared with keys, and ends with a zero byte. It is empty if absent. */
bool call_key_parameter(struct call *call, const char *name, struct object_name *ret_key);
/* Parses the header `name` if that begins with "x-amz-", and otherwise the parameter. A larger
 * number becomes `max`. If the request lacks it, *number stays as it is. */
bool call_number(struct call *call, const char *name, unsigned max, unsigned *number);
/* Returns 0 if a version's id is NULL or "null", which is the only version, or else a status. */
int call_check_version(const char *version);
/* What an operation reserves before it reads a bucket's whole feed. */
enum { CALL_FEED_BYTES = 8 << 20 };
/* Reserves and allocates zeroed memory until the request ends. Returns NULL after an error. */
void *call_allocate(struct call *call, size_t size);
/* The first step of an operation whose body is an XML document. */
bool call_collect_document(struct call *call);

#endif
