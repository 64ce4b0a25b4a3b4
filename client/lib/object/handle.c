/* handle.c: the functions of <kho/object.h>, which wrap client/lib/object's cache, writer and
 * listing.
 *
 * A handle owns a copy of its request. Its first call looks up the collection, and fixes its task.
 * Every failure of a write is remembered, so that no commit can follow a gap in the data. */
#include <errno.h>
#include <stdlib.h>

#include <internal/api/event.h>
#include <internal/base/clock.h>
#include <kho/object.h>

#include "client/lib/object/cache.h"
#include "client/lib/object/list.h"
#include "client/lib/object/write.h"

enum { EXPIRY_LATE_MAX_S = 60 };
enum task { TASK_NONE, TASK_WRITE, TASK_READ, TASK_DELETE, TASK_LIST, TASK_COMMITTED };

struct kho_object {
    enum task task;
    struct object_store store;
    struct object_cancellation cancellation;
    struct object_name name;

    struct object_write_options options;
    const char *if_etag;
    char metadata[OBJECT_METADATA_MAX];
    struct object_writer *writer;
    int write_status;
    bool has_data;

    struct object source; /* the version that is being read; zero before the first read */
    struct object_cache cache;

    struct object_listing listing;
    int names_pending; /* names of the listing that are not looked up yet, or its error */
    struct kho_completion heads;
    size_t heads_taken;

    struct kho_object_info *info; /* it has its strings in the same allocation */
    char strings[];               /* those of the request */
};

/* --- Metadata and properties ------------------------------------------------------------------ */

static bool is_standard_header(const char *name)
{
    for (size_t i = 0; i < KHO_COUNT_OF(OBJECT_HEADERS); i++)
        if (strcmp(name, OBJECT_HEADERS[i]) == 0)
            return true;
    return false;
}

/* Adds a pair to the new object's metadata, under its name in S3. Returns false if it is invalid.
 */
static bool metadata_add(struct kho_object *object, const char *name, const char *value)
{
    char prefixed[OBJECT_METADATA_MAX] = OBJECT_USER_PREFIX;
    char *plain = prefixed + strlen(prefixed);
    if (value == NULL || *name == '\0' || strlen(prefixed) + strlen(name) >= sizeof prefixed)
        return false;
    for (size_t i = 0; name[i] != '\0'; i++) /* tolower() would depend on the program's locale */
        plain[i] = (char)(name[i] >= 'A' && name[i] <= 'Z' ? name[i] - 'A' + 'a' : name[i]);
    bool complete = is_standard_header(plain) || object_header_is_users(plain);
    return object_metadata_add(object->metadata, &object->options.metadata.len,
                               complete ? plain : prefixed, value) == 0;
}

/* Removes the prefix that metadata_add() would add again. */
static const char *metadata_name(const char *stored)
{
    const char *plain = object_header_is_users(stored) ? stored + strlen(OBJECT_USER_PREFIX) : "";
    return *plain == '\0' || is_standard_header(plain) || object_header_is_users(plain) ? stored
                                                                                        : plain;
}

/* Copies a string to *at, and advances *at. Returns the copy, or NULL if `text` is NULL. */
static const char *string_copy(char **at, const char *text)
{
    char *copy = text != NULL ? *at : NULL;
    if (text != NULL)
        *at = stpcpy(*at, text) + 1;
    return copy;
}

/* Allocates object->info, with a copy of the name and the metadata. Returns 0 or -ENOMEM. */
static int info_create(struct kho_object *object, struct object_name name,
                       struct object_metadata metadata, uint32_t expires_s)
{
    size_t pointers = metadata.len + 1; /* each string has at least one byte */
    struct kho_object_info *info = calloc(1, sizeof *info + pointers * sizeof(char *) +
                                                 OBJECT_ETAG_SIZE + metadata.len + name.len + 1);
    if (info == NULL)
        return -ENOMEM;

