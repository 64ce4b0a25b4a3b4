/* gateway.c: see gateway.h. The main thread checks the options, connects to the cluster and starts
 * the server. Once per second, it then reloads changed files, evicts slow clients and logs the
 * events of the client library.
 *
 * Failure: until a seed returns the map, the gateway retries, and connections wait in the socket's
 * backlog. After that, the client reconnects by itself, and requests fail while it cannot. The
 * gateway has no durable state, so it may be killed at any time. */
#include "client/tools/s3/gateway.h"

#include <fnmatch.h>
#include <malloc.h>

#include <internal/base/clock.h>

#include "client/tools/s3/protocol/cors.h"
#include "client/tools/s3/server.h"

#define LISTEN_DEFAULT "127.0.0.1:7790"

enum {
    DEFAULT_PORT = 7790,
    TICK_MS = 1000,
    RECONNECT_DELAY_MS = 2000,
    PROBE_INTERVAL_MS = 3000,
    PROBE_DEADLINE_MS = 500,
    MALLOC_ARENAS_MAX = 2,
    MALLOC_MMAP_BYTES_MIN = 2 << 20,
    MALLOC_TRIM_BYTES_MIN = 16 << 20
};

/* Refuses a domain that no request's host can end with. The gateway would take the first part of an
 * object's name for its bucket. */
static bool check_domain(const struct args *args)
{
    static const char rule[] = "give a host name such as s3.example.org, without a scheme, a port "
                               "or a leading '*' or '.'";
    const char *domain = args_text(args, "domain");
    if (domain == NULL || (domain[0] != '.' && strpbrk(domain, ":/*, ") == NULL))
        return true;
    return args_fail(args, "%s: %s", args_source(args, "domain"), rule);
}

static bool configure(struct job *job, const struct args *args)
{
    struct s3_server *server = job->state;
    server->memory_bytes = 0;
    if (!args_size_within(args, "memory", S3_MEMORY_MIN, UINT64_C(1) << 40, &server->memory_bytes))
        return false;
    if (!check_domain(args))
        return false;
    if (!cors_origins_valid(args_text(args, "cors-origins")))
        return args_fail(args,
                         "%s: list origins such as https://a.example,http://localhost:8000, in "
                         "lower case and without a path or a default port",
                         args_source(args, "cors-origins"));
    return args_flag(args, "access-keys") ||
           args_fail(args, "--access-keys FILE is required; 'kho-s3 add-key FILE NAME' creates it");
}

/* By default, glibc keeps the freed memory of up to eight arenas per core, and learns to keep even
 * the largest buffers. With these settings, it reuses an object's chunks and returns larger ones.
 */
static void tune_allocator(void)
{
    mallopt(M_ARENA_MAX, MALLOC_ARENAS_MAX);
    mallopt(M_MMAP_THRESHOLD, MALLOC_MMAP_BYTES_MIN);
    mallopt(M_TRIM_THRESHOLD, MALLOC_TRIM_BYTES_MIN);
}

static const char *table_dir(const struct args *args)
{
    return args_flag(args, "table-dir") ? args_text(args, "table-dir")
                                        : args_environment("RUNTIME_DIRECTORY");
}

/* Returns 0 once a node has returned the map, KHO_ECANCELED if the job must stop, or an error in
 * the options. Each attempt reads the certificate again. */
static int connect_client(struct job *job, const struct target *target,
                          struct kho_blocking **ret_client, struct ops_error *error)
{
    const struct s3_server *server = job->state;
    char write_bytes[24];
    snprintf(write_bytes, sizeof write_bytes, "%llu",
             (unsigned long long)server->capacity.client_write_bytes);

