/* put_get_del.c: the commands `put`, `get`, `stat`, `del` and `append`.
 *
 * Each command prints the results in the callback of its call, because they are valid only there.
 * For a write in doubt it prints the token and says how to retry, unless no retry can tell the
 * outcome.
 *
 * In a collection of objects, `stat` and `del` work on heads, and object_transfer.c does the work
 * of `put` and `get`. */
#include <string.h>

#include <stdlib.h>

#include <internal/base/clock.h>

#include "client/lib/object/head.h"
#include "client/lib/object/store.h"
#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/common/named_keys.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/record_json.h"
#include "client/tools/cli/records/object_transfer.h"
#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/key_form.h"

typedef int (*records_call)(struct kho *client, const char *collection,
                            const struct kho_item *items, size_t count, uint32_t deadline_ms,
                            kho_records_cb cb, void *arg, kho_call_id *ret_call);

struct request {
    const struct args *args;
    const char *collection;
    /* Prints one successful result. NULL prints nothing. */
    void (*print)(struct request *request, const struct kho_result *result);
    const struct input *value; /* of a put or an append */
    const char *file;          /* receives the value of a get; NULL means standard output */
    bool objects;              /* the collection holds objects */
    struct object_info object; /* describes the current result of a stat of objects */
    size_t printed;            /* the number of results printed so far */
    bool writes;               /* the command is put, del or append */
    bool reads_values;         /* the command is get */
    bool several_keys;         /* the command has more than one key */
    bool uuids;                /* as in struct named_keys */
    bool text_key;             /* an argument in UUID form turned out to name a text key */
    bool generates_key;        /* an append without --key */
    uint64_t failed;           /* the number of failed writes */
    size_t served;             /* the keys of the latest call that were found, absent or written */
    struct waited_status waited;
    int exit;
};

enum {
    REPORTED_MAX = 10, /* the number of failed writes that are reported individually */
    GETS_PER_CALL = 64 /* this limits the values that are in memory at once */
};

/* Prints how to retry a write in doubt. A token belongs to one write, so each of several keys needs
 * its own command. */
static void report_in_doubt(struct request *request, const struct kho_result *result)
{
    struct key_text text, word;
    bool escaped;
    char token[2 * sizeof result->token.bytes + 1];
    hex_encode(result->token.bytes, sizeof result->token.bytes, token);
    const char *key = key_escape(result->key, result->key_len, &text);

    /* A retry needs the same key. An append must therefore name the one that it has generated, and
     * a text in the form of a UUID must not be taken for the 16 bytes. */
    if (request->generates_key) {
        report_message("%s: %s: run the same command with --key %s --token %s", request->collection,
                       kho_strerror(KHO_EINDOUBT), key, token);
        return;
    }
    if (!request->several_keys) {
        report_message("%s/%s: %s: run the same command with %s--token %s", request->collection,
                       key, kho_strerror(KHO_EINDOUBT), request->text_key ? "--literal " : "",
                       token);
        return;
    }

    key_shell_word(result->key, result->key_len, &word, &escaped);
    if (*request->collection == '-')
        report_message("%s/%s: %s: kho %s%s --token %s -- %s %s", request->collection, key,
                       kho_strerror(KHO_EINDOUBT), request->args->command->words,
                       escaped ? " --escaped" : "", token, request->collection, word.text);
    else
        report_message("%s/%s: %s: kho %s %s %s%s --token %s", request->collection, key,
                       kho_strerror(KHO_EINDOUBT), request->args->command->words,
                       request->collection, word.text, escaped ? " --escaped" : "", token);
}

static void report_changed(const struct request *request, const char *key,
                           struct kho_version current)
{
    struct small_text version;
    if (current.counter == 0)
        report_message("%s/%s: nothing was written, because the key has no record",
                       request->collection, key);
    else
        report_message("%s/%s: nothing was written, because the key has a record of version %s",
                       request->collection, key, version_text(current, &version));
}

/* Prints why a key has failed, and what to do. Beyond REPORTED_MAX, failed writes are only
 * counted. */
