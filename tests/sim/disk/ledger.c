/* ledger.c: follows a shard's commits and computes the window that a crash leaves (ledger.h).
 *
 * Commit headers are read at the offsets that node/store/format/segment.h documents. */
#include "tests/sim/disk/ledger.h"

#include "tests/sim/disk/disk.h"

#include <errno.h>

enum { C_SEQUENCE = 8, C_BLOCKS = 52, C_SEGMENT = 56, LEDGER_SECTOR = 512 };

void ledger_clear(struct ledger *ledger)
{
    free(ledger->commits);
    *ledger = (struct ledger){0};
}

static uint32_t count_zero_sectors(const uint8_t *bytes, size_t len)
{
    static const uint8_t zeros[LEDGER_SECTOR];
    uint32_t count = 0;
    for (size_t at = 0; at + LEDGER_SECTOR <= len; at += LEDGER_SECTOR)
        count += memcmp(bytes + at, zeros, LEDGER_SECTOR) == 0;
    return count;
}

/* Moves the acknowledged commits that are at least `age_ns` old out of the window. From then on,
 * the shard must notice if it loses them. */
static void expire_from_window(struct ledger *ledger, uint64_t age_ns)
{
    size_t old = 0;
    while (old < ledger->count && ledger->commits[old].sequence <= ledger->acknowledged_sequence &&
           ledger->clock_ns - ledger->commits[old].clock_ns >= age_ns)
        ledger->protected_sequence = ledger->commits[old++].sequence;
    ledger->count -= old;
    if (old > 0)
        memmove(ledger->commits, ledger->commits + old, ledger->count * sizeof *ledger->commits);
}

void ledger_advance(struct ledger *ledger, uint64_t now_ns, uint64_t suspended_until_ns)
{
    uint64_t from = kho_max(ledger->advanced_ns, suspended_until_ns);
    if (ledger->serving && ledger->manifest_ops == 0 && !ledger->io_failed && now_ns > from)
        ledger->clock_ns += now_ns - from;
    ledger->advanced_ns = now_ns;
    expire_from_window(ledger, LEDGER_WINDOW_NS);
}

void ledger_submitted(struct ledger *ledger, const struct op *op)
{
    ledger->manifest_ops += op->name.kind == FILE_MANIFEST;
}

static void add_commit(struct ledger *ledger, const struct op *op)
{
    struct ledger_commit commit = {.sequence = kho_load64(op->data + C_SEQUENCE),
                                   .segment = kho_load64(op->data + C_SEGMENT),
                                   .offset = op->offset,
                                   .length = op->len,
                                   .zero_sectors = count_zero_sectors(op->data, op->len),
                                   .has_records = kho_load32(op->data + C_BLOCKS) > 0};
    if (ledger->count == ledger->capacity) {
        ledger->capacity = ledger->capacity * 2 + 16;
        ledger->commits = realloc(ledger->commits, ledger->capacity * sizeof *ledger->commits);
        KHO_ASSERT(ledger->commits != NULL);
    }
    size_t at = ledger->count++;
    for (; at > 0 && ledger->commits[at - 1].sequence > commit.sequence; at--)
        ledger->commits[at] = ledger->commits[at - 1];
    ledger->commits[at] = commit;
    while (at < ledger->count &&
           ledger->commits[at].sequence == ledger->acknowledged_sequence + 1) {
        ledger->acknowledged_sequence++;
        ledger->commits[at].acknowledged_ns = ledger->advanced_ns;
        ledger->commits[at++].clock_ns = ledger->clock_ns;
    }
}

void ledger_completed(struct ledger *ledger, const struct op *op)
{
    if (op->kind >= OP_SEND)
        return;
    ledger->manifest_ops -= op->name.kind == FILE_MANIFEST;
    if (op->name.kind == FILE_MANIFEST || op->name.kind == FILE_MAP)
        ledger->io_failed |= op->kind != OP_READ && op->result < 0 && op->result != -ENOSPC;
    else if (op->kind == OP_WRITE && op->result == (int32_t)op->len && op->len >= LEDGER_SECTOR &&
             memcmp(op->data, "khoC", 4) == 0 && (op->flags & OP_WRITE_DURABLE) != 0)
        add_commit(ledger, op); /* the others go to cold segments, and acknowledge nothing */
}

void ledger_process_ended(struct ledger *ledger, bool clean)
{
    if (ledger->serving) {
        ledger->ended_ns = ledger->advanced_ns;
        if (clean && !ledger->io_failed)
            expire_from_window(ledger, 0);
    }
    while (ledger->count > 0 &&
           ledger->commits[ledger->count - 1].sequence > ledger->acknowledged_sequence)
        ledger->count--;
    ledger->serving = ledger->io_failed = false;
    ledger->manifest_ops = 0;
}

static bool commit_was_zeroed(const struct ledger_commit *commit, const struct vdisk *disk)
{
    struct file_name name = {.kind = FILE_SEGMENT, .id = commit->segment};
    uint8_t *bytes = malloc(commit->length);
    KHO_ASSERT(bytes != NULL);
    int64_t len = vdisk_peek(disk, name, commit->offset, bytes, commit->length);
    bool has_more_zeros = len > 0 && count_zero_sectors(bytes, (size_t)len) > commit->zero_sectors;
    free(bytes);
    return has_more_zeros;
}

bool ledger_loss_in_window(const struct ledger *ledger, const struct vdisk *disk,
                           uint64_t *ret_since_ns)
{
    size_t end = ledger->count;
    while (end > 0 && !ledger->commits[end - 1].has_records)
        end--;
    for (size_t i = 0; i < end; i++) {
        if (commit_was_zeroed(&ledger->commits[i], disk)) {
            *ret_since_ns = ledger->commits[i].acknowledged_ns;
            return true;
        }
    }
    return false;
}

void ledger_serving(struct ledger *ledger, uint64_t sequence)
{
    ledger->serving = true;
    if (ledger->io_failed)
        return; /* the shard is read-only and could not record what it recovered */
    ledger->count = 0;
    ledger->acknowledged_sequence = ledger->protected_sequence = sequence;
}
