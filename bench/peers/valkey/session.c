/* session.c: collects commands in a buffer, so that they share a TLS record. Valkey reads on while
 * it has unsent replies, so a blocking write cannot deadlock. */
#include "bench/peers/valkey/session.h"

#include <err.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include <openssl/ssl.h>

#include "bench/peers/generator/loopback.h"

enum { TLS_RECORD_BYTES = 16 << 10, WORDS_MAX = 1 + 2 * PEER_BATCH_MAX, SYNC_TIMEOUT_MS = 60000 };

struct session {
    const struct peer_load *load;
    BIO *connection, *queued;
    SSL *tls; /* belongs to `connection` */
    redisReader *reader;
};

struct session *session_open(const struct peer_load *load)
{
    const char *colon = strchr(run_options_text(load->options, "at"), ':');
    if (colon == nullptr)
        errx(1, "--at must have the form 127.0.0.1:PORT");

    struct session *session = peer_allocate(1, sizeof *session);
    session->load = load;
    session->connection = loopback_connect((unsigned)strtoul(colon + 1, nullptr, 10), true);
    BIO_get_ssl(session->connection, &session->tls);
    session->queued = BIO_new(BIO_s_mem());
    session->reader = redisReaderCreate();
    if (session->queued == nullptr || session->reader == nullptr)
        errx(1, "out of memory");

    /* This consumes the session tickets, which would make the socket readable without a reply. */
    session_queue(session, "PING");
    freeReplyObject(session_await(session));
    return session;
}

void session_close(struct session *session)
{
    BIO_free_all(session->connection);
    BIO_free(session->queued);
    redisReaderFree(session->reader);
    free(session);
}

int session_socket(const struct session *session)
{
    return SSL_get_fd(session->tls);
}

/* --- Commands --------------------------------------------------------------------------------- */

/* Takes the result of one of hiredis's formatting functions. */
static void queue_encoded(struct session *session, char *encoded, int len)
{
    if (len < 0 || BIO_write(session->queued, encoded, len) != len)
        errx(1, "out of memory");
    redisFreeCommand(encoded);
}

static void queue_records(struct session *session, const char *name, bool with_values,
                          const uint64_t *numbers, size_t count)
{
    static thread_local char keys[PEER_BATCH_MAX][VALUE_KEY];
    static thread_local char values[PEER_BATCH_MAX][PEER_VALUE_BYTES];
    static thread_local const char *words[WORDS_MAX];
    static thread_local size_t lengths[WORDS_MAX];
    words[0] = name;
    lengths[0] = strlen(name);

    int word_count = 1;
    for (size_t i = 0; i < count; i++) {
        value_key(numbers[i], keys[i]);
        words[word_count] = keys[i];
        lengths[word_count++] = VALUE_KEY;
        if (with_values) {
            words[word_count] = values[i];
            lengths[word_count++] = value_generate(session->load->values, numbers[i], 0, values[i]);
        }
    }

    char *encoded = nullptr;
    int len = (int)redisFormatCommandArgv(&encoded, word_count, words, lengths);
    queue_encoded(session, encoded, len);
}

void session_queue_put(struct session *session, const uint64_t *numbers, size_t count)
{
    queue_records(session, count == 1 ? "SET" : "MSET", true, numbers, count);
}

void session_queue_get(struct session *session, const uint64_t *numbers, size_t count)
{
    queue_records(session, count == 1 ? "GET" : "MGET", false, numbers, count);
}

void session_queue(struct session *session, const char *command)
{
    char *encoded = nullptr;
    int len = redisFormatCommand(&encoded, command);
    queue_encoded(session, encoded, len);
}

void session_queue_sync(struct session *session, uint64_t replicas, bool wait_first)
{
    char command[64];
    if (wait_first) {
        snprintf(command, sizeof command, "WAIT %" PRIu64 " %d", replicas, SYNC_TIMEOUT_MS);
        session_queue(session, command);
    }

    snprintf(command, sizeof command, "WAITAOF 1 %" PRIu64 " %d", replicas, SYNC_TIMEOUT_MS);
    session_queue(session, command);
}

void session_send(struct session *session)
{
    char *bytes = nullptr;
    int len = (int)BIO_get_mem_data(session->queued, &bytes);
    if (len > 0 && SSL_write(session->tls, bytes, len) != len)
        errx(1, "the server has closed a connection");
    (void)BIO_reset(session->queued);
}

/* --- Replies ---------------------------------------------------------------------------------- */

void session_receive(struct session *session)
{
    char bytes[TLS_RECORD_BYTES];
    do {
        int len = SSL_read(session->tls, bytes, sizeof bytes);
        if (len <= 0)
            errx(1, "the server has closed a connection");
        if (redisReaderFeed(session->reader, bytes, (size_t)len) != REDIS_OK)
            errx(1, "out of memory");
    } while (SSL_has_pending(session->tls));
}

redisReply *session_take(struct session *session)
{
    void *taken = nullptr;
    if (redisReaderGetReply(session->reader, &taken) != REDIS_OK)
        errx(1, "a reply is malformed: %s", session->reader->errstr);

    redisReply *reply = taken;
    if (reply != nullptr && reply->type == REDIS_REPLY_ERROR)
        errx(1, "a command has failed: %s", reply->str);
    return reply;
}

redisReply *session_await(struct session *session)
{
    session_send(session);
    redisReply *reply;
    while ((reply = session_take(session)) == nullptr)
        session_receive(session);
    return reply;
}

void session_check_get(const struct session *session, const redisReply *reply,
                       const uint64_t *numbers, size_t count)
{
    if (count > 1 && reply->elements != count)
        errx(1, "a record is missing");

    for (size_t i = 0; i < count; i++) {
        const redisReply *value = count == 1 ? reply : reply->element[i];
        uint32_t revision;
        if (value->type != REDIS_REPLY_STRING)
            errx(1, "a record is missing");
        if (!value_check(session->load->values, numbers[i], value->str, value->len, &revision))
            errx(1, "a record differs from what was written");
    }
}

void session_check_sync(const redisReply *reply, uint64_t replicas)
{
    /* WAITAOF also succeeds after its timeout, with lower counts. */
    if (reply->elements != 2 || reply->element[0]->integer < 1 ||
        (uint64_t)reply->element[1]->integer < replicas)
        errx(1, "too few servers have synced a put");
}