static void explain_failure(struct request *request, const struct kho_result *result)
{
    struct key_text text;
    const char *key = key_escape(result->key, result->key_len, &text);
    if (request->writes && ++request->failed > REPORTED_MAX)
        return;
    /* Suggest no retry for KHO_EUNDECIDABLE, because no retry can find out the write's outcome. */
    bool final = result->status == KHO_EUNDECIDABLE;
    if (result->status == KHO_ECHANGED)
        report_changed(request, key, result->version);
    else if (request->writes && result->outcome == KHO_IN_DOUBT && !final)
        report_in_doubt(request, result);
    else if (final)
        report_message("%s/%s: no retry can tell whether this write was applied; if it has "
                       "competed with others and none had a condition, a newer one has won, and "
                       "you need to do nothing; otherwise check the record for your change",
                       request->collection, key);
    else if (result->status == KHO_EDENIED && result->detail != NULL)
        report_message("%s/%s: access denied: %s", request->collection, key, result->detail);
    else
        report_message("%s/%s: %s", request->collection, key, ops_strerror(result->status));
}

static void records_cb(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct request *request = arg;
    (void)client;
    request->served = 0;
    for (size_t i = 0; i < count; i++) {
        /* Gets of objects do not come here, so a read of an object is a stat, which returns the
         * summary of its head. */
        bool is_head = request->objects && !request->writes;
        const struct kho_result shown =
            is_head ? head_decode(&results[i], &request->object) : results[i];
        const struct kho_result *result = &shown;
        int code = exit_code_for_status(result->status);
        request->exit = more_serious_exit_code(request->exit, code);
        request->served += result->status == 0 || result->status == KHO_ENOTFOUND ||
                           result->status == KHO_ECHANGED;
        if (result->status != 0)
            explain_failure(request, result);

        if (request->file != NULL && result->status == 0) {
            int rc = atomic_file_write(request->file, result->value, result->value_len);
            if (rc != 0) {
                request->exit = report_error(rc, "%s: %s", request->file, kho_strerror(rc));
                break;
            }
        }

        if (args_flag(request->args, "json")) {
            json_t *json = is_head ? object_json(result, false, &request->object)
                                   : result_json(result, request->writes);
            if (request->reads_values && request->file == NULL && result->status == 0)
                result_json_add_value(json, result);
            print_json_line(json);
        } else if (result->status == 0 && request->print != NULL) {
            request->print(request, result);
        }
    }
    request->waited.done = true;
}

static void print_value(struct request *request, const struct kho_result *result)
{
    if (request->file == NULL)
        print_bytes(result->value, result->value_len);
}

static void print_key(struct request *request, const struct kho_result *result)
{
    struct key_text key;
    (void)request;
    puts(uuid_format(result->key, &key));
}

static void print_stat(struct request *request, const struct kho_result *result)
{
    struct small_text count, version, time;
    struct key_text key;
    char hash[OBJECT_ETAG_SIZE];
    const struct object_info *object = request->objects ? &request->object : NULL;
    hex_encode(result->hash, sizeof result->hash, hash);

    if (request->printed++ > 0)
        putchar('\n');
    printf("key:      %s\n", key_escape(result->key, result->key_len, &key));
    printf("length:   %s\n",
           human_count(object != NULL ? object->size : result->value_len, &count));
    printf("written:  %s\n", object != NULL ? clock_time(object->time_ms, true, &time)
                                            : version_time(result->version, &time));
    if (result->expires_s != 0)
        printf("expires:  %s\n", clock_time(result->expires_s * UINT64_C(1000), true, &time));
    printf("version:  %s\n", version_text(result->version, &version));
    if (object != NULL)
        printf("etag:     %s\n", object_etag(object, hash));
    else
        printf("hash:     %s\n", hash);
}

/* The lookup of the two keys that an argument in UUID form can name: its text and its 16 bytes. */
struct key_lookup {
    struct waited_status waited; /* 0, or why it is unknown whether the text key exists */
    bool text_exists;
    int bytes_status; /* the result for the 16-byte key */
};

static void key_lookup_cb(struct kho *client, const struct kho_result *results, size_t count,
                          void *arg)
{
    struct key_lookup *lookup = arg;
    (void)client;
    for (size_t i = 0; i < count; i++) {
        int status = results[i].status;
        if (results[i].key_len == UUID_SIZE)
            lookup->bytes_status = status;
        else if (status == 0)
            lookup->text_exists = true;
        else if (status != KHO_ENOTFOUND)
            lookup->waited.status = status;
    }
    lookup->waited.done = true;
}

