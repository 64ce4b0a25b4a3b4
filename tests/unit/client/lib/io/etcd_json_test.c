/* etcd_json_test.c: tests the encoding of requests to etcd's JSON gateway, and the parsing of both
 * valid responses (as etcd 3.4 sends them) and malformed ones. */
#include "tests/lib/unit.h"

#include <jansson.h>
#include <stdlib.h>

#include <kho/error.h>

#include "client/lib/io/etcd_json.h"

static struct etcd_op_report report;
static uint8_t *value;
static bool ended;

static int parse_response(enum etcd_op_kind kind, long http, const char *text)
{
    free(value);
    etcd_json_response(kind, http, text, strlen(text), &report, &value, &ended);
    return report.status;
}

static int done(void **state)
{
    (void)state;
    free(value);
    value = NULL;
    return 0;
}

/* Requests are JSON with keys and values in base64 and numbers as strings. */
static void test_requests(void **state)
{
    (void)state;
    static const char *const values[] = {"", "AP8=", "AP8Q", "AP8QIA=="};
    static const uint8_t bytes[] = {0x00, 0xFF, 0x10, 0x20};
    static const uint32_t lens[] = {0, 2, 3, 4};
    for (size_t i = 0; i < KHO_COUNT_OF(lens); i++) {
        struct etcd_op op = {.kind = ETCD_OP_SWAP,
                             .revision = UINT64_MAX,
                             .data = bytes,
                             .len = lens[i],
                             .key = "/kho/k"};
        char *text = etcd_json_request(&op);
        json_t *json = json_loads(text, 0, NULL);
        const char *key, *target, *result, *revision, *put, *there;
        assert_int_equal(json_unpack(json, "{s:[{s:s,s:s,s:s,s:s}],s:[{s:{s:s,s:s}}]}", "compare",
                                     "key", &key, "target", &target, "result", &result,
                                     "mod_revision", &revision, "success", "request_put", "key",
                                     &put, "value", &there),
                         0);
        assert_string_equal(key, "L2toby9r");
        assert_string_equal(put, key);
        assert_string_equal(target, "MOD");
        assert_string_equal(result, "EQUAL");
        assert_string_equal(revision, "18446744073709551615");
        assert_string_equal(there, values[i]);
        json_decref(json);
        free(text);
    }
    char *text = etcd_json_authenticate("a\"b", "c\\d");
    assert_string_equal(text, "{\"name\":\"a\\\"b\",\"password\":\"c\\\\d\"}");
    free(text);
}

#define HEADER "\"header\":{\"cluster_id\":\"14841639068965178418\",\"revision\":\"7\"}"

/* Responses to a get and to a compare-and-swap are parsed. */
static void test_responses(void **state)
{
    (void)state;
    assert_int_equal(parse_response(ETCD_OP_GET, 200, "{" HEADER "}"), 0);
    assert_true(report.etcd_id == 14841639068965178418u && report.store_revision == 7);
    assert_true(report.revision == 0 && report.value == NULL);
    assert_int_equal(parse_response(ETCD_OP_GET, 200,
                                    "{" HEADER
                                    ",\"kvs\":[{\"mod_revision\":\"5\",\"value\":\"AP8Q\"}]}"),
                     0);
    assert_true(report.revision == 5 && report.len == 3);
    assert_memory_equal(report.value, "\x00\xFF\x10", 3);
    assert_int_equal(parse_response(ETCD_OP_SWAP, 200, "{" HEADER ",\"succeeded\":true}"), 0);
    assert_true(report.swapped);
    assert_int_equal(parse_response(ETCD_OP_SWAP, 200, "{" HEADER "}"), 0);
    assert_false(report.swapped);
}

/* A watch stream reports its creation, the last of several events, a deletion, and each kind of
 * end. */
static void test_watch(void **state)
{
    (void)state;
    assert_int_equal(
        parse_response(ETCD_OP_WATCH, 200, "{\"result\":{" HEADER ",\"created\":true}}"), 0);
    assert_true(report.revision == 0 && !ended);
    assert_int_equal(parse_response(ETCD_OP_WATCH, 200,
                                    "{\"result\":{" HEADER ",\"events\":["
                                    "{\"kv\":{\"mod_revision\":\"8\",\"value\":\"AA==\"}},"
                                    "{\"kv\":{\"mod_revision\":\"9\",\"value\":\"/w==\"}}]}}"),
                     0);
    assert_true(report.revision == 9 && report.len == 1 && report.value[0] == 0xFF);
    assert_int_equal(parse_response(ETCD_OP_WATCH, 200,
                                    "{\"result\":{" HEADER
                                    ",\"events\":[{\"type\":\"DELETE\",\"kv\":"
                                    "{\"mod_revision\":\"10\"}}]}}"),
                     0);
    assert_true(report.revision == 10 && report.len == 0);
    assert_int_equal(parse_response(ETCD_OP_WATCH, 200,
                                    "{\"result\":{" HEADER
                                    ",\"canceled\":true,\"compact_revision\":\"12\"}}"),
                     KHO_ESTALE);
    assert_true(ended);
    assert_int_equal(
        parse_response(ETCD_OP_WATCH, 200, "{\"result\":{" HEADER ",\"canceled\":true}}"),
        KHO_EETCDUNREACHABLE);
    assert_int_equal(parse_response(ETCD_OP_WATCH, 200, "{\"error\":{\"grpc_code\":7}}"),
                     KHO_EDENIED);
}

