/* signature.c: see signature.h. The rules are those of "Authenticating Requests" in the Amazon S3
 * API Reference.
 *
 * A signature covers the method, the path, all parameters, every x-amz-* header and, in Version 4,
 * the host. So the holder of a presigned URL cannot turn it into another operation, such as a copy.
 * Signatures are compared in constant time. As in S3, a request can be replayed until it expires,
 * so only HTTPS protects against an eavesdropper. */
#include "client/tools/s3/protocol/signature.h"

#include <ctype.h>
#include <stdio.h>
#include <strings.h>
#include <time.h>

#include <openssl/crypto.h>
#include <openssl/hmac.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"

#define ALGORITHM  "AWS4-HMAC-SHA256"
#define EMPTY_HASH "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
#define ISO_TIME   "%Y%m%dT%H%M%SZ"

enum { SKEW_MAX_S = 15 * 60, LIFETIME_MAX_S = 7 * 86400, DATE_LEN = 8 };

/* What a request says about its signature. A member is NULL if the request omits it. */
struct claim {
    bool presigned;
    const char *credential; /* NAME/DATE/REGION/s3/aws4_request */
    const char *signed_headers, *signature, *time, *payload_hash;
};

static bool is_amz(const char *name)
{
    return strncasecmp(name, "x-amz-", strlen("x-amz-")) == 0;
}

/* Returns true if an upload would store the header, and it lets a download be something else than
 * the signed type and length say: a program, for example, or a thousand times as large. */
static bool disguises_upload(const struct s3_request *request, const char *name)
{
    return (request->method == S3_PUT || request->method == S3_POST) &&
           (strcmp(name, "content-disposition") == 0 || strcmp(name, "content-encoding") == 0);
}

static bool matches(const char *expected, const char *given)
{
    size_t len = strlen(expected);
    return strlen(given) == len && CRYPTO_memcmp(expected, given, len) == 0;
}

static void hmac(const EVP_MD *digest, const void *key, size_t key_len, const char *text,
                 size_t len, uint8_t *ret_mac)
{
    KHO_ASSERT(HMAC(digest, key, (int)key_len, (const uint8_t *)text, len, ret_mac, NULL) != NULL);
}

/* An actor begins with the access key, whose name has no colon, so no caller can pose as another.
 * Most clients send only ASCII in a header, so a text that is valid URL encoding is decoded. */
static const char *actor_of(struct s3_request *request)
{
    const char *text = s3_header(request, "x-amz-kho-actor");
    if (text == NULL || *text == '\0')
        return request->access_key;
    size_t len = strlen(text), size = strlen(request->access_key) + sizeof ": " + len;
    char *decoded = s3_copy(request, text, len), *actor = s3_allocate(request, size);
    bool is_encoded = s3_unescape(decoded, false, &len) && len == strlen(decoded);
    snprintf(actor, size, "%s: %s", request->access_key, is_encoded ? decoded : text);
    return actor;
}

static bool accept_key(struct s3_request *request, const struct s3_signer *signer, const char *name,
                       const struct s3_credential *credential)
{
    request->access_key = name;
    request->actor = actor_of(request);
    request->signer = signer;
    request->credential = (const void *)s3_copy(request, credential, sizeof *credential);
    return true;
}

static bool check_lifetime(struct s3_request *request, int64_t start_s, int64_t end_s,
                           int64_t now_s)
{
    if (end_s - start_s > LIFETIME_MAX_S)
        return s3_fail_with(request, S3_ACCESS_DENIED,
                            "A presigned URL may be valid for at most 7 days.");
    if (start_s > now_s + SKEW_MAX_S)
        return s3_fail_with(request, S3_ACCESS_DENIED, "The presigned URL is not valid yet.");
    request->expires_s = end_s;
    return now_s < end_s || s3_fail_with(request, S3_ACCESS_DENIED, "Request has expired");
}

/* Removes the parameters that belong to the signature, and "x-id", with which SDKs label an
 * operation. It moves those that stand for headers. Returns false after s3_fail(). */
