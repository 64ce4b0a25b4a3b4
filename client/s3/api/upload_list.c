/* upload_list.c: ListMultipartUploads. It selects a page from the bucket's key table, and looks up
 * each entry's marker, so that the audit log shows the caller. */
#include "client/s3/api/operations.h"

#include "client/ops/base/escape.h"
#include "client/s3/listing/key_tables.h"
#include "client/s3/protocol/budget.h"

/* An upload, or a common prefix if `id` is empty. */
struct entry {
    const char *key;
    char id[2 * sizeof(struct kho_id) + 1];
    uint64_t time_ms;
};

struct page {
    struct call *call;
    const char *prefix, *delimiter, *key_marker, *id_marker; /* empty if they are not given */
    unsigned max;
    size_t count;
    struct kho_item *markers; /* the key of an upload's marker for each entry */
    struct entry entries[];   /* in order; one more than `max` shows that the page is truncated */
};

static int entry_compare(const struct entry *entry, const char *key, const char *id)
{
    int order = strcmp(entry->key, key);
    return order != 0 ? order : strcmp(entry->id, id);
}

/* Adds an upload or its common prefix to the page. Returns false if no further row is needed. */
static bool page_visit(const struct key_row *row, void *arg)
{
    struct page *page = arg;
    struct call *call = page->call;
    struct kho_id id;
    size_t prefix_len = strlen(page->prefix);
    if (row->key_len < 2 + prefix_len + sizeof id ||
        memcmp(row->key + 1, page->prefix, prefix_len) != 0)
        return false;
    const struct object_name name = {row->key + 1, row->key_len - 2 - sizeof id};
    if (bucket_check_key(&call->bucket, name) != 0)
        return true;
    char key[OBJECT_NAME_MAX + 1] = "";
    struct entry entry = {.key = memcpy(key, name.bytes, name.len), .time_ms = row->time_ms};
    memcpy(id.bytes, row->key + 2 + name.len, sizeof id.bytes);
    char *cut = page->delimiter[0] != '\0' ? strstr(key + prefix_len, page->delimiter) : NULL;
    if (cut != NULL)
        cut[strlen(page->delimiter)] = '\0';
    else
        hex_encode(id.bytes, sizeof id.bytes, entry.id);
    /* A marker without an id is behind all uploads of its key. */
    if (entry_compare(&entry, page->key_marker, page->id_marker[0] ? page->id_marker : "~") <= 0 ||
        (page->count > 0 && entry_compare(&page->entries[page->count - 1], key, entry.id) == 0))
        return true;
    struct object_key marker;
    object_key_marker(name, call->bucket.store.separator, &id, &marker);
    page->markers[page->count] = (struct kho_item){
        .key = s3_copy(call->request, marker.bytes, marker.len), .key_len = marker.len};
    entry.key = s3_copy(call->request, key, strlen(key) + 1);
    page->entries[page->count++] = entry;
    return page->count <= page->max;
}

/* Fills the page. Returns 0, or an error for list_fail(). */
static int page_collect(struct page *page)
{
    struct bucket *bucket = &page->call->bucket;
    const char *start =
        strcmp(page->key_marker, page->prefix) > 0 ? page->key_marker : page->prefix;
    uint8_t from[1 + KHO_KEY_MAX] = {KEY_TABLE_UPLOAD};
    size_t len = strnlen(start, KHO_KEY_MAX);
    struct key_slot *slot;
    int error = key_tables_acquire(page->call->api->tables, &bucket->info, &slot);
    if (error != 0)
        return error;
    memcpy(from + 1, start, len);
    error = key_slot_scan(slot, from, 1 + len, page_visit, page);
    key_slot_release(slot);
    return error != 0 ? error
                      : list_audit(page->call, page->markers, kho_min(page->count, page->max));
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
        !s3_reserve(call->request, (max + 1) * (sizeof(struct entry) + sizeof(struct kho_item) +
                                                2 * (size_t)KHO_KEY_MAX)))
        return false;
    struct page *page = s3_allocate(call->request, sizeof *page + (max + 1) * sizeof(struct entry));
    *page = (struct page){
        call, prefix.bytes, delimiter.bytes, key_marker.bytes, id_marker.bytes, .max = max};
    page->markers = s3_allocate(call->request, (max + 1) * sizeof *page->markers);
    int error = call->bucket.info.objects ? page_collect(page) : 0;
    return error != 0 ? list_fail(call->request, error) : page_respond(call, page);
}
