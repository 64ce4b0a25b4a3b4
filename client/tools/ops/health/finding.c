/* finding.c: see finding.h. */
#include "client/tools/ops/health/finding.h"

#include <stdlib.h>

#include "client/tools/ops/health/snapshot.h"

/* Returns the fact of that name, or NULL. */
static const struct fact *fact_find(const struct fact *facts, const char *name)
{
    for (; facts != NULL && facts->name != NULL; facts++)
        if (strcmp(facts->name, name) == 0)
            return facts;
    return NULL;
}

/* Returns what a placeholder stands for, or NULL if its fact is missing. It may change `name`. */
static const char *value_of(const struct snapshot *snapshot, const struct finding *finding,
                            const struct fact *facts, char *name)
{
    const struct finding_reader *reader = &snapshot->reader;
    const struct fact *common =
        FACTS({"node", finding->node != NULL ? finding->node->name : NULL},
              {"options", reader->options != NULL ? reader->options : ""},
              {"certs", reader->certs != NULL ? reader->certs : "DIR"},
              {"ca", reader->ca != NULL ? reader->ca : "DIR"}, {"inventory", reader->inventory});

    /* A placeholder such as {node|nodes} has a singular and a plural. The fact "count" chooses. */
    bool has_forms = strchr(name, '|') != NULL;
    const struct fact *fact = fact_find(facts, has_forms ? "count" : name);
    if (fact == NULL)
        fact = fact_find(common, name);
    if (fact == NULL || fact->value == NULL)
        return NULL;

    if (!has_forms)
        return fact->value;
    const char *singular = strsep(&name, "|");
    return strcmp(fact->value, "1") == 0 ? singular : name;
}

/* Returns the filled template, for the caller to free. Returns NULL if there is no template, or if
 * a fact is missing. Values may be untrusted, so they are not searched for placeholders. */
static char *render(const struct snapshot *snapshot, const struct finding *finding,
                    const struct fact *facts, const char *template)
{
    if (template == NULL)
        return NULL;
    char *copy = ops_format("%s", template), *rest = copy;
    char *text = ops_format("%s", strsep(&rest, "{"));
    while (text != NULL && rest != NULL) {
        const char *value = value_of(snapshot, finding, facts, strsep(&rest, "}"));
        char *start = text;
        text = value != NULL ? ops_format("%s%s%s", start, value, strsep(&rest, "{")) : NULL;
        free(start);
    }
    free(copy);
    return text;
}

/* Like render(). If an argument of a command of kho begins with '-', it moves the arguments behind
 * the options and "--". */
static char *render_command(const struct snapshot *snapshot, const struct finding *finding,
                            const struct fact *facts, const char *template)
{
    const char *last = template != NULL ? strstr(template, "{options}") : NULL;
    if (last == NULL)
        return render(snapshot, finding, facts, template);

    /* The command's own words are in lower case, and its arguments are not. */
    const char *first = strstr(template, " --"), *options = first != NULL ? first : last;
    const int words_len = (int)strspn(template, "abcdefghijklmnopqrstuvwxyz -");
    const int len = (int)(options - template) - words_len;
    char *arguments = ops_format(" %.*s", len > 0 ? len : 0, template + words_len);
    char *filled = render(snapshot, finding, facts, arguments);

    /* The option --all stands in place of the arguments. */
    char *chosen = filled != NULL && strstr(filled, " -") != NULL && strcmp(filled, " --all") != 0
                       ? ops_format("%.*s%s --%s", words_len - 1, template, options, arguments)
                       : ops_format("%s", template);

    char *command = render(snapshot, finding, facts, chosen);
    free(chosen);
    free(filled);
    free(arguments);
    return command;
}

