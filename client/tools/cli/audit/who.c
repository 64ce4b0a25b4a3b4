/* who.c: the commands `kho audit who` and `kho audit events`, which print the results of search.c.
 *
 * Every text in an entry comes from a node, and is escaped. If a volume cannot be read, the other
 * results are printed, and the command fails. */
#include <errno.h>
#include <inttypes.h>
#include <string.h>

#include "client/tools/cli/audit/citizen_page.h"
#include "client/tools/cli/audit/report.h"
#include "client/tools/cli/audit/words.h"
#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/common/named_keys.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/ops/audit/archive/search.h"
#include "client/tools/ops/audit/archive/sites.h"
#include "client/tools/ops/audit/archive/targets.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/key_form.h"

enum { GAPS_SHOWN_MAX = 5, SITES_MAX = 8 };

/* --- Output ----------------------------------------------------------------------------------- */

static const char *collection_name(const struct search *search, const struct access *access)
{
    const struct known_collection *known =
        search_collection(sites_origin(search, access), access->collection);
    return known != NULL ? known->name : "*";
}

static json_t *details_json(const struct search *search, const struct access *access)
{
    if (access->kind == AUDIT_EVENT) {
        struct key_text text;
        return json_pack("{s:s, s:s}", "action", access_action_name(access), "text",
                         bytes_escape(access->text->data, access->text->len, &text));
    }

    json_t *actions = abort_if_null(json_array());
    for (enum verb verb = 0; verb < VERBS; verb++)
        if ((access->verbs >> verb & 1) != 0)
            json_array_append_new(actions, json_string(verb_code(verb)));
    return json_pack("{s:O, s:o, s:s, s:I, s:I, s:b, s:b, s:b, s:b, s:I, s:I}", "action",
                     json_array_get(actions, 0), "actions", actions, "collection",
                     collection_name(search, access), "collection_id",
                     (json_int_t)access->collection, "records", (json_int_t)access->records,
                     "uncertain", access->uncertain, "claims_rewrite", access->claims_rewrite,
                     "upload_only", access->upload != 0, "saw_metadata", access->saw_metadata,
                     "chunks", (json_int_t)access->chunks, "batches", (json_int_t)access->batches);
}

static json_t *access_json(const struct search *search, const struct access *access)
{
    struct sender sender = access_sender(access);
    struct small_text time;
    struct access_nodes logged = access_nodes(access, &sites_origin(search, access)->head);
    json_t *nodes = abort_if_null(json_array());
    for (size_t i = 0; i < logged.count; i++)
        json_array_append_new(nodes, json_string(logged.names[i]));

    json_t *json = abort_if_null(
        json_pack("{s:s, s:I, s:I, s:s, s:s, s:s, s:s, s:s, s:o, s:I, s:I, s:b}", "time",
                  utc_text(access->time_ms, &time), "time_ms", (json_int_t)access->time_ms,
                  "until_ms", (json_int_t)access->until_ms, "service", sender.name.text, "role",
                  sender.role, "certificate", sender.certificate, "purpose", sender.purpose.text,
                  "actor", sender.actor.text, "nodes", nodes, "times", (json_int_t)access->times,
                  "entries", (json_int_t)access->entries, "unverified", access->unverified));
    json_object_update_new(json, abort_if_null(details_json(search, access)));
    return json;
}

static json_t *accesses_json(const struct search *search, bool notes, enum access_section section)
{
    const struct access *all = notes ? search->notes : search->accesses;
    json_t *list = abort_if_null(json_array());
    for (size_t i = 0; i < (notes ? search->note_count : search->access_count); i++)
        if (all[i].section == section)
            json_array_append_new(list, access_json(search, &all[i]));
    return list;
}

static json_t *unaudited_json(const struct search *search)
{
    json_t *list = abort_if_null(json_array());
    for (size_t i = 0; i < search->unaudited_count; i++) {
        const struct unaudited_period *off = &search->unaudited[i];
        json_t *until =
            off->until_ms != UINT64_MAX ? json_integer((json_int_t)off->until_ms) : json_null();
        json_array_append_new(
            list,
            abort_if_null(json_pack("{s:I, s:I, s:o}", "collection_id", (json_int_t)off->collection,
                                    "from_ms", (json_int_t)off->from_ms, "until_ms", until)));
    }
    return list;
}

