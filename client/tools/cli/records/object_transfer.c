/* object_transfer.c: see object_transfer.h. The layer of objects blocks, so a transfer replaces
 * the command's connection with a blocking client. */
#include "client/tools/cli/records/object_transfer.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include <kho/blocking.h>

#include "client/lib/object/write.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/output/record_json.h"
#include "client/tools/ops/base/atomic_file.h"

struct transfer {
    const struct kho_item *item;
    struct kho_blocking *client;
    struct object_store store;
    struct ops_progress progress;
    struct kho_version found; /* the version that the condition has seen, or zero */
    const char *failed_file;  /* the local file that has caused the failure, or NULL */
    bool to_terminal;         /* a progress line would overwrite the output */
};

static volatile sig_atomic_t interrupted;

static void interrupt_cb(int signal_number)
{
    (void)signal_number;
    interrupted = 1;
}

/* Closes `connection`. Returns 0 or an error code. The caller calls transfer_end() in either case.
 */
static int transfer_begin(struct transfer *transfer, const struct args *args,
                          struct connection *connection)
{
    const struct sigaction action = {.sa_handler = interrupt_cb, .sa_flags = (int)SA_RESETHAND};
    struct kho_options *options = NULL;
    struct kho_collection_info collection = *connection_collection(connection, args->words[0]);
    collection.name = args->words[0];
    int rc = target_options(&connection->target, &options, NULL);
    connection_close(connection);
    if (rc == 0)
        rc = kho_blocking_open(options, &transfer->client);
    kho_options_destroy(options);
    if (rc != 0)
        return rc;

    object_store_init(&transfer->store, kho_blocking_queue(transfer->client), &collection);
    transfer->progress.what = args->command->words;
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
    return 0;
}

/* Counts transferred bytes. Returns 0, or KHO_ECANCELED after a signal. */
static int transfer_advance(struct transfer *transfer, size_t len)
{
    transfer->progress.bytes = transfer->progress.done += len;
    if (!transfer->to_terminal && transfer->progress.bytes > OBJECT_CHUNK_SIZE)
        ops_progress(&terminal_observer, &transfer->progress);
    return interrupted ? KHO_ECANCELED : 0;
}

/* Closes the client, and reports `status`. Takes ownership of `json`, the object's description.
 * Returns an exit code. */
static int transfer_end(struct transfer *transfer, const struct args *args, int status,
                        json_t *json)
{
    struct key_text key;
    struct small_text version;
    const char *collection = args->words[0], *detail = transfer->store.detail;
    kho_blocking_close(transfer->client);

    /* This clears the progress line. */
    ops_progress(&terminal_observer, NULL);

    json_object_del(json, "code"); /* The report below sets these two. */
    json_object_del(json, "message");
    print_json_result(json, false);

    key_escape(transfer->item->key, transfer->item->key_len, &key);
    if (status == 0)
        return EXIT_OK;
    if (transfer->failed_file != NULL && status != KHO_ECANCELED)
        return report_error(status, "%s: %s", transfer->failed_file, kho_strerror(status));
    if (status == KHO_ECHANGED)
        return report_error(
            status, "%s/%s: nothing was written, because the object's version is %s", collection,
            key.text,
            transfer->found.counter != 0 ? version_text(transfer->found, &version) : "none");

    /* object_transfer_get() uses this status for an object that is too large to print as JSON. */
    if (status == KHO_EVALUESIZE)
        return report_error(OPS_EUSAGE,
                            "%s/%s has more than the 16 MiB that --json shows; give a FILE",
                            collection, key.text);
    if (status == KHO_EINDOUBT)
        return report_error(status,
                            "%s/%s: the object may or may not have been stored; check with 'kho "
                            "stat', or put it again",
                            collection, key.text);
    return report_error(status, "%s/%s: %s%s%s", collection, key.text, ops_strerror(status),
                        *detail != '\0' ? ": " : "", detail);
}

/* --- Put -------------------------------------------------------------------------------------- */

static int check_condition(const struct object *current, void *arg)
{
    struct transfer *transfer = arg;
    const struct kho_item *item = transfer->item;
    transfer->found = current != NULL ? current->version : (struct kho_version){0};
    const struct kho_version wanted =
        item->condition == KHO_IF_VERSION ? item->version : (struct kho_version){0};
    return transfer->found.counter == wanted.counter && transfer->found.writer == wanted.writer
               ? 0
               : KHO_ECHANGED;
}

static int send_bytes(struct transfer *transfer, struct object_writer *writer, const char *bytes,
                      size_t len)
{
    int rc = transfer_advance(transfer, 0);
    for (size_t at = 0; rc == 0 && at < len; at += OBJECT_CHUNK_SIZE) {
        size_t piece = kho_min(len - at, OBJECT_CHUNK_SIZE);
        rc = object_writer_write(writer, bytes + at, piece);
        rc = rc != 0 ? rc : transfer_advance(transfer, piece);
    }
    return rc;
}

/* Sends the bytes of `value`, and then the rest of its file. A signal may also have ended the
 * program that writes to standard input, so the end of the input counts only without one. */
static int send_value(struct transfer *transfer, struct object_writer *writer,
                      const struct input *value)
{
    int rc = send_bytes(transfer, writer, value->bytes, value->len);
    for (ssize_t got = value->unfinished; rc == 0 && got > 0;) {
        got = read(value->fd, value->owned, OBJECT_CHUNK_SIZE);
        if (got < 0) {
            transfer->failed_file = value->name;
            return interrupted ? KHO_ECANCELED : -errno;
        }
        rc = send_bytes(transfer, writer, value->owned, (size_t)got);
    }
    return rc;
}

