/* warnings.h: the warnings that the node reports to `kho status` until it stops. They concern its
 * machine and its directory, and most arise at its start, when nobody reads the log. Conditions
 * that end by themselves are statistics instead (health.h). Any thread may call these functions. */
#ifndef KHO_NODE_IO_WARNINGS_H
#define KHO_NODE_IO_WARNINGS_H

#include <stdint.h>

enum warning_kind {
    WARNING_FILE_SYSTEM,
    WARNING_DIRECT_IO,
    WARNING_UNKNOWN_FILE,
    WARNING_MEMORY,
    WARNING_VOLUME,
    WARNING_RECOVERY,
    WARNING_FILE_LOST,
    /* The remaining kinds ask to tune the machine for speed or for many clients. */
    WARNING_TUNING_FIRST,
    WARNING_OPEN_FILES = WARNING_TUNING_FIRST,
    WARNING_HUGE_PAGES,
    WARNING_BUFFERS,
    WARNING_PRIORITY,
    WARNING_KINDS
};

/* From now on, warnings about tuning are logged but not kept. They do not matter for a trial. */
void warnings_omit_tuning(void);
/* Logs a warning. The first of each kind is also kept, so that many shards or files with the same
 * problem cannot displace the other kinds. */
void warnings_log(enum warning_kind kind, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Copies the kept warnings, one per line, and returns their length of at most WIRE_WARNINGS_MAX. */
uint32_t warnings_copy(char *to);

#endif
