/* story_real.c: runs the real kho-node, with its io_uring, threads and data directory, in a child
 * process, and uses libkho as a service would.
 *
 * Allocations are made to fail, either in the node or in the client. The node must serve or exit
 * cleanly, calls must return a valid status, and a restarted node must have every acknowledged
 * record. A put that reports -ENOMEM must not have stored its record. Threads race, so the N-th
 * allocation differs slightly between runs. */
#include "tests/failure/stories/stories.h"

#include <arpa/inet.h>
#include <errno.h>
#include <internal/api/admin.h>
#include <kho/blocking.h>
#include <netinet/in.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>
#include <uv.h>

enum { RECORDS = 4, VALUE = 300, LARGE = 400000, DEADLINE_MS = 1000, HEALTHY_DEADLINE_MS = 20000 };
enum { LINE_LENGTH = 260 }; /* more tags than the initial table of a queue has buckets */

struct real {
    char dir[64];
    char address[32];
    pid_t node;
    bool acked[RECORDS];
    bool sent[RECORDS]; /* a put was applied or in doubt, so the record may exist */
};

/* The main() of node/daemon/main.c, renamed by the build. */
int kho_node_main(int argc, char **argv);

/* --- The node --------------------------------------------------------------------------------- */

static int node_call(const char *const *words, int count)
{
    char *argv[16] = {0};
    KHO_ASSERT(count < 16);
    for (int i = 0; i < count; i++)
        argv[i] = strdup(words[i]);
    int code = kho_node_main(count, argv);
    for (int i = 0; i < count; i++)
        free(argv[i]);
    return code;
}

/* Starts the node in a child process. If `fails` is set, failures are injected into it. */
static void node_start(struct real *r, bool fails)
{
    const char *run[] = {"kho-node", "run",           r->dir, "--listen",  r->address, "--memory",
                         "128M",     "--connections", "16",   "--reserve", "0"};
    r->node = fork();
    KHO_ASSERT(r->node >= 0);
    if (r->node > 0)
        return;
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getenv("KHO_FAILURE_STACKS") == NULL && freopen("/dev/null", "w", stderr) == NULL)
        _exit(2);
    if (fails)
        failure_begin();
    int code = node_call(run, KHO_COUNT_OF(run));
    failure_end();
    failure_check_heap();
    failure_helper_ended();
    _exit(code);
}

/* Sends SIGTERM, and checks that the node exits cleanly. */
static void node_stop(struct real *r, bool must)
{
    int state = 0;
    kill(r->node, SIGTERM);
    while (waitpid(r->node, &state, 0) < 0 && errno == EINTR)
        ;
    /* SIGTERM kills a node that has not yet set up its signal handling. */
    if (!must && WIFSIGNALED(state) && WTERMSIG(state) == SIGTERM)
        return;
    if (WIFSIGNALED(state))
        failure_violation("the node was killed by signal %d", WTERMSIG(state));
    if (!failure_helper_has_ended())
        failure_violation("the node exited prematurely with code %d", WEXITSTATUS(state));
    if (must && WEXITSTATUS(state) != 0)
        failure_violation("the node exited with %d although no failure was injected",
                          WEXITSTATUS(state));
}

/* Chooses a port that is currently free. */
static void address_choose(struct real *r)
{
    struct sockaddr_in in = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof in;
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    KHO_ASSERT(fd >= 0 && bind(fd, (struct sockaddr *)&in, sizeof in) == 0);
    KHO_ASSERT(getsockname(fd, (struct sockaddr *)&in, &len) == 0);
    close(fd);
    snprintf(r->address, sizeof r->address, "127.0.0.1:%u", (unsigned)ntohs(in.sin_port));
}

/* --- The cluster and its client --------------------------------------------------------------- */

struct made {
    int status;
    bool reported;
};

static void made(int status, const char *message, const void *map, size_t map_len, void *arg)
{
    struct made *m = arg;
    (void)map, (void)map_len;
    m->status = status;
    m->reported = true;
    if (status != 0 && message == NULL)
        failure_violation("cluster creation failed without a message");
}