int object_transfer_put(const struct args *args, struct connection *connection,
                        const struct kho_item *item, const struct input *value)
{
    struct transfer transfer = {.item = item};
    const struct object_write_options options = {
        .condition = {item->condition != KHO_ALWAYS ? check_condition : NULL, &transfer},
        .expires_s = item->expires_s};
    struct object_writer *writer = NULL;
    struct object_info info;
    struct stat file;

    /* The length of a pipe is unknown. A file that is too large is refused before it is sent. */
    if (!value->unfinished)
        transfer.progress.total = value->len;
    else if (fstat(value->fd, &file) == 0 && S_ISREG(file.st_mode))
        transfer.progress.total = (uint64_t)file.st_size;

    int rc = transfer_begin(&transfer, args, connection);
    if (rc == 0 && transfer.progress.total > OBJECT_SIZE_MAX)
        rc = KHO_EOBJECTSIZE;
    if (rc == 0)
        rc = object_writer_create(&transfer.store, (struct object_name){item->key, item->key_len},
                                  &options, &writer);
    if (rc == 0)
        rc = send_value(&transfer, writer, value);
    if (rc == 0)
        rc = object_writer_commit(writer, NULL, NULL, &info);
    object_writer_destroy(writer);

    /* The JSON has the form of a record's result. After a false condition, it has the version that
     * was found. */
    const struct kho_result result = {.status = rc,
                                      .key = item->key,
                                      .key_len = item->key_len,
                                      .version = rc == KHO_ECHANGED ? transfer.found
                                                                    : (struct kho_version){0},
                                      .outcome = rc == 0              ? KHO_APPLIED
                                                 : rc == KHO_EINDOUBT ? KHO_IN_DOUBT
                                                                      : KHO_NOT_APPLIED};
    return transfer_end(&transfer, args, rc, object_json(&result, true, rc == 0 ? &info : NULL));
}

/* --- Get -------------------------------------------------------------------------------------- */

/* Writes the object's data to `out`, whose name for errors is `name`. */
static int receive(struct transfer *transfer, const struct object *object, FILE *out,
                   const char *name)
{
    struct object_reader reader;
    const void *bytes;
    int rc = 0, len;
    object_reader_init(&reader, &transfer->store, object, 0, object->head.info.size);
    while (rc == 0 && (len = object_reader_next(&reader, &bytes)) != 0) {
        rc = len < 0 ? len : transfer_advance(transfer, (size_t)len);
        if (rc == 0 && (fwrite(bytes, 1, (size_t)len, out) < (size_t)len || fflush(out) != 0)) {
            rc = interrupted ? KHO_ECANCELED : -errno;
            transfer->failed_file = name;
        }
    }
    object_reader_fini(&reader);
    return rc;
}

static int receive_to_file(struct transfer *transfer, const struct object *object, const char *file)
{
    struct atomic_file atomic;
    int status = 0, rc = atomic_file_open(&atomic, file);
    if (rc == 0) {
        status = receive(transfer, object, atomic.out, file);
        rc = atomic_file_close(&atomic, status);
    }
    if (status == 0)
        transfer->failed_file = file;
    return rc;
}

static int receive_to_stdout(struct transfer *transfer, const struct object *object)
{
    struct stat before;
    bool is_file = fstat(STDOUT_FILENO, &before) == 0 && S_ISREG(before.st_mode);
    transfer->to_terminal = isatty(STDOUT_FILENO);
    setvbuf(stdout, NULL, _IONBF, 0); /* No buffered bytes may follow the truncation. */
    int rc = receive(transfer, object, stdout, "standard output");
    if (rc == -EPIPE)
        print_flush(); /* This ends the process without a message. */
    clearerr(stdout);
    if (rc != 0 && is_file && ftruncate(STDOUT_FILENO, before.st_size) == 0)
        lseek(STDOUT_FILENO, 0, SEEK_END);
    return rc;
}

/* Adds the object's data to `json`, like the value of a record. */
static int receive_to_json(struct transfer *transfer, const struct object *object, json_t *json)
{
    char *bytes;
    struct kho_result result;
    FILE *out = abort_if_null(open_memstream(&bytes, &result.value_len));
    int rc = receive(transfer, object, out, "memory");
    fclose(out);
    result.value = bytes;
    if (rc == 0)
        result_json_add_value(json, &result);
    free(bytes);
    return rc;
}

int object_transfer_get(const struct args *args, struct connection *connection,
                        const struct kho_item *item, const char *file)
{
    struct transfer transfer = {.item = item};
    struct object object = {0};
    int rc = transfer_begin(&transfer, args, connection);
    if (rc == 0)
        rc = object_get(&transfer.store, (struct object_name){item->key, item->key_len}, &object);
    transfer.progress.total = object.head.info.size;

    /* The description comes before the data, because receive_to_json() adds to it. transfer_end()
     * sets its status. */
    const struct kho_result result = {.key = item->key,
                                      .key_len = item->key_len,
                                      .version = object.version,
                                      .expires_s = object.expires_s};
    json_t *json = object_json(&result, false, rc == 0 ? &object.head.info : NULL);

    if (rc == 0 && file != NULL)
        rc = receive_to_file(&transfer, &object, file);
    else if (rc == 0 && !args_flag(args, "json"))
        rc = receive_to_stdout(&transfer, &object);
    else if (rc == 0)
        rc = object.head.info.size > KHO_VALUE_MAX ? KHO_EVALUESIZE
                                                   : receive_to_json(&transfer, &object, json);

    object_fini(&object);
    return transfer_end(&transfer, args, rc, json);
}
