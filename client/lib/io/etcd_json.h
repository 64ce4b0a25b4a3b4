/* etcd_json.h: builds the requests for etcd's v3 JSON gateway (etcd 3.4), and parses its responses
 * into reports. These functions allocate memory but do no I/O. As in protobuf's JSON mapping, keys
 * and values are base64, 64-bit numbers are strings, and zero fields are omitted. */
#ifndef KHO_CLIENT_LIB_IO_ETCD_JSON_H
#define KHO_CLIENT_LIB_IO_ETCD_JSON_H

#include "client/lib/base/etcd_op.h"

/* Returns the request body for an op, or NULL if memory runs out. The caller must free() it. */
char *etcd_json_request(const struct etcd_op *op);
/* Returns the static URL path for this kind of op. */
const char *etcd_json_path(enum etcd_op_kind kind);
char *etcd_json_authenticate(const char *user, const char *password);

/* Parses a response with the HTTP status `http`, or one line of a WATCH stream. Sets all of
 * *ret_report except `last`. The report's value is *ret_value, which is NULL or must be freed with
 * free(). If a WATCH line has several events, the newest is used. *ret_ended is true if etcd has
 * ended the stream. */
void etcd_json_response(enum etcd_op_kind kind, long http, const char *text, size_t len,
                        struct etcd_op_report *ret_report, uint8_t **ret_value, bool *ret_ended);
/* Returns the auth token in an authentication response. The caller frees it with free(). On failure
 * it returns NULL and sets *ret_status. */
char *etcd_json_token(long http, const char *text, size_t len, int *ret_status);
/* Returns the status of a response that is not a stream, as etcd_json_response() would for an
 * error. Writes the first line of its message, in printable ASCII and cut to `reason_size`. */
int etcd_json_error(long http, const char *text, size_t len, char *ret_reason, size_t reason_size);
/* Returns true if the response says that the token is no longer valid. */
bool etcd_json_token_expired(long http, const char *text, size_t len);

#endif
