/* request_test.c: tests that a request on a session ends exactly once: by a response, its deadline,
 * a new map, or a node that is unreachable or behind. A cancelled request gets no callback. */
#include "client/lib/rpc/receive.h"
#include "tests/lib/client/fake_cluster.h"

#include <errno.h>

#include <internal/base/quantities.h>

struct tracked {
    struct request request;
    int ends, frames, status;
};

static void tracked_frame(struct client *client, struct request *request,
                          const struct wire_header *header, const uint8_t *body, size_t len,
                          struct kho_now now)
{
    (void)client, (void)header, (void)body, (void)len, (void)now;
    ((struct tracked *)request->owner)->frames++;
}

static void tracked_end(struct client *client, struct request *request, int status,
                        struct kho_now now)
{
    struct tracked *tracked = request->owner;
    (void)client, (void)now;
    tracked->ends++;
    tracked->status = status;
}

static struct session *session_of_node(struct fake_cluster *cluster, int node)
{
    return cluster->client->endpoints[node]->sessions[0];
}

static void send_request(struct fake_cluster *cluster, struct tracked *tracked, uint8_t type,
                         int node, uint64_t deadline_ms)
{
    memset(tracked, 0, sizeof *tracked);
    tracked->request.type = type;
    tracked->request.frame = tracked_frame;
    tracked->request.end = tracked_end;
    tracked->request.owner = tracked;
    tracked->request.deadline_ns =
        deadline_ms == 0 ? CLIENT_NEVER : cluster->now.mono_ns + deadline_ms * MS_NS;
    assert_int_equal(
        request_send(cluster->client, &tracked->request, (uint32_t)node, 0, cluster->now), 0);
}

static struct fake_cluster *open_up(void)
{
    struct fake_cluster *cluster = fake_open();
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "a", "1").first.status, 0);
    fake_run(cluster, 100, NULL);
    return cluster;
}

static void ended(const struct tracked *tracked, int status)
{
    assert_int_equal(tracked->ends, 1);
    assert_int_equal(tracked->status, status);
    assert_null(tracked->request.session);
}

/* A deadline ends both a queued request and one sent to a silent node. Requests with a later
 * deadline, or none, continue. */
static void test_deadlines(void **state)
{
    (void)state;
    struct fake_cluster *cluster = open_up();
    struct tracked early, late, none, sent, sent_late;
    fake_node_down(cluster, 1);
    send_request(cluster, &late, WIRE_STATUS, 1, 900);
    send_request(cluster, &none, WIRE_STATUS, 1, 0);
    send_request(cluster, &early, WIRE_STATUS, 1, 300);
    cluster->nodes[2].mute = true;
    send_request(cluster, &sent_late, WIRE_STATUS, 2, 900);
    send_request(cluster, &sent, WIRE_STATUS, 2, 300);
    fake_run(cluster, 290, NULL);
    assert_int_equal(early.ends + late.ends + none.ends + sent.ends + sent_late.ends, 0);
    fake_run(cluster, 20, NULL);
    ended(&early, KHO_EDEADLINE);
    ended(&sent, KHO_EDEADLINE);
    assert_int_equal(late.ends + none.ends + sent_late.ends, 0);
    cluster->nodes[1].down = false;
    cluster->nodes[2].mute = false;
    fake_run(cluster, 580, NULL);
    ended(&late, 0);
    ended(&none, 0);
    ended(&sent_late, 0);
    assert_int_equal(late.frames, 1);
    /* The response to the expired request has arrived by now and was ignored. */
    assert_int_equal(early.frames + sent.frames, 0);
    assert_int_equal(session_of_node(cluster, 2)->state, SESSION_UP);
    fake_destroy(cluster);
}

/* A cancelled request gets no callback, whether or not it was sent. Cancelling it again has no
 * effect. */