    struct kho_options *options;
    uint64_t outdated_ms = clock_ms() + KEY_TABLES_OUTDATED_MS;
    int rc;
    while ((rc = target_options(target, &options, error)) == 0) {
        kho_options_set_tool(options, false); /* the gateway is a service */
        kho_options_set(options, "inflight_bytes_max", write_bytes);
        kho_options_set(options, "retained_bytes_max", write_bytes);
        rc = kho_blocking_open(options, ret_client);
        kho_options_destroy(options);
        if (rc == 0)
            break;

        /* The tables of an earlier process cannot catch up now, and may hold erased or forbidden
         * keys. */
        if (kho_error_classify(rc) == KHO_CLASS_DENIED || clock_ms() > outdated_ms)
            key_tables_delete(table_dir(&job->started));

        job_report(job, LEVEL_WARNING, "no_cluster", rc, NULL,
                   "cannot get the cluster map from %s: %s; retrying", target->seeds,
                   *kho_blocking_detail() != '\0' ? kho_blocking_detail() : kho_strerror(rc));
        if (!job_sleep(job, RECONNECT_DELAY_MS))
            return KHO_ECANCELED;
    }
    return rc;
}

static void log_client_events(struct kho_blocking *client)
{
    struct kho_completion taken;
    while (kho_queue_take(kho_blocking_queue(client), &taken, 1, 0) == 1) {
        const struct kho_event *event = taken.event;
        logger_event(event->level == KHO_EVENT_ERROR     ? LEVEL_ERROR
                     : event->level == KHO_EVENT_WARNING ? LEVEL_WARNING
                                                         : LEVEL_INFO,
                     event->code, event->error, NULL, "%s", event->message);
        kho_completions_release(&taken, 1);
    }
}

/* Returns true if most nodes are reachable. The health check reports the result, so that its
 * callers, who need no access key, cause no work for the cluster. */
static bool probe(struct kho_blocking *client)
{
    struct kho_completion result;
    size_t nodes = 0, unreachable = 0;
    /* The client connects on demand. Asking for the newest map makes it try the nodes. */
    api_refresh_map(client, PROBE_DEADLINE_MS);

    const struct kho_request reading = {.operation = KHO_OP_COUNTERS};
    kho_blocking_call(client, &reading, &result);
    for (size_t i = 0; i < result.count; i++) {
        if (fnmatch("node.*.unreachable", result.counters[i].name, 0) == 0) {
            nodes++;
            unreachable += result.counters[i].value;
        }
    }
    kho_completions_release(&result, 1);
    return 2 * unreachable < nodes;
}

static void serve(struct job *job, struct s3_server *server)
{
    const char *url = server->listener.url;
    uint64_t probed_ms = clock_ms();
    job_ready(job);
    job_report(job, LEVEL_INFO, "serving", 0, json_pack("{s:s}", "url", url), "serving on %s", url);

    for (unsigned reloads = job->reloads; job_sleep(job, TICK_MS); reloads = job->reloads) {
        /* A SIGHUP rereads the file even if it seems unchanged. */
        access_keys_reload(&server->access_keys, job->reloads != reloads);
        https_reload(server->listener.https);
        s3_server_tick(server);
        for (unsigned i = 0; i < server->api.client_count; i++)
            log_client_events(server->api.clients[i]);

        if (clock_ms() - probed_ms >= PROBE_INTERVAL_MS) {
            server->is_healthy = probe(server->api.clients[0]);
            probed_ms = clock_ms();
        }
    }
    s3_server_drain(server);
}

/* Connects and serves. The caller releases whatever this has created. */
static int start(struct job *job, const struct target *target, struct ops_error *error)
{
    struct s3_server *server = job->state;
    const struct args *args = &job->started;
    int rc = 0;
    server->capacity = s3_capacity_plan(server->memory_bytes);
    while (rc == 0 && server->api.client_count < server->capacity.clients)
        rc = connect_client(job, target, &server->api.clients[server->api.client_count++], error);

    /* A request to stop while the gateway is still connecting is a normal end. */
    if (rc != 0)
        return rc == KHO_ECANCELED ? 0 : rc;

    access_keys_reload(&server->access_keys, false); /* Connecting may have taken long. */
    api_init(&server->api);
    server->api.target = target;
    server->api.cors_origins = args_text(args, "cors-origins");
    server->api.drops_metadata = args_flag(args, "drop-metadata");

    /* Only a secured cluster uses certificates, and its nodes always encrypt their files. */
    server->api.is_encrypted = target_certs(target) != NULL;
    server->domain = args_flag(args, "domain") ? args_text(args, "domain") : "localhost";
    server->is_healthy = true;

    rc = key_tables_create(server->api.clients[0], table_dir(args), server->capacity.table_bytes,
                           &server->api.tables, error);
    if (rc == 0)
        rc = s3_server_start(server, error);
    if (rc == 0)
        serve(job, server);
    return rc;
}

