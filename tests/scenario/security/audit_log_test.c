/* audit_log_test.c: the audit log keeps one chain through crashes, damage and failing disks, and
 * keeps each block for as long as an auditor may need it (R13). */
#include "node/audit/audit_retention.h"
#include "tests/lib/node/audit_rig.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { PAGE = 4096, FILE_BLOCKS = 8 /* with the rig's limit, and one page per block */ };

static struct audit_rig *begin(const char *auditors)
{
    struct audit_rig *rig = audit_rig_create(auditors);
    assert_true(audit_rig_start(rig));
    return rig;
}

static struct audit_header header_of(struct audit_rig *rig, uint64_t sequence)
{
    struct crypto_bytes block;
    struct audit_header header = {0};
    assert_int_equal(audit_rig_read(rig, sequence, &block), 1);
    assert_int_equal(audit_header_decode(block.data, block.len, &header), 0);
    return header;
}

/* Checks the chain from `first` to its end, and returns how many of its blocks contain `text`. */
static uint32_t chain_count(struct audit_rig *rig, uint64_t first, const char *text)
{
    uint8_t hash[CRYPTO_DIGEST_SIZE];
    uint32_t count = 0;
    for (uint64_t sequence = first, next = audit_rig_publish(rig); sequence < next; sequence++) {
        struct audit_header header = header_of(rig, sequence);
        if (sequence > first)
            assert_memory_equal(header.previous, hash, sizeof hash);
        assert_int_equal(audit_block_verify(&rig->node.crypto, rig->log->block, &header, hash), 0);
        count += memmem(rig->log->block, header.length, text, strlen(text)) != NULL;
    }
    return count;
}

static uint64_t oldest(const struct audit_rig *rig)
{
    return audit_log_oldest(rig->log, 0);
}

static void acknowledge(struct audit_rig *rig, const char *name, uint64_t sequence)
{
    audit_rig_publish(rig);
    audit_log_acknowledge(rig->log, name, sequence);
    audit_rig_step(rig);
}

static const char *last_message(const struct audit_rig *rig)
{
    assert_true(rig->env.event_count > 0);
    return rig->env.events[rig->env.event_count - 1].text;
}

/* Adds enough events to fill `blocks` blocks of one write. */
static void add_blocks(struct audit_rig *rig, uint32_t blocks)
{
    char text[AUDIT_EVENT_MAX] = {0};
    memset(text, 'x', sizeof text - 1);
    for (uint64_t end = rig->log->buffer.next + blocks; rig->log->buffer.next < end;)
        audit_rig_add(rig, text);
}

/* --- Crashes ---------------------------------------------------------------------------------- */

static uint64_t ops_left;

static int stop_after_some_ops(struct audit_rig *rig, const struct op *op)
{
    if (ops_left > 0) {
        ops_left--;
        return 0;
    }
    if (op->kind == OP_WRITE && op->name.kind == FILE_AUDIT) { /* leaves a part of its frame */
        struct op half = *op;
        half.len = 512;
        memory_disk_execute(&rig->disk, &half);
    }
    return 1;
}

static struct {
    struct cipher_key key;
    uint8_t nonce[CIPHER_NONCE_SIZE];
} used_nonces[256];
static size_t used_nonce_count;

static void expect_new_nonce(void *argument, const struct cipher_text *text)
{
    (void)argument;
    assert_true(used_nonce_count < KHO_COUNT_OF(used_nonces));
    used_nonces[used_nonce_count].key = *text->key;
    memcpy(used_nonces[used_nonce_count].nonce, text->nonce, CIPHER_NONCE_SIZE);
    for (size_t i = 0; i < used_nonce_count; i++)
        assert_memory_not_equal(&used_nonces[i], &used_nonces[used_nonce_count],
                                sizeof *used_nonces);
    used_nonce_count++;
}