static void test_cancelled(void **state)
{
    (void)state;
    struct fake_cluster *cluster = open_up();
    struct tracked waits, sent;
    fake_node_down(cluster, 1);
    send_request(cluster, &waits, WIRE_STATUS, 1, 0);
    send_request(cluster, &sent, WIRE_STATUS, 2, 0);
    client_step_end(cluster->client, cluster->now);
    assert_true(sent.request.sent);
    assert_false(waits.request.sent);
    for (int i = 0; i < 2; i++) {
        request_drop(cluster->client, &waits.request);
        request_drop(cluster->client, &sent.request);
    }
    cluster->nodes[1].down = false;
    fake_run(cluster, 3000, NULL);
    assert_int_equal(waits.ends + sent.ends + waits.frames + sent.frames, 0);
    fake_destroy(cluster);
}

/* A newer map ends the requests of the old epoch, except those that need no epoch. */
static void test_new_map(void **state)
{
    (void)state;
    struct fake_cluster *cluster = open_up();
    struct tracked waits, waits_exempt, sent, sent_exempt;
    cluster->nodes[1].mute = true;
    send_request(cluster, &sent, WIRE_DIGEST, 1, 0);
    send_request(cluster, &sent_exempt, WIRE_STATUS, 1, 0);
    fake_run(cluster, 10, NULL);
    fake_node_down(cluster, 2);
    send_request(cluster, &waits, WIRE_DIGEST, 2, 0);
    send_request(cluster, &waits_exempt, WIRE_STATUS, 2, 0);
    fake_node_map(cluster, 0, 2);
    struct fake_done verify = {0}; /* verification adopts the newest map immediately */
    client_verify(cluster->client, NULL, 0, &verify, cluster->now, NULL);
    session_fetch_map(cluster->client, session_of_node(cluster, 0), cluster->now);
    fake_run(cluster, 50, NULL);
    assert_int_equal(client_map(cluster->client)->epoch, 2);
    ended(&sent, KHO_EEPOCHOLD);
    ended(&waits, KHO_EEPOCHOLD);
    assert_int_equal(sent_exempt.ends + waits_exempt.ends, 0);
    fake_node_map(cluster, 1, 2);
    fake_node_map(cluster, 2, 2);
    cluster->nodes[1].mute = false;
    cluster->nodes[2].down = false;
    fake_run(cluster, 1500, NULL);
    ended(&sent_exempt, 0);
    ended(&waits_exempt, 0);
    fake_destroy(cluster);
}

/* If a node stays on an older map, gets and puts eventually stop using it, but other requests are
 * still sent to it. Those that need no epoch succeed, and all succeed once the node has the current
 * map. */
static void test_behind(void **state)
{
    (void)state;
    struct fake_cluster *cluster = open_up();
    struct tracked needs, exempt;
    fake_node_map(cluster, 0, 2);
    fake_node_map(cluster, 2, 2);
    session_fetch_map(cluster->client, session_of_node(cluster, 0), cluster->now);
    fake_run(cluster, 50, NULL);
    assert_int_equal(client_map(cluster->client)->epoch, 2);
    /* Node 1 refuses requests of epoch 2. */
    send_request(cluster, &needs, WIRE_DIGEST, 1, 0);
    fake_run(cluster, 50, NULL);
    ended(&needs, KHO_EBEHIND);
    fake_run(cluster, 2500, NULL);
    assert_true(session_of_node(cluster, 1)->unavailable);
    send_request(cluster, &needs, WIRE_DIGEST, 1, 0);
    send_request(cluster, &exempt, WIRE_MAP, 1, 0);
    fake_run(cluster, 100, NULL);
    ended(&needs, KHO_EBEHIND);
    ended(&exempt, 0);
    assert_int_equal(exempt.frames, 1);
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "a", "2").first.status, 0);
    fake_run(cluster, 2500, NULL);
    fake_node_map(cluster, 1, 2);
    send_request(cluster, &needs, WIRE_DIGEST, 1, 0);
    fake_run(cluster, 100, NULL);
    ended(&needs, 0);
    assert_false(session_of_node(cluster, 1)->unavailable);
    fake_destroy(cluster);
}

