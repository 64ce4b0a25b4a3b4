/* tls_filter.c: owns the TLS state of a client's connections, and its credentials (tls_filter.h).
 *
 * A CONNECT op goes to net.c unchanged, but the core learns of its end only after the handshake.
 * A SEND op is encrypted at once, normally before the core queues it (struct client_encryptor). It
 * waits here until net.c has sent its records. Received bytes are decrypted into one buffer that
 * all connections share. A CLOSE op goes to net.c, and ends after the ops that still wait here.
 *
 * A failure during the handshake ends the CONNECT op with its cause, and a later one is reported as
 * a disconnection.
 *
 * The metadata of the certificate files is checked once per second, and before each handshake.
 * Invalid files leave the old credentials in use. They are reported only if they are still there a
 * second later, because the files of a valid set are not replaced at the same instant. Calls into
 * OpenSSL hold the fork guard, so that a forked child inherits none of OpenSSL's locks in the
 * locked state. */
#include "client/lib/io/tls_filter.h"

#include <errno.h>

#include <internal/security/fork_guard.h>
#include <internal/security/tls_connection.h>

enum { PLAIN_BYTES = 256 << 10, CHECK_INTERVAL_NS = 1000000000 };

static_assert((size_t)CLIENT_SEND_PART == TLS_RECORD_BYTES);

struct channel {
    struct tls *tls;           /* NULL until TCP has connected */
    struct client_op *connect; /* the core's CONNECT op, during the handshake */
    /* The core's SEND ops. Each is complete once `sent_bytes` has reached its member `driver`. */
    struct queue sends;
    uint32_t sent_bytes;      /* the encrypted bytes that net.c has sent, modulo 2^32 */
    int send_error;           /* why an op could not be encrypted, or 0 */
    struct client_op records; /* our SEND op for the TLS records; `len` is 0 unless in flight */
    struct queue ready_link;  /* in filter->ready */
    bool ended; /* the channel has failed or is closing, so the core gets no more input */
    bool mute;  /* the channel sends nothing more */
};

struct tls_filter {
    struct net *net;
    const struct net_core *core;
    void *owner;
    tls_filter_reloaded_fn reloaded;

    struct channel **channels; /* indexed by handle; NULL if the handle is unused */
    uint32_t channel_capacity;
    struct queue ready; /* channels that may have something to send */
    bool alert_queued;  /* a TLS alert must be sent before other ops (filter_next_op()) */

    struct certs certs;
    uint64_t check_ns;       /* when to look at the files again */
    uint64_t rejected_stamp; /* credentials_files_stamp() of the last files that failed to load */
    uint64_t report_ns;      /* when to report the rejected files, or UINT64_MAX */

    uint8_t plain[PLAIN_BYTES];
};

/* --- Reloading -------------------------------------------------------------------------------- */

/* Loads the certificate files again. Returns true if they have replaced the old credentials. */
static bool reload(struct tls_filter *filter, struct kho_now now)
{
    char problem[CREDENTIALS_ERROR_SIZE];
    struct credentials *old = filter->certs.credentials;
    int error = certs_load(&filter->certs, filter->certs.directory,
                           credentials_crypto(old)->self.role, problem);
    if (error == 0) {
        filter->reloaded(filter->owner, credentials_crypto(filter->certs.credentials), 0, NULL);
        credentials_unref(old);
    } else if (now.mono_ns >= filter->report_ns) {
        filter->report_ns = UINT64_MAX;
        filter->reloaded(filter->owner, NULL, error, problem);
    }
    return error == 0;
}

/* Reloads the certificate files if they have changed. Rejected files are retried every
 * CHECK_INTERVAL_NS, because a certificate's validity period may have begun since. */
static void check_files(struct tls_filter *filter, struct kho_now now)
{
    uint64_t stamp = credentials_files_stamp(filter->certs.directory);
    if (stamp == filter->rejected_stamp && now.mono_ns < filter->check_ns)
        return;
    filter->check_ns = now.mono_ns + CHECK_INTERVAL_NS;
    if (stamp == filter->certs.stamp)
        return;
    if (stamp != filter->rejected_stamp)
        filter->report_ns = filter->check_ns;
    filter->rejected_stamp = reload(filter, now) ? 0 : stamp;
}

void tls_filter_reload(struct tls_filter *filter, struct kho_now now)
{
    filter->report_ns = now.mono_ns;
    filter->rejected_stamp = credentials_files_stamp(filter->certs.directory);
    if (reload(filter, now))
        filter->rejected_stamp = 0;
    net_request_step(filter->net);
}

