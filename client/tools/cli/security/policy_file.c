/* policy_file.c: see policy_file.h.
 *
 * inih parses the names of the entries (setting.h). The sections are handled while the lines are
 * read, because inih would truncate a long name, and would not report a section without entries. */
#include "client/tools/cli/security/policy_file.h"

#include <errno.h>
#include <ini.h>
#include <search.h>
#include <stdlib.h>
#include <string.h>

#include <internal/program/lines.h>
#include <internal/program/setting.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"

/* --- Writing ---------------------------------------------------------------------------------- */

/* Returns true if the file has a section for a collection. `next` is the entry after it, or NULL.
 */
static bool has_section(const struct policy_entry *entry, const struct policy_entry *next)
{
    if (strcmp(entry->value, "filling") == 0 || strcmp(entry->word, "ledger") == 0)
        return false;
    return strcmp(entry->word, "hold") == 0 || (next != NULL && next->subject != POLICY_COLLECTION);
}

void policy_file_write(FILE *out, const struct kho_policy *policy)
{
    size_t count;
    struct policy_entry *entries = policy_entries(policy, &count);
    bool shown = true;
    fputs("# The policy of a kho cluster; see 'kho help policy apply'. Times are in "
          "UTC.\n\n[cluster]\n",
          out);

    /* The cluster's entries come first. Each collection is followed by its own entries, which are
     * omitted if it gets no section. */
    for (size_t i = 0; i < count; i++) {
        const struct policy_entry *entry = &entries[i];
        if (entry->subject == POLICY_COLLECTION)
            shown = has_section(entry, i + 1 < count ? entry + 1 : NULL);
        if (shown && entry->subject == POLICY_COLLECTION)
            fprintf(out, "\n[%s %s]\n", entry->word, entry->collection);
        else if (shown)
            fprintf(out, "%s = %s%s%s\n", entry->word, entry->key,
                    entry->key[0] != '\0' && entry->value[0] != '\0' ? " " : "", entry->value);
    }

    fputs("\n[end]\n", out);
    free(entries);
}

/* --- Reading ---------------------------------------------------------------------------------- */

/* Both are well beyond what a cluster holds, so that the plan can say how much is too much. */
enum { ENTRIES_MAX = 100000, COLLECTIONS_MAX = 2048 };

struct policy_line {
    struct policy_entry entry; /* first, so that policy_entry_compare() applies */
    int number;
};

struct reader {
    struct policy_file *file;
    struct line_reader lines;
    char *value;                            /* what follows the name in the current line */
    struct kho_collection_info *collection; /* that of the current section, or NULL */
    size_t entry_count;
    bool ended;
    int status; /* 0, or the error in the current line */
    struct ops_error *error;
};

static int line_of(const struct policy_file *file, const struct policy_entry *entry)
{
    struct policy_line *const *found = tfind(entry, &file->lines, policy_entry_compare);
    return found != NULL ? (*found)->number : 0;
}

static int line_add(struct reader *reader, const struct policy_entry *entry)
{
    struct policy_file *file = reader->file;
    int first = line_of(file, entry);
    if (first != 0)
        return ops_fail(reader->error, OPS_EUSAGE, "this repeats line %d; keep only one of them",
                        first);
    if (++reader->entry_count > ENTRIES_MAX || file->policy.collection_count > COLLECTIONS_MAX)
        return ops_fail(reader->error, OPS_EUSAGE,
                        "the file exceeds the limit of %d collections or %d entries, which no "
                        "cluster could hold; remove those that are unused",
                        COLLECTIONS_MAX, ENTRIES_MAX);

    const struct policy_line line = {*entry, reader->lines.number};
    abort_if_null(tsearch(ops_copy(&line, sizeof line), &file->lines, policy_entry_compare));
    return 0;
}

