/* s3_protocol_test.c: checks targets, signatures, bodies and checksums against AWS's published
 * examples, and that no change of a signed byte goes unnoticed. */
#include "tests/lib/unit.h"

#include <stdio.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/s3/protocol/budget.h"
#include "tests/lib/client/s3_examples.h"

static struct s3_request g_request;
static struct s3_signer g_signer = {.find_credential = example_find_credential};

static enum s3_error parse(const char *text)
{
    s3_request_fini(&g_request);
    bool good = example_parse(&g_request, text, strlen(text));
    assert_int_equal(good, g_request.response.error == S3_OK);
    return g_request.response.error;
}

static enum s3_error authenticate(const char *text, int64_t now_s)
{
    bool good = parse(text) == S3_OK && s3_authenticate(&g_request, &g_signer, now_s);
    assert_int_equal(good, g_request.response.error == S3_OK);
    assert_int_equal(good, g_request.access_key != NULL);
    return g_request.response.error;
}

/* Authenticates `text` after replacing the first `old` in it. */
static enum s3_error authenticate_changed(const char *text, const char *old, const char *new,
                                          int64_t now_s)
{
    char changed[2048];
    const char *at = strstr(text, old);
    assert_non_null(at);
    snprintf(changed, sizeof changed, "%.*s%s%s", (int)(at - text), text, new, at + strlen(old));
    return authenticate(changed, now_s);
}

/* Passes a body to the parsed request in pieces of `step` bytes. */
static enum s3_error send_body(const char *bytes, size_t len, size_t step)
{
    bool good = s3_body_begin(&g_request, &g_signer) && s3_body_collect(&g_request, 1 << 20);
    for (size_t at = 0; good && at < len; at += step)
        good = s3_body_feed(&g_request, bytes + at, kho_min(step, len - at));
    good = good && s3_body_end(&g_request);
    assert_int_equal(good, g_request.response.error == S3_OK);
    return g_request.response.error;
}

static void test_target_is_decoded_but_not_normalised(void **state)
{
    (void)state;
    assert_int_equal(parse("GET /b/a//../c+%20%00d?z=1+%2B&&flag&a=\n"), S3_OK);
    assert_string_equal(g_request.bucket, "b");
    assert_int_equal(g_request.key_len, 11);
    assert_memory_equal(g_request.key, "a//../c+ \0d", 12);
    assert_int_equal(g_request.parameter_count, 3);
    assert_string_equal(g_request.parameters[0].name, "a");
    assert_string_equal(s3_parameter(&g_request, "flag")->value, "");
    assert_string_equal(s3_parameter(&g_request, "z")->value, "1 +");

    assert_int_equal(parse("GET /b/k\nHost:my.bucket.S3.amazonaws.com:443\n"), S3_OK);
    assert_string_equal(g_request.bucket, "my.bucket");
    assert_string_equal(g_request.key, "b/k");
    assert_int_equal(parse("GET /b/\nHost:nots3.amazonaws.com\nA:1 \na:2\n"), S3_OK);
    assert_string_equal(g_request.bucket, "b");
    assert_null(g_request.key);
    assert_string_equal(s3_header(&g_request, "a"), "1,2");
    assert_int_equal(parse("GET /\n"), S3_OK);
    assert_null(g_request.bucket);
}

static void test_malformed_target_is_refused(void **state)
{
    static const char *const malformed[] = {
        "GET ",      "GET b",      "GET //k",       "GET /b%00c/k", "GET /b/%",
        "GET /b/%4", "GET /b/%zz", "GET /b?a%00=1", "GET *",        "GET /b?a=%1g"};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(malformed); i++)
        assert_int_equal(parse(malformed[i]), S3_INVALID_URI);
    assert_int_equal(parse("GET /b?a=1&%61=2"), S3_INVALID_ARGUMENT);
    assert_int_equal(parse("GET /b\na b:1"), S3_INVALID_ARGUMENT);
    assert_int_equal(parse("PATCH /b"), S3_METHOD_NOT_ALLOWED);
}

