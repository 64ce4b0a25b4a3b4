/* etcd_json.c: encodes and parses the messages of etcd's JSON gateway.
 *
 * A response with HTTP status 200 that is not JSON or lacks a required field gives KHO_EMALFORMED.
 * Errors from etcd are classified by their gRPC code, or else by their HTTP status. Rejected
 * credentials, certificates or arguments give KHO_EDENIED. Other errors that last until an admin
 * acts give KHO_EETCDREFUSED. The rest, such as no leader, a timeout or an expired token, are
 * temporary and give KHO_EETCDUNREACHABLE. A watch whose revision has been compacted gives
 * KHO_ESTALE. etcd's api/v3rpc/rpctypes/error.go lists its errors. */
#include "client/lib/io/etcd_json.h"

#include <errno.h>
#include <jansson.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>

#include <kho/error.h>

enum {
    GRPC_INVALID = 3,
    GRPC_NOT_FOUND = 5,
    GRPC_DENIED = 7,
    GRPC_EXHAUSTED = 8,
    GRPC_PRECONDITION = 9,
    GRPC_UNIMPLEMENTED = 12,
    GRPC_DATA_LOSS = 15,
    GRPC_UNAUTHENTICATED = 16
};

/* --- Base64 (RFC 4648, section 4) ------------------------------------------------------------- */

static char *base64_encode(const uint8_t *bytes, size_t len)
{
    char *text = malloc((len + 2) / 3 * 4 + 1);
    if (text != NULL)
        EVP_EncodeBlock((uint8_t *)text, bytes, (int)len);
    return text;
}

/* Returns the decoded bytes, or NULL if the text is not base64 or memory is exhausted. */
static uint8_t *base64_decode(const char *text, size_t *ret_len)
{
    /* OpenSSL decodes '=' anywhere as zero bits, and counts the padding as bytes. */
    size_t digits = strcspn(text, "="), padding = strspn(text + digits, "=");
    if (padding > 2 || text[digits + padding] != '\0')
        return NULL;

    uint8_t *bytes = malloc((digits + padding) / 4 * 3 + 1);
    if (bytes == NULL)
        return NULL;
    int len = EVP_DecodeBlock(bytes, (const uint8_t *)text, (int)(digits + padding));
    if (len < (int)padding) {
        free(bytes);
        return NULL;
    }
    *ret_len = (size_t)len - padding;
    return bytes;
}

/* --- Requests --------------------------------------------------------------------------------- */

/* Serialises and releases `json`. NULL, which json_pack returns on failure, is allowed. */
static char *dump(json_t *json)
{
    char *text = json != NULL ? json_dumps(json, JSON_COMPACT) : NULL;
    json_decref(json);
    return text;
}

char *etcd_json_request(const struct etcd_op *op)
{
    char number[24];
    char *key = base64_encode((const uint8_t *)op->key, strlen(op->key));
    char *value = op->kind == ETCD_OP_SWAP ? base64_encode(op->data, op->len) : NULL;
    json_t *json = NULL;

    /* etcd's gateway represents 64-bit numbers as strings. */
    snprintf(number, sizeof number, "%llu", (unsigned long long)op->revision);
    if (key == NULL || (op->kind == ETCD_OP_SWAP && value == NULL))
        goto out;

    /* A swap is a transaction that puts the value only if the key still has this revision. */
    if (op->kind == ETCD_OP_GET)
        json = json_pack("{s:s}", "key", key);
    else if (op->kind == ETCD_OP_WATCH)
        json = json_pack("{s:{s:s, s:s}}", "create_request", "key", key, "start_revision", number);
    else
        json = json_pack("{s:[{s:s, s:s, s:s, s:s}], s:[{s:{s:s, s:s}}]}", "compare", "key", key,
                         "target", "MOD", "result", "EQUAL", "mod_revision", number, "success",
                         "request_put", "key", key, "value", value);

out:
    free(key);
    free(value);
    return dump(json);
}

const char *etcd_json_path(enum etcd_op_kind kind)
{
    switch (kind) {
    case ETCD_OP_GET:
        return "/v3/kv/range";
    case ETCD_OP_SWAP:
        return "/v3/kv/txn";
    default:
        return "/v3/watch";
    }
}

char *etcd_json_authenticate(const char *user, const char *password)
{
    return dump(json_pack("{s:s, s:s}", "name", user, "password", password));
}

/* --- Responses -------------------------------------------------------------------------------- */

/* Returns the member `name`, a 64-bit number in a string, or 0 if it is missing or invalid. */
static uint64_t number_of(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));
    return text != NULL ? strtoull(text, NULL, 10) : 0;
}

static int code_of(const json_t *response)
{
    const json_t *error = json_object_get(response, "error");
    const json_t *code = json_object_get(response, "code");
    if (json_is_object(error)) /* in a stream: {"error": {"grpc_code": 7, …}} */
        code = json_object_get(error, "grpc_code");
    return (int)json_integer_value(code);
}

static bool mentions(const char *text, size_t len, const char *words)
{
    return len > 0 && memmem(text, len, words, strlen(words)) != NULL;
}

/* etcd normally rejects an expired token with GRPC_UNAUTHENTICATED. After any change to a user or
 * role, however, it rejects older signed tokens as invalid arguments. Only the message text
 * identifies that case. */
static bool token_is_outdated(const char *text, size_t len)
{
    return mentions(text, len, "revision of auth store is old");
}

/* Classifies an error without a gRPC code, which comes from etcd's HTTP server or from a proxy. A
 * rejected client certificate gives 400, and a disabled JSON gateway 404. */