static bool move_parameters(struct s3_request *request)
{
    static const char *const dropped[] = {
        "X-Amz-Algorithm", "X-Amz-Credential", "X-Amz-Date", "X-Amz-Expires", "X-Amz-SignedHeaders",
        "X-Amz-Signature", "AWSAccessKeyId",   "Expires",    "Signature",     "x-id"};
    bool is_from_sdk = s3_parameter(request, "x-amz-sdk-checksum-algorithm") != NULL;
    size_t kept = 0;

    for (size_t i = 0; i < request->parameter_count; i++) {
        struct s3_field field = request->parameters[i];
        /* The SDK for JavaScript presigns each upload with the checksum of an empty body. */
        bool drops = is_from_sdk && strcmp(field.name, "x-amz-checksum-crc32") == 0 &&
                     strcmp(field.value, "AAAAAA==") == 0;
        for (size_t k = 0; k < KHO_COUNT_OF(dropped); k++)
            drops |= strcmp(field.name, dropped[k]) == 0;
        if (drops)
            continue;

        bool is_header = is_amz(field.name) || strcmp(field.name, "content-type") == 0 ||
                         strcmp(field.name, "content-md5") == 0;

        /* A header's value is a C string, so a zero byte would cut off part of what was signed. */
        if (!is_header)
            request->parameters[kept++] = field;
        else if (strlen(field.value) != field.value_len)
            return s3_fail(request, S3_INVALID_URI);
        else if (!s3_request_add_header(request, field.name, field.value, true))
            return false;
    }
    request->parameter_count = kept;
    return true;
}

/* --- Version 4: the canonical request --------------------------------------------------------- */

static void hash_text(struct s3_hasher *hasher, const char *text)
{
    s3_hasher_update(hasher, text, strlen(text));
}

/* Hashes a string that ends with a zero byte. Each byte is escaped as %XX, unless it is a letter, a
 * digit or one of `plain`. */
static void hash_escaped(struct s3_hasher *hasher, const char *text, size_t len, const char *plain)
{
    for (const char *end = text + len, *at = text; at < end; text = ++at) {
        while (isalnum((uint8_t)*at) || (*at != '\0' && strchr(plain, *at) != NULL))
            at++;
        s3_hasher_update(hasher, text, (size_t)(at - text));
        const char *digits = "0123456789ABCDEF";
        const char escape[] = {'%', digits[(uint8_t)*at >> 4], digits[*at & 15]};
        s3_hasher_update(hasher, escape, at < end ? sizeof escape : 0);
    }
}

/* Hashes the value of a header, with each run of white space reduced to one space. */
static void hash_value(struct s3_hasher *hasher, const char *value)
{
    while (*value != '\0') {
        size_t len = strcspn(value, " \t");
        s3_hasher_update(hasher, value, len);
        value += len + strspn(value + len, " \t");
        s3_hasher_update(hasher, " ", *value != '\0');
    }
}

/* Hashes the *canonical request* of Signature Version 4, which prescribes this order and format. */
static struct s3_checksum hash_request(struct s3_request *request, const struct claim *claim)
{
    struct s3_hasher hasher;
    const char *separator = "";
    s3_hasher_init(&hasher, S3_SHA256);
    hash_text(&hasher, s3_methods[request->method]);
    hash_text(&hasher, "\n");
    hash_escaped(&hasher, request->path, request->path_len, "-._~/");
    hash_text(&hasher, "\n");

    for (size_t i = 0; i < request->parameter_count; i++) {
        const struct s3_field *field = &request->parameters[i];
        if (strcmp(field->name, "X-Amz-Signature") == 0)
            continue;
        hash_text(&hasher, separator);
        hash_escaped(&hasher, field->name, strlen(field->name), "-._~");
        hash_text(&hasher, "=");
        hash_escaped(&hasher, field->value, field->value_len, "-._~");
        separator = "&";
    }
    hash_text(&hasher, "\n");

    char *names = s3_copy(request, claim->signed_headers, strlen(claim->signed_headers));
    for (const char *name; (name = strsep(&names, ";")) != NULL;) {
        const char *value = s3_header(request, name);
        hash_text(&hasher, name);
        hash_text(&hasher, ":");
        hash_value(&hasher, value != NULL ? value : "");
        hash_text(&hasher, "\n");
    }
    hash_text(&hasher, "\n");

