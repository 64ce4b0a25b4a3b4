/* list.c: `kho ls` prints the records of a collection, page by page as they arrive. The names of
 * objects are collected and sorted first.
 *
 * If a record's header cannot be read, the error is printed and determines the exit code. The
 * listing continues with the next record. */
#include <stdlib.h>
#include <string.h>

#include "client/lib/object/list.h"
#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/common/named_keys.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/record_json.h"
#include "client/tools/cli/output/record_line.h"
#include "client/tools/ops/base/key_form.h"
#include "client/tools/ops/base/memory.h"

enum { PAGE_RECORDS = 1000, PAGE_HEADS = 256 };

struct listing {
    const struct args *args;
    struct named_keys keys;  /* owns the group's name and the bounds of `range` */
    struct kho_item group;   /* its key is NULL to list the whole collection */
    uint8_t uuid[UUID_SIZE]; /* what `group` may point to */
    bool ordered;
    struct kho_range range;
    uint8_t last_key[KHO_KEY_MAX]; /* what range.after points to */
    uint64_t records_left;
    struct kho_cursor cursor;
    int exit;
    int status;
    struct waited_status page;
    bool ended;
    struct kho_item *names; /* of objects; each owns its key */
    size_t name_count;
};

/* Prints one record, or with `object` the object whose head it is. */
static void print_result(struct listing *listing, const struct kho_result *result,
                         const struct object_info *object)
{
    struct key_text key;
    struct small_text count, time;
    key_escape(result->key, result->key_len, &key);
    listing->records_left--;
    listing->exit = more_serious_exit_code(listing->exit, exit_code_for_status(result->status));

    bool json = args_flag(listing->args, "json");
    if (json && object == NULL && result->status == 0)
        record_line_print(result, RECORD_LINE_LISTED);
    else if (json)
        print_json_line(object != NULL ? object_json(result, false, object)
                                       : result_json(result, false));
    else if (result->status != 0)
        report_message("%s/%s: %s", listing->args->words[0], key.text,
                       ops_strerror(result->status));
    else if (args_flag(listing->args, "keys"))
        puts(key.text);
    else
        printf("%12s  %19s  %s\n",
               human_count(object != NULL ? object->size : result->value_len, &count),
               object != NULL ? clock_time(object->time_ms, true, &time)
                              : version_time(result->version, &time),
               key.text);
}

static void page_cb(struct kho *client, int status, const struct kho_result *results, size_t count,
                    const struct kho_cursor *next, int done, void *arg)
{
    struct listing *listing = arg;
    waited_status_cb(client, status, &listing->page);
    for (size_t i = 0; status == 0 && i < count && listing->records_left > 0; i++)
        print_result(listing, &results[i], NULL);
    if (status == 0)
        listing->cursor = *next;
    if (status == 0 && count > 0 && listing->ordered) {
        const struct kho_result *last = &results[count - 1];
        listing->range.after = memcpy(listing->last_key, last->key, last->key_len);
        listing->range.after_len = last->key_len;
    }
    listing->ended = status != 0 || done != 0 || listing->records_left == 0;
}

static int request_page(struct listing *listing, const struct connection *connection)
{
    const char *collection = listing->args->words[0];
    size_t limit =
        listing->records_left < PAGE_RECORDS ? (size_t)listing->records_left : PAGE_RECORDS;
    if (listing->group.key != NULL)
        return kho_list_group(connection->client, collection, listing->group.key,
                              listing->group.key_len, listing->ordered ? &listing->range : NULL,
                              &listing->cursor, limit, 0, connection->deadline_ms, page_cb, listing,
                              NULL);
    return kho_list(connection->client, collection, &listing->cursor, limit, 0,
                    connection->deadline_ms, page_cb, listing, NULL);
}

/* --- Objects ---------------------------------------------------------------------------------- */

static int key_order(const void *a, size_t a_len, const void *b, size_t b_len)
{
    int order = memcmp(a, b, kho_min(a_len, b_len));
    return order != 0 ? (order > 0) - (order < 0) : (a_len > b_len) - (a_len < b_len);
}

static int name_compare(const void *a, const void *b, void *range)
{
    const struct kho_item *x = a, *y = b;
    int order = key_order(x->key, x->key_len, y->key, y->key_len);
    return ((const struct kho_range *)range)->reverse ? -order : order;
}

/* Collects the names. Returns a negative code if that fails. */
static int names_find(struct listing *listing, struct object_store *store)
{
    struct object_listing found = {.store = store,
                                   .group = {listing->group.key, listing->group.key_len},
                                   .range = listing->range};
    int count = 0;
    while (listing->name_count < listing->records_left &&
           (count = object_listing_next(&found)) > 0) {
        for (struct kho_item *name = found.names; name < found.names + count; name++) {
            name->key = ops_copy(name->key, name->key_len);
            *ARRAY_PUSH(listing->names, listing->name_count) = *name;
        }
    }
    object_listing_fini(&found);
    return count;
}

