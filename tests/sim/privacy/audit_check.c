/* audit_check.c: records the shards' processes and the auditor's chains, and matches the responses
 * with the entries. */
#include "tests/sim/privacy/audit_check.h"

#include "tests/sim/privacy/word_table.h"

#define WINDOW_NS     (AUDIT_WINDOW_MS * SIM_MS)
#define OWNER_SETTLED UINT32_MAX /* a response of an earlier verdict has taken the entry */

/* One start of a shard. */
struct process {
    uint32_t node, shard, chain;
    bool is_clone; /* it runs on a copy of a data directory, so no auditor reads its log */
    bool crashed;  /* it has ended, but not by a clean stop with a working disk */
    /* `clock_ns` stands still while the shard cannot write its log: while it is suspended, while an
     * operation on an audit file is in flight, and from a failed one to the next good write of that
     * kind of file. */
    uint64_t clock_ns, advanced_ns;
    uint32_t ops;
    bool log_failed, state_failed;
    /* The earliest response and the latest request that were lost in its crash. */
    uint64_t lost_from_ns, lost_to_ns;
};

struct signature {
    uint32_t process; /* that of the node's first shard; those of the others follow it */
    uint64_t signed_ns;
};

struct block {
    uint64_t sequence;
    uint8_t hash[CRYPTO_DIGEST_SIZE];
    uint32_t process, index;
    bool declares_gap;
    uint64_t signed_ns;
    uint64_t reached_ns;    /* the entries of all later blocks were made after this time */
    uint64_t hole_until_ns; /* if blocks are missing before it: when the last of them was signed */
};

/* The blocks that the auditor has of one shard of one data directory. */
struct chain {
    struct kho_id incarnation;
    uint32_t shard;
    const struct vdisk *disk;
    uint8_t node_key[CRYPTO_NODE_KEY_SIZE];
    struct block *blocks;
    size_t count, capacity;
    uint64_t next;         /* the first sequence that the auditor has neither got nor given up */
    uint64_t collected_ns; /* audit_check_collected() */
    uint64_t unlisted_ns;  /* the last time at which the shard worked without a listed auditor */
};

/* A key, a range or an event in the log. */
struct entry {
    uint64_t subject, time_ms;
    uint32_t block; /* its index in the chain */
    uint32_t collection;
    uint8_t action;
    bool has_purpose;
    uint32_t owner; /* 1 + the index of the last response that has taken it, or 0 */
    struct audit_key first, last;
    struct version version;
};

struct expected {
    struct access access;
    uint32_t process;
    uint64_t clock_ns; /* of the process at the response */
    bool found;
    bool visited; /* by entry_take_over(), since an entry last changed its owner */
};

struct audit_check {
    struct responses *responses;
    uint32_t running[VNET_NODES_MAX]; /* the latest process of each node's first shard */
    struct word_table signed_hashes;  /* the tag is 1 + an index in `signatures` */
    struct process *processes;
    struct signature *signatures;
    struct chain *chains;
    struct entry *entries;
    struct expected *expected;
    size_t process_count, signature_count, chain_count, entry_count, expected_count;
    size_t process_capacity, signature_capacity, chain_capacity, entry_capacity, expected_capacity;
};

/* --- Processes -------------------------------------------------------------------------------- */

static struct chain *chain_of(struct audit_check *check, const struct kho_id *incarnation,
                              uint32_t shard)
{
    for (size_t i = 0; i < check->chain_count; i++)
        if (check->chains[i].shard == shard &&
            kho_id_equal(&check->chains[i].incarnation, incarnation))
            return &check->chains[i];
    check->chains = array_reserve(check->chains, check->chain_count, &check->chain_capacity,
                                  sizeof *check->chains);
    check->chains[check->chain_count] =
        (struct chain){.incarnation = *incarnation, .shard = shard, .next = 1};
    return &check->chains[check->chain_count++];
}

/* Returns the shard's running process, with its clock advanced to the present. */
static struct process *process_of(struct workload *w, const struct node_shard *s)
{
    struct process *p = &w->audit->processes[w->audit->running[s->node->index] + s->number];
    uint64_t from_ns = kho_max(p->advanced_ns, s->node->paused_until);
    if (p->ops == 0 && !p->log_failed && !p->state_failed && w->sim->now_ns > from_ns)
        p->clock_ns += w->sim->now_ns - from_ns;
    p->advanced_ns = w->sim->now_ns;
    return p;
}

