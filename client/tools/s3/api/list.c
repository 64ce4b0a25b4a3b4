/* list.c: the three listings of S3. They differ only in the names of parameters and elements.
 *
 * A listing parses its parameters, selects a page from the bucket's key table, and writes it as
 * XML. In between, it looks up the heads of objects, and audits the other entries. A page continues
 * after a key or a common prefix, so any gateway can serve the next one. A gateway that may list
 * only groups has no table, and selects the page from the group that the prefix names.
 *
 * If the table cannot catch up or a head cannot be read, the listing fails. It is never stale. */
#include "client/tools/s3/api/operations.h"

#include "client/tools/ops/base/escape.h"
#include "client/tools/s3/api/properties.h"
#include "client/tools/s3/listing/group_keys.h"
#include "client/tools/s3/listing/key_tables.h"
#include "client/tools/s3/protocol/budget.h"

enum {
    ENTRY_XML_MAX = 400, /* without its key, each byte of which can become five */
    HEADS_PER_GET = 128,
    HEAD_BYTES_PER_GET = 512 << 10
};

/* A key or a common prefix. */
struct entry {
    enum { ENTRY_KEY, ENTRY_PREFIX, ENTRY_DELETED } kind;
    struct object_name key;
    size_t row_len; /* `key` is the start of a key of the table that has this length */
    struct object_info info;
};

struct listing {
    struct s3_request *request;
    enum { LISTING_OBJECTS, LISTING_OBJECTS_V2, LISTING_VERSIONS } kind;
    struct object_name prefix, delimiter;
    struct object_name marker; /* the parameter marker, start-after or key-marker */
    struct object_name
        after; /* the page has only entries above this; it is `marker` or from a token */
    unsigned entries_max;
    bool url_encoded, with_owner;

    struct entry *entries;
    size_t count, key_bytes;
    bool truncated;
    /* The next scan of the table begins here. It is needed only if `scan_again` is set. */
    uint8_t from[KHO_KEY_MAX + 1];
    size_t from_len;
    bool scan_again;
};

static int text_compare(struct object_name a, struct object_name b)
{
    int order = memcmp(a.bytes, b.bytes, kho_min(a.len, b.len));
    return order != 0 ? order : (a.len > b.len) - (a.len < b.len);
}

/* --- Parameters ------------------------------------------------------------------------------- */

static bool refuse(struct listing *listing, const char *name, const char *rule)
{
    return s3_fail_with(listing->request, S3_INVALID_ARGUMENT, "The parameter %s must be %s.", name,
                        rule);
}

/* A continuation token is the last entry of the previous page, in hex digits. */
static bool parse_token(struct listing *listing)
{
    const char *token = s3_parameter_or(listing->request, "continuation-token", "");
    size_t len = kho_min(strlen(token) / 2, KHO_KEY_MAX);
    if (token[0] == '\0')
        return true;
    uint8_t *bytes = s3_allocate(listing->request, KHO_KEY_MAX);
    listing->after = (struct object_name){bytes, len};
    return hex_decode(token, bytes, len) ||
           refuse(listing, "continuation-token", "a token from an earlier page");
}

/* Refuses a bound that belongs to another kind of listing. If it were ignored, the caller would get
 * keys that it has excluded, or the same page for ever. */
static bool check_bounds(struct listing *listing)
{
    static const struct {
        const char *name;
        unsigned kind;
        const char *rule;
    } bounds[] = {{"marker", LISTING_OBJECTS, "omitted with list-type=2 or versions"},
                  {"start-after", LISTING_OBJECTS_V2, "used with list-type=2"},
                  {"continuation-token", LISTING_OBJECTS_V2, "used with list-type=2"},
                  {"key-marker", LISTING_VERSIONS, "used with versions"},
                  {"version-id-marker", LISTING_VERSIONS, "used with versions"}};
    for (size_t i = 0; i < KHO_COUNT_OF(bounds); i++)
        if (bounds[i].kind != listing->kind &&
            s3_parameter_or(listing->request, bounds[i].name, "")[0] != '\0')
            return refuse(listing, bounds[i].name, bounds[i].rule);
    return true;
}

