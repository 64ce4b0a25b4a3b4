/* body.c: see body.h. The header x-amz-content-sha256 says how the body is protected. It has the
 * body's SHA-256, or UNSIGNED-PAYLOAD, or it selects the encoding aws-chunked:
 *
 *     SIZE[;chunk-signature=SIGNATURE] CRLF DATA CRLF     for each chunk; SIZE is hexadecimal
 *     0[;chunk-signature=SIGNATURE] CRLF
 *     [x-amz-checksum-ALGORITHM:BASE64 CRLF]              if the header x-amz-trailer names it
 *     [x-amz-trailer-signature:SIGNATURE CRLF]            if the chunks are signed too
 *     CRLF
 *
 * Each signature covers the one before it, so no chunk can be dropped or moved. Clients differ in
 * the line breaks around the trailer, so empty lines and a bare LF are accepted there. The decoder
 * passes data on without a copy, before it has checked the chunk's signature. */
#include "client/tools/s3/protocol/body.h"

#include <inttypes.h>
#include <strings.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/s3/protocol/budget.h"
#include "client/tools/s3/protocol/signature.h"

#define HEX_DIGITS       "0123456789abcdefABCDEF"
#define SIGNATURE_PREFIX ";chunk-signature="

enum { LINE_SIZE = 128, SIZE_DIGITS_MAX = 15, TRAILER_LINES_MAX = 8 };
enum { START_SIZE = SIZE_DIGITS_MAX + sizeof SIGNATURE_PREFIX };

/* What the decoder expects next. */
enum stage { STAGE_PLAIN, STAGE_SIZE, STAGE_DATA, STAGE_DATA_END, STAGE_TRAILER };

static const struct encoding {
    const char *name;
    enum stage first_stage;
    bool is_signed, has_trailer;
} encodings[] = {
    {"UNSIGNED-PAYLOAD", STAGE_PLAIN, false, false},
    {"STREAMING-UNSIGNED-PAYLOAD-TRAILER", STAGE_SIZE, false, true},
    {"STREAMING-AWS4-HMAC-SHA256-PAYLOAD", STAGE_SIZE, true, false},
    {"STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER", STAGE_SIZE, true, true},
};

/* A checksum of the whole body. `expected` has no algorithm unless the client has sent a value. */
struct check {
    struct s3_hasher hasher;
    struct s3_checksum expected;
};

struct s3_decoder {
    const struct encoding *encoding;
    struct s3_signer *signer;
    struct check payload, checksum, md5;
    bool is_hashing; /* the hashers have begun, so the handler's choice is final */
    s3_body_cb on_bytes;
    uint64_t len_max;
    uint8_t *collected;
    size_t capacity;        /* of `collected`, without its final zero byte */
    char start[START_SIZE]; /* the first bytes of a plain body, and then zeros */
    /* The rest is for aws-chunked. */
    enum stage stage;
    uint64_t chunk_left;
    struct s3_hasher chunk_hasher; /* hashes the signed chunk or trailer that is being read */
    char chunk_signature[LINE_SIZE], line[LINE_SIZE];
    size_t line_len, trailer_lines;
    bool awaits_checksum, awaits_signature; /* lines of the trailer */
};

/* Returns what follows `prefix` in `text`, or NULL if `text` starts otherwise. */
static const char *after(const char *text, const char *prefix)
{
    return strncasecmp(text, prefix, strlen(prefix)) == 0 ? text + strlen(prefix) : NULL;
}

/* --- The headers ------------------------------------------------------------------------------ */

static bool read_encoding(struct s3_request *request, struct s3_decoder *decoder)
{
    const char *text = s3_header(request, "x-amz-content-sha256");
    decoder->encoding = &encodings[0];
    if (text == NULL)
        return true;

    for (size_t i = 0; i < KHO_COUNT_OF(encodings); i++) {
        if (strcmp(text, encodings[i].name) == 0) {
            decoder->encoding = &encodings[i];
            decoder->stage = encodings[i].first_stage;
            return true;
        }
    }

    decoder->payload.expected.algorithm = S3_SHA256;
    return hex_decode(text, decoder->payload.expected.bytes, s3_algorithms[S3_SHA256].size) ||
           s3_fail_with(request, S3_INVALID_ARGUMENT,
                        "x-amz-content-sha256 must be a SHA-256 in hex, or UNSIGNED-PAYLOAD.");
}

