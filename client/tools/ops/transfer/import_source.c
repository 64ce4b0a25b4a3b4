/* import_source.c: see import_source.h. The bytes pass from the descriptor through the decrypter,
 * if there is a master key, to the format's reader. That reader reports all errors. */
#include "client/tools/ops/transfer/import_source.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/tools/ops/base/text.h"

/* The reader's callback. A pipe or terminal is read only once per poll event, so that the event
 * loop can handle responses in between. */
static ssize_t read_cb(void *arg, uint8_t *to, size_t space)
{
    struct import_source *source = arg;
    if (source->uses_poll && !source->readable)
        return -EAGAIN;

    source->readable = false;
    for (;;) {
        ssize_t got = read(source->options->fd, to, space);
        if (got >= 0) {
            source->read_bytes += (uint64_t)got;
            return got;
        }
        if (errno == EAGAIN && !source->uses_poll)
            poll(&(struct pollfd){.fd = source->options->fd, .events = POLLIN}, 1, -1);
        else if (errno != EINTR)
            return -errno;
    }
}

/* The reader's callback for an encrypted file. */
static ssize_t decrypt_cb(void *arg, uint8_t *to, size_t space)
{
    struct import_source *source = arg;
    const char *problem;
    if (source->decrypter == NULL) {
        int rc =
            encrypted_reader_create(&source->options->keyring, read_cb, source, &source->decrypter);
        if (rc != 0)
            return rc;
    }

    ssize_t got = encrypted_reader_read(source->decrypter, to, space);
    if (encrypted_reader_error(source->decrypter, &problem) != 0)
        source->reader.read_problem = problem;
    return got;
}

/* Sets `size`. Returns true if the input is a file that can be read twice. */
static bool inspect(struct import_source *source)
{
    struct stat file;
    off_t position = lseek(source->options->fd, 0, SEEK_CUR);
    if (position < 0 || fstat(source->options->fd, &file) != 0 || !S_ISREG(file.st_mode))
        return false;

    source->size = (uint64_t)(file.st_size - position);
    return position == 0;
}

void import_source_init(struct import_source *source, const struct import_options *options)
{
    source->options = options;
    source->read_bytes = 0;
    format_reader_init(&source->reader, &options->splitter, options->encoding,
                       options->keyring.count > 0 ? decrypt_cb : read_cb, source);
    source->can_rewind = inspect(source);
    source->reader.refuses_gzip = !source->can_rewind;
}

void import_source_fini(struct import_source *source)
{
    format_reader_fini(&source->reader);
    encrypted_reader_destroy(source->decrypter);
    source->decrypter = NULL;
}

int import_source_rewind(struct import_source *source)
{
    int rc = lseek(source->options->fd, 0, SEEK_SET) == 0 ? 0 : -errno;
    import_source_fini(source);
    import_source_init(source, source->options);
    return rc;
}

static void readable_cb(uv_poll_t *poll, int status, int events)
{
    struct import_source *source = poll->data;
    (void)status; /* read() reports the error */
    (void)events;

    uv_poll_stop(poll);
    source->polling = false;
    source->readable = true;
    source->on_readable(source->arg);
}

void import_source_start_polling(struct import_source *source, uv_loop_t *loop,
                                 void (*on_readable)(void *arg), void *arg)
{
    source->on_readable = on_readable;
    source->arg = arg;
    source->file_flags = fcntl(source->options->fd, F_GETFL);
    source->uses_poll = uv_poll_init(loop, &source->poll, source->options->fd) == 0;
    source->poll.data = source;
}

void import_source_stop_polling(struct import_source *source)
{
    if (!source->uses_poll)
        return;
    uv_close((uv_handle_t *)&source->poll, NULL);

    /* Restore the flags, because other processes share the terminal or pipe. */
    if (source->file_flags >= 0)
        fcntl(source->options->fd, F_SETFL, source->file_flags);
}

int import_source_next(struct import_source *source, struct format_record *ret_record)
{
    int rc = format_reader_next(&source->reader, ret_record);
    if (rc == -EAGAIN) {
        source->polling = true;
        uv_poll_start(&source->poll, UV_READABLE, readable_cb);
    }
    return rc;
}

void import_source_report_notes(const struct import_source *source)
{
    const struct splitter *s = &source->reader.splitter;
    const struct ops_observer *observer = source->options->observer;
    const char *name = s->options.source;
    struct small_text count;

    if (s->title_lines > 0)
        ops_warn(observer, "%s: note: skipped %s line%s above the header", name,
                 human_count(s->title_lines, &count), plural(s->title_lines));

    if (s->repeated_headers > 0)
        ops_warn(observer, "%s: note: skipped %s repeated header row%s", name,
                 human_count(s->repeated_headers, &count), plural(s->repeated_headers));

    if (s->empty_rows > 0)
        ops_warn(observer, "%s: note: skipped %s row%s with only empty fields", name,
                 human_count(s->empty_rows, &count), plural(s->empty_rows));
}