static bool parse_kind(struct listing *listing)
{
    const char *type = s3_parameter_or(listing->request, "list-type", "1");
    listing->kind = s3_parameter(listing->request, "versions") != NULL ? LISTING_VERSIONS
                    : strcmp(type, "2") == 0                           ? LISTING_OBJECTS_V2
                                                                       : LISTING_OBJECTS;
    return strcmp(type, "1") == 0 || strcmp(type, "2") == 0 ||
           refuse(listing, "list-type", "1 or 2");
}

static bool parse(struct call *call, struct listing *listing)
{
    static const char *const markers[] = {[LISTING_OBJECTS] = "marker",
                                          [LISTING_OBJECTS_V2] = "start-after",
                                          [LISTING_VERSIONS] = "key-marker"};
    const char *encoding = s3_parameter_or(listing->request, "encoding-type", NULL);
    const char *version = s3_parameter_or(listing->request, "version-id-marker", "");
    if (!parse_kind(listing) || !check_bounds(listing) ||
        !call_key_parameter(call, "prefix", &listing->prefix) ||
        !call_key_parameter(call, "delimiter", &listing->delimiter) ||
        !call_key_parameter(call, markers[listing->kind], &listing->marker) ||
        !call_number(call, "max-keys", PAGE_ENTRIES_MAX, &listing->entries_max))
        return false;

    if (encoding != NULL && strcmp(encoding, "url") != 0)
        return refuse(listing, "encoding-type", "'url'");

    /* A key has only one version, whose id is "null", so no other marker can come from a page. */
    if (listing->kind == LISTING_VERSIONS && version[0] != '\0' &&
        (strcmp(version, "null") != 0 || listing->marker.len == 0))
        return refuse(listing, "version-id-marker", "'null', and needs a key-marker");

    /* In S3, only ListObjectsV2 omits the owner by default. Only it has a continuation token, which
     * replaces the marker. */
    listing->url_encoded = encoding != NULL;
    listing->with_owner = listing->kind != LISTING_OBJECTS_V2 ||
                          strcmp(s3_parameter_or(listing->request, "fetch-owner", ""), "true") == 0;
    listing->after = listing->marker;
    return listing->kind != LISTING_OBJECTS_V2 || parse_token(listing);
}

/* --- Selecting a page ------------------------------------------------------------------------- */

/* Adds a row, or its common prefix unless `prefix_len` is 0. */
static void page_add(struct listing *listing, const struct key_row *row, size_t prefix_len)
{
    struct entry *entry = &listing->entries[listing->count++];
    entry->kind = prefix_len == 0 ? ENTRY_KEY : ENTRY_PREFIX;
    entry->key = (struct object_name){s3_copy(listing->request, row->key, row->key_len),
                                      prefix_len == 0 ? row->key_len : prefix_len};
    entry->row_len = row->key_len;
    listing->key_bytes += row->key_len;
    /* A record's ETag has the form of a multipart upload's, so no client takes it for an MD5. */
    entry->info = (struct object_info){.size = row->value_len, .time_ms = row->time_ms, .parts = 1};
    memcpy(entry->info.md5, row->hash, sizeof row->hash);
}

static void seek(struct listing *listing, struct object_name from)
{
    memcpy(listing->from, from.bytes, from.len);
    listing->from_len = from.len;
    listing->scan_again = true;
}

/* Adds a row or its common prefix to the page. Returns false to end this scan of the table. */
static bool page_visit(const struct key_row *row, void *arg)
{
    struct listing *listing = arg;
    struct object_name name = {row->key, row->key_len}, prefix = listing->prefix,
                       delimiter = listing->delimiter;

    /* The scan is in key order, and uploads follow all keys, so no later row can match. */
    if (row->key[0] == KEY_TABLE_UPLOAD || name.len < prefix.len ||
        memcmp(name.bytes, prefix.bytes, prefix.len) != 0)
        return false;

    const uint8_t *found = delimiter.len == 0 ? NULL
                                              : memmem(row->key + prefix.len, name.len - prefix.len,
                                                       delimiter.bytes, delimiter.len);
    if (found != NULL)
        name.len = (size_t)(found - row->key) + delimiter.len;

    /* A key above the marker may have a common prefix that an earlier page has listed. */
    if (text_compare(name, listing->after) > 0) {
        listing->truncated = listing->count == listing->entries_max;
        if (listing->truncated)
            return false;
        page_add(listing, row, found == NULL ? 0 : name.len);
    }
    if (found == NULL)
        return true;

    /* The byte FF does not occur in UTF-8, so this is above all keys with the common prefix. */
    seek(listing, name);
    listing->from[listing->from_len++] = 0xFF;
    return false;
}