/* Requests fail if their node stays unreachable, or if a new map replaces its incarnation. */
static void test_out_of_reach(void **state)
{
    (void)state;
    struct fake_cluster *cluster = open_up();
    struct tracked waits, sent;
    cluster->nodes[1].mute = true;
    send_request(cluster, &sent, WIRE_STAMP, 1, 0); /* it is not sent again */
    fake_run(cluster, 10, NULL);
    fake_node_down(cluster, 1);
    ended(&sent, KHO_EUNAVAILABLE);
    send_request(cluster, &waits, WIRE_STATUS, 1, 0);
    fake_run(cluster, 1500, NULL);
    assert_int_equal(waits.ends, 0);
    fake_run(cluster, 1500, NULL);
    ended(&waits, KHO_EUNAVAILABLE);
    /* Another incarnation replaces the node. */
    cluster->nodes[1].down = cluster->nodes[1].mute = false;
    fake_run(cluster, 3000, NULL);
    cluster->nodes[1].mute = true;
    send_request(cluster, &sent, WIRE_STATUS, 1, 0);
    fake_run(cluster, 10, NULL);
    send_request(cluster, &waits, WIRE_STATUS, 1, 0);
    cluster->nodes[1].incarnation.bytes[5] ^= 1;
    for (int i = 0; i < FAKE_NODES; i++)
        fake_node_map(cluster, i, 2);
    session_fetch_map(cluster->client, session_of_node(cluster, 0), cluster->now);
    fake_run(cluster, 50, NULL);
    assert_int_equal(client_map(cluster->client)->epoch, 2);
    ended(&sent, KHO_EUNAVAILABLE);
    ended(&waits, KHO_EUNAVAILABLE);
    cluster->nodes[1].mute = false;
    fake_run(cluster, 3000, NULL);
    send_request(cluster, &waits, WIRE_STATUS, 1, 0);
    fake_run(cluster, 100, NULL);
    ended(&waits, 0);
    fake_destroy(cluster);
}

/* Requests beyond the in-flight limit wait, and all of them get a response. */
static void test_inflight_limit(void **state)
{
    (void)state;
    struct fake_cluster *cluster = open_up();
    static struct tracked tracked[SESSION_INFLIGHT_MAX + 20];
    cluster->nodes[1].mute = true;
    uint32_t sent = 0, before = session_of_node(cluster, 1)->inflight_count;
    for (uint32_t i = 0; i < KHO_COUNT_OF(tracked); i++)
        send_request(cluster, &tracked[i], WIRE_STATUS, 1, 0);
    fake_run(cluster, 50, NULL);
    for (uint32_t i = 0; i < KHO_COUNT_OF(tracked); i++) {
        assert_int_equal(tracked[i].ends, 0);
        sent += tracked[i].request.sent;
    }
    assert_int_equal(before + sent, SESSION_INFLIGHT_MAX);
    cluster->nodes[1].mute = false;
    fake_run(cluster, 500, NULL);
    for (uint32_t i = 0; i < KHO_COUNT_OF(tracked); i++)
        ended(&tracked[i], 0);
    fake_destroy(cluster);
}

/* If a session cannot be allocated, the request fails without effect and can be sent later. */
static void test_no_memory(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    struct tracked tracked = {.request = {.type = WIRE_STATUS, .deadline_ns = CLIENT_NEVER}};
    cluster->shards = 2;
    for (int i = 0; i < FAKE_NODES; i++)
        fake_node_map(cluster, i, 1);
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    fake_call(cluster, CLIENT_STAT, "a", NULL);
    tracked.request.end = tracked_end;
    tracked.request.owner = &tracked;
    uint32_t refused = 0;
    for (uint32_t node = 0; node < FAKE_NODES; node++)
        for (uint32_t shard = 0; shard < 2; shard++) {
            cluster->fail_at = cluster->allocations + 1;
            if (request_send(cluster->client, &tracked.request, node, shard, cluster->now) != 0) {
                refused++;
                assert_null(tracked.request.session);
                cluster->fail_at = 0;
                assert_int_equal(
                    request_send(cluster->client, &tracked.request, node, shard, cluster->now), 0);
            }
            cluster->fail_at = 0;
            fake_run(cluster, 2000, NULL);
            ended(&tracked, 0);
            tracked.ends = 0;
        }
    assert_true(refused > 0);
    fake_destroy(cluster);
}

/* A refusal that shows a wrong cluster, incarnation or map closes the connection. Any other refusal
 * ends only the request. */