static json_t *ungrouped_json(const struct search *search)
{
    json_t *list = abort_if_null(json_array());
    for (size_t i = 0; i < search->ungrouped_count; i++) {
        const struct known_collection *known = search->ungrouped[i].known;
        json_t *until =
            known->gone_ms != 0 ? json_integer((json_int_t)known->gone_ms) : json_null();
        json_t *json =
            json_pack("{s:s, s:I, s:o}", "collection", search->ungrouped[i].given_name,
                      "collection_id", (json_int_t)known->scheme.collection, "until_ms", until);
        json_array_append_new(list, abort_if_null(json));
    }
    return list;
}

/* Returns what the archive of one site may lack. */
static json_t *omissions_json(const struct search *search)
{
    json_t *json = abort_if_null(json_object());
    if (!search->events) {
        json_object_set_new(json, "notes", accesses_json(search, true, SECTION_DIRECT));
        json_object_set_new(json, "unaudited", unaudited_json(search));
        json_object_set_new(json, "ungrouped", ungrouped_json(search));
    }
    coverage_json(json, &search->head, search->gaps, search->gap_count);
    return json;
}

/* Adds the omissions of the other sites to those of the first. */
static void omissions_join(json_t *json, const struct search *first)
{
    for (const struct search *site = first->next; site != NULL; site = site->next) {
        json_t *other = omissions_json(site), *value;
        const char *name;
        json_object_foreach(other, name, value)
        {
            json_t *own = json_object_get(json, name);
            if (json_is_array(own))
                json_array_extend(own, value);
            else if (strcmp(name, "breaks") == 0)
                json_integer_set(own, json_integer_value(own) + json_integer_value(value));
            else if (strcmp(name, "complete_until_ms") == 0)
                json_integer_set(own, json_integer_value(own) == 0 || json_integer_value(value) == 0
                                          ? 0
                                          : (json_int_t)first->until_ms);
            else if (json_integer_value(value) > json_integer_value(own))
                json_integer_set(own, json_integer_value(value));
        }
        json_decref(other);
    }
}

static void result_print_json(const struct search *search)
{
    json_t *list = accesses_json(search, false, SECTION_DIRECT);
    json_t *json = abort_if_null(json_pack("{s:o}", search->events ? "events" : "accesses", list));
    if (!search->events) {
        json_object_set_new(json, "bulk", accesses_json(search, false, SECTION_BULK));
        json_object_set_new(json, "maintenance", accesses_json(search, false, SECTION_MAINTENANCE));
    }
    const struct period period = searched_period(search);
    json_object_update_new(
        json, abort_if_null(json_pack("{s:I, s:I}", "searched_from_ms", (json_int_t)period.from_ms,
                                      "searched_until_ms", (json_int_t)period.until_ms)));
    json_object_update_new(json, omissions_json(search));
    omissions_join(json, search);
    print_json_result(json, true);
}

static const char *or_dash(const char *text)
{
    return text[0] != '\0' ? text : "-";
}

enum column { COLUMN_COLLECTION, COLUMN_SERVICE, COLUMN_PURPOSE, COLUMN_ACTION, COLUMNS };

/* A line of a section. It is no row of a `struct table`, which prints a wide table in parts. */
struct line {
    const char *time, *role; /* these have fixed widths */
    const char *cells[COLUMNS];
    const char *actor; /* the last column, which may be of any width */
};

/* A section takes two passes over its lines. The first one only widens the columns. */
enum pass { PASS_MEASURE, PASS_PRINT };

static void line_print(const struct line *line, int widths[COLUMNS], enum pass pass)
{
    const char *const *cells = line->cells;
    for (size_t i = 0; i < COLUMNS; i++)
        widths[i] = (int)kho_max((size_t)widths[i], strlen(cells[i]));

    if (pass == PASS_PRINT)
        printf("%-19s  %-*s  %-*s  %-7s  %-*s  %-*s  %s\n", line->time, widths[COLUMN_COLLECTION],
               cells[COLUMN_COLLECTION], widths[COLUMN_SERVICE], cells[COLUMN_SERVICE], line->role,
               widths[COLUMN_PURPOSE], cells[COLUMN_PURPOSE], widths[COLUMN_ACTION],
               cells[COLUMN_ACTION], line->actor);
}

static void access_print(const struct search *search, const struct access *access,
                         int widths[COLUMNS], enum pass pass)
{
    struct sender sender = access_sender(access);
    struct small_text time, until;
    char *deeds = access_describe(access, LANGUAGE_ENGLISH, utc_text(access->until_ms, &until));

    const struct line line = {.time = utc_text(access->time_ms, &time),
                              .role = sender.role,
                              .cells = {collection_name(search, access), or_dash(sender.name.text),
                                        or_dash(sender.purpose.text), deeds},
                              .actor = or_dash(sender.actor.text)};
    line_print(&line, widths, pass);
    free(deeds);
}