static void test_published_signatures_are_accepted(void **state)
{
    static const char *const examples[] = {EXAMPLE_GET,      EXAMPLE_PUT,     EXAMPLE_LIFECYCLE,
                                           EXAMPLE_LIST,     EXAMPLE_CHUNKED, EXAMPLE_TRAILER,
                                           EXAMPLE_PRESIGNED};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(examples); i++) {
        assert_int_equal(authenticate(examples[i], EXAMPLE_TIME_S), S3_OK);
        assert_string_equal(g_request.access_key, EXAMPLE_NAME);
    }
    assert_int_equal(g_request.parameter_count, 0);
    assert_int_equal(authenticate(EXAMPLE_VERSION2, EXAMPLE_VERSION2_EXPIRES_S - 1), S3_OK);
    assert_int_equal(g_request.parameter_count, 0);
}

static void test_times_are_checked_to_the_second(void **state)
{
    const int64_t at = EXAMPLE_TIME_S, end = EXAMPLE_VERSION2_EXPIRES_S;
    (void)state;
    assert_int_equal(authenticate(EXAMPLE_GET, at + 900), S3_OK);
    assert_int_equal(authenticate(EXAMPLE_GET, at - 900), S3_OK);
    assert_int_equal(authenticate(EXAMPLE_GET, at + 901), S3_REQUEST_TIME_TOO_SKEWED);
    assert_int_equal(authenticate(EXAMPLE_GET, at - 901), S3_REQUEST_TIME_TOO_SKEWED);
    assert_int_equal(authenticate(EXAMPLE_PRESIGNED, at + 86399), S3_OK);
    assert_int_equal(authenticate(EXAMPLE_PRESIGNED, at + 86400), S3_ACCESS_DENIED);
    assert_int_equal(authenticate(EXAMPLE_PRESIGNED, at - 901), S3_ACCESS_DENIED);
    assert_int_equal(authenticate(EXAMPLE_VERSION2, end), S3_ACCESS_DENIED);
    assert_int_equal(authenticate(EXAMPLE_VERSION2, end - 7 * 86400), S3_OK);
    assert_int_equal(authenticate(EXAMPLE_VERSION2, end - 8 * 86400), S3_ACCESS_DENIED);
}

static void test_changed_requests_are_refused(void **state)
{
    static const struct {
        const char *example, *old, *new;
        enum s3_error error;
    } changes[] = {
        {EXAMPLE_GET, "GET", "DELETE", S3_SIGNATURE_DOES_NOT_MATCH},
        {EXAMPLE_GET, "test.txt", "test.txt?acl", S3_SIGNATURE_DOES_NOT_MATCH},
        {EXAMPLE_GET, "examplebucket", "other", S3_SIGNATURE_DOES_NOT_MATCH},
        {EXAMPLE_GET, "0-9", "0-8", S3_SIGNATURE_DOES_NOT_MATCH},
        {EXAMPLE_GET, "bdb41", "bdb4", S3_SIGNATURE_DOES_NOT_MATCH},
        {EXAMPLE_GET, "us-east-1", "us-east-2", S3_SIGNATURE_DOES_NOT_MATCH},
        {EXAMPLE_GET, "AKIA", "AKIB", S3_INVALID_ACCESS_KEY_ID},
        {EXAMPLE_GET, "Range", "x-amz-acl:private\nRange", S3_ACCESS_DENIED},
        {EXAMPLE_GET, "=host;", "=", S3_ACCESS_DENIED},
        {EXAMPLE_GET, "T000000Z", "", S3_ACCESS_DENIED},
        {EXAMPLE_GET, "=host;", "=host;host;", S3_AUTHORIZATION_HEADER_MALFORMED},
        {EXAMPLE_GET, "/20130524/", "/20130525/", S3_AUTHORIZATION_HEADER_MALFORMED},
        {EXAMPLE_GET, "/s3/", "/iam/", S3_AUTHORIZATION_HEADER_MALFORMED},
        {EXAMPLE_GET, ",Signature=", ",S=", S3_AUTHORIZATION_HEADER_MALFORMED},
        {EXAMPLE_GET, "AWS4-HMAC-SHA256 ", "AWS ", S3_INVALID_REQUEST},
        {EXAMPLE_GET, "x-amz-content-sha256:", "other:", S3_INVALID_REQUEST},
        {EXAMPLE_GET, "test.txt", "test.txt?AWSAccessKeyId=a", S3_INVALID_ARGUMENT},
        {EXAMPLE_PRESIGNED, "86400", "86401", S3_SIGNATURE_DOES_NOT_MATCH},
        {EXAMPLE_PRESIGNED, "?", "?x-amz-copy-source=b/k&", S3_SIGNATURE_DOES_NOT_MATCH},
        {EXAMPLE_PRESIGNED, "Host", "x-amz-copy-source:b/k\nHost", S3_ACCESS_DENIED},
        {EXAMPLE_PRESIGNED, "Host", "x-amz-content-sha256:STREAMING\nHost", S3_ACCESS_DENIED},
        {EXAMPLE_PRESIGNED, "86400", "604801", S3_ACCESS_DENIED},
        {EXAMPLE_PRESIGNED, "X-Amz-Signature", "S", S3_AUTHORIZATION_QUERY_PARAMETERS_ERROR},
    };
    static const char *const of_version2[][2] = {{"GET", "PUT"},
                                                 {"puppy", "kitty"},
                                                 {"johnsmith", "other"},
                                                 {"?", "?attributes&"},
                                                 {"?", "?x-amz-copy-source=b/k&"},
                                                 {"Host", "x-amz-copy-source:b/k\nHost"},
                                                 {"=1175139620", "=1175139621"}};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(changes); i++)
        assert_int_equal(authenticate_changed(changes[i].example, changes[i].old, changes[i].new,
                                              EXAMPLE_TIME_S),
                         changes[i].error);
    for (size_t i = 0; i < KHO_COUNT_OF(of_version2); i++)
        assert_int_equal(authenticate_changed(EXAMPLE_VERSION2, of_version2[i][0],
                                              of_version2[i][1], EXAMPLE_VERSION2_EXPIRES_S - 1),
                         S3_SIGNATURE_DOES_NOT_MATCH);
}