static int cluster_make(const struct real *r, uint32_t deadline_ms)
{
    struct kho_cluster_plan plan = {.addresses = r->address, .partitions = 16};
    struct made m = {0};
    uv_loop_t loop;
    if (uv_loop_init(&loop) != 0)
        failure_violation("cannot create the event loop");
    int rc = kho_cluster_init(&loop, &plan, deadline_ms, made, &m);
    uv_run(&loop, UV_RUN_DEFAULT);
    if (uv_loop_close(&loop) != 0)
        failure_violation("a handle was left open on the event loop");
    if (rc == 0 && !m.reported)
        failure_violation("cluster creation did not complete");
    failure_check_status(rc, "kho_cluster_init");
    failure_check_status(m.status, "cluster creation");
    return rc != 0 ? rc : m.status;
}

/* Creates the cluster, with up to `tries` attempts, because a node accepts connections only a
 * moment after its start. */
static int cluster_make_soon(const struct real *r, uint32_t deadline_ms, int tries)
{
    int rc = -ECONNREFUSED;
    for (int i = 0; i < tries && (rc == -ECONNREFUSED || rc == KHO_EDEADLINE); i++) {
        if (i > 0)
            usleep(20000);
        rc = cluster_make(r, deadline_ms);
    }
    return rc;
}

static void value_fill(uint8_t *value, size_t len, int i)
{
    for (size_t k = 0; k < len; k++)
        value[k] = (uint8_t)(k * 31 + k / 256 + (size_t)i);
}

static size_t value_len(int i)
{
    return i == RECORDS - 1 ? LARGE : VALUE;
}

static void put(struct real *r, struct kho_blocking *client, int i, uint32_t deadline_ms)
{
    static uint8_t value[LARGE];
    char key[16];
    struct kho_completion results;
    snprintf(key, sizeof key, "key-%d", i);
    value_fill(value, value_len(i), i);
    struct kho_item item = {
        .key = key, .key_len = strlen(key), .value = value, .value_len = value_len(i)};
    int status = kho_blocking_put(client, "real", &item, deadline_ms, &results);
    bool applied = results.count == 1 && results.records[0].outcome == KHO_APPLIED;
    failure_check_status(status, "a put");
    if ((status == 0) != applied)
        failure_violation("a put ended with %d, but was %sapplied", status, applied ? "" : "not ");
    r->acked[i] |= applied;
    r->sent[i] |= results.count == 1 && results.records[0].outcome != KHO_NOT_APPLIED;
    kho_completions_release(&results, 1);
}

static void get(const struct real *r, struct kho_blocking *client, int i, uint32_t deadline_ms,
                bool must)
{
    static uint8_t value[LARGE];
    char key[16];
    struct kho_completion results;
    snprintf(key, sizeof key, "key-%d", i);
    value_fill(value, value_len(i), i);
    struct kho_item item = {.key = key, .key_len = strlen(key)};
    int status = kho_blocking_get(client, "real", &item, deadline_ms, &results);
    failure_check_status(status, "a get");
    if (status == KHO_ENOTFOUND && r->acked[i])
        failure_violation("record %d was not found, although it was acknowledged", i);
    if (status == 0 && !r->sent[i])
        failure_violation("record %d exists, although its put reported that it wrote nothing", i);
    if (must && status != 0 && status != KHO_ENOTFOUND)
        failure_violation("record %d cannot be read after the failure ended: %d", i, status);
    if (status == 0 && (results.records[0].value_len != value_len(i) ||
                        memcmp(results.records[0].value, value, value_len(i)) != 0))
        failure_violation("record %d: wrong bytes", i);
    kho_completions_release(&results, 1);
}

/* Scans the collection, and continues after one failed page. If the scan reaches its end, it must
 * have returned each acknowledged record once. */
static void scan(const struct real *r, struct kho_blocking *client, uint32_t deadline_ms)
{
    const struct kho_request pages = {
        .operation = KHO_OP_SCAN, .deadline_ms = deadline_ms, .collection = "real", .scan = 1};
    int seen[RECORDS] = {0};
    bool done = false;
    for (int failures = 0; !done && failures < 2;) {
        struct kho_completion page;
        int status = kho_blocking_call(client, &pages, &page);
        failure_check_status(kho_min(status, 0), "a scan");
        failures += status < 0;
        for (size_t i = 0; i < page.count; i++)
            seen[((const char *)page.records[i].key)[strlen("key-")] - '0']++;
        done = page.done;
        kho_completions_release(&page, 1);
    }
    kho_queue_scan_close(kho_blocking_queue(client), pages.scan);
    for (int i = 0; done && i < RECORDS; i++)
        if (r->acked[i] && seen[i] != 1)
            failure_violation("a scan returned record %d %d times", i, seen[i]);
}

