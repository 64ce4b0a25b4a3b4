/* etcd_load.c: the load generator for etcd. It speaks gRPC through nghttp2, with one HTTP/2 stream
 * per call, to avoid the JSON gateway. A write request is one put, or one transaction of --batch
 * puts. A read request is a linearizable range query for one key. A call succeeds if grpc-status is
 * 0 and, for a transaction, all puts have run. Any other result ends the program.
 *
 * A gRPC message is a zero byte, a 32-bit big-endian length and a protocol buffer. The messages
 * used here have only length-delimited fields (wire type 2) and varints (wire type 0):
 *
 *   PutRequest    1 key, 2 value
 *   TxnRequest    2 success: RequestOp { 2 PutRequest }, repeated; no conditions, so all run
 *   RangeRequest  1 key
 *   TxnResponse   2 succeeded (varint), 3 responses, repeated
 *   RangeResponse 2 kvs: KeyValue { 1 key, 5 value } */
#include <nghttp2/nghttp2.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/clock.h>

#include "bench/peers/conn.h"

enum {
    GRPC_HEADER = 5,      /* bytes in the header of a gRPC message */
    PUT_MAX = 512,        /* maximum bytes of an encoded put, including all headers */
    RESPONSE_MAX = 65536, /* maximum bytes of a response */
    WIRE_VARINT = 0,
    WIRE_BYTES = 2,
};

struct link {
    struct conn *conn;
    nghttp2_session *session;
};

struct call {
    struct etcd *etcd;
    struct link *link;
    struct peer_request batch;
    unsigned char *request, *response;
    size_t request_len, sent, response_len;
    bool ok; /* grpc-status was 0 */
};

struct etcd {
    struct peer peer;
    struct conn *conns;
    struct link *links; /* one per connection */
    struct call *calls; /* --inflight calls per connection */
    size_t in_flight;
};

/* --- Protocol buffers ------------------------------------------------------------------------- */

static unsigned char *varint_put(unsigned char *to, uint64_t value)
{
    for (; value >= 0x80; value >>= 7)
        *to++ = (unsigned char)(value | 0x80);
    *to++ = (unsigned char)value;
    return to;
}

static size_t varint_len(uint64_t value)
{
    size_t len = 1;
    for (; value >= 0x80; value >>= 7)
        len++;
    return len;
}

/* Writes the header of a length-delimited field. */
static unsigned char *field_put(unsigned char *to, unsigned field, size_t len)
{
    *to++ = (unsigned char)(field << 3 | WIRE_BYTES);
    return varint_put(to, len);
}

static size_t field_len(size_t len)
{
    return 1 + varint_len(len) + len;
}

struct field {
    unsigned number;
    uint64_t value;             /* the varint, or the length of `bytes` */
    const unsigned char *bytes; /* NULL for a varint */
};

static bool varint_parse(const unsigned char **at, const unsigned char *end, uint64_t *ret_value)
{
    uint64_t value = 0;
    for (unsigned shift = 0; *at < end && shift < 64; shift += 7) {
        unsigned char byte = *(*at)++;
        value |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80) {
            *ret_value = value;
            return true;
        }
    }
    return false;
}

/* Parses the next field. Returns false at the end, or if the field is malformed or unsupported. */
static bool field_parse(const unsigned char **at, const unsigned char *end, struct field *ret_field)
{
    uint64_t tag, value;
    if (!varint_parse(at, end, &tag) || !varint_parse(at, end, &value))
        return false;
    *ret_field = (struct field){.number = (unsigned)(tag >> 3), .value = value};
    if ((tag & 7) == WIRE_VARINT)
        return true;
    if ((tag & 7) != WIRE_BYTES || value > (uint64_t)(end - *at))
        return false;
    ret_field->bytes = *at;
    *at += value;
    return true;
}

/* Finds the first field with that number. */
static bool field_find(const unsigned char *at, const unsigned char *end, unsigned number,
                       struct field *ret_field)
{
    while (field_parse(&at, end, ret_field))
        if (ret_field->number == number)
            return true;
    return false;
}

/* --- Requests --------------------------------------------------------------------------------- */

static unsigned char *put_encode(const struct values *values, unsigned char *to, uint64_t number)
{
    to = field_put(to, 1, VALUE_KEY);
    value_key(number, (char *)to);
    to = field_put(to + VALUE_KEY, 2, values->max);
    return to + value_generate(values, number, 0, (char *)to);
}

static unsigned char *txn_encode(const struct peer *peer, unsigned char *to,
                                 const uint64_t *numbers)
{
    size_t put = field_len(VALUE_KEY) + field_len(peer->values.max);
    for (uint64_t i = 0; i < peer->batch; i++) {
        to = field_put(to, 2, field_len(put));
        to = field_put(to, 2, put);
        to = put_encode(&peer->values, to, numbers[i]);
    }
    return to;
}

