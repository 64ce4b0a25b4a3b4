/* uv_etcd_json.h: the messages of etcd's JSON gateway (v3, of etcd 3.4) that the provider needs:
 * the requests' bodies, and answers read into reports. Pure, but for memory. Keys and values are
 * base64, 64-bit numbers are texts, and fields that are zero are left out, as protobuf's JSON has
 * it. */
#ifndef KHO_CLIENT_UV_ETCD_JSON_H
#define KHO_CLIENT_UV_ETCD_JSON_H

#include "client/base/etcd_op.h"

/* The body of an op's request, for free(); NULL: memory is out. */
char *etcd_json_request(const struct provider_op *op);
/* The path of it, below the address. */
const char *etcd_json_path(enum provider_kind kind);
char *etcd_json_authenticate(const char *user, const char *password);

/* An answer of HTTP status `http` to a request of this kind; of a WATCH one line of its stream.
 * Fills *ret_report but for `last`; its value is *ret_value, for free(), or NULL. A WATCH's line
 * may hold several events: the newest counts. `ended`: the stream is over, as etcd says. */
void etcd_json_answer(enum provider_kind kind, long http, const char *text, size_t len,
                      struct provider_report *ret_report, uint8_t **ret_value, bool *ret_ended);
/* The token of an answer, for free(), or NULL with *ret_status. */
char *etcd_json_token(long http, const char *text, size_t len, int *ret_status);
/* Does the answer say that a token isn't known any more? */
bool etcd_json_token_gone(long http, const char *text, size_t len);

#endif