    /* The struct is followed by the metadata's pointers, the ETag, the metadata's strings and the
     * name. The zeroes from calloc() terminate the pointers and the name. */
    const char **pair = (const char **)(info + 1), *key, *value;
    char *etag = (char *)(pair + pointers), *at = etag + OBJECT_ETAG_SIZE;
    *info = (struct kho_object_info){.etag = etag, .metadata = pair, .expires_s = expires_s};
    while (object_metadata_next(&metadata, &key, &value)) {
        *pair++ = string_copy(&at, metadata_name(key));
        *pair++ = string_copy(&at, value);
    }

    info->name = memcpy(at, name.bytes, name.len);
    free(object->info);
    object->info = info;
    return 0;
}

/* Completes object->info from `from`, unless that is NULL, and returns it. */
static const struct kho_object_info *info_finish(struct kho_object *object,
                                                 const struct object_info *from)
{
    if (from != NULL) {
        object_etag(from, (char *)object->info->etag);
        object->info->size = from->size;
        object->info->time_ms = from->time_ms;
    }
    return object->info;
}

/* --- The handle ------------------------------------------------------------------------------- */

static int condition_check(const struct object *current, void *arg)
{
    const struct kho_object *object = arg;
    char etag[OBJECT_ETAG_SIZE];
    if (object->if_etag == NULL || current == NULL)
        return object->if_etag == NULL && current == NULL ? 0 : KHO_ECHANGED;
    return strcmp(object_etag(&current->head.info, etag), object->if_etag) == 0 ? 0 : KHO_ECHANGED;
}

static size_t string_size(const char *text)
{
    return text != NULL ? strlen(text) + 1 : 0;
}

int kho_object_open(struct kho_queue *queue, const struct kho_object_request *request,
                    struct kho_object **ret_object)
{
    static const struct kho_object_request blank;

    /* The reserved bytes must be zero, so that a later release can give them a meaning. */
    if (request == NULL || ret_object == NULL || request->collection == NULL ||
        (request->if_absent && request->if_etag != NULL) ||
        memcmp(request->reserved, blank.reserved, sizeof blank.reserved) != 0)
        return -EINVAL;

    struct kho_object *object =
        calloc(1, sizeof *object + string_size(request->collection) + string_size(request->name) +
                      string_size(request->actor) + string_size(request->if_etag));
    if (object == NULL)
        return -ENOMEM;

    char *at = object->strings;
    object->store = (struct object_store){.queue = queue,
                                          .collection = string_copy(&at, request->collection),
                                          .deadline_ms = request->deadline_ms,
                                          .cancellation = &object->cancellation};
    object->store.actor = string_copy(&at, request->actor);
    object->if_etag = string_copy(&at, request->if_etag);
    if (request->name != NULL)
        object->name = (struct object_name){string_copy(&at, request->name), strlen(request->name)};

    /* The handle's task is unknown until its first call, so reading, listing and writing are all
     * prepared. */
    object_cache_init(&object->cache, &object->store, &object->source);
    object->listing.store = &object->store;
    object->listing.group = object->name;

    object->options.metadata.bytes = object->metadata;
    object->options.expires_s = request->expires_s;
    if (request->if_absent || request->if_etag != NULL)
        object->options.condition = (struct object_condition){condition_check, object};
    for (const char *const *pair = request->metadata; pair != NULL && *pair != NULL; pair += 2) {
        if (!metadata_add(object, pair[0], pair[1])) {
            free(object);
            return KHO_EMETADATA;
        }
    }

    *ret_object = object;
    return 0;
}

/* Warns if the caller may believe that the data which the handle is about to discard is stored. */
static void discard_report(const struct kho_object *object)
{
    if (object->task != TASK_WRITE || !object->has_data || object->write_status != 0 ||
        object->cancellation.requested)
        return;
    struct kho_event event = {.time_ms = wall_clock_ms(),
                              .level = KHO_EVENT_WARNING,
                              .error = KHO_ECANCELED,
                              .code = "object_discarded"};
    snprintf(event.message, sizeof event.message,
             "an object for collection '%s' was written but not committed; commit it before you "
             "close it",
             object->store.collection);
    kho_queue_report(object->store.queue, &event);
}