/* If the key of `item` is the text of a UUID, replaces it by the 16 bytes, unless a record has that
 * text as its key. The item must own its key. Returns 0, or an exit code after printing an error.
 */
static int resolve_key(struct connection *connection, struct request *request, const char *argument,
                       struct kho_item *item)
{
    uint8_t bytes[UUID_SIZE];
    if (!request->uuids || !key_binary_form(item->key, item->key_len, -1, bytes))
        return 0;

    const struct kho_item both[] = {{.key = item->key, .key_len = item->key_len},
                                    {.key = bytes, .key_len = sizeof bytes}};
    struct key_lookup lookup = {0};
    int rc = kho_stat(connection->client, request->collection, both, 2, connection->deadline_ms,
                      key_lookup_cb, &lookup, NULL);
    rc = connection_await(connection, rc, &lookup.waited);

    /* If the text key exists, the argument is unambiguous only if the other key is known to be
     * absent. */
    if (rc == 0 && lookup.text_exists && lookup.bytes_status != KHO_ENOTFOUND)
        rc = lookup.bytes_status;
    if (rc != 0) {
        report_error(rc, "%s/%s: %s", request->collection, argument, ops_strerror(rc));
        return exit_code_for_status(rc);
    }

    if (!lookup.text_exists) {
        memcpy((void *)item->key, bytes, sizeof bytes);
        item->key_len = sizeof bytes;
        return 0;
    }
    if (lookup.bytes_status == 0)
        return report_error(OPS_EUSAGE,
                            "%s/%s names two records; add --literal for the one whose key is this "
                            "text, or --escaped for the one whose key is the 16 bytes",
                            request->collection, argument);

    request->text_key = true;
    return 0;
}

struct length_lookup {
    struct waited_status waited;
    size_t value_len;
};

static void length_cb(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    struct length_lookup *lookup = arg;
    (void)count;
    lookup->value_len = results[0].status == 0 ? results[0].value_len : 0;
    waited_status_cb(client, results[0].status, &lookup->waited);
}

/* An empty value is often the output of a command that has failed, or an unset variable. This asks
 * before one replaces an object, or a record that is not empty. Returns 0, or an exit code after
 * printing an error. */
static int confirm_empty_value(struct connection *connection, const struct request *request,
                               const struct kho_item *item)
{
    const struct kho_item key = {.key = item->key, .key_len = item->key_len};
    const char *name = request->args->words[1];
    struct length_lookup lookup = {.value_len = 0};
    struct small_text size;
    if (item->value_len > 0 || item->condition == KHO_IF_ABSENT || args_flag(request->args, "yes"))
        return 0;

    int rc = kho_stat(connection->client, request->collection, &key, 1, connection->deadline_ms,
                      length_cb, &lookup, NULL);
    rc = connection_await(connection, rc, &lookup.waited);
    if (rc != 0 && rc != KHO_ENOTFOUND)
        return report_error(rc, "%s/%s: %s", request->collection, name, ops_strerror(rc));

    if (lookup.value_len == 0)
        return 0;

    bool confirmed = confirm(request->args, "%s/%s: the value is empty, and would replace %s%s",
                             request->collection, name, request->objects ? "an object" : "one of ",
                             request->objects ? "" : human_bytes(lookup.value_len, &size));
    return confirmed ? 0 : EXIT_USAGE;
}

/* Checks the name of an object, which stays text even if it has the form of a UUID. The function
 * also refuses what only records allow. Returns 0, or an exit code after printing an error. */
static int check_name(const struct request *request, records_call call, const char *argument,
                      const struct kho_item *item)
{
    if (call == kho_append)
        return report_error(OPS_EUSAGE, "%s holds objects, which need a name; use 'kho put'",
                            request->collection);
    if (call == kho_put && item->token != NULL)
        return report_error(OPS_EUSAGE, "%s holds objects, whose puts have no token; omit --token",
                            request->collection);

    if (object_key_is_head(item->key, item->key_len))
        return 0;
    return report_error(KHO_EOBJECTNAME, "%s/%s: %s", request->collection, argument,
                        ops_strerror(KHO_EOBJECTNAME));
}

