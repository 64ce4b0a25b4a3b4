/* certs_test.c: credentials are reused only on request, and only if loading would give the same. */
#include "tests/lib/unit.h"

#include <time.h>

#include <internal/api/certs_reuse.h>

#include "client/lib/io/certs.h"
#include "tests/lib/certs.h"

static uint64_t now_s = TEST_CERT_NOW_S;

/* This takes the place of the real clock. */
__typeof__(clock_gettime) __wrap_clock_gettime;
int __wrap_clock_gettime(clockid_t clock, struct timespec *ret_time)
{
    (void)clock;
    *ret_time = (struct timespec){.tv_sec = (time_t)now_s};
    return 0;
}

static void issue(const char *directory, const char *uri)
{
    struct test_cert ca = test_cert_make(&(struct test_cert_spec){.is_ca = true});
    struct test_cert party = test_cert_make(&(struct test_cert_spec){.issuer = &ca, .uri = uri});
    test_certs_write(directory, &party, NULL);
    test_cert_fini(&party);
    test_cert_fini(&ca);
}

/* Returns the status of a load. After a success, the certificate must have this name. */
static int load(const char *directory, enum kho_role role, const char *name)
{
    char error[CREDENTIALS_ERROR_SIZE];
    struct certs certs;
    int status = certs_load(&certs, directory, role, error);
    if (status == 0) {
        assert_string_equal(credentials_crypto(certs.credentials)->self.name, name);
        credentials_unref(certs.credentials);
    }
    return status;
}

static bool loads_share(const char *directory)
{
    char error[CREDENTIALS_ERROR_SIZE];
    struct certs first, second;
    assert_int_equal(certs_load(&first, directory, KHO_ROLE_NONE, error), 0);
    assert_int_equal(certs_load(&second, directory, KHO_ROLE_NONE, error), 0);
    bool shared = first.credentials == second.credentials;
    credentials_unref(first.credentials);
    credentials_unref(second.credentials);
    return shared;
}

static void test_reuse(void **state)
{
    (void)state;
    char tax[] = "/tmp/kho-certs-XXXXXX", post[] = "/tmp/kho-certs-XXXXXX";
    assert_true(mkdtemp(tax) != NULL && mkdtemp(post) != NULL);
    issue(tax, "kho://test/service/tax");
    issue(post, "kho://test/service/post");

    assert_false(loads_share(tax));
    kho_certs_enable_reuse();
    assert_true(loads_share(tax));
    assert_int_equal(load(tax, KHO_ROLE_ADMIN, ""), KHO_ECERTNAME);
    assert_int_equal(load(post, KHO_ROLE_SERVICE, "post"), 0);

    /* The longer name changes the file's size, so the test does not depend on its time. */
    issue(post, "kho://test/service/post-and-telegraph");
    assert_int_equal(load(post, KHO_ROLE_NONE, "post-and-telegraph"), 0);

    now_s = TEST_CERT_UNTIL_S + 1;
    assert_int_equal(load(post, KHO_ROLE_NONE, ""), KHO_ECERTEXPIRED);
    now_s = TEST_CERT_FROM_S - 1;
    assert_int_equal(load(post, KHO_ROLE_NONE, ""), KHO_ECERTEXPIRED);

    now_s = TEST_CERT_NOW_S;
    test_certs_remove(post);
    assert_int_equal(load(post, KHO_ROLE_NONE, ""), KHO_ECERTFILES);
    test_certs_remove(tax);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_reuse)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