/* Errors from etcd and malformed responses map to the right error codes. */
static void test_refusals(void **state)
{
    (void)state;
    static const struct {
        long http;
        const char *text;
        int status;
    } cases[] = {
        {403, "{\"error\":\"permission denied\",\"code\":7}", KHO_EDENIED},
        {400, "{\"error\":\"user name is empty\",\"code\":3}", KHO_EDENIED},
        {503, "{\"error\":\"no leader\",\"code\":14}", KHO_EETCDUNREACHABLE},
        {401, "{\"error\":\"invalid auth token\",\"code\":16}", KHO_EETCDUNREACHABLE},
        {400, "{\"error\":\"etcdserver: revision of auth store is old\",\"code\":3}",
         KHO_EETCDUNREACHABLE},
        {400, "a certificate with a common name is no use here", KHO_EDENIED},
        {502, "<html>", KHO_EETCDUNREACHABLE},
        {404, "404 page not found\n", KHO_EETCDREFUSED},
        {421, "etcd received your request, but the Host header was unrecognized", KHO_EETCDREFUSED},
        {429, "{\"message\":\"etcdserver: mvcc: database space exceeded\",\"code\":8}",
         KHO_EETCDREFUSED},
        {429, "{\"message\":\"etcdserver: too many requests\",\"code\":8}", KHO_EETCDUNREACHABLE},
        {412, "{\"message\":\"etcdserver: authentication is not enabled\",\"code\":9}",
         KHO_EETCDREFUSED},
        {500, "{\"message\":\"etcdserver: corrupt cluster\",\"code\":15}", KHO_EETCDREFUSED},
        {200, "", KHO_EMALFORMED},
        {200, "[]", KHO_EMALFORMED},
        {200, "{}", KHO_EMALFORMED},
        {200, "{\"header\":{\"cluster_id\":7}}", KHO_EMALFORMED},
        {200, "{" HEADER ",\"kvs\":[{\"value\":\"AA==\"}]}", KHO_EMALFORMED},
        {200, "{" HEADER ",\"kvs\":[7]}", KHO_EMALFORMED},
        {200, "{" HEADER ",\"kvs\":[{\"mod_revision\":\"5\",\"value\":\"AA=\"}]}", KHO_EMALFORMED},
        {200, "{" HEADER ",\"kvs\":[{\"mod_revision\":\"5\",\"value\":\"A?==\"}]}", KHO_EMALFORMED},
        {200, "{" HEADER ",\"kvs\":[{\"mod_revision\":\"5\",\"value\":\"A=A=\"}]}", KHO_EMALFORMED},
        {200, "{" HEADER ",\"kvs\":[{\"mod_revision\":\"5\",\"value\":\"AA==AA==\"}]}",
         KHO_EMALFORMED},
    };
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        assert_int_equal(parse_response(ETCD_OP_GET, cases[i].http, cases[i].text),
                         cases[i].status);
        assert_null(value);
    }
}

/* An authentication token is extracted, and an expired token is recognised. */
static void test_tokens(void **state)
{
    (void)state;
    static const char good[] = "{" HEADER ",\"token\":\"t.9\"}", none[] = "{" HEADER "}";
    static const char wrong[] = "{\"error\":\"authentication failed\",\"code\":3}";
    static const char gone[] = "{\"error\":\"invalid auth token\",\"code\":16}";
    int status = 0;
    char *token = etcd_json_token(200, good, strlen(good), &status);
    assert_string_equal(token, "t.9");
    free(token);
    assert_null(etcd_json_token(200, none, strlen(none), &status));
    assert_int_equal(status, KHO_EMALFORMED);
    assert_null(etcd_json_token(400, wrong, strlen(wrong), &status));
    assert_int_equal(status, KHO_EDENIED);
    assert_true(etcd_json_token_expired(401, gone, strlen(gone)));
    assert_false(etcd_json_token_expired(400, wrong, strlen(wrong)));
    assert_false(etcd_json_token_expired(200, good, strlen(good)));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_requests),
        cmocka_unit_test_teardown(test_responses, done),
        cmocka_unit_test_teardown(test_watch, done),
        cmocka_unit_test_teardown(test_refusals, done),
        cmocka_unit_test(test_tokens),
    };
    return cmocka_run_group_tests_name("etcd_json", tests, NULL, NULL);
}
