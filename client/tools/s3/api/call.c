/* call.c: see call.h. */
#include "client/tools/s3/api/call.h"

#include <errno.h>
#include <time.h>

#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/s3/protocol/budget.h"
#include "client/tools/s3/protocol/document.h"

void call_release(struct s3_request *request)
{
    struct call *call = request->state;
    call->bucket.store.admit = NULL; /* The gateway itself removes an unfinished upload. */
    object_writer_destroy(call->writer);
    object_upload_fini(&call->upload);
    if (call->reader.object != NULL)
        object_reader_fini(&call->reader);
    object_fini(&call->source);
    s3_hasher_fini(&call->hasher);
    call->api->wide_transfers -= call->wide;
}

/* --- Errors ----------------------------------------------------------------------------------- */

static enum s3_error error_of_class(int status)
{
    switch (kho_error_classify(status)) {
    case KHO_CLASS_TRANSIENT:
    case KHO_CLASS_UNAVAILABLE:
    case KHO_CLASS_CANCELED:
    case KHO_CLASS_BLOCKED:
    case KHO_CLASS_DENIED: /* a certificate is refused, which is not the caller's fault */
        return S3_SERVICE_UNAVAILABLE;
    default: /* this includes every write that may have taken effect */
        return S3_INTERNAL_ERROR;
    }
}

enum s3_error call_error(int status, const char **ret_message)
{
    static const struct {
        int status;
        enum s3_error error;
        const char *message; /* NULL selects the default message of the error */
    } known[] = {
        {KHO_ENOTFOUND, S3_NO_SUCH_KEY, NULL},
        {KHO_ENOCOLLECTION, S3_NO_SUCH_BUCKET, NULL},
        {KHO_ECOLLECTIONNAME, S3_INVALID_BUCKET_NAME, NULL},
        {KHO_ECOLLECTIONEXISTS, S3_BUCKET_ALREADY_EXISTS, NULL},
        {-ENOTUNIQ, S3_BUCKET_ALREADY_EXISTS,
         "A copy or a renamed collection has had this name, which keeps its erasures. "
         " Choose another name."},
        {KHO_ECHANGED, S3_CONDITIONAL_REQUEST_CONFLICT, NULL},
        {KHO_EDENIED, S3_ACCESS_DENIED,
         "The gateway lacks a grant. Only an admin's gateway can create or delete buckets."},
        {KHO_EHELD, S3_ACCESS_DENIED, "A legal hold preserves these records."},
        {KHO_ELOCKED, S3_ACCESS_DENIED,
         "The bucket is locked, so an object cannot be replaced or deleted before its lock ends."},
        {-EROFS, S3_ACCESS_DENIED, "The bucket is a mirror's copy, which can only be read."},
        {-ESTALE, S3_ACCESS_DENIED, "The bucket is fenced. Use the site that has taken over."},
        {-EKEYREVOKED, S3_ACCESS_DENIED, S3_AUTHORITY_ENDED},
        {KHO_EQUOTA, S3_QUOTA_EXCEEDED, NULL},
        {KHO_ENOSPACE, S3_INSUFFICIENT_STORAGE, NULL},
        {KHO_EFULL, S3_INSUFFICIENT_STORAGE, NULL},
        {KHO_EBUSY, S3_SLOW_DOWN, NULL},
        {KHO_ENODEBUSY, S3_SLOW_DOWN, NULL},
        {-ENOMEM, S3_SLOW_DOWN, NULL},
        {KHO_EINDOUBT, S3_INTERNAL_ERROR, "The write may or may not have taken effect."},
        {KHO_EVALUESIZE, S3_ENTITY_TOO_LARGE, "A record has at most 16 MiB."},
        {KHO_EKEYSIZE, S3_KEY_TOO_LONG, "A key has at most 980 bytes, or 1,024 for a record."},
        {KHO_EOBJECTSIZE, S3_ENTITY_TOO_LARGE, "An object has at most 64 GiB."},
        {KHO_EOBJECTNAME, S3_INVALID_ARGUMENT,
         "A key must be UTF-8, and that of an object must not contain the byte 0."},
        {KHO_ENOEXPIRY, S3_INVALID_REQUEST,
         "The bucket allows no expiry times. Run 'kho collection set NAME --expiry on'."},
        {-ETIME, S3_INVALID_ARGUMENT,
         "The expiry time is in the past. Give seconds since 1970, not a lifetime."},
        {KHO_ENOUPLOAD, S3_NO_SUCH_UPLOAD, NULL},
    };

