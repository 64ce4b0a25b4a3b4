/* key.c: builds and splits the keys that key.h describes. The length of a key's suffix, which
 * follows the byte FF, tells its kind. */
#include "client/lib/object/key.h"

enum {
    NAME_END = 0xFF,
    MARKER_SUFFIX = sizeof(struct kho_id),
    PART_SUFFIX = MARKER_SUFFIX + 2,
    CHUNK_SUFFIX = PART_SUFFIX + 8 + 4
};
_Static_assert(OBJECT_NAME_MAX + 2 + CHUNK_SUFFIX <= KHO_KEY_MAX, "every name has valid keys");

bool object_name_valid(struct object_name name)
{
    return name.len > 0 && name.len <= OBJECT_NAME_MAX &&
           memchr(name.bytes, NAME_END, name.len) == NULL;
}

void object_key_marker(struct object_name name, int separator, const struct kho_id *upload,
                       struct object_key *ret_key)
{
    KHO_ASSERT(name.len <= OBJECT_NAME_MAX && separator >= 0);
    memcpy(ret_key->bytes, name.bytes, name.len);
    ret_key->bytes[name.len] = (uint8_t)separator;
    ret_key->bytes[name.len + 1] = NAME_END;
    memcpy(ret_key->bytes + name.len + 2, upload->bytes, sizeof upload->bytes);
    ret_key->len = name.len + 2 + MARKER_SUFFIX;
}

void object_key_part(struct object_name name, int separator, const struct kho_id *upload,
                     uint16_t part, struct object_key *ret_key)
{
    object_key_marker(name, separator, upload, ret_key);
    kho_store16(ret_key->bytes + ret_key->len, part);
    ret_key->len += PART_SUFFIX - MARKER_SUFFIX;
}

void object_key_chunk(struct object_name name, int separator, const struct kho_id *upload,
                      const struct object_run *run, uint32_t index, struct object_key *ret_key)
{
    object_key_part(name, separator, upload, run->part, ret_key);
    kho_store64(ret_key->bytes + ret_key->len, run->id);
    kho_store32(ret_key->bytes + ret_key->len + 8, index);
    ret_key->len += CHUNK_SUFFIX - PART_SUFFIX;
}

struct object_key_fields object_key_parse(const void *key, size_t len, int separator)
{
    const struct object_key_fields foreign = {.kind = OBJECT_KEY_FOREIGN};
    const uint8_t *bytes = key, *end = len > 0 ? memchr(key, NAME_END, len) : NULL;
    struct object_key_fields fields = {.kind = OBJECT_KEY_HEAD, .name = {key, len}};
    if (end == NULL)
        return object_name_valid(fields.name) ? fields : foreign;

    /* Any other key begins with a name, the separator and NAME_END. The length of the rest gives
     * its kind. */
    size_t prefix_len = (size_t)(end - bytes) + 1;
    if (prefix_len <= 2 || prefix_len - 2 > OBJECT_NAME_MAX || end[-1] != separator)
        return foreign;

    const uint8_t *suffix = bytes + prefix_len;
    switch (len - prefix_len) {
    case MARKER_SUFFIX:
        fields.kind = OBJECT_KEY_MARKER;
        break;
    case PART_SUFFIX:
        fields.kind = OBJECT_KEY_PART;
        fields.part = kho_load16(suffix + MARKER_SUFFIX);
        break;
    case CHUNK_SUFFIX:
        fields.kind = OBJECT_KEY_CHUNK;
        fields.part = kho_load16(suffix + MARKER_SUFFIX);
        fields.run = kho_load64(suffix + PART_SUFFIX);
        fields.index = kho_load32(suffix + PART_SUFFIX + 8);
        break;
    default:
        return foreign;
    }

    fields.name.len = prefix_len - 2;
    memcpy(fields.upload.bytes, suffix, sizeof fields.upload.bytes);
    return fields;
}