static bool find_other_secret(const char *name, struct s3_credential *ret_credential, void *arg)
{
    example_find_credential(name, ret_credential, arg);
    ret_credential->secret[0] ^= 1;
    return true;
}

static void test_cached_signing_key_does_not_outlive_its_secret(void **state)
{
    (void)state;
    assert_int_equal(authenticate(EXAMPLE_GET, EXAMPLE_TIME_S), S3_OK);
    g_signer.find_credential = find_other_secret;
    assert_int_equal(authenticate(EXAMPLE_GET, EXAMPLE_TIME_S), S3_SIGNATURE_DOES_NOT_MATCH);
    g_signer.find_credential = example_find_credential;
    assert_int_equal(authenticate(EXAMPLE_GET, EXAMPLE_TIME_S), S3_OK);
}

static void test_payload_hash_is_verified(void **state)
{
    (void)state;
    authenticate(EXAMPLE_PUT, EXAMPLE_TIME_S);
    assert_int_equal(send_body("Welcome to Amazon S3.", 21, 5), S3_OK);
    assert_string_equal((const char *)g_request.body.bytes, "Welcome to Amazon S3.");
    authenticate(EXAMPLE_PUT, EXAMPLE_TIME_S);
    assert_int_equal(send_body("Welcome to Amazon S4.", 21, 5), S3_CONTENT_SHA256_MISMATCH);
    authenticate(EXAMPLE_PUT, EXAMPLE_TIME_S);
    assert_int_equal(send_body("Welcome to Amazon S3", 20, 5), S3_INCOMPLETE_BODY);
}

/* Checks an example upload, and that it fails if it is cut or changed outside its data. */
static void check_upload(const char *example, const char *const signatures[3], const char *trailer)
{
    static char data[65537], body[67000];
    memset(data, 'a', sizeof data - 1);
    size_t len = (size_t)snprintf(body, sizeof body,
                                  "10000;chunk-signature=%s\r\n%s\r\n400;chunk-signature=%s\r\n"
                                  "%.1024s\r\n0;chunk-signature=%s\r\n%s\r\n",
                                  signatures[0], data, signatures[1], data, signatures[2], trailer);
    for (size_t step = 1; step < 2 * len; step *= 7) {
        authenticate(example, EXAMPLE_TIME_S);
        assert_int_equal(send_body(body, len, step), S3_OK);
        assert_int_equal(g_request.body.len, 66560);
        assert_int_equal(strspn((const char *)g_request.body.bytes, "a"), 66560);
    }
    for (size_t at = 0; at < len - 2; at += kho_max(1, strspn(body + at, "a") / 2)) {
        authenticate(example, EXAMPLE_TIME_S);
        assert_int_not_equal(send_body(body, at, len), S3_OK);
        authenticate(example, EXAMPLE_TIME_S);
        body[at] ^= 1;
        assert_int_not_equal(send_body(body, len, len), S3_OK);
        body[at] ^= 1;
    }
}

