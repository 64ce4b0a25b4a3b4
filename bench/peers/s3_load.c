/* s3_load.c: the load generator for all S3 servers in `bench/compare --s3`.
 *
 *      s3_load PORT KEY_ID TIME SIGNING_KEY put|get OBJECT_BYTES SECONDS COUNT...
 *
 * Each COUNT starts a thread with one connection and one request in flight. A thread puts new
 * objects, or gets random ones among the COUNT that it has put before, and checks every byte. Every
 * piece of every object is different, so a server can neither compress nor deduplicate them.
 * Requests have a Signature V4 for TIME. It does not cover their bodies, as is usual over HTTPS.
 * The output is each thread's number of requests, and the seconds until the last response. */
#include <arpa/inet.h>
#include <err.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <openssl/hmac.h>
#include <openssl/sha.h>

#include "bench/util/rng.h"
#include "client/tools/ops/base/escape.h"

enum { PIECE_BYTES = 256 << 10, THREADS_MAX = 64, TEXT_SIZE = 1024 };
#define SIGNED_HEADERS "host;x-amz-content-sha256;x-amz-date"
#define SCOPE_FORMAT   "%.8s/us-east-1/s3/aws4_request"

static struct {
    unsigned port;
    bool puts;
    uint64_t object_bytes;
    double end; /* when the threads stop sending requests, by seconds_now() */
    const char *key_id, *time;
    uint8_t signing_key[SHA256_DIGEST_LENGTH];
} load;

struct worker {
    pthread_t thread;
    int fd;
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
    require(send(worker->fd, text, (size_t)len, MSG_NOSIGNAL | (load.puts ? MSG_MORE : 0)) == len,
            "cannot send a request");
}

/* Reads the header of a response, which must arrive at once, and checks its status and length. */
static void receive_header(const struct worker *worker, uint64_t body_bytes)
{
    char text[4 * TEXT_SIZE];
    ssize_t len = recv(worker->fd, text, sizeof text - 1, MSG_PEEK);
    require(len > 0, "the server closed the connection");
    text[len] = '\0';
    const char *end = strstr(text, "\r\n\r\n"), *length = strcasestr(text, "\ncontent-length:");
    require(end != NULL && strncmp(text, "HTTP/1.1 200", 12) == 0 && length != NULL &&
                strtoull(strchr(length, ':') + 1, NULL, 10) == body_bytes,
            text);
    require(recv(worker->fd, text, (size_t)(end + 4 - text), 0) > 0, "cannot read a response");
}

static void transfer_body(struct worker *worker, uint64_t object)
{
    for (uint64_t offset = 0; offset < load.object_bytes; offset += PIECE_BYTES) {
        size_t len = kho_min(load.object_bytes - offset, PIECE_BYTES);
        worker->piece[0] = object + offset;
        ssize_t moved = load.puts ? send(worker->fd, worker->piece, len, MSG_NOSIGNAL)
                                  : recv(worker->fd, worker->received, len, MSG_WAITALL);
        require(moved == (ssize_t)len, "the server closed the connection in a body");
        require(load.puts || memcmp(worker->received, worker->piece, len) == 0,
                "an object differs from what was written");
    }
}

static void *worker_main(void *arg)
{
    struct worker *worker = arg;
    struct rng rng = rng_from_seed(worker->number);
    const struct sockaddr_in address = {.sin_family = AF_INET,
                                        .sin_port = htons((uint16_t)load.port),
                                        .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    for (size_t i = 0; i < KHO_COUNT_OF(worker->piece); i++)
        worker->piece[i] = rng_next(&rng);

    worker->fd = socket(AF_INET, SOCK_STREAM, 0);
    require(connect(worker->fd, (const void *)&address, sizeof address) == 0, "cannot connect");
    setsockopt(worker->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));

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
    return NULL;
}

int main(int argc, char **argv)
{
    static struct worker workers[THREADS_MAX];
    size_t count = (size_t)argc - 8;
    require(argc > 8 && count <= THREADS_MAX &&
                hex_decode(argv[4], load.signing_key, sizeof load.signing_key),
            "this program is a part of bench/compare --s3");

    load.port = (unsigned)strtoul(argv[1], NULL, 10);
    load.key_id = argv[2];
    load.time = argv[3];
    load.puts = strcmp(argv[5], "put") == 0;
    load.object_bytes = strtoull(argv[6], NULL, 10);

    double begin = seconds_now();
    load.end = begin + strtod(argv[7], NULL);
    for (size_t i = 0; i < count; i++) {
        workers[i].number = i;
        workers[i].stored = strtoull(argv[8 + i], NULL, 10);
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
