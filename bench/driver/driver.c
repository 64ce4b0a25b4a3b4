/* driver.c: owns the cluster, the collections and the report of one run (see driver.h). */
#include "bench/driver/driver.h"

#include <string.h>

#include <internal/base/clock.h>

#include "bench/util/chart.h"
#include "bench/util/interrupt.h"
#include "bench/util/message.h"
#include "bench/util/page.h"
#include "bench/util/transcript.h"

enum { LOCAL_STATS_MS = 30000, USAGE_INTERVAL_MS = 200 };

bool driver_fail(struct driver *d, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    vwarnx(format, arguments);
    va_end(arguments);
    d->failures++;
    return false;
}

bool driver_check(struct driver *d, int status, const char *what)
{
    return status == 0 || driver_fail(d, "%s: %s", what, kho_strerror(status));
}

bool driver_running(const struct driver *d)
{
    return d->failures == 0 && !interrupt_requested();
}

bool driver_init(struct driver *d, const char *name)
{
    if (report_check_path("--json", d->options.json) != 0 ||
        report_check_path("--html", d->options.html) != 0 ||
        (d->options.html != NULL && chart_check() != 0))
        return false;
    report_init(&d->report, name);
    report_reserve_stdout(&d->report, d->options.json);
    interrupt_catch();
    return true;
}

static const char *role_of(const struct driver_options *o)
{
    return o->secure ? "service" : o->certs != NULL ? "admin" : "off";
}

void driver_describe(struct driver *d)
{
    const struct driver_options *o = &d->options;
    struct report *report = &d->report;
    const char *variable = args_environment("KHO_CLUSTER");

    report_describe_start(report);
    if (o->cluster == NULL) {
        report_line(report, "Cluster", "%u new node%s on this machine", (unsigned)o->local,
                    o->local == 1 ? "" : "s");
        if (variable != NULL)
            report_line(report, "", "This run does not use KHO_CLUSTER.");
    } else {
        report_line(report, "Cluster", "the RUNNING CLUSTER at %s", o->cluster);
        if (variable != NULL && strcmp(variable, o->cluster) == 0)
            report_line(report, "",
                        "KHO_CLUSTER names it. To load new nodes instead, pass --local 3.");
    }

    json_object_set_new(report->root, "security", json_string(role_of(o)));
    json_object_set_new(report->root, "audit", json_false()); /* until describe_facts() knows */
}

static const char *plural(size_t count)
{
    return count == 1 ? "" : "s";
}

/* Reports the cluster as it is. The options say nothing about the size of a running cluster, or
 * about the audit setting of an existing collection. */
static void describe_facts(struct driver *d)
{
    const struct cluster_facts *facts = &d->collections.facts;
    const struct node_stats *nodes = &facts->nodes;
    const bool mixed = nodes->other_version[0] != '\0';
    struct report *report = &d->report;

    json_object_set_new(report->root, "cluster",
                        json_pack("{s:i, s:i, s:i, s:i, s:[s, s*]}", "nodes", (int)nodes->nodes,
                                  "shards", (int)facts->shards, "partitions",
                                  (int)facts->partitions, "replicas", (int)facts->replicas,
                                  "versions", nodes->version, mixed ? nodes->other_version : NULL));
    report_line(report, "Size",
                "%zu node%s of kho %s%s%s, with %zu shard%s in all and %u replica%s", nodes->nodes,
                plural(nodes->nodes), nodes->version, mixed ? " and " : "", nodes->other_version,
                facts->shards, plural(facts->shards), facts->replicas, plural(facts->replicas));

    json_object_set_new(report->root, "audit", json_boolean(facts->audited));
    if (d->collections.certs == NULL)
        report_line(report, "Security", "no TLS, encryption or audit");
    else
        report_line(report, "Security", "TLS and encryption, with the role %s; %s",
                    role_of(&d->options),
                    facts->audited ? "each access is audited" : "accesses are NOT audited");
    putchar('\n');
    fflush(stdout); /* A process that is forked later must not print the line again. */
}