static void test_refusals(void **state)
{
    static const struct {
        int status;
        bool breaks, holds;
    } cases[] = {{KHO_ECLUSTER, true, false},     {KHO_EINCARNATION, true, false},
                 {KHO_EMAP, true, false},         {KHO_EBUSY, false, true},
                 {KHO_ESTOPPING, false, true},    {-ENOMEM, false, true},
                 {KHO_ENOTREPLICA, false, false}, {KHO_EEPOCHOLD, false, true}};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct fake_cluster *cluster = open_up();
        struct session *session = session_of_node(cluster, 1);
        struct tracked tracked;
        cluster->nodes[1].mute = true;
        send_request(cluster, &tracked, WIRE_DIGEST, 1, 0);
        client_step_end(cluster->client, cluster->now);
        assert_true(tracked.request.sent);
        uint8_t frame[KHO_FRAME_HEADER];
        struct wire_header header = {.length = sizeof frame,
                                     .type = WIRE_DIGEST,
                                     .request =
                                         session->inflights[tracked.request.inflight_index].id,
                                     .epoch = 1,
                                     .status = cases[i].status};
        wire_frame_seal(frame, &header, true);
        receive_bytes(cluster->client, session, frame, sizeof frame, cluster->now);
        /* A node with a full send buffer omits the map from KHO_EEPOCHOLD, and the client then
         * requests it. */
        ended(&tracked, cases[i].status);
        assert_int_equal(session->state == SESSION_CLOSING, cases[i].breaks);
        assert_int_equal(session->paused_until_ns != 0, cases[i].holds && !cases[i].breaks);
        fake_destroy(cluster);
    }
}

/* If KHO_EEPOCHOLD carries a different map of the client's own epoch, the map has diverged. The
 * request fails, because retries would never end. */
static void test_other_map(void **state)
{
    (void)state;
    struct fake_cluster *cluster = open_up();
    struct session *session = session_of_node(cluster, 1);
    struct tracked tracked;
    size_t len;
    uint8_t *map = fake_map(1, cluster, &len);
    map[80] ^= 1; /* alters the map's timestamp */
    struct kho_id hash = map_hash(map, len);
    memcpy(map + 32, hash.bytes, 16);
    cluster->nodes[1].mute = true;
    send_request(cluster, &tracked, WIRE_MAP_PUSH, 1, 0);
    client_step_end(cluster->client, cluster->now);
    assert_true(tracked.request.sent);
    uint8_t *frame = malloc(KHO_FRAME_HEADER + len);
    assert_non_null(frame);
    memcpy(frame + KHO_FRAME_HEADER, map, len);
    struct wire_header header = {.length = (uint32_t)(KHO_FRAME_HEADER + len),
                                 .type = WIRE_MAP_PUSH,
                                 .request = session->inflights[tracked.request.inflight_index].id,
                                 .epoch = 1,
                                 .status = KHO_EEPOCHOLD};
    wire_frame_seal(frame, &header, true);
    receive_bytes(cluster->client, session, frame, header.length, cluster->now);
    ended(&tracked, KHO_EMAP);
    assert_int_equal(session->state, SESSION_CLOSING);
    free(frame);
    free(map);
    fake_destroy(cluster);
}

/* An unexpected response closes the connection. The cases are an unknown request id, an earlier id
 * of the same in-flight entry, a wrong type, and unrequested DATA. */
static void test_unexpected_responses(void **state)
{
    (void)state;
    for (int kind = 0; kind < 4; kind++) {
        struct fake_cluster *cluster = open_up();
        struct session *session = session_of_node(cluster, 1);
        struct tracked tracked;
        cluster->nodes[1].mute = true;
        send_request(cluster, &tracked, WIRE_STATUS, 1, 0);
        client_step_end(cluster->client, cluster->now);
        uint64_t id = session->inflights[tracked.request.inflight_index].id;
        uint8_t frame[KHO_FRAME_HEADER];
        struct wire_header header = {.length = sizeof frame, .type = WIRE_STATUS, .request = id};
        if (kind == 0)
            header.request = id + 1;
        else if (kind == 1)
            header.request = id - SESSION_INFLIGHT_MAX;
        else
            header.type = kind == 2 ? WIRE_PROBE : WIRE_DATA;
        wire_frame_seal(frame, &header, true);
        receive_bytes(cluster->client, session, frame, sizeof frame, cluster->now);
        assert_int_equal(session->state, SESSION_CLOSING);
        assert_int_equal(session->error, KHO_EMALFORMED);
        ended(&tracked, KHO_EUNAVAILABLE);
        assert_int_equal(tracked.frames, 0);
        fake_destroy(cluster);
    }
}