static int run(struct job *job, struct ops_error *error)
{
    struct s3_server *server = job->state;
    const struct args *args = &job->started;
    struct target target;
    tune_allocator();
    if (job_target(job, &target, error) != 0) {
        key_tables_delete(table_dir(args)); /* Its certificate may have expired, or be gone. */
        return error->status;
    }

    int rc = access_keys_init(&server->access_keys, args_text(args, "access-keys"), error);
    if (rc == 0)
        rc = listener_open(&server->listener, args, LISTEN_DEFAULT, DEFAULT_PORT, error);
    if (rc == 0) {
        rc = start(job, &target, error);
        listener_close(&server->listener);
    }

    key_tables_destroy(server->api.tables);
    for (unsigned i = 0; i < server->api.client_count; i++)
        kho_blocking_close(server->api.clients[i]);
    access_keys_fini(&server->access_keys);
    target_fini(&target);
    if (rc == 0)
        logger_event(LEVEL_INFO, "stopped", 0, NULL, "stopped");
    return rc;
}

static const struct option_spec gateway_options[] = {
    {"access-keys", "FILE", "The file of access keys (required). It is reloaded if it changes."},
    LISTENER_OPTIONS(LISTEN_DEFAULT),
    {"memory", "SIZE",
     "The most memory to use, without key tables and sockets; at least 256M (default: 3G, but at "
     "most half of the memory of the machine or container)."},
    {"domain", "NAME", "Accept BUCKET.NAME as the host of a bucket (default: localhost)."},
    {"cors-origins", "ORIGIN,...",
     "Let the pages of these origins, such as https://portal.example, call the gateway."},
    {"drop-metadata", NULL,
     "In buckets of records, drop user metadata and Content-Encoding instead of refusing them."},
    {"table-dir", "DIR",
     "Directory of the key tables for listings, which contain keys unencrypted (default: "
     "$RUNTIME_DIRECTORY if it is set, or else in memory)."},
    JOB_OPTIONS,
    {NULL, NULL, NULL},
};

const struct job_type gateway_job = {
    .command =
        {.words = "serve",
         .arguments = "",
         .summary = "Serve the collections of a cluster as S3 buckets.",
         .details =
             "The gateway runs until SIGTERM. It is one service: every caller with an "
             "access key gets the rights of --certs, within the limits of that key. The audit log "
             "records the key's name as the actor, followed by the signed header or parameter "
             "x-amz-kho-actor. Clients may use any region.\n\n"
             "Two paths need no access key:\n\n"
             "/-/health\tThe status 200, or 503 unless the gateway reaches most nodes.\n"
             "/-/metrics\tMetrics for Prometheus.\n\n"
             "With 3G of memory, the gateway serves 2,400 requests at once, and uses up to "
             "six "
             "cores for libkho. One access key can have 1,600 transfers of objects. The gateway "
             "responds "
             "with 503 SlowDown if it is overloaded. It closes a connection that sends no signed "
             "request within 10 seconds, is idle for a minute, or transfers less than 1 KB per "
             "second. During an overload, it also ends transfers below 64 KB per second.",
         .examples = "kho-s3 serve --access-keys keys --certs pki/service/tax\n"
                     "kho-s3 serve --config /etc/kho/kho-s3-tax.conf",
         .options = gateway_options},
    .state_size = sizeof(struct s3_server),
    .configure = configure,
    .run = run,
};