static void request_encode(const struct peer *peer, struct call *call)
{
    unsigned char *begin = call->request + GRPC_HEADER, *end = begin;
    if (!call->batch.writes) {
        end = field_put(end, 1, VALUE_KEY);
        value_key(call->batch.numbers[0], (char *)end);
        end += VALUE_KEY;
    } else if (peer->batch == 1) {
        end = put_encode(&peer->values, end, call->batch.numbers[0]);
    } else {
        end = txn_encode(peer, end, call->batch.numbers);
    }
    size_t len = (size_t)(end - begin);
    call->request[0] = 0;
    for (unsigned i = 0; i < 4; i++)
        call->request[1 + i] = (unsigned char)(len >> (24 - 8 * i));
    call->request_len = GRPC_HEADER + len;
}

static ssize_t on_read(nghttp2_session *session, int32_t stream, uint8_t *to, size_t capacity,
                       uint32_t *flags, nghttp2_data_source *source, void *arg)
{
    struct call *call = source->ptr;
    size_t left = call->request_len - call->sent, len = left < capacity ? left : capacity;
    (void)session, (void)stream, (void)arg;
    memcpy(to, call->request + call->sent, len);
    call->sent += len;
    if (len == left)
        *flags |= NGHTTP2_DATA_FLAG_EOF;
    return (ssize_t)len;
}

/* Builds an HTTP/2 header. Dropping const is safe, because nghttp2 copies names and values. */
static nghttp2_nv header(const char *name, const char *value)
{
    union {
        const char *text;
        uint8_t *bytes;
    } as_name = {.text = name}, as_value = {.text = value};
    return (nghttp2_nv){as_name.bytes, as_value.bytes, strlen(name), strlen(value),
                        NGHTTP2_NV_FLAG_NONE};
}

static void call_begin(struct call *call, uint64_t now_ns)
{
    struct etcd *e = call->etcd;
    if (!peer_next_request(&e->peer, &call->batch, now_ns))
        return;
    const char *path = !call->batch.writes  ? "/etcdserverpb.KV/Range"
                       : e->peer.batch == 1 ? "/etcdserverpb.KV/Put"
                                            : "/etcdserverpb.KV/Txn";
    const nghttp2_nv headers[] = {header(":method", "POST"),
                                  header(":scheme", "http"),
                                  header(":authority", e->peer.at),
                                  header(":path", path),
                                  header("content-type", "application/grpc"),
                                  header("te", "trailers")};
    const nghttp2_data_provider body = {.source.ptr = call, .read_callback = on_read};
    request_encode(&e->peer, call);
    call->sent = call->response_len = 0;
    call->ok = false;
    if (nghttp2_submit_request(call->link->session, NULL, headers,
                               sizeof headers / sizeof headers[0], &body, call) < 0)
        peer_die(&e->peer, "cannot open another HTTP/2 stream");
    e->in_flight++;
}

/* --- Responses -------------------------------------------------------------------------------- */

static int on_data(nghttp2_session *session, uint8_t flags, int32_t stream, const uint8_t *bytes,
                   size_t len, void *arg)
{
    struct call *call = nghttp2_session_get_stream_user_data(session, stream);
    (void)flags, (void)arg;
    if (call == NULL || len > RESPONSE_MAX - call->response_len)
        return NGHTTP2_ERR_CALLBACK_FAILURE;
    memcpy(call->response + call->response_len, bytes, len);
    call->response_len += len;
    return 0;
}

/* Notes whether a call's grpc-status is 0. nghttp2 calls this for each header and trailer. */
static int on_header(nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name,
                     size_t name_len, const uint8_t *value, size_t value_len, uint8_t flags,
                     void *arg)
{
    static const char status[] = "grpc-status";
    struct call *call = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);
    (void)flags, (void)arg;
    if (call != NULL && name_len == sizeof status - 1 && memcmp(name, status, name_len) == 0)
        call->ok = value_len == 1 && value[0] == '0';
    return 0;
}

/* Returns true if the transaction succeeded and has one response per put. */
static bool txn_succeeded(const struct peer *peer, const unsigned char *at,
                          const unsigned char *end)
{
    struct field field;
    uint64_t responses = 0;
    bool succeeded = false;
    while (field_parse(&at, end, &field)) {
        if (field.number == 2 && field.bytes == NULL)
            succeeded = field.value == 1;
        responses += field.number == 3;
    }
    return succeeded && responses == peer->batch;
}

static void call_check_response(struct call *call)
{
    struct peer *peer = &call->etcd->peer;
    const unsigned char *at = call->response + GRPC_HEADER,
                        *end = call->response + call->response_len;
    struct field pair, value = {.bytes = NULL};
    if (!call->ok || call->response_len < GRPC_HEADER)
        peer_die(peer, "etcd returned a gRPC error or an incomplete response");
    if (call->batch.writes) {
        if (peer->batch > 1 && !txn_succeeded(peer, at, end))
            peer_die(peer, "a transaction did not succeed");
        return;
    }
    bool found = field_find(at, end, 2, &pair) && pair.bytes != NULL &&
                 field_find(pair.bytes, pair.bytes + pair.value, 5, &value);
    peer_check(peer, call->batch.numbers[0], found ? value.bytes : NULL, (size_t)value.value);
}

