/* security.h: the options --secure, --insecure, --audit and --certs, and how reports state them. */
#ifndef KHO_BENCH_UTIL_SECURITY_H
#define KHO_BENCH_UTIL_SECURITY_H

#include "bench/util/args.h"
#include "bench/util/report.h"

struct security_options {
    bool secure;       /* the local nodes use TLS, grants, audit and encryption */
    bool insecure;     /* they use none of these */
    bool audit;        /* the benchmark's collections are audited */
    const char *certs; /* an admin's certificate directory for --cluster, or NULL */
};

/* The rows of an option table for a struct security_options at offset `at`. */
#define SECURE_OPTION(at)                                                                          \
    {                                                                                              \
        "secure", NULL, ARG_FLAG, (at) + offsetof(struct security_options, secure),                \
            .help = "Use local nodes with TLS, audit and encryption, and run the load as a "       \
                    "service with a grant. This is the default for local nodes."                   \
    }
#define INSECURE_OPTION(at)                                                                        \
    {                                                                                              \
        "insecure", NULL, ARG_FLAG, (at) + offsetof(struct security_options, insecure),            \
            .help = "Use local nodes without TLS, grants, audit and encryption."                   \
    }
#define AUDIT_OPTION(at)                                                                           \
    {                                                                                              \
        "audit", NULL, ARG_FLAG, (at) + offsetof(struct security_options, audit),                  \
            .help = "With --certs, log each access in the nodes' audit logs."                      \
    }
#define CERTS_OPTION(at)                                                                           \
    {                                                                                              \
        "certs", "DIR", ARG_TEXT, (at) + offsetof(struct security_options, certs), 1,              \
            .help = "With --cluster, connect with this admin's certificate. Default: $KHO_CERTS."  \
    }

/* Checks the options against the value of --cluster, and applies KHO_CERTS and the default. Returns
 * 0, or -1 with a message in `why`. */
int security_check(struct security_options *options, const char *cluster, char *why,
                   size_t why_size);
/* States in the report who runs the load: "off" (plaintext), "service" or "admin". The text omits
 * "off". It also states whether the load is audited. */
void security_report(struct report *report, const struct security_options *options);

#endif
