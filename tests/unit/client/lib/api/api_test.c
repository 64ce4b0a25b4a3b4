/* api_test.c: tests the public API without a cluster: options, error messages, invalid calls,
 * deadlines, cancellation, close, fork and the blocking API. Every call must complete once and
 * leave nothing on the event loop or the heap. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <arpa/inet.h>
#include <cmocka.h>
#include <errno.h>
#include <limits.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>
#include <uv.h>

#include <internal/api/admin.h>
#include <kho/blocking.h>

/* A socket that is bound but does not listen, so that its address refuses connections. */
static int bound_socket;
static char nowhere[32];

static int setup_address(void **state)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t len = sizeof address;
    (void)state;
    bound_socket = socket(AF_INET, SOCK_STREAM, 0);
    assert_int_equal(bind(bound_socket, (struct sockaddr *)&address, len), 0);
    assert_int_equal(getsockname(bound_socket, (struct sockaddr *)&address, &len), 0);
    snprintf(nowhere, sizeof nowhere, "127.0.0.1:%u", ntohs(address.sin_port));
    return 0;
}

static int teardown_address(void **state)
{
    (void)state;
    close(bound_socket);
    return 0;
}

/* The number of live allocations, updated atomically from any thread. */
static long heap_count;

static void *heap_allocate(size_t size, void *arg)
{
    __atomic_add_fetch((long *)arg, 1, __ATOMIC_RELAXED);
    return malloc(size);
}

static void heap_release(void *memory, void *arg)
{
    if (memory != NULL)
        __atomic_sub_fetch((long *)arg, 1, __ATOMIC_RELAXED);
    free(memory);
}

static struct kho_options *options_of(const char *cluster, uint32_t deadline_ms)
{
    struct kho_options *options = kho_options_create();
    char deadline[16];
    snprintf(deadline, sizeof deadline, "%u", deadline_ms);
    kho_options_set(options, "cluster", cluster);
    kho_options_set(options, "deadline_ms", deadline);
    kho_options_set_heap(options, &(struct kho_heap){heap_allocate, heap_release, &heap_count});
    return options;
}

/* Every error code has a message, even an unknown one. */
static void error_messages(void **state)
{
    (void)state;
    for (int code = -2000; code <= 10; code++)
        assert_true(strlen(kho_strerror(code)) > 0);
    assert_string_equal(kho_strerror(KHO_ENOTFOUND), "no record has this key");
    assert_string_equal(kho_strerror(-ENOMEM), strerror(ENOMEM));
    assert_non_null(kho_stat_description("segment_bytes"));
    assert_null(kho_stat_description("no such number"));
    assert_null(kho_stat_description(NULL));
    assert_true(strchr(kho_version_string(), '.') != NULL);
}