/* Follows a collection with one record, and continues after one failed page. If the feed
 * catches up, it must have delivered the record. */
static void follow(struct kho_blocking *client, uint32_t deadline_ms, bool must)
{
    const struct kho_item item = {.key = "k", .key_len = 1, .value = "v", .value_len = 1};
    const struct kho_request feed = {
        .operation = KHO_OP_FEED, .deadline_ms = deadline_ms, .collection = "fed", .scan = 2};
    size_t delivered = 0;
    bool done = false;
    const struct kho_request creation = {
        .operation = KHO_OP_COLLECTION_CREATE, .collection = "fed", .deadline_ms = deadline_ms};
    failure_check_status(kho_blocking_call(client, &creation, NULL), "creating a collection");
    bool stored = kho_blocking_put(client, "fed", &item, deadline_ms, NULL) == 0;
    for (int failures = 0; stored && !done && failures < 2;) {
        struct kho_completion page;
        int status = kho_blocking_call(client, &feed, &page);
        failure_check_status(status, "a feed");
        if ((status == 0) != (page.feed_cursor != NULL))
            failure_violation("a page of a feed ended with %d, and its cursor disagrees", status);
        failures += status < 0;
        delivered += page.count;
        done = page.done;
        kho_completions_release(&page, 1);
    }
    kho_queue_scan_close(kho_blocking_queue(client), feed.scan);
    if (done ? delivered != 1 : must)
        failure_violation("a feed delivered %zu of 1 records", delivered);
}

/* Fills the line of a queue whose seed refuses connections, so that its table of tags grows and its
 * first request ends with a detail. Each request that is not refused must have one completion. */
static void fill_line(void)
{
    struct kho_options *options = kho_options_create();
    struct kho_queue *queue;
    struct kho_completion completion;
    int owed = 0;
    kho_options_set(options, "cluster", "127.0.0.1:1");
    kho_options_set(options, "inflight_bytes_max", "1");
    int status = kho_queue_open(options, &queue);
    kho_options_destroy(options);
    failure_check_status(status, "kho_queue_open");
    if (status != 0)
        return;
    for (uint64_t tag = 1; tag <= LINE_LENGTH; tag++) {
        struct kho_request request = {.tag = tag, .operation = KHO_OP_CONNECT, .deadline_ms = 30};
        status = kho_queue_submit(queue, &request);
        failure_check_status(kho_min(status, 0), "kho_queue_submit");
        owed += status >= 0;
    }
    kho_queue_shutdown(queue);
    while (kho_queue_take(queue, &completion, 1, -1) == 1) {
        failure_check_status(completion.status, "a request in line");
        owed -= completion.operation != KHO_OP_EVENT;
        kho_completions_release(&completion, 1);
    }
    kho_queue_destroy(queue);
    if (owed != 0)
        failure_violation("%d requests have no completion", owed);
}

/* No key contains the separator, so the group of a record is that record alone. */
static void list_group(struct kho_blocking *client, const struct kho_result *record,
                       uint32_t deadline_ms, bool must)
{
    struct kho_completion group;
    const struct kho_item keys[4] = {{.key = record->key, .key_len = record->key_len}};
    const struct kho_request request = {.operation = KHO_OP_LIST_GROUP,
                                        .flags = KHO_REQUEST_ORDERED,
                                        .deadline_ms = deadline_ms,
                                        .collection = "real",
                                        .items = keys,
                                        .count = 100};
    int rc = kho_blocking_call(client, &request, &group);
    failure_check_status(rc < 0 ? rc : 0, "a list of a group");
    if (must && (rc != 0 || group.count != 1 || !group.done))
        failure_violation("a group of one record is listed with %zu records: %d", group.count, rc);
    kho_completions_release(&group, 1);
}