/* Returns how the user has written a key. Except for an append, the keys end with the arguments
 * after the collection. */
static const char *key_as_given(const struct args *args, const struct kho_item *items, size_t count,
                                size_t index, struct key_text *text)
{
    if (count == 1 && !args_given(args, "keys-from"))
        return args->words[1];

    size_t from_file = count - (args->word_count - 1);
    return index < from_file ? key_escape(items[index].key, items[index].key_len, text)
                             : args->words[1 + index - from_file];
}

/* Finds out what the collection holds, and checks the items accordingly. Returns 0, or an exit code
 * after printing an error. */
static int prepare_items(struct connection *connection, struct request *request, records_call call,
                         struct kho_item *items, size_t count)
{
    request->objects = connection_has_objects(connection, request->collection);
    if (request->objects && call == kho_get && args_given(request->args, "keys-from"))
        return report_error(OPS_EUSAGE,
                            "%s holds objects; get them one at a time, without --keys-from",
                            request->collection);

    int code = request->value != NULL && !request->objects ? input_check_size(request->value) : 0;
    for (size_t i = 0; code == 0 && i < count; i++) {
        struct key_text text;
        const char *given = key_as_given(request->args, items, count, i, &text);
        if (request->objects)
            code = check_name(request, call, given, &items[i]);
        else if (call != kho_append)
            code = resolve_key(connection, request, given, &items[i]);
    }
    return code == 0 && call == kho_put ? confirm_empty_value(connection, request, items) : code;
}

/* Runs `call` on the items, in as many parts as necessary. If a whole part fails, it stops, because
 * each further one could take until its deadline. */
static void call_in_parts(struct connection *connection, struct request *request, records_call call,
                          const struct kho_item *items, size_t count)
{
    const size_t part_max = call == kho_get ? GETS_PER_CALL : KHO_BATCH_MAX;
    struct small_text number;
    size_t done = 0;
    do {
        size_t part = kho_min(count - done, part_max);
        int rc = call(connection->client, request->collection, items + done, part,
                      connection->deadline_ms, records_cb, request, NULL);
        rc = connection_await(connection, rc, &request->waited);
        if (rc != 0) {
            request->exit = report_error(rc, "%s: %s", request->collection, ops_strerror(rc));
            return;
        }
        done += part;
    } while (done < count && request->served > 0);

    if (request->failed > REPORTED_MAX)
        report_message(
            "%s more writes failed or are in doubt; --json reports each one with its token",
            human_count(request->failed - REPORTED_MAX, &number));
    if (done < count)
        report_message("the last %s keys were not tried, because all of those before them failed",
                       human_count(count - done, &number));
}

/* Connects, runs `call` on the items and returns an exit code. */
static int send_request(struct request *request, records_call call, struct kho_item *items,
                        size_t count)
{
    int code;
    if (request->writes && refuse_reserved_collection(request->collection))
        return EXIT_USAGE;

    struct connection *connection = connection_open_brief(request->args, &code);
    if (connection == NULL ||
        (code = prepare_items(connection, request, call, items, count)) != 0) {
        connection_close(connection);
        return code;
    }

    /* These two take over the connection, and close it. */
    if (request->objects && call == kho_put)
        return object_transfer_put(request->args, connection, items, request->value);
    if (request->objects && call == kho_get)
        return object_transfer_get(request->args, connection, items, request->file);

    for (size_t i = 0; request->objects && call == kho_stat && i < count; i++)
        items[i].value_len = KHO_VALUE_MAX; /* This makes the stat a look-up of the head. */
    call_in_parts(connection, request, call, items, count);

    connection_close(connection);
    return request->exit;
}

/* Parses --token into `item`. Like the parsers below, it returns false after printing an error. */
static bool parse_token(const struct args *args, struct kho_token *token, struct kho_item *item)
{
    const char *text = args_text(args, "token");
    if (text == NULL)
        return true;
    if (!hex_decode(text, token->bytes, sizeof token->bytes))
        return args_fail(args, "--token takes the %zu hex digits that an in-doubt write printed",
                         2 * sizeof token->bytes);
    item->token = token;
    return true;
}

