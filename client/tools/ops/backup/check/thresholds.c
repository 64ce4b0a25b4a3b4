/* thresholds.c: see thresholds.h.
 *
 * Failure: if the file cannot be read, the check for losses fails, because the default threshold
 * could miss a loss. The job replaces such a file in its next round. */
#include "client/tools/ops/backup/check/thresholds.h"

#include <errno.h>
#include <stdlib.h>

#include "client/tools/ops/backup/check/census.h"
#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"

#define THRESHOLDS_FILE "thresholds"
#define SEPARATORS      ", \t\n"

/* --- Rules ------------------------------------------------------------------------------------ */

/* Returns the threshold that "N%" or "exempt" stands for, or 0 if the text is invalid. */
static unsigned percent_parse(const char *text)
{
    if (strcmp(text, "exempt") == 0)
        return CENSUS_EXEMPT;

    size_t digits = strspn(text, "0123456789");
    return digits <= 2 && strcmp(text + digits, "%") == 0 ? (unsigned)strtoul(text, NULL, 10) : 0;
}

static int add_rule(struct thresholds *thresholds, const char *text, struct ops_error *error)
{
    size_t len = strcspn(text, "=");
    struct threshold_rule rule = {.is_prefix = len > 0 && text[len - 1] == '*',
                                  .percent = text[len] == '=' ? percent_parse(text + len + 1) : 0};
    if (rule.percent == 0)
        return ops_fail(error, OPS_EUSAGE,
                        "'%s' has no valid threshold; write NAME=exempt, or a whole percentage "
                        "from NAME=1%% to NAME=99%%",
                        text);

    size_t name_len = len - rule.is_prefix;
    bool matches_all = rule.is_prefix && name_len == 0;
    if (!matches_all && !collection_name_valid(text, name_len))
        return ops_fail(error, OPS_EUSAGE,
                        "'%s' has no valid name; give a collection, or a prefix followed by *",
                        text);
    memcpy(rule.name, text, name_len);
    if (collection_is_reserved(rule.name))
        return ops_fail(error, OPS_EUSAGE,
                        "'%s' names a reserved collection, whose threshold is fixed; remove it",
                        text);

    for (size_t i = 0; i < thresholds->count; i++) {
        const struct threshold_rule *other = &thresholds->rules[i];
        if (other->is_prefix == rule.is_prefix && strcmp(other->name, rule.name) == 0)
            return ops_fail(error, OPS_EUSAGE, "'%.*s' has two thresholds; remove one", (int)len,
                            text);
    }

    *ARRAY_PUSH(thresholds->rules, thresholds->count) = rule;
    return 0;
}

int thresholds_parse(const char *text, struct thresholds *ret_thresholds, struct ops_error *error)
{
    struct thresholds thresholds = {0};
    char *copy = ops_format("%s", text);
    int rc = 0;
    for (char *rest = copy; rc == 0 && rest != NULL;) {
        const char *rule = strsep(&rest, SEPARATORS);
        if (rule[0] != '\0')
            rc = add_rule(&thresholds, rule, error);
    }
    free(copy);

    if (rc == 0)
        *ret_thresholds = thresholds;
    else
        thresholds_fini(&thresholds);
    return rc;
}

void thresholds_fini(struct thresholds *thresholds)
{
    free(thresholds->rules);
}

unsigned thresholds_percent(const struct thresholds *thresholds, const char *name)
{
    if (collection_is_reserved(name))
        return CENSUS_DEFAULT_PERCENT;

    unsigned percent = CENSUS_DEFAULT_PERCENT;
    size_t longest = 0;
    for (size_t i = 0; i < thresholds->count; i++) {
        /* A whole name includes its terminator, so it is longer than any prefix that matches. */
        const struct threshold_rule *rule = &thresholds->rules[i];
        size_t len = strlen(rule->name) + !rule->is_prefix;
        if (len >= longest && strncmp(rule->name, name, len) == 0) {
            longest = len;
            percent = rule->percent;
        }
    }
    return percent;
}

/* --- The file --------------------------------------------------------------------------------- */

/* Reads the text, which the caller frees. It is empty if the file is missing. A NUL ends the text
 * in the file, so that a truncated or zeroed file does not pass for one with fewer rules. Returns
 * 0, KHO_EDAMAGED or -errno. */
static int read_text(const char *path, char **ret_text)
{
    FILE *file = fopen(path, "re");
    if (file == NULL && errno != ENOENT)
        return -errno;
    if (file == NULL) {
        *ret_text = ops_copy(NULL, 0);
        return 0;
    }

    char *text = NULL;
    size_t capacity = 0;
    ssize_t len = getdelim(&text, &capacity, '\0', file);
    int rc = len > 0 && text[len - 1] == '\0' && fgetc(file) == EOF ? 0 : KHO_EDAMAGED;
    if (ferror(file))
        rc = -errno;
    fclose(file);

    if (rc == 0)
        *ret_text = text;
    else
        free(text);
    return rc;
}

int thresholds_save(const char *dir, const char *text, struct ops_error *error)
{
    char *path = ops_format("%s/" THRESHOLDS_FILE, dir), *saved = NULL;
    int rc = read_text(path, &saved);
    if (saved == NULL || strcmp(saved, text) != 0)
        rc = atomic_file_write_for_job(path, text, strlen(text) + 1);
    if (rc != 0)
        ops_fail(error, rc, "cannot write %s: %s; --alarm-threshold takes effect once it can", path,
                 kho_strerror(rc));

    free(saved);
    free(path);
    return rc;
}

int thresholds_load(const char *dir, struct thresholds *ret_thresholds, struct ops_error *error)
{
    char *path = ops_format("%s/" THRESHOLDS_FILE, dir), *text = NULL;
    int rc = read_text(path, &text);
    if (text != NULL && thresholds_parse(text, ret_thresholds, NULL) != 0)
        rc = KHO_EDAMAGED;
    if (rc != 0)
        ops_fail(error, rc,
                 "cannot read %s: %s; nothing is pruned until the backup job has replaced it", path,
                 rc == KHO_EDAMAGED ? "the file is damaged" : kho_strerror(rc));

    free(text);
    free(path);
    return rc;
}
