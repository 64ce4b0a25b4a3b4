/* named_options_test.c: tests how options are parsed, their limits, and their error messages. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <errno.h>
#include <string.h>

#include <internal/api/client.h>
#include <internal/base/base.h>

#include "client/lib/api/options.h"

#define ZONE_32 "0123456789abcdef0123456789abcdef"

static struct kho_options *options;

static int setup(void **state)
{
    (void)state;
    options = kho_options_create();
    return kho_options_set(options, "cluster", "a:1");
}

static int teardown(void **state)
{
    (void)state;
    kho_options_destroy(options);
    return 0;
}

/* Sets an option that must be valid, and returns all options as the client sees them. */
static struct client_options set(const char *name, const char *value)
{
    struct client_options resolved;
    assert_int_equal(kho_options_set(options, name, value), 0);
    assert_null(kho_options_error(options));
    assert_int_equal(options_resolve(options, &resolved), 0);
    return resolved;
}

static void assert_error_contains(const char *text)
{
    const char *message = kho_options_error(options);
    assert_non_null(message);
    if (strstr(message, text) == NULL)
        fail_msg("\"%s\" does not contain \"%s\"", message, text);
}

/* Each number is accepted at both of its limits, and reaches its own member. */
static void numbers_parsed(void **state)
{
    (void)state;
    assert_int_equal(set("deadline_ms", "1").deadline_ms, 1);
    assert_int_equal(set("deadline_ms", "86400000").deadline_ms, KHO_DEADLINE_MAX_MS);
    assert_int_equal(set("unavailable_after_ms", "1").unavailable_after_ms, 1);
    assert_int_equal(set("unavailable_after_ms", "86400000").unavailable_after_ms, 86400000);
    assert_int_equal(set("hedge_ms", "1").hedge_ms, 1);
    assert_int_equal(set("hedge_ms", "86400000").hedge_ms, 86400000);
    assert_int_equal(set("hedge_ms", "off").hedge_ms, UINT32_MAX);
    assert_int_equal(set("inflight_bytes_max", "1").inflight_bytes_max, 1);
    assert_int_equal(set("inflight_bytes_max", "8G").inflight_bytes_max, UINT64_C(8) << 30);
    assert_int_equal(set("retained_bytes_max", "1").retained_bytes_max, 1);
    assert_int_equal(set("retained_bytes_max", "3K").retained_bytes_max, 3072);
    assert_int_equal(set("copy_into_live", "on").copy_into_live, 0);
    assert_int_equal(set("copy_into_live", "off").copy_into_live, UINT32_MAX);
    assert_int_equal(set("refuse_objects", "off").refuse_objects, UINT32_MAX);
    assert_int_equal(set("compress_min", "1").compress_min, 1);
    assert_int_equal(set("compress_min", "16M").compress_min, 16 << 20);
    assert_int_equal(set("compress_min", "off").compress_min, UINT32_MAX);
}

/* Each text reaches its own member, as a copy. */
static void texts_copied(void **state)
{
    static const uint8_t id[16] = {0x00, 0x1f, [14] = 0xab, 0xff};
    char password[] = "secret";
    (void)state;
    assert_string_equal(set("cluster", "a:1,[::1]:2,c").cluster, "a:1,[::1]:2,c");
    assert_memory_equal(set("cluster_id", "001f000000000000000000000000ABff").cluster_id, id, 16);
    assert_string_equal(set("zone", ZONE_32).zone, ZONE_32);
    assert_string_equal(set("zone", "DC_1/rack.2").zone, "DC_1/rack.2");
    assert_string_equal(set("etcd", "http://a:1,https://b:2,c").etcd, "http://a:1,https://b:2,c");
    assert_string_equal(set("etcd_user", "user").etcd_user, "user");
    assert_string_equal(set("etcd_ca", "ca.pem").etcd_ca, "ca.pem");
    assert_string_equal(set("etcd_cert", "cert.pem").etcd_cert, "cert.pem");
    assert_string_equal(set("etcd_key", "key.pem").etcd_key, "key.pem");
    struct client_options resolved = set("etcd_password", password);
    memset(password, 0, sizeof password);
    assert_string_equal(resolved.etcd_password, "secret");
}

/* NULL restores the default of one option, and leaves its neighbours alone. */
static void defaults_restored(void **state)
{
    (void)state;
    set("deadline_ms", "5");
    set("unavailable_after_ms", "6");
    set("inflight_bytes_max", "8G");
    set("zone", "north");
    set("cluster_id", ZONE_32);
    assert_int_equal(set("deadline_ms", NULL).deadline_ms, 10000);
    assert_int_equal(set("inflight_bytes_max", NULL).inflight_bytes_max, 64 << 20);
    assert_null(set("zone", NULL).zone);
    assert_null(set("cluster_id", NULL).cluster_id);
    assert_int_equal(set("etcd", NULL).unavailable_after_ms, 6);
    assert_int_equal(kho_options_set(options, "cluster", NULL), 0);
    assert_error_contains("the option cluster is not set");
    set("cluster", "b:2"); /* a missing cluster is not remembered as an error */
}

