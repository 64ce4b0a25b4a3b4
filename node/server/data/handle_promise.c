/* handle_promise.c: PREPARE, which promises a ballot for each of its keys, and FENCE, which
 * promises one for all keys of the shard (R8). CLOCK reports or raises the logical clocks (R15).
 *
 * The store decides at once, and normally the response follows at once too. If the durable promise
 * mark does not cover the promises yet, the response waits in server->awaiting_mark. The connection
 * goes on serving other requests meanwhile. An attested PREPARE gets signed promises (R11), and a
 * vouched one a voucher (R20), which wait in the same way.
 *
 * If the mark cannot be stored, or there is no memory to wait for it, a PREPARE reports its
 * promises as refused and a FENCE gets the error. If the disk is full, a PREPARE gets the error
 * too. The promises still apply in memory, which is safe. If a newer map is installed during the
 * wait, the response is KHO_EEPOCHOLD (R5). */
#include "node/server/data/handle_promise.h"

#include "node/rpc/auditing.h"
#include "node/rpc/gathering.h"
#include "node/rpc/request.h"
#include "node/server/data/attested.h"
#include "node/server/data/handle_probe.h"
#include "node/server/data/locked.h"
#include "node/server/data/quota.h"
#include "node/server/data/vouched.h"

#include <assert.h>
#include <errno.h>

static_assert(KHO_FRAME_ENTRIES_MAX * WIRE_PREPARE_RESPONSE <= KHO_FRAME_RAW_MAX,
              "the responses to a PREPARE fit in server->raw_blocks");
static_assert(VOUCHER_SUBJECTS_MAX * (WIRE_PREPARE_RESPONSE + ATTESTATION_SUBJECT_SIZE) +
                      VOUCHER_HEADER <=
                  KHO_FRAME_RAW_MAX,
              "so do those with a voucher");

static void await_mark(struct request *request, uint64_t mark)
{
    request->mark = mark;
    queue_push(&server_of(request->conn)->awaiting_mark, &request->link);
}

/* --- PREPARE ---------------------------------------------------------------------------------- */

static bool is_vouched(uint8_t flags)
{
    return (flags & KHO_FRAME_VOUCHED) != 0;
}

static uint32_t prepare_response_size(const struct request *request)
{
    return request->flags == KHO_FRAME_ATTESTED ? WIRE_ATTESTED_PREPARE_RESPONSE
                                                : WIRE_PREPARE_RESPONSE;
}

/* Returns the size of the response's whole body. */
static uint32_t prepare_body_size(const struct request *request)
{
    return request->count * prepare_response_size(request) +
           (is_vouched(request->flags) ? voucher_size(request->count) : 0);
}

static bool prepare_valid(const uint8_t *body, uint32_t len, uint32_t count, uint8_t flags)
{
    struct wire_prepare_request plain;
    struct wire_attested_prepare entry;
    const bool attested = (flags & KHO_FRAME_ATTESTED) != 0;
    const uint32_t size = wire_prepare_entry_size(flags);
    if (len != count * size || (is_vouched(flags) && (count < 1 || count > VOUCHER_SUBJECTS_MAX)))
        return false;
    for (uint32_t at = 0; at < len; at += size)
        if ((attested ? wire_attested_prepare_decode(body + at, &entry)
                      : wire_prepare_request_decode(body + at, &plain)) != 0)
            return false;
    return true;
}

/* Returns the digest in an entry of a vouched PREPARE. */
static const uint8_t *entry_digest(const uint8_t *entry, uint8_t flags)
{
    return entry + wire_prepare_entry_size(flags) - CRYPTO_DIGEST_SIZE;
}

/* Returns WIRE_PROMISED if the lock allows the promise that the encoded `entry` asks for. */
static enum wire_refusal lock_refusal(struct conn *conn, const struct access_policy *policy,
                                      const uint8_t *entry, uint8_t flags, struct version ballot,
                                      const struct wire_probe_response *probe)
{
    struct wire_attested_prepare base;
    const bool has_base = (flags & KHO_FRAME_ATTESTED) != 0;
    if (has_base && (wire_attested_prepare_decode(entry, &base) != 0 ||
                     attested_check_prepare(conn, policy, &base) != 0))
        return WIRE_REFUSED_UNABLE;
    return locked_judge_promise(server_of(conn), policy->lock, probe, ballot,
                                entry_digest(entry, flags), has_base ? &base.record : NULL);
}