/* Returns false if the story has ended before the crash. */
static bool crash_after(uint64_t ops, bool power_cut)
{
    struct audit_rig *rig = audit_rig_create("a");
    char text[700] = {0};
    memset(text, 'x', sizeof text - 1);
    used_nonce_count = 0;
    rig->cipher.observe = expect_new_nonce;
    rig->filter = stop_after_some_ops;
    ops_left = ops;
    assert_true(audit_rig_start(rig));
    bool served = audit_log_ready(rig->log, 1, rig->now);
    audit_rig_write(rig, text, FILE_BLOCKS + 2);
    acknowledge(rig, "a", FILE_BLOCKS);
    audit_rig_write(rig, text, 2);
    uint64_t durable = rig->log->state.next;
    served |= durable > 1;
    bool crashed = ops_left == 0;
    (power_cut ? audit_rig_power_cut : audit_rig_kill)(rig);
    rig->filter = NULL;
    assert_true(audit_rig_start(rig));
    assert_true(oldest(rig) == 1 || oldest(rig) == FILE_BLOCKS + 1);
    assert_int_equal(chain_count(rig, oldest(rig), text),
                     durable - kho_min(durable, kho_max(oldest(rig), 2)));
    assert_int_equal(audit_log_next(rig->log), durable + 1);
    if (served)
        assert_int_equal(header_of(rig, durable).flags, AUDIT_BLOCK_GAP);
    assert_false(memory_disk_contains(&rig->disk, 0, "xxxxxxxx", 8));
    audit_rig_destroy(rig);
    return crashed;
}

/* After a crash at any op, the chain continues after its last durable block, declares the gap, and
 * uses no nonce again. */
static void the_chain_survives_a_crash_at_every_op(void **state)
{
    uint64_t ops = 0;
    (void)state;
    while (crash_after(ops, true) && crash_after(ops, false))
        ops++;
    assert_true(ops > 40);
}

/* A restart reads only what the state file does not cover, and nothing after a clean stop. */
static void a_restart_does_not_read_the_log(void **state)
{
    struct audit_rig *rig = begin("a");
    (void)state;
    uint64_t last = audit_rig_write(rig, "entry", 10 * FILE_BLOCKS + 1);
    audit_rig_power_cut(rig);
    assert_true(audit_rig_start(rig));
    assert_in_range(rig->bytes_read, 2 * PAGE, 3 * PAGE);
    audit_rig_stop(rig);
    rig->bytes_read = 0;
    assert_true(audit_rig_start(rig));
    assert_int_equal(rig->bytes_read, PAGE);
    assert_int_equal(chain_count(rig, 1, "entry"), last - 1);
    assert_int_equal(header_of(rig, last + 2).flags, AUDIT_BLOCK_STOP);
    assert_int_equal(header_of(rig, last + 3).flags, 0);
    audit_rig_destroy(rig);
}

/* Damage to the last block looks like a torn write. Its sequence is still not used again if an
 * auditor may have seen it. */
static void a_served_sequence_is_never_used_again(void **state)
{
    struct audit_rig *rig = begin("a");
    struct crypto_bytes block;
    (void)state;
    uint64_t last = audit_rig_write(rig, "entry", 1);
    assert_int_equal(audit_rig_publish(rig), last + 1);
    memory_disk_flip(audit_rig_last_file(rig), PAGE + 200, 1);
    audit_rig_power_cut(rig);
    assert_true(audit_rig_start(rig));
    assert_int_equal(audit_rig_publish(rig), last + 2);
    assert_int_equal(audit_rig_read(rig, last, &block), KHO_EDAMAGED);
    audit_rig_destroy(rig);
}

/* In the last write, the blocks after a torn one are dropped. In an earlier write, only the damaged
 * block is lost. */
static void a_torn_write_is_told_from_damage(void **state)
{
    (void)state;
    for (uint32_t later = 0; later <= 1; later++) {
        struct audit_rig *rig = audit_rig_create("a");
        struct crypto_bytes block;
        rig->options.audit_bytes_max = 64 << 20;
        assert_true(audit_rig_start(rig));
        add_blocks(rig, 2);
        audit_rig_sleep(rig, AUDIT_WINDOW_MS);
        audit_rig_write(rig, "later", later);
        memory_disk_fill(audit_rig_last_file(rig), (uint64_t)2 * PAGE, 512, 0);
        audit_rig_power_cut(rig);
        assert_true(audit_rig_start(rig));
        assert_int_equal(audit_rig_publish(rig), later ? 6 : 3);
        assert_int_equal(audit_rig_read(rig, 2, &block), later ? KHO_EDAMAGED : 1);
        assert_int_equal(chain_count(rig, later ? 3 : 1, "later"), later);
        audit_rig_destroy(rig);
    }
}