/* --- Channels --------------------------------------------------------------------------------- */

static struct channel *channel_find(const struct tls_filter *filter, int32_t conn)
{
    return (uint32_t)conn < filter->channel_capacity ? filter->channels[conn] : NULL;
}

/* Creates the channel for the connection handle `conn`. Returns false if memory runs out. */
static bool channel_create(struct tls_filter *filter, int32_t conn)
{
    const struct kho_heap *heap = &filter->net->heap;
    KHO_ASSERT(conn >= 0 && channel_find(filter, conn) == NULL);
    if ((uint32_t)conn >= filter->channel_capacity) {
        uint32_t capacity = 2 * (uint32_t)conn + 16;
        struct channel **channels = os_allocate_zeroed(heap, capacity * sizeof(void *));
        if (channels == NULL)
            return false;
        if (filter->channel_capacity > 0)
            memcpy(channels, filter->channels, filter->channel_capacity * sizeof(void *));
        os_release(heap, filter->channels);
        filter->channels = channels;
        filter->channel_capacity = capacity;
    }

    struct channel *channel = os_allocate_zeroed(heap, sizeof *channel);
    if (channel == NULL)
        return false;
    channel->records = (struct client_op){.kind = CLIENT_OP_SEND, .conn = conn};
    queue_init(&channel->sends);
    queue_init(&channel->ready_link);
    filter->channels[conn] = channel;
    return true;
}

static void channel_destroy(struct tls_filter *filter, struct channel *channel)
{
    filter->channels[channel->records.conn] = NULL;
    queue_remove(&channel->ready_link);
    fork_guard_enter();
    tls_destroy(channel->tls);
    fork_guard_leave();
    os_release(&filter->net->heap, channel);
}

static void channel_schedule(struct tls_filter *filter, struct channel *channel)
{
    if (queue_empty(&channel->ready_link))
        queue_push(&filter->ready, &channel->ready_link);
}

static void op_end(struct tls_filter *filter, struct client_op *op, int result, struct kho_now now)
{
    op->result = result;
    filter->core->completed(filter->owner, op, now);
    net_request_step(filter->net);
}

static void channel_end_connect(struct tls_filter *filter, struct channel *channel, int result,
                                struct kho_now now)
{
    struct client_op *op = channel->connect;
    channel->connect = NULL;
    op_end(filter, op, result, now);
}

static void channel_end_send(struct tls_filter *filter, struct channel *channel, int result,
                             struct kho_now now)
{
    op_end(filter, KHO_CONTAINER_OF(queue_pop(&channel->sends), struct client_op, link), result,
           now);
}

/* Ends the core's SEND ops whose encrypted bytes have all been sent. After a failure, the ops end
 * only when the connection is closed. */
static void channel_complete_sends(struct tls_filter *filter, struct channel *channel,
                                   struct kho_now now)
{
    while (!channel->ended && channel->send_error == 0 && !queue_empty(&channel->sends)) {
        const struct client_op *op = KHO_CONTAINER_OF(channel->sends.next, struct client_op, link);
        if ((int32_t)(op->driver - channel->sent_bytes) > 0)
            return;
        channel_end_send(filter, channel, 0, now);
    }
}

/* Reports the first failure to the core, which then closes the connection. */
static void channel_fail(struct tls_filter *filter, struct channel *channel, int error,
                         struct kho_now now)
{
    if (channel->ended)
        return;
    channel->ended = true;
    if (channel->connect != NULL)
        channel_end_connect(filter, channel, error, now);
    else
        filter->core->disconnected(filter->owner, channel->records.conn, error, now);
    net_request_step(filter->net);
}

/* --- Receiving -------------------------------------------------------------------------------- */

static void channel_receive(struct tls_filter *filter, struct channel *channel,
                            struct crypto_bytes input, struct kho_now now)
{
    /* A full buffer means that more plain text may be waiting. */
    for (int len = PLAIN_BYTES; len == PLAIN_BYTES && !channel->ended;) {
        fork_guard_enter();
        len = tls_receive(channel->tls, &input, filter->plain, PLAIN_BYTES);
        fork_guard_leave();

        /* The peer is known once the handshake is complete, which ends the core's CONNECT op. If
         * the handshake fails, `alert_queued` lets our alert go out before the core's CLOSE op. */
        if (len < 0) {
            filter->alert_queued |= channel->connect != NULL;
            channel_fail(filter, channel, len, now);
        } else if (channel->connect != NULL && tls_peer(channel->tls) != NULL) {
            channel->connect->peer = *tls_peer(channel->tls);
            channel_end_connect(filter, channel, 0, now);
        }
        if (len > 0)
            filter->core->received(filter->owner, channel->records.conn, filter->plain, (size_t)len,
                                   now);
    }