static void voucher_list(uint8_t *voucher, uint32_t index,
                         const struct wire_prepare_request *request, const uint8_t *digest)
{
    struct attestation_subject subject = {.key = request->key, .version = request->ballot};
    memcpy(subject.digest, digest, sizeof subject.digest);
    attestation_subject_encode(&subject, voucher + voucher_size(index));
}

/* Promises or refuses the ballots of at most STORE_LOOKUP_BATCH entries of a frame with these
 * `flags`, and encodes their responses. Unless `voucher` is NULL, it lists the promises there.
 * Returns the promise mark that must be durable before they are sent. */
static uint64_t prepare_group(struct conn *conn, struct access_policy *policy, const uint8_t *body,
                              uint8_t flags, uint32_t first, uint32_t count, uint8_t *to,
                              uint8_t *voucher)
{
    const size_t size = wire_prepare_entry_size(flags);
    struct server *server = server_of(conn);
    struct wire_prepare_request entries[STORE_LOOKUP_BATCH];
    struct wire_probe_request keys[STORE_LOOKUP_BATCH];
    struct wire_probe_response probes[STORE_LOOKUP_BATCH];
    struct store_proposer proposer = {.client = conn->handle,
                                      .restricted = access_restricted(conn)};
    enum wire_fullness fullness = store_fullness(server->store);
    uint64_t mark = 0;
    KHO_ASSERT(count > 0 && count <= STORE_LOOKUP_BATCH);

    /* A full disk stops no delete, so it must not hide a full index. */
    const enum wire_fullness for_new_keys =
        fullness == WIRE_DISK_FULL && store_stops_new_keys(server->store) ? WIRE_INDEX_FULL
                                                                          : fullness;

    for (uint32_t i = 0; i < count; i++) {
        int error = wire_prepare_request_decode(body + i * size, &entries[i]);
        KHO_ASSERT(error == 0);
        keys[i] = entries[i].key;
        store_prefetch_promise(server->store, &keys[i]);
    }

    /* A PREPARE does not say whether a put or a delete will follow, so the right to delete
     * suffices. */
    handle_probe_keys(conn, policy, ACCESS_DELETE, keys, first, count, probes);
    for (uint32_t i = 0; i < count; i++) {
        struct wire_prepare_response response = {.probe = probes[i],
                                                 .refusal = WIRE_REFUSED_UNABLE};

        /* The lookup reports a key of an unknown collection as absent, so its result alone does not
         * show whether a promise is allowed. */
        if (access_policy(conn, policy, keys[i].collection, ACCESS_DELETE) == 0)
            response.refusal = voucher == NULL ? WIRE_PROMISED
                                               : lock_refusal(conn, policy, body + i * size, flags,
                                                              entries[i].ballot, &probes[i]);
        if (response.refusal == WIRE_PROMISED) {
            store_promise(server->store, &entries[i], &proposer, &probes[i], server->shared.now,
                          &response);

            /* Ledgers, the jobs' reports and small holds may use the reserves (R4). */
            bool is_exempt = policy->ledger || policy->reports ||
                             (policy->for_hold && quota_allows_hold(server, keys[i].collection));
            if (!is_exempt)
                response.fullness = probes[i].state == WIRE_ABSENT ? for_new_keys : fullness;
        }
        if (response.fullness == WIRE_INDEX_FULL && probes[i].state == WIRE_ABSENT)
            store_note_key_refused(server->store, server->shared.now);

        /* The mark must be above each promised counter (R8.3). An entry that only releases a
         * reservation has asked for no promise, so it does not count as refused. */
        if (response.refusal == WIRE_PROMISED)
            mark = kho_max(mark, response.promise + 1);
        else
            server->promises_refused += !entries[i].release;

        if (response.refusal == WIRE_PROMISED)
            gathering_note_promise(conn);
        else if (entries[i].release)
            gathering_note_release(conn);

        if (response.refusal == WIRE_PROMISED && voucher != NULL)
            voucher_list(voucher, first + i, &entries[i], entry_digest(body + i * size, flags));
        if (response.refusal == WIRE_REFUSED_WAIT)
            account_discount_refusal(&conn->shared->accounts, conn->account);
        wire_prepare_response_encode(&response, to + (size_t)i * WIRE_PREPARE_RESPONSE);
    }
    return mark;
}

