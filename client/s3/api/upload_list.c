/* upload_list.c: ListMultipartUploads. No index of the uploads exists, so each page reads the keys
 * of the whole bucket. The uploads arrive in any order, and the page keeps the lowest. */
#include "client/s3/api/operations.h"

#include "client/ops/base/escape.h"
#include "client/ops/base/memory.h"
#include "client/s3/protocol/budget.h"

/* An upload, or a common prefix if `id` is empty. */
struct entry {
    char *key;
    char id[2 * sizeof(struct kho_id) + 1];
    uint64_t time_ms;
};

struct page {
    const struct bucket *bucket;
    const char *prefix, *delimiter, *key_marker, *id_marker; /* empty if they are not given */
    unsigned max;
    size_t count;
    struct entry entries[]; /* in order; one more than `max` shows that the page is truncated */
};

static int entry_compare(const struct entry *entry, const char *key, const char *id)
{
    int order = strcmp(entry->key, key);
    return order != 0 ? order : strcmp(entry->id, id);
}

/* Inserts the entry if it belongs to the page. Returns its key, or another one, to be freed. */
static char *page_insert(struct page *page, struct entry entry)
{
    /* A marker without an id is behind all uploads of its key. */
    if (entry_compare(&entry, page->key_marker, page->id_marker[0] ? page->id_marker : "~") <= 0)
        return entry.key;
    size_t at = page->count;
    int order = 1;
    while (at > 0 && (order = entry_compare(&page->entries[at - 1], entry.key, entry.id)) > 0)
        at--;
    if (order == 0 || at > page->max)
        return entry.key;
    char *evicted = page->count > page->max ? page->entries[--page->count].key : NULL;
    memmove(&page->entries[at + 1], &page->entries[at], (page->count++ - at) * sizeof entry);
    page->entries[at] = entry;
    return evicted;
}

static int on_upload(struct object_name name, const struct kho_id *id, uint64_t time_ms, void *arg)
{
    struct page *page = arg;
    size_t prefix_len = strlen(page->prefix);
    if (bucket_check_key(page->bucket, name) != 0 || name.len < prefix_len ||
        memcmp(name.bytes, page->prefix, prefix_len) != 0)
        return 0;
    struct entry entry = {.key = abort_if_null(strndup(name.bytes, name.len)), .time_ms = time_ms};
    char *cut = page->delimiter[0] != '\0' ? strstr(entry.key + prefix_len, page->delimiter) : NULL;
    if (cut != NULL)
        cut[strlen(page->delimiter)] = '\0';
    else
        hex_encode(id->bytes, sizeof id->bytes, entry.id);
    free(page_insert(page, entry));
    return 0;
}

static void key_add(struct xml *xml, const char *name, const char *key, bool encoded)
{
    xml_key(xml, name, key, strlen(key), encoded);
}

static bool page_respond(struct call *call, const struct page *page)
{
    bool encoded = call_parameter(call, "encoding-type") != NULL;
    size_t count = kho_min(page->count, page->max);
    struct xml xml;
    xml_begin(&xml, "ListMultipartUploadsResult");
    xml_text(&xml, "Bucket", call->bucket.name);
    xml_text(&xml, "EncodingType", encoded ? "url" : NULL);
    key_add(&xml, "Prefix", page->prefix, encoded);
    if (page->delimiter[0] != '\0')
        key_add(&xml, "Delimiter", page->delimiter, encoded);
    key_add(&xml, "KeyMarker", page->key_marker, encoded);
    xml_text(&xml, "UploadIdMarker", page->id_marker);
    xml_number(&xml, "MaxUploads", page->max);
    xml_bool(&xml, "IsTruncated", count > 0 && page->count > count);
    if (count > 0) {
        key_add(&xml, "NextKeyMarker", page->entries[count - 1].key, encoded);
        xml_text(&xml, "NextUploadIdMarker", page->entries[count - 1].id);
    }
    for (const struct entry *entry = page->entries; entry < page->entries + count; entry++) {
        bool upload = entry->id[0] != '\0';
        xml_open(&xml, upload ? "Upload" : "CommonPrefixes");
        key_add(&xml, upload ? "Key" : "Prefix", entry->key, encoded);
        if (upload) {
            xml_text(&xml, "UploadId", entry->id);
            xml_owner(&xml, "Initiator");
            xml_owner(&xml, "Owner");
            xml_text(&xml, "StorageClass", "STANDARD");
            xml_time(&xml, "Initiated", entry->time_ms);
        }
        xml_close(&xml);
    }
    return s3_respond_xml(call->request, &xml);
}

bool upload_list(struct call *call)
{
    unsigned max = PAGE_ENTRIES_MAX;
    struct object_name prefix, delimiter, key_marker, id_marker;
    if (!call_key_parameter(call, "prefix", &prefix) ||
        !call_key_parameter(call, "delimiter", &delimiter) ||
        !call_key_parameter(call, "key-marker", &key_marker) ||
        !call_key_parameter(call, "upload-id-marker", &id_marker) ||
        !call_number(call, "max-uploads", max, &max) ||
        !s3_reserve(call->request,
                    CALL_FEED_BYTES + (max + 1) * (sizeof(struct entry) + OBJECT_NAME_MAX)))
        return false;
    struct page *page = s3_allocate(call->request, sizeof *page + (max + 1) * sizeof(struct entry));
    *page = (struct page){&call->bucket,    prefix.bytes,    delimiter.bytes,
                          key_marker.bytes, id_marker.bytes, .max = max};
    int status =
        call->bucket.info.objects ? object_uploads_each(&call->bucket.store, on_upload, page) : 0;
    bool responded = call_check(call, status) && page_respond(call, page);
    for (size_t i = 0; i < page->count; i++)
        free(page->entries[i].key);
    return responded;
}
