/* story_init.c: two stories. One creates a cluster of three fake nodes, and the other splits files
 * into records. A failure must produce an error code and, for the cluster, a message. A retry
 * without failures must succeed. */
#include "tests/failure/stories/stories.h"

#include "client/admin/calls.h"
#include "client/admin/cluster/bootstrap_spec.h"
#include "client/tools/ops/format/format.h"

#include <errno.h>
#include <internal/proto/map.h>
#include <internal/proto/wire_codec.h>

/* --- Creating a cluster ----------------------------------------------------------------------- */

enum { NODES = 3 };

struct scene {
    struct client *client;
    struct kho_now now;
    bool handshake_done[NODES];
    bool open[NODES];
    bool made[NODES]; /* the node has received a map */
};

static const struct kho_cluster_plan plan_of_three = {
    .addresses = "10.0.0.1:7001,host-b:7002,[fd00::3]:7003",
    .names = "north,mid,south",
    .zones = "z1,z2,z3",
    .partitions = 64,
};

static void respond(struct scene *s, const struct client_op *op)
{
    uint8_t bytes[KHO_HELLO_NODE_SIZE > KHO_FRAME_HEADER ? KHO_HELLO_NODE_SIZE : KHO_FRAME_HEADER];
    int32_t conn = op->conn;
    if (!s->handshake_done[conn]) {
        struct wire_hello_node hello = {WIRE_HELLO_NODE_OWN, .shard_count = 1};
        memset(hello.incarnation.bytes, 0x10 + conn, 16);
        wire_hello_node_encode(&hello, bytes);
        s->handshake_done[conn] = true;
        client_received(s->client, conn, bytes, KHO_HELLO_NODE_SIZE, s->now);
        return;
    }
    struct wire_header header = {0};
    if (wire_frame_decode(op->data, &header) != 0 || header.type != WIRE_MAP_PUSH)
        failure_violation("a node received a request other than a map push");
    struct wire_header reported = {
        .length = KHO_FRAME_HEADER, .type = WIRE_MAP_PUSH, .request = header.request};
    wire_frame_seal(bytes, &reported, true);
    s->made[conn] = true;
    client_received(s->client, conn, bytes, KHO_FRAME_HEADER, s->now);
}

static struct client_op *next_op(struct scene *s)
{
    client_step_end(s->client, s->now);
    return client_next_op(s->client);
}

static void play(struct scene *s)
{
    struct client_op *op;
    while ((op = next_op(s)) != NULL) {
        struct client_op copy = *op;
        KHO_ASSERT(op->conn >= 0 && op->conn < NODES);
        int error = failure_chance(FAILURE_CLIENT_NET, op->kind);
        op->result = error;
        if (op->kind == CLIENT_OP_CONNECT)
            s->open[op->conn] = error == 0;
        if (op->kind == CLIENT_OP_CLOSE)
            s->open[op->conn] = false;
        client_completed(s->client, op, s->now);
        if (copy.kind == CLIENT_OP_SEND && error == 0 && s->open[copy.conn])
            respond(s, &copy);
    }
}

/* Creates a cluster and returns the status of the call. */
static int make(void)
{
    struct scene s = {.now = {.mono_ns = 5000000000u, .wall_ms = 1700000000000u}};
    struct client_options options = {0};
    struct client_done done = {0};
    struct map map;
    int rc = client_create_unseeded(&options, 42, s.now, &s.client);
    if (rc == 0)
        rc = client_cluster_init(s.client, &plan_of_three, 3000, NULL, s.now, NULL);
    failure_check_status(rc, "client_cluster_init");
    if (rc != 0) {
        client_destroy(s.client);
        return rc;
    }
    play(&s);
    for (int i = 0; !client_next_done(s.client, &done); i++) {
        uint64_t at = client_deadline(s.client);
        if (at == UINT64_MAX || i == 1000) {
            failure_violation("cluster creation did not complete");
            break;
        }
        s.now.mono_ns = kho_max(at, s.now.mono_ns);
        client_tick(s.client, s.now);
        play(&s);
    }
    int status = done.status;
    const char *message = done.init.message;
    const uint8_t *map_bytes = done.init.map;
    size_t map_len = done.init.map_len;
    failure_check_status(status, "cluster creation");
    if (status != 0 && (message == NULL || message[0] == '\0'))
        failure_violation("cluster creation failed with %d but gave no message", status);
    if (status == 0 && (map_bytes == NULL || map_decode(map_bytes, map_len, &map) != 0 ||
                        map.node_count != NODES || !s.made[0]))
        failure_violation("cluster creation succeeded without a map");
    for (int i = 0; i < NODES; i++)
        if (s.open[i])
            failure_violation("connection %d was left open", i);
    client_destroy(s.client);
    return status;
}

