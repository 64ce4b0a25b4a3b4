/* s3_load.c: the load generator for all S3 servers in `bench/compare --s3`.
 *
 *      s3_load http|https PORT KEY_ID TIME SIGNING_KEY put|get OBJECT_BYTES SECONDS COUNT...
 *
 * Each COUNT starts a thread with one connection and one request in flight. A thread puts new
 * objects, or gets random ones among the COUNT that it has put before, and checks every byte. Every
 * piece of every object is different, so a server can neither compress nor deduplicate them.
 * Requests have a Signature V4 for TIME. It does not cover their bodies, as is usual over HTTPS.
 * The output is each thread's number of requests, and the seconds until the last response. */
#include <err.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <openssl/hmac.h>
#include <openssl/sha.h>

#include "bench/peers/generator/loopback.h"
#include "bench/util/rng.h"
#include "client/tools/ops/base/escape.h"

enum {
    PIECE_BYTES = 256 << 10,
    THREADS_MAX = 64,
    TEXT_SIZE = 1024,
    SMALL_REQUEST_BYTES = 16 << 10
};
#define SIGNED_HEADERS "host;x-amz-content-sha256;x-amz-date"
#define SCOPE_FORMAT   "%.8s/us-east-1/s3/aws4_request"

static struct {
    unsigned port;
    bool puts, secure;
    uint64_t object_bytes;
    double end; /* when the threads stop sending requests, by seconds_now() */
    const char *key_id, *time;
    uint8_t signing_key[SHA256_DIGEST_LENGTH];
} load;

struct worker {
    pthread_t thread;
    BIO *stream; /* a buffer in front of the connection */
    uint64_t number, stored, done;
    uint64_t piece[PIECE_BYTES / 8], received[PIECE_BYTES / 8];
};

static void require(bool condition, const char *failure)
{
    if (!condition)
        errx(1, "%s", failure);
}

static void send_header(const struct worker *worker, uint64_t object)
{
    char path[80], text[TEXT_SIZE], hex[2 * SHA256_DIGEST_LENGTH + 1];
    uint8_t digest[SHA256_DIGEST_LENGTH];
    const char *method = load.puts ? "PUT" : "GET";
    snprintf(path, sizeof path, "/bench/%016llx", (unsigned long long)object);

    /* Signature V4 hashes the canonical request, and then signs that hash with the time and the
     * scope. */
    int len = snprintf(text, sizeof text,
                       "%s\n%s\n\nhost:127.0.0.1:%u\nx-amz-content-sha256:UNSIGNED-PAYLOAD\n"
                       "x-amz-date:%s\n\n" SIGNED_HEADERS "\nUNSIGNED-PAYLOAD",
                       method, path, load.port, load.time);
    SHA256((const uint8_t *)text, (size_t)len, digest);
    hex_encode(digest, sizeof digest, hex);
    len = snprintf(text, sizeof text, "AWS4-HMAC-SHA256\n%s\n" SCOPE_FORMAT "\n%s", load.time,
                   load.time, hex);
    HMAC(EVP_sha256(), load.signing_key, sizeof digest, (uint8_t *)text, (size_t)len, digest, NULL);
    hex_encode(digest, sizeof digest, hex);

    len = snprintf(text, sizeof text,
                   "%s %s HTTP/1.1\r\nHost: 127.0.0.1:%u\r\nContent-Length: %llu\r\n"
                   "x-amz-content-sha256: UNSIGNED-PAYLOAD\r\nx-amz-date: %s\r\n"
                   "Authorization: AWS4-HMAC-SHA256 Credential=%s/" SCOPE_FORMAT ", "
                   "SignedHeaders=" SIGNED_HEADERS ", Signature=%s\r\n\r\n",
                   method, path, load.port, (unsigned long long)(load.puts ? load.object_bytes : 0),
                   load.time, load.key_id, load.time, hex);
    require(BIO_write(worker->stream, text, len) == len, "cannot send a request");
}