    hash_text(&hasher, claim->signed_headers);
    hash_text(&hasher, "\n");
    hash_text(&hasher, claim->payload_hash);
    return s3_hasher_fini(&hasher);
}

/* --- Version 4: signatures -------------------------------------------------------------------- */

/* Each part of the scope is signed with the result for the part before it. */
static void derive_key(struct s3_signer *signer, const char *secret, const char *scope)
{
    char key[sizeof "AWS4" + S3_SECRET_MAX];
    /* Comparing the secrets must not reveal their common prefix. */
    if (matches(signer->secret, secret) && strcmp(signer->scope, scope) == 0)
        return;

    snprintf(signer->secret, sizeof signer->secret, "%s", secret);
    snprintf(signer->scope, sizeof signer->scope, "%s", scope);
    size_t key_len = (size_t)snprintf(key, sizeof key, "AWS4%s", secret);
    while (*scope != '\0') {
        size_t len = strcspn(scope, "/");
        hmac(EVP_sha256(), key, key_len, scope, len, signer->key);
        key_len = sizeof signer->key;
        memcpy(key, signer->key, key_len);
        scope += len + (scope[len] == '/');
    }
}

/* Checks the next signature of the request. `kind` and `chain` are inserted into the signed text
 * after the algorithm and after the scope. */
static bool check_signature(struct s3_signer *signer, const char *kind, const char *chain,
                            const struct s3_checksum *hash, const char *signature)
{
    char text[512], hex[2 * S3_SIGNATURE_SIZE + 1];
    uint8_t mac[S3_SIGNATURE_SIZE];
    hex_encode(hash->bytes, S3_SIGNATURE_SIZE, hex);
    int len = snprintf(text, sizeof text, ALGORITHM "%s\n%s\n%s\n%s%s", kind, signer->time,
                       signer->scope, chain, hex);
    hmac(EVP_sha256(), signer->key, sizeof signer->key, text, (size_t)len, mac);
    hex_encode(mac, sizeof mac, signer->previous);
    return matches(signer->previous, signature);
}

bool s3_signer_check_chunk(struct s3_signer *signer, bool is_trailer,
                           const struct s3_checksum *hash, const char *signature)
{
    char chain[sizeof signer->previous + sizeof EMPTY_HASH + 1];
    snprintf(chain, sizeof chain, "%s\n%s", signer->previous, is_trailer ? "" : EMPTY_HASH "\n");
    return signer->previous[0] != '\0' &&
           check_signature(signer, is_trailer ? "-TRAILER" : "-PAYLOAD", chain, hash, signature);
}

static bool fail_malformed(struct s3_request *request, const struct claim *claim, const char *cause)
{
    return s3_fail_with(request,
                        claim->presigned ? S3_AUTHORIZATION_QUERY_PARAMETERS_ERROR
                                         : S3_AUTHORIZATION_HEADER_MALFORMED,
                        "The signature is malformed: %s.", cause);
}

static bool is_listed(const char *const *names, size_t count, const char *name)
{
    for (size_t i = 0; i < count; i++)
        if (strcmp(names[i], name) == 0)
            return true;
    return false;
}

/* Returns true if HTTP lets the header `name` cancel one of the signed headers. */
static bool cancels_signed(const char *const *names, size_t count, const char *name)
{
    return (strcmp(name, "if-range") == 0 && is_listed(names, count, "range")) ||
           (strcmp(name, "if-match") == 0 && is_listed(names, count, "if-unmodified-since")) ||
           (strcmp(name, "if-none-match") == 0 && is_listed(names, count, "if-modified-since"));
}

/* Checks that the signed headers include the host, all x-amz-* headers, and all that could cancel a
 * signed one or disguise a presigned upload. Their names must be sorted, so that a short request
 * cannot have one long value hashed many times. */