/* The log does not start a second chain if its state file is damaged, lost or from elsewhere. */
static void the_state_file_is_required(void **state)
{
    struct audit_rig *rig = begin("a");
    (void)state;
    audit_rig_stop(rig);
    struct inode *file = memory_disk_file(&rig->disk, FILE_AUDIT_STATE, 0);
    memory_disk_flip(file, AUDIT_STATE_HEADER, 1);
    assert_false(audit_rig_start(rig));
    memory_disk_flip(file, AUDIT_STATE_HEADER, 1);
    rig->options.shard = 1;
    assert_false(audit_rig_start(rig));
    rig->options.shard = 0;
    memory_disk_remove(&rig->disk, file);
    assert_false(audit_rig_start(rig));
    assert_non_null(strstr(last_message(rig), "'audit-state' is missing"));
    audit_rig_destroy(rig);
}

/* --- Failing disks ---------------------------------------------------------------------------- */

static int bad_sector(struct audit_rig *rig, const struct op *op)
{
    const uint64_t at = 2 * PAGE + 100;
    (void)rig;
    return op->kind == OP_READ && op->name.kind == FILE_AUDIT && op->offset <= at &&
                   at < op->offset + op->len
               ? -EIO
               : 0;
}

/* An unreadable sector costs only its own block, in recovery and for an auditor. */
static void a_bad_sector_costs_one_block(void **state)
{
    struct audit_rig *rig = begin("a");
    struct crypto_bytes block;
    (void)state;
    uint64_t last = audit_rig_write(rig, "entry", 4);
    audit_rig_power_cut(rig);
    rig->filter = bad_sector;
    assert_true(audit_rig_start(rig));
    audit_rig_publish(rig);
    for (uint64_t sequence = 1; sequence <= last; sequence++)
        assert_int_equal(audit_rig_read(rig, sequence, &block), sequence == 3 ? KHO_EDAMAGED : 1);
    rig->filter = NULL;
    assert_int_equal(chain_count(rig, 1, "entry"), 4);
    audit_rig_destroy(rig);
}

/* Whichever ops fail, the log loses nothing, repeats no nonce, and works again with the disk. */
static void failed_ops_are_repeated(void **state)
{
    static const uint8_t kinds[] = {OP_OPEN, OP_WRITE, OP_SYNC, OP_RENAME, OP_SYNC_DIR};
    (void)state;
    for (uint32_t i = 0; i < 4 * KHO_COUNT_OF(kinds); i++) {
        struct audit_rig *rig = begin("a");
        used_nonce_count = 0;
        rig->cipher.observe = expect_new_nonce;
        audit_rig_write(rig, "entry", FILE_BLOCKS - 2);
        rig->disk.fail_kind = kinds[i / 4];
        rig->disk.fail_after = i & 1;
        rig->disk.fail_count = (i & 2) != 0 ? UINT32_MAX : 1;
        rig->disk.fail_error = -EIO;
        audit_rig_write(rig, "entry", 2 * FILE_BLOCKS);
        assert_int_equal(audit_log_failing(rig->log), (i & 2) != 0);
        rig->disk.fail_count = 0;
        audit_rig_sleep(rig, 1000);
        assert_true(audit_log_ready(rig->log, 1, rig->now));
        audit_rig_power_cut(rig);
        assert_true(audit_rig_start(rig));
        uint32_t events = 0;
        for (uint64_t sequence = 2, next = audit_rig_publish(rig); sequence + 1 < next; sequence++)
            events +=
                (header_of(rig, sequence).length - AUDIT_BLOCK_MIN) / (AUDIT_ENTRY_HEADER + 5);
        assert_int_equal(events, 3 * FILE_BLOCKS - 2);
        assert_int_equal(chain_count(rig, 1, "after a crash"), 1);
        audit_rig_destroy(rig);
    }
}

static int no_space(struct audit_rig *rig, const struct op *op)
{
    (void)rig;
    return op->kind == OP_WRITE ? -ENOSPC : 0;
}

/* A shard that starts on a full disk can still be collected, which frees space. It can also stop,
 * and then declares a gap. */
