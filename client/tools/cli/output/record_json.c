/* record_json.c: see record_json.h. */
#include "client/tools/cli/output/record_json.h"

#include <stdlib.h>

#include "client/lib/object/head.h"
#include "client/lib/object/store.h"
#include "client/tools/ops/base/error.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/program/json.h"

json_t *result_json(const struct kho_result *result, bool is_write)
{
    static const char *const outcomes[] = {
        [KHO_APPLIED] = "applied", [KHO_NOT_APPLIED] = "not_applied", [KHO_IN_DOUBT] = "in_doubt"};
    struct key_text key;
    struct small_text version;
    char hash[33];
    json_t *json = abort_if_null(json_object());
    json_object_set_new(json, "code", json_string(status_code_name(result->status)));
    if (result->status != 0)
        json_object_set_new(json, "message", json_string(ops_strerror(result->status)));
    if (result->detail != NULL)
        json_object_set_new(json, "detail", message_json(result->detail));

    json_object_set_new(json, "key", json_string(key_escape(result->key, result->key_len, &key)));
    if (is_write)
        json_object_set_new(json, "outcome", json_string(outcomes[result->outcome]));

    /* A counter of 0 means that the result has no version, as for a key that does not exist. */
    if (result->version.counter != 0) {
        json_object_set_new(json, "version", json_string(version_text(result->version, &version)));
        json_object_set_new(json, "written_ms",
                            json_integer((json_int_t)object_version_ms(result->version)));
    }
    /* With KHO_ECHANGED, only the record's current version is known, not its length or hash. */
    if (result->version.counter != 0 && result->status != KHO_ECHANGED) {
        hex_encode(result->hash, sizeof result->hash, hash);
        json_object_set_new(json, "length", json_integer((json_int_t)result->value_len));
        json_object_set_new(json, "hash", json_string(hash));
    }

    if (result->expires_s != 0)
        json_object_set_new(json, "expires_at_ms", json_integer(result->expires_s * INT64_C(1000)));

    if (is_write && result->outcome == KHO_IN_DOUBT) {
        char token[2 * sizeof result->token.bytes + 1];
        hex_encode(result->token.bytes, sizeof result->token.bytes, token);
        json_object_set_new(json, "token", json_string(token));
    }
    return json;
}

/* Returns the value as a JSON string, or NULL if it is not text. A value with control bytes other
 * than tabs and line breaks does not count as text, because JSON needs six characters for most of
 * them. */
static json_t *value_text(const struct kho_result *result)
{
    const uint8_t *bytes = result->value;
    for (size_t i = 0; i < result->value_len; i++)
        if (bytes[i] < 0x20 && bytes[i] != '\t' && bytes[i] != '\n' && bytes[i] != '\r')
            return NULL;
    return json_stringn(result->value, result->value_len);
}

void result_json_add_value(json_t *json, const struct kho_result *result)
{
    json_t *text = value_text(result);
    if (text != NULL) {
        json_object_set_new(json, "value", text);
        return;
    }
    char *hex = abort_if_null(malloc(2 * result->value_len + 1));
    hex_encode(result->value, result->value_len, hex);
    json_object_set_new(json, "value_hex", json_string(hex));
    free(hex);
}

json_t *object_json(const struct kho_result *result, bool is_write, const struct object_info *info)
{
    char etag[OBJECT_ETAG_SIZE];
    json_t *json = result_json(result, is_write);
    json_object_del(json, "hash");
    json_object_del(json, "token");
    json_object_del(json, "length");
    if (info != NULL && result->status == 0 && !result->deleted)
        json_object_update_new(
            json, json_pack("{s:I, s:I, s:s}", "written_ms", (json_int_t)info->time_ms, "length",
                            (json_int_t)info->size, "etag", object_etag(info, etag)));
    return json;
}

struct kho_result head_decode(const struct kho_result *result, struct object_info *ret_info)
{
    struct kho_result decoded = *result;
    struct object_head head = {0};
    if (result->status == 0 && !result->deleted)
        decoded.status = object_summary_decode(result->value, result->value_len, &head);
    *ret_info = head.info;
    return decoded;
}
