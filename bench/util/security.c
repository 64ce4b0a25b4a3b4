/* security.c: checks the options of security.h, and reports them. */
#include "bench/util/security.h"

#include <stdio.h>
#include <stdlib.h>

int security_check(struct security_options *options, const char *cluster, char *why,
                   size_t why_size)
{
    const char *variable = getenv("KHO_CERTS");
    if (cluster != NULL && options->secure)
        return args_fail(why, why_size,
                         "--secure applies only to local nodes; with --cluster, use --certs");
    if (cluster != NULL && options->encrypt)
        return args_fail(why, why_size, "--encrypt applies only to local nodes");
    if (cluster == NULL && options->certs != NULL)
        return args_fail(why, why_size, "--certs needs --cluster; for local nodes, use --secure");
    if (cluster != NULL && options->certs == NULL && variable != NULL && *variable != '\0')
        options->certs = variable;
    if (options->audit && !options->secure && options->certs == NULL)
        return args_fail(why, why_size, "--audit needs --secure, or --cluster with --certs");
    return 0;
}

void security_report(struct report *report, const struct security_options *options)
{
    const char *role = options->secure ? "service" : options->certs != NULL ? "admin" : NULL;
    json_object_set_new(report->root, "security", json_string(role != NULL ? role : "off"));
    if (role != NULL)
        printf("%-22s %14s\n", "security", role);
    json_object_set_new(report->root, "audit", json_boolean(options->audit));
    if (options->audit)
        printf("%-22s %14s\n", "audit", "on");
    json_object_set_new(report->root, "encrypt", json_boolean(options->encrypt));
    if (options->encrypt)
        printf("%-22s %14s\n", "encryption", "on");
    fflush(stdout); /* A process that is forked later must not print the line again. */
}