/* Like prepare_group(), for one entry of an attested PREPARE. It also signs the promise. */
static uint64_t prepare_attested(struct conn *conn, struct access_policy *policy,
                                 const uint8_t *from, uint32_t index, uint8_t *to)
{
    struct server *server = server_of(conn);
    struct wire_attested_prepare entry;
    struct wire_probe_response probe;
    int error = wire_attested_prepare_decode(from, &entry);
    KHO_ASSERT(error == 0);

    struct wire_prepare_request plain = {.key = entry.record.key, .ballot = entry.ballot};
    struct store_proposer proposer = {.restricted = access_restricted(conn),
                                      .rewrites = &entry.record.version};

    /* A reader gets a promise only for a record that a replica has attested (R11.3). */
    handle_probe_keys(conn, policy, ACCESS_READ, &plain.key, index, 1, &probe);
    struct wire_prepare_response response = {.probe = probe, .refusal = WIRE_REFUSED_UNABLE};
    if (access_policy(conn, policy, plain.key.collection, ACCESS_READ) == 0 &&
        attested_check_prepare(conn, policy, &entry) == 0)
        store_promise(server->store, &plain, &proposer, &probe, server->shared.now, &response);

    /* A reader cannot use a promise without its signature, so that counts as a refusal. */
    if (response.refusal == WIRE_PROMISED &&
        attested_sign_promise(conn, &entry, to + WIRE_PREPARE_RESPONSE) != 0)
        response.refusal = WIRE_REFUSED_UNABLE;

    wire_prepare_response_encode(&response, to);

    /* The promise mark must be above the promised counter (R8.3). */
    if (response.refusal == WIRE_PROMISED)
        return response.promise + 1;

    /* The buffer is reused, so a refusal must not carry the bytes that an earlier frame left
     * there. */
    memset(to + WIRE_PREPARE_RESPONSE, 0, ATTESTATION_SIZE);
    server->promises_refused++;
    return 0;
}

/* Promises or refuses each ballot, and encodes the responses. Returns the promise mark to await. */
static uint64_t prepare_entries(struct conn *conn, const struct wire_header *header,
                                const uint8_t *body, uint8_t *to)
{
    struct access_policy policy = {0};
    uint64_t mark = 0;
    if (header->flags == KHO_FRAME_ATTESTED) {
        attested_charge(conn, 2u * header->count); /* each entry: one check, one signing */
        for (size_t i = 0; i < header->count; i++)
            mark = kho_max(mark,
                           prepare_attested(conn, &policy, body + i * WIRE_ATTESTED_PREPARE_REQUEST,
                                            (uint32_t)i, to + i * WIRE_ATTESTED_PREPARE_RESPONSE));
        return mark;
    }

    uint8_t *voucher =
        is_vouched(header->flags) ? to + (size_t)header->count * WIRE_PREPARE_RESPONSE : NULL;
    if (voucher != NULL) {
        memset(voucher, 0, voucher_size(header->count));
        kho_store32(voucher + ATTESTATION_SIZE, header->count);
        attested_charge(conn, (header->flags & KHO_FRAME_ATTESTED) != 0 ? header->count : 0);
    }

    const size_t size = wire_prepare_entry_size(header->flags);
    for (size_t i = 0; i < header->count; i += STORE_LOOKUP_BATCH) {
        uint32_t group = (uint32_t)kho_min(STORE_LOOKUP_BATCH, header->count - i);
        mark =
            kho_max(mark, prepare_group(conn, &policy, body + i * size, header->flags, (uint32_t)i,
                                        group, to + i * WIRE_PREPARE_RESPONSE, voucher));
    }
    return mark;
}