void story_init(void)
{
    failure_begin();
    make();
    failure_end();
    failure_check_heap();
    if (make() != 0)
        failure_violation("cannot create a cluster after the failure ended");
    failure_check_heap();
}

/* --- Splitting files -------------------------------------------------------------------------- */

/* Counts a record. The files are well formed, so the only allowed error is a lack of memory. If a
 * header cannot be kept, that must end the file. */
static void reported(const struct splitter *s, int rc, int *records)
{
    *records += rc == 1;
    const bool lacks_header = s->refused && strstr(s->message, "memory for the header") != NULL;
    if (rc < 0 && !lacks_header)
        failure_violation("a valid record was rejected: %.300s", s->message);
}

/* Returns the number of records found, or -ENOMEM. */
static int split(const struct format *format, const char *text, size_t repeats)
{
    struct splitter_options options = {.format = format, .source = "file"};
    struct splitter s;
    struct format_record record;
    int records = 0, rc;
    splitter_init(&s, &options);
    for (size_t i = 0; i < repeats; i++) {
        size_t capacity, len = strlen(text);
        uint8_t *to = splitter_reserve(&s, &capacity);
        if (to == NULL) {
            /* The caller may give up here, or retry when memory is available. No data is lost. */
            to = splitter_reserve(&s, &capacity);
            if (to == NULL) {
                splitter_fini(&s);
                return -ENOMEM;
            }
        }
        KHO_ASSERT(capacity >= len);
        memcpy(to, text, len);
        splitter_filled(&s, len);
        while ((rc = splitter_next(&s, &record)) != 0)
            reported(&s, rc, &records);
    }
    splitter_end(&s);
    while ((rc = splitter_next(&s, &record)) != 0)
        reported(&s, rc, &records);
    splitter_fini(&s);
    return records;
}

void story_formats(void)
{
    static const struct {
        const struct format *format;
        const char *text;
        size_t repeats;
        int records;
    } files[] = {
        {&format_deb822, "Package: a\nTag: x,\n y\n\n", 5, 5},
        {&format_jsonl, "{\"id\":\"\\u0061\",\"n\":[1,2.5],\"o\":{\"x\":null}}\n", 5, 5},
        {&format_csv, "id,name\na,b\n", 5, 5}, /* repeated headers are skipped */
        {&format_lines, "one\n", 5, 5},
        {&format_records, "3 5 e84582f5c8fe2c1351ad8f295ea71283\nkeyvalue\nend 1\n", 1, 1},
        /* One record that arrives in many parts makes the buffer grow. */
        {&format_lines, "no end of this line in sight, it goes on and on, ", 20000, 1},
    };
    for (int pass = 0; pass < 2; pass++) {
        if (pass == 0)
            failure_begin();
        else
            failure_end();
        for (size_t i = 0; i < KHO_COUNT_OF(files); i++) {
            int records = split(files[i].format, files[i].text, files[i].repeats);
            bool excused = pass == 0 && failure_is(FAILURE_CLIENT_HEAP);
            if (records != files[i].records && !excused)
                failure_violation("%s: found %d records, expected %d", files[i].format->name,
                                  records, files[i].records);
            if (records > files[i].records)
                failure_violation("%s: too many records", files[i].format->name);
        }
        failure_check_heap();
    }
}