/* Every code has a stable name. */
static void error_names(void **state)
{
    (void)state;
#define CHECK_NAME(name, code, error_class, sentence)                                              \
    assert_string_equal(kho_strerror_name(code), #name);
    KHO_ERRORS(CHECK_NAME)
#undef CHECK_NAME
    assert_string_equal(kho_strerror_name(0), "OK");
    assert_string_equal(kho_strerror_name(-ENOMEM), "ENOMEM");
    assert_string_equal(kho_strerror_name(-ECONNREFUSED), "ECONNREFUSED");
    const int unknown[] = {ENOMEM, -999, -1000, -1999, INT_MIN, INT_MAX};
    for (size_t i = 0; i < sizeof unknown / sizeof unknown[0]; i++) {
        assert_string_equal(kho_strerror_name(unknown[i]), "EUNRECOGNISED");
        assert_false(kho_error_is_retryable(unknown[i]));
    }
}

/* Every code has a class, including errno values and codes that the library does not know. */
static void error_classes(void **state)
{
    (void)state;
    assert_int_equal(kho_error_classify(0), KHO_CLASS_NONE);
    assert_int_equal(kho_error_classify(ENOMEM), KHO_CLASS_NONE);
    assert_int_equal(kho_error_classify(KHO_ENOTFOUND), KHO_CLASS_NOT_FOUND);
    assert_int_equal(kho_error_classify(KHO_EKEYSIZE), KHO_CLASS_INVALID);
    assert_int_equal(kho_error_classify(KHO_ECHANGED), KHO_CLASS_CONFLICT);
    assert_int_equal(kho_error_classify(KHO_EBUSY), KHO_CLASS_TRANSIENT);
    assert_int_equal(kho_error_classify(KHO_EUNAVAILABLE), KHO_CLASS_UNAVAILABLE);
    assert_int_equal(kho_error_classify(KHO_EINDOUBT), KHO_CLASS_IN_DOUBT);
    assert_int_equal(kho_error_classify(KHO_EUNDECIDABLE), KHO_CLASS_UNDECIDABLE);
    assert_int_equal(kho_error_classify(KHO_ECANCELED), KHO_CLASS_CANCELED);
    assert_int_equal(kho_error_classify(KHO_EDENIED), KHO_CLASS_DENIED);
    assert_int_equal(kho_error_classify(KHO_EFULL), KHO_CLASS_BLOCKED);
    assert_int_equal(kho_error_classify(KHO_EVERSION), KHO_CLASS_MISCONFIGURED);
    assert_int_equal(kho_error_classify(KHO_ERECEIPT), KHO_CLASS_DAMAGED);
    assert_int_equal(kho_error_classify(KHO_EMALFORMED), KHO_CLASS_OTHER);
    assert_int_equal(kho_error_classify(-EINVAL), KHO_CLASS_INVALID);
    assert_int_equal(kho_error_classify(-ENOMEM), KHO_CLASS_TRANSIENT);
    assert_int_equal(kho_error_classify(-ETIMEDOUT), KHO_CLASS_UNAVAILABLE);
    assert_int_equal(kho_error_classify(-ENOSPC), KHO_CLASS_BLOCKED);
    assert_int_equal(kho_error_classify(-EIO), KHO_CLASS_OTHER);
    assert_int_equal(kho_error_classify(INT_MIN), KHO_CLASS_OTHER);
}

/* An error is retryable if it can pass without anybody's help (client/doc/records.md). */
static void errors_retryable(void **state)
{
    const int transient[] = {KHO_EBUSY,           KHO_EUNAVAILABLE, KHO_EDEADLINE,
                             KHO_ECONNLIMIT,      KHO_ENODEBUSY,    KHO_EINDOUBT,
                             KHO_ECOLLECTIONGONE, -ECONNREFUSED,    -ENOMEM};
    const int lasting[] = {0,
                           KHO_ENOTFOUND,
                           KHO_ENOCOLLECTION,
                           KHO_EFULL,
                           KHO_ENOSPACE,
                           KHO_EREADONLY,
                           KHO_EDAMAGED,
                           KHO_EKEYSIZE,
                           KHO_EVALUESIZE,
                           KHO_ECOLLECTIONNAME,
                           KHO_ETOKEN,
                           KHO_ESTALE,
                           KHO_ECLOSED,
                           KHO_ECANCELED,
                           KHO_ECLUSTER,
                           -EINVAL};
    (void)state;
    for (size_t i = 0; i < sizeof transient / sizeof transient[0]; i++)
        assert_int_equal(kho_error_is_retryable(transient[i]), 1);
    for (size_t i = 0; i < sizeof lasting / sizeof lasting[0]; i++)
        assert_int_equal(kho_error_is_retryable(lasting[i]), 0);
}

/* Invalid options are refused before anything is created. */
static void options_refused(void **state)
{
    static const char *const wrong[] = {"",
                                        "localhost:port",
                                        "localhost:",
                                        ":7701",
                                        "localhost:0",
                                        "localhost:65536",
                                        "localhost:seven",
                                        "a:1,,b:2"};
    struct kho *client = NULL;
    struct kho_blocking *blocking = NULL;
    uv_loop_t loop;
    (void)state;
    assert_int_equal(uv_loop_init(&loop), 0);
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        struct kho_options *options = options_of(wrong[i], 100);
        assert_int_equal(kho_open(&loop, options, NULL, NULL, &client), -EINVAL);
        assert_int_equal(kho_blocking_open(options, &blocking), -EINVAL);
        assert_string_equal(kho_blocking_detail(), kho_options_error(options));
        kho_options_destroy(options);
    }
    struct kho_options *options = options_of(NULL, 100);
    assert_int_equal(kho_open(&loop, options, NULL, NULL, &client), -EINVAL);
    kho_options_destroy(options);
    assert_int_equal(kho_open(&loop, NULL, NULL, NULL, &client), -ENOMEM);
    assert_int_equal(kho_blocking_open(NULL, &blocking), -ENOMEM);
    assert_null(client);
    assert_null(blocking);
    /* A call needs no callback. */
    options = options_of(nowhere, 100);
    assert_int_equal(kho_open(&loop, options, NULL, NULL, &client), 0);
    kho_options_destroy(options);
    struct kho_repair_options repair = {0};
    assert_int_equal(kho_repair(client, &repair, NULL, NULL, NULL), 0);
    kho_close(client, NULL, NULL);
    while (uv_run(&loop, UV_RUN_DEFAULT) != 0)
        ;
    assert_int_equal(uv_loop_close(&loop), 0);
    assert_int_equal(heap_count, 0);
}

