/* plan_print.c: see plan_print.h. */
#include "client/tools/cli/security/plan_print.h"

#include "client/tools/ops/base/memory.h"

static const char *const action_names[] = {[POLICY_ADD] = "add",
                                           [POLICY_CHANGE] = "change",
                                           [POLICY_REMOVE] = "remove",
                                           [POLICY_LEAVE] = "leave"};

void plan_print(FILE *out, const struct policy_plan *plan)
{
    for (size_t i = 0; i < plan->step_count; i++) {
        const struct policy_change *step = &plan->steps[i];
        const struct policy_entry *entry = &step->entry;
        bool is_collection = entry->subject == POLICY_COLLECTION;
        fprintf(out, "%-6s ", action_names[step->action]);

        /* A collection is named after its kind. Any other entry is prefixed with its collection,
         * which is empty if the entry applies to the whole cluster. */
        if (is_collection)
            fprintf(out, "%s %s", entry->word, entry->collection);
        else
            fprintf(out, "%s%s%s%s%s", entry->collection, entry->collection[0] != '\0' ? ": " : "",
                    entry->word, entry->key[0] != '\0' ? " " : "", entry->key);
        if (step->action == POLICY_LEAVE)
            fprintf(out, ": %s", step->reason);
        else if (step->action == POLICY_CHANGE)
            fprintf(out, " %s -> %s", step->before, entry->value);
        else if (!is_collection && entry->value[0] != '\0')
            fprintf(out, " %s", entry->value);
        fputc('\n', out);
    }
}

static const char *or_null(const char *text)
{
    return text[0] != '\0' ? text : NULL;
}

json_t *plan_json(const struct policy_plan *plan)
{
    json_t *steps = abort_if_null(json_array());
    for (size_t i = 0; i < plan->step_count; i++) {
        const struct policy_change *step = &plan->steps[i];
        const struct policy_entry *entry = &step->entry;
        json_array_append_new(steps,
                              json_pack("{s:s, s:s*, s:s, s:s*, s:s*, s:s*, s:s*}", "action",
                                        action_names[step->action], "collection",
                                        or_null(entry->collection), "entry", entry->word, "key",
                                        or_null(entry->key), "value", or_null(entry->value),
                                        "before", or_null(step->before), "reason", step->reason));
    }
    return steps;
}
