/* repair_common.c: see repair_common.h. */
#include "client/tools/program/jobs/repair_common.h"

#include <string.h>

#include <internal/base/units.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"

bool parse_max_rate(const struct args *args, uint64_t *ret_bytes_per_second)
{
    const char *text = args_text(args, "max-rate");
    if (text != NULL && strcmp(text, "unlimited") == 0) {
        *ret_bytes_per_second = KHO_RATE_UNLIMITED;
        return true;
    }
    if (text == NULL || units_parse_size(text, ret_bytes_per_second))
        return true;
    return args_fail(args, "%s takes a size such as 64K, 32M or 4G, or 'unlimited', not '%s'",
                     args_source(args, "max-rate"), text);
}

json_t *expiry_result_json(const struct expiry_result *result)
{
    return abort_if_null(json_pack(
        "{s:I, s:I, s:I, s:I, s:I, s:I, s:f}", "collections", (json_int_t)result->collections,
        "records", (json_int_t)result->records, "expired", (json_int_t)result->expired, "deleted",
        (json_int_t)result->deleted, "changed", (json_int_t)result->changed, "failed",
        (json_int_t)result->failed, "seconds", result->seconds));
}

json_t *sweep_result_json(const struct sweep_result *r)
{
    return abort_if_null(json_pack(
        "{s:I, s:I, s:I, s:I, s:I, s:I, s:I, s:I, s:I}", "collections", (json_int_t)r->collections,
        "records", (json_int_t)r->records, "deleted", (json_int_t)r->deleted, "deleted_bytes",
        (json_int_t)r->deleted_bytes, "waiting", (json_int_t)r->waiting, "waiting_bytes",
        (json_int_t)r->waiting_bytes, "uploads_aborted", (json_int_t)r->uploads_aborted, "broken",
        (json_int_t)r->broken, "failed", (json_int_t)r->failed));
}

char *sweep_error_text(const struct sweep_result *result, bool with_name)
{
    struct key_text name;
    const char *cause = ops_strerror(result->status);
    if (result->collection[0] == '\0')
        return ops_format("%s", cause);
    if (result->name.len == 0)
        return ops_format("%s: %s", result->collection, cause);
    if (!with_name)
        return ops_format("%s: %s ('kho sweep' names the object)", result->collection, cause);
    return ops_format("%s: %s: %s", result->collection,
                      key_escape(result->name.bytes, result->name.len, &name), cause);
}