void kho_object_close(struct kho_object *object)
{
    if (object == NULL)
        return;
    discard_report(object);
    object->store.cancellation = NULL; /* a cancelled writer must still free its quota */
    object_writer_destroy(object->writer);
    object_cache_fini(&object->cache);
    object_fini(&object->source);
    if (object->task == TASK_LIST)
        object_listing_fini(&object->listing);
    kho_completions_release(&object->heads, 1);
    free(object->info);
    free(object);
}

void kho_object_cancel(struct kho_object *object)
{
    object->cancellation.requested = true;
    kho_queue_cancel(object->store.queue, object->cancellation.awaited_tag);
}

const char *kho_object_detail(const struct kho_object *object)
{
    return object->store.detail;
}

/* Begins a call that belongs to `task`. Returns 0 or an error. */
static int call_begin(struct kho_object *object, enum task task)
{
    struct object_store *store = &object->store;
    if (object->task != TASK_NONE && object->task != task)
        return object_fail(store, -EINVAL, "the handle has served another task; open a new one");
    object->task = task;
    int status = store->objects ? 0 : object_store_find(store);
    if (status == 0)
        store->detail[0] = '\0';
    return status == 0 && !store->objects ? KHO_ERECORDS : status;
}

/* --- Writing ---------------------------------------------------------------------------------- */

/* Corrects the general advice for a write in doubt, and returns `status`. */
static int doubt_explain(struct kho_object *object, int status)
{
    if (status == KHO_EINDOUBT)
        object_fail(&object->store, status,
                    "an object has no token, so examine it or repeat the write");
    return status;
}

static int writer_begin(struct kho_object *object)
{
    const struct object_write_options *options = &object->options;
    if (options->expires_s != 0 &&
        (uint64_t)options->expires_s + EXPIRY_LATE_MAX_S < wall_clock_ms() / 1000)
        return object_fail(&object->store, -EINVAL,
                           "the expiry time is in the past; give the time at which the object "
                           "expires, not how long it lives");
    int status = object_writer_create(&object->store, object->name, options, &object->writer);
    /* The result is allocated now, so that a stored object is never reported as -ENOMEM. */
    return status != 0 ? status
                       : info_create(object, object->name, options->metadata, options->expires_s);
}

static int data_write(struct kho_object *object, const void *bytes, size_t len)
{
    int status = object->write_status != 0 ? object->write_status : call_begin(object, TASK_WRITE);
    if (status == 0 && object->writer == NULL)
        status = writer_begin(object);
    if (status == 0)
        status = object_writer_write(object->writer, bytes, len);
    object->write_status = status;
    object->has_data |= len > 0;
    return status;
}

int kho_object_write(struct kho_object *object, const void *bytes, size_t len)
{
    /* Callers expect a false condition from the commit, so their data is discarded until then. */
    const int status = data_write(object, bytes, len);
    return status == KHO_ECHANGED ? 0 : status;
}

/* While the data arrives, the name may pass to another collection, even one of records. Returns 0
 * if it has not, and otherwise an error. */
static int collection_recheck(struct object_store *store)
{
    struct object_store now = *store;
    int status = object_store_find(&now);
    if (status == 0 && now.id != store->id)
        status = KHO_ECOLLECTIONGONE;
    return object_fail(store, status, now.detail);
}

int kho_object_commit(struct kho_object *object, const struct kho_object_info **ret_info)
{
    struct object_info info;
    int status = data_write(object, NULL, 0);
    if (status != 0)
        return status;
    object->task = TASK_COMMITTED;
    status = collection_recheck(&object->store);
    if (status == 0)
        status = object_writer_commit(object->writer, NULL, NULL, &info);
    if (status == 0 && ret_info != NULL)
        *ret_info = info_finish(object, &info);
    return doubt_explain(object, status);
}

int kho_object_delete(struct kho_object *object)
{
    int status = call_begin(object, TASK_DELETE);
    if (status == 0)
        status = object_delete(&object->store, object->name, &object->options.condition);
    return doubt_explain(object, status);
}