/* Counts the promises in the encoded responses. If they could not be made durable (`covered` is
 * false), it turns them into refusals without signatures. */
static void prepare_confirm(const struct request *request, uint8_t *responses, bool covered)
{
    struct server *server = server_of(request->conn);
    uint32_t size = prepare_response_size(request);
    for (uint32_t i = 0; i < request->count; i++) {
        uint8_t *at = responses + (size_t)i * size;
        struct wire_prepare_response response;
        wire_prepare_response_decode(at, &response);
        if (response.refusal != WIRE_PROMISED)
            continue;
        if (covered) {
            server->promises_given++;
            continue;
        }

        server->promises_refused++;
        response.refusal = WIRE_REFUSED_UNABLE;
        memset(at, 0, size);
        wire_prepare_response_encode(&response, at);
    }
}

static bool has_promise(const struct request *request, const uint8_t *responses)
{
    struct wire_prepare_response response = {.refusal = WIRE_REFUSED_UNABLE};
    for (size_t i = 0; i < request->count && response.refusal != WIRE_PROMISED; i++)
        wire_prepare_response_decode(responses + i * WIRE_PREPARE_RESPONSE, &response);
    return response.refusal == WIRE_PROMISED;
}

/* Sends the encoded responses and ends the request. `status` is 0 if the promises are durable. If
 * the disk is too full to store them, or a key could not be audited, the whole frame fails, so that
 * the client can report that cause. */
static void prepare_finish(struct request *request, uint8_t *responses, int status)
{
    uint32_t bytes = prepare_body_size(request);
    uint8_t *voucher = responses + (size_t)request->count * WIRE_PREPARE_RESPONSE;

    /* A voucher is signed only once its promises are durable, and is useless without any. */
    if (status == 0 && is_vouched(request->flags) && has_promise(request, responses))
        status = vouched_sign(request->conn, voucher);
    prepare_confirm(request, responses, status == 0);
    if (status == KHO_ENOSPACE || status == KHO_EAUDIT) {
        request_respond(request, status);
        request_end(request);
        return;
    }

    metrics_note_statuses(&request->tally, &status, 1);
    uint8_t *to = conn_frame_reserve(request->conn, NULL, WIRE_PREPARE, request->id, 0, bytes);
    if (to != NULL) {
        memcpy(to, responses, bytes);
        conn_frame_added(request->conn, bytes, request->count);
        conn_frame_end(request->conn, request->flags & KHO_FRAME_ATTESTED, 0);
    }
    request_end(request);
}

enum frame_result handle_prepare(struct conn *conn, const struct wire_header *header,
                                 const uint8_t *body, uint32_t len)
{
    struct server *server = server_of(conn);
    uint8_t *responses = server->raw_blocks;
    if (!prepare_valid(body, len, header->count, header->flags))
        return FRAME_MALFORMED;

    struct request *request = request_begin(conn, header);
    if (request == NULL)
        return backpressure_wait(conn, CONN_WAIT_POOL);

    uint64_t mark = prepare_entries(conn, header, body, responses);
    request->tally = server->metrics.frame; /* copy the errors that prepare_entries() counted */
    uint32_t bytes = prepare_body_size(request);

    /* A promise may be reported only once a restart would keep it (R8.3). Responses that must wait
     * for that are copied, because the next frame reuses server->raw_blocks. */
    int status = auditing_frame_status(conn);
    if (status == 0)
        status = store_mark_status(server->store, mark);
    if (status == -EAGAIN && request_body_allocate_admitted(request, bytes)) {
        memcpy(request->body, responses, bytes);
        await_mark(request, mark);
    } else {
        prepare_finish(request, responses, status == -EAGAIN ? -ENOMEM : status);
    }
    return FRAME_DONE;
}

/* --- FENCE ------------------------------------------------------------------------------------ */

static void fence_finish(struct request *request, int status)
{
    struct conn *conn = request->conn;
    uint8_t *to = NULL;
    if (status == 0)
        to = conn_frame_reserve(conn, NULL, WIRE_FENCE, request->id, 0, WIRE_FENCE_BODY);
    else
        request_respond(request, status);
    if (to != NULL) {
        kho_store64(to, store_highest_promise(server_of(conn)->store));
        conn_frame_added(conn, WIRE_FENCE_BODY, 1);
        conn_frame_end(conn, 0, 0);
    }
    request_end(request);
}