static void print_none(const struct search *search, const char *what)
{
    if (search_is_complete(search))
        printf("No %s was found.\n", what);
    else
        printf("The archive is incomplete, so it cannot show whether there was any %s.\n", what);
}

static void section_print(const struct search *search, enum access_section section)
{
    static const struct line titles = {.time = "TIME (UTC)",
                                       .role = "ROLE",
                                       .cells = {"COLLECTION", "SERVICE", "PURPOSE", "ACTION"},
                                       .actor = "ACTOR (AS CLAIMED)"};

    const struct access *all = search->accesses;
    int widths[COLUMNS] = {0};
    for (size_t i = 0; i < search->access_count; i++)
        if (all[i].section == section)
            access_print(search, &all[i], widths, PASS_MEASURE);

    /* Every access has an action, so a width of 0 means that the section is empty. */
    if (widths[COLUMN_ACTION] == 0) {
        if (section == SECTION_DIRECT)
            print_none(search, "direct access");
        return;
    }

    if (section != SECTION_DIRECT)
        printf("\n%s:\n", section_title(section, LANGUAGE_ENGLISH));
    line_print(&titles, widths, PASS_PRINT);
    for (size_t i = 0; i < search->access_count; i++)
        if (all[i].section == section)
            access_print(search, &all[i], widths, PASS_PRINT);
}

static void event_print(const struct search *search, const struct access *event)
{
    struct sender sender = access_sender(event);
    struct small_text time;
    struct key_text text;
    struct access_nodes nodes = access_nodes(event, &search->head);
    printf("%s  %-7s  ", utc_text(event->time_ms, &time), access_action_name(event));
    if (sender.name.text[0] != '\0')
        printf("%s %s, ", sender.role, sender.name.text);
    printf("on node%s", plural(nodes.count));
    for (size_t i = 0; i < nodes.count; i++)
        printf(" %s", nodes.names[i]);
    if (event->times > 1)
        printf(" (%" PRIu32 " times)", event->times);
    puts(event->unverified ? " (unverified)" : "");
    print_wrapped(stdout, (size_t)printf("    "), 4, "%s",
                  bytes_escape(event->text->data, event->text->len, &text));
}

static void unaudited_print(const struct search *search, const struct unaudited_period *off)
{
    struct small_text time;
    char from[48] = "the start", until[48] = "onwards";
    if (off->from_ms != 0)
        snprintf(from, sizeof from, "%s UTC", utc_text(off->from_ms, &time));
    if (off->until_ms != UINT64_MAX)
        snprintf(until, sizeof until, "to %s UTC", utc_text(off->until_ms, &time));
    print_wrapped(stdout, 0, 2,
                  "According to the archived maps, auditing was off from %s %s in %s.", from, until,
                  search_given_name(search, off->collection));
}

static void ungrouped_print(const struct ungrouped *one)
{
    struct small_text time;
    char until[64] = "";
    if (one->known->gone_ms != 0)
        snprintf(until, sizeof until, " It was deleted by %s UTC.",
                 utc_text(one->known->gone_ms, &time));
    print_wrapped(stdout, 0, 2, "The collection %s with the id %" PRIu32 " has %s separator.%s",
                  one->given_name, one->known->scheme.collection,
                  one->known->has_groups ? "another" : "no", until);
}

static void period_print(const struct search *search)
{
    const struct period period = searched_period(search);
    struct small_text from, until;
    if (period.from_ms > period.until_ms)
        puts("The archive covers no part of the requested period.");
    else
        printf("The search covers %s to %s UTC.\n",
               period.from_ms != 0 ? utc_text(period.from_ms, &from) : "the archive's start",
               utc_text(period.until_ms, &until));
}

static void omissions_print(const struct search *search)
{
    coverage_print(&search->head, search->gaps, search->gap_count, GAPS_SHOWN_MAX);

    if (search->note_count > 0 || search->unaudited_count > 0)
        puts("\nAccesses are missing for as long as the collection's auditing was off:");
    for (size_t i = 0; i < search->unaudited_count; i++)
        unaudited_print(search, &search->unaudited[i]);
    for (size_t i = 0; i < search->note_count; i++)
        event_print(search, &search->notes[i]);

    if (search->ungrouped_count > 0)
        puts("\nAccesses are missing where the group does not exist; search for each key there:");
    for (size_t i = 0; i < search->ungrouped_count; i++)
        ungrouped_print(&search->ungrouped[i]);
}

