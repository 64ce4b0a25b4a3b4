/* transcript.c: replaces the stream stderr with one that also appends to a file in memory. No
 * caller can therefore forget the transcript, and forked processes share it. */
#include "bench/util/transcript.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "bench/util/message.h"

static int transcript = -1;

/* The terminal must get the message even if the transcript cannot take it, and the reverse. */
static ssize_t write_both(void *, const char *bytes, size_t len)
{
    dprintf(transcript, "%.*s", (int)len, bytes);
    dprintf(STDERR_FILENO, "%.*s", (int)len, bytes);
    return (ssize_t)len;
}

int transcript_start(void)
{
    FILE *stream = nullptr;
    transcript = memfd_create("transcript", MFD_CLOEXEC);
    if (transcript >= 0 && fcntl(transcript, F_SETFL, O_APPEND) == 0)
        stream = fopencookie(nullptr, "w", (cookie_io_functions_t){.write = write_both});
    if (stream == nullptr)
        return fail("cannot keep the run's messages in memory: %s", strerror(errno));

    /* Whole lines keep the messages of several processes apart. */
    setvbuf(stream, nullptr, _IOLBF, BUFSIZ);
    stderr = stream;
    return 0;
}

/* A message can quote a path that is not UTF-8, which JSON cannot hold. */
static json_t *line_to_string(char *line)
{
    json_t *string = json_string(line);
    if (string != nullptr)
        return string;

    for (char *at = line; *at != '\0'; at++)
        if ((unsigned char)*at >= 0x80)
            *at = '?';
    return json_string(line);
}

json_t *transcript_lines(void)
{
    struct stat file;
    if (transcript < 0 || fstat(transcript, &file) != 0)
        return nullptr;

    json_t *lines = json_array();
    char *text = calloc((size_t)file.st_size + 1, 1), *rest = nullptr;
    if (text != nullptr && pread(transcript, text, (size_t)file.st_size, 0) > 0)
        for (char *line = strtok_r(text, "\n", &rest); line != nullptr;
             line = strtok_r(nullptr, "\n", &rest))
            json_array_append_new(lines, line_to_string(line));
    free(text);
    return lines;
}