enum frame_result handle_fence(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len)
{
    struct server *server = server_of(conn);
    if (header->count != 1 || len != WIRE_FENCE_BODY)
        return FRAME_MALFORMED;

    struct request *request = request_begin(conn, header);
    if (request == NULL)
        return backpressure_wait(conn, CONN_WAIT_POOL);

    uint64_t below = kho_load64(body);
    int status = store_fence(server->store, below, server->shared.now);
    if (status == 0)
        status = store_mark_status(server->store, below);
    if (status == -EAGAIN)
        await_mark(request, below);
    else
        fence_finish(request, status);
    return FRAME_DONE;
}

/* --- CLOCK ------------------------------------------------------------------------------------ */

static void clock_report(struct conn *conn, const struct wire_header *header)
{
    struct server *server = server_of(conn);
    uint8_t statement[WIRE_CLOCK_STATEMENT] = {0}, *to = NULL;
    kho_store64(statement, store_clock(server->store, LOGICAL_VERSION, server->shared.now));
    kho_store64(statement + 8, store_clock(server->store, LOGICAL_LIMIT, server->shared.now));
    int status = attested_sign_clocks(conn, statement);
    if (status == 0)
        to = conn_frame_reserve(conn, NULL, WIRE_CLOCK, header->request, 0, sizeof statement);
    else
        request_send_status(conn, WIRE_CLOCK, header->request, status);

    if (to == NULL)
        return;
    memcpy(to, statement, sizeof statement);
    conn_frame_added(conn, sizeof statement, 1);
    conn_frame_end(conn, 0, 0);
}

/* Raises the logical clocks to those in a CLOCK statement. The signature is checked only if one of
 * its times is ahead of this shard's. */
static int clock_adopt(struct conn *conn, const uint8_t *statement)
{
    struct store *store = server_of(conn)->store;
    struct kho_now now = conn->shared->now;
    bool ahead = false;
    for (int kind = 0; kind < LOGICAL_CLOCKS; kind++) {
        uint64_t ms = wire_clock_time(statement, kind);
        if (!logical_clock_plausible(ms, now.wall_ms))
            return KHO_ETOOFAR;
        ahead |= ms > store_time(store, kind, now);
    }
    if (!ahead || KHO_MUTATION(clock_not_adopted))
        return 0;

    int status = attested_check_clocks(conn, statement);
    for (int kind = 0; kind < LOGICAL_CLOCKS && status == 0; kind++)
        store_clock_raise(store, kind, wire_clock_time(statement, kind), now);
    return status;
}

enum frame_result handle_clock(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len)
{
    int status = 0;
    if (header->count > LOGICAL_CLOCKS || len != header->count * (uint32_t)WIRE_CLOCK_STATEMENT)
        return FRAME_MALFORMED;
    if (!backpressure_check_signatures(conn))
        return FRAME_WAIT;

    for (uint32_t at = 0; at < len && status == 0; at += WIRE_CLOCK_STATEMENT)
        status = clock_adopt(conn, body + at);
    if (header->count == 0)
        clock_report(conn, header);
    else
        request_send_status(conn, WIRE_CLOCK, header->request, status);
    return FRAME_DONE;
}

/* --- Acknowledging ---------------------------------------------------------------------------- */

void handle_promise_acknowledge(struct server *server)
{
    QUEUE_FOREACH_SAFE (link, &server->awaiting_mark) {
        struct request *request = KHO_CONTAINER_OF(link, struct request, link);
        int status = store_mark_status(server->store, request->mark);
        if (status == -EAGAIN)
            continue;
        if (server_epoch(server) != request->epoch) {
            request_respond(request, KHO_EEPOCHOLD);
            request_end(request);
        } else if (request->type == WIRE_PREPARE) {
            prepare_finish(request, request->body, status);
        } else {
            fence_finish(request, status);
        }
    }
}