static int on_close(nghttp2_session *session, int32_t stream, uint32_t error, void *arg)
{
    struct call *call = nghttp2_session_get_stream_user_data(session, stream);
    (void)arg;
    if (call == NULL)
        return 0;
    if (error != NGHTTP2_NO_ERROR)
        peer_die(&call->etcd->peer, nghttp2_http2_strerror(error));
    call_check_response(call);
    call->etcd->in_flight--;
    uint64_t now_ns = clock_ns();
    peer_complete(&call->etcd->peer, &call->batch, now_ns);
    call_begin(call, now_ns);
    return 0;
}

/* --- The run ---------------------------------------------------------------------------------- */

/* Moves the session's pending output to the connection's send buffer. */
static void link_flush(struct link *link)
{
    const uint8_t *bytes;
    ssize_t len;
    while ((len = nghttp2_session_mem_send(link->session, &bytes)) > 0)
        conn_put(link->conn, bytes, (size_t)len);
    if (len < 0)
        peer_die(link->conn->peer, nghttp2_strerror((int)len));
}

static size_t parse_input(struct conn *conn)
{
    struct etcd *e = conn->owner;
    struct link *link = &e->links[conn - e->conns];
    ssize_t taken =
        nghttp2_session_mem_recv(link->session, (const uint8_t *)conn->in, conn->in_len);
    if (taken < 0)
        peer_die(conn->peer, nghttp2_strerror((int)taken));
    link_flush(link);
    return (size_t)taken;
}

static void phase_run(struct etcd *e, enum peer_phase phase)
{
    peer_start_phase(&e->peer, phase);
    for (size_t i = 0; i < e->peer.conns * e->peer.flight; i++)
        call_begin(&e->calls[i], clock_ns());
    for (size_t i = 0; i < e->peer.conns; i++)
        link_flush(&e->links[i]);
    conns_run(e->conns, e->peer.conns, parse_input, &e->in_flight);
}

static void call_open(struct etcd *e, struct call *call, struct link *link)
{
    struct peer *peer = &e->peer;
    call->etcd = e;
    call->link = link;
    call->batch.numbers = peer_alloc(peer, peer->batch, sizeof(uint64_t));
    call->request = peer_alloc(peer, peer->batch, PUT_MAX);
    call->response = peer_alloc(peer, 1, RESPONSE_MAX);
}

static void link_open(struct etcd *e, size_t i)
{
    nghttp2_session_callbacks *callbacks;
    struct link *link = &e->links[i];
    link->conn = &e->conns[i];
    conn_open(link->conn, &e->peer, e);
    if (nghttp2_session_callbacks_new(&callbacks) != 0)
        peer_die(&e->peer, "out of memory");
    nghttp2_session_callbacks_set_on_header_callback(callbacks, on_header);
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, on_data);
    nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, on_close);
    if (nghttp2_session_client_new(&link->session, callbacks, link) != 0 ||
        nghttp2_submit_settings(link->session, NGHTTP2_FLAG_NONE, NULL, 0) != 0)
        peer_die(&e->peer, "out of memory");
    nghttp2_session_callbacks_del(callbacks);
}

static void etcd_open(struct etcd *e)
{
    struct peer *peer = &e->peer;
    e->conns = peer_alloc(peer, peer->conns, sizeof *e->conns);
    e->links = peer_alloc(peer, peer->conns, sizeof *e->links);
    e->calls = peer_alloc(peer, peer->conns * peer->flight, sizeof *e->calls);
    for (size_t i = 0; i < peer->conns; i++)
        link_open(e, i);
    for (size_t i = 0; i < peer->conns * peer->flight; i++)
        call_open(e, &e->calls[i], &e->links[i % peer->conns]);
}

static void etcd_close(struct etcd *e)
{
    for (size_t i = 0; i < e->peer.conns * e->peer.flight; i++) {
        free(e->calls[i].batch.numbers);
        free(e->calls[i].request);
        free(e->calls[i].response);
    }
    for (size_t i = 0; i < e->peer.conns; i++) {
        nghttp2_session_del(e->links[i].session);
        conn_close(&e->conns[i]);
    }
    free(e->calls);
    free(e->links);
    free(e->conns);
}

int main(int argc, char **argv)
{
    static struct etcd e;
    struct peer *peer = &e.peer;
    peer_init(peer, "etcd_load", argc, argv);
    if (peer->records > 0 && peer->batch > 1)
        peer_die(peer, "a read benchmark needs --batch 1");
    etcd_open(&e);
    phase_run(&e, PEER_LOAD);
    phase_run(&e, PEER_RUN);
    peer->batch = 1; /* Records written in transactions are read back one at a time. */
    phase_run(&e, PEER_READBACK);
    etcd_close(&e);
    return peer_report(peer);
}