static bool check_signed_headers(struct s3_request *request, const struct claim *claim)
{
    const char *names[S3_HEADERS_MAX];
    size_t count = 0;
    for (char *rest = s3_copy(request, claim->signed_headers, strlen(claim->signed_headers));
         rest != NULL; count++) {
        const char *name = strsep(&rest, ";");
        if (count == S3_HEADERS_MAX || (count > 0 && strcmp(names[count - 1], name) >= 0))
            return fail_malformed(request, claim, "the signed headers must be sorted");
        names[count] = name;
    }

    for (size_t i = 0; i < request->header_count; i++) {
        const char *name = request->headers[i].name;
        /* The hash of the payload has its own place in the canonical request. */
        bool is_payload_hash = strcmp(name, "x-amz-content-sha256") == 0 &&
                               strcmp(request->headers[i].value, claim->payload_hash) == 0;
        bool is_needed = strcmp(name, "host") == 0 || (is_amz(name) && !is_payload_hash) ||
                         cancels_signed(names, count, name) ||
                         (claim->presigned && disguises_upload(request, name));
        if (is_needed && !is_listed(names, count, name))
            return s3_fail_with(request, S3_ACCESS_DENIED, "The header %s must be signed.", name);
    }
    return true;
}

/* Checks the time of the request, and stores it in the signer. A presigned URL must be within its
 * lifetime, and any other request within SKEW_MAX_S of `now_s`. */
static bool check_time(struct s3_request *request, const struct claim *claim,
                       struct s3_signer *signer, int64_t now_s)
{
    static const char *const formats[] = {ISO_TIME, "%a, %d %b %Y %T GMT", "%a, %d %b %Y %T -0000"};
    struct tm parts = {0};
    const char *end = NULL, *lifetime = s3_parameter_or(request, "X-Amz-Expires", NULL);
    for (size_t i = 0; claim->time != NULL && end == NULL && i < KHO_COUNT_OF(formats); i++)
        end = strptime(claim->time, formats[i], &parts);

    /* The signed text has the time in ISO format, whichever format the request has used. */
    if (end == NULL || *end != '\0' ||
        strftime(signer->time, sizeof signer->time, ISO_TIME, &parts) != sizeof signer->time - 1)
        return s3_fail_with(request, S3_ACCESS_DENIED,
                            "The request needs an x-amz-date such as 20260131T120000Z.");

    int64_t time_s = timegm(&parts);
    uint64_t lifetime_s;
    if (!claim->presigned)
        return llabs(time_s - now_s) <= SKEW_MAX_S || s3_fail(request, S3_REQUEST_TIME_TOO_SKEWED);
    if (lifetime == NULL || !s3_parse_number(lifetime, &lifetime_s))
        return s3_fail_with(request, S3_ACCESS_DENIED,
                            "X-Amz-Expires must be a number of seconds.");
    return check_lifetime(request, time_s, time_s + (int64_t)lifetime_s, now_s);
}

static bool scope_is_valid(const char *scope, const char *time)
{
    if (strlen(scope) > S3_SCOPE_MAX || strncmp(scope, time, DATE_LEN) != 0 ||
        scope[DATE_LEN] != '/')
        return false;
    return strcmp(strchrnul(scope + DATE_LEN + 1, '/'), "/s3/aws4_request") == 0;
}

static bool verify_claim(struct s3_request *request, const struct claim *claim,
                         struct s3_signer *signer, int64_t now_s)
{
    struct s3_credential credential;
    if (claim->credential == NULL || claim->signed_headers == NULL || claim->signature == NULL)
        return fail_malformed(request, claim, "it needs Credential, SignedHeaders and Signature");
    if (claim->payload_hash == NULL)
        return s3_fail_with(request, S3_INVALID_REQUEST,
                            "The request needs the header x-amz-content-sha256.");

    if (!check_time(request, claim, signer, now_s) || !check_signed_headers(request, claim))
        return false;
    const char *slash = strchr(claim->credential, '/');
    if (slash == NULL || !scope_is_valid(slash + 1, signer->time))
        return fail_malformed(request, claim,
                              "the credential must be NAME/DATE/REGION/s3/aws4_request, with the "
                              "date of the request");

    const char *name = s3_copy(request, claim->credential, (size_t)(slash - claim->credential));
    if (!signer->find_credential(name, &credential, signer->arg))
        return s3_fail(request, S3_INVALID_ACCESS_KEY_ID);

    derive_key(signer, credential.secret, slash + 1);
    struct s3_checksum hash = hash_request(request, claim);
    if (!check_signature(signer, "", "", &hash, claim->signature))
        return s3_fail(request, S3_SIGNATURE_DOES_NOT_MATCH);