static int node_sign(const struct crypto *crypto, struct crypto_bytes message,
                     uint8_t *ret_signature)
{
    const struct node *node =
        (const void *)((const char *)crypto - offsetof(struct node, credentials));
    struct workload *w = node->cluster->options.observer_arg;
    struct audit_check *check = w->audit;
    if (message.len == sizeof(struct audit_statement) &&
        memcmp(message.data, "kho audit", 10) == 0) {
        check->signatures = array_reserve(check->signatures, check->signature_count,
                                          &check->signature_capacity, sizeof *check->signatures);
        check->signatures[check->signature_count++] =
            (struct signature){check->running[node->index], w->sim->now_ns};
        word_table_add(&check->signed_hashes, kho_load64(message.data + 10),
                       (uint32_t)check->signature_count);
    }
    return fake_node_sign(crypto, message, ret_signature);
}

void audit_check_starting(struct workload *w, const struct node *node)
{
    struct audit_check *check = w->audit;
    node->cluster->nodes[node->index].credentials.crypto.node_sign = node_sign;
    check->running[node->index] = (uint32_t)check->process_count;
    for (uint32_t i = 0; i < node->shard_count; i++) {
        struct chain *chain = chain_of(check, &node->incarnation, i);
        if (!node->cloned)
            chain->disk = node->shards[i].disk;
        memcpy(chain->node_key, node->crypto->node_key, sizeof chain->node_key);
        check->processes = array_reserve(check->processes, check->process_count,
                                         &check->process_capacity, sizeof *check->processes);
        check->processes[check->process_count++] =
            (struct process){.node = node->index,
                             .shard = i,
                             .chain = (uint32_t)(chain - check->chains),
                             .is_clone = node->cloned,
                             .advanced_ns = w->sim->now_ns,
                             .lost_from_ns = UINT64_MAX};
    }
}

void audit_check_ending(struct workload *w, const struct node *node)
{
    for (uint32_t i = 0; i < node->shard_count; i++) {
        struct process *p = process_of(w, &node->shards[i]);
        p->crashed =
            shard_phase(node->shards[i].shard) != SHARD_STOPPED || p->log_failed || p->state_failed;
    }
}

void audit_check_pausing(struct workload *w, const struct node *node)
{
    for (uint32_t i = 0; i < node->shard_count && node->up; i++)
        (void)process_of(w, &node->shards[i]);
}

void audit_check_op(struct workload *w, const struct node_shard *s, const struct op *op,
                    bool completed)
{
    struct process *p = process_of(w, s);
    if (op->owner != OP_OWNER_AUDIT)
        return;
    const struct map *map = shard_map(s->shard);
    if (map == NULL || map->security.auditor_count == 0)
        w->audit->chains[p->chain].unlisted_ns = w->sim->now_ns;
    p->ops = completed ? p->ops - 1 : p->ops + 1;
    if (completed && op->kind != OP_READ && (op->result < 0 || op->kind == OP_WRITE))
        *(op->name.kind == FILE_AUDIT ? &p->log_failed : &p->state_failed) = op->result < 0;
}

void audit_check_expect(struct workload *w, const struct node_shard *s, const struct access *access)
{
    struct audit_check *check = w->audit;
    const struct process *p = process_of(w, s);
    if (p->is_clone)
        return;
    check->expected = array_reserve(check->expected, check->expected_count,
                                    &check->expected_capacity, sizeof *check->expected);
    check->expected[check->expected_count++] = (struct expected){
        .access = *access, .process = (uint32_t)(p - check->processes), .clock_ns = p->clock_ns};
}

/* --- Blocks ----------------------------------------------------------------------------------- */

/* Returns a hash of what an entry and a response must have in common exactly. */
static uint64_t subject_of(uint32_t process, uint64_t client, uint8_t kind, uint32_t collection,
                           uint32_t partition, struct key_fingerprint fingerprint)
{
    const uint64_t parts[] = {process,   client,           kind,           collection,
                              partition, fingerprint.high, fingerprint.low};
    return XXH3_64bits(parts, kind == AUDIT_KEYS ? sizeof parts : 3 * sizeof *parts);
}

