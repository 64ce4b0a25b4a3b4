/* fuzz_audit.c: the node's audit files, and the blocks in them.
 *
 * The first byte selects the mode. If it is below 3, the rest is a state file (0), one whose
 * envelope has yet to be closed (1), or a block (2). Otherwise the rest is a series of steps of 4
 * bytes, which use a log, crash it, make its disk fail, and damage or forge its files.
 *
 * Unless a file was forged, a sequence must always name the same block, that block must be signed,
 * and only a damaged state file may prevent a start. */
#include "tests/fuzz/lib/fuzz.h"
#include "tests/lib/node/audit_rig.h"

enum { MODE_STATE, MODE_OPEN_STATE, MODE_BLOCK, MODE_STEPS, STEPS_MAX = 20, SEQUENCES_MAX = 64 };
enum { ADD, SLEEP, COLLECT, MAP, RESTART, FAIL, DAMAGE, FORGE, STEP_KINDS };

struct run {
    struct audit_rig *rig;
    bool forged, state_damaged;
    uint64_t served[SEQUENCES_MAX]; /* a hash of each block that has been read, or 0 */
};

/* Gives a state file the checksum that it would have had, so that the fuzzer gets past it. */
static void state_fix(uint8_t *bytes, size_t len)
{
    uint32_t length = len >= AUDIT_STATE_HEADER ? kho_load32(bytes + 16) : 0;
    if (length >= 8 && length <= len)
        kho_store64(bytes, XXH3_64bits(bytes + 8, length - 8));
}

static void fuzz_state(const struct shard_options *options, struct fuzz_input in, bool open)
{
    static struct audit_state state;
    static uint8_t again[AUDIT_STATE_MAX];
    uint8_t *bytes = fuzz_copy(in.bytes, in.len);
    if (open && in.len >= AUDIT_STATE_HEADER + ENVELOPE_HEADER)
        envelope_close(options->cipher, &options->keyring,
                       (struct crypto_bytes){bytes + 8, AUDIT_STATE_HEADER - 8},
                       bytes + AUDIT_STATE_HEADER, in.len - AUDIT_STATE_HEADER - ENVELOPE_HEADER);
    state_fix(bytes, in.len);
    if (audit_state_decode(&state, options, bytes, in.len) == 0) {
        audit_state_encode(&state, options, again);
        KHO_ASSERT(audit_state_decode(&state, options, again, sizeof again) == 0);
    }
    free(bytes);
}

/* Returns true if all entries of a block are well-formed. */
static bool entries_valid(const uint8_t *block, const struct audit_header *header)
{
    struct audit_entry entry;
    struct audit_client client;
    uint32_t offset = AUDIT_HEADER;
    int status;
    while ((status = audit_entry_next(block, header, &offset, &entry)) == 1) {
        KHO_ASSERT(entry.body + entry.body_len + CRYPTO_NODE_SIGNATURE_SIZE <=
                   block + header->length);
        if (entry.kind == AUDIT_CLIENT)
            audit_client_decode(entry.body, &client);
    }
    return status == 0;
}

static void fuzz_block(struct fuzz_input in)
{
    struct audit_header header;
    uint8_t *bytes = fuzz_copy(in.bytes, in.len);
    if (audit_header_decode(bytes, in.len, &header) == 0)
        entries_valid(bytes, &header);
    free(bytes);
}

/* --- Steps ------------------------------------------------------------------------------------ */

static void collect(struct run *run, uint64_t first)
{
    struct audit_rig *rig = run->rig;
    uint64_t next = audit_rig_publish(rig);
    first = kho_max(first, audit_log_oldest(rig->log, first));
    for (uint64_t sequence = first; sequence < next && sequence < first + 8; sequence++) {
        struct crypto_bytes block;
        struct audit_header header;
        uint8_t hash[CRYPTO_DIGEST_SIZE];
        if (audit_rig_read(rig, sequence, &block) != 1)
            continue;
        KHO_ASSERT(audit_header_decode(block.data, block.len, &header) == 0);
        KHO_ASSERT(header.sequence == sequence && header.length == block.len);
        bool valid = entries_valid(block.data, &header);
        if (run->forged || sequence >= SEQUENCES_MAX)
            continue;
        KHO_ASSERT(valid && audit_block_verify(&rig->node.crypto, block.data, &header, hash) == 0);
        KHO_ASSERT(run->served[sequence] == 0 || run->served[sequence] == kho_load64(hash));
        run->served[sequence] = kho_load64(hash);
    }
}

/* Changes one byte of a file. A forger also corrects the checksum that covers it. */
static void change(struct run *run, uint8_t which, uint16_t where, bool forge)
{
    struct audit_rig *rig = run->rig;
    struct inode *file = medium_inode(&rig->disk.medium, which % 8);
    const struct file_name *name = dir_name_of(&rig->disk.medium.visible, file);
    struct audit_frame frame;
    uint64_t page = (uint64_t)(where >> 10 & 7) * rig->options.alignment,
             offset = page + where % 1024;
    if (name == NULL || offset >= file->used)
        return;
    inode_map(file, 0);
    memory_disk_flip(file, offset, (uint8_t)(1u << (which >> 5)));
    run->forged |= forge;
    run->state_damaged |= name->kind == FILE_AUDIT_STATE;
    if (forge && name->kind == FILE_AUDIT_STATE)
        state_fix(file->data, file->used);
    else if (forge && page + AUDIT_FRAME_HEADER <= file->used &&
             audit_frame_decode(file->data + page, &frame) &&
             page + AUDIT_FRAME_OVERHEAD + frame.length <= file->used)
        kho_store64(frame.bytes,
                    XXH3_64bits_withSeed(frame.bytes + 8, AUDIT_FRAME_OVERHEAD - 8 + frame.length,
                                         audit_frame_seed(&rig->options)));
    memcpy(file->stable + page, file->data + page, 8);
}

