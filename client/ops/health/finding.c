/* finding.c: see finding.h. */
#include "client/ops/health/finding.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "client/ops/health/snapshot.h"

void finding_advise(struct finding *finding, const char *code, const char *text)
{
    const char *slot = strstr(text, "{node}");
    KHO_ASSERT(finding->advice.code == NULL && (slot == NULL || finding->node != NULL));
    finding->advice.code = code;
    finding->advice.text = slot == NULL ? ops_format("%s", text)
                                        : ops_format("%.*s%s%s", (int)(slot - text), text,
                                                     finding->node->name, slot + strlen("{node}"));
}

void finding_command(struct finding *finding, const char *format, ...)
{
    va_list list;
    KHO_ASSERT(finding->advice.code != NULL && finding->advice.command == NULL);
    va_start(list, format);
    if (vasprintf(&finding->advice.command, format, list) < 0)
        abort_if_null(NULL);
    va_end(list);
}

void finding_advise_renewal(struct finding *finding, const char *role, const char *name)
{
    finding_advise(finding, "renew_certificate",
                   "Renew the certificate, and install it. No restart is needed.");
    finding_command(finding, "kho cert issue %s %s --ca DIR --renew", role, name);
}

void finding_fini(struct finding *finding)
{
    free(finding->message);
    free(finding->advice.text);
    free(finding->advice.command);
}