static void entries_add(struct audit_check *check, const struct block *block, uint64_t time_ms,
                        const struct audit_entry *from, const struct audit_client *client)
{
    uint64_t client_id = responses_client_id(client);
    size_t stride = from->kind == AUDIT_KEYS ? audit_key_stride(from->action) : from->body_len;
    for (size_t at = 0; at < from->body_len; at += stride) {
        struct entry entry = {.time_ms = time_ms + (uint64_t)(int64_t)from->after_ms,
                              .block = block->index,
                              .collection = from->collection,
                              .action = from->action,
                              .has_purpose = client->purpose[0] != '\0'};
        if (from->kind != AUDIT_EVENT)
            entry.first = entry.last = audit_key_decode(from->body + at);
        if (from->kind == AUDIT_RANGE)
            entry.last = audit_key_decode(from->body + AUDIT_KEY_SIZE);
        if (from->kind == AUDIT_KEYS && stride > AUDIT_KEY_SIZE)
            entry.version = (struct version){kho_load64(from->body + at + AUDIT_KEY_SIZE),
                                             kho_load32(from->body + at + AUDIT_KEY_SIZE + 8)};
        uint64_t label_id = responses_label_id(entry.first.call, from->actor, from->actor_len);
        entry.subject =
            subject_of(block->process, client_id ^ label_id, from->kind, from->collection,
                       entry.first.partition, entry.first.fingerprint);
        check->entries =
            array_reserve(check->entries, check->entry_count, &check->entry_capacity, sizeof entry);
        check->entries[check->entry_count++] = entry;
    }
}

/* Returns false if an entry is invalid. */
static bool block_read(struct audit_check *check, const struct block *block, const uint8_t *bytes,
                       const struct audit_header *header)
{
    struct audit_client *clients = NULL;
    struct audit_entry entry;
    size_t count = 0, capacity = 0;
    uint32_t offset = AUDIT_HEADER;
    int rc;
    while ((rc = audit_entry_next(bytes, header, &offset, &entry)) == 1) {
        if (entry.kind == AUDIT_CLIENT) {
            clients = array_reserve(clients, count, &capacity, sizeof *clients);
            struct audit_client *client = &clients[count++];
            audit_client_decode(entry.body, client);
            size_t len = strlen(client->purpose);
            if (len > 0 && purpose_id(client->purpose, len) != client->purpose_id)
                break; /* the log has a purpose that the client has not stated */
        } else if (entry.client < count) {
            entries_add(check, block, header->time_ms, &entry, &clients[entry.client]);
        } else if (entry.client != AUDIT_NO_CLIENT) {
            break;
        }
    }
    free(clients);
    return rc == 0;
}

static const struct signature *signature_of(const struct audit_check *check, const uint8_t *hash)
{
    uint32_t tag = word_table_find(&check->signed_hashes, kho_load64(hash));
    return tag != 0 ? &check->signatures[tag - 1] : NULL;
}

/* Returns what is wrong with the place of a new block in its chain, or NULL. */
static const char *block_link(const struct audit_check *check, const struct chain *chain,
                              const struct audit_header *header, struct block *block)
{
    static const struct block none;
    const struct block *last = chain->count > 0 ? &chain->blocks[chain->count - 1] : &none;
    if (block->sequence == last->sequence + 1)
        return memcmp(header->previous, last->hash, sizeof last->hash) == 0
                   ? NULL
                   : "does not continue the chain";
    const struct signature *previous = signature_of(check, header->previous);
    if (previous == NULL)
        return "follows a block that was never signed";
    block->hole_until_ns = previous->signed_ns;
    bool given_up = block->sequence == chain->next;
    if (!given_up && chain->unlisted_ns <= last->signed_ns)
        return "follows blocks that were freed although the listed auditor lacks them";
    return NULL;
}

