/* security.c: checks the options of security.h, and reports them. */
#include "bench/util/security.h"

int security_check(struct security_options *options, const char *cluster, char *why,
                   size_t why_size)
{
    if (options->secure && options->insecure)
        return args_fail(why, why_size, "give only one of --secure and --insecure");
    if (cluster != NULL && (options->secure || options->insecure))
        return args_fail(why, why_size,
                         "--%s applies only to local nodes; a secured --cluster needs --certs",
                         options->secure ? "secure" : "insecure");
    options->secure = cluster == NULL && !options->insecure;
    if (cluster == NULL && options->certs != NULL)
        return args_fail(why, why_size, "--certs needs --cluster");
    if (cluster != NULL && options->certs == NULL)
        options->certs = args_environment("KHO_CERTS");
    if (options->audit && !options->secure && options->certs == NULL)
        return args_fail(why, why_size, "--audit needs a secured cluster");
    options->audit |= options->secure;
    return 0;
}

void security_report(struct report *report, const struct security_options *options)
{
    const char *role = options->secure ? "service" : options->certs != NULL ? "admin" : NULL;
    json_object_set_new(report->root, "security", json_string(role != NULL ? role : "off"));
    json_object_set_new(report->root, "audit", json_boolean(options->audit));
    if (role != NULL)
        report_line(report, "Security", "TLS and encryption, with the role %s%s", role,
                    options->audit ? "; each access is audited" : "");
}