/* --- Asynchronous API ------------------------------------------------------------------------- */

static struct {
    int opened, opened_status, records, status, done, closed;
    enum kho_outcome outcome;
    bool inside; /* an API function is running, so no callback may run */
} seen;

static void on_opened(struct kho *client, int status, void *arg)
{
    (void)client;
    (void)arg;
    assert_false(seen.inside);
    seen.opened++;
    seen.opened_status = status;
}

static void on_records(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    (void)client;
    (void)arg;
    assert_false(seen.inside);
    assert_int_equal(count, 1);
    seen.records++;
    seen.status = results[0].status;
    seen.outcome = results[0].outcome;
}

static void on_done(struct kho *client, int status, void *arg)
{
    (void)client;
    (void)arg;
    assert_false(seen.inside);
    assert_true(status < 0);
    seen.done++;
}

static void on_closed(struct kho *client, int status, void *arg)
{
    (void)client;
    (void)status;
    (void)arg;
    seen.closed++;
}

static const struct kho_item item = {.key = "key", .key_len = 3, .value = "value", .value_len = 5};

static struct kho *open_nowhere(uv_loop_t *loop, uint32_t deadline_ms)
{
    struct kho_options *options = options_of(nowhere, deadline_ms);
    struct kho *client = NULL;
    memset(&seen, 0, sizeof seen);
    assert_int_equal(uv_loop_init(loop), 0);
    seen.inside = true;
    assert_int_equal(kho_open(loop, options, on_opened, NULL, &client), 0);
    kho_options_destroy(options);
    seen.inside = false;
    return client;
}

static void close_all(uv_loop_t *loop, struct kho *client)
{
    kho_close(client, on_closed, NULL);
    uv_run(loop, UV_RUN_DEFAULT);
    assert_int_equal(seen.closed, 1);
    assert_int_equal(uv_loop_close(loop), 0);
    assert_int_equal(heap_count, 0);
}

/* Calls to an unreachable cluster complete once, by their deadlines, and are not applied. */
static void deadlines_kept(void **state)
{
    struct kho_cluster_info info;
    uv_loop_t loop;
    struct kho *client = open_nowhere(&loop, 200);
    uint64_t began = uv_hrtime();
    (void)state;
    seen.inside = true;
    assert_int_equal(kho_cluster(client, &info), KHO_ENOMAP);
    assert_int_equal(kho_put(client, "c", &item, 1, 0, on_records, NULL, NULL), 0);
    assert_int_equal(kho_get(client, "c", &item, 1, 150, on_records, NULL, NULL), 0);
    assert_true(kho_inflight_bytes(client) > 0);
    seen.inside = false;
    while (seen.records < 2 || seen.opened < 1)
        uv_run(&loop, UV_RUN_ONCE);
    assert_in_range((uv_hrtime() - began) / 1000000, 100, 5000);
    assert_true(seen.status < 0);
    assert_int_equal(seen.outcome, KHO_NOT_APPLIED);
    assert_true(seen.opened_status < 0);
    assert_int_equal(kho_inflight_bytes(client), 0);
    close_all(&loop, client);
    assert_int_equal(seen.records, 2);
    assert_int_equal(seen.opened, 1);
}

