/* audit_state.h: the file "audit-state", which lists the audit files and records the head of the
 * chain and what each auditor has collected. It is replaced atomically.
 *
 *   off len field
 *     0   8 checksum     XXH3-64 of the rest, up to `length`
 *     8   4 magic "khoU"
 *    12   2 format       2
 *    14   2 reserved
 *    16   4 length       without the zeros that pad the file
 *    20   4 shard
 *    24  16 incarnation
 *    40   … an envelope (cipher.h) with the body; bytes 8 to 39 are its associated data
 *
 * Body
 *     0   8 next         the sequence after that of the last block
 *     8  32 hash         of the last block
 *    40   8 next_file    the id of the next file to create
 *    48   2 auditor_count
 *    50   2 file_count
 *    52   4 running      0 after a clean stop. Otherwise 1, and the last file may have more blocks
 *    56   … the auditors, then the files in the order of their ids
 *
 * Auditor (56 bytes)
 *     0  32 name         NUL-padded; empty if the entry stands for several removed auditors
 *    32   8 acknowledged the last block that it has stored
 *    40   8 removed_ms   when the shard saw it leave the map; 0 while it is listed
 *    48   8 removed_at   the sequence of the block that records its removal
 *
 * File (64 bytes)
 *     0   8 id
 *     8   8 first        the sequence of its first block
 *    16   8 next         the sequence after its last block
 *    24   8 bytes        the end of its last frame; whatever follows is ignored
 *    32  32 data key */
#ifndef KHO_NODE_AUDIT_AUDIT_STATE_H
#define KHO_NODE_AUDIT_AUDIT_STATE_H

#include "node/audit/audit_frame.h"

enum {
    AUDIT_AUDITORS_MAX = 4 * KHO_AUDITORS_MAX, /* counts both listed and removed auditors */
    AUDIT_FILES_MAX = 1024,
    AUDIT_STATE_HEADER = 40,
    AUDIT_STATE_BODY = 56,
    AUDIT_STATE_AUDITOR = 56,
    AUDIT_STATE_FILE = 64,
    AUDIT_STATE_MAX = AUDIT_STATE_HEADER + ENVELOPE_HEADER + AUDIT_STATE_BODY +
                      AUDIT_AUDITORS_MAX * AUDIT_STATE_AUDITOR + AUDIT_FILES_MAX * AUDIT_STATE_FILE
};

struct audit_auditor {
    char name[KHO_PRINCIPAL_NAME_MAX + 1];
    uint64_t acknowledged, removed_ms, removed_at;
};

struct audit_file {
    uint64_t id, first, next, bytes;
    struct cipher_key key;
};

struct audit_state {
    uint64_t next, next_file;
    uint8_t hash[CRYPTO_DIGEST_SIZE];
    bool running;
    uint32_t auditor_count, file_count;
    struct audit_auditor auditors[AUDIT_AUDITORS_MAX];
    struct audit_file files[AUDIT_FILES_MAX];
};

/* Returns the length of the encoded state. */
size_t audit_state_size(const struct audit_state *state);
void audit_state_encode(const struct audit_state *state, const struct shard_options *options,
                        uint8_t *to);
/* Checks the parts of a state file that need no key. Returns 1 and sets *ret_id to the id of the
 * file's master key. The errors are KHO_EMALFORMED, KHO_ECHECKSUM and KHO_EVERSION. */
int audit_state_key_id(const uint8_t *bytes, size_t len, struct kho_id *ret_id);
/* Decodes a whole file, and decrypts it in place. Returns 0, an error of audit_state_key_id(),
 * KHO_EWRONGKEY, or KHO_EINCARNATION if it belongs to another shard or data directory. After an
 * error, `state` must not be used. */
int audit_state_decode(struct audit_state *state, const struct shard_options *options,
                       uint8_t *bytes, size_t len);

#endif