static void a_full_disk_can_be_collected(void **state)
{
    struct audit_rig *rig = begin("a");
    (void)state;
    uint64_t last = audit_rig_write(rig, "entry", 2 * FILE_BLOCKS);
    audit_rig_stop(rig);
    rig->filter = no_space;
    assert_true(audit_rig_start(rig));
    assert_true(audit_log_failing(rig->log));
    assert_true(audit_log_publish(rig->log, rig->log->buffer.next));
    assert_int_equal(chain_count(rig, 1, "entry"), last - 1);
    acknowledge(rig, "a", last + 1);
    assert_null(memory_disk_file(&rig->disk, FILE_AUDIT, 1));
    rig->filter = NULL;
    audit_rig_sleep(rig, 1000);
    rig->filter = no_space;
    audit_rig_write(rig, "lost", 1);
    audit_rig_stop(rig);
    rig->filter = NULL;
    assert_true(audit_rig_start(rig));
    assert_int_equal(header_of(rig, audit_rig_publish(rig) - 1).flags, AUDIT_BLOCK_GAP);
    audit_rig_destroy(rig);
}

/* --- Retention -------------------------------------------------------------------------------- */

/* A file is freed once every listed auditor has all of it. Other acknowledgements do not count. */
static void blocks_are_kept_for_every_auditor(void **state)
{
    struct audit_rig *rig = begin("ab");
    (void)state;
    uint64_t last = audit_rig_write(rig, "entry", 3 * FILE_BLOCKS);
    acknowledge(rig, "a", last);
    acknowledge(rig, "c", last);
    acknowledge(rig, "b", last + 1);
    acknowledge(rig, "b", FILE_BLOCKS - 1);
    assert_int_equal(oldest(rig), 1);
    assert_int_equal(audit_rig_stat(rig, STAT_audit_backlog_bytes),
                     (last - FILE_BLOCKS + 1) * PAGE);
    audit_rig_stop(rig);
    assert_true(audit_rig_start(rig));
    acknowledge(rig, "b", 2 * FILE_BLOCKS);
    assert_int_equal(oldest(rig), 2 * FILE_BLOCKS + 1);
    assert_null(memory_disk_file(&rig->disk, FILE_AUDIT, 2));
    audit_rig_destroy(rig);
}

static int hold_writes(struct audit_rig *rig, const struct op *op)
{
    (void)rig;
    return op->kind == OP_WRITE;
}

/* `kho node rm` removes a node once its backlog is 0. An entry therefore counts from the moment at
 * which it is logged until every auditor has it. */
static void the_backlog_includes_the_entries_in_memory(void **state)
{
    struct audit_rig *rig = begin("a");
    (void)state;
    acknowledge(rig, "a", audit_rig_write(rig, "entry", 1));
    assert_int_equal(audit_rig_stat(rig, STAT_audit_backlog_bytes), 0);

    audit_rig_add(rig, "buffered");
    assert_true(audit_rig_stat(rig, STAT_audit_backlog_bytes) > 0);
    audit_rig_sleep(rig, AUDIT_WINDOW_MS);
    assert_true(audit_rig_stat(rig, STAT_audit_backlog_bytes) > 0);
    acknowledge(rig, "a", audit_rig_publish(rig) - 1);
    assert_int_equal(audit_rig_stat(rig, STAT_audit_backlog_bytes), 0);

    rig->filter = hold_writes;
    audit_rig_write(rig, "being written", 1);
    assert_int_equal(rig->log->buffer.batch.len, 0);
    assert_true(audit_rig_stat(rig, STAT_audit_backlog_bytes) > 0);
    audit_rig_destroy(rig);
}

/* Without an auditor, the log stays within its limit, and says what it has dropped. */
static void without_an_auditor_the_oldest_blocks_are_dropped(void **state)
{
    struct audit_rig *rig = begin("");
    (void)state;
    audit_rig_write(rig, "entry", 300);
    assert_int_equal(audit_log_space(rig->log, audit_log_limit(rig->log)), UINT64_MAX);
    assert_in_range(audit_rig_stat(rig, STAT_audit_bytes), 700 << 10, 768 << 10);
    assert_int_equal(audit_rig_stat(rig, STAT_audit_dropped_blocks), oldest(rig) - 1);
    assert_int_equal(chain_count(rig, oldest(rig), "blocks 1 to 8 were dropped"), 1);
    audit_rig_destroy(rig);
}

