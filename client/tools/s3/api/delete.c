/* delete.c: the operations that delete objects or records. Deleting an absent key succeeds, unless
 * the request has a condition that needs a match. */
#include "client/tools/s3/api/operations.h"

#include "client/tools/s3/api/record.h"
#include "client/tools/s3/protocol/budget.h"
#include "client/tools/s3/protocol/document.h"

enum { KEYS_MAX = 1000 };

struct deletion {
    const char *key, *version;
    struct condition condition;
    int status;
};

struct batch {
    struct call *call;
    bool quiet; /* report only the failures */
    size_t count;
    struct deletion deletions[KEYS_MAX];
    /* The deletions without a condition are one request to the nodes. */
    size_t item_count;
    struct kho_item items[KEYS_MAX];
    struct deletion *item_deletions[KEYS_MAX];
};

static int delete_key(struct call *call, struct object_name key, struct condition *condition)
{
    const struct object_condition check = record_condition(condition);
    const struct kho_item item = {.key = key.bytes, .key_len = key.len};
    return call->bucket.info.objects ? object_delete(&call->bucket.store, key, &check)
                                     : record_write(call, KHO_OP_DEL, item, condition, NULL);
}

bool delete_object(struct call *call)
{
    return call_check(call, delete_key(call, call->name, &call->condition)) &&
           s3_respond(call->request, 204);
}

/* Adds an element of the request to the batch. Returns false if it is unknown, repeated or beyond
 * the limit, or if an item has no key. At the end of an item, `field` is NULL. */
static bool on_element(const char *item, const char *field, const char *text, void *arg)
{
    struct batch *batch = arg;
    if (strcmp(item, "Quiet") == 0) {
        batch->quiet = strcasecmp(text, "true") == 0;
        return field == NULL;
    }

    if (strcmp(item, "Object") != 0 || batch->count == KEYS_MAX)
        return false;
    struct deletion *deletion = &batch->deletions[batch->count];
    if (field == NULL) {
        batch->count++;
        return deletion->key != NULL;
    }

    const char **value = strcmp(field, "Key") == 0                ? &deletion->key
                         : strcmp(field, "VersionId") == 0        ? &deletion->version
                         : strcmp(field, "ETag") == 0             ? &deletion->condition.match
                         : strcmp(field, "Size") == 0             ? &deletion->condition.size
                         : strcmp(field, "LastModifiedTime") == 0 ? &deletion->condition.modified_at
                                                                  : NULL;
    if (value == NULL || *value != NULL)
        return false;
    *value = s3_copy(batch->call->request, text, strlen(text));
    return true;
}

/* Performs a deletion that has a condition, and adds any other valid one to the batch's items. */
static void deletion_start(struct batch *batch, struct deletion *deletion)
{
    struct bucket *bucket = &batch->call->bucket;
    const struct object_name key = {deletion->key, strlen(deletion->key)};
    deletion->status = call_check_version(deletion->version);
    if (deletion->status == 0)
        deletion->status = bucket_check_key(bucket, key);
    if (deletion->status != 0)
        return;

    if (condition_is_set(&deletion->condition)) {
        deletion->status = delete_key(batch->call, key, &deletion->condition);
        return;
    }

    batch->items[batch->item_count] = (struct kho_item){.key = key.bytes, .key_len = key.len};
    batch->item_deletions[batch->item_count++] = deletion;
}

/* Deletes the batch's items. An object is deleted with its head, so both kinds are the same. */
static void items_delete(struct batch *batch)
{
    struct object_store *store = &batch->call->bucket.store;
    const struct kho_request request = {
        .operation = KHO_OP_DEL, .items = batch->items, .count = batch->item_count};
    struct kho_completion done;
    int status = object_call(store, request, &done);

    bool resolving = true; /* after one failure, each further key would wait for its deadline too */
    for (size_t i = 0; i < batch->item_count; i++) {
        int *result = &batch->item_deletions[i]->status;
        *result = i < done.count ? done.records[i].status : status;

        /* Repeating a delete with its token can settle whether it was applied. */
        if (i < done.count && done.records[i].outcome == KHO_IN_DOUBT) {
            batch->items[i].token = &done.records[i].token;
            *result = resolving ? object_record_write(store, KHO_OP_DEL, &batch->items[i], NULL)
                                : KHO_EINDOUBT;
            resolving = *result == 0;
        }
    }
    kho_completions_release(&done, 1);
}

static void deletion_add_result(struct xml *xml, const struct deletion *deletion)
{
    xml_open(xml, deletion->status == 0 ? "Deleted" : "Error");
    xml_text(xml, "Key", deletion->key);
    xml_text(xml, "VersionId", deletion->version);
    if (deletion->status != 0) {
        const char *message;
        xml_text(xml, "Code", s3_errors[call_error(deletion->status, &message)].code);
        xml_text(xml, "Message", message);
    }
    xml_close(xml);
}

bool delete_objects(struct call *call)
{
    struct s3_request *request = call->request;
    const struct s3_body *body = &request->body;

    /* Besides the batch, the texts that on_element() copies from the body need memory. */
    struct batch *batch = call_allocate(call, sizeof *batch);
    if (batch == NULL || !s3_reserve(request, body->len))
        return false;

    batch->call = call;
    if (!document_parse((const char *)body->bytes, body->len, "Delete", on_element, batch) ||
        batch->count == 0)
        return s3_fail_with(request, S3_MALFORMED_XML, "The body must list 1 to 1,000 keys.");

    for (size_t i = 0; i < batch->count; i++)
        deletion_start(batch, &batch->deletions[i]);
    if (batch->item_count > 0)
        items_delete(batch);

    struct xml xml;
    xml_begin(&xml, "DeleteResult");
    for (size_t i = 0; i < batch->count; i++)
        if (!batch->quiet || batch->deletions[i].status != 0)
            deletion_add_result(&xml, &batch->deletions[i]);
    return s3_respond_xml(request, &xml);
}
