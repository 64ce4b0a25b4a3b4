/* relay_channel_test.c: tests the shared memory and the messages between a worker and its host
 * relay. Both ends are in this process. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <errno.h>
#include <sys/mman.h>
#include <unistd.h>

#include "client/lib/api/options.h"
#include "client/lib/host_relay/message.h"

static struct client_options defaults;
static struct channel worker, relay;

static int setup(void **state)
{
    void *memory;
    (void)state;
    options_defaults(&defaults);
    int fd = shared_memory_create(sizeof(struct channel_memory), false, &memory);
    assert_true(fd >= 0);
    channel_init(&relay, memory, true, &defaults.heap);
    channel_init(&worker, shared_memory_map(fd, sizeof(struct channel_memory), false), false,
                 &defaults.heap);
    return close(fd);
}

static int teardown(void **state)
{
    (void)state;
    channel_fini(&worker);
    channel_fini(&relay);
    return 0;
}

/* Values of any size arrive whole, and leave no byte in the ring. */
static void values_pass_and_do_not_linger(void **state)
{
    static uint8_t value[3 * RING_SIZE];
    static const uint8_t zeros[RING_SIZE];
    (void)state;
    for (size_t i = 0; i < sizeof value; i++)
        value[i] = (uint8_t)(i % 251 + 1);

    for (size_t len = 0; len <= sizeof value; len = 3 * len + 1) {
        const struct kho_item item = {.key = "k", .key_len = 1, .value = value, .value_len = len};
        const struct worker_message put = {
            .kind = WORKER_REQUEST,
            .request = {.operation = KHO_OP_PUT, .collection = "c", .items = &item, .count = 1}};
        struct frame *frame;
        channel_send(&worker, worker_message_encode(&put, &defaults.heap));
        while (channel_receive(&relay, &frame) == 0) {
            assert_true(relay.must_wake);
            relay.must_wake = false;
            channel_send(&worker, NULL);
        }

        const struct kho_item *received = worker_message_decode(frame)->request.items;
        assert_int_equal(received->value_len, len);
        assert_memory_equal(received->value, value, len);
        assert_memory_equal(worker.out->bytes, zeros, RING_SIZE);
        free(frame);
    }
}

/* A response has nothing of what the relay's memory held before, which may be another worker's. */
static void responses_have_no_stale_bytes(void **state)
{
    enum { STALE = 0xA5 };
    struct kho_counter counter;
    struct kho_event event;
    struct kho_result record = {.key = "k", .key_len = 1, .detail = "why"};
    (void)state;
    memset(&counter, STALE, sizeof counter);
    memset(&event, STALE, sizeof event);
    memset(&record.version, STALE, sizeof record.version);
    strcpy(counter.name, "name");
    event.code[0] = event.node[0] = event.message[0] = '\0';
    counter.value = event.time_ms = record.version.counter = 1;
    event.level = event.error = record.version.writer = 1;

    const struct kho_completion completions[] = {
        {.operation = KHO_OP_COUNTERS, .count = 1, .counters = &counter, .memory = &counter},
        {.operation = KHO_OP_EVENT, .count = 1, .event = &event},
        {.operation = KHO_OP_GET, .count = 1, .records = &record}};
    for (size_t i = 0; i < KHO_COUNT_OF(completions); i++) {
        const struct relay_message message = {.completion = completions[i]};
        struct frame *frame = relay_message_encode(&message, &defaults.heap);
        assert_null(memchr(frame->bytes, STALE, frame->len));
        assert_null(relay_message_decode(frame)->completion.memory);
        free(frame);
    }
}

/* Positions that a worker has made up cause an error or a full ring. */
static void wrong_positions_are_harmless(void **state)
{
    struct frame *frame;
    (void)state;
    worker.out->written = RING_SIZE + 1;
    assert_int_equal(channel_receive(&relay, &frame), -EPROTO);

    worker.in->read = 1;
    channel_send(&relay, relay_message_encode(&(struct relay_message){0}, &defaults.heap));
    assert_int_equal(relay.written, 0);

    uint32_t slots[2];
    worker.memory->journal[JOURNAL_SLOTS - 1].next = UINT32_MAX - 1;
    journal_follow(&relay, JOURNAL_SLOTS - 1, 2, slots);
    assert_false(journal_write(&relay, slots[1], 0, &(struct kho_result){.key = ""}));
    journal_follow(&relay, UINT32_MAX, 2, slots);
    for (size_t i = 0; i < 2; i++)
        assert_false(journal_write(&relay, slots[i], 0, &(struct kho_result){.key = ""}));
}

/* A worker can neither write the board, which all workers share, nor resize any shared memory. */
static void board_is_read_only(void **state)
{
    void *board;
    (void)state;
    int fd = shared_memory_create(sizeof(struct board), true, &board);
    assert_null(shared_memory_map(fd, sizeof(struct board), false));
    assert_int_equal(write(fd, "x", 1), -1);
    assert_int_equal(ftruncate(fd, 0), -1);
    munmap(board, sizeof(struct board));
    close(fd);
}

/* A revocation returns a record's latest note, and forbids further proposals, even if another call
 * has the slot by then. */
static void revoked_write_is_not_proposed(void **state)
{
    uint32_t slots[2];
    (void)state;
    uint32_t slot = journal_reserve(&worker, 7, 2);
    journal_follow(&relay, slot, 2, slots);
    for (uint8_t attempt = 1; attempt <= 3; attempt++) {
        const struct kho_result doubt = {.key = "k", .key_len = 1, .token = {{attempt}}};
        assert_true(journal_write(&relay, slots[1], 7, &doubt));
    }
    assert_null(journal_revoke(&worker, &slot));
    assert_int_equal(journal_revoke(&worker, &slot)->token.bytes[0], 3);

    slot = journal_reserve(&worker, 8, 2);
    assert_int_equal(worker.slots_used, 2);
    for (size_t i = 0; i < 2; i++)
        assert_false(journal_write(&relay, slots[i], 7, &(struct kho_result){.key = ""}));
    for (size_t i = 0; i < 2; i++)
        assert_null(journal_revoke(&worker, &slot));
}

/* If the relay follows a chain in the middle of its revocation, no record gets another's slot. */
static void partly_revoked_write_is_not_proposed(void **state)
{
    uint32_t slots[3];
    (void)state;
    uint32_t first = journal_reserve(&worker, 7, 3), slot = first;
    assert_null(journal_revoke(&worker, &slot));

    journal_follow(&relay, first, 3, slots);
    for (size_t i = 0; i < 3; i++)
        assert_false(journal_write(&relay, slots[i], 7, &(struct kho_result){.key = ""}));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(values_pass_and_do_not_linger), TEST(responses_have_no_stale_bytes),
        TEST(wrong_positions_are_harmless),  TEST(board_is_read_only),
        TEST(revoked_write_is_not_proposed), TEST(partly_revoked_write_is_not_proposed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