/* Returns what is wrong with a block, or NULL. */
static const char *block_add(struct workload *w, struct chain *chain, const uint8_t *bytes,
                             const struct audit_header *header)
{
    struct audit_check *check = w->audit;
    struct block block = {.sequence = header->sequence,
                          .declares_gap = (header->flags & AUDIT_BLOCK_GAP) != 0};
    if (audit_block_verify(&w->cluster->admin.crypto, bytes, header, block.hash) != 0 ||
        signature_of(check, block.hash) == NULL ||
        memcmp(header->node_key, chain->node_key, sizeof chain->node_key) != 0)
        return "is not signed with the node key";
    if (header->shard != chain->shard || !kho_id_equal(&header->incarnation, &chain->incarnation) ||
        !kho_id_equal(&header->cluster, &w->cluster->id))
        return "names another shard";
    for (size_t i = chain->count; i-- > 0 && chain->blocks[i].sequence >= block.sequence;)
        if (chain->blocks[i].sequence == block.sequence)
            return memcmp(chain->blocks[i].hash, block.hash, sizeof block.hash) == 0
                       ? NULL
                       : "has been replaced";
    if (block.sequence < chain->next)
        return NULL; /* the auditor has given it up */
    block.process = signature_of(check, block.hash)->process + chain->shard;
    block.index = (uint32_t)chain->count;
    block.signed_ns = signature_of(check, block.hash)->signed_ns;
    const char *defect = block_link(check, chain, header, &block);
    if (defect != NULL)
        return defect;
    chain->blocks = array_reserve(chain->blocks, chain->count, &chain->capacity, sizeof block);
    chain->blocks[chain->count++] = block;
    chain->next = block.sequence + 1;
    w->checked.audit_blocks++;
    return block_read(check, &block, bytes, header) ? NULL : "has an invalid entry";
}

void audit_check_blocks(struct workload *w, const struct kho_id *incarnation, uint32_t shard,
                        const uint8_t *blocks, size_t len)
{
    struct chain *chain = chain_of(w->audit, incarnation, shard);
    struct audit_header header = {0};
    for (size_t at = 0; at < len && !w->sim->failed; at += header.length) {
        const char *defect = audit_header_decode(blocks + at, len - at, &header) != 0
                                 ? "is malformed"
                                 : block_add(w, chain, blocks + at, &header);
        if (defect != NULL)
            sim_fail(w->sim, "audit block %llu of shard %u %s", (unsigned long long)header.sequence,
                     shard, defect);
    }
}

uint64_t audit_check_next(struct workload *w, const struct kho_id *incarnation, uint32_t shard)
{
    return chain_of(w->audit, incarnation, shard)->next;
}

void audit_check_unreadable(struct workload *w, const struct kho_id *incarnation, uint32_t shard,
                            uint64_t sequence)
{
    struct chain *chain = chain_of(w->audit, incarnation, shard);
    if (!vdisk_ever_damaged(chain->disk))
        sim_fail(w->sim,
                 "audit block %llu of shard %u is unreadable on a disk that no fault has damaged",
                 (unsigned long long)sequence, shard);
    chain->next = kho_max(chain->next, sequence + 1);
}

void audit_check_collected(struct workload *w, const struct node_shard *s, uint64_t until_ns)
{
    chain_of(w->audit, &s->node->incarnation, s->number)->collected_ns = until_ns;
}

/* --- Matching --------------------------------------------------------------------------------- */

static int order(uint64_t a, uint64_t b)
{
    return (a > b) - (a < b);
}

static int entry_order(const void *a, const void *b)
{
    const struct entry *x = a, *y = b;
    return x->subject != y->subject ? order(x->subject, y->subject) : order(x->time_ms, y->time_ms);
}

/* Compares one end of a range with the first key of an access. */
static int key_order(const struct audit_key *end, const struct access *a)
{
    return end->partition != a->partition ? order(end->partition, a->partition)
                                          : key_fingerprint_compare(end->fingerprint, a->first);
}

