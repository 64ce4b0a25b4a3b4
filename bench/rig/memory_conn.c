/* memory_conn.c: performs the shard's socket ops for one connection. Bytes that the shard sends are
 * split into frames and passed to the callback at once. The shard receives the requests that the
 * benchmark has queued.
 *
 * As in node/io/sockets.c, bytes are delivered only while the shard is receiving, and in portions
 * no larger than its interface allows. */
#include "bench/rig/memory_conn.h"

#include "bench/util/message.h"

enum { OUT_BYTES = 4 << 20, IN_BYTES = 1 << 20, RECEIVE_MAX = 256 << 10, CHECKED_ONE_IN = 16 };

static int report_error(const char *why)
{
    return fail("in-memory connection: %s", why);
}

/* --- Responses from the shard ----------------------------------------------------------------- */

/* Decodes the header fields that the benchmark uses, without validating them. */
static struct wire_header header_peek(const uint8_t *frame)
{
    return (struct wire_header){.length = kho_load32(frame),
                                .type = frame[4],
                                .flags = frame[5],
                                .count = kho_load16(frame + 6),
                                .request = kho_load64(frame + 16),
                                .status = (int32_t)kho_load32(frame + 56)};
}

static int frame_process(struct memory_conn *client, const uint8_t *frame)
{
    struct wire_header header = header_peek(frame);
    if (client->frames++ % CHECKED_ONE_IN == 0 && wire_frame_decode(frame, &header) != 0)
        return report_error("a response frame is corrupt");
    if (header.status != 0)
        return report_error(kho_strerror(header.status));
    client->on_frame(client->owner, &header, frame + KHO_FRAME_HEADER);
    return 0;
}

/* Returns the length of the message at `bytes`, or 0 if it is not known yet. The first message is
 * the node's HELLO, and all others are frames. */
static int message_length(const struct memory_conn *client, const uint8_t *bytes, size_t len)
{
    return client->handshake_done ? wire_frame_length(bytes, len) : (int)KHO_HELLO_NODE_SIZE;
}

static int message_process(struct memory_conn *client, const uint8_t *message)
{
    if (client->handshake_done)
        return frame_process(client, message);
    client->handshake_done = true;
    int status = wire_hello_node_decode(message, &client->hello);
    if (status == 0)
        status = client->hello.status;
    return status == 0 ? 0 : report_error(kho_strerror(status));
}

/* Processes all complete messages at the start of `bytes`. Returns their total size, or -1. */
static ssize_t messages_process(struct memory_conn *client, const uint8_t *bytes, size_t len)
{
    size_t at = 0;
    for (;;) {
        int length = message_length(client, bytes + at, len - at);
        if (length < 0)
            return report_error("a response frame has an invalid length");
        if (length == 0 || (size_t)length > len - at)
            return (ssize_t)at;
        if (message_process(client, bytes + at) != 0)
            return -1;
        at += (size_t)length;
    }
}

static int bytes_process(struct memory_conn *client, const uint8_t *bytes, size_t len)
{
    if (client->in_len > 0) {
        KHO_ASSERT(client->in_len + len <= IN_BYTES);
        memcpy(client->in + client->in_len, bytes, len);
        bytes = client->in;
        len += client->in_len;
    }
    ssize_t consumed = messages_process(client, bytes, len);
    if (consumed < 0)
        return -1;
    client->in_len = len - (size_t)consumed;
    memmove(client->in, bytes + consumed, client->in_len);
    return 0;
}

static int ops_perform(struct memory_conn *client)
{
    struct queue *link;
    int error = 0;
    while ((link = queue_pop(&client->node->sockets)) != NULL) {
        struct op *op = KHO_CONTAINER_OF(link, struct op, link);
        int32_t result = 0;
        if (op->kind == OP_SEND) {
            result = (int32_t)op->len;
            if (error == 0)
                error = bytes_process(client, op->data, op->len);
        } else if (op->kind == OP_RECEIVE) {
            client->receiving = op->len != 0;
        } else {
            client->closed = true;
        }
        shard_rig_socket_done(client->node, op, result);
    }
    return error;
}

/* --- Requests to the shard -------------------------------------------------------------------- */

uint8_t *memory_conn_body(struct memory_conn *client, size_t len)
{
    KHO_ASSERT(client->out_len + KHO_FRAME_HEADER + len <= client->out_max);
    return client->out + client->out_len + KHO_FRAME_HEADER;
}

void memory_conn_send(struct memory_conn *client, uint8_t type, uint64_t request, uint16_t count,
                      size_t len)
{
    struct wire_header header = {.length = (uint32_t)(KHO_FRAME_HEADER + len),
                                 .type = type,
                                 .count = count,
                                 .request = request,
                                 .epoch = client->hello.epoch,
                                 .map_hash = client->hello.map_hash,
                                 .cluster = client->hello.cluster};
    wire_frame_seal(client->out + client->out_len, &header, false);
    client->out_len += header.length;
}

static void out_deliver(struct memory_conn *client)
{
    size_t at = 0;
    while (client->receiving && at < client->out_len) {
        size_t len = kho_min(client->out_len - at, RECEIVE_MAX);
        shard_received(client->node->shard, 0, client->out + at, len, client->node->now);
        at += len;
    }
    memmove(client->out, client->out + at, client->out_len - at);
    client->out_len -= at;
}

int memory_conn_step(struct memory_conn *client)
{
    shard_rig_step_begin(client->node);
    out_deliver(client);
    if (shard_rig_step_end(client->node, !client->receiving || client->out_len == 0) != 0 ||
        ops_perform(client) != 0)
        return -1;
    return client->closed ? report_error("the shard closed the connection") : 0;
}

/* --- Opening and closing ---------------------------------------------------------------------- */

int memory_conn_open(struct memory_conn *client, struct shard_rig *node)
{
    struct wire_hello_client hello = {.protocol = KHO_PROTOCOL};
    *client = (struct memory_conn){.node = node, .out_max = OUT_BYTES};
    client->out = malloc(OUT_BYTES);
    client->in = malloc(IN_BYTES);
    if (client->out == NULL || client->in == NULL) {
        memory_conn_close(client);
        return report_error("out of memory");
    }
    shard_accepted(node->shard, 0, &hello, NULL, node->now);
    while (!client->handshake_done)
        if (memory_conn_step(client) != 0) {
            memory_conn_close(client);
            return -1;
        }
    return 0;
}

void memory_conn_close(struct memory_conn *client)
{
    free(client->out);
    free(client->in);
    *client = (struct memory_conn){0};
}