static bool parse_condition(const struct args *args, struct kho_item *item)
{
    const char *version = args_text(args, "if-version");
    bool absent = args_flag(args, "if-absent");

    if (version != NULL && !version_parse(version, &item->version))
        return args_fail(args, "--if-version takes a version as 'kho stat' prints it, not '%s'",
                         version);
    item->condition = version != NULL ? KHO_IF_VERSION : absent ? KHO_IF_ABSENT : KHO_ALWAYS;
    return true;
}

static bool parse_expiry(const struct args *args, struct kho_item *item)
{
    uint32_t period_s = 0;
    if (!args_period(args, "expires", 1, &period_s))
        return false;
    uint64_t expires_s = period_s != 0 ? wall_clock_ms() / 1000 + period_s : 0;
    if (expires_s > UINT32_MAX)
        return args_fail(args,
                         "--expires %s ends after February 2106, which is the latest expiry time",
                         args_text(args, "expires"));
    item->expires_s = (uint32_t)expires_s;
    return true;
}

/* Parses all options of a write. `token` is the storage for item->token. */
static bool parse_write_options(const struct args *args, struct kho_token *token,
                                struct kho_item *item)
{
    return parse_token(args, token, item) && parse_condition(args, item) &&
           parse_expiry(args, item);
}

/* Prints that the command lacks a key, and returns an exit code. */
static int report_no_keys(const struct args *args)
{
    const char *path = args_text(args, "keys-from");
    if (path != NULL)
        return report_error(OPS_EUSAGE, "--keys-from: %s has no keys, so nothing was done", path);
    return report_error(OPS_EUSAGE, "too few arguments: kho %s needs a KEY, or --keys-from FILE",
                        args->command->words);
}

/* Makes a call whose keys are those of --keys-from, and all the arguments after the collection.
 * Returns an exit code. */
static int run_for_keys(const struct args *args, records_call call,
                        void (*print)(struct request *, const struct kho_result *), bool writes)
{
    struct named_keys keys = {.count = 0};
    struct kho_token token;
    struct kho_item common = {0};
    int code =
        parse_write_options(args, &token, &common) ? named_keys_read(&keys, args, 1) : EXIT_USAGE;

    const size_t count = keys.count;
    if (code == 0 && count == 0)
        code = report_no_keys(args);
    if (code == 0 && count > 1 && (common.token != NULL || common.condition == KHO_IF_VERSION)) {
        report_message("--%s belongs to a single write; give only one key",
                       common.token != NULL ? "token" : "if-version");
        code = EXIT_USAGE;
    }

    for (size_t i = 0; i < keys.count; i++) {
        common.key = keys.items[i].key;
        common.key_len = keys.items[i].key_len;
        keys.items[i] = common;
    }

    struct request request = {.args = args,
                              .collection = args->words[0],
                              .print = print,
                              .writes = writes,
                              .reads_values = call == kho_get,
                              .several_keys = count > 1,
                              .uuids = keys.uuids};
    if (code == 0)
        code = send_request(&request, call, keys.items, count);

    named_keys_fini(&keys);
    return code;
}

static int put_run(const struct args *args)
{
    struct named_keys keys = {.count = 0};
    struct input value;
    struct kho_token token;
    struct kho_item item = {0};
    if (!parse_write_options(args, &token, &item))
        return EXIT_USAGE;

    int code = named_keys_add(&keys, args, args->words[1]);
    if (code == 0)
        code = input_value(args->words[2], &value);

    if (code == 0) {
        item.key = keys.items[0].key;
        item.key_len = keys.items[0].key_len;
        item.value = value.bytes;
        item.value_len = value.len;
        struct request request = {.args = args,
                                  .collection = args->words[0],
                                  .value = &value,
                                  .writes = true,
                                  .uuids = keys.uuids};
        code = send_request(&request, kho_put, &item, 1);
        input_fini(&value);
    }
    named_keys_fini(&keys);
    return code;
}