/* Begins the section whose heading is `line`. Returns 0 or an error. */
static int section_open(struct reader *reader, const char *line)
{
    struct policy_entry entry = {.subject = POLICY_COLLECTION};
    struct kho_collection_info info = {.name = entry.collection, .separator = -1};
    char word[16] = "";
    int len = 0;
    reader->collection = NULL;
    reader->ended = strcmp(line, "[end]") == 0;
    if (reader->ended || strcmp(line, "[cluster]") == 0)
        return 0;

    /* sscanf() stores `len` only if it has matched the closing bracket, which must end the line. */
    bool valid = sscanf(line, "[%15[a-z] %64[a-z0-9._-]]%n", word, entry.collection, &len) == 2 &&
                 line[len] == '\0';

    /* Of kho's own collections, a file may name only holds, the trash, and the two below. The
     * health collection is not audited, so its default differs. */
    if (valid && strcmp(word, "hold") == 0 && collection_is_reserved(info.name))
        info.kind = KHO_COLLECTION_HOLD;
    else if (valid && strcmp(word, "trash") == 0 && collection_is_reserved(info.name))
        info.state = KHO_COLLECTION_TRASHED;
    else if (!valid || strcmp(word, "collection") != 0)
        return ops_fail(reader->error, OPS_EUSAGE,
                        "invalid section %s: write [cluster] or [collection NAME], with up to 64 "
                        "of a-z 0-9 . _ - as the name",
                        line);
    else if (strcmp(info.name, HEALTH_COLLECTION) == 0)
        info.unaudited = 1;
    else if (strcmp(info.name, LAYOUT_COLLECTION) != 0 &&
             reserved_check(info.name, reader->error) != 0)
        return OPS_EUSAGE;

    reader->collection = policy_add_collection(&reader->file->policy, &info);
    return line_add(reader, &entry);
}

/* Gives inih the next line, up to its value. It handles the headings of sections itself. Returns
 * NULL at the end of the file or after an error, which ends the parsing. */
static char *line_cb(char *to, int size, void *arg)
{
    struct reader *reader = arg;
    if (reader->status != 0 || !line_reader_next(&reader->lines))
        return NULL;

    char *line = reader->lines.text + strspn(reader->lines.text, " \t");
    bool is_comment = setting_is_comment(line);
    reader->value = setting_split(line, to, (size_t)size);

    /* inih gets an empty line for a heading, so that its line numbers stay right. */
    if (*line == '[') {
        snprintf(to, (size_t)size, "\n");
        if (setting_is_comment(reader->value))
            *reader->value = '\0';
    }

    if (reader->lines.problem != NULL)
        reader->status = ops_fail(reader->error, OPS_EUSAGE, "%s", reader->lines.problem);
    else if (!is_comment && reader->ended)
        reader->status = ops_fail(reader->error, OPS_EUSAGE, "this follows [end]; move it up");
    else if (*line == '[')
        reader->status = section_open(reader, line);
    return reader->status == 0 ? to : NULL;
}

static int entry_cb(void *arg, const char *section, const char *word, const char *empty)
{
    struct reader *reader = arg;
    struct policy_entry entry;
    (void)section;
    (void)empty;

    /* A second auditor or grant after " ;" must not pass for a comment. */
    const bool is_list = strcmp(word, "auditor") == 0 || strchr(reader->value, '=') != NULL;
    const char *problem = setting_value(&reader->value, is_list ? SETTING_LIST : SETTING_NAME);
    if (problem != NULL) {
        reader->status = ops_fail(reader->error, OPS_EUSAGE, "%s: %s", word, problem);
        return 1;
    }

    reader->status = policy_entry_parse(&reader->file->policy, reader->collection, word,
                                        reader->value, &entry, reader->error);
    if (reader->status == 0)
        reader->status = line_add(reader, &entry);
    return 1;
}

int policy_file_read(struct policy_file *file, FILE *in, const char *path, struct ops_error *error)
{
    struct reader reader = {.file = file, .lines.in = in, .error = error};
    *file = (struct policy_file){0};
    int line = ini_parse_stream(line_cb, &reader, entry_cb, &reader);
    line_reader_fini(&reader.lines);
    if (ferror(in) || line < 0)
        return ops_fail(error, OPS_EUSAGE, "cannot read %s: %s", path, strerror(errno));
    if (line > 0)
        return ops_fail(error, OPS_EUSAGE, "%s, line %d: invalid syntax; write \"name = value\"",
                        path, line);
    if (reader.status != 0)
        return ops_fail(error, reader.status, "%s, line %d: %s", path, reader.lines.number,
                        error->message);
    if (!reader.ended)
        return ops_fail(error, OPS_EUSAGE,
                        "%s, line %d: the file ends without [end], so it may be truncated; if it "
                        "is complete, add that line",
                        path, reader.lines.number + 1);
    return 0;
}

void policy_file_fini(struct policy_file *file)
{
    policy_fini(&file->policy);
    tdestroy(file->lines, free);
}

int policy_file_line(const struct policy_file *file, const struct policy_entry *entry)
{
    struct policy_entry section = {.subject = POLICY_COLLECTION};
    memcpy(section.collection, entry->collection, sizeof section.collection);
    int line = line_of(file, entry);
    return line != 0 ? line : line_of(file, &section);
}
