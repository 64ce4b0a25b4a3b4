/* security.h: the options --secure, --audit, --encrypt and --certs, and how reports state them. */
#ifndef KHO_BENCH_UTIL_SECURITY_H
#define KHO_BENCH_UTIL_SECURITY_H

#include "bench/util/args.h"
#include "bench/util/report.h"

struct security_options {
    bool secure;       /* the local nodes enforce TLS and grants */
    bool audit;        /* the benchmark's collections are audited */
    bool encrypt;      /* the local nodes encrypt their data */
    const char *certs; /* an admin's certificate directory for --cluster, or NULL */
};

/* The rows of an option table for a struct security_options at offset `at`. */
#define SECURE_OPTION(at)                                                                          \
    {                                                                                              \
        "secure", NULL, ARG_FLAG, (at) + offsetof(struct security_options, secure),                \
            .help =                                                                                \
                "Make the local nodes enforce TLS, and run the load as a service with a grant."    \
    }
#define AUDIT_OPTION(at)                                                                           \
    {                                                                                              \
        "audit", NULL, ARG_FLAG, (at) + offsetof(struct security_options, audit),                  \
            .help = "With --secure or --certs, log each access in the nodes' audit logs."          \
    }
#define ENCRYPT_OPTION(at)                                                                         \
    {                                                                                              \
        "encrypt", NULL, ARG_FLAG, (at) + offsetof(struct security_options, encrypt),              \
            .help = "Make the local nodes encrypt their data."                                     \
    }
#define CERTS_OPTION(at)                                                                           \
    {                                                                                              \
        "certs", "DIR", ARG_TEXT, (at) + offsetof(struct security_options, certs), 1,              \
            .help = "With --cluster, connect with this admin's certificate. Default: $KHO_CERTS."  \
    }

/* Checks the options against the value of --cluster, and applies KHO_CERTS. Returns 0, or -1 with
 * a message in `why`. */
int security_check(struct security_options *options, const char *cluster, char *why,
                   size_t why_size);
/* States in the report who runs the load: "off" (plaintext), "service" or "admin". The text omits
 * "off". It also states whether the load is audited, and whether the local nodes are encrypted. */
void security_report(struct report *report, const struct security_options *options);

#endif