struct finding *finding_add(struct snapshot *snapshot, enum finding_code code,
                            const struct snapshot_node *node, const struct fact *facts)
{
    const struct finding_kind *kind = &finding_kinds[code];
    enum severity severity = kind->severity;

    /* The severities are ordered from the worst. A lapse is first listed as a warning, and
     * problems_conclude() later moves it to the problems. */
    bool is_problem = severity <= SEVERITY_CONDITION;
    struct finding *finding =
        is_problem ? LIST_PUSH(snapshot->problems) : LIST_PUSH(snapshot->warnings);
    *finding =
        (struct finding){.code = kind->code,
                         .kind = kind,
                         .node = node,
                         .cause = is_problem && node != NULL ? node->cause : 0,
                         .lapse = severity == SEVERITY_LAPSE || severity == SEVERITY_FAILOVER};

    /* The second message is for the case that a fact of the first one is missing. */
    const char *message =
        severity == SEVERITY_CONDITION ? "Node {node}: {condition}." : kind->messages[0];
    finding->message = render(snapshot, finding, facts, message);
    if (finding->message == NULL)
        finding->message = render(snapshot, finding, facts, kind->messages[1]);
    KHO_ASSERT(finding->message != NULL);

    /* If there are several remedies, the caller chooses one. */
    if (kind->remedies[0] != REMEDY_NONE && kind->remedies[1] == REMEDY_NONE)
        finding_advise(snapshot, finding, kind->remedies[0], facts);

    if (severity == SEVERITY_OUTAGE)
        snapshot->verdict = KHO_UNAVAILABLE;
    else if (is_problem && snapshot->verdict == KHO_HEALTHY)
        snapshot->verdict = KHO_DEGRADED;
    return finding;
}

static struct advice advice_of(const struct snapshot *snapshot, const struct finding *finding,
                               enum remedy_code code, const struct fact *facts)
{
    const struct remedy *remedy = &finding_remedies[code];

    /* The remedy must be one that the table lists for this finding. REMEDY_NONE ends that list. */
    for (const enum remedy_code *listed = finding->kind->remedies; *listed != code; listed++)
        KHO_ASSERT(*listed != REMEDY_NONE);

    char *text = render(snapshot, finding, facts, remedy->text.en), *command = NULL;
    KHO_ASSERT(text != NULL);

    /* Prefer the playbook, which can be rendered only if the inventory is known. A local cluster
     * has no systemd units, so it gets no command that needs them. */
    if (remedy->playbook != NULL) {
        char *template = ops_format("cd {inventory} && ansible-playbook /usr/share/kho/ansible/%s",
                                    remedy->playbook);
        command = render(snapshot, finding, facts, template);
        free(template);
    }
    if (command == NULL) {
        const char *template =
            remedy->uses_systemd && snapshot->local_dir != NULL ? NULL : remedy->command;
        command = render_command(snapshot, finding, facts, template);
        KHO_ASSERT(command != NULL || template == NULL);
    } else if (remedy->playbook_note != NULL) {
        char *start = text;
        text = ops_format("%s %s", start, remedy->playbook_note);
        free(start);
    }

    return (struct advice){remedy->code, text, command};
}

void finding_advise(const struct snapshot *snapshot, struct finding *finding, enum remedy_code code,
                    const struct fact *facts)
{
    KHO_ASSERT(finding->advice.code == NULL);
    finding->advice = advice_of(snapshot, finding, code, facts);
}

void finding_set_last_resort(const struct snapshot *snapshot, struct finding *finding,
                             enum remedy_code code, const struct fact *facts)
{
    KHO_ASSERT(finding->advice.code != NULL && finding->last_resort.code == NULL);
    finding->last_resort = advice_of(snapshot, finding, code, facts);
}

void finding_reader_fini(struct finding_reader *reader)
{
    free(reader->options);
    free(reader->certs);
    free(reader->ca);
    free(reader->inventory);
}

void finding_fini(struct finding *finding)
{
    free(finding->message);
    free(finding->advice.text);
    free(finding->advice.command);
    free(finding->last_resort.text);
    free(finding->last_resort.command);
}