static bool read_length(struct s3_request *request, const struct s3_decoder *decoder)
{
    bool is_plain = decoder->stage == STAGE_PLAIN;
    const char *name = is_plain ? "content-length" : "x-amz-decoded-content-length";
    const char *text = s3_header(request, name);

    /* If the client has sent chunks without saying so, their framing would be stored as data. */
    const char *decoded = s3_header(request, "x-amz-decoded-content-length");
    if (decoded != NULL && (text == NULL || strcmp(decoded, text) != 0))
        return s3_fail_with(request, S3_INVALID_ARGUMENT,
                            "x-amz-decoded-content-length needs an x-amz-content-sha256 that "
                            "begins with STREAMING-.");

    if (text != NULL)
        return s3_parse_number(text, &request->body.declared_len) ||
               s3_fail_with(request, S3_INVALID_ARGUMENT, "%s must be a number.", name);

    if (s3_header(request, "transfer-encoding") != NULL)
        request->body.declared_len = S3_LENGTH_UNKNOWN;
    else if (!is_plain || (request->method == S3_PUT && request->key != NULL &&
                           s3_header(request, "x-amz-copy-source") == NULL))
        return s3_fail_with(request, S3_MISSING_CONTENT_LENGTH, "The header %s is missing.", name);
    return true;
}

/* Selects the checksum that a header or a trailer of this name has. */
static bool choose_checksum(struct s3_request *request, const char *name)
{
    const char *suffix = after(name, "x-amz-checksum-");
    if (request->body.checksum.algorithm != S3_NO_CHECKSUM)
        return s3_fail_with(request, S3_INVALID_REQUEST, "The request has several checksums.");
    request->body.checksum.algorithm = s3_algorithm_find(suffix != NULL ? suffix : "");
    return request->body.checksum.algorithm != S3_NO_CHECKSUM ||
           s3_fail_with(request, S3_NOT_IMPLEMENTED,
                        "%s is not supported; use CRC32, CRC32C, CRC64NVME, SHA1 or SHA256.", name);
}

static bool expect_checksum(struct s3_request *request, const char *text)
{
    enum s3_algorithm algorithm = request->body.checksum.algorithm;
    return s3_checksum_parse(algorithm, text, &request->body.decoder->checksum.expected) ||
           s3_fail_with(request, S3_BAD_DIGEST, "%s must be %zu bytes in base64.",
                        s3_algorithms[algorithm].header, s3_algorithms[algorithm].size);
}

/* Notes which checksums the headers announce for the body. Returns false after s3_fail(). */
static bool read_checksums(struct s3_request *request, struct s3_decoder *decoder)
{
    const char *md5 = s3_header(request, "content-md5");
    const char *trailer = s3_header(request, "x-amz-trailer");
    if (md5 != NULL && !s3_checksum_parse(S3_MD5, md5, &decoder->md5.expected))
        return s3_fail(request, S3_INVALID_DIGEST);
    request->body.md5.algorithm = decoder->md5.expected.algorithm;

    if (trailer != NULL && !decoder->encoding->has_trailer)
        return s3_fail_with(request, S3_INVALID_REQUEST,
                            "x-amz-trailer needs an x-amz-content-sha256 that ends in -TRAILER.");
    if (trailer != NULL && !choose_checksum(request, trailer))
        return false;
    decoder->awaits_checksum = trailer != NULL;
    decoder->awaits_signature = trailer != NULL && decoder->encoding->is_signed;

    /* The checksum headers of a completion describe the whole object, not this body. */
    bool is_completion = request->method == S3_POST && s3_parameter(request, "uploadId") != NULL;
    for (size_t i = 0; i < request->header_count; i++) {
        const struct s3_field *header = &request->headers[i];
        const char *suffix = after(header->name, "x-amz-checksum-");
        if (suffix == NULL)
            continue;

        /* These headers share the prefix, but carry no checksum. */
        bool is_setting = strcmp(suffix, "algorithm") == 0 || strcmp(suffix, "mode") == 0 ||
                          strcmp(suffix, "type") == 0;
        if (is_setting || (is_completion && s3_algorithm_find(suffix) != S3_NO_CHECKSUM))
            continue;
        if (!choose_checksum(request, header->name) || !expect_checksum(request, header->value))
            return false;
    }
    return true;
}