    KHO_ASSERT(status < 0);

    /* This is the inverse of CALL_STATUS(). */
    enum s3_error error =
        status < CALL_STATUS(0) ? (enum s3_error)(CALL_STATUS(0) - status) : S3_OK;
    *ret_message = NULL;
    for (size_t i = 0; i < KHO_COUNT_OF(known); i++) {
        if (known[i].status == status) {
            error = known[i].error;
            *ret_message = known[i].message;
        }
    }

    if (error == S3_OK) {
        *ret_message = kho_strerror(status);
        return error_of_class(status);
    }
    if (*ret_message == NULL)
        *ret_message = s3_errors[error].message;
    return error;
}

bool call_check(struct call *call, int status)
{
    if (status >= 0)
        return true;

    /* SlowDown tells an SDK to lower its rate, which would not help in an outage. */
    if (status == KHO_EDEADLINE && overload_is_present(&call->api->overload)) {
        if (!call->is_hurried)
            overload_note_loss(&call->api->overload, call->request->caller);
        return s3_fail_with(call->request, S3_SLOW_DOWN,
                            "The cluster is overloaded, or the gateway's service has reached its "
                            "rate limit; reduce the rate of requests.");
    }

    const char *message;
    enum s3_error error = call_error(status, &message);
    /* The detail of a denial names the missing right. Other details name the nodes' addresses,
     * which are not the caller's business. */
    if (status == KHO_EDENIED && call->bucket.store.detail[0] != '\0')
        message = call->bucket.store.detail;
    return s3_fail_with(call->request, error, "%s", message);
}

bool call_permit(struct call *call, enum s3_right right, const char *bucket)
{
    const struct s3_credential *credential = call->request->credential;
    return s3_credential_allows(credential, right, bucket) ||
           s3_fail_with(call->request, S3_ACCESS_DENIED, "The access key is limited to %s.",
                        s3_credential_allows(credential, right, NULL) ? "other buckets"
                        : credential->only == S3_READ                 ? "reading"
                                                                      : "creating objects");
}

int call_admit(void *arg)
{
    const struct call *call = arg;
    return s3_is_authorized(call->request, time(NULL)) ? 0 : -EKEYREVOKED;
}

/* --- Buckets and keys ------------------------------------------------------------------------- */

bool bucket_is_visible(const struct kho_collection_info *info)
{
    return info->kind == KHO_COLLECTION_ORDINARY && !collection_is_reserved(info->name) &&
           (info->state == KHO_COLLECTION_LIVE || info->state == KHO_COLLECTION_MIRRORED);
}

/* Copies the visible collection of this name from a listing, and releases the listing. Returns true
 * if there is one. */
static bool bucket_take(struct kho_completion *listing, const char *name, struct bucket *ret_bucket)
{
    bool found = false;
    for (size_t i = 0; i < listing->count && !found; i++) {
        const struct kho_collection_info *info = &listing->collections[i];
        if ((found = strcmp(info->name, name) == 0 && bucket_is_visible(info))) {
            snprintf(ret_bucket->name, sizeof ret_bucket->name, "%s", name);
            ret_bucket->info = *info;
            ret_bucket->info.name = ret_bucket->name;
        }
    }
    kho_completions_release(listing, 1);
    return found;
}