static void result_print(const struct search *search)
{
    if (search->access_count == 0)
        print_none(search, search->events ? "event" : "access");
    for (int i = 0; !search->events && search->access_count > 0 && i < SECTIONS; i++)
        section_print(search, (enum access_section)i);
    for (size_t i = 0; search->events && i < search->access_count; i++)
        event_print(search, &search->accesses[i]);

    putchar('\n');
    period_print(search);
    for (const struct search *site = search; site != NULL; site = site->next) {
        if (search->next != NULL)
            printf("\nIn %s:\n", site->dir);
        omissions_print(site);
    }
}

/* --- The commands ----------------------------------------------------------------------------- */

/* Adds the key or the group of the command line to the search, in one collection. Sets *is_found if
 * the archive knows that. Returns an exit code. */
static int target_add(struct search *search, const struct args *args, const char *collection,
                      const struct named_keys *keys, bool *is_found)
{
    bool group = args_flag(args, "group");
    const struct kho_item *key = &keys->items[0];
    uint8_t uuid[UUID_SIZE];
    if (args_flag(args, "html") && strncmp(collection, "kho.", strlen("kho.")) == 0)
        return report_error(OPS_EUSAGE,
                            "a citizen's page must not name the internal collection %s; give the "
                            "collection that it belongs to",
                            collection);

    int status =
        search_add(search, collection, (struct crypto_bytes){key->key, key->key_len}, group);

    /* The record's key may be the text of a UUID or its 16 bytes. */
    bool is_uuid = status == 0 && keys->uuids && key_binary_form(key->key, key->key_len, -1, uuid);
    int separator = group ? search_separator(search, collection) : -1;
    if (is_uuid && key_binary_form(key->key, key->key_len, separator, uuid))
        status = search_add(search, collection, (struct crypto_bytes){uuid, sizeof uuid}, group);
    else if (is_uuid)
        status = search_add_stray(search, collection, (struct crypto_bytes){uuid, sizeof uuid});

    if (status == -EINVAL)
        return report_error(status,
                            "the collection %s has no separator, so it has no groups; give a KEY "
                            "without --group, or see 'Replace a whole collection' in records.md",
                            collection);
    *is_found |= status == 0;
    return EXIT_OK;
}

static int targets_add(struct search *search, const struct args *args,
                       const struct named_keys *keys)
{
    char *names = abort_if_null(strdup(args->words[1]));
    int code = EXIT_OK;
    for (char *rest = names; rest != NULL && code == EXIT_OK;) {
        const char *name = strsep(&rest, ",");
        bool is_found = false;
        for (struct search *site = search; site != NULL && code == EXIT_OK; site = site->next)
            code = target_add(site, args, name, keys, &is_found);
        if (code == EXIT_OK && !is_found)
            code = report_error(KHO_ENOCOLLECTION,
                                "no map in the archive has a collection named '%s'; check the "
                                "name, or run 'kho audit collect' if the collection is new",
                                name);
    }
    free(names);
    return code;
}

/* Returns true if an access shows that the key has had a record. A listing covers any key. */
static bool shows_record(const struct search *search)
{
    const uint32_t verbs = 1u << VERB_READ | 1u << VERB_WROTE | 1u << VERB_COPIED |
                           1u << VERB_DELETED | 1u << VERB_ERASED;
    for (size_t i = 0; i < search->access_count; i++)
        if (search->accesses[i].section == SECTION_DIRECT &&
            (search->accesses[i].verbs & verbs) != 0)
            return true;
    return search->next != NULL && shows_record(search->next);
}

/* Searches the whole archive, whatever the period of the command is. */
static int find_cb(void *arg, bool groups, const struct kho_item *keys, size_t count,
                   bool *ret_found)
{
    const struct search *original = arg;
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < count; i++) {
        const struct crypto_bytes key = {keys[i].key, keys[i].key_len};
        struct search search;
        rc = search_open(&search, original->dir);

        /* A collection without groups has none of this name. */
        for (size_t k = 0; rc == 0 && k < original->name_count; k++)
            (void)search_add(&search, original->names[k], key, groups);
        if (rc == 0)
            search_run(&search);

        ret_found[i] = shows_record(&search);
        search_fini(&search);

        bool elsewhere = false;
        if (rc == 0 && original->next != NULL)
            rc = find_cb(original->next, groups, &keys[i], 1, &elsewhere);
        ret_found[i] |= elsewhere;
    }
    return rc;
}