/* Selects the page from a table, or from `group` if `slot` is NULL. */
static int page_select(struct listing *listing, struct key_slot *slot, struct group_keys *group)
{
    int error = 0;
    listing->entries =
        s3_allocate(listing->request, listing->entries_max * sizeof *listing->entries);
    seek(listing,
         text_compare(listing->after, listing->prefix) > 0 ? listing->after : listing->prefix);
    while (error == 0 && listing->scan_again && listing->entries_max > 0) {
        listing->scan_again = false;
        if (slot != NULL)
            error = key_slot_scan(slot, listing->from, listing->from_len, page_visit, listing);
        else
            error = group_keys_scan(group, listing->from, listing->from_len, page_visit, listing);
    }
    return error;
}

/* Replaces the properties of a head's record by those of its object. A record that is no valid head
 * keeps its own, so that a tool can find and delete it. Returns 0 or the error of the look-up. */
static int entry_read_head(struct entry *entry, const struct kho_result *record)
{
    struct object_head head;
    if (record->status == KHO_ENOTFOUND)
        entry->kind = ENTRY_DELETED;
    if (record->status == 0 && object_summary_decode(record->value, record->value_len, &head) == 0)
        entry->info = head.info;
    return record->status == KHO_ENOTFOUND || record->status == KHO_EVALUESIZE ? 0 : record->status;
}

/* Reads a head that has become longer than the key table says. Returns 0 or the error of the
 * look-up.
 */
static int entry_read_grown(struct entry *entry, struct kho_blocking *client, const char *bucket)
{
    const struct kho_item item = {
        .key = entry->key.bytes, .key_len = entry->key.len, .value_len = OBJECT_HEAD_MAX};
    struct kho_completion head = {0};
    int error = kho_blocking_batch(client, KHO_OP_STAT, bucket, &item, 1, 0, &head);
    if (head.count == 1)
        error = entry_read_head(entry, head.records);
    kho_completions_release(&head, 1);
    return error;
}

/* Completes the page's keys from the heads of their objects, and marks those that have been deleted
 * meanwhile. Returns 0 or the error of a look-up. */
static int page_read_heads(struct listing *listing, struct kho_blocking *client, const char *bucket)
{
    struct kho_item *items = s3_allocate(listing->request, HEADS_PER_GET * sizeof *items);
    struct entry *entries[HEADS_PER_GET];
    int error = 0;
    for (size_t next = 0; next < listing->count && error == 0;) {
        /* So far, an entry's size is the length of its head, which bounds the batch's memory. A
         * stat returns the head's summary only if `value_len` is not 0. */
        size_t count = 0;
        for (uint64_t bytes = 0;
             next < listing->count && count < HEADS_PER_GET && bytes < HEAD_BYTES_PER_GET; next++) {
            struct entry *entry = entries[count] = &listing->entries[next];
            if (entry->kind == ENTRY_KEY)
                items[count++] = (struct kho_item){.key = entry->key.bytes,
                                                   .key_len = entry->key.len,
                                                   .value_len = kho_max(entry->info.size, 1)};
            bytes += entry->info.size;
        }

        struct kho_completion heads = {0};
        if (count > 0)
            (void)kho_blocking_batch(client, KHO_OP_STAT, bucket, items, count, 0, &heads);
        KHO_ASSERT(heads.count <= count);
        error = heads.status < 0 ? heads.status : 0;

        /* KHO_EVALUESIZE means that a longer head has replaced the one that was listed. */
        for (size_t i = 0; i < heads.count && error == 0; i++)
            error = heads.records[i].status == KHO_EVALUESIZE
                        ? entry_read_grown(entries[i], client, bucket)
                        : entry_read_head(entries[i], &heads.records[i]);
        kho_completions_release(&heads, 1);
    }
    return error;
}