int bucket_find(struct call *call, const char *name, enum map_choice map, struct bucket *ret_bucket)
{
    const bool fresh = map == NEWEST_MAP;
    struct kho_blocking *client = call->api->client;
    struct kho_completion listing;

    /* A refresh lists all collections, and so tells a missing bucket from one without a grant. */
    const struct kho_request refresh = {.operation = KHO_OP_COLLECTIONS,
                                        .deadline_ms = MAP_REFRESH_MS};
    int refreshed = fresh ? kho_blocking_call(client, &refresh, &listing) : 0;
    bool exists = fresh && bucket_take(&listing, name, ret_bucket);

    const struct kho_request lookup = {.operation = KHO_OP_COLLECTIONS_GRANTED, .collection = name};
    int status = kho_blocking_call(client, &lookup, &listing);
    if (status != 0)
        return status;
    ret_bucket->granted = bucket_take(&listing, name, ret_bucket);

    /* The client's map may be outdated, so a refusal is checked against the newest one. */
    if ((!ret_bucket->granted || ret_bucket->info.fenced) && !fresh)
        return bucket_find(call, name, NEWEST_MAP, ret_bucket);
    if (!ret_bucket->granted && !exists)
        return refreshed != 0 ? refreshed : KHO_ENOCOLLECTION;
    if (ret_bucket->info.fenced)
        return -ESTALE; /* The nodes would let an admin's gateway read and delete. */

    object_store_init(&ret_bucket->store, kho_blocking_queue(client), &ret_bucket->info);
    ret_bucket->store.actor = call->request->actor;
    ret_bucket->store.admit = call_admit;
    ret_bucket->store.admit_arg = call;
    return 0;
}

int bucket_check_key(const struct bucket *bucket, struct object_name key)
{
    if (key.len > (bucket->info.objects ? OBJECT_NAME_MAX : KHO_KEY_MAX))
        return KHO_EKEYSIZE;
    /* The byte 0 is the default separator, so it would put a name into another object's group. */
    if (key.len == 0 || !xml_is_utf8(key.bytes, key.len) ||
        (bucket->info.objects && memchr(key.bytes, 0, key.len) != NULL))
        return KHO_EOBJECTNAME;
    return 0;
}

/* --- Inputs and memory ------------------------------------------------------------------------ */

const char *call_parameter(const struct call *call, const char *name)
{
    return s3_parameter_or(call->request, name, NULL);
}

bool call_key_parameter(struct call *call, const char *name, struct object_name *ret_key)
{
    const struct s3_field *field = s3_parameter(call->request, name);
    *ret_key = field != NULL ? (struct object_name){field->value, field->value_len}
                             : (struct object_name){"", 0};
    return (ret_key->len <= KHO_KEY_MAX && xml_is_utf8(ret_key->bytes, ret_key->len)) ||
           s3_fail_with(call->request, S3_INVALID_ARGUMENT,
                        "%s must be at most 1,024 bytes of UTF-8.", name);
}

bool call_number(struct call *call, const char *name, unsigned max, unsigned *number)
{
    const char *text = strncmp(name, "x-amz-", 6) == 0 ? s3_header(call->request, name)
                                                       : call_parameter(call, name);
    uint64_t value = *number;
    if (text != NULL && !s3_parse_number(text, &value))
        return s3_fail_with(call->request, S3_INVALID_ARGUMENT, "%s must be a number.", name);
    *number = (unsigned)kho_min(value, max);
    return true;
}

int call_check_version(const char *version)
{
    return version == NULL || strcmp(version, "null") == 0 ? 0 : CALL_STATUS(S3_NO_SUCH_VERSION);
}

void *call_allocate(struct call *call, size_t size)
{
    return s3_reserve(call->request, size) ? s3_allocate(call->request, size) : NULL;
}

bool call_collect_document(struct call *call)
{
    return s3_body_collect(call->request, DOCUMENT_SIZE_MAX);
}