static bool entry_fits(const struct entry *entry, const struct access *a)
{
    if ((a->actions >> entry->action & 1) == 0)
        return false;
    if (a->kind == AUDIT_EVENT)
        return true;
    if (entry->first.outcome >= AUDIT_OUTCOME_END || (a->needs_purpose && !entry->has_purpose))
        return false;
    if ((a->outcomes >> entry->first.outcome & 1) == 0 &&
        !(a->denied_late && entry->first.outcome != AUDIT_DENIED))
        return false;
    if (a->kind == AUDIT_RANGE)
        return key_order(&entry->first, a) <= 0 && key_order(&entry->last, a) >= 0 &&
               (entry->collection == a->collection || entry->collection == KHO_ALL);
    return version_compare(entry->version, a->version) == 0 &&
           (a->group == 0 || a->group == entry->first.group);
}

/* Returns the next entry after `previous` that fits a response, or the start of its range. The
 * first call passes NULL. Returns NULL if there is none. */
static struct entry *entry_next(struct audit_check *check, const struct expected *e,
                                const struct entry *previous)
{
    const struct access *a = &e->access;
    const struct block *blocks = check->chains[check->processes[e->process].chain].blocks;
    const struct entry lowest = {.subject = subject_of(e->process, a->client, a->kind,
                                                       a->collection, a->partition, a->first),
                                 .time_ms = a->request_ms};
    size_t at = previous != NULL ? (size_t)(previous - check->entries) + 1 : 0;
    for (size_t end = previous != NULL ? at : check->entry_count; at < end;) {
        size_t middle = at + (end - at) / 2;
        if (entry_order(&check->entries[middle], &lowest) < 0)
            at = middle + 1;
        else
            end = middle;
    }
    for (; at < check->entry_count && check->entries[at].subject == lowest.subject &&
           check->entries[at].time_ms <= a->response_ms;
         at++)
        if (blocks[check->entries[at].block].signed_ns >= a->request_ns &&
            entry_fits(&check->entries[at], a))
            return &check->entries[at];
    return NULL;
}

static void entry_assign(struct audit_check *check, struct entry *entry, const struct expected *e,
                         uint32_t index)
{
    const struct access *a = &e->access;
    struct block *block = &check->chains[check->processes[e->process].chain].blocks[entry->block];
    /* The entry may be that of an equal request in the same millisecond. */
    if (a->response_ms != UINT64_MAX && a->request_ns > SIM_MS)
        block->reached_ns = kho_max(block->reached_ns, a->request_ns - SIM_MS);
    entry->owner = index + 1;
}

/* Takes the earliest entry that fits the response `index`, of which `e` is the uncovered part. An
 * entry for a key can be taken only once. Returns NULL if there is none. */
static const struct entry *entry_take(struct audit_check *check, const struct expected *e,
                                      uint32_t index)
{
    struct entry *taken = NULL;
    /* The node's clock may have been set back, so it is the order of the blocks that counts. */
    for (struct entry *entry = NULL; (entry = entry_next(check, e, entry)) != NULL;)
        if ((entry->owner == 0 || e->access.kind != AUDIT_KEYS) &&
            (taken == NULL || entry->block < taken->block))
            taken = entry;
    if (taken != NULL)
        entry_assign(check, taken, e, index);
    return taken;
}

/* Returns true if the response's entry may be in blocks that were dropped or are unreadable. */
static bool was_in_hole(const struct audit_check *check, const struct expected *e)
{
    const struct chain *chain = &check->chains[check->processes[e->process].chain];
    for (size_t i = 0; i < chain->count; i++)
        if (e->access.request_ns <= chain->blocks[i].hole_until_ns &&
            (i == 0 || e->access.response_ns >= chain->blocks[i - 1].reached_ns))
            return true;
    return false;
}

/* Returns the index of the first block that a later process has signed, or the number of blocks. */
static size_t block_after_process(const struct chain *chain, uint32_t process)
{
    size_t next = 0;
    while (next < chain->count && chain->blocks[next].process <= process)
        next++;
    return next;
}

/* Returns true if the response's entry may be in a hole, or in the end of the log that a crash has
 * lost. missing_check() decides whether that excuses it. */
static bool may_be_lost(const struct audit_check *check, const struct expected *e)
{
    const struct process *p = &check->processes[e->process];
    const struct chain *chain = &check->chains[p->chain];
    size_t next = block_after_process(chain, e->process);
    return was_in_hole(check, e) ||
           (p->crashed &&
            (next == 0 || e->access.response_ns >= chain->blocks[next - 1].reached_ns));
}