bool s3_body_begin(struct s3_request *request, struct s3_signer *signer)
{
    struct s3_decoder *decoder = s3_allocate(request, sizeof *decoder);
    request->body.decoder = decoder;
    decoder->signer = signer;
    decoder->len_max = UINT64_MAX;
    return read_encoding(request, decoder) && read_length(request, decoder) &&
           read_checksums(request, decoder);
}

/* --- The decoded bytes ------------------------------------------------------------------------ */

static bool check_size(struct s3_request *request, uint64_t len)
{
    uint64_t len_max = request->body.decoder->len_max;
    return len <= len_max ||
           s3_fail_with(request, S3_ENTITY_TOO_LARGE,
                        "The body of this request may have at most %" PRIu64 " bytes.", len_max);
}

bool s3_body_stream(struct s3_request *request, uint64_t len_max, s3_body_cb on_bytes)
{
    struct s3_body *body = &request->body;
    body->decoder->len_max = len_max;
    body->decoder->on_bytes = on_bytes;
    return body->declared_len == S3_LENGTH_UNKNOWN || check_size(request, body->declared_len);
}

static bool grow(struct s3_request *request, size_t capacity)
{
    struct s3_decoder *decoder = request->body.decoder;
    if (!s3_reserve(request, capacity - decoder->capacity))
        return false;
    request->body.bytes = decoder->collected =
        abort_if_null(realloc(decoder->collected, capacity + 1));
    decoder->capacity = capacity;
    return true;
}

static bool collect_cb(struct s3_request *request, const void *bytes, size_t len)
{
    struct s3_decoder *decoder = request->body.decoder;
    size_t end = request->body.len;
    if (end > decoder->capacity && !grow(request, kho_min(2 * end, decoder->len_max)))
        return false;
    memcpy(decoder->collected + end - len, bytes, len);
    return true;
}

bool s3_body_collect(struct s3_request *request, size_t len_max)
{
    uint64_t len = request->body.declared_len;
    return s3_body_stream(request, len_max, collect_cb) &&
           grow(request, len == S3_LENGTH_UNKNOWN ? 0 : len);
}

static void hash_data(struct s3_body *body, const void *bytes, size_t len)
{
    struct s3_decoder *decoder = body->decoder;
    if (!decoder->is_hashing) {
        s3_hasher_init(&decoder->payload.hasher, decoder->payload.expected.algorithm);
        s3_hasher_init(&decoder->checksum.hasher, body->checksum.algorithm);
        s3_hasher_init(&decoder->md5.hasher, body->md5.algorithm);
        decoder->is_hashing = true;
    }
    s3_hasher_update(&decoder->payload.hasher, bytes, len);
    s3_hasher_update(&decoder->checksum.hasher, bytes, len);
    s3_hasher_update(&decoder->md5.hasher, bytes, len);
    s3_hasher_update(&decoder->chunk_hasher, bytes, len);
}

static bool take_data(struct s3_request *request, const void *bytes, size_t len)
{
    struct s3_body *body = &request->body;
    body->len += len;
    if (body->len > body->declared_len)
        return s3_fail(request, S3_INCOMPLETE_BODY);
    hash_data(body, bytes, len);
    return check_size(request, body->len) &&
           (body->decoder->on_bytes == NULL || body->decoder->on_bytes(request, bytes, len));
}

/* --- aws-chunked ------------------------------------------------------------------------------ */

static bool fail_malformed(struct s3_request *request)
{
    if (request->body.decoder->stage == STAGE_TRAILER)
        return s3_fail(request, S3_MALFORMED_TRAILER);
    return s3_fail_with(request, S3_INCOMPLETE_BODY, "A chunk of the body is malformed.");
}