    /* Input can produce output, such as the next message of the handshake or an alert. */
    if (tls_output(channel->tls).len > 0)
        channel_schedule(filter, channel);
}

static void filter_received(void *arg, int32_t conn, const uint8_t *bytes, size_t len,
                            struct kho_now now)
{
    struct channel *channel = channel_find(arg, conn);
    if (channel->tls != NULL)
        channel_receive(arg, channel, (struct crypto_bytes){bytes, len}, now);
    else /* a node sends nothing before the client has begun the handshake */
        channel_fail(arg, channel, KHO_ENOTKHO, now);
}

static void filter_disconnected(void *arg, int32_t conn, int error, struct kho_now now)
{
    channel_fail(arg, channel_find(arg, conn), error, now);
}

/* --- Ops that net.c has completed ------------------------------------------------------------- */

static void channel_connected(struct tls_filter *filter, struct channel *channel,
                              struct client_op *op, struct kho_now now)
{
    if (op->result != 0 || channel->ended) {
        channel->ended = true;
        op_end(filter, op, op->result != 0 ? op->result : -ECANCELED, now);
        return;
    }

    /* Look for a new certificate: a node may have disconnected us because ours was revoked. */
    check_files(filter, now);
    channel->connect = op;

    /* The channel_receive() of no bytes starts the handshake. */
    fork_guard_enter();
    channel->tls = tls_create(filter->certs.credentials, TLS_CLIENT);
    fork_guard_leave();
    if (channel->tls == NULL)
        channel_fail(filter, channel, -ENOMEM, now);
    else
        channel_receive(filter, channel, (struct crypto_bytes){NULL, 0}, now);
}

static void channel_sent(struct tls_filter *filter, struct channel *channel, struct kho_now now)
{
    int result = channel->records.result;
    size_t len = channel->records.len;
    channel->records.len = 0;
    if (result != 0) {
        channel->mute = true;
        /* EPIPE and ECONNRESET mean that the node has closed the connection. Do not fail yet: its
         * TLS alert may still be unread, and net.c reports the disconnection after reading it. */
        if (result != -EPIPE && result != -ECONNRESET)
            channel_fail(filter, channel, result, now);
        return;
    }

    tls_sent(channel->tls, len);
    channel->sent_bytes += (uint32_t)len;
    if (tls_output_len(channel->tls) > 0)
        channel_schedule(filter, channel);
    channel_complete_sends(filter, channel, now);
}

static void channel_closed(struct tls_filter *filter, struct channel *channel, struct kho_now now)
{
    KHO_ASSERT(channel->records.len == 0);
    if (channel->connect != NULL)
        channel_end_connect(filter, channel, -ECANCELED, now);
    while (!queue_empty(&channel->sends))
        channel_end_send(filter, channel, -ECANCELED, now);
    channel_destroy(filter, channel);
}

static void filter_completed(void *arg, struct client_op *op, struct kho_now now)
{
    struct channel *channel = channel_find(arg, op->conn);
    if (op->kind == CLIENT_OP_CONNECT) {
        channel_connected(arg, channel, op, now);
    } else if (op->kind == CLIENT_OP_SEND) {
        channel_sent(arg, channel, now);
    } else {
        if (channel != NULL)
            channel_closed(arg, channel, now);
        op_end(arg, op, op->result, now);
    }
}

/* --- Ops for net.c ---------------------------------------------------------------------------- */

/* Encrypts an op of the core, whose bytes are `parts`, or op->data if that is NULL. */
static void filter_encrypt(void *arg, struct client_op *op, const uint8_t *const *parts)
{
    struct channel *channel = channel_find(arg, op->conn);
    KHO_ASSERT(channel != NULL && tls_peer(channel->tls) != NULL);
    if (channel->ended || channel->send_error != 0)
        return;

    fork_guard_enter();
    channel->send_error = parts != NULL ? tls_send_parts(channel->tls, parts, op->len)
                                        : tls_send(channel->tls, op->data, op->len);
    fork_guard_leave();
    op->driver = channel->sent_bytes + (uint32_t)tls_output_len(channel->tls);
}

struct client_encryptor tls_filter_encryptor(struct tls_filter *filter)
{
    return (struct client_encryptor){.encrypt = filter_encrypt, .arg = filter};
}

