/* upload_list.c: ListMultipartUploads. It selects a page from the bucket's key table, and looks up
 * each entry's marker, so that the audit log shows the caller.
 *
 * A gateway that may list only groups has no table. It reads the keys that have the prefix from the
 * nodes instead. The markers among them are not in S3's order: that of "a.b" precedes that of "a".
 * So it reads them all, and the page keeps the lowest. */
#include "client/tools/s3/api/operations.h"

#include "client/tools/ops/base/escape.h"
#include "client/tools/s3/listing/group_keys.h"
#include "client/tools/s3/protocol/budget.h"

/* An upload, or a common prefix if `id` is empty. */
struct entry {
    char key[OBJECT_NAME_MAX + 1];
    char id[2 * sizeof(struct kho_id) + 1];
    uint64_t time_ms;
    struct object_key marker; /* of the upload, or of one that has the common prefix */
};

struct page {
    struct call *call;
    struct object_name prefix;
    const char *delimiter, *key_marker, *id_marker; /* empty if they are not given */
    unsigned max;
    size_t count;
    struct entry **entries; /* in order; one more than `max` shows that the page is truncated */
};

/* --- Selecting a page ------------------------------------------------------------------------- */

static int entry_compare(const struct entry *entry, const char *key, const char *id)
{
    int order = strcmp(entry->key, key);
    return order != 0 ? order : strcmp(entry->id, id);
}

/* Inserts a copy of the entry at its place, unless the page has it. A full page loses its last. */
static void page_insert(struct page *page, const struct entry *entry)
{
    size_t at = page->count;
    int order = 1;
    while (at > 0 && (order = entry_compare(page->entries[at - 1], entry->key, entry->id)) > 0)
        at--;
    if (order == 0 || at > page->max)
        return;

    struct entry *copy = page->count > page->max ? page->entries[--page->count]
                                                 : s3_allocate(page->call->request, sizeof *copy);
    *copy = *entry;
    for (size_t i = page->count++; i > at; i--)
        page->entries[i] = page->entries[i - 1];
    page->entries[at] = copy;
}

static bool has_prefix(struct object_name name, struct object_name prefix)
{
    return name.len >= prefix.len && memcmp(name.bytes, prefix.bytes, prefix.len) == 0;
}

/* Adds an upload or its common prefix, if it belongs on the page. */
static void page_offer(struct page *page, struct object_name name, const struct kho_id *id,
                       uint64_t time_ms)
{
    struct bucket *bucket = &page->call->bucket;
    if (!has_prefix(name, page->prefix) || bucket_check_key(bucket, name) != 0)
        return;

    struct entry entry = {.time_ms = time_ms};
    memcpy(entry.key, name.bytes, name.len);
    object_key_marker(name, bucket->store.separator, id, &entry.marker);

    /* A common prefix ends with the delimiter, and its entry has no id. */
    const char *delimiter = page->delimiter;
    char *cut = delimiter[0] != '\0' ? strstr(entry.key + page->prefix.len, delimiter) : NULL;
    if (cut != NULL)
        cut[strlen(delimiter)] = '\0';
    else
        hex_encode(id->bytes, sizeof id->bytes, entry.id);

    /* A marker without an id is behind all uploads of its key, so it gets "~", which sorts after
     * every hex digit. */
    if (entry_compare(&entry, page->key_marker, page->id_marker[0] ? page->id_marker : "~") > 0)
        page_insert(page, &entry);
}

/* Takes a row of the key table. Returns false if no further row is needed. */
static bool table_visit(const struct key_row *row, void *arg)
{
    struct page *page = arg;
    struct kho_id id;
    if (row->key_len < 2 + sizeof id)
        return false;

    const struct object_name name = {row->key + 1, row->key_len - 2 - sizeof id};
    memcpy(id.bytes, row->key + 2 + name.len, sizeof id.bytes);
    page_offer(page, name, &id, row->time_ms);
    return has_prefix(name, page->prefix) && page->count <= page->max;
}

static int table_select(struct page *page, struct key_slot *slot)
{
    const char *prefix = page->prefix.bytes;
    const char *start = strcmp(page->key_marker, prefix) > 0 ? page->key_marker : prefix;
    uint8_t from[1 + KHO_KEY_MAX] = {KEY_TABLE_UPLOAD};
    size_t len = strnlen(start, KHO_KEY_MAX);
    memcpy(from + 1, start, len);
    return key_slot_scan(slot, from, 1 + len, table_visit, page);
}

