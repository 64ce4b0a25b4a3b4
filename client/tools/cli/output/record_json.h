/* record_json.h: the JSON form of the result for one record. */
#ifndef KHO_CLIENT_TOOLS_CLI_OUTPUT_RECORD_JSON_H
#define KHO_CLIENT_TOOLS_CLI_OUTPUT_RECORD_JSON_H

#include <stdbool.h>

#include <jansson.h>
#include <kho/kho.h>

/* Returns one record's result: its code and key, and any error message, version, times, hash and
 * length. If `is_write` is set, it adds the outcome, and the token of a write in doubt. */
json_t *result_json(const struct kho_result *result, bool is_write);
/* Adds the record's value: as "value" if it is text, and otherwise as "value_hex". */
void result_json_add_value(json_t *json, const struct kho_result *result);

struct object_info;
/* Works like result_json() for an object. `info` has its length, its write time and its ETag, which
 * replace those of its head. It is NULL if the call has failed. */
json_t *object_json(const struct kho_result *result, bool is_write, const struct object_info *info);
/* Decodes the head that a get or a feed has returned. Returns `result`, whose status is
 * KHO_EOBJECTHEAD if the head is invalid. Unless the status is 0, *ret_info is zero. */
struct kho_result head_decode(const struct kho_result *result, struct object_info *ret_info);

#endif