/* Finds an entry for a key by moving its owner to another one, which may move further responses.
 * This is the augmenting path of a bipartite matching, so no response loses its entry. But with
 * `from_lost`, the path may end at a response whose entry may be lost, which then has none. */
static bool entry_take_over(struct audit_check *check, uint32_t index, bool from_lost)
{
    struct expected *e = &check->expected[index];
    if (e->visited)
        return false;
    e->visited = true;
    if (entry_take(check, e, index) != NULL)
        return true;
    for (struct entry *entry = NULL; (entry = entry_next(check, e, entry)) != NULL;)
        if (entry->owner != OWNER_SETTLED && entry_take_over(check, entry->owner - 1, from_lost)) {
            entry_assign(check, entry, e, index);
            return true;
        }
    if (!from_lost || !may_be_lost(check, e))
        return false;
    e->found = false;
    return true;
}

/* Several consecutive entries may cover a range together. */
static bool entries_take(struct audit_check *check, uint32_t index)
{
    struct expected rest = check->expected[index];
    struct access *a = &rest.access;
    for (const struct entry *entry; (entry = entry_take(check, &rest, index)) != NULL;) {
        if (a->kind != AUDIT_RANGE || entry->last.partition > a->partition ||
            key_fingerprint_compare(entry->last.fingerprint, a->last) >= 0)
            return true;
        a->first = entry->last.fingerprint;
        a->first.high += ++a->first.low == 0;
    }
    return false;
}

/* Responses that accept more entries than others choose in a later pass. */
static int pass_of(const struct access *a)
{
    return 2 * (a->response_ms == UINT64_MAX) +
           (__builtin_popcount(a->outcomes) > 1 || a->denied_late);
}

/* Lets each response for a key that has no entry try to take one over. */
static void responses_rematch(struct audit_check *check, bool from_lost)
{
    bool changed = true;
    for (uint32_t i = 0; i < check->expected_count; i++) {
        struct expected *e = &check->expected[i];
        if (e->found || e->access.kind != AUDIT_KEYS || (from_lost && may_be_lost(check, e)))
            continue;
        for (size_t j = 0; j < check->expected_count && changed; j++)
            check->expected[j].visited = false;
        changed = e->found = entry_take_over(check, i, from_lost);
    }
    for (size_t i = 0; i < check->chain_count; i++)
        for (struct block *b = check->chains[i].blocks;
             b != NULL && b->index + 1 < check->chains[i].count; b++)
            b[1].reached_ns = kho_max(b[1].reached_ns, b->reached_ns);
}

/* Gives as many responses as possible an entry. They are in the order of their times, so taking the
 * earliest entry is optimal within a pass. But a response may take the only entry that fits one of
 * a later pass, which must then take it over. And a response whose own entry is lost may take
 * that of an equal request, if their times overlap or the clock was set back. The other request
 * then takes that entry, and the first counts as lost. */
static void responses_match(struct audit_check *check)
{
    for (int pass = 0; pass < 4; pass++)
        for (uint32_t i = 0; i < check->expected_count; i++)
            if (pass_of(&check->expected[i].access) == pass)
                check->expected[i].found = entries_take(check, i);
    responses_rematch(check, false);
    responses_rematch(check, true);
}

/* --- Excuses ---------------------------------------------------------------------------------- */

/* Returns true if the auditor never got to the part of the chain that could have the entry. */
static bool was_not_collected(const struct chain *chain, const struct access *a)
{
    const struct block *last = chain->count > 0 ? &chain->blocks[chain->count - 1] : NULL;
    bool end_unreadable = chain->next > (last != NULL ? last->sequence + 1 : 1);
    return (a->response_ns > chain->collected_ns || end_unreadable) &&
           (last == NULL || a->response_ns >= last->reached_ns);
}

