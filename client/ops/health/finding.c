/* finding.c: see finding.h. */
#include "client/ops/health/finding.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "client/ops/health/snapshot.h"

struct finding *finding_warn(struct snapshot *snapshot, const char *code,
                             const struct snapshot_node *node, char *message)
{
    struct finding *warning = LIST_PUSH(snapshot->warnings);
    *warning = (struct finding){.code = code, .node = node};
    warning->message = message;
    return warning;
}

void finding_advise(struct finding *finding, const char *code, const char *text)
{
    const char *slot = strchr(text, '{');
    KHO_ASSERT(finding->advice.code == NULL);
    finding->advice.code = code;
    if (slot == NULL) {
        finding->advice.text = ops_format("%s", text);
        return;
    }
    const char *name =
        slot == strstr(text, "{key}") ? finding->protection->key : finding->node->name;
    finding->advice.text =
        ops_format("%.*s%s%s", (int)(slot - text), text, name, strchr(slot, '}') + 1);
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
                   "Renew the certificate, and install it. No restart is needed. If its CA ends at "
                   "the same time, rotate the CA first.");
    finding_command(finding, "kho cert issue %s %s --ca DIR --renew", role, name);
}

void finding_fini(struct finding *finding)
{
    free(finding->message);
    free(finding->advice.text);
    free(finding->advice.command);
}