/* Returns false if the log has refused to start. */
static bool restart(struct run *run, uint8_t how)
{
    struct audit_rig *rig = run->rig;
    struct op sync = {.kind = OP_SYNC_DIR};
    (how % 3 == 0 ? audit_rig_stop : how % 3 == 1 ? audit_rig_power_cut : audit_rig_kill)(rig);
    rig->disk.fail_count = 0;
    memory_disk_execute(&rig->disk, &sync); /* as the store does at a start */
    bool started = audit_rig_start(rig);
    KHO_ASSERT(started || run->forged || run->state_damaged);
    return started;
}

static bool step(struct run *run, struct fuzz_input *in)
{
    static const char *const auditors[] = {"", "a", "b", "ab"};
    static const uint8_t ops[] = {OP_OPEN,   OP_READ,     OP_WRITE, OP_SYNC,
                                  OP_RENAME, OP_SYNC_DIR, OP_UNLINK};
    struct audit_rig *rig = run->rig;
    uint8_t kind = (uint8_t)(fuzz_take(in, 1) % STEP_KINDS), a = (uint8_t)fuzz_take(in, 1);
    uint16_t b = (uint16_t)fuzz_take(in, 2);
    char text[AUDIT_EVENT_MAX] = {0};
    switch (kind) {
    case ADD:
        memset(text, a | 1, b % sizeof text);
        for (unsigned i = 0; i <= a % 16u; i++)
            audit_log_event(rig->log, AUDIT_ACTION_NOTE, NULL, 0, text, rig->now);
        audit_rig_sleep(rig, (a & 16) != 0 ? 0 : AUDIT_WINDOW_MS);
        break;
    case SLEEP:
        audit_rig_sleep(rig, (uint64_t)b << (a % 20));
        break;
    case COLLECT:
        audit_log_acknowledge(rig->log, (b & 256) != 0 ? "b" : "a", b % 256);
        collect(run, a % SEQUENCES_MAX);
        break;
    case MAP:
        audit_rig_set_auditors(rig, auditors[a % KHO_COUNT_OF(auditors)]);
        break;
    case RESTART:
        return restart(run, a);
    case FAIL:
        rig->disk.fail_kind = ops[a % KHO_COUNT_OF(ops)];
        rig->disk.fail_after = b % 4;
        rig->disk.fail_count = b >> 2 & 3;
        rig->disk.fail_error = rig->disk.fail_kind == OP_WRITE && (b & 16) != 0 ? 0 : -EIO;
        break;
    default:
        change(run, a, b, kind == FORGE);
    }
    return true;
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct fuzz_input in = {bytes, len};
    uint64_t mode = fuzz_take(&in, 1);
    struct run run = {.rig = audit_rig_create("a")};
    if (mode < MODE_BLOCK) {
        fuzz_state(&run.rig->options, in, mode == MODE_OPEN_STATE);
    } else if (mode < MODE_STEPS) {
        fuzz_block(in);
    } else {
        bool up = audit_rig_start(run.rig);
        for (int i = 0; up && in.len > 0 && i < STEPS_MAX; i++)
            up = step(&run, &in);
        if (up)
            collect(&run, 1);
    }
    audit_rig_destroy(run.rig);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const uint8_t steps[][4] = {{ADD, 15, 255, 7},  {ADD, 15, 255, 7},   {COLLECT, 1, 2, 0},
                                       {FAIL, 2, 8, 0},    {ADD, 0, 9, 0},      {SLEEP, 0, 0, 4},
                                       {MAP, 2, 0, 0},     {DAMAGE, 2, 200, 0}, {RESTART, 1, 0, 0},
                                       {COLLECT, 1, 3, 1}, {ADD, 1, 50, 0},     {FORGE, 0, 200, 0},
                                       {RESTART, 0, 0, 0}};
    struct crypto_bytes seed = {steps[0], sizeof steps};
    if (n > MODE_STEPS)
        return 0;
    struct audit_rig *rig = audit_rig_create("ab");
    KHO_ASSERT(audit_rig_start(rig) && audit_rig_publish(rig) == 2);
    const uint8_t *state = memory_disk_file(&rig->disk, FILE_AUDIT_STATE, 0)->data;
    if (n < MODE_BLOCK)
        seed = (struct crypto_bytes){state, kho_load32(state + 16)};
    else if (n < MODE_STEPS)
        KHO_ASSERT(audit_rig_read(rig, 1, &seed) == 1);
    KHO_ASSERT(1 + seed.len <= max);
    to[0] = (uint8_t)n;
    memcpy(to + 1, seed.data, seed.len);
    if (n == MODE_OPEN_STATE)
        KHO_ASSERT(audit_state_decode(&rig->log->state, &rig->options, to + 1, seed.len) == 0);
    audit_rig_destroy(rig);
    return 1 + seed.len;
}
