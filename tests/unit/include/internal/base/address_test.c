/* address_test.c: tests that addresses are parsed, printed and classified as
 * include/internal/base/address.h describes. */
#include "tests/lib/unit.h"

#include <errno.h>

#include <internal/base/address.h>

#include "client/admin/cluster/bootstrap_spec.h"

static const char *parsed(const char *text)
{
    static struct address_text formatted;
    struct address address;
    const char *problem = address_parse(text, strlen(text), &address);
    return problem != NULL ? problem : address_format(address.host, address.port, &formatted);
}

/* A valid address is printed in one canonical form, however it was written. An invalid address
 * gives an error that says what is wrong. */
static void test_parse(void **state)
{
    static const char port[] = "the PORT of HOST:PORT must be a number from 1 to 65535";
    static const char number[] = "the host is neither a name nor an IPv4 address; write HOST:PORT";
    static const char *const cases[][2] = {
        {"db1", "db1:7700"},
        {" DB_1.example.:1\n", "DB_1.example.:1"},
        {"10.0.0.1", "10.0.0.1:7700"},
        {"10.0.0.1:65535", "10.0.0.1:65535"},
        {"::1", "[::1]:7700"},
        {"[::1]", "[::1]:7700"},
        {"[2001:DB8:0:0::1]:80", "[2001:db8::1]:80"},
        {"2001:db8::1:2", "[2001:db8::1:2]:7700"},
        {"2001:db8::7700", "[2001:db8::7700]:7700"},
        {"[fe80::0001%eth0]:1", "[fe80::1%eth0]:1"},
        {"[::ffff:127.0.0.1]:1", "127.0.0.1:1"},
        {"::1:7700", "its last group could be a port; write [IPV6]:PORT or [IPV6]"},
        {"::1:21000", "it has more than one ':'; write HOST:PORT or [IPV6]:PORT"},
        {"[db1]:1", "the text in brackets is not an IPv6 address"},
        {"[::1", "its brackets are misplaced; write [IPV6]:PORT"},
        {"[::1]7700", "its brackets are misplaced; write [IPV6]:PORT"},
        {"", "it is empty; write HOST:PORT"},
        {":7700", "the host is missing; write HOST:PORT"},
        {"http://db1:1", "it is a URL; write HOST:PORT"},
        {"a..b", "the host name has an empty label"},
        {"a;b", "a host name consists of letters, digits, '-', '_' and '.'"},
        {"db1:", port},
        {"db1:0", port},
        {"db1:65536", port},
        {"db1:+1", port},
        {"7700", number},
        {"127.1", number},
        {"0x7f000001", number},
        {"10.0.0.256", number},
    };
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++)
        assert_string_equal(parsed(cases[i][0]), cases[i][1]);
}

/* A name has up to 253 characters, not counting the dot of the DNS root. */
static void test_length(void **state)
{
    char name[300] = "", expected[320];
    (void)state;
    for (size_t i = 0; i < 253; i++)
        name[i] = i % 64 == 63 ? '.' : 'a';
    snprintf(expected, sizeof expected, "%s:7700", name);
    assert_string_equal(parsed(name), expected);
    name[253] = '.';
    assert_string_equal(parsed(name), expected);
    name[253] = 'a';
    assert_string_equal(parsed(name), "the host name is too long; the limit is 253 characters");
}

/* Commas and white space separate items, but a missing item is an error. */
static void test_lists(void **state)
{
    char message[ADDRESS_MESSAGE_SIZE];
    (void)state;
    assert_int_equal(address_list_count(" a, b ,c\td\n[::1]:1 , "), 5);
    assert_true(address_list_has("a, B:7700", &(struct address){"b", 7700}));
    assert_false(address_list_has("a, b:1", &(struct address){"b", 7700}));
    assert_false(address_list_check("a, ,b", message, sizeof message));
    assert_string_equal(message, "invalid address '': it is empty; write HOST:PORT");
    assert_false(address_list_check(" ", message, sizeof message));
    assert_string_equal(message, "no addresses are given; write HOST:PORT,HOST:PORT");
}

/* An etcd endpoint is a URL or an address. */
static void test_etcd(void **state)
{
    static const char *const cases[][2] = {
        {"etcd1", "http://etcd1:2379"},
        {"::1", "http://[::1]:2379"},
        {"https://[::1]:1/", "https://[::1]:1"},
        {"https://proxy/etcd", "https://proxy/etcd"},
    };
    char url[ADDRESS_URL_SIZE];
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        assert_null(address_parse_etcd(cases[i][0], strlen(cases[i][0]), false, url));
        assert_string_equal(url, cases[i][1]);
    }
    assert_null(address_parse_etcd("e:1", 3, true, url));
    assert_string_equal(url, "https://e:1");
    assert_non_null(address_parse_etcd("ftp://e", 7, false, url));
    assert_non_null(address_parse_etcd("http://", 7, false, url));
}

/* A new cluster's addresses must work from other machines, unless all are on loopback. */
static void test_new_cluster(void **state)
{
    static const struct {
        const char *addresses;
        int status;
    } cases[] = {
        {"127.0.0.1:1, localhost:2, ::1, 127.9.9.9", 0},
        {"10.0.0.1 db2 2001:db8::3", 0},
        {"0.0.0.0", KHO_EADDRESS},
        {"[::]:1", KHO_EADDRESS},
        {"[::ffff:0.0.0.0]:1", KHO_EADDRESS},
        {"224.0.0.1", KHO_EADDRESS},
        {"255.255.255.255", KHO_EADDRESS},
        {"ff02::1", KHO_EADDRESS},
        {"169.254.0.1", KHO_EADDRESS},
        {"fe80::1", KHO_EADDRESS},
        {"[fe80::1%eth0]:1", KHO_EADDRESS},
        {"10.0.0.1, 127.0.0.1", KHO_EADDRESS},
        {"LOCALHOST., 10.0.0.1", KHO_EADDRESS},
        {"a.localhost, 2001:db8::1", KHO_EADDRESS},
        {"db1, DB1:7700", -EINVAL},
        {"::1, [0::1]:7700", -EINVAL},
    };
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        char message[1024];
        struct plan plan = {0};
        struct kho_cluster_plan from = {.addresses = cases[i].addresses};
        if (bootstrap_spec_read(&from, &plan, message, sizeof message) != cases[i].status)
            fail_msg("%s", cases[i].addresses);
        bootstrap_spec_fini(&plan);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_parse),       cmocka_unit_test(test_length),
        cmocka_unit_test(test_lists),       cmocka_unit_test(test_etcd),
        cmocka_unit_test(test_new_cluster),
    };
    return cmocka_run_group_tests_name("address", tests, NULL, NULL);
}