/* Prints `count` objects. Their sizes and times are in their heads, which a plain list of names
 * does not need. Returns 0, or the error of reading the heads. */
static int objects_print(struct listing *listing, struct object_store *store,
                         const struct kho_item *names, size_t count)
{
    struct kho_completion heads;
    if (args_flag(listing->args, "keys") && !args_flag(listing->args, "json")) {
        for (const struct kho_item *name = names; name < names + count; name++)
            print_result(listing, &(struct kho_result){.key = name->key, .key_len = name->key_len},
                         NULL);
        return 0;
    }

    /* The call's status is also in `heads`, and is returned below. */
    (void)object_call(
        store, (struct kho_request){.operation = KHO_OP_STAT, .items = names, .count = count},
        &heads);

    /* An object may have been deleted since its name was listed. */
    for (size_t i = 0; i < heads.count; i++) {
        struct object_info info;
        const struct kho_result head = head_decode(&heads.records[i], &info);
        if (head.status != KHO_ENOTFOUND)
            print_result(listing, &head, &info);
    }

    int rc = heads.status;
    kho_completions_release(&heads, 1);
    return rc;
}

/* Lists a collection of objects. The names are collected before any is printed, so that they can be
 * sorted. The collecting stops once it has reached the limit. */
static void list_objects(struct listing *listing, struct connection *connection)
{
    struct kho_queue *queue = NULL;
    struct object_store store;
    if (args_flag(listing->args, "unordered"))
        report_message("--unordered has no effect, because objects are always listed by name");

    int rc = connection_open_queue(connection, &queue);
    object_store_init(&store, queue, connection_collection(connection, listing->args->words[0]));
    if (rc == 0)
        rc = names_find(listing, &store);

    if (listing->name_count > 0)
        qsort_r(listing->names, listing->name_count, sizeof *listing->names, name_compare,
                &listing->range);

    for (size_t at = 0, count;
         rc >= 0 && at < listing->name_count && listing->records_left > 0 && print_flush();
         at += count) {
        count = kho_min(kho_min(listing->name_count - at, listing->records_left), PAGE_HEADS);
        rc = objects_print(listing, &store, &listing->names[at], count);
    }

    /* The queue has its own client, so the connection cannot explain this denial. */
    print_set_denial(rc == KHO_EDENIED ? store.detail : NULL);
    kho_queue_destroy(queue);
    listing->status = rc < 0 ? rc : 0;
    listing->ordered = false; /* --unordered is no remedy for a failure. */
}

/* --- The command ------------------------------------------------------------------------------ */

/* Parses a key, which may be NULL or empty here. Returns 0, or an exit code after printing an
 * error. */
static int parse_key(struct listing *listing, const char *text, struct kho_item *ret_key)
{
    struct named_keys *keys = &listing->keys;
    *ret_key = (struct kho_item){.key = text};
    if (text == NULL || *text == '\0')
        return 0;

    int code = named_keys_add(keys, listing->args, text);
    if (code == 0)
        *ret_key = keys->items[keys->count - 1];
    return code;
}

/* Parses --group and its range. Returns 0, or an exit code after printing an error. */
static int parse_group(struct listing *listing)
{
    const struct args *args = listing->args;
    struct kho_item start = {.key = NULL}, end = {.key = NULL};
    int code = parse_key(listing, args->words[1], &listing->group);
    if (code == 0)
        code = parse_key(listing, args_text(args, "start"), &start);
    if (code == 0)
        code = parse_key(listing, args_text(args, "end"), &end);

    listing->range = (struct kho_range){.start = start.key,
                                        .start_len = start.key_len,
                                        .end = end.key,
                                        .end_len = end.key_len,
                                        .reverse = args_flag(args, "reverse")};
    return code;
}

/* Prints the pages of the collection or the group, until the listing has ended or failed. */
static void list_records(struct listing *listing, struct connection *connection)
{
    while (!listing->ended) {
        listing->status =
            connection_await(connection, request_page(listing, connection), &listing->page);
        if (listing->status != 0 || !print_flush())
            break;
    }
}

static void stray_cb(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    (void)count;
    struct listing *listing = arg;
    const int status = results->status;
    waited_status_cb(client, status == KHO_ENOTFOUND ? 0 : status, &listing->page);
    if (status == 0)
        print_result(listing, results, NULL);
}

/* Lists the record whose key is `uuid`, if it lies in the range. */
static void list_stray(struct listing *listing, struct connection *connection)
{
    const struct kho_range *range = &listing->range;
    const struct kho_item key = {.key = listing->uuid, .key_len = UUID_SIZE};
    if ((range->start_len > 0 &&
         key_order(key.key, UUID_SIZE, range->start, range->start_len) < 0) ||
        (range->end_len > 0 && key_order(key.key, UUID_SIZE, range->end, range->end_len) >= 0))
        return;

    const int started = kho_stat(connection->client, listing->args->words[0], &key, 1,
                                 connection->deadline_ms, stray_cb, listing, NULL);
    listing->status = connection_await(connection, started, &listing->page);
}