/* An admin who removes the only auditor cannot have any block dropped for 30 days. */
static void a_removed_auditor_holds_its_blocks(void **state)
{
    struct audit_rig *rig = begin("a");
    (void)state;
    audit_rig_set_auditors(rig, "");
    acknowledge(rig, "a", audit_rig_write(rig, "entry", 260));
    audit_rig_power_cut(rig);
    assert_true(audit_rig_start(rig));
    audit_rig_sleep(rig, AUDIT_REMOVAL_MS - 60000);
    assert_int_equal(oldest(rig), 1);
    assert_int_equal(audit_log_space(rig->log, audit_log_limit(rig->log)), 0);
    audit_rig_sleep(rig, 60000);
    assert_true(oldest(rig) > 1);
    assert_int_equal(audit_log_space(rig->log, audit_log_limit(rig->log)), UINT64_MAX);
    audit_rig_destroy(rig);
}

/* A replaced auditor holds only the blocks up to its removal, however many come after it. It can
 * collect them once it is listed again. */
static void a_replaced_auditor_does_not_fill_the_log(void **state)
{
    struct audit_rig *rig = begin("a");
    struct crypto_bytes block;
    (void)state;
    audit_rig_set_auditors(rig, "b");
    uint64_t last = audit_rig_write(rig, "entry", 3 * FILE_BLOCKS);
    acknowledge(rig, "b", last);
    assert_int_equal(audit_rig_stat(rig, STAT_audit_backlog_bytes), 0);
    assert_true(audit_rig_stat(rig, STAT_audit_percent) > 0);
    assert_int_equal(audit_log_oldest(rig->log, FILE_BLOCKS), 1);
    assert_int_equal(audit_rig_read(rig, FILE_BLOCKS + 1, &block), 0);
    assert_int_equal(audit_log_oldest(rig->log, FILE_BLOCKS + 1), 3 * FILE_BLOCKS + 1);
    audit_rig_set_auditors(rig, "ab");
    acknowledge(rig, "a", FILE_BLOCKS);
    assert_int_equal(oldest(rig), 3 * FILE_BLOCKS + 1);
    audit_rig_destroy(rig);
}

/* Adding and removing many auditors does not push a removed one out of the table. */
static void many_removals_free_nothing(void **state)
{
    struct audit_rig *rig = begin("a");
    (void)state;
    for (const char *name = "0123456789bcdefghijklmnopqrstuvwxyz"; *name != '\0'; name++) {
        audit_rig_set_auditors(rig, (char[]){*name, 0});
        acknowledge(rig, (char[]){*name, 0}, rig->log->state.next - 1);
    }
    assert_int_equal(rig->log->state.auditor_count, AUDIT_AUDITORS_MAX);
    audit_rig_stop(rig);
    assert_true(audit_rig_start(rig));
    assert_int_equal(oldest(rig), 1);
    audit_rig_destroy(rig);
}

/* --- Encryption ------------------------------------------------------------------------------- */

/* A rotation replaces only the state file. A start with the wrong key, or none, writes nothing. */
static void the_master_key_rotates(void **state)
{
    struct audit_rig *rig = begin("a");
    struct keyring old = rig->options.keyring, new = {0};
    (void)state;
    audit_rig_write(rig, "entry", 2);
    fake_keyring_add(&new, 2);
    rig->options.keyring = new;
    assert_int_equal(audit_rig_stat(rig, STAT_old_key_files), 1);
    audit_rig_step(rig);
    assert_int_equal(audit_rig_stat(rig, STAT_old_key_files), 0);
    audit_rig_power_cut(rig);
    for (; old.count != UINT32_MAX; old.count--) {
        uint64_t ops = rig->disk.executed;
        rig->options.keyring = old;
        assert_false(audit_rig_start(rig));
        assert_non_null(strstr(last_message(rig), "master key that was not supplied"));
        assert_int_equal(rig->disk.executed - ops, 3); /* open, read and close */
    }
    rig->options.keyring = new;
    assert_true(audit_rig_start(rig));
    assert_int_equal(chain_count(rig, 1, "entry"), 2);
    audit_rig_destroy(rig);
}

static struct op *held_op;

static int hold_directory_sync(struct audit_rig *rig, const struct op *op)
{
    if (op->kind == OP_SYNC_DIR)
        held_op = &rig->log->state_file.op;
    return op->kind == OP_SYNC_DIR;
}