/* Makes sure that a search has not come out empty because of a mistyped key. */
static int key_check(struct search *search, const struct args *args, const struct named_keys *keys)
{
    struct key_evidence evidence = {.find = find_cb,
                                    .arg = search,
                                    .separator = -1,
                                    .absence = "has no read or write in the archive"};
    for (size_t i = 0; evidence.separator <= 0 && i < search->name_count; i++)
        evidence.separator = search_separator(search, search->names[i]);
    return shows_record(search) ? EXIT_OK : named_keys_check(keys, args, &evidence);
}

/* Returns the language that --lang names, or LANGUAGES if it is unknown. */
static enum language language_of(const struct args *args)
{
    const char *name = args_text(args, "lang");
    if (name == NULL || strcmp(name, "vi") == 0)
        return LANGUAGE_VIETNAMESE;
    return strcmp(name, "en") == 0 ? LANGUAGE_ENGLISH : LANGUAGES;
}

static int search_report(struct search *search, const struct args *args)
{
    bool page = !search->events && args_flag(args, "html");

    /* A citizen must not learn of a legal hold. The accesses to holds are omitted before the
     * summary, or a break between two lines would reveal one. */
    for (struct search *site = search; page && site != NULL; site = site->next)
        search_omit_holds(site);
    sites_join_accesses(search);

    /* People get one line for similar accesses, whereas programs get each access. */
    if (!search->events && !args_flag(args, "json"))
        search->access_count = accesses_summarise(search->accesses, search->access_count);

    if (args_flag(args, "json"))
        result_print_json(search);
    else if (page)
        citizen_page_print(search, args->words[2], args_flag(args, "group"), language_of(args));
    else
        result_print(search);

    /* The messages below go to standard error, and must appear after the result. */
    fflush(stdout);

    if (search->key_names_group)
        report_message("only this exact key was searched; for all keys of its group, use --group");
    for (const struct search *site = search; site != NULL; site = site->next)
        if (site->damaged_volumes > 0)
            return report_error(
                KHO_ECHECKSUM,
                "parts of the archive are missing or unreadable, so this answer may be "
                "incomplete; run 'kho audit verify %s'",
                shell_path(site->dir).text);
    if (search->events || search_is_complete(search))
        return EXIT_OK;
    return report_error(OPS_EUNHEALTHY, "the archive may lack accesses of this period, so there "
                                        "may have been others; the answer says what is missing");
}

/* Opens an archive as sites[*count], and links it to the previous one. Returns an exit code. */
static int site_open(struct search *sites, size_t *count, const char *dir, struct period period)
{
    if (*count == SITES_MAX)
        return report_error(OPS_EUSAGE, "a search covers at most %d archives", SITES_MAX);

    struct search *search = &sites[(*count)++];
    const int status = search_open(search, dir);
    search->period = period;
    if (status != 0)
        return report_unreadable_archive(dir, status);

    for (struct search *other = sites; other < search; other++) {
        other->next = other + 1;
        if (kho_id_equal(&other->head.cluster, &search->head.cluster))
            return report_error(
                OPS_EUSAGE,
                "%s and %s are archives of the same cluster; give --archive that of "
                "another site",
                other->dir, dir);
    }
    return EXIT_OK;
}

static int search_command(const struct args *args, bool events)
{
    struct period period = {0, UINT64_MAX};
    if (!input_time(args, "since", INPUT_TIME_AGE, &period.from_ms) ||
        !input_time(args, "until", INPUT_TIME_AGE | INPUT_TIME_LAST, &period.until_ms))
        return EXIT_USAGE;
    if (period.from_ms > period.until_ms)
        return report_error(OPS_EUSAGE, "--since is later than --until");

    struct search *sites = abort_if_null(calloc(SITES_MAX, sizeof *sites));
    size_t count = 0;
    int code = site_open(sites, &count, args->words[0], period);
    sites->events = events;

    const char *others = events ? NULL : args_text(args, "archive");
    char *dirs = others != NULL ? abort_if_null(strdup(others)) : NULL;
    for (char *rest = dirs; rest != NULL && code == EXIT_OK;)
        code = site_open(sites, &count, strsep(&rest, ","), period);

    struct named_keys keys = {.count = 0};
    if (code == EXIT_OK && !events)
        code = named_keys_read(&keys, args, 2);
    if (code == EXIT_OK && !events)
        code = targets_add(sites, args, &keys);
    for (size_t i = 0; code == EXIT_OK && i < count; i++)
        search_run(&sites[i]);
    if (code == EXIT_OK && !events) {
        sites_find_gaps(sites);
        code = key_check(sites, args, &keys);
    }
    if (code == EXIT_OK)
        code = search_report(sites, args);

    named_keys_fini(&keys);
    for (size_t i = 0; i < count; i++)
        search_fini(&sites[i]);
    free(sites);
    free(dirs);
    return code;
}