/* Returns the op that sends the channel's next records, or NULL. */
static struct client_op *channel_next_op(struct channel *channel)
{
    if (channel->mute || channel->records.len > 0)
        return NULL;

    struct crypto_bytes output = tls_output(channel->tls);
    channel->records.data = output.data;
    channel->records.len = (uint32_t)output.len;
    return output.len > 0 ? &channel->records : NULL;
}

/* Handles an op from the core. Returns true if the op must be passed on to net.c. */
static bool filter_submit(struct tls_filter *filter, struct client_op *op)
{
    struct channel *channel = channel_find(filter, op->conn);
    if (op->kind == CLIENT_OP_CONNECT) {
        if (channel_create(filter, op->conn))
            return true;
        op_end(filter, op, -ENOMEM, os_now());
        return false;
    }

    if (op->kind == CLIENT_OP_CLOSE) {
        if (channel != NULL)
            channel->ended = channel->mute = true;
        return true;
    }

    if (op->data != NULL)
        filter_encrypt(filter, op, NULL);
    queue_push(&channel->sends, &op->link);
    if (channel->send_error != 0)
        channel_fail(filter, channel, channel->send_error, os_now());
    else if (tls_output_len(channel->tls) == 0) /* its records have left with earlier ones */
        channel_complete_sends(filter, channel, os_now());
    channel_schedule(filter, channel);
    return false;
}

/* Returns the next op for net.c. If our handshake has failed, the alert that tells the node why
 * is sent one step before further ops, because a CLOSE op in the same step would cancel it. */
static struct client_op *filter_next_op(void *arg)
{
    struct tls_filter *filter = arg;
    for (;;) {
        struct client_op *op = NULL;
        struct queue *link;
        while (op == NULL && (link = queue_pop(&filter->ready)) != NULL)
            op = channel_next_op(KHO_CONTAINER_OF(link, struct channel, ready_link));
        if (op != NULL)
            return op;

        if (filter->alert_queued) {
            filter->alert_queued = false;
            net_request_step(filter->net);
            return NULL;
        }

        op = filter->core->next_op(filter->owner);
        if (op == NULL || filter_submit(filter, op))
            return op;
    }
}

/* --- Steps ------------------------------------------------------------------------------------ */

static void filter_tick(void *arg, struct kho_now now)
{
    struct tls_filter *filter = arg;
    if (now.mono_ns >= filter->check_ns)
        check_files(filter, now);
    if (now.mono_ns >= filter->core->deadline(filter->owner))
        filter->core->tick(filter->owner, now);
}

static void filter_step_end(void *arg, struct kho_now now)
{
    struct tls_filter *filter = arg;
    filter->core->step_end(filter->owner, now);
}

static uint64_t filter_deadline(void *arg)
{
    struct tls_filter *filter = arg;
    return kho_min(filter->check_ns, filter->core->deadline(filter->owner));
}

static void filter_deliver(void *arg)
{
    struct tls_filter *filter = arg;
    filter->core->deliver(filter->owner);
}

static const struct net_core filter_core = {.completed = filter_completed,
                                            .received = filter_received,
                                            .disconnected = filter_disconnected,
                                            .tick = filter_tick,
                                            .step_end = filter_step_end,
                                            .deadline = filter_deadline,
                                            .next_op = filter_next_op,
                                            .deliver = filter_deliver};

/* --- Lifecycle -------------------------------------------------------------------------------- */

int tls_filter_create(struct net *net, const struct certs *certs, tls_filter_reloaded_fn reloaded,
                      struct tls_filter **ret_filter)
{
    struct tls_filter *filter = os_allocate(&net->heap, sizeof *filter);
    if (filter == NULL)
        return -ENOMEM;
    memset(filter, 0, offsetof(struct tls_filter, plain));
    filter->net = net;
    filter->core = net->core;
    filter->owner = net->owner;
    filter->reloaded = reloaded;
    filter->certs = *certs;
    credentials_ref(certs->credentials);
    queue_init(&filter->ready);
    net->core = &filter_core;
    net->owner = filter;
    *ret_filter = filter;
    return 0;
}

void tls_filter_destroy(struct tls_filter *filter)
{
    if (filter == NULL)
        return;
    for (uint32_t i = 0; i < filter->channel_capacity; i++)
        if (filter->channels[i] != NULL)
            channel_destroy(filter, filter->channels[i]);
    credentials_unref(filter->certs.credentials);
    os_release(&filter->net->heap, filter->channels);
    os_release(&filter->net->heap, filter);
}