int list_audit(struct call *call, const struct kho_item *keys, size_t count)
{
    const struct kho_request request = {.operation = KHO_OP_STAT, .items = keys, .count = count};
    struct kho_completion stats;
    if (count == 0 || call->bucket.info.unaudited || target_certs(call->api->target) == NULL)
        return 0;
    (void)object_call(&call->bucket.store, request, &stats);
    int error = stats.status < 0 ? stats.status : 0;
    for (size_t i = 0; i < stats.count && error == 0; i++)
        if (stats.records[i].status != KHO_ENOTFOUND && stats.records[i].status != KHO_EDAMAGED)
            error = stats.records[i].status;
    kho_completions_release(&stats, 1);
    return error;
}

/* Audits the entries that page_read_heads() has not looked up. */
static int page_audit(struct listing *listing, struct call *call)
{
    struct kho_item *items = s3_allocate(listing->request, listing->count * sizeof *items);
    size_t count = 0;
    for (const struct entry *e = listing->entries; e < listing->entries + listing->count; e++)
        if (!call->bucket.info.objects || e->kind == ENTRY_PREFIX)
            items[count++] = (struct kho_item){.key = e->key.bytes, .key_len = e->row_len};
    return list_audit(call, items, count);
}

/* --- The response ----------------------------------------------------------------------------- */

static void write_key(const struct listing *listing, struct xml *xml, const char *name,
                      struct object_name key)
{
    xml_key(xml, name, key.bytes, key.len, listing->url_encoded);
}

/* Writes the elements that say where this page has begun, and where the next one begins. */
static void write_markers(const struct listing *listing, struct xml *xml)
{
    const struct entry *last = listing->truncated ? &listing->entries[listing->count - 1] : NULL;
    if (listing->kind == LISTING_OBJECTS) {
        write_key(listing, xml, "Marker", listing->marker);
        if (last != NULL)
            write_key(listing, xml, "NextMarker", last->key);
    } else if (listing->kind == LISTING_VERSIONS) {
        write_key(listing, xml, "KeyMarker", listing->marker);
        xml_text(xml, "VersionIdMarker",
                 s3_parameter_or(listing->request, "version-id-marker", ""));
        if (last != NULL) {
            write_key(listing, xml, "NextKeyMarker", last->key);
            xml_text(xml, "NextVersionIdMarker", "null");
        }
    } else {
        char token[2 * KHO_KEY_MAX + 1];
        size_t count = 0;
        for (size_t i = 0; i < listing->count; i++)
            count += listing->entries[i].kind != ENTRY_DELETED;
        xml_number(xml, "KeyCount", count);
        if (listing->marker.len > 0)
            write_key(listing, xml, "StartAfter", listing->marker);
        xml_text(xml, "ContinuationToken",
                 s3_parameter_or(listing->request, "continuation-token", NULL));
        if (last != NULL) {
            hex_encode(last->key.bytes, last->key.len, token);
            xml_text(xml, "NextContinuationToken", token);
        }
    }
}

static void write_content(const struct listing *listing, struct xml *xml, const struct entry *entry)
{
    xml_open(xml, listing->kind == LISTING_VERSIONS ? "Version" : "Contents");
    write_key(listing, xml, "Key", entry->key);
    if (listing->kind == LISTING_VERSIONS) {
        xml_text(xml, "VersionId", "null");
        xml_bool(xml, "IsLatest", true);
    }
    xml_time(xml, "LastModified", entry->info.time_ms);
    etag_add_element(xml, &entry->info);
    xml_number(xml, "Size", entry->info.size);
    xml_text(xml, "StorageClass", "STANDARD");
    if (listing->with_owner)
        xml_owner(xml, "Owner");
    xml_close(xml);
}

