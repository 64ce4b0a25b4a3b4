/* events.c: decides which trace lines matter, and which node each belongs to. */
#include "tests/sim/hunt/events.h"

#include <ctype.h>

void events_init(struct events *e, uint32_t key)
{
    memset(e, 0, sizeof *e);
    e->key = key;
}

static bool starts_with(const char *line, const char *prefix)
{
    return strncmp(line, prefix, strlen(prefix)) == 0;
}

/* Parses a node name such as "n2", or a shard name such as "n2.1", at the start of `text`. Returns
 * its length, or 0 if there is none. */
static size_t parse_node_name(const char *text, unsigned *ret_node)
{
    if (text[0] != 'n' || !isdigit((unsigned char)text[1]))
        return 0;
    size_t len = 2;
    while (isdigit((unsigned char)text[len]) || text[len] == '.')
        len++;
    *ret_node = (unsigned)(text[1] - '0');
    return len;
}

/* Returns the first node that a line names, or -1. */
static int node_of(const char *line)
{
    unsigned node;
    if (starts_with(line, "round ") || starts_with(line, "plan"))
        return -1;
    for (const char *at = line; *at != '\0'; at++) {
        if (at != line && isalnum((unsigned char)at[-1]))
            continue;
        if (parse_node_name(at, &node) > 0)
            return (int)node;
        if (starts_with(at, "node ") && isdigit((unsigned char)at[5]))
            return at[5] - '0';
    }
    return -1;
}

uint32_t events_key(const char *failure)
{
    const char *at = strstr(failure, "key ");
    return at != NULL && isdigit((unsigned char)at[4]) ? (uint32_t)strtoul(at + 4, NULL, 10)
                                                       : EVENTS_NO_KEY;
}

static bool mentions_key(const struct events *e, const char *line)
{
    return e->key != EVENTS_NO_KEY && events_key(line) == e->key;
}

/* Selects among a node's own lines: starts, phases, warnings, errors and disk faults. */
static bool is_relevant_node_line(const char *line)
{
    unsigned node;
    size_t len = parse_node_name(line, &node);
    if (len == 0)
        return false;
    const char *rest = line + len;
    if (starts_with(rest, ": ["))
        return rest[3] != '1' || strstr(rest, "is ready") != NULL;
    return starts_with(rest, ": starts") || starts_with(rest, ": phase") ||
           starts_with(rest, ": the commit") || starts_with(rest, ": power cut") ||
           starts_with(rest, ": a read at") || starts_with(rest, " has its own");
}

static bool is_relevant(const char *line)
{
    static const char *const beginnings[] = {
        "fault: ", "damage: ", "round ", "plan",    "everything is healed",
        "admin: ", "repair: ", "FAILED", "a node ", "the search"};
    for (size_t i = 0; i < sizeof beginnings / sizeof beginnings[0]; i++)
        if (starts_with(line, beginnings[i]))
            return true;
    return is_relevant_node_line(line);
}

static void store_line(struct event_line *line, uint64_t order, uint64_t now_ns, const char *text)
{
    line->at_ns = now_ns;
    line->order = order;
    snprintf(line->text, sizeof line->text, "%s", text);
}

void events_listen(void *events, uint64_t now_ns, const char *line)
{
    struct events *e = events;
    if (is_relevant(line)) {
        store_line(&e->lines[e->count % EVENTS_KEPT], e->count, now_ns, line);
        e->count++;
    } else if (mentions_key(e, line)) {
        bool history = starts_with(line, "history: ");
        if (history && !e->history) {
            e->history = true;
            e->key_count = 0;
        }
        if (e->history && !history)
            return;
        store_line(&e->key_lines[e->key_count % EVENTS_KEY_KEPT], e->key_count, now_ns, line);
        e->key_count++;
    }
}

/* --- Printing --------------------------------------------------------------------------------- */

static void print_line(const struct event_line *line, FILE *to)
{
    fprintf(to, "  %12.6f  %s\n", (double)line->at_ns / 1e9, line->text);
}

static void print_section(const struct events *e, int node, FILE *to)
{
    bool any = false;
    for (uint64_t i = e->count - kho_min(e->count, EVENTS_KEPT); i < e->count; i++) {
        const struct event_line *line = &e->lines[i % EVENTS_KEPT];
        if (node_of(line->text) != node || starts_with(line->text, "FAILED"))
            continue;
        if (!any && node < 0)
            fprintf(to, "cluster\n");
        else if (!any)
            fprintf(to, "n%d\n", node);
        any = true;
        print_line(line, to);
    }
}

void events_print(const struct events *e, FILE *to)
{
    if (e->count > EVENTS_KEPT)
        fprintf(to, "(%llu earlier events are left out)\n",
                (unsigned long long)(e->count - EVENTS_KEPT));
    for (int node = -1; node < 10; node++)
        print_section(e, node, to);
    if (e->key_count == 0)
        return;
    fprintf(to, "key %u", e->key);
    if (e->key_count > EVENTS_KEY_KEPT)
        fprintf(to, " (%llu earlier operations are left out)",
                (unsigned long long)(e->key_count - EVENTS_KEY_KEPT));
    fprintf(to, "\n");
    for (uint64_t i = e->key_count - kho_min(e->key_count, EVENTS_KEY_KEPT); i < e->key_count; i++)
        if (e->history)
            fprintf(to, "  %s\n", e->key_lines[i % EVENTS_KEY_KEPT].text + strlen("history: "));
        else
            print_line(&e->key_lines[i % EVENTS_KEY_KEPT], to);
}