/* Ends the request, reads the header of its response, and checks the status and the length. */
static void receive_header(const struct worker *worker, uint64_t body_bytes)
{
    char text[4 * TEXT_SIZE] = "";
    require(BIO_flush(worker->stream) == 1, "cannot send a request");
    for (size_t len = 0; strstr(text, "\r\n\r\n") == NULL; len = strlen(text))
        require(BIO_gets(worker->stream, text + len, (int)(sizeof text - len)) > 0,
                "the server closed the connection");

    const char *length = strcasestr(text, "\ncontent-length:");
    require(strncmp(text, "HTTP/1.1 200", 12) == 0 && length != NULL &&
                strtoull(strchr(length, ':') + 1, NULL, 10) == body_bytes,
            text);
}

static void transfer_body(struct worker *worker, uint64_t object)
{
    for (uint64_t offset = 0; offset < load.object_bytes; offset += PIECE_BYTES) {
        size_t len = kho_min(load.object_bytes - offset, PIECE_BYTES);
        worker->piece[0] = object + offset;
        int moved = load.puts ? BIO_write(worker->stream, worker->piece, (int)len)
                              : BIO_read(worker->stream, worker->received, (int)len);
        require(moved == (int)len, "the server closed the connection in a body");
        require(load.puts || memcmp(worker->received, worker->piece, len) == 0,
                "an object differs from what was written");
    }
}

static void worker_connect(struct worker *worker)
{
    /* A small request fits into the buffer, and so into one packet. Large pieces bypass it. */
    BIO *buffer = BIO_new(BIO_f_buffer());
    require(buffer != NULL && BIO_set_write_buffer_size(buffer, SMALL_REQUEST_BYTES) == 1,
            "out of memory");
    worker->stream = BIO_push(buffer, loopback_connect(load.port, load.secure));
}

static void *worker_main(void *arg)
{
    struct worker *worker = arg;
    struct rng rng = rng_from_seed(worker->number);
    for (size_t i = 0; i < KHO_COUNT_OF(worker->piece); i++)
        worker->piece[i] = rng_next(&rng);

    do {
        uint64_t index = load.puts ? worker->done : rng_below(&rng, worker->stored);
        uint64_t object = rng_mix(index * THREADS_MAX + worker->number) ^ load.object_bytes;
        send_header(worker, object);
        if (!load.puts)
            receive_header(worker, load.object_bytes);
        transfer_body(worker, object);
        if (load.puts)
            receive_header(worker, 0);
        worker->done++;
    } while (seconds_now() < load.end);
    BIO_free_all(worker->stream);
    return NULL;
}

int main(int argc, char **argv)
{
    static struct worker workers[THREADS_MAX];
    size_t count = (size_t)argc - 9;
    require(argc > 9 && count <= THREADS_MAX &&
                hex_decode(argv[5], load.signing_key, sizeof load.signing_key),
            "this program is a part of bench/compare --s3");

    load.secure = strcmp(argv[1], "https") == 0;
    load.port = (unsigned)strtoul(argv[2], NULL, 10);
    load.key_id = argv[3];
    load.time = argv[4];
    load.puts = strcmp(argv[6], "put") == 0;
    load.object_bytes = strtoull(argv[7], NULL, 10);

    for (size_t i = 0; i < count; i++)
        worker_connect(&workers[i]);

    double begin = seconds_now();
    load.end = begin + strtod(argv[8], NULL);
    for (size_t i = 0; i < count; i++) {
        workers[i].number = i;
        workers[i].stored = strtoull(argv[9 + i], NULL, 10);
        require(pthread_create(&workers[i].thread, NULL, worker_main, &workers[i]) == 0,
                "cannot start a thread");
    }

    for (size_t i = 0; i < count; i++) {
        pthread_join(workers[i].thread, NULL);
        printf("%llu ", (unsigned long long)workers[i].done);
    }
    printf("%f\n", seconds_now() - begin);
    return 0;
}