static void use(struct real *r, uint32_t deadline_ms, bool must)
{
    struct kho_blocking *client = NULL;
    struct kho_options *options = kho_options_create();
    struct kho_completion results;
    struct kho_cursor from = {{0}};
    char deadline[16];
    snprintf(deadline, sizeof deadline, "%u", deadline_ms);
    kho_options_set(options, "cluster", r->address);
    kho_options_set(options, "deadline_ms", deadline);
    kho_options_set(options, "unavailable_after_ms", deadline);
    int rc = kho_blocking_open(options, &client);
    kho_options_destroy(options);
    failure_check_status(rc, "kho_blocking_open");
    if (rc != 0 && must)
        failure_violation("cannot open a client after the failure ended: %d", rc);
    if (rc != 0)
        return;
    const struct kho_request creation = {.operation = KHO_OP_COLLECTION_CREATE,
                                         .collection = "real",
                                         .separator = "/",
                                         .deadline_ms = deadline_ms};
    rc = kho_blocking_call(client, &creation, NULL);
    failure_check_status(rc, "a collection create");
    if (rc != 0 && rc != KHO_ECOLLECTIONEXISTS && must)
        failure_violation("cannot create a collection after the failure ended: %d", rc);
    for (int i = 0; i < RECORDS; i++) {
        if (must)
            get(r, client, i, deadline_ms, true);
        put(r, client, i, deadline_ms);
        if (must && !r->acked[i])
            failure_violation("record %d cannot be written after the failure ended", i);
        if (!r->acked[i])
            break; /* the other puts would time out as well */
    }
    for (int i = 0; i < RECORDS && (must || r->acked[i]); i++)
        get(r, client, i, deadline_ms, must);
    const struct kho_request listing = {.operation = KHO_OP_LIST,
                                        .collection = "real",
                                        .cursor = from,
                                        .count = 100,
                                        .flags = KHO_REQUEST_WITH_VALUES,
                                        .deadline_ms = deadline_ms};
    rc = kho_blocking_call(client, &listing, &results);
    failure_check_status(rc < 0 ? rc : 0, "a list");
    if (rc == 0 && results.count > 0)
        list_group(client, &results.records[0], deadline_ms, must);
    kho_completions_release(&results, 1);
    scan(r, client, deadline_ms);
    if (r->acked[0])
        follow(client, deadline_ms, must);
    const struct kho_request refresh = {.operation = KHO_OP_COLLECTIONS,
                                        .deadline_ms = deadline_ms};
    failure_check_status(kho_blocking_call(client, &refresh, NULL), "listing collections");
    const struct kho_request reading = {.operation = KHO_OP_COUNTERS};
    failure_check_status(kho_blocking_call(client, &reading, NULL), "reading the counters");
    const struct kho_request flush = {.operation = KHO_OP_FLUSH, .deadline_ms = deadline_ms};
    failure_check_status(kho_blocking_call(client, &flush, NULL), "a flush");
    kho_blocking_close(client);
}

/* --- The story -------------------------------------------------------------------------------- */

static void dir_init(const struct real *r)
{
    const char *init[] = {"kho-node", "init", r->dir, "--segment-size", "32M", "--json"};
    if (node_call(init, KHO_COUNT_OF(init)) != 0)
        failure_violation("cannot initialise the data directory");
}

/* Reinitialises the data directory, as an admin would. A cluster creation that fails halfway leaves
 * a directory that belongs to the cluster but has no map, so it cannot hold records. */
static void dir_reinit(struct real *r)
{
    for (int i = 0; i < RECORDS; i++)
        if (r->acked[i])
            failure_violation("a data directory with records has lost its map");
    node_stop(r, true);
    if (!failure_remove_dir(r->dir))
        failure_violation("cannot remove the data directory");
    dir_init(r);
    node_start(r, false);
}

void story_real(void)
{
    struct real r = {.dir = "/var/tmp/kho-failures.XXXXXX"};
    if (mkdtemp(r.dir) == NULL || freopen("/dev/null", "w", stdout) == NULL)
        failure_violation("cannot create a temporary directory: %s", strerror(errno));
    failure_register_dir(r.dir);
    dir_init(&r);
    address_choose(&r);
    node_start(&r, true);
    failure_begin();
    if (cluster_make_soon(&r, DEADLINE_MS, 10) == 0)
        use(&r, DEADLINE_MS, false);
    fill_line();
    failure_end();
    node_stop(&r, false);
    node_start(&r, false);
    int rc = cluster_make_soon(&r, HEALTHY_DEADLINE_MS, 500);
    if (rc == KHO_ECLUSTER) {
        dir_reinit(&r);
        rc = cluster_make_soon(&r, HEALTHY_DEADLINE_MS, 500);
    }
    if (rc != 0 && rc != -EEXIST)
        failure_violation("cannot create a cluster after the failure ended: %d", rc);
    use(&r, HEALTHY_DEADLINE_MS, true);
    node_stop(&r, true);
    failure_check_heap();
}