    /* The signature covers the parameters as they were sent, so they are moved only now. */
    return move_parameters(request) && accept_key(request, signer, name, &credential);
}

/* Reads "Credential=..., SignedHeaders=..., Signature=..." and the headers that go with it. */
static struct claim claim_from_header(struct s3_request *request, const char *fields)
{
    const char *time = s3_header(request, "x-amz-date");
    struct claim claim = {.time = time != NULL ? time : s3_header(request, "date"),
                          .payload_hash = s3_header(request, "x-amz-content-sha256")};
    for (char *value, *rest = s3_copy(request, fields, strlen(fields));
         (value = strsep(&rest, ", ")) != NULL;) {
        const char *name = strsep(&value, "=");
        if (strcmp(name, "Credential") == 0)
            claim.credential = value;
        else if (strcmp(name, "SignedHeaders") == 0)
            claim.signed_headers = value;
        else if (strcmp(name, "Signature") == 0)
            claim.signature = value;
    }
    return claim;
}

static struct claim claim_from_url(const struct s3_request *request)
{
    return (struct claim){.presigned = true,
                          .credential = s3_parameter_or(request, "X-Amz-Credential", NULL),
                          .signed_headers = s3_parameter_or(request, "X-Amz-SignedHeaders", NULL),
                          .signature = s3_parameter_or(request, "X-Amz-Signature", NULL),
                          .time = s3_parameter_or(request, "X-Amz-Date", NULL),
                          .payload_hash =
                              s3_parameter_or(request, "X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")};
}

/* --- Version 2 -------------------------------------------------------------------------------- */

/* Returns the signed text, which the caller frees. Clients sign only the parameters that select a
 * subresource or change the response. All count here, so a URL with others is refused. */
static char *version2_text(struct s3_request *request, const char *expires, size_t *ret_len)
{
    const char *md5 = s3_header(request, "content-md5"), *type = s3_header(request, "content-type");
    char *text = NULL;
    FILE *out = abort_if_null(open_memstream(&text, ret_len));
    fprintf(out, "%s\n%s\n%s\n%s\n", s3_methods[request->method], md5 != NULL ? md5 : "",
            type != NULL ? type : "", expires);

    /* Version 2 signs the x-amz-* headers in the order of their names. */
    qsort(request->headers, request->header_count, sizeof(struct s3_field), s3_field_compare);
    for (size_t i = 0; i < request->header_count; i++)
        if (is_amz(request->headers[i].name))
            fprintf(out, "%s:%s\n", request->headers[i].name, request->headers[i].value);

    if (request->is_virtual_host)
        fprintf(out, "/%s", request->bucket);
    fputs(request->raw_path, out);
    for (size_t i = 0; i < request->parameter_count; i++) {
        const struct s3_field *field = &request->parameters[i];
        fprintf(out, "%c%s%s", i == 0 ? '?' : '&', field->name, field->value_len > 0 ? "=" : "");
        fwrite(field->value, 1, field->value_len, out);
    }

    fclose(out);
    return abort_if_null(text);
}