/* Delivers the refusal of a DIGEST request. `map` may be NULL if `len` is 0. */
static void refuse(struct fake_cluster *cluster, struct session *session, uint64_t id, int status,
                   uint64_t epoch, const uint8_t *map, size_t len)
{
    struct wire_header header = {.length = (uint32_t)(KHO_FRAME_HEADER + len),
                                 .type = WIRE_DIGEST,
                                 .request = id,
                                 .epoch = epoch,
                                 .status = status};
    uint8_t *frame = malloc(header.length);
    assert_non_null(frame);
    if (len > 0)
        memcpy(frame + KHO_FRAME_HEADER, map, len);
    wire_frame_seal(frame, &header, true);
    receive_bytes(cluster->client, session, frame, header.length, cluster->now);
    free(frame);
}

/* The refusal of a cancelled request pauses gets and puts only if the node's epoch still differs
 * from the client's. */
static void test_outdated_refusals(void **state)
{
    static const struct {
        int status;
        uint64_t epoch;
        bool pauses;
    } cases[] = {{KHO_EEPOCHOLD, 1, false},
                 {KHO_EEPOCHOLD, 2, true},
                 {KHO_EBEHIND, 1, false},
                 {KHO_EBEHIND, 0, true}};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct fake_cluster *cluster = open_up();
        struct session *session = session_of_node(cluster, 1);
        struct tracked tracked;
        send_request(cluster, &tracked, WIRE_DIGEST, 1, 0);
        client_step_end(cluster->client, cluster->now);
        const struct inflight *inflight = &session->inflights[tracked.request.inflight_index];
        request_drop(cluster->client, &tracked.request);
        refuse(cluster, session, inflight->id, cases[i].status, cases[i].epoch, NULL, 0);
        assert_false(inflight->used);
        assert_int_equal(tracked.ends, 0);
        assert_int_equal(session->state, SESSION_UP);
        assert_int_equal(session->paused_until_ns != 0, cases[i].pauses);
        fake_destroy(cluster);
    }
}

/* If the map in a refusal replaces the node that sent it, the request ends exactly once. */
static void test_refusal_retires_its_session(void **state)
{
    (void)state;
    struct fake_cluster *cluster = open_up();
    struct session *session = session_of_node(cluster, 1);
    struct tracked tracked;
    struct fake_done verify = {0}; /* verification adopts the newest map immediately */
    send_request(cluster, &tracked, WIRE_DIGEST, 1, 0);
    client_step_end(cluster->client, cluster->now);
    cluster->nodes[1].incarnation.bytes[5] ^= 1;
    for (int i = 0; i < FAKE_NODES; i++)
        fake_node_map(cluster, i, 2);
    client_verify(cluster->client, NULL, 0, &verify, cluster->now, NULL);
    refuse(cluster, session, session->inflights[tracked.request.inflight_index].id, KHO_EEPOCHOLD,
           2, cluster->nodes[1].map, cluster->nodes[1].map_len);
    assert_int_equal(client_map(cluster->client)->epoch, 2);
    assert_null(session->endpoint);
    ended(&tracked, KHO_EEPOCHOLD);
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_deadlines),
        cmocka_unit_test(test_cancelled),
        cmocka_unit_test(test_new_map),
        cmocka_unit_test(test_behind),
        cmocka_unit_test(test_out_of_reach),
        cmocka_unit_test(test_inflight_limit),
        cmocka_unit_test(test_no_memory),
        cmocka_unit_test(test_refusals),
        cmocka_unit_test(test_other_map),
        cmocka_unit_test(test_unexpected_responses),
        cmocka_unit_test(test_outdated_refusals),
        cmocka_unit_test(test_refusal_retires_its_session),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