/* Checks the signature of what chunk_hasher has seen, and restarts the hasher. */
static bool check_signature(struct s3_request *request, bool is_trailer, const char *signature)
{
    struct s3_decoder *decoder = request->body.decoder;
    if (!decoder->encoding->is_signed)
        return true;
    struct s3_checksum hash = s3_hasher_fini(&decoder->chunk_hasher);
    s3_hasher_init(&decoder->chunk_hasher, S3_SHA256);
    return s3_signer_check_chunk(decoder->signer, is_trailer, &hash, signature) ||
           s3_fail_with(request, S3_SIGNATURE_DOES_NOT_MATCH, "The signature of %s is wrong.",
                        is_trailer ? "the trailer" : "a chunk");
}

static bool take_size(struct s3_request *request, const char *line)
{
    struct s3_decoder *decoder = request->body.decoder;
    size_t digits = strspn(line, HEX_DIGITS);
    const char *rest = after(line + digits, decoder->encoding->is_signed ? SIGNATURE_PREFIX : "");
    if (digits == 0 || digits > SIZE_DIGITS_MAX || rest == NULL ||
        (!decoder->encoding->is_signed && *rest != '\0'))
        return fail_malformed(request);

    memcpy(decoder->chunk_signature, rest, strlen(rest) + 1);
    if (decoder->encoding->is_signed && decoder->chunk_hasher.algorithm == S3_NO_CHECKSUM)
        s3_hasher_init(&decoder->chunk_hasher, S3_SHA256);

    decoder->chunk_left = strtoull(line, NULL, 16);
    decoder->stage = decoder->chunk_left > 0 ? STAGE_DATA : STAGE_TRAILER;
    return decoder->chunk_left > 0 || check_signature(request, false, decoder->chunk_signature);
}

/* Takes a line after the last chunk. The checksum comes first, and then the trailer's signature. */
static bool take_trailer(struct s3_request *request, char *line)
{
    struct s3_decoder *decoder = request->body.decoder;
    char *value = line;
    if (++decoder->trailer_lines > TRAILER_LINES_MAX)
        return fail_malformed(request);
    if (*line == '\0')
        return true;

    /* The trailer's signature covers the line of the checksum, but not its own line. */
    s3_hasher_update(&decoder->chunk_hasher, line, decoder->awaits_checksum ? strlen(line) : 0);
    s3_hasher_update(&decoder->chunk_hasher, "\n", decoder->awaits_checksum);

    const char *name = strsep(&value, ":");
    const char *expected = decoder->awaits_checksum    ? s3_header(request, "x-amz-trailer")
                           : decoder->awaits_signature ? "x-amz-trailer-signature"
                                                       : NULL;
    if (value == NULL || expected == NULL || strcasecmp(name, expected) != 0)
        return fail_malformed(request);
    value += strspn(value, " ");

    if (decoder->awaits_checksum) {
        decoder->awaits_checksum = false;
        return expect_checksum(request, value);
    }
    decoder->awaits_signature = false;
    return check_signature(request, true, value);
}

/* Takes one byte that is not data, and handles the line if the byte ends it. */
static bool take_framing(struct s3_request *request, char byte)
{
    struct s3_decoder *decoder = request->body.decoder;
    size_t len = decoder->line_len++;
    if (len == LINE_SIZE || byte == '\0')
        return fail_malformed(request);
    decoder->line[len] = byte;
    if (byte != '\n')
        return true;

    decoder->line[len > 0 && decoder->line[len - 1] == '\r' ? len - 1 : len] = '\0';
    decoder->line_len = 0;
    if (decoder->stage == STAGE_SIZE)
        return take_size(request, decoder->line);
    if (decoder->stage == STAGE_TRAILER)
        return take_trailer(request, decoder->line);

    /* The remaining stage is STAGE_DATA_END, in which only a line end may follow the chunk's
     * data. */
    decoder->stage = STAGE_SIZE;
    return decoder->line[0] == '\0' ? check_signature(request, false, decoder->chunk_signature)
                                    : fail_malformed(request);
}