/* An invalid call returns an error immediately, and its callback never runs. */
static void calls_refused(void **state)
{
    uv_loop_t loop;
    struct kho *client = open_nowhere(&loop, 100);
    static char long_key[1025];
    struct kho_item wrong = {.key = long_key, .key_len = sizeof long_key};
    (void)state;
    assert_int_equal(kho_put(client, "c", &wrong, 1, 0, on_records, NULL, NULL), KHO_EKEYSIZE);
    wrong.key_len = 0;
    assert_int_equal(kho_get(client, "c", &wrong, 1, 0, on_records, NULL, NULL), KHO_EKEYSIZE);
    wrong = item;
    wrong.value_len = (16u << 20) + 1;
    assert_int_equal(kho_put(client, "c", &wrong, 1, 0, on_records, NULL, NULL), KHO_EVALUESIZE);
    wrong = item;
    wrong.reserved[0] = 1;
    assert_int_equal(kho_put(client, "c", &wrong, 1, 0, on_records, NULL, NULL), -EINVAL);
    assert_int_equal(kho_put(client, "C", &item, 1, 0, on_records, NULL, NULL),
                     KHO_ECOLLECTIONNAME);
    assert_int_equal(kho_put(client, NULL, &item, 1, 0, on_records, NULL, NULL), -EINVAL);
    assert_int_equal(kho_put(client, "c", NULL, 1, 0, on_records, NULL, NULL), -EINVAL);
    assert_int_equal(kho_put(client, "c", &item, 0, 0, on_records, NULL, NULL), -EINVAL);
    assert_int_equal(kho_put(client, "c", &item, 65537, 0, on_records, NULL, NULL), -EINVAL);
    assert_int_equal(kho_list(client, "c", NULL, 0, 0, 0, NULL, NULL, NULL), -EINVAL);
    close_all(&loop, client);
    assert_int_equal(seen.records, 0);
}

/* A cancelled call ends with KHO_ECANCELED. Closing the client lets other calls finish and refuses
 * new ones. */
static void cancel_and_close(void **state)
{
    uv_loop_t loop;
    struct kho *client = open_nowhere(&loop, 200);
    kho_call_id call = 0;
    (void)state;
    assert_int_equal(kho_get(client, "c", &item, 1, 60000, on_records, NULL, &call), 0);
    assert_true(call != 0);
    seen.inside = true;
    kho_cancel(client, call);
    seen.inside = false;
    while (seen.records < 1)
        uv_run(&loop, UV_RUN_ONCE);
    assert_int_equal(seen.status, KHO_ECANCELED);
    kho_cancel(client, call);
    assert_int_equal(kho_status(client, 100, NULL, NULL), 0);
    struct kho_collection_info settings = {.name = "c", .separator = 256};
    assert_int_equal(kho_collection_create(client, &settings, 100, on_done, NULL), -EINVAL);
    settings.separator = -1;
    assert_int_equal(kho_collection_create(client, &settings, 100, on_done, NULL), 0);
    kho_close(client, on_closed, NULL);
    assert_int_equal(kho_put(client, "c", &item, 1, 0, on_records, NULL, NULL), KHO_ECLOSED);
    uv_run(&loop, UV_RUN_DEFAULT);
    assert_int_equal(seen.closed, 1);
    assert_int_equal(seen.done, 1);
    assert_int_equal(seen.records, 1);
    assert_int_equal(uv_loop_close(&loop), 0);
    assert_int_equal(heap_count, 0);
}

/* A forked child cannot use its parent's client. */
static void fork_refused(void **state)
{
    uv_loop_t loop;
    struct kho *client = open_nowhere(&loop, 100);
    int status = 0;
    (void)state;
    pid_t pid = fork();
    assert_true(pid >= 0);
    if (pid == 0) {
        int error = kho_put(client, "c", &item, 1, 0, on_records, NULL, NULL);
        kho_close(client, NULL, NULL);
        _exit(error == KHO_EFORKED ? 0 : 1);
    }
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_true(WIFEXITED(status) && WEXITSTATUS(status) == 0);
    close_all(&loop, client);
}

/* --- Cluster creation ------------------------------------------------------------------------- */

static int init_status;

static void on_init(int status, const char *message, const void *map, size_t map_len, void *arg)
{
    (void)map;
    (void)map_len;
    (void)arg;
    assert_true(message != NULL && strlen(message) > 0);
    init_status = status;
}

