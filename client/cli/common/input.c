/* input.c: see input.h. A value is read into memory until it exceeds the size of a record. Only
 * an object can take the rest. */
#include "client/cli/common/input.h"

#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/cli/output/print.h"
#include "client/ops/cluster/reserved.h"

static int read_all(int fd, const char *name, struct input *ret_input)
{
    size_t len = 0, capacity = 1 << 16;
    uint8_t *bytes = abort_if_null(malloc(capacity));
    while (len <= KHO_VALUE_MAX) {
        if (len == capacity)
            bytes = abort_if_null(realloc(bytes, capacity *= 2));
        ssize_t got = read(fd, bytes + len, capacity - len);
        if (got < 0 && errno == EINTR)
            continue;
        if (got < 0) {
            report_error(-errno, "cannot read %s: %s", name, strerror(errno));
            free(bytes);
            return EXIT_OTHER;
        }
        if (got == 0)
            break;
        len += (size_t)got;
    }
    *ret_input = (struct input){.bytes = bytes,
                                .len = len,
                                .owned = bytes,
                                .unfinished = len > KHO_VALUE_MAX,
                                .fd = fd,
                                .name = name};
    return 0;
}

int input_check_size(const struct input *value)
{
    if (!value->unfinished)
        return 0;
    return report_error(KHO_EVALUESIZE,
                        "%s has more than %d bytes, the maximum size of a value; a collection that "
                        "is created with --objects takes larger files",
                        value->name, KHO_VALUE_MAX);
}

int input_value(const char *argument, struct input *ret_input)
{
    if (strcmp(argument, "-") == 0)
        return read_all(STDIN_FILENO, "standard input", ret_input);
    if (argument[0] != '@') {
        *ret_input = (struct input){.bytes = argument, .len = strlen(argument)};
        return 0;
    }
    int fd = open(argument + 1, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return report_error(
            OPS_EUSAGE,
            "cannot open the value file %s: %s (to store a value that begins with '@', pass it on "
            "standard input with '-')",
            argument + 1, strerror(errno));
    int rc = read_all(fd, argument + 1, ret_input);
    if (rc != 0 || !ret_input->unfinished)
        close(fd);
    return rc;
}

int input_key(const struct args *args, const char *argument, struct input *ret_input)
{
    uint8_t uuid[UUID_SIZE];
    bool literal = args_flag(args, "literal"), escaped = args_flag(args, "escaped");
    if (literal && escaped)
        return report_error(OPS_EUSAGE,
                            "--literal and --escaped contradict each other; give one of them");
    if (literal || (!escaped && !uuid_parse(argument, uuid))) {
        *ret_input = (struct input){.bytes = argument, .len = strlen(argument)};
    } else {
        uint8_t *bytes = abort_if_null(malloc(KHO_KEY_MAX));
        int len = key_unescape(argument, bytes, KHO_KEY_MAX);
        if (len == -EINVAL) {
            report_message(
                "invalid key '%s': with --escaped, each '%%' must be followed by two hex digits",
                argument);
            free(bytes);
            return EXIT_USAGE;
        }
        *ret_input = (struct input){
            .bytes = bytes, .len = len < 0 ? (size_t)KHO_KEY_MAX + 1 : (size_t)len, .owned = bytes};
    }
    if (ret_input->len > 0 && ret_input->len <= KHO_KEY_MAX)
        return 0;
    report_error(KHO_EKEYSIZE, "%s; this key is %s", kho_strerror(KHO_EKEYSIZE),
                 ret_input->len == 0 ? "empty" : "longer");
    input_fini(ret_input);
    return EXIT_USAGE;
}

void input_fini(struct input *input)
{
    free(input->owned);
    input->owned = NULL;
    if (input->unfinished && input->fd != STDIN_FILENO)
        close(input->fd);
    input->unfinished = false;
}

bool refuse_reserved_collection(const char *name)
{
    struct ops_error error;
    if (reserved_check(name, &error) == 0)
        return false;
    report_failure(&error);
    return true;
}

bool confirm(const struct args *args, const char *format, ...)
{
    char effect[OPS_MESSAGE_MAX], reply[8];
    va_list list;
    if (args_flag(args, "yes"))
        return true;
    va_start(list, format);
    vsnprintf(effect, sizeof effect, format, list);
    va_end(list);
    if (!isatty(STDIN_FILENO)) {
        report_message("%s; add --yes to proceed", effect);
        return false;
    }
    fflush(stdout);
    fprintf(stderr, "kho: %s.\nProceed? [y/N] ", effect);
    if (fgets(reply, sizeof reply, stdin) != NULL && (*reply == 'y' || *reply == 'Y'))
        return true;
    report_message("nothing was changed");
    return false;
}

bool confirm_overwrite(const struct args *args, const char *path)
{
    struct stat file;
    struct small_text size;
    return stat(path, &file) != 0 || !S_ISREG(file.st_mode) || file.st_size == 0 ||
           confirm(args, "the existing file %s (%s) would be overwritten", path,
                   human_bytes((uint64_t)file.st_size, &size));
}