static int append_run(const struct args *args)
{
    struct input key = {0}, value;
    struct kho_token token;
    struct kho_item item = {0};
    const char *given = args_text(args, "key");
    uint8_t key_bytes[UUID_SIZE];
    if (!parse_write_options(args, &token, &item))
        return EXIT_USAGE;

    /* A key is given to retry an append in doubt. Without one, the library generates it. */
    if (given != NULL) {
        int len = key_unescape(given, key_bytes, sizeof key_bytes);
        if (len != (int)sizeof key_bytes)
            return report_error(
                OPS_EUSAGE, "--key takes the UUID that an earlier append printed, not '%s'", given);
        key = (struct input){.bytes = key_bytes, .len = sizeof key_bytes};
    }
    if (item.token != NULL && given == NULL)
        return report_error(OPS_EUSAGE,
                            "--token requires the --key that the in-doubt append printed");

    int code = input_value(args->words[1], &value);
    if (code != 0)
        return code;

    item.key = key.bytes;
    item.key_len = key.len;
    item.value = value.bytes;
    item.value_len = value.len;
    struct request request = {.args = args,
                              .collection = args->words[0],
                              .print = print_key,
                              .value = &value,
                              .writes = true,
                              .generates_key = given == NULL};
    code = send_request(&request, kho_append, &item, 1);
    input_fini(&value);
    return code;
}

static int del_run(const struct args *args)
{
    return run_for_keys(args, kho_del, NULL, true);
}

static int stat_run(const struct args *args)
{
    return run_for_keys(args, kho_stat, print_stat, false);
}

static int get_run(const struct args *args)
{
    if (args_given(args, "keys-from") && args->word_count > 1)
        return report_error(OPS_EUSAGE, "with --keys-from, give neither a KEY nor a FILE; the "
                                        "records go to standard output");
    if (args_given(args, "keys-from") && !args_flag(args, "json"))
        return report_error(OPS_EUSAGE, "add --json to --keys-from, because the bare values of "
                                        "several keys could not be told apart");
    if (args->word_count == 1)
        return run_for_keys(args, kho_get, NULL, false);

    struct named_keys keys = {.count = 0};
    const char *file =
        args->word_count > 2 && strcmp(args->words[2], "-") != 0 ? args->words[2] : NULL;
    if (file != NULL && !confirm_overwrite(args, file))
        return EXIT_USAGE;

    int code = named_keys_add(&keys, args, args->words[1]);

    struct request request = {.args = args,
                              .collection = args->words[0],
                              .file = file,
                              .print = print_value,
                              .reads_values = true,
                              .uuids = keys.uuids};
    if (code == 0)
        code = send_request(&request, kho_get, keys.items, 1);
    named_keys_fini(&keys);
    return code;
}

#define ESCAPED {"escaped", NULL, "Read keys exactly as kho prints them: %XX stands for one byte."}
#define LITERAL {"literal", NULL, "Read keys as text, even if they look like UUIDs."}
#define KEYS_FROM {"keys-from", "FILE", "Read keys from FILE, one per line; '-' is standard input."}
#define TOKEN     {"token", "HEX", "Retry a write in doubt (exit code 4) with its token."}
#define IF_VERSION {"if-version", "VERSION", "Write only if the record has this version."}
#define IF_ABSENT  {"if-absent", NULL, "Write only if the key has no record."}
#define EXPIRES                                                                                    \
    {"expires", "TIME",                                                                            \
     "Let the record expire after this long, such as 30d. The collection needs '--expiry "         \
     "on'."}
#define CONDITION_RULE                                                                             \
    "'kho stat' and 'kho get --json' "                                                             \
    "show a record's version. If the condition is false, nothing is written, the error gives the " \
    "current version, and the exit code is 9.\n\n"
#define KEY_RULE                                                                                   \
    "A KEY is the bytes of the argument, except that a UUID (8-4-4-4-12 hex digits) stands for "   \
    "its 16 bytes. That is the form in which 'kho append' prints keys. But if a record has the "   \
    "UUID's "                                                                                      \
    "text as its key, the argument means that record. If both records exist, add --literal for "   \
    "the text or --escaped for the 16 bytes. To create a text key, add --literal. An object's "    \
    "name is always text."

static const struct option_spec key_options[] = {KEYS_FROM, ESCAPED, LITERAL, {NULL, NULL, NULL}};
static const struct option_spec get_options[] = {
    KEYS_FROM,
    ESCAPED,
    LITERAL,
    {"yes", NULL, "Overwrite an existing FILE without asking."},
    {NULL, NULL, NULL}};