static int who_run(const struct args *args)
{
    if (language_of(args) == LANGUAGES)
        return report_error(OPS_EUSAGE, "--lang takes vi or en, not '%s'", args_text(args, "lang"));
    return search_command(args, false);
}

static int events_run(const struct args *args)
{
    return search_command(args, true);
}

#define PERIOD_OPTIONS                                                                             \
    {"since", "WHEN", "Start at a time such as 14:05 (local), '2026-01-31 UTC' or 7d (ago)."},     \
        {"until", "WHEN", "End with this date or time, or this long ago."}

static const struct option_spec who_options[] = {
    {"group", NULL, "Show all keys that equal KEY up to the collection's separator."},
    PERIOD_OPTIONS,
    {"archive", "DIRS",
     "Also search the archives of other sites, separated by commas. Each period in which a site "
     "that is not searched may have served a collection is a gap."},
    {"html", NULL, "Write a printable page for the citizen, with times in the local zone."},
    {"lang", "vi|en", "The language of that page (default: vi)."},
    {"escaped", NULL, "Read keys exactly as kho prints them: %XX stands for one byte."},
    {"literal", NULL, "Search for KEY as it is, even if it seems mistyped or looks like a UUID."},
    {NULL, NULL, NULL},
};

const struct command command_audit_who = {
    .words = "audit who",
    .arguments = "DIR COLLECTIONS KEY",
    .summary = "Show who has accessed a record, when and why.",
    .details =
        "Searches the archive of 'kho audit collect', and needs neither a cluster nor a "
        "certificate. COLLECTIONS has current or former names, separated by commas. Their "
        "predecessors, copies and legal holds are searched too. Adjacent calls of the same "
        "service, "
        "purpose and actor share a line, except in JSON. There are three lists:\n"
        "Direct\tThe call has named the key or its group, or has listed only a small range.\n"
        "Bulk\tThe call has covered much of the collection, but may still be aimed at the key.\n"
        "Maintenance\tAn admin's repair or check has covered the key, and got no value.\n\n"
        "A listing appears if it has covered the key's position, whether or not the key existed. "
        "'3 times' counts all that the nodes have served, including retries. With "
        "--group, a line is marked as uncertain if it may concern another group. The last "
        "lines say which period was searched, and which gaps the archive has in it. If there is a "
        "gap, the exit code is 8. A key without any direct access is refused "
        "if it seems mistyped. The command "
        "checks no signatures, so run 'kho audit verify' before you rely on its answer.\n\n"
        "With --json, a search that finds over a thousand entries may combine one client's checks "
        "for changes, or its maintenance listings. 'times' may then be too low, but 'entries' is "
        "exact.",
    .examples = "kho audit who /var/lib/kho-audit people 001099012345/id\n"
                "kho audit who audit people,scans --group 001099012345 --html >page.html",
    .options = who_options,
    .rules = OPTION_RULES({"lang", OPTION_REQUIRES, "html"}, {"html", OPTION_EXCLUDES, "json"}),
    .run = who_run,
};

static const struct option_spec events_options[] = {PERIOD_OPTIONS, {NULL, NULL, NULL}};

const struct command command_audit_events = {
    .words = "audit events",
    .arguments = "DIR",
    .summary = "Show map changes, denials and admins' requests.",
    .details =
        "Lists the events in the archive of 'kho audit collect', and needs neither a cluster "
        "nor a certificate. The kinds are:\n"
        "map\tThe cluster map has changed, for example by a new grant.\n"
        "admin\tAn admin has sent another request that changes something.\n"
        "count\tA client has asked for the numbers and sizes of records or of deleted keys.\n"
        "denied\tA connection or a request was refused. Nodes log a sample, and count the "
        "rest.\n"
        "note\tSomething has happened to the log itself, such as a restart.",
    .examples = "kho audit events /var/lib/kho-audit --since 2026-01-01 --until 2026-01-31",
    .options = events_options,
    .run = events_run,
};
