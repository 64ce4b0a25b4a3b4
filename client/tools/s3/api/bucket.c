/* bucket.c: the operations on whole buckets. A bucket is a collection, so creating or deleting one
 * needs an admin's certificate.
 *
 * To delete a bucket, the gateway moves it to the trash, which stops all writers. It then checks
 * once more that the bucket is empty, and either deletes it or brings it back. If the gateway is
 * killed in between, the bucket stays in the trash, where an admin can recover it. */
#include "client/tools/s3/api/operations.h"

#include <arpa/inet.h>
#include <pthread.h>

#include <internal/program/logger.h>

#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/collection/locked_drop.h"
#include "client/tools/ops/collection/rename.h"
#include "client/tools/s3/protocol/budget.h"
#include "client/tools/s3/protocol/document.h"

enum { BUCKETS_PER_PAGE_MAX = 10000 };

static int name_compare(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

bool bucket_list(struct call *call)
{
    const char *prefix = call_parameter(call, "prefix");
    const char *after = call_parameter(call, "continuation-token");
    unsigned max = BUCKETS_PER_PAGE_MAX;
    struct kho_completion granted;

    /* The granted collections come from the client's map. If this fails, the older map serves. */
    (void)api_refresh_map(call->api->client, MAP_REFRESH_MS);
    const struct kho_request lookup = {.operation = KHO_OP_COLLECTIONS_GRANTED};
    if (!call_number(call, "max-buckets", max, &max) ||
        !call_check(call, kho_blocking_call(call->api->client, &lookup, &granted)))
        return false;

    const char **names = s3_allocate(call->request, granted.count * sizeof *names);
    size_t count = 0;
    for (size_t i = 0; i < granted.count; i++) {
        const char *name = granted.collections[i].name;
        if (bucket_is_visible(&granted.collections[i]) &&
            s3_credential_allows(call->request->credential, S3_ANY_RIGHT, name) &&
            (prefix == NULL || strncmp(name, prefix, strlen(prefix)) == 0) &&
            (after == NULL || strcmp(name, after) > 0))
            names[count++] = name;
    }
    qsort(names, count, sizeof *names, name_compare);

    /* The token for the next page is the last name of this one. The map does not record when a
     * collection was created, so each date is 0. */
    struct xml xml;
    xml_begin(&xml, "ListAllMyBucketsResult");
    xml_owner(&xml, "Owner");
    xml_text(&xml, "Prefix", prefix);
    xml_text(&xml, "ContinuationToken", count > max && max > 0 ? names[max - 1] : NULL);
    xml_open(&xml, "Buckets");
    for (size_t i = 0; i < kho_min(count, max); i++) {
        xml_open(&xml, "Bucket");
        xml_text(&xml, "Name", names[i]);
        xml_time(&xml, "CreationDate", 0);
        xml_close(&xml);
    }

    kho_completions_release(&granted, 1);
    return s3_respond_xml(call->request, &xml);
}

bool bucket_head(struct call *call)
{
    return call_check(call, call->bucket.granted ? 0 : KHO_EDENIED) &&
           s3_respond(call->request, 200);
}

/* --- Creating --------------------------------------------------------------------------------- */

/* S3's rules are stricter than kho's, because a bucket's name may be part of a host name. */
static bool name_valid(const char *name)
{
    size_t len = strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789.-");
    struct in_addr address;
    return name[len] == '\0' && len >= 3 && len <= 63 && strchr(".-", name[0]) == NULL &&
           strchr(".-", name[len - 1]) == NULL && strstr(name, "..") == NULL &&
           inet_pton(AF_INET, name, &address) != 1 && !collection_is_reserved(name);
}

/* Any region is accepted. Sets *arg if the configuration asks for anything else, such as tags. */
static bool on_element(const char *item, const char *field, const char *text, void *arg)
{
    (void)field;
    (void)text;
    *(bool *)arg |= strcmp(item, "LocationConstraint") != 0;
    return true;
}

bool bucket_create(struct call *call)
{
    struct s3_request *request = call->request;
    bool unsupported = false;
    if (request->body.len > 0 &&
        !document_parse((const char *)request->body.bytes, request->body.len,
                        "CreateBucketConfiguration", on_element, &unsupported))
        return s3_fail(request, S3_MALFORMED_XML);
    if (unsupported)
        return s3_fail(request, S3_NOT_IMPLEMENTED);

    int status = bucket_find(call, request->bucket, NEWEST_MAP, &call->bucket);
    if (status == KHO_ENOCOLLECTION) {
        const struct kho_request creation = {.operation = KHO_OP_COLLECTION_CREATE,
                                             .flags = KHO_REQUEST_OBJECTS,
                                             .collection = request->bucket};

        /* The route's right is enough to confirm that a bucket exists, but not to create one. */
        if (!call_permit(call, S3_CHANGE, request->bucket))
            return false;
        if (!name_valid(request->bucket))
            return s3_fail_with(request, S3_INVALID_BUCKET_NAME,
                                "Use 3 to 63 of a-z, 0-9, '.' and '-', and not the prefix 'kho.'.");

        /* Another request may have created the bucket meanwhile, which counts as success. */
        status = kho_blocking_call(call->api->client, &creation, NULL);
        if (status == 0 || status == KHO_ECOLLECTIONEXISTS)
            status = bucket_find(call, request->bucket, CACHED_MAP, &call->bucket);
    }

    /* The name belongs to a collection that S3 does not show, or that is not granted. */
    if (status == KHO_ENOCOLLECTION || (status == 0 && !call->bucket.granted))
        status = KHO_ECOLLECTIONEXISTS;
    if (!call_check(call, status))
        return false;

    s3_add_header(request, "Location", "/%s", call->bucket.name);
    return s3_respond(request, 200);
}

/* --- Deleting --------------------------------------------------------------------------------- */

/* Keys that are not UTF-8 count as records, but uploads and garbage do not count as objects. */
static int refuse_content(const struct kho_result *change, void *arg)
{
    const struct object_store *store = arg;
    return change->deleted || (store->objects && !object_key_is_head(change->key, change->key_len))
               ? 0
               : CALL_STATUS(S3_BUCKET_NOT_EMPTY);
}

/* Returns 0 if the collection is empty, and otherwise a status. It reads no value. */
static int check_empty(struct object_store store)
{
    return object_feed_round(&store, &(struct kho_feed_cursor){{0}}, refuse_content, &store);
}

static int delete_through_trash(struct api *api, struct connection *connection,
                                const struct bucket *bucket)
{
    char trash_name[sizeof KHO_TRASH_PREFIX + 10];
    struct object_store trashed = bucket->store;
    struct ops_error error;
    snprintf(trash_name, sizeof trash_name, KHO_TRASH_PREFIX "%u", bucket->info.id);
    trashed.collection = trash_name;

    /* The drop goes by name, so the name must still belong to the collection that was checked. */
    connection_refresh(connection);
    if (connection_collection_id(connection, bucket->name) != bucket->info.id)
        return KHO_ENOCOLLECTION;

    /* A drop that has failed temporarily may have been committed all the same. */
    int status = locked_drop(connection, bucket->name, false, NULL, &error);
    if (status != 0)
        return kho_error_is_retryable(status) ? KHO_EINDOUBT : status;

    /* A writer may have added something since the first check. The trash has stopped all writers,
     * so this check is final. */
    status = api_refresh_map(api->client, 0);
    if (status == 0)
        status = check_empty(trashed);

    /* An empty bucket is deleted permanently. In any other case, it gets its name back. */
    const struct rename back = {.from = trash_name, .to = bucket->name};
    int rc = status == 0 ? collection_drop(connection, trash_name, true, &error)
                         : rename_run(connection, &back, &error);
    if (rc == 0)
        return status;

    logger_write(LEVEL_ERROR, "bucket %s may be left in the trash (see 'kho trash ls'): %s",
                 bucket->name, error.message);

    /* An empty bucket in the trash is gone as far as S3 can see, so its deletion has succeeded. */
    return status == 0 ? 0 : KHO_EINDOUBT;
}

bool bucket_delete(struct call *call)
{
    static pthread_mutex_t deleting = PTHREAD_MUTEX_INITIALIZER;
    struct api *api = call->api;
    struct connection *connection = NULL;
    struct ops_error error;
    if (!s3_reserve(call->request, CALL_FEED_BYTES) ||
        !call_check(call, check_empty(call->bucket.store)))
        return false;

    /* The blocking client cannot drop a collection, and connections are not for several threads. */
    pthread_mutex_lock(&deleting);
    int status = connection_create(api->target, &connection, &error);
    if (status == 0)
        status = delete_through_trash(api, connection, &call->bucket);
    connection_close(connection);
    pthread_mutex_unlock(&deleting);

    return call_check(call, status) && s3_respond(call->request, 204);
}
