/* other_format_test.c: feed cursors, receipts and audit blocks of another format are refused. */
#include "tests/lib/unit.h"

#include <internal/proto/audit.h>

#include "client/lib/erasure/verify.h"
#include "client/lib/feed/cursor.h"

static void test_feed_cursor(void **state)
{
    (void)state;
    struct kho_feed_cursor bytes;
    struct cursor cursor;
    assert_int_equal(cursor_first(KHO_FEED_FROM_START, 0, 1, &bytes), 0);
    for (uint8_t kind = 0; kind < 8; kind++) {
        bytes.bytes[25] = kind;
        kho_store32(bytes.bytes + 44, (uint32_t)XXH3_64bits(bytes.bytes, 44));
        assert_int_equal(cursor_decode(&bytes, &cursor), kind == 3 || kind == 4 ? 0 : KHO_ECURSOR);
    }
}

/* Another format is not reported as damage. */
static void test_receipt(void **state)
{
    (void)state;
    uint8_t bytes[256] = "khorcpt";
    for (uint8_t format = 3; format <= 5; format++) {
        struct kho_receipt *receipt;
        const char *reason = NULL;
        bytes[8] = format;
        assert_int_equal(receipt_verify(NULL, NULL, bytes, sizeof bytes, &receipt, &reason),
                         KHO_ERECEIPT);
        assert_string_equal(
            reason, format == 4
                        ? "it is damaged, or is not a receipt"
                        : "it has another format version; use the version of kho that wrote it");
    }
}

static void test_audit_block(void **state)
{
    (void)state;
    uint8_t bytes[1024] = {0};
    struct audit_header header = {.length = sizeof bytes, .sequence = 1};
    audit_header_encode(&header, bytes);
    for (uint8_t format = 2; format <= 4; format++) {
        bytes[4] = format;
        assert_int_equal(audit_header_decode(bytes, sizeof bytes, &header),
                         format == AUDIT_FORMAT ? 0 : KHO_EVERSION);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_feed_cursor),
        cmocka_unit_test(test_receipt),
        cmocka_unit_test(test_audit_block),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
