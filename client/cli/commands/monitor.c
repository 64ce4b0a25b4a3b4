/* monitor.c: the command `kho monitor`. The directory monitor/ implements it. */
#include <internal/program/logger.h>

#include "client/cli/commands/commands.h"
#include "client/http/server.h"
#include "client/agent/monitor/monitor.h"

static const struct option_spec monitor_options[] = {
    {"listen", "HOST:PORT", "Address of the HTTP server (default: " HTTP_LISTEN_DEFAULT ")."},
    {"https-cert", "FILE", "Serve HTTPS with this PEM certificate, followed by its intermediates."},
    {"https-key", "FILE",
     "The private key of --https-cert. Both files are reloaded if they change."},
    {"insecure", NULL, "Allow plain HTTP at a --listen address that other machines can reach."},
    {"interval", "TIME", "Time between checks of the cluster (default: 5s)."},
    {"no-probe", NULL, "Write nothing to the cluster, not even the probe's records."},
    {"config", "FILE", "Read KHO_CLUSTER, KHO_ETCD and KHO_MONITOR (further options) from FILE."},
    LOG_LEVEL_OPTION,
    {NULL, NULL, NULL},
};

const struct command command_monitor = {
    .words = "monitor",
    .arguments = "",
    .summary = "Serve a status page, metrics and a health check.",
    .details = "Checks the cluster as 'kho status' does, and serves the latest result over HTTP "
               "until SIGTERM:\n\n"
               "/\tA read-only status page.\n"
               "/metrics\tMetrics for Prometheus.\n"
               "/health\tThe status 200, or 503 if the cluster is unavailable or the result is "
               "stale.\n"
               "/status.json\tThe data of the status page.\n\n"
               "The monitor also runs while no node responds. It logs every change of the cluster; "
               "with --json each line is an object. Its default --deadline is 3s. SIGHUP reloads "
               "the configuration files.\n\n"
               "In a secured cluster, --certs names a monitor's certificate. The server has no "
               "passwords. It shows the names and addresses of nodes, the names of collections and "
               "principals, and the grants, but no keys or values.",
    .examples = "kho monitor\n"
                "kho monitor --listen 10.0.0.5:7780 --https-cert web.pem --https-key web.key",
    .options = monitor_options,
    .run = monitor_run,
};