static void test_published_chunks_are_verified(void **state)
{
    (void)state;
    check_upload(
        EXAMPLE_CHUNKED,
        (const char *[]){"ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648",
                         "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497",
                         "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9"},
        "");
    check_upload(
        EXAMPLE_TRAILER,
        (const char *[]){"b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2",
                         "1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7",
                         "2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992"},
        "x-amz-checksum-crc32c:sOO8/Q==\r\nx-amz-trailer-signature:"
        "d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435\r\n");
}

static void test_unsigned_chunks_need_their_length_and_trailer(void **state)
{
    static const struct {
        const char *body;
        enum s3_error error;
    } cases[] = {
        {"4\r\n1234\r\n5\r\n56789\r\n0\r\nx-amz-checksum-crc32:y/Q5Jg==\r\n\r\n", S3_OK},
        {"9\r\n123456789\r\n0\r\nX-Amz-Checksum-Crc32:y/Q5Jg==\n\r\n\r\n", S3_OK},
        {"9\r\n123456780\r\n0\r\nx-amz-checksum-crc32:y/Q5Jg==\r\n\r\n", S3_BAD_DIGEST},
        {"9\r\n123456789\r\n0\r\n\r\n", S3_MALFORMED_TRAILER},
        {"9\r\n123456789\r\n0\r\nx-amz-checksum-crc32c:4waSgw==\r\n\r\n", S3_MALFORMED_TRAILER},
        {"9\r\n123456789\r\n0\r\nx-amz-checksum-crc32:y/Q5Jg==\r\n\r\n1\r\n", S3_MALFORMED_TRAILER},
        {"8\r\n12345678\r\n0\r\nx-amz-checksum-crc32:y/Q5Jg==\r\n\r\n", S3_INCOMPLETE_BODY},
        {"A\r\n1234567890\r\n", S3_INCOMPLETE_BODY},
        {"9\r\n123456789\r\n", S3_INCOMPLETE_BODY},
        {"-9\r\n123456789\r\n", S3_INCOMPLETE_BODY},
    };
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        parse("PUT /b/k\nx-amz-content-sha256:STREAMING-UNSIGNED-PAYLOAD-TRAILER\n"
              "x-amz-trailer:x-amz-checksum-crc32\nx-amz-decoded-content-length:9\n");
        assert_int_equal(send_body(cases[i].body, strlen(cases[i].body), 3), cases[i].error);
    }
}

static struct s3_checksum checksum_of(enum s3_algorithm algorithm, const void *bytes, size_t len)
{
    struct s3_hasher hasher;
    s3_hasher_init(&hasher, algorithm);
    s3_hasher_update(&hasher, bytes, len / 9);
    s3_hasher_update(&hasher, (const char *)bytes + len / 9, len - len / 9);
    return s3_hasher_fini(&hasher);
}

static void test_checksums_have_their_standard_check_values(void **state)
{
    static const char *const expected[] = {
        [S3_CRC32] = "cbf43926",
        [S3_CRC32C] = "e3069283",
        [S3_CRC64NVME] = "ae8b14860a799888",
        [S3_SHA1] = "f7c3bc1d808e04732adf679965ccc34ca7ae3441",
        [S3_SHA256] = "15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225",
        [S3_MD5] = "25f9e794323b453885f5181f1b624d0b"};
    char text[2 * S3_CHECKSUM_MAX + 1];
    struct s3_checksum parsed;
    (void)state;
    for (enum s3_algorithm algorithm = S3_CRC32; algorithm <= S3_MD5; algorithm++) {
        struct s3_checksum checksum = checksum_of(algorithm, "123456789", 9);
        hex_encode(checksum.bytes, s3_algorithms[algorithm].size, text);
        assert_string_equal(text, expected[algorithm]);
        assert_true(s3_checksum_parse(algorithm, s3_checksum_format(&checksum, text), &parsed));
        assert_true(s3_checksum_equal(&checksum, &parsed));
    }
    assert_false(s3_checksum_parse(S3_CRC32, "y/Q5Jg", &parsed));
    assert_false(s3_checksum_parse(S3_CRC32, "y/Q5JgAA", &parsed));
    assert_false(s3_checksum_parse(S3_MD5, "", &parsed));
}