/* Creating a cluster from unreachable nodes fails with a message. */
static void init_fails(void **state)
{
    struct kho_cluster_plan plan = {.addresses = nowhere};
    uv_loop_t loop;
    (void)state;
    init_status = 0;
    assert_int_equal(uv_loop_init(&loop), 0);
    assert_int_equal(kho_cluster_init(&loop, &plan, 300, on_init, NULL), 0);
    uv_run(&loop, UV_RUN_DEFAULT);
    assert_true(init_status < 0);
    plan.addresses = NULL;
    assert_int_equal(kho_cluster_init(&loop, &plan, 300, on_init, NULL), -EINVAL);
    assert_int_equal(uv_loop_close(&loop), 0);
}

/* --- Blocking API ----------------------------------------------------------------------------- */

static void *open_blocking(void *arg)
{
    struct kho_options *options = options_of(nowhere, 200);
    struct kho_blocking *client = NULL;
    int error = kho_blocking_open(options, &client);
    (void)arg;
    kho_options_destroy(options);
    return error < 0 && client == NULL && strstr(kho_blocking_detail(), nowhere) != NULL
               ? NULL
               : &heap_count;
}

/* Without a cluster, a blocking open fails by its deadline and names the seed, also in several
 * threads at once. */
static void blocking_open_fails(void **state)
{
    enum { THREADS = 4 };
    pthread_t threads[THREADS];
    void *wrong = NULL;
    uint64_t began = uv_hrtime();
    (void)state;
    for (int i = 0; i < THREADS; i++)
        assert_int_equal(pthread_create(&threads[i], NULL, open_blocking, NULL), 0);
    for (int i = 0; i < THREADS; i++) {
        pthread_join(threads[i], &wrong);
        assert_null(wrong);
    }
    assert_in_range((uv_hrtime() - began) / 1000000, 0, 5000);
    assert_int_equal(heap_count, 0);
    kho_blocking_close(NULL);
}

/* --- Generated keys --------------------------------------------------------------------------- */

enum { APPENDED = 40 };
static _Thread_local struct {
    uint8_t bytes[4096];
    size_t len;
} drawn;

/* Replaces the C library's function, to record the kernel's random bytes. */
ssize_t getrandom(void *to, size_t len, unsigned flags)
{
    ssize_t got = syscall(SYS_getrandom, to, len, flags);
    if (got > 0 && (size_t)got <= sizeof drawn.bytes - drawn.len) {
        memcpy(drawn.bytes + drawn.len, to, (size_t)got);
        drawn.len += (size_t)got;
    }
    return got;
}

static void on_appended(struct kho *client, const struct kho_result *results, size_t count,
                        void *arg)
{
    for (size_t i = 0; i < count; i++) {
        assert_int_equal(results[i].key_len, 16);
        uint8_t *source = memmem(drawn.bytes, drawn.len, results[i].key, 16);
        assert_non_null(source);
        memset(source, 0, 16);
    }
    *(size_t *)arg = count;
    kho_close(client, NULL, NULL);
}

/* Each generated key consists of its own random bytes from the kernel, so no key reveals another.
 */
static void appended_keys_are_random(void **state)
{
    static const struct kho_item items[APPENDED];
    struct kho_options *options = options_of(nowhere, 50);
    struct kho *client;
    uv_loop_t loop;
    size_t checked = 0;
    (void)state;
    drawn.len = 0;
    assert_int_equal(uv_loop_init(&loop), 0);
    assert_int_equal(kho_open(&loop, options, NULL, NULL, &client), 0);
    kho_options_destroy(options);
    assert_int_equal(kho_append(client, "events", items, APPENDED, 0, on_appended, &checked, NULL),
                     0);
    uv_run(&loop, UV_RUN_DEFAULT);
    assert_int_equal(checked, APPENDED);
    assert_int_equal(uv_loop_close(&loop), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(appended_keys_are_random),
        cmocka_unit_test(error_messages),
        cmocka_unit_test(error_names),
        cmocka_unit_test(error_classes),
        cmocka_unit_test(errors_retryable),
        cmocka_unit_test(options_refused),
        cmocka_unit_test(deadlines_kept),
        cmocka_unit_test(calls_refused),
        cmocka_unit_test(cancel_and_close),
        cmocka_unit_test(fork_refused),
        cmocka_unit_test(init_fails),
        cmocka_unit_test(blocking_open_fails),
    };
    return cmocka_run_group_tests(tests, setup_address, teardown_address);
}