bool s3_body_feed(struct s3_request *request, const void *bytes, size_t len)
{
    struct s3_decoder *decoder = request->body.decoder;
    if (decoder->stage == STAGE_PLAIN) {
        uint64_t offset = request->body.len;
        if (len > 0 && offset < START_SIZE - 1)
            memcpy(decoder->start + offset, bytes, kho_min(len, START_SIZE - 1 - offset));
        return take_data(request, bytes, len);
    }

    for (const char *at = bytes, *end = at + len; at < end;) {
        if (decoder->stage != STAGE_DATA) {
            if (!take_framing(request, *at++))
                return false;
            continue;
        }

        size_t part = kho_min(decoder->chunk_left, (size_t)(end - at));
        if (!take_data(request, at, part))
            return false;
        at += part;
        decoder->chunk_left -= part;
        if (decoder->chunk_left == 0)
            decoder->stage = STAGE_DATA_END;
    }
    return true;
}

/* --- The end ---------------------------------------------------------------------------------- */

/* Stores the body's checksum. Returns false if the client has sent another one. */
static bool finish_check(struct check *check, struct s3_checksum *ret_actual)
{
    *ret_actual = s3_hasher_fini(&check->hasher);
    return check->expected.algorithm == S3_NO_CHECKSUM ||
           s3_checksum_equal(&check->expected, ret_actual);
}

/* Returns true if a plain body is labelled aws-chunked, and begins like a chunk. The label alone
 * shows nothing, because other servers store it, and tools copy it with the decoded data. */
static bool has_unannounced_chunks(const struct s3_request *request)
{
    const char *label = s3_header(request, "content-encoding");
    const char *start = request->body.decoder->start, *rest = start + strspn(start, HEX_DIGITS);
    return label != NULL && strcasestr(label, "aws-chunked") != NULL && rest > start &&
           (after(rest, "\r\n") != NULL || after(rest, SIGNATURE_PREFIX) != NULL);
}

bool s3_body_end(struct s3_request *request)
{
    struct s3_body *body = &request->body;
    struct s3_decoder *decoder = body->decoder;
    struct s3_checksum payload;

    bool awaits_chunk = decoder->stage != STAGE_PLAIN && decoder->stage != STAGE_TRAILER;
    bool length_differs =
        body->declared_len != S3_LENGTH_UNKNOWN && body->len != body->declared_len;
    if (awaits_chunk || length_differs)
        return s3_fail(request, S3_INCOMPLETE_BODY);
    if (decoder->awaits_checksum || decoder->awaits_signature || decoder->line_len > 0)
        return s3_fail(request, S3_MALFORMED_TRAILER);
    if (has_unannounced_chunks(request))
        return s3_fail_with(request, S3_INVALID_ARGUMENT,
                            "A body in chunks needs an x-amz-content-sha256 that begins with "
                            "STREAMING-. To store the bytes as they are, omit aws-chunked from "
                            "Content-Encoding.");

    /* If the body is empty, the hashers have not begun yet. */
    hash_data(body, "", 0);
    if (!finish_check(&decoder->payload, &payload))
        return s3_fail(request, S3_CONTENT_SHA256_MISMATCH);
    if (!finish_check(&decoder->md5, &body->md5))
        return s3_fail_with(request, S3_BAD_DIGEST, "The body does not match Content-MD5.");
    if (!finish_check(&decoder->checksum, &body->checksum))
        return s3_fail(request, S3_BAD_DIGEST);

    if (decoder->collected != NULL)
        decoder->collected[body->len] = '\0';
    return true;
}

void s3_body_fini(struct s3_body *body)
{
    struct s3_decoder *decoder = body->decoder;
    if (decoder == NULL)
        return;
    s3_hasher_fini(&decoder->payload.hasher);
    s3_hasher_fini(&decoder->checksum.hasher);
    s3_hasher_fini(&decoder->md5.hasher);
    s3_hasher_fini(&decoder->chunk_hasher);
    free(decoder->collected);
}