static int nodes_start(struct driver *d, uint64_t records, uint64_t cached_bytes)
{
    const struct driver_options *o = &d->options;
    d->local = (struct local_cluster){.node_count = o->local,
                                      .shards = o->shards,
                                      .memory_bytes = o->memory_bytes,
                                      .secure = o->secure};
    if (o->memory_bytes == 0 && local_cluster_size_memory(&d->local, records, cached_bytes) != 0)
        return -1;
    return local_cluster_up(&d->local, o->dir);
}

bool driver_start(struct driver *d, struct collections collections, uint64_t records,
                  uint64_t cached_bytes)
{
    const struct driver_options *o = &d->options;
    const bool local = o->cluster == NULL;
    d->seeds = collections.seeds = local ? d->local.cluster : o->cluster;
    d->load_certs = o->secure ? d->local.service_certs : o->certs;
    collections.certs = o->secure ? d->local.admin_certs : o->certs;
    collections.service = o->secure ? LOCAL_SERVICE : NULL;
    collections.etcd = o->etcd;
    collections.etcd.password = o->etcd_password[0] != '\0' ? o->etcd_password : NULL;
    collections.audit = o->audit;
    if (local) /* Skip the capacity check, because a run may fill the nodes that it has started. */
        collections.records = collections.bytes = 0;
    d->collections = collections;
    if ((local && nodes_start(d, records, cached_bytes) != 0) ||
        collections_prepare(&d->collections) != 0)
        d->failures++;
    else
        describe_facts(d);
    return driver_running(d);
}

bool driver_connect(struct driver *d, struct connection **ret_connection)
{
    return driver_check(d, connection_open(ret_connection, d->seeds, d->load_certs), d->seeds);
}

bool driver_connect_admin(struct driver *d)
{
    connection_release(d->admin);
    d->admin = NULL;
    return !interrupt_overdue() &&
           driver_check(d, connection_open(&d->admin, d->seeds, d->collections.certs), d->seeds);
}

void driver_read_nodes(struct driver *d, uint32_t cluster_ms, struct node_stats *ret_stats)
{
    if (d->node_killed) {
        *ret_stats = (struct node_stats){.complete = false};
        return;
    }
    int error = node_stats_read(d->admin, d->local.up ? LOCAL_STATS_MS : cluster_ms, ret_stats);
    if (!driver_running(d))
        return;
    if (!d->local.up)
        d->failures += collections_check_usage(&d->collections, ret_stats) != 0;
    else if (node_stats_report_failed(ret_stats, "to read its log, repeat the run with --keep"))
        d->failures++;
    else if (!ret_stats->complete)
        driver_check(d, error != 0 ? error : KHO_EUNAVAILABLE,
                     "cannot read the status of every local node");
}

bool driver_watch_usage(struct driver *d, struct connection *connection)
{
    if (d->options.cluster == NULL || !driver_running(d))
        return driver_running(d);

    if (d->usage.pending && d->usage.query.waited.done) {
        d->usage.pending = false;
        d->failures += collections_check_usage(&d->collections, &d->usage.query.stats) != 0;
    } else if (!d->usage.pending && clock_ms() >= d->usage.due_ms) {
        d->usage.pending = node_stats_start(connection, COLLECTIONS_CHECK_MS, &d->usage.query) == 0;
        d->usage.due_ms = clock_ms() + USAGE_INTERVAL_MS;
    }
    return driver_running(d);
}

void driver_kill_node(struct driver *d)
{
    if (driver_running(d) && !d->node_killed)
        d->failures += local_cluster_kill(&d->local, d->local.node_count - 1) != 0;
    d->node_killed = true;
}

int driver_finish(struct driver *d)
{
    const struct driver_options *o = &d->options;
    d->failures += interrupt_report();
    json_object_set_new(d->report.root, "interrupted", json_boolean(interrupt_requested()));
    connection_release(d->admin);
    if (o->cluster != NULL && collections_cleanup(&d->collections, o->keep) != 0)
        d->failures++;
    local_cluster_down(&d->local, o->keep);

    /* The reports come last, so that they have the messages of the cleanup too. */
    json_object_set_new(d->report.root, "messages", transcript_lines());
    if (o->html != NULL && page_write(&d->report, d->failures == 0, o->html) != 0)
        d->failures++;
    if (o->json != NULL && report_write(&d->report, d->failures == 0, o->json) != 0)
        d->failures++;
    report_fini(&d->report);
    return d->failures == 0 ? 0 : 1;
}