static void write_page(const struct listing *listing, const char *bucket, struct xml *xml)
{
    xml_begin(xml, listing->kind == LISTING_VERSIONS ? "ListVersionsResult" : "ListBucketResult");
    xml_text(xml, "Name", bucket);
    write_key(listing, xml, "Prefix", listing->prefix);
    if (listing->delimiter.len > 0)
        write_key(listing, xml, "Delimiter", listing->delimiter);
    xml_number(xml, "MaxKeys", listing->entries_max);
    xml_text(xml, "EncodingType", listing->url_encoded ? "url" : NULL);
    xml_bool(xml, "IsTruncated", listing->truncated);
    write_markers(listing, xml);

    for (size_t i = 0; i < listing->count; i++)
        if (listing->entries[i].kind == ENTRY_KEY)
            write_content(listing, xml, &listing->entries[i]);

    for (size_t i = 0; i < listing->count; i++) {
        if (listing->entries[i].kind != ENTRY_PREFIX)
            continue;
        xml_open(xml, "CommonPrefixes");
        write_key(listing, xml, "Prefix", listing->entries[i].key);
        xml_close(xml);
    }
}

bool list_fail(struct s3_request *request, int error)
{
    if (error == KHO_EDENIED)
        return s3_fail_with(request, S3_ACCESS_DENIED,
                            "The gateway lacks the right 'list' on this bucket. The right 'group' "
                            "lists only keys with a prefix that includes the bucket's separator.");
    if (error == KHO_ENOCOLLECTION || error == KHO_ECOLLECTIONGONE)
        return s3_fail(request, S3_NO_SUCH_BUCKET);
    if (error == -ENOMEM)
        return s3_fail_with(request, S3_SERVICE_UNAVAILABLE,
                            "The gateway lacks the memory for this bucket's keys. If that lasts, "
                            "its admin must give it more memory, or set its option table-dir.");
    if (error == -EBUSY)
        return s3_fail(request, S3_SLOW_DOWN);
    return s3_fail_with(request, S3_SERVICE_UNAVAILABLE, "The bucket cannot be listed now: %s.",
                        error == -ETIMEDOUT || error == KEY_TABLE_EDAMAGED
                            ? "the gateway is still collecting its keys; retry later"
                            : kho_strerror(error));
}

/* Selects the page. It reserves memory only after the catch-up, which may take long. */
static bool page_collect(struct listing *listing, struct key_tables *tables, struct bucket *bucket)
{
    struct group_keys group = {.store = &bucket->store, .prefix = listing->prefix};
    struct key_slot *slot;
    int error = group_keys_or_table(&group, tables, &bucket->info, &slot);
    if (error != 0)
        return list_fail(listing->request, error);

    /* The keys' lengths are not known yet, so the maximum is reserved, and the excess returned. */
    size_t keys_max = (size_t)listing->entries_max * KHO_KEY_MAX;

    /* Without a table, the keys come from a listing of the group, whose batch needs memory too. */
    if (slot == NULL)
        keys_max += GROUP_KEYS_BYTES;
    bool reserved =
        s3_reserve(listing->request, keys_max + listing->entries_max * sizeof(struct entry));
    if (reserved) {
        error = page_select(listing, slot, &group);
        group_keys_fini(&group);
        s3_unreserve(listing->request, keys_max - listing->key_bytes);
    }

    if (slot != NULL)
        key_slot_release(slot);
    return error != 0 ? list_fail(listing->request, error) : reserved;
}

bool list_keys(struct call *call)
{
    struct s3_request *request = call->request;
    const struct kho_collection_info *bucket = &call->bucket.info;
    struct listing listing = {.request = request, .entries_max = PAGE_ENTRIES_MAX};
    struct xml xml;
    if (!parse(call, &listing) || !page_collect(&listing, call->api->tables, &call->bucket))
        return false;

    /* The heads are freed before the document is written, so they share one reservation. A key's
     * byte takes up to 5 bytes in XML, as in "&amp;". */
    size_t bytes = kho_max(listing.count * ENTRY_XML_MAX + 5 * listing.key_bytes,
                           bucket->objects ? 2 * (HEAD_BYTES_PER_GET + OBJECT_HEAD_MAX) : 0);
    if (!s3_reserve(request, bytes))
        return false;

    /* A page may come from the gateway's own table, so the look-ups of heads and page_audit() let
     * the nodes log what the caller sees. */
    int error = bucket->objects ? page_read_heads(&listing, call->api->client, bucket->name) : 0;
    if (error == 0)
        error = page_audit(&listing, call);
    if (error != 0)
        return list_fail(request, error);

    write_page(&listing, bucket->name, &xml);
    s3_unreserve(request, bytes);
    return s3_respond_listing(request, &xml);
}