static bool verify_version2(struct s3_request *request, struct s3_signer *signer, int64_t now_s)
{
    const char *name = s3_parameter_or(request, "AWSAccessKeyId", NULL);
    const char *expires = s3_parameter_or(request, "Expires", NULL),
               *given = s3_parameter_or(request, "Signature", NULL);
    struct s3_credential credential;
    char expected[S3_CHECKSUM_TEXT_SIZE];
    struct s3_checksum mac = {.algorithm = S3_SHA1};
    uint64_t end_s;
    size_t len;
    if (given == NULL || expires == NULL || !s3_parse_number(expires, &end_s))
        return s3_fail_with(request, S3_ACCESS_DENIED, "The URL needs Signature and Expires.");

    /* Clients do not sign a listing's bounds, so the holder of the URL could remove them. */
    if (request->key == NULL ||
        (request->method == S3_GET && s3_parameter(request, "uploadId") != NULL))
        return s3_fail_with(request, S3_ACCESS_DENIED,
                            "A URL for a listing or a bucket needs a signature of Version 4. In "
                            "boto3, set signature_version to 's3v4'.");

    /* The text does not escape parameters, so a signed one could be hidden inside another. */
    for (size_t i = 0; i < request->parameter_count; i++) {
        const struct s3_field *field = &request->parameters[i];
        if (strpbrk(field->name, "&=") != NULL ||
            (!is_amz(field->name) && strchr(field->value, '&') != NULL))
            return s3_fail_with(request, S3_INVALID_ARGUMENT,
                                "The parameter '%s' needs a signature of Version 4.", field->name);
    }

    for (size_t i = 0; i < request->header_count; i++)
        if (disguises_upload(request, request->headers[i].name))
            return s3_fail_with(request, S3_ACCESS_DENIED,
                                "The header %s needs a signature of Version 4.",
                                request->headers[i].name);

    /* Such a URL has no start time, so the latest one that the clock skew allows is assumed.
     * Version 2 signs the x-amz-* parameters as headers, so they are moved before the signature is
     * checked. */
    if (!check_lifetime(request, now_s + SKEW_MAX_S, (int64_t)end_s, now_s) ||
        !move_parameters(request))
        return false;

    if (!signer->find_credential(name, &credential, signer->arg))
        return s3_fail(request, S3_INVALID_ACCESS_KEY_ID);

    char *text = version2_text(request, expires, &len);
    hmac(EVP_sha1(), credential.secret, strlen(credential.secret), text, len, mac.bytes);
    free(text);
    if (!matches(s3_checksum_format(&mac, expected), given))
        return s3_fail(request, S3_SIGNATURE_DOES_NOT_MATCH);
    return accept_key(request, signer, name, &credential);
}

bool s3_authenticate(struct s3_request *request, struct s3_signer *signer, int64_t now_s)
{
    const char *header = s3_header(request, "authorization");
    const char *algorithm = s3_parameter_or(request, "X-Amz-Algorithm", NULL);
    bool is_version2 = s3_parameter_or(request, "AWSAccessKeyId", NULL) != NULL;
    struct claim claim;

    /* The signer serves the whole connection. Signed chunks must not continue the chain of an
     * earlier request. */
    signer->previous[0] = '\0';

    /* An authenticated request may continue for SKEW_MAX_S from now. A PUT may take longer, so it
     * gets 0, which means no limit. A presigned URL replaces this with its own limit. */
    request->expires_s = request->method == S3_PUT ? 0 : now_s + SKEW_MAX_S;

    if ((header != NULL) + (algorithm != NULL) + is_version2 > 1)
        return s3_fail_with(request, S3_INVALID_ARGUMENT, "The request has several signatures.");
    if (is_version2)
        return verify_version2(request, signer, now_s);

    if (header == NULL && algorithm == NULL)
        return s3_fail_with(request, S3_ACCESS_DENIED, "The request is not signed.");
    if (header != NULL && strncmp(header, ALGORITHM " ", strlen(ALGORITHM " ")) == 0)
        claim = claim_from_header(request, header + strlen(ALGORITHM " "));
    else if (algorithm != NULL && strcmp(algorithm, ALGORITHM) == 0)
        claim = claim_from_url(request);
    else
        return s3_fail_with(request, S3_INVALID_REQUEST,
                            "The kind of signature is not supported; use " ALGORITHM ".");
    return verify_claim(request, &claim, signer, now_s);
}

/* --- Limits ----------------------------------------------------------------------------------- */

bool s3_credential_allows(const struct s3_credential *credential, enum s3_right right,
                          const char *bucket)
{
    return (right == S3_ANY_RIGHT || credential->only == S3_ANY_RIGHT ||
            credential->only == right) &&
           (bucket == NULL || credential->buckets[0] == '\0' ||
            name_list_has(credential->buckets, bucket));
}

bool s3_is_authorized(const struct s3_request *request, int64_t now_s)
{
    struct s3_credential now, before = *request->credential;
    if ((request->expires_s != 0 && now_s >= request->expires_s) ||
        !request->signer->find_credential(request->access_key, &now, request->signer->arg))
        return false;
    /* The empty list yields the name "", which only another empty list allows. */
    for (char *rest = before.buckets; rest != NULL;)
        if (!s3_credential_allows(&now, S3_ANY_RIGHT, strsep(&rest, ",")))
            return false;
    return matches(now.secret, before.secret) &&
           (now.only == S3_ANY_RIGHT || now.only == before.only);
}
