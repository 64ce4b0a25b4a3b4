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

/* Returns true if the command at the start of `text` connects to the cluster as the reader. */
static bool connects(const char *text)
{
    static const char *const others[] = {"kho audit ", "kho cert issue", "kho cert show",
                                         "kho cluster init", "kho local "};
    for (size_t i = 0; i < KHO_COUNT_OF(others); i++)
        if (text == strstr(text, others[i]))
            return false;
    return text == strstr(text, "kho ");
}

void finding_add_options(struct finding *finding, const char *options)
{
    char **text = &finding->advice.text, **command = &finding->advice.command;
    if (finding->advice.code == NULL)
        return;
    size_t done = 0;
    for (const char *quote; (quote = strcasestr(*text + done, "run '")) != NULL;) {
        quote += strlen("run '");
        const char *added = connects(quote) ? options : "";
        size_t end = (size_t)(quote - *text) + strcspn(quote, "'");
        ops_splice(text, end, 0, added);
        done = end + strlen(added);
    }
    if (*command != NULL && connects(*command))
        ops_splice(command, strlen(*command), 0, options);
}

void finding_fini(struct finding *finding)
{
    free(finding->message);
    free(finding->advice.text);
    free(finding->advice.command);
}
