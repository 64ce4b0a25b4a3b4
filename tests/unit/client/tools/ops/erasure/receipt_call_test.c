/* receipt_call_test.c: tests how an erasure is split into parts, on a stand-in for the library. */
#include "client/tools/ops/erasure/receipt_call.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "tests/lib/unit.h"

/* --- The stand-in ----------------------------------------------------------------------------- */

/* One expected call and its result. The only byte of its receipt is `name`; 0 means no receipt. */
struct step {
    unsigned part, parts;
    int status;
    char name;
};

static const struct step *next_step;
static kho_receipt_cb pending_cb;
static void *pending_arg;
static unsigned receipts_allocated;

int kho_erase(struct kho *client, const struct kho_erasure *erasure, uint32_t deadline_ms,
              kho_receipt_cb cb, void *arg, kho_call_id *ret_call)
{
    (void)client, (void)deadline_ms;
    if (ret_call != NULL)
        *ret_call = 0;
    assert_int_equal(erasure->part, next_step->part);
    assert_int_equal(erasure->parts, next_step->parts);
    pending_cb = cb;
    pending_arg = arg;
    return 0;
}

int kho_receipt_advance(struct kho *client, const void *bytes, size_t len, unsigned flags,
                        uint32_t deadline_ms, kho_receipt_cb cb, void *arg, kho_call_id *ret_call)
{
    (void)client, (void)bytes, (void)len, (void)flags, (void)deadline_ms, (void)cb, (void)arg;
    if (ret_call != NULL)
        *ret_call = 0;
    return -ENOSYS;
}

int kho_receipt_read(const void *bytes, size_t len, const char *ca_file,
                     struct kho_receipt **ret_receipt, char ret_error[KHO_RECEIPT_ERROR_SIZE])
{
    (void)ca_file;
    ret_error[0] = '\0';
    *ret_receipt = malloc(sizeof **ret_receipt);
    assert_non_null(*ret_receipt);
    **ret_receipt = (struct kho_receipt){.bytes = bytes, .len = len};
    receipts_allocated++;
    return 0;
}

void kho_receipt_free(struct kho_receipt *receipt)
{
    receipts_allocated -= receipt != NULL;
    free(receipt);
}

int connection_await(struct connection *connection, int started, struct waited_status *waited)
{
    if (started != 0)
        return started;
    const struct step *step = next_step++;
    const struct kho_receipt_node node = {0};
    const struct kho_receipt receipt = {
        .bytes = &step->name, .len = 1, .signer = "", .nodes = &node, .node_count = 1};
    pending_cb(connection->client, step->status, step->name != 0 ? &receipt : NULL, pending_arg);
    assert_true(waited->done);
    waited->done = false;
    return waited->status;
}

/* --- Tests ------------------------------------------------------------------------------------ */

static int part_cb(int status, const struct kho_receipt *receipt, void *arg)
{
    char *stored = arg;
    if (receipt != NULL)
        stored[strlen(stored)] = *(const char *)receipt->bytes;
    return status;
}

/* Erases with these steps, and checks the status and the names of the receipts to store. */
static void expect(const struct step *steps, size_t count, int status, const char *names)
{
    struct connection connection = {0};
    char stored[8] = "";
    next_step = steps;
    assert_int_equal(
        receipt_call_erase_parts(&connection, (struct kho_erasure){0}, part_cb, stored), status);
    assert_ptr_equal(next_step, steps + count);
    assert_string_equal(stored, names);
    assert_int_equal(receipts_allocated, 0);
}

/* A later listing of a call can exceed the limit after the call has deleted keys. */
static void a_call_that_is_split_keeps_its_receipt(void **state)
{
    static const struct step steps[] = {
        {0, 1, -E2BIG, 'a'}, {0, 2, -E2BIG, 0}, {0, 4, 0, 'b'}, {2, 4, 0, 'c'}, {1, 2, 0, 'd'}};
    (void)state;
    expect(steps, sizeof steps / sizeof *steps, 0, "abcd");
}

static void another_error_keeps_its_receipt_and_stops(void **state)
{
    static const struct step steps[] = {{0, 1, -E2BIG, 0}, {0, 2, KHO_EUNAVAILABLE, 'a'}};
    (void)state;
    expect(steps, sizeof steps / sizeof *steps, KHO_EUNAVAILABLE, "a");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_call_that_is_split_keeps_its_receipt),
        cmocka_unit_test(another_error_keeps_its_receipt_and_stops),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