/* --- Reading ---------------------------------------------------------------------------------- */

/* Reads the current head. That may bring a map in which another collection has the name, so the
 * separator for the keys of the chunks is looked up afterwards. */
static int source_select(struct kho_object *object)
{
    struct object source = {0};
    int status = object_get(&object->store, object->name, &source);
    if (status == 0 && source.head.run_count > 0)
        status = object_store_find(&object->store);
    if (status == 0)
        object->source = source;
    else
        object_fini(&source);
    return status;
}

int kho_object_read(struct kho_object *object, uint64_t offset, uint64_t end, void *buffer,
                    size_t capacity)
{
    int status = call_begin(object, TASK_READ);
    if (status == 0 && object->source.name.len == 0)
        status = source_select(object);
    end = kho_min(end, object->source.head.info.size);
    if (status != 0 || offset >= end || capacity == 0)
        return status;
    return object_cache_read(&object->cache, offset, end, buffer, capacity);
}

int kho_object_stat(struct kho_object *object, const struct kho_object_info **ret_info)
{
    struct object current = {0};
    const struct object *found = object->source.name.len > 0 ? &object->source : &current;
    int status = call_begin(object, TASK_READ);
    if (status == 0 && found == &current)
        status = object_look_up(&object->store, object->name, &current);
    if (status == 0)
        status = info_create(object, object->name, found->head.metadata, found->expires_s);
    if (status == 0)
        *ret_info = info_finish(object, &found->head.info);
    object_fini(&current);
    return status;
}

/* --- Listing ---------------------------------------------------------------------------------- */

/* Looks up the listing's next names. Returns their number, 0 at the end, or an error. */
static int heads_fetch(struct kho_object *object)
{
    struct kho_completion *heads = &object->heads;
    kho_completions_release(heads, 1);
    object->heads_taken = 0;

    /* The names of a failed look-up stay pending, so that a repeated call skips none. */
    if (object->names_pending <= 0)
        object->names_pending = object_listing_next(&object->listing);
    if (object->names_pending <= 0)
        return object->names_pending;

    const struct kho_request request = {.operation = KHO_OP_STAT,
                                        .items = object->listing.names,
                                        .count = (size_t)object->names_pending};
    (void)object_call(&object->store, request, heads);

    /* A name that was deleted since the listing, or whose value is too long for a head, does not
     * fail the others. */
    int status = heads->status;
    for (size_t i = 0; i < heads->count; i++) {
        const struct kho_result *head = &heads->records[i];
        if (head->status != 0 && head->status != KHO_ENOTFOUND && head->status != KHO_EVALUESIZE)
            status = object_fail(&object->store, head->status, head->detail);
    }
    if (status < 0) {
        kho_completions_release(heads, 1);
        return status;
    }

    object->names_pending = 0;
    return (int)heads->count;
}

int kho_object_list(struct kho_object *object, const struct kho_object_info **ret_info)
{
    int status = call_begin(object, TASK_LIST);
    for (; status >= 0; object->heads_taken++) {
        if (object->heads_taken == object->heads.count && (status = heads_fetch(object)) <= 0)
            break;

        const struct kho_result *record = &object->heads.records[object->heads_taken];
        const struct object_name name = {record->key, record->key_len};
        /* Skip a name that was deleted since the listing. Also skip one with the byte 0, which the
         * command line can store, because the returned string would be cut short. */
        if (record->status == KHO_ENOTFOUND || memchr(name.bytes, 0, name.len) != NULL)
            continue;

        /* A record that is no valid head is still listed, so that the caller learns its name. */
        struct object_head head = {0};
        bool valid = object_summary_decode(record->value, record->value_len, &head) == 0;
        if (info_create(object, name, head.metadata, record->expires_s) != 0)
            return -ENOMEM;
        *ret_info = info_finish(object, valid ? &head.info : NULL);
        object->heads_taken++;
        return 1;
    }
    return status;
}