/* Takes any record of the group. */
static bool group_visit(const struct key_row *row, void *arg)
{
    struct page *page = arg;
    const struct object_key_fields fields =
        object_key_parse(row->key, row->key_len, page->call->bucket.store.separator);
    if (fields.kind == OBJECT_KEY_MARKER && object_id_is_multipart(&fields.upload))
        page_offer(page, fields.name, &fields.upload, row->time_ms);
    return true;
}

static int page_audit(struct page *page)
{
    size_t count = kho_min(page->count, page->max);
    struct kho_item *markers = s3_allocate(page->call->request, count * sizeof *markers);
    for (size_t i = 0; i < count; i++) {
        const struct object_key *marker = &page->entries[i]->marker;
        markers[i] = (struct kho_item){.key = marker->bytes, .key_len = marker->len};
    }
    return list_audit(page->call, markers, count);
}

/* Fills the page. Returns false after s3_fail(). */
static bool page_collect(struct page *page)
{
    struct call *call = page->call;
    struct group_keys group = {
        .store = &call->bucket.store, .prefix = page->prefix, .all_records = true};
    struct key_slot *slot;
    int error = group_keys_or_table(&group, call->api->tables, &call->bucket.info, &slot);
    if (error != 0)
        return list_fail(call->request, error);

    /* The memory is reserved in one step, and only now, because the catch-up may take long. One
     * entry more than the page holds shows whether the list is truncated. */
    size_t places = (size_t)page->max + 1;
    size_t entry_bytes = sizeof(struct entry) + sizeof(struct entry *) + sizeof(struct kho_item);
    size_t bytes = places * entry_bytes + (slot == NULL ? GROUP_KEYS_BYTES : 0);
    bool reserved = s3_reserve(call->request, bytes);
    if (reserved) {
        page->entries = s3_allocate(call->request, places * sizeof(struct entry *));
        error = slot != NULL ? table_select(page, slot)
                             : group_keys_scan(&group, group.prefix.bytes, group.prefix.len,
                                               group_visit, page);
        group_keys_fini(&group);
        s3_unreserve(call->request, bytes - page->count * entry_bytes);
    }
    if (slot != NULL)
        key_slot_release(slot);

    if (reserved && error == 0)
        error = page_audit(page);
    return error != 0 ? list_fail(call->request, error) : reserved;
}

/* --- The response ----------------------------------------------------------------------------- */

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
    key_add(&xml, "Prefix", page->prefix.bytes, encoded);
    if (page->delimiter[0] != '\0')
        key_add(&xml, "Delimiter", page->delimiter, encoded);
    key_add(&xml, "KeyMarker", page->key_marker, encoded);
    xml_text(&xml, "UploadIdMarker", page->id_marker);
    xml_number(&xml, "MaxUploads", page->max);

    /* An empty page has no marker from which to continue, so it is never reported as truncated. */
    xml_bool(&xml, "IsTruncated", count > 0 && page->count > count);
    if (count > 0) {
        key_add(&xml, "NextKeyMarker", page->entries[count - 1]->key, encoded);
        xml_text(&xml, "NextUploadIdMarker", page->entries[count - 1]->id);
    }

    for (size_t i = 0; i < count; i++) {
        const struct entry *entry = page->entries[i];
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
    return s3_respond_listing(call->request, &xml);
}

bool upload_list(struct call *call)
{
    unsigned max = PAGE_ENTRIES_MAX;
    struct object_name prefix, delimiter, key_marker, id_marker;
    if (!call_key_parameter(call, "prefix", &prefix) ||
        !call_key_parameter(call, "delimiter", &delimiter) ||
        !call_key_parameter(call, "key-marker", &key_marker) ||
        !call_key_parameter(call, "upload-id-marker", &id_marker) ||
        !call_number(call, "max-uploads", max, &max))
        return false;

    struct page page = {call,      prefix, delimiter.bytes, key_marker.bytes, id_marker.bytes,
                        .max = max};
    return (!call->bucket.info.objects || page_collect(&page)) && page_respond(call, &page);
}
