/* driver_options.h: the options that say where a benchmark runs, and where its report goes. */
#ifndef KHO_BENCH_DRIVER_DRIVER_OPTIONS_H
#define KHO_BENCH_DRIVER_DRIVER_OPTIONS_H

#include "bench/util/options.h"
#include "client/tools/ops/cluster/target.h"

struct driver_options {
    const char *cluster;      /* the addresses of a running cluster, or NULL for local nodes */
    const char *certs;        /* an admin's certificate directory for that cluster, or NULL */
    struct target_etcd etcd;  /* that cluster's etcd, without the password */
    char etcd_password[1024]; /* empty if there is none */
    uint64_t local;           /* the number of local nodes, or 0 */
    uint64_t shards;          /* the number of shards per local node */
    uint64_t memory_bytes;    /* limit per local node; 0 derives it from the number of records */
    const char *dir;          /* the parent of the local nodes' directory, or NULL */
    bool secure;              /* The local nodes use TLS, grants, audit and encryption. */
    bool audit;               /* The benchmark's collections are audited. */
    bool keep;                /* The collections, or the data of local nodes, are not removed. */
    const char *json, *html;  /* the paths of the report and of its page, or NULL */
};

/* Entries for option tables. DRIVER_OPTIONS is for all benchmarks, DRIVER_LOCAL_OPTIONS for those
 * that start nodes, and DRIVER_CLUSTER_OPTIONS for those that can also use a running cluster. */
/* clang-format off */
#define DRIVER_OPTIONS                                                                             \
    {"dir", "DIR", "Parent of the temporary directory. Default: $TMPDIR or /var/tmp."},            \
    {"json", "FILE", "Write the report as JSON to FILE, or to standard output if FILE is '-'."}
#define DRIVER_LOCAL_OPTIONS                                                                       \
    {"secure", NULL, "Use local nodes with TLS, audit and encryption, and run the load as a "      \
                     "service with a grant. This is the default for local nodes."},                \
    {"insecure", NULL, "Use local nodes without TLS, grants, audit and encryption."},              \
    {"keep", NULL, "Do not delete the benchmark's data at the end."},                              \
    DRIVER_OPTIONS
#define DRIVER_CLUSTER_OPTIONS                                                                     \
    {"local", "N", "Number of local nodes to start (3 by default), even if KHO_CLUSTER is set."},  \
    {"cluster", "LIST", "Load the running cluster at HOST:PORT,... instead of local nodes. "       \
                        "Default: $KHO_CLUSTER, unless an option for local nodes is given."},      \
    {"certs", "DIR", "With --cluster, use this admin's certificate. Default: $KHO_CERTS."},        \
    {"audit", NULL, "With --certs, log each access in the nodes' audit logs."},                    \
    {"etcd", "URL,...", "With --cluster, the etcd that is its authority. Default: $KHO_ETCD."},    \
    {"etcd-user", "NAME", "User name for etcd."},                                                  \
    {"etcd-password-file", "FILE", "File whose first line is that user's password."},              \
    {"etcd-ca", "FILE", "Trusted CA certificates for etcd. Default: those of the system."},        \
    {"etcd-cert", "FILE", "Client certificate for etcd."},                                         \
    {"etcd-key", "FILE", "Private key of that certificate."},                                      \
    DRIVER_LOCAL_OPTIONS
/* clang-format on */

/* Reads and checks the options. KHO_CLUSTER applies only if the command has the option --cluster.
 * The strings are borrowed. Returns false after args_fail(). */
bool driver_options_read(const struct args *args, struct driver_options *ret_options);

#endif