static int http_error_of(long http)
{
    if (http == 400 || http == 403)
        return KHO_EDENIED;
    bool lasts = http >= 300 && http < 500 && http != 408 && http != 429;
    return lasts ? KHO_EETCDREFUSED : KHO_EETCDUNREACHABLE;
}

static int error_of(long http, const json_t *response, const char *text, size_t len)
{
    if (http == 200 && json_object_get(response, "error") == NULL)
        return json_is_object(response) ? 0 : KHO_EMALFORMED;

    /* These temporary errors share their codes with lasting ones. */
    if (token_is_outdated(text, len) || mentions(text, len, "too many requests") ||
        mentions(text, len, "not capable"))
        return KHO_EETCDUNREACHABLE;

    switch (code_of(response)) {
    case 0:
        return http_error_of(http);
    case GRPC_INVALID:
    case GRPC_DENIED:
        return KHO_EDENIED;
    case GRPC_NOT_FOUND:
    case GRPC_EXHAUSTED:
    case GRPC_PRECONDITION:
    case GRPC_UNIMPLEMENTED:
    case GRPC_DATA_LOSS:
        return KHO_EETCDREFUSED;
    default:
        return KHO_EETCDUNREACHABLE;
    }
}

static json_t *parse(long http, const char *text, size_t len, int *ret_status)
{
    json_t *response = json_loadb(text, len, 0, NULL);
    *ret_status = error_of(http, response, text, len);
    return response;
}

int etcd_json_error(long http, const char *text, size_t len, char *ret_reason, size_t reason_size)
{
    int status;
    json_t *response = parse(http, text, len, &status);
    const char *message = json_string_value(json_object_get(response, "message"));

    if (message != NULL)
        snprintf(ret_reason, reason_size, "%s", message);
    else
        snprintf(ret_reason, reason_size, "HTTP %ld: %.*s", http, (int)kho_min(len, reason_size),
                 len > 0 ? text : "");
    json_decref(response);

    /* The text goes to terminals and logs. */
    ret_reason[strcspn(ret_reason, "\r\n")] = '\0';
    for (char *at = ret_reason; *at != '\0'; at++)
        if (*at < ' ' || *at > '~')
            *at = '?';
    return status;
}

/* Reads the etcd cluster id and the revision from the response's header. Every successful response
 * has a header, and a cluster id is never 0, so an id of 0 gives KHO_EMALFORMED. */
static int parse_header(const json_t *response, struct etcd_op_report *report)
{
    const json_t *header = json_object_get(response, "header");
    report->etcd_id = number_of(header, "cluster_id");
    report->store_revision = number_of(header, "revision");
    return report->etcd_id != 0 ? 0 : KHO_EMALFORMED;
}

static int parse_value(const json_t *kv, struct etcd_op_report *report, uint8_t **ret_value)
{
    const char *text = json_string_value(json_object_get(kv, "value"));
    report->revision = number_of(kv, "mod_revision");
    if (report->revision == 0)
        return KHO_EMALFORMED;
    *ret_value = base64_decode(text != NULL ? text : "", &report->len);
    report->value = *ret_value;
    return *ret_value != NULL ? 0 : KHO_EMALFORMED;
}

static int parse_watch_result(const json_t *response, struct etcd_op_report *report,
                              uint8_t **ret_value, bool *ret_ended)
{
    const json_t *result = json_object_get(response, "result");
    const json_t *events = json_object_get(result, "events");
    size_t count = json_array_size(events);
    int status = parse_header(result, report);
    *ret_ended = json_is_true(json_object_get(result, "canceled"));
    if (*ret_ended)
        return number_of(result, "compact_revision") > 0 ? KHO_ESTALE : KHO_EETCDUNREACHABLE;
    if (status != 0 || count == 0)
        return status;
    return parse_value(json_object_get(json_array_get(events, count - 1), "kv"), report, ret_value);
}

void etcd_json_response(enum etcd_op_kind kind, long http, const char *text, size_t len,
                        struct etcd_op_report *ret_report, uint8_t **ret_value, bool *ret_ended)
{
    int status;
    json_t *response = parse(http, text, len, &status);
    *ret_report = (struct etcd_op_report){0};
    *ret_value = NULL;
    *ret_ended = false;

    if (status == 0 && kind == ETCD_OP_WATCH) {
        status = parse_watch_result(response, ret_report, ret_value, ret_ended);
    } else if (status == 0) {
        const json_t *kvs = json_object_get(response, "kvs");
        status = parse_header(response, ret_report);
        ret_report->swapped = json_is_true(json_object_get(response, "succeeded"));
        if (status == 0 && kind == ETCD_OP_GET && json_array_size(kvs) > 0)
            status = parse_value(json_array_get(kvs, 0), ret_report, ret_value);
    }

    ret_report->status = status;
    json_decref(response);
}

char *etcd_json_token(long http, const char *text, size_t len, int *ret_status)
{
    json_t *response = parse(http, text, len, ret_status);
    const char *token = json_string_value(json_object_get(response, "token"));
    char *copy = token != NULL ? strdup(token) : NULL;
    if (*ret_status == 0 && copy == NULL)
        *ret_status = token != NULL ? -ENOMEM : KHO_EMALFORMED;
    json_decref(response);
    return copy;
}

bool etcd_json_token_expired(long http, const char *text, size_t len)
{
    int status;
    json_t *response = parse(http, text, len, &status);
    bool expired =
        status != 0 && (code_of(response) == GRPC_UNAUTHENTICATED || token_is_outdated(text, len));
    json_decref(response);
    return expired;
}
