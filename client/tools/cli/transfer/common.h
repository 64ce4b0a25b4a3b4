/* common.h: the options and the reports that `kho import` and `kho export` share. */
#ifndef KHO_CLIENT_TOOLS_CLI_TRANSFER_COMMON_H
#define KHO_CLIENT_TOOLS_CLI_TRANSFER_COMMON_H

#include "client/tools/cli/common/commands.h"
#include "client/tools/ops/base/error.h"
#include "client/tools/ops/format/format.h"

/* Reads --format, or else guesses the format from the name of `file`. It refuses the options that
 * this format would not use, checks --key, and reads --delimiter, which is empty by default.
 * Returns NULL after printing an error. */
const struct format *transfer_format(const struct args *args, const char *file,
                                     char ret_delimiter[CSV_DELIMITER_SIZE]);
bool transfer_has_gzip_suffix(const char *file);
/* Returns true if a file has the suffix of a spreadsheet program's own format. */
bool transfer_is_workbook(const char *file);

/* The records that have failed so far. Zero it first. */
struct record_failures {
    uint64_t count;
    int exit_code; /* the most serious exit code among the failures */
};
/* Counts a failure in `arg`, which is a struct record_failures, and prints the first few. A record
 * that exists despite its erasure (OPS_EUNHEALTHY) is always printed, and is not counted. */
void record_failed_cb(void *arg, const struct ops_error *failure);

#endif