/* The message for an invalid value has the option, the value and the remedy. */
static void invalid_values_explained(void **state)
{
    static const struct {
        const char *name, *value, *remedy;
    } cases[] = {
        {"cluster", "", ""},
        {"cluster", "a:65536", "65535"},
        {"cluster", "a:1,,b:2", ""},
        {"cluster_id", ZONE_32 "0", "32 hexadecimal digits"},
        {"cluster_id", "0123", "32 hexadecimal digits"},
        {"cluster_id", "0x23456789abcdef0123456789abcdef", "32 hexadecimal digits"},
        {"deadline_ms", "0", "1 to 86400000"},
        {"deadline_ms", "86400001", "1 to 86400000"},
        {"deadline_ms", "4294967297", "1 to 86400000"},
        {"deadline_ms", "18446744073709551617", "1 to 86400000"},
        {"deadline_ms", "-1", "1 to 86400000"},
        {"deadline_ms", "", "1 to 86400000"},
        {"deadline_ms", "5s", "milliseconds"},
        {"deadline_ms", "1.5", "whole number"},
        {"deadline_ms", "off", "1 to 86400000"},
        {"unavailable_after_ms", "0", "1 to 86400000"},
        {"unavailable_after_ms", "86400001", "1 to 86400000"},
        {"hedge_ms", "0", "'off'"},
        {"hedge_ms", "86400001", "'off'"},
        {"inflight_bytes_max", "0", "64M"},
        {"inflight_bytes_max", "-1", "64M"},
        {"inflight_bytes_max", "9223372036854775808", "64M"},
        {"retained_bytes_max", "0", "64M"},
        {"retained_bytes_max", "much", "64M"},
        {"copy_into_live", "no", "'off'"},
        {"compress_min", "0", "'off'"},
        {"compress_min", "16777217", "16M"},
        {"zone", ZONE_32 "x", "32 characters"},
        {"zone", "Hà Nội", "ASCII"},
        {"zone", "rack 1", "no spaces"},
        {"etcd", "", "http://HOST:PORT"},
        {"etcd", "ftp://a:1", "http"},
    };
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        if (kho_options_set(options, cases[i].name, cases[i].value) != -EINVAL)
            fail_msg("%s accepts '%s'", cases[i].name, cases[i].value);
        assert_error_contains(cases[i].name);
        assert_error_contains(cases[i].value);
        assert_error_contains(cases[i].remedy);
        teardown(state);
        setup(state);
    }
}

/* A message never quotes a password, and never cuts a UTF-8 character in two. */
static void quotations_safe(void **state)
{
    char name[100] = {0};
    assert_int_equal(kho_options_set(options, "etcd", "ftp://root:secret@a:1"), -EINVAL);
    assert_null(strstr(kho_options_error(options), "secret"));
    teardown(state);
    setup(state);
    memset(name, 'x', 79);
    memcpy(name + 79, "ộ", sizeof "ộ");
    assert_int_equal(kho_options_set(options, name, "5"), -EINVAL);
    assert_error_contains("xx'");
}

/* The message for an unknown name lists all options, however long the name is. */
static void unknown_names_explained(void **state)
{
    char name[2000] = {0};
    assert_int_equal(kho_options_set(options, "deadline", "5"), -EINVAL);
    assert_error_contains("unknown option 'deadline'");
    assert_error_contains("has the options cluster, ");
    assert_error_contains("deadline_ms");
    assert_null(strstr(kho_options_error(options), "refuse_objects"));
    teardown(state);
    setup(state);
    assert_int_equal(kho_options_set(options, memset(name, 'x', sizeof name - 1), "5"), -EINVAL);
    assert_error_contains("etcd_key");
    assert_int_equal(kho_options_set(options, NULL, "5"), -EINVAL);
}

/* The first error stays, even if the option is corrected, and no client opens. */
static void first_error_remembered(void **state)
{
    struct client_options resolved;
    (void)state;
    assert_int_equal(kho_options_set(options, "hedge_ms", "soon"), -EINVAL);
    assert_int_equal(kho_options_set(options, "colour", "red"), -EINVAL);
    assert_int_equal(kho_options_set(options, "hedge_ms", "5"), 0);
    assert_error_contains("'soon'");
    assert_int_equal(options_resolve(options, &resolved), -EINVAL);
}

/* A heap needs both of its functions. */
static void incomplete_heap_refused(void **state)
{
    struct kho_heap heap = set("zone", NULL).heap;
    (void)state;
    heap.arg = &heap;
    assert_int_equal(kho_options_set_heap(options, &heap), 0);
    assert_ptr_equal(set("zone", NULL).heap.arg, &heap);
    assert_int_equal(kho_options_set_heap(options, &(struct kho_heap){.allocate = heap.allocate}),
                     -EINVAL);
    assert_int_equal(kho_options_set_heap(options, &(struct kho_heap){.release = heap.release}),
                     -EINVAL);
    assert_int_equal(kho_options_set_heap(options, NULL), -EINVAL);
    assert_error_contains("heap");
}

/* A program need not check kho_options_create, because NULL options report -ENOMEM. */
static void null_means_no_memory(void **state)
{
    struct client_options resolved;
    (void)state;
    assert_int_equal(kho_options_set(NULL, "cluster", "a:1"), -ENOMEM);
    assert_int_equal(kho_options_set_heap(NULL, NULL), -ENOMEM);
    assert_non_null(strstr(kho_options_error(NULL), "memory"));
    assert_int_equal(options_resolve(NULL, &resolved), -ENOMEM);
    kho_options_destroy(NULL);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(numbers_parsed),          TEST(texts_copied),
        TEST(defaults_restored),       TEST(invalid_values_explained),
        TEST(unknown_names_explained), TEST(first_error_remembered),
        TEST(incomplete_heap_refused), TEST(null_means_no_memory),
        TEST(quotations_safe),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