static const struct option_spec put_options[] = {
    IF_VERSION,
    IF_ABSENT,
    EXPIRES,
    ESCAPED,
    LITERAL,
    TOKEN,
    {"yes", NULL, "Replace a record with an empty value without asking."},
    {NULL, NULL, NULL},
};
static const struct option_spec del_options[] = {KEYS_FROM, IF_VERSION, IF_ABSENT,         ESCAPED,
                                                 LITERAL,   TOKEN,      {NULL, NULL, NULL}};
static const struct option_spec append_options[] = {
    EXPIRES,
    {"key", "KEY", "With --token: the key of the append that ended in doubt."},
    TOKEN,
    {NULL, NULL, NULL},
};

const struct command command_put = {
    .words = "put",
    .arguments = "COLLECTION KEY VALUE|-|@FILE",
    .summary = "Store a record or an object.",
    .details = "The value is the argument, standard input ('-') or a file ('@FILE'), up to 16 MiB. "
               "An object is streamed, may have up to 64 GiB, and appears only when it is whole. "
               "The command prints nothing once a quorum of replicas has stored the record.\n\n"
               "Exit code 4 (in doubt) means that the record may be stored, or may appear later. "
               "Run the same command with the printed --token to learn whether the write was "
               "applied; if it was not, run the command again without the token.\n\n" CONDITION_RULE
                   KEY_RULE,
    .examples = "kho put notes greeting 'hello, world'\n"
                "kho put photos cat.jpg @cat.jpg\n"
                "date | kho put notes today -\n"
                "kho put permits 17 granted --if-version 1876543210987654321-1a2b3c4d",
    .options = put_options,
    .rules = OPTION_RULES({"if-version", OPTION_EXCLUDES, "if-absent"}),
    .run = put_run,
};
const struct command command_get = {
    .words = "get",
    .arguments = "COLLECTION [KEY [FILE]]",
    .summary = "Write a value or an object to standard output or a file.",
    .details = "The output is the exact bytes of the value. With --json, the value is in the "
               "member 'value' if it is UTF-8 text, and otherwise in 'value_hex'. FILE appears "
               "only when it is whole.\n\n"
               "To read many records, give --keys-from and --json. The command then prints one "
               "line per key, in the order of the keys.\n\n" KEY_RULE,
    .examples = "kho get notes greeting\n"
                "kho get photos cat.jpg cat.jpg\n"
                "kho get notes --keys-from keys.txt --json\n"
                "kho get events 3f2b8c1e-9a47-0d65-b1c0-5e7a92d4f803",
    .options = get_options,
    .run = get_run,
};
const struct command command_stat = {
    .words = "stat",
    .arguments = "COLLECTION [KEY...]",
    .summary = "Show the length, version and hash of records.",
    .details = "The hash is the XXH3-128 of the value. The write time comes from the nodes' "
               "clocks. An expiry time is shown if the record has one of its own. An object has an "
               "ETag instead of the hash, and its writer's time.\n\n" KEY_RULE,
    .examples = "kho stat notes greeting today",
    .options = key_options,
    .run = stat_run,
};
const struct command command_del = {
    .words = "del",
    .arguments = "COLLECTION [KEY...]",
    .summary = "Delete records.",
    .details = "A delete writes a tombstone, which marks the key as deleted. It also succeeds if "
               "the key does not exist.\n\n" CONDITION_RULE KEY_RULE,
    .examples = "kho del notes greeting today",
    .options = del_options,
    .rules = OPTION_RULES({"if-version", OPTION_EXCLUDES, "if-absent"}),
    .run = del_run,
};
const struct command command_append = {
    .words = "append",
    .arguments = "COLLECTION VALUE|-|@FILE",
    .summary = "Store a record under a generated key.",
    .details =
        "The key has 16 bytes and is printed as a UUID. The other commands accept it in that form.",
    .examples = "kho append events 'user 17 logged in'\n"
                "kho append photos @cat.jpg",
    .options = append_options,
    .rules = OPTION_RULES({"key", OPTION_REQUIRES, "token"}),
    .run = append_run,
};