static void test_appended_crcs_equal_the_crc_of_the_whole(void **state)
{
    uint8_t bytes[5000];
    (void)state;
    for (size_t i = 0; i < sizeof bytes; i++)
        bytes[i] = (uint8_t)(i * i >> 3);
    for (enum s3_algorithm algorithm = S3_CRC32; algorithm <= S3_CRC64NVME; algorithm++) {
        struct s3_checksum whole = {.algorithm = algorithm};
        for (size_t at = 0, len = 0; at + len <= sizeof bytes; at += len, len = 3 * len + 1) {
            struct s3_checksum part = checksum_of(algorithm, bytes + at, len);
            struct s3_checksum expected = checksum_of(algorithm, bytes, at + len);
            s3_checksum_append(&whole, &part, len);
            assert_true(s3_checksum_equal(&whole, &expected));
        }
    }
}

static void test_exhausted_budget_refuses_only_large_requests(void **state)
{
    static struct s3_request large, small;
    static struct s3_budget budget = S3_BUDGET_INIT(96 << 20);
    (void)state;
    large.budget = small.budget = &budget;
    assert_true(s3_reserve(&large, budget.bytes_max + S3_UNCHARGED_BYTES));
    assert_int_equal(budget.all.used, budget.bytes_max);
    assert_true(s3_reserve_within(&small, S3_UNCHARGED_BYTES, 0));
    assert_false(s3_reserve_within(&small, 1, 1));
    assert_int_equal(small.response.error, S3_SLOW_DOWN);
    s3_request_fini(&small);
    s3_unreserve(&large, 1000);
    assert_int_equal(budget.all.used, budget.bytes_max - 1000);
    s3_request_fini(&large);
    assert_int_equal(budget.all.used, 0);
}

/* A caller leaves a quarter of what it has. Only the shortage of a modest caller concerns all. */
static void test_caller_leaves_memory_for_others(void **state)
{
    static struct s3_budget budget = S3_BUDGET_INIT(96 << 20);
    static struct s3_request greedy = {.budget = &budget, .caller = 1};
    static struct s3_request other = {.budget = &budget, .caller = 2};
    (void)state;
    assert_true(s3_reserve(&greedy, S3_UNCHARGED_BYTES + (76 << 20)));
    assert_true(s3_reserve_within(&greedy, 1 << 20, 0));
    assert_false(s3_budget_is_short(&budget, 1));
    assert_false(s3_reserve_within(&greedy, 1, 0));
    assert_true(s3_budget_is_short(&budget, 1));
    assert_false(s3_budget_is_short(&budget, 2));
    assert_true(s3_reserve_within(&other, S3_UNCHARGED_BYTES + (19 << 20), 0));
    assert_false(s3_reserve_within(&other, 1, 0));
    assert_true(s3_budget_is_short(&budget, 3));
    s3_request_fini(&greedy);
    s3_request_fini(&other);
    assert_int_equal(budget.all.used + budget.callers[1].used + budget.callers[2].used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_target_is_decoded_but_not_normalised),
        cmocka_unit_test(test_malformed_target_is_refused),
        cmocka_unit_test(test_published_signatures_are_accepted),
        cmocka_unit_test(test_times_are_checked_to_the_second),
        cmocka_unit_test(test_changed_requests_are_refused),
        cmocka_unit_test(test_cached_signing_key_does_not_outlive_its_secret),
        cmocka_unit_test(test_payload_hash_is_verified),
        cmocka_unit_test(test_published_chunks_are_verified),
        cmocka_unit_test(test_unsigned_chunks_need_their_length_and_trailer),
        cmocka_unit_test(test_checksums_have_their_standard_check_values),
        cmocka_unit_test(test_appended_crcs_equal_the_crc_of_the_whole),
        cmocka_unit_test(test_exhausted_budget_refuses_only_large_requests),
        cmocka_unit_test(test_caller_leaves_memory_for_others),
    };
    int failures = cmocka_run_group_tests(tests, NULL, NULL);
    s3_request_fini(&g_request);
    return failures;
}