/* If the group is named by a UUID, also lists the group of its 16 bytes, or else their stray key
 * (key_form.h), as an erasure would. */
static void list_binary_group(struct listing *listing, struct connection *connection)
{
    const struct kho_collection_info *collection =
        connection_collection(connection, listing->args->words[0]);
    const struct kho_item text = listing->group;
    if (listing->status != 0 || listing->records_left == 0 || !listing->keys.uuids ||
        collection == NULL)
        return;

    if (key_stray_form(text.key, text.key_len, collection->separator, listing->uuid)) {
        list_stray(listing, connection);
    } else if (key_binary_form(text.key, text.key_len, collection->separator, listing->uuid)) {
        listing->group = (struct kho_item){.key = listing->uuid, .key_len = sizeof listing->uuid};
        listing->cursor = (struct kho_cursor){0};
        listing->range.after = NULL;
        listing->range.after_len = 0;
        listing->ended = false;
        list_records(listing, connection);
    }
}

static void listing_fini(struct listing *listing)
{
    named_keys_fini(&listing->keys);
    for (size_t i = 0; i < listing->name_count; i++)
        free((void *)listing->names[i].key);
    free(listing->names);
}

static int ls_run(const struct args *args)
{
    if (args->word_count == 0 &&
        (args_flag(args, "limit") || args_flag(args, "keys") || args_flag(args, "group")))
        return report_error(OPS_EUSAGE,
                            "--group, --limit and --keys need a collection: kho ls COLLECTION");
    if (args_flag(args, "group") != (args->word_count == 2))
        return report_error(OPS_EUSAGE, "--group and a KEY need each other");
    bool ordered = args_flag(args, "group") && !args_flag(args, "unordered");
    if (!ordered &&
        (args_flag(args, "start") || args_flag(args, "end") || args_flag(args, "reverse")))
        return report_error(
            OPS_EUSAGE, "--start, --end and --reverse need --group without --unordered, because "
                        "only a group has a key order");

    if (args->word_count == 0)
        return command_collection_ls.run(args);

    struct listing listing = {.args = args, .ordered = ordered, .records_left = UINT64_MAX};
    if (!args_number(args, "limit", 1, UINT64_MAX, &listing.records_left))
        return EXIT_USAGE;
    int code = parse_group(&listing);
    struct connection *connection = code == 0 ? connection_open(args, &code) : NULL;
    if (connection == NULL) {
        listing_fini(&listing);
        return code;
    }

    if (connection_has_objects(connection, args->words[0])) {
        list_objects(&listing, connection);
    } else {
        list_records(&listing, connection);
        list_binary_group(&listing, connection);
    }

    if (listing.status != 0) {
        report_error(listing.status, "%s: %s", args->words[0], ops_strerror(listing.status));
        if (listing.ordered && (listing.status == KHO_EDAMAGED || listing.status == KHO_EDEADLINE))
            report_message(
                "--unordered can list a very large group, or a damaged one with the right 'list'");
        listing.exit = more_serious_exit_code(listing.exit, exit_code_for_status(listing.status));
    }

    connection_close(connection);
    listing_fini(&listing);
    return listing.exit;
}

static const struct option_spec ls_options[] = {
    {"group", NULL, "List only the keys that equal KEY up to the collection's separator."},
    {"start", "KEY", "List only the group's keys from KEY on."},
    {"end", "KEY", "List only the group's keys below KEY."},
    {"reverse", NULL, "List the group in descending order."},
    {"unordered", NULL, "List the group in hash order, which is faster if it is very large."},
    {"escaped", NULL, "Read each KEY as kho prints keys: %XX stands for one byte."},
    {"keys", NULL, "Print only the keys."},
    {"limit", "N", "List at most N records."},
    {NULL, NULL, NULL},
};

const struct command command_ls = {
    .words = "ls",
    .arguments = "[COLLECTION [KEY]]",
    .summary = "List the records of a collection, or the collections.",
    .details = "Prints each record's length, write time and key, in the order of the key hashes. A "
               "group is listed in key order. A record that was acknowledged before the listing "
               "began, and is not deleted, appears "
               "exactly once. With --json, each record is one object on its own line.\n\n"
               "Objects are listed by name, once all names are known. With --limit but without "
               "--group, they may be any of the collection's objects.",
    .examples = "kho ls\n"
                "kho ls notes --keys --limit 10\n"
                "kho ls dossiers --group 001090012345 --reverse --limit 1",
    .options = ls_options,
    .run = ls_run,
};