/* Returns why the crash of its process does not explain that an entry is missing, or NULL. */
static const char *crash_defect(struct audit_check *check, const struct expected *e)
{
    struct process *p = &check->processes[e->process];
    const struct chain *chain = &check->chains[p->chain];
    size_t next = block_after_process(chain, e->process);
    if (!p->crashed)
        return "its process did not crash";
    if (next > 0 && e->access.response_ns < chain->blocks[next - 1].reached_ns)
        return "later entries have survived the crash";
    if (p->clock_ns - e->clock_ns > WINDOW_NS)
        return "it was sent too long before the crash";
    p->lost_from_ns = kho_min(p->lost_from_ns, e->access.response_ns);
    p->lost_to_ns = kho_max(p->lost_to_ns, e->access.request_ns);
    if (p->lost_to_ns > p->lost_from_ns + WINDOW_NS)
        return "the crash has lost more than its window";
    if (next == chain->count ||
        !(chain->blocks[next].declares_gap || chain->blocks[next].hole_until_ns > 0))
        return "no block declares a gap after the crash";
    return NULL;
}

/* Writes the entries of the same client and key to the trace. */
static void trace_similar(struct workload *w, const struct expected *e)
{
    const struct access *a = &e->access;
    uint64_t subject =
        subject_of(e->process, a->client, a->kind, a->collection, a->partition, a->first);
    for (const struct entry *entry = w->audit->entries;
         entry < w->audit->entries + w->audit->entry_count; entry++)
        if (entry->subject == subject && entry->time_ms + 1000 > a->request_ms &&
            entry->time_ms - 1000 < a->response_ms)
            sim_trace(w->sim,
                      "audit: %lld ms after the request, the log has action %u with outcome %u%s%s",
                      (long long)(entry->time_ms - a->request_ms), entry->action,
                      entry->first.outcome, entry->has_purpose ? "" : ", without a purpose",
                      entry->owner != 0 ? ", for another response" : "");
}

static void missing_check(struct workload *w, const struct expected *e)
{
    const struct access *a = &e->access;
    const struct process *p = &w->audit->processes[e->process];
    const struct chain *chain = &w->audit->chains[p->chain];
    if (was_not_collected(chain, a)) {
        w->checked.audit_uncollected++;
        return;
    }
    if (was_in_hole(w->audit, e)) {
        if (!workload_exempts(w, EXEMPT_no_auditor, !w->plan.lists_auditor))
            w->checked.audit_dropped++;
        return;
    }
    const char *defect = crash_defect(w->audit, e);
    w->checked.audit_lost++;
    if (defect == NULL)
        return;
    trace_similar(w, e);
    sim_fail(w->sim,
             "the audit log of n%u.%u lacks a response of type %u, and %s (received at %.6f, "
             "sent at "
             "%.6f, collection %u, partition %u, fingerprint %016llx, outcomes %#x)",
             p->node, p->shard, a->type, defect, (double)a->request_ns / 1e9,
             (double)a->response_ns / 1e9, a->collection, a->partition,
             (unsigned long long)a->first.high, a->outcomes);
}

void audit_check_verdict(struct workload *w)
{
    struct audit_check *check = w->audit;
    if (check->entry_count > 0)
        qsort(check->entries, check->entry_count, sizeof *check->entries, entry_order);
    responses_match(check);
    for (size_t i = 0; i < check->expected_count && !w->sim->failed; i++) {
        w->checked.audited += check->expected[i].found;
        if (!check->expected[i].found)
            missing_check(w, &check->expected[i]);
    }
    for (size_t i = 0; i < check->entry_count; i++)
        if (check->entries[i].owner != 0)
            check->entries[i].owner = OWNER_SETTLED;
    check->expected_count = 0;
}

/* --- Creation --------------------------------------------------------------------------------- */

struct responses *audit_check_responses(const struct workload *w)
{
    return w->audit->responses;
}

void audit_check_create(struct workload *w)
{
    w->audit = calloc(1, sizeof *w->audit);
    KHO_ASSERT(w->audit != NULL);
    w->audit->responses = responses_create(w, audit_check_expect);
}

void audit_check_destroy(struct audit_check *check)
{
    if (check == NULL)
        return;
    for (size_t i = 0; i < check->chain_count; i++)
        free(check->chains[i].blocks);
    responses_destroy(check->responses);
    word_table_fini(&check->signed_hashes);
    free(check->processes);
    free(check->signatures);
    free(check->chains);
    free(check->entries);
    free(check->expected);
    free(check);
}