/* Ends the directory sync that hold_directory_sync() has kept back. */
static void release_directory_sync(struct audit_rig *rig, int error)
{
    struct op *op = held_op;
    assert_non_null(op);
    held_op = NULL;
    op->result = error;
    if (error == 0)
        memory_disk_execute(&rig->disk, op);
    audit_log_completed(rig->log, op, rig->now);
    audit_rig_step(rig);
}

static void use_key(struct audit_rig *rig, uint64_t number)
{
    rig->options.keyring = (struct keyring){0};
    fake_keyring_add(&rig->options.keyring, number);
}

/* The first state file needs its master key as soon as its write has begun. */
static void a_rotation_waits_for_the_first_state_file(void **state)
{
    struct audit_rig *rig = audit_rig_create("a");
    (void)state;
    rig->filter = hold_directory_sync;
    assert_true(audit_rig_start(rig));
    assert_int_equal(audit_rig_stat(rig, STAT_old_key_files), 0);
    use_key(rig, 2);
    assert_int_equal(audit_rig_stat(rig, STAT_old_key_files), 1);
    release_directory_sync(rig, 0);
    assert_int_equal(audit_rig_stat(rig, STAT_old_key_files), 1);
    rig->filter = NULL;
    release_directory_sync(rig, 0);
    assert_int_equal(audit_rig_stat(rig, STAT_old_key_files), 0);
    audit_rig_power_cut(rig);
    assert_true(audit_rig_start(rig));
    audit_rig_destroy(rig);
}

/* If the admin returns to the previous key, the file may already have the other one. That is also
 * true after the write has failed. */
static void a_reverted_rotation_waits_for_the_state_file(void **state)
{
    struct audit_rig *rig = begin("a");
    (void)state;
    rig->filter = hold_directory_sync;
    use_key(rig, 2);
    audit_rig_step(rig);
    use_key(rig, 1);
    assert_int_equal(audit_rig_stat(rig, STAT_old_key_files), 1);
    release_directory_sync(rig, -EIO);
    assert_int_equal(audit_rig_stat(rig, STAT_old_key_files), 1);
    rig->filter = NULL;
    release_directory_sync(rig, 0);
    assert_int_equal(audit_rig_stat(rig, STAT_old_key_files), 0);
    audit_rig_power_cut(rig);
    assert_true(audit_rig_start(rig));
    audit_rig_destroy(rig);
}

/* A shard that has lost its map does not write the state file, which still needs the old key. */
static void a_rotation_waits_for_a_log_without_a_map(void **state)
{
    struct audit_rig *rig = begin("a");
    (void)state;
    audit_rig_stop(rig);
    use_key(rig, 2);
    fake_keyring_add(&rig->options.keyring, 1);
    assert_true(audit_rig_recover(rig));
    assert_int_equal(audit_rig_stat(rig, STAT_old_key_files), 1);
    audit_rig_set_auditors(rig, "a");
    assert_int_equal(audit_rig_stat(rig, STAT_old_key_files), 0);
    audit_rig_destroy(rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_chain_survives_a_crash_at_every_op),
        cmocka_unit_test(a_restart_does_not_read_the_log),
        cmocka_unit_test(a_served_sequence_is_never_used_again),
        cmocka_unit_test(a_torn_write_is_told_from_damage),
        cmocka_unit_test(the_state_file_is_required),
        cmocka_unit_test(a_bad_sector_costs_one_block),
        cmocka_unit_test(failed_ops_are_repeated),
        cmocka_unit_test(a_full_disk_can_be_collected),
        cmocka_unit_test(blocks_are_kept_for_every_auditor),
        cmocka_unit_test(the_backlog_includes_the_entries_in_memory),
        cmocka_unit_test(without_an_auditor_the_oldest_blocks_are_dropped),
        cmocka_unit_test(a_removed_auditor_holds_its_blocks),
        cmocka_unit_test(a_replaced_auditor_does_not_fill_the_log),
        cmocka_unit_test(many_removals_free_nothing),
        cmocka_unit_test(the_master_key_rotates),
        cmocka_unit_test(a_rotation_waits_for_the_first_state_file),
        cmocka_unit_test(a_reverted_rotation_waits_for_the_state_file),
        cmocka_unit_test(a_rotation_waits_for_a_log_without_a_map),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
